//! The report of `kup rehearse`: how many runs reached their end, why the others did not, and which command repeats one.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use engine::plan;
use operations::plan::estimate::about;
use operations::plan::timetable::Timetable;
use operations::rehearsal::{Rehearsal, RehearsalEnd, StopReason};
use operations::wording::{took, without_node};
use operations::{one_line, printable};
use runtime::driver::millis;
use serde::{Deserialize, Serialize};
use sim::Shortage;
use stdlib::drain_forecast::WorkloadImpact;

use crate::report::EstimateLine;
use crate::report::plan::impact::workload_lines;
use crate::style::{GREEN, RED, RESET};

/// How many reasons the text has. The JSON output has all of them.
const SHOWN_REASONS: usize = 12;

/// How many workloads the forecast has.
const SHOWN_WORKLOADS: usize = 3;

/// The maximum length of a reason, in characters.
const MAX_REASON: usize = 110;

/// The summary of several rehearsals, as `kup rehearse --json` prints it.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RehearsalSummary {
    /// The cluster that was rehearsed, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) cluster: String,
    /// The number of rehearsals.
    rehearsals: usize,
    /// How many of them reached their end.
    finished: usize,
    /// The median duration of these, in milliseconds of simulated time.
    median_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    longest: Option<LongestRun>,
    /// The others, by their reason, the most frequent one first.
    stopped: Vec<StoppedRehearsals>,
    /// The rehearsals that broke a law, lost data or got stuck.
    broken: Vec<BrokenRehearsal>,
    #[serde(skip_serializing_if = "Option::is_none")]
    worst_moment: Option<WorstMoment>,
    /// The workloads with several replicas that have lost their last ready one, each with the first seed of such a rehearsal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    lost_last_pod: BTreeMap<String, u64>,
    /// How long the run takes on real machines without faults, if it changes something.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    estimate: Option<EstimateLine>,
    /// The forecast for the workloads, as in the plan.
    #[serde(rename = "applications", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) workloads: Vec<WorkloadImpact>,
    /// The lowest number of ready pods of each workload in the rehearsal without faults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    lowest_without_faults: BTreeMap<String, u64>,
    /// The preparations for the real run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) prepare: Vec<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LongestRun {
    seed: u64,
    ms: u64,
}

/// The rehearsals that did not reach their end for the same reason.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StoppedRehearsals {
    end: RehearsalEnd,
    /// The reason. In a group of several runs, names with digits are replaced by `*`.
    reason: String,
    count: usize,
    /// The seed of one of them.
    seed: u64,
    /// The faults of this seed.
    #[serde(default)]
    faults: Vec<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct BrokenRehearsal {
    seed: u64,
    faults: Vec<String>,
    what: Vec<String>,
}

/// The moment in which a workload had the fewest ready replicas.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct WorstMoment {
    seed: u64,
    workload: String,
    ready: u64,
    wanted: u64,
    ms: u64,
    cordoned: Vec<String>,
}

/// Returns what to do about the problems of a run that has no faults.
fn preparations(one: &Rehearsal) -> Vec<String> {
    if !one.faults.is_empty() || one.seed != 0 {
        return Vec::new();
    }

    let mut all = Vec::new();
    for mistake in one.mistakes() {
        all.push(format!("fix this first: {mistake}"));
    }
    if let Some(worst) = &one.worst
        && worst.ready == 0
    {
        let time = took(millis(worst.lasted));
        all.push(format!(
            "{} has no ready replicas for {time}: add replicas and a PDB, or notify its owners",
            worst.workload
        ));
    }
    all
}

fn fault_names(one: &Rehearsal) -> Vec<String> {
    one.faults.iter().map(ToString::to_string).collect()
}

