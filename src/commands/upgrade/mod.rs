//! `kup upgrade [VERSION]`: chooses the playbook for the cluster, and continues as `kup run` or `kup plan`. Without a
//! version, lists the versions that the cluster can reach.

mod list;
pub(super) mod version;

use std::path::Path;

use dsl::program::TARGET;
use operations::options::UpgradeRequest;
use operations::playbook::compile;
use operations::prepare::Connector;
use operations::{Error, Exit, Result, shell_word};

use super::run::NewRun;
use crate::cli::Cli;
use crate::cli::args::{PlanForm, RunCommandArgs, UpgradeArgs};
use crate::report::plan::plan_value;
use crate::run::findings::shows_summary;
use crate::style::{CYAN, OutputStyle, RESET};

/// Upgrades the cluster, or lists its possible versions.
pub(crate) fn upgrade(cli: &Cli, args: UpgradeArgs) -> Result<Exit> {
    let needs_version = args.needs_version();
    let UpgradeArgs { dry_run, form, run: command } = args;
    let options = command.args.options();
    if let Some(version) = &options.file {
        let upgrade = command.args.upgrade(&version.to_string_lossy())?;
        return if dry_run || form.is_set() {
            plan(cli, &upgrade, &form, false)
        } else {
            run(cli, &upgrade, command)
        };
    }

    if let Some(version) = options.value(TARGET) {
        return Err(Error::usage("`kup upgrade` sets `target` itself")
            .hint(format!("pass the version as an argument: `kup upgrade {}`", shell_word(version))));
    }
    // An empty variable in a script must not look like a finished upgrade.
    if needs_version {
        return Err(Error::usage("no version was given").hint("`kup upgrade` lists the available versions"));
    }
    compile::open_project(Path::new("."))?;
    list::list(cli, &command.args)
}

/// Shows the plan for a version.
pub(super) fn plan(cli: &Cli, upgrade: &UpgradeRequest, form: &PlanForm, is_untrusted: bool) -> Result<Exit> {
    let mut connector = Connector::new(true);
    let options = version::resolve(cli, upgrade, None, Some(&mut connector))?;
    same_as(cli, &(options.as_playbook().command("plan", &cli.context.global) + &form.words()));
    super::plan::plan(cli, &options, form, is_untrusted, connector)
}

/// Upgrades the cluster to a version.
pub(super) fn run(cli: &Cli, upgrade: &UpgradeRequest, command: RunCommandArgs) -> Result<Exit> {
    let mut connector = Connector::new(!command.yes);
    let args = version::resolve(cli, upgrade, command.key.as_deref(), Some(&mut connector))?;
    let command = NewRun { args, ..NewRun::from(command) };
    same_as(cli, &run_line(cli, &command));
    cli.console.must_be_able_to_ask(command.yes, &command.args.command("plan", &cli.context.global))?;
    super::run::run(cli, connector, &command)
}

/// Prints the equivalent command that names the playbook.
fn same_as(cli: &Cli, line: &str) {
    if !shows_summary(cli.console) {
        cli.console.say(&format!("{CYAN}same as{RESET}: {line}"));
    }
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

    let flags = [
        (command.stay, " --stay"),
        (command.yes, " --yes"),
        (cli.console.style == OutputStyle::Json, " --json"),
    ];
    for (is_set, flag) in flags {
        if is_set {
            line += flag;
        }
    }
    line
}
