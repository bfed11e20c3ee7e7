//! The forecast keeps its objects in lists, and refers to them by their places. Each kind of place has its own type, so that the
//! compiler refuses a node where a pod is meant.

/// The place of a workload in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct AppId(pub(super) usize);

/// The place of a disruption budget in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct BudgetId(pub(super) usize);

/// The place of a drain in the order in which the drains have begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct DrainId(pub(super) usize);

/// The place of a node in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct NodeId(pub(super) usize);

/// The place of a pod in the cluster. The pod that replaces it has the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct PodId(pub(super) usize);

/// Lets one of these types be the index of a list.
macro_rules! index {
    ($list:ty, $id:ty => $item:ty) => {
        impl std::ops::Index<$id> for $list {
            type Output = $item;

            fn index(&self, id: $id) -> &$item {
                &self[id.0]
            }
        }

        impl std::ops::IndexMut<$id> for $list {
            fn index_mut(&mut self, id: $id) -> &mut $item {
                &mut self[id.0]
            }
        }
    };
}
pub(super) use index;
