//! The downtime that a run has measured, as lines for people and as JSON.

use std::collections::HashSet;

use engine::downtime_totals::{
    API, Downtime, MeasuredState, MissingPods, OutageTotals, WORKLOADS, WorstMoment,
};
use engine::plan::{Plan, Step};
use engine::workload_history::UnrelatedCause;
use indexmap::IndexMap;
use operations::one_line;
use operations::record::summary::{RunSummary, StepActivity};
use operations::wording::{count, first_of, took};
use serde::{Deserialize, Serialize};

use crate::style::{DIM, RED, RESET, YELLOW};

/// The maximum number of workloads in the lines for people. The JSON and the report have all.
const MOST_WORKLOADS: usize = 12;

/// How many of the steps that were running at some time are named.
const MOST_STEPS: usize = 5;

/// Time that is not measured is only named from this length on, in milliseconds. The first request needs a moment.
const SHORTEST_GAP: u64 = 1000;

/// The downtime of a run. All times are in milliseconds, without pauses.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct DowntimeLine {
    /// The API, and each address of the setting `url`.
    pub(super) addresses: Vec<AddressLine>,
    /// The workloads that have lacked ready pods. Those that still do come first, and then the worst one.
    pub(super) workloads: Vec<WorkloadLine>,
    /// The time in which kup saw the pods. If it is 0, `workloads` says nothing.
    workloads_measured: u64,
    /// The rest of the run.
    workloads_not_measured: u64,
    /// How often kup was stopped or killed. It has measured nothing until it continued.
    gaps: u32,
    /// When the measurements ended, as RFC 3339. `None` while the run measures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) until: Option<String>,
    /// The workloads with trouble that is not a regression.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    unrelated: IndexMap<String, UnrelatedCause>,
    /// How often each workload has crashed that was stable before.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    crashes: IndexMap<String, u32>,
    /// How many running pods of each Job were evicted.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    lost_jobs: IndexMap<String, u32>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AddressLine {
    pub(super) address: String,
    /// The time in which requests failed. `None` if nothing was measured.
    failed: Option<u64>,
    measured: u64,
    not_measured: u64,
    /// The longest outage.
    longest: u64,
    /// The steps that were running when it began.
    during: Vec<String>,
    /// How long the address may fail before the run pauses.
    budget: Option<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct WorkloadLine {
    /// `NAMESPACE/KIND/NAME`.
    pub(super) workload: String,
    /// The lowest number of ready pods.
    lowest: u32,
    /// The number before.
    before: u32,
    /// How long it had the lowest number.
    lasted: u64,
    /// The steps that were running when it first had this number.
    during: Vec<String>,
    /// The nodes whose drains were taking its pods at that time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    drains: Vec<String>,
    /// Whether it still had this number when kup last looked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    still: bool,
    /// The pods that it lacked when kup last looked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    now: Option<MissingPods>,
    /// Whether it had this number again later, which can have another cause.
    #[serde(skip)]
    is_repeated: bool,
}

impl DowntimeLine {
    /// Returns the downtime of a run, with at most so many workloads. Returns `None` if the run has measured nothing.
    pub(crate) fn of(plan: &Plan, run: &RunSummary, most_workloads: usize) -> Option<DowntimeLine> {
        let downtime = &run.downtime;
        let settings = &plan.workloads;
        if downtime.periods.is_empty() {
            return None;
        }

        let mut addresses = Vec::new();
        for (name, outages) in downtime.outages() {
            let budget = if name == API { settings.max_api_downtime } else { settings.max_downtime };
            addresses.push(AddressLine::new(plan, run, name, outages, budget));
        }

        let mut workloads = Vec::new();
        for (name, lowest) in downtime.lowest().into_iter().take(most_workloads) {
            workloads.push(WorkloadLine::new(plan, run, name, lowest));
        }

        // These readings say for how long kup could see the pods at all.
        let sight = downtime.outages_of(WORKLOADS);
        Some(DowntimeLine {
            addresses,
            workloads,
            workloads_measured: sight.measured,
            workloads_not_measured: sight.not_measured,
            gaps: downtime.gaps,
            until: None,
            lost_jobs: downtime.lost_jobs.clone(),
            unrelated: downtime
                .unrelated()
                .into_iter()
                .take(most_workloads)
                .map(|(name, cause)| (name.into(), cause))
                .collect(),
            crashes: downtime
                .crashes()
                .into_iter()
                .take(most_workloads)
                .map(|(name, times)| (name.into(), times))
                .collect(),
        })
    }

