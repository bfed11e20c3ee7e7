//! Checks the health of the whole cluster: first the system components, then every node and every
//! pod in `kube-system`. Problems that existed before the upgrade are ignored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::problem::{Reason, RootCause};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use runtime::step_warnings::warn_in_step;

use super::pod::{causes, not_ready, waiting};
use super::unready_pod::{self, with_verdict};
use super::{
    PodStarts, control_plane, heartbeat, is_excluded, kubelet_service, node, ready, rollout, servers,
};
use crate::api::{self, LiveNode};
use crate::finding::CLUSTER_REGRESSION;
use crate::host::Host;
use crate::pod_owner::Workload;
use crate::verb::{HealthProblem, Result};

/// The reasons for which a container waits and which do not go away by themselves.
const STUCK: [&str; 5] = [
    "CrashLoopBackOff",
    "ImagePullBackOff",
    "ErrImagePull",
    "CreateContainerConfigError",
    "CreateContainerError",
];

/// How long the rollouts may make no progress before kup checks every node and pod for the reason.
const IDLE_BEFORE_SEARCH: Duration = Duration::from_secs(30);

/// The longest time between two checks that counts as waiting. kup may not have been running in between.
const LONGEST_GAP: Duration = Duration::from_secs(60);

/// A rollout with more old pods than this takes many more minutes. So the next check can wait for this time.
const LONG_ROLLOUT: (i64, Duration) = (500, Duration::from_secs(30));

/// Without a baseline, an API that has been down for this many seconds is only a warning: the cluster evidently runs without it.
const ABANDONED_API: i64 = 24 * 3600;

/// The progress of the system's rollouts at the last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(default)]
pub(crate) struct SystemRollouts {
    /// The sum of the generations of all DaemonSets. It grows with each change.
    pub(crate) changes: i64,
    /// The highest number of updated pods since the last change.
    pub(crate) updated: i64,
    /// How long the number of updated pods has not increased.
    #[serde(with = "crate::handle::millis")]
    pub(crate) idle: Duration,
    /// The time of the last check, since the Unix epoch.
    #[serde(with = "crate::handle::millis")]
    pub(crate) at: Duration,
    /// The number of pods that this check found not updated. Each check counts them again.
    #[serde(skip)]
    pub(crate) old: i64,
}

impl SystemRollouts {
    /// Returns whether no check has looked at the rollouts.
    pub(crate) fn is_unknown(&self) -> bool {
        *self == SystemRollouts::default()
    }

    fn wait(&mut self, now: Duration) {
        if !self.at.is_zero() {
            self.idle += now.saturating_sub(self.at).min(LONGEST_GAP);
        }
        self.at = now;
    }

    /// Returns how long the next check can wait, at least.
    pub(crate) fn pause(&self) -> Duration {
        let (many, pause) = LONG_ROLLOUT;
        if self.old > many { pause } else { Duration::ZERO }
    }

    fn note(&mut self, sets: &[DaemonSet]) {
        let mut changes = 0;
        let mut updated = 0;
        self.old = 0;
        for set in sets.iter().filter(|set| is_system(set)) {
            changes += set.metadata.generation.unwrap_or_default();
            let status = set.status.as_ref().filter(|s| s.observed_generation >= set.metadata.generation);
            let new = status.and_then(|s| s.updated_number_scheduled).map_or(0, i64::from);
            updated += new;
            self.old += status.map_or(0, |s| i64::from(s.desired_number_scheduled) - new);
        }
        if changes != self.changes || updated > self.updated {
            *self = SystemRollouts { changes, updated, idle: Duration::ZERO, ..*self };
        }
    }
}

