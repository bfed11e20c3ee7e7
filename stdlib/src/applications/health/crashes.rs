//! Acts on workloads that crash after the run's changes: one crash holds their good pods, and the next one pauses the run.

use std::collections::{BTreeMap, BTreeSet};

use engine::plan::{self, Step};
use engine::workload_history::Crashes;
use runtime::applications::OnWait;
use serde::Serialize;

use super::evidence::{LONGEST_HOLD, hold};
use super::{Health, judge};
use crate::api::lease::{CRASHING, Content, Record};
use crate::applications::controller::{parts, title};
use crate::applications::pods::WorkloadId;
use crate::applications::waiting::{Look, Obstacle};
use crate::applications::workloads::Moment;
use crate::applications::{State, Watch};
use crate::finding::NOT_RECOVERED;
use crate::host::pod_log;
use crate::verb::*;

/// The kubelet delays a restart by up to this time.
const LONGEST_BACKOFF: Duration = Duration::from_secs(5 * 60);

/// How many log lines a pause shows. An application's log can contain user data.
const LOG_LINES: usize = 5;

static RECORD: Record<'static, Unresolved> = Record::at(CRASHING);

/// After this time, a crash loop is no longer blamed on an earlier run.
const REMEMBERED: Duration = Duration::from_secs(7 * 24 * 3600);

/// The crash loops at which a run has paused. Otherwise the run after an abort would excuse them as old trouble.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::applications) struct Unresolved {
    /// In seconds since the Unix epoch.
    until: u64,
    /// The nodes of each workload.
    nodes: BTreeMap<String, BTreeSet<String>>,
}

impl Unresolved {
    pub(super) fn has(&self, workload: &str, node: &str) -> bool {
        self.nodes.get(workload).is_some_and(|nodes| nodes.contains(node))
    }
}

impl State {
    /// Returns the workloads with a crash that is still open. None holds up a rollback.
    fn crashed(&self, now: Duration) -> Vec<WorkloadId> {
        if self.notes.changes.is_undoing || self.notes.goes_back {
            return Vec::new();
        }
        let known = self.notes.history.keys().filter_map(|name| self.pods.id_of(name));
        known.filter(|index| !self.open_crashes(*index, now).is_empty()).collect()
    }

    /// Judges only the crashes of a workload, whichever pods it lacks.
    fn judge_crashes(&self, index: WorkloadId, now: Duration) -> Health {
        let mut evidence = self.watched_evidence(index, now);
        evidence.now = evidence.before;
        judge(&evidence)
    }

    fn crashes_on(&self, index: WorkloadId, node: &str, now: Duration) -> bool {
        self.open_crashes(index, now)
            .iter()
            .any(|(_, crashes)| crashes.on_changed_node && crashes.node == node)
    }

    /// Returns the first of some workloads that must still prove that it stays up.
    pub(in crate::applications) fn suspect(
        &self,
        is_meant: impl Fn(WorkloadId) -> bool,
        now: Duration,
    ) -> Option<Obstacle> {
        let mut meant = self.crashed(now).into_iter().filter(|index| is_meant(*index));
        let index = meant.find(|index| self.judge_crashes(*index, now) != Health::Healthy)?;
        let (_, crashes) = self.worst_crash(index, now)?;

        let name = self.pods.name(index);
        let time = duration_value(hold(crashes));
        let reason =
            Reason::from(format!("{} crashed on {}, and must stay up for {time}", title(name), crashes.node));
        let obstacle = Obstacle::other(name, reason.because(crashes.exit.clone()));
        Some(Obstacle { limit: LONGEST_BACKOFF + LONGEST_HOLD, ..obstacle })
    }

    /// Returns a suspect workload that holds up the drain of a node. With `only`, other workloads do not count.
    pub(in crate::applications) fn held_on(
        &self,
        node: &str,
        only: Option<WorkloadId>,
        now: Duration,
    ) -> Option<Obstacle> {
        let is_held =
            |index: WorkloadId| only.is_none_or(|only| only == index) && !self.crashes_on(index, node, now);
        self.suspect(is_held, now)
    }

    fn worst_crash(&self, index: WorkloadId, now: Duration) -> Option<(&str, &Crashes)> {
        let open = self.open_crashes(index, now).into_iter();
        open.max_by_key(|(_, crashes)| (crashes.count > 1, crashes.on_changed_node, crashes.at))
    }

    /// Describes the restarts of a workload on changed or on unchanged nodes.
    fn restarts_on(&self, index: WorkloadId, is_changed: bool) -> String {
        let known = &self.pods.workloads[index].history.crashes;
        let mut restarts = 0;
        let mut nodes = BTreeSet::new();
        for crashes in known.values().filter(|crashes| crashes.on_changed_node == is_changed) {
            restarts += crashes.count;
            nodes.insert(crashes.node.as_str());
        }
        for pod in self.pods.of(index).filter(|pod| !known.contains_key(&*pod.name)) {
            nodes.extend(self.pods.node_of(pod).filter(|node| self.is_changed(node) == is_changed));
        }

        let kind = if is_changed { "changed" } else { "unchanged" };
        if nodes.is_empty() {
            return format!("no pods on {kind} nodes");
        }
        format!("{} on {kind} nodes ({})", count(restarts, "restart"), plan::names(&Vec::from_iter(nodes)))
    }

