//! `os upgrade`: upgrades all operating system packages of a node, but no Kubernetes packages, and no runtime to another
//! minor version.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::{Command, Output};
use serde::{Deserialize, Serialize};

use crate::args::{self, OsUpgradeArgs, VerbArgs};
use crate::checks::Findings;
use crate::commands::run_script;
use crate::finding::UNHELD_PACKAGES;
use crate::handle;
use crate::host::{Host, background};
use crate::os::available_updates::{self, AvailableUpdates, UpdateSummary};
use crate::os::holds;
use crate::packages::{NodePackages, needs_reboot};
use crate::verb::{Result, needs_with, with_fields};

const WHAT: &str = "the upgrade";

pub(crate) struct OsUpgrade;

/// The fields that this verb adds to the handle of its unit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    before: UpdateSummary,
}

#[async_trait]
impl Action for OsUpgrade {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let updates = AvailableUpdates::of(&available_updates::packages(cx, &host).await?).await?;
        let warnings = Vec::from_iter(updates.runtimes.iter().map(|runtime| runtime.excluded(&host.name)));
        if updates.own.is_empty() {
            let findings = Findings { warnings, ..Findings::default() };
            let summary = format!("{} has no pending package updates", host.name);
            return findings.conclude(summary, "").map(Check::Done);
        }
        if OsUpgradeArgs::of(cx)?.script.is_some() {
            run_script::read(cx, "script").await?;
        }

        // A step with work has no warnings, so the plan shows them with the change.
        let mut desired = "up to date".to_string();
        for warning in warnings {
            desired += &format!(", but {}. Fix: {}", warning.text, warning.hint);
        }
        Ok(needs_with(updates.text(), desired, updates.record()))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let before: UpdateSummary = handle::read(before)?;
        let packages = available_updates::packages(cx, &host).await?;
        if let Some(unit) = background::find_if_long(cx, &host).await? {
            return Ok(background::started(cx, &handle::add(&unit, &Handle { before }), &host, WHAT));
        }

        let script = OsUpgradeArgs::of(cx)?.script;
        let mut updates = AvailableUpdates::of(&packages).await?;
        if script.is_some() && cx.accepted.contains(&UNHELD_PACKAGES.on(&host.name, "").name()) {
            // The plan has named the new version of the runtime, and the user answers for the script.
            updates.runtimes.clear();
        }
        let except = holds::to_exclude(&packages, &updates, script.is_some())
            .map_err(|finding| Failure::last(finding.text.clone()).with_hint(finding.hint.clone()))?;

        let command = match script {
            Some(_) => Command::change(run_script::bring(cx, &host, "script").await?),
            None => packages.upgrade(&except).await?,
        };
        if cx.long {
            let unit = background::begin(cx, &host, &host.with_proxies(command).await?).await?;
            return Ok(background::started(cx, &handle::add(&unit, &Handle { before }), &host, WHAT));
        }
        ended(cx, &packages, before, &host.run(command).await?).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let Handle { before } = handle::read(handle)?;
        let evaluate = async |host, output| ended(cx, &NodePackages::of(&host).await?, before, &output).await;
        background::follow(cx, handle, WHAT, evaluate).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

/// Implements `check os script`.
pub(super) async fn check_script(cx: &Context) -> Result<String> {
    match args::optional_text(cx, "file") {
        Some(_) => run_script::read(cx, "file").await.map(|(file, _)| format!("found {file}")),
        None => Ok("no update script is set".to_string()),
    }
}

/// Evaluates an upgrade that has ended.
async fn ended(
    cx: &Context,
    packages: &NodePackages<'_>,
    before: UpdateSummary,
    output: &Output,
) -> Result<Progress> {
    packages.expect_change(WHAT, output, can_repeat(cx, packages.host, before)).await?;

    // A new kernel needs a reboot, even if nothing on the node reports it.
    let reboot = before.kernel || needs_reboot(packages.host).await?;
    Ok(Progress::Done(with_fields(&handle::write(&before), [("reboot", Value::Bool(reboot))])))
}

/// Returns whether a failed upgrade has changed no package. kup cannot tell what a user's script has done.
async fn can_repeat(cx: &Context, host: &Host, before: UpdateSummary) -> Result<bool> {
    if OsUpgradeArgs::of(cx)?.script.is_some() {
        return Ok(false);
    }
    let pending = AvailableUpdates::of(&available_updates::packages(cx, host).await?).await?;
    Ok(pending.own.len() == before.packages)
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;
    use engine::problem::FailureClass;

    use super::*;
    use crate::testing::fixture::{self, Fixture, perform};

    const ASK: &str = "apt-get -s -q --with-new-pkgs upgrade -o APT::Color=0";
    const UPGRADE: &str = "apt-get upgrade -y -q --with-new-pkgs -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold -o APT::Color=0";
    const OPENSSL: &str = "Inst openssl [1] (2 x [amd64])\n";
    const REBOOT: &str = "test -e /var/run/reboot-required";

    #[tokio::test]
    async fn upgrades_packages_and_reports_a_needed_reboot() {
        let fixture = Fixture::default()
            .says(ASK, OPENSSL)
            .says(UPGRADE, "Setting up openssl (2) ...\n")
            .says(REBOOT, "");
        let given = perform(&OsUpgrade, &fixture.step(&[])).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 1, kernel: false, reboot: true}");
    }

