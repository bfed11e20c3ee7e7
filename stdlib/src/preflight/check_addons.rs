//! `check addons`: checks that the add-ons that kup recognizes by their images are tested with the
//! target and still supported by their vendors.

use std::collections::BTreeSet;

use dsl::value::Minor;
use engine::inventory::Inventory;
use engine::problem::{Advice, Note, Remedy};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::api::ObjectMeta;
use runtime::action::Context;
use serde::Deserialize;

use super::listing;
use crate::api::{self, images_of, without_tag};
use crate::args;
use crate::checks::Findings;
use crate::components::installers::is_kubeadm;
use crate::dated_table::{DatedTable, table};
use crate::finding::ADDON;
use crate::host::rancher::RKE2;
use crate::release::{TableDates, numbers};
use crate::scheduling::kured::reboots;
use crate::verb::Result;

#[derive(Deserialize)]
pub(crate) struct AddonTable {
    #[serde(flatten)]
    dated: TableDates,
    addon: Vec<Addon>,
}

#[derive(Deserialize)]
struct Addon {
    name: String,
    /// The endings of the add-on's image paths.
    images: Vec<String>,
    #[serde(default)]
    except: Vec<String>,
    source: String,
    /// The oldest release that the vendor still supports.
    supported_from: Option<String>,
    #[serde(default)]
    releases: Vec<TestedRange>,
    #[serde(default)]
    needs: Vec<OldestAddonRelease>,
    /// Whether its releases have the minor version of Kubernetes.
    #[serde(default)]
    same_minor: bool,
    /// The hint if no release in the table fits.
    hint: Option<String>,
}

/// The oldest release that works from a minor release of Kubernetes on.
#[derive(Deserialize)]
struct OldestAddonRelease {
    from: Minor,
    release: String,
}

/// Whether a release is supported. The texts follow the name and the release of the add-on.
enum AddonSupport {
    Fits,
    /// It needs no change before the upgrade, as far as kup knows.
    Note(String),
    Untested(String),
}

/// The range of minor releases that a release was tested with.
#[derive(Deserialize)]
struct TestedRange {
    release: String,
    from: Minor,
    to: Minor,
}

pub(crate) static TABLE: DatedTable<AddonTable> = table!("addons.toml");

/// Implements `check addons`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let refuse = args::is(cx, "untested", "refuse");
    let kube = api::client(&cx.ports)?;
    let mut found = BTreeSet::new();
    let mut findings = Findings::default();
    let unseen_sets =
        listing::each::<DaemonSet, _>("list the DaemonSets", &kube, refuse, |set: DaemonSet| {
            found.extend(addons_of(&set.metadata, &set.spec.template));
            reboots(&set).into_iter().for_each(|finding| findings.warn(finding));
        })
        .await?;
    let unseen_deployments =
        listing::each::<Deployment, _>("list the Deployments", &kube, refuse, |deployment: Deployment| {
            found.extend(addons_of(&deployment.metadata, &deployment.spec.template));
        })
        .await?;
    findings.warnings.extend(unseen_sets.into_iter().chain(unseen_deployments));

    let to_rke2 = args::version(cx, "to").is_ok_and(|to| to.vendor.starts_with(RKE2.mark));
    let stops = stops_before(&cx.inventory, to);
    let first_move = first_move(&cx.inventory, &found, &stops, to);
    let mut known = Vec::new();
    for InstalledAddon { addon, release, is_of_rancher } in found {
        let addon = &TABLE.addon[addon];
        let name = format!("{} {release}", addon.name).trim_end().to_string();
        match addon.judge(&release, to) {
            AddonSupport::Fits => {
                if let Some(stop) = stops.iter().rfind(|stop| !addon.allows(&release, **stop)) {
                    findings.note(format!("{name} is not tested with {stop}, an intermediate version"));
                }
            }
            AddonSupport::Note(text) => findings.note(format!("{name} {text}")),
            AddonSupport::Untested(text) if to_rke2 && is_of_rancher => {
                findings.note(format!("{name} {text}, but RKE2 upgrades the add-ons that it installed"));
            }
            AddonSupport::Untested(text) => {
                let finding = ADDON.at(&addon.name, format!("{name} {text}; see {}", addon.source));
                let hint = addon.hint.as_ref().filter(|_| addon.releases.iter().all(|tested| tested.to < to));
                let hint = match (&first_move, hint) {
                    (Some(first), Some(own)) => first.reworded(format!("{first}; {own}")),
                    (_, own) => own.map(Advice::from).unwrap_or_default(),
                };
                findings.put(refuse, finding.with_hint(hint));
            }
        }
        known.push(name);
    }
    findings.notes.extend(TABLE.dated.note("add-ons", to));
    let summary = match known.is_empty() {
        true if !findings.warnings.is_empty() => "no known add-ons found".to_string(),
        true => "the cluster has no known add-ons".to_string(),
        false => format!("add-ons: {}", known.join(", ")),
    };
    findings.conclude(summary, first_move.unwrap_or_else(|| "upgrade these add-ons first".into()))
}

