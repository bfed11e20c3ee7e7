//! The stages of a plan for its summary: one row for each, with its nodes, their order and its duration.

use std::path::Path;

use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::plan::{Gate, Lanes, Plan, ScopeId, ScopeKind, Step, StepId};
use indexmap::{IndexMap, IndexSet};
use operations::one_line;
use operations::plan::checks::canary;
use operations::plan::names;
use operations::wording::{count, snapshot_place};

use super::node_kinds::{MOST_UPDATES, os_updates, text_of};
use super::summary::{PlanDepth, with_names};
use super::{PlanView, safeguards};
use crate::layout::width_of;
use crate::style::{BOLD, DIM, RESET};

/// How many stages the summary has.
const MOST_STAGES: usize = 6;

/// Nodes are counted if their names need more columns than this.
const WIDEST_NAMES: usize = 30;

/// The columns of a row that are not for its name or its text: the indent, two gaps and the duration.
const OTHER_COLUMNS: usize = 15;

/// The changes of a stage, or of one version in a stage that has several.
#[derive(Default)]
struct StageChanges<'p> {
    /// The nodes with a lane, by their role.
    roles: IndexMap<&'static str, NodesInLanes<'p>>,
    /// The steps that the row names.
    steps: Vec<StepId>,
}

/// Nodes of one role that go through some `each` blocks.
#[derive(Default)]
struct NodesInLanes<'p> {
    nodes: IndexSet<&'p str>,
    eaches: IndexSet<ScopeId>,
}

impl PlanView<'_> {
    /// Returns the table of the stages that change something. It is empty if there are none.
    pub(super) fn stage_table(&self, depth: PlanDepth) -> String {
        // Downloads and kup's own files only get rows if the plan changes nothing else.
        let mut all = self.changes(is_major);
        if all.is_empty() {
            all = self.changes(Step::changes);
        }
        if all.is_empty() {
            return String::new();
        }

        let plan = &self.review.plan;
        // If there are too many stages, the last row only names the rest.
        let shown =
            if all.len() > MOST_STAGES && depth < PlanDepth::Details { MOST_STAGES - 1 } else { all.len() };
        let names: Vec<String> = all.keys().map(|scope| row_name(plan, *scope)).collect();
        let (names, others) = names.split_at(shown);
        let widest = names.iter().map(|name| width_of(name)).max().unwrap_or(0);

        let mut rows = Vec::new();
        for ((scope, changes), name) in all.iter().zip(names) {
            let text = self.describe(name, changes, depth, widest + OTHER_COLUMNS);
            rows.push([format!("{BOLD}{name}{RESET}"), text, self.time_of(*scope)]);
        }
        let mut table = self.layout.table("  ", &rows, 1);

        if !others.is_empty() {
            table += &format!("\n  {}", with_names(self.layout, 2, "then ", others, 1));
        }
        if let Some(text) = safeguards::canary_load(&self.review.plan) {
            table += &format!("\n{}", self.layout.wrap("  ", text));
        }
        for line in os_updates(plan, if depth >= PlanDepth::Details { MOST_UPDATES } else { 2 }) {
            table += &format!("\n{}", self.layout.wrap("  ", &one_line(&line)));
        }
        table
    }

    /// Collects the steps that `is_meant` selects, for the rows of the table. A row is a stage, or one version if the stage has a
    /// lane for each of several versions.
    fn changes(&self, is_meant: fn(&Step) -> bool) -> IndexMap<ScopeId, StageChanges<'_>> {
        let plan = &*self.review.plan;
        let inventory = &self.review.session.inventory;
        let is_upgrade = self.upgrade().is_some();

        let mut all: IndexMap<ScopeId, StageChanges<'_>> = IndexMap::new();
        for id in plan.ids().filter(|id| is_meant(plan.step(*id))) {
            let step = plan.step(id);
            let version = plan.around(step.scope).find(|scope| version_of(plan, *scope).is_some());
            let Some(scope) = version.or_else(|| plan.stage_of(step.scope)) else { continue };
            let changes = all.entry(scope).or_default();

            // Count the node under its role, and note the `each` that gives its order.
            let lane = plan.around(step.scope).find(|scope| plan.node_of(*scope).is_some());
            let node = plan.lane_node(step.scope).and_then(|name| inventory.nodes.get(name));
            if let Some(node) = node {
                let role = changes.roles.entry(role_of(inventory, node)).or_default();
                role.nodes.insert(node.name.as_str());
                role.eaches.extend(lane.and_then(|lane| plan.each_of(lane)));
            }

            // The heading says what an upgrade does with each node, so the row only names the other steps.
            let is_in_heading = node.is_some() && is_upgrade && !step.is_custom() && !plan.is_attached(id);
            if !is_in_heading {
                changes.steps.push(id);
            }
        }
        all
    }

    /// Returns the nodes with their order, and below them the steps. The rest of the row needs `taken` columns.
    fn describe(&self, name: &str, changes: &StageChanges<'_>, depth: PlanDepth, taken: usize) -> String {
        let plan = &self.review.plan;
        let mut roles = Vec::new();
        for (role, nodes) in &changes.roles {
            let is_in_name = name == format!("{role}s") || *role == format!("{name} node");
            roles.push(nodes.describe(plan, if is_in_name { "node" } else { role }));
        }
        let roles = one_line(&roles.join("; "));
        let steps = self.named(
            depth,
            taken,
            "",
            &common_sequence(plan, &changes.steps, &self.review.session.playbook_dir),
            1,
        );

        match (roles.is_empty(), steps.is_empty()) {
            (true, _) => steps,
            (false, true) => roles,
            (false, false) => format!("{roles}\n{DIM}{steps}{RESET}"),
        }
    }

    /// Returns the duration of a stage, if it takes a minute or more.
    fn time_of(&self, scope: ScopeId) -> String {
        let name = names::stage(&self.review.plan, scope);
        let mut stages = self.review.forecast.times.iter().flat_map(|times| &times.stages);
        match stages.find(|stage| Some(stage.name.as_str()) == name) {
            Some(stage) if stage.takes.time >= 60_000 => format!("{DIM}{}{RESET}", stage.takes.text()),
            Some(_) | None => String::new(),
        }
    }
}

