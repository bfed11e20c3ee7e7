//! `try node`: compares a node with its facts from before its first change. Each poll is a new look, because much needs a moment
//! after a restart.

use engine::node_test::{Before, Facts};
use serde::Serialize;

use super::compare::{self, Comparison, Loss, PATIENCE};
use super::facts::{self, API, DNS, FAILED, LIMIT, OK, REGISTRY, TEST};
use super::look::{self, Look};
use super::turn::Asked;
use super::{Tester, in_api, new_node, other_nodes, outcome, pod, registries};
use crate::api::Source;
use crate::finding::LOST_FLAG;
use crate::health;
use crate::scheduling::cordon::{self, CORDONED, CordonOwner, LOST};
use crate::verb::*;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a loss may last while the agents of the node still start. They may have to pull their images.
const AGENT_PATIENCE: Duration = Duration::from_secs(10 * 60);

pub(crate) struct TryNode;

/// The results of the earlier polls. They are the handle of the step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct History {
    /// How long the step has waited. A clock would also count the time in which no kup has run.
    #[serde(with = "handle::millis")]
    waited: Duration,
    /// The node that shows whether a test should pass, if this node has no earlier result.
    pub(super) reference: Option<String>,
    /// The tests that pass on that node.
    pub(super) passes_there: Vec<String>,
}

