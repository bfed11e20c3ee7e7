//! Chooses the latest usable patch of a minor: the newest one in the nodes' repositories, or else in `patches.toml`, that is not
//! known as bad and not too young.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dsl::value::{Minor, Version};
use jiff::civil::Date;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::RELEASES;
use crate::dated_table::{DatedTable, table};
use crate::release::bad_releases::why_refused;

/// How old a patch must be, unless the user sets another age. Most regressions are reported in the first days.
pub const DEFAULT_AGE: Duration = Duration::from_secs(7 * DAY);

const DAY: u64 = 24 * 3600;

/// Patches appear every month, so an older table probably lacks one.
const MAX_TABLE_AGE: Duration = Duration::from_secs(35 * DAY);

pub(crate) static TABLE: DatedTable<PatchReleases> = table!("patches.toml");

/// The releases from which kup chooses.
#[derive(Clone, Debug, Deserialize)]
pub struct PatchReleases {
    /// The day on which the table was last compared with its sources.
    pub known_until: Date,
    /// The day of each release.
    #[serde(rename = "patch", deserialize_with = "rows")]
    pub released: BTreeMap<Version, Date>,
    /// Releases that the user has marked as bad, in addition to those that kup knows.
    #[serde(skip)]
    pub bad: Vec<Version>,
}

/// The latest usable patch of a minor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PatchChoice {
    /// The patch.
    pub version: Version,
    /// Why kup has chosen it, and not a newer one. It is the end of a sentence that begins with "the version is".
    pub reason: String,
    /// Why newer fixes may be missing: the table is old, or the minor has no support any more.
    pub warning: Option<String>,
}

impl PatchReleases {
    /// Returns the releases that kup knows.
    pub fn known() -> PatchReleases {
        PatchReleases::clone(&TABLE)
    }

    /// Returns the newest patch of a minor that is not known as bad, and has at least this age. Fails with the reason if
    /// there is none.
    pub fn latest_patch(&self, minor: Minor, age: Duration, today: Date) -> Result<PatchChoice, String> {
        let choice = self.choose(minor, self.of(minor).map(|(version, _)| version), age, today, "")?;
        Ok(PatchChoice {
            warning: self.end_of_life(minor).or_else(|| self.may_lack_patch(minor, today)),
            ..choice
        })
    }

    /// Does the same for the patches that the nodes can install. One that is newer than the table has no known age or bugs, and
    /// is usable.
    pub fn latest_offered(
        &self,
        minor: Minor,
        offered: &BTreeSet<Version>,
        age: Duration,
        today: Date,
    ) -> Result<PatchChoice, String> {
        let newest_known = self.of(minor).next_back().map(|(version, _)| version);
        let among = if newest_known == offered.last() { "" } else { " that the nodes can install" };
        // A table that reaches into the future is complete. Users pin their patches with such a table.
        let is_usable = |version: &&Version| self.known_until <= today || self.released.contains_key(version);
        let mut choice = self.choose(minor, offered.iter().filter(is_usable), age, today, among)?;
        if Some(&choice.version) > newest_known {
            let until = self.known_until;
            choice.reason +=
                &format!("; it is newer than kup's patch table ({until}), so kup knows nothing about it");
        }
        Ok(PatchChoice { warning: self.end_of_life(minor), ..choice })
    }

    /// Returns the last good one of some patches. `among` describes them.
    fn choose<'v>(
        &self,
        minor: Minor,
        patches: impl DoubleEndedIterator<Item = &'v Version>,
        age: Duration,
        today: Date,
        among: &str,
    ) -> Result<PatchChoice, String> {
        let mut excluded = Vec::new();
        for version in patches.rev() {
            let released = self.released.get(version);
            let young = released.filter(|day| time_between(**day, today).is_none_or(|time| time < age));
            if let Some(why) = self.why_bad(version) {
                excluded.push(format!("{version} {why}"));
            } else if let Some(day) = young {
                let days = age.as_secs().div_ceil(DAY);
                excluded.push(format!("{version} ({day}) is less than {days}d old"));
            } else {
                let date = released.map(|day| format!(", released on {day}")).unwrap_or_default();
                excluded.insert(0, format!("the latest usable {minor} patch{among}{date}"));
                return Ok(PatchChoice {
                    version: version.clone(),
                    reason: excluded.join("; "),
                    warning: None,
                });
            }
        }
        Err(match excluded.is_empty() {
            true => format!("kup's patch table ({}) lists no {minor} release", self.known_until),
            false => format!("{minor} has no usable patch: {}", excluded.join("; ")),
        })
    }

    /// Returns why a release must not be installed, as the end of a sentence. Bugs that affect only some clusters do not
    /// count, because all patches of a minor can have one. `check bad releases` warns of them.
    pub fn why_bad(&self, version: &Version) -> Option<String> {
        let is_marked = self.bad.contains(version) || self.bad.contains(&version.release());
        let marked = is_marked.then(|| "is marked as bad".to_string());
        marked.or_else(|| why_refused(version).map(|what| format!("has a known issue ({what})")))
    }

    /// Returns the releases of a minor, the oldest first.
    fn of(&self, minor: Minor) -> impl DoubleEndedIterator<Item = (&Version, &Date)> {
        self.released.iter().filter(move |(version, _)| version.minor() == minor && !version.is_prerelease())
    }

    fn end_of_life(&self, minor: Minor) -> Option<String> {
        let eol = RELEASES.of(minor)?.eol.filter(|eol| *eol < self.known_until)?;
        Some(format!("{minor} reached end of life on {eol} and receives no more patches"))
    }

    fn may_lack_patch(&self, minor: Minor, today: Date) -> Option<String> {
        let until = self.known_until;
        self.is_old(today)
            .then(|| format!("kup's patch table is from {until}, so {minor} may have a newer patch"))
    }

    /// Returns why there are probably patches that this table does not have.
    pub(super) fn missing_patches(&self, today: Date) -> Option<String> {
        self.is_old(today).then(|| {
            format!(
                "kup's patch table is from {}, and new patches are released every month",
                self.known_until
            )
        })
    }

    fn is_old(&self, today: Date) -> bool {
        time_between(self.known_until, today).is_some_and(|time| time > MAX_TABLE_AGE)
    }
}

