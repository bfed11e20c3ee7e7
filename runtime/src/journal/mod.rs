//! The journal: all events of a run, each on disk before its effect starts. Each run has a directory and each
//! event has a line. The files can be read with `less`, `jq` and `sha256sum`.
//!
//! ```text
//! ROOT/runs/20261121-120305-4f2a/     0700
//!     plan.json                       0600  the plan and the inventory, so that any kup can continue the run
//!     journal.jsonl                   0600  the header, then the events; each line has a hash over the ones before
//!     logs/                           0700  see [`crate::logs`]
//! ```
//!
//! A run can be packed into one file ([`RunDir::pack`]), so that another host can take it over. It can also be in Secrets of
//! a cluster ([`RunSecrets`]). The directory is then only a copy.
//!
//! Invariant: an event is appended and synced before its effect starts, and a failed write is never retried.
//! After a failed write or sync, the content of the disk is unknown, so the run ends there.
//!
//! Events, plans and inventories define the format, and kup must open every older run. Give a new field
//! `#[serde(default)]`. For any other change, raise the version and add a conversion to [`crate::migration`].
//! Then run `tests/run.sh released`.

mod format;
mod masked;
mod pack;
mod read;
mod run_secrets;
mod store;
mod stored_plan;
mod write;

use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::hinted_error::HintedError;

pub use engine::keys::PlanKeys;
pub use format::{JournalHeader, VERSION};
pub use pack::read_packed;
pub use read::{IncompleteRecord, JournalRecords};
pub use run_secrets::{RunCopy, RunSecrets, SecretStorage, SecretWriter, SecretsError, WaitReport, run_on};
pub(crate) use store::sync;
pub use store::{RunDir, RunStore, lock_alone, run_id, start_of};
pub use stored_plan::{StoredPlan, StoredPlaybook};
pub use write::{Journal, JournalStorage};

/// An error while writing or reading a journal.
#[derive(Debug, Error)]
#[error("{}", self.hinted())]
pub enum JournalError {
    /// The journal cannot be written. The run ends before the effect that was to be recorded.
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A file or a folder of the store cannot be written, and no run has started.
    NotStarted {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The journal cannot be written to the Secrets of the run.
    #[error(transparent)]
    Secrets(#[from] SecretsError),
    /// An earlier write failed.
    Closed,
    /// The file cannot be read.
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// Another process is writing the journal.
    Busy(String),
    /// The content was changed after it had been written.
    Damaged {
        /// The position in the file, in bytes.
        offset: u64,
        /// The kind of damage.
        reason: String,
    },
    /// A later version of kup wrote the journal.
    Version(u64),
    /// The journal belongs to another plan.
    OtherRun {
        /// The digest in the journal.
        found: String,
        /// The digest of the plan.
        wanted: String,
    },
    /// A line or a file is complete, but its content is invalid.
    Content(String),
    /// There is no run with this id.
    NoRun(String),
    /// There are no runs at all.
    NoRuns,
    /// A prefix matches more than one run.
    Ambiguous {
        /// The prefix that was given.
        prefix: String,
        /// The runs that it matches.
        runs: Vec<String>,
    },
    /// Runs began in the same second, and nothing shows which of them was first.
    NoOrder {
        /// The runs.
        runs: Vec<String>,
    },
}

impl JournalError {
    /// Returns the message with its hints.
    pub fn hinted(&self) -> HintedError {
        HintedError::from(match self {
            Self::Write { path, source } => format!(
                "cannot write `{}`: {source}; all started work is recorded; \
                 free some space or repair the disk, then continue with `kup resume`",
                path.display()
            ),
            Self::NotStarted { path, source } => {
                let hint = "nothing has started; free some space or check the directory permissions, \
                            then run the same command again";
                return HintedError::new(format!("cannot write `{}`: {source}", path.display()), hint);
            }
            Self::Secrets(error) => return error.hinted(),
            Self::Closed => {
                "the journal was closed because a write failed; continue with `kup resume`".into()
            }
            Self::Read { path, source } => format!("cannot read `{}`: {source}", path.display()),
            Self::Busy(run) => format!(
                "run `{run}` is in use by another kup process; wait for it, or check it with `kup status {run}`"
            ),
            Self::Damaged { offset, reason } => format!(
                "the journal is corrupt at byte {offset}: {reason}; do not edit it: restore it from a copy, \
                 or check the nodes and start a new run"
            ),
            Self::Version(found) => format!(
                "the run has format version {found}, which this kup cannot read; use the kup version that wrote it"
            ),
            Self::OtherRun { found, wanted } => format!(
                "the journal belongs to another run: it was written for plan {found}, not {wanted}; \
                 restore `plan.json` and `journal.jsonl` from the same run"
            ),
            Self::Content(why) => why.clone(),
            Self::NoRun(run) => format!("run `{run}` not found; list runs with `kup runs`"),
            Self::NoRuns => "no runs yet; start one with `kup upgrade` or `kup run FILE`".into(),
            Self::Ambiguous { prefix, runs } => {
                format!("`{prefix}` matches several runs: {}; use a longer prefix", runs.join(", "))
            }
            Self::NoOrder { runs } => {
                let message =
                    format!("cannot determine which of these runs is the latest: {}", runs.join(", "));
                return HintedError::new(message, "specify a run ID; list them with `kup runs`");
            }
        })
    }

    fn content(error: impl std::fmt::Display) -> JournalError {
        JournalError::Content(error.to_string())
    }

    fn write(path: &Path) -> impl FnOnce(std::io::Error) -> JournalError {
        move |source| match source.downcast() {
            Ok(error) => JournalError::Secrets(error),
            Err(source) => JournalError::Write { path: path.to_path_buf(), source },
        }
    }

    fn not_started(path: &Path) -> impl FnOnce(std::io::Error) -> JournalError {
        move |source| JournalError::NotStarted { path: path.to_path_buf(), source }
    }

    fn read(path: &Path) -> impl FnOnce(std::io::Error) -> JournalError {
        move |source| JournalError::Read { path: path.to_path_buf(), source }
    }
}

#[cfg(test)]
mod tests;
