//! Calls the Kubernetes API. Every call has a timeout. [`failure`] is the only place
//! that decides which API errors are transient.

use std::time::Duration;

use engine::problem::{Failure, FailureClass, RootCause};
use jiff::Timestamp;
use jiff::fmt::rfc2822;
use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Node;
use kube::Resource;
use kube::api::{Api, GetParams, ListParams, Patch, PatchParams, PostParams};
use kube::client::Body;
use kube::core::{ListMeta, ObjectList, Request};
use runtime::port::{self, Ports};
use runtime::{certificate, throttling};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::verb::Result;

pub(crate) mod errors;
mod fields;
pub(crate) mod lease;
mod lists;
mod live_node;
mod pod;
mod view;

pub(crate) use self::fields::trim_node;
pub(crate) use self::fields::{
    LAST_APPLIED, MIRROR, TEST_POD, annotation, command_words, component, condition, controller, has_ended,
    image_version, images_of, is_controller, is_cordoned, is_finished, is_node_ready, is_owned_by, is_static,
    namespace, node_name, pod_count, registry_of, statuses, tag, without_tag,
};
pub use self::fields::{budget_selector, full_name, is_ready, kubelet_version, label, name};
pub use lists::daemon_sets;
pub(crate) use lists::{
    LastAnswer, ListSource, list_again, list_pods, other_system_pods, pods_of, static_pods,
};
pub use live_node::{LiveNode, live_node};
pub(crate) use live_node::{NO_DISRUPTION, NO_SCALE_DOWN, NO_TRAFFIC, find_live_node, live_nodes};
pub(crate) use pod::{ContainerExit, PodObject};
pub use view::CachedView;

/// The timeout of one call. The client itself has no read timeout, so an API server that hangs would block the step forever.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum number of objects in one page of a list.
pub(crate) const PAGE: u32 = 500;

/// The namespace of the system components.
pub const SYSTEM: &str = "kube-system";

/// The label that kubeadm sets on the static pods of a control plane.
pub(crate) const STATIC: &str = "tier=control-plane";

/// The label of the cluster's DNS, on its Service and its pods. kubeadm, k3s and RKE2 all set it
/// (kubernetes/dns: docs/specification.md defines the name of the Service, but not its label).
pub(crate) const DNS_LABEL: &str = "k8s-app=kube-dns";

/// Selects all other pods than the static ones.
const NOT_STATIC: &str = "tier!=control-plane";

/// Returns the client of the cluster, or a failure if kup has none.
pub fn client(ports: &Ports) -> Result<kube::Client> {
    ports.kube.clone().ok_or_else(no_cluster)
}

/// Returns the failure of a step that needs the API in a run on plain hosts.
pub fn no_cluster() -> Failure {
    Failure::last("requires a cluster, but kup has only a hosts file")
        .with_hint("provide a kubeconfig, or remove this step from the playbook")
}

/// Awaits a call. `what` describes it for error messages that start with "cannot ...".
pub(crate) async fn call<T>(what: &str, call: impl Future<Output = kube::Result<T>>) -> Result<T> {
    raw(call).await.ok_or_else(|| silent(what))?.map_err(|error| failure(what, &error))
}

/// Awaits a call for an object that may not exist. Returns `None` if it does not.
pub async fn find<T>(what: &str, call: impl Future<Output = kube::Result<T>>) -> Result<Option<T>> {
    unless(&[404], what, call).await
}

/// Awaits a call that may be answered with one of these error codes. Returns `None` if it is.
pub(crate) async fn unless<T>(
    codes: &[u16],
    what: &str,
    call: impl Future<Output = kube::Result<T>>,
) -> Result<Option<T>> {
    match raw(call).await.ok_or_else(|| silent(what))? {
        Err(kube::Error::Api(status)) if codes.contains(&status.code) => Ok(None),
        answer => answer.map(Some).map_err(|error| failure(what, &error)),
    }
}

