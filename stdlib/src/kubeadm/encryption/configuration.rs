//! An EncryptionConfiguration, and the rules for a sequence of them. No message contains any text from a file, except for the
//! names of resources and keys.

use serde_json::Value as Json;

use crate::document;
use crate::verb::PLACEHOLDER;

/// The entries of a file in their order: a resource or a wildcard, with its keys.
#[derive(PartialEq)]
pub(super) struct EncryptionConfiguration(Vec<(String, Vec<EncryptionKey>)>);

/// It has no `Debug`, so that it cannot be printed.
#[derive(Clone, PartialEq)]
struct EncryptionKey {
    provider: String,
    name: String,
    /// The secret, or the API version of a KMS plugin.
    material: String,
}

/// The keys of a resource that is stored as plain text.
static PLAIN: [EncryptionKey; 1] =
    [EncryptionKey { provider: String::new(), name: String::new(), material: String::new() }];

impl EncryptionConfiguration {
    /// Returns `None` for an invalid file. The parser's error could quote a key.
    pub(super) fn parse(text: &str) -> Option<EncryptionConfiguration> {
        if text == PLACEHOLDER {
            let key = EncryptionKey { provider: "aescbc".into(), ..PLAIN[0].clone() };
            return Some(EncryptionConfiguration(vec![("secrets".into(), vec![key])]));
        }

        let [file] = <[Json; 1]>::try_from(document::documents(text).ok()?).ok()?;
        let mut entries = Vec::new();
        for entry in file["resources"].as_array()? {
            let providers = entry["providers"].as_array()?.iter().map(keys_of);
            let keys = providers.collect::<Option<Vec<_>>>()?.concat();
            keys.first()?;
            for resource in entry["resources"].as_array()? {
                let (resource, group) = split(resource.as_str()?);
                entries.push((format!("{resource}.{group}").trim_end_matches('.').to_string(), keys.clone()));
            }
        }
        (file["kind"] == "EncryptionConfiguration").then_some(EncryptionConfiguration(entries))
    }

    /// Returns the keys that read a resource. The first one also writes it.
    fn keys(&self, resource: &str) -> Vec<&EncryptionKey> {
        // The API server joins the entries with the same name, and prefers a name to a wildcard.
        for name in [resource, format!("*.{}", split(resource).1).trim_end_matches('.'), "*.*"] {
            let entries = self.0.iter().filter(|(known, _)| known == name);
            let keys: Vec<&EncryptionKey> = entries.flat_map(|(_, keys)| keys).collect();
            if !keys.is_empty() {
                return keys;
            }
        }
        vec![&PLAIN[0]]
    }

    /// Returns whether objects of a resource, such as `deployments.apps`, can be encrypted.
    pub(super) fn covers(&self, resource: &str) -> bool {
        self.keys(resource).iter().any(|key| **key != PLAIN[0])
    }

    /// Returns whether that can be so for any resource of an API group.
    pub(super) fn covers_group(&self, group: &str) -> bool {
        self.0.iter().any(|(name, _)| [group, "*"].contains(&split(name).1) && self.covers(name))
    }
}

fn split(resource: &str) -> (&str, &str) {
    resource.split_once('.').unwrap_or((resource, ""))
}

fn keys_of(provider: &Json) -> Option<Vec<EncryptionKey>> {
    let (kind, settings) = provider.as_object()?.iter().find(|(_, settings)| !settings.is_null())?;
    let key = |name: &Json, material: &str| {
        let name = name.as_str()?.to_string();
        Some(EncryptionKey { provider: kind.clone(), name, material: material.to_string() })
    };
    match kind.as_str() {
        "identity" => Some(PLAIN.to_vec()),
        "kms" => Some(vec![key(&settings["name"], settings["apiVersion"].as_str().unwrap_or("v1"))?]),
        "aescbc" | "aesgcm" | "secretbox" => settings["keys"]
            .as_array()?
            .iter()
            .map(|one| key(&one["name"], one["secret"].as_str()?))
            .collect(),
        _ => None,
    }
}

/// A configuration with its name for messages.
pub(super) type NamedConfiguration<'a> = (&'a str, &'a EncryptionConfiguration);

