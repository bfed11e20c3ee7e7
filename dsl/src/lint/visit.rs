//! Traverses the syntax tree, for lints about the way something is written, and the checked program, for
//! lints about its meaning. A new kind of statement has to be added only here.

use std::collections::HashSet;

use crate::ast;
use crate::program::{Block, Each, Expr, Policy, Step, Stmt, Task, TaskBody};
use crate::span::Span;

use super::LintSubject;

/// The construct that a block belongs to.
#[derive(Clone, Copy)]
pub(super) enum BlockOwner<'t> {
    /// The playbook. Its block contains only policy.
    Playbook,
    /// A stage, with the span of its name.
    Stage(Span),
    /// A task, with the span of its name.
    Task(Span),
    /// A loop.
    Each(&'t ast::Each),
    /// An `if`, with the span of its condition.
    If(Span),
    /// A `when`, with the span of its condition.
    When(Span),
    /// The `else` of an `if` or a `when`.
    Else,
    /// A `parallel` block.
    Parallel,
    /// The block after a step, or that of an `at`.
    Step,
    /// An `undo`, `before`, `after` or `during` block.
    Undo,
    /// `on EVENT`
    Handler,
}

/// Visits all blocks of a syntax tree. Outer blocks are visited first.
pub(super) fn blocks<'t>(tree: &'t ast::File, visit: &mut dyn FnMut(BlockOwner<'t>, &'t ast::Block)) {
    for item in &tree.items {
        match item {
            ast::Item::Playbook { block: Some(block), .. } => within(BlockOwner::Playbook, block, visit),
            ast::Item::Stage { name, block, .. } => within(BlockOwner::Stage(*name), block, visit),
            ast::Item::On { block, .. } => within(BlockOwner::Handler, block, visit),
            ast::Item::At(at) => within(BlockOwner::Step, &at.block, visit),
            ast::Item::Task(task) => match &task.body {
                ast::TaskBody::Block(block) => within(BlockOwner::Task(task.name()), block, visit),
                ast::TaskBody::Native | ast::TaskBody::Script(_) => {}
            },
            ast::Item::Playbook { block: None, .. }
            | ast::Item::Use(_)
            | ast::Item::Base(_)
            | ast::Item::Set(_)
            | ast::Item::Hosts(_)
            | ast::Item::Param(_)
            | ast::Item::Let(_)
            | ast::Item::Broken { .. }
            | ast::Item::Test(_) => {}
        }
    }
}

/// Visits all lines of policy of a syntax tree.
pub(super) fn policy_lines(tree: &ast::File, visit: &mut dyn FnMut(&ast::Policy)) {
    blocks(tree, &mut |_, block| block.stmts.iter().filter_map(ast::Stmt::policy).for_each(&mut *visit));
}

fn within<'t>(
    owner: BlockOwner<'t>,
    block: &'t ast::Block,
    visit: &mut dyn FnMut(BlockOwner<'t>, &'t ast::Block),
) {
    visit(owner, block);
    for stmt in &block.stmts {
        if let Some(block) = stmt.step().and_then(|step| step.block.as_ref()) {
            within(BlockOwner::Step, block, visit);
        }
        match stmt {
            ast::Stmt::Each(each) => within(BlockOwner::Each(each), &each.block, visit),
            ast::Stmt::If(choice) | ast::Stmt::When(choice) => {
                let is_when = matches!(stmt, ast::Stmt::When(_));
                for (cond, block) in &choice.arms {
                    let owner = if is_when { BlockOwner::When(cond.span) } else { BlockOwner::If(cond.span) };
                    within(owner, block, visit);
                }
                if let Some(block) = &choice.other {
                    within(BlockOwner::Else, block, visit);
                }
            }
            ast::Stmt::Parallel(block) => within(BlockOwner::Parallel, block, visit),
            ast::Stmt::Step(_) | ast::Stmt::Let(..) | ast::Stmt::Gives(_) => {}
            ast::Stmt::Policy(policy) => {
                if let ast::PolicyKind::Undo(block)
                | ast::PolicyKind::Before(block)
                | ast::PolicyKind::During(block)
                | ast::PolicyKind::After(block) = &policy.kind
                {
                    within(BlockOwner::Undo, block, visit);
                } else if let ast::PolicyKind::Handler(block) = &policy.kind {
                    within(BlockOwner::Handler, block, visit);
                }
            }
        }
    }
}

/// The context of a statement.
#[derive(Clone)]
pub(super) struct StatementContext<'p> {
    /// The policies of the enclosing scopes, starting with the outermost one.
    pub(super) policies: Vec<&'p Policy>,
    /// Whether the statement is in a task or an attachment. The policy around its place then applies as well.
    pub(super) in_task: bool,
}

