//! Compares the aggregated APIs, such as that of metrics-server. They can fail while their pods stay Ready.

use std::collections::BTreeMap;

use kube::api::ListParams;
use serde_json::Value as Json;

use super::round::ComparisonRound;
use super::{API_SERVICE, Regression};
use crate::api;
use crate::finding::CLUSTER_REGRESSION;
use crate::node_test::facts::{FAILED, OK};
use crate::verb::Result;

const PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

/// Lists the APIServices that have their own server. Returns `None` without the permission.
pub(super) async fn list(kube: &kube::Client) -> Result<Option<Vec<Json>>> {
    let is_aggregated = |object: &str| object.contains("\"service\"");
    api::objects_where("list the API services", kube, PATH, ListParams::default(), is_aggregated).await
}

pub(super) fn facts_of(all: &[Json]) -> BTreeMap<String, String> {
    let result = |service: &Json| if outage(service).is_some() { FAILED } else { OK };
    all.iter().map(|service| (name(service).to_string(), result(service).to_string())).collect()
}

/// Adds a regression for each API that was available, still exists, and is down.
pub(super) fn compare(before: &BTreeMap<String, String>, now: &[Json], round: &mut ComparisonRound) {
    for service in now {
        let name = name(service);
        let Some(condition) = outage(service) else { continue };
        if before.get(name).is_none_or(|result| result != OK) {
            continue;
        }

        let reason = condition["reason"].as_str().unwrap_or("no reason given");
        let text = format!("APIService {name} is unavailable ({reason})");
        let namespace = service["spec"]["service"]["namespace"].as_str().unwrap_or_default();
        let has_no_backend = matches!(reason, "MissingEndpoints" | "EndpointsNotFound" | "ServiceNotFound");
        if has_no_backend && round.excused_namespaces.contains(namespace) {
            round.warnings.push(text);
            continue;
        }

        let hint = format!("check `kubectl describe apiservice {name}` and its pods in {namespace}");
        let finding = CLUSTER_REGRESSION.at(name, text).with_hint(hint);
        round.regressions.push(Regression { fact: (API_SERVICE, name.to_string()), finding });
    }
}

fn name(service: &Json) -> &str {
    service["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns the condition `Available`, unless it is true.
fn outage(service: &Json) -> Option<&Json> {
    let conditions = service["status"]["conditions"].as_array()?;
    conditions.iter().find(|condition| condition["type"] == "Available" && condition["status"] != "True")
}
