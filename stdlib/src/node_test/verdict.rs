//! Judges one look at a node: what it should show, which regressions count, and what remains untested.

use std::time::Duration;

use engine::inventory::Node;
use engine::node_test::{NodeBaseline, NodeTestFacts};
use engine::problem::RootCause;
use runtime::action::Context;
use runtime::step_warnings::warn_in_step;
use serde::{Deserialize, Serialize};

use super::compare::{self, FactComparison, NodeRegression, PATIENCE};
use super::facts::{
    self, API, DNS, ESSENTIAL, FAILED, GROUPS, HOST_PORT, LIMIT, NODE_PORT, OK, POD, PORT, REGISTRY,
    SERVICE_UPDATES, TEST,
};
use super::host_paths::HostPaths;
use super::host_ports::{self, HostPort, START_PATIENCE};
use super::intended_changes::IntendedChanges;
use super::observation::{self, ExtraTests, NodeObservation};
use super::{
    NodeTester, baseline, cluster, cluster_cache, in_api, network_policy, new_node, other_nodes, outcome,
    ports, registries,
};
use crate::args::{TryNodeArgs, VerbArgs};
use crate::finding::LOST_FLAG;
use crate::host::Host;
use crate::scheduling::cordon::{CORDONED, LOST};
use crate::verb::Result;
use crate::{api, handle};

/// How many rounds in a row must pass after a failed one. A single one can be luck.
pub(super) const CLEAN_ROUNDS: u32 = 3;

/// The results of the earlier polls. They are the handle of the step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PollHistory {
    /// How long the step has waited. A clock would also count the time in which no kup has run.
    #[serde(with = "handle::millis")]
    pub(super) waited: Duration,
    /// How many more rounds must pass.
    pub(super) rounds_due: u32,
    /// The node that shows whether a test should pass, if this node has no earlier result.
    pub(super) reference: Option<String>,
    /// The tests that pass on that node.
    pub(super) passes_there: Vec<String>,
    /// Whether the test is repeated after a canary soak.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) follows_soak: bool,
}

/// The verdict on one observation of a node.
pub(super) struct NodeTestVerdict {
    /// The facts with which the node was compared.
    pub(super) expected: NodeTestFacts,
    pub(super) observation: NodeObservation,
    /// The regressions that are not accepted.
    pub(super) regressions: Vec<NodeRegression>,
    pub(super) accepted: Vec<NodeRegression>,
    pub(super) differences: Vec<String>,
    /// Whether the test follows no change, as in `std/validate`.
    pub(super) is_unchanged: bool,
    /// Whether an earlier test has recorded regressions on the node.
    pub(super) has_record: bool,
}

impl NodeTestVerdict {
    pub(super) async fn of(cx: &Context, node: &Node, history: &mut PollHistory) -> Result<NodeTestVerdict> {
        let kube = api::client(&cx.ports)?;
        let object = in_api::node(&kube, &node.name).await?;
        let (before, mut intended) = noted(cx, node, history.follows_soak);
        let lost = baseline::lost_earlier(&object);
        if history.rounds_due == 0 && (before.has_failed || !lost.is_empty()) {
            history.rounds_due = CLEAN_ROUNDS;
        }

        let cordoned_by = object["metadata"]["annotations"][CORDONED].as_str();
        // This run does not know which settings an earlier one, or a person after it, wanted.
        if lost.is_empty()
            && cordoned_by.is_some_and(|run| *run != *cx.run_id)
            && baseline::saved(&object).is_some()
        {
            intended.kubelet = true;
            intended.runtime = true;
        }
        let baseline =
            if before.facts.is_empty() { baseline::saved(&object).unwrap_or_default() } else { before.facts };
        let mut expected = baseline.clone();
        facts::add(&mut expected, lost.clone());
        let is_unchanged = expected.is_empty() && cordoned_by.is_none() && new_node::group_of(cx).is_none();

        let extras = extras(cx, node, &expected, is_unchanged).await?;
        let mut observation = observation::at(cx, node, &expected, &extras).await?;
        if !observation.unknown.is_empty() && expected.is_empty() {
            // No baseline makes the step insist on these facts, so a single error would leave them out.
            observation = observation::at(cx, node, &expected, &extras).await?;
        }
        if new_node::group_of(cx).is_some() {
            new_node::resize(&mut expected, &observation.facts);
        }
        if baseline.is_empty() && !is_unchanged && !before.has_begun {
            observation.untested.push(baseline::missing("none was recorded before the change"));
        }
        note_vanished_tests(&expected, &mut observation);
        expect_like_another_node(cx, node, &observation, &mut expected, history).await?;
        if is_unchanged {
            for port in ports::served_by_peers(cx, node, &observation).await? {
                facts::set(&mut expected, NODE_PORT, &port, OK);
            }
        }
        let restriction = expect_essentials(cx, &observation, &mut expected).await?;

        let mut paths = HostPaths::default();
        if compare::has_other_mounts(&expected, &observation.facts) {
            paths = cluster_cache::host_paths(cx).await?.resolved_on(&Host::named(cx, node)).await?;
            for kind in &paths.forbidden {
                observation
                    .cannot_test(&format!("the mounts that {kind}s use"), "kup is not allowed to list them");
            }
        }
        let FactComparison { mut regressions, differences } =
            compare::compare(&expected, &observation, &paths, &intended);
        await_unready_servers(&extras.host_ports, history.waited, &mut regressions, &mut observation);
        regressions.extend(unproven(&expected, &lost, &observation, !regressions.is_empty()));
        name_uncompared(&baseline, &mut observation);

        let mut verdict = NodeTestVerdict {
            expected,
            observation,
            regressions: Vec::new(),
            accepted: Vec::new(),
            differences,
            is_unchanged,
            has_record: object["metadata"]["annotations"][LOST].is_string(),
        };
        for regression in regressions {
            verdict.weigh(cx, node, regression).await;
        }
        verdict.name_old_failures(history, restriction.as_deref());
        Ok(verdict)
    }

