//! `kup upgrade [VERSION]`: chooses the playbook for the cluster, and continues as `kup run` or `kup plan`. Without a
//! version, lists the versions that the cluster can reach.

mod list;
mod target;

use std::path::Path;

use self::target::Target;
use super::{plan, run};
use crate::cli::args::{RunCommand, UpgradeArgs};
use crate::cli::cluster_kind::{ClusterKind, KnownCluster};
use crate::cli::console::{CYAN, RESET};
use crate::cli::shipped::Shipped;
use crate::cli::{Cli, Error, Exit, Result, RunArgs, compile, one_line, shell_word};

/// The parameters that have their own option, each with its value.
type Options = Vec<(&'static str, String)>;

/// Upgrades the cluster, or lists its possible versions.
pub(crate) fn upgrade(cli: &Cli, args: UpgradeArgs) -> Result<Exit> {
    let UpgradeArgs { window, failures, way_back, dry_run, markdown, run: mut command } = args;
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
        if command.yes || markdown || command.key.is_some() || command.plan.is_some() {
            return Err(Error::usage("no version was given").hint("`kup upgrade` lists the versions"));
        }
        return list::list(cli, &command.args, &options);
    };
    let wanted = target::parse(&version.to_string_lossy())?;
    let target = match Target::of_key(cli, command.key.as_deref(), &wanted)? {
        Some(target) => target,
        None => Target::choose(&read_cluster(cli, &command.args)?, &wanted)?,
    };
    command.args = with_target(&command.args, &target, &options)?;
    target.reasons.iter().for_each(|reason| cli.console.note(&one_line(reason)));
    target.warning.iter().for_each(|warning| cli.console.warn(warning));
    let same_as = |line: &str| cli.console.say(&format!("{CYAN}same as{RESET}: {line}"));
    let plan_line = command.args.command("plan", &cli.global);
    if dry_run || markdown {
        same_as(&format!("{plan_line}{}", if markdown { " --markdown" } else { "" }));
        return plan::plan(cli, &command.args, markdown, false);
    }
    same_as(&run_line(cli, &command));
    let with_dry_run = RunArgs { file: Some(version), ..command.args.clone() };
    cli.console.must_be_able_to_ask(command.yes, &dry_run_line(cli, with_dry_run))?;
    run::run(cli, &command)
}

/// Reads the cluster. If its API shows no control plane, only a hosts file can show that the cluster is self-built.
fn read_cluster(cli: &Cli, args: &RunArgs) -> Result<KnownCluster> {
    let cluster = KnownCluster::read(cli, args)?;
    let has_control_plane = cluster.inventory.nodes.values().any(|node| node.control_plane);
    let knows_all_hosts = has_control_plane || args.hosts.is_some() || args.sim.is_some();
    if cluster.kind == ClusterKind::Binaries && !knows_all_hosts {
        return Err(Error::environment("no node runs an API server, and this is not a cluster of EKS, GKE or AKS")
            .hint("if you have built it yourself, name its control plane hosts with `--hosts FILE`; see `kup doc hosts`")
            .hint("if another provider manages it, upgrade it with the tools of that provider"));
    }
    Ok(cluster)
}

/// Returns the options of the run for a target. Fails if its playbook has no parameter for one of the options.
fn with_target(args: &RunArgs, target: &Target, options: &Options) -> Result<RunArgs> {
    let Target { playbook: playbook @ Shipped { name, .. }, version, .. } = target;
    let mut set = vec![format!("target={version}")];
    for (param, value) in options {
        if !playbook.has_param(param) {
            let option = param.replace('_', "-");
            let path = playbook.path();
            let message = format!("`--{option}` does not work with std/{name}, the playbook for {version}");
            let hint = format!("leave it out; `kup doc {path}` shows the parameters and the way back");
            return Err(Error::usage(message).hint(hint));
        }
        set.push(format!("{param}={value}"));
    }
    set.extend(args.set.iter().cloned());
    Ok(RunArgs { file: Some(Path::new("std").join(name)), set, ..args.clone() })
}

/// Returns the `kup run` command with all its options.
fn run_line(cli: &Cli, command: &RunCommand) -> String {
    let mut line = command.args.command("run", &cli.global);
    for (option, value) in [("plan", &command.plan), ("key", &command.key), ("journal", &cli.global.journal)]
    {
        line.extend(value.as_ref().map(|value| format!(" --{option} {}", shell_word(value))));
    }
    let flags = [(command.stay, " --stay"), (command.yes, " --yes"), (cli.global.json, " --json")];
    line.extend(flags.into_iter().filter_map(|(is_set, flag)| is_set.then_some(flag)));
    line
}

/// Returns the command that shows the plan for the version in `args.file`.
fn dry_run_line(cli: &Cli, mut args: RunArgs) -> String {
    args.set.retain(|pair| !pair.starts_with("target="));
    args.command("upgrade", &cli.global) + " --dry-run"
}
