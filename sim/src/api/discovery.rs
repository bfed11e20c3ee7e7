//! The discovery endpoints of the API, as far as clients use them.

use std::cmp::Reverse;
use std::sync::Arc;

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::ApiServer;
use super::error::ApiError;
use super::target::{custom, not_served};
use crate::store::ObjectKind;
use crate::store::kind::KINDS;
use crate::world::lock;

/// Answers a request with these parts of a path. Returns `None` if it is not a path of the discovery.
pub(super) fn answer(server: &ApiServer, path: &[&str]) -> Option<Result<Value, ApiError>> {
    Some(match path {
        ["api"] => Ok(json!({"kind": "APIVersions", "versions": ["v1"], "serverAddressByClientCIDRs": []})),
        ["apis"] => Ok(groups(server)),
        ["api", "v1"] => resources(server, "", "v1"),
        ["apis", group, version] => resources(server, group, version),
        ["openapi", "v3"] => Ok(documents(server)),
        ["openapi", "v3", rest @ ..] => document(server, rest),
        _ => return None,
    })
}

/// Returns the built-in kinds that this apiserver serves, and those of CustomResourceDefinitions.
fn kinds(server: &ApiServer) -> impl Iterator<Item = Arc<ObjectKind>> {
    let minor = server.minor();
    KINDS.iter().filter(move |kind| kind.since <= minor).cloned().chain(custom(&lock(&server.world)))
}

/// Lists each group with the versions of all its kinds. A server prefers a stable version to a beta, and that to an alpha.
fn groups(server: &ApiServer) -> Value {
    let mut versions: IndexMap<String, Vec<String>> = IndexMap::new();
    for kind in kinds(server).filter(|kind| !kind.group.is_empty()) {
        versions.entry(kind.group.clone()).or_default().push(kind.version.clone());
    }

    let mut groups = Vec::new();
    for (name, mut all) in versions {
        all.sort_by_key(|version| {
            (version.contains("alpha"), version.contains("beta"), Reverse(version.clone()))
        });
        all.dedup();
        let all: Vec<Value> = all
            .iter()
            .map(|version| json!({"groupVersion": format!("{name}/{version}"), "version": version}))
            .collect();
        groups.push(json!({"name": name, "versions": all, "preferredVersion": all[0]}));
    }
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// Lists the path of each group's OpenAPI document.
fn documents(server: &ApiServer) -> Value {
    let paths = kinds(server).map(|kind| {
        let path = format!("{}/{}", if kind.group.is_empty() { "api" } else { "apis" }, kind.api_version());
        (path.clone(), json!({"serverRelativeURL": format!("/openapi/v3/{path}")}))
    });
    json!({"paths": paths.collect::<Value>()})
}

/// Returns the OpenAPI document of `api/v1` or `apis/GROUP/VERSION`. It has only what clients read before they send an object:
/// whether the server validates fields.
fn document(server: &ApiServer, path: &[&str]) -> Result<Value, ApiError> {
    let (group, version) = match path {
        [_, group, version, ..] => (*group, *version),
        [_, version] => ("", *version),
        _ => ("", ""),
    };
    let mut paths = Value::Null;
    for kind in kinds(server).filter(|kind| kind.group == group && kind.version == version) {
        let path = format!("/{}/{}/{{name}}", path.join("/"), kind.plural());
        paths[path]["patch"] = json!({
            "parameters": [{"name": "fieldValidation", "in": "query", "schema": {"type": "string"}}],
            "responses": {},
            "x-kubernetes-group-version-kind": {"group": group, "version": version, "kind": kind.name},
        });
    }
    if paths.is_null() {
        return Err(ApiError::no_such_path());
    }
    Ok(json!({"openapi": "3.0.0", "info": {"title": "Kubernetes", "version": "v1"}, "paths": paths}))
}

fn resources(server: &ApiServer, group: &str, version: &str) -> Result<Value, ApiError> {
    let kinds: Vec<_> = kinds(server).filter(|kind| kind.group == group && kind.version == version).collect();
    let first = kinds.first().ok_or_else(|| not_served(&format!("/apis/{group}"), server.minor()))?;
    let resource = |kind: &Arc<ObjectKind>| {
        let name = kind.plural();
        let singular = kind.name.to_lowercase();
        json!({
            "name": name,
            "singularName": singular,
            "namespaced": kind.namespaced,
            "kind": kind.name,
            "verbs": ["create", "delete", "get", "list", "patch", "update", "watch"],
        })
    };
    let mut resources: Vec<Value> = kinds.iter().map(resource).collect();
    if group.is_empty() {
        resources.push(eviction_resource());
    }
    Ok(json!({
        "kind": "APIResourceList",
        "apiVersion": "v1",
        "groupVersion": first.api_version(),
        "resources": resources,
    }))
}

fn eviction_resource() -> Value {
    json!({
        "name": "pods/eviction",
        "singularName": "",
        "namespaced": true,
        "group": "policy",
        "version": "v1",
        "kind": "Eviction",
        "verbs": ["create"],
    })
}
