//! The parts that only the page of `kup watch` has: the progress of the run, the steps under way, and the newest events.

use dsl::wording::and_more;
use engine::plan::StepId;
use engine::scheduler::StepState;
use maud::{Html, html};
use operations::plan::estimate::about;
use operations::wording::{count, took};
use operations::{one_line, printable};

use super::section;
use crate::report::{NodesByPool, RunSnapshot};

/// The number of listed steps and events.
const SHOWN: usize = 8;

/// The data that only the page of `kup watch` has.
pub(crate) struct LiveData {
    /// The estimated time until the end, in milliseconds. `None` if it is unknown.
    pub(crate) left: Option<u64>,
}

impl LiveData {
    /// Renders how many nodes and steps are done. The script shows the first paragraph when the server does not answer.
    pub(super) fn progress(&self, run: &RunSnapshot<'_>) -> Html {
        let plan = run.saved.plan();
        let state = run.saved.state();
        let states = plan.ids().map(|id| state.step(id).state);
        let done = states.filter(|state| matches!(state, StepState::Done | StepState::Skipped)).count();
        let all = plan.steps.len();
        let skipped = if state.exceptions.is_empty() { "" } else { " or skipped" };

        let nodes = NodesByPool::of(run.saved).total();

        html! {
            p class="lost" hidden {
                "This page may be out of date because kup is not responding. Restart the server: "
                code { (printable(&run.saved.command("watch --web"))) }
            } "\n"
            div class="progress" { i style={ "width:" (100 * done / all.max(1)) "%" } {} } "\n"
            p {
                @if !nodes.is_empty() { b { "nodes: " (nodes) } br; }
                (done) " of " (count(all, "step")) " done" (skipped)
                @if let Some(left) = self.left { ", " (about(left)) " left" }
            } "\n"
        }
    }
}

/// Renders the steps that are under way, except those that wait, which have a cause. Then renders the newest events.
pub(super) fn activity(run: &RunSnapshot<'_>, log: &str) -> Html {
    let lines: Vec<&str> = log.lines().collect();
    let newest = lines[lines.len().saturating_sub(SHOWN)..].join("\n");
    html! {
        @if run.alive { (under_way(run)) }
        (section("Latest events", html! { pre class="latest" { (newest) } "\n" }))
    }
}

/// Lists the active steps with their times. Those that wait for something are left out, because they appear as causes.
fn under_way(run: &RunSnapshot<'_>) -> Html {
    let mut active: Vec<(StepId, u64)> = Vec::new();
    for (id, step) in &run.saved.summary().steps {
        let Some(since) = step.active_since else { continue };
        let has_cause = step.waits_for.as_ref().is_some_and(|(reason, _)| !reason.is_empty());
        if run.step_state(*id) != StepState::Waiting && !has_cause {
            active.push((*id, since));
        }
    }
    if active.is_empty() {
        return Html::default();
    }

    let list = html! {
        ul { "\n"
            @for (id, since) in active.iter().take(SHOWN) {
                @let step = run.saved.plan().step(*id);
                @let node = step.node.as_deref().map_or(String::new(), |node| format!("{node}: "));
                li {
                    (one_line(&format!("{node}{}", step.text))) " "
                    span class="hint" { "for " (took(run.now.saturating_sub(*since))) }
                } "\n"
            }
            @if let Some(more) = and_more(active.len(), SHOWN) { li { (more) } "\n" }
        } "\n"
    };
    section("In progress", list)
}
