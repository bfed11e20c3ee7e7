//! The faults of pods: their start, their eviction, and the connection of their kubelet to the API.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::EvictParams;
use serde_json::{Value, json};

use crate::command::tests::{INSTALL, TestCluster, on_cluster};
use crate::object::{self, pod};
use crate::world::deletion::delete_pod;

/// Creates a pod with one container on a node. An empty name leaves the choice of the node to the scheduler.
async fn create(s: &TestCluster, node: &str, image: &str) {
    // The kubelets of a new cluster must have started.
    seconds(1).await;
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "new", "namespace": "default"},
        "spec": {"containers": [{"name": "app", "image": image}]}, "status": {"phase": "Pending"},
    });
    if !node.is_empty() {
        pod["spec"]["nodeName"] = json!(node);
    }
    s.world(|w| w.store.create(pod));
}

/// Returns a pod of the namespace `default`.
fn get(s: &TestCluster, name: &str) -> Value {
    s.world(|w| w.store.get("pods", "default", name).map(|pod| (**pod).clone()).unwrap_or_default())
}

/// Returns why the container of a pod waits.
fn reason(pod: &Value) -> &Value {
    &pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"]
}

fn cordon(s: &TestCluster, node: &str, is_cordoned: bool) {
    s.world(|w| w.store.update("nodes", "", node, |node| node["spec"]["unschedulable"] = json!(is_cordoned)));
}

/// Evicts a pod of the namespace `default`. Returns the status and the message of a refusal.
async fn evict(s: &TestCluster, name: &str) -> Result<(), (u16, String)> {
    let pods: kube::Api<Pod> = kube::Api::default_namespaced(s.cluster.client());
    match pods.evict(name, &EvictParams::default()).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) => Err((status.code, status.message.clone())),
        Err(other) => panic!("{other}"),
    }
}

async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

#[test]
fn f21_the_node_is_not_ready_until_its_kubelet_connects_again() {
    on_cluster(&["F21@w1", "F21@d1"], |s| async move {
        let ready =
            |node: &str| s.world(|w| object::condition(w.store.get("nodes", "", node).unwrap(), "Ready"));
        let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
        s.succeeds("cp1", &format!("mv {manifest} /root/a.yaml")).await;
        seconds(70).await;
        assert!(!ready("w1") && !ready("d1") && ready("cp2"));
        s.succeeds("w1", "systemctl restart kubelet").await;
        seconds(10).await;
        assert!(ready("w1") && !ready("d1"));
        seconds(15 * 60).await;
        assert!(ready("d1"));
        // It occurs only once.
        s.succeeds("cp1", &format!("mv /root/a.yaml {manifest}")).await;
        seconds(60).await;
        s.succeeds("cp1", &format!("mv {manifest} /root/a.yaml")).await;
        seconds(70).await;
        assert!(ready("w1") && ready("d1"));
    });
}

#[test]
fn f22_a_new_pod_waits_for_the_last_old_apiserver() {
    // The kubelet of F05 is newer than the apiservers.
    on_cluster(&["F05@w1", "F22@w1"], |s| async move {
        create(&s, "w1", "app:1").await;
        seconds(30).await;
        assert_eq!(reason(&get(&s, "new")), "CreateContainerConfigError");
        s.world(|w| {
            w.static_pods.values_mut().for_each(|pod| pod.image = pod.image.replace("v1.33.13", "v1.34.4"));
        });
        seconds(20).await;
        assert!(pod::ready(&get(&s, "new")));
    });
}

#[test]
fn f25_new_pods_start_after_a_restart_of_flannel() {
    on_cluster(&["F25@w1"], |s| async move {
        s.switch("w1", 34).await;
        s.succeeds("w1", &format!("{INSTALL} --allow-change-held-packages kubelet=1.34.4-1.1")).await;
        create(&s, "w1", "app:1").await;
        seconds(60).await;
        assert_eq!(reason(&get(&s, "new")), "ContainerCreating");
        s.world(|w| {
            let flannel = w.store.pods_on("w1").find(|pod| object::namespace(pod) == "kube-flannel").cloned();
            delete_pod(w, "kube-flannel", object::name(&flannel.unwrap()));
        });
        seconds(30).await;
        assert!(pod::ready(&get(&s, "new")));
    });
}

#[test]
fn f27_two_budgets_make_an_eviction_impossible() {
    on_cluster(&["F27@w1"], |s| async move {
        let (code, message) = evict(&s, "guarded-w1-0").await.unwrap_err();
        assert!(code == 500 && message.contains("more than one PodDisruptionBudget"), "{message}");
    });
}

#[test]
fn f28_the_pod_has_no_controller_and_keeps_data_on_the_node() {
    on_cluster(&["F28@w1"], |s| async move {
        let pod = get(&s, "lone-w1-0");
        assert!(pod["spec"]["nodeName"] == "w1" && object::controller(&pod).is_none(), "{pod}");
        assert!(pod["spec"]["volumes"][0]["emptyDir"].is_object(), "{pod}");
        evict(&s, "lone-w1-0").await.unwrap();
        seconds(60).await;
        assert!(get(&s, "lone-w1-0").is_null());
    });
}

#[test]
fn f29_the_pod_stays_in_terminating() {
    on_cluster(&["F29@w1"], |s| async move {
        evict(&s, "stuck-w1-0").await.unwrap();
        seconds(3600).await;
        assert!(object::terminating(&get(&s, "stuck-w1-0")));
    });
}

