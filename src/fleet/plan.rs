//! Plans the clusters of a fleet side by side, in this process.

use std::collections::BTreeSet;
use std::path::PathBuf;

use dsl::value::{Value, Version};
use indexmap::IndexMap;
use runtime::driver;
use runtime::live::ConnectError;
use serde::{Deserialize, Serialize};
use tokio::runtime::Runtime;

use super::file::{Cluster, Fleet};
use super::jobs::apply;
use super::progress::{ClusterState, command};
use super::record::Record;
use super::{side_by_side, table};
use crate::cli::console::{RED, RESET, Style, YELLOW};
use crate::cli::environment::Environment;
use crate::cli::loader::reason;
use crate::cli::{Cli, Error, Exit, Result, RunArgs, one_line};
use crate::plan::output::{Timetable, Verdict, forecast_drains};
use crate::plan::planning::{self, PlanRequest};
use crate::plan::{accept, params};
use crate::rehearsal::of_refusal;
use crate::report::{first_of, typed_line};
use crate::run::request::RunRequest;

/// The verdict about a run that cannot start.
const NOT_READY: &str = "not_ready";

/// The plan of a cluster, as `kup fleet plan --json` prints it.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PlanLine {
    wave: String,
    cluster: String,
    /// The versions of its API servers and kubelets, the oldest first.
    versions: Vec<String>,
    /// The number of steps that change something.
    steps: usize,
    /// The estimated duration in milliseconds, if the run changes something.
    ms: Option<u64>,
    /// `ready`, `ready_with_warnings` or `not_ready`.
    verdict: String,
    /// Why the run cannot start, or what a person should look at before.
    reasons: Vec<String>,
    /// The version of its run, if the fleet has a `target`.
    #[serde(skip_serializing_if = "Option::is_none")]
    target: Option<Version>,
    /// Why its wave has its version.
    #[serde(skip_serializing_if = "Option::is_none")]
    target_reason: Option<String>,
    /// The estimated duration for people.
    #[serde(skip)]
    time: String,
    /// The version after the run, if the playbook has the parameter `target`.
    #[serde(skip)]
    version_after: Option<String>,
}

/// The data that all plans share.
struct Planner<'f> {
    cli: &'f Cli,
    fleet: &'f Fleet,
    /// The playbook for each list of extensions that a cluster has of its own.
    requests: IndexMap<&'f [PathBuf], RunRequest>,
    /// The runtime for real clusters. Each simulated one has its own.
    runtime: Runtime,
}

/// Plans all clusters, and prints a table.
pub(crate) fn plan(cli: &Cli, fleet: &Fleet) -> Result<Exit> {
    let mut requests = IndexMap::new();
    for cluster in fleet.clusters() {
        if !requests.contains_key(cluster.with.as_slice()) {
            let args = RunArgs { sim: None, ..fleet.args_of(cluster, &fleet.folder) };
            let request = RunRequest::read(cli, &args)?;
            // A mistake in the parameters is the same for all these clusters.
            request.given()?;
            requests.insert(cluster.with.as_slice(), request);
        }
    }
    let runtime = Runtime::new()
        .map_err(|error| Error::environment(format!("cannot start threads: {}", reason(&error))))?;
    let planner = Planner { cli, fleet, requests, runtime };
    let clusters: Vec<&Cluster> = fleet.clusters().collect();
    let rows = side_by_side(&clusters, |_, cluster| planner.row(cluster));
    // Do not wait for connections that are still closing.
    planner.runtime.shutdown_background();
    match cli.console.style {
        Style::Json => rows.iter().for_each(|row| cli.console.result(&typed_line("fleet_plan", row))),
        Style::Human | Style::Plain => cli.console.result(&text(fleet, &rows)),
    }
    print_reasons(cli, fleet, &rows);
    let blocked = clusters.iter().zip(&rows).find(|(_, row)| row.verdict == NOT_READY);
    let next = match (blocked, &fleet.jobs) {
        (Some((cluster, _)), _) if cluster.settled().is_some() => command(cli, fleet, "status"),
        // The plan of one cluster has all details.
        (Some((cluster, _)), _) => fleet.plan_command(cluster, &cli.global),
        (None, Some(_)) => apply(cli, fleet),
        (None, None) => {
            // Fails if the fleet has begun another upgrade.
            Record::read(cli, fleet)?;
            command(cli, fleet, fleet.action())
        }
    };
    cli.console.next(&next);
    Ok(if blocked.is_some() { Exit::Blocked } else { Exit::Done })
}

/// Prints why clusters are not ready, and their warnings, each text once. Also prints the findings that are no longer
/// accepted.
fn print_reasons(cli: &Cli, fleet: &Fleet, rows: &[PlanLine]) {
    let mut reasons: IndexMap<(bool, &str), Vec<String>> = IndexMap::new();
    for PlanLine { verdict, reasons: own, cluster, .. } in rows {
        for why in own {
            reasons.entry((verdict == NOT_READY, why)).or_default().push(cluster.clone());
        }
    }
    // The reasons that stop clusters come last, next to the command.
    reasons.sort_by_key(|(is_blocked, _), _| *is_blocked);
    for ((is_blocked, why), clusters) in reasons {
        let text = format!("{}: {}", first_of(&clusters), one_line(why));
        match is_blocked {
            true => cli.console.alarm(&format!("{RED}not ready{RESET}: {text}")),
            false => cli.console.say(&format!("{YELLOW}warning{RESET}: {text}")),
        }
    }
    for text in fleet.ended_acceptances() {
        cli.console.note(&one_line(&text));
    }
}

