//! The value of `--forecast`: a short form of the forecast that a person has reviewed. The hash of a plan covers only its steps, and
//! the same steps can stop a database after someone has deleted its disruption budget.
//!
//! The value is the longest duration in minutes, and then one part for each risk: `95m.3fa9c12.07be41`. A part has five digits of a
//! hash that names the risk, and then its size. So the command of a change request needs no file, and works on any machine.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use stdlib::drain_forecast::{DangerKind, DrainVerdict, Impact};

use crate::digest::digest;
use crate::plan::estimate::{about, rounded};
use crate::plan::planning::Planned;
use crate::{Error, Exit, Result};

const NAME_DIGITS: usize = 5;
const MINUTE: u64 = 60_000;

/// A forecast that a person has reviewed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reviewed {
    minutes: u64,
    /// The size of each risk, by its name.
    sizes: BTreeMap<String, u64>,
}

/// Something in a forecast that needs a review.
struct Risk {
    name: String,
    size: u64,
    /// The size up to which a later forecast is no worse.
    allowed: u64,
    /// The name of a worse risk, whose review also covers this one.
    part_of: Option<String>,
    text: String,
}

impl Risk {
    fn new(kind: &str, subject: &str, size: u64, text: String) -> Risk {
        Risk { name: name(kind, subject), size, allowed: size, part_of: None, text }
    }

    /// Returns the risk for an application, unless it loses no more pods than in a rolling update.
    fn of_impact(impact: &Impact) -> Option<Risk> {
        let Impact { application, before, lowest, at_worst, ms, .. } = impact;
        if *lowest == 0 {
            let text = format!("{application} has no ready pod for {}", about(*ms));
            let risk = Risk::new("down", application, ms.div_ceil(MINUTE), text);
            // Chance decides how often a pod moves.
            return Some(Risk { allowed: 2 * risk.size, ..risk });
        }
        let lost = before - at_worst;
        let percent = (lost * 100 / before) as u64;
        let text = format!("{application} can have only {at_worst} of {before} ready pods");
        let risk = Risk {
            part_of: Some(name("down", application)),
            ..Risk::new("short", application, percent, text)
        };
        (lost > 1 && percent > 25).then_some(risk)
    }
}

fn name(kind: &str, subject: &str) -> String {
    digest(&format!("{kind} {subject}"))[..NAME_DIGITS].to_string()
}

fn risks(planned: &Planned) -> Vec<Risk> {
    let forecast = &planned.drains;
    let mut all: Vec<Risk> = forecast.applications.iter().filter_map(Risk::of_impact).collect();
    for danger in &forecast.dangers {
        let kind = match danger.kind {
            DangerKind::DataLoss => "data",
            DangerKind::Pause => "pause",
        };
        let text = format!("{}: {}", danger.application, danger.text);
        all.push(Risk::new(kind, &danger.application, 1 + u64::from(danger.certain), text));
    }
    let blocked = forecast.drains.iter().filter(|drain| drain.verdict == DrainVerdict::Blocked);
    for cause in blocked.flat_map(|drain| &drain.causes) {
        all.push(Risk::new("blocked", &cause.text, 1, format!("a drain cannot finish: {}", cause.text)));
    }
    let unknown = |why: &String| Risk::new("unknown", why, 1, format!("the forecast is incomplete: {why}"));
    all.extend(forecast.unknown.iter().map(unknown));
    all
}

impl Reviewed {
    /// Returns the forecast of a plan, or `None` if the plan drains no node.
    pub fn of(planned: &Planned) -> Option<Reviewed> {
        let times = planned.times.as_ref();
        let times =
            times.filter(|_| planned.plan.steps.iter().any(|step| step.changes() && step.drains()))?;
        let mut sizes: BTreeMap<String, u64> = BTreeMap::new();
        for risk in risks(planned) {
            let size = sizes.entry(risk.name).or_default();
            *size = risk.allowed.max(*size);
        }
        Some(Reviewed { minutes: times.range.map_or(0, |(_, longest)| longest.div_ceil(MINUTE)), sizes })
    }

    /// Fails if the forecast of a plan is worse than this one. `plan_command` shows the plan.
    pub fn must_cover(&self, planned: &Planned, plan_command: &str) -> Result<()> {
        let is_worse = |risk: &Risk| {
            let is_covered = risk.part_of.as_ref().is_some_and(|name| self.sizes.contains_key(name));
            !is_covered && risk.size > self.sizes.get(&risk.name).copied().unwrap_or(0)
        };
        let mut worse: Vec<String> =
            risks(planned).into_iter().filter(is_worse).map(|risk| risk.text).collect();
        worse.dedup();
        // 0 means that the review had no upper limit.
        let limit = self.minutes.saturating_mul(MINUTE);
        if let Some(times) = planned.times.as_ref().filter(|times| limit > 0 && times.whole.time > limit) {
            worse.push(format!("the run takes {}, and not at most {}", times.whole.text(), rounded(limit)));
        }
        if worse.is_empty() {
            return Ok(());
        }
        let message = format!("the forecast is worse than the reviewed one: {}", worse.join("; "));
        let hint =
            format!("nothing was changed; remove the cause, or review the plan again: `{plan_command}`");
        Err(Error::new(Exit::Blocked, message).hint(hint))
    }
}

impl fmt::Display for Reviewed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}m", self.minutes)?;
        self.sizes.iter().try_for_each(|(name, size)| write!(f, ".{name}{size}"))
    }
}

impl FromStr for Reviewed {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Reviewed, Self::Err> {
        let risk = |part: &str| {
            let (name, size) = part.split_at_checked(NAME_DIGITS)?;
            name.bytes()
                .all(|digit| digit.is_ascii_hexdigit())
                .then_some((name.to_string(), size.parse().ok()?))
        };
        let read = || {
            let mut parts = text.split('.');
            let minutes = parts.next()?.strip_suffix('m')?.parse().ok()?;
            Some(Reviewed { minutes, sizes: parts.map(risk).collect::<Option<_>>()? })
        };
        read().ok_or("copy the whole value from the command that `kup plan` or the change request shows")
    }
}
