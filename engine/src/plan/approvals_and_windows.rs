//! Selects the approvals and maintenance windows of a plan that apply: those with work after them. A second
//! run, in which everything is already done, asks for nothing and waits for nothing. If a `when` decides
//! whether there is work, the approval is requested only after that decision.

use std::collections::{BTreeMap, BTreeSet};

use dsl::program::Effect;

use super::{Gate, Plan, ScopeId, ScopeKind, Step};

/// The steps after a gate. Of several steps, the last variant counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StepsAfter {
    /// No step runs.
    Nothing,
    /// Only steps that change nothing run.
    Checks,
    /// Some steps would change something, but have no work.
    DoneChanges,
    /// A step will change something.
    Changes,
}

impl StepsAfter {
    fn of(step: &Step) -> StepsAfter {
        match (matches!(step.effect, Effect::Reads | Effect::Decides), step.work.is_wanted()) {
            (true, false) => StepsAfter::Nothing,
            (true, true) => StepsAfter::Checks,
            (false, false) => StepsAfter::DoneChanges,
            (false, true) => StepsAfter::Changes,
        }
    }
}

/// Returns the steps after the canaries, from those of each lane. If lanes change something, only these are canaries.
fn after_canaries(lanes: &[StepsAfter], canaries: usize) -> StepsAfter {
    let changes = (1..).zip(lanes).filter(|(_, steps)| **steps == StepsAfter::Changes);
    let start = changes.take(canaries).last().map_or(canaries, |(count, _)| count);
    let rest = lanes[start..].iter().copied().max().unwrap_or(StepsAfter::Nothing);
    // The run never gets to the approval if it has too few canaries.
    let has_all = lanes.iter().filter(|steps| **steps == StepsAfter::Changes).count() >= canaries;
    if has_all || !lanes.contains(&StepsAfter::Changes) { rest } else { StepsAfter::Nothing }
}

impl Plan {
    /// Returns the approvals that the run needs, by gate. A gate with only checks after it needs one. A gate
    /// whose changes are all done does not, even if other steps run after it.
    pub fn needed_approvals(&self) -> BTreeMap<Gate, String> {
        if self.approvals.is_empty() {
            return BTreeMap::new();
        }
        let mut within = vec![StepsAfter::Nothing; self.scopes.len()];
        for step in &self.steps {
            for scope in self.around(step.scope) {
                within[scope.0 as usize] = within[scope.0 as usize].max(StepsAfter::of(step));
            }
        }
        let after = |gate: Gate| match gate {
            Gate::Step(id) => StepsAfter::of(self.step(id)),
            Gate::Scope(id) => self.lanes(id).map_or(within[id.0 as usize], |lanes| {
                let all: Vec<StepsAfter> = lanes.lanes.iter().map(|lane| within[lane.0 as usize]).collect();
                after_canaries(&all, lanes.canaries().len())
            }),
        };
        let is_needed = |gate: Gate| matches!(after(gate), StepsAfter::Checks | StepsAfter::Changes);
        let needed = self.approvals.iter().filter(|(gate, _)| is_needed(**gate));
        needed.map(|(gate, text)| (*gate, text.clone())).collect()
    }

    /// Returns the nearest maintenance window around a step or a scope.
    pub fn window_at(&self, gate: Gate) -> Option<&String> {
        self.windows.get(&self.nearest_window_gate(gate)?)
    }

    /// Returns the innermost gate around a step or a scope that has a window, or `window none`.
    fn nearest_window_gate(&self, gate: Gate) -> Option<Gate> {
        let scope = match gate {
            Gate::Step(id) => self.step(id).scope,
            Gate::Scope(id) => id,
        };
        let mut gates = [gate].into_iter().chain(self.around(scope).map(Gate::Scope));
        gates.find(|gate| self.windows.contains_key(gate) || self.without_window.contains(gate))
    }