    /// Keeps a loss, unless the user has accepted it, or its cause is outside of the cluster.
    async fn weigh(&mut self, cx: &Context, node: &Node, regression: NodeRegression) {
        if outcome::is_accepted(cx, node, &regression) {
            self.accepted.push(regression);
            return;
        }

        let (group, name) = &regression.fact;
        let elsewhere = if self.observation.fails_elsewhere.contains(name) {
            Some("it fails on other nodes too")
        } else {
            None
        };
        let is_cluster_wide = elsewhere.is_some() || cx.inventory.nodes.len() == 1;
        let (subject, excuse) = match *group {
            // No further node should be drained while the API or cluster DNS is down.
            TEST if !matches!(name.as_str(), API | DNS) => (facts::subject_of(name).to_string(), elsewhere),
            TEST if is_cluster_wide && cluster::awaits_downgrade(cx, name) => (
                facts::subject_of(name).to_string(),
                Some("it fails cluster-wide, and the API server is not downgraded yet"),
            ),
            NODE_PORT => (format!("NodePort {name}"), elsewhere),
            REGISTRY => (
                format!("the registry {}", regression.name),
                registries::excuse(cx, node, name, &self.observation).await,
            ),
            _ => (String::new(), None),
        };
        match excuse {
            Some(why) => self.observation.cannot_test(&subject, why),
            None => self.regressions.push(regression),
        }
    }

    /// Names the tests that fail without being a loss, because they prove nothing.
    fn name_old_failures(&mut self, history: &PollHistory, restriction: Option<&str>) {
        let mut old = Vec::new();
        for test in self.observation.failed_tests() {
            let why = match (facts::get(&self.expected, TEST, test), &history.reference) {
                (Some(OK), _) => continue,
                (Some(_), _) => "it was already failing before the change",
                (None, _) if let Some(restriction) = restriction => restriction,
                (None, Some(_)) => "it fails on other nodes too",
                (None, None) => "it fails, and there is no baseline to compare with",
            };
            let why = format!("{why}: {}", facts::failure_of(test));
            old.push(observation::untested(facts::subject_of(test), &why));
        }
        for (port, result) in self.observation.facts.get(NODE_PORT).into_iter().flatten() {
            if result != OK && facts::get(&self.expected, NODE_PORT, port) != Some(OK) {
                let why = if self.is_unchanged {
                    "it fails, and kup found no node with this role that serves it"
                } else {
                    "it was already failing before the change"
                };
                old.push(observation::untested(&format!("NodePort {port}"), why));
            }
        }
        self.observation.untested.extend(old);
    }

    pub(super) fn root_cause(&self, cx: &Context, node: &Node) -> RootCause {
        let is_shared = |regression: &NodeRegression| {
            regression.fact.0 == TEST && self.observation.fails_elsewhere.contains(&regression.fact.1)
        };
        // The API server and etcd of a control plane node can be the other side.
        let is_elsewhere = !node.control_plane && self.regressions.iter().all(is_shared);
        // A run cannot leave out or roll back a node that a provider has created.
        if is_elsewhere || new_node::group_of(cx).is_some() {
            RootCause::cluster()
        } else {
            RootCause::node(&node.name)
        }
    }
}

