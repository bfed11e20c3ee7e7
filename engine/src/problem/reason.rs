//! Reasons with their causes, and notes with their warnings. Each has its parts as data, beside the whole sentence for people.
//! No code searches in a sentence, because it can contain text from outside.

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use super::advice::as_hint;
use super::{Advice, Failure, FailureClass, Finding, RootCause};
use crate::text::like_text;

/// The words before each cause in a sentence.
const BECAUSE: &str = " <- ";

/// The words between a failure and the reason for which its step has waited.
const WAITING_FOR: &str = ", waiting for ";

/// The words before each warning in a sentence.
const WARNING: &str = "; warning: ";

/// Why a step waits, with the chain of causes: `pod shop/db-1 <- PDB shop/db needs 2 healthy, has 1 <- pod shop/db-0 is not Ready`.
/// It dereferences to this sentence. An empty reason means that the step does not wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredReason", into = "StoredReason")]
pub struct Reason {
    sentence: String,
    causes: Vec<String>,
    /// The thing that the step waits for, if kup acts on it.
    pub awaited: Option<Awaited>,
    /// The node or workload at the end of the causes, if it is known.
    pub cause: Option<Box<RootCause>>,
    /// The advice, if only a user can end the wait. The failure after the wait gets it.
    pub advice: Option<Box<Advice>>,
}

/// The things that a step can wait for, and on which kup acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Awaited {
    /// The host of the step does not answer. kup finds out whether its node has left the cluster.
    Host,
    /// The step, or its undo, drains its node again. So the node is out of service.
    AnotherDrain,
    /// Workloads must recover. This wait has its own time limit, so the timeout of the step does not run.
    #[serde(rename = "applications")]
    Workloads,
    /// kup tests the node before its first change. This test has its own time limit too.
    NodeTest,
    /// kup compares the cluster with its baseline, which has its own grace time.
    Checkpoint,
}

impl Reason {
    /// Adds a cause, with its own causes, to the end of the chain. An empty one adds no text. The root cause of the last cause counts.
    pub fn because(mut self, cause: impl Into<Reason>) -> Reason {
        let cause = cause.into();
        if self.is_empty() {
            return Reason {
                cause: cause.cause.or(self.cause),
                advice: cause.advice.or(self.advice),
                ..cause
            };
        }
        for part in cause.parts() {
            self.sentence = format!("{}{BECAUSE}{part}", self.sentence);
            self.causes.push(part.to_string());
        }
        self.cause = cause.cause.or(self.cause);
        self.advice = cause.advice.or(self.advice);
        self
    }

    /// Says how a user can end the wait.
    pub fn advising(self, advice: Advice) -> Reason {
        Reason { advice: Some(Box::new(advice)), ..self }
    }

    /// Names the root cause, unless a cause has named one.
    pub fn blaming(self, cause: RootCause) -> Reason {
        Reason { cause: self.cause.or_else(|| Some(Box::new(cause))), ..self }
    }

    /// Returns whether waiting cannot help.
    pub fn is_lasting(&self) -> bool {
        self.cause.as_ref().is_some_and(|cause| !cause.waiting_helps)
    }

    /// Says what the step waits for.
    pub fn awaiting(self, awaited: Awaited) -> Reason {
        Reason { awaited: Some(awaited), ..self }
    }

    /// Returns the reason itself, and then its causes, the most direct one first.
    pub fn parts(&self) -> Vec<&str> {
        parts(&self.sentence, &self.causes)
    }

    /// Returns the causes, the most direct one first.
    pub fn causes(&self) -> &[String] {
        &self.causes
    }

    /// Changes each part. The function also gets the index of the part.
    pub fn map(&self, change: impl Fn(usize, &str) -> String) -> Reason {
        let parts = self.parts().into_iter().enumerate().map(|(index, part)| change(index, part));
        Reason {
            awaited: self.awaited,
            cause: self.cause.clone(),
            advice: self.advice.clone(),
            ..parts.collect()
        }
    }
}

impl<T: Into<Reason>> FromIterator<T> for Reason {
    fn from_iter<I: IntoIterator<Item = T>>(chain: I) -> Reason {
        chain.into_iter().fold(Reason::default(), Reason::because)
    }
}

