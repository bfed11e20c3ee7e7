//! Plans the clusters of a fleet side by side, in this process.

use std::collections::BTreeSet;
use std::path::PathBuf;

use dsl::value::{Value, Version};
use indexmap::IndexMap;
use runtime::real::ConnectError;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::file::{Fleet, FleetCluster};
use super::jobs::apply_command;
use super::progress::{ClusterProgress, command};
use super::record::FleetRecord;
use super::side_by_side;
use crate::options::RunOptions;
use crate::plan::estimate::StepDurations;
use crate::plan::issue::PlanIssue;
use crate::plan::request::RunRequest;
use crate::record::cluster_summary::ClusterSummary;
use crate::rehearsal::of_refusal;
use crate::review::review;
use crate::{Context, Error, Exit, Result};

/// The verdict about a run that cannot start.
const NOT_READY: &str = "not_ready";

/// The plan of a cluster, as `kup fleet plan --json` prints it.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlanLine {
    /// The name of its wave.
    pub wave: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The versions of its API servers and kubelets, the oldest first.
    pub versions: Vec<String>,
    /// The number of steps that change something.
    pub steps: usize,
    /// The estimated duration in milliseconds, if the run changes something.
    ms: Option<u64>,
    /// `ready`, `ready_with_warnings` or `not_ready`.
    pub verdict: String,
    /// Why the run cannot start, or what a person should look at before.
    pub reasons: Vec<String>,
    /// The warnings of a cluster that is not ready. Those of other clusters are in `reasons`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The notes of its plan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// The version of its run, if the fleet has a `target`.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Version>,
    /// Why its wave has its version.
    #[serde(skip_serializing_if = "Option::is_none")]
    target_reason: Option<String>,
    /// The cluster summary, if its versions differ.
    #[serde(skip)]
    pub mixed: Option<String>,
    /// The estimated duration for people.
    #[serde(skip)]
    pub time: String,
    /// The version after the run, if the playbook has the parameter `target`.
    #[serde(skip)]
    pub version_after: Option<String>,
}

impl PlanLine {
    /// Returns whether the run of the cluster cannot start.
    pub fn is_blocked(&self) -> bool {
        self.verdict == NOT_READY
    }
}

/// The extensions and the values file of a cluster.
type OwnFiles<'f> = (&'f [PathBuf], Option<&'f PathBuf>);

fn own_files(cluster: &FleetCluster) -> OwnFiles<'_> {
    (&cluster.with, cluster.values.file.as_ref())
}

/// The data that all plans share.
struct FleetPlanner<'f> {
    cx: &'f Context,
    fleet: &'f Fleet,
    /// The playbook for each set of own files that a cluster has.
    requests: IndexMap<OwnFiles<'f>, RunRequest>,
    /// The runtime for real clusters. Each simulated one has its own.
    runtime: Runtime,
}

/// Plans all clusters. Returns their rows in the order of the fleet.
pub fn plan(cx: &Context, fleet: &Fleet) -> Result<Vec<PlanLine>> {
    let mut requests = IndexMap::new();
    for cluster in fleet.clusters() {
        if !requests.contains_key(&own_files(cluster)) {
            let with = fleet.run_args(cluster).with;
            let args = RunOptions { sim: None, with, ..fleet.args_of(cluster, &fleet.folder) };
            let request = RunRequest::read(cx, &args)?;
            // A mistake in the parameters is the same for all these clusters.
            request.given()?;
            requests.insert(own_files(cluster), request);
        }
    }
    let runtime = Runtime::new().map_err(|error| Error::cannot("start threads", &error))?;
    let planner = FleetPlanner { cx, fleet, requests, runtime };
    let clusters: Vec<&FleetCluster> = fleet.clusters().collect();
    let rows = side_by_side(&clusters, |_, cluster| planner.row(cluster));
    // Do not wait for connections that are still closing.
    planner.runtime.shutdown_background();
    Ok(rows)
}

/// Returns the command to propose after [`plan`] has returned these rows.
pub fn command_after_plan(cx: &Context, fleet: &Fleet, rows: &[PlanLine]) -> Result<String> {
    let blocked = fleet.clusters().zip(rows).find(|(_, row)| row.is_blocked());
    Ok(match (blocked, &fleet.jobs) {
        (Some((cluster, _)), _) if cluster.settled().is_some() => command(cx, fleet, "status"),
        // The plan of one cluster has all details.
        (Some((cluster, _)), _) => fleet.plan_command(cluster, &cx.global),
        (None, Some(_)) => apply_command(cx, fleet),
        (None, None) => {
            // Fails if the fleet has begun another upgrade.
            FleetRecord::read(cx, fleet)?;
            command(cx, fleet, fleet.action())
        }
    })
}

