//! The logs of a run. Unlike the journal, they decide nothing: they are not synced, and no error of theirs stops a run.
//!
//! ```text
//! ROOT/runs/RUN/logs/      0700
//!     commands.jsonl       0600  each changing or failed command with its output, for `kup logs`
//!     debug.log            0600  the output of `tracing`, for bug reports
//! ```

mod commands;
pub mod debug;
mod entry;
mod explanation;
mod file;
mod reader;

pub use commands::on_failure;
pub(crate) use commands::{CommandLog, LogOrigin};
pub use entry::{EntryKind, LogEntry};
pub use explanation::{FindLogs, NodeLog};
pub use file::LogFile;
pub(crate) use file::{files_in, is_log};
pub use reader::LogReader;

/// The name of the directory, inside that of the run.
pub const DIRECTORY: &str = "logs";

/// The file name of the command log.
pub const COMMANDS: &str = "commands.jsonl";

/// The file name of the debug log.
pub const DEBUG: &str = "debug.log";
