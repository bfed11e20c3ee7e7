//! Finds the Jobs that would not survive an eviction. The Job controller counts an evicted pod as failed, unless a
//! `podFailurePolicy` says otherwise.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/job/#handling-pod-and-container-failures>

use std::collections::{BTreeSet, HashMap};

use kube::api::ListParams;
use serde_json::Value as Json;

use super::pods::DrainedPod;
use crate::api;
use crate::verb::Result;
use crate::workloads::WorkloadWatch;

/// The exit codes after SIGKILL and after SIGTERM.
const EXIT_CODES: [u64; 2] = [137, 143];

const DEFAULT_BACKOFF_LIMIT: u64 = 6;

/// Returns whether a pod runs for a Job of Kubernetes itself. Other APIs have kinds with the same name.
pub(crate) fn is_of_job(pod: &DrainedPod) -> bool {
    let is_job =
        pod.owner.as_ref().is_some_and(|owner| owner.kind == "Job" && owner.api_version == "batch/v1");
    is_job && !pod.is_finished && pod.end.is_none()
}

/// Notes for each pod of a Job whether the eviction of all these pods would fail it. The watch knows those of parallel drains.
pub(crate) async fn describe(
    kube: &kube::Client,
    pods: &mut [DrainedPod],
    watch: Option<&WorkloadWatch>,
) -> Result<()> {
    let mut namespaces = BTreeSet::new();
    let mut evicted: HashMap<String, usize> = HashMap::new();
    for pod in pods.iter().filter(|pod| is_of_job(pod)) {
        namespaces.insert(pod.target.namespace.as_str());
        *evicted.entry(pod.job_uid().to_string()).or_default() += 1;
    }
    let path = match Vec::from_iter(namespaces)[..] {
        [] => return Ok(()),
        [namespace] => format!("/apis/batch/v1/namespaces/{namespace}/jobs"),
        _ => "/apis/batch/v1/jobs".to_string(),
    };

    let jobs = api::objects("list the Jobs", kube, &path, ListParams::default()).await?;
    let by_uid: HashMap<&str, &Json> =
        jobs.iter().flatten().filter_map(|job| Some((job["metadata"]["uid"].as_str()?, job))).collect();
    for pod in pods.iter_mut().filter(|pod| is_of_job(pod)) {
        let on_drained_nodes = watch.map_or(0, |watch| watch.siblings_on_drained_nodes(&pod.target.uid));
        let evicted = evicted[pod.job_uid()].max(on_drained_nodes) as u64;
        pod.lost_for_good = match (&jobs, by_uid.get(pod.job_uid())) {
            (None, _) => {
                Some("kup needs the permission `list jobs.batch` to see whether it can restart".into())
            }
            (Some(_), Some(job)) => why_it_fails(job, pod.index_failures, evicted),
            // The pod has outlived its Job.
            (Some(_), None) => None,
        };
    }
    Ok(())
}

/// Returns why a Job would fail if it lost `evicted` pods. `index_failures` is how often the index of one of them has failed.
fn why_it_fails(job: &Json, index_failures: u64, evicted: u64) -> Option<String> {
    let (spec, status) = (&job["spec"], &job["status"]);

    // The first rule that matches decides.
    let actions = EXIT_CODES.map(|code| {
        let rule = items(&spec["podFailurePolicy"]["rules"]).iter().find(|rule| matches(rule, code));
        rule.and_then(|rule| rule["action"].as_str()).unwrap_or("Count")
    });
    if let Some(action) = actions.iter().find(|action| action.starts_with("Fail")) {
        return Some(format!("its podFailurePolicy answers an eviction with {action}"));
    }
    if actions == ["Ignore"; 2] {
        return None;
    }

    let per_index = spec["backoffLimitPerIndex"].as_u64();
    if let Some(limit) = per_index.filter(|limit| index_failures >= *limit) {
        return Some(format!("an eviction would exceed its backoffLimitPerIndex of {limit}"));
    }

    // With this policy, a pod counts as failed only when it has terminated.
    let terminating = status["terminating"].as_u64().filter(|_| spec["podReplacementPolicy"] == "Failed");
    let uncounted = items(&status["uncountedTerminatedPods"]["failed"]).len() as u64;
    let failed = status["failed"].as_u64().unwrap_or(0) + uncounted + terminating.unwrap_or(0);
    let limit = spec["backoffLimit"].as_u64().or(per_index.is_none().then_some(DEFAULT_BACKOFF_LIMIT))?;
    (failed + evicted > limit).then(|| format!("an eviction would exceed its backoffLimit of {limit}"))
}

/// Returns whether a rule of a `podFailurePolicy` matches an evicted pod with this exit code.
fn matches(rule: &Json, code: u64) -> bool {
    let codes = &rule["onExitCodes"];
    if !codes.is_null() {
        return items(&codes["values"]).iter().any(|value| *value == code) == (codes["operator"] == "In");
    }
    let is_eviction = |condition: &Json| {
        condition["type"] == "DisruptionTarget" && condition["status"].as_str().unwrap_or("True") == "True"
    };
    items(&rule["onPodConditions"]).iter().any(is_eviction)
}

fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_fails_if_its_limit_is_used_up() {
        for (spec, status, index_failures, evicted, fails) in [
            (json!({}), json!({ "failed": 5 }), 0, 1, false),
            (json!({}), json!({ "failed": 6 }), 0, 1, true),
            (json!({ "backoffLimit": 0 }), json!({}), 0, 1, true),
            (json!({ "backoffLimit": 1 }), json!({}), 0, 1, false),
            (json!({ "backoffLimit": 1 }), json!({}), 0, 2, true),
            (
                json!({ "backoffLimit": 1 }),
                json!({ "uncountedTerminatedPods": { "failed": ["u"] } }),
                0,
                1,
                true,
            ),
            (json!({ "backoffLimit": 1 }), json!({ "terminating": 1 }), 0, 1, false),
            (
                json!({ "backoffLimit": 1, "podReplacementPolicy": "Failed" }),
                json!({ "terminating": 1 }),
                0,
                1,
                true,
            ),
            (json!({ "backoffLimitPerIndex": 1 }), json!({ "failed": 9 }), 0, 4, false),
            (json!({ "backoffLimitPerIndex": 1 }), json!({}), 1, 1, true),
        ] {
            let job = json!({ "spec": spec, "status": status });
            assert_eq!(why_it_fails(&job, index_failures, evicted).is_some(), fails, "{job} {evicted}");
        }
    }

    #[test]
    fn the_first_matching_rule_of_a_policy_decides() {
        let evicted =
            |action: &str| json!({ "action": action, "onPodConditions": [{ "type": "DisruptionTarget" }] });
        let exits = |action: &str, operator: &str, code: u64| json!({ "action": action, "onExitCodes": { "operator": operator, "values": [code] } });
        for (rules, limit, fails) in [
            (json!([evicted("Ignore")]), 0, false),
            (json!([evicted("Count")]), 0, true),
            (json!([evicted("FailJob")]), 6, true),
            (json!([evicted("FailIndex")]), 6, true),
            (json!([exits("FailJob", "In", 42)]), 6, false),
            (json!([exits("FailJob", "NotIn", 42), evicted("Ignore")]), 6, true),
            (json!([evicted("Ignore"), exits("FailJob", "NotIn", 42)]), 0, false),
            (json!([exits("Ignore", "In", 143)]), 0, true),
        ] {
            let job = json!({ "spec": { "backoffLimit": limit, "podFailurePolicy": { "rules": rules } } });
            assert_eq!(why_it_fails(&job, 0, 1).is_some(), fails, "{job}");
        }
    }
}
