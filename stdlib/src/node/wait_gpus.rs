//! `wait gpus`: waits until a node offers its GPUs again after a restart of the kubelet. The node is Ready after a second,
//! but the device plugin must register again. After a reboot, the driver is also built and loaded first, which takes minutes.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Failure, Reason};
use k8s_openapi::api::core::v1::{Node, Pod};
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::api::{self, ListSource};
use crate::args;
use crate::health::pod::not_ready;
use crate::inventory::{self, devices};
use crate::verb::{HealthProblem, Result, count, done, needs, pending, steady};

/// How often the node is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The label in which NVIDIA's operator reports the state of a driver upgrade (NVIDIA/k8s-operator-libs: pkg/upgrade/consts.go).
const UPGRADE: &str = "nvidia.com/gpu-driver-upgrade-state";

/// The default namespace of the operator.
const OPERATOR: &str = "gpu-operator";

/// The prefixes of the labels in the node selectors of the vendors' pods.
const VENDORS: [&str; 3] = ["nvidia.com/", "amd.com/", "gpu.intel.com/"];

pub(crate) struct WaitGpus;

#[async_trait]
impl Action for WaitGpus {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let wanted = wanted(cx)?;
        Ok(if wanted == 0 { done("it had no GPU") } else { needs("", count(wanted, "GPU")) })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let reason = format!("checking the GPUs of {}", args::node_of(cx)?);
        Ok(pending(&Value::Number(0), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, passes: &Value) -> Result<Progress> {
        let wanted = wanted(cx)?;
        let gpus = count(wanted, "GPU");
        Ok(steady(passes, missing(cx, wanted).await?, &format!("{gpus} available"), &gpus, POLL_INTERVAL))
    }
}

/// Returns how many GPUs the node offered when the plan was made.
fn wanted(cx: &Context) -> Result<u64> {
    Ok(cx.inventory.nodes.get(args::node_of(cx)?).map_or(0, |node| node.gpu))
}

/// Returns what the step still waits for, or `None` if all GPUs are available.
async fn missing(cx: &Context, wanted: u64) -> Result<HealthProblem> {
    let kube = api::client(&cx.ports)?;
    let name = args::node_of(cx)?;
    let pods = api::pods_of(&kube, name, ListSource::Cache);
    let devices = devices::of_node(&kube, &cx.inventory, name);
    let (node, pods, devices) = match futures::try_join!(api::node(&kube, name), pods, devices) {
        Ok(seen) => seen,
        // If the API does not answer for a moment, this is not a failure.
        Err(failure) => return Ok(Some(failure.reason())),
    };
    if let Some(why) = driver(&node)? {
        return Ok(Some(why.into()));
    }
    let sick = pods.iter().filter(|pod| is_vendors(pod) && !api::is_finished(pod)).find_map(not_ready);
    let offered = node.status.as_ref().map_or(0, inventory::gpus) + devices.as_ref().map_or(0, devices::gpus);
    if offered >= wanted {
        return Ok(sick);
    }
    let missing = Reason::from(format!("{name} advertises {offered} of {}", count(wanted, "GPU")));
    Ok(Some(missing.because(sick.unwrap_or_default())))
}

/// Returns the state of a driver upgrade by the operator, or `None` if there is none. Fails if the upgrade has failed.
pub(crate) fn driver(node: &Node) -> Result<Option<String>> {
    let name = api::name(&node.metadata);
    match api::label(&node.metadata, UPGRADE) {
        None | Some("" | "upgrade-done") => Ok(None),
        Some("upgrade-failed") => {
            Err(Failure::last(format!("the GPU operator could not upgrade the driver on {name}"))
                .with_hint("check its pods on that node: `kubectl -n gpu-operator get pods -o wide`"))
        }
        Some(state) => Ok(Some(format!("the GPU driver upgrade on {name} is in state `{state}`"))),
    }
}

/// Returns whether a pod belongs to the software of a GPU vendor.
pub(crate) fn is_vendors(pod: &Pod) -> bool {
    let selector = pod.spec.as_ref().and_then(|spec| spec.node_selector.as_ref());
    let chosen =
        selector.is_some_and(|s| s.keys().any(|key| VENDORS.iter().any(|vendor| key.starts_with(vendor))));
    api::is_owned_by(pod, "DaemonSet") && (chosen || pod.metadata.namespace.as_deref() == Some(OPERATOR))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;

    fn node(gpus: &str, state: Option<&str>) -> Fixture {
        let fixture = Fixture::default();
        fixture.cluster.node("n1", "v1.34.2", false);
        let mut node = fixture.cluster.get("/api/v1/nodes/n1");
        node["status"]["allocatable"]["nvidia.com/gpu"] = json!(gpus);
        node["metadata"]["labels"] = state.map_or(json!({}), |state| json!({ UPGRADE: state }));
        fixture.cluster.put("/api/v1/nodes/n1", node);
        fixture
    }

    fn step(fixture: &Fixture, gpu: u64) -> Context {
        let mut cx = fixture.step(&[]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].gpu = gpu;
        cx.inventory = Arc::new(inventory);
        cx
    }

    async fn reason(fixture: &Fixture) -> String {
        match WaitGpus.poll(&step(fixture, 4), &Value::Number(0)).await {
            Ok(Progress::Noted(note)) => panic!("{note}"),
            Ok(Progress::Pending { reason, .. }) => reason.to_string(),
            Ok(Progress::Done(value)) => format!("done: {value}"),
            Err(failure) => failure.message,
        }
    }

    #[tokio::test]
    async fn waits_for_all_gpus_in_two_checks() {
        assert_eq!(reason(&node("0", None)).await, "n1 advertises 0 of 4 GPUs");
        let fixture = node("4", Some("upgrade-done"));
        assert_eq!(reason(&fixture).await, "4 GPUs available; checking that it is stable");
        let last = WaitGpus.poll(&step(&fixture, 4), &Value::Number(1)).await.unwrap();
        assert!(matches!(last, Progress::Done(Value::Text(said)) if said == "4 GPUs"));
        assert!(matches!(WaitGpus.check(&step(&fixture, 0)).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn reports_the_driver_upgrade_and_unready_pods() {
        assert!(reason(&node("4", Some("pod-restart-required"))).await.contains("`pod-restart-required`"));
        assert!(
            reason(&node("4", Some("upgrade-failed"))).await.contains("could not upgrade the driver on n1")
        );
        let fixture = node("4", None);
        fixture.cluster.pod("gpu-operator", "nvidia-driver-x", "n1", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
            pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
        });
        assert_eq!(reason(&fixture).await, "nvidia-driver-x is not Ready");
    }
}