    /// Describes how well kup has seen the workloads, unless their own rows say enough.
    fn sight(&self) -> Option<String> {
        if self.workloads_measured == 0 {
            Some("not measured".to_string())
        } else if self.workloads_not_measured >= SHORTEST_GAP {
            Some(format!("not measured for {}", took(self.workloads_not_measured)))
        } else if self.workloads.is_empty() && self.unrelated.is_empty() {
            Some("no replicas became unavailable".to_string())
        } else {
            None
        }
    }

    /// Returns a name and a sentence for each address and workload, and for what was not measured. Current shortages come first.
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let (missing, recovered): (Vec<_>, Vec<_>) =
            self.workloads.iter().partition(|line| line.now.is_some());
        let mut rows: Vec<(String, String)> =
            missing.iter().map(|line| (line.workload.clone(), line.text())).collect();
        rows.extend(self.addresses.iter().map(|line| (line.address.clone(), line.text())));
        rows.extend(recovered.iter().map(|line| (line.workload.clone(), line.text())));
        for (name, pods) in &self.lost_jobs {
            rows.push((
                name.clone(),
                format!("lost work: {} evicted while running", count(*pods as usize, "pod")),
            ));
        }
        for (name, times) in &self.crashes {
            rows.push((
                name.clone(),
                format!("crashed during the run: {}", count(*times as usize, "restart")),
            ));
        }
        for (name, cause) in &self.unrelated {
            rows.push((name.clone(), format!("not a regression: {}", cause.text())));
        }

        if let Some(text) = self.sight() {
            rows.push((WORKLOADS.to_string(), text));
        }
        if self.gaps > 0 {
            rows.push((
                "not measured".to_string(),
                format!("{} while kup was not running", count(self.gaps as usize, "period")),
            ));
        }
        rows
    }
}

impl AddressLine {
    fn new(
        plan: &Plan,
        run: &RunSummary,
        name: &str,
        outages: OutageTotals,
        budget: Option<u64>,
    ) -> AddressLine {
        let OutageTotals { failed, measured, not_measured, longest } = outages;
        AddressLine {
            address: name.to_string(),
            failed: if measured > 0 { Some(failed) } else { None },
            measured,
            not_measured,
            longest: longest.map_or(0, |(_, length)| length),
            during: longest.map(|(from, _)| running_at(plan, run, from)).unwrap_or_default(),
            budget,
        }
    }

    fn text(&self) -> String {
        let Some(failed) = self.failed else { return "not measured".to_string() };

        let mut parts = vec![format!("down for {} of {}", took(failed), took(self.measured))];
        if failed > 0 {
            parts.push(format!("longest outage {}{}", took(self.longest), during(&self.during)));
        }
        if self.not_measured >= SHORTEST_GAP {
            parts.push(format!("not measured for {}", took(self.not_measured)));
        }
        if let Some(budget) = self.budget {
            parts.push(format!("downtime budget {}", took(budget)));
        }
        parts.join(", ")
    }
}

impl WorkloadLine {
    fn new(plan: &Plan, run: &RunSummary, name: &str, lowest: WorstMoment) -> WorkloadLine {
        let WorstMoment { ready, before, from, lasted } = lowest;
        let now = run.downtime.missing(name);
        let mut later = run.downtime.periods[name].iter().filter(|period| period.from > from);
        WorkloadLine {
            workload: name.to_string(),
            lowest: ready,
            before,
            lasted,
            during: running_at(plan, run, from),
            drains: drains_at(plan, run, name, from),
            still: now.as_ref().is_some_and(|now| now.ready == ready),
            now,
            is_repeated: later.any(|period| period.state == MeasuredState::Low { ready, before }),
        }
    }

