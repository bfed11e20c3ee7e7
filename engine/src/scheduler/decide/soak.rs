//! Holds the lanes after the canaries while the driver works through their soak. See [`crate::soak`].

use indexmap::IndexSet;

use super::lifecycle::AfterStop;
use crate::event::Event;
use crate::plan::{Gate, Lanes, ScopeId, StepId};
use crate::problem::RootCause;
use crate::scheduler::{Operation, Scheduler, StepState};
use crate::soak::{SoakPart, SoakPhase, SoakReport, SoakTask};

impl Scheduler {
    /// Returns whether the run waits for a part of a soak.
    pub fn is_soaking(&self) -> bool {
        self.is_going() && !self.run.soaking.is_empty()
    }

    /// Starts the next part of the soak of an `each`. Returns false if none is left.
    pub(super) fn continue_soak(&mut self, each: ScopeId, lanes: &Lanes) -> bool {
        if self.run.soaking.contains(&each) {
            return true;
        }
        let Some(task) = self.next_part_of_soak(each, lanes) else { return false };

        // A run that only finishes its nodes evicts nothing more.
        if self.run.finishing.is_none() {
            self.run.soaking.insert(each);
            self.operations.push_back(Operation::Soak(Box::new(task)));
        }
        true
    }

    fn next_part_of_soak(&self, each: ScopeId, lanes: &Lanes) -> Option<SoakTask> {
        let plan = &self.plan;
        let record = self.state.scope(each);
        let soak = self.state.soaks.by_each.get(&each)?;
        let gate = Gate::Scope(each);

        let must_choose = plan.moves_canary_pods() && soak.pods.is_none();
        let is_wanted = must_choose || soak.pods.is_some() || lanes.soak > 0 || self.lacks_approval(gate);
        let is_over = (soak.has_passed && !must_choose) || self.state.approved.contains(&gate);
        let follows_canaries =
            record.lanes_counted == lanes.canary && record.lanes_opened == record.lanes_closed;
        if !self.has_checkpoints || !record.can_change || !follows_canaries || !is_wanted || is_over {
            return None;
        }

        let is_of_canary =
            |id: &StepId| plan.around(plan.step(*id).scope).any(|scope| soak.canaries.contains(&scope));
        let is_done = |id: &StepId| self.state.step(*id).state == StepState::Done;
        let steps = Vec::from_iter(plan.ids().filter(is_done).filter(is_of_canary));
        let mut nodes = IndexSet::new();
        let mut tests = Vec::new();
        for id in steps.iter().copied() {
            let Some(node) = plan.subject(id).filter(|node| !self.state.is_excluded(node)) else { continue };
            if plan.step(id).tested_node().is_some() {
                tests.push(id);
            } else if plan.step(id).can_change() && self.has_found_work(id) {
                nodes.insert(plan.lane_node(plan.step(id).scope).unwrap_or(node).to_string());
            }
        }

        let part = if must_choose {
            let evicted = nodes.iter().filter_map(|node| self.state.soaks.evicted.get(node));
            SoakPart::Choose(evicted.flatten().cloned().collect())
        } else if soak.has_started {
            let rest = record.canaries_done.saturating_add(lanes.soak).saturating_sub(self.now);
            SoakPart::Watch { rest, tests }
        } else {
            SoakPart::Start
        };
        let pods = soak.pods.clone().unwrap_or_default();
        Some(SoakTask { each, step: *steps.last()?, nodes: Vec::from_iter(nodes), pods, part })
    }

    /// Handles a report about the running part of a soak.
    pub(super) fn soaked(&mut self, mut report: SoakReport) {
        let each = report.scope;
        if !self.is_going() || !self.run.soaking.contains(&each) {
            return;
        }

        if let (Some(step), Some(failure)) = (report.step, &mut report.failure) {
            self.identify_in_failure(step, failure, false);
            failure.cause.get_or_insert_with(|| Box::new(RootCause::cluster()));
        }
        self.emit(Event::CanarySoak(Box::new(report.clone())));
        match report.phase {
            SoakPhase::Waiting => {}
            SoakPhase::Failed => {
                self.stop("the canary soak".to_string(), String::new(), AfterStop::Pause(report.message))
            }
            SoakPhase::Moving | SoakPhase::Started | SoakPhase::Passed => {
                self.run.soaking.remove(&each);
                self.open_lanes(each);
            }
        }
    }
}
