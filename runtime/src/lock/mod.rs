//! Ensures that only one run works on a cluster. A file lock excludes a second kup on this host, and the
//! Lease `kube-system/kup` excludes those on other hosts.
//!
//! This is not leader election. A run that upgrades the only control plane node makes the API unavailable to
//! itself, so it must tolerate failed renewals. And a lease of another run is never taken over only because
//! two clocks say that it has expired: it must also have stayed unchanged for its full duration.

mod file;
mod lease;
pub mod notes;

#[cfg(test)]
mod tests;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use thiserror::Error;

use crate::hinted_error::Hinted;
use crate::port::Ports;

pub use self::file::{Holder, holder};
pub use self::lease::OnConflict;

use self::lease::{Keeper, Lease};

/// The host and the user that request the lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockOwner {
    /// The name of the host. In a pod it must include the UID of the pod, because a Job can give the same host name to the
    /// pod that replaces another one.
    pub host: String,
    /// The name of the user.
    pub user: String,
}

impl LockOwner {
    /// Returns the holder of the lease during a run of this owner.
    fn holder(&self, run: &str) -> String {
        format!("{run}@{} ({})", self.host, self.user)
    }
}

/// The lock of a cluster. Dropping it releases the file lock, but only [`Lock::release`] releases the lease
/// before it expires. The default value holds nothing.
#[derive(Default)]
pub struct Lock {
    lease: Option<Keeper>,
    from: Option<String>,
    _file: Option<File>,
}

/// An error while acquiring the lock.
#[derive(Debug, Error)]
#[error("{}", self.hinted())]
pub enum LockError {
    /// Another run holds the lock.
    Held {
        /// The run, its host and its user.
        holder: String,
        /// The time when the holder took the lock.
        since: String,
        /// The time until the lease expires if its holder has crashed. `None` for a file lock, which ends
        /// with its process.
        expires_in: Option<Duration>,
    },
    /// The lock file cannot be used.
    File {
        /// The path of the file.
        path: String,
        /// The error of the operating system.
        source: std::io::Error,
    },
    /// The API denies access to the lease.
    Forbidden(String),
    /// The API does not answer, or answers with an error.
    Api(String),
}

impl LockError {
    /// Returns the message with its hints.
    pub fn hinted(&self) -> Hinted {
        Hinted::from(match self {
            Self::Held { holder, since, expires_in } => return held(holder, since, *expires_in),
            Self::File { path, source } => {
                format!("cannot lock `{path}`: {source}; kup needs a writable directory")
            }
            Self::Forbidden(why) => format!(
                "no permission to use the Lease `kube-system/kup`: {why}; grant get, create and patch on leases in `kube-system`"
            ),
            Self::Api(why) => {
                format!(
                    "cannot acquire the Lease `kube-system/kup`: {why}; try again when the API server responds"
                )
            }
        })
    }
}

/// Names the holder of the lock. A takeover is only possible for a lease, because a file lock means that the other run is
/// active on this host.
fn held(holder: &str, since: &str, expires_in: Option<Duration>) -> Hinted {
    let message = format!("the cluster has been locked by `{holder}` since {since}");
    let wait = "check that run with `kup status` on its host, and try again when it finishes";
    let Some(time) = expires_in else { return Hinted::new(message, wait) };
    let message = format!("{message}; if it has crashed, its lease expires in {} s", time.as_secs().max(1));
    Hinted::new(message, wait)
        .hint("if its host is gone, continue the run here with `kup takeover RUN` once the lease expires")
}

impl Lock {
    /// Acquires the lock of a cluster for a run. `cluster` is empty for plain hosts. If this has to wait for
    /// an expired lease, it reports so only through `tracing`.
    pub async fn acquire(
        ports: &Ports,
        state_root: &Path,
        cluster: &str,
        run: &str,
        who: &LockOwner,
    ) -> Result<Lock, LockError> {
        let mut report = |text: &str| tracing::warn!("{text}");
        Lock::acquire_with(ports, state_root, cluster, run, who, OnConflict::Fail, &mut report).await
    }

    /// Acquires the lock like [`Lock::acquire`], and reports through `report` why it has to wait.
    #[crate::boxed]
    pub async fn acquire_with(
        ports: &Ports,
        state_root: &Path,
        cluster: &str,
        run: &str,
        who: &LockOwner,
        on_conflict: OnConflict,
        report: &mut (dyn FnMut(&str) + Send),
    ) -> Result<Lock, LockError> {
        let (file, last) = file::acquire(state_root, cluster, run, who, ports.clock.wall())?;
        let Some(client) = &ports.kube else {
            return Ok(Lock { lease: None, from: None, _file: Some(file) });
        };
        let owns_run = on_conflict == OnConflict::TakeOwn;
        let holder = |run: &str| who.holder(run);
        // The file lock was free, so the last run on this host has exited.
        let ended = last.as_deref().map(holder);
        let lease = Lease::new(client.clone(), ports.clock.clone(), holder(run), on_conflict);
        let (held, from) = match lease.acquire(ended.as_deref(), report).await {
            Ok(taken) => (Some(taken.transitions), taken.from),
            // A run that broke the only API server must be able to repair it. The lock file or the journal shows that
            // this run held the lock before. So it continues, and acquires the lease as soon as the API answers.
            Err(LockError::Api(reason)) if owns_run || last.as_deref() == Some(run) => {
                report(&format!("the API server is unreachable ({reason}); using only the local lock file"));
                (None, None)
            }
            Err(e) => return Err(e),
        };
        Ok(Lock { lease: Some(Keeper::start(lease, held)), from, _file: Some(file) })
    }

    /// Releases the lease that a killed run has left. A copy of the run may be active elsewhere, so the lock file must show that
    /// the holder has exited. With `owns_run`, no other process can write the journal, and the host does not matter.
    pub async fn release_abandoned(
        ports: &Ports,
        state_root: &Path,
        cluster: &str,
        run: &str,
        owns_run: bool,
    ) -> Result<(), LockError> {
        let Some(client) = &ports.kube else { return Ok(()) };
        let exited = file::exited_owner(state_root, cluster, run).map(|owner| owner.holder(run));
        let is_dead = |holder: &str| {
            exited.as_deref() == Some(holder) || (owns_run && holder.starts_with(&format!("{run}@")))
        };
        Lease::new(client.clone(), ports.clock.clone(), String::new(), OnConflict::Fail)
            .free_if(is_dead)
            .await
    }

    /// Returns the previous holder of the lease, if it was another run that had not released it.
    pub fn taken_from(&self) -> Option<&str> {
        self.from.as_deref()
    }

    /// Returns the fencing token, which increases with each run that holds the lease. It is 0 for plain hosts.
    pub fn fencing(&self) -> i32 {
        self.lease.as_ref().map_or(0, Keeper::fencing)
    }

    /// Waits until another run takes the lease, and returns the new holder. Normally this never happens.
    pub async fn taken(&self) -> String {
        if let Some(keeper) = &self.lease
            && let Some(who) = keeper.taken().await
        {
            return who;
        }
        std::future::pending().await
    }

    /// Releases the lock. If the API is unavailable, the lease expires without help.
    pub async fn release(self) {
        if let Some(keeper) = self.lease {
            keeper.release().await;
        }
    }
}
