//! Parses the objects of a manifest, and finds the API of each object. The Kubernetes API reports
//! the plural name of a kind, and whether it is namespaced.

use std::collections::HashMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use engine::problem::Failure;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::core::GroupVersionKind;
use runtime::action::Context;
use serde_json::{Map, Value as Json};

use crate::verb::Result;
use crate::{api, args, document};

/// The kind of CRDs.
pub(crate) const DEFINITION: &str = "CustomResourceDefinition";

/// The kinds of workloads that have a rollout.
pub(crate) const WORKLOADS: [&str; 3] = ["Deployment", "DaemonSet", "StatefulSet"];

/// An object of a manifest.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ManifestObject {
    /// The identity of the object.
    pub(crate) name: ObjectName,
    /// The content of the object.
    pub(crate) json: Json,
}

/// The identity of an object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ObjectName {
    /// The API group and version, such as `apps/v1`.
    pub(crate) version: String,
    pub(crate) kind: String,
    /// The namespace; empty if there is none.
    pub(crate) namespace: String,
    /// The name of the object.
    pub(crate) name: String,
}

impl ObjectName {
    /// Formats the identity for the journal.
    pub(crate) fn key(&self) -> String {
        format!("{} {} {} {}", self.version, self.kind, self.namespace, self.name)
    }

    /// Parses the identity from the journal.
    pub(crate) fn read(key: &str) -> Option<ObjectName> {
        let words: Vec<String> = key.split(' ').map(str::to_string).collect();
        let [version, kind, namespace, name] = words.try_into().ok()?;
        Some(ObjectName { version, kind, namespace, name })
    }

    /// Formats the identity for messages.
    pub(crate) fn title(&self) -> String {
        match self.namespace.as_str() {
            "" => format!("{} {}", self.kind, self.name),
            namespace => format!("{} {namespace}/{}", self.kind, self.name),
        }
    }

    fn group(&self) -> &str {
        self.version.split_once('/').map_or("", |(group, _)| group)
    }
}

impl ManifestObject {
    /// Returns whether the object is a CRD.
    pub(crate) fn is_definition(&self) -> bool {
        self.name.kind == DEFINITION
    }

    /// Returns whether the object is the CRD of another object.
    pub(crate) fn defines(&self, other: &ObjectName) -> bool {
        self.is_definition()
            && self.json["spec"]["group"] == other.group()
            && self.json["spec"]["names"]["kind"] == other.kind.as_str()
    }
}

/// Reads the objects in the file of a step: first the CRDs, then the namespaces, then the others in their original order.
pub(crate) async fn of_file(cx: &Context) -> Result<Vec<ManifestObject>> {
    let path = args::path(cx, "file")?.display().to_string();
    let Some(documents) = document::of_file(cx, &path).await? else {
        return Err(document::missing(
            &path,
            "specify a YAML file in the playbook's directory; kup does not download manifests, so save the file first",
        ));
    };
    let namespace = args::text(cx, "namespace")?;
    let mut objects = objects(documents, namespace).map_err(|failure| document::in_file(&path, failure))?;
    if objects.is_empty() {
        return Err(Failure::last(format!("{path} contains no objects")).for_certain());
    }
    objects.sort_by_key(|object| (!object.is_definition(), object.name.kind != "Namespace"));
    Ok(objects)
}

/// Reads the objects in YAML documents. `namespace` is the default for objects without a namespace.
pub(crate) fn objects(documents: Vec<Json>, namespace: &str) -> Result<Vec<ManifestObject>> {
    let mut found = Vec::new();
    for document in documents {
        let is_list = document["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        match document["items"].as_array().filter(|_| is_list) {
            Some(items) => found.extend(items.iter().cloned()),
            None if document.is_null() || document.as_object().is_some_and(Map::is_empty) => {}
            None => found.push(document),
        }
    }
    found.into_iter().map(|json| object(json, namespace)).collect()
}

/// Moves `stringData` of a Secret to `data`, as the API does. The API does not track the owner of
/// moved keys, so a key that is later removed from the file would stay.
fn encode_text(secret: &mut Json, name: &ObjectName) -> Result<()> {
    // The error of the API for another type would quote the value.
    for field in ["stringData", "data"] {
        let wrong =
            |why: String, hint: &str| Err(Failure::last(format!("{}: {why}", name.title())).with_hint(hint));
        if !secret[field].is_null() && !secret[field].is_object() {
            let hint = "write each entry as `key: value`, with a space after the `:`";
            return wrong(format!("`{field}` is not a map"), hint);
        }
        let mut values = secret[field].as_object().into_iter().flatten();
        if let Some((key, _)) = values.find(|(_, value)| !value.is_string() && !value.is_null()) {
            return wrong(format!("`{field}.{key}` is not a string"), "quote the value");
        }
    }
    if !secret["stringData"].as_object().is_some_and(|texts| texts.values().all(Json::is_string)) {
        return Ok(());
    }
    let Some(Json::Object(texts)) = secret.as_object_mut().and_then(|map| map.shift_remove("stringData"))
    else {
        return Ok(());
    };
    if secret["data"].is_null() {
        secret["data"] = Json::Object(Map::new());
    }
    for (key, text) in texts {
        secret["data"][key] = STANDARD.encode(text.as_str().unwrap_or_default()).into();
    }
    Ok(())
}

