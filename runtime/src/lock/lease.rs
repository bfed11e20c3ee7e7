//! The lock in the cluster: a Lease. It is created if it does not exist, and replaced only if it has not
//! changed since it was read.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease as Object;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::LockError;
use crate::api_time;
use crate::port::{Clock, api_message};

pub(super) const NAMESPACE: &str = "kube-system";
pub(super) const NAME: &str = "kup";
/// How long a lease is valid without a renewal.
const DURATION: Duration = Duration::from_secs(60);
/// The interval between renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(15);

/// The lease, as used by one run.
#[derive(Clone)]
pub(super) struct Lease {
    api: Api<Object>,
    clock: Arc<dyn Clock>,
    /// The run, its host and its user: `RUN@HOST (USER)`.
    holder: String,
    on_conflict: OnConflict,
    /// The last value of `leaseTransitions` with which the lease belonged to this run, or 0.
    fencing: Arc<AtomicI32>,
}

/// Reports to the user why kup waits.
type Report<'r> = &'r mut (dyn FnMut(&str) + Send);

/// The reaction to a lease that another run holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// Fail, unless the other run no longer renews the lease.
    Fail,
    /// Wait until the lease expires.
    Wait,
    /// Take the lease over at once.
    TakeOver,
    /// Take the lease at once if the same run holds it on any host, because its other processes can no longer write the
    /// journal. Otherwise wait until the lease expires.
    TakeOwn,
}

/// A lease that was acquired.
pub(super) struct Acquired {
    /// The value of `leaseTransitions`.
    pub(super) transitions: i32,
    /// The previous holder, if it had not released the lease.
    pub(super) from: Option<String>,
}

/// The lease as read from the API.
struct LeaseState {
    version: String,
    holder: String,
    acquired: Option<Timestamp>,
    renewed: Option<Timestamp>,
    lasts: Duration,
    transitions: i32,
}

