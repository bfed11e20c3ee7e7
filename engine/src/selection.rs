//! The names that `--only` and `--without` accept: nodes, pools and `control-plane`.

use std::collections::BTreeSet;

use indexmap::IndexSet;

use crate::inventory::{Inventory, Node};

/// The name that selects all control plane nodes.
pub const CONTROL_PLANE: &str = "control-plane";

/// The pool of the workers without a pool label. If no such pool exists, the name selects all workers.
pub const WORKERS: &str = "workers";

impl Node {
    /// Returns the names that select this node together with others.
    pub fn selectors(&self) -> BTreeSet<String> {
        let mut names = vec![self.labeled_pool(), self.group()];
        if self.control_plane {
            names.push(CONTROL_PLANE);
        } else if self.outside_cluster {
            names.push("etcd");
        } else {
            names.push(self.pool_name());
        }
        names.into_iter().filter(|name| !name.is_empty()).map(String::from).collect()
    }
}

impl Inventory {
    /// Returns whether the cluster has this node, which may be excluded.
    pub fn has_node(&self, name: &str) -> bool {
        self.nodes.contains_key(name) || self.excluded.iter().any(|excluded| excluded == name)
    }

    /// Replaces each pool with its nodes. A node wins over a pool with the same name, and an unknown name stays.
    pub fn select(&self, names: &[String]) -> Vec<String> {
        let mut selected = IndexSet::new();
        for name in names {
            let members = if self.has_node(name) { Vec::new() } else { self.members(name) };
            if members.is_empty() {
                selected.insert(name);
            }
            selected.extend(members);
        }
        selected.into_iter().cloned().collect()
    }

    /// Returns the nodes of a pool, including the excluded ones.
    fn members(&self, pool: &str) -> Vec<&String> {
        // Playbooks spell it with an underscore.
        let pool = if pool == "control_plane" { CONTROL_PLANE } else { pool };

        let mut members = Vec::new();
        for node in self.nodes.values() {
            if node.selectors().contains(pool) {
                members.push(&node.name);
            }
        }
        for name in &self.excluded {
            if self.excluded_selectors.get(name).is_some_and(|selectors| selectors.contains(pool)) {
                members.push(name);
            }
        }

        if members.is_empty() && pool == WORKERS {
            members.extend(self.nodes.values().filter(|node| node.is_worker()).map(|node| &node.name));
            members.extend(&self.excluded);
        }
        members
    }
}
