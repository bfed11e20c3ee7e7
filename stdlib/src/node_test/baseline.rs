//! Takes the baseline of a node: its facts before its first change. The journal has it for a resumed run, and an annotation has
//! it for the run after an abort.

use std::time::Duration;

use engine::inventory::Node;
use engine::node_test::{NodeTestFacts, NodeTestRecord};
use engine::problem::{Advice, Failure, FailureClass};
use runtime::action::Context;
use runtime::failed_read::if_available;
use runtime::throttling;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::compare::PATIENCE;
use super::facts::{self, FAILED, FULL, OK, TEST, TEST_POD};
use super::intended_changes::NodeChanges;
use super::observation::{self, ExtraTests, NodeObservation, untested};
use super::{NodeTester, cluster, cluster_cache, host_ports, in_api, pod, ports, registries};
use crate::api;
use crate::scheduling::cordon::{self, BASELINE, BROKEN, CORDONED, CordonOwner, LOST};
use crate::verb::Result;

/// How long one attempt may take. A healthy node needs a few seconds.
const LIMIT: Duration = Duration::from_secs(60);

/// A user's command has no retries of its own.
const ATTEMPTS: u32 = 3;
const BACKOFF: Duration = Duration::from_secs(2);

/// The annotation [`BASELINE`].
#[derive(Serialize, Deserialize)]
struct SavedBaseline {
    /// The run in [`CORDONED`]. The baseline is out of date after any other cordon.
    run: String,
    facts: NodeTestFacts,
}

/// Returns the annotation that a step adds when it cordons a node.
pub(crate) fn for_cordon(cx: &Context, node: &str) -> Option<String> {
    let facts = NodeTester::of(cx)?.notes().before.get(node)?.facts.clone();
    if facts.is_empty() { None } else { Some(annotation(cx, &cx.run_id, facts)) }
}

fn annotation(cx: &Context, run: &str, mut facts: NodeTestFacts) -> String {
    // Masking the whole JSON would hide the state of a service named `refresh-token`, which a later run compares.
    for value in facts.values_mut().flat_map(|group| group.values_mut()) {
        *value = cx.secrets.mask(std::mem::take(value));
    }
    json!(SavedBaseline { run: run.to_string(), facts }).to_string()
}

/// Returns the baseline in a Node object, if the node has stayed cordoned since, or still has regressions.
pub(super) fn saved(node: &Json) -> Option<NodeTestFacts> {
    let annotations = &node["metadata"]["annotations"];
    let saved: SavedBaseline = serde_json::from_str(annotations[BASELINE].as_str()?).ok()?;
    let is_current = node["spec"]["unschedulable"] == true && annotations[CORDONED] == saved.run;
    if is_current || !lost_earlier(node).is_empty() { Some(saved.facts) } else { None }
}

/// Returns the facts that a node has lost in an earlier test. A person who has uncordoned it has accepted them.
pub(super) fn lost_earlier(node: &Json) -> NodeTestFacts {
    let annotations = &node["metadata"]["annotations"];
    let owner = CordonOwner::of(node["spec"]["unschedulable"] == true, annotations[CORDONED].as_str());
    let is_returned_by_kup = annotations[BROKEN].is_null();
    if owner != CordonOwner::Kup && !is_returned_by_kup {
        return NodeTestFacts::new();
    }
    annotations[LOST].as_str().and_then(|lost| serde_json::from_str(lost).ok()).unwrap_or_default()
}

/// Returns whether a baseline has no pod yet, because the node had no room for one before its drain.
pub(super) fn lacks_pod(facts: &NodeTestFacts) -> bool {
    facts::get(facts, TEST_POD, FULL).is_some()
}

/// Says that a node has no baseline.
pub(super) fn missing(why: &str) -> String {
    untested("for regressions", &format!("there is no baseline: {why}"))
}

/// Returns the record of a node without a baseline.
pub(super) fn none(why: &str) -> NodeTestRecord {
    NodeTestRecord {
        before: Some(NodeTestFacts::new()),
        untested: vec![missing(why)],
        ..NodeTestRecord::default()
    }
}

/// Takes the baseline of a node, or adds the pod to its `partial` one. Returns `None` if it is too early for that.
pub(super) async fn take(
    cx: &Context,
    node: &Node,
    turn: &NodeChanges,
    partial: Option<&NodeTestFacts>,
) -> Result<Option<NodeTestRecord>> {
    let began = cx.ports.clock.now();
    let mut failures = 0;
    loop {
        let attempt = throttling::timeout(LIMIT, Box::pin(attempt(cx, node, turn, partial))).await;
        let timeout = || Failure::transient(format!("the test timed out after {}s", LIMIT.as_secs()));
        let failure = match attempt.unwrap_or_else(|| Err(timeout())) {
            Ok(tested) => return Ok(tested),
            Err(failure) => failure,
        };
        pod::remove(cx, &node.name).await;

        // A rollout of CoreDNS or kube-proxy needs a moment.
        if !failure.findings.is_empty() {
            if cx.ports.clock.now() >= began + PATIENCE {
                return Err(failure);
            }
        } else {
            failures += 1;
            if failures == ATTEMPTS || failure.is_absence() {
                return give_up(node, partial, failure).map(Some);
            }
        }
        cx.ports.clock.sleep(BACKOFF).await;
    }
}

