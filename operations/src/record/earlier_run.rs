//! The unfinished run for which another one has made a repair. After this repair, the user must find the way back to it.

use crate::Context;
use crate::options::sim::first_run;
use crate::record::later_runs::{ChangingRun, LaterRuns};
use crate::record::run_record::RunRecord;

/// How many earlier runs kup reads. A repair needs few runs, and a large journal takes seconds.
const LOOKED_AT: usize = 4;

/// Returns the last run on the same cluster that still waits for a person, if a run that has changed this cluster is over.
pub fn unfinished_before(cx: &Context, saved: &RunRecord) -> Option<RunRecord> {
    let cluster = &saved.stored.inventory.cluster;
    if cluster.is_empty() || !saved.is_over() {
        return None;
    }
    let changes = ChangingRun::so_far(saved)?;
    let workers = changes.only_workers()?;

    let store = cx.store().ok()?;
    let runs = store.begun().ok()?;
    let earlier = runs.iter().rev().skip_while(|run| *run != saved.id()).skip(1);
    let folders = earlier.filter_map(|run| store.get(run));
    for folder in folders.filter(|folder| first_run(folder) == first_run(&saved.folder)).take(LOOKED_AT) {
        let Ok(other) = RunRecord::load(cx, folder) else { continue };
        if other.stored.inventory.cluster != *cluster || other.has_ended() {
            continue;
        }

        // A new version is a repair only on a node that the other run has left out.
        let is_left_out = |node: &String| {
            other.state().excluded_nodes.contains(node) || other.stored.inventory.excluded.contains(node)
        };
        if !workers.iter().all(is_left_out) {
            return None;
        }

        // Another run has done its work, or has taken it back.
        let later = LaterRuns::of(cx, &other);
        let is_overtaken = later.overtaken_by(later.own_direction()).is_some();
        return (!is_overtaken).then_some(other);
    }
    None
}
