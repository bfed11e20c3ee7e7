//! Decides whether a repeated command without a key resumes its run. A resume counts earlier steps as done, so a nightly
//! backup would upload yesterday's dump. It is therefore reserved for runs that have something to lose.

use dsl::program::{Effect, VerbKind, VerbProperty};
use engine::event::Event;
use engine::law::{self, OutOfService};
use engine::plan::{Step, StepId};
use engine::scheduler::StepState;
use engine::version_skew::versioned;
use stdlib::finding::NOT_RECOVERED;

use super::is_upgrade;
use crate::record::run_record::RunRecord;
use crate::record::superseded::has_changed;

/// Completes the sentence "starting over would ...". Returns `None` if starting over is harmless.
pub fn cost_of_starting_over(saved: &RunRecord) -> Option<&'static str> {
    let plan = saved.plan();
    let state = saved.state();
    if is_upgrade(plan) {
        return Some("abandon an upgrade");
    }
    if has_decision(saved) {
        return Some("lose an approval or another decision");
    }
    if OutOfService::of(plan, &saved.recorded.events).nodes().next().is_some() {
        return Some("abandon a node that is out of service");
    }
    if plan.ids().any(|id| disrupts(plan.step(id)) && has_changed(saved, id)) {
        return Some("repeat a disruption");
    }
    if has_saved_state(saved) {
        return Some("take a temporary change for the original state");
    }
    if state.stage_rollback.or(state.rolled_back_stage).is_some() {
        return Some("repeat the stages before the one that was rolled back");
    }
    // A new plan would take the lost room for granted, and announce the outage instead of waiting.
    if plan.ids().any(|id| is_held_drain(saved, id)) {
        return Some("abandon a drain");
    }

    // Work that needs several windows would never reach its last node.
    if !state.awaited_windows.is_empty() {
        return Some("lose its progress between maintenance windows");
    }

    let idle_time = saved.now(true) - saved.now(false);
    for id in plan.ids() {
        let step = plan.step(id);
        let is_running = matches!(state.step(id).state, StepState::Running { .. }) && has_changed(saved, id);
        if step.long && is_running && idle_time < step.timeout {
            return Some("repeat a command that may still be running");
        }
    }
    None
}

/// Returns whether a temporary change is in effect whose end may restore a value that the run has read before it.
pub(super) fn has_saved_state(saved: &RunRecord) -> bool {
    let plan = saved.plan();
    let uses_data = |end: StepId| !plan.step(end).later.is_empty() || !plan.readings.is_empty();
    saved.scheduler().switched_off().into_iter().any(|(_, end)| uses_data(end))
}

/// Returns whether a step is a drain that was killed, or that has paused to protect a workload.
fn is_held_drain(saved: &RunRecord, id: StepId) -> bool {
    let failure = saved.summary().steps.get(&id).and_then(|step| step.failures.last());
    let has_paused =
        failure.is_some_and(|last| last.failure.findings.iter().any(|found| NOT_RECOVERED.is(found)));
    let is_held = has_paused || matches!(saved.state().step(id).state, StepState::Running { .. });
    is_held && saved.plan().step(id).drains()
}

/// Returns whether a user has made a decision since the run started, or has been asked for one.
fn has_decision(saved: &RunRecord) -> bool {
    let state = saved.state();
    let is_decision = |event: &Event| {
        matches!(event, Event::ApprovalAsked { .. } | Event::ApprovalGiven { .. } | Event::SettingsChanged(_))
    };
    state.stops.is_paused_on_request()
        || state.stops.abort.is_some()
        || !state.excluded_nodes.is_empty()
        || state.accepted.iter().any(|accepted| !saved.plan().accepted.contains(accepted))
        || !saved.summary().waived.is_empty()
        || saved.recorded.events.iter().any(|(_, event)| is_decision(event))
}

fn disrupts(step: &Step) -> bool {
    let restarts_static_pod = step.kind == VerbKind::File && law::interrupted(step).is_some();
    step.effect == Effect::DisruptsNode
        || law::kept_out(step).is_some()
        || restarts_static_pod
        || step.has(VerbProperty::InstallsAddon)
        || matches!(step.kind, VerbKind::Restart | VerbKind::Restore)
        || versioned(step).next().is_some()
}
