//! Decides which marks a drained node needs. A cordon takes a node out of no load balancer, and an autoscaler removes a node
//! that looks unused.

use std::collections::BTreeSet;

use engine::applications::{Traffic, returned_node};
use engine::plan::StepId;

use super::Watch;
use super::controller::parts;
use super::traffic::Balancers;
use crate::api::{LiveNode, NO_DISRUPTION, NO_SCALE_DOWN, NO_TRAFFIC};
use crate::scheduling::cordon;
use crate::verb::*;

/// What kup has read about the cluster.
#[derive(Default)]
pub(super) struct Cluster {
    pub(super) balancers: Option<Balancers>,
    has_autoscaler: Option<bool>,
    /// The nodes that the verb `uncordon` returns.
    returned: Option<BTreeSet<String>>,
}

/// The marks that a node needs for its drain.
pub(super) struct Marks {
    pub(super) keys: Vec<String>,
    /// `None` if no load balancer sends traffic to the node anyway.
    pub(super) traffic: Option<Traffic>,
}

impl Watch {
    /// Returns the marks that a node needs for its drain. The caller holds the lock for decisions until it has noted them.
    pub(super) async fn marks_for(&self, node: &LiveNode, step: StepId) -> Result<Marks> {
        let cluster = &mut self.shared.lock().await.marks;
        let plan = &self.plan;

        // Only the verbs set and remove marks. A command of the user would leave them on the node.
        let by_verb = |id: &StepId| plan.step(*id).can_change() && !plan.step(*id).is_custom();
        let returned_by_verb = || {
            plan.ids().filter(by_verb).filter_map(|id| returned_node(plan, id)).map(str::to_string).collect()
        };
        let is_ours = cordon::cordon_owner(node) != cordon::CordonOwner::Other;
        let may_mark = is_ours
            && by_verb(&step)
            && cluster.returned.get_or_insert_with(returned_by_verb).contains(&node.name);

        let mut wanted = Vec::new();
        let may_exclude = may_mark && self.is_mark_on(&node.name, |drain| drain.marks_for_balancers);
        let balancers = self.balancers(&mut cluster.balancers).await?;
        let mut traffic = self.traffic_at_turn(node, balancers, may_exclude).await?;
        if traffic == Some(Traffic::Excluded) {
            wanted.push(NO_TRAFFIC);
        }
        if !balancers.has_address() {
            traffic = None;
        }

        // Keep autoscalers from deleting the node while it is empty.
        if may_mark && self.is_mark_on(&node.name, |drain| drain.marks_for_autoscalers) {
            if cluster.has_autoscaler.is_none() {
                cluster.has_autoscaler = Some(self.has_autoscaler().await?);
            }
            if cluster.has_autoscaler == Some(true) {
                wanted.push(NO_SCALE_DOWN);
            }
            if node.is_of_karpenter {
                wanted.push(NO_DISRUPTION);
            }
        }

        // A label from an earlier drain stays in the note, so that kup removes it if a Service needs the node.
        wanted.retain(|mark| *mark == NO_TRAFFIC || !node.has_marks.contains(mark));
        Ok(Marks { keys: wanted.into_iter().map(str::to_string).collect(), traffic })
    }

    /// Returns false if an argument of a node's drain turns a mark off.
    fn is_mark_on(&self, node: &str, is_on: fn(DrainArgs) -> bool) -> bool {
        let mut steps = self.drains.iter().filter(|(_, drained)| *drained == node);
        steps.all(|(step, _)| DrainArgs::of_step(self.plan.step(*step)).is_none_or(is_on))
    }

    /// Returns whether Cluster Autoscaler runs. That of a provider has no pod in the cluster, but writes its status there.
    async fn has_autoscaler(&self) -> Result<bool> {
        let has_pod =
            self.state().pods.workloads.keys().any(|name| parts(name).2.contains("cluster-autoscaler"));
        Ok(has_pod || has_autoscaler_status(&self.kube).await?)
    }
}

/// Returns whether Cluster Autoscaler writes its status.
pub(crate) async fn has_autoscaler_status(kube: &kube::Client) -> Result<bool> {
    let status = api::get(kube, "/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status");
    let Some(status) = if_available(api::find("look for Cluster Autoscaler", status).await)? else {
        let gap = "kup is not allowed to read the Cluster Autoscaler status, so it does not protect drained nodes from scale-down";
        warn_in_step(gap.into());
        return Ok(false);
    };
    Ok(status.is_some())
}
