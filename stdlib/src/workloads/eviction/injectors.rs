//! Orders evictions around injectors: the webhooks that new pods need. While one is down, a pod never gets its sidecar, or the API
//! refuses it. So an injector's last pod leaves its node last, and the pods that it covers stay until it is back.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use engine::problem::{Awaited, Reason};
use runtime::action::Context;
use runtime::failed_read::if_available;

use crate::scheduling::webhooks::{self, Webhook};
use crate::verb::Result;
use crate::workloads::controller::{self, ControllerLookup, parts, title};
use crate::workloads::rules::InjectorOutage;
use crate::workloads::wait::obstacle::{WaitObstacle, shortage};
use crate::workloads::watch::pod_cache::{DrainRole, WorkloadId};
use crate::workloads::watch::state::WatchState;
use crate::workloads::watch::{WorkloadWatch, lock, returns_in_lane};

/// How long kup uses its list of the injectors.
const LIST_AGE: Duration = Duration::from_secs(5 * 60);

/// How long a controller may need to create a pod. An operator may wait for the node instead.
const CREATION_TIME: Duration = Duration::from_secs(15);

/// The same while the old pod is terminating. A StatefulSet waits for its end, which never comes on a dead node.
const TERMINATION_TIME: Duration = Duration::from_secs(10 * 60);

/// How long a rollback waits for an injector.
const ROLLBACK_WAIT: Duration = Duration::from_secs(60);

/// A webhook with the workloads behind its Service.
struct Injector {
    webhook: Webhook,
    servers: Vec<WorkloadId>,
}

/// The injectors of a cluster.
#[derive(Default)]
pub(crate) struct Injectors {
    all: Vec<Injector>,
    listed_at: Option<Duration>,
}

/// Why a pod stays.
pub(crate) enum InjectorHold {
    /// It is an injector's last pod.
    ForClient(Reason),
    ForInjector(Box<WaitObstacle>),
}

impl Injectors {
    /// Returns why a pod on a drained node must stay because of an injector.
    pub(crate) fn hold(
        &self,
        watch: &WorkloadWatch,
        state: &mut WatchState,
        cx: &Context,
        node: &str,
        uid: &str,
        kept: &[String],
    ) -> Option<InjectorHold> {
        if self.all.is_empty() {
            return None;
        }

        let now = watch.now();
        // A rollback may be what repairs the injector or returns its node, so it waits only for a pod that is starting.
        let goes_back = state.notes.goes_back || cx.repairs_node;
        let returns = |other: &str| !goes_back && returns_in_lane(&watch.plan, other);
        if let Some((webhook, index)) = self.awaited_injector(state, node, uid, returns, now) {
            let server = &state.pods.workloads[index];
            let is_starting =
                server.failing == 0 && now < server.changed_at.max(server.progress.1) + ROLLBACK_WAIT;
            if !goes_back || is_starting {
                let mut obstacle = shortage(state, index, now);
                obstacle.reason = Reason::from(format!("its replacement needs the webhook {webhook}"))
                    .because(obstacle.reason);
                return Some(InjectorHold::ForInjector(Box::new(obstacle)));
            }
        }

        let client = title(state.pods.name(self.awaited_client(state, uid, kept, now)?));
        let reason =
            Reason::from(format!("it is the last pod of an admission webhook, so {client} is evicted first"));
        Some(InjectorHold::ForClient(reason.awaiting(Awaited::Workloads)))
    }

    /// Notes the workloads whose new pods a required webhook refuses until it has a node again.
    pub(crate) fn note_refusals(&self, state: &mut WatchState, now: Duration) {
        state.refused.clear();
        for injector in self.all.iter().filter(|injector| injector.webhook.must_answer) {
            let Some(server) = stopped_server(state, injector, now) else { continue };
            if !finds_no_node(state, server) {
                continue;
            }

            let clients = Vec::from_iter(state.pods.ids().filter(|index| is_client(state, injector, *index)));
            state.refused.extend(clients.into_iter().map(|client| (client, server)));
        }
    }

    pub(crate) fn is_injector(&self, index: WorkloadId) -> bool {
        self.all.iter().any(|injector| injector.servers.contains(&index))
    }

    /// Returns the injector that a pod on a drained node waits for. `returns` says whether a drained node comes back by itself.
    fn awaited_injector(
        &self,
        state: &WatchState,
        node: &str,
        uid: &str,
        returns: impl Fn(&str) -> bool,
        now: Duration,
    ) -> Option<(String, WorkloadId)> {
        let client = state.pods.get(uid)?.workload;
        let stopped = || self.all.iter().filter_map(|one| Some((one, stopped_server(state, one, now)?)));
        let is_unschedulable = |index: WorkloadId| {
            finds_no_node(state, index)
                || (state.refused.contains_key(&index) && state.pods.workloads[index].living == 0)
        };

        for (injector, index) in stopped().filter(|(injector, _)| is_client(state, injector, client)) {
            let server = &state.pods.workloads[index];
            let outage = InjectorOutage {
                is_unschedulable: is_unschedulable(index),
                expects_node: is_unschedulable(index)
                    && server.taken.keys().any(|other| other != node && returns(other)),
                is_drain_awaited: stopped().any(|(_, one)| {
                    is_unschedulable(one) && state.pods.workloads[one].taken.contains_key(node)
                }),
            };
            if outage.holds_clients() {
                return Some((injector.webhook.name.clone(), index));
            }
        }
        None
    }