impl FleetPlanner<'_> {
    /// Plans a cluster. If this is not possible, the row has the reason.
    fn row(&self, cluster: &FleetCluster) -> PlanLine {
        let mut row = settled(cluster).map_or_else(|| self.plan(cluster), Ok).unwrap_or_else(|error| {
            let verdict = NOT_READY.to_string();
            let reasons = vec![error.message];
            PlanLine { verdict, reasons, ..PlanLine::default() }
        });
        let wave = self.fleet.waves.iter().find(|wave| wave.name == cluster.wave);
        row.target_reason = wave.and_then(|wave| Some(wave.chosen.as_ref()?.reason.clone()));
        row.target = cluster.goal.as_ref().map(|goal| goal.version.clone());
        PlanLine { wave: cluster.wave.clone(), cluster: cluster.name.clone(), ..row }
    }

    fn plan(&self, cluster: &FleetCluster) -> Result<PlanLine> {
        let cx = self.cx.with_options(self.fleet.global(cluster, &self.cx.global));
        let request = self.requests[&own_files(cluster)].for_cluster(&cx, self.fleet.run_args(cluster))?;
        let environment = &request.environment;
        let row = async {
            let (ports, _) = environment.connect_or(&cx, |error| with_context(cluster, error)).await?;
            let planned = request.plan_with(&ports, &request.given()?).await;
            let planned = planned.map_err(|refusal| Error::new(Exit::Blocked, of_refusal(refusal).text))?;
            let review =
                review(&cx, &request, planned, StepDurations::of_last_run(&cx, &request.args, "")).await;
            let issues = &review.issues;
            let takes = review.forecast.times.as_ref().map(|times| times.whole);
            let nodes = review.session.inventory.nodes.values();
            let versions = nodes.flat_map(|node| [&node.apiserver, &node.kubelet]).flatten();
            let versions: BTreeSet<&Version> = versions.collect();
            let (reasons, warnings) = if issues.is_blocked() {
                (lines(&issues.blockers()), lines(&issues.warnings()))
            } else {
                (lines(&issues.warnings()), Vec::new())
            };
            Ok(PlanLine {
                versions: versions.into_iter().map(Version::to_string).collect(),
                mixed: ClusterSummary::of(&review.session.inventory).if_mixed(),
                steps: review.plan.changes(),
                ms: takes.map(|takes| takes.time),
                verdict: issues.verdict_word().to_string(),
                reasons,
                warnings,
                notes: issues.notes(|_| true),
                time: takes.map_or(String::new(), |takes| takes.text()),
                version_after: review.plan.params.get("target").map(Value::to_string),
                ..PlanLine::default()
            })
        };
        if environment.is_real() { self.runtime.block_on(row) } else { sim::runtime().block_on(row) }
    }
}

fn lines(reasons: &[PlanIssue]) -> Vec<String> {
    reasons.iter().map(|why| format!("{}: {}", why.about, why.text)).collect()
}

/// Returns the row of a cluster that gets no run. A cluster that does not answer is planned, to get the whole error.
fn settled(cluster: &FleetCluster) -> Option<PlanLine> {
    let found = cluster.settled().filter(|found| found.state != ClusterProgress::Unreachable)?;
    let verdict = match (found.state == ClusterProgress::Done, found.why.is_empty()) {
        (true, true) => "ready",
        (true, false) => "ready_with_warnings",
        (false, _) => NOT_READY,
    };
    let versions = cluster.drift.iter().flat_map(|drift| &drift.version).map(Version::to_string).collect();
    let reasons = Some(found.why.clone()).filter(|why| !why.is_empty()).into_iter().collect();
    let mixed = cluster.drift.as_ref().and_then(|drift| drift.mixed.clone());
    Some(PlanLine { versions, mixed, verdict: verdict.to_string(), reasons, ..PlanLine::default() })
}

/// Converts an error of a connection. If the kubeconfig has no context for a cluster, says what to write into the file.
fn with_context(cluster: &FleetCluster, error: ConnectError) -> Error {
    let plain = Error::of(Exit::Environment, error.hinted());
    let ConnectError::NoContext { known, .. } = error else { return plain };
    if known.is_empty() {
        return plain;
    }
    let known = known.iter().map(String::as_str);
    let name = &cluster.name;
    let near = dsl::nearest(&cluster.name, known).unwrap_or("...");
    Error::environment(format!("{}; add `context = \"{near}\"` under `[cluster.{name}]`", plain.message))
}
