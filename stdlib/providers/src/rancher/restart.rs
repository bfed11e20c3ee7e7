//! `k3s restart` and `rke2 restart`: restart the systemd unit of a node with the installed binary, and wait until the new
//! process works. Its kubelet must report the new version and renew its lease. On a server, its apiserver must also be ready.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};
use stdlib::api;
use stdlib::host::binary::version_of;
use stdlib::host::rancher::RancherDistribution;
use stdlib::host::rancher::layout::RancherLayout;
use stdlib::host::{Host, needs_restart, systemd};
use stdlib::node::restart_kubelet::{POLL_INTERVAL, before_restart, follow, other_version, running_version};
use stdlib::verb::{Result, pending};

/// Implements `k3s restart` and `rke2 restart`.
pub(crate) struct RancherRestart(pub(crate) &'static RancherDistribution);

#[async_trait]
impl Action for RancherRestart {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let installed = version_of(&host, &self.0.binary(&host).await?).await?;
        let node = api::live_node(&api::client(&cx.ports)?, &host.name).await?;
        let running = running_version(&node);
        if running.as_ref() != Some(&installed) {
            return Ok(other_version(running, &installed));
        }
        let name = self.0.name;
        let settings = RancherLayout::read(self.0, &host).await?.config;
        let files = [settings.as_str(), &format!("{settings}.d")];
        needs_restart::check(cx, &host, self.0.unit(&host), &files, format!("{name} {installed} is running"))
            .await
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let unit = self.0.unit(&host);
        let installed = version_of(&host, &self.0.binary(&host).await?).await?;
        let before = before_restart(cx, &host, installed).await?;
        // `--no-block` is needed because systemd waits until the apiserver of a server answers. kup waits for this itself.
        systemd::restart(&host, unit, &["--no-block"]).await?;
        before.after(cx, &host, unit).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let progress = follow(cx, &host, handle, self.0.unit(&host)).await?;
        if matches!(progress, Progress::Done(_))
            && host.is_control_plane()
            && let Some(reason) = self.0.unready(&host, &self.0.binary(&host).await?).await
        {
            return Ok(pending(handle, reason, POLL_INTERVAL));
        }
        Ok(progress)
    }
}
