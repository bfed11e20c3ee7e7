//! `check k3s` and `check rke2`: checks before an upgrade that every node runs the distribution as a systemd unit and can download the
//! target release. Also checks that nothing else upgrades the cluster, and that kup can back up the datastore and the target supports it.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::Version;
use engine::inventory::Node;
use engine::problem::{Advice, Failure, Finding, Note, Remedy};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams};
use runtime::action::Context;
use runtime::port::Command;
use stdlib::checks::{Findings, nameless};
use stdlib::etcd::releases;
use stdlib::health::etcd;
use stdlib::host::rancher::layout::RancherLayout;
use stdlib::host::rancher::{K3S, RKE2, RancherDistribution, ReleaseAssets, embedded_etcd};
use stdlib::host::{Host, binary, everywhere, systemd};
use stdlib::preflight::selects;
use stdlib::verb::Result;
use stdlib::{api, args, packages};

use crate::rancher::ingress;

/// Implements `check k3s` and `check rke2`.
pub(crate) async fn check(distribution: &'static RancherDistribution, cx: &Context) -> Result<Note> {
    let version = &distribution.version(cx, "version").map_err(Failure::for_certain)?;
    let from = args::text(cx, "from")?;
    plans(cx, distribution).await?;
    let nodes = everywhere(cx, |host| async move {
        let path = distribution.binary(&host).await?;
        packages::unowned(&host, &path).await?;
        agent(&host).await?;
        let release = distribution.release(from, version, &host);
        binary::reaches(&host, &release.binary, distribution.name).await?;
        let layout = RancherLayout::read(distribution, &host).await?;
        let unclear = images(&host, &layout.data, &release, version).await?;
        Ok((unclear, other_units(&host, distribution).await?))
    });
    let nodes = nodes.await?;
    let mut findings = Findings::default();
    let unclear: Vec<String> = nodes.iter().filter_map(|(unclear, _)| unclear.clone()).collect();
    nodes.iter().flat_map(|(_, units)| units).for_each(|unit| findings.refuse(unit.clone()));
    if !unclear.is_empty() {
        let unclear = unclear.join(", ");
        let text =
            format!("cannot tell whether these custom archives contain the {version} images: {unclear}");
        findings.warn(nameless(text).with_hint("air-gapped nodes need the images in that directory"));
    }
    let store = datastore(cx, distribution, version, &mut findings).await?;
    if *distribution == RKE2 {
        ingress::check(cx, version, &mut findings).await?;
    }
    findings.conclude(format!("{} nodes can download {version}; {store}", nodes.len()), "")
}

/// Returns whether a unit is `active`, or `enabled` so that it starts with the next boot. Returns `None` if it is neither.
async fn in_use(host: &Host, unit: &str) -> Result<Option<&'static str>> {
    let said = host.ask(systemd::show(unit, "ActiveState,UnitFileState")).await?;
    let is = |line: &str| said.lines().any(|said| said.trim() == line);
    Ok(is("ActiveState=active").then_some("active").or(is("UnitFileState=enabled").then_some("enabled")))
}

/// Finds units of k3s and RKE2 that a node uses besides its own. They need the same ports and files.
/// <https://github.com/k3s-io/k3s-ansible/issues/476>
async fn other_units(host: &Host, distribution: &RancherDistribution) -> Result<Vec<Finding>> {
    let name = &host.name;
    let own = distribution.unit(host);
    let mut found = Vec::new();
    for unit in [K3S.server, K3S.agent, RKE2.server, RKE2.agent].into_iter().filter(|unit| *unit != own) {
        let Some(state) = in_use(host, unit).await? else { continue };
        let text = format!(
            "{name} runs {own}, but the unit {unit} is also {state}: the node may break on its next boot"
        );
        found.push(nameless(text).with_hint(format!("run `systemctl disable --now {unit}` on {name}")));
    }
    Ok(found)
}

