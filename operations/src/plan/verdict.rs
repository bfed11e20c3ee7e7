//! The verdict of the checks before a run: ready, ready with warnings, does not fit, or not ready.

use dsl::program::Program;
use engine::plan::{Plan, Step};
use engine::problem::Advice;

pub use super::reasons::{Reason, Topic};

use super::checks::{self, losses};
use super::names::step_name;
use super::other_upgrades;
use super::planning::Planned;
use super::unused_settings::shadows_window;
use super::windows::{self, Overrun};
use crate::options::RunOptions;
use crate::record::summary::RunSummary;

/// The findings of the checks before a run.
#[derive(Debug, Default, PartialEq)]
pub struct Verdict {
    /// The reasons that forbid the run.
    pub blockers: Vec<Reason>,
    /// The problems that a person should look at before the run, the most urgent one first.
    pub warnings: Vec<Reason>,
    /// The window that is too short for the changes. It does not forbid the run, because some runs use several nights on purpose.
    pub overrun: Option<Overrun>,
}

impl Verdict {
    /// Returns the verdict about a plan.
    pub fn of_plan(planned: &Planned) -> Verdict {
        let (blockers, warnings) = checks::all(planned);
        Verdict { blockers, warnings, overrun: None }
    }

    /// Adds whether the changes of a run that starts now fit into its maintenance windows.
    pub fn with_windows(mut self, program: &Program, planned: &Planned) -> Verdict {
        if shadows_window(program, &planned.plan) {
            let text = "the playbook's `param window` shadows the maintenance window, so changes do not wait";
            self.warnings.push(Reason::new(Topic::Other, "window", text).with_fix("remove or rename it"));
        }

        self.overrun = windows::overrun(program, planned);
        if let Some(Overrun { window, text, .. }) = &self.overrun {
            self.warnings.push(Reason::new(Topic::Overrun, format!("window {window}"), text));
            self.warnings.sort_by_key(|warning| warning.topic);
        }
        self
    }

    /// Adds the warnings about the user's options, and keeps these options in each proposed upgrade.
    pub fn with_options(mut self, args: &RunOptions, planned: &Planned) -> Verdict {
        if let Some(warning) = other_upgrades::early_kubelets(planned, args) {
            self.warnings.insert(0, warning);
            self.warnings.sort_by_key(|warning| warning.topic);
        }
        self.map_advice(|advice| {
            other_upgrades::with_settings(advice, args, &planned.plan, &planned.session.inventory)
        })
    }

    /// Returns the verdict of a run that only checks.
    pub fn of_run(plan: &Plan, run: &RunSummary) -> Verdict {
        let failures = run.failures().into_iter();
        let blockers = failures
            .map(|(id, failed)| Reason::new(Topic::Other, step_name(plan, id), &failed.failure.message));
        let mut warnings = Vec::new();
        for (id, step) in &run.steps {
            warnings.extend(
                step.outcome
                    .warnings()
                    .iter()
                    .map(|text| Reason::new(Topic::Check, step_name(plan, *id), text)),
            );
        }
        Verdict { blockers: blockers.collect(), warnings, ..Verdict::default() }
    }

    /// Changes the sentence of each advice.
    pub fn map_advice(mut self, change: impl Fn(&Advice) -> Advice) -> Verdict {
        for reason in self.blockers.iter_mut().chain(&mut self.warnings) {
            reason.fix = change(&reason.fix);
        }
        self
    }

    /// Returns whether the plan cannot run.
    pub fn is_blocked(&self) -> bool {
        !self.blockers.is_empty()
    }

    /// Returns the warnings with a topic.
    pub fn warnings_about(&self, topic: Topic) -> Vec<&Reason> {
        self.warnings.iter().filter(|warning| warning.topic == topic).collect()
    }

    /// Returns the warnings for programs. These have always found each loss of data here, also one that the user has chosen.
    pub fn with_chosen_losses(&self, planned: &Planned) -> Vec<Reason> {
        let mut all = self.warnings.clone();
        all.extend(losses::chosen(&planned.drains.losses, &planned.plan));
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
