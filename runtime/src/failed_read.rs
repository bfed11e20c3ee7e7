//! A failed read is never an answer. A step passes the failure on with `?`, and the scheduler retries the step. These
//! functions are for code that cannot do this.

use std::fmt::Display;
use std::panic::Location;
use std::time::Duration;

use engine::problem::{Failure, FailureClass};

use crate::port::Ports;

/// The pauses between attempts. They are short, because the caller may be about to repair what is down.
const PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(1500)];

/// No attempt starts after this time, so that timeouts do not add up.
const RETRY_TIME: Duration = Duration::from_secs(15);

/// Briefly retries a read whose caller must continue even if the API or a node stays down.
pub async fn retried<T, F: Future<Output = Result<T, Failure>>>(
    ports: &Ports,
    read: impl Fn() -> F,
) -> Result<T, Failure> {
    let end = ports.clock.now() + RETRY_TIME;
    for pause in PAUSES {
        match read().await {
            Err(failure) if failure.class != FailureClass::Final && ports.clock.now() < end => {}
            result => return result,
        }
        ports.clock.sleep(pause).await;
    }
    read().await
}

/// Returns `None` for a permanent failure, such as a missing binary or permission. Passes on those that a retry can fix.
#[track_caller]
pub fn if_available<T>(read: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match read {
        Err(failure) if failure.class != FailureClass::Final => Err(failure),
        read => Ok(read.or_log()),
    }
}

/// For reads that only explain a problem, or whose caller assumes the worst without them.
pub trait OrLog<T> {
    /// Returns the value, or logs the error.
    fn or_log(self) -> Option<T>;
}

impl<T, E: Display> OrLog<T> for Result<T, E> {
    #[track_caller]
    fn or_log(self) -> Option<T> {
        if let Err(error) = &self {
            log(Location::caller(), error);
        }
        self.ok()
    }
}

fn log(at: &Location<'_>, error: &dyn Display) {
    tracing::warn!(%at, "{error}");
}
