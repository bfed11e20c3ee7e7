//! The failures of a run with their causes, for its last screen and for `kup status`.

use dsl::program::VerbKind;
use dsl::wording::and_more;
use engine::plan::StepId;
use engine::problem::Failure;
use engine::scheduler::{Scheduler, StepState};
use indexmap::IndexMap;
use operations::plan::names::step_name;
use operations::record::run_record::RunRecord;
use operations::record::summary::{AttemptNumber, FailedAttempt, RunSummary, StepActivity};
use operations::wording::{first_of, step_label, took, without_node};
use operations::{one_line, printable};
use stdlib::host::log_cause;

use super::row_steps::ProgressParts;
use super::rows::RowFormatter;
use crate::layout::Layout;
use crate::style::{CYAN, DIM, RED, RESET};

/// The maximum number of failures on the last screen.
const SHOWN: usize = 3;

/// The maximum number of rows for one cause on a terminal. A check can list hundreds of pods.
const MOST_ROWS_OF_CAUSE: usize = 5;

/// How many of the last lines of a user's command a terminal shows with its failure.
const LINES_OF_COMMAND: usize = 4;

/// Formats failures in the columns of a terminal.
pub(super) struct FailureRows<'r> {
    pub(super) rows: RowFormatter,
    pub(super) parts: &'r ProgressParts,
    pub(super) scheduler: &'r Scheduler,
    pub(super) summary: &'r RunSummary,
    /// Whether each failure has the whole output of its command.
    pub(super) has_output: bool,
}

impl FailureRows<'_> {
    /// Returns what is equal for the same failure on different nodes.
    pub(super) fn pattern(&self, step: StepId, failed: &FailedAttempt) -> String {
        let plan = self.scheduler.plan();
        let how = how(self.scheduler, self.summary, step, failed);
        let text = format!("{} {how}: {}", step_label(plan.step(step)), root_cause(&failed.failure));
        without_node(&text, plan.subject(step).unwrap_or_default())
    }

    /// Returns the first row of a failure, with `more` after its text.
    pub(super) fn title(&self, step: StepId, failed: &FailedAttempt, more: &str) -> String {
        let plan = self.scheduler.plan();
        let how = how(self.scheduler, self.summary, step, failed);
        let room = self.rows.text_width().saturating_sub(how.len() + 1);
        let name = self.rows.layout.shorten(&one_line(&step_label(plan.step(step))), room);

        let periods = self.summary.steps.get(&step).map_or(&[][..], |step| step.periods.as_slice());
        let activity = if failed.attempt == AttemptNumber::LastUndo {
            StepActivity::Undoing
        } else {
            StepActivity::Running
        };
        let attempt = periods.iter().rfind(|period| period.activity == activity && period.from <= failed.at);
        let time = attempt.map(|period| took(failed.at - period.from)).unwrap_or_default();
        self.rows.short((RED, "✗"), &self.parts.name_for(plan, step), &format!("{name} {how}{more}"), &time)
    }

    /// Returns the last cause of a failure, as rows below its title.
    pub(super) fn last_cause(&self, failed: &FailedAttempt) -> String {
        let room = MOST_ROWS_OF_CAUSE * self.rows.text_width();
        let cause = self.rows.layout.shorten(&one_line(&root_cause(&failed.failure)), room);
        self.rows.below("", &format!("{RED}{cause}{RESET}"))
    }

    /// Returns the rows of a failure: its step, each of its causes, and its hint.
    fn one(&self, step: StepId, failed: &FailedAttempt) -> Vec<String> {
        let mut lines = vec![self.title(step, failed, "")];

        // The last cause is the root of the failure, so it stands out.
        let chain = log_cause::chain(&failed.failure);
        let causes = chain.parts();
        let room = if self.has_output { usize::MAX } else { MOST_ROWS_OF_CAUSE * self.rows.text_width() };
        for (index, cause) in causes.iter().enumerate() {
            let text = self.rows.layout.shorten(&one_line(cause), room);
            let arrow = if index == 0 { "" } else { "<- " };
            let color = if index + 1 == causes.len() { RED } else { "" };
            lines.push(self.rows.below(arrow, &format!("{color}{text}{RESET}")));
        }

        // kup knows the decisive line of the tools that it runs, but not that of a user's command.
        let output: Vec<&str> =
            failed.failure.output.lines().filter(|line| !line.trim().is_empty()).collect();
        let is_custom = matches!(self.scheduler.plan().step(step).kind, VerbKind::Command | VerbKind::Query);
        let shown = if self.has_output {
            output.len()
        } else if is_custom && output.len() > 1 {
            output.len().min(LINES_OF_COMMAND)
        } else {
            0
        };
        for line in &output[output.len() - shown..] {
            let line = self.rows.layout.shorten(printable(line).trim(), room);
            lines.push(self.rows.below("| ", &format!("{DIM}{line}{RESET}")));
        }

        let hint = failed.hint(self.scheduler.state());
        if !hint.is_empty() {
            lines.push(self.rows.below(&format!("{CYAN}hint{RESET}: "), &one_line(hint)));
        }
        lines
    }
}

