//! Pairs of steps that surround a change, such as `drain` and `uncordon`, or a command that silences alerts and the one that ends
//! the silence. A rollback keeps its restarts and waits inside the same pairs.

use std::collections::{HashMap, HashSet};

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use indexmap::IndexMap;

use super::undo::does_the_same;
use super::{Plan, ScopeId, Step, StepId, service};

/// A step, and the later one that ends its effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StepPair {
    pub(crate) start: StepId,
    pub(crate) end: StepId,
}

/// The pairs of a plan by [`Plan::owner`]. Those without a node have the empty name.
#[derive(Clone, Debug, Default)]
pub(crate) struct StepPairs(HashMap<String, Vec<StepPair>>);

impl StepPairs {
    pub(crate) fn of(plan: &Plan) -> StepPairs {
        let index = PairEndIndex::of(plan);
        let mut all: HashMap<String, Vec<StepPair>> = HashMap::new();
        let mut ends = HashSet::new();
        for start in plan.ids().filter(|id| plan.step(*id).can_change()) {
            if ends.contains(&start) {
                continue;
            }
            for end in index.ends(start) {
                ends.insert(end);
                let node = plan.owner(start).unwrap_or_default();
                all.entry(node.to_string()).or_default().push(StepPair { start, end });
            }
        }
        StepPairs(all)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &StepPair> {
        self.0.values().flatten()
    }

    /// Returns whether a step starts or ends a pair.
    pub(crate) fn contains(&self, plan: &Plan, id: StepId) -> bool {
        let mut all = self.0.get(plan.owner(id).unwrap_or_default()).into_iter().flatten();
        all.any(|pair| pair.start == id || pair.end == id)
    }

    /// Returns the pairs around a step: those of its node, and those of the whole run.
    pub(crate) fn around(&self, plan: &Plan, id: StepId) -> Vec<StepPair> {
        let mut pairs = Vec::new();
        for node in plan.owner(id).into_iter().chain([""]) {
            let all = self.0.get(node).into_iter().flatten().copied();
            pairs.extend(all.filter(|pair| pair.start < id && id < pair.end));
        }
        pairs.retain(|pair| !plan.step(id).undo_after.contains(&pair.start));
        pairs
    }
}

/// The action that ends a pair.
#[derive(PartialEq, Eq, Hash)]
enum PairKey<'p> {
    /// It is in the `after` block that belongs to this `before` block.
    After(ScopeId),
    Uncordons(&'p str),
    RotatesIn(&'p str),
    /// It runs this command line or script.
    Line(String),
    /// It runs this binary or script in this lane.
    Program(ScopeId, String),
    /// It sets this service, label or field.
    Target([Option<String>; 4]),
}

/// The possible ends of pairs in plan order, so that a long lane stays fast.
struct PairEndIndex<'p> {
    plan: &'p Plan,
    /// The changes by [`Plan::owner`] and key.
    changes: HashMap<(Option<&'p str>, PairKey<'p>), Vec<StepId>>,
    drains: Vec<StepId>,
    uncordons: Vec<StepId>,
}

impl<'p> PairEndIndex<'p> {
    fn of(plan: &'p Plan) -> PairEndIndex<'p> {
        let mut changes: HashMap<_, Vec<StepId>> = HashMap::new();
        for id in plan.ids().filter(|id| plan.step(*id).can_change()) {
            let step = plan.step(id);
            let mut keys = vec![
                plan.attached_block(step.scope).and_then(|block| block.before).map(PairKey::After),
                service::returned(step).map(PairKey::Uncordons),
                service::rotated_in(step).map(PairKey::RotatesIn),
                target(step),
            ];
            if step.kind == VerbKind::Command {
                keys.extend([Some(PairKey::Line(line(&step.args))), Some(program(plan, id))]);
            }
            for key in keys.into_iter().flatten() {
                changes.entry((plan.owner(id), key)).or_default().push(id);
            }
        }

        let drains = plan.ids().filter(|id| service::kept_out(plan.step(*id)).is_some()).collect();
        let uncordons = plan.ids().filter(|id| service::returned(plan.step(*id)).is_some()).collect();
        PairEndIndex { plan, changes, drains, uncordons }
    }

    /// Returns the later steps that end the effect of a step. Only the `after` of an attachment can have several.
    fn ends(&self, start: StepId) -> Vec<StepId> {
        if self.plan.attached_point(start).is_some()
            && let Some(before) = self.plan.attached_block(self.plan.step(start).scope)
        {
            return self.later(start, PairKey::After(before.scope)).to_vec();
        }
        Vec::from_iter(self.end(start))
    }

    fn end(&self, start: StepId) -> Option<StepId> {
        let plan = self.plan;
        let first = plan.step(start);
        if let Some(node) = service::kept_out(first) {
            return self.later(start, PairKey::Uncordons(node)).first().copied();
        }
        if let Some(node) = service::rotated_out(first) {
            return self.later(start, PairKey::RotatesIn(node)).first().copied();
        }

        let has_other_args = |id: &StepId| {
            let last = plan.step(*id);
            first.action == last.action && first.node == last.node && first.args != last.args
        };
        if first.kind != VerbKind::Command {
            return self.later(start, target(first)?).iter().copied().find(has_other_args);
        }

        // A command ends with its own undo, or with a similar command on the other side of a drain.
        let [undo] = first.undo.steps() else { return None };
        if undo.action != first.action {
            return None;
        }
        let mut same_line = self.later(start, PairKey::Line(line(&undo.args))).iter().copied();
        let exact = same_line.find(|id| has_other_args(id) && does_the_same(undo, plan.step(*id)));
        let similar = self.similar_after_drain(start).iter().copied().find(has_other_args);
        exact.into_iter().chain(similar).min()
    }

    /// Returns the commands in the lane of a command that run the same binary after the next drain and uncordon.
    fn similar_after_drain(&self, start: StepId) -> &[StepId] {
        let Some(drain) = after(&self.drains, start).first() else { return &[] };
        let Some(uncordon) = after(&self.uncordons, start).first() else { return &[] };
        after(self.later(start, program(self.plan, start)), *drain.max(uncordon))
    }

    /// Returns the later changes for the node of a step that have a key.
    fn later(&self, start: StepId, key: PairKey<'p>) -> &[StepId] {
        let Some(steps) = self.changes.get(&(self.plan.owner(start), key)) else { return &[] };
        after(steps, start)
    }
}

fn after(sorted: &[StepId], id: StepId) -> &[StepId] {
    &sorted[sorted.partition_point(|other| *other <= id)..]
}

fn target(step: &Step) -> Option<PairKey<'_>> {
    if step.arg(ArgumentRole::Running).is_none() && step.arg(ArgumentRole::Key).is_none() {
        return None;
    }
    Some(PairKey::Target(
        [ArgumentRole::Service, ArgumentRole::Key, ArgumentRole::Object, ArgumentRole::Namespace]
            .map(|role| step.arg(role).map(Value::to_string)),
    ))
}

/// Returns the command line or the script in the arguments of a command.
fn line(args: &IndexMap<String, Value>) -> String {
    args.values().next().map(Value::to_string).unwrap_or_default()
}

fn program(plan: &Plan, id: StepId) -> PairKey<'_> {
    let line = line(&plan.step(id).args);
    let first_word = line.split_whitespace().next().unwrap_or_default();
    PairKey::Program(plan.lane_or_stage(id), first_word.to_string())
}
