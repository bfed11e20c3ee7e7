//! The state of the package manager on a node: installed packages, held packages, and the index that was read
//! last. Only the three Kubernetes packages have versions that exist. Every other package that a command line of the user
//! installs exists in every version. Dependencies are not simulated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indexmap::IndexMap;
use indoc::formatdoc;

use super::files::NodeFileSystem;
use crate::release::Release;
use crate::shape::PackageManager;

/// The file that defines the Kubernetes repository for apt.
const APT_LIST: &str = "/etc/apt/sources.list.d/kubernetes.list";
/// The file that defines the Kubernetes repository for dnf.
const DNF_REPO: &str = "/etc/yum.repos.d/kubernetes.repo";
/// The same for zypper.
const ZYPPER_REPO: &str = "/etc/zypp/repos.d/kubernetes.repo";
/// The Kubernetes packages, sorted by name.
pub(crate) const NAMES: [&str; 3] = ["kubeadm", "kubectl", "kubelet"];
/// The packages of the container runtime and of crictl.
pub(crate) const CONTAINERD: &str = "containerd.io";
pub(crate) const CRI_TOOLS: &str = "cri-tools";

/// The packages of a node.
#[derive(Clone, Debug, Default)]
pub struct Packages {
    /// The package manager of the node.
    pub manager: PackageManager,
    /// The installed packages with their versions.
    pub installed: IndexMap<String, Release>,
    /// The other packages that the user has installed, with their versions.
    pub others: BTreeMap<String, String>,
    /// The packages that `apt-mark` holds, or that zypper locks.
    pub held: BTreeSet<String>,
    /// The packages that dnf's versionlock keeps, with their locked versions.
    pub locked: BTreeMap<String, Release>,
    /// The minor version whose index was read last.
    pub index: Option<u16>,
    /// Another minor version whose index was also read. It is valid until all indexes are read again.
    pub index_besides: Option<u16>,
    /// Whether dpkg was interrupted.
    pub broken: bool,
    /// The names of operating system packages that have an update.
    pub updates: Vec<String>,
    /// When the lock of a running installation is released, since the start of the cluster.
    pub locked_until: Duration,
    /// When another process releases the lock of the package lists. `None` if that process has not started yet.
    pub lists_locked_until: Option<Duration>,
}

impl Packages {
    /// Returns the packages of a node, all with the same version. With apt and zypper they are held, as the
    /// documentation of kubeadm recommends.
    pub fn new(manager: PackageManager, release: Release) -> Packages {
        let held = NAMES.iter().filter(|_| manager != PackageManager::Dnf).map(|n| n.to_string()).collect();
        let installed = NAMES.iter().map(|n| (n.to_string(), release)).collect();
        Packages { installed, held, index: Some(release.minor), ..Packages::empty(manager) }
    }

    /// Returns the packages of a node without Kubernetes packages.
    pub fn empty(manager: PackageManager) -> Packages {
        Packages { manager, ..Packages::default() }
    }

    /// Locks all installed packages at their version, as `dnf versionlock add` does.
    pub fn lock(&mut self) {
        self.locked = self.installed.iter().map(|(name, release)| (name.clone(), *release)).collect();
    }

    /// Returns the installed version of a package.
    pub fn version(&self, name: &str) -> Option<Release> {
        self.installed.get(name).copied()
    }

