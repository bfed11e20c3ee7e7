//! The objects of a resource in one namespace. There can be 150,000 pods in it. A search for a name among so many sorted ones reads
//! much more memory than a search by hash, so only lists need the order.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use rustc_hash::FxHashMap;

use super::version::ObjectVersion;

/// The stored versions by the names of their objects.
#[derive(Clone, Default)]
pub(super) struct VersionsByName {
    versions: FxHashMap<Arc<str>, ObjectVersion>,
    sorted: BTreeSet<Arc<str>>,
}

impl VersionsByName {
    /// Returns the number of objects.
    pub(super) fn len(&self) -> usize {
        self.versions.len()
    }

    /// Returns an object.
    pub(super) fn get(&self, name: &str) -> Option<&ObjectVersion> {
        self.versions.get(name)
    }

    /// Returns an object to replace it.
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut ObjectVersion> {
        self.versions.get_mut(name)
    }

    /// Returns the objects after a name, sorted.
    pub(super) fn after(&self, name: &str) -> impl Iterator<Item = (&str, &ObjectVersion)> {
        let rest: (Bound<&str>, Bound<&str>) = (Bound::Excluded(name), Bound::Unbounded);
        let names = self.sorted.range::<str, _>(rest);
        names.filter_map(move |name| Some((&**name, self.versions.get(name)?)))
    }

    /// Returns all objects in any order.
    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut ObjectVersion> {
        self.versions.values_mut()
    }

    /// Stores an object.
    pub(super) fn insert(&mut self, name: &str, version: ObjectVersion) {
        let name: Arc<str> = name.into();
        self.sorted.insert(name.clone());
        self.versions.insert(name, version);
    }

    /// Removes an object and returns it.
    pub(super) fn remove(&mut self, name: &str) -> Option<ObjectVersion> {
        self.sorted.remove(name);
        self.versions.remove(name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_are_found_by_name_and_listed_in_order() {
        let mut named = VersionsByName::default();
        for (number, name) in ["b", "a", "c", "b"].into_iter().enumerate() {
            named.insert(name, ObjectVersion::new(json!(number)));
        }
        let after = |named: &VersionsByName, name: &str| {
            named.after(name).map(|(name, version)| format!("{name}{}", version.tree())).collect::<String>()
        };
        assert_eq!((named.len(), after(&named, "")), (3, "a1b3c2".to_string()));
        assert_eq!(after(&named, "aa"), "b3c2");
        assert!(named.remove("b").is_some() && named.remove("b").is_none() && named.get("b").is_none());
        assert_eq!((named.len(), after(&named, "")), (2, "a1c2".to_string()));
    }
}
