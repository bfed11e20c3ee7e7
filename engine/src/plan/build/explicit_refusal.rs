//! Records the drains for which the user has written `emptydir=refuse`.

use dsl::program::{self, ExprKind};

use super::PlanDraft;
use crate::plan::explicit_refusal::{REFUSE, refusing_setting};

impl PlanDraft<'_> {
    /// Records the drains of a call that has this argument. They are among the steps from the index `first` on.
    pub(super) fn note_refusal(&mut self, call: &program::Step, first: usize) {
        let mut refused: Vec<&str> = Vec::new();
        for (param, arg) in self.task(call).params.iter().zip(&call.args) {
            if matches!(&arg.kind, ExprKind::Literal(value) if value.as_text() == Some(REFUSE)) {
                refused.push(&param.name);
            }
        }
        if refused.is_empty() {
            return;
        }

        // A task passes the setting on under the same name.
        for id in self.plan.ids().skip(first) {
            let step = self.plan.step(id);
            if step.drains() && refusing_setting(step).is_some_and(|setting| refused.contains(&setting)) {
                self.plan.refusing_drains.insert(id);
            }
        }
    }
}
