//! The events of a run. The journal is a list of events, the state of the scheduler is their fold, and all
//! readers (terminal, JSON, replay) receive the same events.
//!
//! The names of variants and fields are those in the journal. Give a new field
//! `#[serde(default, skip_serializing_if = "omits")]`. Any other change needs a conversion in `runtime::migration`.
//!
//! End the comment of a new event with a JSON example, and add the event to `events()` in
//! `runtime/src/journal/tests.rs`. Then check the lists that the compiler does not: `put_field` in
//! `src/report/json_events.rs`, `Decision::of` (a user's decision), the decisions in `downtime_totals.rs` (it can occur
//! while no process runs), `is_important` (`--quiet` shows it), and `only_informs` (a crash may lose it).

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::checkpoint::CheckpointRecord;
use crate::default_fields::omits;
use crate::downtime_totals::Measurement;
use crate::keys::known_hook;
use crate::node_test::NodeTestRecord;
use crate::plan::{Gate, NewSettings, ScopeId, StepId};
use crate::problem::{AcceptedFinding, Failure, Reason};
use crate::sent_commands::SentCommand;
use crate::soak::SoakReport;
use crate::stop::{StopAction, StopCause};
use crate::workloads::NewWorkloadNotes;

/// Something that happened or is about to happen. An event is on disk before its effect starts.
///
/// `docs/json.md` has the descriptions and the examples of this type. `UPDATE_EXPECT=1 cargo test` copies them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Event {
    /// The run started.
    /// `{"type":"run_started"}`
    RunStarted,
    /// The run was resumed after a pause or a crash.
    /// `{"type":"run_resumed","by":"ann@laptop","why":"the mirror is back"}`
    RunResumed {
        /// The user who resumed it.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A scope (a block in the playbook) opened, so its first step can start.
    /// `{"type":"scope_opened","scope":"workers/w1"}`
    ScopeOpened {
        /// The scope that starts.
        scope: ScopeId,
    },
    /// All steps in a scope finished.
    /// `{"type":"scope_closed","scope":"workers/w1"}`
    ScopeClosed {
        /// The scope that ended.
        scope: ScopeId,
    },
    /// A `when` condition was evaluated. The result applies for the rest of the run.
    /// `{"type":"when_decided","scope":"workers/w1/when","done":false,"reason":"todo.wanted is false"}`
    WhenDecided {
        /// The scope of the branch.
        scope: ScopeId,
        /// Whether the branch's steps run.
        done: bool,
        /// The reason, for example `todo.wanted is false`.
        reason: String,
    },
    /// A step was skipped.
    /// `{"type":"step_skipped","step":"workers/w1/uncordon","reason":"nothing to follow"}`
    StepSkipped {
        /// The skipped step.
        step: StepId,
        /// The reason.
        reason: String,
    },
    /// An attempt started. It first checks whether the step has anything to do.
    /// `{"type":"attempt_started","step":"workers/w1/drain","attempt":1}`
    AttemptStarted {
        /// The step that starts.
        step: StepId,
        /// The attempt number, starting at 1.
        attempt: u32,
    },
    /// The step found a change to make, and is about to make it.
    /// `{"type":"work_found","step":"workers/w1/drain","attempt":1,"now":"7 pods","then":"none"}`
    WorkFound {
        /// The step that has work.
        step: StepId,
        /// The attempt number, starting at 1.
        attempt: u32,
        /// The current state.
        now: String,
        /// The desired state.
        then: String,
        /// The data that the action needs to undo its change.
        before: Value,
    },
    /// The step found a change that was not in the plan. It starts a new attempt after its preparation steps, such as a drain.
    /// `{"type":"unplanned_work","step":"workers/w1/reboot","attempt":1,"now":"a new kernel","then":"rebooted",
    /// "steps":["workers/w1/drain","workers/w1/reboot","workers/w1/uncordon"],"first":["workers/w1/drain"]}`
    UnplannedWork {
        /// The step that has work.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The current state.
        now: String,
        /// The desired state.
        then: String,
        /// All steps that must run as a result.
        steps: Vec<StepId>,
        /// Earlier steps that now run first, in this order.
        first: Vec<StepId>,
    },
    /// The step needs a drain or a snapshot that the run had skipped. It starts a new attempt afterwards.
    /// `{"type":"preparation_needed","step":"workers/w1/reboot","attempt":1,"first":["workers/w1/drain"]}`
    PreparationNeeded {
        /// The step that has work.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The preparation steps that now run, in this order. Empty if they already started for another step.
        first: Vec<StepId>,
    },
    /// The step started work that continues in the background.
    /// `{"type":"work_began","step":"workers/w1/drain","attempt":1}`
    WorkBegan {
        /// The step that started the work.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The handle that identifies the work.
        handle: Value,
    },
    /// The step is waiting. Repeated whenever the reason changes. An empty reason means that the wait is over.
    /// `{"type":"step_waiting","step":"workers/w1/drain","attempt":1,
    /// "reason":"pod shop/db-1 <- PDB shop/db needs 2 healthy, has 1 <- pod shop/db-0 on w2 is not Ready",
    /// "causes":["PDB shop/db needs 2 healthy, has 1","pod shop/db-0 on w2 is not Ready"]}`
    StepWaiting {
        /// The step that waits.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The reason. `causes` lists its chain of causes, if any.
        #[serde(flatten)]
        reason: Reason,
    },
    /// An attempt or undo attempt has used half of its timeout. Emitted once per attempt.
    /// `{"type":"step_slow","step":"workers/w1/drain","attempt":1,"until":690000}`
    StepSlow {
        /// The step that is slow.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// When the timeout expires, in milliseconds since the run started.
        until: u64,
    },
    /// An attempt failed and will be retried.
    /// `{"type":"attempt_failed","step":"workers/w1/drain","attempt":1,
    /// "failure":{"class":"transient","message":"the API server is not responding","output":"","hint":""},"until":100000}`
    AttemptFailed {
        /// The step that failed.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The cause.
        failure: Failure,
        /// When the next attempt starts, in milliseconds since the run started.
        until: u64,
    },
    /// The step succeeded.
    /// `{"type":"step_done","step":"workers/w1/drain","attempt":2,"changed":true}`
    StepDone {
        /// The step that succeeded.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// Whether the step changed anything. False if its work was already done.
        changed: bool,
        /// The result, or a human-readable message if the work was already done.
        value: Value,
        /// The warnings included in the message, if any.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        warnings: Vec<String>,
    },
    /// The step failed and will not be retried. `culprit` identifies the root cause.
    /// `{"type":"step_failed","step":"workers/w1/drain","attempt":3,
    /// "failure":{"class":"final","message":"timed out after 15m","output":"","hint":"check PDB shop/db",
    /// "culprit":{"kind":"node","name":"w2","waiting_helps":false}}}`
    /// `{"type":"step_failed","step":"preflight/check-machines","attempt":2,
    /// "failure":{"class":"final","message":"w3: swap is on","output":"","hint":"repair these nodes first",
    /// "findings":[{"finding":"swap@w3","message":"w3: swap is on"}]}}`
    StepFailed {
        /// The step that failed.
        step: StepId,
        /// The number of the last attempt.
        attempt: u32,
        /// The cause.
        failure: Failure,
    },
    /// Two drains blocked each other, so this one yields. It is undone, and restarts after the other node is finished.
    /// `{"type":"drain_gave_way","step":"workers/w2/drain","attempt":1,"to":"workers/w1/drain"}`
    DrainGaveWay {
        /// The drain that yields.
        step: StepId,
        /// The attempt number.
        attempt: u32,
        /// The drain that continues.
        to: StepId,
    },
    /// An attempt to undo a step started.
    /// `{"type":"undo_started","step":"workers/w1/drain","attempt":1}`
    UndoStarted {
        /// The step to undo.
        step: StepId,
        /// The number of the undo attempt, from 1.
        attempt: u32,
    },
    /// An undo attempt failed and will be retried.
    /// `{"type":"undo_retried","step":"workers/w1/drain","attempt":1,
    /// "failure":{"class":"transient","message":"the API server is not responding","output":"","hint":""},"until":100000}`
    UndoRetried {
        /// The step to undo.
        step: StepId,
        /// The number of the undo attempt.
        attempt: u32,
        /// The cause.
        failure: Failure,
        /// When the next attempt starts, in milliseconds since the run started.
        until: u64,
    },
    /// The step was undone.
    /// `{"type":"undo_done","step":"workers/w1/drain"}`
    UndoDone {
        /// The step that was undone.
        step: StepId,
    },
    /// The step could not be undone.
    /// `{"type":"undo_failed","step":"workers/w1/drain",
    /// "failure":{"class":"final","message":"the node is gone","output":"","hint":""}}`
    UndoFailed {
        /// The step whose change remains.
        step: StepId,
        /// The cause.
        failure: Failure,
    },
    /// A user asked to skip a step. It is skipped when the run reaches it.
    /// `{"type":"step_waived","step":"workers/w1/drain","by":"ann@laptop","why":"drained manually"}`
    StepWaived {
        /// The step to skip.
        step: StepId,
        /// The user who decided.
        by: String,
        /// The reason.
        why: String,
        /// The node that left the cluster, if kup skipped the step for that reason.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gone: Option<String>,
    },
    /// A user excluded a node from the rest of the run. Its steps are skipped, and checks ignore it.
    /// `{"type":"node_left_out","node":"w3","by":"ann@laptop","why":"its disk is broken"}`
    #[serde(rename = "node_left_out")]
    NodeExcluded {
        /// The excluded node.
        node: String,
        /// The user who decided.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user asked to retry a step now, regardless of its state.
    /// `{"type":"retry_asked","step":"workers/w1/drain","by":"ann@laptop","why":"the PDB was relaxed"}`
    RetryAsked {
        /// The step to retry.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// A user accepted a finding, so that its check can pass.
    /// `{"type":"finding_accepted","finding":"swap@w3","by":"ann@laptop","why":"it is off after the reboot"}`
    FindingAccepted(AcceptedFinding),
    /// A user changed settings for the rest of the run. `settings` contains the new values, and `was` the old ones.
    /// `{"type":"settings_changed","by":"ann@laptop","why":"these emptyDirs are only caches",
    /// "settings":{"emptydir":"delete"},"was":{"emptydir":"refuse"}}`
    SettingsChanged(Box<NewSettings>),
    /// A user aborted the run. It can still be rolled back, but not resumed.
    /// `{"type":"run_aborted","by":"ann@laptop","why":"postponed to next week"}`
    RunAborted {
        /// The user who decided.
        by: String,
        /// The reason.
        why: String,
    },
    /// A user took over the cluster lock from another user.
    /// `{"type":"lock_taken","by":"bea@desktop","from":"20261121-120305-4f2a@laptop (ann)",
    /// "why":"the laptop is lost"}`
    LockTaken {
        /// The new owner.
        by: String,
        /// The previous owner.
        from: String,
        /// The reason.
        why: String,
    },
    /// Nodes joined the cluster during the run, so the plan has no steps for them. Use `kup run --only` to run the playbook on
    /// them. Emitted at the end of a run.
    /// `{"type":"nodes_joined","nodes":["w6","w7"]}`
    NodesJoined {
        /// The node names.
        nodes: Vec<String>,
    },
    /// On resume, kup found that a finished step's change is no longer in place. The run repeats the step.
    /// `{"type":"work_undone","step":"workers/w1/install-kubelet","now":"v1.36.8"}`
    WorkUndone {
        /// The step.
        step: StepId,
        /// The current state.
        now: String,
    },
    /// On resume, kup found that a node was upgraded manually. The run does not drain it.
    /// `{"type":"done_by_hand","scope":"workers/w3"}`
    DoneByHand {
        /// The lane of the node.
        scope: ScopeId,
    },
    /// A worker was unreachable during a repeated check, and the playbook tolerates the failure. Checks ignore the worker, and it goes last.
    /// `{"type":"node_postponed","node":"w2"}`
    NodePostponed {
        /// The worker.
        node: String,
    },
    /// An excluded node cannot run pods, so kup cordoned it and evicted the pods that could not start there.
    /// `{"type":"node_cordoned","node":"w2","why":"pod shop/web-1 does not run there"}`
    NodeCordoned {
        /// The node.
        node: String,
        /// The node's problem.
        why: String,
    },
    /// Control plane nodes or etcd hosts are unreachable. kup checks this when a failure or a safety rule stops the run.
    /// `{"type":"servers_lost","nodes":["cp3"]}`
    ServersLost {
        /// The node names.
        nodes: Vec<String>,
    },
    /// The run is continuing without a check or safeguard, and the warning does not belong to a step result.
    /// `{"type":"warned","node":"w2","text":"this excluded node may still receive pods"}`
    Warned {
        /// The node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// The warning.
        text: String,
    },
    /// kup recorded the health of a node's workloads before draining it. `counts` lists the workloads whose pods are evicted
    /// for the first time, and those that a user accepted. `objects` lists existing problems with operator-managed objects.
    /// `baseline` lists all workloads, as counted by `record workloads`. `traffic` shows whether the node is a backend for
    /// Service load balancers, and is repeated when that changes.
    /// `history` lists a workload's crashes, and its trouble that is unrelated to the run. `revisions` lists the pod templates before the first change, and
    /// `changed` says when the node was changed. `lost_jobs` names the evicted Jobs, and `outlasted_jobs` has the UIDs
    /// of those that a drain waited for in vain.
    /// `{"type":"applications_noted","node":"w1","before":{"takes":{"shop/StatefulSet/db":1}},
    /// "counts":{"shop/StatefulSet/db":{"ready":3,"wanted":3}}}`
    #[serde(rename = "applications_noted")]
    WorkloadsNoted(Box<NewWorkloadNotes>),
    /// A node test ran. Before the node's first change, `before` contains its baseline. After the node passes `try node`,
    /// `differences` lists changes not seen on an earlier node, and `untested` lists what kup could not test.
    /// `accepted` lists the node's accepted regressions, if any.
    /// `{"type":"node_tested","node":"w1","before":{"limit":{"open-files":"1048576"},"test":{"dns":"ok","pod":"ok"}}}`
    /// `{"type":"node_tested","node":"w1","differences":["the kernel is 6.8.0-60 instead of 6.8.0-55"],
    /// "untested":["the pod network: the node has no nsenter"]}`
    NodeTested(Box<NodeTestRecord>),
    /// The run recorded its cluster `baseline`, or passed a checkpoint. `inherited` is true if the baseline includes regressions
    /// from an earlier run. `updated` lists the workloads that completed a rollout.
    /// `{"type":"cluster_checked","baseline":{"api-service":{"v1beta1.metrics.k8s.io":"ok"},"test":{"dns":"ok"}}}`
    ClusterChecked(Box<CheckpointRecord>),
    /// Progress after the canaries. `phase` is `moving` (kup will evict `pods`), `started`, `waiting`, `passed` or `failed`
    /// (with a `failure`). `message` describes it.
    /// `{"type":"canary_soak","scope":"workers/each","phase":"started","message":"soaking for 30m"}`
    CanarySoak(Box<SoakReport>),
    /// kup sent a `command` that may change a host, or an API write. `RUN` is a placeholder for the run ID. `port` is
    /// `ssh`, `local` or `api`. `root` is true if it ran as root. `result` is `ok`, `failed`, `unknown` (no response), or
    /// `started` if the command continues in a systemd `unit`. `code` is the exit code or HTTP status.
    /// `{"type":"command_sent","port":"ssh","node":"w1","command":"apt-mark hold kubelet","root":true,"result":"ok","code":0}`
    /// `{"type":"command_sent","port":"api","node":"w1","command":"PATCH /api/v1/nodes/w1","result":"ok","code":200}`
    CommandSent(Box<SentCommand>),
    /// An availability measurement changed, `ago` milliseconds before the event. `of` is `API`, a URL, `workloads` or a
    /// workload name. `state` is `ok`, `failed`, `not_measured`, `low` (the workload is at its lowest ready count so far,
    /// `ready` instead of `before`) or `short` (it is degraded, but above its lowest count).
    /// `{"type":"measured","of":"API","state":"failed","ago":2000}`
    /// `{"type":"measured","of":"shop/StatefulSet/db","state":"low","ready":2,"before":3,"ago":400}`
    Measured(Measurement),
    /// A step or scope is waiting for its maintenance window. Repeated if the opening time changes.
    /// `{"type":"window_awaited","gate":"workers/w1","window":"Sat 02:00-05:00 Europe/Berlin",
    /// "opens":"Sat 2026-11-21 02:00 CET"}`
    WindowAwaited {
        /// The step or scope that waits.
        gate: Gate,
        /// The window, as written in the playbook.
        window: String,
        /// When the window opens, as text in the window's time zone.
        opens: String,
    },
    /// The run requested approval for a step, a scope, or the nodes after the canaries.
    /// `{"type":"approval_asked","gate":"workers/each","question":"is the canary healthy?"}`
    ApprovalAsked {
        /// The step or scope that waits.
        gate: Gate,
        /// The approval prompt.
        question: String,
    },
    /// A user approved.
    /// `{"type":"approval_given","gate":"workers/each","by":"ann@laptop","when":"2026-11-21T12:03:05Z"}`
    ApprovalGiven {
        /// The step or scope that waited.
        gate: Gate,
        /// The user who approved.
        by: String,
        /// The approval time, in RFC 3339 format.
        when: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user declined. The run pauses, and asks again when it is resumed.
    /// `{"type":"approval_refused","gate":"workers/each","by":"ann@laptop","when":"2026-11-21T12:03:05Z"}`
    ApprovalRefused {
        /// The step or scope that waits.
        gate: Gate,
        /// The user who refused.
        by: String,
        /// When the user declined, in RFC 3339 format.
        when: String,
    },
    /// A hook started. If kup is killed while the hook is running, the hook runs again on resume.
    /// `{"type":"hook_started","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "reason":"timed out after 10m"}`
    HookStarted {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: FiredHook,
        /// The reason from the triggering event, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        reason: String,
        /// The step's output, if the hook follows a successful step.
        #[serde(default, skip_serializing_if = "omits")]
        output: String,
    },
    /// A hook is waiting. Repeated whenever the reason changes.
    /// `{"type":"hook_waiting","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "reason":"the chat server is down"}`
    HookWaiting {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: FiredHook,
        /// The reason.
        reason: String,
    },
    /// A hook finished.
    /// `{"type":"hook_ended","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "end":"went","text":"sent to #ops"}`
    HookEnded {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: FiredHook,
        /// `went`, `stopped` (the run pauses) or `failed` (the run continues). `text` is its message.
        #[serde(flatten)]
        end: HookEnd,
    },
    /// The run paused. No new steps start.
    /// `{"type":"run_paused","reason":"Fix the cause, then run kup resume"}`
    RunPaused {
        /// The reason, and how to continue.
        reason: String,
    },
    /// The run started undoing its changes in reverse order.
    /// `{"type":"rollback_started","by":"ann@laptop"}`
    RollbackStarted {
        /// The user or the cause.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user or `on failure` asked to roll back one node. The run waits for running steps to finish, then undoes that node's steps.
    /// `{"type":"node_rollback_started","node":"w1","scope":"workers/w1","by":"ann@laptop"}`
    NodeRollbackStarted {
        /// The node that goes back.
        node: String,
        /// Its lane.
        scope: ScopeId,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A single-node rollback finished. If the run is resumed, it repeats the undone steps.
    /// `{"type":"node_rollback_ended","node":"w1","complete":true}`
    NodeRollbackEnded {
        /// The node that went back.
        node: String,
        /// False if an undo failed, for example because the node is not healthy and stays cordoned.
        complete: bool,
    },
    /// A stage's own `on failure` started to undo that stage. The run then pauses.
    /// `{"type":"stage_rollback_started","scope":"workers/each","by":"on failure"}`
    StageRollbackStarted {
        /// The stage.
        scope: ScopeId,
        /// The cause.
        by: String,
    },
    /// A stage was undone completely. If the run is resumed, it repeats the stage.
    /// `{"type":"stage_rolled_back","scope":"workers/each"}`
    StageRolledBack {
        /// The stage.
        scope: ScopeId,
    },
    /// A user asked to undo one manifest or chart. The run then pauses, and applies it again when resumed.
    /// `{"type":"step_rollback_started","step":"workers/w1/drain","by":"ann@laptop"}`
    StepRollbackStarted {
        /// The step to undo.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// The run is stopping. No new steps start, but running steps may finish.
    /// `{"type":"stopping","by":"ann@laptop","then":"pause","cause":"person"}`
    Stopping {
        /// The user or the cause.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
        /// `pause`, `rollback` or `abort`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        then: Option<StopAction>,
        /// `person`, `signal`, `window`, `lock`, `failure`, or `guard` (a safety rule, hook, check or declined approval). Runs from
        /// older kup versions have neither field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<StopCause>,
    },
    /// The run finished.
    /// `{"type":"run_finished","outcome":"paused"}`
    RunFinished {
        /// `done`, `paused`, `compensated` (it was rolled back) or `failed`.
        outcome: Outcome,
    },
}

/// One execution of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FiredHook {
    /// The number of this execution among all hooks of the run, from 1.
    pub number: u32,
    /// The index of the hook in the plan.
    #[serde(deserialize_with = "known_hook")]
    pub hook: u32,
    /// The stage or lane that triggered the hook, or the playbook's scope if the run did.
    pub scope: ScopeId,
    /// The step that triggered the hook.
    #[serde(default, skip_serializing_if = "omits")]
    pub step: Option<StepId>,
    /// The number of the step's attempt, or 0 if no step triggered the hook.
    #[serde(default, skip_serializing_if = "omits")]
    pub attempt: u32,
}

/// The result of a hook.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "end", content = "text", rename_all = "snake_case")]
pub enum HookEnd {
    /// The run may continue. The text is the hook's message.
    #[serde(rename = "went")]
    Passed(String),
    /// The run must stop, for this reason.
    Stopped(String),
    /// The hook failed, for this reason. This does not stop the run.
    #[serde(rename = "broke")]
    Failed(String),
}

/// The outcome of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// All steps have ended successfully.
    Done,
    /// The run is paused and can be resumed.
    Paused,
    /// The run was rolled back: all its changes were undone.
    Compensated,
    /// The run failed, and some of its changes remain.
    Failed,
}
