//! The syntax tree, before names and types are resolved. Names and strings are spans into the source, so the
//! tree is small, owned and has no lifetime.

use serde::{Deserialize, Serialize};

use crate::span::Span;

/// The syntax tree of one file.
#[derive(Clone, Debug, Default)]
pub(crate) struct File {
    /// The items in source order.
    pub items: Vec<Item>,
    /// Names whose declaration could not be parsed. A reference to one of them is not reported as a second error.
    pub broken_names: Vec<Span>,
}

impl File {
    /// Returns the paths of each `use`.
    pub(crate) fn uses(&self) -> impl Iterator<Item = &Vec<Span>> {
        self.items.iter().filter_map(|item| if let Item::Use(paths) = item { Some(paths) } else { None })
    }

    /// Returns the paths after each `playbook` that has no title.
    pub(crate) fn bases(&self) -> impl Iterator<Item = Span> {
        self.items.iter().filter_map(|item| if let Item::Base(path) = item { Some(*path) } else { None })
    }

    /// Returns whether the file changes each playbook that uses it.
    pub(crate) fn changes_its_user(&self) -> bool {
        self.items
            .iter()
            .any(|item| matches!(item, Item::At(_) | Item::On { .. } | Item::Set(_) | Item::Hosts(_)))
    }

    /// Returns whether the file is a module that changes each playbook that uses it.
    pub(crate) fn is_extension(&self) -> bool {
        let is_of_playbook =
            |item: &Item| matches!(item, Item::Playbook { .. } | Item::Base(_) | Item::Stage { .. });
        !self.items.iter().any(is_of_playbook) && self.changes_its_user()
    }

    /// Returns the declarations of tasks.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.items.iter().filter_map(|item| if let Item::Task(task) = item { Some(task) } else { None })
    }
}

/// A top-level item of a file.
#[derive(Clone, Debug)]
pub(crate) enum Item {
    /// `use std/etcd, ./announce`
    Use(Vec<Span>),
    /// `playbook "title" { policy }`
    Playbook {
        /// The title, with its quotes.
        title: Expr,
        /// The optional block after the title.
        block: Option<Block>,
        /// The whole item.
        span: Span,
    },
    /// `playbook std/kubeadm-minor`, with the span of the path: the file is based on this playbook.
    Base(Span),
    /// `at point where condition { }`
    At(Box<At>),
    /// `set name=value name=value`
    Set(Vec<Named>),
    /// `hosts "name", "name"`
    Hosts(Policy),
    /// `param name: type = default`
    Param(Param),
    /// `let name: type = value`
    Let(Box<Let>),
    /// `stage name after a, b { }`
    Stage {
        name: Span,
        /// The stages after `after`, if the keyword is present.
        after: Option<Vec<Span>>,
        block: Block,
    },
    /// `task name (params) { }` or `native task name (params)` with its clauses
    Task(Task),
    /// The block of an item that cannot be parsed.
    Broken {
        /// The text before it.
        head: Span,
        /// Its statements.
        block: Block,
    },
    /// `on event { }`
    On {
        /// The words of the event.
        event: Span,
        /// The steps to run when the event happens.
        block: Block,
    },
    /// `test "name" { }`
    Test(Box<Test>),
}

/// A `let` at the top level of a file.
#[derive(Clone, Debug)]
pub(crate) struct Let {
    pub name: Span,
    pub ty: Option<Type>,
    pub value: LetValue,
    /// The whole item.
    pub span: Span,
}

/// The right side of a top-level `let`.
#[derive(Clone, Debug)]
pub(crate) enum LetValue {
    /// An expression. If it is a single word, it can also be a verb.
    Constant(Expr),
    /// A step that runs for the plan.
    Reading(Step),
}

/// An attachment.
#[derive(Clone, Debug)]
pub(crate) struct At {
    /// The words after `at`.
    pub point: Span,
    /// The condition after `where`.
    pub filter: Option<Expr>,
    pub block: Block,
}

/// A parameter of a playbook or a task, or a setting of a module.
#[derive(Clone, Debug)]
pub(crate) struct Param {
    pub name: Span,
    pub ty: Type,
    pub default: Option<Expr>,
    /// The whole parameter.
    pub span: Span,
}

/// A type as written in the source.
#[derive(Clone, Debug)]
pub(crate) struct Type {
    pub kind: TypeKind,
    /// Whether a `?` follows the type.
    pub optional: bool,
}

/// The kind of a written type.
#[derive(Clone, Debug)]
pub(crate) enum TypeKind {
    /// One word is the name of a type, and several words are an enumeration.
    Words(Vec<Span>),
    /// `[T]`
    List(Box<Type>),
    /// `{ a: T, b: U }`
    Record(Vec<(Span, Type)>),
}

