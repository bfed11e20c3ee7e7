//! Lints about handlers and hooks.

use crate::ast::Item;
use crate::law::Law;
use crate::messages::PlaybookProblem;
use crate::program::{
    ArgumentRole, HookEvent, HookSubject, OnFailure, Step, Stmt, Task, TaskBody, UndoClass,
};

use super::visit::reached;
use super::{LintSubject, LintWarnings};

/// K1011: a handler above a stage, where it looks like a part of the sequence.
pub(super) fn handler_before_stage(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let items = &subject.tree.items;
    let last = items.iter().rposition(|item| matches!(item, Item::Stage { .. }));
    for item in &items[..last.unwrap_or(0)] {
        if let Item::On { event, .. } = item {
            found.push(PlaybookProblem::HandlerBeforeStage(subject.text(*event)).at(*event));
        }
    }
}

/// K1018: a hook that never does anything, because its event never occurs or because it has no steps. Also a hook for
/// the end of a run that misses a failure, because `on failure` ends the run in the other way.
pub(super) fn dead_hook(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    let program = subject.program;
    let pauses = matches!(program.on_failure, OnFailure::Pause(_) | OnFailure::Continue(_));
    let stage_handlers = || program.stages.iter().filter_map(|stage| stage.on_failure.as_ref());
    for item in &subject.tree.items {
        let Item::On { event, block } = item else { continue };
        let words: Vec<&str> = subject.text(*event).split_whitespace().collect();
        let text = words.join(" ");
        let problem = match words.as_slice() {
            ["failure"] => continue,
            _ if block.stmts.is_empty() => PlaybookProblem::EmptyHook(&text),
            ["node", ..] if !has_loop(subject) => PlaybookProblem::NodeHookWithoutLoop(&text),
            // An author who reacts to the other failures in another hook may want this one only for its own event.
            ["run", "failed"] if has_hook_for_failures(subject, "waiting") => continue,
            ["run", "failed"] if stage_handlers().any(|handler| *handler == OnFailure::Abort) => continue,
            ["run", "waiting"] if stage_handlers().any(|handler| *handler != OnFailure::Abort) => continue,
            ["run", "failed"] if pauses => PlaybookProblem::FailedHookOfPausedRun,
            ["run", "failed"] if subject.program.on_failure == OnFailure::Rollback => {
                let Some(verb) = point_of_no_return(subject) else { continue };
                PlaybookProblem::FailedHookPastNoReturn(verb)
            }
            ["run", "waiting"] if !pauses && !has_hook_for_failures(subject, "failed") => {
                PlaybookProblem::WaitingHookOfFailedRun
            }
            _ => continue,
        };
        found.push(problem.at(*event));
    }
}

/// K1018: a script in a hook for a failure or a pause that needs a node, which the event may not have.
pub(super) fn lost_alert(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    for hook in &subject.program.hooks {
        if !matches!(hook.when, HookEvent::Failed | HookEvent::Waiting) {
            continue;
        }

        for (_, task) in reached(subject, vec![&hook.body]) {
            let TaskBody::Script(script) = &task.body else { continue };
            if hook.on != HookSubject::Node && task.slot_of("node").is_none() && needs_node(script) {
                found.push(
                    PlaybookProblem::AlertNeedsNode { event: &hook.text, task: &task.name }.at(hook.span),
                );
            }
        }
    }
}

/// Returns whether a script reads a field of `node` and never tests that there is one.
fn needs_node(script: &str) -> bool {
    let is_tested =
        ["node ==", "node !=", "node ??", "type_of(node)"].iter().any(|test| script.contains(test));
    let mut words = script.split(|c: char| !c.is_alphanumeric() && !"_.".contains(c));
    !is_tested && words.any(|word| word.len() > "node.".len() && word.starts_with("node."))
}

/// Returns whether a stage or a task has an `each`.
fn has_loop(subject: &LintSubject<'_>) -> bool {
    let stages = subject.program.stages.iter().map(|stage| &stage.body);
    let tasks = subject.program.tasks.iter().filter_map(|task| match &task.body {
        TaskBody::Steps { body, .. } => Some(body),
        TaskBody::Native | TaskBody::Script(_) => None,
    });
    stages.chain(tasks).any(|body| body.all().iter().any(|stmt| matches!(stmt, Stmt::Each(_))))
}

