//! The flags that decide how an API server stops.

use std::time::Duration;

use crate::host::flags::Flags;

/// The server fails its health check and still answers for this time. HAProxy needs six seconds with its defaults.
pub(crate) const DELAY: (&str, &str) = ("shutdown-delay-duration", "7s");

/// The server ends its watches within this time. Otherwise it waits for them until it is killed.
pub(crate) const WATCHES: (&str, &str) = ("shutdown-watch-termination-grace-period", "2s");

/// Returns whether an API server with these flags ends its watches when it stops.
pub(crate) fn ends_watches(flags: &Flags) -> bool {
    !duration(flags, WATCHES.0).is_zero()
}

/// Returns how long an API server with these flags continues to work after the signal to stop.
pub(crate) fn shutdown_time(flags: &Flags) -> Duration {
    duration(flags, DELAY.0) + duration(flags, WATCHES.0)
}

fn duration(flags: &Flags, name: &str) -> Duration {
    let value = flags.get(name).and_then(|value| value.parse::<jiff::SignedDuration>().ok());
    value.map_or(Duration::ZERO, |value| value.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::flags;

    #[test]
    fn reads_the_durations_of_go() {
        let flags = |line: &str| flags::of_words(line.split(' ').map(String::from));
        let own = flags("--shutdown-delay-duration=1m10s --shutdown-watch-termination-grace-period=1500ms");
        assert_eq!((shutdown_time(&own), ends_watches(&own)), (Duration::from_millis(71_500), true));
        let off = flags("--shutdown-watch-termination-grace-period=0");
        assert_eq!((shutdown_time(&off), ends_watches(&off)), (Duration::ZERO, false));
    }
}
