//! `check removed apis`: checks that no client uses an API that the target no longer serves. There are three sources.
//! Each apiserver counts requests to deprecated APIs since its start. Objects show who wrote them, and which manifest
//! was applied. A CRD shows in which versions its objects are stored.

use std::collections::BTreeMap;

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::Note;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, ListParams, ObjectMeta};
use runtime::action::Context;
use serde::Deserialize;
use serde_json::Value as Json;

use super::{changed_behavior, listing};
use crate::checks::Findings;
use crate::components::component::server_address;
use crate::components::installers::is_kubeadm;
use crate::components::settings;
use crate::finding::{NO_METRICS, REMOVED_API, STORED_VERSION};
use crate::host::facts::{self, HostFacts};
use crate::host::flags::SERVER_MANIFEST;
use crate::host::quote::quoted_if_needed;
use crate::host::try_together;
use crate::preflight::removed_apis::{self, Removed};
use crate::verb::{Result, count};
use crate::{api, args, document};

/// The time after which the counters of an apiserver are reliable. Nightly jobs and some operators send requests only once a day.
const RELIABLE_AFTER: f64 = 24.0 * 3600.0;

/// The hint for objects that are stored in a version that their CRD no longer has.
const STORE_AGAIN: &str = "add the version back to the CRD (`served: false`), rewrite every object, then \
    remove it; see `Upgrade existing objects to a new stored version` in the Kubernetes documentation";

/// Implements `check removed apis`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let to = args::minor(cx, "to")?;
    let refuse = !args::is(cx, "used", "allow");
    let unseen = refuse && !args::is(cx, "unseen", "note");
    let kube = api::client(&cx.ports)?;
    let mut findings = Findings::default();
    let now = cx.ports.clock.wall().as_secs_f64();
    let servers = if is_kubeadm(&cx.inventory) {
        ask_nodes(cx, to, now, (refuse, unseen), &mut findings).await?
    } else {
        ask_api(&kube, to, now, (refuse, unseen), &mut findings).await?
    };

    let from = cx.inventory.version.as_ref().map(|version| version.minor());
    let going = |api: &&Removed| api.removed <= to && from.is_none_or(|from| api.removed > from);
    for api in removed_apis::TABLE.api.iter().filter(going) {
        written(&kube, api, refuse, &mut findings).await?;
    }
    stored(&kube, refuse, &mut findings).await?;
    changed_behavior::of_roles(cx, to, &mut findings).await?;
    findings.notes.extend(removed_apis::TABLE.dated.note("removed APIs", to));
    let seen_by = count(servers, "API server");
    let summary = format!("{seen_by} saw no requests for APIs removed in {to}");
    findings.conclude(summary, "update these clients and manifests first")
}

/// Reads the counters of each API server of kubeadm on its node. Returns the number of servers.
async fn ask_nodes(
    cx: &Context,
    to: Minor,
    now: f64,
    strict: (bool, bool),
    findings: &mut Findings,
) -> Result<usize> {
    let nodes = facts::control_planes(cx).filter(|node| !node.windows);
    let apiservers = try_together(nodes.map(|node| metrics(cx, node)).collect()).await?;
    for facts in &apiservers {
        asked_for(facts, to, now, strict, findings);
    }
    Ok(apiservers.len())
}

/// Reads the counters of the API server that answers the kubeconfig. Returns the number of servers that have shown them.
async fn ask_api(
    kube: &kube::Client,
    to: Minor,
    now: f64,
    (refuse, unseen): (bool, bool),
    findings: &mut Findings,
) -> Result<usize> {
    let read = async {
        kube.request_text(http::Request::get("/metrics").body(Vec::new()).map_err(kube::Error::HttpError)?)
            .await
    };
    let metrics = api::unless(&[403, 404], "read the API server metrics", read).await?.unwrap_or_default();
    if read_counters("the control plane", &metrics, to, now, refuse, findings) {
        return Ok(1);
    }
    let text = "kup cannot read /metrics, so it cannot tell which APIs are in use";
    findings.add(unseen, text.to_string());
    Ok(0)
}

/// Reads the metrics of the apiserver of a node. Its counters are only reliable if the process has been running for some time.
async fn metrics(cx: &Context, node: &Node) -> Result<HostFacts> {
    let mut facts = HostFacts::read(cx, node, facts::queries(&[SERVER_MANIFEST])).await?;
    let line = format!(
        "{} | grep '^apiserver_requested_deprecated_apis{{\\|^process_start_time_seconds'",
        ask_metrics(&facts)
    );
    facts.add(cx, vec![("metrics".to_string(), line)]).await?;
    Ok(facts)
}

