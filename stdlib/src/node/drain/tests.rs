//! Tests drains with a fake API server. The crate `sim` has tests with a whole simulated cluster.

use std::sync::Arc;

use super::*;
use crate::testing::fixture::Fixture;
use crate::testing::{Cluster, context, named};
use serde_json::{Value as Json, json};

const EVICT_DB: &str = "POST /api/v1/namespaces/shop/pods/db-1/eviction";

fn cluster() -> Cluster {
    let cluster = Cluster::new();
    cluster.node("w1", "v1.33.4", false);
    cluster.put(
        "/apis/apps/v1/namespaces/kube-system/daemonsets/proxy",
        json!({ "metadata": named("kube-system", "proxy") }),
    );
    cluster.pod("kube-system", "proxy-1", "w1", |pod| {
        pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
        pod["metadata"]["ownerReferences"][0]["name"] = json!("proxy");
    });
    for name in ["db-1", "web-1", "web-2"] {
        cluster.pod("shop", name, "w1", |_| {});
    }
    cluster.pod("shop", "elsewhere", "w2", |_| {});
    cluster
}

fn held() -> Json {
    let cause = "The disruption budget db needs 2 healthy pods and has 2 currently";
    json!({ "kind": "Status", "code": 429, "message": "Cannot evict pod as it would violate the pod's disruption budget.",
        "details": { "causes": [{ "reason": "DisruptionBudget", "message": cause }] } })
}

/// Starts a drain and returns its handle.
async fn begin(cx: &Context) -> Value {
    let Progress::Pending { handle, reason, .. } = Drain.start(cx, &Value::None).await.unwrap() else {
        panic!("there was work")
    };
    assert_eq!(reason, "3 pods to evict");
    handle
}

/// Polls once. Returns the new handle and the reason, or `None` when the drain is done.
async fn poll(cx: &Context, handle: &Value) -> Option<(Value, String)> {
    match Drain.poll(cx, handle).await.unwrap() {
        Progress::Noted(note) => panic!("{note}"),
        Progress::Pending { handle, reason, .. } => Some((handle, reason.to_string())),
        Progress::Done(_) => None,
    }
}

#[tokio::test]
async fn cordons_and_evicts_but_leaves_daemon_sets() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[("grace", Value::Duration(7000))]).await;
    assert!(
        matches!(Drain.check(&cx).await, Ok(Check::Needs { current: now, .. }) if now == "3 pods to evict")
    );
    let handle = begin(&cx).await;
    assert_eq!(cluster.get("/api/v1/nodes/w1")["spec"]["unschedulable"], true);
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(cluster.sent(EVICT_DB)[0]["deleteOptions"]["gracePeriodSeconds"], 7);
    assert_eq!(poll(&cx, &handle).await, None);
    assert_ne!(cluster.get("/api/v1/namespaces/kube-system/pods/proxy-1"), Json::Null);
    assert_ne!(cluster.get("/api/v1/namespaces/shop/pods/elsewhere"), Json::Null);
    assert_eq!(Drain.check(&cx).await, Ok(Check::Done("cordoned, nothing left to evict".into())));
}

#[tokio::test]
async fn a_drain_begins_again_if_someone_has_uncordoned_its_node() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let (handle, _) = poll(&cx, &begin(&cx).await).await.unwrap();
    cluster.node("w1", "v1.33.4", false);
    cluster.pod("shop", "new-1", "w1", |_| {});
    let failure = Drain.poll(&cx, &handle).await.unwrap_err();
    assert_eq!(failure.message, "w1 was uncordoned by another client during its drain");
    assert_eq!(failure.class, FailureClass::Transient);
    assert!(
        matches!(Drain.check(&cx).await, Ok(Check::Needs { current, .. }) if current == "1 pod to evict")
    );
}

#[tokio::test]
async fn no_pod_is_evicted_from_an_uncordoned_node() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    cluster.node("w1", "v1.33.4", false);
    assert_eq!(Drain.poll(&cx, &handle).await, Err(watched::uncordoned("w1")));
    assert_eq!(cluster.sent(EVICT_DB), Vec::<Json>::new());
}

