//! Decides which labels and annotations a drained node needs. A cordon takes a node out of no load balancer, and an autoscaler
//! removes a node that looks unused.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use engine::plan::StepId;
use engine::workloads::{TrafficState, returned_node};
use runtime::failed_read::if_available;
use runtime::step_warnings::warn_in_step;

use crate::api::{LiveNode, NO_DISRUPTION, NO_SCALE_DOWN, NO_TRAFFIC};
use crate::args::{DrainArgs, VerbArgs};
use crate::scheduling::balancers::has_address;
use crate::scheduling::cordon;
use crate::verb::Result;
use crate::workloads::load_balancers::LoadBalancers;
use crate::workloads::watch::WorkloadWatch;
use crate::workloads::watch::reads::autoscaler_status;

/// Decides which labels and annotations a node needs during its drain.
pub(crate) struct NodeLabels {
    watch: Arc<WorkloadWatch>,
    has_autoscaler: OnceLock<bool>,
    /// The nodes that the verb `uncordon` returns.
    returned: OnceLock<BTreeSet<String>>,
}

impl NodeLabels {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> NodeLabels {
        NodeLabels { watch, has_autoscaler: OnceLock::new(), returned: OnceLock::new() }
    }

    /// Returns their keys, and whether the node leaves the load balancers; `None` if it is in none. The caller holds the lock
    /// for decisions until it has recorded them.
    pub(crate) async fn for_drain(
        &self,
        node: &LiveNode,
        step: StepId,
        balancers: &LoadBalancers,
    ) -> Result<(Vec<&'static str>, Option<TrafficState>)> {
        let _lock = self.watch.reads.lock().await;
        let plan = &self.watch.plan;

        // Only the verbs set and remove them. A command of the user would leave them on the node.
        let by_verb = |id: &StepId| plan.step(*id).can_change() && !plan.step(*id).is_custom();
        let returned_by_verb = || {
            plan.ids().filter(by_verb).filter_map(|id| returned_node(plan, id)).map(str::to_string).collect()
        };
        let is_ours = cordon::cordon_owner(node) != cordon::CordonOwner::Other;
        let may_label =
            is_ours && by_verb(&step) && self.returned.get_or_init(returned_by_verb).contains(&node.name);

        let mut wanted = Vec::new();
        let may_exclude = may_label && self.is_enabled(&node.name, |drain| drain.marks_for_balancers);
        let all = balancers.services().await?;
        let mut traffic = balancers.before_cordon(node, all, may_exclude).await?;
        if traffic == Some(TrafficState::Excluded) {
            wanted.push(NO_TRAFFIC);
        }
        if !all.services.iter().any(has_address) {
            traffic = None;
        }

        // Keep autoscalers from deleting the node while it is empty.
        if may_label && self.is_enabled(&node.name, |drain| drain.marks_for_autoscalers) {
            if self.has_autoscaler().await? {
                wanted.push(NO_SCALE_DOWN);
            }
            if node.is_of_karpenter {
                wanted.push(NO_DISRUPTION);
            }
        }

        // A label from an earlier drain stays in the note, so that kup removes it if a Service needs the node.
        wanted.retain(|key| *key == NO_TRAFFIC || !node.has_marks.contains(key));
        Ok((wanted, traffic))
    }

    /// Returns false if an argument of a node's drain turns a label off.
    fn is_enabled(&self, node: &str, is_on: fn(DrainArgs) -> bool) -> bool {
        let mut steps = self.watch.drains.iter().filter(|(_, drained)| *drained == node);
        steps.all(|(step, _)| DrainArgs::of_step(self.watch.plan.step(*step)).is_none_or(is_on))
    }

    /// Returns whether Cluster Autoscaler runs. That of a provider has no pod in the cluster, but writes its status there.
    async fn has_autoscaler(&self) -> Result<bool> {
        if let Some(known) = self.has_autoscaler.get() {
            return Ok(*known);
        }
        let has_pod = self.watch.state().pods.has_cluster_autoscaler();
        let found = has_pod || has_autoscaler_status(&self.watch.kube).await?;
        Ok(*self.has_autoscaler.get_or_init(|| found))
    }
}

/// Returns whether Cluster Autoscaler writes its status.
pub(crate) async fn has_autoscaler_status(kube: &kube::Client) -> Result<bool> {
    let Some(status) = if_available(autoscaler_status(kube).await)? else {
        let gap = "kup is not allowed to read the Cluster Autoscaler status, so it does not protect drained nodes from scale-down";
        warn_in_step(gap.into());
        return Ok(false);
    };
    Ok(status.is_some())
}
