//! The scripts with which kup tests a node. Their formats are in `stdlib/src/node_test/*.sh`.

use std::fmt::Write;
use std::time::Duration;

use crate::cli::{ToolResult, failure, success};
use crate::node::container_runtime;
use crate::node::network::{self, DialResult};
use crate::node::process::Process;
use crate::node::symptoms::{node_regressions, swap};
use crate::world::FaultKind;
use crate::world::node::CRICTL;

/// The ID of the process of each test pod.
const PID: &str = "4711";

/// How long a connection waits for an answer, in milliseconds.
const TIMEOUT: u64 = 2000;

/// Lists the pause image. Each node has one, because each pod needs it.
pub(super) async fn tools(process: &Process) -> ToolResult {
    process.sleep(millis(80)).await?;
    Ok(success("image registry.k8s.io/pause:3.10\n"))
}

/// Lists the mounts, ports and services of a node.
pub(super) async fn host(process: &Process) -> ToolResult {
    process.sleep(millis(200)).await?;
    Ok(success(process.world(|world| {
        let node = &world.nodes[&process.node];
        let mut said =
            "mount / ext4\nmtu eth0 1500\nport\nroute default static\nservice kubelet running\n".to_string();
        if !node_regressions::has(node, FaultKind::LostMount) {
            said.push_str("mount /var/lib/containerd xfs\n");
        }
        if node.files.text("/etc/fstab").is_some_and(|fstab| fstab.contains(" /var/lib/containerd ")) {
            said.push_str("at-boot /var/lib/containerd enabled\n");
        }
        let state = if node_regressions::has(node, FaultKind::FailedService) { "failed" } else { "active" };
        let _ = writeln!(said, "service iscsid {state}");
        let _ = writeln!(said, "system swap {}", if swap::is_on(node) { "on" } else { "off" });
        for (port, program) in network::listening(world, node) {
            let _ = writeln!(said, "port {port} {program}");
        }
        said
    })))
}

/// Shows what the process of a pod has got.
pub(super) async fn process(process: &Process) -> ToolResult {
    process.sleep(millis(60)).await?;
    Ok(success(process.world(|world| {
        let mut said = format!("given pid {PID}\ngiven api-port 443\nconfinement seccomp\nmtu pods 1450\n");
        for (name, address) in [("api", network::api_address(world)), ("dns", network::dns_address(world))] {
            said.extend(address.map(|address| format!("given {name} {address}\n")));
        }
        let node = &world.nodes[&process.node];
        let has_few_files = node_regressions::has(node, FaultKind::OpenFiles)
            || !container_runtime::unit_files(node).contains("LimitNOFILE=");
        said + if has_few_files {
            "limit open-files 1024 524288\n"
        } else {
            "limit open-files 1048576 1048576\n"
        }
    })))
}

/// Tries all targets at once.
pub(super) async fn reach(process: &Process, pid: &str, times: &str, targets: &[&str]) -> ToolResult {
    let times: usize = times.parse().map_err(|_| failure(2, "sh: [: Illegal number"))?;
    let mut connections = Vec::new();
    process.world(|world| {
        for target in targets {
            let fields: Vec<&str> = target.split(',').collect();
            let port = if fields[0] == "dns" { 53 } else { fields[2].parse().unwrap_or(0) };
            let endpoints = network::connect(world, &world.nodes[&process.node], pid == PID, fields[1], port);
            connections.extend(endpoints.into_iter().cycle().take(times));
        }
    });
    process.sleep(millis(if connections.contains(&DialResult::Silent) { TIMEOUT } else { 30 })).await?;

    let mut said = String::new();
    for (index, connection) in connections.into_iter().enumerate() {
        let answer = match connection {
            DialResult::Open => "open",
            DialResult::Refused => "refused",
            DialResult::Silent => "silent",
        };
        let _ = writeln!(said, "{} {answer}", index / times);
    }
    Ok(success(said))
}

/// Asks the registry of each repository for a tag that does not exist.
pub(super) async fn registries(process: &Process, repositories: &[&str]) -> ToolResult {
    if process.on(|node| node.fault(FaultKind::NoCrictl).is_some() && !node.files.exists(CRICTL)) {
        return Err(failure(127, ""));
    }
    process.sleep(millis(400)).await?;
    let is_denied = process.on(|node| node.fault(FaultKind::PodImage).is_some());
    let cause = if is_denied { "unexpected status from HEAD request: 403 Forbidden" } else { "not found" };
    let line =
        |repository: &&str| format!("{repository} pulling image: failed to resolve reference: {cause}\n");
    Ok(success(repositories.iter().map(line).collect::<String>()))
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