    /// Returns whether the words of a command line name packages, and none of Kubernetes.
    pub(crate) fn are_others(words: &[&str]) -> bool {
        let of_kubernetes = |word: &&str| {
            let rest = NAMES.iter().find_map(|name| word.strip_prefix(*name));
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['=', '-']))
        };
        !words.is_empty() && !words.iter().any(of_kubernetes)
    }

    /// Installs other packages. A word can have a version. Returns the name and version of each package.
    pub(crate) fn install_others(&mut self, words: &[&str]) -> Vec<(String, String)> {
        let mut installed = Vec::new();
        for word in words {
            let (name, version) = self.split(word);
            let there = self.others.get(name).map_or("1.0-1", String::as_str);
            installed.push((name.to_string(), version.unwrap_or(there).to_string()));
        }
        self.others.extend(installed.iter().cloned());
        installed
    }

    /// Returns the names of all installed packages.
    pub(crate) fn names(&self) -> Vec<&str> {
        let of_kubernetes = NAMES.into_iter().filter(|name| self.version(name).is_some());
        of_kubernetes.chain(self.others.keys().map(String::as_str)).collect()
    }

    /// Removes other packages.
    pub(crate) fn remove_others(&mut self, names: &[&str]) {
        self.others.retain(|name, _| !names.contains(&name.as_str()));
    }

    /// Returns the name and the version of another package that is installed. The word can have a version, which must then
    /// be the same.
    pub(crate) fn other(&self, word: &str) -> Option<(&str, &str)> {
        // A name can end in a number, as in nvidia-driver-535.
        let (name, wanted) = if self.others.contains_key(word) { (word, None) } else { self.split(word) };
        let (name, version) = self.others.get_key_value(name)?;
        wanted.is_none_or(|wanted| version.starts_with(wanted)).then_some((name.as_str(), version.as_str()))
    }

    /// Splits `postgresql-16=16.10-1` for apt, and `postgresql-server-16.10` for dnf, into the name and the version.
    fn split<'w>(&self, word: &'w str) -> (&'w str, Option<&'w str>) {
        let at = match self.manager {
            PackageManager::Apt | PackageManager::Zypper => word.find('='),
            PackageManager::Dnf => {
                word.as_bytes().windows(2).position(|pair| matches!(pair, [b'-', b'0'..=b'9']))
            }
        };
        at.map_or((word, None), |at| (&word[..at], Some(&word[at + 1..])))
    }

    /// Returns the usual updates of a node that was not updated for a while. Every second node also has a
    /// kernel update.
    pub fn usual_updates(manager: PackageManager, index: usize) -> Vec<String> {
        let (library, kernel) = match manager {
            PackageManager::Apt => ("libssl3", "linux-image-6.1.0-40-amd64"),
            PackageManager::Dnf => ("openssl-libs", "kernel-core"),
            PackageManager::Zypper => ("libopenssl3", "kernel-default"),
        };
        let names = [library, "openssl", kernel];
        names[..if index.is_multiple_of(2) { 3 } else { 2 }].iter().map(|name| name.to_string()).collect()
    }

    /// Returns the Kubernetes packages that can be updated, each with its new version, and the names of those
    /// that are held back.
    pub fn newer(&self, files: &NodeFileSystem) -> (Vec<(String, Release)>, Vec<String>) {
        let Some(newest) = self.offered(files).into_iter().max() else { return Default::default() };
        let old = NAMES.iter().filter(|name| self.version(name).is_some_and(|there| there < newest));
        let (held, free): (Vec<&str>, Vec<&str>) = old.copied().partition(|name| self.held.contains(*name));
        let free = free.into_iter().map(|name| (name.to_string(), newest)).collect();
        (free, held.into_iter().map(str::to_string).collect())
    }

    /// Returns the versions that can be installed now, the newest first. The index is used only if the
    /// repository file still has the same minor version.
    pub fn offered(&self, files: &NodeFileSystem) -> Vec<Release> {
        Repository::of(self.manager, files).map_or_else(Vec::new, |repository| self.offered_by(&repository))
    }

    /// Returns the versions that a repository offers, the newest first. The repository does not have to be in
    /// the files of the node.
    pub fn offered_by(&self, repository: &Repository) -> Vec<Release> {
        let read = [self.index, self.index_besides].contains(&Some(repository.minor));
        if read { repository.releases() } else { Vec::new() }
    }

    /// Returns the path of a downloaded package.
    pub fn cached(&self, name: &str, release: Release) -> String {
        const DNF_CACHE: &str = "/var/cache/dnf/kubernetes-33a1b7a1d0f5a1c2/packages";
        match self.manager {
            PackageManager::Apt => format!("/var/cache/apt/archives/{name}_{}_amd64.deb", release.deb()),
            PackageManager::Dnf => format!("{DNF_CACHE}/{name}-{}.x86_64.rpm", release.rpm()),
            PackageManager::Zypper => {
                format!("/var/cache/zypp/packages/kubernetes/x86_64/{name}-{}.x86_64.rpm", release.rpm())
            }
        }
    }
}

