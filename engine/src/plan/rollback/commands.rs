//! Classifies the user's commands for a rollback, by their syntax tree. Stored plans of all versions contain their command lines, so
//! the same code classifies them.

use std::collections::HashSet;

use dsl::program::{Kind, Role};

use crate::plan::undo::saved_paths;
use crate::plan::{Plan, Step, StepId, Undo};
use crate::shell::{commands_in, name_of, syntax};

/// The directory with the static pods of kubeadm.
pub(crate) const MANIFESTS: &str = "/etc/kubernetes/manifests/";

/// The steps of a plan whose commands matter to a rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct Commands {
    /// The commands without an undo that may load a configuration.
    pub(super) may_reload: HashSet<StepId>,
    /// The steps that stop a service, which their undo starts.
    pub(super) stop: HashSet<StepId>,
    /// The steps whose undo removes a package or a service.
    pub(super) install: HashSet<StepId>,
    /// The steps that may change a static pod.
    pub(super) change_manifest: HashSet<StepId>,
    /// The waits that look for a value which their lane writes.
    pub(super) expect_change: HashSet<StepId>,
}

impl Commands {
    pub(super) fn of(plan: &Plan) -> Commands {
        let mut all = Commands::default();
        for (id, step) in plan.ids().zip(&plan.steps) {
            let line = step.text_arg(Role::Command);
            if step.is_wait() && line.is_some_and(|line| expects_change(plan, id, line)) {
                all.expect_change.insert(id);
            }
            if step.kind == Kind::Command && step.undo == Undo::Nothing && !line.is_some_and(loads_nothing) {
                all.may_reload.insert(id);
            }
            if !plan.needs_replay(id) {
                continue;
            }

            let stops =
                line.is_some_and(|line| has_argument(line, &["stop"]) && !has_argument(line, &["start"]));
            if step.stops_service() || (stops && undo_has_argument(step, &["start"])) {
                all.stop.insert(id);
            }
            if uninstalls(step) {
                all.install.insert(id);
            }
            if may_change_manifest(step) {
                all.change_manifest.insert(id);
            }
        }
        all
    }
}

/// The effect of a command. Of several commands, the greatest one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Reads,
    /// It loads the current configuration, so it is safe to repeat.
    Reloads,
    /// It changes files, and loads nothing.
    Writes,
    Unknown,
}

/// Returns whether a command line only restarts or reloads, such as `nginx -t && systemctl reload nginx`.
pub(in crate::plan) fn reloads(line: Option<&str>) -> bool {
    line.is_some_and(|line| classes(line).into_iter().max() == Some(Class::Reloads))
}

fn loads_nothing(line: &str) -> bool {
    classes(line).iter().all(|class| matches!(class, Class::Reads | Class::Writes))
}

fn classes(line: &str) -> Vec<Class> {
    let commands = commands_in(line);
    let mut found = Vec::new();
    for (index, words) in commands.iter().enumerate() {
        let is_restart = commands[index + 1..].iter().any(|later| starts_again(words, later))
            || commands[..index].iter().any(|earlier| starts_again(earlier, words));
        found.push(if is_restart { Class::Reloads } else { class(words) });
    }
    if generates_file(line) {
        found.push(Class::Unknown);
    }
    found
}

/// Returns whether a line redirects output into a file, unless that is only the log of a restart.
fn generates_file(line: &str) -> bool {
    syntax::parse(line).iter().any(|part| {
        let has_file = part.file.as_ref().is_some_and(|(path, _)| path != "/dev/null");
        // `sh -c` has its redirections inside an argument.
        let has_inner_file = part.words.iter().skip(1).any(|word| word.contains('>') && generates_file(word));
        has_inner_file || (has_file && class(crate::shell::unwrapped(&part.words)) != Class::Reloads)
    })
}

fn starts_again(stop: &[String], start: &[String]) -> bool {
    let expected = stop.iter().map(|word| if word == "stop" { "start" } else { word.as_str() });
    stop != start && expected.eq(start.iter().map(String::as_str))
}

