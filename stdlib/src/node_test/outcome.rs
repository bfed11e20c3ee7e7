//! How a node test ends: what a pass reports, what a failure says, and which regressions the user has accepted.

use dsl::value::Value;
use engine::event::Event;
use engine::inventory::Node;
use engine::node_test::{NodeTestFacts, NodeTestRecord};
use engine::problem::{Failure, Finding, RootCause};
use engine::workloads::{NO_TRAFFIC, NewWorkloadNotes, TrafficState};
use runtime::action::{Context, Progress};
use runtime::failed_read::{OrLog, retried};
use serde_json::json;

use super::compare::NodeRegression;
use super::facts::{
    self, ADDRESS, API, CONFINEMENT, DNS, FROM_OTHER_NODE, HOST, KUBELET, MOUNT, OK, OWN_KUBELET, POD, PORT,
    REACHED_PORT, SERVICE_UPDATES, TEST, TO_OTHER_NODE,
};
use super::verdict::NodeTestVerdict;
use super::{NodeTester, hints, in_api, new_node};
use crate::api;
use crate::finding::{FindingKind, IGNORED_SETTING, NODE_TEST, on_one_node};
use crate::host::{Host, failure, unit_log};
use crate::scheduling::balancers;
use crate::scheduling::cordon::{self, BROKEN, CordonOwner, LOST};
use crate::verb::{Result, count, first_of};

/// The directories in which container runtimes keep images, which a node can pull again.
const IMAGE_STORES: [&str; 3] = ["/var/lib/containerd", "/var/lib/containers", "/var/lib/docker"];

/// How many changes of the Node object a failure lists.
const MOST_CHANGES: usize = 4;

/// Returns whether the user has accepted a regression, for this node or for all.
pub(super) fn is_accepted(cx: &Context, node: &Node, regression: &NodeRegression) -> bool {
    let is_accepted = |kind: FindingKind, place: &str| cx.accepted.contains(&kind.at(place, "").name());
    // The download of a runtime has asked about its settings already.
    let is_known = regression.fact.0 == facts::RUNTIME && is_accepted(IGNORED_SETTING, &regression.name);
    is_known
        || is_accepted(NODE_TEST, &regression.name)
        || is_accepted(NODE_TEST, &on_one_node(&node.name, &regression.name))
}

/// Returns the name that kup proposes for `--accept`, if there is a safe one. `node` is the node that has failed.
pub fn name_to_accept(finding: &Finding, node: Option<&str>) -> Option<String> {
    // The uncordoned node would attract the pods of the next drain, and start none of them.
    if NODE_TEST.is(finding) && finding.places.iter().any(|place| place == POD) {
        return None;
    }

    let mut proposed = finding.clone();
    for place in &mut proposed.places {
        if NODE_TEST.is(finding) && cuts_pods_off(place) {
            *place = on_one_node(node?, place);
        }
    }
    Some(proposed.name())
}

/// Returns whether a regression can stop every workload if it is accepted for all nodes.
fn cuts_pods_off(name: &str) -> bool {
    if facts::is_test(name) {
        return !matches!(name, facts::LOGS | facts::CLOCK);
    }
    matches!(name, "ipv4" | "ipv6")
        || name.starts_with(facts::NODE_PORT)
        || name.starts_with(facts::HOST_PORT)
}

/// Returns whether a regression keeps pods off a node even during an outage.
fn endangers_pods(regression: &NodeRegression) -> bool {
    let (group, name) = &regression.fact;
    match *group {
        TEST => {
            matches!(name.as_str(), POD | API | DNS | TO_OTHER_NODE | FROM_OTHER_NODE | SERVICE_UPDATES)
        }
        // A database would start with an empty directory.
        MOUNT => !IMAGE_STORES.contains(&name.as_str()),
        // Facts that kup could not read may hide any of these.
        ADDRESS | CONFINEMENT | HOST => true,
        _ => false,
    }
}

/// Cordons a node that someone has uncordoned before its test.
async fn keep_cordoned(cx: &Context, node: &Node) -> Result<()> {
    if NodeTester::of(cx).is_some_and(|tester| tester.notes().guards_uncordon(&tester.plan, &node.name)) {
        cordon::cordon_again(&api::client(&cx.ports)?, &node.name, &cx.run_id).await?;
    }
    Ok(())
}

/// Records that a failed node is in the load balancers, if no drain has decided about it.
async fn note_traffic(cx: &Context, node: &Node) -> Result<()> {
    let Some(tester) = NodeTester::of(cx) else { return Ok(()) };
    let kube = api::client(&cx.ports)?;
    let live = api::live_node(&kube, &node.name).await?;
    if live.is_unschedulable || live.has_marks.contains(&NO_TRAFFIC) {
        return Ok(());
    }

    let services = balancers::all(&kube).await?.unwrap_or_default();
    if services.iter().any(balancers::has_address) {
        let noted = NewWorkloadNotes {
            node: node.name.clone(),
            traffic: Some(TrafficState::Unmanaged),
            ..NewWorkloadNotes::default()
        };
        (tester.send)(Event::WorkloadsNoted(Box::new(noted)));
    }
    Ok(())
}