/// A package repository of Kubernetes, as defined in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Repository {
    /// The repository ID for dnf.
    pub id: String,
    /// The URL, such as `http://pkgs.k8s.io/core:/stable:/v1.34/deb`.
    pub url: String,
    /// The minor version, such as `34`.
    pub minor: u16,
}

impl Repository {
    /// Returns the first Kubernetes repository in the files of a package manager. The file can have any name.
    pub fn of(manager: PackageManager, files: &NodeFileSystem) -> Option<Repository> {
        let (folder, endings): (_, &[&str]) = match manager {
            PackageManager::Apt => ("/etc/apt", &[".list", ".sources"]),
            PackageManager::Dnf => ("/etc/yum.repos.d", &[".repo"]),
            PackageManager::Zypper => ("/etc/zypp/repos.d", &[".repo"]),
        };
        let mut paths =
            files.under(folder).filter(|path| endings.iter().any(|ending| path.ends_with(ending)));
        paths.find_map(|path| Repository::named(&files.text(path)?))
    }

    /// Parses the first Kubernetes repository in a file: a line, stanza or section that is enabled.
    pub(crate) fn named(text: &str) -> Option<Repository> {
        let mut id = "";
        let mut is_off = false;
        let mut found = None;
        for line in text.lines().chain([""]) {
            if line.is_empty() || line.starts_with('[') {
                if found.is_some() && !is_off {
                    break;
                }
                id = line.trim_matches(['[', ']']);
                is_off = false;
                found = None;
            }
            is_off |= matches!(line, "Enabled: no" | "enabled=0");
            let url = ["deb ", "URIs:", "baseurl="].iter().any(|key| line.starts_with(key));
            if let Some(at) = line.find("http").filter(|_| url && line.contains("/core")) {
                let url = line[at..].split_whitespace().next()?;
                found = Repository::at(url).map(|found| Repository { id: id.to_string(), ..found });
            }
        }
        found.filter(|_| !is_off)
    }

    /// Returns its releases, the newest first. Candidates have separate repositories.
    pub(crate) fn releases(&self) -> Vec<Release> {
        match self.url.contains("/prerelease") {
            true => Vec::from_iter(Release::candidate_of(self.minor)),
            false => Release::all_of(self.minor),
        }
    }

    /// Parses the minor version in a URL.
    pub fn at(url: &str) -> Option<Repository> {
        let rest = &url[url.find("/v1.")? + 4..];
        let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
        let url = url.trim_end_matches('/').to_string();
        Some(Repository { id: String::new(), url, minor: digits.parse().ok()? })
    }

    /// Returns the path and content of the repository file for a minor version.
    pub fn file(manager: PackageManager, minor: u16) -> (&'static str, String) {
        let base = format!("http://pkgs.k8s.io/core:/stable:/v1.{minor}");
        match manager {
            PackageManager::Apt => (APT_LIST, apt_repository(&base)),
            PackageManager::Dnf => (DNF_REPO, dnf_repository(&base)),
            // zypper ignores its `exclude`.
            PackageManager::Zypper => (ZYPPER_REPO, dnf_repository(&base)),
        }
    }
}

fn apt_repository(base: &str) -> String {
    format!("deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] {base}/deb/ /\n")
}

