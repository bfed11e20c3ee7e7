//! The content of the live view: a row for each thing that runs or waits, and a bar for the whole run. Like the reporters, it
//! depends only on the events.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dsl::wording::and_more;
use engine::event::Event;
use engine::inventory::Inventory;
use engine::plan::StepId;
use engine::scheduler::{RunMode, Scheduler, StepState};
use engine::soak::SoakPhase;
use operations::one_line;
use operations::plan::estimate::{StepDurations, about, time_left};
use operations::record::run_record::RunRecord;
use operations::record::state::step_state;
use operations::record::summary::{RunSummary, StepSummary};
use operations::wording::{count, step_label, took, without_node};

use crate::layout::{Layout, width_of};
use crate::report::row_steps::{ProgressParts, RowContent, RowPart, is_done};
use crate::report::rows::{RowFormatter, RowMark};
use crate::report::{downtime_now, name_of_gate, root_cause};
use crate::style::{CYAN, DIM, GREEN, RED, RESET, YELLOW};

/// A step that has waited for longer than this has the color of a warning.
const LONG_WAIT_MS: u64 = 60_000;

/// The maximum number of failures in the view.
const MOST_FAILURES: usize = 2;

/// The limits for the width of the bar. If it has less room, only its text is shown.
const NARROWEST_BAR: usize = 8;
const WIDEST_BAR: usize = 30;

const SPINNER: [&str; 10] = ["⠋", "⠙", "⠹", "⠸", "⠼", "⠴", "⠦", "⠧", "⠇", "⠏"];
const ASCII_SPINNER: [&str; 4] = ["|", "/", "-", "\\"];

/// The state of the live view.
pub(super) struct LiveProgress {
    /// The scheduler and the summary, with all events so far.
    scheduler: Scheduler,
    summary: RunSummary,
    inventory: Arc<Inventory>,
    parts: ProgressParts,
    /// The durations of steps that were known when this view started.
    durations: StepDurations,
}

/// A row of the view.
struct ProgressRow {
    /// `None` for the spinner.
    mark: Option<RowMark>,
    name: String,
    text: String,
    /// The last cause of a wait, which gets a second row if there is room.
    cause: Option<String>,
    since: Option<u64>,
    /// The text without the node. Rows of one part with the same pattern become one.
    pattern: String,
    /// The number of steps that it stands for.
    steps: usize,
}

impl ProgressRow {
    fn new(mark: Option<RowMark>, name: String, text: String, since: Option<u64>) -> ProgressRow {
        ProgressRow { mark, name, text, cause: None, since, pattern: String::new(), steps: 1 }
    }
}

impl LiveProgress {
    /// Creates the view of a run that starts or continues.
    pub(super) fn new(run: &RunRecord, inventory: Arc<Inventory>, durations: StepDurations) -> LiveProgress {
        let mut summary = RunSummary::default();
        for (at, event) in &run.recorded.events {
            summary.add(run.plan(), *at, event);
        }

        let parts = ProgressParts::of(run.plan(), &run.stored.inventory);
        LiveProgress { scheduler: run.scheduler().clone(), summary, inventory, parts, durations }
    }

    /// Updates the state with an event.
    pub(super) fn add(&mut self, at: u64, event: &Event) {
        self.scheduler.apply(at, event);
        self.summary.add(self.scheduler.plan(), at, event);
    }

    /// Estimates when the run ends, in milliseconds since its start. Returns `None` if too little is known.
    pub(super) fn estimate(&self, now: u64, time_of_day: Option<Duration>) -> Option<u64> {
        let LiveProgress { scheduler, summary, inventory, durations, .. } = self;
        Some(now + time_left(scheduler, summary, inventory, durations.clone(), now, time_of_day)?)
    }