#[tokio::test]
async fn a_pod_that_keeps_returning_to_the_cordoned_node_is_evicted_twice() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let mut handle = begin(&cx).await;
    while let Some((next, _)) = poll(&cx, &handle).await {
        let evictions = cluster.sent(EVICT_DB).len();
        assert!(evictions <= 2);
        cluster.pod("shop", "db-1", "w1", |pod| pod["metadata"]["uid"] = json!(format!("uid-{evictions}")));
        handle = next;
    }
    assert_eq!(cluster.sent(EVICT_DB).len(), 2);
}

#[tokio::test]
async fn names_a_pod_that_may_take_longer_than_the_timeout() {
    let cluster = cluster();
    cluster.pod("shop", "stream-1", "w1", |pod| pod["spec"]["terminationGracePeriodSeconds"] = json!(7200));
    let now = async |grace: &[(&str, Value)]| {
        let cx = Context { timeout: Duration::from_secs(900), ..context(&cluster, "w1", grace).await };
        match Drain.check(&cx).await {
            Ok(Check::Needs { current: now, .. }) => now,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(
        now(&[]).await,
        "4 pods to evict; pod shop/stream-1 may take 2h to terminate, but the drain times out after 15m; set a shorter `grace`"
    );
    assert_eq!(now(&[("grace", Value::Duration(600_000))]).await, "4 pods to evict");
}

/// Returns for each list of pods since the last call whether it came from the cache.
fn lists(cluster: &Cluster) -> Vec<bool> {
    let all = cluster.read().into_iter().filter(|uri| uri.starts_with("/api/v1/pods?"));
    all.map(|uri| uri.contains("resourceVersion=0")).collect()
}

#[tokio::test]
async fn reads_the_cache_while_waiting_and_etcd_at_the_end() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    cluster.answer(EVICT_DB, 429, held());
    let mut handle = begin(&cx).await;
    lists(&cluster);
    for _ in 0..3 {
        handle = poll(&cx, &handle).await.unwrap().0;
    }
    assert_eq!(lists(&cluster), [true, true, true]);
    cluster.remove("/api/v1/namespaces/shop/pods/db-1");
    assert_eq!(poll(&cx, &handle).await, None);
    assert_eq!(lists(&cluster), [true, false]);
}

#[tokio::test]
async fn only_a_node_that_looks_drained_is_checked_without_the_cache() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    lists(&cluster);
    assert!(matches!(Drain.check(&cx).await, Ok(Check::Needs { .. })));
    assert_eq!(lists(&cluster), [true]);
    let handle = begin(&cx).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(poll(&cx, &handle).await, None);
    lists(&cluster);
    assert!(matches!(Drain.check(&cx).await, Ok(Check::Done(_))));
    assert_eq!(lists(&cluster), [true, false]);
}

#[tokio::test]
async fn a_large_cluster_is_polled_less_often() {
    let cluster = cluster();
    cluster.answer(EVICT_DB, 429, held());
    let mut cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    for (nodes, seconds) in [(1000, 1), (5000, 5)] {
        let nodes = (0..nodes).map(|i| (format!("n{i}"), engine::inventory::Node::default()));
        Arc::make_mut(&mut cx.inventory).nodes = nodes.collect();
        let Ok(Progress::Pending { again, .. }) = Drain.poll(&cx, &handle).await else { panic!() };
        assert_eq!(again, Duration::from_secs(seconds));
    }
}

#[tokio::test]
async fn a_drain_notices_pods_that_are_ending_or_blocked() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    cluster.answer(EVICT_DB, 429, held());
    let (handle, reason) = poll(&cx, &begin(&cx).await).await.unwrap();
    assert_eq!(reason, "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required");
    cluster.remove("/api/v1/namespaces/shop/pods/db-1");
    assert_eq!(poll(&cx, &handle).await, None);
    for name in ["db-1", "web-1", "web-2"] {
        cluster.pod("shop", name, "w1", |pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-11-21T12:00:00Z");
        });
    }
    let (_, reason) = poll(&cx, &begin(&cx).await).await.unwrap();
    assert_eq!((reason.as_str(), cluster.sent(EVICT_DB).len()), ("3 pods are Terminating", 1));
}

