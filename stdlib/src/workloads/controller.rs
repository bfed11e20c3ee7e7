//! Reads what the controller of a workload wants. kup does this before it takes the first pod, and again while pods are missing.

use std::time::Duration;

use k8s_openapi::api::core::v1::PodSpec;
use kube::api::ListParams;
use runtime::failed_read::OrLog;
use serde::Deserialize;
use serde_json::Value as Json;

use super::annotations::{self, HEALTH};
use super::may_surge::may_surge;
use crate::api;
use crate::scheduling::placement::requests::PodRequests;
use crate::verb::Result;

/// The controller of a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Controller {
    /// How many pods it wants. `None` if it does not say, or if kup may not read it.
    pub(crate) wanted: Option<u32>,
    pub(super) is_deleted: bool,
    pub(crate) is_ignored: bool,
    pub(crate) has_emptydir: bool,
    /// The requests in its pod template.
    pub(crate) requests: PodRequests,
    /// The `nodeName` in its pod template.
    pub(crate) node_name: Option<String>,
    /// Whether it has not acted on its newest `spec` yet.
    pub(super) is_behind: bool,
    /// For a StatefulSet, whether it replaces all its pods after a change, without waiting for their deletion.
    pub(super) rolls_itself: bool,
    /// Its `minReadySeconds`.
    pub(crate) min_ready: Duration,
    /// Whether its owner allows a second pod.
    pub(crate) surge: Option<bool>,
    /// Whether a rolling restart would start a new pod first.
    pub(super) may_surge: bool,
    /// The message of its condition `ReplicaFailure`.
    pub(super) failure: Option<String>,
    /// The mistakes in its annotations for kup.
    pub(crate) mistakes: Vec<String>,
}

impl Controller {
    /// Reads a controller from its object.
    pub(crate) fn new(object: &Json) -> Controller {
        let metadata = &object["metadata"];
        let spec = &object["spec"];
        let number = |field: &str| spec[field].as_u64().and_then(|number| u32::try_from(number).ok());
        let observed = object["status"]["observedGeneration"].as_i64();
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        let failure = conditions.find(|one| one["reason"] == "FailedCreate" && one["status"] == "True");

        Controller {
            // CloudNativePG calls them instances.
            wanted: number("replicas").or_else(|| number("instances")),
            is_deleted: !metadata["deletionTimestamp"].is_null(),
            is_ignored: annotations::ignores(metadata["annotations"][HEALTH].as_str()),
            has_emptydir: has_emptydir(spec),
            requests: PodRequests::of(&PodSpec::deserialize(&spec["template"]["spec"]).unwrap_or_default()),
            node_name: spec["template"]["spec"]["nodeName"]
                .as_str()
                .filter(|name| !name.is_empty())
                .map(str::to_string),
            is_behind: observed.is_some() && observed < metadata["generation"].as_i64(),
            rolls_itself: spec["updateStrategy"]["type"] != "OnDelete",
            min_ready: Duration::from_secs(number("minReadySeconds").unwrap_or(0).into()),
            surge: annotations::surge(object),
            failure: failure.and_then(|one| one["message"].as_str()).map(str::to_string),
            mistakes: annotations::mistakes(object),
            may_surge: may_surge(&spec["strategy"]),
        }
    }

    /// Returns whether the only pod of this Deployment is replaced before it is evicted. `setting` is that of the drain.
    pub(crate) fn surges(&self, setting: bool) -> bool {
        self.wanted == Some(1) && self.may_surge && self.surge.unwrap_or(setting)
    }
}

/// Returns whether the pod template in a `spec` has an emptyDir.
pub(crate) fn has_emptydir(spec: &Json) -> bool {
    spec["template"]["spec"]["volumes"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|volume| !volume["emptyDir"].is_null())
}

/// Returns whether the annotation of a Deployment would give its only pod a second one, and it does not have it yet.
pub(crate) async fn lacks_surge(kube: &kube::Client, workload: &str) -> bool {
    let Some(ControllerLookup::Object(object)) = find(kube, "apps/v1", workload).await.or_log() else {
        return false;
    };
    let controller = Controller::new(&object);
    controller.surges(true) && !controller.surges(false)
}

/// Returns whether the pod template of a controller in `apps/v1` is known to set `nodeName`.
pub(crate) async fn sets_node_name(kube: &kube::Client, workload: &str) -> Result<bool> {
    let found = find(kube, "apps/v1", workload).await?;
    Ok(matches!(found, ControllerLookup::Object(object) if Controller::new(&object).node_name.is_some()))
}

/// The result of a request for a controller.
pub(super) enum ControllerLookup {
    Object(Json),
    Missing,
    /// kup lacks this right, such as `list deployments.apps`.
    Forbidden(String),
    /// The API does not know its kind.
    UnknownKind,
}

/// Reads the controller with the name `NAMESPACE/KIND/NAME`. The request is a list, so that `kup rbac` needs no `get` permission.
pub(super) async fn find(kube: &kube::Client, api_version: &str, workload: &str) -> Result<ControllerLookup> {
    let (namespace, kind, name) = parts(workload);
    let root = if api_version.contains('/') {
        format!("/apis/{api_version}")
    } else {
        format!("/api/{api_version}")
    };

    let what = format!("read {kind} {namespace}/{name}");
    let plural = match api_version {
        "apps/v1" | "v1" => Some(format!("{}s", kind.to_lowercase())),
        _ => plural_of(kube, &root, kind, &what).await?,
    };
    let Some(plural) = plural else { return Ok(ControllerLookup::UnknownKind) };

    let path = format!("{root}/namespaces/{namespace}/{plural}");
    let params = ListParams::default();
    let list = api::objects(&what, kube, &path, params.fields(&format!("metadata.name={name}"))).await?;
    Ok(match list {
        Some(objects) => {
            objects.into_iter().next().map_or(ControllerLookup::Missing, ControllerLookup::Object)
        }
        None => {
            let group = api_version.split_once('/').map(|(group, _)| format!(".{group}"));
            ControllerLookup::Forbidden(format!("list {plural}{}", group.unwrap_or_default()))
        }
    })
}

/// Asks the API below `root` for the name of the resource of a kind. `what` describes the request in a failure.
async fn plural_of(kube: &kube::Client, root: &str, kind: &str, what: &str) -> Result<Option<String>> {
    let kinds = api::unless(&[403, 404], what, api::get(kube, root)).await?.unwrap_or_default();
    for resource in kinds["resources"].as_array().into_iter().flatten() {
        // The name of a subresource has a slash.
        if resource["kind"] == kind
            && resource["namespaced"] == true
            && let Some(name) = resource["name"].as_str()
            && !name.contains('/')
        {
            return Ok(Some(name.to_string()));
        }
    }
    Ok(None)
}

/// Splits a name into its namespace, its kind and the name in the API.
pub(crate) fn parts(name: &str) -> (&str, &str, &str) {
    let mut parts = name.splitn(3, '/');
    let mut next = || parts.next().unwrap_or_default();
    (next(), next(), next())
}

/// Returns a name for people: `StatefulSet shop/db`.
pub(crate) fn title(name: &str) -> String {
    match parts(name) {
        ("", kind, name) => format!("{kind} {name}"),
        (namespace, kind, name) => format!("{kind} {namespace}/{name}"),
    }
}
