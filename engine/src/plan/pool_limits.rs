//! Limits a batch inside each pool of workers. 10% of a cluster can be all of its nodes with GPUs, and their pods have no other node.
//! Attachments can give some nodes their own batch, their own canary and their own window.

use std::collections::HashMap;

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::batches::size_after;
use super::{Gate, Lanes, Plan, ScopeId};

/// The limits of an `each` for its pools, and for the order of its lanes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PoolLimits {
    /// The pools. Each lane is in exactly one. Empty if the batch of the whole `each` is the only limit.
    pub all: Vec<LanePool>,
    /// The lanes that `order by` puts after all earlier ones. Between two of them, a lane can pass others that have to wait.
    pub barriers: Vec<ScopeId>,
    /// Further limits, from attachments and from nodes that are already out of service. A lane can be in several groups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<LaneGroup>,
    /// Whether the lanes have different windows, and pass those whose window is closed. Only the run then knows their order.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_own_windows: bool,
}

/// Some lanes of an `each` that have their own batch.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LaneGroup {
    /// The lanes, in order.
    pub lanes: Vec<ScopeId>,
    /// How many of them may be open at once. The next size applies when so many lanes of the group have succeeded.
    pub batches: Vec<usize>,
    /// The index of an attachment to the canary that matches only these lanes. Their first one is its canary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub canary_of: Option<usize>,
}

impl LaneGroup {
    pub(super) fn new(lanes: Vec<ScopeId>, batches: Vec<usize>) -> LaneGroup {
        LaneGroup { lanes, batches, canary_of: None }
    }

    /// Returns how many lanes may be open at once after some have succeeded.
    pub(crate) fn batch_after(&self, succeeded: usize) -> usize {
        self.batches.get(size_after(&self.batches, succeeded)).copied().unwrap_or(1)
    }
}

/// The limits of a lane. Lanes with the same limits wait in the same queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct LaneLimits {
    /// The index in [`PoolLimits::all`].
    pub(crate) pool: Option<usize>,
    /// The indexes in [`PoolLimits::groups`].
    pub(crate) groups: Vec<usize>,
    /// The window, if the lanes have different ones.
    window: Option<String>,
}

impl Plan {
    /// Returns the lanes of an `each` by their limits.
    pub(crate) fn lanes_by_limits(&self, each: &Lanes) -> IndexMap<LaneLimits, Vec<ScopeId>> {
        let PoolLimits { all, groups, has_own_windows, .. } = &each.pools;
        let mut pools = HashMap::new();
        for (index, pool) in all.iter().enumerate() {
            pools.extend(pool.lanes.iter().map(|lane| (*lane, index)));
        }

        let mut lanes: IndexMap<LaneLimits, Vec<ScopeId>> = IndexMap::new();
        for lane in &each.lanes {
            let limits = LaneLimits {
                pool: pools.get(lane).copied(),
                groups: (0..groups.len())
                    .filter(|at| groups[*at].lanes.binary_search(lane).is_ok())
                    .collect(),
                window: if *has_own_windows { self.window_at(Gate::Scope(*lane)).cloned() } else { None },
            };
            lanes.entry(limits).or_default().push(*lane);
        }
        lanes
    }
}

/// The lanes of an `each` whose nodes are in the same pool.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LanePool {
    /// The name, for display.
    pub name: String,
    /// The lanes, in order.
    pub lanes: Vec<ScopeId>,
    /// How many of them may be open at once, for each of [`Lanes::batches`].
    pub batches: Vec<usize>,
}

impl PoolLimits {
    pub(super) fn is_empty(&self) -> bool {
        *self == PoolLimits::default()
    }
}

impl LanePool {
    /// Returns whether the pool allows fewer lanes than the whole `each`.
    pub fn limits(&self, each: &Lanes) -> bool {
        self.batches.iter().zip(&each.batches).any(|(own, whole)| *own < self.lanes.len().min(*whole))
    }
}
