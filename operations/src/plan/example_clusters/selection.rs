//! Reads how a playbook selects its nodes, so that an example cluster can have the names, zones, pools and labels of its
//! conditions.

use std::collections::HashSet;

use dsl::program::{Block, BuiltInNodeSet, Expr, ExprKind, Func, Op, Program, Stmt, TaskBody};
use dsl::value::Value;
use engine::inventory::{Inventory, Node};
use indexmap::IndexMap;

/// The maximum number of nodes that the conditions add to an example cluster.
const MOST_NODES: usize = 40;

/// Parts of the usual names of control plane nodes.
const SERVER_NAMES: [&str; 4] = ["cp", "master", "control", "server"];

/// The facts that a condition can compare, with their labels.
const KEYS: [(&str, &str); 3] = [("name", NAME), ("zone", "topology.kubernetes.io/zone"), ("pool", "pool")];

/// The key for the name of a node, among those of labels.
const NAME: &str = "";

/// How a playbook selects its nodes.
#[derive(Default)]
pub(super) struct NodeSelection {
    /// Whether it selects nodes by their role or their facts, which only a cluster has.
    pub(super) has_roles: bool,
    /// Whether it can leave out some nodes of a set.
    pub(super) has_conditions: bool,
    /// Nodes that match its conditions.
    pub(super) nodes: Vec<WantedNode>,
}

/// A node that matches a condition.
#[derive(PartialEq)]
pub(super) struct WantedNode {
    name: Option<String>,
    labels: Vec<(String, String)>,
    control_plane: bool,
}

impl NodeSelection {
    pub(super) fn of(program: &Program) -> NodeSelection {
        let mut selection = NodeSelection::default();
        for whole in expressions(program) {
            whole.any(&mut |part| {
                match &part.kind {
                    ExprKind::Set(set) => selection.has_roles |= *set != BuiltInNodeSet::Nodes,
                    ExprKind::Where(set, condition) => selection.add(program, set, condition),
                    ExprKind::Call(Func::Nodes, names) => selection.add_named(program, names),
                    ExprKind::Binary(Op::Sub, ..) => selection.has_conditions = true,
                    _ => {}
                }
                false
            });
        }
        selection
    }

    /// Adds the nodes of `nodes("a", "b")`.
    fn add_named(&mut self, program: &Program, names: &[Expr]) {
        self.has_conditions = true;
        for name in names.iter().flat_map(|name| texts(program, name)).take(MOST_NODES) {
            let control_plane = is_server(&name);
            self.nodes.push(WantedNode { name: Some(name), labels: Vec::new(), control_plane });
        }
    }

    /// Adds nodes that match `set where condition`.
    fn add(&mut self, program: &Program, set: &Expr, condition: &Expr) {
        self.has_conditions = true;

        // Collect the texts with which the condition compares the name or a label.
        let mut values: IndexMap<String, Vec<String>> = IndexMap::new();
        condition.any(&mut |part| {
            if let ExprKind::Binary(Op::Eq | Op::In, a, b) = &part.kind
                && let Some((key, other)) = key(a).map(|key| (key, b)).or_else(|| Some((key(b)?, a)))
            {
                values.entry(key).or_default().extend(texts(program, other));
            }
            false // visit all parts
        });
        values.retain(|_, texts| !texts.is_empty());
        // Any condition other than a list of names needs the facts of a cluster.
        self.has_roles |= values.is_empty() || values.keys().any(|key| key != NAME);

        // Each text must occur in at least one node: node `i` gets text `i` of each key, and shorter lists repeat.
        let has_set = |wanted: BuiltInNodeSet| set.any(&mut |part| part.kind == ExprKind::Set(wanted));
        for i in 0..values.values().map(Vec::len).max().unwrap_or(0) {
            let facts = values.iter().map(|(key, texts)| (key.clone(), texts[i % texts.len()].clone()));
            let (mut names, labels): (Vec<_>, Vec<_>) = facts.partition(|(key, _)| key == NAME);
            let name = names.pop().map(|(_, name)| name);
            let control_plane = has_set(BuiltInNodeSet::ControlPlane)
                || has_set(BuiltInNodeSet::Etcd)
                || (!has_set(BuiltInNodeSet::Workers) && name.as_deref().is_some_and(is_server));
            let wanted = WantedNode { name, labels, control_plane };
            if self.nodes.len() < MOST_NODES && !self.nodes.contains(&wanted) {
                self.nodes.push(wanted);
            }
        }
    }

