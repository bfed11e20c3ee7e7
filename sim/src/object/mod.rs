//! Reads and writes the JSON that all objects of the API have: their metadata, owners and conditions.

pub(crate) mod label_selector;
pub(crate) mod pod;

use serde_json::{Map, Value, json};

/// Returns a field of an object, or null. An object has few fields, so a search is faster than `object[name]`, which calculates
/// a hash.
pub(crate) fn field<'a>(object: &'a Value, name: &str) -> &'a Value {
    let Value::Object(fields) = object else { return &Value::Null };
    fields.iter().find(|(key, _)| *key == name).map_or(&Value::Null, |(_, value)| value)
}

/// Returns a field of `metadata`, `spec` or `status`.
pub(crate) fn field_in<'a>(object: &'a Value, part: &str, name: &str) -> &'a Value {
    field(field(object, part), name)
}

/// Returns a text field of an object. It is empty if the object does not have it.
pub(crate) fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    field(object, name).as_str().unwrap_or("")
}

/// Returns a number in the status of an object. It is 0 if the status does not have it.
pub(crate) fn count(object: &Value, name: &str) -> i64 {
    field_in(object, "status", name).as_i64().unwrap_or(0)
}

/// Returns the items of a list. Any other value has none.
pub(crate) fn items(list: &Value) -> std::slice::Iter<'_, Value> {
    list.as_array().map_or(&[][..], Vec::as_slice).iter()
}

/// Returns the names and values of an object. Any other value has none.
pub(crate) fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// Returns an object without the null fields of its top level, as Go leaves out empty fields.
pub(crate) fn without_nulls(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null());
    }
    object
}

/// Returns whether two values are equal. Equal objects mostly have the same order of fields, so this is faster than `==`, which
/// calculates a hash for each field.
pub(crate) fn same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|((key, value), (other_key, other_value))| {
                    let found = if key == other_key { Some(other_value) } else { other.get(key) };
                    found.is_some_and(|found| same(value, found))
                })
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
        }
        _ => one == other,
    }
}

/// Returns whether a condition of an object is `True`.
pub(crate) fn condition(object: &Value, name: &str) -> bool {
    let mut conditions = items(field_in(object, "status", "conditions"));
    conditions.any(|c| field(c, "type") == name && field(c, "status") == "True")
}

/// The type, the status, the reason and the message of a condition. The last two can be empty.
pub(crate) type Condition<'a> = (&'a str, &'a str, &'a str, &'a str);

/// Sets a condition of an object. `lastTransitionTime` changes only if the status changes.
pub(crate) fn set_condition(object: &mut Value, condition: Condition, now: &str) {
    set_condition_in(&mut object["status"], condition, now);
}

/// Sets a condition in the `status` of an object, in the same way.
pub(crate) fn set_condition_in(of: &mut Value, (name, status, reason, message): Condition, now: &str) {
    let names = ["type", "status", "lastTransitionTime", "reason", "message"];
    let texts = names.into_iter().zip([name, status, now, reason, message]);
    let texts = texts.filter(|(_, text)| !text.is_empty());
    let list = &mut of["conditions"];
    if !list.is_array() {
        *list = json!([]);
    }
    let Some(list) = list.as_array_mut() else { return };
    let old = list.iter_mut().find(|c| field(c, "type") == name);
    // Controllers mostly set what is already there.
    let is_there = |old: &&mut Value| {
        let is_same = |(key, text): (&str, &str)| match key {
            "lastTransitionTime" => !field(old, key).is_null(),
            _ => field(old, key) == text,
        };
        old.as_object().is_some_and(|old| old.len() == texts.clone().count()) && texts.clone().all(is_same)
    };
    if old.as_ref().is_some_and(is_there) {
        return;
    }
    let mut condition = Map::with_capacity(texts.clone().count());
    condition.extend(texts.map(|(field, text)| (field.to_string(), Value::from(text))));
    match old {
        Some(old) => {
            if field(old, "status") == status {
                condition.insert("lastTransitionTime".to_string(), old["lastTransitionTime"].clone());
            }
            *old = Value::Object(condition);
        }
        None => list.push(Value::Object(condition)),
    }
}

