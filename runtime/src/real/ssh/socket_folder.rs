//! The private folder with the control sockets and the logs of ssh. Each process has its own.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::process::{Pid, geteuid, test_kill_process};

/// The maximum length of the path of the directory with the control sockets. ssh appends up to 46 bytes, and
/// the path of a socket may have 104.
const MAX_SOCKET_DIR: usize = 56;

/// A folder that is deleted when this value is dropped.
pub(super) struct TemporaryDir(pub(super) PathBuf);

/// A folder `kup-PID-N`. It is deleted before its lock is released.
pub(super) struct SocketFolder {
    dir: TemporaryDir,
    /// The lock shows that the folder is in use, also to a process in another container, which does not see this one.
    _lock: Option<File>,
}

impl SocketFolder {
    /// Creates the folder, and removes those of killed processes. `TMPDIR` is not suitable, because on macOS its path is
    /// too long for sockets.
    pub(super) fn create(below: &Path) -> io::Result<SocketFolder> {
        remove_abandoned(below);
        let mut n = 0;
        loop {
            let path = below.join(format!("kup-{}-{n}", std::process::id()));
            // ssh would expand `%` in the path of a socket.
            let is_expanded = path.to_string_lossy().contains('%');
            if is_expanded || !path.is_absolute() || path.as_os_str().len() > MAX_SOCKET_DIR {
                return Err(io::ErrorKind::InvalidFilename.into());
            }
            match DirBuilder::new().mode(0o700).create(&path) {
                // Never use an existing directory for control sockets, because it may belong to another user.
                Err(e) if e.kind() == io::ErrorKind::AlreadyExists && n < 1000 => n += 1,
                made => return made.map(|()| SocketFolder { _lock: lock(&path), dir: TemporaryDir(path) }),
            }
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.dir.0
    }
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        // An ssh process that was cancelled while connecting may have left files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn lock(folder: &Path) -> Option<File> {
    File::open(folder).ok().filter(|folder| folder.try_lock().is_ok())
}

/// Removes the folders of this user whose process has ended. An error does no harm.
fn remove_abandoned(below: &Path) {
    for entry in entries(below) {
        let Some(pid) = entry.file_name().to_str().and_then(process_of) else { continue };
        let is_private = |about: fs::Metadata| {
            about.is_dir() && about.uid() == geteuid().as_raw() && about.mode() & 0o777 == 0o700
        };
        if test_kill_process(pid) == Err(rustix::io::Errno::SRCH)
            && entry.metadata().is_ok_and(is_private)
            && has_only_connections(&entry.path())
            && lock(&entry.path()).is_some()
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Returns the entries of a folder that can be read.
pub(super) fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

fn process_of(name: &str) -> Option<Pid> {
    let (pid, number) = name.strip_prefix("kup-")?.split_once('-')?;
    number.parse::<u16>().ok()?;
    Pid::from_raw(pid.parse().ok()?)
}

/// Returns whether a folder has nothing but the folders of connections. A person can use the same name for other files.
fn has_only_connections(folder: &Path) -> bool {
    let is_of_ssh = |file: fs::DirEntry| {
        file.file_name().to_str().is_some_and(|name| name == "log" || name.starts_with("master"))
    };
    entries(folder).all(|connection| connection.path().is_dir() && entries(&connection.path()).all(is_of_ssh))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_folders_of_dead_processes_are_removed() {
        let below = tempfile::tempdir_in("/tmp").unwrap();
        let make = |name: &str, file: &str| {
            let path = below.path().join(name);
            DirBuilder::new().recursive(true).mode(0o700).create(path.join("0")).unwrap();
            fs::write(path.join(file), "").unwrap();
            path
        };
        // No system has a process with such a high ID.
        let dead = make("kup-2000000000-0", "0/log");
        let in_container = make("kup-2000000000-1", "0/log");
        let _held = lock(&in_container).unwrap();
        let others = [make("kup-1-0", "0/log"), make("kup-20260101-2", "notes.txt"), in_container];
        let own = SocketFolder::create(below.path()).unwrap();
        assert!(!dead.exists() && own.path().is_dir());
        assert!(others.iter().all(|path| path.exists()));
    }
}
