//! Compares the simulated cluster after the last command with the one before the first run. This reads only the simulation.

use std::sync::Arc;

use operations::environment::Environment;
use operations::options::{GlobalOptions, RunOptions};
use operations::{Context, Notice, NoticeListener, PasswordSource};
use serde_json::Value as Json;
use sim::world::{World, lock};

use super::case::Goal;
use crate::support::Kup;

/// The parts of the names of labels and annotations that kup adds to a node.
const MARKS: [&str; 3] = ["kup.dev/", "exclude-from-external-load-balancers", "scale-down-disabled"];

/// The files that a node has only while kup has taken something from it.
const NOTES: [&str; 2] = ["/var/lib/kup/out-of-service", "/etc/kubernetes/kup-stopped/etcd.yaml"];

/// The state of the cluster at the end.
pub(super) struct End {
    /// Each difference from the start. It has the name of its node, if it has one.
    pub(super) differences: Vec<String>,
    /// Those of them that are wrong regardless of the start.
    pub(super) unhealthy: Vec<String>,
    /// The hosts that are off.
    pub(super) without_power: Vec<String>,
    /// The pods that were the last ready one of their workload when kup evicted them.
    pub(super) last_pods: Vec<String>,
}

struct Nobody;

impl NoticeListener for Nobody {
    fn notice(&self, _: Notice<'_>) {}
}

impl PasswordSource for Nobody {
    fn is_available(&self) -> bool {
        false
    }

    fn sudo_password(&self) -> operations::Result<String> {
        unreachable!("a simulated node has no password")
    }
}

pub(super) fn context(kup: &Kup) -> Context {
    let global = GlobalOptions { state_dir: Some(kup.state()), ..GlobalOptions::default() };
    Context { global, listener: Arc::new(Nobody), passwords: Arc::new(Nobody) }
}

/// Looks at the cluster of its first run. The operator has `repaired` some nodes, and kup need not undo that. The last run has
/// promised to reach the `goal`.
pub(super) fn inspect(kup: &Kup, first_run: &str, repaired: &[String], goal: Option<&Goal>) -> End {
    let cx = context(kup);
    let args = RunOptions { sim: Some(format!("run:{first_run}")), ..RunOptions::default() };
    let environment = Environment::new(&cx, &args).unwrap();
    let simulation = environment.simulation().unwrap();

    sim::runtime_without_io().block_on(async {
        simulation.connect(&cx, None).await.unwrap();
        let cluster = simulation.started().unwrap();
        let world = lock(&cluster.world);
        let start =
            sim::Cluster::start(world.shape.clone(), seed_of(kup, first_run), faults_of(kup, first_run));
        let mut differences = Vec::new();
        for node in world.store.list("nodes") {
            differences.extend(problems(&world, node));
        }
        differences.extend(pods_without_owner(&world));
        differences.extend(goal.into_iter().flat_map(|goal| other_versions(&world, goal)));

        let unhealthy = differences.clone();
        let last_pods = world.last_pods.clone();
        let without_power =
            world.nodes.values().filter(|host| !host.up).map(|host| host.name.clone()).collect();
        drop(world);

        repaired.iter().for_each(|node| start.repair(node));
        differences.extend(sim::ObserverBaseline::of(&start).mistakes(cluster));
        End { differences, unhealthy, without_power, last_pods }
    })
}

fn parameters(kup: &Kup, run: &str) -> Json {
    let text = std::fs::read_to_string(kup.state().join(format!("runs/{run}/simulation.jsonl"))).unwrap();
    serde_json::from_str(text.lines().next().unwrap()).unwrap()
}

fn seed_of(kup: &Kup, run: &str) -> u64 {
    parameters(kup, run)["seed"].as_u64().unwrap()
}

fn faults_of(kup: &Kup, run: &str) -> Vec<sim::Fault> {
    let texts: Vec<String> = serde_json::from_value(parameters(kup, run)["faults"].take()).unwrap();
    texts.iter().map(|text| sim::Fault::parse(text).unwrap()).collect()
}

/// Describes the pods that `surge` has not returned to their ReplicaSets.
fn pods_without_owner(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for pod in world.store.list("pods") {
        let metadata = &pod["metadata"];
        if metadata["annotations"]["kup.dev/replaced"].is_string() && metadata["deletionTimestamp"].is_null()
        {
            let node = pod["spec"]["nodeName"].as_str().unwrap();
            found.push(format!("{node} has the pod {} outside of its ReplicaSet", metadata["name"]));
        }
    }
    found
}

/// Describes the nodes whose kubelet runs in another version than the goal, or would do so after its next start.
fn other_versions(world: &World, goal: &Goal) -> Vec<String> {
    let mut found = Vec::new();
    for name in goal.nodes.iter().filter(|name| world.store.get("nodes", "", name).is_some()) {
        let Some(host) = world.nodes.get(name) else { continue };
        let installed = format!("v{}", host.packages.version("kubelet").unwrap());
        if let Some(other) = [&host.kubelet_running, &installed].into_iter().find(|own| **own != goal.version)
        {
            found.push(format!("{name} has the kubelet {other}, and not {}", goal.version));
        }
    }
    found
}

/// Returns what is wrong with a node, or left on it.
fn problems(world: &World, node: &Json) -> Vec<String> {
    let name = node["metadata"]["name"].as_str().unwrap();
    let Some(host) = world.nodes.get(name) else { return Vec::new() };
    let mut found = Vec::new();

    let conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    if !conditions.into_iter().any(|one| one["type"] == "Ready" && one["status"] == "True") {
        found.push(format!("{name} is not Ready"));
    }
    for component in ["kube-apiserver", "etcd"] {
        if host.control_plane && !world.component_up(name, component) {
            found.push(format!("{name} runs no {component}"));
        }
    }

    for part in ["labels", "annotations"] {
        let keys = node["metadata"][part].as_object().into_iter().flat_map(|all| all.keys());
        // kubeadm keeps the control plane out of the load balancers of Services.
        let is_usual = |key: &str| host.control_plane && key.contains("exclude-from");
        let own = keys.filter(|key| MARKS.iter().any(|mark| key.contains(mark)) && !is_usual(key));
        found.extend(own.map(|key| format!("{name} has the mark {key}")));
    }
    let notes = NOTES.iter().filter(|path| host.files.text(path).is_some());
    found.extend(notes.map(|path| format!("{name} has the file {path}")));
    found
}
