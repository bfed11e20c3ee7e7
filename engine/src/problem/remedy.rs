//! The things that a user can do about a problem, and the one function that writes their command lines.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use crate::text::shell_word;

/// The names of parameters, with their values as `--set` takes them.
pub type ParamValues = IndexMap<String, String>;

/// One thing that a user can do. All its values are real ones: an example is only a text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Remedy {
    /// Give a parameter of the playbook another value.
    Set {
        /// The name of the parameter.
        param: String,
        /// Its value, as `--set` takes it.
        value: String,
        /// If this is not empty, kup asks it at a terminal. A yes sets the value.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        question: String,
    },
    /// Start a new run of a shipped playbook.
    Run {
        /// Its name, such as `std/release`.
        playbook: String,
        /// The values of its parameters.
        #[serde(default, skip_serializing_if = "ParamValues::is_empty")]
        set: ParamValues,
        /// The nodes to leave out.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        without: Vec<String>,
    },
    /// Enter a command of another program.
    Shell {
        /// The whole command line.
        command: String,
    },
    /// Continue the run.
    Resume {
        /// The new values of its settings.
        #[serde(default, skip_serializing_if = "ParamValues::is_empty")]
        set: ParamValues,
        /// The nodes to leave out.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        without: Vec<String>,
        /// The findings to accept.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        accept: Vec<String>,
    },
    /// Give the approval that the run waits for.
    Approve,
    /// Roll the run back.
    Rollback {
        /// The only node that goes back.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        node: Option<String>,
    },
    /// Undo only the manifest or chart of one `step`.
    RollbackStep {
        /// The key of the step, or its end.
        step: String,
    },
    /// Try a step again.
    Retry {
        /// The key of the step. In the advice of a failure it is empty, and means the failed step.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        step: String,
    },
    /// Leave a step out.
    Skip {
        /// The same as for `Retry`.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        step: String,
        /// The reason for the report.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        why: String,
    },
    /// End the run for good.
    Abort {
        /// The reason for the report.
        why: String,
    },
}

impl Remedy {
    /// Tries the failed step again.
    pub const RETRY: Remedy = Remedy::Retry { step: String::new() };

    /// Leaves the failed step out.
    pub const SKIP: Remedy = Remedy::Skip { step: String::new(), why: String::new() };

    /// Sets a parameter.
    pub fn set(param: &str, value: impl ToString) -> Remedy {
        Remedy::offer(param, value, "")
    }

    /// Sets a parameter. At a terminal, kup asks the question, and sets it after a yes.
    pub fn offer(param: &str, value: impl ToString, question: impl Into<String>) -> Remedy {
        Remedy::Set { param: param.to_string(), value: value.to_string(), question: question.into() }
    }

    /// Runs a shipped playbook with some values.
    pub fn run(playbook: &str, set: &[(&str, &str)]) -> Remedy {
        let set = set.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Remedy::Run { playbook: playbook.to_string(), set, without: Vec::new() }
    }

    /// Runs another program with these words.
    pub fn shell(words: &[&str]) -> Remedy {
        let words: Vec<String> = words.iter().map(|word| shell_word(word)).collect();
        Remedy::Shell { command: words.join(" ") }
    }

    /// Continues the run as it is.
    pub fn resume() -> Remedy {
        Remedy::Resume { set: ParamValues::new(), without: Vec::new(), accept: Vec::new() }
    }

