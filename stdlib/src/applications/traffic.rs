//! Decides whether the load balancers of Services can spare a node, and returns the node to them when they need it again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::ListParams;

use super::Watch;
use crate::api::NO_TRAFFIC;
use crate::scheduling::{balancers, marks, selects};
use crate::verb::*;

/// How often kup looks whether the other nodes still serve.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The objects that can limit the nodes from which MetalLB announces an address.
/// metallb/metallb: speaker/layer2_controller.go, speaker/bgp_controller.go
const ADVERTISEMENTS: [&str; 2] = ["l2advertisements", "bgpadvertisements"];

/// The annotations in which MetalLB names the pool of a Service's address.
const POOL: [&str; 2] = ["metallb.io/ip-allocated-from-pool", "metallb.universe.tf/ip-allocated-from-pool"];

/// The Services of the type LoadBalancer.
pub(super) struct Balancers {
    services: Vec<Json>,
    /// Those of MetalLB; `None` if kup lacks the right to list them.
    advertisements: Option<Vec<Json>>,
}

impl Balancers {
    pub(super) fn is_empty(&self) -> bool {
        self.services.is_empty()
    }
}

/// The nodes that can get the traffic of a Service. One of them must stay in its load balancer.
pub(super) struct Group {
    service: String,
    /// `None` stands for all nodes.
    nodes: Option<BTreeSet<String>>,
}

impl Group {
    fn has(&self, node: &str) -> bool {
        self.nodes.as_ref().is_none_or(|nodes| nodes.contains(node))
    }
}

/// Which other nodes count, and what the API has said about them.
pub(super) struct Others {
    /// Whether a node counts during its own drain.
    counts_drained: bool,
    gets_traffic: HashMap<String, bool>,
}

impl Others {
    /// Counts only the nodes that no lane works on.
    pub(super) fn staying() -> Others {
        Others { counts_drained: false, gets_traffic: HashMap::new() }
    }