#[tokio::test]
async fn a_blocked_pod_does_not_delay_the_others() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    cluster.answer(EVICT_DB, 429, held());
    let handle = begin(&cx).await;
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required");
    assert_eq!(cluster.get("/api/v1/namespaces/shop/pods/web-2"), Json::Null);
    // No new request after four seconds, but one after five seconds.
    cx.ports.clock.sleep(Duration::from_secs(4)).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(cluster.sent(EVICT_DB).len(), 1);
    cx.ports.clock.sleep(Duration::from_secs(1)).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(cluster.sent(EVICT_DB).len(), 2);
    assert_eq!(poll(&cx, &handle).await, None);
}

#[tokio::test]
async fn explains_what_a_disruption_budget_waits_for() {
    let cluster = cluster();
    let budget = json!({ "metadata": named("shop", "db"), "spec": { "selector": { "matchLabels": { "app": "db" } } },
        "status": { "expectedPods": 2, "desiredHealthy": 2, "currentHealthy": 1, "disruptionsAllowed": 0 } });
    cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
    cluster.pod("shop", "db-1", "w1", |pod| pod["metadata"]["labels"] = json!({ "app": "db" }));
    cluster.pod("shop", "db-0", "w2", |pod| {
        pod["metadata"]["labels"] = json!({ "app": "db" });
        let waiting = json!({ "reason": "ImagePullBackOff" });
        pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False", "lastTransitionTime": "2026-11-21T09:12:00Z" }]);
        pod["status"]["containerStatuses"] = json!([{ "name": "db", "image": "shop/db:13", "imageID": "", "ready": false,
            "restartCount": 0, "state": { "waiting": waiting } }]);
    });
    let reason = async |cluster: &Cluster| {
        cluster.answer(EVICT_DB, 429, held());
        let cx = context(cluster, "w1", &[]).await;
        let handle = begin(&cx).await;
        poll(&cx, &handle).await.unwrap().1
    };
    let held = "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required";
    let pod = "pod shop/db-0 on w2 is not Ready since 2026-11-21 09:12 UTC (ImagePullBackOff)";
    assert_eq!(reason(&cluster).await, format!("{held} <- {pod} <- image shop/db:13 cannot be pulled"));
    for name in ["web-1", "web-2"] {
        cluster.pod("shop", name, "w1", |_| {});
    }
    cluster.remove("/api/v1/namespaces/shop/pods/db-0");
    assert_eq!(reason(&cluster).await, format!("{held} <- 1 of its 2 pods exist"));
}

#[tokio::test]
async fn names_an_unfinished_eviction_that_uses_up_a_disruption_budget() {
    let cluster = cluster();
    let status = json!({ "currentHealthy": 2, "desiredHealthy": 2, "disruptionsAllowed": 0, "expectedPods": 3,
        "disruptedPods": { "db-2": "2026-11-21T11:59:50Z" } });
    let selector = json!({ "matchLabels": { "app": "db" } });
    let budget =
        json!({ "metadata": named("shop", "db"), "spec": { "selector": selector }, "status": status });
    cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
    cluster.pod("shop", "db-2", "w2", |pod| pod["metadata"]["labels"] = json!({ "app": "db" }));
    cluster.answer(EVICT_DB, 429, held());

    let cx = context(&cluster, "w1", &[]).await;
    let (_, reason) = poll(&cx, &begin(&cx).await).await.unwrap();
    assert!(reason.contains("2 required <- an eviction of pod shop/db-2 did not finish"), "{reason}");
}

