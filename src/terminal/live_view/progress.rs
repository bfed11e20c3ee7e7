//! The content of the live view: the progress of the run, and its active stages with the steps that are
//! running or waiting. Steps that differ only in their node share one row. Like the reporters, it depends
//! only on the events.

use std::sync::Arc;
use std::time::Duration;

use engine::event::Event;
use engine::inventory::Inventory;
use engine::plan::{Gate, ScopeId, StepId};
use engine::scheduler::{Mode, Scheduler, StepState};
use indexmap::IndexMap;
use operations::one_line;
use operations::plan::estimate::{Durations, about, time_left};
use operations::plan::names;
use operations::record::state::step_state;
use operations::record::summary::RunSummary;
use operations::wording::{clock, took, without_node};
use ratatui::style::{Color, Stylize};
use ratatui::text::{Line, Span};

use crate::report::root_cause;

/// A run that has only been waiting for longer than this is no longer shown as going well.
const LONG_WAIT_MS: u64 = 60_000;

/// The state of the live view.
pub(super) struct Progress {
    /// The scheduler with all events so far.
    scheduler: Scheduler,
    /// The events since this view started.
    summary: RunSummary,
    inventory: Arc<Inventory>,
    /// The durations of steps that were known when this view started.
    durations: Durations,
}

impl Progress {
    /// Creates the view of a run.
    pub(super) fn new(scheduler: Scheduler, inventory: Arc<Inventory>, durations: Durations) -> Progress {
        Progress { scheduler, summary: RunSummary::default(), inventory, durations }
    }

    /// Updates the state with an event.
    pub(super) fn add(&mut self, at: u64, event: &Event) {
        self.scheduler.apply(at, event);
        self.summary.add(self.scheduler.plan(), at, event);
    }

    /// Returns what a step waits for, and since when.
    fn waits_for(&self, step: StepId) -> Option<&(String, u64)> {
        self.summary.steps.get(&step)?.waits_for.as_ref()
    }

    /// Estimates when the run ends, in milliseconds since its start. Returns `None` if too little is known.
    pub(super) fn estimate(&self, now: u64, time_of_day: Option<Duration>) -> Option<u64> {
        let Progress { scheduler, summary, inventory, durations } = self;
        Some(now + time_left(scheduler, summary, inventory, durations.clone(), now, time_of_day)?)
    }

