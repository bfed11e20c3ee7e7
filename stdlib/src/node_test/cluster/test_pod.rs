//! Lets the scheduler place a test pod, and runs the node test's network probes in it. A test has regressed only if no witness
//! passes it, because a fault of one node is the business of its node test.

use std::collections::BTreeMap;

use engine::inventory::Node;
use engine::node_test::NodeTestFacts;
use engine::problem::Failure;
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;
use runtime::failed_read::{OrLog, if_available};
use serde_json::{Value as Json, json};

use super::round::ComparisonRound;
use super::{Regression, untested};
use crate::api;
use crate::finding::CLUSTER_REGRESSION;
use crate::health::unready_pod::SCHEDULER_HINT;
use crate::host::Host;
use crate::node_test::facts::{
    self, API, DNS, ESSENTIAL, LARGE_PACKETS, OK, POD, SCHEDULER, SERVICE_UPDATES, TEST, TO_OTHER_NODE,
    subject_of,
};
use crate::node_test::observation::{self, NodeObservation};
use crate::node_test::on_host::{self, HostTools};
use crate::node_test::{NodeTester, compare, hints, in_api, network, outcome, pod};
use crate::verb::Result;

/// The tests that one change can break on all nodes.
pub(super) const TESTS: [&str; 7] = [SCHEDULER, POD, API, DNS, TO_OTHER_NODE, LARGE_PACKETS, SERVICE_UPDATES];

/// How many nodes must fail a test, and how many kup tries to find them.
const WITNESSES: usize = 2;
const CANDIDATES: usize = 5;

/// Returns the results before the first change, and warnings about the gaps in them.
#[runtime::boxed]
pub(super) async fn baseline(cx: &Context, tester: &NodeTester) -> Result<(NodeTestFacts, Vec<String>)> {
    let mut results = NodeTestFacts::new();
    let mut gaps = Vec::new();
    for node in candidates(cx, tester).into_iter().take(WITNESSES) {
        let Some(mut observation) = try_on(cx, node).await? else { continue };
        // A test that failed by chance would be missing from all comparisons.
        if gaps.is_empty()
            && !observation.unknown.is_empty()
            && let Some(second) = try_on(cx, node).await?
        {
            observation.improve(second);
        }

        for test in TESTS {
            let Some(result) = facts::get(&observation.facts, TEST, test) else { continue };
            if facts::get(&results, TEST, test).is_none_or(|known| facts::is_worse(known, result)) {
                facts::set(&mut results, TEST, test, result);
            }
        }
        let is_complete = observation.failed_tests().next().is_none() && facts::has(&results, TO_OTHER_NODE);
        gaps = observation.untested;
        gaps.extend(
            observation.unknown.iter().map(|(fact, why)| observation::untested(subject_of(fact), why)),
        );
        if is_complete || facts::get(&results, TEST, SCHEDULER) == Some(facts::FAILED) {
            break;
        }
    }

    // The node tests report the same gaps.
    if !tester.turns.is_empty() || ESSENTIAL.iter().all(|test| facts::has(&results, test)) {
        gaps.clear();
    }
    for (test, result) in results.get(TEST).into_iter().flatten() {
        if result != OK && tester.turns.is_empty() {
            gaps.push(observation::untested(subject_of(test), "it was already failing before the run"));
        }
    }
    Ok((results, gaps.iter().map(|gap| untested(gap)).collect()))
}

