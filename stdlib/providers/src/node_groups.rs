//! Handles the node groups of a managed cluster with the provider's list. Groups without nodes need this, because
//! no lane of a playbook reaches them, and so does the final check that every group has the target version.

use std::collections::BTreeSet;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::{Failure, Finding, Note};
use k8s_openapi::api::core::v1::Node;
use runtime::action::Context;
use serde_json::Value as Json;
use stdlib::checks::{Findings, nameless};
use stdlib::verb::{Result, count};
use stdlib::{api, args};

use crate::managed::{ManagedPart, PartVersions};
use crate::one_by_one::PartList;
use crate::{other_nodes, owning_tool};

const HINT: &str = "run the playbook again to upgrade the rest";

/// A verb that upgrades one node group, and can list all groups.
#[async_trait]
pub(crate) trait NodeGroups: ManagedPart + Copy {
    /// The provider's name for a node group.
    const WHAT: &'static str;
    /// The argument with the name of a group.
    const ARGUMENT: &'static str;
    /// The label that the provider sets on the nodes of a group. Labels such as `pool` are not reliable, because users set them.
    const LABEL: &'static str;

    /// Lists all groups of the cluster.
    async fn list(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>>;

    /// Returns the tags of the cluster.
    async fn tags(&self, cx: &Context) -> Result<Json>;

    /// Returns a finding for an old node that the provider does not try to upgrade again.
    async fn given_up(&self, _: &Context, _: &Node) -> Option<Finding> {
        None
    }
}

/// Returns the names in the argument `leave`, if the step has it.
pub(crate) fn named_in_leave(cx: &Context) -> Result<Vec<String>> {
    if cx.args.contains_key("leave") { args::words(cx, "leave") } else { Ok(Vec::new()) }
}

/// Finds the names in `leave` that the cluster does not have. The clusters of a fleet can share the list, so only a name that
/// looks like a typo is refused.
pub(crate) fn check_leave<G: NodeGroups>(
    cx: &Context,
    known: &[&str],
    findings: &mut Findings,
) -> Result<()> {
    let named = named_in_leave(cx)?;
    let upgraded = known.iter().copied().filter(|name| !named.iter().any(|left| left == name));
    for name in named.iter().filter(|name| !known.contains(&name.as_str())) {
        let text = format!("`leave` lists `{name}`, but the cluster has no such {}", G::WHAT);
        match dsl::nearest(name, upgraded.clone()) {
            Some(meant) => findings
                .refuse(nameless(text).with_hint(format!("did you mean `{meant}`? kup would upgrade it"))),
            None => findings.warn(nameless(text).with_hint(format!("the cluster has {}", known.join(", ")))),
        }
    }
    Ok(())
}

/// Adds a group that is not healthy. It does not stop a run that leaves it out.
pub(crate) fn add_broken<G: NodeGroups>(name: &str, state: &str, is_left: bool, findings: &mut Findings) {
    let text = format!("{} {name} is {state}", G::WHAT);
    if is_left {
        findings.warn(nameless(text).with_hint("this run excludes it; fix it before the next upgrade"));
    } else {
        findings.refuse(nameless(text).with_hint("fix it, or add it to `leave`"));
    }
}

/// Returns the groups that the run leaves out: those that the playbook names, and those whose nodes the user has all left out.
pub(crate) async fn excluded<G: NodeGroups>(cx: &Context) -> Result<BTreeSet<String>> {
    let inventory = &cx.inventory;
    let (chosen, others): (Vec<_>, Vec<_>) =
        inventory.nodes.values().partition(|node| inventory.is_chosen(&node.name));
    let mut left: BTreeSet<String> =
        others.iter().filter_map(|node| node.labels.get(G::LABEL)).cloned().collect();
    if !inventory.excluded.is_empty() {
        // The inventory has only the names of these nodes.
        for node in api::nodes(&api::client(&cx.ports)?).await? {
            let is_excluded = inventory.excluded.iter().any(|name| name == api::name(&node.metadata));
            left.extend(api::label(&node.metadata, G::LABEL).filter(|_| is_excluded).map(str::to_string));
        }
    }
    left.retain(|group| chosen.iter().all(|node| node.labels.get(G::LABEL) != Some(group)));
    left.extend(named_in_leave(cx)?);
    Ok(left)
}

/// The groups that had no nodes when the plan was made. Without an upgrade, their next node would have the old version.
pub(crate) struct EmptyGroups<G>(pub(crate) G);

#[async_trait]
impl<G: NodeGroups> PartList for EmptyGroups<G> {
    type One = G;
    const ARGUMENT: &'static str = G::ARGUMENT;

    fn one(&self) -> G {
        self.0
    }

