//! Finds the canaries of a random run in its journal.

use super::*;
use crate::excluded_nodes::KUP;

/// Returns when the lanes of an `each` have ended that count for its canaries and its batch.
pub(super) fn counted_lanes(plan: &Plan, journal: &[(u64, Event)], each: ScopeId) -> Vec<u64> {
    let is_in = |id: StepId, scope| plan.is_in(plan.step(id).scope, scope);
    let changes_in = |id: StepId, scope| plan.step(id).effect != Effect::Reads && is_in(id, scope);
    let only_reads = !plan.ids().any(|id| changes_in(id, each));

    let mut ends = Vec::new();
    for (place, (at, event)) in journal.iter().enumerate() {
        let Event::ScopeClosed { scope: lane } = *event else { continue };
        if plan.each_of(lane) != Some(each) {
            continue;
        }

        let mut has_changed = only_reads;
        let mut has_left = false;
        for (_, earlier) in &journal[..place] {
            if let Event::WorkFound { step, .. } = earlier {
                has_changed |= changes_in(*step, lane);
            } else if let Event::StepWaived { step, by, .. } = earlier {
                has_left |= by == KUP && is_in(*step, lane) && plan.subject(*step) == plan.node_of(lane);
            }
        }
        if has_changed && !has_left {
            ends.push(*at);
        }
    }
    ends
}

/// Returns whether a step is in a lane of an `each` that has ended. After a rollback of its node, a canary is still a canary.
pub(super) fn runs_again(plan: &Plan, journal: &[(u64, Event)], each: ScopeId, step: StepId) -> bool {
    let is_its_lane = |lane| plan.each_of(lane) == Some(each) && plan.is_in(plan.step(step).scope, lane);
    journal.iter().any(|(_, event)| matches!(event, Event::ScopeClosed { scope } if is_its_lane(*scope)))
}
