//! The clock of the local host.

use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use async_trait::async_trait;

use crate::port::Clock;

/// How often the process shows that it is running.
const HEARTBEAT: Duration = Duration::from_millis(500);

/// A process without a heartbeat for this long was suspended.
const SUSPENSION: Duration = Duration::from_secs(3);

/// The last heartbeat, and how long the process had run by then.
static RUNNING: LazyLock<Mutex<(Instant, Duration)>> = LazyLock::new(|| {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(HEARTBEAT);
            running_time();
        }
    });
    Mutex::new((Instant::now(), Duration::ZERO))
});

/// Returns how long the process has run. Time after Ctrl-Z or in a paused container does not count, so no step times out in it.
fn running_time() -> Duration {
    let (last, total) = &mut *RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    let now = Instant::now();
    let gap = now - std::mem::replace(last, now);
    *total += if gap > SUSPENSION { HEARTBEAT } else { gap };
    *total
}

/// A clock that uses the system time.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Duration,
}

impl Default for SystemClock {
    fn default() -> SystemClock {
        SystemClock { start: running_time() }
    }
}

#[async_trait]
impl Clock for SystemClock {
    fn now(&self) -> Duration {
        running_time() - self.start
    }

    fn wall(&self) -> Duration {
        // A time before 1970 means that the host's clock has no battery. A wrong timestamp is better than no upgrade.
        SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}
