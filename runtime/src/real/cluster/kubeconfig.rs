//! Reads kubeconfigs in the same way as `kubectl`. If several files define the same name, the first one wins.
//! An invalid entry does no harm to a run that does not use it. Relative paths refer to the directory of
//! their file.
//!
//! client-go: tools/clientcmd/loader.go and client_config.go

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use indexmap::IndexMap;
use serde_json::{Value as Json, json};

use super::{ConnectError, unusable};
use crate::file;
use crate::hinted_error::HintedError;
use crate::yaml::{self, YamlDialect};

/// The fields whose values must be texts, or lists of texts (client-go: tools/clientcmd/api/v1/types.go).
const TEXT_FIELDS: &str = "cluster user namespace server tls-server-name proxy-url certificate-authority \
    certificate-authority-data client-certificate client-certificate-data client-key client-key-data token tokenFile \
    username password as as-uid as-groups command args name value client-id client-secret id-token refresh-token";

/// The merged entries of one or several files.
#[derive(Clone, Debug, Default)]
pub(super) struct Kubeconfig {
    current: String,
    contexts: IndexMap<String, Json>,
    clusters: HashMap<String, Json>,
    users: HashMap<String, (Json, PathBuf)>,
    /// The first name that is not a text. It explains why an entry is missing.
    wrong_name: Option<String>,
}

/// A selected context with its cluster and its user.
#[derive(Clone, Debug, Default)]
pub(super) struct SelectedContext {
    /// The name of the context.
    pub(super) context: String,
    /// The namespace of the context.
    pub(super) namespace: String,
    /// The entry of the cluster.
    pub(super) cluster: Json,
    /// The entry of the user.
    pub(super) user: Json,
    /// The file that contains the user.
    pub(super) file: PathBuf,
    /// Whether the kubeconfig selects this context and has no other one.
    pub(super) is_only: bool,
}

impl Kubeconfig {
    /// Reads the files that exist. Returns `None` if there are none.
    pub(super) fn read(files: &[PathBuf]) -> Result<Option<Kubeconfig>, ConnectError> {
        let mut all: Option<Kubeconfig> = None;
        for path in files.iter().filter(|path| path.exists()) {
            let config = all.get_or_insert_default();
            for document in documents(path)? {
                config.add(document, path);
            }
        }
        Ok(all)
    }

    fn add(&mut self, mut document: Json, path: &Path) {
        let wrong_name = ["contexts", "clusters", "users"].into_iter().find_map(|list| {
            let index = document[list].as_array()?.iter().position(|entry| is_no_text(&entry["name"]))?;
            Some(format!("{list}[{index}].name"))
        });
        let wrong_name =
            wrong_name.or(is_no_text(&document["current-context"]).then(|| "current-context".into()));
        if self.wrong_name.is_none() {
            self.wrong_name = wrong_name.map(|field| format!("`{field}` in `{}`", path.display()));
        }
        if self.current.is_empty() {
            self.current = text(&document, "current-context").to_string();
        }
        for (name, context) in entries(&mut document, "contexts", "context") {
            self.contexts.entry(name).or_insert(context);
        }
        for (name, mut cluster) in entries(&mut document, "clusters", "cluster") {
            resolve_paths(path, &mut cluster, &["certificate-authority"]);
            self.clusters.entry(name).or_insert(cluster);
        }
        for (name, mut user) in entries(&mut document, "users", "user") {
            resolve_paths(path, &mut user, &["client-certificate", "client-key", "tokenFile"]);
            // A command without a slash is searched in `PATH`.
            if text(&user["exec"], "command").contains('/') {
                resolve_paths(path, &mut user["exec"], &["command"]);
            }
            self.users.entry(name).or_insert((user, path.to_path_buf()));
        }
    }

    /// Returns the context with the given name, or the current one.
    pub(super) fn select(&self, wanted: Option<&str>) -> Result<SelectedContext, ConnectError> {
        let no_text = |field: &str| {
            let message =
                format!("cannot use the kubeconfig: {field} is a number or a boolean, not a string");
            ConnectError::Invalid(HintedError::new(message, "put the value in quotes"))
        };
        let selected =
            self.find(wanted).map_err(|error| self.wrong_name.as_deref().map_or(error, no_text))?;
        let SelectedContext { context: name, cluster, user, .. } = &selected;
        let entries = [("", &self.contexts[name]), ("the cluster for ", cluster), ("the user for ", user)];
        for (what, entry) in entries {
            if let Some(field) = field_without_text(entry) {
                return Err(no_text(&format!("`{field}` in {what}context `{name}`")));
            }
        }
        Ok(selected)
    }

