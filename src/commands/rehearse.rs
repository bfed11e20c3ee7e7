//! `kup rehearse VERSION|FILE`: runs an upgrade or a playbook many times on a copy of the cluster, with faults that
//! depend on a seed.

use std::panic::resume_unwind;
use std::thread;

use clap::ValueEnum;
use operations::options::sim::is_of_run;
use operations::options::{GlobalOptions, RunOptions};
use operations::plan::default_cluster;
use operations::plan::issue::PlanIssue;
use operations::plan::request::RunRequest;
use operations::plan::review::PlanReview;
use operations::plan::verdict::PlanIssues;
use operations::prepare::Connector;
use operations::record::cluster_summary::ClusterSummary;
use operations::rehearsal::cluster_copy::{copy_cluster, no_kubeconfig, save_copy, shape_file};
use operations::rehearsal::{Rehearsal, Rehearsals, RehearsedBuild, choose, obstacle, side_by_side};
use operations::wording::count;
use operations::{Exit, Result, one_line};
use sim::Fault;

use super::capture::print_differences;
use super::upgrade::version;
use crate::cli::Cli;
use crate::cli::args::{FaultCount, RehearseArgs};
use crate::report::rehearsal::{RehearsalSummary, details, forecast_lines};
use crate::report::{EstimateLine, typed_line};
use crate::run::findings::{EnteredCommand, ReviewPrinter};
use crate::style::{CYAN, OutputStyle, RESET};
use crate::terminal::questions;

/// A command with the simulated cluster that it rehearses.
struct RehearsalJob<'j> {
    cli: Cli,
    args: &'j RehearseArgs,
    /// The options of each run. They always have `--sim`, so no proposed command with `--yes` reaches a real cluster.
    run: RunOptions,
    /// The name of the cluster, for people.
    cluster: String,
}

/// Rehearses a playbook, and prints a report. With `--seed`, repeats a single rehearsal.
pub(crate) fn rehearse(cli: &Cli, args: &RehearseArgs) -> Result<Exit> {
    let (sim, cluster) = choose_cluster(cli, &args.run.options())?;
    let mut on_copy = args.run.on_simulated(sim);
    on_copy.seed = None;
    let global = GlobalOptions { cluster: on_copy.options().cluster(), ..cli.context.global.clone() };
    let cli = Cli::with_style(cli.console.style, cli.console.quiet, cli.console.verbose, global);

    // The proposed commands name the exact version, so that a seed still repeats its run after the next patch release.
    let run = version::or_playbook(&cli, &on_copy)?.with_exact_version();
    let connector = &mut Connector::new(false);
    let mut request = version::request(&cli, &run, None, connector)?;
    version::require(&cli, &mut request, "rehearse", connector)?;
    RehearsalJob { cli, args, run: request.args.clone(), cluster }.perform(request)
}

/// Prints which cluster is rehearsed. Returns its value for `--sim`, and its name.
fn choose_cluster(cli: &Cli, args: &RunOptions) -> Result<(String, String)> {
    let sim = args.sim.as_deref();

    if let Some(sim) = sim
        && !is_of_run(sim)
    {
        let name = format!("simulated, {sim}");
        print_cluster(cli, &name);
        return Ok((sim.to_string(), name));
    }

    let (name, copied) = match copy_cluster(&cli.context, sim)? {
        Ok(copied) => copied,
        Err(why) if cli.context.global.kubeconfig.is_some() || cli.context.global.context.is_some() => {
            return Err(no_kubeconfig(&why).hint("or rehearse the example cluster: add `--sim`"));
        }
        Err(why) => {
            let shape = default_cluster::shape(&cli.context, args, None);
            let name = format!("the example cluster {shape}, because there is no kubeconfig: {why}");
            print_cluster(cli, &name);
            return Ok((shape, name));
        }
    };

    let shape = &copied.shape;
    let file = save_copy(&cli.context, &shape_file(&copied)?)?;
    let nodes = count(shape.control_plane + shape.workers(), "node");
    let name = format!("a copy of {name}, {nodes}, {}", shape.version);
    print_cluster(cli, &name);
    print_differences(cli, &copied);
    Ok((file, name))
}

fn print_cluster(cli: &Cli, name: &str) {
    let line = format!("cluster: {}", one_line(name));
    match cli.console.style {
        OutputStyle::Json => cli.console.say(&line),
        OutputStyle::Human | OutputStyle::Plain => cli.console.result(&line),
    }
}

