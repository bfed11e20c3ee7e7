//! Tests with programs and inventories that are defined in code.

mod build;
pub(crate) mod dice;
mod expected_work;
mod longer;
pub(crate) mod playbook;
mod show;
mod when;
mod window;

use std::collections::HashMap;
use std::sync::Arc;

use dsl::program::*;
use dsl::span::{FileId, Span};
use dsl::value::{Type, Value, Version};

use super::{Plan, ProbeResult, StepId};
use crate::check::Check;
use crate::inventory::{Inventory, Node};

pub(crate) fn span(at: u32) -> Span {
    Span { file: FileId(0), start: at, end: at + 1 }
}

fn expr(kind: ExprKind, ty: Type) -> Expr {
    Expr { kind, ty, span: span(0) }
}

pub(crate) fn lit(value: Value) -> Expr {
    let ty = match &value {
        Value::Node(_) => Type::Node,
        Value::Number(_) | Value::Batch(_) => Type::Batch,
        Value::None => Type::Optional(Box::new(Type::Node)),
        Value::Word(word) => Type::Word(vec![word.clone()]),
        _ => Type::Text,
    };
    expr(ExprKind::Literal(value), ty)
}

pub(crate) fn word(text: &str) -> Expr {
    lit(Value::Word(text.into()))
}

pub(crate) fn text(text: &str) -> Expr {
    lit(Value::Text(text.into()))
}

pub(crate) fn local(slot: u32) -> Expr {
    expr(ExprKind::Local(slot), Type::Node)
}

pub(crate) fn here() -> Expr {
    expr(ExprKind::Here, Type::Node)
}

pub(crate) fn set(set: BuiltInNodeSet) -> Expr {
    expr(ExprKind::Set(set), Type::Nodes)
}

pub(crate) fn first(of: Expr) -> Expr {
    expr(ExprKind::Call(Func::First, vec![of]), Type::Node)
}

pub(crate) fn binary(op: Op, a: Expr, b: Expr) -> Expr {
    expr(ExprKind::Binary(op, Box::new(a), Box::new(b)), Type::Bool)
}

/// The first parameter of the playbook: the target version.
pub(crate) fn target() -> Expr {
    expr(ExprKind::Param(0), Type::Version)
}

fn claim(fact: &str, of: Expr) -> Claim {
    Claim { fact: fact.into(), of: vec![of], when: None }
}

fn role(role: ArgumentRole, param: &str) -> Arc<VerbTraits> {
    Arc::new(VerbTraits { roles: vec![(role, param.into())], properties: Vec::new() })
}

/// Creates a native verb. Parameters with a default come last.
fn native(name: &str, params: &[(&str, Option<Expr>)], header: VerbHeader) -> Task {
    let params = params.iter().map(|(name, default)| TaskParam {
        name: name.to_string(),
        ty: Type::Text,
        positional: matches!(*name, "line" | "scope" | "node"),
        default: default.clone(),
    });
    Task {
        name: name.into(),
        module: "std".into(),
        doc: String::new(),
        params: params.collect(),
        header,
        body: TaskBody::Native,
        script_place: None,
        span: span(0),
    }
}

pub(crate) const READY: u32 = 0;
pub(crate) const SNAPSHOT: u32 = 1;
pub(crate) const KUBEADM: u32 = 2;
pub(crate) const APPLY: u32 = 3;
pub(crate) const UPGRADE_NODE: u32 = 4;
pub(crate) const DRAIN: u32 = 5;
pub(crate) const KUBELET: u32 = 6;
pub(crate) const RESTART: u32 = 7;
pub(crate) const UNCORDON: u32 = 8;
pub(crate) const HEALTHY: u32 = 9;
pub(crate) const COMMAND: u32 = 10;
pub(crate) const WORKER: u32 = 11;
pub(crate) const UPDATES: u32 = 12;

