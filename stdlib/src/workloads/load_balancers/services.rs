//! Finds the nodes that can serve each LoadBalancer Service, and whether the Service can do without one of them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ListParams;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::api::{self, LiveNode, NO_TRAFFIC};
use crate::scheduling::{balancers, selects};
use crate::verb::Result;
use crate::workloads::watch::WorkloadWatch;

/// The objects that can limit the nodes from which MetalLB announces an address.
/// metallb/metallb: speaker/layer2_controller.go, speaker/bgp_controller.go
const ADVERTISEMENTS: [&str; 2] = ["l2advertisements", "bgpadvertisements"];

/// The annotations in which MetalLB names the pool of a Service's address.
const POOL: [&str; 2] = ["metallb.io/ip-allocated-from-pool", "metallb.universe.tf/ip-allocated-from-pool"];

/// The Services of the type LoadBalancer.
#[derive(Default)]
pub(crate) struct LoadBalancerServices {
    /// Whether kup lacks the permission to list them.
    pub(crate) is_forbidden: bool,
    pub(crate) services: Vec<Json>,
    /// Those of MetalLB; `None` if kup lacks the right to list them.
    advertisements: Option<Vec<Json>>,
}

/// The nodes that can get the traffic of a Service. One of them must stay in its load balancer.
pub(crate) struct BackendNodes {
    service: String,
    /// `None` stands for all nodes.
    nodes: Option<BTreeSet<String>>,
    /// Whether the Service is `Local`, and has no ready endpoint.
    is_down: bool,
}

impl BackendNodes {
    pub(crate) fn is_outage_of(&self, service: &str) -> bool {
        self.is_down && self.service == service
    }

    /// Returns whether only some nodes can serve the Service.
    pub(crate) fn is_limited(&self) -> bool {
        self.nodes.is_some() && !self.is_down
    }

    fn has(&self, node: &str) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }
}

/// Which other nodes count, and what the API has said about them.
pub(crate) struct OtherBackends {
    /// Whether a node counts during its own drain.
    counts_drained: bool,
    gets_traffic: HashMap<String, bool>,
}

impl OtherBackends {
    /// Counts only the nodes that no lane works on.
    pub(crate) fn staying() -> OtherBackends {
        OtherBackends { counts_drained: false, gets_traffic: HashMap::new() }
    }

    /// Counts each node that gets traffic now.
    pub(crate) fn serving() -> OtherBackends {
        OtherBackends { counts_drained: true, gets_traffic: HashMap::new() }
    }

    /// MetalLB ignores cordons, but skips a node with the label or with `NetworkUnavailable`. Cloud load balancers skip one that
    /// is NotReady.
    fn counts(&self, node: &LiveNode) -> bool {
        let has_network = !node.problems.iter().any(|condition| condition == "NetworkUnavailable");
        let is_trusted = self.counts_drained || node.broken.is_none();
        node.is_ready() && has_network && is_trusted && !node.has_marks.contains(&NO_TRAFFIC)
    }
}

fn pool_of(service: &Json) -> Option<&Json> {
    POOL.into_iter().map(|key| &service["metadata"]["annotations"][key]).find(|pool| pool.is_string())
}

/// Returns whether an advertisement may be for a Service. kup does not read the pools, so it says yes if it is in doubt.
fn may_advertise(advertisement: &Json, service: &Json) -> bool {
    let spec = &advertisement["spec"];
    let has_selectors = spec["ipAddressPoolSelectors"].as_array().is_some_and(|all| !all.is_empty());
    match (spec["ipAddressPools"].as_array(), pool_of(service)) {
        (Some(pools), Some(pool)) if !pools.is_empty() && !has_selectors => pools.contains(pool),
        _ => true,
    }
}

pub(crate) async fn read_balancers(watch: &WorkloadWatch) -> Result<LoadBalancerServices> {
    let Some(services) = balancers::all(&watch.kube).await? else {
        return Ok(LoadBalancerServices { is_forbidden: true, ..LoadBalancerServices::default() });
    };
    if services.is_empty() {
        return Ok(LoadBalancerServices::default());
    }

    let mut advertisements = Vec::new();
    for resource in ADVERTISEMENTS {
        let path = format!("/apis/metallb.io/v1beta1/{resource}");
        let what = "list the MetalLB advertisements";
        let Some(found) = api::objects(what, &watch.kube, &path, ListParams::default()).await? else {
            return Ok(LoadBalancerServices { services, ..LoadBalancerServices::default() });
        };
        advertisements.extend(found);
    }
    Ok(LoadBalancerServices { services, advertisements: Some(advertisements), is_forbidden: false })
}

