//! The checks that concern drains. They belong to the forecast, so each playbook that drains gets them.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use engine::plan::Plan;
use engine::problem::Finding;
use kube::api::ListParams;

use super::AvailabilityChange;
use super::cluster::ForecastCluster;
use crate::api;
use crate::checks::MOST_NAMED;
use crate::scheduling::{kured, webhooks};
use crate::verb::{Result, first_of};
use crate::workloads::gates::{GateMatches, OperatorReader};
use crate::workloads::{Controller, title};

/// The API of Longhorn since its release 1.3.
const LONGHORN: &str = "/apis/longhorn.io/v1beta2";

/// The values of `node-drain-policy` with which Longhorn keeps the last healthy replica of a volume on its node for ever.
/// <https://longhorn.io/docs/latest/references/settings/#node-drain-policy>
const KEEPS_LAST_REPLICA: [&str; 2] = [DEFAULT_POLICY, "allow-if-replica-is-stopped"];

const DEFAULT_POLICY: &str = "block-if-contains-last-replica";

/// Returns the warnings for the drains of a plan.
pub(super) async fn all(
    kube: &kube::Client,
    cluster: &ForecastCluster,
    availability_changes: &[AvailabilityChange],
    unknown: &mut Vec<String>,
) -> Vec<Finding> {
    let daemon_sets = super::or_unknown(api::daemon_sets(kube).await, unknown);
    let mut warnings: Vec<Finding> = daemon_sets.iter().filter_map(kured::reboots).collect();

    let found = super::or_unknown(webhooks::findings(kube).await.map(|(found, ..)| found), unknown);
    warnings.extend(found.named.into_iter().chain(found.warnings));

    warnings.extend(broken_before(cluster));
    let nodes = availability_changes
        .iter()
        .filter(|availability_change| availability_change.drain.is_some())
        .map(|availability_change| availability_change.node.as_str())
        .collect();
    warnings.extend(fixed_nodes(cluster, &nodes));
    warnings.extend(super::or_unknown(last_replicas(kube, &nodes).await, unknown));
    warnings
}

/// Returns what the gates of a plan find.
pub(super) async fn of_gates(kube: &kube::Client, plan: &Plan) -> GateMatches {
    let own = &plan.workloads.gates;
    let found = OperatorReader::for_plan(kube, own).await;
    found.unwrap_or_else(|failure| GateMatches {
        lines: Vec::new(),
        warnings: vec![Finding::plain(failure.message)],
    })
}

/// Returns a warning for each annotation that has no effect, with the workloads that have it.
pub(super) fn of_annotations(controllers: &HashMap<String, Controller>) -> Vec<Finding> {
    let mut by_mistake: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, controller) in controllers {
        for mistake in &controller.mistakes {
            by_mistake.entry(mistake).or_default().push(title(name));
        }
    }

    let mut warnings = Vec::new();
    for (mistake, mut workloads) in by_mistake {
        workloads.sort();
        workloads.dedup();
        warnings.push(Finding::plain(format!("{}: {mistake}", first_of(&workloads, MOST_NAMED))));
    }
    warnings
}

/// Names the workloads that have pods which are not Ready now.
fn broken_before(cluster: &ForecastCluster) -> Option<Finding> {
    let mut broken = Vec::new();
    for workload in
        cluster.workloads.values().filter(|workload| workload.is_awaited && !workload.has_last_pod())
    {
        let pods = workload.pods.min(workload.size());
        if workload.ready < pods {
            broken.push(format!("{} has {} of {pods}", workload.name, workload.ready));
        }
    }
    if broken.is_empty() {
        return None;
    }

    let names = first_of(&broken, MOST_NAMED);
    Some(Finding::plain(format!("kup will not wait for pods that are already unready: {names}")))
}

/// Names the workloads whose pod template sets `nodeName` to a node that is drained.
fn fixed_nodes(cluster: &ForecastCluster, drained: &BTreeSet<&str>) -> Option<Finding> {
    let mut fixed = Vec::new();
    for workload in cluster.workloads.values() {
        if let Some(node) = workload.controller.node_name.as_deref().filter(|node| drained.contains(node)) {
            fixed.push(format!("{} on {node}", workload.name));
        }
    }
    if fixed.is_empty() {
        return None;
    }

    let names = first_of(&fixed, MOST_NAMED);
    let text = format!(
        "pods with `nodeName` restart on their cordoned node, and are down while it reboots: {names}"
    );
    Some(Finding::plain(text).with_hint("remove `nodeName` from the pod template if they can run elsewhere"))
}

/// Names the volumes of Longhorn whose only healthy replica is on a node that is drained.
async fn last_replicas(kube: &kube::Client, drained: &BTreeSet<&str>) -> Result<Option<Finding>> {
    let list = async |kind: &str| {
        let what = format!("list the Longhorn {kind}");
        let objects = api::objects(&what, kube, &format!("{LONGHORN}/{kind}"), ListParams::default()).await;
        objects.map(Option::unwrap_or_default)
    };
    let replicas = list("replicas").await?;
    if replicas.is_empty() {
        return Ok(None);
    }

    let settings = list("settings").await?;
    let policy = settings.iter().find(|setting| setting["metadata"]["name"] == "node-drain-policy");
    let policy = policy.and_then(|setting| setting["value"].as_str()).unwrap_or(DEFAULT_POLICY);

    // Find the nodes with a healthy replica of each volume.
    let mut nodes_of: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for spec in replicas.iter().map(|replica| &replica["spec"]) {
        let [volume, node, healthy, failed] = ["volumeName", "nodeID", "healthyAt", "failedAt"]
            .map(|field| spec[field].as_str().unwrap_or_default());
        if !healthy.is_empty() && failed.is_empty() {
            nodes_of.entry(volume).or_default().insert(node);
        }
    }

    let mut last: Vec<String> = Vec::new();
    for (volume, nodes) in &nodes_of {
        if nodes.len() == 1 && nodes.is_subset(drained) {
            last.extend(nodes.iter().map(|node| format!("{volume} on {node}")));
        }
    }
    if last.is_empty() || !KEEPS_LAST_REPLICA.contains(&policy) {
        return Ok(None);
    }

    let volumes = first_of(&last, MOST_NAMED);
    let text =
        format!("Longhorn blocks the drain of a node that has a volume's last healthy replica: {volumes}");
    let hint = format!("add a replica, or change Longhorn's `node-drain-policy` (currently `{policy}`)");
    Ok(Some(Finding::plain(text).with_hint(hint)))
}
