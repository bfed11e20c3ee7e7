//! `check kubeadm options`: checks that the target's kubeadm supports the options of the upgrade, does
//! not reinstall or overwrite an add-on of the user, accepts the nodes, and talks to the same container runtime as the kubelet.

use dsl::value::Version;
use engine::problem::{Failure, Finding, Note};
use k8s_openapi::api::core::v1::{ConfigMap, PodTemplateSpec};
use runtime::action::Context;
use runtime::failed_read::OrLog;
use serde_json::Value as Json;

use crate::api;
use crate::args;
use crate::checks::Findings;
use crate::components::configuration::CLUSTER;
use crate::components::installers::Installer;
use crate::finding::{CHANGED_ADDON, REMOVED_ADDON};
use crate::host::{Host, facts};
use crate::kubeadm::options::{self, KubeadmOptions, UpgradeCommand};
use crate::kubeadm::upgrade::addons::{self, AddonSkipReason, DNS, PROXY, pods_of};
use crate::kubeadm::upgrade::{edited_addons, graceful_shutdown};
use crate::preflight::kubeadm_nodes;
use crate::verb::Result;

/// An add-on that kubeadm manages.
struct Addon {
    name: &'static str,
    /// Its section of the ClusterConfiguration, which may set `disabled`.
    part: &'static str,
    /// Why kubeadm must leave it as it is.
    spared: Option<AddonSkipReason>,
}

/// Implements `check kubeadm options`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::version(cx, "to")?;
    // The upgrade refuses the same options.
    let options = KubeadmOptions::of(cx).map_err(Failure::for_certain)?;
    options.words(UpgradeCommand::Apply, to.minor()).map_err(Failure::for_certain)?;
    options.words(UpgradeCommand::Node, to.minor()).map_err(Failure::for_certain)?;
    let kube = api::client(&cx.ports)?;
    let (kept, mut findings, proxy, dns) = futures::try_join!(
        CLUSTER.read(&kube),
        kubeadm_nodes::check(cx, &to, &options),
        pods_of(&kube, PROXY),
        pods_of(&kube, DNS),
    )?;
    // Only the upgrade of a control plane node writes the add-ons, with the patches of the last one.
    let upgraded = facts::control_planes(cx).filter(|node| node.apiserver.as_ref() != Some(&to)).last();
    let addon = |name: &'static str, part, pods: Option<PodTemplateSpec>| Addon {
        name,
        part,
        spared: addons::spared(name, pods.as_ref(), &kept.value, &to),
    };
    let addons = [addon(PROXY, "proxy", proxy), addon(DNS, "dns", dns)];

    let addons: &[Addon] = if upgraded.is_some() { &addons } else { &[] };
    for addon in addons {
        findings.named.extend(returns(cx, &kube, &to, addon).await?);
    }
    if let Some(node) = upgraded {
        let refuse = !args::is(cx, "overwrite_edits", "allow");
        for addon in edited_addons::find(cx, &Host::named(cx, node), &to, &options).await? {
            // An installer such as Kubespray edits the add-ons itself, and the plan names it elsewhere.
            findings.warnings.extend(addon.announcement().filter(|_| Installer::of(&cx.inventory).is_none()));
            for loss in addon.losses() {
                findings.put(refuse || !loss.never.is_empty(), loss);
            }
        }
    }
    if upgraded.is_some() || options.graceful_shutdown {
        findings.notes.extend(graceful_shutdown::note(cx, &options, &kept.value).await?);
    }
    judge(&to, &options, &kept.value, addons, findings)
}

/// Returns a finding if a kubeadm before v1.32 would install an add-on again. It cannot skip the phase, and only leaves out an
/// add-on without its ConfigMap. kubernetes/kubernetes at v1.31: cmd/kubeadm/app/phases/upgrade/postupgrade.go.
async fn returns(cx: &Context, kube: &kube::Client, to: &Version, addon: &Addon) -> Result<Option<Finding>> {
    let mut first = to.minor();
    if let Some(from) = &cx.inventory.version {
        first.minor = first.minor.min(from.minor + 1);
    }
    if addon.spared != Some(AddonSkipReason::Removed) || options::can_skip_addons(first) {
        return Ok(None);
    }

    let name = addon.name;
    let map = api::find_in::<ConfigMap>(&format!("read ConfigMap {name}"), kube, api::SYSTEM, name).await?;
    if map.is_none() {
        return Ok(None);
    }

    let text = format!(
        "{name} was removed or replaced, but kubeadm {first} installs it, because its ConfigMap exists"
    );
    let hint = match addons::config_map_user(kube, name).await.or_log() {
        Some(None) => {
            format!("no pod uses it, so delete it: `kubectl -n kube-system delete configmap {name}`")
        }
        Some(Some(user)) => {
            format!("{user} needs this ConfigMap: switch it to a copy with another name, then plan again")
        }
        None => "kup cannot tell which pods need this ConfigMap: allow it to list the pods in kube-system"
            .to_string(),
    };
    Ok(Some(REMOVED_ADDON.at(name, text).with_hint(hint)))
}

