//! Uses the package manager of a node: installed and available packages, holds, installations and updates. Only this folder
//! knows which one a node has. Versions are compared as Kubernetes versions, and never by a common prefix.

use std::cmp::Reverse;

use dsl::value::{Minor, Version};
use dsl::written;
use engine::inventory::PackageManager;
use engine::problem::{Failure, FailureClass};
use runtime::failed_read::OrLog;
use runtime::port::{Command, Output};

use self::format::PackageFormat;
use self::repository::RepositoryFile;
use self::tool::{PackageTool, RepositorySearch};
use crate::host::{Host, failure, words};
use crate::verb::Result;

pub(crate) use self::format::InstallState;
pub use self::installation::released_holds;
pub(crate) use self::project::PackageProject;
pub(crate) use self::tool::manager_of;
pub use self::tool::manager_of_system;

mod apt;
pub(crate) mod dnf;
pub(crate) mod downloaded;
mod dry_run;
pub(crate) mod ensure;
pub(crate) mod files;
mod format;
pub(crate) mod holds;
pub mod installable;
pub(crate) mod installation;
pub(crate) mod kernels;
mod list;
pub(crate) mod of_plan;
pub(crate) mod old_packages;
pub(crate) mod old_repository;
mod other_repository;
mod project;
pub(crate) mod repository;
pub(crate) mod signing_key;
mod tool;
pub(crate) mod trusted_key;
mod zypper;

/// The Kubernetes packages that kup installs.
pub(crate) const KUBERNETES: [&str; 3] = ["kubeadm", "kubelet", "kubectl"];

/// Returns whether a package belongs to k3s or RKE2. An update of such a package would change the version of Kubernetes and restart it.
pub(crate) fn is_rancher(name: &str) -> bool {
    name == "k3s" || name.starts_with("k3s-") || name == "rke2" || name.starts_with("rke2-")
}

/// A package with its exact version, e.g. `kubeadm` with `1.34.4-1.1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Package {
    /// The name of the package.
    pub(crate) name: String,
    /// The version, including the package revision.
    pub(crate) version: String,
}

impl Package {
    /// Returns a package, unless its version is not valid.
    fn new((name, version): (&str, &str)) -> Option<Package> {
        is_version(version).then(|| Package { name: name.to_string(), version: version.to_string() })
    }

    /// Returns whether the package has this version of Kubernetes.
    pub(crate) fn is_at(&self, version: &Version) -> bool {
        kubernetes(&self.version).as_ref() == Some(version)
    }

    /// Returns the version without its epoch and its revision: `1.6.20~ds1` for `1.6.20~ds1-1+b1`.
    pub(crate) fn release(&self) -> &str {
        let version = without_epoch(&self.version);
        version.rsplit_once('-').map_or(version, |(release, _revision)| release)
    }

    /// Returns the first two numbers of the release.
    pub(crate) fn minor(&self) -> Option<Minor> {
        let [major, minor, ..] = numbers(self.release())[..] else { return None };
        format!("v{major}.{minor}").parse().ok()
    }

    /// Returns whether two packages are the same. An index has the epoch, but rpm does not print it.
    fn is_same(&self, other: &Package) -> bool {
        self.name == other.name && without_epoch(&self.version) == without_epoch(&other.version)
    }

    /// Returns a word for each package, with `sign` between its name and its version.
    fn join(packages: &[Package], sign: char) -> Vec<String> {
        packages.iter().map(|package| format!("{}{sign}{}", package.name, package.version)).collect()
    }
}

/// The package manager of a node.
pub(crate) struct NodePackages<'a> {
    pub(crate) host: &'a Host,
    tool: &'static dyn PackageTool,
    /// Whose repository the methods mean.
    project: PackageProject,
    /// Additional options for commands that read a repository.
    pub(crate) options: Vec<String>,
}

/// The folder for the files of temporary repositories. All users can read it, because apt downloads as the user `_apt`.
const CACHE: &str = "/var/cache/kup";

