//! `soak`: waits for a fixed time. The handle contains the end of this time, so another process of kup waits only for the
//! rest.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Failure;
use runtime::action::{Action, Arguments, Check, Context, LONG_WAIT, Progress};
use serde::{Deserialize, Serialize};

use crate::args::{SoakArgs, VerbArgs};
use crate::handle;
use crate::verb::{Result, duration_value, needs, pending, timestamp};

/// How often the clock is read. A computer can sleep in between, and its timers then stop.
const POLL_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Soak;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The end of the soak, in milliseconds since the Unix epoch.
    until: u64,
}

#[async_trait]
impl Action for Soak {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let time = SoakArgs::of(cx)?.time;
        if cx.timeout <= time {
            let timeout = duration_value(cx.timeout);
            let time = duration_value(time);
            return Err(Failure::last(format!(
                "the {timeout} timeout would expire before the {time} soak finishes"
            ))
            .with_hint(format!("give the step a longer timeout: `soak {time} {{ timeout ... }}`"))
            .for_certain());
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let end = cx.ports.clock.wall() + SoakArgs::of(cx)?.time;
        self.poll(cx, &handle::write(&Handle { until: end.as_millis() as u64 })).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let Handle { until } = handle::read(handle)?;
        let end = Duration::from_millis(until);
        let left = end.saturating_sub(cx.ports.clock.wall());
        if left.is_zero() {
            return Ok(Progress::Done(Value::Text(String::new())));
        }

        let reason = format!("the end of the soak at {}", timestamp(end).strftime("%Y-%m-%d %H:%M UTC"));
        // During a long soak, kup need not run.
        Ok(pending(handle, reason, if left >= LONG_WAIT { left } else { left.min(POLL_INTERVAL) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    fn step(fixture: &Fixture, minutes: u64) -> Context {
        fixture.step(&[("time", Value::Duration(minutes * 60_000))])
    }

    #[tokio::test]
    async fn waits_for_exactly_the_given_time() {
        let fixture = Fixture::default();
        let cx = fixture.step(&[("time", Value::Duration(90_500))]);
        perform(&Soak, &cx).await.unwrap();
        assert_eq!(cx.ports.clock.now(), Duration::from_millis(90_500));
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn another_process_waits_only_for_the_rest() {
        let fixture = Fixture::default();
        let cx = step(&fixture, 30);
        let Progress::Pending { handle, reason, .. } = Soak.start(&cx, &Value::None).await.unwrap() else {
            panic!("it does not wait")
        };
        assert_eq!(reason, "the end of the soak at 2026-11-21 12:30 UTC");
        cx.ports.clock.sleep(Duration::from_secs(30 * 60 - 5)).await;
        let rest = Soak.poll(&cx, &handle).await.unwrap();
        assert_eq!(rest, pending(&handle, reason, Duration::from_secs(5)));
        cx.ports.clock.sleep(Duration::from_secs(3600)).await;
        assert!(matches!(Soak.poll(&cx, &handle).await, Ok(Progress::Done(_))));
    }

    #[tokio::test]
    async fn kup_need_not_run_during_a_long_soak() {
        let started = Soak.start(&step(&Fixture::default(), 48 * 60), &Value::None).await;
        let Ok(Progress::Pending { again, .. }) = started else { panic!("it does not wait") };
        assert_eq!(again, Duration::from_secs(48 * 3600));
    }

    #[tokio::test]
    async fn a_timeout_that_ends_before_the_soak_is_refused() {
        let mut cx = step(&Fixture::default(), 30);
        cx.timeout = Duration::from_secs(1800);
        let failure = Soak.check(&cx).await.unwrap_err();
        assert!(failure.certain);
        assert_eq!(failure.message, "the 30m timeout would expire before the 30m soak finishes");
        cx.timeout = Duration::from_secs(1801);
        assert!(matches!(Soak.check(&cx).await, Ok(Check::Needs { .. })));
    }
}
