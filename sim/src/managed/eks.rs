//! The EKS API: rest-json as in botocore's model `eks/2017-11-01`, and the output of `aws`. A test checks
//! every answer against that model. See
//! <https://docs.aws.amazon.com/eks/latest/APIReference/API_Operations.html>.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::http::{Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use runtime::port::Output;
use serde_json::{Value, json};

use super::{CLUSTER, encoded_authority, knows, minor, start_operation, update_operations};
use crate::cli::{ToolArgs, ToolResult, failure, pretty_json, unsupported};
use crate::clock;
use crate::node::symptoms::removed_api;
use crate::release::Release;
use crate::release::removed::RemovedApi;
use crate::world::managed::{ManagedCluster, OperationStatus, PartKind, ProviderOperation};
use crate::world::{SharedWorld, World, lock};

/// The beginning of the name of each resource.
const ARN: &str = "arn:aws:eks:eu-central-1:111122223333";

/// The default add-ons of a cluster.
pub(super) const ADDONS: [&str; 3] = ["vpc-cni", "coredns", "kube-proxy"];

const GROUP_TOO_NEW: &str =
    "Nodegroup Kubernetes version should be equal to or minor version(s) behind cluster Kubernetes version";

/// An error of the service: the HTTP status code, the error type and the message.
type EksError = (u16, String, String);

/// The answer of the service.
type EksAnswer = Result<Value, EksError>;

/// Returns the default version of an add-on for a minor version. The numbers are invented, but the format is real.
pub(super) fn addon_version(name: &str, minor: u32) -> String {
    match name {
        "kube-proxy" => format!("v1.{minor}.0-eksbuild.2"),
        "coredns" => format!("v1.{}.4-eksbuild.1", minor - 22),
        _ => format!("v1.{}.2-eksbuild.1", minor - 14),
    }
}

/// Answers a request as the service would, but without HTTP.
pub fn ask(world: &SharedWorld, method: &str, path: &str, query: &str, body: &Value) -> EksAnswer {
    let world = &mut *lock(world);
    update_operations(world);
    let managed = world.managed.clone().ok_or_else(|| not_found("no managed cluster".to_string()))?;
    answer(world, &managed, method, &format!("{path}?{query}"), body)
}

/// Serves the API over HTTP for the real `aws` command, until the listener fails.
pub async fn serve(world: SharedWorld, listener: tokio::net::TcpListener) {
    let handler = move |method: Method, uri: Uri, body: Bytes| async move {
        let body = serde_json::from_slice(&body).unwrap_or(Value::Null);
        respond(ask(&world, method.as_str(), uri.path(), uri.query().unwrap_or(""), &body))
    };
    drop(axum::serve(listener, Router::new().fallback(handler)).await);
}

fn respond(answer: EksAnswer) -> Response {
    let json = |body: Value| ([(header::CONTENT_TYPE, "application/json")], body.to_string());
    match answer {
        Ok(body) => json(body).into_response(),
        Err((code, kind, message)) => {
            let status = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
            (status, [("x-amzn-errortype", kind)], json(json!({ "message": message }))).into_response()
        }
    }
}

/// Answers one request. `managed` is the state before it.
fn answer(world: &mut World, managed: &ManagedCluster, method: &str, url: &str, body: &Value) -> EksAnswer {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let asked =
        |name| query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or("");
    let path: Vec<&str> = path.trim_matches('/').split('/').collect();
    let groups = managed.of_kind(PartKind::Pool);
    let addons = managed.of_kind(PartKind::Addon);
    let missing = |what: &str, name: &str| Err(not_found(format!("No {what} found for name: {name}.")));
    match (method, path.as_slice()) {
        (_, ["clusters", name, ..]) if !knows(world, name) => missing("cluster", name),
        (_, ["clusters", _, "node-groups", name, ..]) if !groups.contains_key(name) => {
            missing("node group", name)
        }
        (_, ["clusters", _, "addons", name, ..]) if !addons.contains_key(name) => missing("addon", name),
        ("GET", ["cluster-versions"]) => Ok(cluster_versions(managed)),
        ("GET", ["clusters", _]) => Ok(cluster(managed)),
        ("POST", ["clusters", _, "updates"]) => update_control_plane(world, managed, body),
        ("GET", ["clusters", _, "updates"]) => {
            let part = asked("nodegroupName").to_string() + asked("addonName");
            let of = managed.operations.iter().filter(|op| op.part == part);
            Ok(json!({ "updateIds": of.map(|op| op.id.as_str()).collect::<Value>() }))
        }
        ("GET", ["clusters", _, "updates", id]) => {
            let found = managed.operations.iter().find(|op| op.id == *id).map(|op| show(managed, op));
            found.ok_or_else(|| not_found(format!("No update found for ID: {id}")))
        }
        ("GET", ["clusters", _, "node-groups"]) => Ok(json!({ "nodegroups": Vec::from_iter(groups.keys()) })),
        ("GET", ["clusters", _, "node-groups", name]) => Ok(group(world, managed, name, groups[name])),
        ("POST", ["clusters", _, "node-groups", name, "update-version"]) => {
            update_group(world, managed, name, body)
        }
        ("GET", ["clusters", _, "addons"]) => Ok(json!({ "addons": Vec::from_iter(addons.keys()) })),
        ("GET", ["clusters", _, "addons", name]) => Ok(addon(name, status(managed, name), addons[name])),
        ("POST", ["clusters", _, "addons", name, "update"]) => {
            update(world, managed, name, body["addonVersion"].as_str().unwrap_or(""), body)
        }
        ("GET", ["addons", "supported-versions"]) => {
            Ok(addon_versions(asked("addonName"), asked("kubernetesVersion")))
        }
        ("POST", ["clusters", _, "insights"]) => Ok(insights(world)),
        _ => Err(not_found(format!("{method} {path:?}"))),
    }
}

