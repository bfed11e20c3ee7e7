//! Compares the Deployments, StatefulSets and DaemonSets. A rollout, a scale-down or a deletion is not a regression.

use std::collections::{BTreeMap, BTreeSet};

use engine::applications::Count;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ListParams, ObjectMeta};
use kube::core::Selector;
use serde_json::value::RawValue;

use super::all_nodes::is_manifest_or_chart;
use super::round::Round;
use super::{Regression, WORKLOAD};
use crate::applications::baseline::Reported;
use crate::applications::{Watch, annotations, title};
use crate::finding::NOT_RECOVERED;
use crate::health::blame::find_unready;
use crate::health::pod::not_ready_anywhere;
use crate::host::hash;
use crate::node_test::{Tester, facts};
use crate::verb::*;

/// How many regressed workloads get their cause, which costs a few requests each.
const MOST_EXPLAINED: usize = 3;

/// The fields that kup reads of all three kinds.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: ObjectMeta,
    spec: Spec,
    status: Status,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Spec {
    replicas: Option<u32>,
    selector: LabelSelector,
    template: Template,
    #[serde(rename = "updateStrategy")]
    update_strategy: Json,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Template {
    metadata: ObjectMeta,
    spec: Option<Box<RawValue>>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Status {
    #[serde(alias = "numberReady")]
    ready_replicas: u32,
    #[serde(alias = "updatedNumberScheduled")]
    updated_replicas: u32,
    replicas: u32,
    desired_number_scheduled: u32,
    observed_generation: Option<i64>,
    conditions: Option<Vec<Json>>,
}

/// A workload as it is now.
pub(super) struct Workload {
    count: Count,
    /// A hash of its UID and generation.
    generation: String,
    /// A hash of its pod template.
    template: String,
    /// Whether all its pods are Ready and have that template.
    is_complete: bool,
    is_daemon_set: bool,
    is_on_delete: bool,
    is_ignored: bool,
    selector: LabelSelector,
    /// Why its controller cannot create pods.
    refusal: Option<String>,
}

/// A workload in the baseline: `READY WANTED GENERATION TEMPLATE`.
pub(super) struct Before<'f> {
    pub(super) count: Count,
    generation: &'f str,
    template: &'f str,
}

impl<'f> Before<'f> {
    pub(super) fn read(fact: &'f str) -> Before<'f> {
        let word = |index: usize| fact.split(' ').nth(index).unwrap_or_default();
        let number = |index: usize| word(index).parse::<u32>().unwrap_or(0);
        let count = Count { ready: number(0), wanted: number(1), may_stop: false };
        Before { count, generation: word(2), template: word(3) }
    }
}

/// Returns a fact that no rollout excuses. The rollout of a regressed workload is an attempt to repair it, which can fail.
pub(super) fn without_template(fact: &str) -> String {
    let Count { ready, wanted, .. } = Before::read(fact).count;
    format!("{ready} {wanted}")
}

impl Workload {
    fn new(kind: &str, Object { metadata, spec, status }: Object) -> Workload {
        let is_daemon_set = kind == "DaemonSet";
        let wanted = if is_daemon_set { status.desired_number_scheduled } else { spec.replicas.unwrap_or(1) };
        let is_updated = status.observed_generation >= metadata.generation
            && status.updated_replicas >= wanted.max(status.replicas);

        let short_hash = |parts: Json| format!("{:.8}", hash::of(parts.to_string()));
        let pod = &spec.template;
        let pod_spec = pod.spec.as_deref().map(RawValue::get);
        let failure =
            status.conditions.iter().flatten().find(|condition| condition["type"] == "ReplicaFailure");
        Workload {
            count: Count { ready: status.ready_replicas, wanted, may_stop: false },
            generation: short_hash(json!([metadata.uid, metadata.generation])),
            template: short_hash(json!([
                metadata.uid,
                pod.metadata.labels,
                pod.metadata.annotations,
                pod_spec
            ])),
            is_complete: is_updated && status.ready_replicas >= wanted,
            is_daemon_set,
            is_on_delete: spec.update_strategy["type"] == "OnDelete",
            is_ignored: annotations::ignores(api::annotation(&metadata, annotations::HEALTH)),
            refusal: failure.and_then(|condition| condition["message"].as_str()).map(str::to_string),
            selector: spec.selector,
        }
    }

    fn fact(&self) -> String {
        format!("{} {} {} {}", self.count.ready, self.count.wanted, self.generation, self.template)
    }

    /// Scaling changes only the generation, and the defaults of a new API server change only the template.
    fn has_new_template(&self, before: &Before<'_>) -> bool {
        !before.template.is_empty()
            && self.generation != before.generation
            && self.template != before.template
    }
}

/// The workloads by `NAMESPACE/KIND/NAME`.
type Workloads = BTreeMap<String, Workload>;

/// Returns `None` without the permissions.
pub(super) async fn list(kube: &kube::Client) -> Result<Option<Workloads>> {
    let lists = futures::try_join!(
        list_kind::<Deployment>(kube, "Deployment"),
        list_kind::<StatefulSet>(kube, "StatefulSet"),
        list_kind::<DaemonSet>(kube, "DaemonSet"),
    )?;
    let (Some(deployments), Some(sets), Some(daemons)) = lists else { return Ok(None) };
    Ok(Some(deployments.into_iter().chain(sets).chain(daemons).collect()))
}

async fn list_kind<K: api::Kind>(kube: &kube::Client, kind: &str) -> Result<Option<Workloads>> {
    let mut all = Workloads::new();
    let add = |object: Object| {
        if object.metadata.deletion_timestamp.is_none() {
            let name = format!("{}/{kind}/{}", api::namespace(&object.metadata), api::name(&object.metadata));
            all.insert(name, Workload::new(kind, object));
        }
    };
    let what = format!("list the {kind}s");
    let objects = Api::<K>::all(kube.clone());
    let is_allowed = api::pages_unless(&[403], &what, &objects, ListParams::default(), add).await?;
    Ok(if is_allowed { Some(all) } else { None })
}

pub(super) fn facts_of(all: &Workloads) -> BTreeMap<String, String> {
    all.iter().map(|(name, workload)| (name.clone(), workload.fact())).collect()
}

/// Adds a regression for each workload that has lost Ready pods without a known reason.
pub(super) async fn compare(
    cx: &Context,
    before: &BTreeMap<String, String>,
    now: &Workloads,
    round: &mut Round,
) -> Result<()> {
    find_emptied(cx, before, now, round);
    let degraded = find_degraded(cx, before, now, round);
    if degraded.is_empty() {
        return Ok(());
    }

    let absent = AbsentNodes::read(cx).await?;
    for Degraded { name, workload, ready, needed } in degraded {
        if ready + absent.pods_of(cx, name, workload).await? >= needed {
            excuse(round, name, ready);
            continue;
        }

        let wanted = workload.count.wanted;
        let mut reason =
            Reason::from(format!("{}: {ready} of {wanted} pods are ready (was {needed})", title(name)));
        if let Some(refusal) = &workload.refusal {
            reason = reason.because(format!("FailedCreate: {refusal}"));
        } else if round.regressions.len() < MOST_EXPLAINED {
            let pod = find_unready(cx, namespace(name), &workload.selector, not_ready_anywhere).await;
            reason = reason.because(pod.unwrap_or_default());
        }

        let hint =
            format!("check the pods' logs and events: `kubectl -n {} get pods -o wide`", namespace(name));
        let finding = NOT_RECOVERED.at(name, reason.parts().join(": ")).with_hint(hint);
        round.regressions.push(Regression { fact: (WORKLOAD, name.to_string()), finding });
        round.missing_pods += needed - ready;
    }
    Ok(())
}

/// Finds the DaemonSets that the run's own manifest or chart has left without a node. Their rollout counts as complete.
fn find_emptied(cx: &Context, before: &BTreeMap<String, String>, now: &Workloads, round: &mut Round) {
    let Some(tester) = Tester::of(cx) else { return };
    let addons = tester.notes().cluster.addons.clone();
    let follows_manifest =
        !addons.is_empty() && addons.iter().all(|id| is_manifest_or_chart(&tester.plan, *id));

    for (name, fact) in before {
        let Some(workload) = now.get(name).filter(|found| found.is_daemon_set && found.count.wanted == 0)
        else {
            continue;
        };
        // With the same template, its nodes have left.
        let before = Before::read(fact);
        if before.count.ready == 0 || workload.is_ignored || workload.generation == before.generation {
            continue;
        }
        if !follows_manifest {
            facts::set(&mut round.updated, WORKLOAD, name, workload.fact());
            continue;
        }

        let text =
            format!("{} matches no nodes, but had {} before", title(name), count(before.count.ready, "pod"));
        let finding =
            NOT_RECOVERED.at(name, text).with_hint("check its nodeSelector, affinity and tolerations");
        round.regressions.push(Regression { fact: (WORKLOAD, name.clone()), finding });
    }
}

/// A workload with fewer Ready pods than it needs.
struct Degraded<'w> {
    name: &'w str,
    workload: &'w Workload,
    ready: u32,
    needed: u32,
}

/// Compares the numbers, and notes the rollouts.
fn find_degraded<'w>(
    cx: &Context,
    before: &'w BTreeMap<String, String>,
    now: &'w Workloads,
    round: &mut Round,
) -> Vec<Degraded<'w>> {
    let watch = Watch::of(cx);
    let own_node = cx.node.as_ref().map(|node| node.name.as_str());
    let mut degraded = Vec::new();
    for (name, fact) in before {
        let before = Before::read(fact);
        let Some(workload) = now.get(name).filter(|workload| workload.count.wanted > 0) else {
            if before.count.ready > 0 {
                excuse(round, name, 0);
            }
            continue;
        };

        if workload.has_new_template(&before) {
            round.rolled_out.insert(name.clone());
            excuse(round, name, workload.count.ready);
            if workload.is_complete {
                facts::set(&mut round.updated, WORKLOAD, name, workload.fact());
            } else if workload.is_daemon_set {
                round.rolling_daemon_sets.insert(name.clone(), !workload.is_on_delete);
            }
            continue;
        }

        let needed = before.count.kept(workload.count.wanted).min(workload.count.wanted);
        let ready = workload.count.ready.saturating_sub(watch.map_or(0, |watch| watch.unsettled_pods(name)));
        if ready >= needed {
            continue;
        }

        let is_ignored = workload.is_ignored;
        let reported =
            Reported { name: name.clone(), now: workload.count, before: Some(before.count), is_ignored };
        if is_ignored || watch.is_some_and(|watch| watch.excuses(&reported, needed, own_node)) {
            excuse(round, name, ready);
        } else {
            degraded.push(Degraded { name, workload, ready, needed });
        }
    }
    degraded
}