    /// Returns at most `height` lines for the time `now`. `end` is the estimated end of the run.
    pub(super) fn lines(&self, now: u64, end: Option<u64>, height: usize) -> Vec<Line<'static>> {
        let mut lines = vec![self.header(now, end)];
        let body = self.body(now);
        let room = height.saturating_sub(1);
        let cut = if body.len() > room { room.saturating_sub(1) } else { body.len() };
        let more = body.len() - cut;
        lines.extend(body.into_iter().take(cut));
        if more > 0 && room > 0 {
            lines.push(Line::from(format!("  and {more} more")).dim());
        }
        lines
    }

    /// Returns the first line: the state, the progress, the elapsed time and the estimated remaining time.
    fn header(&self, now: u64, end: Option<u64>) -> Line<'static> {
        let state = self.scheduler.state();
        let plan = self.scheduler.plan();
        let is_open = |id: &StepId| {
            let step = state.step(*id).state;
            step == StepState::Waiting || mark(step).is_some()
        };
        let settled = plan.steps.len() - plan.ids().filter(is_open).count();
        let percent = settled * 100 / plan.steps.len().max(1);
        let (word, color) = self.assessment(now);
        let mut text = format!("  {percent}%  {}", clock(now));
        if let Some(end) = end.filter(|_| state.mode == Mode::Going) {
            text.push_str(&format!("  {} left", about(end.saturating_sub(now))));
        }
        Line::from(vec![word.fg(color).bold(), Span::raw(text), format!("  {}", one_line(&plan.title)).dim()])
    }

    fn assessment(&self, now: u64) -> (&'static str, Color) {
        let state = self.scheduler.state();
        match state.mode {
            Mode::Going => {}
            Mode::Stopping => return ("stopping", Color::Yellow),
            Mode::RollingBack => return ("rolls back", Color::Yellow),
            Mode::Paused => return ("paused", Color::Yellow),
            Mode::Finished(_) => return ("over", Color::Reset),
        }
        let failed = self.scheduler.plan().ids().any(|id| state.step(id).state == StepState::Failed);
        let is_running = |id: &StepId| matches!(state.step(*id).state, StepState::Running { .. });
        let mut running = self.scheduler.plan().ids().filter(is_running);
        let waits = state.running > 0
            && running.all(|id| self.waits_for(id).is_some_and(|(_, at)| now > at + LONG_WAIT_MS));
        match () {
            () if failed => ("something failed", Color::Red),
            () if !state.open_approvals.is_empty() => ("asks you", Color::Yellow),
            () if state.backing_off > 0 => ("tries again", Color::Yellow),
            () if state.running == 0 && !state.awaited_windows.is_empty() => {
                ("waits for its window", Color::Yellow)
            }
            () if waits => ("waits", Color::Yellow),
            () => ("goes well", Color::Green),
        }
    }

    /// Returns the active stages. Each one lists the waiting steps first, and then the running ones.
    fn body(&self, now: u64) -> Vec<Line<'static>> {
        // `None` has everything outside of stages.
        let mut stages: IndexMap<Option<ScopeId>, Rows> = IndexMap::new();
        self.add_waits(&mut stages, now);
        self.add_steps(&mut stages, now);
        let mut lines = self.failures();
        for (stage, rows) in stages {
            lines.extend(stage.map(|id| self.stage(id)));
            lines.extend(rows.waiting.iter().chain(&rows.running).map(|row| row.line(now)));
        }
        lines
    }

    /// Returns a row for the first failed steps, with their causes. The run can continue long after their output has left the screen.
    fn failures(&self) -> Vec<Line<'static>> {
        const SHOWN: usize = 2;
        let plan = self.scheduler.plan();
        let failures =
            self.summary.failures().into_iter().filter(|(id, _)| !self.summary.to_skip.contains(id));
        let rows = failures.take(SHOWN).map(|(id, failed)| {
            let blamed = failed.failure.culprit.as_ref().and_then(|culprit| culprit.as_node());
            let node = one_line(blamed.or(plan.subject(id)).unwrap_or("-"));
            Line::from(format!("  ✗ {node:<12} {}", one_line(&root_cause(&failed.failure))))
                .light_red()
                .bold()
        });
        rows.collect()
    }

    /// Adds a row for each window, approval and hook that the run waits for.
    fn add_waits(&self, stages: &mut IndexMap<Option<ScopeId>, Rows>, now: u64) {
        let plan = self.scheduler.plan();
        let state = self.scheduler.state();
        let scope_of = |gate: &Gate| match *gate {
            Gate::Step(step) => plan.step(step).scope,
            Gate::Scope(scope) => scope,
        };
        let mut wait = |scope, mark, text: &str, why, since: Option<&u64>| {
            let text = text.to_string();
            let since = *since.unwrap_or(&now);
            let row = Row { mark, text, why, nodes: Vec::new(), since, pattern: None };
            stages.entry(plan.stage_of(scope)).or_default().waiting.push(row);
        };
        for (gate, opens) in &state.awaited_windows {
            let why = format!("waits for its window, which opens {opens}");
            let since = self.summary.windows.get(gate);
            wait(scope_of(gate), '…', plan.gate_key(*gate), why, since);
        }
        for gate in &state.open_approvals {
            let why = format!("asks: {}", plan.approvals.get(gate).map_or("may it go on?", String::as_str));
            wait(scope_of(gate), '?', plan.gate_key(*gate), why, self.summary.approvals.get(gate));
        }
        for hook in state.open_hooks().filter(|hook| !hook.waits.is_empty()) {
            wait(hook.fired.scope, '…', &plan.hooks[hook.fired.hook as usize].text, hook.waits.clone(), None);
        }
    }

    /// Adds the rows of the active steps. Nodes that do the same share a row.
    fn add_steps(&self, stages: &mut IndexMap<Option<ScopeId>, Rows>, now: u64) {
        let plan = self.scheduler.plan();
        for id in plan.ids() {
            let step = plan.step(id);
            let shown = step_state(&self.scheduler, id, true);
            let Some(mark) = mark(shown) else { continue };
            let began = self.summary.steps.get(&id).and_then(|step| step.active_since).unwrap_or(now);
            let (why, since) = self.waits_for(id).cloned().unwrap_or((String::new(), began));
            let why = match shown {
                StepState::BackingOff { until, .. } => {
                    format!("again in {}: {why}", took(until.saturating_sub(now)))
                }
                _ => why,
            };
            let node = step.node.clone().unwrap_or_default();
            let pattern = (mark, without_node(&step.text, &node), without_node(&why, &node));
            let pattern = (!node.is_empty()).then_some(pattern);
            let stage = stages.entry(plan.stage_of(step.scope)).or_default();
            let rows = if why.is_empty() { &mut stage.running } else { &mut stage.waiting };
            match rows.iter_mut().find(|row| pattern.is_some() && row.pattern == pattern) {
                Some(row) => {
                    row.nodes.push(node);
                    row.since = row.since.min(since);
                }
                None => {
                    rows.push(Row { mark, text: step.text.clone(), why, nodes: vec![node], since, pattern })
                }
            }
        }
    }

    /// Returns the heading of a stage, with the number of completed nodes.
    fn stage(&self, stage: ScopeId) -> Line<'static> {
        let plan = self.scheduler.plan();
        let state = self.scheduler.state();
        let is_its_lane = |id: &ScopeId| plan.node_of(*id).is_some() && plan.stage_of(*id) == Some(stage);
        let lanes: Vec<ScopeId> = plan.scope_ids().filter(is_its_lane).collect();
        let all = lanes.len();
        let is_included =
            |id: ScopeId| plan.node_of(id).is_some_and(|node| state.exceptions.of(node).is_none());
        let done = lanes.iter().filter(|id| state.scope(**id).closed && is_included(**id)).count();
        let name = names::stage(plan, stage).map(one_line).unwrap_or_default();
        let count = if all > 1 { format!("  {done} of {all} nodes done") } else { String::new() };
        Line::from(vec![name.bold(), count.dim()])
    }
}

