//! Checks that each PDB in `bypass_pdbs` exists, and that kup may delete its pods.

use engine::plan::{Plan, StepId};
use engine::problem::Finding;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use runtime::action::Context;
use runtime::failed_read::retried;

use super::StepFinding;
use crate::api;
use crate::args::DrainArgs;
use crate::checks::nameless;
use crate::finding::DISRUPTION_BUDGET;
use crate::node::drain::evict_request::grant_deletion;
use crate::verb::Result;

pub(super) async fn check(cx: &Context, plan: &Plan) -> Vec<StepFinding> {
    let mut all = Vec::new();
    for (name, step) in DrainArgs::bypassed_in(plan) {
        match retried(&cx.ports, || check_budget(cx, &name, step)).await {
            Ok(found) => all.extend(found),
            Err(failure) => {
                let finding = nameless(format!("kup cannot check {name} in `bypass_pdbs`: {failure}"));
                all.push(StepFinding { step, refuses: false, finding });
            }
        }
    }
    all
}

async fn check_budget(cx: &Context, name: &str, step: StepId) -> Result<Option<StepFinding>> {
    let kube = api::client(&cx.ports)?;
    let budgets = api::all::<PodDisruptionBudget>("list PDBs", &kube).await?;
    let names: Vec<String> = budgets.iter().map(|budget| api::full_name(&budget.metadata)).collect();

    // This is only a warning, because the clusters of a fleet can share one list.
    if !names.iter().any(|known| known == name) {
        let hint = match dsl::nearest(name, names.iter().map(String::as_str)) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "list the PDBs with `kubectl get pdb -A`".to_string(),
        };
        let finding = nameless(format!("PDB `{name}` in `bypass_pdbs` does not exist")).with_hint(hint);
        return Ok(Some(StepFinding { step, refuses: false, finding }));
    }

    let (namespace, _) = name.split_once('/').unwrap_or_default();
    if !api::is_denied_for_pods("check the permission to delete pods", &kube, "delete", namespace).await? {
        return Ok(None);
    }
    let text =
        format!("kup cannot bypass PDB {name}, because it is not allowed to delete pods in {namespace}");
    let finding = DISRUPTION_BUDGET.at(name, text).with_hint(grant_deletion(namespace));
    let finding = Finding { never: "the drain would fail".to_string(), ..finding };
    Ok(Some(StepFinding { step, refuses: true, finding }))
}
