//! Creates the hooks of a plan: one for the run, a stage or all steps, and one for each lane of a node.

use std::collections::HashSet;

use dsl::program::{self, HookSubject};
use dsl::value::Value;

use super::policies::Policies;
use super::{Frame, PlanDraft};
use crate::plan::effects::{Certainty, HostChange, HostEffects};
use crate::plan::placeholders::{mark, unmarked};
use crate::plan::{Plan, PlanHook, ScopeId, Step};

pub(super) fn pass(draft: &mut PlanDraft<'_>) {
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
                let downloads = download_lanes(&draft.plan);
                for id in draft.plan.scope_ids().filter(|id| !downloads.contains(id)) {
                    if let Some(node) = draft.plan.node_of(id).map(str::to_string) {
                        add(draft, hook, Some(id), Some(node));
                    }
                }
            }
        }
    }
}

/// Returns the lanes that only download what a later lane of their node installs. The work on that node has not begun.
fn download_lanes(plan: &Plan) -> HashSet<ScopeId> {
    let mut downloads = HashSet::new();
    let mut others = HashSet::new();
    let mut changed_later = HashSet::new();
    for step in plan.steps.iter().rev().filter(|step| step.can_change()) {
        for (lane, node) in plan.around(step.scope).filter_map(|id| Some((id, plan.node_of(id)?))) {
            if !only_downloads(step) {
                others.insert(lane);
                changed_later.insert(node);
            } else if changed_later.contains(node) {
                downloads.insert(lane);
            }
        }
    }
    &downloads - &others
}

fn only_downloads(step: &Step) -> bool {
    let effects = HostEffects::of(step, None);
    let is_users = effects.does(HostChange::Download) == Certainty::Yes
        && effects.only(&[HostChange::Download, HostChange::Repositories]);
    step.only_downloads() || is_users
}

fn add<'p>(draft: &mut PlanDraft<'p>, hook: &'p program::Hook, scope: Option<ScopeId>, node: Option<String>) {
    let mut locals: Vec<Value> = program::Hook::NAMES.iter().map(|name| Value::Text(mark(name))).collect();
    if let Some(node) = &node {
        locals[0] = Value::Node(node.clone());
    }
    locals.resize(hook.slots as usize, Value::None);
    let frame = Frame { locals, here: node, has_no_points: true, ..Frame::default() };
    let steps = draft.flatten(&hook.body, &frame, 0);
    if let Some(mut steps) = draft.keep(steps).filter(|steps| !steps.is_empty()) {
        draft.add_limits(&hook.body, &frame, &Policies::default(), &mut steps.iter_mut());
        steps.iter_mut().for_each(|step| step.text = unmarked(&step.text));
        let text = hook.text.clone();
        draft.plan.hooks.push(PlanHook { on: hook.on, when: hook.when, scope, text, steps });
    }
}
