//! Reads the state of nodes. Some verbs do this every second, and most need only a small part of a Node object.

use std::borrow::Cow;
use std::cell::RefCell;
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeCondition, Taint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::ListParams;
use serde::de::{Error, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::{LastAnswer, PAGE, call, find, list_again, part};
use crate::verb::Result;

pub(crate) use engine::workloads::NO_TRAFFIC;

/// The annotation with which Cluster Autoscaler keeps a node. kubernetes/autoscaler: cluster-autoscaler/FAQ.md
pub(crate) const NO_SCALE_DOWN: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";

/// The annotation with which Karpenter keeps a node. <https://karpenter.sh/docs/concepts/disruption/>
pub(crate) const NO_DISRUPTION: &str = "karpenter.sh/do-not-disrupt";

thread_local! {
    static NODES: LastAnswer<LiveNode> = RefCell::default();
}

/// The state of a node, as the API shows it. It leaves out the longest parts of a Node object: most labels, the resources, the images,
/// and which client manages which field.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Object")]
pub struct LiveNode {
    pub(crate) name: String,
    /// The version of the object, for patches that must not overwrite the change of another client.
    pub(crate) resource_version: Option<String>,
    /// The run that has cordoned it.
    pub(crate) cordoned_by: Option<String>,
    /// Why it must stay cordoned, although it looks healthy.
    pub(crate) broken: Option<String>,
    /// Whether it has the annotation with the baseline of its node test.
    pub(crate) has_baseline: bool,
    /// Whether it has the annotation with the regressions from that test.
    pub(crate) has_regressions: bool,
    /// The socket of the container runtime that kubeadm uses.
    pub(crate) cri_socket: Option<String>,
    /// The marks for load balancers and autoscalers that it has.
    pub(crate) has_marks: Vec<&'static str>,
    /// The list of those that kup has added.
    pub(crate) own_marks: Option<String>,
    pub(crate) is_of_karpenter: bool,
    pub(crate) is_unschedulable: bool,
    pub(crate) taints: Vec<Taint>,
    /// The condition `Ready`.
    pub(crate) ready: Option<NodeCondition>,
    /// The other conditions that are `True`, such as `DiskPressure`.
    pub(crate) problems: Vec<String>,
    /// The version that the kubelet reports; empty if it is unknown.
    pub(crate) kubelet_version: String,
    /// The name and the version of the container runtime, as in `containerd://2.1.4`.
    pub(crate) runtime: String,
    /// The boot that the kubelet has reported last.
    pub(crate) boot_id: String,
}

impl LiveNode {
    /// Returns whether the node is Ready.
    pub(crate) fn is_ready(&self) -> bool {
        self.ready.as_ref().is_some_and(|ready| ready.status == "True")
    }
}

/// Reads the state of a node.
#[runtime::boxed]
pub async fn live_node(kube: &kube::Client, name: &str) -> Result<LiveNode> {
    call(&format!("read node {name}"), part::<Node, _>(kube, None, name)).await
}

/// Reads the state of a node that may not exist.
pub(crate) async fn find_live_node(kube: &kube::Client, name: &str) -> Result<Option<LiveNode>> {
    find(&format!("read node {name}"), part::<Node, _>(kube, None, name)).await
}

/// Lists the states of all nodes.
pub(crate) async fn live_nodes(kube: &kube::Client) -> Result<Arc<Vec<LiveNode>>> {
    list_again::<Node, _>("list the nodes", kube, None, ListParams::default().limit(PAGE), &NODES).await
}

/// The parts of a Node object that kup reads.
#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Metadata,
    spec: Option<Spec>,
    status: Option<Status>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    resource_version: Option<String>,
    labels: Option<Labels>,
    annotations: Option<Annotations>,
}

#[derive(Default, Deserialize)]
struct Labels {
    #[serde(rename = "node.kubernetes.io/exclude-from-external-load-balancers")]
    no_traffic: Option<IgnoredAny>,
    #[serde(rename = "karpenter.sh/nodepool")]
    karpenter_pool: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct Annotations {
    #[serde(rename = "kup.dev/cordoned")]
    cordoned_by: Option<String>,
    #[serde(rename = "kup.dev/broken")]
    broken: Option<String>,
    #[serde(rename = "kup.dev/baseline")]
    baseline: Option<IgnoredAny>,
    #[serde(rename = "kup.dev/lost")]
    lost: Option<IgnoredAny>,
    #[serde(rename = "kubeadm.alpha.kubernetes.io/cri-socket")]
    cri_socket: Option<String>,
    #[serde(rename = "kup.dev/marks")]
    own_marks: Option<String>,
    #[serde(rename = "cluster-autoscaler.kubernetes.io/scale-down-disabled")]
    no_scale_down: Option<IgnoredAny>,
    #[serde(rename = "karpenter.sh/do-not-disrupt")]
    no_disruption: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
struct Spec {
    unschedulable: Option<bool>,
    taints: Option<Vec<Taint>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    conditions: Option<Conditions>,
    node_info: Option<Info>,
}

/// The conditions of a node, without those that only say that there is no problem.
#[derive(Default)]
struct Conditions {
    ready: Option<NodeCondition>,
    problems: Vec<String>,
}

/// A condition whose texts are still in the answer of the API. Most of them are not needed, and to copy them would take longer than
/// to read the rest of the node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Condition<'a> {
    #[serde(rename = "type", borrow)]
    kind: Text<'a>,
    #[serde(borrow)]
    status: Text<'a>,
    #[serde(borrow)]
    reason: Option<Text<'a>>,
    #[serde(borrow)]
    message: Option<Text<'a>>,
    #[serde(borrow)]
    last_heartbeat_time: Option<Text<'a>>,
    #[serde(borrow)]
    last_transition_time: Option<Text<'a>>,
}

/// A text that is only copied if it contains an escape.
#[derive(Default, Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de> Deserialize<'de> for Conditions {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Conditions, D::Error> {
        deserializer.deserialize_seq(ConditionList)
    }
}

