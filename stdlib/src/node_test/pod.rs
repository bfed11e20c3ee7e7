//! The test pod. It runs the node's own pause image, so it needs no registry, and it names its node, so it starts despite a cordon.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::inventory::Node;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use kube::core::Request;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::port;
use runtime::session::Session;
use serde_json::{Value as Json, json};

use super::NodeTester;
use super::facts::{self, ADDRESS, FULL, POD, TEST_POD, subject_of};
use super::observation::NodeObservation;
use crate::api::{self, TEST_POD as MARK};
use crate::health::pod as health;
use crate::host::hash;
use crate::verb::{Result, next_poll};

/// The beginning of the name of each test pod.
pub(crate) const PREFIX: &str = "kup-test-";

pub(super) const NO_IMAGE: &str = "no pause image was found on the node";

pub(super) const REJECTED: &str = "the API server rejects the test pod";

const PODS: &str = "/api/v1/namespaces/kube-system/pods";

/// How long one look waits for the pod. It usually starts within two seconds.
const START_LIMIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The seconds after which a forgotten pod ends by itself.
const LIFETIME: u32 = 600;

/// A test pod that runs.
pub(super) struct RunningTestPod {
    pub(super) name: String,
    /// The ID of its container, without the name of the runtime.
    pub(super) container: Option<String>,
    pub(super) addresses: Vec<IpAddr>,
}

/// Returns the name of a step's pod on a node. A resumed step finds its pod again.
fn name(cx: &Context, node: &str) -> String {
    let short: String = node.chars().take_while(|c| *c != '.').take(40).collect();
    format!("{PREFIX}{short}-{}", &hash::of(format!("{} {} {node}", cx.run_id, cx.key))[..8])
}

fn mark(run: &str) -> String {
    hash::of(run)[..16].to_string()
}

/// Returns the labels of the test pod. Policies often require the recommended ones.
pub(super) fn labels(run: &str) -> BTreeMap<String, String> {
    let mark = mark(run);
    let labels = [
        (MARK, mark.as_str()),
        ("app", "kup-node-test"),
        ("app.kubernetes.io/name", "kup-node-test"),
        ("app.kubernetes.io/instance", "kup-node-test"),
        ("app.kubernetes.io/component", "kup-node-test"),
        ("app.kubernetes.io/version", "1"),
        ("app.kubernetes.io/part-of", "kup"),
        ("app.kubernetes.io/managed-by", "kup"),
    ];
    labels.map(|(key, value)| (key.to_string(), value.to_string())).into()
}

/// Returns a pod that the Pod Security level `restricted` and usual policies admit, and that fits on a full node.
pub(super) fn manifest(cx: &Context, node: &Json, image: &str) -> Json {
    let node_name = node["metadata"]["name"].as_str().unwrap_or_default();
    // Policies require probes, and that they differ. The pause image serves nothing, so they are due only after the pod's end.
    let probe = |delay: u32| json!({ "tcpSocket": { "port": 9 }, "initialDelaySeconds": LIFETIME + delay });
    let security = json!({
        "privileged": false,
        "runAsNonRoot": true,
        "runAsUser": 65535,
        "runAsGroup": 65535,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] },
    });

    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name(cx, node_name),
            "namespace": api::SYSTEM,
            "labels": labels(&cx.run_id),
            "annotations": { MARK: mark(&cx.run_id) },
            // A drain refuses a pod without a controller.
            "ownerReferences": [
                { "apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node["metadata"]["uid"], "controller": true },
            ],
        },
        "spec": {
            "nodeName": node_name,
            "tolerations": [{ "operator": "Exists" }],
            "restartPolicy": "Never",
            "activeDeadlineSeconds": LIFETIME,
            "terminationGracePeriodSeconds": 0,
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "securityContext": { "runAsNonRoot": true, "runAsUser": 65535, "seccompProfile": { "type": "RuntimeDefault" } },
            "containers": [{
                "name": "pause",
                "image": image,
                "imagePullPolicy": "IfNotPresent",
                "resources": { "requests": { "cpu": "0", "memory": "0" }, "limits": { "cpu": "1", "memory": "64Mi" } },
                "readinessProbe": probe(0),
                "livenessProbe": probe(60),
                "securityContext": security,
            }],
        },
    })
}

