//! The order of the steps of a plan, and sweeps over it.
//!
//! "Earlier" and "later" refer to the graph, and are derived from the nesting of scopes. Two steps are
//! ordered if their innermost common scope is a sequence, or if the stage of one waits for the stage of the
//! other. The steps of a scope follow one another, so a fact is stored only with the places of the steps that noted
//! it, and a lookup visits only the scopes around the step that asks. No pair of steps needs a search of the graph.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::ops::Range;

use petgraph::Direction::{self, Incoming, Outgoing};

use crate::plan::{Plan, ScopeId, ScopeKind, StepId, Vertex};

/// The order of steps, scopes and stages.
pub(super) struct PlanOrder {
    /// The steps, earliest first.
    pub(super) steps: Vec<StepId>,
    /// The place of each step in `steps`.
    places: Vec<usize>,
    /// The ids of the steps within each scope.
    ranges: Vec<Range<u32>>,
}

impl PlanOrder {
    /// Lists the steps of a plan in an order in which they can run.
    pub(super) fn of(plan: &Plan) -> PlanOrder {
        let ranges = plan.step_ranges();

        // Sort the stages so that each one comes after those that it waits for.
        let mut waits = vec![0; plan.scopes.len()];
        for stage in plan.stages() {
            waits[stage.0 as usize] = neighbors(plan, stage, Incoming).count();
        }
        let mut sorted: Vec<ScopeId> = plan.stages().filter(|stage| waits[stage.0 as usize] == 0).collect();
        let mut next = 0;
        while let Some(stage) = sorted.get(next).copied() {
            next += 1;
            for later in neighbors(plan, stage, Outgoing) {
                waits[later.0 as usize] -= 1;
                if waits[later.0 as usize] == 0 {
                    sorted.push(later);
                }
            }
        }
        if sorted.is_empty() {
            sorted.push(ScopeId(0));
        }

        // List the steps stage by stage, and note the place of each one in this list.
        let steps: Vec<StepId> =
            sorted.iter().flat_map(|stage| ranges[stage.0 as usize].clone()).map(StepId).collect();
        let mut places = vec![0; plan.steps.len()];
        for (place, id) in steps.iter().enumerate() {
            places[id.0 as usize] = place;
        }
        PlanOrder { steps, places, ranges }
    }
}

/// Returns the stages that a stage waits for (`Incoming`), or those that wait for it (`Outgoing`).
fn neighbors(plan: &Plan, stage: ScopeId, direction: Direction) -> impl Iterator<Item = ScopeId> {
    let from = if direction == Incoming { plan.scope(stage).open } else { plan.scope(stage).close };
    plan.graph.neighbors_directed(from, direction).filter_map(|vertex| match plan.graph[vertex] {
        Vertex::Open(other) | Vertex::Close(other) => Some(other).filter(|other| *other != ScopeId(0)),
        Vertex::Step(_) => None,
    })
}

/// Returns the number of a fact for a [`FactSweep`]. The numbers start at 0.
pub(super) fn number<T: Eq + Hash>(numbers: &mut HashMap<T, usize>, fact: T) -> usize {
    let next = numbers.len();
    *numbers.entry(fact).or_insert(next)
}

/// The facts noted so far while all steps are visited in order. Each fact is a number, because most are looked up many
/// times.
pub(super) struct FactSweep<'a> {
    plan: &'a Plan,
    order: &'a PlanOrder,
    backward: bool,
    /// The places of the steps that noted each fact, in the order of the sweep.
    noted: Vec<Vec<usize>>,
    /// The places of the steps that ended each fact, each with the outermost scope in which it has ended.
    ended: Vec<Vec<(usize, ScopeId)>>,
    /// Whether a fact holds when a stage is reached, by its limit. Computed on demand.
    reached: HashMap<(usize, ScopeId), bool>,
}

