//! The parts that only the page of `kup watch` has: the progress of the run, the steps under way, and the newest events.

use std::fmt::Write;

use dsl::wording::and_more;
use engine::plan::StepId;
use engine::scheduler::StepState;
use operations::plan::estimate::about;
use operations::wording::{count, took};

use super::{line, text};
use crate::report::{NodesByPool, RunSnapshot};

/// The number of listed steps and events.
const SHOWN: usize = 8;

/// The data that only the page of `kup watch` has.
pub(crate) struct Live {
    /// The estimated time until the end, in milliseconds. `None` if it is unknown.
    pub(crate) left: Option<u64>,
}

impl Live {
    /// Writes how many nodes and steps are done. The script shows the first paragraph when the server does not answer.
    pub(super) fn progress(&self, out: &mut String, run: &RunSnapshot<'_>) {
        let plan = run.saved.plan();
        let state = run.saved.state();
        let states = plan.ids().map(|id| state.step(id).state);
        let done = states.filter(|state| matches!(state, StepState::Done | StepState::Skipped)).count();
        let all = plan.steps.len();
        let skipped = if state.exceptions.is_empty() { "" } else { " or skipped" };

        let nodes = NodesByPool::of(run.saved).total();
        let nodes = if nodes.is_empty() { nodes } else { format!("<b>nodes: {nodes}</b><br>") };
        let left = self.left.map_or(String::new(), |left| format!(", {} left", about(left)));

        let _ = writeln!(
            out,
            "<p class=\"lost\" hidden>This page may be out of date because kup is not responding. Restart the server: \
             <code>{}</code></p>\n<div class=\"progress\"><i style=\"width:{}%\"></i></div>\n\
             <p>{nodes}{done} of {} done{skipped}{left}</p>",
            text(&run.saved.command("watch --web")),
            100 * done / all.max(1),
            count(all, "step"),
        );
    }
}

/// Writes the steps that are under way, except those that wait, which have a cause. Then writes the newest events.
pub(super) fn activity(out: &mut String, run: &RunSnapshot<'_>, log: &str) {
    if run.alive {
        under_way(out, run);
    }

    let lines: Vec<&str> = log.lines().collect();
    let newest = lines[lines.len().saturating_sub(SHOWN)..].join("\n");
    let _ =
        writeln!(out, "<section>\n<h2>Latest events</h2>\n<pre class=\"latest\">{newest}</pre>\n</section>");
}

/// Lists the active steps with their times. Those that wait for something are left out, because they appear as causes.
fn under_way(out: &mut String, run: &RunSnapshot<'_>) {
    let mut active: Vec<(StepId, u64)> = Vec::new();
    for (id, step) in &run.saved.summary().steps {
        let Some(since) = step.active_since else { continue };
        let has_cause = step.waits_for.as_ref().is_some_and(|(reason, _)| !reason.is_empty());
        if run.step_state(*id) != StepState::Waiting && !has_cause {
            active.push((*id, since));
        }
    }
    if active.is_empty() {
        return;
    }

    out.push_str("<section>\n<h2>In progress</h2>\n<ul>\n");
    for (id, since) in active.iter().take(SHOWN) {
        let step = run.saved.plan().step(*id);
        let time = took(run.now.saturating_sub(*since));
        let node = step.node.as_deref().map_or(String::new(), |node| format!("{node}: "));
        let name = line(&format!("{node}{}", step.text));
        let _ = writeln!(out, "<li>{name} <span class=\"hint\">for {time}</span></li>");
    }
    if let Some(more) = and_more(active.len(), SHOWN) {
        let _ = writeln!(out, "<li>{more}</li>");
    }
    out.push_str("</ul>\n</section>\n");
}
