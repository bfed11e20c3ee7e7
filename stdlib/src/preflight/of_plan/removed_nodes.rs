//! Blocks a plan that resets, deletes or replaces a node with a local volume.

use std::collections::BTreeMap;

use dsl::program::Effect;
use dsl::value::Value;
use engine::claim::ClaimName;
use engine::plan::{Plan, StepId};
use runtime::action::Context;
use runtime::failed_read::retried;
use runtime::local_files;

use super::StepFinding;
use crate::drain_forecast::ReplacedNodes;
use crate::finding::DATA_LOSS;
use crate::scheduling::local_volumes;
use crate::sudo::node_of;

pub(super) async fn check(cx: &Context, plan: &Plan) -> Vec<StepFinding> {
    let removed = removed(cx, plan);
    let (Some((node, &step)), Some(kube)) = (removed.first_key_value(), &cx.ports.kube) else {
        return Vec::new();
    };
    let names = removed.keys().map(String::as_str).collect();
    match retried(&cx.ports, || local_volumes::lost_with(kube, &names)).await {
        Ok(lost) => lost
            .into_iter()
            .map(|(node, finding)| StepFinding { step: removed[&node], refuses: true, finding })
            .collect(),
        Err(failure) => {
            let text =
                format!("kup cannot tell whether removing {node} loses a local volume: {}", failure.message);
            vec![StepFinding {
                step,
                refuses: true,
                finding: DATA_LOSS.at(node, text).with_hint(failure.hint),
            }]
        }
    }
}

/// Returns the nodes that the plan gives up, each with the first step that does so.
fn removed(cx: &Context, plan: &Plan) -> BTreeMap<String, StepId> {
    // With `gone=true`, the data is already lost.
    let is_gone = plan.params.get("gone") == Some(&Value::Bool(true));
    let replaced = ReplacedNodes::of(plan, &cx.inventory).unwrap_or_default();

    let mut all = BTreeMap::new();
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
        let effects = local_files::effects(step, &cx.playbook_dir);
        let mut nodes = effects.removed_nodes(node_of(step));
        nodes.extend(ClaimName::Deleted.subject_in(&step.ensures).filter(|_| !is_gone));
        nodes.extend(
            ClaimName::Left.subject_in(&step.ensures).filter(|_| step.effect == Effect::DisruptsNode),
        );
        if let Some(group) = step.upgraded_group() {
            nodes.extend(replaced.nodes().filter(|name| cx.inventory.nodes[*name].group() == group));
        }
        for node in nodes.into_iter().filter(|node| cx.inventory.nodes.contains_key(*node)) {
            all.entry(node.to_string()).or_insert(id);
        }
    }
    all
}
