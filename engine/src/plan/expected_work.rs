//! Predicts which steps have work, based on the results of probes. It finds the steps that follow a change, and the steps
//! that prepare one. The run probes each step again when its turn comes.
//!
//! A drain, cordon, snapshot or `leave service` is skipped if nothing changes before the matching `uncordon` or `return to
//! service`. It still runs if it is the playbook's purpose: no step in its scope can make a change, `let` binds its result, or
//! nothing uncordons the node. However, if an `if` in the lane is false, kup assumes that the drain was only for that branch.
//!
//! A restart is done only if the run has not changed the node, and the process is newer than its binary and configuration.

mod attached;
mod node_tests;
mod on_change;
mod order;
mod preparations;
mod reopened;
mod repeats;
mod unplanned;
mod wrapped_lanes;

use std::collections::{BTreeSet, HashMap, HashSet};

use dsl::program::{Effect, VerbKind};

use self::attached::AttachedBlocks;
use self::on_change::OnChange;
use self::order::{FactSweep, PlanOrder, number};
use self::reopened::ChangeTargets;
pub(crate) use self::unplanned::unplanned_steps;
pub use self::wrapped_lanes::WrappedLane;
use super::step::changes_node;
use super::{ExpectedWork, Plan, Step, StepId};
use crate::check::{self, Check};
use crate::claim::{ANY, Claim, ClaimName};
use crate::problem::Failure;

/// The result of probing one step: the answer of the action. It is an error if the action could not be asked, or
/// if it is a check that failed.
pub type ProbeResult = Result<Check, Failure>;

/// Records for each step whether it has work. Steps that were not probed will run. Returns the checks whose probes count
/// neither as passed nor as failed, because they come after a change, or check an older version than that of the cluster.
/// Those in [`Plan::fails_now`] are not among them.
pub fn expect_work(plan: &mut Plan, probes: &HashMap<StepId, ProbeResult>) -> Vec<StepId> {
    // The lists of this function have one entry for each step.
    let mut branches: Vec<InBranch> = plan.steps.iter().map(|step| InBranch::of(plan, step)).collect();
    let usable = usable_probes(probes, &branches);
    let order = PlanOrder::of(plan);
    let previous = repeats::previous(plan, &order);

    // Skip the steps that would bring an older version than the cluster has.
    let surpassed = repeats::surpassed(plan, &order, &previous, probes);
    for (branch, _) in branches.iter_mut().zip(&surpassed).filter(|(_, is_surpassed)| **is_surpassed) {
        *branch = InBranch::Skipped(repeats::SURPASSED.to_string());
    }

    // Find the steps that have work if each undecided `when` runs its steps. `counts` marks those that can run at all: no
    // `when` skips them, and they are in no attached block that is needless.
    let mut expectation = WorkExpectation::new(
        plan,
        &order,
        usable.iter().map(|probe| is_done(*probe)).collect(),
        previous.clone(),
    );
    for (i, probe) in usable.iter().enumerate() {
        if let Some(Ok(Check::Needs { undo_state, .. })) = probe
            && check::is_outside_of_node(undo_state)
        {
            expectation.without_followers.insert(i);
        }
    }
    expectation.blocks.note_unfinished(&usable);
    let purposes = expectation.purposes();
    let around_finished_lanes = expectation.find_finished_lanes(&branches, &purposes, &surpassed);
    mark_idle(&mut branches, &expectation, &purposes);
    let in_plan: Vec<bool> = branches.iter().map(InBranch::may_run).collect();
    let blocks = &expectation.blocks;
    let counts = blocks.settle(&in_plan, |counts| expectation.wanted_with_reopened(counts, &purposes).0);
    let (wanted, is_any_reopened) = expectation.wanted_with_reopened(&counts, &purposes);

    // The steps that have work even if every undecided `when` skips its steps, and if no work must be repeated.
    let in_any_case: Vec<bool> = branches.iter().map(|branch| matches!(branch, InBranch::Runs)).collect();
    let mut certain = vec![true; plan.steps.len()];
    if is_any_reopened || in_any_case != in_plan {
        let settled = blocks.settle(&in_any_case, |counts| expectation.wanted(counts, &purposes, &[]));
        certain = expectation.wanted(&settled, &purposes, &[]);
    }
    // Only the run knows which lane becomes a canary, and whether a node is out of service already.
    for id in blocks.of_later_canaries(&wanted) {
        certain[id.0 as usize] = false;
    }
    for index in blocks.of_repeated_points(&wanted) {
        certain[index] = false;
    }

    // Find the checks that come after a change, and those that expect a version which the run has yet to bring.
    let (is_after_change, too_early) = late_checks(&expectation, &wanted, &counts);
    mark_unused(&mut branches, blocks, &in_plan, &counts);

    // Write the result into the steps.
    plan.around_finished_lanes = around_finished_lanes;
    for id in order.steps.iter().copied() {
        let i = id.0 as usize;
        let mut work = match &branches[i] {
            InBranch::Skipped(why) => ExpectedWork::NotNeeded(why.clone()),
            InBranch::Unused(why) => ExpectedWork::Unused(why.to_string()),
            InBranch::Runs | InBranch::Undecided => work_of(plan.step(id), usable[i], wanted[i]),
        };
        if let Some(previous) = previous[i] {
            start_from(&mut work, &plan.step(previous).work);
        }
        // A check that comes after a change runs again during the run.
        if is_after_change[i] && matches!(work, ExpectedWork::Done(_)) {
            work = ExpectedWork::Runs;
        }

        let is_certain = certain[i] && !may_follow(plan.step(id), usable[i]);
        let step = &mut plan.steps[i];
        step.maybe = work.is_wanted() && !is_certain;
        step.work = work;
    }

    node_tests::expect_before_returns(plan);

    // Record the claims that hold already, and the checks that fail now but get another try after a change.
    plan.holds = holding(plan, probes);
    let runs_again = |i: usize| is_after_change[i] && !too_early[i] && plan.steps[i].work.is_wanted();
    let failed = probes.iter().filter(|(id, probe)| probe.is_err() && runs_again(id.0 as usize));
    plan.fails_now = failed.map(|(id, _)| *id).collect();
    let ignored = |id: &StepId| is_after_change[id.0 as usize] || surpassed[id.0 as usize];
    plan.ids().filter(|id| ignored(id) && !plan.fails_now.contains(id)).collect()
}

