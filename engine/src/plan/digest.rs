//! Computes the digest of a plan. Two plans with the same digest do the same things to the same nodes in the
//! same order.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write};

use dsl::partial_eval::{display, needed_results};
use dsl::program::Expr;
use dsl::value::Value;
use indexmap::IndexMap;
use petgraph::visit::{EdgeRef, IntoEdgeReferences};
use serde::{Deserialize, Serialize};

use super::scope::key_part;
use super::{Gate, Lanes, OrderQuestion, Plan, Scope, ScopeKind, Step, Undo, UndoStep, Vertex};
use crate::hash::Sha256;

/// The files on the local machine that the steps of a plan read, as they were when the plan was made.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LocalFiles {
    /// The SHA-256 of each file or folder, by its path as the arguments have it.
    pub hashes: BTreeMap<String, String>,
    /// Whether the user has agreed to exactly this plan. A step then refuses a file that has changed, and the run pauses
    /// before unplanned work.
    #[serde(default)]
    pub are_fixed: bool,
    /// The texts of the dated tables that replace built-in ones, by their names. A resumed run uses them again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tables: BTreeMap<String, String>,
}

impl LocalFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.hashes.is_empty() && self.tables.is_empty()
    }
}

/// The absolute paths in a plan's parameters, each with the path as it was written. The longest comes first.
#[derive(Clone, Debug, Default)]
pub struct WrittenPaths(Vec<(String, String)>);

impl WrittenPaths {
    /// Collects pairs of an absolute and a written path.
    pub fn new(mut pairs: Vec<(String, String)>) -> WrittenPaths {
        pairs.retain(|(absolute, written)| absolute != written && absolute != "/");
        // The key of a lane has its path in another form, and the canonical text escapes quotes.
        let escaped = |path: &str| format!("{path:?}").trim_matches('"').to_string();
        for (absolute, written) in pairs.clone() {
            pairs.push((key_part(&absolute).collect(), key_part(&written).collect()));
            pairs.push((escaped(&absolute), escaped(&written)));
        }
        pairs.sort_by_key(|(absolute, _)| Reverse(absolute.len()));
        WrittenPaths(pairs)
    }

    /// Returns a text with the paths as they were written. A playbook can build other paths and commands from them.
    pub fn restore<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let mut text = Cow::Borrowed(text);
        for (absolute, written) in &self.0 {
            if text.contains(absolute.as_str()) {
                text = Cow::Owned(text.replace(absolute, written));
            }
        }
        text
    }
}

/// Returns the SHA-256, in hex, of a canonical text of the plan. The text leaves out spans, display names and
/// the messages of probes. It includes whether each step will run.
pub fn digest(plan: &Plan) -> String {
    portable_digest(plan, &WrittenPaths::default())
}

/// Does the same with the paths as they were written, so that another checkout has the same digest.
pub fn portable_digest(plan: &Plan, paths: &WrittenPaths) -> String {
    let mut text = TextHasher { paths: paths.clone(), ..TextHasher::default() };
    // This text takes everything, so writing to it never fails.
    let _ = describe(plan, &mut text);
    text.flush();
    text.hash.hex()
}

/// The hash of a text that is written in small parts.
#[derive(Default)]
struct TextHasher {
    hash: Sha256,
    /// The end of the text, which is not hashed yet. A hash is faster if it gets many parts at once.
    end: String,
    paths: WrittenPaths,
}

impl TextHasher {
    fn flush(&mut self) {
        self.hash.update(self.paths.restore(&self.end).as_bytes());
        self.end.clear();
    }

    /// Adds a vertex as `(kind, id)`. Most numbers of a plan are in its edges, and `write!` is slow for them.
    fn push_vertex(&mut self, (kind, id): (u32, u32)) {
        self.end.push('(');
        self.push_number(kind);
        self.end.push_str(", ");
        self.push_number(id);
        self.end.push(')');
    }

    fn push_number(&mut self, number: u32) {
        if number >= 10 {
            self.push_number(number / 10);
        }
        self.end.push(char::from(b'0' + (number % 10) as u8));
    }
}

impl Write for TextHasher {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        // A path never spans two lines.
        if self.end.len() > 4096 && self.end.ends_with('\n') {
            self.flush();
        }
        self.end.push_str(part);
        Ok(())
    }
}