impl RehearsalJob<'_> {
    fn perform(&self, request: RunRequest) -> Result<Exit> {
        let cli = &self.cli;
        let console = self.cli.console;
        let args = self.args;

        let simulation = request.environment.simulation().expect("the options have `--sim`");
        let given = questions::parameters(console, &request)?;
        let rehearsals =
            Rehearsals { request: &request, simulation, given: &given, build: RehearsedBuild::default() };

        // A check that fails without faults would block all rehearsals.
        let (start, planned) = rehearsals.start(0, Vec::new());
        let planned = planned.map_err(|refusal| request.error(&cli.context, refusal))?;
        if let Some(summary) = ClusterSummary::of(&planned.session.inventory).if_mixed() {
            console.result_for_people(&format!("versions: {summary}"));
        }
        simulation.warn_of_unused_answers(&cli.context, &planned.plan);
        if obstacle(&planned).is_some() {
            let review = rehearsals.review(&cli.context, &start, planned);
            ReviewPrinter { cli, request: &request, review: &review }
                .print(&EnteredCommand { name: "rehearse", ..EnteredCommand::default() });
            self.print_preparations(&findings(&review.issues));
            return Ok(Exit::Blocked);
        }

        // In a large cluster, the review takes many seconds, so it has its own thread.
        let (results, review) = thread::scope(|scope| {
            let review = scope.spawn(|| rehearsals.review(&cli.context, &start, planned));
            (self.rehearse(&rehearsals), review.join().unwrap_or_else(|panic| resume_unwind(panic)))
        });

        let mut summary =
            RehearsalSummary::new(&results, review.forecast.times.as_ref().map(EstimateLine::from));
        let next = match args.run.seed {
            Some(seed) => {
                console.result_for_people(&details(&results[0]));
                self.run_command(&rehearsals, seed)
            }
            None => self.report_all(&rehearsals, &mut summary, &review),
        };

        if console.style == OutputStyle::Json {
            summary.workloads = review.forecast.drains.workloads;
            summary.cluster.clone_from(&self.cluster);
            console.result(&typed_line("rehearsal", &summary));
        }
        console.next(&next);
        Ok(if summary.is_good() { Exit::Done } else { Exit::Usage })
    }

    /// Rehearses with all seeds, or only with the one of `--seed`.
    fn rehearse(&self, rehearsals: &Rehearsals<'_>) -> Vec<Rehearsal> {
        let rehearse = |seed: u64| rehearsals.rehearse(seed, self.faults(rehearsals, seed));
        if let Some(seed) = self.args.run.seed {
            return vec![rehearse(seed)];
        }

        let file = one_line(&self.run.file.clone().unwrap_or_default().to_string_lossy());
        let seeds = self.args.seeds;
        let number = count(seeds as usize, "seed");
        self.cli.console.say(&format!("{CYAN}rehearsing{RESET} {file} with {number}"));
        side_by_side(&(0..=seeds), rehearse)
    }

    /// Prints the results of all seeds, and adds what to prepare to their summary. Returns the next command.
    fn report_all(
        &self,
        rehearsals: &Rehearsals<'_>,
        summary: &mut RehearsalSummary,
        review: &PlanReview,
    ) -> String {
        let cli = &self.cli;
        let RehearseArgs { seeds, faults, .. } = self.args;
        let print = |text: &str| cli.console.result_for_people(text);

        if *seeds > 0 && !matches!(faults, Some(FaultCount::Zero)) {
            print("one run has no faults; in the others, kup must finish or stop safely:");
        }
        print(&summary.text());
        if let Some(times) = &review.forecast.times {
            print(&forecast_lines(times, &review.forecast.drains.workloads));
        }

        // Say what to do before the real run.
        summary.prepare.extend(findings(&review.issues));
        if let Some(seed) = summary.usual_pause() {
            let command = self.run_command(rehearsals, seed);
            let drill = "see `kup doc rehearse` to practice a repair";
            summary.prepare.push(format!("see what a pause looks like: `{command}`; {drill}"));
        }
        let plan = RunOptions { sim: None, answer: Vec::new(), ..self.run.clone() }
            .command("plan", &cli.context.global);
        let has_cluster = rehearsals.simulation.shape().has_cluster();
        let hosts = if has_cluster { "" } else { " --hosts FILE --no-cluster" };
        let check = format!("check the real machines, which a rehearsal cannot inspect: `{plan}{hosts}`");
        summary.prepare.push(check);
        self.print_preparations(&summary.prepare);

        // The next command shows one rehearsal in detail.
        let faults = faults.and_then(|faults| faults.to_possible_value());
        let faults = faults.map_or(String::new(), |faults| format!(" --faults {}", faults.get_name()));
        let command = self.run.command("rehearse", &cli.context.global);
        format!("{command}{faults} --seed {}", summary.remarkable_seed())
    }

    /// Returns the faults of the rehearsal with a seed.
    fn faults(&self, rehearsals: &Rehearsals<'_>, seed: u64) -> Vec<Fault> {
        choose(rehearsals.simulation.shape(), seed, self.args.faults.map(FaultCount::number))
    }

    /// Returns the command that shows each step of the rehearsal with a seed.
    fn run_command(&self, rehearsals: &Rehearsals<'_>, seed: u64) -> String {
        let faults = self.faults(rehearsals, seed);
        let fault = faults.iter().map(ToString::to_string).collect();
        let same = RunOptions { fault, seed: Some(seed), ..self.run.clone() };
        format!("{} --yes", same.command("run", &self.cli.context.global))
    }

    fn print_preparations(&self, all: &[String]) {
        let lines: String = all.iter().map(|text| format!("\n  - {}", one_line(text))).collect();
        self.cli.console.result_for_people(&format!("before the real run:{lines}"));
    }
}

/// Returns the blockers and the warnings of the plan.
fn findings(issues: &PlanIssues) -> Vec<String> {
    issues
        .blockers()
        .iter()
        .map(PlanIssue::refusal)
        .chain(issues.warnings().iter().map(PlanIssue::line))
        .collect()
}
