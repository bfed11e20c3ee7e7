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

impl Plan {
    /// Returns the approvals that the run needs, by gate. A gate with only checks after it needs one. A gate
    /// whose changes are all done does not, even if other steps run after it.
    pub fn needed_approvals(&self) -> BTreeMap<Gate, String> {
        self.needed(&self.approvals, &[StepsAfter::Checks, StepsAfter::Changes])
    }

    /// Returns the maintenance windows that the run waits for, by gate. Only gates with changes after them
    /// are included.
    pub fn needed_windows(&self) -> BTreeMap<Gate, String> {
        self.needed(&self.windows, &[StepsAfter::Changes])
    }

    fn needed(&self, gates: &BTreeMap<Gate, String>, before: &[StepsAfter]) -> BTreeMap<Gate, String> {
        if gates.is_empty() {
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
                let rest = lanes.lanes[lanes.canaries().len()..].iter();
                rest.map(|lane| within[lane.0 as usize]).max().unwrap_or(StepsAfter::Nothing)
            }),
        };
        let needed = gates.iter().filter(|(gate, _)| before.contains(&after(**gate)));
        needed.map(|(gate, text)| (*gate, text.clone())).collect()
    }

    /// Returns the approvals whose work is known only during the run, by the `when` that decides about it.
    /// They are requested at that `when`, and not at the beginning of their scope.
    pub fn deferred_approvals(&self) -> BTreeMap<ScopeId, BTreeSet<Gate>> {
        let approvals = self.needed_approvals();
        let mut deferred: BTreeMap<ScopeId, BTreeSet<Gate>> = BTreeMap::new();
        let mut certain = BTreeSet::new();
        for step in self.steps.iter().filter(|step| !approvals.is_empty() && step.changes()) {
            // `when`: the innermost undecided `when`. `inner`: the scope before this one.
            let (mut when, mut inner) = (None, None);
            for id in self.around(step.scope) {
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
