//! The answers of an apiserver about itself: its version, its health and its metrics.

use axum::Json;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use indoc::formatdoc;
use serde_json::{Value, json};

use super::{ApiServer, discovery};
use crate::node::rancher;
use crate::node::symptoms::removed_api;
use crate::shape;
use crate::world::{emulation, lock};

/// Answers a request about the apiserver itself. Returns `None` for the paths of objects.
pub(super) fn about_server(server: &ApiServer, uri: &Uri) -> Option<Response> {
    // Most requests are for objects of the core group.
    if uri.path().starts_with("/api/v1/") {
        return None;
    }
    let parts: Vec<&str> = uri.path().split('/').skip(1).collect();
    Some(match parts.as_slice() {
        ["version"] => Json(version(server)).into_response(),
        ["metrics"] => removed_api::metrics(&mut lock(&server.world), &server.node).into_response(),
        // A running process answers `ok` even without etcd. On a real apiserver, `livez` fails without etcd only
        // after a while.
        ["livez", ..] => "ok".into_response(),
        [path @ "readyz", ..] | [path @ "healthz"] => health(server, path, uri.query().unwrap_or_default()),
        parts => discovery::answer(server, parts)?.map(Json).into_response(),
    })
}

fn version(server: &ApiServer) -> Value {
    let world = lock(&server.world);
    let process = world.static_pod(&server.node, "kube-apiserver");
    let version = process.and_then(|p| p.image.rsplit_once(':')).map_or("", |(_, tag)| tag);
    let version = rancher::version_of_tag(version);
    let version = world.managed.as_ref().map_or(version.clone(), |managed| managed.shown("", &version));
    let minor = shape::minor(&version).and_then(|minor| u16::try_from(minor).ok()).unwrap_or_default();
    let emulated = process.and_then(|pod| pod.emulates).unwrap_or(minor);
    let compatible = emulation::min_compatibility(minor, emulated);
    let [minor, emulated, compatible] = [minor, emulated, compatible].map(|number| number.to_string());
    json!({
        "major": "1",
        "minor": minor,
        "gitVersion": version,
        "gitCommit": "0000000000000000000000000000000000000000",
        "gitTreeState": "clean",
        "buildDate": "2025-08-13T14:15:20Z",
        "goVersion": "go1.24.5",
        "compiler": "gc",
        "platform": "linux/amd64",
        "emulationMajor": "1",
        "emulationMinor": emulated,
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": compatible,
    })
}

/// The checks are listed for `?verbose`, and whenever one fails.
fn health(server: &ApiServer, path: &str, query: &str) -> Response {
    let etcd = lock(&server.world).etcd.quorum();
    let verbose = query.split('&').any(|param| param.starts_with("verbose"));
    if etcd && !verbose {
        return "ok".into_response();
    }
    let code = if etcd { StatusCode::OK } else { StatusCode::INTERNAL_SERVER_ERROR };
    (code, health_report(path, etcd)).into_response()
}

fn health_report(path: &str, etcd_works: bool) -> String {
    let (sign, result) = if etcd_works { ('+', "ok") } else { ('-', "failed: reason withheld") };
    let end = if etcd_works { "passed" } else { "failed" };
    formatdoc! {"
        [+]ping ok
        [+]log ok
        [{sign}]etcd {result}
        [{sign}]etcd-readiness {result}
        [+]informer-sync ok
        [+]shutdown ok
        {path} check {end}
    "}
}
