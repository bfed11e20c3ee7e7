//! The model doubts itself. It drops a constraint that a running pod violates, and checks no room for a pod that has something
//! which it lacks.
//!
//! Taints, node selectors, pod affinity and topology spread only apply when a pod is scheduled. It is normal that a running pod no
//! longer meets them, and its replacement must.

use std::collections::HashSet;
use std::fmt;

use k8s_openapi::api::core::v1::PodSpec;

use super::requests::HOST_PORT;
use super::{Placement, PodDemand, RuleKind};
use crate::api;
use crate::scheduling::ids::{NodeId, WorkloadIndex};

/// Why the model cannot tell whether a pod has room.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum UncheckedReason {
    Scheduler(String),
    ResourceClaims,
    NamespaceSelector,
    /// Running pods request more of this resource than their node has.
    Resource(String),
    AntiAffinity,
    /// This CSI driver may be unable to attach more volumes to a node.
    AttachLimit(String),
}

impl UncheckedReason {
    /// Returns what a pod has that leaves only its taints, node selectors and volumes to check.
    pub(super) fn of(pod: &PodSpec) -> Option<UncheckedReason> {
        match pod.scheduler_name.as_deref() {
            None | Some("" | "default-scheduler") => {}
            Some(other) => return Some(UncheckedReason::Scheduler(other.to_string())),
        }
        pod.resource_claims.iter().flatten().next().map(|_| UncheckedReason::ResourceClaims)
    }
}

impl fmt::Display for UncheckedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UncheckedReason::Scheduler(name) => write!(f, "the pods use the scheduler `{name}`"),
            UncheckedReason::ResourceClaims => write!(f, "the pods have resource claims"),
            UncheckedReason::NamespaceSelector => write!(f, "an affinity rule has a `namespaceSelector`"),
            UncheckedReason::Resource(port) if port.starts_with(HOST_PORT) => {
                write!(f, "running pods share {port}")
            }
            UncheckedReason::Resource(name) => write!(f, "a node runs pods beyond its allocatable `{name}`"),
            UncheckedReason::AntiAffinity => write!(f, "running pods violate their anti-affinity"),
            UncheckedReason::AttachLimit(driver) => {
                write!(f, "a node may reach the volume limit of {driver}")
            }
        }
    }
}

/// The constraints that running pods have violated. They stay dropped after these pods have gone.
#[derive(Clone, Default)]
pub(super) struct DroppedConstraints {
    /// The resources, each for a workload, or for all.
    resources: HashSet<(usize, Option<WorkloadIndex>)>,
    /// The terms of anti-affinities.
    pub(super) terms: HashSet<usize>,
}

impl DroppedConstraints {
    pub(super) fn has_resource(&self, demand: &PodDemand, resource: usize) -> bool {
        [None, Some(demand.workload)].iter().any(|workload| self.resources.contains(&(resource, *workload)))
    }
}

impl Placement {
    /// Returns why the model may find a node for a pod where the scheduler finds none.
    pub(crate) fn unchecked(&self, demand: &PodDemand) -> Option<UncheckedReason> {
        if demand.lacking.is_some() {
            return demand.lacking.clone();
        }

        let mut resources = demand.resources.iter().map(|(resource, _)| *resource);
        if let Some(resource) = resources.find(|resource| self.dropped.has_resource(demand, *resource)) {
            return Some(UncheckedReason::Resource(self.resources[resource].clone()));
        }
        if demand.repelled_terms().any(|term| self.dropped.terms.contains(&term)) {
            return Some(UncheckedReason::AntiAffinity);
        }
        demand.selects_namespaces.then_some(UncheckedReason::NamespaceSelector)
    }

    /// Drops the constraints that a pod violates on its node. The pod must not be counted there yet.
    pub(super) fn doubt(&mut self, demand: &PodDemand, node: NodeId) {
        let state = &self.nodes[node];
        for (resource, amount) in demand.resources.iter().filter(|_| !demand.gives_way) {
            // The devices of a node that is down disappear before its pods do.
            if state.free[*resource] >= *amount || !api::is_node_ready(&state.object) {
                continue;
            }

            // One overfull node says nothing about the workloads on others. But if it does not even list a resource, then
            // something else accounts for that, such as a scheduler extender or a DRA driver.
            let name = &self.resources[*resource];
            if name.starts_with(HOST_PORT) || state.allocatable(name).is_some() {
                let workloads = state.workloads.keys().chain([&demand.workload]);
                self.dropped.resources.extend(workloads.map(|workload| (*resource, Some(*workload))));
            } else {
                self.dropped.resources.insert((*resource, None));
            }
        }

        for term in demand.repelled_terms() {
            if self.domain(term, node).is_some_and(|domain| self.terms[term].pods[domain] > 0) {
                self.dropped.terms.insert(term);
            }
        }
        for term in &demand.terms {
            if self.domain(*term, node).is_some_and(|domain| self.terms[*term].opponents[domain] > 0) {
                self.dropped.terms.insert(*term);
            }
        }
    }
}

impl PodDemand {
    /// Returns the terms of its anti-affinity.
    fn repelled_terms(&self) -> impl Iterator<Item = usize> {
        self.rules.iter().filter(|rule| matches!(rule.kind, RuleKind::Apart)).map(|rule| rule.term)
    }
}
