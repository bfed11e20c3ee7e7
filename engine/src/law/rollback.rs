//! The laws in a rollback. They follow the plan of the rollback. An undo that only restores the state before its
//! step repeats a moment of the run, which the other rules have judged. So this file looks at `undo` blocks: at what their
//! steps need, and at the outages and versions that they add.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::{self, Effect};

use super::departures::{room, servers};
use super::expected_rollback::{in_rollback_order, stages_with_rollback, undoable, undoable_in};
use super::needs::{ClaimHistory, RESTORE_FIX, breach, is_in_place, law_of};
use super::versions::{ComponentVersions, own_version};
use super::{
    Law, LawChecker, Violation, can_run, drains, interrupted, is_command, is_repeatable, line, needs_drained,
};
use crate::claim::{Claim, ClaimName, LastingOutage};
use crate::inventory::{Inventory, Node};
use crate::plan::rollback::RollbackAnalysis;
use crate::plan::service::{cordoned, kept_out, rejoined, stopped, taken_out};
use crate::plan::{ExpectedWork, Lanes, Plan, Step, StepId, Undo, UndoClaims, UndoStep};
use crate::version_skew::{ComponentKind, components};

pub(super) fn judge<'p>(checker: &mut LawChecker<'p>, versions: &ComponentVersions<'p>) {
    let LawChecker { plan, inventory, .. } = *checker;
    if !plan.steps.iter().any(|step| step.changes() && needs_judging(step, inventory)) {
        return;
    }
    let analysis = RollbackAnalysis::of(plan);
    judge_rollback(checker, versions, &analysis, &[], &undoable(plan));

    for stage in stages_with_rollback(plan) {
        let stays = |step: &Step| {
            step.changes() && plan.stage_of(step.scope).is_some_and(|own| plan.is_stage_before(own, stage))
        };
        let kept: Vec<StepId> = plan.ids().filter(|id| stays(plan.step(*id))).collect();
        judge_rollback(checker, versions, &analysis, &kept, &undoable_in(plan, stage));
    }
}

/// Judges the rollback of some changes. The `kept` ones have come before them, and stay.
fn judge_rollback<'p>(
    checker: &mut LawChecker<'p>,
    versions: &ComponentVersions<'p>,
    analysis: &RollbackAnalysis,
    kept: &[StepId],
    steps: &[StepId],
) {
    judge_needs(checker, versions, steps);

    let undos = in_rollback_order(checker.plan, analysis, checker.inventory, steps);
    let run = [kept, steps].concat();
    judge_outages(checker, &run, &undos);
    judge_departures(checker, &undos);
    judge_versions(checker, versions, &run, &undos);
}

/// Returns whether the undo of a step can do something else than restore the state before it.
fn needs_judging(step: &Step, inventory: &Inventory) -> bool {
    let is_server = |name: &String| inventory.nodes.get(name).is_some_and(super::is_server);
    let is_new = |claim: &Claim| !step.ends.contains(claim) && claim.name != ClaimName::Changed;
    let differs = |claims: &UndoClaims| {
        !claims.needs.is_empty() || !claims.ends.is_empty() || claims.ensures.iter().any(is_new)
    };
    let changes_server = |undo: &UndoStep| {
        let mut ensures = undo.claims.iter().flat_map(|claims| &claims.ensures);
        !ensures.any(|claim| step.ends.contains(claim)) && undo.node.as_ref().is_some_and(is_server)
    };
    match &step.undo {
        Undo::Itself | Undo::OneWay(_) => false,
        Undo::Nothing => kept_out(step).or_else(|| stopped(step)).is_some(),
        Undo::Steps(steps) => {
            !step.needs.is_empty()
                || kept_out(step).is_some()
                || step.undo_claims().any(differs)
                || steps.iter().any(changes_server)
        }
    }
}

/// Returns whether a step ensures or ends a claim, or `None` if it does neither.
fn effect_on(ensures: &[Claim], ends: &[Claim], is_it: &dyn Fn(&Claim) -> bool) -> Option<bool> {
    let has = |claims: &[Claim]| claims.iter().any(is_it);
    has(ensures).then_some(true).or_else(|| has(ends).then_some(false))
}