    /// Returns the command line, or for `Set` the option. `run` is the ID of the run, or empty for the last one.
    pub fn line(&self, run: &str) -> String {
        let mut words: Vec<String> = Vec::new();
        let mut begin = |first: &[&str]| {
            words.extend(first.iter().filter(|word| !word.is_empty()).map(|word| shell_word(word)));
        };

        let mut options: Vec<(&str, String)> = Vec::new();
        let pairs = |set: &ParamValues| {
            Vec::from_iter(set.iter().map(|(name, value)| ("--set", format!("{name}={value}"))))
        };
        let each = |option: &'static str, all: &[String]| {
            Vec::from_iter(all.iter().map(|one| (option, one.clone())))
        };
        match self {
            Remedy::Shell { command } => return command.clone(),
            Remedy::Set { param, value, .. } => options.push(("--set", format!("{param}={value}"))),
            Remedy::Run { playbook, set, without } => {
                begin(&["kup", "run", playbook]);
                options = [pairs(set), each("--without", without)].concat();
            }
            Remedy::Resume { set, without, accept } => {
                begin(&["kup", "resume", run]);
                options = [pairs(set), each("--without", without)].concat();
                if !accept.is_empty() {
                    return format!("{}{}", with_options(words, &options), accepting(accept));
                }
            }
            Remedy::Approve => begin(&["kup", "approve", run]),
            Remedy::Rollback { node } => {
                begin(&["kup", "rollback", run]);
                options = each("--node", node.as_slice());
            }
            Remedy::RollbackStep { step } => {
                begin(&["kup", "rollback", run]);
                options.push(("--step", step.clone()));
            }
            Remedy::Retry { step } => begin(&["kup", "retry", step, run]),
            Remedy::Skip { step, why } => {
                begin(&["kup", "skip", step, run]);
                if !why.is_empty() {
                    options.push(("--why", why.clone()));
                }
            }
            Remedy::Abort { why } => {
                begin(&["kup", "abort", run]);
                options.push(("--why", why.clone()));
            }
        }
        with_options(words, &options)
    }

    /// Changes the values that can come from outside.
    pub(super) fn map(mut self, change: &impl Fn(&str) -> String) -> Remedy {
        match &mut self {
            Remedy::Set { value: text, .. } | Remedy::Shell { command: text } => *text = change(text),
            Remedy::Run { set, .. } | Remedy::Resume { set, .. } => {
                set.values_mut().for_each(|value| *value = change(value));
            }
            Remedy::Approve
            | Remedy::Rollback { .. }
            | Remedy::RollbackStep { .. }
            | Remedy::Retry { .. }
            | Remedy::Skip { .. }
            | Remedy::Abort { .. } => {}
        }
        self
    }
}

fn with_options(mut words: Vec<String>, options: &[(&str, String)]) -> String {
    words.extend(options.iter().map(|(option, value)| format!("{option} {}", shell_word(value))));
    words.join(" ")
}

/// Returns the options that accept findings, each after a space. Only the user knows the reason.
pub fn accepting(findings: &[String]) -> String {
    let options: String = findings.iter().map(|name| format!(" --accept {}", shell_word(name))).collect();
    format!("{options} --why \"...\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_remedy_has_a_line_for_a_shell() {
        let without = Remedy::Resume {
            set: ParamValues::new(),
            without: vec!["w2".into()],
            accept: vec!["swap@w1".into()],
        };
        let skip = Remedy::Skip { step: "workers/w1/drain".into(), why: "done by hand".into() };
        let lines = [
            (
                Remedy::set("mirror", "https://pkgs.k8s.io/core:/stable:"),
                "--set mirror=https://pkgs.k8s.io/core:/stable:",
            ),
            (
                Remedy::run("std/release", &[("api_join", "lb add")]),
                "kup run std/release --set 'api_join=lb add'",
            ),
            (Remedy::shell(&["kubectl", "patch", "-p", "{}"]), "kubectl patch -p '{}'"),
            (without, "kup resume r1 --without w2 --accept swap@w1 --why \"...\""),
            (Remedy::Rollback { node: Some("w1".into()) }, "kup rollback r1 --node w1"),
            (skip, "kup skip workers/w1/drain r1 --why 'done by hand'"),
        ];
        for (remedy, line) in lines {
            assert_eq!(remedy.line("r1"), line);
        }
        assert_eq!(Remedy::RETRY.line(""), "kup retry");
    }
}
