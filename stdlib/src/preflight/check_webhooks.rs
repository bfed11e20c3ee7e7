//! `check webhooks`: checks that all required admission webhooks have ready endpoints. Without an
//! endpoint, a required webhook rejects pods, nodes and leases in the middle of an upgrade.

use std::collections::BTreeMap;

use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, RuleWithOperations, ServiceReference, ValidatingWebhook,
    ValidatingWebhookConfiguration,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::api::{Api, ListParams};

use crate::finding::WEBHOOK;
use crate::preflight::scheduling::selects;
use crate::verb::*;

/// A validating or mutating webhook.
#[derive(Clone)]
pub(crate) struct Webhook {
    pub(crate) name: String,
    pub(crate) service: Option<ServiceReference>,
    /// Whether the API refuses requests if the webhook does not answer.
    pub(crate) must_answer: bool,
    pub(crate) is_for_pods: bool,
    /// Its rules, each with the API groups and the resources.
    pub(crate) rules: Vec<(Vec<String>, Vec<String>)>,
    /// How many seconds a request waits for it.
    pub(crate) timeout: i32,
    /// The namespaces and the objects that it covers. Without a selector, it covers all of them.
    pub(crate) namespaces: Option<LabelSelector>,
    pub(crate) objects: Option<LabelSelector>,
}

impl Webhook {
    fn new(webhook: ValidatingWebhook) -> Webhook {
        let rule = |rule: RuleWithOperations| {
            (rule.api_groups.unwrap_or_default(), rule.resources.unwrap_or_default())
        };
        let rules: Vec<_> = webhook.rules.into_iter().flatten().map(rule).collect();
        Webhook {
            name: webhook.name,
            service: webhook.client_config.service,
            // In v1 of the API, the default policy is `Fail`.
            must_answer: webhook.failure_policy.as_deref() != Some("Ignore"),
            is_for_pods: matches(&rules, "", "pods") || matches(&rules, "", "pods/binding"),
            rules,
            timeout: webhook.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT),
            namespaces: webhook.namespace_selector,
            objects: webhook.object_selector,
        }
    }

    /// Returns whether the webhook covers pods of a namespace. Without labels, this is about any pod. Of the labels of the
    /// namespace, kup only knows its name.
    pub(crate) fn covers(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.is_for_pods
            && self.selects_namespace(namespace)
            && self.objects.as_ref().is_none_or(|selector| labels.is_none() || selects(selector, labels))
    }

    fn selects_namespace(&self, namespace: &str) -> bool {
        let known = BTreeMap::from([("kubernetes.io/metadata.name".to_string(), namespace.to_string())]);
        self.namespaces.as_ref().is_none_or(|selector| selects(selector, Some(&known)))
    }

    /// Returns the first request of [`RECOVERY`] that the webhook covers.
    fn recovery_request(&self) -> Option<&'static str> {
        let is_covered = |(group, resource, namespace): &(&str, &str, Option<&str>)| {
            matches(&self.rules, group, resource) && namespace.is_none_or(|name| self.selects_namespace(name))
        };
        RECOVERY.into_iter().find(is_covered).map(|(_, resource, _)| resource)
    }

    /// Returns whether the leaders of the control plane lose their leases if the webhook hangs.
    fn delays_leases(&self) -> bool {
        self.timeout >= LEASE_TIMEOUT
            && matches(&self.rules, LEASES, "leases")
            && self.selects_namespace(api::SYSTEM)
    }
}

/// Returns whether one of the rules matches a resource, such as `pods` or `pods/binding`. `*` matches no subresource.
/// kubernetes/apiserver: pkg/admission/plugin/webhook/predicates/rules/rules.go.
fn matches(rules: &[(Vec<String>, Vec<String>)], group: &str, resource: &str) -> bool {
    let split = |text: &'_ str| {
        text.split_once('/')
            .map_or((text.to_string(), String::new()), |(name, sub)| (name.into(), sub.into()))
    };
    let fits = |pattern: &str, word: &str| pattern == "*" || pattern == word;
    let (name, subresource) = split(resource);
    let is_resource = |pattern: &String| {
        let (own, own_subresource) = split(pattern);
        fits(&own, &name) && fits(&own_subresource, &subresource)
    };
    rules.iter().any(|(groups, resources)| {
        groups.iter().any(|own| fits(own, group)) && resources.iter().any(is_resource)
    })
}

/// The API group of leases.
const LEASES: &str = "coordination.k8s.io";

/// The other requests that a cluster needs to recover from a drain: the API group, the resource and the namespace.
const RECOVERY: [(&str, &str, Option<&str>); 5] = [
    ("", "pods/status", Some(api::SYSTEM)),
    ("", "nodes", None),
    ("", "nodes/status", None),
    (LEASES, "leases", Some(api::SYSTEM)),
    (LEASES, "leases", Some("kube-node-lease")),
];

/// The default of `timeoutSeconds`.
const DEFAULT_TIMEOUT: i32 = 10;

/// How many seconds a leader waits for the renewal of its lease. <https://github.com/kubernetes/kubernetes/issues/107678>
const LEASE_TIMEOUT: i32 = 5;

/// The hint for a webhook that blocks system pods.
const EXCLUDE: &str = "exclude kube-system from it (namespaceSelector), or let it fail open during the upgrade (failurePolicy: Ignore)";