fn rows<'d, D: Deserializer<'d>>(source: D) -> Result<BTreeMap<Version, Date>, D::Error> {
    #[derive(Deserialize)]
    struct Row {
        version: Version,
        released: Date,
    }
    let mut days = BTreeMap::new();
    for row in Vec::<Row>::deserialize(source)? {
        if days.insert(row.version.clone(), row.released).is_some() {
            return Err(D::Error::custom(format!("duplicate patch `{}`", row.version)));
        }
    }
    Ok(days)
}

/// Returns the time between two days, or `None` if the first one is later.
fn time_between(first: Date, last: Date) -> Option<Duration> {
    Duration::try_from(last.duration_since(first)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choose(patches: &PatchReleases, minor: &str, today: &str) -> Result<PatchChoice, String> {
        patches.latest_patch(minor.parse().unwrap(), DEFAULT_AGE, today.parse().unwrap())
    }

    #[test]
    fn a_patch_is_chosen_from_the_day_on_which_it_is_old_enough() {
        let young = choose(&TABLE, "v1.36", "2026-12-14").unwrap();
        assert_eq!(young.version.to_string(), "v1.36.7");
        let reason =
            "the latest usable v1.36 patch, released on 2026-11-25; v1.36.8 (2026-12-08) is less than 7d old";
        assert_eq!((young.reason.as_str(), young.warning), (reason, None));
        assert_eq!(choose(&TABLE, "v1.36", "2026-12-15").unwrap().version.to_string(), "v1.36.8");
    }

    #[test]
    fn a_bad_release_is_excluded() {
        let mut patches = PatchReleases { bad: vec!["v1.36.8".parse().unwrap()], ..PatchReleases::known() };
        let choice = choose(&patches, "v1.36", "2026-12-20").unwrap();
        assert_eq!(choice.version.to_string(), "v1.36.7");
        assert!(choice.reason.ends_with("; v1.36.8 is marked as bad"), "{}", choice.reason);
        patches.released = [("v1.30.0".parse().unwrap(), Date::constant(2024, 4, 17))].into();
        let error = choose(&patches, "v1.30", "2026-12-20").unwrap_err();
        assert!(
            error.starts_with("v1.30 has no usable patch: v1.30.0 has a known issue (`kubeadm"),
            "{error}"
        );
    }

    #[test]
    fn missing_knowledge_is_named() {
        let warning = |minor, today| choose(&TABLE, minor, today).unwrap().warning.unwrap();
        assert!(warning("v1.37", "2099-01-01").ends_with("so v1.37 may have a newer patch"));
        assert_eq!(
            warning("v1.33", "2026-12-20"),
            "v1.33 reached end of life on 2026-06-28 and receives no more patches"
        );
        assert!(choose(&TABLE, "v1.99", "2026-12-20").unwrap_err().ends_with("lists no v1.99 release"));
    }

    #[test]
    fn the_table_ends_with_the_same_patches_as_the_table_of_minors() {
        let minors: BTreeSet<Minor> = TABLE.released.keys().map(Version::minor).collect();
        let newest = |minor| TABLE.latest_patch(minor, Duration::ZERO, TABLE.known_until).ok();
        let newest: Vec<Version> =
            minors.into_iter().filter_map(newest).map(|choice| choice.version).collect();
        assert_eq!(newest, RELEASES.upgrade_releases().releases);
        for minor in newest.iter().map(Version::minor) {
            assert!(TABLE.of(minor).map(|(_, day)| day).is_sorted(), "{minor}");
        }
    }

    #[test]
    fn the_nodes_decide_today_and_in_a_year() {
        let choose = |offered: &str, today: &str| {
            let offered: BTreeSet<Version> = offered.split(' ').map(|text| text.parse().unwrap()).collect();
            let minor = offered.first().unwrap().minor();
            PatchReleases::known()
                .latest_offered(minor, &offered, DEFAULT_AGE, today.parse().unwrap())
                .unwrap()
        };
        for (offered, today, version, is_unknown) in [
            ("v1.34.2 v1.34.3", "2027-01-03", "v1.34.3", false),
            ("v1.33.3 v1.33.4", "2027-01-03", "v1.33.4", false),
            ("v1.36.7 v1.36.8", "2026-12-09", "v1.36.7", false),
            ("v1.37.4", "2028-01-03", "v1.37.4", false),
            // On this day, the table reaches into the future.
            ("v1.34.3 v1.34.99", "2026-12-09", "v1.34.3", false),
            ("v1.37.4 v1.37.99", "2028-01-03", "v1.37.99", true),
            ("v1.99.0 v1.99.1", "2028-01-03", "v1.99.1", true),
        ] {
            let choice = choose(offered, today);
            assert_eq!(choice.version.to_string(), version);
            assert_eq!(choice.reason.contains("kup knows nothing about it"), is_unknown, "{choice:?}");
            assert!(!choice.warning.unwrap_or_default().contains("may have a newer patch"));
        }
    }
}