impl NodeTestVerdict {
    fn has_pod(&self) -> bool {
        facts::get(&self.observation.facts, TEST, POD) == Some(OK)
    }

    /// Ends the step of a node that has lost nothing.
    pub(super) fn passed(mut self, cx: &Context, node: &Node) -> Progress {
        let results = self.observation.facts.get(TEST).into_iter().flatten();
        let passed = results.filter(|(_, result)| *result == OK).count();
        let has_pod = self.has_pod();

        self.differences
            .extend(self.accepted.iter().map(|regression| format!("accepted: {}", regression.text)));
        if let Some(tester) = NodeTester::of(cx) {
            let clean = |texts: Vec<String>| texts.iter().map(|text| shown(cx, text)).collect();
            let (differences, untested) = (clean(self.differences), clean(self.observation.untested));
            let accepted = self.accepted.iter().map(|regression| shown(cx, &regression.text)).collect();
            tester.report(NodeTestRecord {
                node: node.name.clone(),
                before: None,
                differences,
                untested,
                accepted,
            });
        }
        let mut result = if has_pod {
            format!("test pod started; {} passed", count(passed, "test"))
        } else {
            "tested without a pod".to_string()
        };
        if !self.accepted.is_empty() {
            result += &format!("; {}", count(self.accepted.len(), "accepted regression"));
        }
        Progress::Done(Value::Text(result))
    }

    /// Returns the failure of a node with regressions. Keeps it cordoned, and records them on it.
    pub(super) async fn failure(self, cx: &Context, node: &Node, cause: RootCause) -> Failure {
        let mut texts = Vec::new();
        for regression in &self.regressions {
            if regression.name.ends_with(".service") {
                unit_log::log_on_failure(&Host::named(cx, node), &regression.name);
            }

            let (_, name) = &regression.fact;
            let elsewhere =
                if self.observation.fails_elsewhere.contains(name) { ", also on other nodes" } else { "" };
            texts.push(match self.observation.details.get(name) {
                Some(detail) => format!("{} ({detail}{elsewhere})", regression.text),
                None => regression.text.clone(),
            });
        }
        // The baseline of a new node is that of another machine.
        let changes = in_api::changes(&self.expected, &self.observation.facts);
        if !changes.is_empty() && new_node::group_of(cx).is_none() {
            texts.push(first_of(&changes, MOST_CHANGES));
        }
        let text = shown(cx, &format!("{} failed its node test: {}", node.name, texts.join("; ")));

        let mut places: Vec<String> =
            self.regressions.iter().map(|regression| regression.name.clone()).collect();
        places.sort();
        places.dedup();
        let hint = if cause.as_node().or(new_node::group_of(cx)).is_some() {
            shown(cx, &hints::of_node(node, &self.regressions))
        } else {
            hints::of_cluster(&self.regressions).to_string()
        };

        let mut failure = Failure::of(vec![Finding { places, ..NODE_TEST.here(text).with_hint(hint) }]);
        failure.pods_work = self.has_pod() && !self.regressions.iter().any(endangers_pods);
        if let Err(refused) = keep_cordoned(cx, node).await {
            // After a transient error, the step is retried, and so is the cordon.
            failure.class = refused.class;
            failure.add_remark(&format!("{} may still receive pods: {}", node.name, refused.message));
        }
        if cause.as_node().is_some()
            && let Err(unnoted) = self.note_on_node(cx, node).await
        {
            failure.add_remark(&format!("could not record this for later runs: {}", unnoted.message));
        }
        retried(&cx.ports, || note_traffic(cx, node)).await.or_log();
        failure.blaming(cause.lasting())
    }

    /// Notes the losses on a node that kup has cordoned. Otherwise a later run would take the broken state for the usual one.
    async fn note_on_node(&self, cx: &Context, node: &Node) -> Result<()> {
        let mut lost = NodeTestFacts::new();
        for NodeRegression { fact: (group, name), .. } in &self.regressions {
            let partner = match *group {
                KUBELET => OWN_KUBELET,
                REACHED_PORT => PORT,
                _ => group,
            };
            for group in [*group, partner] {
                if let Some(value) = facts::get(&self.expected, group, name) {
                    facts::set(&mut lost, group, name, value);
                }
            }
        }

        let why = shown(cx, &format!("it failed its node test: {}", self.regressions[0].text));
        let patch = json!({ "metadata": { "annotations": { BROKEN: why, LOST: json!(lost).to_string() } } });
        let note =
            |live: &api::LiveNode| (cordon::cordon_owner(live) == CordonOwner::Kup).then(|| patch.clone());
        cordon::change(&api::client(&cx.ports)?, &node.name, note).await.map(drop)
    }
}

/// Returns a text that may come from a node, without secrets and control characters.
pub(super) fn shown(cx: &Context, text: &str) -> String {
    failure::printable(&cx.secrets.mask(text.to_string()))
}