/// Notes that a workload may be down, which also excuses the APIs that it serves.
fn excuse(round: &mut Round, workload: &str, ready: u32) {
    if ready == 0 {
        round.excused_namespaces.insert(namespace(workload).to_string());
    }
}

fn namespace(workload: &str) -> &str {
    workload.split('/').next().unwrap_or_default()
}

/// The nodes that cannot take their pods. The laws and the waits for nodes decide whether the run continues without them.
struct AbsentNodes {
    /// Those that are NotReady or excluded.
    down: BTreeSet<String>,
    /// Whether a node is cordoned or has left the cluster.
    has_less_room: bool,
}

impl AbsentNodes {
    async fn read(cx: &Context) -> Result<AbsentNodes> {
        let nodes = api::live_nodes(&api::client(&cx.ports)?).await?;
        let mut absent =
            AbsentNodes { down: cx.inventory.excluded.iter().cloned().collect(), has_less_room: false };
        for node in nodes.iter() {
            absent.has_less_room |= node.is_unschedulable;
            if !node.is_ready() {
                absent.down.insert(node.name.clone());
            }
        }

        let present = BTreeSet::from_iter(nodes.iter().map(|node| node.name.as_str()));
        let has_left = |node: &Node| !node.outside_cluster && !present.contains(node.name.as_str());
        absent.has_less_room |= cx.inventory.nodes.values().any(has_left);
        Ok(absent)
    }

