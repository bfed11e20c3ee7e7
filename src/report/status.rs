//! The JSON format of `kup status`: the progress of a run, and why it waits.

use engine::plan::ScopeId;
use engine::scheduler::{Scheduler, StepState};
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::finding::AcceptedLine;
use super::{stage, step_state};
use crate::report::why::Cause;

/// The status of a run.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StatusLine {
    /// The version of the format.
    pub(crate) v: u32,
    /// Always `status`.
    #[serde(rename = "type")]
    pub(crate) kind: String,
    /// The ID of the run.
    pub(crate) run: String,
    /// The title of the playbook.
    pub(crate) title: String,
    /// The state of the run.
    pub(crate) state: String,
    /// Whether a process is executing the run.
    pub(crate) alive: bool,
    /// When the run started, as RFC 3339.
    pub(crate) started: String,
    /// Who started it.
    pub(crate) by: String,
    /// The time since then, in milliseconds. Pauses do not count.
    pub(crate) at: u64,
    /// The estimated time until the end, in milliseconds. `None` if it is unknown.
    pub(crate) left: Option<u64>,
    /// The reason why the run paused. Empty if it did not.
    pub(crate) paused: String,
    /// The steps of the run.
    pub(crate) steps: StepCounts,
    /// The stages, in the order of the playbook.
    pub(crate) stages: Vec<StageLine>,
    /// The findings that a person has accepted.
    pub(crate) accepted: Vec<AcceptedLine>,
    /// The nodes that joined the cluster during the run, and have no steps.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) joined: Vec<String>,
    /// The causes of waits and failures, as in `kup why --json`.
    pub(crate) causes: Vec<Cause>,
    /// The next commands.
    pub(crate) next: Vec<String>,
}

/// The progress of a stage.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct StageLine {
    stage: String,
    steps: StepCounts,
}

/// The number of steps in each state.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct StepCounts {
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
        *match state {
            StepState::Waiting => &mut self.waiting,
            StepState::Running { .. } | StepState::BackingOff { .. } | StepState::Undoing => {
                &mut self.running
            }
            StepState::Done => &mut self.done,
            StepState::Skipped => &mut self.skipped,
            StepState::Failed | StepState::UndoFailed => &mut self.failed,
            StepState::Undone => &mut self.undone,
        } += 1;
    }
}

/// Counts the steps of the run, and of each of its stages. `alive` is true if a process executes the run.
pub(crate) fn progress(scheduler: &Scheduler, alive: bool) -> (StepCounts, Vec<StageLine>) {
    let plan = scheduler.plan();
    let names = plan.scope_ids().filter_map(|id| Some((id, stage(plan, id)?)));
    let mut stages: IndexMap<ScopeId, StageLine> = names
        .map(|(id, name)| (id, StageLine { stage: name.to_string(), steps: StepCounts::default() }))
        .collect();
    let mut run = StepCounts::default();
    for id in plan.ids() {
        let state = step_state(scheduler, id, alive);
        run.add(state);
        let around = plan.around(plan.step(id).scope).find(|scope| stages.contains_key(scope));
        if let Some(around) = around
            && let Some(stage) = stages.get_mut(&around)
        {
            stage.steps.add(state);
        }
    }
    (run, stages.into_values().collect())
}