/// Implements `check webhooks`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let (findings, webhooks) = findings(&api::client(&cx.ports)?).await?;
    let summary = match webhooks {
        0 => "there are no admission webhooks".to_string(),
        _ => "all required admission webhooks have ready endpoints".to_string(),
    };
    let hint = "bring its pods back; or let it fail open during the upgrade (failurePolicy: Ignore)";
    // Its pods may be on their way.
    findings.conclude(summary, hint).map_err(|failure| Failure { class: Class::Transient, ..failure })
}

/// Returns the findings about all webhooks, and their number.
pub(crate) async fn findings(kube: &kube::Client) -> Result<(Findings, usize)> {
    let webhooks = all(kube).await?;
    let mut findings = Findings::default();
    for webhook in webhooks.iter().filter(|webhook| webhook.must_answer) {
        let Some(service) = &webhook.service else { continue };
        let name = &webhook.name;
        let at = format!("{}/{}", service.namespace, service.name);
        if ready_endpoints(kube, service).await?.is_empty() {
            let text =
                format!("webhook {name} is required (failurePolicy: Fail), and {at} has no ready endpoint");
            findings.refuse(WEBHOOK.at(name, text));
        } else if webhook.covers(api::SYSTEM, None) {
            let effect = format!("they cannot start while {at} moves to another node");
            let text = format!("webhook {name} also covers pods of kube-system: {effect}");
            findings.warn(WEBHOOK.at(name, text).with_hint(EXCLUDE));
        } else if let Some(resource) = webhook.recovery_request() {
            let effect = format!("the cluster cannot change them while {at} moves to another node");
            let text = format!("webhook {name} is required for {resource}: {effect}");
            let hint = "exclude them from it, or let it fail open during the upgrade (failurePolicy: Ignore)";
            findings.warn(WEBHOOK.at(name, text).with_hint(hint));
        }
    }
    for Webhook { name, timeout, .. } in webhooks.iter().filter(|webhook| webhook.delays_leases()) {
        let effect = "the controller manager and the scheduler lose their leases while it hangs";
        let text = format!("webhook {name} can delay the leases of kube-system by {timeout}s: {effect}");
        let hint = format!("exclude leases from it, or give it `timeoutSeconds` below {LEASE_TIMEOUT}");
        findings.warn(WEBHOOK.at(name, text).with_hint(hint));
    }
    Ok((findings, webhooks.len()))
}

/// A configuration of validating or mutating webhooks. Both kinds have the same fields, as far as kup reads them.
#[derive(Clone, Deserialize)]
struct Configuration {
    webhooks: Option<Vec<ValidatingWebhook>>,
}

/// Returns all webhooks.
pub(crate) async fn all(kube: &kube::Client) -> Result<Vec<Webhook>> {
    let mut all: Vec<Configuration> =
        api::parts::<ValidatingWebhookConfiguration, _>("list the validating webhooks", kube).await?;
    all.append(&mut api::parts::<MutatingWebhookConfiguration, _>("list the mutating webhooks", kube).await?);
    Ok(all.into_iter().filter_map(|one| one.webhooks).flatten().map(Webhook::new).collect())
}

/// Returns the ready endpoints of a Service.
pub(crate) async fn ready_endpoints(
    kube: &kube::Client,
    service: &ServiceReference,
) -> Result<Vec<Endpoint>> {
    let slices = Api::<EndpointSlice>::namespaced(kube.clone(), &service.namespace);
    let of_it = ListParams::default().labels(&format!("kubernetes.io/service-name={}", service.name));
    let slices = api::list(&format!("list the endpoints of {}", service.name), &slices, of_it).await?;
    // An endpoint without this condition counts as ready.
    let is_ready = |endpoint: &Endpoint| endpoint.conditions.as_ref().and_then(|c| c.ready).unwrap_or(true);
    let endpoints = slices.into_iter().flat_map(|slice| slice.endpoints.into_iter().flatten());
    Ok(endpoints.filter(is_ready).collect())
}

#[cfg(test)]
mod tests {
    use crate::testing::bench::Bench;
    use crate::testing::named;
    use serde_json::{Value as Json, json};

    async fn check(change: impl FnOnce(&mut Json), ready: Option<bool>) -> Result<String, String> {
        let bench = Bench::default();
        let mut webhook = json!({
            "name": "policy.shop.io", "admissionReviewVersions": ["v1"], "sideEffects": "None", "failurePolicy": "Fail",
            "clientConfig": { "service": { "namespace": "shop", "name": "policy" } },
            "namespaceSelector": { "matchExpressions": [{ "key": "kubernetes.io/metadata.name", "operator": "NotIn", "values": ["kube-system"] }] },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"] }],
        });
        change(&mut webhook);
        let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/policy";
        bench.cluster.put(path, json!({ "metadata": named("", "policy"), "webhooks": [webhook] }));
        if let Some(ready) = ready {
            let mut metadata = named("shop", "policy-1");
            metadata["labels"] = json!({ "kubernetes.io/service-name": "policy" });
            let slice = json!({ "metadata": metadata, "addressType": "IPv4", "endpoints": [{ "addresses": ["10.0.0.9"], "conditions": { "ready": ready } }] });
            bench.cluster.put("/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices/policy-1", slice);
        }
        super::check(&bench.step(&[])).await.map(|note| note.to_string()).map_err(|failure| failure.message)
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
        assert!(text.contains("can delay the leases of kube-system by 30s"), "{text}");
        assert!(!with_rule("Ignore", 4, "*", "*").await.contains("warning"));
    }
}
