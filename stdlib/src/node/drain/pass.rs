//! One pass of a drain over its pods: asks which of them may leave now, evicts those, and records the API's answers.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::problem::{Awaited, Reason};
use runtime::action::Context;
use runtime::step_warnings::warn_in_step;

use super::drain_state::{DrainState, PodToEvict};
use super::evict_request::{self, EvictionResult, EvictionTarget};
use super::pods::{DrainedPod, pods_on};
use super::{blocked_by_pdb, surge, watched};
use crate::api::ListSource;
use crate::args::{self, DrainArgs, VerbArgs};
use crate::verb::Result;
use crate::workloads::eviction::{EvictionAction, bypass_pdbs};
use crate::workloads::wait::failed_create::failed_create_beside;
use crate::workloads::{SharedDrainState, WorkloadWatch};

/// The end of the reason for a pod that [`postpone`] has returned.
const POSTPONED: &str = "are evicted first";

/// Evicts the pods that are due and whose workloads can spare them, and notes why the others wait.
pub(super) async fn evict_due(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    pods: &[DrainedPod],
    own: Option<&str>,
    now: Duration,
) -> Result<()> {
    let grace = DrainArgs::of(cx)?.grace_seconds();
    let postponed = postpone(cx, work, pods, own).await?;
    let waits = waits_for_others(work, pods, own);
    let is_next = |victim: &PodToEvict| {
        victim.is_kept(pods) && !waits(victim) && !postponed.contains(&victim.target.uid)
    };
    let is_due = |victim: &PodToEvict| victim.retry <= now && is_next(victim);
    let kept: Vec<String> =
        work.pods.iter().filter(|victim| is_next(victim)).map(|victim| victim.target.uid.clone()).collect();
    let due: Vec<usize> = (0..work.pods.len()).filter(|at| is_due(&work.pods[*at])).collect();

    let mut allowed = Vec::new();
    let mut blocked_by = Vec::new();
    for at in due {
        match decide(cx, kube, node, &work.pods[at], &kept).await? {
            EvictionAction::Now(version) => allowed.push((at, version)),
            EvictionAction::Surge => work.pods[at].why = "its Deployment is starting a surge pod".into(),
            EvictionAction::Later(why, nodes) => {
                work.pods[at].why = why;
                blocked_by.extend(nodes);
            }
        }
    }

    if !allowed.is_empty()
        && let Err(failure) = watched::expect_cordon(cx, kube, node).await
    {
        // The watch already counts these pods as evicted.
        if let Some(watch) = WorkloadWatch::of(cx) {
            allowed.iter().for_each(|(at, _)| watch.keep(&work.pods[*at].target.uid));
        }
        return Err(failure);
    }

    // The watch forgets a pod as soon as it has ended.
    let job_of =
        |(at, _): &(usize, _)| Some((*at, WorkloadWatch::of(cx)?.job_name(&work.pods[*at].target.uid)?));
    let mut jobs: Vec<(usize, String)> = allowed.iter().filter_map(job_of).collect();

    let requests = allowed
        .iter()
        .map(|(at, version)| evict(cx, kube, &work.pods[*at].target, grace, version.as_deref()));
    let results = futures::future::join_all(requests).await;
    let mut answers = Vec::new();
    for ((at, version), answer) in allowed.into_iter().zip(results) {
        let target = &work.pods[at].target;
        answers.push((at, bypass_pdb(cx, kube, target, version.as_deref(), answer).await?));
    }

    jobs.retain(|(at, _)| {
        let is_own = own == Some(work.pods[*at].target.uid.as_str());
        !is_own
            && answers.iter().any(|(other, answer)| other == at && matches!(answer, EvictionResult::Accepted))
    });
    if let Some(watch) = WorkloadWatch::of(cx) {
        watch.note_lost_jobs(node, jobs.into_iter().map(|(_, name)| name).collect());
    }

    note_answers(cx, kube, node, work, pods, answers, now).await?;
    if !blocked_by.is_empty() {
        work.blocked_by = blocked_by;
    }
    Ok(())
}

/// Requests the eviction of a pod. If the API refuses it, the watch no longer counts the pod as evicted.
async fn evict(
    cx: &Context,
    kube: &kube::Client,
    target: &EvictionTarget,
    grace: Option<u64>,
    version: Option<&str>,
) -> EvictionResult {
    let answer = evict_request::evict(kube, target, grace, version).await;
    if !matches!(answer, EvictionResult::Accepted | EvictionResult::Gone)
        && let Some(watch) = WorkloadWatch::of(cx)
    {
        watch.keep(&target.uid);
    }
    answer
}

/// Returns the UIDs of the pods that stay until other ones have left. Those move to the front, so that the drain reports them, and
/// the pods of injectors to the end.
async fn postpone(
    cx: &Context,
    work: &mut DrainState,
    pods: &[DrainedPod],
    own: Option<&str>,
) -> Result<BTreeSet<String>> {
    let Some(SharedDrainState { evictions, .. }) = SharedDrainState::of(cx) else {
        return Ok(BTreeSet::new());
    };
    let mut kept: Vec<&str> = Vec::new();
    for victim in &work.pods {
        // The pod of kup itself always leaves last.
        if victim.is_kept(pods) && own != Some(victim.target.uid.as_str()) {
            kept.push(&victim.target.uid);
        }
    }
    let order = evictions.order(cx, args::node_of(cx)?, &kept).await?;

    work.pods.sort_by_cached_key(|victim| {
        (!order.first.contains(&victim.target.uid), evictions.is_injector_pod(&victim.target.uid))
    });
    for victim in work.pods.iter_mut().filter(|victim| order.later.contains(&victim.target.uid)) {
        // The pods that go first decide whether the timeout of the drain runs.
        victim.why = Reason::from(format!("{} {POSTPONED}", order.who)).awaiting(Awaited::Workloads);
    }
    Ok(order.later)
}

