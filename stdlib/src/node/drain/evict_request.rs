//! Sends an eviction request and interprets the response. kup builds the request itself, because `Api::evict` of kube 5
//! writes `delete_options` instead of `deleteOptions`. The server would then ignore the grace period and the precondition.

use std::time::Duration;

use engine::problem::{Failure, FailureClass};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, DeleteParams, Preconditions};
use kube::core::Status;

use crate::api;
use crate::scheduling::pdbs::why_exhausted;

/// How long to wait after a response without `retryAfterSeconds`. kubectl waits for the same time.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The identity of a pod at the start of the drain. A pod with the same name but another UID is a different pod.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EvictionTarget {
    /// The UID of the pod. It comes first, because a comparison then ends after a few letters.
    pub(crate) uid: String,
    /// The namespace of the pod.
    pub(crate) namespace: String,
    /// The name of the pod.
    pub(crate) name: String,
}

/// The result of an eviction request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EvictionResult {
    /// The API accepted the eviction.
    Accepted,
    /// The pod no longer exists, or another pod has its name.
    Gone,
    /// The eviction is not possible now. Contains the reason, and the time to wait before the next request.
    Later(String, Duration),
    /// A disruption budget blocks the eviction. Contains its name, its numbers, and the time to wait before the next request.
    Held(String, String, Duration),
    /// The eviction will never succeed.
    Refused(Failure),
}

/// Requests the eviction of a pod. With a `version`, the API refuses if the pod has changed since.
pub(crate) async fn evict(
    kube: &kube::Client,
    target: &EvictionTarget,
    grace: Option<u64>,
    version: Option<&str>,
) -> EvictionResult {
    let path = format!("/api/v1/namespaces/{}/pods/{}/eviction", target.namespace, target.name);
    let request = http::Request::post(path)
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(body(target, grace, version).into_bytes());
    let request = match request {
        Ok(request) => request,
        Err(error) => return by_class(Failure::last(format!("cannot evict {target}: {error}"))),
    };
    match api::raw(kube.request_text(request)).await {
        Some(Ok(_)) => EvictionResult::Accepted,
        Some(Err(kube::Error::Api(status))) => judge(target, &status),
        Some(Err(error)) => by_class(api::failure(&format!("evict pod {target}"), &error)),
        None => by_class(api::silent(&format!("evict pod {target}"))),
    }
}

/// Deletes a pod with the same grace period and preconditions as [`evict`], but regardless of its PDB.
pub(super) async fn delete(
    kube: &kube::Client,
    target: &EvictionTarget,
    grace: Option<u64>,
    version: Option<&str>,
) -> EvictionResult {
    let preconditions =
        Preconditions { uid: Some(target.uid.clone()), resource_version: version.map(str::to_string) };
    let params = DeleteParams {
        // Zero would force the deletion, and a StatefulSet could then run the pod twice.
        grace_period_seconds: grace.map(|seconds| u32::try_from(seconds.max(1)).unwrap_or(u32::MAX)),
        preconditions: Some(preconditions),
        ..DeleteParams::default()
    };

    let pods = Api::<Pod>::namespaced(kube.clone(), &target.namespace);
    let what = format!("delete pod {target}");
    match api::raw(pods.delete(&target.name, &params)).await {
        Some(Ok(_)) => EvictionResult::Accepted,
        Some(Err(kube::Error::Api(status))) if matches!(status.code, 404 | 409) => judge(target, &status),
        Some(Err(kube::Error::Api(status))) if status.message.contains("is forbidden: User ") => {
            let failure = api::failure(&what, &kube::Error::Api(status));
            by_class(failure.with_hint(grant_deletion(&target.namespace)))
        }
        Some(Err(error)) => by_class(api::failure(&what, &error)),
        None => by_class(api::silent(&what)),
    }
}

/// Returns the hint for a user who may not delete pods.
pub(crate) fn grant_deletion(namespace: &str) -> String {
    format!(
        "grant `delete pods` in {namespace}, and verify it with `kubectl auth can-i delete pods -n {namespace}`"
    )
}

