//! Copies the workloads with their disruption budgets. Everything is taken from the pods, because some of them belong to
//! controllers that only their operator knows.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Node, Pod, TopologySpreadConstraint};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::ResourceExt;
use sim::quantity::thousandths;
use sim::{Budget, PodCount, Shape, Spread, Workload, WorkloadKind};
use stdlib::drain_forecast::{BudgetIndex, Volumes, budget_operator};
use stdlib::inventory::etcd_servers;
use stdlib::preflight::{is_addon, may_take, selects};

use super::nodes::{MIB, cpu_text, memory_text};
use super::{CopyDifferences, Nodes};

const HOSTNAME: &str = "kubernetes.io/hostname";

/// The namespace, the name and the kind of a workload.
type WorkloadKey = (String, String, WorkloadKind);

/// The pods of a cluster, by workload.
pub(super) struct PodsByWorkload {
    workloads: BTreeMap<WorkloadKey, WorkloadPods>,
    /// The budgets, and how many pods of each workload they select.
    budgets: Vec<(PodDisruptionBudget, BTreeMap<WorkloadKey, usize>)>,
    budget_index: BudgetIndex,
    volumes: Volumes,
    /// The etcd servers that the apiservers use.
    pub(super) etcd_servers: BTreeSet<String>,
}

/// The pods of a workload.
struct WorkloadPods {
    /// One of the pods. The others are alike.
    pod: Pod,
    count: usize,
    nodes: BTreeSet<String>,
    /// The node of each pod that no other node can run.
    pinned: Vec<String>,
}

impl PodsByWorkload {
    pub(super) fn new(budgets: Vec<PodDisruptionBudget>, volumes: Volumes) -> PodsByWorkload {
        let budget_index = BudgetIndex::new(&budgets);
        let budgets = budgets.into_iter().map(|budget| (budget, BTreeMap::new())).collect();
        PodsByWorkload {
            workloads: BTreeMap::new(),
            budgets,
            budget_index,
            volumes,
            etcd_servers: BTreeSet::new(),
        }
    }

    /// Counts a pod for its workload and its budgets.
    pub(super) fn add(&mut self, pod: Pod, nodes: &Nodes, differences: &mut CopyDifferences) {
        // Static pods only show where etcd is. Pods that end are not copied.
        if pod.annotations().contains_key("kubernetes.io/config.mirror") {
            self.etcd_servers.extend(etcd_servers(&pod));
            return;
        }
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if matches!(phase, Some("Succeeded" | "Failed")) || pod.metadata.deletion_timestamp.is_some() {
            return;
        }
        let Some(key) = owner(&pod, differences) else { return };
        let (namespace, _, kind) = &key;

        let labels = pod.metadata.labels.as_ref();
        for number in self.budget_index.candidates(namespace, labels) {
            let (budget, pods) = &mut self.budgets[number];
            let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            if selector.is_some_and(|selector| selects(selector, labels)) {
                *pods.entry(key.clone()).or_default() += 1;
            }
        }

        // A pod is pinned if no other node can run it, for example because of a local volume.
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone());
        let can_run = |other: &Node| may_take(other, &pod) && self.volumes.may_run(other, &pod);
        let is_pinned = *kind != WorkloadKind::DaemonSet
            && !nodes.iter().any(|(name, other)| Some(name) != node.as_ref() && can_run(other));

