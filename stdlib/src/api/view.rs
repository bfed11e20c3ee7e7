//! The cluster as one plan sees it. Its probes ask about each node, and many of them need the same objects. So the view sends each
//! request once, and answers the questions about one node from the lists of the cluster. It sits at the port, so no verb can forget it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use http::{Method, Request, Response, StatusCode};
use kube::api::ListParams;
use kube::client::Body;
use kube::core::ListMeta;
use runtime::port::Ports;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{PAGE, PodObject, next_page, page, raw};

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/pods";

/// How the query for the pods of a node begins.
const ON_NODE: &str = "fieldSelector=spec.nodeName%3D";

/// The view of one plan. A later plan needs a new one.
pub struct CachedView {
    ports: Ports,
    known: Option<Arc<KnownAnswers>>,
}

/// What the API has answered so far.
struct KnownAnswers {
    kube: kube::Client,
    /// The objects and the pages of lists, by their address.
    pages: Mutex<HashMap<String, KeptPage>>,
    nodes: OnceLock<ByNode>,
    pods: OnceLock<ByNode>,
}

/// The text of an answer. A request keeps its lock until it has the answer, so that the others need not ask.
type KeptPage = Arc<tokio::sync::Mutex<Option<(StatusCode, Arc<str>)>>>;

/// The objects of a list by the name of their node, each as its place in a page.
type ByNode = HashMap<String, Vec<(Arc<str>, Range<usize>)>>;

#[derive(Deserialize)]
struct Page<'a> {
    metadata: ListMeta,
    #[serde(borrow)]
    items: Option<Vec<&'a RawValue>>,
}

#[derive(Deserialize)]
struct Named {
    metadata: Name,
}

#[derive(Deserialize)]
struct Name {
    name: String,
}

impl CachedView {
    /// Creates a view that has read nothing yet.
    pub fn new(ports: &Ports) -> CachedView {
        let Some(kube) = ports.kube.clone() else { return CachedView { ports: ports.clone(), known: None } };
        let namespace = kube.default_namespace().to_string();
        let known = Arc::new(KnownAnswers {
            kube,
            pages: Mutex::default(),
            nodes: OnceLock::new(),
            pods: OnceLock::new(),
        });

        let shared = known.clone();
        let service = tower::service_fn(move |request: Request<Body>| shared.clone().answer(request));
        let kube = Some(kube::Client::new(service, namespace));
        CachedView { ports: Ports { kube, ..ports.clone() }, known: Some(known) }
    }

    /// Returns the ports whose API answers from the view. They are only for the plan: a step that waits would never see a change.
    pub fn ports(&self) -> &Ports {
        &self.ports
    }

    /// Reads all nodes, and all pods if the plan `needs_pods`. If a list fails, each probe asks the API, and reports its own failure.
    pub async fn read(&self, needs_pods: bool) {
        let Some(known) = &self.known else { return };
        let name = |node: &str| Some(serde_json::from_str::<Named>(node).ok()?.metadata.name);
        if let Some(nodes) = self.list(NODES, name).await {
            known.nodes.get_or_init(|| nodes);
        }

        let node =
            |pod: &str| Some(serde_json::from_str::<PodObject<'_>>(pod).ok()?.spec.node_name.into_owned());
        if needs_pods && let Some(pods) = self.list(PODS, node).await {
            known.pods.get_or_init(|| pods);
        }
    }

    async fn list(&self, path: &str, node_of: fn(&str) -> Option<String>) -> Option<ByNode> {
        let (kube, known) = self.ports.kube.as_ref().zip(self.known.as_ref())?;
        let mut params = ListParams::default().limit(PAGE);
        let mut by_node = ByNode::new();
        loop {
            // The objects refer to the page that the view keeps, so that it has only one copy of them.
            raw(page(kube, path, &params)).await?.ok()?;
            let address = kube::core::Request::new(path).list(&params).ok()?.uri().to_string();
            let (_, text) = known.page(address).lock().await.clone()?;

            let Page { metadata, items } = serde_json::from_str(&text).ok()?;
            for object in items.into_iter().flatten().map(RawValue::get) {
                let start = object.as_ptr().addr() - text.as_ptr().addr();
                by_node
                    .entry(node_of(object)?)
                    .or_default()
                    .push((text.clone(), start..start + object.len()));
            }

            match next_page(metadata) {
                Some(token) => params = params.continue_token(&token),
                None => return Some(by_node),
            }
        }
    }
}

impl KnownAnswers {
    async fn answer(self: Arc<Self>, request: Request<Body>) -> kube::Result<Response<Body>> {
        // The header `Accept` asks for another form of the objects.
        if request.method() != Method::GET || request.headers().contains_key(http::header::ACCEPT) {
            return self.kube.send(request).await;
        }
        let path = request.uri().path();
        let query: Vec<&str> =
            request.uri().query().unwrap_or_default().split('&').filter(|part| !part.is_empty()).collect();

        if let Some(text) = self.of_one_node(path, &query) {
            return Ok(response(StatusCode::OK, &text));
        }
        if !may_be_kept(path, &query) {
            return self.kube.send(request).await;
        }

        // A failure is not kept, so the next request tries again. But an object that is missing stays so.
        let page = self.page(request.uri().to_string());
        let mut page = page.lock().await;
        if let Some((status, text)) = &*page {
            return Ok(response(*status, text));
        }
        let answer = self.kube.send(request).await?;
        let status = answer.status();
        if !matches!(status, StatusCode::OK | StatusCode::NOT_FOUND) {
            return Ok(answer);
        }
        let bytes = answer.into_body().collect_bytes().await?;
        let text = String::from_utf8(bytes.into()).map_err(kube::Error::FromUtf8)?;
        Ok(response(status, &page.insert((status, text.into())).1))
    }

