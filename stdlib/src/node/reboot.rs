//! `reboot`: reboots a node, and waits until it has a new boot ID and its kubelet reports this ID. A host that is not a
//! node of the cluster only has to answer.
//!
//! Before the reboot, kup writes the old boot ID to a file on the node. After a crash, another
//! process can therefore see whether the reboot has happened, and no node is rebooted twice.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, ShellError};
use serde::{Deserialize, Serialize};

use crate::args::{RebootArgs, VerbArgs};
use crate::host::{FOLDER, Host, background, failure};
use crate::packages::needs_reboot;
use crate::verb::{Result, done, needs_with, pending};
use crate::{api, handle, health};

/// The file with the ID of the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// How often the node is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Reboot;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The boot ID before the reboot.
    boot: String,
    /// The second in which the API has first failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<u64>,
}

#[async_trait]
impl Action for Reboot {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let boot = boot_id(&host).await?;
        let asked = host.read(&marker(cx)).await?;
        if asked.as_deref().is_some_and(|before| before.trim() != boot) {
            return Ok(done(format!("{} was rebooted", host.name)));
        }
        if asked.is_none() && !RebootArgs::of(cx)?.always && !needs_reboot(&host).await? {
            let name = &host.name;
            return Ok(done(format!("{name} does not need a reboot; `always=true` forces one")));
        }
        let now = format!("boot {}", boot.split('-').next().unwrap_or_default());
        Ok(needs_with(now, "a new boot", Value::Text(boot)))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let boot = before.as_text().unwrap_or_default();
        host.write_private(&marker(cx), &format!("{boot}\n")).await?;
        match host.shell.run(&Command::change(["systemctl", "reboot"])).await {
            Ok(output) if !output.ok() => return Err(failure::classify("systemctl reboot", &output)),
            // The reboot may close the connection. The boot ID shows later whether it has happened.
            Ok(_) | Err(ShellError::Lost { .. }) => {}
            Err(error) => return Err(failure::shell(&error)),
        }
        let handle = handle::write(&Handle { boot: boot.to_string(), outage: None });
        Ok(pending(&handle, format!("{} is shutting down", host.name), POLL_INTERVAL))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let boot = match host.answered(host.shell.read(BOOT_ID).await)? {
            Ok(Some(bytes)) => String::from_utf8_lossy(&bytes).trim().to_string(),
            Ok(None) => return Err(Failure::last(format!("{} has no {BOOT_ID}", host.name))),
            Err(reason) => return Ok(pending(handle, reason, POLL_INTERVAL)),
        };
        let mut known: Handle = handle::read(handle)?;
        if boot == known.boot {
            return Ok(pending(handle, format!("{} has not shut down yet", host.name), POLL_INTERVAL));
        }
        let is_node = host.node.as_ref().is_none_or(|node| !node.outside_cluster);
        if let Some(kube) = cx.ports.kube.as_ref().filter(|_| is_node) {
            // The apiserver may run on this node and may still be starting, so errors are not failures.
            let reason = match api::live_node(kube, &host.name).await {
                Ok(node) if node.boot_id == boot => health::node::problem(&node),
                Ok(_) => {
                    Some(format!("the kubelet on {} has not reported the new boot ID", host.name).into())
                }
                Err(failure) => {
                    Some(health::servers::explain_outage(cx, failure.reason(), &mut known.outage).await)
                }
            };
            if let Some(reason) = reason {
                let reason = reason.because(health::kubelet_service::crash(&host).await);
                return Ok(pending(&handle::write(&known), reason, POLL_INTERVAL));
            }
        }
        Ok(Progress::Done(Value::Text(format!("boot {}", boot.split('-').next().unwrap_or_default()))))
    }
}

async fn boot_id(host: &Host) -> Result<String> {
    let text = host.read(BOOT_ID).await?;
    text.map(|text| text.trim().to_string())
        .ok_or_else(|| Failure::last(format!("{} has no {BOOT_ID}", host.name)))
}

