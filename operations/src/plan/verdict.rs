//! The verdict of the checks before a run: ready, ready with warnings, does not fit, or not ready.

use engine::plan::{Plan, Step};

pub use super::notes::NoteKind;
pub use super::reasons::{Concern, Topic};

use super::checks::{self, data_loss};
use super::maintenance_windows::{self, Overrun};
use super::names::step_name;
use super::request::RunRequest;
use super::review::PlanReview;
use super::unused_settings::shadows_window;
use super::{notes, other_upgrades};
use crate::options::GlobalOptions;
use crate::record::summary::RunSummary;

/// The findings of the checks before a run.
#[derive(Debug, Default, PartialEq)]
pub struct PlanVerdict {
    /// The reasons that forbid the run.
    pub blockers: Vec<Concern>,
    /// The problems that a person should look at before the run, the most urgent one first.
    pub warnings: Vec<Concern>,
    /// What a person should know, but need not act on.
    pub notes: Vec<(NoteKind, String)>,
    /// The window that is too short for the changes. It does not forbid the run, because some runs use several nights on purpose.
    pub overrun: Option<Overrun>,
}

impl PlanVerdict {
    /// Collects, merges and sorts all that a review has found. Proposed upgrades keep the user's options.
    pub(crate) fn of_plan(request: &RunRequest, review: &PlanReview, global: &GlobalOptions) -> PlanVerdict {
        let (mut blockers, mut warnings) = checks::all(review);
        warnings.splice(..0, other_upgrades::early_kubelets(review, &request.args));
        if shadows_window(&request.program, &review.plan) {
            let text = "the playbook's `param window` shadows the maintenance window, so changes do not wait";
            warnings.push(Concern::new(Topic::Other, "window", text).with_fix("remove or rename it"));
        }
        let overrun = maintenance_windows::overrun(&request.program, review);
        if let Some(Overrun { window, text, .. }) = &overrun {
            warnings.push(Concern::new(Topic::Overrun, format!("window {window}"), text));
        }
        warnings.sort_by_key(|warning| warning.topic);

        for Concern { fix, .. } in blockers.iter_mut().chain(&mut warnings) {
            let with_options =
                other_upgrades::with_settings(fix, &request.args, &review.plan, &review.session.inventory);
            *fix = global.complete_advice(&with_options);
        }
        PlanVerdict { blockers, warnings, notes: notes::all(request, review), overrun }
    }

    /// Returns the verdict of a run that only checks.
    pub fn of_run(plan: &Plan, run: &RunSummary) -> PlanVerdict {
        let failures = run.failures().into_iter();
        let blockers = failures
            .map(|(id, failed)| Concern::new(Topic::Other, step_name(plan, id), &failed.failure.message));
        let mut warnings = Vec::new();
        for (id, step) in &run.steps {
            warnings.extend(
                step.outcome
                    .warnings()
                    .iter()
                    .map(|text| Concern::new(Topic::Check, step_name(plan, *id), text)),
            );
        }
        PlanVerdict { blockers: blockers.collect(), warnings, ..PlanVerdict::default() }
    }

    /// Returns the notes of the given kinds.
    pub fn notes(&self, is_shown: impl Fn(NoteKind) -> bool) -> Vec<String> {
        self.notes.iter().filter(|(kind, _)| is_shown(*kind)).map(|(_, text)| text.clone()).collect()
    }

    /// Returns whether the plan cannot run.
    pub fn is_blocked(&self) -> bool {
        !self.blockers.is_empty()
    }

    /// Returns the warnings with a topic.
    pub fn warnings_about(&self, topic: Topic) -> Vec<&Concern> {
        self.warnings.iter().filter(|warning| warning.topic == topic).collect()
    }

    /// Returns the warnings for programs. These have always found each loss of data here, also one that the user has chosen.
    pub fn with_chosen_losses(&self, review: &PlanReview) -> Vec<Concern> {
        let mut all = self.warnings.clone();
        all.extend(data_loss::chosen(&review.forecast.drains.losses, &review.plan));
        all.sort_by_key(|warning| warning.topic);
        all
    }

    /// Returns the verdict for programs.
    pub fn word(&self) -> &'static str {
        match (self.blockers.is_empty(), self.warnings.is_empty()) {
            (false, _) => "not_ready",
            // Programs that were written for released playbooks know only the other three words.
            (true, _) if self.overrun.as_ref().is_some_and(|overrun| overrun.is_parameter) => "does_not_fit",
            (true, false) => "ready_with_warnings",
            (true, true) => "ready",
        }
    }

    /// Returns the verdict for people.
    pub fn text(&self) -> String {
        match (self.is_blocked(), &self.overrun, self.warnings_about(Topic::FailsNow).len()) {
            (false, Some(_), _) => "does not fit".to_string(),
            (false, None, 1..) => "not ready yet; checked again during the run".to_string(),
            (true, ..) | (false, None, 0) => self.word().replace('_', " "),
        }
    }
}

/// Returns whether a plan only checks the cluster, as `std/preflight` does. Its run prints the verdict at the end.
pub fn only_checks(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.preflight) && !plan.steps.iter().any(Step::touches_cluster)
}