/// Groups the rehearsals that did not reach their end by their reason, the most frequent one first.
fn stopped(all: &[Rehearsal]) -> Vec<StoppedRehearsals> {
    let mut groups: BTreeMap<(RehearsalEnd, String), StoppedRehearsals> = BTreeMap::new();
    for one in all.iter().filter(|one| !matches!(one.end, RehearsalEnd::Finished | RehearsalEnd::Stuck)) {
        let key = (one.end, general(&one.reason));
        if let Some(group) = groups.get_mut(&key) {
            // Only a single rehearsal keeps the details of its reason.
            group.reason = key.1;
            group.count += 1;
        } else {
            let reason = shortened(first_part(&one.reason.short));
            groups.insert(
                key,
                StoppedRehearsals {
                    end: one.end,
                    reason,
                    count: 1,
                    seed: one.seed,
                    faults: fault_names(one),
                },
            );
        }
    }

    let mut groups: Vec<StoppedRehearsals> = groups.into_values().collect();
    groups.sort_by_key(|group| (Reverse(group.count), group.seed));
    groups
}

impl RehearsalSummary {
    /// Sums up rehearsals. `cluster` and `applications` stay empty.
    pub(crate) fn new(all: &[Rehearsal], estimate: Option<EstimateLine>) -> RehearsalSummary {
        // The time and the seed of each finished rehearsal, sorted for the median and the longest one.
        let mut finished: Vec<(u64, u64)> = all
            .iter()
            .filter(|one| one.end == RehearsalEnd::Finished)
            .map(|one| (one.time, one.seed))
            .collect();
        finished.sort_unstable();

        let mut broken = Vec::new();
        let mut lost_last_pod = BTreeMap::new();
        for one in all {
            let what = one.mistakes();
            if !what.is_empty() {
                broken.push(BrokenRehearsal { seed: one.seed, faults: fault_names(one), what });
            }
            for workload in &one.outages {
                lost_last_pod.entry(workload.clone()).or_insert(one.seed);
            }
        }

        // Of equally bad moments, that with the lowest seed is shown.
        let moments = all.iter().filter_map(|one| Some((one.seed, one.worst.as_ref()?)));
        let worst = moments.max_by_key(|(seed, worst)| (worst.severity(), Reverse(*seed)));
        let without_faults = all.iter().find(|one| one.faults.is_empty());

        RehearsalSummary {
            cluster: String::new(),
            prepare: all.iter().flat_map(preparations).collect(),
            rehearsals: all.len(),
            finished: finished.len(),
            median_ms: finished.get(finished.len() / 2).map_or(0, |(time, _)| *time),
            longest: finished.last().map(|(ms, seed)| LongestRun { seed: *seed, ms: *ms }),
            stopped: stopped(all),
            broken,
            worst_moment: worst.map(|(seed, worst)| WorstMoment::new(seed, worst)),
            lost_last_pod,
            estimate,
            workloads: Vec::new(),
            lowest_without_faults: without_faults.map(|one| one.lowest.clone()).unwrap_or_default(),
        }
    }

    /// Returns whether no rehearsal broke a law, lost data or got stuck.
    pub(crate) fn is_good(&self) -> bool {
        self.broken.is_empty()
    }

    /// Returns the seed of the rehearsal that is most worth a closer look.
    pub(crate) fn remarkable_seed(&self) -> u64 {
        let stopped = self.stopped.first().map(|group| group.seed);
        let longest = self.longest.as_ref().map(|run| run.seed);
        self.broken.first().map(|one| one.seed).or(stopped).or(longest).unwrap_or_default()
    }

    /// Returns the seed of a rehearsal that paused for the most frequent reason.
    pub(crate) fn usual_pause(&self) -> Option<u64> {
        self.stopped.iter().find(|group| group.end == RehearsalEnd::Paused).map(|group| group.seed)
    }

