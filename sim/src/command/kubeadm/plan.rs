//! `kubeadm upgrade plan VERSION -o json`.

use indexmap::IndexMap;
use runtime::port::Output;
use serde::Serialize;
use serde_json::{Value, json};

use super::upgrade::cluster_health;
use super::{KubeadmRun, addon_image, messages, parse_version, running};
use crate::cli::{ToolResult, lines, pretty_json};
use crate::release::Release;
use crate::world::World;
use crate::world::node::COMPONENTS;

/// A component in the plan.
#[derive(PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "camelCase")]
struct ComponentRow<'a> {
    name: &'a str,
    current_version: String,
    new_version: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    node_name: &'a str,
}

/// Runs `kubeadm upgrade plan`.
pub(super) async fn plan(run: &mut KubeadmRun<'_>, args: &[&str]) -> ToolResult {
    let wanted = args.iter().find(|a| a.starts_with(|c: char| c == 'v' || c.is_ascii_digit()));
    let to = wanted.map_or(Ok(run.version), |text| parse_version(text))?;
    // With `-o json`, the real command prints its messages to stderr. Here they are omitted.
    run.configured_version().await?;
    // `plan` has no phases, so its error message is different.
    cluster_health(run, "[upgrade/health] FATAL:")?;
    run.process.busy(2000, 4000).await?;
    let is_json = run.args.value(&["-o"]) == Some("json");
    let target = format!("v{to}");
    run.process.world(|world| {
        let rows = rows(world, run.version, to, &target);
        if is_json {
            let plan = if run.version.minor < 30 { v1alpha2(rows) } else { v1alpha3(world, rows, to) };
            return Ok(Output { stderr: run.stderr.clone(), ..pretty_json(plan) });
        }
        let line = |r: &ComponentRow<'_>| {
            format!("{:<25} {:<9} {:<10} {}", r.name, r.node_name, r.current_version, r.new_version)
        };
        Ok(messages::plan(&run.stdout, &lines(rows.iter().map(line))))
    })
}

/// Returns all components, or none if all have the new version. `target` is `to` as a text.
fn rows<'a>(world: &'a World, own: Release, to: Release, target: &'a str) -> Vec<ComponentRow<'a>> {
    let row = |name, node_name, current_version, new_version| ComponentRow {
        name,
        current_version,
        new_version,
        node_name,
    };
    let nodes = world.nodes.values().filter(|node| !node.outside_cluster);
    let mut rows: Vec<_> =
        nodes.map(|n| row("kubelet", &n.name, n.kubelet_running.clone(), target)).collect();
    for component in COMPONENTS.into_iter().filter(|component| *component != "etcd") {
        let of_node =
            |node| Some(row(component, node, format!("v{}", running(world, node, component)?), target));
        rows.extend(world.control_plane().filter_map(of_node));
    }
    let tag = |resource, name| addon_image(world, resource, name)?.rsplit(':').next().map(str::to_string);
    rows.extend(tag("daemonsets", "kube-proxy").map(|tag| row("kube-proxy", "", tag, target)));
    rows.extend(tag("deployments", "coredns").map(|tag| row("CoreDNS", "", tag, to.coredns())));
    rows.extend((own < to).then(|| row("kubeadm", "", format!("v{own}"), target)));
    // kubeadm does not upgrade an external etcd, so the plan has no row for it.
    let stacked = world.etcd.members.iter().filter(|(node, _)| !world.nodes[*node].serves_etcd());
    rows.extend(stacked.map(|(node, member)| row("etcd", node, format!("{}-0", member.version), to.etcd())));
    if rows.iter().all(|row| row.current_version == row.new_version) { Vec::new() } else { rows }
}

/// Returns the plan in the format of 1.30 and later.
fn v1alpha3(world: &World, rows: Vec<ComponentRow<'_>>, to: Release) -> Value {
    let series =
        world.nodes.keys().next().and_then(|node| running(world, node, "kube-apiserver")).unwrap_or(to);
    let description = match series.minor == to.minor {
        true => format!("version in the v1.{} series", to.minor),
        false => "stable version".to_string(),
    };
    let upgrade = (!rows.is_empty()).then(|| json!({"description": description, "components": rows}));
    json!({
        "kind": "UpgradePlan",
        "apiVersion": "output.kubeadm.k8s.io/v1alpha3",
        "availableUpgrades": upgrade.as_slice(),
        "configVersions": config_versions(),
    })
}

/// Returns the plan in the format of 1.29 and earlier: one list, in which all kubelets of the same version
/// are one row (kubernetes: cmd/kubeadm/app/cmd/upgrade/plan_test.go of v1.29).
fn v1alpha2(rows: Vec<ComponentRow<'_>>) -> Value {
    let mut counts: IndexMap<ComponentRow<'_>, usize> = IndexMap::new();
    rows.into_iter().for_each(|row| *counts.entry(ComponentRow { node_name: "", ..row }).or_default() += 1);
    let row = |(row, count): (ComponentRow<'_>, usize)| match row.name {
        "kubelet" => {
            json!(ComponentRow { current_version: format!("{count} x {}", row.current_version), ..row })
        }
        _ => json!(row),
    };
    json!({
        "kind": "UpgradePlan",
        "apiVersion": "output.kubeadm.k8s.io/v1alpha2",
        "components": counts.into_iter().map(row).collect::<Value>(),
        "configVersions": config_versions(),
    })
}

/// Returns the versions of the components' configurations, none of which needs an upgrade.
fn config_versions() -> Value {
    json!([
        {
            "group": "kubeproxy.config.k8s.io",
            "currentVersion": "v1alpha1",
            "preferredVersion": "v1alpha1",
            "manualUpgradeRequired": false,
        },
        {
            "group": "kubelet.config.k8s.io",
            "currentVersion": "v1beta1",
            "preferredVersion": "v1beta1",
            "manualUpgradeRequired": false,
        },
    ])
}
