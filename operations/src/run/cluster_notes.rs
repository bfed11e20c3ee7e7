//! Keeps a note of each run that changes a real cluster on this cluster. With these notes, an old run finds the later ones of other
//! machines. A simulated cluster needs none, because all its runs are on this machine.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use runtime::failed_read::OrLog;
use runtime::lock::owners::RunOwner;
use runtime::lock::{Lock, LockView, notes};
use runtime::port::Ports;

use crate::identity::whoami;
use crate::record::cluster_identity;
use crate::record::remote_runs::{self, RemoteRun, read};
use crate::record::run_location::{RunLocation, store_of};
use crate::record::run_record::RunRecord;
use crate::record::superseded::{ChangingRun, LaterRuns};
use crate::run::access::RunAccess;
use crate::run::owner;
use crate::{Context, Error, Exit, Notice, Result, one_line};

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
    if !saved.is_alive()
        && let Some(found) = with_cluster(cx, saved, async |ports| read_all(&ports).await)
    {
        apply(cx, saved, found);
    }
}

/// Does the same over an open connection.
pub(crate) async fn refresh(cx: &Context, saved: &mut RunRecord, ports: &Ports) -> Result<(), String> {
    read_all(ports).await.map(|found| apply(cx, saved, found))
}

async fn read_all(ports: &Ports) -> Result<(Vec<ChangingRun>, LockView), String> {
    let notes = read(ports).await?;
    Ok((notes, LockView::read(ports).await.map_err(|error| error.to_string())?))
}

fn apply(cx: &Context, saved: &mut RunRecord, (notes, view): (Vec<ChangingRun>, LockView)) {
    saved.notes_on_cluster = notes;
    let finished_by = if saved.is_over() { None } else { LaterRuns::of(cx, saved).finished_by().cloned() };
    saved.learn(view.owners.get(saved.id()), finished_by);
}

/// Returns the runs that are open elsewhere, on the cluster of a run.
pub fn remote_beside(cx: &Context, saved: &RunRecord) -> Vec<RemoteRun> {
    let answer = ask_cluster(cx, saved, async |ports| remote_runs::open(cx, &ports).await);
    // The status of an unfinished run reports this itself.
    if let Some(Err(why)) = &answer
        && saved.is_over()
    {
        cx.report(Notice::RemoteRun(&remote_runs::unknown(why)));
    }
    answer.and_then(Result::ok).unwrap_or_default()
}

/// Fails if another copy of a run is current or still runs, so that an abort here would not end the run.
pub fn must_be_closable(cx: &Context, saved: &mut RunRecord) -> Result<()> {
    add_to(cx, saved);
    LaterRuns::of(cx, saved).must_be_current()?;

    let view = with_cluster(cx, saved, async |ports| {
        LockView::read(&ports).await.map_err(|error| error.to_string())
    });
    let LockView { holder, owners } = view.unwrap_or_default();
    let is_other_copy = matches!(saved.place, RunLocation::Here)
        && owners.get(saved.id()).is_some_and(|owner| owner.copy != saved.copy_id());
    match holder.filter(|holder| is_other_copy && holder.is_alive && holder.run == saved.id()) {
        Some(holder) => {
            Err(Error::new(Exit::Locked, one_line(&format!("`{}` is still running", holder.name)))
                .hint("abort it there; if that machine is gone, try again in a minute"))
        }
        None => Ok(()),
    }
}

/// Tells other machines that an aborted run is no longer open, and releases its lock if it was killed.
pub fn close(cx: &Context, saved: &RunRecord) {
    let mut owner = owner::of(saved);
    owner::update(&mut owner, saved);
    with_cluster(cx, saved, async |ports| {
        if let Some(root) = store_of(&saved.folder) {
            let owns_run = matches!(saved.place, RunLocation::Owned(_));
            let released =
                Lock::release_abandoned(&ports, root, &saved.stored.inventory.cluster, saved.id(), owns_run);
            released.await.map_err(|error| error.to_string())?;
        }
        close_note(&ports, saved.id()).await?;
        Lock::close_run(&ports, saved.id(), &owner).await.map_err(|error| error.to_string())
    });
}

/// Closes a run of another machine, for all its copies.
pub fn close_remote(cx: &Context, run: &str) -> Result<()> {
    let owner = RunOwner { by: whoami(), state: "aborted".to_string(), ..RunOwner::default() };
    let closed = cluster_identity::ask(&cx.global.connection(), PATIENCE * 5, async |ports| {
        let closed = Lock::close_run(&ports, run, &owner).await;
        if closed.is_ok() {
            close_note(&ports, run).await?;
        }
        Ok(closed)
    });
    Ok(closed.map_err(Error::environment)??)
}

/// No other run edits a run's note, so this needs no lock.
async fn close_note(ports: &Ports, run: &str) -> Result<(), String> {
    let open = read(ports).await?.into_iter().filter(|note| note.run == run && note.is_open);
    let close = |mut note: ChangingRun| {
        note.is_open = false;
        (note.run.clone(), serde_json::to_string(&note).ok())
    };
    notes::write(ports, open.map(close).collect()).await
}

/// Sends requests to the cluster of a real run. Returns `None` if it does not answer in time.
pub(super) fn with_cluster<T>(
    cx: &Context,
    saved: &RunRecord,
    ask: impl AsyncFnOnce(Ports) -> Result<T, String>,
) -> Option<T> {
    ask_cluster(cx, saved, ask)?.or_log()
}

/// Returns `None` if the run has no real cluster, or if the options select another one.
fn ask_cluster<T>(
    cx: &Context,
    saved: &RunRecord,
    ask: impl AsyncFnOnce(Ports) -> Result<T, String>,
) -> Option<Result<T, String>> {
    if saved.is_simulated() || saved.stored.inventory.cluster.is_empty() {
        return None;
    }
    let connection = RunAccess::choose(cx, saved).cx.global.connection();
    if !saved.cluster().is_selected_by(&connection) {
        return None;
    }
    Some(cluster_identity::ask(&connection, PATIENCE, ask))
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