/// A small set of verbs, similar to the standard library.
#[expect(clippy::too_many_lines, reason = "a table of verbs")]
fn verbs() -> Vec<Task> {
    let node = || ("node", Some(here()));
    let changes = VerbHeader { effect: Effect::ChangesNode, ..VerbHeader::default() };
    let disrupts = VerbHeader { effect: Effect::DisruptsNode, ..VerbHeader::default() };
    let itself = || vec![(UndoClass::Itself, None)];
    let one_way = || UndoClass::OneWay("kubeadm cannot downgrade a control plane".into());
    let is_control_plane = |slot| binary(Op::In, local(slot), set(BuiltInNodeSet::ControlPlane));
    let minutes =
        |m: u64| Policy { timeout: Some(dsl::program::Timeout::Fixed(m * 60_000)), ..Policy::default() };
    let steps = vec![
        call(KUBEADM, vec![local(1), local(0)]),
        call(UPGRADE_NODE, vec![local(0)]),
        call(DRAIN, vec![local(0)]),
        call(KUBELET, vec![local(1), local(0)]),
        call(RESTART, vec![local(0)]),
        call(HEALTHY, vec![word("node"), local(0)]),
        call(UNCORDON, vec![local(0)]),
    ];
    let mut worker = native("upgrade worker", &[node(), ("to", None)], VerbHeader::default());
    worker.body = TaskBody::Steps { policy: Policy::default(), body: Block(steps), gives: None, slots: 2 };
    vec![
        native("check nodes ready", &[], VerbHeader { preflight: true, ..VerbHeader::default() }),
        native(
            "etcd snapshot",
            &[("node", Some(first(set(BuiltInNodeSet::Etcd))))],
            VerbHeader {
                effect: Effect::ChangesHere,
                ensures: vec![claim("snapshot", word("cluster"))],
                prepares: true,
                ..VerbHeader::default()
            },
        ),
        native(
            "install kubeadm",
            &[("version", None), node()],
            VerbHeader {
                ensures: vec![claim("kubeadm_installed", local(1))],
                undo: itself(),
                ..changes.clone()
            },
        ),
        native(
            "kubeadm upgrade apply",
            &[("to", None), node()],
            VerbHeader {
                needs: vec![claim("snapshot", word("cluster"))],
                ensures: vec![claim("applied", word("cluster"))],
                undo: vec![(one_way(), None)],
                long: true,
                policy: minutes(30),
                ..disrupts.clone()
            },
        ),
        native(
            "kubeadm upgrade node",
            &[node()],
            VerbHeader {
                needs: vec![Claim { when: Some(is_control_plane(0)), ..claim("snapshot", word("cluster")) }],
                follows: vec![claim("applied", word("cluster")), claim("kubeadm_installed", local(0))],
                undo: vec![(one_way(), Some(is_control_plane(0))), (UndoClass::Itself, None)],
                ..disrupts.clone()
            },
        ),
        native(
            "drain",
            &[node()],
            VerbHeader {
                ensures: vec![claim("drained", local(0))],
                prepares: true,
                undo: vec![(UndoClass::By(Box::new(said(UNCORDON, vec![local(0)]))), None)],
                policy: minutes(15),
                ..disrupts.clone()
            },
        ),
        native(
            "install kubelet",
            &[("version", None), node()],
            VerbHeader {
                needs: vec![claim("drained", local(1))],
                ensures: vec![claim("kubelet_installed", local(1))],
                undo: itself(),
                ..changes.clone()
            },
        ),
        native(
            "restart kubelet",
            &[node()],
            VerbHeader {
                kind: VerbKind::Restart,
                needs: vec![claim("drained", local(0))],
                follows: vec![claim("kubelet_installed", local(0))],
                ..disrupts.clone()
            },
        ),
        native(
            "uncordon",
            &[node()],
            VerbHeader {
                follows: vec![claim("drained", local(0))],
                ends: vec![claim("drained", local(0))],
                ..changes.clone()
            },
        ),
        native(
            "wait healthy",
            &[("scope", Some(word("node"))), node()],
            VerbHeader {
                follows: vec![claim("changed", local(1))],
                traits: role(ArgumentRole::HealthScope, "scope"),
                ..VerbHeader::default()
            },
        ),
        native(
            "run command",
            &[("line", None), ("on", Some(here()))],
            VerbHeader {
                kind: VerbKind::Command,
                traits: role(ArgumentRole::Command, "line"),
                undo: vec![(UndoClass::OneWay("nobody knows what it changes".into()), None)],
                gives: Some(Type::Text),
                ..changes.clone()
            },
        ),
        worker,
        native(
            "os updates",
            &[node()],
            VerbHeader {
                gives: Some(Type::Record(vec![
                    ("wanted".into(), Type::Bool),
                    ("count".into(), Type::Number),
                ])),
                ..VerbHeader::default()
            },
        ),
    ]
}

pub(crate) fn said(task: u32, args: Vec<Expr>) -> Step {
    Step::new(TaskId(task), args, String::new(), span(task))
}

pub(crate) fn call(task: u32, args: Vec<Expr>) -> Stmt {
    Stmt::Step(said(task, args))
}

/// Returns the statement `let todo = os updates`, with its result in slot 1.
pub(crate) fn todo() -> Stmt {
    let result = Some(Binding { name: "todo".into(), slot: 1, parsed_as: None, span: span(0) });
    Stmt::Step(Step { result, ..said(UPDATES, vec![here()]) })
}

/// Returns an expression for a field of the result in slot 1.
pub(crate) fn of_todo(field: &str, ty: Type) -> Expr {
    expr(ExprKind::Field(Box::new(expr(ExprKind::Local(1), Type::Text)), field.into()), ty)
}

pub(crate) fn when(cond: Expr, then: Vec<Stmt>, other: Vec<Stmt>) -> Stmt {
    let text = "todo.wanted".into();
    let span = span(0);
    Stmt::When(Box::new(If { cond, text, then: Block(then), other: Block(other), span }))
}

pub(crate) fn each(over: Expr, body: Vec<Stmt>) -> Each {
    Each {
        name: "node".into(),
        slot: 0,
        over,
        order: vec![],
        asks: None,
        batch: None,
        canary: None,
        soak: None,
        policy: Policy::default(),
        body: Block(body),
        before: 0,
        after: 0,
        span: span(0),
    }
}

