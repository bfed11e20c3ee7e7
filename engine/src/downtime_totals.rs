//! The downtime of a run, as the run itself has measured it: when the API and the user's addresses did not answer, and how few ready
//! pods each workload had. The journal has only the changes. All times are in milliseconds since the start of the run.

use std::cmp::Reverse;

use indexmap::{IndexMap, IndexSet};
use serde::{Deserialize, Serialize};

use crate::checkpoint::WORKLOAD;
use crate::event::Event;
use crate::workload_history::{UnrelatedCause, WorkloadHistory};

/// The subject for the Kubernetes API.
pub const API: &str = "API";

/// The subject that says whether kup sees the pods of the cluster.
pub const WORKLOADS: &str = "workloads";

/// The subject that says that kup itself was suspended.
pub const KUP: &str = "kup";

/// The exit of a container and the shortage that it causes reach the journal within this time.
const SAME_RESTART: u64 = 2000;

/// A change in what the run measures.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurement {
    /// `API`, an address, `workloads` for all of them, or one workload as `NAMESPACE/KIND/NAME`.
    pub of: String,
    /// The new state.
    #[serde(flatten)]
    pub state: MeasuredState,
    /// How long before the event the change happened, in milliseconds. A request needs time to fail.
    #[serde(default, skip_serializing_if = "crate::default_fields::omits")]
    pub ago: u64,
}

/// The state of something that the run measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum MeasuredState {
    /// It works. A workload has all its ready pods.
    Ok,
    /// A request has failed.
    Failed,
    /// A workload has its lowest number of ready pods so far.
    Low {
        /// The number of ready pods.
        ready: u32,
        /// The number that it had before.
        before: u32,
    },
    /// A workload lacks pods, but has had fewer.
    Short {
        /// The number of ready pods.
        ready: u32,
        /// The number that it had before.
        before: u32,
    },
    /// kup cannot see it.
    NotMeasured,
}

/// A time in which a subject had one state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatePeriod {
    /// The state.
    pub state: MeasuredState,
    /// When it began.
    pub from: u64,
    /// When it ended. `None` while it lasts.
    pub to: Option<u64>,
}

/// All that a run has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Downtime {
    /// The periods of each subject, in order.
    pub periods: IndexMap<String, Vec<StatePeriod>>,
    /// How often kup has stopped and continued. It has measured nothing in between.
    pub gaps: u32,
    /// How many running pods of each Job the drains have evicted.
    pub lost_jobs: IndexMap<String, u32>,
    /// The workloads that have had an incident.
    history: IndexMap<String, WorkloadHistory>,
    /// The workloads that lacked pods in the cluster baseline.
    degraded_before: IndexSet<String>,
    /// The workloads at which a checkpoint has failed.
    regressed: IndexSet<String>,
    /// When a workload restarted in an API outage, until it has recovered.
    restarted_at: IndexMap<String, u64>,
    /// The Ready pods of each workload in the cluster baseline, until it has had fewer.
    intact: IndexMap<String, u32>,
    /// The time of the last event that a running kup has written.
    last_seen: u64,
    /// The time of the last event.
    end: u64,
}

/// The totals of the API or of an address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutageTotals {
    /// The time in which requests failed.
    pub failed: u64,
    /// The time in which kup sent requests, and could judge them.
    pub measured: u64,
    /// The rest of the run.
    pub not_measured: u64,
    /// The start and the length of the longest outage.
    pub longest: Option<(u64, u64)>,
}

/// The pods that a workload still lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingPods {
    /// The number of ready pods.
    pub ready: u32,
    /// The number before.
    pub before: u32,
    /// How long it has had this number.
    pub lasted: u64,
}

/// The worst moment of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorstMoment {
    /// The lowest number of ready pods.
    pub ready: u32,
    /// The number before.
    pub before: u32,
    /// When it first had this number.
    pub from: u64,
    /// How long it had this number in total.
    pub lasted: u64,
}

