//! The parts that only the page of `kup watch` has: the progress of the run, the steps under way, and the newest events.

use std::fmt::Write;

use engine::plan::StepId;
use engine::scheduler::StepState;
use operations::plan::estimate::about;
use operations::wording::{count, took};

use super::{line, text};
use crate::report::{Pools, Snapshot};

/// The number of listed steps and events.
const SHOWN: usize = 8;

/// The data that only the page of `kup watch` has.
pub(crate) struct Live {
    /// The estimated time until the end, in milliseconds. `None` if it is unknown.
    pub(crate) left: Option<u64>,
}

impl Live {
    /// Writes how many nodes and steps are done. The script shows the first paragraph when the server does not answer.
    pub(super) fn progress(&self, out: &mut String, run: &Snapshot<'_>) {
        let plan = run.saved.plan();
        let state = run.saved.state();
        let is_done = |id: &StepId| matches!(state.step(*id).state, StepState::Done | StepState::Skipped);
        let done = plan.ids().filter(is_done).count();
        let all = plan.steps.len();
        let skipped = if state.exceptions.is_empty() { "" } else { " or skipped" };
        let nodes = Pools::of(run.saved).total();
        let nodes = if nodes.is_empty() { nodes } else { format!("<b>nodes: {nodes}</b><br>") };
        let left = self.left.map_or(String::new(), |left| format!(", {} left", about(left)));
        let _ = writeln!(
            out,
            "<p class=\"lost\" hidden>This page may be old, because kup does not answer. Serve it again: \
             <code>{}</code></p>\n<div class=\"progress\"><i style=\"width:{}%\"></i></div>\n\
             <p>{nodes}{done} of {} done{skipped}{left}</p>",
            text(&run.saved.command("watch --web")),
            100 * done / all.max(1),
            count(all, "step"),
        );
    }
}

/// Writes the steps that are under way, except those that wait, which have a cause. Then writes the newest events.
pub(super) fn activity(out: &mut String, run: &Snapshot<'_>, log: &str) {
    let active = run.saved.summary().steps.iter().filter(|(id, step)| {
        run.alive
            && run.step_state(**id) != StepState::Waiting
            && step.waits_for.as_ref().is_none_or(|(reason, _)| reason.is_empty())
    });
    let active: Vec<(StepId, u64)> =
        active.filter_map(|(id, step)| Some((*id, step.active_since?))).collect();
    if !active.is_empty() {
        out.push_str("<section>\n<h2>Under way</h2>\n<ul>\n");
        for (id, since) in active.iter().take(SHOWN) {
            let step = run.saved.plan().step(*id);
            let time = took(run.now.saturating_sub(*since));
            let node = step.node.as_deref().map_or(String::new(), |node| format!("{node}: "));
            let name = line(&format!("{node}{}", step.text));
            let _ = writeln!(out, "<li>{name} <span class=\"hint\">since {time}</span></li>");
        }
        let more = active.len().saturating_sub(SHOWN);
        if more > 0 {
            let _ = writeln!(out, "<li>and {more} more</li>");
        }
        out.push_str("</ul>\n</section>\n");
    }
    let lines: Vec<&str> = log.lines().collect();
    let newest = lines[lines.len().saturating_sub(SHOWN)..].join("\n");
    let _ =
        writeln!(out, "<section>\n<h2>Latest events</h2>\n<pre class=\"latest\">{newest}</pre>\n</section>");
}
