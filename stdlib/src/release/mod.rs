//! The table of Kubernetes minor releases (`versions.toml`), with the date of its last update.
//! A release that is newer than the table is reported as unknown, but never rejected.

pub(crate) mod bad_releases;
pub mod component_versions;
pub mod patches;
pub mod removed_flags;

use dsl::value::{Minor, Version};
use engine::upgrade_path::ReleaseTable;
use engine::version_skew::KUBELET_SKEW;
use jiff::SignedDuration;
use jiff::civil::Date;
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};

/// Kubernetes has three minor releases in a year. Source: website, releases/release.
const RELEASE_CYCLE: SignedDuration = SignedDuration::from_hours(122 * 24);

/// A minor release.
#[derive(Debug, Deserialize)]
pub(crate) struct MinorRelease {
    /// The version, such as `v1.34`.
    pub(crate) minor: Minor,
    /// The pre-release that this row describes, as long as kup has no facts about a release of the minor version.
    pub(crate) candidate: Option<Version>,
    /// The day on which the release calendar expects the release of a candidate.
    planned: Option<Date>,
    /// The day of its release.
    released: Option<Date>,
    /// The end of its support. A candidate has none.
    pub(crate) eol: Option<Date>,
    /// The newest patch release without known problems.
    newest: u32,
    /// The first patch release for which the following tags are certain.
    #[serde(default)]
    images_from: u32,
    /// The tag of the etcd image that kubeadm installs with it.
    pub(crate) etcd: String,
    /// The etcd of later patch releases, if it differs.
    etcd_late: Option<LaterEtcd>,
    /// The tag of the CoreDNS image that kubeadm installs with it.
    pub(crate) coredns: String,
    /// The tag of the pause image that kubeadm pulls, if known.
    pause: Option<String>,
    #[serde(default)]
    listed: Vec<Listed>,
}

/// The tags that the kubeadm of one release has listed.
#[derive(Debug, Deserialize)]
struct Listed {
    version: Version,
    etcd: String,
    coredns: String,
    pause: String,
}

/// A newer etcd that kubeadm installs from a certain patch release on.
#[derive(Debug, Deserialize)]
struct LaterEtcd {
    from: u32,
    tag: String,
}

/// The table of minor releases.
#[derive(Debug, Deserialize)]
pub(crate) struct MinorReleaseTable {
    /// The day on which the table was last compared with its sources.
    pub(crate) known_until: Date,
    release: Vec<MinorRelease>,
}

/// Returns the last day on which the Kubernetes project supports a minor release.
pub fn end_of_support(minor: Minor) -> Option<Date> {
    RELEASES.of(minor)?.eol
}

/// The table of minor releases.
pub(crate) static RELEASES: DatedTable<MinorReleaseTable> = table!("versions.toml");

/// Returns the last day on which the Kubernetes project supported a minor release, if this day is over.
pub fn support_ended(minor: Minor, today: Date) -> Option<Date> {
    // A day before the date of the table can only come from a wrong clock.
    end_of_support(minor).filter(|eol| *eol < today.max(RELEASES.known_until))
}

/// Returns the versions that the control plane gets in an upgrade: one for each minor version, and the target last.
/// `chosen` are the inventory's `stops`.
pub(crate) fn stops(chosen: &[Version], from: &Version, to: &Version) -> Vec<Version> {
    match RELEASES.upgrade_releases().with_stops(chosen).upgrade_path(from, None, to) {
        Ok(stops) => stops.into_iter().map(|stop| stop.version).collect(),
        // `check version skew` refuses such an upgrade.
        Err(_) => vec![to.clone()],
    }
}

/// Returns why a release can exist that the tables do not have.
pub fn missing_release(today: Date) -> Option<String> {
    let today = today.max(RELEASES.known_until);
    RELEASES.missing_minor(today).or_else(|| patches::TABLE.missing_patches(today))
}

impl MinorReleaseTable {
    /// Returns why the minor version after the last released one of this table probably exists.
    fn missing_minor(&self, today: Date) -> Option<String> {
        let last = self.release.iter().rfind(|release| release.is_out())?;
        let next = Minor { minor: last.minor.minor + 1, ..last.minor };
        let (day, verb) = match self.of(next).and_then(|release| release.planned) {
            Some(planned) => (planned, "was planned for"),
            None => (last.released?.checked_add(RELEASE_CYCLE).ok()?, "was due around"),
        };
        (day < today).then(|| format!("{next} {verb} {day}, but kup's data tables do not list it"))
    }