#[tokio::test]
async fn names_the_failed_node_whose_pod_uses_up_a_disruption_budget() {
    let cluster = cluster();
    for node in ["w2", "w3"] {
        cluster.node(node, "v1.33.4", false);
    }
    let selector = json!({ "matchLabels": { "app": "db" } });
    let budget = json!({ "metadata": named("shop", "db"), "spec": { "selector": selector } });
    cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
    let ends = |name: &str, node: &str, owner: &str| {
        cluster.pod("shop", name, node, |pod| {
            pod["metadata"]["labels"] = json!({ "app": "db" });
            pod["metadata"]["ownerReferences"][0]["kind"] = json!(owner);
            pod["metadata"]["deletionTimestamp"] = json!("2026-11-21T09:17:00Z");
        });
    };
    ends("db-0", "w2", "StatefulSet");
    ends("db-2", "w3", "StatefulSet");
    let reason = async || {
        cluster.answer(EVICT_DB, 429, held());
        let cx = context(&cluster, "w1", &[]).await;
        let handle = begin(&cx).await;
        let reason = poll(&cx, &handle).await.unwrap().1;
        for name in ["web-1", "web-2"] {
            cluster.pod("shop", name, "w1", |_| {});
        }
        reason
    };
    let held = "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required";
    assert_eq!(reason().await, format!("{held} <- pod shop/db-0 on w2 is being replaced (and 1 more)"));
    let mut failed = cluster.get("/api/v1/nodes/w3");
    failed["status"]["conditions"] = json!([{ "type": "Ready", "status": "Unknown" }]);
    cluster.put("/api/v1/nodes/w3", failed);
    assert_eq!(reason().await, format!("{held} <- pod shop/db-2 is on w3, which is NotReady"));
    // Another pod has already replaced the one of a ReplicaSet.
    ends("db-2", "w3", "ReplicaSet");
    assert_eq!(reason().await, format!("{held} <- pod shop/db-0 on w2 is being replaced (and 1 more)"));
}

#[tokio::test]
async fn names_the_network_without_which_a_new_pod_does_not_start() {
    let cluster = cluster();
    cluster.node("w2", "v1.33.4", false);
    let selector = json!({ "matchLabels": { "app": "db" } });
    let budget = json!({ "metadata": named("shop", "db"), "spec": { "selector": selector } });
    cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
    cluster.pod("shop", "db-2", "w2", |pod| {
        pod["metadata"]["labels"] = json!({ "app": "db" });
        pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
        pod["status"]["containerStatuses"] = json!([{ "name": "db", "image": "shop/db:13", "imageID": "", "ready": false,
            "restartCount": 0, "state": { "waiting": { "reason": "ContainerCreating" } } }]);
    });
    let not_ready = "container runtime network not ready: cni plugin not initialized";
    let event = json!({ "metadata": named("shop", "db-2.1"), "involvedObject": { "uid": "uid-db-2" }, "type": "Warning",
        "reason": "NetworkNotReady", "message": format!("network is not ready: {not_ready}"),
        "lastTimestamp": "2026-11-21T09:12:00Z" });
    cluster.put("/api/v1/namespaces/shop/events/db-2.1", event);
    let reason = async || {
        cluster.answer(EVICT_DB, 429, held());
        let cx = context(&cluster, "w1", &[]).await;
        let handle = begin(&cx).await;
        let reason = poll(&cx, &handle).await.unwrap().1;
        for name in ["web-1", "web-2"] {
            cluster.pod("shop", name, "w1", |_| {});
        }
        reason
    };
    let pod = "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required <- pod shop/db-2 on w2 is not Ready (ContainerCreating)";
    let network = "the CNI plugin on its node is failing <- cni plugin not initialized";
    assert_eq!(reason().await, format!("{pod} <- {network}"));
    let mut node = cluster.get("/api/v1/nodes/w2");
    node["status"]["conditions"] =
        json!([{ "type": "Ready", "status": "False", "reason": "KubeletNotReady", "message": not_ready }]);
    cluster.put("/api/v1/nodes/w2", node);
    assert_eq!(reason().await, format!("{pod} <- node w2 is NotReady ({not_ready})"));
}

