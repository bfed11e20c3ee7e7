//! The tools of `kup mcp`. Each is a command of kup that only reads.
//!
//! A tool reaches the operations through a process of its own, for three reasons:
//!
//! - The server must be able to end a tool at any moment, and a thread cannot be ended from outside.
//! - The dated tables and the secrets to mask belong to the whole process, so one call would affect the next.
//! - The answer is exactly the output of the command, and a failure cannot end the server.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{LazyLock, mpsc};
use std::thread;
use std::time::Duration;

use operations::options::GlobalOptions;
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use serde_json::{Map, Value, json};

/// The content of `tools.toml`.
#[derive(Deserialize)]
struct ToolTable {
    tool: Vec<Tool>,
}

/// A tool, with the name of its command.
#[derive(Deserialize)]
struct Tool {
    name: String,
    about: String,
    arguments: Vec<ToolArgument>,
    /// Whether the answer is JSON. The others are pages for readers.
    is_json: bool,
}

/// An argument of a tool.
#[derive(Deserialize)]
struct ToolArgument {
    name: String,
    about: String,
    kind: ArgumentKind,
}

/// The type of an argument, and how the command line contains it. An option has the name of its argument.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum ArgumentKind {
    /// A word of the command.
    Word,
    /// A playbook, which is required. Other files are refused, because an error message could contain a part of them.
    Playbook,
    /// An option with the size of a simulated cluster. A file is refused for the same reason.
    Shape,
    /// An option for each text of a list.
    Texts,
    /// An option for each name with its value.
    Pairs,
}

static TOOLS: LazyLock<Vec<Tool>> =
    LazyLock::new(|| toml::from_str::<ToolTable>(include_str!("tools.toml")).expect("a test reads it").tool);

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
pub(crate) fn global_options(global: &GlobalOptions) -> Vec<OsString> {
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
    TOOLS.iter().map(Tool::definition).collect()
}

impl Tools {
    /// Runs a tool and returns its result for `tools/call`. Returns `None` if there is no such tool.
    pub(super) fn call(&self, name: &str, given: &Value, stops: &dyn Fn() -> bool) -> Option<Value> {
        let tool = TOOLS.iter().find(|tool| tool.name == name)?;
        let answer = tool.words(given).and_then(|words| run(self.command(tool).args(words), stops));
        let (texts, is_error) = answer.unwrap_or_else(|why| (vec![why], true));
        let texts = texts.into_iter().map(|text| json!({"type": "text", "text": text}));
        Some(json!({"content": texts.collect::<Vec<Value>>(), "isError": is_error}))
    }

    /// Returns the command of a tool, without the arguments of the agent.
    fn command(&self, tool: &Tool) -> Command {
        let mut command = Command::new(&self.kup);
        command.arg(&tool.name).args(&self.global).args(tool.is_json.then_some("--json"));
        if tool.name == "check" {
            command.args(&self.libraries);
        } else if tool.name == "plan" {
            command.args(&self.libraries).args(&self.plan).arg("--untrusted");
        }
        command
    }
}

/// Runs the command of a tool. Returns what it printed, and whether it failed. A playbook with mistakes or a plan
/// that is blocked is an answer.
fn run(command: &mut Command, stops: &dyn Fn() -> bool) -> Result<(Vec<String>, bool), String> {
    let broken = |e: std::io::Error| format!("cannot start kup: {e}; restart `kup mcp`");
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let child = command.spawn().map_err(broken)?;
    let pid = Pid::from_child(&child);
    let (sender, ended) = mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output()));
    let output = loop {
        if let Ok(output) = ended.recv_timeout(Duration::from_millis(50)) {
            break output.map_err(broken)?;
        }
        if stops() {
            // It has only read, so nothing is left half done.
            let _ = kill_process(pid, Signal::TERM);
            let why = "the command was terminated because stdin was closed; keep it open until the response arrives";
            return Err(why.to_string());
        }
    };
    let texts = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_string());
    let is_error = !output.status.success() && texts[0].is_empty();
    Ok((texts.into_iter().filter(|text| !text.is_empty()).collect(), is_error))
}

