//! The lock on this host: a locked file that names its owner. The operating system releases the lock when the
//! process ends, for whatever reason.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{LockError, LockOwner, lease};
use crate::journal::lock_alone;

/// The run that holds the lock of a cluster on this host. This is the content of the lock file.
#[derive(Serialize, Deserialize)]
pub struct LockHolder {
    pid: u32,
    host: String,
    user: String,
    /// The id of the run.
    pub run: String,
    /// The time when the run took the lock, as RFC 3339.
    pub since: String,
}

/// Returns the run that holds the lock of a cluster on this host, or `None` if the lock is free.
pub fn holder(root: &Path, cluster: &str) -> Option<LockHolder> {
    let mut file = File::open(path(root, cluster)).ok()?;
    if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    read_holder(&mut file)
}

/// Returns the owner with which a run took the lock on this host, if it was the last to do so and its process has exited.
pub(super) fn exited_owner(root: &Path, cluster: &str, run: &str) -> Option<LockOwner> {
    let mut file = File::open(path(root, cluster)).ok()?;
    file.try_lock_shared().ok()?;
    let last = read_holder(&mut file).filter(|last| last.run == run)?;
    Some(LockOwner { host: last.host, user: last.user })
}

fn read_holder(file: &mut File) -> Option<LockHolder> {
    serde_json::from_str(&io::read_to_string(file).ok()?).ok()
}

fn path(root: &Path, cluster: &str) -> PathBuf {
    let plain = |c: char| if c.is_ascii_alphanumeric() || c == '-' { c } else { '_' };
    let name: String = if cluster.is_empty() { "hosts" } else { cluster }.chars().map(plain).collect();
    root.join("locks").join(format!("{name}.lock"))
}

/// Locks the file of a cluster. The lock is released when the file is closed. Also returns the run that held the lock
/// before.
pub(super) fn acquire(
    root: &Path,
    cluster: &str,
    run: &str,
    who: &LockOwner,
    wall: Duration,
) -> Result<(File, Option<String>), LockError> {
    let path = path(root, cluster);
    let failed = |source: io::Error| LockError::File { path: path.display().to_string(), source };
    DirBuilder::new().recursive(true).mode(0o700).create(root.join("locks")).map_err(failed)?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false).mode(0o600);
    let mut file = options.open(&path).map_err(failed)?;
    let locked = lock_alone(&file);
    let last = read_holder(&mut file);
    match locked {
        Ok(()) => {}
        Err(TryLockError::Error(source)) => return Err(failed(source)),
        Err(TryLockError::WouldBlock) => {
            // The owner may not have written its name yet.
            let (holder, since) =
                last.map_or(("another kup process".to_string(), "just now".to_string()), |last| {
                    (format!("{}@{} ({}), process {}", last.run, last.host, last.user, last.pid), last.since)
                });
            return Err(LockError::Held { holder, since, expires_in: None });
        }
    }
    let holder = LockHolder {
        pid: std::process::id(),
        host: who.host.clone(),
        user: who.user.clone(),
        run: run.to_string(),
        since: lease::stamp(Duration::from_secs(wall.as_secs())).replace(".000000", ""),
    };
    let text = serde_json::to_string(&holder).unwrap_or_default() + "\n";
    file.set_len(0).and_then(|()| file.write_all_at(text.as_bytes(), 0)).map_err(failed)?;
    // The previous owner matters only if there is also a lease.
    if !cluster.is_empty() {
        file.sync_all().map_err(failed)?;
    }
    Ok((file, last.map(|last| last.run)))
}
