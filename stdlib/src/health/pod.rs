//! Explains why a pod is not Ready: its image cannot be pulled, its container crashed, it gets no network, or no node can run it.

use engine::problem::Reason;
use k8s_openapi::api::core::v1::{ContainerStatus, Event, Pod};
use kube::api::{Api, ListParams};
use runtime::failed_read::OrLog;

use super::{HealthProblem, since};
use crate::api;

/// The maximum length of a quoted kubelet message.
const LONGEST_MESSAGE: usize = 200;

/// The reasons that a kubelet reports while it creates a container. They are normal, unless they last long.
pub(crate) const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The reasons that a kubelet reports if it cannot get an image.
pub(super) const NO_IMAGE: [&str; 4] =
    ["ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ErrImageNeverPull"];

/// The reasons of events about a pod that gets no sandbox. The network of a pod belongs to its sandbox.
/// kubernetes:pkg/kubelet/events/event.go
const NO_SANDBOX: [&str; 2] = ["FailedCreatePodSandBox", "NetworkNotReady"];

/// Returns why a pod is not Ready, as far as its status shows it.
pub(crate) type ExplainPod = fn(&Pod) -> HealthProblem;

/// Returns why a pod is not Ready.
pub(crate) fn not_ready(pod: &Pod) -> HealthProblem {
    unfit(pod, api::name(&pod.metadata), "")
}

/// Returns whether all containers of the pod are running.
pub(crate) fn runs(pod: &Pod) -> bool {
    !api::statuses(pod).is_empty() && api::statuses(pod).iter().all(is_running)
}

/// Returns whether a container is running.
pub(crate) fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|state| state.running.is_some())
}

/// Returns why a pod is not Ready, and since when. The text includes the namespace and the node.
pub(crate) fn not_ready_anywhere(pod: &Pod) -> HealthProblem {
    let on = api::node_name(pod).map(|node| format!(" on {node}")).unwrap_or_default();
    let since = since(api::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref()));
    unfit(pod, &format!("pod {}{on}", api::full_name(&pod.metadata)), &since)
}

/// Returns the events of a pod. They say why the kubelet cannot create its containers, which its status does not. They only explain
/// a problem, so errors are ignored.
pub(crate) async fn events(kube: &kube::Client, pod: &Pod) -> Vec<Event> {
    let (Some(namespace), Some(uid)) = (&pod.metadata.namespace, &pod.metadata.uid) else {
        return Vec::new();
    };
    let events = Api::<Event>::namespaced(kube.clone(), namespace);
    let of_pod = ListParams::default().fields(&format!("involvedObject.uid={uid}"));
    api::list("list the events of a pod", &events, of_pod).await.or_log().unwrap_or_default()
}

/// Returns the causes in the last event of a pod, if it is a warning.
pub(crate) fn last_warning(events: &[Event]) -> Reason {
    let Some(warning) = current_warning(events) else { return Reason::default() };
    match network_error(warning) {
        Some(error) => Reason::from("the CNI plugin on its node is failing").because(short(error)),
        None => short(without_preamble(warning.message.as_deref().unwrap_or_default())).into(),
    }
}

/// Returns the last warning about a running pod, usually the output of its readiness probe. Warnings from before the start of its
/// containers are about solved problems.
pub(super) fn warning_since_start(pod: &Pod, events: &[Event]) -> Option<String> {
    let start =
        |status: &ContainerStatus| Some(status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?.0);
    let started = api::statuses(pod).iter().filter_map(start).min();
    let time = |event: &Event| event.last_timestamp.as_ref().map(|time| time.0);
    let warnings =
        events.iter().filter(|event| event.type_.as_deref() == Some("Warning") && time(event) >= started);
    let message = warnings.max_by_key(|event| time(event))?.message.as_deref()?.trim();

    // A probe can log other lines before or after its result.
    let lines: Vec<&str> = message.lines().collect();
    Some(match lines[..] {
        [first, .., last] => format!("{} ... {}", short(first), short(last)),
        _ => short(message),
    })
}

/// Returns the error of the runtime in a message of the kubelet, so that its cause fits into a short quote.
fn without_preamble(message: &str) -> &str {
    let is_of_sandbox = message.starts_with("Failed to create pod sandbox");
    message.split_once(" desc = ").filter(|_| is_of_sandbox).map_or(message, |(_, error)| error)
}

/// Returns whether the last event of a pod says that it gets no network.
pub(super) fn lacks_network(events: &[Event]) -> bool {
    current_warning(events).and_then(network_error).is_some()
}