/// Returns the failures that still matter, for a terminal. The same failure on several nodes is one entry. With `is_complete`,
/// none is left out, and each has the output of its command.
pub(crate) fn failure_rows(saved: &RunRecord, layout: Layout, is_complete: bool) -> Vec<String> {
    let failures = saved.unsolved_failures();
    if failures.is_empty() {
        return Vec::new();
    }

    let parts = ProgressParts::of(saved.plan(), &saved.stored.inventory);
    let writer = FailureRows {
        rows: RowFormatter::new(layout, parts.longest_name),
        parts: &parts,
        scheduler: saved.scheduler(),
        summary: saved.summary(),
        has_output: is_complete,
    };

    // Group the failures that differ only in their node.
    let mut kinds: IndexMap<String, Vec<(StepId, &FailedAttempt)>> = IndexMap::new();
    for (step, failed) in failures {
        kinds.entry(writer.pattern(step, failed)).or_default().push((step, failed));
    }

    let shown = if is_complete { kinds.len() } else { kinds.len().min(SHOWN) };
    let mut lines = Vec::new();
    for alike in kinds.values().take(shown) {
        let (step, failed) = alike[0];
        lines.extend(writer.one(step, failed));
        let others: Vec<String> =
            alike[1..].iter().map(|(id, _)| parts.name_for(saved.plan(), *id)).collect();
        if !others.is_empty() {
            lines.push(writer.rows.below("", &format!("also on {}", first_of(&others))));
        }
    }
    if let Some(more) = and_more(kinds.len(), shown) {
        lines.push(format!("  {more}; see `kup status`"));
    }
    lines
}

/// Returns the lines with which a run ends: its first failures, without the output of their commands.
pub(crate) fn last_failures(saved: &RunRecord) -> Vec<String> {
    let failures = saved.unsolved_failures();
    let shown = failures.iter().take(SHOWN);
    let mut lines: Vec<String> =
        shown.flat_map(|(step, failed)| describe(saved, *step, failed, "")).collect();
    if let Some(more) = and_more(failures.len(), SHOWN) {
        lines.push(format!("  {more}; see `{}`", saved.command("status")));
    }
    lines
}

/// Returns the lines for all failures, with the output of their commands.
pub(crate) fn all_failures(saved: &RunRecord) -> Vec<String> {
    let failures = saved.summary().failures().into_iter();
    failures.flat_map(|(step, failed)| describe(saved, step, failed, &failed.failure.output)).collect()
}

/// Returns the last cause of a failure, which is the one to fix.
pub(crate) fn root_cause(failure: &Failure) -> String {
    log_cause::chain(failure).parts().last().copied().unwrap_or_default().to_string()
}

/// Says what has become of a failed step.
fn how(scheduler: &Scheduler, summary: &RunSummary, step: StepId, failed: &FailedAttempt) -> &'static str {
    let what = scheduler.plan().step(step);
    let node = scheduler.plan().subject(step);
    let is_rolled_back = node.is_some_and(|node| scheduler.rolled_back_nodes().contains(&node));

    match (failed.attempt, scheduler.state().step(step).state) {
        (AttemptNumber::LastUndo, _) if what.is_wait() => "failed during rollback",
        (_, StepState::Undone | StepState::UndoFailed) if what.is_wait() => "failed",
        (AttemptNumber::LastUndo, _) => "cannot be undone",
        (_, StepState::Undone) => "failed, undone",
        (_, StepState::UndoFailed) => "failed, not undone",
        (_, StepState::Skipped) if summary.waived.contains_key(&step) => "failed, skipped",
        (_, StepState::Skipped) if is_rolled_back => "failed, rolled back, excluded",
        (_, StepState::Skipped) => "failed, excluded",
        (_, StepState::Done) if summary.failed_soak == Some(step) => "failed during the soak",
        // While the run can continue, its rolled-back nodes have their own line.
        _ if is_rolled_back && scheduler.state().can_go_forward() => "failed before the rollback",
        _ if is_rolled_back => "failed, node rolled back",
        _ => "failed",
    }
}

fn describe(saved: &RunRecord, step: StepId, failed: &FailedAttempt, output: &str) -> Vec<String> {
    let how = how(saved.scheduler(), saved.summary(), step, failed);
    let name = one_line(&step_name(saved.plan(), step));
    let chain = log_cause::chain(&failed.failure);
    let last = format!("<- {}", root_cause(&failed.failure));

    // The last cause gets its own line, so that a reader finds it.
    let start = chain.strip_suffix(&last);
    let mut lines = vec![format!("  {RED}✗{RESET} {name} {how}: {}", one_line(start.unwrap_or(&chain)))];
    if start.is_some() {
        lines.push(format!("      {RED}{}{RESET}", one_line(&last)));
    }

    for line in output.lines() {
        lines.push(format!("      {DIM}{}{RESET}", printable(line)));
    }
    let hint = failed.hint(saved.state());
    if !hint.is_empty() {
        lines.push(format!("      {CYAN}hint{RESET}: {}", one_line(hint)));
    }
    lines
}
