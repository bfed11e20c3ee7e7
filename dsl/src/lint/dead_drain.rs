//! K1022: a `drain` whose `uncordon` comes before any other step.

use crate::messages::PlaybookProblem;
use crate::program::{Block, Claim, Effect, Expr, ExprKind, Step, Stmt, Task};

use super::{LintSubject, LintWarnings};

pub(super) fn check(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    // An `undo` block can call a task, and then runs all its steps. So only stages are checked.
    for stage in &subject.program.stages {
        check_block(subject, &stage.body, found);
        for stmt in stage.body.all() {
            // The steps of a `parallel` block have no order.
            if !matches!(stmt, Stmt::Parallel(_)) {
                stmt.blocks().for_each(|block| check_block(subject, block, found));
            }
        }
    }
}

/// Reports the drains of a block for which no step can be the reason.
fn check_block(subject: &LintSubject<'_>, block: &Block, found: &mut LintWarnings) {
    // The drains for which no step has been the reason yet, with their verbs.
    let mut unused: Vec<(&Step, &Task)> = Vec::new();
    for stmt in &block.0 {
        let Stmt::Step(step) = stmt else {
            unused.clear();
            continue;
        };
        let verb = &subject.program.tasks[step.task.0 as usize];
        // A person can work on the drained node before approving the step.
        if !verb.is_native() || step.policy.approve.is_some() {
            unused.clear();
            continue;
        }

        let header = &verb.header;
        // `delete node` also ends a drain, but needs it.
        if !header.ends.is_empty() && header.needs.is_empty() {
            for &(drain, drain_verb) in &unused {
                if ends((step, verb), (drain, drain_verb)) {
                    found.push(
                        PlaybookProblem::DeadDrain { name: &drain_verb.name, end: &verb.name }.at(drain.span),
                    );
                }
            }
        }

        // Each step that does more than prepare can be the reason for the earlier drains.
        if !header.needs.is_empty() || !header.prepares {
            unused.clear();
        }
        if header.prepares && header.effect == Effect::DisruptsNode {
            unused.push((step, verb));
        }
    }
}

/// Returns whether a step ends everything that a drain ensures. Both come with their verbs.
fn ends((step, verb): (&Step, &Task), (drain, drain_verb): (&Step, &Task)) -> bool {
    drain_verb.header.ensures.iter().all(|claim| {
        let ensured = fact(claim, drain);
        ensured.is_some() && verb.header.ends.iter().any(|claim| fact(claim, step) == ensured)
    })
}

/// Returns the name of a fact and the argument that it is about, for example `drained` and the loop variable `node`.
fn fact<'s>(claim: &'s Claim, step: &'s Step) -> Option<(&'s str, &'s ExprKind)> {
    match claim.of.as_slice() {
        [Expr { kind: ExprKind::Local(slot), .. }] if claim.when.is_none() => {
            Some((claim.fact.as_str(), &step.args.get(*slot as usize)?.kind))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::steps;

    #[test]
    fn a_drain_without_a_step_that_needs_it_is_reported() {
        steps(
            "each node in workers {\n drain grace=5m\n uncordon\n}\n\
             each node in workers {\n drain\n uncordon node\n}",
            expect![[r#"
                4:2 `drain grace=5m` warning K1022 `drain` only evicts the pods, because no step runs before `uncordon`
                    move the steps that need it in between; to only evict pods, add a check such as `check nodes ready`
                8:2 `drain` warning K1022 `drain` only evicts the pods, because no step runs before `uncordon`
                    move the steps that need it in between; to only evict pods, add a check such as `check nodes ready`
                ok
            "#]],
        );
    }

    #[test]
    fn a_drain_with_another_reason_is_allowed() {
        for reason in [
            "drain\n wait healthy\n soak 10m\n uncordon",
            "drain\n read command \"lsof\"\n uncordon",
            "drain\n run command \"power-cycle ${node}\" on=local\n uncordon",
            "drain\n uncordon { approve \"Is the new disk in ${node}?\" }",
            "drain\n if node.gpu > 0 { reboot }\n uncordon",
            "drain first(workers)\n uncordon",
            "parallel {\n drain\n uncordon\n }",
        ] {
            steps(
                &format!("each node in workers {{\n {reason}\n}}"),
                expect![[r#"
                    ok
                "#]],
            );
        }
    }
}
