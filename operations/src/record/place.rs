//! Finds a run by the name that a user gives, and says where it is kept and whether a process works on it.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use engine::event::Outcome;
use runtime::journal::{JournalError, RunDir, Store};

use crate::options::sim::has_simulation;
use crate::record::in_secrets::{self, Elsewhere, Owner};
use crate::record::run_record::RunRecord;
use crate::record::{key, open_runs};
use crate::{Context, Error, Notice, Result, one_line, shell_word};

/// Where a run is kept.
#[derive(Clone)]
pub enum Place {
    /// In its folder.
    Here,
    /// In Secrets, which this process has not read. The folder is a copy that may be old.
    Copy {
        /// The key of the run.
        key: String,
        /// The namespace of its Secrets.
        namespace: String,
    },
    /// In Secrets, and this process works on it. The folder is a copy.
    Owned(Arc<Owner>),
    /// In Secrets, and another process works on it. The folder is a copy.
    Elsewhere(Arc<Elsewhere>),
}

impl RunRecord {
    /// Opens a run by its key, its ID or a prefix of the ID. Without one, opens the latest run, unless it is a simulation and
    /// the last real run has not ended. With `--journal`, opens the run with this key or ID of any machine.
    pub fn open(cx: &Context, run: Option<&str>) -> Result<RunRecord> {
        let store = cx.store()?;
        let Some(name) = run else { return RunRecord::open_default(cx, &store) };

        if let Some(folder) = store.get(name) {
            let saved = RunRecord::load(cx, folder)?;
            // Another machine may have continued the run since.
            if let Place::Copy { key, .. } = &saved.place
                && cx.global.journal.is_some()
                && !key::has_process(&saved.folder)
            {
                return Ok(key::open(cx, key)?.filter(|newest| newest.id() == name).unwrap_or(saved));
            }
            return Ok(saved);
        }

        match (key::open(cx, name)?, &cx.global.journal) {
            (Some(saved), _) => Ok(saved),
            (None, Some(namespace)) => in_secrets::open_id(cx, namespace, name),
            (None, None) => RunRecord::load(cx, store.open(run)?),
        }
    }

    /// Opens the latest run. If it is a simulation, opens the last real run instead, unless that one has ended.
    fn open_default(cx: &Context, store: &Store) -> Result<RunRecord> {
        let last = RunRecord::open_last(cx, store)?;
        let Some(real) = last.real_run_before(cx, store)? else { return Ok(last) };

        if real.has_ended() {
            let real_id = one_line(real.id());
            cx.report(Notice::LastRunIsSimulated {
                real_run: &real_id,
                cluster: &real.cluster().to_string(),
            });
            return Ok(last);
        }
        cx.report(Notice::SimulatedRunIgnored { run: &one_line(last.id()) });
        Ok(real)
    }

    /// Opens the last run. A newer one with an empty or damaged journal is named, because the user may mean that one.
    fn open_last(cx: &Context, store: &Store) -> Result<RunRecord> {
        if cx.global.journal.is_some() {
            return Err(Error::usage("`--journal` requires a run name").hint("pass the run's key"));
        }
        match (store.open(None), store.last_without_header()?) {
            (Err(JournalError::NoRuns), Some(damaged)) => RunRecord::load(cx, damaged),
            (Ok(last), Some(damaged)) => {
                cx.report(Notice::DamagedRunIgnored { run: &one_line(damaged.run()) });
                RunRecord::load(cx, last)
            }
            (last, _) => RunRecord::load(cx, last?),
        }
    }

    /// Returns whether a command without an ID would change this run.
    pub(crate) fn is_last(&self, cx: &Context) -> bool {
        let Ok(store) = cx.store() else { return false };
        if cx.global.journal.is_some() || !store.open(None).is_ok_and(|last| last.run() == self.id()) {
            return false;
        }
        self.real_run_before(cx, &store).is_ok_and(|real| real.is_none_or(|real| real.has_ended()))
    }

    /// Returns the last real run, if this one is simulated.
    fn real_run_before(&self, cx: &Context, store: &Store) -> Result<Option<RunRecord>> {
        if !self.is_simulated() {
            return Ok(None);
        }
        let folders = store.begun()?.into_iter().rev().filter_map(|run| store.get(&run));
        for folder in folders.filter(|folder| !has_simulation(folder)) {
            match RunRecord::load(cx, folder) {
                Ok(saved) if saved.is_simulated() => {}
                Ok(saved) => return Ok(Some(saved)),
                Err(error) => cx.report(Notice::UnreadableRunIgnored(&error)),
            }
        }
        Ok(None)
    }