/// Repeats the tests that have passed. A healthy cluster usually needs one pod.
#[runtime::boxed]
pub(super) async fn compare(
    cx: &Context,
    tester: &NodeTester,
    expected: &NodeTestFacts,
) -> Result<ComparisonRound> {
    let mut open = passed(expected);
    let mut failed = BTreeMap::new();
    let mut unknown = None;
    let mut gaps: Vec<String> = Vec::new();
    let mut witnesses = 0;
    for node in candidates(cx, tester) {
        if open.is_empty() || witnesses == WITNESSES {
            break;
        }
        let Some(observation) = try_on(cx, node).await? else { continue };
        witnesses += 1;

        open.retain(|test| facts::get(&observation.facts, TEST, test) != Some(OK));
        for test in &open {
            failed.extend(regression(cx, node, &observation, test).map(|found| (*test, found)));
        }
        unknown = observation.unknown.into_values().next().or(unknown);
        gaps = observation.untested;
    }

    let regressions = Vec::from_iter(open.iter().filter_map(|test| failed.remove(test)));
    let mut round = ComparisonRound { regressions, ..ComparisonRound::default() };
    if !round.regressions.is_empty() {
        return Ok(round);
    }

    let Some(test) = open.first() else { return Ok(round) };
    if let Some(why) = unknown {
        return Err(Failure::transient(format!("cannot test {}: {why}", subject_of(test))));
    }
    // After a provider has replaced all nodes, `try new node` has tested them.
    let replaces_nodes = tester.plan.steps.iter().any(|step| step.upgraded_group().is_some());
    if witnesses == 0 && !replaces_nodes {
        gaps.push(observation::untested(subject_of(POD), "no node could run the test pod"));
    }
    round.warnings = gaps.iter().map(|gap| untested(gap)).collect();
    Ok(round)
}

pub(super) fn passed(results: &NodeTestFacts) -> Vec<&'static str> {
    TESTS.into_iter().filter(|test| facts::get(results, TEST, test) == Some(OK)).collect()
}

/// Returns the regression of a test that has not passed, unless it could not run or a user has accepted it for this node.
pub(super) fn regression(
    cx: &Context,
    node: &Node,
    observation: &NodeObservation,
    test: &str,
) -> Option<Regression> {
    let regression = compare::failed_test(test, facts::get(&observation.facts, TEST, test)?);
    if outcome::is_accepted(cx, node, &regression) {
        return None;
    }

    let detail = observation.details.get(test).map(|detail| format!(" ({detail})")).unwrap_or_default();
    let text = format!("{}{detail}", regression.text);
    let hint = match test {
        SCHEDULER => SCHEDULER_HINT,
        POD => "check the admission webhooks and the CNI pods: `kubectl get pods -A -o wide`",
        _ => hints::of_cluster(&[regression]),
    };
    Some(Regression {
        fact: (TEST, test.to_string()),
        finding: CLUSTER_REGRESSION.at(test, text).with_hint(hint),
    })
}

/// Returns the nodes for the test pod. The last workers come first, because they stay unchanged for longest.
fn candidates<'c>(cx: &'c Context, tester: &NodeTester) -> Vec<&'c Node> {
    if tester.plan.turns_off("node_test") {
        return Vec::new();
    }

    let notes = tester.notes();
    let is_usable = |node: &&Node| node.ready && !node.windows && !node.outside_cluster;
    let mut nodes = Vec::from_iter(cx.inventory.nodes.values().rev().filter(is_usable));
    nodes.sort_by_key(|node| (node.unschedulable || notes.is_changing(&node.name), node.control_plane));
    nodes.truncate(CANDIDATES);
    nodes
}

/// Runs the tests on a node. Returns `None` if it is out of service or does not answer.
pub(super) async fn try_on(cx: &Context, node: &Node) -> Result<Option<NodeObservation>> {
    let kube = api::client(&cx.ports)?;
    let live = if_available(api::find_live_node(&kube, &node.name).await)?.flatten();
    if live.is_none_or(|live| !live.is_ready() || live.is_unschedulable) {
        return Ok(None);
    }

    // The same step can also run a node test there, whose pod needs another name.
    let cx = &Context { key: format!("{}/checkpoint", cx.key), ..cx.clone() };
    match look_at(cx, node).await {
        Err(failure) if failure.unreachable || failure.is_absence() => Ok(None),
        observation => observation.map(Some),
    }
}

