//! A version of a stored object: its JSON tree, its text, or both. A tree needs about ten times the memory of its text, so most
//! pods of a large cluster are at rest: they have only the text.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::sync::{Arc, OnceLock};

use serde_json::Value;

use super::text::ObjectText;
use crate::object;

/// A version of an object. At least one of its parts is there. Copies share the text, so it is written only once.
#[derive(Clone, Debug)]
pub(crate) struct ObjectVersion {
    tree: OnceCell<Arc<Value>>,
    text: Arc<OnceLock<ObjectText>>,
}

impl ObjectVersion {
    /// Creates a version from a tree.
    pub(crate) fn new(object: impl Into<Arc<Value>>) -> ObjectVersion {
        ObjectVersion { tree: OnceCell::from(object.into()), text: Arc::default() }
    }

    /// Returns whether this is the same version, and not only an equal one.
    pub(super) fn is(&self, other: &ObjectVersion) -> bool {
        Arc::ptr_eq(&self.text, &other.text)
    }

    /// Returns whether the tree is missing.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.tree.get().is_none()
    }

    /// Returns the object. Keeps its tree if it was missing.
    pub(super) fn tree(&self) -> &Arc<Value> {
        self.tree.get_or_init(|| self.parse())
    }

    /// Returns the object. Does not keep its tree if it was missing.
    pub(crate) fn read(&self) -> Arc<Value> {
        self.tree.get().cloned().unwrap_or_else(|| self.parse())
    }

    /// Returns the labels of the object.
    pub(crate) fn labels(&self) -> Cow<'_, Value> {
        match self.tree.get() {
            Some(tree) => Cow::Borrowed(object::labels(tree)),
            None => Cow::Owned(self.text.get().map(ObjectText::labels).unwrap_or_default()),
        }
    }

    fn parse(&self) -> Arc<Value> {
        Arc::new(self.text.get().map(ObjectText::parse).unwrap_or_default())
    }

    /// Takes the tree out. The version must be replaced afterwards.
    pub(super) fn take(&mut self) -> Arc<Value> {
        self.tree.take().unwrap_or_else(|| self.parse())
    }

    /// Returns a copy that has this tree of the object.
    pub(super) fn with_tree(&self, object: Arc<Value>) -> ObjectVersion {
        ObjectVersion { tree: OnceCell::from(object), text: self.text.clone() }
    }

    /// Returns a copy that has the tree.
    pub(super) fn awake(&self) -> ObjectVersion {
        self.with_tree(self.read())
    }

    /// Returns the text.
    pub(crate) fn text(&self, resource: &str) -> &ObjectText {
        self.text.get_or_init(|| ObjectText::new(resource, &self.read()))
    }

    /// Removes the tree. The text stays.
    pub(super) fn rest(&mut self, resource: &str) {
        self.text(resource);
        self.tree = OnceCell::new();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_version_at_rest_is_the_same_object() {
        let object = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "labels": {"app": "\"ä\"\n"}},
            "spec": {"priority": -5, "overhead": null, "containers": [{}, {"tty": true, "weight": 0.25}]},
        });
        let awake = ObjectVersion::new(object.clone());
        let mut resting = awake.clone();
        resting.rest("pods");
        assert!(resting.is_at_rest() && !awake.is_at_rest() && resting.is(&awake));
        assert!(!resting.is(&ObjectVersion::new(object.clone())));
        assert_eq!([&*resting.labels(), &*awake.labels()], [&object["metadata"]["labels"]; 2]);
        assert_eq!((&*resting.read(), resting.is_at_rest()), (&object, true));
        assert_eq!((&**resting.tree(), resting.is_at_rest()), (&object, false));
        assert_eq!(resting.tree().to_string(), object.to_string(), "the fields have the same order");
    }
}
