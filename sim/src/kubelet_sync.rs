//! The kubelets. They watch the simulated hosts and write the state into the API, each at its own pace and
//! only while an apiserver responds.
//!
//! ```text
//!   hosts (kubelet process, static pods) --observe--> Node status, mirror pods
//!   store (bound pods, deleted pods) -----follow----> Running and Ready, or removed
//! ```

use std::time::Duration;

use serde_json::{Value, json};

use crate::api::{ChangeKind, remove_stopped_pod};
use crate::clock::{micro_stamp, stamp};
use crate::etcd::Member;
use crate::faults::{FaultKind, connection, hidden_pod, pod_start, stale_reports};
use crate::node::{Node, manifest_path};
use crate::pod;
use crate::pod::PodId;
use crate::world::{Shared, StaticPod, StaticPodKey, StaticPods, World, lock};

/// How often a kubelet renews its lease.
const LEASE_RENEWAL: u64 = 10;
/// How often a kubelet reports an unchanged status.
const STATUS_REPORT: u64 = 300;
/// How often the leading controller manager or scheduler renews its lease.
const LEADER_RENEWAL: u64 = 2;
/// How long a node without heartbeats stays Ready (`node-monitor-grace-period`, 1.32 and later).
const NODE_GRACE_PERIOD: Duration = Duration::from_secs(50);
/// How long a kubelet takes from its start until its first status report.
const FIRST_REPORT: (Duration, Duration) = (Duration::from_millis(900), Duration::from_millis(2400));
/// How long it takes after the start of the kubelet until the node offers its GPUs again.
const GPU_PLUGIN: (Duration, Duration) = (Duration::from_secs(20), Duration::from_secs(60));
/// How long a pod takes from being scheduled until it is Ready.
const POD_START: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_millis(4500));
/// How often a kubelet tries to start a pod that has a problem.
const POD_RETRY: Duration = Duration::from_secs(10);
/// How long a process takes to exit after SIGTERM.
const POD_STOP: (Duration, Duration) = (Duration::from_millis(500), Duration::from_millis(2500));
/// How long a static pod takes from its start until it is Ready. The startup probes of kubeadm begin after 10
/// seconds and run every 10 seconds (kubernetes:cmd/kubeadm/app/util/staticpod/utils.go, 1.33).
const STATIC_POD_PROBE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(20));
/// How long a kubelet takes to update the mirror pod of a changed static pod.
const MIRROR_UPDATE: (Duration, Duration) = (Duration::from_millis(600), Duration::from_millis(1900));

/// Sets the status of a running pod from the time of its start and the number of its restarts.
type SetRunning = fn(&mut Value, &str, u32);

/// The last state of a kubelet that the API knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Heartbeat {
    /// Since when the kubelet has been reporting.
    since: Duration,
    /// When the kubelet stopped reporting. `None` while it reports.
    silent: Option<Duration>,
    version: String,
    boot: String,
    /// When the kubelet process started.
    process: Duration,
}

impl Heartbeat {
    fn of(node: &Node, now: Duration, silent: Option<Duration>) -> Heartbeat {
        Heartbeat {
            since: now,
            silent,
            version: node.kubelet_running.clone(),
            boot: node.boot_id.clone(),
            process: node.kubelet_since,
        }
    }
}

/// Records the initial state of all kubelets.
pub(crate) fn begin(world: &mut World) {
    let now = world.now();
    for node in world.nodes.values_mut().filter(|node| !node.outside_cluster) {
        node.heartbeat = Some(Heartbeat::of(node, now, None));
    }
}

/// Adds a new kubelet. It counts as silent until its first report.
pub(crate) fn register(world: &mut World, name: &str) {
    let now = world.now();
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.heartbeat = Some(Heartbeat::of(node, now, Some(now)));
    world.nodes_changed();
}

/// Changes the version of a running kubelet, and shows it in the API at once.
pub(crate) fn set_version(world: &mut World, name: &str, version: &str) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.kubelet_running = version.to_string();
    let show = |node: &mut Value| node["status"]["nodeInfo"]["kubeletVersion"] = json!(version);
    world.store.update("nodes", "", name, show);
}