    /// Returns the report for people.
    pub(crate) fn text(&self) -> String {
        let mut lines = Vec::new();
        let longest = match &self.longest {
            Some(LongestRun { seed, ms }) => {
                format!(": median {}, longest {} (seed {seed})", took(self.median_ms), took(*ms))
            }
            None => String::new(),
        };
        lines.push(format!("{:6} finished{longest}", self.finished));

        for StoppedRehearsals { end, reason, count, seed, faults } in self.stopped.iter().take(SHOWN_REASONS)
        {
            let faults: String = faults.iter().map(|fault| format!(", {fault}")).collect();
            let reason = printable(reason);
            let faults = one_line(&faults);
            lines.push(format!("{count:6} {}: {reason} (seed {seed}{faults})", end_in_words(*end)));
        }
        let rest: usize = self.stopped.iter().skip(SHOWN_REASONS).map(|group| group.count).sum();
        if rest > 0 {
            lines.push(format!("{rest:6} stopped for other reasons; use `--json` to see all"));
        }

        let color = if self.is_good() { GREEN } else { RED };
        lines.push(format!(
            "{color}{:6}{RESET} violated a safety rule, lost data or got stuck",
            self.broken.len()
        ));
        for BrokenRehearsal { seed, faults, what } in self.broken.iter().take(SHOWN_REASONS) {
            let faults = if faults.is_empty() { "no faults".to_string() } else { faults.join(", ") };
            lines.push(format!("       seed {seed} ({faults}): {}", one_line(&what.join("; "))));
        }

        for (workload, seed) in &self.lost_last_pod {
            lines.push(format!("{} lost its last ready pod (seed {seed})", one_line(workload)));
        }
        lines.extend(self.worst_moment.as_ref().map(WorstMoment::text));
        lines.join("\n")
    }
}

fn end_in_words(end: RehearsalEnd) -> &'static str {
    match end {
        RehearsalEnd::Finished => "finished",
        RehearsalEnd::Blocked => "blocked before the first change",
        RehearsalEnd::Paused => "paused",
        RehearsalEnd::RolledBack => "rolled back",
        RehearsalEnd::Failed => "failed",
        RehearsalEnd::Stuck => "stuck",
    }
}

impl WorstMoment {
    fn new(seed: u64, shortage: &Shortage) -> WorstMoment {
        let Shortage { workload, ready, wanted, lasted, cordoned, .. } = shortage.clone();
        WorstMoment { seed, workload, ready, wanted, ms: millis(lasted), cordoned }
    }

    fn text(&self) -> String {
        let WorstMoment { seed, workload, ready, wanted, ms, cordoned } = self;
        let during = match cordoned.as_slice() {
            [] => String::new(),
            [one] => format!(" while {} is cordoned", one_line(one)),
            all => {
                let all: Vec<&str> = all.iter().map(String::as_str).collect();
                let nodes = if all.len() > 3 { plan::names(&all) } else { all.join(" and ") };
                format!(" while {} are cordoned", one_line(&nodes))
            }
        };

        let workload = one_line(workload);
        let time = took(*ms);
        format!(
            "worst moment: {workload} has {ready} of {wanted} ready replicas for {time}{during} (seed {seed})"
        )
    }
}

/// Returns the forecast of the plan, so that a reader can compare the rehearsals with it.
pub(crate) fn forecast_lines(times: &Timetable, workloads: &[WorkloadImpact]) -> String {
    let mut lines = vec![format!("plan forecast, without faults: {}", times.with_range())];
    lines.extend(times.parts());
    lines.extend(times.not_included());
    lines.extend(times.measured_by());
    if let Some(windows) = &times.in_windows {
        let waits = about(windows.waits);
        lines.push(format!("rehearsal times also include {waits} of waiting for the window"));
    }
    lines.extend(workload_lines(workloads, SHOWN_WORKLOADS));
    printable(&lines.join("\n  ")).to_string()
}

/// Returns a single rehearsal for people.
pub(crate) fn details(one: &Rehearsal) -> String {
    let mut lines: Vec<String> =
        one.faults.iter().map(|fault| format!("fault {fault}: {}", fault.kind.meaning())).collect();

    let after =
        if one.end == RehearsalEnd::Blocked { String::new() } else { format!(" after {}", took(one.time)) };
    let reason = match one.reason.text.as_str() {
        "" => String::new(),
        text if one.reason.node.is_empty() => format!(": {}", one_line(text)),
        text => format!(": {} (on {})", one_line(text), one_line(&one.reason.node)),
    };
    lines.push(format!("{}{after}{reason}", end_in_words(one.end)));

    lines.extend(one.mistakes().iter().map(|mistake| format!("{RED}problem{RESET}: {}", one_line(mistake))));
    lines.extend(one.worst.as_ref().map(|worst| WorstMoment::new(one.seed, worst).text()));
    lines.join("\n")
}