    /// Returns the workload for which the last pod of an injector stays. `kept` are the pods that its drain has not evicted yet.
    fn awaited_client(
        &self,
        state: &WatchState,
        uid: &str,
        kept: &[String],
        now: Duration,
    ) -> Option<WorkloadId> {
        let own = state.pods.get(uid).filter(|pod| pod.ready_since.is_some())?.workload;
        for injector in self.all.iter().filter(|injector| injector.servers.contains(&own)) {
            if injector.servers.iter().map(|index| state.pods.workloads[*index].available()).sum::<u32>() > 1
            {
                continue;
            }

            let mut here = kept.iter().filter_map(|uid| state.pods.get(uid)).map(|pod| pod.workload);
            let drained = state.notes.nodes.values().flat_map(|note| note.takes.keys());
            let mut drained = drained.filter_map(|name| state.pods.id_of(name));
            let awaited = here.find(|other| self.leaves_before(state, injector, *other)).or_else(|| {
                drained
                    .find(|other| awaits_creation(state, *other, now) && is_client(state, injector, *other))
            });
            if awaited.is_some() {
                return awaited;
            }
        }
        None
    }

    /// Returns whether a workload leaves a node before an injector. Those that could be waiting for the injector's pod do not.
    fn leaves_before(&self, state: &WatchState, injector: &Injector, index: WorkloadId) -> bool {
        let workload = &state.pods.workloads[index];
        if !workload.budgets.is_empty() && (workload.spare.is_none() || workload.needs_neighbours) {
            return false;
        }

        let servers = || self.all.iter().flat_map(|one| &one.servers);
        let mut own = self.all.iter().filter(|one| one.servers.contains(&index));
        let covers_injector = own.any(|one| servers().any(|server| is_client(state, one, *server)));
        !self.is_injector(index) || (is_client(state, injector, index) && !covers_injector)
    }
}

fn is_client(state: &WatchState, injector: &Injector, index: WorkloadId) -> bool {
    let (namespace, kind, _) = parts(state.pods.name(index));
    kind != "Pod"
        && !injector.servers.contains(&index)
        && injector.webhook.covers(namespace, Some(&state.pods.workloads[index].labels))
}

fn finds_no_node(state: &WatchState, index: WorkloadId) -> bool {
    let workload = &state.pods.workloads[index];
    workload.unschedulable > 0 && workload.unschedulable == workload.living
}

/// Returns the workload of an injector that is down after a drain of this run.
fn stopped_server(state: &WatchState, injector: &Injector, now: Duration) -> Option<WorkloadId> {
    let is_up = injector.servers.iter().any(|index| state.pods.workloads[*index].steady(now) > 0);
    let was_drained = |index: &WorkloadId| {
        state.notes.counts.contains_key(state.pods.name(*index)) && state.need(*index) > 0
    };
    if is_up { None } else { injector.servers.iter().copied().find(was_drained) }
}

/// Returns whether a controller is about to replace an evicted pod.
fn awaits_creation(state: &WatchState, index: WorkloadId, now: Duration) -> bool {
    let workload = &state.pods.workloads[index];
    let limit = if workload.ending > 0 { TERMINATION_TIME } else { CREATION_TIME };
    let lacks_pod = workload.living < workload.size().max(state.need(index));
    workload.available() < workload.ready || (lacks_pod && now < workload.changed_at + limit)
}

/// Returns the workloads that a Service selects, and that drains move.
fn selected_by(state: &WatchState, namespace: &str, selector: &BTreeMap<String, String>) -> Vec<WorkloadId> {
    let mut selected = Vec::new();
    for (name, workload) in &state.pods.workloads {
        let has_labels = selector.iter().all(|(key, value)| workload.labels.get(key) == Some(value));
        if has_labels
            && !selector.is_empty()
            && workload.role == DrainRole::Moves
            && parts(name).0 == namespace
        {
            selected.extend(state.pods.id_of(name));
        }
    }
    selected
}

