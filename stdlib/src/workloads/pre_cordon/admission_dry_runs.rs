//! Decides when kup sends a dry run for a workload's replacement pod, and whether a refusal keeps a node in service. The plan tests
//! all nodes, and the run tests each one again before its cordon.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dsl::value::Value;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::plan::{Plan, Step, StepId};
use engine::problem::{Finding, Reason, RootCause};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use runtime::failed_read::{if_available, retried};
use runtime::step_warnings::warn_in_step;
use serde_json::value::RawValue;

use crate::api::{self, PodObject};
use crate::args::{DrainArgs, VerbArgs};
use crate::checks::{MOST_NAMED, nameless};
use crate::finding::ADMISSION;
use crate::host::{Host, rancher};
use crate::verb::{Result, first_of};
use crate::workloads::admission::replacement::{self, SamplePod};
use crate::workloads::admission::{self, AdmissionResult, on_server};
use crate::workloads::controller::title;
use crate::workloads::wait::obstacle::WaitObstacle;
use crate::workloads::watch::pod_cache::{HEAD_START, PodCache};
use crate::workloads::watch::state::CacheStatus;
use crate::workloads::watch::{WorkloadWatch, lock, returns_in_lane};

/// The time until a failed dry run is repeated.
const RETRY: Duration = Duration::from_secs(5);

/// How long a pass counts for a workload on one node. Other workloads keep their last pod if a replacement is refused.
const PASS_AGE: Duration = Duration::from_secs(60);

/// How long a test waits for the watch's first list of the pods.
const LIST_WAIT: Duration = Duration::from_secs(60);

/// A test, as its argument of `drain` and its name in `turn_off`.
type TestSwitch = (fn(DrainArgs) -> bool, &'static str);

pub(crate) const ADMISSION_TEST: TestSwitch = (|drain| drain.tests_admission, "admission_test");
pub(crate) const IMAGE_PULL: TestSwitch = (|drain| drain.pulls_images, "image_pull");

/// The last dry run of a workload.
struct LastDryRun {
    result: AdmissionResult,
    at: Duration,
    /// When the current wait for a better result began.
    since: Duration,
}

impl LastDryRun {
    fn has_failed(&self) -> bool {
        matches!(self.result, AdmissionResult::Refused(_) | AdmissionResult::Unknown(_))
    }

    fn is_outdated(&self, is_on_one_node: bool, now: Duration) -> bool {
        if self.has_failed() { now >= self.at + RETRY } else { is_on_one_node && now >= self.at + PASS_AGE }
    }
}

/// Returns whether a drain has a test. The drain of a user or a provider has no argument for it.
pub(crate) fn is_on(plan: &Plan, drain: &Step, (argument, name): TestSwitch) -> bool {
    DrainArgs::of_step(drain).map_or_else(|| !plan.turns_off(name), argument)
}

/// Returns the nodes whose workloads get a dry run, each with its first drain.
fn tested_nodes<'p>(plan: &'p Plan, inventory: &'p Inventory) -> BTreeMap<&'p str, StepId> {
    let mut nodes = BTreeMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if !step.changes() || !is_on(plan, step, ADMISSION_TEST) {
            continue;
        }
        if let Some(node) = ClaimName::Drained.subject_in(&step.ensures) {
            nodes.entry(node).or_insert(id);
        } else if let Some(group) = step.upgraded_group() {
            for node in inventory.nodes.values().filter(|node| node.group() == group) {
                nodes.entry(node.name.as_str()).or_insert(id);
            }
        }
    }
    nodes
}

/// Returns whether a problem at a node is only a warning. A downgrade may be its repair.
fn only_warns(plan: &Plan, inventory: &Inventory, node: &str) -> bool {
    let running = inventory.nodes.get(node).and_then(|node| node.kubelet.as_ref());
    let is_older = |value: &Value| matches!(value, Value::Version(to) if Some(to) < running);
    let downgrades = |step: &Step| {
        step.node.as_deref() == Some(node)
            && step.changes()
            && ClaimName::KubeletInstalled.is_in(&step.ensures)
            && step.args.values().any(is_older)
    };
    plan.workloads.only_warns_at(node) || plan.steps.iter().any(downgrades)
}