    async fn left(&self, cx: &Context) -> Result<Vec<(String, PartVersions)>> {
        let with_nodes: BTreeSet<&String> =
            cx.inventory.nodes.values().filter_map(|node| node.labels.get(G::LABEL)).collect();
        let excluded = excluded::<G>(cx).await?;
        let mut left = self.0.list(cx).await?;
        left.retain(|(name, seen)| {
            !excluded.contains(name) && !with_nodes.contains(name) && seen.done().is_none()
        });
        Ok(left)
    }

    fn none_left(&self) -> String {
        format!("no empty {} needs an upgrade", G::WHAT)
    }
}

/// Checks that every group has the target version, including groups without nodes, and that the nodes report this version.
pub(crate) async fn check<G: NodeGroups>(part: G, cx: &Context) -> Result<Note> {
    let left = excluded::<G>(cx).await?;
    let mut groups = part.list(cx).await?;
    let mut findings = Findings::default();
    for name in left.iter().filter(|name| groups.iter().any(|(group, _)| group == *name)) {
        findings.note(format!("{} {name} was excluded", G::WHAT));
    }
    groups.retain(|(name, _)| !left.contains(name));
    for (name, seen) in groups.iter().filter(|(_, seen)| seen.done().is_none()) {
        findings.refuse_text(format!("{} {name} is {}, not {}", G::WHAT, seen.shown(), seen.wanted));
    }

    let mut late = Vec::new();
    let mut others = Vec::new();
    for node in api::nodes(&api::client(&cx.ports)?).await? {
        let name = node.metadata.name.clone().unwrap_or_default();
        let Ok(kubelet) = api::kubelet_version(&node).parse::<Version>() else { continue };
        if !is_older(cx, &kubelet) {
            continue;
        }
        match api::label(&node.metadata, G::LABEL) {
            Some(group)
                if groups.iter().any(|(name, _)| name == group) && !cx.inventory.excluded.contains(&name) =>
            {
                match part.given_up(cx, &node).await {
                    Some(finding) => findings.refuse(finding),
                    None => late.push(format!("node {name} in {} {group} runs {kubelet}", G::WHAT)),
                }
            }
            _ => others.push(format!("{name} ({kubelet})")),
        }
    }
    other_nodes::warn_of_old_ones(&others, &mut findings);
    owning_tool::warn(&part.tags(cx).await?, &mut findings);

    if findings.against.is_empty() && findings.named.is_empty() && !late.is_empty() {
        // It may take a moment until a new node reports its version.
        return Err(Failure::transient(late.join("; ")).with_hint(HINT));
    }
    late.into_iter().for_each(|text| findings.refuse_text(text));
    findings.conclude(format!("{} at the target version", count(groups.len(), G::WHAT)), HINT)
}

/// Returns whether a kubelet is older than the target of the step, which is a version or a minor release.
pub(crate) fn is_older(cx: &Context, kubelet: &Version) -> bool {
    match cx.args.get("to") {
        Some(Value::Minor(to)) => kubelet.minor() < *to,
        Some(Value::Version(to)) => kubelet < to,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fixtures::fixture::{Fixture, perform};
    use runtime::action::{Action, Check};
    use serde_json::json;

    use super::*;
    use crate::aks::AksPart;
    use crate::one_by_one::OneByOne;

    const SHOW: &str = "az aks show --resource-group rg --name prod --output json";

    fn step(fixture: &Fixture) -> Context {
        let text = |text: &str| Value::Text(text.into());
        let to = Value::Version("v1.34.2".parse().unwrap());
        let leave = Value::List(vec![text("old")]);
        let mut cx =
            fixture.step(&[("group", text("rg")), ("cluster", text("prod")), ("to", to), ("leave", leave)]);
        let inventory = Arc::make_mut(&mut cx.inventory);
        inventory.nodes[0].labels.insert(AksPart::LABEL.to_string(), "web".to_string());
        cx
    }

    /// Returns the pools of a cluster: `web`, the empty pools `batch` and `night`, and `old`, which the playbook leaves out.
    fn pools(versions: [&str; 3]) -> String {
        let names = ["web", "batch", "night"].into_iter().zip(versions);
        let pools: Vec<_> = names
            .chain([("old", "1.32.1")])
            .map(|(name, version)| json!({ "name": name, "currentOrchestratorVersion": version, "provisioningState": "Succeeded" }))
            .collect();
        json!({ "name": "prod", "agentPoolProfiles": pools }).to_string()
    }

    #[tokio::test]
    async fn upgrades_empty_groups_one_after_the_other() {
        let mut fixture = Fixture::default()
            .says(SHOW, &pools(["1.33.4", "1.33.4", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.33.4", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.33.4", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.33.4", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.34.2", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.34.2", "1.33.4"]))
            .says(SHOW, &pools(["1.33.4", "1.34.2", "1.34.2"]));
        for name in ["batch", "night"] {
            let state = |version: &str, state: &str| {
                json!({ "currentOrchestratorVersion": version, "provisioningState": state }).to_string()
            };
            let which = format!("--resource-group rg --cluster-name prod --name {name}");
            let show = format!("az aks nodepool show {which} --output json");
            let begin = format!(
                "az aks nodepool upgrade {which} --kubernetes-version 1.34.2 --yes --no-wait --output json"
            );
            fixture = fixture
                .says(&show, &state("1.33.4", "Succeeded"))
                .says(&begin, "")
                .says(&show, &state("1.34.2", "Upgrading"))
                .says(&show, &state("1.34.2", "Succeeded"));
        }
        let action = OneByOne(EmptyGroups(AksPart::NodePool));
        let Ok(Check::Needs { current: now, .. }) = action.check(&step(&fixture)).await else { panic!() };
        assert_eq!(now, "batch 1.33.4, night 1.33.4");
        assert_eq!(perform(&action, &step(&fixture)).await, Ok(Value::None));
        let sent = fixture.sent();
        assert_eq!(sent.matches("nodepool upgrade").count(), 2, "{sent}");
    }

    #[tokio::test]
    async fn excludes_the_groups_of_excluded_nodes() {
        let fixture = Fixture::default().says(SHOW, &pools(["1.34.2", "1.33.4", "1.34.2"]));
        fixture.cluster.node("n2", "v1.33.4", false);
        let mut node = fixture.cluster.get("/api/v1/nodes/n2");
        node["metadata"]["labels"] = json!({ AksPart::LABEL: "batch" });
        fixture.cluster.put("/api/v1/nodes/n2", node);
        let mut cx = step(&fixture);
        Arc::make_mut(&mut cx.inventory).excluded.push("n2".to_string());
        let text = "2 node pools at the target version; note: node pool batch was excluded; note: node pool old was excluded";
        let said = check(AksPart::NodePool, &cx).await.unwrap().to_string();
        assert!(
            said.starts_with(text)
                && said.contains("warning: the old version remains on 1 node: n2 (v1.33.4)"),
            "{said}"
        );
        // The pool has nodes, although the inventory does not contain them.
        let action = OneByOne(EmptyGroups(AksPart::NodePool));
        assert!(matches!(action.check(&cx).await, Ok(Check::Done(_))));
        // The node of `web` is not among the chosen ones.
        let fixture = Fixture::default().says(SHOW, &pools(["1.33.4", "1.34.2", "1.34.2"]));
        let mut cx = step(&fixture);
        Arc::make_mut(&mut cx.inventory).only.push("n3".to_string());
        let text = "2 node pools at the target version; note: node pool old was excluded; note: node pool web was excluded";
        assert_eq!(check(AksPart::NodePool, &cx).await.unwrap(), text);
    }

    #[tokio::test]
    async fn a_typo_in_leave_is_refused_and_another_unknown_name_is_a_warning() {
        let judge = |name: &str| {
            let cx = Fixture::default().step(&[("leave", Value::List(vec![Value::Text(name.into())]))]);
            let mut findings = Findings::default();
            check_leave::<AksPart>(&cx, &["web", "batch"], &mut findings).unwrap();
            findings.conclude(String::new(), "").map(|note| note.to_string())
        };
        assert_eq!(judge("batch").unwrap(), "");
        assert!(judge("bacth").unwrap_err().hint.starts_with("did you mean `batch`?"));
        assert!(judge("training").unwrap().contains("warning: `leave` lists `training`"));
    }

    #[tokio::test]
    async fn reports_groups_and_nodes_with_an_older_version() {
        let judge = |versions: [&str; 3], kubelet: &str| {
            let fixture = Fixture::default().says(SHOW, &pools(versions));
            let mut node = json!({ "metadata": { "name": "n1", "labels": { AksPart::LABEL: "web" } } });
            node["status"] = json!({ "nodeInfo": { "kubeletVersion": kubelet, "architecture": "", "bootID": "", "containerRuntimeVersion": "",
                "kernelVersion": "", "kubeProxyVersion": "", "machineID": "", "operatingSystem": "linux", "osImage": "", "systemUUID": "" } });
            fixture.cluster.put("/api/v1/nodes/n1", node);
            async move { check(AksPart::NodePool, &step(&fixture)).await.map_err(|failure| failure.message) }
        };
        let well = judge(["1.34.2"; 3], "v1.34.2").await.unwrap();
        assert_eq!(well, "3 node pools at the target version; note: node pool old was excluded");
        let empty = judge(["1.34.2", "1.33.4", "1.34.2"], "v1.34.2").await.unwrap_err();
        assert_eq!(empty, "node pool batch is 1.33.4, not 1.34.2");
        let node = judge(["1.34.2"; 3], "v1.33.4").await.unwrap_err();
        assert_eq!(node, "node n1 in node pool web runs v1.33.4");
    }
}