impl<'a> NodePackages<'a> {
    /// Detects the package manager of a node. The project is Kubernetes.
    pub(crate) async fn of(host: &'a Host) -> Result<NodePackages<'a>> {
        if let Some(manager) = host.packages() {
            return Ok(NodePackages::with(host, manager));
        }

        let facts = host.ask(Command::read(["cat", "/etc/machine-id", "/etc/os-release"])).await?;
        let ids = facts.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
        if let Some(manager) = ids.flat_map(|value| value.trim_matches('"').split(' ')).find_map(manager_of) {
            return Ok(NodePackages::with(host, manager));
        }
        Err(Failure::last(format!("cannot detect the package manager on {}", host.name))
            .with_hint("kup supports apt, dnf and zypper; use `run command` for others"))
    }

    fn with(host: &'a Host, manager: PackageManager) -> NodePackages<'a> {
        NodePackages {
            host,
            tool: tool::of(manager),
            project: PackageProject::Kubernetes,
            options: Vec::new(),
        }
    }

    /// Chooses another project.
    pub(crate) fn of_project(self, project: PackageProject) -> NodePackages<'a> {
        NodePackages { project, ..self }
    }

    /// Returns `deb` or `rpm`: the last folder in the address of a repository.
    pub(crate) fn format(&self) -> &'static str {
        self.tool.conventions().format.name()
    }

    /// Returns the repository of the project, if kup can point it at another minor release. Otherwise the packages come from
    /// whichever repository of the node offers them.
    pub(crate) async fn repository(&self) -> Result<Option<RepositoryFile>> {
        if self.project == PackageProject::Other {
            Ok(None)
        } else {
            Ok(RepositoryFile::find(self).await?.ok())
        }
    }

    /// Uses the repository of a minor release from now on, or that of a mirror, without changing the
    /// node's files. If this differs from the node's repository, reads the index and returns `true`.
    pub(crate) async fn use_other(&mut self, minor: Minor, base: Option<&str>) -> Result<bool> {
        let own = match RepositoryFile::find(self).await? {
            Ok(own) => own,
            Err(failure) if base.is_some() => return Err(failure),
            Err(_) => return Ok(false),
        };
        let other = own.pointed_at(minor, base);
        if other == own {
            return Ok(false);
        }

        self.options = self.tool.options_for(self.host, &other).await?;
        self.update().await?;
        Ok(true)
    }

    /// Uses the repository with the minor release of an older package from now on, with a new index. The node's file stays.
    async fn use_repository_of(&mut self, old: &Package) -> Result<()> {
        let mut is_fresh = false;
        if self.project != PackageProject::Other
            && let Some(version) = kubernetes(&old.version)
        {
            let base = self.base_for(&version).await?;
            is_fresh = self.use_other(version.minor(), base.as_deref()).await?;
        }
        if is_fresh { Ok(()) } else { self.update().await }
    }

    /// Returns the address of the repositories with a version, if the node uses those of the other channel.
    pub(crate) async fn base_for(&self, version: &Version) -> Result<Option<String>> {
        let own = self.repository().await?;
        Ok(own.as_ref().and_then(RepositoryFile::address).and_then(|(base, _)| other_channel(base, version)))
    }

    /// Returns whether the packages from the repository of [`NodePackages::use_other`] could be installed together with the node's
    /// own repositories.
    pub(crate) async fn fit_with_own_sources(&self, packages: &[Package]) -> Result<bool> {
        self.tool.fit_with_own_sources(self, packages).await
    }

    /// Returns the installed packages among `names`, in the same order.
    pub(crate) async fn installed(&self, names: &[String]) -> Result<Vec<Package>> {
        self.tool.conventions().format.installed(self.host, names).await
    }

    /// Returns the state of each Kubernetes package that the node knows.
    pub(crate) async fn states(&self) -> Result<Vec<(String, InstallState)>> {
        self.tool.conventions().format.states(self.host, &KUBERNETES.map(String::from)).await
    }

    /// Returns the name of the package that owns a file, if there is one.
    pub(crate) async fn owner(&self, path: &str) -> Result<Option<String>> {
        let format = self.tool.conventions().format;
        Ok(format.owner(self.host, path).await?.map(|owner| format.name_in(&owner).to_string()))
    }

    /// Returns all versions of the packages in the node's index, the newest first. Holds and excludes hide none.
    pub(crate) async fn available(&self, names: &[String]) -> Result<Vec<Package>> {
        self.tool.available(self, names, false).await.map(newest_first)
    }

    /// Does the same as [`NodePackages::available`] with a new index, if this needs no change of the node. With apt it does.
    pub(crate) async fn available_fresh(&self, names: &[String]) -> Result<Vec<Package>> {
        self.tool.available(self, names, true).await.map(newest_first)
    }

    /// Returns the versions in the repository of a minor release, the newest first. It changes nothing on the node.
    async fn search(&self, search: &RepositorySearch<'_>) -> Result<Vec<Package>> {
        self.tool.search(self, search).await.map(newest_first)
    }

