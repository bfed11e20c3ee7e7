//! An Ansible inventory: its groups, and the variables of each host.
//! Source: <https://docs.ansible.com/ansible/latest/inventory_guide/intro_inventory.html>

use std::collections::{HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};
use serde_json::Value as Json;

use super::pattern::MatchedHosts;
use super::variables::{Variables, text};

/// The group that has all hosts.
pub(super) const ALL: &str = "all";

/// The group of the hosts that have no other group than [`ALL`].
pub(super) const UNGROUPED: &str = "ungrouped";

/// An entry of an inventory file, in any format.
pub(super) enum InventoryEntry {
    Group(String),
    Child {
        group: String,
        child: String,
    },
    Variable {
        group: String,
        name: String,
        value: Json,
    },
    Hosts {
        group: String,
        hosts: MatchedHosts,
        variables: Variables,
    },
    /// A warning about a part without a meaning.
    Skipped(String),
}

/// A parsed inventory.
pub(super) struct AnsibleInventory {
    pub(super) hosts: IndexMap<String, InventoryHost>,
    pub(super) groups: IndexMap<String, HostGroup>,
    /// Warnings about settings that kup has not used.
    pub(super) notes: IndexSet<String>,
    /// Warnings about files and keys that kup has skipped. Hosts can be missing because of them.
    pub(super) skipped: Vec<String>,
}

/// A host, with its own variables and the groups that name it.
#[derive(Default)]
pub(super) struct InventoryHost {
    pub(super) variables: Variables,
    groups: IndexSet<String>,
}

/// A group of hosts.
#[derive(Default)]
pub(super) struct HostGroup {
    parents: IndexSet<String>,
    /// The length of the longest way from `all` to this group.
    depth: usize,
    /// The variables in the inventory itself.
    variables: Variables,
    /// The variables in the folder `group_vars`. They override those of all groups in the inventory.
    pub(super) from_files: Variables,
}

impl AnsibleInventory {
    /// Creates an inventory without hosts.
    pub(super) fn new() -> AnsibleInventory {
        let groups = [ALL, UNGROUPED].map(|name| (name.to_string(), HostGroup::default())).into();
        AnsibleInventory { hosts: IndexMap::new(), groups, notes: IndexSet::new(), skipped: Vec::new() }
    }

    /// Adds the entries of a file.
    pub(super) fn add(&mut self, entries: Vec<InventoryEntry>) {
        for entry in entries {
            match entry {
                InventoryEntry::Group(name) => _ = self.group(name),
                InventoryEntry::Child { group, child } => _ = self.group(child).parents.insert(group),
                InventoryEntry::Variable { group, name, value } => {
                    _ = self.group(group).variables.insert(name, value)
                }
                InventoryEntry::Hosts { group, hosts, variables } => {
                    for name in &hosts.names {
                        self.add_host(&group, name, hosts.port.as_deref(), &variables);
                    }
                }
                InventoryEntry::Skipped(why) => self.skipped.push(why),
            }
        }
    }

    /// Returns a group, which is created if necessary.
    fn group(&mut self, name: String) -> &mut HostGroup {
        self.groups.entry(name).or_default()
    }

    fn add_host(&mut self, group: &str, name: &str, port: Option<&str>, variables: &Variables) {
        const PORT: &str = "ansible_port";
        let is_new = !self.hosts.contains_key(name);
        let host = self.hosts.entry(name.to_string()).or_default();

        for (key, value) in variables {
            let before = host.variables.insert(key.clone(), value.clone());
            if key.starts_with("ansible_") && before.is_some_and(|before| text(&before) != text(value)) {
                self.notes.insert(format!("{name} sets `{key}` twice; as in Ansible, the last value wins"));
            }
        }

        if let Some(port) = port {
            if is_new {
                host.variables.entry(PORT).or_insert(port.into());
            } else if host.variables.get(PORT).and_then(text).as_deref() != Some(port) {
                let rule = "as in Ansible, only a host's first entry sets its port";
                self.notes.insert(format!("the port in `{name}:{port}` is ignored; {rule}"));
            }
        }

        if ![ALL, UNGROUPED].contains(&group) {
            host.groups.insert(group.to_string());
        }
    }

