//! F33: a client uses an API that a later minor version removes.

use crate::release::removed::{RemovedApi, next_api};
use crate::world::{FaultKind, Node};

/// Returns the deprecated API that a client of the node's apiserver uses.
pub(crate) fn used_api(node: &mut Node, minor: u32) -> Option<RemovedApi> {
    if node.fault_occurs(FaultKind::RemovedApi) { next_api(minor) } else { None }
}
