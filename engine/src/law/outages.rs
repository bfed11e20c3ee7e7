//! The nodes that are out of service at the same time: `one-control-plane-at-a-time` and `budget`. A node is out of
//! service while a step disrupts it, and from its drain until it is uncordoned or deleted. A control plane node is also out of
//! service from the stop of its static pods until their start, and from `leave service` until `return to service`. A node that
//! is only cordoned still runs its pods, but it cannot take those of a drained node.

use std::collections::{BTreeMap, HashMap, HashSet};

use dsl::program::VerbKind;
use dsl::wording::and_more;

use super::conditions::ConditionDecision;
use super::departures::{may_be_replaced, room};
use super::facts::StepFact;
use super::order::StepOrder;
use super::{Law, LawChecker, Violation};
use crate::claim::{ClaimName, LastingOutage};
use crate::inventory::Node;
use crate::plan::{Lanes, Plan, ScopeId, ScopeKind, StepId};

/// The maximum number of steps in a schedule. An `each` can take hundreds of nodes out of service.
const MOST_LINES: usize = 5;

/// A step that takes a node out of service.
#[derive(Clone, Copy)]
struct OutageStep<'p> {
    step: StepId,
    node: &'p str,
    /// Whether the node stays out of service after the step.
    stays: bool,
    /// Which kind of step returns a node that stays out of service.
    absence: LastingOutage,
}

/// The steps that take nodes out of service, and those that return them.
pub(super) struct OutageSteps<'p> {
    plan: &'p Plan,
    order: &'p StepOrder<'p>,
    control_plane: Vec<OutageStep<'p>>,
    /// The outages of all nodes and hosts with a member of etcd, which could lose its quorum.
    etcd: Vec<OutageStep<'p>>,
    workers: Vec<OutageStep<'p>>,
    /// The steps that end each kind of absence of each node.
    returns: HashMap<(&'p str, LastingOutage), Vec<StepId>>,
}

/// The number of workers that each scope takes out of service.
#[derive(Default)]
struct OutageCounts<'p> {
    /// The outages that count, because the playbook does not allow them.
    outages: Vec<OutageStep<'p>>,
    /// The workers that are still out of service after a lane.
    left: HashMap<ScopeId, HashSet<&'p str>>,
    /// The lanes of a node that also take other nodes out of service.
    mixed: HashSet<ScopeId>,
    /// The maximum number at the same time, by scope.
    most: Vec<usize>,
}

/// Returns whether the plan restores etcd on a node.
fn is_restored(plan: &Plan, node: &str) -> bool {
    plan.steps.iter().any(|step| step.kind == VerbKind::Restore && step.node.as_deref() == Some(node))
}

