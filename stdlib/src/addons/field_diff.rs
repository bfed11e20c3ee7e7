//! Describes the changes between two states of an object by the names of their fields. Removed fields come first.

use indexmap::IndexMap;
use serde_json::Value as Json;

use crate::api::LAST_APPLIED;
use crate::verb::first_of;

/// The maximum number of fields that are named for each kind of change.
const NAMED: usize = 4;

/// A prefix that is left out of field names, because most fields of a workload have it.
const POD: &str = "spec.template.spec.";

/// The fields that change.
#[derive(Default)]
struct FieldChanges {
    removed: Vec<String>,
    added: Vec<String>,
    changed: Vec<String>,
}

/// Returns the changes, such as `removes hostNetwork; changes containers[main].image`. Empty if nothing changes.
pub(crate) fn changes(from: &Json, to: &Json) -> String {
    let mut found = FieldChanges::default();
    found.compare("", from, to);
    let parts = [("removes", found.removed), ("adds", found.added), ("changes", found.changed)];
    let parts = parts.iter().filter(|(_, fields)| !fields.is_empty());
    parts.map(|(verb, fields)| format!("{verb} {}", first_of(fields, NAMED))).collect::<Vec<_>>().join("; ")
}

/// Returns a value as lines for a diff: a string as it is, and an object with one line for each field. Null has no lines.
pub(crate) fn listing(value: &Json) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let mut value = value.clone();
    value.sort_all_objects();
    let mut out = String::new();
    list("", &value, &mut out);
    Some(out)
}

fn list(path: &str, value: &Json, out: &mut String) {
    if let Some(fields) = children(path, value).filter(|fields| !fields.is_empty()) {
        for (path, field) in fields {
            list(&path, field, out);
        }
        return;
    }

    let text = match value {
        Json::String(text) => text.strip_suffix('\n').unwrap_or(text).to_string(),
        // Only the annotation of `kubectl apply` can be left, which repeats the whole object.
        Json::Object(_) => "{}".to_string(),
        other => format!("{other:#}"),
    };
    if path.is_empty() {
        *out += &format!("{text}\n");
    } else if text.contains('\n') {
        *out += &format!("{}:\n  {}\n", shown(path), text.replace('\n', "\n  "));
    } else {
        *out += &format!("{}: {text}\n", shown(path));
    }
}

impl FieldChanges {
    fn compare(&mut self, path: &str, from: &Json, to: &Json) {
        let children = children(path, from).zip(children(path, to));
        let Some((old, new)) = children.filter(|_| from.is_object() == to.is_object()) else {
            return self.changed.extend((from != to).then(|| shown(path)));
        };
        for (path, value) in &old {
            match new.get(path) {
                Some(other) => self.compare(path, value, other),
                None => self.removed.push(shown(path)),
            }
        }
        let added = new.keys().filter(|path| !old.contains_key(*path));
        self.added.extend(added.map(|path| shown(path)));
    }
}

/// Returns the fields of a map, or the items of a list if all of them have a name. Each one comes with its path.
fn children<'j>(path: &str, value: &'j Json) -> Option<IndexMap<String, &'j Json>> {
    let dot = if path.is_empty() { "" } else { "." };
    if let Json::Object(fields) = value {
        let fields = fields.iter().filter(|(key, _)| *key != LAST_APPLIED);
        return Some(fields.map(|(key, value)| (format!("{path}{dot}{key}"), value)).collect());
    }
    let item = |item: &'j Json| Some((format!("{path}[{}]", item.get("name")?.as_str()?), item));
    let items = value.as_array()?;
    // If two items have the same name, the list is compared as a whole.
    items.iter().map(item).collect::<Option<IndexMap<_, _>>>().filter(|named| named.len() == items.len())
}

fn shown(path: &str) -> String {
    path.strip_prefix(POD).unwrap_or(path).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_removed_fields_first() {
        let pod = |spec: Json| json!({ "spec": { "template": { "spec": spec } } });
        let from = pod(
            json!({ "hostNetwork": true, "containers": [{ "name": "old" }, { "name": "main", "image": "a:1" }] }),
        );
        let to = pod(
            json!({ "containers": [{ "name": "main", "image": "a:2" }], "tolerations": [{ "key": "a" }] }),
        );
        assert_eq!(
            changes(&from, &to),
            "removes hostNetwork, containers[old]; adds tolerations; changes containers[main].image"
        );
        assert_eq!(changes(&from, &from), "");
        let many: Json =
            (0..6).map(|n| (format!("k{n}"), json!(n))).collect::<serde_json::Map<_, _>>().into();
        assert_eq!(changes(&many, &json!({})), "removes k0, k1, k2, k3 and 2 more");
    }
}
