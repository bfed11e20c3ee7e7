//! `k3s` and `rke2`.

use super::kubectl;
use crate::cli::{ToolResult, exit, failure, success, unsupported};
use crate::node::process::Process;
use crate::node::rancher;

/// Runs one of the binaries.
pub(super) async fn binary(process: &Process, name: &str, version: &str, args: &[&str]) -> ToolResult {
    match args {
        ["--version" | "-v"] => {
            Ok(success(format!("{name} version {version} (148243c4)\ngo version go1.24.5\n")))
        }
        ["etcd-snapshot", "save", "--name", base] => save(process, base).await,
        ["kubectl", rest @ ..] => kubectl::ready(process, rest).await,
        _ => Err(unsupported(name, args)),
    }
}

async fn save(process: &Process, base: &str) -> ToolResult {
    let log =
        |level: &str, text: &str| format!("time=\"2026-01-01T00:00:00Z\" level={level} msg=\"{text}\"\n");
    if process.on(|n| !n.etcd || !n.control_plane) || process.world(|w| w.shape.sqlite) {
        return Err(failure(1, log("fatal", "etcd datastore disabled")));
    }
    process.busy(900, 3000).await?;
    let file = process.world(|w| rancher::save(w, &process.node, base));
    let file = file.ok_or_else(|| failure(1, log("fatal", "context deadline exceeded")))?;
    Ok(exit(0, "", log("info", &format!("Snapshot {file} saved."))))
}

/// Runs kup's script that copies SQLite with its write-ahead log.
pub(super) async fn copy_sqlite(process: &Process, database: &str, copy: &str) -> ToolResult {
    if !process.on(|n| n.files.exists(database)) {
        return Err(failure(1, format!("stat: cannot statx '{database}': No such file or directory\n")));
    }
    process.busy(200, 900).await?;
    process.on(|n| {
        n.files.write(copy, "SQLite format 3\n", 0o600);
        n.files.write(&format!("{copy}-wal"), "", 0o600);
    });
    process.world(|w| w.has_own_snapshot = true);
    Ok(success(""))
}
