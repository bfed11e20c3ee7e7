//! Lints about the policy of a step: its timeout, its retries and its undo.

use crate::ast::PolicyKind;
use crate::law::Law;
use crate::messages::PlaybookProblem;
use crate::program::{ArgumentRole, Effect, ExprKind, Stmt, TaskBody, Timeout, UndoClass};
use crate::span::Span;
use crate::value::{Value, duration};

use super::deletion::{StepBlocks, without_comment};
use super::visit::{policy_lines, steps};
use super::{LintSubject, LintWarnings};

/// K1004: a step whose timeout is shorter than the grace period of the pods.
pub(super) fn timeout_below_grace(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    steps(subject, &mut |step, task, around| {
        if !task.is_native() {
            return;
        }
        let Some(at) = task.slot_of("grace") else { return };
        let ExprKind::Literal(Value::Duration(grace)) = step.args[at].kind else { return };

        // The innermost timeout applies.
        let mut policies = [&step.policy].into_iter().chain(around.policies.iter().rev().copied());
        // The timeout of the header has the lowest priority. In a task it is not used, because a caller can
        // set another timeout.
        let header = if around.in_task { None } else { task.header.policy.timeout };
        let timeout = match policies.find_map(|policy| policy.timeout).or(header) {
            Some(Timeout::Fixed(timeout)) => timeout,
            Some(Timeout::Param(id)) => {
                match subject.program.param(id).default.as_ref().map(|default| &default.kind) {
                    Some(ExprKind::Literal(Value::Duration(timeout))) => *timeout,
                    _ => return,
                }
            }
            None => return,
        };

        if timeout < grace {
            let timeout = &duration(timeout);
            let grace = &duration(grace);
            found.push(PlaybookProblem::TimeoutBelowGrace { timeout, grace }.at(step.args[at].span));
        }
    });
}

/// K1008: a step that could run forever, because neither the verb nor an enclosing scope has a timeout.
pub(super) fn missing_timeout(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    steps(subject, &mut |step, task, around| {
        let mut policies = around.policies.iter().copied().chain([&step.policy, &task.header.policy]);
        let is_native = task.is_native() && task.header.effect != Effect::Decides;
        // In a task, the caller can set the timeout.
        if is_native && !around.in_task && policies.all(|policy| policy.timeout.is_none()) {
            found.push(PlaybookProblem::MissingTimeout(&task.name).at(step.span));
        }
    });
}

/// K1009: a `retry` for a long verb that cannot be undone and whose header declares no retries.
pub(super) fn unsafe_retry(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let blocks = StepBlocks::of(subject);
    steps(subject, &mut |step, task, _| {
        let header = &task.header;
        let is_one_way = matches!(header.undo.as_slice(), [(UndoClass::OneWay(_), None)]);
        let is_retried = step.policy.retry.is_some_and(|retry| retry.times > 0);
        let is_repeatable = header.policy.retry.is_some() || step.policy.undo.is_some();
        if task.is_native() && is_retried && is_one_way && header.long && !is_repeatable {
            let deletion = blocks.retry(subject, step.span);
            found.push(PlaybookProblem::UnsafeRetry(&task.name).at(step.span).delete(deletion));
        }
    });
}

/// K1010: a `retry 0` that has no effect, or that has a `backoff` although there is no second attempt.
pub(super) fn zero_retry(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    policy_lines(subject.tree, &mut |policy| {
        if let PolicyKind::Retry(times, Some((from, to))) = policy.kind
            && subject.text(times) == "0"
        {
            let deletion = without_comment(subject.sources, Span { start: times.end, ..policy.span });
            found.push(PlaybookProblem::BackoffWithoutRetry.at(from.to(to)).delete(deletion));
        }
    });
    let blocks = StepBlocks::of(subject);
    steps(subject, &mut |step, task, around| {
        let is_zero = step.policy.retry.is_some_and(|retry| retry.times == 0);
        let mut others = around.policies.iter().copied().chain([&task.header.policy]);
        if is_zero && task.is_native() && !around.in_task && others.all(|policy| policy.retry.is_none()) {
            found.push(PlaybookProblem::ZeroRetry.at(step.span).delete(blocks.retry(subject, step.span)));
        }
    });
}