/// Reads the conditions one by one, without a list of all of them.
struct ConditionList;

impl<'de> Visitor<'de> for ConditionList {
    type Value = Conditions;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of conditions")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Conditions, A::Error> {
        let text = |Text(text): Text<'_>| text.into_owned();
        let time = |time: Option<Text<'_>>| {
            let time = time.map(|Text(time)| time.parse().map(Time));
            time.transpose().map_err(A::Error::custom)
        };
        let mut conditions = Conditions::default();
        while let Some(condition) = list.next_element::<Condition<'de>>()? {
            if condition.kind.0 == "Ready" {
                conditions.ready = Some(NodeCondition {
                    type_: text(condition.kind),
                    status: text(condition.status),
                    reason: condition.reason.map(text),
                    message: condition.message.map(text),
                    last_heartbeat_time: time(condition.last_heartbeat_time)?,
                    last_transition_time: time(condition.last_transition_time)?,
                });
            } else if condition.status.0 == "True" {
                conditions.problems.push(text(condition.kind));
            }
        }
        Ok(conditions)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Info {
    kubelet_version: String,
    container_runtime_version: String,
    #[serde(rename = "bootID")]
    boot_id: String,
}

impl From<Object> for LiveNode {
    fn from(Object { metadata, spec, status }: Object) -> LiveNode {
        let spec = spec.unwrap_or_default();
        let status = status.unwrap_or_default();
        let info = status.node_info.unwrap_or_default();
        let Conditions { ready, problems } = status.conditions.unwrap_or_default();
        let Annotations {
            cordoned_by,
            broken,
            baseline,
            lost,
            cri_socket,
            own_marks,
            no_scale_down,
            no_disruption,
        } = metadata.annotations.unwrap_or_default();
        let Labels { no_traffic, karpenter_pool } = metadata.labels.unwrap_or_default();
        let marks =
            [(NO_TRAFFIC, no_traffic), (NO_SCALE_DOWN, no_scale_down), (NO_DISRUPTION, no_disruption)];
        LiveNode {
            name: metadata.name.unwrap_or_default(),
            resource_version: metadata.resource_version,
            cordoned_by,
            broken,
            has_baseline: baseline.is_some(),
            has_regressions: lost.is_some(),
            cri_socket,
            has_marks: marks.into_iter().filter_map(|(mark, value)| value.map(|_| mark)).collect(),
            own_marks,
            is_of_karpenter: karpenter_pool.is_some(),
            is_unschedulable: spec.unschedulable.unwrap_or_default(),
            taints: spec.taints.unwrap_or_default(),
            ready,
            problems,
            kubelet_version: info.kubelet_version,
            runtime: info.container_runtime_version,
            boot_id: info.boot_id,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_the_state_from_a_node_object() {
        let node: LiveNode = serde_json::from_value(json!({
            "kind": "Node", "apiVersion": "v1",
            "metadata": { "name": "w1", "resourceVersion": "7", "labels": { "a": "b" }, "annotations": { "kup.dev/cordoned": "run-1" } },
            "spec": { "podCIDR": "10.244.1.0/24", "unschedulable": true, "taints": [{ "key": "t", "effect": "NoSchedule" }] },
            "status": {
                "images": [{ "names": ["web:1"] }],
                "nodeInfo": { "kubeletVersion": "v1.34.2", "containerRuntimeVersion": "containerd://2.1.4", "bootID": "b-1" },
                "conditions": [
                    { "type": "MemoryPressure", "status": "False", "reason": "KubeletHasSufficientMemory" },
                    { "type": "DiskPressure", "status": "True" },
                    { "type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown",
                        "lastHeartbeatTime": "2026-11-21T11:59:00Z" },
                ],
            },
        }))
        .unwrap();
        assert_eq!((node.name.as_str(), node.resource_version.as_deref()), ("w1", Some("7")));
        assert_eq!((node.cordoned_by.as_deref(), node.cri_socket.as_deref()), (Some("run-1"), None));
        assert_eq!((node.is_unschedulable, node.taints[0].key.as_str()), (true, "t"));
        let ready = node.ready.as_ref().unwrap();
        assert_eq!(ready.reason.as_deref(), Some("NodeStatusUnknown"));
        assert_eq!(ready.last_heartbeat_time.as_ref().unwrap().0.to_string(), "2026-11-21T11:59:00Z");
        assert!(!node.is_ready() && ready.message.is_none());
        assert_eq!(node.problems, ["DiskPressure"]);
        assert_eq!(
            [node.kubelet_version, node.runtime, node.boot_id],
            ["v1.34.2", "containerd://2.1.4", "b-1"]
        );
    }

    #[test]
    fn a_node_without_a_state_is_not_ready() {
        for text in [
            r#"{ "metadata": { "name": "w1" } }"#,
            r#"{ "metadata": {}, "spec": null, "status": { "conditions": null } }"#,
        ] {
            let node: LiveNode = serde_json::from_str(text).unwrap();
            assert!(!node.is_ready() && !node.is_unschedulable && node.kubelet_version.is_empty(), "{text}");
        }
    }
}