    fn text(&self) -> String {
        let first = if self.is_repeated { "first " } else { "" };
        let cause = match self.drains.as_slice() {
            [] => during(&self.during),
            [node] => format!(", {first}caused by draining {node}"),
            nodes => format!(", {first}caused by draining {}", first_of(nodes)),
        };
        let lowest =
            format!("dropped to {} of {} ready for {}{cause}", self.lowest, self.before, took(self.lasted));

        let Some(MissingPods { ready, before, lasted }) = self.now else { return lowest };
        let state = if ready == 0 { "down" } else { "degraded" };
        if self.still && !self.is_repeated {
            return format!("still {state}: {lowest}");
        }
        format!("still {state}: {ready} of {before} ready for {}; {lowest}", took(lasted))
    }
}

fn during(steps: &[String]) -> String {
    if steps.is_empty() { String::new() } else { format!(", during {}", dsl::wording::first_of(steps, 1)) }
}

/// Returns the steps that were running or being undone at a time.
fn steps_at<'p>(plan: &'p Plan, run: &RunSummary, at: u64) -> Vec<&'p Step> {
    let mut steps = Vec::new();
    for (id, step) in &run.steps {
        let mut work = step
            .periods
            .iter()
            .filter(|period| matches!(period.activity, StepActivity::Running | StepActivity::Undoing));
        if work.any(|period| period.from <= at && period.to.is_none_or(|to| at <= to)) {
            steps.push(plan.step(*id));
        }
    }
    steps
}

/// Returns the nodes whose drains were taking pods of a workload at a time.
fn drains_at(plan: &Plan, run: &RunSummary, workload: &str, at: u64) -> Vec<String> {
    let drains = steps_at(plan, run, at).into_iter().filter(|step| step.drains());
    let nodes = drains.filter_map(|step| step.node.clone());
    nodes.filter(|node| run.evicted.get(node).is_some_and(|evicted| evicted.contains(workload))).collect()
}

/// Returns the keys of the first steps that were running at a time, the changes first.
fn running_at(plan: &Plan, run: &RunSummary, at: u64) -> Vec<String> {
    let mut steps = steps_at(plan, run, at);
    steps.sort_by_key(|step| !step.can_change());
    steps.into_iter().take(MOST_STEPS).map(|step| step.key.clone()).collect()
}

/// Returns the lines for people; none if the run has measured nothing.
pub(crate) fn downtime_lines(plan: &Plan, run: &RunSummary) -> Vec<String> {
    let Some(downtime) = DowntimeLine::of(plan, run, MOST_WORKLOADS) else { return Vec::new() };
    let mut rows = downtime.rows();
    let more = run.downtime.lowest().len() - downtime.workloads.len();
    if more > 0 {
        let place = downtime.addresses.len() + downtime.workloads.len();
        rows.insert(place, (count(more, "more workload"), "see `kup report`".to_string()));
    }

    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    let mut lines = vec!["availability:".to_string()];
    for (name, text) in &rows {
        lines.push(format!("  {:<width$}  {}", one_line(name), one_line(text)));
    }
    lines
}

/// Returns `NAMESPACE/NAME` for `NAMESPACE/KIND/NAME`, as people call a workload.
pub(super) fn without_kind(workload: &str) -> String {
    match workload.splitn(3, '/').collect::<Vec<&str>>()[..] {
        [namespace, _, name] => one_line(&format!("{namespace}/{name}")),
        _ => one_line(workload),
    }
}