/// Returns whether kup does not know what a step of an `undo` block changes. It then believes that the block restores the
/// state before its step.
fn is_unknown(effect: Effect, ensures: &[Claim], ends: &[Claim]) -> bool {
    effect != Effect::Reads && ends.is_empty() && ensures.iter().all(|claim| claim.name == ClaimName::Changed)
}

/// Returns whether a claim holds after the undo of a step, or `None` if the undo does not change this.
fn after_undo(step: &Step, is_it: &dyn Fn(&Claim) -> bool) -> Option<bool> {
    let said = step.undo_claims().rev().find_map(|claims| effect_on(&claims.ensures, &claims.ends, is_it));
    let restores = step.undo == Undo::Itself
        || step.undo_claims().any(|claims| is_unknown(claims.effect, &claims.ensures, &claims.ends));
    said.or_else(|| effect_on(&step.ensures, &step.ends, is_it).filter(|_| restores).map(|holds| !holds))
}

/// Reports a violation at a step of an `undo` block, unless the playbook allows it there.
fn report(checker: &mut LawChecker<'_>, undo: &Step, violation: Violation) {
    if !undo.allows(violation.law) && checker.is_new(violation.step, violation.law) {
        checker.add(Violation { text: format!("during a rollback, {}", violation.text), ..violation });
    }
}

fn undo_line(step: &Step) -> String {
    format!("{} (undo)", line(step))
}

/// Reports steps of `undo` blocks whose needs may not be met.
fn judge_needs(checker: &mut LawChecker<'_>, versions: &ComponentVersions<'_>, undoable: &[StepId]) {
    let LawChecker { plan, inventory, .. } = *checker;
    let undoable: HashSet<StepId> = undoable.iter().copied().collect();
    let drains = drains(plan);
    let mentions = mentions(plan);
    let has_etcd = inventory.nodes.values().any(|node| node.etcd);

    for id in with_undo_block(plan) {
        let step = plan.step(id);
        let block = step.undo_block();
        for (i, undo) in block.iter().enumerate() {
            // The undo of a step that needs a drained node needs one, too.
            let inherited = step.needs.iter().filter(|need| {
                needs_drained(step).is_some_and(|node| need.is(ClaimName::Drained, node))
                    && is_unknown(undo.effect, &undo.ensures, &undo.ends)
            });
            for need in undo.needs.iter().chain(inherited) {
                let name = need.name;
                let of = need.subject();
                let Some(law) = law_of(name) else { continue };
                // Without a known etcd member there is nothing to save, and a patch release needs no drain.
                if !checker.is_new(id, law)
                    || (name == ClaimName::Snapshot && !has_etcd)
                    || (name == ClaimName::Drained && is_patch(undo, id, of, inventory, versions))
                {
                    continue;
                }

                // A rollback can repeat the drain of the node by itself.
                let mut drains = drains.get(of).into_iter().flatten();
                let repeats_drain =
                    name == ClaimName::Drained && drains.any(|id| is_repeatable(plan.step(*id)));
                let need = UndoNeed { claim: need, steps: &mentions[need], repeats_drain };

                // An earlier step of the block decides about the need. Without one, the state at the start of the undo does.
                let is_it = |claim: &Claim| claim == need.claim;
                let mut earlier = block[..i].iter().rev();
                let in_block =
                    earlier.find_map(|other| Some((effect_on(&other.ensures, &other.ends, &is_it)?, other)));
                // `cause` is the line that ends the claim, if there is one.
                let (cause, is_ended_by_step) = match in_block {
                    // The earlier step ensures the claim.
                    Some((true, _)) => continue,
                    Some((false, other)) => (Some(undo_line(other)), false),
                    None => match need.breach(checker, id, &undoable) {
                        Some(end) => (end.map(|end| line(plan.step(end))), end.is_some()),
                        None => continue,
                    },
                };

                let (text, fix) =
                    describe(name, need.claim, cause.is_some(), is_ended_by_step && repeats_drain);
                let schedule = [line(step)].into_iter().chain(cause).chain([undo_line(undo)]).collect();
                let text = format!("{} {text}", can_run(undo));
                report(checker, undo, Violation { law, step: id, text, schedule, fix });
            }
        }
    }
}