    #[tokio::test]
    async fn only_real_commands_have_backticks() {
        let failure =
            async |fixture: Fixture| perform(&OsUpgrade, &fixture.step(&[])).await.unwrap_err().message;
        let upgrade = |stderr| Fixture::default().says(ASK, OPENSSL).ends(UPGRADE, 100, "", stderr);
        assert_eq!(failure(upgrade("broken")).await, "the upgrade failed with exit code 100");
        assert_eq!(failure(upgrade("No space left on device")).await, "the upgrade: the node's disk is full");
        let question = Fixture::default().ends(ASK, 100, "", "broken");
        assert_eq!(failure(question).await, "`apt-get` failed with exit code 100");

        let cx = Fixture::default().step(&[]);
        let progress = background::started(&cx, &Value::None, &Host::of(&cx).unwrap(), WHAT);
        let Progress::Pending { reason, .. } = progress else { panic!() };
        assert_eq!(reason.to_string(), "the upgrade is running");
    }

    #[tokio::test]
    async fn an_unknown_error_is_retried_only_if_no_package_has_changed() {
        for (code, pending, class) in [
            (0, OPENSSL, FailureClass::Transient),
            (0, "", FailureClass::Final),
            (100, "", FailureClass::Final),
        ] {
            let fixture =
                Fixture::default().says(ASK, OPENSSL).says(ASK, OPENSSL).ends(ASK, code, pending, "");
            let fixture = fixture.ends(UPGRADE, 100, "", "broken");
            assert_eq!(perform(&OsUpgrade, &fixture.step(&[])).await.unwrap_err().class, class);
        }

        let script = ("script", Value::Path("update.sh".into()));
        let cx = Fixture::default().says(ASK, OPENSSL).step(&[script]);
        let before = UpdateSummary { packages: 1, kernel: false };
        assert_eq!(can_repeat(&cx, &Host::of(&cx).unwrap(), before).await, Ok(false));
    }

