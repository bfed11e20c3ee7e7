//! Lets one attempt go first if a failure would count against all others. For example, a bastion bans an
//! address after a few failed logins, and an account is locked after a few wrong passwords.

use std::time::{Duration, Instant};

use tokio::sync::{Mutex, MutexGuard};

/// The result of earlier attempts.
#[derive(Debug)]
enum EarlierLogins<Why> {
    /// No attempt has a result yet.
    Nothing,
    /// An attempt was accepted.
    Accepted,
    /// An attempt was refused.
    Refused { why: Why, at: Instant },
}

/// Coordinates attempts that are expected to have the same result. They run one at a time until one of them
/// is accepted.
#[derive(Debug)]
pub(super) struct LoginGate<Why = String>(Mutex<EarlierLogins<Why>>);

impl<Why> Default for LoginGate<Why> {
    fn default() -> Self {
        LoginGate(Mutex::new(EarlierLogins::Nothing))
    }
}

/// The permission to make an attempt. If it is dropped without a result, the next attempt goes first.
pub(super) struct LoginAttempt<'g, Why = String> {
    gate: &'g LoginGate<Why>,
    first: Option<MutexGuard<'g, EarlierLogins<Why>>>,
}

impl<Why: Clone> LoginGate<Why> {
    /// Waits until an attempt may be made. If another one was refused less than `memory` ago, returns the
    /// reason as an error.
    pub(super) async fn attempt(&self, memory: Duration) -> Result<LoginAttempt<'_, Why>, Why> {
        let known = self.0.lock().await;
        match &*known {
            EarlierLogins::Accepted => Ok(LoginAttempt { gate: self, first: None }),
            EarlierLogins::Refused { why, at } if at.elapsed() < memory => Err(why.clone()),
            EarlierLogins::Refused { .. } | EarlierLogins::Nothing => {
                Ok(LoginAttempt { gate: self, first: Some(known) })
            }
        }
    }

    /// Returns whether the last attempt was refused.
    pub(super) fn is_refused(&self) -> bool {
        self.0.try_lock().is_ok_and(|known| matches!(*known, EarlierLogins::Refused { .. }))
    }
}

impl<Why> LoginAttempt<'_, Why> {
    /// Returns whether no earlier attempt was accepted.
    pub(super) fn is_first(&self) -> bool {
        self.first.is_some()
    }

    /// Records that the attempt was accepted. All others may continue.
    pub(super) async fn accepted(self) {
        self.learn(EarlierLogins::Accepted).await;
    }

    /// Records that the attempt was refused. The others are stopped.
    pub(super) async fn refused(self, why: Why) {
        self.learn(EarlierLogins::Refused { why, at: Instant::now() }).await;
    }

    async fn learn(self, known: EarlierLogins<Why>) {
        match self.first {
            Some(mut first) => *first = known,
            None => *self.gate.0.lock().await = known,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    /// Makes 50 concurrent attempts, and returns how many of them got permission.
    async fn count_attempts(gate: &LoginGate, accepted: bool) -> usize {
        let made = AtomicUsize::new(0);
        let attempt = async || {
            let Ok(attempt) = gate.attempt(Duration::from_secs(60)).await else { return };
            made.fetch_add(1, Ordering::Relaxed);
            tokio::task::yield_now().await;
            match accepted {
                true => attempt.accepted().await,
                false => attempt.refused("no".to_string()).await,
            }
        };
        futures::future::join_all((0..50).map(|_| attempt())).await;
        made.into_inner()
    }

    #[tokio::test]
    async fn the_first_refusal_stops_the_others_and_the_first_success_lets_them_go() {
        assert_eq!(count_attempts(&LoginGate::default(), false).await, 1);
        let gate = LoginGate::default();
        assert_eq!(count_attempts(&gate, true).await, 50);
        // A refusal expires after a while.
        gate.attempt(Duration::ZERO).await.ok().unwrap().refused("no".to_string()).await;
        assert_eq!(gate.attempt(Duration::from_secs(60)).await.err(), Some("no".to_string()));
        assert!(gate.attempt(Duration::ZERO).await.is_ok());
    }
}
