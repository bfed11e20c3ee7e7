//! `restore kubelet configuration`: restores the file that `kubeadm upgrade node` has backed up. An
//! older kubelet may not understand the configuration of the newer one. It also gets the socket of its container runtime back.
//!
//! The Node object does not show whether a node needs this: kubeadm writes the configuration before the new kubelet starts, and
//! that kubelet may never report its version. The backups of the installed kubeadm show it.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use runtime::action::{Action, Check, Context, Progress};

use crate::host::binary::version_of;
use crate::host::{FOLDER, Host, needs_restart};
use crate::kubeadm::kubelet_files::{CONFIG, KubeletFiles};
use crate::kubeadm::reconfigure::write_kubelet_configuration::current;
use crate::node::restart_kubelet::running_version;
use crate::verb::{Result, done, needs_with};
use crate::{api, args};

/// The folder with kubeadm's backups. Each upgrade creates a subfolder `kubeadm-kubelet-configNUMBER`.
const BACKUPS: &str = "/etc/kubernetes/tmp";
const BACKUP: &str = "kubeadm-kubelet-config";

/// How long after its backup kubeadm has written the new configuration, in seconds.
const WRITE_TIME: i64 = 60;

pub(crate) struct RestoreKubeletConfiguration;

#[async_trait]
impl Action for RestoreKubeletConfiguration {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let to = args::version(cx, "to")?.release();
        let host = Host::of(cx)?;
        let replaced = host.read(&aside(cx)).await?;
        let now = current(&host).await?;
        if replaced.as_ref().is_some_and(|replaced| *replaced != now) {
            return Ok(done("already restored"));
        }
        let node = api::live_node(&api::client(&cx.ports)?, &host.name).await?;
        let upgrade = ConfigurationUpgrade::find(&host, &to).await?;
        let is_old = running_version(&node).is_some_and(|version| version.release() <= to);
        if is_old && !upgrade.as_ref().is_some_and(|upgrade| upgrade.is_last_change) {
            return Ok(done(format!("the kubelet is not newer than {to}")));
        }

        let files = KubeletFiles::read(cx, &host).await?;
        let is_other = match upgrade {
            Some(upgrade) => upgrade.replaced != now,
            None => backup(&host, &now).await?.is_some(),
        };
        if !is_other && files.for_version(&to) == files {
            return Ok(done("kubeadm has no backup of a different configuration"));
        }
        Ok(needs_with("", "the pre-upgrade configuration", files.with_configuration(Some(now))))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let to = args::version(cx, "to")?.release();
        let files = KubeletFiles::read(cx, &host).await?;
        files.for_version(&to).write(cx, &host).await?;
        if let Some(upgrade) = ConfigurationUpgrade::find(&host, &to).await? {
            host.write(CONFIG, &upgrade.replaced, 0o644).await?;
            return Ok(Progress::Done(Value::None));
        }

        let now = current(&host).await?;
        let Some(old) = backup(&host, &now).await? else { return Ok(Progress::Done(Value::None)) };
        // Save the current file first. After a crash, this shows whether the backup was already
        // restored, so that kup does not restore an even older one.
        host.write_private(&aside(cx), &now).await?;
        host.write(CONFIG, &old, 0o644).await?;
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let (Some(text), files) = KubeletFiles::saved(before) else { return Ok(()) };
        let host = Host::of(cx)?;
        if let Some(files) = files {
            files.write(cx, &host).await?;
        }
        if current(&host).await? != text {
            host.write(CONFIG, text, 0o644).await?;
        }
        host.change(&["rm", "-f", &aside(cx)]).await
    }
}

/// What the installed kubeadm has done to the configuration of a node.
struct ConfigurationUpgrade {
    /// The configuration that it found.
    replaced: String,
    /// Whether nothing else has changed the configuration since.
    is_last_change: bool,
}

impl ConfigurationUpgrade {
    /// Returns `None` if kubeadm is not newer than a version, or has made no backup since its installation.
    async fn find(host: &Host, to: &Version) -> Result<Option<ConfigurationUpgrade>> {
        let names = host.files("-At", BACKUPS).await?;
        let folders = names.iter().filter(|name| name.starts_with(BACKUP));
        let backups: Vec<String> = folders.map(|name| format!("{BACKUPS}/{name}/config.yaml")).collect();
        if backups.is_empty() {
            return Ok(None);
        }

        let file = host.program("kubeadm").map(|program| program.path.as_str());
        let kubeadm = file.unwrap_or("/usr/bin/kubeadm");
        let mut paths = vec![kubeadm, CONFIG];
        paths.extend(backups.iter().map(String::as_str));
        let times = needs_restart::change_times(host, &paths).await?;
        let time = |wanted: &str| times.iter().find(|(_, path)| path == wanted).map(|(time, _)| *time);
        let Some(installed) = time(kubeadm) else { return Ok(None) };

        // The newest one comes first.
        let own: Vec<&String> = backups.iter().filter(|path| time(path) >= Some(installed)).collect();
        let (Some(newest), Some(oldest)) = (own.first(), own.last()) else { return Ok(None) };
        if version_of(host, file.unwrap_or("kubeadm")).await?.release() <= *to {
            return Ok(None);
        }
        let is_last_change = time(CONFIG) <= time(newest).map(|saved| saved + WRITE_TIME);
        Ok(host.read(oldest).await?.map(|replaced| ConfigurationUpgrade { replaced, is_last_change }))
    }
}