/// Returns what the run knows of a node, and which changes it asks for.
fn noted(cx: &Context, node: &Node, follows_soak: bool) -> (NodeBaseline, IntendedChanges) {
    let Some(tester) = NodeTester::of(cx) else { return Default::default() };
    if let Some(group) = new_node::group_of(cx) {
        let mut before = tester.notes().before.get(group).cloned().unwrap_or_default();
        new_node::forget_image(&mut before.facts);
        return (before, IntendedChanges::default());
    }

    let notes = tester.notes();
    let baselines = if follows_soak { &notes.for_soak } else { &notes.before };
    let before = baselines.get(&node.name).cloned().unwrap_or_default();
    let turn = tester.turns.get(&node.name);
    let mut intended =
        turn.map(|turn| turn.asked(&tester.plan, &cx.playbook_dir, &notes.untaken)).unwrap_or_default();

    // The repair of a failed step often is a new setting.
    intended.kubelet |= before.may_be_edited;
    intended.runtime |= before.may_be_edited;
    intended.overwrites_edits =
        tester.overwrites_edits || cx.accepted.contains(&LOST_FLAG.at(&node.name, "").name());
    // The user knows that the upgrade drops flags, and a flag can open a port.
    intended.static_pods |= intended.overwrites_edits;
    (before, intended)
}

/// Returns the registries and the ports that the baseline has results for. An unchanged node gets the NodePorts of the plan.
async fn extras(
    cx: &Context,
    node: &Node,
    expected: &NodeTestFacts,
    is_unchanged: bool,
) -> Result<ExtraTests> {
    let answered = expected.get(REGISTRY).into_iter().flatten().filter(|(_, answer)| *answer != FAILED);
    let repositories = answered.map(|(repository, _)| repository.clone()).collect();

    let mut node_ports = Vec::new();
    let tries_node_ports = TryNodeArgs::of(cx)?.tries_node_ports;
    if tries_node_ports && let Some(tried) = expected.get(NODE_PORT) {
        // The port of a deleted Service can belong to a database by now.
        node_ports.extend(cluster_cache::node_ports(cx).await?.iter().flatten().cloned());
        node_ports.retain(|port| tried.contains_key(&port.number));
    } else if tries_node_ports && is_unchanged {
        match &*cluster_cache::node_ports(cx).await? {
            Some(exposed) => node_ports.extend(exposed.iter().take(ports::MOST).cloned()),
            None => warn_in_step("kup is not allowed to list Services, so NodePorts were not tested".into()),
        }
    }

    // A port that only listens on localhost has failed before, and that of a removed DaemonSet is no longer listed.
    let mut reached = expected.get(HOST_PORT).cloned().unwrap_or_default();
    reached.retain(|_, result| result != FAILED);
    let mut host_ports = Vec::new();
    if tries_node_ports && !reached.is_empty() {
        host_ports = host_ports::of_node(cx, node).await?;
        host_ports.retain(|port| reached.remove(&port.number).is_some());
    }
    Ok(ExtraTests { repositories, node_ports, host_ports })
}

/// Waits a while for the host ports of unready pods, and then leaves these pods to the workload watch. They may need the uncordon.
fn await_unready_servers(
    ports: &[HostPort],
    waited: Duration,
    regressions: &mut Vec<NodeRegression>,
    observation: &mut NodeObservation,
) {
    for port in ports.iter().filter(|port| !port.is_ready) {
        let fact = (HOST_PORT, port.number.clone());
        let Some(index) = regressions.iter().position(|regression| regression.fact == fact) else { continue };
        let why = format!("the pod of DaemonSet {} is not Ready", port.daemon_set);
        if waited < START_PATIENCE {
            regressions[index].patience = Duration::MAX;
            regressions[index].text = format!("host port {} is unreachable, and {why}", port.number);
        } else {
            regressions.remove(index);
            observation.cannot_test(&format!("host port {}", port.number), &why);
        }
    }
}