    /// Does the same, and always asks the repository itself.
    pub(crate) async fn offered(
        &self,
        names: &[String],
        minor: Minor,
        base: Option<&str>,
    ) -> Result<Vec<Package>> {
        let own = self.repository().await?;
        self.search(&RepositorySearch { own: own.as_ref(), names, minor, base, is_enough: &|_| false }).await
    }

    /// Finds the exact package versions for a Kubernetes version. Returns `None` if a package does not have it.
    pub(crate) async fn resolve(&self, names: &[String], version: &Version) -> Result<Option<Vec<Package>>> {
        let available = self.available(names).await?;
        let of = |name: &String| available.iter().find(|p| p.name == *name && p.is_at(version)).cloned();
        Ok(names.iter().map(of).collect())
    }

    /// Does the same after an update of the index. A broken repository of another vendor only matters if a package is missing.
    pub(crate) async fn resolve_anew(
        &self,
        names: &[String],
        version: &Version,
    ) -> Result<Option<Vec<Package>>> {
        let updated = self.update().await;
        match self.resolve(names, version).await? {
            Some(exact) => Ok(Some(exact)),
            None => updated.map(|()| None),
        }
    }

    /// Returns the failure for packages that the repository does not have in a version.
    pub(crate) fn lacks(&self, names: &[String], version: &Version) -> Failure {
        let host = &self.host.name;
        let names = names.join(", ");
        Failure::last(format!("the repository on {host} does not have {names} {version}"))
    }

    /// Updates the index of the project's repository. Without such a repository, it updates all of them.
    pub(crate) async fn update(&self) -> Result<()> {
        match self.repository().await? {
            Some(repository) => self.tool.update(self, &repository).await,
            None => self.update_all().await,
        }
    }

    /// Updates the indexes of all repositories.
    pub(crate) async fn update_all(&self) -> Result<()> {
        self.tool.update_all(self).await
    }

    /// Returns the command that installs packages. It keeps the configuration files of the user.
    pub(crate) async fn install(&self, packages: &[Package], mode: InstallMode) -> Result<Command> {
        self.tool.install(self, packages, mode).await
    }

    /// Returns what [`NodePackages::upgrade`] would install according to the node's index. A package can be there in several versions.
    pub(crate) async fn updates(&self) -> Result<Vec<Package>> {
        self.tool.updates(self).await.map(newest_first)
    }

    /// Returns the command that upgrades all packages, except for held ones and those in `except`. It may install new packages,
    /// such as a kernel.
    pub(crate) async fn upgrade(&self, except: &[String]) -> Result<Command> {
        self.tool.upgrade(self, except).await
    }

    /// Returns whether an installation, a download or an upgrade has succeeded.
    pub(crate) fn is_success(&self, output: &Output) -> bool {
        self.tool.is_success(output)
    }

    /// Fails if it has not. An interrupted installation is completed first, so that the next attempt can succeed.
    pub(crate) async fn expect(&self, what: &str, output: &Output) -> Result<()> {
        if self.is_success(output) {
            return Ok(());
        }
        self.tool.repair(self, output).await?;

        let failure = failure::classify_repeatable(what, output);
        Err(other_repository::explain(self.project, failure, &failure::said(output)))
    }

    /// Does the same for work that changes packages. An unknown error is retried only if `can_repeat` confirms it. If a package's
    /// script has failed, for example, a retry could find nothing to do, and hide the error.
    pub(crate) async fn expect_change(
        &self,
        what: &str,
        output: &Output,
        can_repeat: impl Future<Output = Result<bool>>,
    ) -> Result<()> {
        let Err(failure) = self.expect(what, output).await else { return Ok(()) };
        if failure::is_unexplained(output) && can_repeat.await.or_log() != Some(true) {
            return Err(Failure { class: FailureClass::Final, ..failure });
        }
        Err(failure)
    }

    /// Returns the held packages among `names`.
    pub(crate) async fn held(&self, names: &[String]) -> Result<Vec<String>> {
        let held = self.tool.held(self).await?;
        Ok(names.iter().filter(|name| held.contains(name)).cloned().collect())
    }

    /// Returns those of `names` that neither a hold nor another setting protects from an upgrade of the system.
    pub(crate) async fn unprotected(&self, mut names: Vec<String>) -> Result<Vec<String>> {
        if !names.is_empty() {
            let held = self.held(&names).await?;
            names.retain(|name| !held.contains(name));
        }
        if names.is_empty() { Ok(names) } else { self.tool.without_excluded(self, names).await }
    }

