//! Compares the forecast of drains with real drains on a real API server with its controllers. `tests/testbed/run.sh` starts them and
//! this test. All clusters share the API server: each has its own namespace, and its pods select its own nodes.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

extern crate kup_stdlib as stdlib;

mod comparison;
mod random_cluster;

use std::fmt::Debug;
use std::panic::AssertUnwindSafe;
use std::time::{Duration, Instant};

use futures::{FutureExt, StreamExt};
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use runtime::port::Ports;
use runtime::real::{ConnectOptions, SshOptions};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use crate::comparison::{Case, Comparison, seeds};
use crate::random_cluster::{POOL, RandomCluster};

/// The number of clusters without `KUP_SEEDS`.
const CLUSTERS: u64 = 200;

/// The number of clusters that exist at the same time. Most of them only wait.
const AT_ONCE: usize = 32;

/// How long the pods and budgets of a cluster must stay the same until its controllers count as idle.
const SETTLE: Duration = Duration::from_secs(8);

/// A round of a drain takes less than 20 seconds on an idle machine: kup asks every 5 seconds, and the scheduler retries after at
/// most 10. But the disruption controller can take the new pod of a StatefulSet for the evicted one, because it has the same name.
/// It then counts the new pod only after two minutes: `DeletionTimeout` in `pkg/controller/disruption/disruption.go`.
const PATIENCE: Duration = Duration::from_secs(180);

/// The limit for everything else that a cluster waits for.
const LIMIT: Duration = Duration::from_secs(180);

/// The label with the name of a node's cluster.
const CLUSTER: &str = "cluster";

/// A random cluster on the API server.
struct RealCluster {
    /// The name of its namespace, and the beginning of the names of its nodes.
    name: String,
    ports: Ports,
}

/// Creates an object of the API.
async fn create<K>(api: Api<K>, object: Json)
where
    K: Clone + Debug + DeserializeOwned + Serialize,
{
    let typed: K = serde_json::from_value(object.clone()).expect("an object of the API");
    if let Err(error) = api.create(&PostParams::default(), &typed).await {
        panic!("the API server refuses {object}: {error}");
    }
}

impl RealCluster {
    fn client(&self) -> kube::Client {
        self.ports.kube.clone().expect("a client")
    }

    fn node(&self, worker: &str) -> String {
        format!("{}-{worker}", self.name)
    }

    /// Repeats a question until its answer is yes. `log` can show why it stays no.
    async fn wait(&self, what: &str, log: &str, is_so: impl AsyncFn() -> bool) {
        let start = Instant::now();
        while !is_so().await {
            let name = &self.name;
            assert!(start.elapsed() < LIMIT, "cluster {name}: {what} after {LIMIT:?}; look at {log}.log");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    async fn create_nodes(&self, workers: &[String]) {
        for worker in workers {
            let name = self.node(worker);
            let pool = &worker[..1];
            let mut room = json!({ "cpu": "4", "memory": "16Gi", "pods": "110" });
            let mut spec = json!({});
            if pool == "g" {
                room["nvidia.com/gpu"] = json!("2");
                spec["taints"] = json!([{ "key": "gpu", "value": "true", "effect": "NoSchedule" }]);
            }
            let labels = json!({ "kubernetes.io/hostname": name, POOL: pool, CLUSTER: self.name });
            let node = json!({
                "metadata": { "name": name, "labels": labels }, "spec": spec,
                "status": { "capacity": room, "allocatable": room },
            });
            create(Api::<Node>::all(self.client()), node).await;
        }
        let nodes = Api::<Node>::all(self.client());
        let own = ListParams::default().labels(&format!("{CLUSTER}={}", self.name));
        self.wait("its nodes are not ready", "kwok", async || {
            // The API server gives a new node a taint, which a controller removes as soon as the node is ready.
            let is_closed = |node: &Node| {
                let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
                taints.iter().any(|taint| taint.key.starts_with("node.kubernetes.io/"))
            };
            nodes.list(&own).await.is_ok_and(|all| !all.items.iter().any(is_closed))
        })
        .await;
    }

    async fn create_objects(&self, objects: Vec<Json>) {
        let client = self.client();
        let name = self.name.as_str();
        create(Api::<Namespace>::all(client.clone()), json!({ "metadata": { "name": name } })).await;
        let kinds: Vec<Json> = objects.iter().map(|object| object["kind"].clone()).collect();
        for (kind, mut object) in kinds.iter().zip(objects) {
            object["metadata"]["namespace"] = json!(name);
            match kind.as_str() {
                Some("Deployment") => {
                    object["spec"]["template"]["spec"]["nodeSelector"][CLUSTER] = json!(name);
                    create(Api::<Deployment>::namespaced(client.clone(), name), object).await;
                }
                Some("StatefulSet") => {
                    object["spec"]["template"]["spec"]["nodeSelector"][CLUSTER] = json!(name);
                    create(Api::<StatefulSet>::namespaced(client.clone(), name), object).await;
                }
                Some("Pod") => {
                    object["spec"]["nodeSelector"][CLUSTER] = json!(name);
                    create(Api::<Pod>::namespaced(client.clone(), name), object).await;
                }
                Some("PodDisruptionBudget") => {
                    create(Api::<PodDisruptionBudget>::namespaced(client.clone(), name), object).await;
                }
                other => panic!("a random cluster has the unknown kind {other:?}"),
            }
        }
        let workloads = kinds.iter().filter(|kind| **kind != "PodDisruptionBudget").count();
        let mut last = None;
        let mut changed = Instant::now();
        let start = Instant::now();
        while last.is_none() || changed.elapsed() < SETTLE {
            assert!(
                start.elapsed() < LIMIT,
                "cluster {name}: its pods still change after {LIMIT:?}; look at kube-controller-manager.log"
            );
            tokio::time::sleep(Duration::from_secs(1)).await;
            let now = self.state(workloads).await;
            if now != last {
                (last, changed) = (now, Instant::now());
            }
        }
    }

    async fn pods(&self) -> Option<Vec<Pod>> {
        let pods = Api::<Pod>::namespaced(self.client(), &self.name);
        pods.list(&ListParams::default()).await.ok().map(|all| all.items)
    }

    /// Returns where the pods are, and what the budgets count. Returns nothing until each workload has a pod, and each budget
    /// was counted.
    async fn state(&self, workloads: usize) -> Option<Vec<String>> {
        let pods = self.pods().await?;
        let budgets = Api::<PodDisruptionBudget>::namespaced(self.client(), &self.name);
        let budgets = budgets.list(&ListParams::default()).await.ok()?.items;
        let mut state = Vec::new();
        for pod in &pods {
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref());
            let phase = pod.status.as_ref().and_then(|status| status.phase.as_ref());
            state.push(format!("{:?} {node:?} {phase:?}", pod.metadata.name));
        }
        for budget in &budgets {
            let status = budget.status.as_ref().filter(|status| status.observed_generation.is_some())?;
            state.push(format!("{:?} {:?}", status.expected_pods, status.current_healthy));
        }
        (pods.len() >= workloads).then_some(state)
    }

    /// Leaves a node only room for some more pods.
    async fn limit_room(&self, worker: &str, more: u64) {
        let name = self.node(worker);
        let is_here = |pod: &&Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) == Some(&name);
        let pods = self.pods().await.expect("the pods").iter().filter(is_here).count() as u64;
        let room = json!({ "status": { "allocatable": { "pods": (pods + more).to_string() } } });
        let nodes = Api::<Node>::all(self.client());
        let patched = nodes.patch_status(&name, &PatchParams::default(), &Patch::Merge(&room)).await;
        patched.unwrap_or_else(|error| panic!("the API server does not change {name}: {error}"));
    }

