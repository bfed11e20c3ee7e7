//! A self-built node. Each component is a binary in /usr/local/bin and a systemd unit that runs it, as in
//! kubernetes-the-hard-way. A control plane runs etcd in the same way, unless etcd has separate hosts.
//!
//! ```text
//! /usr/local/bin/NAME   the binary for the next start; the simulator reads the version from its content
//! running version       kubelet_running, proxy_running, the image of a component's process
//! ```

use engine::hash::Sha256;
use indoc::formatdoc;
use runtime::port::Output;

use super::binaries::{self, BIN};
use super::process::Process;
use super::static_pods;
use crate::cli::{exit, success};
use crate::clock;
use crate::release::Release;
use crate::world::node::COMPONENTS;
use crate::world::{FaultKind, Node, World, unit};

/// The units of a node with their process IDs.
const UNITS: [(&str, u32); 5] = [
    ("kube-apiserver", 801),
    ("kube-controller-manager", 802),
    ("kube-scheduler", 803),
    ("kubelet", 804),
    ("kube-proxy", 805),
];

/// The health endpoint of each component.
const PROBES: [(&str, &str); 4] = [
    ("kube-apiserver", "https://127.0.0.1:6443/readyz"),
    ("kube-controller-manager", "https://127.0.0.1:10257/healthz"),
    ("kube-scheduler", "https://127.0.0.1:10259/healthz"),
    ("kube-proxy", "http://127.0.0.1:10256/healthz"),
];

/// Replaces the files of kubeadm with those of a self-built node.
pub(crate) fn set_up(node: &mut Node, version: &str) {
    node.self_built = true;
    node.files.remove_files(&["/etc/kubernetes", "/var/lib/kubelet"]);
    binaries::replace_packages(node, units(node).map(|(unit, _)| unit).chain(["kubectl"]), version);
    if node.outside_cluster {
        node.kubelet_active = false;
    } else {
        node.proxy_running = version.to_string();
    }
}

/// Returns the units of a node with their process IDs.
fn units(node: &Node) -> impl Iterator<Item = (&'static str, u32)> + use<> {
    let is_control_plane = node.control_plane;
    let is_node = !node.outside_cluster;
    UNITS
        .into_iter()
        .filter(move |(unit, _)| if COMPONENTS.contains(unit) { is_control_plane } else { is_node })
}

/// Returns whether a node of this kind has a program.
pub(super) fn is_program(name: &str) -> bool {
    name == "kubectl" || name == "kubeadm" || UNITS.iter().any(|(unit, _)| *unit == name)
}

/// Returns the process ID of a unit of a self-built node. The kubelet is handled as on other nodes.
fn pid(node: &Node, unit: &str) -> Option<u32> {
    let found = units(node).find(|(known, _)| node.self_built && *known == unit && unit != "kubelet");
    found.map(|(_, pid)| pid)
}

/// Returns the name and version of a binary, found by its path or name.
pub(crate) fn version_of(node: &Node, program: &str) -> Option<(String, String)> {
    node.has_plain_binaries()
        .then(|| binaries::read(node, BIN, program))?
        .filter(|(name, _)| is_program(name))
}

/// Returns the text that is stored as a component's image: the name and version of its binary at the start of
/// the process.
pub(super) fn image(node: &Node, component: &str) -> Option<String> {
    let (_, version) = version_of(node, component).filter(|_| node.self_built)?;
    Some(format!("units/{component}:{version}"))
}

/// Returns the version of the process that a unit runs.
fn running<'w>(world: &'w World, name: &str, unit: &str) -> Option<&'w str> {
    match unit {
        "kubelet" => Some(&world.nodes[name].kubelet_running),
        "kube-proxy" => Some(&world.nodes[name].proxy_running),
        component => world.static_pod(name, component)?.image.rsplit(':').next(),
    }
}