#[test]
fn f30_the_pod_waits_on_its_new_node_for_the_volume() {
    on_cluster(&["F30@w1"], |s| async move {
        cordon(&s, "w1", true);
        let attached = || s.world(|w| w.store.get("volumeattachments", "", "csi-attached-w1-0").is_some());
        evict(&s, "attached-w1-0").await.unwrap();
        seconds(5 * 60).await;
        let pod = get(&s, "attached-w1-0");
        assert!(pod["spec"]["nodeName"] == "d1" && attached(), "{pod}");
        assert_eq!(reason(&pod), "ContainerCreating");
        seconds(2 * 60).await;
        assert!(pod::ready(&get(&s, "attached-w1-0")) && !attached());
    });
}

#[test]
fn f31_no_other_node_takes_a_pod() {
    on_cluster(&["F31@w1"], |s| async move {
        cordon(&s, "w1", true);
        create(&s, "", "app:1").await;
        seconds(60).await;
        let pod = get(&s, "new");
        assert!(pod::node(&pod).is_empty() && !object::condition(&pod, "PodScheduled"), "{pod}");
        cordon(&s, "w1", false);
        seconds(60).await;
        assert_eq!(pod::node(&get(&s, "new")), "w1");
    });
}

#[test]
fn f34_only_a_newer_proxy_exits() {
    on_cluster(&["F34@w1"], |s| async move {
        for (version, ended) in [("v1.33.13", Value::Null), ("v1.34.4", json!(1))] {
            create(&s, "w1", &format!("registry.k8s.io/kube-proxy:{version}")).await;
            seconds(30).await;
            let pod = get(&s, "new");
            let last = &pod["status"]["containerStatuses"][0]["lastState"];
            assert_eq!((pod::ready(&pod), &last["terminated"]["exitCode"]), (ended.is_null(), &ended));
            s.world(|w| w.store.remove("pods", "default", "new"));
        }
    });
}

#[test]
fn f35_a_newer_coredns_is_killed() {
    on_cluster(&["F35@w1"], |s| async move {
        create(&s, "w1", "registry.k8s.io/coredns/coredns:v1.12.1").await;
        seconds(30).await;
        let pod = get(&s, "new");
        assert_eq!(reason(&pod), "CrashLoopBackOff");
        let last = &pod["status"]["containerStatuses"][0]["lastState"]["terminated"];
        assert_eq!((&last["reason"], &last["exitCode"]), (&json!("OOMKilled"), &json!(137)));
    });
}

#[test]
fn f47_an_api_is_not_available() {
    on_cluster(&["F47@w1"], |s| async move {
        s.world(|w| {
            let service = w.store.get("apiservices", "", "v1beta1.metrics.k8s.io").unwrap();
            assert!(!object::condition(service, "Available"));
        });
    });
}

#[test]
fn f51_a_webhook_denies_the_eviction() {
    on_cluster(&["F51@w1"], |s| async move {
        let (code, message) = evict(&s, "kafka-w1-0").await.unwrap_err();
        assert!(code == 500 && message.contains("denied the request"), "{message}");
    });
}

#[test]
fn f63_the_node_is_cordoned() {
    on_cluster(&["F63@w1"], |s| async move {
        create(&s, "", "app:1").await;
        seconds(30).await;
        assert_eq!(pod::node(&get(&s, "new")), "d1");
    });
}

#[test]
fn f64_longhorn_removes_its_budget_after_a_minute() {
    on_cluster(&["F64@w1"], |s| async move {
        for _ in 0..2 {
            assert_eq!(evict(&s, "storage-w1-0").await.unwrap_err().0, 429);
            seconds(30).await;
        }
        evict(&s, "storage-w1-0").await.unwrap();
    });
}

#[test]
fn the_pods_of_a_dead_node_stop_being_ready_and_are_evicted_later() {
    on_cluster(&[], |s| async move {
        create(&s, "w1", "app:1").await;
        seconds(10).await;
        s.world(|w| crate::node::power::power_off(w, "w1"));

        seconds(45).await;
        assert!(pod::ready(&get(&s, "new")));
        seconds(10).await;
        assert!(!pod::ready(&get(&s, "new")) && !object::terminating(&get(&s, "new")));
        seconds(300).await;
        assert!(object::terminating(&get(&s, "new")));
    });
}

#[test]
fn the_pods_of_a_node_that_returns_in_time_are_ready_again() {
    on_cluster(&[], |s| async move {
        create(&s, "w1", "app:1").await;
        seconds(10).await;
        s.world(|w| crate::node::power::power_off(w, "w1"));
        seconds(100).await;

        crate::node::power::reboot(&s.cluster.world, "w1");
        seconds(400).await;
        assert!(pod::ready(&get(&s, "new")) && !object::terminating(&get(&s, "new")));
    });
}

#[test]
fn f69_pods_start_and_reach_nothing_after_the_next_start_of_the_kubelet() {
    use crate::node::network::{DialResult, connect};

    on_cluster(&["F69@w1"], |s| async move {
        let to_api = |is_pod| s.world(|w| connect(w, &w.nodes["w1"], is_pod, "10.96.0.1", 443)[0]);
        assert_eq!(to_api(true), DialResult::Open);

        s.world(|w| crate::node::kubelet::start(w, "w1"));
        create(&s, "w1", "app:1").await;
        seconds(10).await;
        assert!(pod::ready(&get(&s, "new")));
        assert_eq!((to_api(true), to_api(false)), (DialResult::Silent, DialResult::Open));
    });
}

#[test]
fn f70_no_pod_starts_after_the_next_start_of_the_kubelet() {
    on_cluster(&["F70@w1"], |s| async move {
        s.world(|w| crate::node::kubelet::start(w, "w1"));
        create(&s, "w1", "app:1").await;
        seconds(60).await;
        assert_eq!(reason(&get(&s, "new")), "ContainerCreating");
    });
}
