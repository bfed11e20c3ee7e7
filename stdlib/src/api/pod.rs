//! The small form of a pod, which the watch, the drains and the search for leftovers read. A large cluster sends millions of pods,
//! so the texts stay in the answer, and the long parts are parsed only by a reader that needs them.

use std::borrow::Cow;
use std::fmt;
use std::hash::BuildHasher;
use std::time::Duration;

use engine::workload_history::ExitKind;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use rustc_hash::FxBuildHasher;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::verb::duration_value;

/// The reasons of a container that waits, although nothing is wrong.
const USUAL_WAITS: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// The reasons of a container that lacks its image, a Secret or a ConfigMap.
const CANNOT_START: [&str; 4] =
    ["ErrImagePull", "ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError"];

/// The parts of a Pod object that kup reads.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodObject<'a> {
    #[serde(borrow)]
    pub(crate) metadata: Metadata<'a>,
    #[serde(borrow)]
    pub(crate) spec: Spec<'a>,
    #[serde(borrow)]
    pub(crate) status: Status<'a>,
}

/// The last exit of one of a pod's containers. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ContainerExit {
    pub(crate) at: i64,
    /// How often this container has exited.
    pub(crate) count: u32,
    /// How many seconds it had run.
    pub(crate) uptime: u64,
    pub(crate) running_since: Option<i64>,
    pub(crate) pod_created: i64,
    pub(crate) kind: ExitKind,
    pub(crate) text: String,
}

impl ContainerExit {
    /// Returns the kubelet's restart count, which grows only when the container runs again.
    pub(crate) fn restarts(&self) -> u32 {
        self.count.saturating_sub(u32::from(self.running_since.is_none()))
    }
}

/// What the scheduler reads of a container.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerShape<'a> {
    #[serde(borrow)]
    resources: UnparsedPart<'a>,
    #[serde(borrow)]
    ports: UnparsedPart<'a>,
    #[serde(borrow)]
    restart_policy: UnparsedPart<'a>,
    #[serde(borrow)]
    name: Cow<'a, str>,
}

impl PodObject<'_> {
    /// Returns the JSON of a pod with only the fields that decide where it fits, and whose it is. Replicas share this text.
    pub(crate) fn shape(&self) -> String {
        let PodObject { metadata, spec, .. } = self;
        let containers = |part: UnparsedPart<'_>| {
            let all: Vec<ContainerShape<'_>> = serde_json::from_str(part.text()).unwrap_or_default();
            serde_json::to_string(&all).unwrap_or_default()
        };
        let mut claims = spec.volumes.items_with("persistentVolumeClaim");
        claims.retain(|volume| volume["persistentVolumeClaim"].is_object());

        let mut annotations = json!({});
        let Annotations { health, replaced, mirror, vpa_updates, .. } = &metadata.annotations;
        for (key, value) in [
            ("kup.dev/health", health.as_deref()),
            ("kup.dev/replaced", replaced.as_deref()),
            ("kubernetes.io/config.mirror", mirror.map(|_| "")),
            ("vpaUpdates", vpa_updates.map(|_| "")),
        ] {
            value.inspect(|value| annotations[key] = json!(value));
        }

        let (namespace, labels, generation) =
            (json!(metadata.namespace), metadata.labels, metadata.generation);
        let owners = serde_json::to_string(&metadata.owner_references).unwrap_or_default();
        let mut text = format!(
            r#"{{"metadata":{{"namespace":{namespace},"labels":{labels},"generation":{generation},"annotations":{annotations},"ownerReferences":{owners}}},"spec":{{"containers":{},"initContainers":{},"volumes":{},"priority":{},"restartPolicy":{}"#,
            containers(spec.containers),
            containers(spec.init_containers),
            Json::Array(claims),
            json!(spec.priority),
            json!(spec.restart_policy),
        );
        for (field, part) in spec.constraints().into_iter().filter(|(_, part)| part.0.is_some()) {
            text += &format!(r#","{field}":{part}"#);
        }
        text + "}}"
    }

    /// Returns a number that changes with the shape of a pod, and is much cheaper. Few of its fields can change.
    pub(crate) fn shape_digest(&self) -> u64 {
        let Spec { containers, resources, tolerations, .. } = self.spec;
        FxBuildHasher
            .hash_one([self.metadata.labels, containers, resources, tolerations].map(UnparsedPart::text))
    }

    pub(crate) fn last_exit(&self) -> Option<ContainerExit> {
        let mut containers = self.status.container_statuses.items_with("terminated");
        // Sidecars are init containers that do not complete.
        let init = self.status.init_container_statuses.items_with("terminated");
        containers.extend(init.into_iter().filter(|one| one["state"]["terminated"]["exitCode"] != 0));

        let exit = containers.iter().filter_map(exit_of).max_by_key(|exit| exit.at)?;
        let created: Json = self.metadata.creation_timestamp.parse().unwrap_or_default();
        Some(ContainerExit { pod_created: seconds(&created).unwrap_or(0), ..exit })
    }
}

