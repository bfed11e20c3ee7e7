//! Records the drains for which the user has written `emptydir=refuse`.

use dsl::program::{self, ExprKind};

use super::Draft;
use crate::plan::StepId;
use crate::plan::own_refusal::{REFUSE, SETTING};

impl Draft<'_> {
    /// Records the drains of a call that has this argument. They are among the steps from the index `first` on.
    pub(super) fn note_refusal(&mut self, call: &program::Step, first: usize) {
        let Some(index) = self.task(call).params.iter().position(|param| param.name == SETTING) else {
            return;
        };
        if matches!(&call.args[index].kind, ExprKind::Literal(value) if value.as_text() == Some(REFUSE)) {
            let drains: Vec<StepId> =
                self.plan.ids().skip(first).filter(|id| self.plan.step(*id).drains()).collect();
            self.plan.refusing_drains.extend(drains);
        }
    }
}
