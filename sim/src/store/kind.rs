//! The kinds of objects. The built-in ones are in `kinds.yaml`, each with the first version that serves it.

use std::sync::{Arc, LazyLock};

use serde::Deserialize;
use serde_json::Value;

/// All built-in kinds.
pub(crate) static KINDS: LazyLock<Vec<Arc<ObjectKind>>> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("kinds.yaml")).expect("kinds.yaml is well formed"));

/// A kind of object.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ObjectKind {
    /// The API group; empty for core.
    pub(crate) group: String,
    /// The API version, such as `v1`.
    pub(crate) version: String,
    /// The plural used in paths. For a custom kind it includes the group, because another group can use the
    /// same plural.
    pub(crate) resource: String,
    /// The value of `kind`, such as `Pod`.
    pub(crate) name: String,
    pub(crate) namespaced: bool,
    /// Whether the status is a separate endpoint.
    pub(crate) has_status: bool,
    /// Whether `spec.selector` is immutable.
    pub(crate) has_fixed_selector: bool,
    /// The first minor version that serves the kind by default.
    pub(crate) since: u16,
    pub(crate) new_field: Option<NewField>,
}

/// A field that only newer apiservers store by default.
#[derive(Deserialize)]
pub(crate) struct NewField {
    /// The JSON pointer to the object with the field.
    parent: String,
    name: String,
    since: u16,
}

impl ObjectKind {
    /// Returns the built-in kind with this plural. The plurals of the built-in kinds are unique.
    pub(crate) fn built_in(resource: &str) -> &'static ObjectKind {
        KINDS.iter().find(|kind| kind.resource == resource).expect("kinds.yaml has the kind")
    }

    /// Returns the `apiVersion`, such as `v1` or `apps/v1`.
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Returns the plural used in paths.
    pub(crate) fn plural(&self) -> &str {
        self.resource.split('.').next().unwrap_or(&self.resource)
    }

    /// Removes a field that only newer apiservers store by default. The real server does this without an error, but keeps
    /// the field if the old object has it.
    /// Sources: kubernetes/kubernetes, pkg/api/pod/util.go and pkg/api/persistentvolumeclaim/util.go
    pub(crate) fn drop_new_field(&self, minor: u16, before: &Value, object: &mut Value) {
        if let Some(NewField { parent, name, since }) = &self.new_field
            && minor < *since
            && before.pointer(parent).is_none_or(|old| old[name].is_null())
            && let Some(Value::Object(fields)) = object.pointer_mut(parent)
        {
            fields.shift_remove(name);
        }
    }

    /// Returns whether a CustomResourceDefinition added this kind.
    pub(crate) fn is_custom(&self) -> bool {
        self.resource.contains('.')
    }

    /// Returns the name used in messages, such as `pods` or `poddisruptionbudgets.policy`.
    pub(crate) fn qualified(&self) -> String {
        let is_complete = self.group.is_empty() || self.is_custom();
        if is_complete { self.resource.clone() } else { format!("{}.{}", self.resource, self.group) }
    }
}
