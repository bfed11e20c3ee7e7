//! `kup run FILE`: makes a plan, asks for confirmation, and executes the plan. A repeated command continues its run.

use std::sync::Arc;

use engine::plan::{self, Plan};
use operations::options::RunOptions;
use operations::plan::request::RunRequest;
use operations::plan::reviewed::ReviewedForecast;
use operations::prepare::Connector;
use operations::record::state::waits_for_a_person;
use operations::run::key::RunKey;
use operations::run::{launch, stay_paused};
use operations::{Error, Exit, Result, one_line, printable};
use stdlib::finding::blocks_drains;

use super::open_run;
use super::upgrade::version;
use crate::cli::Cli;
use crate::cli::args::RunCommandArgs;
use crate::report::plan::nothing;
use crate::report::plan::summary::PlanDepth;
use crate::run::findings::{EnteredCommand, ReviewPrinter, shows_summary};
use crate::run::offers::Offers;
use crate::run::signal;
use crate::style::{CYAN, OutputStyle, RESET};
use crate::terminal::Console;
use crate::terminal::questions::{self, PromptAnswer};

/// A [`RunCommandArgs`] with its options in the form that the operations take. `kup upgrade` adds its playbook to them.
pub(super) struct NewRun {
    pub(super) args: RunOptions,
    pub(super) yes: bool,
    /// The hash in `--plan`.
    pub(super) plan: Option<String>,
    pub(super) forecast: Option<ReviewedForecast>,
    pub(super) key: Option<String>,
    pub(super) stay: bool,
}

impl From<RunCommandArgs> for NewRun {
    fn from(RunCommandArgs { args, yes, plan, key, stay }: RunCommandArgs) -> NewRun {
        let forecast = plan.as_ref().and_then(|plan| plan.forecast.clone());
        NewRun { args: args.options(), yes, plan: plan.map(|plan| plan.hash), forecast, key, stay }
    }
}

/// Runs a playbook, or continues its run.
pub(super) fn run(cli: &Cli, mut connector: Connector, command: &NewRun) -> Result<Exit> {
    let mut request = version::request(cli, &command.args, command.key.as_deref(), &mut connector)?;
    cli.console.must_be_able_to_ask(command.yes, "kup plan")?;
    if command.key.is_none() && cli.context.global.journal.is_some() {
        return Err(Error::usage("`--journal` requires `--key`").hint("name the run, e.g. `--key dev-1`"));
    }

    let key = command
        .key
        .as_ref()
        .map(|key| RunKey::take(&cli.context, key, &request, command.stay))
        .transpose()?;
    let found = match &key {
        Some(key) => key.find(&cli.context, &request, command.plan.as_deref())?,
        None => open_run::choose(cli, &mut request, command.plan.as_deref())?,
    };
    let exit = match found {
        Some((saved, changes)) => {
            open_run::continue_run(cli, command, &request, key.as_ref(), saved, changes)?
        }
        None => {
            if key.is_some()
                && let Some(saved) = operations::run::open_run::find(&cli.context, &request.args).first()
            {
                open_run::keep_options(cli, saved, &mut request)?;
            }
            version::require(cli, &mut request, "run", &mut connector)?;
            begin(cli, command, &mut request, key.as_ref(), connector)?
        }
    };
    match &key {
        Some(key) if command.stay => stay_until_end(cli, key, exit),
        _ => Ok(exit),
    }
}

/// Makes a plan, and executes it.
fn begin(
    cli: &Cli,
    command: &NewRun,
    request: &mut RunRequest,
    key: Option<&RunKey>,
    mut connector: Connector,
) -> Result<Exit> {
    let console = cli.console;
    // The run has not begun, so the proposed commands can use its key.
    let entered = EnteredCommand {
        name: "run",
        key: key.map_or(String::new(), RunKey::words),
        yes: command.yes,
        is_reviewed: command.plan.is_some(),
    };
    // A reviewed plan must stay as it is, and a key stands for one command.
    let is_fixed = command.plan.is_some() || command.forecast.is_some() || key.is_some();
    let may_ask = !command.yes && !is_fixed && console.style != OutputStyle::Json;
    let mut offers = Offers::new(console, may_ask);

    request.environment.clone().block_on(async {
        let mut given = questions::parameters(console, request)?;
        console.waiting("checking the cluster");
        let mut connection = connector.connect_for(&cli.context, request).await?;
        let mut review = connection.review(request, &given).await?;
        let cli = &Cli { context: connection.context.clone(), console };
        if !shows_summary(console) {
            console.say(&review.cluster_line());
        }
        open_run::check_new_plan(cli, &request.args, &entered.key, &review).await?;

        // An offer is a value for a parameter that settles a finding. kup asks for the needed ones before it shows the plan, and
        // for the optional ones after that. Each accepted offer leads to a new plan.
        loop {
            let (needed, optional) = offers.open(&review, &given);
            let mut accepted = offers.ask(needed);
            if accepted.is_empty() {
                let findings = ReviewPrinter { cli, request, review: &review };
                must_be_ready(console, command, &findings, &entered)?;
                show(console, &findings, &entered);
                accepted = offers.ask(optional);
                if accepted.is_empty() {
                    confirm(console, &findings, &entered)?;
                    break;
                }
            }

            for offer in accepted {
                offer.accept(&mut request.args, &mut given);
            }
            console.waiting("planning again");
            review = connection.review(request, &given).await?;
        }

        // A reviewed plan must not make unplanned changes. Neither must a plan without work, for which kup asks for no confirmation.
        let is_unconfirmed = !command.yes && !review.plan.has_work();
        if command.plan.is_some() || is_unconfirmed {
            Arc::make_mut(&mut review.plan).files.are_fixed = true;
        }
        launch::start(&cli.context, cli, request, review, key).await
    })
}

