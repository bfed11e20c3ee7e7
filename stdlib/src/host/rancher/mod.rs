//! Hosts with k3s or RKE2. On both, a single binary contains all components of a node and runs as a systemd unit.

use dsl::value::Version;
use engine::inventory::Node;
use engine::problem::{Failure, Reason};
use runtime::action::Context;
use runtime::port::{Command, Output, ShellError};

use crate::args;
use crate::host::{Host, binary, failure};
use crate::verb::Result;

pub mod embedded_etcd;
pub mod layout;

/// One of the two distributions.
#[derive(Debug, PartialEq, Eq)]
pub struct RancherDistribution {
    /// The name of the distribution and its binary.
    pub name: &'static str,
    /// The ending of its versions, without the number.
    pub mark: &'static str,
    /// The systemd unit of a server.
    pub server: &'static str,
    /// The systemd unit of an agent.
    pub agent: &'static str,
    /// The address of its releases.
    pub releases: &'static str,
    /// The command that reaches the apiserver on the same server. If it is empty, the binary itself has `kubectl`.
    kubectl: &'static [&'static str],
}

/// k3s: <https://docs.k3s.io/upgrades/manual>
pub const K3S: RancherDistribution = RancherDistribution {
    name: "k3s",
    mark: "+k3s",
    server: "k3s",
    agent: "k3s-agent",
    releases: "https://github.com/k3s-io/k3s/releases/download",
    kubectl: &[],
};

/// RKE2: <https://docs.rke2.io/upgrades/manual_upgrade>
pub const RKE2: RancherDistribution = RancherDistribution {
    name: "rke2",
    mark: "+rke2r",
    server: "rke2-server",
    agent: "rke2-agent",
    releases: "https://github.com/rancher/rke2/releases/download",
    kubectl: &["/var/lib/rancher/rke2/bin/kubectl", "--kubeconfig", "/etc/rancher/rke2/rke2.yaml"],
};

/// Returns the distribution of a node, if it is one of the two. The version of its kubelet shows it.
pub(crate) fn distribution(node: &Node) -> Option<&'static RancherDistribution> {
    let version = node.kubelet.as_ref()?;
    [&K3S, &RKE2].into_iter().find(|distribution| version.vendor.starts_with(distribution.mark))
}

/// Returns the systemd unit that runs the kubelet of a node.
pub(crate) fn kubelet_unit(host: &Host) -> &'static str {
    host.node.as_deref().and_then(distribution).map_or("kubelet", |distribution| distribution.unit(host))
}

/// The files of a release for one CPU architecture.
pub struct ReleaseAssets {
    /// The URL of the binary.
    pub binary: String,
    /// The URL of the list of hashes.
    pub hashes: String,
    /// The name of the binary in this list.
    pub asset: String,
}

impl RancherDistribution {
    /// Returns the version in an argument. Fails if it is not a version of this distribution, such as `v1.34.2+k3s1`.
    pub fn version(&self, cx: &Context, name: &str) -> Result<Version> {
        let version = args::version(cx, name)?;
        let number = version.vendor.strip_prefix(self.mark);
        if number.is_some_and(|n| !n.is_empty() && n.bytes().all(|b| b.is_ascii_digit())) {
            return Ok(version);
        }
        let like = format!("{}{}1", version.release(), self.mark);
        Err(Failure::last(format!("{version} is not a valid {} version", self.name))
            .with_hint(format!("versions look like {like}; see the release page for the suffix")))
    }