impl Tool {
    fn definition(&self) -> Value {
        let properties: Map<_, _> =
            self.arguments.iter().map(|one| (one.name.clone(), one.schema())).collect();
        let required = self.arguments.iter().filter(|argument| argument.kind == ArgumentKind::Playbook);
        let required: Vec<&String> = required.map(|argument| &argument.name).collect();
        json!({
            "name": self.name,
            "description": self.about,
            "inputSchema": {
                "type": "object",
                "properties": properties,
                "required": required,
                "additionalProperties": false,
            },
            "annotations": {"readOnlyHint": true},
        })
    }

    /// Returns the arguments as words of the command line. No text of an agent can become another option: each follows
    /// the name of its option, or `--`.
    fn words(&self, given: &Value) -> Result<Vec<OsString>, String> {
        if !given.is_null() && !given.is_object() {
            return Err("the arguments must be an object".to_string());
        }
        let names: Vec<&str> = self.arguments.iter().map(|argument| argument.name.as_str()).collect();
        let mut given_names = given.as_object().into_iter().flat_map(Map::keys);
        if let Some(name) = given_names.find(|name| !names.contains(&name.as_str())) {
            return Err(format!("unknown argument `{name}`; expected one of: {}", names.join(", ")));
        }
        let mut options = Vec::new();
        let mut words = vec![OsString::from("--")];
        for ToolArgument { name, about, kind } in &self.arguments {
            let texts = match given.get(name) {
                Some(value) => kind.texts(value).ok_or(format!("`{name}` cannot be `{value}`: {about}"))?,
                None if *kind == ArgumentKind::Playbook => {
                    return Err(format!("`{name}` is missing: {about}"));
                }
                None => continue,
            };
            match kind {
                ArgumentKind::Word | ArgumentKind::Playbook => {
                    words.extend(texts.into_iter().map(OsString::from))
                }
                ArgumentKind::Shape | ArgumentKind::Texts | ArgumentKind::Pairs => {
                    options.extend(texts.iter().map(|text| option(&format!("--{name}"), text)));
                }
            }
        }
        Ok([options, words].concat())
    }
}

impl ToolArgument {
    fn schema(&self) -> Value {
        let mut schema = match self.kind {
            ArgumentKind::Word | ArgumentKind::Playbook | ArgumentKind::Shape => json!({"type": "string"}),
            ArgumentKind::Texts => json!({"type": "array", "items": {"type": "string"}}),
            ArgumentKind::Pairs => json!({"type": "object", "additionalProperties": {"type": "string"}}),
        };
        schema["description"] = json!(self.about);
        schema
    }
}

impl ArgumentKind {
    /// Returns the texts in a value, or `None` if an argument of this kind cannot have the value.
    fn texts(self, value: &Value) -> Option<Vec<String>> {
        let only_if = |is_allowed: fn(&str) -> bool| {
            value.as_str().filter(|text| is_allowed(text)).map(|text| vec![text.to_string()])
        };
        let pair = |(name, value): (&String, &Value)| Some(format!("{name}={}", value.as_str()?));
        match self {
            ArgumentKind::Word => only_if(|_| true),
            ArgumentKind::Playbook => only_if(|text| text.starts_with("std/") || text.ends_with(".kup")),
            ArgumentKind::Shape => only_if(|text| !text.to_ascii_lowercase().ends_with(".toml")),
            ArgumentKind::Texts => Vec::deserialize(value).ok(),
            ArgumentKind::Pairs => value.as_object()?.iter().map(pair).collect(),
        }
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
        assert!(wrong("check", json!({"playbook": "a.kup", "fix": true})).contains("unknown argument `fix`"));
        assert!(
            wrong("plan", json!({"playbook": "a.kup", "sim": "key.TOML"}))
                .contains("The size of a simulated")
        );
        assert!(wrong("plan", json!({"playbook": "a.kup", "set": "a=b"})).contains("as an object with"));
        assert!(wrong("plan", json!({"playbook": "a.kup", "set": {"a": 1}})).contains("with string values"));
        assert!(wrong("plan", json!({"playbook": "a.kup", "without": "w1"})).contains("A list of"));
        assert!(wrong("status", json!([1])).contains("must be an object"));
    }

    #[test]
    fn no_tool_changes_a_run() {
        let names: Vec<&str> = TOOLS.iter().map(|tool| tool.name.as_str()).collect();
        assert_eq!(names, ["check", "plan", "status", "why", "explain", "doc"]);
        for definition in definitions() {
            assert_eq!(definition["annotations"]["readOnlyHint"], true);
            assert_eq!(definition["inputSchema"]["additionalProperties"], false);
        }
    }
}