/// Rejects a node of a cluster that Rancher manages. Rancher stores the version separately and
/// would downgrade the node again later. <https://github.com/rancher/rancher/issues/46246>
async fn agent(host: &Host) -> Result<()> {
    let Some(state) = in_use(host, "rancher-system-agent").await? else { return Ok(()) };
    Err(Failure::last(format!("Rancher manages {}: the unit rancher-system-agent is {state}", host.name))
        .with_hint(
            "upgrade this cluster in Rancher, which would otherwise revert the nodes; if Rancher no \
             longer manages it, run `systemctl disable --now rancher-system-agent` on every node",
        ))
}

/// Rejects nodes that the system-upgrade-controller also upgrades: <https://docs.k3s.io/upgrades/automated>
async fn plans(cx: &Context, distribution: &RancherDistribution) -> Result<()> {
    let kind = GroupVersionKind::gvk("upgrade.cattle.io", "v1", "Plan");
    let resource = ApiResource::from_gvk_with_plural(&kind, "plans");
    let plans = Api::<DynamicObject>::all_with(api::client(&cx.ports)?, &resource);
    let Some(found) = api::find("list the upgrade plans", plans.list(&ListParams::default())).await? else {
        return Ok(());
    };
    let image = format!("{}-upgrade", distribution.name);
    for plan in found.items {
        let is_ours = plan.data.pointer("/spec/upgrade/image").and_then(|image| image.as_str());
        let selector = plan.data.pointer("/spec/nodeSelector").cloned().unwrap_or_default();
        let Ok(selector) = serde_json::from_value::<LabelSelector>(selector) else { continue };
        let selected = cx.inventory.nodes.values().find(|node| {
            let labels: BTreeMap<String, String> = node.labels.clone().into_iter().collect();
            selects(&selector, Some(&labels))
        });
        if is_ours.is_some_and(|name| name.contains(&image))
            && let Some(node) = selected
        {
            let name = api::full_name(&plan.metadata);
            return Err(Failure::last(format!("the system-upgrade-controller also upgrades {} and other nodes, with plan {name}", node.name))
                .with_hint("let that plan upgrade the cluster, or delete it first: `kubectl get plans.upgrade.cattle.io -A`"));
        }
    }
    Ok(())
}

/// Rejects a node that loads its images from a local folder, if they belong to another release: the server would not start
/// again. Returns the path of an archive if no release has one with this name.
/// <https://docs.rke2.io/install/airgap>, <https://docs.k3s.io/installation/airgap>
async fn images(
    host: &Host,
    data: &str,
    release: &ReleaseAssets,
    version: &Version,
) -> Result<Option<String>> {
    let folder = format!("{data}/agent/images");
    let listed = host.run(Command::read(["ls", "-A", &folder]).as_root()).await?;
    let archives: BTreeSet<&str> = listed.stdout.lines().filter(|name| name.contains(".tar")).collect();
    let Some(first) = archives.first().filter(|_| listed.ok()) else { return Ok(None) };
    let hashes = host.ask(Command::read(["curl", "-fsSL", "--retry", "3", &release.hashes])).await?;
    let known: Vec<(&str, &str)> =
        archives.iter().filter_map(|name| Some((*name, binary::listed_hash(&hashes, name)?))).collect();
    if known.is_empty() {
        return Ok(Some(format!("{folder}/{first} on {}", host.name)));
    }
    // An archive that is not part of the release belongs to the user.
    for (name, hash) in known {
        let path = format!("{folder}/{name}");
        let found = host.ask(Command::read(["sha256sum", &path]).as_root()).await?;
        if !found.starts_with(hash) {
            return Err(Failure::last(format!("{path} on {} does not belong to {version}", host.name))
                .with_hint("air-gapped nodes need the new images before the new binary: copy the new image archive to that directory on every node"));
        }
    }
    Ok(None)
}