/// Returns whether a step of the `undo` block of `id` keeps the minor version of a node's kubelet. It then needs no drain.
fn is_patch(
    undo: &Step,
    id: StepId,
    node: &str,
    inventory: &Inventory,
    versions: &ComponentVersions<'_>,
) -> bool {
    let kubelet = inventory.nodes.get(node).and_then(|node| node.kubelet.as_ref());
    let keeps_minor =
        own_version(undo).is_none_or(|minor| Some(minor) == kubelet.map(|version| version.minor));
    keeps_minor && is_in_place(undo, id, node, versions)
}

/// Returns the changes that have an `undo` block.
fn with_undo_block(plan: &Plan) -> impl Iterator<Item = StepId> {
    plan.ids().filter(move |id| plan.step(*id).changes() && !plan.step(*id).undo.steps().is_empty())
}

/// Returns the steps that mention each claim that an undo needs, also in their `undo` blocks.
fn mentions(plan: &Plan) -> HashMap<&Claim, Vec<StepId>> {
    let mut mentions: HashMap<&Claim, Vec<StepId>> = HashMap::new();
    for step in with_undo_block(plan).map(|id| plan.step(id)) {
        let needs = step.undo_claims().flat_map(|claims| &claims.needs).chain(&step.needs);
        mentions.extend(needs.map(|need| (need, Vec::new())));
    }
    for (id, step) in plan.ids().zip(&plan.steps) {
        let in_block = step.undo_claims().flat_map(|claims| claims.ensures.iter().chain(&claims.ends));
        for claim in [&step.needs, &step.ensures, &step.ends].into_iter().flatten().chain(in_block) {
            if let Some(steps) = mentions.get_mut(claim) {
                steps.push(id);
            }
        }
    }
    mentions
}

/// Describes a need that is not met, and how to fix it. `is_ended` says whether a step ends it.
fn describe(name: ClaimName, claim: &str, is_ended: bool, is_uncordoned: bool) -> (String, String) {
    match (name, is_ended) {
        (ClaimName::Drained, true) if is_uncordoned => (
            "after the node is uncordoned".to_string(),
            "write `uncordon { undo { drain } }`, so that a rollback drains the node again".to_string(),
        ),
        (ClaimName::Drained, _) => (
            "while the node is not drained".to_string(),
            "in the `undo` block, add `drain` before this step and `uncordon` after it".to_string(),
        ),
        (_, true) => (
            format!("after `{claim}` has ended"),
            format!("give the step that ends `{claim}` an `undo` block that ensures it again"),
        ),
        (_, false) => (
            format!("before `{claim}` is ensured"),
            format!("add a step that ensures `{claim}` before this step, or in its `undo` block"),
        ),
    }
}

/// A claim that an `undo` block needs.
struct UndoNeed<'a> {
    claim: &'a Claim,
    /// The steps that mention it.
    steps: &'a [StepId],
    /// Whether it is about a drain that a rollback repeats for the steps that have needed it.
    repeats_drain: bool,
}

