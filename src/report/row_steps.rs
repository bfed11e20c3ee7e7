//! Divides a plan into the parts that get one row on a terminal: lanes, pools and stages. This depends only on the form of the plan,
//! so that it works for every playbook.

use std::collections::{HashMap, HashSet};

use dsl::program::VerbKind;
use engine::inventory::Inventory;
use engine::plan::{Plan, ScopeId, ScopeKind, Step, StepId};
use engine::scheduler::RunState;
use indexmap::IndexMap;
use operations::one_line;
use operations::plan::names;

use crate::layout::width_of;

/// If a stage works on more workers than this, each pool gets one row.
const MOST_ROWS_OF_WORKERS: usize = 8;

/// The name for the steps outside of all stages.
const NO_STAGE: &str = "run";

/// The content of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowContent {
    /// The steps of one lane, which usually belongs to a node.
    Lane,
    /// The lanes of the workers of one pool.
    Pool,
    /// The other steps of a stage.
    Stage,
}

/// The steps that share a row.
#[derive(Debug)]
pub(crate) struct RowPart {
    pub(crate) form: RowContent,
    /// The node, the pool or the stage. It is escaped.
    pub(crate) name: String,
    /// The part has ended when these scopes have.
    pub(crate) scopes: Vec<ScopeId>,
    pub(crate) steps: Vec<StepId>,
    /// Whether other parts lie within it. Their rows then stand for it, and it only reports its own work.
    pub(crate) encloses: bool,
}

/// The parts of a plan. Each step belongs to one of them.
#[derive(Debug)]
pub(crate) struct ProgressParts {
    pub(crate) all: Vec<RowPart>,
    /// The width of the longest name.
    pub(crate) longest_name: usize,
    /// The index of the part of each step.
    of_steps: Vec<usize>,
    /// The index of the part that each scope ends.
    of_scopes: HashMap<ScopeId, usize>,
}

impl ProgressParts {
    /// Divides a plan into its parts. A step belongs to the part of its pool, or else of its lane, or else of its stage.
    pub(crate) fn of(plan: &Plan, inventory: &Inventory) -> ProgressParts {
        // Downloads and the checks of kup are alike on all nodes, so their lanes get no rows.
        let with_work = plan.steps.iter().filter(|step| is_own_work(step) && !step.only_downloads());
        let lanes: HashSet<ScopeId> =
            with_work.filter_map(|step| lanes_around(plan, step.scope).next()).collect();
        let pools = pools_of_lanes(plan, inventory, &lanes);

        // Steps with the same key share a part. The key is the stage and the name of a pool, or else only a scope.
        let mut parts: IndexMap<(ScopeId, &str), RowPart> = IndexMap::new();
        let mut of_steps = Vec::new();
        let mut of_scopes: HashMap<ScopeId, usize> = HashMap::new();
        for id in plan.ids() {
            let stage = plan.stage_of(plan.step(id).scope);
            let lane = lanes_around(plan, plan.step(id).scope).find(|lane| lanes.contains(lane));
            let scope = lane.or(stage).unwrap_or_default();
            let (form, key) = match pools.get(&scope) {
                Some(pool) => (RowContent::Pool, (stage.unwrap_or_default(), pool.as_str())),
                None if lane.is_some() => (RowContent::Lane, (scope, "")),
                None => (RowContent::Stage, (scope, "")),
            };

            // The first step with a key creates its part.
            let entry = parts.entry(key);
            let index = entry.index();
            let part = entry.or_insert_with(|| {
                let name = if form == RowContent::Pool { key.1 } else { name_of(plan, scope) };
                RowPart { form, name: one_line(name), scopes: Vec::new(), steps: Vec::new(), encloses: false }
            });
            if of_scopes.insert(scope, index).is_none() {
                part.scopes.push(scope);
            }
            part.steps.push(id);
            of_steps.push(index);
        }

        // Mark the parts that have the lane of another part within them.
        let mut all: Vec<RowPart> = parts.into_values().collect();
        for lane in &lanes {
            for outer in plan.around(*lane).skip(1) {
                if let Some(index) = of_scopes.get(&outer) {
                    all[*index].encloses = true;
                }
            }
        }

        let with_rows = all.iter().filter(|part| part.has_row(plan));
        let longest_name = with_rows.map(|part| width_of(&part.name)).max().unwrap_or(0);
        ProgressParts { all, longest_name, of_steps, of_scopes }
    }

    /// Returns the index of the part of a step.
    pub(crate) fn of_step(&self, id: StepId) -> usize {
        self.of_steps[id.0 as usize]
    }

    /// Returns the index of the part that a scope can end.
    pub(crate) fn of_scope(&self, id: ScopeId) -> Option<usize> {
        self.of_scopes.get(&id).copied()
    }

    /// Returns the name for a row about one step: its node, or else its part.
    pub(crate) fn name_for(&self, plan: &Plan, id: StepId) -> String {
        plan.subject(id).map_or_else(|| self.all[self.of_step(id)].name.clone(), one_line)
    }
}

impl RowPart {
    /// Returns whether it gets a row. A stage that only waits between its lanes gets none.
    fn has_row(&self, plan: &Plan) -> bool {
        !self.encloses || self.steps.iter().any(|id| is_own_work(plan.step(*id)))
    }

    /// Returns the number of its lanes that have ended with their node.
    pub(crate) fn done(&self, plan: &Plan, state: &RunState) -> usize {
        self.scopes.iter().filter(|scope| is_done(plan, state, **scope)).count()
    }
}

/// Returns whether a scope has ended, and its node was neither left out nor lost.
pub(crate) fn is_done(plan: &Plan, state: &RunState, scope: ScopeId) -> bool {
    state.scope(scope).closed && plan.node_of(scope).is_none_or(|node| state.exceptions.of(node).is_none())
}

/// Returns whether a step changes something, or reads something for the user.
pub(super) fn is_own_work(step: &Step) -> bool {
    step.can_change() || step.kind == VerbKind::Query
}

/// Returns the outermost lane of a node around a scope, and then the outermost lane of another value.
fn lanes_around(plan: &Plan, scope: ScopeId) -> impl Iterator<Item = ScopeId> {
    let of_node = plan.around(scope).filter(|id| plan.node_of(*id).is_some()).last();
    let of_value =
        plan.around(scope).filter(|id| plan.each_of(*id).is_some() && plan.node_of(*id).is_none()).last();
    of_node.into_iter().chain(of_value)
}

/// Returns the pool of each lane that shares its row.
fn pools_of_lanes(plan: &Plan, inventory: &Inventory, lanes: &HashSet<ScopeId>) -> HashMap<ScopeId, String> {
    let mut of_stages: HashMap<Option<ScopeId>, Vec<(ScopeId, String)>> = HashMap::new();
    for lane in lanes {
        if let Some(node) = plan.node_of(*lane).and_then(|name| inventory.nodes.get(name))
            && !node.control_plane
            && !node.etcd
        {
            let pool = if inventory.cluster.is_empty() { "hosts".to_string() } else { node.batch_pool() };
            of_stages.entry(plan.stage_of(*lane)).or_default().push((*lane, pool));
        }
    }
    of_stages.into_values().filter(|workers| workers.len() > MOST_ROWS_OF_WORKERS).flatten().collect()
}

fn name_of(plan: &Plan, scope: ScopeId) -> &str {
    match &plan.scope(scope).kind {
        ScopeKind::Lane { of, .. } => of,
        _ => names::stage(plan, scope).unwrap_or(NO_STAGE),
    }
}