/// Returns whether the last event of a pod says that the runtime cannot create its sandbox.
pub(super) fn lacks_sandbox(events: &[Event]) -> bool {
    current_warning(events).is_some_and(|event| event.reason.as_deref() == Some("FailedCreatePodSandBox"))
}

/// Returns the last event, if it is a warning. The problem of an earlier warning may be gone.
fn current_warning(events: &[Event]) -> Option<&Event> {
    // The kubelet also reports `SandboxChanged` after each failure. The events of the scheduler do not have this time.
    let others = events.iter().filter(|event| event.reason.as_deref() != Some("SandboxChanged"));
    let timed = others.filter_map(|event| Some((event.last_timestamp.as_ref()?.0, event)));
    let (_, last) = timed.max_by_key(|(time, _)| *time)?;
    (last.type_.as_deref() == Some("Warning")).then_some(last)
}

/// Returns the error of the network plugin in an event. It comes after the ID of the sandbox, which is very long.
fn network_error(event: &Event) -> Option<&str> {
    let (_, rest) = event.message.as_deref()?.split_once(" network ")?;
    let (_, error) = rest.split_once(": ")?;
    NO_SANDBOX.contains(&event.reason.as_deref()?).then_some(error)
}

fn unfit(pod: &Pod, name: &str, since: &str) -> HealthProblem {
    if api::is_ready(pod) {
        return None;
    }
    if pod.metadata.deletion_timestamp.is_some() {
        return Some(format!("{name} is being replaced").into());
    }
    let reason = waiting(pod).map(|reason| format!(" ({reason})")).unwrap_or_default();
    Some(Reason::from(format!("{name} is not Ready{since}{reason}")).because(causes(pod)))
}

/// Returns why a container of the pod is waiting, e.g. `CrashLoopBackOff`. The pod's phase does not
/// show it: a pod in a crash loop is `Running`.
pub(crate) fn waiting(pod: &Pod) -> Option<&str> {
    waiting_container(pod).map(|(reason, _)| reason)
}

/// Returns whether a container of the pod has been restarted, or waits for anything else than its creation.
pub(crate) fn has_failed(pod: &Pod) -> bool {
    containers(pod).any(|container| container.restart_count > 0)
        || waiting(pod).is_some_and(|reason| !STARTING.contains(&reason))
}

/// Returns the first container that waits, with the reason.
pub(super) fn waiting_container(pod: &Pod) -> Option<(&str, &ContainerStatus)> {
    containers(pod).find_map(|container| {
        Some((container.state.as_ref()?.waiting.as_ref()?.reason.as_deref()?, container))
    })
}

/// Returns the causes for a pod that is not Ready, the most direct one first.
pub(crate) fn causes(pod: &Pod) -> Reason {
    if let Some(why) = unschedulable(pod) {
        return why.into();
    }
    let told = containers(pod).find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref()?;
        let message = waiting.message.as_deref().map(short).filter(|message| !message.is_empty());
        Some(match reason {
            _ if STARTING.contains(&reason) => Reason::default(),
            _ if NO_IMAGE.contains(&reason) => {
                let image = format!("image {} cannot be pulled", container.image);
                [Some(image), message].into_iter().flatten().collect()
            }
            "CrashLoopBackOff" => crashed(container).into_iter().collect(),
            _ => message.into_iter().collect(),
        })
    });
    told.unwrap_or_default()
}

/// Returns why the scheduler finds no node for a pod.
pub(crate) fn unschedulable(pod: &Pod) -> Option<String> {
    let placed = api::condition(pod, "PodScheduled").filter(|placed| placed.status == "False")?;
    let why = placed.message.as_deref().map(short).unwrap_or_default();
    Some(if why.is_empty() {
        "it is unschedulable".to_string()
    } else {
        format!("it is unschedulable: {why}")
    })
}

/// Returns how a container last ended.
fn crashed(container: &ContainerStatus) -> Option<String> {
    let ended = container.last_state.as_ref()?.terminated.as_ref()?;
    let reason = ended.reason.as_deref().filter(|reason| *reason != "Error");
    let reason = reason.map(|reason| format!(" ({reason})")).unwrap_or_default();
    Some(format!("container {} exited with code {}{reason}", container.name, ended.exit_code))
}

fn containers(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let init = pod.status.iter().flat_map(|status| &status.init_container_statuses).flatten();
    init.chain(api::statuses(pod))
}

