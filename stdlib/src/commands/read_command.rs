//! `read command`: runs a read-only command of the user.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::commands::{reading_line, result};
use crate::host::{Host, failure};
use crate::verb::{Result, needs};

/// Runs the command with `sh`. The user promises that it changes nothing.
pub(crate) struct ReadCommand;

#[async_trait]
impl Action for ReadCommand {
    fn lines(&self) -> &'static [&'static str] {
        &["line"]
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        result::check(cx)?;
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let output = host.run(reading_line(cx, &host, args::text(cx, "line")?)).await?;
        if !output.ok() {
            return Err(failure::exit_code(&result::shown(cx, output)));
        }
        Ok(Progress::Done(Value::Text(result::of(cx, output)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    #[tokio::test]
    async fn returns_the_output_and_leaves_nothing_on_the_node() {
        let fixture =
            Fixture::default().says("sh -c cat /version", "2.4.1\n").ends("sh -c cat /version", 1, "", "no");
        let cx = fixture.step(&[("line", Value::Text("cat /version".into()))]);
        assert_eq!(perform(&ReadCommand, &cx).await, Ok(Value::Text("2.4.1".into())));
        assert_eq!(fixture.sent(), "sh -c cat /version\n");
        let failure = perform(&ReadCommand, &cx).await.unwrap_err();
        assert_eq!((failure.message.as_str(), failure.output.as_str()), ("exit code 1", "no"));
    }
}
