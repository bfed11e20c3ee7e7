//! Keeps the edits of kube-proxy and CoreDNS. kubeadm would replace all their objects, so kup lets it skip an edited add-on, and
//! changes only the image afterward. Restoring the edits after kubeadm would leave a gap, and a kill would lose them.

use dsl::value::Version;
use engine::problem::Finding;
use runtime::action::Context;

use super::addons::{self, DNS, PROXY};
use crate::api;
use crate::components::configuration::CLUSTER;
use crate::finding::{CHANGED_ADDON, DANGEROUS_LOSS};
use crate::host::Host;
use crate::kubeadm::edits::addon_objects::{self, AddonEdits, AddonSources};
use crate::kubeadm::options::{self, KubeadmOptions};
use crate::kubeadm::patches::KubeadmPatches;
use crate::kubeadm::{ask_kubeadm, edits, registry, set_version};
use crate::release::numbers;
use crate::verb::Result;

/// Each add-on with its target in a patches directory, and the first minor version of kubeadm that knows this target.
/// kubernetes/kubernetes: cmd/kubeadm/app/util/patches/patches.go.
const PATCH_TARGETS: [(&str, &str, u32); 2] =
    [(DNS, "corednsdeployment", 31), (PROXY, "kubeproxydaemonset", 37)];

/// The registries from which kubeadm has taken images by default.
const DEFAULT_REGISTRIES: [&str; 2] = ["registry.k8s.io/", "k8s.gcr.io/"];

/// An add-on that kubeadm would replace, and that differs from kubeadm's.
pub(crate) struct EditedAddon {
    name: &'static str,
    to: Version,
    edits: AddonEdits,
    /// The image that it runs.
    image: String,
    /// The image that kubeadm would give it, according to kup's tables.
    new_image: String,
    patch_target: Option<&'static str>,
}

/// Returns the edited add-ons. `host` is the control plane node whose patches kubeadm would apply.
pub(crate) async fn find(
    cx: &Context,
    host: &Host,
    to: &Version,
    options: &KubeadmOptions,
) -> Result<Vec<EditedAddon>> {
    let kube = api::client(&cx.ports)?;
    let cluster = CLUSTER.read(&kube).await?.value;
    let patches = match &options.patches {
        Some(directory) => KubeadmPatches::read(host, directory).await?.unwrap_or_default(),
        None => KubeadmPatches::default(),
    };

    let mut edited = Vec::new();
    for (name, target, since) in PATCH_TARGETS {
        if options::can_skip_addons(to.minor()) && options.skips(&format!("addon/{name}")) {
            continue;
        }
        // A disabled add-on has no image.
        let Some(new_image) = registry::of_addon(&cluster, name, to) else { continue };
        let pods = addons::pods_of(&kube, name).await?;
        let Some(pods) = pods.filter(|pods| addons::spared(name, Some(pods), &cluster, to).is_none()) else {
            continue;
        };

        let patch_target = (to.minor >= since).then_some(target);
        let sources =
            AddonSources { cluster: &cluster, patches: &patches, patch_target, inventory: &cx.inventory };
        let edits = addon_objects::read(&kube, name, &sources).await?;
        let new_image = edits.patched_image.clone().unwrap_or(new_image);
        let image = addons::image(name, &pods).unwrap_or(&new_image).to_string();

        let addon = EditedAddon { name, to: to.clone(), edits, image, new_image, patch_target };
        if !addon.edits.objects.is_empty() || addon.has_foreign_image() {
            edited.push(addon);
        }
    }
    Ok(edited)
}

/// Lets kubeadm skip the add-ons whose edits kup keeps, and fails for an edit that would be lost.
pub(super) async fn keep(
    cx: &Context,
    host: &Host,
    to: &Version,
    options: &mut KubeadmOptions,
) -> Result<()> {
    let edited = find(cx, host, to, options).await?;
    edits::refuse_losses(cx, edited.iter().flat_map(EditedAddon::losses).collect())?;
    for addon in edited.iter().filter(|addon| addon.is_kept()) {
        options.skip(&format!("addon/{}", addon.name));
    }
    Ok(())
}

