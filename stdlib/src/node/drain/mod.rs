//! `drain`: cordons a node and evicts the same pods as `kubectl drain --ignore-daemonsets`. Then it waits until the pods are
//! gone and their volumes are detached. A pod that waits for its workload does not delay the others. Neither does one that waits for a
//! disruption budget, as soon as a new pod for this budget has a node.
//!
//! Before the first eviction, it keeps the cordon and waits for the end of Jobs, and of some pods without a controller. Pods that need
//! this node keep running meanwhile. A Job that outlasts the wait is noted in the journal, so that it holds no second node.
//!
//! If another client uncordons the node, the attempt fails before its next eviction. The retry then repeats all checks that precede a
//! cordon. A pod that returns to the cordoned node stays there, as it does after `kubectl drain`.
//!
//! If kup runs in a pod on the node, this pod is evicted last, and only if another node can run it. That pauses the run. The pod
//! that replaces it continues the run, and finds the node empty.

use std::time::Duration;

use allowed_deletions::DrainPermissions;
use async_trait::async_trait;
use drain_state::{DrainState, POLL_INTERVAL, PodToEvict};
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Awaited, FailureClass, Note, Reason, RootCause};
use filters::SortedPods;
use k8s_openapi::api::core::v1::Pod;
use pods::{DrainedPod, overdue, pods_on};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::pod;
use runtime::step_warnings::warn_in_step;

use crate::api::{self, ListSource};
use crate::args::{self, DrainArgs, VerbArgs};
use crate::node_test::baseline;
use crate::scheduling::cordon::{self, CordonOwner};
use crate::scheduling::volumes::Volumes;
use crate::verb::{
    HealthProblem, Result, count, done, duration_value, needs, next_poll, pending, read_texts, rest_in_parens,
};
use crate::workloads::{SharedDrainState, WorkloadWatch};

pub(crate) use filters::sort_pods;

pub(crate) mod allowed_deletions;
mod balancer_wait;
mod blocked_by_pdb;
pub(crate) mod by_provider;
pub(crate) mod cordon_broken_node;
mod drain_state;
pub(crate) mod emptydir_and_jobs;
pub(crate) mod evict_request;
pub(crate) mod filters;
pub(crate) mod job_failure;
mod kubelet;
pub(crate) mod kubevirt;
mod pass;
mod pod_contents;
pub(crate) mod pods;
pub(crate) mod remaining;
pub(crate) mod surge;
mod volumes;
mod watched;

/// How often the node is polled while the drain waits for Jobs: at first, and after several minutes.
const JOB_POLL_INTERVALS: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(30));

pub(crate) struct Drain;

#[async_trait]
impl Action for Drain {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let kube = api::client(&cx.ports)?;
        let name = args::node_of(cx)?;
        let permissions = DrainPermissions::of(cx)?;
        let list = |source| sort_pods(&kube, name, source);
        let allowed = async |mut sorted: SortedPods| {
            sorted
                .confirmed_losses(&kube, WorkloadWatch::of(cx), name, &permissions)
                .await
                .map(|_| sorted.evict)
        };
        let (node, sorted) = futures::try_join!(api::live_node(&kube, name), list(ListSource::Cache))?;
        let mut pods = allowed(sorted).await?;
        if cordon::cordon_owner(&node) != CordonOwner::None && would_all_return(&kube, &pods).await? {
            // The cached list may be outdated.
            pods = allowed(list(ListSource::Etcd).await?).await?;
            if would_all_return(&kube, &pods).await? && !balancer_wait::lacks_label(cx, &node) {
                balancer_wait::leave_after_retry(cx, name).await?;
                return Ok(done("cordoned, nothing left to evict"));
            }
        }
        let now = match slow(cx, DrainArgs::of(cx)?.grace_seconds(), &pods) {
            Some(slow) => format!("{}; {slow}", evictions(pods.len())),
            None => evictions(pods.len()),
        };
        Ok(needs(now, "empty"))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let kube = api::client(&cx.ports)?;
        let name = args::node_of(cx)?;
        if let Some(drains) = SharedDrainState::of(cx) {
            drains.evictions.prepare(name);
        }