/// Sums up the downtime in a few sentences, however many workloads there are. Current shortages come first. Of a run that is over,
/// a reader wants to know how it went, and of any other one how things are. `past` says when the measurements ended.
pub(super) fn downtime_sentences(run: &RunSummary, is_over: bool, past: Option<&str>) -> Vec<String> {
    let downtime = &run.downtime;
    let lowest = downtime.lowest();
    // The readings of `WORKLOADS` say when kup could see the pods. Only then can it say that all is well.
    let sight = downtime.outages_of(WORKLOADS);
    let unrelated = downtime.unrelated();
    let mut sentences = Vec::new();

    let (mut down, mut degraded) = (Vec::new(), Vec::new());
    for (name, _) in &lowest {
        match downtime.missing(name) {
            Some(MissingPods { ready: 0, .. }) => down.push(without_kind(name)),
            Some(MissingPods { ready, before, .. }) => {
                degraded.push(format!("{} ({ready} of {before} ready)", without_kind(name)));
            }
            None => {}
        }
    }
    sentences.extend(shortage_sentence(&down, "down", past));
    sentences.extend(shortage_sentence(&degraded, "degraded", past));
    let has_recovered = down.is_empty() && degraded.is_empty();

    let crashes = downtime.crashes();
    if !crashes.is_empty() {
        let all = crashes
            .iter()
            .map(|(name, times)| format!("{} ({})", without_kind(name), count(*times as usize, "restart")));
        sentences.push(format!("{YELLOW}Crashed during the run: {}.{RESET}", first_of(&Vec::from_iter(all))));
    }

    sentences.extend(health_sentence(run, is_over, past));
    sentences.extend(address_sentences(downtime, is_over));

    // Then the workloads that had no ready pod for a while. The first sentence has those that are still down.
    let mut stopped = Vec::new();
    for (name, low) in &lowest {
        let is_still_down = downtime.missing(name).is_some_and(|now| now.ready == 0);
        if low.ready == 0 && !is_still_down {
            stopped.push((name, low));
        }
    }
    if let Some((name, longest)) = stopped.iter().max_by_key(|(_, low)| low.lasted) {
        let which = if stopped.len() == 1 { "was down" } else { "were down, the longest" };
        let earlier = if is_over { "" } else { "Earlier, " };
        let all = format!("{earlier}{}", count(stopped.len(), "workload"));
        sentences.push(format!("{all} {which} for {} ({}).", took(longest.lasted), without_kind(name)));
    } else if is_over && sight.measured > 0 && has_recovered && run.regressions.is_empty() {
        let text =
            if unrelated.is_empty() { "No workload went down." } else { "The run took no workload down." };
        sentences.push(text.to_string());
    }

    // An outage of the API also hides the workloads, and has its own sentence.
    let is_unexplained = sight.not_measured >= downtime.outages_of(API).failed + SHORTEST_GAP;
    if is_over && downtime.periods.contains_key(WORKLOADS) && is_unexplained {
        sentences.push(format!("Workloads could not be monitored for {}.", took(sight.not_measured)));
    }

    if !unrelated.is_empty() {
        let all = unrelated.iter().map(|(name, cause)| format!("{} ({})", without_kind(name), cause.text()));
        sentences.push(format!("Not counted as regressions: {}.", first_of(&Vec::from_iter(all))));
    }
    sentences
}

/// Names the workloads that are still in this state, or were in it when the measurements ended.
fn shortage_sentence(workloads: &[String], state: &str, past: Option<&str>) -> Option<String> {
    let state = match (workloads.len(), past) {
        (0, _) => return None,
        (1, None) => format!("is {state}"),
        (_, None) => format!("are {state}"),
        (1, Some(when)) => format!("was {state} {when}"),
        (_, Some(when)) => format!("were {state} {when}"),
    };
    Some(format!("{YELLOW}{} {state}: {}.{RESET}", count(workloads.len(), "workload"), first_of(workloads)))
}

/// Says what [`downtime_lines`] does not show about the health of the cluster.
pub(super) fn health_sentence(run: &RunSummary, is_over: bool, past: Option<&str>) -> Option<String> {
    let downtime = &run.downtime;

    // These are no worse than when kup first counted them. The cause is unknown: it can be a rollout that this run has started.
    let mut earlier = Vec::new();
    let unrelated = downtime.unrelated();
    let own: HashSet<&str> = downtime.lowest().into_iter().map(|(name, _)| name).collect();
    for name in downtime
        .periods
        .keys()
        .filter(|name| !own.contains(name.as_str()) && !unrelated.contains_key(name.as_str()))
    {
        if let Some(MissingPods { ready, before, .. }) = downtime.missing(name) {
            earlier.push(format!("{} ({ready} of {before} ready)", without_kind(name)));
        }
    }
    if !earlier.is_empty() {
        let state = past.map_or("are unavailable".to_string(), |when| format!("were unavailable {when}"));
        return Some(format!("{YELLOW}Replicas {state}: {}.{RESET}", first_of(&earlier)));
    }
    if is_over {
        return None;
    }

    // Ready pods prove nothing while the network is down.
    if run.failures().iter().any(|(_, failed)| failed.failure.is_regression) {
        return Some(format!("{YELLOW}The cluster failed its last checkpoint.{RESET}"));
    }

    let last = downtime.periods.get(WORKLOADS).and_then(|all| all.last());
    let sees_now = last.is_some_and(|last| last.state == MeasuredState::Ok);
    if !sees_now
        || !downtime.crashes().is_empty()
        || downtime.periods.keys().any(|name| downtime.missing(name).is_some())
    {
        return None;
    }
    Some(match past {
        Some(when) => format!("All workloads were fully available {when}."),
        None => "All workloads are fully available.".to_string(),
    })
}

