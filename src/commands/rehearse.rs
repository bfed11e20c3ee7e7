//! `kup rehearse FILE`: runs a playbook many times on a simulated cluster, with faults that depend on a seed.

use std::sync::Mutex;

use clap::ValueEnum;

use crate::cli::args::{RehearseArgs, RunArgs};
use crate::cli::config::Cli;
use crate::cli::console::{CYAN, RESET, Style};
use crate::cli::environment::Environment;
use crate::cli::error::Error;
use crate::cli::escape::{one_line, printable};
use crate::cli::exit::Exit;
use crate::plan::output::{Timetable, drains_for_estimate, print_findings};
use crate::rehearsal::{Build, Rehearsals, Summary, choose, details, obstacle, side_by_side};
use crate::report::{EstimateLine, count, typed_line};
use crate::run::request::RunRequest;

/// Rehearses a playbook, and prints a report. With `--seed`, repeats a single rehearsal.
pub(crate) fn rehearse(cli: &Cli, args: &RehearseArgs) -> Result<Exit, Error> {
    let (console, run_args) = (cli.console, RunArgs { seed: None, ..args.run.clone() });
    let request = RunRequest::read(cli, &run_args)?;
    let Environment::Simulated(simulation) = &request.environment else {
        return Err(Error::usage("a rehearsal needs a simulated cluster").hint("add `--sim cluster.toml`"));
    };
    let given = request.values(console)?;
    let (build, ready) = (Build::default(), Mutex::default());
    let mut rehearsals = Rehearsals { request: &request, simulation, given: &given, build, ready };
    // A check that fails without faults would block all rehearsals.
    let (start, planned) = rehearsals.start(0, Vec::new());
    let mut planned = planned.map_err(|refusal| request.error(console, refusal))?;
    simulation.warn_of_unused_answers(console, &planned.plan);
    if obstacle(&planned).is_some() {
        sim::runtime().block_on(print_findings(cli, &run_args, &request, &planned, "rehearse"));
        return Ok(Exit::Blocked);
    }
    // The text about a single rehearsal has no estimate.
    let times = match args.run.seed.is_some() && console.style != Style::Json {
        true => None,
        // Requests take simulated time. In their own runtime, they do not delay the run of the first rehearsal.
        false => sim::runtime().block_on(async {
            planned.drains = drains_for_estimate(&planned, &start.cluster.ports()).await;
            // Earlier runs on real machines show how long this one will take on them.
            let real = RunArgs { sim: None, ..run_args.clone() };
            Timetable::new(cli, &real, &planned)
        }),
    };
    // The rehearsal with seed 0 has no faults either, so it continues with this cluster.
    let continues = args.run.seed.unwrap_or(0) == 0;
    rehearsals.ready = Mutex::new(continues.then_some((start, planned)));
    let rehearse = |seed: u64| rehearsals.rehearse(seed, choose(simulation.shape(), seed, args.faults));
    let estimate = times.as_ref().map(EstimateLine::from);
    let (summary, next) = match args.run.seed {
        Some(seed) => {
            let one = rehearse(seed);
            if console.style != Style::Json {
                console.result(&details(&one));
            }
            let fault = one.faults.iter().map(ToString::to_string).collect();
            let same = RunArgs { fault, seed: Some(seed), ..run_args };
            (Summary::new(&[one], estimate), format!("{} --yes", same.command("run", &cli.global)))
        }
        None => {
            let file = one_line(&run_args.file.clone().unwrap_or_default().to_string_lossy());
            console
                .say(&format!("{CYAN}rehearsing{RESET} {file} with {}", count(args.seeds as usize, "seed")));
            let summary = Summary::new(&side_by_side(&(0..=args.seeds), rehearse), estimate);
            if console.style != Style::Json {
                console.result(&summary.text());
                times.iter().for_each(|times| console.result(&printable(&times.on_real_machines())));
            }
            let faults = args.faults.and_then(|faults| faults.to_possible_value());
            let faults = faults.map_or(String::new(), |faults| format!(" --faults {}", faults.get_name()));
            let command = run_args.command("rehearse", &cli.global);
            let next = format!("{command}{faults} --seed {}", summary.remarkable_seed());
            (summary, next)
        }
    };
    if console.style == Style::Json {
        console.result(&typed_line("rehearsal", &summary));
    }
    console.next(&next);
    Ok(if summary.is_good() { Exit::Done } else { Exit::Usage })
}
