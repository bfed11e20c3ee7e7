//! The verdict of the checks before a run: ready, ready with warnings, does not fit, or not ready.

use dsl::program::{OnFailure, Program};
use engine::plan::{Plan, Step};
use engine::problem::{Advice, Failure};
use stdlib::drain_forecast::{Decision, is_refusal};
use stdlib::inventory::UnreachableNode;

pub use super::reasons::{Reason, Topic};

use super::reasons::ranked;
use super::windows::{self, Overrun};
use crate::plan::names::step_name;
use crate::plan::planning::Planned;
use crate::plan::{commands, drain_problems, gone, laws, logins, losses, snapshots};
use crate::record::summary::RunSummary;
use crate::wording::count;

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
    /// Returns the verdict about a plan. `unsendable` contains the messages that cannot be sent, with the reasons.
    pub fn of_plan(planned: &Planned, unsendable: &[(String, String)]) -> Verdict {
        let Planned { plan, blockers, fails_now, risks, violations, lost, rehearsed, .. } = planned;
        let inventory = &planned.session.inventory;
        let mut verdict = Verdict::default();

        // What the probes of the steps have found.
        for (id, failure) in fails_now {
            let text = format!("fails now, and runs again during the run: {}", failure.message);
            verdict
                .warnings
                .push(with_details(Reason::new(Topic::FailsNow, step_name(plan, *id), text), failure));
        }
        verdict.warnings.extend(warnings_of_checks(planned));
        for (id, failure) in blockers {
            let mut blocker = reason(step_name(plan, *id), &failure.message).with_fix(&failure.hint);
            if is_refusal(&blocker.fix) {
                blocker =
                    blocker.with_entries(losses::entries(&planned.drains.losses.with(Decision::Refused)));
            }
            verdict.blockers.push(blocker);
        }
        for (id, failure) in risks {
            verdict.warnings.push(with_details(reason(step_name(plan, *id), &failure.message), failure));
        }

        for violation in violations {
            let broken = reason(format!("law {}", violation.law.name()), &violation.text);
            if laws::forbids_run(violation.law) {
                verdict.blockers.push(broken);
            } else {
                verdict.warnings.push(broken);
            }
        }

        // All other sources only warn.
        let warnings = &mut verdict.warnings;
        warnings.extend(gone::warning(planned).map(|text| reason("gone".into(), &text)));
        warnings.extend(lost.iter().map(|lost| reason(lost.node.clone(), &lost_node(lost))));
        warnings.extend(inventory.warnings.iter().map(|text| reason("hosts file".into(), text)));
        let unasked = stdlib::unasked_servers(plan, inventory);
        warnings.extend(unasked.iter().map(|text| reason("control plane".into(), text)));
        warnings.extend(rehearsed.warnings.iter().map(|text| reason("rehearsal".into(), text)));
        warnings.extend(logins::warning(plan).map(|text| reason("login".into(), &text)));
        warnings.extend(commands::warnings(planned).iter().map(|text| reason("commands".into(), text)));
        warnings.extend(snapshots::warning(planned).map(|text| reason("snapshots".into(), &text)));
        warnings.extend(warnings_of_forecast(planned));
        warnings.extend(unsendable.iter().map(|(message, why)| reason(message.clone(), why)));

        Verdict { blockers: ranked(verdict.blockers), warnings: ranked(verdict.warnings), overrun: None }
    }

    /// Adds whether the changes of a run that starts now fit into its maintenance windows.
    pub fn with_windows(mut self, program: &Program, planned: &Planned) -> Verdict {
        self.overrun = windows::overrun(program, planned);
        if let Some(Overrun { window, text, .. }) = &self.overrun {
            self.warnings.push(Reason::new(Topic::Overrun, format!("window {window}"), text));
            self.warnings.sort_by_key(|warning| warning.topic);
        }
        self
    }

    /// Returns the verdict of a run that only checks.
    pub fn of_run(plan: &Plan, run: &RunSummary) -> Verdict {
        let failures = run.failures().into_iter();
        let blockers = failures.map(|(id, failed)| reason(step_name(plan, id), &failed.failure.message));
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
            (false, None, 1..) => "not ready now, but checked again during the run".to_string(),
            (true, ..) | (false, None, 0) => self.word().replace('_', " "),
        }
    }
}

/// Returns whether a plan only checks the cluster, as `std/preflight` does. Its run prints the verdict at the end.
pub fn only_checks(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.preflight) && !plan.steps.iter().any(Step::touches_cluster)
}

/// Explains that a plan does not need a node that does not answer.
pub fn lost_node(lost: &UnreachableNode) -> String {
    format!("the plan does not need this node, and kup cannot reach it: {}", lost.reason)
}

/// Returns the warnings of the checks that have passed.
fn warnings_of_checks(planned: &Planned) -> Vec<Reason> {
    let plan = &planned.plan;
    let mut all = Vec::new();
    for id in plan.ids() {
        for finding in plan.step(id).work.findings() {
            if !drain_problems::is_in_forecast(&planned.drains, finding) {
                all.push(
                    Reason::new(Topic::Check, step_name(plan, id), finding.message()).with_fix(&finding.hint),
                );
            }
        }
    }
    all
}

/// Returns what will or can go wrong during the run, the worst first.
pub fn warnings_of_forecast(planned: &Planned) -> Vec<Reason> {
    let mut all = drain_problems::warnings(planned);
    let tight = planned.times.as_ref().and_then(|times| times.in_windows.as_ref()?.tight.as_ref());
    if let Some(window) = tight {
        let text = "if steps or pods are slow, it closes before the changes are done";
        let fix = "use a longer window or a larger `batch`, or reserve the next window too";
        all.push(Reason::new(Topic::Delay, format!("window {window}"), text).with_fix(fix));
    }
    all.extend(small_batch(planned));
    ranked(all)
}

/// Warns if the run pauses before as many workers have failed as the playbook allows.
fn small_batch(planned: &Planned) -> Option<Reason> {
    let Planned { plan, session, .. } = planned;
    let OnFailure::Continue(allowed) = plan.on_failure else { return None };
    let is_worker = |node: &str| session.inventory.nodes.get(node).is_some_and(|node| node.is_worker());
    let drains = plan.steps.iter().filter(|step| step.changes() && step.drains());
    let drains = drains.filter(|step| step.node.as_deref().is_some_and(is_worker));
    let places = |each| {
        let lanes = plan.lanes(each)?;
        Some(lanes.batches.iter().max()? + plan.spare_places(each)).filter(|size| *size < lanes.lanes.len())
    };
    let largest = drains.filter_map(|step| places(plan.each_of(plan.lane_of(step.scope)?)?)).min()?;
    if largest > allowed as usize {
        return None;
    }

    let text = format!(
        "the playbook allows {}, but the run pauses as soon as it has {largest}: a failed worker stays out of service, and `batch` allows only {largest}",
        count(allowed as usize, "failed worker")
    );
    let fix =
        format!("use a `batch` of {} or more, if the applications can spare so many nodes", allowed + 1);
    Some(Reason::new(Topic::PossiblePause, "failures", text).with_fix(fix))
}

fn reason(about: String, text: &str) -> Reason {
    Reason::new(Topic::Other, about, text)
}

fn with_details(reason: Reason, failure: &Failure) -> Reason {
    Reason { output: failure.output.clone(), ..reason }.with_fix(&failure.hint)
}