        let group = self.workloads.entry(key);
        let group =
            group.or_insert(WorkloadPods { pod, count: 0, nodes: BTreeSet::new(), pinned: Vec::new() });
        group.count += 1;
        if is_pinned {
            group.pinned.extend(node.clone());
        }
        group.nodes.extend(node);
    }

    /// Returns the nodes for the `local_volumes` of a workload whose pods cannot move. A shape has no other way to bind a pod to
    /// one node of a pool, so they also stand for a node affinity.
    fn local_volumes(&self, shape: &Shape, kind: WorkloadKind, group: &WorkloadPods) -> Vec<String> {
        let mut nodes = group.pinned.clone();
        let shares_pool = |node: &String| shape.pool_of(node).is_some_and(|(pool, _)| pool.count > 1);
        let takes_pods =
            |node: &String| shape.has_node(node) && (shape.workers() == 0 || shape.pool_of(node).is_some());
        let is_needed = self.volumes.has_limited(&group.pod) || nodes.iter().any(shares_pool);
        if nodes.len() < group.count || !is_needed || !nodes.iter().all(takes_pods) {
            return Vec::new();
        }

        if kind != WorkloadKind::StatefulSet {
            nodes.dedup();
            if nodes.len() > 1 {
                return Vec::new();
            }
        }
        nodes
    }

    /// Adds the workloads and budgets to a shape that has the nodes.
    pub(super) fn describe(self, shape: &mut Shape, nodes: &Nodes, differences: &mut CopyDifferences) {
        let workloads = self.copy_workloads(shape, nodes, differences);
        for (budget, pods) in &self.budgets {
            // The name of a workload in the copy, if the budget selects all its pods.
            let name = |(key, count): (&WorkloadKey, &usize)| {
                let copy = workloads.get(key)?;
                (self.workloads[key].count == *count).then(|| copy.name.clone())
            };
            match pods.iter().map(name).collect() {
                Some(selected) => shape.budgets.extend(copy_budget(budget, selected)),
                None => differences.add(
                    "these PDBs select system pods or only part of a workload, so the copy omits them",
                    format!("{}/{}", budget.namespace().unwrap_or_default(), budget.name_any()),
                ),
            }
        }
        shape.workloads = Some(workloads.into_values().collect());
    }

    /// Returns the workloads for the copy, without those that each simulated cluster has anyway.
    fn copy_workloads(
        &self,
        shape: &Shape,
        nodes: &Nodes,
        differences: &mut CopyDifferences,
    ) -> BTreeMap<&WorkloadKey, Workload> {
        let pool_nodes: Vec<_> = shape.pools.iter().map(|pool| (pool.name.as_str(), pool.names())).collect();
        let usual_pools = usual_pools(shape);
        let system = shape.system_workloads();

        let mut workloads: BTreeMap<&WorkloadKey, Workload> = BTreeMap::new();
        for (key, group) in &self.workloads {
            let (namespace, mut name, kind) = key.clone();
            if system.contains(&(namespace.clone(), name.clone())) {
                continue;
            }

            let mut pools = pools(&pool_nodes, nodes, kind, group);
            if pools.is_empty() && !shape.pools.is_empty() {
                differences.add("no worker can run these pods, so the copy omits them", full_name(key));
                continue;
            }
            // Without a list, the pods can use all pools without taints. But their spread then counts all nodes.
            let is_selected = |node: &Node| may_take(&Node { spec: None, ..node.clone() }, &group.pod);
            if pools == usual_pools && (spread(&group.pod).is_none() || nodes.values().all(is_selected)) {
                pools.clear();
            }

            // A Deployment and a StatefulSet can have the same name, and follow each other here.
            if workloads.last_key_value().is_some_and(|(last, _)| last.0 == namespace && last.1 == name) {
                name = format!("{name}-{kind:?}").to_lowercase();
            }
            let replicas = match kind {
                WorkloadKind::Deployment | WorkloadKind::StatefulSet => group.count,
                WorkloadKind::DaemonSet | WorkloadKind::Pod => 1,
            };
            let local_volumes = self.local_volumes(shape, kind, group);
            note_differences(key, &group.pod, !local_volumes.is_empty(), differences);
            let copy =
                Workload { name, namespace, kind, replicas, pools, local_volumes, ..workload(&group.pod) };
            workloads.insert(key, copy);
        }
        workloads
    }
}

