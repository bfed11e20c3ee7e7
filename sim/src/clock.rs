//! Virtual time: the paused clock of tokio, counted from the start of the cluster. When all tasks are idle,
//! the clock jumps to the next deadline, so an hour of waiting costs nothing.

use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use jiff::fmt::{rfc2822, temporal};
use runtime::port;
use tokio::time::Instant;

/// Seconds from the Unix epoch to 2026-01-01T00:00:00Z, the start time of every simulated cluster.
const EPOCH: u64 = 1_767_225_600;

/// How long the hosts have been running when the cluster starts.
pub(crate) const UPTIME: Duration = Duration::from_secs(24 * 3600);

/// Returns the time since the boot of a host, for something that happened this long after the start of the cluster. All that
/// exists at the start is as old as the boot.
pub(crate) fn since_boot(time: Duration) -> Duration {
    if time.is_zero() { Duration::from_secs(10) } else { UPTIME + time }
}

/// The clock of one cluster.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock::start()
    }
}

impl Clock {
    /// Starts the clock. Must be called inside a tokio runtime.
    pub fn start() -> Clock {
        Clock { start: Instant::now() }
    }

    /// Returns the time since the cluster was started.
    pub fn now(&self) -> Duration {
        self.start.elapsed()
    }

    /// Waits until a time since the start. Waits forever if there is none.
    pub(crate) fn until(&self, time: Option<Duration>) -> impl Future<Output = ()> + use<> {
        let until = time.map(|time| self.start + time);
        async move {
            match until {
                Some(until) => tokio::time::sleep_until(until).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Returns the time since the Unix epoch.
    pub fn wall(&self) -> Duration {
        wall(self.now())
    }

    /// Returns the current time in the format of `creationTimestamp`.
    pub fn stamp(&self) -> String {
        stamp(self.now())
    }

    /// Returns the current time in the format of the HTTP header `Date`.
    pub fn date(&self) -> String {
        // Only a negative year is an error.
        rfc2822::DateTimePrinter::new()
            .timestamp_to_rfc9110_string(&timestamp(self.now()))
            .unwrap_or_default()
    }
}

/// Converts a time since the start to the time since the Unix epoch.
fn wall(since: Duration) -> Duration {
    Duration::from_secs(EPOCH) + since
}

/// Converts a time since the start to a timestamp.
pub(crate) fn timestamp(since: Duration) -> Timestamp {
    // A simulation never reaches the last year that jiff supports.
    Timestamp::from_duration(jiff::SignedDuration::try_from(wall(since)).unwrap_or_default())
        .unwrap_or(Timestamp::UNIX_EPOCH)
}

/// Converts a time since the start to seconds since the Unix epoch.
pub(crate) fn epoch(since: Duration) -> u64 {
    wall(since).as_secs()
}

/// Formats a time since the start as the API formats a `Time`, in whole seconds.
pub(crate) fn stamp(since: Duration) -> String {
    temporal::DateTimePrinter::new().precision(Some(0)).timestamp_to_string(&timestamp(since))
}

/// Formats a time before the start as the API formats a `Time`.
pub(crate) fn stamp_before(start: Duration) -> String {
    let time = i64::try_from(EPOCH.saturating_sub(start.as_secs())).unwrap_or_default();
    Timestamp::from_second(time).unwrap_or(Timestamp::UNIX_EPOCH).to_string()
}

/// Formats a time since the start as the API formats a `MicroTime`, which leases use.
pub(crate) fn micro_stamp(since: Duration) -> String {
    temporal::DateTimePrinter::new().precision(Some(6)).timestamp_to_string(&timestamp(since))
}

#[async_trait]
impl port::Clock for Clock {
    fn now(&self) -> Duration {
        Clock::now(self)
    }

    fn wall(&self) -> Duration {
        Clock::wall(self)
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn time_begins_with_2026_and_leaps() {
        crate::runtime().block_on(async {
            let clock = Clock::start();
            assert_eq!(clock.stamp(), "2026-01-01T00:00:00Z");
            tokio::time::sleep(Duration::from_secs(3600)).await;
            assert_eq!(clock.stamp(), "2026-01-01T01:00:00Z");
            assert_eq!(clock.date(), "Thu, 01 Jan 2026 01:00:00 GMT");
            assert_eq!(stamp(Duration::from_millis(1999)), "2026-01-01T00:00:01Z");
            assert_eq!(micro_stamp(Duration::from_micros(1_000_002)), "2026-01-01T00:00:01.000002Z");
            assert_eq!(micro_stamp(Duration::from_secs(1)), "2026-01-01T00:00:01.000000Z");
        });
    }
}