/// Returns the intermediate minor versions of an upgrade. Only a kubeadm cluster can pass several in one run.
fn stops_before(cluster: &Inventory, to: Minor) -> Vec<Minor> {
    let Some(from) = cluster.version.as_ref().filter(|_| is_kubeadm(cluster)) else { return Vec::new() };
    (from.minor + 1..to.minor).map(|minor| Minor { minor, ..to }).collect()
}

/// Returns how to begin an upgrade during which add-ons must change. Often no release supports both ends, so the
/// cluster first goes as far as all add-ons allow.
fn first_move(
    cluster: &Inventory,
    found: &BTreeSet<InstalledAddon>,
    stops: &[Minor],
    to: Minor,
) -> Option<Advice> {
    let next = *stops.first()?;
    let mut limits: Vec<(&Addon, Option<Minor>)> = Vec::new();
    for InstalledAddon { addon, release, .. } in found {
        let addon = &TABLE.addon[*addon];
        if !release.is_empty() && !addon.allows(release, to) {
            limits.push((addon, stops.iter().copied().rfind(|stop| addon.allows(release, *stop))));
        }
    }

    let furthest = limits.iter().map(|(_, limit)| *limit).min()?;
    let mut upgrades = Vec::new();
    for (addon, _) in limits.iter().filter(|(_, limit)| *limit == furthest) {
        let at = furthest.unwrap_or(Minor { minor: next.minor - 1, ..next });
        upgrades.push(addon.upgrade_at(at));
    }
    upgrades.dedup();

    let upgrades = upgrades.join(" and ");
    Some(match furthest {
        Some(stop) => {
            let patch = cluster.releases.releases.iter().filter(|release| release.minor() == stop).max()?;
            let then = format!(", then upgrade {upgrades}, and plan {to} again");
            Advice::new(&format!("stop at {stop} with "), Remedy::set("target", patch), &then)
        }
        None => format!("upgrade {upgrades} first, and plan {to} again").into(),
    })
}

/// An add-on in the cluster.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct InstalledAddon {
    /// Its place in the table.
    addon: usize,
    /// Its release, without `v`; empty if it is unknown.
    release: String,
    is_of_rancher: bool,
}

/// Returns the add-ons in a workload. If the tag of an image is not a release, a label can have it.
fn addons_of(meta: &ObjectMeta, template: &PodTemplateSpec) -> Vec<InstalledAddon> {
    let found = |image: &String| {
        let addon = TABLE.addon.iter().position(|addon| addon.has(image))?;
        let metas = template.metadata.iter().chain([meta]);
        let labels = metas.filter_map(|meta| api::label(meta, "app.kubernetes.io/version"));
        let release = api::tag(image).into_iter().chain(labels).find(|text| numbers(text).len() > 1);
        let release = release.unwrap_or_default().trim_start_matches('v').to_string();
        Some(InstalledAddon { addon, release, is_of_rancher: image.split('/').any(|part| part == "rancher") })
    };
    images_of(template).filter_map(found).collect()
}

/// Returns whether an image belongs to an add-on that kup knows.
pub fn is_addon(image: &str) -> bool {
    TABLE.addon.iter().any(|addon| addon.has(image))
}