/// K1012: an `undo` that never runs, because its step changes nothing or calls a task made of steps, which
/// have their own undo.
pub(super) fn dead_undo(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    steps(subject, &mut |step, task, _| {
        let Some(undo) = &step.policy.undo else { return };
        if let Some((law, _)) = step.policy.allow.iter().find(|(law, _)| law == Law::UndoOrSaySo.name()) {
            found.push(PlaybookProblem::UndoAndAllow(law).at(step.span));
        }
        // A rollback repeats a wait that is its own undo.
        let is_own_undo = matches!(undo.0.as_slice(), [Stmt::Step(same)] if same.task == step.task && step.text.ends_with(&same.text));
        let can_wait = matches!(task.body, TaskBody::Script(_))
            || task.header.traits.param(ArgumentRole::Interval).is_some();
        if is_own_undo && can_wait {
            return;
        }
        let problem = match &task.body {
            TaskBody::Steps { .. } => PlaybookProblem::UndoOfSteps(&task.name),
            TaskBody::Script(_) => PlaybookProblem::UndoOfScript(&task.name),
            TaskBody::Native if task.header.effect != Effect::Reads => return,
            TaskBody::Native => PlaybookProblem::UndoWithoutChange(&task.name),
        };
        found.push(problem.at(step.span));
    });
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::{check, steps};

    #[test]
    fn a_timeout_below_the_grace_period_is_reported() {
        steps(
            "each node in workers {\n drain grace=5m { timeout 2m }\n drain grace=20m\n drain grace=2m { timeout 5m }\n}",
            expect![[r#"
                4:14 `5m` warning K1004 the step times out after 2m, but pods may take 5m to terminate
                    increase `timeout`, or reduce `grace`
                5:14 `20m` warning K1004 the step times out after 15m, but pods may take 20m to terminate
                    increase `timeout`, or reduce `grace`
                ok
            "#]],
        );
    }

    #[test]
    fn the_innermost_timeout_applies_and_a_caller_can_set_it() {
        check(
            "playbook \"p\" { timeout 1m }\nstage s { each node in workers { out\n drain grace=2m\n drain grace=2m { timeout 1h }\n}\n}\n\
             task out (node: node = here) { drain node grace=20m }",
            expect![[r#"
                3:14 `2m` warning K1004 the step times out after 1m, but pods may take 2m to terminate
                    increase `timeout`, or reduce `grace`
                ok
            "#]],
        );
    }

    #[test]
    fn a_step_without_any_timeout_is_reported() {
        check(
            "playbook \"p\"\nstage s { each node in workers { power cycle\n power cycle { timeout 5m }\n drain\n}\n}\n\
             stage t { timeout 5m\n each node in workers { power cycle }\n}\n\
             native task power cycle (node: node = here)\n  disrupts node\n",
            expect![[r#"
                2:34 `power cycle` warning K1008 `power cycle` has no timeout
                    add `{ timeout 10m }`, or a `timeout` clause to the verb's header
                ok
            "#]],
        );
    }

    #[test]
    fn the_retry_of_a_long_step_without_undo_is_reported() {
        check(
            "playbook \"p\"\nuse std/kubeadm\nstage s { each node in workers { flash firmware { retry 3 }\n\
             flash firmware { retry 0 }\n kubeadm upgrade apply to=v1.34.2 { retry 3 }\n\
             run command \"x\" { retry 3 }\n}\n}\n\
             native task flash firmware (node: node = here)\n  disrupts node\n  undo none \"there is no old firmware\"\n  long\n  \
             timeout 1h\n",
            expect![[r#"
                3:34 `flash firmware` warning K1009 `flash firmware` cannot be undone and is not safe to retry
                    remove `retry`, so that a failure pauses the run
                4:1 `flash firmware` warning K1010 `retry 0` is already the default for this step
                    remove `retry 0`, or increase the number of retries
                ok
            "#]],
        );
    }

    #[test]
    fn zero_retries_are_reported() {
        steps(
            "each node in workers {\n run command \"a\" { retry 0 }\n drain { retry 0 }\n drain { retry 0 backoff 1s..5s }\n\
             each x in [\"a\"] {\n  retry 3\n  run command \"${x}\" { retry 0 }\n }\n}",
            expect![[r#"
                4:2 `run command "a"` warning K1010 `retry 0` is already the default for this step
                    remove `retry 0`, or increase the number of retries
                6:26 `1s..5s` warning K1010 `backoff` has no effect with `retry 0`
                    remove `backoff`, or increase the number of retries
                ok
            "#]],
        );
    }

    #[test]
    fn an_undo_makes_the_disabled_law_redundant() {
        steps(
            "run command \"a\" on=local {\n allow undo-or-say-so \"it only prints\"\n undo { run command \"b\" on=local }\n}",
            expect![[r#"
                3:1 `run command "a" on=local` warning K1012 the step has an `undo`, so `allow undo-or-say-so` has no effect
                    remove the `undo` or the `allow`
                ok
            "#]],
        );
    }

    #[test]
    fn an_undo_for_a_step_that_changes_nothing_is_reported() {
        check(
            "playbook \"p\"\nstage s { each node in workers {\n wait healthy { undo { uncordon } }\n out { undo { uncordon } }\n\
             run command \"a\" { undo { run command \"b\" } }\n}\n}\ntask out (node: node = here) { drain node }",
            expect![[r#"
                3:2 `wait healthy` warning K1012 `wait healthy` changes nothing, so there is nothing to undo
                    move the `undo` block to the step that it reverts
                4:2 `out` warning K1012 `out` is undone step by step, so this `undo` never runs
                    move the `undo` block to the step that it reverts
                ok
            "#]],
        );
    }
}
