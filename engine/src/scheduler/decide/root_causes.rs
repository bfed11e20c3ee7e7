//! Completes the root causes that verbs report, so that each failure in the journal has one.

use dsl::program::Effect;

use crate::event::Event;
use crate::inventory::Node;
use crate::plan::StepId;
use crate::problem::{Failure, FailureClass, RootCause, root_cause::RootCauseKind};
use crate::scheduler::{Input, Scheduler, StepState};
use crate::stop::StopCause;

impl Scheduler {
    /// Returns whether a failure or a law has stopped the run, and not a person.
    pub fn is_stopped_by_a_problem(&self) -> bool {
        let has_problem = |id: StepId| {
            let record = self.state.step(id);
            let waits = matches!(record.state, StepState::Running { .. }) && record.reason.cause.is_some();
            record.failed || record.state == StepState::UndoFailed || waits
        };
        let pause = self.state.stops.pause.as_ref();
        let is_asked =
            pause.is_some_and(|pause| matches!(pause.cause, StopCause::Person | StopCause::Signal));
        !self.state.aborted && !is_asked && self.plan.ids().any(has_problem)
    }

    /// Returns whether the plan evicts pods.
    pub fn has_drains(&self) -> bool {
        !self.drains.is_empty()
    }

    /// Gives a host that is blamed the name of its node, and decides whether the step waits for it.
    pub(super) fn identify_root_cause(&self, input: &mut Input) {
        if let Input::Waiting(_, _, reason) = input
            && let Some(cause) = &mut reason.cause
            && let Some(node) = self.blamed_node(cause)
        {
            cause.name.clone_from(&node.name);
        } else if let Input::Failed(step, _, failure) | Input::NodeGone(step, _, failure) = input {
            self.identify_in_failure(*step, failure, false);
        } else if let Input::Undone(step, _, Err(failure)) = input {
            self.identify_in_failure(*step, failure, true);
        }
    }

    /// Gives the root cause of a failure its name in the inventory. If it is down, also decides whether waiting for it can
    /// help.
    pub(super) fn identify_in_failure(&self, step: StepId, failure: &mut Failure, is_undo: bool) {
        let Some(cause) = &mut failure.cause else { return };
        let Some(node) = self.blamed_node(cause) else {
            let is_excluded =
                self.inventory.as_ref().is_some_and(|known| known.excluded.contains(&cause.name));
            if cause.is_down && is_excluded {
                // It was down before the run, so no step waits for it.
                cause.waiting_helps = false;
            } else if cause.is_down {
                // It is not a node of the run, but for example the machine that runs kup.
                failure.cause = None;
            }
            return;
        };
        cause.name.clone_from(&node.name);
        if !cause.is_down {
            return;
        }

        // Waiting helps only for a node that has answered before. kup has read the cgroup version of each node to which it
        // could log in.
        let has_answered = if failure.unreachable || failure.class == FailureClass::Unknown {
            !node.cgroup.is_empty() || node.windows
        } else {
            node.ready
        };
        // The undo of each step would wait for the same node again.
        let is_given_up = is_undo && self.state.absent_nodes.contains(&node.name);
        // A change whose outcome is unknown is only repeated if its policy allows this.
        let policy = self.plan.step(step);
        let may_repeat = failure.class != FailureClass::Unknown
            || policy.effect == Effect::Reads
            || policy.retry.times > 0;
        cause.waiting_helps &= has_answered && !is_given_up && may_repeat;
    }

    /// Returns the node that is blamed by its own name, or by its name for ssh.
    fn blamed_node(&self, cause: &RootCause) -> Option<&Node> {
        let name = cause.as_node()?;
        let nodes = &self.inventory.as_ref()?.nodes;
        nodes.get(name).or_else(|| nodes.values().find(|node| node.ssh == name))
    }

    /// Names the root cause of a failure if its verb has not.
    pub(super) fn complete_root_cause(&self, event: &mut Event) {
        if let Event::AttemptFailed { step, failure, .. }
        | Event::StepFailed { step, failure, .. }
        | Event::UndoRetried { step, failure, .. }
        | Event::UndoFailed { step, failure } = event
            && failure.cause.is_none()
        {
            failure.cause = Some(Box::new(self.usual_root_cause(*step, failure)));
        }
    }

    /// Returns the first node with a finding, or else the node of the step.
    pub(super) fn usual_root_cause(&self, step: StepId, failure: &Failure) -> RootCause {
        let is_node =
            |name: &&String| self.inventory.as_ref().is_some_and(|known| known.nodes.contains_key(*name));
        let found = failure.findings.iter().flat_map(|finding| &finding.places).find(is_node);
        let cause = RootCause { waiting_helps: failure.class != FailureClass::Final, ..RootCause::cluster() };

        match found.or(self.plan.step(step).node.as_ref()) {
            Some(node) => RootCause { kind: RootCauseKind::Node, name: node.clone(), ..cause },
            None => cause,
        }
    }
}
