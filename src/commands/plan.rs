//! `kup plan FILE`: shows what a run would do, and what blocks it. It changes nothing.

use operations::options::RunOptions;
use operations::plan::drains::forecast_drains;
use operations::plan::request::RunRequest;
use operations::plan::timetable::Timetable;
use operations::plan::untrusted::refuse_own_commands;
use operations::prepare::prepare;
use operations::{Exit, Result};

use crate::cli::Cli;
use crate::report::plan::{markdown, nothing, text};
use crate::report::plan_line;
use crate::run::findings::{Entered, print_findings};
use crate::style::Style;
use crate::terminal::questions;

/// Makes and prints the plan, as Markdown if `as_markdown` is set. If the playbook is not trusted, the plan must not run
/// its commands.
pub(crate) fn plan(cli: &Cli, args: &RunOptions, as_markdown: bool, is_untrusted: bool) -> Result<Exit> {
    let console = cli.console;
    let request = RunRequest::read(&cli.context, args)?;
    if is_untrusted {
        refuse_own_commands(&cli.context, args, &request)?;
    }
    let done = request.environment.block_on(async {
        let given = questions::parameters(console, &request)?;
        let mut planned = prepare(&cli.context, &request, &given).await?;
        forecast_drains(&mut planned).await;
        let is_json = console.style == Style::Json;
        // At a terminal, the findings follow the steps, because the end of a long text stays visible.
        if !is_json && !as_markdown {
            console.result(&planned.cluster_line());
            console.result(&text(&cli.context, args, &request, &planned));
        }
        let entered = Entered { name: "plan", ..Entered::default() };
        let verdict = print_findings(cli, args, &request, &planned, entered).await;
        if as_markdown {
            console.result(&markdown(&cli.context, args, &request, &planned, &verdict));
        } else if is_json {
            let times = Timetable::new(&cli.context, args, &planned);
            console.result(&plan_line(&planned, &request.sources, &verdict, times.as_ref()));
        }
        if verdict.is_blocked() {
            return Ok(Exit::Blocked);
        }
        if planned.plan.has_work() {
            let run = args.command("run", &cli.context.global);
            console.next(&format!("{run} --plan {}", &planned.hash()[..12]));
        } else {
            console.say(nothing(&planned));
        }
        std::mem::forget(planned.plan);
        Ok(Exit::Done)
    });
    // Do not drop large values, because this takes time and the process ends anyway.
    std::mem::forget(request);
    done
}
