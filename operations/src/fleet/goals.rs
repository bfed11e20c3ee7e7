//! Compares the clusters of a fleet with its `target`, and gives each of them a goal: the version of its next run.
//!
//! The first wave gets the version of the `target`, and each other wave gets that of the wave before. A wave that has begun
//! keeps its version until it is done. The clusters say which version they have, and the record says how their runs ended.

use dsl::value::Version;
use engine::inventory::Inventory;
use jiff::Timestamp;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use stdlib::inventory;

use super::file::{Fleet, FleetCluster};
use super::progress::{ClusterLine, ClusterProgress, command, of_cluster};
use super::record::{ClusterProcess, FleetRecord, RecordLine};
use super::target::{ChosenVersion, ResolvedTarget, WindowText};
use super::{read_cluster, side_by_side};
use crate::record::cluster_summary::ClusterSummary;
use crate::record::key;
use crate::wording::first_of;
use crate::{Context, Error, Exit, Result};

/// The next action for a cluster of a fleet that has a `target`.
#[derive(Clone, Debug)]
pub(super) struct ClusterGoal {
    /// The version of its run.
    pub(super) version: Version,
    /// The parameters of its run, for `--set`.
    pub(super) set: Vec<String>,
    /// Its state, if kup must not start a run for it.
    pub(super) settled: Option<ClusterLine>,
}

impl ClusterGoal {
    /// Returns the window in the parameters.
    fn window(&self) -> Option<WindowText> {
        self.set.iter().find_map(|pair| pair.strip_prefix("window="))?.to_string().try_into().ok()
    }
}

/// How a cluster differs from the `target`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterDrift {
    /// The oldest version of its API servers and kubelets, if it answers.
    pub version: Option<Version>,
    /// The version that the `target` means today.
    pub target: Version,
    /// Whether it is too old, if it answers.
    pub behind: Option<bool>,
    /// The day of the first good release that it lacks, if kup knows one.
    pub since: Option<Date>,
    /// The cluster summary, if its versions differ.
    #[serde(skip)]
    pub mixed: Option<String>,
}

/// The state that a cluster reports.
pub(super) struct ReportedState {
    /// The oldest version of its API servers and kubelets.
    version: Version,
    /// The nodes that are not ready.
    not_ready: Vec<String>,
    mixed: Option<String>,
}

/// All that kup knows about a cluster.
struct KnownClusterFacts {
    /// The error says why the cluster does not answer.
    seen: Result<ReportedState, String>,
    /// Its last process, and the state after it.
    last: Option<(ClusterGoal, ClusterLine)>,
    /// Whether that process has begun a run.
    has_run: bool,
}

/// Gives each wave its version and each cluster its goal. Returns the lines that `kup fleet apply` adds to the record.
pub(super) fn assign(cx: &Context, fleet: &mut Fleet, resolved: &ResolvedTarget) -> Result<Vec<RecordLine>> {
    let record = FleetRecord::read(cx, fleet)?;
    let clusters: Vec<&FleetCluster> = fleet.clusters().collect();
    let facts = side_by_side(&clusters, |_, cluster| KnownClusterFacts::read(cx, fleet, &record, cluster));
    let mut chosen = resolved.chosen.clone();
    let mut later = facts.as_slice();
    let mut lines = Vec::new();
    for i in 0..fleet.waves.len() {
        let own;
        (own, later) = later.split_at(fleet.waves[i].clusters.len());
        if let Some(version) = begun_version(own, resolved).filter(|version| **version < chosen.version) {
            let reason = format!("{version} was chosen when wave `{}` started", fleet.waves[i].name);
            chosen = ChosenVersion { version: version.clone(), reason };
        }
        let is_canary = later.iter().any(|facts| facts.is_older_than(&chosen.version));
        let wave = WaveGoal { cx, fleet, resolved, version: &chosen.version, is_canary, later };
        let mut clusters = fleet.waves[i].clusters.clone();
        for (cluster, facts) in clusters.iter_mut().zip(own) {
            let goal =
                facts.unfinished(cx, fleet, cluster, resolved).unwrap_or_else(|| wave.goal(cluster, facts));
            // A run that has begun keeps its window.
            cluster.window = goal.window().or(cluster.window.take());
            cluster.goal = Some(goal);
            cluster.drift = Some(facts.drift(resolved));
            lines.extend(is_canary.then(|| begin_soak(fleet, cluster)).flatten());
        }
        fleet.waves[i].clusters = clusters;
        fleet.waves[i].chosen = Some(chosen.clone());
    }
    Ok(lines)
}