impl UndoNeed<'_> {
    /// Returns whether the claim holds after the undo of a step, or `None` if the undo does not change this.
    fn after_undo(&self, step: &Step) -> Option<bool> {
        after_undo(step, &|claim| claim == self.claim).or_else(|| self.is_repeated(step).then_some(true))
    }

    fn is_repeated(&self, step: &Step) -> bool {
        let is_own = needs_drained(step).is_some_and(|node| self.claim.is(ClaimName::Drained, node));
        self.repeats_drain && is_own && matches!(step.undo, Undo::Itself | Undo::Steps(_))
    }

    /// Returns `None` if the claim holds whenever the undo of a step starts. Otherwise returns the step that has ended it, if
    /// there is one.
    fn breach(
        &self,
        checker: &LawChecker<'_>,
        id: StepId,
        undoable: &HashSet<StepId>,
    ) -> Option<Option<StepId>> {
        let step = checker.plan.step(id);
        if self.is_repeated(step) {
            return None;
        }

        // A failed step is undone at once.
        match self.after_step(step) {
            Some(true) => {}
            Some(false) => return Some(None),
            None => {
                if let Some(ended) = breach(checker, id, &self.history(checker.plan)) {
                    // The forward laws report a need of the step itself.
                    if step.needs.contains(self.claim) {
                        return None;
                    }
                    return Some(ended.first().copied());
                }
            }
        }

        self.ended_in_rollback(checker, id, undoable).map(Some)
    }

    /// Returns whether the claim holds after a step, or `None` if the step does not change this.
    fn after_step(&self, step: &Step) -> Option<bool> {
        effect_on(&step.ensures, &step.ends, &|claim| claim == self.claim)
    }

    /// Returns the steps that ensure and end the claim in the run.
    fn history(&self, plan: &Plan) -> ClaimHistory {
        let mut history = ClaimHistory::default();
        for id in self.steps.iter().copied() {
            let step = plan.step(id);
            let Some(holds) = self.after_step(step) else { continue };
            history.holds |= holds && matches!(step.work, ExpectedWork::Done(_));
            if step.work.is_wanted() {
                let steps = if holds { &mut history.ensured } else { &mut history.ended };
                steps.push(id);
            }
        }
        history
    }

    /// Returns a step after `id` whose undo leaves the claim ended, while no undo between the two ensures it again.
    fn ended_in_rollback(
        &self,
        checker: &LawChecker<'_>,
        id: StepId,
        undoable: &HashSet<StepId>,
    ) -> Option<StepId> {
        let LawChecker { plan, order, .. } = *checker;
        let later = || {
            self.steps.iter().copied().filter(|other| undoable.contains(other) && order.is_before(id, *other))
        };

        for end in later() {
            let Some(made) = order.decisions([id, end]) else { continue };
            let step = plan.step(end);
            if self.after_undo(step).or(self.after_step(step)) != Some(false) {
                continue;
            }

            let is_restored = later().any(|other| {
                order.is_before(other, end)
                    && order.runs(other, &made) == Some(true)
                    && self.after_undo(plan.step(other)) == Some(true)
            });
            if !is_restored {
                return Some(end);
            }
        }
        None
    }
}

/// A node, and how it is out of service.
type RollbackOutage<'p> = (&'p str, LastingOutage);

fn outage(claim: &Claim) -> Option<RollbackOutage<'_>> {
    Some((claim.subject(), claim.name.absence()?))
}

/// Why a node is out of service in a rollback.
struct OutageCause {
    line: String,
    /// Whether the node was in service at this point of the run.
    is_extra: bool,
}

/// The outages at the start of a rollback.
struct RunOutages<'p> {
    /// The outages that the run itself has begun and not ended.
    forward: HashSet<RollbackOutage<'p>>,
    /// The outages that each step changes, with their states before it.
    changed: HashMap<StepId, Vec<(RollbackOutage<'p>, bool)>>,
    /// All outages, with their causes.
    out: BTreeMap<RollbackOutage<'p>, OutageCause>,
}

