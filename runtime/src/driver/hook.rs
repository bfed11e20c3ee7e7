//! Runs a hook: its verbs in order, until one of them answers "stop". A verb that answers "wait" is called
//! again until its timeout.

use std::sync::Arc;

use dsl::program::{HookEvent, HookSubject};
use dsl::value::Value;
use engine::event::{Fired, HookEnd};
use engine::plan::{Plan, UndoStep, fill, fill_line};
use engine::problem::Reason;
use engine::scheduler::{Call, Input};

use super::executor::Executor;
use super::script_context::{ScriptContext, Variables, stage};
use crate::credentials;
use crate::script::is_gate;

/// Returns the names of the scripts in hooks of failures that call neither `stop` nor `wait`.
pub(super) fn reporting_scripts(plan: &Plan) -> Vec<String> {
    let hooks = plan.hooks.iter().filter(|hook| hook.when == HookEvent::Failed);
    let steps = || hooks.clone().flat_map(|hook| &hook.steps);
    let used = plan.scripts.iter().filter(|(name, _)| steps().any(|step| step.action == **name));
    used.filter(|(_, text)| !is_gate(text)).map(|(name, _)| name.clone()).collect()
}

impl Executor {
    /// Runs the steps of a hook in their order. `reason` is that of its event, and `output` that of the step that has triggered it.
    pub(super) async fn hook(&self, fired: Fired, reason: &str, output: &str) -> HookEnd {
        let hook = &self.plan.hooks[fired.hook as usize];
        let step = fired.step.map(|id| self.plan.step(id));
        // A hook about a node gets the node of its lane. Any other gets that of its step, or of a local step's lane.
        let lane_node = if hook.on == HookSubject::Node { self.plan.node_of(fired.scope) } else { None };
        let node = lane_node.or_else(|| step?.node.as_deref().or(self.plan.lane_node(step?.scope)));
        let context = ScriptContext {
            scope: Some(fired.scope),
            step: fired.step,
            attempt: fired.attempt,
            node,
            event: &hook.text,
            reason,
            output,
            retries: None,
        };

        // The arguments of the steps can contain these variables, which the plan could not know.
        let step_text = step.map(|step| step.stored_text()).unwrap_or_default();
        let step_text = credentials::mask(&step_text);
        let variables = [
            ("node", node.unwrap_or("-")),
            ("reason", reason),
            ("stage", stage(&self.plan, fired.scope).unwrap_or_default()),
            ("step", &*step_text),
        ];

        let mut messages = Vec::new();
        let mut failures = Vec::new();
        for (i, step) in hook.steps.iter().enumerate() {
            let args = match self.fill_arguments(step, &variables) {
                Ok(args) => Arc::new(args),
                Err(why) => {
                    let text = format!("cannot build the arguments of `{}`: {why}", step.text);
                    return HookEnd::Failed(text);
                }
            };

            let call = Call { key: format!("hook/{}/{}", fired.number, i + 1), args, ..Call::default() };
            match self.hook_step(fired, step, call, context).await {
                HookEnd::Passed(text) => messages.push(text),
                HookEnd::Stopped(text) => return HookEnd::Stopped(text),
                // The verbs after it do not depend on it, so they still run.
                HookEnd::Failed(text) => failures.push(format!("{}: {text}", step.action)),
            }
        }

        messages.retain(|text| !text.is_empty());
        if failures.is_empty() {
            HookEnd::Passed(messages.join("; "))
        } else {
            HookEnd::Failed(failures.join("; "))
        }
    }

    /// Returns the arguments of a step of a hook, with the `known` facts of its event.
    fn fill_arguments(&self, step: &UndoStep, known: &[(&str, &str)]) -> Result<Variables, String> {
        let mut args = Variables::new();
        for (name, value) in step.args.iter() {
            let is_line = self.actions.is_line(&step.action, name);
            let filled = if is_line { fill_line(value, known)? } else { fill(value, known) };
            args.insert(name.clone(), filled);
        }
        Ok(args)
    }

    /// Runs one step of a hook, with its timeout and its retries.
    async fn hook_step(
        &self,
        fired: Fired,
        step: &UndoStep,
        call: Call,
        context: ScriptContext<'_>,
    ) -> HookEnd {
        let mut limits = step.limits();
        limits.timeout.get_or_insert(step.timeout);
        let context = ScriptContext { retries: limits.retry.map(|retry| retry.times), ..context };
        let waiting = |reason: Reason, _| self.send(Input::HookWaiting(fired, reason.to_string()));
        let result =
            async { self.run_single(step, &self.single(step, call, 1, context)?, limits, &waiting).await };

        let script = self.plan.scripts.get(&step.action);
        match result.await {
            Ok(Value::Text(text)) if script.is_some() => HookEnd::Passed(text),
            Ok(_) => HookEnd::Passed(String::new()),
            // A verb or a gate that fails has not let the run continue.
            Err(failure) if script.is_none_or(|text| is_gate(text)) => HookEnd::Stopped(failure.message),
            Err(failure) => HookEnd::Failed(failure.message),
        }
    }
}
