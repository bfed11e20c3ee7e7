//! Lints about handlers and hooks.

use crate::ast::Item;
use crate::messages::Problem;
use crate::program::{OnFailure, Stmt, TaskBody};

use super::{Found, Subject};

/// K1011: a handler above a stage, where it looks like a part of the sequence.
pub(super) fn handler_before_stage(subject: &Subject<'_>, found: &mut Found) {
    let items = &subject.tree.items;
    let last = items.iter().rposition(|item| matches!(item, Item::Stage { .. }));
    for item in &items[..last.unwrap_or(0)] {
        if let Item::On { event, .. } = item {
            found.push(Problem::HandlerBeforeStage(subject.text(*event)).at(*event));
        }
    }
}

/// K1018: a hook that never does anything, because its event never occurs or because it has no steps. Also a hook for
/// failed runs in a playbook that pauses after a failed step, because the hook would not report this failure.
pub(super) fn dead_hook(subject: &Subject<'_>, found: &mut Found) {
    let pauses = matches!(subject.program.on_failure, OnFailure::Pause(_) | OnFailure::Continue(_));
    for item in &subject.tree.items {
        let Item::On { event, block } = item else { continue };
        let words: Vec<&str> = subject.text(*event).split_whitespace().collect();
        let text = words.join(" ");
        let problem = match words.as_slice() {
            ["failure"] => continue,
            _ if block.stmts.is_empty() => Problem::EmptyHook(&text),
            ["node", ..] if !has_loop(subject) => Problem::NodeHookWithoutLoop(&text),
            // An author who reacts to every failed step in another hook may want this one only for `kup rollback`.
            ["run", "failed"] if pauses && !has_hook_for_failed_steps(subject) => {
                Problem::FailedHookOfPausedRun
            }
            _ => continue,
        };
        found.push(problem.at(*event));
    }
}

/// Returns whether a stage or a task has an `each`.
fn has_loop(subject: &Subject<'_>) -> bool {
    let stages = subject.program.stages.iter().map(|stage| &stage.body);
    let tasks = subject.program.tasks.iter().filter_map(|task| match &task.body {
        TaskBody::Steps { body, .. } => Some(body),
        TaskBody::Native | TaskBody::Script(_) => None,
    });
    stages.chain(tasks).any(|body| body.all().iter().any(|stmt| matches!(stmt, Stmt::Each(_))))
}

/// Returns whether the file has a hook that runs after each failed step.
fn has_hook_for_failed_steps(subject: &Subject<'_>) -> bool {
    for item in &subject.tree.items {
        let Item::On { event, .. } = item else { continue };
        let words: Vec<&str> = subject.text(*event).split_whitespace().collect();
        if matches!(words[..], ["run", "waiting"] | ["stage" | "step" | "attempt", "failed"]) {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {

    use expect_test::expect;

    use crate::tests::{check, run};

    #[test]
    fn a_handler_before_the_last_stage_is_reported() {
        let stage = "stage s { run command \"x\" on=local }\n";
        check(
            &format!("playbook \"p\"\non failure {{ rollback }}\n{stage}"),
            expect![[r#"
            2:4 `failure` warning K1011 `on failure` applies to the whole playbook, but stages follow it
                move it after the last stage
            ok
        "#]],
        );
        check(
            &format!("playbook \"p\"\n{stage}on failure {{ rollback }}\n"),
            expect![[r#"
            ok
        "#]],
        );
    }

    #[test]
    fn a_hook_without_an_effect_is_reported() {
        let tell = "task tell (text: string) script \"\"\"say(text)\"\"\"\n";
        let one = "playbook \"p\"\nstage s { run command \"x\" on=local }\n";
        check(
            &format!(
                "{one}on node done {{ tell text=\"x\" }}\non run done {{ }}\non step done {{ tell text=\"x\" }}\n{tell}"
            ),
            expect![[r#"
                3:4 `node done` warning K1018 `on node done` never fires, because there is no `each` over nodes
                    write `on step`, or move the steps into `each node in ... { }`
                4:4 `run done` warning K1018 `on run done` has no steps
                    add a step, or remove the hook
                ok
            "#]],
        );
        check(
            &format!(
                "playbook \"p\"\nstage s {{ each node in workers {{ drain }} }}\non node done {{ tell text=\"x\" }}\n{tell}"
            ),
            expect![[r#"
                ok
            "#]],
        );
    }

    #[test]
    fn a_hook_for_failed_runs_is_reported_if_the_run_pauses_after_a_failure() {
        let reported = |rest: &str| {
            let text = format!(
                "playbook \"p\"\nstage s {{ run command \"x\" on=local }}\non run failed {{ tell text=\"x\" }}\n{rest}\n\
                 task tell (text: string) script \"\"\"say(text)\"\"\"\n"
            );
            let checked = run(&[("test.kup", &text)]);
            assert!(checked.program.is_some(), "{:?}", checked.diagnostics);
            checked.diagnostics.iter().any(|found| found.code == "K1018")
        };
        for pauses in ["", "on failure { pause \"look\" }", "on failure { continue failures=2 }"] {
            assert!(reported(pauses), "{pauses}");
        }
        for fails in ["on failure { rollback }", "on failure { abort }"] {
            assert!(!reported(fails), "{fails}");
        }
        for handled in ["run waiting", "step failed", "stage failed", "attempt failed"] {
            assert!(!reported(&format!("on {handled} {{ tell text=\"x\" }}")), "{handled}");
        }
    }
}
