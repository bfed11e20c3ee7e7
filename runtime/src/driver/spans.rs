//! What the driver adds to the debug log: a span for each operation, and the results that the journal has recorded.

use engine::event::Event;
use engine::plan::Plan;
use engine::scheduler::Operation;
use tracing::{Span, debug, info, info_span, warn};

/// Returns the span of an operation.
pub(super) fn of(plan: &Plan, operation: &Operation) -> Span {
    let (step, phase, attempt) = match operation {
        Operation::Probe(step, attempt) => (step, "probe", attempt),
        Operation::Start { step, attempt, .. } => (step, "start", attempt),
        Operation::Follow { step, attempt, .. } => (step, "follow", attempt),
        Operation::DrainAgain { step, attempt, .. } => (step, "drain", attempt),
        Operation::Undo { step, attempt, .. } => (step, "undo", attempt),
        Operation::Clean { step, attempt, .. } => (step, "clean", attempt),
        Operation::Cancel(..) => return Span::none(),
        Operation::Hook { fired, .. } => return info_span!("hook", number = fired.number),
        Operation::ReadCluster | Operation::AskServers | Operation::CompareCluster(_) => {
            return info_span!("cluster");
        }
        Operation::Soak(_) => return info_span!("soak"),
        Operation::AskAboutLane(_) | Operation::ChooseLane(_) => return info_span!("lane"),
    };
    info_span!("step", key = %plan.step(*step).key, %phase, attempt)
}

/// Logs the events that a reader needs to follow the calls around them. The journal has all others.
pub(super) fn note(plan: &Plan, event: &Event) {
    let key = |step| &plan.step(step).key;
    match event {
        Event::StepWaiting { step, reason, .. } => debug!(key = %key(*step), "waiting: {reason}"),
        Event::StepDone { step, changed, .. } => info!(key = %key(*step), changed, "done"),
        Event::UndoDone { step } => info!(key = %key(*step), "undone"),
        Event::AttemptFailed { step, failure, .. }
        | Event::StepFailed { step, failure, .. }
        | Event::UndoRetried { step, failure, .. }
        | Event::UndoFailed { step, failure } => warn!(key = %key(*step), "failed: {}", failure.message),
        Event::RunFinished { outcome } => info!(?outcome, "the run has stopped"),
        _ => {}
    }
}
