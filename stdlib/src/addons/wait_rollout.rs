//! `wait rollout`, `wait manifest` and `wait release`: wait until the rollout of workloads is complete. The workloads come from the step,
//! from a file, or from a Helm release. If there is no progress for some time, the message names a pod that is not Ready, with the cause.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Failure, FailureClass, Reason};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use kube::core::{Selector, SelectorExt};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use serde::{Deserialize, Serialize};

use crate::addons::helm;
use crate::addons::manifest::{ObjectName, WORKLOADS, objects, of_file};
use crate::api::{self, ResourceKind};
use crate::document::documents;
use crate::health::heartbeat::stale_pod;
use crate::health::pod::not_ready;
use crate::health::rollout;
use crate::health::unready_pod::find_unready;
use crate::verb::{HealthProblem, Result, needs, pending};
use crate::{args, handle};

/// How often the workloads are polled.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// How long there may be no progress before kup looks for the cause in the pods.
const IDLE_BEFORE_SEARCH: Duration = Duration::from_secs(20);

/// The source of the workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitRollout {
    /// The step names one workload.
    One,
    /// A manifest file contains the workloads.
    Manifest,
    /// A Helm release contains the workloads.
    Release,
}

#[async_trait]
impl Action for WaitRollout {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let then = match self {
            WaitRollout::One => "rolled out".to_string(),
            // The file is also read when the plan is made, so that errors in it appear early.
            WaitRollout::Manifest => format!("{} workloads rolled out", self.names(cx).await?.len()),
            WaitRollout::Release => format!("{} rolled out", args::text(cx, "release")?),
        };
        api::client(&cx.ports)?;
        Ok(needs("", then))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress> {
        Ok(pending(&handle("", 0), "checking the rollout", Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, last: &Value) -> Result<Progress> {
        let kube = api::client(&cx.ports)?;
        let names = self.names(cx).await?;
        let now = i64::try_from(cx.ports.clock.wall().as_secs()).unwrap_or_default();
        let mut selectors = Vec::new();
        for name in &names {
            let (problem, selector) = match read_rollout(&kube, name, &cx.inventory.excluded).await {
                Ok(found) => found.ok_or_else(|| not_found(name))?,
                // If the API does not answer for a moment, this is not a failure.
                Err(failure) => return Ok(pending(last, failure.reason(), POLL_INTERVAL)),
            };
            selectors.extend(Selector::try_from(selector.clone()).map(|labels| (&name.namespace, labels)));
            let cause = || find_unready(cx, &name.namespace, &selector, not_ready);
            let problem = match problem {
                Ok(None) => continue,
                Ok(Some(problem)) => problem,
                Err(failure) => return Err(failure.because(cause().await.unwrap_or_default())),
            };

            let known: Handle = handle::read(last)?;
            let since = if known.found == problem { known.since } else { now };
            let is_idle = u64::try_from(now - since).unwrap_or_default() >= IDLE_BEFORE_SEARCH.as_secs();
            let cause = if is_idle { cause().await } else { None };
            let reason = Reason::from(problem.as_str()).because(cause.unwrap_or_default());
            return Ok(pending(&handle(&problem, since), reason, POLL_INTERVAL));
        }
        let is_awaited = |pod: &Pod| {
            let selects = |(namespace, labels): &(&String, Selector)| {
                pod.metadata.namespace.as_ref() == Some(namespace) && labels.matches(pod.labels())
            };
            selectors.iter().any(selects)
        };
        if let Some(problem) = stale_pod(cx, is_awaited).await {
            return Ok(pending(last, problem, POLL_INTERVAL));
        }
        Ok(Progress::Done(Value::Text(match names.as_slice() {
            [one] => format!("{} is rolled out", one.title()),
            many => format!("{} workloads are rolled out", many.len()),
        })))
    }
}

impl WaitRollout {
    /// Returns the workloads to wait for.
    pub(super) async fn names(self, cx: &Context) -> Result<Vec<ObjectName>> {
        let all = match self {
            WaitRollout::One => {
                let kind = args::text(cx, "kind")?;
                let kind = WORKLOADS.iter().find(|known| known.eq_ignore_ascii_case(kind));
                return Ok(vec![ObjectName {
                    version: "apps/v1".to_string(),
                    kind: kind.copied().unwrap_or_default().to_string(),
                    namespace: args::text(cx, "namespace")?.to_string(),
                    name: args::text(cx, "name")?.to_string(),
                }]);
            }
            WaitRollout::Manifest => of_file(cx).await?,
            WaitRollout::Release => {
                objects(documents(&helm::manifest(cx).await?)?, args::text(cx, "namespace")?)?
            }
        };
        Ok(all.into_iter().map(|object| object.name).filter(is_workload).collect())
    }
}

fn is_workload(name: &ObjectName) -> bool {
    name.version == "apps/v1" && WORKLOADS.contains(&name.kind.as_str())
}

/// Returns what is missing from the rollouts of some restored objects. A deleted one needs no rollout.
pub(super) async fn unfinished(cx: &Context, objects: &[ObjectName]) -> Result<HealthProblem> {
    let kube = api::client(&cx.ports)?;
    for name in objects.iter().filter(|name| is_workload(name)) {
        let rollout = match read_rollout(&kube, name, &cx.inventory.excluded).await {
            Err(failure) if failure.class != FailureClass::Final => return Ok(Some(failure.reason())),
            rollout => rollout?,
        };
        // A Deployment can still show the exceeded deadline of the undone revision.
        if let Some((problem, selector)) = rollout
            && let Some(problem) = problem.unwrap_or_else(|failure| Some(failure.message))
        {
            let cause = find_unready(cx, &name.namespace, &selector, not_ready).await;
            return Ok(Some(Reason::from(problem).because(cause.unwrap_or_default())));
        }
    }
    Ok(None)
}

/// The missing part of a rollout or its failure, and the selector of the pods.
type RolloutState = (Result<Option<String>>, LabelSelector);

/// Reads the rollout of one workload. Returns `None` if the workload does not exist.
async fn read_rollout(
    kube: &kube::Client,
    name: &ObjectName,
    excluded: &[String],
) -> Result<Option<RolloutState>> {
    Ok(match name.kind.as_str() {
        "Deployment" => {
            let found = read::<Deployment>(kube, name).await?;
            found.map(|found| (rollout::deployment(&found), found.spec.selector))
        }
        "DaemonSet" => read::<DaemonSet>(kube, name).await?.map(|found| {
            let cause = rollout::held_up(&found, excluded);
            let problem = rollout::daemon_set(&found, excluded.len()).map(|problem| cause.unwrap_or(problem));
            (Ok(problem), found.spec.selector)
        }),
        _ => {
            let found = read::<StatefulSet>(kube, name).await?;
            found.map(|found| (Ok(rollout::stateful_set(&found)), found.spec.selector))
        }
    })
}

async fn read<K: ResourceKind>(kube: &kube::Client, name: &ObjectName) -> Result<Option<K>> {
    api::find_in(&format!("read {}", name.title()), kube, &name.namespace, &name.name).await
}

fn not_found(name: &ObjectName) -> Failure {
    let hint = format!("see `kubectl -n {} get {}`", name.namespace, name.kind.to_lowercase());
    Failure::last(format!("{} not found", name.title())).with_hint(hint)
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The problem that the last poll has found.
    found: String,
    /// Since when it is the same, in seconds since the Unix epoch.
    since: i64,
}

fn handle(text: &str, since: i64) -> Value {
    handle::write(&Handle { found: text.to_string(), since })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const PATH: &str = "/apis/apps/v1/namespaces/net/deployments/cni";

    fn fixture(updated: i32, conditions: serde_json::Value) -> Fixture {
        let fixture = Fixture::default();
        fixture.cluster.put(
            PATH,
            json!({
                "metadata": { "name": "cni", "namespace": "net", "generation": 1 },
                "spec": { "replicas": 2, "selector": { "matchLabels": { "app": "web" } }, "template": {} },
                "status": { "observedGeneration": 1, "replicas": 2, "updatedReplicas": updated, "availableReplicas": updated,
                    "conditions": conditions },
            }),
        );
        fixture.cluster.pod("net", "cni-1", "n1", |pod| {
            pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
            pod["status"]["containerStatuses"] = json!([{ "name": "main", "image": "cni:2", "imageID": "", "ready": false,
                "restartCount": 0, "state": { "waiting": { "reason": "ImagePullBackOff" } } }]);
        });
        fixture
    }

    fn step(fixture: &Fixture) -> Context {
        fixture.step(&[
            ("kind", Value::Word("deployment".into())),
            ("name", Value::Text("cni".into())),
            ("namespace", Value::Text("net".into())),
        ])
    }

    async fn told(fixture: &Fixture, last: &Value) -> String {
        match WaitRollout::One.poll(&step(fixture), last).await {
            Ok(Progress::Noted(note)) => panic!("{note}"),
            Ok(Progress::Pending { reason, .. }) => reason.to_string(),
            Ok(Progress::Done(value)) => value.to_string(),
            Err(failure) => failure.message,
        }
    }

    #[tokio::test]
    async fn explains_a_rollout_without_progress() {
        let fixture = fixture(1, json!([]));
        let finding = "Deployment net/cni: 1 of 2 pods are updated";
        assert_eq!(told(&fixture, &handle("", 0)).await, finding);
        assert_eq!(
            told(&fixture, &handle(finding, 0)).await,
            format!("{finding} <- cni-1 is not Ready (ImagePullBackOff) <- image cni:2 cannot be pulled")
        );
    }

    #[tokio::test]
    async fn looks_for_a_stuck_pod_in_the_namespace_of_its_workload() {
        let object = |at| {
            format!("apiVersion: apps/v1\nkind: Deployment\nmetadata: {{ name: cni, namespace: {at} }}\n")
        };
        let manifest = format!("{}---\n{}", object("fine"), object("net"));
        let fine = fixture(2, json!([])).cluster.get(PATH);
        let fixture = fixture(1, json!([])).file("/playbooks/cni.yaml", &manifest);
        fixture.cluster.put(&PATH.replace("/net/", "/fine/"), fine);
        let cx = fixture
            .step(&[("file", Value::Path("cni.yaml".into())), ("namespace", Value::Text("default".into()))]);
        let last = handle("Deployment net/cni: 1 of 2 pods are updated", 0);
        let Ok(Progress::Pending { reason, .. }) = WaitRollout::Manifest.poll(&cx, &last).await else {
            panic!("the rollout is not complete")
        };
        assert_eq!(reason.parts().last(), Some(&"image cni:2 cannot be pulled"));
    }

    #[tokio::test]
    async fn reports_why_a_rollout_failed() {
        let gave_up = json!([{ "type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded", "message": "timed out" }]);
        let said = told(&fixture(1, gave_up), &handle("", 0)).await;
        assert!(
            said.contains("made no progress for 600s") && said.ends_with("image cni:2 cannot be pulled"),
            "{said}"
        );
    }

    #[tokio::test]
    async fn finishes_when_all_pods_are_updated() {
        let fixture = fixture(2, json!([]));
        let done = perform(&WaitRollout::One, &step(&fixture)).await.unwrap();
        assert_eq!(done.to_string(), "Deployment net/cni is rolled out");
        fixture.cluster.remove(PATH);
        assert_eq!(told(&fixture, &handle("", 0)).await, "Deployment net/cni not found");
    }

    #[tokio::test]
    async fn waits_while_the_api_is_unavailable() {
        let fixture = fixture(2, json!([]));
        fixture.cluster.down(true);
        assert!(told(&fixture, &handle("", 0)).await.contains("is unreachable"));
    }
}
