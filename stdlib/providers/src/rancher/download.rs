//! `k3s download`: puts the verified binary of a release beside the installed one. So a drained node does not wait for the network.

use async_trait::async_trait;
use dsl::value::Value;
use runtime::action::{Action, Check, Context, Progress};
use stdlib::host::binary::{self, version_of};
use stdlib::host::rancher::RancherDistribution;
use stdlib::host::{Host, background};
use stdlib::verb::{Result, done, needs};

use super::install::wanted;

/// Implements `k3s download`.
pub(crate) struct RancherDownload(pub(crate) &'static RancherDistribution);

#[async_trait]
impl Action for RancherDownload {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let binary = wanted(self.0, cx, &host).await?;
        if version_of(&host, &binary.path).await? == binary.version
            || binary::is_ready(&host, &binary).await?
        {
            return Ok(done(format!("{} {} is already downloaded", self.0.name, binary.version)));
        }
        Ok(needs("", binary.version.to_string()))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let binary = wanted(self.0, cx, &host).await?;
        match binary::start_download(cx, &host, std::slice::from_ref(&binary)).await? {
            Some(running) => Ok(running),
            None => binary::make_ready(&host, &binary).await,
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        match binary::poll_download(cx, &host, handle).await? {
            Some(running) => Ok(running),
            None => binary::make_ready(&host, &wanted(self.0, cx, &host).await?).await,
        }
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}
