//! The plan: a program expanded over an inventory, as a directed acyclic graph (DAG). Every step contains all
//! its values, so running the plan does not need the text of the playbook.
//!
//! The vertices are the steps, and the beginning and end of each scope. `a { b }` becomes
//! `Open(a) -> b -> Close(a)`, so a barrier over 500 lanes needs 500 edges instead of 500 x 500.
//!
//! `build/` has the passes that make a plan, and `expected_work/` those that predict its work. The other files describe a
//! finished plan.

mod approvals_and_windows;
mod attachments;
mod batches;
mod branch;
mod build;
mod digest;
mod drains;
pub mod effects;
mod expected_work;
mod explicit_refusal;
mod flowchart;
mod index;
mod lanes;
mod new_settings;
mod placeholders;
mod point_of_no_return;
mod pool_limits;
mod question;
mod repeated_preparations;
mod result_uses;
pub(crate) mod roles;
pub mod rollback;
mod scope;
mod serialize;
pub mod service;
mod show;
mod spare_places;
mod step;
mod step_pairs;
mod temporary_changes;
mod triggers;
mod undo;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::Range;

use dsl::program::{self, HookEvent, HookSubject, OnFailure, TARGET};
use dsl::span::Span;
use dsl::value::{Value, Version};
use indexmap::IndexMap;
use petgraph::stable_graph::StableDiGraph;
use serde::{Deserialize, Serialize};

use crate::claim::{Claim, ClaimName};
use crate::problem::AcceptedFinding;
use crate::workloads::WorkloadSettings;

pub use self::attachments::{AttachedBlock, IdleLine, OwnValue, PlanAttachment, own_values};
pub use self::batches::batches;
pub use self::branch::Branch;
pub(crate) use self::build::refuse_missing_facts;
pub use self::build::{
    USUAL_ADVICE, build, build_reading, durations, reads_selected_state, template_syntax_error,
    unmatched_attachments,
};
pub use self::digest::{LocalFiles, WrittenPaths, digest, portable_digest};
pub(crate) use self::expected_work::unplanned_steps;
pub use self::expected_work::{ProbeResult, WrappedLane, expect_work};
pub use self::explicit_refusal::KEEPS_EMPTYDIRS;
pub use self::flowchart::flowchart;
pub use self::new_settings::{NewSettings, PlanEdits, PlanPair};
pub use self::placeholders::{fill, fill_line};
pub(crate) use self::pool_limits::LaneLimits;
pub use self::pool_limits::{LaneGroup, LanePool, PoolLimits};
pub(crate) use self::question::eval_with_results;
pub use self::question::{OrderQuestion, parse_result};
pub use self::result_uses::ResultUse;
pub use self::scope::{Lanes, Scope, ScopeKind};
pub use self::show::{at_a_time, legend, names, one_way_reasons, params, show, show_steps, stage_orders};
pub use self::step::{ExpectedWork, ScriptGate, Step, Undo, UndoStep};
pub(crate) use self::step_pairs::{StepPair, StepPairs};
pub use self::triggers::Trigger;
pub use self::undo::{UndoClaims, WrittenLimits};

/// The id of a step: its index in [`Plan::steps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StepId(pub u32);

/// The id of a scope: its index in [`Plan::scopes`]. The default is the playbook.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ScopeId(pub u32);

