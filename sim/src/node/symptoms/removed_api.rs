//! F33: a client uses an API that a later minor version removes.

use indoc::formatdoc;

use crate::release::removed::{RemovedApi, next_api};
use crate::world::{FaultKind, Node, World};

/// Returns the deprecated API that a client of the node's apiserver uses.
pub(crate) fn used_api(node: &mut Node, minor: u32) -> Option<RemovedApi> {
    if node.fault_occurs(FaultKind::RemovedApi) { next_api(minor) } else { None }
}

/// Returns the metrics of the apiserver on a node.
pub(crate) fn metrics(world: &mut World, node: &str) -> String {
    // The apiserver has been running for 90 days when the simulation starts.
    let since = world.clock.wall().as_secs() - world.now().as_secs() - 90 * 24 * 3600;
    let minor = world.shape.minor();
    let used = world.nodes.get_mut(node).and_then(|node| used_api(node, minor));
    let metric = used.map(deprecated_api_metric).unwrap_or_default();
    format!("{metric}process_start_time_seconds {since}\n")
}

fn deprecated_api_metric(RemovedApi { group, version, resource, removed }: RemovedApi) -> String {
    formatdoc! {r#"
        # HELP apiserver_requested_deprecated_apis [STABLE] Gauge of deprecated APIs that have been requested, broken out by API group, version, resource, subresource, and removed_release.
        # TYPE apiserver_requested_deprecated_apis gauge
        apiserver_requested_deprecated_apis{{group="{group}",removed_release="{removed}",resource="{resource}",subresource="",version="{version}"}} 1
    "#}
}
