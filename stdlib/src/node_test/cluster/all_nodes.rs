//! Runs the test pod on every node, in a run with manifests or charts. These change all nodes without a node test, so a node that
//! they break would take the damage as its baseline.

use dsl::program::VerbProperty;
use engine::checkpoint::is_addon;
use engine::inventory::Node;
use engine::node_test::NodeTestFacts;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;
use runtime::action::Context;
use runtime::failed_read::retried;

use super::test_pod::{passed, regression, try_on};
use super::{Regression, WITNESS};
use crate::host::try_together;
use crate::node_test::NodeTester;
use crate::node_test::facts::{self, OK, POD, TEST};
use crate::node_test::observation::NodeObservation;
use crate::verb::{Result, first_of};

/// A comparison ends with the first batch that has a regression.
const BATCH: usize = 32;

/// Adds the tests that pass on each node to the cluster baseline.
#[runtime::boxed]
pub(super) async fn add_to_baseline(
    cx: &Context,
    tester: &NodeTester,
    baseline: &mut NodeTestFacts,
) -> Result<()> {
    let has_addons = tester.plan.ids().any(|id| is_manifest_or_chart(&tester.plan, id));
    if !has_addons || facts::get(baseline, TEST, POD) != Some(OK) {
        return Ok(());
    }

    let tests = passed(baseline);
    let mut nodes = Vec::new();
    let mut looks = Vec::new();
    for node in cx.inventory.nodes.values() {
        if node.ready && !node.windows && !node.outside_cluster {
            nodes.push(node);
            looks.push(best_look(cx, node, &tests));
        }
    }

    let looks = try_together(looks).await?;
    for (node, observation) in nodes.into_iter().zip(looks) {
        if let Some(observation) = observation {
            facts::set(baseline, WITNESS, &node.name, passed(&observation.facts).join(" "));
        }
    }
    Ok(())
}

/// An edit of one field does not justify a pod on each node.
pub(super) fn is_manifest_or_chart(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    is_addon(plan, id) && step.changes() && step.has(VerbProperty::InstallsAddon)
}

/// Returns the regressions of a node that no longer works as in the baseline, if the last change was an add-on.
#[runtime::boxed]
pub(super) async fn compare(
    cx: &Context,
    tester: &NodeTester,
    expected: &NodeTestFacts,
) -> Result<Vec<Regression>> {
    let witnesses = witnesses(cx, tester, expected);
    for batch in witnesses.chunks(BATCH) {
        let mut comparisons = Vec::new();
        for (node, tests) in batch {
            comparisons.push(compare_node(cx, node, tests));
        }
        let results = try_together(comparisons).await?;

        let mut failing = Vec::new();
        for ((node, _), regressions) in batch.iter().zip(&results) {
            if !regressions.is_empty() {
                failing.push(node.name.clone());
            }
        }
        let mut worst = results.into_iter().max_by_key(Vec::len).unwrap_or_default();
        if let Some(first) = worst.first_mut() {
            first.finding.text = format!("tests fail on {}: {}", first_of(&failing, 3), first.finding.text);
            return Ok(worst);
        }
    }
    Ok(Vec::new())
}

/// Returns each node with the expected tests that it passed in the baseline.
fn witnesses<'c>(
    cx: &'c Context,
    tester: &NodeTester,
    expected: &NodeTestFacts,
) -> Vec<(&'c Node, Vec<&'static str>)> {
    let notes = tester.notes();
    let Some(baseline) = notes.cluster.baseline.as_ref().filter(|_| !notes.cluster.addons.is_empty()) else {
        return Vec::new();
    };

    let mut witnesses = Vec::new();
    for node in cx.inventory.nodes.values() {
        let before = facts::get(baseline, WITNESS, &node.name).unwrap_or_default();
        let mut tests = passed(expected);
        tests.retain(|test| before.split(' ').any(|name| name == *test));
        if !tests.is_empty() && !tester.plan.turns_off("node_test") {
            witnesses.push((node, tests));
        }
    }
    witnesses
}

async fn compare_node(cx: &Context, node: &Node, tests: &[&str]) -> Result<Vec<Regression>> {
    let Some(observation) = best_look(cx, node, tests).await? else { return Ok(Vec::new()) };
    let mut regressions = Vec::new();
    for test in tests {
        match (facts::get(&observation.facts, TEST, test), observation.unknown.values().next()) {
            (Some(OK), _) | (None, None) => {}
            (Some(_), _) => regressions.extend(regression(cx, node, &observation, test)),
            (None, Some(why)) => return Err(Failure::transient(format!("cannot test {}: {why}", node.name))),
        }
    }
    Ok(regressions)
}

/// Gives a node a second try, because one of many nodes always fails by chance.
async fn best_look(cx: &Context, node: &Node, tests: &[&str]) -> Result<Option<NodeObservation>> {
    let Some(mut observation) = retried(&cx.ports, || try_on(cx, node)).await? else { return Ok(None) };
    let has_doubts =
        !observation.unknown.is_empty() || observation.failed_tests().any(|test| tests.contains(&test));
    if has_doubts && let Some(second) = try_on(cx, node).await? {
        observation.improve(second);
    }
    Ok(Some(observation))
}
