//! `run command`: runs a command of the user.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};

use crate::args;
use crate::commands::run_once;
use crate::host::{Host, background};
use crate::verb::Result;

/// Runs the command with `sh`.
pub(crate) struct RunCommand;

#[async_trait]
impl Action for RunCommand {
    fn lines(&self) -> &'static [&'static str] {
        &["line", "unless"]
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        run_once::check(cx).await
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let line = args::text(cx, "line")?;
        run_once::start(cx, &Host::of(cx)?, engine::shell::invocation(line).map(String::from).into()).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        run_once::poll(cx, handle).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    fn line(text: &str) -> (&'static str, Value) {
        ("line", Value::Text(text.to_string()))
    }

    const DOES: &str = "sh -c uptime; true";

    #[tokio::test]
    async fn runs_a_command_once_and_returns_its_output() {
        let fixture = Fixture::default().says(DOES, "1\n2\n3\n4\n");
        let mut cx = fixture.step(&[line("uptime; true")]);
        cx.gives = true;
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text("1\n2\n3\n4\n".into())));
        expect_test::expect![[r#"
            write /var/lib/kup/r1-a2906e1d50.once 600
            sh -c uptime; true
            write /var/lib/kup/r1-a2906e1d50.once 600
            write /var/lib/kup/r1-a2906e1d50.once 600
        "#]]
        .assert_eq(&fixture.sent());
        // kup crashed before the result was in the journal. The node has stored the result and the output.
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text("1\n2\n3\n4\n".into())));
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn lost_output_needs_a_decision_only_if_a_step_uses_it() {
        let fixture = Fixture::default().file("/var/lib/kup/r1-a2906e1d50.once", "ended\n");
        let mut cx = fixture.step(&[line("uptime; true")]);
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text(String::new())));
        cx.gives = true;
        let failure = perform(&RunCommand, &cx).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Unknown);
        assert_eq!(
            (failure.message.as_str(), &*failure.hint),
            (
                "the command succeeded on n1, but its output was lost when kup stopped",
                "`kup retry` runs it again"
            )
        );
        assert_eq!(fixture.sent(), "");
        cx.again = true;
        let _fixture = fixture.says(DOES, "4\n");
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text("4".into())));
    }

    #[tokio::test]
    async fn does_not_repeat_a_command_with_an_unknown_result() {
        let fixture = Fixture::default().loses(DOES);
        let mut cx = fixture.step(&[line("uptime; true")]);
        assert_eq!(perform(&RunCommand, &cx).await.unwrap_err().class, FailureClass::Unknown);
        fixture.sent();
        cx.attempt = 2;
        let failure = perform(&RunCommand, &cx).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Unknown);
        assert!(failure.hint.contains("`kup retry` runs it again"));
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn a_user_can_run_a_command_with_an_unknown_result_again() {
        let fixture = Fixture::default().loses(DOES).says(DOES, "done\n");
        let mut cx = fixture.step(&[line("uptime; true")]);
        assert_eq!(perform(&RunCommand, &cx).await.unwrap_err().class, FailureClass::Unknown);
        cx.attempt = 2;
        cx.again = true;
        perform(&RunCommand, &cx).await.unwrap();
        fixture.sent();
        // The result is known, so the command does not run a third time.
        perform(&RunCommand, &cx).await.unwrap();
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn a_user_can_start_a_long_command_with_an_unknown_result_again() {
        let fixture = Fixture::default()
            .file("/var/lib/kup/r1-a2906e1d50.once", "begun\n")
            .says("systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus", "LoadState=not-found\n");
        let mut cx = fixture.step(&[line("sleep 600")]);
        cx.long = true;
        assert_eq!(RunCommand.start(&cx, &Value::None).await.unwrap_err().class, FailureClass::Unknown);
        assert!(!fixture.sent().contains("systemd-run"));
        cx.again = true;
        RunCommand.start(&cx, &Value::None).await.unwrap();
        assert!(fixture.sent().contains("systemd-run"));
    }

    #[tokio::test]
    async fn a_failed_command_can_be_retried() {
        let fixture = Fixture::default().ends(DOES, 3, "", "no\u{1b}[2J").says(DOES, "");
        let cx = fixture.step(&[line("uptime; true")]);
        let failure = perform(&RunCommand, &cx).await.unwrap_err();
        assert_eq!((failure.class, failure.output.as_str()), (FailureClass::Transient, "no"));
        perform(&RunCommand, &cx).await.unwrap();
    }

    #[tokio::test]
    async fn unless_makes_a_command_repeatable() {
        let fixture =
            Fixture::default().ends("sh -c test -e /x", 1, "", "").says("sh -c test -e /x", "").loses(DOES);
        let cx = fixture.step(&[line("uptime; true"), ("unless", Value::Text("test -e /x".into()))]);
        assert_eq!(perform(&RunCommand, &cx).await.unwrap_err().class, FailureClass::Unknown);
        let done = RunCommand.check(&cx).await.unwrap();
        assert!(matches!(done, Check::Done(_)));
    }

    #[tokio::test]
    async fn runs_on_the_local_machine_without_root() {
        let fixture = Fixture::default().says(DOES, "");
        let cx = fixture.step(&[line("uptime; true"), ("on", Value::Node("local".into()))]);
        perform(&RunCommand, &cx).await.unwrap();
        expect_test::expect![[r#"
            here: write /var/tmp/kup-r1-a2906e1d50.once 600
            here: sh -c uptime; true
            here: write /var/tmp/kup-r1-a2906e1d50.once 600
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn a_long_command_runs_detached() {
        let show = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";
        let fixture = Fixture::default()
            .says(show, "LoadState=loaded\nActiveState=active\nSubState=running\n")
            .says(show, "LoadState=loaded\nActiveState=active\nSubState=exited\nResult=success\nExecMainCode=1\nExecMainStatus=0\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.out", "well\n");
        let mut cx = fixture.step(&[line("sleep 600")]);
        cx.long = true;
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text("well".into())));
    }

    #[tokio::test]
    async fn a_long_command_is_not_repeated_after_its_timeout() {
        let show = |attempt: u32| {
            format!(
                "systemctl show kup-r1-a2906e1d50-{attempt}.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus"
            )
        };
        let fixture = Fixture::default()
            .file("/var/lib/kup/r1-a2906e1d50.once", "begun\n")
            .says(&show(1), "LoadState=loaded\nActiveState=active\nSubState=exited\nResult=success\nExecMainCode=1\nExecMainStatus=0\n")
            .says(&show(2), "LoadState=not-found\n")
            .file("/run/kup/kup-r1-a2906e1d50-1.out", "late\n");
        let mut cx = fixture.step(&[line("sleep 600")]);
        cx.long = true;
        cx.attempt = 2;
        assert_eq!(perform(&RunCommand, &cx).await, Ok(Value::Text("late".into())));
        assert!(!fixture.sent().contains("systemd-run"));
    }
}
