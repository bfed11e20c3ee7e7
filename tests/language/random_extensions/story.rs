//! Reads the journal of a run: each attached step must have run once for each point that had work, and at its moment. It finds
//! the points by itself.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use dsl::program::VerbKind;
use engine::event::Event;
use engine::plan::{Plan, ScopeId, ScopeKind, StepId};

use super::generator::Block;

/// One place that a block matches.
pub(super) struct Point {
    /// Its node, if the block can have one.
    pub(super) node: Option<String>,
    /// Its steps, without the attached ones.
    steps: Vec<StepId>,
}

/// The lanes that drain their node, with their steps.
fn outages(plan: &Plan) -> BTreeMap<ScopeId, Vec<StepId>> {
    let mut lanes: BTreeMap<ScopeId, Vec<StepId>> = BTreeMap::new();
    for id in plan.ids().filter(|id| !plan.is_attached(*id)) {
        if let Some(lane) = plan.lane_of(plan.step(id).scope).filter(|lane| plan.node_of(*lane).is_some()) {
            lanes.entry(lane).or_default().push(id);
        }
    }
    lanes.retain(|_, steps| steps.iter().any(|id| plan.step(*id).drains()));
    lanes
}

/// Returns the places that a block matches, in the order of the plan. For `canary`, these are all outages of workers.
pub(super) fn points(plan: &Plan, block: &Block) -> Vec<Point> {
    let outages = outages(plan);
    let is_server = |lane: ScopeId| plan.node_of(lane) == Some("cp1");
    let is_point = |id: ScopeId| match (&plan.scope(id).kind, block.point) {
        (ScopeKind::Lane { .. }, "outage") => outages.contains_key(&id),
        (ScopeKind::Lane { .. }, "canary") => outages.contains_key(&id) && !is_server(id),
        (ScopeKind::Each(each), "workers" | "control_plane") => {
            let is_meant = |lane: &ScopeId| is_server(*lane) == (block.point == "control_plane");
            each.lanes.iter().any(|lane| outages.contains_key(lane) && is_meant(lane))
        }
        (ScopeKind::Stage(name), point) => {
            point == "stage" || point.strip_prefix("stage ") == Some(name.as_str())
        }
        (ScopeKind::Task(name), point) => name == point,
        _ => false,
    };

    let mut scopes: BTreeMap<ScopeId, Vec<StepId>> =
        plan.scope_ids().filter(|id| is_point(*id)).map(|id| (id, Vec::new())).collect();
    let mut all = Vec::new();
    for id in plan.ids().filter(|id| !plan.is_attached(*id)) {
        if plan.step(id).action == block.point {
            all.push(vec![id]);
        }
        for scope in plan.around(plan.step(id).scope) {
            if let Some(steps) = scopes.get_mut(&scope) {
                steps.push(id);
            }
        }
    }

    let mut points = Vec::new();
    for steps in all.into_iter().chain(scopes.into_values()) {
        let node = steps.first().and_then(|id| plan.subject(*id)).filter(|_| block.has_node());
        if block.matches(node.unwrap_or_default()) {
            points.push(Point { node: node.map(String::from), steps });
        }
    }
    points
}

/// What has happened in a run.
pub(super) struct Story<'s> {
    plan: &'s Plan,
    events: &'s [Event],
    /// The places in the journal at which each step has done its work.
    worked: HashMap<StepId, Vec<usize>>,
    /// The node that a user has left out.
    excluded: Option<&'s str>,
}

