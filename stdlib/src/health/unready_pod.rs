//! Judges a pod that is not Ready: whether its node or its workload is at fault, and whether waiting can help. It says that waiting
//! cannot help only if the cluster shows why. Errors of its own requests are ignored, because they only leave less evidence.

use std::cmp::Reverse;

use engine::problem::{Reason, RootCause};
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ListParams};
use kube::core::Selector;
use runtime::action::Context;
use runtime::api_time;
use runtime::failed_read::OrLog;
use runtime::session::Session;

use super::pod::{self, ExplainPod, NO_IMAGE, STARTING, not_ready, not_ready_anywhere, waiting};
use super::{cluster, node};
use crate::api::{self, ListSource};
use crate::finding::{NODE_TEST, on_one_node};
use crate::host::{Host, log_cause, pod_log};
use crate::pod_owner::Workload;
use crate::verb::{HealthProblem, timestamp};

/// Most pods have their containers within this number of seconds, and need no explanation.
const USUAL_START: i64 = 15;

/// The words with which a registry says that it does not have an image.
const MISSING_IMAGE: [&str; 2] = ["not found", "manifest unknown"];

/// The words of a pull that is refused, and not only slow or interrupted.
const REFUSED_PULL: [&str; 4] = ["forbidden", "unauthorized", "denied", "x509"];

/// The exit codes of a container that has not failed by itself. The kubelet stops one that is too slow for its probes.
const STOPPED: [i32; 3] = [0, 137, 143];

/// A downgrade of the whole control plane needs a scheduler for its own drains and rollouts.
pub(crate) const SCHEDULER_HINT: &str = "check `kubectl -n kube-system logs -l component=kube-scheduler`; after an upgrade, \
    kubeadm keeps the previous kube-scheduler.yaml in /etc/kubernetes/tmp";

/// Returns why a pod is not Ready, with its causes and its root cause. This sends a few requests.
pub(crate) async fn unready(session: &Session, pod: &Pod) -> HealthProblem {
    Some(not_ready_anywhere(pod)?.because(judge(session, pod).await))
}

/// Finds a pod of a workload that is not Ready, and judges it. Prefers a pod that is stuck to one that is just starting.
pub(crate) async fn find_unready(
    session: &Session,
    namespace: &str,
    selector: &LabelSelector,
    explain: ExplainPod,
) -> HealthProblem {
    let selector = Selector::try_from(selector.clone()).ok()?;
    let pods = Api::<Pod>::namespaced(session.ports.kube.clone()?, namespace);
    let pods =
        api::list("list the pods", &pods, ListParams::default().labels_from(&selector)).await.or_log()?;

    let unfinished = pods.iter().filter(|pod| !api::is_finished(pod));
    let found = unfinished.filter_map(|pod| Some((explain(pod)?, pod)));
    // The longest chain has the most specific cause.
    let (reason, pod) = found.min_by_key(|(reason, _)| Reverse(reason.parts().len()))?;
    Some(reason.because(judge(session, pod).await))
}

/// Adds the details of the pod that a problem is about, if it is one of these. Waits call this at each check, so it
/// sends no request for a pod that only starts.
pub(super) async fn with_verdict(cx: &Context, problem: HealthProblem, pods: &[&Pod]) -> HealthProblem {
    let problem = problem?;
    let is_meant = |pod: &&&Pod| {
        let own = [not_ready(pod), not_ready_anywhere(pod), cluster::stuck(cx, pod)];
        own.iter().flatten().any(|own| problem.parts().ends_with(&own.parts()))
    };
    let Some(pod) = pods.iter().filter(|pod| is_stuck(cx, pod) || stays_unready(cx, pod)).find(is_meant)
    else {
        return Some(problem);
    };
    Some(problem.because(details(cx, pod).await))
}

/// Judges a pod only if it is stuck. A running pod gets its last warning, which does not show who is at fault.
pub(crate) async fn details(session: &Session, pod: &Pod) -> Reason {
    if is_stuck(session, pod) { judge(session, pod).await } else { probe_warning(session, pod).await }
}

/// Returns whether a pod runs, but has not been Ready for longer than a usual start takes.
fn stays_unready(session: &Session, pod: &Pod) -> bool {
    if api::is_ready(pod) || waiting(pod).is_some() || pod.metadata.deletion_timestamp.is_some() {
        return false;
    }
    let now = timestamp(session.ports.clock.wall()).as_second();
    let since = api::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    since.is_none_or(|time| time.0.as_second() + USUAL_START <= now)
}

