//! K1005: a block without steps.

use crate::ast::Stmt;
use crate::program::ExprKind;
use crate::value::Value;

use super::visit::{Owner, blocks, steps};
use super::{Found, Lint, Subject};

pub(super) const LINT: Lint = Lint { code: "K1005", check };

fn check(subject: &Subject<'_>, found: &mut Found) {
    blocks(subject.tree, &mut |owner, block| {
        let has_step = block.stmts.iter().any(|stmt| !matches!(stmt, Stmt::Policy(_)));
        let (span, what) = match owner {
            // These blocks contain policy. A handler or an undo without a step is an error, not a warning.
            Owner::Playbook | Owner::Step if block.stmts.is_empty() => {
                found.add(block.span, "this block is empty", "empty", "remove it, or add a policy");
                return;
            }
            Owner::Playbook | Owner::Step | Owner::Undo | Owner::Handler => return,
            _ if has_step => return,
            Owner::Stage(name) => (name, format!("the stage `{}`", subject.text(name))),
            Owner::Task(name) => (name, format!("the task `{}`", subject.text(name))),
            Owner::Each(each) => (each.span, "this `each`".to_string()),
            Owner::If(cond) => (cond, "this `if`".to_string()),
            Owner::When(cond) => (cond, "this `when`".to_string()),
            Owner::Else => (block.span, "this `else`".to_string()),
            Owner::Parallel => (block.span, "this `parallel`".to_string()),
        };
        let message = format!("{what} has no step, so it does nothing");
        found.add(span, message, "no step", "remove it, or add a step");
    });
    steps(subject, &mut |step, task, _| {
        if task.has_command_line()
            && let ExprKind::Literal(Value::Text(text)) = &step.args[0].kind
            && text.trim().is_empty()
        {
            let message = "this command line is empty, so the step does nothing";
            found.add(step.args[0].span, message, "no command", "write the command, or remove the step");
        }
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
                3:13 `""` warning K1005 this command line is empty, so the step does nothing
                    write the command, or remove the step
                4:14 `"  "` warning K1005 this command line is empty, so the step does nothing
                    write the command, or remove the step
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
                2:7 `a` warning K1005 the stage `a` has no step, so it does nothing
                    remove it, or add a step
                4:31 `{ }` warning K1005 this block is empty
                    remove it, or add a policy
                6:1 `each node in workers` warning K1005 this `each` has no step, so it does nothing
                    remove it, or add a step
                7:5 `count(workers) > 3` warning K1005 this `if` has no step, so it does nothing
                    remove it, or add a step
                7:33 `{ }` warning K1005 this `else` has no step, so it does nothing
                    remove it, or add a step
                8:11 `{ }` warning K1005 this `parallel` has no step, so it does nothing
                    remove it, or add a step
                11:6 `rest` warning K1005 the task `rest` has no step, so it does nothing
                    remove it, or add a step
                ok
            "#]],
        );
    }
}
