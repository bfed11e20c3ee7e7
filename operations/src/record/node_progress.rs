//! How far a run is on each node, and which nodes have a problem. All of it comes from the journal, and not from the cluster.

use std::collections::{HashMap, HashSet};

use dsl::value::{Value, Version};
use engine::claim::ClaimName;
use engine::excluded_nodes::NodeException;
use engine::inventory::Node;
use engine::plan::StepId;
use engine::problem::root_cause::RootCauseKind;
use engine::scheduler::StepState;
use serde::{Deserialize, Serialize};

use crate::record::root_causes::{self, StepRootCause};
use crate::record::run_record::RunRecord;
use crate::wording::step_label;

/// The pool of a node that was left out before the start. kup has not read its labels.
const UNKNOWN_POOL: &str = "unknown";

/// How far a run is on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    /// Its steps have ended.
    Done,
    /// The run has begun to change it, or has not finished its rollback.
    InProgress,
    /// The run has not changed it. Downloads do not count.
    ToDo,
    /// It is the root cause of a failure, or one of its steps has failed for a reason in the cluster as a whole.
    Failed,
    /// A user has left it out.
    #[serde(rename = "left_out")]
    Excluded,
    /// It has left the cluster.
    Lost,
    /// Its changes were undone.
    RolledBack,
}

/// A node of a run.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeProgress {
    /// Its name.
    pub node: String,
    /// The pool in which a batch counts it, or `control plane`, or `etcd`.
    pub pool: String,
    /// How far the run is.
    pub state: NodeState,
    /// The version of the last kubelet that has worked, if it is known.
    pub version: Option<String>,
    /// The version of a kubelet that is installed, but has not worked yet.
    pub installed: Option<String>,
    /// Why the node needs attention, or an empty text.
    pub problem: String,
}

impl NodeState {
    /// Returns the words for people.
    pub fn words(self) -> &'static str {
        match self {
            NodeState::Done => "done",
            NodeState::InProgress => "in progress",
            NodeState::ToDo => "pending",
            NodeState::Failed => "failed",
            NodeState::Excluded => "excluded",
            NodeState::Lost => "lost",
            NodeState::RolledBack => "rolled back",
        }
    }
}

/// Returns the nodes on which a run has steps, and those that it has left out.
pub fn of_run(saved: &RunRecord) -> Vec<NodeProgress> {
    let inventory = &saved.stored.inventory;
    let exceptions = saved.exceptions();
    let steps = steps_of_nodes(saved);
    let rolled_back = saved.scheduler().rolled_back_nodes();
    let problems = NodeProblems::of(saved);

    let mut nodes = Vec::new();
    for node in inventory.nodes.values() {
        let name = node.name.as_str();
        let Some(steps) = steps.get(name) else { continue };
        if !inventory.is_chosen(name) {
            continue;
        }

        let state = match exceptions.of(name) {
            Some(NodeException::Excluded) => NodeState::Excluded,
            Some(NodeException::Lost) => NodeState::Lost,
            Some(NodeException::Joined) | None
                if rolled_back.contains(&name) && !saved.state().rollback_started =>
            {
                NodeState::RolledBack
            }
            Some(NodeException::Joined) | None if problems.failed.contains_key(name) => NodeState::Failed,
            Some(NodeException::Joined) | None => state_of(saved, steps),
        };
        let was_not_ready = node.kubelet.is_some() && !node.ready && state != NodeState::Done;
        let problem = match problems.failed.get(name).or(problems.waiting.get(name)) {
            _ if state == NodeState::Lost => "no longer in the cluster",
            Some(problem) => problem,
            None if was_not_ready => "NotReady when the run started",
            None => "",
        };
        let (version, installed) = versions(saved, node, steps);
        nodes.push(NodeProgress {
            node: node.name.clone(),
            pool: pool(node),
            state,
            version: version.as_ref().map(Version::to_string),
            installed: installed.as_ref().map(Version::to_string),
            problem: problem.to_string(),
        });
    }

    // kup has not read the nodes that were left out before the start.
    for node in &inventory.excluded {
        if exceptions.of(node).is_some() {
            nodes.push(NodeProgress {
                node: node.clone(),
                pool: UNKNOWN_POOL.to_string(),
                state: NodeState::Excluded,
                version: None,
                installed: None,
                problem: String::new(),
            });
        }
    }
    nodes
}

fn pool(node: &Node) -> String {
    match (node.control_plane, node.outside_cluster) {
        (true, _) => "control plane".to_string(),
        (false, true) => "etcd".to_string(),
        (false, false) => node.batch_pool(),
    }
}

