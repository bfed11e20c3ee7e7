//! Finds the pods that use up a PDB because their node is down or gone. Relaxing or bypassing such a PDB stops one more replica
//! than its owner has allowed, which can cost a database its quorum.

use engine::inventory::Inventory;
use engine::problem::Advice;
use k8s_openapi::api::core::v1::Pod;

use super::ForecastCluster;
use crate::health::lost_node::NodeAbsence;
use crate::{api, health};

/// The pods of one PDB that have no working node before the run.
#[derive(Clone, Default)]
pub(super) struct StrandedPods {
    /// A node that is down, and still holds one of them.
    held: Option<(String, NodeAbsence)>,
    /// A node that is down, and whose pod has a replacement. It only matters while a pod is unschedulable.
    replaced: Option<(String, NodeAbsence)>,
    /// The number of replaced pods. They stay Terminating while their node is down.
    pub(super) terminating: i32,
    has_unschedulable: bool,
    /// The number of stateful pods on lost nodes. Kubernetes does not replace them.
    pub(super) lost: usize,
    /// An unschedulable pod of a stateful workload. Deleting a lost node leaves one if no other node can run it.
    stateful: Option<String>,
}

impl StrandedPods {
    /// Adds a pod that the PDB selects, even if it is terminating. `absence` is that of its node.
    pub(super) fn add(&mut self, pod: &Pod, absence: Option<NodeAbsence>, is_stateful: bool) {
        if let (Some(node), Some(absence)) = (api::node_name(pod), absence) {
            let is_replaced = pod.metadata.deletion_timestamp.is_some() && !is_stateful;
            let known = if is_replaced { &mut self.replaced } else { &mut self.held };
            *known = Some((node.to_string(), absence));
            self.terminating += i32::from(is_replaced);
            self.lost += usize::from(is_stateful && absence == NodeAbsence::Lost);
        } else if health::pod::unschedulable(pod).is_some() {
            self.has_unschedulable = true;
            if is_stateful {
                self.stateful = Some(api::full_name(&pod.metadata));
            }
        }
    }

    /// Returns the node that is down and uses up the PDB.
    pub(super) fn node(&self) -> Option<&(String, NodeAbsence)> {
        self.held.as_ref().or(self.replaced.as_ref().filter(|_| self.has_unschedulable))
    }

    /// Returns the advice that replaces any change to the PDB, or `None` if no pod is stranded.
    pub(super) fn advice(&self) -> Option<Advice> {
        if let Some((node, absence)) = self.node() {
            return Some(absence.pod_advice(&Inventory::default(), node).into());
        }

        let pod = self.stateful.as_ref()?;
        let text = format!(
            "pod {pod} is already Pending, so add a node that can run it. If its local volume was on a deleted node, \
             delete its PVC and the pod, and rebuild this replica from the others"
        );
        Some(text.into())
    }
}

impl ForecastCluster {
    /// Notes which NotReady nodes kup has logged in to, so that no advice removes them.
    pub fn note_logins(&mut self, inventory: &Inventory) {
        for budget in &mut self.budgets {
            let StrandedPods { held, replaced, .. } = &mut budget.stranded;
            for (node, absence) in held.iter_mut().chain(replaced) {
                *absence = absence.with_login(inventory, node);
            }
        }
    }
}