/// The dry runs of a plan.
#[derive(Default)]
pub(crate) struct PlanAdmission {
    /// The workloads that have passed.
    pub(crate) admitted: BTreeSet<String>,
    /// The findings, each with the first drain that it concerns, and with whether it blocks the plan.
    pub(crate) findings: Vec<(StepId, bool, Finding)>,
}

/// Tests the workloads that a plan evicts.
pub(crate) async fn test_plan(cx: &Context, plan: &Plan) -> PlanAdmission {
    let mut all = PlanAdmission::default();
    let nodes = tested_nodes(plan, &cx.inventory);
    let (Some(first), Some(kube)) = (nodes.values().min().copied(), &cx.ports.kube) else { return all };
    let pods = match retried(&cx.ports, || list_pods(kube)).await {
        Ok(pods) => pods,
        Err(failure) => {
            all.findings.push((first, false, nameless(admission::untested(&failure.message))));
            return all;
        }
    };

    let samples = replacement::samples(&pods, nodes.keys().copied());
    let series = admission::test(kube, &*cx.ports.clock, &samples).await;
    let mut gaps = BTreeSet::new();
    if series.postponed > 0 {
        gaps.insert(admission::POSTPONED.to_string());
    }

    let mut refusals: BTreeMap<String, (String, Vec<String>)> = BTreeMap::new();
    for (workload, result) in series.results {
        match result {
            AdmissionResult::Admitted => {
                all.admitted.insert(workload);
            }
            AdmissionResult::Refused(words) => {
                let name = admission::finding(&workload, &words).name();
                refusals.entry(name).or_insert((words, Vec::new())).1.push(workload);
            }
            AdmissionResult::Untested(why) | AdmissionResult::Unknown(why) => {
                gaps.insert(admission::untested(&why));
            }
        }
    }

    for (words, workloads) in refusals.into_values() {
        let ids: BTreeSet<_> = workloads.iter().filter_map(|name| pods.id_of(name)).collect();
        let mut drains = nodes.clone();
        drains.retain(|node, _| pods.present_on(node).iter().any(|pod| ids.contains(&pod.workload)));

        let step = drains.values().min().copied().unwrap_or(first);
        let blocks = drains.keys().any(|node| !only_warns(plan, &cx.inventory, node));
        all.findings.push((step, blocks, admission::finding_for(&workloads[0], workloads.len(), &words)));
    }
    all.findings.extend(gaps.into_iter().map(|text| (first, false, nameless(text))));
    all
}

async fn list_pods(kube: &kube::Client) -> Result<PodCache> {
    const WHAT: &str = "list the pods";
    let mut pods = PodCache::default();
    let mut unreadable = None;
    let add = |text: Box<RawValue>| match serde_json::from_str::<PodObject<'_>>(text.get()) {
        Ok(object) => pods.apply(&object, false, (HEAD_START, Duration::ZERO)),
        Err(error) => unreadable = Some(api::unreadable(WHAT, error)),
    };
    api::pages(WHAT, &Api::<Pod>::all(kube.clone()), ListParams::default(), add).await?;
    unreadable.map_or(Ok(pods), Err)
}

/// Tests that the API server would admit the pods that replace a node's pods.
pub(crate) struct AdmissionTests {
    watch: Arc<WorkloadWatch>,
    /// By workload, the last dry run since the control plane has changed.
    results: Mutex<HashMap<String, LastDryRun>>,
}

impl AdmissionTests {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> AdmissionTests {
        AdmissionTests { watch, results: Mutex::default() }
    }

