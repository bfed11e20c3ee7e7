//! `check webhooks`: checks that all required admission webhooks have ready endpoints. Without an
//! endpoint, a required webhook rejects pods, nodes and leases in the middle of an upgrade.

use engine::problem::{Failure, FailureClass, Note};
use runtime::action::Context;

use crate::api;
use crate::scheduling::webhooks::{REPAIR, findings};
use crate::verb::Result;

/// Implements `check webhooks`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let (findings, webhooks, has_dead) = findings(&api::client(&cx.ports)?).await?;
    let summary = match webhooks {
        0 => "no admission webhooks".to_string(),
        _ if has_dead => "no pod needs a webhook that is down".to_string(),
        _ => "all required admission webhooks have ready endpoints".to_string(),
    };
    // Its pods may be on their way.
    findings
        .conclude(summary, REPAIR)
        .map_err(|failure| Failure { class: FailureClass::Transient, ..failure })
}

#[cfg(test)]
mod tests {
    use crate::testing::fixture::Fixture;
    use crate::testing::named;
    use serde_json::{Value as Json, json};

    async fn check(change: impl FnOnce(&mut Json), ready: Option<bool>) -> Result<String, String> {
        let fixture = Fixture::default();
        let mut webhook = json!({
            "name": "policy.shop.io", "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
            "clientConfig": { "service": { "namespace": "shop", "name": "policy" } },
            "namespaceSelector": { "matchExpressions": [{ "key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["kube-system"] }] },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
        });
        change(&mut webhook);
        let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/policy";
        fixture.cluster.put(path, json!({ "metadata": named("", "policy"), "webhooks": [webhook] }));
        if let Some(ready) = ready {
            let mut metadata = named("shop", "policy-1");
            metadata["labels"] = json!({ "kubernetes.io/service-name": "policy" });
            let slice = json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": [{ "addresses": ["10.0.0.9"], "conditions": { "ready": ready } }] });
            fixture.cluster.put("/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/policy-1", slice);
        }
        super::check(&fixture.step(&[])).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn accepts_a_webhook_with_an_endpoint() {
        let text = check(|_| (), Some(true)).await.unwrap();
        assert_eq!(text, "all required admission webhooks have ready endpoints");
    }

    #[tokio::test]
    async fn reports_a_required_webhook_without_endpoints() {
        let nobody =
            "webhook policy.shop.io is required (failurePolicy: Fail), and shop/policy has no ready endpoint";
        assert_eq!(check(|_| (), Some(false)).await.unwrap_err(), nobody);
        assert_eq!(check(|_| (), None).await.unwrap_err(), nobody);
        let silent = |webhook: &mut Json| webhook["failurePolicy"] = Json::Null;
        assert_eq!(check(silent, None).await.unwrap_err(), nobody);
        assert!(check(|webhook| webhook["failurePolicy"] = json!("Ignore"), None).await.is_ok());
    }

    #[tokio::test]
    async fn warns_about_a_webhook_for_system_pods() {
        let text = check(|webhook| webhook["namespaceSelector"] = json!({}), Some(true)).await.unwrap();
        assert!(text.contains("warning: webhook policy.shop.io also covers pods of kube-system"), "{text}");
        let other = |webhook: &mut Json| {
            webhook["namespaceSelector"] = json!({});
            webhook["rules"][0]["resources"] = json!(["deployments"]);
        };
        assert!(!check(other, Some(true)).await.unwrap().contains("warning"));
    }

    #[tokio::test]
    async fn a_webhook_for_other_operations_does_not_stop_new_pods() {
        let change = |webhook: &mut Json| {
            webhook["namespaceSelector"] = json!({});
            webhook["rules"][0]["operations"] = json!(["DELETE"]);
        };
        assert!(!check(change, Some(true)).await.unwrap().contains("warning"));
    }

    /// Returns the result for a webhook of all namespaces.
    async fn with_rule(policy: &str, timeout: u32, group: &str, resource: &str) -> String {
        let change = |webhook: &mut Json| {
            webhook["namespaceSelector"] = json!({});
            webhook["failurePolicy"] = json!(policy);
            webhook["timeoutSeconds"] = json!(timeout);
            webhook["rules"][0]["apiGroups"] = json!([group]);
            webhook["rules"][0]["resources"] = json!([resource]);
        };
        check(change, Some(true)).await.unwrap()
    }

    #[tokio::test]
    async fn warns_about_each_request_that_the_cluster_needs_after_a_drain() {
        for (group, resource, warning) in [
            ("", "pods/binding", "also covers pods of kube-system"),
            ("", "pods/*", "also covers pods of kube-system"),
            ("*", "*/status", "is required for pods/status"),
            ("", "nodes", "is required for nodes"),
            ("coordination.k8s.io", "*", "is required for leases"),
        ] {
            let text = with_rule("Fail", 2, group, resource).await;
            assert!(text.contains(warning), "{resource}: {text}");
        }
        for (group, resource) in [("shop.example", "*"), ("", "pods/exec")] {
            assert!(!with_rule("Fail", 30, group, resource).await.contains("warning"), "{resource}");
        }
    }

    #[tokio::test]
    async fn warns_about_an_optional_webhook_that_can_delay_leases() {
        let text = with_rule("Ignore", 30, "*", "*").await;
        assert!(text.contains("can delay lease renewals in kube-system by 30s"), "{text}");
        assert!(!with_rule("Ignore", 4, "*", "*").await.contains("warning"));
    }
}