impl Addon {
    /// Returns whether an image belongs to this add-on.
    fn has(&self, image: &str) -> bool {
        let path = without_tag(image);
        let last = path.rsplit('/').next().unwrap_or_default().trim_start_matches("mirrored-");
        let is = |name: &String| {
            path == name || path.ends_with(&format!("/{name}")) || last == name.replace('/', "-")
        };
        self.images.iter().any(is) && !self.except.iter().any(is)
    }

    fn allows(&self, release: &str, to: Minor) -> bool {
        !matches!(self.judge(release, to), AddonSupport::Untested(_))
    }

    /// Names the newest release that supports both a minor version and the next one: `Calico to 3.31`.
    fn upgrade_at(&self, at: Minor) -> String {
        match self.releases.iter().rfind(|tested| tested.from <= at && at < tested.to) {
            Some(tested) => format!("{} to {}", self.name, tested.release),
            None => self.name.clone(),
        }
    }

    /// Compares a release with a minor release of Kubernetes.
    fn judge(&self, release: &str, to: Minor) -> AddonSupport {
        let of = numbers(release);
        if of.is_empty() {
            return AddonSupport::Untested(
                "has an unknown version, because its image has no version tag".to_string(),
            );
        }
        if let Some(from) = self.supported_from.as_deref().filter(|from| of < numbers(from)) {
            return AddonSupport::Untested(format!(
                "is no longer supported; its vendor supports {from} and later"
            ));
        }
        let is_unmet = |needs: &&OldestAddonRelease| needs.from <= to && of < numbers(&needs.release);
        if let Some(needs) = self.needs.iter().rfind(is_unmet) {
            return AddonSupport::Untested(format!(
                "is too old for {to}, which needs {} or later",
                needs.release
            ));
        }
        if self.same_minor {
            return match to.minor.saturating_sub(of[1]) {
                0 => AddonSupport::Fits,
                1 => AddonSupport::Note(format!("should be upgraded to {to} after the control plane")),
                _ => {
                    AddonSupport::Untested(format!("is tested with v{}.{} only, not with {to}", of[0], of[1]))
                }
            };
        }
        self.judge_by_tests(&of, to)
    }

    /// Compares a release with those that the vendor has tested.
    fn judge_by_tests(&self, of: &[u32], to: Minor) -> AddonSupport {
        let Some(TestedRange { release: first, .. }) = self.releases.first() else {
            return AddonSupport::Fits;
        };
        let is_before = |release: &str| of < numbers(release).as_slice();
        let own = self.releases.iter().find(|tested| of.starts_with(&numbers(&tested.release)));
        let newer = self.releases.iter().find(|newer| is_before(&newer.release) && newer.to < to);
        AddonSupport::Untested(match (own, newer) {
            (Some(own), _) if (own.from..=own.to).contains(&to) => return AddonSupport::Fits,
            (Some(own), _) => format!("is tested with {} to {}, not with {to}", own.from, own.to),
            _ if is_before(first) && self.supported_from.is_none() => {
                format!("is older than the first release in kup's data table ({first})")
            }
            (_, Some(newer)) => {
                format!("is not in kup's data table, and even {} is not tested with {to}", newer.release)
            }
            (_, None) => return AddonSupport::Note("is not in kup's data table".to_string()),
        })
    }
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::named;

