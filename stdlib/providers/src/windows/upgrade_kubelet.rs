//! `windows upgrade kubelet`: stops the kubelet's service, replaces kubelet.exe with that of a release,
//! and starts the service again. Then it waits until the new kubelet works, as `restart kubelet` does.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use runtime::failed_read::OrLog;
use stdlib::api;
use stdlib::host::Host;
use stdlib::host::windows::restart;
use stdlib::node::restart_kubelet::{
    SETTLE, before_restart, reports, running_version, settle, wait_for_version,
};
use stdlib::verb::{HealthProblem, Result, done, needs_with};

use crate::windows::{self, WindowsBinary};

pub(crate) struct UpgradeKubelet;

#[async_trait]
impl Action for UpgradeKubelet {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of_any(cx)?;
        let program = WindowsBinary::of(cx, &host, "kubelet").await?;
        let installed = program.installed(&host).await?;
        let kube = api::client(&cx.ports)?;
        let running = running_version(&api::live_node(&kube, &host.name).await?);
        if installed == program.version && running.as_ref() == Some(&installed) {
            return Ok(done(format!("kubelet is {installed}")));
        }
        let now = running.map_or(String::new(), |version| version.to_string());
        Ok(needs_with(now, program.version.to_string(), Value::Version(installed)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of_any(cx)?;
        let program = WindowsBinary::of(cx, &host, "kubelet").await?;
        let before = before_restart(cx, &host, program.version.clone()).await?;
        if program.installed(&host).await? != program.version {
            program.fetch(&host).await?;
            windows::stop(&host).await?;
            if let Err(failure) = program.swap(&host).await {
                // Start the old kubelet again, so that the node is not left without one.
                restart(&host).await.or_log();
                return Err(failure);
            }
        }
        restart(&host).await?;
        Ok(before.follows(cx, &host, 0).await)
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of_any(cx)?;
        settle(cx, handle, SETTLE, || waits_for(cx, &host, handle)).await
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        WindowsBinary::downloads(cx, "kubelet").await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of_any(cx)?;
        let Value::Version(old) = before else { return Ok(()) };
        let program = WindowsBinary::of(cx, &host, "kubelet").await?;
        if program.installed(&host).await? != *old {
            program.kept(&host, old).await?;
            windows::stop(&host).await?;
            program.swap_back(&host).await?;
        }
        restart_old(cx, &host, old).await?;
        wait_for_version(cx, &host, Some(old.clone())).await;
        Ok(())
    }
}

/// Restarts the service, unless it already runs the restored version.
async fn restart_old(cx: &Context, host: &Host, old: &Version) -> Result<()> {
    let running = running_version(&api::live_node(&api::client(&cx.ports)?, &host.name).await?);
    match windows::status(host).await?.as_str() {
        "Running" if running.as_ref() == Some(old) => Ok(()),
        _ => restart(host).await,
    }
}

/// Returns what the step still waits for, or `None` if the new kubelet works.
async fn waits_for(cx: &Context, host: &Host, handle: &Value) -> Result<HealthProblem> {
    let status = match host.answered(host.shell.run(&windows::ask_status()).await)? {
        Ok(output) => windows::read_status(&output.stdout),
        Err(reason) => return Ok(Some(reason)),
    };
    match status.as_str() {
        "Running" => Ok(reports(cx, host, handle).await),
        "StartPending" | "StopPending" | "ContinuePending" => {
            Ok(Some(format!("waiting for the kubelet on {} to start", host.name).into()))
        }
        other => Err(Failure::transient(format!("the kubelet on {} is crash-looping: {other}", host.name))
            // If the kubelet exits immediately, a service wrapper may set the state to `Paused`: nssm: service.cpp, throttle_restart
            .with_hint(format!(
                "see C:\\var\\log\\kubelet and `Get-EventLog -LogName System -Newest 40` on {}",
                host.name
            ))),
    }
}