    /// Adds the group that Kubespray creates during its run, and for which it keeps most variables. The group gets hosts and
    /// no inner groups, because their depth decides which variables count.
    pub(super) fn add_kubespray_group(&mut self) {
        const CLUSTER: &str = "k8s_cluster";
        if !self.groups.contains_key(CLUSTER) {
            self.group(CLUSTER.into());
            for index in 0..self.hosts.len() {
                let groups = self.groups_of(&self.hosts[index]);
                if ["kube_control_plane", "kube_node", "calico_rr"].iter().any(|name| groups.contains(name)) {
                    self.hosts[index].groups.insert(CLUSTER.into());
                }
            }
        }
    }

    /// Finds the order of the groups after the last file. Fails if a group contains itself.
    pub(super) fn order_groups(&mut self) -> Result<(), String> {
        let depths = self.depths()?;
        for (group, depth) in self.groups.values_mut().zip(depths) {
            group.depth = depth;
        }
        Ok(())
    }

    /// Returns the depth of each group. It uses no recursion, so that the nesting needs no limit.
    fn depths(&self) -> Result<Vec<usize>, String> {
        let mut depths: HashMap<&String, usize> = HashMap::new();
        let mut waiting = HashSet::new();
        let mut stack = Vec::from_iter(self.groups.keys());

        // A group stays on the stack until its parents have a depth. If it must wait twice, it is its own ancestor.
        while let Some(&name) = stack.last() {
            let parents = &self.groups[name].parents;
            let unknown = Vec::from_iter(parents.iter().filter(|parent| !depths.contains_key(parent)));
            if unknown.is_empty() {
                let depth = parents.iter().map(|parent| depths[parent] + 1).max();
                depths.insert(name, depth.unwrap_or(usize::from(name != ALL)));
                stack.pop();
            } else if waiting.insert(name) {
                stack.extend(unknown);
            } else {
                return Err(format!("the group `{name}` contains itself"));
            }
        }
        Ok(self.groups.keys().map(|name| depths[name]).collect())
    }

    /// Returns the groups of a host, in the order in which their variables override each other: `all`, then the outer ones.
    pub(super) fn groups_of<'i>(&'i self, host: &'i InventoryHost) -> Vec<&'i str> {
        let mut names: IndexSet<&str> = host.groups.iter().map(String::as_str).chain([ALL]).collect();
        if host.groups.is_empty() {
            names.insert(UNGROUPED);
        }

        // The set grows while it is read, until it has all ancestors.
        let mut sorted = Vec::new();
        while let Some(&name) = names.get_index(sorted.len()) {
            let group = &self.groups[name];
            names.extend(group.parents.iter().map(String::as_str));
            let priority = group.variables.get("ansible_group_priority").and_then(text);
            let priority = priority.and_then(|text| text.parse::<i64>().ok()).unwrap_or(1);
            sorted.push((group.depth, priority, name));
        }

        sorted.sort();
        sorted.into_iter().map(|(.., name)| name).collect()
    }

    /// Returns all variables of a host with these groups.
    pub(super) fn variables(&self, host: &str, groups: &[&str]) -> Variables {
        let groups = || groups.iter().filter_map(|name| self.groups.get(*name));
        let sources = groups().map(|group| &group.variables).chain(groups().map(|group| &group.from_files));
        let mut all: Variables =
            sources.chain([&self.hosts[host].variables]).flat_map(Variables::clone).collect();
        all.insert("inventory_hostname".into(), host.into());
        all.insert("inventory_hostname_short".into(), host.split('.').next().into());
        all
    }
}