/// Returns why a running pod stays unready. Only its events show this.
async fn probe_warning(session: &Session, pod: &Pod) -> Reason {
    let Some(kube) = &session.ports.kube else { return Reason::default() };
    if !stays_unready(session, pod) {
        return Reason::default();
    }
    let events = pod::events(kube, pod).await;
    pod::warning_since_start(pod, &events).map(Reason::from).unwrap_or_default()
}

/// Returns whether the containers of a pod do not run, and are not just being created.
pub(crate) fn is_stuck(session: &Session, pod: &Pod) -> bool {
    waiting(pod).is_some_and(|reason| is_overdue(session, pod) || !STARTING.contains(&reason))
}

fn is_overdue(session: &Session, pod: &Pod) -> bool {
    let now = timestamp(session.ports.clock.wall()).as_second();
    pod.metadata.creation_timestamp.as_ref().is_some_and(|time| time.0.as_second() + USUAL_START <= now)
}

/// A working scheduler either binds a pod, or says in a condition why it cannot.
fn is_ignored_by_scheduler(session: &Session, pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    api::node_name(pod).is_none()
        && !conditions.any(|condition| condition.type_ == "PodScheduled")
        && is_overdue(session, pod)
}

/// Returns the root cause of a pod that is not Ready, with the causes that its status does not show.
pub(crate) async fn judge(session: &Session, pod: &Pod) -> Reason {
    if is_ignored_by_scheduler(session, pod) {
        return Reason::from("the scheduler has not tried to schedule it")
            .advising(SCHEDULER_HINT.into())
            .blaming(RootCause::cluster().everywhere());
    }
    let (Some(kube), Some(name)) = (&session.ports.kube, api::node_name(pod)) else {
        return Reason::default().blaming(owner(pod));
    };

    let mut verdict = match pod::waiting_container(pod) {
        Some((reason, _)) if STARTING.contains(&reason) => without_containers(kube, pod, name).await,
        Some((reason, container)) if NO_IMAGE.contains(&reason) => {
            without_image(kube, pod, name, container).await
        }
        Some(("CrashLoopBackOff", container)) => crashing(session, kube, pod, name, container).await,
        Some(("CreateContainerConfigError", _)) => Reason::default().blaming(of_config(pod, name).lasting()),
        Some(_) | None => Reason::default().blaming(owner(pod)),
    };

    let found = api::find_live_node(kube, name).await.or_log().flatten();
    let Some(failed) = found.filter(|found| !found.is_ready()).and_then(|found| node::problem(&found)) else {
        return verdict.because(probe_warning(session, pod).await);
    };
    // The status of a pod is old if its node does not answer.
    let is_down = failed.cause.as_ref().is_some_and(|cause| cause.is_down);
    if is_down || verdict.cause.as_ref().is_none_or(|cause| cause.as_node().is_none()) {
        verdict.cause.clone_from(&failed.cause);
    }
    if verdict.is_empty() { verdict.because(failed) } else { verdict }
}

/// Blames the node of a stuck pod if the user has accepted a regression of that node.
pub(crate) async fn accepted_regression(cx: &Context, pod: &Pod) -> Option<RootCause> {
    let node = api::node_name(pod).filter(|_| is_stuck(cx, pod))?;
    let name = |regression: &str| NODE_TEST.at(&on_one_node(node, regression), "").name();
    if cx.accepted.contains(&name("pod"))
        && pod::lacks_sandbox(&pod::events(cx.ports.kube.as_ref()?, pod).await)
    {
        return Some(RootCause::node(node).lasting());
    }
    cx.accepted.iter().any(|accepted| accepted.starts_with(&name(""))).then(|| RootCause::node(node))
}

/// Returns the workload of a pod. A static pod is a part of its node.
pub(crate) fn owner(pod: &Pod) -> RootCause {
    if let Some(node) = api::node_name(pod).filter(|_| api::is_static(pod)) {
        return RootCause::node(node);
    }

    RootCause::workload(Workload::of(&pod.metadata).to_string())
}

