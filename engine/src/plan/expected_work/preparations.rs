//! Decides which preparations have work. A probe cannot decide this, because a node with pods always has work for a drain.
//!
//! The scope of a drain, a cordon, a snapshot or `leave service` is all that comes after it, up to a step that ends it, such as
//! `uncordon`. It runs if anything in its scope changes. A download only runs for a change on the same node.
//!
//! A preparation can also be the purpose of the playbook. Then it runs although nothing after it changes:
//!
//! ```text
//! drain                     cordon                    let saved = etcd snapshot
//! soak 1h                   (no uncordon)
//! uncordon
//!
//! no step in its scope      the playbook leaves       a step uses its result
//! can change anything       the node like this
//! ```

use std::collections::HashSet;

use super::{FactSweep, StepFacts, WorkExpectation};
use crate::claim::ClaimName;
use crate::plan::step::changes_node;
use crate::plan::{Gate, Plan, ScopeId, Step, StepId, service};

impl WorkExpectation<'_> {
    /// Marks the preparations that have work: those that a step with work uses, and those that are a `purpose`.
    pub(super) fn prepare(&self, counts: &[bool], purposes: &[bool], wanted: &mut [bool]) {
        let is_ready = self.ready(wanted);
        self.sweep_uses(wanted, |i, is_used| counts[i] && !is_ready[i] && (is_used || purposes[i]));
    }

    /// Returns for each step whether it is a preparation that runs although nothing after it changes.
    pub(super) fn purposes(&self) -> Vec<bool> {
        let steps = &self.plan.steps;
        let mut purposes = vec![false; steps.len()];
        if !steps.iter().any(|step| step.prepares) {
            return purposes;
        }
        let is_ended = self.ended();
        let shortened = self.shortened_lanes();
        let all_others: Vec<bool> = steps.iter().map(|step| !step.prepares).collect();
        let mut all_others = self.blocks.without_attached(&all_others);
        self.sweep_uses(&mut all_others, |i, can_be_used| {
            let step = &steps[i];
            let cordons = service::kept_out(step).or(service::rotated_out(step)).is_some();
            let lane = self.plan.lane_of(step.scope);
            let is_for_excluded_steps = cordons && lane.is_some_and(|lane| shortened.contains(&lane));
            let is_result_used =
                step.gives.is_some() && !self.plan.results_for_attachments.contains(&StepId(i as u32));
            purposes[i] =
                is_result_used || (cordons && !is_ended[i]) || !(can_be_used || is_for_excluded_steps);
            false
        });
        purposes
    }

    /// Visits the preparations that are not `active`, from the last to the first. `decide` gets the index of each, and whether
    /// an active step uses it. It returns whether the preparation becomes active, too.
    fn sweep_uses(&self, active: &mut [bool], mut decide: impl FnMut(usize, bool) -> bool) {
        // Two numbers after those of the facts stand for any change and for any cordon.
        let any_change = self.facts.of_any.len();
        let any_cordon = any_change + 1;
        // The sweeps go backward, so they hold the needs and the changes of the later steps.
        let backward = true;
        let mut needed = self.sweep(backward);
        let mut changes = FactSweep::new(self.plan, self.order, backward, any_cordon + 1);

        for id in self.order.steps.iter().rev().copied() {
            let i = id.0 as usize;
            let step = self.plan.step(id);
            let StepFacts { ensures, ends, .. } = self.facts.of_step(id);

            // A preparation is used if a later step needs one of its facts, or changes something while that fact lasts.
            if step.prepares && !active[i] {
                let own =
                    step.ensures.iter().zip(ensures).filter(|(claim, _)| claim.name != ClaimName::Changed);
                // A drain is a change for a snapshot, but not for another drain.
                let mut is_changed = |fact| {
                    changes.holds_until(id, any_change, fact)
                        || (service::kept_out(step).is_none() && changes.holds_until(id, any_cordon, fact))
                };
                let mut facts = own.map(|(_, fact)| *fact);
                let is_used =
                    facts.any(|fact| needed.holds(id, fact) || (!step.only_downloads() && is_changed(fact)));
                active[i] = decide(i, is_used);
            }

            // Note for the earlier steps what this one ends, needs and changes.
            for fact in ends {
                needed.end(id, *fact);
                changes.end(id, *fact);
            }
            if active[i] {
                for fact in self.needs_of(id) {
                    needed.note(id, fact);
                }
                if step.uses_preparations() {
                    changes.note(id, any_change);
                } else if service::kept_out(step).is_some() {
                    changes.note(id, any_cordon);
                }
            }
        }
    }

    /// Returns the facts that a step needs, and those that prepare the node which it changes.
    fn needs_of(&self, id: StepId) -> impl Iterator<Item = usize> {
        let step = self.plan.step(id);
        let changed = step.node.as_deref().filter(|_| changes_node(step.effect) && step.uses_preparations());
        let of_node = changed.and_then(|node| self.facts.of_node.get(node)).into_iter().flatten();
        self.facts.of_step(id).needs.iter().chain(of_node).copied()
    }

    /// Returns for each step whether it is a preparation that is done already and stays so. After an `uncordon` with
    /// work, a node must be drained again.
    fn ready(&self, wanted: &[bool]) -> Vec<bool> {
        let steps = self.plan.steps.iter().zip(&self.is_done);
        let mut ready: Vec<bool> = steps.map(|(step, is_done)| step.prepares && *is_done).collect();
        if !ready.contains(&true) {
            return ready;
        }
        let mut ended = self.sweep(false);
        for id in self.order.steps.iter().copied() {
            let i = id.0 as usize;
            let StepFacts { ensures, ends, .. } = self.facts.of_step(id);
            ready[i] = ready[i] && !ensures.iter().any(|fact| ended.holds(id, *fact));
            if wanted[i] {
                ends.iter().for_each(|fact| ended.note(id, *fact));
            }
        }
        ready
    }

    /// Returns for each step whether it is a preparation that a later step ends.
    fn ended(&self) -> Vec<bool> {
        let mut is_ended = vec![false; self.plan.steps.len()];
        let mut ended = self.sweep(true);
        for id in self.order.steps.iter().rev().copied() {
            let StepFacts { ensures, ends, .. } = self.facts.of_step(id);
            is_ended[id.0 as usize] =
                self.plan.step(id).prepares && ensures.iter().any(|fact| ended.holds(id, *fact));
            ends.iter().for_each(|fact| ended.note(id, *fact));
        }
        is_ended
    }

    /// Returns the lanes in which a drain may be for the steps of an `if` that does not hold. If a lane asks for an approval,
    /// a person may work on the drained node instead.
    fn shortened_lanes(&self) -> HashSet<ScopeId> {
        let plan = self.plan;
        let mut lanes = plan.shortened.clone();
        for gate in plan.approvals.keys() {
            let around = match gate {
                Gate::Step(id) => Some(plan.step(*id).scope),
                Gate::Scope(id) => plan.scope(*id).parent,
            };
            if let Some(lane) = around.and_then(|scope| plan.lane_of(scope)) {
                lanes.remove(&lane);
            }
        }
        lanes
    }
}

impl Plan {
    /// Returns whether a step is a preparation outside of each `when`, which has work only if a `when` takes a certain side. A
    /// download is of no use if it comes late.
    pub(crate) fn may_defer(&self, id: StepId) -> bool {
        let step = self.step(id);
        step.prepares && step.maybe && !step.only_downloads() && self.whens(step.scope).next().is_none()
    }
}

impl Step {
    /// Returns whether the step is a change for which the preparations before it run. `uncordon` needs no drain, but the pods
    /// of a deleted node stop.
    pub(crate) fn uses_preparations(&self) -> bool {
        let returns = service::returned(self).or(service::rotated_in(self)).is_some();
        let only_returns = returns && !ClaimName::Deleted.is_in(&self.ensures);
        self.touches_cluster() && !self.prepares && !only_returns
    }
}
