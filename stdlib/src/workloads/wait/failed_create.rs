//! Finds out why a controller does not create a pod. There is no pod to show the cause, so it is in the controller's condition
//! `ReplicaFailure`, or in its event `FailedCreate`.

use std::time::Duration;

use engine::problem::{Reason, RootCause};
use kube::api::ListParams;
use runtime::failed_read::OrLog;
use serde_json::Value as Json;

use crate::api;
use crate::verb::timestamp;
use crate::workloads::admission;
use crate::workloads::controller::parts;
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::pod_cache::WorkloadId;

/// A controller retries at least this often, so an older event is about a solved problem.
const EVENT_AGE: Duration = Duration::from_secs(20 * 60);

/// Returns why a workload lacks pods, if its controller reports an error. Otherwise the reason is empty.
pub(crate) async fn failed_create(watch: &WorkloadWatch, index: WorkloadId) -> Reason {
    let (name, owners, mut words) = {
        let state = watch.state();
        let workload = &state.pods.workloads[index];
        let has_surged = workload.living == 1 && workload.available() == 1;
        if workload.living >= workload.size().max(state.need(index)) && !has_surged {
            return Reason::default();
        }
        let owners: Vec<String> = workload.owners.iter().map(|owner| owner.name.clone()).collect();
        let condition = workload.controller.as_ref().and_then(|(controller, _)| controller.failure.clone());
        (state.pods.name(index).to_string(), owners, condition)
    };
    if words.is_none() {
        words = last_failed_create(watch, &name, &owners).await;
    }

    let Some(words) = words else { return Reason::default() };
    let cause = RootCause { waiting_helps: !admission::is_lasting(&words), ..RootCause::workload(name) };
    let hint = "after the fix, the controller can back off for up to 17 minutes before it retries";
    let line: Vec<&str> = words.split_whitespace().collect();
    Reason::from(format!("FailedCreate: {}", line.join(" ")))
        .blaming(cause.everywhere())
        .advising(hint.into())
}

/// The same for the workload of a pod.
pub(crate) async fn failed_create_beside(watch: &WorkloadWatch, uid: &str) -> Reason {
    let index = watch.state().pods.get(uid).map(|pod| pod.workload);
    let Some(index) = index else { return Reason::default() };
    failed_create(watch, index).await
}

async fn last_failed_create(watch: &WorkloadWatch, workload: &str, owners: &[String]) -> Option<String> {
    let (namespace, _, name) = parts(workload);
    let path = format!("/api/v1/namespaces/{namespace}/events");
    let params = ListParams::default().fields("reason=FailedCreate");
    let events = api::objects("list the events", &watch.kube, &path, params).await.or_log()??;

    let oldest = timestamp(watch.wall().saturating_sub(EVENT_AGE)).to_string();
    let is_own = |event: &&Json| {
        let object = event["involvedObject"]["name"].as_str().unwrap_or_default();
        event["reason"] == "FailedCreate"
            && (object == name || owners.iter().any(|owner| owner == object))
            && event["lastTimestamp"].as_str().is_none_or(|time| time >= oldest.as_str())
    };
    let last = events.iter().filter(is_own).max_by_key(|&event| event["lastTimestamp"].as_str())?;
    last["message"].as_str().map(str::to_string)
}
