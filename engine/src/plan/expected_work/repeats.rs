//! Steps that occur several times in a plan, for example in an upgrade over several minor versions. The
//! probes saw the state before the first of them, but each later one starts from the state that the previous
//! one leaves.

use std::collections::{HashMap, HashSet};
use std::fmt::Write;

use dsl::program::{ArgumentRole, Effect, VerbProperty};
use dsl::value::{Minor, Value, Version};

use super::order::{FactSweep, PlanOrder, number};
use super::{ProbeResult, is_done, own_claims};
use crate::check::Check;
use crate::claim::{Claim, ClaimName};
use crate::plan::{Plan, Step, StepId};

/// Why a step has no work if the cluster already has a newer version.
pub(super) const SURPASSED: &str = "a newer version is already installed";

/// Returns for each step the previous one that does the same with another version: the same verb on the same node, with
/// the same other arguments. An upgrade over several minor versions has such steps.
pub(super) fn previous(plan: &Plan, order: &PlanOrder) -> Vec<Option<StepId>> {
    // Most verbs bring a node to a single version. Only the others need a comparison of all their arguments.
    let mut first: HashMap<(&str, Option<&str>), StepId> = HashMap::new();
    let mut is_repeated = vec![false; plan.steps.len()];
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| brings_version(step)) {
        let first = *first.entry((step.action.as_str(), step.node.as_deref())).or_insert(id);
        if first != id {
            is_repeated[first.0 as usize] = true;
            is_repeated[id.0 as usize] = true;
        }
    }

    // Steps that differ only in their version form a series. Each series gets a number.
    let mut numbers = HashMap::new();
    let mut series_of_step: Vec<Option<usize>> = Vec::with_capacity(plan.steps.len());
    for (step, is_repeated) in plan.steps.iter().zip(is_repeated) {
        series_of_step.push(if is_repeated { Some(number(&mut numbers, series_key(step))) } else { None });
    }

    // Link each step to the last one of its series. A step that waits for none of them gets no link, and neither does a
    // step that only repeats the same version.
    let mut previous = vec![None; plan.steps.len()];
    let backward = false;
    let mut sweep = FactSweep::new(plan, order, backward, numbers.len());
    let mut last_of_series = vec![None; numbers.len()];
    for id in order.steps.iter().copied() {
        let Some(series) = series_of_step[id.0 as usize] else { continue };
        let runs_after_another = sweep.holds(id, series);
        sweep.note(id, series);
        if let Some(earlier) = last_of_series[series].replace(id)
            && runs_after_another
            && !plan.step(id).has(VerbProperty::LooksAhead)
            && plan.step(earlier).args != plan.step(id).args
        {
            previous[id.0 as usize] = Some(earlier);
        }
    }
    previous
}

/// Returns whether a step brings something to a version.
fn brings_version(step: &Step) -> bool {
    let changes = !matches!(step.effect, Effect::Reads | Effect::Decides);
    changes && step.args.values().any(is_version)
}

fn is_version(value: &Value) -> bool {
    matches!(value, Value::Version(_) | Value::Minor(_))
}

/// Returns an identifier for what a step brings to a version: the verb, the node and the other arguments. An upgrade can
/// follow a downgrade, so the permission for that does not count.
fn series_key(step: &Step) -> String {
    let mut key = format!("{} {:?}", step.action, step.node);
    let downgrade = step.traits.param(ArgumentRole::Downgrade);
    for (name, value) in
        step.args.iter().filter(|(name, value)| !is_version(value) && Some(name.as_str()) != downgrade)
    {
        // Writing to a string never fails.
        let _ = write!(key, " {name}={value}");
    }
    key
}

/// Returns for each step whether its version is surpassed: the cluster has a newer one, to which a later step leads. So a
/// second run of an upgrade over several versions does not go back, and the same is true after a run that ended halfway.
pub(super) fn surpassed(
    plan: &Plan,
    order: &PlanOrder,
    previous: &[Option<StepId>],
    probes: &HashMap<StepId, ProbeResult>,
) -> Vec<bool> {
    let mut surpassed = vec![false; plan.steps.len()];
    // For each step, the next one that does the same with another version.
    let later = plan.ids().zip(previous).filter_map(|(id, previous)| Some(((*previous)?, id)));
    let next: HashMap<StepId, StepId> = later.collect();
    if next.is_empty() {
        return surpassed;
    }

    // The versions to which the playbook goes back on purpose, for example to practise it.
    let goes_back = |step: &&Step| step.may_downgrade();
    let intended: HashSet<Minor> =
        plan.steps.iter().filter(goes_back).filter_map(version).map(|version| version.minor()).collect();

    // The current version, as the probe of a step or of a later one has found it.
    let mut found: HashMap<StepId, Version> = HashMap::new();
    for id in order.steps.iter().rev().copied() {
        let Some(own) = version(plan.step(id)) else { continue };
        let probed = match probes.get(&id) {
            Some(Ok(Check::Done(_))) => Some(own.clone()),
            Some(Ok(Check::Needs { current, .. })) => read(current),
            Some(Err(_)) | None => None,
        };
        let next = next.get(&id);
        let Some(current) = probed.or_else(|| found.get(next?).cloned()) else { continue };
        // An older version is surpassed unless it is intended, or no later step reaches the current one.
        if let Some(next) = next {
            let leads_there = version(plan.step(*next)).is_some_and(|next| next >= current);
            surpassed[id.0 as usize] = own < current
                && !intended.contains(&own.minor())
                && (leads_there || surpassed[next.0 as usize]);
        }
        found.insert(id, current);
    }

    // The restarts, checks and downloads for a surpassed version have no work either.
    if surpassed.contains(&true) {
        keep_needed_tools(plan, probes, &mut surpassed);
        add_followers(plan, order, &mut surpassed);
        add_helpers(plan, probes, &mut surpassed);
    }
    surpassed
}

