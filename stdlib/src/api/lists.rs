//! Lists objects for verbs that wait. They read the same objects again and again, so kup parses an answer only if it has other objects
//! than the last one.

use std::cell::RefCell;
use std::sync::Arc;
use std::thread::LocalKey;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::core::ObjectList;
use serde::de::IgnoredAny;

use super::{ListItem, NOT_STATIC, PAGE, ResourceKind, STATIC, SYSTEM, call, next_page, page, unreadable};
use crate::verb::Result;

/// The maximum size of a kept answer in bytes. Each thread keeps its own answers, and large clusters have very long ones.
const KEPT_SIZE: usize = 256 << 10;

/// The name of the field with the objects. Before it, an answer has the version of the whole cluster, which changes all the time.
const OBJECTS: &str = "\"items\":";

/// The last answer from its objects on, and the parsed objects.
pub(crate) type LastAnswer<T> = RefCell<(String, Arc<Vec<T>>)>;

thread_local! {
    static STATIC_PODS: LastAnswer<Pod> = RefCell::default();
    static OTHER_SYSTEM_PODS: LastAnswer<Pod> = RefCell::default();
    static PODS_OF_A_NODE: LastAnswer<Pod> = RefCell::default();
    static DAEMON_SETS: LastAnswer<DaemonSet> = RefCell::default();
}

/// Lists the static pods of all control plane nodes.
pub(crate) async fn static_pods(kube: &kube::Client) -> Result<Arc<Vec<Pod>>> {
    let params = ListParams::default().labels(STATIC).limit(PAGE);
    list_again::<Pod, _>("list the control plane's pods", kube, Some(SYSTEM), params, &STATIC_PODS).await
}

/// Lists all other pods in `kube-system`.
pub(crate) async fn other_system_pods(kube: &kube::Client) -> Result<Arc<Vec<Pod>>> {
    let params = ListParams::default().labels(NOT_STATIC).limit(PAGE);
    list_again::<Pod, _>("list the pods of kube-system", kube, Some(SYSTEM), params, &OTHER_SYSTEM_PODS).await
}

/// Lists the pods of a node.
#[runtime::boxed]
pub(crate) async fn pods_of(kube: &kube::Client, node: &str, source: ListSource) -> Result<Arc<Vec<Pod>>> {
    list_pods(kube, node, source, &PODS_OF_A_NODE).await
}

/// From where an apiserver reads a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ListSource {
    /// The list is up to date.
    Etcd,
    /// The list may be slightly out of date. This is enough to see which pods are left, and it is cheap: before v1.31, any other
    /// list of a node's pods reads all pods of the cluster from etcd.
    /// <https://github.com/kubernetes/enhancements/tree/master/keps/sig-api-machinery/2340-Consistent-reads-from-cache>
    Cache,
}

/// Lists the pods of a node, with the fields that `T` has. `last` is the place for the last answer.
pub(crate) async fn list_pods<T: ListItem>(
    kube: &kube::Client,
    node: &str,
    source: ListSource,
    last: &'static LocalKey<LastAnswer<T>>,
) -> Result<Arc<Vec<T>>> {
    let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
    let params = match source {
        ListSource::Etcd => params.limit(PAGE),
        ListSource::Cache => params.match_any(),
    };
    list_again::<Pod, _>(&format!("list the pods of {node}"), kube, None, params, last).await
}

/// Lists all DaemonSets.
pub async fn daemon_sets(kube: &kube::Client) -> Result<Arc<Vec<DaemonSet>>> {
    let params = ListParams::default().limit(PAGE);
    list_again::<DaemonSet, _>("list the DaemonSets", kube, None, params, &DAEMON_SETS).await
}

/// Lists the objects of the kind `K` that the parameters select, with the fields that `T` has. `last` is the place for the last answer.
pub(crate) async fn list_again<K: ResourceKind, T: ListItem>(
    what: &str,
    kube: &kube::Client,
    namespace: Option<&str>,
    mut params: ListParams,
    last: &'static LocalKey<LastAnswer<T>>,
) -> Result<Arc<Vec<T>>> {
    let path = K::url_path(&(), namespace);
    let mut objects: Arc<Vec<T>> = Arc::default();
    loop {
        let answer = call(what, page(kube, &path, &params)).await?;
        let (new, next) = read(&answer, last).map_err(|error| unreadable(what, error))?;
        match objects.is_empty() {
            true => objects = new,
            false => Arc::make_mut(&mut objects).extend(Arc::unwrap_or_clone(new)),
        }
        match next {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(objects),
        }
    }
}

