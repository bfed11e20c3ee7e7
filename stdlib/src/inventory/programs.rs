//! Finds out where the programs of a host come from, and how they start. A host whose kubelet comes from a package costs
//! one command.

use std::collections::BTreeMap;

use engine::inventory::{InstalledBinary, Inventory, Node};
use engine::law::is_combined;
use engine::problem::Failure;
use runtime::hinted_error::HintedError;
use runtime::port::{Command, Ports};

use super::error::{self, InventoryError};
use super::runtime_socket;
use crate::components::component::{self, CONTROL_PLANE, SERVER};
use crate::components::installers::Installer;
use crate::host::{Host, binary, systemd, together};
use crate::hosts::HostEntry;
use crate::packages::NodePackages;
use crate::verb::Result;

/// The names of systemd units by program, as the hosts file has them.
type UnitNames = BTreeMap<String, String>;

/// The programs without a unit. They are in the same folder as the others.
const TOOLS: [&str; 2] = ["kubeadm", "kubectl"];

/// Sets the programs and the installer of each host that has answered.
pub(super) async fn read(
    ports: &Ports,
    inventory: &mut Inventory,
    hosts: &[HostEntry],
) -> Result<(), InventoryError> {
    let units: BTreeMap<&str, &UnitNames> =
        hosts.iter().map(|host| (host.name.as_str(), &host.units)).collect();
    let none = UnitNames::new();
    let has_programs = |node: &&mut Node| {
        let is_linux = !node.windows && !node.cgroup.is_empty();
        is_linux && node.has_kubernetes() && !node.kubelet.as_ref().is_some_and(is_combined)
    };
    let reads = inventory.nodes.values_mut().filter(has_programs).map(|node| {
        let units = units.get(node.name.as_str()).copied().unwrap_or(&none);
        let name = node.name.clone();
        async move {
            let read = read_node(ports, node, units).await;
            read.err().map(|failure| HintedError::new(failure.message, &failure.hint).about(&name))
        }
    });
    error::expect_none(together(reads.collect()).await.into_iter().flatten().collect())?;
    error::expect_servers(inventory)?;
    read_servers(ports, inventory).await;
    Ok(())
}

async fn read_node(ports: &Ports, node: &mut Node, units: &UnitNames) -> Result<()> {
    let host = Host::on(ports, node);
    if node.outside_cluster {
        let machine = host.run(Command::read(["uname", "-m"])).await?.stdout;
        node.arch = machine.trim().replace("x86_64", "amd64").replace("aarch64", "arm64");
    } else {
        read_kubelet(&host, node).await?;
    }
    let has_own_server = node.control_plane && node.apiserver.is_none();
    if !has_own_server && node.programs.is_empty() && units.is_empty() {
        return Ok(());
    }
    for name in CONTROL_PLANE.into_iter().filter(|_| has_own_server).chain(["kube-proxy"]) {
        let unit = units.get(name).map_or(name, String::as_str);
        let path = binary::find_in_unit(&host, unit, name).await?;
        let program = |path| InstalledBinary { path, unit: Some(unit.to_string()), version: None };
        node.programs.extend(path.map(|path| (name.to_string(), program(path))));
    }
    if let Some((name, unit)) = units.iter().find(|(name, _)| !node.programs.contains_key(*name)) {
        let hint = format!(
            "fix `units` for {} in the hosts file; check `systemctl cat {unit}` on that host",
            node.name
        );
        return Err(Failure::last(format!("there is no unit {unit} that runs {name}")).with_hint(hint));
    }
    let Some(folder) = node.folder().map(str::to_string) else { return Ok(()) };
    let listed = host.run(Command::read(["ls", "-A", &folder])).await?.stdout;
    // A kubeadm next to the kubelet of a package is a copy, and the packages decide.
    let is_own = |name: &str| name != "kubeadm" || node.programs.contains_key("kubelet");
    let tools: Vec<&str> = listed.lines().filter(|name| TOOLS.contains(name) && is_own(name)).collect();
    let tool = |name: &str| {
        (name.to_string(), InstalledBinary { path: format!("{folder}/{name}"), ..InstalledBinary::default() })
    };
    node.programs.extend(tools.into_iter().map(tool));
    Ok(())
}

/// Records the socket of the runtime, the kubelet if it is a file, and the installer that its unit shows.
async fn read_kubelet(host: &Host, node: &mut Node) -> Result<()> {
    let answer = host.run(runtime_socket::query()).await?;
    node.runtime_socket = runtime_socket::read(host, &answer).await?;

    let shown = answer.stdout;
    let Some(path) = binary::program_in(&shown, "kubelet") else { return Ok(()) };
    // Packages put their units below /usr or /lib.
    if path == "/usr/bin/kubelet" && !systemd::property(&shown, "FragmentPath").starts_with("/etc/") {
        return Ok(());
    }
    // With a package and a file, it is not clear which of them an upgrade must change. `check packages` reports this.
    if node.packages.is_some()
        && !NodePackages::of(host).await?.installed(&["kubelet".into()]).await?.is_empty()
    {
        return Ok(());
    }
    node.installer = Installer::of_unit(&shown).map(|installer| installer.name.clone());
    let kubelet =
        InstalledBinary { path: path.to_string(), unit: Some("kubelet".to_string()), version: None };
    node.programs.insert("kubelet".to_string(), kubelet);
    Ok(())
}

/// Sets the version of each API server that is a unit. A server that does not tell its version gets the one that the API
/// reports.
pub(super) async fn read_servers(ports: &Ports, inventory: &mut Inventory) {
    let api = &inventory.version;
    let servers = inventory.nodes.values_mut().filter(|node| node.programs.contains_key(SERVER));
    let reads = servers.map(|node| async move {
        let version = component::server_version(ports, &Host::on(ports, node)).await.or_else(|| api.clone());
        node.programs.entry(SERVER.to_string()).and_modify(|server| server.version.clone_from(&version));
        version
    });
    let versions = together(reads.collect()).await;
    inventory.version = versions.into_iter().flatten().chain(api.clone()).min();
}
