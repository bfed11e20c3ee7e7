//! Checked expressions, with their types.

use serde::{Deserialize, Serialize};

use crate::ast::Op;
use crate::span::Span;
use crate::value::{CHANGED, Type, Value};

/// An expression with its type.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Expr {
    /// The kind of the expression, with its operands.
    pub kind: ExprKind,
    /// The type of the value.
    pub ty: Type,
    /// The position in the source.
    pub span: Span,
}

/// The part of a variable that an expression reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VariableRead {
    /// Only `.changed`.
    Changed,
    /// The whole value, or another field.
    Value,
}

impl Expr {
    /// Returns each use of a local or of a result.
    pub fn variables(&self) -> Vec<(&ExprKind, VariableRead)> {
        let mut variables = Vec::new();
        let mut read = VariableRead::Value;
        self.any(&mut |part| {
            if matches!(part.kind, ExprKind::Local(_) | ExprKind::Result(..)) {
                variables.push((&part.kind, read));
            }
            // The operand of a field is the next part.
            let is_changed = matches!(&part.kind, ExprKind::Field(_, field) if field == CHANGED);
            read = if is_changed { VariableRead::Changed } else { VariableRead::Value };
            false
        });
        variables
    }

    /// Returns the slots of the frame that the expression reads, each with its position in the source.
    pub(crate) fn slots(&self) -> Vec<(u32, Span)> {
        let mut slots = Vec::new();
        self.any(&mut |part| {
            if let ExprKind::Local(slot) = part.kind {
                slots.push((slot, part.span));
            }
            false
        });
        slots
    }

    /// Returns the parameters and settings that the expression reads, each with its position in the source.
    pub fn params(&self) -> Vec<(u32, Span)> {
        let mut ids = Vec::new();
        self.any(&mut |part| {
            if let ExprKind::Param(id) = part.kind {
                ids.push((id, part.span));
            }
            false
        });
        ids
    }

    /// Returns whether the expression contains a value that a top-level `let` reads.
    pub fn has_reading(&self) -> bool {
        self.any(&mut |part| matches!(part.kind, ExprKind::Reading(_)))
    }

    /// Returns whether the expression contains the result of a planned step.
    pub fn has_result(&self) -> bool {
        self.any(&mut |part| matches!(part.kind, ExprKind::Result(..)))
    }

    /// Returns whether `is` returns true for this expression or any part of it. Stops at the first match.
    pub fn any<'a>(&'a self, is: &mut dyn FnMut(&'a Expr) -> bool) -> bool {
        if is(self) {
            return true;
        }
        match &self.kind {
            ExprKind::Literal(_)
            | ExprKind::Param(_)
            | ExprKind::Local(_)
            | ExprKind::Result(..)
            | ExprKind::Here
            | ExprKind::Set(_)
            | ExprKind::It => false,
            ExprKind::Fact(of, _) | ExprKind::Field(of, _) | ExprKind::Not(of) | ExprKind::Reading(of) => {
                of.any(is)
            }
            ExprKind::Call(_, of) | ExprKind::Text(of) | ExprKind::List(of) => of.iter().any(|of| of.any(is)),
            ExprKind::Record(of) => of.iter().any(|(_, of)| of.any(is)),
            ExprKind::Binary(_, left, right) | ExprKind::Where(left, right) => left.any(is) || right.any(is),
        }
    }
}

/// The kinds of expressions. A plan is stored with known values only, so it never contains the skipped kinds.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExprKind {
    /// A literal.
    Literal(Value),
    /// A parameter of the playbook or a setting, by its ID.
    #[serde(skip)]
    Param(u32),
    /// A task parameter, a loop variable or a result: a slot of the frame.
    #[serde(skip)]
    Local(u32),
    /// The result of a planned step: the index of the step and the name of the variable. This exists only in
    /// plans; a program has a local instead.
    Result(u32, String),
    /// A value that a top-level `let` has read. The plan knows it, but commands quote it like a result.
    Reading(Box<Expr>),
    /// A field of a record: `todo.count`.
    Field(Box<Expr>, String),
    /// The node of the innermost `each`.
    #[serde(skip)]
    Here,
    /// A set of the inventory.
    #[serde(skip)]
    Set(BuiltInNodeSet),
    /// A fact of a node: `node.zone`.
    #[serde(skip)]
    Fact(Box<Expr>, String),
    /// A call of a built-in function.
    Call(Func, Vec<Expr>),
    /// `not x`
    Not(Box<Expr>),
    /// `a OP b`
    Binary(Op, Box<Expr>, Box<Expr>),
    /// A string that contains `${...}`.
    Text(Vec<Expr>),
    /// `[a, b]`, or words joined by commas.
    List(Vec<Expr>),
    /// `{ a: x, b: y }`
    Record(Vec<(String, Expr)>),
    /// `set where condition`. The condition reads the facts of [`ExprKind::It`].
    #[serde(skip)]
    Where(Box<Expr>, Box<Expr>),
    /// The node that `where` currently tests.
    #[serde(skip)]
    It,
}

/// The node sets that every inventory has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuiltInNodeSet {
    /// All nodes.
    Nodes,
    /// Nodes with an API server.
    ControlPlane,
    /// Nodes without an API server.
    Workers,
    /// Nodes with an etcd member.
    Etcd,
}

/// The built-in functions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Func {
    /// `first(nodes) -> node`
    First,
    /// `rest(nodes) -> nodes`
    Rest,
    /// `count(nodes) -> number`
    Count,
    /// `label("name") -> string`, of the node that `where` tests, or of the node in the second argument. A third one is the default.
    Label,
    /// `minor(version) -> minor`
    Minor,
    /// `bare(version) -> string`, without the `v`
    Bare,
    /// `first_patch(minor) -> version`
    FirstPatch,
    /// `nodes("name", ...) -> nodes`
    Nodes,
    /// `pools(nodes) -> [{ name: string, nodes: nodes }]`
    Pools,
    /// `zones(nodes) -> [{ name: string, nodes: nodes }]`
    Zones,
    /// `groups(nodes, fact) -> [{ name: string, nodes: nodes }]`
    Groups,
    /// `hops(to=version) -> [{ version: version, kubelets: bool, first: bool, last: bool }]`
    Hops,
    /// `env("NAME") -> secret`
    Env,
    /// `file("PATH") -> secret`
    File,
    /// `command("LINE") -> secret`
    Command,
    /// `contains(text, "part") -> bool`
    Contains,
    /// `for_node(line, node) -> string`
    ForNode,
    /// `join(list, "separator") -> string`
    Join,
}
