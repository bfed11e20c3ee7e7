//! The models of a cluster keep their objects in lists, and refer to them by their places. Each kind of place has its own type, so
//! that the compiler refuses a node where a pod is meant.

/// The place of a workload in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct WorkloadIndex(pub(crate) usize);

/// The place of a node in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct NodeId(pub(crate) usize);

/// The place of a pod in the cluster. The pod that replaces it has the same one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct PodId(pub(crate) usize);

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
pub(crate) use index;
