//! The owners of an object's fields (`metadata.managedFields`), and which of the fields `apply manifest` takes over before it applies a
//! file. Server-side apply removes a field that the file no longer has only if the same manager applied it before. Fields that `kubectl`
//! wrote from a file belong to other managers, so kup first becomes their successor, as `kubectl apply --server-side` does.
//!
//! ```text
//! kubectl-client-side-apply  Update  image, hostNetwork  |      kup  Apply  image, hostNetwork
//! kubectl-scale              Update  replicas            | ->   kubectl-scale  Update  replicas
//! ```
//! client-go: util/csaupgrade; <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use kube::api::DynamicObject;
use serde_json::{Map, Value as Json, json};

use crate::addons::manifest::ManifestObject;
use crate::api::LAST_APPLIED;
use crate::document::merge;

/// The field manager of the fields that kup applies.
pub(crate) const MANAGER: &str = "kup";

/// The field manager of an undo. It is not `kup`, so that the next `apply manifest` recognizes these fields and takes them over.
pub(crate) const UNDO: &str = "kup-undo";

/// The maximum size of all annotations of an object (apimachinery: pkg/api/validation/objectmeta.go).
const ANNOTATIONS_SIZE: usize = 256 * 1024;

/// Managers that write objects from files, each with its operation: `kubectl apply`, `create` and `replace`, `kubectl apply
/// --server-side`, and the undo of kup.
const FROM_FILES: [(&str, &str); 6] = [
    ("Update", "kubectl-client-side-apply"),
    ("Update", "kubectl-create"),
    ("Update", "kubectl-replace"),
    ("Update", UNDO),
    ("Apply", "kubectl"),
    ("Apply", "kubectl-last-applied"),
];

/// Argo CD applies manifests repeatedly, in the same way as `kubectl`. kup only takes over its fields with `conflicts=take`.
const CONTROLLER: &str = "argocd";

/// The field managers of an object after kup has taken over the fields that others wrote from files.
pub(crate) struct FieldTakeover {
    /// All field managers, including kup with the fields that it takes over.
    pub(crate) managers: Vec<ManagedFieldsEntry>,
    /// The field managers that lose their fields.
    taken: Vec<ManagedFieldsEntry>,
}

/// Returns the field managers of an object after kup has taken over fields, or `None` if there is
/// nothing to take over. With `force`, kup also takes over the fields of a controller.
pub(crate) fn takeover(managers: &[ManagedFieldsEntry], force: bool) -> Option<FieldTakeover> {
    let applied: Vec<&str> = managers
        .iter()
        .filter(|entry| operation(entry) == "Update" && is_whole(entry) && owns_annotation(entry))
        .map(name)
        .filter(|name| force || !name.starts_with(CONTROLLER))
        .collect();
    let is_taken = |entry: &ManagedFieldsEntry| {
        is_whole(entry)
            && (FROM_FILES.contains(&(operation(entry), name(entry)))
                || (operation(entry) == "Update" && applied.contains(&name(entry))))
    };
    let (taken, mut rest): (Vec<_>, Vec<_>) = managers.iter().cloned().partition(is_taken);
    let own = rest.iter().position(is_own).map(|at| rest.remove(at));
    // Use the API version of the newest file, because field sets of different versions cannot be compared.
    let newest = taken.iter().max_by_key(|entry| (owns_annotation(entry), entry.time.clone()))?;
    let ManagedFieldsEntry { api_version, time, .. } = own.as_ref().unwrap_or(newest).clone();
    let mut fields = json!({});
    for entry in own.iter().chain(&taken).filter(|entry| entry.api_version == api_version) {
        merge(&mut fields, owned(entry));
    }
    rest.push(ManagedFieldsEntry {
        api_version,
        fields_type: Some("FieldsV1".to_string()),
        fields_v1: Some(FieldsV1(fields)),
        manager: Some(MANAGER.to_string()),
        operation: Some("Apply".to_string()),
        subresource: None,
        time,
    });
    Some(FieldTakeover { managers: rest, taken })
}

impl FieldTakeover {
    /// Removes the fields from an object that an apply will remove after the takeover. These are the fields that kup took over, that
    /// are no longer in the file, and that no other manager owns. `after` has the managers that the dry run of the apply returned.
    pub(crate) fn drop_fields(&self, object: &mut Json, after: &[ManagedFieldsEntry]) {
        let is_taken = |entry| self.taken.iter().any(|taken| is_same(taken, entry));
        let kept: Vec<&Json> =
            after.iter().filter(|entry| is_own(entry) || !is_taken(*entry)).map(owned).collect();
        for last in self.managers.iter().filter(|entry| is_own(entry)) {
            prune(object, owned(last), &kept);
        }
    }

