//! F03, F04 and F61: the package mirror of a node is old, has moved, or does not respond for a while.

use std::time::Duration;

use crate::release::Release;
use crate::world::{FaultKind, Node, World};

/// How long the mirror answers 503, starting with the first request of the node.
const UNAVAILABLE: Duration = Duration::from_secs(120);

/// Returns whether the node's package repository has a minor version. An old mirror has none above the one
/// that the node runs.
pub(crate) fn has(node: &mut Node, minor: u16) -> bool {
    let running = node.kubelet_minor().unwrap_or(0);
    let is_old = minor > running && node.fault_occurs(FaultKind::OldMirror);
    !is_old && (!Release::all_of(minor).is_empty() || Release::candidate_of(minor).is_some())
}

/// Returns the status with which the mirror refuses all requests now, and its name.
pub(crate) fn refusal(world: &mut World, node: &str) -> Option<(u16, &'static str)> {
    let now = world.now();
    let node = world.nodes.get_mut(node)?;
    if node.fault_occurs(FaultKind::MovedMirror) {
        return Some((403, "Forbidden"));
    }
    (!node.fault_lasts(FaultKind::BusyMirror, now, UNAVAILABLE)?.is_zero())
        .then_some((503, "Service Unavailable"))
}