/// Finds the injectors, unless kup has just done so.
pub(crate) async fn read_injectors(watch: &WorkloadWatch, known: &Mutex<Injectors>) -> Result<()> {
    let is_recent = || lock(known).listed_at.is_some_and(|at| watch.now() < at + LIST_AGE);
    if is_recent() {
        return Ok(());
    }
    let _lock = watch.reads.lock().await;
    if is_recent() {
        return Ok(());
    }

    let all = if_available(webhooks::injectors(&watch.kube).await)?;
    let mut is_complete = all.is_some();
    let mut injectors = Vec::new();
    for webhook in all.unwrap_or_default() {
        let Some(service) = &webhook.service else { continue };
        let name = format!("{}/Service/{}", service.namespace, service.name);
        let found = controller::find(&watch.kube, "v1", &name).await?;
        is_complete &= !matches!(found, ControllerLookup::Forbidden(_));
        let ControllerLookup::Object(object) = found else { continue };

        let selector = serde_json::from_value(object["spec"]["selector"].clone()).unwrap_or_default();
        let servers = selected_by(&watch.state(), &service.namespace, &selector);
        injectors.push(Injector { webhook, servers });
    }

    if !is_complete {
        watch.state().warn("kup is not allowed to list mutating webhooks or their Services, so evicted pods may lose their sidecars".into());
    }
    *lock(known) = Injectors { all: injectors, listed_at: Some(watch.now()) };
    Ok(())
}

#[cfg(test)]
mod tests {
    use engine::workloads::{NodeNote, ReplicaCount};
    use serde_json::json;

    use super::*;

    const NOW: Duration = Duration::from_secs(1000);

    /// Shows the watch the only pod of a StatefulSet, with a condition such as `Ready=True`. Without one, the pod is gone.
    fn see(state: &mut WatchState, name: &str, condition: &str) {
        let (kind, status) = condition.split_once('=').unwrap_or_default();
        let owner = json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": name, "controller": true });
        let metadata = json!({ "namespace": "shop", "name": name, "uid": name, "ownerReferences": [owner] });
        let text =
            json!({ "metadata": metadata, "status": { "conditions": [{ "type": kind, "status": status }] } })
                .to_string();
        state.pods.apply(&serde_json::from_str(&text).unwrap(), condition.is_empty(), (NOW, NOW));
    }

    /// Returns workloads with their drained nodes. All but `web` are injectors for all pods.
    fn drained(workloads: &[(&str, &str)]) -> (WatchState, Injectors) {
        let mut state = WatchState::default();
        let mut injectors = Injectors::default();
        for (name, node) in workloads {
            see(&mut state, name, "Ready=True");
            let workload = format!("shop/StatefulSet/{name}");
            if *name != "web" {
                let webhook = Webhook { is_for_pods: true, ..Webhook::default() };
                injectors
                    .all
                    .push(Injector { webhook, servers: Vec::from_iter(state.pods.id_of(&workload)) });
            }
            state
                .notes
                .counts
                .insert(workload.clone(), ReplicaCount { ready: 1, wanted: 1, may_stop: false });
            let note: &mut NodeNote = state.notes.nodes.entry(node.to_string()).or_default();
            note.takes.insert(workload, 1);
            state.note_changed(node, NOW);
        }
        (state, injectors)
    }

    #[test]
    fn an_injector_stays_until_the_new_pods_of_its_clients_exist() {
        let (mut state, injectors) = drained(&[("mesh", "w1"), ("web", "w1")]);
        assert!(injectors.awaited_client(&state, "mesh", &["web".into()], NOW).is_some());
        see(&mut state, "web", "");
        assert!(injectors.awaited_client(&state, "mesh", &[], NOW).is_some());
        see(&mut state, "web", "PodScheduled=False");
        assert!(injectors.awaited_client(&state, "mesh", &[], NOW).is_none());
    }

    #[test]
    fn a_client_waits_only_for_an_injector_that_can_start() {
        let (mut state, injectors) = drained(&[("mesh", "w1"), ("web", "w2")]);
        let waits = |state: &WatchState, node: &str, returns: bool| {
            injectors.awaited_injector(state, node, "web", |_| returns, NOW).is_some()
        };
        assert!(!waits(&state, "w2", true));
        see(&mut state, "mesh", "Ready=False");
        assert!(waits(&state, "w2", false));
        see(&mut state, "mesh", "PodScheduled=False");
        assert!(waits(&state, "w2", true) && !waits(&state, "w2", false) && !waits(&state, "w1", true));
    }

    #[test]
    fn two_injectors_do_not_wait_for_each_other() {
        let (state, injectors) = drained(&[("mesh", "w1"), ("vault", "w1")]);
        assert!(injectors.awaited_client(&state, "mesh", &["mesh".into(), "vault".into()], NOW).is_none());

        let (mut state, injectors) = drained(&[("mesh", "w1"), ("vault", "w2"), ("web", "w2")]);
        see(&mut state, "mesh", "PodScheduled=False");
        see(&mut state, "vault", "PodScheduled=False");
        assert!(injectors.awaited_injector(&state, "w2", "web", |_| true, NOW).is_none());
    }
}
