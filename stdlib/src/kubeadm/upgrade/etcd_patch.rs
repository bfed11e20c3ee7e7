//! The verbs of the setting `etcd_patch`, which gives etcd a newer patch before an upgrade.
//!
//! kup changes only the image in the manifest of each member. It does not use `etcd.local.imageTag`: a run that ends early
//! would leave this tag behind, and kubeadm would never upgrade etcd again. kubeadm needs no tag to keep the patch, because it
//! skips an etcd that is newer than its own (kubernetes/kubernetes: cmd/kubeadm/app/phases/upgrade/staticpods.go).

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::problem::{Failure, Note};
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use serde::{Deserialize, Serialize};

use crate::checks::Findings;
use crate::components::configuration::CLUSTER;
use crate::components::etcd::cluster::EtcdClient;
use crate::etcd::releases::{self, SETTING};
use crate::finding::IMAGE_REGISTRY;
use crate::host::{Host, background};
use crate::kubeadm::manifest::{self, POLL_INTERVAL};
use crate::kubeadm::registry;
use crate::kubeadm::upgrade::{ControlPlanePod, download_images};
use crate::verb::{Result, done, needs, needs_with, pending, with_fields};
use crate::{api, args, document, handle, release};

const ETCD: &str = "etcd";

/// The member of a node, as its manifest describes it.
struct MemberManifest {
    manifest: String,
    image: String,
    release: Version,
}

impl MemberManifest {
    async fn read(host: &Host) -> Result<MemberManifest> {
        let manifest = manifest::read(host, ETCD).await?;
        let pod = document::object(&manifest).unwrap_or_default();
        let containers = pod["spec"]["containers"].as_array().cloned().unwrap_or_default();
        let container = containers.iter().find(|container| container["name"] == ETCD);
        let image = container.and_then(|container| container["image"].as_str()).unwrap_or_default();

        let Some(release) = release_of(image) else {
            let text = format!("{} on {} has no versioned image tag", manifest::path(ETCD), host.name);
            let hint = format!("remove `{SETTING}`, and change the image manually");
            return Err(Failure::last(text).with_hint(hint).for_certain());
        };
        Ok(MemberManifest { image: image.to_string(), release, manifest })
    }

    /// Returns the images of the patches that are newer than the member. Each upgrade on the way can need one.
    fn later_images(&self, patches: &[Version]) -> Vec<String> {
        let later = patches.iter().filter(|patch| **patch > self.release);
        later.map(|patch| with_release(&self.image, patch)).collect()
    }

    async fn set_image(&self, host: &Host, image: &str) -> Result<()> {
        manifest::replace(host, ETCD, &self.manifest.replace(&self.image, image)).await.map(drop)
    }
}

/// Returns the release in the tag of an image: 3.6.8 for `etcd:3.6.8-0`.
fn release_of(image: &str) -> Option<Version> {
    let version: Version = api::tag(image)?.parse().ok()?;
    Some(version.release())
}

/// Returns the image of another release in the same repository. Its tag has the same form: `3.6.11-0` or `v3.6.11`.
fn with_release(image: &str, release: &Version) -> String {
    let tag = api::tag(image).unwrap_or_default();
    let start = if tag.starts_with('v') { "v" } else { "" };
    let end = match tag.split_once('-') {
        Some((_, build)) if build.parse::<u32>().is_ok() => "-0".to_string(),
        Some((_, vendor)) => format!("-{vendor}"),
        None => String::new(),
    };
    format!("{}:{start}{}{end}", api::without_tag(image), release.bare())
}

/// Returns the releases in the setting.
fn patches(cx: &Context) -> Vec<Version> {
    args::versions(cx, SETTING).iter().map(Version::release).collect()
}

/// Returns the patch that a member gets before the upgrade to a version. If more upgrades follow, the patch waits for the
/// last one in which etcd has this minor version. Until then, kubeadm upgrades the member and renews its certificates.
fn due<'p>(patches: &'p [Version], now: &Version, before: &Version, is_last: bool) -> Option<&'p Version> {
    let keeps_minor = releases::of_kubeadm(before).is_some_and(|next| next.minor() <= now.minor());
    if keeps_minor && !is_last {
        return None;
    }
    patches.iter().find(|patch| patch.minor() == now.minor() && *patch >= now)
}

/// Returns the release that a member has at the time of its step. In a plan, earlier upgrades can still come.
fn expected(cx: &Context, member: &MemberManifest, before: &Version) -> Version {
    let now = member.release.clone();
    let Some(cluster) = cx.inventory.version.as_ref().filter(|_| cx.is_plan()) else { return now };
    let stops = release::stops(&cx.inventory.stops, cluster, before);
    let earlier = stops.iter().filter(|stop| *stop < before).filter_map(releases::of_kubeadm);
    earlier.fold(now, Version::max)
}