#[tokio::test]
async fn names_the_node_of_a_parallel_drain_that_may_take_a_new_pod() {
    let cluster = cluster();
    for (name, annotations) in [("w2", json!({ "kup.dev/cordoned": "run-1" })), ("w3", json!({}))] {
        cluster.node(name, "v1.33.4", false);
        let path = format!("/api/v1/nodes/{name}");
        let mut node = cluster.get(&path);
        node["metadata"]["annotations"] = annotations;
        node["spec"]["unschedulable"] = json!(true);
        cluster.put(&path, node);
    }
    let selector = json!({ "matchLabels": { "app": "db" } });
    let budget = json!({ "metadata": named("shop", "db"), "spec": { "selector": selector } });
    cluster.put("/apis/policy/v1/namespaces/shop/poddisruptionbudgets/db", budget);
    cluster.pod("shop", "db-2", "", |pod| {
        pod["metadata"]["labels"] = json!({ "app": "db" });
        pod["spec"] = json!({ "containers": [] });
        let waits =
            json!({ "type": "PodScheduled", "status": "False", "message": "0/3 nodes are available" });
        pod["status"] = json!({ "phase": "Pending", "conditions": [waits] });
    });
    cluster.answer(EVICT_DB, 429, held());
    let cx = context(&cluster, "w1", &[]).await;
    let (_, reason) = poll(&cx, &begin(&cx).await).await.unwrap();
    let pod = "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required <- pod shop/db-2 is not Ready";
    let node =
        "it is unschedulable: 0/3 nodes are available <- kup has cordoned w2, where this pod could run";
    assert_eq!(reason, format!("{pod} <- {node}"));
}

#[tokio::test]
async fn one_refused_pod_stops_all_evictions_and_uncordons_the_node() {
    let cluster = cluster();
    cluster.pod("shop", "cache", "w1", |pod| {
        pod["spec"]["volumes"] = json!([{ "name": "tmp", "emptyDir": {} }])
    });
    let cx = context(&cluster, "w1", &[]).await;
    let refused = Drain.check(&cx).await.unwrap_err();
    assert!(refused.message.starts_with("a drain would delete the emptyDir data of shop/"), "{refused:?}");
    assert_eq!(Drain.start(&cx, &Value::None).await.unwrap_err(), refused);
    assert_eq!(cluster.get("/api/v1/nodes/w1")["spec"], json!({}));
    assert_eq!(cluster.sent(EVICT_DB), Vec::<Json>::new());
    let cx = context(&cluster, "w1", &[("emptydir", Value::Word("delete".into()))]).await;
    assert!(
        matches!(Drain.check(&cx).await, Ok(Check::Needs { current: now, .. }) if now == "4 pods to evict")
    );
}

#[tokio::test]
async fn two_budgets_for_a_pod_fail_the_drain_after_the_other_evictions() {
    let cluster = cluster();
    let two = json!({ "kind": "Status", "code": 500,
        "message": "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support." });
    cluster.answer(EVICT_DB, 500, two);
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    let failure = Drain.poll(&cx, &handle).await.unwrap_err();
    assert_eq!(failure.class, FailureClass::Final);
    assert_eq!(cluster.get("/api/v1/namespaces/shop/pods/web-2"), Json::Null);
    Drain.undo(&cx, &Value::None).await.unwrap();
    assert_eq!(cluster.get("/api/v1/nodes/w1")["spec"], json!({}));
}

#[tokio::test]
async fn a_pod_with_the_same_name_and_another_uid_is_a_different_pod() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    cluster.pod("shop", "db-1", "w1", |pod| pod["metadata"]["uid"] = json!("uid-2"));
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(cluster.sent(EVICT_DB), Vec::<Json>::new());
    let (_, note) = poll(&cx, &handle).await.unwrap();
    assert_eq!(note, "w1 has a new pod, so the drain starts over");
}

