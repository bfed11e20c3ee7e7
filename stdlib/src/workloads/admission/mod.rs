//! Asks the API server whether it would admit the pod that replaces an evicted one. The request is a dry run, so it passes all
//! webhooks and policies, and stores nothing.
//!
//! It sends the pod template, because webhooks have already mutated the running pod.

mod dry_run_error;
pub(super) mod on_server;
mod quota;
mod rate_limit;
pub(super) mod replacement;

use engine::problem::{Failure, FailureClass, Finding};
use runtime::failed_read::{OrLog, if_available};
use runtime::port::{self, Clock};
use serde_json::{Value as Json, json};

use self::dry_run_error::NO_PERMISSION;
use self::rate_limit::DryRunSeries;
use self::replacement::{REPLICA_SET_USER, ReplacementPod, SamplePod};
use super::controller::{parts, title};
use crate::api;
use crate::finding::{ADMISSION, WEBHOOK};
use crate::verb::{Result, rest_in_parens};

pub(crate) use self::dry_run_error::{AdmissionResult, failed_webhook, is_lasting};

/// The warning for a series that has run out of time.
pub(super) const POSTPONED: &str =
    "pod admission is slow, so kup tests some workloads only just before their drain";

/// The groups of the controllers' service accounts.
const CONTROLLER_GROUPS: [&str; 3] =
    ["system:authenticated", "system:serviceaccounts", "system:serviceaccounts:kube-system"];

/// Returns the finding for a refusal. A broken webhook refuses many workloads, and one name accepts them all.
pub(crate) fn finding(workload: &str, words: &str) -> Finding {
    finding_for(workload, 1, words)
}

/// The same for the first of several `workloads`.
pub(super) fn finding_for(first: &str, workloads: usize, words: &str) -> Finding {
    let text =
        format!("the API server rejects new pods for {}{}: {words}", title(first), rest_in_parens(workloads));
    match failed_webhook(words) {
        Some(name) => WEBHOOK.at(name, text).with_hint(format!(
            "check the pods and certificate of webhook {name}; until it works, evicted pods are not replaced"
        )),
        None => ADMISSION
            .at(first, text)
            .with_hint("fix the reported error; until then, evicted pods are not replaced"),
    }
}

/// Returns the warning for a workload without a result. Workloads with the same cause share it.
pub(super) fn untested(why: &str) -> String {
    format!("pod admission was not tested: {why}")
}

/// Tests workloads, in their order.
#[runtime::boxed]
pub(super) async fn test(kube: &kube::Client, clock: &dyn Clock, samples: &[SamplePod]) -> DryRunSeries {
    if samples.is_empty() {
        return DryRunSeries::default();
    }
    if lacks_permission(kube).await {
        let result = AdmissionResult::Untested(NO_PERMISSION.to_string());
        let results = samples.iter().map(|sample| (sample.workload.clone(), result.clone())).collect();
        return DryRunSeries { results, postponed: 0 };
    }

    // If the review fails, each dry run finds out whether kup may impersonate.
    let may_impersonate = passes_as_controller(kube).await.or_log().unwrap_or(true);
    let test = |sample| async move {
        test_one(kube, sample, may_impersonate).await.unwrap_or_else(|failure| Some(without_answer(failure)))
    };
    rate_limit::run(clock, samples, test).await
}

pub(super) fn without_answer(failure: Failure) -> AdmissionResult {
    if failure.class == FailureClass::Final {
        AdmissionResult::Untested(failure.message)
    } else {
        AdmissionResult::Unknown(failure.message)
    }
}

async fn test_one(
    kube: &kube::Client,
    sample: &SamplePod,
    may_impersonate: bool,
) -> Result<Option<AdmissionResult>> {
    let Some(new) = ReplacementPod::read(kube, sample).await? else { return Ok(None) };
    // A policy can exempt administrators, or admit only controllers.
    if may_impersonate && new.creator.is_some() {
        let result = judge(kube, sample, &new, new.creator).await?;
        if result != AdmissionResult::Untested(NO_PERMISSION.to_string()) {
            return Ok(Some(result));
        }
    }

    let result = judge(kube, sample, &new, None).await?;
    if let AdmissionResult::Refused(words) = &result
        && let Some(policy) = dry_run_error::policy(words)
    {
        return Ok(Some(AdmissionResult::Untested(format!(
            "{policy} rejects pods from kup's user, but may admit them from controllers; to test this, \
             grant the `impersonate` permission that `kup rbac` prints, and use a kubeconfig without `as`"
        ))));
    }
    Ok(Some(result))
}

/// Sends a dry run, and reads its answer.
async fn judge(
    kube: &kube::Client,
    sample: &SamplePod,
    new: &ReplacementPod,
    user: Option<&str>,
) -> Result<AdmissionResult> {
    const WHAT: &str = "create a pod (dry run)";
    let answer = api::raw(dry_run(kube, sample, &new.pod, user)).await.ok_or_else(|| api::silent(WHAT))?;
    let Err(error) = answer else { return Ok(AdmissionResult::Admitted) };

    let kube::Error::Api(status) = &error else { return Err(api::failure(WHAT, &error)) };
    let words = port::api_message(status);
    // Quotas come after all other admission plugins.
    if words.contains("exceeded quota") {
        let old = sample.read_pod(kube).await?.unwrap_or_default();
        if quota::fits_after_eviction(&words, &old) {
            return Ok(AdmissionResult::Admitted);
        }
    }
    dry_run_error::read(status.code, &words, new.creator.is_none()).ok_or_else(|| api::failure(WHAT, &error))
}

/// Returns the pod as the API server would store it.
pub(super) async fn dry_run(
    kube: &kube::Client,
    sample: &SamplePod,
    pod: &Json,
    user: Option<&str>,
) -> kube::Result<Json> {
    post(kube, &dry_run_path(sample), pod, user).await
}

fn dry_run_path(sample: &SamplePod) -> String {
    format!("/api/v1/namespaces/{}/pods?dryRun=All", parts(&sample.workload).0)
}

/// Asks once, so that the audit log does not get a denied request for each workload. Without an answer, the dry runs show it.
async fn lacks_permission(kube: &kube::Client) -> bool {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": { "resourceAttributes": { "verb": "create", "resource": "pods" } },
    });
    let asked = post(kube, "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review, None);
    let answer = api::call("check the permission to create pods", asked).await.or_log();
    answer.is_some_and(|answer| answer["status"]["allowed"] == false)
}

/// Returns whether impersonation gives kup the identity of a controller. `as-groups` in a kubeconfig replaces its groups.
async fn passes_as_controller(kube: &kube::Client) -> Result<bool> {
    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
    let asked =
        post(kube, "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review, Some(REPLICA_SET_USER));
    let answer = if_available(api::call("read kup's user name", asked).await)?.unwrap_or_default();

    let user = &answer["status"]["userInfo"];
    let mut groups = user["groups"].as_array().into_iter().flatten().filter_map(Json::as_str);
    Ok(user["username"] == REPLICA_SET_USER && groups.all(|group| CONTROLLER_GROUPS.contains(&group)))
}

#[runtime::boxed]
async fn post(kube: &kube::Client, path: &str, body: &Json, user: Option<&str>) -> kube::Result<Json> {
    let mut request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
    if let Some(user) = user {
        request = request.header("Impersonate-User", user);
    }
    kube.request(request.body(body.to_string().into_bytes()).map_err(kube::Error::HttpError)?).await
}