/// Creates the pod of a step, unless it exists. Returns why the API refuses it. A plan only asks.
pub(super) async fn create(cx: &Context, node: &Json, image: &str) -> Result<Option<String>> {
    if let Some(why) = missing_right(&api::client(&cx.ports)?).await? {
        return Ok(Some(why));
    }
    submit(cx, &manifest(cx, node, image)).await
}

/// The same for a caller that has checked the permissions.
pub(super) async fn submit(cx: &Context, pod: &Json) -> Result<Option<String>> {
    let Some(refusal) = post(cx, pod).await? else { return Ok(None) };
    let words = refusal.to_lowercase();
    if !["cpu", "memory", "resources", "requests", "limit"].iter().any(|word| words.contains(word)) {
        return Ok(Some(refusal));
    }

    // A LimitRange can set a minimum, a maximum or a ratio. A pod without resources gets its defaults.
    let small = json!({ "cpu": "100m", "memory": "64Mi" });
    for resources in [json!({ "requests": small, "limits": small }), json!({})] {
        let mut resized = pod.clone();
        resized["spec"]["containers"][0]["resources"] = resources;
        if post(cx, &resized).await?.is_none() {
            return Ok(None);
        }
    }
    Ok(Some(refusal))
}

async fn post(cx: &Context, pod: &Json) -> Result<Option<String>> {
    const WHAT: &str = "create the test pod";
    let kube = api::client(&cx.ports)?;
    let name = pod["metadata"]["name"].as_str().unwrap_or_default();

    if let Some(tester) = NodeTester::of(cx) {
        tester.may_have_pods.store(true, Ordering::Relaxed);
    }
    let params = PostParams { dry_run: cx.is_plan(), field_manager: Some("kup".to_string()) };
    let request = Request::new(PODS).create(&params, pod.to_string().into_bytes());
    let created = async { kube.request_text(request.map_err(kube::Error::BuildRequest)?).await };
    let Err(error) = api::raw(created).await.ok_or_else(|| api::silent(WHAT))? else { return Ok(None) };

    let kube::Error::Api(status) = &error else { return Err(api::failure(WHAT, &error)) };
    // The webhook of a policy can have its only pod on the drained node. Waiting for it would never end.
    let is_refusal = matches!(status.code, 400 | 403 | 422) || status.message.contains("webhook");
    match status.code {
        409 if !is_refusal => Ok(None),
        _ if is_refusal => {
            // The same words for each node let the views name all nodes together.
            let said = port::api_message(status).replace(name, "kup-test");
            Ok(Some(format!("{REJECTED}: {}", said.chars().take(300).collect::<String>())))
        }
        _ => Err(api::failure(WHAT, &error)),
    }
}

/// Says which right kup lacks. It asks first, because a pod that it cannot delete would stay behind. If it may not ask, the
/// requests themselves show it.
pub(super) async fn missing_right(kube: &kube::Client) -> Result<Option<String>> {
    for verb in ["create", "get", "delete"] {
        if api::is_denied_for_pods("check the permissions for the test pod", kube, verb, api::SYSTEM).await? {
            return Ok(Some(format!("kup is not allowed to {verb} pods in kube-system")));
        }
    }
    Ok(None)
}

/// Starts the pod of a step on a node. Returns `None` if it does not run; the look then says why.
pub(super) async fn launch(
    cx: &Context,
    node: &Node,
    object: &Json,
    image: Option<String>,
    observation: &mut NodeObservation,
) -> Result<Option<RunningTestPod>> {
    if node.windows {
        return Ok(None);
    }
    let Some(image) = image else {
        observation.cannot_read(POD, NO_IMAGE);
        return Ok(None);
    };
    let kube = api::client(&cx.ports)?;
    if let Some(why) = create(cx, object, &image).await? {
        observation.cannot_test(subject_of(POD), &why);
        return Ok(None);
    }
    facts::set(&mut observation.facts, TEST_POD, "image", image);

    let name = name(cx, &node.name);
    let Some(pod) = await_start(cx, &kube, &name).await? else {
        observation.tested(POD, Err("the test pod was deleted".to_string()));
        return Ok(None);
    };
    if let Some(running) = running(&pod) {
        observation.tested(POD, Ok(()));
        observation.facts.entry(ADDRESS.to_string()).or_default();
        for address in &running.addresses {
            facts::set(&mut observation.facts, ADDRESS, if address.is_ipv4() { "IPv4" } else { "IPv6" }, "");
        }
        return Ok(Some(running));
    }

    let reason = pod.status.as_ref().and_then(|status| status.reason.as_deref()).unwrap_or_default();
    if reason.starts_with("OutOf") {
        observation.cannot_test(subject_of(POD), "the node has no room for a pod");
        facts::set(&mut observation.facts, TEST_POD, FULL, "");
    } else {
        observation.tested(POD, Err(why_not_running(&kube, &pod).await));
    }
    if api::is_finished(&pod) {
        remove(cx, &node.name).await;
    }
    Ok(None)
}

