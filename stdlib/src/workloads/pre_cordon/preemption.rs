//! Holds a drain whose pods would preempt pods that a workload needs. A preemption bypasses the eviction API, and so the PDB.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use engine::plan::Step;
use engine::problem::{Advice, Failure, RootCause};
use futures::future::BoxFuture;
use runtime::failed_read::if_available;
use runtime::port::Ports;

use crate::finding::NOT_RECOVERED;
use crate::verb::Result;
use crate::workloads::controller::title;
use crate::workloads::wait::obstacle::Obstacle;
use crate::workloads::watch::pod_cache::Fate;
use crate::workloads::watch::state::State;
use crate::workloads::watch::{Watch, lock};

/// The forecast reads all pods, so a cluster with room is not asked again for this long for each pod.
const PAUSE_PER_POD: Duration = Duration::from_millis(20);

/// The time between two forecasts for a node that waits.
const RETRY: Duration = Duration::from_secs(30);

/// Asks what the drains of some nodes preempt.
pub(crate) struct PreemptionQuery<'q> {
    pub(crate) drain: &'q Step,
    pub(crate) nodes: Vec<String>,
}

/// The answer of the forecast.
pub(crate) struct Outlook {
    pub(crate) harmful: Vec<Preemption>,
    /// Whether each pod that can preempt others would find another node now.
    pub(crate) has_room: bool,
}

/// Two workloads, each as `NAMESPACE/KIND/NAME`.
#[derive(Clone)]
pub(crate) struct Preemption {
    pub(crate) victim: String,
    pub(crate) by: String,
}

/// The forecast is a higher layer, so it is passed in.
pub(crate) type Foresee = for<'q> fn(&'q Ports, PreemptionQuery<'q>) -> BoxFuture<'q, Result<Outlook>>;

/// The check for preemptions.
pub(super) struct Preemptions {
    foresee: Foresee,
    /// Until when an answer holds, for a node that waits, or with an empty name for all nodes.
    known: Mutex<HashMap<String, (Duration, Option<Preemption>)>>,
}

impl Preemptions {
    pub(super) fn new(foresee: Foresee) -> Preemptions {
        Preemptions { foresee, known: Mutex::default() }
    }

    /// Returns why a node must wait until others are back. Fails if its drain does the downtime alone.
    pub(super) async fn obstacle(&self, watch: &Watch, node: &str, drain: &Step) -> Result<Option<Obstacle>> {
        if watch.settings.only_warns_at(node) || !has_important_pods(&watch.state(), node) {
            return Ok(None);
        }

        let mut nodes =
            Vec::from_iter(watch.state().notes.nodes.keys().filter(|other| *other != node).cloned());
        let is_alone = nodes.is_empty();
        let current =
            |name: &str| lock(&self.known).get(name).filter(|(until, _)| watch.now() < *until).cloned();
        let found = match current("").or(current(node).filter(|_| !is_alone)) {
            Some((_, known)) => known,
            None => {
                nodes.retain(|other| watch.state().pods.is_reserved(other));
                nodes.push(node.to_string());
                let Some(outlook) = if_available(
                    (self.foresee)(&watch.session.ports, PreemptionQuery { drain, nodes }).await,
                )?
                else {
                    return Ok(None);
                };
                let is_open =
                    |one: &Preemption| !watch.state().notes.before_accepting.contains_key(&one.victim);
                let found = outlook.harmful.into_iter().find(is_open);
                let for_all = outlook.has_room && found.is_none();
                let (name, time) = if for_all {
                    ("", PAUSE_PER_POD * watch.state().pods.len() as u32)
                } else {
                    (node, RETRY)
                };
                lock(&self.known).insert(name.to_string(), (watch.now() + time, found.clone()));
                found
            }
        };

        let Some(Preemption { victim, by }) = found else { return Ok(None) };
        let text = format!("the drain of {node} would harm {}, because {}", title(&victim), why(&title(&by)));
        if !is_alone {
            return Ok(Some(Obstacle::other(&victim, text)));
        }
        let finding = NOT_RECOVERED.at(&victim, text).with_hint(fix(&victim));
        Err(Failure {
            pauses: true,
            ..Failure::of(vec![finding]).blaming(RootCause::cluster().blocking(node).lasting())
        })
    }
}

/// Returns whether a drain moves a pod that outranks another workload. Negative priorities mark placeholders.
fn has_important_pods(state: &State, node: &str) -> bool {
    let victims = state
        .pods
        .workloads
        .values()
        .filter(|one| one.role != Fate::Ends && one.living > 0 && one.priority >= 0);
    let lowest = victims.map(|one| one.priority).min().unwrap_or(0);
    let mut own = state.pods.on(node).map(|pod| &state.pods.workloads[pod.workload]);
    own.any(|one| one.role != Fate::Stays && one.priority > lowest)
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