fn exit_of(container: &Json) -> Option<ContainerExit> {
    let state = &container["state"];
    let end = state.get("terminated").unwrap_or(&container["lastState"]["terminated"]);
    let at = seconds(&end["finishedAt"])?;
    // A container that failed to start has the epoch as its start time.
    let uptime = seconds(&end["startedAt"]).filter(|start| *start > 0).map_or(0, |start| at.abs_diff(start));
    let running_since = seconds(&state["running"]["startedAt"]);
    let reason = end["reason"].as_str().unwrap_or("Error");

    let name = container["name"].as_str().unwrap_or_default();
    let mut text = format!("container {name} exited with code {} ({reason})", end["exitCode"]);
    if uptime > 0 {
        text += &format!(" after {}", duration_value(Duration::from_secs(uptime)));
    }

    // The kubelet counts a restart only when the container runs again.
    let count = container["restartCount"].as_u64().unwrap_or(0) as u32 + u32::from(running_since.is_none());
    let kind = match reason {
        "OOMKilled" => ExitKind::OutOfMemory,
        "Unknown" | "ContainerStatusUnknown" => ExitKind::Lost,
        _ if end["exitCode"] == 0 => ExitKind::Success,
        _ => ExitKind::Error,
    };
    Some(ContainerExit { at, count, uptime, running_since, pod_created: 0, kind, text })
}

fn seconds(time: &Json) -> Option<i64> {
    Some(time.as_str()?.parse::<Timestamp>().ok()?.as_second())
}

/// A part that is not parsed yet.
#[derive(Clone, Copy, Default, Deserialize, Serialize)]
pub(crate) struct UnparsedPart<'a>(#[serde(borrow)] Option<&'a RawValue>);

impl fmt::Display for UnparsedPart<'_> {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(self.text())
    }
}

impl<'a> UnparsedPart<'a> {
    fn text(self) -> &'a str {
        self.0.map_or("null", RawValue::get)
    }

    /// Parses it. A missing part has the default value.
    pub(crate) fn parse<T: DeserializeOwned + Default>(self) -> serde_json::Result<T> {
        self.0.map_or_else(|| Ok(T::default()), |text| serde_json::from_str(text.get()))
    }

    /// Parses a list, but only if it contains a word.
    fn items_with(self, word: &str) -> Vec<Json> {
        UnparsedPart(self.0.filter(|_| self.contains(word))).parse().unwrap_or_default()
    }

    pub(crate) fn contains(self, word: &str) -> bool {
        self.0.is_some_and(|text| text.get().contains(word))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata<'a> {
    #[serde(borrow)]
    pub(crate) uid: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) resource_version: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) namespace: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) name: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) generate_name: UnparsedPart<'a>,
    #[serde(borrow)]
    pub(crate) creation_timestamp: UnparsedPart<'a>,
    #[serde(borrow)]
    pub(crate) labels: UnparsedPart<'a>,
    #[serde(borrow)]
    generation: UnparsedPart<'a>,
    pub(crate) annotations: Annotations,
    pub(crate) owner_references: Option<Vec<OwnerReference>>,
    pub(crate) deletion_timestamp: Option<Time>,
    pub(crate) finalizers: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
pub(crate) struct Annotations {
    #[serde(rename = "kup.dev/health")]
    pub(crate) health: Option<String>,
    #[serde(rename = "kup.dev/replaced")]
    pub(crate) replaced: Option<String>,
    #[serde(rename = "kubernetes.io/config.mirror")]
    pub(crate) mirror: Option<IgnoredAny>,
    #[serde(rename = "vpaUpdates")]
    vpa_updates: Option<IgnoredAny>,
    #[serde(rename = "kup.dev/node-test")]
    pub(crate) test: Option<IgnoredAny>,
    #[serde(rename = "batch.kubernetes.io/job-index-failure-count")]
    pub(crate) index_failures: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec<'a> {
    #[serde(borrow)]
    pub(crate) node_name: Cow<'a, str>,
    pub(crate) restart_policy: Option<String>,
    pub(crate) priority: Option<i32>,
    pub(crate) termination_grace_period_seconds: Option<i64>,
    #[serde(borrow)]
    node_selector: UnparsedPart<'a>,
    #[serde(borrow)]
    affinity: UnparsedPart<'a>,
    #[serde(borrow)]
    pub(crate) tolerations: UnparsedPart<'a>,
    #[serde(borrow)]
    pub(crate) volumes: UnparsedPart<'a>,
    #[serde(borrow)]
    pub(crate) containers: UnparsedPart<'a>,
    #[serde(borrow)]
    init_containers: UnparsedPart<'a>,
    #[serde(borrow)]
    resources: UnparsedPart<'a>,
    #[serde(borrow)]
    overhead: UnparsedPart<'a>,
    #[serde(borrow)]
    topology_spread_constraints: UnparsedPart<'a>,
    #[serde(borrow)]
    resource_claims: UnparsedPart<'a>,
    #[serde(borrow)]
    scheduler_name: UnparsedPart<'a>,
    #[serde(borrow)]
    preemption_policy: UnparsedPart<'a>,
}