/// The declaration of a task.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    /// The words of its name.
    pub words: Vec<Span>,
    /// The parameters, and whether each of them is positional. Those after the `;` need their name.
    pub params: Vec<(Param, bool)>,
    /// The header. A task that consists of steps has only claims.
    pub clauses: Vec<Clause>,
    pub body: TaskBody,
    /// The offset of the first byte. The doc comment ends here.
    pub start: u32,
}

impl Task {
    /// Returns the span of all words of the name.
    pub(crate) fn name(&self) -> Span {
        self.words[0].to(self.words[self.words.len() - 1])
    }
}

/// The implementation of a task.
#[derive(Clone, Debug)]
pub(crate) enum TaskBody {
    /// Implemented in Rust.
    Native,
    /// Implemented as steps.
    Block(Block),
    /// Implemented as a script: the text between its quotes.
    Script(Span),
}

/// One clause in the header of a task.
#[derive(Clone, Debug)]
pub(crate) enum Clause {
    /// `reads`, `changes node`, `disrupts node`, `decides`
    Effect(Span, Option<Span>),
    /// `needs`, `ensures`, `follows` or `ends`, with the claims. The roles after `argument` have the same form.
    Claims(Span, Vec<Claim>),
    /// `gives { count: number }`, with the span of the keyword.
    Gives(Span, Type),
    /// `prepares`, `preflight`, `long`
    Flag(Span),
    /// `undo ... if ...`
    Undo(Undo, Option<Expr>),
    /// `kind`, `property`, `takes`, `rights`, `root`, `note` or `source`, with its values.
    Detail(Span, Vec<Expr>),
    /// `timeout` or `retry`
    Policy(Policy),
}

/// The kinds of `undo` clauses in the header of a native task.
#[derive(Clone, Debug)]
pub(crate) enum Undo {
    /// `undo itself`
    Itself,
    /// `undo none "why"`
    None(Expr),
    /// `undo uncordon node`
    Step(Step),
}

/// `drained(node) if ...`
#[derive(Clone, Debug)]
pub(crate) struct Claim {
    /// The name of the fact.
    pub fact: Span,
    /// The parameters that the fact is about.
    pub of: Vec<Span>,
    /// The condition after `if`.
    pub when: Option<Expr>,
}

/// `{ ... }`
#[derive(Clone, Debug)]
pub(crate) struct Block {
    pub stmts: Vec<Stmt>,
    /// The block with its braces.
    pub span: Span,
}

/// A statement.
#[derive(Clone, Debug)]
pub(crate) enum Stmt {
    /// A step: words, arguments and an optional block.
    Step(Step),
    /// `let name: type = `, followed by a step. The type is optional.
    Let(Span, Option<Box<Type>>, Step),
    /// `each x in set { }`
    Each(Box<Each>),
    /// `if cond { } else { }`
    If(If),
    /// `when cond { } else { }`
    When(If),
    /// `gives EXPR`: the result of a task
    Gives(Expr),
    /// `parallel { }`
    Parallel(Block),
    /// A line of policy for the owner of the block.
    Policy(Policy),
}

impl Stmt {
    /// Returns the span to underline if the statement is in the wrong place.
    pub(crate) fn span(&self) -> Span {
        match self {
            Stmt::Step(step) => step.span,
            Stmt::Let(name, ..) => *name,
            Stmt::Each(each) => each.span,
            Stmt::If(choice) | Stmt::When(choice) => choice.arms[0].0.span,
            Stmt::Gives(value) => value.span,
            Stmt::Parallel(block) => block.span,
            Stmt::Policy(policy) => policy.span,
        }
    }

    /// Returns the blocks of a loop, a condition or a `parallel`.
    pub(crate) fn blocks(&self) -> Vec<&Block> {
        match self {
            Stmt::Each(each) => vec![&each.block],
            Stmt::If(choice) | Stmt::When(choice) => {
                choice.arms.iter().map(|(_, block)| block).chain(&choice.other).collect()
            }
            Stmt::Parallel(block) => vec![block],
            Stmt::Step(_) | Stmt::Let(..) | Stmt::Gives(_) | Stmt::Policy(_) => Vec::new(),
        }
    }

    /// Returns the called step, if the statement is a step or a `let`.
    pub(crate) fn step(&self) -> Option<&Step> {
        if let Stmt::Step(step) | Stmt::Let(.., step) = self { Some(step) } else { None }
    }

    /// Returns the policy, if the statement is a line of policy.
    pub(crate) fn policy(&self) -> Option<&Policy> {
        if let Stmt::Policy(policy) = self { Some(policy) } else { None }
    }
}