    /// Deletes the nodes after the pods, because no kubelet ends the pods of a deleted node.
    async fn delete(&self, workers: &[String]) {
        let namespaces = Api::<Namespace>::all(self.client());
        namespaces.delete(&self.name, &DeleteParams::default()).await.expect("the namespace is deleted");
        self.wait("its pods do not end", "kwok", async || {
            self.pods().await.is_some_and(|pods| pods.is_empty())
        })
        .await;
        for worker in workers {
            let nodes = Api::<Node>::all(self.client());
            nodes.delete(&self.node(worker), &DeleteParams::default()).await.expect("the node is deleted");
        }
    }
}

/// Creates a random cluster, compares its drains, and deletes it.
async fn compare(ports: &Ports, seed: u64) -> Comparison {
    let RandomCluster { workers, objects, room, options, batches } = RandomCluster::new(seed);
    let cluster = RealCluster { name: format!("c{seed}"), ports: ports.clone() };
    cluster.create_nodes(&workers).await;
    cluster.create_objects(objects).await;
    for (worker, more) in room {
        cluster.limit_room(&worker, more).await;
    }
    let batches = batches.iter().map(|batch| batch.iter().map(|worker| cluster.node(worker)).collect());
    let batches: Vec<Vec<String>> = batches.collect();
    let ports = ports.clone();
    let case = Case { seed, ports, options, batches, settle: SETTLE, patience: PATIENCE };
    let comparison = case.compare().await;
    cluster.delete(&workers).await;
    comparison
}

#[test]
fn no_real_drain_is_blocked_that_is_forecast_to_be_ok() {
    let kubeconfig = std::env::var_os("KUP_TESTBED").expect("start this test with tests/testbed/run.sh");
    let _ = runtime::tls::provider().install_default();
    let threads = tokio::runtime::Runtime::new().expect("threads");
    let start = Instant::now();
    let mut all = Comparison::default();
    let mut failed = Vec::new();
    threads.block_on(async {
        let options = ConnectOptions { kubeconfig: Some(kubeconfig.into()), context: None };
        let cluster = runtime::real::connect(&options).await.expect("the API server of run.sh");
        let ports = runtime::real::ports(Some(cluster), SshOptions::default());
        let seeds = seeds(CLUSTERS);
        let ports = &ports;
        let total = seeds.end - seeds.start;
        let compared = seeds
            .map(|seed| async move { (seed, AssertUnwindSafe(compare(ports, seed)).catch_unwind().await) });
        let mut compared = futures::stream::iter(compared).buffer_unordered(AT_ONCE).enumerate();
        while let Some((index, (seed, comparison))) = compared.next().await {
            match comparison {
                Ok(comparison) => all.add(comparison),
                Err(_) => failed.push(seed),
            }
            println!("{} of {total} clusters after {} s", index + 1, start.elapsed().as_secs());
        }
    });
    println!("\n{}\n{}", all.table(), all.wrong.join("\n"));
    assert!(
        failed.is_empty(),
        "these clusters have no result, for reasons that are printed above: {failed:?}"
    );
    all.check();
}
