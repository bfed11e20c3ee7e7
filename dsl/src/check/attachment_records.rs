//! Gives a playbook the steps that record on the cluster which `after` of an attachment is unfinished.

use super::Checker;
use crate::program::{Attachment, Expr, ExprKind, Program, RecordingSteps, Step, TaskId, VerbKind};

impl Checker<'_> {
    /// Adds them to a program that has its tasks, and names the attachments that need them.
    pub(super) fn add_records(&self, program: &mut Program) {
        let needs_record = |attachment: &Attachment| {
            !attachment.after.0.is_empty() && attachment.before.0.iter().any(|stmt| program.can_change(stmt))
        };
        let recorded: Vec<usize> =
            (0..program.attachments.len()).filter(|at| needs_record(&program.attachments[*at])).collect();
        if recorded.is_empty() {
            return;
        }
        let Some(begin) = self.record_step(program, VerbKind::AttachmentBegin) else { return };
        let Some(end) = self.record_step(program, VerbKind::AttachmentEnd) else { return };
        program.records = Some(RecordingSteps { begin, end });

        let mut names: Vec<String> = Vec::new();
        for at in recorded {
            let attachment = &mut program.attachments[at];
            let point = attachment.text.split(" where ").next().unwrap_or_default();
            let name = format!("{}.kup {point}", attachment.name);
            let equals = names.iter().filter(|other| **other == name).count();
            attachment.record =
                Some(if equals == 0 { name.clone() } else { format!("{name} ({})", equals + 1) });
            names.push(name);
        }
    }

    /// Returns a call of the shipped verb of a kind. Each argument is the slot with its position.
    fn record_step(&self, program: &Program, kind: VerbKind) -> Option<Step> {
        let mut tasks = (0..).zip(&program.tasks);
        let (id, task) = tasks.find(|(_, task)| {
            task.header.kind == kind && self.loaded.is_shipped(task.span.file.0 as usize)
        })?;
        let mut args = Vec::new();
        for (slot, param) in (0..).zip(&task.params) {
            args.push(Expr { kind: ExprKind::Local(slot), ty: param.ty.clone(), span: task.span });
        }
        Some(Step::new(TaskId(id), args, task.name.clone(), task.span))
    }
}
