//! Leftovers: what a run has taken from a cluster, and has not returned. The cluster records each of them before kup takes it,
//! so any process finds them without the journal. The verbs are declared in `node.kup` and `preflight.kup`.
//!
//! ```text
//! cordon, marks, soft taint      the Node
//! pod outside its ReplicaSet     an annotation of the pod
//! test pod                       its label
//! unfinished `after`             the Lease kube-system/kup-unfinished
//! holds, out of service          files in /var/lib/kup
//! list of etcd members           the file for "out of service"
//! stopped static pods            /etc/kubernetes/kup-stopped
//! stopped kubelet, commands      files in /run/kup
//! ```

mod attachments;
mod in_api;
pub(crate) mod on_host;
mod release;

use std::fmt;

use dsl::program::VerbKind;
use engine::inventory::{Inventory, Node};
use engine::plan::Plan;
use engine::problem::{Advice, FailureClass, Finding, Note, Remedy};
use indexmap::IndexMap;
use runtime::action::{Context, Verb, verb};
use runtime::failed_read::{OrLog, retried};
use runtime::session::Session;

use self::attachments::UnfinishedAttachment;
use crate::checks::{Findings, check, nameless};
use crate::finding::LEFTOVER;
use crate::health::node;
use crate::host::{failure, together};
use crate::packages::holds::HoldNote;
use crate::scheduling::cordon;
use crate::verb::{Result, rest_in_parens};
use crate::{api, args};

pub use self::in_api::{ReleasedPod, released_pods};

fn hint() -> Advice {
    Advice::new("", Remedy::run("std/release", &[]), " cleans up the leftovers of earlier runs")
}

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check leftovers", |cx| Box::pin(check_leftovers(cx))),
        verb("release leftovers", release::ReleaseLeftovers),
        verb("begin attachment", attachments::RecordAttachment::Begin),
        verb("end attachment", attachments::RecordAttachment::End),
    ]
}

/// One thing that kup has not returned.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Leftover {
    /// The unit of a command that a run has started, and that has not ended.
    Command(String),
    Holds(HoldNote),
    Kubelet,
    /// A file in the folder of the stopped static pods.
    Stopped(String),
    /// The parts of its service that a control plane node has left.
    OutOfService(Vec<String>),
    Pod(ReleasedPod),
    /// The name of a test pod in kube-system.
    TestPod(String),
    Taint,
    /// The labels and annotations of a node that is not cordoned by kup any more.
    Marks(Vec<String>),
    Cordon {
        run: String,
        marks: Vec<String>,
        /// Why the node must stay cordoned, although it looks healthy.
        broken: Option<String>,
    },
    After(UnfinishedAttachment),
}

impl fmt::Display for Leftover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Leftover::Command(unit) => format!("the command in unit {unit} is still running"),
            Leftover::Holds(note) => {
                format!("the package hold on {} was not restored", note.packages.join(" and "))
            }
            Leftover::Kubelet => "a kubelet restart did not finish".to_string(),
            Leftover::Stopped(file) => format!("{} is stopped", file.split('.').next().unwrap_or(file)),
            Leftover::OutOfService(parts) if parts.is_empty() => "out of service".to_string(),
            Leftover::OutOfService(parts) => format!("out of service ({})", parts.join(", ")),
            Leftover::Pod(pod) => format!("pod {} is detached from its ReplicaSet", pod.name),
            Leftover::TestPod(name) => format!("the test pod kube-system/{name} still exists"),
            Leftover::Taint => format!("has the taint {}", cordon::OLD),
            Leftover::Marks(marks) => format!("still has {}", marks.join(" and ")),
            Leftover::Cordon { run, broken: Some(why), .. } => {
                format!("cordoned by run {run}, because {why}")
            }
            Leftover::Cordon { run, marks, .. } if marks.is_empty() => format!("cordoned by run {run}"),
            Leftover::Cordon { run, marks, .. } => {
                format!("cordoned by run {run} (with {})", marks.join(", "))
            }
            Leftover::After(after) => {
                format!("{} ran its `before` block but not its `after` block", after.attachment)
            }
        };
        f.write_str(&failure::printable(&text))
    }
}

/// Describes several leftovers of one node.
fn describe<'l>(leftovers: impl IntoIterator<Item = &'l Leftover>) -> String {
    leftovers.into_iter().map(Leftover::to_string).collect::<Vec<String>>().join(", ")
}

/// The leftovers of a cluster.
#[derive(Default)]
struct ClusterLeftovers {
    /// The leftovers by node. Those of the whole cluster have an empty name.
    found: IndexMap<String, Vec<Leftover>>,
    /// The places that kup could not read, each with the reason.
    unseen: Vec<String>,
}

impl ClusterLeftovers {
    /// Asks the API and all hosts. A source that does not answer does not hide what the others know.
    async fn of(session: &Session) -> ClusterLeftovers {
        let nodes: Vec<&Node> = session.inventory.nodes.values().collect();
        let on_hosts = together(nodes.iter().map(|node| on_host::find(session, node)).collect());
        let (on_hosts, in_api) = futures::join!(on_hosts, in_api::find_all(session));

        let mut survey = ClusterLeftovers::default();
        for (node, answer) in nodes.into_iter().zip(on_hosts) {
            match answer {
                Ok(found) => found.into_iter().for_each(|leftover| survey.add(&node.name, leftover)),
                Err(failure) => survey.unseen.push(format!("on {}: {}", node.name, failure.message)),
            }
        }
        for answer in in_api {
            match answer {
                Ok(found) => found.into_iter().for_each(|(node, leftover)| survey.add(&node, leftover)),
                Err(failure) => survey.unseen.push(format!("in the API: {}", failure.message)),
            }
        }

        survey.found.sort_keys();
        survey
    }