/// Keeps the installation of a tool that is ahead of its node, such as kubeadm: the node still needs the older version, and the
/// verb, which refuses unsafe downgrades, has agreed to this one.
fn keep_needed_tools(plan: &Plan, probes: &HashMap<StepId, ProbeResult>, surpassed: &mut [bool]) {
    let mut needed = HashSet::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if !helps(step) && !surpassed[id.0 as usize] && !is_done(probes.get(&id)) {
            needed.insert((version(step), step.node.as_deref()));
        }
    }

    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| !helps(step)) {
        let has_agreed = step.traits.param(ArgumentRole::Downgrade).is_some()
            && matches!(probes.get(&id), Some(Ok(Check::Needs { .. })));
        if has_agreed && needed.contains(&(version(step), step.node.as_deref())) {
            surpassed[id.0 as usize] = false;
        }
    }
}

/// Returns whether a step only helps another one to bring a version.
fn helps(step: &Step) -> bool {
    step.effect == Effect::Reads || step.prepares || ClaimName::Repository.is_in(&step.ensures)
}

/// Adds the steps without a version, such as `restart kubelet`. They bring the version of the last step that they follow.
fn add_followers(plan: &Plan, order: &PlanOrder, surpassed: &mut [bool]) {
    let mut brought: HashMap<&Claim, StepId> = HashMap::new();
    for id in order.steps.iter().copied() {
        let step = plan.step(id);
        if version(step).is_some() {
            brought.extend(own_claims(step).map(|fact| (fact, id)));
        } else if step.effect != Effect::Reads {
            let followed = step.follows.iter().find_map(|fact| brought.get(fact));
            surpassed[id.0 as usize] = followed.is_some_and(|id| surpassed[id.0 as usize]);
        }
    }
}

/// Decides about the steps that only help to bring a version: checks, downloads and package repositories. They have no work
/// if the version is surpassed, and no other step brings it to the same node.
fn add_helpers(plan: &Plan, probes: &HashMap<StepId, ProbeResult>, surpassed: &mut [bool]) {
    // Whether a step still brings a version to a node, or to any node.
    let mut is_wanted: HashMap<(String, Option<&str>), bool> = HashMap::new();
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| !helps(step)) {
        let is_surpassed = surpassed[id.0 as usize];
        let Some(version) = version(step).filter(|_| is_surpassed || !is_done(probes.get(&id))) else {
            continue;
        };
        for name in [version.to_string(), version.minor().to_string()] {
            for node in [step.node.as_deref(), None] {
                *is_wanted.entry((name.clone(), node)).or_default() |= !is_surpassed;
            }
        }
    }
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| helps(step)) {
        let names = step.args.values().filter(|value| is_version(value));
        let mut known = names.map(|name| is_wanted.get(&(name.to_string(), step.node.as_deref())));
        surpassed[id.0 as usize] = known.next() == Some(Some(&false));
    }
}

/// Returns the version in the arguments of a step.
fn version(step: &Step) -> Option<Version> {
    step.args.values().find_map(|value| match value {
        Value::Version(version) => Some(version.clone()),
        Value::Minor(minor) => Some(first_patch(*minor)),
        _ => None,
    })
}

/// Reads the version in the answer of a probe.
fn read(text: &str) -> Option<Version> {
    text.parse().ok().or_else(|| text.parse().ok().map(first_patch))
}

fn first_patch(minor: Minor) -> Version {
    Version { major: minor.major, minor: minor.minor, patch: 0, pre: String::new(), vendor: String::new() }
}

/// Returns for each preflight check whether the run changes the cluster before it reaches that check, and whether the check
/// then expects a version that the run has not reached yet. Such a check can fail now although nothing is wrong.
pub(super) fn checks_after_changes(
    plan: &Plan,
    order: &PlanOrder,
    wanted: &[bool],
) -> (Vec<bool>, Vec<bool>) {
    const CHANGED: usize = 0;
    const UPGRADED: usize = 1;
    let mut sweep = FactSweep::new(plan, order, false, 2);
    let mut later = vec![false; plan.steps.len()];
    let mut too_early = vec![false; plan.steps.len()];
    for id in order.steps.iter().copied() {
        let i = id.0 as usize;
        let step = plan.step(id);
        if step.preflight {
            later[i] = sweep.holds(id, CHANGED);
            too_early[i] = step.args.values().any(is_version) && sweep.holds(id, UPGRADED);
        }
        if step.touches_cluster() && wanted[i] {
            sweep.note(id, CHANGED);
            // A download upgrades nothing.
            if brings_version(step) && !step.prepares {
                sweep.note(id, UPGRADED);
            }
        }
    }
    (later, too_early)
}
