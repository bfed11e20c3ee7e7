//! Lists the available updates for the operating system of a node. It lists Kubernetes packages
//! separately, because only `install` may change their version. So it does with a new minor version of the container runtime, which can
//! need other steps before it, or another configuration (containerd/containerd#12727).

use std::cmp::Reverse;

use dsl::value::Value;
use engine::plan::{ExpectedWork, Step};
use engine::problem::{Advice, Finding, Remedy};
use runtime::action::Context;
use serde::Deserialize;

use crate::args::{OsUpgradeArgs, VerbArgs};
use crate::finding::{OS_RELEASE, RUNTIME};
use crate::handle;
use crate::host::{Host, failure, runtimes};
use crate::packages::{KUBERNETES, NodePackages, Package, is_rancher};
use crate::verb::{Result, count, first_of};

/// The names of kernel packages on distributions with rpm.
const RPM_KERNELS: [&str; 9] = [
    "kernel",
    "kernel-azure",
    "kernel-core",
    "kernel-default",
    "kernel-default-base",
    "kernel-rt",
    "kernel-rt-core",
    "kernel-uek",
    "kernel-uek-core",
];

/// How much an update can break, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UpdateRisk {
    /// Any other package.
    Ordinary,
    /// The container runtime.
    Runtime,
    /// The kernel.
    Kernel,
}

impl UpdateRisk {
    fn of(package: &str) -> UpdateRisk {
        match package {
            "containerd" | "containerd.io" | "cri-o" | "crun" | "runc" => UpdateRisk::Runtime,
            _ if is_kernel(package) => UpdateRisk::Kernel,
            _ => UpdateRisk::Ordinary,
        }
    }

    /// Returns the highest risk among the updates that the plan lists for an `os upgrade` step, if it lists any.
    pub fn of_step(step: &Step) -> Option<UpdateRisk> {
        let ExpectedWork::Change { current, .. } = &step.work else { return None };
        current.split(['(', ',', ')']).nth(1).filter(|_| OsUpgradeArgs::is_of(step)).map(UpdateRisk::of)
    }
}

fn is_kernel(name: &str) -> bool {
    // Amazon Linux has names such as `kernel6.12`.
    let plain = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    name.starts_with("linux-image-") || RPM_KERNELS.contains(&plain)
}

/// Returns whether a node has Amazon Linux, whose repositories are locked to one release.
/// <https://docs.aws.amazon.com/linux/al2023/ug/deterministic-upgrades-usage.html>
fn is_locked(host: &Host) -> bool {
    host.node.as_ref().is_some_and(|node| node.os.starts_with("Amazon Linux"))
}

/// Returns the package manager of a node. On Amazon Linux, it uses the release that the step names.
pub(super) async fn packages<'a>(cx: &Context, host: &'a Host) -> Result<NodePackages<'a>> {
    let mut packages = NodePackages::of(host).await?;
    let release = OsUpgradeArgs::of(cx)?.release.filter(|_| is_locked(host));
    packages.options.extend(release.map(|release| format!("--releasever={release}")));
    Ok(packages)
}

/// Returns the finding for Amazon Linux without a `release`. The node would seem up to date, however old it is.
pub(super) fn missing_release(cx: &Context, host: &Host) -> Result<Option<Finding>> {
    if !is_locked(host) || OsUpgradeArgs::of(cx)?.release.is_some() {
        return Ok(None);
    }
    let text = "Amazon Linux receives updates only from a newer release, and `release` is not set";
    let hint = Advice::new("choose a release, such as ", Remedy::set("release", "latest"), "");
    Ok(Some(OS_RELEASE.on(&host.name, text).with_hint(hint)))
}

/// The packages that have updates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AvailableUpdates {
    /// Packages of the operating system.
    pub(crate) own: Vec<String>,
    /// Kubernetes packages that are not held.
    pub(crate) kubernetes: Vec<String>,
    /// The packages of runtimes whose update has another minor version.
    pub(crate) runtimes: Vec<NewMinor>,
}

/// An update that would change the minor version of a container runtime.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NewMinor {
    pub(crate) installed: Package,
    update: Package,
}

impl NewMinor {
    /// Returns the versions for a message: `containerd.io from 1.7.27 to 2.2.0`.
    pub(super) fn text(&self) -> String {
        let to = if self.update.version.is_empty() { "an unknown version" } else { self.update.release() };
        format!("{} from {} to {}", self.installed.name, self.installed.release(), failure::printable(to))
    }

    /// Returns the warning that an upgrade of the system leaves it out.
    pub(super) fn excluded(&self, node: &str) -> Finding {
        let text = format!("kup skips the update of {}, because it changes the minor version", self.text());
        let hint =
            "upgrade the runtime with std/containerd, or set `container_runtime` during a Kubernetes upgrade";
        RUNTIME.on(node, text).with_hint(hint)
    }
}