fn object(mut json: Json, namespace: &str) -> Result<ManifestObject> {
    let text = |value: &Json, what: &str| {
        match value.as_str() {
        _ if value.is_null() || value == "" => Err(Failure::last(format!("an object has no {what}")).with_hint(
            "each document needs `apiVersion`, `kind` and `metadata.name`; `generateName` cannot be applied",
        )),
        Some(text) if !text.contains(' ') => Ok(text.to_string()),
        _ => Err(Failure::last(format!("an object has an invalid {what}"))
            .with_hint("use a string without spaces, and quote numbers")),
    }
    };
    let kind = text(&json["kind"], "`kind`")?;
    let about = |failure: Failure| Failure { message: format!("{} ({kind})", failure.message), ..failure };
    let name = ObjectName {
        version: text(&json["apiVersion"], "`apiVersion`").map_err(about)?,
        name: text(&json["metadata"]["name"], "`metadata.name`").map_err(about)?,
        namespace: match &json["metadata"]["namespace"] {
            Json::Null => namespace.to_string(),
            Json::String(own) => own.clone(),
            other => text(other, "`metadata.namespace`").map_err(about)?,
        },
        kind: kind.clone(),
    };
    if name.kind == "Secret" && name.version == "v1" {
        encode_text(&mut json, &name)?;
    }
    Ok(ManifestObject { name, json })
}

/// Finds the API of objects, and caches the resources of each API group.
pub(crate) struct ApiLookup {
    kube: kube::Client,
    known: HashMap<String, Option<Vec<APIResource>>>,
}

impl ApiLookup {
    /// Creates an empty cache.
    pub(crate) fn new(kube: kube::Client) -> ApiLookup {
        ApiLookup { kube, known: HashMap::new() }
    }

    /// Returns the resources of an API group and version, without subresources.
    async fn resources(&mut self, version: &str) -> Result<impl Iterator<Item = &APIResource>> {
        if !self.known.contains_key(version) {
            let what = format!("list the kinds of {version}");
            let list = if version.contains('/') {
                api::find(&what, self.kube.list_api_group_resources(version)).await?
            } else {
                api::find(&what, self.kube.list_core_api_resources(version)).await?
            };
            self.known.insert(version.to_string(), list.map(|list| list.resources));
        }
        Ok(self.known[version].iter().flatten().filter(|resource| !resource.name.contains('/')))
    }

    /// Returns the kind of an API that a user means with a word such as `deployment`.
    pub(crate) async fn kind_in(&mut self, version: &str, word: &str) -> Result<Option<String>> {
        let is_meant =
            |resource: &&APIResource| resource.kind.eq_ignore_ascii_case(word) || resource.name == word;
        Ok(self.resources(version).await?.find(is_meant).map(|resource| resource.kind.clone()))
    }

    /// Returns the API of an object, or `None` if its kind does not exist. Removes the namespace
    /// from the name if the kind is not namespaced.
    pub(crate) async fn api_of(&mut self, name: &mut ObjectName) -> Result<Option<Api<DynamicObject>>> {
        let found = self.resources(&name.version).await?.find(|resource| resource.kind == name.kind).cloned();
        let Some(found) = found else { return Ok(None) };
        let (group, version) = name.version.split_once('/').unwrap_or(("", &name.version));
        let gvk = GroupVersionKind::gvk(group, version, &name.kind);
        let resource = ApiResource::from_gvk_with_plural(&gvk, &found.name);
        Ok(Some(if found.namespaced {
            Api::namespaced_with(self.kube.clone(), &name.namespace, &resource)
        } else {
            name.namespace.clear();
            Api::all_with(self.kube.clone(), &resource)
        }))
    }
}

/// Returns the failure for an unknown kind.
pub(crate) fn unknown(name: &ObjectName) -> Failure {
    Failure::last(format!("the API server does not serve kind {} in {}", name.kind, name.version))
        .with_hint("if its CustomResourceDefinition is in another file, apply that one first; `kubectl api-resources` lists all kinds")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "# a comment alone\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: { name: a }\ndata: { mode: \"0644\" }\n---\n\
        apiVersion: v1\nkind: List\nitems:\n- { apiVersion: apps/v1, kind: DaemonSet, metadata: { name: b, namespace: net }, spec: { mode: 0644 } }\n---\n";

    #[test]
    fn reads_documents_and_lists() {
        let found = objects(document::documents(TEXT).unwrap(), "default").unwrap();
        let titles: Vec<String> = found.iter().map(|object| object.name.title()).collect();
        assert_eq!(titles, ["ConfigMap default/a", "DaemonSet net/b"]);
        assert_eq!(
            (&found[0].json["data"]["mode"], &found[1].json["spec"]["mode"]),
            (&"0644".into(), &420.into())
        );
        assert_eq!(ObjectName::read(&found[1].name.key()), Some(found[1].name.clone()));
    }

    #[test]
    fn encodes_the_text_of_a_secret() {
        let text = "apiVersion: v1\nkind: Secret\nmetadata: { name: a }\nstringData: { b: hi }\ndata: { a: AA==, b: AA== }\n";
        let found = objects(document::documents(text).unwrap(), "default").unwrap();
        assert_eq!(found[0].json["data"], serde_json::json!({ "a": "AA==", "b": "aGk=" }));
        assert_eq!(found[0].json.get("stringData"), None);
    }

    #[test]
    fn rejects_an_object_without_a_valid_name() {
        let pod = document::documents("apiVersion: v1\nkind: Pod\nmetadata: { generateName: a- }\n").unwrap();
        let failure = objects(pod, "default").unwrap_err();
        assert_eq!(failure.message, "an object has no `metadata.name` (Pod)");
        for (metadata, field) in
            [("name: a b", "name"), ("name: 7", "name"), ("name: a, namespace: 2024", "namespace")]
        {
            let pod =
                document::documents(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{ {metadata} }}\n"))
                    .unwrap();
            let expected = format!("an object has an invalid `metadata.{field}` (Pod)");
            assert_eq!(objects(pod, "default").unwrap_err().message, expected);
        }
    }
}