impl<'a> FactSweep<'a> {
    /// Starts a sweep for the facts with the numbers below `facts`.
    pub(super) fn new(plan: &'a Plan, order: &'a PlanOrder, backward: bool, facts: usize) -> FactSweep<'a> {
        let noted = vec![Vec::new(); facts];
        let ended = vec![Vec::new(); facts];
        FactSweep { plan, order, backward, noted, ended, reached: HashMap::new() }
    }

    /// Returns the place of a step in the order of the sweep.
    fn place(&self, id: StepId) -> usize {
        let place = self.order.places[id.0 as usize];
        if self.backward { self.order.places.len() - 1 - place } else { place }
    }

    /// Returns the places of the steps within a scope.
    fn within(&self, scope: ScopeId) -> Range<usize> {
        let steps = &self.order.ranges[scope.0 as usize];
        if steps.is_empty() {
            return 0..0; // an empty scope
        }
        let (first, last) = (self.place(StepId(steps.start)), self.place(StepId(steps.end - 1)));
        first.min(last)..first.max(last) + 1
    }

    /// Notes that a fact holds after a step, in the order of the sweep.
    pub(super) fn note(&mut self, id: StepId, fact: usize) {
        let place = self.place(id);
        if self.noted[fact].last() != Some(&place) {
            self.noted[fact].push(place);
        }
    }

    /// Notes that a step ends a fact.
    pub(super) fn end(&mut self, id: StepId, fact: usize) {
        // Outside an undecided `when`, it is unknown whether the fact will end.
        let undecided = self.plan.whens(self.plan.step(id).scope).find(|(_, when)| when.known().is_none());
        let outermost = undecided.map_or(ScopeId(0), |(scope, _)| scope);
        let place = self.place(id);
        self.ended[fact].push((place, outermost));
    }

    /// Returns whether an earlier step, in the order of the sweep, noted the fact.
    pub(super) fn holds(&mut self, id: StepId, fact: usize) -> bool {
        self.holds_until(id, fact, fact)
    }

    /// Returns whether an earlier step noted a fact, and no step has ended `limit` since. In one sweep, each limit must always
    /// come with the same fact.
    pub(super) fn holds_until(&mut self, id: StepId, fact: usize, limit: usize) -> bool {
        if self.noted[fact].is_empty() {
            return false;
        }
        let plan = self.plan;
        let mut mine = self.place(id);
        for scope in plan.around(plan.step(id).scope) {
            let kind = &plan.scope(scope).kind;
            if kind.keeps_order()
                && let Some(holds) = self.known(fact, limit, scope, mine)
            {
                return holds;
            }
            if matches!(kind, ScopeKind::Stage(_)) {
                return self.holds_at_stage(scope, fact, limit);
            }
            mine = self.within(scope).start;
        }
        false
    }

    /// Returns whether a fact holds at a place of a scope because of the steps of this scope. Returns `None` if they have
    /// neither noted nor ended it. Notes from before the last step that ended it do not count.
    fn known(&self, fact: usize, limit: usize, scope: ScopeId, place: usize) -> Option<bool> {
        let Range { start, end } = self.within(scope);
        let ended = &self.ended[limit];
        let ended = &ended[..ended.partition_point(|(place, _)| *place < end)];
        let mut ended = ended.iter().rev().take_while(|(place, _)| *place >= start);
        let ended = ended.find(|(_, outermost)| *outermost <= scope).map(|(place, _)| *place);
        let noted = &self.noted[fact];
        let noted = noted[..noted.partition_point(|noted| *noted < place.min(end))].last();
        let is_noted_later = noted.is_some_and(|noted| *noted >= ended.unwrap_or(start));
        if is_noted_later { Some(true) } else { ended.map(|_| false) }
    }

    /// Returns whether an earlier stage, in the order of the sweep, noted the fact. The sweep has already
    /// visited all of those.
    fn holds_at_stage(&mut self, stage: ScopeId, fact: usize, limit: usize) -> bool {
        if let Some(known) = self.reached.get(&(limit, stage)) {
            return *known;
        }
        let plan = self.plan;
        let direction = if self.backward { Outgoing } else { Incoming };
        let mut visited = HashSet::from([stage]);
        let mut next: Vec<ScopeId> = neighbors(plan, stage, direction).collect();
        while let Some(other) = next.pop() {
            let known = self.known(fact, limit, other, usize::MAX);
            match known.or_else(|| self.reached.get(&(limit, other)).copied()) {
                Some(true) => {
                    self.reached.insert((limit, stage), true);
                    return true;
                }
                Some(false) => {}
                None if visited.insert(other) => next.extend(neighbors(plan, other, direction)),
                None => {}
            }
        }
        self.reached.extend(visited.into_iter().map(|visited| ((limit, visited), false)));
        false
    }
}
