//! `try node`: compares a node with its facts from before its first change. Each poll is a new look, because much needs a moment
//! after a restart.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node};
use engine::problem::{Failure, Reason, RootCause};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::failed_read::if_available;
use runtime::step_warnings::warn_in_step;

use super::compare::{NodeRegression, PATIENCE};
use super::facts::TEST;
use super::verdict::{CLEAN_ROUNDS, NodeTestVerdict, PollHistory};
use super::{NodeTester, baseline, cluster, cluster_cache, in_api, pod};
use crate::api::{self, ListSource};
use crate::args::{self, TryNodeArgs, VerbArgs};
use crate::scheduling::cordon::{self, CordonOwner};
use crate::verb::{Result, done, first_of, needs, next_poll, pending};
use crate::{handle, health};

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a loss may last while the agents of the node still start. They may have to pull their images.
const AGENT_PATIENCE: Duration = Duration::from_secs(10 * 60);

pub(crate) struct TryNode;

#[async_trait]
impl Action for TryNode {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if !TryNodeArgs::of(cx)?.tests {
            return Ok(done("disabled by `turn_off`"));
        }
        if cx.ports.kube.is_none() || node_of(cx)?.outside_cluster {
            return Ok(done("not a cluster node"));
        }
        if is_untouched(cx, node_of(cx)?).await? {
            return Ok(done("the run has not changed the node"));
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let reason = format!("testing {}", args::node_of(cx)?);
        Ok(pending(&handle::write(&PollHistory::default()), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        poll_node(cx, node_of(cx)?, handle).await
    }
}

/// Looks at a node once more. Ends the step if it has lost nothing, or if waiting cannot help.
pub(super) async fn poll_node(cx: &Context, node: &Node, handle: &Value) -> Result<Progress> {
    let mut history: PollHistory = handle::read(handle)?;
    let began = cx.ports.clock.now();
    let verdict = NodeTestVerdict::of(cx, node, &mut history).await?;
    history.waited += cx.ports.clock.now().saturating_sub(began);
    if verdict.regressions.is_empty() {
        if history.rounds_due > 1 {
            history.rounds_due -= 1;
            history.waited += POLL_INTERVAL;
            let reason = format!("repeating the node test of {}, which failed earlier", node.name);
            return Ok(pending(&handle::write(&history), reason, POLL_INTERVAL));
        }
        pod::remove(cx, &node.name).await;
        if verdict.has_record {
            clear_record(cx, &node.name).await?;
        }
        return Ok(verdict.passed(cx, node));
    }

    history.rounds_due = CLEAN_ROUNDS;
    if is_worth_waiting(cx, node, &verdict.regressions, history.waited).await? {
        let again = next_poll(cx, POLL_INTERVAL.max(history.waited / 20));
        history.waited += again;
        let reason = Reason::from(format!("waiting for {} to pass its node test", node.name))
            .because(verdict.regressions[0].text.clone());
        return Ok(pending(&handle::write(&history), reason.blaming(verdict.root_cause(cx, node)), again));
    }

    pod::remove(cx, &node.name).await;
    if verdict.is_unchanged && verdict.regressions.iter().any(|regression| regression.fact.0 == TEST) {
        return Err(Box::pin(failure_of_cause(cx, node, verdict, &history)).await?);
    }
    if let Some(mut of_cluster) = cluster::regression_by_upgrade(cx, &verdict.observation.facts).await {
        // The node stays cordoned until its own findings are repaired or accepted too.
        of_cluster.findings.extend(verdict.failure(cx, node, RootCause::cluster()).await.findings);
        return Err(of_cluster);
    }
    let cause = verdict.root_cause(cx, node);
    Err(verdict.failure(cx, node, cause).await)
}

/// Removes the regressions of an earlier test from a node. The user of `std/validate` may lack the permission.
async fn clear_record(cx: &Context, node: &str) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    if if_available(cordon::clear_regressions(&kube, node).await)?.is_none() {
        warn_in_step(format!("kup is not allowed to remove the stale annotation {}", cordon::LOST));
    }
    Ok(())
}

/// Tests all nodes, and returns the failure of the one that is really broken.
async fn failure_of_cause(
    cx: &Context,
    node: &Node,
    verdict: NodeTestVerdict,
    history: &PollHistory,
) -> Result<Failure> {
    let mut broken = cluster_cache::survey(cx).await?.broken();
    let (mut node, mut verdict) = (node, verdict);
    if !broken.contains(&node.name)
        && let Some(worst) = broken.first().and_then(|name| cx.inventory.nodes.get(name))
    {
        let there = NodeTestVerdict::of(cx, worst, &mut PollHistory::default()).await;
        pod::remove(cx, &worst.name).await;
        let there = there?;
        if !there.regressions.is_empty() {
            (node, verdict) = (worst, there);
        }
    }

    let is_everywhere = broken.is_empty()
        && history.reference.is_some()
        && !verdict.regressions.iter().any(|regression| history.passes_there.contains(&regression.fact.1));
    let cause = if is_everywhere { RootCause::cluster() } else { verdict.root_cause(cx, node) };
    let mut failure = verdict.failure(cx, node, cause).await;
    broken.retain(|name| *name != node.name);
    if is_everywhere {
        failure.add_remark("other nodes fail in the same way");
    } else if !broken.is_empty() {
        failure.add_remark(&format!("the test also fails on {}", first_of(&broken, 8)));
    }
    Ok(failure)
}

fn node_of(cx: &Context) -> Result<&Node> {
    let name = args::node_of(cx)?;
    cx.inventory.nodes.get(name).ok_or_else(|| Failure::last(format!("node `{name}` not found")))
}

/// Returns whether the changes that the plan has expected have not happened, so that the node has never left service.
async fn is_untouched(cx: &Context, node: &Node) -> Result<bool> {
    let Some(tester) = NodeTester::of(cx) else { return Ok(false) };
    let is_always_tested = tester.turns.get(&node.name).is_none_or(|turn| turn.is_always_tested);
    if is_always_tested || tester.notes().before.contains_key(&node.name) {
        return Ok(false);
    }
    let live = api::live_node(&api::client(&cx.ports)?, &node.name).await?;
    Ok(cordon::cordon_owner(&live) != CordonOwner::Kup)
}

/// Returns whether a node is cordoned because of its test. Another test then shows whether it is repaired.
pub(crate) async fn has_failed_test(cx: &Context, node: &str) -> Result<bool> {
    Ok(!baseline::lost_earlier(&in_api::node(&api::client(&cx.ports)?, node).await?).is_empty())
}

/// Returns whether the losses can still end by themselves.
async fn is_worth_waiting(
    cx: &Context,
    node: &Node,
    regressions: &[NodeRegression],
    waited: Duration,
) -> Result<bool> {
    let is_over = |regression: &NodeRegression| waited >= regression.patience;
    // The message should not name what is only late.
    if !regressions.iter().any(is_over) || (waited < PATIENCE && !regressions.iter().all(is_over)) {
        return Ok(true);
    }
    let can_return = regressions.iter().all(|regression| !regression.patience.is_zero());
    Ok(can_return && waited < AGENT_PATIENCE && has_starting_agents(cx, node).await?)
}

/// Returns whether a pod of a DaemonSet with the network of the node, such as the network plugin, is still being created.
async fn has_starting_agents(cx: &Context, node: &Node) -> Result<bool> {
    let pods = api::pods_of(&api::client(&cx.ports)?, &node.name, ListSource::Cache).await?;
    let mut agents = pods.iter().filter(|pod| {
        api::is_owned_by(pod, "DaemonSet")
            && pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
    });
    Ok(agents
        .any(|pod| health::pod::waiting(pod).is_some_and(|reason| health::pod::STARTING.contains(&reason))))
}