    /// Returns the versions at which a cluster can stop during an upgrade.
    pub(crate) fn upgrade_releases(&self) -> ReleaseTable {
        let stop = |release: &MinorRelease| {
            let Minor { major, minor } = release.minor;
            Version { major, minor, patch: release.newest, pre: String::new(), vendor: String::new() }
        };
        ReleaseTable {
            releases: self.release.iter().filter(|release| release.is_out()).map(stop).collect(),
            kubelet_skew: KUBELET_SKEW,
            kubelet_stops: removed_flags::kubelet_stops(),
        }
    }

    /// Returns the entry of a minor release.
    pub(crate) fn of(&self, minor: Minor) -> Option<&MinorRelease> {
        self.release.iter().find(|release| release.minor == minor)
    }
}

impl MinorRelease {
    fn is_out(&self) -> bool {
        self.candidate.is_none() || self.released.is_some()
    }

    /// Returns whether the table knows what this patch release installs.
    pub(crate) fn knows(&self, version: &Version) -> bool {
        let is_in_row = match &self.candidate {
            Some(candidate) => version == candidate,
            None => (self.images_from..=self.newest).contains(&version.patch) && version.pre.is_empty(),
        };
        is_in_row || self.listed(version).is_some()
    }

    fn listed(&self, version: &Version) -> Option<&Listed> {
        self.listed.iter().find(|listed| listed.version == *version)
    }

    /// Returns the tag of the etcd image that kubeadm installs with this patch release.
    pub(crate) fn etcd_of(&self, version: &Version) -> &str {
        let late = self.etcd_late.as_ref().filter(|late| version.patch >= late.from);
        let usual = late.map_or(&self.etcd, |late| &late.tag);
        self.listed(version).map_or(usual, |listed| &listed.etcd)
    }

    /// Returns the same for CoreDNS.
    pub(crate) fn coredns_of(&self, version: &Version) -> &str {
        self.listed(version).map_or(&self.coredns, |listed| &listed.coredns)
    }

    /// Returns the same for the pause image, if it is known.
    pub(crate) fn pause_of(&self, version: &Version) -> Option<&str> {
        self.listed(version).map(|listed| listed.pause.as_str()).or(self.pause.as_deref())
    }

    /// Returns the minor version of the etcd that kubeadm installs with it, e.g. `3.6`.
    pub(crate) fn etcd_minor(&self) -> &str {
        self.etcd.rsplit_once('.').map_or(self.etcd.as_str(), |(minor, _)| minor)
    }
}

/// How current a table is whose facts depend on Kubernetes versions.
#[derive(Debug, Deserialize)]
pub(crate) struct TableDates {
    /// The day on which the table was last compared with its sources.
    pub(crate) known_until: Date,
    /// The newest minor release that the sources described on that day.
    pub(crate) newest: Minor,
}

impl TableDates {
    /// Returns a note if the target is newer than the table, or was not released yet. The table may then be incomplete.
    pub(crate) fn note(&self, what: &str, to: Minor) -> Option<String> {
        if to > self.newest {
            return Some(format!("kup's data table of {what} does not cover {to} ({})", self.known_until));
        }
        let is_candidate = RELEASES.of(to)?.candidate.is_some();
        is_candidate.then(|| {
            format!("kup's data table of {what} covers only pre-releases of {to}, and may be incomplete")
        })
    }
}

/// Whether a fact in a table prevents an upgrade.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FactWeight {
    /// The fact prevents the upgrade.
    Refuse,
    /// The fact is only reported.
    Note,
}

/// Returns the leading numbers of a version: 1, 7 and 27 for `v1.7.27~ds1`.
pub(crate) fn numbers(release: &str) -> Vec<u32> {
    let release = release.trim_start_matches('v');
    let head = release.split(|c: char| !c.is_ascii_digit() && c != '.').next().unwrap_or_default();
    head.split('.').map_while(|number| number.parse().ok()).collect()
}

