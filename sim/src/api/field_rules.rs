//! The rules of the API for the fields that all kinds share, from `fields.yaml`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

/// The rules for fields.
pub(super) static FIELDS: LazyLock<FieldRules> = LazyLock::new(|| {
    serde_saphyr::from_str(include_str!("fields.yaml")).expect("fields.yaml is well formed")
});

/// The rules for fields that all kinds share.
#[derive(Deserialize)]
pub(super) struct FieldRules {
    /// The fields that a selector can compare.
    pub(super) selectable: Vec<String>,
    /// The fields of `metadata` that an update cannot change.
    pub(super) fixed_metadata: Vec<String>,
    /// The parts of an object that no manager owns. The status belongs to another endpoint.
    pub(super) unowned: Vec<String>,
    /// The fields of `metadata` that no manager owns, because they identify the object or the server sets them.
    pub(super) unowned_metadata: Vec<String>,
    /// The keys that identify an item, by the name of its list (`x-kubernetes-list-map-keys`).
    pub(super) list_keys: BTreeMap<String, Vec<String>>,
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn each_list_in_the_rules_for_fields_has_a_key() {
        assert!(FIELDS.list_keys.values().all(|keys| !keys.is_empty()));
    }
}
