//! Asks dpkg or rpm what is installed. Several package managers share one of them.

use runtime::port::Command;

use super::{Package, failed, query, read};
use crate::host::{Host, failure};
use crate::verb::Result;

/// The format of packages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PackageFormat {
    Deb,
    Rpm,
}

impl PackageFormat {
    /// Returns the ending of a package file. It is also the last folder in the address of a repository.
    pub(super) fn name(self) -> &'static str {
        match self {
            PackageFormat::Deb => "deb",
            PackageFormat::Rpm => "rpm",
        }
    }

    /// Returns whether a node can install a package of an architecture. If kup does not know the node's, it can.
    pub(super) fn fits(self, host: &Host, architecture: &str) -> bool {
        let own = match (self, host.node.as_ref().map_or("", |node| node.arch.as_str())) {
            (PackageFormat::Rpm, "amd64") => "x86_64",
            (PackageFormat::Rpm, "arm64") => "aarch64",
            (PackageFormat::Deb, "ppc64le") => "ppc64el",
            (_, same @ ("amd64" | "arm64" | "ppc64le" | "s390x")) => same,
            _ => return true,
        };
        [own, "all", "noarch", ""].contains(&architecture)
    }

    /// Returns what follows the name of a package in the name of its file.
    pub(super) fn in_file_name(self, version: &str) -> String {
        match self {
            PackageFormat::Deb => format!("_{}", version.replace(':', "%3a")),
            PackageFormat::Rpm => format!("-{}", super::without_epoch(version)),
        }
    }

    /// Returns the installed packages among `names`, in the same order.
    pub(super) async fn installed(self, host: &Host, names: &[String]) -> Result<Vec<Package>> {
        let said = self.list(host, names).await?;
        let found: Vec<Package> = said.lines().filter_map(installed_package).collect();
        let last_of = |name: &String| found.iter().rfind(|package| package.name == *name).cloned();
        Ok(names.iter().filter_map(last_of).collect())
    }

    /// Returns the state of each package among `names` that the node knows.
    pub(super) async fn states(self, host: &Host, names: &[String]) -> Result<Vec<(String, InstallState)>> {
        let said = self.list(host, names).await?;
        Ok(said.lines().filter_map(parse).map(|(package, state)| (package.name, state)).collect())
    }

    async fn list(self, host: &Host, names: &[String]) -> Result<String> {
        let command = Command::read(self.query().iter().copied().chain(names.iter().map(String::as_str)));
        // If a package is missing, both commands exit with an error but still list the others.
        Ok(query(host, command, &["no packages found matching", "is not installed"]).await?.stdout)
    }

    /// Returns all installed packages. rpm also lists the keys of repositories, which are left out.
    pub(super) async fn all_installed(self, host: &Host) -> Result<Vec<Package>> {
        let all = if self == PackageFormat::Rpm { Some("-a") } else { None };
        let said = read(host, Command::read(self.query().iter().copied().chain(all))).await?;
        Ok(said
            .lines()
            .filter_map(installed_package)
            .filter(|package| package.name != "gpg-pubkey")
            .collect())
    }

    fn query(self) -> &'static [&'static str] {
        match self {
            PackageFormat::Deb => &["dpkg-query", "-W", r"-f=${Package} ${Version} ${db:Status-Status}\n"],
            PackageFormat::Rpm => &["rpm", "-q", "--qf", r"%{NAME} %{VERSION}-%{RELEASE}\n"],
        }
    }

    /// Returns the command that removes packages. It fails if another package needs one. A package manager would remove this
    /// one too, even the kubelet.
    pub(super) fn remove(self, names: &[String]) -> Command {
        let words = match self {
            PackageFormat::Deb => ["dpkg", "--remove", "--"],
            PackageFormat::Rpm => ["rpm", "--erase", "--"],
        };
        let command = Command::change(words.into_iter().chain(names.iter().map(String::as_str)));
        command.with_env("DEBIAN_FRONTEND", "noninteractive")
    }

    /// Returns the package that owns a file. rpm adds its version: `rke2-common-1.33.4~rke2r1-0.el9.x86_64`.
    pub(super) async fn owner(self, host: &Host, path: &str) -> Result<Option<String>> {
        let argv = match self {
            PackageFormat::Deb => ["dpkg", "-S", path],
            PackageFormat::Rpm => ["rpm", "-qf", path],
        };
        let command = Command::read(argv);
        let output = host.run(command.clone()).await?;
        // Both exit with 1 if no package owns the file.
        if output.code > 1 && !failure::is_missing(&output) {
            return Err(failed(&command, &output));
        }

        let said = output.stdout.trim();
        if !output.ok() || said.is_empty() {
            return Ok(None);
        }

        // dpkg prints `kubelet: /usr/bin/kubelet`.
        Ok(said.split(':').next().map(str::to_string))
    }

    /// Returns the name of a package in an answer of [`PackageFormat::owner`].
    pub(super) fn name_in(self, owner: &str) -> &str {
        let parts: Vec<&str> = owner.rsplitn(3, '-').collect();
        match (self, parts.as_slice()) {
            (PackageFormat::Rpm, &[_, version, name])
                if version.starts_with(|c: char| c.is_ascii_digit()) =>
            {
                name
            }
            (PackageFormat::Deb | PackageFormat::Rpm, _) => owner,
        }
    }
}

/// How far the installation of a package has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstallState {
    Installed,
    /// dpkg has begun to install or remove it.
    Unfinished,
    Removed,
}

fn installed_package(line: &str) -> Option<Package> {
    parse(line).and_then(|(package, state)| (state == InstallState::Installed).then_some(package))
}

/// Parses a line of dpkg-query or rpm. Only dpkg-query prints a status.
fn parse(line: &str) -> Option<(Package, InstallState)> {
    let mut fields = line.split_whitespace();
    let package = Package::new((fields.next()?, fields.next()?))?;
    let state = match fields.next() {
        None | Some("installed" | "triggers-awaited" | "triggers-pending") => InstallState::Installed,
        Some("half-installed" | "unpacked" | "half-configured") => InstallState::Unfinished,
        Some(_) => InstallState::Removed,
    };
    Some((package, state))
}