/// Gives the kept add-ons their new images, after kubeadm has upgraded the last control plane node. kube-proxy comes last,
/// because its version tells a later attempt that this work is unfinished.
pub(super) async fn upgrade_images(
    cx: &Context,
    host: &Host,
    to: &Version,
    options: &KubeadmOptions,
) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    for addon in find(cx, host, to, options).await?.into_iter().filter(EditedAddon::is_kept) {
        // The tables may not know the CoreDNS of a new patch release.
        let listed = ask_kubeadm::images(host, &CLUSTER.read(&kube).await?, to).await?.unwrap_or_default();
        let is_own = |image: &String| api::without_tag(image) == api::without_tag(&addon.new_image);
        let image = addon.edits.patched_image.clone().or_else(|| listed.into_iter().find(is_own));

        let image = image.unwrap_or(addon.new_image);
        if image != addon.image {
            set_version::set_image(&kube, addon.name, &image).await?;
        }
    }
    Ok(())
}

impl EditedAddon {
    fn is_kept(&self) -> bool {
        !self.edits.objects.is_empty() && options::can_skip_addons(self.to.minor()) && !self.needs_migration()
    }

    /// Returns whether a new image alone could break CoreDNS.
    fn needs_migration(&self) -> bool {
        let version = numbers(api::tag(&self.image).unwrap_or_default());
        self.name == DNS && !version.is_empty() && version < numbers(&edits::TABLE.oldest_kept_coredns)
    }

    /// Returns whether someone chose another repository. kup cannot keep that, because it may lack the new version.
    fn has_foreign_image(&self) -> bool {
        api::without_tag(&self.image) != api::without_tag(&self.new_image)
            && !DEFAULT_REGISTRIES.iter().any(|registry| self.image.starts_with(registry))
    }

    /// Returns the warning that announces how kup keeps the edits.
    pub(crate) fn announcement(&self) -> Option<Finding> {
        let name = self.name;
        let text = format!(
            "kup keeps your edits of {}: it skips kubeadm's addon/{name} phase, and upgrades only the image",
            self.edits.objects.join(", ")
        );
        let hint = format!(
            "none needed; to discard the edits, run `kubeadm upgrade node phase addon {name}` afterward"
        );
        self.is_kept().then(|| CHANGED_ADDON.at(name, text).with_hint(hint))
    }

    /// Returns the findings for what kup cannot keep.
    pub(crate) fn losses(&self) -> Vec<Finding> {
        let EditedAddon { name, to, image, new_image, .. } = self;
        let mut losses = Vec::new();
        if self.has_foreign_image() {
            let field = if *name == DNS { "dns.imageRepository" } else { "imageRepository" };
            let text = format!("kubeadm {to} would replace the image {image} with {new_image}");
            let mut hint =
                format!("set `{field}` with `kubectl -n kube-system edit configmap kubeadm-config`");
            if options::can_skip_addons(to.minor()) {
                hint += &format!(", or upgrade {name} yourself and add `--set skip_phases=addon/{name}`");
            }
            losses.push(CHANGED_ADDON.at(name, text).with_hint(hint));
        }
        if self.edits.objects.is_empty() || self.is_kept() {
            return losses;
        }

        if self.edits.has_other_address {
            let text = format!(
                "kubeadm {to} would fail, because Service kube-dns has another clusterIP than kubeadm's"
            );
            let hint = "recreate the Service with the tenth IP of `serviceSubnet`, and update the kubelets' `clusterDNS`";
            losses.push(DANGEROUS_LOSS.at(name, text).with_hint(hint));
        }
        let text = format!("kubeadm {to} would overwrite your edits of {}", self.edits.objects.join(", "));
        losses.push(CHANGED_ADDON.at(name, text).with_hint(self.advice()));
        losses
    }

