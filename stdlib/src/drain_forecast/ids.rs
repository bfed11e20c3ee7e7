//! The places of the forecast's objects in their lists.

pub(super) use crate::scheduling::ids::{NodeId, PodId, WorkloadIndex, index};

/// The place of a disruption budget in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct BudgetId(pub(super) usize);

/// The place of a drain in the order in which the drains have begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct DrainId(pub(super) usize);
