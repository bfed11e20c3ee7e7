//! `os updates`: returns how many operating system packages of a node have updates, and whether it needs a reboot.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::host::Host;
use crate::os::available_updates::{self, AvailableUpdates};
use crate::packages::needs_reboot;
use crate::verb::{Result, needs, with_fields};

pub(crate) struct OsUpdates;

#[async_trait]
impl Action for OsUpdates {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        // The plan refuses this, but an older kup may have started the run.
        if let Some(finding) = available_updates::missing_release(cx, &host)? {
            return Err(Failure::of(vec![finding]));
        }

        let packages = available_updates::packages(cx, &host).await?;
        packages.update_all().await?;
        let updates = AvailableUpdates::of(&packages).await?;
        let reboot = needs_reboot(&host).await?;
        let wanted = Value::Bool(reboot || !updates.own.is_empty());
        let more = [("reboot", Value::Bool(reboot)), ("wanted", wanted)];
        Ok(Progress::Done(with_fields(&updates.record(), more)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{self, Fixture, perform};

    const UPDATE: &str = "apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0";
    const ASK: &str = "apt-get -s -q --with-new-pkgs upgrade -o APT::Color=0";
    const REBOOT: &str = "test -e /var/run/reboot-required";

    #[tokio::test]
    async fn reports_updates_and_a_needed_reboot() {
        let fixture = Fixture::default()
            .says(UPDATE, "")
            .says(ASK, "Inst openssl [1] (2 x [amd64])\n")
            .ends(REBOOT, 1, "", "")
            .says("ls -A /boot", "");
        let given = perform(&OsUpdates, &fixture.step(&[])).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 1, kernel: false, reboot: false, wanted: true}");
        expect_test::expect![[r#"
            apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0
            apt-get -s -q --with-new-pkgs upgrade -o APT::Color=0
            test -e /var/run/reboot-required
            ls -A /boot
        "#]]
        .assert_eq(&fixture.sent());
    }

    #[tokio::test]
    async fn a_needed_reboot_is_work() {
        let fixture = Fixture::default().says(UPDATE, "").says(ASK, "").says(REBOOT, "");
        let given = perform(&OsUpdates, &fixture.step(&[])).await.unwrap();
        assert_eq!(given.to_string(), "{packages: 0, kernel: false, reboot: true, wanted: true}");
    }

    #[tokio::test]
    async fn amazon_linux_without_a_release_is_never_up_to_date() {
        let mut cx = Fixture::default().step(&[]);
        fixture::node(&mut cx).os = "Amazon Linux 2023.8.20250915".to_string();
        let failure = perform(&OsUpdates, &cx).await.unwrap_err();
        assert!(failure.hint.contains("`--set release=latest`"), "{failure:?}");
    }

    #[tokio::test]
    async fn fails_if_the_index_cannot_be_read() {
        let fixture = Fixture::default()
            .ends(UPDATE, 100, "", "E: The repository 'http://x' is not signed.")
            .says(ASK, "");
        perform(&OsUpdates, &fixture.step(&[])).await.unwrap_err();
        assert!(!fixture.sent().contains(ASK));
    }
}
