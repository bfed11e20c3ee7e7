//! `check events`: reports the Warning events that are new since a time. They never fail a step, because an event does not
//! show whether its problem still exists.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use engine::problem::Note;
use indexmap::{IndexMap, IndexSet};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ListParams};
use runtime::action::Context;
use runtime::api_time;
use runtime::failed_read::OrLog;

use crate::checks::{Findings, nameless};
use crate::node_test::pod::PREFIX as TEST_POD_PREFIX;
use crate::validate::workloads;
use crate::verb::{Result, first_of, timestamp};
use crate::workloads::WorkloadWatch;
use crate::workloads::health::crashes;
use crate::{api, args};

/// The reasons that each upgrade causes, while kubelets restart and pods move. Other checks report what remains of them.
/// kubernetes/kubernetes: pkg/kubelet/events/event.go, pkg/controller/nodelifecycle, pkg/scheduler/schedule_one.go
const USUAL: [&str; 7] = [
    "CgroupV1",
    "FailedScheduling",
    "InvalidDiskCapacity",
    "NetworkNotReady",
    "NodeNotReady",
    "Rebooted",
    "Unhealthy",
];

/// A crash-looping pod is Ready now and then, so a restarted pod must stay Ready for this number of seconds.
const STABLE_SECONDS: i64 = 60;

/// How long an API server keeps an event by default: `--event-ttl`.
const KEPT: Duration = Duration::from_secs(3600);

/// The maximum number of objects that a message names.
const MOST_NAMED: usize = 3;

/// The text of an event ends with the word that reaches the first length. Only the second length cuts a word.
const ENOUGH_CHARACTERS: usize = 200;
const MOST_CHARACTERS: usize = 400;

const LOOK: &str = "kubectl get events --all-namespaces --field-selector type=Warning";

/// Implements `check events`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let now = cx.ports.clock.wall();
    let start = match args::optional_text(cx, "before") {
        Some(_) => workloads::saved_at(cx, &args::path(cx, "before")?).await?,
        None => timestamp(now.saturating_sub(args::duration(cx, "within")?)),
    };
    let mut findings = since(cx, start).await;
    if start < timestamp(now.saturating_sub(KEPT)) {
        findings.note("by default, the API server keeps events for only one hour".to_string());
    }
    findings.conclude(format!("checked for new Warning events since {start}"), "")
}

/// Returns a warning for each reason of the events that first occurred after a time, and notes about those that need no action.
pub(super) async fn since(cx: &Context, start: Timestamp) -> Findings {
    let mut findings = Findings::default();
    let mut new = Vec::new();
    let add = |event: Event| {
        // The test of a node has its own report.
        let is_of_test =
            event.involved_object.name.as_ref().is_some_and(|name| name.starts_with(TEST_POD_PREFIX));
        if !is_of_test && first_time(&event).is_none_or(|first| first >= start) {
            new.push(event);
        }
    };
    let listed = async {
        let events = Api::<Event>::all(api::client(&cx.ports)?);
        let warnings = ListParams::default().fields("type=Warning");
        api::pages("list the events", &events, warnings, add).await
    };
    if let Err(failure) = listed.await {
        findings.warn(nameless(failure.message).with_hint(LOOK));
    }

    // A drain gives an old crash loop a new pod, and so a new event.
    let old = WorkloadWatch::of(cx).map(crashes::old_crash_loops).unwrap_or_default();
    new.retain(|event| {
        event.reason.as_deref() != Some("BackOff")
            || !suspect_pod(event).is_some_and(|pod| old.contains(&pod))
    });

    let recovered = recovered_pods(cx, &new).await;
    let mut solved = IndexSet::new();
    let mut reasons: IndexMap<String, (IndexSet<String>, String)> = IndexMap::new();
    for event in &new {
        let reason = event.reason.clone().unwrap_or_default();
        if suspect_pod(event).is_some_and(|pod| recovered.contains(&pod)) {
            solved.insert(reason);
            continue;
        }
        let message = event.message.as_deref().unwrap_or_default();
        reasons
            .entry(reason)
            .or_insert_with(|| (IndexSet::new(), shortened(message)))
            .0
            .insert(object(event));
    }
    if !solved.is_empty() {
        findings.note(format!(
            "new events for pods that have since recovered or been deleted: {}",
            Vec::from_iter(solved).join(", ")
        ));
    }

    let mut usual = Vec::new();
    for (reason, (objects, message)) in reasons {
        let objects = Vec::from_iter(objects);
        if USUAL.contains(&reason.as_str()) {
            usual.push(format!("{reason} ({})", first_of(&objects, 1)));
        } else {
            let text = format!("new {reason} event for {}: {message}", first_of(&objects, MOST_NAMED));
            findings.warn(nameless(text).with_hint(LOOK));
        }
    }
    if !usual.is_empty() {
        findings.note(format!("new events that are expected during an upgrade: {}", usual.join(", ")));
    }
    findings
}

