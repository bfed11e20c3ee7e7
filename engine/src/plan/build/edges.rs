//! Adds the edges of the graph: the order given by the text, and nothing else. There are no edges between
//! lanes, because the scheduler limits how many of them run at once.

use dsl::code;
use petgraph::algo::toposort;

use super::{PlanDraft, plan_error};
use crate::plan::{Plan, ScopeId, ScopeKind, Vertex};

pub(super) fn pass(draft: &mut PlanDraft<'_>) {
    connect_blocks(&mut draft.plan);
    connect_stages(draft);
    refuse_cycle(draft);
}

/// Connects the steps and scopes inside each stage.
fn connect_blocks(plan: &mut Plan) {
    for (id, children) in plan.scope_ids().zip(plan.children()).skip(1) {
        let (open, close) = (plan.scope(id).open, plan.scope(id).close);
        let in_order = !matches!(plan.scope(id).kind, ScopeKind::Each(_) | ScopeKind::Parallel);
        let is_empty = children.is_empty();
        let mut last = open;
        for child in children {
            let (first, end) = match child {
                Vertex::Step(id) => (plan.step(id).vertex, plan.step(id).vertex),
                Vertex::Open(id) | Vertex::Close(id) => (plan.scope(id).open, plan.scope(id).close),
            };
            plan.graph.add_edge(last, first, ());
            if in_order {
                last = end;
            } else {
                plan.graph.add_edge(end, close, ());
            }
        }
        if in_order || is_empty {
            plan.graph.add_edge(last, close, ());
        }
    }
}

/// Connects each stage with those that it waits for, and with the start and the end of the playbook.
fn connect_stages(draft: &mut PlanDraft<'_>) {
    let plan = &mut draft.plan;
    let (open, close) = (plan.scope(ScopeId(0)).open, plan.scope(ScopeId(0)).close);
    for (stage, id) in draft.program.stages.iter().zip(&draft.stages) {
        let first = plan.scope(*id).open;
        if stage.after.is_empty() {
            plan.graph.add_edge(open, first, ());
        }
        for before in &stage.after {
            let last = plan.scope(draft.stages[before.0 as usize]).close;
            plan.graph.add_edge(last, first, ());
        }
    }
    for id in &draft.stages {
        let last = plan.scope(*id).close;
        if plan.graph.neighbors(last).next().is_none() {
            plan.graph.add_edge(last, close, ());
        }
    }
    if draft.stages.is_empty() {
        plan.graph.add_edge(open, close, ());
    }
}

fn refuse_cycle(draft: &mut PlanDraft<'_>) {
    let plan = &draft.plan;
    // A cycle needs a stage that waits for a later one.
    let mut stages = (0..).zip(&draft.program.stages);
    if stages.all(|(id, stage)| stage.after.iter().all(|before| before.0 < id)) {
        return;
    }
    // `check` finds most cycles earlier and has a better message for them. `toposort` is iterative, so it cannot
    // overflow the stack. A plan may be 100,000 steps deep.
    if let Err(cycle) = toposort(&plan.graph, None) {
        let name = match plan.graph[cycle.node_id()] {
            Vertex::Step(id) => &plan.step(id).key,
            Vertex::Open(id) | Vertex::Close(id) => &plan.scope(id).key,
        };
        let text = format!("`{name}` waits for itself");
        draft.find(plan_error(
            code::K0604,
            None,
            text,
            "",
            &["check the stages' `after` clauses for a cycle"],
        ));
    }
}