/// Judges a pod whose containers are not created. Without a network its node is at fault, and that lasts unless an agent of the
/// node is still starting.
async fn without_containers(kube: &kube::Client, pod: &Pod, node: &str) -> Reason {
    let events = pod::events(kube, pod).await;
    let causes = pod::last_warning(&events);
    if !pod::lacks_network(&events) {
        // A DaemonSet ran on this node before, and its sandbox does not depend on its image.
        let is_of_node = pod::lacks_sandbox(&events)
            && (api::is_owned_by(pod, "DaemonSet") || other_workload_lacks_sandbox(kube, pod, node).await);
        return causes.blaming(if is_of_node { RootCause::node(node) } else { owner(pod) });
    }

    let is_starting_agent = |other: &Pod| {
        let has_host_network = other.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true));
        let starts = !api::is_ready(other) && waiting(other).is_none_or(|reason| STARTING.contains(&reason));
        api::is_owned_by(other, "DaemonSet") && has_host_network && starts
    };
    match api::pods_of(kube, node, ListSource::Cache).await {
        Ok(others) if !others.iter().any(is_starting_agent) => {
            causes.blaming(RootCause::node(node).lasting())
        }
        Ok(_) | Err(_) => causes.blaming(RootCause::node(node)),
    }
}

/// Returns whether the runtime of a node fails in the same way for the pod of another workload.
async fn other_workload_lacks_sandbox(kube: &kube::Client, pod: &Pod, node: &str) -> bool {
    let pods = api::pods_of(kube, node, ListSource::Cache).await.or_log().unwrap_or_default();
    let is_starting = |other: &Pod| waiting(other).is_some_and(|reason| STARTING.contains(&reason));
    let Some(other) = pods.iter().find(|other| is_starting(other) && owner(other) != owner(pod)) else {
        return false;
    };
    pod::lacks_sandbox(&pod::events(kube, other).await)
}

/// Judges a pod whose image cannot be pulled. Its node is at fault if the image exists, and no other node has this trouble with the
/// registry.
async fn without_image(kube: &kube::Client, pod: &Pod, node: &str, container: &ContainerStatus) -> Reason {
    let state = container.state.as_ref().and_then(|state| state.waiting.as_ref());
    let reason = state.and_then(|state| state.reason.as_deref());
    if matches!(reason, Some("InvalidImageName" | "ErrImageNeverPull")) {
        return Reason::default().blaming(owner(pod).lasting());
    }

    // Before Kubernetes 1.32, the status has the error only for a moment, and then only says that the kubelet backs off.
    let mut error = state.and_then(|state| state.message.clone()).unwrap_or_default();
    if !has_any(&error, &MISSING_IMAGE) && !has_any(&error, &REFUSED_PULL) {
        let events = pod::events(kube, pod).await;
        let pulls = events
            .iter()
            .filter(|event| event.message.as_ref().is_some_and(|text| text.starts_with("Failed to pull")));
        let last = pulls.max_by_key(|event| event.last_timestamp.as_ref().map(|time| time.0));
        error = last.and_then(|event| event.message.clone()).unwrap_or(error);
    }
    let is_missing = has_any(&error, &MISSING_IMAGE);
    let is_refused = has_any(&error, &REFUSED_PULL);

    let has_login = pod
        .spec
        .as_ref()
        .and_then(|spec| spec.image_pull_secrets.as_ref())
        .is_some_and(|all| !all.is_empty());
    let is_of_node = if is_missing {
        works_elsewhere(kube, pod).await
    } else if is_refused && has_login {
        false
    } else {
        !pulls_fail_elsewhere(kube, node, &container.image).await
    };
    let cause = if is_of_node { RootCause::node(node) } else { owner(pod) };
    Reason::default().blaming(if is_missing || is_refused { cause.lasting() } else { cause })
}

/// Judges a pod whose container ends again and again. This lasts unless the program waits for another one.
async fn crashing(
    session: &Session,
    kube: &kube::Client,
    pod: &Pod,
    node: &str,
    container: &ContainerStatus,
) -> Reason {
    let cause = if works_elsewhere(kube, pod).await { RootCause::node(node) } else { owner(pod) };
    let Some(end) = container.last_state.as_ref().and_then(|state| state.terminated.as_ref()) else {
        return Reason::default().blaming(cause);
    };
    // The log of such a container does not have the cause.
    if end.reason.as_deref() == Some("OOMKilled") {
        return Reason::default().blaming(cause.lasting());
    }

    // The log of a workload can have the data of its users, so it stays out of the journal and the logs.
    let is_system = node::is_critical(&pod.metadata, pod.spec.as_ref());
    let log = last_log(session, pod, node, end, is_system).await;
    let line = log_cause::decisive_line(&log);
    let is_own_fault = !log.is_empty()
        && !STOPPED.contains(&end.exit_code)
        && !log_cause::needs_another(line.unwrap_or(&log));

    let causes = log_cause::quoted(line.filter(|_| is_system));
    causes.blaming(if is_own_fault { cause.lasting() } else { cause })
}