/// Stops the change, unless it may be what the node needs: the plan has found it down, or the run is in the middle of its work there.
fn give_up(node: &Node, partial: Option<&NodeTestFacts>, failure: Failure) -> Result<NodeTestRecord> {
    if partial.is_some() || !node.ready {
        return Ok(without_more(partial, &failure.message));
    }
    if failure.is_absence() {
        return Err(failure);
    }

    let message = format!("cannot test {} before its first change: {}", node.name, failure.message);
    let way_out =
        Advice::from("to change nodes without testing them, add `node_test` to the `turn_off` setting");
    Err(Failure { message, hint: Advice::join([&failure.hint, &way_out]), ..failure })
}

/// Returns the record of a node on which kup can test nothing more.
fn without_more(partial: Option<&NodeTestFacts>, why: &str) -> NodeTestRecord {
    let Some(mut facts) = partial.cloned() else { return none(why) };
    facts::remove(&mut facts, TEST_POD, FULL);
    NodeTestRecord { before: Some(facts), ..NodeTestRecord::default() }
}

async fn attempt(
    cx: &Context,
    node: &Node,
    turn: &NodeChanges,
    partial: Option<&NodeTestFacts>,
) -> Result<Option<NodeTestRecord>> {
    let kube = api::client(&cx.ports)?;
    let Some(live) = api::find_live_node(&kube, &node.name).await? else {
        return Ok(Some(without_more(partial, "the node was not in the cluster")));
    };
    let is_cordoned_by_kup = cordon::cordon_owner(&live) == CordonOwner::Kup;
    if partial.is_none()
        && live.has_baseline
        && let Some(facts) = saved(&in_api::node(&kube, &node.name).await?)
    {
        return Ok(Some(NodeTestRecord { before: Some(facts), ..NodeTestRecord::default() }));
    }
    if !live.is_ready() {
        return Ok(Some(without_more(partial, "the node was NotReady before its change")));
    }
    if partial.is_some() && !live.is_unschedulable {
        return Ok(None);
    }

    let (observation, mut untested) = first_look(cx, node, turn).await?;
    let mut facts = observation.facts;
    let is_of_earlier_run =
        is_cordoned_by_kup && live.cordoned_by.as_ref().is_some_and(|run| **run != *cx.run_id);
    if is_of_earlier_run || partial.is_some() {
        // A change may have broken the node already, so another node shows later whether these tests should pass.
        facts.entry(TEST.to_string()).or_default().retain(|_, result| result == OK);
    } else {
        cluster::refuse_regression(cx, &facts).await?;
    }
    if let Some(partial) = partial {
        facts.extend(
            partial.clone().into_iter().filter(|(group, _)| ![TEST, facts::MTU].contains(&group.as_str())),
        );
        facts::add(&mut facts, partial.clone());
        facts::remove(&mut facts, TEST_POD, FULL);
    } else if is_of_earlier_run {
        untested.push(observation::untested("the changes of an earlier run", "that run left no baseline"));
    }

    if let Some(run) = live.cordoned_by.filter(|_| is_cordoned_by_kup) {
        let patch =
            json!({ "metadata": { "annotations": { BASELINE: annotation(cx, &run, facts.clone()) } } });
        api::call("save the baseline", api::patch_node(&kube, &node.name, &patch)).await?;
    }
    Ok(Some(NodeTestRecord { before: Some(facts), untested, ..NodeTestRecord::default() }))
}

/// Looks at a node with all extras. Also returns the gaps that the later test cannot know.
async fn first_look(cx: &Context, node: &Node, turn: &NodeChanges) -> Result<(NodeObservation, Vec<String>)> {
    let mut gaps = Vec::new();
    let mut extras = ExtraTests::default();
    if turn.may_restart_runtime {
        match registries::of_pods(cx, node).await {
            Ok(repositories) => extras.repositories = repositories,
            Err(failure) if failure.class == FailureClass::Final => {
                gaps.push(untested("registry access", &failure.message))
            }
            Err(failure) => return Err(failure),
        }
    }
    if turn.tries_node_ports {
        match &*cluster_cache::node_ports(cx).await? {
            Some(exposed) => extras.node_ports = exposed.iter().take(ports::MOST).cloned().collect(),
            None => gaps.push(untested("NodePorts", "kup is not allowed to list Services")),
        }
        match if_available(host_ports::for_baseline(cx, node).await)? {
            Some(ports) => extras.host_ports = ports,
            None => gaps.push(untested("host ports", "kup is not allowed to list pods")),
        }
    }

    let mut observation = observation::at(cx, node, &NodeTestFacts::new(), &extras).await?;
    // What has failed by chance would be missing from the comparison.
    if observation.has_doubts() {
        observation.improve(observation::at(cx, node, &NodeTestFacts::new(), &extras).await?);
    }
    pod::remove(cx, &node.name).await;

    gaps.extend(observation.unknown.iter().map(|(fact, why)| untested(facts::subject_of(fact), why)));
    for (repository, answer) in observation.facts.get(facts::REGISTRY).into_iter().flatten() {
        if answer == FAILED {
            let registry = format!("the registry {}", api::registry_of(repository));
            gaps.push(untested(&registry, "it was unreachable before the change"));
        }
    }
    Ok((observation, gaps))
}