/// Visits all statements in the stages, attachments and tasks. Outer statements are visited first.
pub(super) fn stmts<'p>(subject: &LintSubject<'p>, visit: &mut dyn FnMut(&'p Stmt, &StatementContext<'p>)) {
    let mut around = StatementContext { policies: vec![&subject.program.policy], in_task: false };
    for stage in &subject.program.stages {
        around.policies.push(&stage.policy);
        through(&stage.body, &mut around, visit);
        around.policies.pop();
    }
    for attachment in &subject.program.attachments {
        for block in [&attachment.before, &attachment.after] {
            through(block, &mut StatementContext { policies: Vec::new(), in_task: true }, visit);
        }
    }
    for task in subject.program.tasks.iter().filter(|t| t.span.file == subject.file) {
        if let TaskBody::Steps { policy, body, .. } = &task.body {
            through(body, &mut StatementContext { policies: vec![policy], in_task: true }, visit);
        }
    }
}

/// Returns the blocks of the stages and tasks of the file, each with the result of its task. A slot belongs to the same variable
/// in the whole block.
pub(super) fn bodies<'p>(subject: &LintSubject<'p>) -> impl Iterator<Item = (&'p Block, Option<&'p Expr>)> {
    let file = subject.file;
    let tasks = subject.program.tasks.iter().filter(move |task| task.span.file == file);
    let tasks = tasks.filter_map(|task| match &task.body {
        TaskBody::Steps { body, gives, .. } => Some((body, gives.as_ref())),
        TaskBody::Native | TaskBody::Script(_) => None,
    });
    subject.program.stages.iter().map(|stage| (&stage.body, None)).chain(tasks)
}

/// Visits all steps with the tasks that they call.
pub(super) fn steps<'p>(
    subject: &LintSubject<'p>,
    visit: &mut dyn FnMut(&'p Step, &'p Task, &StatementContext<'p>),
) {
    stmts(subject, &mut |stmt, around| {
        if let Stmt::Step(step) = stmt {
            visit(step, &subject.program.tasks[step.task.0 as usize], around);
        }
    });
}

/// Returns the verbs and scripts that some blocks call, also through tasks, but not in `undo` blocks.
pub(super) fn reached<'p>(
    subject: &LintSubject<'p>,
    mut blocks: Vec<&'p Block>,
) -> Vec<(&'p Step, &'p Task)> {
    let mut seen = HashSet::new();
    let mut found = Vec::new();
    while let Some(block) = blocks.pop() {
        for step in block.steps() {
            let task = &subject.program.tasks[step.task.0 as usize];
            match &task.body {
                TaskBody::Steps { body, .. } => blocks.extend(seen.insert(step.task).then_some(body)),
                TaskBody::Native | TaskBody::Script(_) => found.push((step, task)),
            }
        }
    }
    found
}

/// Visits all loops.
pub(super) fn loops<'p>(subject: &LintSubject<'p>, visit: &mut dyn FnMut(&'p Each, &StatementContext<'p>)) {
    stmts(subject, &mut |stmt, around| {
        if let Stmt::Each(each) = stmt {
            visit(each, around);
        }
    });
}

fn through<'p>(
    block: &'p Block,
    around: &mut StatementContext<'p>,
    visit: &mut dyn FnMut(&'p Stmt, &StatementContext<'p>),
) {
    for stmt in &block.0 {
        visit(stmt, around);
        let known = around.policies.len();
        match stmt {
            Stmt::Step(step) => {
                if let Some(undo) = &step.policy.undo {
                    // The policy of the enclosing scopes does not apply to undo steps.
                    through(
                        undo,
                        &mut StatementContext { policies: Vec::new(), in_task: around.in_task },
                        visit,
                    );
                }
            }
            Stmt::Each(each) => around.policies.push(&each.policy),
            Stmt::If(_) | Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => {}
        }
        for block in stmt.blocks() {
            through(block, around, visit);
        }
        around.policies.truncate(known);
    }
}

/// Returns the slots of the parameters, loop variables and results that a scope uses, also in further expressions.
pub(super) fn used_slots<'p>(
    policy: &'p Policy,
    body: &'p Block,
    further: impl IntoIterator<Item = &'p Expr>,
) -> HashSet<u32> {
    let mut parts: Vec<&Expr> = further.into_iter().collect();
    body.add_expressions(Some(policy), &mut parts);
    parts.into_iter().flat_map(Expr::slots).map(|(slot, _)| slot).collect()
}
