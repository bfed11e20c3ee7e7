//! `kup upgrade [VERSION]`: chooses the playbook for the cluster, and continues as `kup run` or `kup plan`. Without a
//! version, lists the versions that the cluster can reach.

mod list;

use std::path::Path;

use operations::library::shipped::Shipped;
use operations::options::{RunOptions, UpgradeForm};
use operations::plan::params::today;
use operations::playbook::compile;
use operations::upgrade::cluster_kind::read_cluster;
use operations::upgrade::target::{self, Target};
use operations::{Error, Exit, Result, one_line, shell_word};
use stdlib::release::support_ended;

use super::plan;
use super::run::{self, NewRun};
use crate::cli::Cli;
use crate::cli::args::UpgradeArgs;
use crate::report::plan::plan_value;
use crate::run::findings::shows_summary;
use crate::style::{CYAN, RESET, Style};

/// The parameters that have their own option, each with its value.
type Options = Vec<(&'static str, String)>;

/// Upgrades the cluster, or lists its possible versions.
pub(crate) fn upgrade(cli: &Cli, args: UpgradeArgs) -> Result<Exit> {
    let UpgradeArgs { window, failures, way_back, dry_run, form, untrusted, run } = args;
    let mut command = NewRun::from(run);
    let options = [("window", window), ("failures", failures.map(|n| n.to_string())), ("way_back", way_back)];
    let options: Options = options.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
    command.args = command.args.with_version();
    compile::open_project(Path::new("."))?;

    if let Some(pair) = command.args.set.iter().find_map(|pair| pair.strip_prefix("target=")) {
        return Err(Error::usage("`kup upgrade` sets `target` itself")
            .hint(format!("write the version after the command: `kup upgrade {}`", shell_word(pair))));
    }
    let Some(version) = command.args.file.take() else {
        // An empty variable in a script must not look like a finished upgrade.
        if command.yes || form.is_set() || command.key.is_some() || command.plan.is_some() {
            return Err(Error::usage("no version was given").hint("`kup upgrade` lists the versions"));
        }
        return list::list(cli, &command.args, &options);
    };

    // Choose the playbook and the exact version.
    let wanted = target::parse(&version.to_string_lossy())?;
    let of_key = Target::of_key(&cli.context, command.key.as_deref(), &wanted)?;
    let target = match of_key.or_else(|| Target::of_open_upgrade(&cli.context, &command.args, &wanted)) {
        Some(target) => target,
        None => Target::choose(&read_cluster(&cli.context, &command.args)?, &wanted)?,
    };
    command.args = with_target(&command.args, &version.to_string_lossy(), &target, &options)?;

    for reason in &target.reasons {
        cli.console.note(&one_line(reason));
    }
    let minor = wanted.minor();
    if let Some(day) = support_ended(minor, today()) {
        let text =
            format!("{minor} gets no more patches from the Kubernetes project: its support ended on {day}");
        cli.console.warn(&text);
    } else if let Some(warning) = &target.warning {
        cli.console.warn(warning);
    }

    // The rest is `kup plan` or `kup run`.
    let same_as = |line: &str| {
        if !shows_summary(cli.console) {
            cli.console.say(&format!("{CYAN}same as{RESET}: {line}"));
        }
    };
    let plan_line = command.args.as_playbook().command("plan", &cli.context.global);
    if dry_run || form.is_set() {
        same_as(&format!("{plan_line}{}", form.words()));
        return plan::plan(cli, &command.args, &form, untrusted);
    }
    same_as(&run_line(cli, &command));
    cli.console.must_be_able_to_ask(command.yes, &command.args.command("plan", &cli.context.global))?;
    run::run(cli, &command)
}

/// Returns the options of the run for a target, which the user has written as `typed`.
/// Fails if its playbook has no parameter for one of the options.
fn with_target(args: &RunOptions, typed: &str, target: &Target, options: &Options) -> Result<RunOptions> {
    let Target { playbook: playbook @ Shipped { name, .. }, version, .. } = target;
    let mut set = vec![format!("target={version}")];
    for (param, value) in options {
        if !compile::has_param(playbook, param) {
            let option = param.replace('_', "-");
            let path = playbook.path();
            let message = format!("`--{option}` does not work with std/{name}, the playbook for {version}");
            let hint = format!("leave it out; `kup doc {path}` shows the parameters and the way back");
            return Err(Error::usage(message).hint(hint));
        }
        set.push(format!("{param}={value}"));
    }
    set.extend(args.set.iter().cloned());

    let options = options.iter().map(|(param, _)| param.to_string()).collect();
    let upgrade = Some(UpgradeForm { version: typed.to_string(), target: version.clone(), options });
    Ok(RunOptions { file: Some(Path::new("std").join(name)), set, upgrade, ..args.clone() })
}

/// Returns the `kup run` command with all its options.
fn run_line(cli: &Cli, command: &NewRun) -> String {
    let mut line = command.args.as_playbook().command("run", &cli.context.global);
    let plan = command.plan.as_deref().map(|hash| plan_value(hash, command.forecast.as_ref()));

    let options = [("plan", &plan), ("key", &command.key), ("journal", &cli.context.global.journal)];
    for (option, value) in options {
        if let Some(value) = value {
            line += &format!(" --{option} {}", shell_word(value));
        }
    }

    let flags =
        [(command.stay, " --stay"), (command.yes, " --yes"), (cli.console.style == Style::Json, " --json")];
    for (is_set, flag) in flags {
        if is_set {
            line += flag;
        }
    }
    line
}
