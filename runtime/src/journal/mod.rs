//! The journal: all events of a run, each on disk before its effect starts. Each run has a directory and each
//! event has a line. The files can be read with `less`, `jq` and `sha256sum`.
//!
//! ```text
//! ROOT/runs/20261121-120305-4f2a/     0700
//!     plan.json                       0600  the plan and the inventory, so that any kup can continue the run
//!     journal.jsonl                   0600  the header, then the events; each line has a hash over the ones before
//! ```
//!
//! A run can be packed into one file ([`RunDir::pack`]), so that another host can take it over. It can also be in Secrets of
//! a cluster ([`RunSecrets`]). The directory is then only a copy.
//!
//! Invariant: an event is appended and synced before its effect starts, and a failed write is never retried.
//! After a failed write or sync, the content of the disk is unknown, so the run ends there.

mod format;
mod pack;
mod read;
mod run_secrets;
mod store;
mod stored_plan;
mod write;

use std::path::{Path, PathBuf};

use thiserror::Error;

pub use engine::keys::Keys;
pub use format::{Header, VERSION};
pub use pack::read_packed;
pub use read::{IncompleteRecord, Records};
pub use run_secrets::{Report, RunCopy, RunSecrets, SecretStorage, SecretsError, Writer, run_on};
pub(crate) use store::sync;
pub use store::{RunDir, Store, lock_alone, run_id, start_of};
pub use stored_plan::StoredPlan;
pub use write::{Journal, Storage};

/// An error while writing or reading a journal.
#[derive(Debug, Error)]
pub enum JournalError {
    /// The journal cannot be written. The run ends before the effect that was to be recorded.
    #[error(
        "cannot write `{}`: {source}; all started work is recorded; \
         free some space or repair the disk, then continue with `kup resume`",
        path.display()
    )]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// A file or a folder of the store cannot be written, and no run has started.
    #[error(
        "cannot write `{}`: {source}\nhint: nothing has started; free some space or check the rights of the folder, \
         then run the same command again",
        path.display()
    )]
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
    #[error("the journal was closed because a write failed; continue with `kup resume`")]
    Closed,
    /// The file cannot be read.
    #[error("cannot read `{}`: {source}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// Another process is writing the journal.
    #[error("another kup works on run `{0}`; wait for it, or look at it with `kup status {0}`")]
    Busy(String),
    /// The content was changed after it had been written.
    #[error(
        "the journal is damaged at byte {offset}: {reason}; do not edit it: restore it from a copy, \
         or check the nodes and start a new run"
    )]
    Damaged {
        /// The position in the file, in bytes.
        offset: u64,
        /// The kind of damage.
        reason: String,
    },
    /// A later version of kup wrote the journal.
    #[error("the journal has version {0}, this kup reads version {VERSION}; use the kup that wrote it")]
    Version(u64),
    /// The journal belongs to another plan.
    #[error(
        "a journal of another run: it was written for plan {found}, not {wanted}; \
         restore the `plan.json` and the `journal.jsonl` of the same run"
    )]
    OtherRun {
        /// The digest in the journal.
        found: String,
        /// The digest of the plan.
        wanted: String,
    },
    /// A line or a file is complete, but its content is invalid.
    #[error("{0}")]
    Content(String),
    /// There is no run with this id.
    #[error("no run `{0}`; `kup runs` lists them")]
    NoRun(String),
    /// There are no runs at all.
    #[error("no runs yet; start one with `kup run FILE`")]
    NoRuns,
    /// A prefix matches more than one run.
    #[error("`{prefix}` matches several runs: {}; use more of the ID", runs.join(", "))]
    Ambiguous {
        /// The prefix that was given.
        prefix: String,
        /// The runs that it matches.
        runs: Vec<String>,
    },
    /// Runs began in the same second, and nothing shows which of them was first.
    #[error(
        "it is unknown which of these runs began last: {}\nhint: give the ID of the run that you mean; `kup runs` lists \
         them",
        runs.join(", ")
    )]
    NoOrder {
        /// The runs.
        runs: Vec<String>,
    },
}

impl JournalError {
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
