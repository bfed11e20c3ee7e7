//! Creates the hooks of a plan: one for the run, a stage or all steps, and one for each lane of a node.

use dsl::program::{self, HookSubject};
use dsl::value::Value;

use super::{Draft, Frame};
use crate::plan::placeholders::{mark, unmarked};
use crate::plan::{Hook, ScopeId};

pub(super) fn pass(draft: &mut Draft<'_>) {
    let program = draft.program;
    for hook in &program.hooks {
        match hook.on {
            HookSubject::Run => add(draft, hook, Some(ScopeId(0)), None),
            HookSubject::Stage => {
                let scope = hook.stage.map(|stage| draft.stages[stage.0 as usize]);
                add(draft, hook, scope, None);
            }
            HookSubject::Step | HookSubject::Attempt => add(draft, hook, None, None),
            HookSubject::Node => {
                for id in draft.plan.scope_ids() {
                    if let Some(node) = draft.plan.node_of(id).map(str::to_string) {
                        add(draft, hook, Some(id), Some(node));
                    }
                }
            }
        }
    }
}

fn add(draft: &mut Draft<'_>, hook: &program::Hook, scope: Option<ScopeId>, node: Option<String>) {
    let mut locals: Vec<Value> = program::Hook::NAMES.iter().map(|name| Value::Text(mark(name))).collect();
    if let Some(node) = &node {
        locals[0] = Value::Node(node.clone());
    }
    locals.resize(hook.slots as usize, Value::None);
    let frame = Frame { locals, here: node, has_no_points: true, ..Frame::default() };
    let steps = draft.flatten(&hook.body, &frame, 0);
    if let Some(mut steps) = draft.keep(steps).filter(|steps| !steps.is_empty()) {
        steps.iter_mut().for_each(|step| step.text = unmarked(&step.text));
        let text = hook.text.clone();
        draft.plan.hooks.push(Hook { on: hook.on, when: hook.when, scope, text, steps });
    }
}
