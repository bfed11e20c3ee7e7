//! What a pod reserves on its node, and what its replacement will.
//! kubernetes: `PodRequests` in staging/src/k8s.io/component-helpers/resource/helpers.go.

use std::collections::BTreeMap;

use engine::workloads::ResourceUsage;
use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use kube::api::ObjectMeta;

use crate::api;
use crate::document::thousandths;

/// The beginning of the resource that stands for a port of the host. Each node has one of each.
pub(super) const HOST_PORT: &str = "host port ";

/// The resource of which each pod uses one.
pub(super) const PODS: &str = "pods";

/// All amounts are in thousandths, as `500m` is half a CPU.
pub(super) const ONE: i64 = 1000;

type ResourceAmounts = BTreeMap<String, i64>;

/// The requests in a pod's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PodRequests {
    /// In the order in which they start.
    containers: Vec<ContainerRequests>,
    /// Those in `spec.resources`, which replace the sum of the containers.
    of_pod: ResourceAmounts,
    /// The overhead, the host ports and the place of the pod itself.
    fixed: ResourceAmounts,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ContainerRequests {
    name: String,
    /// Whether it ends before the next container starts, as an init container does unless it is a sidecar.
    ends: bool,
    amounts: ResourceAmounts,
}

/// Whether a pod's requests may have changed since its admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResizeState {
    /// They have not, or the VPA will give the replacement the same.
    No,
    /// Its spec has changed.
    Probably,
    /// Pods have no generation before v1.33.
    Unknown,
}

impl ResizeState {
    pub(crate) fn of(pod: &ObjectMeta) -> ResizeState {
        match pod.generation {
            _ if api::annotation(pod, "vpaUpdates").is_some() => ResizeState::No,
            Some(1) => ResizeState::No,
            Some(_) => ResizeState::Probably,
            None => ResizeState::Unknown,
        }
    }
}

impl PodRequests {
    pub(crate) fn of(pod: &PodSpec) -> PodRequests {
        let mut requests = PodRequests::default();
        requests.fixed.insert(PODS.to_string(), ONE);
        for (name, amount) in pod.overhead.iter().flatten() {
            requests.fixed.insert(name.clone(), thousandths(&amount.0).unwrap_or_default());
        }

        for container in pod.init_containers.iter().flatten() {
            requests.add(container, container.restart_policy.as_deref() != Some("Always"));
        }
        for container in &pod.containers {
            requests.add(container, false);
        }

        // A pod's limit stands for its request only if no container has one.
        let explicit = pod.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        requests.of_pod = reserved(pod.resources.as_ref());
        requests.of_pod.retain(|name, _| {
            explicit.is_some_and(|explicit| explicit.contains_key(name))
                || requests.containers.iter().all(|container| !container.amounts.contains_key(name))
        });
        requests
    }

    fn add(&mut self, container: &Container, ends: bool) {
        let amounts = reserved(container.resources.as_ref());
        self.containers.push(ContainerRequests { name: container.name.clone(), ends, amounts });

        for port in container.ports.iter().flatten().filter(|_| !ends) {
            let Some(number) = port.host_port.filter(|number| *number > 0) else { continue };
            let protocol = port.protocol.as_deref().unwrap_or("TCP");
            let on_all_addresses = format!("{HOST_PORT}{number}/{protocol}");
            match port.host_ip.as_deref() {
                None | Some("" | "0.0.0.0") => drop(self.fixed.insert(on_all_addresses, ONE)),
                // A sliver of the port keeps out a pod that needs it on all addresses.
                Some(address) => {
                    self.fixed.insert(format!("{on_all_addresses} on {address}"), ONE);
                    self.fixed.entry(on_all_addresses).or_insert(1);
                }
            }
        }
    }

    /// Returns the requests of the pod that replaces this one. An in-place resize does not reach the template. But admission
    /// will again add what the template lacks, such as a sidecar or the defaults of a LimitRange.
    pub(crate) fn of_replacement(&self, template: &PodRequests, resized: ResizeState) -> PodRequests {
        let follow = |own: &mut ResourceAmounts, template: &ResourceAmounts| {
            for (name, amount) in own {
                let Some(original) = template.get(name) else { continue };
                *amount = match resized {
                    ResizeState::No => *amount,
                    ResizeState::Probably => *original,
                    ResizeState::Unknown => *original.min(amount),
                };
            }
        };

        let mut new = self.clone();
        follow(&mut new.of_pod, &template.of_pod);
        for container in &mut new.containers {
            if let Some(original) = template.containers.iter().find(|other| other.name == container.name) {
                follow(&mut container.amounts, &original.amounts);
            }
        }
        new
    }

    /// Returns its share of the resources that all nodes have.
    pub(crate) fn usage(&self) -> ResourceUsage {
        let total = self.total();
        ResourceUsage(["cpu", "memory", PODS].map(|name| total.get(name).copied().unwrap_or(0)))
    }

    /// Returns the amount of each resource that the pod reserves.
    pub(super) fn total(&self) -> BTreeMap<&str, i64> {
        // An init container runs beside the sidecars that have started before it.
        let mut running: BTreeMap<&str, i64> = BTreeMap::new();
        let mut total: BTreeMap<&str, i64> = BTreeMap::new();
        for container in &self.containers {
            for (name, amount) in &container.amounts {
                let before = running.entry(name).or_default();
                let now = before.saturating_add(*amount);
                if !container.ends {
                    *before = now;
                }
                let most = total.entry(name).or_default();
                *most = now.max(*most);
            }
        }

        total.extend(self.of_pod.iter().map(|(name, amount)| (name.as_str(), *amount)));
        for (name, amount) in &self.fixed {
            let sum = total.entry(name).or_default();
            *sum = sum.saturating_add(*amount);
        }
        total.retain(|_, amount| *amount > 0);
        total
    }
}

/// Returns the resources that a container reserves. Without a request, it reserves its limit.
fn reserved(resources: Option<&ResourceRequirements>) -> ResourceAmounts {
    let all = resources.into_iter().flat_map(|own| own.limits.iter().chain(&own.requests)).flatten();
    all.filter_map(|(name, amount)| Some((name.clone(), thousandths(&amount.0)?))).collect()
}