/// Returns the path at which a run keeps the replaced file.
fn aside(cx: &Context) -> String {
    let node = cx.node.as_ref().map(|node| node.name.as_str()).unwrap_or_default();
    format!("{FOLDER}/{}-{node}-kubelet-config.yaml", cx.run_id)
}

/// Returns the newest backup that differs from the current configuration, for a node whose kubeadm was replaced since its
/// upgrade. If an upgrade ran twice, the newest backup may be equal to the current configuration.
async fn backup(host: &Host, now: &str) -> Result<Option<String>> {
    for name in host.files("-At", BACKUPS).await?.iter().filter(|name| name.starts_with(BACKUP)) {
        let text = host.read(&format!("{BACKUPS}/{name}/config.yaml")).await?;
        if text.as_ref().is_some_and(|text| text != now) {
            return Ok(text);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};

    fn node(running: &str, listing: &str) -> Fixture {
        let fixture = Fixture::default()
            .file(CONFIG, "new\n")
            .file("/etc/kubernetes/tmp/kubeadm-kubelet-config9/config.yaml", "old\n")
            .file("/etc/kubernetes/tmp/kubeadm-kubelet-config1/config.yaml", "new\n")
            .file("/etc/kubernetes/tmp/kubeadm-kubelet-config5/config.yaml", "older\n")
            .says("ls -At /etc/kubernetes/tmp", listing);
        fixture.cluster.node("n1", running, false);
        fixture
    }

    const ALL: &str = "kubeadm-kubelet-config1\nkubeadm-backup-manifests-x\nkubeadm-kubelet-config9\nkubeadm-kubelet-config5\n";

    fn to() -> [(&'static str, Value); 1] {
        [("to", Value::Version("v1.33.4".parse().unwrap()))]
    }

    #[tokio::test]
    async fn restores_the_newest_different_backup_once() {
        let fixture = node("v1.34.2", ALL);
        let cx = fixture.step(&to());
        let Ok(Check::Needs { undo_state: before, .. }) = RestoreKubeletConfiguration.check(&cx).await else {
            panic!()
        };
        perform(&RestoreKubeletConfiguration, &cx).await.unwrap();
        assert_eq!(fixture.content(CONFIG).as_deref(), Some("old\n"));
        let Ok(Check::Done(why)) = RestoreKubeletConfiguration.check(&cx).await else {
            panic!("it continues with the one before")
        };
        assert_eq!(why, "already restored");
        RestoreKubeletConfiguration.undo(&cx, &before).await.unwrap();
        assert_eq!(fixture.content(CONFIG).as_deref(), Some("new\n"));
    }

    #[tokio::test]
    async fn continues_with_the_same_backup_after_a_crash() {
        let fixture = node("v1.34.2", ALL);
        let cx = fixture.step(&to());
        // Only the first of the two files was written.
        let fixture = fixture.file(&aside(&cx), "new\n");
        let cx = fixture.step(&to());
        assert!(matches!(RestoreKubeletConfiguration.check(&cx).await, Ok(Check::Needs { .. })));
        perform(&RestoreKubeletConfiguration, &cx).await.unwrap();
        assert_eq!(fixture.content(CONFIG).as_deref(), Some("old\n"));
        assert!(matches!(RestoreKubeletConfiguration.check(&cx).await, Ok(Check::Done(_))));
    }

    #[tokio::test]
    async fn does_nothing_for_an_old_kubelet_or_without_a_backup() {
        for (running, listing, why) in [
            ("v1.33.4", ALL, "the kubelet is not newer than v1.33.4"),
            ("v1.34.2", "kubeadm-kubelet-config1\n", "kubeadm has no backup of a different configuration"),
        ] {
            let said =
                perform(&RestoreKubeletConfiguration, &node(running, listing).step(&to())).await.unwrap();
            assert_eq!(said.as_text(), Some(why));
        }
    }
}