impl Planner<'_> {
    /// Plans a cluster. If this is not possible, the row has the reason.
    fn row(&self, cluster: &Cluster) -> PlanLine {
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

    fn plan(&self, cluster: &Cluster) -> Result<PlanLine> {
        let args = self.fleet.run_args(cluster);
        let shared = &self.requests[cluster.with.as_slice()];
        let cli = Cli { global: self.fleet.global(cluster, &self.cli.global), console: self.cli.console };
        let environment = Environment::new(&cli, &args)?;
        let accepted = accept::read(&args.accept, &args.why)?;
        let mut given = params::read(&args)?;
        params::add_environment(&shared.program, &mut given)?;
        let row = async {
            let (ports, _) = environment.connect_or(&cli, |error| with_context(cluster, error)).await?;
            let hosts = environment.hosts();
            let request = PlanRequest {
                program: &shared.program,
                playbook_dir: shared.playbook_dir.clone(),
                given: &given,
                hosts: hosts.as_deref(),
                without: &[],
                only: &[],
                accepted: &accepted,
                needs_sudo: environment.is_real(),
            };
            let planned = planning::plan(&ports, request).await;
            let mut planned =
                planned.map_err(|refusal| Error::new(Exit::Blocked, of_refusal(refusal).text))?;
            shared.judge(&mut planned, &environment);
            forecast_drains(&mut planned).await;
            let unsendable = driver::unsendable(&planned.plan, &planned.session.secrets).await;
            let verdict = Verdict::of_plan(&planned, &unsendable);
            let verdict = verdict.with_windows(&cli, &args, &shared.program, &planned);
            let takes = Timetable::new(&cli, &args, &planned).map(|times| times.whole);
            let nodes = planned.session.inventory.nodes.values();
            let versions = nodes.flat_map(|node| [&node.apiserver, &node.kubelet]).flatten();
            let versions: BTreeSet<&Version> = versions.collect();
            let reasons = if verdict.is_blocked() { &verdict.blockers } else { &verdict.warnings };
            Ok(PlanLine {
                versions: versions.into_iter().map(Version::to_string).collect(),
                steps: planned.plan.changes(),
                ms: takes.map(|takes| takes.time),
                verdict: verdict.word().to_string(),
                reasons: reasons.iter().map(|why| format!("{}: {}", why.about, why.text)).collect(),
                time: takes.map_or(String::new(), |takes| takes.text()),
                version_after: planned.plan.params.get("target").map(Value::to_string),
                ..PlanLine::default()
            })
        };
        if environment.is_real() { self.runtime.block_on(row) } else { sim::runtime().block_on(row) }
    }
}

/// Returns the row of a cluster that gets no run. A cluster that does not answer is planned, to get the whole error.
fn settled(cluster: &Cluster) -> Option<PlanLine> {
    let found = cluster.settled().filter(|found| found.state != ClusterState::Unreachable)?;
    let verdict = match (found.state == ClusterState::Done, found.why.is_empty()) {
        (true, true) => "ready",
        (true, false) => "ready_with_warnings",
        (false, _) => NOT_READY,
    };
    let versions = cluster.drift.iter().flat_map(|drift| &drift.version).map(Version::to_string).collect();
    let reasons = Some(found.why.clone()).filter(|why| !why.is_empty()).into_iter().collect();
    Some(PlanLine { versions, verdict: verdict.to_string(), reasons, ..PlanLine::default() })
}

/// Converts an error of a connection. If the kubeconfig has no context for a cluster, says what to write into the file.
fn with_context(cluster: &Cluster, error: ConnectError) -> Error {
    let plain = Error::of(Exit::Environment, error.hinted());
    let ConnectError::NoContext { known, .. } = error else { return plain };
    if known.is_empty() {
        return plain;
    }
    let known = known.iter().map(String::as_str);
    let name = &cluster.name;
    let near = dsl::nearest(&cluster.name, known).unwrap_or("...");
    Error::environment(format!("{}; write under `[cluster.{name}]`: `context = \"{near}\"`", plain.message))
}

/// Returns the table for people, and why kup has chosen its versions.
fn text(fleet: &Fleet, rows: &[PlanLine]) -> String {
    let mut cells = vec![["cluster", "wave", "versions", "steps", "estimate", "verdict"].map(str::to_string)];
    cells.extend(rows.iter().map(|line| {
        let steps = line.steps.to_string();
        let verdict = line.verdict.replace('_', " ");
        let mut versions = line.versions.join(" ");
        if let Some(target) = line.version_after.as_ref().filter(|target| **target != versions) {
            versions.push_str(&format!(" -> {}", one_line(target)));
        }
        [line.cluster.clone(), line.wave.clone(), versions, steps, line.time.clone(), verdict]
    }));
    let mut reasons: Vec<&str> =
        fleet.waves.iter().flat_map(|wave| &wave.chosen).map(|chosen| chosen.reason.as_str()).collect();
    reasons.dedup();
    table(&cells)
        + &reasons.iter().map(|reason| format!("\ntarget: {}", one_line(reason))).collect::<String>()
}