    /// Returns at most `height` rows for the time `now`. `end` is the estimated end of the run, and `frame` turns the spinner.
    pub(super) fn rows(
        &self,
        layout: Layout,
        height: usize,
        now: u64,
        end: Option<u64>,
        frame: usize,
    ) -> Vec<String> {
        let columns = RowFormatter::new(layout, self.parts.longest_name);
        let spinner: &[&str] = if layout.is_ascii() { &ASCII_SPINNER } else { &SPINNER };
        let spinner = spinner[frame % spinner.len()];

        let mut rows = self.failures();
        rows.extend(self.gates());
        for part in &self.parts.all {
            rows.extend(self.rows_of(part, now));
        }
        if rows.is_empty() {
            rows.extend(self.soak());
        }

        // The bar and the empty row above it need two rows.
        let room = height - 2;
        // If the rows do not fit, the last one counts the rest. Causes only get the rows that are spare.
        let shown = if rows.len() > room { room - 1 } else { rows.len() };
        let mut spare = room.saturating_sub(rows.len());
        let mut lines = Vec::new();
        for row in &rows[..shown] {
            let time = row.since.map(|since| in_whole_seconds(now.saturating_sub(since))).unwrap_or_default();
            lines.push(columns.short(row.mark.unwrap_or((CYAN, spinner)), &row.name, &row.text, &time));
            if spare > 0
                && let Some(cause) = &row.cause
            {
                lines.push(columns.short(("", " "), "", cause, ""));
                spare -= 1;
            }
        }
        if let Some(more) = and_more(rows.len(), shown) {
            lines.push(format!("  {DIM}{more}{RESET}"));
        }

        if !lines.is_empty() {
            lines.push(String::new());
        }
        lines.push(self.bar(columns.layout, now, end));
        lines
    }

    /// Returns a row for the first failed steps, with their causes. The run can continue long after their rows have left the screen.
    fn failures(&self) -> Vec<ProgressRow> {
        let mut rows = Vec::new();
        for (id, failed) in self.open_failures().into_iter().take(MOST_FAILURES) {
            let text = format!("{RED}{}{RESET}", one_line(&failed));
            rows.push(ProgressRow::new(
                Some((RED, "✗")),
                self.parts.name_for(self.scheduler.plan(), id),
                text,
                None,
            ));
        }
        rows
    }

    /// Returns the steps that have failed and are not to be skipped, each with its last cause.
    fn open_failures(&self) -> Vec<(StepId, String)> {
        let mut failures = self.summary.failures();
        failures.retain(|(id, _)| !self.summary.to_skip.contains(id));
        failures.into_iter().map(|(id, failed)| (id, root_cause(&failed.failure))).collect()
    }

    /// Returns a row for each window, approval and hook that the run waits for.
    fn gates(&self) -> Vec<ProgressRow> {
        let plan = self.scheduler.plan();
        let state = self.scheduler.state();

        let mut rows: Vec<ProgressRow> = Vec::new();
        for (gate, opens) in &state.awaited_windows {
            let text = format!("waiting for the maintenance window, which opens {}", one_line(opens));
            // Gates whose windows open at the same time share a row.
            if rows.iter().all(|row| row.text != text) {
                rows.push(ProgressRow::new(
                    None,
                    name_of_gate(plan, *gate),
                    text,
                    self.summary.windows.get(gate).copied(),
                ));
            }
        }
        for gate in &state.open_approvals {
            let question = plan.approvals.get(gate).map_or("", String::as_str);
            let text = format!("{YELLOW}needs approval: {}{RESET}", one_line(question));
            let since = self.summary.approvals.get(gate).copied();
            rows.push(ProgressRow::new(Some((YELLOW, "?")), name_of_gate(plan, *gate), text, since));
        }
        for hook in state.open_hooks().filter(|hook| !hook.waits.is_empty()) {
            let text = format!("on {}: {}", plan.hooks[hook.fired.hook as usize].text, hook.waits);
            rows.push(ProgressRow::new(None, "hook".to_string(), one_line(&text), None));
        }
        rows
    }

