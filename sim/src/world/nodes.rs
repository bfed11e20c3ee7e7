//! The list of all hosts, which remembers which of them can have changed.

use std::ops::{Deref, DerefMut};

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;

use super::node::Node;

type ByName = IndexMap<String, Node, FxBuildHasher>;

/// The nodes by name. They remember which of them can have changed, because a comparison of thousands of nodes after each change
/// takes too long.
#[derive(Default)]
pub struct Nodes {
    nodes: ByName,
    /// How often code has got access to change a node.
    accesses: u64,
    /// The number of the last such access to each node, by its index.
    last: Vec<u64>,
    /// The number of the last such access to all nodes.
    last_of_all: u64,
}

impl Nodes {
    /// Returns a node to change it.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Node> {
        let index = self.nodes.get_index_of(name)?;
        Some(self.at_mut(index))
    }

    /// Returns the node at an index to change it. The index must exist.
    pub(crate) fn at_mut(&mut self, index: usize) -> &mut Node {
        if self.last.len() <= index {
            self.last.resize(index + 1, 0);
        }
        self.accesses += 1;
        self.last[index] = self.accesses;
        &mut self.nodes[index]
    }

    /// Returns the number of accesses so far, for a later [`Nodes::changed_since`].
    pub(crate) fn accesses(&self) -> u64 {
        self.accesses
    }

    /// Returns the nodes that can have changed after an access, with their indexes.
    pub(crate) fn changed_since(&self, access: u64) -> impl Iterator<Item = (usize, &Node)> {
        let last = move |index: usize| self.last.get(index).copied().unwrap_or(0).max(self.last_of_all);
        self.nodes.values().enumerate().filter(move |(index, _)| last(*index) > access)
    }
}

impl Deref for Nodes {
    type Target = ByName;

    fn deref(&self) -> &ByName {
        &self.nodes
    }
}

/// This can change every node.
impl DerefMut for Nodes {
    fn deref_mut(&mut self) -> &mut ByName {
        self.accesses += 1;
        self.last_of_all = self.accesses;
        &mut self.nodes
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::node::install::MachineRole;
    use crate::shape::PackageManager;

    #[test]
    fn nodes_remember_which_of_them_can_have_changed() {
        let mut nodes = Nodes::default();
        for (index, name) in ["w1", "w2", "w3"].into_iter().enumerate() {
            let node = Node::new(
                name,
                index,
                MachineRole::Worker,
                PackageManager::Apt,
                "v1.33.4",
                7,
                Default::default(),
            );
            nodes.insert(name.to_string(), node);
        }
        let changed = |nodes: &Nodes, access| {
            nodes.changed_since(access).map(|(index, node)| (index, node.name.clone())).collect::<Vec<_>>()
        };
        let start = nodes.accesses();
        assert_eq!((changed(&nodes, 0).len(), changed(&nodes, start).len()), (3, 0));
        assert!(nodes.get("w1").is_some() && nodes.get_mut("w2").is_some());
        assert_eq!(changed(&nodes, start), [(1, "w2".to_string())]);
        nodes.at_mut(2).up = false;
        assert_eq!(changed(&nodes, start), [(1, "w2".to_string()), (2, "w3".to_string())]);
        let later = nodes.accesses();
        nodes["w3"].up = false;
        assert_eq!(changed(&nodes, later).len(), 3);
    }
}