    /// Returns the hint with which a user protects packages.
    pub(crate) fn how_to_hold(&self, names: &[String]) -> String {
        self.tool.how_to_hold(&names.join(" "))
    }

    /// Holds packages.
    pub(crate) async fn hold(&self, names: &[String]) -> Result<()> {
        if names.is_empty() { Ok(()) } else { self.tool.hold(self, names).await }
    }

    /// Removes the holds of packages.
    pub(crate) async fn unhold(&self, names: &[String]) -> Result<()> {
        if names.is_empty() { Ok(()) } else { self.tool.unhold(self, names).await }
    }

    /// Runs a command that consists of the words of `line`, and more words.
    async fn change(&self, line: &str, more: &[String]) -> Result<()> {
        self.ask(Command::change([&words_of(line), more].concat())).await
    }

    /// Runs a command that needs the package lock.
    async fn ask(&self, command: Command) -> Result<()> {
        let output = self.host.run(command.clone()).await?;
        self.answer(&command, &output).await
    }

    /// Evaluates the output of such a command. The failure names the process that holds the lock. dpkg only reports its ID, so
    /// kup looks up the name.
    async fn answer(&self, command: &Command, output: &Output) -> Result<()> {
        if self.is_success(output) {
            return Ok(());
        }

        let said = failure::said(output);
        let failure = other_repository::explain(self.project, failed(command, output), &said);
        let Some((pid, "")) = failure::holder(&said).filter(|_| failure.busy) else { return Err(failure) };
        let named = self.host.run(Command::read(["cat", &format!("/proc/{pid}/comm")])).await;
        let name = named.or_log().filter(Output::ok).map(|output| failure::printable(output.stdout.trim()));
        let Some(name) = name else { return Err(failure) };

        // The message ends with the process.
        let process = format!("process {pid}");
        let message = failure.message.strip_suffix(&process).map(|start| format!("{start}{name}, {process}"));
        Err(Failure { message: message.unwrap_or(failure.message), ..failure })
    }
}

/// Returns whether the installed packages need a reboot. Unknown systems are asked as Debian is.
pub(crate) async fn needs_reboot(host: &Host) -> Result<bool> {
    tool::of(host.packages().unwrap_or(PackageManager::Apt)).needs_reboot(host).await
}

/// Checks that no package owns a binary. Otherwise the next update of that package would restore the old version and restart the unit.
pub async fn unowned(host: &Host, path: &str) -> Result<()> {
    // Systems that kup does not know, such as SLE Micro, can have rpm too.
    let format = host.packages().map_or(PackageFormat::Rpm, |manager| tool::of(manager).conventions().format);
    let Some(package) = format.owner(host, path).await? else { return Ok(()) };

    let name = &host.name;
    let text = format!(
        "{path} on {name} belongs to the package {package}, whose next update would undo the upgrade"
    );
    Err(Failure::last(text).with_hint(
        "upgrade this cluster through its packages; kup replaces only binaries that no package owns",
    ))
}

/// Runs a command that reads. It may fail with one of the `expected` messages.
async fn query(host: &Host, command: Command, expected: &[&str]) -> Result<Output> {
    let output = host.run(command.clone()).await?;
    let is_expected =
        expected.iter().any(|words| output.stdout.contains(words) || output.stderr.contains(words));
    if output.ok() || is_expected { Ok(output) } else { Err(failed(&command, &output)) }
}

/// Returns the output of a command that reads, and must succeed.
async fn read(host: &Host, command: Command) -> Result<String> {
    Ok(query(host, command, &[]).await?.stdout)
}

/// Returns the failure of a package manager's command.
fn failed(command: &Command, output: &Output) -> Failure {
    failure::classify_repeatable(&format!("`{}`", words(command)), output)
}

fn newest_first(mut packages: Vec<Package>) -> Vec<Package> {
    packages.sort_by_cached_key(|package| Reverse(numbers(without_epoch(&package.version))));
    packages
}

fn without_epoch(version: &str) -> &str {
    version.split_once(':').map_or(version, |(_epoch, rest)| rest)
}

/// Releases are in `core:/stable:`, and pre-releases in `core:/prerelease:`. Returns the right address for a version, or
/// `None` if `base` is right.
pub(crate) fn other_channel(base: &str, version: &Version) -> Option<String> {
    let (wrong, right) =
        if version.is_prerelease() { ("stable", "prerelease") } else { ("prerelease", "stable") };
    let (start, channel) = base.rsplit_once('/')?;
    Some(format!("{start}/{right}{}", channel.strip_prefix(wrong)?))
}

