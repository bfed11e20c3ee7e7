//! Reads the admission webhooks, and finds those that can block pods, nodes or leases during a drain.

use std::collections::{BTreeMap, BTreeSet};

use engine::problem::Finding;
use k8s_openapi::api::admissionregistration::v1::{
    MutatingWebhookConfiguration, RuleWithOperations, ServiceReference, ValidatingWebhook,
    ValidatingWebhookConfiguration,
};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement, ObjectMeta};
use kube::api::{Api, ListParams};
use runtime::failed_read::{OrLog, if_available};
use runtime::step_warnings::warn_in_step;
use serde::Deserialize;

use crate::api;
use crate::checks::Findings;
use crate::finding::WEBHOOK;
use crate::pod_owner::Workload;
use crate::scheduling::selects;
use crate::verb::{Result, first_of};

/// A validating or mutating webhook.
#[derive(Clone, Default)]
pub(crate) struct Webhook {
    pub(crate) name: String,
    pub(crate) service: Option<ServiceReference>,
    /// Whether the API refuses requests if the webhook does not answer.
    pub(crate) must_answer: bool,
    pub(crate) is_mutating: bool,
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
    fn new(webhook: ValidatingWebhook, is_mutating: bool) -> Webhook {
        let rule = |rule: RuleWithOperations| {
            (rule.api_groups.unwrap_or_default(), rule.resources.unwrap_or_default())
        };
        let creates = |rule: &&RuleWithOperations| {
            rule.operations.iter().flatten().any(|operation| operation == "CREATE" || operation == "*")
        };
        let creations: Vec<_> = webhook.rules.iter().flatten().filter(creates).cloned().map(rule).collect();
        let rules: Vec<_> = webhook.rules.into_iter().flatten().map(rule).collect();
        Webhook {
            name: webhook.name,
            service: webhook.client_config.service,
            // In v1 of the API, the default policy is `Fail`.
            must_answer: webhook.failure_policy.as_deref() != Some("Ignore"),
            is_mutating,
            is_for_pods: matches(&creations, "", "pods") || matches(&creations, "", "pods/binding"),
            rules,
            timeout: webhook.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT),
            namespaces: webhook.namespace_selector,
            objects: webhook.object_selector,
        }
    }

    /// Returns whether new pods need it: it changes them, for example to add a sidecar, or the API refuses them without it.
    pub(crate) fn is_injector(&self) -> bool {
        self.is_for_pods && (self.is_mutating || self.must_answer)
    }

    /// Adds the alternative to a fix. A mutating webhook has none: objects that bypass it never get its changes.
    pub(crate) fn or_fail_open(&self, fix: &str) -> String {
        if self.is_mutating {
            return fix.to_string();
        }
        format!("{fix}, or let it fail open during the upgrade (failurePolicy: Ignore)")
    }

    /// Returns whether the webhook covers pods of a namespace. Without labels, this is about any pod.
    pub(crate) fn covers(&self, namespace: &str, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.is_for_pods
            && self.selects_namespace(namespace)
            && self.objects.as_ref().is_none_or(|selector| labels.is_none() || selects(selector, labels))
    }

    /// Returns whether the webhook covers a pod.
    fn covers_pod(&self, pod: &ObjectMeta) -> bool {
        self.covers(api::namespace(pod), Some(pod.labels.as_ref().unwrap_or(&BTreeMap::new())))
    }

    /// Returns whether the webhook is only for some objects.
    fn has_object_selector(&self) -> bool {
        self.objects.as_ref().is_some_and(|selector| keys(selector).next().is_some())
    }

    /// Returns whether its selectors decide about all requests of the webhook, because they are all about pods.
    fn is_only_for_pods(&self) -> bool {
        let mut resources = self.rules.iter().flat_map(|(_, resources)| resources);
        self.is_for_pods && resources.all(|resource| resource.split('/').next() == Some("pods"))
    }

    fn selects_namespace(&self, namespace: &str) -> bool {
        let known = BTreeMap::from([(NAME.to_string(), namespace.to_string())]);
        self.namespaces.as_ref().is_none_or(|selector| selects(selector, Some(&known)))
    }

    /// Returns the first request of [`RECOVERY`] that the webhook covers. `has_system_pod` says whether it selects such a pod.
    fn recovery_request(&self, has_system_pod: bool) -> Option<&'static str> {
        let is_covered = |(group, resource, namespace): &(&str, &str, Option<&str>)| {
            (has_system_pod || !resource.starts_with("pods"))
                && matches(&self.rules, group, resource)
                && namespace.is_none_or(|name| self.selects_namespace(name))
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

/// Returns the labels that a selector looks at.
fn keys(selector: &LabelSelector) -> impl Iterator<Item = &String> {
    let expressions = selector.match_expressions.iter().flatten().map(|expression| &expression.key);
    selector.match_labels.iter().flat_map(BTreeMap::keys).chain(expressions)
}

/// The label with the name of a namespace.
const NAME: &str = "kubernetes.io/metadata.name";

/// The hint for a webhook that does not answer.
pub(crate) const REPAIR: &str = "restore its pods";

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
const EXCLUDE: &str = "exclude kube-system from it (namespaceSelector)";

/// Returns the findings about all webhooks, their number, and whether a required one does not answer.
pub(crate) async fn findings(kube: &kube::Client) -> Result<(Findings, usize, bool)> {
    let webhooks = all(kube).await?;
    let mut has_dead = false;
    let mut findings = Findings::default();
    for webhook in webhooks.iter().filter(|webhook| webhook.must_answer) {
        let Some(service) = &webhook.service else { continue };
        let name = &webhook.name;
        let at = format!("{}/{}", service.namespace, service.name);
        if ready_endpoints(kube, service).await?.is_empty() {
            let is_unused = webhook.is_only_for_pods() && !covers_any_pod(kube, webhook).await;
            has_dead = true;
            findings.put(
                !is_unused,
                WEBHOOK.at(name, is_dead(webhook, service)).with_hint(webhook.or_fail_open(REPAIR)),
            );
            continue;
        }

        let has_system_pod = selects_system_pod(kube, webhook).await;
        if has_system_pod && webhook.covers(api::SYSTEM, None) {
            let effect = format!("they cannot start while {at} is being rescheduled");
            let text = format!("webhook {name} also covers pods of kube-system: {effect}");
            findings.warn(WEBHOOK.at(name, text).with_hint(webhook.or_fail_open(EXCLUDE)));
        } else if let Some(resource) = webhook.recovery_request(has_system_pod) {
            let effect = format!("they cannot be updated while {at} is being rescheduled");
            let text = format!("webhook {name} is required for {resource}: {effect}");
            let hint = webhook.or_fail_open("exclude them from it");
            findings.warn(WEBHOOK.at(name, text).with_hint(hint));
        }
    }
    for Webhook { name, timeout, .. } in webhooks.iter().filter(|webhook| webhook.delays_leases()) {
        let effect = "the controller manager and the scheduler lose their leases while it hangs";
        let text = format!("webhook {name} can delay lease renewals in kube-system by {timeout}s: {effect}");
        let hint = format!("exclude leases from it, or set its `timeoutSeconds` below {LEASE_TIMEOUT}");
        findings.warn(WEBHOOK.at(name, text).with_hint(hint));
    }
    Ok((findings, webhooks.len(), has_dead))
}

fn is_dead(webhook: &Webhook, service: &ServiceReference) -> String {
    let ServiceReference { namespace, name, .. } = service;
    format!(
        "webhook {} is required (failurePolicy: Fail), and {namespace}/{name} has no ready endpoint",
        webhook.name
    )
}

/// Returns whether the `objectSelector` of a webhook matches a pod of kube-system. If kup cannot tell, it does.
async fn selects_system_pod(kube: &kube::Client, webhook: &Webhook) -> bool {
    let Some(selector) = webhook.objects.as_ref().filter(|_| webhook.has_object_selector()) else {
        return true;
    };
    let Some(pods) = api::other_system_pods(kube).await.or_log() else { return true };
    pods.iter().any(|pod| selects(selector, pod.metadata.labels.as_ref()))
}

/// Returns whether the selectors of a webhook match a pod. If kup cannot tell, they do.
async fn covers_any_pod(kube: &kube::Client, webhook: &Webhook) -> bool {
    let mut has_pods = false;
    let mut is_covered = false;
    let listed = api::each("list the pods", kube, |pod: Pod| {
        has_pods = true;
        is_covered |= webhook.covers_pod(&pod.metadata);
    })
    .await;
    listed.is_err() || !has_pods || is_covered
}

/// Returns the required webhooks that do not answer, and that cover a pod which a drain of these nodes moves. The
/// `admitted` workloads have passed a dry run, which is better evidence.
pub(crate) async fn dead_for_pods_of(
    kube: &kube::Client,
    nodes: &BTreeSet<&str>,
    admitted: &BTreeSet<String>,
) -> Result<Vec<Finding>> {
    let mut dead: Vec<(String, Webhook, Vec<String>)> = Vec::new();
    for webhook in all(kube).await?.into_iter().filter(|webhook| webhook.must_answer && webhook.is_for_pods) {
        let Some(service) = &webhook.service else { continue };
        if ready_endpoints(kube, service).await?.is_empty() {
            dead.push((is_dead(&webhook, service), webhook, Vec::new()));
        }
    }
    if dead.is_empty() {
        return Ok(Vec::new());
    }

    api::each("list the pods", kube, |pod: Pod| {
        let stays = api::is_static(&pod) || api::is_owned_by(&pod, "DaemonSet") || api::is_finished(&pod);
        if stays || !api::node_name(&pod).is_some_and(|node| nodes.contains(node)) {
            return;
        }
        if admitted.contains(&Workload::of(&pod.metadata).to_string()) {
            return;
        }
        for (_, _, pods) in dead.iter_mut().filter(|(_, webhook, _)| webhook.covers_pod(&pod.metadata)) {
            pods.push(api::full_name(&pod.metadata));
        }
    })
    .await?;

    let mut findings = Vec::new();
    for (text, webhook, pods) in dead.into_iter().filter(|(_, _, pods)| !pods.is_empty()) {
        let hint = format!(
            "{}; until then, no pod can replace {}",
            webhook.or_fail_open(REPAIR),
            first_of(&pods, 3)
        );
        findings.push(WEBHOOK.at(&webhook.name, text).with_hint(hint));
    }
    Ok(findings)
}

/// A configuration of validating or mutating webhooks. Both kinds have the same fields, as far as kup reads them.
#[derive(Clone, Deserialize)]
struct Configuration {
    webhooks: Option<Vec<ValidatingWebhook>>,
}

/// Returns all webhooks.
pub(crate) async fn all(kube: &kube::Client) -> Result<Vec<Webhook>> {
    let mut webhooks = validating(kube).await?;
    webhooks.extend(mutating(kube).await?);
    name_namespaces(kube, &mut webhooks).await?;
    Ok(webhooks)
}

/// Returns the webhooks that new pods need.
pub(crate) async fn injectors(kube: &kube::Client) -> Result<Vec<Webhook>> {
    let mut webhooks = mutating(kube).await?;
    webhooks.extend(validating(kube).await?);
    webhooks.retain(Webhook::is_injector);
    name_namespaces(kube, &mut webhooks).await?;
    Ok(webhooks)
}

async fn validating(kube: &kube::Client) -> Result<Vec<Webhook>> {
    let all = api::parts::<ValidatingWebhookConfiguration, _>("list the validating webhooks", kube).await?;
    Ok(webhooks_of(all, false))
}

async fn mutating(kube: &kube::Client) -> Result<Vec<Webhook>> {
    let all = api::parts::<MutatingWebhookConfiguration, _>("list the mutating webhooks", kube).await?;
    Ok(webhooks_of(all, true))
}

fn webhooks_of(configurations: Vec<Configuration>, is_mutating: bool) -> Vec<Webhook> {
    let all = configurations.into_iter().filter_map(|one| one.webhooks).flatten();
    all.map(|webhook| Webhook::new(webhook, is_mutating)).collect()
}

/// An object of which kup reads only the metadata.
#[derive(Clone, Deserialize)]
struct Labelled {
    metadata: ObjectMeta,
}

/// Replaces each selector for labels of namespaces with one that lists their names. Without the right to list namespaces, kup
/// assumes that they have no labels.
async fn name_namespaces(kube: &kube::Client, webhooks: &mut [Webhook]) -> Result<()> {
    let selectors = webhooks.iter_mut().filter_map(|webhook| webhook.namespaces.as_mut());
    let selectors: Vec<&mut LabelSelector> =
        selectors.filter(|selector| keys(selector).any(|key| key != NAME)).collect();
    if selectors.is_empty() {
        return Ok(());
    }
    let namespaces = api::parts::<Namespace, Labelled>("list the namespaces", kube).await;
    let Some(namespaces) = if_available(namespaces)? else {
        warn_in_step(
            "kup is not allowed to list namespaces, so it may miss webhooks that select them by label".into(),
        );
        return Ok(());
    };
    if namespaces.is_empty() {
        return Ok(());
    }

    for selector in selectors {
        let mut names = Vec::new();
        for Labelled { metadata } in &namespaces {
            let name = api::name(metadata).to_string();
            let mut labels = metadata.labels.clone().unwrap_or_default();
            labels.insert(NAME.to_string(), name.clone());
            if selects(selector, Some(&labels)) {
                names.push(name);
            }
        }
        let named = LabelSelectorRequirement {
            key: NAME.to_string(),
            operator: "In".to_string(),
            values: Some(names),
        };
        *selector = LabelSelector { match_expressions: Some(vec![named]), match_labels: None };
    }
    Ok(())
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
