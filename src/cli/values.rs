//! Adds a values file's connection, extensions and version to the command line. All other code sees ordinary options, so a stored run and
//! its suggested commands still reach the same cluster after the file is edited or deleted.

use std::path::Path;

use dsl::program::TARGET;
use operations::options::connection::ConnectionOptions;
use operations::options::run::is_same_extension;
use operations::options::sets;
use operations::plan::values_connection::{self, ReceivingPlaybook};
use operations::upgrade::parameter;
use operations::{Error, Result, one_line};

use super::Cli;
use super::args::{Command, GlobalArgs, RehearseArgs, RunArgs, RunsAction, UpgradeArgs};

/// Fills in the connection options that the command line omits.
pub(crate) fn apply(cli: &Cli, global: &mut GlobalArgs, command: &mut Command) -> Result<()> {
    let Some(file) = global.values.clone() else { return Ok(()) };
    fill_version(command)?;
    match command {
        Command::Plan { args, .. } | Command::Rbac { args, .. } => with_nodes(cli, &file, global, args),
        Command::Run(run) | Command::Upgrade(UpgradeArgs { run, .. }) => {
            let given = global.journal.clone();
            with_nodes(cli, &file, global, &mut run.args)?;
            if run.key.is_none() && std::mem::replace(&mut global.journal, given.clone()) != given {
                cli.console
                    .note("`journal` applies only with `--key`, so this run is stored on this machine");
            }
            Ok(())
        }
        // A rehearsal copies the cluster through its API.
        Command::Rehearse(RehearseArgs { run, .. }) => for_new_run(cli, &file, global, run).map(drop),
        Command::Fleet { .. } => Err(Error::usage("`--values` cannot be used with a fleet")
            .hint("name the file under `[cluster.NAME]` in the fleet file: `values = \"prod.toml\"`; see `kup doc fleets`")),
        Command::Runs { action: Some(RunsAction::Prune { .. }) }
        | Command::Check(_)
        | Command::CheckApis { .. }
        | Command::Fmt { .. }
        | Command::Test { .. }
        | Command::Add { .. }
        | Command::Update(_)
        | Command::Remove { .. }
        | Command::Tables { .. } => {
            Err(Error::usage("`--values` has no effect on this command").hint("remove the option"))
        }
        _ => {
            let (connection, _) = values_connection::read(&cli.context, &file, &ReceivingPlaybook::StoredRun)?;
            global.named = connection.named(&file);
            fill(global, connection);
            Ok(())
        }
    }
}

/// Uses the file's `target` if a command needs a version and has none. `kup run` is excluded: a forgotten playbook must not
/// start an upgrade.
fn fill_version(command: &mut Command) -> Result<()> {
    let args = match command {
        Command::Upgrade(upgrade) if upgrade.needs_version() => &mut upgrade.run.args,
        Command::Plan { args, .. }
        | Command::Rbac { args, .. }
        | Command::Rehearse(RehearseArgs { run: args, .. }) => args,
        _ => return Ok(()),
    };
    let options = args.options();
    if options.file.is_none()
        && let Some(version) = parameter::given_version(&options)?
    {
        args.set.retain(|pair| !sets(pair, TARGET));
        args.file = Some(version.into());
    }
    Ok(())
}

/// Selects the cluster of a new run. Returns the file's connection, which is empty for a simulation.
fn for_new_run(
    cli: &Cli,
    file: &Path,
    global: &mut GlobalArgs,
    args: &mut RunArgs,
) -> Result<ConnectionOptions> {
    // The file belongs to the new run, and does not select a stored one.
    global.values = None;
    let mut options = args.options();
    if args.names_a_version() {
        options.file = None;
    }

    let (connection, warnings) =
        values_connection::read(&cli.context, file, &ReceivingPlaybook::NewRun(Box::new(options)))?;
    global.named = connection.named(file);
    let mut with = connection.with.clone();
    with.retain(|extension| !args.with.iter().any(|other| is_same_extension(extension, other)));
    args.with.splice(..0, with);
    if args.sim.is_some() {
        return Ok(ConnectionOptions::default());
    }
    for warning in warnings {
        cli.console.warn_always(&one_line(&warning));
    }
    fill(global, connection.clone());
    Ok(connection)
}

/// Selects the cluster of a new run, and the way to its nodes.
fn with_nodes(cli: &Cli, file: &Path, global: &mut GlobalArgs, args: &mut RunArgs) -> Result<()> {
    let ConnectionOptions { kubeconfig, context, ssh, hosts, .. } = for_new_run(cli, file, global, args)?;

    // `--no-cluster` takes its nodes from only one of the two options.
    if args.no_cluster {
        if args.hosts.is_none() && args.ssh.is_none() {
            args.ssh = ssh.filter(|_| hosts.is_none());
            args.hosts = hosts;
        }
        return Ok(());
    }

    let is_overridden = (context.is_some() && context != global.context)
        || (kubeconfig.is_some() && kubeconfig != global.kubeconfig);
    if is_overridden && hosts.is_some() && args.hosts.is_none() {
        cli.console.warn_always(&one_line(&format!(
            "the command line overrides the cluster in `{}`, but its `hosts` still applies; \
             for a different cluster, also pass `--hosts`",
            file.display()
        )));
    }
    args.ssh = args.ssh.take().or(ssh);
    args.hosts = args.hosts.take().or(hosts);
    Ok(())
}

fn fill(global: &mut GlobalArgs, connection: ConnectionOptions) {
    global.kubeconfig = global.kubeconfig.take().or(connection.kubeconfig);
    global.context = global.context.take().or(connection.context);
    global.journal = global.journal.take().or(connection.journal);
    global.ssh_config = global.ssh_config.take().or(connection.ssh_config);
}
