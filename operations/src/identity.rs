//! The current user and time, for journals and locks.

use runtime::lock::LockOwner;
use runtime::pod;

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
pub fn whoami() -> String {
    let LockOwner { host, user } = who();
    if host.is_empty() { user } else { format!("{user}@{host}") }
}

/// Returns the current time as RFC 3339, in whole seconds.
pub fn timestamp() -> String {
    jiff::Timestamp::now().round(jiff::Unit::Second).unwrap_or_default().to_string()
}
