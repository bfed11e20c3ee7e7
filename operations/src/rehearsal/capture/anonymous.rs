//! Replaces the names in a shape, so that it can be given to strangers.

use std::collections::HashMap;

use sim::Shape;

/// The namespaces that all clusters have.
const NAMESPACES: [&str; 2] = ["default", "kube-system"];

/// The domains of taints that many clusters have.
const DOMAINS: [&str; 2] = ["nvidia.com/", "amd.com/"];

/// The replacements of names, by pattern. A `#` in the pattern becomes a number.
#[derive(Default)]
struct NameReplacements(HashMap<&'static str, HashMap<String, String>>);

impl NameReplacements {
    /// Replaces a name. The same name always gets the same replacement.
    fn replace(&mut self, pattern: &'static str, name: &mut String) {
        if NAMESPACES.contains(&name.as_str()) || DOMAINS.iter().any(|domain| name.starts_with(domain)) {
            return;
        }
        let known = self.0.entry(pattern).or_default();
        let number = known.len() + 1;
        let new = known.entry(name.clone()).or_insert_with(|| pattern.replace('#', &number.to_string()));
        name.clone_from(new);
    }
}

/// Replaces the names of nodes, pools, zones, taints, namespaces, workloads and budgets. Removes the labels of the nodes.
pub fn hide_names(shape: &mut Shape) {
    let mut names = NameReplacements::default();
    let nodes = hide_nodes(shape, &mut names);

    for workload in shape.workloads.iter_mut().flatten() {
        workload.local_volumes =
            workload.local_volumes.iter().filter_map(|node| nodes.get(node).cloned()).collect();
        names.replace("namespace#", &mut workload.namespace);
        names.replace("app#", &mut workload.name);
        for pool in &mut workload.pools {
            names.replace("pool#-", pool);
        }
    }

    for budget in &mut shape.budgets {
        if budget.workloads.is_empty() {
            budget.workloads.push(budget.name.clone());
        }
        names.replace("namespace#", &mut budget.namespace);
        names.replace("budget#", &mut budget.name);
        for workload in &mut budget.workloads {
            names.replace("app#", workload);
        }
    }
}

/// Replaces the names of nodes, pools, zones and taints. Returns the new name of each node by its old one.
fn hide_nodes(shape: &mut Shape, names: &mut NameReplacements) -> HashMap<String, String> {
    // Without a list of names, the control plane nodes are `cp1`, `cp2`, and so on.
    let planes = shape.control_plane_names();
    for node in &mut shape.unlabelled {
        let place = planes.iter().position(|plane| plane == node).unwrap_or_default();
        *node = format!("cp{}", place + 1);
    }
    let old_nodes = [planes, shape.worker_names()].concat();
    shape.control_plane_nodes.clear();

    for pool in &mut shape.pools {
        // The nodes get the name of their pool with a number.
        names.replace("pool#-", &mut pool.name);
        if let Some(group) = pool.group.as_mut().filter(|group| !group.is_empty()) {
            names.replace("pool#-", group);
        }
        pool.nodes = Default::default();
        pool.labels.clear();
        for zone in &mut pool.zones {
            names.replace("zone#", zone);
        }
        for taint in &mut pool.taints {
            if let Some((key, effect)) = taint.rsplit_once(':') {
                let mut key = key.to_string();
                let effect = effect.to_string();
                names.replace("taint#", &mut key);
                *taint = format!("{key}:{effect}");
            }
        }
    }

    let new_nodes = [shape.control_plane_names(), shape.worker_names()].concat();
    old_nodes.into_iter().zip(new_nodes).collect()
}
