//! Names the workloads whose room the forecast has not checked.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use runtime::failed_read::if_available;

use super::cluster::ForecastCluster;
use super::ids::NodeId;
use crate::api;
use crate::checks::MOST_NAMED;
use crate::scheduling::placement::doubts::UncheckedReason;
use crate::verb::{Result, first_of};

impl ForecastCluster {
    /// Returns a sentence for each reason, about the pods that leave the drained nodes.
    pub(super) fn unchecked_room(&self, drained: &HashSet<&str>, tight_drivers: &[String]) -> Vec<String> {
        let mut workloads: BTreeMap<UncheckedReason, BTreeSet<String>> = BTreeMap::new();
        for pod in self.pods.iter().filter(|pod| pod.is_replaced && !pod.stays) {
            let is_drained = pod.node.is_some_and(|node| drained.contains(self.placement.name(node)));
            if !is_drained || !self.placement.fits_elsewhere(&pod.demand, pod.node) {
                continue;
            }

            let driver = pod.drivers.iter().find(|driver| tight_drivers.contains(driver));
            let why =
                self.placement.unchecked(&pod.demand).or(driver.cloned().map(UncheckedReason::AttachLimit));
            if let Some(why) = why {
                workloads.entry(why).or_default().insert(self.workloads[pod.workload].name.clone());
            }
        }

        let describe = |(why, names)| {
            format!(
                "room for {} was not checked, because {why}",
                first_of(&Vec::from_iter(names), MOST_NAMED)
            )
        };
        workloads.into_iter().map(describe).collect()
    }
}

/// Returns the CSI drivers whose fullest node could not attach its volumes twice. Other limits are unlikely to matter.
pub(super) async fn tight_drivers(kube: &kube::Client, cluster: &ForecastCluster) -> Result<Vec<String>> {
    let mut volumes: BTreeMap<&str, BTreeMap<NodeId, u64>> = BTreeMap::new();
    for pod in &cluster.pods {
        let Some(node) = pod.node else { continue };
        for driver in &pod.drivers {
            *volumes.entry(driver).or_default().entry(node).or_default() += 1;
        }
    }

    let mut tight = Vec::new();
    for (driver, by_node) in volumes {
        let Some((node, most)) = by_node.into_iter().max_by_key(|(_, count)| *count) else { continue };
        let name = cluster.placement.name(node);
        let (what, path) =
            (format!("read the CSINode {name}"), format!("/apis/storage.k8s.io/v1/csinodes/{name}"));
        let Some(object) = if_available(api::unless(&[404], &what, api::get(kube, &path)).await)? else {
            tight.push(driver.to_string());
            continue;
        };

        let object = object.unwrap_or_default();
        let own =
            object["spec"]["drivers"].as_array().into_iter().flatten().find(|own| own["name"] == driver);
        if own.and_then(|own| own["allocatable"]["count"].as_u64()).is_some_and(|limit| limit < 2 * most) {
            tight.push(driver.to_string());
        }
    }
    Ok(tight)
}