#[tokio::test]
async fn the_pod_of_kup_is_evicted_last() {
    const EVICT_KUP: &str = "POST /api/v1/namespaces/fleet/pods/dev-1/eviction";
    let cluster = cluster();
    cluster.pod("fleet", "dev-1", "w1", |pod| {
        pod["metadata"]["uid"] = json!("uid-kup");
        pod["spec"]["volumes"] = json!([{ "name": "state", "emptyDir": {} }]);
    });
    let cx = context(&cluster, "w1", &[]).await;
    let own = Some("uid-kup");
    let kube = api::client(&cx.ports).unwrap();
    let sorted = sort_pods(&kube, "w1", ListSource::Etcd).await.unwrap();
    let mut permissions = DrainPermissions::of(&cx).unwrap();
    assert!(
        sorted
            .allowed_losses("w1", &permissions)
            .is_err_and(|failure| failure.message.contains("emptyDir data"))
    );
    permissions.own = own.map(str::to_string);
    sorted.allowed_losses("w1", &permissions).unwrap();
    cordon::cordon(&kube, "w1", "run-1").await.unwrap();
    let mut work = DrainState::new(sorted.evict, Vec::new());
    cluster.answer(EVICT_DB, 429, held());
    let reason = step(&cx, &kube, "w1", &mut work, own).await.unwrap().unwrap();
    assert!(reason.starts_with("pod shop/db-1 <- "), "{reason}");
    assert_eq!(cluster.sent(EVICT_KUP), Vec::<Json>::new());
    cluster.remove("/api/v1/namespaces/shop/pods/db-1");
    let reason = step(&cx, &kube, "w1", &mut work, own).await.unwrap().unwrap();
    assert_eq!(reason, "pod fleet/dev-1 <- kup runs in this pod, and no other node can run it");
    assert_eq!(cluster.sent(EVICT_KUP), Vec::<Json>::new());
    cluster.node("w2", "v1.33.4", false);
    work.pods.iter_mut().for_each(|victim| victim.retry = Duration::ZERO);
    step(&cx, &kube, "w1", &mut work, own).await.unwrap();
    assert_eq!(cluster.sent(EVICT_KUP).len(), 1);
}

#[tokio::test]
async fn waits_while_the_api_is_unavailable() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    cluster.down(true);
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert!(reason.contains("the API server is unreachable"), "{reason}");
    cluster.down(false);
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    assert_eq!(poll(&cx, &handle).await, None);
}

#[tokio::test]
async fn waits_until_the_volumes_are_detached() {
    let cluster = cluster();
    let claim = json!({ "metadata": named("shop", "data"), "spec": { "volumeName": "pv-7" } });
    cluster.put("/api/v1/namespaces/shop/persistentvolumeclaims/data", claim);
    let attachment = json!({ "metadata": named("", "a"), "spec": { "attacher": "csi", "nodeName": "w1", "source": { "persistentVolumeName": "pv-7" } } });
    cluster.put("/apis/storage.k8s.io/v1/volumeattachments/a", attachment);
    cluster.pod("shop", "db-1", "w1", |pod| {
        pod["spec"]["volumes"] =
            json!([{ "name": "data", "persistentVolumeClaim": { "claimName": "data" } }]);
    });
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "volume pv-7 is still attached");
    cluster.remove("/apis/storage.k8s.io/v1/volumeattachments/a");
    assert_eq!(poll(&cx, &handle).await, None);
}

#[tokio::test]
async fn names_the_finalizers_of_a_pod_that_does_not_end() {
    let cluster = cluster();
    cluster.pod("shop", "db-1", "w1", |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-11-21T11:58:00Z");
        pod["metadata"]["finalizers"] = json!(["example.com/hold"]);
    });
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    let (_, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "pod shop/db-1 is stuck Terminating <- it has finalizers: example.com/hold");
    assert_eq!(cluster.sent(EVICT_DB), Vec::<Json>::new());
}

#[tokio::test]
async fn an_outdated_handle_does_no_harm() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    poll(&cx, &handle).await.unwrap();
    assert_eq!(poll(&cx, &handle).await, None);
    assert!(matches!(Drain.start(&cx, &Value::None).await, Ok(Progress::Done(_))));
}

/// Sets the condition `Ready` of w1.
fn set_ready(cluster: &Cluster, status: &str, reason: &str) {
    let mut node = cluster.get("/api/v1/nodes/w1");
    node["status"]["conditions"] = json!([{ "type": "Ready", "status": status, "reason": reason,
        "message": "container runtime is down", "lastTransitionTime": "2026-11-21T11:59:00Z" }]);
    cluster.put("/api/v1/nodes/w1", node);
}

