//! Replaces the manifest of a static pod, and waits until the kubelet runs the pod with the new manifest.

use std::time::Duration;

use engine::problem::Failure;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;

use crate::components::etcd::member::MANIFESTS;
use crate::host::{Host, log_cause, pod_log};
use crate::kubeadm::upgrade::{self, ControlPlanePod};
use crate::verb::{Result, timestamp};
use crate::{api, health};

/// A temporary file on the same file system as the manifests. It is outside their folder, so that the kubelet does not run it.
pub(super) const ASIDE: &str = "/etc/kubernetes/kup-manifest.yaml";

/// How often a pod is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a static pod may take to become Ready. `kubeadm upgrade` has the same limit (`upgradeManifests`).
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// After this time, kup reads the log of a pod that is not Ready.
const USUAL_START: Duration = Duration::from_secs(60);

/// Returns the path of the manifest of a component.
pub(crate) fn path(name: &str) -> String {
    format!("{MANIFESTS}/{name}.yaml")
}

/// Reads the manifest of a component. Fails if there is none.
pub(super) async fn read(host: &Host, name: &str) -> Result<String> {
    host.read(&path(name)).await?.ok_or_else(|| {
        Failure::last(format!("{} has no {name} manifest", host.name))
            .with_hint(format!("check {MANIFESTS} on that node"))
    })
}

/// Replaces the manifest of a component. Returns whether it was different.
pub(super) async fn replace(host: &Host, name: &str, text: &str) -> Result<bool> {
    if host.read(&path(name)).await?.as_deref() == Some(text) {
        return Ok(false);
    }
    host.write(ASIDE, text, 0o600).await?;
    host.ask(Command::change(["mv", "-f", "-T", ASIDE, &path(name)])).await.map(|_| true)
}

/// Returns what a step still waits for, or `None` if the API shows the pod as new and Ready. `new` describes the new pod.
pub(super) async fn missing(
    cx: &Context,
    host: &Host,
    name: &str,
    new: &str,
    is_new: impl Fn(&ControlPlanePod) -> bool,
) -> Option<String> {
    let pods = async { upgrade::components(&api::client(&cx.ports)?, &host.name).await };
    match pods.await {
        // The apiserver itself may be restarting.
        Err(failure) => Some(failure.message),
        Ok(pods) => match pods.iter().find(|pod| pod.name == name) {
            None => Some(format!("{} has no {name} pod", host.name)),
            Some(pod) if !is_new(pod) => Some(format!("waiting for the kubelet to start {new}")),
            Some(pod) if !pod.ready => Some(format!("{name} is not Ready")),
            Some(_) => None,
        },
    }
}

/// Returns whether a step must stop waiting for a new pod: its time is over, or it ends with an error that waiting cannot cure.
/// `since` is the time at which its manifest was written, since the Unix epoch.
pub(super) async fn is_overdue(cx: &Context, host: &Host, name: &str, since: Duration) -> bool {
    let waited = cx.ports.clock.wall().saturating_sub(since);
    if waited < USUAL_START || waited > START_TIMEOUT {
        return waited > START_TIMEOUT;
    }

    let log = pod_log::read(host, api::SYSTEM, &format!("{name}-{}", host.name)).await;
    log_cause::fatal_line(&pod_log::since(&log, timestamp(since)))
        .is_some_and(|error| !log_cause::needs_another(error))
}

/// Returns the failure of a pod that is not new and Ready in time. An error in its log is the cause, or else a node that
/// is not Ready: the API then shows an old state of the pod. Otherwise returns `failure`.
pub(super) async fn overdue(cx: &Context, host: &Host, name: &str, failure: Failure) -> Failure {
    let error = pod_log::of_component(host, name).await;
    if !error.is_empty() {
        return failure.because(error);
    }
    let node = async { api::live_node(&api::client(&cx.ports)?, &host.name).await };
    let Some(node) = node.await.or_log() else { return failure };
    let Some(why) = health::node::unfit(&node).filter(|_| !node.is_ready()) else { return failure };
    let since = health::since(node.ready.as_ref().and_then(|ready| ready.last_transition_time.as_ref()));
    let cause = health::node::kubelet_failure(cx, &host.name, format!("{why}{since}")).await;
    // The kubelet may use the apiserver of its own node, which then has to run first.
    let hint = format!(
        "{}; `crictl ps -a --name {name}` on {} shows whether {name} is running",
        cause.hint, host.name
    );
    Failure::last(format!("{name} on {} is not Ready", host.name)).because(cause.reason()).with_hint(hint)
}

/// Waits until the API shows the pod as new and Ready. Fails after some time.
pub(super) async fn wait(
    cx: &Context,
    host: &Host,
    name: &str,
    new: &str,
    is_new: impl Fn(&ControlPlanePod) -> bool,
) -> Result<()> {
    let since = cx.ports.clock.now();
    while let Some(reason) = missing(cx, host, name, new, &is_new).await {
        if cx.ports.clock.now().saturating_sub(since) > START_TIMEOUT {
            let hint = format!("see `journalctl -u kubelet` on {}", host.name);
            return Err(Failure::transient(reason).with_hint(hint));
        }
        cx.ports.clock.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