/// Returns the command that asks the apiserver of a node where its manifest says, regardless of the load balancer in admin.conf.
fn ask_metrics(facts: &HostFacts) -> String {
    let (component, _) = SERVER_MANIFEST;
    let pod = document::object(facts.of(component)).unwrap_or_default();
    let address = server_address(&settings::flags_of(component, &pod));
    format!(
        "kubectl --kubeconfig=/etc/kubernetes/admin.conf --server={} --tls-server-name=kubernetes get --raw=/metrics",
        quoted_if_needed(&address)
    )
}

/// Reads which deprecated APIs clients have requested since an apiserver started.
fn asked_for(
    facts: &HostFacts,
    to: Minor,
    now: f64,
    (refuse, unseen): (bool, bool),
    findings: &mut Findings,
) {
    let node = &facts.node.name;
    if !read_counters(node, facts.of("metrics"), to, now, refuse, findings) {
        let text = "kup cannot read the API server's metrics, so it cannot tell which APIs are in use";
        let hint = format!("run as root on that node: `{}`", ask_metrics(facts));
        findings.put(unseen, NO_METRICS.on(node, text).with_hint(hint));
    }
}

/// Adds the findings in the metrics of a server. Returns false if the text has no metrics.
fn read_counters(
    server: &str,
    metrics: &str,
    to: Minor,
    now: f64,
    refuse: bool,
    findings: &mut Findings,
) -> bool {
    let mut started: Option<f64> = None;
    for line in metrics.lines() {
        if let Some(value) = line.strip_prefix("process_start_time_seconds") {
            started = value.trim().parse().ok();
        } else if line.starts_with("apiserver_requested_deprecated_apis")
            && let Some(used) = deprecated(line).filter(|used| used.removed <= to)
        {
            let DeprecatedRequest { group, version, resource, removed } = used;
            let api = format!("{group}/{version}/{resource}");
            let text = format!(
                "{group}/{version} {resource} was requested from {server}, but is removed in {removed}"
            );
            findings.put(refuse, REMOVED_API.at(&api, text));
        }
    }

    let Some(started) = started else { return false };
    if now - started < RELIABLE_AFTER {
        let hours = ((now - started) / 3600.0).max(0.0);
        findings.note(format!("the API server metrics on {server} cover only {hours:.0} hours"));
    }
    true
}

/// A deprecated API that was requested.
struct DeprecatedRequest {
    group: String,
    version: String,
    resource: String,
    removed: Minor,
}

/// Parses a line such as `apiserver_requested_deprecated_apis{group="policy",removed_release="1.25",...} 1`.
fn deprecated(line: &str) -> Option<DeprecatedRequest> {
    let (labels, value) = line.split_once('{')?.1.rsplit_once('}')?;
    let labels: BTreeMap<&str, &str> = labels.split(',').filter_map(|label| label.split_once('=')).collect();
    let of = |name: &str| labels.get(name).map_or("", |value| value.trim_matches('"')).to_string();
    let removed = format!("v{}", of("removed_release")).parse().ok()?;
    let [group, version, resource] = ["group", "version", "resource"].map(of);
    (value.trim() != "0").then_some(DeprecatedRequest { group, version, resource, removed })
}

/// Lists the objects of the kinds that lose a version, and reports those that were written or applied in that version.
async fn written(kube: &kube::Client, gone: &Removed, refuse: bool, findings: &mut Findings) -> Result<()> {
    let Some(instead) = &gone.instead else { return Ok(()) };
    let (group, version) = instead.split_once('/').unwrap_or(("", instead));
    for kind in &gone.kinds {
        let gvk = GroupVersionKind::gvk(group, version, &kind.kind);
        let resource = ApiResource::from_gvk_with_plural(&gvk, &kind.resource);
        let objects = Api::<DynamicObject>::all_with(kube.clone(), &resource);
        let what = format!("list the {}", kind.resource);
        // The current version may not serve the replacement API yet.
        match api::raw(objects.list(&ListParams::default().limit(1))).await {
            None => return Err(api::silent(&what)),
            Some(Err(kube::Error::Api(status))) if status.code == 404 => continue,
            // `kup rbac` only grants the rights for minor releases whose packages kup knows.
            Some(Err(kube::Error::Api(status))) if status.code == 403 => {
                findings.note(format!("not allowed to {what}"));
                continue;
            }
            Some(Err(error)) => return Err(api::failure(&what, &error)),
            Some(Ok(_)) => {}
        }
        let report = |object: DynamicObject| {
            let name = format!("{} {}", kind.kind, api::full_name(&object.metadata));
            if applied(&object).is_some_and(|version| version == gone.version) {
                let text = format!("{name} was applied as {}, {}", gone.version, gone.advice());
                findings.put(refuse, REMOVED_API.at(&name.replace(' ', "/"), text));
            }
            let writers = object.metadata.managed_fields.iter().flatten();
            let writers = writers.filter(|entry| entry.api_version.as_deref() == Some(&gone.version));
            let writers: Vec<&str> = writers.filter_map(|entry| entry.manager.as_deref()).collect();
            if !writers.is_empty() {
                // This is only a warning, because the write may be old.
                findings.note(format!("{name} was written as {} by {}", gone.version, writers.join(", ")));
            }
        };
        // After an interrupted upgrade, each request can reach an older apiserver, which does not serve this API.
        if !api::pages_unless(&[404], &what, &objects, ListParams::default(), report).await? {
            findings.note(format!("cannot {what}: an older API server does not serve {instead}"));
        }
    }
    Ok(())
}