/// Reports undos that take a node out of service while the rollback has left others so. It follows the rollback step by
/// step: `out` has the outages of the rollback, and `forward` those that the run had at the same point.
fn judge_outages(checker: &mut LawChecker<'_>, undoable: &[StepId], undos: &[StepId]) {
    let plan = checker.plan;
    let RunOutages { mut forward, changed, mut out } = run_outages(plan, undoable);
    for (id, step) in undos.iter().map(|id| (*id, plan.step(*id))) {
        // Go back to the outages that the run had before this step.
        let changed = changed.get(&id).cloned().unwrap_or_default();
        forward.extend(changed.iter().filter(|(_, was_out)| *was_out).map(|(outage, _)| *outage));
        // A verb that undoes its own step can interrupt the node again, unless that step has begun an outage.
        if step.undo == Undo::Itself && changed.iter().all(|(_, was_out)| *was_out) {
            judge_outage(checker, id, step, &out);
        }

        // Follow the steps of its `undo` block.
        let mut touched: Vec<RollbackOutage<'_>> = changed.iter().map(|(outage, _)| *outage).collect();
        let block = step.undo_block();
        let restores = block.iter().any(|undo| undo.kind == program::VerbKind::Restore);
        for (undo, claims) in block.iter().zip(step.undo_claims()) {
            for ended in claims.ends.iter().filter_map(outage) {
                out.remove(&ended);
            }
            // A restore needs all members stopped. A command of the user can also stop them.
            if !restores {
                judge_outage(checker, id, undo, &out);
            } else if undo.kind == program::VerbKind::Restore && !block.iter().any(is_command) {
                judge_restore(checker, id, undo, &out);
            }
            for begun in claims.ensures.iter().filter_map(outage) {
                out.insert(begun, OutageCause { line: undo_line(undo), is_extra: !forward.contains(&begun) });
                touched.push(begun);
            }
        }

        // Apply the undo to the outages that the step itself has begun or ended.
        for (one, was_out) in changed {
            match after_undo(step, &|claim| outage(claim) == Some(one)) {
                // The node is out of service after the undo.
                Some(true) => {
                    out.entry(one).or_insert(OutageCause { line: undo_line(step), is_extra: false });
                }
                Some(false) => drop(out.remove(&one)),
                None => {}
            }
            if !was_out {
                forward.remove(&one);
            }
        }

        // An outage is extra if the run did not have it at this point.
        for one in touched {
            out.entry(one).and_modify(|cause| cause.is_extra = !forward.contains(&one));
        }
    }
}

/// Follows the steps of a run up to the start of its rollback.
fn run_outages<'p>(plan: &'p Plan, undoable: &[StepId]) -> RunOutages<'p> {
    let mut forward: HashSet<RollbackOutage<'_>> = HashSet::new();
    let mut changed: HashMap<StepId, Vec<(RollbackOutage<'_>, bool)>> = HashMap::new();
    let mut out: BTreeMap<RollbackOutage<'_>, OutageCause> = BTreeMap::new();
    for (id, step) in undoable.iter().map(|id| (*id, plan.step(*id))) {
        for ended in step.ends.iter().filter_map(outage) {
            forward.remove(&ended);
            out.remove(&ended);
            changed.entry(id).or_default().push((ended, true));
        }
        for begun in step.ensures.iter().filter_map(outage) {
            if forward.insert(begun) {
                out.insert(begun, OutageCause { line: line(step), is_extra: false });
                changed.entry(id).or_default().push((begun, false));
            }
        }
    }
    RunOutages { forward, changed, out }
}

/// Reports an undo that restores etcd while a member still runs.
fn judge_restore(
    checker: &mut LawChecker<'_>,
    id: StepId,
    undo: &Step,
    out: &BTreeMap<RollbackOutage<'_>, OutageCause>,
) {
    let runs = |node: &&Node| node.etcd && !out.contains_key(&(node.name.as_str(), LastingOutage::Stopped));
    if let Some(member) = checker.inventory.nodes.values().find(runs) {
        let text = format!("{} while etcd is still running on {}", can_run(undo), member.name);
        let schedule = vec![undo_line(undo)];
        let fix = RESTORE_FIX.to_string();
        report(checker, undo, Violation { law: Law::NeedsFirst, step: id, text, schedule, fix });
    }
}