    /// Returns the systemd unit of a node. A server may also run only an etcd member, without the rest of the
    /// control plane. <https://docs.k3s.io/installation/server-roles>, <https://docs.rke2.io/install/server_roles>
    pub fn unit(&self, host: &Host) -> &'static str {
        match &host.node {
            Some(node) if node.control_plane || node.etcd => self.server,
            _ => self.agent,
        }
    }

    /// Returns the path of the binary on a node. Installers use /usr/local/bin, and packages use /usr/bin.
    pub async fn binary(&self, host: &Host) -> Result<String> {
        binary::of_unit(host, self.unit(host), self.name).await
    }

    /// Returns the files of a release for a node. `from` is the URL of the folder with all releases.
    pub fn release(&self, from: &str, version: &Version, host: &Host) -> ReleaseAssets {
        let arch = binary::arch(host);
        let asset = match (self.name, arch) {
            ("k3s", "amd64") => "k3s".to_string(),
            ("k3s", "arm") => "k3s-armhf".to_string(),
            ("k3s", arch) => format!("k3s-{arch}"),
            (name, arch) => format!("{name}.linux-{arch}"),
        };
        let base = format!("{}/{}", from.trim_end_matches('/'), version.to_string().replace('+', "%2B"));
        ReleaseAssets {
            binary: format!("{base}/{asset}"),
            hashes: format!("{base}/sha256sum-{arch}.txt"),
            asset,
        }
    }

    /// Requests `/readyz` from the apiserver on a server.
    pub(crate) async fn ask_readyz(&self, host: &Host, binary: &str) -> Result<Output, ShellError> {
        let kubectl = if self.kubectl.is_empty() { &[binary, "kubectl"] } else { self.kubectl };
        let argv = kubectl.iter().copied().chain(["get", "--raw", "/readyz"]);
        host.shell.run(&Command::read(argv).as_root()).await
    }

    /// Queries the apiserver on a server. Returns `None` if it is ready.
    pub async fn unready(&self, host: &Host, binary: &str) -> Option<Reason> {
        match self.ask_readyz(host, binary).await {
            Ok(output) if output.ok() => None,
            Ok(output) => {
                let reason = Reason::from(format!("the API server on {} is not ready", host.name));
                Some(reason.because(failure::tail(&output.stderr).lines().last().unwrap_or_default()))
            }
            Err(_) => Some(host.no_answer()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;
    use dsl::value::Value;

    fn version(distribution: &RancherDistribution, text: &str) -> Result<Version, String> {
        let cx = Fixture::default().step(&[("version", Value::Version(text.parse().unwrap()))]);
        distribution
            .version(&cx, "version")
            .map_err(|failure| format!("{}; {}", failure.message, failure.hint))
    }

    #[tokio::test]
    async fn rejects_versions_of_other_distributions() {
        assert!(version(&K3S, "v1.34.2+k3s1").is_ok() && version(&RKE2, "v1.34.2+rke2r10").is_ok());
        assert_eq!(
            version(&K3S, "v1.34.2").unwrap_err(),
            "v1.34.2 is not a valid k3s version; versions look like v1.34.2+k3s1; see the release page for the suffix"
        );
        assert!(version(&RKE2, "v1.34.2+k3s1").unwrap_err().contains("v1.34.2+rke2r1"));
    }

    #[tokio::test]
    async fn a_server_runs_the_control_plane_or_etcd_or_both() {
        let unit = |control_plane, etcd| {
            let node = Node { control_plane, etcd, ..Node::default() };
            let mut host = Host::of(&Fixture::default().step(&[])).unwrap();
            host.node = Some(node.into());
            RKE2.unit(&host)
        };
        assert_eq!([unit(true, true), unit(true, false), unit(false, true)], ["rke2-server"; 3]);
        assert_eq!(unit(false, false), "rke2-agent");
    }

    #[tokio::test]
    async fn names_why_a_server_is_not_ready() {
        let fixture =
            Fixture::default().ends("k3s kubectl get --raw /readyz", 1, "", "error: no kubeconfig\n");
        let reason = K3S.unready(&Host::of(&fixture.step(&[])).unwrap(), "k3s").await;
        assert_eq!(reason.unwrap().parts(), ["the API server on n1 is not ready", "error: no kubeconfig"]);
    }

    #[tokio::test]
    async fn finds_the_files_for_each_architecture() {
        let fixture = Fixture::default();
        let mut arm = Host::of(&fixture.step(&[])).unwrap();
        let amd = arm.clone();
        arm.node = Some(Node { arch: "arm64".into(), ..Node::default() }.into());
        let version = "v1.34.2+k3s1".parse().unwrap();
        let release = K3S.release("https://x/d/", &version, &arm);
        assert_eq!(release.binary, "https://x/d/v1.34.2%2Bk3s1/k3s-arm64");
        assert_eq!(release.hashes, "https://x/d/v1.34.2%2Bk3s1/sha256sum-arm64.txt");
        assert_eq!(K3S.release("https://x", &version, &amd).asset, "k3s");
        assert_eq!(RKE2.release("https://x", &version, &arm).asset, "rke2.linux-arm64");
    }
}