/// Implements `check etcd patch`.
pub(super) async fn check(cx: &Context) -> Result<Note> {
    let to = args::version(cx, "to")?;
    let patches = patches(cx);
    let nodes: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.stacked()).collect();
    if nodes.is_empty() {
        let text = format!("`{SETTING}` requires etcd to run as a kubeadm static pod");
        let hint = format!("remove `{SETTING}`, and {}", releases::OTHER_TOOL);
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    let cluster = CLUSTER.read(&api::client(&cx.ports)?).await?.value;
    let mut findings = Findings::default();
    let mut all: Vec<String> = Vec::new();
    for node in nodes {
        let host = Host::named(cx, node);
        let member = MemberManifest::read(&host).await?;
        refuse_unused(cx, &patches, &member.release, &to)?;

        let mut images = member.later_images(&patches);
        images.retain(|image| !all.contains(image));
        let answer = registry::ask(&host, &images).await?;
        for image in answer.missing {
            findings.refuse(IMAGE_REGISTRY.at(&image, format!("the image {image} does not exist")));
        }
        findings.notes.extend(answer.note);
        all.extend(images);
    }
    if all.is_empty() {
        return Ok("all etcd members already run this version or newer".into());
    }

    if let Some(tag) = registry::text(&cluster, "/etcd/local/imageTag") {
        let text = format!("the ClusterConfiguration pins etcd to {tag}, which conflicts with `{SETTING}`");
        return Err(Failure::last(text).with_hint(releases::UNPIN).for_certain());
    }
    let hint = format!("copy the image to this registry, or choose another version in `{SETTING}`");
    findings.conclude(format!("etcd will be patched to {}", all.join(", ")), &hint)
}

/// Fails for a release that no step would install, unless the member has passed it already.
fn refuse_unused(cx: &Context, patches: &[Version], now: &Version, to: &Version) -> Result<()> {
    let mut minors = vec![now.minor()];
    if let Some(cluster) = &cx.inventory.version {
        let stops = release::stops(&cx.inventory.stops, cluster, to);
        let earlier = stops.iter().filter(|stop| *stop < to).filter_map(releases::of_kubeadm);
        minors.extend(earlier.map(|release| release.minor()));
    }

    for (index, patch) in patches.iter().enumerate() {
        let is_passed = patch.major == now.major && patch < now;
        let text = if patches[..index].iter().any(|other| other.minor() == patch.minor()) {
            format!("`{SETTING}` lists two patch versions of etcd {}.{}", patch.major, patch.minor)
        } else if !is_passed && !minors.contains(&patch.minor()) {
            format!("{} in `{SETTING}` is not a patch upgrade for etcd {}", patch.bare(), now.bare())
        } else {
            continue;
        };
        let hint = format!(
            "choose one newer etcd {}.{} patch version; only kubeadm changes the minor version",
            now.major, now.minor
        );
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }
    Ok(())
}

/// Implements `download etcd patch`.
pub(super) struct DownloadPatch;

impl DownloadPatch {
    async fn wanted(cx: &Context, host: &Host) -> Result<Vec<String>> {
        Ok(MemberManifest::read(host).await?.later_images(&patches(cx)))
    }

    /// Returns the images that a node lacks. Without crictl, its kubelet pulls them.
    async fn missing(cx: &Context, host: &Host) -> Result<Vec<String>> {
        let Some(stored) = download_images::stored(host).await? else { return Ok(Vec::new()) };
        let mut images = DownloadPatch::wanted(cx, host).await?;
        images.retain(|image| !stored.contains(image));
        Ok(images)
    }
}

#[async_trait]
impl Action for DownloadPatch {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let missing = DownloadPatch::missing(cx, &host).await?;
        if missing.is_empty() {
            return Ok(done(format!("no etcd image to pull on {}", host.name)));
        }
        Ok(needs("", missing.join(", ")))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        download_images::pull(cx, &host, DownloadPatch::missing(cx, &host).await?).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        download_images::DownloadImages.poll(cx, handle).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        let images = DownloadPatch::wanted(cx, &Host::of(cx)?).await?;
        Ok(images.into_iter().map(registry::download).collect())
    }
}

/// Implements `patch etcd member`.
pub(super) struct PatchMember;

impl PatchMember {
    /// Returns the release that the member has at the time of the step, and its patch.
    fn releases(cx: &Context, member: &MemberManifest) -> Result<(Version, Option<Version>)> {
        let before = args::version(cx, "before")?;
        let now = expected(cx, member, &before);
        let patch = due(&patches(cx), &now, &before, args::is_true(cx, "last")).cloned();
        Ok((now, patch))
    }