/// Checks the cluster. A rollout on a thousand nodes takes hours. While it makes progress, kup avoids lists that grow with the
/// number of nodes.
pub(crate) async fn check(
    cx: &Context,
    starts: &mut PodStarts,
    rollouts: &mut SystemRollouts,
) -> Result<HealthProblem> {
    rollouts.wait(cx.ports.clock.wall());
    let (found, pods, now) = check_system(cx, starts, rollouts).await?;
    if found.is_some() && rollouts.idle < IDLE_BEFORE_SEARCH {
        return Ok(found);
    }
    search(cx, found, &pods, now).await
}

/// Checks the cluster without waiting for its rollouts. A broken node comes first, because it also holds up the DaemonSets.
pub(crate) async fn check_once(cx: &Context) -> Result<HealthProblem> {
    let mut rollouts = SystemRollouts::default();
    let (found, pods, now) = check_system(cx, &mut PodStarts::new(), &mut rollouts).await?;
    match search(cx, found, &pods, now).await? {
        None => confirm(cx).await,
        found => Ok(found),
    }
}

/// Returns the problem of a node or a pod, or else that of the system, which is `found`.
async fn search(
    cx: &Context,
    found: HealthProblem,
    static_pods: &[Pod],
    now: Timestamp,
) -> Result<HealthProblem> {
    let awaited = found.as_ref().and_then(|found| found.cause.as_ref()).map(|cause| cause.name.as_str());
    let (sick, late) = check_nodes_and_pods(cx, static_pods, awaited, now).await?;
    let (None, Some(found)) = (&sick, found) else { return Ok(sick) };

    let Some(pod) = late else { return Ok(Some(found)) };
    Ok(Some(found.because(unready_pod::unready(cx, &pod).await.unwrap_or_default())))
}

/// Asks the servers and the nodes themselves, because the API shows the last state of one that cannot report any more.
pub(crate) async fn confirm(cx: &Context) -> Result<HealthProblem> {
    if let Some(problem) = servers::check_all(cx).await? {
        return Ok(Some(problem));
    }
    let nodes = api::live_nodes(&api::client(&cx.ports)?).await?;
    let names = nodes.iter().map(|node| node.name.as_str());
    let names: Vec<&str> = names.filter(|name| cx.inventory.nodes.contains_key(*name)).collect();
    let silent = heartbeat::silent_nodes(&cx.ports, &cx.inventory, &names).await?;
    Ok(silent.names.first().map(|name| heartbeat::problem(name)))
}

/// Checks the system components. Also returns the static pods of the control plane, and the time. It reads CoreDNS and the
/// API services only if everything before them is healthy.
async fn check_system(
    cx: &Context,
    starts: &mut PodStarts,
    rollouts: &mut SystemRollouts,
) -> Result<(HealthProblem, Arc<Vec<Pod>>, Timestamp)> {
    let kube = &api::client(&cx.ports)?;
    let ((api, now), pods, sets) =
        futures::try_join!(ready(&cx.ports, kube), api::static_pods(kube), api::daemon_sets(kube))?;
    rollouts.note(&sets);
    let mut found = api.or_else(|| control_plane::of_all(cx, &pods, starts, &not_ready));
    if found.is_none() {
        found = control_plane::leaders(cx, &pods, now).await?;
    }
    found = found.or_else(|| sets.iter().find_map(|set| rolled_out(set, &cx.inventory.excluded)));
    if found.is_none() {
        found = services(cx, kube, now).await?;
    }
    Ok((found, pods, now))
}

/// Checks CoreDNS and the API services.
async fn services(cx: &Context, kube: &kube::Client, now: Timestamp) -> Result<HealthProblem> {
    let services = Api::<APIService>::all(kube.clone());
    let unpaged = ListParams::default();
    let (dns, services) = futures::try_join!(
        api::find_in::<Deployment>("read the Deployment coredns", kube, api::SYSTEM, "coredns"),
        api::find("list the API services", services.list(&unpaged)),
    )?;
    let services = services.map(|list| list.items).unwrap_or_default();
    let service = || services.iter().find_map(|service| check_service(cx, service, now));
    let coredns = RootCause::workload(format!("{}/Deployment/coredns", api::SYSTEM));
    Ok(dns.as_ref().and_then(check_dns).map(|problem| problem.blaming(coredns)).or_else(service))
}

