//! `kup plan FILE`: shows what a run would do, and what blocks it. It changes nothing.

use crate::cli::console::Style;
use crate::cli::{Cli, Exit, Result, RunArgs};
use crate::mcp::untrusted::refuse_own_commands;
use crate::plan::output::{Entered, Timetable, forecast_drains, markdown, nothing, print_findings, text};
use crate::report::plan_line;
use crate::run::request::RunRequest;

/// Makes and prints the plan, as Markdown if `as_markdown` is set. If the playbook is not trusted, the plan must not run
/// its commands.
pub(crate) fn plan(cli: &Cli, args: &RunArgs, as_markdown: bool, is_untrusted: bool) -> Result<Exit> {
    let console = cli.console;
    let request = RunRequest::read(cli, args)?;
    if is_untrusted {
        refuse_own_commands(cli, args, &request)?;
    }
    let done = request.environment.block_on(async {
        let mut planned = request.plan(cli).await?;
        forecast_drains(&mut planned).await;
        let is_json = console.style == Style::Json;
        // At a terminal, the findings follow the steps, because the end of a long text stays visible.
        if !is_json && !as_markdown {
            console.result(&planned.cluster_line());
            console.result(&text(cli, args, &request, &planned));
        }
        let entered = Entered { name: "plan", ..Entered::default() };
        let verdict = print_findings(cli, args, &request, &planned, entered).await;
        if as_markdown {
            console.result(&markdown(cli, args, &request, &planned, &verdict));
        } else if is_json {
            let times = Timetable::new(cli, args, &planned);
            console.result(&plan_line(&planned, &request.sources, &verdict, times.as_ref()));
        }
        if verdict.is_blocked() {
            return Ok(Exit::Blocked);
        }
        if planned.plan.has_work() {
            let run = args.command("run", &cli.global);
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
