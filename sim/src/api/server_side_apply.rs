//! Server-side apply. Each manager owns the fields that it sets. If two managers want different values, the
//! request is a conflict. A field that its last owner no longer sets is removed. See
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>; the real code is in
//! kubernetes-sigs/structured-merge-diff.
//!
//! ```text
//!   wanted + live -> another manager owns the field, and the value differs? -> 409, unless forced
//!                 -> merged, without the fields that only this manager had set before -> live, managedFields
//! ```

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::error::ApiError;
use super::field_rules::FIELDS;
use super::params::QueryParams;
use crate::object;
use crate::store::ObjectKind;

/// The path of a field. Each part is written as in `FieldsV1`: `f:spec`, `k:{"name":"main"}`.
type FieldPath = Vec<String>;

/// The fields that a manager owns.
type OwnedFields = BTreeSet<FieldPath>;

/// The path part for a list item itself, in addition to its fields.
const ITEM: &str = ".";

/// The owner of all fields that were set before the first apply.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// An entry of `managedFields`: a manager and the fields that it owns.
struct FieldManager {
    name: String,
    /// Whether it uses server-side apply, or updates.
    applies: bool,
    version: String,
    time: String,
    fields: OwnedFields,
}

impl FieldManager {
    /// Creates a manager that uses updates.
    fn new(name: &str, version: &str, time: &str, fields: OwnedFields) -> FieldManager {
        FieldManager { name: name.into(), applies: false, version: version.into(), time: time.into(), fields }
    }

    /// Creates a manager that has set all fields of an object.
    fn of_all(name: &str, object: &Value, schema: Schema, time: &str) -> FieldManager {
        FieldManager::new(name, object["apiVersion"].as_str().unwrap_or("v1"), time, schema.fields(object))
    }

    fn parse(entry: &Value) -> FieldManager {
        let mut fields = OwnedFields::new();
        flatten(&entry["fieldsV1"], FieldPath::new(), &mut fields);
        let [name, version, time] = ["manager", "apiVersion", "time"].map(|field| object::text(entry, field));
        FieldManager {
            applies: entry["operation"] == "Apply",
            ..FieldManager::new(name, version, time, fields)
        }
    }

    fn entry(&self) -> Value {
        let mut fields = json!({});
        for path in &self.fields {
            let leaf = path.iter().fold(&mut fields, |parent, part| &mut parent[part]);
            // Paths are sorted, so this comes before the fields below it.
            *leaf = json!({});
        }
        json!({
            "manager": self.name, "operation": if self.applies { "Apply" } else { "Update" },
            "apiVersion": self.version, "time": self.time, "fieldsType": "FieldsV1", "fieldsV1": fields,
        })
    }
}

/// The server's knowledge about the schema of an object. It knows no list keys for the kinds that a
/// CustomResourceDefinition added.
#[derive(Clone, Copy)]
struct Schema {
    known: bool,
}

/// Returns the object after a manager has applied its configuration.
pub(super) fn apply(
    kind: &ObjectKind,
    live: Option<&Value>,
    wanted: &Value,
    params: &QueryParams,
    now: &str,
) -> Result<Value, ApiError> {
    let schema = Schema { known: !kind.is_custom() };
    let name = params.manager();
    let fields = schema.fields(wanted);
    let mut object = live.cloned().unwrap_or_else(|| json!({}));
    let mut others = live.map(|live| managers(live, schema)).unwrap_or_default();
    let before = others.iter().position(|m| m.name == name && m.applies).map(|index| others.remove(index));
    let changed = changed_fields(&fields, &object, wanted);
    if !params.force {
        check_conflicts(&others, &changed)?;
    }
    others.iter_mut().for_each(|other| other.fields.retain(|path| !changed.contains(path)));
    others.retain(|other| !other.fields.is_empty());
    schema.merge(&mut object, wanted, "");
    // Paths are sorted, so a list item comes before its fields. It must be removed first, because its key
    // fields identify it.
    for path in before.iter().flat_map(|before| before.fields.difference(&fields)) {
        if !others.iter().any(|other| other.fields.contains(path)) {
            remove(&mut object, path);
        }
    }
    // If the object does not change, the old time stays too.
    let is_same = live.is_some_and(|live| content(live) == content(&object));
    let time = before.as_ref().filter(|before| is_same && before.fields == fields).map_or(now, |m| &m.time);
    others.push(FieldManager { applies: true, ..FieldManager::new(name, &kind.api_version(), time, fields) });
    write(&mut object, &others);
    Ok(object)
}