    /// Counts each node that gets traffic now.
    fn serving() -> Others {
        Others { counts_drained: true, gets_traffic: HashMap::new() }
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

impl Watch {
    pub(super) async fn read_balancers(&self) -> Result<Balancers> {
        let Some(services) = balancers::all(&self.kube).await? else {
            let text = "kup lacks the right `list services`, so it takes no node out of a load balancer";
            self.state().warn(text.to_string());
            return Ok(Balancers { services: Vec::new(), advertisements: None });
        };
        if services.is_empty() {
            return Ok(Balancers { services, advertisements: None });
        }

        let mut advertisements = Vec::new();
        for resource in ADVERTISEMENTS {
            let path = format!("/apis/metallb.io/v1beta1/{resource}");
            let what = "list the advertisements of MetalLB";
            let Some(found) = api::objects(what, &self.kube, &path, ListParams::default()).await? else {
                return Ok(Balancers { services, advertisements: None });
            };
            advertisements.extend(found);
        }
        Ok(Balancers { services, advertisements: Some(advertisements) })
    }

    /// Returns the Services that get traffic from a load balancer.
    pub(crate) async fn balancers_with_address(&self) -> Result<Vec<Json>> {
        let mut shared = self.shared.lock().await;
        if shared.marks.balancers.is_none() {
            shared.marks.balancers = Some(self.read_balancers().await?);
        }
        let all = shared.marks.balancers.iter().flat_map(|all| &all.services);
        Ok(all.filter(|service| balancers::has_address(service)).cloned().collect())
    }

    /// Returns the groups of all Services, or `None` if kup lacks a right to find them.
    /// A group has the nodes that can take the traffic of a Service.
    pub(super) async fn groups(&self, all: &Balancers) -> Result<Option<Vec<Group>>> {
        let local: Vec<&Json> = all.services.iter().filter(|service| balancers::is_local(service)).collect();
        let Some(mut endpoints) = balancers::endpoint_nodes(&self.kube, &local).await? else {
            return Ok(None);
        };

        let mut groups = Vec::new();
        for service in &all.services {
            let name = balancers::name(service);
            if all.advertisements.is_none() && pool_of(service).is_some() {
                let text = "kup lacks the right to list l2advertisements and bgpadvertisements of metallb.io, so it takes no \
                            node out of a load balancer";
                self.state().warn(text.to_string());
                return Ok(None);
            }

            // All nodes serve a Service, unless its traffic policy is `Local`: then only those with its endpoints do.
            let nodes = balancers::is_local(service).then(|| endpoints.remove(&name).unwrap_or_default());
            let group = Group { service: name, nodes };

            // Each advertisement can serve another network, so none of them replaces another one.
            for advertisement in all.advertisements.as_deref().unwrap_or_default() {
                if may_advertise(advertisement, service)
                    && let Some(mut nodes) = self.selected_by(advertisement)
                {
                    nodes.retain(|node| group.has(node));
                    groups.push(Group { service: group.service.clone(), nodes: Some(nodes) });
                }
            }
            groups.push(group);
        }
        Ok(Some(groups))
    }

    /// Returns the nodes that an advertisement selects, or `None` if it has no limit.
    fn selected_by(&self, advertisement: &Json) -> Option<BTreeSet<String>> {
        let selectors = Vec::<LabelSelector>::deserialize(&advertisement["spec"]["nodeSelectors"]).ok()?;
        if selectors.is_empty() {
            return None;
        }

        let mut nodes = BTreeSet::new();
        for node in self.session.inventory.nodes.values() {
            let labels: BTreeMap<String, String> = node.labels.clone().into_iter().collect();
            if selectors.iter().any(|selector| selects(selector, Some(&labels))) {
                nodes.insert(node.name.clone());
            }
        }
        Some(nodes)
    }

    /// Returns the name of a Service that would get no traffic without a node.
    pub(super) async fn group_that_needs(
        &self,
        node: &str,
        groups: &[Group],
        others: &mut Others,
    ) -> Result<Option<String>> {
        for group in groups {
            if group.has(node) && !self.has_other_node(group, node, others).await? {
                return Ok(Some(group.service.clone()));
            }
        }
        Ok(None)
    }

    /// Returns whether a node of the group other than `node` gets traffic. `others` says which nodes count, and keeps the answers.
    async fn has_other_node(&self, group: &Group, node: &str, others: &mut Others) -> Result<bool> {
        for other in self.session.inventory.nodes.values() {
            let name = &other.name;
            let is_candidate = name != node && !other.outside_cluster && group.has(name);
            // On a worker, the label in the inventory may be from a drain, and gone by now. That of kubeadm on the control plane stays.
            let is_excluded = other.control_plane && other.labels.contains_key(NO_TRAFFIC);
            if !is_candidate || is_excluded {
                continue;
            }

            let is_drained = self.state().pods.is_reserved(name);
            if is_drained && (!others.counts_drained || self.is_leaving(name)) {
                continue;
            }

            if !others.gets_traffic.contains_key(name) {
                let live = api::find_live_node(&self.kube, name).await?;
                let gets_traffic =
                    live.is_some_and(|live| live.is_ready() && !live.has_marks.contains(&NO_TRAFFIC));
                others.gets_traffic.insert(name.clone(), gets_traffic);
            }
            if others.gets_traffic[name] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether this run has decided to take a node out of the load balancers, and has not returned it.
    fn is_leaving(&self, node: &str) -> bool {
        self.state()
            .notes
            .nodes
            .get(node)
            .is_some_and(|note| !note.is_back && note.marks.contains(NO_TRAFFIC))
    }

    /// Returns a node to the load balancers as soon as the nodes that were to replace it do not serve any more.
    pub(super) async fn guard_traffic(&self) {
        if self.drains.is_empty() {
            return;
        }
        loop {
            self.await_work().await;
            self.session.ports.clock.sleep(POLL_INTERVAL).await;
            if let Err(failure) = self.return_needed_node().await {
                tracing::debug!(failure.message, "kup does not know whether the load balancers need a node");
            }
        }
    }

    /// Puts a leaving node back into the load balancers if no other node serves one of its Services. One call puts back at most one.
    async fn return_needed_node(&self) -> Result<()> {
        let mut leaving: Vec<String> = self.state().notes.nodes.keys().cloned().collect();
        leaving.retain(|node| self.is_leaving(node));
        if leaving.is_empty() {
            return Ok(());
        }

        let _lock = self.decisions.lock().await;
        let mut shared = self.shared.lock().await;
        if shared.marks.balancers.is_none() {
            shared.marks.balancers = Some(self.read_balancers().await?);
        }
        let Some(all) = &shared.marks.balancers else { return Ok(()) };
        let Some(groups) = self.groups(all).await? else { return Ok(()) };

        let mut others = Others::serving();
        for node in &leaving {
            let Some(service) = self.group_that_needs(node, &groups, &mut others).await? else { continue };
            // If the drain has not set the label yet, the next round removes it.
            if marks::return_to_balancers(&self.kube, node).await? {
                let mut state = self.state();
                if let Some(note) = state.notes.nodes.get_mut(node) {
                    note.marks.remove(NO_TRAFFIC);
                }
                let service = failure::printable(&service);
                state.warn(format!(
                    "{node} returned to the load balancers early: no other node served {service}"
                ));
                break;
            }
        }
        Ok(())
    }
}
