//! The names and descriptions of the sets of nodes that every inventory has.

use crate::program::Set;

impl Set {
    /// All sets, in the order of the reference.
    pub(crate) const ALL: [Set; 4] = [Set::Nodes, Set::ControlPlane, Set::Workers, Set::Etcd];

    /// Returns the set with this name.
    pub(crate) fn named(name: &str) -> Option<Set> {
        Set::ALL.into_iter().find(|known| known.name() == name)
    }

    /// Returns the name, as in a playbook.
    pub fn name(self) -> &'static str {
        match self {
            Set::Nodes => "nodes",
            Set::ControlPlane => "control_plane",
            Set::Workers => "workers",
            Set::Etcd => "etcd",
        }
    }

    /// Returns the description.
    pub(crate) fn doc(self) -> &'static str {
        match self {
            Set::Nodes => "all nodes",
            Set::ControlPlane => "nodes with an API server",
            Set::Workers => "nodes without an API server",
            Set::Etcd => "nodes with an etcd member",
        }
    }
}