    fn find(&self, wanted: Option<&str>) -> Result<SelectedContext, ConnectError> {
        let name = wanted.unwrap_or(&self.current);
        let context = self.contexts.get(name).filter(|_| !name.is_empty());
        let known = || self.contexts.keys().cloned().collect();
        let context = context.ok_or_else(|| ConnectError::NoContext { name: name.into(), known: known() })?;
        let lacks = |what: &str, named: &str| match named {
            "" => unusable(name, format!("it has no {what}")),
            named => unusable(name, format!("the kubeconfig has no {what} `{named}`")),
        };
        let cluster = text(context, "cluster");
        let user = text(context, "user");
        let (user, file) = match (user, self.users.get(user)) {
            // A context without a user means anonymous access.
            ("", _) => (json!({}), PathBuf::new()),
            (_, Some((user, file))) => (user.clone(), file.clone()),
            (named, None) => return Err(lacks("user", named)),
        };
        Ok(SelectedContext {
            context: name.to_string(),
            namespace: optional(context, "namespace").unwrap_or_else(|| "default".to_string()),
            cluster: self.clusters.get(cluster).cloned().ok_or_else(|| lacks("cluster", cluster))?,
            user,
            file,
            is_only: self.contexts.len() == 1 && self.current == name,
        })
    }
}

/// Returns the reason why a file cannot be read, without the error number.
pub(super) fn reason(error: &std::io::Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_string()
}

/// Returns a text field of a map. Returns an empty string if the field is missing or is not text.
pub(super) fn text<'a>(map: &'a Json, field: &str) -> &'a str {
    map.get(field).and_then(Json::as_str).unwrap_or_default()
}

/// Returns a text field of a map, unless it is missing or empty.
pub(super) fn optional(map: &Json, field: &str) -> Option<String> {
    Some(text(map, field).to_string()).filter(|text| !text.is_empty())
}

fn is_no_text(value: &Json) -> bool {
    value.is_number()
        || value.is_boolean()
        || value.as_array().is_some_and(|items| items.iter().any(is_no_text))
}

/// Returns the first field of an entry that must be a text, and is not. Extensions can contain anything.
fn field_without_text(entry: &Json) -> Option<&str> {
    match entry {
        Json::Array(items) => items.iter().find_map(field_without_text),
        Json::Object(fields) => {
            fields.iter().filter(|(name, _)| *name != "extensions").find_map(|(name, value)| {
                let is_wrong = is_no_text(value) && TEXT_FIELDS.split_whitespace().any(|field| field == name);
                if is_wrong { Some(name.as_str()) } else { field_without_text(value) }
            })
        }
        _ => None,
    }
}

/// Removes and returns the entries of a list such as `users: [{ name: ann, user: {...} }]`.
fn entries(document: &mut Json, list: &str, field: &str) -> Vec<(String, Json)> {
    let Some(Json::Array(items)) = document.get_mut(list).map(Json::take) else { return Vec::new() };
    let named = items.into_iter().filter_map(|mut item| {
        let name = item.get("name").and_then(Json::as_str)?.to_string();
        let value = item.get_mut(field).map(Json::take).filter(Json::is_object);
        Some((name, value.unwrap_or_else(|| json!({}))))
    });
    named.collect()
}

/// Resolves the paths in some fields relative to the directory of a file.
fn resolve_paths(file: &Path, map: &mut Json, fields: &[&str]) {
    for field in fields {
        let path = text(map, field);
        if !path.is_empty()
            && let Some(folder) = file.parent()
        {
            // Collecting the components again removes any `/./`.
            let path: PathBuf = folder.join(path).components().collect();
            map[*field] = path.display().to_string().into();
        }
    }
}

/// Reads the YAML documents of a file. Errors do not quote the file, because it contains tokens.
fn documents(path: &Path) -> Result<Vec<Json>, ConnectError> {
    let broken = |why: HintedError| {
        let hint = "compare it with a working kubeconfig; `kubectl config view` reads the same file";
        ConnectError::Invalid(why.about(&format!("cannot read kubeconfig `{}`", path.display())).hint(hint))
    };
    let text = file::read_text(path).map_err(|e| broken(reason(&e).into()))?;
    let documents = yaml::documents(&text, YamlDialect::Kubeconfig).map_err(broken)?;
    if documents.iter().all(is_kubeconfig) {
        return Ok(documents);
    }
    // The stricter parser reports the position of the error.
    let place = match kube::config::Kubeconfig::from_yaml(&text) {
        Err(kube::config::KubeconfigError::Parse(error)) => {
            error.location().map(|at| yaml::position(at.line(), at.column())).unwrap_or_default()
        }
        _ => String::new(),
    };
    Err(broken(format!("it is not a kubeconfig{place}").into()))
}

/// Returns whether a document has lists in the same places as a kubeconfig.
fn is_kubeconfig(document: &Json) -> bool {
    let is_list = |list: &&str| matches!(document.get(list), None | Some(Json::Null | Json::Array(_)));
    document.is_null() || (document.is_object() && ["clusters", "contexts", "users"].iter().all(is_list))
}
