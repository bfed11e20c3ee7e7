//! Holds a kubeadm step while one of its static pods crashes. kubeadm only waits for the Running phase, which includes
//! CrashLoopBackOff, and the next step would drain the node without a scheduler.
//! kubernetes/kubernetes: cmd/kubeadm/app/util/apiclient/wait.go, `WaitForPodsWithLabel`.
//!
//! The first probe comes after 10 to 20 seconds, so only a pod that has restarted must become Ready.

use std::time::Duration;

use dsl::value::Value;
use engine::problem::{Failure, Reason};
use k8s_openapi::api::core::v1::Pod;
use runtime::action::{Context, Progress};
use serde::{Deserialize, Serialize};

use crate::components::etcd::member::MANIFESTS;
use crate::health::{pod, unready_pod};
use crate::host::{Host, pod_log};
use crate::verb::{Result, duration_value, next_poll, pending};
use crate::{api, handle};

/// The seconds in which the kubelet reports a component that exits on startup.
const SETTLE: u64 = 3;

/// The seconds after which an unexplained crash fails the step. The kubelet delays a restart by up to five minutes.
const LONGEST: u64 = 6 * 60;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// When kubeadm succeeded, in seconds since the Unix epoch.
    upgraded_at: Option<u64>,
}

/// Returns whether kubeadm has succeeded, so that the step only waits for its pods.
pub(super) fn are_awaited(handle: &Value) -> Result<bool> {
    Ok(handle::read::<Handle>(handle)?.upgraded_at.is_some())
}

/// Ends the step with `result` unless a pod is new or crashing.
pub(super) async fn poll(cx: &Context, host: &Host, handle: &Value, result: Value) -> Result<Progress> {
    if !host.is_control_plane() {
        return Ok(Progress::Done(result));
    }
    let now = cx.ports.clock.wall().as_secs();
    let since = handle::read::<Handle>(handle)?.upgraded_at.unwrap_or(now);
    let handle = handle::add(handle, &Handle { upgraded_at: Some(since) });
    let wait = |reason: Reason| Ok(pending(&handle, reason, next_poll(cx, POLL_INTERVAL)));

    // A failed attempt would run kubeadm again.
    let pods = match api::static_pods(&api::client(&cx.ports)?).await {
        Ok(pods) => pods,
        Err(failure) => return wait(failure.reason()),
    };
    let own = pods.iter().filter(|pod| api::node_name(pod) == Some(host.name.as_str()) && is_of_kubeadm(pod));
    let unready = Vec::from_iter(own.filter(|pod| !api::is_ready(pod)));

    let Some(crashed) = unready.iter().find(|one| pod::has_failed(one) || !pod::runs(one)) else {
        if unready.is_empty() || now >= since + SETTLE {
            return Ok(Progress::Done(result));
        }
        return wait("checking that the new static pods stay up".into());
    };

    // The executor ends the wait early if this verdict says that a restart cannot help.
    let component = api::component(crashed).unwrap_or_default();
    let cause =
        unready_pod::unready(cx, crashed).await.unwrap_or_default().advising(hint(host, component).into());
    let mut reason = Reason::from(format!("waiting for the new {component}")).because(cause);
    if now < since + LONGEST {
        return wait(reason);
    }
    if pod::waiting(crashed).is_none() {
        reason = reason.because(pod_log::of_component(host, component).await);
    }
    Err(Failure::last(format!("gave up after {}", duration_value(Duration::from_secs(LONGEST))))
        .waiting_for(&reason))
}

fn is_of_kubeadm(pod: &Pod) -> bool {
    api::component(pod).is_some_and(|name| name == "etcd" || super::VERSIONED.contains(&name))
}

/// kubeadm cannot repair the manifest, because its preflight Job needs a working control plane.
fn hint(host: &Host, component: &str) -> String {
    format!(
        "check `kubectl -n kube-system logs {component}-{node}`, and fix the cause before you resume. If it is a flag, correct it in \
         {MANIFESTS}/{component}.yaml on {node}, and also in the ClusterConfiguration or your patches. The previous manifest is \
         under /etc/kubernetes/tmp",
        node = host.name
    )
}