/// A program expanded over an inventory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Plan {
    /// The title of the playbook.
    pub title: String,
    /// The parameters of the playbook and the settings of its modules, with their values.
    pub params: IndexMap<String, Value>,
    /// The values that the playbook's top-level `let` items have read.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub readings: IndexMap<String, Value>,
    /// Where the value of each parameter comes from, for display. This does not change the plan's digest.
    #[serde(default)]
    pub origins: IndexMap<String, String>,
    /// The steps, in the order of the text and of the lanes.
    pub steps: Vec<Step>,
    /// The scopes. A parent comes before its children, and scope 0 is the playbook.
    pub scopes: Vec<Scope>,
    /// The order of the steps: each vertex waits for its predecessors.
    #[serde(flatten, serialize_with = "serialize::write_graph", deserialize_with = "serialize::read_graph")]
    pub graph: StableDiGraph<Vertex, ()>,
    /// The reaction to a step that failed for good.
    pub on_failure: OnFailure,
    /// The stages that have their own reaction.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stage_handlers: Vec<(ScopeId, OnFailure)>,
    /// The approvals that the run needs, by the gate that waits for them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(serialize_with = "serialize::write_approvals", deserialize_with = "serialize::read_gates")]
    pub approvals: BTreeMap<Gate, String>,
    /// The maintenance window in which the work after each gate may start. It applies only to work that
    /// changes something.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(serialize_with = "serialize::write_windows", deserialize_with = "serialize::read_gates")]
    pub windows: BTreeMap<Gate, String>,
    /// The steps and scopes with `window none` inside a scope with a window.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub without_window: BTreeSet<Gate>,
    /// The source text of the scripts, by the name of their action.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    pub scripts: IndexMap<String, String>,
    /// The file and first line of each script. They do not change the plan's digest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub script_places: BTreeMap<String, String>,
    /// The usual durations of verbs, by name. They do not change the plan's digest.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub takes: BTreeMap<String, UsualDuration>,
    /// The hosts that scripts may connect to, for example `hooks.slack.com` or `prometheus:9090`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The files on the local machine that the steps read.
    #[serde(default, skip_serializing_if = "LocalFiles::is_empty")]
    pub files: LocalFiles,
    /// The hooks of the run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<PlanHook>,
    /// The findings of checks that a person has accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<AcceptedFinding>,
    /// The facts that a preparation ensures and that hold before the run, for example `drained(w1)`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Claim>,
    /// The facts that the calls of tasks ensure or end, by the key of their scope. One step of each task has them too.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub task_claims: BTreeMap<String, Vec<Claim>>,
    /// The attachments of the playbook and of its extensions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attachments: Vec<PlanAttachment>,
    /// The blocks that they have added, in the order of their scopes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub attached: Vec<AttachedBlock>,
    /// The settings for the workloads of the cluster.
    #[serde(rename = "applications")]
    pub workloads: WorkloadSettings,
    /// The forecast at the start of the run. It does not change the plan's digest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub room: Option<crate::workloads::PlannedRoom>,
    /// The number of failed lanes that take no place in the batch of an `each`, where it is not 0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub spare: Vec<(ScopeId, usize)>,
    /// The changes on which other changes depend, in the order of their steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<Trigger>,
    /// The steps under `when X.changed` that are undone after X, except for restarts.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub handlers: BTreeSet<StepId>,
    /// The waits that are their own undo, so that a rollback always repeats them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub repeated_waits: BTreeSet<StepId>,
    /// The places of each `before` block and its `after` block, outside of attachments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub brackets: Vec<(Span, Span)>,
    /// Whether the playbook accepts `first_workers` only because it has canaries.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub implies_first_workers: bool,
    /// The drains for which the playbook itself writes `emptydir=refuse`.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub refusing_drains: BTreeSet<StepId>,
    /// The scripts whose `retry` is written on their step or on the task that calls them. Only these repeat a POST request.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub retried_scripts: BTreeSet<StepId>,
    /// The steps whose output is parsed as the type in [`Step::gives`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub parsed_results: BTreeSet<StepId>,
    /// Whether a sample replaces output that does not fit its type. A rehearsal has no real output.
    #[serde(skip)]
    pub has_sample_results: bool,
    /// The `before` and `after` steps of lanes whose work is done. They run, but do not count as a change of their node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub around_finished_lanes: BTreeSet<StepId>,
    /// The lanes with a `before` or an `after`. They are used while the plan is made, and a stored plan has none.
    #[serde(skip)]
    pub wrapped_lanes: Vec<WrappedLane>,
    /// The blocks whose `batch` is a share from the setting with this name, if the setting `failures` applies. A stored plan has none.
    #[serde(skip)]
    pub eaches_with_batch_setting: Vec<ScopeId>,
    /// Whether the plan depends on a fact that only a login shows. A stored plan says no.
    #[serde(skip)]
    pub reads_host_facts: bool,
    /// The lines of attachments that have no effect. A stored plan has none.
    #[serde(skip)]
    pub idle_lines: Vec<IdleLine>,
    /// The steps whose result only an attachment uses. They are used while the plan is made, and a stored plan has none.
    #[serde(skip)]
    pub results_for_attachments: HashSet<StepId>,
    /// The lanes for which the plan leaves out the steps of an `if` or `else`. Outside of all lanes, this is the playbook. They
    /// are used while the plan is made, and a stored plan has none.
    #[serde(skip)]
    pub shortened: HashSet<ScopeId>,
    /// The `each` sets from which a `where` removed all nodes. They are used while the plan is made, and a
    /// stored plan has none.
    #[serde(skip)]
    pub unmatched: Vec<Span>,
    /// Notes about parts of the playbook that behave differently than they look. A stored plan has none.
    #[serde(skip)]
    pub notes: Vec<(Span, PlanNote)>,
    /// The checks that fail now, but run again after a change that could fix the problem. A stored plan has none.
    #[serde(skip)]
    pub fails_now: BTreeSet<StepId>,
    /// A cache. A stored plan has none.
    #[serde(skip)]
    pub index: index::PlanIndex,
}

