//! Finds the pods that the scheduler preempts for a pod that fits nowhere else. It avoids breaking a PDB, but does so if it must.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/>

use std::cmp::Reverse;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use runtime::port::Ports;

use super::cluster::{ForecastCluster, ForecastObjects};
use super::ids::{NodeId, PodId};
use super::{AvailabilityChange, DrainStep, controllers};
use crate::api;
use crate::node::drain::pods::{WholePod, daemon_sets};
use crate::verb::Result;
use crate::workloads::pre_cordon::preemption::{Preemption, PreemptionQuery};

impl ForecastCluster {
    /// Returns whether the loss of a pod breaks its PDB or its majority, or takes the last of several pods. A DaemonSet needs
    /// each pod, because no other node can replace it.
    pub(super) fn is_needed(&self, id: PodId) -> bool {
        let pod = &self.pods[id];
        let workload = &self.workloads[pod.workload];
        if workload.is_daemon_set {
            return pod.is_healthy() && !workload.is_ignored && !workload.may_be_preempted;
        }

        let least = if workload.is_stateful && workload.need > 2 {
            workload.need / 2 + 1
        } else {
            usize::from(workload.need > 1)
        };
        let is_protected =
            pod.is_healthy() && workload.moves && !workload.is_bypassed && !workload.may_be_preempted;
        is_protected && (!self.allows(pod, false) || workload.ready <= least)
    }

    /// Returns the node that the scheduler frees for a pod, and the pods that it preempts there.
    pub(super) fn victims(&mut self, id: PodId) -> Option<(NodeId, Vec<PodId>)> {
        let priority = self.pods[id].preempts.filter(|own| *own > 0)?;
        let mut candidates = Vec::new();
        for node in (0..self.placement.nodes.len()).map(NodeId) {
            // The room of pods with a negative priority counts as free anyway.
            let mut lower = self.placement.nodes[node].pods.clone();
            lower.retain(|other| {
                let other = &self.pods[*other];
                (0..priority).contains(&other.priority)
                    && (!other.stays || self.workloads[other.workload].is_daemon_set)
            });
            // Among equal priorities, the older pod is more important, which is usually that of a DaemonSet.
            lower.sort_by_key(|other| {
                let other = &self.pods[*other];
                (self.allows(other, false), Reverse(other.priority), !other.stays)
            });

            // The scheduler removes them all, and then spares as many as it can, the most important ones first.
            let ForecastCluster { placement, pods, .. } = self;
            lower.iter().for_each(|other| placement.lift(*other, &pods[*other].demand, node));
            let helps = placement.fits(&pods[id].demand, node);
            let mut victims = Vec::new();
            for other in lower {
                placement.put_back(other, &pods[other].demand, node);
                if helps && !placement.fits(&pods[id].demand, node) {
                    placement.lift(other, &pods[other].demand, node);
                    victims.push(other);
                }
            }
            victims.iter().for_each(|other| placement.put_back(*other, &pods[*other].demand, node));
            candidates.extend(helps.then_some((node, victims)));
        }

        // The scheduler knows PDBs, but no majorities. Among equal nodes, assume the worst.
        candidates.into_iter().min_by_key(|(_, victims)| {
            let broken = victims.iter().filter(|pod| !self.allows(&self.pods[**pod], false)).count();
            let highest = victims.iter().map(|pod| self.pods[*pod].priority).max();
            (broken, highest, victims.len(), !victims.iter().any(|pod| self.is_needed(*pod)))
        })
    }
}

/// Plays the drains of some nodes on the run's model of the cluster, for the check before a cordon.
pub(crate) fn foresee<'q>(
    ports: &'q Ports,
    question: PreemptionQuery<'q>,
) -> BoxFuture<'q, Result<Vec<Preemption>>> {
    Box::pin(async move {
        let kube = api::client(ports)?;
        let (budgets, daemon_sets, controllers) = futures::try_join!(
            api::all::<PodDisruptionBudget>("list PDBs", &kube),
            daemon_sets(&kube),
            controllers(&kube),
        )?;
        let (nodes, volumes) = (question.all_nodes, question.volumes);
        let mut cluster = ForecastCluster::new(ForecastObjects {
            nodes,
            budgets,
            daemon_sets,
            volumes,
            ..ForecastObjects::default()
        });
        for known in question.pods {
            let WholePod(mut pod, drained) =
                serde_json::from_str(&known.shape).map_err(|error| api::unreadable("read a pod", error))?;
            let ready = PodCondition { type_: "Ready".into(), status: "True".into(), ..Default::default() };
            pod.metadata.name = Some(known.name);
            pod.spec.get_or_insert_default().node_name = Some(known.node).filter(|node| !node.is_empty());
            pod.status =
                known.is_healthy.then(|| PodStatus { conditions: Some(vec![ready]), ..Default::default() });
            cluster.add(&pod, &drained);
        }
        cluster.connect();
        cluster.expect_waits(true, controllers);

        let drain = DrainStep { has_rounds: true, ..DrainStep::of(question.drain) };
        let mut availability_changes = Vec::new();
        for (at, drain) in [(0, Some(drain)), (60_000, None)] {
            let availability_change = |node: &String| AvailabilityChange {
                at,
                node: node.clone(),
                drain: drain.clone(),
                is_new: false,
            };
            availability_changes.extend(question.nodes.iter().map(availability_change));
        }
        cluster.expect_bypass(&availability_changes);

        let mut harmful = Vec::new();
        for (victim, by) in cluster.play(&availability_changes).preemptions {
            harmful.push(Preemption {
                victim: cluster.workloads[victim].full_name.clone(),
                by: cluster.workloads[by].full_name.clone(),
            });
        }
        Ok(harmful)
    })
}
