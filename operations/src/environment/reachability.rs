//! Tests ssh to the nodes before a saved run continues, so that a wrong key or configuration changes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::program::Effect;
use dsl::value::{LOCAL, Value};
use engine::inventory::Node;
use engine::plan::{StepId, Undo};
use engine::scheduler::StepState;
use futures::future::join_all;
use indexmap::IndexMap;
use runtime::port::{Command, Ports, ShellError, SshFault, advice};

use crate::library::rbac::needs_root;
use crate::record::run_record::RunRecord;
use crate::wording::count;
use crate::{Error, Result, library, one_line, shell_word};

/// How long a node has for its answer. ssh needs at most one minute to connect.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The number of nodes whose reason an error prints.
const SHOWN: usize = 5;

/// The nodes that must answer. A refused login or host key is always an error.
pub enum RequiredNodes {
    /// One node is enough, because the run can wait for the others, and its playbook says what follows a failure.
    AnyNode,
    /// All nodes with something to undo must answer.
    AllNodes {
        /// The nodes that a person has named as unreachable.
        except: Vec<String>,
    },
    /// The node that goes back alone must answer, and the others do not matter.
    Node(String),
}

/// A node that kup cannot reach.
struct UnreachedNode<'r> {
    node: &'r Node,
    obstacle: SshFault,
    reason: String,
    /// The command with which a user can try the same connection; may be empty.
    by_hand: String,
}

/// Fails if ssh does not lead to the nodes of the remaining steps, or with `undoes` to those of the undos.
pub(crate) async fn must_reach_nodes(
    ports: &Ports,
    saved: &RunRecord,
    undoes: bool,
    required: &RequiredNodes,
) -> Result<()> {
    let places = if undoes { places_of_undos(saved) } else { places_of_steps(saved) };
    let (needed, others): (Vec<&Node>, Vec<&Node>) =
        nodes_with_ssh(saved, required).partition(|node| places.contains(&Some(node.name.as_str())));
    let mut unreached = unreached_of(ports, &needed).await;
    let mut has_no_access = false;
    // Only the other nodes can show whether the needed ones are down, or whether ssh leads nowhere.
    if unreached.len() == needed.len() && (!needed.is_empty() || places.contains(&None)) {
        let unreached_others = unreached_of(ports, &others).await;
        has_no_access = unreached_others.len() == others.len();
        if has_no_access && needed.is_empty() {
            unreached = unreached_others;
        }
    }
    unreached.retain(|UnreachedNode { node, obstacle, .. }| match required {
        _ if obstacle.is_refusal() => true,
        RequiredNodes::AllNodes { .. } | RequiredNodes::Node(_) => !is_restarting(saved, node),
        RequiredNodes::AnyNode => {
            has_no_access && !is_restarting(saved, node) && !may_be_switched_off(saved, node)
        }
    });
    let gone = join_all(unreached.iter().map(|unreached| has_left(ports, saved, unreached.node))).await;
    let unreached: Vec<UnreachedNode> =
        unreached.into_iter().zip(gone).filter(|(_, is_gone)| !is_gone).map(|(node, _)| node).collect();
    let is_whole_rollback = undoes && !matches!(required, RequiredNodes::Node(_));
    if unreached.is_empty() { Ok(()) } else { Err(error(saved, is_whole_rollback, &unreached)) }
}

/// Returns the nodes to which kup has logged in before, and that the run still has.
fn nodes_with_ssh<'r>(saved: &'r RunRecord, required: &RequiredNodes) -> impl Iterator<Item = &'r Node> {
    let mut ignored = saved.excluded();
    match required {
        RequiredNodes::AnyNode => {}
        RequiredNodes::AllNodes { except } => ignored.extend_from_slice(except),
        RequiredNodes::Node(node) => {
            ignored = saved.stored.inventory.nodes.keys().filter(|other| *other != node).cloned().collect();
        }
    }
    saved.stored.inventory.nodes.values().filter(move |node| {
        // Only ssh shows the control groups, and it does not lead to the machines of a provider.
        let has_ssh = node.windows || !node.cgroup.is_empty();
        has_ssh && !ignored.contains(&node.name) && !saved.scheduler().has_removed(&node.name)
    })
}

/// Returns the nodes on which the remaining steps run commands. `None` means that a step chooses its nodes itself.
fn places_of_steps(saved: &RunRecord) -> BTreeSet<Option<&str>> {
    let is_open = |id: &StepId| {
        let has_ended = matches!(saved.state().step(*id).state, StepState::Done | StepState::Skipped);
        !has_ended && !saved.summary().to_skip.contains(id) && saved.state().can_go_forward()
    };
    let steps = saved.plan().ids().filter(is_open).map(|id| saved.plan().step(id));
    steps.filter_map(|step| place(&step.action, &step.args, step.node.as_deref())).collect()
}

/// Returns the same as [`places_of_steps`] for the undos of a rollback.
fn places_of_undos(saved: &RunRecord) -> BTreeSet<Option<&str>> {
    let mut places = BTreeSet::new();
    for id in saved.plan().ids().filter(|id| saved.scheduler().can_undo(*id)) {
        let step = saved.plan().step(id);
        if step.undo == Undo::Itself {
            places.extend(place(&step.action, &step.args, step.node.as_deref()));
        }
        let block = step.undo.steps().iter();
        places.extend(block.filter_map(|undo| place(&undo.action, &undo.args, undo.node.as_deref())));
    }
    places
}

