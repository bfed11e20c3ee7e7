//! The kinds that the API serves, the rules for their fields, and the parser for request paths.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde::Deserialize;
use serde_json::Value;

use super::error::ApiError;
use crate::pod;
use crate::world::World;

/// All built-in kinds.
pub(super) static KINDS: LazyLock<Vec<Arc<Kind>>> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("kinds.yaml")).expect("kinds.yaml is well formed"));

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

/// A kind of object.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Kind {
    /// The API group; empty for core.
    pub(super) group: String,
    /// The API version, such as `v1`.
    pub(super) version: String,
    /// The plural used in paths. For a custom kind it includes the group, because another group can use the
    /// same plural.
    pub(super) resource: String,
    /// The value of `kind`, such as `Pod`.
    pub(super) name: String,
    pub(super) namespaced: bool,
    /// Whether the status is a separate endpoint.
    pub(super) has_status: bool,
    /// Whether `spec.selector` is immutable.
    pub(super) has_fixed_selector: bool,
    /// The first minor version that serves the kind by default.
    pub(super) since: u16,
    new_field: Option<NewField>,
}

/// A field that only newer apiservers store by default.
#[derive(Deserialize)]
struct NewField {
    /// The JSON pointer to the object with the field.
    parent: String,
    name: String,
    since: u16,
}

impl Kind {
    /// Returns the built-in kind with this plural. The plurals of the built-in kinds are unique.
    pub(super) fn built_in(resource: &str) -> &'static Kind {
        KINDS.iter().find(|kind| kind.resource == resource).expect("kinds.yaml has the kind")
    }

    /// Returns the `apiVersion`, such as `v1` or `apps/v1`.
    pub(super) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// Returns the plural used in paths.
    pub(super) fn plural(&self) -> &str {
        self.resource.split('.').next().unwrap_or(&self.resource)
    }

    /// Removes a field that only newer apiservers store by default. The real server does this without an error, but keeps
    /// the field if the old object has it.
    /// Sources: kubernetes/kubernetes, pkg/api/pod/util.go and pkg/api/persistentvolumeclaim/util.go
    pub(super) fn drop_new_field(&self, minor: u16, before: &Value, object: &mut Value) {
        if let Some(NewField { parent, name, since }) = &self.new_field
            && minor < *since
            && before.pointer(parent).is_none_or(|old| old[name].is_null())
            && let Some(Value::Object(fields)) = object.pointer_mut(parent)
        {
            fields.shift_remove(name);
        }
    }

    /// Returns whether a CustomResourceDefinition added this kind.
    pub(super) fn is_custom(&self) -> bool {
        self.resource.contains('.')
    }

    /// Returns the name used in messages, such as `pods` or `poddisruptionbudgets.policy`.
    pub(super) fn qualified(&self) -> String {
        let is_complete = self.group.is_empty() || self.is_custom();
        if is_complete { self.resource.clone() } else { format!("{}.{}", self.resource, self.group) }
    }
}

/// Returns the error for a path that an apiserver with this behavior does not serve. Only built-in API groups answer with a
/// `Status`.
pub(super) fn not_served(path: &str, minor: u16) -> ApiError {
    let mut parts = path.trim_matches('/').split('/');
    let has_group = match (parts.next(), parts.next()) {
        (Some("api"), _) => true,
        (Some("apis"), Some(group)) => KINDS.iter().any(|kind| kind.group == group && kind.since <= minor),
        _ => false,
    };
    if has_group { ApiError::no_such_path() } else { ApiError::no_such_page() }
}

/// Returns the kinds that established CustomResourceDefinitions have added, one for each served version.
pub(super) fn custom(world: &World) -> Vec<Arc<Kind>> {
    let mut kinds = Vec::new();
    for crd in world.store.list("customresourcedefinitions").filter(|crd| pod::condition(crd, "Established"))
    {
        let spec = &crd["spec"];
        for version in pod::items(&spec["versions"]).filter(|version| version["served"] == true) {
            kinds.push(Arc::new(Kind {
                group: pod::text(spec, "group").to_string(),
                version: pod::text(version, "name").to_string(),
                resource: pod::name(crd).to_string(),
                name: pod::text(&spec["names"], "kind").to_string(),
                namespaced: spec["scope"] == "Namespaced",
                ..Kind::default()
            }));
        }
    }
    kinds
}

/// The object or collection that a path below `/api` or `/apis` names.
pub(super) struct Target {
    pub(super) kind: Arc<Kind>,
    /// The namespace. Empty for cluster-wide kinds and for lists over all namespaces.
    pub(super) namespace: String,
    /// The name of the object. Empty for collections.
    pub(super) name: String,
    /// The subresource, such as `status`, `eviction` or `proxy`. Empty for the object itself.
    pub(super) sub: String,
}

impl Target {
    /// Parses a path such as `/api/v1/namespaces/shop/pods/web-1/eviction`, if it names one of these kinds.
    pub(super) fn parse(path: &str, kinds: &[Arc<Kind>]) -> Option<Target> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, version, rest) = match parts.as_slice() {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return None,
        };
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !matches!(rest, [] | ["status" | "finalize"]) => {
                (*namespace, rest)
            }
            _ => ("", rest),
        };
        let (resource, name, sub) = match rest {
            [resource] => (*resource, "", ""),
            [resource, name] => (*resource, *name, ""),
            [resource, name, sub] | [resource, name, sub @ "proxy", ..] => (*resource, *name, *sub),
            _ => return None,
        };
        // `starts_with` excludes most kinds quickly.
        let mut kinds =
            kinds.iter().filter(|kind| kind.group == group && kind.resource.starts_with(resource));
        let kind = kinds.find(|kind| kind.version == version && kind.plural() == resource)?.clone();
        Some(Target { kind, namespace: namespace.into(), name: name.into(), sub: sub.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_list_in_the_rules_for_fields_has_a_key() {
        assert!(FIELDS.list_keys.values().all(|keys| !keys.is_empty()));
    }

    #[test]
    fn paths_name_collections_objects_and_subresources() {
        let read = |path| {
            Target::parse(path, &KINDS)
                .map(|t| format!("{} {} {} {}", t.kind.resource, t.namespace, t.name, t.sub))
        };
        assert_eq!(read("/api/v1/nodes").unwrap(), "nodes   ");
        assert_eq!(read("/api/v1/namespaces/shop").unwrap(), "namespaces  shop ");
        assert_eq!(read("/api/v1/namespaces/shop/pods/a/eviction").unwrap(), "pods shop a eviction");
        assert_eq!(read("/api/v1/namespaces/shop/pods/a:80/proxy/x/y").unwrap(), "pods shop a:80 proxy");
        assert_eq!(read("/apis/apps/v1/deployments").unwrap(), "deployments   ");
        assert!(read("/apis/apps/v2/deployments").is_none());
    }
}
