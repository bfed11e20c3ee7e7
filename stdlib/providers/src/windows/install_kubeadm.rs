//! `windows install kubeadm`: replaces kubeadm.exe with that of a release, and keeps the old file.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use stdlib::host::Host;
use stdlib::verb::{Result, done, needs_with};

use crate::windows::WindowsBinary;

pub(crate) struct InstallKubeadm;

#[async_trait]
impl Action for InstallKubeadm {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of_any(cx)?;
        let program = WindowsBinary::of(cx, &host, "kubeadm").await?;
        let now = program.installed(&host).await?;
        if now == program.version {
            return Ok(done(format!("kubeadm.exe at {now}")));
        }
        let text = now.to_string();
        let then = program.version.to_string();
        Ok(needs_with(text, then, Value::Version(now)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of_any(cx)?;
        let program = WindowsBinary::of(cx, &host, "kubeadm").await?;
        // An earlier attempt may have installed the file already, without a record of it.
        if program.installed(&host).await? != program.version {
            program.fetch(&host).await?;
            program.swap(&host).await?;
        }
        Ok(Progress::Done(Value::Version(program.version)))
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        WindowsBinary::downloads(cx, "kubeadm").await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of_any(cx)?;
        let Value::Version(old) = before else { return Ok(()) };
        let program = WindowsBinary::of(cx, &host, "kubeadm").await?;
        if program.installed(&host).await? == *old {
            return Ok(());
        }
        program.kept(&host, old).await?;
        program.swap_back(&host).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::problem::FailureClass;
    use fixtures::fixture::{self, Fixture, perform};

    use super::*;

    const URL: &str = "https://x/v1.34.2/bin/windows/amd64/kubeadm.exe";

    fn fixture(hash: &str) -> (Fixture, Context) {
        let fixture = Fixture::default()
            .says("where.exe $PATH:kubeadm.exe", "C:\\k\\kubeadm.exe\n")
            .says("C:\\k\\kubeadm.exe version -o short", "v1.33.4\n")
            .says(&format!("curl.exe -fsSL --retry 3 --output C:\\k\\kubeadm.kup.exe {URL}"), "")
            .says(&format!("curl.exe -fsSL --retry 3 {URL}.sha256"), "ab12")
            .says(
                "Get-FileHash -Algorithm SHA256 -LiteralPath C:\\k\\kubeadm.kup.exe",
                &format!("\nAlgorithm : SHA256\nHash      : {hash}\nPath      : C:\\k\\kubeadm.kup.exe\n\n"),
            )
            .says("C:\\k\\kubeadm.kup.exe version -o short", "v1.34.2\n")
            .says("C:\\k\\kubeadm.previous.exe version -o short", "v1.32.0\n")
            .says(
                "[IO.File]::Replace C:\\k\\kubeadm.kup.exe C:\\k\\kubeadm.exe C:\\k\\kubeadm.previous.exe",
                "",
            );
        let args = [
            ("version", Value::Version("v1.34.2".parse().unwrap())),
            ("from", Value::Text("https://x/".into())),
        ];
        let mut cx = fixture.step(&args);
        fixture::node(&mut cx).windows = true;
        (fixture, cx)
    }

    #[tokio::test]
    async fn installs_a_program_with_the_right_hash() {
        let (good, cx) = fixture("AB12");
        assert_eq!(perform(&InstallKubeadm, &cx).await.unwrap().to_string(), "v1.34.2");
        assert!(good.sent().contains("[IO.File]::Replace"));
        let (other, cx) = fixture("AB13");
        let failure = perform(&InstallKubeadm, &cx).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(!other.sent().contains("Replace"));
    }

    #[tokio::test]
    async fn rejects_an_invalid_address() {
        let (fixture, mut cx) = fixture("AB12");
        for from in ["-K", "--config=/x", "mirror", "-o://x"] {
            Arc::make_mut(&mut cx.args).insert("from".into(), Value::Text(from.into()));
            let failure = perform(&InstallKubeadm, &cx).await.unwrap_err();
            assert_eq!(failure.message, format!("`{from}` is not a URL"));
        }
        assert_eq!(fixture.sent(), "");
    }

    #[tokio::test]
    async fn undo_fails_without_the_old_file() {
        let (fixture, cx) = fixture("AB12");
        InstallKubeadm.undo(&cx, &Value::Version("v1.33.4".parse().unwrap())).await.unwrap();
        let failure =
            InstallKubeadm.undo(&cx, &Value::Version("v1.31.0".parse().unwrap())).await.unwrap_err();
        assert!(failure.message.contains("kubeadm.previous.exe is not version v1.31.0"), "{failure:?}");
        assert!(!fixture.sent().contains("Replace"));
    }

    #[tokio::test]
    async fn linux_verbs_fail_on_windows() {
        let (_, cx) = fixture("AB12");
        let failure = Host::of(&cx).err().unwrap();
        assert!(failure.message.contains("n1 runs Windows"), "{failure:?}");
        assert!(failure.certain, "the plan must be blocked");
    }
}
