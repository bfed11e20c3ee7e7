//! Holds a drain whose pods would preempt pods that a workload needs. A preemption bypasses the eviction API, and so the PDB.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::plan::Step;
use engine::problem::{Advice, Failure, RootCause};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use runtime::failed_read::if_available;
use runtime::port::Ports;

use crate::finding::NOT_RECOVERED;
use crate::scheduling::volumes::Volumes;
use crate::verb::Result;
use crate::workloads::controller::title;
use crate::workloads::wait::obstacle::WaitObstacle;
use crate::workloads::watch::pod_cache::DrainRole;
use crate::workloads::watch::state::WatchState;
use crate::workloads::watch::{WorkloadWatch, lock};

/// The time between two forecasts for a node that waits.
const RETRY: Duration = Duration::from_secs(30);

/// Asks what the drains of some nodes preempt.
pub(crate) struct PreemptionQuery<'q> {
    pub(crate) drain: &'q Step,
    pub(crate) nodes: Vec<String>,
    pub(crate) all_nodes: Vec<Node>,
    pub(crate) volumes: Volumes,
    pub(crate) pods: Vec<KnownPod>,
}

/// A pod in the run's model of the cluster.
pub(crate) struct KnownPod {
    pub(crate) name: String,
    /// Empty if it has none.
    pub(crate) node: String,
    pub(crate) shape: Arc<str>,
    /// Whether it is Ready, or on its way there.
    pub(crate) is_healthy: bool,
}

/// Two workloads, each as `NAMESPACE/KIND/NAME`.
#[derive(Clone)]
pub(crate) struct Preemption {
    pub(crate) victim: String,
    pub(crate) by: String,
}

/// The forecast is a higher layer, so it is passed in.
pub(crate) type PreemptionForecast =
    for<'q> fn(&'q Ports, PreemptionQuery<'q>) -> BoxFuture<'q, Result<Vec<Preemption>>>;

/// The check for preemptions.
pub(super) struct PreemptionCheck {
    foresee: PreemptionForecast,
    /// The answer for each node that waits, and until when it holds.
    known: Mutex<HashMap<String, (Duration, Option<Preemption>)>>,
}

impl PreemptionCheck {
    pub(super) fn new(foresee: PreemptionForecast) -> PreemptionCheck {
        PreemptionCheck { foresee, known: Mutex::default() }
    }

    /// Returns why a node must wait until others are back. Fails if its drain does the downtime alone.
    pub(super) async fn obstacle(
        &self,
        watch: &WorkloadWatch,
        node: &str,
        drain: &Step,
    ) -> Result<Option<WaitObstacle>> {
        if watch.settings.only_warns_at(node) || !may_preempt(&mut watch.state(), node, watch.now()) {
            return Ok(None);
        }

        let is_alone = watch.state().notes.nodes.keys().all(|other| other == node);
        let known =
            lock(&self.known).get(node).filter(|(until, _)| watch.now() < *until && !is_alone).cloned();
        let found = match known {
            Some((_, known)) => known,
            None => {
                let question = question(&watch.state(), node, drain);
                let harmful = if_available((self.foresee)(&watch.session.ports, question).await)?;
                let is_open =
                    |one: &Preemption| !watch.state().notes.before_accepting.contains_key(&one.victim);
                let found = harmful.into_iter().flatten().find(is_open);
                lock(&self.known).insert(node.to_string(), (watch.now() + RETRY, found.clone()));
                found
            }
        };

        let Some(Preemption { victim, by }) = found else { return Ok(None) };
        let text = format!("the drain of {node} would harm {}, because {}", title(&victim), why(&title(&by)));
        if !is_alone {
            return Ok(Some(WaitObstacle::other(&victim, text)));
        }
        let finding = NOT_RECOVERED.at(&victim, text).with_hint(fix(&victim));
        Err(Failure {
            pauses: true,
            ..Failure::of(vec![finding]).blaming(RootCause::cluster().blocking(node).lasting())
        })
    }
}

/// Returns whether a pod of a node outranks another one, and may find no free room. Negative priorities mark placeholders.
fn may_preempt(state: &mut WatchState, node: &str, now: Duration) -> bool {
    let running = state.pods.workloads.values().filter(|one| one.role != DrainRole::Ends && one.living > 0);
    let lowest = running.filter(|one| one.priority >= 0).map(|one| one.priority).min().unwrap_or(0);

    // The other drains compete for the same room. At worst, the important pods come last.
    let drained = state.notes.nodes.keys().filter(|other| *other != node && state.pods.is_reserved(other));
    let moving = drained.map(String::as_str).chain([node]).flat_map(|one| state.pods.moving_on(one));
    let mut pods =
        Vec::from_iter(moving.map(|(uid, pod)| (state.pods.workloads[pod.workload].priority, uid)));
    pods.sort();
    let important = &pods[pods.partition_point(|(priority, _)| *priority <= lowest)..];
    if important.is_empty() {
        return false;
    }

    let uids = Vec::from_iter(pods.iter().map(|(_, uid)| &***uid));
    let without_place = state.model.without_place(node, &uids, now);
    important.iter().any(|(_, uid)| without_place.contains(&&***uid))
}

/// Copies the model for a forecast of the drain of a node, and of the other current ones.
fn question<'q>(state: &WatchState, node: &str, drain: &'q Step) -> PreemptionQuery<'q> {
    let others = state.notes.nodes.keys().filter(|other| *other != node && state.pods.is_reserved(other));
    let mut pods = Vec::new();
    for (uid, pod) in state.model.pods() {
        let cached = state.pods.get(uid);
        pods.push(KnownPod {
            name: cached.map_or(uid, |cached| &cached.name).to_string(),
            node: pod.node.clone(),
            shape: pod.shape.clone(),
            is_healthy: !pod.node.is_empty() && cached.is_none_or(|cached| !cached.is_failing),
        });
    }
    pods.sort_by(|one, other| one.name.cmp(&other.name));

    PreemptionQuery {
        drain,
        nodes: others.cloned().chain([node.to_string()]).collect(),
        all_nodes: state.model.nodes.values().cloned().collect(),
        volumes: state.model.volumes.clone(),
        pods,
    }
}

/// Describes the downtime for the victim.
pub(crate) fn why(by: &str) -> String {
    format!("a pod of {by} fits only by preempting a pod that its PDB or its availability needs")
}

pub(crate) fn fix(victim: &str) -> Advice {
    let accept = NOT_RECOVERED.at(victim, "").name();
    format!(
        "add a node, or give both workloads the same priority; or accept its downtime with `--accept {accept} --why \"...\"`"
    )
    .into()
}
