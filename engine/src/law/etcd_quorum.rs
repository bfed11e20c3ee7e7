//! Protects etcd's quorum during a run, as the law `one-control-plane-at-a-time`. A server is a control plane node, or an etcd host.
//! A step may take one away only if all others work, or if it repairs the server with the worst problem.

use std::cmp::Reverse;

use dsl::program::Effect;

use super::live::{LawConflict, LiveCluster};
use super::{Law, interrupted, is_command};
use crate::claim::ClaimName;
use crate::inventory::{Inventory, Node};
use crate::plan::service::{kept_out, rotated_out, started, stopped, taken_out};
use crate::plan::{Plan, Step, Undo};
use crate::problem::{Reason, RootCause};

/// Why a server is out of service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerProblem {
    /// How much of the server is out of service.
    pub severity: ServerSeverity,
    /// The problem with its causes, for example `cp2 is not ready`.
    pub reason: Reason,
}

impl ServerProblem {
    /// Creates a problem.
    pub fn new(severity: ServerSeverity, reason: impl Into<Reason>) -> ServerProblem {
        ServerProblem { severity, reason: reason.into() }
    }
}

/// How much of a server is out of service, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServerSeverity {
    /// The node is not ready, but its API server and its member of etcd may work.
    Node,
    /// The API server is not ready.
    ApiServer,
    /// kup got no answer that it can trust. The server may work or not.
    Unknown,
    /// The member runs, but etcd as a whole does not work: it has no quorum, or it has an alarm.
    Etcd,
    /// The member does not count for the quorum.
    Member,
}

/// Returns whether a node is a server.
pub fn is_server(node: &Node) -> bool {
    node.control_plane || node.etcd
}

/// Returns the node that a step takes out of service or out of etcd. A start of static pods only returns a node to service.
pub(super) fn taken_away(step: &Step) -> Option<&str> {
    let node = taken_out(step).or_else(|| ClaimName::Left.subject_in(&step.ensures));
    node.filter(|_| started(step).is_none() && !step.allows(Law::OneControlPlaneAtATime))
}

/// Returns the node for which a step runs a command of the user, or writes the manifest of a static pod. A local command can
/// switch off the node of its lane.
pub(super) fn commanded(step: &Step) -> Option<&str> {
    let is_verb = step.effect == Effect::DisruptsNode || taken_away(step).is_some();
    let of_lane = ClaimName::Changed.subject_in(&step.ensures).filter(|_| is_command(step));
    interrupted(step).or(of_lane).filter(|_| !is_verb && !step.allows(Law::OneControlPlaneAtATime))
}

/// Returns the node that a verb interrupts when it undoes its own step. The undo of a drain, of a stop or of `leave
/// service` only returns the node to service.
pub(super) fn interrupted_by_undo(step: &Step) -> Option<&str> {
    let returns_node = kept_out(step).or(stopped(step)).or(rotated_out(step)).is_some();
    // The files that a command keeps can interrupt as much as the command. Old plans have no claims for an undo block.
    let restores_files = is_command(step)
        && step.undo.steps().iter().any(|undo| undo.node == step.node)
        && step.undo_block().iter().all(|undo| undo.can_change() && interrupted(undo).is_none());
    let counts = (step.undo == Undo::Itself || restores_files)
        && !returns_node
        && !step.allows(Law::OneControlPlaneAtATime);
    // The undo of an installation starts the old kubelet, which restarts the static pods.
    interrupted(step).or(ClaimName::KubeletInstalled.subject_in(&step.ensures)).filter(|_| counts)
}

/// Returns whether a plan has a step that can take a server away, and must first ask the others.
pub fn takes_server_away(plan: &Plan, inventory: &Inventory) -> bool {
    let wanted = plan.steps.iter().filter(|step| step.work.is_wanted());
    let mut nodes = wanted.filter_map(|step| taken_away(step).or_else(|| commanded(step)));
    nodes.any(|node| inventory.nodes.get(node).is_some_and(is_server))
}

/// The rule for etcd's quorum. Returns the conflict of a step on a server with another server that is out of service.
pub(super) fn etcd_quorum_conflict(
    step: &Step,
    node: &str,
    cluster: &LiveCluster,
    is_ignored: &dyn Fn(&str) -> bool,
) -> Option<LawConflict> {
    let own = cluster.servers().find(|server| server.node == node)?;
    // How much this server has lost already. `None` is less than any problem.
    let lost = own.problem.as_ref().map(|problem| problem.severity).filter(|severity| match severity {
        ServerSeverity::Node | ServerSeverity::ApiServer | ServerSeverity::Member => true,
        // This server may be one that still works.
        ServerSeverity::Unknown => false,
        // Only commands of the user can repair etcd as a whole.
        ServerSeverity::Etcd => commanded(step).is_some(),
    });

    let others =
        cluster.servers().filter(|other| other.node != node && !cluster.stopped.contains(&other.node));
    let problems = others.filter_map(|other| Some((&other.node, other.problem.as_ref()?)));
    // A server that has lost at least as much as the others can be repaired.
    let worse = problems.filter(|(other, problem)| Some(problem.severity) > lost && !is_ignored(other));
    // Report the worst problem, and the first one among equals.
    let (other, problem) = worse.min_by_key(|(_, problem)| Reverse(problem.severity))?;

    let fix = format!("repair {other}, then run `kup resume`");
    Some(LawConflict::new(
        Law::OneControlPlaneAtATime,
        problem.reason.clone().blaming(RootCause::node(other)),
        fix,
    ))
}

/// Returns the conflict of a step on a server if kup could not ask the others at all.
pub(crate) fn unanswered() -> LawConflict {
    let fix = "check connectivity with `kup run std/validate`, then run `kup resume`".to_string();
    LawConflict::new(Law::OneControlPlaneAtATime, "the other control plane nodes did not respond", fix)
}