/// Writes the canonical text of a plan, from which its digest is computed.
fn describe(plan: &Plan, text: &mut TextHasher) -> fmt::Result {
    write!(text, "plan 1 {:?}", plan.on_failure)?;
    describe_arguments(&plan.params, text)?;
    writeln!(text)?;
    describe_inputs(plan, text)?;

    for hook in &plan.hooks {
        write!(text, "hook {:?} {:?} {:?}", hook.on, hook.when, hook.scope.map(|scope| scope.0))?;
        for step in &hook.steps {
            describe_single("does", step, text)?;
        }
        writeln!(text)?;
    }
    for (stage, handler) in &plan.stage_handlers {
        writeln!(text, "handler {} {handler:?}", stage.0)?;
    }
    for id in &plan.parsed_results {
        writeln!(text, "parses {} {:?}", id.0, plan.step(*id).gives)?;
    }
    for wait in &plan.repeated_waits {
        writeln!(text, "repeats {}", wait.0)?;
    }
    for accepted in &plan.accepted {
        writeln!(text, "accepted {:?}", accepted.finding)?;
    }

    for scope in &plan.scopes {
        describe_scope(scope, text)?;
    }
    for step in &plan.steps {
        describe_step(step, text)?;
    }
    for block in &plan.attached {
        writeln!(text, "attached {} {:?} canary={}", block.scope.0, block.point, block.is_for_canary)?;
    }
    describe_gates(plan, text)?;
    describe_edges(plan, text)
}

/// Describes the scripts, files, tables, gates and hosts that the steps use.
fn describe_inputs(plan: &Plan, text: &mut TextHasher) -> fmt::Result {
    for (name, value) in &plan.readings {
        write!(text, "read {name:?} ")?;
        describe_value(value, text)?;
        writeln!(text)?;
    }
    for (name, script) in &plan.scripts {
        writeln!(text, "script {name:?} {script:?}")?;
    }
    let files: BTreeSet<_> =
        plan.files.hashes.iter().map(|(path, hash)| (text.paths.restore(path), hash)).collect();
    for (path, hash) in files {
        writeln!(text, "file {path:?} {hash}")?;
    }
    for (name, table) in &plan.files.tables {
        writeln!(text, "table {name:?} {table:?}")?;
    }
    if !plan.workloads.gates.is_empty() {
        writeln!(text, "gates {:?}", plan.workloads.gates)?;
    }
    for (node, own) in &plan.workloads.of_nodes {
        writeln!(text, "applications {node:?} {:?} {:?}", own.only_warns, own.recovery_timeout)?;
    }
    if !plan.hosts.is_empty() {
        writeln!(text, "hosts {:?}", plan.hosts)?;
    }
    Ok(())
}

fn describe_scope(scope: &Scope, text: &mut TextHasher) -> fmt::Result {
    write!(text, "scope {:?} {:?} ", scope.key, scope.parent.map(|parent| parent.0))?;
    match &scope.kind {
        ScopeKind::Playbook => write!(text, "playbook")?,
        ScopeKind::Stage(_) => write!(text, "stage")?,
        ScopeKind::Each(lanes) => describe_each(lanes, text)?,
        ScopeKind::Lane { of, is_node } => write!(text, "lane {of:?} {is_node}")?,
        ScopeKind::Task(_) => write!(text, "task")?,
        ScopeKind::When(when) => {
            write!(text, "when {}", when.is)?;
            describe_expression(&when.cond, text)?;
        }
        ScopeKind::Parallel => write!(text, "parallel")?,
    }
    writeln!(text)
}

fn describe_each(lanes: &Lanes, text: &mut TextHasher) -> fmt::Result {
    let ids: Vec<u32> = lanes.lanes.iter().map(|lane| lane.0).collect();
    write!(text, "each {ids:?} {:?} {} {}", lanes.batches, lanes.canary, lanes.soak)?;

    for pool in &lanes.pools.all {
        let ids: Vec<u32> = pool.lanes.iter().map(|lane| lane.0).collect();
        write!(text, " pool {ids:?} {:?}", pool.batches)?;
    }
    for lane in &lanes.pools.barriers {
        write!(text, " barrier {}", lane.0)?;
    }
    for group in &lanes.pools.groups {
        let ids: Vec<u32> = group.lanes.iter().map(|lane| lane.0).collect();
        write!(text, " group {ids:?} {:?} {:?}", group.batches, group.canary_of)?;
    }
    if lanes.pools.has_own_windows {
        write!(text, " own windows")?;
    }

    for question in &lanes.questions {
        describe_question(question, text)?;
    }
    Ok(())
}

fn describe_gates(plan: &Plan, text: &mut TextHasher) -> fmt::Result {
    for (what, gates) in [("approve", &plan.approvals), ("window", &plan.windows)] {
        for (gate, about) in gates {
            let (kind, id) = match gate {
                Gate::Step(id) => ("step", id.0),
                Gate::Scope(id) => ("scope", id.0),
            };
            writeln!(text, "{what} {kind} {id} {about:?}")?;
        }
    }
    for gate in &plan.without_window {
        writeln!(text, "no window {:?}", plan.gate_key(*gate))?;
    }
    Ok(())
}