    fn add(&mut self, node: &str, leftover: Leftover) {
        self.found.entry(node.to_string()).or_default().push(leftover);
    }

    /// Returns one finding for the leftovers of each node, and one for each unfinished `after`, because it has its own way out.
    fn findings(&self, hint: &Advice) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (node, leftovers) in &self.found {
            let place = if node.is_empty() { "cluster" } else { node };
            let others = leftovers.iter().filter(|leftover| !matches!(leftover, Leftover::After(_)));
            let text = describe(others);
            if !text.is_empty() {
                findings.push(LEFTOVER.on(place, text).with_hint(hint));
            }
            for leftover in leftovers {
                if let Leftover::After(after) = leftover {
                    findings.push(LEFTOVER.on(place, leftover.to_string()).with_hint(after.hint()));
                }
            }
        }
        findings
    }

    fn unseen_text(&self) -> Option<String> {
        let first = self.unseen.first()?;
        Some(format!("kup cannot check for leftovers {first}{}", rest_in_parens(self.unseen.len())))
    }
}

/// Adds the leftovers of earlier runs to the warnings of another check. They do not block a run, because it may finish them.
pub(crate) async fn warn(session: &Session, findings: &mut Findings) {
    let survey = ClusterLeftovers::of(session).await;
    survey.findings(&hint()).into_iter().for_each(|finding| findings.warn(finding));
    findings.notes.extend(survey.unseen_text());
}

/// Returns whether a plan has warned of the leftovers of an earlier run.
pub fn were_found(plan: &Plan) -> bool {
    plan.steps.iter().flat_map(|step| step.work.findings()).any(|warning| LEFTOVER.is(warning))
}

/// Looks again for the leftovers after a run that returns them, or whose plan has warned of some, and describes them. A
/// run finishes only those that are on its way.
#[runtime::boxed]
pub async fn remaining(plan: &Plan, session: &Session) -> Vec<String> {
    let releases = plan.steps.iter().any(|step| step.kind == VerbKind::Release);
    if !releases && !were_found(plan) {
        return Vec::new();
    }

    let survey = ClusterLeftovers::of(session).await;
    let mut lines: Vec<String> = survey.findings(&Advice::default()).iter().map(Finding::message).collect();
    lines.extend(survey.unseen_text());
    lines
}

/// Describes the leftovers that the API shows, each after its node. This needs no ssh. Returns `None` after a transient error.
#[runtime::boxed]
pub async fn seen_in_api(session: &Session) -> Option<Vec<(String, String)>> {
    let answers = in_api::find_all(session).await;
    if answers.iter().any(|answer| answer.as_ref().is_err_and(|failure| failure.class != FailureClass::Final))
    {
        return None;
    }

    let mut survey = ClusterLeftovers::default();
    for (node, leftover) in answers.into_iter().flatten().flatten() {
        survey.add(&node, leftover);
    }
    survey.found.sort_keys();
    Some(survey.found.iter().map(|(node, leftovers)| (node.clone(), describe(leftovers))).collect())
}

/// Describes the nodes that were Ready `before` a run, and are not after its rollback. An undo only looks at its own node, and
/// leaves it cordoned if it is broken.
pub async fn broken_nodes(before: &Inventory, session: &Session) -> Vec<String> {
    let Some(kube) = &session.ports.kube else { return Vec::new() };
    let nodes = match retried(&session.ports, || api::live_nodes(kube)).await {
        Ok(nodes) => nodes,
        Err(failure) => {
            return vec![failure::printable(&format!(
                "kup could not verify that all nodes are Ready: {failure}"
            ))];
        }
    };

    let mut lines = Vec::new();
    for node in nodes.iter().filter(|node| !node.is_ready() && node.cordoned_by.is_none()) {
        let was_ready = before.nodes.get(&node.name).is_some_and(|known| known.ready);
        if was_ready && let Some(why) = node::unfit(node) {
            lines.push(format!("{}, but was healthy before the run", failure::printable(&why)));
        }
    }
    lines
}

/// Describes the nodes that a rollback leaves cordoned, because an earlier run had cordoned them `before` this one.
pub async fn earlier_cordons(before: &Inventory, session: &Session) -> Vec<String> {
    let Some(kube) = &session.ports.kube else { return Vec::new() };
    let mut lines = Vec::new();
    for node in before.nodes.values() {
        let name = &node.name;
        if node.unschedulable
            && let Some(live) = api::live_node(kube, name).await.or_log()
            && live.is_unschedulable
            && live.cordoned_by.is_some()
        {
            lines.push(format!(
                "{name}: cordoned, as it was before this run; check the node before you release it"
            ));
        }
    }
    lines
}

/// Implements `check leftovers`.
async fn check_leftovers(cx: &Context) -> Result<Note> {
    let mut findings = Findings::default();
    if args::is(cx, "found", "allow") {
        // A run repeats its checks, and would then find what it has taken itself.
        if cx.is_plan() {
            warn(cx, &mut findings).await;
        }
        return findings.conclude("leftovers do not block this run".to_string(), "");
    }

    let survey = ClusterLeftovers::of(cx).await;
    let hint = if args::is_true(cx, "released") { Advice::default() } else { hint() };
    for finding in survey.findings(&hint) {
        let is_excluded = cx.inventory.excluded.contains(&finding.places[0]);
        let is_chosen = cx.inventory.is_chosen(&finding.places[0]);
        findings.put(is_chosen && !is_excluded, finding);
    }
    if let Some(text) = survey.unseen_text() {
        findings.warn(nameless(text));
    }

    let is_clean = survey.found.is_empty() && survey.unseen.is_empty();
    let summary = if is_clean { "no leftovers from earlier runs" } else { "no other leftovers" };
    findings.conclude(summary.to_string(), "")
}
