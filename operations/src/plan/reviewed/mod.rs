//! The second part of `--plan`: a short form of the forecast that a person has reviewed. The hash of a plan covers only its steps, and
//! the same steps can stop a database after someone has deleted its disruption budget.
//!
//! The value has its format, the longest duration in minutes, and then one part for each risk: `v2.95m.3fa9c12.07be41`. A part has
//! five digits of a hash that names the risk, and then its size. So the command of a change request needs no file, and works on any
//! machine. Of many risks, it names only the largest one of each kind, and ends with a checksum of the others.

mod checksum;
mod risks;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use stdlib::verb;

use self::checksum::Checksum;
use self::risks::{NAME_DIGITS, Risk, RiskKind, risks};
use crate::plan::estimate::rounded;
use crate::plan::review::PlanReview;
use crate::{Error, Exit, Result};
use dsl::wording::and_more;

const MINUTE: u64 = 60_000;

/// The beginning of a value.
const FORMAT: &str = "v2.";

/// Up to this number of risks, a value names each one.
const ALL_NAMED: usize = 10;

/// How many risks a refusal describes.
const MOST_DESCRIBED: usize = 10;

/// A forecast that a person has reviewed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReviewedForecast {
    minutes: u64,
    /// The size of each risk, by its name.
    sizes: BTreeMap<String, u64>,
    /// The risks that have no name here.
    others: Option<Checksum>,
}

impl ReviewedForecast {
    /// Returns the forecast of a plan, or `None` if the plan drains no node.
    pub fn of(review: &PlanReview) -> Option<ReviewedForecast> {
        let drains = review.plan.steps.iter().any(|step| step.changes() && step.drains());
        if !drains && review.forecast.drains.replacement.is_none() {
            return None;
        }
        let minutes =
            review.forecast.times.as_ref()?.range.map_or(0, |(_, longest)| longest.div_ceil(MINUTE));
        Some(ReviewedForecast { minutes, ..ReviewedForecast::of_risks(risks(&review.forecast.drains)) })
    }

    /// Summarizes risks. To keep the value short, many risks of a kind get only one name: that of the largest. The others share one size
    /// and a checksum.
    fn of_risks(mut all: Vec<Risk>) -> ReviewedForecast {
        all.sort_by_key(|risk| (risk.kind, Reverse(risk.allowed)));
        let mut reviewed = ReviewedForecast::default();
        let mut others: Vec<&Risk> = Vec::new();

        for of_kind in all.chunk_by(|a, b| a.kind == b.kind) {
            // The size of the others needs as much room as a second name.
            let with_name = if all.len() <= ALL_NAMED || of_kind.len() <= 2 { of_kind.len() } else { 1 };
            let (named, rest) = of_kind.split_at(with_name);
            for risk in named {
                reviewed.allow(risk.name(), risk.allowed);
            }
            if let Some(largest) = rest.first() {
                reviewed.allow(largest.kind.name_of_others(), largest.allowed);
            }
            others.extend(rest);
        }

        // A later comparison finds a risk by its name first, also if it only shares this name.
        others.retain(|risk| !reviewed.sizes.contains_key(&risk.name()));
        if !others.is_empty() {
            reviewed.others = Some(Checksum::of(&others));
        }
        reviewed
    }

    fn allow(&mut self, name: String, size: u64) {
        let known = self.sizes.entry(name).or_default();
        *known = size.max(*known);
    }

    /// Fails if the forecast of a plan is worse than this one. `plan_command` shows the plan.
    pub fn must_cover(&self, review: &PlanReview, plan_command: &str) -> Result<()> {
        let mut worse = self.worse(&risks(&review.forecast.drains));
        if let Some(more) = and_more(worse.len(), MOST_DESCRIBED) {
            worse.truncate(MOST_DESCRIBED);
            worse.push(more);
        }

        // 0 means that the review had no upper limit.
        let limit = self.minutes.saturating_mul(MINUTE);
        if let Some(times) =
            review.forecast.times.as_ref().filter(|times| limit > 0 && times.whole.time > limit)
        {
            worse.push(format!(
                "the run takes {}, more than the reviewed limit of {}",
                times.whole.text(),
                rounded(limit)
            ));
        }
        if worse.is_empty() {
            return Ok(());
        }

        let message = format!("the forecast is worse than when the plan was reviewed: {}", worse.join("; "));
        let hint = format!("nothing was changed; fix the cause, or review the plan again: `{plan_command}`");
        Err(Error::new(Exit::Blocked, message).hint(hint))
    }

    /// Describes the risks that are new or larger.
    fn worse(&self, all: &[Risk]) -> Vec<String> {
        let mut worse = Vec::new();
        let mut unnamed = Vec::new();

        // Compare each risk with the size that was reviewed under its name, or else with that of the unnamed ones of its kind.
        for risk in all {
            if risk.part_of().is_some_and(|name| self.sizes.contains_key(&name)) {
                continue;
            }
            let by_name = self.sizes.get(&risk.name()).copied();
            let allowed = by_name.or_else(|| self.allowed_for_others(risk.kind));
            if risk.size > allowed.unwrap_or(0) {
                worse.push(risk.text.clone());
            } else if by_name.is_none() && allowed.is_some() && risk.size > 0 {
                unnamed.push(risk);
            }
        }

        // The checksum shows whether an unnamed risk is new, but not always which one.
        match self.others.as_ref().and_then(|sum| sum.new_among(&unnamed)) {
            Some(new) if new.is_empty() => {
                worse
                    .push("it includes an outage, pause or data loss that was not in the review".to_string());
            }
            Some(new) if new.len() == 1 => worse.push(texts(&new)),
            Some(new) => worse.push(format!("one of these is new: {}", texts(&new))),
            None => {}
        }
        worse
    }

    /// Returns the largest size of the risks of a kind that only the checksum has.
    fn allowed_for_others(&self, kind: RiskKind) -> Option<u64> {
        self.others.as_ref()?;
        let of = |kind: RiskKind| self.sizes.get(&kind.name_of_others()).copied();
        match of(kind) {
            // A workload that had one replica can have several now.
            None if kind == RiskKind::Short => of(RiskKind::OnlyPod).map(|_| u64::MAX),
            size => size,
        }
    }
}

fn texts(risks: &[&Risk]) -> String {
    let texts: Vec<String> = risks.iter().map(|risk| risk.text.clone()).collect();
    verb::first_of(&texts, MOST_DESCRIBED)
}

impl fmt::Display for ReviewedForecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT}{}m", self.minutes)?;
        for (name, size) in &self.sizes {
            write!(f, ".{name}{size}")?;
        }
        match &self.others {
            Some(sum) => write!(f, ".{sum}"),
            None => Ok(()),
        }
    }
}

impl FromStr for ReviewedForecast {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ReviewedForecast, Self::Err> {
        parse(text).ok_or("copy the full value from the command in `kup plan` or the change request")
    }
}

fn parse(text: &str) -> Option<ReviewedForecast> {
    let mut parts = text.strip_prefix(FORMAT)?.split('.');
    let minutes = parts.next()?.strip_suffix('m')?.parse().ok()?;
    let mut reviewed = ReviewedForecast { minutes, ..ReviewedForecast::default() };

    for part in parts {
        let (name, size) = part.split_at_checked(NAME_DIGITS)?;
        if name.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            reviewed.allow(name.to_string(), size.parse().ok()?);
        } else {
            reviewed.others = Some(Checksum::parse(part)?);
        }
    }
    Some(reviewed)
}