/// The usual duration of a verb according to its header, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsualDuration {
    /// The duration without a node, or on a node that is not a control plane node.
    pub usually: u64,
    /// The duration on a control plane node.
    pub on_control_plane: u64,
}

/// A note about the set of an `each` that behaves differently than it looks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlanNote {
    /// The lanes go one at a time whatever `batch` says, since control plane nodes are among them.
    OneAtATime,
    /// All lanes are canaries: nothing is left to go after them.
    OnlyCanaries,
    /// These nodes have no value for the fact by which the set is grouped.
    Ungrouped(Vec<String>),
    /// A list that was read for the plan has no items.
    NothingRead,
}

/// A hook: steps that run when something happens during the run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PlanHook {
    /// The kind of thing that the event is about.
    pub on: HookSubject,
    /// The kind of event.
    pub when: HookEvent,
    /// The scope that the event must be about, or `None` for any scope of this kind.
    pub scope: Option<ScopeId>,
    /// The event for display, for example `stage workers done`.
    pub text: String,
    /// The steps of the hook, in order.
    pub steps: Vec<UndoStep>,
}

impl PlanHook {
    /// Returns whether the hook follows a start or a success, and not a failure or a wait.
    pub fn is_about_progress(&self) -> bool {
        matches!(self.when, HookEvent::Started | HookEvent::Done)
    }
}

/// The step or scope that an approval or a maintenance window holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Gate {
    /// The first attempt of a step.
    Step(StepId),
    /// The first step of a scope. For an `each`, the lanes after its canaries.
    #[serde(alias = "open")]
    Scope(ScopeId),
}

/// A vertex of [`Plan::graph`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Vertex {
    /// A step.
    Step(StepId),
    /// The beginning of a scope.
    Open(ScopeId),
    /// The end of a scope.
    Close(ScopeId),
}

impl Plan {
    /// Returns the step with an id.
    pub fn step(&self, id: StepId) -> &Step {
        &self.steps[id.0 as usize]
    }

    /// Returns the scope with an id.
    pub fn scope(&self, id: ScopeId) -> &Scope {
        &self.scopes[id.0 as usize]
    }

    /// Returns whether a step ensures a fact, such as `deleted(w1)`.
    pub fn ensures(&self, fact: &str) -> bool {
        self.steps.iter().flat_map(|step| &step.ensures).any(|ensured| *ensured == fact)
    }

    /// Returns the nodes in the setting `first_workers`, or `None` if the plan has no such setting.
    pub fn first_workers(&self) -> Option<Vec<&str>> {
        match self.params.get(program::FIRST_WORKERS)? {
            Value::Nodes(nodes) => Some(nodes.iter().map(String::as_str).collect()),
            Value::List(nodes) => {
                let names = nodes
                    .iter()
                    .filter_map(|node| if let Value::Node(name) = node { Some(name) } else { None });
                Some(names.map(String::as_str).collect())
            }
            _ => None,
        }
    }

    /// Returns the version in the parameter `target`.
    pub fn target(&self) -> Option<&Version> {
        if let Some(Value::Version(target)) = self.params.get(TARGET) { Some(target) } else { None }
    }

    /// Returns whether the setting `rollback_window` asks for a rollback window.
    pub fn has_rollback_window(&self) -> bool {
        matches!(self.params.get("rollback_window"), Some(Value::Duration(1..)))
    }

    /// Returns whether the setting `turn_off` contains a word.
    pub fn turns_off(&self, word: &str) -> bool {
        let Some(Value::List(words)) = self.params.get(program::TURN_OFF) else { return false };
        words.iter().any(|other| other.as_text() == Some(word))
    }

    /// Returns the reaction to a failure in a scope: that of its stage, or else that of the playbook.
    pub fn on_failure_in(&self, scope: ScopeId) -> &OnFailure {
        self.stage_handler(scope).map_or(&self.on_failure, |(_, handler)| handler)
    }

