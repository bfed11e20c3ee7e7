//! Uses the package manager of a node, apt or dnf: installed and available packages, holds and
//! installations. Versions are compared as Kubernetes versions, and never by a common prefix.

use crate::host::words;
use crate::packages::repository::Repository;
use crate::verb::*;

pub(crate) mod apt_login;
pub(crate) mod downloaded;
pub(crate) mod files;
pub(crate) mod holds;
mod list;
pub(crate) mod old_repository;
mod other_repository;
pub(crate) mod repository;
pub(crate) mod signing_key;
pub(crate) mod trusted_key;

/// The Kubernetes packages that kup installs.
pub(crate) const KUBERNETES: [&str; 3] = ["kubeadm", "kubelet", "kubectl"];

/// Returns whether a package belongs to k3s or RKE2. An update of such a package would change the version of Kubernetes and restart it.
pub(crate) fn is_rancher(name: &str) -> bool {
    name == "k3s" || name.starts_with("k3s-") || name == "rke2" || name.starts_with("rke2-")
}

/// Returns the package manager of a distribution, by its ID in /etc/os-release.
pub(crate) fn manager_of(id: &str) -> Option<PackageManager> {
    match id {
        "debian" | "ubuntu" => Some(PackageManager::Apt),
        "fedora" | "rhel" | "centos" | "rocky" | "almalinux" | "amzn" | "ol" => Some(PackageManager::Dnf),
        _ => None,
    }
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

    /// Parses a line of dpkg-query or rpm, if the package is installed. Only dpkg-query prints a status.
    fn installed(line: &str) -> Option<Package> {
        let mut fields = line.split_whitespace();
        let package = Package::new((fields.next()?, fields.next()?));
        package.filter(|_| matches!(fields.next(), None | Some("installed")))
    }
}

/// The package manager of a node.
pub(crate) struct Packages<'a> {
    pub(crate) host: &'a Host,
    /// Whether it is apt or dnf.
    pub(crate) manager: PackageManager,
    /// Additional options for commands that read a repository.
    pub(crate) options: Vec<String>,
}

/// The folder for the file of a temporary repository. All users can read it, because apt downloads as the user `_apt`.
const FOLDER: &str = "/var/cache/kup";

/// The commands that update the indexes. Without `--refresh`, dnf skips metadata that has not expired (dnf(8), makecache).
const APT_UPDATE: &str = "apt-get update -q -o APT::Update::Error-Mode=any -o APT::Color=0";
const DNF_UPDATE: &str = "dnf -q makecache --refresh";

/// The options with which apt waits for its lock, and keeps the configuration files of the user.
const APT_OPTIONS: &str = "-o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef \
    -o Dpkg::Options::=--force-confold -o APT::Color=0";