/// Returns the version of a wave that is in the middle of its upgrade, unless that version is now known as bad.
fn begun_version<'f>(wave: &'f [KnownClusterFacts], resolved: &ResolvedTarget) -> Option<&'f Version> {
    let runs = wave.iter().filter(|facts| facts.has_run).filter_map(|facts| facts.last.as_ref());
    let begun = runs.map(|(goal, _)| &goal.version).max()?;
    let has_work = |facts: &KnownClusterFacts| match &facts.last {
        // Failed clusters do not count. Within `may_fail`, one of them would keep the others at this version for ever.
        Some((goal, line)) if goal.version == *begun => {
            matches!(
                line.state,
                ClusterProgress::Waiting | ClusterProgress::Running | ClusterProgress::Paused
            )
        }
        Some(_) | None => facts.is_older_than(begun),
    };
    (wave.iter().any(has_work) && resolved.patches.why_bad(begun).is_none()).then_some(begun)
}

/// Starts the soak of a cluster that has its version without a run, for example after an upgrade by hand. Returns the line
/// that remembers this time.
fn begin_soak(fleet: &Fleet, cluster: &mut FleetCluster) -> Option<RecordLine> {
    let process = ClusterProcess { exit: Some(Exit::Done.code()), ..ClusterProcess::started(fleet, cluster) };
    let line = cluster.goal.as_mut()?.settled.as_mut()?;
    if line.state != ClusterProgress::Done || line.done.is_some() {
        return None;
    }
    line.done = Some(process.at);
    Some(RecordLine::Process(process))
}

/// The properties that the clusters of a wave share.
struct WaveGoal<'f> {
    cx: &'f Context,
    fleet: &'f Fleet,
    resolved: &'f ResolvedTarget,
    version: &'f Version,
    /// Whether a later wave still needs this version.
    is_canary: bool,
    /// The clusters of the later waves.
    later: &'f [KnownClusterFacts],
}

impl WaveGoal<'_> {
    /// Returns the goal of a cluster without an unfinished run.
    fn goal(&self, cluster: &FleetCluster, facts: &KnownClusterFacts) -> ClusterGoal {
        let mut set = self.fleet.set_of(cluster);
        set.push(format!("target={}", self.version));
        let window = cluster
            .window
            .as_ref()
            .filter(|_| self.resolved.takes_window && !set.iter().any(|pair| pair.starts_with("window=")));
        set.extend(window.map(|window| format!("window={}", window.0)));
        ClusterGoal { version: self.version.clone(), set, settled: self.settled(cluster, facts) }
    }

    /// Returns the state of a cluster, or `None` if it needs a run.
    fn settled(&self, cluster: &FleetCluster, facts: &KnownClusterFacts) -> Option<ClusterLine> {
        let line = |state, why: String| ClusterLine { why, ..ClusterLine::new(cluster, state) };
        let seen = match &facts.seen {
            Ok(seen) => seen,
            Err(why) if self.has_upgraded(facts) => {
                return Some(line(ClusterProgress::Failed, no_answer(why)));
            }
            Err(why) => return Some(line(ClusterProgress::Unreachable, why.clone())),
        };
        let done = facts.done_with(self.version);
        if let Some(why) = seen.downgrade(self.version) {
            // A person may have gone back on purpose, so kup does not repeat the upgrade.
            let next = vec![command(self.cx, self.fleet, &format!("apply --again {}", cluster.name))];
            let failed = ClusterLine { next, needs_new_run: true, ..line(ClusterProgress::Failed, why) };
            return done.is_some().then_some(failed);
        }
        if self.is_canary
            && let Some(why) = seen.not_ready()
        {
            return Some(line(ClusterProgress::Failed, why));
        }
        let version = &seen.version;
        let why = match self.resolved.patches.why_bad(version) {
            Some(why) => format!("{version} {why}"),
            None if version.release() > self.resolved.chosen.version => {
                "it is newer than the target".to_string()
            }
            None => String::new(),
        };
        Some(ClusterLine { done, ..line(ClusterProgress::Done, why) })
    }

    /// Returns whether a cluster has reached the wave's version, or an older one that a later wave still lacks. A newer patch
    /// must not excuse a dead canary.
    fn has_upgraded(&self, facts: &KnownClusterFacts) -> bool {
        let Some((goal, line)) = &facts.last else { return false };
        let is_new = goal.version >= *self.version
            || self.later.iter().any(|other| other.is_older_than(&goal.version));
        line.done.is_some() && is_new
    }
}

impl KnownClusterFacts {
    fn read(cx: &Context, fleet: &Fleet, record: &FleetRecord, cluster: &FleetCluster) -> KnownClusterFacts {
        let then = FleetCluster { goal: record.last_goal(cluster), ..cluster.clone() };
        let has_run = then.goal.is_some() && key::journal(cx, &fleet.key(&then)).is_some();
        let last = then.goal.clone().map(|goal| (goal, of_cluster(cx, fleet, record, &then, false)));
        let mut seen = look(cx, fleet, cluster).map_err(|error| error.message);
        // Each command simulates a new cluster, which has the version of its shape again.
        if cluster.access.sim.is_some()
            && let Ok(seen) = &mut seen
            && let Some((goal, line)) = &last
            && line.state == ClusterProgress::Done
        {
            seen.version = goal.version.clone().max(seen.version.clone());
            seen.mixed = None;
        }
        KnownClusterFacts { seen, last, has_run }
    }