pub(crate) fn stage(name: &str, after: &[u32], body: Vec<Stmt>) -> Stage {
    Stage {
        after: after.iter().map(|id| StageId(*id)).collect(),
        body: Block(body),
        slots: 2,
        ..Stage::new(name, span(0))
    }
}

pub(crate) fn program(stages: Vec<Stage>) -> Program {
    let param = Param {
        id: 0,
        set_at: None,
        definition: None,
        is_setting: false,
        is_shipped: false,
        name: "target".into(),
        ty: Type::Version,
        default: None,
        doc: "the version to reach".into(),
        span: span(0),
        role: None,
    };
    Program {
        brackets: Vec::new(),
        recovery: None,
        node_test: None,
        records: None,
        run_settings: Vec::new(),
        implies_first_workers: false,
        title: "Upgrade".into(),
        params: vec![param],
        fixed: Vec::new(),
        attachments: Vec::new(),
        tasks: verbs(),
        stages,
        on_failure: OnFailure::Pause(String::new()),
        hooks: Vec::new(),
        policy: Policy::default(),
    }
}

/// Returns a small version of the usual upgrade.
pub(crate) fn upgrade() -> Program {
    let is_first = binary(Op::Eq, local(0), first(set(BuiltInNodeSet::ControlPlane)));
    let choice = If {
        text: String::new(),
        cond: is_first,
        then: Block(vec![call(APPLY, vec![target(), here()])]),
        other: Block(vec![call(UPGRADE_NODE, vec![here()])]),
        span: span(0),
    };
    let control_plane = vec![
        call(KUBEADM, vec![target(), here()]),
        Stmt::If(Box::new(choice)),
        call(DRAIN, vec![here()]),
        call(KUBELET, vec![target(), here()]),
        call(RESTART, vec![here()]),
        call(HEALTHY, vec![word("node"), here()]),
        call(UNCORDON, vec![here()]),
    ];
    let workers = vec![call(WORKER, vec![here(), target()])];
    let mut lanes = each(set(BuiltInNodeSet::Workers), workers);
    lanes.order = vec![OrderKey { fact: "gpu".into(), last: true }];
    lanes.batch = Some(lit(Value::Number(2)));
    lanes.canary = Some(expr(ExprKind::Literal(Value::Number(1)), Type::Number));
    program(vec![
        stage("preflight", &[], vec![call(READY, vec![])]),
        stage("backup", &[0], vec![call(SNAPSHOT, vec![first(set(BuiltInNodeSet::Etcd))])]),
        stage(
            "control_plane",
            &[1],
            vec![Stmt::Each(Box::new(each(set(BuiltInNodeSet::ControlPlane), control_plane)))],
        ),
        stage("workers", &[2], vec![Stmt::Each(Box::new(lanes))]),
        stage("validate", &[3], vec![call(HEALTHY, vec![word("cluster"), lit(Value::None)])]),
    ])
}

pub(crate) fn version(text: &str) -> Value {
    Value::Version(text.parse().expect("a version"))
}

/// Creates an inventory with the given numbers of control plane nodes and workers. The second worker has a GPU.
pub(crate) fn inventory(control_planes: usize, workers: usize) -> Inventory {
    let mut inventory = Inventory::default();
    let node = |name: String, control_plane: bool, gpu: u64| Node {
        ssh: name.clone(),
        name,
        control_plane,
        etcd: control_plane,
        gpu,
        kubelet: Some(Version { major: 1, minor: 33, patch: 4, pre: String::new(), vendor: String::new() }),
        ready: true,
        ..Node::default()
    };
    for i in 1..=control_planes {
        inventory.nodes.insert(format!("cp{i}"), node(format!("cp{i}"), true, 0));
    }
    for i in 1..=workers {
        inventory.nodes.insert(format!("w{i}"), node(format!("w{i}"), false, u64::from(i == 2)));
    }
    inventory
}

pub(crate) fn plan(program: &Program, inventory: &Inventory) -> Plan {
    super::build(program, inventory, &[version("v1.34.2")]).expect("a plan")
}

pub(crate) fn id(plan: &Plan, key: &str) -> StepId {
    let keys = || plan.steps.iter().map(|s| s.key.as_str()).collect::<Vec<_>>();
    plan.ids().find(|id| plan.step(*id).key == key).unwrap_or_else(|| panic!("no `{key}` in {:?}", keys()))
}

/// Returns the answers of probes. All steps that change something have work, except those for which `done`
/// returns true.
pub(crate) fn probes(plan: &Plan, done: impl Fn(&super::Step) -> bool) -> HashMap<StepId, ProbeResult> {
    let answer = |step: &super::Step| match (step.effect, done(step)) {
        (Effect::Reads, _) if step.preflight => Check::Done("5 nodes ready".into()),
        (_, true) => Check::Done("is v1.34.2".into()),
        (_, false) => {
            Check::Needs { current: "v1.33.4".into(), desired: "v1.34.2".into(), undo_state: Value::None }
        }
    };
    plan.ids().map(|id| (id, Ok(answer(plan.step(id))))).collect()
}