impl<'s> Story<'s> {
    pub(super) fn new(plan: &'s Plan, events: &'s [Event]) -> Story<'s> {
        let mut story = Story { plan, events, worked: HashMap::new(), excluded: None };
        let mut started = BTreeSet::new();
        for (place, event) in events.iter().enumerate() {
            match event {
                Event::WorkFound { step, .. } => _ = started.insert(*step),
                Event::StepDone { step, .. } if started.remove(step) => {
                    story.worked.entry(*step).or_default().push(place)
                }
                Event::NodeExcluded { node, .. } => story.excluded = Some(node),
                _ => {}
            }
        }
        story
    }

    /// Returns the places in the journal at which one side of a block has run, for a node or for the points without one.
    pub(super) fn runs(&self, index: usize, is_after: bool, node: Option<&str>) -> Vec<usize> {
        let mut places = Vec::new();
        for (id, worked) in &self.worked {
            let step = self.plan.step(*id);
            if let Some(block) = self.plan.attached_block(step.scope)
                && matches!(step.kind, VerbKind::Command | VerbKind::Query)
                && (block.attachment, block.is_after) == (index, is_after)
                && node.map_or(block.subject.starts_with("stage "), |node| node == block.subject)
            {
                places.extend(worked);
            }
        }
        places.sort_unstable();
        places
    }

    /// Returns the places at which those of some steps have worked that have a property.
    fn places(&self, steps: &[StepId], has: impl Fn(StepId) -> bool) -> Vec<usize> {
        let steps = steps.iter().filter(|id| has(**id));
        let mut places: Vec<usize> = steps.filter_map(|id| self.worked.get(id)).flatten().copied().collect();
        places.sort_unstable();
        places
    }

    fn changes(&self, steps: &[StepId]) -> Vec<usize> {
        self.places(steps, |id| self.plan.step(id).can_change())
    }

    /// Returns whether the attached steps of a point must have run, and whether they may have.
    fn is_due(&self, point: &Point) -> (bool, bool) {
        let plan = self.plan;
        let own: Vec<StepId> = plan.ids().filter(|id| !plan.is_attached(*id)).collect();
        // If a point only reads, the whole playbook counts.
        let steps =
            if point.steps.iter().any(|id| plan.step(*id).can_change()) { &point.steps } else { &own };
        let is_open = |id: &StepId| {
            let is_excluded = self.excluded.is_some() && plan.subject(*id) == self.excluded;
            plan.step(*id).changes() && (plan.step(*id).maybe || is_excluded)
        };
        let is_decided_against = |id: &StepId| {
            let is_false = |when| {
                self.events.iter().any(
                    |event| matches!(event, Event::WhenDecided { scope, done: false, .. } if *scope == when),
                )
            };
            plan.whens(plan.step(*id).scope).any(|(when, _)| is_false(when))
        };

        let must = !self.changes(steps).is_empty();
        let is_skipped = !point.steps.is_empty() && point.steps.iter().all(is_decided_against);
        (must && !is_skipped, !is_skipped && (must || steps.iter().any(is_open)))
    }

    /// Keeps the points of `at canary` at which it is due: in each `each`, the canaries and the first lane that it matches.
    fn keep_canaries(&self, points: &mut Vec<Point>) {
        let plan = self.plan;
        let outages = outages(plan);
        let lane_of = |point: &Point| plan.lane_of(plan.step(point.steps[0]).scope).unwrap();
        let matching: Vec<ScopeId> = points.iter().map(lane_of).collect();
        let mut seen: HashMap<ScopeId, (usize, bool)> = HashMap::new();
        let mut due = Vec::new();
        for event in self.events {
            let Event::ScopeOpened { scope: lane } = event else { continue };
            if outages.get(lane).is_none_or(|steps| self.changes(steps).is_empty()) {
                continue;
            }
            let each = plan.each_of(*lane).unwrap();
            let (lanes, has_matched) = seen.entry(each).or_default();
            *lanes += 1;
            if matching.contains(lane)
                && (!std::mem::replace(has_matched, true) || *lanes <= plan.lanes(each).unwrap().canary)
            {
                due.push(*lane);
            }
        }
        // A lane whose work is not certain can look like a canary at its start.
        points.retain(|point| due.contains(&lane_of(point)) || self.is_due(point) == (false, true));
    }

    /// Returns what is wrong with the steps of a block. `owed` is a node for which an earlier run can have left its `after` out.
    pub(super) fn mistakes_of_steps(&self, index: usize, block: &Block, owed: Option<&str>) -> Vec<String> {
        let mut points = points(self.plan, block);
        let mut nodes: BTreeSet<Option<String>> = points.iter().map(|point| point.node.clone()).collect();
        nodes.retain(|node| node.is_none() || node.as_deref() != self.excluded);
        if block.point == "canary" {
            // Another lane takes the place of a canary that is left out.
            if self.excluded.is_some() {
                return Vec::new();
            }
            self.keep_canaries(&mut points);
        }

        let mut mistakes = Vec::new();
        let sides = [(false, block.has_before), (true, block.has_after)];
        for node in &nodes {
            let own: Vec<&Point> = points.iter().filter(|point| point.node == *node).collect();
            let (must, may): (Vec<bool>, Vec<bool>) = own.iter().map(|point| self.is_due(point)).unzip();
            let least = must.iter().filter(|must| **must).count();
            let most = may.iter().filter(|may| **may).count();

            for (is_after, _) in sides.into_iter().filter(|(_, is_there)| *is_there) {
                let runs = self.runs(index, is_after, node.as_deref());
                let is_owed = is_after && block.is_pair() && node.is_some() && node.as_deref() == owed;
                let side =
                    format!("the {} of block {}", if is_after { "after" } else { "before" }, index + 1);
                if !(least..=most + usize::from(is_owed && most == 0)).contains(&runs.len()) {
                    mistakes.push(format!(
                        "{side} ran {} times for {node:?}, and not {least} to {most}",
                        runs.len()
                    ));
                } else if least == most && !is_owed {
                    let due = own.iter().zip(&must).filter(|(_, must)| **must);
                    for ((point, _), place) in due.zip(runs) {
                        if !self.is_in_time(point, block, is_after, place) {
                            mistakes.push(format!("{side} ran at the wrong moment for {node:?}"));
                        }
                    }
                }
            }
        }
        mistakes
    }

    fn is_in_time(&self, point: &Point, block: &Block, is_after: bool, place: usize) -> bool {
        // The workloads can need the `after` of an outage.
        let counts = |id: StepId| block.point != "outage" || self.plan.step(id).kind != VerbKind::Recovery;
        let own = self.places(&point.steps, counts);
        own.iter().all(|worked| if is_after { *worked < place } else { place < *worked })
    }

    /// Returns the largest number of nodes that a block matches, and that were in their lanes at the same time.
    pub(super) fn most_at_once(&self, block: &Block) -> usize {
        let outages = outages(self.plan);
        let counts =
            |lane: &ScopeId| outages.contains_key(lane) && block.matches(self.plan.node_of(*lane).unwrap());
        let mut open = BTreeSet::new();
        let mut most = 0;
        for event in self.events {
            match event {
                Event::ScopeOpened { scope } if counts(scope) => _ = open.insert(*scope),
                Event::ScopeClosed { scope } => _ = open.remove(scope),
                _ => {}
            }
            most = most.max(open.len());
        }
        most
    }
}
