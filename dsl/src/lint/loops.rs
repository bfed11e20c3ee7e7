//! Lints about the options of an `each`.

use crate::law::Law;
use crate::messages::PlaybookProblem;
use crate::program::{Block, BuiltInNodeSet, Effect, Expr, ExprKind, Func, Op, Task, TaskBody};
use crate::value::{Batch, BatchSize, Type, Value};

use super::visit::loops;
use super::{LintSubject, LintWarnings, deletion};

const ALL_NODES: BatchSize = BatchSize::Share(10_000);

/// K1002: a `batch` that takes all nodes out of service at the same time.
pub(super) fn batch_of_all(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    loops(subject, &mut |each, _| {
        let Some(batch) = &each.batch else { return };
        let ExprKind::Literal(Value::Batch(Batch(sizes))) = &batch.kind else { return };
        if sizes.contains(&ALL_NODES)
            && each.over.ty == Type::Nodes
            && disrupts(&subject.program.tasks, &each.body)
        {
            let nodes = if sizes[0] == ALL_NODES { "all of these nodes" } else { "all remaining nodes" };
            found.push(PlaybookProblem::BatchOfAll(nodes).at(batch.span));
        }
    });
}

/// Returns whether a block takes its node out of service. The recursion ends, because lints run only if no
/// task calls itself.
fn disrupts(tasks: &[Task], block: &Block) -> bool {
    block.steps().any(|step| {
        let task = &tasks[step.task.0 as usize];
        match &task.body {
            TaskBody::Native => task.header.effect == Effect::DisruptsNode,
            TaskBody::Steps { body, .. } => disrupts(tasks, body),
            TaskBody::Script(_) => false,
        }
    })
}

/// K1003: a `batch` over control plane nodes or members of etcd. It has no effect, because they always run one at a time.
pub(super) fn control_plane_batch(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    loops(subject, &mut |each, around| {
        let Some(batch) = &each.batch else { return };
        let mut policies = around.policies.iter().copied().chain([&each.policy]);
        let is_allowed = policies.any(|policy| policy.allows(Law::OneControlPlaneAtATime));
        // In a task, the caller can disable the law.
        if let Some(servers) = only_servers(&each.over).filter(|_| !around.in_task && !is_allowed) {
            let deletion = deletion::argument(subject, "batch", batch.span);
            found.push(PlaybookProblem::BatchOfServers(servers).at(batch.span).delete(deletion));
        }
    });
}

/// Returns what a set contains, if these are only control plane nodes or members of etcd.
fn only_servers(set: &Expr) -> Option<&'static str> {
    match &set.kind {
        ExprKind::Set(BuiltInNodeSet::ControlPlane) => Some("control plane nodes"),
        ExprKind::Set(BuiltInNodeSet::Etcd) => Some("etcd members"),
        ExprKind::Where(of, _) | ExprKind::Binary(Op::Sub, of, _) => only_servers(of),
        ExprKind::Call(Func::Rest | Func::First, of) => only_servers(of.first()?),
        ExprKind::Binary(Op::Add, left, right) => only_servers(right).and(only_servers(left)),
        _ => None,
    }
}

/// K1007: a `soak` or a `canary` without effect, because there are no canary lanes.
pub(super) fn soak_without_canary(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    loops(subject, &mut |each, _| match (&each.canary, &each.soak) {
        (None, Some(soak)) => found.push(PlaybookProblem::SoakWithoutCanary.at(soak.span)),
        (Some(canary), _) if matches!(canary.kind, ExprKind::Literal(Value::Number(0))) => {
            let deletion = deletion::argument(subject, "canary", canary.span);
            found.push(PlaybookProblem::ZeroCanary.at(canary.span).delete(deletion));
        }
        (Some(_) | None, _) => {}
    });
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::steps;

    #[test]
    fn a_batch_of_one_is_allowed() {
        steps(
            "each node in workers batch=1 { drain }\neach node in workers batch=[1, 5] { drain }",
            expect![[r#"
                ok
            "#]],
        );
    }

    #[test]
    fn a_batch_of_all_nodes_is_reported_if_they_go_out_of_service() {
        steps(
            "each node in workers batch=100% { drain }\neach node in workers batch=[1, 100%] { drain }\n\
             each node in workers batch=100% { run command \"hostname\" }",
            expect![[r#"
                3:28 `100%` warning K1002 this takes all of these nodes out of service at the same time
                    use a smaller batch, such as `batch=10%`
                4:28 `[1, 100%]` warning K1002 this takes all remaining nodes out of service at the same time
                    use a smaller batch, such as `batch=10%`
                ok
            "#]],
        );
    }

    #[test]
    fn a_batch_of_control_plane_nodes_has_no_effect() {
        steps(
            "each node in rest(control_plane) batch=2 { drain }\neach node in nodes batch=2 { drain }",
            expect![[r#"
                3:40 `2` warning K1003 control plane nodes always run one at a time, so `batch` has no effect
                    remove `batch`
                ok
            "#]],
        );
    }

    #[test]
    fn a_batch_of_etcd_members_has_no_effect() {
        steps(
            "each node in etcd batch=3 { drain }",
            expect![[r#"
                3:25 `3` warning K1003 etcd members always run one at a time, so `batch` has no effect
                    remove `batch`
                ok
            "#]],
        );
    }

    #[test]
    fn a_disabled_law_makes_the_batch_effective() {
        steps(
            "each node in control_plane batch=2 {\n allow one-control-plane-at-a-time \"a rehearsal\"\n drain\n}",
            expect![[r#"
                ok
            "#]],
        );
    }

    #[test]
    fn a_soak_without_canaries_is_reported() {
        steps(
            "each node in workers soak=5m { drain }\neach node in workers canary=0 soak=5m { drain }\n\
             each node in workers canary=1 soak=5m { drain }",
            expect![[r#"
                3:27 `5m` warning K1007 `soak` has no effect without a canary
                    add `canary=1`, or end the block with the step `soak TIME` to wait after each lane
                4:29 `0` warning K1007 `canary=0` has no effect
                    write `canary=1`, or remove it
                ok
            "#]],
        );
    }
}
