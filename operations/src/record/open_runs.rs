//! The open runs of a cluster: those on this machine that have not ended, and whose work no later run has finished.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};

use runtime::journal::RunDir;

use crate::Context;
use crate::options::RunOptions;
use crate::options::sim::{OF_RUN, first_run};
use crate::record::run_record::RunRecord;
use crate::record::superseded::{ChangingRun, LaterRuns};

/// How many bytes hold the last record of a run that is over.
const LAST_RECORD: i64 = 256;

/// Returns the runs that are not over, the last one first. `simulation` is the first run of a simulated cluster. Without it,
/// this returns the runs of all real clusters. The run `except` is not read.
pub(crate) fn not_over(cx: &Context, simulation: Option<&str>, except: Option<&str>) -> Vec<RunRecord> {
    let Ok(store) = cx.store() else { return Vec::new() };
    let mut found = Vec::new();
    for run in store.begun().unwrap_or_default().iter().rev() {
        if except != Some(run.as_str())
            && let Some(folder) = store.get(run)
            && first_run(&folder).as_deref() == simulation
            && !ends_as_over(&folder)
            && let Ok(saved) = RunRecord::load(cx, folder)
            && !saved.is_over()
        {
            found.push(saved);
        }
    }
    found
}

/// Returns the runs that are not over, on all real clusters or on the simulated cluster of a command.
pub(crate) fn for_command(cx: &Context, args: &RunOptions) -> Vec<RunRecord> {
    let of_run = |sim: &str| first_run(&RunRecord::open(cx, Some(sim.strip_prefix(OF_RUN)?)).ok()?.folder);
    let simulation = args.sim.as_deref().and_then(of_run);
    if args.sim.is_some() && simulation.is_none() {
        return Vec::new();
    }
    not_over(cx, simulation.as_deref(), None)
}

/// Returns whether the last record of a journal ends its run. A large journal takes seconds to read, and most runs are over.
fn ends_as_over(folder: &RunDir) -> bool {
    let read = || -> Option<serde_json::Value> {
        let mut file = File::open(folder.journal()).ok()?;
        file.seek(SeekFrom::End(-LAST_RECORD)).ok()?;
        let mut end = Vec::new();
        file.read_to_end(&mut end).ok()?;
        serde_json::from_str(String::from_utf8_lossy(&end).lines().last()?).ok()
    };
    read().is_some_and(|last| matches!(last["event"]["outcome"].as_str(), Some("done" | "compensated")))
}

/// Returns whether a run that is not over still waits for a person or a process.
pub(crate) fn is_open(cx: &Context, saved: &RunRecord) -> bool {
    !saved.has_ended() && !LaterRuns::of(cx, saved).is_closed()
}

/// Returns the other open runs on the cluster of a run, the last one first.
pub fn beside(cx: &Context, saved: &RunRecord) -> Vec<RunRecord> {
    // Hosts without a cluster have no identity.
    let cluster = &saved.stored.inventory.cluster;
    if cluster.is_empty() {
        return Vec::new();
    }
    let mut others = not_over(cx, first_run(&saved.folder).as_deref(), Some(saved.id()));
    others.retain(|other| other.stored.inventory.cluster == *cluster && is_open(cx, other));
    others
}

/// Returns the open run that can continue after a run that has changed its cluster, such as a repair.
pub fn after_repair(cx: &Context, repair: &RunRecord) -> Option<RunRecord> {
    if !repair.is_over() || ChangingRun::so_far(repair).is_none() {
        return None;
    }
    let open = beside(cx, repair).into_iter().next()?;
    let later = LaterRuns::of(cx, &open);
    let is_superseded = later.superseded_by(later.own_direction()).is_some() || later.redone_by(cx).is_some();
    (!is_superseded).then_some(open)
}
