//! Asks the API server whether it would admit the pod that replaces an evicted one. The request is a dry run, so it passes all
//! webhooks and policies, and stores nothing.

mod answer;
pub(super) mod on_server;
mod quota;
pub(super) mod replacement;

use std::collections::BTreeMap;

use futures::StreamExt;

pub(super) use self::answer::{failed_webhook, is_lasting};
use self::replacement::{REPLICA_SET_USER, Replacement, Sample};
use super::controller::{parts, title};
use crate::finding::{ADMISSION, WEBHOOK};
use crate::verb::*;

/// How many workloads are tested at the same time.
const AT_ONCE: usize = 8;

const NO_PERMISSION: &str = "kup is not allowed to create pods; see `kup doc access`";

const AS_OWN_USER: &str =
    "tested as kup's user; if the policy exempts controllers, let kup impersonate them: `kup doc access`";

/// The result of a dry run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Admitted,
    /// The API server's message.
    Refused(String),
    /// Why no dry run can tell, such as a missing permission.
    Untested(String),
    /// Why the request failed. A retry can help.
    Unknown(String),
}

/// Returns the finding for a refusal. A broken webhook refuses many workloads, and one name accepts them all.
pub(crate) fn finding(workload: &str, words: &str) -> Finding {
    finding_for(workload, 1, words)
}

/// The same for the first of several `workloads`.
pub(super) fn finding_for(first: &str, workloads: usize, words: &str) -> Finding {
    let text =
        format!("the API server rejects new pods for {}{}: {words}", title(first), and_more(workloads));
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

/// Tests workloads. One that creates no more pods has no result.
#[runtime::boxed]
pub(super) async fn test(kube: &kube::Client, samples: &[Sample]) -> BTreeMap<String, Admission> {
    if samples.is_empty() {
        return BTreeMap::new();
    }
    if lacks_permission(kube).await {
        let result = Admission::Untested(NO_PERMISSION.to_string());
        return samples.iter().map(|sample| (sample.workload.clone(), result.clone())).collect();
    }

    // If the review fails, each dry run finds out whether kup may impersonate.
    let seen_as = user_name(kube, Some(REPLICA_SET_USER)).await.or_log();
    let may_impersonate = seen_as.is_none_or(|user| user == REPLICA_SET_USER);
    let tests: Vec<_> = samples.iter().map(|sample| test_one(kube, sample, may_impersonate)).collect();
    let answers: Vec<_> = futures::stream::iter(tests).buffered(AT_ONCE).collect().await;
    let mut results = BTreeMap::new();
    for (sample, answer) in samples.iter().zip(answers) {
        if let Some(result) = answer.unwrap_or_else(|failure| Some(without_answer(failure))) {
            results.insert(sample.workload.clone(), result);
        }
    }
    results
}

pub(super) fn without_answer(failure: Failure) -> Admission {
    if failure.class == Class::Final {
        Admission::Untested(failure.message)
    } else {
        Admission::Unknown(failure.message)
    }
}

async fn test_one(kube: &kube::Client, sample: &Sample, may_impersonate: bool) -> Result<Option<Admission>> {
    let Some(new) = Replacement::read(kube, sample).await? else { return Ok(None) };
    // A policy can exempt administrators, or admit only controllers.
    if may_impersonate && new.creator.is_some() {
        let result = judge(kube, sample, &new, new.creator).await?;
        if result != Admission::Untested(NO_PERMISSION.to_string()) {
            return Ok(Some(result));
        }
    }

    let words = match judge(kube, sample, &new, None).await? {
        Admission::Refused(words) if answer::is_of_policy(&words) => words,
        result => return Ok(Some(result)),
    };
    if answer::is_about_creator(&words, &user_name(kube, None).await?) {
        return Ok(Some(Admission::Untested(format!("a policy depends on who creates the pod: {words}"))));
    }
    Ok(Some(Admission::Refused(format!("{words} ({AS_OWN_USER})"))))
}

/// Sends a dry run, and reads its answer.
async fn judge(
    kube: &kube::Client,
    sample: &Sample,
    new: &Replacement,
    user: Option<&str>,
) -> Result<Admission> {
    const WHAT: &str = "create a pod (dry run)";
    let error =
        match api::raw(dry_run(kube, sample, &new.pod, user)).await.ok_or_else(|| api::silent(WHAT))? {
            Ok(_) => return Ok(Admission::Admitted),
            Err(error) => error,
        };

    let kube::Error::Api(status) = &error else { return Err(api::failure(WHAT, &error)) };
    let words = runtime::port::api_message(status);
    // Quotas come after all other admission plugins.
    if words.contains("exceeded quota") {
        let old = sample.read_pod(kube).await?.unwrap_or_default();
        if quota::fits_after_eviction(&words, &old) {
            return Ok(Admission::Admitted);
        }
    }
    answer::read(status.code, &words, new.creator.is_none()).ok_or_else(|| api::failure(WHAT, &error))
}

/// Returns the pod as the API server would store it.
pub(super) async fn dry_run(
    kube: &kube::Client,
    sample: &Sample,
    pod: &Json,
    user: Option<&str>,
) -> kube::Result<Json> {
    post(kube, &dry_run_path(sample), pod, user).await
}

fn dry_run_path(sample: &Sample) -> String {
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

/// Returns the user that the API server sees; empty if the review is forbidden or not served.
async fn user_name(kube: &kube::Client, impersonated: Option<&str>) -> Result<String> {
    let review = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview" });
    let asked = post(kube, "/apis/authentication.k8s.io/v1/selfsubjectreviews", &review, impersonated);
    let answer = if_available(api::call("read kup's user name", asked).await)?.unwrap_or_default();
    Ok(answer["status"]["userInfo"]["username"].as_str().unwrap_or_default().to_string())
}

#[runtime::boxed]
async fn post(kube: &kube::Client, path: &str, body: &Json, user: Option<&str>) -> kube::Result<Json> {
    let mut request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
    if let Some(user) = user {
        request = request.header("Impersonate-User", user);
    }
    kube.request(request.body(body.to_string().into_bytes()).map_err(kube::Error::HttpError)?).await
}
