//! The commands of kup, with one module for each command or group of similar commands.
//!
//! To add a command:
//!
//! 1. Add it to `Command` in `cli/args.rs`, to `GROUPS` in `cli/help.rs`, and to `cli/help.toml`.
//!    `tests/docs/examples.rs` runs its examples.
//! 2. Put its logic in `operations`, and add a module here that shows the result.
//! 3. Check two lists that the compiler does not: `Command::cluster` if it has `--sim` or `--hosts`, and
//!    `executes_a_run` in `lib.rs`.

mod add;
mod approve;
mod capture;
mod check;
mod check_apis;
mod completion;
mod control;
mod doc;
mod downloads;
mod explain;
mod fleet;
mod fmt;
mod hosts;
mod logs;
mod lsp;
mod man;
mod mcp;
mod misplaced_node;
mod new;
mod open_run;
mod plan;
mod rbac;
mod rehearse;
mod report;
mod resume;
mod rollback;
mod rollback_step;
mod run;
mod run_and_node;
mod runs;
mod show;
mod status;
mod test;
mod update;
mod upgrade;
mod watch;
mod why;

use operations::options::Job;
use operations::prepare::Connector;
use operations::{Exit, Result};

use self::misplaced_node::RunArgument;
use crate::cli::Cli;
use crate::cli::args::CliCommand;

/// Runs the command from the command line.
pub(crate) fn perform(cli: &Cli, command: CliCommand) -> Result<Exit> {
    let run = RunArgument::of(&command);
    dispatch(cli, command)
        .map_err(|error| run.and_then(|run| run.explain(&cli.context, &error)).unwrap_or(error))
}

fn dispatch(cli: &Cli, command: CliCommand) -> Result<Exit> {
    match command {
        CliCommand::Upgrade(args) => upgrade::upgrade(cli, args),
        CliCommand::Hosts(args) => hosts::hosts(cli, &args),
        CliCommand::Check(args) => check::check(cli.console, &args),
        CliCommand::CheckApis { paths, to } => check_apis::check_apis(cli.console, &paths, to.as_deref()),
        CliCommand::Fmt { paths, check } => fmt::fmt(cli.console, &paths, check),
        CliCommand::New(args) => new::new(cli, &args),
        CliCommand::Add { source, name } => add::add(cli.console, &source, name.as_deref()),
        CliCommand::Update(args) => update::update(cli.console, &args),
        CliCommand::Remove { name, yes } => update::remove(cli.console, &name, yes),
        CliCommand::Tables { source: Some(source), yes, .. } => add::add_tables(cli.console, &source, yes),
        CliCommand::Tables { write: Some(folder), .. } => add::write_tables(cli.console, &folder),
        CliCommand::Tables { .. } => add::list_tables(cli.console),
        CliCommand::Plan { args, form, untrusted } => match args.job()? {
            Job::Upgrade(version) => upgrade::plan(cli, &version, &form, untrusted),
            Job::Playbook(options) => plan::plan(cli, &options, &form, untrusted, Connector::new(true)),
        },
        CliCommand::Rehearse(args) => rehearse::rehearse(cli, &args),
        CliCommand::Capture { anonymous, sim } => capture::capture(cli, sim.as_deref(), anonymous),
        CliCommand::Run(command) => match command.args.job()? {
            Job::Upgrade(version) => upgrade::run(cli, &version, command),
            Job::Playbook(_) => {
                let connector = Connector::new(!command.yes);
                run::run(cli, &command.into(), connector)
            }
        },
        CliCommand::Resume(args) => resume::resume(cli, &args),
        CliCommand::Rollback { run, step: Some(step), why, yes, .. } => {
            rollback_step::rollback_step(cli, run.as_deref(), &step, why.as_deref(), yes)
        }
        CliCommand::Rollback { run, node: Some(node), why, yes, .. } => {
            rollback::rollback_node(cli, run.as_deref(), &node, why.as_deref(), yes)
        }
        CliCommand::Rollback { run, node: None, step: None, why, unreachable, yes } => {
            rollback::rollback(cli, run.as_deref(), why.as_deref(), unreachable, yes)
        }
        CliCommand::Pause { run, why } => control::pause(cli, run.as_deref(), why.as_deref()),
        CliCommand::Abort { run, why, yes } => control::abort(cli, run.as_deref(), &why, yes),
        CliCommand::Skip { step, run, why } => control::skip(cli, &step, run.as_deref(), &why),
        CliCommand::Retry { step, run, why } => control::retry(cli, &step, run.as_deref(), why.as_deref()),
        CliCommand::Takeover { run, force, yes } => resume::takeover(cli, run.as_deref(), force, yes),
        CliCommand::Approve(args) => approve::approve(cli, &args),
        CliCommand::Status { run } => status::status(cli, run.as_deref()),
        CliCommand::Why { words } => why::why(cli, &words),
        CliCommand::Logs { words, follow } => logs::logs(cli, &words, follow),
        CliCommand::Report { run } => report::report(cli, run.as_deref()),
        CliCommand::Watch { run, web: false, port: _ } => watch::watch(cli, run.as_deref()),
        CliCommand::Watch { run, web: true, port } => watch::watch_web(cli, run.as_deref(), port),
        CliCommand::Show { run } => show::show(cli, run.as_deref()),
        CliCommand::Runs { action } => runs::runs(cli, action),
        CliCommand::Test { paths, path, with, update } => test::test(cli, &paths, &path, &with, update),
        CliCommand::Doc { words, source, site } => doc::doc(cli, &words, source, site.as_deref()),
        CliCommand::Fleet { action } => fleet::fleet(cli, &action),
        CliCommand::Rbac { args, user } => rbac::rbac(cli, &args, &user),
        CliCommand::Explain { code } => explain::explain(cli.console, code.as_deref()),
        CliCommand::Completion { shell } => completion::completion(cli.console, shell),
        CliCommand::Man { folder } => man::man(&folder),
        CliCommand::Lsp { stdio: _ } => lsp::lsp(),
        CliCommand::Mcp { ssh, hosts, no_cluster, path } => {
            mcp::mcp(cli, ssh.as_deref(), hosts.as_deref(), no_cluster, &path)
        }
    }
}
