//! The risks of a forecast, each with a name and a size that usual changes of a cluster leave as they are.

use std::time::Duration;

use stdlib::drain_forecast::{
    DangerKind, DrainVerdict, LossDecision, LossKind, PlanForecast, WorkloadImpact, WorkloadLoss,
};

use super::MINUTE;
use crate::digest::digest;
use crate::plan::estimate::about;

/// How many digits of a hash name a risk.
pub(super) const NAME_DIGITS: usize = 5;

/// Jobs come and go, so a drain that ends one is a risk only from this age on.
const LONG_WORK: Duration = Duration::from_secs(3600);

/// The kind of a risk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RiskKind {
    /// A workload with one replica stops. The size is in minutes.
    OnlyPod,
    /// A workload with several replicas stops. The size is in minutes.
    AllPods,
    /// A workload loses more pods than in a rolling update. The size is in percent.
    Short,
    Data,
    /// A drain ends a Job that has run for long.
    Work,
    /// The size is 2 if the pause is certain, and 1 otherwise.
    Pause,
    Blocked,
    Unknown,
}

impl RiskKind {
    /// Returns the word in the name of such a risk. Printed values depend on it.
    fn word(self) -> &'static str {
        match self {
            RiskKind::OnlyPod | RiskKind::AllPods => "down",
            RiskKind::Short => "short",
            RiskKind::Data => "data",
            RiskKind::Work => "work",
            RiskKind::Pause => "pause",
            RiskKind::Blocked => "blocked",
            RiskKind::Unknown => "unknown",
        }
    }

    /// Returns the name under which a value has the largest size of the risks that it does not name.
    pub(super) fn name_of_others(self) -> String {
        name(if self == RiskKind::OnlyPod { "others with one pod" } else { "others" }, self.word())
    }
}

/// Something in a forecast that needs a review.
pub(super) struct Risk {
    pub(super) kind: RiskKind,
    subject: String,
    /// The size that kup expects.
    pub(super) size: u64,
    /// The largest size that the review allows in a later forecast.
    pub(super) allowed: u64,
    pub(super) text: String,
}

impl Risk {
    fn new(kind: RiskKind, subject: &str, size: u64, text: String) -> Risk {
        Risk { kind, subject: subject.to_string(), size, allowed: size, text }
    }

    /// Returns the risk for a workload, unless it loses no more pods than in a rolling update.
    fn of_impact(impact: &WorkloadImpact) -> Option<Risk> {
        let WorkloadImpact { workload, before, lowest, at_worst, ms, .. } = impact;
        if *lowest == 0 {
            let kind = if *before == 1 { RiskKind::OnlyPod } else { RiskKind::AllPods };
            let text = format!("{workload} has no ready pods for {}", about(*ms));
            let risk = Risk::new(kind, workload, ms.div_ceil(MINUTE), text);
            // Chance decides how often a pod moves.
            return Some(Risk { allowed: 2 * risk.size, ..risk });
        }

        // A review covers bad luck. But bad luck alone refuses no run, because it changes with each scaling.
        let allowed = lost_share(*before, *at_worst);
        let size = if *at_worst == 0 { allowed } else { lost_share(*before, *lowest) };
        let text = format!("{workload} may drop to {at_worst} of {before} ready replicas");
        (allowed > 0).then(|| Risk { allowed, ..Risk::new(RiskKind::Short, workload, size, text) })
    }

    fn of_loss(loss: &WorkloadLoss) -> Option<Risk> {
        if !matches!(loss.decision, LossDecision::Allowed | LossDecision::Accepted) && !loss.has_default_wait
        {
            return None;
        }
        let workload = &loss.workload;
        let text = format!("{workload} loses data: {}", loss.details());
        if !loss.ends_by_itself {
            return Some(Risk::new(RiskKind::Data, workload, 2, text));
        }

        let is_long = loss.kind != LossKind::EmptyDirs && loss.age.is_some_and(|age| age >= LONG_WORK);
        is_long.then(|| {
            Risk::new(RiskKind::Work, workload, 1, format!("{workload} loses its work: {}", loss.details()))
        })
    }

    pub(super) fn name(&self) -> String {
        name(self.kind.word(), &self.subject)
    }

    /// Returns the name of a worse risk, whose review also covers this one.
    pub(super) fn part_of(&self) -> Option<String> {
        (self.kind == RiskKind::Short).then(|| name(RiskKind::OnlyPod.word(), &self.subject))
    }

    /// Returns how much it counts in a checksum. A risk counts more than those that its review covers.
    pub(super) fn weight(&self) -> u64 {
        match self.kind {
            RiskKind::Short => 1,
            RiskKind::Pause => self.size,
            RiskKind::OnlyPod
            | RiskKind::AllPods
            | RiskKind::Data
            | RiskKind::Work
            | RiskKind::Blocked
            | RiskKind::Unknown => 2,
        }
    }
}

/// Returns the percentage of its pods that a workload loses, or 0 if a rolling update takes as many.
fn lost_share(before: usize, left: usize) -> u64 {
    let lost = before.saturating_sub(left);
    let percent = (lost * 100 / before.max(1)) as u64;
    if lost > 1 && percent > 25 { percent } else { 0 }
}

fn name(kind: &str, subject: &str) -> String {
    digest(&format!("{kind} {subject}"))[..NAME_DIGITS].to_string()
}

/// Removes the words that are numbers. They count pods, so each scaling changes them.
fn without_numbers(text: &str) -> String {
    let words = text.split(' ').filter(|word| word.trim_end_matches([',', ':']).parse::<u64>().is_err());
    words.collect::<Vec<&str>>().join(" ")
}

/// Returns the risks of a forecast, each of them once.
pub(super) fn risks(forecast: &PlanForecast) -> Vec<Risk> {
    let mut all: Vec<Risk> = forecast.workloads.iter().filter_map(Risk::of_impact).collect();
    all.extend(forecast.losses.all().filter_map(Risk::of_loss));
    for danger in forecast.dangers.iter().filter(|danger| danger.kind == DangerKind::Pause) {
        let text = format!("{}: {}", danger.workload, danger.text);
        all.push(Risk::new(RiskKind::Pause, &danger.workload, 1 + u64::from(danger.certain), text));
    }

    let blocked = forecast.drains.iter().filter(|drain| drain.verdict == DrainVerdict::Blocked);
    for cause in blocked.flat_map(|drain| &drain.causes) {
        let text = format!("a drain cannot finish: {}", cause.text);
        all.push(Risk::new(RiskKind::Blocked, &without_numbers(&cause.text), 1, text));
    }

    for why in &forecast.unknown {
        all.push(Risk::new(RiskKind::Unknown, why, 1, format!("the forecast is incomplete: {why}")));
    }

    all.sort_by(|a, b| (a.kind, &a.subject, b.size).cmp(&(b.kind, &b.subject, a.size)));
    all.dedup_by(|later, first| (later.kind, &later.subject) == (first.kind, &first.subject));
    all
}
