//! Gives the steps of hooks and `undo` blocks the `timeout` and `retry` that are written around them. The policies of the stage
//! and the playbook do not apply there.

use std::slice::IterMut;

use dsl::program::{Block, Stmt, TaskBody};
use dsl::value::Value;

use super::each::elements;
use super::policies::Policies;
use super::{Frame, PlanDraft};
use crate::plan::UndoStep;

impl<'p> PlanDraft<'p> {
    /// Sets the limits of the `steps` into which a block was flattened. It starts at the end, because the files that a command
    /// keeps are restored before its block.
    pub(super) fn add_limits(
        &mut self,
        block: &'p Block,
        frame: &Frame,
        around: &Policies<'p>,
        steps: &mut IterMut<'_, UndoStep>,
    ) -> Option<()> {
        for stmt in block.0.iter().rev() {
            match stmt {
                Stmt::Step(call) => {
                    let matches = self.matches_of_call(call, None, frame);
                    let attached =
                        |own: Policies<'p>| matches.policies().fold(own, |all, policy| all.with(policy));
                    let frame = self.frame_at(&matches, frame);
                    let around = around.with(&call.policy);
                    if let TaskBody::Steps { body, slots, policy, .. } = &self.task(call).body {
                        let args = self.args(call, &frame).ok()?;
                        let inner = self.frame_of_task(call, args, *slots, &frame);
                        self.add_limits(body, &inner, &attached(around.with(policy)), steps)?;
                    } else {
                        steps.next_back()?.claims.as_mut()?.limits =
                            attached(around).written(self.settings(&frame));
                    }
                }
                Stmt::Parallel(block) | Stmt::Sequence(block) => {
                    self.add_limits(block, frame, around, steps)?
                }
                Stmt::If(choice) | Stmt::When(choice) => {
                    let holds = self.eval_in(&choice.cond, frame).ok()? == Value::Bool(true);
                    self.add_limits(if holds { &choice.then } else { &choice.other }, frame, around, steps)?;
                }
                Stmt::Each(each) => {
                    let mut inner = frame.clone();
                    for element in elements(self.eval_in(&each.over, frame).ok()?).into_iter().rev() {
                        inner.set_element(each.slot, element);
                        self.add_limits(&each.body, &inner, &around.with(&each.policy), steps)?;
                    }
                }
            }
        }
        Some(())
    }
}