    /// Returns how many pods of a workload are on these nodes or find no other.
    async fn pods_of(&self, cx: &Context, name: &str, workload: &Workload) -> Result<u32> {
        if workload.is_daemon_set || (self.down.is_empty() && !self.has_less_room) {
            return Ok(self.down.len() as u32);
        }

        let Ok(selector) = Selector::try_from(workload.selector.clone()) else { return Ok(0) };
        let pods = Api::<Pod>::namespaced(api::client(&cx.ports)?, namespace(name));
        let pods = api::list("list the pods", &pods, ListParams::default().labels_from(&selector)).await;
        let pods: Vec<Pod> = if_available(pods)?.unwrap_or_default();

        let is_stranded = |pod: &&Pod| match api::node_name(pod) {
            Some(node) => self.down.contains(node) && !api::is_ready(pod),
            None => super::test_pod::is_unschedulable(pod),
        };
        Ok(pods.iter().filter(is_stranded).count() as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn web(generation: u32, replicas: u32, pod: Json) -> Workload {
        let object = json!({
            "metadata": { "uid": "u", "generation": generation },
            "spec": { "replicas": replicas, "template": { "spec": pod } },
            "status": { "readyReplicas": 2 },
        });
        Workload::new("Deployment", serde_json::from_str(&object.to_string()).unwrap())
    }

    #[test]
    fn only_an_edited_template_is_a_rollout() {
        let fact = web(1, 3, json!({ "image": "web:1" })).fact();
        let before = Before::read(&fact);
        assert_eq!((before.count.ready, before.count.wanted), (2, 3));

        assert!(web(2, 3, json!({ "image": "web:2" })).has_new_template(&before));
        assert!(
            !web(2, 3, json!({ "image": "web:2" })).has_new_template(&Before::read(&without_template(&fact)))
        );
        assert!(!web(2, 5, json!({ "image": "web:1" })).has_new_template(&before));
        assert!(!web(1, 3, json!({ "image": "web:1", "newDefault": true })).has_new_template(&before));
    }
}
