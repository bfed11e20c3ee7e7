//! Ensures that only one run works on a cluster. A file lock excludes a second kup on this host, and the
//! Lease `kube-system/kup` excludes those on other hosts.
//!
//! This is not leader election. A run that upgrades the only control plane node makes the API unavailable to itself, so it must
//! tolerate failed renewals. A holder can also sleep through its lease. So each owner gets a higher fencing token, as in Chubby and
//! etcd: `marks.rs` has the nodes check it, `gate.rs` holds back the other changes, and `keeper.rs` notices a later owner.
//!
//! The nodes' check also covers an API that is down, and a Lease that a restore has turned back. The API and local commands
//! cannot check the token, so kup renews the Lease just before them. The Lease also names the last change in each run's journal,
//! and a copy that lacks it is outdated. `tests/random_owners.rs` tests these rules together.
//!
//! A backup takes no lock, because another run can hold it for days. A backup playbook with its own commands does take it.
//!
//! Known limits: a process that freezes between a renewal and its request still sends that one request. A command that has
//! started runs to its end, and only a `long` one holds other runs off until then. Changes made while the API is down reach the
//! Lease late, so a copy can lack them unnoticed.

mod file;
mod gate;
mod keeper;
mod lease;
mod marks;
pub mod notes;
pub mod owners;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thiserror::Error;
use tokio::task::JoinSet;

use crate::hinted_error::HintedError;
use crate::port::Ports;

pub use self::file::{LockHolder, holder};
pub use self::lease::OnConflict;

use self::keeper::{LOCK_DELAY, LockKeeper};
use self::lease::Lease;
use self::owners::RunOwner;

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
    keeper: Option<Arc<LockKeeper>>,
    /// The renewals end when this is dropped.
    renewals: JoinSet<()>,
    from: Option<String>,
    _file: Option<File>,
}

/// What a real run adds to its lock, so that a former owner cannot interfere.
pub struct Fence<'a> {
    /// The SSH destinations of the nodes that check the fencing token, the control plane first.
    pub nodes: Vec<String>,
    /// Whether the run changes nothing, and so leaves no mark on the nodes.
    pub only_reads: bool,
    /// Identifies the run's directory.
    pub copy: String,
    /// The clock times of its events; `None` if its journal is in Secrets, and so always current.
    pub times: Option<&'a [u64]>,
}

/// The lock, as a process sees it that does not have it.
#[derive(Default)]
pub struct LockView {
    /// `None` if the lock is free.
    pub holder: Option<LeaseHolder>,
    /// The owners of recent runs, by run.
    pub owners: BTreeMap<String, RunOwner>,
}

/// The holder of the Lease.
pub struct LeaseHolder {
    /// The run, its host and its user.
    pub name: String,
    /// The ID of the run.
    pub run: String,
    /// The last renewal.
    pub renewed: Timestamp,
    /// Whether the lease has not expired.
    pub is_alive: bool,
}

impl LockView {
    /// Reads the Lease. Plain hosts have none.
    pub async fn read(ports: &Ports) -> Result<LockView, LockError> {
        let Some(lease) = bystander(ports) else { return Ok(LockView::default()) };
        let Some(seen) = lease.read().await? else { return Ok(LockView::default()) };
        let holder = (!seen.holder.is_empty()).then(|| LeaseHolder {
            name: seen.holder.clone(),
            run: lease::run_of(&seen.holder).to_string(),
            renewed: seen.renewed.unwrap_or_default(),
            is_alive: lease.time_left(&seen).is_some(),
        });
        Ok(LockView { holder, owners: seen.owners })
    }
}

