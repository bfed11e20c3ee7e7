//! The header of a verb: its effect, its claims and its undo. The engine knows a verb only by this.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Expr, Policy, Step, VerbTraits};
use crate::value::Type;

/// The effects that a verb declares. The planner and the laws use only these declarations.
///
/// A `native task` declares a verb that is implemented in Rust. Its header accepts these clauses:
///
/// | Clause | Declares |
/// | --- | --- |
/// | `reads`, `changes node` (or `cluster`, `here`), `disrupts node`, `decides` | the [`Effect`] |
/// | `gives TYPE` | the result type, which can be a record: `{ count: number, names: [string] }` |
/// | `needs`, `ensures`, `follows`, `ends` | a [`Claim`], such as `drained(node) if kubelet in packages` |
/// | `prepares` | that the verb only prepares other steps |
/// | `preflight` | that the verb is also checked at plan time |
/// | `long` | that the verb runs detached, and is polled |
/// | `undo itself`, `undo none "reason" if ...`, `undo VERB ...` | the [`UndoClass`] |
/// | `timeout`, `retry` | the default policy |
/// | `kind WORD` | the [`VerbKind`], in snake case |
/// | `argument command(line), guard(unless)` | a [`ArgumentRole`] for each parameter that the planner reads |
/// | `property WORD` | a [`VerbProperty`]; the clause can be repeated |
/// | `takes 23s`, `takes 7s on control_plane` | the duration to estimate with, until a run has measured it |
/// | `rights "get patch nodes", ...`, `rights none` | RBAC verbs and a resource, optionally `in NAMESPACE` |
/// | `root "apt-get", ...` | the binaries that the verb runs as root |
/// | `note "..."` | permissions that depend on the user's files |
/// | `source "...", ...` | the documents and source files that the behavior is based on |
///
/// In a claim, `any` stands for any node. Ensuring a node fact, as in `ensures kubelet(node)`, means that
/// the verb changes that fact.
#[derive(Clone, Debug, Default)]
pub struct VerbHeader {
    /// The things that the verb reads or changes.
    pub effect: Effect,
    /// The facts that must hold before the step.
    pub needs: Vec<Claim>,
    /// The facts that hold after the step.
    pub ensures: Vec<Claim>,
    /// The step has work if an earlier step that ensures one of these facts has work. A verb that only reads
    /// has work in no other case. Every verb that changes or disrupts a node ensures `changed(node)`.
    pub follows: Vec<Claim>,
    /// Whether the step has work only if a later step that needs its facts has work.
    pub prepares: bool,
    /// The facts that the step ends. A later step that changes the node is then not a reason to prepare the
    /// node before this step.
    pub ends: Vec<Claim>,
    /// The type of the result.
    pub gives: Option<Type>,
    /// Whether the step is also checked while the plan is built. A failure then blocks the run.
    pub preflight: bool,
    /// The ways to undo the change. The first one whose condition holds is used. If the list is empty, the
    /// step is repeatable.
    pub undo: Vec<(UndoClass, Option<Expr>)>,
    /// Whether the step runs detached on its node and is polled, so that a lost connection does not interrupt
    /// it.
    pub long: bool,
    /// The default timeout and retry.
    pub policy: Policy,
    /// The special role of the verb for the planner and the laws, if it has one.
    pub kind: VerbKind,
    /// The roles of its arguments, and its properties. All steps with the verb share them.
    pub traits: Arc<VerbTraits>,
    /// The usual duration of a step, in milliseconds.
    pub takes: Option<u64>,
    /// The usual duration on a control plane node, if it is a different one.
    pub takes_on_control_plane: Option<u64>,
    /// The rights that the verb needs in the Kubernetes API: `get patch nodes`. `None` if the header does not say.
    pub rights: Option<Vec<String>>,
    /// The programs that the verb runs as root on a node.
    pub root: Vec<String>,
    /// Further rights in words, because they depend on the files of the user.
    pub notes: Vec<String>,
    /// The documents and source files that the behaviour of the verb is based on.
    pub sources: Vec<String>,
}

impl VerbHeader {
    /// Returns the expressions in all claims.
    pub(crate) fn claim_parts(&self) -> impl Iterator<Item = &Expr> {
        let claims = [&self.needs, &self.ensures, &self.follows, &self.ends].into_iter().flatten();
        claims.flat_map(|claim| claim.of.iter().chain(&claim.when))
    }
}

/// The special roles of verbs. With them, the planner and the laws know no verb by its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VerbKind {
    /// The other clauses say everything.
    #[default]
    Ordinary,
    /// Restarts a service, which then reads its settings again.
    Restart,
    /// Runs a command of the user, which can change anything.
    Command,
    /// Runs a command of the user that only reads.
    Query,
    /// Writes a file of the user.
    File,
    /// Sets up packages or a service that the user has chosen.
    Setup,
    /// Fails unless its argument holds. No step can change this.
    Condition,
    /// Changes objects of the cluster. Its check can read anything.
    Object,
    /// Restores etcd from a snapshot.
    Restore,
    /// Evicts the pods of its node.
    Drain,
    /// Waits for a fixed time.
    Soak,
    /// Waits until something is healthy. It runs even if nothing that it follows has changed.
    Wait,
    /// Checks before the run whether drains can succeed.
    DrainCheck,
    /// Waits for the workloads of its node. The planner adds the one of the standard library after each drained node.
    Recovery,
    /// Tests its node. The planner adds the one of the standard library before a changed node returns to service.
    NodeTest,
    /// Records that the `before` of an attachment begins to change something. The planner adds the one of the standard library.
    AttachmentBegin,
    /// Removes this record at the end of the `after`. If it has work before the run, an earlier run has left the `after` unfinished.
    AttachmentEnd,
    /// Returns what earlier runs have taken from its node. The planner adds each `after` that they can have left unfinished.
    Release,
}

/// The things that a verb reads or changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Effect {
    /// Reads only.
    #[default]
    Reads,
    /// Changes its node, which stays in service.
    ChangesNode,
    /// Takes its node out of service.
    DisruptsNode,
    /// Changes an object of the whole cluster.
    ChangesCluster,
    /// Changes something on the machine where kup runs.
    ChangesHere,
    /// Decides how the run continues. Allowed only in handlers.
    Decides,
}

/// A fact that verbs need, ensure, follow or end, for example `drained(node)`.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The name of the fact.
    pub fact: String,
    /// The parameters of the task that the fact is about.
    pub of: Vec<Expr>,
    /// The condition on the arguments under which the claim applies.
    pub when: Option<Expr>,
}

/// How the change of a verb is undone.
#[derive(Clone, Debug, Default)]
pub enum UndoClass {
    /// There is nothing to undo: it is safe to leave the change in place and to make it again.
    #[default]
    Repeatable,
    /// The action undoes its own change: `undo itself`.
    Itself,
    /// Another verb undoes the change: `undo uncordon node`.
    By(Box<Step>),
    /// The change cannot be undone, for the given reason: `undo none "reason"`.
    OneWay(String),
}