/// Returns what a pod has logged since the start of the container that has ended.
async fn last_log(
    session: &Session,
    pod: &Pod,
    node: &str,
    end: &ContainerStateTerminated,
    is_system: bool,
) -> String {
    let Some(node) = session.inventory.nodes.get(node) else { return String::new() };
    let host = Host::on(&session.ports, node);
    let (namespace, name) = (api::namespace(&pod.metadata), api::name(&pod.metadata));
    if is_system {
        pod_log::log_on_failure(&host, namespace, name);
    }

    let log = pod_log::read(&host, namespace, name).await;
    match &end.started_at {
        Some(start) => pod_log::since(&log, api_time::convert(start.0)),
        None => log,
    }
}

/// Returns the root cause of a container that gets no configuration. Usually a Secret or a ConfigMap is missing.
fn of_config(pod: &Pod, node: &str) -> RootCause {
    // kubernetes:pkg/kubelet/kubelet_pods.go
    let lacks_services = pod::causes(pod).contains("services have not yet been read");
    if lacks_services { RootCause::node(node) } else { owner(pod) }
}

/// Returns whether this is the pod of a DaemonSet, and its equals work on other nodes. The pods of other workloads prove too
/// little: they have run since before the upgrade, and a new one may fail anywhere.
async fn works_elsewhere(kube: &kube::Client, pod: &Pod) -> bool {
    if !api::is_owned_by(pod, "DaemonSet") {
        return false;
    }

    let labels: Vec<String> =
        pod.metadata.labels.iter().flatten().map(|(key, value)| format!("{key}={value}")).collect();
    let pods = Api::<Pod>::namespaced(kube.clone(), api::namespace(&pod.metadata));
    let pods = api::list("list the pods", &pods, ListParams::default().labels(&labels.join(",")))
        .await
        .or_log()
        .unwrap_or_default();

    let images = |pod: &Pod| {
        Vec::from_iter(pod.spec.iter().flat_map(|spec| &spec.containers).map(|one| one.image.clone()))
    };
    let is_equal = |other: &&Pod| owner(other) == owner(pod) && images(other) == images(pod);
    let others: Vec<&Pod> =
        pods.iter().filter(is_equal).filter(|other| api::node_name(other) != api::node_name(pod)).collect();
    others.iter().any(|other| api::is_ready(other))
        && others.iter().all(|other| waiting(other) != waiting(pod))
}

/// Returns whether a pod on another node cannot pull from the registry of an image either.
async fn pulls_fail_elsewhere(kube: &kube::Client, node: &str, image: &str) -> bool {
    let pending = ListParams::default().fields("status.phase=Pending");
    let pods = api::list("list the pending pods", &Api::<Pod>::all(kube.clone()), pending).await;
    // A node is not blamed without evidence.
    let Some(pods) = pods.or_log() else { return true };

    let mut others =
        pods.iter().filter(|other| api::node_name(other) != Some(node)).filter_map(pod::waiting_container);
    others.any(|(reason, other)| NO_IMAGE.contains(&reason) && registry(&other.image) == registry(image))
}

/// Returns the host in the name of an image.
fn registry(image: &str) -> &str {
    let first = image.split_once('/').map(|(first, _)| first);
    first.filter(|first| first.contains(['.', ':'])).unwrap_or("docker.io")
}

