//! `gcloud container` for a GKE cluster. The answers follow the reference of the API, whose JSON the command
//! prints. Clusters:
//! <https://cloud.google.com/kubernetes-engine/docs/reference/rest/v1/projects.locations.clusters>.
//! Operations:
//! <https://cloud.google.com/kubernetes-engine/docs/reference/rest/v1/projects.locations.operations>.
//! Commands: <https://cloud.google.com/sdk/gcloud/reference/container/clusters/upgrade>. The answers were
//! never compared with a real cluster.

use std::time::Duration;

use runtime::port::Output;
use serde_json::{Value, json};

use super::{encoded_authority, knows, minor, start_operation};
use crate::cli::{ToolArgs, ToolResult, exit, failure, pretty_json, unsupported};
use crate::clock;
use crate::release::Release;
use crate::world::World;
use crate::world::managed::{ManagedCluster, OperationStatus, PartKind, ProviderOperation};

/// The command for the second step of an upgrade in two steps.
const COMPLETE: &str = "complete-control-plane-upgrade";

const CLUSTERS: &str = "https://container.googleapis.com/v1/projects/p/locations/europe-west3/clusters";

/// Runs `gcloud`. `managed` is the state before the command.
pub(super) fn gcloud(world: &mut World, managed: &ManagedCluster, args: &[&str]) -> ToolResult {
    match args {
        ["container", "clusters", "describe" | "upgrade" | COMPLETE, name, ..] if !knows(world, name) => {
            Err(failed("clusters.describe", &no_cluster(name)))
        }
        ["container", "clusters", "describe", name, ..] => {
            Ok(pretty_json(cluster(managed, name, world.shape.autopilot)))
        }
        ["container", "clusters", "upgrade", name, ..] => upgrade(world, managed, name, args),
        // A copy does not know the versions that the real GKE offers.
        ["container", "get-server-config", ..] if world.shape.copied => Ok(pretty_json(json!({}))),
        ["container", "get-server-config", ..] => Ok(pretty_json(server_config(managed))),
        ["container", "clusters", COMPLETE, ..] if managed.emulated.is_none() => {
            Err(refused(COMPLETE, "no upgrade to complete"))
        }
        ["container", "clusters", COMPLETE, name, ..] => {
            let first = managed.operations.iter().rfind(|op| op.part.is_empty());
            let begun = start_operation(world, "", managed.version(), "").map(|begun| {
                begun.cluster = name.to_string();
                begun.build = first.map(|first| first.build.clone()).unwrap_or_default();
                show(managed, begun)
            });
            Ok(pretty_json(begun.into()))
        }
        ["container", "operations", "list", ..] => {
            Ok(pretty_json(managed.operations.iter().map(|op| show(managed, op)).collect()))
        }
        ["container", "operations", "describe", id, ..] => {
            let found =
                managed.operations.iter().find(|op| op.id == *id).map(|op| pretty_json(show(managed, op)));
            found.ok_or_else(|| failed("operations.describe", &format!("code=404, message=Not found: {id}.")))
        }
        _ => Err(Output { code: 2, ..unsupported("gcloud", args) }),
    }
}

fn failed(command: &str, text: &str) -> Output {
    failure(1, format!("ERROR: (gcloud.container.{command}) {text}\n"))
}

fn refused(verb: &str, why: &str) -> Output {
    failed(&format!("clusters.{verb}"), &format!("ResponseError: code=400, message={why}"))
}