impl<'p> OutageSteps<'p> {
    /// Collects the steps that take a node out of service, separately for the control plane, etcd and the workers.
    pub(super) fn new(checker: &LawChecker<'p>) -> OutageSteps<'p> {
        let LawChecker { plan, inventory, order, facts, .. } = *checker;
        let mut control_plane = Vec::new();
        let mut etcd = Vec::new();
        let mut workers = Vec::new();
        let returns = OutageSteps::returns(&facts.ended);

        // The last fact with its node. This saves a lookup, because the next one is mostly about the same node.
        let mut last: Option<(&StepFact<'p>, Option<&Node>)> = None;
        // A command can also drain another node than the one on which it runs.
        for fact in facts.ensured.iter().filter(|fact| !fact.is_done) {
            // The start of its static pods returns a node to service.
            if returns
                .get(&(fact.of, LastingOutage::Stopped))
                .is_some_and(|starts| starts.contains(&fact.step))
            {
                continue;
            }

            // A node `stays` out of service until a later step returns it. A restore of etcd needs all members stopped,
            // so such a stop does not count.
            let is_stop = fact.name == ClaimName::Stopped && !is_restored(plan, fact.of);
            let stays = is_stop || matches!(fact.name, ClaimName::Drained | ClaimName::OutOfRotation);
            // The etcd member of a node does not answer while a step changes it.
            if !stays && !matches!(fact.name, ClaimName::EtcdMember | ClaimName::Interrupted) {
                continue;
            }

            // One outage is enough for all facts of a step about a node.
            let same = last.filter(|(last, _)| last.of == fact.of);
            if same.is_some_and(|(last, _)| last.step == fact.step) {
                continue;
            }
            let node = same.map_or_else(|| inventory.nodes.get(fact.of), |(_, node)| node);
            last = Some((fact, node));
            let Some(node) = node else { continue };

            // The kind of absence matters only if the node stays out of service.
            let absence = match fact.name.absence() {
                Some(absence) if stays => absence,
                _ => LastingOutage::Cordoned,
            };
            let outage = OutageStep { step: fact.step, node: fact.of, stays, absence };
            let is_worker = node.is_worker();
            // Any command can restart a part of the control plane, but on a worker it counts only if it takes the node out.
            if is_worker && fact.is_command && !fact.disrupts && !stays {
                continue;
            }
            if node.etcd {
                etcd.push(outage);
            }
            if node.control_plane {
                control_plane.push(outage);
            } else if is_worker && (stays || fact.disrupts) {
                workers.push(outage);
            }
        }
        OutageSteps { plan, order, control_plane, etcd, workers, returns }
    }

    /// Returns the steps that end each kind of absence of each node.
    fn returns(ended: &[StepFact<'p>]) -> HashMap<(&'p str, LastingOutage), Vec<StepId>> {
        let mut returns: HashMap<_, Vec<StepId>> = HashMap::with_capacity(ended.len());
        for fact in ended {
            if let Some(absence) = fact.name.absence() {
                returns.entry((fact.of, absence)).or_default().push(fact.step);
            }
        }
        returns
    }

    /// Reports control plane nodes that can be out of service at the same time as another one, and the same for the
    /// members of etcd.
    pub(super) fn judge_control_plane(&self, checker: &mut LawChecker<'_>) {
        const FIX: &str =
            "run the steps one after the other, for example in one `each` over both nodes with `batch=1`";
        self.judge_one_at_a_time(&self.control_plane, Law::OneControlPlaneAtATime, FIX, checker);
        self.judge_one_at_a_time(&self.etcd, Law::OneControlPlaneAtATime, FIX, checker);
    }

    /// Reports nodes that can be out of service at the same time as another one.
    fn judge_one_at_a_time(
        &self,
        outages: &[OutageStep<'p>],
        law: Law,
        fix: &str,
        checker: &mut LawChecker<'_>,
    ) {
        let is_one_node = outages.windows(2).all(|pair| pair[0].node == pair[1].node);
        if is_one_node || self.is_sequence(outages) {
            return;
        }

        // The steps of one block on one node have the same order with all other steps, so one of them is enough.
        let mut blocks = HashSet::new();
        let mut others: Vec<&OutageStep<'p>> = Vec::new();
        for outage in outages {
            let step = self.plan.step(outage.step);
            if !step.allows(law) && (outage.stays || blocks.insert((step.scope, outage.node))) {
                others.push(outage);
            }
        }

        // For each outage, look for one of another node that can last during its step.
        for OutageStep { step, node, .. } in outages {
            if !checker.is_new(*step, law) {
                continue;
            }
            let mut others = others.iter().filter(|other| other.node != *node);
            let Some(other) = others.find(|other| self.can_last(other, *step)) else { continue };

            // The steps can already follow one another, and the other node does not return between them.
            let follows =
                checker.order.is_before(other.step, *step) || self.own_turn(other.step, *step).is_some();
            let node = other.node;
            let fix = match (follows, other.absence) {
                (false, _) => fix,
                (true, LastingOutage::Cordoned) => {
                    &format!("uncordon {node} before this step, in the `each` that drains it")
                }
                (true, LastingOutage::Stopped) => {
                    &format!("start the static pods on {node} before this step, in the same `each`")
                }
                (true, LastingOutage::OutOfRotation) => {
                    &format!("add `return to service` for {node} before this step, in the same `each`")
                }
            };
            let text = format!("{} while {node} is out of service", checker.can_run(*step));
            checker.report(law, *step, &[other.step, *step], text, fix);
        }
    }

    /// Returns whether each node certainly returns before the next one leaves. This is quick to find out, and true for
    /// most plans.
    fn is_sequence(&self, outages: &[OutageStep<'p>]) -> bool {
        // The outages of the current node.
        let mut first = 0;
        for (i, next) in outages.iter().enumerate().skip(1) {
            if !self.order.is_before(outages[i - 1].step, next.step) {
                return false;
            }
            if outages[first].node != next.node {
                let is_over = |outage: &OutageStep<'p>| {
                    let made = self.order.decisions([outage.step]);
                    let is_earlier = |id: StepId| self.order.is_before(id, next.step);
                    !outage.stays || made.is_none_or(|made| self.has_returned(outage, &made, &is_earlier))
                };
                if !outages[first..i].iter().all(is_over) {
                    return false;
                }
                first = i;
            }
        }
        true
    }

    /// Returns whether the node of an outage can be out of service while another step runs.
    fn can_last(&self, outage: &OutageStep<'p>, during: StepId) -> bool {
        let is_earlier = self.order.is_before(outage.step, during);
        if self.order.is_before(during, outage.step) || (is_earlier && !outage.stays) {
            return false;
        }
        let Some(made) = self.order.decisions([outage.step, during]) else { return false };
        if let Some(lane) = self.own_turn(outage.step, during) {
            return outage.stays && !self.returns_in(outage, lane);
        }
        !is_earlier || !self.has_returned(outage, &made, &|id| self.order.is_before(id, during))
    }

    /// Returns the lane of a step if another step is in another lane of the same `each`, and these lanes run one at a time
    /// in an order that only the run knows.
    fn own_turn(&self, step: StepId, other: StepId) -> Option<ScopeId> {
        let each = self.plan.common_scope(step, other)?;
        self.plan.lanes(each).filter(|lanes| lanes.is_sequence() && !lanes.keep_order())?;
        self.plan.around(self.plan.step(step).scope).take_while(|scope| *scope != each).last()
    }

    /// Returns whether the node of an outage certainly returns by one of the steps for which `counts` returns true.
    fn has_returned(
        &self,
        outage: &OutageStep<'p>,
        made: &[ConditionDecision],
        counts: &dyn Fn(StepId) -> bool,
    ) -> bool {
        let Some(returns) = self.returns.get(&(outage.node, outage.absence)) else { return false };
        // The next one in the text usually counts.
        let (earlier, later) = returns.split_at(returns.partition_point(|id| *id < outage.step));
        let counts = |id: &StepId| self.order.is_before(outage.step, *id) && counts(*id);
        let steps = || returns.iter().copied().filter(counts).collect();
        self.order.always(made, steps, &|made| {
            later.iter().chain(earlier).any(|id| self.order.runs(*id, made) == Some(true) && counts(id))
        })
    }

    /// Reports a drain whose pods have no place, because the playbook has cordoned all other nodes that can take pods.
    pub(super) fn judge_room(&self, checker: &mut LawChecker<'p>) {
        let facts = checker.facts;
        let with_work =
            |name: ClaimName| facts.ensured.iter().filter(move |fact| fact.name == name && !fact.is_done);
        let mut cordons: HashMap<&str, Vec<OutageStep<'p>>> = HashMap::new();
        for fact in with_work(ClaimName::Cordoned) {
            let cordon =
                OutageStep { step: fact.step, node: fact.of, stays: true, absence: LastingOutage::Cordoned };
            cordons.entry(fact.of).or_default().push(cordon);
        }
        if cordons.is_empty() {
            return;
        }

        let room = room(checker.inventory);
        for drain in with_work(ClaimName::Drained).filter(|fact| room.contains(fact.of)) {
            let others = room.iter().filter(|node| **node != drain.of);
            // `None` if one of the other workers can still take pods.
            let steps: Option<Vec<StepId>> =
                others.map(|node| self.lasting_cordon(cordons.get(node)?, drain.step)).collect();
            let Some(last) = steps.and_then(|steps| steps.into_iter().max()) else { continue };

            if checker.is_new(drain.step, Law::Budget) && !may_be_replaced(checker, drain.of, drain.step) {
                let text = format!("{} while all other workers are cordoned", checker.can_run(drain.step));
                let fix = "leave one worker uncordoned, so that evicted pods can be rescheduled";
                checker.report(Law::Budget, drain.step, &[last, drain.step], text, fix);
            }
        }
    }

    /// Returns the first of the cordons of a node that comes before a drain, and can last until it.
    fn lasting_cordon(&self, cordons: &[OutageStep<'p>], drain: StepId) -> Option<StepId> {
        for cordon in cordons {
            if self.order.is_before(cordon.step, drain) && self.can_last(cordon, drain) {
                return Some(cordon.step);
            }
        }
        None
    }

    /// Reports `each` blocks that can take more workers out of service than their batches allow.
    pub(super) fn judge_batches(&self, checker: &mut LawChecker<'_>) {
        let is_judged = |outage: &&OutageStep<'p>| !self.plan.step(outage.step).allows(Law::Budget);
        let outages: Vec<OutageStep<'p>> = self.workers.iter().filter(is_judged).copied().collect();
        if outages.is_empty() {
            return;
        }
        let counts = self.count(outages);
        for id in self.plan.scope_ids() {
            if let Some(lanes) = self.plan.lanes(id)
                && counts.of_each(lanes) > counts.allowed(lanes)
            {
                self.report_each(id, lanes, &counts, checker);
            }
        }
        self.judge_overlaps(&counts, checker);
        self.judge_without_batch(&counts, checker);
    }

    /// Reports workers that can be out of service at the same time although no `batch` allows it. The steps outside of an
    /// `each` can take one worker out of service at a time, and so can the steps of one lane.
    fn judge_without_batch(&self, counts: &OutageCounts<'p>, checker: &mut LawChecker<'_>) {
        let mut blocks: BTreeMap<Option<ScopeId>, Vec<OutageStep<'p>>> = BTreeMap::new();
        for outage in &counts.outages {
            let lane = self.plan.lane_of(self.plan.step(outage.step).scope);
            if lane.is_none_or(|lane| counts.mixed.contains(&lane)) {
                blocks.entry(lane).or_default().push(*outage);
            }
        }
        for block in blocks.values() {
            let fix = "run the steps one after the other; if both workers may be out of service together, use an `each` over them with a `batch`";
            self.judge_one_at_a_time(block, Law::Budget, fix, checker);
        }
    }

    /// Counts for each scope how many workers it can take out of service at the same time.
    fn count(&self, outages: Vec<OutageStep<'p>>) -> OutageCounts<'p> {
        let plan = self.plan;
        let mut counts =
            OutageCounts { outages, most: vec![0; plan.scopes.len()], ..OutageCounts::default() };

        // The workers that the steps directly in a scope take out of service.
        let mut direct: Vec<(ScopeId, &str)> = Vec::with_capacity(counts.outages.len());
        for outage in &counts.outages {
            let scope = plan.step(outage.step).scope;
            direct.push((scope, outage.node));

            // Note the lanes around it that take out another node than their own, or end before the node returns.
            let mut is_left = outage.stays;
            for lane in plan.around(scope) {
                let ScopeKind::Lane { of, is_node } = &plan.scope(lane).kind else { continue };
                if !is_node || of != outage.node {
                    counts.mixed.insert(lane);
                }
                is_left = is_left && !self.returns_in(outage, lane);
                if is_left {
                    counts.left.entry(lane).or_default().insert(outage.node);
                }
            }
        }

        // Each worker counts once in a scope.
        direct.sort_unstable();
        direct.dedup();
        let mut own = vec![0_usize; plan.scopes.len()];
        for (scope, _) in direct {
            own[scope.0 as usize] += 1;
        }

        // Count from the inside out: children come after their parent. `inner` has the workers that the children of each scope
        // take out of service at the same time.
        let mut inner = vec![0; plan.scopes.len()];
        for (i, scope) in plan.scopes.iter().enumerate().rev() {
            let id = ScopeId(i as u32);
            let own = own[i];
            let most = match &scope.kind {
                ScopeKind::Each(lanes) => counts.of_each(lanes),
                ScopeKind::Parallel => own + inner[i],
                // All outages of this lane are about its own node.
                ScopeKind::Lane { .. } if !counts.mixed.contains(&id) => own.max(inner[i]).min(1),
                ScopeKind::Playbook
                | ScopeKind::Stage(_)
                | ScopeKind::Lane { .. }
                | ScopeKind::Task(_)
                | ScopeKind::When(_) => own.max(inner[i]),
            };
            counts.most[i] = most;

            if let Some(parent) = scope.parent {
                let is_parallel = matches!(plan.scope(parent).kind, ScopeKind::Parallel);
                let outer = &mut inner[parent.0 as usize];
                *outer = if is_parallel { *outer + most } else { most.max(*outer) };
            }
        }
        counts
    }

    /// Returns whether the node of an outage certainly returns in a lane.
    fn returns_in(&self, outage: &OutageStep<'p>, lane: ScopeId) -> bool {
        let is_inside = |id: StepId| self.plan.is_in(self.plan.step(id).scope, lane);
        let made = self.order.decisions([outage.step]);
        made.is_none_or(|made| self.has_returned(outage, &made, &is_inside))
    }

    /// Reports an `each` that can take more workers out of service than its batches allow, with an example.
    fn report_each(
        &self,
        id: ScopeId,
        lanes: &Lanes,
        counts: &OutageCounts<'p>,
        checker: &mut LawChecker<'_>,
    ) {
        let most = counts.of_each(lanes);
        let allowed = counts.allowed(lanes);
        let leaves_workers_out = lanes.lanes.iter().any(|lane| counts.left.contains_key(lane));

        // The example has one step for each worker, and one worker more than is allowed.
        let mut nodes = HashSet::new();
        let mut steps: Vec<StepId> = Vec::new();
        for outage in &counts.outages {
            let can_be_cause = outage.stays || !leaves_workers_out;
            let is_cause = can_be_cause && self.plan.is_in(self.plan.step(outage.step).scope, id);
            if is_cause && nodes.insert(outage.node) {
                steps.push(outage.step);
            }
            if steps.len() > allowed {
                break;
            }
        }
        let Some(first) = steps.first().copied() else { return };
        if !checker.is_new(first, Law::Budget) {
            return;
        }

        let mut schedule = checker.schedule(&steps[..steps.len().min(MOST_LINES)]);
        schedule.extend(and_more(steps.len(), MOST_LINES));
        let fix = if leaves_workers_out {
            "add `uncordon` after each worker's last step, in the `each` that drains it; for a worker that \
             leaves the cluster, add `delete node` from `std/replace` instead"
        } else {
            "use a smaller `batch`: nested `each` blocks multiply it"
        };
        let text =
            format!("{most} workers can be out of service at the same time, but `batch` allows {allowed}");
        checker.add(Violation { law: Law::Budget, step: first, text, schedule, fix: fix.to_string() });
    }

    /// Returns the innermost `each` that contains the step of an outage.
    fn each_around(&self, outage: &OutageStep<'_>) -> Option<(ScopeId, &'p Lanes)> {
        self.plan.around(self.plan.step(outage.step).scope).find_map(|id| Some((id, self.plan.lanes(id)?)))
    }

    /// Reports two `each` blocks that can take the same worker out of service. Their batches then do not limit how many
    /// of these workers are out of service.
    fn judge_overlaps(&self, counts: &OutageCounts<'p>, checker: &mut LawChecker<'_>) {
        // A single block cannot overlap with another one.
        let mut around =
            counts.outages.iter().filter_map(|outage| self.each_around(outage)).map(|(each, _)| each);
        let first = around.next();
        if around.all(|each| Some(each) == first) {
            return;
        }

        // For each worker, the blocks that take it out of service, each with its first such step.
        let mut blocks: HashMap<&str, Vec<(ScopeId, StepId)>> = HashMap::new();
        for outage in &counts.outages {
            let Some((each, lanes)) = self.each_around(outage) else { continue };
            let known = blocks.entry(outage.node).or_default();
            if known.iter().any(|(other, _)| *other == each) {
                continue;
            }

            // Compare this block with the earlier ones of the same worker.
            for (other, step) in known.iter().copied() {
                let Some(other_lanes) = self.plan.lanes(other) else { continue };
                let is_ordered =
                    self.order.is_before(step, outage.step) || self.order.is_before(outage.step, step);
                if is_ordered || !checker.is_new(outage.step, Law::Budget) {
                    continue;
                }
                let can_both_run = self.order.decisions([step, outage.step]).is_some();
                let is_nested = self.plan.is_in(each, other) || self.plan.is_in(other, each);
                // An overlap matters only if one of the blocks has more workers than fit into one batch.
                let exceeds_batch = || counts.has_more(lanes) || counts.has_more(other_lanes);
                if !can_both_run || is_nested || !exceeds_batch() {
                    continue;
                }

                checker.has_overlap = true;
                let node = outage.node;
                let text = format!("two `each` blocks can change {node} and other workers at the same time");
                let fix = "give the blocks different nodes, or make one wait for the other, so that `batch` limits both";
                checker.report(Law::Budget, outage.step, &[step, outage.step], text, fix);
            }
            known.push((each, outage.step));
        }
    }
}

impl OutageCounts<'_> {
    /// Returns how many workers the lanes of an `each` can take out of service at the same time.
    fn of_each(&self, lanes: &Lanes) -> usize {
        let lane = |lane: &ScopeId| {
            let left = self.left.get(lane).map_or(0, HashSet::len);
            (self.most[lane.0 as usize].max(left), left)
        };
        let outages: Vec<(usize, usize)> =
            lanes.lanes.iter().map(lane).filter(|(most, _)| *most > 0).collect();
        let left: usize = outages.iter().map(|(_, left)| left).sum();
        // The workers of open lanes are out of service as well. The last lane is open until its own worker is out.
        let last_stays = outages.last().is_some_and(|(_, left)| *left > 0);
        let mut open: Vec<usize> = outages.iter().map(|(most, left)| most - left).collect();
        open.sort_unstable_by(|a, b| b.cmp(a));
        left + open.iter().take(lanes.largest_batch() - usize::from(last_stays)).sum::<usize>()
    }

    /// Returns how many workers the batches of an `each` allow. If its lanes run one after the other, the blocks in
    /// them decide this.
    fn allowed(&self, lanes: &Lanes) -> usize {
        let most = lanes.lanes.iter().map(|lane| self.most[lane.0 as usize]).max();
        if lanes.is_sequence() { most.unwrap_or(0).max(1) } else { lanes.largest_batch() }
    }

    /// Returns whether more lanes take workers out of service than one batch has.
    fn has_more(&self, lanes: &Lanes) -> bool {
        lanes.lanes.iter().filter(|lane| self.most[lane.0 as usize] > 0).count() > lanes.largest_batch()
    }
}
