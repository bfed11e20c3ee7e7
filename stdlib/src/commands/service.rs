//! `ensure service` and `restart service`: a unit of systemd that the user names.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Command;
use serde::{Deserialize, Serialize};

use crate::host::systemd::property;
use crate::host::unit_log::with_journal;
use crate::host::{Host, failure};
use crate::verb::{Result, done, needs, needs_with};
use crate::{args, handle};

/// How long a service must stay up after its start. systemd reports success as soon as the process exists.
const SETTLE: Duration = Duration::from_secs(2);

/// The state of a service. `None` is a part that does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct ServiceState {
    running: Option<bool>,
    enabled: Option<bool>,
}

impl ServiceState {
    fn wanted(cx: &Context) -> Result<ServiceState> {
        let given =
            |name: &str| if let Some(Value::Bool(value)) = cx.args.get(name) { Some(*value) } else { None };
        let wanted = ServiceState { running: given("running"), enabled: given("enabled") };
        if wanted == ServiceState::default() {
            let hint = "set `running`, `enabled` or both to `true` or `false`";
            return Err(Failure::last("the step specifies no state for the service")
                .with_hint(hint)
                .for_certain());
        }
        Ok(wanted)
    }

    fn text(self) -> String {
        let running = self.running.map(|is| if is { "running" } else { "stopped" });
        let enabled = self.enabled.map(|is| if is { "enabled" } else { "disabled" });
        running.into_iter().chain(enabled).collect::<Vec<_>>().join(" and ")
    }
}

/// Whether each unit in `Also=` was enabled. systemctl enables and disables these units together with the service.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct CompanionUnits {
    also: BTreeMap<String, bool>,
}

/// A service on its host.
struct HostService<'c> {
    cx: &'c Context,
    host: Host,
    name: &'c str,
}

impl<'c> HostService<'c> {
    fn of(cx: &'c Context) -> Result<HostService<'c>> {
        let name = args::text(cx, "name")?;
        // systemctl would take a pattern for many units.
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || ":_.-@\\".contains(c)) {
            let hint = "use a single unit name, such as \"docker\" or \"docker.socket\"";
            return Err(Failure::last(format!("`{name}` is not a valid unit name"))
                .with_hint(hint)
                .for_certain());
        }
        Ok(HostService { cx, host: Host::of(cx)?, name })
    }

    /// Returns the properties of the unit, or `None` if it does not exist.
    async fn show(&self) -> Result<Option<String>> {
        let show = ["systemctl", "show", "-p", "LoadState,ActiveState,UnitFileState", "--", self.name];
        let shown = self.host.ask(Command::read(show)).await?;
        // A process can outlive the file of its unit.
        let is_gone = property(&shown, "LoadState") == "not-found" && !is_active(&shown);
        Ok(if is_gone { None } else { Some(shown) })
    }

    /// Returns those parts of the state that `wanted` has. A missing service is stopped and disabled.
    async fn state(&self, wanted: ServiceState) -> Result<ServiceState> {
        let shown = self.show().await?.unwrap_or_default();
        Ok(ServiceState {
            running: wanted.running.map(|_| is_active(&shown)),
            enabled: wanted.enabled.map(|_| is_enabled(&shown)),
        })
    }

    async fn companions(&self) -> Result<CompanionUnits> {
        // `systemctl show` lacks the section `[Install]`. A missing unit prints nothing.
        let files =
            self.host.run(Command::read(["systemctl", "cat", "--", self.name]).as_root()).await?.stdout;
        let mut also = BTreeMap::new();
        for line in files.lines() {
            let Some(names) = line.trim().strip_prefix("Also=") else { continue };
            for name in names.split_whitespace() {
                // `systemctl show` refuses specifiers and templates.
                if name.contains('%') || name.contains("@.") {
                    continue;
                }
                let unit = HostService { cx: self.cx, host: self.host.clone(), name };
                also.insert(name.to_string(), is_enabled(&unit.show().await?.unwrap_or_default()));
            }
        }
        Ok(CompanionUnits { also })
    }

    async fn control(&self, verb: &str) -> Result<()> {
        let output = self.host.run(Command::change(["systemctl", verb, "--", self.name])).await?;
        if output.ok() {
            return Ok(());
        }
        let failure = failure::classify(&format!("systemctl {verb} {}", self.name), &output);
        Err(with_journal(&self.host, failure, self.name).await)
    }

    /// Starts or restarts the service with the current files of its unit.
    async fn start(&self, verb: &str) -> Result<()> {
        self.clear_failure().await?;
        self.control(verb).await?;
        self.cx.ports.clock.sleep(SETTLE).await;
        Ok(())
    }

