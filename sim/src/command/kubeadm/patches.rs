//! `--patches DIR`: kubeadm applies the patch files in a directory to the files that it writes
//! (cmd/kubeadm/app/util/patches/patches.go).

use runtime::merge_patch;
use serde_json::Value;

use super::facts::FACTS;
use super::messages;
use crate::world::NodeFileSystem;
use crate::world::files::name_of;

/// Returns a text after applying the patches for a target. Returns it unchanged if there are none.
pub(super) fn apply(
    files: &NodeFileSystem,
    folder: &str,
    target: &str,
    text: String,
) -> Result<String, String> {
    if !files.exists(folder) {
        return Err(messages::no_patches(folder));
    }
    let mut object: Option<Value> = None;
    for path in files.under(folder) {
        let name = name_of(path);
        let Some(known) = FACTS.patch_targets.iter().find(|known| name.starts_with(*known)) else { continue };
        if !name.ends_with(".yaml") && !name.ends_with(".json") {
            continue;
        }
        let kind = name.split_once('+').map(|(_, kind)| kind.split('.').next().unwrap_or(kind));
        if !matches!(kind, None | Some("json" | "merge" | "strategic")) {
            return Err(messages::BAD_PATCH_TYPE.to_string());
        }
        if known != target {
            continue;
        }
        let patches: Vec<Value> = serde_saphyr::from_multiple(&files.text(path).unwrap_or_default())
            .map_err(|why| format!("could not convert patch to JSON: {why}"))?;
        for patch in patches.into_iter().filter(|patch| !patch.is_null()) {
            let object = object.get_or_insert_with(|| serde_saphyr::from_str(&text).unwrap_or_default());
            apply_one(object, kind, patch).map_err(|why| {
                format!("could not apply the following patch of type to target \"{target}\": {why}")
            })?;
        }
    }
    match object {
        None => Ok(text),
        Some(pod) if pod["kind"] == "Pod" => Ok(block(&pod)),
        Some(other) => serde_saphyr::to_string(&other).map_err(|why| why.to_string()),
    }
}

/// Writes YAML as kubeadm does, so that a patched manifest differs from a plain one only in the lines of the patch.
fn block(value: &Value) -> String {
    let mut text = String::new();
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                let inner = block(value);
                let field = match value {
                    Value::Object(fields) if !fields.is_empty() => format!("\n  {}", indented(&inner)),
                    Value::Array(items) if !items.is_empty() => format!("\n{inner}"),
                    _ => format!(" {inner}"),
                };
                text.push_str(&format!("{key}:{field}"));
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                text.push_str(&format!("- {}", indented(&block(item))));
            }
        }
        Value::String(word) if serde_saphyr::from_str::<Value>(word).is_ok_and(|read| read == *value) => {
            text = format!("{word}\n");
        }
        other => text = format!("{other}\n"),
    }
    text
}

/// Indents all lines but the first one.
fn indented(text: &str) -> String {
    format!("{}\n", text.trim_end().replace('\n', "\n  "))
}

/// Applies a patch of the type in the name of its file.
fn apply_one(object: &mut Value, kind: Option<&str>, patch: Value) -> Result<(), Box<dyn std::error::Error>> {
    match kind {
        Some("json") => json_patch::patch(object, &serde_json::from_value::<json_patch::Patch>(patch)?)?,
        Some("merge") => json_patch::merge(object, &patch),
        _ => merge_patch::strategic(object, &patch),
    }
    Ok(())
}
