//! The script with which kup asks a kubeadm or a kubelet that need not be installed yet.

use runtime::port::Output;

use super::kubeadm::{self, first_on_path, images, validate};
use super::not_found;
use crate::cli::{ToolResult, failure, success, unsupported};
use crate::node::process::Process;
use crate::node::{kubelet, self_built};
use crate::release::{Release, removed};
use crate::world::Node;
use crate::world::files::{lossy, name_of};

/// Runs the program `name` from a package or a file.
pub(super) fn ask(node: &Node, file: &str, name: &str, args: &[&str], input: &[u8]) -> Output {
    let Some(release) = release_in(node, file, name) else { return not_found(&[file]) };
    match (name, args) {
        ("kubeadm", ["config", "images", "list", "--config", "/dev/stdin"]) => {
            images::list(release, &lossy(input))
        }
        ("kubeadm", ["config", "validate", "--config", "/dev/stdin"]) => {
            validate::validate(release, &lossy(input))
        }
        ("kubelet", [flags @ .., "--help"]) => match removed::kubelet_flag(flags.iter().copied(), release) {
            Some(flag) => failure(1, kubelet::unknown_flag(flag) + "\n"),
            None => success("Usage:\n  kubelet [flags]\n"),
        },
        _ => unsupported(name, args),
    }
}

/// Runs a part of `kubeadm upgrade` from a package or a file. Unlike the other questions, it needs the cluster.
pub(super) async fn upgrade(process: &Process, file: &str, args: &[&str], input: &[u8]) -> ToolResult {
    let release = process.on(|n| release_in(n, file, "kubeadm")).ok_or_else(|| not_found(&[file]))?;
    kubeadm::run(process, release, args, &lossy(input)).await
}

fn release_in(node: &Node, file: &str, name: &str) -> Option<Release> {
    if file == "kubeadm" {
        return first_on_path(node);
    }
    if let Some((_, version)) = self_built::version_of(node, file) {
        return Release::parse(&version);
    }
    if node.owner(file).is_some() {
        return node.packages.version(name);
    }
    let version = name_of(file).strip_prefix(name)?.get(1..)?;
    Release::parse(version).filter(|_| node.files.exists(file))
}