fn describe_edges(plan: &Plan, text: &mut TextHasher) -> fmt::Result {
    let name = |vertex| match plan.graph[vertex] {
        Vertex::Step(id) => (0, id.0),
        Vertex::Open(id) => (1, id.0),
        Vertex::Close(id) => (2, id.0),
    };
    let mut edges: Vec<((u32, u32), (u32, u32))> = Vec::with_capacity(plan.graph.edge_count());
    edges.extend(plan.graph.edge_references().map(|edge| (name(edge.source()), name(edge.target()))));
    edges.sort_unstable();

    for (from, to) in edges {
        text.write_str("(")?;
        text.push_vertex(from);
        text.write_str(", ")?;
        text.push_vertex(to);
        text.write_str(")\n")?;
    }
    Ok(())
}

fn describe_step(step: &Step, text: &mut TextHasher) -> fmt::Result {
    let Step { key, action, node, effect, long, timeout, retry, needs, ensures, follows, .. } = step;
    write!(
        text,
        "step {key:?} {action:?} {node:?} {effect:?} long={long} wanted={} timeout={timeout} {retry:?} \
         needs={needs:?} ensures={ensures:?} follows={follows:?} prepares={} preflight={} scope={}",
        step.work.is_wanted(),
        step.prepares,
        step.preflight,
        step.scope.0
    )?;
    describe_arguments(&step.args, text)?;
    describe_later(&step.later, text)?;
    match &step.undo {
        Undo::Nothing => write!(text, " undo nothing")?,
        Undo::Itself => write!(text, " undo itself")?,
        Undo::OneWay(why) => write!(text, " one-way {why:?}")?,
        Undo::Steps(steps) => steps.iter().try_for_each(|step| describe_single("undo", step, text))?,
    }
    writeln!(text)
}

fn describe_question(question: &OrderQuestion, text: &mut TextHasher) -> fmt::Result {
    question.steps.iter().try_for_each(|step| describe_single("asks", step, text))?;
    describe_expression(&question.answer, text)
}

/// Describes a step that is not part of the graph.
fn describe_single(word: &str, step: &UndoStep, text: &mut TextHasher) -> fmt::Result {
    let UndoStep { action, node, long, timeout, retry, .. } = step;
    write!(text, " {word} {action:?} {node:?} long={long} timeout={timeout} {retry:?}")?;
    describe_arguments(&step.args, text)?;
    describe_later(&step.later, text)
}

/// Describes arguments, sorted by name.
fn describe_arguments(args: &IndexMap<String, Value>, text: &mut TextHasher) -> fmt::Result {
    let mut args: Vec<_> = args.iter().collect();
    args.sort_unstable_by_key(|(name, _)| *name);
    for (name, value) in args {
        write!(text, " {name}=")?;
        describe_value(value, text)?;
    }
    Ok(())
}

/// Describes the arguments that depend on earlier results, sorted by name.
fn describe_later(later: &IndexMap<String, Expr>, text: &mut TextHasher) -> fmt::Result {
    let mut later: Vec<_> = later.iter().collect();
    later.sort_unstable_by_key(|(name, _)| *name);
    for (name, expr) in later {
        write!(text, " {name} waits:")?;
        describe_expression(expr, text)?;
    }
    Ok(())
}

/// Describes an expression together with the steps whose results it uses, because several steps can have the same
/// name.
fn describe_expression(expr: &Expr, text: &mut TextHasher) -> fmt::Result {
    let mut steps = Vec::new();
    needed_results(expr, &mut steps);
    write!(text, " {:?} {steps:?}", display(expr))
}

/// Describes a value. Two different values never give the same text.
fn describe_value(value: &Value, text: &mut TextHasher) -> fmt::Result {
    match value {
        Value::None => write!(text, "none"),
        Value::Bool(b) => write!(text, "{b}"),
        Value::Number(n) => write!(text, "{n}"),
        Value::Text(s) => write!(text, "text{s:?}"),
        Value::Path(s) => write!(text, "path{s:?}"),
        Value::Word(s) => write!(text, "word{s:?}"),
        Value::Node(s) => write!(text, "node{s:?}"),
        Value::Duration(ms) => write!(text, "{ms}ms"),
        Value::Share(share) => write!(text, "{share}bp"),
        Value::Size(bytes) => write!(text, "{bytes}B"),
        Value::Version(version) => write!(text, "{version}"),
        Value::Minor(minor) => write!(text, "{minor}"),
        Value::Secret(secret) => write!(text, "secret{secret:?}"),
        Value::Batch(batch) => write!(text, "{batch:?}"),
        Value::Nodes(names) => write!(text, "nodes{names:?}"),
        Value::List(items) => {
            write!(text, "[")?;
            for item in items {
                describe_value(item, text)?;
                write!(text, ",")?;
            }
            write!(text, "]")
        }
        Value::Record(fields) => {
            write!(text, "{{")?;
            describe_arguments(fields, text)?;
            write!(text, "}}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vertex_has_the_text_of_a_pair() {
        for vertex in [(0, 0), (1, 9), (2, 10), (0, 1_050), (2, u32::MAX)] {
            let mut text = TextHasher::default();
            text.push_vertex(vertex);
            assert_eq!(text.end, format!("{vertex:?}"));
        }
    }
}
