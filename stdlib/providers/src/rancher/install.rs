//! `k3s install` and `rke2 install`: replace the binary with that of a release, and verify its hash.
//! The systemd unit and its settings do not change. The official installer would overwrite them.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use stdlib::args::{self, K3sArgs, VerbArgs};
use stdlib::host::binary::{self, Binary, version_of};
use stdlib::host::rancher::{RancherDistribution, ReleaseAssets};
use stdlib::host::{Host, background};
use stdlib::node::restart_kubelet::wait_for_version;
use stdlib::verb::{Result, done, needs_with, record};

/// Implements `k3s install` and `rke2 install`.
pub(crate) struct RancherInstall(pub(crate) &'static RancherDistribution);

#[async_trait]
impl Action for RancherInstall {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let wanted = self.0.version(cx, "version")?;
        let host = Host::of(cx)?;
        let now = version_of(&host, &self.0.binary(&host).await?).await?;
        if now == wanted {
            return Ok(done(format!("{} at {wanted}", self.0.name)));
        }
        if host.is_control_plane() && wanted.minor() < now.minor() {
            let text = format!("{} runs {now} and cannot be downgraded to {wanted}", host.name);
            let hint = "to downgrade a server, restore its pre-upgrade snapshot with the old version";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
        if K3sArgs::of(cx)?.in_place && wanted.minor() != now.minor() {
            let text =
                format!("{} runs {now}, and must be drained before its minor version changes", host.name);
            let hint = Advice::new("let kup drain it: ", Remedy::set("in_place", false), "");
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
        let before = record([("version", Value::Version(now.clone()))]);
        Ok(needs_with(now.to_string(), wanted.to_string(), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let binary = wanted(self.0, cx, &host).await?;
        if binary::is_ready(&host, &binary).await? {
            return binary::install_ready(&host, &binary).await;
        }
        binary::fetch(cx, &host, &[binary]).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        binary::follow(cx, &host, handle, &[wanted(self.0, cx, &host).await?]).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        let binary = wanted(self.0, cx, &Host::of(cx)?).await?;
        let mut all = binary.downloads(args::text(cx, "from")?, self.0.releases).to_vec();
        all.push(Download::Unknown(format!(
            "kup has no image list for {} {}; see the release page",
            self.0.name, binary.version
        )));
        Ok(all)
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let path = self.0.binary(&host).await?;
        let Some(Value::Version(old)) = before.get("version") else { return Ok(()) };
        binary::swap_back(&host, &path, old).await?;
        // The new version may still be running, but the next steps of the rollback expect the old one.
        host.change(&["systemctl", "restart", "--no-block", self.0.unit(&host)]).await?;
        wait_for_version(cx, &host, Some(old.clone())).await;
        Ok(())
    }
}

/// Returns the binary that a step names.
pub(super) async fn wanted(distribution: &RancherDistribution, cx: &Context, host: &Host) -> Result<Binary> {
    let version = distribution.version(cx, "version")?;
    let ReleaseAssets { binary: address, hashes, asset } =
        distribution.release(args::text(cx, "from")?, &version, host);
    Ok(Binary {
        path: distribution.binary(host).await?,
        version,
        address,
        hashes,
        asset,
        hasher: "sha256sum",
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::problem::FailureClass;

    use super::*;
    use fixtures::fixture::{Fixture, perform};
    use stdlib::host::rancher::K3S;

    const INSTALL: RancherInstall = RancherInstall(&K3S);
    const BIN: &str = "/usr/local/bin/k3s";
    const HASH: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[tokio::test]
    async fn a_server_does_not_go_back_without_its_datastore() {
        let fixture = agent(HASH).says(
            "systemctl show k3s -p ExecStart",
            &format!("ExecStart={{ path={BIN} ; argv[]={BIN} server ; }}\n"),
        );
        let older = [("version", Value::Version("v1.32.4+k3s1".parse().unwrap()))];
        let mut cx = fixture.step(&older);
        assert!(INSTALL.check(&cx).await.is_ok(), "an agent can go back");
        Arc::make_mut(cx.node.as_mut().unwrap()).control_plane = true;
        let refused = INSTALL.check(&cx).await.unwrap_err();
        assert!(
            refused.certain && refused.message.contains("cannot be downgraded to v1.32.4+k3s1"),
            "{refused:?}"
        );
    }

    fn agent(listed: &str) -> Fixture {
        Fixture::default()
            .says(
                "systemctl show k3s-agent -p ExecStart",
                &format!("ExecStart={{ path={BIN} ; argv[]={BIN} agent ; }}\n"),
            )
            .says(&format!("{BIN} --version"), "k3s version v1.33.4+k3s1 (1)\ngo version go1.24.5\n")
            .says(&format!("{BIN}.kup --version"), "k3s version v1.34.2+k3s1 (2)\ngo version go1.24.5\n")
            .says(&format!("{BIN}.previous --version"), "k3s version v1.33.4+k3s1 (1)\ngo version go1.24.5\n")
            .says("curl -fsSL --retry 3 --output /usr/local/bin/k3s.kup https://x/v1.34.2%2Bk3s1/k3s", "")
            .says(
                "curl -fsSL --retry 3 https://x/v1.34.2%2Bk3s1/sha256sum-amd64.txt",
                &format!("{listed}  k3s\n"),
            )
            .says(&format!("sha256sum {BIN}.kup"), &format!("{HASH}  {BIN}.kup\n"))
            .says(&format!("chmod 0755 {BIN}.kup"), "")
            .says(&format!("ln -f {BIN} {BIN}.previous"), "")
            .says(&format!("ln -f {BIN}.previous {BIN}.kup"), "")
            .says(&format!("mv -f {BIN}.kup {BIN}"), "")
    }

    fn args() -> [(&'static str, Value); 2] {
        let version = "v1.34.2+k3s1".parse().unwrap();
        [("version", Value::Version(version)), ("from", Value::Text("https://x".into()))]
    }

    #[tokio::test]
    async fn installs_a_binary_with_the_right_hash_and_version() {
        let fixture = agent(HASH);
        let done = perform(&INSTALL, &fixture.step(&args())).await.unwrap();
        assert_eq!(done.to_string(), "v1.34.2+k3s1");
        expect_test::expect![[r#"
            systemctl show k3s-agent -p ExecStart
            /usr/local/bin/k3s --version
            systemctl show k3s-agent -p ExecStart
            test -e /usr/local/bin/k3s.next
            curl -fsSL --retry 3 --output /usr/local/bin/k3s.kup https://x/v1.34.2%2Bk3s1/k3s
            /usr/local/bin/k3s --version
            curl -fsSL --retry 3 https://x/v1.34.2%2Bk3s1/sha256sum-amd64.txt
            sha256sum /usr/local/bin/k3s.kup
            chmod 0755 /usr/local/bin/k3s.kup
            /usr/local/bin/k3s.kup --version
            ln -f /usr/local/bin/k3s /usr/local/bin/k3s.previous
            mv -f /usr/local/bin/k3s.kup /usr/local/bin/k3s
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn rejects_a_download_with_another_hash() {
        let fixture = agent("0000");
        let failure = perform(&INSTALL, &fixture.step(&args())).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(failure.message.contains("expected 0000"), "{}", failure.message);
        assert!(!fixture.sent().contains("mv -f"));
    }

    #[tokio::test]
    async fn undo_restores_the_old_binary_and_restarts_the_unit() {
        let fixture = Fixture::default()
            .says(&format!("{BIN} --version"), "k3s version v1.34.2+k3s1 (2)\n")
            .beside(agent(HASH));
        let before = Value::Record(
            [("version".to_string(), Value::Version("v1.33.4+k3s1".parse().unwrap()))].into_iter().collect(),
        );
        INSTALL.undo(&fixture.step(&args()), &before).await.unwrap();
        let sent = fixture.sent();
        let end = "ln -f /usr/local/bin/k3s.previous /usr/local/bin/k3s.kup\nmv -f /usr/local/bin/k3s.kup /usr/local/bin/k3s\nsystemctl restart --no-block k3s-agent\n";
        assert!(sent.ends_with(end), "{sent}");
    }

    #[tokio::test]
    async fn reports_a_node_without_the_unit() {
        let fixture = Fixture::default().says("systemctl show k3s-agent -p ExecStart", "ExecStart=\n");
        let failure = INSTALL.check(&fixture.step(&args())).await.unwrap_err();
        assert_eq!(failure.message, "n1 has no unit k3s-agent that runs k3s");
    }
}
