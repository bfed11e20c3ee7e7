//! `record pods` and `wait pods`: record the controllers of a node's pods before a drain, and wait until the pods of
//! these controllers are Ready again on any node. A server that loads a model needs many minutes after its start
//! until it is Ready, and the next node must not be drained during this time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Failure;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::api::{self, ListSource};
use crate::args;
use crate::health::heartbeat::stale_pod;
use crate::health::pod::{is_running, not_ready_anywhere};
use crate::health::unready_pod;
use crate::verb::{
    HealthProblem, Result, count, done, ending_with, is_last_check, needs, next_poll, number, pending,
    record, rest_in_parens, steady, texts,
};
use crate::workloads::WorkloadWatch;
use crate::workloads::recovery::owners::judge_owners;
use crate::workloads::wait::WaitOutcome;

/// How often the pods are listed.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// How often the watch is asked, which needs no list.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Implements `record pods`.
pub(crate) struct RecordPods;

/// Implements `wait pods`.
pub(crate) struct WaitPods;

/// A controller: its namespace, kind and name.
type PodOwner = (String, String, String);

type PodsByNamespace = BTreeMap<String, Vec<Pod>>;

#[async_trait]
impl Action for RecordPods {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let kube = api::client(&cx.ports)?;
        let here = api::pods_of(&kube, args::node_of(cx)?, ListSource::Etcd).await?;
        let there: BTreeSet<PodOwner> = here.iter().filter_map(comes_back).collect();
        let all = of_namespaces(&kube, &there).await?;
        // Controllers with pods that are not Ready now are ignored, because these pods may never become Ready.
        let healthy = there.iter().filter(|owner| unready(&all, owner).next().is_none());
        let owners: Vec<_> =
            healthy.map(|(namespace, kind, name)| format!("{namespace}/{kind}/{name}")).collect();
        let pods = here.iter().filter_map(comes_back).count();
        Ok(Progress::Done(record([("owners", texts(&owners)), ("pods", number(pods))])))
    }
}

