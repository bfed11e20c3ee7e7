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
mod remote_run;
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
use crate::cli::args::Command;

/// Runs the command from the command line.
pub(crate) fn perform(cli: &Cli, command: Command) -> Result<Exit> {
    let run = RunArgument::of(&command);
    dispatch(cli, command)
        .map_err(|error| run.and_then(|run| run.explain(&cli.context, &error)).unwrap_or(error))
}

fn dispatch(cli: &Cli, command: Command) -> Result<Exit> {
    match command {
        Command::Upgrade(args) => upgrade::upgrade(cli, args),
        Command::Hosts(args) => hosts::hosts(cli, &args),

        Command::Check(args) => check::check(cli.console, &args),
        Command::CheckApis { paths, to } => check_apis::check_apis(cli.console, &paths, to.as_deref()),
        Command::Fmt { paths, check } => fmt::fmt(cli.console, &paths, check),
        Command::New(args) => new::new(cli, &args),

        Command::Add { source, name } => add::add(cli.console, &source, name.as_deref()),
        Command::Update(args) => update::update(cli.console, &args),
        Command::Remove { name, yes } => update::remove(cli.console, &name, yes),
        Command::Tables { source: Some(source), yes, .. } => add::add_tables(cli.console, &source, yes),
        Command::Tables { write: Some(folder), .. } => add::write_tables(cli.console, &folder),
        Command::Tables { .. } => add::list_tables(cli.console),

        Command::Plan { args, form, untrusted } => match args.job()? {
            Job::Upgrade(version) => upgrade::plan(cli, &version, &form, untrusted),
            Job::Playbook(options) => plan::plan(cli, &options, &form, untrusted, Connector::new(true)),
        },
        Command::Rehearse(args) => rehearse::rehearse(cli, &args),
        Command::Capture { anonymous, sim } => capture::capture(cli, sim.as_deref(), anonymous),

        Command::Run(command) => match command.args.job()? {
            Job::Upgrade(version) => upgrade::run(cli, &version, command),
            Job::Playbook(_) => run::run(cli, Connector::new(!command.yes), &command.into()),
        },
        Command::Resume(args) => resume::resume(cli, &args),
        Command::Rollback { run, step: Some(step), why, yes, .. } => {
            rollback_step::rollback_step(cli, run.as_deref(), &step, why.as_deref(), yes)
        }
        Command::Rollback { run, node: Some(node), why, yes, .. } => {
            rollback::rollback_node(cli, run.as_deref(), &node, why.as_deref(), yes)
        }
        Command::Rollback { run, node: None, step: None, why, unreachable, yes } => {
            rollback::rollback(cli, run.as_deref(), why.as_deref(), unreachable, yes)
        }

        Command::Pause { run, why } => control::pause(cli, run.as_deref(), why.as_deref()),
        Command::Abort { run, why, yes } => control::abort(cli, run.as_deref(), &why, yes),
        Command::Skip { step, run, why } => control::skip(cli, &step, run.as_deref(), &why),
        Command::Retry { step, run, why } => control::retry(cli, &step, run.as_deref(), why.as_deref()),
        Command::Takeover { run, force, yes } => resume::takeover(cli, run.as_deref(), force, yes),
        Command::Approve(args) => approve::approve(cli, &args),

        Command::Status { run } => status::status(cli, run.as_deref()),
        Command::Why { words } => why::why(cli, &words),
        Command::Logs { words, follow } => logs::logs(cli, &words, follow),
        Command::Report { run } => report::report(cli, run.as_deref()),
        Command::Watch { run, web: false, port: _ } => watch::watch(cli, run.as_deref()),
        Command::Watch { run, web: true, port } => watch::watch_web(cli, run.as_deref(), port),
        Command::Show { run } => show::show(cli, run.as_deref()),
        Command::Runs { action } => runs::runs(cli, action),

        Command::Test { paths, path, with, update } => test::test(cli, &paths, &path, &with, update),
        Command::Doc { words, source, site } => doc::doc(cli, &words, source, site.as_deref()),
        Command::Fleet { action } => fleet::fleet(cli, &action),
        Command::Rbac { args, user } => rbac::rbac(cli, &args, &user),

        Command::Explain { code } => explain::explain(cli.console, code.as_deref()),
        Command::Completion { shell } => completion::completion(cli.console, shell),
        Command::Man { folder } => man::man(&folder),
        Command::Lsp { stdio: _ } => lsp::lsp(),
        Command::Mcp { ssh, hosts, no_cluster, path } => {
            mcp::mcp(cli, ssh.as_deref(), hosts.as_deref(), no_cluster, &path)
        }
    }
}
