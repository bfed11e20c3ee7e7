//! The one list of a plan's issues, and the verdict that follows from it: ready, ready with warnings, does not fit, or not ready.

use engine::law::Violation;
use engine::plan::{Plan, Step, StepId};
use engine::problem::Finding;

use super::checks::data_loss;
use super::issue::{IssueSource, Level, NoteKind, PlanIssue, Topic, grouped};
use super::names::step_name;
use super::review::PlanReview;
use crate::record::summary::RunSummary;

/// All blockers, warnings and notes of a plan.
#[derive(Debug, Default, PartialEq)]
pub struct PlanIssues(pub Vec<PlanIssue>);

impl PlanIssues {
    /// Returns the issues of a run that only checks.
    pub fn of_run(plan: &Plan, run: &RunSummary) -> PlanIssues {
        let mut all = Vec::new();
        for (id, failed) in run.failures() {
            all.push(PlanIssue::of_failure(Level::Blocker, Topic::Other, plan, id, &failed.failure));
        }
        for (id, step) in &run.steps {
            for text in step.outcome.warnings() {
                all.push(PlanIssue::new(Topic::Check, step_name(plan, *id), text));
            }
        }
        PlanIssues(all)
    }

    /// Returns what forbids the run, for display.
    pub fn blockers(&self) -> Vec<PlanIssue> {
        grouped(self.at(Level::Blocker))
    }

    /// Returns the warnings for display, the most urgent one first.
    pub fn warnings(&self) -> Vec<PlanIssue> {
        grouped(self.at(Level::Warning))
    }

    /// Returns the warnings for programs. These have always found each loss of data here, also one that the user has chosen.
    pub fn with_chosen_losses(&self, review: &PlanReview) -> Vec<PlanIssue> {
        let mut all = self.warnings();
        all.extend(data_loss::chosen(&review.forecast.drains.losses, &review.plan));
        all.sort_by_key(|warning| warning.topic);
        all
    }

    /// Returns the notes of the given kinds.
    pub fn notes(&self, is_shown: impl Fn(NoteKind) -> bool) -> Vec<String> {
        let notes = self.0.iter().filter(|issue| matches!(issue.level, Level::Note(kind) if is_shown(kind)));
        notes.map(|note| note.text.clone()).collect()
    }

    /// Returns each predicted failure of a level, with its step.
    pub fn failures(&self, level: Level) -> impl Iterator<Item = (StepId, &PlanIssue)> {
        self.at(level).filter_map(|issue| {
            if let IssueSource::Step(id) = issue.source { Some((id, issue)) } else { None }
        })
    }

    /// Returns the findings that forbid the run.
    pub fn blocking_findings(&self) -> impl Iterator<Item = &Finding> {
        self.at(Level::Blocker).flat_map(|issue| &issue.findings)
    }

    /// Returns the broken laws.
    pub fn violations(&self) -> impl Iterator<Item = &Violation> {
        self.0.iter().filter_map(|issue| {
            if let IssueSource::Law(violation) = &issue.source { Some(violation) } else { None }
        })
    }

    /// Returns whether the plan cannot run.
    pub fn is_blocked(&self) -> bool {
        self.at(Level::Blocker).next().is_some()
    }

    /// Returns whether a law forbids the run. No setting or acceptance lifts that.
    pub fn is_blocked_by_law(&self) -> bool {
        self.at(Level::Blocker).any(|issue| issue.topic == Topic::Law)
    }

    /// Returns whether there is any warning.
    pub fn has_warnings(&self) -> bool {
        self.at(Level::Warning).next().is_some()
    }

    /// Returns whether there is a warning with a topic.
    pub fn warns_of(&self, topic: Topic) -> bool {
        self.at(Level::Warning).any(|warning| warning.topic == topic)
    }

    /// Returns whether an issue has a source.
    pub fn has_source(&self, source: &IssueSource) -> bool {
        self.0.iter().any(|issue| issue.source == *source)
    }

    /// Returns the verdict for programs.
    pub fn verdict_word(&self) -> &'static str {
        match (self.is_blocked(), self.has_warnings()) {
            (true, _) => "not_ready",
            // Programs that were written for released playbooks know only the other three words.
            (false, _) if self.has_source(&IssueSource::WindowSetting) => "does_not_fit",
            (false, true) => "ready_with_warnings",
            (false, false) => "ready",
        }
    }

    /// Returns the verdict for people. A short window does not forbid the run, because some runs use several nights on purpose.
    pub fn verdict(&self) -> String {
        match self.is_blocked() {
            false if self.warns_of(Topic::Overrun) => "does not fit".to_string(),
            false if self.warns_of(Topic::FailsNow) => {
                "not ready yet; checked again during the run".to_string()
            }
            true | false => self.verdict_word().replace('_', " "),
        }
    }

    fn at(&self, level: Level) -> impl Iterator<Item = &PlanIssue> {
        self.0.iter().filter(move |issue| issue.level == level)
    }
}

/// Returns whether a plan only checks the cluster, as `std/preflight` does. Its run prints the verdict at the end.
pub fn only_checks(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.preflight) && !plan.steps.iter().any(Step::touches_cluster)
}
