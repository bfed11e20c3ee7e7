//! Finds programs that cannot break a law on any cluster, for example because they only run commands on the local host.
//! `kup check` does not plan them.

use std::collections::HashSet;

use dsl::program::{
    ArgumentRole, Block, Effect, ExprKind, OnFailure, Program, Step, Stmt, Task, TaskBody, VerbKind,
    is_node_param,
};
use dsl::value::{LOCAL, Value};

use super::{Law, MANIFESTS};

/// Returns whether a plan of the program could break a law. If not, `violations` finds nothing in any of its plans.
pub fn applies_to(program: &Program) -> bool {
    // The laws judge the steps of the stages and of their `undo` blocks. A hook changes nothing.
    let mut blocks: Vec<&Block> = program.bodies().collect();
    let mut seen = HashSet::new();
    while let Some(block) = blocks.pop() {
        for stmt in &block.0 {
            blocks.extend(stmt.blocks());
            let Stmt::Step(call) = stmt else { continue };
            blocks.extend(&call.policy.undo);
            let task = &program.tasks[call.task.0 as usize];
            if Law::ALL.iter().any(|law| reads(*law, program, task, call)) {
                return true;
            }
            if let TaskBody::Steps { body, .. } = &task.body
                && seen.insert(call.task)
            {
                blocks.push(body);
            }
        }
    }
    false
}

/// Returns whether a law reads something that this call of a task adds to a plan. Each step that changes a node also
/// ensures `changed(node)`, but a law reads this only if a task needs it.
fn reads(law: Law, program: &Program, task: &Task, call: &Step) -> bool {
    let header = &task.header;
    match law {
        Law::ControlPlaneFirst | Law::NoSkew | Law::OneMinorAtATime => !header.ensures.is_empty(),
        Law::SnapshotFirst | Law::DrainFirst | Law::NeedsFirst => !header.needs.is_empty(),
        Law::OneControlPlaneAtATime | Law::Budget => {
            let is_command = matches!(header.kind, VerbKind::Command | VerbKind::Setup | VerbKind::Restart)
                || may_write_manifest(task, call);
            !header.ensures.is_empty()
                || header.effect == Effect::DisruptsNode
                || (is_command && !is_local(task, call))
        }
        Law::UndoOrSaySo => {
            program.handlers().any(|handler| *handler == OnFailure::Rollback)
                || !program.attachments.is_empty()
        }
    }
}

/// Returns whether a call can write the manifest of a static pod.
fn may_write_manifest(task: &Task, call: &Step) -> bool {
    let file = task.header.traits.param(ArgumentRole::File);
    let mut paths = task.params.iter().zip(&call.args).filter(|(param, _)| Some(param.name.as_str()) == file);
    let is_other = |path: &ExprKind| matches!(path, ExprKind::Literal(Value::Text(path)) if !path.starts_with(MANIFESTS));
    task.header.kind == VerbKind::File && !paths.all(|(_, path)| is_other(&path.kind))
}

/// Returns whether a call certainly works on the local host, and not on a node.
fn is_local(task: &Task, call: &Step) -> bool {
    let mut nodes = task.params.iter().zip(&call.args).filter(|(param, _)| is_node_param(&param.name));
    // A script can also read the node around it.
    !matches!(task.body, TaskBody::Script(_))
        && nodes.all(|(_, arg)| matches!(&arg.kind, ExprKind::Literal(Value::Node(name)) if name == LOCAL))
}