/// Returns the node on which a verb runs commands, or `None` if it needs no ssh.
fn place<'p>(
    verb: &str,
    args: &'p IndexMap<String, Value>,
    node: Option<&'p str>,
) -> Option<Option<&'p str>> {
    let is_local = args.values().any(|value| matches!(value, Value::Node(name) if name == LOCAL));
    (needs_root(verb) && (node.is_some() || !is_local)).then_some(node)
}

/// Runs a command that changes nothing on each node. Returns the nodes on which it does not start.
async fn unreached_of<'r>(ports: &Ports, nodes: &[&'r Node]) -> Vec<UnreachedNode<'r>> {
    let ask = async |node: &'r Node| {
        let command = Command::read([if node.windows { "hostname.exe" } else { "true" }]);
        let no_answer = |reason: String| UnreachedNode {
            node,
            obstacle: SshFault::NoAnswer,
            reason,
            by_hand: String::new(),
        };
        match tokio::time::timeout(TIMEOUT, ports.shells.on(&node.ssh).run(&command)).await {
            Ok(Ok(_)) => None,
            Ok(Err(ShellError::Unreachable { obstacle, reason, by_hand, .. })) => {
                Some(UnreachedNode { node, obstacle, reason, by_hand })
            }
            Ok(Err(error @ (ShellError::Lost { .. } | ShellError::Refused(_)))) => {
                Some(no_answer(error.to_string()))
            }
            Err(_) => Some(no_answer(format!("no response within {}s", TIMEOUT.as_secs()))),
        }
    };
    join_all(nodes.iter().map(|node| ask(node))).await.into_iter().flatten().collect()
}

/// Returns whether a running step has taken a node down, so that the run waits for it anyway.
fn is_restarting(saved: &RunRecord, node: &Node) -> bool {
    saved.plan().ids().any(|id| {
        let step = saved.plan().step(id);
        let record = saved.state().step(id);
        let has_started = matches!(record.state, StepState::Running { .. }) && record.undo_state.is_some();
        has_started && step.effect == Effect::DisruptsNode && step.node.as_ref() == Some(&node.name)
    })
}

/// Returns whether a local command has run in the open lane of a node. A later one may have to switch the node on again.
fn may_be_switched_off(saved: &RunRecord, node: &Node) -> bool {
    let plan = saved.plan();
    let is_open_lane = |scope| plan.node_of(scope) == Some(&node.name) && !saved.state().scope(scope).closed;
    plan.ids().any(|id| {
        let has_started = saved.state().step(id).undo_state.is_some();
        let step = plan.step(id);
        has_started && step.effect == Effect::ChangesHere && plan.around(step.scope).any(is_open_lane)
    })
}

/// Returns whether a node has left the cluster. The run handles such a node itself.
async fn has_left(ports: &Ports, saved: &RunRecord, node: &Node) -> bool {
    let Some(presence) = library::actions().node_presence else { return false };
    presence.is_gone(node, &saved.stored.inventory, ports, &|fact| saved.plan().ensures(fact)).await
}

/// Returns the error for at least one node.
fn error(saved: &RunRecord, undoes: bool, unreached: &[UnreachedNode]) -> Error {
    let line = |UnreachedNode { node, reason, .. }: &UnreachedNode| {
        one_line(&format!("cannot reach {}: {reason}", node.name))
    };
    let mut lines: Vec<String> = unreached.iter().take(SHOWN).map(line).collect();
    if unreached.len() > SHOWN {
        lines.push(format!("cannot reach {}", count(unreached.len() - SHOWN, "other node")));
    }
    let hosts: Vec<(&SshFault, &str)> =
        unreached.iter().map(|one| (&one.obstacle, one.by_hand.as_str())).collect();
    let mut error = Error::environment(lines.join("\n"));
    error.hints = advice(&hosts);
    if unreached.iter().all(|one| !one.obstacle.is_refusal()) {
        error = error.hint("set ports and keys with `--ssh-config FILE`");
    }
    let error = error.hint("nothing was changed");

    let command = |verb: &str, option: &str| {
        let nodes =
            unreached.iter().map(|unreached| format!(" {option} {}", shell_word(&unreached.node.name)));
        saved.options.complete(&format!("kup {verb} {}{}", saved.id(), nodes.collect::<String>()))
    };
    let names: Vec<&str> = unreached.iter().map(|unreached| unreached.node.name.as_str()).collect();
    let are_workers = unreached.iter().all(|unreached| unreached.node.role() == "worker");
    if undoes {
        error.hint(format!(
            "if a node is gone for good, roll back the rest: `{}`",
            command("rollback", "--unreachable")
        ))
    } else if are_workers && saved.state().can_go_forward() && !saved.scheduler().changes_only(&names) {
        error.hint(format!("if a worker is gone for good, exclude it: `{}`", command("resume", "--without")))
    } else {
        error
    }
}
