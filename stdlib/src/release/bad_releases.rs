//! The table of releases with known serious bugs.

use dsl::value::Version;
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};
use crate::release::{FactWeight, TableDates};

#[derive(Deserialize)]
pub(crate) struct BadReleaseTable {
    #[serde(flatten)]
    pub(crate) dated: TableDates,
    release: Vec<BadRelease>,
}

/// A range of releases with the same bug.
#[derive(Deserialize)]
pub(crate) struct BadRelease {
    from: Version,
    pub(crate) fixed: Version,
    pub(crate) weight: FactWeight,
    pub(crate) what: String,
    pub(crate) source: String,
}

pub(crate) static TABLE: DatedTable<BadReleaseTable> = table!("bad_releases.toml" in "../preflight");

/// Returns the bug for which this check refuses a release.
pub(crate) fn why_refused(version: &Version) -> Option<&'static str> {
    bugs_of(version).find(|bad| bad.weight == FactWeight::Refuse).map(|bad| bad.what.as_str())
}

pub(crate) fn bugs_of(version: &Version) -> impl Iterator<Item = &'static BadRelease> {
    let release = version.release();
    TABLE.release.iter().filter(move |bad| bad.from <= release && release < bad.fixed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_has_a_source_and_a_fixed_release() {
        for bad in &TABLE.release {
            assert!(bad.from < bad.fixed && !bad.source.is_empty(), "{}", bad.what);
        }
    }
}
