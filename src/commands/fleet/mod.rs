//! `kup fleet`: upgrades many clusters in waves.

mod plan;
mod progress;

use std::path::Path;

use operations::fleet::{self, Fleet, FleetCaller, FleetProgress, command};
use operations::options::GlobalOptions;
use operations::plan::checks::snapshots;
use operations::wording::count;
use operations::{Error, Exit, Result};

use self::progress::{print_event, print_progress};
use crate::cli::Cli;
use crate::cli::args::FleetAction;
use crate::report::fleet_metrics;

/// Performs an action on a fleet.
pub(crate) fn fleet(cli: &Cli, action: &FleetAction) -> Result<Exit> {
    let read =
        |file: &Path, set: &[String]| Fleet::read(file)?.with_checked_parameters()?.with_overrides(set);
    match action {
        FleetAction::Plan { file, set } => {
            let fleet = read(file, set)?;
            check_options(cli)?;
            plan::plan(cli, &fleet::with_goals(&cli.context, fleet)?)
        }
        FleetAction::Run { file, set, again, yes } => run(cli, read(file, set)?, again, *yes),
        FleetAction::Apply { file, set, again, .. } => apply(cli, read(file, set)?, again),
        FleetAction::Status { file, metrics } => {
            let fleet = read_with_goals(cli, file)?;
            let progress = FleetProgress::read(&cli.context, &fleet)?;
            if *metrics {
                cli.console.result(&fleet_metrics::metrics(&fleet.name, &progress));
            } else {
                print_progress(cli.console, &progress);
            }
            Ok(Exit::Done)
        }
        FleetAction::Open { wave, file } => open_wave(cli, &read_with_goals(cli, file)?, wave),
        FleetAction::Manifests { file } => {
            check_options_of_jobs(cli)?;
            // The manifests are a file for kubectl, so a login in `jobs.env` must stay.
            cli.console.text(&format!("{}\n", fleet::manifests(&cli.context, &read(file, &[])?)?));
            Ok(Exit::Done)
        }
    }
}

/// Reads a fleet, and asks its clusters for their versions if it has a `target`.
fn read_with_goals(cli: &Cli, file: &Path) -> Result<Fleet> {
    let fleet = Fleet::read(file)?;
    if fleet.target.is_some() {
        check_options(cli)?;
    }
    fleet::with_goals(&cli.context, fleet)
}

/// Fails if an option can only belong to a single cluster, or needs a terminal for each of them.
fn check_options(cli: &Cli) -> Result<()> {
    if cli.context.global.journal.is_some() {
        return Err(Error::usage("`--journal` is for single runs")
            .hint("a fleet with `jobs` stores its journals in the management cluster"));
    }
    if cli.context.global.context.is_some() {
        return Err(Error::usage("`--context` cannot be used with a fleet")
            .hint("set `context` for each cluster in the fleet file"));
    }
    if cli.context.global.ask_sudo_password {
        return Err(Error::usage("a fleet cannot prompt for passwords")
            .hint("pass the password with `--sudo-password 'env(NAME)'`"));
    }
    Ok(())
}

/// Fails if an option would have no effect on the pods.
fn check_options_of_jobs(cli: &Cli) -> Result<()> {
    let GlobalOptions { ssh_config, ask_sudo_password, sudo_password, notify, journal, .. } =
        &cli.context.global;
    let given = [
        ("--ssh-config", ssh_config.is_some()),
        ("--ask-sudo-password", *ask_sudo_password),
        ("--sudo-password", sudo_password.is_some()),
        ("--notify", notify.is_some()),
        ("--journal", journal.is_some()),
    ];
    match given.iter().find(|(_, is_given)| *is_given) {
        Some((option, _)) => Err(Error::usage(format!("`{option}` has no effect on a fleet's Jobs"))
            .hint("pass files in their Secrets and variables in `jobs.env`; see `kup doc fleets`")),
        None => Ok(()),
    }
}