impl<'a> Spec<'a> {
    /// Returns the fields that the scheduler reads whole.
    fn constraints(&self) -> [(&'static str, UnparsedPart<'a>); 9] {
        [
            ("nodeSelector", self.node_selector),
            ("affinity", self.affinity),
            ("tolerations", self.tolerations),
            ("resources", self.resources),
            ("overhead", self.overhead),
            ("topologySpreadConstraints", self.topology_spread_constraints),
            ("resourceClaims", self.resource_claims),
            ("schedulerName", self.scheduler_name),
            ("preemptionPolicy", self.preemption_policy),
        ]
    }

    /// Returns the resources of the containers, if a change to them restarts one.
    pub(crate) fn restarting_resources(&self) -> Option<Box<str>> {
        let containers = self.containers.items_with("RestartContainer");
        let resources = containers.iter().map(|container| container["resources"].to_string());
        (!containers.is_empty()).then(|| resources.collect())
    }

    /// Returns whether the pod must be near other pods.
    pub(crate) fn needs_neighbours(&self) -> bool {
        let affinity: Json = self.affinity.parse().unwrap_or_default();
        !affinity["podAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"][0].is_null()
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status<'a> {
    pub(crate) phase: Option<String>,
    #[serde(borrow)]
    conditions: Option<Vec<Condition<'a>>>,
    #[serde(borrow)]
    init_container_statuses: UnparsedPart<'a>,
    #[serde(borrow)]
    container_statuses: UnparsedPart<'a>,
}

impl<'a> Status<'a> {
    pub(crate) fn condition(&self, kind: &str) -> Option<&Condition<'a>> {
        self.conditions.iter().flatten().find(|condition| condition.kind == kind)
    }

    /// Returns how long a ready pod needed on its node until it last became Ready.
    pub(crate) fn start_time(&self) -> Option<Duration> {
        let since = |kind| self.condition(kind)?.since();
        since("Ready")?.duration_since(since("PodScheduled")?).try_into().ok()
    }

    /// Returns whether a container lacks its image, a Secret or a ConfigMap.
    pub(crate) fn cannot_start(&self) -> bool {
        let lists = [self.init_container_statuses, self.container_statuses];
        let mut containers = lists.into_iter().flat_map(|list| list.items_with("waiting"));
        containers.any(|one| CANNOT_START.iter().any(|reason| one["state"]["waiting"]["reason"] == *reason))
    }

    /// Returns whether a container has crashed, or cannot start.
    pub(crate) fn shows_failure(&self) -> bool {
        let has_failed = |container: &Json| {
            let state = &container["state"];
            container["restartCount"].as_i64().is_some_and(|restarts| restarts > 0)
                || state["terminated"]["exitCode"].as_i64().is_some_and(|code| code != 0)
                || state["waiting"]["reason"].as_str().is_some_and(|reason| !USUAL_WAITS.contains(&reason))
        };
        let lists = [self.init_container_statuses, self.container_statuses];
        lists.iter().any(|list| list.parse::<Vec<Json>>().unwrap_or_default().iter().any(has_failed))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Condition<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) status: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) reason: UnparsedPart<'a>,
    #[serde(borrow)]
    last_transition_time: UnparsedPart<'a>,
}

impl Condition<'_> {
    /// Returns how long the condition has had its status.
    pub(crate) fn age(&self, wall: Duration) -> Duration {
        wall.saturating_sub(Duration::from_secs(
            self.since().map_or(0, |since| since.as_second().unsigned_abs()),
        ))
    }

    fn since(&self) -> Option<Timestamp> {
        self.last_transition_time.0?.get().trim_matches('"').parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_that_only_starts_shows_no_failure() {
        let shows_failure = |list: &str, container: Json| {
            let text = json!({ "status": { list: [container] } }).to_string();
            serde_json::from_str::<PodObject<'_>>(&text).unwrap().status.shows_failure()
        };
        let waits = |reason: &str| json!({ "restartCount": 0, "state": { "waiting": { "reason": reason } } });
        let ends = |code: i32| json!({ "restartCount": 0, "state": { "terminated": { "exitCode": code } } });

        assert!(!shows_failure("containerStatuses", waits("ContainerCreating")));
        assert!(!shows_failure("initContainerStatuses", ends(0)));
        assert!(shows_failure("containerStatuses", waits("ImagePullBackOff")));
        assert!(shows_failure("containerStatuses", json!({ "restartCount": 1, "state": { "running": {} } })));
        assert!(shows_failure("initContainerStatuses", ends(1)));
    }
}
