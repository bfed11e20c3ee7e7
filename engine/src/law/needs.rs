//! The claims that must hold before a step: `drain-first`, `snapshot-first` and `needs-first`. A need is met if another
//! step ensures the claim before it in every schedule, and no step can end the claim in between.

use std::collections::{HashMap, HashSet};

use dsl::program::{ArgumentRole, Effect, VerbKind};
use dsl::value::Value;

use super::facts::{PlanFacts, StepFact};
use super::versions::ComponentVersions;
use super::{Law, LawChecker, is_command};
use crate::claim::ClaimName;
use crate::plan::service::{kept_out, returned, started, stopped};
use crate::plan::{Plan, ScopeId, ScopeKind, Step, StepId};

/// How to fix a restore of etcd while a member still runs.
pub(super) const RESTORE_FIX: &str = "a restore replaces the data of every etcd member, so stop etcd and kube-apiserver on all of \
    them first, as std/etcd-restore does; to repair one member, use std/node-replace";

/// The steps that ensure or end a claim.
#[derive(Default)]
pub(super) struct ClaimHistory {
    /// Whether the claim is true before the run.
    pub(super) holds: bool,
    pub(super) ensured: Vec<StepId>,
    pub(super) ended: Vec<StepId>,
}

/// Reports steps whose needs are not met in every schedule.
pub(super) fn judge(checker: &mut LawChecker<'_>, versions: &ComponentVersions<'_>) {
    let LawChecker { plan, inventory, facts, .. } = *checker;
    let claims = claims(plan, facts);
    if claims.is_empty() {
        return;
    }

    // If kup knows no etcd member, it cannot save one. `check etcd` reports this.
    let has_etcd = inventory.nodes.values().any(|node| node.etcd);
    let mut reported_tasks = HashSet::new();
    for need in &facts.needed {
        let id = need.step;
        let Some(law) = law_of(need.name) else { continue };
        let Some(claim) = claims.get(need.claim) else { continue };
        if !checker.is_new(id, law) || (law == Law::SnapshotFirst && !has_etcd) {
            continue;
        }

        // `ended` has the step that can end the claim too early. It is empty if the claim is just not ensured.
        let Some(ended) = breach(checker, id, claim) else { continue };
        // Another patch release of the kubelet needs no drain.
        if law == Law::DrainFirst && is_in_place(plan.step(id), id, need.of, versions) {
            continue;
        }

        // The law `budget` has already reported two `each` blocks that work on the same node.
        let beside = ended.first().and_then(|end| checker.side_by_side(id, *end));
        if beside.is_some() && law == Law::DrainFirst && checker.has_overlap {
            continue;
        }

        // A command needs nothing itself, so its task does. One report for the task is enough.
        let task = if need.is_command { task_around(plan, id) } else { None };
        let claim_name = need.claim.split('(').next();
        if let Some(task) = task
            && !reported_tasks.insert((task, claim_name))
        {
            continue;
        }

        let before = task.map_or("this step".to_string(), |task| format!("`{task}`"));
        let (when, fix) = describe(checker, need, ended.is_empty(), &before);
        let fix = unusual_fix(checker, need, claim, &ended).unwrap_or(fix);
        let text = format!("{} {when}", checker.can_run(id));
        checker.report(law, id, &[ended, vec![id]].concat(), text, &fix);
    }
}

/// Returns the name of the innermost task that contains a step.
fn task_around(plan: &Plan, id: StepId) -> Option<&str> {
    plan.around(plan.step(id).scope).find_map(|scope| match &plan.scope(scope).kind {
        // Inside `parallel`, the other blocks also have a scope of this kind.
        ScopeKind::Task(name) if !["if", "in order", "when"].contains(&name.as_str()) => Some(name.as_str()),
        _ => None,
    })
}

