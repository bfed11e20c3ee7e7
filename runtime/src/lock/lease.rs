//! The lock in the cluster: a Lease. It is created if it does not exist, and replaced only if it has not
//! changed since it was read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease as Object;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::{Api, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::LockError;
use super::owners::{self, RunOwner};
use crate::api_time;
use crate::port::{Clock, api_message};

pub(super) const NAMESPACE: &str = "kube-system";
pub(super) const NAME: &str = "kup";
/// How long a lease is valid without a renewal.
const DURATION: Duration = Duration::from_secs(60);
/// The interval between renewals.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(15);
/// The interval after a failed renewal.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The age from which an outage of the API no longer explains an expired lease.
const LONG_EXPIRED: Duration = Duration::from_secs(600);

/// The lease, as used by one run.
#[derive(Clone)]
pub(super) struct Lease {
    api: Api<Object>,
    clock: Arc<dyn Clock>,
    /// The run, its host and its user: `RUN@HOST (USER)`.
    holder: String,
    on_conflict: OnConflict,
}

/// Reports to the user why kup waits.
type ReportWait<'r> = &'r mut (dyn FnMut(&str) + Send);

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
pub(super) struct AcquiredLease {
    /// The value of `leaseTransitions`.
    pub(super) transitions: i32,
    /// The previous holder, if it had not released the lease.
    pub(super) from: Option<String>,
}

/// The lease as read from the API.
pub(super) struct LeaseState {
    version: String,
    pub(super) holder: String,
    acquired: Option<Timestamp>,
    pub(super) renewed: Option<Timestamp>,
    lasts: Duration,
    pub(super) transitions: i32,
    pub(super) owners: BTreeMap<String, RunOwner>,
}

impl LeaseState {
    /// Returns the holder, or the last one if the lease is free.
    pub(super) fn last_holder(&self) -> String {
        if !self.holder.is_empty() {
            return self.holder.clone();
        }
        let last = self.owners.iter().max_by_key(|(_, owner)| owner.time);
        last.map_or("another run".to_string(), |(run, owner)| format!("{run} ({})", owner.by))
    }
}

/// Returns the run in the name of a holder.
pub(super) fn run_of(holder: &str) -> &str {
    holder.split('@').next().unwrap_or_default()
}