/// How an installation changes versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstallMode {
    /// It only upgrades packages.
    Upgrade,
    /// It may downgrade packages.
    Downgrade,
    /// It only downloads the packages for a later installation.
    DownloadOnly,
    /// It only downloads the packages that are installed.
    DownloadInstalled,
}

/// Returns the Kubernetes version of a package version: `1.34.4` for `1.34.4-1.1`, `1.35.0-rc.1` for `1.35.0~rc.1-1.1`.
pub(crate) fn kubernetes(version: &str) -> Option<Version> {
    // Unlike in what people write, all text after the dash is the revision.
    written::version(version.split('-').next()?).ok()
}

/// Returns whether a text is a valid package version, and therefore safe in a command.
fn is_version(text: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '+' | '~' | ':' | '_' | '^');
    text.starts_with(|c: char| c.is_ascii_digit()) && text.len() <= 80 && text.chars().all(allowed)
}

/// Returns the name if it is a package that kup installs; otherwise fails.
pub(crate) fn checked_name(name: &str) -> Result<String> {
    if KUBERNETES.contains(&name) {
        return Ok(name.to_string());
    }
    Err(Failure::last(format!("`{name}` is not a Kubernetes package")))
}

/// Returns the numbers in a package version, for comparisons.
pub fn numbers(version: &str) -> Vec<u64> {
    version.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
}

/// Splits a text into its words.
fn words_of(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;

    #[test]
    fn reads_the_kubernetes_version_of_a_package() {
        let is = |text: &str| kubernetes(text).map(|v| v.to_string());
        assert_eq!(is("1.34.4-1.1").as_deref(), Some("v1.34.4"));
        assert_eq!(is("1.35.0~rc.1-1.1").as_deref(), Some("v1.35.0-rc.1"));
        assert_eq!(is("0:1.34.10-150500.1.1").as_deref(), Some("v1.34.10"));
        assert_eq!(is("kubernetes"), None);
    }

    #[tokio::test]
    async fn compares_complete_versions() {
        let list = " kubeadm | 1.34.10-1.1 | http://x/v1.34/deb  Packages\n kubeadm | 1.34.1-1.1 | http://x/v1.34/deb  Packages\n kubeadm | 1.34.1-1.10 | http://x  Packages\n";
        let fixture = Fixture::default().says("apt-cache madison kubeadm", list);
        let host = Host::of(&fixture.step(&[])).unwrap();
        let packages = NodePackages::of(&host).await.unwrap();
        let resolved = packages.resolve(&["kubeadm".into()], &"v1.34.1".parse().unwrap()).await.unwrap();
        assert_eq!(resolved.unwrap()[0].version, "1.34.1-1.10");
        assert_eq!(packages.resolve(&["kubeadm".into()], &"v1.34.0".parse().unwrap()).await.unwrap(), None);
    }

    #[tokio::test]
    async fn packages_that_are_not_installed_are_missing() {
        let query = r"dpkg-query -W -f=${Package} ${Version} ${db:Status-Status}\n kubeadm kubectl kubelet";
        let fixture = Fixture::default().ends(
            query,
            1,
            "kubeadm 1.33.4-1.1 installed\nkubelet 1.33.4-1.1 config-files\n",
            "dpkg-query: no packages found matching kubectl\n",
        );
        let host = Host::of(&fixture.step(&[])).unwrap();
        let names = ["kubeadm", "kubectl", "kubelet"].map(str::to_string);
        let installed = NodePackages::of(&host).await.unwrap().installed(&names).await.unwrap();
        assert_eq!(installed, [Package { name: "kubeadm".into(), version: "1.33.4-1.1".into() }]);
    }

    #[test]
    fn a_release_has_neither_an_epoch_nor_a_revision() {
        let package = |version: &str| Package { name: "containerd".into(), version: version.into() };
        assert_eq!(package("1:2.2.0-1~debian.12~bookworm").release(), "2.2.0");
        assert_eq!(package("1.6.20~ds1-1+b1").release(), "1.6.20~ds1");
        assert_eq!(package("1:2.2.0-1").minor(), "v2.2".parse().ok());
        assert!(package("1:2.2.0-1").is_same(&package("2.2.0-1")));
    }
}
