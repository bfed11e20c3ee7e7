//! F22, F25, F30, F34, F35, F52, F70, F75 and F78: why a kubelet cannot start a new pod yet.

use std::time::Duration;

use serde_json::{Value, json};

use super::{image_pull, new_apiserver, node_regressions};
use crate::clock;
use crate::node::network;
use crate::object;
use crate::object::pod::{self, ContainerProblem};
use crate::release::Release;
use crate::store::PodId;
use crate::world::{FaultKind, SharedWorld, World, emulation, lock};

/// How long the attach-detach controller waits for a volume that the kubelet does not unmount.
const DETACH_TIMEOUT: Duration = Duration::from_secs(6 * 60);

/// Returns the problem of a pod that its kubelet starts now. Returns `None` if the pod is gone.
pub(crate) fn problem(world: &mut World, id: &PodId) -> Option<ContainerProblem> {
    if world.faults.is_empty() && world.withheld_images.is_empty() {
        return None;
    }

    let object: &Value = &id.find(&world.store).filter(|pod| !object::terminating(pod))?.clone();
    let waiting = |reason, message: String| Some(ContainerProblem { reason, message, ended: None });

    let is_attached_elsewhere = attached_to(world, object).is_some_and(|node| node != pod::node(object));
    if is_attached_elsewhere {
        return waiting("ContainerCreating", String::new());
    }

    if lacks_plugin(world, object) {
        let uid = object::uid(object);
        let plugin =
            "plugin type=\"flannel\" failed (add): failed to find plugin \"flannel\" in path [/opt/cni/bin]";
        report_no_sandbox(world, object, &format!("failed to setup network for sandbox \"{uid}\": {plugin}"));
        return waiting("ContainerCreating", String::new());
    }
    if world
        .nodes
        .get(pod::node(object))
        .is_some_and(|node| node_regressions::has(node, FaultKind::BrokenRuntime))
    {
        report_no_sandbox(
            world,
            object,
            "failed to create containerd task: failed to create shim task: OCI runtime create failed",
        );
        return waiting("ContainerCreating", String::new());
    }

    if let Some(message) = image_pull::back_off(world, object) {
        return waiting("ImagePullBackOff", message);
    }
    if new_apiserver::crashes(world, object) {
        return Some(crash_loop(object, (1, "Error")));
    }

    let image = object["spec"]["containers"][0]["image"].as_str().unwrap_or_default();
    let oldest = oldest_apiserver(world);
    let initial = Release::parse_or_default(&world.shape.version);
    let node = world.nodes.get_mut(pod::node(object))?;

    // A control plane kubelet is ahead in every upgrade, which fails only across v1.31 (kubernetes/kubernetes#127316).
    let is_affected = !node.control_plane || (oldest < Some(31) && node.kubelet_minor() >= Some(31));
    if is_affected
        && oldest.is_some()
        && node.kubelet_minor() > oldest
        && node.fault_occurs(FaultKind::OldApi)
    {
        let message = "services have not yet been read at least once, cannot construct envvars";
        return waiting("CreateContainerConfigError", message.to_string());
    }
    if !network::runs_pause(object) && node.fault_occurs(FaultKind::PodImage) {
        // kubernetes:pkg/kubelet/images/image_manager.go, 1.33
        return waiting("ImagePullBackOff", pull_back_off(image));
    }

    let (path, tag) = image.rsplit_once(':')?;
    let is_newer = Release::parse(tag).is_some_and(|release| release.minor > initial.minor);
    let ended = if path.ends_with("/kube-proxy") && is_newer && node.fault_occurs(FaultKind::ProxyGate) {
        (1, "Error")
    } else if path.ends_with("/coredns")
        && tag != initial.coredns()
        && node.fault_occurs(FaultKind::DnsMemory)
    {
        (137, "OOMKilled")
    } else {
        return None;
    };
    Some(crash_loop(object, ended))
}

/// Returns the problem of a pod whose container always ends with this exit code and reason.
pub(crate) fn crash_loop(object: &Value, ended: (i32, &'static str)) -> ContainerProblem {
    let container = object["spec"]["containers"][0]["name"].as_str().unwrap_or_default();
    let name = object::name(object);
    let namespace = object::namespace(object);
    let uid = object::uid(object);
    let message =
        format!("back-off 5m0s restarting failed container={container} pod={name}_{namespace}({uid})");
    ContainerProblem { reason: "CrashLoopBackOff", message, ended: Some(ended) }
}

/// Returns the minor version of the oldest apiserver.
fn oldest_apiserver(world: &World) -> Option<u16> {
    let all = world.static_pods.iter().filter(|((_, component), _)| component == "kube-apiserver");
    all.filter_map(|(_, process)| emulation::own(process)).min()
}

/// Returns the node to which the volume of a pod is attached. Only the pods of F30 have a volume.
fn attached_to<'w>(world: &'w World, object: &Value) -> Option<&'w str> {
    let attachment = world.store.get("volumeattachments", "", &attachment(object))?;
    attachment["spec"]["nodeName"].as_str()
}

fn attachment(object: &Value) -> String {
    format!("csi-{}", object::name(object))
}

/// Detaches the volume of a pod that has stopped, but only after a while (F30).
pub(crate) fn detach_later(shared: &SharedWorld, world: &World, object: &Value) {
    if attached_to(world, object) == Some(pod::node(object)) {
        let shared = shared.clone();
        let name = attachment(object);
        tokio::spawn(async move {
            tokio::time::sleep(DETACH_TIMEOUT).await;
            lock(&shared).store.remove("volumeattachments", "", &name);
        });
    }
}

/// Returns whether a pod needs a network plugin that the node has lost (F25). flannel installs it at its start.
fn lacks_plugin(world: &mut World, object: &Value) -> bool {
    let name = pod::node(object);
    let fault = world.nodes.get_mut(name).and_then(|node| node.fault(FaultKind::LostPlugin));
    let Some(lost) = fault.and_then(|fault| fault.since).map(clock::stamp) else { return false };
    let installs = |other: &Value| {
        let start = other["status"]["startTime"].as_str().unwrap_or_default();
        object::namespace(other) == "kube-flannel" && start > lost.as_str()
    };
    object["spec"]["hostNetwork"] != true && !world.store.pods_on(name).any(|other| installs(other))
}

/// Creates the event of a pod that gets no sandbox. The status of the pod does not have the cause.
fn report_no_sandbox(world: &mut World, object: &Value, error: &str) {
    let name = object::name(object);
    let namespace = object::namespace(object);
    let uid = object::uid(object);
    let message = format!("Failed to create pod sandbox: rpc error: code = Unknown desc = {error}");
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("{name}.{uid}"), "namespace": namespace},
        "involvedObject": {"kind": "Pod", "name": name, "namespace": namespace, "uid": uid},
        "type": "Warning", "reason": "FailedCreatePodSandBox", "message": message, "lastTimestamp": world.clock.stamp(),
    });
    world.store.create(event);
}

fn pull_back_off(image: &str) -> String {
    format!(
        "Back-off pulling image \"{image}\": ErrImagePull: failed to pull and unpack image \
         \"{image}\": unexpected status from HEAD request: 403 Forbidden"
    )
}