    /// Returns the stage around a scope, if a failure there rolls back only this stage.
    pub fn stage_with_rollback(&self, scope: ScopeId) -> Option<ScopeId> {
        self.stage_handler(scope)
            .filter(|(_, handler)| *handler == OnFailure::Rollback)
            .map(|(stage, _)| *stage)
    }

    fn stage_handler(&self, scope: ScopeId) -> Option<&(ScopeId, OnFailure)> {
        let own = self.stage_of(scope)?;
        self.stage_handlers.iter().find(|(stage, _)| *stage == own)
    }

    /// Returns who accepted a finding and why, or `None` if it was not accepted.
    pub fn acceptance(&self, finding: &str) -> Option<&AcceptedFinding> {
        self.accepted.iter().find(|accepted| accepted.finding == finding)
    }

    /// Returns the number of steps that are certain to change something.
    pub fn changes(&self) -> usize {
        self.steps.iter().filter(|step| step.changes() && !step.maybe).count()
    }

    /// Returns whether the plan is a backup: it saves a snapshot, and otherwise only reads.
    pub fn only_saves_snapshots(&self) -> bool {
        let saves = |step: &Step| ClaimName::Snapshot.is_in(&step.ensures) && !step.is_custom();
        self.steps.iter().any(saves) && self.steps.iter().all(|step| saves(step) || !step.can_change())
    }

    /// Returns whether any step will or may change something.
    pub fn has_work(&self) -> bool {
        self.steps.iter().any(Step::changes)
    }