/// Returns the last state of a kubelet that the API knows.
fn heartbeat_of<'a>(world: &'a World, node: &str) -> Option<&'a Heartbeat> {
    world.nodes.get(node)?.heartbeat.as_ref()
}

/// Returns the time of the last heartbeat that the kubelet of a node would have written by now. A kubelet that has just started
/// has not written one yet.
pub(crate) fn last_heartbeat(world: &World, node: &Value) -> Option<String> {
    let heartbeat = heartbeat_of(world, pod::name(node))?;
    let info = pod::field_in(node, "status", "nodeInfo");
    let has_reported = *pod::field(info, "bootID") == heartbeat.boot
        && *pod::field(info, "kubeletVersion") == heartbeat.version;
    has_reported.then(|| stamp(last_report(heartbeat, world.now(), STATUS_REPORT)))
}

/// Returns the time of the last renewal that the holder of a lease would have written by now. Returns `None` for leases of
/// other holders.
pub(crate) fn last_renewal(world: &World, lease: &Value) -> Option<String> {
    let renewed = match (pod::namespace(lease), pod::name(lease)) {
        ("kube-node-lease", node) => last_report(heartbeat_of(world, node)?, world.now(), LEASE_RENEWAL),
        ("kube-system", component @ ("kube-controller-manager" | "kube-scheduler")) => {
            let holder = lease["spec"]["holderIdentity"].as_str()?.split('_').next()?;
            let process = world.static_pod(holder, component).filter(|process| process.up)?;
            process.since + round_down(world.now().saturating_sub(process.since), LEADER_RENEWAL)
        }
        _ => return None,
    };
    Some(micro_stamp(renewed))
}

fn last_report(heartbeat: &Heartbeat, now: Duration, every: u64) -> Duration {
    let until = heartbeat.silent.unwrap_or(now);
    heartbeat.since + round_down(until.saturating_sub(heartbeat.since), every)
}

fn round_down(time: Duration, every: u64) -> Duration {
    Duration::from_secs(time.as_secs() / every * every)
}

/// Watches hosts and static pods for as long as the runtime lives.
pub(crate) async fn watch_nodes(shared: Shared) {
    show_added_flags(&mut lock(&shared));
    let mut changes = lock(&shared).watch_nodes();
    let mut seen = lock(&shared).static_pods.clone();
    let mut accesses = 0;
    while changes.changed().await.is_ok() {
        let mut world = lock(&shared);
        changes.mark_unchanged();
        detect_kubelet_changes(&shared, &mut world, &mut accesses);
        detect_static_pod_changes(&shared, &mut world, &mut seen);
        move_leader_leases(&mut world);
    }
}

/// Returns whether the kubelet of a node reports its status.
fn reports(node: &Node) -> bool {
    let is_connected = !connection::is_lost(node) && !stale_reports::is_cut_off(node);
    node.up && node.kubelet_active && node.kubelet_failure.is_none() && is_connected
}

/// Detects kubelets that stopped, started or restarted. `accesses` is the number of accesses to nodes at the last call.
fn detect_kubelet_changes(shared: &Shared, world: &mut World, accesses: &mut u64) {
    let now = world.now();
    let heartbeat = |(_, node): (usize, &Node)| {
        let last = node.heartbeat.as_ref()?;
        let is_other = last.process != node.kubelet_since
            || last.version != node.kubelet_running
            || last.boot != node.boot_id;
        let heartbeat = match (reports(node), last.silent) {
            (false, None) => Heartbeat { silent: Some(now), ..last.clone() },
            (true, silent) if silent.is_some() || is_other => Heartbeat::of(node, now, None),
            _ => return None,
        };
        Some((node.name.clone(), heartbeat))
    };
    let changed: Vec<(String, Heartbeat)> =
        world.nodes.changed_since(*accesses).filter_map(heartbeat).collect();
    *accesses = world.nodes.accesses();
    for (name, heartbeat) in changed {
        let Some(node) = world.nodes.get_mut(&name) else { continue };
        node.heartbeat = Some(heartbeat.clone());
        let wait = match heartbeat.silent {
            Some(_) => NODE_GRACE_PERIOD,
            None => world.random.between(FIRST_REPORT.0, FIRST_REPORT.1),
        };
        let own = shared.clone();
        write_later(shared, wait, move |world| report(&own, world, name, heartbeat));
    }
}

