//! Notes whether the user has chosen a `batch`. It is strict wherever it is written, so the next worker cannot begin early.

use dsl::program::{self, Each, ExprKind};

use super::Draft;
use crate::inventory::Node;
use crate::plan::ScopeId;

impl Draft<'_> {
    /// Notes whether an `each` that takes nodes out of service has its own batch for workers. Without `batch=`, that is 1.
    pub(super) fn note_batch_of_loop(&mut self, each: &Each, scope: ScopeId, one_by_one: bool) {
        let lanes = self.plan.lanes(scope).into_iter().flat_map(|lanes| &lanes.lanes);
        let nodes = lanes.filter_map(|lane| self.plan.node_of(*lane));
        let workers =
            nodes.filter(|name| self.cluster.inventory.nodes.get(*name).is_some_and(Node::is_worker));
        if workers.count() < 2 {
            return;
        }

        let batch = each.batch.as_ref().map(|batch| &batch.kind);
        let is_setting = matches!(batch, Some(ExprKind::Param(id)) if self.is_batch_setting(*id));
        let mut attached = self.program.attachments.iter().flat_map(|attachment| &attachment.settings);
        if one_by_one || !is_setting || attached.any(|(id, _)| self.is_batch_setting(*id)) {
            self.has_own_batch = true;
        }
    }

    /// Notes whether a call replaces the setting, as in `upgrade workers batch=1`.
    pub(super) fn note_batch_of_call(&mut self, call: &program::Step) {
        for (arg, param) in call.args.iter().zip(&self.task(call).params) {
            if param.setting().is_some_and(|id| arg.kind != ExprKind::Param(id) && self.is_batch_setting(id))
            {
                self.has_own_batch = true;
            }
        }
    }

    /// Returns whether a parameter is the `batch` of `std/schedule`. A user's file can declare the same name.
    fn is_batch_setting(&self, id: u32) -> bool {
        let param = self.program.param(id);
        let mut all = self.program.params.iter().chain(&self.program.fixed);
        param.is_setting
            && param.name == "batch"
            && all.any(|other| other.name == "canary_question" && other.span.file == param.span.file)
    }
}
