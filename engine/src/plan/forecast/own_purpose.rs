//! Finds the preparations that have work although no step of the plan needs them. There are three cases:
//!
//! ```text
//! drain                             drain                           etcd snapshot
//! run command "ipmitool" on=local   (nothing uncordons the node)    (no step needs a snapshot)
//! uncordon
//!
//! something else uses the drain     a person works on it later      the snapshot itself is wanted
//! ```
//!
//! If a later step could need the preparation, that step decides: a drain before an upgrade that is done has no work.

use std::collections::{HashMap, HashSet};

use dsl::program::Effect;

use super::order::Sweep;
use super::{Forecast, is_change, only_follows, prepares_node};
use crate::plan::{Gate, ScopeId, Step, StepId};

/// The things that happen to each fact after a step. The steps are visited from the last to the first.
struct Later<'a> {
    /// A step needs the fact, whether this step has work or not.
    needed: Sweep<'a>,
    /// A command, a check or an approval comes while the fact holds.
    used: Sweep<'a>,
    /// A step ends the fact.
    ended: Sweep<'a>,
}

impl Forecast<'_> {
    /// Returns for each step whether it is such a preparation. `has_work` says for the other steps whether they have work.
    pub(super) fn own_purpose(&self, counts: &[bool], has_work: &[bool]) -> Vec<bool> {
        let mut result = vec![false; self.plan.steps.len()];
        let mut later = Later { needed: self.sweep(true), used: self.sweep(true), ended: self.sweep(true) };
        let (shared, mut approvals) = (self.shared_facts(), self.approvals());
        for id in self.order.steps.iter().rev().copied().filter(|id| counts[id.0 as usize]) {
            let (i, step) = (id.0 as usize, self.plan.step(id));
            result[i] = step.prepares && self.has_own_purpose(id, &mut later);
            for fact in self.facts.of_step(id).ends {
                later.needed.end(id, *fact);
                later.used.end(id, *fact);
                later.ended.note(id, *fact);
            }
            self.needs_of(id).for_each(|fact| later.needed.note(id, fact));
            // In the lane of a node, a use is about the preparations of this node.
            let own_use = self.is_other_use(step, has_work[i]).then_some(step.scope);
            for scope in approvals.remove(&id).into_iter().flatten().chain(own_use) {
                let node = self.plan.lane_of(scope).and_then(|lane| self.plan.node_of(lane));
                let facts = node.map_or(Some(&shared), |node| self.facts.of_node.get(node));
                facts.into_iter().flatten().for_each(|fact| later.used.note(id, *fact));
            }
        }
        result
    }

    /// Returns whether a preparation is one of the three cases.
    fn has_own_purpose(&self, id: StepId, later: &mut Later<'_>) -> bool {
        let step = self.plan.step(id);
        let facts = step.ensures.iter().zip(self.facts.of_step(id).ensures);
        let facts: Vec<usize> = facts.filter(|(claim, _)| !is_change(claim)).map(|(_, fact)| *fact).collect();
        if facts.iter().any(|fact| later.needed.holds(id, *fact)) {
            return false;
        }
        if !prepares_node(step) {
            // The step that needs the snapshot may be in a part of the playbook that the plan leaves out.
            let is_complete = self.plan.shortened.is_empty() && self.plan.unmatched.is_empty();
            return is_complete && facts.iter().any(|fact| self.facts.of_cluster.contains(fact));
        }
        // A `cordon` without an end does not count: playbooks for kup 0.1.0 may cordon more nodes than can be out of service at
        // once, and kup would refuse them.
        let can_be_last = step.drains() && !self.is_shortened(step);
        facts.iter().any(|fact| later.used.holds(id, *fact) || (can_be_last && !later.ended.holds(id, *fact)))
    }

    /// Returns the scopes in which the run asks for an approval, by the first step after it.
    fn approvals(&self) -> HashMap<StepId, Vec<ScopeId>> {
        let mut approvals: HashMap<StepId, Vec<ScopeId>> = HashMap::new();
        for gate in self.plan.approvals.keys() {
            let (first, scope) = match gate {
                Gate::Step(id) => (*id, self.plan.step(*id).scope),
                Gate::Scope(scope) => (self.order.first_of(*scope), *scope),
            };
            approvals.entry(first).or_default().push(scope);
        }
        approvals
    }

    /// Returns the facts that a step outside of the lanes of nodes can use: those of all drains, and those of the preparations
    /// outside of all lanes.
    fn shared_facts(&self) -> HashSet<usize> {
        let is_shared = |id: &StepId| {
            let step = self.plan.step(*id);
            prepares_node(step) && (self.plan.lane_of(step.scope).is_none() || step.drains())
        };
        self.plan.ids().filter(is_shared).flat_map(|id| self.facts.of_step(id).ensures).copied().collect()
    }

    /// Returns whether a step can be the reason for a preparation that it does not need: a change with work, or a check.
    fn is_other_use(&self, step: &Step, has_work: bool) -> bool {
        let is_check = || !only_follows(step) && !self.is_shortened(step);
        let is_reason = if step.effect == Effect::Reads { is_check() } else { has_work };
        is_reason && !step.prepares && step.ends.is_empty()
    }

    /// Returns whether the plan leaves out an `if` or `else` in the lane of a step. A preparation in this lane was then probably
    /// for the steps that are left out.
    fn is_shortened(&self, step: &Step) -> bool {
        self.plan.lane_of(step.scope).is_some_and(|lane| self.plan.shortened.contains(&lane))
    }
}
