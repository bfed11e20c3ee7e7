//! The names and descriptions of the sets of nodes that every inventory has.

use crate::program::BuiltInNodeSet;

impl BuiltInNodeSet {
    /// All sets, in the order of the reference.
    pub(crate) const ALL: [BuiltInNodeSet; 4] =
        [BuiltInNodeSet::Nodes, BuiltInNodeSet::ControlPlane, BuiltInNodeSet::Workers, BuiltInNodeSet::Etcd];

    /// Returns the set with this name.
    pub(crate) fn named(name: &str) -> Option<BuiltInNodeSet> {
        BuiltInNodeSet::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Returns the name, as in a playbook.
    pub fn name(self) -> &'static str {
        match self {
            BuiltInNodeSet::Nodes => "nodes",
            BuiltInNodeSet::ControlPlane => "control_plane",
            BuiltInNodeSet::Workers => "workers",
            BuiltInNodeSet::Etcd => "etcd",
        }
    }

    /// Returns the description.
    pub(crate) fn doc(self) -> &'static str {
        match self {
            BuiltInNodeSet::Nodes => "all nodes",
            BuiltInNodeSet::ControlPlane => "nodes with an API server",
            BuiltInNodeSet::Workers => "nodes without an API server",
            BuiltInNodeSet::Etcd => "nodes with an etcd member",
        }
    }
}
