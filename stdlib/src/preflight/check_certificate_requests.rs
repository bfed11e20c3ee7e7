//! `check certificate requests`: checks that no certificate signing request, for example of a kubelet, waits for approval.

use engine::problem::{Failure, FailureClass, Note};
use jiff::SignedDuration;
use k8s_openapi::api::certificates::v1::CertificateSigningRequest;
use runtime::action::Context;
use runtime::api_time;

use super::listing;
use crate::checks::Findings;
use crate::finding::CERTIFICATE_REQUEST;
use crate::verb::{Result, timestamp};
use crate::{api, args};

/// Controllers approve requests within this time, so younger requests are ignored.
const APPROVAL_TIME: SignedDuration = SignedDuration::from_secs(60);

/// Implements `check certificate requests`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let kube = api::client(&cx.ports)?;
    let now = timestamp(cx.ports.clock.wall());
    let refuse = !args::is(cx, "pending", "warn");
    let mut waiting = Vec::new();
    let note = |request: CertificateSigningRequest| {
        let created = request.metadata.creation_timestamp.as_ref().map(|time| api_time::convert(time.0));
        if is_pending(&request) && created.is_none_or(|created| created + APPROVAL_TIME < now) {
            let who = request.spec.username.as_deref().unwrap_or("an unknown user");
            let name = api::name(&request.metadata);
            let signer = &request.spec.signer_name;
            let text = format!("CSR {name} from {who} ({signer}) is pending approval");
            waiting.push(CERTIFICATE_REQUEST.at(name, text));
        }
    };
    let what = "list the CertificateSigningRequests";
    if let Some(unseen) = listing::each::<CertificateSigningRequest, _>(what, &kube, refuse, note).await? {
        return Ok(Note::from("not checked").with_findings(vec![unseen]));
    }
    if waiting.is_empty() {
        return Ok("no pending CSRs".into());
    }

    let hint =
        "review them and run `kubectl certificate approve NAME`, or fix the controller that approves them";
    if !refuse {
        let findings = Findings { warnings: waiting, ..Findings::default() };
        return findings.conclude("some CSRs are pending approval".to_string(), hint);
    }
    Err(Failure { class: FailureClass::Transient, ..Failure::of(waiting) }.with_hint(hint))
}

/// Returns whether a request is neither approved, denied nor failed.
fn is_pending(request: &CertificateSigningRequest) -> bool {
    let mut conditions = request.status.iter().flat_map(|status| &status.conditions).flatten();
    !conditions.any(|c| matches!(c.type_.as_str(), "Approved" | "Denied" | "Failed"))
}

#[cfg(test)]
mod tests {
    use crate::testing::fixture::Fixture;
    use crate::testing::named;
    use serde_json::{Value as Json, json};

    async fn check(created: &str, status: Json) -> Result<String, String> {
        let fixture = Fixture::default();
        let mut metadata = named("", "csr-1");
        metadata["creationTimestamp"] = json!(created);
        let spec = json!({ "request": "", "signerName": "kubernetes.io/kubelet-serving", "username": "system:node:w1", "usages": [] });
        let request = json!({ "metadata": metadata, "spec": spec, "status": status });
        fixture.cluster.put("/apis/certificates.k8s.io/v1/certificatesigningrequests/csr-1", request);
        super::check(&fixture.step(&[])).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn reports_an_old_request() {
        let text = check("2026-11-07T04:00:00Z", json!({})).await.unwrap_err();
        assert_eq!(text, "CSR csr-1 from system:node:w1 (kubernetes.io/kubelet-serving) is pending approval");
    }

    #[tokio::test]
    async fn ignores_new_and_decided_requests() {
        // The test clock is set to 2026-11-21T12:00:00Z.
        assert!(check("2026-11-21T11:59:30Z", json!({})).await.is_ok());
        let approved = json!({ "conditions": [{ "type": "Approved", "status": "True" }] });
        assert_eq!(check("2026-11-07T04:00:00Z", approved).await.unwrap(), "no pending CSRs");
    }
}