    /// Tests the workloads on the nodes that the run drains, if `is_wanted` selects their name.
    pub(crate) async fn test_admission_of(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, AdmissionResult>> {
        let nodes = tested_nodes(&self.watch.plan, &self.watch.session.inventory);
        let limit = self.watch.now() + LIST_WAIT;
        // The list of a large cluster takes long, and a second one would be no faster.
        let is_listing = || self.watch.may_drain() && self.watch.state().status == CacheStatus::Unread;
        while !nodes.is_empty() && is_listing() && self.watch.now() < limit {
            self.watch.await_first_list().await;
        }
        let status = self.watch.state().status.clone();
        if nodes.is_empty() || status == CacheStatus::Forbidden {
            return Ok(BTreeMap::new());
        }
        let mut samples = if status.is_current() {
            replacement::samples(&self.watch.state().pods, nodes.keys().copied())
        } else {
            let pods = if_available(list_pods(&self.watch.kube).await)?.unwrap_or_default();
            replacement::samples(&pods, nodes.keys().copied())
        };
        samples.retain(|sample| is_wanted(&sample.workload));

        let _alone = self.watch.dry_runs.lock().await;
        let series = admission::test(&self.watch.kube, &*self.watch.session.ports.clock, &samples).await;
        for (workload, result) in &series.results {
            self.note_admission(workload, result.clone());
        }
        if series.postponed > 0 {
            self.watch.state().warn(admission::POSTPONED.to_string());
        }
        Ok(series.results)
    }

    fn note_admission(&self, workload: &str, result: AdmissionResult) {
        let at = self.watch.now();
        let mut results = lock(&self.results);
        let since = results.get(workload).filter(|old| old.has_failed()).map_or(at, |old| old.since);
        results.insert(workload.to_string(), LastDryRun { result, at, since });
    }

    /// Forgets all results if a finished step can have changed what the API servers admit.
    pub(crate) fn note_step(&self, step: &Step) {
        let node = step.node.as_ref().and_then(|name| self.watch.session.inventory.nodes.get(name));
        let is_of_cluster = step.node.is_none() && self.watch.plan.lane_node(step.scope).is_none();
        if step.touches_cluster() && (is_of_cluster || node.is_some_and(|node| node.control_plane)) {
            lock(&self.results).clear();
        }
    }

    /// Returns one obstacle for all workloads of a node whose new pods the API server does not admit.
    pub(crate) async fn refused_workloads(&self, cx: &Context, node: &str) -> Option<WaitObstacle> {
        let _alone = self.watch.dry_runs.lock().await;
        let mut due = replacement::samples(&self.watch.state().pods, [node]);
        let workloads: Vec<String> = due.iter().map(|sample| sample.workload.clone()).collect();
        due.retain(|sample| {
            let is_outdated = |last: &LastDryRun| last.is_outdated(sample.is_on_one_node, self.watch.now());
            lock(&self.results).get(&sample.workload).is_none_or(is_outdated)
        });
        // The oldest results come first, so that slow refusals cannot use up the time of every series.
        due.sort_by_cached_key(|sample| lock(&self.results).get(&sample.workload).map(|last| last.at));

        let mut rest = due.as_slice();
        loop {
            rest = self.test_for_drain(cx, node, rest).await;
            let obstacle = self.known_refusals(cx, node, &workloads);
            if obstacle.is_some() || rest.is_empty() {
                return obstacle;
            }
        }
    }

    /// Records the results of one series of dry runs. Returns the samples that it has postponed.
    async fn test_for_drain<'s>(
        &self,
        cx: &Context,
        node: &str,
        samples: &'s [SamplePod],
    ) -> &'s [SamplePod] {
        let mut series = admission::test(&self.watch.kube, &*cx.ports.clock, samples).await;
        let (tested, postponed) = samples.split_at(samples.len() - series.postponed);
        for sample in tested {
            // A workload without a result wants no new pod.
            let mut result = series.results.remove(&sample.workload).unwrap_or(AdmissionResult::Admitted);
            if result == AdmissionResult::Admitted
                && sample.is_on_one_node
                && let Some(host) = self.upgraded_server(cx, node)
            {
                result = match on_server::refusal(&self.watch.kube, &host, sample).await {
                    Ok(words) => words.map_or(AdmissionResult::Admitted, AdmissionResult::Refused),
                    Err(failure) => admission::without_answer(failure),
                };
            }
            self.note_admission(&sample.workload, result);
        }
        postponed
    }

    /// Returns the obstacle that follows from the last dry runs of a node's workloads.
    fn known_refusals(&self, cx: &Context, node: &str, workloads: &[String]) -> Option<WaitObstacle> {
        let mut first = None;
        let mut others = Vec::new();
        let mut findings: Vec<Finding> = Vec::new();
        for workload in workloads {
            let last = lock(&self.results).get(workload).map(|last| (last.result.clone(), last.since));
            let Some((result, since)) = last else { continue };
            let mut cause = RootCause::workload(workload).blocking(node);
            let finding = match result {
                AdmissionResult::Admitted => continue,
                AdmissionResult::Untested(why) => {
                    self.watch.state().warn(admission::untested(&why));
                    continue;
                }
                AdmissionResult::Unknown(why) => {
                    cause = RootCause::cluster();
                    let text = format!(
                        "kup cannot test whether new pods of {} are admitted: {why}",
                        title(workload)
                    );
                    ADMISSION.at(workload, text).with_hint("check the API server and its admission webhooks")
                }
                AdmissionResult::Refused(words) => {
                    let is_lasting = admission::is_lasting(&words);
                    if admission::failed_webhook(&words).is_some() {
                        // The webhook may be among the pods that can only start after this drain.
                        if !is_lasting && self.has_stranded_workload(node) {
                            continue;
                        }
                        cause = RootCause::cluster();
                    }
                    cause.waiting_helps = !is_lasting;
                    admission::finding(workload, &words)
                }
            };

            if !blocks(&self.watch, cx, node, &finding) {
                continue;
            }
            if first.is_none() {
                first = Some((workload, since, cause.everywhere()));
            } else {
                others.push(title(workload));
            }
            // The workloads behind one broken webhook share a finding.
            if findings.iter().all(|known| known.name() != finding.name()) {
                findings.push(finding);
            }
        }

        let (workload, since, cause) = first?;
        let mut text = findings.first()?.message();
        if !others.is_empty() {
            text += &format!("; also blocking the drain: {}", first_of(&others, MOST_NAMED));
        }
        Some(WaitObstacle {
            since,
            findings,
            ..WaitObstacle::other(workload, Reason::from(text).blaming(cause))
        })
    }

    /// Returns the host of a node if the run upgrades its API server, and kup's requests can reach another one.
    fn upgraded_server(&self, cx: &Context, node: &str) -> Option<Host> {
        let nodes = &cx.inventory.nodes;
        let server =
            nodes.get(node).filter(|node| node.control_plane && rancher::distribution(node).is_none())?;
        let has_others = nodes.values().any(|other| other.control_plane && other.name != node);
        let upgrades =
            |step: &Step| step.changes() && ClaimName::ApiServer.subject_in(&step.ensures) == Some(node);
        let is_upgraded = self.watch.plan.steps.iter().any(upgrades);
        (has_others && is_upgraded && !server.programs.contains_key("kube-apiserver"))
            .then(|| Host::named(cx, server))
    }

    /// Returns whether drains have stopped a workload that cannot start again before the drain of `node` has ended.
    fn has_stranded_workload(&self, node: &str) -> bool {
        let state = self.watch.state();
        let mut stopped =
            state.pods.workloads.values().filter(|one| one.available() == 0 && one.unschedulable > 0);
        stopped.any(|one| {
            one.taken.keys().any(|other| other == node || !returns_in_lane(&self.watch.plan, other))
        })
    }
}

/// Returns whether a finding keeps a node in service. Otherwise it becomes a warning.
pub(crate) fn blocks(watch: &WorkloadWatch, cx: &Context, node: &str, finding: &Finding) -> bool {
    let blocks = !cx.accepted.contains(&finding.name()) && !only_warns(&watch.plan, &cx.inventory, node);
    if !blocks {
        warn_in_step(finding.message());
    }
    blocks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_retried_soon_and_a_pass_expires_only_for_a_workload_on_one_node() {
        let refused = || AdmissionResult::Refused(String::new());
        for (result, is_on_one_node, age, expected) in [
            (refused(), false, 4, false),
            (refused(), false, 5, true),
            (AdmissionResult::Admitted, false, 3600, false),
            (AdmissionResult::Admitted, true, 59, false),
            (AdmissionResult::Admitted, true, 60, true),
        ] {
            let tested = LastDryRun { result, at: Duration::ZERO, since: Duration::ZERO };
            assert_eq!(
                tested.is_outdated(is_on_one_node, Duration::from_secs(age)),
                expected,
                "{:?} {age}",
                tested.result
            );
        }
    }
}
