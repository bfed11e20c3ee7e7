//! The private directory in which a run keeps files on a host, and its retention.
//!
//! ```text
//! original/STEP/PATH   a file before the step changed it; expires
//! undone/STEP-N/PATH   a file that an undo removed or replaced; never expires, because it may be the only copy of a key
//! ```

use std::time::Duration;

use engine::problem::Failure;
use jiff::Timestamp;
use runtime::action::Context;
use runtime::journal::start_of;
use runtime::port::Command;

use crate::commands::{file, host_notes, pending_changes};
use crate::host::{FOLDER, Host};
use crate::leftovers::on_host;
use crate::verb::{Result, timestamp};

const BACKUPS: &str = "/var/lib/kup/backups";

/// The originals of this many runs stay on a node, however old they are.
const KEPT_RUNS: usize = 10;

/// No original expires before this age.
const KEPT_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// Returns the directory of a run.
pub(super) fn path(cx: &Context, host: &Host) -> String {
    if host.is_local() {
        return host_notes::path(host, &format!("{}.backups", cx.run_id));
    }
    format!("{BACKUPS}/{}", cx.run_id)
}

/// Returns where a file is kept below a directory.
pub(super) fn place(directory: &str, path: &str) -> String {
    let names: Vec<&str> = path.split('/').map(|name| if name == ".." { "_.._" } else { name }).collect();
    format!("{directory}{}", names.join("/"))
}

/// Creates the directory of a run, and the parent directories of some files in it.
pub(super) async fn create(cx: &Context, host: &Host, files: &[String]) -> Result<()> {
    let directory = path(cx, host);
    let mut mkdir = vec!["mkdir", "-p", "-m", "0700"];
    if host.is_local() {
        file::change(host, &["mkdir", "-p", "-m", "0700", &directory]).await?;
        expect_private(host, &directory).await?;
    } else {
        // `-m` does not apply to the parents that `-p` creates.
        mkdir.extend([FOLDER, BACKUPS]);
    }

    mkdir.push(&directory);
    mkdir.extend(files.iter().filter_map(|file| Some(file.rsplit_once('/')?.0)));
    mkdir.dedup();
    file::change(host, &mkdir).await
}

/// Any local user could have created the directory first.
async fn expect_private(host: &Host, directory: &str) -> Result<()> {
    let user = host.ask(Command::read(["id", "-u"])).await?;
    let found = host.ask(Command::read(["stat", "-c", "%u %a", directory])).await?;
    if found.trim().split_once(' ').is_some_and(|(owner, mode)| owner == user.trim() && mode.ends_with("700"))
    {
        return Ok(());
    }
    Err(Failure::last(format!("cannot keep backups in {directory}, because other users can access it"))
        .with_hint("make it a directory that you own, with mode 700"))
}

/// Removes expired originals before a run's first backup on a node. The operating system cleans up the local ones.
pub(super) async fn prune(cx: &Context, host: &Host) -> Result<()> {
    // A simulated run has no start time in its ID.
    if host.is_local() || start_of(&cx.run_id).is_none() {
        return Ok(());
    }
    let [runs, notes] = on_host::list(host, [BACKUPS, FOLDER]).await?;
    if runs.contains(&cx.run_id) {
        return Ok(());
    }

    let mut expired = expired(runs, timestamp(cx.ports.clock.wall().saturating_sub(KEPT_TIME)));
    for name in notes {
        if !expired.is_empty() && name.starts_with(pending_changes::PREFIX) {
            let record = host.read(&format!("{FOLDER}/{name}")).await?.unwrap_or_default();
            expired.retain(|run| !record.contains(run.as_str()));
        }
    }
    if expired.is_empty() {
        return Ok(());
    }

    let mut remove = vec!["rm".to_string(), "-rf".to_string()];
    remove.extend(expired.iter().map(|run| format!("{BACKUPS}/{run}/original")));
    host.ask(Command::change(remove)).await?;

    // This fails for the directories with undone files, which stay.
    let mut rmdir = vec!["rmdir".to_string()];
    rmdir.extend(expired.iter().map(|run| format!("{BACKUPS}/{run}")));
    host.run(Command::change(rmdir)).await.map(drop)
}

/// Returns the runs that started before `limit`, except the latest ones.
fn expired(mut runs: Vec<String>, limit: Timestamp) -> Vec<String> {
    runs.retain(|run| start_of(run).is_some());
    runs.sort();
    runs.truncate(runs.len().saturating_sub(KEPT_RUNS));
    runs.retain(|run| start_of(run).is_some_and(|start| start < limit));
    runs
}
