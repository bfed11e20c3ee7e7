//! Checks hooks: their event, and that their steps do not change anything. The same applies to the task of an order.

use crate::ast;
use crate::messages::PlaybookProblem;
use crate::program::{Block, Effect, Hook, HookEvent, HookSubject, Stage, StageId, Step, TaskBody};
use crate::similar_names::nearest;
use crate::span::Span;
use crate::value::Type;
use crate::vocabulary::variant;

use super::expr::{ExprFrame, HereMeaning};
use super::{Checker, NameMeaning};

impl<'a> Checker<'a> {
    /// Checks `on EVENT { }`. Returns the hook, and the name of the stage in its event, if there is one. This name is resolved
    /// later, when all stages are known.
    pub(super) fn hook(
        &mut self,
        module: usize,
        event: Span,
        block: &'a ast::Block,
    ) -> Option<(Hook, Option<Span>)> {
        // An event is a subject and what happens to it: `node failed`, or `stage NAME failed`.
        let words: Vec<&str> = self.text(event).split_whitespace().collect();
        let (on, when, stage) = match words[..] {
            [on, when] => (variant(on), variant(when), None),
            ["stage", name, when] => {
                (Some(HookSubject::Stage), variant(when), Some(event.of_part(self.text(event), name)))
            }
            _ => (None, None, None),
        };
        let text = words.join(" ");
        let (Some(on), Some(when)) = (on, when) else {
            let near = similar_event(&words).map(|near| format!("on {near}"));
            self.found.push(PlaybookProblem::UnknownEvent(&text).at(event).or_did_you_mean(near.as_deref()));
            return None;
        };

        let mut frame = self.hook_frame(module, on, when, event, block.span);
        self.no_interruption(block);
        let body = self.inner(&mut frame, block);
        self.no_changes(&body);
        Some((Hook { on, stage: None, when, body, slots: frame.slots, text, span: event }, stage))
    }

    /// Returns the frame of a hook, with those of [`Hook::NAMES`] that have a value at its event.
    fn hook_frame(
        &mut self,
        module: usize,
        on: HookSubject,
        when: HookEvent,
        event: Span,
        block: Span,
    ) -> ExprFrame<'a> {
        let mut frame = ExprFrame { slots: Hook::NAMES.len() as u32, ..ExprFrame::of_extension(module) };
        if on == HookSubject::Node {
            // `node` has the first slot.
            frame.here = HereMeaning::Local(0);
        }

        let is_of_step = matches!(on, HookSubject::Step | HookSubject::Attempt);
        for (slot, name) in (0..).zip(Hook::NAMES) {
            let has_value = match name {
                "node" => is_of_step || on == HookSubject::Node,
                "stage" => on != HookSubject::Run,
                "step" => is_of_step || (when == HookEvent::Failed && on != HookSubject::Run),
                // The remaining name is `reason`.
                _ => matches!(when, HookEvent::Failed | HookEvent::Waiting),
            };
            if has_value {
                // A step may have no node, so its hook gets only a text.
                let ty = if name == "node" && on == HookSubject::Node { Type::Node } else { Type::Text };
                self.references.declare(slot, name, &ty, event, block);
                frame.locals.push(name, (ty, slot));
            }
        }
        frame
    }

    /// Resolves the stage that the event of a hook refers to.
    pub(super) fn stage_of_hook(&mut self, name: Span, stages: &[Stage]) -> Option<StageId> {
        let known: Vec<&str> = stages.iter().map(|stage| stage.name.as_str()).collect();
        let Some(at) = known.iter().position(|known| *known == self.text(name)) else {
            self.unknown_stage(name, &known);
            return None;
        };
        self.references.add(name, NameMeaning::Stage(at as u32));
        Some(StageId(at as u32))
    }

    /// Reports steps that change something, directly or through the tasks that they call.
    fn no_changes(&mut self, block: &Block) {
        for step in block.steps() {
            if let Some(verb) = self.changes(step, 0) {
                self.report(PlaybookProblem::ChangeInHook(&verb), step.span);
            }
        }
    }

    /// Checks the call in `order by TASK(node) last`.
    pub(super) fn asked(&mut self, frame: &ExprFrame<'a>, written: &ast::Step) -> Option<Step> {
        let step = self.step(frame, written);
        let step = self.keep(step)?;
        let id = step.task.0 as usize;
        if !self.body(id) {
            // The task calls itself, which is reported separately.
            return None;
        }
        let found = match &self.tasks[id].header.gives {
            Some(Type::Bool) => {
                self.orders.push(step.clone());
                return Some(step);
            }
            Some(gives) => gives.describe(),
            None => "no result".to_string(),
        };
        let expected = &Type::Bool.describe();
        let example = "gives role == \"leader\"";
        self.report(PlaybookProblem::WrongType { expected, found: &found, example }, written.span);
        None
    }

    /// Reports tasks after `order by` that change something. All bodies must be checked.
    pub(super) fn changes_in_orders(&mut self) {
        for step in std::mem::take(&mut self.orders) {
            if let Some(verb) = self.changes(&step, 0) {
                self.report(PlaybookProblem::ChangeInOrder(&verb), step.span);
            }
        }
    }

    /// Returns the verb through which a step changes something.
    pub(super) fn changes(&self, step: &Step, depth: usize) -> Option<String> {
        let task = &self.tasks[step.task.0 as usize];
        match &task.body {
            TaskBody::Native => (task.header.effect != Effect::Reads).then(|| task.name.clone()),
            TaskBody::Script(_) => None,
            // Recursion was already reported.
            TaskBody::Steps { .. } if depth > 64 => None,
            TaskBody::Steps { body, .. } => body.steps().find_map(|step| self.changes(step, depth + 1)),
        }
    }
}

/// Returns the most similar valid event, if every word is similar to a keyword.
fn similar_event(words: &[&str]) -> Option<String> {
    let subjects = || HookSubject::ALL.iter().map(|(word, _)| *word);
    let events = || HookEvent::ALL.iter().map(|(word, _)| *word);
    match words {
        // `on step_failed`
        [one] if one.contains(['_', '-']) => similar_event(&one.split(['_', '-']).collect::<Vec<&str>>()),
        [one] => nearest(one, ["failure"]).map(str::to_string),
        [on, when] => Some(format!("{} {}", nearest(on, subjects())?, nearest(when, events())?)),
        [on, name, when] => Some(format!("{} {name} {}", nearest(on, ["stage"])?, nearest(when, events())?)),
        _ => None,
    }
}
