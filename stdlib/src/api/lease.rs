//! Keeps records for later runs in the annotations of a Lease.

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use serde::de::DeserializeOwned;

use super::{SYSTEM, annotation, call, find, find_in};
use crate::basics::*;

pub(crate) const LEASE: &str = "kup-unfinished";

/// Reads a record, if it exists and kup may read it.
pub(crate) async fn read<T: DeserializeOwned>(kube: &kube::Client, key: &str) -> Result<Option<T>> {
    let lease = find_in::<Lease>(&format!("read the lease {LEASE}"), kube, SYSTEM, LEASE).await;
    let Some(lease) = if_available(lease)?.flatten() else { return Ok(None) };
    Ok(annotation(&lease.metadata, key).and_then(|text| serde_json::from_str(text).or_log()))
}

/// Replaces or removes a record.
pub(crate) async fn write(kube: &kube::Client, key: &str, text: Option<String>) -> Result<()> {
    let leases = Api::<Lease>::namespaced(kube.clone(), SYSTEM);
    let what = format!("write the lease {LEASE}");
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: text } } }));
    if find(&what, leases.patch(LEASE, &PatchParams::default(), &patch)).await?.is_some() || text.is_none() {
        return Ok(());
    }

    let annotations = text.map(|text| [(key.to_string(), text)].into());
    let metadata = ObjectMeta { name: Some(LEASE.to_string()), annotations, ..ObjectMeta::default() };
    call(&what, leases.create(&PostParams::default(), &Lease { metadata, spec: None })).await.map(drop)
}