    /// Returns the row for the time after the canaries, in which no step runs.
    fn soak(&self) -> Option<ProgressRow> {
        let plan = self.scheduler.plan();
        let state = self.scheduler.state();
        if let Some(report) = &state.soaks.last
            && state.mode == RunMode::Going
            && report.phase == SoakPhase::Waiting
            && !report.message.is_empty()
        {
            return Some(ProgressRow::new(None, "soak".to_string(), one_line(&report.message), None));
        }

        for id in plan.scope_ids() {
            let each = state.scope(id);
            if let Some(lanes) = plan.lanes(id)
                && state.mode == RunMode::Going
                && lanes.soak > 0
                && !each.closed
                && each.lanes_closed > 0
                && each.lanes_opened == each.lanes_closed
            {
                let text = format!("waiting {} after the canaries", took(lanes.soak));
                return Some(ProgressRow::new(None, "soak".to_string(), text, None));
            }
        }
        None
    }

    /// Returns the rows for the active steps of a part. Nodes that do the same share a row.
    fn rows_of(&self, part: &RowPart, now: u64) -> Vec<ProgressRow> {
        let mut rows: Vec<ProgressRow> = Vec::new();
        for id in &part.steps {
            let Some(row) = self.row_of(part, *id, now) else { continue };
            match rows.iter_mut().find(|other| other.pattern == row.pattern) {
                Some(other) => {
                    other.steps += 1;
                    other.since = other.since.min(row.since);
                }
                None => rows.push(row),
            }
        }

        // A shared row says how many nodes it stands for.
        for row in rows.iter_mut().filter(|row| row.steps > 1) {
            match part.form {
                RowContent::Stage => row.text = format!("{}: {}", count(row.steps, "node"), row.pattern),
                RowContent::Pool => row.name = format!("{} +{}", row.name, row.steps - 1),
                RowContent::Lane => {}
            }
        }

        // Rows with a cause come first.
        rows.sort_by_key(|row| row.cause.is_none());

        // The rows of a pool have the names of its nodes, so the pool gets a heading.
        if part.form == RowContent::Pool && !rows.is_empty() && !self.scheduler.state().goes_back() {
            let done = part.done(self.scheduler.plan(), self.scheduler.state());
            let text = format!("{DIM}{done} of {} done{RESET}", count(part.scopes.len(), "node"));
            rows.insert(0, ProgressRow::new(Some((DIM, "▸")), part.name.clone(), text, None));
        }
        rows
    }

    /// Returns the row of a step, if it is active.
    fn row_of(&self, part: &RowPart, id: StepId, now: u64) -> Option<ProgressRow> {
        let plan = self.scheduler.plan();

        // Without a mark, the row has the spinner.
        let is_alive = true;
        let (mark, prefix) = match step_state(&self.scheduler, id, is_alive) {
            StepState::Running { .. } => (None, String::new()),
            StepState::Undoing => (None, "undo ".to_string()),
            StepState::BackingOff { until } => {
                (Some((YELLOW, "!")), format!("retry in {}: ", in_whole_seconds(until.saturating_sub(now))))
            }
            _ => return None,
        };

        let step = format!("{prefix}{}", one_line(&step_label(plan.step(id))));
        let (text, cause) = self.with_wait(&step, id, now);

        // Steps with the same pattern share a row. In a stage, their waits may differ, unless they have a cause or a retry.
        let node = plan.subject(id).unwrap_or_default();
        let ignores_wait = part.form == RowContent::Stage && cause.is_none() && mark.is_none();
        let pattern = without_node(if ignores_wait { &step } else { &text }, node);

        // The row names its node once: in the text for a stage, and otherwise in the first column.
        let (name, text) = match part.form {
            RowContent::Stage if !node.is_empty() => {
                (part.name.clone(), format!("{}: {text}", one_line(node)))
            }
            RowContent::Stage | RowContent::Lane => (part.name.clone(), text),
            RowContent::Pool => (one_line(node), text),
        };
        let since = self.summary.steps.get(&id).and_then(|step| step.active_since);
        Some(ProgressRow { cause, pattern, ..ProgressRow::new(mark, name, text, since) })
    }

