//! The procedure of a plan: every step that will run, by stage and version. Nodes with the same steps share a line. Equal steps
//! are never merged, because a reviewer judges their order.

use dsl::value::Version;
use engine::checkpoint_schedule::each_around;
use engine::plan::{self, Plan, ScopeId, ScopeKind, StepId};
use engine::version_skew::versioned;
use indexmap::{IndexMap, IndexSet};
use operations::plan::review::PlanReview;
use operations::wording::count;

use super::node_kinds::{NodeSet, kind_of, text_of};
use super::stages::{row_name, version_of};

/// Up to this many lines for an `each`, only adjacent nodes are merged, so the lines keep the order of the nodes.
const ORDERED_LINES: usize = 7;

/// The limit for an `each` whose steps differ on every node.
const MOST_LINES: usize = 20;

/// A stage, or its part for one version.
pub(super) struct ProcedurePhase {
    pub(super) name: String,
    pub(super) items: Vec<ProcedureItem>,
}

/// A line of a phase, with the lines below it. They are not escaped.
pub(super) struct ProcedureItem {
    pub(super) text: String,
    pub(super) below: Vec<String>,
}

/// Returns the phases in the order of the plan.
pub(super) fn phases(review: &PlanReview) -> Vec<ProcedurePhase> {
    let plan = &*review.plan;
    let steps: Vec<StepId> = plan.ids().filter(|id| plan.step(*id).work.is_wanted()).collect();
    let stage_orders = plan::stage_orders(plan);

    let mut phases = Vec::new();
    for of_phase in steps.chunk_by(|a, b| phase_of(plan, *a) == phase_of(plan, *b)) {
        let (stage, version) = phase_of(plan, of_phase[0]);
        let mut name = row_name(plan, stage);
        if let Some(version) = version {
            name += &format!(" {version}");
        }
        name.extend(stage_orders.get(&stage).cloned());

        let mut items = Vec::new();
        for block in of_phase.chunk_by(|a, b| each_around(plan, *a) == each_around(plan, *b)) {
            match each_around(plan, block[0]) {
                Some(each) => items.extend(items_of_each(review, each, block)),
                None => items.push(ProcedureItem { text: sequence(plan, block, ""), below: Vec::new() }),
            }
        }
        phases.push(ProcedurePhase { name, items });
    }
    phases
}

/// Returns the stage of a step, and the version of a lane around its node's lane.
fn phase_of(plan: &Plan, id: StepId) -> (ScopeId, Option<&str>) {
    let scope = each_around(plan, id).unwrap_or(plan.step(id).scope);
    (plan.stage_of(scope).unwrap_or_default(), plan.around(scope).find_map(|outer| version_of(plan, outer)))
}

/// Describes the steps of an `each`, with the order of each kind of node.
fn items_of_each(review: &PlanReview, each: ScopeId, steps: &[StepId]) -> Vec<ProcedureItem> {
    let plan = &*review.plan;
    // Nobody reviews the order of downloads and checks.
    let order_matters = steps.iter().any(|id| plan.step(*id).changes() && !plan.step(*id).only_downloads());

    let mut kinds: IndexMap<Option<&str>, Vec<(&str, String)>> = IndexMap::new();
    for lane in steps.chunk_by(|a, b| plan.owner(*a) == plan.owner(*b)) {
        let node = plan.owner(lane[0]).unwrap_or_default();
        let kind = review.session.inventory.nodes.get(node).filter(|_| order_matters).map(kind_of);
        kinds.entry(kind).or_default().push((node, sequence(plan, lane, node)));
    }

    let mut items = Vec::new();
    for lanes in kinds.values() {
        let lines = merge_equal_nodes(review, lanes);
        let nodes = NodeSet { nodes: lanes.iter().map(|(node, _)| *node).collect() };
        match nodes.order(plan, each).filter(|_| order_matters) {
            Some(order) => items.push(ProcedureItem { text: order, below: lines }),
            None => items.extend(lines.into_iter().map(|text| ProcedureItem { text, below: Vec::new() })),
        }
    }
    items
}

/// Returns a line for each group of nodes with the same sequence of steps.
fn merge_equal_nodes(review: &PlanReview, lanes: &[(&str, String)]) -> Vec<String> {
    let adjacent: Vec<&[(&str, String)]> = lanes.chunk_by(|a, b| a.1 == b.1).collect();
    let mut groups: IndexMap<(usize, &str), IndexSet<&str>> = IndexMap::new();
    for (index, equal) in adjacent.iter().enumerate() {
        let position = if adjacent.len() <= ORDERED_LINES { index } else { 0 };
        groups
            .entry((position, equal[0].1.as_str()))
            .or_default()
            .extend(equal.iter().map(|(node, _)| *node));
    }

    let omitted: usize = groups.values().skip(MOST_LINES).map(IndexSet::len).sum();
    let mut lines = Vec::new();
    for ((_, steps), nodes) in groups.into_iter().take(MOST_LINES) {
        lines.push(format!("{}: {steps}", NodeSet { nodes }.names(review)));
    }
    if omitted > 0 {
        lines.push(format!("{} with different steps; `--steps` lists them", count(omitted, "more node")));
    }
    lines
}

/// Lists steps. `node` is that of their lane, or empty.
fn sequence(plan: &Plan, steps: &[StepId], node: &str) -> String {
    Vec::from_iter(steps.iter().map(|id| describe(plan, *id, node))).join("; ")
}

/// Returns a step with its conditions, and the Kubernetes version that it installs: `kubeadm upgrade apply to=v1.37.4 (on cp1)`.
fn describe(plan: &Plan, id: StepId, node: &str) -> String {
    let step = plan.step(id);
    let mut text = text_of(step, node);
    for argument in step.text.strip_prefix(&step.short_text()).unwrap_or_default().split(' ') {
        let value = argument.split_once('=').map_or("", |(_, value)| value);
        if versioned(step).next().is_some() && value.parse::<Version>().is_ok() {
            text += &format!(" {argument}");
        }
    }

    let mut notes = Vec::new();
    if let Some(other) = plan.subject(id).filter(|other| *other != node) {
        notes.push(format!("on {other}"));
    }
    let is_parallel = plan.around(step.scope).any(|scope| plan.scope(scope).kind == ScopeKind::Parallel);
    if is_parallel && !step.only_downloads() {
        notes.push("in parallel".to_string());
    }
    if step.maybe {
        notes.push("if needed".to_string());
    }
    if notes.is_empty() { text } else { format!("{text} ({})", notes.join(", ")) }
}