/// Returns whether a pod only waits for the pods that go first.
pub(super) fn is_postponed(victim: &PodToEvict) -> bool {
    matches!(victim.why.parts()[..], [why] if why.ends_with(POSTPONED))
}

/// Decides whether a drain evicts a pod now, and starts its surge pod. `kept` are the UIDs of the pods that it can evict next. A run
/// of an older version evicts all pods at once.
async fn decide(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    victim: &PodToEvict,
    kept: &[String],
) -> Result<EvictionAction> {
    let Some(drains) = SharedDrainState::of(cx) else { return Ok(EvictionAction::Now(None)) };
    let decision = drains.evictions.decide(cx, node, &victim.target.uid, kept).await?;
    if matches!(decision, EvictionAction::Surge)
        && let Some(pod) = victim.find(&pods_on(kube, node, ListSource::Etcd).await?)
        && pod.owner.is_some()
        && pod.replaced.is_none()
        && !surge::begin(kube, pod).await?
    {
        drains.watch.evict(&victim.target.uid);
        return Ok(EvictionAction::Now(None));
    }
    Ok(decision)
}

/// Deletes a pod if a PDB in `bypass_pdbs` has refused its eviction, and otherwise returns `answer`. The eviction always comes first, so
/// admission webhooks and all other PDBs still protect the pod.
async fn bypass_pdb(
    cx: &Context,
    kube: &kube::Client,
    target: &EvictionTarget,
    version: Option<&str>,
    answer: EvictionResult,
) -> Result<EvictionResult> {
    let (EvictionResult::Held(name, why, wait), Some(watch)) = (&answer, WorkloadWatch::of(cx)) else {
        return Ok(answer);
    };
    let drain = DrainArgs::of(cx)?;
    let Some(listed) = drain.bypass_pdbs.as_ref().filter(|names| !names.is_empty()) else {
        return Ok(answer);
    };

    // No plan has checked a name that comes from `kup resume --set`.
    let budget = format!("{}/{name}", target.namespace);
    if !listed.contains(&budget) {
        let why = format!("{why} (`bypass_pdbs` lists only {})", listed.join(", "));
        return Ok(EvictionResult::Held(name.clone(), why, *wait));
    }

    if let Some(obstacle) = bypass_pdbs::reserve_deletion(watch, args::node_of(cx)?, &target.uid, &budget) {
        let why = format!("the pods of PDB {budget} are deleted one at a time, and {obstacle}");
        return Ok(EvictionResult::Later(why, *wait));
    }

    let result = Box::pin(evict_request::delete(kube, target, drain.grace_seconds(), version)).await;
    match result {
        EvictionResult::Accepted => warn_in_step(format!("deleted pod {target}, bypassing PDB {budget}")),
        EvictionResult::Gone => {}
        EvictionResult::Later(..) | EvictionResult::Held(..) | EvictionResult::Refused(_) => {
            watch.keep(&target.uid)
        }
    }
    Ok(result)
}

/// Adds the answers to evictions to the state. Each answer has the index of its pod.
async fn note_answers(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    pods: &[DrainedPod],
    answers: Vec<(usize, EvictionResult)>,
    now: Duration,
) -> Result<()> {
    // kup looks up the cause for the first blocked pod only, because only this one is shown.
    let first = work.pods.iter().position(|victim| victim.is_kept(pods));
    if first.is_none_or(|first| answers.iter().any(|(at, _)| *at == first)) {
        work.blocked_by.clear();
    }
    let mut gone = Vec::new();
    let mut held = None;
    for (at, answer) in answers {
        let victim = &mut work.pods[at];
        match answer {
            EvictionResult::Accepted => victim.evicted = true,
            EvictionResult::Gone => gone.push(victim.target.clone()),
            EvictionResult::Later(why, wait) => {
                victim.why = why.into();
                victim.retry = now + wait;
            }
            EvictionResult::Held(budget, why, wait) => {
                victim.why = why.into();
                victim.retry = now + wait;
                held = held.or(Some((victim.target.clone(), budget)));
            }
            EvictionResult::Refused(failure) => return Err(failure),
        }
    }
    work.pods.retain(|victim| !gone.contains(&victim.target));
    if let Some(first) = work.pods.iter_mut().find(|victim| victim.is_kept(pods))
        && let Some((target, budget)) = held.filter(|(target, _)| *target == first.target)
    {
        let (mut causes, nodes) =
            blocked_by_pdb::causes(cx, kube, node, &target.namespace, &budget).await.unwrap_or_default();
        if causes.cause.is_none()
            && causes.advice.is_none()
            && let Some(watch) = WorkloadWatch::of(cx)
        {
            causes = causes.because(failed_create_beside(watch, &target.uid).await);
        }
        first.why = first.why.clone().because(causes);
        work.blocked_by = nodes;
    }
    Ok(())
}

/// Returns a check whether a pod is the one of kup, and must wait because others are still there.
pub(super) fn waits_for_others<'p>(
    work: &DrainState,
    pods: &[DrainedPod],
    own: Option<&'p str>,
) -> impl Fn(&PodToEvict) -> bool + use<'p> {
    let is_own = move |victim: &PodToEvict| own == Some(victim.target.uid.as_str());
    let has_others = work.pods.iter().any(|victim| !is_own(victim) && victim.find(pods).is_some());
    move |victim| has_others && is_own(victim)
}
