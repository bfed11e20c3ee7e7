//! The failures of a run with their causes, for its last screen and for `kup status`.

use engine::event::Failure;
use engine::plan::StepId;
use engine::scheduler::StepState;
use operations::plan::names::step_name;
use operations::record::run_record::RunRecord;
use operations::record::summary::{Attempt, FailedAttempt};
use operations::{one_line, printable};
use stdlib::host::cause;

use crate::style::{CYAN, DIM, RED, RESET};

/// The maximum number of failures on the last screen.
const SHOWN: usize = 3;

/// Returns the lines with which a run ends: its first failures, without the output of their commands.
pub(crate) fn last_failures(saved: &RunRecord) -> Vec<String> {
    let failures = saved.unsolved_failures();
    let shown = failures.iter().take(SHOWN);
    let mut lines: Vec<String> =
        shown.flat_map(|(step, failed)| describe(saved, *step, failed, "")).collect();
    if failures.len() > SHOWN {
        lines.push(format!("  and {} more; `{}` shows all", failures.len() - SHOWN, saved.command("status")));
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
    cause::chain(failure).parts().last().copied().unwrap_or_default().to_string()
}

fn describe(saved: &RunRecord, step: StepId, failed: &FailedAttempt, output: &str) -> Vec<String> {
    let how = match (failed.attempt, saved.state().step(step).state) {
        (Attempt::LastUndo, _) => "cannot be undone",
        (_, StepState::Undone) => "failed, undone",
        (_, StepState::UndoFailed) => "failed, not undone",
        (_, StepState::Skipped) if saved.summary().waived.contains_key(&step) => "failed, skipped",
        (_, StepState::Skipped) => "failed, left out",
        _ => "failed",
    };
    let name = one_line(&step_name(saved.plan(), step));
    let chain = cause::chain(&failed.failure);
    let last = format!("<- {}", root_cause(&failed.failure));
    // The last cause gets its own line, so that a reader finds it.
    let start = chain.strip_suffix(&last);
    let mut lines = vec![format!("  {RED}✗{RESET} {name} {how}: {}", one_line(start.unwrap_or(&chain)))];
    lines.extend(start.map(|_| format!("      {RED}{}{RESET}", one_line(&last))));
    lines.extend(output.lines().map(|line| format!("      {DIM}{}{RESET}", printable(line))));
    let hint = failed.hint(saved.state());
    if !hint.is_empty() {
        lines.push(format!("      {CYAN}hint{RESET}: {}", one_line(hint)));
    }
    lines
}