/// Returns the beginning of a sentence, and the causes at its end. A sentence that does not end with them is one part.
fn parts<'t>(sentence: &'t str, causes: &'t [String]) -> Vec<&'t str> {
    let start = sentence.strip_suffix(&causes.join(BECAUSE)).filter(|_| !causes.is_empty());
    match start.and_then(|start| start.strip_suffix(BECAUSE).or(start.strip_suffix(WAITING_FOR))) {
        Some(first) => std::iter::once(first).chain(causes.iter().map(String::as_str)).collect(),
        None => [sentence].into_iter().filter(|sentence| !sentence.is_empty()).collect(),
    }
}

impl Failure {
    /// Adds a cause, with its own causes, to the end of the message.
    pub fn because(self, cause: impl Into<Reason>) -> Failure {
        self.continued(BECAUSE, &cause.into())
    }

    /// Names the root cause, unless a cause has named one.
    pub fn blaming(self, cause: RootCause) -> Failure {
        Failure { cause: self.cause.or_else(|| Some(Box::new(cause))), ..self }
    }

    /// Returns whether a node does not answer, and can still come back.
    pub fn is_absence(&self) -> bool {
        let is_away = self.cause.as_ref().is_some_and(|cause| cause.is_down && cause.waiting_helps);
        is_away && self.class != FailureClass::Final
    }

    /// Returns whether the step waits for the end of an outage. Its attempts then do not count.
    pub fn is_outage(&self) -> bool {
        self.is_busy() || self.is_absence()
    }

    /// Adds the reason for which the step has waited to the end of the message.
    pub fn waiting_for(self, reason: &Reason) -> Failure {
        let subject = |index, part: &str| match part.strip_prefix("waiting for ") {
            Some(subject) if index == 0 => subject.to_string(),
            _ => part.to_string(),
        };
        self.continued(WAITING_FOR, &reason.map(subject))
    }

    /// Adds a remark to the end of the message, which is also the end of its last cause.
    pub fn add_remark(&mut self, remark: &str) {
        let last_cause = self.causes.last_mut();
        for text in last_cause.into_iter().chain([&mut self.message]) {
            *text = format!("{text}; {remark}");
        }
    }

    fn continued(mut self, words: &str, reason: &Reason) -> Failure {
        if !reason.is_empty() {
            self.message = format!("{}{words}{reason}", self.message);
            let added = reason.parts().into_iter().map(str::to_string);
            self.causes = self.causes.into_iter().chain(added).collect();
        }
        self.cause = reason.cause.clone().or(self.cause);
        if let Some(advice) = &reason.advice {
            self.hint = Advice::join([&**advice, &self.hint]);
        }
        self
    }

    /// Returns the message as a chain of causes.
    pub fn reason(&self) -> Reason {
        let causes = self.causes.to_vec();
        Reason { sentence: self.message.clone(), causes, cause: self.cause.clone(), ..Reason::default() }
    }
}

/// The message of a step that has succeeded, or has no work, with its warnings. A warning is something that a person should act
/// on, but that does not block the run. A note dereferences to the whole sentence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    sentence: String,
    /// The sentence of each finding.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    findings: Vec<Finding>,
}

impl Note {
    /// Returns the note of a finished step.
    pub fn of_step(value: &Value, warnings: &[String]) -> Note {
        let mut sentence = if *value == Value::None { String::new() } else { value.to_string() };

        // The result of a command can be a whole file.
        let (lines, bytes) = (sentence.lines().count(), sentence.len());
        if warnings.is_empty() && lines > 3 {
            sentence = format!("{lines} lines, {bytes} bytes");
        } else if warnings.is_empty() && bytes > 4000 {
            sentence = format!("{bytes} bytes");
        }
        Note {
            sentence,
            findings: warnings.iter().map(Finding::plain).collect(),
            warnings: warnings.to_vec(),
        }
    }

    /// Adds warnings that have only a sentence.
    pub fn with_warnings(self, warnings: impl IntoIterator<Item = String>) -> Note {
        self.with_findings(warnings.into_iter().map(Finding::plain).collect())
    }

    /// Adds the warnings of a check.
    pub fn with_findings(mut self, findings: Vec<Finding>) -> Note {
        for warning in Finding::sentences(&findings) {
            self.sentence = format!("{}{WARNING}{warning}", self.sentence);
            self.warnings.push(warning);
        }
        self.findings.extend(findings);
        self
    }

