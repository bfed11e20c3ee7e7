//! Keeps a lock, and finds out when it is lost. The highest fencing token wins, whether the Lease or a node has it.

use std::future::{pending, poll_fn};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::sync::watch;

use super::LockError;
use super::lease::{Lease, LeaseState, RENEW_INTERVAL, RETRY_INTERVAL, timestamp};
use super::marks::{self, FencingMark};
use super::owners::RunOwner;
use crate::port::Ports;

/// How long a process relies on its last renewal.
const TRUST: Duration = Duration::from_secs(1);

/// How long a new owner waits before its first change. By then, a former one no longer acts on an earlier answer.
pub(super) const LOCK_DELAY: Duration = Duration::from_secs(3);

/// How long a check of the lock waits for the API, and how long the next one leaves a silent API alone.
const API_PATIENCE: Duration = Duration::from_secs(5);

/// A process that has not run for this long was suspended.
const SUSPENSION: Duration = Duration::from_secs(3);

/// How long a finished run waits for the API.
const LAST_NEWS: Duration = Duration::from_secs(60);

/// How many nodes stand in for an API that does not answer.
const WITNESSES: usize = 3;

/// The state that the lock, its renewals and its ports share.
pub(super) struct LockKeeper {
    pub(super) ports: Ports,
    /// `None` for a run without the API.
    pub(super) lease: Option<Lease>,
    state: Mutex<LockState>,
    /// The last check. Its mutex lets many changes share one.
    checked: tokio::sync::Mutex<Option<LockCheck>>,
    /// The later owner, once there is one.
    lost: watch::Sender<Option<String>>,
}

#[derive(Default)]
pub(super) struct LockState {
    /// This process's token. Its number is 0 until the Lease or the nodes have given it one.
    pub(super) mark: FencingMark,
    /// Whether this process has held the Lease.
    pub(super) has_held: bool,
    /// The nodes that check the token; `None` if nothing is fenced, as in a simulation.
    pub(super) nodes: Option<Vec<String>>,
    /// The owner that the cluster should have.
    pub(super) owner: Option<RunOwner>,
    /// The owner that it has.
    pub(super) published: Option<RunOwner>,
    /// Whether the cluster still names another copy of the run as the current one.
    pub(super) must_claim: bool,
    /// Whether the last renewal has failed.
    is_api_away: bool,
}

#[derive(Clone, Copy)]
struct LockCheck {
    /// The clock time. A monotonic clock stands still while a laptop sleeps.
    at: Duration,
    has_api_answered: bool,
}