/// Writes the status of a node, unless its kubelet has changed again.
fn report(shared: &Shared, world: &mut World, name: String, heartbeat: Heartbeat) {
    let is_unchanged = |host: &&Node| host.heartbeat.as_ref() == Some(&heartbeat);
    let Some(host) = world.nodes.get(&name).filter(is_unchanged) else { return };
    let now = world.clock.stamp();
    let mut gpus = false;
    world.store.update("nodes", "", &name, |node| {
        if heartbeat.silent.is_some() {
            for kind in ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"] {
                let message = "Kubelet stopped posting node status.";
                pod::set_condition(node, (kind, "Unknown", "NodeStatusUnknown", message), &now);
            }
        } else {
            let info = &mut node["status"]["nodeInfo"];
            info["kubeletVersion"] = json!(heartbeat.version);
            info["bootID"] = json!(heartbeat.boot);
            info["machineID"] = json!(host.machine_id);
            info["kernelVersion"] = json!(host.kernel());
            info["containerRuntimeVersion"] = json!(format!("containerd://{}", host.packages.containerd()));
            set_healthy(node, &now);
            gpus = node["status"]["capacity"].get("nvidia.com/gpu").is_some();
            if gpus {
                node["status"]["allocatable"]["nvidia.com/gpu"] = json!("0");
            }
        }
        set_unreachable(node, heartbeat.silent.is_some());
    });
    if gpus && !world.fault_occurs(&name, FaultKind::GpuDriver) {
        let wait = world.random.between(GPU_PLUGIN.0, GPU_PLUGIN.1);
        write_later(shared, wait, move |world| offer_gpus(world, &name, &heartbeat));
    }
}

/// Makes the GPUs allocatable, because a device plugin has registered again with a restarted kubelet.
fn offer_gpus(world: &mut World, name: &str, heartbeat: &Heartbeat) {
    if heartbeat_of(world, name) == Some(heartbeat) {
        world.store.update("nodes", "", name, |node| {
            let status = &mut node["status"];
            status["allocatable"]["nvidia.com/gpu"] = status["capacity"]["nvidia.com/gpu"].clone();
        });
    }
}

