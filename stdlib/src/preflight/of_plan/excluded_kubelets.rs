//! Finds the excluded nodes that make kubeadm refuse an upgrade. kubeadm checks the kubelet version of every Node object, even if
//! its machine is gone (k/k: cmd/kubeadm/app/phases/upgrade/policy.go).

use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::plan::{self, Plan, StepId};
use engine::problem::{Advice, Remedy};
use engine::version_skew::max_skew;
use runtime::action::Context;
use runtime::failed_read::retried;

use super::{StepFinding, is_inevitable};
use crate::api;
use crate::args::{KubeadmUpgradeArgs, VerbArgs};
use crate::checks::nameless;
use crate::finding::VERSION_SKEW;
use crate::health::lost_node::NodeAbsence;
use crate::verb::Result;

struct ExcludedKubelet {
    name: String,
    kubelet: Version,
    absence: Option<NodeAbsence>,
}

/// Returns a finding for the first `kubeadm upgrade apply` that an excluded kubelet is too old for.
pub(super) async fn check(cx: &Context, plan: &Plan) -> Option<StepFinding> {
    if cx.inventory.excluded.is_empty() {
        return None;
    }
    let hops = hops(plan);
    let (first, _) = hops.first()?;

    let excluded = match retried(&cx.ports, || read(cx)).await {
        Ok(excluded) => excluded,
        Err(failure) => {
            let text = format!("kup cannot check the versions of the excluded nodes: {}", failure.message);
            return Some(StepFinding { step: *first, refuses: false, finding: nameless(text) });
        }
    };

    let mut furthest = None;
    for (step, to) in hops {
        let is_too_old =
            |node: &&ExcludedKubelet| to.minor > node.kubelet.minor + max_skew(node.kubelet.minor);
        let old: Vec<&ExcludedKubelet> = excluded.iter().filter(is_too_old).collect();
        let Some(oldest) = old.iter().map(|node| &node.kubelet).min() else {
            furthest = Some(to);
            continue;
        };

        let names = plan::names(&old.iter().map(|node| node.name.as_str()).collect::<Vec<&str>>());
        let text = format!(
            "kubelet {oldest} on {names} is too old for {to}, and kubeadm also checks excluded nodes"
        );
        let mut hints: Vec<String> =
            old.iter().filter_map(|node| Some(node.absence?.advice(&cx.inventory, &node.name))).collect();
        let then = if hints.is_empty() { "" } else { "Afterward, " };
        hints.push(format!("{then}drop {names} from `--without`"));
        let mut hint = Advice::from(hints.join(". "));
        if let Some(version) = furthest {
            let before = format!("{hint}. Alternatively, upgrade only to {version}: ");
            hint = Advice::new(&before, Remedy::set("target", version), "");
        }

        let finding = VERSION_SKEW.here(text).with_hint(hint);
        return Some(StepFinding { step, refuses: is_inevitable(plan, step), finding });
    }
    None
}

async fn read(cx: &Context) -> Result<Vec<ExcludedKubelet>> {
    let mut all = Vec::new();
    for node in api::nodes(&api::client(&cx.ports)?).await? {
        let name = api::name(&node.metadata).to_string();
        if cx.inventory.excluded.contains(&name)
            && let Some(info) = node.status.as_ref().and_then(|status| status.node_info.as_ref())
            && let Ok(kubelet) = info.kubelet_version.parse()
        {
            all.push(ExcludedKubelet {
                name,
                kubelet,
                absence: NodeAbsence::of_node(&node, cx.ports.clock.wall()),
            });
        }
    }
    Ok(all)
}

/// Returns each `kubeadm upgrade apply` that has work, with its version.
fn hops(plan: &Plan) -> Vec<(StepId, &Version)> {
    let mut hops = Vec::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if step.changes() && KubeadmUpgradeArgs::is_of(step) && ClaimName::Applied.is_in(&step.ensures) {
            for value in step.args.values() {
                if let Value::Version(version) = value {
                    hops.push((id, version));
                }
            }
        }
    }
    hops
}