fn has_any(text: &str, words: &[&str]) -> bool {
    let text = text.to_lowercase();
    words.iter().any(|word| text.contains(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context};

    const REFUSED: &str =
        "failed to pull and unpack image: unexpected status from HEAD request: 403 Forbidden";

    fn cluster() -> Cluster {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.34.4", false);
        cluster.node("w2", "v1.34.4", false);
        cluster
    }

    /// Adds a pod of the workload `web` whose container waits.
    fn add(cluster: &Cluster, node: &str, kind: &str, (reason, message): (&str, &str), end: &str) {
        cluster.pod("shop", &format!("web-{node}"), node, |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!(kind);
            pod["status"]["phase"] = json!("Pending");
            pod["status"]["conditions"][0]["status"] = json!("False");
            pod["status"]["containerStatuses"] = json!([{ "name": "main", "restartCount": 3, "ready": false,
                "image": "quay.io/web:1", "imageID": "", "state": { "waiting": { "reason": reason, "message": message } },
                "lastState": { "terminated": { "exitCode": 137, "reason": end } } }]);
        });
    }

    /// Returns the root cause of the pod on w1.
    async fn root_cause(cluster: &Cluster) -> RootCause {
        let cx = context(cluster, "w1", &[]).await;
        let pod = serde_json::from_value(cluster.get("/api/v1/namespaces/shop/pods/web-w1")).unwrap();
        *unready(&cx, &pod).await.unwrap().cause.unwrap()
    }

    #[tokio::test]
    async fn a_refused_pull_is_the_fault_of_the_node_unless_it_fails_elsewhere_too() {
        let cluster = cluster();
        add(&cluster, "w1", "StatefulSet", ("ImagePullBackOff", REFUSED), "");
        assert_eq!(root_cause(&cluster).await, RootCause::node("w1").lasting());

        add(&cluster, "w2", "StatefulSet", ("ErrImagePull", REFUSED), "");
        assert_eq!(root_cause(&cluster).await, RootCause::workload("shop/StatefulSet/web").lasting());
    }

    #[tokio::test]
    async fn a_running_pod_that_stays_unready_shows_its_last_warning() {
        let felix = "Readiness probe failed: checking ... felix is not ready";
        for (unready_for, event_age, causes) in [(60, 5, vec![felix]), (5, 5, vec![]), (60, 90, vec![])] {
            let cluster = cluster();
            let cx = context(&cluster, "w1", &[]).await;
            let now = timestamp(cx.ports.clock.wall()).as_second();
            let ago = |seconds: i64| jiff::Timestamp::from_second(now - seconds).unwrap().to_string();
            cluster.pod("shop", "cni", "w1", |pod| {
                pod["status"]["conditions"] =
                    json!([{ "type": "Ready", "status": "False", "lastTransitionTime": ago(unready_for) }]);
                pod["status"]["containerStatuses"] = json!([{ "name": "main", "restartCount": 0, "ready": false,
                    "image": "cni:1", "imageID": "", "state": { "running": { "startedAt": ago(60) } } }]);
            });
            let event = json!({ "metadata": { "namespace": "shop", "name": "e" }, "involvedObject": { "uid": "uid-cni" },
                "type": "Warning", "message": felix.replace(" ... ", "\n"), "lastTimestamp": ago(event_age) });
            cluster.put("/api/v1/namespaces/shop/events/e", event);

            let pod: Pod = serde_json::from_value(cluster.get("/api/v1/namespaces/shop/pods/cni")).unwrap();
            let reason = with_verdict(&cx, not_ready(&pod), &[&pod]).await.unwrap();
            assert_eq!(reason.causes(), causes);
            assert_eq!(reason.cause, None);
            assert_eq!(unready(&cx, &pod).await.unwrap().causes(), causes);
        }
    }

    #[tokio::test]
    async fn only_evidence_makes_a_problem_lasting() {
        let web = RootCause::workload("shop/StatefulSet/web");
        for (state, end, expected) in [
            (("ImagePullBackOff", "quay.io/web:1: not found"), "", web.clone().lasting()),
            (("ErrImagePull", "dial tcp: i/o timeout"), "", RootCause::node("w1")),
            (("CrashLoopBackOff", ""), "OOMKilled", web.clone().lasting()),
            (("CrashLoopBackOff", ""), "Error", web.clone()),
            (("CreateContainerConfigError", "secret \"db\" not found"), "", web.clone().lasting()),
            (("ContainerCreating", ""), "", web.clone()),
        ] {
            let cluster = cluster();
            add(&cluster, "w1", "StatefulSet", state, end);
            assert_eq!(root_cause(&cluster).await, expected, "{state:?}");
        }
    }

    #[tokio::test]
    async fn an_agent_that_works_on_other_nodes_crashes_because_of_its_node() {
        let cluster = cluster();
        add(&cluster, "w1", "DaemonSet", ("CrashLoopBackOff", ""), "OOMKilled");
        assert_eq!(root_cause(&cluster).await, RootCause::workload("shop/DaemonSet/web").lasting());

        cluster.pod("shop", "web-w2", "w2", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet")
        });
        assert_eq!(root_cause(&cluster).await, RootCause::node("w1").lasting());
    }

    #[tokio::test]
    async fn a_node_that_does_not_answer_can_come_back_whatever_its_pods_show() {
        let cluster = cluster();
        add(&cluster, "w1", "StatefulSet", ("CrashLoopBackOff", ""), "OOMKilled");
        let mut node = cluster.get("/api/v1/nodes/w1");
        node["status"]["conditions"] = json!([{ "type": "Ready", "status": "Unknown" }]);
        cluster.put("/api/v1/nodes/w1", node);
        assert_eq!(root_cause(&cluster).await, RootCause::node("w1").down());
    }
}