/// A row for steps that differ only in their node.
struct Row {
    mark: char,
    text: String,
    why: String,
    nodes: Vec<String>,
    since: u64,
    /// The mark, the text and the reason without the node. `None` if there is no node, so that the row is not shared.
    pattern: Option<(char, String, String)>,
}

impl Row {
    fn line(&self, now: u64) -> Line<'static> {
        let nodes = match self.nodes.as_slice() {
            [] => String::new(),
            [one] => one_line(one),
            [one, two] => format!("{}, {}", one_line(one), one_line(two)),
            [one, .., last] => format!("{} .. {} ({})", one_line(one), one_line(last), self.nodes.len()),
        };
        let text = match self.nodes.as_slice() {
            [] | [_] => one_line(&self.text),
            [first, ..] => one_line(&without_node(&self.text, first)),
        };
        let age = took(now.saturating_sub(self.since) / 1000 * 1000);
        let color = if self.why.is_empty() { Color::Reset } else { Color::Yellow };
        let mut spans = vec![
            format!("  {} ", self.mark).fg(color),
            Span::raw(format!("{nodes:<12} ")),
            format!("{age:>6}").dim(),
            Span::raw(format!("  {text}")),
        ];
        if !self.why.is_empty() {
            spans.push(format!("  {}", one_line(&self.why)).fg(color));
        }
        Line::from(spans)
    }
}

/// The rows of a stage with active steps.
#[derive(Default)]
struct Rows {
    waiting: Vec<Row>,
    running: Vec<Row>,
}

/// Returns the character before an active step, or `None` for any other step.
fn mark(state: StepState) -> Option<char> {
    match state {
        StepState::Running { .. } => Some('▸'),
        StepState::BackingOff { .. } => Some('!'),
        StepState::Undoing => Some('↩'),
        _ => None,
    }
}