/// Returns the probe of each step, if it is reliable.
fn usable_probes<'a>(
    probes: &'a HashMap<StepId, ProbeResult>,
    branches: &[InBranch],
) -> Vec<Option<&'a ProbeResult>> {
    let mut known: Vec<Option<&ProbeResult>> = vec![None; branches.len()];
    for (id, probe) in probes {
        // Work that is done now may no longer be done when the `when` is decided, so the step is probed again then.
        let is_open = matches!(branches[id.0 as usize], InBranch::Undecided);
        if !is_open || !matches!(probe, Ok(Check::Done(_))) {
            known[id.0 as usize] = Some(probe);
        }
    }
    known
}

/// Does the same as [`repeats::checks_after_changes`], with the rules for attached steps.
fn late_checks(
    expectation: &WorkExpectation<'_>,
    wanted: &[bool],
    counts: &[bool],
) -> (Vec<bool>, Vec<bool>) {
    let WorkExpectation { plan, order, blocks, .. } = expectation;
    let (mut later, too_early) = repeats::checks_after_changes(plan, order, &blocks.without_attached(wanted));
    if !plan.attached.is_empty() {
        // Only an attached check can wait for an attached change. A check of the playbook still blocks the run.
        let (after_any, _) = repeats::checks_after_changes(plan, order, wanted);
        (0..later.len())
            .filter(|i| blocks.is_attached[*i])
            .for_each(|i| later[i] = after_any[i] || !counts[i]);
    }
    for (step, is_later) in plan.steps.iter().zip(&mut later) {
        *is_later &= step.kind != VerbKind::Condition;
    }
    (later, too_early)
}

/// Marks the branches that wait for a change which the plan does not expect. One branch can trigger another.
fn mark_idle(branches: &mut [InBranch], expectation: &WorkExpectation<'_>, purposes: &[bool]) {
    let on_change = OnChange::of(expectation.plan);
    let wanted_of = |counts: &[bool]| expectation.wanted_with_reopened(counts, purposes).0;
    let mut idle = on_change.idle(&vec![false; branches.len()]);
    while idle.contains(&true) {
        let may_run: Vec<bool> =
            branches.iter().zip(&idle).map(|(branch, is_idle)| branch.may_run() && !is_idle).collect();
        let wanted = wanted_of(&expectation.blocks.settle(&may_run, wanted_of));
        if on_change.wake(&mut idle, &wanted).is_empty() {
            break;
        }
    }

    for (branch, is_idle) in branches.iter_mut().zip(idle) {
        if is_idle && branch.may_run() {
            *branch = InBranch::Unused(on_change::IDLE);
        }
    }
}