impl Downtime {
    /// Adds an event of the run.
    pub fn add(&mut self, at: u64, event: &Event) {
        self.end = at;

        match event {
            // The clock of a run stops while kup is suspended.
            Event::Measured(Measurement { of, .. }) if of == KUP => self.gaps += 1,
            Event::Measured(Measurement { of, state, ago }) => {
                let state = self.with_baseline(of, *state);
                let periods = self.periods.entry(of.clone()).or_default();
                let earliest = periods.last().map_or(0, |last| last.to.unwrap_or(last.from));
                let from = at.saturating_sub(*ago).max(earliest);
                end_last(periods, from);
                if state == MeasuredState::Ok
                    && let Some(restart) = self.restarted_at.swap_remove(of)
                {
                    excuse_restart(periods, restart);
                }
                periods.push(StatePeriod { state, from, to: None });
            }

            Event::WorkloadsNoted(noted) => {
                for name in &noted.lost_jobs {
                    *self.lost_jobs.entry(name.clone()).or_default() += 1;
                }
                for (name, history) in &noted.history {
                    if history.unrelated == Some(UnrelatedCause::ApiOutage) && !history.has_crashed() {
                        self.restarted_at.insert(name.clone(), at);
                    }
                    self.history.insert(name.clone(), history.clone());
                }
            }

            Event::ClusterChecked(checked) if !checked.inherited => {
                for (name, fact) in checked.baseline.iter().filter_map(|facts| facts.get(WORKLOAD)).flatten()
                {
                    let mut numbers = fact.split(' ').map(|number| number.parse().unwrap_or(0));
                    let ready = numbers.next().unwrap_or(0);
                    self.intact.insert(name.clone(), ready);
                    if numbers.next().is_some_and(|wanted| ready < wanted) {
                        self.degraded_before.insert(name.clone());
                    }
                }
            }
            Event::StepFailed { failure, .. } if failure.is_regression => {
                self.regressed.extend(failure.findings.iter().flat_map(|finding| finding.places.clone()));
            }

            Event::RunFinished { .. } => self.end_all(at),
            // After a crash, nothing is known about the time after the last event.
            Event::RunResumed { .. } => {
                self.gaps += 1;
                self.end_all(self.last_seen);
            }

            // A person can decide while no kup executes the run.
            Event::StepWaived { .. }
            | Event::NodeExcluded { .. }
            | Event::RetryAsked { .. }
            | Event::WorkUndone { .. }
            | Event::DoneByHand { .. }
            | Event::FindingAccepted(_)
            | Event::RunAborted { .. }
            | Event::StepRollbackStarted { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::LockTaken { .. }
            | Event::ApprovalGiven { .. }
            | Event::ApprovalRefused { .. }
            | Event::Stopping { .. } => return,
            _ => {}
        }

        self.last_seen = at;
    }

    /// A resumed process takes the pods that it finds missing for an old shortage. The baseline shows if the run has lost them.
    fn with_baseline(&mut self, workload: &str, state: MeasuredState) -> MeasuredState {
        let (MeasuredState::Low { ready, before } | MeasuredState::Short { ready, before }) = state else {
            return state;
        };
        let is_unrelated = self.cause(workload).is_some_and(|cause| !cause.is_outage());
        if is_unrelated || self.intact.get(workload).is_none_or(|had| ready >= *had) {
            return state;
        }
        self.intact.swap_remove(workload);
        MeasuredState::Low { ready, before }
    }

    fn cause(&self, workload: &str) -> Option<UnrelatedCause> {
        self.history.get(workload)?.unrelated
    }

    /// Returns the workloads with trouble that is not a regression. A restart in an outage counts only if it has ended.
    pub fn unrelated(&self) -> IndexMap<&str, UnrelatedCause> {
        let mut all = IndexMap::new();
        for (name, history) in &self.history {
            let Some(cause) = history.unrelated else { continue };
            if !cause.is_outage() || (self.missing(name).is_none() && !history.has_crashed()) {
                all.insert(name.as_str(), cause);
            }
        }
        for name in &self.degraded_before {
            if self.missing(name).is_some() && self.intact.contains_key(name) {
                all.entry(name.as_str()).or_insert(UnrelatedCause::AlreadyDegraded);
            }
        }
        all.retain(|name, _| !self.regressed.contains(*name));
        all
    }

    /// Returns how often each workload has restarted, other than by habit. A single crash on an unchanged node is left out.
    pub fn crashes(&self) -> IndexMap<&str, u32> {
        let mut all = IndexMap::new();
        // Older versions also recorded the exits of an old crash loop, and no habits.
        for (name, history) in
            self.history.iter().filter(|(_, one)| one.flapping.is_empty() || !one.habits.is_empty())
        {
            let all_pods = history.crashes.values();
            for crashes in all_pods.filter(|one| one.on_changed_node || one.in_outage || one.count > 1) {
                *all.entry(name.as_str()).or_default() += crashes.restarts.max(crashes.count);
            }
        }
        all
    }

    fn end_all(&mut self, at: u64) {
        self.periods.values_mut().for_each(|periods| end_last(periods, at));
    }

    /// Returns how long a period has lasted up to the last event.
    pub fn length(&self, period: &StatePeriod) -> u64 {
        period.to.unwrap_or(self.end).saturating_sub(period.from)
    }

    /// Returns the totals of the API and of each address.
    pub fn outages(&self) -> impl Iterator<Item = (&str, OutageTotals)> {
        let is_address = |name: &str| name == API || name.contains("://");
        let addresses = self.periods.keys().filter(move |name| is_address(name));
        addresses.map(|name| (name.as_str(), self.outages_of(name)))
    }

    /// Returns the totals of one subject.
    pub fn outages_of(&self, name: &str) -> OutageTotals {
        let periods = self.periods.get(name).map_or(&[][..], Vec::as_slice);
        let seen = periods.iter().filter(|period| period.state != MeasuredState::NotMeasured);
        let measured = seen.map(|period| self.length(period)).sum();
        let failed = || periods.iter().filter(|period| period.state == MeasuredState::Failed);
        OutageTotals {
            failed: failed().map(|period| self.length(period)).sum(),
            measured,
            not_measured: self.end.saturating_sub(measured),
            longest: failed()
                .map(|period| (period.from, self.length(period)))
                .max_by_key(|(_, length)| *length),
        }
    }

    /// Returns the pods that a workload lacked when kup last looked.
    pub fn missing(&self, workload: &str) -> Option<MissingPods> {
        let last = self.periods.get(workload)?.last()?;
        let (MeasuredState::Low { ready, before } | MeasuredState::Short { ready, before }) = last.state
        else {
            return None;
        };

        // A later process reports a workload again if it still lacks pods.
        let sight = self.periods.get(WORKLOADS)?.last()?;
        (last.to == sight.to).then(|| MissingPods { ready, before, lasted: self.length(last) })
    }

    /// Returns the worst moment of each workload that has lacked pods. Those that still lack some come first, then those without
    /// any pod, and then those that lacked most for longest.
    pub fn lowest(&self) -> Vec<(&str, WorstMoment)> {
        let all =
            self.periods.iter().filter_map(|(name, periods)| Some((name.as_str(), self.lowest_in(periods)?)));
        let mut all: Vec<(&str, WorstMoment)> = all.collect();

        all.sort_by_cached_key(|(name, low)| {
            // One pod of three that is missing for an hour matters more than one of two for some seconds.
            let missing =
                u64::from(low.before.saturating_sub(low.ready)) * 1000 / u64::from(low.before.max(1));
            let size = Reverse(missing.saturating_mul(low.lasted.max(1)));
            (self.missing(name).is_none(), low.ready > 0, low.before == 1, size)
        });
        all
    }

    /// Returns the fewest ready pods in the periods of one workload, and how long it had so few in all.
    fn lowest_in(&self, periods: &[StatePeriod]) -> Option<WorstMoment> {
        let mut lowest: Option<WorstMoment> = None;
        for period in periods {
            let MeasuredState::Low { ready, before } = period.state else { continue };
            let lasted = self.length(period);
            match &mut lowest {
                Some(known) if known.ready == ready => {
                    known.lasted += lasted;
                    known.before = known.before.max(before);
                }
                Some(known) if known.ready < ready => {}
                _ => lowest = Some(WorstMoment { ready, before, from: period.from, lasted }),
            }
        }
        lowest
    }
}

/// Takes the last shortage out of a workload's lowest number, if it began with a restart at this time.
fn excuse_restart(periods: &mut [StatePeriod], restart: u64) {
    let first =
        periods.iter().rposition(|period| period.state == MeasuredState::Ok).map_or(0, |last| last + 1);
    if periods.get(first).is_none_or(|period| period.from.abs_diff(restart) > SAME_RESTART) {
        return;
    }
    for period in &mut periods[first..] {
        if let MeasuredState::Low { ready, before } = period.state {
            period.state = MeasuredState::Short { ready, before };
        }
    }
}

fn end_last(periods: &mut [StatePeriod], at: u64) {
    if let Some(last) = periods.last_mut() {
        last.to.get_or_insert(at.max(last.from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checkpoint::CheckpointRecord;
    use crate::event::Outcome;
    use crate::node_test::NodeTestFacts;

    fn downtime(events: impl IntoIterator<Item = (u64, Event)>) -> Downtime {
        let mut downtime = Downtime::default();
        events.into_iter().for_each(|(at, event)| downtime.add(at, &event));
        downtime
    }

    fn measured(of: &str, state: MeasuredState, ago: u64) -> Event {
        Event::Measured(Measurement { of: of.to_string(), state, ago })
    }

    #[test]
    fn an_outage_begins_when_its_first_request_was_sent() {
        let downtime = downtime([
            (0, measured(API, MeasuredState::Ok, 0)),
            (12_000, measured(API, MeasuredState::Failed, 2000)),
            (15_000, measured(API, MeasuredState::Ok, 0)),
            (20_000, measured(API, MeasuredState::Failed, 0)),
            (21_000, measured(API, MeasuredState::Ok, 0)),
            (60_000, Event::RunFinished { outcome: Outcome::Done }),
        ]);
        let wanted =
            OutageTotals { failed: 6000, measured: 60_000, not_measured: 0, longest: Some((10_000, 5000)) };
        assert_eq!(downtime.outages().collect::<Vec<_>>(), [(API, wanted)]);
    }

    #[test]
    fn time_that_kup_has_not_seen_is_neither_good_nor_failed() {
        let downtime = downtime([
            (0, measured(API, MeasuredState::Ok, 0)),
            (5000, measured(API, MeasuredState::NotMeasured, 0)),
            (8000, measured(API, MeasuredState::Failed, 0)),
            (9000, Event::ScopeOpened { scope: Default::default() }),
            (50_000, Event::RunResumed { by: String::new(), why: String::new() }),
            (50_000, measured(API, MeasuredState::Ok, 0)),
            (60_000, Event::RunFinished { outcome: Outcome::Done }),
        ]);
        let OutageTotals { failed, measured, not_measured, .. } = downtime.outages_of(API);
        assert_eq!((failed, measured, not_measured, downtime.gaps), (1000, 16_000, 44_000, 1));
    }

    #[test]
    fn the_baseline_shows_whether_a_resumed_run_has_lost_the_missing_pods() {
        const OPERATOR: &str = "kafka/Deployment/operator";
        for (fact, inherited, harmed) in [("1 1", false, 1), ("0 1", false, 0), ("1 1", true, 0)] {
            let mut facts = NodeTestFacts::new();
            facts.entry(WORKLOAD.to_string()).or_default().insert(OPERATOR.to_string(), fact.to_string());
            let checked =
                CheckpointRecord { baseline: Some(facts), inherited, ..CheckpointRecord::default() };
            let downtime = downtime([
                (0, Event::ClusterChecked(Box::new(checked))),
                (5, Event::RunResumed { by: String::new(), why: String::new() }),
                (6, measured(OPERATOR, MeasuredState::Short { ready: 0, before: 1 }, 0)),
            ]);
            assert_eq!(downtime.lowest().len(), harmed, "{fact}, inherited: {inherited}");
        }
    }

    #[test]
    fn a_workload_has_its_lowest_count_and_the_whole_time_with_it() {
        let db = |state| measured("shop/StatefulSet/db", state, 0);
        let low = |ready| db(MeasuredState::Low { ready, before: 3 });
        let downtime = downtime([
            (1, low(2)),
            (5, low(1)),
            (9, db(MeasuredState::Ok)),
            (20, low(1)),
            (22, db(MeasuredState::Ok)),
        ]);
        assert_eq!(
            downtime.lowest(),
            [("shop/StatefulSet/db", WorstMoment { ready: 1, before: 3, from: 5, lasted: 6 })]
        );
    }
}