/// Returns the body of the request. A drain sends one for each pod, so kup writes the text at once. It needs no escapes, because the API
/// allows none of those characters in names, and creates the UIDs and versions itself.
fn body(
    EvictionTarget { uid, namespace, name }: &EvictionTarget,
    grace: Option<u64>,
    version: Option<&str>,
) -> String {
    let metadata = format!(r#"{{"name":"{name}","namespace":"{namespace}"}}"#);
    let grace = grace.map(|seconds| format!(r#","gracePeriodSeconds":{seconds}"#)).unwrap_or_default();
    let version = version.map(|version| format!(r#","resourceVersion":"{version}""#)).unwrap_or_default();
    let options = format!(r#"{{"preconditions":{{"uid":"{uid}"{version}}}{grace}}}"#);
    format!(
        r#"{{"apiVersion":"policy/v1","kind":"Eviction","metadata":{metadata},"deleteOptions":{options}}}"#
    )
}

fn judge(target: &EvictionTarget, status: &Status) -> EvictionResult {
    let details = status.details.as_ref();
    let causes = details.map(|details| details.causes.as_slice()).unwrap_or_default();
    let cause = |reason: &str| causes.iter().find(|cause| cause.reason == reason);
    let wait = details.map(|details| details.retry_after_seconds).filter(|seconds| *seconds > 0);
    let wait = wait.map_or(RETRY_AFTER, |seconds| Duration::from_secs(u64::from(seconds)));
    let later = |why: &str| EvictionResult::Later(why.to_string(), wait);
    match status.code {
        // A webhook may refuse an eviction while its operator moves the pod, as in Strimzi and KubeVirt. It can choose any code.
        _ if status.message.starts_with("admission webhook ") => later(&status.message),
        404 => EvictionResult::Gone,
        // The API server has two texts for a pod that was created again.
        409 if ["UID in precondition", "UID in the precondition"]
            .iter()
            .any(|text| status.message.contains(text)) =>
        {
            EvictionResult::Gone
        }
        // Disruption budgets and the API's rate limit both return 429, but only a budget is named as the cause.
        429 => match cause("DisruptionBudget") {
            Some(cause) => budget(target, &cause.message, wait),
            None if is_throttled(&status.message) => later("the API server is throttling requests"),
            None => later(&status.message),
        },
        403 if cause("NamespaceTerminating").is_some() => {
            EvictionResult::Later("its namespace is being deleted".to_string(), RETRY_AFTER)
        }
        // Waiting does not help here: the API never evicts a pod that two budgets select.
        500 if status.message.contains("more than one PodDisruptionBudget") => {
            let text = format!("pod {target} matches more than one PDB, so it cannot be evicted");
            let hint = format!(
                "check `kubectl get pdb -n {}`, and make sure that only one PDB selects the pod",
                target.namespace
            );
            EvictionResult::Refused(Failure::last(text).with_hint(hint))
        }
        code => {
            let failure =
                api::failure(&format!("evict pod {target}"), &kube::Error::Api(Box::new(status.clone())));
            // kup lacks a login or a right. Other refusals can depend on the state of the pod or of its budget.
            let lacks_permission =
                code == 401 || (code == 403 && status.message.contains("is forbidden: User "));
            if lacks_permission { by_class(failure) } else { later(&failure.message) }
        }
    }
}

/// Returns whether the API itself limits the rate of requests: apiserver, pkg/util/flowcontrol and pkg/server/filters.
fn is_throttled(message: &str) -> bool {
    message.trim().is_empty() || message.to_lowercase().starts_with("too many requests")
}

/// Retries temporary errors, for example while an apiserver restarts. A final error stops the drain.
fn by_class(failure: Failure) -> EvictionResult {
    match failure.class {
        FailureClass::Transient | FailureClass::Unknown => {
            EvictionResult::Later(failure.message, RETRY_AFTER)
        }
        FailureClass::Final => EvictionResult::Refused(failure),
    }
}

/// Shortens the message `The disruption budget db needs 2 healthy pods and has 1 currently`.
fn budget(target: &EvictionTarget, cause: &str, wait: Duration) -> EvictionResult {
    let read = || {
        let (_, about) = cause.split_once("disruption budget ")?;
        // Newer API servers give no numbers for a PDB whose pods cannot be counted.
        if let Some((name, _)) = about.split_once(" does not allow evicting ") {
            return Some((name, cause.to_string()));
        }
        let (name, rest) = about.split_once(" needs ")?;
        let (needs, rest) = rest.split_once(" healthy pods and has ")?;
        let has = rest.split_whitespace().next()?;
        let why = why_exhausted(needs.parse().ok()?, has.parse().ok()?);
        Some((name, format!("PDB {}/{name} {why}", target.namespace)))
    };
    match read() {
        Some((name, wants)) => EvictionResult::Held(name.to_string(), wants, wait),
        None => EvictionResult::Later(cause.to_string(), wait),
    }
}

impl std::fmt::Display for EvictionTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn target() -> EvictionTarget {
        EvictionTarget { namespace: "shop".into(), name: "db-1".into(), uid: "u-1".into() }
    }

    fn answer(status: Json) -> EvictionResult {
        judge(&target(), &serde_json::from_value(status).unwrap())
    }

    #[test]
    fn the_request_body_is_valid() {
        let text = body(&target(), Some(7), None);
        let wanted = concat!(
            r#"{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"db-1","namespace":"shop"},"#,
            r#""deleteOptions":{"preconditions":{"uid":"u-1"},"gracePeriodSeconds":7}}"#,
        );
        assert_eq!(text, wanted);
        let own = body(&target(), None, None);
        assert!(own.ends_with(r#""deleteOptions":{"preconditions":{"uid":"u-1"}}}"#), "{own}");
    }

    #[test]
    fn a_pod_that_has_changed_since_the_decision_is_asked_about_again() {
        let sent: Json = serde_json::from_str(&body(&target(), Some(7), Some("41"))).unwrap();
        assert_eq!(sent["deleteOptions"]["preconditions"], json!({ "uid": "u-1", "resourceVersion": "41" }));

        let message = "Operation cannot be fulfilled on pods \"db-1\": the object has been modified";
        let refusal = answer(json!({ "code": 409, "reason": "Conflict", "message": message }));
        assert!(matches!(refusal, EvictionResult::Later(..)), "{refusal:?}");
    }

    #[test]
    fn waits_for_a_disruption_budget() {
        let why = "The disruption budget db needs 2 healthy pods and has 1 currently";
        let status = json!({
            "code": 429, "message": "Cannot evict pod as it would violate the pod's disruption budget.",
            "details": { "causes": [{ "reason": "DisruptionBudget", "message": why }] },
        });
        let text = "PDB shop/db needs 2 healthy pods, has 1".to_string();
        assert_eq!(answer(status), EvictionResult::Held("db".to_string(), text, RETRY_AFTER));
    }

    #[test]
    fn waits_as_long_as_the_server_says() {
        let why = "The disruption budget db is still being processed by the server.";
        let status = json!({
            "code": 429, "message": "Cannot evict",
            "details": { "retryAfterSeconds": 10, "causes": [{ "reason": "DisruptionBudget", "message": why }] },
        });
        assert_eq!(answer(status), EvictionResult::Later(why.to_string(), Duration::from_secs(10)));
        let throttled = json!({ "code": 429, "message": "Too many requests" });
        assert_eq!(
            answer(throttled),
            EvictionResult::Later("the API server is throttling requests".into(), RETRY_AFTER)
        );
        let webhook = "admission webhook \"virt-launcher-eviction-interceptor.kubevirt.io\" denied the request: \
                       Eviction triggered evacuation of VMI \"shop/db\"";
        let moved = json!({ "code": 429, "message": webhook });
        assert_eq!(answer(moved), EvictionResult::Later(webhook.into(), RETRY_AFTER));
    }

    #[test]
    fn refuses_what_will_never_succeed() {
        let two = json!({ "code": 500, "message": "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support." });
        let right = "pods \"db-1\" is forbidden: User \"ann\" cannot create resource \"pods/eviction\"";
        for status in [two, json!({ "code": 403, "message": right }), json!({ "code": 401 })] {
            assert!(
                matches!(answer(status.clone()), EvictionResult::Refused(f) if f.class == FailureClass::Final),
                "{status}"
            );
        }
    }

    #[test]
    fn a_refusal_is_not_final_because_of_its_code() {
        let webhook = "admission webhook \"x\" denied the request: the operator moves the pod";
        for code in [400, 401, 403, 404, 409, 422, 500] {
            let status = json!({ "code": code, "message": webhook });
            assert_eq!(answer(status), EvictionResult::Later(webhook.into(), RETRY_AFTER), "{code}");
        }
        let policy = "pods \"db-1\" is forbidden: ValidatingAdmissionPolicy 'x' with binding 'x' denied request: it leads";
        for (code, message) in [(422, policy), (403, policy), (403, "pdb disruptions allowed is negative")] {
            let answer = answer(json!({ "code": code, "message": message }));
            assert!(matches!(&answer, EvictionResult::Later(why, _) if why.contains(message)), "{answer:?}");
        }
    }

    #[test]
    fn waits_for_temporary_errors() {
        assert_eq!(answer(json!({ "code": 404 })), EvictionResult::Gone);
        let other = "Precondition failed: UID in precondition: u-1, UID in object meta: u-2";
        assert_eq!(answer(json!({ "code": 409, "message": other })), EvictionResult::Gone);
        let other = "Operation cannot be fulfilled on Pod \"db-0\": the UID in the precondition (u-1) does not match the UID in record (u-2).";
        assert_eq!(answer(json!({ "code": 409, "message": other })), EvictionResult::Gone);
        let ending = json!({ "code": 403, "message": "x", "details": { "causes": [{ "reason": "NamespaceTerminating" }] } });
        assert!(matches!(answer(ending), EvictionResult::Later(..)));
        let restart = json!({ "code": 503, "message": "apiserver is shutting down" });
        assert!(matches!(answer(restart), EvictionResult::Later(..)));
    }
}
