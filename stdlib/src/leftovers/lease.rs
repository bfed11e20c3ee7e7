//! The Lease whose annotations record unfinished work. Each run has the permissions for it, and it outlives a node.

use std::collections::BTreeMap;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};

use crate::verb::*;

pub(super) const LEASE: &str = api::lease::LEASE;

/// Reads all records.
pub(crate) async fn annotations(kube: &kube::Client) -> Result<BTreeMap<String, String>> {
    let lease = api::find_in::<Lease>(&format!("read the lease {LEASE}"), kube, api::SYSTEM, LEASE).await?;
    Ok(lease.and_then(|lease| lease.metadata.annotations).unwrap_or_default())
}

/// Adds or removes a record. A merge patch changes only its key, so lanes do not disturb each other.
pub(crate) async fn annotate(kube: &kube::Client, key: &str, text: Option<&str>) -> Result<()> {
    let leases = Api::<Lease>::namespaced(kube.clone(), api::SYSTEM);
    let what = format!("write the lease {LEASE}");
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: text } } }));
    let params = PatchParams::default();
    if api::find(&what, leases.patch(LEASE, &params, &patch)).await?.is_some() || text.is_none() {
        return Ok(());
    }

    let metadata = ObjectMeta { name: Some(LEASE.to_string()), ..ObjectMeta::default() };
    let empty = Lease { metadata, spec: None };
    // Another lane can create it first.
    api::unless(&[409], &what, leases.create(&PostParams::default(), &empty)).await?;
    api::call(&what, leases.patch(LEASE, &params, &patch)).await.map(drop)
}
