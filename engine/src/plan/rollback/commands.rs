//! Finds the user's commands that matter to a rollback. Stored plans of all versions contain their command lines, so the same code
//! serves them.

use std::collections::HashSet;

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;

use crate::plan::effects::{Certainty, HostChange, HostEffects};
use crate::plan::undo::saved_paths;
use crate::plan::{Plan, Step, StepId, Undo};
use crate::shell::{self, commands_in, name_of};

/// The directory with the static pods of kubeadm.
pub(crate) const MANIFESTS: &str = "/etc/kubernetes/manifests/";

/// The steps of a plan whose commands matter to a rollback.
#[derive(Clone, Debug, Default)]
pub(super) struct CommandSteps {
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

impl CommandSteps {
    pub(super) fn of(plan: &Plan) -> CommandSteps {
        let mut all = CommandSteps::default();
        for (id, step) in plan.ids().zip(&plan.steps) {
            let line = step.text_arg(ArgumentRole::Command);
            if step.is_wait() && expects_change(plan, id) {
                all.expect_change.insert(id);
            }
            let has_no_undo = step.kind == VerbKind::Command && step.undo == Undo::Nothing;
            if has_no_undo && !HostEffects::of(step, None).only(&[HostChange::Files]) {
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

/// Returns whether a command line only restarts or reloads. An unknown binary is not safe to repeat, so the rollback omits and
/// reports it.
pub(in crate::plan) fn reloads(line: Option<&str>) -> bool {
    line.is_some_and(|line| HostEffects::of_line(line).only_reload())
}

fn has_argument(line: &str, wanted: &[&str]) -> bool {
    commands_in(line).iter().flatten().any(|word| wanted.contains(&word.as_str()))
}

fn undo_has_argument(step: &Step, wanted: &[&str]) -> bool {
    let mut lines = step.undo.steps().iter().filter_map(|undo| undo.text_arg(ArgumentRole::Command));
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
        let program = words.iter().find(|word| !shell::is_shell(word));
        program.is_some_and(|program| name_of(program) == name_of(path))
    })
}

/// Returns whether a step may edit a static pod, or keeps a directory or a pattern that may cover one. An unknown binary counts,
/// because this only adds a wait.
fn may_change_manifest(step: &Step) -> bool {
    let directory = MANIFESTS.trim_end_matches('/');
    HostEffects::of(step, None).does_to(HostChange::StaticPods, None) != Certainty::No
        || saved_paths(step).iter().any(|path| directory.starts_with(*path) || path.starts_with(directory))
}

fn expects_change(plan: &Plan, wait: StepId) -> bool {
    let step = plan.step(wait);
    let line = step.text_arg(ArgumentRole::Command).unwrap_or_default();
    let mut commands = commands_in(line);
    // The argument of `ssh` or `jq` can contain the comparison.
    let inner: Vec<Vec<String>> = commands
        .iter()
        .flatten()
        .filter(|word| word.contains(' '))
        .flat_map(|word| commands_in(word))
        .collect();
    commands.extend(inner);

    // A Rhai script compares with its arguments, or with a literal.
    if let Some(script) = plan.scripts.get(&step.action) {
        let values = step.args.values().filter(|value| !matches!(value, Value::Node(_) | Value::None));
        commands.extend(values.map(|value| vec!["==".to_string(), value.to_string()]));
        commands.push(script.replace("!=", "==").split_whitespace().map(str::to_string).collect());
    }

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
        change.undo.steps().iter().flat_map(|undo| undo.args.values()).chain(change.arg(ArgumentRole::File));
    if old.any(|text| text.to_string().contains(value)) {
        return false;
    }

    // `1.7` stands for `1.7.22`, and `audit` for `--audit-log-path`. But `ready` does not stand for `ready_timeout`.
    let reads_file = saved_paths(change).iter().any(|path| line.contains(*path));
    let may_be_prefix = reads_file || !value.chars().all(char::is_alphabetic);
    let is_match = |token: &str| {
        bare(token) == value || ((may_be_prefix || token.starts_with("--")) && bare(token).starts_with(value))
    };
    let mut new = [ArgumentRole::Command, ArgumentRole::Content, ArgumentRole::Guard]
        .into_iter()
        .flat_map(|role| change.args_with(role));
    new.any(|text| tokens(&text.to_string()).any(is_match))
}

fn tokens(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c))
}

/// Returns a flag without its dashes, or a version without its `v`.
fn bare(token: &str) -> &str {
    token.trim_start_matches(['-', 'v'])
}