/// Judges the options and the add-ons. Since v1.32, kubeadm installs a missing add-on unless the
/// ClusterConfiguration disables it. <https://github.com/kubernetes/kubernetes/pull/131153>
fn judge(
    to: &Version,
    options: &KubeadmOptions,
    cluster: &Json,
    addons: &[Addon],
    mut findings: Findings,
) -> Result<Note> {
    // Up to v1.32.0 kubeadm did not read `disabled`: https://github.com/kubernetes/kubeadm/issues/3137
    let release = (to.major, to.minor, to.patch);
    let can_skip = release >= (1, 32, 0);
    let reads_disabled = release > (1, 32, 0);
    for Addon { name, part, spared } in addons {
        let is_disabled = reads_disabled && cluster[part]["disabled"] == true;
        if is_disabled || options.skips(&format!("addon/{name}")) {
            continue;
        }
        if let Some(AddonSkipReason::Newer { now, then }) = spared {
            findings.warn(newer(name, now, then, to, can_skip));
        }
        if *spared != Some(AddonSkipReason::Removed) || !can_skip {
            continue;
        }

        let text =
            format!("{name} was removed or replaced, so kup skips the addon/{name} phase of kubeadm {to}");
        let disabled = match reads_disabled {
            true => format!("`{part}: {{ disabled: true }}` in the ClusterConfiguration, or "),
            false => String::new(),
        };
        let hint = format!("if it was removed on purpose, set {disabled}skip_phases=addon/{name}");
        findings.warn(REMOVED_ADDON.at(name, text).with_hint(hint));
    }
    findings.notes.extend(options::note(to.minor()));
    findings.conclude(format!("kubeadm {to} supports the options"), "")
}

/// Returns the warning for an add-on whose image has a newer tag than that of kubeadm.
fn newer(name: &str, now: &str, then: &str, to: &Version, can_skip: bool) -> Finding {
    let effect = if can_skip {
        format!("kup keeps it, and skips the addon/{name} phase")
    } else {
        "kubeadm's preflight checks will fail".to_string()
    };
    let text = format!("{name} runs image {now}, but kubeadm {to} ships the older {then}: {effect}");
    let hint = format!("upgrade {name} yourself, or set its image back to {then} before the upgrade");
    CHANGED_ADDON.at(name, text).with_hint(hint)
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;

    fn check(to: &str, cluster: Json, skipped: &[&str], there: [bool; 2]) -> Result<String, String> {
        let list = skipped.iter().map(|phase| Value::Text((*phase).into())).collect();
        let options =
            KubeadmOptions::of(&Fixture::default().step(&[("skip_phases", Value::List(list))])).unwrap();
        let addons = [
            Addon {
                name: "kube-proxy",
                part: "proxy",
                spared: (!there[0]).then_some(AddonSkipReason::Removed),
            },
            Addon { name: "coredns", part: "dns", spared: (!there[1]).then_some(AddonSkipReason::Removed) },
        ];
        judge(&to.parse().unwrap(), &options, &cluster, &addons, Findings::default())
            .map(|note| note.to_string())
            .map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn warns_about_a_removed_addon() {
        let back =
            "kube-proxy was removed or replaced, so kup skips the addon/kube-proxy phase of kubeadm v1.34.2";
        assert!(check("v1.34.2", json!({}), &[], [false, true]).unwrap().contains(back));
        let well = "kubeadm v1.34.2 supports the options";
        assert_eq!(check("v1.34.2", json!({}), &["addon/kube-proxy"], [false, true]).unwrap(), well);
        let disabled = json!({ "proxy": { "disabled": true } });
        assert_eq!(check("v1.34.2", disabled.clone(), &[], [false, true]).unwrap(), well);
        assert!(
            check("v1.32.0", disabled, &[], [false, true])
                .unwrap()
                .contains("skips the addon/kube-proxy phase of kubeadm v1.32.0")
        );
        assert!(!check("v1.31.9", json!({}), &[], [false, true]).unwrap().contains("skip"));
    }

    /// Checks a cluster whose CoreDNS has more memory, on a control plane node with a version of cgroups.
    async fn on(cgroup: &str, to: &str, more: &[(&str, Value)]) -> Result<String> {
        let patch = "/p/corednsdeployment.yaml:spec: { template: { spec: { containers: [{ name: coredns, resources: \
                     { limits: { memory: 1Gi } } }] } } }\n";
        let fixture = Fixture::default().says("grep -Ra  /p", patch);
        let data =
            json!({ "ClusterConfiguration": "kind: ClusterConfiguration\nproxy: { disabled: true }\n" });
        let map = json!({ "metadata": { "name": "kubeadm-config" }, "data": data });
        fixture.cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
        let containers = json!([{ "name": "coredns", "resources": { "limits": { "memory": "1Gi" } } }]);
        let spec = json!({ "selector": {}, "template": { "spec": { "containers": containers } } });
        let dns = json!({ "metadata": { "name": "coredns" }, "spec": spec });
        fixture.cluster.put("/apis/apps/v1/namespaces/kube-system/deployments/coredns", dns);
        let mut cx = fixture.step(&[&[("to", Value::Version(to.parse().unwrap()))], more].concat());
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        inventory.nodes[0].cgroup = cgroup.into();
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string())
    }

    fn list(word: &str) -> Value {
        Value::List(vec![Value::Text(word.into())])
    }

    #[tokio::test]
    async fn announces_the_edits_that_kup_keeps_and_refuses_the_others() {
        let text = on("v2", "v1.34.2", &[]).await.unwrap();
        assert!(
            text.contains("warning: kup keeps your edits of Deployment coredns (resources.limits.memory)"),
            "{text}"
        );
        let failure = on("v2", "v1.31.9", &[]).await.unwrap_err();
        assert_eq!(failure.findings[0].name(), "changed-addon@coredns");
        assert!(on("v2", "v1.31.9", &[("overwrite_edits", Value::Text("allow".into()))]).await.is_ok());
        for keeps in [("skip_phases", list("addon/coredns")), ("patches", Value::Text("/p".into()))] {
            assert_eq!(on("v2", "v1.34.2", &[keeps]).await.unwrap(), "kubeadm v1.34.2 supports the options");
        }
    }
}