    fn crash_finding(&self, index: WorkloadId, crashes: &Crashes) -> Finding {
        let name = self.pods.name(index);
        let when = if crashes.on_changed_node { "" } else { " since the API server upgrade" };
        let comparison = format!("{}, {}", self.restarts_on(index, true), self.restarts_on(index, false));
        NOT_RECOVERED
            .at(name, format!("{} keeps crashing{when}: {comparison}; {}", title(name), crashes.exit))
    }
}

impl Watch {
    /// Returns the namespaces and names of the crashing pods of each workload that had at least as many before the run.
    pub(crate) fn old_crash_loops(&self) -> BTreeSet<(String, String)> {
        let state = self.state();
        let mut found = BTreeSet::new();
        for (name, workload) in &state.pods.workloads {
            let pods = state.pods.id_of(name).into_iter().flat_map(|index| state.pods.of(index));
            let crashed = Vec::from_iter(pods.filter(|pod| pod.exit.is_some() && pod.can_run()));
            if crashed.len() <= workload.history.flapping.len() {
                found.extend(crashed.iter().map(|pod| (parts(name).0.to_string(), pod.name.to_string())));
            }
        }
        found
    }

    /// Fails if a workload that was stable before the run keeps crashing.
    pub(crate) async fn refuse_crashes(&self) -> Result<()> {
        self.refuse_crashes_beside("").await
    }

    /// The same before a drain, which may be the repair for the crashes on its own node.
    pub(in crate::applications) async fn refuse_crashes_beside(&self, node: &str) -> Result<()> {
        let mut crashed = self.state().crashed(self.now());
        if crashed.is_empty() || self.settings.only_warns_at(node) {
            return Ok(());
        }

        // A controller can exempt its workload. Without an answer, kup keeps the last one.
        self.read_controllers(&crashed, Moment::Wait).await.or_log();
        crashed.retain(|index| {
            let state = self.state();
            state.judge_crashes(*index, self.now()) == Health::Crashing
                && !state.crashes_on(*index, node, self.now())
        });
        Box::pin(self.crash_failure(&crashed)).await.map_or(Ok(()), Err)
    }

    /// Waits until each crashed pod has stayed up, and fails if one crashes again.
    pub(crate) async fn await_stability(&self, cx: &Context, waiting: OnWait<'_>) -> Result<()> {
        if self.settings.only_warns || self.state().crashed(self.now()).is_empty() {
            return Ok(());
        }
        self.wait(&cx.key, waiting, || self.look_at_crashes(&cx.key)).await
    }

    async fn look_at_crashes(&self, wait: &str) -> Result<Look> {
        if let Some(look) = self.look_without_pods(wait) {
            return Ok(look);
        }
        self.refuse_crashes().await?;
        Ok(self.state().suspect(|_| true, self.now()).map_or(Look::Ready, Look::Blocked))
    }

    /// Returns the pause for some workloads, with the details of the first one, and records them for later runs.
    async fn crash_failure(&self, workloads: &[WorkloadId]) -> Option<Failure> {
        let until = (self.session.ports.clock.wall() + REMEMBERED).as_secs();
        let mut unresolved = Unresolved { until, nodes: BTreeMap::new() };
        let mut findings = Vec::new();
        let mut first = None;
        for index in workloads.iter().copied() {
            let state = self.state();
            let Some((pod, crashes)) = state.worst_crash(index, self.now()) else { continue };
            let name = state.pods.name(index).to_string();
            let nodes = state.pods.workloads[index].history.crashes.values().map(|one| one.node.clone());
            unresolved.nodes.insert(name.clone(), nodes.collect());
            findings.push(state.crash_finding(index, crashes));
            first.get_or_insert((name, pod.to_string(), crashes.clone()));
        }
        let (name, pod, crashes) = first?;
        let (namespace, ..) = parts(&name);

        let write = || RECORD.write(&self.kube, &unresolved);
        if let Err(failure) = retried(&self.session.ports, write).await {
            warn_in_step(format!("could not record this regression for later runs: {}", failure.message));
        }

        let culprit = if crashes.on_changed_node {
            Culprit::node(&crashes.node)
        } else {
            Culprit::workload(&name).everywhere()
        };
        let log = self.last_lines(namespace, &pod, &crashes).await;
        let failure = Failure::last(format!("{}{}", findings[0].text, and_more(findings.len())))
            .with_output(log)
            .with_hint(format!(
                "check `kubectl -n {namespace} logs {pod} --previous`, and fix the cause before you resume"
            ));
        let is_regression = !crashes.on_changed_node;
        Some(Failure { findings, pauses: true, is_regression, ..failure }.blaming(culprit.lasting()))
    }

    async fn last_lines(&self, namespace: &str, pod: &str, crashes: &Crashes) -> String {
        let Some(node) = self.session.inventory.nodes.get(&crashes.node) else { return String::new() };
        let log = pod_log::read(&Host::on(&self.session.ports, node), namespace, pod).await;
        pod_log::last_before(&log, crashes.at, LOG_LINES)
    }

    /// Reads the crash loops that an earlier run has caused, if they can matter. A downgrade may be their repair.
    pub(in crate::applications) async fn read_unresolved(&self) -> Result<Unresolved> {
        if !self.sees_flapping() || self.plan.steps.iter().any(Step::may_downgrade) {
            return Ok(Unresolved::default());
        }

        let now = self.session.ports.clock.wall().as_secs();
        match if_available(RECORD.read(&self.kube).await)? {
            Some(Content::Valid(record)) if record.until > now => return Ok(record),
            Some(Content::Unparsable(record)) => self.state().warn(record.warning()),
            Some(Content::Valid(_) | Content::Absent) | None => {}
        }
        Ok(Unresolved::default())
    }
}
