//! Lists the available updates for the operating system of a node. It lists Kubernetes packages
//! separately, because only `install` may change their version.

use crate::packages::{KUBERNETES, Packages, is_rancher, numbers, words_of};
use crate::verb::*;

/// The names of kernel packages on distributions with dnf.
const RPM_KERNELS: [&str; 6] =
    ["kernel", "kernel-core", "kernel-rt", "kernel-rt-core", "kernel-uek", "kernel-uek-core"];

/// Returns whether a node has Amazon Linux, whose repositories are locked to one release.
/// <https://docs.aws.amazon.com/linux/al2023/ug/deterministic-upgrades-usage.html>
fn is_locked(host: &Host) -> bool {
    host.node.as_ref().is_some_and(|node| node.os.starts_with("Amazon Linux"))
}

/// Returns the package manager of a node. On Amazon Linux, it uses the release that the step names.
pub(super) async fn packages<'a>(cx: &Context, host: &'a Host) -> Result<Packages<'a>> {
    let mut packages = Packages::of(host).await?;
    let release = args::optional_text(cx, "release").filter(|_| is_locked(host));
    packages.options.extend(release.map(|release| format!("--releasever={release}")));
    Ok(packages)
}

/// Returns a warning if a newer release of Amazon Linux exists, and the step does not name one.
pub(super) async fn newer_release(cx: &Context, host: &Host) -> Result<Option<Finding>> {
    if !is_locked(host) || args::optional_text(cx, "release").is_some() {
        return Ok(None);
    }
    // It prints a command for each newer release.
    let output = host.run(Command::read(["dnf", "check-release-update"]).as_root()).await?;
    let words = output.stdout.split_whitespace().chain(output.stderr.split_whitespace());
    let newest = words.filter_map(|word| word.strip_prefix("--releasever=")).max_by_key(|one| numbers(one));
    Ok(newest.map(|newest| {
        let text = format!(
            "{} is locked to its release of Amazon Linux, and does not get the updates of {newest}",
            host.name
        );
        nameless(text).with_hint(format!("name the release: release={newest}"))
    }))
}

/// The packages that have updates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Updates {
    /// Packages of the operating system.
    pub(crate) own: Vec<String>,
    /// Kubernetes packages that are not held.
    pub(crate) kubernetes: Vec<String>,
}

impl Updates {
    /// Lists the available updates, according to the node's package index.
    pub(crate) async fn of(packages: &Packages<'_>) -> Result<Updates> {
        let host = packages.host;
        let mut names: Vec<String> = match packages.manager {
            // The same options as in `os upgrade`: it may install new packages, such as a kernel, but never removes any.
            PackageManager::Apt => {
                let argv = ["apt-get", "-s", "-q", "--with-new-pkgs", "upgrade", "-o", "APT::Color=0"];
                host.ask(Command::read(argv).as_root()).await?.lines().filter_map(to_install).collect()
            }
            // `check-update` wraps long lines and prints more than names.
            PackageManager::Dnf => {
                let argv = ["dnf", "-q", "repoquery", "--upgrades", "--qf", "%{name}\\n"];
                let argv = argv.into_iter().chain(packages.options.iter().map(String::as_str));
                words_of(&host.ask(Command::read(argv).as_root()).await?)
            }
        };
        if packages.manager == PackageManager::Dnf && !names.is_empty() {
            // Versionlock applies to upgrades, but not to queries (dnf-versionlock(8)).
            let locks = packages.locks().await?;
            names.retain(|name| locks.iter().all(|lock| lock.name != *name));
        }
        names.sort();
        names.dedup();
        let is_kubernetes = |name: &String| KUBERNETES.contains(&name.as_str()) || is_rancher(name);
        let (kubernetes, own) = names.into_iter().partition(is_kubernetes);
        Ok(Updates { own, kubernetes })
    }

    /// Returns whether there is a kernel update.
    pub(crate) fn has_kernel(&self) -> bool {
        let is_kernel = |name: &String| {
            // Amazon Linux has names such as `kernel6.12`.
            let plain = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
            name.starts_with("linux-image-") || RPM_KERNELS.contains(&plain)
        };
        self.own.iter().any(is_kernel)
    }

    /// Returns the fields for the result of a verb.
    pub(crate) fn record(&self) -> Value {
        record([("packages", number(self.own.len())), ("kernel", Value::Bool(self.has_kernel()))])
    }
}

/// Parses a line such as `Inst openssl [3.0.15-1] (3.0.17-1 Debian-Security:12/stable-security
/// [amd64])`. A package of another architecture has a name such as `libc6:i386`.
fn to_install(line: &str) -> Option<String> {
    line.strip_prefix("Inst ")?.split([' ', ':']).next().map(str::to_string)
}

#[cfg(test)]
mod tests {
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
        let updates = Updates::of(&Packages::of(&host).await.unwrap()).await.unwrap();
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
                .says("dnf -q repoquery --upgrades --qf %{name}\\n", said)
                .says("dnf -q versionlock list --disablerepo=*", "kernel-0:5.14.0-503.el9.*\n");
            let mut cx = fixture.step(&[]);
            fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
            let host = Host::of(&cx).unwrap();
            let updates = Updates::of(&Packages::of(&host).await.unwrap()).await.unwrap();
            assert_eq!(
                (updates.own.clone(), updates.has_kernel()),
                (own.iter().map(|n| n.to_string()).collect(), kernel)
            );
        }
    }
}
