//! The file of `--notify`. It has the Alertmanager in which kup silences the alerts of nodes that it takes out of service,
//! and the owners of namespaces, who get a message before kup moves their pods.
//!
//! Only this file has addresses. A namespace has the name of its owners, because otherwise everyone who can change a
//! namespace could let kup send requests to any address.

mod owners;
mod silences;

use std::collections::BTreeMap;
use std::path::Path;

use dsl::value::Secret;
use runtime::secret::Secrets;
use serde::Deserialize;
use stdlib::hosts;

use crate::files::loader;
use crate::files::paths::folder_of;
use crate::{Error, Result};

pub(crate) use self::owners::NamespaceOwners;
pub(crate) use self::silences::Silences;

const SEE_EXAMPLE: &str = "see `kup doc monitoring` for an example";

/// The file that switches the silences and messages off.
const NO_FILE: &str = "/dev/null";

/// A hint for a run that continues on another machine, or in another shell.
const HOW_TO_SWITCH_OFF: &str = "to continue without silences and notifications, add `--notify /dev/null`";

/// The content of the file, with the content of its secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NotifyConfig {
    pub(crate) alertmanager: Option<Alertmanager>,
    /// The addresses of the owners, by the name that the annotation of a namespace has.
    pub(crate) owners: BTreeMap<String, String>,
}

/// Where and how to silence alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Alertmanager {
    /// The URL, without a slash at the end.
    url: String,
    /// The label of alerts that names the node.
    label: String,
    /// The value of the HTTP header, if the server needs a login.
    authorization: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NotifyFile {
    alertmanager: Option<Entry>,
    #[serde(default)]
    owners: BTreeMap<String, toml::Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    url: String,
    label: Option<String>,
    authorization: Option<toml::Value>,
}

impl NotifyConfig {
    /// Reads a file. Without `secrets`, the file is only checked: a simulated run sends nothing.
    pub(crate) async fn read(path: &Path, secrets: Option<&Secrets>) -> Result<NotifyConfig> {
        if path == Path::new(NO_FILE) {
            return Ok(NotifyConfig::default());
        }
        let text = loader::read(path, "notify file").map_err(|error| error.hint(HOW_TO_SWITCH_OFF))?;
        let wrong = |why: &str| invalid(path, why);
        let file: NotifyFile = loader::toml(path, &text).map_err(|error| error.hint(SEE_EXAMPLE))?;

        let mut notify = NotifyConfig::default();
        if let Some(Entry { url, label, authorization }) = file.alertmanager {
            let label = label.unwrap_or_else(|| "node".to_string());
            if !is_url(&url) {
                return Err(wrong("the Alertmanager `url` must look like http://alertmanager.example:9093"));
            }
            if !is_label(&label) {
                return Err(wrong(&format!("`{label}` is not a valid label name")));
            }
            let authorization = match authorization {
                Some(value) => Some(reveal(path, "authorization", value, secrets).await?),
                None => None,
            };
            let url = url.trim_end_matches('/').to_string();
            notify.alertmanager = Some(Alertmanager { url, label, authorization });
        }

        for (name, value) in file.owners {
            // A simulated run does not read secrets.
            let is_known = secrets.is_some() || value.is_str();
            let address = reveal(path, &name, value, secrets).await?;
            if is_known && !is_url(&address) {
                return Err(wrong(&format!("the URL for `{name}` must start with http:// or https://")));
            }
            notify.owners.insert(name, address);
        }
        Ok(notify)
    }
}

/// Returns a value of the file at `path`. A secret is written as in a values file, and is empty without `secrets`.
async fn reveal(path: &Path, name: &str, value: toml::Value, secrets: Option<&Secrets>) -> Result<String> {
    if let toml::Value::String(text) = value {
        return Ok(text);
    }

    let neither = format!("`{name}` must be a string or a reference such as `{{ env = \"NAME\" }}`");
    let mut secret = hosts::secret_reference(value).ok_or_else(|| invalid(path, &neither))?;
    // As in a hosts file, relative paths start at the folder of the file.
    if let Secret::File(file) = &mut secret {
        *file = folder_of(path)?.join(&*file).to_string_lossy().into_owned();
    }

    let Some(secrets) = secrets else { return Ok(String::new()) };
    let failed = |why: &str| Error::environment(format!("`{name}`: {why}")).hint(HOW_TO_SWITCH_OFF);
    secrets.reveal(&secret).await.map_err(|failure| failed(&failure.message))
}

fn invalid(path: &Path, why: &str) -> Error {
    Error::usage(format!("`{}`: {why}", path.display())).hint(SEE_EXAMPLE)
}

fn is_url(text: &str) -> bool {
    ["http://", "https://"].iter().any(|scheme| text.len() > scheme.len() && text.starts_with(scheme))
}

/// Source: <https://prometheus.io/docs/concepts/data_model/>
fn is_label(text: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_';
    text.starts_with(is_letter) && text.chars().all(|c| is_letter(c) || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::Arc;

    use runtime::real::LocalSecrets;

    use super::*;

    /// Reads a file, in a folder with a secret.
    fn read(text: &str, is_real: bool) -> Result<NotifyConfig> {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify.toml");
        fs::write(&path, text).unwrap();
        fs::write(folder.path().join("hook"), "https://hooks.example/secret\n").unwrap();
        let secrets = Secrets::new(Arc::new(LocalSecrets { playbook_dir: "/".into() }));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(NotifyConfig::read(&path, is_real.then_some(&secrets)))
    }

    #[test]
    fn a_file_has_alertmanager_and_the_addresses_of_owners() {
        let text = "[alertmanager]\nurl = \"http://a:9093/\"\n[owners]\nshop = \"http://b\"\npay = { file = \"hook\" }\n";
        let notify = read(text, true).unwrap();
        let alertmanager =
            Alertmanager { url: "http://a:9093".to_string(), label: "node".to_string(), authorization: None };
        assert_eq!(notify.alertmanager, Some(alertmanager));
        assert_eq!(notify.owners["shop"], "http://b");
        assert_eq!(notify.owners["pay"], "https://hooks.example/secret");
    }

    #[test]
    fn a_simulated_run_needs_no_secrets() {
        let text = "[owners]\npay = { env = \"KUP_NO_SUCH_VARIABLE\" }\n";
        let error = read(text, true).unwrap_err();
        assert!(error.message.contains("$KUP_NO_SUCH_VARIABLE is not set"), "{error:?}");
        assert!(error.hints[0].contains(&format!("--notify {NO_FILE}")), "{error:?}");
        assert!(read(text, false).is_ok());
        assert!(read("[owners]\nshop = \"hooks\"", false).is_err());
    }

    #[test]
    fn mistakes_are_reported() {
        for (text, why) in [
            ("[alertmanager]\nurl = \"a:9093\"", "must look like http://"),
            ("[alertmanager]\nurl = \"http://a\"\nlabel = \"a-b\"", "`a-b` is not a valid label name"),
            ("[alertmanager]\nurl = \"http://a\"\nlabels = \"a\"", "unknown field `labels`"),
            ("[owners]\nshop = \"b\"", "the URL for `shop`"),
            ("[owners]\nshop = 1", "`shop` must be a string"),
        ] {
            let error = read(text, true).unwrap_err();
            assert!(error.message.contains(why), "{text}: {error:?}");
        }
    }
}
