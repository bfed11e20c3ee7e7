//! Records what happens in the simulated cluster, and judges kup's evictions and pauses by it.

use std::collections::HashSet;

use stdlib::drain_forecast::{DrainForecast, WorkloadImpact};

use super::layout::{Layout, has_condition, locate};
use super::*;

/// How long kup may need to see what the administrator has done.
const REACTION: Duration = Duration::from_secs(1);

/// By this time, an evicted pod has ended, and the scheduler has tried its replacement.
const REPLACEMENT: Duration = Duration::from_secs(5);

/// A pause is needless if the pods have had room for this long.
const LONG_ENOUGH: Duration = Duration::from_secs(120);

/// An eviction by kup.
pub(super) struct Eviction {
    at: Duration,
    app: usize,
    node: usize,
    before: Layout,
    after: Layout,
    verdict: String,
}

/// The first failure of a run.
pub(super) struct Stop {
    pub(super) at: Duration,
    pub(super) step: String,
    pub(super) message: String,
}

pub(super) struct Story {
    pub(super) scenario: Scenario,
    /// What the plan has announced.
    pub(super) impacts: Vec<WorkloadImpact>,
    pub(super) drains: Vec<DrainForecast>,
    pub(super) warnings: Vec<String>,
    pub(super) acts: Vec<(Duration, String)>,
    /// The UIDs of the pods that anyone has evicted.
    pub(super) evicted: HashSet<String>,
    pub(super) evictions: Vec<Eviction>,
    pub(super) layouts: Vec<(Duration, Layout)>,
    pub(super) stop: Option<Stop>,
}

impl Story {
    /// Records the cluster, and kup's evictions since a revision of the store.
    pub(super) fn observe(&mut self, world: &World, revision: u64) {
        let mut layout = Layout::of(world, &self.scenario);
        if self.layouts.last().is_none_or(|(_, last)| *last != layout) {
            self.layouts.push((world.now(), layout.clone()));
        }

        let changes = world.store.changes_after(revision).unwrap().filter(|change| change.resource == "pods");
        let mut pods = Vec::from_iter(changes.map(|change| change.object()));
        pods.retain(|pod| {
            // The eviction of a Pending pod sets no condition, and neither does the filler's scale-down.
            let is_pending =
                pod["status"]["phase"] == "Pending" && pod["metadata"]["labels"]["app"] != FILLER;
            let is_evicted = has_condition(pod, "DisruptionTarget") || is_pending;
            is_evicted
                && pod["metadata"]["deletionTimestamp"].is_string()
                && self.evicted.insert(pod["metadata"]["uid"].to_string())
        });

        // Several evictions can share a moment, so put their pods back one by one.
        let first = self.evictions.len();
        for pod in pods.into_iter().rev() {
            let Some((app, node)) = locate(pod, &self.scenario) else { continue };
            let after = layout.clone();
            layout.pods[app][node] += 1;
            layout.ready[app] += usize::from(has_condition(pod, "Ready"));
            let (at, before) = (world.now(), layout.clone());
            self.evictions.insert(first, Eviction { at, app, node, before, after, verdict: String::new() });
        }
    }

    /// Returns the layouts from a time on.
    fn since(&self, time: Duration) -> &[(Duration, Layout)] {
        &self.layouts[self.layouts.iter().rposition(|(at, _)| *at <= time).unwrap_or(0)..]
    }

    fn impact(&self, app: usize) -> Option<&WorkloadImpact> {
        let name = format!("default/{}", self.scenario.apps[app].name);
        self.impacts.iter().find(|impact| impact.workload == name)
    }

    /// Returns the lowest number of ready pods that the plan has announced.
    fn floor(&self, app: usize) -> usize {
        self.impact(app).map_or(self.layouts[0].1.ready[app], |impact| impact.at_worst)
    }

    /// Returns the nodes for whose drain the plan has announced that a pod waits until the node is back.
    fn announced_waits(&self, app: usize) -> Vec<&str> {
        let name = format!("default/{}", self.scenario.apps[app].name);
        let waits = |drain: &&DrainForecast| {
            drain.short.iter().any(|short| short.workload == name && !short.why.is_empty())
        };
        self.drains.iter().filter(waits).map(|drain| drain.node.as_str()).collect()
    }

    pub(super) fn warns_of_pause(&self) -> bool {
        self.warnings.iter().any(|text| text.contains("may pause") || text.contains("may stop"))
    }

    /// Returns whether the administrator has uncordoned a node just as its last evicted pod ended.
    pub(super) fn was_uncordoned_after_drain(&self) -> bool {
        self.evictions.iter().any(|Eviction { at, node, .. }| {
            let uncordon = format!("uncordons {}", worker(*node));
            self.acts.iter().any(|(acted, act)| *act == uncordon && (*at..*at + REPLACEMENT).contains(acted))
        })
    }