/// Returns whether RBAC denies kup a verb on the pods of a namespace. Returns false if kup may not ask.
pub(crate) async fn is_denied_for_pods(
    what: &str,
    kube: &kube::Client,
    verb: &str,
    namespace: &str,
) -> Result<bool> {
    let review = json!({
        "apiVersion": "authorization.k8s.io/v1",
        "kind": "SelfSubjectAccessReview",
        "spec": { "resourceAttributes": { "namespace": namespace, "verb": verb, "resource": "pods" } },
    });
    let request = Request::new("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
    let request = request.create(&PostParams::default(), review.to_string().into_bytes());
    let asked = async { kube.request::<Json>(request.map_err(kube::Error::BuildRequest)?).await };
    let answer = unless(&[403, 404, 405], what, asked).await?;
    Ok(answer.is_some_and(|answer| answer["status"]["allowed"] == false))
}

/// Awaits a call and leaves its errors to the caller. Returns `None` after the timeout.
pub(crate) fn raw<T>(
    call: impl Future<Output = kube::Result<T>>,
) -> impl Future<Output = Option<kube::Result<T>>> {
    throttling::timeout(TIMEOUT, call)
}

/// Returns the failure of a call that timed out.
pub(crate) fn silent(what: &str) -> Failure {
    let cause = match runtime::login_state::last_line() {
        Some(line) if line.is_empty() => {
            "kup's login has expired, and the credential plugin is waiting".to_string()
        }
        Some(line) => format!("kup's login has expired, and the credential plugin is waiting: {line}"),
        None => format!("the API server did not respond within {}s", TIMEOUT.as_secs()),
    };
    Failure::busy(format!("cannot {what}: {cause}")).blaming(RootCause::cluster())
}

/// Converts an API error to a failure, with its class and a hint.
pub(crate) fn failure(what: &str, error: &kube::Error) -> Failure {
    let failure = classify(what, error);
    let waiting_helps = failure.class != FailureClass::Final;
    // The node of the step is not at fault if the API does not answer, or refuses kup.
    match error {
        kube::Error::Api(status) if !waiting_helps && !matches!(status.code, 401 | 403) => failure,
        _ => failure.blaming(RootCause { waiting_helps, ..RootCause::cluster() }),
    }
}

fn classify(what: &str, error: &kube::Error) -> Failure {
    let cannot = |text: &str| format!("cannot {what}: {text}");
    let text = with_sources(error);
    match error {
        kube::Error::Api(status) => {
            let text = match port::api_message(status).as_str() {
                "" => format!("the API server returned HTTP {}", status.code),
                message => message.to_string(),
            };
            let failure = Failure::last(cannot(&text));
            let Some(known) = errors::known(status.code, &text) else { return failure };
            Failure { class: known.class, busy: known.busy, ..failure }.with_hint(&known.hint)
        }
        kube::Error::HyperError(_) | kube::Error::Service(_) | kube::Error::ReadEvents(_) => {
            if runtime::login_state::is_expired() {
                return Failure::busy(cannot(&format!("kup's login has expired: {text}")));
            }
            if let Some(why) = certificate::wrong_dates(&text) {
                let text = format!("the API server connection failed: {}", why.message);
                return Failure::last(cannot(&text)).with_hint(why.hints.concat());
            }
            if text.contains("certificate") {
                let hint = "check the CA and the certificate expiry dates in your kubeconfig";
                return Failure::last(cannot(&text)).with_hint(hint);
            }
            Failure::busy(cannot(&format!("the API server is unreachable: {text}")))
        }
        kube::Error::Auth(_) => Failure::last(cannot(&text))
            .with_hint("run your kubeconfig's credential plugin manually to log in"),
        // The other errors are requests that cannot be built and responses that cannot be parsed.
        _ => Failure::last(cannot(&text)),
    }
}

/// Formats an error with its sources, and leaves out repeated text.
fn with_sources(error: &dyn std::error::Error) -> String {
    let mut texts: Vec<String> = Vec::new();
    for error in std::iter::successors(Some(error), |&error| error.source()) {
        let text = error.to_string();
        if !texts.iter().any(|known| known.contains(&text)) {
            texts.push(text);
        }
    }
    texts.join(": ")
}

/// Calls `each` for every object of a list, with the fields that `T` has. It reads page by page, so only one page is in memory.
pub(crate) async fn pages<K: Resource + Clone, T: ListItem>(
    what: &str,
    api: &Api<K>,
    params: ListParams,
    each: impl FnMut(T),
) -> Result<()> {
    pages_unless(&[], what, api, params, each).await.map(drop)
}

/// Calls `each` like [`pages`], but stops at an answer with one of these error codes. Returns whether the list is complete.
pub(crate) async fn pages_unless<K: Resource + Clone, T: ListItem>(
    codes: &[u16],
    what: &str,
    api: &Api<K>,
    params: ListParams,
    mut each: impl FnMut(T),
) -> Result<bool> {
    let kube = api.clone().into_client();
    let mut params = params.limit(PAGE);
    loop {
        let answer = unless(codes, what, page(&kube, api.resource_url(), &params)).await?;
        let Some(answer) = answer else { return Ok(false) };
        let list: ObjectList<T> = serde_json::from_str(&answer).map_err(|error| unreadable(what, error))?;
        list.items.into_iter().for_each(&mut each);
        match next_page(list.metadata) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(true),
        }
    }
}

