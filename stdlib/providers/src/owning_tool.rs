//! Finds the tool that has created a managed cluster, by the tags of the cluster. Such a tool keeps the version in its own files,
//! and asks the provider for it again.

use serde_json::Value as Json;
use stdlib::checks::Findings;
use stdlib::finding::OTHER_TOOL;

/// A word in the name or the value of a tag, the tool that it stands for, and the place of the version there. eksctl creates stacks
/// of CloudFormation, so it comes first.
const TOOLS: [(&str, &str, &str); 7] = [
    ("terraform", "Terraform", "its configuration"),
    ("terragrunt", "Terraform", "its configuration"),
    ("opentofu", "OpenTofu", "its configuration"),
    ("pulumi", "Pulumi", "its program"),
    ("crossplane", "Crossplane", "the cluster's managed resource"),
    ("eksctl.io", "eksctl", "its ClusterConfig"),
    ("cloudformation", "CloudFormation", "the stack template"),
];

/// Warns if the tags of a cluster name a tool that owns its version.
pub(crate) fn warn(tags: &Json, findings: &mut Findings) {
    let Some(tags) = tags.as_object() else { return };
    for (word, tool, place) in TOOLS {
        let has_word = |(name, value): &(&String, &Json)| {
            let value = value.as_str().unwrap_or_default().to_lowercase();
            value != "false" && (name.to_lowercase().contains(word) || value.contains(word))
        };
        let Some((tag, _)) = tags.iter().find(has_word) else { continue };

        let text =
            format!("{tool} manages this cluster (tag `{tag}`), and may try to restore the old version");
        let hint = format!("set the new version in {place} before {tool} runs again: `kup doc managed`");
        return findings.warn(OTHER_TOOL.here(text).with_hint(hint));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn finds_the_tool_in_the_name_or_the_value_of_a_tag() {
        let said = |tags: Json| {
            let mut findings = Findings::default();
            warn(&tags, &mut findings);
            findings.conclude(String::new(), "").unwrap().to_string()
        };
        for (tags, tool) in [
            (json!({ "terraform-aws-modules": "eks" }), "Terraform"),
            (json!({ "ManagedBy": "Terraform" }), "Terraform"),
            (json!({ "goog-terraform-provisioned": "true" }), "Terraform"),
            (json!({ "aws:cloudformation:stack-name": "prod" }), "CloudFormation"),
            (
                json!({ "aws:cloudformation:stack-name": "x", "alpha.eksctl.io/cluster-name": "prod" }),
                "eksctl",
            ),
        ] {
            let said = said(tags);
            assert!(said.contains(&format!("warning: {tool} manages this cluster")), "{said}");
        }
        for tags in [json!({ "team": "shop" }), json!({ "Terraform": "false" }), Json::Null] {
            assert_eq!(said(tags), "");
        }
    }
}