    /// Returns the gates at which the run expects to wait for a maintenance window. A scope waits before it opens only if its
    /// first change has the same window. Otherwise the first change with this window waits.
    pub fn needed_windows(&self) -> BTreeMap<Gate, String> {
        let mut needed = BTreeMap::new();
        if self.windows.is_empty() {
            return needed;
        }

        // The scopes that have had a change so far, and the gates whose windows a change has reached.
        let mut has_changed = vec![false; self.scopes.len()];
        let mut reached = BTreeSet::new();
        for id in self.ids().filter(|id| self.step(*id).changes()) {
            let nearest = self.nearest_window_gate(Gate::Step(id));
            let window = nearest.and_then(|gate| self.windows.get(&gate));

            // The scopes in which this is the first change wait before they open.
            let mut has_one_window = true;
            for scope in self.around(self.step(id).scope) {
                let gate = Gate::Scope(scope);
                // The window of the first lane must not hold a lane with another window.
                has_one_window &= self.lanes(scope).is_none_or(|each| !each.pools.has_own_windows);
                let is_first = !has_changed[scope.0 as usize];
                has_changed[scope.0 as usize] = true;
                if let Some(window) = window
                    && is_first
                    && has_one_window
                    && self.windows.get(&gate) == Some(window)
                {
                    needed.insert(gate, window.clone());
                }
            }

            // If the scope of its window does not wait, the step does.
            if let Some((gate, window)) = nearest.zip(window)
                && reached.insert(gate)
                && !needed.contains_key(&gate)
            {
                needed.insert(Gate::Step(id), window.clone());
            }
        }
        needed
    }

    /// Returns the approvals whose work is known only during the run, by the `when` that decides about it.
    /// They are requested at that `when`, and not at the beginning of their scope.
    pub fn deferred_approvals(&self) -> BTreeMap<ScopeId, BTreeSet<Gate>> {
        let approvals = self.needed_approvals();
        let mut deferred: BTreeMap<ScopeId, BTreeSet<Gate>> = BTreeMap::new();
        if approvals.is_empty() {
            return deferred;
        }

        // The approvals that a change outside of any undecided `when` needs.
        let mut certain = BTreeSet::new();
        for step in self.steps.iter().filter(|step| step.changes()) {
            // Walk outward from the step. `when` is the innermost undecided `when` so far, and `inner` is the scope just left.
            let mut when = None;
            let mut inner = None;
            for id in self.around(step.scope) {
                // The approval of an `each` comes after its canaries, so their steps do not need it.
                let is_canary = inner.is_some_and(|lane| self.scope(id).kind.canaries().contains(&lane));
                let gate = Gate::Scope(id);
                if !is_canary && approvals.contains_key(&gate) {
                    match when {
                        Some(when) => deferred.entry(when).or_default().insert(gate),
                        None => certain.insert(gate),
                    };
                }
                if let ScopeKind::When(branch) = &self.scope(id).kind
                    && branch.known().is_none()
                {
                    when = when.or(Some(id));
                }
                inner = Some(id);
            }
        }

        // An approval that some change needs in any case is not deferred.
        for gates in deferred.values_mut() {
            gates.retain(|gate| !certain.contains(gate));
        }
        deferred.retain(|_, gates| !gates.is_empty());
        deferred
    }

    /// Returns how many approvals the run needs, for example `asks 2 times, maybe once more`.
    pub fn approval_count(&self) -> Option<String> {
        let times = |n: usize| if n == 1 { "once".to_string() } else { format!("{n} times") };
        let deferred: BTreeSet<Gate> = self.deferred_approvals().into_values().flatten().collect();
        let certain = self.needed_approvals().len() - deferred.len();
        match (certain, deferred.len()) {
            (0, 0) => None,
            (0, deferred) => Some(format!("may ask {}", times(deferred))),
            (certain, 0) => Some(format!("asks {}", times(certain))),
            (certain, deferred) => Some(format!("asks {}, maybe {} more", times(certain), times(deferred))),
        }
    }

    /// Returns the permanent name of the step or scope that a gate holds back.
    pub fn gate_key(&self, gate: Gate) -> &str {
        match gate {
            Gate::Step(id) => &self.step(id).key,
            Gate::Scope(id) => &self.scope(id).key,
        }
    }
}