fn update_control_plane(world: &mut World, managed: &ManagedCluster, body: &Value) -> EksAnswer {
    let now = minor(managed.version());
    let to = body["version"].as_str().unwrap_or("");
    let old = version_before(managed, world.now()).filter(|old| minor(old) == minor(to));
    if minor(to) != now + 1 && old.is_none() {
        return invalid(&format!("Unsupported Kubernetes minor version update from 1.{now} to {to}"));
    }
    let is_blocked = match old {
        Some(_) => managed.of_kind(PartKind::Pool).values().any(|version| minor(version) == now),
        None => insights(world)["insights"][0]["insightStatus"]["status"] == "ERROR",
    };
    if body["force"] != true && is_blocked {
        let text = "Cluster has upgrade readiness issues. Call ListInsights to view them.";
        return Err((400, "InvalidStateException".to_string(), text.to_string()));
    }
    update(world, managed, "", &old.map_or_else(|| newest(minor(to)), str::to_string), body)
}

fn update_group(world: &mut World, managed: &ManagedCluster, name: &str, body: &Value) -> EksAnswer {
    if body["version"].is_string()
        && world.shape.pools.iter().any(|p| p.node_group() == Some(name) && p.custom_image)
    {
        return invalid("You cannot specify the field kubernetesVersion when using custom AMIs.");
    }
    match minor(body["version"].as_str().unwrap_or(managed.version())) {
        to if to > minor(managed.version()) => invalid(GROUP_TOO_NEW),
        to => update(world, managed, name, &newest(to), body),
    }
}

/// Returns the version to which the control plane can return: the one before its last upgrade, for 7 days.
/// <https://docs.aws.amazon.com/eks/latest/userguide/rollback-cluster.html>
fn version_before(managed: &ManagedCluster, now: Duration) -> Option<&str> {
    let last =
        managed.operations.iter().rev().find(|op| op.part.is_empty() && op.state == OperationStatus::Done)?;
    let is_recent = now.saturating_sub(last.began) <= Duration::from_secs(7 * 24 * 3600);
    (is_recent && minor(&last.from) < minor(&last.to)).then_some(last.from.as_str())
}

fn not_found(text: String) -> EksError {
    (404, "ResourceNotFoundException".to_string(), text)
}

fn invalid(text: &str) -> EksAnswer {
    Err((400, "InvalidParameterException".to_string(), text.to_string()))
}

/// Returns the newest patch release of a minor version, because EKS selects the patch itself.
fn newest(minor: u32) -> String {
    let release = Release::all_of(u16::try_from(minor).unwrap_or(0)).into_iter().next();
    release.map_or_else(|| format!("1.{minor}.0"), |release| release.to_string())
}

fn short(version: &str) -> String {
    format!("1.{}", minor(version))
}

fn status(managed: &ManagedCluster, part: &str) -> &'static str {
    if managed.running(part).is_some() { "UPDATING" } else { "ACTIVE" }
}

fn update(world: &mut World, managed: &ManagedCluster, part: &str, to: &str, body: &Value) -> EksAnswer {
    let token = body["clientRequestToken"].as_str().unwrap_or("");
    let is_repeated = !token.is_empty() && managed.operations.iter().any(|op| op.token == token);
    if !is_repeated && managed.running(part).is_some() {
        let what = if part.is_empty() { "cluster" } else { part };
        let text = format!("Cannot update {what} because an update is already in progress");
        return Err((409, "ResourceInUseException".to_string(), text));
    }
    let Some(begun) = start_operation(world, part, to, token) else { return Ok(Value::Null) };
    begun.force |= !is_repeated && body["force"] == true;
    Ok(show(managed, begun))
}