    /// Lets systemd forget earlier failures. After some of them, it refuses to start a unit.
    async fn clear_failure(&self) -> Result<()> {
        self.host.run(Command::change(["systemctl", "reset-failed", "--", self.name])).await.map(drop)
    }

    async fn change_to(&self, wanted: ServiceState) -> Result<()> {
        self.host.change(&["systemctl", "daemon-reload"]).await?;
        let now = self.state(wanted).await?;
        if now.enabled != wanted.enabled {
            self.control(if wanted.enabled == Some(true) { "enable" } else { "disable" }).await?;
        }

        if wanted.running == Some(true) && now.running != wanted.running {
            self.start("start").await?;
        } else if wanted.running == Some(false) && self.show().await?.is_some() {
            // This also ends the restarts of a service that crashes.
            self.control("stop").await?;
            self.clear_failure().await?;
        }
        self.expect(wanted).await
    }

    /// Fails unless the service has a state.
    async fn expect(&self, wanted: ServiceState) -> Result<()> {
        let now = self.state(wanted).await?;
        if now == wanted {
            return Ok(());
        }

        let text = format!("{} on {} is {}, not {}", self.name, self.host.name, now.text(), wanted.text());
        let hint = format!(
            "check `systemctl status {}` on that node; a unit without `[Install]` cannot be enabled",
            self.name
        );
        Err(with_journal(&self.host, Failure::last(text).with_hint(hint), self.name).await)
    }
}

fn is_enabled(shown: &str) -> bool {
    matches!(property(shown, "UnitFileState"), "enabled" | "alias")
}

fn is_active(shown: &str) -> bool {
    matches!(property(shown, "ActiveState"), "active" | "reloading")
}

pub(super) struct EnsureService;

#[async_trait]
impl Action for EnsureService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let service = HostService::of(cx)?;
        let wanted = ServiceState::wanted(cx)?;
        let now = service.state(wanted).await?;
        if now == wanted {
            return Ok(done(format!("{} is {}", service.name, now.text())));
        }

        let mut before = handle::write(&now);
        if now.enabled != wanted.enabled {
            before = handle::add(&before, &service.companions().await?);
        }
        Ok(needs_with(now.text(), wanted.text(), before))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        HostService::of(cx)?.change_to(ServiceState::wanted(cx)?).await?;
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let service = HostService::of(cx)?;
        service.change_to(handle::read(before)?).await?;

        let companions: CompanionUnits = handle::read(before)?;
        for (name, was_enabled) in &companions.also {
            let unit = HostService { cx, host: service.host.clone(), name };
            unit.change_to(ServiceState { running: None, enabled: Some(*was_enabled) }).await?;
        }
        Ok(())
    }
}

pub(super) struct RestartService;

#[async_trait]
impl Action for RestartService {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let service = HostService::of(cx)?;
        if args::is(cx, "stopped", "skip") {
            // A service that has failed was not stopped on purpose.
            let shown = service.show().await?;
            if shown.is_none_or(|shown| property(&shown, "ActiveState") == "inactive") {
                return Ok(done(format!("{} is stopped", service.name)));
            }
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let service = HostService::of(cx)?;
        service.host.change(&["systemctl", "daemon-reload"]).await?;
        service.start("restart").await?;
        service.expect(ServiceState { running: Some(true), enabled: None }).await?;
        Ok(Progress::Done(Value::None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    /// Returns a host whose service and socket are in these states, one for each query.
    fn host(service: &[&str], socket: &[&str]) -> Fixture {
        let mut fixture = Fixture::default()
            .says("systemctl cat -- iscsid", "[Install]\nAlso=iscsid.socket other@%i.service\n")
            .says("systemctl daemon-reload", "")
            .says("systemctl disable -- iscsid", "")
            .says("systemctl enable -- iscsid.socket", "");
        for (unit, states) in [("iscsid", service), ("iscsid.socket", socket)] {
            for state in states {
                let show = format!("systemctl show -p LoadState,ActiveState,UnitFileState -- {unit}");
                fixture = fixture.says(&show, &format!("UnitFileState={state}\n"));
            }
        }
        fixture
    }

    #[tokio::test]
    async fn the_undo_restores_a_socket_that_systemctl_disables_with_its_service() {
        for socket in ["enabled", "disabled"] {
            let fixture = host(&["disabled", "enabled", "disabled"], &[socket, "disabled", socket]);
            let cx = fixture.step(&[("name", Value::Text("iscsid".into())), ("enabled", Value::Bool(true))]);
            let Ok(Check::Needs { undo_state, .. }) = EnsureService.check(&cx).await else { panic!() };

            EnsureService.undo(&cx, &undo_state).await.unwrap();

            assert_eq!(fixture.sent().contains("enable -- iscsid.socket"), socket == "enabled");
        }
    }
}
