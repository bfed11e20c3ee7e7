//! The programs that an upgrade and its way back need on a node. `check machines` looks for them.
//!
//! Other checks run their tools, and so find them missing: `check packages` the package manager and curl, and `check etcd`
//! the tools of etcd.

use engine::inventory::Node;

use crate::checks::Findings;
use crate::finding::MISSING_TOOL;
use crate::host::facts::{self, FactQuery, HostFacts};
use crate::host::runtimes::Runtime;
use crate::host::{quote, rancher};

/// The programs that each node needs, for downloads, installations and their undo.
const ALWAYS: [&str; 9] = ["chmod", "find", "grep", "mkdir", "mv", "rm", "systemctl", "systemd-run", "tail"];

/// The programs that matter on a node with static pods.
const FOR_STATIC_PODS: [&str; 6] = ["crictl", "ctr", "etcdutl", "ip", "keepalived", "sha256sum"];

const MISSING: &str = "missing tools";
const MANIFESTS: &str = "manifests";

fn has_static_pods(node: &Node) -> bool {
    node.apiserver.is_some()
        && rancher::distribution(node).is_none()
        && !node.programs.contains_key("kube-apiserver")
}

/// Returns the commands that print the names of the missing programs, and the static pods.
pub(super) fn queries(node: &Node) -> Vec<FactQuery> {
    let probe = |tool: &str| {
        // kup adds these folders to the search path if the programs of Kubernetes are plain files.
        let folders = node.folder().into_iter().flat_map(|folder| [folder, "/usr/local/bin"]);
        let mut line = format!("command -v {tool} >/dev/null");
        line.extend(
            folders.map(|folder| format!(" || test -x {}", quote::quoted(&format!("{folder}/{tool}")))),
        );
        format!("{line} || echo {tool}")
    };
    let mut probes = ALWAYS.map(probe).to_vec();
    let mut queries = Vec::new();
    if has_static_pods(node) {
        probes.extend(FOR_STATIC_PODS.map(probe));
        queries.extend(facts::queries(&[(MANIFESTS, "ls -A /etc/kubernetes/manifests")]));
    }
    queries.push((MISSING.to_string(), probes.join("; ")));
    queries
}

/// Refuses a node on which the upgrade would stop. Warns if only a restore of etcd would.
pub(super) fn judge(facts: &HostFacts, findings: &mut Findings) {
    let node = &facts.node;
    let lacks = |tool: &str| facts.of(MISSING).lines().any(|line| line == tool);
    let missing = |tool: &str, purpose: &str| {
        let hint = "install the missing binaries in a directory in sudo's PATH, such as /usr/bin";
        MISSING_TOOL.on(&node.name, format!("{tool} is missing; kup needs it {purpose}")).with_hint(hint)
    };
    for tool in ALWAYS.into_iter().chain(node.etcd.then_some("sha256sum")).filter(|tool| lacks(tool)) {
        findings.refuse(missing(tool, "for an upgrade"));
    }
    let has_ctr = !lacks("ctr") && Runtime::of(node).is_none_or(|runtime| runtime.has_ctr);
    if lacks("crictl") && !has_ctr {
        findings.refuse(missing("crictl", "to find the control plane containers"));
    }
    if node.stacked() && lacks("etcdutl") && !has_ctr {
        findings.warn(missing("etcdutl", "to restore a snapshot without containerd's ctr"));
    }
    let has_pod = ["kube-vip", "keepalived"].iter().any(|pod| facts.of(MANIFESTS).contains(pod));
    if lacks("ip") && (has_pod || !lacks("keepalived")) {
        findings.refuse(missing("ip", "to fail over the VIP"));
    }
}

#[cfg(test)]
mod tests {
    use engine::problem::Finding;

    use super::*;
    use crate::testing::fixture::Fixture;

    /// Lets a real shell look for the tools of a control plane node. Returns the refusals and the warnings.
    async fn judged(without: &[&str], runtime: &str, manifests: &str) -> [String; 2] {
        let folder = tempfile::tempdir().unwrap();
        for tool in ALWAYS.iter().chain(&FOR_STATIC_PODS).filter(|tool| !without.contains(tool)) {
            std::os::unix::fs::symlink("/bin/sh", folder.path().join(tool)).unwrap();
        }
        let apiserver = "v1.34.2".parse().ok();
        let node =
            Node { control_plane: true, etcd: true, apiserver, runtime: runtime.into(), ..Node::default() };
        let (_, probe) = queries(&node).pop().unwrap();
        let said = std::process::Command::new("/bin/sh")
            .args(["-c", &probe])
            .env("PATH", folder.path())
            .output()
            .unwrap();
        let cx = Fixture::default().bytes(MISSING, &said.stdout).file(MANIFESTS, manifests).step(&[]);
        let facts =
            HostFacts::read(&cx, &node, vec![facts::file(MISSING), facts::file(MANIFESTS)]).await.unwrap();
        let mut findings = Findings::default();
        judge(&facts, &mut findings);
        let tools = |all: Vec<Finding>| {
            all.iter().filter_map(|one| one.text.split(' ').next()).collect::<Vec<_>>().join(" ")
        };
        [findings.named, findings.warnings].map(tools)
    }

    #[tokio::test]
    async fn a_missing_tool_counts_only_if_the_node_needs_it() {
        const CONTAINERD: &str = "containerd://2.1.4";
        assert_eq!(judged(&["crictl", "etcdutl", "ip", "keepalived"], CONTAINERD, "").await, ["", ""]);
        assert_eq!(
            judged(&["systemd-run", "sha256sum"], CONTAINERD, "").await,
            ["systemd-run sha256sum", ""]
        );
        assert_eq!(judged(&["crictl", "ctr"], CONTAINERD, "").await, ["crictl", ""]);
        assert_eq!(judged(&["etcdutl"], "cri-o://1.34.1", "").await, ["", "etcdutl"]);
        assert_eq!(judged(&["ip"], CONTAINERD, "").await, ["ip", ""]);
        assert_eq!(judged(&["ip", "keepalived"], CONTAINERD, "kube-vip.yaml").await, ["ip", ""]);
    }
}