    /// Returns whether a forced apply would take fields from a manager that is not taken over.
    pub(crate) fn takes_from_others(&self, after: &[ManagedFieldsEntry]) -> bool {
        let mut others = self.managers.iter().filter(|entry| !is_own(entry));
        others.any(|entry| after.iter().find(|other| is_same(other, entry)).map(owned) != Some(owned(entry)))
    }

    /// Returns whether the takeover resolves a conflict with this manager.
    pub(crate) fn resolves(&self, manager: &str) -> bool {
        self.taken.iter().any(|entry| name(entry) == manager)
            && !self.managers.iter().any(|entry| name(entry) == manager)
    }
}

/// Removes the fields in `last` from a value, except those in one of `kept`. The rules are those of
/// structured-merge-diff (merge/update.go, `prune`).
fn prune(value: &mut Json, last: &Json, kept: &[&Json]) {
    for (part, inner) in last.as_object().into_iter().flatten() {
        let below: Vec<&Json> = kept.iter().filter_map(|fields| fields.get(part)).collect();
        match (part.split_once(':'), &mut *value) {
            (Some(("f", field)), Json::Object(map)) => match map.get_mut(field) {
                Some(_) if below.is_empty() => drop(map.shift_remove(field)),
                Some(child) => prune(child, inner, &below),
                None => {}
            },
            (Some(("k", keys)), Json::Array(items)) => {
                let Some(at) = items.iter().position(|item| has_keys(item, keys)) else { continue };
                let is_item = |fields: &Json| fields.get(".").is_some();
                if is_item(inner) && !below.iter().any(|fields| is_item(fields)) {
                    items.remove(at);
                } else {
                    prune(&mut items[at], inner, &below);
                }
            }
            (Some(("v", item)), Json::Array(items)) if below.is_empty() => {
                let item: Json = serde_json::from_str(item).unwrap_or_default();
                items.retain(|old| *old != item);
            }
            _ => {}
        }
    }
}

/// Returns whether a list item has these keys, such as `{"containerPort":80,"protocol":"TCP"}`.
fn has_keys(item: &Json, keys: &str) -> bool {
    let keys: Map<String, Json> = serde_json::from_str(keys).unwrap_or_default();
    keys.iter().all(|(key, value)| item.get(key) == Some(value))
}

/// Returns the object to send. If `kubectl apply` has applied the object before, this updates its
/// annotation, so that a later `kubectl apply` knows which fields it may remove.
pub(crate) fn annotated(object: &ManifestObject, live: Option<&DynamicObject>) -> Json {
    let mut json = object.json.clone();
    let Some(annotations) = live.and_then(|live| live.metadata.annotations.as_ref()) else { return json };
    if !annotations.contains_key(LAST_APPLIED) || !json["metadata"].is_object() {
        return json;
    }
    if !json["metadata"]["annotations"].is_object() {
        json["metadata"]["annotations"] = json!({});
    }
    if !object.name.namespace.is_empty() {
        json["metadata"]["namespace"] = json!(object.name.namespace);
    }
    if let Some(annotations) = json["metadata"]["annotations"].as_object_mut() {
        annotations.shift_remove(LAST_APPLIED);
    }
    let mut sorted = json.clone();
    sorted.sort_all_objects();
    let text = format!("{sorted}\n");
    let others = annotations.iter().filter(|(key, _)| *key != LAST_APPLIED);
    let others: usize = others.map(|(key, value)| key.len() + value.len()).sum();
    if others + LAST_APPLIED.len() + text.len() <= ANNOTATIONS_SIZE {
        json["metadata"]["annotations"][LAST_APPLIED] = json!(text);
    }
    json
}

/// Returns the field managers of an object.
pub(crate) fn managers(object: &DynamicObject) -> &[ManagedFieldsEntry] {
    object.metadata.managed_fields.as_deref().unwrap_or_default()
}

/// Returns whether an entry belongs to kup's applies.
pub(crate) fn is_own(entry: &ManagedFieldsEntry) -> bool {
    name(entry) == MANAGER && operation(entry) == "Apply" && is_whole(entry)
}

