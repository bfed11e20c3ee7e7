//! The names of the stages and steps of a plan in messages.

use engine::plan::{Plan, ScopeId, ScopeKind, StepId};

/// Returns the name of a stage, or `None` if the scope is not a stage.
pub fn stage(plan: &Plan, scope: ScopeId) -> Option<&str> {
    if let ScopeKind::Stage(name) = &plan.scope(scope).kind { Some(name) } else { None }
}

/// Returns the text of a step, after its node if it has one. The result is not escaped.
pub fn step_name(plan: &Plan, id: StepId) -> String {
    let step = plan.step(id);
    step.node.as_ref().map_or_else(|| step.text.clone(), |node| format!("{node} {}", step.text))
}
