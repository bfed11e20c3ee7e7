//! Lints about modules, variables and parameters that have no use.

use std::collections::{HashMap, HashSet};

use crate::messages::PlaybookProblem;
use crate::program::{ExprKind, Policy, Task, TaskBody};
use crate::span::Span;
use crate::value::Type;

use super::visit::{bodies, loops, used_slots};
use super::{LintSubject, LintWarnings, deletion};

/// K1014: a `use` of a module that is already in scope.
pub(super) fn redundant_use(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let mut seen: Vec<&str> = Vec::new();
    for span in subject.tree.uses().flatten() {
        let path = subject.text(*span);
        let problem = if subject.always.contains(&path) {
            PlaybookProblem::UseOfPrelude(path)
        } else if seen.contains(&path) {
            PlaybookProblem::SecondUse(path)
        } else {
            seen.push(path);
            continue;
        };
        found.push(problem.at(*span).delete(deletion::module(subject.sources, subject.tree, *span)));
    }
}

/// K1016: a loop over a list whose steps never use the loop variable, so all lanes do the same.
pub(super) fn unused_loop_variable(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    loops(subject, &mut |each, _| {
        // If the elements are nodes, the steps use the node of the lane even without naming it.
        let Type::List(of) = &each.over.ty else { return };
        if **of == Type::Node || each.body.0.is_empty() {
            return;
        }
        if !used_slots(&each.policy, &each.body, []).contains(&each.slot) {
            found.push(PlaybookProblem::UnusedLoopVariable(&each.name).at(each.span));
        }
    });
}

/// K1017: a task parameter that the steps of the task never use.
pub(super) fn unused_task_param(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let tasks: HashMap<Span, &Task> = subject.program.tasks.iter().map(|task| (task.span, task)).collect();
    for declaration in subject.tree.tasks() {
        let Some(task) = tasks.get(&declaration.name()) else { continue };
        let TaskBody::Steps { policy, body, gives, .. } = &task.body else { continue };
        let used = used_slots(policy, body, gives.iter().chain(task.header.claim_parts()));
        for (param, _) in &declaration.params {
            let name = subject.text(param.name);
            let Some(slot) = task.slot_of(name) else { continue };
            // A task can have the node of the lane as a parameter without using it.
            let default = task.params[slot].default.as_ref();
            let is_here = default.is_some_and(|default| matches!(default.kind, ExprKind::Here));
            // The steps inside read the argument as a setting.
            let is_setting = task.params[slot].setting().is_some();
            if !is_here && !is_setting && !body.0.is_empty() && !used.contains(&(slot as u32)) {
                found.push(PlaybookProblem::UnusedTaskParam { task: &task.name, name }.at(param.name));
            }
        }
    }
}

/// K1019: a result that is never used.
pub(super) fn unused_result(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let inherited = subject.program.stages.iter().flat_map(|stage| &stage.inherited);
    let inherited: HashSet<Span> = inherited.map(|(_, name)| *name).collect();
    for (body, gives) in bodies(subject) {
        let results: Vec<_> = body.steps().filter_map(|step| step.result.as_ref()).collect();
        if results.is_empty() {
            continue;
        }
        let used = used_slots(&Policy::default(), body, gives);
        for result in results {
            // A declared type checks the output, also if nothing uses it.
            if !used.contains(&result.slot) && !inherited.contains(&result.span) && result.parsed_as.is_none()
            {
                found.push(PlaybookProblem::UnusedResult(&result.name).at(result.span));
            }
        }
    }
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::{check, steps};

    #[test]
    fn a_second_use_of_a_module_is_reported() {
        check(
            "use std/node, std/etcd\nuse std/etcd\nplaybook \"p\"\nstage s { drain node=local\n etcd snapshot into=\"./s\" }",
            expect![[r#"
                1:5 `std/node` warning K1014 `std/node` is imported automatically
                    remove it
                2:5 `std/etcd` warning K1014 `std/etcd` is already imported
                    remove it
                ok
            "#]],
        );
    }

    #[test]
    fn an_unused_loop_variable_is_reported() {
        steps(
            "each x in [\"a\", \"b\"] { run command \"date\" on=local }\n\
             each x in [\"a\", \"b\"] { run command \"date\" on=local { name \"${x}\" } }\n\
             each x in [\"a\", \"b\"] { each node in workers where zone == x { drain } }\n\
             each node in workers { run command \"date\" on=local }",
            expect![[r#"
                3:1 `each x in ["a", "b"]` warning K1016 unused loop variable `x`
                    use the loop variable, or remove the loop
                ok
            "#]],
        );
    }

    #[test]
    fn an_unused_parameter_of_a_task_is_reported() {
        check(
            "playbook \"p\"\nstage s { each node in workers { greet name=\"a\" loud=true often=3 } }\n\
             task greet (node: node = here; name: string, loud: bool, often: number) {\n\
             if loud { run command \"echo ${name}\" on=local }\n}",
            expect![[r#"
                3:58 `often` warning K1017 `greet` never uses its parameter `often`
                    use it, or remove it
                ok
            "#]],
        );
    }

    #[test]
    fn the_argument_of_an_order_is_a_use() {
        check(
            "playbook \"p\"\nstage s {\n\
             each item in [\"a\", \"b\"] { each node in workers order by wanted(item) last { drain } }\n\
             let output = read command \"a\" on=local\n\
             each node in workers order by wanted(output) last { drain }\n\
             sorted \"a\"\n}\n\
             task sorted (key: string) { each node in workers order by wanted(key) last { drain } }\n\
             task wanted (key: string) { gives key == \"a\" }",
            expect![[r#"
                ok
            "#]],
        );
    }

    #[test]
    fn an_unused_result_is_reported() {
        steps(
            "let a = read command \"a\" on=local\nlet b = read command \"b\" on=local\n\
             when b == \"x\" { let c = read command \"c\" on=local\n\
             run command \"x\" on=local { undo { run command \"back to ${c}\" on=local } } }\n\
             let d = read command \"d\" on=local\nrun command \"y\" on=local { name \"y for ${d}\" }",
            expect![[r#"
                3:5 `a` warning K1019 unused result `a`
                    use it, or remove the `let`
                ok
            "#]],
        );
    }
}
