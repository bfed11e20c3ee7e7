//! Counts the devices that drivers offer through Dynamic Resource Allocation (DRA). They are not among the resources of a node.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/dynamic-resource-allocation/#resourceslice>

use std::collections::{BTreeMap, HashMap};

use engine::inventory::Inventory;
use kube::api::ListParams;
use serde_json::Value as Json;

use crate::api;
use crate::verb::Result;

/// The number of devices of each driver.
pub(crate) type DeviceCounts = BTreeMap<String, u64>;

/// Returns the devices of one node, or `None` if kup lacks the right.
pub(crate) async fn of_node(
    kube: &kube::Client,
    inventory: &Inventory,
    node: &str,
) -> Result<Option<DeviceCounts>> {
    let slices =
        slices(kube, inventory, ListParams::default().fields(&format!("spec.nodeName={node}"))).await?;
    Ok(slices.map(|slices| by_node(&slices).remove(node).unwrap_or_default()))
}

/// Returns the number of GPUs that each node offers through DRA. There are none if kup lacks the right.
pub(crate) async fn gpus_by_node(kube: &kube::Client, inventory: &Inventory) -> Result<HashMap<String, u64>> {
    let slices = slices(kube, inventory, ListParams::default()).await?.unwrap_or_default();
    Ok(by_node(&slices).into_iter().map(|(node, devices)| (node, gpus(&devices))).collect())
}

/// Returns the number of GPUs among some devices. The drivers of the vendors are `gpu.nvidia.com`, `gpu.amd.com` and `gpu.intel.com`.
pub(crate) fn gpus(devices: &DeviceCounts) -> u64 {
    devices.iter().filter(|(driver, _)| driver.starts_with("gpu.")).map(|(_, count)| count).sum()
}

async fn slices(kube: &kube::Client, inventory: &Inventory, params: ListParams) -> Result<Option<Vec<Json>>> {
    let version = match inventory.version.as_ref().map_or(0, |version| version.minor().minor) {
        ..32 => return Ok(Some(Vec::new())),
        32..34 => "v1beta1",
        _ => "v1",
    };
    api::objects(
        "list the ResourceSlices",
        kube,
        &format!("/apis/resource.k8s.io/{version}/resourceslices"),
        params,
    )
    .await
}

/// Counts the devices of each node. Only the newest generation of a pool counts.
fn by_node(slices: &[Json]) -> HashMap<String, DeviceCounts> {
    let mut pools: HashMap<(&str, &str, &str), (i64, u64)> = HashMap::new();
    for spec in slices.iter().map(|slice| &slice["spec"]) {
        let (Some(node), Some(driver)) = (spec["nodeName"].as_str(), spec["driver"].as_str()) else {
            continue;
        };
        let generation = spec["pool"]["generation"].as_i64().unwrap_or(0);
        let count = spec["devices"].as_array().map_or(0, Vec::len) as u64;

        let pool = pools
            .entry((node, driver, spec["pool"]["name"].as_str().unwrap_or_default()))
            .or_insert((generation, 0));
        if generation > pool.0 {
            *pool = (generation, 0);
        }
        if generation == pool.0 {
            pool.1 += count;
        }
    }

    let mut nodes: HashMap<String, DeviceCounts> = HashMap::new();
    for ((node, driver, _), (_, count)) in pools {
        *nodes.entry(node.to_string()).or_default().entry(driver.to_string()).or_default() += count;
    }
    nodes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_the_newest_generation_of_each_pool() {
        let slice = |driver: &str, generation: u32, devices: usize| {
            let pool = json!({"name": "w1", "generation": generation});
            json!({"spec": {"nodeName": "w1", "driver": driver, "pool": pool, "devices": vec![json!({}); devices]}})
        };
        let slices = [
            slice("gpu.a.com", 1, 8),
            slice("gpu.a.com", 2, 1),
            slice("gpu.a.com", 2, 2),
            slice("net.a.com", 1, 4),
        ];
        let devices = &by_node(&slices)["w1"];
        assert_eq!((gpus(devices), devices["net.a.com"]), (3, 4));
    }
}
