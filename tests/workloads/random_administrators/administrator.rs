//! The other administrator, who knows nothing of kup's run.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, EvictParams};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::layout::Layout;
use super::*;

/// How long the administrator's drain retries evictions that a PDB refuses.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verb {
    Cordon,
    Taint,
    Drain,
    Uncordon,
    /// Scales up a workload until the nodes have room for only this many more of its pods.
    Fill(usize),
}

#[derive(Clone, Copy, Debug)]
enum Start {
    /// Between the plan and the first step.
    BeforeRun,
    DuringRun(Duration),
    /// This long after kup has cordoned a worker.
    AfterCordon(usize, Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Act {
    verb: Verb,
    node: usize,
    start: Start,
    undone_after: Option<Duration>,
}

impl Act {
    pub(super) fn random(random: &mut Rng, workers: usize) -> Act {
        use Verb::*;
        let fill = Fill(random.usize(..3));
        let verb =
            random.choice([Cordon, Cordon, Taint, Drain, Drain, Uncordon, Uncordon, fill, fill]).unwrap();
        let node = random.usize(..workers);

        // Most drains take only seconds, so a random moment would rarely hit one.
        let longest = random.choice([3_000, 30_000]).unwrap();
        let delay = Duration::from_millis(random.u64(..longest));
        let start = match random.usize(..4) {
            0..3 if verb == Uncordon => Start::AfterCordon(node, delay),
            0 => Start::BeforeRun,
            1 => Start::AfterCordon(random.usize(..workers), delay),
            _ => Start::DuringRun(Duration::from_secs(random.u64(..workers as u64 * 80))),
        };

        let seconds = random.choice([None, Some(5..60), Some(60..400), Some(400..2_400)]).unwrap();
        let undone_after =
            seconds.filter(|_| verb != Uncordon).map(|range| Duration::from_secs(random.u64(range)));
        Act { verb, node, start, undone_after }
    }

    pub(super) async fn perform(self, cluster: Cluster, story: Arc<Mutex<Story>>) {
        match self.start {
            Start::BeforeRun => (),
            Start::DuringRun(delay) => sleep(run::QUESTION + delay).await,
            Start::AfterCordon(index, delay) => {
                let is_kups =
                    |node: Arc<Value>| node["metadata"]["annotations"]["kup.dev/cordoned"].is_string();
                while !is_kups(node(&lock(&cluster.world), &worker(index))) {
                    sleep(MOMENT).await;
                }
                sleep(delay).await;
            }
        }

        let began = Instant::now();
        self.change(&mut lock(&cluster.world), &mut lock(&story), true);
        if self.verb == Verb::Drain {
            let timeout = self.undone_after.map_or(DRAIN_TIMEOUT, |undone| undone.min(DRAIN_TIMEOUT));
            drop(tokio::time::timeout(timeout, evict_all(&cluster, &story, &worker(self.node))).await);
        }
        if let Some(delay) = self.undone_after {
            tokio::time::sleep_until(began + delay).await;
            self.change(&mut lock(&cluster.world), &mut lock(&story), false);
        }
    }

    /// Makes the change, or undoes it.
    fn change(self, world: &mut World, story: &mut Story, is_on: bool) {
        let node = worker(self.node);
        let text = match self.verb {
            Verb::Cordon | Verb::Drain if is_on => {
                world.cordon(&node, true);
                format!("{} {node}", if self.verb == Verb::Drain { "drains" } else { "cordons" })
            }
            Verb::Cordon | Verb::Drain | Verb::Uncordon => {
                world.cordon(&node, false);
                format!("uncordons {node}")
            }
            Verb::Taint => {
                world.store.update("nodes", "", &node, |node| {
                    let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
                    taints.retain(|taint| taint["key"] != "repair");
                    taints.extend(is_on.then(|| json!({ "key": "repair", "effect": "NoSchedule" })));
                    json_patch::merge(
                        node,
                        &json!({ "spec": { "taints": (!taints.is_empty()).then_some(taints) } }),
                    );
                });
                format!("{} {node}", if is_on { "taints" } else { "untaints" })
            }
            Verb::Fill(spare) => {
                let most = Layout::of(world, &story.scenario).most_fillers(&story.scenario.apps);
                let replicas = if is_on { most.saturating_sub(spare) } else { 0 };
                let name = format!("default/{FILLER}");
                patch(world, "deployments", &name, json!({ "spec": { "replicas": replicas } }));
                format!("scales {FILLER} to {replicas}")
            }
        };
        story.acts.push((world.now(), text));
    }
}

/// Evicts the pods that a node has now, as `kubectl drain` does.
async fn evict_all(cluster: &Cluster, story: &Arc<Mutex<Story>>, node: &str) {
    let api: Api<Pod> = Api::namespaced(cluster.client(), "default");
    let mut pods = Vec::from_iter(lock(&cluster.world).store.pods_on_in(node, "default").cloned());
    while !pods.is_empty() {
        for pod in std::mem::take(&mut pods) {
            let (name, uid) = (pod["metadata"]["name"].as_str().unwrap(), pod["metadata"]["uid"].to_string());
            // kup may have evicted it meanwhile.
            if !lock(story).evicted.insert(uid.clone()) {
                continue;
            }
            match api.evict(name, &EvictParams::default()).await {
                Ok(_) => {
                    let now = cluster.clock().now();
                    lock(story).acts.push((now, format!("evicts {name} from {node}")));
                }
                Err(_) => {
                    lock(story).evicted.remove(&uid);
                    pods.push(pod);
                }
            }
        }
        sleep(Duration::from_secs(5)).await;
    }
}