/// Formats a time since the Unix epoch for the API.
pub(super) fn stamp(wall: Duration) -> String {
    timestamp(wall).strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

pub(super) fn timestamp(wall: Duration) -> Timestamp {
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
        Lease { api: Api::namespaced(kube, NAMESPACE), clock, holder, on_conflict }
    }

    /// Acquires the lease. `ended` is a holder whose process is known to have exited.
    pub(super) async fn acquire(
        &self,
        ended: Option<&str>,
        report: ReportWait<'_>,
    ) -> Result<AcquiredLease, LockError> {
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
                return Ok(AcquiredLease { transitions, from });
            }
        }
        Err(LockError::changing())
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

    /// Waits until the lease of another run has expired, and takes it if it then stays unchanged.
    async fn take_if_abandoned(
        &self,
        seen: &LeaseState,
        report: ReportWait<'_>,
    ) -> Result<Option<i32>, LockError> {
        let LeaseState { holder, lasts, .. } = seen;
        if let Some(left) = self.time_left(seen) {
            if self.on_conflict == OnConflict::Fail {
                return Err(held(seen, left));
            }
            report(&format!("the lock held by `{holder}` expires in {} s", left.as_secs().max(1)));
            self.clock.sleep(left).await;
        }

        // A live holder renews as soon as the API is back. One without a recorded owner is slower.
        let is_certain = |age| seen.owners.contains_key(run_of(holder)) || age > LONG_EXPIRED;
        let watch = if self.age(seen).is_some_and(is_certain) { RETRY_INTERVAL * 3 } else { *lasts };
        report(&format!(
            "the lock held by `{holder}` looks abandoned; watching it for {} s",
            watch.as_secs()
        ));
        self.clock.sleep(watch).await;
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
    pub(super) fn may_take(&self, seen: &LeaseState) -> bool {
        let end = if self.on_conflict == OnConflict::TakeOwn { "@" } else { " (" };
        let of = |holder: &str| holder.split(end).next().map(str::to_string);
        seen.holder.is_empty() || of(&seen.holder) == of(&self.holder)
    }

    pub(super) fn is_holder(&self, seen: &LeaseState) -> bool {
        seen.holder == self.holder
    }

    pub(super) fn run(&self) -> &str {
        run_of(&self.holder)
    }

    /// Returns the time since the last renewal, unless that is far in the future. Two clocks that follow the cluster's differ a little.
    fn age(&self, seen: &LeaseState) -> Option<Duration> {
        let age = timestamp(self.clock.wall()).duration_since(seen.renewed?);
        (age.as_secs() > -5).then(|| Duration::try_from(age).unwrap_or_default())
    }

    /// Returns how long the lease is still valid. Returns `None` if it has expired, or if only watching it can tell.
    pub(super) fn time_left(&self, seen: &LeaseState) -> Option<Duration> {
        seen.lasts.checked_sub(self.age(seen)?).filter(|rest| !rest.is_zero())
    }

    pub(super) async fn read(&self) -> Result<Option<LeaseState>, LockError> {
        let Some(object) = self.api.get_opt(NAME).await.map_err(error)? else { return Ok(None) };
        let spec = object.spec.unwrap_or_default();
        let lasts = spec.lease_duration_seconds.and_then(|s| u64::try_from(s).ok()).filter(|s| *s > 0);
        // The server stamps each write, so a holder's slow clock cannot make its lease look expired.
        let writes = object.metadata.managed_fields.into_iter().flatten();
        let is_renewal = |write: &ManagedFieldsEntry| {
            write.fields_v1.as_ref().is_some_and(|fields| fields.0["f:spec"].get("f:renewTime").is_some())
        };
        let written = writes.filter(is_renewal).filter_map(|write| Some(write.time?.0));
        Ok(Some(LeaseState {
            version: object.metadata.resource_version.unwrap_or_default(),
            holder: spec.holder_identity.unwrap_or_default(),
            acquired: spec.acquire_time.map(|time| api_time::convert(time.0)),
            renewed: written.chain(spec.renew_time.map(|time| time.0)).max().map(api_time::convert),
            lasts: lasts.map_or(DURATION, Duration::from_secs),
            transitions: spec.lease_transitions.unwrap_or_default(),
            owners: owners::parse(object.metadata.annotations.unwrap_or_default()),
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

    async fn take(&self, seen: &LeaseState) -> Result<Option<i32>, LockError> {
        self.replace(Some(seen), seen.transitions.saturating_add(1)).await
    }

    /// Gives this run the lease with a number. Returns `None` if it has changed since it was read.
    pub(super) async fn replace(
        &self,
        seen: Option<&LeaseState>,
        transitions: i32,
    ) -> Result<Option<i32>, LockError> {
        let Some(seen) = seen else { return self.create(transitions).await };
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

    /// Returns whether the lease still belongs to this run, and was renewed.
    pub(super) async fn renew(&self, transitions: i32) -> Result<bool, LockError> {
        Ok(self.update(transitions, "renewTime", &stamp(self.clock.wall())).await?.is_some())
    }

    pub(super) async fn free(&self, transitions: i32) -> Result<(), LockError> {
        self.update(transitions, "holderIdentity", "").await.map(drop)
    }

    /// Reads the lease, if it belongs to this run.
    pub(super) async fn read_own(&self, transitions: i32) -> Result<LeaseState, LockError> {
        let is_own = |seen: &LeaseState| seen.transitions == transitions && self.is_holder(seen);
        self.read().await?.filter(is_own).ok_or_else(LockError::changing)
    }

    /// Records this run's owner, if the lease belongs to it.
    pub(super) async fn publish(&self, transitions: i32, owner: &RunOwner) -> Result<(), LockError> {
        // A renewal can get between the read and the write.
        let mut repeats = 0..3;
        loop {
            let written =
                self.annotate(&self.read_own(transitions).await?, self.run(), owner, transitions).await;
            if written.is_ok() || repeats.next().is_none() {
                return written;
            }
        }
    }

    /// Records that a run has ended without its process, which may only be asleep. A higher number stops that process.
    pub(super) async fn close(&self, run: &str, owner: &RunOwner) -> Result<(), LockError> {
        let Some(seen) = self.read().await? else { return Ok(()) };
        let holds = run_of(&seen.holder) == run;
        if let Some(left) = self.time_left(&seen).filter(|_| holds) {
            return Err(held(&seen, left));
        }
        let owner = RunOwner { time: timestamp(self.clock.wall()), ..owner.clone() };
        self.annotate(&seen, run, &owner, seen.transitions + i32::from(holds)).await
    }

    async fn annotate(
        &self,
        seen: &LeaseState,
        run: &str,
        owner: &RunOwner,
        transitions: i32,
    ) -> Result<(), LockError> {
        let patch = Patch::Merge(json!({
            "metadata": { "resourceVersion": seen.version, "annotations": owners::patch(&seen.owners, run, owner) },
            "spec": { "leaseTransitions": transitions },
        }));
        let patched = self.api.patch(NAME, &PatchParams::default(), &patch).await;
        settle(patched, transitions)?.map(drop).ok_or_else(LockError::changing)
    }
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
