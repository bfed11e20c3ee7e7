//! K1028: an `undo` block that replaces the undo of a built-in verb, and does not revert the change itself.

use crate::messages::PlaybookProblem;
use crate::program::{Claim, Step, Task, UndoClass, VerbKind};
use crate::value::Type;

use super::visit::{reached, steps};
use super::{LintSubject, LintWarnings};

/// The words with which a command replaces or removes the file at its end.
const WRITES: &str = "> cp install ln mv rm rsync sed tee";

/// The words with which a command reverts a package, a release or an object.
const REVERTS: &str =
    "annotate apply delete downgrade install label patch purge remove rollback scale uncordon uninstall";

/// The words with which a command reverts a service.
const SWITCHES: &str = "disable enable start stop";

pub(super) fn check(subject: &LintSubject<'_>, found: &mut LintWarnings) {
    steps(subject, &mut |step, task, _| {
        // `during` gives an empty block to the steps that need no undo.
        let Some(block) = step.policy.undo.as_ref().filter(|block| !block.0.is_empty()) else { return };
        if !matches!(task.header.undo.last(), Some((UndoClass::Itself | UndoClass::By(_), _))) {
            return;
        }

        // A task receives the names as parameters, so they can be compared only in the block itself.
        let names = names(subject, step, task);
        let restores = reached(subject, vec![block]).into_iter().any(|(undo, verb)| {
            let is_direct = block.steps().any(|own| own.span == undo.span);
            reverts(&undo.text, verb, task, if is_direct { &names } else { &[] })
        });
        if !restores {
            found.push(PlaybookProblem::ReplacedUndo(&task.name).at(step.span));
        }
    });
}

/// Returns the file, the packages, the service or the key that a step changes, as written.
fn names<'s>(subject: &'s LintSubject<'_>, step: &Step, task: &Task) -> Vec<&'s str> {
    let first = task.params.first().filter(|param| param.positional);
    let is_named = first.is_some_and(|param| matches!(param.ty.element(), Type::Text | Type::Word(_)));
    if is_named { words(subject.text(step.args[0].span)) } else { Vec::new() }
}

/// Returns whether a step of an `undo` block, with this text and verb, reverts what `task` does to these names.
fn reverts(text: &str, verb: &Task, task: &Task, names: &[&str]) -> bool {
    let mentions = |words: &[&str]| names.iter().all(|name| words.contains(name));
    let is_file = task.header.kind == VerbKind::File;
    if verb.has_command_line() && verb.header.kind == VerbKind::Command {
        let line = text.split(" on=").next().unwrap_or(text);
        return line.split([';', '&', '|']).map(words).any(|words| {
            let (known, operands) = match task.header.kind {
                VerbKind::File => (WRITES, words.len().saturating_sub(1)),
                _ if task.name.ends_with("service") => (SWITCHES, 0),
                _ => (REVERTS, 0),
            };
            known.split(' ').any(|word| words.contains(&word)) && mentions(&words[operands..])
        });
    }

    let overlap = |a: &[Claim], b: &[Claim]| a.iter().any(|a| b.iter().any(|b| a.fact == b.fact));
    let is_alike = verb.name == task.name || (is_file && verb.header.kind == VerbKind::File);
    (is_alike && mentions(&words(text)))
        || overlap(&verb.header.ends, &task.header.ensures)
        || overlap(&verb.header.ensures, &task.header.ends)
}

/// Splits source text into words, without quotes, interpolation marks and the dash with which kubectl removes a key.
fn words(text: &str) -> Vec<&str> {
    text.split(|c: char| c.is_whitespace() || "\"'\\,=[]${}".contains(c))
        .map(|word| word.trim_end_matches('-'))
        .filter(|word| !word.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::tests::run;

    const FILE: &str = r#"write file "/etc/a" text="new""#;

    fn is_reported(step: &str, undo: &str) -> bool {
        let text = format!(
            "playbook \"p\"\nuse std/kubeadm\nstage s {{ each node in workers {{\n{step} {{ undo {{\n{undo}\n}} }}\n}} }}\n\
             task put back (path: string; node: node = here) {{ write file path text=\"old\" on=node }}\n"
        );
        let checked = run(&[("test.kup", &text)]);
        assert!(checked.program.is_some(), "{text}{:?}", checked.diagnostics);
        checked.diagnostics.iter().any(|found| found.code == "K1028")
    }

    #[test]
    fn a_block_that_keeps_the_change_is_reported() {
        for (step, undo) in [
            (FILE, r#"restart service "app""#),
            (FILE, r#"run command "cat /etc/a > /loaded""#),
            (FILE, r#"run command "rm /tmp/cache && sysctl -p /etc/a""#),
            (FILE, r#"write file "/etc/ab" text="old""#),
            (r#"ensure line "/etc/a" "x=1""#, r#"run command "reload""#),
            (r#"ensure packages "a", "b""#, r#"ensure packages "a" installed=false"#),
            ("install kubelet version=v1.34.2", "restart kubelet"),
            ("install kubelet version=v1.34.2", r#"run command "systemctl restart kubelet""#),
            (r#"ensure packages "nginx""#, r#"run command "systemctl stop nginx""#),
            ("drain", "wait healthy"),
        ] {
            assert!(is_reported(step, undo), "{step}: {undo}");
        }
    }

    #[test]
    fn a_block_that_restores_or_replaces_nothing_is_accepted() {
        for (step, undo) in [
            (FILE, "write file \"/etc/a\" text=\"old\"\nrestart service \"app\""),
            (FILE, r#"run command "cp /etc/a.orig /etc/a && reload""#),
            (FILE, r#"run command "rm -f /etc/a" on=node"#),
            (FILE, r#"put back "/etc/a""#),
            (r#"ensure line "/etc/a" "x=1""#, r#"ensure line "/etc/a" "x=0""#),
            (r#"ensure service "app" running=false"#, r#"run command "systemctl start app""#),
            ("install kubelet, kubectl version=v1.34.2", "install kubectl, kubelet version=v1.33.4"),
            ("install kubelet version=v1.34.2", r#"run command "apt-get install -y kubelet=1.33.4-1.1""#),
            (r#"ensure label "maint" "yes""#, r#"run command "kubectl label node ${node} maint-" on=local"#),
            ("drain", "uncordon"),
            ("uncordon", "drain"),
            (r#"run command "edit" keeps="/etc/a""#, r#"run command "reload""#),
        ] {
            assert!(!is_reported(step, undo), "{step}: {undo}");
        }
    }
}
