//! Runs a hook: its verbs in order, until one of them answers "stop". A verb that answers "wait" is called
//! again until its timeout.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use dsl::program::{HookEvent, HookSubject};
use dsl::value::Value;
use engine::event::{FiredHook, HookEnd};
use engine::plan::{Plan, PlanHook, UndoStep, fill, fill_line};
use engine::problem::{Failure, Reason};
use engine::scheduler::{ActionCall, Input};

use super::executor::Executor;
use super::script_context::{ScriptContext, Variables, stage};
use crate::credentials;
use crate::script;

/// The tasks of `std/notify`.
const NOTIFIERS: [&str; 2] = ["notify slack", "notify webhook"];

/// Returns the hooks that cannot stop the run, by their index in the plan.
pub fn reporting_hooks(plan: &Plan) -> HashSet<u32> {
    // Each lane has its own copy of a hook, and its scripts need to be parsed only once.
    let mut known = HashMap::new();
    let mut reporting = HashSet::new();
    for (index, hook) in (0..).zip(&plan.hooks) {
        let mut steps = hook.steps.iter();
        if steps.all(|step| {
            *known.entry((&hook.text, &step.action)).or_insert_with(|| only_reports(plan, hook, step))
        }) {
            reporting.insert(index);
        }
    }
    reporting
}

/// Returns whether a step of a hook only sends a message, so that its failure says nothing about the cluster.
fn only_reports(plan: &Plan, hook: &PlanHook, step: &UndoStep) -> bool {
    let Some(text) = plan.scripts.get(&step.action).filter(|text| !script::is_gate(text)) else {
        return false;
    };
    match (hook.on, hook.when) {
        (_, HookEvent::Failed | HookEvent::Waiting) => true,
        // A request can prepare the work, as one to a load balancer does.
        (HookSubject::Run | HookSubject::Stage | HookSubject::Node, HookEvent::Started) => {
            NOTIFIERS.contains(&step.action.as_str())
        }
        (_, HookEvent::Started | HookEvent::Done) => script::only_posts(text),
    }
}

impl Executor {
    /// Runs the steps of a hook in their order. `reason` is that of its event, and `output` that of the step that has triggered it.
    pub(super) async fn hook(&self, fired: FiredHook, reason: &str, output: &str) -> HookEnd {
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
            ..ScriptContext::default()
        };

        // The arguments of the steps can contain these variables, which the plan could not know.
        let step_text = credentials::mask(step.map_or("", |step| &step.text));
        let variables = [
            ("node", node.unwrap_or("-")),
            ("reason", reason),
            ("stage", stage(&self.plan, fired.scope).unwrap_or_default()),
            ("step", &*step_text),
        ];

        let mut messages = Vec::new();
        let mut failures = Vec::new();
        let mut stop = None;
        for (i, step) in hook.steps.iter().enumerate() {
            let only_reports = only_reports(&self.plan, hook, step);
            if stop.is_some() && !only_reports {
                continue;
            }

            // A script that never looks at the response cannot have meant to tolerate its failure.
            let text = self.plan.scripts.get(&step.action);
            let is_blind = |text: &String| {
                !text.contains(".ok") && !text.contains(".status") && script::only_posts(text)
            };
            let needs_delivery = only_reports || text.is_some_and(is_blind);

            let key = format!("hook/{}/{}", fired.number, i + 1);
            let result = match self.fill_arguments(step, &variables) {
                Ok(args) => {
                    let call = ActionCall { key, args: Arc::new(args), ..ActionCall::default() };
                    self.hook_step(fired, step, call, ScriptContext { needs_delivery, ..context }).await
                }
                Err(why) => Err(format!("cannot build the arguments of `{}`: {why}", step.text)),
            };

            match result {
                Ok(text) => messages.push(text),
                // The verbs after it do not depend on it, so they still run.
                Err(why) if only_reports => failures.push(format!("{}: {why}", step.action)),
                // The node that has failed often fails a query too, and the page must still go out.
                Err(why) if !hook.is_about_progress() && !self.plan.scripts.contains_key(&step.action) => {
                    stop = Some(why)
                }
                Err(why) => return HookEnd::Stopped(why),
            }
        }

        messages.retain(|text| !text.is_empty());
        if let Some(why) = stop {
            HookEnd::Stopped([vec![why], failures].concat().join("; "))
        } else if failures.is_empty() {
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

    /// Runs one step of a hook, with its timeout and its retries. Returns its message, or why it has failed.
    async fn hook_step(
        &self,
        fired: FiredHook,
        step: &UndoStep,
        call: ActionCall,
        context: ScriptContext<'_>,
    ) -> Result<String, String> {
        let mut limits = step.limits();
        limits.timeout.get_or_insert(step.timeout);
        let context = ScriptContext { retries: limits.retry.map(|retry| retry.times), ..context };
        let waiting = |reason: Reason, _| self.send(Input::HookWaiting(fired, reason.to_string()));
        let result =
            async { self.run_single(step, &self.single(step, call, 1, context)?, limits, &waiting).await };

        let with_output =
            |failure: Failure| match failure.output.lines().rfind(|line| !line.trim().is_empty()) {
                Some(line) if !failure.message.contains(line.trim()) => {
                    format!("{}; {}", failure.message, line.trim())
                }
                _ => failure.message.clone(),
            };
        match result.await.map_err(with_output)? {
            Value::Text(text) if self.plan.scripts.contains_key(&step.action) => Ok(text),
            _ => Ok(String::new()),
        }
    }
}
