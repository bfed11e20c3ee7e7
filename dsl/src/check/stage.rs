//! Checks the block of a stage: its failure handler, and the results that it takes from the stages that it waits for.

use std::collections::BTreeSet;

use super::Checker;
use super::expr::ExprFrame;
use super::playbook::waits_for;
use crate::ast::{self, PolicyKind};
use crate::program::{Stage, StageId};
use crate::span::Span;
use crate::value::Type;

/// The result of a `let` directly in a stage.
pub(super) struct StageResult {
    stage: StageId,
    /// The name in the `let`.
    span: Span,
    ty: Type,
    /// Whether it has `.changed` in addition to its value.
    reports_change: bool,
    /// The variable for the editor features.
    local: Option<u32>,
}

impl<'a> Checker<'a> {
    /// Checks the blocks of stages whose order is known.
    pub(super) fn stage_bodies(&mut self, stages: &mut [Stage], blocks: &[&'a ast::Block]) {
        for (index, block) in blocks.iter().enumerate() {
            let id = StageId(index as u32);
            let mut frame = ExprFrame::of(self.loaded.playbook);
            self.inherit_results(&mut frame, stages, id, block);
            self.fill_stage(&mut stages[index], &mut frame, block);
            self.offer_results(&frame, id, block, blocks[blocks.len() - 1].span);
        }
    }

    /// Checks a block as the only stage.
    pub(super) fn stage(&mut self, module: usize, name: &str, span: Span, block: &'a ast::Block) -> Stage {
        let mut stage = Stage::new(name, span);
        self.fill_stage(&mut stage, &mut ExprFrame::of(module), block);
        stage
    }

    fn fill_stage(&mut self, stage: &mut Stage, frame: &mut ExprFrame<'a>, block: &'a ast::Block) {
        frame.stage = Some(block.span);
        (stage.policy, stage.body) = self.scope(frame, block);
        stage.slots = frame.slots;
        if !frame.inherited.is_empty() {
            let used = stage.body.used_slots();
            stage.inherited =
                frame.inherited.iter().copied().filter(|(slot, _)| used.contains(slot)).collect();
        }

        for line in block.stmts.iter().filter_map(ast::Stmt::policy) {
            let PolicyKind::Handler(handler) = &line.kind else { continue };
            let head = Span { end: handler.span.start, ..line.span };
            if stage.on_failure.is_some() {
                self.duplicate_line("handler", head);
            }
            stage.on_failure = self.handler(frame.module, head, handler, true);
        }
    }

    /// Declares the results of earlier stages that a block mentions. A parameter hides them, and so does a later result.
    fn inherit_results(
        &mut self,
        frame: &mut ExprFrame<'a>,
        stages: &[Stage],
        id: StageId,
        block: &ast::Block,
    ) {
        if self.stage_results.is_empty() {
            return;
        }
        let words =
            self.text(block.span).split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-'));
        for name in BTreeSet::from_iter(words) {
            let Some(all) = self.stage_results.get(name).filter(|_| self.param_id(frame, name).is_none())
            else {
                continue;
            };
            let mut awaited = all.iter().rev().filter(|result| waits_for(stages, id, result.stage));
            let Some(newest) = awaited.next() else { continue };
            // Of two stages that run side by side, neither result is the newer one.
            if awaited.next().is_some_and(|older| !waits_for(stages, newest.stage, older.stage)) {
                continue;
            }

            let slot = frame.slots;
            frame.slots += 1;
            frame.results.insert(slot);
            frame.changes.extend(newest.reports_change.then_some(slot));
            frame.inherited.push((slot, newest.span));
            frame.locals.push(name, (newest.ty.clone(), slot));
            self.references.assign(slot, newest.local);
        }
    }

    /// Records the results of a checked stage for later ones. `last` is the block of the last stage.
    fn offer_results(&mut self, frame: &ExprFrame<'a>, stage: StageId, block: &ast::Block, last: Span) {
        for stmt in &block.stmts {
            let ast::Stmt::Let(span, ..) = stmt else { continue };
            let name = self.text(*span);
            let Some((ty, slot)) = frame.locals.get(name).filter(|(_, slot)| !frame.inherits(*slot)) else {
                continue;
            };

            let local = self.references.extend_scope(*slot, last.end);
            let reports_change = frame.changes.contains(slot);
            let result = StageResult { stage, span: *span, ty: ty.clone(), reports_change, local };
            self.stage_results.entry(name).or_default().push(result);
        }
    }
}
