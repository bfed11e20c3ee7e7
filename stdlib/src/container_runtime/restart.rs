//! `restart runtime`: restarts the container runtime, and waits until the kubelet reports its release.
//!
//! An active unit proves nothing, because containerd also runs without its CRI plugin. The kubelet asks for the release through CRI.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, Reason, RootCause};
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::{OrLog, retried};

use super::installed::{release_of, runtime_of};
use crate::api;
use crate::host::{Host, binary, failure, runtimes, systemd, unit_log};
use crate::node::restart_kubelet::{self, POLL_INTERVAL};
use crate::release::numbers;
use crate::verb::{HealthProblem, Result, done, needs, next_poll, pending, read_text};

/// How long a rollback waits for the report of the kubelet.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct RestartRuntime;

#[async_trait]
impl Action for RestartRuntime {
    // Each upgrade changes the node before this step, so `has_new_settings` would restart a runtime that keeps its release.
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let unit = RuntimeUnit::of(&host).await?;
        if retried(&cx.ports, || unit.problem(cx)).await.or_log() == Some(None) {
            return Ok(done(format!("{} is running", unit.title())));
        }
        Ok(needs("", unit.title()))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let unit = RuntimeUnit::of(&host).await?;
        unit.restart().await?;

        let handle = Value::Text(unit.release);
        Ok(pending(&handle, "waiting for the runtime to start", next_poll(cx, POLL_INTERVAL)))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let unit = RuntimeUnit {
            host: &host,
            name: runtime_of(&host)?.unit(),
            release: read_text(Some(handle)).to_string(),
        };
        Ok(match unit.problem(cx).await? {
            Some(reason) => pending(handle, reason, next_poll(cx, POLL_INTERVAL)),
            None => Progress::Done(handle.clone()),
        })
    }
}

/// Starts the runtime that an undo has restored. The kubelet restarts too, because it may have the cgroup driver of the other one.
pub(super) async fn go_back(cx: &Context, host: &Host) -> Result<()> {
    let unit = RuntimeUnit::of(host).await?;
    unit.restart().await?;

    // The old runtime ends the pods that the new one has started, and the running kubelet must start them again. A new kubelet
    // starts no pod while its API server hangs without etcd.
    wait_for_report(cx, &unit).await?;

    restart_kubelet::go_back(cx, host, None).await?;
    wait_for_report(cx, &unit).await
}

/// Gives the kubelet time to report the release. A later undo may repair what stops it, so only an error of the runtime fails.
async fn wait_for_report(cx: &Context, unit: &RuntimeUnit<'_>) -> Result<()> {
    let since = cx.ports.clock.now();
    while unit.problem(cx).await?.is_some() && cx.ports.clock.now().saturating_sub(since) < ROLLBACK_TIMEOUT {
        cx.ports.clock.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The unit of a runtime.
struct RuntimeUnit<'a> {
    host: &'a Host,
    name: &'static str,
    /// The release of its program.
    release: String,
}

impl<'a> RuntimeUnit<'a> {
    async fn of(host: &'a Host) -> Result<RuntimeUnit<'a>> {
        let name = runtime_of(host)?.unit();
        // The unit can start the program through a script.
        let path = binary::find_in_unit(host, name, name).await?;
        let release = release_of(host, path.as_deref().unwrap_or(name)).await?;
        Ok(RuntimeUnit { host, name, release })
    }

    fn title(&self) -> String {
        format!("{} {}", self.name, self.release)
    }

    async fn restart(&self) -> Result<()> {
        self.host.change(&["systemctl", "daemon-reload"]).await?;
        let Err(failure) = systemd::restart(self.host, self.name, &[]).await else { return Ok(()) };

        let error = unit_log::start_error(self.host, self.name).await;
        Err(if error.is_empty() { failure } else { self.failure(error) })
    }

    /// Returns what is still missing until the kubelet can use the release. Fails if the runtime has reported an error.
    async fn problem(&self, cx: &Context) -> Result<HealthProblem> {
        let host = self.host;
        let show = systemd::show(self.name, "ActiveState,SubState");
        let shown = match host.answered(host.shell.run(&show).await)? {
            Ok(output) => output.stdout,
            Err(reason) => return Ok(Some(reason)),
        };

        let error = unit_log::start_error(host, self.name).await;
        if !error.is_empty() {
            return Err(self.failure(error));
        }
        if systemd::property(&shown, "ActiveState") != "active" {
            let text = format!("the {} service on {} is {}", self.name, host.name, systemd::state(&shown));
            return Ok(Some(Reason::from(text).because(unit_log::last_error(host, self.name).await)));
        }

        let Some(kube) = &cx.ports.kube else { return Ok(None) };
        // While API servers restart, they may return any error.
        let node = match api::live_node(kube, &host.name).await {
            Ok(node) => node,
            Err(failure) => return Ok(Some(failure.reason())),
        };
        if numbers(runtimes::reported(&node.runtime).1) == numbers(&self.release) {
            return Ok(None);
        }
        Ok(Some(format!("the kubelet still reports {}", failure::printable(&node.runtime)).into()))
    }

    fn failure(&self, error: Reason) -> Failure {
        let host = &self.host.name;
        Failure::last(format!("{} is not working on {host}", self.title()))
            .because(error)
            .with_hint(format!("see `journalctl -u {}` on {host}", self.name))
            .blaming(RootCause::node(host).lasting())
    }
}
