//! Health checks for a node, the control plane and the whole cluster. The Ready condition alone is not enough:
//! a node is Ready one second after its kubelet restarts, when its static pods are still about to restart.

use std::collections::BTreeMap;

use engine::problem::{Reason, RootCause};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use runtime::action::Context;
use runtime::api_time;
use runtime::port::Ports;

use crate::api;
use crate::verb::{HealthProblem, Result, timestamp};

pub(crate) mod addons;
pub(crate) mod address;
pub(crate) mod cluster;
pub(crate) mod control_plane;
pub mod etcd;
pub(crate) mod heartbeat;
pub(crate) mod kubelet_service;
pub mod lost_node;
pub(crate) mod manifests;
pub(crate) mod node;
pub(crate) mod pod;
pub(crate) mod probe;
pub(crate) mod rollout;
pub(crate) mod servers;
pub(crate) mod unready_pod;
pub(crate) mod usual_logs;

/// An identifier for the current start of each static pod, by pod name. If it changes between two
/// checks, the pod has restarted, even if it is Ready again.
pub(crate) type PodStarts = BTreeMap<String, String>;

/// Asks whether the API is ready, and for the server's time. kup compares leases with the server's
/// time if it is known, because the local clock may be wrong.
async fn ready(ports: &Ports, kube: &kube::Client) -> Result<(HealthProblem, Timestamp)> {
    let readiness = api::readyz(kube).await?;
    let finding = (!readiness.ok).then(|| {
        Reason::from(format!("the API server is not ready: {}", readiness.text)).blaming(RootCause::cluster())
    });
    Ok((finding, readiness.date.unwrap_or_else(|| timestamp(ports.clock.wall()))))
}

/// Returns the time of a condition's last change, as the end of a sentence; empty if it is unknown.
pub(crate) fn since(time: Option<&Time>) -> String {
    time.map(|time| format!(" since {}", time.0.strftime("%Y-%m-%d %H:%M UTC"))).unwrap_or_default()
}

/// Returns whether a lease was renewed within the given number of seconds.
fn renewed(lease: Option<&Lease>, now: Timestamp, within: i64) -> bool {
    let time = lease.and_then(|lease| lease.spec.as_ref()?.renew_time.as_ref());
    time.is_some_and(|time| api_time::convert(time.0) + SignedDuration::from_secs(within) >= now)
}

/// Returns a finding if a static pod has restarted since the last check, and stores its current start.
fn restarted(pod: &Pod, starts: &mut PodStarts) -> HealthProblem {
    let name = api::name(&pod.metadata);
    let restarts: i32 = api::statuses(pod).iter().map(|status| status.restart_count).sum();
    let mark = format!("{}/{restarts}", pod.metadata.uid.as_deref().unwrap_or_default());
    note_start(starts, name.to_string(), mark).then(|| format!("{name} has just restarted").into())
}

/// Stores the current start of a pod or a container. Returns whether it is another one than at the last check.
fn note_start(starts: &mut PodStarts, name: String, start: String) -> bool {
    starts.insert(name, start.clone()).is_some_and(|last| last != start)
}

/// Returns whether a pod is on a node that the run leaves out.
pub(crate) fn is_excluded(cx: &Context, pod: &Pod) -> bool {
    api::node_name(pod).is_some_and(|node| cx.inventory.excluded.iter().any(|excluded| excluded == node))
}