fn applied(object: &DynamicObject) -> Option<String> {
    let text = api::annotation(&object.metadata, api::LAST_APPLIED)?;
    let applied: serde_json::Value = serde_json::from_str(text).ok()?;
    applied["apiVersion"].as_str().map(str::to_string)
}

/// The parts of a CRD that show its versions.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct Definition {
    metadata: ObjectMeta,
    spec: Json,
    status: Json,
}

/// Reports CRDs that dropped a version in which objects are still stored. The objects must be stored in another version first.
/// <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definition-versioning/#upgrade-existing-objects-to-a-new-stored-version>
async fn stored(kube: &kube::Client, refuse: bool, findings: &mut Findings) -> Result<()> {
    let report = |crd: Definition| {
        let stored = crd.status["storedVersions"].as_array().into_iter().flatten().filter_map(Json::as_str);
        let known = || crd.spec["versions"].as_array().into_iter().flatten();
        for version in stored.filter(|stored| known().all(|version| version["name"] != *stored)) {
            let name = api::full_name(&crd.metadata);
            let text =
                format!("objects of CRD {name} are stored as {version}, which the CRD no longer defines");
            findings.refuse(STORED_VERSION.at(&name, text).with_hint(STORE_AGAIN));
        }
    };
    let unseen = listing::each::<CustomResourceDefinition, _>("list the CRDs", kube, refuse, report).await?;
    findings.warnings.extend(unseen);
    Ok(())
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use serde_json::json;

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::named;

    const USED: &str = "apiserver_requested_deprecated_apis{group=\"resource.k8s.io\",removed_release=\"1.34\",resource=\"resourceclaims\",subresource=\"\",version=\"v1alpha3\"} 1\n";
    const STARTED: &str = "process_start_time_seconds 1.7e+09\n";

    fn fixture(metrics: &str) -> Fixture {
        let line = "kubectl --kubeconfig=/etc/kubernetes/admin.conf --server=https://127.0.0.1:6443 --tls-server-name=kubernetes \
                    get --raw=/metrics | grep '^apiserver_requested_deprecated_apis{\\|^process_start_time_seconds'";
        Fixture::default()
            .says(&format!("sh -c echo '== metrics'; {line}; true"), &format!("== metrics\n{metrics}"))
    }

    async fn check(fixture: &Fixture, to: &str, used: &str) -> Result<String, String> {
        let mut cx =
            fixture.step(&[("to", Value::Minor(to.parse().unwrap())), ("used", Value::Text(used.into()))]);
        let mut inventory = (*cx.inventory).clone();
        inventory.nodes[0].control_plane = true;
        inventory.nodes[0].apiserver = "v1.33.4".parse().ok();
        inventory.version = "v1.33.4".parse().ok();
        cx.inventory = inventory.into();
        super::check(&cx).await.map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[tokio::test]
    async fn reports_requests_for_removed_apis() {
        let used = fixture(&format!("{STARTED}{USED}"));
        let text = check(&used, "v1.34", "refuse").await.unwrap_err();
        assert_eq!(
            text,
            "resource.k8s.io/v1alpha3 resourceclaims was requested from n1, but is removed in v1.34"
        );
        assert!(check(&used, "v1.34", "allow").await.unwrap().contains("warning: resource.k8s.io/v1alpha3"));
        let text = check(&used, "v1.33", "refuse").await.unwrap();
        assert_eq!(text, "1 API server saw no requests for APIs removed in v1.33");
    }

    #[tokio::test]
    async fn reports_missing_or_young_metrics() {
        let text = check(&fixture(""), "v1.34", "refuse").await.unwrap_err();
        assert!(text.starts_with("n1: kup cannot read the API server's metrics"), "{text}");
        // The hint fits this finding, and not one about a client.
        let text = check(&fixture(""), "v1.34", "allow").await.unwrap();
        assert!(
            text.contains("Fix: run as root on that node") && !text.contains("update these clients"),
            "{text}"
        );
        // The test clock is set to 1.7952624e9.
        let text =
            check(&fixture("process_start_time_seconds 1.7952514e+09\n"), "v1.34", "refuse").await.unwrap();
        assert!(text.contains("note: the API server metrics on n1 cover only 3 hours"), "{text}");
    }

    #[tokio::test]
    async fn reports_objects_by_the_version_of_their_writers() {
        let fixture = fixture(STARTED);
        let mut metadata = named("", "deny");
        metadata["annotations"] = json!({ api::LAST_APPLIED: "{\"apiVersion\":\"admissionregistration.k8s.io/v1beta1\",\"kind\":\"ValidatingAdmissionPolicy\"}" });
        metadata["managedFields"] = json!([{ "manager": "argocd", "operation": "Apply", "apiVersion": "admissionregistration.k8s.io/v1beta1" }]);
        let object = json!({ "metadata": metadata });
        fixture.cluster.put("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/deny", object);
        let text = check(&fixture, "v1.34", "refuse").await.unwrap_err();
        assert_eq!(
            text,
            "ValidatingAdmissionPolicy deny was applied as admissionregistration.k8s.io/v1beta1, removed in v1.34; use \
             admissionregistration.k8s.io/v1"
        );
        let text = check(&fixture, "v1.34", "allow").await.unwrap();
        assert!(
            text.contains("deny was written as admissionregistration.k8s.io/v1beta1 by argocd"),
            "{text}"
        );
        assert!(!check(&fixture, "v1.33", "refuse").await.unwrap().contains("deny"));
    }

    #[tokio::test]
    async fn an_older_apiserver_need_not_serve_the_new_api() {
        let fixture = fixture(STARTED);
        let path = "GET /apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
        fixture.cluster.answer(path, 200, json!({ "metadata": {}, "items": [] }));
        let missing = json!({ "kind": "Status", "code": 404, "message": "404 page not found" });
        fixture.cluster.answer(path, 404, missing);
        let text = check(&fixture, "v1.34", "refuse").await.unwrap();
        let note = "note: cannot list the validatingadmissionpolicies: an older API server does not serve \
                    admissionregistration.k8s.io/v1";
        assert!(text.contains(note), "{text}");
    }

    #[tokio::test]
    async fn reports_stored_versions_that_a_crd_no_longer_has() {
        let fixture = fixture(STARTED);
        let crd = json!({ "metadata": named("", "widgets.shop.io"), "spec": { "versions": [{ "name": "v1" }] }, "status": { "storedVersions": ["v1beta1", "v1"] } });
        fixture.cluster.put("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.shop.io", crd);
        let text = check(&fixture, "v1.34", "allow").await.unwrap_err();
        assert_eq!(
            text,
            "objects of CRD widgets.shop.io are stored as v1beta1, which the CRD no longer defines"
        );
    }

    #[test]
    fn parses_a_line_of_the_metrics() {
        let used = deprecated(USED.trim()).unwrap();
        assert_eq!(
            (used.group.as_str(), used.version.as_str(), used.removed),
            ("resource.k8s.io", "v1alpha3", "v1.34".parse().unwrap())
        );
        assert!(deprecated("apiserver_requested_deprecated_apis{removed_release=\"\"} 1").is_none());
        assert!(deprecated(&USED.trim().replace("} 1", "} 0")).is_none());
    }

    #[tokio::test]
    async fn asks_an_apiserver_at_the_address_in_its_manifest() {
        for (flags, server) in [
            ("--secure-port=8443, --bind-address=0.0.0.0", "127.0.0.1:8443"),
            ("--bind-address=10.0.0.1", "10.0.0.1:6443"),
        ] {
            let manifest = format!("spec: {{ containers: [{{ args: [{flags}] }}] }}");
            let fixture = Fixture::default().file("/etc/kubernetes/manifests/kube-apiserver.yaml", &manifest);
            let cx = fixture.step(&[]);
            super::metrics(&cx, &cx.inventory.nodes[0]).await.unwrap();
            assert!(fixture.sent().contains(&format!("--server=https://{server} ")), "{flags}");
        }
    }
}