impl<'a> Packages<'a> {
    /// Detects the package manager of a node.
    pub(crate) async fn of(host: &'a Host) -> Result<Packages<'a>> {
        if let Some(manager) = host.packages() {
            return Ok(Packages { host, manager, options: Vec::new() });
        }
        let facts = host.ask(Command::read(["cat", "/etc/machine-id", "/etc/os-release"])).await?;
        let ids = facts.lines().filter_map(|line| line.strip_prefix("ID=").or(line.strip_prefix("ID_LIKE=")));
        if let Some(manager) = ids.flat_map(|value| value.trim_matches('"').split(' ')).find_map(manager_of) {
            return Ok(Packages { host, manager, options: Vec::new() });
        }
        Err(Failure::last(format!("kup does not know the package manager of {}", host.name))
            .with_hint("kup knows apt and dnf; use `run command` for others"))
    }

    /// Uses the repository of a minor release from now on, or that of a mirror, without changing the
    /// node's files. If this differs from the node's repository, reads the index and returns `true`.
    pub(crate) async fn use_other(&mut self, minor: Minor, base: Option<&str>) -> Result<bool> {
        let own = Repository::expect(self.host, self.manager).await?;
        let other = own.pointed_at(minor, base);
        if other == own {
            return Ok(false);
        }
        self.options = match self.manager {
            PackageManager::Apt => {
                self.host.change(&["mkdir", "-p", "-m", "0755", FOLDER]).await?;
                let ending = other.path.rsplit('.').next().unwrap_or("list");
                let path = format!("{FOLDER}/kubernetes.{ending}");
                self.host.write(&path, other.used(), other.mode_of_new_file()).await?;
                // Keep the existing indexes. The package caches are disabled, because they only cover the node's own repositories.
                let sources = format!("-o Dir::Etc::SourceParts=/dev/null -o Dir::Etc::SourceList={path}");
                let caches =
                    "-o APT::Get::List-Cleanup=0 -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=";
                [words_of(&sources), words_of(caches)].concat()
            }
            PackageManager::Dnf => {
                let id = id(Some(&other));
                let fields = other.used().lines().filter_map(|line| line.split_once('='));
                let fields = fields.filter(|(name, _)| matches!(name.trim(), "baseurl" | "gpgkey"));
                let option =
                    |(name, value): (&str, &str)| format!("--setopt={id}.{}={}", name.trim(), value.trim());
                fields.map(option).collect()
            }
        };
        self.update().await?;
        Ok(true)
    }

    /// Returns the address of the repositories with a version, if the node uses those of the other channel.
    pub(crate) async fn base_for(&self, version: &Version) -> Result<Option<String>> {
        let own = self.repository().await?;
        Ok(own.as_ref().and_then(Repository::address).and_then(|(base, _)| other_channel(base, version)))
    }

    /// Returns whether apt could install packages from the repository of [`Packages::use_other`] together with the node's own
    /// ones. apt takes one list and one folder of sources, and that repository needs one of these places. So kup tries both.
    pub(crate) async fn fit_with_own_sources(&self, packages: &[Package]) -> Result<bool> {
        let with_own_folder = "-o Dir::Etc::SourceParts=sources.list.d".to_string();
        let with_own_list = format!("-o Dir::Etc::SourceList=sources.list -o Dir::Etc::SourceParts={FOLDER}");
        for sources in [with_own_folder, with_own_list] {
            let mut command = self.install(packages, InstallMode::DownloadOnly).await?;
            command.argv.extend(words_of(&format!("--simulate {sources}")));
            if self.host.run(command).await?.ok() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the installed packages among `names`, in the same order.
    pub(crate) async fn installed(&self, names: &[String]) -> Result<Vec<Package>> {
        let query: &[&str] = match self.manager {
            PackageManager::Apt => &["dpkg-query", "-W", r"-f=${Package} ${Version} ${db:Status-Status}\n"],
            PackageManager::Dnf => &["rpm", "-q", "--qf", r"%{NAME} %{VERSION}-%{RELEASE}\n"],
        };
        let command = Command::read(query.iter().copied().chain(names.iter().map(String::as_str)));
        // If a package is missing, both commands exit with an error but still list the others.
        let said = self.query(command, ["no packages found matching", "is not installed"]).await?.stdout;
        let found: Vec<Package> = said.lines().filter_map(Package::installed).collect();
        let last_of = |name: &String| found.iter().rfind(|package| package.name == *name).cloned();
        Ok(names.iter().filter_map(last_of).collect())
    }

    /// Runs a command that reads. It may fail with one of the `expected` messages.
    async fn query(&self, command: Command, expected: [&str; 2]) -> Result<Output> {
        let output = self.host.run(command.clone()).await?;
        let is_expected =
            expected.iter().any(|words| output.stdout.contains(words) || output.stderr.contains(words));
        if is_expected { Ok(output) } else { failure::expect(&words(&command), output) }
    }

    /// Returns all versions of the packages in the repository's index, the newest first.
    pub(crate) async fn available(&self, names: &[String]) -> Result<Vec<Package>> {
        let wanted = [names, &self.options].concat();
        let command = match self.manager {
            // apt silently leaves out a source that only root can read.
            PackageManager::Apt => Command::read([words_of("apt-cache madison"), wanted].concat()).as_root(),
            // Each user has a separate cache, and `update` refreshes that of root.
            PackageManager::Dnf => {
                let lifted = vec![lifted(self.repository().await?.as_ref())];
                Command::read([words_of("dnf -q list --showduplicates"), wanted, lifted].concat()).as_root()
            }
        };
        let expected = ["Unable to locate package", "No matching"];
        let said = match self.query(command.clone(), expected).await {
            // A sudoers file that lists the programs of an older kup lacks apt-cache.
            Err(failure) if self.manager == PackageManager::Apt && failure.class == Class::Final => {
                self.query(Command { root: false, ..command }, expected).await?.stdout
            }
            result => result?.stdout,
        };
        let mut found: Vec<Package> = match self.manager {
            PackageManager::Apt => madison(&said).filter_map(Package::new).collect(),
            PackageManager::Dnf => offered(&said).filter_map(Package::new).collect(),
        };
        found.sort_by_cached_key(|package| std::cmp::Reverse(numbers(&package.version)));
        Ok(found)
    }

    /// Finds the exact package versions for a Kubernetes version. Returns `None` if a package does not have it.
    pub(crate) async fn resolve(&self, names: &[String], version: &Version) -> Result<Option<Vec<Package>>> {
        let available = self.available(names).await?;
        let of = |name: &String| available.iter().find(|p| p.name == *name && p.is_at(version)).cloned();
        Ok(names.iter().map(of).collect())
    }

    /// Returns the failure for packages that the repository does not have in a version.
    pub(crate) fn lacks(&self, names: &[String], version: &Version) -> Failure {
        let host = &self.host.name;
        let names = names.join(", ");
        Failure::last(format!("the repository of {host} does not have {names} {version}"))
    }

    /// Runs a command that needs the package lock. The failure names the process that holds the
    /// lock. dpkg only reports its ID, so kup looks up the name.
    async fn ask(&self, command: Command) -> Result<String> {
        let output = self.host.run(command.clone()).await?;
        self.answer(&command, output).await
    }

    /// Evaluates the output of such a command.
    async fn answer(&self, command: &Command, output: Output) -> Result<String> {
        if output.ok() {
            return Ok(output.stdout);
        }
        let said = failure::said(&output);
        let failure = other_repository::explain(failure::classify(&words(command), &output), &said);
        let Some((pid, "")) = failure::holder(&said).filter(|_| failure.busy) else { return Err(failure) };
        let named = self.host.run(Command::read(["cat", &format!("/proc/{pid}/comm")])).await;
        let name = named.ok().filter(Output::ok).map(|output| failure::printable(output.stdout.trim()));
        let Some(name) = name else { return Err(failure) };
        // The message ends with the process.
        let process = format!("process {pid}");
        let message = failure.message.strip_suffix(&process).map(|start| format!("{start}{name}, {process}"));
        Err(Failure { message: message.unwrap_or(failure.message), ..failure })
    }

    /// Updates the index of the Kubernetes repository.
    pub(crate) async fn update(&self) -> Result<()> {
        if self.manager == PackageManager::Apt {
            // apt reads all repositories. A broken one of another vendor must not stop an upgrade halfway.
            let command = Command::change([words_of(APT_UPDATE), self.options.clone()].concat());
            let output = self.host.run(command.clone()).await?;
            let is_of_others = !output.ok() && other_repository::explains_all(&failure::said(&output));
            if is_of_others && self.repository().await?.is_some() {
                return Ok(());
            }
            return self.answer(&command, output).await.map(drop);
        }
        // Fedora and Debian set `skip_if_unavailable`, with which dnf succeeds even if the repository does not answer.
        let repository = self.repository().await?;
        let id = id(repository.as_ref());
        let only = [format!("--enablerepo={id}"), format!("--setopt={id}.skip_if_unavailable=False")];
        self.change(&format!("{DNF_UPDATE} {NO_REPOSITORY}"), &[&only[..], &self.options].concat()).await
    }

    /// Updates the indexes of all repositories.
    pub(crate) async fn update_all(&self) -> Result<()> {
        match self.manager {
            PackageManager::Apt => self.change(APT_UPDATE, &self.options).await,
            PackageManager::Dnf => self.change(DNF_UPDATE, &self.options).await,
        }
    }

    /// Returns the command that upgrades all packages, except for held ones and, with dnf, those in `except`.
    pub(crate) fn upgrade(&self, except: &[String]) -> Command {
        let except = except.iter().map(|name| format!("--exclude={name}")).collect();
        match self.manager {
            PackageManager::Apt => apt("upgrade -y -q --with-new-pkgs", Vec::new()),
            PackageManager::Dnf => {
                Command::change([words_of("dnf -y upgrade"), except, self.options.clone()].concat())
            }
        }
    }

    /// Returns the failure of an installation. If dpkg was interrupted, completes its operation, so that the next attempt can succeed.
    pub(crate) async fn failed(&self, what: &str, output: &Output) -> Result<Failure> {
        if failure::known(&failure::said(output)).is_some_and(|known| known.name == "dpkg-interrupted") {
            self.ask(Command::change(["dpkg", "--configure", "-a"])).await?;
        }
        Ok(other_repository::explain(failure::classify_work(what, output), &failure::said(output)))
    }

    /// Returns the held packages among `names`. For dnf, these are the packages in versionlock. Packages that the
    /// repository file excludes do not count as held: kup disables this for single commands, so it is never lost.
    pub(crate) async fn held(&self, names: &[String]) -> Result<Vec<String>> {
        let held: Vec<String> = match self.manager {
            PackageManager::Apt => {
                let held = self.host.ask(Command::read(["apt-mark", "showhold"])).await?;
                held.lines().map(|line| line.trim().to_string()).collect()
            }
            PackageManager::Dnf => self.locks().await?.into_iter().map(|lock| lock.name).collect(),
        };
        Ok(names.iter().filter(|name| held.contains(name)).cloned().collect())
    }

    /// Holds packages.
    pub(crate) async fn hold(&self, names: &[String]) -> Result<()> {
        match self.manager {
            _ if names.is_empty() => Ok(()),
            PackageManager::Apt => self.change("apt-mark hold", names).await,
            PackageManager::Dnf => {
                // An existing lock is for the previous version, and dnf would not replace it. The lock needs the exact
                // version: if a single version of a package is excluded, dnf reports a lock by name alone as already excluded.
                self.unhold(names).await?;
                let exact =
                    self.installed(names).await?.into_iter().map(|p| format!("{}-{}", p.name, p.version));
                self.versionlock("add", exact.collect()).await
            }
        }
    }

    /// Removes the holds of packages.
    pub(crate) async fn unhold(&self, names: &[String]) -> Result<()> {
        match self.manager {
            _ if names.is_empty() => Ok(()),
            PackageManager::Apt => self.change("apt-mark unhold", names).await,
            PackageManager::Dnf => {
                // dnf needs the exact entries. A name alone would also remove exclusions.
                let locks = self.locks().await?.into_iter().filter(|lock| names.contains(&lock.name));
                let entries: Vec<String> = locks.map(|lock| lock.entry).collect();
                if entries.is_empty() { Ok(()) } else { self.versionlock("delete", entries).await }
            }
        }
    }

    async fn versionlock(&self, verb: &str, mut entries: Vec<String>) -> Result<()> {
        entries.push(NO_REPOSITORY.to_string());
        self.change(&format!("dnf -q versionlock {verb}"), &entries).await
    }

    /// Runs a command that consists of the words of `line`, and more words.
    async fn change(&self, line: &str, more: &[String]) -> Result<()> {
        self.ask(Command::change([&words_of(line), more].concat())).await.map(drop)
    }

    /// Returns the locks in dnf's versionlock; empty if the plugin is not installed.
    pub(crate) async fn locks(&self) -> Result<Vec<Lock>> {
        let command = Command::read(["dnf", "-q", "versionlock", "list", NO_REPOSITORY]).as_root();
        // The first message is from dnf, the second from dnf5.
        let output = self.query(command, ["No such command", "Unknown argument"]).await?;
        Ok(output.stdout.lines().filter(|_| output.ok()).filter_map(Lock::read).collect())
    }

    /// Returns the command that installs packages.
    pub(crate) async fn install(&self, packages: &[Package], way: InstallMode) -> Result<Command> {
        let exact = |sign: char| packages.iter().map(|p| format!("{}{sign}{}", p.name, p.version)).collect();
        if self.manager == PackageManager::Apt {
            let mode = match way {
                InstallMode::Upgrade => "",
                InstallMode::Downgrade => "--allow-downgrades",
                InstallMode::DownloadOnly => "--download-only --allow-change-held-packages",
            };
            let rest = [words_of(mode), self.options.clone(), exact('=')].concat();
            return Ok(apt("install -y -q --no-install-recommends", rest));
        }
        let line = match way {
            InstallMode::Upgrade => "dnf -y install",
            InstallMode::Downgrade => "dnf -y downgrade",
            // A lock would hide other versions. Without `keepcache`, dnf would delete the
            // downloaded packages after the next installation.
            InstallMode::DownloadOnly => {
                "dnf -y install --downloadonly --setopt=keepcache=True --disableplugin=versionlock"
            }
        };
        // In dnf5, versionlock is not a plugin, and only `*` disables it. dnf 4 takes `*` for the ID of a repository.
        let locks = if way == InstallMode::DownloadOnly { ",*" } else { "" };
        let lifted = lifted(self.repository().await?.as_ref()) + locks;
        Ok(Command::change([words_of(line), self.options.clone(), exact('-'), vec![lifted]].concat()))
    }

    /// Returns the Kubernetes repository, if there is one.
    async fn repository(&self) -> Result<Option<Repository>> {
        Repository::find(self.host, self.manager).await
    }
}

/// Releases are in `core:/stable:`, and pre-releases in `core:/prerelease:`. Returns the right address for a version, or
/// `None` if `base` is right.
pub(crate) fn other_channel(base: &str, version: &Version) -> Option<String> {
    let (wrong, right) =
        if version.is_prerelease() { ("stable", "prerelease") } else { ("prerelease", "stable") };
    let (start, channel) = base.rsplit_once('/')?;
    Some(format!("{start}/{right}{}", channel.strip_prefix(wrong)?))
}

/// Returns the packages in the output of `apt-cache madison`, from lines such as
/// ` kubeadm | 1.34.4-1.1 | https://pkgs.k8s.io/core:/stable:/v1.34/deb  Packages`.
pub(crate) fn madison(said: &str) -> impl Iterator<Item = (&str, &str)> {
    said.lines().filter_map(|line| {
        let mut columns = line.split('|').map(str::trim);
        Some((columns.next()?, columns.next()?))
    })
}

/// Returns the available packages in the output of `dnf list`, from lines such as `kubeadm.x86_64  1.34.4-150500.1.1  kubernetes`.
/// Installed packages come first, even if no repository has them: dnf marks them with `@kubernetes`, dnf5 only with a heading.
pub(crate) fn offered(said: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut installed = false;
    said.lines().filter_map(move |line| {
        let mut columns = line.split_whitespace();
        let (Some(name), Some(version), Some(from)) = (columns.next(), columns.next(), columns.next()) else {
            installed = line.starts_with("Installed");
            return None;
        };
        let name = name.rsplit_once('.').map_or(name, |(name, _architecture)| name);
        (!installed && !from.starts_with('@')).then_some((name, version))
    })
}

/// Returns dnf's ID of the Kubernetes repository. The default is the ID in the Kubernetes documentation.
fn id(repository: Option<&Repository>) -> &str {
    repository.and_then(Repository::id).unwrap_or("kubernetes")
}

/// Returns the option that disables the excludes of dnf.conf and of the repository file for one command. dnf 4 also has
/// `--disableexcludes=kubernetes`, but dnf5 does not (kubernetes.io: setup/production-environment/tools/kubeadm/install-kubeadm).
pub(crate) fn lifted(repository: Option<&Repository>) -> String {
    format!("--setopt=disable_excludes=main,{}", id(repository))
}

/// Prevents dnf from reading any repository, because the list of locks is a local file.
const NO_REPOSITORY: &str = "--disablerepo=*";

/// An entry of versionlock that keeps a package at a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    /// The name of the package.
    pub(crate) name: String,
    /// The exact text of the entry.
    entry: String,
}

impl Lock {
    /// Parses an entry: `kubelet-0:1.34.4-150500.1.1.*` from dnf, or `Package name: kubelet` from
    /// dnf5. `!kubelet-0:1.34.4-1.1.*` is not a lock, but excludes this version.
    fn read(line: &str) -> Option<Lock> {
        let line = line.trim();
        if let Some(name) = line.strip_prefix("Package name: ") {
            return Some(Lock { name: name.to_string(), entry: name.to_string() });
        }
        let digits = |at: usize| line[at + 1..].trim_start_matches(|c: char| c.is_ascii_digit());
        let begins = |at: &usize| line[at + 1..].starts_with(|c: char| c.is_ascii_digit());
        let places = || line.match_indices('-').map(|(at, _)| at).filter(begins);
        // The version starts at the epoch. An entry that a user wrote manually may have no epoch.
        let at = places().find(|at| digits(*at).starts_with(':')).or_else(|| places().next())?;
        let name = line[..at].to_string();
        let plain =
            name.starts_with(|c: char| c.is_ascii_alphanumeric()) && !name.contains(char::is_whitespace);
        plain.then(|| Lock { name, entry: line.to_string() })
    }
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
}

/// Returns the Kubernetes version of a package version: `1.34.4` for `1.34.4-1.1`, `1.35.0-rc.1` for `1.35.0~rc.1-1.1`.
pub(crate) fn kubernetes(version: &str) -> Option<Version> {
    // Unlike in what people write, all text after the dash is the revision.
    dsl::written::version(version.split('-').next()?).ok()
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
    Err(Failure::last(format!("`{name}` is not a package of Kubernetes")))
}

/// Returns the numbers in a package version, for comparisons.
pub fn numbers(version: &str) -> Vec<u64> {
    version.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
}

/// Returns an apt command that asks no questions. needrestart only lists services, because by
/// default it would restart the kubelet and containerd.
fn apt(verb: &str, rest: Vec<String>) -> Command {
    let command = Command::change([words_of(&format!("apt-get {verb} {APT_OPTIONS}")), rest].concat());
    command.with_env("DEBIAN_FRONTEND", "noninteractive").with_env("NEEDRESTART_MODE", "l")
}

/// Splits a text into its words.
pub(crate) fn words_of(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{self, Fixture};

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
        let packages = Packages::of(&host).await.unwrap();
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
        let installed = Packages::of(&host).await.unwrap().installed(&names).await.unwrap();
        assert_eq!(installed, [Package { name: "kubeadm".into(), version: "1.33.4-1.1".into() }]);
    }

    #[test]
    fn installed_packages_are_not_available_ones() {
        let dnf = "Installed Packages\nkubeadm.x86_64 1.33.4-1.1 @kubernetes\nAvailable Packages\nkubeadm.x86_64 1.34.4-1.1 kubernetes\n";
        assert_eq!(offered(dnf).collect::<Vec<_>>(), [("kubeadm", "1.34.4-1.1")]);
        let dnf5 = "Installed packages\nkubeadm.x86_64 1.33.4-1.1 kubernetes\n\nAvailable packages\nkubeadm.x86_64 1.34.4-1.1 kubernetes\n";
        assert_eq!(offered(dnf5).collect::<Vec<_>>(), [("kubeadm", "1.34.4-1.1")]);
    }

    #[test]
    fn reads_locks_but_no_exclusions() {
        let name = |line: &str| Lock::read(line).map(|lock| lock.name);
        assert_eq!(name("kubelet-0:1.33.4-150500.1.1.*").as_deref(), Some("kubelet"));
        assert_eq!(name("kernel-core-0:5.14.0-503.el9.*").as_deref(), Some("kernel-core"));
        assert_eq!(name("kubelet-1.33*").as_deref(), Some("kubelet"));
        assert_eq!(name("java-21-openjdk-1:21.0.5.0.11-2.el9.*").as_deref(), Some("java-21-openjdk"));
        assert_eq!(name("Package name: kubelet").as_deref(), Some("kubelet"));
        assert_eq!(name("!kubelet-0:1.34.4-150500.1.1.*"), None);
        assert_eq!(name("evr = 1.33.4-150500.1.1"), None);
        assert_eq!(name("# Added by 'versionlock add' command on 2026-11-29 10:00:00"), None);
    }

    #[tokio::test]
    async fn replaces_locks_by_their_exact_entries() {
        let list = "dnf -q versionlock list --disablerepo=*";
        let delete = "dnf -q versionlock delete kubelet-0:1.33.4-150500.1.1.* --disablerepo=*";
        let query = r"rpm -q --qf %{NAME} %{VERSION}-%{RELEASE}\n kubelet";
        let add = "dnf -q versionlock add kubelet-1.34.4-150500.1.1 --disablerepo=*";
        let old = "kubelet-0:1.33.4-150500.1.1.*\n!kubelet-0:1.34.3-150500.1.1.*\ncri-tools-0:1.33.0-1.1.*\n";
        let fixture = Fixture::default().says(list, old).says(delete, "").says(add, "");
        let fixture = fixture.says(query, "kubelet 1.34.4-150500.1.1\n");
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
        let host = Host::of(&cx).unwrap();
        let packages = Packages::of(&host).await.unwrap();
        let names = ["kubelet", "kubectl"].map(str::to_string);
        assert_eq!(packages.held(&names).await.unwrap(), ["kubelet"]);
        packages.hold(&names[..1]).await.unwrap();
        assert_eq!(fixture.sent(), format!("{list}\n{list}\n{delete}\n{query}\n{add}\n"));
    }

    #[tokio::test]
    async fn a_missing_versionlock_plugin_has_no_locks() {
        for (code, said) in [
            (1, "No such command: versionlock. Please use /usr/bin/dnf --help"),
            (2, "Unknown argument \"versionlock\" for command \"dnf5\"."),
        ] {
            let fixture = Fixture::default().ends("dnf -q versionlock list --disablerepo=*", code, "", said);
            let mut cx = fixture.step(&[]);
            fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
            let host = Host::of(&cx).unwrap();
            let packages = Packages::of(&host).await.unwrap();
            assert_eq!(packages.held(&["kubelet".to_string()]).await, Ok(Vec::new()));
        }
    }

    #[tokio::test]
    async fn detects_dnf_from_os_release() {
        let fixture = Fixture::default()
            .says("cat /etc/machine-id /etc/os-release", "abc\nID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\n")
            .says(
                "dnf -q list --showduplicates kubeadm --setopt=disable_excludes=main,kubernetes",
                "Installed Packages\nkubeadm.x86_64  1.33.4-150500.1.1  @kubernetes\nAvailable Packages\nkubeadm.x86_64 1.34.4-150500.1.1 kubernetes\n",
            );
        let mut cx = fixture.step(&[]);
        fixture::node(&mut cx).packages = None;
        let host = Host::of(&cx).unwrap();
        let packages = Packages::of(&host).await.unwrap();
        let found =
            packages.resolve(&["kubeadm".into()], &"v1.34.4".parse().unwrap()).await.unwrap().unwrap();
        assert_eq!(
            packages.install(&found, InstallMode::Upgrade).await.unwrap().argv.join(" "),
            "dnf -y install kubeadm-1.34.4-150500.1.1 --setopt=disable_excludes=main,kubernetes"
        );
        assert_eq!(
            packages.install(&found, InstallMode::DownloadOnly).await.unwrap().argv.join(" "),
            "dnf -y install --downloadonly --setopt=keepcache=True --disableplugin=versionlock \
             kubeadm-1.34.4-150500.1.1 --setopt=disable_excludes=main,kubernetes,*"
        );
    }
}
