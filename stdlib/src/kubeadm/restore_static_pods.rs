//! `restore static pods`: restores the manifests that kubeadm has backed up during the upgrade of a node. The
//! controller manager and the scheduler come first, because they must not be newer than their apiserver. The manifest
//! of etcd stays, because an older minor release cannot read its data.
//! https://kubernetes.io/releases/version-skew-policy/

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use serde::{Deserialize, Serialize};

use crate::components::configuration::CLUSTER;
use crate::host::Host;
use crate::kubeadm::emulation::{self, ApiServerVersion};
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::kubeadm::upgrade::{self, ControlPlanePod};
use crate::verb::{Result, done, needs, needs_with, pending, text_fields};
use crate::{api, args, handle};

/// The folder with kubeadm's backups. Each upgrade creates a subfolder `kubeadm-backup-manifests-TIME`.
pub(super) const BACKUPS: &str = "/etc/kubernetes/tmp";
const BACKUP: &str = "kubeadm-backup-manifests-";

/// The components in the order of a downgrade, which is the reverse of an upgrade.
const COMPONENTS: [&str; 3] = ["kube-scheduler", "kube-controller-manager", "kube-apiserver"];

pub(crate) struct RestoreStaticPods;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// When the last manifest was restored, in seconds since the Unix epoch.
    since: u64,
}

