//! Pairs of steps that surround a change, such as `drain` and `uncordon`, or a command that silences alerts and the one that ends
//! the silence. A rollback keeps its restarts and waits inside the same pairs.

use std::collections::HashMap;

use dsl::program::Kind;
use dsl::value::Value;

use super::effective_undo::does_the_same;
use super::{Plan, Step, StepId, service};

/// A step, and the later one that ends its effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair {
    pub(crate) start: StepId,
    pub(crate) end: StepId,
}

/// The pairs of a plan by [`Plan::owner`]. Those without a node have the empty name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pairs(HashMap<String, Vec<Pair>>);

impl Pairs {
    pub(crate) fn of(plan: &Plan) -> Pairs {
        let mut changes: HashMap<&str, Vec<StepId>> = HashMap::new();
        for id in plan.ids().filter(|id| plan.step(*id).can_change()) {
            changes.entry(plan.owner(id).unwrap_or_default()).or_default().push(id);
        }

        let mut all = HashMap::new();
        for (node, steps) in changes {
            let mut pairs: Vec<Pair> = Vec::new();
            for (index, start) in steps.iter().copied().enumerate() {
                if pairs.iter().all(|pair| pair.end != start) {
                    pairs.extend(
                        ends(plan, start, &steps[index + 1..]).into_iter().map(|end| Pair { start, end }),
                    );
                }
            }
            all.insert(node.to_string(), pairs);
        }
        Pairs(all)
    }

    /// Returns the pairs around a step: those of its node, and those of the whole run.
    pub(crate) fn around(&self, plan: &Plan, id: StepId) -> Vec<Pair> {
        let mut pairs = Vec::new();
        for node in plan.owner(id).into_iter().chain([""]) {
            let all = self.0.get(node).into_iter().flatten().copied();
            pairs.extend(all.filter(|pair| pair.start < id && id < pair.end));
        }
        pairs.retain(|pair| !plan.step(id).undo_after.contains(&pair.start));
        pairs
    }
}

/// Returns the later steps that end the effect of a step. Only the `after` of an attachment can have several.
fn ends(plan: &Plan, start: StepId, later: &[StepId]) -> Vec<StepId> {
    let block = |id: StepId| plan.attached_block(plan.step(id).scope);
    let mut later = later.iter().copied();
    if plan.attached_point(start).is_some() {
        let before = block(start).map(|block| block.scope);
        return later.filter(|id| block(*id).is_some_and(|after| after.before == before)).collect();
    }

    // The search is quadratic, so it skips the steps that nothing can end.
    let first = plan.step(start);
    let takes_out = service::kept_out(first).or(service::rotated_out(first)).is_some();
    if !takes_out && !has_target(first) && first.undo.steps().len() != 1 {
        return Vec::new();
    }
    Vec::from_iter(later.find(|id| is_end(plan, start, *id)))
}

fn is_end(plan: &Plan, start: StepId, end: StepId) -> bool {
    let (first, last) = (plan.step(start), plan.step(end));
    if let Some(node) = service::kept_out(first) {
        return service::returned(last) == Some(node);
    }
    if let Some(node) = service::rotated_out(first) {
        return service::rotated_in(last) == Some(node);
    }
    if first.action != last.action || first.node != last.node || first.args == last.args {
        return false;
    }

    if first.kind == Kind::Command {
        let [undo] = first.undo.steps() else { return false };
        let is_similar = undo.action == first.action && program(first) == program(last);
        return does_the_same(undo, last) || (is_similar && surround_drain(plan, start, end));
    }

    // The same service, label or field is set twice.
    let is_same = |name: &str| first.args.get(name) == last.args.get(name);
    has_target(first) && ["name", "key", "of", "namespace"].into_iter().all(is_same)
}

fn has_target(step: &Step) -> bool {
    step.args.contains_key("running") || step.args.contains_key("key")
}

/// Returns the script of a step, or the first word of its command line.
fn program(step: &Step) -> Option<String> {
    let line = step.args.values().next().map(Value::to_string)?;
    line.split_whitespace().next().map(str::to_string)
}

fn surround_drain(plan: &Plan, start: StepId, end: StepId) -> bool {
    let between = &plan.steps[start.0 as usize..end.0 as usize];
    plan.lane_or_stage(start) == plan.lane_or_stage(end)
        && between.iter().any(|step| service::kept_out(step).is_some())
        && between.iter().any(|step| service::returned(step).is_some())
}