/// Gives the fields that an update has changed to its sender. An update can also set the managers itself, as
/// `kubectl` does to migrate fields, or remove them all. If an object has no managers, an update adds none,
/// and the first apply finds it that way. See apimachinery: pkg/util/managedfields/internal/fieldmanager.go,
/// `decodeLiveOrNew`, and skipnonapplied.go.
pub(super) fn updated(kind: &ObjectKind, before: &Value, after: &mut Value, manager: &str, now: &str) {
    let sent = after["metadata"]["managedFields"].take();
    let is_reset = sent.is_array() && object::items(&sent).all(|entry| *entry == json!({}));
    let owners = if sent.is_null() { before["metadata"]["managedFields"].clone() } else { sent };
    if is_reset || owners.is_null() {
        after["metadata"].as_object_mut().map(|metadata| metadata.shift_remove("managedFields"));
        return;
    }
    after["metadata"]["managedFields"] = owners;
    let schema = Schema { known: !kind.is_custom() };
    let fields = schema.fields(after);
    let changed = changed_fields(&fields, before, after);
    if changed.is_empty() && schema.fields(before) == fields {
        return;
    }
    let mut all = managers(after, schema);
    for other in &mut all {
        other.fields.retain(|path| fields.contains(path) && !changed.contains(path));
    }
    match all.iter_mut().find(|m| m.name == manager && !m.applies) {
        Some(own) => {
            own.fields.extend(changed);
            own.time = now.to_string();
        }
        None => all.push(FieldManager::new(manager, &kind.api_version(), now, changed)),
    }
    all.retain(|m| !m.fields.is_empty());
    write(after, &all);
}

/// Makes one manager the owner of all fields of an initial object.
pub(crate) fn set_manager(object: &mut Value, manager: &str, now: &str) {
    let owner = FieldManager::of_all(manager, object, Schema { known: true }, now);
    write(object, &[owner]);
}

