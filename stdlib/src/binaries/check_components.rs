//! `check binaries`: checks before an upgrade that kup knows every API server, and that every host runs its components as
//! systemd units and can download the release. `check components`: checks after the upgrade that every component has the
//! version and runs it.

use std::collections::BTreeSet;

use engine::inventory::Node;
use engine::problem::{Failure, Note};
use runtime::action::Context;
use runtime::port::Command;

use crate::binaries::load_balancer;
use crate::checks::{Findings, nameless};
use crate::components::component::{SERVER, others, path_of, release, state, units};
use crate::finding::REMOVED_FLAG;
use crate::host::{Host, binary, failure, try_together};
use crate::inventory::server_addresses;
use crate::release::removed_flags;
use crate::verb::Result;
use crate::{api, args, packages};

const SERVERS: &str = "in a hosts file, set `roles = [\"control-plane\"]` on exactly the hosts that run \
    this cluster's API servers, and pass the file with `--hosts FILE`; see `kup doc hosts`";

/// Returns the hosts that run a component, whether they are nodes or not.
fn hosts(cx: &Context) -> impl Iterator<Item = Host> {
    cx.inventory.nodes.values().filter(|node| node.has_kubernetes()).map(|node| Host::named(cx, node))
}

/// Implements `check binaries`.
pub(crate) async fn check_binaries(cx: &Context) -> Result<Note> {
    let version = args::version(cx, "version")?;
    let mut findings = Findings::default();
    check_servers(cx, &mut findings).await?;
    let all = try_together(hosts(cx).map(|host| check_host(cx, host)).collect()).await?;
    let summary = format!("{} nodes can download {version}", all.len());
    all.into_iter().for_each(|found| findings.extend(found));
    findings.conclude(summary, "")
}

async fn check_host(cx: &Context, host: Host) -> Result<Findings> {
    let mut findings = Findings::default();
    for name in units(&host) {
        let path = path_of(&host, name).await?;
        packages::unowned(&host, &path).await?;
        let binary = release(cx, &host, name, path)?;
        binary::reaches(&host, &binary.address, "kubernetes").await?;
        // `check flags` reads all settings of a kubelet.
        if name == "kubelet" {
            continue;
        }
        let state = state(&host, name).await.map_err(|error| failure::shell(&error))?;
        for text in removed_flags::of_component(name, &state.flags, false, binary.version.minor()) {
            let hint =
                format!("remove it from the unit {}, then run `systemctl daemon-reload`", host.unit(name));
            findings.refuse(REMOVED_FLAG.on(&host.name, text).with_hint(hint));
        }
        if let Some(warning) = load_balancer::warning(cx, &host, name, &state).await {
            findings.warn(nameless(warning));
        }
    }
    Ok(findings)
}

/// Compares the control plane hosts with the addresses that the API servers have published. No Node object proves that a
/// host belongs to this cluster, or shows one that the hosts file lacks.
async fn check_servers(cx: &Context, findings: &mut Findings) -> Result<()> {
    let servers: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.control_plane).collect();
    let Some(kube) = &cx.ports.kube else { return Ok(()) };
    if servers.is_empty() {
        return Err(Failure::last("no known host runs an API server").with_hint(SERVERS).for_certain());
    }
    let published = server_addresses(kube).await?;
    if published.is_empty() {
        findings.note("the cluster does not list its API servers, so kup trusts the hosts file".to_string());
        return Ok(());
    }
    // Nodes with a published address are control plane nodes, so only other hosts can be missing.
    let nodes = api::nodes(kube).await?;
    let of_nodes = nodes.iter().filter_map(|node| node.status.as_ref()?.addresses.as_ref()).flatten();
    let mut known: BTreeSet<String> = of_nodes.map(|address| address.address.clone()).collect();
    for server in servers {
        let own = addresses(&Host::named(cx, server)).await?;
        if server.outside_cluster && own.is_disjoint(&published) {
            let text = format!("{SERVER} on {} is not running, or belongs to another cluster", server.name);
            findings.refuse(nameless(text).with_hint(SERVERS));
        }
        known.extend(own);
    }
    for address in published.difference(&known) {
        let text = format!("the API server at {address} matches no known host");
        findings.refuse(nameless(text).with_hint(SERVERS));
    }
    Ok(())
}

/// Returns the addresses that the API server of a host can publish.
async fn addresses(host: &Host) -> Result<BTreeSet<String>> {
    let state = state(host, SERVER).await.map_err(|error| failure::shell(&error))?;
    let said = host.run(Command::read(["hostname", "-I"])).await?.stdout;
    let advertised = state.flags.get("advertise-address").map(String::as_str);
    Ok(said.split_whitespace().chain(advertised).map(str::to_string).collect())
}

/// Implements `check components`.
pub(crate) async fn check_components(cx: &Context) -> Result<String> {
    let wanted = args::version(cx, "are")?;
    let nodes = try_together(hosts(cx).map(|host| others(host, wanted.clone())).collect()).await?;
    let others = nodes.concat();
    if others.is_empty() {
        return Ok(format!("all components on {} nodes run {wanted}", nodes.len()));
    }
    Err(Failure::last(format!("not at {wanted}: {}", others.join(", ")))
        .with_hint("`kup plan` shows the remaining steps"))
}