/// Formats a time since the Unix epoch for the API.
pub(super) fn stamp(wall: Duration) -> String {
    timestamp(wall).strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

fn timestamp(wall: Duration) -> Timestamp {
    let seconds = i64::try_from(wall.as_secs()).unwrap_or(i64::MAX);
    Timestamp::new(seconds, wall.subsec_nanos() as i32).unwrap_or(Timestamp::UNIX_EPOCH)
}

impl Lease {
    pub(super) fn new(
        kube: kube::Client,
        clock: Arc<dyn Clock>,
        holder: String,
        on_conflict: OnConflict,
    ) -> Lease {
        Lease { api: Api::namespaced(kube, NAMESPACE), clock, holder, on_conflict, fencing: Arc::default() }
    }

    /// Acquires the lease. `ended` is a holder whose process is known to have exited.
    pub(super) async fn acquire(
        &self,
        ended: Option<&str>,
        report: Report<'_>,
    ) -> Result<Acquired, LockError> {
        let mut from = None;
        // A lost round means that another client was faster. This does not happen many times in a row.
        for _ in 0..8 {
            let taken = match self.read().await? {
                None => self.create(1).await?,
                Some(seen) if self.may_take(&seen) => self.take(&seen).await?,
                Some(seen) if ended == Some(&seen.holder) => {
                    from = Some(seen.holder.clone());
                    self.take(&seen).await?
                }
                Some(seen) if self.on_conflict == OnConflict::TakeOver => {
                    report(&format!("taking over the lock from `{}`", seen.holder));
                    from = Some(seen.holder.clone());
                    self.take(&seen).await?
                }
                Some(seen) => {
                    from = Some(seen.holder.clone());
                    self.take_if_abandoned(&seen, report).await?
                }
            };
            if let Some(transitions) = taken {
                return Ok(Acquired { transitions, from });
            }
        }
        Err(LockError::Api("it keeps changing".to_string()))
    }

    /// Frees the lease if its current holder is dead. A holder that takes it in the meantime keeps it.
    pub(super) async fn free_if(self, is_dead: impl Fn(&str) -> bool) -> Result<(), LockError> {
        if let Some(seen) = self.read().await?
            && is_dead(&seen.holder)
        {
            let dead = Lease { holder: seen.holder, ..self };
            dead.update(seen.transitions, "holderIdentity", "").await?;
        }
        Ok(())
    }

    /// Waits until the lease of another run has expired, and takes it if it then stays unchanged for its full duration.
    async fn take_if_abandoned(
        &self,
        seen: &LeaseState,
        report: Report<'_>,
    ) -> Result<Option<i32>, LockError> {
        let LeaseState { holder, lasts, .. } = seen;
        if let Some(left) = self.time_left(seen) {
            if self.on_conflict == OnConflict::Fail {
                return Err(held(seen, left));
            }
            report(&format!("the lock held by `{holder}` expires in {} s", left.as_secs().max(1)));
            self.clock.sleep(left).await;
        }
        report(&format!(
            "the lock held by `{holder}` looks abandoned; watching it for {} s",
            lasts.as_secs()
        ));
        self.clock.sleep(*lasts).await;
        match self.read().await? {
            Some(now) if now.version == seen.version => {
                report(&format!("taking over the expired lock from `{holder}`"));
                self.take(&now).await
            }
            // The lease was renewed, whatever its timestamps say.
            Some(now) if now.holder == *holder => Err(held(&now, now.lasts)),
            Some(_) | None => Ok(None),
        }
    }

    /// Returns whether the lease is free, or belongs to this run on this host. In the second case it is safe
    /// to take, because the lock file proves that no other kup is running here. If this process owns the run, the host
    /// does not matter.
    fn may_take(&self, seen: &LeaseState) -> bool {
        let end = if self.on_conflict == OnConflict::TakeOwn { "@" } else { " (" };
        let of = |holder: &str| holder.split(end).next().map(str::to_string);
        seen.holder.is_empty() || of(&seen.holder) == of(&self.holder)
    }

    /// Returns how long the lease is still valid, according to the clocks of both hosts. Returns `None` if it
    /// has expired, or if the clocks differ so much that only watching the lease can help.
    fn time_left(&self, seen: &LeaseState) -> Option<Duration> {
        let now = timestamp(self.clock.wall());
        let age = now.duration_since(seen.renewed?);
        let age = Duration::try_from(age).ok()?;
        seen.lasts.checked_sub(age).filter(|rest| !rest.is_zero())
    }

    async fn read(&self) -> Result<Option<LeaseState>, LockError> {
        let Some(object) = self.api.get_opt(NAME).await.map_err(error)? else { return Ok(None) };
        let spec = object.spec.unwrap_or_default();
        let lasts = spec.lease_duration_seconds.and_then(|s| u64::try_from(s).ok()).filter(|s| *s > 0);
        Ok(Some(LeaseState {
            version: object.metadata.resource_version.unwrap_or_default(),
            holder: spec.holder_identity.unwrap_or_default(),
            acquired: spec.acquire_time.map(|time| api_time::convert(time.0)),
            renewed: spec.renew_time.map(|time| api_time::convert(time.0)),
            lasts: lasts.map_or(DURATION, Duration::from_secs),
            transitions: spec.lease_transitions.unwrap_or_default(),
        }))
    }

    fn spec(&self, transitions: i32) -> Value {
        let now = stamp(self.clock.wall());
        json!({
            "holderIdentity": self.holder,
            "leaseDurationSeconds": DURATION.as_secs(),
            "acquireTime": now,
            "renewTime": now,
            "leaseTransitions": transitions,
        })
    }

    async fn create(&self, transitions: i32) -> Result<Option<i32>, LockError> {
        let object = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": { "name": NAME, "namespace": NAMESPACE },
            "spec": self.spec(transitions),
        });
        let object: Object = serde_json::from_value(object).map_err(|e| LockError::Api(e.to_string()))?;
        match self.api.create(&PostParams::default(), &object).await {
            // For a create request, 404 does not mean that the lease is missing. It means that the namespace
            // or the resource type does not exist.
            Err(kube::Error::Api(status)) if status.code == 404 => Err(error(kube::Error::Api(status))),
            created => settle(created, transitions),
        }
    }

    /// Replaces the lease. Returns `None` if it has changed since it was read.
    async fn take(&self, seen: &LeaseState) -> Result<Option<i32>, LockError> {
        let transitions = seen.transitions.saturating_add(1);
        let patch = json!([
            { "op": "test", "path": "/metadata/resourceVersion", "value": seen.version },
            { "op": "add", "path": "/spec", "value": self.spec(transitions) },
        ]);
        self.patch(patch, transitions).await
    }

    /// Changes a field of this run's lease. Returns `None` if the lease no longer belongs to this run.
    async fn update(&self, transitions: i32, field: &str, value: &str) -> Result<Option<i32>, LockError> {
        let patch = json!([
            { "op": "test", "path": "/spec/holderIdentity", "value": self.holder },
            { "op": "test", "path": "/spec/leaseTransitions", "value": transitions },
            { "op": "replace", "path": format!("/spec/{field}"), "value": value },
        ]);
        self.patch(patch, transitions).await
    }

    async fn patch(&self, patch: Value, transitions: i32) -> Result<Option<i32>, LockError> {
        let patch = serde_json::from_value(patch).map_err(|e| LockError::Api(e.to_string()))?;
        let patched = self.api.patch(NAME, &PatchParams::default(), &Patch::Json::<()>(patch)).await;
        settle(patched, transitions)
    }

    /// Finds out why a renewal was refused, and repairs the lease if possible.
    async fn recover(
        &self,
        transitions: Option<i32>,
        watched: &mut Option<Watched>,
    ) -> Result<Recovered, LockError> {
        let Some(seen) = self.read().await? else {
            return Ok(Recovered::Ours(self.create(transitions.unwrap_or(1)).await?));
        };
        if transitions == Some(seen.transitions) && seen.holder == self.holder {
            return Ok(Recovered::Ours(transitions));
        }
        let ours = self.may_take(&seen) && transitions.is_none_or(|t| seen.transitions <= t);
        if ours || seen.holder.is_empty() {
            return Ok(Recovered::Ours(self.take(&seen).await?));
        }
        // Each new holder increases the number. A lower number therefore comes from the past: after a restore
        // of etcd, the lease belongs to the run that made the backup, and that run has ended.
        let older = transitions.is_none_or(|held| seen.transitions < held);
        let now = self.clock.now();
        match watched {
            Some(last) if last.version != seen.version => Ok(Recovered::Taken(seen.holder)),
            Some(last) if now - last.since < seen.lasts => Ok(Recovered::Ours(None)),
            Some(_) => {
                tracing::warn!("taking over the expired lock from `{}`", seen.holder);
                let transitions = seen.transitions.max(transitions.unwrap_or_default());
                Ok(Recovered::Ours(self.take(&LeaseState { transitions, ..seen }).await?))
            }
            None if older && self.time_left(&seen).is_none() => {
                *watched = Some(Watched { version: seen.version, since: now });
                Ok(Recovered::Ours(None))
            }
            None => Ok(Recovered::Taken(seen.holder)),
        }
    }
}