/// Requests one page of a list. It has no type parameter, so the compiler builds the call and its timeout only once.
#[runtime::boxed]
pub(crate) async fn page(kube: &kube::Client, path: &str, params: &ListParams) -> kube::Result<String> {
    kube.request_text(Request::new(path).list(params).map_err(kube::Error::BuildRequest)?).await
}

/// Returns the token of the next page, if there is one.
pub(crate) fn next_page(metadata: ListMeta) -> Option<String> {
    metadata.continue_.filter(|token| !token.is_empty())
}

/// Returns the failure for an answer that kup cannot parse.
pub(crate) fn unreadable(what: &str, error: serde_json::Error) -> Failure {
    failure(what, &kube::Error::SerdeError(error))
}

/// Lists all objects that the parameters select.
pub async fn list<K: Resource + ListItem>(what: &str, api: &Api<K>, params: ListParams) -> Result<Vec<K>> {
    let mut items = Vec::new();
    pages(what, api, params, |item| items.push(item)).await?;
    Ok(items)
}

/// Lists the objects at a path, with all their fields. There are none if the API does not have their kind. Returns `None` if kup
/// lacks the right.
pub(crate) async fn objects(
    what: &str,
    kube: &kube::Client,
    path: &str,
    params: ListParams,
) -> Result<Option<Vec<Json>>> {
    objects_where(what, kube, path, params, |_| true).await
}

/// Like [`objects`], but parses only those whose JSON passes a filter.
pub(crate) async fn objects_where(
    what: &str,
    kube: &kube::Client,
    path: &str,
    params: ListParams,
    is_wanted: fn(&str) -> bool,
) -> Result<Option<Vec<Json>>> {
    let mut params = params.limit(PAGE);
    let mut objects = Vec::new();
    loop {
        let answer = match raw(page(kube, path, &params)).await.ok_or_else(|| silent(what))? {
            Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(Some(objects)),
            answer => answer.map_err(|error| failure(what, &error))?,
        };
        let list: ObjectList<Box<RawValue>> =
            serde_json::from_str(&answer).map_err(|error| unreadable(what, error))?;
        for item in &list.items {
            if is_wanted(item.get()) {
                objects.push(serde_json::from_str(item.get()).map_err(|error| unreadable(what, error))?);
            }
        }
        match next_page(list.metadata) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(Some(objects)),
        }
    }
}

/// Reads the JSON at a path.
#[runtime::boxed]
pub(crate) async fn get(kube: &kube::Client, path: &str) -> kube::Result<Json> {
    kube.request(http::Request::get(path).body(Vec::new()).map_err(kube::Error::HttpError)?).await
}

/// An object that the client can read from a list.
pub trait ListItem: Clone + DeserializeOwned {}

impl<K: Clone + DeserializeOwned> ListItem for K {}