#[async_trait]
impl Action for WaitPods {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let owners = owners(cx)?;
        if owners.is_empty() {
            return Ok(done("no pods to wait for"));
        }
        Ok(needs("", ready(owners.len())))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        if let Some(watch) = WorkloadWatch::of(cx) {
            watch.forget_wait(cx);
        }
        let reason = format!("checking {}", count(owners(cx)?.len(), "workload"));
        Ok(pending(&Value::Number(0), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, passes: &Value) -> Result<Progress> {
        let owners = owners(cx)?;
        let (missing, again) = missing_pods(cx, &owners).await?;
        let is_awaited = |pod: &Pod| owner(pod).is_some_and(|owner| owners.contains(&owner));
        // The next poll repeats this search, so the step does not look healthy in between.
        if missing.is_none()
            && is_last_check(passes)
            && let Some(stale) = stale_pod(cx, is_awaited).await
        {
            return Ok(pending(passes, stale, next_poll(cx, again)));
        }

        // When a controller replaces a pod, there is a moment without either, so one check is not enough.
        let ready = ready(owners.len());
        Ok(steady(passes, missing, &ready, &ready, next_poll(cx, again)))
    }
}

/// Returns what the step waits for, and when to look again. It lists the pods if the watch does not know them.
async fn missing_pods(cx: &Context, owners: &BTreeSet<PodOwner>) -> Result<(HealthProblem, Duration)> {
    if let Some(watch) = WorkloadWatch::of(cx) {
        match judge_owners(watch, cx, &args::words(cx, "owners")?).await? {
            Some(WaitOutcome::Waits(reason)) => return Ok((Some(reason), WATCH_INTERVAL)),
            Some(WaitOutcome::Passes(_)) => return Ok((None, WATCH_INTERVAL)),
            None => {}
        }
    }
    let missing = match of_namespaces(&api::client(&cx.ports)?, owners).await {
        Ok(all) => reason(cx, &all, owners).await,
        // If the API does not answer for a moment, this is not a failure.
        Err(failure) => Some(failure.reason()),
    };
    Ok((missing, POLL_INTERVAL))
}

fn ready(workloads: usize) -> String {
    format!("{} {} Ready", count(workloads, "workload"), if workloads == 1 { "is" } else { "are" })
}

/// Returns the controller of a pod, if it creates the pod again on another node. This excludes
/// DaemonSets, whose pods stay on their node, and Jobs, whose pods end.
fn comes_back(pod: &Pod) -> Option<PodOwner> {
    let owner = owner(pod).filter(|(_, kind, _)| !matches!(kind.as_str(), "DaemonSet" | "Node" | "Job"))?;
    (!api::is_finished(pod) && pod.metadata.deletion_timestamp.is_none()).then_some(owner)
}

fn owner(pod: &Pod) -> Option<PodOwner> {
    let owner = api::controller(&pod.metadata)?;
    let namespace = pod.metadata.namespace.clone().unwrap_or_default();
    Some((namespace, owner.kind.clone(), owner.name.clone()))
}

fn owners(cx: &Context) -> Result<BTreeSet<PodOwner>> {
    let read = |text: &String| {
        let mut parts = text.splitn(3, '/').map(str::to_string);
        match (parts.next(), parts.next(), parts.next()) {
            (Some(namespace), Some(kind), Some(name)) => Ok((namespace, kind, name)),
            _ => Err(Failure::last(format!("`{text}` is not in the form NAMESPACE/KIND/NAME"))
                .with_hint("use the `owners` result of `record pods`")),
        }
    };
    args::words(cx, "owners")?.iter().map(read).collect()
}

/// Lists the pods in the namespaces of the controllers.
async fn of_namespaces(kube: &kube::Client, owners: &BTreeSet<PodOwner>) -> Result<PodsByNamespace> {
    let namespaces: BTreeSet<&String> = owners.iter().map(|(namespace, ..)| namespace).collect();
    let mut all = BTreeMap::new();
    for namespace in namespaces {
        let pods = Api::<Pod>::namespaced(kube.clone(), namespace);
        let pods = api::list(&format!("list the pods of {namespace}"), &pods, ListParams::default()).await?;
        all.insert(namespace.clone(), pods);
    }
    Ok(all)
}

/// Returns the pods of a controller that are not Ready.
fn unready<'a>(all: &'a PodsByNamespace, of: &'a PodOwner) -> impl Iterator<Item = &'a Pod> {
    let pods = all.get(&of.0).into_iter().flatten();
    pods.filter(move |pod| owner(pod).as_ref() == Some(of) && !api::is_finished(pod) && !api::is_ready(pod))
}

/// Returns the pods that the step waits for. Only names the first one.
async fn reason(cx: &Context, all: &PodsByNamespace, owners: &BTreeSet<PodOwner>) -> HealthProblem {
    let pods: Vec<&Pod> = owners.iter().flat_map(|owner| unready(all, owner)).collect();
    let first = pods.first()?;
    let mut reason = ending_with(&not_ready_anywhere(first)?, &rest_in_parens(pods.len()));
    if api::statuses(first).iter().any(|status| is_running(status) && status.started == Some(false)) {
        reason = reason.because("its startup probe has not passed yet");
    }
    Some(reason.because(unready_pod::judge(cx, first).await))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    /// Adds a pod of a ReplicaSet on `n1`.
    fn pod(fixture: &Fixture, name: &str, set: &str, kind: &str, ready: bool) {
        fixture.cluster.pod("ml", name, "n1", |pod| {
            pod["metadata"]["ownerReferences"][0]["kind"] = json!(kind);
            pod["metadata"]["ownerReferences"][0]["name"] = json!(set);
            pod["status"]["conditions"] =
                json!([{ "type": "Ready", "status": if ready { "True" } else { "False" } }]);
            pod["status"]["containerStatuses"] = json!([{
                "name": "a", "image": "a", "imageID": "", "restartCount": 0, "ready": ready, "started": ready,
                "state": { "running": { "startedAt": "2026-11-29T10:00:00Z" } },
            }]);
        });
    }

    fn of(owners: &[&str]) -> (&'static str, Value) {
        ("owners", Value::List(owners.iter().map(|owner| Value::Text(owner.to_string())).collect()))
    }

    #[tokio::test]
    async fn records_controllers_whose_pods_are_ready() {
        let fixture = Fixture::default();
        fixture.cluster.node("n1", "v1.34.2", false);
        pod(&fixture, "llm-1", "llm", "ReplicaSet", true);
        pod(&fixture, "llm-2", "llm", "ReplicaSet", true);
        pod(&fixture, "sick-1", "sick", "ReplicaSet", false);
        pod(&fixture, "train-1", "train", "Job", true);
        pod(&fixture, "exporter-1", "exporter", "DaemonSet", true);
        let given = perform(&RecordPods, &fixture.step(&[])).await.unwrap();
        assert_eq!(given.to_string(), "{owners: ml/ReplicaSet/llm, pods: 3}");
    }

    #[tokio::test]
    async fn waits_for_a_pod_that_loads_a_model() {
        let fixture = Fixture::default();
        pod(&fixture, "llm-1", "llm", "ReplicaSet", true);
        pod(&fixture, "llm-3", "llm", "ReplicaSet", false);
        let cx = fixture.step(&[of(&["ml/ReplicaSet/llm"])]);
        let Ok(Progress::Pending { handle, reason, .. }) = WaitPods.poll(&cx, &Value::Number(1)).await else {
            panic!()
        };
        assert_eq!(handle, Value::Number(0));
        assert!(
            reason.contains("ml/llm-3") && reason.contains("its startup probe has not passed yet"),
            "{reason}"
        );
        pod(&fixture, "llm-3", "llm", "ReplicaSet", true);
        assert_eq!(perform(&WaitPods, &cx).await.unwrap().as_text(), Some("1 workload is Ready"));
    }

    #[tokio::test]
    async fn waits_for_nothing_without_pods() {
        let fixture = Fixture::default();
        assert!(matches!(WaitPods.check(&fixture.step(&[of(&[])])).await, Ok(Check::Done(_))));
        let wrong = WaitPods.check(&fixture.step(&[of(&["llm"])])).await.unwrap_err();
        assert!(wrong.message.contains("NAMESPACE/KIND/NAME"));
    }
}
