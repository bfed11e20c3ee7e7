//! How long a pod must stay up after an exit, so that kup would see the same exit again.

use std::time::Duration;

use engine::workload_history::{PodCrashes, UnrelatedCause, WorkloadHistory};

/// The usual bounds of the time that a pod must stay up after a crash.
const SHORTEST_HOLD: Duration = Duration::from_secs(60);
pub(super) const USUAL_HOLD: Duration = Duration::from_secs(5 * 60);

/// kup waits for a second crash only if the container has lived for at most this many seconds.
pub(super) const LONGEST_UPTIME: u64 = 11 * 60;

/// Returns how long a pod must stay up to show that it outlives a crash after some seconds.
pub(super) fn hold_after(seconds: u64) -> Duration {
    let uptime = Duration::from_secs(seconds);
    if seconds > LONGEST_UPTIME {
        SHORTEST_HOLD
    } else {
        (2 * uptime).clamp(SHORTEST_HOLD, USUAL_HOLD).max(uptime * 6 / 5)
    }
}

pub(super) fn hold(crashes: &PodCrashes) -> Duration {
    hold_after(crashes.survived.unwrap_or(crashes.uptime))
}

/// Returns the longest uptime after which a client's exit in an outage can also be a crash loop.
pub(super) fn suspicious_uptime(history: &WorkloadHistory) -> u64 {
    if history.unrelated == Some(UnrelatedCause::ApiOutage) { SHORTEST_HOLD } else { USUAL_HOLD }.as_secs()
}