/// Returns why a rotation from the `current` file would leave objects unreadable, if it would.
pub(super) fn inconsistency(
    current: Option<NamedConfiguration>,
    [added, first, only]: [NamedConfiguration; 3],
) -> Option<String> {
    // Any current key may be in use. A resumed run compares `added` with a node that already has `first`.
    let mut needs: Vec<(NamedConfiguration, NamedConfiguration, usize)> = Vec::new();
    needs.extend(current.map(|current| (added, current, usize::MAX)));
    needs.push((added, first, usize::MAX));
    // During a round, and in its rollback, each file must read what its neighbor writes.
    needs.extend([(first, added, 1), (only, first, 1), (first, only, 1)]);
    needs.extend(current.map(|current| (current, added, 1)));

    for ((reader, own), (writer, other), count) in needs {
        // A wildcard stands for the resources that neither file names.
        for (resource, _) in own.0.iter().chain(&other.0) {
            let known = own.keys(resource);
            for key in other.keys(resource).into_iter().take(count) {
                let is_namesake =
                    |one: &&EncryptionKey| (&one.provider, &one.name) == (&key.provider, &key.name);
                let lack = if known.iter().any(|one| is_namesake(one) && *one != key) {
                    format!("has another key named `{}`", key.name)
                } else if known.contains(&key) {
                    continue;
                } else if *key == PLAIN[0] {
                    "lacks the `identity` provider".to_string()
                } else {
                    format!("lacks the {} key `{}`", key.provider, key.name)
                };
                return Some(format!(
                    "{reader} cannot read the `{resource}` that {writer} stores: it {lack}"
                ));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `secrets,configmaps=new,old,-; *.*=old`. `-` is `identity`, and `old'` is a second key named `old`.
    fn file(short: &str) -> EncryptionConfiguration {
        let provider = |key: &str| match key {
            "-" => "{identity: {}}".to_string(),
            _ => format!("{{aescbc: {{keys: [{{name: {}, secret: \"s3cr3t{key}\"}}]}}}}", &key[..3]),
        };
        let mut text = "kind: EncryptionConfiguration\nresources:\n".to_string();
        for (resources, keys) in short.split("; ").filter_map(|entry| entry.split_once('=')) {
            let providers = keys.split(',').map(provider).collect::<Vec<_>>().join(", ");
            text += &format!(
                "- resources: {:?}\n  providers: [{providers}]\n",
                Vec::from_iter(resources.split(','))
            );
        }
        EncryptionConfiguration::parse(&text).unwrap()
    }

    fn judge(files: [&str; 4]) -> String {
        let [now, added, first, only] = files.map(file);
        let rounds = [("added", &added), ("first", &first), ("only", &only)];
        inconsistency(Some(("now", &now)), rounds).unwrap_or_default()
    }

    #[test]
    fn covers_names_and_wildcards_except_for_plain_text() {
        let named = file("secrets=old; pandas.zoo.example=-,old; *.apps=old");
        assert!(["secrets", "pandas.zoo.example", "deployments.apps"].iter().all(|one| named.covers(one)));
        assert!(!named.covers("configmaps") && !named.covers("bears.zoo.example"));
        assert!(named.covers_group("") && named.covers_group("apps") && !named.covers_group("batch"));

        let core = file("events=-; *.=old");
        assert!(core.covers("pods") && !core.covers("events") && !core.covers("jobs.batch"));
        let all = file("*.apps=-; *.*=old");
        assert!(all.covers("pods") && all.covers("jobs.batch") && !all.covers("deployments.apps"));
        assert!(all.covers_group("") && all.covers_group("batch"));
    }

    #[test]
    fn accepts_rounds_that_keep_everything_readable() {
        for files in [
            ["*.*=old", "*.*=old,new", "*.*=new,old", "*.*=new"],
            ["*.*=new,old", "*.*=old,new", "*.*=new,old", "*.*=new"],
            ["a=old,-", "a=old,new,-", "a=new,old,-", "a=new"],
            // These start and stop encrypting `b`.
            ["a=old", "a=old; b=-,new", "a=old; b=new,-", "a=old; b=new"],
            ["a,b=old", "a=old; b=old,-", "a=old; b=-,old", "a=old"],
        ] {
            assert_eq!(judge(files), "", "{files:?}");
        }
    }

    #[test]
    fn refuses_rounds_that_strand_objects() {
        for (files, reader, resource, lack) in [
            (["a,b=old", "a=old,new", "a=new,old", "a=new"], "added", "b", "lacks the aescbc key `old`"),
            (["*.*=old", "*.=old,new", "*.=new,old", "*.=new"], "added", "*.*", "key `old`"),
            (["a,b=old", "a,b=old,new", "a,b=new,old", "a=new"], "only", "b", "key `new`"),
            (["a=old,-", "a=old,new", "a=new,old", "a=new"], "added", "a", "`identity` provider"),
            (["a=old'", "a=old,new", "a=new,old", "a=new"], "added", "a", "another key named `old`"),
            (["a=old", "a=old,new", "a=new,old", "a=new'"], "only", "a", "another key named `new`"),
            (["a=old", "a=old,new", "a=old,new", "a=new"], "only", "a", "key `old`"),
            (["a=old", "a=old,new", "a=new", "a=new"], "first", "a", "key `old`"),
            (["a=old", "a=old", "a=new,old", "a=new"], "added", "a", "key `new`"),
            (["a=old", "a=new,old", "a=new,old", "a=new"], "now", "a", "key `new`"),
            (["a=new", "a=old,new", "a=new,old", "a=new"], "now", "a", "key `old`"),
        ] {
            let said = judge(files);
            assert!(said.starts_with(&format!("{reader} cannot read the `{resource}`")), "{files:?}: {said}");
            assert!(said.ends_with(lack) && !said.contains("s3cr3t"), "{files:?}: {said}");
        }
    }

    #[test]
    fn rejects_other_files() {
        let entry = |providers: &str| {
            format!(
                "kind: EncryptionConfiguration\nresources: [{{resources: [a], providers: [{providers}]}}]"
            )
        };
        for text in ["", "words", "kind: Pod\nresources: []", "{", &entry(""), &entry("{rot13: {}}")] {
            assert!(EncryptionConfiguration::parse(text).is_none(), "{text}");
        }
        assert!(
            EncryptionConfiguration::parse(&entry("{kms: {name: vault, apiVersion: v2}}"))
                .unwrap()
                .covers("a")
        );
    }
}
