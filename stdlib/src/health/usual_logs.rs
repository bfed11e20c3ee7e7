//! The logs that explain most failures. A step that only waits often cannot tell which component holds it up.

use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use runtime::failed_read::OrLog;
use runtime::logs::NodeLog;
use runtime::session::Session;

use crate::api;
use crate::host::{Host, pod_log, rancher, runtimes, unit_log};
use crate::verb::Result;

/// How many pod logs a failure gets. A broken DaemonSet has the same one on every node.
const MAX_PODS: usize = 5;

/// The API may be down, and the last screen waits for the logs.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the logs of the crashed pods in `kube-system`, and the journals of a node's container runtime and kubelet.
pub(crate) fn find<'a>(session: &'a Session, node: Option<&'a str>) -> BoxFuture<'a, Vec<NodeLog>> {
    Box::pin(async move {
        let crashed = tokio::time::timeout(TIMEOUT, of_crashed_pods(session)).await;
        let mut logs = crashed.or_log().and_then(|logs| logs.or_log()).unwrap_or_default();

        if let Some(node) = node.and_then(|name| session.inventory.nodes.get(name)) {
            let host = Host::on(&session.ports, node);
            if host.has_systemd() && !node.outside_cluster {
                let units = runtimes::units(node).into_iter().take(1).chain([rancher::kubelet_unit(&host)]);
                logs.extend(units.map(|unit| unit_log::recent_journal(&node.name, unit)));
            }
        }
        logs
    })
}

async fn of_crashed_pods(session: &Session) -> Result<Vec<NodeLog>> {
    let Some(kube) = &session.ports.kube else { return Ok(Vec::new()) };
    let (of_control_plane, others) =
        futures::try_join!(api::static_pods(kube), api::other_system_pods(kube))?;

    let mut logs = Vec::new();
    for pod in of_control_plane.iter().chain(others.iter()).filter(|pod| has_crashed(pod)) {
        let node = api::node_name(pod).and_then(|name| session.inventory.nodes.get(name));
        if let Some(host) = node.map(|node| Host::on(&session.ports, node)).filter(Host::has_systemd) {
            logs.push(pod_log::node_log(&host, api::SYSTEM, api::name(&pod.metadata)));
        }
    }
    logs.truncate(MAX_PODS);
    Ok(logs)
}

fn has_crashed(pod: &Pod) -> bool {
    let Some(status) = pod.status.as_ref().filter(|_| !api::is_ready(pod)) else { return false };
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.any(|container| !container.ready && container.restart_count > 0)
}