/// Starts an upgrade. With `--async`, the command does not print the operation ID, so clients must look it up
/// in the list.
fn upgrade(world: &mut World, managed: &ManagedCluster, cluster: &str, args: &[&str]) -> ToolResult {
    const OPTIONS: [&str; 3] = ["--node-pool", "--cluster-version", "--control-plane-soak-duration"];
    let [pool, to, soak] =
        OPTIONS.map(|name| ToolArgs::parse(args, &OPTIONS).value(&[name]).unwrap_or_default());
    let refuse = |why: &str| Err(refused("upgrade", why));
    if managed.is_busy() {
        return refuse("Cluster is running incompatible operation.");
    }
    if !pool.is_empty() && world.shape.autopilot {
        return refuse("Autopilot node pools cannot be accessed or modified.");
    }
    let (to, build) =
        if to.is_empty() { (managed.version(), "") } else { to.split_once('-').unwrap_or((to, "")) };
    let now = minor(managed.version());
    // Until the second step of an upgrade, the cluster behaves like this version, and can return to it.
    let old = managed.emulated.as_ref().map(|(old, _)| old.as_str());
    if pool.is_empty() && minor(to) > now + 1 {
        return refuse(&format!("Master cannot be upgraded to \"{to}\": cannot skip a minor version."));
    }
    if pool.is_empty() && minor(to) < now && old != Some(to) {
        return refuse(&format!(
            "Master cannot be upgraded to \"{to}\": specified version is not newer than the current \
             version."
        ));
    }
    if !pool.is_empty() && minor(to) > old.map_or(now, minor) {
        return refuse("Node version must not be greater than the master version.");
    }
    let soak = match soak {
        "" => Duration::ZERO,
        "7d" if pool.is_empty() && minor(to) == now + 1 => Duration::from_secs(7 * 24 * 3600),
        other => {
            return refuse(&format!("the simulator does not support a soak of `{other}` for this upgrade"));
        }
    };
    if let Some(begun) = start_operation(world, pool, to, "") {
        begun.soak = soak;
        begun.cluster = cluster.to_string();
        begun.build = build.to_string();
    }
    Ok(exit(0, "", format!("Upgrading {cluster}...\n")))
}

/// Returns the versions that GKE offers: each release of the cluster's minor version, and of the next one.
fn server_config(managed: &ManagedCluster) -> Value {
    let now = Release::parse(managed.version());
    let all = now.into_iter().flat_map(|now| [now.minor + 1, now.minor]).flat_map(Release::all_of);
    let full =
        |release: Release| managed.provider.version(&release.to_string()).trim_start_matches('v').to_string();
    let versions: Value = all.map(full).collect();
    json!({ "validMasterVersions": versions, "channels": [{ "channel": "REGULAR", "validVersions": versions }] })
}

fn cluster(managed: &ManagedCluster, name: &str, autopilot: bool) -> Value {
    let full = |part: &str, version: &str| managed.shown(part, version).trim_start_matches('v').to_string();
    let status = |part: &str| if managed.running(part).is_some() { "RECONCILING" } else { "RUNNING" };
    let pool = |(name, version)| {
        json!({
            "name": name,
            "version": full(name, version),
            "status": status(name),
            "upgradeSettings": {"maxSurge": 1, "strategy": "SURGE"},
            "management": {"autoRepair": true, "autoUpgrade": true},
        })
    };
    let pools: Value = managed.of_kind(PartKind::Pool).into_iter().map(pool).collect();
    let emulated = managed.emulated.as_ref().map(|(old, _)| format!("1.{}", minor(old))).unwrap_or_default();
    let version = full("", managed.version());
    let status = status("");
    let authority = encoded_authority();
    json!({
        "currentEmulatedVersion": emulated,
        "autopilot": {"enabled": autopilot},
        "name": name,
        "location": "europe-west3",
        "selfLink": format!("{CLUSTERS}/{name}"),
        "status": status,
        "currentMasterVersion": version,
        "nodePools": pools,
        "releaseChannel": {"channel": "REGULAR"},
        "endpoint": "203.0.113.10",
        "masterAuth": {"clusterCaCertificate": authority},
    })
}

fn show(managed: &ManagedCluster, operation: &ProviderOperation) -> Value {
    let ProviderOperation { id, part, state, began, cluster, .. } = operation;
    let (kind, link) = match managed.of_kind(PartKind::Pool).contains_key(part.as_str()) {
        true => ("UPGRADE_NODES", format!("{CLUSTERS}/{cluster}/nodePools/{part}")),
        false => ("UPGRADE_MASTER", format!("{CLUSTERS}/{cluster}")),
    };
    let status = if *state == OperationStatus::Running { "RUNNING" } else { "DONE" };
    let mut shown = json!({
        "name": id,
        "operationType": kind,
        "status": status,
        "targetLink": link,
        "startTime": clock::stamp(*began),
        "zone": "europe-west3",
    });
    if let OperationStatus::Failed(_, text, _) = state {
        shown["error"] = json!({ "code": 13, "message": text });
    }
    shown
}

fn no_cluster(name: &str) -> String {
    format!(
        "ResponseError: code=404, message=Not found: \
         projects/p/locations/europe-west3/clusters/{name}."
    )
}

pub(super) fn lost_answer() -> Output {
    let stderr = "ERROR: HTTPSConnectionPool(host='provider.example', port=443): Max retries exceeded \
        with url: /sim (Caused by ReadTimeoutError)\n";
    failure(1, stderr)
}
