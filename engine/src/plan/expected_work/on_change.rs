//! Branches such as `when config.changed`. They are idle while none of the steps in their condition has work, so a node with
//! nothing to change needs no drain for its reboot.

use std::ops::Range;

use dsl::value::Value;

use crate::plan::{Plan, ScopeKind, StepId, eval_with_results, triggers};

/// Why the steps of an idle branch have no work.
pub(super) const IDLE: &str = "the steps in its `when` condition change nothing";

/// The branches that run only after a change: the steps of each, and the steps in its condition.
pub(super) struct OnChange(Vec<(Range<u32>, Vec<StepId>)>);

impl OnChange {
    pub(super) fn of(plan: &Plan) -> OnChange {
        let ranges = if plan.triggers.is_empty() { Vec::new() } else { plan.step_ranges() };
        let mut branches = Vec::new();
        for (scope, steps) in plan.scopes.iter().zip(ranges) {
            let ScopeKind::When(branch) = &scope.kind else { continue };
            let without_changes = eval_with_results(&branch.cond, |_| None, |_| Some(false));
            if branch.known().is_none() && without_changes == Ok(Value::Bool(!branch.is)) {
                let read = triggers::results(&branch.cond).into_iter().map(|(source, _)| source);
                branches.push((steps, read.filter(|source| plan.step(*source).can_change()).collect()));
            }
        }
        OnChange(branches)
    }

    /// Returns for each step whether it is in an idle branch. `wanted` marks the steps with work.
    pub(super) fn idle(&self, wanted: &[bool]) -> Vec<bool> {
        let mut idle = vec![false; wanted.len()];
        for (steps, sources) in &self.0 {
            if !sources.iter().any(|source| wanted[source.0 as usize]) {
                for step in steps.clone() {
                    idle[step as usize] = true;
                }
            }
        }
        idle
    }

    /// Unmarks the `idle` steps that the `wanted` steps trigger, and returns their indexes.
    pub(super) fn wake(&self, idle: &mut [bool], wanted: &[bool]) -> Vec<usize> {
        let mut woken = Vec::new();
        for (i, stays_idle) in self.idle(wanted).into_iter().enumerate() {
            if idle[i] && !stays_idle {
                idle[i] = false;
                woken.push(i);
            }
        }
        woken
    }
}
