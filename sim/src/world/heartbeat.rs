//! What a kubelet has last reported to the API.

use std::time::Duration;

use super::node::Node;

/// The last state of a kubelet that the API knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// Since when the kubelet has been reporting.
    pub(crate) since: Duration,
    /// When the kubelet stopped reporting. `None` while it reports.
    pub(crate) silent: Option<Duration>,
    pub(crate) version: String,
    pub(crate) boot: String,
    /// When the kubelet process started.
    pub(crate) process: Duration,
}

impl Heartbeat {
    pub(crate) fn of(node: &Node, now: Duration, silent: Option<Duration>) -> Heartbeat {
        Heartbeat {
            since: now,
            silent,
            version: node.kubelet_running.clone(),
            boot: node.boot_id.clone(),
            process: node.kubelet_since,
        }
    }
}
