//! What kup needs from a package manager, and the list of distributions. `apt.rs`, `dnf.rs` and `zypper.rs` implement it.

use async_trait::async_trait;
use dsl::value::Minor;
use engine::inventory::PackageManager;
use runtime::port::{Command, Output};

use super::dry_run::InstallRefusal;
use super::format::PackageFormat;
use super::installable::VersionBan;
use super::repository::RepositoryFile;
use super::{InstallMode, NodePackages, Package, apt, dnf, zypper};
use crate::host::Host;
use crate::verb::Result;

/// The distributions that kup knows: the ID in /etc/os-release, a part of the name that a node reports, and the package manager.
/// `suse` is missing, because systems with a read-only root, such as SLE Micro, have this ID too.
const DISTRIBUTIONS: [(&str, &str, PackageManager); 12] = [
    ("debian", "Debian", PackageManager::Apt),
    ("ubuntu", "Ubuntu", PackageManager::Apt),
    ("almalinux", "AlmaLinux", PackageManager::Dnf),
    ("amzn", "Amazon Linux", PackageManager::Dnf),
    ("centos", "CentOS", PackageManager::Dnf),
    ("fedora", "Fedora", PackageManager::Dnf),
    ("ol", "Oracle Linux", PackageManager::Dnf),
    ("rhel", "Red Hat", PackageManager::Dnf),
    ("rocky", "Rocky", PackageManager::Dnf),
    ("opensuse-leap", "openSUSE Leap", PackageManager::Zypper),
    ("sles", "SUSE Linux Enterprise Server", PackageManager::Zypper),
    ("sles_sap", "SUSE Linux Enterprise Server", PackageManager::Zypper),
];

/// Returns the package manager of a distribution, by its ID in /etc/os-release.
pub(crate) fn manager_of(id: &str) -> Option<PackageManager> {
    DISTRIBUTIONS.iter().find(|(known, _, _)| *known == id).map(|(_, _, manager)| *manager)
}

/// Returns the package manager of a distribution, by the name that a node reports, such as `Rocky Linux 9.5 (Blue Onyx)`.
pub fn manager_of_system(name: &str) -> Option<PackageManager> {
    DISTRIBUTIONS.iter().find(|(_, part, _)| name.contains(part)).map(|(_, _, manager)| *manager)
}

pub(super) fn of(manager: PackageManager) -> &'static dyn PackageTool {
    match manager {
        PackageManager::Apt => &apt::Apt,
        PackageManager::Dnf => &dnf::Dnf,
        PackageManager::Zypper => &zypper::Zypper,
    }
}

/// Where a package manager has its files, and in which format.
pub(super) struct ToolConventions {
    pub(super) format: PackageFormat,
    /// The folder with the files of the repositories.
    pub(super) folder: &'static str,
    /// The endings of the files that it reads there.
    pub(super) endings: &'static [&'static str],
    /// A file with repositories that it reads before the folder.
    pub(super) main_file: Option<&'static str>,
    /// The folders in which it stores downloads.
    pub(super) caches: &'static [&'static str],
    /// Whether it imports the key of a repository by itself, if it lacks it.
    pub(super) imports_keys: bool,
}

/// A search in the repository of a minor release, which need not be the one that the node uses.
pub(super) struct RepositorySearch<'a> {
    /// The repository of the node.
    pub(super) own: Option<&'a RepositoryFile>,
    pub(super) names: &'a [String],
    pub(super) minor: Minor,
    /// The address of a mirror, up to the minor release.
    pub(super) base: Option<&'a str>,
    /// Whether an index has what the caller needs, so that a newer one does not matter.
    pub(super) is_enough: &'a (dyn Fn(&[Package]) -> bool + Sync),
}

/// A package manager. [`NodePackages`] has the same methods for other folders, and describes them.
#[async_trait]
pub(super) trait PackageTool: Sync {
    fn conventions(&self) -> &'static ToolConventions;

    /// Returns whether a command that changes packages or downloads them has done its work.
    fn is_success(&self, output: &Output) -> bool {
        output.ok()
    }

    /// Repairs what would let the next attempt fail in the same way.
    async fn repair(&self, _: &NodePackages<'_>, _: &Output) -> Result<()> {
        Ok(())
    }

    /// Returns the options with which commands use this repository instead of that in the node's files.
    async fn options_for(&self, host: &Host, other: &RepositoryFile) -> Result<Vec<String>>;

    async fn fit_with_own_sources(&self, _: &NodePackages<'_>, _: &[Package]) -> Result<bool> {
        Ok(false)
    }

    async fn update(&self, packages: &NodePackages<'_>, repository: &RepositoryFile) -> Result<()>;

    async fn update_all(&self, packages: &NodePackages<'_>) -> Result<()>;

    /// With `is_fresh`, reads the index again if a query can do this.
    async fn available(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<Package>>;

    async fn search(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
    ) -> Result<Vec<Package>>;

    /// Returns the rules against single versions among those that a search has `found`. A hold is none, because kup releases it.
    async fn bans(
        &self,
        packages: &NodePackages<'_>,
        search: &RepositorySearch<'_>,
        found: &[Package],
    ) -> Result<Vec<VersionBan>>;

    async fn install(
        &self,
        packages: &NodePackages<'_>,
        exact: &[Package],
        mode: InstallMode,
    ) -> Result<Command>;

    /// Returns the command that installs the newest versions of some packages, and removes no other one.
    fn install_named(&self, packages: &NodePackages<'_>, names: &[String]) -> Command;

    /// Returns why that command would fail, and changes no package. With `is_fresh`, it asks the repositories themselves.
    async fn try_install(
        &self,
        packages: &NodePackages<'_>,
        names: &[String],
        is_fresh: bool,
    ) -> Result<Vec<InstallRefusal>>;

    /// Returns the command that installs the files of packages, also older ones. It needs no repository.
    fn install_files(&self, packages: &NodePackages<'_>, files: &[String]) -> Command;

    async fn updates(&self, packages: &NodePackages<'_>) -> Result<Vec<Package>>;

    async fn upgrade(&self, packages: &NodePackages<'_>, except: &[String]) -> Result<Command>;

    /// Returns all packages with a hold that kup can release and restore.
    async fn held(&self, packages: &NodePackages<'_>) -> Result<Vec<String>>;

    async fn hold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()>;

    async fn unhold(&self, packages: &NodePackages<'_>, names: &[String]) -> Result<()>;

    /// Removes those of `names` that a setting other than a hold protects from upgrades.
    async fn without_excluded(&self, _: &NodePackages<'_>, names: Vec<String>) -> Result<Vec<String>> {
        Ok(names)
    }

    /// `names` are separated by spaces.
    fn how_to_hold(&self, names: &str) -> String;

    async fn needs_reboot(&self, host: &Host) -> Result<bool>;
}
