//! The rating of the risk in a change request. `kup doc change-request` has the rules.

use dsl::program::Kind;
use operations::plan::planning::Planned;
use operations::wording::first_of;
use stdlib::drain_forecast::{DangerKind, DrainVerdict, Impact};

use super::PlanView;
use super::impact::stops_the_api;

impl PlanView<'_> {
    /// Returns `high`, `medium` or `low`, and the reasons, the worst first.
    pub(super) fn risk(&self) -> (&'static str, Vec<String>) {
        let Planned { plan, drains, .. } = self.planned;
        let with_names = |text: &str, names: Vec<String>| {
            (!names.is_empty()).then(|| format!("{text} {}", first_of(&names)))
        };
        let danger = |text: &str, kind: DangerKind, certain: bool| {
            let all = drains
                .dangers
                .iter()
                .filter(|danger| danger.kind == kind && danger.certain == certain && !danger.accepted);
            with_names(text, all.map(|danger| danger.application.clone()).collect())
        };
        let impact = |text: &str, is_meant: fn(&&Impact) -> bool| {
            with_names(
                text,
                drains.applications.iter().filter(is_meant).map(|app| app.application.clone()).collect(),
            )
        };
        let fact = |is_true: bool, text: &str| is_true.then(|| text.to_string());
        let has_step = |kind: Kind| plan.steps.iter().any(|step| step.changes() && step.kind == kind);
        let high = [
            fact(self.verdict.is_blocked(), "kup refuses to start the run"),
            fact(has_step(Kind::Restore), "loss of data: all writes to etcd since the snapshot"),
            danger("loss of data in", DangerKind::DataLoss, true),
            danger("the run will pause because of", DangerKind::Pause, true),
            fact(
                drains.drains.iter().any(|drain| drain.verdict == DrainVerdict::Blocked),
                "a drain cannot finish",
            ),
            impact("all replicas can stop in", |app| app.at_worst == 0 && app.before > 1),
            fact(
                drains.cluster.is_none() && has_step(Kind::Drain),
                "kup has no forecast for the applications",
            ),
        ];
        let accepted = drains.dangers.iter().filter(|danger| danger.accepted);
        let medium = [
            with_names(
                "accepted loss of data in",
                accepted.map(|danger| danger.application.clone()).collect(),
            ),
            danger("the run can pause because of", DangerKind::Pause, false),
            impact("the only replica stops in", |app| app.at_worst == 0 && app.before == 1),
            fact(stops_the_api(self.planned), "the API does not answer while its server restarts"),
            fact(self.verdict.overrun.is_some(), "the work does not fit into the window"),
            fact(!plan.ends_of_way_back().is_empty(), "`kup rollback` cannot undo all steps"),
            fact(has_step(Kind::Command), "kup cannot foresee what your own commands do"),
            fact(!plan.accepted.is_empty(), "a finding of a check was accepted"),
            fact(!self.verdict.warnings.is_empty(), "there are open points"),
        ];
        let rating = match [&high, &medium[..]].map(|reasons| reasons.iter().any(Option::is_some)) {
            [true, _] => "high",
            [false, true] => "medium",
            [false, false] => {
                return ("low", vec!["no application stops, and no step ends the way back".into()]);
            }
        };
        (rating, high.into_iter().chain(medium).flatten().collect())
    }
}
