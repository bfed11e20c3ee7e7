//! Gates for operators. Ready pods do not prove that a database has caught up, or that a storage system has all its copies. So
//! kup also asks the objects of known operators, before a drain and after it. One that was unhealthy before must not get worse.

mod discovery;
mod matches;
mod operators;
mod spelling;
mod table;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::problem::Reason;
use engine::workloads::{GateProblems, NewWorkloadNotes, NodeNote};

use self::operators::{OperatorObject, WantedObjects};
use super::controller::title;
use super::wait::obstacle::WaitObstacle;
use super::watch::WorkloadWatch;
use super::watch::state::WatchState;
use crate::verb::{Result, duration_value, timestamp};

pub(crate) use self::matches::GateMatches;
pub(crate) use self::operators::OperatorReader;
pub(crate) use self::table::TABLE;
pub use self::table::{OperatorGate, check, rows};

/// How long the objects must be healthy after a node is back. An operator needs time to notice a problem.
const HOLD: Duration = Duration::from_secs(30);

/// Holds drains while the custom resources of operators are unhealthy.
pub(crate) struct OperatorGates {
    watch: Arc<WorkloadWatch>,
    operators: tokio::sync::Mutex<OperatorReader>,
}

impl OperatorGates {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> OperatorGates {
        OperatorGates { watch, operators: tokio::sync::Mutex::default() }
    }

    /// Returns the objects that depend on a node.
    pub(crate) async fn objects_of(&self, node: &str) -> Result<Vec<OperatorObject>> {
        self.read_objects(WantedObjects::OfNode(node)).await
    }

    async fn read_objects(&self, wanted: WantedObjects<'_>) -> Result<Vec<OperatorObject>> {
        let _lock = self.watch.reads.lock().await;
        let mut operators = self.operators.lock().await;
        let objects =
            operators.objects(&self.watch.kube, &self.watch.settings.gates, wanted, self.watch.now()).await?;
        for warning in operators.forbidden.values() {
            self.watch.state().warn(warning.clone());
        }
        Ok(objects)
    }

    /// Returns why the objects of a node have not recovered.
    pub(crate) async fn obstacle_of_operators(
        &self,
        node: &str,
        note: &NodeNote,
    ) -> Result<Option<WaitObstacle>> {
        let Some(first) = note.objects.first() else { return Ok(None) };
        let watch = &self.watch;
        let back_for = watch.state().back_since.get(node).map_or(Duration::ZERO, |at| watch.now() - *at);
        let returned = timestamp(watch.wall().saturating_sub(back_for));
        let objects = self.read_objects(WantedObjects::Noted(node, note, returned)).await?;

        // Compare the objects with their notes. The problems of new and of accepted objects are normal from now on.
        let (mut state, now) = (watch.state(), watch.now());
        let worse = worse_object(&state, &objects);
        let to_note = objects_to_note(&state, &objects);
        if !to_note.is_empty() {
            watch.record(
                &mut state,
                NewWorkloadNotes { node: node.to_string(), objects: to_note, ..NewWorkloadNotes::default() },
            );
        }

        let wait = state.waits.entry(node.to_string()).or_default();
        if worse.is_some() {
            wait.healthy_since = None;
            return Ok(worse);
        }

        // No object is worse than before. This must last for a while.
        let since = *wait.healthy_since.get_or_insert(now);
        if now >= since + HOLD {
            return Ok(None);
        }
        let reason = format!("{} must stay healthy for {}", title(first), duration_value(HOLD));
        Ok(Some(WaitObstacle { since, limit: 2 * HOLD, ..WaitObstacle::other(first, reason) }))
    }
}

/// Returns the first object that is worse than before, unless a user has just accepted it.
fn worse_object(state: &WatchState, objects: &[OperatorObject]) -> Option<WaitObstacle> {
    for object in objects {
        if state.notes.accepted.contains(&object.name) {
            continue;
        }
        let Some(before) = state.notes.objects.get(&object.name) else { continue };

        for (problem, size) in &object.problems {
            if before.get(problem).is_none_or(|known| size > known) {
                let reason = Reason::from(format!("{} has not recovered", title(&object.name)))
                    .because(problem.as_str());
                return Some(WaitObstacle {
                    limit: object.limit,
                    ..WaitObstacle::other(&object.name, reason)
                });
            }
        }
    }
    None
}

/// Returns the first object that cannot spare a node: it is worse than before, or another one of its nodes is away.
pub(crate) fn obstacle_of_objects(
    state: &WatchState,
    node: &str,
    objects: &[OperatorObject],
    now: Duration,
) -> Option<WaitObstacle> {
    for object in objects {
        if !object.is_about_nodes || state.notes.accepted.contains(&object.name) {
            continue;
        }

        for (other, note) in &state.notes.nodes {
            if other == node || !note.objects.contains(&object.name) {
                continue;
            }
            // A node still counts as away for a while after its return, because the operator needs time to notice a problem.
            let is_away = state.back_since.get(other).is_none_or(|since| now < *since + HOLD);
            if is_away {
                let name = title(&object.name);
                let reason = format!("{name} also depends on {other}, which must return to service first");
                return Some(WaitObstacle {
                    limit: object.limit,
                    ..WaitObstacle::other(&object.name, reason)
                });
            }
        }
    }

    // The drain of this node may itself have made the objects worse.
    if state.pods.is_reserved(node) { None } else { worse_object(state, objects) }
}

/// Returns the problems of the objects that kup sees for the first time, or that a user has accepted.
pub(crate) fn objects_to_note(
    state: &WatchState,
    objects: &[OperatorObject],
) -> BTreeMap<String, GateProblems> {
    let is_new = |object: &&OperatorObject| {
        !state.notes.objects.contains_key(&object.name) || state.notes.accepted.contains(&object.name)
    };
    objects.iter().filter(is_new).map(|object| (object.name.clone(), object.problems.clone())).collect()
}

#[cfg(test)]
mod tests;
