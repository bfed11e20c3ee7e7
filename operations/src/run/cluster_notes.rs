//! Keeps a note of each run that changes a real cluster on this cluster. With these notes, an old run finds the later ones of other
//! machines. A simulated cluster needs none, because all its runs are on this machine.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use runtime::failed_read::OrLog;
use runtime::lock::{Lock, notes};
use runtime::port::Ports;

use crate::Context;
use crate::record::cluster_identity;
use crate::record::remote_runs::read;
use crate::record::run_location::{Place, store_of};
use crate::record::run_record::RunRecord;
use crate::record::superseded::ChangingRun;
use crate::run::access::RunAccess;

/// How many notes stay, of the runs that have changed versions and of the others.
const KEPT: usize = 15;

/// How long a command that only shows a run waits for its cluster.
const PATIENCE: Duration = Duration::from_secs(3);

/// Replaces the note of a run, and removes the oldest notes of other runs. The run does not need its note, so an error only goes
/// to the log.
pub(super) async fn write(ports: &Ports, run: &str, note: Option<ChangingRun>) {
    let written = async {
        let known = read(ports).await?;
        notes::write(ports, changes(known, run, note)).await
    };
    if let Err(error) = written.await {
        tracing::warn!(%error, "the run was not recorded in the cluster");
    }
}

/// Returns the new texts of the notes that change. Many reboots must not push out the note of an upgrade.
fn changes(
    mut known: Vec<ChangingRun>,
    run: &str,
    note: Option<ChangingRun>,
) -> BTreeMap<String, Option<String>> {
    let mut changes = BTreeMap::new();
    if known.iter().find(|known| known.run == run) == note.as_ref() {
        return changes;
    }
    changes.insert(run.to_string(), note.and_then(|note| serde_json::to_string(&note).ok()));

    known.retain(|other| other.run != run);
    known.sort_by_key(|other| Reverse(other.time));
    for has_changed_versions in [true, false] {
        let same_kind = known.iter().filter(|other| other.has_changed_versions() == has_changed_versions);
        changes.extend(same_kind.skip(KEPT).map(|old| (old.run.clone(), None)));
    }
    changes
}

/// Adds the notes on its cluster to the record of a real run that could continue or go back. Without an answer, the journals on
/// this machine are the only source; a command that changes something asks again.
pub fn add_to(cx: &Context, saved: &mut RunRecord) {
    if !saved.is_over() && !saved.is_alive() {
        saved.notes_on_cluster =
            with_cluster(cx, saved, async |ports| read(&ports).await).unwrap_or_default();
    }
}

/// Tells other machines that an aborted run is no longer open, and releases its lock if it was killed. No other run edits its
/// note, so this needs no lock.
pub fn close(cx: &Context, saved: &RunRecord) {
    with_cluster(cx, saved, async |ports| {
        let mut closed = BTreeMap::new();
        for mut note in read(&ports).await? {
            if note.run == saved.id() && note.is_open {
                note.is_open = false;
                closed.insert(note.run.clone(), serde_json::to_string(&note).ok());
            }
        }
        notes::write(&ports, closed).await?;

        let Some(root) = store_of(&saved.folder) else { return Ok(()) };
        let owns_run = matches!(saved.place, Place::Owned(_));
        let released =
            Lock::release_abandoned(&ports, root, &saved.stored.inventory.cluster, saved.id(), owns_run);
        released.await.map_err(|error| error.to_string())
    });
}

/// Sends requests to the cluster of a real run. Returns `None` if it does not answer in time.
pub(super) fn with_cluster<T>(
    cx: &Context,
    saved: &RunRecord,
    ask: impl AsyncFnOnce(Ports) -> Result<T, String>,
) -> Option<T> {
    if saved.is_simulated() {
        return None;
    }
    let connection = RunAccess::choose(cx, saved).cx.global.connection();
    if !saved.cluster().is_selected_by(&connection) {
        return None;
    }
    cluster_identity::ask(&connection, PATIENCE, ask).or_log()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(run: &str, time: u64, control_plane: bool) -> ChangingRun {
        let fields = serde_json::json!({"run": run, "time": time, "control_plane": control_plane});
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn many_repairs_do_not_push_out_the_note_of_an_upgrade() {
        let mut known = vec![note("upgrade", 1, true)];
        known.extend((2..KEPT as u64 + 3).map(|time| note(&format!("reboot-{time}"), time, false)));

        let changed = changes(known, "new", Some(note("new", 99, false)));
        let removed: Vec<&String> =
            changed.iter().filter(|(_, text)| text.is_none()).map(|(run, _)| run).collect();
        assert_eq!(removed, ["reboot-2"]);
        assert!(changed["new"].is_some());
    }

    #[test]
    fn a_run_without_changes_writes_nothing() {
        assert!(changes(vec![note("upgrade", 1, true)], "check", None).is_empty());
    }
}
