//! The inputs of the scheduler: the answers of the driver, and the requests of users.

use dsl::value::Value;

use crate::check::{Check, WorkResult};
use crate::event::{Event, FiredHook, HookEnd};
use crate::law::LiveCluster;
use crate::plan::{Gate, NewSettings, ScopeId, StepId};
use crate::problem::{AcceptedFinding, Failure, Reason};
use crate::soak::SoakReport;
use crate::stop::StopCause;

/// An input: what the driver reports to the scheduler, or what a user asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// Start the run, or resume it after a pause or a crash.
    StartRun {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Continue the run in a process that no person has started for this, such as the next pod of a Job. If the last process
    /// ended while the run was stopping, this only finishes the stop.
    Continue {
        /// The user of the process.
        by: String,
    },
    /// The result of `Action::check`.
    Probed(StepId, u32, Check),
    /// The action has started work that continues in the background; the value is the handle to poll.
    WorkStarted(StepId, u32, Value),
    /// The step now waits for a different reason.
    Waiting(StepId, u32, Reason),
    /// The step waits for a time that is far away, so kup need not run until then. A resumed run continues to wait.
    WaitsLong(StepId, u32),
    /// The drain of a node waits for a pod that only cordoned nodes can take. The driver repeats this while it lasts.
    DrainBlocked {
        /// The node that is drained.
        node: String,
        /// The cordoned nodes; empty if the drain does not wait for them any more.
        by: Vec<String>,
    },
    /// The attempt succeeded; the value is its result.
    Done(StepId, u32, WorkResult),
    /// The attempt failed.
    Failed(StepId, u32, Failure),
    /// The attempt failed, and its node is no longer in the cluster.
    NodeGone(StepId, u32, Failure),
    /// The drain that the step needs was repeated, or its node was still drained.
    DrainedAgain(StepId, u32),
    /// An attempt to undo the step succeeded or failed.
    Undone(StepId, u32, Result<(), Failure>),
    /// An attempt to undo the step failed, and its node is no longer in the cluster.
    UndoNodeGone(StepId, u32),
    /// The undo of a drain has not started, because its node is not healthy.
    StaysCordoned(StepId, u32, Failure),
    /// A hook waits for something.
    HookWaiting(FiredHook, String),
    /// A hook has ended.
    HookEnded(FiredHook, HookEnd),
    /// A user lets a paused run continue without the gates that have stopped it.
    SkipGates {
        /// The event of their hooks, such as `node done`.
        event: String,
        /// The user.
        by: String,
        /// The reason.
        why: String,
    },
    /// A deadline from `poll_timeout` has passed.
    Tick,
    /// A signal interrupts the run. The first interrupt starts no new steps, the second cancels the steps
    /// that are safe to cancel, and the third exits at once.
    Interrupt {
        /// The signal.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Pause the run, as the first interrupt does. If the run is not in progress, the pause holds for its next process.
    Pause {
        /// The origin of the request.
        cause: StopCause,
        /// The user or the cause.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Record a rollback for the next process of a run that is not in progress.
    RollbackLater {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Roll the run back.
    Rollback {
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Undo one add-on of a run that is not in progress, and then pause.
    RollbackStep {
        /// The step to undo.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Roll back one node, and then pause.
    RollbackNode {
        /// The node that goes back.
        node: String,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Skip a step that the plan wants to run.
    Skip {
        /// The step to skip.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// Skip all remaining steps of a node. The run must be paused or interrupted.
    ExcludeNode {
        /// The node to skip.
        node: String,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        why: String,
    },
    /// Retry a step now. If the run is paused, this resumes it and retries no other failed step.
    Retry {
        /// The step to retry.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// Accept a finding of a check, so that it no longer fails the run.
    Accept(AcceptedFinding),
    /// Change settings for the rest of the run. The run must be paused or interrupted.
    ChangeSettings(Box<NewSettings>),
    /// The probe of a finished step has found work. The run must be paused or interrupted.
    WorkUndone {
        /// The step.
        step: StepId,
        /// The current state.
        now: String,
    },
    /// The probes have found all changes of a lane done. The run must be paused or interrupted.
    DoneByHand(ScopeId),
    /// End the run for good. Running steps may finish, and nothing is rolled back.
    Abort {
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// The cluster's lock was taken over from another user.
    LockTaken {
        /// The new owner.
        by: String,
        /// The previous owner.
        from: String,
        /// The reason.
        why: String,
    },
    /// The state of the cluster, or `None` if the API does not answer.
    ClusterRead(Option<LiveCluster>),
    /// Whether a lane comes last.
    LaneAnswered(ScopeId, Result<bool, Failure>),
    /// The lane that opens next.
    LaneChosen(ScopeId),
    /// The answer to `CompareCluster`: why the run must pause, if the cluster has regressed or cannot be read.
    ClusterCompared(Option<String>),
    /// An answer to `Soak`.
    Soaked(Box<SoakReport>),
    /// The driver has noted or measured something of the workloads. The event goes into the journal.
    Observed(Box<Event>),
    /// An address has failed for longer than the user allows. The text is the reason for the pause.
    DowntimeSpent(String),
    /// Whether a maintenance window is open. The driver sends this before the run starts and at each change.
    Window {
        /// The window, as written in the plan.
        window: String,
        /// Whether it is open now.
        open: bool,
        /// When the window closes (if it is open) or opens, in words and in its own time zone.
        until: String,
    },
    /// An answer to a request for approval.
    Approval {
        /// The gate that waits for the approval.
        gate: Gate,
        /// Whether the approval was given.
        yes: bool,
        /// The user who answered.
        by: String,
        /// The time of the answer, as RFC 3339.
        when: String,
        /// The reason, or an empty string.
        why: String,
    },
}