/// Returns the Lease for a process that does not ask for it.
fn bystander(ports: &Ports) -> Option<Lease> {
    Some(Lease::new(ports.kube.clone()?, ports.clock.clone(), String::new(), OnConflict::Fail))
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
    /// Another copy of the run is the current one.
    Continued(Box<RunOwner>),
    /// The API does not answer, and the nodes know this later owner.
    Overtaken(String),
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
    fn changing() -> LockError {
        LockError::Api("it keeps changing".to_string())
    }

    /// Returns the message with its hints.
    pub fn hinted(&self) -> HintedError {
        HintedError::from(match self {
            Self::Held { holder, since, expires_in } => return held(holder, since, *expires_in),
            Self::Continued(owner) => format!("{} has continued this run", owner.by),
            Self::Overtaken(holder) => {
                let message = format!("`{holder}` has had the lock since, and may still have it");
                let hint = format!(
                    "wait for the API server; if that process is gone and has not continued this run, delete {} on the nodes",
                    marks::FILE
                );
                return HintedError::new(message, &hint);
            }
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

/// Names the holder of the lock. Only a lease expires, because a file lock means that the other run is active on this host.
fn held(holder: &str, since: &str, expires_in: Option<Duration>) -> HintedError {
    let message = format!("the cluster has been locked by `{holder}` since {since}");
    let wait = "check that run with `kup status`, and try again when it finishes";
    let Some(time) = expires_in else { return HintedError::new(message, wait) };
    let message = format!("{message}; if it has crashed, its lease expires in {} s", time.as_secs().max(1));
    HintedError::new(message, wait).hint("if its host is gone, repeat this command once the lease expires")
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
            let keeper = Some(Arc::new(LockKeeper::new(ports, None, who.holder(run), None)));
            return Ok(Lock { keeper, _file: Some(file), ..Lock::default() });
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

        let keeper = Arc::new(LockKeeper::new(ports, Some(lease), holder(run), held));
        let mut renewals = JoinSet::new();
        renewals.spawn(keeper.clone().keep());
        Ok(Lock { keeper: Some(keeper), renewals, from, _file: Some(file) })
    }

    /// Shuts out all former owners. Fails if this copy of the run is outdated. The run must then use the [`Lock::gated`] ports.
    pub async fn fence(&self, fence: Fence<'_>) -> Result<(), LockError> {
        let Some(keeper) = &self.keeper else { return Ok(()) };
        let Fence { nodes, only_reads, mut copy, times } = fence;
        let highest = marks::read(&keeper.ports, &nodes, marks::TIMEOUT).await.pop();
        let next = highest.as_ref().map_or(1, |mark| mark.number.saturating_add(1));

        let held = self.fencing();
        let number = match (&keeper.lease, highest) {
            (Some(lease), _) if held > 0 => {
                let seen = lease.read_own(held).await?;
                let other = seen.owners.get(lease.run()).filter(|owner| owner.copy != copy);
                if let Some(owner) =
                    other.filter(|owner| times.is_some_and(|times| !owner.allows(&copy, times)))
                {
                    return Err(LockError::Continued(Box::new(owner.clone())));
                }
                keeper.state().must_claim = other.is_some();
                // The nodes are ahead after a restore of etcd, or after a run without the API.
                if next > held {
                    lease.replace(Some(&seen), next).await?.ok_or_else(LockError::changing)?;
                }
                next.max(held)
            }
            // While the API is down, only the nodes can show that this copy is still the current one.
            (Some(_), Some(mark)) if mark.copy != copy && times.is_some() => {
                return Err(LockError::Overtaken(mark.holder));
            }
            // It needs no new number, so it cannot outrank an owner that has only reached the API.
            (Some(_), Some(mark)) if mark.copy == copy && mark.holder == keeper.state().mark.holder => {
                mark.number
            }
            // A repair over SSH continues no run, so the copy stays current.
            (None, Some(mark)) => {
                copy = mark.copy;
                next
            }
            _ => next,
        };

        {
            let mut state = keeper.state();
            (state.mark.copy, state.nodes) = (copy, Some(nodes.clone()));
        }
        keeper.set_number(number);
        let refusing = if only_reads { Vec::new() } else { marks::raise(&keeper.ports, &nodes).await };
        if !keeper.check_nodes(&refusing).await {
            return Err(LockError::Overtaken(keeper.later_owner().unwrap_or_default()));
        }
        if self.from.is_some() || (1..number).contains(&held) {
            keeper.ports.clock.sleep(LOCK_DELAY).await;
        }
        Ok(())
    }

    fn fenced(&self) -> Option<&Arc<LockKeeper>> {
        self.keeper.as_ref().filter(|keeper| keeper.state().nodes.is_some())
    }

    /// Returns ports that start no change after the lock is lost.
    pub fn gated(&self, ports: Ports) -> Ports {
        match self.fenced() {
            Some(keeper) => gate::around(ports, keeper),
            None => ports,
        }
    }

    /// Runs the work of a run. If the lock is lost, abandons it, and returns the later owner.
    pub async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        match self.fenced() {
            Some(keeper) => keeper.guard(work).await,
            None => tokio::select! {
                biased;
                later = self.taken() => Err(later),
                result = work => Ok(result),
            },
        }
    }

    /// Tells the other machines about the run. The cluster has a new tip before the next change starts.
    pub fn describe(&self, owner: &RunOwner) {
        if let Some(keeper) = self.fenced() {
            keeper.state().owner = Some(owner.clone());
        }
    }

    /// Records that a run has ended without its process. Fails if that process still renews the lease.
    pub async fn close_run(ports: &Ports, run: &str, owner: &RunOwner) -> Result<(), LockError> {
        let Some(lease) = bystander(ports) else { return Ok(()) };
        lease.close(run, owner).await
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
        let Some(lease) = bystander(ports) else { return Ok(()) };
        let exited = file::exited_owner(state_root, cluster, run).map(|owner| owner.holder(run));
        let is_dead = |holder: &str| {
            exited.as_deref() == Some(holder) || (owns_run && holder.starts_with(&format!("{run}@")))
        };
        lease.free_if(is_dead).await
    }

    /// Returns the previous holder of the lease, if it was another run that had not released it.
    pub fn taken_from(&self) -> Option<&str> {
        self.from.as_deref()
    }

    /// Returns the fencing token, which increases with each owner. It is 0 unless this process has held the lease.
    pub fn fencing(&self) -> i32 {
        let state = self.keeper.as_ref().map(|keeper| keeper.state());
        state.filter(|state| state.has_held).map_or(0, |state| state.mark.number)
    }

    /// Waits until another process takes the lock, and returns its name. Normally this never happens.
    pub async fn taken(&self) -> String {
        match &self.keeper {
            Some(keeper) => keeper.lost().await,
            None => std::future::pending().await,
        }
    }

    /// Releases the lock. If the API is unavailable, the lease expires without help.
    pub async fn release(mut self) {
        self.renewals.abort_all();
        let Some(keeper) = self.keeper.as_ref().filter(|keeper| keeper.later_owner().is_none()) else {
            return;
        };
        let Some(lease) = &keeper.lease else { return };
        let freed = tokio::select! {
            freed = lease.free(self.fencing()) => freed.map_err(|error| error.to_string()),
            () = keeper.ports.clock.sleep(Duration::from_secs(10)) => Err("no response".to_string()),
        };
        if let Err(why) = freed {
            tracing::warn!("the lease was not released: {why}; it will expire automatically");
        }
    }
}