    fn is_older_than(&self, version: &Version) -> bool {
        self.seen.as_ref().is_ok_and(|seen| seen.version < *version)
    }

    /// Returns when the cluster has reached this version or a newer one.
    fn done_with(&self, version: &Version) -> Option<Timestamp> {
        self.last.as_ref().filter(|(goal, _)| goal.version >= *version).and_then(|(_, line)| line.done)
    }

    /// Returns the goal of a run that is not done. It keeps its version and its parameters, whatever the file says now.
    fn unfinished(
        &self,
        cx: &Context,
        fleet: &Fleet,
        cluster: &FleetCluster,
        resolved: &ResolvedTarget,
    ) -> Option<ClusterGoal> {
        let is_over =
            |line: &ClusterLine| matches!(line.state, ClusterProgress::Done | ClusterProgress::Waiting);
        let (goal, line) = self.last.clone().filter(|(_, line)| self.has_run && !is_over(line))?;
        let Some(why) = resolved.patches.why_bad(&goal.version) else { return Some(goal) };
        // The person who has marked the release as bad has seen this failure.
        if line.needs_new_run {
            return None;
        }
        let key = fleet.key(&FleetCluster { goal: Some(goal.clone()), ..cluster.clone() });
        let next = vec![cx.global.complete(&format!("kup status {key}"))];
        let why = format!("{} {why}, so its run must be resumed or aborted manually", goal.version);
        Some(ClusterGoal { settled: Some(ClusterLine { why, next, is_parked: false, ..line }), ..goal })
    }

    fn drift(&self, resolved: &ResolvedTarget) -> ClusterDrift {
        let target = resolved.chosen.version.clone();
        let released = &resolved.patches.released;
        let version = self.seen.as_ref().ok().map(|seen| seen.version.clone());
        let since = version.as_ref().and_then(|own| {
            let is_lacking = |other: &Version| {
                own < other && *other <= target && resolved.patches.why_bad(other).is_none()
            };
            let (_, day) = released.iter().find(|(other, _)| is_lacking(other))?;
            // The next minor can be older than the patch of the cluster.
            Some(*day.max(released.get(&own.release()).unwrap_or(day)))
        });
        let mixed = self.seen.as_ref().ok().and_then(|seen| seen.mixed.clone());
        ClusterDrift { mixed, behind: version.as_ref().map(|own| *own < target), version, target, since }
    }
}

/// Describes the failure of a cluster that cannot be read after its run.
pub(super) fn no_answer(cause: &str) -> String {
    format!("kup cannot check it after its upgrade: {cause}")
}

/// Does the same as [`ReportedState::read`], outside a runtime.
fn look(cx: &Context, fleet: &Fleet, cluster: &FleetCluster) -> Result<ReportedState> {
    let runtime = if cluster.access.sim.is_some() { sim::runtime() } else { super::runtime()? };
    runtime.block_on(ReportedState::read(cx, fleet, cluster))
}

impl ReportedState {
    /// Asks a cluster for its versions.
    pub(super) async fn read(cx: &Context, fleet: &Fleet, cluster: &FleetCluster) -> Result<ReportedState> {
        ReportedState::of(
            &read_cluster(cx, fleet, cluster, async |kube| inventory::cluster(kube).await).await?,
        )
    }

    /// Describes a node that is older than the version which its cluster had reached.
    pub(super) fn downgrade(&self, reached: &Version) -> Option<String> {
        (self.version < *reached)
            .then(|| format!("it was on {reached}, but a node now runs {}", self.version))
    }

    /// Names the NotReady nodes.
    pub(super) fn not_ready(&self) -> Option<String> {
        (!self.not_ready.is_empty()).then(|| format!("NotReady nodes: {}", first_of(&self.not_ready)))
    }

    fn of(inventory: &Inventory) -> Result<ReportedState> {
        let nodes = || inventory.nodes.values();
        if let Some(node) = nodes().find(|node| node.kubelet.is_none()) {
            return Err(Error::environment(format!("node `{}` reports no version", node.name)));
        }
        let oldest = nodes().flat_map(|node| &node.kubelet).chain(&inventory.version).min();
        let version = oldest.cloned().ok_or_else(|| Error::environment("it reports no version"))?;
        let not_ready = nodes().filter(|node| !node.ready).map(|node| node.name.clone()).collect();
        Ok(ReportedState { version, not_ready, mixed: ClusterSummary::of(inventory).if_mixed() })
    }
}
