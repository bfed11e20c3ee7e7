//! Keeps records for later runs in the annotations of a Lease, which every run may write, and which outlives any node.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use engine::problem::Failure;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{SYSTEM, call, find, find_in, unless};
use crate::verb::Result;

const LEASE: &str = "kup-unfinished";

/// Open cluster regressions. A checkpoint removes the record after their repair.
pub(crate) const REGRESSIONS: &str = "kup.dev/regressions";

/// The crash loops that paused a run. The record expires after a week.
pub(crate) const CRASHING: &str = "kup.dev/crashing";

/// The prefix for an `after` block that is still due. `end attachment` removes the record.
pub(crate) const AFTER: &str = "kup.dev/after-";

/// The prefix for a pending change without a host. The driver removes the record once the change is applied or undone.
pub(crate) const PENDING: &str = "kup.dev/pending-";

/// The content of a record. Each reader decides whether it can continue without an unparsable one.
pub(crate) enum RecordContent<T> {
    Absent,
    Valid(T),
    Unparsable(UnparsableRecord),
}

/// Describes an unparsable record.
pub(crate) struct UnparsableRecord {
    message: String,
    hint: String,
}

impl UnparsableRecord {
    pub(crate) fn failure(self) -> Failure {
        Failure::last(self.message).with_hint(self.hint)
    }

    pub(crate) fn warning(self) -> String {
        format!("{}; {}", self.message, self.hint)
    }
}

/// An annotation that holds a `T`: as JSON, or verbatim for `str`.
pub(crate) struct LeaseRecord<'k, T: ?Sized> {
    key: &'k str,
    content: PhantomData<T>,
}

impl<'k, T: ?Sized> LeaseRecord<'k, T> {
    pub(crate) const fn at(key: &'k str) -> Self {
        LeaseRecord { key, content: PhantomData }
    }

    pub(crate) async fn remove(&self, kube: &kube::Client) -> Result<()> {
        annotate(kube, self.key, None).await
    }
}

impl LeaseRecord<'_, str> {
    pub(crate) async fn read_text(&self, kube: &kube::Client) -> Result<Option<String>> {
        Ok(annotations(kube).await?.remove(self.key))
    }

    pub(crate) async fn write_text(&self, kube: &kube::Client, text: &str) -> Result<()> {
        annotate(kube, self.key, Some(text)).await
    }
}

impl<T: Serialize + DeserializeOwned> LeaseRecord<'_, T> {
    pub(crate) async fn read(&self, kube: &kube::Client) -> Result<RecordContent<T>> {
        Ok(annotations(kube).await?.get(self.key).map_or(RecordContent::Absent, |text| parse(self.key, text)))
    }

    pub(crate) async fn write(&self, kube: &kube::Client, value: &T) -> Result<()> {
        annotate(kube, self.key, Some(&json!(value).to_string())).await
    }
}

/// Reads all records with a prefix.
pub(crate) async fn list<T: DeserializeOwned>(
    kube: &kube::Client,
    prefix: &str,
) -> Result<Vec<RecordContent<T>>> {
    let all = annotations(kube).await?;
    Ok(all.iter().filter(|(key, _)| key.starts_with(prefix)).map(|(key, text)| parse(key, text)).collect())
}

/// Returns the command with which a user removes a record.
pub(crate) fn remove_command(key: &str) -> String {
    format!("kubectl -n {SYSTEM} annotate lease {LEASE} {key}-")
}

fn parse<T: DeserializeOwned>(key: &str, text: &str) -> RecordContent<T> {
    match serde_json::from_str(text) {
        Ok(value) => RecordContent::Valid(value),
        Err(error) => RecordContent::Unparsable(UnparsableRecord {
            message: format!("cannot parse the annotation `{key}` on Lease {SYSTEM}/{LEASE}: {error}"),
            hint: format!(
                "it records a problem left by an earlier run; once that is resolved, run `{}`",
                remove_command(key)
            ),
        }),
    }
}

async fn annotations(kube: &kube::Client) -> Result<BTreeMap<String, String>> {
    let lease = find_in::<Lease>(&format!("read the lease {LEASE}"), kube, SYSTEM, LEASE).await?;
    Ok(lease.and_then(|lease| lease.metadata.annotations).unwrap_or_default())
}

/// Sets or removes an annotation. A merge patch changes only its key, so lanes do not overwrite each other.
async fn annotate(kube: &kube::Client, key: &str, text: Option<&str>) -> Result<()> {
    let leases = Api::<Lease>::namespaced(kube.clone(), SYSTEM);
    let what = format!("write the lease {LEASE}");
    let patch = Patch::Merge(json!({ "metadata": { "annotations": { key: text } } }));
    let params = PatchParams::default();
    if find(&what, leases.patch(LEASE, &params, &patch)).await?.is_some() || text.is_none() {
        return Ok(());
    }

    let metadata = ObjectMeta { name: Some(LEASE.to_string()), ..ObjectMeta::default() };
    let empty = Lease { metadata, spec: None };
    // Another lane can create it first.
    unless(&[409], &what, leases.create(&PostParams::default(), &empty)).await?;
    call(&what, leases.patch(LEASE, &params, &patch)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Cluster;

    const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kup-unfinished";

    #[tokio::test]
    async fn both_records_survive_a_race_to_create_the_lease() {
        let cluster = Cluster::new();
        let kube = cluster.client();
        LeaseRecord::<u32>::at("a").write(&kube, &1).await.unwrap();

        let missing = json!({ "kind": "Status", "code": 404, "message": "not found" });
        cluster.answer(&format!("PATCH {PATH}"), 404, missing);
        LeaseRecord::<u32>::at("b").write(&kube, &2).await.unwrap();
        assert_eq!(cluster.get(PATH)["metadata"]["annotations"], json!({ "a": "1", "b": "2" }));
    }

    #[tokio::test]
    async fn an_unparsable_record_does_not_hide_the_others() {
        let kube = Cluster::new().client();
        LeaseRecord::<str>::at("a-1").write_text(&kube, "{").await.unwrap();
        LeaseRecord::<str>::at("a-2").write_text(&kube, "2").await.unwrap();

        let all = list::<u32>(&kube, "a-").await.unwrap();
        assert!(matches!(all[..], [RecordContent::Unparsable(_), RecordContent::Valid(2)]));
    }
}
