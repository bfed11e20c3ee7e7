//! The rating of the risk in a change request.
//!
//! - high: The run is blocked or will pause. Data will be lost, and the user has not accepted that. A replicated workload can
//!   lose all its replicas. kup cannot read the pods.
//! - medium: The run might pause or overrun its window. A single-replica workload or the API will have downtime. A step has no
//!   undo or runs a user's command. There is a warning, an accepted finding or accepted data loss.
//! - low: None of these is true.

use dsl::program::VerbKind;
use operations::plan::forecast::Forecast;
use operations::plan::issue::Topic;
use operations::plan::review::PlanReview;
use operations::wording::first_of;
use stdlib::drain_forecast::{DangerKind, DrainVerdict, WorkloadImpact};

use super::PlanView;
use super::impact::stops_the_api;

impl PlanView<'_> {
    /// Returns `high`, `medium` or `low`, and the reasons, the worst first.
    pub(super) fn risk(&self) -> (&'static str, Vec<String>) {
        let high = self.high_risks();
        let medium = self.medium_risks();

        if !high.is_empty() {
            ("high", [high, medium].concat())
        } else if !medium.is_empty() {
            ("medium", medium)
        } else {
            ("low", vec!["no workload goes down, and no step prevents a rollback".into()])
        }
    }

    fn high_risks(&self) -> Vec<String> {
        let drains = &self.review.forecast.drains;
        let mut risks = Vec::new();
        if self.review.issues.is_blocked() {
            risks.push("kup refuses to start the run".to_string());
        }

        if self.has_change(VerbKind::Restore) {
            risks.push("data loss: all writes to etcd since the snapshot".to_string());
        }
        risks.extend(naming("data loss in", &self.endangered(DangerKind::DataLoss, true)));

        risks.extend(naming("the run will pause because of", &self.endangered(DangerKind::Pause, true)));
        if drains.drains.iter().any(|drain| drain.verdict == DrainVerdict::Blocked) {
            let is_certain = drains.causes().any(|cause| cause.stops.is_some());
            risks.push(format!("a drain {} finish", if is_certain { "cannot" } else { "may not" }));
        }

        risks.extend(naming("all replicas may go down in", &self.stopping(|workload| workload.before > 1)));
        if drains.cluster.is_none() && self.has_change(VerbKind::Drain) {
            risks.push("kup has no forecast for the workloads".to_string());
        }
        risks
    }

    /// Returns the reasons for which the risk of a plan is at least medium.
    fn medium_risks(&self) -> Vec<String> {
        let PlanReview { plan, forecast: Forecast { drains, .. }, .. } = self.review;
        let accepted = drains.dangers.iter().filter(|danger| danger.accepted);
        let mut accepted: Vec<String> = accepted.map(|danger| danger.workload.clone()).collect();
        accepted.dedup();

        let mut risks = Vec::new();
        risks.extend(naming("accepted data loss in", &accepted));
        let is_certain = false;
        risks.extend(naming("the run may pause because of", &self.endangered(DangerKind::Pause, is_certain)));
        risks.extend(naming("single-replica downtime for", &self.stopping(|workload| workload.before == 1)));

        let facts = [
            (stops_the_api(self.review), "the API will be down while the API server restarts"),
            (self.review.issues.warns_of(Topic::Overrun), "the work does not fit in the maintenance window"),
            (!plan.points_of_no_return().is_empty(), "`kup rollback` cannot undo all steps"),
            (self.has_change(VerbKind::Command), "the impact of your own commands is unknown"),
            (!plan.accepted.is_empty(), "a finding was accepted"),
            (self.review.issues.has_warnings(), "there are open issues"),
        ];
        for (applies, text) in facts {
            if applies {
                risks.push(text.to_string());
            }
        }
        risks
    }

    fn has_change(&self, kind: VerbKind) -> bool {
        self.review.plan.steps.iter().any(|step| step.changes() && step.kind == kind)
    }

    /// Returns the workloads with such a danger, unless the user has accepted it.
    fn endangered(&self, kind: DangerKind, is_certain: bool) -> Vec<String> {
        let mut names = Vec::new();
        for danger in &self.review.forecast.drains.dangers {
            if danger.kind == kind && danger.certain == is_certain && !danger.accepted {
                names.push(danger.workload.clone());
            }
        }
        names
    }

    /// Returns those of some workloads that can be without a ready pod.
    fn stopping(&self, is_meant: fn(&WorkloadImpact) -> bool) -> Vec<String> {
        let workloads = self.review.forecast.drains.workloads.iter();
        workloads
            .filter(|workload| workload.at_worst == 0 && is_meant(workload))
            .map(|workload| workload.workload.clone())
            .collect()
    }
}

/// Ends a text with the first names. Without names, there is no such risk.
fn naming(text: &str, names: &[String]) -> Option<String> {
    if names.is_empty() { None } else { Some(format!("{text} {}", first_of(names))) }
}