/// A kind of object that the client knows.
pub trait ResourceKind: Resource<DynamicType = ()> + ListItem {}

impl<K: Resource<DynamicType = ()> + ListItem> ResourceKind for K {}

/// Reads an object in a namespace. Returns `None` if it does not exist.
pub async fn find_in<K: ResourceKind>(
    what: &str,
    kube: &kube::Client,
    namespace: &str,
    name: &str,
) -> Result<Option<K>> {
    find(what, part::<K, K>(kube, Some(namespace), name)).await
}

/// Lists all objects of a kind.
pub async fn all<K: ResourceKind>(what: &str, kube: &kube::Client) -> Result<Vec<K>> {
    list(what, &Api::all(kube.clone()), ListParams::default()).await
}

/// Calls `each` for all objects of a kind. Only one page of them is in memory. `what` is for errors that start with "cannot ...".
pub async fn each<K: ResourceKind>(what: &str, kube: &kube::Client, each: impl FnMut(K)) -> Result<()> {
    pages(what, &Api::<K>::all(kube.clone()), ListParams::default(), each).await
}

/// Lists all objects of the kind `K`, with the fields that `T` has. The parser of a whole kind takes long to compile.
pub(crate) async fn parts<K: ResourceKind, T: ListItem>(what: &str, kube: &kube::Client) -> Result<Vec<T>> {
    let mut items = Vec::new();
    pages(what, &Api::<K>::all(kube.clone()), ListParams::default(), |item| items.push(item)).await?;
    Ok(items)
}

/// Reads some fields of an object: those of `T`. The others are not parsed, and they are often the longest ones.
pub(crate) async fn part<K: ResourceKind, T: DeserializeOwned>(
    kube: &kube::Client,
    namespace: Option<&str>,
    name: &str,
) -> kube::Result<T> {
    let request = Request::new(K::url_path(&(), namespace)).get(name, &GetParams::default());
    kube.request(request.map_err(kube::Error::BuildRequest)?).await
}

/// Lists all nodes with all their fields. [`live_nodes`] is faster.
#[runtime::boxed]
pub async fn nodes(kube: &kube::Client) -> Result<Vec<Node>> {
    all("list the nodes", kube).await
}

/// Reads all fields of a node that may not exist. [`find_live_node`] is faster.
pub(crate) async fn find_node(kube: &kube::Client, name: &str) -> Result<Option<Node>> {
    find(&format!("read node {name}"), Api::<Node>::all(kube.clone()).get(name)).await
}

/// Returns the image of kube-proxy, or `None` if the cluster does not run it: a network plugin can replace it.
pub(crate) async fn proxy_image(kube: &kube::Client) -> Result<Option<String>> {
    let set = part::<DaemonSet, Proxy>(kube, Some(SYSTEM), "kube-proxy");
    let set = find("read the DaemonSet kube-proxy", set).await?.filter(|set| !is_switched_off(&set.status));
    let pod = set.and_then(|set| set.spec?.template.spec);
    let mut containers = pod.into_iter().flat_map(|pod| pod.containers);
    let image = containers.find(|container| container.name == "kube-proxy").and_then(|proxy| proxy.image);
    Ok(image.filter(|image| !replaces_proxy(image)))
}

/// Returns whether the DaemonSet `kube-proxy` runs another program that does its job.
pub(crate) fn replaces_proxy(image: &str) -> bool {
    ["kube-router", "cilium"].iter().any(|name| without_tag(image).ends_with(name))
}

/// The part of an object that describes what it should be.
#[derive(Clone, Deserialize)]
pub(crate) struct Spec<T> {
    pub(crate) spec: Option<T>,
}

/// Returns whether the status of a DaemonSet says that it matches no node. A new one has zeros until its controller has seen it.
pub(crate) fn is_switched_off(status: &Json) -> bool {
    status["desiredNumberScheduled"] == 0
        && status["observedGeneration"].as_u64().is_some_and(|seen| seen > 0)
}

#[derive(Deserialize)]
struct Proxy {
    spec: Option<Template>,
    #[serde(default)]
    status: Json,
}

