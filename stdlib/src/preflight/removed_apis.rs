//! The table of API versions that Kubernetes has removed, with the date of its last update.

use dsl::value::Minor;
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};
use crate::release::TableDates;

/// The table of removed APIs.
#[derive(Deserialize)]
pub(crate) struct RemovedApiTable {
    /// How current the table is.
    #[serde(flatten)]
    pub(crate) dated: TableDates,
    /// The API versions, sorted by the release that removed them.
    pub(crate) api: Vec<Removed>,
}

/// Kinds that are no longer served in an API version.
#[derive(Debug, Deserialize)]
pub(crate) struct Removed {
    /// The first minor release without them.
    pub(crate) removed: Minor,
    /// The API group and version: `policy/v1beta1`
    pub(crate) version: String,
    pub(crate) kinds: Vec<RemovedKind>,
    /// The API version to use instead, if there is one.
    pub(crate) instead: Option<String>,
}

/// A kind of object.
#[derive(Debug, Deserialize)]
pub(crate) struct RemovedKind {
    /// The plural name in API paths.
    pub(crate) resource: String,
    /// The name in the field `kind`.
    pub(crate) kind: String,
}

/// The table of removed APIs.
pub(crate) static TABLE: DatedTable<RemovedApiTable> = table!("removed_apis.toml");

/// Returns the table entry of a version and a kind if the target no longer serves them.
pub(crate) fn find(version: &str, kind: &str, to: Minor) -> Option<&'static Removed> {
    let mut gone = TABLE.api.iter().filter(|api| api.removed <= to && api.version == version);
    gone.find(|api| api.kinds.iter().any(|known| known.kind == kind))
}

impl Removed {
    /// Returns the release that removed the API, and its replacement.
    pub(crate) fn advice(&self) -> String {
        match &self.instead {
            Some(instead) => format!("removed in {}; use {instead}", self.removed),
            None => format!("removed in {} with no replacement", self.removed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_has_no_duplicates() {
        assert!(TABLE.api.is_sorted_by_key(|api| api.removed));
        let mut all: Vec<(&str, &str)> = Vec::new();
        for api in &TABLE.api {
            assert!(api.removed <= TABLE.dated.newest, "{}", api.version);
            all.extend(api.kinds.iter().map(|kind| (api.version.as_str(), kind.kind.as_str())));
        }
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count);
    }

    /// Clusters that have tried new features have objects of these.
    #[test]
    fn alpha_versions_are_removed_too() {
        for (version, kind, removed) in [
            ("resource.k8s.io/v1alpha2", "ResourceClaim", "v1.31"),
            ("resource.k8s.io/v1alpha3", "PodSchedulingContext", "v1.32"),
            ("coordination.k8s.io/v1alpha1", "LeaseCandidate", "v1.32"),
            ("storagemigration.k8s.io/v1alpha1", "StorageVersionMigration", "v1.35"),
            ("certificates.k8s.io/v1alpha1", "PodCertificateRequest", "v1.35"),
            ("scheduling.k8s.io/v1alpha1", "Workload", "v1.36"),
            ("scheduling.k8s.io/v1alpha2", "Workload", "v1.37"),
            ("admissionregistration.k8s.io/v1alpha1", "MutatingAdmissionPolicyBinding", "v1.38"),
        ] {
            let removed: Minor = removed.parse().unwrap();
            let before = Minor { minor: removed.minor - 1, ..removed };
            assert!(find(version, kind, removed).is_some(), "{version} {kind}");
            assert!(find(version, kind, before).is_none(), "{version} {kind}");
        }
    }

    #[test]
    fn finds_a_kind_from_the_release_that_removed_it() {
        let gone = |to: &str| find("policy/v1beta1", "PodDisruptionBudget", to.parse().unwrap()).is_some();
        assert!(!gone("v1.24") && gone("v1.25") && gone("v1.34"));
        assert!(find("policy/v1", "PodDisruptionBudget", "v1.34".parse().unwrap()).is_none());
        let policy = find("policy/v1beta1", "PodSecurityPolicy", "v1.25".parse().unwrap()).unwrap();
        assert_eq!(policy.advice(), "removed in v1.25 with no replacement");
    }
}
