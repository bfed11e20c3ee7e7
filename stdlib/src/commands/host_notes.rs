//! The files in which a run records on a host what its steps have done there.

use engine::problem::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::host::{FOLDER, Host};
use crate::verb::Result;

pub(super) fn path(host: &Host, name: &str) -> String {
    // On the local machine, kup may run without root.
    if host.is_local() { format!("/var/tmp/kup-{name}") } else { format!("{FOLDER}/{name}") }
}

/// Reads a JSON note, or returns `None` if it does not exist.
pub(super) async fn read<T: DeserializeOwned>(host: &Host, name: &str) -> Result<Option<T>> {
    let path = path(host, name);
    let Some(text) = host.read(&path).await? else { return Ok(None) };
    serde_json::from_str(&text).map(Some).map_err(|why| {
        Failure::last(format!("{path} on {} is corrupt: {why}", host.name))
            .with_hint("restore the step's files by hand, and delete this file")
    })
}

pub(super) async fn write<T: Serialize + Sync>(host: &Host, name: &str, note: &T) -> Result<()> {
    let text = json!(note).to_string();
    host.write(&path(host, name), &text, 0o600).await
}