/// Returns the systemd properties of a unit, or `None` for other units. The kubelet has its own function.
pub(crate) fn properties(world: &World, name: &str, unit: &str) -> Option<String> {
    let node = &world.nodes[name];
    let is_up = world.static_pod(name, unit).is_some_and(|process| process.up);
    let pid = pid(node, unit)?;
    let fails = node.unit_failures.contains_key(unit);
    let (state, pid) = match (is_up || unit == "kube-proxy", fails) {
        (true, _) => (unit::RUNNING, pid),
        (false, true) => (unit::RESTARTING, 0),
        (false, false) => (unit::STARTING, 0),
    };
    let (restarts, status) = if fails { (3, 1) } else { (0, 0) };
    let micros = clock::since_boot(node.units_since.get(unit).copied().unwrap_or_default()).as_micros();
    let command = exec_start(unit);
    Some(formatdoc! {"
        NRestarts={restarts}
        ExecMainStatus={status}
        MainPID={pid}
        {state}
        ActiveEnterTimestampMonotonic={micros}
        ExecStart={command}
    "})
}

/// Formats the command of a unit as `systemctl show` does.
pub(crate) fn exec_start(unit: &str) -> String {
    let path = format!("{BIN}/{unit}");
    format!(
        "{{ path={path} ; argv[]={path} --v=2 ; ignore_errors=no ; start_time=[n/a] ; \
         stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }}"
    )
}

/// Restarts a unit with the installed binary. Returns whether the node has this unit.
pub(crate) fn restart(process: &Process, unit: &str) -> bool {
    if process.on(|node| pid(node, unit)).is_none() {
        return false;
    }
    let Some(component) = COMPONENTS.into_iter().find(|component| *component == unit) else {
        process.later(1, start_proxy);
        return true;
    };
    process.on(|node| node.unit_failures.shift_remove(component));
    process.world(|world| static_pods::stop_static_pod(world, &process.node, component));
    let seconds = if component == "kube-apiserver" { 8 } else { 3 };
    process.later(seconds, move |world, name| start(world, name, component));
    true
}

pub(super) fn start_proxy(world: &mut World, name: &str) {
    let now = world.now();
    let Some(node) = world.nodes.get_mut(name) else { return };
    node.units_since.insert("kube-proxy".to_string(), now);
    if let Some((_, version)) = version_of(node, "kube-proxy") {
        node.proxy_running = version;
    }
}

/// Starts a component from its binary, unless the binary no longer supports a flag of the unit.
fn start(world: &mut World, name: &str, component: &str) {
    let before = running(world, name, component).and_then(Release::minor_of);
    let Some(node) = world.nodes.get_mut(name) else { return };
    let Some((_, version)) = version_of(node, component) else { return };
    let changes_minor = before != Release::minor_of(&version);
    if changes_minor && component == "kube-apiserver" && node.fault_occurs(FaultKind::ComponentFlag) {
        node.unit_failures.insert(component.to_string(), "unknown flag: --cloud-provider".to_string());
        return world.nodes_changed();
    }
    static_pods::run_static_pod(world, name, component);
}

/// Returns the HTTP status code for a `curl` on the node to one of its components.
pub(crate) fn probe(world: &World, name: &str, url: &str) -> Option<u16> {
    let node = world.nodes.get(name).filter(|node| node.self_built)?;
    let (unit, _) = PROBES.iter().find(|(_, known)| *known == url)?;
    Some(match *unit {
        "kube-proxy" => 200,
        component if !node.control_plane || !world.component_up(name, component) => 0,
        "kube-apiserver" if !world.etcd.quorum() => 500,
        _ => 200,
    })
}

/// Answers a request for the version of the API server of a host.
pub(crate) fn server_version(world: &World, name: &str) -> Output {
    match running(world, name, "kube-apiserver").filter(|_| world.component_up(name, "kube-apiserver")) {
        Some(version) => success(format!("{{\"gitVersion\": \"{version}\"}}")),
        None => exit(7, "", ""),
    }
}

/// Identifies the file at a path as `stat -c %d:%i` does. Here, two paths with the same content are one file.
pub(crate) fn inode(world: &World, name: &str, path: &str) -> Option<String> {
    let content = match path.strip_prefix("/proc/").and_then(|rest| rest.strip_suffix("/exe")) {
        Some(pid) => {
            let (unit, _) = units(&world.nodes[name]).find(|(_, known)| known.to_string() == pid)?;
            binaries::content(unit, running(world, name, unit)?)
        }
        None => world.nodes[name].files.text(path)?,
    };
    Some(format!("2049:{}\n", u32::from_le_bytes(*Sha256::digest(content).first_chunk()?)))
}
