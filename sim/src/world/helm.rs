//! The releases that helm has installed, with their revisions.

use std::collections::BTreeMap;

use serde_json::Value;

/// The namespace and the name of a release.
pub(crate) type ReleaseKey = (String, String);

/// The releases. Each has all its revisions, the first one first.
pub(crate) type HelmReleases = BTreeMap<ReleaseKey, Vec<HelmRevision>>;

/// One revision of a release.
#[derive(Clone, Debug)]
pub(crate) struct HelmRevision {
    pub(crate) status: &'static str,
    pub(crate) updated: String,
    /// The name of the chart, without the version.
    pub(crate) chart: String,
    pub(crate) version: String,
    pub(crate) values: Value,
    pub(crate) description: String,
}
