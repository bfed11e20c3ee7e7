//! The debug log of the run that this process executes. A process has one subscriber of `tracing`, so this is global.

use std::path::Path;
use std::sync::OnceLock;

use super::{DEBUG, LogFile};
use crate::secret::without_secrets;

static FILE: OnceLock<LogFile> = OnceLock::new();

/// Starts the debug log in the directory of a run. A process executes only one run.
pub fn open(run: &Path) {
    FILE.get_or_init(|| LogFile::new(run, DEBUG));

    // After `--set`, the masker would leave a short password as it is.
    let command: Vec<String> =
        std::env::args_os().map(|word| without_secrets(&word.to_string_lossy())).collect();
    let version = env!("CARGO_PKG_VERSION");
    let (os, arch) = (std::env::consts::OS, std::env::consts::ARCH);
    tracing::info!(%version, %os, %arch, pid = std::process::id(), "{}", command.join(" "));
}

/// Returns whether this process has a debug log.
pub fn is_open() -> bool {
    FILE.get().is_some()
}

/// Appends one complete message.
pub fn append(message: &str) {
    if let Some(file) = FILE.get() {
        file.append(&without_secrets(message));
    }
}

/// Returns why the debug log is incomplete, if it is.
pub fn problem() -> Option<String> {
    FILE.get()?.problem()
}
