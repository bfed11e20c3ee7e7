//! Decides when to retry. Delays are random with full jitter, but they depend only on a seed, the step and
//! the attempt. So a replayed run does not need the state of a random number generator.

use dsl::program::Retry;

use crate::plan::StepId;
use crate::problem::{Failure, FailureClass, root_cause::ABSENCE};

/// The failed attempts of a step, or of its undo, since the retries were last counted from the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailedAttempts {
    /// The first attempt that counts.
    first: u32,
    /// The number of last attempts whose outcome is unknown.
    unknown: u32,
    /// The number of last attempts that failed because a shared resource, such as a mirror or a package lock,
    /// is down or locked, or because a node does not answer.
    pub(crate) outages: u32,
    /// When the first of these attempts failed, in milliseconds since the start of the run.
    outage_since: u64,
    /// Whether a node did not answer in the last attempt.
    is_absence: bool,
}

impl FailedAttempts {
    /// Counts from this attempt.
    pub fn since(attempt: u32) -> FailedAttempts {
        FailedAttempts { first: attempt, ..FailedAttempts::default() }
    }

    /// Adds a failed attempt. An outage does not use up the attempts that the policy allows.
    pub fn after(self, failure: &Failure, now: u64) -> FailedAttempts {
        let is_outage = failure.is_outage();
        FailedAttempts {
            first: self.first + u32::from(is_outage),
            unknown: if failure.class == FailureClass::Unknown { self.unknown + 1 } else { 0 },
            outages: if is_outage { self.outages + 1 } else { 0 },
            outage_since: if self.outages == 0 { now } else { self.outage_since },
            is_absence: failure.is_absence(),
        }
    }

    /// Returns the number of the last attempt, counted from 1.
    pub fn round(self, attempt: u32) -> u32 {
        attempt + 1 - self.first + self.outages
    }

    /// Returns whether the policy allows another attempt. During an outage, a step may wait for the timeout of
    /// one attempt, unless its policy allows no retries. Every step waits for a node that is away.
    pub fn allow_more(self, attempt: u32, policy: &Retry, timeout: u64, now: u64) -> bool {
        let waited = now.saturating_sub(self.outage_since);
        let may_wait = if self.is_absence {
            u128::from(waited) < ABSENCE.as_millis()
        } else {
            policy.times > 0 && waited < timeout
        };
        (self.outages > 0 && may_wait) || self.round(attempt) <= policy.times
    }

    /// Returns whether a retry can help after this failure. An unknown outcome twice in a row means that the
    /// probe cannot find out, and such a step is not repeated blindly. Reading again does no harm.
    pub fn can_help(self, failure: &Failure, reads: bool) -> bool {
        match failure.class {
            FailureClass::Transient => true,
            FailureClass::Unknown => self.unknown < 2 || reads,
            FailureClass::Final => false,
        }
    }
}

/// Returns the delay before the next attempt after `attempt`, in milliseconds. It is distributed evenly
/// between 1 and a limit. The limit starts at `min` and doubles with each failure of this `round`, up to
/// `max`. If `min` and `max` are equal, the user wants fixed intervals, and the delay is exactly this value.
pub fn delay(retry: &Retry, seed: u64, step: StepId, attempt: u32, round: u32) -> u64 {
    if retry.min == retry.max {
        return retry.max.max(1);
    }
    let doubled = retry.min.saturating_mul(1u64.checked_shl(round.saturating_sub(1)).unwrap_or(u64::MAX));
    let bound = doubled.min(retry.max).max(1);
    let key = (u64::from(step.0) << 32) | u64::from(attempt);
    1 + splitmix(seed ^ splitmix(key)) % bound
}

/// The minimum number of failed attempts in a row that is always allowed.
const LEAST: usize = 20;

/// Returns how many attempts of other steps may fail in a row before a step is no longer retried.
/// `side_by_side` is the number of running steps, because each of them may meet the same short problem twice.
/// If a change fails on many nodes and succeeds on none, there is one common cause, and more attempts only
/// make it worse.
pub fn budget(side_by_side: usize) -> usize {
    LEAST.max(2 * side_by_side)
}

/// Returns the message for a step that is not retried because the budget is used up.
pub fn spent(others: usize) -> String {
    format!("not retried, because other steps failed {others} times in a row")
}

/// One step of splitmix64. It gives each input a different output, and spreads the outputs evenly.
fn splitmix(x: u64) -> u64 {
    let mut z = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RETRY: Retry = Retry { times: 9, min: 1_000, max: 8_000 };

    #[test]
    fn a_delay_stays_within_its_bound_and_the_bound_doubles_up_to_max() {
        for (round, bound) in [(1, 1_000), (2, 2_000), (3, 4_000), (4, 8_000), (5, 8_000), (99, 8_000)] {
            let longest = (0..2_000)
                .map(|seed| delay(&RETRY, seed, StepId(7), round, round))
                .max()
                .expect("2000 of them");
            assert!((bound * 9 / 10..=bound).contains(&longest), "round {round}: {longest}");
        }
    }

    #[test]
    fn the_same_seed_step_and_attempt_give_the_same_delay() {
        let one = delay(&RETRY, 1, StepId(1), 1, 1);
        assert_eq!(one, delay(&RETRY, 1, StepId(1), 1, 1));
        assert!((2..50).any(|step| delay(&RETRY, 1, StepId(step), 1, 1) != one));
    }

    #[test]
    fn a_fixed_delay_is_kept() {
        let fixed = Retry { times: 100, min: 30_000, max: 30_000 };
        assert!((1..50).all(|round| delay(&fixed, u64::from(round), StepId(1), round, round) == 30_000));
    }

    #[test]
    fn a_delay_is_never_nothing() {
        let none = Retry { times: 1, min: 0, max: 0 };
        assert_eq!(delay(&none, 3, StepId(0), 1, 1), 1);
    }
}
