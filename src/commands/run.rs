//! `kup run FILE`: makes a plan, asks for confirmation, and executes the plan. `--key` also continues an earlier run.

use std::sync::Arc;

use engine::scheduler::Input;

use crate::cli::args::RunCommand;
use crate::cli::config::whoami;
use crate::cli::console::Style;
use crate::cli::diagnostics::draw;
use crate::cli::environment::check_cluster;
use crate::cli::{Cli, Error, Exit, Result, next_command, one_line};
use crate::plan::accept;
use crate::plan::output::{Entered, forecast_drains, nothing, print_findings, text};
use crate::plan::params;
use crate::record::key::RunKey;
use crate::record::run_record::RunRecord;
use crate::run::execute;
use crate::run::request::RunRequest;
use crate::run::stay;

/// Runs a playbook. With a key, continues its run or reports how it ended.
pub(crate) fn run(cli: &Cli, command: &RunCommand) -> Result<Exit> {
    let request = RunRequest::read(cli, &command.args)?;
    cli.console.must_be_able_to_ask(command.yes, "kup plan")?;
    let Some(key) = &command.key else {
        return match cli.global.journal {
            Some(_) => Err(Error::usage("`--journal` needs a key").hint("name the run, e.g. `--key dev-1`")),
            None => begin(cli, command, &request, None),
        };
    };
    let key = RunKey::take(cli, key, &request, command)?;
    let exit = match key.find(cli)? {
        Some(saved) => continue_run(cli, command, &key, saved)?,
        None => begin(cli, command, &request, Some(&key))?,
    };
    if command.stay { stay::stay(cli, &key, exit) } else { Ok(exit) }
}

/// Continues the run of a key, or reports how it ended.
fn continue_run(cli: &Cli, command: &RunCommand, key: &RunKey, saved: RunRecord) -> Result<Exit> {
    let args = &command.args;
    let wanted = command.plan.as_deref();
    let console = cli.console;
    let run = saved.id();
    let hash = &saved.stored.digest;
    if let Some(wanted) = wanted.filter(|wanted| !hash.starts_with(*wanted)) {
        let message = format!("run {run} was started with the plan {hash}, and not with `{wanted}`");
        return Err(Error::new(Exit::Blocked, message).hint("leave out `--plan` to continue it"));
    }
    next_command::save(&saved.folder, args);
    // A person may have answered after the last process had ended.
    let answers = key.answers(&saved)?;
    if !answers.is_empty() {
        return stay::carry_out(cli, key, saved, answers);
    }
    if let Some(exit) = stay::ended(&saved) {
        check_cluster(cli, &saved)?;
        let how = match exit {
            Exit::Compensated if !saved.summary().has_failed() => "rolled back",
            exit => exit.meaning(),
        };
        console.say(&format!("run {run} has already ended: {how}"));
        next_command::print(cli, &saved);
        return Ok(exit);
    }
    // Without `--stay`, the same command retries a failed step. But a script repeats it too, so it never ends a person's pause.
    if stay::waits_for_a_person(&saved) && (command.stay || saved.state().stops.is_paused_by_person()) {
        let why = one_line(saved.summary().pause().unwrap_or_default());
        console.say(&format!("run {run} is paused: {why}"));
        next_command::print_with_nodes(cli, &saved);
        return Ok(Exit::Paused);
    }
    saved.must_have_same_files()?;
    next_command::report_changed_files(cli, &saved);
    saved.awaited_rollback().inspect(|state| console.alarm(&format!("run {run} {state}")));
    console.confirm(command.yes, &format!("Continue {}?", saved.in_question()))?;
    let accepted = accept::read(&args.accept, &args.why)?;
    let mut accepted = accept::in_cluster(&accepted, &saved.stored.inventory)?;
    let known = saved.plan().accepted.iter().chain(&saved.state().accepted);
    accepted.retain(|new| !known.clone().any(|known| known.finding == new.finding));
    let mut inputs: Vec<Input> = accepted.into_iter().map(Input::Accept).collect();
    inputs.push(Input::Continue { by: whoami() });
    execute::resume(cli, saved, inputs, key.claim())
}

/// Makes a plan, and executes it.
fn begin(cli: &Cli, command: &RunCommand, request: &RunRequest, key: Option<&RunKey>) -> Result<Exit> {
    let console = cli.console;
    let args = &command.args;
    let yes = command.yes;
    let wanted = command.plan.as_deref();
    request.environment.block_on(async {
        let mut planned = request.plan(cli).await?;
        console.say(&planned.cluster_line());
        forecast_drains(&mut planned).await;
        // The run has not begun, so the proposed commands can use its key.
        let entered = Entered { name: "run", key: key.map_or(String::new(), RunKey::words), yes };
        if print_findings(cli, args, request, &planned, entered).await.is_blocked() {
            console.say("nothing was changed");
            return Ok(Exit::Blocked);
        }
        if let Some(wanted) = wanted.filter(|w| !planned.hash().starts_with(*w) || w.len() < 8) {
            let message = match planned.hash().starts_with(wanted) {
                true => format!("`--plan {wanted}` is too short to mean one plan; give 8 digits or more"),
                false => format!("the plan has changed: it is {} and not `{wanted}`", planned.hash()),
            };
            return Err(Error::new(Exit::Blocked, message).hint("look at it again with `kup plan`"));
        }
        // kup asks for no confirmation if a plan has no work, so such a run must not make unplanned changes either.
        if wanted.is_some() || !(yes || planned.plan.has_work()) {
            Arc::make_mut(&mut planned.plan).files.are_fixed = true;
        }
        // `--yes` does not give the approvals that the playbook asks for.
        let approvals = planned.plan.approval_count().filter(|_| yes);
        if let Some(warning) = approvals.and_then(|count| dsl::unattended(&request.program, &count)) {
            console.say(&format!("{}\n", draw(&request.sources, &[warning])));
        }
        if !planned.plan.has_work() {
            console.say(&format!("{}; the checks still run", nothing(&planned)));
        } else if !yes {
            if console.style != Style::Json {
                console.result(&text(cli, args, request, &planned));
            }
            console.confirm(yes, &format!("Run this plan on {}?", planned.cluster.short()))?;
        }
        if yes {
            params::print(console, &planned.plan);
        }
        execute::start(cli, request, args, planned, key).await
    })
}