/// Checks every node and every pod in `kube-system`. Also returns the first pod that is not Ready, which can be the cause of
/// another problem, such as that of the `awaited` workload. This needs one list of each kind, regardless of the number of nodes.
async fn check_nodes_and_pods(
    cx: &Context,
    static_pods: &[Pod],
    awaited: Option<&str>,
    now: Timestamp,
) -> Result<(HealthProblem, Option<Pod>)> {
    let kube = &api::client(&cx.ports)?;
    let beats = Api::<Lease>::namespaced(kube.clone(), node::LEASES);
    let (nodes, beats, pods) = futures::try_join!(
        api::live_nodes(kube),
        api::list("list the nodes' leases", &beats, ListParams::default()),
        api::other_system_pods(kube),
    )?;
    let sick = check_nodes(cx, &nodes, &beats, now).await;
    let pods: Vec<&Pod> = static_pods.iter().chain(pods.iter()).filter(|pod| !is_excluded(cx, pod)).collect();
    let sick = sick.or_else(|| pods.iter().find_map(|pod| stuck(cx, pod)));
    let sick = with_verdict(cx, sick, &pods).await;

    // A pod that was stuck before the run is excused, but it still holds up the rollout of its workload.
    let is_awaited = |pod: &Pod| awaited == Some(Workload::of(&pod.metadata).to_string().as_str());
    let mut others =
        pods.iter().filter(|pod| !cx.inventory.unhealthy.contains(&owner(pod)) || is_awaited(pod));
    Ok((sick, others.find(|pod| !api::is_ready(pod) && !api::is_finished(pod)).map(|pod| (*pod).clone())))
}

/// Checks the nodes of the inventory. Nodes that joined during the run are ignored.
async fn check_nodes(cx: &Context, nodes: &[LiveNode], beats: &[Lease], now: Timestamp) -> HealthProblem {
    let beats: BTreeMap<&str, &Lease> =
        beats.iter().filter_map(|lease| Some((lease.metadata.name.as_deref()?, lease))).collect();
    let (known, problem) = nodes.iter().find_map(|node| {
        let known = cx.inventory.nodes.get(&node.name)?;
        Some((known, node::check_conditions(node, beats.get(node.name.as_str()).copied(), now)?))
    })?;
    Some(problem.because(kubelet_service::crash(&Host::named(cx, known)).await))
}

/// Returns whether a DaemonSet is critical for the system.
fn is_system(set: &DaemonSet) -> bool {
    node::is_critical(&set.metadata, set.spec.template.spec.as_ref())
}

/// Checks the rollout of a DaemonSet, if it is critical for the system. The run cannot wait for a rollout that nodes
/// hold up which it leaves out: [`held_up`] reports it at the end.
fn rolled_out(set: &DaemonSet, excluded: &[String]) -> HealthProblem {
    let is_expected = is_system(set) && rollout::held_up(set, excluded).is_none();
    let found = rollout::daemon_set(set, excluded.len()).filter(|_| is_expected)?;
    Some(Reason::from(found).blaming(of_daemon_set(set)))
}

/// Blames a DaemonSet.
pub(super) fn of_daemon_set(set: &DaemonSet) -> RootCause {
    RootCause::workload(format!("{}/DaemonSet/{}", api::namespace(&set.metadata), api::name(&set.metadata)))
}

/// Returns the rollouts that nodes hold up which the run leaves out.
pub(crate) async fn held_up(cx: &Context) -> Result<Vec<String>> {
    if cx.inventory.excluded.is_empty() {
        return Ok(Vec::new());
    }
    let sets = api::daemon_sets(&api::client(&cx.ports)?).await?;
    let system = sets.iter().filter(|set| is_system(set));
    Ok(system.filter_map(|set| rollout::held_up(set, &cx.inventory.excluded)).collect())
}

