//! Finds a run by the name that a user gives, and says where it is kept and whether a process works on it.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;

use runtime::journal::{RunDir, start_of};

use crate::record::in_secrets::{self, RunElsewhere, RunOwnership};
use crate::record::run_record::RunRecord;
use crate::record::{key, remote_runs};
use crate::{Context, Error, Result};

/// Where a run is kept.
#[derive(Clone)]
pub enum RunLocation {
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
    Owned(Arc<RunOwnership>),
    /// In Secrets, and another process works on it. The folder is a copy.
    Elsewhere(Arc<RunElsewhere>),
}

impl RunRecord {
    /// Opens a run by its key, its ID or a prefix of the ID. Without one, opens the default run, see `selection.rs`.
    /// With `--journal`, opens the run with this key or ID of any machine.
    pub fn open(cx: &Context, run: Option<&str>) -> Result<RunRecord> {
        let store = cx.store()?;
        let Some(name) = run else { return RunRecord::open_default(cx) };

        if let Some(folder) = store.get(name) {
            let saved = RunRecord::load(cx, folder)?;
            // Another machine may have continued the run since.
            if let RunLocation::Copy { key, .. } = &saved.place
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
            (None, None) => match store.open(run) {
                Ok(folder) => RunRecord::load(cx, folder),
                Err(error) if start_of(name).is_some() => {
                    Err(remote_runs::explain_missing(cx, name, error.into()))
                }
                Err(error) => Err(error.into()),
            },
        }
    }

    /// Returns whether only another process can continue the run or change it, so that this one has to ask it.
    pub fn has_other_process(&self) -> bool {
        matches!(self.place, RunLocation::Elsewhere(_)) || self.is_alive()
    }

    /// Fails if the run belongs to another machine, for commands that only work on its own one.
    pub fn must_be_here(&self, verb: &str) -> Result<()> {
        match &self.place {
            RunLocation::Elsewhere(_) => {
                Err(Error::usage(format!("`kup {verb}` does not work with `--journal`"))
                    .hint("check the run with `kup status`; `kup run --key` continues it on this machine"))
            }
            RunLocation::Here | RunLocation::Copy { .. } | RunLocation::Owned(_) => Ok(()),
        }
    }

    /// Returns whether a process is executing the run, or keeps it while it is paused. An executing process holds the lock of
    /// the journal. One that stays holds the lock of the key.
    pub fn is_alive(&self) -> bool {
        if let RunLocation::Elsewhere(elsewhere) = &self.place {
            return elsewhere.is_alive;
        }
        has_local_process(&self.folder)
    }
}

/// Returns whether a process on this machine works on a run.
pub(crate) fn has_local_process(folder: &RunDir) -> bool {
    is_locked(&folder.journal()) || key::has_process(folder)
}

/// Returns whether another process has locked a file.
pub(super) fn is_locked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Returns the folder that contains all runs and the cluster locks.
pub fn store_of(folder: &RunDir) -> Option<&Path> {
    folder.path().parent()?.parent()
}