/// Returns the copy of a budget that selects these workloads, or `None` if it selects nothing.
fn copy_budget(budget: &PodDisruptionBudget, selected: Vec<String>) -> Option<Budget> {
    let spec = budget.spec.as_ref().filter(|_| !selected.is_empty())?;
    let name = budget.name_any();
    // A budget that sets no limit allows no disruption.
    let no_limit = spec.min_available.is_none().then_some(PodCount::Number(0));
    Some(Budget {
        workloads: if selected == [name.as_str()] { Vec::new() } else { selected },
        min_available: spec.min_available.as_ref().map(pod_count),
        max_unavailable: spec.max_unavailable.as_ref().map(pod_count).or(no_limit),
        operator: budget_operator(budget).map(str::to_string),
        namespace: budget.namespace().unwrap_or_default(),
        name,
    })
}

fn full_name((namespace, name, _): &WorkloadKey) -> String {
    format!("{namespace}/{name}")
}

/// Returns the workload that a pod belongs to, or `None` if the copy does not have it.
fn owner(pod: &Pod, differences: &mut CopyDifferences) -> Option<WorkloadKey> {
    let owner = stdlib::pod_owner::Workload::of(&pod.metadata);
    let kind = match owner.kind {
        "Pod" => WorkloadKind::Pod,
        "Deployment" | "Rollout" | "ReplicaSet" => WorkloadKind::Deployment,
        "StatefulSet" => WorkloadKind::StatefulSet,
        "DaemonSet" => WorkloadKind::DaemonSet,
        "Job" => {
            differences.add("the copy omits Jobs", owner.name_in_plan());
            return None;
        }
        _ => {
            let name = format!("{} ({})", owner.name_in_plan(), owner.kind);
            differences.add("these pods are managed by an operator, but by a StatefulSet in the copy", name);
            WorkloadKind::StatefulSet
        }
    };
    Some((owner.namespace.to_string(), owner.name.to_string(), kind))
}

/// Returns the names of the pools that can run the pods of a workload.
fn pools(
    pool_nodes: &[(&str, Vec<String>)],
    nodes: &Nodes,
    kind: WorkloadKind,
    group: &WorkloadPods,
) -> Vec<String> {
    let can_run = |name: &String| match kind {
        // Its controller binds each pod to a node.
        WorkloadKind::DaemonSet => group.nodes.contains(name),
        WorkloadKind::Deployment | WorkloadKind::StatefulSet | WorkloadKind::Pod => {
            group.pinned.contains(name) || nodes.get(name).is_some_and(|node| may_take(node, &group.pod))
        }
    };
    let pools = pool_nodes.iter().filter(|(_, names)| names.iter().any(can_run));
    pools.map(|(pool, _)| (*pool).to_string()).collect()
}

/// Returns the names of the pools without taints that keep pods away.
fn usual_pools(shape: &Shape) -> Vec<String> {
    let is_open = |taint: &String| taint.ends_with(":PreferNoSchedule");
    let pools = shape.pools.iter().filter(|pool| pool.taints.iter().all(is_open));
    pools.map(|pool| pool.name.clone()).collect()
}

/// Returns the settings of a pod that matter for drains.
fn workload(pod: &Pod) -> Workload {
    let Some(spec) = &pod.spec else { return Workload::default() };
    let containers = &spec.containers;
    let sum = |resource: &str| containers.iter().map(|container| requested(container, resource)).sum::<u64>();
    let cpu = sum("cpu");
    let memory = sum("memory").div_ceil(MIB);
    let probes =
        containers.iter().flat_map(|container| [&container.startup_probe, &container.readiness_probe]);
    let delay = probes.flatten().filter_map(|probe| u64::try_from(probe.initial_delay_seconds?).ok()).max();
    let grace_period = spec.termination_grace_period_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let mut images = containers.iter().filter_map(|container| container.image.as_deref());
    Workload {
        cpu: (cpu > 0).then(|| cpu_text(cpu)),
        memory: (memory > 0).then(|| memory_text(memory)),
        gpu: containers.iter().map(gpus).sum(),
        one_per_node: rejected_topologies(pod).any(|key| key == HOSTNAME),
        spread: spread(pod),
        emptydir: spec.volumes.iter().flatten().any(|volume| volume.empty_dir.is_some()),
        grace_period: Duration::from_secs(grace_period.unwrap_or(30)),
        startup: Duration::from_secs(delay.unwrap_or_default()),
        image: images.find(|image| is_addon(image)).map(without_registry),
        ..Workload::default()
    }
}

