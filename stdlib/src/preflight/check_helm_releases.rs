//! `check helm releases`: checks that no Helm release contains an object of an API version that the
//! target does not serve. The next `helm upgrade` would fail, because Helm reads the old manifest first.

use std::io::Read;

use base64::Engine;
use engine::problem::Note;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use serde_json::Value as Json;

use crate::checks::Findings;
use crate::finding::HELM_RELEASE;
use crate::preflight::removed_apis;
use crate::verb::Result;
use crate::{api, args, document};

/// The maximum size of an unpacked release. The size of a Secret only limits the packed release.
const MOST_BYTES: u64 = 64 * 1024 * 1024;

/// Implements `check helm releases`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let refuses = true;
    search(cx, refuses).await
}

/// Implements `note helm releases`.
pub(crate) async fn note(cx: &Context) -> Result<Note> {
    let refuses = false;
    search(cx, refuses).await
}

/// Searches all releases. Unless it `refuses`, it only warns, and does without the right to list Secrets.
async fn search(cx: &Context, refuses: bool) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let secrets = Api::<Secret>::all(api::client(&cx.ports)?);
    let mut findings = Findings::default();
    let mut releases = 0;
    let of_helm = ListParams::default().labels("owner=helm,status=deployed");
    let tolerated: &[u16] = if refuses { &[] } else { &[403] };
    let is_listed =
        api::pages_unless(tolerated, "list Helm's releases", &secrets, of_helm, |secret: Secret| {
            let name = api::label(&secret.metadata, "name").unwrap_or_default();
            let name = format!("{}/{name}", api::namespace(&secret.metadata));
            releases += 1;
            let packed = secret.data.as_ref().and_then(|data| data.get("release"));
            let Some(manifest) = packed.and_then(|packed| unpack(&packed.0)) else {
                findings.note(format!("release {name} cannot be read"));
                return;
            };
            for object in document::documents(&manifest).unwrap_or_default() {
                let [version, kind] =
                    ["apiVersion", "kind"].map(|key| object[key].as_str().unwrap_or_default());
                if let Some(gone) = removed_apis::find(version, kind, to) {
                    let text = format!("release {name} contains a {version} {kind}, {}", gone.advice());
                    findings.put(refuses, HELM_RELEASE.at(&name, text));
                }
            }
        })
        .await?;
    if !is_listed {
        return Ok("kup is not allowed to list Secrets, so Helm releases were not checked".into());
    }

    findings.notes.extend(removed_apis::TABLE.dated.note("removed APIs", to));
    let summary = match releases {
        0 => "no Helm releases".to_string(),
        1 => format!("the only Helm release uses no APIs removed in {to}"),
        many => format!("{many} Helm releases use no APIs removed in {to}"),
    };
    findings.conclude(summary, "before you upgrade the cluster, upgrade the chart or fix the release with the `helm mapkubeapis` plugin")
}

/// Returns the manifest of a release. Helm stores it as JSON, compressed with gzip and encoded in
/// base64. helm/helm: pkg/storage/driver/util.go
fn unpack(packed: &[u8]) -> Option<String> {
    let mut release = base64::engine::general_purpose::STANDARD.decode(packed).ok()?;
    // An uncompressed release is plain JSON.
    if release.starts_with(&[0x1f, 0x8b]) {
        let packed = std::mem::take(&mut release);
        flate2::read::GzDecoder::new(&packed[..]).take(MOST_BYTES).read_to_end(&mut release).ok()?;
    }
    let release: Json = serde_json::from_slice(&release).ok()?;
    release["manifest"].as_str().map(str::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::named;
    use dsl::value::Value;
    use serde_json::json;
    use std::io::Write;

    /// Packs a manifest as Helm does. The API adds a second base64 encoding for the Secret.
    fn packed(manifest: &str) -> String {
        let base64 = base64::engine::general_purpose::STANDARD;
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        gzip.write_all(json!({ "name": "web", "manifest": manifest }).to_string().as_bytes()).unwrap();
        base64.encode(base64.encode(gzip.finish().unwrap()))
    }

    async fn check(data: &str, to: &str) -> Result<String, String> {
        let fixture = Fixture::default();
        let mut metadata = named("shop", "sh.helm.release.v1.web.v3");
        metadata["labels"] = json!({ "owner": "helm", "status": "deployed", "name": "web" });
        let secret = json!({ "metadata": metadata, "data": { "release": data } });
        fixture.cluster.put("/api/v1/namespaces/shop/secrets/sh.helm.release.v1.web.v3", secret);
        let cx = fixture.step(&[("to", Value::Minor(to.parse().unwrap()))]);
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    const OLD: &str =
        "---\napiVersion: policy/v1beta1\nkind: PodDisruptionBudget\n---\napiVersion: v1\nkind: Service\n";

    #[tokio::test]
    async fn reports_removed_apis_in_a_release() {
        let text = check(&packed(OLD), "v1.25").await.unwrap_err();
        assert_eq!(
            text,
            "release shop/web contains a policy/v1beta1 PodDisruptionBudget, removed in v1.25; use policy/v1"
        );
        assert_eq!(
            check(&packed(OLD), "v1.24").await.unwrap(),
            "the only Helm release uses no APIs removed in v1.24"
        );
    }

    #[tokio::test]
    async fn an_unreadable_release_is_a_note() {
        let text = check("eA==", "v1.34").await.unwrap();
        assert!(text.ends_with("note: release shop/web cannot be read"), "{text}");
    }
}
