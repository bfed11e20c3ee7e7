//! Checks the health of the control plane: the API is ready, every static pod of every control plane node is healthy,
//! and the leaders renew their leases. etcd and the API servers must answer themselves, whatever their pods show.

use engine::inventory::Node;
use engine::problem::{Reason, RootCause};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;

use super::pod::{not_ready, runs};
use super::unready_pod::{self, with_verdict};
use super::{PodStarts, is_excluded, node, ready, renewed, restarted, servers};
use crate::api;
use crate::verb::{HealthProblem, Result};

/// The static pods of a control plane node. etcd is only one of them if it is stacked.
const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// The components that elect a leader.
const LEADERS: [&str; 2] = [CONTROLLER_MANAGER, SCHEDULER];
const CONTROLLER_MANAGER: &str = "kube-controller-manager";
const SCHEDULER: &str = "kube-scheduler";

/// The default duration of a leader's lease in seconds (`--leader-elect-lease-duration`). After
/// that, another instance can become the leader.
const LEASE_SECONDS: i64 = 15;

/// Returns why a static pod is not healthy.
type StaticPodJudge<'a> = &'a dyn Fn(&Pod) -> HealthProblem;

/// Checks the control plane.
pub(crate) async fn check(cx: &Context, starts: &mut PodStarts) -> Result<HealthProblem> {
    let kube = &api::client(&cx.ports)?;
    let ((api, now), pods) = futures::try_join!(ready(&cx.ports, kube), api::static_pods(kube))?;
    if let Some(problem) = api.or_else(|| of_all(cx, &pods, starts, &unfit)) {
        // The status of such a pod says nothing about the cause, but its host can.
        if let Some(pod) =
            pods.iter().find(|pod| has_silent_kubelet(pod) && unfit(pod).is_some_and(|own| *own == *problem))
        {
            let found = servers::check_all(cx).await?;
            return Ok(found.or(Some(problem.because(unready_pod::judge(cx, pod).await))));
        }
        let pods: Vec<&Pod> = pods.iter().collect();
        return Ok(with_verdict(cx, Some(problem), &pods).await);
    }
    match servers::check_all(cx).await? {
        None => leaders(cx, &pods, now).await,
        found => Ok(found),
    }
}

/// Checks the static pods of each control plane node.
pub(crate) fn of_all(
    cx: &Context,
    pods: &[Pod],
    starts: &mut PodStarts,
    judge: StaticPodJudge,
) -> HealthProblem {
    // This checks all pods, even after the first finding, so that it notices every restart.
    let mut findings = Vec::new();
    for node in node::control_planes(&cx.inventory) {
        let pods: Vec<&Pod> = pods.iter().filter(|pod| api::node_name(pod) == Some(&node.name)).collect();
        findings.extend(of_node(node, &pods, starts, judge));
    }
    // A node can join during the run, for example with the name of one that the run has removed.
    let is_on_new = |pod: &&Pod| {
        api::node_name(pod).is_some_and(|node| !cx.inventory.nodes.contains_key(node))
            && !is_excluded(cx, pod)
    };
    findings.into_iter().next().or_else(|| pods.iter().filter(is_on_new).find_map(judge))
}

/// Returns the components that a control plane node runs as static pods.
pub(super) fn components(node: &Node) -> impl Iterator<Item = &'static str> {
    COMPONENTS.into_iter().filter(|component| node.stacked() || *component != "etcd")
}

/// Checks the static pods of one node. `pods` are the pods of this node.
pub(crate) fn of_node(
    node: &Node,
    pods: &[&Pod],
    starts: &mut PodStarts,
    judge: StaticPodJudge,
) -> HealthProblem {
    // If the apiserver is not a static pod, there are no static pods to expect.
    node.apiserver.as_ref()?;
    let mut findings: Vec<Reason> = Vec::new();
    for component in components(node) {
        match pods.iter().find(|pod| api::is_static(pod) && is_component(pod, component)) {
            None => findings.push(format!("{component}-{} is missing", node.name).into()),
            Some(pod) => findings.extend(restarted(pod, starts).into_iter().chain(judge(pod))),
        }
    }
    Some(findings.into_iter().next()?.blaming(RootCause::node(&node.name)))
}

/// Returns why a static pod does not do its work for the control plane. Only one controller manager and one scheduler
/// lead, and the others are on standby. One that has just started is therefore not a problem, even though its kubelet
/// probes it only after 10 seconds. The leases show whether there is a leader. kup asks a running etcd or API server
/// itself, which also gives the answer sooner.
fn unfit(pod: &Pod) -> HealthProblem {
    let stands_by = LEADERS.into_iter().any(|component| is_component(pod, component));
    let is_server = ["etcd", "kube-apiserver"].into_iter().any(|component| is_component(pod, component));
    let is_asked = is_server && runs(pod) && pod.metadata.deletion_timestamp.is_none();
    let may_start = stands_by && is_starting(pod);
    not_ready(pod).filter(|_| !is_asked && !may_start)
}

/// Returns whether a pod is not Ready only because its node does not report. Its containers keep their last status then.
fn has_silent_kubelet(pod: &Pod) -> bool {
    !api::is_ready(pod) && runs(pod) && api::statuses(pod).iter().all(|status| status.ready)
}

/// Returns whether all containers of the pod are running but have not passed their first probe.
fn is_starting(pod: &Pod) -> bool {
    runs(pod) && api::statuses(pod).iter().all(|status| status.started == Some(false))
}

fn is_component(pod: &Pod, component: &str) -> bool {
    pod.metadata.namespace.as_deref() == Some(api::SYSTEM) && api::component(pod) == Some(component)
}

/// Checks that each leader has renewed its lease within the duration that the lease specifies. This is only necessary if the
/// pods are healthy. While a control plane restarts, they are not, and kup checks them every second.
/// Managed control planes do not show their leases, so this ignores them.
pub(super) async fn leaders(cx: &Context, pods: &[Pod], now: Timestamp) -> Result<HealthProblem> {
    let kube = &api::client(&cx.ports)?;
    if node::control_planes(&cx.inventory).next().is_none() {
        return Ok(None);
    }
    let (controller, scheduler) = futures::try_join!(
        api::find_in::<Lease>(
            "read the lease kube-controller-manager",
            kube,
            api::SYSTEM,
            CONTROLLER_MANAGER
        ),
        api::find_in::<Lease>("read the lease kube-scheduler", kube, api::SYSTEM, SCHEDULER),
    )?;
    let leases = [(CONTROLLER_MANAGER, controller.as_ref()), (SCHEDULER, scheduler.as_ref())];
    Ok(leases.into_iter().find_map(|(name, lease)| {
        let lasts = lease.and_then(|lease| lease.spec.as_ref()?.lease_duration_seconds);
        let lasts = lasts.map_or(LEASE_SECONDS, |seconds| i64::from(seconds).max(LEASE_SECONDS));
        let mut own = pods.iter().filter(|pod| is_component(pod, name));
        let late = !renewed(lease, now, lasts) && own.any(|pod| elects(pod, lease.is_some()));
        late.then(|| format!("no {name} has renewed the leader lease for {lasts}s").into())
    }))
}

/// Returns whether the component of a static pod elects a leader, which is the default. kup cannot see the content of
/// a configuration file. If there is one and the lease never existed, the component does not elect a leader.
/// <https://kubernetes.io/docs/reference/command-line-tools-reference/kube-scheduler/>
fn elects(pod: &Pod, has_lease: bool) -> bool {
    let has = |flag: &str| api::command_words(pod).any(|word| word.starts_with(flag));
    !has("--leader-elect=false") && (has_lease || !has("--config="))
}