/// Describes when a step can run, and how to fix it. Either no step ensures the need before, or another one ends it.
/// `before` is the step or the task that has the need.
fn describe(
    checker: &LawChecker<'_>,
    need: &StepFact<'_>,
    is_missing: bool,
    before: &str,
) -> (String, String) {
    let claim = need.claim;
    match (need.name, is_missing) {
        (ClaimName::Snapshot, _) => {
            ("before an etcd snapshot has been taken".to_string(), snapshot_fix(checker.plan, need.step))
        }
        (ClaimName::Drained, true) => {
            ("before the node is drained".to_string(), drain_fix(checker.plan, need, before))
        }
        (ClaimName::Drained, false) => {
            ("after the node is uncordoned".to_string(), "uncordon the node after this step".to_string())
        }
        (_, true) => (
            format!("before `{claim}` is ensured"),
            format!("add a step that ensures `{claim}` before {before}"),
        ),
        (_, false) => (
            format!("after `{claim}` has ended"),
            format!("move the step that ends `{claim}` after this step"),
        ),
    }
}

/// Returns how to drain a node before the step or the task `before`.
fn drain_fix(plan: &Plan, need: &StepFact<'_>, before: &str) -> String {
    let (earlier, later) = plan.steps.split_at(need.step.0 as usize);
    let mut fix = format!("add `drain` before {before}");
    if !later.iter().any(|other| returned(other) == Some(need.of)) {
        fix.push_str(", and `uncordon` after the node's last step");
    }
    let is_local = |other: &Step| is_command(other) && other.node.is_none() && other.scope == later[0].scope;
    if earlier.iter().any(is_local) {
        fix.push_str(
            "; if your own commands do this, wrap them in tasks with `ensures drained(node)` and `ends drained(node)`",
        );
    }
    fix
}

/// Returns how to save etcd before a step.
fn snapshot_fix(plan: &Plan, id: StepId) -> String {
    // k3s and RKE2 have their own etcd.
    let action = &plan.step(id).action;
    let own = ["k3s", "rke2"].into_iter().find(|name| action.split(' ').any(|word| word == *name));
    let save = own.unwrap_or("etcd");
    let mut fix = format!(
        "take an etcd snapshot in an earlier stage, for example with `{save} snapshot into=\"./snapshots\"` from `std/{save}`"
    );
    if plan.shortened.contains(&ScopeId(0)) {
        fix.push_str("; a snapshot in an `if` does not count while the condition is false");
    }
    if plan.steps[..id.0 as usize].iter().any(is_command) {
        fix.push_str(
            "; if your own command takes the snapshot, wrap it in a task with `ensures snapshot(cluster)`",
        );
    }
    fix
}

/// Returns how to fix a need if the plan already has the right steps, but not in every schedule.
fn unusual_fix(
    checker: &LawChecker<'_>,
    need: &StepFact<'_>,
    claim: &ClaimHistory,
    ended: &[StepId],
) -> Option<String> {
    let id = need.step;
    let order = checker.order;
    if let Some(end) = ended.first() {
        return (!order.is_before(*end, id)).then(|| order_fix(checker, id, *end));
    }
    // Such a step can have no work, because nothing after it needs it.
    let ensures = |other: &StepId| checker.plan.step(*other).ensures.iter().any(|fact| *fact == need.claim);
    let is_beside = |other: &StepId| checker.side_by_side(*other, id).is_some();
    if let Some(beside) = checker.plan.ids().filter(ensures).find(is_beside) {
        return Some(order_fix(checker, beside, id));
    }
    let made = order.decisions([id])?;
    let is_open = |other: &&StepId| order.is_before(**other, id) && order.runs(**other, &made).is_none();
    let open = checker.plan.step(*claim.ensured.iter().find(is_open)?);
    Some(format!("`{}` is in a `when`, so it may not run; move this step into the same `when`", open.action))
}

/// Returns how to let a step wait for another one that runs at the same time.
fn order_fix(checker: &LawChecker<'_>, first: StepId, second: StepId) -> String {
    let [a, b] = [first, second].map(|id| checker.plan.step(id).short_text());
    match checker.side_by_side(first, second) {
        Some(ScopeKind::Parallel) => format!(
            "steps in a `parallel` block run concurrently; move one of them out, so that `{b}` runs after `{a}`"
        ),
        Some(ScopeKind::Each(_)) => {
            "make sure that only one lane of the `each` changes this node, or use `batch=1`".to_string()
        }
        _ => "make one block wait for the other, for example with `after` between their stages".to_string(),
    }
}