/// A call of a verb.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    /// The words and arguments in source order.
    pub args: Vec<Arg>,
    /// The optional block after the arguments.
    pub block: Option<Block>,
    /// The step without its block.
    pub span: Span,
}

/// One word of the verb, or one argument.
#[derive(Clone, Debug)]
pub(crate) enum Arg {
    /// A word, a value, or several values joined by commas.
    Plain(Vec<Expr>),
    /// `name=value`, or several values joined by commas.
    Named(Span, Vec<Expr>),
}

impl Arg {
    /// Returns the span of the argument with its name.
    pub(crate) fn span(&self) -> Span {
        match self {
            Arg::Plain(values) => span_of(values),
            Arg::Named(name, values) => name.to(span_of(values)),
        }
    }
}

/// An option: its name, and one value or several values joined by commas.
pub(crate) type Named = (Span, Vec<Expr>);

/// Returns the span of values that are joined by commas. There is at least one.
pub(crate) fn span_of(values: &[Expr]) -> Span {
    values[0].span.to(values[values.len() - 1].span)
}

/// `each x in set order by key name=value { }`
#[derive(Clone, Debug)]
pub(crate) struct Each {
    /// The loop variable.
    pub name: Span,
    /// The set to iterate over.
    pub over: Expr,
    /// The facts after `order by`, and whether `last` follows each of them.
    pub order: Vec<(Span, bool)>,
    /// The task of `order by TASK(node) last`, as a step.
    pub asks: Option<Step>,
    /// `batch=`, `canary=`, `soak=`
    pub options: Vec<Named>,
    /// The steps of one lane.
    pub block: Block,
    /// The part before the block.
    pub span: Span,
}

/// `if a { } else if b { } else { }`, or the same with `when`.
#[derive(Clone, Debug)]
pub(crate) struct If {
    /// The conditions and their blocks; never empty.
    pub arms: Vec<(Expr, Block)>,
    /// The block of the last `else`.
    pub other: Option<Block>,
}

/// One line of policy.
#[derive(Clone, Debug)]
pub(crate) struct Policy {
    pub kind: PolicyKind,
    pub span: Span,
}

/// The kinds of policy lines.
#[derive(Clone, Debug)]
pub(crate) enum PolicyKind {
    /// `timeout 10m`
    Timeout(Span),
    /// `retry 3 backoff 5s..1m`
    Retry(Span, Option<(Span, Span)>),
    /// `undo { }`
    Undo(Block),
    /// `name "..."`
    Name(Expr),
    /// `long`
    Long,
    /// `allow law "reason"`
    Allow(Span, Expr),
    /// `approve "question"`
    Approve(Expr),
    /// `window "Sat 02:00-05:00 Europe/Berlin"`
    Window(Expr),
    /// `before { }`
    Before(Block),
    /// `after { }`
    After(Block),
    /// `during { }`
    During(Block),
    /// `on failure { }`
    Handler(Block),
    /// `hosts "prometheus:9090", "hooks.slack.com"`
    Hosts(Vec<Expr>),
}

/// An expression as written in the source.
#[derive(Clone, Debug)]
pub(crate) struct Expr {
    pub kind: ExprKind,
    pub span: Span,
}

impl Expr {
    /// Returns the text of a string without interpolation.
    pub(crate) fn literal_text(&self) -> Option<String> {
        if let ExprKind::Text(text) = &self.kind { Some(text.clone()) } else { None }
    }
}

/// The kinds of written expressions.
#[derive(Clone, Debug)]
pub(crate) enum ExprKind {
    /// A bare word.
    Word,
    /// An expression with too many parts, which the parser does not keep.
    Endless,
    /// Digits with or without a unit.
    Quantity,
    /// `v1.34.2`, `v1.34`
    Version,
    /// A string without interpolation. Its escapes are resolved.
    Text(String),
    /// A string that contains `${ }`.
    Interpolated(Vec<Expr>),
    /// `[a, b]`
    List(Vec<Expr>),
    /// `{ a: x, b: y }`
    Record(Vec<(Span, Expr)>),
    /// `first(x)`
    Call(Span, Vec<Expr>),
    /// `to=x`, a named argument of a function.
    Named(Span, Box<Expr>),
    /// `x.fact`
    Fact(Box<Expr>, Span),
    /// `not x`
    Not(Box<Expr>),
    /// `a + b`
    Binary(Op, Box<Expr>, Box<Expr>),
    /// `set where condition`
    Where(Box<Expr>, Box<Expr>),
}