impl NodesInLanes<'_> {
    /// Returns for example `5 workers: w1 first, then one at a time`.
    fn describe(&self, plan: &Plan, role: &str) -> String {
        let names = Vec::from_iter(self.nodes.iter().copied()).join(", ");
        if self.nodes.len() == 1 {
            return names;
        }
        let is_short = self.nodes.len() <= 3 && names.len() <= WIDEST_NAMES;
        let nodes = if is_short { names } else { count(self.nodes.len(), role) };

        // The pace is that of the largest batch, and the order begins as in the first `each` with canaries among these nodes.
        let mut order = Vec::new();
        let mut most_at_once = 1;
        for id in &self.eaches {
            let Some(each) = plan.lanes(*id) else { continue };
            most_at_once = most_at_once.max(self.most_at_once(plan, each));
            if order.is_empty() {
                order = self.beginning(plan, *id, each);
            }
        }

        // The names show which node goes first.
        if is_short && most_at_once == 1 && order.len() == 1 {
            order.clear();
        }

        let then = if order.is_empty() { "" } else { "then " };
        let pace = if most_at_once == 1 { "one".to_string() } else { format!("up to {most_at_once}") };
        order.push(format!("{then}{pace} at a time"));
        format!("{nodes}: {}", order.join(", "))
    }

    /// Returns an upper bound for how many of these nodes an `each` takes together.
    fn most_at_once(&self, plan: &Plan, each: &Lanes) -> usize {
        let largest = |sizes: &[usize]| sizes.iter().copied().max().unwrap_or(1);
        let nodes_in = |lanes: &[ScopeId]| {
            lanes
                .iter()
                .filter_map(|lane| plan.node_of(*lane))
                .filter(|node| self.nodes.contains(node))
                .count()
        };
        let waiting = |lanes: &[ScopeId], sizes: &[usize]| nodes_in(lanes).saturating_sub(largest(sizes));

        // Pools share no lanes, but groups can.
        let in_pools: usize = each.pools.all.iter().map(|pool| waiting(&pool.lanes, &pool.batches)).sum();
        let in_group = each.pools.groups.iter().map(|group| waiting(&group.lanes, &group.batches)).max();
        let nodes = each.lanes.len().min(self.nodes.len());
        largest(&each.batches).min(nodes.saturating_sub(in_pools.max(in_group.unwrap_or(0))))
    }

    /// Returns the canaries of an `each`, and what the other nodes wait for.
    fn beginning(&self, plan: &Plan, id: ScopeId, each: &Lanes) -> Vec<String> {
        let mut canaries: Vec<&str> =
            canary::expected(plan, each).iter().filter_map(|lane| plan.node_of(*lane)).collect();
        canaries.retain(|node| self.nodes.contains(*node));

        let mut parts = vec![match canaries.as_slice() {
            [] => return Vec::new(),
            // With questions, only the run knows the order.
            [node] if each.questions.is_empty() => format!("{node} first"),
            several => format!("{} first", several.len()),
        }];
        if each.soak > 0 {
            parts.push(format!("a soak of {}", Value::Duration(each.soak)));
        }
        if plan.approvals.contains_key(&Gate::Scope(id)) {
            parts.push("an approval".to_string());
        }
        parts
    }
}

