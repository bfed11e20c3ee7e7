//! Reads and writes the JSON of pods: their node, their phase and the status of their containers.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    condition, field, field_in, from_fields, items, owner_reference, set_condition, set_condition_in,
};

/// Why the containers of a pod do not run, as its status shows it.
pub(crate) struct ContainerProblem {
    /// The reason, such as `CrashLoopBackOff`.
    pub(crate) reason: &'static str,
    /// The message. It can be empty.
    pub(crate) message: String,
    /// The exit code of a container that has ended, and the reason.
    pub(crate) ended: Option<(i32, &'static str)>,
}

/// Returns whether the pod is Ready.
pub(crate) fn ready(pod: &Value) -> bool {
    condition(pod, "Ready")
}

/// Returns the phase of a pod, such as `Running`.
pub(crate) fn phase(pod: &Value) -> &str {
    field_in(pod, "status", "phase").as_str().unwrap_or("Pending")
}

/// Returns whether the pod has succeeded or failed.
pub(crate) fn finished(pod: &Value) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Returns `spec.nodeName`, or an empty string.
pub(crate) fn node(pod: &Value) -> &str {
    field_in(pod, "spec", "nodeName").as_str().unwrap_or("")
}

/// Returns the initial delay of the startup probes. A container that loads a model can need a long one.
pub(crate) fn startup_delay(pod: &Value) -> Duration {
    let containers = items(field_in(pod, "spec", "containers"));
    let delay = containers.filter_map(|c| field_in(c, "startupProbe", "initialDelaySeconds").as_u64()).max();
    Duration::from_secs(delay.unwrap_or_default())
}

/// Sets since when a pod has its node.
pub(crate) fn set_scheduled(pod: &mut Value, time: &str) {
    for condition in pod["status"]["conditions"].as_array_mut().into_iter().flatten() {
        if field(condition, "type") == "PodScheduled" {
            condition["lastTransitionTime"] = json!(time);
        }
    }
}

/// Creates a pod from the template of a workload. It has no `kind` and no `apiVersion`, because the API adds them to each answer.
pub(crate) fn from_template(owner: &Value, template: &Value, name: &str) -> Value {
    let mut metadata = Value::Object(field(template, "metadata").as_object().cloned().unwrap_or_default());
    let mut spec = field(template, "spec").clone();
    metadata["name"] = name.into();
    metadata["namespace"] = field_in(owner, "metadata", "namespace").clone();
    metadata["ownerReferences"] = Value::Array(vec![owner_reference(owner)]);
    if field(&spec, "terminationGracePeriodSeconds").is_null() {
        spec["terminationGracePeriodSeconds"] = 30.into();
    }
    let status = from_fields([("phase", "Pending".into()), ("qosClass", "BestEffort".into())]);
    from_fields([("metadata", metadata), ("spec", spec), ("status", status)])
}

/// Adds a volume with a claim to the `spec` of a pod.
pub(crate) fn add_claim(spec: &mut Value, volume: &str, claim: &str) {
    let mut volumes = spec["volumes"].as_array().cloned().unwrap_or_default();
    volumes.push(json!({"name": volume, "persistentVolumeClaim": {"claimName": claim}}));
    spec["volumes"] = Value::Array(volumes);
}

/// Returns the names of the claims of a pod, or of a template.
pub(crate) fn claims(pod: &Value) -> impl Iterator<Item = &str> {
    let volumes = super::items(field_in(pod, "spec", "volumes"));
    volumes.filter_map(|volume| field_in(volume, "persistentVolumeClaim", "claimName").as_str())
}

/// Sets only the parts of [`set_ready`] that something reads. A large cluster copies, writes and parses each pod many times, and
/// the other parts would be a third of the pod.
pub(crate) fn set_ready_briefly(pod: &mut Value, now: &str) {
    let mut conditions = pod["status"]["conditions"].take();
    if let Some(conditions) = conditions.as_array_mut() {
        conditions.retain(|condition| field(condition, "type") == "PodScheduled");
    }
    let mut status =
        from_fields([("phase", "Running".into()), ("startTime", now.into()), ("conditions", conditions)]);
    for name in ["PodScheduled", "Ready"] {
        set_condition_in(&mut status, (name, "True", "", ""), now);
    }
    pod["status"] = status;
}

/// Sets the status of a pod whose containers are running and ready.
pub(crate) fn set_ready(pod: &mut Value, now: &str, restarts: u32) {
    let status_of = |container: &Value| {
        let image = field(container, "image");
        from_fields([
            ("name", field(container, "name").clone()),
            ("image", image.clone()),
            ("imageID", image.clone()),
            ("ready", true.into()),
            ("started", true.into()),
            ("restartCount", restarts.into()),
            ("state", from_fields([("running", from_fields([("startedAt", now.into())]))])),
            ("lastState", from_fields([])),
        ])
    };
    let containers = items(field_in(pod, "spec", "containers"));
    let statuses: Vec<Value> = containers.map(status_of).collect();
    let status = &mut pod["status"];
    status["phase"] = json!("Running");
    status["startTime"] = json!(now);
    status["containerStatuses"] = Value::Array(statuses);
    for name in ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"] {
        set_condition_in(status, (name, "True", "", ""), now);
    }
}

/// Sets the status of a pod whose containers are running but not ready yet.
pub(crate) fn set_started(pod: &mut Value, now: &str, restarts: u32) {
    set_ready(pod, now, restarts);
    set_not_ready(pod, now);
}

fn set_not_ready(pod: &mut Value, now: &str) {
    for status in pod["status"]["containerStatuses"].as_array_mut().into_iter().flatten() {
        status["ready"] = json!(false);
        status["started"] = json!(false);
    }
    for name in ["Ready", "ContainersReady"] {
        set_condition(pod, (name, "False", "ContainersNotReady", ""), now);
    }
}

/// Sets the status of a pod whose containers do not run.
pub(crate) fn set_waiting(pod: &mut Value, now: &str, problem: &ContainerProblem) {
    set_started(pod, now, u32::from(problem.ended.is_some()));
    if problem.ended.is_none() {
        pod["status"]["phase"] = json!("Pending");
    }
    for status in pod["status"]["containerStatuses"].as_array_mut().into_iter().flatten() {
        status["state"] = json!({"waiting": {"reason": problem.reason, "message": problem.message}});
        match problem.ended {
            Some((code, reason)) => {
                status["lastState"] =
                    json!({"terminated": {"exitCode": code, "reason": reason, "finishedAt": now}});
            }
            None => status["imageID"] = json!(""),
        }
    }
}

/// Sets the status of a pod whose containers have exited.
pub(crate) fn set_stopped(pod: &mut Value, now: &str) {
    set_not_ready(pod, now);
    for status in pod["status"]["containerStatuses"].as_array_mut().into_iter().flatten() {
        status["state"] = json!({"terminated": {"exitCode": 0, "reason": "Completed", "finishedAt": now}});
    }
}