fn class(words: &[String]) -> Class {
    let Some((program, args)) = words.split_first() else { return Class::Reads };
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let has = |verbs: &[&str]| args.iter().any(|arg| verbs.contains(arg));

    match (name_of(program), args.as_slice()) {
        (":" | "[" | "[[" | "test" | "true" | "false" | "set" | "cd" | "exit" | "sleep", _) => Class::Reads,
        ("cat" | "date" | "echo" | "grep" | "logger" | "pgrep" | "pidof" | "printf", _) => Class::Reads,
        ("chmod" | "chown" | "mkdir" | "rm" | "rmdir" | "touch", _) => Class::Writes,
        ("cp" | "ln" | "mv" | "sed" | "tee", _) => Class::Unknown,
        ("update-grub" | "grub2-mkconfig" | "update-initramfs" | "ldconfig", _) => Class::Reloads,
        ("update-ca-certificates" | "update-ca-trust", _) => Class::Reloads,
        ("sysctl", ["--system" | "-p", ..]) | ("netplan", ["apply"]) => Class::Reloads,
        ("ssh", [.., line]) | (_, [.., "-c", line]) if line.contains(' ') => {
            if reloads(Some(*line)) {
                Class::Reloads
            } else {
                Class::Unknown
            }
        }
        _ if has(&["restart", "try-restart", "reload-or-restart", "try-reload-or-restart"]) => Class::Reloads,
        _ if has(&["reload", "daemon-reload", "daemon-reexec", "--reload", "--reload-rules", "-HUP"]) => {
            Class::Reloads
        }
        (name, _) if is_restart_script(name) => Class::Reloads,
        ("haproxy", ["-c", ..]) | (_, ["-t"]) => Class::Reads,
        _ if has(&["status", "is-active", "configtest", "validate", "--check", "--test"]) => Class::Reads,
        _ => Class::Unknown,
    }
}

/// Released playbooks rely on names such as `restart-my-app.sh`. A name that negates the restart, or adds other work, is unclear.
fn is_restart_script(name: &str) -> bool {
    let unclear = ["no", "not", "without", "skip", "pre", "post", "before", "after", "and", "then"];
    let words: Vec<&str> = name.split(['-', '_', '.']).collect();
    (words.contains(&"restart") || words.contains(&"reload"))
        && !words.iter().any(|word| unclear.contains(word))
}

fn has_argument(line: &str, wanted: &[&str]) -> bool {
    commands_in(line).iter().flatten().any(|word| wanted.contains(&word.as_str()))
}

fn undo_has_argument(step: &Step, wanted: &[&str]) -> bool {
    let mut lines = step.undo.steps().iter().filter_map(|undo| undo.text_arg(Role::Command));
    lines.any(|line| has_argument(line, wanted))
}

const REMOVALS: &[&str] = &["remove", "purge", "uninstall", "disable"];

/// Returns whether the undo of a step removes a package or a service.
pub(in crate::plan) fn uninstalls(step: &Step) -> bool {
    undo_has_argument(step, REMOVALS)
}

/// Returns whether a command line stops or removes something, for which it may need the file that defines it.
pub(in crate::plan) fn tears_down(line: &str) -> bool {
    let others =
        ["delete", "destroy", "down", "stop", "unload", "unregister", "--remove", "ifdown", "swapoff"];
    let unloads_profile = has_argument(line, &["apparmor_parser"]) && has_argument(line, &["-R"]);
    has_argument(line, REMOVALS) || has_argument(line, &others) || unloads_profile
}

/// Returns whether a command line executes a file.
pub(in crate::plan) fn runs_file(line: &str, path: &str) -> bool {
    commands_in(line).iter().any(|words| {
        let program = words.iter().find(|word| !crate::shell::is_shell(word));
        program.is_some_and(|program| name_of(program) == name_of(path))
    })
}