    /// Opens a run for a command that changes it. Without an ID, the user can mean the last simulation or a real run that has not
    /// ended, so this fails. `command` returns the command for an ID.
    pub(crate) fn open_to_change(
        cx: &Context,
        run: Option<&str>,
        command: impl Fn(&str) -> String,
    ) -> Result<RunRecord> {
        if run.is_some() {
            return RunRecord::open(cx, run);
        }
        let store = cx.store()?;
        let last = RunRecord::open_last(cx, &store)?;
        let Some(real) = last.real_run_before(cx, &store)?.filter(|real| !real.has_ended()) else {
            return Ok(last);
        };
        let hint = |saved: &RunRecord| {
            format!("for {}: `{}`", saved.cluster(), saved.options.complete(&command(saved.id())))
        };
        let message = format!(
            "the latest run is simulated, but the real run {} is unfinished; specify a run ID",
            real.id()
        );
        Err(Error::usage(message).hint(hint(&real)).hint(hint(&last)))
    }

    /// Opens a run to continue or change it. Without an ID, opens only the last one, as `kup status` does: an earlier one may wait
    /// for a person, or the user may have forgotten it. To name the command for it, this needs the words of the command before
    /// the ID, and its options.
    pub fn open_unfinished(
        cx: &Context,
        run: Option<&str>,
        words: &str,
        options: &[(&str, &str)],
    ) -> Result<RunRecord> {
        let options = options.iter().filter(|(_, value)| !value.is_empty());
        let options: String =
            options.map(|(option, value)| format!(" {option} {}", shell_word(value))).collect();
        let command = |run: &str| format!("kup {words} {run}{options}");
        let last = RunRecord::open_to_change(cx, run, command)?;

        if run.is_some() || !last.has_ended() {
            return Ok(last);
        }

        // The last run has ended. Name an earlier one that has not.
        let name = last.id();
        for run in cx.store()?.begun()?.iter().rev().filter(|run| *run != name) {
            // An unreadable run is an error and is not skipped, because it may be the run that the user means.
            let earlier = RunRecord::open(cx, Some(run))?;
            if open_runs::is_open(cx, &earlier) {
                let command = earlier.options.complete(&command(run));
                return Err(Error::usage(format!("the latest run has already finished: {name}"))
                    .hint(format!("for an earlier run, pass its ID: `{command}`")));
            }
        }

        // The command reports why it refuses this run.
        if last.is_aborted() {
            return Ok(last);
        }
        Err(Error::usage("there is no run to continue")
            .hint(format!("the latest run has finished; see `kup status {name}`")))
    }

    /// Opens a run to roll it back. Without an ID, opens the last one, as `kup status` does. An earlier one always needs its ID,
    /// because it may be an upgrade that works.
    pub fn open_for_rollback(cx: &Context, run: Option<&str>) -> Result<RunRecord> {
        let saved = RunRecord::open_to_change(cx, run, |run| format!("kup rollback {run}"))?;
        let scheduler = saved.scheduler();
        let has_nothing = match saved.outcome() {
            _ if run.is_some() => false,
            Some(Outcome::Compensated) => true,
            // If there is an earlier run, the user may mean that one.
            Some(Outcome::Done) => {
                cx.store()?.begun()?.len() > 1
                    && scheduler.point_of_no_return().is_none()
                    && !saved.plan().ids().any(|id| scheduler.can_undo(id))
            }
            // `kup status` proposes to roll back such a run. The rollback ends it, even if no step has to be undone.
            Some(Outcome::Failed | Outcome::Paused) | None => false,
        };
        if has_nothing {
            let last = saved.id();
            let runs = cx.global.complete("kup runs");
            return Err(Error::usage(format!("the latest run has nothing to roll back: {last}"))
                .hint(format!("to roll back an earlier run, pass its ID; list runs with `{runs}`")));
        }
        Ok(saved)
    }

    /// Returns whether only another process can continue the run or change it, so that this one has to ask it.
    pub fn has_other_process(&self) -> bool {
        matches!(self.place, Place::Elsewhere(_)) || self.is_alive()
    }

    /// Fails if the run belongs to another machine, for commands that only work on its own one.
    pub fn must_be_here(&self, verb: &str) -> Result<()> {
        match &self.place {
            Place::Elsewhere(_) => Err(Error::usage(format!("`kup {verb}` does not work with `--journal`"))
                .hint("check the run with `kup status`; `kup run --key` continues it on this machine")),
            Place::Here | Place::Copy { .. } | Place::Owned(_) => Ok(()),
        }
    }

    /// Returns whether a process is executing the run, or keeps it while it is paused. An executing process holds the lock of
    /// the journal. One that stays holds the lock of the key.
    pub fn is_alive(&self) -> bool {
        if let Place::Elsewhere(elsewhere) = &self.place {
            return elsewhere.is_alive;
        }
        is_locked(&self.folder.journal()) || key::has_process(&self.folder)
    }
}

/// Returns whether another process has locked a file.
pub(super) fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns the folder that contains all runs and the cluster locks.
pub fn store_of(folder: &RunDir) -> Option<&Path> {
    folder.path().parent()?.parent()
}
