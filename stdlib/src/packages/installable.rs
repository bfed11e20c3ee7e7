//! Lists the Kubernetes versions that a node can install. The list of versions, the choice of the target and of each intermediate
//! version, and `check packages` all use this answer.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::{Minor, Version};
use engine::inventory::{Inventory, PackageManager};
use engine::problem::Failure;
use runtime::port::Ports;

use super::repository::RepositoryFile;
use super::{KUBERNETES, NodePackages, Package, RepositorySearch, kubernetes, without_epoch};
use crate::host::{Host, failure, together};
use crate::verb::Result;

/// A rule of the package manager against one version of a package.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct VersionBan {
    /// The package's name, which can end with `*`.
    pub(super) name: String,
    /// The version, which can end with `*`, or lack the revision.
    pub(super) version: String,
    /// Where an administrator finds the rule.
    pub(super) place: String,
}

impl VersionBan {
    pub(super) fn of(package: &Package, place: &str) -> VersionBan {
        VersionBan { name: package.name.clone(), version: package.version.clone(), place: place.to_string() }
    }

    fn covers(&self, package: &Package) -> bool {
        let is_named = match self.name.strip_suffix('*') {
            Some(start) => package.name.starts_with(start),
            None => package.name == self.name,
        };
        let pattern = without_epoch(self.version.trim_end_matches(".*"));
        let rest = without_epoch(&package.version).strip_prefix(pattern.trim_end_matches('*'));
        is_named
            && rest
                .is_some_and(|rest| pattern.ends_with('*') || rest.is_empty() || rest.starts_with(['-', '.']))
    }
}

/// The Kubernetes packages for a node's architecture in one repository.
pub(crate) struct InstallablePackages {
    found: Vec<Package>,
    bans: Vec<VersionBan>,
}

impl InstallablePackages {
    /// Reads the repository of a minor version, or that of the mirror `base`. The node's own index is enough if it has `wanted`.
    pub(crate) async fn read(
        packages: &NodePackages<'_>,
        own: Option<&RepositoryFile>,
        minor: Minor,
        base: Option<&str>,
        wanted: Option<&Version>,
    ) -> Result<InstallablePackages> {
        let names = KUBERNETES.map(String::from);
        let is_enough = |found: &[Package]| wanted.is_some_and(|version| has(found, &[], version));
        let search = RepositorySearch { own, names: &names, minor, base, is_enough: &is_enough };
        let found = packages.search(&search).await?;
        Ok(InstallablePackages { bans: packages.tool.bans(packages, &search, &found).await?, found })
    }

    /// Returns the versions that the node can install.
    fn versions(&self) -> BTreeSet<Version> {
        let all: BTreeSet<Version> = self.found.iter().filter_map(release_of).collect();
        all.into_iter().filter(|version| has(&self.found, &self.bans, version)).collect()
    }

    /// Returns why the node cannot install a version.
    pub(crate) fn lacks(&self, version: &Version) -> Option<String> {
        let versions = self.versions();
        if versions.contains(&version.release()) {
            return None;
        }

        for package in self.found.iter().filter(|package| release_of(package) == Some(version.release())) {
            if let Some(ban) = self.bans.iter().find(|ban| ban.covers(package)) {
                return Some(format!("{} {version} is excluded by {}", package.name, ban.place));
            }
        }
        Some(match versions.iter().rfind(|one| one.minor() == version.minor()).or(versions.last()) {
            Some(newest) => format!("no packages for {version}; the newest is {newest}"),
            None => format!("no packages for {}", version.minor()),
        })
    }
}

fn release_of(package: &Package) -> Option<Version> {
    kubernetes(&package.version).as_ref().map(Version::release)
}

/// Returns whether each package is allowed in a version. Only kubectl may be missing from a repository altogether.
fn has(found: &[Package], bans: &[VersionBan], version: &Version) -> bool {
    let is_allowed = |package: &Package| {
        release_of(package) == Some(version.release()) && !bans.iter().any(|ban| ban.covers(package))
    };
    KUBERNETES.iter().all(|name| {
        let mut named = found.iter().filter(|package| package.name == *name).peekable();
        (*name == "kubectl" && named.peek().is_none()) || named.any(is_allowed)
    })
}

