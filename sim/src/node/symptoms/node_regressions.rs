//! F69 to F73: a node loses something when its kubelet starts the next time, as after an upgrade or a boot. It stays Ready, and so
//! do its pods.

use std::time::Duration;

use crate::world::{FaultKind, Node};

const KINDS: [FaultKind; 5] = [
    FaultKind::Firewall,
    FaultKind::BrokenRuntime,
    FaultKind::OpenFiles,
    FaultKind::LostMount,
    FaultKind::FailedService,
];

/// Lets these faults of a node begin.
pub(crate) fn begin(node: &mut Node, now: Duration) {
    for kind in KINDS {
        node.fault_begins(kind, now);
    }
}

/// Returns whether one of these faults has begun on a node.
pub(crate) fn has(node: &Node, kind: FaultKind) -> bool {
    node.faults.iter().any(|fault| fault.kind == kind && fault.since.is_some())
}