    /// Returns the warnings as data.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Returns the message without the warnings.
    pub fn text(&self) -> &str {
        let end: String = self.warnings.iter().flat_map(|warning| [WARNING, warning]).collect();
        self.sentence.strip_suffix(&end).unwrap_or(&self.sentence)
    }

    /// Returns the sentences of the warnings, with their advice.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Changes the message and each warning.
    pub fn map(&self, change: impl Fn(&str) -> String) -> Note {
        let changed = |finding: &Finding| Finding {
            text: change(&finding.text),
            hint: finding.hint.map(&change),
            ..finding.clone()
        };
        Note::from(change(self.text())).with_findings(self.findings.iter().map(changed).collect())
    }
}

impl From<String> for Reason {
    fn from(sentence: String) -> Reason {
        Reason { sentence, ..Reason::default() }
    }
}

impl From<String> for Note {
    fn from(sentence: String) -> Note {
        Note { sentence, ..Note::default() }
    }
}

like_text!(Reason, sentence);
like_text!(Note, sentence);

/// A reason as the fields of an event.
#[derive(Serialize, Deserialize)]
struct StoredReason {
    reason: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    causes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    awaited: Option<Awaited>,
    #[serde(rename = "culprit", skip_serializing_if = "Option::is_none")]
    cause: Option<Box<RootCause>>,
    #[serde(flatten, with = "as_hint")]
    advice: Advice,
}

impl From<Reason> for StoredReason {
    fn from(Reason { sentence, causes, awaited, cause, advice }: Reason) -> StoredReason {
        StoredReason { reason: sentence, causes, awaited, cause, advice: *advice.unwrap_or_default() }
    }
}

impl From<StoredReason> for Reason {
    fn from(StoredReason { reason, causes, awaited, cause, advice }: StoredReason) -> Reason {
        let advice = (advice != Advice::default()).then(|| Box::new(advice));
        Reason { sentence: reason, causes, awaited, cause, advice }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OUTSIDE: &str = "a <- b; warning: c";

    fn stored<T: Serialize + serde::de::DeserializeOwned>(value: &T) -> T {
        serde_json::from_value(serde_json::to_value(value).unwrap()).unwrap()
    }

    #[test]
    fn text_from_outside_is_one_part() {
        let reason = stored(&Reason::from("another drain").because(OUTSIDE));
        assert_eq!((reason.parts(), reason.awaited), (vec!["another drain", OUTSIDE], None));
        assert_eq!(stored(&Failure::last(OUTSIDE)).reason().parts(), [OUTSIDE]);
        let note = stored(&Note::from(OUTSIDE));
        assert_eq!((note.text(), note.warnings().len()), (OUTSIDE, 0));
        let note = stored(&Note::from("fine").with_warnings([OUTSIDE.to_string()]));
        assert_eq!((note.text(), note.warnings()), ("fine", &[OUTSIDE.to_string()][..]));
    }

    #[test]
    fn a_timeout_keeps_the_causes_of_the_wait() {
        let waited = Reason::from("waiting for w1").because("it is off");
        let failure = Failure::last("timed out after 5m").waiting_for(&waited);
        assert_eq!(failure.message, "timed out after 5m, waiting for w1 <- it is off");
        assert_eq!(stored(&failure).reason().parts(), ["timed out after 5m", "w1", "it is off"]);
        let mut remarked = failure.clone();
        remarked.add_remark("not retried");
        assert_eq!(remarked.reason().parts(), ["timed out after 5m", "w1", "it is off; not retried"]);
        let longer = Failure { message: format!("{}; more", failure.message), ..failure };
        assert_eq!(longer.reason().parts(), [&longer.message]);
    }

    #[test]
    fn the_last_cause_names_the_root_cause() {
        let node = RootCause::node("w2").lasting();
        let cause = Reason::from("no network").blaming(node.clone());
        let reason = Reason::from("web lacks a pod")
            .because(cause)
            .blaming(RootCause::workload("shop/Deployment/web"));
        assert_eq!(stored(&reason.map(|_, part| part.to_uppercase())).cause.as_deref(), Some(&node));

        let failure = Failure::last("timed out after 5m").blaming(RootCause::node("w3")).waiting_for(&reason);
        assert_eq!(stored(&failure).reason().cause.as_deref(), Some(&node));
    }
}