/// What the nodes of a cluster can install of one minor version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommonPatches {
    /// The patches that all nodes can install. There is at least one.
    Found(BTreeSet<Version>),
    /// Why the nodes name no patch. kup's table decides, and the plan checks the result.
    Unknown(String),
    /// The node that cannot read its repository, and the cause.
    Unreadable(String),
}

/// Asks all nodes with packages about some minor versions. `base` is a mirror. A node that does not answer is left to the plan.
#[runtime::boxed]
pub async fn common_patches(
    ports: &Ports,
    inventory: &Inventory,
    minors: &[Minor],
    base: Option<&str>,
) -> BTreeMap<Minor, CommonPatches> {
    let nodes = inventory.nodes.values().filter(|node| !node.outside_cluster && !node.windows);
    let mut hosts: Vec<Host> = nodes.map(|node| Host::on(ports, node)).collect();
    hosts.retain(|host| host.packages().is_some() && !host.has_kubeadm_files());
    let answers = together(hosts.iter().map(|host| versions_on(host, minors, base)).collect()).await;

    let mut all = BTreeMap::new();
    for (at, minor) in minors.iter().enumerate() {
        let of_minor = answers.iter().map(|own| own.as_ref().and_then(|own| own[at].as_ref()));
        all.insert(*minor, intersect(*minor, hosts.iter().zip(of_minor)));
    }
    all
}

/// Returns what a node can install from the repository of each minor version.
async fn versions_on(
    host: &Host,
    minors: &[Minor],
    base: Option<&str>,
) -> Result<Vec<Result<BTreeSet<Version>>>> {
    let packages = NodePackages::of(host).await?;
    let own = packages.repository().await?;
    // Without a minor version in its URL, one repository serves them all.
    let is_shared = base.is_none() && own.as_ref().and_then(RepositoryFile::address).is_none();

    let read = async |minor: Minor| {
        Ok(InstallablePackages::read(&packages, own.as_ref(), minor, base, None).await?.versions())
    };
    if is_shared && let Some(first) = minors.first() {
        return Ok(vec![read(*first).await; minors.len()]);
    }
    // A download can take seconds, but dnf and zypper hold a lock.
    if host.packages() == Some(PackageManager::Apt) {
        return Ok(together(minors.iter().map(|minor| read(*minor)).collect()).await);
    }

    let mut answers = Vec::new();
    for minor in minors {
        answers.push(read(*minor).await);
    }
    Ok(answers)
}

fn intersect<'a>(
    minor: Minor,
    answers: impl Iterator<Item = (&'a Host, Result<&'a BTreeSet<Version>, &'a Failure>)>,
) -> CommonPatches {
    let mut common: Option<BTreeSet<Version>> = None;
    let mut cause = None;
    for (host, answer) in answers {
        let kubelet = host.node.as_ref().and_then(|node| node.kubelet.as_ref());
        let is_ahead = kubelet.is_none_or(|kubelet| kubelet.minor() < minor);
        match answer {
            Ok(own) => common.get_or_insert_with(|| own.clone()).retain(|version| own.contains(version)),
            Err(failure) if failure.unreachable => {}
            Err(failure) if is_ahead && is_missing(failure) => {
                cause = Some(format!("{}: {}", host.name, failure.message))
            }
            Err(failure) => return CommonPatches::Unreadable(format!("{}: {}", host.name, failure.message)),
        }
    }

    let Some(mut patches) = common.filter(|_| cause.is_none()) else {
        return CommonPatches::Unknown(
            cause.unwrap_or("the nodes do not install Kubernetes from packages".into()),
        );
    };
    patches.retain(|version| version.minor() == minor && !version.is_prerelease());
    if patches.is_empty() {
        return CommonPatches::Unknown(format!("no {minor} patch is in the repositories of all nodes"));
    }
    CommonPatches::Found(patches)
}

/// Returns whether a server has answered that it has no such repository. pkgs.k8s.io answers with 403.
pub(super) fn is_missing(failure: &Failure) -> bool {
    let signs = [" 404 ", " 403 ", "File not found", "Failed to stat"];
    signs.iter().any(|sign| failure.output.contains(sign))
        || failure::known(&failure.output).is_some_and(|known| known.name == "repository-gone")
}