/// Records why the steps of attached blocks do not run.
fn mark_unused(branches: &mut [InBranch], blocks: &AttachedBlocks<'_>, in_plan: &[bool], counts: &[bool]) {
    for (block, steps) in blocks.all() {
        for i in steps.filter(|i| in_plan[*i] && !counts[*i]) {
            branches[i] = InBranch::Unused(match blocks.can_change(block) {
                true => "the steps it is attached to have nothing to do",
                false if block.is_of_earlier_run => "no earlier run left it unfinished",
                false => "the playbook has nothing to do",
            });
        }
    }
}

/// Lets the change of a repeated step start from the state that its previous occurrence leaves.
fn start_from(work: &mut ExpectedWork, previous: &ExpectedWork) {
    if let ExpectedWork::Change { current, desired } = work
        && let ExpectedWork::Change { desired: left, .. } = previous
        && !left.is_empty()
        && *left != *desired
    {
        current.clone_from(left);
    }
}

/// Returns the facts that some step needs and that hold already, because a probe found their preparation done.
fn holding(plan: &Plan, probes: &HashMap<StepId, ProbeResult>) -> Vec<Claim> {
    let done = plan.ids().filter(|id| plan.step(*id).prepares && is_done(probes.get(id)));
    let done: HashSet<&Claim> = done.flat_map(|id| &plan.step(id).ensures).collect();
    let needed = plan.steps.iter().flat_map(|step| &step.needs).filter(|fact| done.contains(fact));
    let needed: BTreeSet<&Claim> = needed.collect();
    needed.into_iter().cloned().collect()
}

/// Whether the `when` branches around a step let it run.
enum InBranch {
    /// They let the step run, or there are none.
    Runs,
    /// This is known only during the run.
    Undecided,
    /// The step is skipped, for this reason.
    Skipped(String),
    /// The step is attached to steps without work, or depends on their change.
    Unused(&'static str),
}

impl InBranch {
    fn may_run(&self) -> bool {
        matches!(self, InBranch::Runs | InBranch::Undecided)
    }

    fn of(plan: &Plan, step: &Step) -> InBranch {
        // The inventory can already show that a step is not needed.
        if let ExpectedWork::NotNeeded(why) = &step.work {
            return InBranch::Skipped(why.clone());
        }
        let mut result = InBranch::Runs;
        for (_, branch) in plan.whens(step.scope) {
            match branch.known() {
                Some(true) => {}
                Some(false) => return InBranch::Skipped(branch.reason(false)),
                None => result = InBranch::Undecided,
            }
        }
        result
    }
}

/// Returns whether the step's own probe is enough to decide that it has work.
fn stands_alone(step: &Step) -> bool {
    !step.prepares && !only_follows(step)
}

fn prepares_node(step: &Step) -> bool {
    step.prepares && changes_node(step.effect)
}

/// Returns whether the step has work only if an earlier step has work. A wait always runs, because the cluster can have a
/// problem that the run has not caused.
fn only_follows(step: &Step) -> bool {
    step.effect == Effect::Reads && !step.follows.is_empty() && step.kind != VerbKind::Wait
}

/// Returns whether an earlier change may create work for a step, but need not. `reboot`, for example, follows any change of
/// its node, and most changes need no reboot.
fn may_follow(step: &Step, probe: Option<&ProbeResult>) -> bool {
    let follows_any_change = !step.follows.is_empty() && step.follows.iter().all(is_change);
    step.effect != Effect::Reads && follows_any_change && is_done(probe)
}

fn is_done(probe: Option<&ProbeResult>) -> bool {
    matches!(probe, Some(Ok(Check::Done(_))))
}

/// Returns the work of a step from its probe, and from whether it is expected to have work.
fn work_of(step: &Step, probe: Option<&ProbeResult>, wanted: bool) -> ExpectedWork {
    let found = match probe {
        Some(Ok(Check::Needs { current, desired, .. })) if step.effect != Effect::Reads => {
            ExpectedWork::Change { current: current.clone(), desired: desired.clone() }
        }
        Some(Ok(Check::Done(note))) => ExpectedWork::Done(note.clone()),
        _ => ExpectedWork::Runs,
    };

    match (wanted, found) {
        (true, ExpectedWork::Done(_)) if only_follows(step) => ExpectedWork::Runs,
        // The note says why there may be no work.
        (true, ExpectedWork::Done(note)) if may_follow(step, probe) => {
            ExpectedWork::Change { current: note.to_string(), desired: String::new() }
        }
        // The probe sees no work yet, but an earlier step will create some.
        (true, ExpectedWork::Done(_)) => {
            ExpectedWork::Change { current: String::new(), desired: String::new() }
        }
        (true, found) => found,
        (false, ExpectedWork::Done(note)) if !only_follows(step) => ExpectedWork::Done(note),
        (false, _) if step.prepares => {
            let own: Vec<&str> = own_claims(step).map(|claim| &**claim).collect();
            ExpectedWork::Unused(format!("no later step needs {}", own.join(" or ")))
        }
        (false, _) => ExpectedWork::Unused(format!("no earlier step {}", changes(&step.follows))),
    }
}

/// Returns whether a fact only records that a node was changed. Such a fact does not prepare the node.
fn is_change(claim: &Claim) -> bool {
    claim.name == ClaimName::Changed
}

/// Returns the facts that a step ensures, without those that only record a change.
fn own_claims(step: &Step) -> impl Iterator<Item = &Claim> {
    step.ensures.iter().filter(|claim| !is_change(claim))
}

/// Describes the change that a skipped step would have followed: `changes w1`, or `ensures applied(cluster)`.
fn changes(follows: &[Claim]) -> String {
    match follows {
        [one] if one.is(ClaimName::Changed, ANY) => "changes anything".to_string(),
        [one] if is_change(one) => format!("changes {}", one.subject()),
        all => format!("ensures {}", all.iter().map(Claim::to_string).collect::<Vec<_>>().join(" or ")),
    }
}

/// Finds the steps that have work.
struct WorkExpectation<'a> {
    plan: &'a Plan,
    order: &'a PlanOrder,
    facts: FactNumbers<'a>,
    blocks: AttachedBlocks<'a>,
    /// For each step, whether its probe has found its work done.
    is_done: Vec<bool>,
    /// For each step, the previous step that brings the same thing to another version.
    previous: Vec<Option<StepId>>,
    /// The steps whose work changes no node this time.
    without_followers: HashSet<usize>,
    /// The steps whose work reopens no other step.
    reopen_nothing: Vec<usize>,
}

