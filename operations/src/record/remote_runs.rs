//! The runs of other machines, which this one knows only from their notes on the cluster.

use runtime::journal::JournalError;
use runtime::lock::notes;
use runtime::port::Ports;
use runtime::real::{self, ConnectError};

use crate::record::cluster_identity::{PATIENCE, ask, from_runs};
use crate::record::superseded::ChangingRun;
use crate::{Context, Error, Notice, one_line};

/// Returns the notes on the cluster, or why they cannot be read.
pub(crate) async fn read(ports: &Ports) -> Result<Vec<ChangingRun>, String> {
    let mut all = Vec::new();
    for (run, text) in notes::read(ports).await? {
        // A note that this kup cannot read still has the ID of its run, so that it is removed in time.
        let mut note: ChangingRun = serde_json::from_str(&text).unwrap_or_default();
        note.run = run;
        all.push(note);
    }
    Ok(all)
}

/// Describes each run in the notes that is open on another machine.
pub(crate) fn still_open(cx: &Context, notes: &[ChangingRun]) -> Vec<String> {
    let mut lines = Vec::new();
    for note in notes.iter().filter(|note| note.is_open) {
        let ChangingRun { run, title, by, time, .. } = note;
        let is_local = cx.store().is_ok_and(|store| store.has_begun(run));
        let mut later = notes.iter().filter(|later| later.time > *time);
        if !is_local && !later.any(|later| later.request() == note.request() || later.reached.is_some()) {
            lines.push(format!("run {run} ({title}) by {by} is still open on another machine"));
        }
    }
    lines
}

/// Returns the error for a machine without runs. It advises a new run only if the cluster has no open one.
pub fn no_local_runs(cx: &Context) -> Error {
    let connection = cx.global.connection();
    let is_missing = matches!(real::endpoint_of(&connection), Err(ConnectError::Missing(_)));
    let hints = if is_missing && connection.kubeconfig.is_none() { Vec::new() } else { hints(cx) };
    let error = Error { hints, ..Error::usage("no runs on this machine") };
    if error.hints.is_empty() { JournalError::NoRuns.into() } else { error }
}

/// Names the open runs of the cluster in the options, unless this machine has a run on it.
pub fn mention(cx: &Context) {
    let is_named = cx.global.kubeconfig.is_some() || cx.global.context.is_some();
    if is_named && cx.global.journal.is_none() && from_runs(cx).is_none() {
        hints(cx).iter().for_each(|hint| cx.report(Notice::RemoteRun(hint)));
    }
}

/// Names the open runs of the selected cluster, or why they are unknown.
pub(super) fn hints(cx: &Context) -> Vec<String> {
    let advise = |line: &String| one_line(line) + "; continue it there, or move it with `kup runs pack`";
    match ask(&cx.global.connection(), PATIENCE, async |ports| read(&ports).await) {
        Ok(notes) => still_open(cx, &notes).iter().map(advise).collect(),
        Err(why) => vec![format!("cannot check the cluster for open runs: {}", one_line(&why))],
    }
}