/// Sets the conditions of a healthy node.
pub(crate) fn set_healthy(node: &mut Value, now: &str) {
    let conditions = [
        ("MemoryPressure", "False", "KubeletHasSufficientMemory", "kubelet has sufficient memory available"),
        ("DiskPressure", "False", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        ("PIDPressure", "False", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
        ("Ready", "True", "KubeletReady", "kubelet is posting ready status"),
    ];
    for condition in conditions {
        pod::set_condition(node, condition, now);
    }
}

/// Adds or removes the taints of a node whose kubelet does not report.
pub(crate) fn set_unreachable(node: &mut Value, is_unreachable: bool) {
    let key = "node.kubernetes.io/unreachable";
    let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    taints.retain(|t| t["key"] != key);
    if is_unreachable {
        taints.push(json!({"key": key, "effect": "NoSchedule"}));
        taints.push(json!({"key": key, "effect": "NoExecute"}));
    }
    if taints.is_empty() {
        node["spec"].as_object_mut().map(|spec| spec.shift_remove("taints"));
    } else {
        node["spec"]["taints"] = json!(taints);
    }
}

/// Detects static pods that stopped, started or were replaced.
fn detect_static_pod_changes(shared: &Shared, world: &mut World, seen: &mut StaticPods) {
    if world.static_pods == *seen || !world.shape.has_mirror_pods() {
        return;
    }
    for (key, now) in world.static_pods.clone() {
        if seen.get(&key) != Some(&now) {
            if key.1 == "kube-apiserver" && !now.up {
                connection::lose(shared, world);
            }
            let hidden = hidden_pod::time_left(world, &key.0, &key.1);
            let wait = world.random.between(MIRROR_UPDATE.0, MIRROR_UPDATE.1).max(hidden);
            let probe = (now.since + world.random.between(STATIC_POD_PROBE.0, STATIC_POD_PROBE.1))
                .saturating_sub(world.now() + wait);
            tokio::spawn(follow_static_pod(shared.clone(), key, now, wait, probe));
        }
    }
    *seen = world.static_pods.clone();
}

/// Updates the mirror pod after a delay, and sets it to Ready after another one, unless the static pod has
/// changed again.
pub(crate) async fn follow_static_pod(
    shared: Shared,
    key: StaticPodKey,
    process: StaticPod,
    wait: Duration,
    probe: Duration,
) {
    tokio::time::sleep(wait).await;
    update_mirror_pod(&shared, &key, &process, pod::set_started).await;
    if process.up {
        tokio::time::sleep(probe).await;
        update_mirror_pod(&shared, &key, &process, pod::set_ready).await;
    }
}

/// Writes the mirror pod of a static pod. If the process runs, `up` sets the status.
async fn update_mirror_pod(shared: &Shared, key: &StaticPodKey, process: &StaticPod, up: SetRunning) {
    kubelet_and_api_up(shared, &key.0).await;
    let mut world = lock(shared);
    if world.static_pods.get(key) != Some(process) {
        return;
    }
    let name = format!("{}-{}", key.1, key.0);
    let old = world.store.get("pods", "kube-system", &name);
    let same = old.is_some_and(|p| p["metadata"]["annotations"]["kubernetes.io/config.hash"] == process.hash);
    // After a restore of etcd, the mirror pod can be an older one. The kubelet needs the manifest to replace it.
    let has_manifest = world.nodes.get(&key.0).is_some_and(|node| node.files.exists(&manifest_path(&key.1)));
    if !same && (process.up || has_manifest || old.is_none()) {
        world.store.remove("pods", "kube-system", &name);
        let pod = mirror_pod(&world, &key.0, &key.1, process);
        world.store.insert("pods", pod);
    }
    let started = stamp(process.since);
    let now = world.clock.stamp();
    let set_status = |p: &mut Value| {
        if process.up { up(p, &started, process.restarts) } else { pod::set_stopped(p, &now) }
    };
    world.store.update("pods", "kube-system", &name, set_status);
}

/// Creates the mirror pod of a static pod. It is not running yet.
pub(crate) fn mirror_pod(world: &World, node: &str, component: &str, process: &StaticPod) -> Value {
    let uid = world.store.get("nodes", "", node).map(|n| n["metadata"]["uid"].clone());
    let command = command_of(world, node, component, process);
    let StaticPod { hash, image, since, .. } = process;
    let name = format!("{component}-{node}");
    let seen = stamp(*since);
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "kube-system",
            "labels": {"component": component, "tier": "control-plane"},
            "annotations": {
                "kubernetes.io/config.hash": hash,
                "kubernetes.io/config.mirror": hash,
                "kubernetes.io/config.seen": seen,
                "kubernetes.io/config.source": "file",
            },
            "ownerReferences": [{
                "apiVersion": "v1",
                "kind": "Node",
                "name": node,
                "uid": uid,
                "controller": true,
            }],
        },
        "spec": {
            "nodeName": node,
            "hostNetwork": true,
            "priorityClassName": "system-node-critical",
            "containers": [{"name": component, "image": image, "command": command}],
            "tolerations": [{"operator": "Exists", "effect": "NoExecute"}],
            "terminationGracePeriodSeconds": 30,
        },
        "status": {"phase": "Pending", "qosClass": "Burstable"},
    })
}