/// Returns whether a step mentions the directory of the static pods, or keeps a directory or a pattern that may cover it.
fn may_change_manifest(step: &Step) -> bool {
    let directory = MANIFESTS.trim_end_matches('/');
    step.args.values().any(|value| value.to_string().contains(directory))
        || saved_paths(step).iter().any(|prefix| directory.starts_with(*prefix))
}

fn expects_change(plan: &Plan, wait: StepId, line: &str) -> bool {
    let mut commands = commands_in(line);
    // The argument of `ssh` or `jq` can contain the comparison.
    let inner: Vec<Vec<String>> = commands
        .iter()
        .flatten()
        .filter(|word| word.contains(' '))
        .flat_map(|word| commands_in(word))
        .collect();
    commands.extend(inner);

    for value in commands.iter().flat_map(|words| expected_values(words)) {
        let earlier = plan.steps_in_unit(wait).filter(|id| *id < wait && plan.owner(*id) == plan.owner(wait));
        if earlier.map(|id| plan.step(id)).any(|step| step.can_change() && introduces(step, value, line)) {
            return true;
        }
    }
    false
}

/// Returns the pattern of a `grep`, the file of a `test`, and the right side of a comparison.
fn expected_values(words: &[String]) -> Vec<&str> {
    let mut values = Vec::new();
    for (index, word) in words.iter().enumerate() {
        let rest = &words[index + 1..];
        let tests_file =
            (word == "test" || word == "[") && rest.first().is_some_and(|flag| flag.starts_with('-'));
        if word.ends_with("grep") || word == "=" || word == "==" || tests_file {
            let operands = rest.iter().filter(|arg| arg.starts_with("--") || !arg.starts_with('-'));
            values.extend(operands.flat_map(|arg| tokens(arg)).map(bare).find(|token| token.len() > 1));
        }
    }
    values
}

/// Returns whether a change writes a value that its undo does not. `line` is the wait that looks for it.
fn introduces(change: &Step, value: &str, line: &str) -> bool {
    let mut old =
        change.undo.steps().iter().flat_map(|undo| undo.args.values()).chain(change.arg(Role::File));
    if old.any(|text| text.to_string().contains(value)) {
        return false;
    }

    // `1.7` stands for `1.7.22`, and `audit` for `--audit-log-path`. But `ready` does not stand for `ready_timeout`.
    let reads_file = saved_paths(change).iter().any(|path| line.contains(*path));
    let may_be_prefix = reads_file || !value.chars().all(char::is_alphabetic);
    let is_match = |token: &str| {
        bare(token) == value || ((may_be_prefix || token.starts_with("--")) && bare(token).starts_with(value))
    };
    let mut new =
        [Role::Command, Role::Content, Role::Guard].into_iter().flat_map(|role| change.args_with(role));
    new.any(|text| tokens(&text.to_string()).any(is_match))
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c))
}

/// Returns a flag without its dashes, or a version without its `v`.
fn bare(token: &str) -> &str {
    token.trim_start_matches(['-', 'v'])
}

#[cfg(test)]
mod tests {
    use super::reloads;

    #[test]
    fn a_command_is_repeated_only_if_each_part_reloads_or_checks() {
        for line in [
            "sysctl --system >/dev/null 2>&1",
            "nginx -t && systemctl reload nginx",
            "update-grub",
            "sudo systemctl stop app; sleep 2; sudo systemctl start app",
            "kill -HUP $(cat /run/app.pid)",
            "ssh lb 'sudo systemctl reload haproxy'",
            "/opt/restart-app.sh > /var/log/restart",
            "restart-my-app.sh",
        ] {
            assert!(reloads(Some(line)), "{line}");
        }
        for line in [
            "rm -r /data && systemctl restart db",
            "sysctl -w a=1",
            "nginx -t",
            "docker run --restart=always a",
            "purge-cache-no-restart.sh",
            "wipe-and-restart.sh",
            "systemctl stop old && systemctl start new",
            "sh -c 'echo a >> /etc/a && systemctl restart app'",
            "migrate # then restart",
        ] {
            assert!(!reloads(Some(line)), "{line}");
        }
    }
}