    /// Returns the text of a step with what it waits for, and the last cause of this wait.
    fn with_wait(&self, step: &str, id: StepId, now: u64) -> (String, Option<String>) {
        let summary = self.summary.steps.get(&id);
        let reason = &self.scheduler.state().step(id).reason;

        // Only a long wait with a cause looks like a warning.
        let is_long =
            summary.and_then(StepSummary::waits_since).is_some_and(|since| now > since + LONG_WAIT_MS);
        let color = if is_long && !reason.causes().is_empty() { YELLOW } else { DIM };

        // A step that waits for its next attempt has no reason, but the summary has its failure.
        let why = match (reason.parts().first(), summary.and_then(|step| step.waits_for.as_ref())) {
            (Some(first), _) => one_line(first),
            (None, Some((failure, _))) => one_line(failure),
            (None, None) => String::new(),
        };

        let text = if why.is_empty() { step.to_string() } else { format!("{step}: {color}{why}{RESET}") };
        let cause = reason.causes().last().map(|cause| format!("{color}<- {}{RESET}", one_line(cause)));
        (text, cause)
    }

    /// Returns the last row: the progress, the time left, and whether all is well.
    fn bar(&self, layout: Layout, now: u64, end: Option<u64>) -> String {
        let state = self.scheduler.state();
        let failed = self.open_failures().len();

        let mut texts = Vec::new();
        if state.goes_back() {
            texts.push(format!("{YELLOW}rolling back{RESET}"));
        } else if state.mode != RunMode::Going {
            texts.push(format!("{YELLOW}stopping{RESET}"));
        }
        texts.extend(self.nodes());
        if failed > 0 {
            texts.push(format!("{RED}{failed} failed{RESET}"));
        }
        let goes_forward = state.mode == RunMode::Going && !state.goes_back();
        let end = if goes_forward { end } else { None };
        if let Some(end) = end {
            texts.push(format!("{} left", about(end.saturating_sub(now))));
        }
        texts.extend(downtime_now(&self.summary.downtime));
        let text = texts.join(", ");

        // The bar gets the columns that the text leaves, up to a third of the row.
        let width =
            layout.width().saturating_sub(width_of(&text) + 2).min(WIDEST_BAR).min(layout.width() / 3);
        if width < NARROWEST_BAR {
            return layout.shorten(&text, layout.width());
        }

        // Without an estimate, the bar counts steps. It is never full while the run continues.
        let (done, all) = end.map_or_else(|| self.steps(), |end| (now, end));
        let full = ((done * width as u64 / all.max(1)) as usize).min(width - 1);
        let color = if failed > 0 || state.mode != RunMode::Going { YELLOW } else { GREEN };
        let bar = format!("{color}{}{RESET}{DIM}{}{RESET}", "━".repeat(full), "─".repeat(width - full));
        layout.symbols(&format!("{bar}  {text}")).into_owned()
    }

    /// Says how many nodes are done, if the run goes forward on several.
    fn nodes(&self) -> Option<String> {
        let plan = self.scheduler.plan();
        let state = self.scheduler.state();
        let mut nodes: HashMap<&str, bool> = HashMap::new();
        for lane in self.parts.all.iter().flat_map(|part| &part.scopes) {
            if let Some(node) = plan.node_of(*lane) {
                *nodes.entry(node).or_insert(true) &= is_done(plan, state, *lane);
            }
        }

        if nodes.len() <= 1 || state.goes_back() {
            return None;
        }
        let done = nodes.values().filter(|is_done| **is_done).count();
        Some(format!("{done} of {} nodes", nodes.len()))
    }

    /// Returns the number of steps that are done, and of all steps. A rollback lowers the first one.
    fn steps(&self) -> (u64, u64) {
        let plan = self.scheduler.plan();
        let states = plan.ids().map(|id| self.scheduler.state().step(id).state);
        let done = states.filter(|state| matches!(state, StepState::Done | StepState::Skipped)).count();
        (done as u64, plan.steps.len() as u64)
    }
}

/// Returns a duration without its milliseconds, which would change with each frame.
fn in_whole_seconds(ms: u64) -> String {
    took(ms / 1000 * 1000)
}
