//! The operations that the scheduler asks the driver to perform.

use std::sync::Arc;

use dsl::value::Value;
use indexmap::IndexMap;

use crate::event::FiredHook;
use crate::plan::{ScopeId, StepId};
use crate::soak::SoakTask;

/// An operation for the driver. Each answer names its attempt, and answers of older attempts are ignored.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    /// Call `Action::check` to find out whether the step has work. Answer: `Probed` or `Failed`.
    Probe(StepId, u32),
    /// Call `Action::start` to start the work. Answer: `WorkStarted`, `Done` or `Failed`.
    Start {
        /// The step to start.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The state that the probe found before the change.
        before: Value,
    },
    /// Call `Action::poll` until the work in the background ends. Answers: `Waiting`, then `Done` or `Failed`.
    Follow {
        /// The step to follow.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The handle that `Action::start` returned.
        handle: Value,
    },
    /// Repeat the drain that the step needs, unless the node is still drained. Answer: `DrainedAgain` or `Failed`.
    DrainAgain {
        /// The step that waits.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The step that has drained the node.
        drain: StepId,
    },
    /// Undo the step with `Action::undo`, or with the steps of its `undo` block. If the step needed a drained node,
    /// first repeat the drain. Answer: `Undone`.
    Undo {
        /// The step to undo.
        step: StepId,
        /// The number of the attempt to undo.
        attempt: u32,
        /// The state that the first probe found before the change.
        before: Value,
        /// The step that has drained the node, if the step needed this.
        drain: Option<StepId>,
        /// Whether a step of the run has drained the node, and the run has not uncordoned it since. A repeated drain does not
        /// count, because it may be incomplete.
        is_drained: bool,
        /// The work of a `long` step that has not succeeded. It may still run on its node.
        unfinished: Option<WorkStartedOnNode>,
        /// Whether the undo is part of a rollback.
        rolls_back: bool,
        /// The health of the node, if the undo uncordons it. If the node is not healthy, the answer is `StaysCordoned`.
        health: Vec<HealthCheck>,
        /// Whether the undo only succeeds when the API server and the member of etcd on its node work.
        awaits_server: bool,
        /// Whether the step is undone alone. Its undo then succeeds only when the cluster works as before.
        is_alone: bool,
        /// Whether the kubelet needs time to notice the undo, before the next server is changed.
        settles: bool,
    },
    /// Stop waiting for the attempt. Its answer will be ignored.
    Cancel(StepId, u32),
    /// Call `Action::clean` to remove the files that the step and its undo left on their nodes, for all
    /// attempts up to these numbers. The run does not wait for it, and any other operation of the same step
    /// replaces it.
    Clean {
        /// The step to clean up after.
        step: StepId,
        /// The last attempt of the step; 0 if it left nothing.
        attempt: u32,
        /// The last attempt to undo the step; 0 if it left nothing.
        undo: u32,
    },
    /// Read the state of the cluster. Answer: `ClusterRead`, always within 30 seconds.
    ReadCluster,
    /// Do the same, and then ask each member of etcd and each API server. Answer: `ClusterRead`, always within 50 seconds.
    AskServers,
    /// Ask the question of a lane. Answer: `LaneAnswered`, always.
    AskAboutLane(ScopeId),
    /// Choose the lane whose node disturbs the workloads least. Answer: `LaneChosen`, always.
    ChooseLane(Vec<ScopeId>),
    /// Compare the cluster with its baseline after the run's last change. Answer: `ClusterCompared`, always.
    CompareCluster(StepId),
    /// Perform a part of a canary soak, until the run stops. Answers: `Soaked`, for each wait and for the result.
    Soak(Box<SoakTask>),
    /// Run a hook. Answers: `HookWaiting`, then `HookEnded`.
    Hook {
        /// Which hook, and for which scope or step.
        fired: FiredHook,
        /// The reason of the event, or an empty string.
        reason: String,
        /// The output of the step that triggered the hook, or an empty string.
        output: String,
    },
}

/// How the driver finds out whether a node is healthy.
#[derive(Clone, Debug, PartialEq)]
pub enum HealthCheck {
    /// This wait of the plan must succeed.
    Wait(StepId),
    /// This check has failed after a change that stays, and must pass now. It has these arguments.
    FailedCheck(StepId, Arc<IndexMap<String, Value>>),
    /// No wait can show it, because the node looked healthy while pods failed there, with this cause.
    Unknown(String),
}

/// Work that a step has started on its node.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkStartedOnNode {
    /// The key of its call.
    pub key: String,
    /// The number of its last attempt.
    pub attempt: u32,
}

impl Operation {
    /// Returns the step that this operation belongs to, if it belongs to one.
    pub fn step(&self) -> Option<StepId> {
        match self {
            Operation::Probe(step, _)
            | Operation::Cancel(step, _)
            | Operation::Start { step, .. }
            | Operation::Follow { step, .. }
            | Operation::DrainAgain { step, .. }
            | Operation::Undo { step, .. }
            | Operation::Clean { step, .. } => Some(*step),
            Operation::ReadCluster
            | Operation::AskServers
            | Operation::AskAboutLane(_)
            | Operation::ChooseLane(_)
            | Operation::CompareCluster(_)
            | Operation::Soak(_)
            | Operation::Hook { .. } => None,
        }
    }
}