#[derive(Deserialize)]
struct Template {
    template: Spec<Containers>,
}

#[derive(Deserialize)]
struct Containers {
    containers: Vec<Container>,
}

#[derive(Deserialize)]
struct Container {
    name: String,
    image: Option<String>,
}

/// Reads all fields of a node. [`live_node`] is faster.
pub(crate) async fn node(kube: &kube::Client, name: &str) -> Result<Node> {
    call(&format!("read node {name}"), Api::<Node>::all(kube.clone()).get(name)).await
}

/// Sends a strategic merge patch for a node. kup never writes a typed object back as a whole: the
/// client would drop the fields that it does not know, and add empty ones.
pub(crate) async fn patch_node(kube: &kube::Client, name: &str, patch: &Json) -> Result<(), kube::Error> {
    let params = PatchParams { field_manager: Some("kup".to_string()), ..PatchParams::default() };
    let request = Request::new(Node::url_path(&(), None)).patch(name, &params, &Patch::Strategic(patch));
    kube.request_text(request.map_err(kube::Error::BuildRequest)?).await.map(drop)
}

/// The response of `/readyz`.
pub(crate) struct ReadyzResponse {
    /// Whether the API is ready. It is `true` for status 200, and also if this user may not read `/readyz`.
    pub(crate) ok: bool,
    /// The checks that failed, or else the status code.
    pub(crate) text: String,
    /// The server's time. kup compares leases with it and not with the local clock.
    pub(crate) date: Option<Timestamp>,
}

/// Asks the API whether it is ready. Any apiserver may answer.
pub(crate) async fn readyz(kube: &kube::Client) -> Result<ReadyzResponse> {
    const WHAT: &str = "check API server readiness";
    let request = http::Request::get("/readyz?verbose")
        .body(Body::empty())
        .map_err(|error| Failure::last(format!("cannot {WHAT}: {error}")))?;
    call(WHAT, async {
        let answer = kube.send(request).await?;
        let date = answer.headers().get(http::header::DATE).and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| rfc2822::DateTimeParser::new().parse_timestamp(date).ok());
        let code = answer.status().as_u16();
        // An API that refuses the user with 401 or 403 is up. The other calls report missing rights.
        let ok = answer.status().is_success() || matches!(code, 401 | 403);
        let body = answer.into_body().collect_bytes().await?;
        let body = String::from_utf8_lossy(&body);
        let failed: Vec<&str> =
            body.lines().filter_map(|line| line.strip_prefix("[-]")?.split_whitespace().next()).collect();
        let text = if failed.is_empty() { format!("HTTP {code}") } else { failed.join(", ") };
        Ok(ReadyzResponse { ok, text, date })
    })
    .await
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;

    fn answer(code: u16, message: &str) -> Failure {
        let status = kube::core::Status::failure(message, "").with_code(code);
        failure("read node w1", &kube::Error::Api(status.boxed()))
    }

    #[test]
    fn temporary_errors_are_transient() {
        for code in [408, 409, 410, 429, 500, 503, 504] {
            assert_eq!(answer(code, "").class, FailureClass::Transient, "{code}");
        }
        for code in [400, 401, 403, 404, 405, 422] {
            assert_eq!(answer(code, "").class, FailureClass::Final, "{code}");
        }
        let denied = answer(500, "admission webhook \"x\" denied the request: no");
        assert_eq!(denied.class, FailureClass::Final);
        let refused = answer(500, "failed calling webhook \"x\": connection refused");
        assert_eq!(refused.class, FailureClass::Transient);
    }

    #[test]
    fn the_message_of_the_api_is_one_line() {
        assert_eq!(answer(403, "no\r\nfake: done\n").message, "cannot read node w1: no / fake: done");
    }

    #[test]
    fn a_forbidden_call_has_a_hint() {
        let failure = answer(403, "nodes is forbidden");
        assert_eq!(failure.message, "cannot read node w1: nodes is forbidden");
        assert!(!failure.hint.is_empty());
    }
}
