//! Finds the scripts that fail before their first request. Until then a script depends only on its variables, so it is tried
//! with the real inventory. The rehearsal's model has other facts, and some plans have no rehearsal.

use std::collections::HashSet;

use dsl::program::{HookEvent, HookSubject};
use engine::plan::{Plan, PlanHook, ScopeId, StepId, fill};

use super::script_context::{ScriptContext, Variables, stage};
use crate::script::{self, Placeholders, ScriptSource, masked};
use crate::session::Session;

/// How many of its events a hook is tried with. A plan can have many thousands of steps.
const MAX_EVENTS: usize = 200;

/// A script that fails whenever the run reaches a step.
pub struct BrokenScript {
    /// The step that is the script, or that fires its hook.
    pub step: StepId,
    /// The name of the script's action.
    pub action: String,
    /// The error, with its file and line.
    pub error: String,
}

/// Returns the first failure of each script in the steps, and in the hooks of a run without failures.
pub fn broken_scripts(plan: &Plan, session: &Session) -> Vec<BrokenScript> {
    let mut found: Vec<BrokenScript> = Vec::new();
    let mut try_script = |step, action: &str, args: &Variables, context: ScriptContext, unknown: &[&str]| {
        let Some(source) = ScriptSource::of(plan, action) else { return };
        if found.iter().any(|broken| broken.action == action) {
            return;
        }
        let mut placeholders = Placeholders::default();
        let values = context.values(plan, session, args).into_iter();
        let variables: Variables = values.map(|(name, value)| (name, placeholders.put(value))).collect();

        // The run has no ID yet.
        let run = source.text.contains("run.id").then_some("run");
        let unknown = Vec::from_iter(unknown.iter().copied().chain(["attempt"]).chain(run));
        if let Some(error) = script::certain_error(&source, &variables, &unknown) {
            found.push(BrokenScript { step, action: action.to_string(), error: masked(&error) });
        }
    };

    // The steps that are certain to run come first.
    let mut steps = Vec::from_iter(plan.ids().filter(|id| plan.step(*id).work.is_wanted()));
    steps.sort_by_key(|id| plan.step(*id).maybe);
    for id in &steps {
        let step = plan.step(*id);
        let unknown = Vec::from_iter(step.later.keys().map(String::as_str));
        let context = ScriptContext { step: Some(*id), ..ScriptContext::default() };
        try_script(*id, &step.action, &step.args, context, &unknown);
    }

    for hook in plan.hooks.iter().filter(|hook| matches!(hook.when, HookEvent::Started | HookEvent::Done)) {
        let mut seen = HashSet::new();
        let events = steps.iter().filter_map(|id| Some((*id, event_of(plan, hook, *id)?)));
        let events = events.filter(|(_, context)| seen.insert((context.scope, context.step)));
        for (id, context) in events.take(MAX_EVENTS) {
            let step_text = plan.step(id).text.clone();
            let known = [
                ("node", context.node.unwrap_or("-")),
                ("stage", context.scope.and_then(|scope| stage(plan, scope)).unwrap_or_default()),
                ("step", &*step_text),
            ];
            let unknown: &[&str] = if hook.when == HookEvent::Done { &["reason", "output"] } else { &[] };
            for step in &hook.steps {
                let args: Variables =
                    step.args.iter().map(|(name, value)| (name.clone(), fill(value, &known))).collect();
                try_script(id, &step.action, &args, context, unknown);
            }
        }
    }
    found
}

/// Returns the context in which a hook runs for a step, or for the node, stage or run around it.
fn event_of<'p>(plan: &'p Plan, hook: &'p PlanHook, id: StepId) -> Option<ScriptContext<'p>> {
    let around = plan.step(id).scope;
    let (scope, step, node) = match hook.on {
        HookSubject::Run => (ScopeId(0), None, None),
        HookSubject::Stage => (plan.stage_of(around)?, None, None),
        HookSubject::Node => {
            let lane = plan.around(around).find(|scope| plan.node_of(*scope).is_some())?;
            (lane, None, plan.node_of(lane))
        }
        HookSubject::Step | HookSubject::Attempt => (around, Some(id), plan.subject(id)),
    };
    let context =
        ScriptContext { scope: Some(scope), step, node, event: &hook.text, ..ScriptContext::default() };
    hook.scope.is_none_or(|only| only == scope).then_some(context)
}
