//! The nodes of a managed cluster that belong to no node group. kup does not upgrade them, and cannot hold them back.

use std::collections::BTreeMap;

use engine::inventory::Node;
use engine::problem::Finding;
use runtime::action::Context;
use stdlib::checks::{Findings, nameless};
use stdlib::finding::OLD_NODES;
use stdlib::verb::{count, first_of};

use crate::node_groups::{NodeGroups, is_older};

/// How many nodes a warning names.
const MOST_NAMED: usize = 5;

/// The tool or person that replaces such a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeOwner {
    Karpenter,
    AutoMode,
    Fargate,
    User,
}

impl NodeOwner {
    /// <https://docs.aws.amazon.com/eks/latest/userguide/auto-upgrade.html>, <https://karpenter.sh/docs/concepts/disruption/>
    pub(crate) fn of(node: &Node) -> NodeOwner {
        match node.labels.get("eks.amazonaws.com/compute-type").map(String::as_str) {
            Some("auto") => NodeOwner::AutoMode,
            Some("fargate") => NodeOwner::Fargate,
            _ if node.labels.contains_key("karpenter.sh/nodepool") => NodeOwner::Karpenter,
            _ => NodeOwner::User,
        }
    }

    /// Returns the warning for some of its nodes. `group` is the provider's name for a node group.
    fn warning(self, nodes: &str, group: &str) -> Finding {
        const AT_ONCE: &str =
            "as soon as the control plane is upgraded, regardless of kup's maintenance window and approvals";
        const HOLD: &str = "to prevent this, give each NodePool a disruption budget with `nodes: \"0\"`";
        let (text, hint) = match self {
            NodeOwner::Karpenter => (format!("Karpenter may replace {nodes} {AT_ONCE}"), HOLD),
            NodeOwner::AutoMode => (format!("EKS Auto Mode replaces {nodes} {AT_ONCE}"), HOLD),
            NodeOwner::Fargate => (
                format!("Fargate keeps the old version on {nodes} until their pods are recreated"),
                "after the upgrade, restart their workloads: `kubectl rollout restart`",
            ),
            NodeOwner::User => (
                format!("kup does not upgrade self-managed nodes, which belong to no {group}: {nodes}"),
                "after the control plane upgrade, upgrade them with the tool that created them",
            ),
        };
        nameless(text).with_hint(hint)
    }
}

/// Warns of the old nodes outside of the groups, and says who upgrades them.
pub(crate) fn warn<G: NodeGroups>(cx: &Context, findings: &mut Findings) {
    let mut by_owner: BTreeMap<NodeOwner, Vec<String>> = BTreeMap::new();
    for node in cx.inventory.nodes.values().filter(|node| node.is_worker()) {
        let has_group = node.labels.get(G::LABEL).is_some_and(|group| !group.is_empty());
        if !has_group && node.kubelet.as_ref().is_none_or(|kubelet| is_older(cx, kubelet)) {
            by_owner.entry(NodeOwner::of(node)).or_default().push(node.name.clone());
        }
    }

    for (owner, nodes) in by_owner {
        findings.warn(owner.warning(&first_of(&nodes, MOST_NAMED), G::WHAT));
    }
}

/// Warns at the end of a run of the nodes that still have an old version. Each text has a node and its version.
pub(crate) fn warn_of_old_ones(nodes: &[String], findings: &mut Findings) {
    if nodes.is_empty() {
        return;
    }
    let text =
        format!("the old version remains on {}: {}", count(nodes.len(), "node"), first_of(nodes, MOST_NAMED));
    findings.warn(OLD_NODES.here(text).with_hint(
        "they are excluded or belong to no group: upgrade them yourself, unless Karpenter or the provider replaces them",
    ));
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use fixtures::fixture::Fixture;

    use super::*;
    use crate::eks::EksPart;

    fn warning(labels: &[(&str, &str)], kubelet: &str) -> String {
        let mut cx = Fixture::default().step(&[("to", Value::Minor("v1.34".parse().unwrap()))]);
        let node = &mut std::sync::Arc::make_mut(&mut cx.inventory).nodes[0];
        node.labels.extend(labels.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        node.kubelet = kubelet.parse().ok();

        let mut findings = Findings::default();
        warn::<EksPart>(&cx, &mut findings);
        findings.conclude(String::new(), "").unwrap().to_string()
    }

    #[tokio::test]
    async fn names_who_replaces_an_old_node_outside_of_the_groups() {
        let karpenter = ("karpenter.sh/nodepool", "default");
        let kind = "eks.amazonaws.com/compute-type";
        for (labels, text) in [
            (vec![karpenter], "warning: Karpenter may replace n1 as soon as"),
            (vec![karpenter, (kind, "auto")], "warning: EKS Auto Mode replaces n1"),
            (vec![(kind, "fargate")], "warning: Fargate keeps the old version on n1"),
            (vec![], "warning: kup does not upgrade self-managed nodes, which belong to no node group: n1"),
        ] {
            let said = warning(&labels, "v1.33.4");
            assert!(said.contains(text), "{said}");
        }
        assert_eq!(warning(&[(EksPart::LABEL, "web")], "v1.33.4"), "");
        assert_eq!(warning(&[karpenter], "v1.34.1"), "");
    }
}