impl LockKeeper {
    pub(super) fn new(ports: &Ports, lease: Option<Lease>, holder: String, held: Option<i32>) -> LockKeeper {
        let mark = FencingMark { number: held.unwrap_or_default(), copy: String::new(), holder };
        LockKeeper {
            ports: ports.clone(),
            lease,
            state: Mutex::new(LockState { mark, has_held: held.is_some(), ..LockState::default() }),
            checked: tokio::sync::Mutex::default(),
            lost: watch::Sender::new(None),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, LockState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a new token, which the nodes get with the next change.
    pub(super) fn set_number(&self, number: i32) {
        let mut state = self.state();
        state.mark.number = number;
        if state.nodes.is_some() {
            self.ports.shells.refuse_earlier(marks::FILE, &state.mark.to_string());
        }
    }

    pub(super) fn later_owner(&self) -> Option<String> {
        self.lost.borrow().clone()
    }

    fn lose(&self, to: String) {
        self.lost.send_modify(|known| *known = known.take().or(Some(to)));
    }

    /// Waits until the lock is lost, and returns the later owner.
    pub(super) async fn lost(&self) -> String {
        drop(self.lost.subscribe().wait_for(Option::is_some).await);
        self.later_owner().unwrap_or_default()
    }

    /// Renews the Lease until the lock is lost. A failed renewal is repeated at once, so that no other process takes the Lease of a
    /// live run when the API returns.
    pub(super) async fn keep(self: Arc<Self>) {
        let mut wait = RENEW_INTERVAL;
        while self.later_owner().is_none() {
            self.ports.clock.sleep(wait).await;
            let renewed = self.renew().await;
            if let Err(error) = &renewed {
                tracing::debug!("the lease was not renewed: {error}");
            }
            self.state().is_api_away = renewed.is_err();
            wait = if renewed.is_err() && self.state().nodes.is_some() {
                RETRY_INTERVAL
            } else {
                RENEW_INTERVAL
            };
        }
    }

    /// Renews the Lease, or finds out who has taken it. Also publishes the run's owner.
    pub(super) async fn renew(&self) -> Result<(), LockError> {
        let Some(lease) = self.lease.as_ref().filter(|_| self.later_owner().is_none()) else { return Ok(()) };
        let (number, has_held) = {
            let state = self.state();
            (state.mark.number, state.has_held)
        };
        if !(has_held && lease.renew(number).await?) {
            self.recover(lease).await?;
        }

        let (number, owner) = {
            let state = self.state();
            (state.mark.number, state.owner.clone().filter(|owner| Some(owner) != state.published.as_ref()))
        };
        if let Some(owner) = owner.filter(|_| self.later_owner().is_none()) {
            let dated = RunOwner { time: timestamp(self.ports.clock.wall()), ..owner.clone() };
            if let Err(error) = lease.publish(number, &dated).await {
                // A takeover since the renewal must not pass for a silent API.
                return self.recover(lease).await.and(Err(error));
            }
            let mut state = self.state();
            (state.published, state.must_claim) = (Some(owner), false);
        }
        Ok(())
    }

    /// Handles a Lease that is not as this process has left it.
    async fn recover(&self, lease: &Lease) -> Result<(), LockError> {
        let seen = lease.read().await?;
        let (mark, has_held) = {
            let state = self.state();
            (state.mark.clone(), state.has_held)
        };
        let number = match &seen {
            Some(seen) if has_held && seen.transitions == mark.number && lease.is_holder(seen) => {
                return Ok(());
            }
            // The Lease was deleted, or a restore of etcd has brought back an older one.
            None => mark.number.max(1),
            Some(seen) if seen.transitions < mark.number => mark.number,
            // This process began while the API was down.
            Some(seen) if !has_held && self.is_still_current(lease, seen, &mark) => seen.transitions + 1,
            Some(seen) => {
                self.lose(seen.last_holder());
                return Ok(());
            }
        };

        let nodes = self.state().nodes.clone().unwrap_or_default();
        if self.check_nodes(&nodes).await {
            lease.replace(seen.as_ref(), number).await?.ok_or_else(LockError::changing)?;
            self.set_number(number);
            self.state().has_held = true;
            self.state().published = None;
        }
        Ok(())
    }

    /// Returns whether no other process has the Lease, or has continued the run.
    fn is_still_current(&self, lease: &Lease, seen: &LeaseState, mark: &FencingMark) -> bool {
        let is_own = |owner: &RunOwner| owner.copy == mark.copy;
        lease.may_take(seen)
            && (self.state().nodes.is_none() || seen.owners.get(lease.run()).is_none_or(is_own))
    }

    /// Returns whether none of these nodes knows a later owner.
    pub(super) async fn check_nodes(&self, nodes: &[String]) -> bool {
        let found = marks::read(&self.ports, nodes, LOCK_DELAY - TRUST).await;
        let own = self.state().mark.clone();
        if let Some(later) = found.into_iter().rfind(|mark| mark.outranks(&own)) {
            self.lose(later.holder);
        }
        self.later_owner().is_none()
    }

    /// Makes sure that the process still has the lock, as far as it can find out.
    async fn check(&self) -> LockCheck {
        let mut checked = self.checked.lock().await;
        let is_due = {
            let state = self.state();
            let tip = |owner: &Option<RunOwner>| owner.as_ref().map(|owner| owner.tip);
            tip(&state.owner) != tip(&state.published)
        };
        let at = self.ports.clock.wall();
        if let Some(last) = *checked
            && at.abs_diff(last.at) < TRUST
            && !(is_due && last.has_api_answered)
        {
            return last;
        }

        let has_api_answered = self.renew_in_time().await;
        // An answer is as old as its request, but a silent API must not delay each command.
        let mut last = LockCheck { at, has_api_answered };
        if !has_api_answered {
            last.at = self.ports.clock.wall();
            self.check_nodes(&self.witnesses()).await;
        }
        *checked.insert(last)
    }

    /// Does the same as [`LockKeeper::admit`] for a change that its node checks. That need not wait for an API that is away.
    pub(super) async fn admit_to_node(&self) {
        let is_left_to_node = {
            let state = self.state();
            state.is_api_away && !state.must_claim
        };
        if !is_left_to_node || self.later_owner().is_some() {
            self.admit().await;
        }
    }

    /// Waits until a change may start, which is never if the lock is lost. Returns whether the API has confirmed the lock.
    pub(super) async fn admit(&self) -> bool {
        let mut repeats = 0..2;
        loop {
            let LockCheck { at, has_api_answered } = self.check().await;
            if self.later_owner().is_some() {
                return pending().await;
            }

            // The process may have been suspended while it waited for the answer. If that repeats, the answers are only slow.
            let is_stale = self.ports.clock.wall().abs_diff(at) >= LOCK_DELAY;
            if self.state().must_claim {
                self.ports.clock.sleep(RETRY_INTERVAL).await;
            } else if !is_stale || repeats.next().is_none() {
                return has_api_answered;
            }
        }
    }

    /// Runs the work of a run, and abandons it as soon as the lock is lost. After a suspension, it checks the lock first,
    /// without the mutex of [`LockKeeper::check`], which the work may hold.
    pub(super) async fn guard<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        let clock = &self.ports.clock;
        let mut work = std::pin::pin!(work);
        loop {
            let began = clock.wall();
            let was_suspended = poll_fn(|_| {
                if clock.wall().abs_diff(began) > SUSPENSION { Poll::Ready(()) } else { Poll::Pending }
            });
            tokio::select! {
                biased;
                later = self.lost() => return Err(later),
                () = was_suspended => {
                    // A restore of etcd may have brought this process's Lease back, so only the nodes know a later owner.
                    self.renew_in_time().await;
                    self.check_nodes(&self.witnesses()).await;
                }
                result = &mut work => {
                    self.check_at_end().await;
                    return self.later_owner().map_or(Ok(result), Err);
                }
                () = clock.sleep(TRUST) => {}
            }
        }
    }

    /// Waits a while for an API that has yet to learn that the run is over, such as after the rollback of a restore. Other
    /// machines would take the run for an interrupted one.
    async fn check_at_end(&self) {
        let clock = &self.ports.clock;
        let deadline = clock.now() + LAST_NEWS;
        loop {
            if !self.renew_in_time().await {
                self.check_nodes(&self.witnesses()).await;
            }
            let is_untold = {
                let state = self.state();
                self.lease.is_some()
                    && state.is_api_away
                    && state.owner.as_ref().is_some_and(|owner| !owner.is_open)
            };
            if !is_untold || self.later_owner().is_some() || clock.now() > deadline {
                return;
            }
            clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether the API has answered a renewal. If it rejects kup's login, a write gets that error too.
    async fn renew_in_time(&self) -> bool {
        let renewed = tokio::time::timeout(API_PATIENCE, self.renew()).await;
        let has_answered =
            self.lease.is_some() && matches!(renewed, Ok(Ok(()) | Err(LockError::Forbidden(_))));
        self.state().is_api_away = !has_answered;
        has_answered
    }

    fn witnesses(&self) -> Vec<String> {
        self.state().nodes.iter().flatten().take(WITNESSES).cloned().collect()
    }
}
