//! The JSON format of `kup status` and `kup why`: the progress of a run, and why it waits.

use engine::excluded_nodes::NodeExceptions;
use engine::plan::ScopeId;
use engine::problem::RootCause;
use engine::scheduler::StepState;
use indexmap::IndexMap;
use operations::plan::names::stage;
use operations::record::cluster_name::ClusterName;
use operations::record::node_progress::{self, NodeProgress};
use operations::record::root_causes;
use operations::record::superseded::LaterRuns;
use operations::record::time_spent::TimeSpent;
use operations::wording::utc_time;
use serde::{Deserialize, Serialize};

use super::cluster_state::ClusterState;
use super::downtime::DowntimeLine;
use super::finding::AcceptedLine;
use super::node_lines::{self, switched_off, unfinished_pairs};
use super::{RunSnapshot, mode_word, typed_line};
use crate::report::why::WhyCause;

/// The status of a run.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct StatusLine {
    /// The ID of the run.
    run: String,
    /// The title of the playbook.
    title: String,
    /// The cluster of the run.
    cluster: ClusterName,
    /// The state of the run.
    state: String,
    /// The nodes that the run has left out or lost, or that have joined during it.
    #[serde(default, skip_serializing_if = "NodeExceptions::is_empty")]
    except: NodeExceptions,
    /// Whether a process is executing the run.
    alive: bool,
    /// When the run started, as RFC 3339.
    started: String,
    /// Who started it.
    by: String,
    /// The time since then, in milliseconds. Pauses do not count.
    at: u64,
    /// The time of its work and of its waits.
    spent: TimeSpent,
    /// The estimated time until the end, in milliseconds. `None` if it is unknown.
    left: Option<u64>,
    /// The reason why the run paused. Empty if it did not.
    paused: String,
    /// How far the run is on each node.
    nodes: Vec<NodeProgress>,
    /// The steps of the run.
    steps: StepCounts,
    /// The stages, in the order of the playbook.
    stages: Vec<StageLine>,
    /// The findings that a person has accepted.
    accepted: Vec<AcceptedLine>,
    /// The nodes that joined the cluster during the run, and have no steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    joined: Vec<String>,
    /// The nodes that the run has cordoned, and has not uncordoned since.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cordoned: Vec<String>,
    /// The attachments whose `before` has run, but not their `after`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unfinished: Vec<String>,
    /// The hooks whose message may be lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    failed_hooks: Vec<String>,
    /// The labels and annotations that the run has added to these nodes.
    #[serde(default, skip_serializing_if = "IndexMap::is_empty")]
    marked: IndexMap<String, Vec<String>>,
    /// The runs that have changed the cluster since this one has started, the last one first. Empty if this one is over.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    later_runs: Vec<String>,
    /// The later run because of which this one cannot continue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    overtaken_by: Option<String>,
    /// The later run that has finished its work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed_by: Option<String>,
    /// The other runs on the cluster that have not ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    open_runs: Vec<String>,
    /// The leftovers of other runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    leftovers: Vec<String>,
    /// The measurements of the run.
    #[serde(rename = "harm", default, skip_serializing_if = "Option::is_none")]
    downtime: Option<DowntimeLine>,
    /// The root causes that a person must repair before the run can continue.
    #[serde(rename = "culprits", default, skip_serializing_if = "Vec::is_empty")]
    root_causes: Vec<RootCause>,
    /// The causes of waits and failures, as in `kup why --json`.
    causes: Vec<WhyCause>,
    /// The next commands.
    next: Vec<String>,
}

/// The reasons why a run or a node is waiting or has failed.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct WhyLine {
    /// The ID of the run.
    run: String,
    /// The cluster of the run.
    cluster: ClusterName,
    /// The state of the run.
    state: String,
    /// The nodes that the run has left out or lost.
    #[serde(default, skip_serializing_if = "NodeExceptions::is_empty")]
    except: NodeExceptions,
    /// Whether a process is executing the run.
    alive: bool,
    /// The node that was requested.
    node: Option<String>,
    /// The causes of waits and failures.
    causes: Vec<WhyCause>,
    /// The next commands.
    next: Vec<String>,
}

/// The progress of a stage.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct StageLine {
    stage: String,
    steps: StepCounts,
}

/// The number of steps in each state.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct StepCounts {
    all: usize,
    waiting: usize,
    running: usize,
    done: usize,
    skipped: usize,
    failed: usize,
    undone: usize,
}