    /// Returns the arguments of all steps, of the steps that undo them, and of the steps of questions.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        let steps = self.steps.iter().flat_map(|step| {
            step.args.values().chain(step.undo.steps().iter().flat_map(|undo| undo.args.values()))
        });
        let questions = self.scope_ids().filter_map(|id| self.lanes(id)).flat_map(|lanes| &lanes.questions);
        steps.chain(questions.flat_map(|question| &question.steps).flat_map(|step| step.args.values()))
    }

    /// Returns the direct predecessors of a vertex.
    pub fn before(&self, vertex: Vertex) -> impl Iterator<Item = Vertex> + '_ {
        let index = match vertex {
            Vertex::Step(id) => self.step(id).vertex,
            Vertex::Open(id) => self.scope(id).open,
            Vertex::Close(id) => self.scope(id).close,
        };
        self.graph.neighbors_directed(index, petgraph::Direction::Incoming).map(|before| self.graph[before])
    }

    /// Returns all step ids, in order.
    pub fn ids(&self) -> impl Iterator<Item = StepId> + use<> {
        (0..self.steps.len() as u32).map(StepId)
    }

    /// Returns the steps and the scopes directly in each scope, in the order of the text. A scope is represented
    /// by its beginning.
    pub(crate) fn children(&self) -> Vec<Vec<Vertex>> {
        let mut children = vec![Vec::new(); self.scopes.len()];
        for vertex in self.graph.node_weights().copied() {
            let parent = match vertex {
                Vertex::Step(id) => Some(self.step(id).scope),
                Vertex::Open(id) => self.scope(id).parent,
                Vertex::Close(_) => None,
            };
            if let Some(parent) = parent {
                children[parent.0 as usize].push(vertex);
            }
        }
        children
    }

    /// Returns the ids of the steps within each scope, which follow one another. The range of a scope without steps ends at 0.
    pub(crate) fn step_ranges(&self) -> Vec<Range<u32>> {
        let mut ranges = vec![Range { start: u32::MAX, end: 0 }; self.scopes.len()];
        let join =
            |all: &mut Range<u32>, more: Range<u32>| *all = all.start.min(more.start)..all.end.max(more.end);
        for (id, step) in (0..).zip(&self.steps) {
            join(&mut ranges[step.scope.0 as usize], id..id + 1);
        }
        // A parent comes before its children.
        for (i, scope) in self.scopes.iter().enumerate().rev() {
            let Some(parent) = scope.parent else { continue };
            let inner = ranges[i].clone();
            join(&mut ranges[parent.0 as usize], inner);
        }
        ranges
    }

    /// Returns all scope ids, in order.
    pub fn scope_ids(&self) -> impl Iterator<Item = ScopeId> + use<> {
        (0..self.scopes.len() as u32).map(ScopeId)
    }

    /// Returns a scope and the scopes that contain it, innermost first.
    pub fn around(&self, scope: ScopeId) -> impl Iterator<Item = ScopeId> + '_ {
        std::iter::successors(Some(scope), |id| self.scope(*id).parent)
    }

    /// Returns a scope and the scopes that it contains, in order.
    pub fn within(&self, scope: ScopeId) -> impl Iterator<Item = ScopeId> + '_ {
        self.scope_ids().filter(move |id| self.is_in(*id, scope))
    }

    /// Returns all stages, in the order of the text.
    pub(crate) fn stages(&self) -> impl Iterator<Item = ScopeId> + '_ {
        self.scope_ids().filter(|id| matches!(self.scope(*id).kind, ScopeKind::Stage(_)))
    }

    /// Returns the innermost lane that contains a scope. This can be the scope itself.
    pub fn lane_of(&self, scope: ScopeId) -> Option<ScopeId> {
        self.around(scope).find(|id| matches!(self.scope(*id).kind, ScopeKind::Lane { .. }))
    }

    /// Returns the node of a scope, if it is the lane of a node.
    pub fn node_of(&self, lane: ScopeId) -> Option<&str> {
        let ScopeKind::Lane { of, is_node: true } = &self.scope(lane).kind else { return None };
        Some(of)
    }

    /// Returns the node of the innermost lane of a node that contains a scope.
    pub fn lane_node(&self, scope: ScopeId) -> Option<&str> {
        self.around(scope).find_map(|id| self.node_of(id))
    }

    /// Returns the node that a step is about. For a step on the local host, this is the node of its lane.
    pub fn subject(&self, id: StepId) -> Option<&str> {
        let step = self.step(id);
        step.node.as_deref().or_else(|| self.lane_node(step.scope))
    }

    /// Returns the node on which a step runs, and the nodes of the lanes around it.
    pub fn nodes_of(&self, id: StepId) -> impl Iterator<Item = &str> {
        let step = self.step(id);
        step.node
            .as_deref()
            .into_iter()
            .chain(self.around(step.scope).filter_map(|scope| self.node_of(scope)))
    }

    /// Returns the lanes of a scope, if it is an `each`.
    pub fn lanes(&self, each: ScopeId) -> Option<&Lanes> {
        let ScopeKind::Each(lanes) = &self.scope(each).kind else { return None };
        Some(lanes)
    }

    /// Returns the stage that contains a scope. This can be the scope itself.
    pub fn stage_of(&self, scope: ScopeId) -> Option<ScopeId> {
        self.around(scope).find(|id| matches!(self.scope(*id).kind, ScopeKind::Stage(_)))
    }

    /// Returns whether a scope is another one, or lies in it.
    pub(crate) fn is_in(&self, scope: ScopeId, outer: ScopeId) -> bool {
        self.around(scope).any(|around| around == outer)
    }

    /// Returns the innermost scope that contains two steps.
    pub(crate) fn common_scope(&self, a: StepId, b: StepId) -> Option<ScopeId> {
        self.around(self.step(a).scope).find(|scope| self.is_in(self.step(b).scope, *scope))
    }

    /// Returns the stages for which a stage waits directly.
    pub(crate) fn waits_for(&self, stage: ScopeId) -> impl Iterator<Item = ScopeId> + '_ {
        self.before(Vertex::Open(stage)).filter_map(|vertex| match vertex {
            Vertex::Close(earlier) => Some(earlier),
            Vertex::Open(_) | Vertex::Step(_) => None,
        })
    }

    /// Returns the `each` that a scope is a lane of.
    pub fn each_of(&self, scope: ScopeId) -> Option<ScopeId> {
        self.scope(scope).parent.filter(|_| matches!(self.scope(scope).kind, ScopeKind::Lane { .. }))
    }

    /// Returns what the run asks before it opens a lane.
    pub fn question(&self, lane: ScopeId) -> Option<&OrderQuestion> {
        let lanes = self.lanes(self.each_of(lane)?)?;
        lanes.questions.get(lanes.lanes.iter().position(|id| *id == lane)?)
    }

    /// Returns the `when` branches that contain a scope, innermost first. The scope itself can be one of them.
    pub fn whens(&self, scope: ScopeId) -> impl Iterator<Item = (ScopeId, &Branch)> {
        self.around(scope).filter_map(|id| match &self.scope(id).kind {
            ScopeKind::When(branch) => Some((id, &**branch)),
            _ => None,
        })
    }
}