/// Judges one step of a rollback. `id` is the step that it undoes, and `out` are the nodes that are out of service.
fn judge_outage(
    checker: &mut LawChecker<'_>,
    id: StepId,
    undo: &Step,
    out: &BTreeMap<RollbackOutage<'_>, OutageCause>,
) {
    let LawChecker { plan, inventory, .. } = *checker;
    let step = plan.step(id);
    let Some(node) = taken_out(undo).or_else(|| interrupted(undo)).and_then(|name| inventory.nodes.get(name))
    else {
        return;
    };

    // If the step itself interrupts or returns this node, the forward laws have judged it against the outages of the run.
    // Then only the extra outages of the rollback count.
    let is_judged = interrupted(step).or_else(|| cordoned(&step.ends)) == Some(node.name.as_str());
    let others = || {
        let others = out.iter().filter(|((name, _), _)| *name != node.name);
        others.filter_map(|((name, absence), cause)| Some((inventory.nodes.get(*name)?, *absence, cause)))
    };

    // Find the node that conflicts with this one: another server of the same kind, or else a worker.
    let is_peer = |other: &Node| (node.control_plane && other.control_plane) || (node.etcd && other.etcd);
    let peer = others().find(|(other, _, cause)| is_peer(other) && (cause.is_extra || !is_judged));
    let (law, (other, absence, cause)) = if let Some(peer) = peer {
        (Law::OneControlPlaneAtATime, peer)
    } else if node.is_worker() && taken_out(undo).is_some() {
        // This worker is one too many if the rollback has already left a whole batch out of service.
        let batch =
            plan.around(step.scope).find_map(|scope| plan.lanes(scope)).map_or(1, Lanes::largest_batch);
        let mut workers = others().filter(|(other, _, cause)| cause.is_extra && other.is_worker());
        let Some(worker) = workers.nth(batch - 1) else { return };
        (Law::Budget, worker)
    } else {
        return;
    };

    let other = &other.name;
    let fix = match (cause.is_extra, absence) {
        (true, LastingOutage::OutOfRotation) => {
            format!("add `return to service` to the `undo` block that takes {other} out of service")
        }
        (true, LastingOutage::Stopped) => {
            format!("add `start static pods` to the `undo` block that stops them on {other}")
        }
        (true, LastingOutage::Cordoned) => {
            format!("add `uncordon` to the `undo` block that leaves {other} drained")
        }
        (false, _) => {
            format!(
                "change only {other} in the `undo` block, or move the block to a step after the node is back in service"
            )
        }
    };
    let text = format!("{} while {other} is out of service", can_run(undo));
    let schedule = vec![cause.line.clone(), undo_line(undo)];
    report(checker, undo, Violation { law, step: id, text, schedule, fix });
}

/// Reports `undo` blocks that remove a majority of the servers, or all workers.
fn judge_departures(checker: &mut LawChecker<'_>, undos: &[StepId]) {
    let LawChecker { plan, inventory, .. } = *checker;
    // Each group has its size at the start, the size that is too small, and the nodes that are left.
    let [control_plane, etcd] = servers(inventory)
        .map(|(names, what)| (names.len(), names.len() / 2, names, Law::OneControlPlaneAtATime, what));
    let room = room(inventory);
    let mut groups = [control_plane, etcd, (room.len(), 0, room, Law::Budget, "schedulable workers")];
    for id in undos.iter().copied() {
        let block = plan.step(id).undo_block();
        for (i, undo) in block.iter().enumerate() {
            let leaves = undo.ensures.iter().find(|claim| claim.name.is_departure()).map(Claim::subject);
            let stays_away = |node: &&str| !block[i..].iter().any(|later| rejoined(later) == Some(*node));
            let Some(node) = leaves.filter(stays_away) else { continue };
            for (all, too_few, left, law, what) in &mut groups {
                if *all > 1 && left.remove(node) && left.len() <= *too_few {
                    let text = format!("{}, leaving too few {what}", can_run(undo));
                    let fix = "add `join node` to the same `undo` block".to_string();
                    let schedule = vec![undo_line(undo)];
                    report(checker, undo, Violation { law: *law, step: id, text, schedule, fix });
                }
            }
        }
    }
}

/// The minor versions of the components. Those with an unknown version are missing.
type ComponentMinors<'p> = BTreeMap<(ComponentKind, &'p str), u32>;

/// Sets the minor version of a component, and returns the one before.
fn set<'p>(
    minors: &mut ComponentMinors<'p>,
    component: (ComponentKind, &'p str),
    minor: Option<u32>,
) -> Option<u32> {
    match minor {
        Some(minor) => minors.insert(component, minor),
        None => minors.remove(&component),
    }
}