/// Returns whether a step is a change that deserves a row. Downloads and kup's own files do not.
fn is_major(step: &Step) -> bool {
    let changes_cluster = step.touches_cluster() && !step.only_downloads();
    step.changes() && (changes_cluster || step.is_custom() || ClaimName::Snapshot.is_in(&step.ensures))
}

/// Returns the name of a stage, or the version of a lane.
pub(super) fn row_name(plan: &Plan, scope: ScopeId) -> String {
    match version_of(plan, scope) {
        Some(version) => one_line(version),
        None => one_line(&names::stage(plan, scope).unwrap_or_default().replace('_', " ")),
    }
}

/// Returns the version of a scope, if it is a lane for one version of several.
pub(super) fn version_of(plan: &Plan, scope: ScopeId) -> Option<&str> {
    let ScopeKind::Lane { of, is_node: false } = &plan.scope(scope).kind else { return None };
    // The lane of a chart is also named by a version, but it has no nodes.
    let has_nodes = || plan.within(scope).any(|inner| plan.node_of(inner).is_some());
    (of.parse::<Version>().is_ok() && has_nodes()).then_some(of.as_str())
}

/// Returns the noun with which the summary counts a node.
fn role_of(inventory: &Inventory, node: &Node) -> &'static str {
    match node {
        Node { control_plane: true, .. } => "control plane node",
        Node { outside_cluster: true, .. } => "host",
        Node { .. } if inventory.cluster.is_empty() => "host",
        Node { .. } => "worker",
    }
}

/// Returns one list that contains the steps of every node in their order, including repeated steps.
fn common_sequence(plan: &Plan, steps: &[StepId], playbook_dir: &Path) -> Vec<String> {
    let lane_of = |id: &StepId| plan.outer_lane(plan.step(*id).scope);
    let mut all = Vec::new();

    // Nodes share their steps within a round. It ends at a step outside the lanes, or when a node comes again.
    let mut round = Vec::new();
    let mut visited = IndexSet::new();
    for lane in steps.chunk_by(|a, b| lane_of(a) == lane_of(b)) {
        let texts = lane.iter().map(|id| step_text(plan, *id, playbook_dir));
        let node = lane_of(&lane[0]).and_then(|scope| plan.node_of(scope));
        if node.is_none_or(|node| visited.contains(node)) {
            all.append(&mut round);
            visited.clear();
        }
        match node {
            Some(node) => {
                visited.insert(node);
                interleave(&mut round, texts);
            }
            None => all.extend(texts),
        }
    }
    all.append(&mut round);
    all
}

/// Inserts the steps that are missing for `merged` to contain all of `steps` in their order.
fn interleave(merged: &mut Vec<String>, steps: impl Iterator<Item = String>) {
    let mut next = 0;
    let mut missing = Vec::new();
    for step in steps {
        let Some(offset) = merged[next..].iter().position(|known| *known == step) else {
            missing.push(step);
            continue;
        };
        let found = next + offset;
        next = found + missing.len() + 1;
        merged.splice(found..found, missing.drain(..));
    }
    merged.append(&mut missing);
}

/// Returns the short text of a step. A snapshot also has its folder.
fn step_text(plan: &Plan, id: StepId, playbook_dir: &Path) -> String {
    let step = plan.step(id);
    let text = text_of(step, plan.lane_node(step.scope).unwrap_or_default());
    match snapshot_place(step, playbook_dir) {
        Some(folder) => format!("{text} into {folder}"),
        None => text,
    }
}