    /// Returns a line of the score for each kind of mistake among the evictions.
    pub(super) fn judge_evictions(&mut self) -> Vec<&'static str> {
        let mut results = Vec::new();
        for index in 0..self.evictions.len() {
            if let Some((result, why)) = self.mistake(&self.evictions[index]) {
                self.evictions[index].verdict = format!("\n{:9} ^ WRONG: {why}", "");
                results.push(result);
            }
        }
        results.sort_unstable();
        results.dedup();
        results
    }

    fn mistake(&self, eviction: &Eviction) -> Option<(&'static str, String)> {
        let Eviction { at, app, node, before, after, .. } = eviction;
        let apps = &self.scenario.apps;
        // The plan says nothing about the filler, and the administrator scales it down.
        let is_planned = |app: &usize| apps[*app].name != FILLER;
        if !is_planned(app) || self.acts.iter().any(|(acted, _)| (*acted..*acted + REACTION).contains(at)) {
            return None;
        }
        if !after.is_cordoned[*node] {
            return Some(("WRONG: evictions from an uncordoned node", "the node is not cordoned".into()));
        }

        // The pod may also take the place of another one that is on its way.
        let competes = !after.places(apps, *app).is_empty();
        let is_rival = |other: &usize| competes && !before.places(apps, *other).is_empty();
        let later = &self.since(*at + REPLACEMENT)[0].1;
        let victims = (0..apps.len()).filter(is_planned).filter(|other| other == app || is_rival(other));
        let why = victims.filter(|victim| later.missing(*victim) > 0).find_map(|victim| {
            let (name, ready, floor) = (&apps[victim].name, after.ready[victim], self.floor(victim));
            let may_wait = self.impact(victim).is_some_and(|impact| impact.until_back || impact.stays)
                || !self.announced_waits(victim).is_empty();
            if ready < floor {
                Some(format!("{name} has {ready} ready pods, but the plan announced at least {floor}"))
            } else if after.pods[victim].iter().all(|pods| *pods == 0) && !may_wait {
                Some(format!("{name} is down until it finds a node, but the plan announced a restart"))
            } else {
                None
            }
        })?;
        let had_place = after.without_place(apps) <= before.without_place(apps);
        (!had_place).then_some(("WRONG: unannounced outages", why))
    }

    /// Returns whether the pods of a failed step's node have had room for long enough, apart from announced outages.
    pub(super) fn had_room(&self, stop: &Stop) -> bool {
        let is_its = |node: &usize| stop.step.contains(&format!("/{}/", worker(*node)));
        let Some(node) = (0..self.scenario.workers).find(is_its) else { return true };

        let layouts = self.since(stop.at.saturating_sub(LONG_ENOUGH));
        layouts.iter().take_while(|(at, _)| *at <= stop.at).all(|(_, layout)| {
            // After its drain, a node only waits for the replacements.
            if !stop.step.ends_with("/drain") {
                return (0..layout.pods.len()).all(|app| layout.missing(app) == 0);
            }

            let mut drained = layout.clone();
            drained.is_cordoned[node] = true;
            for app in 0..drained.pods.len() {
                let was_evicted = self.evictions.iter().any(|one| (one.app, one.node) == (app, node));
                if drained.pods[app][node] == 0 && !was_evicted {
                    drained.wanted[app] = 0;
                } else if layout.returns(node) && self.announced_waits(app).contains(&worker(node).as_str()) {
                    drained.wanted[app] = self.floor(app);
                }
                drained.pods[app][node] = 0;
            }
            drained.without_place(&self.scenario.apps) == 0
        })
    }

    /// Returns the cluster, the plan's announcements, and all that has happened.
    pub(super) fn text(&self) -> String {
        let apps = &self.scenario.apps;
        let mut text = format!("{}batch={}\n", self.scenario.shape(), self.scenario.batch);
        for app in (0..apps.len()).filter(|app| apps[*app].name != FILLER) {
            let (name, floor, waits) = (&apps[app].name, self.floor(app), self.announced_waits(app));
            text += &format!(
                "plan: {name} keeps {floor} ready pods; its pods wait for the return of {waits:?}\n"
            );
        }
        text.extend(self.warnings.iter().map(|warning| format!("plan: {warning}\n")));

        let mut lines = vec![(self.layouts[0].0, self.layouts[0].1.text(apps))];
        lines.extend(self.acts.iter().map(|(at, act)| (*at, format!("the administrator {act}"))));
        for Eviction { at, app, node, after, verdict, .. } in &self.evictions {
            let (name, node, left) = (&apps[*app].name, worker(*node), after.text(apps));
            lines.push((*at, format!("kup evicts {name} from {node}, which leaves: {left}{verdict}")));
        }
        if let Some(Stop { at, step, message }) = &self.stop {
            lines.push((
                *at,
                format!("{step} fails: {message}\n{:9} {}", "", self.since(*at)[0].1.text(apps)),
            ));
        }
        lines.sort_by_key(|(at, _)| *at);
        text.extend(lines.iter().map(|(at, line)| format!("{:8.2}s {line}\n", at.as_secs_f64())));
        text
    }
}
