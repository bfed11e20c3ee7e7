//! The notes of runs on the Lease `kube-system/kup`. They are annotations, which stay when the lease is released. So each
//! machine can see which runs have changed the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use super::lease::{NAME, NAMESPACE};
use crate::port::Ports;

/// The start of the name of each annotation. The ID of a run follows.
const PREFIX: &str = "runs.kup.dev/";

/// How long a request may take. A run that repairs the API must not wait for it.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the notes by the IDs of their runs. Hosts without a cluster have none.
pub async fn read(ports: &Ports) -> Result<BTreeMap<String, String>, String> {
    let Some(api) = api(ports) else { return Ok(BTreeMap::new()) };
    let lease = answer(api.get_opt(NAME)).await?;

    let mut notes = BTreeMap::new();
    for (name, text) in lease.and_then(|lease| lease.metadata.annotations).unwrap_or_default() {
        if let Some(run) = name.strip_prefix(PREFIX) {
            notes.insert(run.to_string(), text);
        }
    }
    Ok(notes)
}

/// Writes the notes of some runs, and removes those without a text. The caller must have the lock.
pub async fn write(ports: &Ports, notes: BTreeMap<String, Option<String>>) -> Result<(), String> {
    let Some(api) = api(ports).filter(|_| !notes.is_empty()) else { return Ok(()) };
    let annotations: BTreeMap<String, Option<String>> =
        notes.into_iter().map(|(run, text)| (format!("{PREFIX}{run}"), text)).collect();
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    answer(api.patch(NAME, &PatchParams::default(), &patch)).await.map(drop)
}

fn api(ports: &Ports) -> Option<Api<Lease>> {
    Some(Api::namespaced(ports.kube.clone()?, NAMESPACE))
}

async fn answer<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, String> {
    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err("the API server is not responding".to_string()),
    }
}
