//! Tests what the controllers do later, or at once, if a cluster has many pods.

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, EvictParams};
use serde_json::{Value, json};

use crate::object::{self, pod};
use crate::store::{ChangeKind, ObjectKey};
use crate::world::deletion::delete_pod;
use crate::world::lock;
use crate::{Cluster, Shape, runtime};

/// Starts a large cluster, in which an app gets 40 pods. Most other pods have ended.
fn large_cluster() -> Cluster {
    let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
    {
        let store = &mut lock(&cluster.world).store;
        while !store.has_many_pods() {
            let metadata = json!({"name": store.revision().to_string(), "namespace": "old"});
            store.insert("pods", json!({"metadata": metadata, "status": {"phase": "Succeeded"}}));
        }
        let labels = json!({"app": "new"});
        store.create(json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "status": {},
            "metadata": {"name": "new", "namespace": "default"},
            "spec": {
                "replicas": 40, "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "main", "image": "new:1"}]}},
            },
        }));
    }
    cluster
}

/// Returns the pods of the app that are ready.
fn ready_pods(cluster: &Cluster) -> Vec<ObjectKey> {
    let world = lock(&cluster.world);
    let pods = world.store.list_in("pods", "default");
    pods.filter(|pod| pod::ready(pod) && !object::terminating(pod)).map(|pod| object::key(pod)).collect()
}

/// Deletes some of these pods.
fn delete(cluster: &Cluster, count: usize) {
    for (namespace, name) in ready_pods(cluster).into_iter().take(count) {
        delete_pod(&mut lock(&cluster.world), &namespace, &name);
    }
}

#[test]
fn a_new_pod_of_a_large_cluster_has_a_node_from_the_start() {
    runtime().block_on(async {
        let cluster = large_cluster();
        let start = lock(&cluster.world).store.revision();
        // No pod is Ready yet, so the log has all changes.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let nodes: Vec<String> = {
            let world = lock(&cluster.world);
            let changes = world.store.changes_after(start).unwrap();
            let new = changes.filter(|change| change.resource == "pods" && change.kind == ChangeKind::Added);
            new.map(|change| pod::node(change.object()).to_string()).collect()
        };
        let on = |name: &str| nodes.iter().filter(|node| *node == name).count();
        assert_eq!((on("w1"), on("w2"), nodes.len()), (20, 20, 40));
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(ready_pods(&cluster).len(), 40);
    });
}

#[test]
fn a_pod_of_a_large_cluster_has_a_short_status_and_stops() {
    runtime().block_on(async {
        let cluster = large_cluster();
        tokio::time::sleep(Duration::from_secs(20)).await;
        let (_, name) = ready_pods(&cluster).remove(0);
        let find = || lock(&cluster.world).store.get("pods", "default", &name).cloned();
        let status = find().unwrap()["status"].clone();
        let fields: Vec<&String> = status.as_object().unwrap().keys().collect();
        assert_eq!(fields, ["phase", "startTime", "conditions"]);
        let [placed, ready] = status["conditions"].as_array().unwrap().as_slice() else {
            panic!("{status}");
        };
        assert_eq!((&placed["type"], &ready["type"]), (&json!("PodScheduled"), &json!("Ready")));
        let since = |condition: &Value| condition["lastTransitionTime"].as_str().unwrap().to_string();
        assert!(since(placed) < since(ready), "{status}");
        delete(&cluster, 1);
        assert!(object::terminating(&find().unwrap()));
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!((find(), ready_pods(&cluster).len()), (None, 40));
    });
}

#[test]
fn a_small_change_in_a_large_cluster_reaches_the_status_later() {
    runtime().block_on(async {
        let cluster = large_cluster();
        let status = async |seconds: u64| {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let world = lock(&cluster.world);
            let set = world.store.list_in("replicasets", "default").next().unwrap();
            let ready = set["status"]["readyReplicas"].as_u64().unwrap();
            (ready, set["metadata"]["resourceVersion"].to_string())
        };
        let cordon = |is_cordoned: bool| {
            for node in ["w1", "w2"] {
                lock(&cluster.world).store.update("nodes", "", node, |node| {
                    node["spec"]["unschedulable"] = json!(is_cordoned);
                });
            }
        };
        let complete = status(60).await;
        assert_eq!(complete.0, 40);
        delete(&cluster, 2);
        assert_eq!(status(60).await, complete, "the pods were replaced soon, so there is no new status");
        delete(&cluster, 3);
        assert_eq!((status(1).await.0, status(60).await.0), (37, 40));
        cordon(true);
        delete(&cluster, 1);
        assert_eq!((status(5).await.0, status(10).await.0), (40, 39));
        cordon(false);
        assert_eq!(status(10).await.0, 40);
    });
}

#[test]
fn evictions_in_a_large_cluster_break_no_budget() {
    runtime().block_on(async {
        let cluster = large_cluster();
        lock(&cluster.world).store.create(json!({
            "apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "status": {},
            "metadata": {"name": "new", "namespace": "default"},
            "spec": {"maxUnavailable": 10, "selector": {"matchLabels": {"app": "new"}}},
        }));
        tokio::time::sleep(Duration::from_secs(60)).await;
        let pods = Api::<Pod>::namespaced(cluster.client(), "default");
        // The budget must also know soon what no eviction has reported.
        delete(&cluster, 4);
        tokio::time::sleep(Duration::from_millis(200)).await;
        let mut evicted = 0;
        let mut fewest = 40;
        for _ in 0..300 {
            let ready = ready_pods(&cluster);
            fewest = fewest.min(ready.len());
            match pods.evict(&ready[0].1, &EvictParams::default()).await {
                Ok(_) => evicted += 1,
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
        assert_eq!(fewest, 30, "the budget allows so many evictions, and not more");
        assert!(evicted > 40, "new pods allow more evictions: {evicted}");
    });
}

#[test]
fn a_new_large_cluster_is_complete() {
    runtime().block_on(async {
        // The second workload gets its pods when there are already many.
        let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\npods = 9000\n\
            [[workload]]\nname = \"old\"\nreplicas = 10000\n\
            [[workload]]\nname = \"new\"\nnamespace = \"new\"\nreplicas = 40\n\
            [[budget]]\nname = \"new\"\nnamespace = \"new\"\nmax_unavailable = 1\n";
        let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
        let pods = || {
            let store = &lock(&cluster.world).store;
            store.list_in("pods", "new").filter(|pod| pod::ready(pod)).cloned().collect::<Vec<_>>()
        };
        let budget = || {
            let store = &lock(&cluster.world).store;
            let status = &store.get("poddisruptionbudgets", "new", "new").unwrap()["status"];
            ["expectedPods", "currentHealthy", "disruptionsAllowed"].map(|field| status[field].as_u64().unwrap())
        };
        let first = pods();
        let uids: BTreeSet<&str> = first.iter().map(|pod| object::uid(pod)).collect();
        let on = |node: &str| first.iter().filter(|pod| pod::node(pod) == node).count();
        assert_eq!((uids.len(), on("w1"), on("w2"), budget()), (40, 20, 20, [40, 40, 1]));
        // The kubelets start with the clock.
        tokio::time::sleep(Duration::from_secs(1)).await;
        delete_pod(&mut lock(&cluster.world), "new", object::name(&first[0]));
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!((pods().len(), budget()), (40, [40, 40, 1]), "the controllers know all pods");
    });
}