#[runtime::boxed]
async fn look_at(cx: &Context, node: &Node) -> Result<NodeObservation> {
    let kube = api::client(&cx.ports)?;
    let host = Host::named(cx, node);
    let (object, tools, missing_right) =
        futures::join!(in_api::node(&kube, &node.name), HostTools::of(&host), pod::missing_right(&kube));
    let (object, tools) = (object?, tools?);

    // Without an image there is no pod, so a failed permission check does not matter.
    let image = tools.image(&object, &NodeTestFacts::new());
    let missing_right = if image.is_some() { missing_right? } else { missing_right.or_log().flatten() };

    let mut observation = NodeObservation::default();
    if let Some(error) = &tools.error {
        observation.cannot_read(API, error);
    } else if let Some(why) = tools.cannot_enter_pods() {
        observation.cannot_test("Services and DNS", &why);
    }
    let (Some(image), None) = (image, &missing_right) else {
        observation.cannot_test(subject_of(POD), missing_right.as_deref().unwrap_or(pod::NO_IMAGE));
        return Ok(observation);
    };

    let mut of_host = NodeObservation::default();
    let (tried, read) = futures::join!(
        try_pod(cx, node, for_scheduler(pod::manifest(cx, &object, &image)), &tools, &mut observation),
        on_host::read(cx, &host, &object, &tools, &mut of_host),
    );
    pod::remove(cx, &node.name).await;
    tried?;
    read?;

    if let Some(result) = facts::get(&of_host.facts, TEST, SERVICE_UPDATES) {
        facts::set(&mut observation.facts, TEST, SERVICE_UPDATES, result);
        observation.details.extend(of_host.details);
    } else if let Some(why) = of_host.unknown.get(SERVICE_UPDATES).or(of_host.unknown.get(facts::HOST)) {
        observation.cannot_test(subject_of(SERVICE_UPDATES), why);
    }
    Ok(observation)
}

/// Replaces `nodeName` by the affinity that the pods of a DaemonSet have.
fn for_scheduler(mut pod: Json) -> Json {
    let node = pod["spec"].as_object_mut().and_then(|spec| spec.remove("nodeName"));
    let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] });
    let required =
        json!({ "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } });
    pod["spec"]["affinity"] = json!({ "nodeAffinity": required });
    pod
}

async fn try_pod(
    cx: &Context,
    node: &Node,
    manifest: Json,
    tools: &HostTools,
    observation: &mut NodeObservation,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    if let Some(refusal) = pod::submit(cx, &manifest).await? {
        // A quota fills up without any fault.
        if refusal.contains("exceeded quota") {
            observation.cannot_test(subject_of(POD), &refusal);
        } else {
            observation.tested(POD, Err(refusal));
        }
        return Ok(());
    }

    let name = manifest["metadata"]["name"].as_str().unwrap_or_default();
    let Some(found) = pod::await_start(cx, &kube, name).await? else {
        observation.cannot_read(POD, "the test pod was deleted");
        return Ok(());
    };
    if api::node_name(&found).is_none() && !is_unschedulable(&found) {
        observation.tested(SCHEDULER, Err("the test pod stays Pending".to_string()));
        return Ok(());
    }
    observation.tested(SCHEDULER, Ok(()));

    let state = found.status.as_ref().and_then(|status| status.reason.as_deref()).unwrap_or_default();
    if let Some(running) = pod::running(&found) {
        observation.tested(POD, Ok(()));
        network::try_from_pod(cx, node, &running, tools, &[], &NodeTestFacts::new(), observation).await?;
    } else if is_unschedulable(&found) || state.starts_with("OutOf") {
        observation.cannot_test(subject_of(POD), "the node has no room for a pod");
    } else {
        observation.tested(POD, Err(pod::why_not_running(&kube, &found).await));
    }
    Ok(())
}

/// Returns whether the scheduler has looked at a pod, and has found no node.
pub(super) fn is_unschedulable(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.reason.as_deref() == Some("Unschedulable"))
}