/// Says how to fix a disruption budget of a simulated cluster. The command in its hint would reach the real cluster of the user.
fn explain_simulated_fix(console: Console, findings: &ReviewPrinter<'_>, entered: &EnteredCommand) {
    let view = findings.view();
    let has_budget = view.review.issues.blocking_findings().any(blocks_drains);
    let Some(sim) = view.args.sim.as_ref().filter(|_| has_budget) else { return };

    if !view.args.fault.is_empty() {
        let fixed = RunOptions { fault: Vec::new(), ..view.args.clone() };
        let command = fixed.command("run", view.global) + if entered.yes { " --yes" } else { "" };
        console.say("kubectl cannot reach a simulated cluster. To continue as if you had fixed it:");
        console.say(&format!("  {}", printable(&command)));
    } else if sim.ends_with(".toml") {
        console
            .say(&format!("kubectl cannot reach a simulated cluster; to change it, edit {}", printable(sim)));
    }
}

/// Fails if something blocks a plan, or if it is not the reviewed one.
fn must_be_ready(
    console: Console,
    command: &NewRun,
    findings: &ReviewPrinter<'_>,
    entered: &EnteredCommand,
) -> Result<()> {
    if findings.review.issues.is_blocked() {
        if shows_summary(console) {
            findings.print_summary(entered);
        } else {
            findings.print(entered);
        }
        explain_simulated_fix(console, findings, entered);
        console.say("nothing was changed");
        return Err(Error::reported(Exit::Blocked));
    }

    let view = findings.view();
    if let Some(wanted) = &command.plan {
        view.review.must_have_hash(wanted)?;
    }
    if let Some(reviewed) = &command.forecast {
        reviewed.must_cover(view.review, &view.args.words("plan"))?;
    }
    Ok(())
}

/// Shows a plan that can run.
fn show(console: Console, findings: &ReviewPrinter<'_>, entered: &EnteredCommand) {
    let view = findings.view();
    let review = view.review;
    let asks = review.plan.has_work() && !entered.yes;
    let has_summary = shows_summary(console);
    if has_summary {
        findings.print_summary(entered);
    } else if asks && console.style != OutputStyle::Json {
        findings.print_with_plan(entered, PlanDepth::Details);
    } else {
        findings.print(entered);
    }

    // `--yes` does not give the approvals that the playbook asks for.
    if entered.yes
        && let Some(count) = review.plan.approval_count()
        && let Some(warning) = dsl::unattended(&view.request.program, &count)
    {
        let text = console.drawn(&view.request.sources, &[warning]);
        // The summary ends without an empty row, and the run begins with one.
        console.say(&if has_summary { format!("\n{text}") } else { format!("{text}\n") });
    }
    if !review.plan.has_work() {
        console.say(&console.layout().line(&format!("{}; the checks still run", nothing(review))));
    }
    if entered.yes && !has_summary {
        print_parameters(console, &review.plan);
    }
}

/// Fails unless the user agrees to the changes of a plan, or has given `--yes`.
fn confirm(console: Console, findings: &ReviewPrinter<'_>, entered: &EnteredCommand) -> Result<()> {
    let view = findings.view();
    let review = view.review;
    if entered.yes || !review.plan.has_work() {
        return Ok(());
    }

    let cluster = review.cluster.bare();
    let question = match view.upgrade() {
        Some((_, target)) => format!("Upgrade {cluster} to {target} now?"),
        None => format!("Run this plan on {cluster}?"),
    };
    if !shows_summary(console) {
        return console.confirm(entered.yes, &question);
    }

    // The user has only seen the summary, and can ask for more.
    let mut answer = questions::choose(console, &question, &["details"]);
    if let PromptAnswer::Other(_) = answer {
        console.result("");
        findings.print_with_plan(entered, PlanDepth::Details);
        console.result("");
        answer = questions::choose(console, &question, &[]);
    }
    if answer != PromptAnswer::Yes {
        console.say("nothing was changed");
        return Err(Error::reported(Exit::Usage));
    }
    Ok(())
}

/// Prints the value and the source of each given parameter on one line.
fn print_parameters(console: Console, plan: &Plan) {
    let given = plan::params(plan);
    if !given.is_empty() {
        console.say(&format!("{CYAN}with{RESET} {}", one_line(&given)));
    }
}

/// Continues a run each time a person answers, until it ends. `exit` is the exit code so far. Returns early if a signal asks
/// kup to end.
fn stay_until_end(cli: &Cli, key: &RunKey, mut exit: Exit) -> Result<Exit> {
    while exit == Exit::Paused && !signal::has_interrupted() {
        let saved = key.saved(&cli.context)?;
        if !waits_for_a_person(&saved) {
            break;
        }

        cli.console.say("waiting for a command such as `kup approve` to continue the run");
        let Some(inputs) = stay_paused::answers(&cli.context, &saved, signal::wait())? else { break };
        exit = match stay_paused::carry_out(&cli.context, cli, key, saved, inputs) {
            Ok(exit) => exit,
            // Nothing has happened, for example because a node does not answer.
            Err(error) if key.saved(&cli.context)?.is_paused() => {
                cli.console.error(&error);
                Exit::Paused
            }
            Err(error) => return Err(error),
        };
    }
    Ok(exit)
}
