//! Explains the `in_place` setting of kubeadm upgrades: its cost, and why it is refused. The law `drain-first` decides which
//! changes need a drain.

use std::collections::{HashMap, HashSet};

use dsl::program::{VerbKind, VerbProperty};
use dsl::value::Value;
use engine::check::Check;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::law::{Law, Violation};
use engine::plan::{ExpectedWork, Plan, ProbeResult, StepId};
use engine::problem::{Advice, Failure, Remedy};
use stdlib::args::{K3sArgs, VerbArgs};

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::wording::count;

const SETTING: &str = "in_place";

/// Returns whether the whole run skips its drains.
pub(crate) fn is_set(plan: &Plan) -> bool {
    plan.params.get(SETTING) == Some(&Value::Bool(true))
}

/// Proposes the setting for a plan that only patches Kubernetes. Otherwise the text is empty.
pub(super) fn alternative(plan: &Plan, inventory: &Inventory) -> &'static str {
    let Some(target) = plan.target() else { return "" };
    let mut kubelets = inventory.nodes.values().filter_map(|node| node.kubelet.as_ref());
    let is_patch = kubelets.all(|kubelet| kubelet.minor() == target.minor() && kubelet <= target);
    let needs_drain = plan.is_set("container_runtime")
        || plan.steps.iter().any(|step| ClaimName::Kernel.is_in(&step.ensures));
    if is_patch && !needs_drain && plan.params.get(SETTING) == Some(&Value::Bool(false)) {
        return "a patch needs no drain with `--set in_place=true`";
    }
    ""
}

/// Expects no restart of a runtime that is up to date. A plan assumes a restart after any change of the node, which would need a
/// drain, but the step restarts only for another release. Installing one is still refused.
pub(crate) fn keep_runtimes(plan: &mut Plan, probes: &HashMap<StepId, ProbeResult>) {
    if !is_set(plan) {
        return;
    }
    for (id, step) in plan.ids().zip(&mut plan.steps) {
        if step.kind == VerbKind::Restart
            && step.has(VerbProperty::RestartsRuntime)
            && step.work.is_wanted()
            && let Some(Ok(Check::Done(note))) = probes.get(&id)
        {
            step.work = ExpectedWork::Done(note.clone());
        }
    }
}

/// Replaces the violations that the setting causes with one blocker, because their advice is to edit the playbook.
pub(crate) fn blocker(plan: &Plan, violations: &mut Vec<Violation>) -> Option<(StepId, Failure)> {
    if !is_set(plan) {
        return None;
    }
    let id = violations.iter().find(|broken| broken.law == Law::DrainFirst)?.step;
    let node = plan.step(id).node.as_deref()?;
    violations.retain(|broken| broken.law != Law::DrainFirst);

    let text = format!(
        "{node} must be drained for this step: `{SETTING}` allows only a patch upgrade, without a container runtime change"
    );
    let hint = Advice::new("let kup drain the nodes: ", Remedy::set(SETTING, false), "");
    Some((id, Failure::last(text).with_hint(hint).for_certain()))
}

/// Warns about kubelets that are upgraded without a drain. An extension can set `in_place` for only some nodes.
pub(super) fn warning(review: &PlanReview) -> Vec<PlanIssue> {
    let plan = &review.plan;
    // k3s has a parameter with the same name, which is on by default for a single node.
    if !plan.params.contains_key(SETTING) || plan.steps.iter().any(|step| K3sArgs::of_step(step).is_some()) {
        return Vec::new();
    }

    let mut drained = HashSet::new();
    let mut upgraded = HashSet::new();
    for step in &plan.steps {
        drained.extend(ClaimName::Drained.subject_in(&step.ensures));
        if step.changes() {
            upgraded.extend(ClaimName::KubeletInstalled.subject_in(&step.ensures));
        }
    }
    let nodes = upgraded.difference(&drained).count();
    if nodes == 0 {
        return Vec::new();
    }

    let text = format!(
        "{} will be upgraded without a drain: pods can briefly become unready while the kubelet restarts, or stay down if it \
         fails, and PDBs do not protect them",
        count(nodes, "node")
    );
    vec![PlanIssue::new(Topic::Drains, SETTING, text)]
}
