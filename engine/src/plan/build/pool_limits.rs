//! Gives an `each` the limits for its pools, and those that follow from attachments.

use std::collections::HashSet;

use dsl::law::Law;
use dsl::value::BatchSize;
use indexmap::IndexMap;

use super::PlanDraft;
use super::policies::Policies;
use crate::plan::batches::{batch_of_pool, most_of_pool, takes_pods};
use crate::plan::{Gate, LaneGroup, LanePool, Lanes, ScopeId, ScopeKind};

/// The lanes of an `each` to which attachments give their own pace.
#[derive(Default)]
pub(super) struct OwnPace {
    /// The lanes with their own batch, with the index of the attachment and the batch as it is written.
    batches: Vec<(usize, Vec<BatchSize>, Vec<ScopeId>)>,
    /// The lanes that an attachment to the canary matches, by its index.
    canaries: IndexMap<usize, Vec<ScopeId>>,
}

impl OwnPace {
    pub(super) fn add_batch(&mut self, lane: ScopeId, attachment: usize, sizes: Vec<BatchSize>) {
        match self.batches.iter_mut().find(|(of, known, _)| *of == attachment && *known == sizes) {
            Some((.., lanes)) => lanes.push(lane),
            None => self.batches.push((attachment, sizes, vec![lane])),
        }
    }

    pub(super) fn add_canary(&mut self, lane: ScopeId, attachment: usize) {
        self.canaries.entry(attachment).or_default().push(lane);
    }
}

impl<'p> PlanDraft<'p> {
    /// Gives an `each` its limits. `batch` is its batch as it was written, and `barriers` are the places of the lanes that no later
    /// lane may pass.
    pub(super) fn limit_order(
        &mut self,
        id: ScopeId,
        batch: &[BatchSize],
        barriers: &[usize],
        own: OwnPace,
        policies: &Policies<'p>,
    ) {
        let Some(mut each) = self.plan.lanes(id).cloned() else { return };

        // Lanes to which an attachment gives their own batch form a group.
        let mut with_own_batch = Vec::new();
        for (_, sizes, lanes) in own.batches {
            let batches = sizes.iter().map(|size| size.of(lanes.len()).min(lanes.len())).collect();
            with_own_batch.push(LaneGroup::new(lanes, batches));
        }

        // If such a batch is larger than that of the `each`, the latter grows. The other lanes keep the old size as a
        // group.
        let mut groups = with_own_batch.clone();
        groups.extend(make_room(&each.lanes, &mut each.batches, &with_own_batch, usize::MAX));

        // Limit each pool too. In a cluster with one pool, the law `budget` keeps a worker in service.
        if self.cluster.pool_sizes.len() > 1 && !policies.allow(Law::Budget) {
            let mut pools = self.pools(&each, batch).unwrap_or_default();
            for pool in &mut pools {
                let most = most_of_pool(self.pool_size(&pool.name, &pool.lanes));
                groups.extend(make_room(&pool.lanes, &mut pool.batches, &with_own_batch, most));
            }
            if pools.iter().any(|pool| pool.limits(&each)) {
                each.pools.all = pools;
            }
        }

        if !policies.allow(Law::Budget) {
            groups.extend(self.reduced_pools(&each));
        }

        // An attachment to the canary that matches only some lanes gets its own canary: one of them goes first.
        for (attachment, lanes) in
            own.canaries.into_iter().filter(|(_, lanes)| lanes.len() < each.lanes.len())
        {
            groups.push(LaneGroup { batches: vec![1, lanes.len()], lanes, canary_of: Some(attachment) });
        }

        each.pools.groups = groups;
        each.pools.barriers = barriers.iter().map(|at| each.lanes[*at]).collect();
        each.pools.has_own_windows = self.has_own_windows(&each);
        self.plan.scopes[id.0 as usize].kind = ScopeKind::Each(each);
    }

    /// Returns the pools of an `each`, or `None` if one of its lanes is not that of a node.
    fn pools(&self, each: &Lanes, batch: &[BatchSize]) -> Option<Vec<LanePool>> {
        let mut by_name: IndexMap<String, Vec<ScopeId>> = IndexMap::new();
        for lane in &each.lanes {
            let node = self.cluster.inventory.nodes.get(self.plan.node_of(*lane)?)?;
            by_name.entry(node.batch_pool()).or_default().push(*lane);
        }
        let pool = |(name, lanes): (String, Vec<ScopeId>)| {
            let nodes = self.pool_size(&name, &lanes);
            let batches = batch.iter().map(|size| batch_of_pool(*size, nodes)).collect();
            LanePool { name, lanes, batches }
        };
        Some(by_name.into_iter().map(pool).collect())
    }

    /// Returns a limit for each pool in which a batch could take all workers that are not already out of service.
    fn reduced_pools(&self, each: &Lanes) -> Vec<LaneGroup> {
        let mut serving: IndexMap<String, Vec<ScopeId>> = IndexMap::new();
        for lane in &each.lanes {
            let node = self.plan.node_of(*lane).and_then(|name| self.cluster.inventory.nodes.get(name));
            if let Some(node) = node.filter(|node| takes_pods(node)) {
                serving.entry(node.batch_pool()).or_default().push(*lane);
            }
        }

        let mut groups = Vec::new();
        for (name, lanes) in serving {
            let in_service = self.cluster.in_service[&name];
            let most = most_of_pool(in_service);
            let pool = each.pools.all.iter().find(|pool| pool.name == name);
            let batches = pool.map_or(&each.batches, |pool| &pool.batches);
            let can_take_all = lanes.len() > most && batches.iter().any(|size| *size > most);
            if can_take_all && in_service < self.pool_size(&name, &lanes) {
                groups.push(LaneGroup::new(lanes, vec![most]));
            }
        }
        groups
    }

    fn pool_size(&self, name: &str, lanes: &[ScopeId]) -> usize {
        self.cluster.pool_sizes.get(name).copied().unwrap_or(lanes.len())
    }

    /// Returns whether the lanes have different windows, and may pass each other. Servers keep their order, and so do lanes that
    /// a task sorts.
    fn has_own_windows(&self, each: &Lanes) -> bool {
        let plan = &self.plan;
        let is_worker = |lane: &ScopeId| {
            let node = plan.node_of(*lane).and_then(|name| self.cluster.inventory.nodes.get(name));
            node.is_some_and(|node| node.is_worker() && !node.etcd)
        };
        let windows: HashSet<Option<&String>> =
            each.lanes.iter().map(|lane| plan.window_at(Gate::Scope(*lane))).collect();
        windows.len() > 1 && each.questions.is_empty() && each.lanes.iter().all(is_worker)
    }
}

/// Enlarges the batches of some lanes, up to `most`, where an attachment sets a larger batch. Returns the
/// group in which the others keep the old sizes.
fn make_room(lanes: &[ScopeId], batches: &mut [usize], own: &[LaneGroup], most: usize) -> Option<LaneGroup> {
    let contains = |group: &LaneGroup, lane: &ScopeId| group.lanes.binary_search(lane).is_ok();
    let inside = own.iter().filter(|group| lanes.iter().any(|lane| contains(group, lane)));
    let largest = inside.flat_map(|group| group.batches.iter().copied()).max()?.min(most);
    if batches.iter().all(|size| *size >= largest) {
        return None;
    }

    let others = lanes.iter().copied().filter(|lane| !own.iter().any(|group| contains(group, lane)));
    let others = LaneGroup::new(others.collect(), batches.to_vec());
    for size in batches {
        *size = largest.max(*size);
    }
    (!others.lanes.is_empty()).then_some(others)
}
