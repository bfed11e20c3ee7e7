//! Reads the facts of a node that the API has.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1 as core;

use super::facts::{self, CSI, DEVICE, HANDLER, RESOURCE, SYSTEM};
use super::look::Look;
use crate::inventory::devices;
use crate::verb::*;

/// The facts in `status.nodeInfo`, each with its field. The version of the kubelet is not among them, because the plan shows it.
const VERSIONS: [(&str, &str); 3] = [
    ("the container runtime", "containerRuntimeVersion"),
    ("the kernel", "kernelVersion"),
    ("the operating system", "osImage"),
];

/// Reads the Node object.
pub(super) async fn node(kube: &kube::Client, name: &str) -> Result<Json> {
    api::call(&format!("read node {name}"), api::get(kube, &format!("/api/v1/nodes/{name}"))).await
}

/// Reads the facts of the node with this object.
pub(super) async fn read(cx: &Context, kube: &kube::Client, object: &Json) -> Result<Look> {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let status = &object["status"];
    let mut look = Look::default();

    for (fact, field) in VERSIONS {
        facts::set(&mut look.facts, SYSTEM, fact, status["nodeInfo"][field].as_str().unwrap_or_default());
    }
    let resources = status["allocatable"].as_object().into_iter().flatten();
    let resources =
        resources.filter_map(|(resource, amount)| Some((resource.clone(), amount.as_str()?.to_string())));
    look.facts.insert(RESOURCE.to_string(), resources.filter(|(_, amount)| amount != "0").collect());
    // An older kubelet or runtime reports no handlers, although it has them.
    if status["runtimeHandlers"].is_array() {
        look.facts.insert(HANDLER.to_string(), names(&status["runtimeHandlers"]));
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
        Some(drivers) => drop(look.facts.insert(CSI.to_string(), drivers)),
        None => look.cannot_test("the CSI drivers", "kup may not read CSINodes"),
    }
    match devices {
        Some(devices) => {
            let counts = devices.into_iter().map(|(driver, count)| (driver, count.to_string()));
            look.facts.insert(DEVICE.to_string(), counts.collect());
        }
        None => look.cannot_test("the devices of DRA", "kup may not list ResourceSlices"),
    }
    Ok(look)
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