/// Returns whether an object is being deleted.
pub(crate) fn terminating(pod: &Value) -> bool {
    !field_in(pod, "metadata", "deletionTimestamp").is_null()
}

/// Returns the owner that controls the object.
pub(crate) fn controller(object: &Value) -> Option<&Value> {
    items(field_in(object, "metadata", "ownerReferences")).find(|owner| field(owner, "controller") == true)
}

/// Returns `metadata.name`.
pub(crate) fn name(object: &Value) -> &str {
    field_in(object, "metadata", "name").as_str().unwrap_or("")
}

/// Returns `metadata.namespace`.
pub(crate) fn namespace(object: &Value) -> &str {
    field_in(object, "metadata", "namespace").as_str().unwrap_or("")
}

/// Returns `metadata.labels`, or null.
pub(crate) fn labels(object: &Value) -> &Value {
    field_in(object, "metadata", "labels")
}

/// Returns the namespace and the name of an object.
pub(crate) fn key(object: &Value) -> (String, String) {
    (namespace(object).to_string(), name(object).to_string())
}

/// Returns `metadata.uid`.
pub(crate) fn uid(object: &Value) -> &str {
    field_in(object, "metadata", "uid").as_str().unwrap_or("")
}

/// Creates a JSON object. `json!` would copy the values field by field, which takes longer, and the object would be larger.
fn from_fields<const N: usize>(fields: [(&str, Value); N]) -> Value {
    let mut object = Map::with_capacity(N);
    object.extend(fields.map(|(name, value)| (name.to_string(), value)));
    Value::Object(object)
}

/// Creates the owner reference to a controlling object.
pub(crate) fn owner_reference(owner: &Value) -> Value {
    from_fields([
        ("apiVersion", field(owner, "apiVersion").clone()),
        ("kind", field(owner, "kind").clone()),
        ("name", field_in(owner, "metadata", "name").clone()),
        ("uid", field_in(owner, "metadata", "uid").clone()),
        ("controller", true.into()),
        ("blockOwnerDeletion", true.into()),
    ])
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_order_of_fields_does_not_matter() {
        let one = json!({"a": 1, "b": [{"c": "x", "d": null}]});
        assert!(same(&one, &json!({"b": [{"d": null, "c": "x"}], "a": 1})));
        for other in [
            json!({"a": 1, "b": [{"c": "x"}]}),
            json!({"a": 1, "b": [{"c": "x", "e": null}]}),
            json!({"a": 1, "b": [{"c": "y", "d": null}]}),
            json!({"a": 1, "b": []}),
        ] {
            assert!(!same(&one, &other) && !same(&other, &one), "{other}");
        }
    }

    #[test]
    fn a_condition_keeps_its_time_until_its_status_changes() {
        let mut pod = json!({});
        let mut set = |status: &str, reason: &str, now: &str| {
            set_condition(&mut pod, ("Ready", status, reason, ""), now);
            pod["status"]["conditions"].clone()
        };
        let first = json!([{"type": "Ready", "status": "True", "lastTransitionTime": "1"}]);
        assert_eq!(set("True", "", "1"), first);
        assert_eq!(set("True", "", "2"), first);
        let next = json!([{"type": "Ready", "status": "True", "lastTransitionTime": "1", "reason": "New"}]);
        assert_eq!(set("True", "New", "3"), next);
        assert_eq!(set("True", "", "4"), first);
        let last = json!([{"type": "Ready", "status": "False", "lastTransitionTime": "5"}]);
        assert_eq!(set("False", "", "5"), last);
        pod["status"]["conditions"][0]["lastProbeTime"] = json!("6");
        set_condition(&mut pod, ("Ready", "False", "", ""), "7");
        assert_eq!(pod["status"]["conditions"], last, "a client has added a field");
    }
}
