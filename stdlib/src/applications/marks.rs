//! Decides which marks a drained node needs. A cordon takes a node out of no load balancer, and an autoscaler removes a node
//! that looks unused.

use std::collections::BTreeSet;

use engine::applications::returned_node;
use engine::plan::StepId;
use kube::api::ListParams;

use super::Watch;
use super::controller::parts;
use crate::api::{LiveNode, NO_DISRUPTION, NO_SCALE_DOWN, NO_TRAFFIC};
use crate::scheduling::cordon;
use crate::verb::*;

/// What kup has read about the cluster.
#[derive(Default)]
pub(super) struct Cluster {
    /// The Services of the type LoadBalancer.
    balancers: Option<Vec<Json>>,
    has_autoscaler: Option<bool>,
    /// The nodes that the verb `uncordon` returns.
    returned: Option<BTreeSet<String>>,
}

impl Watch {
    /// Returns the marks that a node needs for its drain.
    pub(super) async fn marks_for(&self, node: &LiveNode, step: StepId) -> Result<Vec<String>> {
        let cluster = &mut self.shared.lock().await.marks;
        let plan = &self.plan;
        // Only the verbs set and remove marks. A command of the user would leave them on the node.
        let by_verb = |id: &StepId| plan.step(*id).can_change() && !plan.step(*id).is_custom();
        let returned = || {
            plan.ids().filter(by_verb).filter_map(|id| returned_node(plan, id)).map(str::to_string).collect()
        };
        let is_ours = cordon::cordon_owner(node) != cordon::CordonOwner::Other;
        if !is_ours || !by_verb(&step) || !cluster.returned.get_or_insert_with(returned).contains(&node.name)
        {
            return Ok(Vec::new());
        }
        if cluster.balancers.is_none() {
            let services =
                api::objects("list the Services", &self.kube, "/api/v1/services", ListParams::default())
                    .await?;
            if services.is_none() {
                self.state().warn(
                    "kup lacks the right `list services`, so it takes no node out of a load balancer"
                        .to_string(),
                );
            }
            cluster.balancers = Some(
                services
                    .into_iter()
                    .flatten()
                    .filter(|service| service["spec"]["type"] == "LoadBalancer")
                    .collect(),
            );
        }
        if cluster.has_autoscaler.is_none() {
            cluster.has_autoscaler = Some(self.has_autoscaler().await?);
        }
        let balancers = cluster.balancers.as_deref().unwrap_or_default();
        let wanted = [
            (NO_TRAFFIC, !balancers.is_empty() && self.can_others_serve(&node.name, balancers).await?),
            (NO_SCALE_DOWN, cluster.has_autoscaler == Some(true)),
            (NO_DISRUPTION, node.is_of_karpenter),
        ];
        let wanted =
            wanted.into_iter().filter(|(mark, is_wanted)| *is_wanted && !node.has_marks.contains(mark));
        Ok(wanted.map(|(mark, _)| mark.to_string()).collect())
    }

    /// Returns whether Cluster Autoscaler runs. That of a provider has no pod in the cluster, but writes its status there.
    async fn has_autoscaler(&self) -> Result<bool> {
        let has_pod =
            self.state().pods.workloads.keys().any(|name| parts(name).2.contains("cluster-autoscaler"));
        let status =
            api::get(&self.kube, "/api/v1/namespaces/kube-system/configmaps/cluster-autoscaler-status");
        Ok(has_pod || api::unless(&[403, 404], "look for Cluster Autoscaler", status).await?.is_some())
    }

    /// Returns whether the load balancers keep a node without this one.
    async fn can_others_serve(&self, node: &str, balancers: &[Json]) -> Result<bool> {
        let has_other = {
            let state = self.state();
            let mut others =
                self.session.inventory.nodes.values().filter(|other| other.name != node && other.ready);
            others.any(|other| {
                !other.outside_cluster
                    && !other.labels.contains_key(NO_TRAFFIC)
                    && !state.pods.is_reserved(&other.name)
            })
        };
        // With this policy, only the nodes with a pod of the Service get its traffic.
        for service in balancers
            .iter()
            .filter(|service| has_other && service["spec"]["externalTrafficPolicy"] == "Local")
        {
            let text = |field: &str| service["metadata"][field].as_str().unwrap_or_default();
            let path = format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices", text("namespace"));
            let params =
                ListParams::default().labels(&format!("kubernetes.io/service-name={}", text("name")));
            let Some(slices) = api::objects("list the endpoints", &self.kube, &path, params).await? else {
                return Ok(false);
            };
            let endpoints =
                slices.iter().flat_map(|slice| slice["endpoints"].as_array().into_iter().flatten());
            let mut ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).peekable();
            if ready.peek().is_some() && ready.all(|endpoint| endpoint["nodeName"] == node) {
                return Ok(false);
            }
        }
        Ok(has_other)
    }
}
