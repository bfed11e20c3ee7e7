//! A step of a plan: its call, its claims, the work that the plan expects, and its undo.

use std::sync::Arc;

use dsl::law::Law;
use dsl::program::{ArgumentRole, Effect, Expr, Retry, VerbKind, VerbTraits};
use dsl::span::Span;
use dsl::value::{Type, Value};
use indexmap::IndexMap;
use petgraph::stable_graph::NodeIndex;
use serde::{Deserialize, Serialize};

use super::{ScopeId, StepId, UndoClaims, serialize};
use crate::claim::{Claim, ClaimName};
use crate::problem::{Finding, Note};

/// One verb on one node, with all its values.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// A permanent name that is unique in the plan, for example `control_plane/cp1/drain`. Journals and
    /// commands use it.
    pub key: String,
    /// The name of the action, for example `kubeadm upgrade apply`.
    pub action: String,
    /// The special role of the verb, if it has one. The hash of the plan does not contain it.
    #[serde(default, skip_serializing_if = "serialize::is_ordinary")]
    pub kind: VerbKind,
    /// The roles of the arguments, and the properties of the verb. The hash of the plan does not contain them.
    #[serde(default, skip_serializing_if = "VerbTraits::is_empty")]
    pub traits: Arc<VerbTraits>,
    /// The step for display, for example `kubeadm upgrade apply to=v1.34.2`, or the text of its `name`.
    pub text: String,
    /// The node that the step works on, if any.
    pub node: Option<String>,
    /// The arguments by parameter. Arguments that depend on earlier results are `none`. The map is shared by
    /// everything that uses the step.
    pub args: Arc<IndexMap<String, Value>>,
    /// The arguments that depend on results of earlier steps.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub later: IndexMap<String, Expr>,
    /// The type of the result, if other steps can use it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gives: Option<Type>,
    /// The kind of access: whether the step reads or changes something, and where.
    pub effect: Effect,
    /// Whether the step runs detached on its node.
    pub long: bool,
    /// The timeout of one attempt, in milliseconds.
    pub timeout: u64,
    /// The retry policy.
    pub retry: Retry,
    /// Whether the playbook sets the retry policy, and not the header of the verb.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_retry: bool,
    /// For a Rhai script that can make the run wait or stop: whether a rollback may repeat it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub script_gate: Option<ScriptGate>,
    /// How to undo the step.
    pub undo: Undo,
    /// For a restart, a reboot or a handler: the changes that it lets take effect, in order. Its undo comes after theirs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo_after: Vec<StepId>,
    /// The facts that must hold before the step, for example `drained(w1)`.
    pub needs: Vec<Claim>,
    /// The facts that hold after the step.
    pub ensures: Vec<Claim>,
    /// The step has work if an earlier step with work ensures one of these facts. A step that only reads runs
    /// only in that case.
    pub follows: Vec<Claim>,
    /// The facts that no longer hold after the step. If a later step needs them, it is useless to prepare
    /// them before this step.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ends: Vec<Claim>,
    /// Whether the step only prepares for others, so that its probe alone does not decide whether it runs.
    pub prepares: bool,
    /// Whether the result of the check already counts when the plan is made.
    pub preflight: bool,
    /// Whether the step has work, as far as the plan knows.
    pub work: ExpectedWork,
    /// Whether this depends on facts that are known only during the run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub maybe: bool,
    /// The scope that contains the step.
    pub scope: ScopeId,
    /// The vertex of the step in the graph.
    pub vertex: NodeIndex,
    /// The laws that `allow` lifts for the step, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<(String, String)>,
    /// The line of the playbook that contains the step. For a step of a standard module, this is the call in the
    /// playbook.
    pub span: Span,
}

impl Step {
    /// Returns whether the step will run and changes something.
    pub fn changes(&self) -> bool {
        self.can_change() && self.work.is_wanted()
    }

    /// Returns whether the step changes something if it has work.
    pub fn can_change(&self) -> bool {
        self.touches_cluster() || self.effect == Effect::ChangesHere
    }

    /// Returns whether the step is a change whose work was done when the plan was made.
    pub fn was_done(&self) -> bool {
        self.can_change() && matches!(self.work, ExpectedWork::Done(_))
    }

    /// Returns whether the step changes a node or the cluster, and not only the local host.
    pub fn touches_cluster(&self) -> bool {
        match self.effect {
            Effect::ChangesNode | Effect::DisruptsNode | Effect::ChangesCluster => true,
            Effect::Reads | Effect::ChangesHere | Effect::Decides => false,
        }
    }

    /// Returns whether the step only puts something on its node for later steps, and changes nothing that runs.
    pub fn only_downloads(&self) -> bool {
        self.prepares && self.effect == Effect::ChangesNode && self.undo == Undo::Nothing
    }

    /// Returns whether the playbook lifts a law for the step.
    pub fn allows(&self, law: Law) -> bool {
        self.allow.iter().any(|(name, _)| name == law.name())
    }