fn marker(cx: &Context) -> String {
    format!("{FOLDER}/{}", background::step_file(cx, "boot"))
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;

    use super::*;
    use crate::packages::kernels::RELEASE;
    use crate::testing::fixture::{self, Fixture, perform};
    use crate::verb::record;

    const MARKER: &str = "/var/lib/kup/r1-a2906e1d50.boot";

    fn fixture() -> Fixture {
        let fixture = Fixture::default().file(BOOT_ID, "old-1\n").loses("systemctl reboot");
        fixture.cluster.node("n1", "v1.34.4", false);
        fixture
    }

    fn booted(fixture: &Fixture, id: &str) {
        let mut node = fixture.cluster.get("/api/v1/nodes/n1");
        node["status"]["nodeInfo"]["bootID"] = serde_json::json!(id);
        fixture.cluster.put("/api/v1/nodes/n1", node);
    }

    async fn poll(cx: &Context, handle: &Value) -> String {
        match Reboot.poll(cx, handle).await.unwrap() {
            Progress::Noted(note) => panic!("{note}"),
            Progress::Pending { reason, .. } => reason.to_string(),
            Progress::Done(value) => format!("done: {value}"),
        }
    }

    #[tokio::test]
    async fn done_when_the_kubelet_reports_the_new_boot() {
        let fixture = fixture();
        let cx = fixture.step(&[("always", Value::Bool(true))]);
        let Check::Needs { undo_state: before, current: now, .. } = Reboot.check(&cx).await.unwrap() else {
            panic!()
        };
        assert_eq!(now, "boot old");
        let Progress::Pending { handle, .. } = Reboot.start(&cx, &before).await.unwrap() else { panic!() };
        assert_eq!(fixture.content(MARKER).as_deref(), Some("old-1\n"));
        assert_eq!(poll(&cx, &handle).await, "n1 has not shut down yet");
        let fixture = fixture.file(BOOT_ID, "new-1\n");
        assert_eq!(poll(&cx, &handle).await, "the kubelet on n1 has not reported the new boot ID");
        booted(&fixture, "new-1");
        assert_eq!(poll(&cx, &handle).await, "done: boot new");
    }

    #[tokio::test]
    async fn does_not_reboot_a_node_twice_in_a_run() {
        let fixture = fixture().file(MARKER, "older\n");
        let cx = fixture.step(&[("always", Value::Bool(true))]);
        assert_eq!(Reboot.check(&cx).await, Ok(Check::Done("n1 was rebooted".into())));
        // The reboot was requested, but the boot ID has not changed, so it has not happened.
        let fixture = fixture.file(MARKER, "old-1\n");
        let cx = fixture.step(&[("always", Value::Bool(false))]);
        assert!(matches!(Reboot.check(&cx).await, Ok(Check::Needs { .. })));
    }

    #[tokio::test]
    async fn reboots_only_if_needed_unless_always_is_set() {
        let test = "test -e /var/run/reboot-required";
        let cx = fixture().ends(test, 1, "", "").step(&[("always", Value::Bool(false))]);
        let note = "n1 does not need a reboot; `always=true` forces one";
        assert_eq!(Reboot.check(&cx).await, Ok(Check::Done(note.into())));
        let cx = fixture().says(test, "").step(&[("always", Value::Bool(false))]);
        assert!(matches!(Reboot.check(&cx).await, Ok(Check::Needs { .. })));
    }

    async fn with_dnf(fixture: Fixture) -> Result<bool> {
        let mut cx = fixture.step(&[("always", Value::Bool(false))]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        Ok(matches!(Reboot.check(&cx).await?, Check::Needs { .. }))
    }

    #[tokio::test]
    async fn with_dnf_the_exit_code_alone_does_not_ask_for_a_reboot() {
        let program = "needs-restarting -r";
        let command = "dnf needs-restarting -r";
        let required = "Reboot is required to fully utilize these updates.\n";
        let missing = || fixture().ends(program, 1, "", "sudo: needs-restarting: command not found\n");
        assert_eq!(with_dnf(fixture().says(program, "")).await, Ok(false));
        assert_eq!(with_dnf(fixture().ends(program, 1, required, "")).await, Ok(true));
        assert_eq!(with_dnf(missing().says(command, "")).await, Ok(false));
        assert_eq!(with_dnf(missing().ends(command, 1, required, "")).await, Ok(true));
        let failure = with_dnf(missing().ends(command, 1, "", "No such command: needs-restarting.")).await;
        assert!(failure.unwrap_err().hint.contains("install dnf-utils"));
        let failure =
            with_dnf(fixture().ends(program, 1, "", "sudo-rs: interactive authentication is required")).await;
        assert!(failure.unwrap_err().hint.contains("--ask-sudo-password"));
    }

    #[tokio::test]
    async fn with_dnf_only_a_newer_kernel_of_the_same_series_needs_a_reboot() {
        for (running, other, wanted) in [
            ("6.12.40-63.114.amzn2023.x86_64", "6.12.46-66.121.amzn2023.x86_64", true),
            ("6.1.150-174.273.amzn2023.x86_64", "6.12.46-66.121.amzn2023.x86_64", false),
            ("5.14.0-427.13.1.el9_4.x86_64", "5.14.0-503.11.1.el9_5.x86_64+debug", false),
        ] {
            let boot = format!("vmlinuz-{running}\nvmlinuz-{other}\n");
            let fixture = fixture().says("needs-restarting -r", "").says("ls -A /boot", &boot);
            assert_eq!(with_dnf(fixture.file(RELEASE, running)).await, Ok(wanted), "{other}");
        }
    }

    #[tokio::test]
    async fn a_host_outside_the_cluster_only_has_to_answer() {
        let mut cx = Fixture::default().file(BOOT_ID, "new-1\n").step(&[("always", Value::Bool(false))]);
        fixture::node(&mut cx).outside_cluster = true;
        assert_eq!(poll(&cx, &record([("boot", Value::Text("old-1".into()))])).await, "done: boot new");
    }

    #[tokio::test]
    async fn waits_for_a_program_that_blocks_the_reboot() {
        let said = "Call to Reboot failed: Operation denied due to active block inhibitor";
        let fixture = Fixture::default().file(BOOT_ID, "old-1\n").ends("systemctl reboot", 1, "", said);
        let failure = perform(&Reboot, &fixture.step(&[("always", Value::Bool(true))])).await.unwrap_err();
        assert!(failure.is_busy() && failure.hint.contains("systemd-inhibit --list"), "{failure:?}");
    }

    #[tokio::test]
    async fn a_newer_kernel_in_boot_needs_a_reboot() {
        let all =
            "config-6.1.0-40-amd64\nvmlinuz-6.1.0-9-amd64\nvmlinuz-6.1.0-37-amd64\nvmlinuz-6.1.0-40-amd64\n";
        for (running, wanted) in
            [("6.1.0-37-amd64\n", true), ("6.1.0-40-amd64\n", false), ("5.10.0-1-cloud\n", false)]
        {
            let fixture =
                fixture().ends("test -e /var/run/reboot-required", 1, "", "").says("ls -A /boot", all);
            let cx = fixture.file(RELEASE, running).step(&[("always", Value::Bool(false))]);
            assert_eq!(matches!(Reboot.check(&cx).await, Ok(Check::Needs { .. })), wanted, "{running}");
        }
    }

    #[tokio::test]
    async fn reports_a_node_that_refuses_to_reboot() {
        let refuses =
            Fixture::default().file(BOOT_ID, "old-1\n").ends("systemctl reboot", 1, "", "Access denied");
        let failure = perform(&Reboot, &refuses.step(&[("always", Value::Bool(true))])).await.unwrap_err();
        assert!(failure.message.contains("systemctl reboot"), "{}", failure.message);
    }
}
