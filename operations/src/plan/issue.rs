//! One issue of a plan: a blocker, a warning or a note. Every check returns this type.

use dsl::wording::and_more;
use engine::law::Violation;
use engine::plan::{Plan, StepId};
use engine::problem::{Advice, Failure, Finding};
use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};

use super::laws::forbids_run;
use super::names::step_name;
pub use super::notes::NoteKind;
use crate::wording::first_of;

/// How many entries an issue names if none of them stands out, or if it has only one line.
const FEW_ENTRIES: usize = 3;

/// How many findings of a blocker a user sees.
pub const MOST_FINDINGS: usize = 10;

/// The severity of an issue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// It forbids the run.
    Blocker,
    /// A user should look at it before the run.
    #[default]
    Warning,
    /// A user should know it, but need not act on it.
    Note(NoteKind),
}

/// Where an issue comes from, for the formats that show more of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum IssueSource {
    /// A check of the whole plan.
    #[default]
    Plan,
    /// The failure that is predicted for a step.
    Step(StepId),
    /// A schedule that breaks a law.
    Law(Violation),
    /// A danger in the rehearsal that breaks no law.
    Rehearsal,
    /// The window that the user has passed as a setting.
    WindowSetting,
}

/// The kind of an issue, the most urgent one first.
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

/// Something that a review has found.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlanIssue {
    /// Its severity.
    #[serde(skip)]
    pub level: Level,
    /// Where it comes from.
    #[serde(skip)]
    pub source: IssueSource,
    /// Its kind, which is also its rank.
    pub topic: Topic,
    /// The step, the law or the message that it is about.
    pub about: String,
    /// The description.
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

/// One of the workloads that share an issue.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Affected {
    /// The namespace and the name of the workload.
    #[serde(rename = "application")]
    pub workload: String,
    /// The details for this workload.
    pub text: String,
    /// Whether a person should look at it before the decision.
    pub stands_out: bool,
}

impl PlanIssue {
    /// Creates a warning without advice.
    pub fn new(topic: Topic, about: impl Into<String>, text: impl Into<String>) -> PlanIssue {
        PlanIssue { topic, about: about.into(), text: text.into(), ..PlanIssue::default() }
    }

    /// Creates the issue that reports a finding.
    pub(crate) fn of_finding(topic: Topic, about: impl Into<String>, finding: &Finding) -> PlanIssue {
        let issue = PlanIssue::new(topic, about, finding.message()).with_fix(&finding.hint);
        PlanIssue { findings: vec![finding.clone()], ..issue }
    }

    /// Creates the issue for the failure that is predicted for a step.
    pub(crate) fn of_failure(
        level: Level,
        topic: Topic,
        plan: &Plan,
        id: StepId,
        failure: &Failure,
    ) -> PlanIssue {
        PlanIssue {
            level,
            source: IssueSource::Step(id),
            output: failure.output.clone(),
            findings: failure.findings.clone(),
            ..PlanIssue::new(topic, step_name(plan, id), &failure.message).with_fix(&failure.hint)
        }
    }

    /// Creates the issue for a broken law.
    pub(crate) fn of_violation(violation: Violation) -> PlanIssue {
        let issue =
            PlanIssue::new(Topic::Law, format!("safety rule {}", violation.law.name()), &violation.text);
        let level = if forbids_run(violation.law) { Level::Blocker } else { Level::Warning };
        PlanIssue { level, source: IssueSource::Law(violation), ..issue }
    }

    /// Adds what to do.
    pub fn with_fix(self, fix: impl Into<Advice>) -> PlanIssue {
        PlanIssue { fix: fix.into(), ..self }
    }

    /// Adds the workloads that share the issue.
    pub fn with_entries(self, mut entries: Vec<Affected>) -> PlanIssue {
        entries.sort_by_key(|entry| !entry.stands_out);
        PlanIssue { entries, ..self }
    }

    /// Returns a blocker with only its first findings and their advice, and the sentence that counts the others.
    pub fn shortened(&self) -> (PlanIssue, Option<String>) {
        let more = and_more(self.findings.len(), MOST_FINDINGS).filter(|_| self.level == Level::Blocker);
        let Some(more) = more else { return (self.clone(), None) };

        let rest = format!("{more}; `kup plan --json` lists all");
        let Failure { message, hint, findings, .. } = Failure::of(self.findings[..MOST_FINDINGS].to_vec());
        (PlanIssue { text: format!("{message}; {rest}"), fix: hint, findings, ..self.clone() }, Some(rest))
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
        lines.extend(and_more(self.entries.len(), shown));
        lines
    }
}

impl Affected {
    /// Returns the workload with its text.
    pub fn line(&self) -> String {
        format!("{}: {}", self.workload, self.text)
    }
}

/// Sorts issues by their topic, and gives those that would read the same one line with all their subjects.
pub(super) fn grouped<'i>(issues: impl Iterator<Item = &'i PlanIssue>) -> Vec<PlanIssue> {
    let mut alike: IndexMap<(&str, &str), (&PlanIssue, IndexSet<String>)> = IndexMap::new();
    for issue in issues {
        alike
            .entry((&issue.text, &issue.fix))
            .or_insert((issue, IndexSet::new()))
            .1
            .insert(issue.about.clone());
    }

    let mut all = Vec::with_capacity(alike.len());
    for (issue, subjects) in alike.into_values() {
        let (issue, _) = issue.shortened();
        let later = if issue.topic == Topic::FailsNow { "; checked again during the run" } else { "" };
        let (about, text) = (first_of(&Vec::from_iter(subjects)), format!("{}{later}", issue.text));
        all.push(PlanIssue { about, text, ..issue });
    }
    all.sort_by_key(|issue| issue.topic);
    all
}