impl<'a> WorkExpectation<'a> {
    fn new(plan: &'a Plan, order: &'a PlanOrder, is_done: Vec<bool>, previous: Vec<Option<StepId>>) -> Self {
        WorkExpectation {
            plan,
            order,
            facts: FactNumbers::of(plan),
            blocks: AttachedBlocks::of(plan),
            is_done,
            previous,
            without_followers: HashSet::new(),
            reopen_nothing: Vec::new(),
        }
    }

    /// Returns for each step whether it has work, and whether this includes work that is done, but that an earlier
    /// step may undo. Only the steps in `counts` are considered.
    fn wanted_with_reopened(&self, counts: &[bool], purposes: &[bool]) -> (Vec<bool>, bool) {
        let mut wanted = self.wanted(counts, purposes, &[]);
        let Some(places) = ChangeTargets::of(self.plan, self.by_own_probe(counts, true)) else {
            return (wanted, false);
        };
        let places = places.ignoring(&self.reopen_nothing);
        // A reopened step needs its preparation and has followers, and these can undo more work.
        let mut reopened = Vec::new();
        loop {
            let more = places.reopened(self.order, &wanted);
            if more.is_empty() {
                return (wanted, !reopened.is_empty());
            }
            reopened.extend(more);
            wanted = self.wanted(counts, purposes, &reopened);
        }
    }

    /// Returns for each step in `counts` whether its own probe decides about it, and has found its work `done` or not.
    fn by_own_probe(&self, counts: &[bool], done: bool) -> Vec<bool> {
        let steps = self.plan.steps.iter().zip(&self.is_done).zip(counts);
        steps.map(|((step, is_done), counts)| *counts && stands_alone(step) && *is_done == done).collect()
    }

    /// Returns for each step whether it has work. Only the steps in `counts` are considered. The steps in `reopened` have
    /// work although their probes found it done.
    fn wanted(&self, counts: &[bool], purposes: &[bool], reopened: &[StepId]) -> Vec<bool> {
        let mut wanted = self.by_own_probe(counts, false);
        reopened.iter().for_each(|id| wanted[id.0 as usize] = true);
        self.complete(counts, purposes, &mut wanted);
        wanted
    }

    /// Adds the followers and the preparations of the steps with work.
    fn complete(&self, counts: &[bool], purposes: &[bool], wanted: &mut [bool]) {
        // A step that follows may need a preparation, and a step that prepares may have followers. Each round can
        // only add work, and two or three rounds find all of it.
        loop {
            self.follow(counts, wanted);
            let before = wanted.to_vec();
            self.prepare(counts, purposes, wanted);
            // Without new preparations, there are no new followers either.
            if wanted == before {
                return;
            }
        }
    }