/// `test "name" { on sim(3+5@v1.33.4) ... expect done }`
#[derive(Clone, Debug)]
pub(crate) struct Test {
    /// The name, with its quotes.
    pub name: Expr,
    /// The lines that belong to the test itself.
    pub lines: TestLines,
    /// The steps between these lines.
    pub block: Block,
}

/// The lines of a test that are not steps, by kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct TestLines {
    /// `playbook ./upgrade`
    pub playbook: Option<Span>,
    /// `on sim(3+5@v1.33.4)`
    pub cluster: Option<TestCluster>,
    /// `seed 7`, at the end of this line.
    pub seed: Option<Span>,
    /// `fault F40@w2, F26@w1`
    pub faults: Vec<Span>,
    /// `answer "cat /etc/app/version" on w1 with "2.3.0" after=10m`
    pub answers: Vec<TestAnswer>,
    /// `approve "go on?"`
    pub approved: Vec<Expr>,
    /// `accept "disk-space@w2" why="known"`
    pub accepted: Vec<(Expr, Expr)>,
    /// `values "./prod.toml"`
    pub values: Option<Expr>,
    /// `join w6 after=10m`, `leave w2 after=10m`
    pub nodes: Vec<NodeEvent>,
    /// `set target=v1.34.2 batch=10%`
    pub set: Vec<Named>,
    /// `expect ...`, each with its line.
    pub expected: Vec<(Expect, Span)>,
    /// Each `playbook`, `values` and `on` after the first one.
    pub repeated: Vec<Span>,
}

/// The simulated hosts of a test.
#[derive(Clone, Debug)]
pub(crate) enum TestCluster {
    /// `sim(3+5@v1.33.4)`
    Shape(Span),
    /// `hosts("pg1", "pg2")`: hosts without a cluster.
    Hosts(Vec<Expr>),
}

/// A node that joins or leaves the cluster of a test.
#[derive(Clone, Debug)]
pub(crate) struct NodeEvent {
    /// `join` or `leave`
    pub word: Span,
    /// The name of the node.
    pub node: Span,
    /// `after=`, `pool=`, `version=`
    pub options: Vec<Named>,
}

/// The output of a command in a test.
#[derive(Clone, Debug)]
pub(crate) struct TestAnswer {
    /// The command line.
    pub line: Expr,
    /// The node after `on`.
    pub node: Option<Span>,
    /// The text after `with`.
    pub output: Expr,
    /// `exit=`, `after=`
    pub options: Vec<Named>,
}

/// An expectation of a test.
#[derive(Clone, Debug)]
pub(crate) enum Expect {
    /// `plan """..."""`
    Plan(Expr),
    /// `3 changes`
    Changes(Span),
    /// `failure "connection lost"`
    Failure(Expr),
    /// `done`, `paused "why"`, `refused K0602`
    RunOutcome(Span, Option<Expr>),
    /// `drain on w1`
    Planned(StepSelector),
    /// `no drain on w1`, `no drain on w1 failed`
    NoStep(StepSelector, Option<Span>),
    /// `drain on w1 skipped`
    StepOutcome(StepSelector, Span),
    /// `drain on w1 before uncordon on w1`
    Before(StepSelector, StepSelector),
}

/// Selects steps of a run: a verb, some of its arguments, and optionally a node.
#[derive(Clone, Debug)]
pub(crate) struct StepSelector {
    /// The verb and its arguments.
    pub step: Step,
    /// The node after `on`.
    pub node: Option<Span>,
}

/// The binary operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Op {
    /// `==`
    Eq,
    /// `!=`
    Ne,
    /// `<`
    Lt,
    /// `<=`
    Le,
    /// `>`
    Gt,
    /// `>=`
    Ge,
    /// `and`
    And,
    /// `or`
    Or,
    /// `in`
    In,
    /// `+`
    Add,
    /// `-`, for numbers, durations, sizes and node sets
    Sub,
}

impl Op {
    const ALL: [Op; 11] =
        [Op::Eq, Op::Ne, Op::Lt, Op::Le, Op::Gt, Op::Ge, Op::And, Op::Or, Op::In, Op::Add, Op::Sub];

    /// Returns the operator with a sign.
    pub(crate) fn of(sign: &str) -> Option<Op> {
        Op::ALL.into_iter().find(|op| op.sign() == sign)
    }

    /// Returns the sign, as in a playbook.
    pub(crate) fn sign(self) -> &'static str {
        match self {
            Op::Eq => "==",
            Op::Ne => "!=",
            Op::Lt => "<",
            Op::Le => "<=",
            Op::Gt => ">",
            Op::Ge => ">=",
            Op::And => "and",
            Op::Or => "or",
            Op::In => "in",
            Op::Add => "+",
            Op::Sub => "-",
        }
    }
}
