//! `kup plan FILE`: shows what a run would do, and what blocks it. It changes nothing.

use engine::plan::flowchart;
use operations::options::RunOptions;
use operations::plan::other_upgrades::first_stop;
use operations::plan::review::PlanReview;
use operations::plan::untrusted::refuse_own_commands;
use operations::prepare::Connector;
use operations::{Exit, Result};
use runtime::credentials;

use super::upgrade::version;
use super::{downloads, open_run};
use crate::cli::Cli;
use crate::cli::args::PlanForm;
use crate::report::plan::summary::PlanDepth;
use crate::report::plan::{diffs, nothing};
use crate::report::plan_line;
use crate::run::findings::{EnteredCommand, ReviewPrinter, shows_summary};
use crate::style::{DIM, OutputStyle, RESET};
use crate::terminal::questions;

/// Makes and prints the plan. If the playbook is not trusted, the plan must not run its commands.
pub(crate) fn plan(
    cli: &Cli,
    args: &RunOptions,
    form: &PlanForm,
    is_untrusted: bool,
    mut connector: Connector,
) -> Result<Exit> {
    let console = cli.console;
    let mut request = version::request(cli, args, None, &mut connector)?;
    let open = open_run::choose(cli, &mut request, None)?;
    let shows_open_run =
        console.style != OutputStyle::Json && !form.markdown && !form.diff && !form.graph && !form.downloads;
    if let Some((saved, changes)) = &open {
        if shows_open_run {
            open_run::preview(cli, saved, changes)?;
        } else {
            console.warn_always(&format!(
                "run {} is open, and this command would continue it; the plan below covers the remaining work, \
                 and running it with `--plan` starts a new run",
                saved.id()
            ));
        }
        // Every format checks the remaining work with a new plan, because a stored one has no current findings.
        open_run::keep_options(cli, saved, &mut request)?;
    }
    let continues = open.as_ref().map(|(saved, _)| saved.id());
    version::require(cli, &mut request, "plan", &mut connector)?;
    let (typed, args) = (args, &request.args);
    if is_untrusted {
        refuse_own_commands(&cli.context, args, &request)?;
    }

    let done = request.environment.block_on(async {
        let given = questions::parameters(console, &request)?;
        console.waiting("checking the cluster");
        let mut connection =
            connector.connect_for(&cli.context, &request).await?;
        if form.downloads {
            return Ok(downloads::print(console, connection.downloads(&request, &given).await?));
        }

        let review = connection.review(&request, &given).await?;
        let cli = &Cli { context: connection.context, console };
        if open.is_none() {
            open_run::check_new_plan(cli, args, "", &review).await?;
        }

        let has_summary = shows_summary(console) && !form.markdown && !form.steps && !form.graph;
        let findings = ReviewPrinter { cli, request: &request, review: &review };
        let entered = EnteredCommand { name: "plan", ..EnteredCommand::default() };
        if shows_open_run && let Some((saved, _)) = &open {
            return Ok(open_run::conclude_preview(&findings, &entered, typed, saved));
        }
        if has_summary {
            findings.print_summary(&entered);
        } else if form.markdown {
            findings.print(&entered);
            if let Some(run) = continues {
                console.result(&format!(
                    "> Run {run} is open. Without `--plan`, kup continues that run instead of starting this plan.\n"
                ));
            }
            console.result(&findings.view().change_request(&form.people(), form.steps));
        } else if form.graph {
            findings.print(&entered);
            console.result(&flowchart(&review.plan, &|text| credentials::mask(text).into_owned()));
        } else if console.style == OutputStyle::Json {
            findings.print(&entered);
            console.result(&plan_line(&review, &request.sources, continues));
        } else {
            findings.print_with_plan(&entered, if form.steps { PlanDepth::Steps } else { PlanDepth::Details });
        }
        if form.diff {
            print_diffs(cli, &review).await;
        }

        if review.issues.is_blocked() {
            let can_continue = open.is_some() && !open_run::is_blocked(&review);
            return Ok(if can_continue { Exit::Done } else { Exit::Blocked });
        }
        if !review.plan.has_work() {
            console.say(&console.layout().line(nothing(&review)));
        } else if findings.must_pause() && !form.markdown {
            console.say(&console.layout().line("this plan would pause partway, so fix the cause first"));
            findings.print_way_out(&entered);
        } else {
            print_next(cli, args, &review, &findings, has_summary);
        }
        std::mem::forget(review.plan);
        Ok(Exit::Done)
    });
    // Do not drop large values, because this takes time and the process ends anyway.
    std::mem::forget(request);
    done
}

/// Prints the command that runs a plan. An intermediate version that a warning advises comes first.
fn print_next(
    cli: &Cli,
    args: &RunOptions,
    review: &PlanReview,
    findings: &ReviewPrinter<'_>,
    has_summary: bool,
) {
    let console = cli.console;
    if has_summary {
        let more = format!("{DIM}Use `--verbose` for details, or `--steps` to list every step.{RESET}");
        console.say(&console.layout().line(&more));
    }

    if let Some(stop) = first_stop(review, args) {
        console.note(
            "the first command stops at the version that a warning advises; the second runs this plan anyway",
        );
        console.next(&stop.command("run", &cli.context.global));
    }
    if has_summary {
        // This command shows the plan again, and asks.
        console.next(&args.command("run", &cli.context.global));
    } else {
        console.next(&findings.view().run_command());
    }
}

async fn print_diffs(cli: &Cli, review: &PlanReview) {
    let console = cli.console;
    let all = operations::plan::diffs::diffs(review).await;
    let show = if console.style == OutputStyle::Json { diffs::json_line } else { diffs::text };
    for (diff, nodes) in &all {
        console.result(&show(diff, nodes));
    }
    if all.is_empty() && review.plan.has_work() {
        console.say("no diff: kup cannot preview what these steps change");
    }
}