    /// Adds the nodes that match the conditions to an example cluster. A zone or a pool gets two of them.
    pub(super) fn add_nodes(&self, inventory: &mut Inventory) {
        for (i, WantedNode { name, labels, control_plane }) in self.nodes.iter().enumerate() {
            let is_like = |node: &&Node| node.control_plane == *control_plane && !node.outside_cluster;
            let Some(mut like) = inventory.nodes.values().find(is_like).cloned() else { continue };
            like.labels = labels.iter().cloned().collect();
            let role = if *control_plane { "server" } else { "worker" };
            let numbered = || (1..=2).map(|n| format!("{role}{}", 2 * i + n)).collect();
            for name in name.clone().map_or_else(numbered, |name| vec![name]) {
                let node = Node { ssh: name.clone(), name: name.clone(), ..like.clone() };
                inventory.nodes.entry(name).or_insert(node);
            }
        }
    }
}

fn is_server(name: &str) -> bool {
    SERVER_NAMES.iter().any(|part| name.contains(part))
}

/// Returns the expressions that can select nodes, in the playbook and in the tasks that it calls.
fn expressions(program: &Program) -> Vec<&Expr> {
    let constants = program.fixed.iter().filter(|param| param.definition.is_some());
    let mut found: Vec<&Expr> =
        program.params.iter().chain(constants).filter_map(|param| param.default.as_ref()).collect();
    found.extend(program.attachments.iter().filter_map(|attachment| attachment.filter.as_ref()));

    // Follow the calls of tasks, and read the body of each task once.
    let mut blocks: Vec<&Block> = program.bodies().collect();
    let mut seen = HashSet::new();
    while let Some(block) = blocks.pop() {
        for stmt in &block.0 {
            blocks.extend(stmt.blocks());
            match stmt {
                Stmt::Each(each) => found.push(&each.over),
                Stmt::If(choice) => found.push(&choice.cond),
                Stmt::Step(call) => {
                    found.extend(&call.args);
                    blocks.extend(&call.policy.undo);
                    let task = &program.tasks[call.task.0 as usize];
                    if let TaskBody::Steps { body, .. } = &task.body
                        && seen.insert(call.task)
                    {
                        blocks.push(body);
                    }
                }
                Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => {}
            }
        }
    }
    found
}

/// Returns the label that an expression reads, or [`NAME`].
fn key(expr: &Expr) -> Option<String> {
    match &expr.kind {
        ExprKind::Fact(_, fact) => KEYS.iter().find(|(name, _)| name == fact).map(|(_, key)| key.to_string()),
        ExprKind::Call(Func::Label, args) => match &args.first()?.kind {
            ExprKind::Literal(key) => key.as_text().map(String::from),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the texts of a literal, of a list or of the default of a parameter.
fn texts(program: &Program, expr: &Expr) -> Vec<String> {
    match &expr.kind {
        ExprKind::Literal(Value::List(items)) => {
            items.iter().filter_map(Value::as_text).map(String::from).collect()
        }
        ExprKind::Literal(value) => {
            value.as_text().filter(|text| !text.is_empty()).map(String::from).into_iter().collect()
        }
        ExprKind::List(items) => items.iter().flat_map(|item| texts(program, item)).collect(),
        ExprKind::Param(id) => match &program.param(*id).default {
            Some(default) => texts(program, default),
            // Such a parameter gets this value.
            None => vec![super::TEXT.to_string()],
        },
        _ => Vec::new(),
    }
}
