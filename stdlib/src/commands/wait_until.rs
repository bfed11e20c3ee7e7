//! `wait until`: repeats a read-only command of the user until it exits with 0.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, Reason};
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Output;

use crate::args;
use crate::commands::{reading_line, result};
use crate::host::{Host, failure};
use crate::verb::{Result, needs, pending};

/// The result that the step waits for.
const WANTED: &str = "exit code 0";

/// The maximum length of the output in a reason.
const LONGEST_OUTPUT: usize = 160;

pub(crate) struct WaitUntil;

#[async_trait]
impl Action for WaitUntil {
    fn lines(&self) -> &'static [&'static str] {
        &["line"]
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        result::check(cx)?;
        if args::duration(cx, "every")?.is_zero() {
            return Err(Failure::last("`every=0s` would run the command in a busy loop")
                .with_hint("for example, use `every=10s`")
                .for_certain());
        }
        Ok(needs("", ""))
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress> {
        Ok(pending(&Value::None, WANTED, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let every = args::duration(cx, "every")?;
        let line = reading_line(cx, &host, args::text(cx, "line")?);
        let answer = host.answered(host.shell.run(&line).await)?;
        Ok(match answer {
            Ok(output) if output.ok() => Progress::Done(Value::Text(result::of(cx, output)?)),
            Ok(output) => pending(handle, reason(&result::shown(cx, output)), every),
            Err(reason) => pending(handle, reason, every),
        })
    }
}

/// Returns what the step waits for, and how the last attempt ended.
fn reason(output: &Output) -> Reason {
    let said = failure::tail(&failure::said(output));
    let last: String = said.lines().last().unwrap_or_default().trim().chars().take(LONGEST_OUTPUT).collect();
    let colon = if last.is_empty() { "" } else { ": " };
    Reason::from(WANTED).because(format!("exit code {}{colon}{last}", output.code))
}

#[cfg(test)]
mod tests {
    use engine::problem::RootCause;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    const ASKS: &str = "sh -c state | grep READY";

    fn step(fixture: &Fixture, every: u64) -> Context {
        let line = Value::Text("state | grep READY".into());
        fixture.step(&[("line", line), ("every", Value::Duration(every))])
    }

    #[tokio::test]
    async fn repeats_the_command_at_exact_intervals_until_it_succeeds() {
        let fixture = Fixture::default()
            .ends(ASKS, 1, "CREATING\n", "")
            .misses(ASKS)
            .ends(ASKS, 1, "", "")
            .says(ASKS, "READY\n");
        let cx = step(&fixture, 30_000);
        assert_eq!(perform(&WaitUntil, &cx).await, Ok(Value::Text("READY".into())));
        assert_eq!(fixture.sent(), format!("{ASKS}\n").repeat(4));
        assert_eq!(cx.ports.clock.now(), Duration::from_secs(90));
    }

    #[tokio::test]
    async fn the_reason_contains_the_last_output() {
        let fixture = Fixture::default()
            .ends(ASKS, 1, "1 of 3\nCREATING\n\n", "")
            .ends(ASKS, 3, "", "")
            .misses(ASKS)
            .ends(ASKS, 127, "", "sh: 1: state: not found\n");
        let cx = step(&fixture, 1_000);
        for wanted in [
            Reason::from("exit code 0").because("exit code 1: CREATING"),
            Reason::from("exit code 0").because("exit code 3"),
            Reason::from("waiting for n1 to respond")
                .awaiting(engine::problem::Awaited::Host)
                .blaming(RootCause::node("n1").down()),
            Reason::from("exit code 0").because("exit code 127: sh: 1: state: not found"),
        ] {
            let progress = WaitUntil.poll(&cx, &Value::None).await;
            assert_eq!(progress, Ok(pending(&Value::None, wanted, Duration::from_secs(1))));
        }
    }

    #[tokio::test]
    async fn refuses_to_wait_without_a_pause() {
        let failure = WaitUntil.check(&step(&Fixture::default(), 0)).await.unwrap_err();
        assert_eq!(failure.message, "`every=0s` would run the command in a busy loop");
    }

    #[tokio::test]
    async fn the_reason_has_its_causes_and_the_silent_host_as_data() {
        let fixture = Fixture::default().ends(ASKS, 1, "a <- b\n", "").misses(ASKS);
        let cx = step(&fixture, 1000);
        let reason = async || match WaitUntil.poll(&cx, &Value::None).await {
            Ok(Progress::Pending { reason, .. }) => reason,
            other => panic!("{other:?}"),
        };
        let failed = reason().await;
        assert_eq!((failed.parts(), failed.awaited), (vec![WANTED, "exit code 1: a <- b"], None));
        assert_eq!(reason().await.awaited, Some(engine::problem::Awaited::Host));
    }
}
