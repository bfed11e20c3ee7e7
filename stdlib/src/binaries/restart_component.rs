//! `restart component`: restarts the systemd unit of a component, and waits until its process runs
//! the installed binary and its health endpoint reports success.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, FailureClass};
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;

use crate::args;
use crate::binaries::load_balancer;
use crate::components::component::{health_problem, named, path_of, state};
use crate::host::binary::version_of;
use crate::host::unit_log::with_journal;
use crate::host::{Host, failure, needs_restart, systemd};
use crate::verb::{Result, needs, next_poll, number, pending, read_number};

/// How often the component is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of restarts by systemd after which the step fails.
const MOST_RESTARTS: i64 = 3;

pub(crate) struct RestartComponent;

#[async_trait]
impl Action for RestartComponent {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let name = args::text(cx, "component")?;
        let installed = version_of(&host, &path_of(&host, name).await?).await?;
        let state = state(&host, name).await.map_err(|error| failure::shell(&error))?;
        // After a crash of kup, the port can still be closed. The next server must not restart then.
        if state.is_active() && state.current && !load_balancer::is_away(cx, &host, name).await? {
            return needs_restart::check(
                cx,
                &host,
                host.unit(name),
                &[],
                format!("{name} {installed} is running"),
            )
            .await;
        }
        Ok(needs("", installed.to_string()))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let name = args::text(cx, "component")?;
        host.change(&["systemctl", "daemon-reload"]).await?;
        let running = state(&host, name).await.map_err(|error| failure::shell(&error))?;
        load_balancer::leave(cx, &host, name, &running).await?;
        // Without `--no-block`, the call would wait until the unit reports that it is ready.
        systemd::restart(&host, host.unit(name), &["--no-block"]).await?;
        let before = state(&host, name).await.or_log().map_or(running.restarts, |state| state.restarts);
        Ok(pending(&number(before), format!("waiting for {name} to start"), POLL_INTERVAL))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let name = args::text(cx, "component")?;
        let interval = next_poll(cx, POLL_INTERVAL);
        let waits = |reason: String| pending(handle, reason, interval);
        let is = match host.answered(state(&host, name).await)? {
            Ok(state) => state,
            Err(reason) => return Ok(pending(handle, reason, interval)),
        };
        let loops = i64::try_from(is.restarts).unwrap_or(i64::MAX) - read_number(Some(handle));
        if loops > 0 || is.unit.starts_with("failed") {
            let looping = format!("{name} on {} is crash-looping: {}", host.name, is.unit);
            let failure = with_journal(&host, Failure::transient(looping.clone()), host.unit(name)).await;
            if failure.class == FailureClass::Final || loops >= MOST_RESTARTS || is.unit.starts_with("failed")
            {
                load_balancer::come_back(cx, &host, name).await?;
                return Err(failure);
            }
            return Ok(waits(looping));
        }
        if !is.is_active() {
            return Ok(waits(format!("{name} on {} is {}", host.name, is.unit)));
        }
        if !is.current {
            return Ok(waits(format!("{name} on {} is still running the old binary", host.name)));
        }
        if let Some(reason) = health_problem(&host, named(name)?, &is.flags).await {
            return Ok(pending(handle, reason, interval));
        }
        load_balancer::come_back(cx, &host, name).await?;
        Ok(Progress::Done(Value::Text(format!("{name} is healthy"))))
    }
}