#[async_trait]
impl Action for TryNode {
    async fn check(&self, cx: &Context) -> Result<Check> {
        if !args::is_on(cx, "tests") {
            return Ok(done("`turn_off` leaves the test out"));
        }
        if cx.ports.kube.is_none() || node_of(cx)?.outside_cluster {
            return Ok(done("not a node of a cluster"));
        }
        if is_untouched(cx, node_of(cx)?).await? {
            return Ok(done("the run has not changed the node"));
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let reason = format!("testing {}", args::node_of(cx)?);
        Ok(pending(&handle::write(&History::default()), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        poll_node(cx, node_of(cx)?, handle).await
    }
}

/// Looks at a node once more. Ends the step if it has lost nothing, or if waiting cannot help.
pub(super) async fn poll_node(cx: &Context, node: &Node, handle: &Value) -> Result<Progress> {
    let mut history: History = handle::read(handle)?;
    let began = cx.ports.clock.now();
    let verdict = Verdict::of(cx, node, &mut history).await?;
    if verdict.losses.is_empty() {
        pod::remove(cx, &node.name).await;
        return Ok(verdict.passed(cx, node));
    }

    history.waited += cx.ports.clock.now().saturating_sub(began);
    if is_worth_waiting(cx, node, &verdict.losses, history.waited).await {
        let again = next_poll(cx, POLL_INTERVAL.max(history.waited / 20));
        history.waited += again;
        let reason = Reason::from(format!("waiting for {} to pass its test", node.name))
            .because(verdict.losses[0].text.clone());
        return Ok(pending(&handle::write(&history), reason.blaming(verdict.culprit(cx, node)), again));
    }

    pod::remove(cx, &node.name).await;
    Err(verdict.failure(cx, node).await)
}

fn node_of(cx: &Context) -> Result<&Node> {
    let name = args::node_of(cx)?;
    cx.inventory.nodes.get(name).ok_or_else(|| Failure::last(format!("there is no node `{name}`")))
}

/// Returns whether the changes that the plan has expected have not happened, so that the node has never left service.
async fn is_untouched(cx: &Context, node: &Node) -> Result<bool> {
    let Some(tester) = Tester::of(cx) else { return Ok(false) };
    let is_always_tested = tester.turns.get(&node.name).is_none_or(|turn| turn.is_always_tested);
    if is_always_tested || tester.notes().before.contains_key(&node.name) {
        return Ok(false);
    }
    let live = api::live_node(&api::client(&cx.ports)?, &node.name).await?;
    Ok(cordon::cordon_owner(&live) != CordonOwner::Kup)
}

/// The result of one look at a node.
pub(super) struct Verdict {
    /// The facts with which the node was compared.
    pub(super) expected: Facts,
    pub(super) look: Look,
    /// The losses that nobody has accepted.
    pub(super) losses: Vec<Loss>,
    pub(super) accepted: Vec<Loss>,
    pub(super) differences: Vec<String>,
}

impl Verdict {
    async fn of(cx: &Context, node: &Node, history: &mut History) -> Result<Verdict> {
        let kube = api::client(&cx.ports)?;
        let (before, asked) = noted(cx, node);
        let mut expected = before.facts;
        let lost = lost_earlier(&in_api::node(&kube, &node.name).await?);
        facts::add(&mut expected, lost.clone());

        let answered = expected.get(REGISTRY).into_iter().flatten().filter(|(_, answer)| *answer != FAILED);
        let repositories: Vec<String> = answered.map(|(repository, _)| repository.clone()).collect();
        let mut look = look::at(cx, node, &expected, &repositories).await?;
        if new_node::group_of(cx).is_some() {
            new_node::resize(&mut expected, &look.facts);
        }
        expect_like_another_node(cx, node, &look, &mut expected, history).await?;
        if compare::has_other_mounts(&expected, &look.facts) {
            look.folders.extend(in_api::local_volumes(&kube).await?);
        }

        let Comparison { mut losses, differences } = compare::compare(&expected, &look, &asked);
        if losses.is_empty() {
            losses = unproven(&lost, &look);
        }
        let mut verdict = Verdict { expected, look, losses: Vec::new(), accepted: Vec::new(), differences };
        for loss in losses {
            verdict.weigh(cx, node, loss).await;
        }
        verdict.name_old_failures(history);
        Ok(verdict)
    }

    /// Keeps a loss, unless the user has accepted it, or its cause is outside of the cluster.
    async fn weigh(&mut self, cx: &Context, node: &Node, loss: Loss) {
        if outcome::is_accepted(cx, node, &loss) {
            self.accepted.push(loss);
            return;
        }

        let (group, name) = &loss.fact;
        let is_foreign = match *group {
            // No further node should be drained while the API or the DNS answers nobody.
            TEST => self.look.fails_elsewhere.contains(name) && !matches!(name.as_str(), API | DNS),
            REGISTRY => {
                let answer = facts::get(&self.look.facts, REGISTRY, name).unwrap_or_default();
                registries::fails_elsewhere(cx, node, name, answer).await
            }
            _ => false,
        };
        if is_foreign {
            let subject = if *group == TEST {
                facts::subject_of(name).to_string()
            } else {
                format!("the registry {}", loss.name)
            };
            self.look.cannot_test(&subject, "it fails on other nodes too");
        } else {
            self.losses.push(loss);
        }
    }

    /// Names the tests that fail without being a loss, because they prove nothing.
    fn name_old_failures(&mut self, history: &History) {
        let mut old = Vec::new();
        for test in self.look.failed_tests() {
            let why = match (facts::get(&self.expected, TEST, test), &history.reference) {
                (Some(OK), _) => continue,
                (Some(_), _) => "this failed before the change too",
                (None, Some(_)) => "this fails on other nodes too",
                (None, None) => "this fails, and kup has nothing to compare it with",
            };
            old.push(look::untested(facts::subject_of(test), &format!("{why}: {}", facts::failure_of(test))));
        }
        self.look.untested.extend(old);
    }

    pub(super) fn culprit(&self, cx: &Context, node: &Node) -> Culprit {
        let is_shared = |loss: &Loss| loss.fact.0 == TEST && self.look.fails_elsewhere.contains(&loss.fact.1);
        // The API server and etcd of a control plane node can be the other side.
        let is_elsewhere = !node.control_plane && self.losses.iter().all(is_shared);
        // A run cannot leave out or roll back a node that a provider has created.
        if is_elsewhere || new_node::group_of(cx).is_some() {
            Culprit::cluster()
        } else {
            Culprit::node(&node.name)
        }
    }
}

/// Returns what the run knows of a node, and which changes it asks for.
fn noted(cx: &Context, node: &Node) -> (Before, Asked) {
    let Some(tester) = Tester::of(cx) else { return Default::default() };
    if let Some(group) = new_node::group_of(cx) {
        let mut before = tester.notes().before.get(group).cloned().unwrap_or_default();
        new_node::forget_image(&mut before.facts);
        return (before, Asked::default());
    }

    let before = tester.notes().before.get(&node.name).cloned().unwrap_or_default();
    let mut asked = tester.turns.get(&node.name).map(|turn| turn.asked.clone()).unwrap_or_default();

    // The repair of a failed step often is a new setting.
    asked.kubelet |= before.may_be_edited;
    asked.runtime |= before.may_be_edited;
    // The user knows that the upgrade drops flags, and a flag can open a port.
    asked.static_pods |= cx.accepted.contains(&LOST_FLAG.at(&node.name, "").name());
    (before, asked)
}

/// Returns whether a node is cordoned because of its test. Another test then shows whether it is repaired.
pub(crate) async fn has_failed_test(cx: &Context, node: &str) -> Result<bool> {
    Ok(!lost_earlier(&in_api::node(&api::client(&cx.ports)?, node).await?).is_empty())
}

/// Returns the earlier losses whose return a look cannot show. Without evidence, they are still losses.
fn unproven(lost: &Facts, look: &Look) -> Vec<Loss> {
    let mut losses = Vec::new();
    for group in [TEST, LIMIT] {
        for name in lost.get(group).into_iter().flat_map(|values| values.keys()) {
            if facts::get(&look.facts, group, name).is_none() {
                let text = format!("kup cannot test {} again", facts::subject_of(name));
                losses.push(Loss {
                    name: name.clone(),
                    text,
                    fact: (group, name.clone()),
                    patience: PATIENCE,
                });
            }
        }
    }
    losses
}

/// Returns the facts that a node has lost in an earlier test. A person who has uncordoned it has accepted them.
fn lost_earlier(node: &Json) -> Facts {
    let annotations = &node["metadata"]["annotations"];
    let owner = CordonOwner::of(node["spec"]["unschedulable"] == true, annotations[CORDONED].as_str());
    let lost = annotations[LOST].as_str().filter(|_| owner == CordonOwner::Kup);
    lost.and_then(|lost| serde_json::from_str(lost).ok()).unwrap_or_default()
}

/// Expects a failed test to pass if the node has no earlier result for it, and it passes on another node.
async fn expect_like_another_node(
    cx: &Context,
    node: &Node,
    look: &Look,
    expected: &mut Facts,
    history: &mut History,
) -> Result<()> {
    let unknown: Vec<&str> =
        look.failed_tests().filter(|test| facts::get(expected, TEST, test).is_none()).collect();
    if unknown.is_empty() {
        return Ok(());
    }

    if history.reference.is_none() {
        // If the first one is broken in the same way, the second one shows it.
        for other in other_nodes(cx, node, 2) {
            let there = look::at(cx, other, &Facts::new(), &[]).await;
            pod::remove(cx, &other.name).await;
            let Ok(there) = there else { continue };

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

/// Returns whether the losses can still end by themselves.
async fn is_worth_waiting(cx: &Context, node: &Node, losses: &[Loss], waited: Duration) -> bool {
    let is_over = |loss: &Loss| waited >= loss.patience;
    // The message should not name what is only late.
    if !losses.iter().any(is_over) || (waited < PATIENCE && !losses.iter().all(is_over)) {
        return true;
    }
    let can_return = losses.iter().all(|loss| !loss.patience.is_zero());
    can_return && waited < AGENT_PATIENCE && has_starting_agents(cx, node).await.unwrap_or(false)
}

/// Returns whether a pod of a DaemonSet with the network of the node, such as the network plugin, is still being created.
async fn has_starting_agents(cx: &Context, node: &Node) -> Result<bool> {
    let pods = api::pods_of(&api::client(&cx.ports)?, &node.name, Source::Cache).await?;
    let mut agents = pods.iter().filter(|pod| {
        api::is_owned_by(pod, "DaemonSet")
            && pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
    });
    Ok(agents
        .any(|pod| health::pod::waiting(pod).is_some_and(|reason| health::pod::STARTING.contains(&reason))))
}
