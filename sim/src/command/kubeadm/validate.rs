//! `kubeadm config validate`. It refuses unknown fields and wrong types, but accepts any name of a flag, and any number.

use runtime::port::Output;
use serde_json::Value;

use super::{fail, images, init};
use crate::cli::success;
use crate::release::Release;

const FIELDS: &str = include_str!("fields.txt");

/// The feature gates that any kubeadm from v1.29 to v1.37 has. `images::list` refuses those that a version has removed.
const GATES: [&str; 7] = [
    "ControlPlaneKubeletLocalMode",
    "EtcdLearnerMode",
    "NodeLocalCRISocket",
    "PublicKeysECDSA",
    "RootlessControlPlane",
    "UpgradeAddonsBeforeControlPlane",
    "WaitForAllControlPlaneComponents",
];

/// Validates the documents of a file. `own` is the version of kubeadm.
pub(crate) fn validate(own: Release, text: &str) -> Output {
    // Without a document of its own, kubeadm does not look at the KubeletConfiguration.
    let cluster = init::document(text, "ClusterConfiguration");
    if cluster.is_null() {
        return success("ok\n");
    }

    for kind in ["ClusterConfiguration", "KubeletConfiguration"] {
        let document = init::document(text, kind);
        if document.is_null() {
            continue;
        }

        let api = document["apiVersion"].as_str().and_then(|api| api.split_once('/'));
        let Some((group, version)) = api else {
            return fail(format!(
                "invalid configuration for GroupVersionKind /, Kind={kind}: kind and apiVersion is mandatory information \
                 that must be specified"
            ));
        };
        if let Some(why) = mistake_in(kind, "", &document, version == "v1beta3") {
            return fail(format!(
                "error unmarshaling configuration schema.GroupVersionKind{{Group:\"{group}\", Version:\"{version}\", \
                 Kind:\"{kind}\"}}: {why}"
            ));
        }
    }

    let gates = &cluster["featureGates"];
    let mut names = gates.as_object().into_iter().flat_map(|gates| gates.keys());
    if let Some(name) = names.find(|name| !GATES.contains(&name.as_str())) {
        return fail(format!("featureGates: Invalid value: {gates}: {name} is not a valid feature name."));
    }

    let listed = images::list(own, text);
    if listed.ok() { success("ok\n") } else { listed }
}

/// Returns the first mistake in the fields of a structure, which is at `path`.
fn mistake_in(structure: &str, path: &str, value: &Value, is_v1beta3: bool) -> Option<String> {
    for (key, inner) in value.as_object()? {
        let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
        let wanted = match type_of(structure, key) {
            Some("[]Arg") if is_v1beta3 => "map[string]string",
            Some(wanted) => wanted,
            None if key == "timeoutForControlPlane" && is_v1beta3 => "string",
            None => return Some(format!("strict decoding error: unknown field \"{path}\"")),
        };
        if let Some(why) = mistake(wanted, &path, inner, is_v1beta3) {
            return Some(why);
        }
    }
    None
}

/// Returns why a value does not have a type.
fn mistake(wanted: &str, path: &str, value: &Value, is_v1beta3: bool) -> Option<String> {
    let found = match value {
        Value::Null => return None,
        _ if wanted == "any" => return None,
        Value::Bool(_) if wanted == "bool" => return None,
        Value::String(_) if wanted == "string" => return None,
        Value::Number(number) if wanted == "float" || (wanted == "int" && number.is_i64()) => return None,
        Value::Array(items) if wanted.starts_with("[]") => {
            return items.iter().find_map(|item| mistake(&wanted[2..], path, item, is_v1beta3));
        }
        Value::Object(fields) if wanted.starts_with("map[string]") => {
            let inner = wanted.trim_start_matches("map[string]");
            return fields.values().find_map(|item| mistake(inner, path, item, is_v1beta3));
        }
        Value::Object(_) if wanted.starts_with(char::is_uppercase) => {
            return mistake_in(wanted, path, value, is_v1beta3);
        }
        Value::Bool(_) => "bool",
        Value::String(_) => "string",
        Value::Number(_) => "number",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    Some(format!("json: cannot unmarshal {found} into Go struct field {path} of type {wanted}"))
}

fn type_of(structure: &str, field: &str) -> Option<&'static str> {
    for line in FIELDS.lines() {
        let mut words = line.split(' ');
        if words.next() == Some(structure) {
            let wanted = words.next();
            if words.any(|word| word == field) {
                return wanted;
            }
        }
    }
    None
}
