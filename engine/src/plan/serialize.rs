//! The parts of a plan that have another form in a file: the graph is two lists, and so are the approvals and
//! the maintenance windows.

use std::collections::BTreeMap;

use dsl::program::{Expr, ExprKind, VerbKind};
use petgraph::stable_graph::{NodeIndex, StableDiGraph};
use petgraph::visit::{EdgeRef, IntoEdgeReferences};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Gate, Plan, ScopeId, ScopeKind, StepId, UndoStep, Vertex};

/// The graph of a plan.
type Dag = StableDiGraph<Vertex, ()>;

/// The approvals or the windows of a plan.
type Gates = BTreeMap<Gate, String>;

/// The graph. An edge consists of the indexes of two vertices, because no vertex is ever removed.
#[derive(Serialize, Deserialize)]
struct Graph {
    vertices: Vec<Vertex>,
    edges: Vec<(usize, usize)>,
}

/// An approval or a window.
#[derive(Deserialize)]
struct Condition {
    before: Gate,
    #[serde(alias = "window")]
    question: String,
}

/// An approval or a window, as it is written.
#[derive(Serialize)]
#[serde(untagged)]
enum Written<'p> {
    Approval { before: Vertex, question: &'p str },
    Window { before: Vertex, window: &'p str },
}

impl From<&Gate> for Vertex {
    fn from(gate: &Gate) -> Vertex {
        match *gate {
            Gate::Step(id) => Vertex::Step(id),
            Gate::Scope(id) => Vertex::Open(id),
        }
    }
}

pub(super) fn write_graph<S: Serializer>(graph: &Dag, serializer: S) -> Result<S::Ok, S::Error> {
    let vertices = graph.node_weights().copied().collect();
    let edges = graph.edge_references().map(|edge| (edge.source().index(), edge.target().index()));
    Graph { vertices, edges: edges.collect() }.serialize(serializer)
}

pub(super) fn read_graph<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Dag, D::Error> {
    let Graph { vertices, edges } = Graph::deserialize(deserializer)?;
    let mut graph = StableDiGraph::with_capacity(vertices.len(), edges.len());
    for vertex in vertices {
        graph.add_node(vertex);
    }
    for (from, to) in edges {
        if from.max(to) >= graph.node_count() {
            return Err(D::Error::custom(format!("there is no vertex {}", from.max(to))));
        }
        graph.add_edge(NodeIndex::new(from), NodeIndex::new(to), ());
    }
    Ok(graph)
}

pub(super) fn write_approvals<S: Serializer>(all: &Gates, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(|(gate, question)| Written::Approval { before: gate.into(), question }))
}

pub(super) fn write_windows<S: Serializer>(all: &Gates, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(all.iter().map(|(gate, window)| Written::Window { before: gate.into(), window }))
}

/// Reads the approvals or the windows.
pub(super) fn read_gates<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Gates, D::Error> {
    let all = Vec::<Condition>::deserialize(deserializer)?;
    Ok(all.into_iter().map(|condition| (condition.before, condition.question)).collect())
}

pub(super) fn is_ordinary(kind: &VerbKind) -> bool {
    *kind == VerbKind::Ordinary
}

impl Plan {
    /// Returns whether all steps, scopes and vertices exist that the plan refers to. A plan from a file may
    /// refer to others.
    pub fn is_consistent(&self) -> bool {
        let has_step = |id: &StepId| (id.0 as usize) < self.steps.len();
        let has_scope = |id: &ScopeId| (id.0 as usize) < self.scopes.len();
        let has_vertex = |index: NodeIndex| self.graph.contains_node(index);
        let has_results = |expr: &Expr| {
            !expr.any(&mut |part| matches!(part.kind, ExprKind::Result(id, _) if !has_step(&StepId(id))))
        };
        let can_run = |steps: &[UndoStep]| steps.iter().all(|step| step.later.values().all(has_results));

        let vertices = self.graph.node_weights().copied();
        let gates =
            self.approvals.keys().chain(self.windows.keys()).chain(&self.without_window).map(Vertex::from);
        let are_vertices_valid = vertices.chain(gates).all(|vertex| match vertex {
            Vertex::Step(id) => has_step(&id),
            Vertex::Open(id) | Vertex::Close(id) => has_scope(&id),
        });

        let are_steps_valid = self.steps.iter().all(|step| {
            let undo = can_run(step.undo.steps());
            undo && has_scope(&step.scope) && has_vertex(step.vertex) && step.later.values().all(has_results)
        });

        let are_scopes_valid = self.scopes.iter().all(|scope| {
            let inner = match &scope.kind {
                ScopeKind::Each(lanes) => lanes.lanes.iter().all(has_scope),
                ScopeKind::When(when) => has_results(&when.cond),
                _ => true,
            };
            inner && scope.parent.iter().all(has_scope) && has_vertex(scope.open) && has_vertex(scope.close)
        });

        let are_hooks_valid =
            self.hooks.iter().all(|hook| hook.scope.iter().all(has_scope) && can_run(&hook.steps));
        let are_triggers_valid = self.triggers.iter().all(|trigger| {
            has_step(&trigger.source)
                && trigger
                    .dependents
                    .iter()
                    .chain(&trigger.checks)
                    .chain(&trigger.later_restarts)
                    .all(has_step)
        });
        let are_handlers_valid = self.stage_handlers.iter().all(|(stage, _)| has_scope(stage));
        are_vertices_valid
            && are_handlers_valid
            && are_steps_valid
            && are_scopes_valid
            && are_hooks_valid
            && are_triggers_valid
    }
}
