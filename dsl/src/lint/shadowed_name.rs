//! K1001: a loop variable or a result that hides another name, or a task parameter that hides a set.

use crate::ast::{self, Item};
use crate::messages::PlaybookProblem;
use crate::program::BuiltInNodeSet;
use crate::scope::NameScope;
use crate::span::Span;

use super::{LintSubject, LintWarnings};

pub(super) fn check(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let mut scope = NameScope::default();
    for set in BuiltInNodeSet::ALL {
        scope.push(set.name(), "the set");
    }
    let sets = scope.clone();
    for param in subject.program.params.iter().chain(&subject.program.fixed) {
        if param.span.file == subject.file {
            scope.push(&param.name, if param.definition.is_some() { "the value" } else { "the parameter" });
        }
    }

    for item in &subject.tree.items {
        if let Item::Stage { block, .. } = item {
            within(subject, block, &mut scope, found);
        }
    }

    for task in subject.tree.tasks() {
        let outside = scope.len();
        for (param, _) in &task.params {
            // A task parameter often has the same name as the playbook parameter that is passed to it.
            report(subject, param.name, &sets, found);
            scope.push(subject.text(param.name), "the parameter");
        }
        if let ast::TaskBody::Block(block) = &task.body {
            within(subject, block, &mut scope, found);
        }
        scope.truncate(outside);
    }
}

fn within<'s>(
    subject: &'s LintSubject<'_>,
    block: &ast::Block,
    scope: &mut NameScope<'s, &str>,
    found: &mut LintWarnings,
) {
    let outside = scope.len();
    for stmt in &block.stmts {
        let known = scope.len();
        let declared = match stmt {
            ast::Stmt::Let(name, ..) => Some((*name, "the result")),
            ast::Stmt::Each(each) => Some((each.name, "the loop variable")),
            _ => None,
        };
        if let Some((name, what)) = declared {
            report(subject, name, scope, found);
            scope.push(subject.text(name), what);
        }
        for block in stmt.blocks() {
            within(subject, block, scope, found);
        }
        // A result stays in scope until the end of the block.
        if !matches!(stmt, ast::Stmt::Let(..)) {
            scope.truncate(known);
        }
    }
    scope.truncate(outside);
}

fn report(subject: &LintSubject<'_>, span: Span, scope: &NameScope<'_, &str>, found: &mut LintWarnings) {
    let name = subject.text(span);
    if let Some(what) = scope.get(name) {
        found.push(PlaybookProblem::HiddenName { name, what }.at(span));
    }
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::{check, steps};

    #[test]
    fn a_loop_variable_that_hides_another_name_is_reported() {
        check(
            "playbook \"p\"\nparam image: string\nstage s {\n\
             each etcd in etcd { drain etcd }\n\
             each image in [\"a\", \"b\"] { run command \"${image}\" on=local }\n\
             each node in workers { each node in control_plane { drain node }\n}\n}\n\
             task show it () { run command \"${image}\" on=local }\nstage t { show it }",
            expect![[r#"
                4:6 `etcd` warning K1001 `etcd` shadows the set `etcd`
                    rename one of them
                5:6 `image` warning K1001 `image` shadows the parameter `image`
                    rename one of them
                6:29 `node` warning K1001 `node` shadows the loop variable `node`
                    rename one of them
                ok
            "#]],
        );
    }

    #[test]
    fn a_name_can_be_used_again_after_its_loop() {
        steps(
            "each node in control_plane { drain node }\neach node in workers { drain node }",
            expect![[r#"
                ok
            "#]],
        );
    }

    #[test]
    fn a_parameter_of_a_task_can_have_the_name_of_a_playbook_parameter() {
        check(
            "playbook \"p\"\nparam line: string\nstage s { say line=line workers=3 }\n\
             task say (; line: string, workers: number, node: node? = here) {\n\
             run command \"${line} ${workers} ${node}\" on=local\n}",
            expect![[r#"
                4:27 `workers` warning K1001 `workers` shadows the set `workers`
                    rename one of them
                ok
            "#]],
        );
    }
}