/// Changes an initial object to look like the result of `kubectl apply`, which stores the applied file in an annotation.
pub(crate) fn applied_by_kubectl(object: &mut Value, now: &str) {
    let mut file = object.clone();
    file["metadata"]["annotations"] = json!({});
    object["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
        json!(format!("{file}\n"));
    set_manager(object, "kubectl-client-side-apply", now);
}

/// Returns those of some fields that have different values in two objects.
fn changed_fields(fields: &OwnedFields, before: &Value, after: &Value) -> OwnedFields {
    fields.iter().filter(|path| get(before, path) != get(after, path)).cloned().collect()
}

/// Returns an error if other managers own changed fields. It has the message of apimachinery:
/// pkg/util/managedfields/internal/conflict.go.
fn check_conflicts(others: &[FieldManager], changed: &OwnedFields) -> Result<(), ApiError> {
    let mut texts = Vec::new();
    let mut causes = Vec::new();
    for other in others {
        let by = format!("\"{}\" using {}", other.name, other.version);
        let fields: Vec<String> = other.fields.intersection(changed).map(|path| path_text(path)).collect();
        texts.push(match fields.as_slice() {
            [] => continue,
            [one] => format!("conflict with {by}: {one}"),
            many => format!("conflicts with {by}:\n- {}", many.join("\n- ")),
        });
        causes.extend(fields.iter().map(|field| {
            json!({"reason": "FieldManagerConflict", "message": format!("conflict with {by}"), "field": field})
        }));
    }
    let count = match causes.len() {
        0 => return Ok(()),
        1 => "1 conflict".to_string(),
        count => format!("{count} conflicts"),
    };
    let message = format!("Apply failed with {count}: {}", texts.join("\n"));
    Err(ApiError::new(409, "Conflict", message).with(json!({"causes": causes})))
}

/// Formats a path as error messages do: `.spec.template.spec.containers[name="main"].image`.
fn path_text(path: &[String]) -> String {
    path.iter()
        .map(|part| match part.split_once(':') {
            Some(("f", field)) => format!(".{field}"),
            Some(("k", keys)) => {
                let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
                let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
                format!("[{}]", keys.join(","))
            }
            _ => String::new(),
        })
        .collect()
}

impl Schema {
    /// Returns the fields that an object sets.
    fn fields(self, object: &Value) -> OwnedFields {
        let mut all = OwnedFields::new();
        for (name, value) in object::fields(object).filter(|(name, _)| !FIELDS.unowned.contains(name)) {
            if name == "metadata" {
                let owned = object::fields(value).filter(|(name, _)| !FIELDS.unowned_metadata.contains(name));
                owned.for_each(|(name, value)| self.add(&["f:metadata".to_string()], name, value, &mut all));
            } else {
                self.add(&[], name, value, &mut all);
            }
        }
        all
    }

    /// Adds the path of a field, or the paths of its parts if they can have different owners.
    fn add(self, parent: &[String], field: &str, value: &Value, all: &mut OwnedFields) {
        let path = child(parent, format!("f:{field}"));
        match value {
            Value::Object(map) if !map.is_empty() && !is_atomic(field) => {
                map.iter().for_each(|(name, value)| self.add(&path, name, value, all));
            }
            Value::Array(items) if !items.is_empty() && self.is_keyed(field, items) => {
                for item in items {
                    let path = child(&path, format!("k:{}", keys(field, item).unwrap_or_default()));
                    all.insert(child(&path, ITEM.to_string()));
                    object::fields(item).for_each(|(name, value)| self.add(&path, name, value, all));
                }
            }
            _ => drop(all.insert(path)),
        }
    }

    /// Returns whether the items of a list are identified by keys. If not, the whole list is one value.
    fn is_keyed(self, field: &str, items: &[Value]) -> bool {
        self.known && items.iter().all(|item| keys(field, item).is_some())
    }

    fn merge(self, into: &mut Value, wanted: &Value, field: &str) {
        match wanted {
            Value::Object(map) if !is_atomic(field) => {
                if !into.is_object() {
                    *into = json!({});
                }
                for (name, value) in map.iter().filter(|(name, _)| (field, name.as_str()) != ("", "status")) {
                    self.merge(&mut into[name], value, name);
                }
            }
            Value::Array(items) if self.is_keyed(field, items) => {
                let mut list = if let Value::Array(list) = into.take() { list } else { Vec::new() };
                for item in items {
                    let key = keys(field, item);
                    match list.iter_mut().find(|old| keys(field, old) == key) {
                        Some(old) => self.merge(old, item, "item"),
                        None => list.push(item.clone()),
                    }
                }
                *into = Value::Array(list);
            }
            plain => *into = plain.clone(),
        }
    }
}

fn child(parent: &[String], part: String) -> FieldPath {
    parent.iter().cloned().chain([part]).collect()
}

/// Returns whether a map is one value, as selectors are (`x-kubernetes-map-type: atomic`).
fn is_atomic(field: &str) -> bool {
    field == "nodeSelector" || field.eq_ignore_ascii_case("selector") || field.ends_with("Selector")
}

/// Returns the keys that identify a list item, with their values.
fn keys(field: &str, item: &Value) -> Option<Value> {
    let is_container_port = field == "ports" && !item["containerPort"].is_null();
    let names = FIELDS.list_keys.get(if is_container_port { "ports of a container" } else { field })?;
    names.iter().map(|name| Some((name, key_value(item, name)?))).collect()
}

/// Returns the value of a key in a list item, or its default.
fn key_value(item: &Value, name: &str) -> Option<Value> {
    match &item[name] {
        Value::Null => (name == "protocol").then(|| json!("TCP")),
        value => Some(value.clone()),
    }
}

/// Returns the index of a list item, found by its keys.
fn index_of(list: &Value, keys: &str) -> Option<usize> {
    let keys: Map<String, Value> = serde_json::from_str(keys).ok()?;
    object::items(list)
        .position(|item| keys.iter().all(|(key, value)| key_value(item, key).as_ref() == Some(value)))
}

fn get<'a>(object: &'a Value, path: &[String]) -> Option<&'a Value> {
    static THERE: Value = Value::Bool(true);
    let mut at = object;
    for part in path {
        at = match part.split_once(':') {
            Some(("f", field)) => at.get(field)?,
            Some(("k", keys)) => &at[index_of(at, keys)?],
            // This part is the item itself, which has no separate value. Its fields have their own paths.
            _ => &THERE,
        };
    }
    Some(at)
}