impl StepCounts {
    fn add(&mut self, state: StepState) {
        self.all += 1;
        let count = match state {
            StepState::Waiting => &mut self.waiting,
            StepState::Running { .. } | StepState::BackingOff { .. } | StepState::Undoing => {
                &mut self.running
            }
            StepState::Done => &mut self.done,
            StepState::Skipped => &mut self.skipped,
            StepState::Failed | StepState::UndoFailed => &mut self.failed,
            StepState::Undone => &mut self.undone,
        };
        *count += 1;
    }
}

/// Returns the JSON line of `kup status`. `left` is the estimated time until the end, `later` are the runs that began after this
/// one, and `next` are the commands to continue.
pub(crate) fn status_line(
    run: &RunSnapshot<'_>,
    left: Option<u64>,
    later: Option<&LaterRuns<'_>>,
    cluster: ClusterState,
    next: Vec<String>,
) -> String {
    let saved = run.saved;
    let header = &run.saved.recorded.header;
    let (steps, stages) = progress(run);
    let accepted = saved.plan().accepted.iter().chain(&saved.state().accepted);
    let mut downtime = DowntimeLine::of(saved.scheduler().plan(), saved.summary(), usize::MAX);
    if let Some(downtime) = &mut downtime
        && run.last_measured().is_some()
    {
        downtime.until = saved.last_worked().map(|time| utc_time(time, 0));
    }

    let fields = StatusLine {
        run: header.run.clone(),
        title: saved.plan().title.clone(),
        cluster: saved.cluster(),
        state: mode_word(saved.state().mode).to_string(),
        except: saved.exceptions(),
        alive: run.alive,
        started: header.started.clone(),
        by: format!("{}@{}", header.user, header.host),
        at: run.now,
        spent: run.time_spent(),
        left,
        paused: saved.pause().unwrap_or_default().to_string(),
        nodes: node_progress::of_run(saved),
        steps,
        stages,
        accepted: accepted.map(AcceptedLine::from).collect(),
        joined: saved.summary().joined.clone(),
        unfinished: [unfinished_pairs, switched_off]
            .iter()
            .flat_map(|list| list(saved.scheduler()))
            .collect(),
        cordoned: saved.summary().cordoned.iter().cloned().collect(),
        failed_hooks: super::ending::failed_hooks(saved, run.alive),
        marked: node_lines::marks(saved),
        later_runs: later.iter().flat_map(|later| &later.all).map(|other| other.run.clone()).collect(),
        overtaken_by: later.and_then(|later| Some(later.superseded_by(later.own_direction())?.run.clone())),
        closed_by: later.and_then(|later| Some(later.finished_by()?.run.clone())),
        open_runs: cluster.open_runs.iter().map(|open| open.id().to_string()).collect(),
        leftovers: cluster.leftovers.unwrap_or_default(),
        downtime,
        root_causes: root_causes::of_run(saved),
        causes: run.explain().causes,
        next,
    };
    typed_line("status", &fields)
}

/// Returns the line of `kup why`. `roots` explain the node, or else the run.
pub(crate) fn why_line(
    of: &RunSnapshot<'_>,
    node: Option<&str>,
    roots: Vec<WhyCause>,
    next: Vec<String>,
) -> String {
    let causes =
        if node.is_some() { roots } else { roots.into_iter().flat_map(|root| root.causes).collect() };
    let run = of.saved.recorded.header.run.clone();
    let state = mode_word(of.saved.state().mode).to_string();
    let cluster = of.saved.cluster();
    let node = node.map(str::to_string);
    let except = of.saved.exceptions();
    typed_line("why", &WhyLine { run, cluster, state, except, alive: of.alive, node, causes, next })
}

/// Counts the steps of the run, and of each of its stages.
fn progress(of: &RunSnapshot<'_>) -> (StepCounts, Vec<StageLine>) {
    let plan = of.saved.plan();
    let mut stages: IndexMap<ScopeId, StageLine> = IndexMap::new();
    for id in plan.scope_ids() {
        if let Some(name) = stage(plan, id) {
            stages.insert(id, StageLine { stage: name.to_string(), steps: StepCounts::default() });
        }
    }

    let mut run = StepCounts::default();
    for id in plan.ids() {
        let state = of.step_state(id);
        run.add(state);
        if let Some(stage) = plan.stage_of(plan.step(id).scope).and_then(|stage| stages.get_mut(&stage)) {
            stage.steps.add(state);
        }
    }
    (run, stages.into_values().collect())
}