#[async_trait]
impl Action for RestoreStaticPods {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let to = args::version(cx, "to")?.release();
        let host = Host::of(cx)?;
        let mut newer = manifests(&host).await?;
        newer.retain(|(_, text)| image(text).as_ref() != Some(&to));
        let Some((_, first)) = newer.last() else {
            return Ok(match lacks(cx, &host, &to).await? {
                None => done(format!("the control plane on {} is at {to}", host.name)),
                Some(now) => needs(now, to.to_string()),
            });
        };
        let from = image(first).map(|version| version.to_string()).unwrap_or_default();
        if !can_go_back(&host, &to).await? {
            return Err(no_backup(&host, &to));
        }
        Ok(needs_with(from, to.to_string(), text_fields(newer)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        next(cx, cx.ports.clock.wall()).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let Handle { since } = handle::read(handle)?;
        next(cx, Duration::from_secs(since)).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        // This is an upgrade again, so the apiserver comes first.
        let mut order = COMPONENTS;
        order.reverse();
        put(cx, &Host::of(cx)?, before, order).await
    }
}

/// Returns the current manifests, for the undo of a step that replaces them.
pub(crate) async fn saved(host: &Host) -> Result<Value> {
    manifests(host).await.map(text_fields)
}

/// Undoes an upgrade with `emulate=true`: restores the saved manifests, and waits for each pod. Fails if another run has
/// continued the upgrade, or has finished it, so that an apiserver no longer emulates the old version.
pub(crate) async fn go_back(cx: &Context, host: &Host, saved: &Value) -> Result<()> {
    upgrade::wait_for_end(cx, host).await?;
    let kube = api::client(&cx.ports)?;
    if let Some(run) = CLUSTER.read(&kube).await?.rollback_window.filter(|run| *run != cx.run_id) {
        let text = format!("run {run} continued this upgrade, so this run cannot roll it back");
        return Err(Failure::last(text).with_hint(format!("roll back the later run: `kup rollback {run}`")));
    }
    let old = saved.get("kube-apiserver").and_then(Value::as_text).and_then(image);
    let servers = emulation::servers(&kube).await?;
    let is_newer =
        |server: &&ApiServerVersion| old.as_ref().is_some_and(|old| server.behaves_like() > old.minor());
    if let Some(server) = servers.iter().find(is_newer) {
        let node = &server.node;
        let minor = server.behaves_like();
        return Err(Failure::last(format!(
            "kube-apiserver on {node} already acts as {minor}, so the old version may be unable to read the stored data"
        ))
        .with_hint("std/rollback-control-plane downgrades by one minor version"));
    }
    put(cx, host, saved, COMPONENTS).await
}

async fn put(cx: &Context, host: &Host, saved: &Value, order: [&str; 3]) -> Result<()> {
    for name in order {
        let Some(text) = saved.get(name).and_then(Value::as_text) else { continue };
        manifest::replace(host, name, text).await?;
        let Some(version) = image(text) else { continue };
        manifest::wait(cx, host, name, &format!("{name} {version}"), |pod| runs(pod, &version)).await?;
    }
    Ok(())
}

/// Restores the next manifest as soon as the previous pod is Ready.
async fn next(cx: &Context, since: Duration) -> Result<Progress> {
    let to = args::version(cx, "to")?.release();
    let host = Host::of(cx)?;
    let now = cx.ports.clock.wall();
    let handle = |since: Duration| handle::write(&Handle { since: since.as_secs() });

    for (name, text) in manifests(&host).await? {
        if image(&text).as_ref() != Some(&to) {
            let old = backup(&host, name, &to).await?.ok_or_else(|| no_backup(&host, &to))?;
            manifest::replace(&host, name, &old).await?;
            return Ok(pending(&handle(now), format!("waiting for {name} on {}", host.name), POLL_INTERVAL));
        }

        let wanted = format!("{name} {to}");
        if let Some(reason) = manifest::missing(cx, &host, name, &wanted, |pod| runs(pod, &to)).await {
            if manifest::is_overdue(cx, &host, name, since).await {
                let hint = format!(
                    "check `crictl ps -a --name {name}` and `crictl logs` on that node; `kup rollback` restores the newer version"
                );
                let text = format!("{name} {to} on {} does not start: {reason}", host.name);
                let failure = Failure::last(text).with_hint(hint);
                return Err(manifest::overdue(cx, &host, name, failure).await);
            }
            return Ok(pending(&handle(since), reason, POLL_INTERVAL));
        }
    }
    Ok(Progress::Done(Value::Text(format!("etcd on {} is unchanged", host.name))))
}

/// Returns whether a node has a backup of a version for each manifest with another one.
pub(crate) async fn can_go_back(host: &Host, to: &Version) -> Result<bool> {
    for (name, text) in manifests(host).await? {
        if image(&text).as_ref() != Some(to) && backup(host, name, to).await?.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the newest backup of a manifest with a version. A kubeadm that was interrupted has saved only some manifests, and
/// the next one saves the others in another folder.
async fn backup(host: &Host, component: &str, to: &Version) -> Result<Option<String>> {
    // The names end with the time, so the newest folder is last.
    let mut names = host.files("-A", BACKUPS).await?;
    names.retain(|name| name.starts_with(BACKUP));
    names.sort_unstable();
    for name in names.iter().rev() {
        let text = host.read(&format!("{BACKUPS}/{name}/{component}.yaml")).await?;
        if text.as_deref().and_then(image).as_ref() == Some(to) {
            return Ok(text);
        }
    }
    Ok(None)
}

/// Returns the failure for a node without the manifests of a version.
pub(crate) fn no_backup(host: &Host, to: &Version) -> Failure {
    Failure::last(format!("{} has no {to} manifests in {BACKUPS}/{BACKUP}*", host.name)).with_hint(
        "kubeadm backs up the manifests during an upgrade; without them, this node cannot be downgraded",
    )
}

/// Reads the current manifests, in the order of a downgrade.
async fn manifests(host: &Host) -> Result<Vec<(&'static str, String)>> {
    let mut all = Vec::new();
    for name in COMPONENTS {
        all.push((name, manifest::read(host, name).await?));
    }
    Ok(all)
}

fn runs(pod: &ControlPlanePod, to: &Version) -> bool {
    pod.version.as_ref().map(Version::release).as_ref() == Some(to)
}

async fn lacks(cx: &Context, host: &Host, to: &Version) -> Result<Option<String>> {
    let pods = upgrade::components(&api::client(&cx.ports)?, &host.name).await?;
    let mut pods = pods.iter().filter(|pod| COMPONENTS.contains(&pod.name.as_str()));
    let late = pods.find(|pod| !pod.ready || pod.version.as_ref() != Some(to));
    Ok(late.map(|pod| format!("{} is not Ready on this version yet", pod.name)))
}

/// Returns the version in the image tag of a manifest.
fn image(manifest: &str) -> Option<Version> {
    let image =
        manifest.lines().find_map(|line| line.trim().trim_start_matches("- ").strip_prefix("image:"))?;
    api::tag(image.trim().trim_matches('"'))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::components::etcd::member::MANIFESTS;
    use crate::testing::fixture::Fixture;

    fn manifest(name: &str, version: &str) -> String {
        format!(
            "spec:\n  containers:\n  - command:\n    - {name}\n    image: registry.k8s.io/{name}:{version}\n"
        )
    }

    fn node() -> Fixture {
        let put = |fixture: Fixture, folder: &str, version: &str| {
            COMPONENTS.into_iter().fold(fixture, |fixture, name| {
                fixture.file(&format!("{folder}/{name}.yaml"), &manifest(name, version))
            })
        };
        let fixture = put(Fixture::default(), MANIFESTS, "v1.34.2");
        let fixture =
            put(fixture, "/etc/kubernetes/tmp/kubeadm-backup-manifests-2026-01-01-10-00-00", "v1.32.9");
        put(fixture, "/etc/kubernetes/tmp/kubeadm-backup-manifests-2026-02-01-10-00-00", "v1.33.4")
    }

    fn to(version: &str) -> [(&'static str, Value); 1] {
        [("to", Value::Version(version.parse().unwrap()))]
    }

    #[tokio::test]
    async fn restores_the_scheduler_first_and_the_apiserver_last() {
        let fixture = node().says(
            "ls -A /etc/kubernetes/tmp",
            "kubeadm-backup-manifests-2026-01-01-10-00-00\nkubeadm-backup-manifests-2026-02-01-10-00-00\nkubeadm-upgraded-manifests1\n",
        );
        fixture.cluster.node("n1", "v1.33.4", true);
        fixture.cluster.control_plane("n1", "v1.34.2");
        let cx = fixture.step(&to("v1.33.4"));
        let Ok(Check::Needs { current: now, undo_state: before, .. }) = RestoreStaticPods.check(&cx).await
        else {
            panic!()
        };
        assert_eq!(now, "v1.34.2");
        let Value::Record(before) = before else { panic!() };
        assert_eq!(before.keys().collect::<Vec<_>>(), COMPONENTS);
        let failure = RestoreStaticPods.start(&cx, &Value::None).await.unwrap_err();
        assert!(failure.message.contains("mv"), "the fixture moves nothing: {failure:?}");
        assert!(fixture.sent().contains("/etc/kubernetes/manifests/kube-scheduler.yaml"));
        assert_eq!(fixture.content(manifest::ASIDE).unwrap(), manifest("kube-scheduler", "v1.33.4"));
    }

    #[tokio::test]
    async fn fails_without_backups() {
        let fixture =
            node().says("ls -A /etc/kubernetes/tmp", "kubeadm-backup-manifests-2026-02-01-10-00-00\n");
        let failure = RestoreStaticPods.check(&fixture.step(&to("v1.33.5"))).await.unwrap_err();
        assert!(failure.message.contains("no v1.33.5 manifests"), "{failure:?}");
        let none =
            node().ends("ls -A /etc/kubernetes/tmp", 2, "", "ls: cannot access: No such file or directory\n");
        let failure = RestoreStaticPods.check(&none.step(&to("v1.33.4"))).await.unwrap_err();
        assert!(failure.hint.contains("this node cannot be downgraded"), "{failure:?}");
    }
}