/// Returns the namespace and the name of the pod that an unusual event is about.
fn suspect_pod(event: &Event) -> Option<(String, String)> {
    let object = &event.involved_object;
    if object.kind.as_deref() != Some("Pod") || USUAL.contains(&event.reason.as_deref()?) {
        return None;
    }
    Some((object.namespace.clone()?, object.name.clone()?))
}

/// Returns the pods of these events that work now or are gone. A pod that kup cannot read keeps its warning.
async fn recovered_pods(cx: &Context, events: &[Event]) -> HashSet<(String, String)> {
    let Some(kube) = &cx.ports.kube else { return HashSet::new() };
    let now = timestamp(cx.ports.clock.wall());
    let mut recovered: HashSet<(String, String)> = events.iter().filter_map(suspect_pod).collect();
    let namespaces: BTreeSet<String> = recovered.iter().map(|(namespace, _)| namespace.clone()).collect();

    for namespace in namespaces {
        let pods = Api::<Pod>::namespaced(kube.clone(), &namespace);
        let remove_failing = |pod: Pod| {
            if !works(&pod, now) {
                recovered.remove(&(namespace.clone(), api::name(&pod.metadata).to_string()));
            }
        };
        let listed = api::pages("list the pods", &pods, ListParams::default(), remove_failing).await;
        if listed.or_log().is_none() {
            recovered.retain(|(other, _)| *other != namespace);
        }
    }
    recovered
}

fn works(pod: &Pod, now: Timestamp) -> bool {
    let has_succeeded =
        pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Succeeded"));
    // A reboot restarts each container once.
    let has_crashed = api::statuses(pod).iter().any(|container| container.restart_count > 1);
    let since = api::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
    let is_stable = since.is_none_or(|time| time.0.as_second() + STABLE_SECONDS <= now.as_second());
    has_succeeded || (api::is_ready(pod) && (is_stable || !has_crashed))
}

/// Cuts a long text between two words, because a part of a URL or a name is useless. It marks the cut.
fn shortened(message: &str) -> String {
    let message = message.trim_end();
    for (number, (at, c)) in message.char_indices().enumerate() {
        if number >= MOST_CHARACTERS || (number >= ENOUGH_CHARACTERS && c.is_whitespace()) {
            return format!("{} [...]", &message[..at]);
        }
    }
    message.to_string()
}

/// Returns when an event first occurred. Clients of `events.k8s.io` set `eventTime` instead of `firstTimestamp`.
fn first_time(event: &Event) -> Option<Timestamp> {
    let old = [&event.first_timestamp, &event.last_timestamp, &event.metadata.creation_timestamp];
    let old = old.into_iter().flatten().map(|time| time.0);
    old.chain(event.event_time.as_ref().map(|time| time.0)).min().map(api_time::convert)
}