fn group(world: &World, managed: &ManagedCluster, name: &str, version: &str) -> Value {
    let pool = world.shape.pools.iter().find(|pool| pool.node_group() == Some(name));
    let image = match pool {
        Some(pool) if pool.custom_image => "CUSTOM",
        Some(pool) if pool.gpu > 0 => "AL2023_x86_64_NVIDIA",
        Some(_) | None => "AL2023_x86_64_STANDARD",
    };
    let count = pool.map_or(0, |pool| pool.count);
    let status = status(managed, name);
    let arn = format!("{ARN}:nodegroup/{CLUSTER}/{name}/1");
    let release = format!("{version}-20260101");
    json!({
        "nodegroup": {
            "nodegroupName": name,
            "clusterName": "sim",
            "version": short(version),
            "status": status,
            "nodegroupArn": arn,
            "releaseVersion": release,
            "createdAt": 1700000000,
            "modifiedAt": 1700000000,
            "capacityType": "ON_DEMAND",
            "amiType": image,
            "scalingConfig": {"minSize": count, "maxSize": count + 1, "desiredSize": count},
            "updateConfig": {"maxUnavailable": 1},
            "health": {"issues": []},
            "labels": {},
            "tags": {},
        },
    })
}

fn show(managed: &ManagedCluster, operation: &ProviderOperation) -> Value {
    let ProviderOperation { id, part, from, to, state, began, .. } = operation;
    let (status, errors) = match state {
        OperationStatus::Running => ("InProgress", json!([])),
        OperationStatus::Done => ("Successful", json!([])),
        OperationStatus::Failed(code, text, about) => {
            ("Failed", json!([{ "errorCode": code, "errorMessage": text, "resourceIds": about }]))
        }
    };
    let (kind, parameter, to) = match managed.of_kind(PartKind::Addon).contains_key(part.as_str()) {
        true => ("AddonUpdate", "AddonVersion", to.clone()),
        false if minor(to) < minor(from) => ("VersionRollback", "Version", short(to)),
        false => ("VersionUpdate", "Version", short(to)),
    };
    json!({
        "update": {
            "id": id,
            "status": status,
            "type": kind,
            "params": [{"type": parameter, "value": to}],
            "createdAt": clock::epoch(*began),
            "errors": errors,
        },
    })
}

/// Returns the upgrade insights. The real service searches its audit logs for clients of deprecated APIs. The
/// simulator uses the same fault as the apiserver's metric.
fn insights(world: &mut World) -> Value {
    let minor = world.shape.minor();
    let used = world.nodes.values_mut().find_map(|node| removed_api::used_api(node, minor));
    let (status, reason) = match used {
        Some(RemovedApi { group, version, resource, .. }) => {
            ("ERROR", format!("Deprecated API usage detected: {group}/{version} {resource}"))
        }
        None => ("PASSING", "No deprecated API usage detected within the last 30 days.".to_string()),
    };
    json!({
        "insights": [{
            "id": "9cd91472-f99c-45a9-b7d7-54d4900dee85",
            "name": "Deprecated APIs removed in the next Kubernetes version",
            "category": "UPGRADE_READINESS",
            "kubernetesVersion": format!("1.{}", minor + 1),
            "lastRefreshTime": 1700000000,
            "lastTransitionTime": 1700000000,
            "description": "Checks for usage of deprecated APIs.",
            "insightStatus": {"status": status, "reason": reason},
        }],
    })
}

