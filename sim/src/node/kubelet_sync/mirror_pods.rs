//! The mirror pods, with which kubelets show their static pods in the API.

use std::time::Duration;

use serde_json::{Value, json};

use super::kubelet_and_api_up;
use crate::clock::stamp;
use crate::node::symptoms::{connection, hidden_pod};
use crate::object::pod;
use crate::world::etcd::EtcdMember;
use crate::world::layout::{KubeadmLayout, url};
use crate::world::manifests::manifest_path;
use crate::world::{SharedWorld, StaticPod, StaticPodKey, StaticPods, World, lock};

/// How long a static pod takes from its start until it is Ready. The startup probes of kubeadm begin after 10
/// seconds and run every 10 seconds (kubernetes:cmd/kubeadm/app/util/staticpod/utils.go, 1.33).
const STATIC_POD_PROBE: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(20));
/// How long a kubelet takes to update the mirror pod of a changed static pod.
const MIRROR_UPDATE: (Duration, Duration) = (Duration::from_millis(600), Duration::from_millis(1900));

/// Sets the status of a running pod from the time of its start and the number of its restarts.
type SetRunning = fn(&mut Value, &str, u32);

/// Detects static pods that stopped, started or were replaced.
pub(super) fn detect_static_pod_changes(shared: &SharedWorld, world: &mut World, seen: &mut StaticPods) {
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
    shared: SharedWorld,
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
async fn update_mirror_pod(shared: &SharedWorld, key: &StaticPodKey, process: &StaticPod, up: SetRunning) {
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
            true => url(KubeadmLayout::of(&world.shape).loopback(), 2379),
            false => world.etcd.members.values().map(EtcdMember::endpoint).collect::<Vec<_>>().join(","),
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
pub(super) fn show_added_flags(world: &mut World) {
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