/// Returns the kind and the name of an event's object.
fn object(event: &Event) -> String {
    let object = &event.involved_object;
    let name: Vec<&str> =
        [&object.namespace, &object.name].into_iter().flatten().map(String::as_str).collect();
    format!("{} {}", object.kind.as_deref().unwrap_or_default(), name.join("/"))
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::testing::fixture::Fixture;

    async fn checked(code: u16, answer: impl Fn(&dyn Fn(i64) -> String) -> Json) -> String {
        let fixture = Fixture::default();
        let cx = fixture.step(&[("within", Value::Duration(600_000))]);
        let now = timestamp(cx.ports.clock.wall()).as_second();
        let ago = |seconds: i64| Timestamp::from_second(now - seconds).unwrap().to_string();
        for (name, ready) in [("web-1", "False"), ("web-2", "False"), ("recovered", "True")] {
            fixture
                .cluster
                .pod("shop", name, "w1", |pod| pod["status"]["conditions"][0]["status"] = json!(ready));
        }
        fixture.cluster.answer("GET /api/v1/events", code, answer(&ago));
        let note = check(&cx).await.unwrap().to_string();
        assert!(fixture.cluster.read().concat().contains("fieldSelector=type%3DWarning"));
        note.split_once('Z').unwrap().1.to_string()
    }

    #[tokio::test]
    async fn warns_of_new_events_but_not_of_old_usual_or_solved_ones() {
        let event = |reason: &str, pod: &str, field: &str, first: String| {
            json!({ "metadata": { "name": "e" }, "type": "Warning", "reason": reason, "message": "it failed", field: first,
                "involvedObject": { "kind": "Pod", "namespace": "shop", "name": pod } })
        };
        let text = checked(200, |ago| {
            let mut old = event("FailedMount", "old", "firstTimestamp", ago(900));
            old["lastTimestamp"] = json!(ago(5));
            let new = event("BackOff", "web-1", "firstTimestamp", ago(60));
            let micro = event("BackOff", "web-2", "eventTime", ago(60).replace('Z', ".000000Z"));
            let usual = event("Unhealthy", "db-0", "firstTimestamp", ago(60));
            let recovered = event("FailedMount", "recovered", "firstTimestamp", ago(60));
            let gone = event("FailedMount", "gone", "firstTimestamp", ago(60));
            json!({ "metadata": {}, "items": [old, new, micro, usual, recovered, gone] })
        });
        assert_eq!(
            text.await,
            format!(
                "; note: new events for pods that have since recovered or been deleted: FailedMount; \
                 note: new events that are expected during an upgrade: Unhealthy (Pod shop/db-0); \
                 warning: new BackOff event for Pod shop/web-1, Pod shop/web-2: it failed. Fix: {LOOK}"
            )
        );
        assert_eq!(checked(200, |_| json!({ "metadata": {}, "items": [] })).await, "");
    }

    #[tokio::test]
    async fn a_long_event_is_cut_after_its_url_and_not_inside() {
        let url = "https://git.k8s.io/enhancements/keps/sig-node/5573-remove-cgroup-v1";
        let message = format!("{}{url} and more words", "word ".repeat(35));
        let text = checked(200, |ago| {
            let event = json!({ "metadata": { "name": "e" }, "type": "Warning", "reason": "Deprecated", "message": message,
                "firstTimestamp": ago(60), "involvedObject": { "kind": "Node", "name": "w1" } });
            json!({ "metadata": {}, "items": [event] })
        })
        .await;
        assert!(text.contains(&format!("word {url} [...]")), "{text}");

        assert_eq!(shortened(&"ä".repeat(1000)), format!("{} [...]", "ä".repeat(MOST_CHARACTERS)));
    }

    #[tokio::test]
    async fn only_warns_without_the_right_to_list_events() {
        let text =
            checked(403, |_| json!({ "kind": "Status", "code": 403, "message": "events is forbidden" }));
        assert!(text.await.starts_with("; warning: cannot list the events: events is forbidden"));
    }
}