/// Returns a pod when it runs or has failed, or else after [`START_LIMIT`].
pub(super) async fn await_start(cx: &Context, kube: &kube::Client, name: &str) -> Result<Option<Pod>> {
    let clock = &cx.ports.clock;
    let began = clock.now();
    loop {
        let waited = clock.now().saturating_sub(began);
        clock.sleep(next_poll(cx, POLL_INTERVAL.max(waited / 5))).await;

        let pod: Option<Pod> = api::find_in("read the test pod", kube, api::SYSTEM, name).await?;
        let is_starting =
            |pod: &Pod| running(pod).is_none() && !api::is_finished(pod) && !health::has_failed(pod);
        if !pod.as_ref().is_some_and(is_starting) || clock.now() >= began + START_LIMIT {
            return Ok(pod);
        }
    }
}

pub(super) fn running(pod: &Pod) -> Option<RunningTestPod> {
    let status =
        api::statuses(pod).iter().find(|status| status.name == "pause" && health::is_running(status))?;
    let addresses =
        pod.status.as_ref()?.pod_ips.iter().flatten().filter_map(|address| address.ip.parse().ok());
    Some(RunningTestPod {
        name: api::name(&pod.metadata).to_string(),
        container: status.container_id.as_deref().and_then(|id| id.rsplit('/').next()).map(str::to_string),
        addresses: addresses.collect(),
    })
}

/// Returns the words of the kubelet for a pod that does not run.
pub(super) async fn why_not_running(kube: &kube::Client, pod: &Pod) -> String {
    let ended = api::statuses(pod).iter().find_map(|status| status.state.as_ref()?.terminated.as_ref());
    if let Some(ended) = ended {
        let said = ended.message.as_deref().and_then(|message| message.lines().next());
        return said
            .map_or_else(|| format!("its container exited with code {}", ended.exit_code), str::to_string);
    }
    if let Some(message) = pod.status.as_ref().and_then(|status| status.message.clone()) {
        return message;
    }

    let mut causes = health::causes(pod);
    if causes.is_empty() {
        causes = health::last_warning(&health::events(kube, pod).await);
    }
    if causes.is_empty() {
        "the kubelet did not start the test pod".to_string()
    } else {
        causes.parts().join(": ")
    }
}

/// Deletes the pod of a step on a node. If that fails, the end of the run tries again.
pub(super) async fn remove(cx: &Context, node: &str) {
    if let Some(kube) = &cx.ports.kube {
        delete(kube, &name(cx, node)).await.or_log();
    }
}

/// Deletes a test pod, without waiting for its kubelet.
pub(crate) async fn delete(kube: &kube::Client, name: &str) -> Result<()> {
    let request = Request::new(PODS).delete(name, &DeleteParams::default().grace_period(0));
    let deleted = async { kube.request_text(request.map_err(kube::Error::BuildRequest)?).await };
    api::find("delete the test pod", deleted).await.map(drop)
}

/// Deletes all test pods. The run holds the lock of the cluster, so those of other runs are leftovers.
pub(super) async fn remove_all(session: &Session) {
    let Some(kube) = &session.ports.kube else { return };
    for (_, name) in retried(&session.ports, || list(kube, MARK)).await.or_log().unwrap_or_default() {
        delete(kube, &name).await.or_log();
    }
}

/// Lists the test pods that other runs have left, each with its node first.
pub(crate) async fn of_other_runs(kube: &kube::Client, run: &str) -> Result<Vec<(String, String)>> {
    list(kube, &format!("{MARK},{MARK}!={}", mark(run))).await
}

async fn list(kube: &kube::Client, labels: &str) -> Result<Vec<(String, String)>> {
    let pods = Api::<Pod>::namespaced(kube.clone(), api::SYSTEM);
    let pods = api::list("list the test pods", &pods, ListParams::default().labels(labels)).await?;
    let place = |pod: &Pod| {
        (api::node_name(pod).unwrap_or_default().to_string(), api::name(&pod.metadata).to_string())
    };
    Ok(pods.iter().map(place).collect())
}
