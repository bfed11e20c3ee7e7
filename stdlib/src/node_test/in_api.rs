//! Reads the facts of a node that the API has.

use std::collections::{BTreeMap, BTreeSet};

use engine::node_test::NodeTestFacts;
use k8s_openapi::api::core::v1 as core;
use runtime::action::Context;
use serde_json::Value as Json;

use super::facts::{self, CSI, DEVICE, HANDLER, NODE_OBJECT, RESOURCE, SYSTEM};
use super::observation::NodeObservation;
use crate::api;
use crate::inventory::devices;
use crate::verb::Result;

/// The facts in `status.nodeInfo`, each with its field. The version of the kubelet is not among them, because the plan shows it.
const VERSIONS: [(&str, &str); 3] = [
    ("the container runtime", "containerRuntimeVersion"),
    ("the kernel", "kernelVersion"),
    ("the operating system", "osImage"),
];

/// Longer annotations are documents, such as the arguments of k3s.
const LONGEST_ANNOTATION: usize = 100;

/// The annotations that kup, kubeadm and the kubelet maintain.
const ROUTINE_ANNOTATIONS: [&str; 4] =
    ["kup.dev/", "kubeadm.alpha.", "node.alpha.", "volumes.kubernetes.io/"];

/// Reads the Node object.
pub(super) async fn node(kube: &kube::Client, name: &str) -> Result<Json> {
    api::call(&format!("read node {name}"), api::get(kube, &format!("/api/v1/nodes/{name}"))).await
}

/// Reads the facts of the node with this object.
pub(super) async fn read(cx: &Context, kube: &kube::Client, object: &Json) -> Result<NodeObservation> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let status = &object["status"];
    let mut observation = NodeObservation::default();

    for (fact, field) in VERSIONS {
        facts::set(
            &mut observation.facts,
            SYSTEM,
            fact,
            status["nodeInfo"][field].as_str().unwrap_or_default(),
        );
    }
    for (name, value) in addresses_and_annotations(object) {
        facts::set(&mut observation.facts, NODE_OBJECT, &name, cx.secrets.mask(value));
    }
    let resources = status["allocatable"].as_object().into_iter().flatten();
    let resources =
        resources.filter_map(|(resource, amount)| Some((resource.clone(), amount.as_str()?.to_string())));
    observation.facts.insert(RESOURCE.to_string(), resources.filter(|(_, amount)| amount != "0").collect());
    // An older kubelet or runtime reports no handlers, although it has them.
    if status["runtimeHandlers"].is_array() {
        observation.facts.insert(HANDLER.to_string(), names(&status["runtimeHandlers"]));
    }

    let path = format!("/apis/storage.k8s.io/v1/csinodes/{name}");
    let what = format!("read the CSINode {name}");
    let drivers = async {
        match api::raw(api::get(kube, &path)).await.ok_or_else(|| api::silent(&what))? {
            Ok(object) => Ok(Some(names(&object["spec"]["drivers"]))),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Some(BTreeMap::new())),
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(None),
            Err(error) => Err(api::failure(&what, &error)),
        }
    };
    let (drivers, devices) = futures::try_join!(drivers, devices::of_node(kube, &cx.inventory, name))?;
    match drivers {
        Some(drivers) => drop(observation.facts.insert(CSI.to_string(), drivers)),
        None => observation.cannot_test("the CSI drivers", "kup is not allowed to read CSINodes"),
    }
    match devices {
        Some(devices) => {
            let counts = devices.into_iter().map(|(driver, count)| (driver, count.to_string()));
            observation.facts.insert(DEVICE.to_string(), counts.collect());
        }
        None => observation.cannot_test("DRA devices", "kup is not allowed to list ResourceSlices"),
    }
    Ok(observation)
}

fn addresses_and_annotations(object: &Json) -> BTreeMap<String, String> {
    let mut found: BTreeMap<String, String> = BTreeMap::new();
    for entry in object["status"]["addresses"].as_array().into_iter().flatten() {
        if let (Some(kind), Some(address)) = (entry["type"].as_str(), entry["address"].as_str()) {
            let known = found.entry(kind.to_string()).or_default();
            *known = format!("{known} {address}").trim_start().to_string();
        }
    }

    for (key, value) in object["metadata"]["annotations"].as_object().into_iter().flatten() {
        if !ROUTINE_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix)) {
            let value = value.as_str().filter(|value| value.len() <= LONGEST_ANNOTATION);
            found.insert(format!("annotation {key}"), value.unwrap_or("a long value").to_string());
        }
    }
    found
}

/// Lists the addresses and annotations that a node has changed or lost. New annotations usually come from its drain.
pub(super) fn changes(before: &NodeTestFacts, now: &NodeTestFacts) -> Vec<String> {
    let mut changes = Vec::new();
    for (name, old) in before.get(NODE_OBJECT).into_iter().flatten() {
        match facts::get(now, NODE_OBJECT, name) {
            Some(new) if new == old => {}
            Some(new) => changes.push(format!("its {name} changed from {old} to {new}")),
            None => changes.push(format!("its {name} was removed")),
        }
    }
    changes
}

/// Returns the names in a list of objects.
fn names(list: &Json) -> BTreeMap<String, String> {
    let names = list.as_array().into_iter().flatten().filter_map(|item| item["name"].as_str());
    names.filter(|name| !name.is_empty()).map(|name| (name.to_string(), String::new())).collect()
}

/// Returns the pod CIDRs of all nodes.
pub(super) async fn pod_networks(kube: &kube::Client) -> Result<BTreeSet<String>> {
    let nodes = api::parts::<core::Node, api::Spec<Json>>("list the nodes", kube).await?;
    let networks = nodes.iter().filter_map(|node| node.spec.as_ref()?["podCIDRs"].as_array()).flatten();
    Ok(networks.filter_map(Json::as_str).map(str::to_string).collect())
}