    fn page(&self, address: String) -> KeptPage {
        self.pages.lock().unwrap_or_else(PoisonError::into_inner).entry(address).or_default().clone()
    }

    /// Returns the answer to a request for one node, or for all its pods, if the view has it.
    fn of_one_node(&self, path: &str, query: &[&str]) -> Option<String> {
        if let Some(name) = path.strip_prefix(NODES).and_then(|rest| rest.strip_prefix('/')) {
            let (page, place) = self.nodes.get()?.get(name)?.first()?;
            return Some(page[place.clone()].to_string());
        }

        // The view must know the node, because a selector with further fields has no such name.
        let node = query.iter().find_map(|part| part.strip_prefix(ON_NODE))?;
        let is_plain =
            |part: &&str| [ON_NODE, "limit=", "resourceVersion"].iter().any(|key| part.starts_with(key));
        if path != PODS || !query.iter().all(is_plain) || !self.nodes.get()?.contains_key(node) {
            return None;
        }
        let pods = self.pods.get()?.get(node).into_iter().flatten();
        let pods: Vec<&str> = pods.map(|(page, place)| &page[place.clone()]).collect();
        Some(format!(
            r#"{{"apiVersion":"v1","kind":"PodList","metadata":{{}},"items":[{}]}}"#,
            pods.join(",")
        ))
    }
}

/// Returns whether a request reads objects. Leases are left out, because their age is their meaning.
fn may_be_kept(path: &str, query: &[&str]) -> bool {
    let is_live = path.split('/').any(|part| matches!(part, "leases" | "log" | "proxy"));
    path.starts_with("/api") && !is_live && !query.contains(&"watch=true")
}

fn response(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Body::from(text.as_bytes().to_vec()));
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{self, ListSource};
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;
    use crate::verb::Result;

    fn cluster() -> (Cluster, CachedView) {
        let cluster = Cluster::new();
        for node in ["w1", "w2", "w3"] {
            cluster.node(node, "v1.34.4", false);
        }
        for (pod, node) in [("a", "w1"), ("b", "w2"), ("c", "w1"), ("d", "w1")] {
            cluster.pod("shop", pod, node, |_| {});
        }
        let view = CachedView::new(&Fixture::unreachable().ports(Some(&cluster)));
        (cluster, view)
    }

    async fn pods_of(view: &CachedView, node: &str) -> Result<Vec<String>> {
        let pods = api::pods_of(&api::client(view.ports())?, node, ListSource::Etcd).await?;
        Ok(pods.iter().map(|pod| api::name(&pod.metadata).to_string()).collect())
    }

    #[tokio::test]
    async fn answers_for_each_node_without_the_api() {
        let (cluster, view) = cluster();
        view.read(true).await;
        cluster.down(true);

        let kube = api::client(view.ports()).unwrap();
        assert_eq!(pods_of(&view, "w1").await.unwrap(), ["a", "c", "d"]);
        assert_eq!(pods_of(&view, "w3").await.unwrap(), [""; 0]);
        assert_eq!(api::live_node(&kube, "w2").await.unwrap().name, "w2");
        assert_eq!(api::nodes(&kube).await.unwrap().len(), 3);
        assert!(pods_of(&view, "w4").await.is_err(), "only the API knows a new node");
    }

    #[tokio::test]
    async fn asks_the_api_again_after_a_failure() {
        let (cluster, view) = cluster();
        cluster.down(true);
        view.read(true).await;
        assert!(pods_of(&view, "w1").await.is_err());

        cluster.down(false);
        assert_eq!(pods_of(&view, "w2").await.unwrap(), ["b"]);
        assert_eq!(api::nodes(&api::client(view.ports()).unwrap()).await.unwrap().len(), 3);
    }
}
