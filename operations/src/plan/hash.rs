//! The hash that `--plan` approves. It has the paths as they were written, so it holds in any checkout. A review can be days old and
//! from another machine, so the hash itself also shows what has changed since.
//!
//! Its 64 digits are those of the plan's SHA-256, except for the 20 after the first 12: a [`ChangeLocator`] for the settings, one for the
//! files, two digits for the changed nodes, and two that show whether the others were copied correctly.

use std::collections::BTreeSet;

use engine::plan::{self, Plan, WrittenPaths};

use crate::digest::digest;

/// The digits that identify a plan.
const PLAN_DIGITS: usize = 12;

/// The digits that a suggested command has.
pub const SHOWN_DIGITS: usize = 32;

/// The largest prime with four hex digits.
const PRIME: u64 = 65_521;

/// Two sums over some named values. If one value changes, the second sum changes by a multiple of the first one's change, and the
/// factor stands for its name.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ChangeLocator(u64, u64);

impl ChangeLocator {
    fn of(values: &[(String, String)]) -> ChangeLocator {
        let mut sums = ChangeLocator(0, 0);
        for (name, value) in values {
            let own = number(&format!("{name}={value}"));
            sums = ChangeLocator((sums.0 + own) % PRIME, (sums.1 + own * number(name)) % PRIME);
        }
        sums
    }

    fn parse(digits: &str) -> Option<ChangeLocator> {
        let sum = |digits: &str| Some(u64::from_str_radix(digits, 16).ok()? % PRIME);
        Some(ChangeLocator(sum(&digits[..4])?, sum(&digits[4..])?))
    }

    /// Describes how some values differ from these. `kind` is the word for one of them.
    fn change(self, now: &[(String, String)], kind: &str) -> Option<String> {
        let new = Some(ChangeLocator::of(now)).filter(|new| *new != self)?;
        let (first, second) = ((PRIME + new.0 - self.0) % PRIME, (PRIME + new.1 - self.1) % PRIME);
        Some(match now.iter().find(|(name, _)| first * number(name) % PRIME == second) {
            Some((name, _)) => format!("the {kind} `{name}`"),
            None => format!("several {kind}s"),
        })
    }
}

fn number(text: &str) -> u64 {
    u64::from_str_radix(&digest(text)[..8], 16).unwrap_or_default() % PRIME
}

/// The inputs of a plan that a refusal can name.
struct PlanInputs {
    settings: Vec<(String, String)>,
    files: Vec<(String, String)>,
    nodes: String,
}

impl PlanInputs {
    fn of(plan: &Plan, paths: &WrittenPaths) -> PlanInputs {
        let settings = plan
            .params
            .iter()
            .chain(&plan.readings)
            .map(|(name, value)| (name.clone(), paths.restore(&value.to_string()).into_owned()));
        let files =
            plan.files.hashes.iter().map(|(path, hash)| (paths.restore(path).into_owned(), hash.clone()));
        let changes = plan.steps.iter().filter(|step| step.changes());
        let nodes: BTreeSet<&str> = changes.filter_map(|step| step.node.as_deref()).collect();
        PlanInputs {
            settings: settings.collect(),
            files: files.collect(),
            nodes: digest(&Vec::from_iter(nodes).join(" "))[..2].to_string(),
        }
    }
}

/// Returns the hash of a plan.
pub fn of(plan: &Plan, paths: &WrittenPaths) -> String {
    let whole = plan::portable_digest(plan, paths);
    let parts = PlanInputs::of(plan, paths);
    let mut hash = whole[..PLAN_DIGITS].to_string();
    for ChangeLocator(first, second) in [ChangeLocator::of(&parts.settings), ChangeLocator::of(&parts.files)]
    {
        hash += &format!("{first:04x}{second:04x}");
    }
    hash += &parts.nodes;
    format!("{hash}{:.2}{}", digest(&hash), &whole[SHOWN_DIGITS..])
}

/// Names what has changed since a review, unless its hash is too short or damaged. `reviewed` has only hex digits.
pub(super) fn changes(reviewed: &str, plan: &Plan, paths: &WrittenPaths) -> Option<String> {
    let (start, check) = reviewed.get(..SHOWN_DIGITS)?.split_at(SHOWN_DIGITS - 2);
    if !digest(start).starts_with(check) {
        return None;
    }
    let (settings, rest) = start[PLAN_DIGITS..].split_at(8);
    let (files, nodes) = rest.split_at(8);

    let now = PlanInputs::of(plan, paths);
    let kind = if plan.readings.is_empty() { "setting" } else { "value" };
    let mut changed = Vec::from_iter(ChangeLocator::parse(settings)?.change(&now.settings, kind));
    changed.extend(ChangeLocator::parse(files)?.change(&now.files, "file"));
    if nodes != now.nodes {
        changed.push("the nodes that it changes".to_string());
    }
    if changed.is_empty() {
        changed.push(
            "its steps, through the playbook, the accepted findings, kup's version or the cluster's state"
                .to_string(),
        );
    }
    Some(changed.join(" and "))
}
