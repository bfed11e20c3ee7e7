//! `release leftovers`: returns those of a node. Each poll looks for them again, so the step can begin anew at any point.
//! The cordon comes last, and stays unless the node is healthy and passes its test.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, FailureClass, Reason};
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Leftover, describe, in_api, on_host};
use crate::api::{self, ListSource};
use crate::args::{self, HealthScope, TryNodeArgs, VerbArgs, WaitHealthyArgs};
use crate::etcd::static_pods;
use crate::health::unready_pod;
use crate::host::Host;
use crate::node::drain::{cordon_broken_node, surge};
use crate::node::old_workers;
use crate::node::service::{ReturnToService, graceful_stop};
use crate::node::wait_healthy::WaitHealthy;
use crate::node_test;
use crate::node_test::step::{self, TryNode};
use crate::scheduling::cordon;
use crate::verb::{HealthProblem, Result, done, needs, pending, read_text};

/// How long the step waits for a node that is not healthy. A static pod that has just started needs about a minute.
const PATIENCE: Duration = Duration::from_secs(120);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ReleaseLeftovers;

/// The results of the earlier polls. They are the handle of the step.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PollHistory {
    /// How long the step has waited. A clock would also count the time in which no kup has run.
    waited: Duration,
    /// Whether the node must be healthy before the step ends.
    needs_health: bool,
    /// The handle of `wait healthy`.
    health: Option<Value>,
    /// The handle of `try node`.
    test: Option<Value>,
}

impl PollHistory {
    fn from_value(handle: &Value) -> PollHistory {
        serde_json::from_str(read_text(Some(handle))).unwrap_or_default()
    }

    fn to_value(&self) -> Value {
        Value::Text(json!(self).to_string())
    }
}

/// The leftovers of a node.
struct NodeLeftovers {
    leftovers: Vec<Leftover>,
    /// Why kup cannot look at the host.
    unseen: Option<Failure>,
}

impl NodeLeftovers {
    async fn of(cx: &Context) -> Result<NodeLeftovers> {
        let node = cx.node.as_deref().ok_or_else(|| Failure::last("the step has no node"))?;
        let (on_host, in_api) = futures::join!(on_host::find(cx, node), in_api::find(cx, node));
        let (mut leftovers, unseen) = match on_host {
            Ok(leftovers) => (leftovers, None),
            Err(failure) => (Vec::new(), Some(failure)),
        };
        match in_api {
            Ok(found) => leftovers.extend(found),
            // The API may need the programs that kup has stopped.
            Err(_) if leftovers.iter().any(is_stopped_program) => {}
            Err(failure) => return Err(failure),
        }
        Ok(NodeLeftovers { leftovers, unseen })
    }
}

fn is_stopped_program(leftover: &Leftover) -> bool {
    matches!(leftover, Leftover::Kubelet | Leftover::Stopped(_) | Leftover::OutOfService(_))
}