fn requested(container: &Container, resource: &str) -> u64 {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    requests.and_then(|requests| thousandths(&requests.get(resource)?.0)).unwrap_or_default()
}

fn gpus(container: &Container) -> u64 {
    let limits = container.resources.iter().flat_map(|resources| resources.limits.iter().flatten());
    let limits =
        limits.filter(|(resource, _)| resource.contains("gpu") || resource.contains("nvidia.com/mig-"));
    limits.filter_map(|(_, count)| count.0.parse::<u64>().ok()).sum()
}

/// Returns the topologies of which a pod requires one for itself, for example its node or zone.
fn rejected_topologies(pod: &Pod) -> impl Iterator<Item = &str> {
    let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()?.pod_anti_affinity.as_ref());
    let terms = affinity.and_then(|rules| rules.required_during_scheduling_ignored_during_execution.as_ref());
    let own = terms.into_iter().flatten().filter(move |term| {
        term.label_selector.as_ref().is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
    });
    own.map(|term| term.topology_key.as_str())
}

fn required_spreads(pod: &Pod) -> Vec<&TopologySpreadConstraint> {
    let all = pod.spec.iter().flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    all.filter(|rule| rule.when_unsatisfiable == "DoNotSchedule").collect()
}

/// Returns the required topology spread of a pod, if a shape can express it.
fn spread(pod: &Pod) -> Option<Spread> {
    let [rule] = required_spreads(pod)[..] else { return None };
    let is_plain = (rule.topology_key.as_str(), rule.max_skew, rule.min_domains.unwrap_or(1))
        == (HOSTNAME, 1, 1)
        && rule.node_affinity_policy.as_deref() != Some("Ignore")
        && selects(rule.label_selector.as_ref()?, pod.metadata.labels.as_ref());
    let honors_taints = rule.node_taints_policy.as_deref() == Some("Honor");
    is_plain.then_some(if honors_taints { Spread::SchedulableHosts } else { Spread::Hosts })
}

/// Returns the end of an add-on's image that identifies it: `cilium/cilium:v1.18.2`. The registry can be private.
fn without_registry(image: &str) -> String {
    let mut ends = image.rmatch_indices('/').map(|(slash, _)| &image[slash + 1..]);
    ends.find(|end| is_addon(end)).unwrap_or(image).to_string()
}

fn pod_count(value: &IntOrString) -> PodCount {
    match value {
        IntOrString::Int(count) => PodCount::Number(u32::try_from(*count).unwrap_or_default()),
        IntOrString::String(share) => PodCount::Share(share.clone()),
    }
}

/// Records the settings that a shape cannot express.
fn note_differences(
    key: &WorkloadKey,
    pod: &Pod,
    has_local_volumes: bool,
    differences: &mut CopyDifferences,
) {
    let Some(spec) = &pod.spec else { return };
    let mut volumes = spec.volumes.iter().flatten();
    if !has_local_volumes
        && volumes.any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some())
    {
        let difference = "only local volumes are simulated, so these pods can start immediately on any node";
        differences.add(difference, full_name(key));
    }
    if (spread(pod).is_none() && !required_spreads(pod).is_empty())
        || rejected_topologies(pod).any(|topology| topology != HOSTNAME)
    {
        differences.add("the copy does not spread these pods across zones or nodes", full_name(key));
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_copied_image_has_no_registry() {
        for (image, expected) in [
            ("registry.example.com:5000/mirror/cilium/cilium:v1.18.2", "cilium/cilium:v1.18.2"),
            ("registry.example.com/cert-manager-controller:v1.18.2", "cert-manager-controller:v1.18.2"),
        ] {
            assert_eq!(without_registry(image), expected);
        }
    }
}