    /// Returns whether the step drains a node if it has work.
    pub fn drains(&self) -> bool {
        ClaimName::Drained.is_in(&self.ensures)
    }

    /// Returns the node group whose kubelets the step upgrades, if a provider does this. The name can also be that of a node, for
    /// which the user runs a command on the local machine.
    pub fn upgraded_group(&self) -> Option<&str> {
        if self.node.is_some() { None } else { ClaimName::Kubelet.subject_in(&self.ensures) }
    }

    /// Returns the text without the named arguments, for example `helm upgrade cilium cilium/cilium`.
    pub fn short_text(&self) -> String {
        // The playbook can give the step a name, which has no arguments.
        if !self.text.starts_with(&self.action) {
            return self.text.clone();
        }
        let mut is_quoted = false;
        let is_unnamed = |word: &&str| {
            let is_named = !is_quoted && word.contains('=');
            is_quoted ^= word.matches('"').count() % 2 == 1;
            !is_named
        };
        self.text.split(' ').take_while(is_unnamed).collect::<Vec<&str>>().join(" ")
    }

    /// Returns whether only the user knows the purpose of the step: it runs a command or a script, writes a file, or sets up a
    /// package or a service.
    pub fn is_custom(&self) -> bool {
        matches!(self.kind, VerbKind::Command | VerbKind::File | VerbKind::Setup)
    }

    /// Returns the namespace and the object that the step changes instead of its Node, if they are known before the run.
    pub(crate) fn named_object(&self) -> Option<String> {
        Some(format!("{}/{}", self.arg(ArgumentRole::Namespace)?, self.text_arg(ArgumentRole::Object)?))
    }

    /// Returns the path of the file that the step writes, if it is known before the run.
    pub fn written_file(&self) -> Option<&str> {
        self.text_arg(ArgumentRole::File)
    }
}

/// The effects of a Rhai script, besides waiting or stopping the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScriptGate {
    /// It only reads.
    Reads,
    /// It sends POST requests, so it may be a notification or take a lock.
    Posts,
}

/// The result of probing a step before the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExpectedWork {
    /// The step runs, because it only reads or could not be probed.
    Runs,
    /// The step has work.
    Change {
        /// The current state of the node or cluster; may be empty.
        #[serde(rename = "now")]
        current: String,
        /// The state after the step; may be empty.
        #[serde(rename = "then")]
        desired: String,
    },
    /// The work is already done, for this reason. The run probes the step again when its turn comes.
    Done(Note),
    /// The step would only prepare or follow another step, and no such step has work. This can change during the run.
    Unused(String),
    /// The step never runs, for example because the cluster has a newer version already.
    NotNeeded(String),
}

impl ExpectedWork {
    /// Returns the warnings of a check that found no work.
    pub fn warnings(&self) -> &[String] {
        if let ExpectedWork::Done(note) = self { note.warnings() } else { &[] }
    }

    /// Returns the same warnings as data.
    pub fn findings(&self) -> &[Finding] {
        if let ExpectedWork::Done(note) = self { note.findings() } else { &[] }
    }

    /// Returns whether the step will run.
    pub fn is_wanted(&self) -> bool {
        matches!(self, ExpectedWork::Runs | ExpectedWork::Change { .. })
    }
}

/// How to undo a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Undo {
    /// The change does no harm, so it stays.
    Nothing,
    /// The action undoes its own change.
    Itself,
    /// Other actions undo the change, in this order.
    Steps(Vec<UndoStep>),
    /// The change cannot be undone, for this reason.
    OneWay(String),
}

impl Undo {
    /// Returns the other actions that undo the change.
    pub fn steps(&self) -> &[UndoStep] {
        if let Undo::Steps(steps) = self { steps } else { &[] }
    }
}

/// A verb with its values that is not part of the graph: a step of an `undo` block or of a hook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UndoStep {
    /// The name of the action.
    pub action: String,
    /// The roles of the arguments, and the properties of the verb. The hash of the plan does not contain them.
    #[serde(default, skip_serializing_if = "VerbTraits::is_empty")]
    pub traits: Arc<VerbTraits>,
    /// The step for display.
    pub text: String,
    /// The arguments by parameter. Arguments that depend on earlier results are `none`.
    pub args: Arc<IndexMap<String, Value>>,
    /// The arguments that depend on results of earlier steps.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub later: IndexMap<String, Expr>,
    /// The node that the step works on, if any.
    pub node: Option<String>,
    /// Whether the step runs detached on its node.
    pub long: bool,
    /// The timeout of one attempt, in milliseconds.
    pub timeout: u64,
    /// The retry policy.
    pub retry: Retry,
    /// The claims of the step, for the laws.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<UndoClaims>,
}

/// Returns whether a verb with this effect may change its node.
pub(super) fn changes_node(effect: Effect) -> bool {
    match effect {
        Effect::ChangesNode | Effect::DisruptsNode => true,
        Effect::Reads | Effect::ChangesCluster | Effect::ChangesHere | Effect::Decides => false,
    }
}
