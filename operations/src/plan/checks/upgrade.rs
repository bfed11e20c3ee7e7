//! Warns of an upgrade that lacks a part, but would not fail.

use std::collections::{HashMap, HashSet};

use engine::claim::ClaimName;
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{self, Step, StepId};
use engine::version_skew::versioned;
use indexmap::IndexSet;
use runtime::local_files::effects;
use stdlib::args::{KubeadmUpgradeArgs, VerbArgs};
use stdlib::preflight::of_plan::rehearsal::restarts_kubelet;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::review::PlanReview;

/// Warns of a user's step that is written before kubeadm, if an earlier loop has already run kubeadm on its node.
pub(super) fn steps_after_first_pass(review: &PlanReview) -> Vec<PlanIssue> {
    let plan = &review.plan;
    let mut first_lanes = HashMap::new();
    let mut late = IndexSet::new();
    for (index, upgrade) in plan.steps.iter().enumerate().filter(|(_, step)| KubeadmUpgradeArgs::is_of(step))
    {
        let Some(lane) = plan.lane_of(upgrade.scope) else { continue };
        let hop = plan.each_of(lane).and_then(|each| plan.lane_of(each));
        if *first_lanes.entry((hop, &upgrade.node)).or_insert(lane) == lane {
            continue;
        }

        let before = (0..index).rev().map(|index| StepId(index as u32));
        for id in before.take_while(|id| plan.around(plan.step(*id).scope).any(|scope| scope == lane)) {
            if plan.step(id).is_custom() && !plan.is_attached(id) {
                late.insert(plan.step(id).span);
            }
        }
    }

    let concern = |step: &Step| {
        let text = "this step runs after a first pass has already upgraded the static pods of its node";
        PlanIssue::new(Topic::Check, step.text.clone(), text)
            .with_fix("to run it earlier, move it above `upgrade api servers first`")
    };
    late.iter().filter_map(|span| plan.steps.iter().find(|step| step.span == *span)).map(concern).collect()
}

/// Warns of the nodes that kubeadm upgrades, but whose kubelet stays old. The packages do not restart it.
pub(super) fn old_kubelets(review: &PlanReview) -> Vec<PlanIssue> {
    let PlanReview { plan, session, .. } = review;
    let is_old = |node: &str| {
        session
            .inventory
            .nodes
            .get(node)
            .is_some_and(|node| node.kubelet.is_some() && node.kubelet.as_ref() < plan.target())
    };
    let (mut upgraded, mut installed, mut waiting) = (IndexSet::new(), HashSet::new(), IndexSet::new());
    for step in plan.steps.iter().filter(|step| step.changes()) {
        let Some(node) = step.node.as_deref() else { continue };
        if KubeadmUpgradeArgs::is_of(step) && is_old(node) {
            upgraded.insert(node);
        }
        if ClaimName::KubeletInstalled.is_in(&step.ensures) {
            waiting.insert(node);
        }
        if waiting.contains(node)
            || effects(step, &session.playbook_dir).does(HostChange::Packages) != Certainty::No
        {
            installed.insert(node);
        }
        if restarts_kubelet(step, &session.playbook_dir) {
            waiting.swap_remove(node);
        }
    }
    upgraded.retain(|node| !installed.contains(node));

    let mut all = Vec::new();
    for (nodes, verb) in [(upgraded, "installs"), (waiting, "restarts")] {
        if !nodes.is_empty() {
            let text = format!(
                "no step {verb} the new kubelet, so the old one keeps running on {}",
                plan::names(&Vec::from_iter(nodes))
            );
            all.push(
                PlanIssue::new(Topic::Check, "kubelet", text)
                    .with_fix("the node needs `install kubelet`, and then `restart kubelet`"),
            );
        }
    }
    all
}

/// Warns if nothing checks the cluster before an upgrade. The checks inside an upgrade task only cover its own steps.
pub(super) fn no_preflight(review: &PlanReview) -> Vec<PlanIssue> {
    let steps = &review.plan.steps;
    let is_upgrade = |step: &&Step| versioned(step).next().is_some() && !step.may_downgrade();
    let lines: HashSet<_> = steps.iter().filter(is_upgrade).map(|step| step.span).collect();
    let has_check =
        steps.iter().any(|step| step.preflight && step.node.is_none() && !lines.contains(&step.span));
    if has_check || review.plan.target().is_none() || !steps.iter().filter(is_upgrade).any(Step::changes) {
        return Vec::new();
    }

    let text =
        "this upgrade has no preflight check, so kup has not looked for removed APIs or unhealthy nodes";
    let fix = "begin with `stage preflight { check kubeadm upgrade to=target }`; `kup doc std/preflight` lists other checks";
    vec![PlanIssue::new(Topic::Check, "preflight", text).with_fix(fix)]
}