/// Removes a field, and the parent maps that become empty.
fn remove(object: &mut Value, path: &[String]) {
    let Some((part, rest)) = path.split_first() else { return };
    match part.split_once(':') {
        Some(("f", field)) => {
            let Some(map) = object.as_object_mut() else { return };
            let Some(inner) = map.get_mut(field) else { return };
            if !rest.is_empty() {
                remove(inner, rest);
            }
            if rest.is_empty() || *inner == json!({}) || *inner == json!([]) {
                map.shift_remove(field);
            }
        }
        Some(("k", keys)) => {
            let Some(at) = index_of(object, keys) else { return };
            let Value::Array(list) = object else { return };
            if rest == [ITEM] {
                list.remove(at);
            } else {
                remove(&mut list[at], rest);
            }
        }
        _ => {}
    }
}

/// Returns the managers of an object and their fields. An object without `managedFields` has one manager for all fields.
fn managers(object: &Value, schema: Schema) -> Vec<FieldManager> {
    let created = object::text(&object["metadata"], "creationTimestamp");
    match object["metadata"]["managedFields"].as_array() {
        Some(entries) => entries.iter().map(FieldManager::parse).collect(),
        None => vec![FieldManager::of_all(BEFORE_FIRST_APPLY, object, schema, created)],
    }
}

/// Adds the paths in a part of `fieldsV1`.
fn flatten(fields: &Value, path: FieldPath, all: &mut OwnedFields) {
    match fields.as_object().filter(|map| !map.is_empty()) {
        Some(map) => map.iter().for_each(|(part, inner)| flatten(inner, child(&path, part.clone()), all)),
        None => drop(all.insert(path)),
    }
}

fn write(object: &mut Value, managers: &[FieldManager]) {
    object["metadata"]["managedFields"] = managers.iter().map(FieldManager::entry).collect();
}

/// Returns an object without its managers. It has no type either, because some pods are stored without it.
fn content(object: &Value) -> Value {
    let mut object = object.clone();
    let removals = json!({"kind": null, "apiVersion": null, "metadata": {"managedFields": null}});
    json_patch::merge(&mut object, &removals);
    object
}

#[cfg(test)]
mod tests {

    use super::*;

