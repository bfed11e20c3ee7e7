//! Commands that describe a running node: its clock, environment, processes and binaries.

use std::time::Duration;

use runtime::port::Output;

use super::not_found;
use crate::cli::{for_each, lines, success};
use crate::clock;
use crate::node::process::Process;
use crate::node::{rancher, self_built};
use crate::shape::Distribution;
use crate::world::node::{COMPONENTS, COPIED_KUBELET};
use crate::world::{FaultKind, Node, World};

/// Prints the version of a binary, or its inode on a self-built node. Returns `None` for other commands.
pub(super) fn inspect_binaries(world: &World, name: &str, argv: &[&str]) -> Option<Output> {
    let node = &world.nodes[name];
    let own = argv.first().and_then(|program| self_built::version_of(node, program));
    let version = match (argv, own) {
        (["stat", "-L", "-c", "%d:%i", paths @ ..], _) if node.self_built => {
            let missing = |path: &str| format!("stat: cannot statx '{path}': No such file or directory");
            return Some(for_each(paths, |path| {
                self_built::inode(world, name, path).ok_or_else(|| missing(path))
            }));
        }
        ([_, "--version"] | [_, "version", "--client"], Some((name, version))) if name == "kubectl" => {
            return Some(success(format!("Client Version: {version}\nKustomize Version: v5.7.1\n")));
        }
        ([_, "--version"] | [_, "version", "--client"], Some((_, version))) => version,
        ([_, "version", "-o", "short"], Some((_, version))) => return Some(success(format!("{version}\n"))),
        ([_, "--help", ..], Some((name, _))) => return Some(success(format!("Usage:\n  {name} [flags]\n"))),
        (["kubelet" | "/usr/bin/kubelet", "--version"], _) => match node.packages.version("kubelet") {
            Some(release) => format!("v{release}"),
            None => return Some(not_found(&["kubelet"])),
        },
        ([COPIED_KUBELET, "--version"], _) => node.files.text(COPIED_KUBELET)?.trim_end().to_string(),
        _ => return None,
    };
    Some(success(format!("Kubernetes {version}\n")))
}

/// Returns the time since 1970 on the clock of the node.
pub(super) fn date(process: &Process) -> Duration {
    let skew = if process.fault_occurs(FaultKind::ClockSkew) { 300 } else { 0 };
    process.world(|w| w.clock.wall()) - Duration::from_secs(skew)
}

/// Runs `stat -L -c "%Z %n"`, which prints when files have changed.
pub(super) fn change_times(process: &Process, paths: &[&str]) -> Output {
    let now = process.now();
    let boot = date(process) - now - clock::UPTIME;
    let mut output = success("");
    for path in paths {
        match process.on(|n| n.files.age(path).or_else(|| age_of_program(n, path, now))) {
            Some(age) => {
                let changed = boot + clock::since_boot(now.saturating_sub(age));
                output.stdout.push_str(&format!("{} {path}\n", changed.as_secs()));
            }
            None => {
                output.code = 1;
                output.stderr.push_str(&format!("stat: cannot statx '{path}': No such file or directory\n"));
            }
        }
    }
    output
}

/// Returns how long ago a package has installed a program. The simulation has no files for these programs.
fn age_of_program(node: &Node, path: &str, now: Duration) -> Option<Duration> {
    let since = node.packages_since.get(&node.owner(path)?).copied();
    Some(now.saturating_sub(since.unwrap_or_default()))
}

/// Returns the environment variables of a login shell, including those of /etc/environment.
pub(super) fn environment(node: &Node) -> String {
    let own = node.files.text("/etc/environment").unwrap_or_default();
    format!("HOME=/root\nUSER=root\n{own}")
}

/// Returns the names of the running processes, one per line. The kernel truncates names to 15 characters.
pub(super) fn processes(world: &World, name: &str) -> String {
    let node = &world.nodes[name];
    let kubelet = match rancher::unit(node) {
        Some("k3s") => "k3s-server",
        Some(unit) if unit.starts_with("rke2") => "rke2",
        Some(unit) => unit,
        None => "kubelet",
    };
    let etcd = (node.serves_etcd() && world.etcd.is_up(name)).then_some("etcd");
    let inside = node.distribution() == Distribution::K3s;
    let components = COMPONENTS.into_iter().filter(|c| !inside && world.component_up(name, c));
    let kubelet = node.kubelet_active.then_some(kubelet);
    let all = ["systemd", "sshd"].into_iter().chain(kubelet).chain(etcd).chain(components);
    lines(all.map(|name| &name[..name.len().min(15)]))
}