/// Returns the objects in an answer, and the token of the next page.
fn read<T: ListItem>(
    answer: &str,
    last: &'static LocalKey<LastAnswer<T>>,
) -> serde_json::Result<(Arc<Vec<T>>, Option<String>)> {
    let start = answer.find(OBJECTS).map_or(answer.len(), |at| at + OBJECTS.len());
    let (head, objects) = answer.split_at(start);
    let without_objects = || serde_json::from_str::<ObjectList<IgnoredAny>>(&format!("{head}[]}}"));
    last.with_borrow_mut(|(text, known)| {
        if *text == objects
            && let Ok(list) = without_objects()
        {
            return Ok((known.clone(), next_page(list.metadata)));
        }
        let list: ObjectList<T> = serde_json::from_str(answer)?;
        let new = Arc::new(list.items);
        let token = next_page(list.metadata);
        // The token can also follow the objects. Such an answer is not kept, because the next one may have another token.
        let is_complete = || without_objects().is_ok_and(|list| next_page(list.metadata) == token);
        if objects.len() <= KEPT_SIZE && is_complete() {
            *text = objects.to_string();
            *known = new.clone();
        }
        Ok((new, token))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::api::image_version;
    use crate::testing::Cluster;

    #[test]
    fn parses_objects_only_if_they_have_changed() {
        let list = |version: u32, pod: &str| {
            let metadata = json!({ "resourceVersion": version.to_string() });
            let answer = json!({ "metadata": metadata, "items": [{ "metadata": { "name": pod } }] });
            read(&answer.to_string(), &STATIC_PODS)
        };
        let (first, next) = list(1, "etcd-cp1").unwrap();
        assert!(Arc::ptr_eq(&first, &list(2, "etcd-cp1").unwrap().0) && next.is_none());
        let changed = list(3, "etcd-cp2").unwrap().0;
        assert_eq!(changed[0].metadata.name.as_deref(), Some("etcd-cp2"));
        assert!(read("{ \"items\": [1] }", &STATIC_PODS).is_err());
        let again = list(4, "etcd-cp2").unwrap().0;
        assert!(Arc::ptr_eq(&changed, &again), "an answer that cannot be read changes nothing");
        assert!(read("{ \"items\": null }", &STATIC_PODS).unwrap().0.is_empty());
    }

    #[test]
    fn finds_the_token_of_the_next_page_before_and_after_the_objects() {
        let metadata = r#""metadata":{"continue":"next"}"#;
        for answer in [format!(r#"{{{metadata},"items":[]}}"#), format!(r#"{{"items":[],{metadata}}}"#)] {
            for _ in 0..2 {
                assert_eq!(read(&answer, &DAEMON_SETS).unwrap().1.as_deref(), Some("next"), "{answer}");
            }
        }
        assert!(read("{}", &DAEMON_SETS).is_err(), "this is no list");
    }

    #[test]
    fn keeps_no_long_answers() {
        let list = |name: &str| {
            let answer = json!({ "items": [{ "metadata": { "name": name } }] });
            read(&answer.to_string(), &PODS_OF_A_NODE).unwrap().0
        };
        let short = list("web");
        let name = "x".repeat(KEPT_SIZE);
        let long = list(&name);
        assert_eq!(long[0].metadata.name.as_ref(), Some(&name));
        assert_eq!(Arc::strong_count(&long), 1);
        assert!(Arc::ptr_eq(&short, &list("web")));
    }

    #[tokio::test]
    async fn reads_all_pages() {
        let cluster = Cluster::new();
        cluster.control_plane("cp1", "v1.34.4");
        for version in ["v1.34.4", "v1.35.1"] {
            cluster.control_plane("cp2", version);
            let pods = static_pods(&cluster.client()).await.unwrap();
            let name = |pod: &Pod| pod.metadata.name.clone().unwrap_or_default();
            assert_eq!(pods.iter().map(name).collect::<BTreeSet<String>>().len(), 8);
            let scheduler = pods.iter().find(|pod| name(pod) == "kube-scheduler-cp2").unwrap();
            assert_eq!(image_version(scheduler, "kube-scheduler"), version.parse().ok());
        }
    }
}