/// Reports reboots that can interrupt another change of their node.
pub(super) fn judge_reboots(checker: &mut LawChecker<'_>) {
    let LawChecker { plan, facts, .. } = *checker;
    let mut reboots: HashMap<&str, Vec<StepId>> = HashMap::new();
    for fact in facts.ensured.iter().filter(|fact| fact.name == ClaimName::Kernel && !fact.is_done) {
        reboots.entry(fact.of).or_default().push(fact.step);
    }
    // An overlap that is already reported breaks many lines, and one report is enough.
    if reboots.is_empty() || checker.has_overlap {
        return;
    }

    for (id, step) in plan.ids().zip(&plan.steps) {
        // A drain and an uncordon only use the API.
        let is_on_host = matches!(step.effect, Effect::ChangesNode | Effect::DisruptsNode)
            && step.work.is_wanted()
            && kept_out(step).or(returned(step)).is_none();
        if !is_on_host {
            continue;
        }

        let reboots_of_node = step.node.as_deref().and_then(|node| reboots.get(node));
        for reboot in reboots_of_node.into_iter().flatten().copied() {
            if checker.side_by_side(id, reboot).is_some() && checker.is_new(reboot, Law::DrainFirst) {
                checker.has_overlap = true;
                let text =
                    format!("{} during `{}` and interrupt it", checker.can_run(reboot), step.short_text());
                checker.report(Law::DrainFirst, reboot, &[id, reboot], text, &order_fix(checker, id, reboot));
            }
        }
    }
}

/// Reports a restore of etcd while a member or its API server still runs. etcd would then have two histories.
pub(super) fn judge_restores(checker: &mut LawChecker<'_>) {
    let LawChecker { plan, inventory, facts, .. } = *checker;
    let is_restore = |fact: &&StepFact<'_>| {
        fact.name == ClaimName::Interrupted
            && fact.disrupts
            && !fact.is_done
            && plan.step(fact.step).kind == VerbKind::Restore
            && inventory.nodes.get(fact.of).is_some_and(|node| node.etcd)
    };

    for id in facts.ensured.iter().filter(is_restore).map(|fact| fact.step) {
        let is_earlier = |fact: &&StepFact<'_>| fact.is_done || checker.order.is_before(fact.step, id);
        let earlier: Vec<&StepFact<'_>> = facts.ensured.iter().filter(is_earlier).collect();

        // Without an API, the user may have stopped the cluster before the run.
        let members = inventory.nodes.values().filter(|node| node.etcd && node.ready);
        let mut pods = members.flat_map(|node| {
            let server = node.apiserver.as_ref().map(|_| "kube-apiserver");
            ["etcd"].into_iter().chain(server).map(move |pod| (node.name.as_str(), pod))
        });
        if let Some((node, pod)) = pods.find(|(node, pod)| still_runs(plan, &earlier, node, pod))
            && checker.is_new(id, Law::NeedsFirst)
        {
            let text = format!("{} while {pod} is still running on {node}", checker.can_run(id));
            checker.report(Law::NeedsFirst, id, &[id], text, RESTORE_FIX);
        }
    }
}