    fn deployment(image: &str) -> Value {
        json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "namespace": "shop"},
            "spec": {"replicas": 2, "template": {"spec": {"containers": [
                {"name": "main", "image": image, "ports": [{"containerPort": 80}]},
                {"name": "side", "image": "side:1"},
            ]}}},
        })
    }

    fn applied(live: Option<&Value>, wanted: &Value, by: &str, force: bool) -> Result<Value, ApiError> {
        let params = QueryParams { field_manager: by.to_string(), force, ..QueryParams::default() };
        apply(ObjectKind::built_in("deployments"), live, wanted, &params, "2026-01-01T00:00:00Z")
    }

    fn owners(object: &Value) -> Vec<(String, usize)> {
        let fields = managers(object, Schema { known: true });
        fields.into_iter().map(|m| (m.name, m.fields.len())).collect()
    }

    #[test]
    fn what_another_one_owns_is_a_conflict_by_field_and_manager_and_force_takes_it() {
        let live = applied(None, &deployment("web:1"), "helm", false).unwrap();
        let wanted = json!({"metadata": {"name": "web"}, "spec": {"template": {"spec": {"containers": [
            {"name": "main", "image": "web:2"}]}}}});
        let refusal = applied(Some(&live), &wanted, "kup", false).unwrap_err();
        assert_eq!(
            refusal.message,
            "Apply failed with 1 conflict: conflict with \"helm\" using apps/v1: .spec.template.spec.containers[name=\"main\"].image"
        );
        assert_eq!(refusal.details["causes"][0]["message"], "conflict with \"helm\" using apps/v1");
        let forced = applied(Some(&live), &wanted, "kup", true).unwrap();
        let containers = &forced["spec"]["template"]["spec"]["containers"];
        assert_eq!((&containers[0]["image"], &containers[1]["image"]), (&json!("web:2"), &json!("side:1")));
        assert_eq!(containers[0]["ports"][0]["containerPort"], 80);
        // helm no longer owns one of its fields.
        assert_eq!(owners(&live)[0].1 - 1, owners(&forced)[0].1);
        // Now helm gets the conflict.
        assert_eq!(applied(Some(&forced), &deployment("web:1"), "helm", false).unwrap_err().code, 409);
    }

    #[test]
    fn what_an_owner_no_longer_names_goes_unless_another_one_owns_it_too() {
        let live = applied(None, &deployment("web:1"), "kup", false).unwrap();
        let mut less = deployment("web:1");
        less["spec"]["template"]["spec"]["containers"].as_array_mut().unwrap().pop();
        less["spec"].as_object_mut().unwrap().shift_remove("replicas");
        let shared = applied(
            Some(&live),
            &json!({"metadata": {"name": "web"}, "spec": {"replicas": 2}}),
            "autoscaler",
            false,
        )
        .unwrap();
        let object = applied(Some(&shared), &less, "kup", false).unwrap();
        assert_eq!(object["spec"]["replicas"], 2);
        assert_eq!(object["spec"]["template"]["spec"]["containers"].as_array().unwrap().len(), 1);
        let alone = applied(Some(&live), &less, "kup", false).unwrap();
        assert!(alone["spec"].get("replicas").is_none());
    }

    #[test]
    fn the_same_again_writes_nothing_and_an_update_takes_what_it_changes() {
        let live = applied(None, &deployment("web:1"), "kup", false).unwrap();
        let params = QueryParams { field_manager: "kup".to_string(), ..QueryParams::default() };
        let kind = ObjectKind::built_in("deployments");
        let again = apply(kind, Some(&live), &deployment("web:1"), &params, "2027-01-01T00:00:00Z");
        assert_eq!(again.unwrap(), live);
        let mut scaled = live.clone();
        scaled["spec"]["replicas"] = json!(5);
        updated(kind, &live, &mut scaled, "kubectl-scale", "2026-02-01T00:00:00Z");
        let refusal = applied(Some(&scaled), &deployment("web:1"), "kup", false).unwrap_err();
        assert!(refusal.message.ends_with("conflict with \"kubectl-scale\" using apps/v1: .spec.replicas"));
    }

    #[test]
    fn an_object_without_managers_belongs_to_before_first_apply() {
        let live = deployment("web:1");
        let refusal = applied(Some(&live), &deployment("web:2"), "kup", false).unwrap_err();
        assert!(refusal.message.contains("\"before-first-apply\""), "{}", refusal.message);
        assert_eq!(owners(&applied(Some(&live), &deployment("web:1"), "kup", false).unwrap()).len(), 2);
    }
}