/// Returns a sentence for each address that has failed; the API counts as one. If the run is over, a first sentence names the others.
fn address_sentences(downtime: &Downtime, is_over: bool) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut good = Vec::new();
    let mut has_gaps = false;
    for (name, outages) in downtime.outages().filter(|(_, outages)| outages.measured > 0) {
        let name = if name == API { "The API".to_string() } else { one_line(name) };
        let is_partial = downtime.gaps > 0 || outages.not_measured >= SHORTEST_GAP;
        let total = format!("{}{}", if is_partial { "at least " } else { "" }, took(outages.failed));
        match outages.longest {
            // There were several outages.
            Some((_, longest)) if longest < outages.failed => sentences
                .push(format!("{name} was down for {total} in total (longest outage: {}).", took(longest))),
            Some(_) => sentences.push(format!("{name} was down for {total}.")),
            None => {
                has_gaps |= is_partial;
                good.push(name);
            }
        }
    }

    if is_over && !good.is_empty() {
        // kup can only say "always" if it has measured all the time.
        let when = if has_gaps { "responded to every probe" } else { "stayed up" };
        sentences.insert(0, format!("{} {when}.", first_of(&good)));
    }
    sentences
}

/// Returns whether a reading is an outage. If kup cannot see the workloads, they can still be up.
fn is_down(name: &str, state: MeasuredState) -> bool {
    match state {
        MeasuredState::Failed => name != WORKLOADS,
        MeasuredState::Low { ready, .. } | MeasuredState::Short { ready, .. } => ready == 0,
        MeasuredState::Ok | MeasuredState::NotMeasured => false,
    }
}

/// Says in a few words whether something is down now. Returns `None` if the run measures nothing.
pub(crate) fn downtime_now(downtime: &Downtime) -> Option<String> {
    let mut down = Vec::new();
    let mut has_been_down = false;
    let mut is_measured = false;
    for (name, periods) in &downtime.periods {
        has_been_down |= periods.iter().any(|period| is_down(name, period.state));

        let Some(now) = periods.last().filter(|last| last.to.is_none()) else { continue };
        is_measured |= now.state != MeasuredState::NotMeasured;
        if is_down(name, now.state) {
            down.push(name.as_str());
        }
    }

    Some(match down[..] {
        [] if !is_measured => return None,
        [] if has_been_down => format!("{DIM}nothing is down{RESET}"),
        [] => format!("{DIM}no outage{RESET}"),
        [one] if one.contains("://") => format!("{RED}{} is down{RESET}", one_line(one)),
        [one] => format!("{RED}{} is down{RESET}", without_kind(one)),
        _ => format!("{RED}{} outages{RESET}", down.len()),
    })
}

#[cfg(test)]
mod tests {
    use engine::downtime_totals::StatePeriod;

    use super::*;

    #[test]
    fn downtime_is_a_lower_bound_if_kup_was_not_always_running() {
        let mut downtime = Downtime::default();
        downtime.periods.insert(
            API.to_string(),
            vec![StatePeriod { state: MeasuredState::Failed, from: 0, to: Some(20_000) }],
        );
        assert_eq!(address_sentences(&downtime, true), ["The API was down for 20s."]);

        downtime.gaps = 1;
        assert_eq!(address_sentences(&downtime, true), ["The API was down for at least 20s."]);
    }
}