/// Returns whether a static pod of a node still runs after the steps with the `earlier` facts.
fn still_runs(plan: &Plan, earlier: &[&StepFact<'_>], node: &str, pod: &str) -> bool {
    for fact in earlier.iter().rev().filter(|fact| fact.of == node) {
        let step = plan.step(fact.step);
        // A command of the user can also stop it.
        if is_command(step) || (names_pod(step, pod) && stopped(step).or(started(step)).is_some()) {
            return started(step).is_some() && step.work.is_wanted();
        }
    }
    true
}

fn names_pod(step: &Step, pod: &str) -> bool {
    let Some(Value::List(pods)) = step.arg(ArgumentRole::StaticPods) else { return false };
    pods.iter().any(|one| one.to_string() == pod)
}

/// Returns the law that protects a need.
pub(super) fn law_of(need: ClaimName) -> Option<Law> {
    match need {
        ClaimName::Drained => Some(Law::DrainFirst),
        ClaimName::Snapshot => Some(Law::SnapshotFirst),
        // The workloads can be compared with those that an earlier run has noted.
        ClaimName::Workloads | ClaimName::Interrupted => None,
        // All other claims are like those that users define.
        _ => Some(Law::NeedsFirst),
    }
}

/// Returns the history of each claim that a step needs: whether it holds at the start, and which steps ensure and end
/// it.
fn claims<'p>(plan: &'p Plan, facts: &PlanFacts<'p>) -> HashMap<&'p str, ClaimHistory> {
    let mut claims: HashMap<&str, ClaimHistory> = HashMap::with_capacity(facts.needed.len());
    for need in facts.needed.iter().filter(|need| law_of(need.name).is_some()) {
        claims.entry(need.claim).or_default();
    }
    if claims.is_empty() {
        return claims;
    }

    for claim in &plan.holds {
        claims.entry(claim).and_modify(|history| history.holds = true);
    }

    // Almost every step ensures something, but most plans only need drains and snapshots.
    let has_other_needs = facts.needed.iter().any(|need| law_of(need.name) == Some(Law::NeedsFirst));
    let can_be_needed =
        |fact: &&StepFact<'_>| law_of(fact.name).is_some_and(|law| has_other_needs || law != Law::NeedsFirst);
    for fact in facts.ensured.iter().filter(can_be_needed) {
        let Some(history) = claims.get_mut(fact.claim) else { continue };
        if fact.is_done {
            // The work of such a step was done before the run, so its claims are true from the start.
            history.holds = true;
        } else {
            history.ensured.push(fact.step);
        }
    }
    for fact in facts.ended.iter().filter(can_be_needed) {
        claims.entry(fact.claim).and_modify(|history| history.ended.push(fact.step));
    }
    claims
}

/// Returns whether a step only installs or starts another patch release of the kubelet. This needs no drain:
/// <https://kubernetes.io/releases/version-skew-policy/#kubelet-1>. The step has the id `id`, or is in the `undo` block there.
pub(super) fn is_in_place(step: &Step, id: StepId, node: &str, versions: &ComponentVersions<'_>) -> bool {
    step.ensures.iter().chain(&step.follows).any(|claim| claim.is(ClaimName::KubeletInstalled, node))
        && versions.keeps_kubelet_minor(id, node)
}

/// Returns `None` if a claim holds before a step in every schedule. Otherwise returns the last step that can end it
/// before, if there is one.
pub(super) fn breach(checker: &LawChecker<'_>, id: StepId, claim: &ClaimHistory) -> Option<Vec<StepId>> {
    let order = checker.order;
    let made = order.decisions([id])?;
    let mut ended: Vec<StepId> =
        claim.ended.iter().copied().filter(|end| *end != id && !order.is_before(id, *end)).collect();
    let steps = || claim.ensured.iter().chain(&ended).copied().collect();
    // The previous one in the text usually decides.
    let (earlier, later) = claim.ensured.split_at(claim.ensured.partition_point(|other| *other < id));
    let holds = order.always(&made, steps, &|made| {
        // Whether a step certainly ensures the claim before this step, and after `end`.
        let is_ensured = |end: Option<StepId>| {
            earlier.iter().rev().chain(later).any(|ensures| {
                order.is_before(*ensures, id)
                    && end.is_none_or(|end| order.is_before(end, *ensures))
                    && order.runs(*ensures, made) == Some(true)
            })
        };
        let stays = |end: &StepId| {
            order.runs(*end, made) == Some(false) || (order.is_before(*end, id) && is_ensured(Some(*end)))
        };
        (claim.holds || is_ensured(None)) && ended.iter().all(stays)
    });
    (!holds).then(|| ended.split_off(ended.len().saturating_sub(1)))
}