/// Returns whether a release is older than another one. A string without a release is not older.
pub(crate) fn is_older(release: &str, than: &str) -> bool {
    let release = numbers(release);
    !release.is_empty() && release < numbers(than)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_planned_day_a_release_is_missing_after_one_cycle() {
        let text = include_str!("versions.toml").replace("\nplanned =", "\n# planned =");
        let table: MinorReleaseTable = toml::from_str(&text).unwrap();
        let released = table.release.iter().filter_map(|release| release.released).max().unwrap();
        let after = |days: i64| released + SignedDuration::from_hours(days * 24);

        assert_eq!(table.missing_minor(after(100)), None);
        assert!(table.missing_minor(after(130)).unwrap().contains(" was due around "));
    }

    #[test]
    fn the_table_has_every_minor_once_and_in_order() {
        let table = &RELEASES;
        let minors: Vec<u32> = table.release.iter().map(|release| release.minor.minor).collect();
        assert!(minors.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{minors:?}");
        let file: toml::Table = include_str!("versions.toml").parse().unwrap();
        for (release, row) in table.release.iter().zip(file["release"].as_array().unwrap()) {
            let Some(eol) = release.eol else {
                assert!(release.candidate.is_some(), "{}", release.minor);
                continue;
            };
            let released: Date = row["released"].as_str().unwrap().parse().unwrap();
            assert!(released < eol, "{}", release.minor);
            assert!(released <= table.known_until, "{}", release.minor);
        }
    }

    #[test]
    fn the_etcd_minor_changes_at_known_releases() {
        let etcd = |minor: &str| RELEASES.of(minor.parse().unwrap()).unwrap().etcd_minor();
        assert_eq!((etcd("v1.33"), etcd("v1.34"), etcd("v1.37")), ("3.5", "3.6", "3.7"));
    }

    /// So the law `one-minor-at-a-time` for API servers also protects etcd, which cannot skip a minor version either:
    /// <https://etcd.io/docs/v3.7/upgrades/upgrade_3_7/#upgrade-requirements>
    #[test]
    fn a_minor_release_brings_at_most_the_next_minor_version_of_etcd() {
        for pair in RELEASES.release.windows(2) {
            let (old, new) = (numbers(pair[0].etcd_minor()), numbers(pair[1].etcd_minor()));
            assert!(new[0] == old[0] && (old[1]..=old[1] + 1).contains(&new[1]), "{}", pair[1].minor);
        }
    }

    /// Parses the file of a table.
    fn file(name: &str) -> toml::Table {
        let path = format!("{}/src/{name}.toml", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap().parse().unwrap()
    }

    #[test]
    fn the_tables_have_the_same_releases() {
        let versions = file("release/versions");
        let releases = versions["release"].as_array().unwrap();
        let flags = file("preflight/removed_flags");
        let gates: Vec<&str> =
            flags["gates"].as_array().unwrap().iter().map(|row| row["removed"].as_str().unwrap()).collect();
        for release in releases {
            let minor = release["minor"].as_str().unwrap();
            assert!(gates.contains(&minor), "removed_flags.toml has no feature gates of {minor}");
            assert!(release["coredns"].as_str().unwrap().starts_with("v1."), "{minor}");
            assert_eq!(numbers(release["etcd"].as_str().unwrap()).len(), 3, "{minor}");
        }
        let newest = RELEASES.release.last().unwrap();
        let known = file("etcd/releases")["newest"].as_str().map(numbers).unwrap();
        assert!(
            numbers(newest.etcd_minor()) <= known,
            "etcd/releases.toml ends before the etcd of {}",
            newest.minor
        );
        // A verb warns if the target is newer than its table, so every table must cover the releases that kup offers.
        for name in [
            "preflight/addons",
            "preflight/bad_releases",
            "preflight/machines",
            "kubeadm/emulation",
            "kubeadm/flags",
            "kubeadm/phases",
            "preflight/registries",
            "preflight/removed_apis",
            "preflight/removed_flags",
        ] {
            let minor: Minor = file(name)["newest"].as_str().unwrap().parse().unwrap();
            assert!(minor >= newest.minor, "{name}.toml ends with {minor}, before {}", newest.minor);
        }
    }

    #[test]
    fn reports_a_target_newer_than_the_table() {
        let dated =
            TableDates { known_until: Date::constant(2026, 12, 20), newest: "v1.37".parse().unwrap() };
        assert_eq!(dated.note("x", "v1.37".parse().unwrap()), None);
        let note = dated.note("x", "v1.38".parse().unwrap()).unwrap();
        assert_eq!(note, "kup's data table of x does not cover v1.38 (2026-12-20)");
    }

    #[test]
    fn a_candidate_is_named_and_is_no_stop_of_an_upgrade_until_its_release() {
        let minor = "v1.38".parse().unwrap();
        let dated = TableDates { known_until: Date::constant(2026, 12, 28), newest: minor };
        assert!(dated.note("x", minor).unwrap().contains("only pre-releases of v1.38"));

        let is_stop = |table: &MinorReleaseTable| {
            table.upgrade_releases().releases.iter().any(|one| one.minor() == minor)
        };
        let text = include_str!("versions.toml").replace("released = \"2026-12-16", "# ");
        let planned: MinorReleaseTable = toml::from_str(&text).unwrap();
        assert!(is_stop(&RELEASES) && !is_stop(&planned));
        let missing = planned.missing_minor(Date::constant(2026, 12, 17));
        assert_eq!(
            missing.unwrap(),
            "v1.38 was planned for 2026-12-16, but kup's data tables do not list it"
        );
    }
}