/// Runs the waves on this machine. At the end, prints what waits.
fn run(cli: &Cli, mut fleet: Fleet, again: &[String], yes: bool) -> Result<Exit> {
    if fleet.jobs.is_some() {
        return Err(Error::usage("this fleet runs as Jobs because its file sets `jobs`")
            .hint(format!("create them: {}", fleet::apply_command(&cli.context, &fleet))));
    }
    check_options(cli)?;
    cli.console.must_be_able_to_ask(yes, "kup fleet plan")?;
    let clusters = count(fleet.clusters().count(), "cluster");
    let waves = count(fleet.waves.len(), "wave");
    cli.console.confirm(yes, &format!("Run the fleet `{}`: {clusters} in {waves}?", fleet.name))?;
    let exit = fleet::run(&cli.context, &mut fleet, again, FleetCaller::Person, &|event| {
        print_event(cli.console, event)
    })?;
    print_progress(cli.console, &FleetProgress::read(&cli.context, &fleet)?);
    Ok(exit)
}

/// Does what the file allows now, without a question. At the end, prints what waits.
fn apply(cli: &Cli, mut fleet: Fleet, again: &[String]) -> Result<Exit> {
    if let Some(jobs) = &fleet.jobs {
        check_options_of_jobs(cli)?;
        if !again.is_empty() {
            return Err(Error::usage("`--again` has no effect on Jobs").hint(format!(
                "`{}` shows the commands for a failed Job",
                command(&cli.context, &fleet, "status")
            )));
        }

        fleet::create(&cli.context, &fleet, jobs)?;
        let closed = FleetProgress::read(&cli.context, &fleet)?.closed_wave();
        if let Some(wave) = closed
            && fleet.waves[wave].is_opened_by_file()
        {
            fleet::open(&cli.context, &fleet, wave)?;
        }
    } else {
        check_options(cli)?;
        // The runs have the same warning, but only in their logs.
        if let Some(warning) = fleet.snapshots().and_then(|folder| snapshots::in_work_tree(&folder)) {
            cli.console.warn(&warning.line());
        }

        fleet::run(&cli.context, &mut fleet, again, FleetCaller::Schedule, &|event| {
            print_event(cli.console, event)
        })?;
    }

    let progress = FleetProgress::read(&cli.context, &fleet)?;
    print_progress(cli.console, &progress);
    Ok(progress.exit())
}

/// Opens a closed wave.
fn open_wave(cli: &Cli, fleet: &Fleet, name: &str) -> Result<Exit> {
    let wave = fleet.wave(name)?;
    if !FleetProgress::read(&cli.context, fleet)?.can_open(wave)? {
        cli.console.say(&format!("wave `{name}` is already open"));
        return Ok(Exit::Done);
    }
    fleet::open(&cli.context, fleet, wave)?;
    cli.console.say(&format!("opened wave `{name}`"));
    if fleet.jobs.is_none() {
        cli.console.say(&format!("next: {}", command(&cli.context, fleet, fleet.action())));
    }
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use operations::fleet::PlanLine;
    use operations::fleet::progress::{ClusterLine, WaveLine};

    use crate::report::typed_line;

    #[test]
    fn the_documentation_shows_what_programs_get() {
        let mut seen = Vec::new();
        for example in include_str!("../../../docs/json.md").lines().filter(|text| text.starts_with('{')) {
            let json: serde_json::Value = serde_json::from_str(example).unwrap();
            let kind = json["type"].as_str().unwrap().to_string();
            let written = match kind.as_str() {
                "fleet_plan" => typed_line(&kind, &serde_json::from_str::<PlanLine>(example).unwrap()),
                "fleet_wave" => typed_line(&kind, &serde_json::from_str::<WaveLine>(example).unwrap()),
                "fleet_cluster" => typed_line(&kind, &serde_json::from_str::<ClusterLine>(example).unwrap()),
                _ => continue,
            };
            assert_eq!(written, example);
            seen.push(kind);
        }
        seen.dedup();
        assert_eq!(seen, ["fleet_plan", "fleet_wave", "fleet_cluster"]);
    }
}