        let mut work = DrainState::default();
        if let Some(reason) = begin_drain(cx, &kube, name, &mut work).await? {
            return Ok(pending(&work.to_value(), reason, Duration::ZERO));
        }
        if work.pods.is_empty() && work.leaves_balancers.is_none() {
            balancer_wait::check_spare(cx, name).await?;
            return Ok(Progress::Done(Value::Text("nothing to evict".into())));
        }
        Ok(pending(&work.to_value(), evictions(work.total), Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let kube = api::client(&cx.ports)?;
        let name = args::node_of(cx)?;
        let mut work = DrainState::from_value(handle)?;
        let (reason, again) = match step(cx, &kube, name, &mut work, pod::uid().as_deref()).await {
            Ok(None) if work.pods.is_empty() => return Ok(Progress::Done(Value::Text(work.summary()))),
            Ok(None) => {
                let pods = count(work.pods.len(), "pod");
                let warning = format!(
                    "the kubelet on {name} is down, so {pods} could not be evicted and may restart with the new kubelet"
                );
                return Ok(Progress::Noted(Note::from(work.summary()).with_warnings([warning])));
            }
            Ok(Some(reason)) => {
                match work.awaits_jobs.map(|since| cx.ports.clock.wall().saturating_sub(since)) {
                    Some(waited) => (reason, (waited / 10).clamp(JOB_POLL_INTERVALS.0, JOB_POLL_INTERVALS.1)),
                    None => (reason, POLL_INTERVAL),
                }
            }
            Err(failure) if failure == watched::uncordoned(name) => return Err(failure),
            // The apiserver may be running on this node, or may be restarting.
            Err(failure) if failure.class == FailureClass::Transient => (failure.reason(), 2 * POLL_INTERVAL),
            Err(failure) => return Err(failure),
        };
        Ok(Progress::Pending { handle: work.to_value(), reason, again: next_poll(cx, again) })
    }

    fn blocked_by(&self, handle: &Value) -> Vec<String> {
        read_texts(handle.get(drain_state::BLOCKED_BY))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        cordon::revert(&api::client(&cx.ports)?, args::node_of(cx)?).await?;
        match WorkloadWatch::of(cx) {
            Some(_) => surge::undo(cx, &api::client(&cx.ports)?, args::node_of(cx)?).await,
            None => Ok(()),
        }
    }
}

/// Returns whether evictions would not remove any of these pods from their node.
async fn would_all_return(kube: &kube::Client, pods: &[DrainedPod]) -> Result<bool> {
    for pod in pods {
        if !pod.has_fixed_node(kube).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Cordons a node, and adds the pods to evict to a state that has none. Returns why the drain first waits for Jobs, if it does.
async fn begin_drain(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
) -> Result<HealthProblem> {
    let mut permissions = DrainPermissions::of(cx)?;
    let since = work.awaits_jobs.unwrap_or(permissions.now);
    permissions.waited = permissions.now.saturating_sub(since);

    let ours = cordon::cordon_with(kube, node, &cx.run_id, baseline::for_cordon(cx, node)).await?;
    let mut sorted = sort_pods(kube, node, ListSource::Etcd).await?;
    if let Some(watch) = WorkloadWatch::of(cx) {
        let late = sorted.evict.iter().filter(|pod| permissions.has_outlasted(pod));
        watch.note_outlasted_jobs(node, late.map(|pod| pod.job_uid().to_string()).collect());
    }
    let losses = match kubevirt::refuse_denied(&sorted.evict) {
        Ok(()) => sorted.confirmed_losses(kube, WorkloadWatch::of(cx), node, &permissions).await,
        Err(failure) => Err(failure),
    };
    if losses.is_err() && ours {
        // Nothing was evicted, so restore the previous state of the node.
        cordon::revert(kube, node).await?;
    }
    if let Some(reason) = losses?.awaited() {
        // An autoscaler must not remove the node meanwhile.
        balancer_wait::add_marks(cx, kube, node, work).await?;
        work.awaits_jobs = Some(since);
        return Ok(Some(reason.awaiting(Awaited::Workloads)));
    }

    let mut volumes = volumes::of_evicted_pods(kube, &sorted).await?;
    balancer_wait::add_marks(cx, kube, node, work).await?;
    if let Some(watch) = WorkloadWatch::of(cx).filter(|_| work.awaits_jobs.is_some()) {
        watch.forget_finished(node);
    }

    volumes.append(&mut work.volumes);
    let new = DrainState::new(sorted.evict.clone(), volumes);
    let arrived = std::mem::take(&mut work.arrived);
    *work =
        DrainState { total: work.total + new.total, leaves_balancers: work.leaves_balancers, arrived, ..new };
    balancer_wait::delay_pods(cx, node, work, &sorted.evict).await?;
    Ok(None)
}

/// Evicts the pods that are due. Returns what the drain waits for, or `None` when the node is empty. `own` is the UID of the
/// pod in which kup runs.
async fn step(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    own: Option<&str>,
) -> Result<HealthProblem> {
    if work.awaits_jobs.is_some() {
        watched::expect_cordon(cx, kube, node).await?;
        if let Some(reason) = begin_drain(cx, kube, node, work).await? {
            return Ok(Some(reason));
        }
    }

    balancer_wait::leave_late(cx, kube, node, work).await?;
    let now = cx.ports.clock.wall();
    let for_balancers = balancer_wait::reason(work, node, now);
    if for_balancers.is_some() && work.pods.is_empty() {
        return Ok(for_balancers);
    }

    let (mut pods, object) = watched::node_and_pods(cx, kube, node, work).await?;
    if object.as_ref().is_some_and(|object| !object.is_unschedulable) {
        // This copy of the node can be older than the cordon.
        watched::expect_cordon(cx, kube, node).await?;
    }
    if !work.pods.iter().any(|victim| victim.find(&pods).is_some()) {
        // The watch and the cache may be behind, so kup confirms with a current list that all pods are gone.
        pods = pods_on(kube, node, ListSource::Etcd).await?;
        work.pods.retain(|victim| victim.find(&pods).is_some());
        if work.pods.is_empty() {
            return finish(cx, kube, node, work, &pods, now).await;
        }
    }
    for victim in &mut work.pods {
        victim.evicted |= victim.find(&pods).is_some_and(|pod| pod.end.is_some());
    }
    if !work.pods.is_empty()
        && let Some(why) = kubelet::problem(cx, object.as_ref(), &pods, work, now).await?
    {
        return Ok(Some(why));
    }
    if let Some(pod) = pods.iter().find(|pod| own == Some(pod.target.uid.as_str())) {
        delay_own_pod(kube, node, work, &pods, pod, now).await?;
    }
    pass::evict_due(cx, kube, node, work, &pods, own, now).await?;
    if let Some(node) = &object
        && kubelet::awaits_repair(cx, node)?
    {
        if for_balancers.is_some() {
            return Ok(for_balancers);
        }
        work.pods.retain(|victim| victim.is_kept(&pods));
        work.total = work.total.saturating_sub(work.pods.len());
        return Ok(None);
    }
    if work.pods.is_empty() {
        return finish(cx, kube, node, work, &pods_on(kube, node, ListSource::Etcd).await?, now).await;
    }
    Ok(Some(reason(cx, work, node, &pods, now, own)))
}

/// Ends a drain whose pods are gone, if its node is still cordoned and has no new pods. `pods` is a current list.
async fn finish(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    pods: &[DrainedPod],
    now: Duration,
) -> Result<HealthProblem> {
    balancer_wait::leave_late(cx, kube, node, work).await?;
    if let Some(reason) = balancer_wait::reason(work, node, now) {
        return Ok(Some(reason));
    }

    // The node is read after its pods. If it is still cordoned, no pod can have come since.
    let object = api::find_live_node(kube, node).await?;
    if object.as_ref().is_some_and(|object| !object.is_unschedulable) {
        return Err(watched::uncordoned(node));
    }

    // A pod can slip in just after the cordon, or between another client's uncordon and cordon. So it takes a second arrival to
    // show that a workload ignores the cordon, unless its template says so.
    let (mut new, mut returned) = (Vec::new(), Vec::new());
    for pod in pods.iter().filter(|_| object.is_some()) {
        let stays = pod.is_static || pod.owner.as_ref().is_some_and(|owner| owner.kind == "DaemonSet");
        if stays || pod.is_finished || pod.tolerates_cordon {
            continue;
        }
        if work.arrived.contains(&pod.contents.workload) || pod.has_fixed_node(kube).await? {
            returned.push(pod);
        } else {
            new.push(pod.contents.workload.clone());
        }
    }

    if !new.is_empty() {
        let awaited = begin_drain(cx, kube, node, work).await?;
        work.arrived.extend(new);
        let before = work.pods.len();
        work.pods.retain(|victim| !returned.iter().any(|pod| pod.target == victim.target));
        work.total -= before - work.pods.len();
        return Ok(awaited.or_else(|| Some(format!("{node} has a new pod, so the drain starts over").into())));
    }

    if let Some(reason) = volumes::wait(cx, kube, node, work, now).await? {
        return Ok(Some(reason));
    }
    balancer_wait::check_spare(cx, node).await?;
    if let Some(first) = returned.first() {
        let pod = format!("pod {}{}", first.target, rest_in_parens(returned.len()));
        warn_in_step(format!("{pod} started on {node} despite the cordon, and keeps running there"));
    }
    Ok(None)
}

/// Delays the eviction of `own`, the pod of kup, while no other node can run it. Only kup uncordons the nodes, so the run could
/// not continue.
async fn delay_own_pod(
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    pods: &[DrainedPod],
    own: &DrainedPod,
    now: Duration,
) -> Result<()> {
    let has_others =
        work.pods.iter().any(|victim| victim.target != own.target && victim.find(pods).is_some());
    let Some(victim) = work.pods.iter_mut().find(|victim| victim.target == own.target) else { return Ok(()) };
    if has_others || victim.evicted || victim.retry > now {
        return Ok(());
    }
    let (nodes, pods) = futures::try_join!(api::nodes(kube), api::pods_of(kube, node, ListSource::Etcd))?;
    let is_own = |pod: &&Pod| pod.metadata.uid.as_ref() == Some(&own.target.uid);
    let Some(own) = pods.iter().find(is_own) else { return Ok(()) };
    let volumes = Volumes::read_for(kube, &[own]).await?;
    let mut others = nodes.iter().filter(|other| other.metadata.name.as_deref() != Some(node));
    if !others
        .any(|other| api::is_node_ready(other) && !api::is_cordoned(other) && volumes.may_run(other, own))
    {
        victim.why = "kup runs in this pod, and no other node can run it".into();
        victim.retry = now + 10 * POLL_INTERVAL;
    }
    Ok(())
}

/// Returns which pods block the drain: first those that cannot be evicted yet, then those that do not end.
fn reason(
    cx: &Context,
    work: &DrainState,
    node: &str,
    pods: &[DrainedPod],
    now: Duration,
    own: Option<&str>,
) -> Reason {
    let root_cause = |pod: &evict_request::EvictionTarget| {
        RootCause::workload(format!("{}/Pod/{}", pod.namespace, pod.name)).blocking(node)
    };
    let waits = pass::waits_for_others(work, pods, own);
    let there = work.pods.iter().filter(|victim| victim.find(pods).is_some() && !waits(victim));
    let there: Vec<&PodToEvict> = there.collect();
    let held: Vec<&&PodToEvict> = there.iter().filter(|victim| !victim.evicted).collect();
    if let Some(first) = held.first() {
        let others = held.iter().skip(1).filter(|victim| !pass::is_postponed(victim)).count();
        let pod = format!("pod {}{}", first.target, rest_in_parens(1 + others));
        let workload = WorkloadWatch::of(cx).and_then(|watch| watch.workload_name(&first.target.uid));
        let cause = workload
            .map_or_else(|| root_cause(&first.target), |name| RootCause::workload(name).blocking(node));
        let reason = Reason::from(pod).because(first.why.clone()).blaming(cause);
        // The timeout starts again when a PDB makes progress.
        if WorkloadWatch::of(cx)
            .is_some_and(|watch| held.iter().any(|victim| watch.has_budget_gained(&victim.target.uid)))
        {
            return reason.awaiting(Awaited::Workloads);
        }
        // The timeout of the drain continues as long as a pod waits for anything else.
        let awaited = first.why.awaited.filter(|_| held.iter().all(|victim| victim.why.awaited.is_some()));
        return awaited.into_iter().fold(reason, Reason::awaiting);
    }
    let is_victim = |pod: &DrainedPod| work.pods.iter().any(|victim| victim.target == pod.target);
    let stuck: Vec<&DrainedPod> = pods.iter().filter(|pod| overdue(pod, now) && is_victim(pod)).collect();
    if let Some(DrainedPod { target, finalizers, .. }) = stuck.first() {
        let pod = |what: &str| Reason::from(format!("pod {target} {what}{}", rest_in_parens(stuck.len())));
        return match finalizers.join(", ").as_str() {
            "" => pod("is still Terminating after its grace period")
                .because("the container runtime may be unresponsive"),
            finalizers => pod("is stuck Terminating")
                .because(format!("it has finalizers: {finalizers}"))
                .blaming(root_cause(target)),
        };
    }
    match there.as_slice() {
        [one] => format!("pod {} is Terminating", one.target).into(),
        many => format!("{} pods are Terminating", many.len()).into(),
    }
}

/// Names the pod that may take longest to end, if that is longer than the drain waits.
fn slow(cx: &Context, grace: Option<u64>, pods: &[DrainedPod]) -> Option<String> {
    let ends = |pod: &DrainedPod| {
        let own = pod.grace.and_then(|own| u64::try_from(own).ok());
        Duration::from_secs(grace.or(own).unwrap_or(30))
    };
    let pod = pods.iter().max_by_key(|pod| ends(pod)).filter(|pod| ends(pod) > cx.timeout)?;
    let name = &pod.target;
    let needs = duration_value(ends(pod));
    let waits = duration_value(cx.timeout);
    Some(format!(
        "pod {name} may take {needs} to terminate, but the drain times out after {waits}; set a shorter `grace`"
    ))
}

fn evictions(pods: usize) -> String {
    match pods {
        0 => "no pods to evict".to_string(),
        pods => format!("{} to evict", count(pods, "pod")),
    }
}

#[cfg(test)]
mod tests;