    async fn check(image: &str, to: &str, untested: &str) -> Result<String, String> {
        let fixture = Fixture::default();
        let spec = json!({ "selector": {}, "template": { "spec": { "containers": [{ "name": "a", "image": image }] } } });
        let path = "/apis/apps/v1/namespaces/cni/daemonsets/node";
        fixture.cluster.put(path, json!({ "metadata": named("cni", "node"), "spec": spec }));
        let cx = fixture
            .step(&[("to", Value::Minor(to.parse().unwrap())), ("untested", Value::Text(untested.into()))]);
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn accepts_a_tested_release() {
        assert_eq!(
            check("quay.io/calico/node:v3.31.2", "v1.35", "refuse").await.unwrap(),
            "add-ons: Calico 3.31.2"
        );
        let other = check("registry.local/web:v1", "v1.35", "refuse").await.unwrap();
        assert_eq!(other, "the cluster has no known add-ons");
    }

    #[tokio::test]
    async fn an_untested_release_is_a_warning_or_refused() {
        let text = check("mirror:5000/quay/calico/node:v3.29.1@sha256:00", "v1.34", "note").await.unwrap();
        assert!(
            text.contains(
                "warning: Calico 3.29.1 is tested with v1.29 to v1.32, not with v1.34; see https://"
            ),
            "{text}"
        );
        assert!(
            check("calico/node:v3.29.1", "v1.34", "refuse")
                .await
                .unwrap_err()
                .starts_with("Calico 3.29.1 is tested")
        );
    }

    #[test]
    fn warns_about_kured_unless_its_lock_is_held() {
        let with = |image: &str, lock: serde_json::Value| {
            let template = json!({ "spec": { "containers": [{ "name": "a", "image": image }] } });
            let set = json!({ "metadata": { "name": "kured", "namespace": "ops", "annotations": lock },
                "spec": { "selector": {}, "template": template } });
            reboots(&serde_json::from_value(set).unwrap())
        };
        let image = "ghcr.io:443/kubereboot/kured:1.17.1";
        let lock =
            |node: &str| json!({ "weave.works/kured-node-lock": format!("{{\"nodeID\":\"{node}\"}}") });
        let found = with(image, json!({})).unwrap();
        assert_eq!(found.text, "kured may reboot a node while another one is being upgraded");
        assert!(found.hint.contains("`kubectl -n ops annotate daemonset kured weave.works/kured-node-lock="));
        assert!(with(image, lock("w1")).is_some(), "it reboots w1 just now");
        assert_eq!(with(image, lock("manual")), None);
        assert_eq!(with("example/kured-exporter:1", json!({})), None);
    }

    #[tokio::test]
    async fn recognizes_storage_drivers_with_calendar_versions() {
        let trident = check("docker.io/netapp/trident:25.10.1", "v1.35", "refuse").await.unwrap_err();
        assert!(
            trident.starts_with(
                "NetApp Trident 25.10.1 is tested with v1.27 to v1.34, not with v1.35; see https://"
            ),
            "{trident}"
        );
        let told = check("docker.io/netapp/trident:25.10.1", "v1.34", "refuse").await.unwrap();
        assert_eq!(told, "add-ons: NetApp Trident 25.10.1");
        let ceph = check("quay.io/cephcsi/cephcsi:v3.12.2", "v1.34", "refuse").await.unwrap_err();
        assert!(ceph.starts_with("Ceph CSI 3.12.2 is tested with v1.29 to v1.31"), "{ceph}");
        let old = check("registry.k8s.io/csi-vsphere/driver:v1.0.3", "v1.34", "refuse").await.unwrap_err();
        assert!(old.contains("older than the first release in kup's data table (2.0)"), "{old}");
    }

    #[tokio::test]
    async fn reports_releases_older_than_the_table() {
        assert!(
            check("calico/node:v3.20.0", "v1.34", "refuse")
                .await
                .unwrap_err()
                .contains("older than the first release in kup's data table")
        );
        assert!(check("calico/node:v3.40.0", "v1.34", "refuse").await.is_ok());
        let gpu = check("nvcr.io/nvidia/gpu-operator:v25.10.0", "v1.34", "refuse").await.unwrap_err();
        assert!(gpu.starts_with("NVIDIA GPU Operator 25.10.0 is no longer supported"), "{gpu}");
        assert!(check("nvcr.io/nvidia/gpu-operator:v26.3.0", "v1.34", "refuse").await.is_ok());
    }

    #[tokio::test]
    async fn reports_a_release_that_is_missing_in_the_table() {
        assert_eq!(
            check("registry.k8s.io/csi-vsphere/driver:v3.7.1", "v1.35", "refuse").await.unwrap(),
            "add-ons: vSphere CSI driver 3.7.1; note: vSphere CSI driver 3.7.1 is not in kup's data table"
        );
        let text = check("quay.io/cephcsi/cephcsi:v3.5.1", "v1.37", "refuse").await.unwrap_err();
        assert!(
            text.starts_with("Ceph CSI 3.5.1 is not in kup's data table, and even 3.6 is not tested"),
            "{text}"
        );
    }

    #[tokio::test]
    async fn knows_the_last_minor_release_that_each_add_on_supports() {
        for (image, last, why) in [
            ("registry.k8s.io/ingress-nginx/controller:v1.13.2", 33, "is tested with v1.29 to v1.33"),
            ("quay.io/jetstack/cert-manager-controller:v1.17.1", 33, "is tested with v1.29 to v1.33"),
            ("quay.io/hpestorage/csi-driver:v3.0.1", 33, "is tested with v1.30 to v1.33"),
            ("quay.io/argoproj/argocd:v3.0.6", 32, "is tested with v1.29 to v1.32"),
            ("docker.io/istio/pilot:1.27.1-distroless", 33, "is tested with v1.29 to v1.33"),
            ("quay.io/strimzi/operator:0.45.0", 32, "which needs 0.45.1 or later"),
            ("public.ecr.aws/karpenter/controller:1.8.2@sha256:00", 34, "which needs 1.9 or later"),
            ("registry.k8s.io/autoscaling/cluster-autoscaler:v1.32.1", 33, "is tested with v1.32 only"),
            ("rancher/mirrored-calico-node:v3.30.2", 35, "Calico 3.30.2 is tested"),
            ("mirror:5000/rancher/mirrored-cilium-cilium:v1.18.1", 33, "Cilium 1.18.1 is tested"),
            ("quay.io/cilium/cilium:v1.19.3", 35, "is tested with v1.32 to v1.35"),
            ("quay.io/cilium/cilium:v1.20.1", 36, "is tested with v1.33 to v1.36"),
            ("rancher/nginx-ingress-controller:v1.12.4-hardened7", 32, "is tested with v1.28 to v1.32"),
        ] {
            let fits = check(image, &format!("v1.{last}"), "refuse").await.unwrap();
            assert!(fits.starts_with("add-ons: "), "{image}: {fits}");
            let text = check(image, &format!("v1.{}", last + 1), "refuse").await.unwrap_err();
            assert!(text.contains(why), "{image}: {text}");
        }
        assert!(check("quay.io/strimzi/operator:0.45.1", "v1.33", "refuse").await.is_ok());
        assert!(!is_addon("mcr.microsoft.com/aks/karpenter/controller:0.7.5"));
    }

    #[tokio::test]
    async fn an_add_on_that_has_ended_gets_another_hint() {
        let newest = check("ingress-nginx/controller:v1.15.1", "v1.36", "note").await.unwrap();
        assert!(newest.contains("Fix: ingress-nginx was retired in March 2026; migrate to"), "{newest}");
        let older = check("ingress-nginx/controller:v1.12.1", "v1.35", "note").await.unwrap();
        assert!(older.ends_with("Fix: upgrade these add-ons first"), "{older}");
    }

    #[tokio::test]
    async fn an_image_without_a_version_has_the_release_of_its_label() {
        let judge = async |image: &str, labels: serde_json::Value, to: &str| {
            let fixture = Fixture::default();
            let pod = json!({ "containers": [{ "name": "a", "image": image }] });
            let spec =
                json!({ "selector": {}, "template": { "metadata": { "labels": labels }, "spec": pod } });
            let set = json!({ "metadata": named("cni", "node"), "spec": spec });
            fixture.cluster.put("/apis/apps/v1/namespaces/cni/daemonsets/node", set);
            super::check(&fixture.step(&[("to", Value::Version(to.parse().unwrap()))])).await.unwrap()
        };
        let label = json!({ "app.kubernetes.io/version": "v3.29.1" });
        for image in ["quay.io/calico/node@sha256:00", "mirror:5000/calico/node", "calico/node:latest"] {
            let text = judge(image, label.clone(), "v1.34.2").await;
            assert!(text.contains("warning: Calico 3.29.1 is tested with"), "{text}");
            let text = judge(image, json!({}), "v1.34.2").await;
            assert!(text.contains("warning: Calico has an unknown version"), "{text}");
        }
        let text = judge("rancher/mirrored-calico-node@sha256:00", label, "v1.34.2+rke2r1").await;
        assert!(text.ends_with("not with v1.34, but RKE2 upgrades the add-ons that it installed"), "{text}");
    }
}