/// Returns a verb whose change has no undo, after which a failure pauses the run instead of rolling it back.
fn point_of_no_return<'p>(subject: &LintSubject<'p>) -> Option<&'p str> {
    let is_one_way = |(step, task): &(&Step, &Task)| {
        let kept = task.header.traits.param(ArgumentRole::KeptFiles).and_then(|name| task.slot_of(name));
        let keeps_files = kept.is_some_and(|slot| subject.text(step.args[slot].span) != "[]");
        let has_undo = step.policy.undo.is_some() || keeps_files || step.policy.allows(Law::UndoOrSaySo);
        !has_undo && matches!(task.header.undo.last(), Some((UndoClass::OneWay(_), _)))
    };
    // `reached` starts with the last block, and the first such verb matters.
    let mut blocks = Vec::from_iter(subject.program.bodies());
    blocks.reverse();
    let (_, task) = reached(subject, blocks).into_iter().find(is_one_way)?;
    Some(&task.name)
}

/// Returns whether the file has a hook for each failed step, or for a run that ends in this state.
fn has_hook_for_failures(subject: &LintSubject<'_>, state: &str) -> bool {
    for item in &subject.tree.items {
        let Item::On { event, .. } = item else { continue };
        let words: Vec<&str> = subject.text(*event).split_whitespace().collect();
        if words == ["run", state] || matches!(words[..], ["stage" | "step" | "attempt", "failed"]) {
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
        assert!(!reported("on failure { abort }"));
        for handled in ["run waiting", "step failed", "stage failed", "attempt failed"] {
            assert!(!reported(&format!("on {handled} {{ tell text=\"x\" }}")), "{handled}");
        }
    }

    #[test]
    fn a_hook_that_can_fail_before_its_message_is_reported() {
        let reported = |event: &str, steps: &str, text: &str| {
            let text = format!(
                "playbook \"p\"\nstage s {{ each node in workers {{ drain }} }}\non {event} {{ {steps} }}\n\
                 task page () script \"\"\"http_post(\"https://pager.example\", #{{ text: {text} }})\"\"\"\n"
            );
            let checked = run(&[("test.kup", &text)]);
            assert!(checked.program.is_some(), "{:?}", checked.diagnostics);
            checked.diagnostics.iter().any(|found| found.code == "K1018")
        };
        assert!(reported("run waiting", "page", "node.name"));
        assert!(!reported("node failed", "page", "node.name"));
        for text in
            ["reason", "node?.name", "if node == () { reason } else { node.name }", "\"see the node.\""]
        {
            assert!(!reported("run waiting", "page", text), "{text}");
        }

        let read = "read command \"uptime\" on=local";
        assert!(!reported("run waiting", &format!("{read}\npage"), "reason"));
        assert!(!reported("run waiting", &format!("page\n{read}\npage"), "reason"));
        assert!(!reported("run done", &format!("{read}\npage"), "reason"));
    }

    #[test]
    fn a_hook_for_one_end_of_a_run_is_reported_if_a_rollback_can_end_in_the_other() {
        let reported = |step: &str, events: &[&str]| {
            let mut text = format!(
                "playbook \"p\"\nuse std/kubeadm\nstage s {{ each node in workers {{ {step} }} }}\non failure {{ rollback }}\n\
                 task tell () script \"\"\"say(reason)\"\"\"\ntask edit (node: node = here) {{ run command \"x\" on=node }}\n"
            );
            for event in events {
                text += &format!("on {event} {{ tell }}\n");
            }
            let checked = run(&[("test.kup", &text)]);
            assert!(checked.program.is_some(), "{:?}", checked.diagnostics);
            checked.diagnostics.iter().any(|found| found.code == "K1018")
        };
        for one_way in ["run command \"x\"", "edit", "upgrade control plane to=v1.34.2"] {
            assert!(reported(one_way, &["run failed"]), "{one_way}");
            assert!(!reported(one_way, &["run failed", "run waiting"]), "{one_way}");
        }
        for undone in [
            "write file \"/a\" text=\"a\"",
            "run command \"x\" { undo { edit } }",
            "run command \"x\" keeps=\"/a\"",
            "run command \"x\" { allow no-undo \"it only prints\" }",
            "upgrade worker to=v1.34.2",
        ] {
            assert!(!reported(undone, &["run failed"]), "{undone}");
            assert!(reported(undone, &["run waiting"]), "{undone}");
            assert!(!reported(undone, &["run waiting", "step failed"]), "{undone}");
        }
    }
}
