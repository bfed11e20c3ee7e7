//! The three speeds at which kup plays a run through. The usual one gives the forecast, and the other two give its range.

/// How quickly the steps of a run end, and how quickly pods stop and start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pace {
    /// Steps take half their usual time, and pods stop at once.
    Fast,
    /// Pods stop within seconds, and start as quickly as those that run now.
    #[default]
    Usual,
    /// Steps and starts take longer, and each pod uses its whole grace period.
    Slow,
}

impl Pace {
    /// Returns the duration of a step. All times are in milliseconds.
    pub fn of_step(self, usual: u64) -> u64 {
        match self {
            Pace::Fast => usual / 2,
            Pace::Usual => usual,
            Pace::Slow => usual * 3 / 2 + 1_000,
        }
    }

    /// Returns how long a pod needs to stop.
    pub(super) fn of_stop(self, grace: u64) -> u64 {
        match self {
            Pace::Fast => 0,
            Pace::Usual => grace.min(5_000),
            Pace::Slow => grace,
        }
    }

    /// Returns how long a new pod needs until it is Ready. `measured` is the time of the fastest pod that runs now.
    pub(super) fn of_start(self, measured: u64) -> u64 {
        match self {
            Pace::Fast => measured * 9 / 10 + 1_000,
            Pace::Usual => measured + 3_000,
            Pace::Slow => measured * 5 / 4 + 10_000,
        }
    }
}
