//! The tools of `kup mcp`. Each is a command of kup that only reads. It runs in a process of its own, so its answer is the
//! output of the command, and a failure cannot end the server.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Map, Value, json};

use crate::cli::args::Global;

/// A tool, with the name of its command.
struct Tool {
    name: &'static str,
    about: &'static str,
    arguments: &'static [Argument],
    /// Whether the answer is JSON. The others are pages for readers.
    is_json: bool,
}

/// An argument of a tool.
struct Argument {
    name: &'static str,
    about: &'static str,
    kind: Kind,
    is_required: bool,
}

/// The type of an argument, and how the command line contains it.
enum Kind {
    /// A word of the command.
    Word,
    /// A playbook. Other files are refused, because an error message could contain a part of them.
    Playbook,
    /// The size of a simulated cluster. A file is refused for the same reason.
    Shape,
    /// Texts, each for this option.
    Texts(&'static str),
    /// Names with values, each for this option.
    Pairs(&'static str),
}

const fn argument(name: &'static str, kind: Kind, is_required: bool, about: &'static str) -> Argument {
    Argument { name, about, kind, is_required }
}

const PLAYBOOK: Argument = argument(
    "playbook",
    Kind::Playbook,
    true,
    "A .kup file, or a playbook that kup ships, e.g. `std/kubeadm-minor`.",
);
const RUN: Argument =
    argument("run", Kind::Word, false, "The ID of a run, or its beginning. Default: the last run.");

static TOOLS: [Tool; 6] = [
    Tool {
        name: "check",
        about: "Checks a playbook for mistakes, also on example clusters. Runs nothing and needs no cluster. Returns \
                each mistake with its place and a hint.",
        arguments: &[PLAYBOOK],
        is_json: true,
    },
    Tool {
        name: "plan",
        about: "Makes the plan of a playbook, and changes nothing. Returns the steps, the findings that block the run, \
                and the hash of the plan. To propose a run, give a person the command `kup run` with the same playbook \
                and parameters, and `--plan HASH`.",
        arguments: &[
            PLAYBOOK,
            argument(
                "set",
                Kind::Pairs("--set"),
                false,
                "An object with the parameters of the playbook as texts.",
            ),
            argument(
                "without",
                Kind::Texts("--without"),
                false,
                "A list of workers to leave out, e.g. broken ones.",
            ),
            argument(
                "sim",
                Kind::Shape,
                false,
                "The size of a simulated cluster, CONTROL_PLANES+WORKERS@VERSION, e.g. `3+5@v1.33.4`. Default: the real \
                 cluster.",
            ),
        ],
        is_json: true,
    },
    Tool {
        name: "status",
        about: "Returns the progress of a run, what it waits for, its failures, and the next commands for a person.",
        arguments: &[RUN],
        is_json: true,
    },
    Tool {
        name: "why",
        about: "Explains why a run or a node waits or failed, down to the root cause.",
        arguments: &[RUN, argument("node", Kind::Word, false, "A node of the run.")],
        is_json: true,
    },
    Tool {
        name: "explain",
        about: "Explains the code of a mistake in a playbook, with an example. Without a code, lists all codes.",
        arguments: &[argument("code", Kind::Word, false, "The code, e.g. `K0201`.")],
        is_json: false,
    },
    Tool {
        name: "doc",
        about: "Returns a page of the documentation, a verb, a module or a playbook. Without a topic, lists all topics.",
        arguments: &[argument(
            "topic",
            Kind::Word,
            false,
            "A topic, e.g. `language`, `kubeadm upgrade apply`, `std/kubeadm` or `std/kubeadm-minor`.",
        )],
        is_json: false,
    },
];

/// The tools for one cluster. The person who starts the server chooses it, and not the agent.
pub(crate) struct Tools {
    /// The program of this process.
    pub(crate) kup: PathBuf,
    /// The global options of all commands.
    pub(crate) global: Vec<OsString>,
    /// The options of `check` and `plan`.
    pub(crate) libraries: Vec<OsString>,
    /// The other options of `plan`.
    pub(crate) plan: Vec<OsString>,
}

/// Returns an option with its value as one word.
pub(crate) fn option(name: &str, value: impl AsRef<OsStr>) -> OsString {
    let mut word = OsString::from(format!("{name}="));
    word.push(value);
    word
}

/// Returns the global options that reach the same cluster, nodes and runs.
pub(crate) fn global_options(global: &Global) -> Vec<OsString> {
    let paths = [
        ("--kubeconfig", &global.kubeconfig),
        ("--ssh-config", &global.ssh_config),
        ("--state-dir", &global.state_dir),
    ];
    let texts = [("--context", &global.context), ("--sudo-password", &global.sudo_password)];
    let paths = paths.iter().filter_map(|(name, path)| Some(option(name, path.as_deref()?)));
    paths.chain(texts.iter().filter_map(|(name, text)| Some(option(name, text.as_deref()?)))).collect()
}

/// Returns the definitions of the tools for `tools/list`.
pub(super) fn definitions() -> Vec<Value> {
    let definition = |tool: &Tool| {
        let property = |argument: &Argument| {
            let mut schema = match argument.kind {
                Kind::Word | Kind::Playbook | Kind::Shape => json!({"type": "string"}),
                Kind::Texts(_) => json!({"type": "array", "items": {"type": "string"}}),
                Kind::Pairs(_) => json!({"type": "object", "additionalProperties": {"type": "string"}}),
            };
            schema["description"] = argument.about.into();
            (argument.name.to_string(), schema)
        };
        let properties: Map<String, Value> = tool.arguments.iter().map(property).collect();
        let required = tool.arguments.iter().filter(|argument| argument.is_required);
        let required: Vec<&str> = required.map(|argument| argument.name).collect();
        json!({
            "name": tool.name,
            "description": tool.about,
            "inputSchema": {
                "type": "object",
                "properties": properties,
                "required": required,
                "additionalProperties": false,
            },
            "annotations": {"readOnlyHint": true},
        })
    };
    TOOLS.iter().map(definition).collect()
}

impl Tools {
    /// Runs a tool and returns its result for `tools/call`. Returns `None` if there is no such tool.
    pub(super) fn call(&self, name: &str, given: &Value, stops: &dyn Fn() -> bool) -> Option<Value> {
        let tool = TOOLS.iter().find(|tool| tool.name == name)?;
        let (texts, is_error) = match tool.words(given).and_then(|words| self.run(tool, &words, stops)) {
            Ok(answer) => answer,
            Err(why) => (vec![why], true),
        };
        let texts = texts.into_iter().map(|text| json!({"type": "text", "text": text}));
        Some(json!({"content": texts.collect::<Vec<Value>>(), "isError": is_error}))
    }

    /// Runs the command of a tool. Returns what it printed, and whether it failed. A playbook with mistakes or a plan
    /// that is blocked is an answer.
    fn run(
        &self,
        tool: &Tool,
        words: &[OsString],
        stops: &dyn Fn() -> bool,
    ) -> Result<(Vec<String>, bool), String> {
        let mut command = Command::new(&self.kup);
        command.arg(tool.name).args(&self.global).args(tool.is_json.then_some("--json"));
        if ["check", "plan"].contains(&tool.name) {
            command.args(&self.libraries);
        }
        if tool.name == "plan" {
            command.args(&self.plan).arg("--untrusted");
        }
        let broken = |e: std::io::Error| format!("cannot start kup: {e}; start `kup mcp` again");
        command.args(words).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.spawn().map_err(broken)?;
        let (pid, (sender, ended)) = (Pid::from_child(&child), mpsc::channel());
        thread::spawn(move || sender.send(child.wait_with_output()));
        let output = loop {
            if let Ok(output) = ended.recv_timeout(Duration::from_millis(50)) {
                break output.map_err(broken)?;
            }
            if stops() {
                // It has only read, so nothing is left half done.
                let _ = kill_process(pid, Signal::TERM);
                return Err(
                    "the command was ended, because stdin is closed; keep it open until the answer arrives"
                        .into(),
                );
            }
        };
        let texts =
            [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_string());
        let is_error = !output.status.success() && texts[0].is_empty();
        Ok((texts.into_iter().filter(|text| !text.is_empty()).collect(), is_error))
    }
}

impl Tool {
    /// Returns the arguments as words of the command line. No text of an agent can become another option: each follows
    /// the name of its option, or `--`.
    fn words(&self, given: &Value) -> Result<Vec<OsString>, String> {
        let none = Map::new();
        let given = match given {
            Value::Null => &none,
            Value::Object(given) => given,
            _ => return Err("the arguments must be an object".to_string()),
        };
        let names: Vec<&str> = self.arguments.iter().map(|argument| argument.name).collect();
        if let Some(name) = given.keys().find(|name| !names.contains(&name.as_str())) {
            return Err(format!("there is no argument `{name}`; there are: {}", names.join(", ")));
        }
        let (mut options, mut words) = (Vec::new(), vec![OsString::from("--")]);
        for Argument { name, about, kind, is_required } in self.arguments {
            let Some(value) = given.get(*name) else {
                if *is_required {
                    return Err(format!("`{name}` is missing: {about}"));
                }
                continue;
            };
            let wrong = || format!("`{name}` cannot be `{value}`: {about}");
            let text = |value: &Value| value.as_str().map(str::to_string).ok_or_else(wrong);
            match kind {
                Kind::Word => words.push(text(value)?.into()),
                Kind::Playbook => {
                    let playbook = text(value)?;
                    if !playbook.starts_with("std/") && !playbook.ends_with(".kup") {
                        return Err(wrong());
                    }
                    words.push(playbook.into());
                }
                Kind::Shape => {
                    let shape = text(value)?;
                    if shape.to_ascii_lowercase().ends_with(".toml") {
                        return Err(wrong());
                    }
                    options.push(option("--sim", shape));
                }
                Kind::Texts(repeated) => {
                    for one in value.as_array().ok_or_else(wrong)? {
                        options.push(option(repeated, text(one)?));
                    }
                }
                Kind::Pairs(repeated) => {
                    for (name, value) in value.as_object().ok_or_else(wrong)? {
                        options.push(option(repeated, format!("{name}={}", text(value)?)));
                    }
                }
            }
        }
        options.append(&mut words);
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(name: &str, given: Value) -> Result<String, String> {
        let tool = TOOLS.iter().find(|tool| tool.name == name).unwrap();
        let words = tool.words(&given)?;
        Ok(words.iter().map(|word| word.to_str().unwrap()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn arguments_become_words_and_never_other_options() {
        let plan = json!({"playbook": "a.kup", "set": {"target": "v1.34.2"}, "without": ["w1", "--yes"], "sim": "1+2@v1.33.4"});
        let expected = "--set=target=v1.34.2 --without=w1 --without=--yes --sim=1+2@v1.33.4 -- a.kup";
        assert_eq!(words("plan", plan).as_deref(), Ok(expected));
        assert_eq!(words("why", json!({"node": "w1", "run": "2026"})).as_deref(), Ok("-- 2026 w1"));
        assert_eq!(words("doc", json!({"topic": "--site=/tmp/x"})).as_deref(), Ok("-- --site=/tmp/x"));
        assert_eq!(words("status", Value::Null).as_deref(), Ok("--"));
    }

    #[test]
    fn wrong_arguments_are_explained() {
        let wrong = |name, given| words(name, given).unwrap_err();
        assert!(wrong("check", json!({})).starts_with("`playbook` is missing: A .kup file"));
        assert!(
            wrong("check", json!({"playbook": "/etc/shadow"}))
                .contains("cannot be `\"/etc/shadow\"`: A .kup")
        );
        assert!(wrong("check", json!({"playbook": "a.kup", "fix": true})).contains("no argument `fix`"));
        assert!(
            wrong("plan", json!({"playbook": "a.kup", "sim": "key.TOML"}))
                .contains("The size of a simulated")
        );
        assert!(wrong("plan", json!({"playbook": "a.kup", "set": "a=b"})).contains("An object with"));
        assert!(wrong("plan", json!({"playbook": "a.kup", "set": {"a": 1}})).contains("as texts"));
        assert!(wrong("plan", json!({"playbook": "a.kup", "without": "w1"})).contains("A list of"));
        assert!(wrong("status", json!([1])).contains("must be an object"));
    }

    #[test]
    fn no_tool_changes_a_run() {
        let names: Vec<&str> = TOOLS.iter().map(|tool| tool.name).collect();
        assert_eq!(names, ["check", "plan", "status", "why", "explain", "doc"]);
        for definition in definitions() {
            assert_eq!(definition["annotations"]["readOnlyHint"], true);
            assert_eq!(definition["inputSchema"]["additionalProperties"], false);
        }
    }
}