#[async_trait]
impl Action for ReleaseLeftovers {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let NodeLeftovers { leftovers, unseen } = NodeLeftovers::of(cx).await?;
        if !leftovers.is_empty() {
            return Ok(needs(describe(&leftovers), "cleaned up"));
        }
        // `check leftovers` warns of this host.
        Ok(done(if unseen.is_some() { "no leftovers in the API" } else { "no leftovers" }))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress> {
        Ok(pending(&PollHistory::default().to_value(), "cleaning up leftovers", Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let mut history = PollHistory::from_value(handle);
        let since = cx.ports.clock.now();
        let mut reason = match release(cx, &mut history).await {
            Ok(NextAction::Done) => return Ok(Progress::Done(Value::None)),
            Ok(NextAction::Follow(reason)) => return Ok(pending(&history.to_value(), reason, POLL_INTERVAL)),
            Ok(NextAction::Wait(reason)) => reason,
            Err(failure) if failure.class == FailureClass::Transient => failure.reason(),
            Err(failure) => return Err(failure),
        };

        history.waited += cx.ports.clock.now().saturating_sub(since) + POLL_INTERVAL;
        if history.waited < PATIENCE {
            // Otherwise the run could end this wait, with a failure that does not say what stays.
            reason.cause = None;
            return Ok(pending(&history.to_value(), reason, POLL_INTERVAL));
        }
        Err(stays(cx, &reason).await)
    }
}

/// What the step does after a poll.
enum NextAction {
    Done,
    /// It waits for a command or for the test of the node, until the timeout of the step.
    Follow(Reason),
    /// It waits for the node, for [`PATIENCE`].
    Wait(Reason),
}

/// Returns all that can be returned now.
async fn release(cx: &Context, history: &mut PollHistory) -> Result<NextAction> {
    let NodeLeftovers { leftovers, unseen } = NodeLeftovers::of(cx).await?;
    // An installation would release the holds again, and an upgrade may still restart the node's programs.
    if let Some(command) = leftovers.iter().find(|leftover| matches!(leftover, Leftover::Command(_))) {
        return Ok(NextAction::Follow(command.to_string().into()));
    }

    // A leftover that cannot be returned does not keep the others, except for the cordon.
    let mut failure = None;
    let mut awaited = None;
    for leftover in &leftovers {
        history.needs_health |=
            is_stopped_program(leftover) || matches!(leftover, Leftover::Cordon { .. } | Leftover::After(_));
        match give_back(cx, leftover).await {
            Ok(problem) => awaited = awaited.or(problem),
            Err(new) => failure = failure.or(Some(new)),
        }
    }
    if let Some(failure) = failure.or(unseen) {
        return Err(failure);
    }
    if let Some(reason) = awaited {
        return Ok(NextAction::Wait(reason));
    }

    // If the pods of a workload have failed on a node, only a person knows whether it is repaired.
    let name = args::node_of(cx)?;
    let TryNodeArgs { tests, .. } = TryNodeArgs::of(cx)?;
    let is_broken = |leftover: &&Leftover| matches!(leftover, Leftover::Cordon { broken: Some(_), .. });
    if let Some(cordon) = leftovers.iter().find(is_broken)
        && !(tests && step::has_failed_test(cx, name).await?)
    {
        let hint = format!("fix {name}, run `kubectl uncordon {name}`, then `kup resume`");
        return Err(Failure::last(format!("{name} stays {cordon}")).with_hint(hint));
    }
    if history.needs_health
        && history.test.is_none()
        && let Some(problem) = health(cx, history).await
    {
        return Ok(NextAction::Wait(problem));
    }
    if !leftovers.iter().any(|leftover| matches!(leftover, Leftover::Cordon { .. })) {
        return Ok(NextAction::Done);
    }

    // The earlier run may have changed the node, and has not seen it pass its test.
    if tests {
        let handle = history.test.clone().unwrap_or(Value::None);
        let cx = TryNodeArgs { tests, tries_node_ports: true }.given_to(cx);
        if let Progress::Pending { handle, reason, .. } = TryNode.poll(&cx, &handle).await? {
            history.test = Some(handle);
            return Ok(NextAction::Follow(reason));
        }
    }
    cordon::uncordon_step(cx).await?;
    Ok(NextAction::Done)
}

/// Returns one leftover, unless it needs a healthy node. The result is what kup still waits for.
async fn give_back(cx: &Context, leftover: &Leftover) -> Result<HealthProblem> {
    let name = args::node_of(cx)?;
    match leftover {
        Leftover::Holds(note) => note.restore(&Host::of(cx)?).await?,
        Leftover::Kubelet => graceful_stop::start_kubelet(&Host::of(cx)?).await?,
        Leftover::Stopped(file) => static_pods::release(cx, &Host::of(cx)?, file).await?,
        Leftover::OutOfService(_) => match ReturnToService.poll(cx, &Value::None).await {
            Ok(Progress::Pending { reason, .. }) => return Ok(Some(reason)),
            Ok(Progress::Done(_) | Progress::Noted(_)) => {}
            Err(failure) if failure.certain => {
                return Err(
                    failure.with_hint("run std/release with `--set api_join=COMMAND`, as in that run")
                );
            }
            Err(failure) => return Err(failure),
        },
        Leftover::Pod(_) => surge::restore(&api::client(&cx.ports)?, name).await?,
        Leftover::TestPod(pod) => node_test::pod::delete(&api::client(&cx.ports)?, pod).await?,
        Leftover::Taint => old_workers::unmark_one(&api::client(&cx.ports)?, name).await?,
        Leftover::Marks(_) => cordon::uncordon_step(cx).await?,
        // The `after` is in the next steps of the plan.
        Leftover::Command(_) | Leftover::Cordon { .. } | Leftover::After(_) => {}
    }
    Ok(None)
}

/// Checks the node once, as `wait healthy` does. Returns `None` when it has been healthy for long enough.
async fn health(cx: &Context, history: &mut PollHistory) -> HealthProblem {
    // An ordinary wait ignores the system pods that were broken before its run. Here, the earlier run may have broken them.
    let mut cx = WaitHealthyArgs { scope: HealthScope::Node, node: None }.given_to(cx);
    if !cx.inventory.unhealthy.is_empty() {
        Arc::make_mut(&mut cx.inventory).unhealthy.clear();
    }
    match WaitHealthy.poll(&cx, history.health.as_ref().unwrap_or(&Value::None)).await {
        Ok(Progress::Done(_) | Progress::Noted(_)) => {
            stuck_pod(&cx).await.unwrap_or_else(|failure| Some(failure.reason()))
        }
        Ok(Progress::Pending { handle, reason, .. }) => {
            history.health = Some(handle);
            Some(reason)
        }
        Err(failure) => Some(failure.reason()),
    }
}

/// Returns a pod that does not run because of the node. A node without its network plugin can look healthy otherwise.
async fn stuck_pod(cx: &Context) -> Result<HealthProblem> {
    let Some(kube) = &cx.ports.kube else { return Ok(None) };
    let name = args::node_of(cx)?;
    let pods = api::pods_of(kube, name, ListSource::Etcd).await?;
    let Some(pod) = cordon_broken_node::stuck_because_of(cx, name, &pods).await else { return Ok(None) };

    let reason = Reason::from(format!("pod {} is not running on it", api::full_name(&pod.metadata)));
    Ok(Some(reason.because(unready_pod::judge(cx, pod).await)))
}

/// Returns the failure for a node that does not become healthy. It names what stays.
async fn stays(cx: &Context, reason: &Reason) -> Failure {
    let name = args::node_of(cx).unwrap_or_default();
    let leftovers = NodeLeftovers::of(cx).await.or_log().map(|found| found.leftovers).unwrap_or_default();
    let mut text = format!("{name} is not healthy");
    if !leftovers.is_empty() {
        text.push_str(&format!(", so kup did not clean up: {}", describe(&leftovers)));
    }

    let mut hint = format!("fix {name}, then run `kup resume`");
    if leftovers.iter().any(|leftover| matches!(leftover, Leftover::Cordon { .. })) {
        hint.push_str(&format!("; to schedule pods on it anyway, first run `kubectl uncordon {name}`"));
    }
    Failure::last(text).because(reason.clone()).with_hint(hint)
}