    fn advice(&self) -> String {
        let reapply = "save the objects with `kubectl get -o yaml`, add `--set overwrite_edits=allow`, and reapply the edits afterward";
        if options::can_skip_addons(self.to.minor()) {
            let oldest = &edits::TABLE.oldest_kept_coredns;
            return format!(
                "kup keeps edits from CoreDNS {oldest} on. Upgrade it yourself first, or {reapply}"
            );
        }
        match self.patch_target {
            Some(target) => format!(
                "keep edits of the workload in a patch `{target}.yaml` (`--set patches=DIR`), or {reapply}"
            ),
            None => format!("kubeadm before v1.32 cannot skip an add-on, so {reapply}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::testing::fixture::Fixture;

    const USUAL_IMAGE: &str = "registry.k8s.io/coredns/coredns:v1.11.1";
    const PATCH: &str = "/p/corednsdeployment.yaml:spec: { template: { spec: { hostNetwork: true } } }\n";

    fn cluster(image: &str, edit: Json, cluster_ip: &str) -> Fixture {
        let fixture = Fixture::default().says("grep -Ra  /p", PATCH);
        let configuration = "kind: ClusterConfiguration\nnetworking: { serviceSubnet: 10.96.0.0/12 }\n";
        let map = json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": configuration } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);

        let mut pod = json!({ "containers": [{ "name": DNS, "image": image }] });
        json_patch::merge(&mut pod, &edit);
        let dns = json!({ "metadata": { "name": DNS }, "spec": { "template": { "spec": pod } } });
        fixture.cluster.put("/apis/apps/v1/namespaces/kube-system/deployments/coredns", dns);
        let service = json!({ "metadata": { "name": "kube-dns" }, "spec": { "clusterIP": cluster_ip } });
        fixture.cluster.put("/api/v1/namespaces/kube-system/services/kube-dns", service);
        fixture
    }

    fn edited(image: &str) -> Fixture {
        cluster(image, json!({ "hostNetwork": true }), "10.96.0.10")
    }

    /// Returns whether kubeadm must skip CoreDNS, or the findings that stop the step.
    async fn is_skipped(fixture: Fixture, to: &str, args: &[(&str, &str)]) -> Result<bool, String> {
        let args = Vec::from_iter(args.iter().map(|(name, value)| (*name, Value::Text((*value).into()))));
        let cx = fixture.step(&args);
        let mut options = KubeadmOptions::of(&cx).unwrap();
        let kept = keep(&cx, &Host::of(&cx).unwrap(), &to.parse().unwrap(), &mut options).await;
        kept.map(|()| options.skips("addon/coredns")).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn skips_only_an_addon_whose_edits_kubeadm_would_lose() {
        assert_eq!(
            is_skipped(cluster(USUAL_IMAGE, json!({}), "10.96.0.10"), "v1.34.2", &[]).await,
            Ok(false)
        );
        assert_eq!(is_skipped(edited(USUAL_IMAGE), "v1.34.2", &[("patches", "/p")]).await, Ok(false));
        assert_eq!(is_skipped(edited(USUAL_IMAGE), "v1.34.2", &[]).await, Ok(true));
        assert_eq!(is_skipped(cluster(USUAL_IMAGE, json!({}), "10.96.0.3"), "v1.34.2", &[]).await, Ok(true));
    }

    #[tokio::test]
    async fn an_edit_that_cannot_be_kept_needs_permission() {
        for (image, to, loss, is_kept) in [
            (USUAL_IMAGE, "v1.31.9", "would overwrite your edits of Deployment coredns (hostNetwork)", false),
            ("k8s.gcr.io/coredns:1.6.7", "v1.34.2", "would overwrite your edits", false),
            (
                "own.example/coredns:1.11.1",
                "v1.34.2",
                "would replace the image own.example/coredns:1.11.1",
                true,
            ),
        ] {
            assert!(is_skipped(edited(image), to, &[]).await.unwrap_err().contains(loss), "{image}");
            assert_eq!(
                is_skipped(edited(image), to, &[("overwrite_edits", "allow")]).await,
                Ok(is_kept),
                "{image}"
            );
        }
    }

    #[tokio::test]
    async fn another_address_cannot_be_accepted() {
        let moved = cluster(USUAL_IMAGE, json!({}), "10.96.0.3");
        let text = is_skipped(moved, "v1.31.9", &[("overwrite_edits", "allow")]).await.unwrap_err();
        assert!(text.contains("Service kube-dns has another clusterIP"), "{text}");
    }

    #[tokio::test]
    async fn an_object_that_cannot_be_read_is_not_unedited() {
        let fixture = cluster(USUAL_IMAGE, json!({}), "10.96.0.10");
        let forbidden = json!({ "kind": "Status", "code": 403 });
        fixture.cluster.answer("GET /api/v1/namespaces/kube-system/services/kube-dns", 403, forbidden);
        assert!(is_skipped(fixture, "v1.34.2", &[]).await.unwrap_err().contains("Service kube-dns"));
    }
}
