//! `kup plan FILE`: shows what a run would do, and what blocks it. It changes nothing.

use operations::options::RunOptions;
use operations::plan::forecast::forecast;
use operations::plan::request::RunRequest;
use operations::plan::untrusted::refuse_own_commands;
use operations::prepare::prepare;
use operations::{Exit, Result};

use crate::cli::Cli;
use crate::cli::args::PlanForm;
use crate::report::plan::nothing;
use crate::report::plan_line;
use crate::run::findings::{Entered, Findings};
use crate::style::Style;
use crate::terminal::questions;

/// Makes and prints the plan. If the playbook is not trusted, the plan must not run its commands.
pub(crate) fn plan(cli: &Cli, args: &RunOptions, form: &PlanForm, is_untrusted: bool) -> Result<Exit> {
    let console = cli.console;
    let request = RunRequest::read(&cli.context, args)?;
    if is_untrusted {
        refuse_own_commands(&cli.context, args, &request)?;
    }
    let done = request.environment.block_on(async {
        let given = questions::parameters(console, &request)?;
        let mut planned = prepare(&cli.context, &request, &given).await?;
        forecast(&cli.context, args, &mut planned).await;
        let findings = Findings::new(cli, args, &request, &planned).await;
        let entered = Entered { name: "plan", ..Entered::default() };
        if form.markdown {
            findings.print(&entered);
            console.result(&findings.view().change_request(&form.people()));
        } else if console.style == Style::Json {
            findings.print(&entered);
            console.result(&plan_line(&planned, &request.sources, &findings.verdict));
        } else {
            console.result(&planned.cluster_line());
            findings.print_with_plan(&entered, form.steps);
        }
        if findings.verdict.is_blocked() {
            return Ok(Exit::Blocked);
        }
        if planned.plan.has_work() {
            console.next(&findings.view().run_command());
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