    #[tokio::test]
    async fn a_new_kernel_needs_a_reboot() {
        let kernel = "Inst linux-image-6.1.0-40-amd64 (6.1.153-1 x [amd64])\n";
        let fixture = Fixture::default().says(ASK, kernel).says(UPGRADE, "").ends(REBOOT, 1, "", "");
        let given = perform(&OsUpgrade, &fixture.step(&[])).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 1, kernel: true, reboot: true}");
    }

    #[tokio::test]
    async fn does_nothing_without_updates() {
        let check = OsUpgrade.check(&Fixture::default().says(ASK, "").step(&[])).await;
        assert_eq!(check, Ok(Check::Done("n1 has no pending package updates".into())));
        let mut cx =
            Fixture::default().says("dnf -q repoquery --upgrades --qf %{name} %{version}\\n", "").step(&[]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        assert!(matches!(OsUpgrade.check(&cx).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn refuses_to_change_kubernetes_packages() {
        let both = format!("{OPENSSL}Inst kubelet [1.34.1-1.1] (1.34.4-1.1 kubernetes [amd64])\n");
        let fixture = Fixture::default().says(ASK, &both);
        let failure = perform(&OsUpgrade, &fixture.step(&[])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert_eq!(
            failure.message,
            "the OS update would also change the version of kubelet, because they are not held"
        );
        assert_eq!(failure.hint, "hold them on the node: apt-mark hold kubelet");
        assert!(!fixture.sent().contains(UPGRADE));
        let asks = "dnf -q repoquery --upgrades --qf %{name} %{version}\\n";
        let locks = "dnf -q versionlock list --disablerepo=*";
        let mut cx = Fixture::default().says(asks, "kubelet\nopenssl\n").says(locks, "").step(&[]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        let failure = perform(&OsUpgrade, &cx).await.unwrap_err();
        assert!(failure.hint.ends_with("exclude=kubelet"), "{}", failure.hint);
    }

    #[tokio::test]
    async fn keeps_packages_of_k3s_and_rke2() {
        let said = "openssl\nrke2-agent\nrke2-common\nk3s-selinux\n";
        let upgrade = "dnf -y upgrade --exclude=k3s-selinux --exclude=rke2-agent --exclude=rke2-common";
        let fixture = Fixture::default()
            .says("dnf -q repoquery --upgrades --qf %{name} %{version}\\n", said)
            .says("dnf -q versionlock list --disablerepo=*", "")
            .says(upgrade, "Complete!\n")
            .ends("needs-restarting -r", 0, "", "");
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        let given = perform(&OsUpgrade, &cx).await.unwrap();
        assert_eq!(given.get("packages"), Some(&Value::Number(1)));
        let apt = Fixture::default().says(ASK, &format!("{OPENSSL}Inst k3s [1] (2 x [amd64])\n"));
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n k3s";
        let upgrade = format!("{UPGRADE} k3s=1");
        let apt = apt.says(query, "k3s 1 installed\n").says(&upgrade, "").says(REBOOT, "");
        perform(&OsUpgrade, &apt.step(&[])).await.unwrap();
        assert!(apt.sent().contains(&upgrade));
    }

    #[tokio::test]
    async fn runs_a_script_instead_of_the_package_manager() {
        let fixture = Fixture::default()
            .file("/playbooks/patch.sh", "echo patched\n")
            .says(ASK, OPENSSL)
            .says("sh /run/kup/r1-a2906e1d50.script", "patched\n")
            .ends(REBOOT, 1, "", "");
        let cx = fixture.step(&[("script", Value::Path("./patch.sh".into()))]);
        let given = perform(&OsUpgrade, &cx).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 1, kernel: false, reboot: false}");
        assert!(!fixture.sent().contains(UPGRADE));
        assert!(fixture.content("/run/kup/r1-a2906e1d50.script").is_some());
    }

    #[tokio::test]
    async fn a_plan_reports_a_missing_script() {
        let fixture = Fixture::default().says(ASK, OPENSSL);
        let script = Value::Path("./patch.sh".into());
        let failure = OsUpgrade.check(&fixture.step(&[("script", script)])).await.unwrap_err();
        assert_eq!((failure.message.as_str(), failure.certain), ("/playbooks/patch.sh does not exist", true));
    }

    #[tokio::test]
    async fn runs_detached_and_is_followed() {
        let show = "systemctl show kup-r1-a2906e1d50-1.service -p LoadState,ActiveState,SubState,Result,ExecMainCode,ExecMainStatus";
        let fixture = Fixture::default()
            .says(ASK, OPENSSL)
            .says(show, "LoadState=not-found\n")
            .says(show, "LoadState=loaded\nActiveState=active\nSubState=running\n")
            .says(show, "LoadState=loaded\nActiveState=active\nSubState=exited\nResult=success\nExecMainCode=1\nExecMainStatus=0\n")
            .says(REBOOT, "");
        let mut cx = fixture.step(&[]);
        cx.long = true;
        let given = perform(&OsUpgrade, &cx).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 1, kernel: false, reboot: true}");
        assert!(
            fixture.sent().contains("--setenv=NEEDRESTART_MODE=l"),
            "needrestart must not restart the kubelet"
        );
    }

    #[tokio::test]
    async fn completes_an_interrupted_dpkg_and_retries() {
        let fixture = Fixture::default().says(ASK, OPENSSL).says("dpkg --configure -a", "").ends(
            UPGRADE,
            100,
            "",
            "E: dpkg was interrupted, you must manually run 'dpkg --configure -a'",
        );
        let failure = perform(&OsUpgrade, &fixture.step(&[])).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Transient);
        assert!(fixture.sent().contains("dpkg --configure -a"));
    }

    #[tokio::test]
    async fn amazon_linux_gets_its_updates_from_the_release_that_the_step_names() {
        let asks = "dnf -q repoquery --upgrades --qf %{name} %{version}\\n";
        let upgrade = "dnf -y upgrade --releasever=latest";
        let fixture = Fixture::default()
            .says(asks, "")
            .says(&format!("{asks} --releasever=latest"), "kernel6.12\n")
            .says("dnf -q versionlock list --disablerepo=*", "")
            .says(upgrade, "");
        let upgraded = async |os: &str, args: &[(&str, Value)]| {
            let mut cx = fixture.step(args);
            let node = fixture::node(&mut cx);
            node.packages = Some(PackageManager::Dnf);
            node.os = os.to_string();
            perform(&OsUpgrade, &cx).await.unwrap().to_string()
        };
        let amazon = "Amazon Linux 2023.8.20250915";
        let latest = [("release", Value::Text("latest".into()))];
        assert_eq!(upgraded("Rocky Linux 9.5", &latest).await, "n1 has no pending package updates");
        assert_eq!(upgraded(amazon, &latest).await, "{packages: 1, kernel: true, reboot: true}");
        assert!(fixture.sent().contains(upgrade));
    }
}
