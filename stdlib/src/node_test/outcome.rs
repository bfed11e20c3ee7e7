//! How a node test ends: what a pass reports, what a failure says, and which regressions the user has accepted.

use engine::node_test::{Facts, Tested};

use super::compare::Loss;
use super::facts::{self, KUBELET, OK, OWN_KUBELET, POD, PORT, REACHED_PORT, TEST};
use super::step::{History, Verdict};
use super::{Tester, new_node};
use crate::finding::{FindingKind, IGNORED_SETTING, NODE_TEST};
use crate::scheduling::cordon::{self, BROKEN, CordonOwner, LOST};
use crate::verb::*;

/// Returns whether the user has accepted a regression.
pub(super) fn is_accepted(cx: &Context, _node: &Node, loss: &Loss) -> bool {
    // The download of a runtime has asked about its settings already.
    let is_accepted = |kind: FindingKind| cx.accepted.contains(&kind.at(&loss.name, "").name());
    is_accepted(NODE_TEST) || (loss.fact.0 == facts::RUNTIME && is_accepted(IGNORED_SETTING))
}

impl Verdict {
    /// Ends the step of a node that has lost nothing.
    pub(super) fn passed(mut self, cx: &Context, node: &Node) -> Progress {
        let results = self.look.facts.get(TEST).into_iter().flatten();
        let passed = results.filter(|(_, result)| *result == OK).count();
        let has_pod = facts::get(&self.look.facts, TEST, POD) == Some(OK);

        self.differences.extend(self.accepted.iter().map(|loss| format!("accepted: {}", loss.text)));
        if let Some(tester) = Tester::of(cx) {
            let clean = |texts: Vec<String>| texts.iter().map(|text| shown(cx, text)).collect();
            let (differences, untested) = (clean(self.differences), clean(self.look.untested));
            tester.report(Tested { node: node.name.clone(), before: None, differences, untested });
        }
        let result = if has_pod {
            format!("a pod runs; {} passed", count(passed, "test"))
        } else {
            "tested without a pod".to_string()
        };
        Progress::Done(Value::Text(result))
    }

    /// Returns the failure of a node with losses, and notes them on the node.
    pub(super) async fn failure(self, cx: &Context, node: &Node, history: &History) -> Failure {
        let mut texts = Vec::new();
        for loss in &self.losses {
            let (_, name) = &loss.fact;
            let elsewhere =
                if self.look.fails_elsewhere.contains(name) { ", also for other nodes" } else { "" };
            texts.push(match self.look.details.get(name) {
                Some(detail) => format!("{} ({detail}{elsewhere})", loss.text),
                None => loss.text.clone(),
            });
        }
        let is_from_there = |loss: &Loss| loss.fact.0 == TEST && history.passes_there.contains(&loss.fact.1);
        let group = new_node::group_of(cx);
        let start = match (&history.reference, group) {
            (Some(other), _) if self.losses.iter().all(is_from_there) => {
                format!("{} does not work like {other}", node.name)
            }
            (_, Some(group)) => {
                format!("the new node {} does not work like the old ones of {group}", node.name)
            }
            (_, None) => format!("{} does not work as it did before its change", node.name),
        };
        let text = shown(cx, &format!("{start}: {}", texts.join("; ")));

        let mut places: Vec<String> = self.losses.iter().map(|loss| loss.name.clone()).collect();
        places.sort();
        places.dedup();
        let culprit = self.culprit(cx, node);
        let subject = culprit.as_node().or(group).unwrap_or("the cluster");
        let hint = format!(
            "repair {subject}, and kup tests it again; if you accept the finding, this counts for all nodes"
        );

        let mut failure = Failure::of(vec![Finding { places, ..NODE_TEST.here(text).with_hint(hint) }]);
        if culprit.as_node().is_some()
            && let Err(unnoted) = self.note_on_node(cx, node).await
        {
            failure.add_remark(&format!("a later run will not know this: {}", unnoted.message));
        }
        failure.blaming(culprit.lasting())
    }

    /// Notes the losses on a node that kup has cordoned. Otherwise a later run would take the broken state for the usual one.
    async fn note_on_node(&self, cx: &Context, node: &Node) -> Result<()> {
        let mut lost = Facts::new();
        for Loss { fact: (group, name), .. } in &self.losses {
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

        let why = shown(cx, &format!("it has failed its test: {}", self.losses[0].text));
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