    /// Sweeps forward, and marks the steps that follow a step with work. Also marks steps that are done now, but
    /// that an earlier step with work will undo.
    fn follow(&self, counts: &[bool], wanted: &mut [bool]) {
        // The facts that earlier steps with work ensure, and those that they end.
        let backward = false;
        let mut ensured_earlier = self.sweep(backward);
        let mut ended_earlier = self.sweep(backward);
        for id in self.order.steps.iter().copied() {
            let i = id.0 as usize;
            let step = self.plan.step(id);
            let StepFacts { ensures, follows, ends, .. } = self.facts.of_step(id);

            if !wanted[i] && counts[i] && !step.prepares {
                // Its work is undone if an earlier step brings another version, or ends a fact that it ensures.
                let is_undone = self.previous[i].is_some_and(|previous| wanted[previous.0 as usize])
                    || ensures.iter().any(|fact| ended_earlier.holds(id, *fact));
                wanted[i] = (is_undone && stands_alone(step))
                    || follows.iter().any(|fact| ensured_earlier.holds(id, *fact));
            }

            // Note the effects of its work for the steps after it.
            if wanted[i] {
                for (claim, fact) in step.ensures.iter().zip(ensures) {
                    // A download changes nothing that runs.
                    if self.without_followers.contains(&i) || (step.only_downloads() && is_change(claim)) {
                        continue;
                    }
                    ensured_earlier.note(id, *fact);
                    if let Some(any) = self.facts.of_any[*fact] {
                        ensured_earlier.note(id, any);
                    }
                }
                for fact in ends {
                    ended_earlier.note(id, *fact);
                }
                // A change of the cluster has no node, but it is a change of something.
                if let Some(anything) = self.facts.anything
                    && step.touches_cluster()
                {
                    ensured_earlier.note(id, anything);
                }
            }
        }
    }

    fn sweep(&self, backward: bool) -> FactSweep<'_> {
        FactSweep::new(self.plan, self.order, backward, self.facts.of_any.len())
    }
}

/// The facts of a plan, by their numbers in a sweep.
struct FactNumbers<'p> {
    plan: &'p Plan,
    /// The facts that the steps need, ensure, follow and end, step by step.
    all: Vec<usize>,
    /// The index in `all` of the first fact of each step.
    first: Vec<usize>,
    /// For each fact, the same fact about any node, if the plan has it: `changed(*)` for `changed(w1)`.
    of_any: Vec<Option<usize>>,
    /// The fact `changed(*)`, if the plan has it.
    anything: Option<usize>,
    /// The facts that prepare a node for any kind of change, by node.
    of_node: HashMap<&'p str, HashSet<usize>>,
}

/// The facts of a step.
struct StepFacts<'f> {
    needs: &'f [usize],
    ensures: &'f [usize],
    follows: &'f [usize],
    ends: &'f [usize],
}

impl<'p> FactNumbers<'p> {
    fn of(plan: &'p Plan) -> FactNumbers<'p> {
        let mut numbers: HashMap<&Claim, usize> = HashMap::new();
        let mut of_node: HashMap<&str, HashSet<usize>> = HashMap::new();
        let mut all = Vec::new();
        let mut first = Vec::with_capacity(plan.steps.len());
        for step in &plan.steps {
            first.push(all.len());
            for fact in [&step.needs, &step.ensures, &step.follows, &step.ends].into_iter().flatten() {
                all.push(number(&mut numbers, fact));
            }
            if let Some(node) = step.node.as_deref().filter(|_| prepares_node(step)) {
                of_node.entry(node).or_default().extend(own_claims(step).map(|fact| numbers[fact]));
            }
        }
        let any: HashMap<&str, usize> =
            numbers.iter().filter_map(|(fact, number)| Some((fact.strip_suffix("(*)")?, *number))).collect();
        let mut of_any = vec![None; numbers.len()];
        for (fact, number) in numbers {
            of_any[number] = any.get(fact.parts().0).copied();
        }
        FactNumbers { plan, all, first, of_any, anything: any.get("changed").copied(), of_node }
    }

    fn of_step(&self, id: StepId) -> StepFacts<'_> {
        let step = self.plan.step(id);
        let facts = &self.all[self.first[id.0 as usize]..];
        let (needs, facts) = facts.split_at(step.needs.len());
        let (ensures, facts) = facts.split_at(step.ensures.len());
        let (follows, facts) = facts.split_at(step.follows.len());
        StepFacts { needs, ensures, follows, ends: &facts[..step.ends.len()] }
    }
}
