//! `az aks` for an AKS cluster. The answers follow the reference of the API. The command prints the same
//! properties without the enclosing `properties` object:
//! <https://learn.microsoft.com/en-us/rest/api/aks/managed-clusters/get>,
//! <https://learn.microsoft.com/en-us/rest/api/aks/agent-pools/get>. The commands are described in
//! <https://learn.microsoft.com/en-us/cli/azure/aks#az-aks-upgrade> and
//! <https://learn.microsoft.com/en-us/cli/azure/aks/nodepool>. The answers were never compared with a real
//! cluster.

use runtime::port::Output;
use serde_json::{Value, json};

use super::{knows, minor, start_operation};
use crate::cli::{ToolArgs, ToolResult, failure, pretty_json, success, unsupported};
use crate::release::Release;
use crate::world::World;
use crate::world::managed::{ManagedCluster, OperationStatus, PartKind, RESOURCE_GROUP};

const WITH_VALUE: [&str; 7] =
    ["--name", "-n", "--resource-group", "-g", "--kubernetes-version", "-k", "--cluster-name"];

const BUSY: &str = "(OperationNotAllowed) Operation is not allowed because there's an in progress upgrade \
    managed cluster operation on the managed cluster.";

/// Runs `az`. `managed` is the state before the command.
pub(super) fn az(world: &mut World, managed: &ManagedCluster, all: &[&str]) -> ToolResult {
    let args = ToolArgs::parse(all, &WITH_VALUE);
    let of = |names: &[&str]| args.value(names).unwrap_or_default();
    let name = of(&["--name", "-n"]);
    let to = of(&["--kubernetes-version", "-k"]);
    let cluster = if matches!(all, ["aks", "nodepool", ..]) { of(&["--cluster-name"]) } else { name };
    match all {
        _ if !knows(world, cluster) => Err(failed(no_cluster(cluster, of(&["--resource-group", "-g"])))),
        ["aks", "show", ..] => {
            let (version, state) = progress(managed, "", managed.version());
            Ok(pretty_json(cluster_object(version, state, &pools(managed))))
        }
        ["aks", "get-upgrades", ..] => Ok(pretty_json(upgrades(managed))),
        ["aks", "nodepool", "show", ..] => {
            let pool = pools(managed).into_iter().find(|pool| pool["name"] == name);
            pool.map(pretty_json)
                .ok_or_else(|| failed(format!("(NotFound) Could not find agent pool '{name}'.")))
        }
        ["aks", "upgrade", ..] if args.has(&["--control-plane-only"]) => upgrade(world, managed, "", to),
        ["aks", "nodepool", "upgrade", ..] => upgrade(world, managed, name, to),
        _ => Err(Output { code: 2, ..unsupported("az", all) }),
    }
}

fn failed(text: String) -> Output {
    failure(1, format!("ERROR: {text}\n"))
}

fn upgrade(world: &mut World, managed: &ManagedCluster, pool: &str, to: &str) -> ToolResult {
    let now = managed.version();
    if managed.is_busy() {
        return Err(failed(BUSY.to_string()));
    }
    if pool.is_empty() && minor(to) > minor(now) + 1 {
        return Err(failed(format!(
            "(OperationNotAllowed) Upgrading Kubernetes version {now} to {to} is not allowed: it \
             skips a minor version."
        )));
    }
    if !pool.is_empty() && minor(to) > minor(now) {
        return Err(failed(format!(
            "(NodePoolMcVersionIncompatible) Node pool version {to} and control plane version {now} \
             are incompatible."
        )));
    }
    start_operation(world, pool, to, "");
    Ok(success(""))
}

/// Returns the version and the provisioning state that AKS shows for a part. It shows the new version as soon as an
/// upgrade starts. After a failed upgrade, only the state differs.
fn progress<'m>(managed: &'m ManagedCluster, part: &str, version: &'m str) -> (&'m str, &'static str) {
    let Some(last) = managed.operations.iter().rfind(|op| op.part == part) else {
        return (version, "Succeeded");
    };
    match last.state {
        OperationStatus::Running => (&last.to, "Upgrading"),
        OperationStatus::Failed(..) => (&last.to, "Failed"),
        OperationStatus::Done => (&last.to, "Succeeded"),
    }
}

fn pools(managed: &ManagedCluster) -> Vec<Value> {
    let pool = |(index, (name, version))| {
        let (version, state) = progress(managed, name, version);
        let error = match managed.operations.iter().rfind(|op| op.part == name).map(|op| &op.state) {
            Some(OperationStatus::Failed(_, text, about)) => {
                json!({ "code": "UpgradeFailed", "message": format!("{text}: {}", about.join(", ")) })
            }
            _ => Value::Null,
        };
        json!({
            "status": {"provisioningError": error},
            "name": name,
            "orchestratorVersion": version,
            "currentOrchestratorVersion": version,
            "provisioningState": state,
            "powerState": {"code": "Running"},
            "mode": if index == 0 { "System" } else { "User" },
            "upgradeSettings": {"maxSurge": "10%"},
        })
    };
    managed.of_kind(PartKind::Pool).into_iter().enumerate().map(pool).collect()
}

/// Returns the newer patches of the cluster's minor version, and those of the next one.
/// <https://learn.microsoft.com/en-us/rest/api/aks/managed-clusters/get-upgrade-profile>
fn upgrades(managed: &ManagedCluster) -> Value {
    let now = Release::parse(managed.version());
    let all = now.into_iter().flat_map(|now| [now.minor + 1, now.minor]).flat_map(Release::all_of);
    let newer = all.filter(|release| Some(*release) > now);
    let upgrades: Value = newer.map(|release| json!({ "kubernetesVersion": release.to_string() })).collect();
    json!({ "controlPlaneProfile": { "kubernetesVersion": managed.version(), "upgrades": upgrades } })
}

fn no_cluster(cluster: &str, group: &str) -> String {
    format!(
        "(ResourceNotFound) The Resource 'Microsoft.ContainerService/managedClusters/{cluster}' \
         under resource group '{group}' was not found."
    )
}

fn cluster_object(version: &str, state: &str, pools: &[Value]) -> Value {
    json!({
        "name": "sim",
        "location": "germanywestcentral",
        "kubernetesVersion": version,
        "currentKubernetesVersion": version,
        "nodeResourceGroup": RESOURCE_GROUP,
        "fqdn": "sim-1.hcp.germanywestcentral.azmk8s.io",
        "autoUpgradeProfile": {"upgradeChannel": null, "nodeOsUpgradeChannel": "NodeImage"},
        "supportPlan": "KubernetesOfficial",
        "provisioningState": state,
        "powerState": {"code": "Running"},
        "agentPoolProfiles": pools,
    })
}
