//! Prints the plan of a rollback: its steps in order, and the steps that it omits.

use dsl::program::{OnFailure, VerbKind};
use engine::law::expected_worker_rollback;
use engine::plan::rollback::RollbackStep;
use engine::plan::{Plan, StepId, Undo, names, service};
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::laws::is_shipped;
use operations::record::run_record::RunRecord;

use super::PlanView;
use super::node_kinds::text_of;
use super::section::SectionLine;
use super::summary::PlanDepth;
use crate::layout::Layout;

/// How many rows of the rollback the summary of a plan shows.
const SUMMARY_ROWS: usize = 4;

/// Returns what the rollback of a run, or of one node, will do.
pub(crate) fn undos(layout: Layout, saved: &RunRecord, node: Option<&str>) -> String {
    let steps = saved.scheduler().rollback_plan(&saved.stored.inventory, node);
    let has_work = steps.iter().any(|step| step.executed().is_some());
    let mut text =
        if has_work { "The rollback will run these steps:\n" } else { "The run has no steps to undo." }
            .to_string();
    for row in rows(saved.plan(), &steps) {
        text += &format!("\n{}", layout.line(&format!("  {}", one_line(&row))));
    }
    if let Some(kept) = saved.kept_certificates() {
        text += &format!("\n{}", layout.line(&format!("The rollback keeps {kept}")));
    }
    text
}

impl PlanView<'_> {
    /// Returns the expected rollback of a user's playbook, and what its `on failure` does past the point of no return.
    pub(super) fn rollback_lines(&self, depth: PlanDepth) -> Vec<SectionLine> {
        let plan = &self.review.plan;
        let inventory = &self.review.session.inventory;
        let mut all = Vec::new();
        let has_command =
            |id: StepId| plan.step(id).undo_block().iter().any(|undo| undo.kind == VerbKind::Command);
        if !is_shipped(&self.request.sources) && plan.ids().any(|id| plan.needs_replay(id) || has_command(id))
        {
            all = rows(plan, self.review.rollback());
        }
        if depth == PlanDepth::Summary && all.len() > SUMMARY_ROWS {
            all.truncate(SUMMARY_ROWS - 1);
            all.push("use `--steps` to list the rest".to_string());
        }
        let mut lines: Vec<SectionLine> = all.iter().map(|row| SectionLine::below(row)).collect();

        if plan.on_failure == OnFailure::Rollback {
            let worker = rows(plan, &expected_worker_rollback(plan, inventory));
            if !worker.is_empty() {
                lines.push(SectionLine::of("past that point, `on failure` rolls back only the failed workers and pauses, for example:"));
                lines.extend(worker.iter().map(|row| SectionLine::below(row)));
            }
        }
        for (stage, steps) in self.review.stage_rollbacks() {
            let name = &plan.scope(*stage).key;
            lines.push(SectionLine::of(&format!(
                "a failure in stage `{name}` rolls back only that stage, and pauses"
            )));
            if depth > PlanDepth::Summary {
                lines.extend(rows(plan, steps).iter().map(|row| SectionLine::below(row)));
            }
        }
        lines
    }
}

/// Returns a row for each visit of a node. Consecutive nodes with the same steps share one.
fn rows(plan: &Plan, steps: &[RollbackStep]) -> Vec<String> {
    let mut visits: Vec<(&str, Vec<String>)> = Vec::new();
    let mut omitted = IndexSet::new();
    for step in steps.iter().copied() {
        let (id, text) = match step {
            RollbackStep::Drain(id) => (id, name(plan, id)),
            RollbackStep::Undo(id) => (id, undo_text(plan, id)),
            RollbackStep::Repeat(id) => (id, format!("repeat {}", name(plan, id))),
            RollbackStep::Omit(id, omission) => {
                omitted.insert(format!("omit {}: {}", name(plan, id), omission.reason()));
                continue;
            }
        };

        let node = plan.owner(id).unwrap_or("cluster");
        match visits.last_mut() {
            Some((last, texts)) if *last == node => texts.push(text),
            _ => visits.push((node, vec![text])),
        }
    }

    let mut rows = Vec::new();
    for group in visits.chunk_by(|a, b| a.1 == b.1) {
        let nodes: Vec<&str> = group.iter().map(|(node, _)| *node).collect();
        rows.push(format!("{}: {}", names(&nodes), group[0].1.join(", ")));
    }
    rows.extend(omitted);
    rows
}

fn name(plan: &Plan, id: StepId) -> String {
    text_of(plan.step(id), plan.owner(id).unwrap_or_default())
}

fn undo_text(plan: &Plan, id: StepId) -> String {
    let step = plan.step(id);
    if step.undo == Undo::Itself && service::kept_out(step).is_some() {
        return format!("undo {} (uncordon)", name(plan, id));
    }
    // An `undo` block can do anything, so the row lists its steps.
    let owner = plan.owner(id).unwrap_or_default();
    let block: Vec<String> = step.undo_block().iter().map(|undo| text_of(undo, owner)).collect();
    if block.is_empty() { format!("undo {}", name(plan, id)) } else { block.join(", ") }
}
