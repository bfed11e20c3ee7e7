//! Names what a piece of work waits for, so that a slow host or registry does not look like a frozen kup.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use indexmap::IndexSet;
use tokio::time::{Instant, sleep};

/// How often the waits are looked at.
const INTERVAL: Duration = Duration::from_millis(500);

/// How many waits a report names.
const MOST_NAMED: usize = 3;

tokio::task_local! {
    /// The current waits in the order of their starts.
    static WAITS: RefCell<BTreeMap<u64, (Instant, String)>>;
}

/// A wait, which lasts until this value is dropped.
#[must_use]
pub(crate) struct NamedWait(Option<u64>);

impl NamedWait {
    /// Begins a wait. Outside of [`reporting`], this does nothing.
    pub(crate) fn begin(name: impl FnOnce() -> String) -> NamedWait {
        let number = WAITS.try_with(|waits| {
            let mut waits = waits.borrow_mut();
            let number = waits.last_key_value().map_or(0, |(last, _)| last + 1);
            waits.insert(number, (Instant::now(), name()));
            number
        });
        NamedWait(number.ok())
    }
}

impl Drop for NamedWait {
    fn drop(&mut self) {
        if let Some(number) = self.0 {
            _ = WAITS.try_with(|waits| waits.borrow_mut().remove(&number));
        }
    }
}

/// Does some work, and reports the waits that have lasted for `patience` whenever they change: `waiting for cp1, w2`.
pub async fn reporting<T>(
    patience: Duration,
    mut report: impl FnMut(&str),
    work: impl Future<Output = T>,
) -> T {
    let reported = async {
        let mut work = std::pin::pin!(work);
        let mut last = None;
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = sleep(INTERVAL) => {}
            }
            let now = WAITS.with(|waits| describe(&waits.borrow(), patience));
            if let Some(text) = now.as_ref().filter(|_| now != last) {
                report(text);
                last = now;
            }
        }
    };
    WAITS.scope(RefCell::default(), reported).await
}

fn describe(waits: &BTreeMap<u64, (Instant, String)>, patience: Duration) -> Option<String> {
    let long = waits.values().filter(|(since, _)| since.elapsed() >= patience);
    let names: IndexSet<&str> = long.map(|(_, name)| name.as_str()).collect();
    let first = Vec::from_iter(names.iter().copied().take(MOST_NAMED)).join(", ");
    match names.len() {
        0 => None,
        1..=MOST_NAMED => Some(format!("waiting for {first}")),
        all => Some(format!("waiting for {first} and {} more", all - MOST_NAMED)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_long_waits_are_named() {
        let wait = async |name: &str, seconds| {
            let _wait = NamedWait::begin(|| name.to_string());
            sleep(Duration::from_secs(seconds)).await;
        };
        let all = [("w1", 1), ("w2", 9), ("w2", 9), ("w3", 5), ("w4", 5), ("w5", 5)];
        let work = futures::future::join_all(all.map(|(name, seconds)| wait(name, seconds)));

        let mut reports = Vec::new();
        reporting(Duration::from_secs(2), |text| reports.push(text.to_string()), work).await;

        assert_eq!(reports, ["waiting for w2, w3, w4 and 1 more", "waiting for w2"]);
    }
}
