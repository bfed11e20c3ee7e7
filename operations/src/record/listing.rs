//! What commands need to know about the many runs that they do not act on. A replay of each journal would be slow, so a run
//! caches these facts in a file. Any change to its plan, its journal or kup's version makes that file outdated.

use std::io;

use dsl::value::Version;
use engine::event::Outcome;
use engine::excluded_nodes::NodeExceptions;
use runtime::failed_read::OrLog;
use runtime::journal::RunDir;
use serde::{Deserialize, Serialize};

use crate::record::cluster_name::ClusterName;
use crate::record::run_location::has_local_process;
use crate::record::run_record::{Closed, RunRecord};
use crate::record::superseded::{ChangingRun, RunOrigin, adoptions, finisher};
use crate::{Context, Result};

const FILE: &str = "listing.json";

/// The main facts of a run.
#[derive(Serialize, Deserialize)]
pub struct RunListing {
    /// The revision of the files from which the facts come.
    source: String,
    /// How the run has stopped, or `None` if it is active or was interrupted.
    pub outcome: Option<Outcome>,
    /// The nodes that it has left out or lost.
    pub exceptions: NodeExceptions,
    /// The title of its playbook.
    pub title: String,
    /// Its playbook, with its target and its nodes.
    pub description: String,
    /// The name of its cluster.
    pub cluster: ClusterName,
    /// Who started it.
    pub user: String,
    /// When it started.
    pub started: String,
    /// The version of the cluster before it.
    pub from: Option<Version>,
    target: Option<Version>,
    pub(super) origin: RunOrigin,
    pub(super) changes: Option<ChangingRun>,
    /// The runs whose changes it has adopted.
    pub(super) adopted_from: Vec<String>,
    /// The time of its last event, in milliseconds since the Unix epoch.
    pub(super) last_event: u64,
}

impl RunListing {
    /// Reads the cached facts of a run, or renews them.
    pub(crate) fn read(cx: &Context, folder: &RunDir) -> Result<RunListing> {
        // This comes before the journal is read, so that a concurrent write makes the result outdated.
        let source = source_of(folder);
        if let Ok(cached) = folder.read_json::<RunListing>(FILE)
            && source.as_ref().is_ok_and(|source| *source == cached.source)
        {
            return Ok(cached);
        }
        Ok(RunListing::cache(&RunRecord::load(cx, folder.clone())?, source.unwrap_or_default()))
    }

    /// Caches the facts of a run whose journal this process has locked, and whose record has all events.
    pub(crate) fn save(saved: &RunRecord) {
        RunListing::cache(saved, source_of(&saved.folder).unwrap_or_default());
    }

    fn cache(saved: &RunRecord, source: String) -> RunListing {
        let listing = RunListing { source, ..RunListing::of(saved) };
        saved.folder.write_json(FILE, &listing).or_log();
        listing
    }

    fn of(saved: &RunRecord) -> RunListing {
        RunListing {
            source: String::new(),
            outcome: saved.outcome(),
            exceptions: saved.exceptions(),
            title: saved.plan().title.clone(),
            description: saved.description(),
            cluster: saved.cluster(),
            user: saved.recorded.header.user.clone(),
            started: saved.recorded.header.started.clone(),
            from: saved.stored.inventory.version.clone(),
            target: saved.target().cloned(),
            origin: RunOrigin::of(saved),
            changes: ChangingRun::so_far(saved),
            adopted_from: adoptions(saved).into_keys().collect(),
            last_event: saved.recorded.times.last().copied().unwrap_or_default(),
        }
    }

    /// Returns whether the run is done or was rolled back.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.outcome, Some(Outcome::Done | Outcome::Compensated))
    }
}

fn source_of(folder: &RunDir) -> io::Result<String> {
    Ok(format!("{} {} {}", env!("CARGO_PKG_VERSION"), folder.run(), folder.revision()?))
}

/// A run in `kup runs`.
pub struct ListedRun {
    /// Its facts.
    pub listing: RunListing,
    /// Whether a process works on it, although it is not over.
    pub is_alive: bool,
    /// Whether it has nothing left to do, although it is not over: another copy or a later run has done its work.
    pub is_closed: bool,
}

/// Describes some runs, which are in the order of their starts.
pub fn list(cx: &Context, folders: &[RunDir]) -> Vec<Result<ListedRun>> {
    let mut all: Vec<Result<ListedRun>> = folders.iter().map(|folder| read_newest(cx, folder)).collect();

    for (place, folder) in folders.iter().enumerate() {
        let Ok(ListedRun { listing, is_alive: false, .. }) = &all[place] else { continue };
        if listing.is_over() {
            continue;
        }

        // Real runs can overlap, so an earlier one can have later changes.
        let first = if listing.cluster.simulated { place } else { 0 };
        let Closed { continued_by, finished_by } = Closed::read(folder);
        let others = all[first..].iter().flatten().map(|other| &other.listing);
        let later = listing.origin.later_changes(finished_by.as_slice(), others);
        let is_closed = continued_by.is_some() || finisher(&later, listing.target.as_ref()).is_some();
        if let Ok(run) = &mut all[place] {
            run.is_closed = is_closed;
        }
    }
    all
}

fn read_newest(cx: &Context, folder: &RunDir) -> Result<ListedRun> {
    // Another machine may have continued the run in its Secrets.
    let (listing, is_alive) = if cx.global.journal.is_some() {
        let saved = RunRecord::open(cx, Some(folder.run()))?;
        (RunListing::of(&saved), saved.is_alive())
    } else {
        let listing = RunListing::read(cx, folder)?;
        let is_alive = !listing.is_over() && has_local_process(folder);
        (listing, is_alive)
    };
    Ok(ListedRun { listing, is_alive, is_closed: false })
}
