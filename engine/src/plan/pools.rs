//! Limits a batch inside each pool of workers. 10% of a cluster can be all of its nodes with GPUs, and their pods have no other node.

use std::collections::HashMap;

use dsl::value::BatchSize;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::build::Draft;
use super::{Lanes, ScopeId};
use crate::inventory::Inventory;

/// The limits of an `each` for its pools, and for the order of its lanes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Pools {
    /// The pools. Each lane is in exactly one. Empty if the batch of the whole `each` is the only limit.
    pub all: Vec<Pool>,
    /// The lanes that `order by` puts after all earlier ones. Between two of them, a lane can pass others that have to wait.
    pub barriers: Vec<ScopeId>,
}

/// The lanes of an `each` whose nodes are in the same pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Pool {
    /// The name, for display.
    pub name: String,
    /// The lanes, in order.
    pub lanes: Vec<ScopeId>,
    /// How many of them may be open at once, for each of [`Lanes::batches`].
    pub batches: Vec<usize>,
}

impl Pools {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty() && self.barriers.is_empty()
    }
}

impl Pool {
    /// Returns whether the pool allows fewer lanes than the whole `each`.
    pub fn limits(&self, each: &Lanes) -> bool {
        self.batches.iter().zip(&each.batches).any(|(own, whole)| *own < self.lanes.len().min(*whole))
    }
}

/// Returns the number of workers in each pool of the cluster.
pub(super) fn sizes(inventory: &Inventory) -> HashMap<String, usize> {
    let mut sizes = HashMap::new();
    for node in inventory.nodes.values().filter(|node| node.is_worker()) {
        *sizes.entry(node.batch_pool()).or_default() += 1;
    }
    sizes
}

impl Draft<'_> {
    /// Returns the pools of an `each`, or `None` if none of them limits it. `batch` is the batch as it was written.
    pub(super) fn pools(&self, each: ScopeId, batch: &[BatchSize]) -> Option<Vec<Pool>> {
        let each = self.plan.lanes(each)?;
        let mut by_name: IndexMap<String, Vec<ScopeId>> = IndexMap::new();
        for lane in &each.lanes {
            let node = self.cluster.inventory.nodes.get(self.plan.node_of(*lane)?)?;
            by_name.entry(node.batch_pool()).or_default().push(*lane);
        }
        let pool = |(name, lanes): (String, Vec<ScopeId>)| {
            let nodes = self.cluster.pool_sizes.get(&name).copied().unwrap_or(lanes.len());
            let batches = batch.iter().map(|size| size.of(nodes).min(nodes - 1).max(1)).collect();
            Pool { name, lanes, batches }
        };
        let pools: Vec<Pool> = by_name.into_iter().map(pool).collect();
        pools.iter().any(|pool| pool.limits(each)).then_some(pools)
    }
}
