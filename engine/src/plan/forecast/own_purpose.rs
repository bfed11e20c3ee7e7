//! Finds drains and other preparations of a node that serve something else than the steps of the plan: a command on this
//! machine restarts the node, or a person works on it, also after the run. They have work even if no step of the plan needs
//! them.

use std::collections::{HashMap, HashSet};

use dsl::program::Effect;

use super::{Forecast, StepFacts, changes_node, is_change, only_follows};
use crate::plan::{Gate, ScopeId, ScopeKind, Step, StepId};

impl Forecast<'_> {
    /// Returns for each step whether it is such a preparation: nothing after it could need it, but something else happens
    /// until it ends, or it is a drain that does not end. Also finds a snapshot of etcd after which the playbook changes nothing.
    /// `has_work` says for the other steps whether they have work.
    pub(super) fn own_purpose(&self, counts: &[bool], has_work: &[bool]) -> Vec<bool> {
        let mut result = vec![false; self.plan.steps.len()];
        let (mut needed, mut used, mut ended) = (self.sweep(true), self.sweep(true), self.sweep(true));
        let (outside, questions) = (self.outside_of_lanes(), self.questions());
        let is_complete = self.plan.shortened.is_empty() && self.plan.unmatched.is_empty();
        for id in self.order.steps.iter().rev().copied().filter(|id| counts[id.0 as usize]) {
            let step = self.plan.step(id);
            let StepFacts { ensures, ends, .. } = self.facts.of_step(id);
            if step.prepares {
                let own = step.ensures.iter().zip(ensures).filter(|(fact, _)| !is_change(fact));
                let own: Vec<usize> = own.map(|(_, number)| *number).collect();
                let has_use = match prepares_node(step) {
                    true => own.iter().any(|fact| {
                        used.holds(id, *fact) || (self.can_be_last(step) && !ended.holds(id, *fact))
                    }),
                    false => is_complete && own.iter().any(|fact| self.facts.of_cluster.contains(fact)),
                };
                result[id.0 as usize] = has_use && !own.iter().any(|fact| needed.holds(id, *fact));
            }
            for fact in ends {
                needed.end(id, *fact);
                used.end(id, *fact);
                ended.note(id, *fact);
            }
            self.needs_of(id).for_each(|fact| needed.note(id, fact));
            let own = Some(step.scope).filter(|_| self.is_other_use(step, has_work[id.0 as usize]));
            for scope in own.into_iter().chain(questions.get(&id).into_iter().flatten().copied()) {
                let lane = self.plan.lane_of(scope).map(|lane| &self.plan.scope(lane).kind);
                let facts = match lane {
                    Some(ScopeKind::Lane { of, is_node: true }) => self.facts.of_node.get(of.as_str()),
                    _ => Some(&outside),
                };
                facts.into_iter().flatten().for_each(|fact| used.note(id, *fact));
            }
        }
        result
    }

    /// Returns the scopes in which the run asks a person, by the first step after the question.
    fn questions(&self) -> HashMap<StepId, Vec<ScopeId>> {
        let mut questions: HashMap<StepId, Vec<ScopeId>> = HashMap::new();
        for gate in self.plan.approvals.keys() {
            let (first, scope) = match gate {
                Gate::Step(id) => (*id, self.plan.step(*id).scope),
                Gate::Scope(scope) => (self.order.first_of(*scope), *scope),
            };
            questions.entry(first).or_default().push(scope);
        }
        questions
    }

    /// Returns the facts of the preparations that a step outside of the lanes of nodes can use: those outside of all lanes, and
    /// all drains.
    fn outside_of_lanes(&self) -> HashSet<usize> {
        let is_outside = |id: &StepId| {
            let step = self.plan.step(*id);
            prepares_node(step) && (self.plan.lane_of(step.scope).is_none() || step.drains())
        };
        self.plan.ids().filter(is_outside).flat_map(|id| self.facts.of_step(id).ensures).copied().collect()
    }

    /// Returns whether a step can be the reason for a preparation that it does not need: a command on this machine with work, or
    /// a check. If the plan leaves out an `if` of the same lane, the preparation was probably for the steps in it.
    fn is_other_use(&self, step: &Step, has_work: bool) -> bool {
        let is_reason = match step.effect {
            Effect::Reads => !only_follows(step) && !self.is_shortened(step),
            _ => has_work,
        };
        is_reason && !step.prepares && step.ends.is_empty()
    }

    /// Returns whether a step is a drain after which a person may work on the node. A `cordon` does
    /// not count: playbooks for kup 0.1.0 may cordon more nodes than can be out of service at once, and kup would refuse them.
    fn can_be_last(&self, step: &Step) -> bool {
        step.drains() && !self.is_shortened(step)
    }

    /// Returns whether the plan leaves out an `if` or `else` of the lane of a step.
    fn is_shortened(&self, step: &Step) -> bool {
        self.plan.lane_of(step.scope).is_some_and(|lane| self.plan.shortened.contains(&lane))
    }
}

fn prepares_node(step: &Step) -> bool {
    step.prepares && changes_node(step.effect)
}