/// Returns a reason without the details that are different in each run: the node, and all words with digits.
fn general(StopReason { short, node, .. }: &StopReason) -> String {
    let text = without_node(short, node);
    let mut words = Vec::new();
    for word in first_part(&text).split(' ') {
        if !word.contains(|c: char| c.is_ascii_digit()) {
            words.push(word.to_string());
            continue;
        }

        // A colon or a comma at its end belongs to the sentence.
        let mark = word.trim_start_matches(|c: char| !matches!(c, ':' | ','));
        words.push(format!("*{}", if mark.len() == 1 { mark } else { "" }));
    }
    shortened(&words.join(" "))
}

fn first_part(text: &str) -> &str {
    let end = ["; ", "\n"].iter().filter_map(|mark| text.find(mark)).min();
    &text[..end.unwrap_or(text.len())]
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(MAX_REASON) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sim::Fault;

    use super::*;

    fn rehearsal(seed: u64, end: RehearsalEnd, text: &str, node: &str) -> Rehearsal {
        Rehearsal {
            seed,
            faults: if seed == 0 { Vec::new() } else { vec![Fault::parse("F26@w2").unwrap()] },
            end,
            reason: StopReason { node: node.to_string(), ..StopReason::new(text) },
            time: seed * 60_000,
            outages: Vec::new(),
            lowest: BTreeMap::new(),
            broken: Vec::new(),
            worst: None,
        }
    }

    #[test]
    fn reasons_are_grouped_without_their_details() {
        let general =
            |text: &str, node: &str| general(&StopReason { node: node.to_string(), ..StopReason::new(text) });
        assert_eq!(
            general("drain: cannot reach web: ssh failed; try it", "web"),
            "drain: cannot reach *: ssh failed"
        );
        assert_eq!(
            general("wait healthy: web-7f9 on w2: is not ready", ""),
            "wait healthy: * on *: is not ready"
        );
        assert_eq!(general(&"long ".repeat(50), "").len(), MAX_REASON + 3);
    }

    #[test]
    fn a_summary_counts_the_ends_and_names_seeds() {
        let mut all: Vec<Rehearsal> =
            (0..3).map(|seed| rehearsal(seed, RehearsalEnd::Finished, "", "")).collect();
        all.push(rehearsal(3, RehearsalEnd::Paused, "drain: w1 is full", "w1"));
        all.push(rehearsal(4, RehearsalEnd::Paused, "drain: w2 is full", "w2"));
        all.push(rehearsal(5, RehearsalEnd::Paused, "reboot: w2 does not return", "w2"));
        all[1].worst = Some(Shortage {
            workload: "shop/db".to_string(),
            ready: 1,
            wanted: 3,
            since: Duration::ZERO,
            lasted: Duration::from_secs(40),
            cordoned: vec!["w2".to_string()],
        });
        let summary = RehearsalSummary::new(&all, None);
        assert!(summary.is_good());
        let text = summary.text();
        for line in [
            "     3 finished: median 1m00s, longest 2m00s (seed 2)",
            "     2 paused: drain: * is full (seed 3, F26@w2)",
            "     1 paused: reboot: w2 does not return (seed 5, F26@w2)",
            "worst moment: shop/db has 1 of 3 ready replicas for 40s while w2 is cordoned (seed 1)",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        if let Some(moment) = &mut all[1].worst {
            moment.cordoned = (1..=500).map(|number| format!("w{number}")).collect();
        }
        let text = RehearsalSummary::new(&all, None).text();
        assert!(text.ends_with("while w1 .. w500 (500) are cordoned (seed 1)"), "{text}");
    }

    #[test]
    fn a_run_that_pauses_without_faults_is_a_mistake() {
        let all = [
            rehearsal(0, RehearsalEnd::Paused, "drain: no", ""),
            rehearsal(1, RehearsalEnd::Stuck, "no end", ""),
        ];
        let summary = RehearsalSummary::new(&all, None);
        let seeds: Vec<u64> = summary.broken.iter().map(|one| one.seed).collect();
        assert_eq!((summary.is_good(), seeds), (false, vec![0, 1]));
        assert!(summary.text().contains("seed 1 (F26@w2): stuck: no end"));
    }
}
