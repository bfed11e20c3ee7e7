//! The reasons for a verdict, as data: each has a topic that ranks it, and repeats of one kind are one reason with entries.

use engine::problem::{Advice, Finding};
use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};

use crate::wording::first_of;

/// How many entries a reason names if none of them stands out, or if it has only one line.
const FEW_ENTRIES: usize = 3;

/// The kind of a reason, the most urgent one first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// The run will pause.
    Pause,
    /// A check fails now, and runs again after a change.
    FailsNow,
    /// The changes do not fit into their window.
    Overrun,
    /// A workload stops although it has several replicas, or its pods do not start again.
    Outage,
    /// The drains delete emptyDirs.
    DataLoss,
    /// The drains end Jobs, or pods without a controller.
    LostWork,
    /// The run pauses if pods are slow, or with bad luck.
    PossiblePause,
    /// The run can take longer than planned.
    Delay,
    /// Something else can disturb the drains, or the forecast is incomplete.
    Drains,
    /// A check has passed with a warning.
    Check,
    /// A step runs although its probe has failed. In JSON, this and the next topic are `other`.
    #[serde(rename(serialize = "other"))]
    Risk,
    /// The plan breaks a law.
    #[serde(rename(serialize = "other"))]
    Law,
    /// Anything else.
    #[default]
    Other,
}

/// A reason for the verdict.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Concern {
    /// Its kind, which is also its rank.
    pub topic: Topic,
    /// The step, the law or the message that it is about.
    pub about: String,
    /// What was found.
    pub text: String,
    /// The advice. Empty if the text contains it, or if kup has none.
    #[serde(flatten, with = "engine::problem::as_fix")]
    pub fix: Advice,
    /// The output of the check that has found it.
    #[serde(skip)]
    pub output: String,
    /// The findings that it reports. A warning that only repeats those of another source is dropped.
    #[serde(skip)]
    pub findings: Vec<Finding>,
    /// The workloads that share it. Those that stand out come first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entries: Vec<Affected>,
}

/// One of the workloads that share a reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Affected {
    /// The namespace and the name of the workload.
    #[serde(rename = "application")]
    pub workload: String,
    /// What is special about it.
    pub text: String,
    /// Whether a person should look at it before the decision.
    pub stands_out: bool,
}

impl Concern {
    /// Creates a reason without advice.
    pub fn new(topic: Topic, about: impl Into<String>, text: impl Into<String>) -> Concern {
        Concern { topic, about: about.into(), text: text.into(), ..Concern::default() }
    }

    /// Creates the reason that reports a finding.
    pub(crate) fn of_finding(topic: Topic, about: impl Into<String>, finding: &Finding) -> Concern {
        let reason = Concern::new(topic, about, finding.message()).with_fix(&finding.hint);
        Concern { findings: vec![finding.clone()], ..reason }
    }

    /// Adds what to do.
    pub fn with_fix(self, fix: impl Into<Advice>) -> Concern {
        Concern { fix: fix.into(), ..self }
    }

    /// Adds the workloads that share the reason.
    pub fn with_entries(self, mut entries: Vec<Affected>) -> Concern {
        entries.sort_by_key(|entry| !entry.stands_out);
        Concern { entries, ..self }
    }

    /// Returns what it is about, its text, its first entries, and what to do.
    pub fn line(&self) -> String {
        let mut line = format!("{}: {}", self.about, self.text);
        if !self.entries.is_empty() {
            line += &format!(" ({})", self.entry_lines(FEW_ENTRIES).join("; "));
        }
        if !self.fix.is_empty() {
            line += &format!(". Fix: {}", self.fix);
        }
        line
    }

    /// Describes a blocker for a command other than `kup run`.
    pub fn refusal(&self) -> String {
        let names: String = self.findings.iter().map(|finding| format!(" [{}]", finding.name())).collect();
        format!("`kup run` refuses this plan: {}{names}", self.line())
    }

    /// Describes the entries that stand out, up to a number, and counts the others.
    pub fn entry_lines(&self, most: usize) -> Vec<String> {
        let standing_out = self.entries.iter().filter(|entry| entry.stands_out).count();
        let shown = if standing_out == 0 { FEW_ENTRIES } else { standing_out }.min(most);

        let mut lines: Vec<String> = self.entries.iter().take(shown).map(Affected::line).collect();
        if self.entries.len() > shown {
            lines.push(format!("and {} more", self.entries.len() - shown));
        }
        lines
    }
}

impl Affected {
    /// Returns the workload with its text.
    pub fn line(&self) -> String {
        format!("{}: {}", self.workload, self.text)
    }
}

/// Sorts reasons by their rank, and joins those that differ only in what they are about.
pub(super) fn ranked(reasons: Vec<Concern>) -> Vec<Concern> {
    let mut alike: IndexMap<(String, String), (Concern, IndexSet<String>)> =
        IndexMap::with_capacity(reasons.len());
    for reason in reasons {
        let about = reason.about.clone();
        let key = (reason.text.clone(), reason.fix.to_string());
        alike.entry(key).or_insert((reason, IndexSet::new())).1.insert(about);
    }

    let mut all = Vec::with_capacity(alike.len());
    for (reason, subjects) in alike.into_values() {
        all.push(Concern { about: first_of(&Vec::from_iter(subjects)), ..reason });
    }
    all.sort_by_key(|reason| reason.topic);
    all
}