/// Returns the steps of each node. A provider upgrades all nodes of a group in one step.
fn steps_of_nodes(saved: &RunRecord) -> HashMap<&str, Vec<StepId>> {
    let plan = saved.plan();
    let mut steps: HashMap<&str, Vec<StepId>> = HashMap::new();
    for id in plan.ids() {
        if let Some(node) = plan.subject(id) {
            steps.entry(node).or_default().push(id);
        } else if let Some(group) = ClaimName::Kubelet.subject_in(&plan.step(id).ensures) {
            for node in saved.stored.inventory.nodes.values().filter(|node| node.group() == group) {
                steps.entry(&node.name).or_default().push(id);
            }
        }
    }
    steps
}

/// Returns the state of a node that has not failed.
fn state_of(saved: &RunRecord, steps: &[StepId]) -> NodeState {
    let plan = saved.plan();
    let run = saved.state();
    if run.rollback_started {
        if steps.iter().any(|id| saved.scheduler().can_undo(*id)) {
            return NodeState::InProgress;
        }
        let was_undone = steps.iter().any(|id| run.step(*id).state == StepState::Undone);
        return if was_undone { NodeState::RolledBack } else { NodeState::ToDo };
    }

    if run.rolled_back_stage.is_some() && steps.iter().any(|id| run.was_rolled_back(plan, *id)) {
        return NodeState::RolledBack;
    }

    // Only the stages that change the node count. Otherwise each node would be in progress from its download to its last check.
    let mut changing_stages = HashSet::new();
    for id in steps {
        let step = plan.step(*id);
        if step.touches_cluster() && !step.only_downloads() {
            changing_stages.insert(plan.stage_of(step.scope));
        }
    }

    let mut has_ended = true;
    let mut has_begun = false;
    for id in steps {
        let step = plan.step(*id);
        if changing_stages.is_empty() || changing_stages.contains(&plan.stage_of(step.scope)) {
            let record = run.step(*id);
            has_ended &= matches!(record.state, StepState::Done | StepState::Skipped);
            has_begun |=
                !step.only_downloads() && !matches!(record.state, StepState::Waiting | StepState::Skipped);
        }
    }
    if has_ended {
        NodeState::Done
    } else if has_begun {
        NodeState::InProgress
    } else {
        NodeState::ToDo
    }
}

/// Returns the version of the last kubelet that has worked, and another one that is only installed.
fn versions(saved: &RunRecord, node: &Node, steps: &[StepId]) -> (Option<Version>, Option<Version>) {
    let mut running = node.kubelet.clone();
    let mut installed = None;
    for id in steps {
        let step = saved.plan().step(*id);
        let record = saved.state().step(*id);
        // A restart has no undo of its own. The undo of the installation before it starts the old kubelet.
        if saved.state().was_rolled_back(saved.plan(), *id) {
            break;
        }
        // A planned change finds no work if a person has made it during a pause.
        if record.state != StepState::Done || !(record.changed || step.changes()) {
            continue;
        }

        // Prefer the version that the step has returned to that in its arguments.
        let given = step.args.values().find_map(|value| match value {
            Value::Version(version) => Some(version.clone()),
            _ => None,
        });
        let new = saved.summary().steps.get(id).and_then(|step| step.version.clone()).or(given);
        if ClaimName::Kubelet.is_in(&step.ensures) {
            running = new.or(installed.take()).or(running.filter(|_| !record.changed));
        } else if ClaimName::KubeletInstalled.is_in(&step.ensures) {
            installed = new;
        } else if ClaimName::KubeletRestarted.is_in(&step.ensures) {
            running = installed.take().or(running);
        }
    }

    let other = installed.filter(|installed| Some(installed) != running.as_ref());
    (running, other)
}

/// The problems that failures give to nodes.
#[derive(Default)]
struct NodeProblems {
    /// The nodes that are at fault.
    failed: HashMap<String, String>,
    /// The nodes that wait for a workload.
    waiting: HashMap<String, String>,
}

impl NodeProblems {
    fn of(saved: &RunRecord) -> NodeProblems {
        let mut found = NodeProblems::default();
        for (node, why) in &saved.summary().broken {
            found.failed.insert(node.clone(), why.clone());
        }

        for StepRootCause { step: id, cause, is_undo, is_open } in root_causes::blames(saved) {
            let step = format!(
                "{}`{}`",
                if is_undo { "the undo of " } else { "" },
                step_label(saved.plan().step(id))
            );
            let own = saved.plan().subject(id);
            match (cause.kind, own) {
                (RootCauseKind::Node, _) if is_open && own != Some(&cause.name) => {
                    let on = own.map(|node| format!(" on {node}")).unwrap_or_default();
                    found.failed.entry(cause.name).or_insert(format!("blocking {step}{on}"));
                }
                (RootCauseKind::Workload, Some(node)) if cause.blocks.is_empty() && !is_undo => {
                    found.waiting.insert(node.to_string(), format!("{step} is waiting for {}", cause.name));
                }
                (_, Some(node)) => drop(found.failed.insert(node.to_string(), format!("{step} failed"))),
                (_, None) => {}
            }
        }

        for node in &saved.summary().lost_servers {
            found.failed.insert(node.clone(), "unreachable".to_string());
        }
        found
    }
}
