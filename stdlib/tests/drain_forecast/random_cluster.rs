//! Random clusters with disruption budgets. The same seed gives the same cluster in the simulator and on a real API server.

use serde_json::{Value as Json, json};
use sim::random::Random;
use stdlib::drain_forecast::DrainStep;

/// After this time, kup calls a drain slow.
const TIMEOUT: u64 = 400_000;

/// The label with the pool of a worker.
pub(crate) const POOL: &str = "node.kubernetes.io/pool";

/// A random cluster, and the options of its drains.
pub(crate) struct RandomCluster {
    /// The names of the workers: those of the pool `w`, and those of the pool `g` with two GPUs and the taint `gpu`.
    pub(crate) workers: Vec<String>,
    /// The workloads, budgets and pods.
    pub(crate) objects: Vec<Json>,
    /// The workers that have only room for some more pods, as soon as all pods of the cluster have a node.
    pub(crate) room: Vec<(String, u64)>,
    pub(crate) options: DrainStep,
    /// The workers in the order of their drains, in batches.
    pub(crate) batches: Vec<Vec<String>>,
}

impl RandomCluster {
    /// Creates the cluster of a seed.
    pub(crate) fn new(seed: u64) -> RandomCluster {
        let random = &mut Random::new(seed);
        let [ordinary, with_gpus] = [2 + random.below(4), 1 + random.below(2)];
        let mut objects = Vec::new();
        for index in 0..1 + random.below(5) {
            objects.extend(workload(random, &format!("app{index}")));
        }
        if is_rare(random, 10) {
            objects.push(json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "lone", "namespace": "default" },
                "spec": { "containers": [{ "name": "main", "image": "lone:1" }], "volumes": [{ "name": "tmp", "emptyDir": {} }] },
                "status": { "phase": "Pending" },
            }));
        }
        let pool = |name: char, count: u64| (1..=count).map(move |number| format!("{name}{number}"));
        let workers: Vec<String> = pool('g', with_gpus).chain(pool('w', ordinary)).collect();
        let mut room = Vec::new();
        if is_rare(random, 4) {
            // The other nodes cannot take all pods of a drained one.
            let ordinary = workers.iter().filter(|worker| worker.starts_with('w'));
            room.extend(ordinary.map(|worker| (worker.clone(), random.below(3))));
        }
        let mut order = workers.clone();
        order.sort_by_cached_key(|_| random.bits());
        let deletes = !is_rare(random, 3);
        let options =
            DrainStep { emptydir: deletes, unmanaged: deletes, timeout: TIMEOUT, ..DrainStep::default() };
        let size = 1 + random.below(2) as usize;
        let batches = order.chunks(size).map(<[String]>::to_vec).collect();
        RandomCluster { workers, objects, room, options, batches }
    }
}

fn one_of<T: Clone>(random: &mut Random, values: &[T]) -> T {
    values[random.below(values.len() as u64) as usize].clone()
}

fn is_rare(random: &mut Random, one_in: u64) -> bool {
    random.below(one_in) == 0
}

/// Returns a random workload, and usually a budget for it.
fn workload(random: &mut Random, name: &str) -> Vec<Json> {
    let mut pod = json!({ "containers": [{ "name": "main", "image": "shop/app:1" }] });
    if is_rare(random, 4) {
        pod["tolerations"] = json!([{ "key": "gpu", "operator": "Exists" }]);
        pod["nodeSelector"] = json!({ POOL: "g" });
        pod["containers"][0]["resources"] = json!({ "limits": { "nvidia.com/gpu": "1" } });
    }
    if is_rare(random, 8) {
        // Its pods are never Ready.
        let probe = json!({ "exec": { "command": ["false"] }, "initialDelaySeconds": 10_000_000 });
        pod["containers"][0]["startupProbe"] = probe;
    }
    let kind = one_of(random, &["Deployment", "StatefulSet"]);
    let labels = json!({ "app": name });
    let mut objects = vec![json!({
        "apiVersion": "apps/v1", "kind": kind, "metadata": { "name": name, "namespace": "default" },
        "spec": {
            "replicas": 1 + random.below(6), "serviceName": name, "selector": { "matchLabels": labels },
            "template": { "metadata": { "labels": labels }, "spec": pod },
        },
        "status": {},
    })];
    let limits = [
        json!({ "maxUnavailable": 1 }),
        json!({ "maxUnavailable": "25%" }),
        json!({ "maxUnavailable": "50%" }),
        json!({ "minAvailable": 1 }),
        json!({ "minAvailable": 2 }),
        json!({ "minAvailable": "50%" }),
        json!({ "maxUnavailable": 0 }),
    ];
    let budgets = if is_rare(random, 20) { 2 } else { random.below(4).min(1) };
    for index in 0..budgets {
        let mut spec = one_of(random, &limits);
        spec["selector"] = json!({ "matchLabels": labels });
        if is_rare(random, 5) {
            spec["unhealthyPodEvictionPolicy"] = json!("AlwaysAllow");
        }
        objects.push(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": spec, "status": {},
            "metadata": { "name": format!("{name}-{index}"), "namespace": "default" },
        }));
    }
    objects
}
