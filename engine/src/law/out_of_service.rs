//! The nodes that a run has taken out of service, and since when. A node is out of service while a step disrupts it, and
//! from its drain or cordon until it is uncordoned or deleted. The drains that a run repeats also count.

use std::collections::{BTreeMap, BTreeSet};

use super::undo_needs_drained;
use crate::event::Event;
use crate::plan::service::{kept_out, returned, taken_out};
use crate::plan::{Plan, StepId};
use crate::problem::Awaited;

/// The nodes that are or were out of service.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct OutOfService {
    nodes: BTreeMap<String, NodeOutage>,
    returned: BTreeSet<String>,
}

#[derive(Clone, Debug, PartialEq)]
struct NodeOutage {
    /// When it began, in milliseconds since the start of the run.
    since: u64,
    cause: OutageCause,
}

/// Why a node is out of service.
#[derive(Clone, Copy, Debug, PartialEq)]
enum OutageCause {
    /// This step disrupts the node. The outage ends with the step.
    Disruption(StepId),
    /// Another step, or an undo, drains the node again. This drain has no separate events, so it may be incomplete.
    AnotherDrain,
    /// A step has cordoned or drained the node.
    Drain,
}

impl OutOfService {
    /// Returns the nodes after some events.
    pub fn of(plan: &Plan, events: &[(u64, Event)]) -> OutOfService {
        let mut out = OutOfService::default();
        events.iter().for_each(|(at, event)| out.add(plan, *at, event));
        out
    }

    /// Adds an event of the run.
    pub fn add(&mut self, plan: &Plan, at: u64, event: &Event) {
        match event {
            Event::WorkFound { step, .. } => self.start(plan, at, *step),
            Event::UndoStarted { step, .. } => {
                self.start(plan, at, *step);
                // The undo of an `uncordon` drains the node again.
                self.take_out(returned(plan.step(*step)), at, OutageCause::AnotherDrain);
            }
            Event::StepWaiting { step, reason, .. } if reason.awaited == Some(Awaited::AnotherDrain) => {
                self.take_out(undo_needs_drained(plan.step(*step)), at, OutageCause::AnotherDrain);
            }

            Event::StepDone { step, .. } => {
                let what = plan.step(*step);
                if let Some(node) = returned(what) {
                    self.bring_back(node);
                } else if kept_out(what).is_some() {
                    // The node may have been drained before the run, so that the step found no work.
                    self.start(plan, at, *step);
                }
                self.end(plan, *step);
            }
            Event::UndoDone { step } => {
                if let Some(node) = kept_out(plan.step(*step)) {
                    self.bring_back(node);
                }
                self.end(plan, *step);
            }
            Event::StepFailed { step, .. }
            | Event::StepSkipped { step, .. }
            | Event::UndoFailed { step, .. } => self.end(plan, *step),

            // The run does not look after the node any more.
            Event::NodeExcluded { node, .. } => self.bring_back(node),

            Event::RunStarted
            | Event::RunResumed { .. }
            | Event::ScopeOpened { .. }
            | Event::ScopeClosed { .. }
            | Event::WhenDecided { .. }
            | Event::AttemptStarted { .. }
            | Event::WorkBegan { .. }
            | Event::StepWaiting { .. }
            | Event::StepSlow { .. }
            | Event::AttemptFailed { .. }
            | Event::DrainGaveWay { .. }
            | Event::UndoRetried { .. }
            | Event::StepWaived { .. }
            | Event::RetryAsked { .. }
            | Event::FindingAccepted(_)
            | Event::RunAborted { .. }
            | Event::LockTaken { .. }
            | Event::NodesJoined { .. }
            | Event::SettingsChanged(_)
            | Event::NodeCordoned { .. }
            | Event::WorkUndone { .. }
            | Event::DoneByHand { .. }
            | Event::NodePostponed { .. }
            | Event::ServersLost { .. }
            | Event::Warned { .. }
            | Event::WorkloadsNoted(_)
            | Event::ClusterChecked(_)
            | Event::CanarySoak(_)
            | Event::NodeTested(_)
            | Event::CommandSent(_)
            | Event::Measured(_)
            | Event::UnplannedWork { .. }
            | Event::PreparationNeeded { .. }
            | Event::WindowAwaited { .. }
            | Event::ApprovalAsked { .. }
            | Event::ApprovalGiven { .. }
            | Event::ApprovalRefused { .. }
            | Event::HookStarted { .. }
            | Event::HookWaiting { .. }
            | Event::HookEnded { .. }
            | Event::RunPaused { .. }
            | Event::RollbackStarted { .. }
            | Event::StepRollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StageRolledBack { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::NodeRollbackEnded { .. }
            | Event::Stopping { .. }
            | Event::RunFinished { .. } => {}
        }
    }

    /// Returns whether a node is out of service.
    pub fn contains(&self, node: &str) -> bool {
        self.nodes.contains_key(node)
    }

    /// Returns whether the run has cordoned or drained a node, and has not returned it since.
    pub fn is_kept_out(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|outage| !matches!(outage.cause, OutageCause::Disruption(_)))
    }

    /// Returns whether a step of the run has cordoned or drained a node that has not returned since. A repeated drain does not
    /// count, because it may be incomplete.
    pub fn is_drained(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|outage| outage.cause == OutageCause::Drain)
    }

    /// Returns whether a node was out of service, and is back.
    pub(crate) fn has_returned(&self, node: &str) -> bool {
        self.returned.contains(node)
    }

    /// Returns the names of the nodes that are out of service.
    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        self.nodes.keys().map(String::as_str)
    }

    /// Returns how long each node has been out of service, in milliseconds; 0 if it has returned.
    pub fn times(&self, now: u64) -> impl Iterator<Item = (&str, u64)> {
        let out =
            self.nodes.iter().map(move |(node, outage)| (node.as_str(), now.saturating_sub(outage.since)));
        out.chain(self.returned.iter().map(|node| (node.as_str(), 0)))
    }

    /// Takes out the node of a step that starts its work or its undo.
    fn start(&mut self, plan: &Plan, at: u64, id: StepId) {
        let step = plan.step(id);
        let cause = if kept_out(step).is_some() { OutageCause::Drain } else { OutageCause::Disruption(id) };
        self.take_out(taken_out(step), at, cause);
    }

    fn take_out(&mut self, node: Option<&str>, at: u64, cause: OutageCause) {
        let Some(node) = node else { return };
        let outage = self.nodes.entry(node.to_string()).or_insert(NodeOutage { since: at, cause });
        // A cordoned node does not return at the end of a disruption.
        if outage.cause != OutageCause::Drain && !matches!(cause, OutageCause::Disruption(_)) {
            outage.cause = cause;
        }
        self.returned.remove(node);
    }

    fn bring_back(&mut self, node: &str) {
        if self.nodes.remove(node).is_some() {
            self.returned.insert(node.to_string());
        }
    }

    /// Brings back the node of a step that has only disrupted it.
    fn end(&mut self, plan: &Plan, id: StepId) {
        let Some(node) = taken_out(plan.step(id)) else { return };
        if self.nodes.get(node).is_some_and(|outage| outage.cause == OutageCause::Disruption(id)) {
            self.bring_back(node);
        }
    }
}