impl AvailableUpdates {
    /// Lists the available updates, according to the node's package index.
    pub(crate) async fn of(packages: &NodePackages<'_>) -> Result<AvailableUpdates> {
        let all = packages.updates().await?;
        let mut names: Vec<String> = all.iter().map(|update| update.name.clone()).collect();
        names.sort();
        names.dedup();

        let runtimes = new_minors(packages, &names, &all).await?;
        names.retain(|name| runtimes.iter().all(|runtime| runtime.installed.name != *name));

        let is_kubernetes = |name: &String| KUBERNETES.contains(&name.as_str()) || is_rancher(name);
        let (kubernetes, own) = names.into_iter().partition(is_kubernetes);
        Ok(AvailableUpdates { own, kubernetes, runtimes })
    }

    /// Returns whether there is a kernel update.
    pub(crate) fn has_kernel(&self) -> bool {
        self.own.iter().any(|name| is_kernel(name))
    }

    /// Counts the packages and names the first ones. The riskiest comes first, where [`UpdateRisk::of_step`] reads it.
    pub(super) fn text(&self) -> String {
        const MOST_NAMES: usize = 12;
        let mut names = self.own.clone();
        names.sort_by_key(|name| Reverse(UpdateRisk::of(name)));
        format!(
            "{} ({})",
            count(names.len(), "outdated package"),
            failure::printable(&first_of(&names, MOST_NAMES))
        )
    }

    /// Returns the fields for the result of a verb.
    pub(crate) fn record(&self) -> Value {
        handle::write(&UpdateSummary { packages: self.own.len(), kernel: self.has_kernel() })
    }
}

/// The updates of a node, as the result of a verb and the journal have them.
#[derive(Clone, Copy, Default, serde::Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UpdateSummary {
    pub(super) packages: usize,
    /// Whether there is a kernel update.
    pub(super) kernel: bool,
}

/// Returns the updates of runtimes that do not certainly keep the minor version. `updates` has the newest ones first.
async fn new_minors(
    packages: &NodePackages<'_>,
    names: &[String],
    updates: &[Package],
) -> Result<Vec<NewMinor>> {
    let runtimes: Vec<String> = names.iter().filter(|name| runtimes::is_package(name)).cloned().collect();
    let mut found = Vec::new();
    if runtimes.is_empty() {
        return Ok(found);
    }

    for installed in packages.installed(&runtimes).await? {
        let Some(update) = updates.iter().find(|update| update.name == installed.name) else { continue };
        if update.minor().is_none() || update.minor() != installed.minor() {
            found.push(NewMinor { installed, update: update.clone() });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;

    use super::*;
    use crate::testing::fixture::{self, Fixture};

    #[tokio::test]
    async fn lists_updates_of_apt_without_kubernetes() {
        let said = "Calculating upgrade...\nThe following packages have been kept back:\n  kubeadm\n\
                    The following packages will be upgraded:\n  kubelet openssl\n\
                    2 upgraded, 1 newly installed, 0 to remove and 1 not upgraded.\n\
                    Inst openssl [3.0.15-1] (3.0.17-1 Debian-Security:12/stable-security [amd64])\n\
                    Inst openssl:i386 [3.0.15-1] (3.0.17-1 Debian-Security:12/stable-security [i386]) []\n\
                    Inst linux-image-6.1.0-40-amd64 (6.1.153-1 Debian-Security:12/stable-security [amd64])\n\
                    Inst kubelet [1.34.1-1.1] (1.34.4-1.1 kubernetes [amd64])\n\
                    Conf openssl (3.0.17-1 Debian-Security:12/stable-security [amd64])\n";
        let fixture = Fixture::default().says("apt-get -s -q --with-new-pkgs upgrade -o APT::Color=0", said);
        let host = Host::of(&fixture.step(&[])).unwrap();
        let updates = AvailableUpdates::of(&NodePackages::of(&host).await.unwrap()).await.unwrap();
        assert_eq!(updates.own, ["linux-image-6.1.0-40-amd64", "openssl"]);
        assert_eq!(updates.kubernetes, ["kubelet"]);
        assert!(updates.has_kernel());
    }

    #[tokio::test]
    async fn lists_updates_of_dnf() {
        for (said, own, kernel) in [
            ("openssl-libs\n\nkernel-core\nkernel-core\n", vec!["kernel-core", "openssl-libs"], true),
            ("kernel-headers\nkernel\n", vec!["kernel-headers"], false),
            ("kernel6.12\n", vec!["kernel6.12"], true),
            ("kernel6.12-tools\n", vec!["kernel6.12-tools"], false),
            ("", vec![], false),
        ] {
            let fixture = Fixture::default()
                .says("dnf -q repoquery --upgrades --qf %{name} %{version}\\n", said)
                .says("dnf -q versionlock list --disablerepo=*", "kernel-0:5.14.0-503.el9.*\n");
            let mut cx = fixture.step(&[]);
            fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
            let host = Host::of(&cx).unwrap();
            let updates = AvailableUpdates::of(&NodePackages::of(&host).await.unwrap()).await.unwrap();
            assert_eq!(
                (updates.own.clone(), updates.has_kernel()),
                (own.iter().map(|n| n.to_string()).collect(), kernel)
            );
        }
    }
}