/// Checks the datastore. An embedded etcd must have only voting members and must support the
/// target. Besides this, kup can only back up the SQLite of k3s.
async fn datastore(
    cx: &Context,
    distribution: &RancherDistribution,
    to: &Version,
    findings: &mut Findings,
) -> Result<String> {
    let members = embedded_etcd::members(&cx.inventory);
    if members.is_empty() {
        if args::is(cx, "unsaved", "allow") {
            return Ok("the datastore is not embedded etcd, so kup does not back it up".to_string());
        }
        if *distribution == K3S && has_sqlite(cx).await? {
            return Ok("the datastore is SQLite".to_string());
        }
        return Err(Failure::last(format!(
            "no {} server uses embedded etcd or SQLite, so kup cannot back up the datastore",
            distribution.name
        ))
        .with_hint(Advice::new(
            "back it up with the database's own tools, then continue with ",
            Remedy::set("unsaved", "allow"),
            "",
        )));
    }
    let summary = etcd::check_embedded(cx, &members).await?;
    let servers: Vec<&Version> = members.iter().filter_map(|node| node.kubelet.as_ref()).collect();
    releases::judge_bundled(findings, &servers, to, distribution.mark);
    Ok(summary)
}

/// Returns whether the datastore of k3s is a file of SQLite. Only a cluster with one server can use this.
async fn has_sqlite(cx: &Context) -> Result<bool> {
    let servers: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.control_plane).collect();
    let [server] = servers[..] else { return Ok(false) };

    let host = Host::named(cx, server);
    match RancherLayout::read(&K3S, &host).await?.sqlite {
        Some(file) => host.exists(&file).await,
        None => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use fixtures::fixture::Fixture;

    const AGENT: &str = "systemctl show rancher-system-agent -p ActiveState,UnitFileState";

    /// Judges a node whose folder of images has these files with these hashes.
    async fn judged(
        distribution: &RancherDistribution,
        version: &str,
        files: &[(&str, &str)],
    ) -> Result<Option<String>, String> {
        let folder = format!("/var/lib/rancher/{}/agent/images", distribution.name);
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        let mut fixture = Fixture::default().says(&format!("ls -A {folder}"), &names.join("\n")).says(
            "curl -fsSL --retry 3 file:///srv/sums",
            "aaaa  k3s\naaaa *k3s-airgap-images-amd64.tar.zst\naaaa  rke2-images.linux-amd64.tar.zst\n",
        );
        for (name, hash) in files {
            fixture =
                fixture.says(&format!("sha256sum {folder}/{name}"), &format!("{hash}  {folder}/{name}\n"));
        }
        let host = Host::of(&fixture.step(&[])).unwrap();
        let release =
            ReleaseAssets { binary: String::new(), hashes: "file:///srv/sums".into(), asset: String::new() };
        let version = version.parse().unwrap();
        images(&host, &format!("/var/lib/rancher/{}", distribution.name), &release, &version)
            .await
            .map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn a_node_without_a_registry_needs_the_archive_of_the_release() {
        for (distribution, version, archive) in [
            (&K3S, "v1.34.2+k3s1", "k3s-airgap-images-amd64.tar.zst"),
            (&RKE2, "v1.34.2+rke2r1", "rke2-images.linux-amd64.tar.zst"),
        ] {
            let place = format!("/var/lib/rancher/{}/agent/images", distribution.name);
            assert_eq!(judged(distribution, version, &[]).await, Ok(None), "it has a registry");
            assert_eq!(
                judged(distribution, version, &[(archive, "aaaa"), ("own.tar", "cccc")]).await,
                Ok(None)
            );
            assert_eq!(
                judged(distribution, version, &[(archive, "bbbb")]).await.unwrap_err(),
                format!("{place}/{archive} on n1 does not belong to {version}")
            );
            // Its name says nothing, so a person must know.
            let renamed = judged(distribution, version, &[("images-1.33.tar.gz", "bbbb")]).await;
            assert_eq!(renamed, Ok(Some(format!("{place}/images-1.33.tar.gz on n1"))));
        }
    }

    #[tokio::test]
    async fn refuses_nodes_that_rancher_manages() {
        let judge = async |said: &str| {
            let fixture = Fixture::default().says(AGENT, said);
            agent(&Host::of(&fixture.step(&[])).unwrap()).await.map_err(|failure| failure.message)
        };
        assert_eq!(judge("ActiveState=inactive\nUnitFileState=\n").await, Ok(()), "there is no such unit");
        assert_eq!(judge("ActiveState=inactive\nUnitFileState=disabled\n").await, Ok(()));
        let active = judge("ActiveState=active\nUnitFileState=enabled\n").await.unwrap_err();
        assert_eq!(active, "Rancher manages n1: the unit rancher-system-agent is active");
        for state in ["inactive", "failed", "activating"] {
            let stopped = judge(&format!("ActiveState={state}\nUnitFileState=enabled\n")).await.unwrap_err();
            assert_eq!(stopped, "Rancher manages n1: the unit rancher-system-agent is enabled");
        }
    }

    #[tokio::test]
    async fn refuses_nodes_that_the_system_upgrade_controller_upgrades() {
        const PLANS: &str = "GET /apis/upgrade.cattle.io/v1/plans";
        let judge = async |image: &str, selector: serde_json::Value| {
            let fixture = Fixture::default();
            let spec = json!({ "upgrade": { "image": image }, "nodeSelector": selector });
            let plan = json!({ "apiVersion": "upgrade.cattle.io/v1", "kind": "Plan", "spec": spec,
                "metadata": { "name": "server", "namespace": "system-upgrade" } });
            let list = json!({ "apiVersion": "upgrade.cattle.io/v1", "kind": "PlanList", "metadata": {}, "items": [plan] });
            fixture.cluster.answer(PLANS, 200, list);
            plans(&fixture.step(&[]), &K3S).await.map_err(|failure| failure.message)
        };
        let refused = judge("rancher/k3s-upgrade", json!({})).await.unwrap_err();
        assert_eq!(
            refused,
            "the system-upgrade-controller also upgrades n1 and other nodes, with plan system-upgrade/server"
        );
        assert_eq!(judge("rancher/k3s-upgrade", json!({ "matchLabels": { "pool": "b" } })).await, Ok(()));
        assert_eq!(judge("example/patch-os", json!({})).await, Ok(()), "it upgrades something else");
        let none = Fixture::default();
        none.cluster.answer(PLANS, 404, json!({ "kind": "Status", "code": 404, "message": "no such kind" }));
        assert!(plans(&none.step(&[]), &K3S).await.is_ok(), "there is no such controller");
    }

    #[tokio::test]
    async fn finds_a_second_unit_of_either_distribution() {
        let judge = async |distribution: &RancherDistribution, second: &str, state: &str| {
            let mut fixture = Fixture::default();
            for unit in ["k3s", "k3s-agent", "rke2-server", "rke2-agent"] {
                let said = match unit {
                    unit if unit == distribution.agent => "ActiveState=active\nUnitFileState=enabled\n",
                    unit if unit == second => state,
                    _ => "ActiveState=inactive\nUnitFileState=\n",
                };
                fixture = fixture.says(&AGENT.replace("rancher-system-agent", unit), said);
            }
            let found = other_units(&Host::of(&fixture.step(&[])).unwrap(), distribution).await.unwrap();
            found.iter().map(|unit| format!("{}; {}", unit.text, unit.hint)).collect::<String>()
        };
        assert_eq!(
            judge(&K3S, "k3s", "ActiveState=inactive\nUnitFileState=enabled\n").await,
            "n1 runs k3s-agent, but the unit k3s is also enabled: the node may break on its next boot; \
             run `systemctl disable --now k3s` on n1"
        );
        let active = judge(&RKE2, "k3s-agent", "ActiveState=active\nUnitFileState=disabled\n").await;
        assert!(active.starts_with("n1 runs rke2-agent, but the unit k3s-agent is also active"), "{active}");
        // The installer of RKE2 writes both units on every node.
        assert_eq!(judge(&RKE2, "rke2-server", "ActiveState=inactive\nUnitFileState=disabled\n").await, "");
    }
}