/// Returns what a look should show and does not: the return of an earlier loss, and the facts that kup could read before.
fn unproven(
    expected: &NodeTestFacts,
    lost: &NodeTestFacts,
    observation: &NodeObservation,
    has_regressions: bool,
) -> Vec<NodeRegression> {
    let regression = |group, name: &String, text| NodeRegression {
        name: name.clone(),
        text,
        fact: (group, name.clone()),
        patience: PATIENCE,
    };
    let mut regressions = Vec::new();
    for (fact, error) in observation.unknown.iter().filter(|(fact, _)| facts::has(expected, fact)) {
        regressions.push(regression(
            facts::HOST,
            fact,
            format!("kup cannot test {} again: {error}", facts::subject_of(fact)),
        ));
    }
    if has_regressions || !regressions.is_empty() {
        return regressions;
    }

    for group in [TEST, LIMIT] {
        for name in lost.get(group).into_iter().flat_map(|values| values.keys()) {
            if facts::get(&observation.facts, group, name).is_none() {
                regressions.push(regression(
                    group,
                    name,
                    format!("kup cannot test {} again", facts::subject_of(name)),
                ));
            }
        }
    }
    regressions
}

/// Handles the tests that passed before, and now have neither a result nor an error.
fn note_vanished_tests(expected: &NodeTestFacts, observation: &mut NodeObservation) {
    let is_explained = !observation.untested.is_empty() || !observation.unknown.is_empty();
    for (test, before) in expected.get(TEST).into_iter().flatten() {
        if before != OK
            || facts::get(&observation.facts, TEST, test).is_some()
            || observation.unknown.contains_key(test)
        {
            continue;
        }
        // A kube-proxy that cannot reach the API opens no port, so it looks like a node without one.
        if test == SERVICE_UPDATES && observation.facts.contains_key(PORT) {
            observation.tested(test, Err("it no longer serves its metrics".to_string()));
        } else if !is_explained {
            observation
                .cannot_test(facts::subject_of(test), "the test could not be repeated after the change");
        }
    }
}

/// Names the facts that are unknown, or that only one side of the comparison has.
fn name_uncompared(baseline: &NodeTestFacts, observation: &mut NodeObservation) {
    for (fact, error) in observation.unknown.clone() {
        observation.cannot_test(facts::subject_of(&fact), &error);
    }
    if baseline.is_empty() {
        return;
    }

    // A look without a pod or a peer has said why, and asks only the registries that answered before.
    let is_explained = |group| [LIMIT, facts::REACHED_PORT, REGISTRY].contains(&group);
    for (group, subject) in GROUPS {
        match (baseline.contains_key(group), observation.facts.contains_key(group)) {
            (false, true) => observation
                .cannot_test(&format!("{subject} for regressions"), "the baseline has no such data"),
            (true, false) if !is_explained(group) => {
                observation.cannot_test(subject, "kup can no longer read them")
            }
            _ => {}
        }
    }
}

/// Expects the essential tests to pass even if nothing shows that they ever did. Returns why a policy may forbid them.
async fn expect_essentials(
    cx: &Context,
    observation: &NodeObservation,
    expected: &mut NodeTestFacts,
) -> Result<Option<String>> {
    let is_open = |test: &&str| ESSENTIAL.contains(test) && facts::get(expected, TEST, test).is_none();
    let open: Vec<&str> = observation.failed_tests().filter(is_open).collect();
    if open.iter().any(|test| *test != POD)
        && let Some(restriction) = network_policy::egress_restriction(cx).await?
    {
        return Ok(Some(restriction));
    }

    for test in open {
        facts::set(expected, TEST, test, OK);
    }
    Ok(None)
}

/// Expects a failed test to pass if the node has no earlier result for it, and it passes on another node.
async fn expect_like_another_node(
    cx: &Context,
    node: &Node,
    observation: &NodeObservation,
    expected: &mut NodeTestFacts,
    history: &mut PollHistory,
) -> Result<()> {
    let unknown: Vec<&str> =
        observation.failed_tests().filter(|test| facts::get(expected, TEST, test).is_none()).collect();
    if unknown.is_empty() {
        return Ok(());
    }

    if history.reference.is_none() {
        // If the first one is broken in the same way, the second one shows it.
        for other in other_nodes(cx, node, 2) {
            let there = match observation::once(cx, other).await {
                Err(failure) if failure.is_absence() => continue,
                there => there?,
            };

            let results = there.facts.get(TEST).into_iter().flatten();
            history.passes_there =
                results.filter(|(_, result)| *result == OK).map(|(test, _)| test.clone()).collect();
            history.passes_there.retain(|test| facts::get(expected, TEST, test).is_none());
            history.reference = Some(other.name.clone());
            if unknown.iter().any(|test| history.passes_there.iter().any(|passed| passed == test)) {
                break;
            }
        }
    }
    for test in unknown.into_iter().filter(|test| history.passes_there.iter().any(|passed| passed == test)) {
        facts::set(expected, TEST, test, OK);
    }
    Ok(())
}
