//! Strategic merge patches, as `kubectl patch` and the patches of kubeadm use them. They merge the items of some lists by a key.
//! <https://github.com/kubernetes/community/blob/master/contributors/devel/sig-api-machinery/strategic-merge-patch.md>

use serde_json::{Map, Value};

/// Applies a strategic merge patch.
pub fn strategic(into: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else {
        *into = patch.clone();
        return;
    };
    if patch["$patch"] == "replace" || !into.is_object() {
        *into = Value::Object(Map::new());
    }
    let Value::Object(map) = into else { return };
    if let Some(kept) = patch["$retainKeys"].as_array() {
        map.retain(|name, _| kept.iter().any(|one| one == name));
    }
    for (name, value) in fields {
        if let Some(list) = name.strip_prefix("$deleteFromPrimitiveList/") {
            if let (Some(Value::Array(items)), Value::Array(deleted)) = (map.get_mut(list), value) {
                items.retain(|item| !deleted.contains(item));
            }
        } else if name.starts_with('$') {
            // Other directives only set the order of list items, which has no effect here.
        } else if value.is_null() || value["$patch"] == "delete" {
            map.shift_remove(name);
        } else if let Value::Array(items) = value
            && let Some(key) = merge_key(name, items)
        {
            merge_items(map.entry(name).or_insert(Value::Null), key, items);
        } else {
            strategic(map.entry(name).or_insert(Value::Null), value);
        }
    }
}

fn merge_items(into: &mut Value, key: &str, items: &[Value]) {
    let mut list = match into.take() {
        Value::Array(list) if items.iter().all(|item| item["$patch"] != "replace") => list,
        _ => Vec::new(),
    };
    // An item with only `$patch: replace` is a directive and not a list item.
    for item in items.iter().filter(|item| item.get(key).is_some()) {
        let index = list.iter().position(|old| old[key] == item[key]).unwrap_or(list.len());
        if index == list.len() {
            list.push(Value::Null);
        }
        strategic(&mut list[index], item);
        if item["$patch"] == "delete" {
            list.remove(index);
        }
    }
    *into = Value::Array(list);
}

/// Returns the field that identifies the items of a list. All other lists are replaced as a whole, such as flags and taints.
/// Source: kubernetes/api, core/v1/types.go, `patchMergeKey`
fn merge_key(list: &str, items: &[Value]) -> Option<&'static str> {
    match list {
        "containers" | "initContainers" | "ephemeralContainers" | "env" => Some("name"),
        "volumes" | "imagePullSecrets" | "resourceClaims" | "schedulingGates" => Some("name"),
        "volumeMounts" => Some("mountPath"),
        "volumeDevices" => Some("devicePath"),
        // The ports of a Service have other fields.
        "ports" if items.iter().all(|item| item["port"].is_null()) => Some("containerPort"),
        "hostAliases" => Some("ip"),
        "topologySpreadConstraints" => Some("topologyKey"),
        "conditions" | "addresses" => Some("type"),
        "ownerReferences" => Some("uid"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn directives_delete_and_replace() {
        let (a, b) = (json!({"name": "A", "value": "1"}), json!({"name": "B"}));
        let delete = |name: &str| json!({"name": name, "$patch": "delete"});
        for (patch, field, expected) in [
            (json!({"env": [b]}), "env", json!([a, b])),
            (json!({"env": [delete("A"), delete("B")]}), "env", json!([])),
            (json!({"env": [{"$patch": "replace"}, b]}), "env", json!([b])),
            (json!({"args": ["z"]}), "args", json!(["z"])),
            (json!({"$deleteFromPrimitiveList/args": ["x"]}), "args", json!(["y"])),
            (json!({"$retainKeys": ["env"]}), "args", Value::Null),
            (json!({"ports": [{"port": 443}]}), "ports", json!([{"port": 443}])),
        ] {
            let mut object = json!({"env": [a], "args": ["x", "y"], "ports": [{"port": 80}]});
            strategic(&mut object, &patch);
            assert_eq!(object[field], expected, "{patch}");
        }
    }
}
