//! The marks of a drained node. A cordon takes a node out of no load balancer, and an autoscaler removes a node that looks unused.
//! The annotation [`MARKS`] lists what kup has added, so that it removes nothing else: kubeadm itself labels control plane nodes.

use std::collections::BTreeSet;

use engine::applications::returned_node;
use engine::plan::StepId;
use kube::api::ListParams;

use super::Watch;
use super::controller::parts;
use crate::api::LiveNode;
use crate::node::cordon;
use crate::verb::*;

/// The annotation with the keys that kup has added, separated by commas.
const MARKS: &str = "kup.dev/marks";

/// The label with which the service controller and MetalLB send no traffic to a node. MetalLB ignores its value.
/// kubernetes/cloud-provider: controllers/service/controller.go; metallb/metallb: speaker/layer2_controller.go
pub(crate) const NO_TRAFFIC: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The annotation with which Cluster Autoscaler keeps a node. kubernetes/autoscaler: cluster-autoscaler/FAQ.md
pub(crate) const NO_SCALE_DOWN: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

/// The annotation with which Karpenter keeps a node. <https://karpenter.sh/docs/concepts/disruption/>
pub(crate) const NO_DISRUPTION: &str = "karpenter.sh/do-not-disrupt";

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

/// Adds marks to a node that kup has cordoned. Returns whether the node has just left the load balancers.
pub(crate) async fn add(kube: &kube::Client, node: &str, marks: &BTreeSet<String>) -> Result<bool> {
    if marks.is_empty() {
        return Ok(false);
    }
    let has_changed = cordon::change(kube, node, |node| {
        let new: Vec<&String> =
            marks.iter().filter(|mark| !node.has_marks.contains(&mark.as_str())).collect();
        let mut patch = json!({});
        new.iter().for_each(|mark| set(&mut patch, mark, json!("true")));
        let all: BTreeSet<&str> = own(node).chain(new.iter().map(|mark| mark.as_str())).collect();
        patch["metadata"]["annotations"][MARKS] = json!(Vec::from_iter(all).join(","));
        (node.cordoned_by.is_some() && !new.is_empty()).then_some(patch)
    });
    Ok(has_changed.await? && marks.contains(NO_TRAFFIC))
}

/// Adds the removal of kup's marks to a patch of a node.
pub(crate) fn remove(node: &LiveNode, patch: &mut Json) {
    own(node).for_each(|mark| set(patch, mark, Json::Null));
    if node.own_marks.is_some() {
        patch["metadata"]["annotations"][MARKS] = Json::Null;
    }
}

/// Returns the marks that kup has added to a node.
fn own(node: &LiveNode) -> impl Iterator<Item = &str> {
    let listed = node.own_marks.iter().flat_map(|marks| marks.split(','));
    listed.filter(|mark| [NO_TRAFFIC, NO_SCALE_DOWN, NO_DISRUPTION].contains(mark))
}

fn set(patch: &mut Json, mark: &str, value: Json) {
    patch["metadata"][if mark == NO_TRAFFIC { "labels" } else { "annotations" }][mark] = value;
}
