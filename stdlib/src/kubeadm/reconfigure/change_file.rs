//! Reads the file with changes for kubeadm's configuration, merges it, and says what it changes. The entries of lists
//! such as `extraArgs` are identified by their names.

use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::action::Context;
use serde_json::{Value as Json, json};

use crate::components::configuration::{CLUSTER, ConfigurationKind, KUBELET};
use crate::document::{self, merge};
use crate::verb::Result;

/// The parts of a ClusterConfiguration that have flags.
const WITH_FLAGS: [&str; 4] = ["/apiServer", "/controllerManager", "/scheduler", "/etcd/local"];

/// The other kinds in a file for `kubeadm init`, which users often keep as their only file.
const IGNORED: [&str; 5] = [
    "InitConfiguration",
    "JoinConfiguration",
    "KubeProxyConfiguration",
    "ResetConfiguration",
    "UpgradeConfiguration",
];

/// Returns a warning for each document of a file that no step applies.
pub(super) async fn ignored(cx: &Context, path: &str) -> Result<Vec<String>> {
    let documents = document::of_file(cx, path).await?.unwrap_or_default();
    let kinds = IGNORED.iter().filter(|kind| documents.iter().any(|document| document["kind"] == **kind));
    Ok(kinds.map(|kind| format!("kup ignores the {kind} in {path}")).collect())
}

