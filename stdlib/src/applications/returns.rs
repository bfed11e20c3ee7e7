//! Proves that evicted pods can come back: in the plan, and before the cordon of their node. `admission/` and `images.rs` have
//! the two tests. This file decides when they run, and what their results block.

use std::collections::{BTreeMap, BTreeSet};

use engine::claim::Name;
use engine::plan::{Plan, Step, StepId};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use runtime::applications::OnWait;
use serde_json::value::RawValue;

use super::admission::replacement::Sample;
use super::admission::{self, Admission, on_server};
use super::controller::title;
use super::follow::Sight;
use super::pods::Pods;
use super::waiting::Obstacle;
use super::{HEAD_START, Watch};
use crate::api::PodObject;
use crate::checks::MOST_NAMED;
use crate::finding::ADMISSION;
use crate::host::rancher;
use crate::verb::*;

/// The time until a failed dry run is repeated.
const RETRY: Duration = Duration::from_secs(5);

/// How long a pass counts for a workload on one node. Other workloads keep their last pod if a replacement is refused.
const PASS_AGE: Duration = Duration::from_secs(60);

/// How long a test waits for the watch's first list of the pods.
const LIST_WAIT: Duration = Duration::from_secs(60);

/// A test, as its argument of `drain` and its name in `turn_off`.
type Switch = (fn(DrainArgs) -> bool, &'static str);

const ADMISSION_TEST: Switch = (|drain| drain.tests_admission, "admission_test");
const IMAGE_PULL: Switch = (|drain| drain.pulls_images, "image_pull");

/// The last dry run of a workload.
pub(super) struct Tested {
    result: Admission,
    at: Duration,
    /// When the current wait for a better result began.
    since: Duration,
}

impl Tested {
    fn has_failed(&self) -> bool {
        matches!(self.result, Admission::Refused(_) | Admission::Unknown(_))
    }

    fn is_outdated(&self, is_on_one_node: bool, now: Duration) -> bool {
        if self.has_failed() { now >= self.at + RETRY } else { is_on_one_node && now >= self.at + PASS_AGE }
    }
}

/// Returns whether a drain has a test. The drain of a user or a provider has no argument for it.
fn is_on(plan: &Plan, drain: &Step, (argument, name): Switch) -> bool {
    DrainArgs::of_step(drain).map_or_else(|| !plan.turns_off(name), argument)
}

/// Returns the nodes whose workloads get a dry run, each with its first drain.
fn tested_nodes<'p>(plan: &'p Plan, inventory: &'p Inventory) -> BTreeMap<&'p str, StepId> {
    let mut nodes = BTreeMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if !step.changes() || !is_on(plan, step, ADMISSION_TEST) {
            continue;
        }
        if let Some(node) = Name::Drained.subject_in(&step.ensures) {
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
            && Name::KubeletInstalled.is_in(&step.ensures)
            && step.args.values().any(is_older)
    };
    plan.applications.as_ref().is_some_and(|settings| settings.only_warns_at(node))
        || plan.steps.iter().any(downgrades)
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

    let samples = pods.samples(nodes.keys().copied());
    let series = admission::test(kube, &*cx.ports.clock, &samples).await;
    let mut gaps = BTreeSet::new();
    if series.postponed > 0 {
        gaps.insert(admission::POSTPONED.to_string());
    }

    let mut refusals: BTreeMap<String, (String, Vec<String>)> = BTreeMap::new();
    for (workload, result) in series.results {
        match result {
            Admission::Admitted => {
                all.admitted.insert(workload);
            }
            Admission::Refused(words) => {
                let name = admission::finding(&workload, &words).name();
                refusals.entry(name).or_insert((words, Vec::new())).1.push(workload);
            }
            Admission::Untested(why) | Admission::Unknown(why) => {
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

async fn list_pods(kube: &kube::Client) -> Result<Pods> {
    const WHAT: &str = "list the pods";
    let mut pods = Pods::default();
    let mut unreadable = None;
    let add = |text: Box<RawValue>| match serde_json::from_str::<PodObject<'_>>(text.get()) {
        Ok(object) => pods.apply(&object, false, (HEAD_START, Duration::ZERO)),
        Err(error) => unreadable = Some(api::unreadable(WHAT, error)),
    };
    api::pages(WHAT, &Api::<Pod>::all(kube.clone()), ListParams::default(), add).await?;
    unreadable.map_or(Ok(pods), Err)
}

impl Watch {
    /// Tests the workloads on the nodes that the run drains, if `is_wanted` selects their name.
    pub(crate) async fn test_admission_of(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<BTreeMap<String, Admission>> {
        let nodes = tested_nodes(&self.plan, &self.session.inventory);
        let limit = self.now() + LIST_WAIT;
        // The list of a large cluster takes long, and a second one would be no faster.
        while !nodes.is_empty()
            && self.may_drain()
            && self.state().sight == Sight::Unread
            && self.now() < limit
        {
            self.await_first_list().await;
        }
        let sight = self.state().sight.clone();
        if nodes.is_empty() || sight == Sight::Forbidden {
            return Ok(BTreeMap::new());
        }
        let mut samples = if matches!(sight, Sight::Watching | Sight::Listed(_)) {
            self.state().pods.samples(nodes.keys().copied())
        } else {
            let pods = if_available(list_pods(&self.kube).await)?.unwrap_or_default();
            pods.samples(nodes.keys().copied())
        };
        samples.retain(|sample| is_wanted(&sample.workload));

        let _alone = self.dry_runs.lock().await;
        let series = admission::test(&self.kube, &*self.session.ports.clock, &samples).await;
        for (workload, result) in &series.results {
            self.note_admission(workload, result.clone());
        }
        if series.postponed > 0 {
            self.state().warn(admission::POSTPONED.to_string());
        }
        Ok(series.results)
    }

    fn note_admission(&self, workload: &str, result: Admission) {
        let at = self.now();
        let mut state = self.state();
        let since = state.admissions.get(workload).filter(|old| old.has_failed()).map_or(at, |old| old.since);
        state.admissions.insert(workload.to_string(), Tested { result, at, since });
    }

    /// Returns whether a finished step can have changed what the API servers admit.
    pub(super) fn may_change_admission(&self, step: &Step) -> bool {
        let node = step.node.as_ref().and_then(|name| self.session.inventory.nodes.get(name));
        let is_of_cluster = step.node.is_none() && self.plan.lane_node(step.scope).is_none();
        step.touches_cluster() && (is_of_cluster || node.is_some_and(|node| node.control_plane))
    }

    /// Returns why the pods of a node could not come back now. Fails if waiting cannot help. `step` drains the node.
    pub(super) async fn obstacle_to_return(
        &self,
        cx: &Context,
        node: &str,
        step: StepId,
        waiting: OnWait<'_>,
    ) -> Result<Option<Obstacle>> {
        // A rollback may be the repair, and it takes no `--accept`. Only an undo drains for another kind of step.
        if self.goes_back() || cx.repairs_node || !self.drains.contains_key(&step) {
            return Ok(None);
        }

        let drain = self.plan.step(step);
        if is_on(&self.plan, drain, ADMISSION_TEST)
            && let Some(obstacle) = self.refused_workloads(cx, node).await
        {
            return Ok(Some(obstacle));
        }
        if !is_on(&self.plan, drain, IMAGE_PULL) {
            return Ok(None);
        }

        let mut missing = self.missing_images(cx, node, waiting).await?;
        missing.retain(|finding| self.blocks(cx, node, finding));
        let Some(first) = missing.first() else {
            self.note_images_tested(node);
            return Ok(None);
        };
        // The scheduler repeats a wait for applications while other nodes make progress, and each attempt would pull.
        waiting(Reason::default());
        let culprit = Culprit::workload(first.places.concat()).blocking(node).lasting().everywhere();
        Err(Failure { pauses: true, ..Failure::of(missing).blaming(culprit) })
    }

    /// Returns whether a finding keeps a node in service. Otherwise it becomes a warning.
    fn blocks(&self, cx: &Context, node: &str, finding: &Finding) -> bool {
        let blocks = !cx.accepted.contains(&finding.name()) && !only_warns(&self.plan, &cx.inventory, node);
        if !blocks {
            warn_in_step(finding.message());
        }
        blocks
    }

    /// Returns one obstacle for all workloads of a node whose new pods the API server does not admit.
    async fn refused_workloads(&self, cx: &Context, node: &str) -> Option<Obstacle> {
        let _alone = self.dry_runs.lock().await;
        let mut due = self.state().pods.samples([node]);
        let workloads: Vec<String> = due.iter().map(|sample| sample.workload.clone()).collect();
        due.retain(|sample| {
            let state = self.state();
            state
                .admissions
                .get(&sample.workload)
                .is_none_or(|last| last.is_outdated(sample.is_on_one_node, self.now()))
        });
        // The oldest results come first, so that slow refusals cannot use up the time of every series.
        due.sort_by_cached_key(|sample| self.state().admissions.get(&sample.workload).map(|last| last.at));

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
    async fn test_for_drain<'s>(&self, cx: &Context, node: &str, samples: &'s [Sample]) -> &'s [Sample] {
        let mut series = admission::test(&self.kube, &*cx.ports.clock, samples).await;
        let (tested, postponed) = samples.split_at(samples.len() - series.postponed);
        for sample in tested {
            // A workload without a result wants no new pod.
            let mut result = series.results.remove(&sample.workload).unwrap_or(Admission::Admitted);
            if result == Admission::Admitted
                && sample.is_on_one_node
                && let Some(host) = self.upgraded_server(cx, node)
            {
                result = match on_server::refusal(&self.kube, &host, sample).await {
                    Ok(words) => words.map_or(Admission::Admitted, Admission::Refused),
                    Err(failure) => admission::without_answer(failure),
                };
            }
            self.note_admission(&sample.workload, result);
        }
        postponed
    }

    /// Returns the obstacle that follows from the last dry runs of a node's workloads.
    fn known_refusals(&self, cx: &Context, node: &str, workloads: &[String]) -> Option<Obstacle> {
        let mut first = None;
        let mut others = Vec::new();
        let mut findings: Vec<Finding> = Vec::new();
        for workload in workloads {
            let last = self.state().admissions.get(workload).map(|last| (last.result.clone(), last.since));
            let Some((result, since)) = last else { continue };
            let mut culprit = Culprit::workload(workload).blocking(node);
            let finding = match result {
                Admission::Admitted => continue,
                Admission::Untested(why) => {
                    self.state().warn(admission::untested(&why));
                    continue;
                }
                Admission::Unknown(why) => {
                    culprit = Culprit::cluster();
                    let text = format!(
                        "kup cannot test whether new pods of {} are admitted: {why}",
                        title(workload)
                    );
                    ADMISSION.at(workload, text).with_hint("check the API server and its admission webhooks")
                }
                Admission::Refused(words) => {
                    let is_lasting = admission::is_lasting(&words);
                    if admission::failed_webhook(&words).is_some() {
                        // The webhook may be among the pods that can only start after this drain.
                        if !is_lasting && self.has_stranded_workload(node) {
                            continue;
                        }
                        culprit = Culprit::cluster();
                    }
                    culprit.waiting_helps = !is_lasting;
                    admission::finding(workload, &words)
                }
            };

            if !self.blocks(cx, node, &finding) {
                continue;
            }
            if first.is_none() {
                first = Some((workload, since, culprit.everywhere()));
            } else {
                others.push(title(workload));
            }
            // The workloads behind one broken webhook share a finding.
            if findings.iter().all(|known| known.name() != finding.name()) {
                findings.push(finding);
            }
        }

        let (workload, since, culprit) = first?;
        let mut text = findings.first()?.message();
        if !others.is_empty() {
            text += &format!("; also blocking the drain: {}", first_of(&others, MOST_NAMED));
        }
        Some(Obstacle { since, findings, ..Obstacle::other(workload, Reason::from(text).blaming(culprit)) })
    }

    /// Returns the host of a node if the run upgrades its API server, and kup's requests can reach another one.
    fn upgraded_server(&self, cx: &Context, node: &str) -> Option<Host> {
        let nodes = &cx.inventory.nodes;
        let server =
            nodes.get(node).filter(|node| node.control_plane && rancher::distribution(node).is_none())?;
        let has_others = nodes.values().any(|other| other.control_plane && other.name != node);
        let is_upgraded = self
            .plan
            .steps
            .iter()
            .any(|step| step.changes() && Name::ApiServer.subject_in(&step.ensures) == Some(node));
        (has_others && is_upgraded && !server.programs.contains_key("kube-apiserver"))
            .then(|| Host::named(cx, server))
    }

    /// Returns whether drains have stopped a workload that cannot start again before the drain of `node` has ended.
    fn has_stranded_workload(&self, node: &str) -> bool {
        let state = self.state();
        let mut stopped =
            state.pods.workloads.values().filter(|one| one.available() == 0 && one.homeless > 0);
        stopped.any(|one| one.taken.keys().any(|other| other == node || !returns_in_lane(&self.plan, other)))
    }
}

/// Returns whether the lane that drains a node also uncordons it. Otherwise the node may stay cordoned until all are drained.
pub(super) fn returns_in_lane(plan: &Plan, node: &str) -> bool {
    let drain = plan.steps.iter().find(|step| Name::Drained.subject_in(&step.ensures) == Some(node));
    let Some(lane) = drain.and_then(|drain| plan.lane_of(drain.scope)) else { return false };
    let is_return = |step: &Step| Name::Drained.subject_in(&step.ends) == Some(node);
    plan.steps.iter().any(|step| is_return(step) && plan.lane_of(step.scope) == Some(lane))
}
