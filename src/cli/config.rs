//! The global options, the output and the settings from the user's environment, which all commands share.

use std::path::{Component, Path, PathBuf};

use runtime::journal::Store;
use runtime::lock::LockOwner;
use runtime::pod;

use crate::cli::{Console, Error, Global, Result};

/// The global options and the output of a command.
#[derive(Clone)]
pub(crate) struct Cli {
    pub(crate) global: Global,
    pub(crate) console: Console,
}

impl Cli {
    /// Returns the store with all runs. Its folder may not exist yet.
    pub(crate) fn store(&self) -> Result<Store> {
        let from_environment = std::env::var_os("KUP_STATE_DIR").filter(|dir| !dir.is_empty());
        let dir = match (&self.global.state_dir, from_environment) {
            (Some(dir), _) => absolute(dir)?,
            (None, Some(dir)) => absolute(Path::new(&dir))?,
            (None, None) => xdg("XDG_STATE_HOME", ".local/state").ok_or_else(|| {
                Error::environment("cannot find a folder for the runs: $HOME is not set")
                    .hint("give one with `--state-dir DIR`")
            })?,
        };
        Ok(Store::new(dir))
    }
}

/// Returns the cache folder, or `None` if the user has none.
pub(crate) fn cache_dir() -> Option<PathBuf> {
    xdg("XDG_CACHE_HOME", ".cache")
}

/// Returns the folder of kup in a folder of the XDG specification, which ignores relative paths.
fn xdg(variable: &str, in_home: &str) -> Option<PathBuf> {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = from(variable).or_else(|| Some(from("HOME")?.join(in_home)))?;
    Some(folder.join("kup"))
}

/// Makes a path absolute, relative to the working directory.
pub(crate) fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).map_err(|e| Error::cannot(&format!("use `{}`", path.display()), &e))
}

/// Returns the absolute path of the folder that contains a file.
pub(crate) fn folder_of(file: &Path) -> Result<PathBuf> {
    let mut path = absolute(file)?;
    path.pop();
    Ok(path)
}

/// Returns a path relative to the working directory, if it is inside.
pub(crate) fn short(path: PathBuf) -> PathBuf {
    let here = absolute(Path::new(".")).unwrap_or_default();
    path.strip_prefix(&here).map(Path::to_path_buf).unwrap_or(path)
}

/// Makes a path absolute and removes each `..`, without a look at the disk.
pub(crate) fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in absolute(path).unwrap_or_default().components() {
        if part == Component::ParentDir {
            plain.pop();
        } else {
            plain.push(part);
        }
    }
    plain
}

/// Returns the way from a folder to a path, which starts with `./` or `../`. Both must be [`normalized`].
pub(crate) fn relative(folder: &Path, path: &Path) -> String {
    let mut above = folder.ancestors().enumerate();
    let (up, rest) =
        above.find_map(|(up, above)| Some((up, path.strip_prefix(above).ok()?))).unwrap_or((0, path));
    format!("{}{}", if up == 0 { "./".to_string() } else { "../".repeat(up) }, rest.display())
}

/// Returns the user and the host, for the journal and the lock.
pub(crate) fn who() -> LockOwner {
    let user = ["USER", "LOGNAME"].iter().find_map(|v| std::env::var(v).ok().filter(|u| !u.is_empty()));
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    LockOwner { host: host.trim().to_string(), user: user.unwrap_or_else(account) }
}

/// Returns the name of the account of this process, or its number if it has no name, as in many containers.
fn account() -> String {
    let uid = rustix::process::getuid().as_raw().to_string();
    let accounts = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let own = accounts.lines().find(|line| line.split(':').nth(2) == Some(&uid));
    own.and_then(|line| line.split(':').next()).map_or(format!("uid-{uid}"), str::to_string)
}

/// Returns the owner of a lock: the user, the host, and the pod if kup runs in one.
pub(crate) fn lock_owner() -> LockOwner {
    let LockOwner { host, user } = who();
    let host = pod::uid().map_or(host.clone(), |uid| format!("{host}/{uid}"));
    LockOwner { host, user }
}

/// Returns the user and the host in a readable form: `ann@laptop`.
pub(crate) fn whoami() -> String {
    let LockOwner { host, user } = who();
    if host.is_empty() { user } else { format!("{user}@{host}") }
}

/// Returns the current time as RFC 3339, in whole seconds.
pub(crate) fn timestamp() -> String {
    jiff::Timestamp::now().round(jiff::Unit::Second).unwrap_or_default().to_string()
}
