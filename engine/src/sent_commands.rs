//! The record of a command that may have changed a host, or of a write to the API.

use serde::{Deserialize, Serialize};

use crate::plan::StepId;

/// One command with its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentCommand {
    /// Where it went.
    pub port: Port,
    /// The node that ran it, or whose object it writes.
    pub node: Option<String>,
    /// The command line, without secrets. For the API, the method and the path.
    pub command: String,
    /// Whether it ran as root.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub root: bool,
    /// The unit of systemd in which it continues without kup. Such a command has a record for its start, and one for its end.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// How it has ended.
    pub result: SentResult,
    /// The exit code, or the status of the API.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<i32>,
    /// The step that sent it. Only a rehearsal needs this, so the journal omits it.
    #[serde(skip)]
    pub step: Option<StepId>,
}

/// The ways from kup to the outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Port {
    /// The shell of a node.
    Ssh,
    /// The shell of the machine that runs kup.
    Local,
    /// The API of Kubernetes.
    Api,
}

/// The result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SentResult {
    /// It has succeeded.
    Ok,
    /// It has failed, or was refused.
    Failed,
    /// Its unit has started.
    Started,
    /// kup has got no answer, so it may have had its effect.
    Unknown,
}

impl SentCommand {
    /// Returns where it went, for people: a node, `local` or `API`.
    pub fn place(&self) -> &str {
        match self.port {
            Port::Ssh => self.node.as_deref().unwrap_or_default(),
            Port::Local => "local",
            Port::Api => "API",
        }
    }

    /// Returns the result for people.
    pub fn outcome(&self) -> String {
        match (self.result, self.code) {
            (SentResult::Started, _) => format!("started as {}", self.unit),
            (SentResult::Unknown, _) => "no response".to_string(),
            (_, Some(status)) if self.port == Port::Api => format!("status {status}"),
            (_, Some(code)) => format!("exit code {code}"),
            (SentResult::Ok, None) => "done".to_string(),
            (SentResult::Failed, None) => "refused".to_string(),
        }
    }
}
