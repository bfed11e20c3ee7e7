//! Lints about blocks and texts that contain too little.

use crate::ast::{Expr, Item, PolicyKind, Stmt};
use crate::messages::PlaybookProblem;
use crate::program::ExprKind;
use crate::value::Value;

use super::visit::{BlockOwner, blocks, policy_lines, steps};
use super::{LintSubject, LintWarnings};

/// K1005: a block without steps.
pub(super) fn empty_block(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    blocks(subject.tree, &mut |owner, block| {
        let has_step = block.stmts.iter().any(|stmt| !matches!(stmt, Stmt::Policy(_)));
        let asks = block
            .stmts
            .iter()
            .filter_map(Stmt::policy)
            .any(|line| matches!(line.kind, PolicyKind::Approve(_)));
        let (span, what) = match owner {
            // These blocks contain policy. A handler or an undo without a step is an error, not a warning.
            // A policy can be a comment, until the user needs it.
            BlockOwner::Playbook if subject.text(block.span).contains('#') => return,
            BlockOwner::Playbook | BlockOwner::Step if block.stmts.is_empty() => {
                found.push(PlaybookProblem::EmptyBlock.at(block.span));
                return;
            }
            BlockOwner::Playbook | BlockOwner::Step | BlockOwner::Undo | BlockOwner::Handler => return,
            _ if has_step => return,
            BlockOwner::If(_) | BlockOwner::When(_) | BlockOwner::Else if asks => return,
            BlockOwner::Stage(name) => (name, format!("the stage `{}`", subject.text(name))),
            BlockOwner::Task(name) => (name, format!("the task `{}`", subject.text(name))),
            BlockOwner::Each(each) => (each.span, "this `each`".to_string()),
            BlockOwner::If(cond) => (cond, "this `if`".to_string()),
            BlockOwner::When(cond) => (cond, "this `when`".to_string()),
            BlockOwner::Else => (block.span, "this `else`".to_string()),
            BlockOwner::Parallel => (block.span, "this `parallel`".to_string()),
        };
        found.push(PlaybookProblem::BlockWithoutStep(&what).at(span));
    });
    empty_command_line(subject, found);
}

/// Reports the steps whose command line is blank.
fn empty_command_line(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    steps(subject, &mut |step, task, _| {
        if task.has_command_line()
            && let ExprKind::Literal(Value::Text(text)) = &step.args[0].kind
            && text.trim().is_empty()
        {
            found.push(PlaybookProblem::EmptyCommandLine.at(step.args[0].span));
        }
    });
}

/// K1013: a `parallel` block with only one statement.
pub(super) fn single_parallel(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    blocks(subject.tree, &mut |owner, block| {
        if matches!(owner, BlockOwner::Parallel)
            && let [Stmt::Step(_) | Stmt::Let(..) | Stmt::Each(_)] = block.stmts.as_slice()
        {
            found.push(PlaybookProblem::SingleParallel.at(block.span));
        }
    });
}

/// K1015: an empty title, reason or approval question.
pub(super) fn empty_message(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let is_empty = |text: &Expr| text.literal_text().is_some_and(|text| text.trim().is_empty());
    for item in &subject.tree.items {
        if let Item::Playbook { title, .. } = item
            && is_empty(title)
        {
            found.push(PlaybookProblem::EmptyTitle.at(title.span));
        }
    }
    policy_lines(subject.tree, &mut |policy| match &policy.kind {
        PolicyKind::Allow(law, reason) if is_empty(reason) => {
            found.push(PlaybookProblem::EmptyReason(subject.text(*law)).at(reason.span));
        }
        PolicyKind::Approve(question) if is_empty(question) => {
            found.push(PlaybookProblem::EmptyQuestion.at(question.span));
        }
        _ => {}
    });
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::{check, steps};

    #[test]
    fn an_empty_command_line_is_reported() {
        steps(
            "run command \"\" on=local\nread command \"  \" on=local",
            expect![[r#"
                3:13 `""` warning K1005 the command is empty, so the step does nothing
                    add a command, or remove the step
                4:14 `"  "` warning K1005 the command is empty, so the step does nothing
                    add a command, or remove the step
                ok
            "#]],
        );
    }

    #[test]
    fn a_block_without_steps_is_reported() {
        check(
            "playbook \"p\" { }\nstage a { timeout 5m }\nstage b {\n each node in workers { drain { }\n}\n\
             each node in workers { }\n if count(workers) > 3 { } else { }\n parallel { }\n rest\n}\ntask rest () { }",
            expect![[r#"
                1:14 `{ }` warning K1005 this block is empty
                    remove it, or add a policy
                2:7 `a` warning K1005 the stage `a` has no steps
                    remove it, or add a step
                4:31 `{ }` warning K1005 this block is empty
                    remove it, or add a policy
                6:1 `each node in workers` warning K1005 this `each` has no steps
                    remove it, or add a step
                7:5 `count(workers) > 3` warning K1005 this `if` has no steps
                    remove it, or add a step
                7:33 `{ }` warning K1005 this `else` has no steps
                    remove it, or add a step
                8:11 `{ }` warning K1005 this `parallel` has no steps
                    remove it, or add a step
                11:6 `rest` warning K1005 the task `rest` has no steps
                    remove it, or add a step
                ok
            "#]],
        );
    }

    #[test]
    fn a_parallel_block_with_one_step_is_reported() {
        steps(
            "parallel { run command \"a\" on=local }\nparallel { run command \"a\" on=local\n run command \"b\" on=local }",
            expect![[r#"
                3:10 `{ run command "a" on=local }` warning K1013 this `parallel` has only one step
                    add a step that can run at the same time, or remove `parallel`
                ok
            "#]],
        );
    }

    #[test]
    fn empty_titles_reasons_and_questions_are_reported() {
        check(
            "playbook \" \"\nstage s {\n approve \"  \"\n each node in workers {\n allow no-skew \"\"\n drain { allow budget \"it is empty\" }\n}\n}",
            expect![[r#"
                1:10 `" "` warning K1015 the title is empty
                    describe what the playbook does
                3:10 `"  "` warning K1015 this question is empty
                    say what the approver should check
                5:16 `""` warning K1015 `no-skew` is disabled without a reason
                    add a reason; it appears in the plan and the report
                ok
            "#]],
        );
    }
}