/// A lease of another run that looks abandoned.
struct Watched {
    version: String,
    since: Duration,
}

enum Recovered {
    /// With a number, the lease belongs to this run. Without one, it looks abandoned, but this is not certain yet.
    Ours(Option<i32>),
    Taken(String),
}

fn held(seen: &LeaseState, rest: Duration) -> LockError {
    let since =
        seen.acquired.map_or("an unknown time".to_string(), |t| t.strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    LockError::Held { holder: seen.holder.clone(), since, expires_in: Some(rest) }
}

/// Distinguishes a lost race from a failure. The API answers 409 to a second create request, 422 to a `test`
/// operation that fails, and 404 if the lease was just deleted.
fn settle(result: Result<Object, kube::Error>, transitions: i32) -> Result<Option<i32>, LockError> {
    match result {
        Ok(_) => Ok(Some(transitions)),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409 | 422) => Ok(None),
        Err(e) => Err(error(e)),
    }
}

fn error(error: kube::Error) -> LockError {
    match error {
        kube::Error::Api(status) if matches!(status.code, 401 | 403) => {
            LockError::Forbidden(api_message(&status))
        }
        kube::Error::Api(status) => LockError::Api(format!("{} {}", status.code, api_message(&status))),
        other => LockError::Api(other.to_string()),
    }
}

/// Renews a lease until it is dropped.
pub(super) struct Keeper {
    lease: Lease,
    taken: watch::Receiver<Option<String>>,
    task: JoinHandle<()>,
}

impl Keeper {
    /// Starts to renew the lease. Without a number, the lease must first be acquired when the API is available again.
    pub(super) fn start(lease: Lease, held: Option<i32>) -> Keeper {
        lease.fencing.store(held.unwrap_or_default(), Ordering::Relaxed);
        let (report, taken) = watch::channel(None);
        let task = tokio::spawn(keep(lease.clone(), held, report));
        Keeper { lease, taken, task }
    }

    pub(super) fn fencing(&self) -> i32 {
        self.lease.fencing.load(Ordering::Relaxed)
    }

    /// Waits until another run takes the lease, and returns its holder. Returns `None` if the task that renews the lease
    /// has ended, because it cannot report anything any more.
    pub(super) async fn taken(&self) -> Option<String> {
        self.taken.clone().wait_for(Option::is_some).await.ok()?.clone()
    }

    pub(super) async fn release(self) {
        self.task.abort();
        let free = self.lease.update(self.fencing(), "holderIdentity", "");
        let freed = tokio::select! {
            freed = free => freed.map(drop).map_err(|e| e.to_string()),
            () = self.lease.clock.sleep(Duration::from_secs(10)) => Err("no response".to_string()),
        };
        if let Err(e) = freed {
            tracing::warn!("the lease was not released: {e}; it will expire automatically");
        }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn keep(lease: Lease, mut held: Option<i32>, report: watch::Sender<Option<String>>) {
    let mut watched = None;
    loop {
        lease.clock.sleep(RENEW_INTERVAL).await;
        let renewed = match held {
            Some(n) => lease.update(n, "renewTime", &stamp(lease.clock.wall())).await,
            None => Ok(None),
        };
        let recovered = match renewed {
            Ok(Some(_)) => continue,
            Ok(None) => lease.recover(held, &mut watched).await,
            Err(e) => Err(e),
        };
        match recovered {
            Ok(Recovered::Ours(Some(n))) => {
                held = Some(n);
                watched = None;
                lease.fencing.store(n, Ordering::Relaxed);
            }
            Ok(Recovered::Ours(None)) => {}
            Ok(Recovered::Taken(who)) => {
                let _ = report.send(Some(who));
                return;
            }
            // The API is unavailable while its only server is being upgraded. The next round tries again.
            Err(e) => tracing::debug!("the lease was not renewed: {e}"),
        }
    }
}