/// Returns the groups of all Services, or `None` if kup lacks a right to find them.
/// A group has the nodes that can take the traffic of a Service.
pub(crate) async fn serving_groups(
    watch: &WorkloadWatch,
    all: &LoadBalancerServices,
) -> Result<Option<Vec<BackendNodes>>> {
    let local: Vec<&Json> = all.services.iter().filter(|service| balancers::is_local(service)).collect();
    let Some(mut endpoints) = balancers::endpoint_nodes(&watch.kube, &local).await? else {
        return Ok(None);
    };

    let mut groups = Vec::new();
    for service in &all.services {
        let name = balancers::name(service);
        if all.advertisements.is_none() && pool_of(service).is_some() {
            let text = "kup is not allowed to list MetalLB's l2advertisements and bgpadvertisements, \
                        so it does not remove nodes from load balancers";
            watch.state().warn(text.to_string());
            return Ok(None);
        }

        // All nodes serve a Service, unless its traffic policy is `Local`: then only those with its endpoints do.
        // Without endpoints, its next pod can start on any node.
        let mut nodes = None;
        if balancers::is_local(service) {
            nodes = endpoints.remove(&name).filter(|nodes| !nodes.is_empty());
        }
        let is_down = balancers::is_local(service) && nodes.is_none();
        let group = BackendNodes { service: name, nodes, is_down };

        // Each advertisement can serve another network, so none of them replaces another one.
        for advertisement in all.advertisements.as_deref().unwrap_or_default() {
            if may_advertise(advertisement, service)
                && let Some(mut nodes) = advertising_nodes(watch, advertisement)
            {
                nodes.retain(|node| group.has(node));
                groups.push(BackendNodes { service: group.service.clone(), nodes: Some(nodes), is_down });
            }
        }
        groups.push(group);
    }
    Ok(Some(groups))
}

/// Returns the nodes that an advertisement selects, or `None` if it has no limit.
fn advertising_nodes(watch: &WorkloadWatch, advertisement: &Json) -> Option<BTreeSet<String>> {
    let selectors = Vec::<LabelSelector>::deserialize(&advertisement["spec"]["nodeSelectors"]).ok()?;
    if selectors.is_empty() {
        return None;
    }

    let mut nodes = BTreeSet::new();
    for node in watch.session.inventory.nodes.values() {
        let labels: BTreeMap<String, String> = node.labels.clone().into_iter().collect();
        if selectors.iter().any(|selector| selects(selector, Some(&labels))) {
            nodes.insert(node.name.clone());
        }
    }
    Some(nodes)
}

/// Returns the name of a Service that would get no traffic without a node.
pub(crate) async fn group_that_needs(
    watch: &WorkloadWatch,
    node: &str,
    groups: &[BackendNodes],
    others: &mut OtherBackends,
) -> Result<Option<String>> {
    for group in groups {
        if group.has(node) && !has_other_node(watch, group, node, others).await? {
            return Ok(Some(group.service.clone()));
        }
    }
    Ok(None)
}

/// Returns whether a node of the group other than `node` gets traffic. `others` says which nodes count, and keeps the answers.
async fn has_other_node(
    watch: &WorkloadWatch,
    group: &BackendNodes,
    node: &str,
    others: &mut OtherBackends,
) -> Result<bool> {
    for other in watch.session.inventory.nodes.values() {
        let name = &other.name;
        let is_candidate = name != node && !other.outside_cluster && group.has(name);
        // On a worker, the label in the inventory may be from a drain, and gone by now. That of kubeadm on the control plane stays.
        let is_excluded = other.control_plane && other.labels.contains_key(NO_TRAFFIC);
        if !is_candidate || is_excluded {
            continue;
        }

        let is_drained = watch.state().pods.is_reserved(name);
        if is_drained && (!others.counts_drained || is_leaving(watch, name)) {
            continue;
        }

        if !others.gets_traffic.contains_key(name) {
            let live = api::find_live_node(&watch.kube, name).await?;
            let gets_traffic = live.is_some_and(|live| others.counts(&live));
            others.gets_traffic.insert(name.clone(), gets_traffic);
        }
        if others.gets_traffic[name] {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether this run has decided to take a node out of the load balancers, and has not returned it.
pub(crate) fn is_leaving(watch: &WorkloadWatch, node: &str) -> bool {
    watch.state().notes.nodes.get(node).is_some_and(|note| !note.is_back && note.marks.contains(NO_TRAFFIC))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_advertisement_applies_unless_it_lists_only_other_pools() {
        let service = json!({ "metadata": { "annotations": { POOL[0]: "public" } } });
        for (spec, expected) in [
            (json!({}), true),
            (json!({ "ipAddressPools": ["public"] }), true),
            (json!({ "ipAddressPools": ["internal"] }), false),
            (json!({ "ipAddressPools": ["internal"], "ipAddressPoolSelectors": [{}] }), true),
        ] {
            assert_eq!(may_advertise(&json!({ "spec": spec }), &service), expected, "{spec}");
        }
    }
}
