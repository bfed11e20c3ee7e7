//! The failure of a step or of a check.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::advice::as_hint;
use super::{Advice, Finding, RootCause};
use crate::default_fields::omits;

/// The failure of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// Whether a retry can help.
    pub class: FailureClass,
    /// The cause, as a fragment that can follow "failed:".
    pub message: String,
    /// The causes at the end of the message. See [`Failure::reason`].
    #[serde(default, skip_serializing_if = "omits")]
    pub causes: Box<[String]>,
    /// The end of the command's output, if a command was run. Contains only printable text.
    #[serde(default, skip_serializing_if = "omits")]
    pub output: String,
    /// A suggestion for the user.
    #[serde(flatten, with = "as_hint")]
    pub hint: Advice,
    /// For a probe before the run: whether the step is certain to fail, because no verb can fix the cause.
    #[serde(skip)]
    pub certain: bool,
    /// For a check: each problem that it found.
    #[serde(default, skip_serializing_if = "omits")]
    pub findings: Vec<Finding>,
    /// For a check: its warnings, which remain if a user accepts the findings. `output` has their sentences.
    #[serde(skip)]
    pub warnings: Box<[Finding]>,
    /// Whether the timeout of the step has ended it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub timed_out: bool,
    /// Whether a shared resource is locked or down: a node's package database, a mirror, a registry or the
    /// API. The step is then retried as long as its timeout allows, even if its policy allows fewer attempts.
    #[serde(default, skip_serializing_if = "omits")]
    pub busy: bool,
    /// Whether kup had no connection to the node, so that the command did not start.
    #[serde(default, skip_serializing_if = "omits")]
    pub unreachable: bool,
    /// Whether workloads have not recovered from a drain. The run then pauses, whatever its `on failure` says.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pauses: bool,
    /// For a node test: whether pods work on the node despite its regressions, so that it may end an outage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pods_work: bool,
    /// Whether a checkpoint has found that the cluster no longer works as before the run.
    #[serde(default, rename = "regression", skip_serializing_if = "std::ops::Not::not")]
    pub is_regression: bool,
    /// Whether the verb has verified that the work of this attempt has changed nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub changed_nothing: bool,
    /// The object that needs repair. The scheduler names it if the verb has not.
    #[serde(rename = "culprit", default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Box<RootCause>>,
}

/// Whether a retry can help. A step with an unknown outcome is never retried blindly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureClass {
    /// The problem may disappear without help, so the step can be retried.
    Transient,
    /// It is unknown whether the change was made. The step must be probed before a decision.
    Unknown,
    /// A retry will not help.
    Final,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Failure {
    /// Creates a failure that may disappear without help.
    pub fn transient(message: impl Into<String>) -> Failure {
        Failure {
            class: FailureClass::Transient,
            message: message.into(),
            causes: Box::default(),
            output: String::new(),
            hint: Advice::default(),
            certain: false,
            findings: Vec::new(),
            warnings: Box::default(),
            timed_out: false,
            busy: false,
            unreachable: false,
            pauses: false,
            pods_work: false,
            is_regression: false,
            changed_nothing: false,
            cause: None,
        }
    }

    /// Creates a failure caused by a shared resource that is locked or down.
    pub fn busy(message: impl Into<String>) -> Failure {
        Failure { busy: true, ..Failure::transient(message) }
    }

    /// Returns whether the only cause is a shared resource that is locked or down.
    pub fn is_busy(&self) -> bool {
        self.busy && self.class == FailureClass::Transient
    }

    /// Creates a failure after which it is unknown whether the change was made.
    pub fn unknown(message: impl Into<String>) -> Failure {
        Failure { class: FailureClass::Unknown, ..Failure::transient(message) }
    }

    /// Creates a failure that a retry cannot fix.
    pub fn last(message: impl Into<String>) -> Failure {
        Failure { class: FailureClass::Final, ..Failure::transient(message) }
    }

    /// Adds the end of a command's output.
    pub fn with_output(self, output: impl Into<String>) -> Failure {
        Failure { output: output.into(), ..self }
    }

    /// Adds a suggestion for the user.
    pub fn with_hint(self, hint: impl Into<Advice>) -> Failure {
        Failure { hint: hint.into(), ..self }
    }

    /// Marks the failure as certain: no verb can fix the cause, so the user has to fix it before the run.
    pub fn for_certain(self) -> Failure {
        Failure { certain: true, ..self }
    }
}