fn dnf_repository(base: &str) -> String {
    formatdoc! {"
        [kubernetes]
        name=Kubernetes
        baseurl={base}/rpm/
        enabled=1
        gpgcheck=1
        gpgkey={base}/rpm/repodata/repomd.xml.key
        exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni
    "}
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::cli::matches_pattern;

    #[test]
    fn the_index_counts_only_for_the_minor_that_the_file_names() {
        let mut files = NodeFileSystem::default();
        let (path, text) = Repository::file(PackageManager::Apt, 33);
        files.write(path, text, 0o644);
        let packages = Packages::new(PackageManager::Apt, Release::new(33, 13));
        assert_eq!(packages.offered(&files).len(), 14);
        let (path, text) = Repository::file(PackageManager::Apt, 34);
        files.write(path, text, 0o644);
        assert!(packages.offered(&files).is_empty());
    }

    #[test]
    fn other_packages_exist_in_every_version() {
        let mut apt = Packages::empty(PackageManager::Apt);
        assert!(
            Packages::are_others(&["postgresql-16=16.10-1"]) && !Packages::are_others(&["db", "kubelet=1"])
        );
        apt.install_others(&["postgresql-16=16.10-1", "patroni"]);
        assert_eq!(apt.other("postgresql-16"), Some(("postgresql-16", "16.10-1")));
        assert_eq!((apt.other("patroni"), apt.other("nginx")), (Some(("patroni", "1.0-1")), None));
        let mut dnf = Packages::empty(PackageManager::Dnf);
        dnf.install_others(&["postgresql16-server-16.10"]);
        assert_eq!(dnf.other("postgresql16-server"), Some(("postgresql16-server", "16.10")));
        assert_eq!(dnf.other("postgresql16-server-16.9"), None);
    }

    #[test]
    fn a_star_takes_the_newest_patch() {
        let mut files = NodeFileSystem::default();
        let (path, text) = Repository::file(PackageManager::Dnf, 34);
        files.write(path, text, 0o644);
        let packages = Packages::new(PackageManager::Dnf, Release::new(34, 0));
        let find = |pattern: &str| {
            packages.offered(&files).into_iter().find(|release| matches_pattern(pattern, &release.rpm()))
        };
        assert_eq!(find("1.34.*"), Some(Release::new(34, 13)));
        assert_eq!(find("1.34.3-*"), Some(Release::new(34, 3)));
        assert_eq!(find("1.34.99-*"), None);
    }

    #[test]
    fn a_repository_counts_in_any_file_unless_it_is_switched_off() {
        let url = "http://pkgs.k8s.io/core:/stable:/v1.33";
        let mut files = NodeFileSystem::default();
        files.write("/etc/apt/sources.list", "deb http://mirror.example/debian bookworm main\n", 0o644);
        files.write("/etc/apt/sources.list.d/a.list", format!("# deb {url}/deb/ /\n"), 0o644);
        let stanza = format!("Types: deb\nURIs: {url}/deb/\nEnabled: no\n");
        files.write("/etc/apt/sources.list.d/b.sources", stanza.as_str(), 0o644);
        assert_eq!(Repository::of(PackageManager::Apt, &files), None);
        files.write("/etc/apt/sources.list.d/b.sources", stanza.replace("no", "yes"), 0o644);
        assert_eq!(Repository::of(PackageManager::Apt, &files).map(|found| found.minor), Some(33));
        files.write("/etc/yum.repos.d/x.repo", format!("[k8s]\nbaseurl={url}/rpm/\nenabled=1\n"), 0o644);
        assert_eq!(Repository::of(PackageManager::Dnf, &files).map(|found| found.id).as_deref(), Some("k8s"));
    }

    #[test]
    fn the_minor_is_read_out_of_both_files() {
        for manager in [PackageManager::Apt, PackageManager::Dnf] {
            let mut files = NodeFileSystem::default();
            let (path, text) = Repository::file(manager, 33);
            files.write(path, text, 0o644);
            assert_eq!(Repository::of(manager, &files).map(|r| r.minor), Some(33));
        }
    }
}