fn is_same(one: &ManagedFieldsEntry, other: &ManagedFieldsEntry) -> bool {
    (name(one), operation(one), &one.subresource, &one.api_version)
        == (name(other), operation(other), &other.subresource, &other.api_version)
}

fn name(entry: &ManagedFieldsEntry) -> &str {
    entry.manager.as_deref().unwrap_or_default()
}

fn operation(entry: &ManagedFieldsEntry) -> &str {
    entry.operation.as_deref().unwrap_or_default()
}

/// Returns whether an entry is about the object itself, and not about a subresource such as its status.
fn is_whole(entry: &ManagedFieldsEntry) -> bool {
    entry.subresource.as_deref().unwrap_or_default().is_empty()
}

fn owned(entry: &ManagedFieldsEntry) -> &Json {
    entry.fields_v1.as_ref().map_or(&Json::Null, |fields| &fields.0)
}

fn owns_annotation(entry: &ManagedFieldsEntry) -> bool {
    owned(entry)["f:metadata"]["f:annotations"].get(format!("f:{LAST_APPLIED}")).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(operation: &str, manager: &str, version: &str, fields: Json) -> ManagedFieldsEntry {
        let entry = json!({ "manager": manager, "operation": operation, "apiVersion": version,
            "fieldsType": "FieldsV1", "fieldsV1": fields });
        serde_json::from_value(entry).unwrap()
    }

    fn names(takeover: &FieldTakeover) -> Vec<(&str, &str)> {
        takeover.managers.iter().map(|entry| (operation(entry), name(entry))).collect()
    }

    fn annotation() -> Json {
        json!({ "f:metadata": { "f:annotations": { format!("f:{LAST_APPLIED}"): {} } } })
    }

    #[test]
    fn takes_over_fields_that_kubectl_wrote_from_a_file() {
        let managers = [
            entry("Update", "kubectl-client-side-apply", "apps/v1", json!({ "f:spec": { "f:a": {} } })),
            entry("Update", "OpenAPI-Generator", "apps/v1", annotation()),
            entry("Update", "kubectl-scale", "apps/v1", json!({ "f:spec": { "f:replicas": {} } })),
            entry("Apply", "kup", "apps/v1", json!({ "f:spec": { "f:b": {} } })),
        ];
        let after = takeover(&managers, false).unwrap();
        assert_eq!(names(&after), [("Update", "kubectl-scale"), ("Apply", "kup")]);
        let mut all = annotation();
        all["f:spec"] = json!({ "f:a": {}, "f:b": {} });
        assert_eq!(*owned(&after.managers[1]), all);
        assert!(takeover(&after.managers, false).is_none(), "nothing is left to take over");
        assert!(after.resolves("OpenAPI-Generator") && !after.resolves("kubectl-scale"));
    }

    #[test]
    fn takes_over_fields_of_a_controller_only_by_force() {
        let managers = [entry("Update", "argocd-controller", "v1", annotation())];
        assert!(takeover(&managers, false).is_none());
        assert!(takeover(&managers, true).is_some());
    }

    #[test]
    fn removes_only_fields_without_another_owner() {
        let keys = "k:{\"name\":\"old\"}";
        let last = json!({ "f:host": {}, "f:list": { keys: { ".": {}, "f:image": {} } }, "f:marks": { "v:\"a\"": {}, "v:\"b\"": {} },
            "f:labels": { "f:x": {}, "f:y": {} }, "f:inner": { "f:z": {} } });
        let new = "k:{\"name\":\"new\"}";
        let kept = json!({ "f:labels": { "f:y": {} }, "f:marks": { "v:\"b\"": {} }, "f:list": { new: { ".": {} } } });
        let mut value = json!({ "host": true, "list": [{ "name": "old", "image": "i" }, { "name": "new" }], "marks": ["a", "b"],
            "labels": { "x": "1", "y": "2" }, "inner": { "z": 1, "default": 2 }, "other": 1 });
        prune(&mut value, &last, &[&kept]);
        assert_eq!(
            value,
            json!({ "list": [{ "name": "new" }], "marks": ["b"], "labels": { "y": "2" }, "other": 1 })
        );
        // If another manager owns a list item, the item stays with the fields that this manager owns.
        let mut value = json!({ "list": [{ "name": "old", "image": "i", "env": 1 }] });
        let kept = json!({ "f:list": { keys: { ".": {}, "f:env": {} } } });
        prune(&mut value, &last, &[&kept]);
        assert_eq!(value, json!({ "list": [{ "name": "old", "env": 1 }] }));
    }
}
