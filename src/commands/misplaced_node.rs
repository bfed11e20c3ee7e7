//! Explains a node in the place of a run, as in `kup rollback w2`.

use operations::advice::next_command::verb_for_person;
use operations::record::run_record::RunRecord;
use operations::run::decision::{find_node, must_be_excludable, must_be_open, must_keep_work};
use operations::run::rollback_refusals::{is_rolled_back, node_must_allow_rollback};
use operations::{Context, Error, Exit, one_line, shell_word};

use super::run_and_node::has_node;
use crate::cli::args::{ApproveArgs, Command, ResumeArgs};

/// The word that a command has in the place of its run.
pub(super) struct RunArgument {
    word: String,
    intent: UserIntent,
}

/// What the user wants to do, if the word is a node.
enum UserIntent {
    /// `kup rollback NODE`, with the options that the corrected command keeps.
    RollBack { options: String },
    /// `kup resume NODE`.
    Resume,
    /// `kup retry STEP NODE` or `kup skip STEP NODE`.
    Step { verb: &'static str, step: String, options: String },
    /// `kup retry NODE` or `kup skip NODE`. Here the node is in the place of the step.
    FailedStep { verb: &'static str, options: String },
    /// A command that has no form for one node.
    Other,
}

impl RunArgument {
    /// Returns the run that a command names. `kup why` and `kup logs` accept a node themselves.
    pub(super) fn of(command: &Command) -> Option<RunArgument> {
        let reason =
            |why: Option<&String>| why.map_or(String::new(), |why| format!(" --why {}", shell_word(why)));
        let as_step = |step: &String, verb, options| {
            Some(RunArgument { word: step.clone(), intent: UserIntent::FailedStep { verb, options } })
        };
        let (run, intent) = match command {
            Command::Retry { step, run: None, why } => {
                return as_step(step, "retry", reason(why.as_ref()));
            }
            Command::Skip { step, run: None, why } => return as_step(step, "skip", reason(Some(why))),
            Command::Rollback { run, node: None, step: None, why, yes, .. } => (
                run,
                UserIntent::RollBack { options: reason(why.as_ref()) + if *yes { " --yes" } else { "" } },
            ),
            Command::Resume(ResumeArgs { run, .. }) => (run, UserIntent::Resume),
            Command::Retry { step, run, why } => {
                (run, UserIntent::Step { verb: "retry", step: step.clone(), options: reason(why.as_ref()) })
            }
            Command::Skip { step, run, why } => {
                (run, UserIntent::Step { verb: "skip", step: step.clone(), options: reason(Some(why)) })
            }
            Command::Rollback { run, .. }
            | Command::Approve(ApproveArgs { run, .. })
            | Command::Pause { run, .. }
            | Command::Abort { run, .. }
            | Command::Takeover { run, .. }
            | Command::Status { run }
            | Command::Report { run }
            | Command::Watch { run, .. }
            | Command::Show { run } => (run, UserIntent::Other),
            _ => return None,
        };
        Some(RunArgument { word: run.clone()?, intent })
    }

    /// Returns a better error than `error`, if the word is no run but a node of the last run.
    pub(super) fn explain(&self, cx: &Context, error: &Error) -> Option<Error> {
        let node = self.word.as_str();
        if error.exit != Exit::Usage || RunRecord::open(cx, Some(node)).is_ok() {
            return None;
        }
        // If the last run cannot be read, the original error is still true.
        let saved = RunRecord::open(cx, None).ok()?;
        find_node(&saved, node).ok()?;

        let expected = if matches!(self.intent, UserIntent::FailedStep { .. }) { "step" } else { "run" };
        let mut explained =
            Error::usage(format!("`{}` is a node, but this command expects a {expected}", one_line(node)));
        explained.hints = self.hints(cx, &saved);
        Some(explained)
    }

    fn hints(&self, cx: &Context, saved: &RunRecord) -> Vec<String> {
        let node = self.word.as_str();
        let quoted = shell_word(node);
        let mut hints = vec![format!("omit `{node}` to apply the command to all of run {}", saved.id())];

        match &self.intent {
            UserIntent::RollBack { options } => {
                let earlier = saved.hidden_run(cx, Some(node));
                let saved = earlier.as_ref().unwrap_or(saved);
                if !is_rolled_back(saved, node)
                    && let Err(refusal) = node_must_allow_rollback(saved, node)
                {
                    return [
                        vec![format!("`--node` selects one node, but {}", refusal.message)],
                        refusal.hints,
                    ]
                    .concat();
                }
                let command = verb_for_person(cx, saved, "rollback");
                return vec![format!("to roll back only {node}: `{command} --node {quoted}{options}`")];
            }
            UserIntent::Resume if can_continue_without(saved, node) => {
                let command = verb_for_person(cx, saved, "resume");
                hints.push(format!("to continue without {node}: `{command} --without {quoted}`"));
            }
            UserIntent::Step { verb, step, options } => {
                let key = format!("{node}/{step}");
                if saved.plan().steps.iter().any(|step| step.key.ends_with(&format!("/{key}"))) {
                    let command = verb_for_person(cx, saved, &format!("{verb} {}", shell_word(&key)));
                    return vec![format!("include the node in the step key: `{command}{options}`")];
                }
            }
            UserIntent::FailedStep { verb, options } => {
                hints.clear();
                for (id, _) in saved.unsolved_failures() {
                    let step = saved.plan().step(id);
                    if step.node.as_deref() == Some(node) && must_be_open(saved, id).is_ok() {
                        let command =
                            verb_for_person(cx, saved, &format!("{verb} {}", shell_word(&step.key)));
                        hints.push(format!("to {verb} its failed step: `{command}{options}`"));
                    }
                }
            }
            UserIntent::Resume | UserIntent::Other => {}
        }

        if has_node(saved.plan(), node) {
            hints.push(format!("`kup why {quoted}` shows its state, and `kup logs {quoted}` its commands"));
        }
        hints
    }
}

fn can_continue_without(saved: &RunRecord, node: &str) -> bool {
    saved.state().can_go_forward()
        && must_be_excludable(saved, node).is_ok()
        && must_keep_work(saved, &[node.to_string()]).is_ok()
}