/// Checks the Deployment of CoreDNS.
fn check_dns(dns: &Deployment) -> HealthProblem {
    let status = dns.status.as_ref()?;
    let wanted = dns.spec.replicas.unwrap_or(1);
    let updated = status.updated_replicas.unwrap_or_default();
    if status.observed_generation < dns.metadata.generation || updated < wanted {
        return Some(format!("CoreDNS: {updated} of {wanted} pods are updated").into());
    }
    let available = status.available_replicas.unwrap_or_default();
    (available < wanted).then(|| format!("CoreDNS: {available} of {wanted} pods are available").into())
}

/// Lists the pods in `kube-system` that cannot run, by the names that [`stuck`] compares.
pub(crate) async fn stuck_pods(kube: &kube::Client) -> Result<Vec<String>> {
    let pods = Api::<Pod>::namespaced(kube.clone(), api::SYSTEM);
    let mut sick = Vec::new();
    api::pages("list the pods of kube-system", &pods, ListParams::default(), |pod: Pod| {
        sick.extend(is_stuck(&pod).map(|_| owner(&pod)));
    })
    .await?;
    Ok(sick)
}

/// Checks whether a pod is stuck. Ignores it if the pod, or the one that it replaces, was stuck before the run.
pub(super) fn stuck(cx: &Context, pod: &Pod) -> HealthProblem {
    let reason = is_stuck(pod).filter(|_| must_run(cx, pod))?;
    let on = api::node_name(pod).map_or(String::new(), |node| format!(" on {node}"));
    let found = format!("{}{on} is in {reason}", api::name(&pod.metadata));
    Some(Reason::from(found).because(causes(pod)))
}

/// Returns whether a pod belongs to the system, and was not stuck before the run.
pub(super) fn must_run(cx: &Context, pod: &Pod) -> bool {
    pod.metadata.namespace.as_deref() == Some(api::SYSTEM)
        && !api::is_finished(pod)
        && api::label(&pod.metadata, api::TEST_POD).is_none()
        && !cx.inventory.unhealthy.contains(&owner(pod))
}

fn is_stuck(pod: &Pod) -> Option<&str> {
    waiting(pod).filter(|reason| STUCK.contains(reason))
}

/// Returns a name that stays the same when a drain replaces the pod: the name of its owner. A
/// DaemonSet has one pod per node, so its name includes the node.
pub(super) fn owner(pod: &Pod) -> String {
    let Some(owner) = api::controller(&pod.metadata) else { return api::name(&pod.metadata).to_string() };
    match owner.kind.as_str() {
        "DaemonSet" => format!("DaemonSet {} on {}", owner.name, api::node_name(pod).unwrap_or_default()),
        kind => format!("{kind} {}", owner.name),
    }
}

/// Checks an API service. Ignores it if it was unavailable before the run, or if a user has accepted its regression.
fn check_service(cx: &Context, service: &APIService, now: Timestamp) -> HealthProblem {
    let conditions = service.status.as_ref()?.conditions.as_deref()?;
    let down = conditions.iter().find(|c| c.type_ == "Available" && c.status != "True")?;
    let name = api::name(&service.metadata);
    let reason = down.reason.as_deref().unwrap_or("no reason given");
    let text = format!("APIService {name} is unavailable ({reason})");

    let since = down.last_transition_time.as_ref();
    let is_recent = since.is_none_or(|time| time.0.as_second() + ABANDONED_API > now.as_second());
    let was_available = cx.node_tests.as_ref().and_then(|tests| tests.was_available(name));
    if !was_available.unwrap_or(is_recent) || cx.accepted.contains(&CLUSTER_REGRESSION.at(name, "").name()) {
        warn_in_step(text + &super::since(since));
        return None;
    }
    if was_available.is_some() {
        return Some(Reason::from(text + ", but was available before the run").blaming(RootCause::cluster()));
    }
    Some(Reason::from(text).blaming(RootCause::cluster()))
}