    /// Returns what is missing until the member runs a release.
    async fn lacks(cx: &Context, host: &Host, release: &Version) -> Option<String> {
        manifest::missing(cx, host, ETCD, &format!("etcd {}", release.bare()), |pod| runs(pod, release)).await
    }
}

/// The handle of `patch etcd member`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The release that the member must run.
    release: Option<Version>,
    /// When kup began to wait for it, in seconds since the Unix epoch.
    since: u64,
}

/// The undo state of `patch etcd member`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Images {
    old: String,
    new: String,
}

fn runs(pod: &ControlPlanePod, release: &Version) -> bool {
    pod.version.as_ref().is_some_and(|version| version.release() == *release)
}

#[async_trait]
impl Action for PatchMember {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let member = MemberManifest::read(&host).await?;
        let (now, patch) = PatchMember::releases(cx, &member)?;
        let Some(patch) = patch else { return Ok(done(format!("etcd {} needs no patch", now.bare()))) };

        if patch == now {
            // After a crash, the manifest can have an image that does not run yet.
            if member.release == patch && PatchMember::lacks(cx, &host, &patch).await.is_some() {
                return Ok(needs("", patch.bare()));
            }
            return Ok(done(format!("etcd at {}", patch.bare())));
        }

        let images = Images { old: member.image.clone(), new: with_release(&member.image, &patch) };
        Ok(needs_with(now.bare(), patch.bare(), handle::write(&images)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let member = MemberManifest::read(&host).await?;
        let (_, Some(patch)) = PatchMember::releases(cx, &member)? else {
            return Ok(Progress::Done(Value::None));
        };

        if patch != member.release {
            // The quorum needs the other members while this one restarts.
            EtcdClient::on(&host).await?.healthy().await?;
            member.set_image(&host, &with_release(&member.image, &patch)).await?;
        }

        // The journal has the version with its own type, and not as a text.
        let handle = handle::write(&Handle { release: None, since: cx.ports.clock.wall().as_secs() });
        let handle = with_fields(&handle, [("release", Value::Version(patch))]);
        Ok(pending(&handle, format!("waiting for etcd on {}", host.name), POLL_INTERVAL))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { release: Some(patch), since } = handle::read(handle)? else {
            return Err(Failure::last("the saved state of `patch etcd member` is invalid"));
        };
        let Some(reason) = PatchMember::lacks(cx, &host, &patch).await else {
            return Ok(Progress::Done(Value::None));
        };

        if !manifest::is_overdue(cx, &host, ETCD, Duration::from_secs(since)).await {
            return Ok(pending(handle, reason, POLL_INTERVAL));
        }
        let text = format!("etcd {} does not start on {}", patch.bare(), host.name);
        let hint =
            format!("check `journalctl -u kubelet` and the etcd log in /var/log/pods on {}", host.name);
        Err(manifest::overdue(cx, &host, ETCD, Failure::last(text).with_hint(hint)).await)
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let Images { old, new } = handle::read(before)?;
        let Some(release) = release_of(&old) else { return Ok(()) };
        let host = Host::of(cx)?;
        let member = MemberManifest::read(&host).await?;

        if member.image == new {
            member.set_image(&host, &old).await?;
        } else if member.image != old {
            // A later upgrade has replaced the patch. The old release may not read the data any more.
            return Ok(());
        }
        manifest::wait(cx, &host, ETCD, &format!("etcd {}", release.bare()), |pod| runs(pod, &release)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::verb::text_fields;

    fn version(text: &str) -> Version {
        text.parse().unwrap()
    }

    #[test]
    fn the_new_image_has_the_repository_and_the_form_of_the_old_one() {
        for (old, new) in [
            ("registry.k8s.io/etcd:3.6.8-0", "registry.k8s.io/etcd:3.6.11-0"),
            ("m.example:5000/k8s/etcd:3.6.4-2@sha256:ab", "m.example:5000/k8s/etcd:3.6.11-0"),
            ("quay.io/coreos/etcd:v3.6.8", "quay.io/coreos/etcd:v3.6.11"),
            ("quay.io/coreos/etcd:v3.6.8-arm64", "quay.io/coreos/etcd:v3.6.11-arm64"),
        ] {
            assert_eq!(with_release(old, &version("3.6.11")), new);
        }
    }

    #[tokio::test]
    async fn an_undo_keeps_an_etcd_that_a_later_upgrade_has_installed() {
        let text = "spec:\n  containers:\n  - name: etcd\n    image: r.example/etcd:3.7.0-0\n";
        let fixture = Fixture::default().file(&manifest::path(ETCD), text);
        let before = text_fields([("old", "r.example/etcd:3.6.8-0"), ("new", "r.example/etcd:3.6.11-0")]);

        PatchMember.undo(&fixture.step(&[]), &before).await.unwrap();
        assert!(!fixture.sent().contains("mv"), "{}", fixture.sent());
    }
}
