//! The order of evictions around injectors, as `workloads/eviction/injectors.rs` keeps it in a run.

use super::{Drain, Timeline};
use crate::drain_forecast::ids::{NodeId, PodId, WorkloadIndex};
use crate::workloads::rules::InjectorOutage;

impl Timeline {
    /// Returns the workload for which a pod stays on its drained node because of an injector. `kept` are the pods that the
    /// drain has not evicted yet.
    pub(super) fn injector_hold(&self, pod: PodId, drain: &Drain, kept: &[PodId]) -> Option<WorkloadIndex> {
        if !drain.options.orders_injectors || !self.cluster.waits {
            return None;
        }
        self.awaited_injector(pod).or_else(|| self.awaited_client(pod, kept))
    }

    /// Returns the workload of an injector that drains have stopped.
    fn stopped_server(&self, servers: &[PodId]) -> Option<WorkloadIndex> {
        let is_up = servers.iter().any(|pod| self.cluster.pods[*pod].is_healthy() && self.is_steady(*pod));
        let evicted = servers.iter().find(|pod| self.new_pods.contains_key(*pod))?;
        let workload = self.cluster.pods[*evicted].workload;
        (!is_up && self.counts(workload).need > 0).then_some(workload)
    }

    /// Returns whether a new pod of a workload finds no node, or is refused because a required webhook finds none.
    pub(super) fn lacks_node(&self, workload: WorkloadIndex) -> bool {
        let awaits_webhook = |pod: &PodId| {
            let mut own = self.cluster.injectors().filter(|(one, _)| self.cluster.is_client(*one, *pod));
            own.any(|(_, servers)| {
                self.stopped_server(servers).is_some_and(|server| self.workloads[server].unschedulable > 0)
            })
        };
        self.workloads[workload].unschedulable > 0
            || self
                .refused
                .iter()
                .filter(|pod| self.cluster.pods[**pod].workload == workload)
                .any(awaits_webhook)
    }

    pub(super) fn awaited_injector(&self, pod: PodId) -> Option<WorkloadIndex> {
        let node = self.cluster.pods[pod].node?;
        let stopped = || {
            self.cluster.injectors().filter_map(|(one, servers)| Some((one, self.stopped_server(servers)?)))
        };
        let is_unschedulable = |workload: WorkloadIndex| {
            let state = &self.workloads[workload];
            self.lacks_node(workload) && state.starting + state.settling == 0
        };
        let returns = |other: &NodeId| *other != node && self.cluster.placement.nodes[*other].comes_back;

        for (_, workload) in stopped().filter(|(injector, _)| self.cluster.is_client(*injector, pod)) {
            let outage = InjectorOutage {
                is_unschedulable: is_unschedulable(workload),
                expects_node: self.workloads[workload].taken.keys().any(returns),
                is_drain_awaited: stopped()
                    .any(|(_, one)| is_unschedulable(one) && self.workloads[one].taken.contains_key(&node)),
            };
            if outage.holds_clients() {
                return Some(workload);
            }
        }
        None
    }

    fn awaited_client(&self, pod: PodId, kept: &[PodId]) -> Option<WorkloadIndex> {
        let pods = &self.cluster.pods;
        for (injector, servers) in self.cluster.injectors() {
            if !servers.iter().filter(|server| pods[**server].is_healthy()).eq([&pod]) {
                continue;
            }

            let awaits_creation = |other: &&PodId| {
                let state = &pods[**other];
                state.is_followed
                    && self.workloads[state.workload].ending > 0
                    && self.cluster.is_client(injector, **other)
            };
            let here = kept.iter().find(|other| self.leaves_before(injector, **other));
            if let Some(other) =
                here.or_else(|| self.drained.values().flatten().filter(awaits_creation).min())
            {
                return Some(pods[*other].workload);
            }
        }
        None
    }

    fn leaves_before(&self, injector: usize, pod: PodId) -> bool {
        let cluster = &self.cluster;
        let state = &cluster.pods[pod];
        if !state.budgets.is_empty() && cluster.spare(state).is_none() {
            return false;
        }

        let servers = || cluster.injectors().flat_map(|(_, servers)| servers);
        let mut own = cluster.injectors().filter(|(_, servers)| servers.contains(&pod));
        let covers_injector = own.any(|(one, _)| servers().any(|server| cluster.is_client(one, *server)));
        !servers().any(|server| *server == pod) || (cluster.is_client(injector, pod) && !covers_injector)
    }
}