/// Brings back the versions before a step.
fn restore<'p>(minors: &mut ComponentMinors<'p>, before: &mut Vec<((ComponentKind, &'p str), Option<u32>)>) {
    while let Some((component, minor)) = before.pop() {
        set(minors, component, minor);
    }
}

/// Reports steps of `undo` blocks that bring a version which does not fit the other components.
fn judge_versions<'p>(
    checker: &mut LawChecker<'p>,
    versions: &ComponentVersions<'p>,
    undoable: &[StepId],
    undos: &[StepId],
) {
    let LawChecker { plan, inventory, .. } = *checker;
    // `minors` begins with the versions before the run, and `changes` with those that each step brings.
    let mut minors = ComponentMinors::new();
    let mut changes: HashMap<StepId, Vec<_>> = HashMap::new();
    for (step, component, minor) in versions.history() {
        match step {
            Some(step) => changes.entry(step).or_default().push((component, minor)),
            None => minors.extend(minor.map(|minor| (component, minor))),
        }
    }

    // Follow the run to its end. Afterwards, `changes` has the versions before each step.
    for id in undoable {
        for (component, minor) in changes.get_mut(id).into_iter().flatten() {
            *minor = set(&mut minors, *component, *minor);
        }
    }

    // Follow the rollback. `before` has the old versions that the undo of the step has not set yet.
    for (id, step) in undos.iter().map(|id| (*id, plan.step(*id))) {
        let mut before = changes.remove(&id).unwrap_or_default();
        for (undo, claims) in step.undo_block().iter().zip(step.undo_claims()) {
            let components: Vec<(ComponentKind, &str)> = components(&claims.ensures)
                .flat_map(|(kind, of)| versions.targets(kind, of).into_iter().map(move |node| (kind, node)))
                .collect();
            let Some(to) = own_version(undo) else {
                // A command can bring the old versions back.
                if is_unknown(undo.effect, &undo.ensures, &undo.ends) {
                    restore(&mut minors, &mut before);
                }
                continue;
            };

            // The components of one step change together, so all are set before one is judged.
            let from: Vec<Option<u32>> = components.iter().map(|one| minors.insert(*one, to)).collect();
            for (component, from) in components.into_iter().zip(from) {
                before.retain(|(other, _)| *other != component);
                if let Some((law, text)) = misfit(inventory, &minors, component, from, to) {
                    let fix = "undo only this step's change: a rollback downgrades the kubelets first and the API servers \
                               last, by one minor version";
                    let schedule = vec![line(step), undo_line(undo)];
                    let fix = fix.to_string();
                    report(checker, undo, Violation { law, step: id, text, schedule, fix });
                }
            }
        }
        restore(&mut minors, &mut before);
    }
}

/// Returns the law that the change of a component to another minor version breaks, and the problem.
fn misfit(
    inventory: &Inventory,
    minors: &ComponentMinors<'_>,
    (kind, node): (ComponentKind, &str),
    from: Option<u32>,
    to: u32,
) -> Option<(Law, String)> {
    let is_server = kind == ComponentKind::ApiServer;
    if let Some(from) = from
        && is_server
        && from.abs_diff(to) > 1
    {
        let text = format!("{} can jump from v1.{from} to v1.{to}", kind.describe(node));
        return Some((Law::OneMinorAtATime, text));
    }

    // Compare an API server with all components, and any other component only with the API servers. These come first in
    // the map.
    let others = minors.iter().take_while(|((other, _), _)| is_server || *other == ComponentKind::ApiServer);
    for ((other_kind, other), minor) in others {
        if (*other_kind, *other) == (kind, node) {
            continue;
        }

        // One of the two is an API server, and the other one is its client.
        let ((client_kind, client), server) =
            if is_server { ((*other_kind, *other), node) } else { ((kind, node), *other) };
        // On a control plane node, a kubelet uses the API server of that node.
        let has_own_server = client_kind == ComponentKind::Kubelet
            && inventory.nodes.get(client).is_some_and(|node| node.control_plane);
        if has_own_server && client != server {
            continue;
        }

        // An undo may reduce a skew that exists before it.
        let skew =
            |own: u32| if is_server { client_kind.skew(*minor, own) } else { client_kind.skew(own, *minor) };
        if skew(to) > from.map_or(0, skew) {
            let this = kind.describe(node);
            let other = other_kind.describe(other);
            return Some((Law::NoSkew, format!("{this} can be on v1.{to} while {other} is on v1.{minor}")));
        }
    }
    None
}
