//! Finds the leftovers that the API shows: those of nodes, of pods and of attachments.

use engine::inventory::Node;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use runtime::session::Session;
use serde::{Deserialize, Deserializer};

use super::{Leftover, attachments};
use crate::api::{self, ListSource, LiveNode, PodObject};
use crate::node::drain::pods::pods_on;
use crate::node::drain::surge::REVISION;
use crate::node_test;
use crate::scheduling::cordon::{CORDONED, other_taints};
use crate::scheduling::node_marks;
use crate::verb::Result;

/// Leftovers, each with its node.
type LeftoversByNode = Vec<(String, Leftover)>;

/// A pod that `surge` has taken out of its ReplicaSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedPod {
    /// Its namespace and name.
    pub name: String,
    /// The name of its node.
    pub node: String,
}

/// Returns the answer of each request. A role can lack the right for one of them.
pub(super) async fn find_all(session: &Session) -> Vec<Result<LeftoversByNode>> {
    let Some(kube) = &session.ports.kube else { return Vec::new() };
    let nodes = async {
        let mut found = LeftoversByNode::new();
        for node in api::live_nodes(kube).await?.iter() {
            found.extend(of_node(node).into_iter().map(|leftover| (node.name.clone(), leftover)));
        }
        Ok(found)
    };
    let pods = async {
        let pods = released_pods(kube).await?.into_iter();
        Ok(pods.map(|pod| (pod.node.clone(), Leftover::Pod(pod))).collect())
    };
    let afters = async {
        let afters = attachments::unfinished(kube).await?.into_iter();
        Ok(afters.map(|after| (after.node.clone(), Leftover::After(after))).collect())
    };
    let test_pods = async {
        let pods = node_test::pod::of_other_runs(kube, &session.run_id).await?.into_iter();
        Ok(pods.map(|(node, pod)| (node, Leftover::TestPod(pod))).collect())
    };
    let (nodes, pods, test_pods, afters) = futures::join!(nodes, pods, test_pods, afters);
    vec![nodes, pods, test_pods, afters]
}

/// Returns the leftovers of one node.
pub(super) async fn find(session: &Session, node: &Node) -> Result<Vec<Leftover>> {
    let Some(kube) = &session.ports.kube else { return Ok(Vec::new()) };
    let name = &node.name;
    let mut found = Vec::new();
    if !node.outside_cluster {
        let pods = pods_on(kube, name, ListSource::Cache);
        let (object, pods) = futures::try_join!(api::find_live_node(kube, name), pods)?;
        for pod in pods.iter().filter(|pod| pod.replaced.is_some() && pod.end.is_none()) {
            found.push(Leftover::Pod(ReleasedPod { name: pod.target.to_string(), node: name.clone() }));
        }
        let test_pods = node_test::pod::of_other_runs(kube, &session.run_id).await?.into_iter();
        found.extend(test_pods.filter(|(node, _)| node == name).map(|(_, pod)| Leftover::TestPod(pod)));
        found.extend(object.iter().flat_map(of_node));
    }

    let afters = attachments::unfinished(kube).await?.into_iter();
    found.extend(afters.filter(|after| after.node == *name).map(Leftover::After));
    Ok(found)
}

fn of_node(node: &LiveNode) -> Vec<Leftover> {
    let mut found = Vec::new();
    if other_taints(node).is_some() {
        found.push(Leftover::Taint);
    }

    let mut marks: Vec<String> = node_marks::own(node).map(str::to_string).collect();
    match &node.cordoned_by {
        Some(run) if node.is_unschedulable => {
            found.push(Leftover::Cordon { run: run.clone(), marks, broken: node.broken.clone() })
        }
        Some(_) => {
            marks.push(CORDONED.to_string());
            found.push(Leftover::Marks(marks));
        }
        None if !marks.is_empty() => found.push(Leftover::Marks(marks)),
        None => {}
    }
    found
}

/// Lists the pods of a cluster that `surge` has taken out of their ReplicaSets, unless they are being deleted.
#[runtime::boxed]
pub async fn released_pods(kube: &kube::Client) -> Result<Vec<ReleasedPod>> {
    // The API cannot select by annotations. This leaves out at least the ordinary pods of Deployments.
    let params = ListParams::default().labels(&format!("!{REVISION}"));
    let mut pods = Vec::new();
    let add = |ListedPod(pod): ListedPod| pods.extend(pod);
    api::pages("list the pods", &Api::<Pod>::all(kube.clone()), params, add).await?;
    Ok(pods)
}

/// A pod of a list, if it is released.
#[derive(Clone)]
struct ListedPod(Option<ReleasedPod>);

impl<'de> Deserialize<'de> for ListedPod {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<ListedPod, D::Error> {
        let PodObject { metadata, spec, .. } = PodObject::deserialize(source)?;
        let is_released = metadata.annotations.replaced.is_some() && metadata.deletion_timestamp.is_none();
        Ok(ListedPod(is_released.then(|| ReleasedPod {
            name: format!("{}/{}", metadata.namespace, metadata.name),
            node: spec.node_name.into_owned(),
        })))
    }
}