/// Returns the first line of a message, shortened to the maximum length.
fn short(message: &str) -> String {
    message.lines().next().unwrap_or_default().chars().take(LONGEST_MESSAGE).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn pod(status: Json) -> Pod {
        let pod = json!({
            "metadata": { "name": "db-0", "namespace": "shop" },
            "spec": { "nodeName": "w2", "containers": [] },
            "status": status,
        });
        serde_json::from_value(pod).unwrap()
    }

    fn container(state: Json) -> Json {
        json!([{ "name": "db", "image": "shop/db:13", "imageID": "", "ready": false, "restartCount": 7, "state": state,
            "lastState": { "terminated": { "exitCode": 137, "reason": "OOMKilled" } } }])
    }

    fn waits(reason: &str, message: &str) -> String {
        let state = json!({ "waiting": { "reason": reason, "message": message } });
        not_ready(&pod(json!({ "containerStatuses": container(state) }))).unwrap().to_string()
    }

    #[test]
    fn explains_why_a_pod_is_not_ready() {
        assert_eq!(
            waits("ImagePullBackOff", "Back-off pulling image \"shop/db:13\": 403 Forbidden\nmore"),
            "db-0 is not Ready (ImagePullBackOff) <- image shop/db:13 cannot be pulled <- Back-off pulling image \"shop/db:13\": 403 Forbidden"
        );
        assert_eq!(
            waits("CrashLoopBackOff", "back-off 5m0s"),
            "db-0 is not Ready (CrashLoopBackOff) <- container db exited with code 137 (OOMKilled)"
        );
        assert_eq!(
            waits("CreateContainerConfigError", "secret \"db\" not found"),
            "db-0 is not Ready (CreateContainerConfigError) <- secret \"db\" not found"
        );
        assert_eq!(waits("ContainerCreating", ""), "db-0 is not Ready (ContainerCreating)");
        let condition =
            json!([{ "type": "PodScheduled", "status": "False", "message": "0/3 nodes are available" }]);
        let pending = pod(json!({ "conditions": condition }));
        assert_eq!(
            not_ready(&pending).unwrap(),
            "db-0 is not Ready <- it is unschedulable: 0/3 nodes are available"
        );
    }

    #[test]
    fn the_last_event_explains_why_no_container_is_created() {
        let event = |seconds: u32, kind: &str, reason: &str, message: &str| {
            json!({ "metadata": {}, "involvedObject": {}, "type": kind, "reason": reason, "message": message,
                "lastTimestamp": format!("2026-11-21T09:12:{seconds}Z") })
        };
        let causes = |events: &[Json]| {
            let events: Vec<Event> =
                events.iter().map(|event| serde_json::from_value(event.clone()).unwrap()).collect();
            last_warning(&events).to_string()
        };
        let network = "the CNI plugin on its node is failing";
        let id = "3a59c4c17814dcbc0064b39d39c8c893bf4e5b5d423b44ef74d6742021c90f75";
        let failed = "Failed to create pod sandbox: rpc error: code = Unknown desc = failed to";
        for (reason, message, error) in [
            (
                "FailedCreatePodSandBox",
                format!(
                    "{failed} setup network for sandbox \"{id}\": plugin type=\"calico\" failed (add): Unauthorized"
                ),
                "plugin type=\"calico\" failed (add): Unauthorized",
            ),
            (
                "FailedCreatePodSandBox",
                format!(
                    "{failed} create pod network sandbox k8s_db-0_shop_u-1_0({id}): error adding pod to CNI network"
                ),
                "error adding pod to CNI network",
            ),
            (
                "NetworkNotReady",
                "network is not ready: container runtime network not ready: cni plugin not initialized"
                    .to_string(),
                "cni plugin not initialized",
            ),
        ] {
            let events = [
                event(10, "Warning", reason, &message),
                event(
                    11,
                    "Normal",
                    "SandboxChanged",
                    "Pod sandbox changed, it will be killed and re-created.",
                ),
            ];
            assert_eq!(causes(&events), format!("{network} <- {error}"));
        }
        let volume = event(12, "Warning", "FailedMount", "secret \"db\" not found");
        assert_eq!(causes(std::slice::from_ref(&volume)), "secret \"db\" not found");
        assert_eq!(causes(&[event(13, "Normal", "Pulling", "Pulling image \"db:1\""), volume]), "");
        let mut scheduler = event(10, "Warning", "FailedScheduling", "0/3 nodes are available");
        scheduler["lastTimestamp"] = Json::Null;
        assert_eq!(causes(&[scheduler]), "");
    }

    #[test]
    fn shows_the_node_and_the_time() {
        let since =
            json!([{ "type": "Ready", "status": "False", "lastTransitionTime": "2026-11-21T09:12:31Z" }]);
        assert_eq!(
            not_ready_anywhere(&pod(json!({ "conditions": since }))).unwrap(),
            "pod shop/db-0 on w2 is not Ready since 2026-11-21 09:12 UTC"
        );
    }
}
