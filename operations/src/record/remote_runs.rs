//! The runs of other machines, which this one knows only from the Lease.

use jiff::Timestamp;
use runtime::journal::JournalError;
use runtime::lock::owners::RunOwner;
use runtime::lock::{LockView, notes};
use runtime::port::Ports;
use runtime::real::{self, ConnectError};
use serde::Serialize;

use crate::record::cluster_identity::{PATIENCE, ask, from_runs};
use crate::record::run_record::RunRecord;
use crate::record::superseded::ChangingRun;
use crate::{Context, Error, Notice, one_line, shell_word};

/// A run that is open on another machine.
#[derive(Clone, Debug, Serialize)]
pub struct RemoteRun {
    /// Its ID.
    pub run: String,
    /// Its playbook and parameters.
    pub title: String,
    /// Its user and host.
    pub by: String,
    /// Its state, in the words of `kup runs`.
    pub state: String,
    /// Whether its process still renews the lock.
    pub alive: bool,
    /// Its last sign of life.
    pub last_seen: Timestamp,
    /// How far it is; empty if that is unknown.
    pub progress: String,
    /// The nodes that it has cordoned.
    pub cordoned: Vec<String>,
    /// The options that continue it, if its journal is in Secrets.
    #[serde(skip)]
    pub journal_options: String,
    /// The commands that work on this machine.
    pub next: Vec<String>,
}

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

/// Returns the open runs of a cluster whose current copy is not on this machine.
pub(crate) async fn open(cx: &Context, ports: &Ports) -> Result<Vec<RemoteRun>, String> {
    let notes = read(ports).await?;
    let view = LockView::read(ports).await.map_err(|error| error.to_string())?;
    let is_finished = |note: &ChangingRun| {
        let mut later = notes.iter().filter(|later| later.time > note.time);
        later.any(|later| later.request() == note.request() || later.reached.is_some())
    };
    let mut runs =
        Vec::from_iter(notes.iter().filter(|note| note.is_open && !is_finished(note)).map(|note| &note.run));
    // A run that has changed nothing has no note. It matters while it holds the lock, and until the next run starts.
    let last = view.owners.iter().max_by_key(|(_, owner)| owner.time);
    let has_no_note = |run: &&String| notes.iter().all(|note| note.run != **run);
    runs.extend(last.filter(|(_, owner)| owner.is_open).map(|(run, _)| run).filter(has_no_note));
    let holder = view.holder.as_ref().filter(|holder| holder.is_alive);
    runs.extend(holder.map(|holder| &holder.run).filter(|run| !runs.contains(run)));

    let is_here = |run: &&String| {
        let folder = cx.store().ok().filter(|store| store.has_begun(run)).and_then(|store| store.get(run));
        let local = folder.and_then(|folder| RunRecord::load(cx, folder).ok());
        local.is_some_and(|saved| view.owners.get(*run).is_none_or(|owner| saved.is_current(owner)))
    };
    let remote = runs.into_iter().filter(|run| !is_here(run));
    Ok(remote.map(|run| RemoteRun::of(cx, run, notes.iter().find(|note| note.run == *run), &view)).collect())
}

impl RemoteRun {
    fn of(cx: &Context, run: &str, note: Option<&ChangingRun>, view: &LockView) -> RemoteRun {
        // kup 0.10.0 recorded no owner.
        let owner = view.owners.get(run).cloned().unwrap_or_else(|| {
            let ChangingRun { title, by, time, .. } = note.cloned().unwrap_or_default();
            let time = Timestamp::from_millisecond(time.cast_signed()).unwrap_or_default();
            RunOwner { title, by, time, state: "open".to_string(), ..RunOwner::default() }
        });
        let holder = view.holder.as_ref().filter(|holder| holder.run == run);
        let alive = holder.is_some_and(|holder| holder.is_alive);
        let state = if alive {
            "running"
        } else if owner.state == "running" {
            "interrupted"
        } else {
            &owner.state
        };

        let mut next = Vec::new();
        if !alive {
            next.extend(owner.command.iter().map(|command| cx.global.complete(command)));
            next.push(
                cx.global.complete(&format!("kup abort {} --why 'its machine is gone'", shell_word(run))),
            );
        }
        RemoteRun {
            run: run.to_string(),
            state: state.to_string(),
            alive,
            last_seen: holder.map_or(owner.time, |holder| holder.renewed.max(owner.time)),
            next: next.iter().map(|command| one_line(command)).collect(),
            title: owner.title,
            by: owner.by,
            journal_options: owner.journal_options,
            progress: owner.progress,
            cordoned: owner.cordoned,
        }
    }

    /// Describes the run in one line.
    pub(crate) fn line(&self) -> String {
        let RemoteRun { run, title, by, state, .. } = self;
        one_line(&format!("run {run} ({title}) by {by} is still open on another machine ({state})"))
    }
}

/// Returns the remote runs of the selected cluster, or why they are unknown.
pub fn of_selected_cluster(cx: &Context) -> Result<Vec<RemoteRun>, String> {
    let connection = cx.global.connection();
    let is_missing = matches!(real::endpoint_of(&connection), Err(ConnectError::Missing(_)));
    if is_missing && connection.kubeconfig.is_none() {
        return Ok(Vec::new());
    }
    ask(&connection, PATIENCE, async |ports| open(cx, &ports).await)
}

/// Returns the error for a machine without runs. It advises a new run only if the cluster has no open one.
pub fn no_local_runs(cx: &Context) -> Error {
    let error = Error { hints: hints(cx), ..Error::usage("no runs on this machine") };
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
    let advise =
        |remote: &RemoteRun| format!("{}; see `{}`", remote.line(), cx.global.complete("kup status"));
    match of_selected_cluster(cx) {
        Ok(runs) => runs.iter().map(advise).collect(),
        Err(why) => vec![unknown(&why)],
    }
}

pub(crate) fn unknown(why: &str) -> String {
    format!("cannot check the cluster for open runs: {}", one_line(why))
}

/// Adds the open runs of the selected cluster to the error for a run that this machine lacks.
pub(super) fn explain_missing(cx: &Context, run: &str, mut error: Error) -> Error {
    let found = of_selected_cluster(cx).unwrap_or_default().into_iter().find(|remote| remote.run == run);
    if let Some(remote) = found {
        error.hints = vec![remote.line()];
        error
            .hints
            .extend(remote.next.iter().map(|command| format!("without a copy of the run, use `{command}`")));
    }
    error
}