const SILENT: &str =
    "node w1 is NotReady (NodeStatusUnknown) since 2026-11-21 11:59 UTC, so its pods cannot terminate";

#[tokio::test]
async fn waits_five_minutes_for_a_silent_node() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    set_ready(&cluster, "Unknown", "NodeStatusUnknown");
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, SILENT);
    cx.ports.clock.sleep(Duration::from_secs(119)).await;
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, SILENT);
    assert_eq!(cluster.sent(EVICT_DB), Vec::<Json>::new());
    // The kubelet is back for a moment, so the time begins again.
    set_ready(&cluster, "True", "KubeletReady");
    cluster.answer(EVICT_DB, 429, held());
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required");
    set_ready(&cluster, "Unknown", "NodeStatusUnknown");
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    cx.ports.clock.sleep(Duration::from_secs(299)).await;
    let (handle, _) = poll(&cx, &handle).await.unwrap();
    cx.ports.clock.sleep(Duration::from_secs(1)).await;
    let failure = Drain.poll(&cx, &handle).await.unwrap_err();
    assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Final, SILENT));
    assert_eq!(failure.hint, "check `kubectl describe node w1`");
}

#[tokio::test]
async fn a_failed_drain_says_what_the_node_says_about_its_kubelet() {
    let answers = Fixture::default().on("w1").ends("systemctl is-active kubelet", 3, "inactive\n", "");
    let repair = "on w1, check `journalctl -u kubelet`; `systemctl restart kubelet` often fixes it";
    for (fixture, is_lasting, cause, hint) in [
        (answers, true, "its kubelet service is inactive", repair),
        (
            Fixture::unreachable(),
            false,
            "cannot reach w1: connection refused",
            "try `ssh w1 true` from this machine",
        ),
    ] {
        let cluster = cluster();
        let mut cx = context(&cluster, "w1", &[]).await;
        cx.ports = fixture.ports(Some(&cluster));
        Arc::make_mut(&mut cx.inventory).nodes["w1"].cgroup = "v2".to_string();
        let handle = begin(&cx).await;
        set_ready(&cluster, "Unknown", "NodeStatusUnknown");
        let (handle, _) = poll(&cx, &handle).await.unwrap();
        cx.ports.clock.sleep(Duration::from_secs(30)).await;
        let Ok(Progress::Pending { reason, .. }) = Drain.poll(&cx, &handle).await else { panic!("it waits") };
        assert_eq!(reason.is_lasting(), is_lasting, "{reason}");

        cx.ports.clock.sleep(Duration::from_secs(270)).await;
        let failure = Drain.poll(&cx, &handle).await.unwrap_err();
        assert_eq!((failure.message, &*failure.hint), (format!("{SILENT} <- {cause}"), hint));
    }
}

#[tokio::test]
async fn a_kubelet_that_reports_a_problem_may_still_stop_pods() {
    let cluster = cluster();
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    set_ready(&cluster, "False", "KubeletNotReady");
    cluster.answer(EVICT_DB, 429, held());
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "pod shop/db-1 <- PDB shop/db allows no disruptions: 2 healthy, 2 required");
    cluster.pod("shop", "db-1", "w1", |pod| {
        pod["metadata"]["deletionTimestamp"] = json!("2026-11-21T11:58:00Z");
    });
    let (_, reason) = poll(&cx, &handle).await.unwrap();
    let stuck = "node w1 is NotReady (container runtime is down) since 2026-11-21 11:59 UTC, so its pods cannot terminate";
    assert_eq!(reason, stuck);
}

#[tokio::test]
async fn a_node_that_was_not_ready_before_the_run_is_drained_like_any_other() {
    let cluster = cluster();
    set_ready(&cluster, "Unknown", "NodeStatusUnknown");
    let cx = context(&cluster, "w1", &[]).await;
    let handle = begin(&cx).await;
    let (handle, reason) = poll(&cx, &handle).await.unwrap();
    assert_eq!(reason, "3 pods are Terminating");
    assert_eq!(poll(&cx, &handle).await, None);
}
