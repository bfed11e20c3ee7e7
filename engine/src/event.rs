//! The events of a run. The journal is a list of events, the state of the scheduler is their fold, and all
//! readers (terminal, JSON, replay) receive the same events.
//!
//! The names of variants and fields are those in the journal. An older journal must keep its meaning, so a
//! renamed field needs `#[serde(rename)]`, and a new field `#[serde(default, skip_serializing_if = "omits")]`.

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::applications::Noted;
use crate::checkpoint::Checked;
use crate::harm::Measured;
use crate::keys::known_hook;
use crate::node_test::Tested;
use crate::omitted::omits;
use crate::plan::{Gate, NewSettings, ScopeId, StepId};
use crate::problem::{Accepted, Failure, Reason};
use crate::sent::Sent;
use crate::stop::{StopAction, StopCause};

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
    /// The first step of a scope can start. A scope is a block of the playbook.
    /// `{"type":"scope_opened","scope":"workers/w1"}`
    ScopeOpened {
        /// The scope that starts.
        scope: ScopeId,
    },
    /// All steps of a scope have ended.
    /// `{"type":"scope_closed","scope":"workers/w1"}`
    ScopeClosed {
        /// The scope that ended.
        scope: ScopeId,
    },
    /// The run decided whether a `when` branch is executed. The decision holds for the rest of the run.
    /// `{"type":"when_decided","scope":"workers/w1/when","done":false,"reason":"todo.wanted is false"}`
    WhenDecided {
        /// The scope of the branch.
        scope: ScopeId,
        /// Whether its steps run.
        done: bool,
        /// The reason, for example `todo.wanted is false`.
        reason: String,
    },
    /// A step is skipped.
    /// `{"type":"step_skipped","step":"workers/w1/uncordon","reason":"nothing to follow"}`
    StepSkipped {
        /// The skipped step.
        step: StepId,
        /// The reason.
        reason: String,
    },
    /// An attempt starts. First, it checks whether the step has work.
    /// `{"type":"attempt_started","step":"workers/w1/drain","attempt":1}`
    AttemptStarted {
        /// The step that starts.
        step: StepId,
        /// The number of the attempt, from 1.
        attempt: u32,
    },
    /// The check found work, and the step starts it now.
    /// `{"type":"work_found","step":"workers/w1/drain","attempt":1,"now":"7 pods","then":"none"}`
    WorkFound {
        /// The step that has work.
        step: StepId,
        /// The number of the attempt, from 1.
        attempt: u32,
        /// The current state.
        now: String,
        /// The state after the step.
        then: String,
        /// The data that the action needs to undo its change.
        before: Value,
    },
    /// The check found work that the plan did not show. The step starts a new attempt after its preparations.
    /// `{"type":"unplanned_work","step":"workers/w1/reboot","attempt":1,"now":"a new kernel","then":"rebooted",
    /// "steps":["workers/w1/drain","workers/w1/reboot","workers/w1/uncordon"],"first":["workers/w1/drain"]}`
    UnplannedWork {
        /// The step that has work.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The current state.
        now: String,
        /// The state after the step.
        then: String,
        /// All steps that get work because of it.
        steps: Vec<StepId>,
        /// The steps whose turn was over, and that now run first, in this order.
        first: Vec<StepId>,
    },
    /// The check found work that needs a drain or a snapshot which the run has skipped so far. The step starts a new attempt after it.
    /// `{"type":"preparation_needed","step":"workers/w1/reboot","attempt":1,"first":["workers/w1/drain"]}`
    PreparationNeeded {
        /// The step that has work.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The preparations that now run, in this order. Empty if they have begun for another step.
        first: Vec<StepId>,
    },
    /// The step has started work that continues in the background.
    /// `{"type":"work_began","step":"workers/w1/drain","attempt":1}`
    WorkBegan {
        /// The step that started the work.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The handle that identifies the work.
        handle: Value,
    },
    /// The step waits. This event is repeated when the reason changes. An empty reason means that the step continues.
    /// `{"type":"step_waiting","step":"workers/w1/drain","attempt":1,
    /// "reason":"pod shop/db-1 <- PDB shop/db needs 2 healthy, has 1 <- pod shop/db-0 on w2 is not Ready",
    /// "causes":["PDB shop/db needs 2 healthy, has 1","pod shop/db-0 on w2 is not Ready"]}`
    StepWaiting {
        /// The step that waits.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The reason. `causes` has the causes at its end as a list, if there are any. `lets_next_begin` is true if the step only
        /// waits for pods that need time to start.
        #[serde(flatten)]
        reason: Reason,
    },
    /// An attempt or an undo attempt has used half of its timeout. This event occurs once per attempt.
    /// `{"type":"step_slow","step":"workers/w1/drain","attempt":1,"until":690000}`
    StepSlow {
        /// The step that is slow.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// When the timeout ends, in milliseconds since the start of the run.
        until: u64,
    },
    /// An attempt failed, and another one will follow.
    /// `{"type":"attempt_failed","step":"workers/w1/drain","attempt":1,
    /// "failure":{"class":"transient","message":"the API does not answer","output":"","hint":""},"until":100000}`
    AttemptFailed {
        /// The step that failed.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The cause.
        failure: Failure,
        /// When the next attempt starts, in milliseconds since the start of the run.
        until: u64,
    },
    /// The step succeeded.
    /// `{"type":"step_done","step":"workers/w1/drain","attempt":2,"changed":true}`
    StepDone {
        /// The step that succeeded.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// Whether the step changed anything. False if its work was already done.
        changed: bool,
        /// The result, or a message for people if the work was already done.
        value: Value,
        /// The warnings at the end of the message, if there are any.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        warnings: Option<Vec<String>>,
    },
    /// The step failed for good. Each failure has its `culprit`.
    /// `{"type":"step_failed","step":"workers/w1/drain","attempt":3,
    /// "failure":{"class":"final","message":"timed out after 15m","output":"","hint":"look at PDB shop/db",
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
    /// Drains wait for each other, so this one gives way. It is undone, and starts again after the lane of the other one.
    /// `{"type":"drain_gave_way","step":"workers/w2/drain","attempt":1,"to":"workers/w1/drain"}`
    DrainGaveWay {
        /// The drain that gives way.
        step: StepId,
        /// The number of the attempt.
        attempt: u32,
        /// The step that continues.
        to: StepId,
    },
    /// An attempt to undo a step starts.
    /// `{"type":"undo_started","step":"workers/w1/drain","attempt":1}`
    UndoStarted {
        /// The step to undo.
        step: StepId,
        /// The number of the undo attempt, from 1.
        attempt: u32,
    },
    /// An undo attempt failed, and another one will follow.
    /// `{"type":"undo_retried","step":"workers/w1/drain","attempt":1,
    /// "failure":{"class":"transient","message":"the API does not answer","output":"","hint":""},"until":100000}`
    UndoRetried {
        /// The step to undo.
        step: StepId,
        /// The number of the undo attempt.
        attempt: u32,
        /// The cause.
        failure: Failure,
        /// When the next attempt starts, in milliseconds since the start of the run.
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
    /// A user decided to skip a step. The run skips it when it reaches it.
    /// `{"type":"step_waived","step":"workers/w1/drain","by":"ann@laptop","why":"drained by hand"}`
    StepWaived {
        /// The step to skip.
        step: StepId,
        /// The user who decided.
        by: String,
        /// The reason.
        why: String,
        /// The node that has left the cluster, if kup itself skips the step because of this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        gone: Option<String>,
    },
    /// A user excluded a node from the rest of the run. Its steps are skipped, and checks ignore it.
    /// `{"type":"node_left_out","node":"w3","by":"ann@laptop","why":"its disk is broken"}`
    NodeLeftOut {
        /// The excluded node.
        node: String,
        /// The user who decided.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user asked to retry a step now, whatever its state is.
    /// `{"type":"retry_asked","step":"workers/w1/drain","by":"ann@laptop","why":"the budget was raised"}`
    RetryAsked {
        /// The step to retry.
        step: StepId,
        /// The user who asked.
        by: String,
        /// The reason.
        why: String,
    },
    /// A user accepted a finding of a check, so that the check can pass.
    /// `{"type":"finding_accepted","finding":"swap@w3","by":"ann@laptop","why":"it is off after the reboot"}`
    FindingAccepted(Accepted),
    /// A user changed settings for the rest of the run. `settings` has the new values, and `was` the old ones.
    /// `{"type":"settings_changed","by":"ann@laptop","why":"only caches are in these emptyDirs",
    /// "settings":{"emptydir":"delete"},"was":{"emptydir":"refuse"}}`
    SettingsChanged(Box<NewSettings>),
    /// A user ended the run for good. It can be rolled back, but never continues forward.
    /// `{"type":"run_aborted","by":"ann@laptop","why":"another way was found"}`
    RunAborted {
        /// The user who decided.
        by: String,
        /// The reason.
        why: String,
    },
    /// A user took over the cluster's lock from another user.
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
    /// Nodes joined the cluster during the run, so the plan has no steps for them. `kup run --only` runs the playbook for
    /// them. This event comes at the end of a run.
    /// `{"type":"nodes_joined","nodes":["w6","w7"]}`
    NodesJoined {
        /// The names of the nodes.
        nodes: Vec<String>,
    },
    /// Before the run continues, kup has found that a finished step has work again. The run repeats it.
    /// `{"type":"work_undone","step":"workers/w1/install-kubelet","now":"v1.36.8"}`
    WorkUndone {
        /// The step.
        step: StepId,
        /// The current state.
        now: String,
    },
    /// Before the run continues, kup has found that a person has upgraded a node. It is not drained.
    /// `{"type":"done_by_hand","scope":"workers/w3"}`
    DoneByHand {
        /// The lane of the node.
        scope: ScopeId,
    },
    /// A worker does not answer a repeated check, and the playbook allows its failure. The checks leave it out, and it comes last.
    /// `{"type":"node_postponed","node":"w2"}`
    NodePostponed {
        /// The worker.
        node: String,
    },
    /// A node that is left out cannot run pods. So kup has cordoned it, and has evicted the pods that could not start there.
    /// `{"type":"node_cordoned","node":"w2","why":"pod shop/web-1 does not run there"}`
    NodeCordoned {
        /// The node.
        node: String,
        /// What is wrong with it.
        why: String,
    },
    /// Control plane nodes or hosts of etcd do not answer. kup looks for them when a failure or a law has stopped the run.
    /// `{"type":"servers_lost","nodes":["cp3"]}`
    ServersLost {
        /// The names of the nodes.
        nodes: Vec<String>,
    },
    /// The run continues without a check or a safeguard, and no step result can report this.
    /// `{"type":"warned","node":"w2","text":"this excluded node may still receive pods"}`
    Warned {
        /// The node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
        /// The warning.
        text: String,
    },
    /// The run noted how healthy the applications of a node are before its drain. `counts` has the workloads whose pods it
    /// takes for the first time, and those that a user has accepted. `objects` has the
    /// problems that the objects of operators have already. `baseline` has all workloads, as `note workloads` has counted them.
    /// `traffic` says whether the node is in the load balancers of Services, and is repeated when this changes.
    /// `{"type":"applications_noted","node":"w1","before":{"takes":{"shop/StatefulSet/db":1}},
    /// "counts":{"shop/StatefulSet/db":{"ready":3,"wanted":3}}}`
    ApplicationsNoted(Box<Noted>),
    /// The run has tested a node. Before its first change, `before` has its facts. When it has passed the step `try node`,
    /// `differences` has the changes that no earlier node has shown, and `untested` what kup could not test.
    /// `accepted` lists the accepted regressions of the node, if there are any.
    /// `{"type":"node_tested","node":"w1","before":{"limit":{"open-files":"1048576"},"test":{"dns":"ok","pod":"ok"}}}`
    /// `{"type":"node_tested","node":"w1","differences":["the kernel is 6.8.0-60 instead of 6.8.0-55"],
    /// "untested":["the network of pods: the node has no nsenter"]}`
    NodeTested(Box<Tested>),
    /// The run has taken its cluster `baseline`, or has passed a checkpoint. `inherited` is true if the baseline includes what an
    /// earlier run has lost. `updated` lists the workloads that have completed a rollout.
    /// `{"type":"cluster_checked","baseline":{"api-service":{"v1beta1.metrics.k8s.io":"ok"},"test":{"dns":"ok"}}}`
    ClusterChecked(Box<Checked>),
    /// kup has sent a `command` that may change a host, or a write to the API. `RUN` in it stands for the ID of the run. `port` is
    /// `ssh`, `local` or `api`. `root` is true if it ran as root. `result` is `ok`, `failed`, `unknown` without an answer, or
    /// `started` if the command continues in a `unit`. `code` is the exit code, or the status of the API.
    /// `{"type":"command_sent","port":"ssh","node":"w1","command":"apt-mark hold kubelet","root":true,"result":"ok","code":0}`
    /// `{"type":"command_sent","port":"api","node":"w1","command":"PATCH /api/v1/nodes/w1","result":"ok","code":200}`
    CommandSent(Box<Sent>),
    /// Something that the run measures has changed, `ago` milliseconds before the event. `of` is `API`, an address,
    /// `workloads` or one workload. `state` is `ok`, `failed`, `not_measured`, or `low` while a workload has its lowest number of
    /// ready pods so far: `ready` instead of `before`. It is `short` while the workload lacks pods, but has had fewer.
    /// `{"type":"measured","of":"API","state":"failed","ago":2000}`
    /// `{"type":"measured","of":"shop/StatefulSet/db","state":"low","ready":2,"before":3,"ago":400}`
    Measured(Measured),
    /// Work is ready and waits for its maintenance window. This event is repeated if the opening time changes.
    /// `{"type":"window_awaited","gate":"workers/w1","window":"Sat 02:00-05:00 Europe/Berlin",
    /// "opens":"Sat 2026-11-21 02:00 CET"}`
    WindowAwaited {
        /// The step or scope that waits.
        gate: Gate,
        /// The window, as written in the playbook.
        window: String,
        /// When the window opens, in words and in its own time zone.
        opens: String,
    },
    /// The run asks for the approval of a step, a scope, or the lanes after the canaries.
    /// `{"type":"approval_asked","gate":"workers/each","question":"did the canary do well?"}`
    ApprovalAsked {
        /// The step or scope that waits.
        gate: Gate,
        /// The text of the request.
        question: String,
    },
    /// A user gave the approval.
    /// `{"type":"approval_given","gate":"workers/each","by":"ann@laptop","when":"2026-11-21T12:03:05Z"}`
    ApprovalGiven {
        /// The step or scope that waited.
        gate: Gate,
        /// The user who approved.
        by: String,
        /// The time of the approval, as RFC 3339.
        when: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user refused the approval. The run pauses, and asks again when it is resumed.
    /// `{"type":"approval_refused","gate":"workers/each","by":"ann@laptop","when":"2026-11-21T12:03:05Z"}`
    ApprovalRefused {
        /// The step or scope that waits.
        gate: Gate,
        /// The user who refused.
        by: String,
        /// The time of the refusal, as RFC 3339.
        when: String,
    },
    /// A hook starts. If kup was killed while it ran, it runs once more.
    /// `{"type":"hook_started","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "reason":"timed out after 10m"}`
    HookStarted {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: Fired,
        /// The reason of the triggering event, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        reason: String,
        /// The output of the step, if the hook follows a successful step.
        #[serde(default, skip_serializing_if = "omits")]
        output: String,
    },
    /// A hook waits. This event is repeated when the reason changes.
    /// `{"type":"hook_waiting","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "reason":"the chat is down"}`
    HookWaiting {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: Fired,
        /// The reason.
        reason: String,
    },
    /// A hook has ended.
    /// `{"type":"hook_ended","number":7,"scope":"workers/w1","step":"workers/w1/drain","attempt":2,
    /// "end":"went","text":"sent to #ops"}`
    HookEnded {
        /// Which hook, and for which scope or step.
        #[serde(flatten)]
        fired: Fired,
        /// `went`, `stopped` (the run pauses) or `failed` (the run continues). `text` is its message.
        #[serde(flatten)]
        end: HookEnd,
    },
    /// The run is paused and starts nothing new.
    /// `{"type":"run_paused","reason":"Look at the failed step, then: kup resume, or kup rollback"}`
    RunPaused {
        /// The reason, and how to continue.
        reason: String,
    },
    /// The run starts to undo its changes in reverse order.
    /// `{"type":"rollback_started","by":"ann@laptop"}`
    RollbackStarted {
        /// The user or the cause.
        by: String,
        /// The reason, or an empty string.
        #[serde(default, skip_serializing_if = "omits")]
        why: String,
    },
    /// A user asked to roll back one node. The run lets its running steps finish, and then undoes the lane of this node.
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
    /// The rollback of one node has ended. A resumed run does the undone steps again.
    /// `{"type":"node_rollback_ended","node":"w1","complete":true}`
    NodeRollbackEnded {
        /// The node that went back.
        node: String,
        /// False if an undo has failed, for example because the node is not healthy and stays cordoned.
        complete: bool,
    },
    /// A user asked to undo one manifest or chart. The run pauses afterwards, and a resumed run applies it again.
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
    /// The run starts nothing new, and running steps may finish.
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
        /// `person`, `signal`, `window`, `lock`, `failure`, or `guard` (a law, a hook, a check or a refused approval). Runs of
        /// older versions have neither field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<StopCause>,
    },
    /// The run has ended.
    /// `{"type":"run_finished","outcome":"paused"}`
    RunFinished {
        /// `done`, `paused`, `compensated` (it was rolled back) or `failed`.
        outcome: Outcome,
    },
}

/// One execution of a hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fired {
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