/// Returns the document of a kind in a file. Refuses unknown kinds, because they can be typing errors.
pub(super) async fn read(cx: &Context, path: &str, kind: &ConfigurationKind) -> Result<Option<Json>> {
    let hint = "pass a YAML file with a ClusterConfiguration, a KubeletConfiguration, or both";
    let mut documents = document::of_file(cx, path).await?.ok_or_else(|| document::missing(path, hint))?;
    documents.retain(|document| !document.is_null());

    let is_known = |document: &Json| document["kind"] == CLUSTER.name || document["kind"] == KUBELET.name;
    if !documents.iter().any(is_known) {
        let text = format!("{path} contains neither a ClusterConfiguration nor a KubeletConfiguration");
        let hint = "start the document with `kind: ClusterConfiguration` or `kind: KubeletConfiguration`";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    for (index, document) in documents.iter().enumerate() {
        let name = document["kind"].as_str().unwrap_or("document without a kind");
        if IGNORED.contains(&name) {
            continue;
        }
        if !is_known(document) {
            let text = format!("{path} contains an unsupported document: {name}");
            let hint =
                "remove it, or fix its `kind`: kup supports ClusterConfiguration and KubeletConfiguration";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
        if documents[..index].iter().any(|earlier| earlier["kind"] == name) {
            let text = format!("{path} contains more than one {name}");
            return Err(Failure::last(text).with_hint("merge them into one document").for_certain());
        }
    }

    Ok(documents.into_iter().find(|document| document["kind"] == kind.name))
}

/// Refuses flags in a wrong form. kubeadm accepts any name and value, and the component then does not start.
pub(super) fn check_flags(path: &str, stored: &Json, changes: &Json) -> Result<()> {
    // `extraArgs` is a list since v1beta4, and a map before.
    let is_map = stored["apiVersion"] == "kubeadm.k8s.io/v1beta3";
    let example = if is_map { "profiling: \"false\"" } else { "- { name: profiling, value: \"false\" }" };

    for part in WITH_FLAGS {
        let refuse = |why: String| {
            let text = format!("{path}: `{}.extraArgs` {why}", part[1..].replace('/', "."));
            Failure::last(text).with_hint(format!("write each flag like this: `{example}`")).for_certain()
        };

        let flags: Vec<(&str, &Json)> = match changes.pointer(&format!("{part}/extraArgs")) {
            None | Some(Json::Null) => continue,
            Some(Json::Object(map)) if is_map => {
                map.iter().map(|(name, value)| (name.as_str(), value)).collect()
            }
            Some(Json::Array(list)) if !is_map && has_names(list) => {
                list.iter().map(|entry| (name_of(entry), &entry["value"])).collect()
            }
            Some(_) if is_map => return Err(refuse("must be a map in this cluster".to_string())),
            Some(_) => return Err(refuse("must be a list of names and values".to_string())),
        };

        for (name, value) in flags {
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            if !value.is_null() && (name.starts_with('-') || !is_plain) {
                return Err(refuse(format!("contains `{name}`, which is not a valid flag name")));
            }
            if value.as_str().is_some_and(|text| text.starts_with(['“', '”', '„', '‘', '’'])) {
                return Err(refuse(format!("has curly quotes in the value of `{name}`")));
            }
        }
    }
    Ok(())
}

/// A configuration with the changes of a file.
pub(super) struct MergedConfiguration {
    pub(super) value: Json,
    /// What the lists of the file leave out, such as `apiServer.extraArgs[profiling]`.
    pub(super) omitted: Vec<String>,
}

/// Applies the changes. `keep` says whether a list with names keeps what the file leaves out.
pub(super) fn merged(stored: &Json, changes: &Json, keep: bool) -> MergedConfiguration {
    let mut changes = changes.clone();
    let mut omitted = Vec::new();
    complete_lists("", stored, &mut changes, keep, &mut omitted);

    let mut value = stored.clone();
    merge(&mut value, &changes);
    MergedConfiguration { value, omitted }
}

/// Replaces each list with names in the changes by the whole list that is to be stored.
fn complete_lists(path: &str, stored: &Json, changes: &mut Json, keep: bool, omitted: &mut Vec<String>) {
    match changes {
        Json::Object(fields) => {
            for (key, value) in fields.iter_mut() {
                complete_lists(&below(path, key), &stored[key.as_str()], value, keep, omitted);
            }
        }
        Json::Array(given) if has_names(given) => {
            let old = stored.as_array().map(Vec::as_slice).unwrap_or_default();
            if !has_names(old) {
                return;
            }

            // Removing a flag that is not there must not add an empty list, which would count as a change.
            if stored.is_null() && !given.is_empty() && given.iter().all(is_removal) {
                *changes = Json::Null;
                return;
            }

            let (whole, missing) = with_old_entries(path, old, given);
            if keep && !missing.is_empty() {
                *given = whole;
            } else {
                given.retain(|entry| !is_removal(entry));
                for fields in given.iter_mut().filter_map(Json::as_object_mut) {
                    fields.retain(|_, value| !value.is_null());
                }
            }
            omitted.extend(missing);
        }
        // YAML reads a key without entries as null, for example if a person has turned the only entry into a comment.
        Json::Null => {
            let missing = named_entries(path, stored);
            if keep && !missing.is_empty() {
                changes.clone_from(stored);
            }
            omitted.extend(missing);
        }
        _ => {}
    }
}

/// Returns the entries of all lists with names in a value. Before v1beta4, `extraArgs` is a map.
fn named_entries(path: &str, value: &Json) -> Vec<String> {
    match value {
        Json::Array(list) if has_names(list) => {
            list.iter().map(|entry| format!("{path}[{}]", name_of(entry))).collect()
        }
        Json::Object(flags) if path.ends_with("extraArgs") => {
            flags.keys().map(|name| format!("{path}[{name}]")).collect()
        }
        Json::Object(fields) => {
            fields.iter().flat_map(|(key, field)| named_entries(&below(path, key), field)).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the old list with the given entries merged into it, and the old entries and fields that were not given.
fn with_old_entries(path: &str, old: &[Json], given: &[Json]) -> (Vec<Json>, Vec<String>) {
    let mut whole = Vec::new();
    let mut missing = Vec::new();
    let mut new: Vec<&Json> = given.iter().filter(|entry| !is_removal(entry)).collect();

    for entry in old {
        let name = name_of(entry);
        if given.iter().any(|other| is_removal(other) && name_of(other) == name) {
            continue;
        }

        // Some flags can be repeated, such as `service-account-issuer`. Only their values tell them apart.
        let is_repeated = old.iter().filter(|other| name_of(other) == name).count() > 1;
        let equal = new.iter().position(|other| *other == entry);
        let named = new.iter().position(|other| !is_repeated && name_of(other) == name);

        let mut entry = entry.clone();
        match equal.or(named) {
            Some(index) => {
                let change = new.remove(index);
                for key in entry.as_object().into_iter().flat_map(|fields| fields.keys()) {
                    if change.get(key).is_none() {
                        missing.push(format!("{path}[{name}].{key}"));
                    }
                }
                merge(&mut entry, change);
            }
            None if is_repeated => missing.push(format!("{path}[{name}]={}", content(&entry))),
            None => missing.push(format!("{path}[{name}]")),
        }
        whole.push(entry);
    }

    for change in new {
        let mut entry = json!({});
        merge(&mut entry, change);
        whole.push(entry);
    }
    (whole, missing)
}

/// Returns a text for each setting that goes, changes or comes.
pub(super) fn describe(stored: &Json, wanted: &Json) -> Vec<String> {
    let mut old = IndexMap::new();
    let mut new = IndexMap::new();
    collect_settings("", stored, &mut old);
    collect_settings("", wanted, &mut new);

    let mut texts = Vec::new();
    for (path, was) in &old {
        if !new.contains_key(path) {
            texts.push(format!("remove {path}={was}"));
        }
    }
    for (path, value) in &new {
        match old.get(path) {
            Some(was) if was == value => {}
            Some(was) => texts.push(format!("change {path} from {was} to {value}")),
            None => texts.push(format!("add {path}={value}")),
        }
    }
    texts
}

fn collect_settings(path: &str, value: &Json, settings: &mut IndexMap<String, String>) {
    match value {
        Json::Null => {}
        Json::Object(fields) => {
            for (key, inner) in fields {
                collect_settings(&below(path, key), inner, settings);
            }
        }
        Json::Array(list) if has_names(list) => {
            for entry in list {
                let text = settings.entry(format!("{path}[{}]", name_of(entry))).or_default();
                if !text.is_empty() {
                    text.push_str(" and ");
                }
                text.push_str(&content(entry));
            }
        }
        plain => {
            settings.insert(path.to_string(), plain.to_string());
        }
    }
}

/// Returns an entry without its name: the value of a flag, or the fields of a volume.
fn content(entry: &Json) -> String {
    let mut fields = entry.as_object().cloned().unwrap_or_default();
    fields.retain(|key, _| key != "name");
    if fields.len() == 1 && fields.contains_key("value") {
        return entry["value"].to_string();
    }

    fields.sort_keys();
    Json::Object(fields).to_string()
}

/// Returns whether an entry is only a name with `value: null`.
fn is_removal(entry: &Json) -> bool {
    *entry == json!({ "name": entry["name"], "value": null })
}

fn has_names(list: &[Json]) -> bool {
    list.iter().all(|entry| entry["name"].is_string())
}

fn name_of(entry: &Json) -> &str {
    entry["name"].as_str().unwrap_or_default()
}

fn below(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_string() } else { format!("{path}.{key}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(all: &[(&str, Option<&str>)]) -> Json {
        let list: Vec<Json> =
            all.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
        json!({ "args": list })
    }

    #[test]
    fn a_repeated_flag_loses_none_of_its_values() {
        let stored = flags(&[("issuer", Some("a")), ("issuer", Some("b")), ("v", Some("2"))]);
        let changes = flags(&[("issuer", Some("c")), ("issuer", Some("a")), ("v", None)]);

        let kept = merged(&stored, &changes, true);
        assert_eq!(kept.omitted, ["args[issuer]=\"b\""]);
        assert_eq!(kept.value, flags(&[("issuer", Some("a")), ("issuer", Some("b")), ("issuer", Some("c"))]));
        assert_eq!(merged(&kept.value, &changes, true).value, kept.value);

        let replaced = merged(&stored, &changes, false).value;
        assert_eq!(replaced, flags(&[("issuer", Some("c")), ("issuer", Some("a"))]));
    }

    #[test]
    fn a_key_without_entries_excludes_all_of_them() {
        let stored = json!({ "server": flags(&[("encryption", Some("a"))]), "port": 1 });
        for changes in
            [json!({ "server": { "args": null }, "port": null }), json!({ "server": null, "port": null })]
        {
            let kept = merged(&stored, &changes, true);
            assert_eq!(kept.omitted, ["server.args[encryption]"]);
            assert_eq!(kept.value, json!({ "server": stored["server"] }));
            assert!(merged(&stored, &changes, false).value["server"]["args"].is_null());
        }
    }

    #[test]
    fn the_fields_of_a_volume_count_and_a_list_without_names_is_replaced() {
        let stored = json!({ "volumes": [{ "name": "a", "hostPath": "/a" }], "dns": ["x"] });
        let changes = json!({ "volumes": [{ "name": "a", "readOnly": true }], "dns": ["y"] });

        let kept = merged(&stored, &changes, true);
        assert_eq!(kept.omitted, ["volumes[a].hostPath"]);
        assert_eq!(
            describe(&stored, &kept.value),
            [
                r#"change volumes[a] from {"hostPath":"/a"} to {"hostPath":"/a","readOnly":true}"#,
                r#"change dns from ["x"] to ["y"]"#
            ]
        );
    }
}