/// Returns the command of a static pod with its flags.
fn command_of(world: &World, node: &str, component: &str, process: &StaticPod) -> Vec<String> {
    let mut command = vec![component.to_string()];
    if component == "kube-apiserver" {
        let servers = match world.shape.has_stacked_etcd() {
            true => "https://127.0.0.1:2379".to_string(),
            false => world.etcd.members.values().map(Member::endpoint).collect::<Vec<_>>().join(","),
        };
        let servers = world.nodes.get(node).and_then(|node| node.etcd_servers()).unwrap_or(servers);
        let address = world.nodes.get(node).map_or("", |node| node.address.as_str());
        command.extend([format!("--advertise-address={address}"), format!("--etcd-servers={servers}")]);
    }
    command.extend(process.emulates.map(|minor| format!("--emulated-version=kube=1.{minor}")));
    add_flags(world, node, component, &mut command);
    command
}

/// Lets the mirror pods show the flags that faults have added to the manifests before the start.
fn show_added_flags(world: &mut World) {
    for (node, component) in world.static_pods.clone().into_keys() {
        let name = format!("{component}-{node}");
        let Some(mirror) = world.store.get("pods", "kube-system", &name) else { continue };
        let shown: Vec<String> =
            serde_json::from_value(mirror["spec"]["containers"][0]["command"].clone()).unwrap_or_default();
        let mut command = shown.clone();
        add_flags(world, &node, &component, &mut command);
        if command != shown {
            world.store.update("pods", "kube-system", &name, |pod| {
                pod["spec"]["containers"][0]["command"] = json!(command)
            });
        }
    }
}

/// Adds the flags in the manifest of a component that a command does not have yet.
fn add_flags(world: &World, node: &str, component: &str, command: &mut Vec<String>) {
    let text = world.nodes.get(node).and_then(|node| node.files.text(&manifest_path(component)));
    for line in text.iter().flat_map(|text| text.lines()) {
        let word = line.trim().strip_prefix("- ").unwrap_or_default().trim_matches(['"', '\'']);
        if word.starts_with("--") && !command.iter().any(|own| own == word) {
            command.push(word.to_string());
        }
    }
}

/// Moves the leases of the control plane to a node where the component runs.
fn move_leader_leases(world: &mut World) {
    for component in ["kube-controller-manager", "kube-scheduler"] {
        let Some(lease) = world.store.get("leases", "kube-system", component) else { continue };
        let holder = lease["spec"]["holderIdentity"].as_str().and_then(|h| h.split('_').next()).unwrap_or("");
        if world.component_up(holder, component) || !world.api_up() {
            continue;
        }
        let Some(next) = world.first_up(component).map(str::to_string) else { continue };
        let id = world.random.uuid();
        let now = micro_stamp(world.now());
        world.store.update("leases", "kube-system", component, |lease| {
            let transitions = lease["spec"]["leaseTransitions"].as_u64().unwrap_or(0);
            lease["spec"]["holderIdentity"] = json!(format!("{next}_{id}"));
            lease["spec"]["acquireTime"] = json!(now);
            lease["spec"]["renewTime"] = json!(now);
            lease["spec"]["leaseTransitions"] = json!(transitions + 1);
        });
    }
}

