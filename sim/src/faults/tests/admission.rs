//! The faults that keep an evicted pod from returning, and those that begin with a new apiserver.

use std::time::Duration;

use serde_json::{Value, json};

use crate::command::tests::{TestCluster, on_cluster};
use crate::node::network::{self, DialResult};
use crate::object::{self, pod};

async fn minutes(count: u64) {
    tokio::time::sleep(Duration::from_secs(60 * count)).await;
}

/// Returns the pod of a workload, or null.
fn pod_of(s: &TestCluster, app: &str) -> Value {
    let label = format!("app={app}");
    s.world(|w| w.store.read_pods_with("default", &label).next().as_deref().cloned().unwrap_or_default())
}

async fn drain_w1(s: &TestCluster) {
    minutes(1).await;
    s.world(|w| w.drain("w1"));
    minutes(1).await;
}

/// Creates a pod of a Deployment in a dry run. Returns the status and the message of a refusal.
async fn dry_run(s: &TestCluster, app: &str) -> Option<(u16, String)> {
    let mut new =
        s.world(|w| w.store.get("deployments", "default", app).unwrap()["spec"]["template"].clone());
    new["metadata"]["generateName"] = json!("test-");
    let request = http::Request::post("/api/v1/namespaces/default/pods?dryRun=All");
    match s.cluster.client().request_text(request.body(new.to_string().into_bytes()).unwrap()).await {
        Ok(_) => None,
        Err(kube::Error::Api(status)) => Some((status.code, status.message.clone())),
        Err(other) => panic!("{other}"),
    }
}

async fn set_apiserver(s: &TestCluster, version: &str, emulates: Option<u16>) {
    s.world(|w| {
        let server = w.static_pods.get_mut(&("cp1".to_string(), "kube-apiserver".to_string())).unwrap();
        server.image = format!("registry.k8s.io/kube-apiserver:{version}");
        server.emulates = emulates;
        w.nodes_changed();
    });
    minutes(1).await;
}

#[test]
fn f74_a_ready_webhook_refuses_dry_runs_and_controllers_until_its_repair() {
    on_cluster(&["F74@w1"], |s| async move {
        let (code, message) = dry_run(&s, "login-w1").await.unwrap();
        assert!(code == 500 && message.contains("x509: certificate has expired"), "{message}");
        assert_eq!(dry_run(&s, "certs-w1").await, None);

        let has_failure = || {
            s.world(|w| {
                object::condition(
                    w.store.get("deployments", "default", "login-w1").unwrap(),
                    "ReplicaFailure",
                )
            })
        };
        drain_w1(&s).await;
        assert!(pod_of(&s, "login-w1").is_null() && has_failure());
        assert!(s.world(|w| w.store.list("events").any(|event| event["reason"] == "FailedCreate")));

        s.cluster.repair("w1");
        minutes(5).await;
        assert!(pod::ready(&pod_of(&s, "login-w1")) && !has_failure());
    });
}

#[test]
fn f75_no_other_node_can_pull_the_image() {
    on_cluster(&["F75@w1"], |s| async move {
        s.succeeds("w1", "crictl inspecti -q registry.shop.io/legacy-w1:1").await;
        s.fails("d1", "crictl inspecti -q registry.shop.io/legacy-w1:1", 1, "no such image").await;
        s.fails("d1", "crictl pull registry.shop.io/legacy-w1:1", 1, ": not found").await;
        drain_w1(&s).await;
        assert!(pod_of(&s, "legacy-w1").to_string().contains("ImagePullBackOff"));
    });
}

#[test]
fn f76_a_pod_that_leaves_with_its_injector_loses_its_sidecar() {
    on_cluster(&["F76@w1"], |s| async move {
        let containers = || object::items(&pod_of(&s, "meshed-w1")["spec"]["containers"]).count();
        assert_eq!(containers(), 2);
        drain_w1(&s).await;
        assert_eq!(containers(), 1);
    });
}

#[test]
fn f77_to_f79_last_from_the_first_new_apiserver_until_its_rollback() {
    on_cluster(&["F77@w1", "F78@w1", "F79@w1"], |s| async move {
        for (version, works) in [("v1.33.13", true), ("v1.34.4", false), ("v1.33.13", true)] {
            set_apiserver(&s, version, None).await;
            assert_eq!(pod::ready(&pod_of(&s, "operator-w1")), works);
            assert!(pod::ready(&pod_of(&s, "adapter-w1")));
            s.world(|w| {
                let api = w.store.get("apiservices", "", "v1beta1.custom.metrics.k8s.io").unwrap();
                assert_eq!(object::condition(api, "Available"), works);
                assert_eq!(
                    network::connect(w, &w.nodes["d1"], true, "10.96.0.1", 443) == [DialResult::Open],
                    works
                );
            });
        }
        assert!(s.cluster.missed_faults().is_empty());
    });
}

#[test]
fn f80_new_pods_get_no_node() {
    on_cluster(&["F80@w1"], |s| async move {
        set_apiserver(&s, "v1.34.4", None).await;
        drain_w1(&s).await;
        assert!(s.world(|w| w.store.count_on("")) > 0);
        s.cluster.repair("w1");
        minutes(1).await;
        assert_eq!(s.world(|w| w.store.count_on("")), 0);
    });
}

#[test]
fn f81_an_emulating_apiserver_still_admits_the_pod() {
    on_cluster(&["F81@w1"], |s| async move {
        set_apiserver(&s, "v1.34.4", Some(33)).await;
        assert_eq!(dry_run(&s, "probed-w1").await, None);
        set_apiserver(&s, "v1.34.4", None).await;
        let (code, message) = dry_run(&s, "probed-w1").await.unwrap();
        assert!(code == 403 && message.contains("violates PodSecurity"), "{message}");
    });
}