/// Runs `aws eks VERB --flags`. The AWS CLI names the version flag `--kubernetes-version`
/// (awscli/customizations/eks).
pub(super) fn aws(world: &mut World, managed: &ManagedCluster, args: &[&str]) -> ToolResult {
    let ["eks", verb, rest @ ..] = args else { return Err(unsupported("aws", args)) };
    let of = |name: &str| ToolArgs::parse(rest, &[name]).value(&[name]).unwrap_or_default();
    let base =
        format!("/clusters/{}", if of("--name").is_empty() { of("--cluster-name") } else { of("--name") });
    let [group, addon, version] = ["--nodegroup-name", "--addon-name", "--kubernetes-version"].map(of);
    let (method, url) = match *verb {
        "describe-cluster" => ("GET", base),
        "describe-cluster-versions" => ("GET", "/cluster-versions".to_string()),
        "update-cluster-version" => ("POST", format!("{base}/updates")),
        "list-updates" => ("GET", format!("{base}/updates?nodegroupName={group}&addonName={addon}")),
        "describe-update" => ("GET", format!("{base}/updates/{}", of("--update-id"))),
        "list-nodegroups" => ("GET", format!("{base}/node-groups")),
        "describe-nodegroup" => ("GET", format!("{base}/node-groups/{group}")),
        "update-nodegroup-version" => ("POST", format!("{base}/node-groups/{group}/update-version")),
        "list-addons" => ("GET", format!("{base}/addons")),
        "describe-addon" => ("GET", format!("{base}/addons/{addon}")),
        "update-addon" => ("POST", format!("{base}/addons/{addon}/update")),
        "describe-addon-versions" => {
            ("GET", format!("/addons/supported-versions?addonName={addon}&kubernetesVersion={version}"))
        }
        "list-insights" => ("POST", format!("{base}/insights")),
        _ => return Err(unsupported("aws", args)),
    };
    let body = json!({
        "version": version, "addonVersion": of("--addon-version"),
        "clientRequestToken": of("--client-request-token"), "force": rest.contains(&"--force"),
    });
    let operation: String = verb.split('-').map(|word| word[..1].to_uppercase() + &word[1..]).collect();
    // Version 1 of the CLI prints times as the service sends them, version 2 as text. kup does not read them.
    let answer = answer(world, managed, method, &url, &body).map(pretty_json);
    // After an error, version 2 exits with 254:
    // https://docs.aws.amazon.com/cli/latest/userguide/cli-usage-returncodes.html
    answer.map_err(|(_, kind, message)| failed(&kind, &operation, &message))
}

fn cluster(managed: &ManagedCluster) -> Value {
    let version = short(managed.version());
    let status = status(managed, "");
    json!({
        "cluster": {
            "name": "sim",
            "arn": "arn:aws:eks:eu-central-1:111122223333:cluster/sim",
            "createdAt": 1700000000,
            "version": version,
            "endpoint": "https://EXAMPLE.gr7.eu-central-1.eks.amazonaws.com",
            "certificateAuthority": {"data": encoded_authority()},
            "roleArn": "arn:aws:iam::111122223333:role/eks",
            "status": status,
            "platformVersion": "eks.12",
            "health": {"issues": []},
            "upgradePolicy": {"supportType": "STANDARD"},
            "tags": {},
        },
    })
}

/// Returns the minor version of the cluster, and the next one if Kubernetes has released it.
fn cluster_versions(managed: &ManagedCluster) -> Value {
    let now = minor(managed.version());
    let is_released =
        |minor: &u32| *minor == now || !Release::all_of(u16::try_from(*minor).unwrap_or(0)).is_empty();
    let offer =
        |minor| json!({ "clusterVersion": format!("1.{minor}"), "versionStatus": "STANDARD_SUPPORT" });
    let offers: Value = [now + 1, now].into_iter().filter(is_released).map(offer).collect();
    json!({ "clusterVersions": offers })
}

fn addon(name: &str, status: &str, version: &str) -> Value {
    let arn = format!("{ARN}:addon/{CLUSTER}/{name}/1");
    json!({
        "addon": {
            "addonName": name,
            "clusterName": "sim",
            "status": status,
            "addonVersion": version,
            "addonArn": arn,
            "createdAt": 1700000000,
            "modifiedAt": 1700000000,
            "health": {"issues": []},
            "tags": {},
        },
    })
}

fn addon_versions(name: &str, cluster: &str) -> Value {
    let default = addon_version(name, minor(cluster));
    let next = addon_version(name, minor(cluster) + 1);
    json!({
        "addons": [{
            "addonName": name,
            "type": "networking",
            "owner": "aws",
            "publisher": "eks",
            "addonVersions": [
                {
                    "addonVersion": next,
                    "architecture": ["amd64", "arm64"],
                    "compatibilities": [{
                        "clusterVersion": cluster,
                        "platformVersions": ["*"],
                        "defaultVersion": false,
                    }],
                },
                {
                    "addonVersion": default,
                    "architecture": ["amd64", "arm64"],
                    "compatibilities": [{
                        "clusterVersion": cluster,
                        "platformVersions": ["*"],
                        "defaultVersion": true,
                    }],
                },
            ],
        }],
    })
}

fn failed(kind: &str, operation: &str, message: &str) -> Output {
    failure(255, format!("\nAn error occurred ({kind}) when calling the {operation} operation: {message}\n"))
}

pub(super) fn lost_answer() -> Output {
    let stderr = "\nConnection was closed before we received a valid response from endpoint URL: \
        \"https://eks.eu-central-1.amazonaws.com/clusters/sim\".\n";
    failure(255, stderr)
}