/// Watches the pods for as long as the runtime lives. Starts pods that were scheduled, and stops pods that
/// were deleted.
pub(crate) async fn watch_pods(shared: Shared) {
    let (mut changes, mut revision) = {
        let world = lock(&shared);
        (world.store.watch(), world.store.revision())
    };
    while changes.changed().await.is_ok() {
        let mut guard = lock(&shared);
        let world = &mut *guard;
        changes.mark_unchanged();
        for change in world.store.unread(revision) {
            if change.resource != "pods" || change.kind == ChangeKind::Deleted {
                continue;
            }
            let object = change.object();
            let begins = !pod::terminating(object);
            let is_due = match begins {
                true => pod::phase(object) == "Pending" && change.before.is_none_or(|b| !b.had_node),
                false => change.before.is_none_or(|b| !b.was_terminating),
            };
            if !is_due || pod::node(object).is_empty() || is_mirror(object) {
                continue;
            }
            let shared = shared.clone();
            let id = PodId::of(object);
            if begins {
                let wait = world.random.between(POD_START.0, POD_START.1);
                tokio::spawn(start_pod(shared, id, wait, pod::startup_delay(object)));
            } else {
                let grace = object["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap_or(30);
                let wait = world.random.between(POD_STOP.0, POD_STOP.1).min(Duration::from_secs(grace));
                tokio::spawn(stop_pod(shared, id, wait));
            }
        }
        revision = world.store.revision();
    }
}

fn is_mirror(object: &Value) -> bool {
    !object["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null()
}

/// Starts a pod after a delay. `loads` is how long it then takes until it is Ready.
async fn start_pod(shared: Shared, id: PodId, wait: Duration, loads: Duration) {
    tokio::time::sleep(wait).await;
    kubelet_and_api_up(&shared, &id.node).await;
    let mut shown = "";
    loop {
        let problem = pod_start::problem(&mut lock(&shared), &id);
        let Some(problem) = problem else { break };
        if problem.reason != shown {
            shown = problem.reason;
            update_pod(&mut lock(&shared), &id, |pod, now| pod::set_waiting(pod, now, &problem));
        }
        tokio::time::sleep(POD_RETRY).await;
        kubelet_and_api_up(&shared, &id.node).await;
    }
    if !loads.is_zero() {
        update_pod(&mut lock(&shared), &id, |pod, now| pod::set_started(pod, now, 0));
        tokio::time::sleep(loads).await;
        kubelet_and_api_up(&shared, &id.node).await;
    }
    let mut world = lock(&shared);
    let set_ready = world.store.ready_setter();
    update_pod(&mut world, &id, set_ready);
}

/// Updates the status of a pod, unless it was replaced or is being deleted.
fn update_pod(world: &mut World, id: &PodId, status: impl FnOnce(&mut Value, &str)) {
    let now = world.clock.stamp();
    world.store.update_in_place("pods", &id.namespace, &id.name, |pod| {
        let runs = id.is(pod) && !pod::terminating(pod);
        if runs {
            status(pod, &now);
        }
        runs
    });
}

/// Stops a pod after a delay, and removes it.
async fn stop_pod(shared: Shared, id: PodId, wait: Duration) {
    tokio::time::sleep(wait).await;
    kubelet_and_api_up(&shared, &id.node).await;
    let mut world = lock(&shared);
    if let Some(last) = remove_stopped_pod(&mut world, &id) {
        pod_start::detach_later(&shared, &world, &last);
    }
}

/// Changes the world after a delay, as soon as the API responds.
pub(crate) fn write_later(shared: &Shared, wait: Duration, change: impl FnOnce(&mut World) + Send + 'static) {
    let shared = shared.clone();
    tokio::spawn(async move {
        tokio::time::sleep(wait).await;
        api_up(&shared).await;
        change(&mut lock(&shared));
    });
}

/// Waits until the API responds.
pub(crate) async fn api_up(shared: &Shared) {
    wait_until(shared, World::api_up).await;
}

/// Waits until a kubelet can write the status of its pods. On a control plane node, it uses the API server of this node, which
/// needs the etcd member next to it (kubeadm since 1.33, KEP-4471).
async fn kubelet_and_api_up(shared: &Shared, node: &str) {
    let alive = |world: &World| world.nodes.get(node).is_some_and(reports);
    wait_until(shared, |world| alive(world) && world.api_up() && world.reaches_etcd(node)).await;
}

/// Waits until a change of the nodes brings a state.
pub(crate) async fn wait_until(shared: &Shared, reached: impl Fn(&World) -> bool) {
    while !reached(&lock(shared)) {
        let waiters = lock(shared).node_waiters.clone();
        waiters.notified().await;
    }
}
