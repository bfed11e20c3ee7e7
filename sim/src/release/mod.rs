//! The releases that the package repositories offer, and the versions of etcd and CoreDNS that each kubeadm
//! installs. They are read from the dated table of the standard library.

pub(crate) mod removed;

use std::cmp::Ordering;
use std::fmt;
use std::sync::LazyLock;

use serde::Deserialize;

/// A release of Kubernetes 1.x.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Release {
    /// The minor version: `34` in `1.34.4`.
    pub minor: u16,
    /// The patch version: `4` in `1.34.4`.
    pub patch: u16,
    /// The number of a release candidate: `1` in `1.38.0-rc.1`.
    pub candidate: Option<u16>,
}

/// A minor version in the table.
#[derive(Deserialize)]
struct MinorRow {
    minor: String,
    candidate: Option<String>,
    released: Option<String>,
    newest: u16,
    etcd: String,
    etcd_late: Option<LateEtcd>,
    coredns: String,
    pause: Option<String>,
    #[serde(default)]
    listed: Vec<ListedTags>,
}

/// The tags that the real kubeadm of one release has listed.
#[derive(Deserialize)]
struct ListedTags {
    version: String,
    etcd: String,
    coredns: String,
    pause: String,
}

/// A newer etcd version that kubeadm uses from a certain patch release on.
#[derive(Deserialize)]
struct LateEtcd {
    from: u16,
    tag: String,
}

#[derive(Deserialize)]
struct VersionTable {
    release: Vec<MinorRow>,
}

static TABLE: LazyLock<VersionTable> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    toml::from_str(include_str!("versions.toml")).expect("versions.toml is well formed")
});

/// Returns the row of a minor version.
fn row(minor: u16) -> Option<&'static MinorRow> {
    let minor = format!("v1.{minor}");
    TABLE.release.iter().find(|row| row.minor == minor)
}

/// Returns the row of a minor version, or the nearest one. A cluster can be older or newer than the table.
fn nearest(minor: u16) -> &'static MinorRow {
    let rows = &TABLE.release;
    row(minor).unwrap_or(if minor < 30 { &rows[0] } else { &rows[rows.len() - 1] })
}

impl Release {
    /// Creates the release `1.MINOR.PATCH`.
    pub const fn new(minor: u16, patch: u16) -> Release {
        Release { minor, patch, candidate: None }
    }

    /// Parses `1.34.4`, `v1.34.4`, `1.34.4-1.1`, `v1.38.0-rc.0` or `1.38.0~rc.0-1.1`.
    pub fn parse(text: &str) -> Option<Release> {
        let text = text.strip_prefix('v').unwrap_or(text);
        let mut parts = text.split(['-', '+', '~']);
        let (minor, patch) = parts.next()?.strip_prefix("1.")?.split_once('.')?;
        let candidate = parts.next().and_then(|part| part.strip_prefix("rc.")?.parse().ok());
        Some(Release { minor: minor.parse().ok()?, patch: patch.parse().ok()?, candidate })
    }

    /// Parses a version. Returns 1.34.0 for a text that [`Release::parse`] does not accept.
    pub(crate) fn parse_or_default(text: &str) -> Release {
        Release::parse(text).unwrap_or(Release::new(34, 0))
    }

    /// Returns the minor version in a text that [`Release::parse`] accepts.
    pub(crate) fn minor_of(text: &str) -> Option<u16> {
        Release::parse(text).map(|release| release.minor)
    }

    /// Parses the tag of an image.
    pub(crate) fn of_image(image: &str) -> Option<Release> {
        Release::parse(image.rsplit(':').next()?)
    }

    /// Returns the releases of a minor version, the newest first. Returns none for an unknown minor version.
    pub fn all_of(minor: u16) -> Vec<Release> {
        let is_out = |row: &&MinorRow| row.candidate.is_none() || row.released.is_some();
        let patches = row(minor).filter(is_out).into_iter().flat_map(|row| 0..=row.newest);
        patches.rev().map(|patch| Release::new(minor, patch)).collect()
    }

    /// Returns the release candidate of a minor version, if the table names one.
    pub(crate) fn candidate_of(minor: u16) -> Option<Release> {
        Release::parse(row(minor)?.candidate.as_ref()?)
    }

    /// Returns whether the package repositories offer this release.
    pub fn exists(self) -> bool {
        Release::all_of(self.minor).contains(&self) || Release::candidate_of(self.minor) == Some(self)
    }

    /// Returns the version of the Debian package, such as `1.34.4-1.1`.
    pub fn deb(self) -> String {
        self.to_string().replace('-', "~") + "-1.1"
    }

    /// Returns the version and release of the RPM package, such as `1.34.4-150500.1.1`.
    pub fn rpm(self) -> String {
        self.to_string().replace('-', "~") + "-150500.1.1"
    }

    fn listed(self) -> Option<&'static ListedTags> {
        row(self.minor)?.listed.iter().find(|listed| Release::parse(&listed.version) == Some(self))
    }

    /// Returns the tag of the etcd image that kubeadm of this release uses.
    pub fn etcd(self) -> &'static str {
        if let Some(listed) = self.listed() {
            return &listed.etcd;
        }
        let row = nearest(self.minor);
        row.etcd_late.as_ref().filter(|late| self.patch >= late.from).map_or(&row.etcd, |late| &late.tag)
    }

    /// Returns the tag of the CoreDNS image that kubeadm of this release uses.
    pub fn coredns(self) -> &'static str {
        self.listed().map_or(&nearest(self.minor).coredns, |listed| &listed.coredns)
    }

    /// Returns the tag of the pause image that kubeadm of this release uses, if it is known.
    pub(crate) fn pause(self) -> Option<&'static str> {
        self.listed().map(|listed| listed.pause.as_str()).or(nearest(self.minor).pause.as_deref())
    }
}

impl Ord for Release {
    fn cmp(&self, other: &Release) -> Ordering {
        // A release is newer than its candidates.
        let key = |release: &Release| (release.minor, release.patch, release.candidate.unwrap_or(u16::MAX));
        key(self).cmp(&key(other))
    }
}

impl PartialOrd for Release {
    fn partial_cmp(&self, other: &Release) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "1.{}.{}", self.minor, self.patch)?;
        self.candidate.map_or(Ok(()), |number| write!(f, "-rc.{number}"))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_release_is_read_in_the_spellings_of_all_tools() {
        let wanted = Some(Release::new(34, 4));
        for text in ["1.34.4", "v1.34.4", "1.34.4-1.1", "1.34.4-150500.1.1"] {
            assert_eq!(Release::parse(text), wanted, "{text}");
        }
        for text in ["1.34", "2.34.4", "1.34.4.5", "1.34.x", ""] {
            assert_eq!(Release::parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_minor_that_does_not_exist_offers_nothing() {
        assert!(Release::all_of(39).is_empty());
        assert_eq!(Release::all_of(33).first(), Some(&Release::new(33, 13)));
        assert!(!Release::new(34, 99).exists());
    }

    #[test]
    fn etcd_goes_to_3_6_with_kubernetes_1_34() {
        assert_eq!(Release::new(33, 13).etcd(), "3.5.24-0");
        assert_eq!(Release::new(34, 4).etcd(), "3.6.5-0");
    }
}
