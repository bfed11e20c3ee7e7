//! Describes what the drains of a plan destroy: one warning for all emptyDirs, and one for the work that does not come back.

use std::cmp::Reverse;

use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use stdlib::drain_forecast::{DrainLosses, LossDecision, LossKind, WorkloadLoss, is_refusal};

use crate::plan::issue::{Affected, PlanIssue, Topic};
use crate::plan::review::PlanReview;
use crate::wording::count;

const WAIT: &str = "`--set job_wait=1h` makes each drain wait for these pods to finish; `job_selector` selects them by label";

/// Returns the warnings that JSON lists for the losses which the user has chosen.
pub(crate) fn chosen(losses: &DrainLosses, plan: &Plan) -> Vec<PlanIssue> {
    let chosen = losses.with(LossDecision::Allowed).into_iter().filter(|loss| loss.is_chosen_in(plan));
    let (data, work): (Vec<&WorkloadLoss>, Vec<&WorkloadLoss>) =
        chosen.partition(|loss| loss.kind == LossKind::EmptyDirs);
    emptydirs(&data).into_iter().chain(lost_work(&work)).collect()
}

/// Returns the warnings about the losses that the drains do not refuse, and about which the user has not decided.
pub(super) fn warnings(review: &PlanReview) -> Vec<PlanIssue> {
    let (losses, plan) = (&review.forecast.drains.losses, &review.plan);
    let allowed = losses.with(LossDecision::Allowed).into_iter().filter(|loss| !loss.is_chosen_in(plan));
    let (data, work): (Vec<&WorkloadLoss>, Vec<&WorkloadLoss>) =
        allowed.partition(|loss| loss.kind == LossKind::EmptyDirs);
    let (machines, work): (Vec<&WorkloadLoss>, Vec<&WorkloadLoss>) =
        work.into_iter().partition(|loss| loss.kind == LossKind::Machine);
    [emptydirs(&data), lost_work(&work), shut_down(&machines), may_pause(losses)]
        .into_iter()
        .flatten()
        .collect()
}

fn emptydirs(losses: &[&WorkloadLoss]) -> Option<PlanIssue> {
    let fix = |finding: &str| {
        format!(
            "back up the data or confirm that you do not need it, then record that with `--accept {finding} --why \"...\"`"
        )
    };
    if let [loss] = losses {
        let text = format!("data loss: draining {} deletes its emptyDirs: {}", loss.nodes(), loss.details());
        let finding = format!("data-loss@{}", loss.workload);
        return Some(PlanIssue::new(Topic::DataLoss, &loss.workload, text).with_fix(fix(&finding)));
    }

    let mut text = "data loss: drains delete their emptyDirs (PVCs are not affected)".to_string();
    match losses.iter().filter(|loss| loss.stands_out()).count() {
        0 => text += "; all appear to hold only temporary files",
        some if some < losses.len() => {
            text += &format!("; {some} may hold real data, the rest only temporary files")
        }
        _ => {}
    }
    Some(group(Topic::DataLoss, losses, text)?.with_fix(fix("data-loss")))
}

fn lost_work(losses: &[&WorkloadLoss]) -> Option<PlanIssue> {
    let mut fixes = Vec::new();
    if losses.iter().any(|loss| loss.ends_by_itself) {
        fixes.push(WAIT);
    }
    if losses.iter().any(|loss| loss.kind == LossKind::BarePod) {
        fixes.push("recreate pods that have no controller after the run; record that with `--accept data-loss@NAME --why \"...\"`");
    }

    let reason = match losses {
        [loss] if loss.kind == LossKind::BarePod => {
            let text = format!("data loss: a drain deletes {}", loss.details());
            PlanIssue::new(Topic::LostWork, &loss.workload, text)
        }
        [loss] => {
            let text =
                format!("a drain terminates {}; the Job restarts or fails permanently", loss.details());
            PlanIssue::new(Topic::LostWork, &loss.workload, text)
        }
        _ => {
            group(Topic::LostWork, losses, "drains terminate these pods, and their work is lost".to_string())?
        }
    };
    Some(reason.with_fix(fixes.join("; ")))
}

fn shut_down(machines: &[&WorkloadLoss]) -> Option<PlanIssue> {
    let text =
        "drains shut down virtual machines that have no eviction strategy or cannot migrate".to_string();
    let fix = "set `evictionStrategy: LiveMigrate` on them, or shut them down yourself before the run";
    Some(group(Topic::LostWork, machines, text)?.with_fix(fix))
}

/// Names the Jobs that a drain cannot evict if they outlast its wait.
fn may_pause(losses: &DrainLosses) -> Option<PlanIssue> {
    let mut jobs = losses.with(LossDecision::Awaited);
    jobs.retain(|loss| !loss.final_cause.is_empty());
    let text = "the run pauses if one of these Jobs outlasts the wait, because an eviction could fail it permanently";
    let fix = "wait longer with `--set job_wait=2h`, or allow the eviction with `--accept data-loss@NAME --why \"...\"`";
    Some(group(Topic::PossiblePause, &jobs, text.to_string())?.with_fix(fix))
}

/// Returns one reason for some losses, or `None` if there are none.
fn group(topic: Topic, losses: &[&WorkloadLoss], text: String) -> Option<PlanIssue> {
    if losses.is_empty() {
        return None;
    }
    Some(PlanIssue::new(topic, count(losses.len(), "application"), text).with_entries(entries(losses)))
}

/// Returns an entry for each loss. The oldest work comes first.
pub(crate) fn entries(losses: &[&WorkloadLoss]) -> Vec<Affected> {
    let mut losses = losses.to_vec();
    losses.sort_by_key(|loss| Reverse(if loss.kind == LossKind::EmptyDirs { None } else { loss.age }));

    let entry = |loss: &WorkloadLoss| Affected {
        workload: loss.workload.clone(),
        text: match loss.final_cause.as_str() {
            "" => loss.details(),
            cause => format!("{} ({cause})", loss.details()),
        },
        stands_out: loss.stands_out(),
    };
    losses.into_iter().map(entry).collect()
}

/// Replaces the refusals of single drains by one for the whole plan, because one decision answers them all.
pub(crate) fn join_refusals(failures: &mut Vec<(StepId, Failure)>, losses: &DrainLosses) {
    let Some(whole) = losses.refusal() else { return };
    let Some((first, failure)) = failures.iter_mut().find(|(_, failure)| is_refusal(&failure.hint)) else {
        return;
    };

    // A check has already looked at all nodes, and its finding has a name.
    if failure.findings.is_empty() {
        *failure = whole;
    }
    let first = *first;
    failures.retain(|(step, failure)| *step == first || !is_refusal(&failure.hint));
}
