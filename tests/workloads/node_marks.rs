//! A drained node has marks for load balancers and autoscalers.

use serde_json::json;

use super::*;
use crate::support::read_injection::failing_reads;

const NO_TRAFFIC: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
const NO_SCALE_DOWN: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
const NO_DISRUPTION: &str = "karpenter.sh/do-not-disrupt";

const WEB: &str = r#"name = "web", replicas = 2"#;

/// Adds a Service with a load balancer and Cluster Autoscaler, and gives w1 to Karpenter.
fn add_all(world: &mut World) {
    let metadata = json!({ "namespace": "shop", "name": "web" });
    let spec = json!({ "type": "LoadBalancer", "selector": { "app": "web" } });
    world.store.create(json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }));
    set_address(world, "web", json!([{ "ip": "192.0.2.10" }]));
    let metadata = json!({ "namespace": "kube-system", "name": "cluster-autoscaler-status" });
    world.store.create(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata }));
    patch(world, "nodes", "w1", json!({ "metadata": { "labels": { "karpenter.sh/nodepool": "w" } } }));
}

fn set_address(world: &mut World, service: &str, ingress: Value) {
    let status = json!({ "status": { "loadBalancer": { "ingress": ingress } } });
    patch(world, "services", &format!("shop/{service}"), status);
}

/// Counts the seconds in which w1 is out of the load balancers, and still has its pod of a workload.
fn seconds_with_pod(trial: &Trial, app: &'static str) -> impl Fn() -> usize + use<> {
    let mut has_stayed = true;
    let seen = trial.follow(move |world| {
        has_stayed &= pods(world, app).iter().any(|pod| pod["spec"]["nodeName"] == "w1");
        (has_stayed && marks(world).contains(&NO_TRAFFIC)).then(|| world.clock.now().as_secs())
    });
    move || lock(&seen).iter().flatten().count()
}

fn marks(world: &mut World) -> Vec<&'static str> {
    let metadata = &node(world, "w1")["metadata"];
    let has = |key: &&str| !metadata["labels"][key].is_null() || !metadata["annotations"][key].is_null();
    [NO_TRAFFIC, NO_SCALE_DOWN, NO_DISRUPTION, "kup.dev/marks"].into_iter().filter(has).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_the_load_balancers_before_its_pods_do() {
    let trial = Trial::prepared(&shape(2, &[WEB]), &[], add_all).await;
    let seen = trial.follow(marks);
    let seconds = seconds_with_pod(&trial, "web");
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(
        *lock(&seen),
        [vec![], vec![NO_TRAFFIC, NO_SCALE_DOWN, NO_DISRUPTION, "kup.dev/marks"], vec![]]
    );
    assert!(seconds() >= 15, "{}", seconds());
}

#[tokio::test(start_paused = true)]
async fn other_pods_leave_at_once_and_the_end_of_the_drain_still_waits() {
    let trial = Trial::prepared(&shape(2, &[r#"name = "worker", replicas = 2"#]), &[], add_all).await;
    let seconds = seconds_with_pod(&trial, "worker");
    let without_traffic = trial.follow(|world| {
        let is_drained = !pods(world, "worker").iter().any(|pod| pod["spec"]["nodeName"] == "w1");
        (is_drained && is_cordoned(world, "w1")).then(|| world.clock.now().as_secs())
    });
    assert_eq!(trial.begin().await, Outcome::Done);

    assert!(seconds() <= 2, "{}", seconds());
    assert!(lock(&without_traffic).iter().flatten().count() >= 15);
    assert!(trial.journal().contains("waiting for load balancers to stop sending traffic to w1"));
}

#[tokio::test(start_paused = true)]
async fn no_drain_waits_for_a_load_balancer_without_an_address() {
    let prepare = |world: &mut World| {
        add_all(world);
        set_address(world, "web", Value::Null);
    };
    let trial = Trial::prepared(&shape(2, &[WEB]), &[], prepare).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    assert!(!trial.journal().contains("waiting for load balancers"));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_them_gets_no_marks() {
    let trial = Trial::new(&shape(2, &[WEB])).await;
    let seen = trial.follow(marks);
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(*lock(&seen), [[""; 0]]);
}

#[tokio::test(start_paused = true)]
async fn the_only_node_of_a_load_balancer_stays_in_it() {
    let trial = Trial::prepared(&shape(1, &[WEB]), &[], add_all).await;
    let seen = trial.follow(marks);
    assert_eq!(trial.begin().await, Outcome::Done);
    assert!(!lock(&seen).concat().contains(&NO_TRAFFIC), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_paused_run_names_its_marks_and_a_rollback_removes_only_these() {
    let playbook = "playbook \"Drain\"\nstage s { each node in workers { drain\nread command \"false\" on=local { retry 0 }\nuncordon } }\n";
    let prepare = |world: &mut World| {
        add_all(world);
        patch(world, "nodes", "w1", json!({ "metadata": { "annotations": { NO_SCALE_DOWN: "true" } } }));
    };
    let trial = Trial::of(playbook, &shape(2, &[WEB]), &[], prepare).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&[&format!("labeled or annotated by this run: w1 has {NO_DISRUPTION}, {NO_TRAFFIC}\n")]);
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    assert_eq!(trial.world(marks), [NO_SCALE_DOWN]);
}

#[tokio::test(start_paused = true)]
async fn no_mark_is_left_after_a_kill_at_any_change() {
    for (changes, goes_back) in (1..=5).flat_map(|changes| [(changes, false), (changes, true)]) {
        let trial = Trial::prepared(&shape(2, &[WEB]), &[], add_all).await;
        assert!(trial.is_killed_after(changes).await);
        let outcome = if goes_back { trial.roll_back().await } else { trial.resume().await };
        assert_eq!(trial.world(marks), [""; 0], "{outcome:?} after {changes} changes");
    }
}

/// Adds a Service whose traffic only these nodes get.
fn add_ingress(world: &mut World, nodes: &[&str]) {
    let metadata = json!({ "namespace": "shop", "name": "ingress" });
    let spec = json!({ "type": "LoadBalancer", "externalTrafficPolicy": "Local" });
    world.store.create(json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec }));

    set_address(world, "ingress", json!([{ "ip": "192.0.2.11" }]));

    let labels = json!({ "kubernetes.io/service-name": "ingress" });
    let metadata = json!({ "namespace": "shop", "name": "ingress", "labels": labels });
    let slice = json!({ "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata });
    world.store.create(slice);
    set_endpoints(world, nodes);
}

fn set_endpoints(world: &mut World, nodes: &[&str]) {
    let endpoint =
        |node: &&str| json!({ "addresses": ["10.1.0.1"], "conditions": { "ready": true }, "nodeName": node });
    let endpoints: Vec<Value> = nodes.iter().map(endpoint).collect();
    world.store.update("endpointslices", "shop", "ingress", |slice| slice["endpoints"] = json!(endpoints));
}

/// Returns the workers that get no traffic.
fn excluded(world: &mut World) -> Vec<&'static str> {
    let has_label = |name: &&str| !node(world, name)["metadata"]["labels"][NO_TRAFFIC].is_null();
    ["w1", "w2", "w3"].into_iter().filter(has_label).collect()
}

#[tokio::test(start_paused = true)]
async fn of_two_nodes_with_the_ingress_in_one_batch_only_one_leaves_the_load_balancer() {
    let trial =
        Trial::prepared(&shape(3, &[]), &[("batch", "2")], |world| add_ingress(world, &["w1", "w2"])).await;
    let seen = trial.follow(excluded);
    assert_eq!(trial.begin().await, Outcome::Done);

    let seen = lock(&seen).clone();
    assert!(seen.iter().all(|nodes| !nodes.starts_with(&["w1", "w2"])), "{seen:?}");
    assert!(seen.contains(&vec!["w1"]) || seen.contains(&vec!["w2"]), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_returns_to_the_load_balancer_when_the_other_endpoint_fails() {
    let trial = Trial::prepared(&shape(3, &[]), &[], |world| add_ingress(world, &["w1", "w2"])).await;
    trial.at_cordon("w1", |world| set_endpoints(world, &["w1"]));
    let seconds = trial.follow(|world| excluded(world).contains(&"w1").then(|| world.clock.now().as_secs()));
    assert_eq!(trial.begin().await, Outcome::Done);

    let outage = lock(&seconds).iter().flatten().count();
    assert!((1..=6).contains(&outage), "{seconds:?}");
}

#[tokio::test(start_paused = true)]
async fn the_only_node_that_metallb_announces_from_stays_in_the_load_balancer() {
    const CRD: &str = "l2advertisements.metallb.io";
    let prepare = |world: &mut World| {
        add_all(world);
        let names = json!({ "kind": "L2Advertisement", "plural": "l2advertisements" });
        let versions = json!([{ "name": "v1beta1", "served": true, "storage": true }]);
        let spec =
            json!({ "group": "metallb.io", "names": names, "scope": "Namespaced", "versions": versions });
        let status = json!({ "conditions": [{ "type": "Established", "status": "True" }] });
        let definition = json!({ "metadata": { "name": CRD }, "spec": spec, "status": status });
        world.store.insert("customresourcedefinitions", definition);

        let spec = json!({ "nodeSelectors": [{ "matchLabels": { "kubernetes.io/hostname": "w1" } }] });
        let metadata = json!({ "namespace": "shop", "name": "edge" });
        let object = json!({ "apiVersion": "metallb.io/v1beta1", "kind": "L2Advertisement", "metadata": metadata, "spec": spec });
        world.store.insert(CRD, object);
    };
    let trial = Trial::prepared(&shape(3, &[]), &[], prepare).await;
    let seen = trial.follow(excluded);
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(lock(&seen).concat(), ["w2", "w3"]);
}

#[tokio::test(start_paused = true)]
async fn a_setting_turns_each_kind_of_mark_off() {
    let cases: [(Given, &[&str]); 2] = [
        (&[("turn_off", "balancer_mark")], &[NO_SCALE_DOWN, NO_DISRUPTION, "kup.dev/marks"]),
        (&[("turn_off", "autoscaler_mark")], &[NO_TRAFFIC, "kup.dev/marks"]),
    ];
    for (given, wanted) in cases {
        let trial = Trial::prepared(&shape(2, &[WEB]), given, add_all).await;
        let seen = trial.follow(marks);
        assert_eq!(trial.begin().await, Outcome::Done);
        assert_eq!(lock(&seen).concat(), wanted);
    }
}

const STILL_RECEIVES: &str = "w1 can still receive LoadBalancer traffic";

/// Fails directly after the drain, where a reboot would begin.
const FAILS: &str = "playbook \"Drain\"\nstage s { each node in workers { drain\nread command \"false\" { retry 0 }\nuncordon } }\n";

#[tokio::test(start_paused = true)]
async fn a_node_leaves_the_load_balancers_when_its_endpoints_have_moved_or_are_gone() {
    for endpoints in [vec!["w2"], vec![]] {
        let trial = Trial::of(FAILS, &shape(3, &[WEB]), &[], |world| add_ingress(world, &["w1"])).await;
        trial.at_cordon("w1", move |world| set_endpoints(world, &endpoints));
        let seconds =
            trial.follow(|world| excluded(world).contains(&"w1").then(|| world.clock.now().as_secs()));
        assert_eq!(trial.begin().await, Outcome::Paused);

        assert!(lock(&seconds).iter().flatten().count() >= 15, "{seconds:?}");
        trial.status_has(&[&format!("labeled or annotated by this run: w1 has {NO_TRAFFIC}")]);
        trial.status_lacks(STILL_RECEIVES);
        assert_eq!(trial.roll_back().await, Outcome::Compensated);
        assert_eq!(trial.world(marks), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn after_its_drain_a_node_leaves_only_if_another_one_serves() {
    for (endpoints, leaves) in [(vec!["w1", "w2"], true), (vec![], false)] {
        let trial = Trial::prepared(&shape(3, &[]), &[], |world| add_ingress(world, &["w1"])).await;
        trial.when(|world| !world.nodes["w1"].up, move |world| set_endpoints(world, &endpoints));
        let seen = trial.follow(excluded);
        assert_eq!(trial.begin().await, Outcome::Done);
        assert_eq!(lock(&seen).concat().contains(&"w1"), leaves);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_warns_of_a_failed_node_that_is_still_in_the_load_balancers() {
    let cases: [(Given, &str); 2] = [
        (&[], "no other node can serve shop/ingress"),
        (&[("turn_off", "balancer_mark")], "kubectl label node w1"),
    ];
    for (given, why) in cases {
        let trial = Trial::of(FAILS, &shape(2, &[]), given, |world| add_ingress(world, &["w1"])).await;
        assert_eq!(trial.begin().await, Outcome::Paused);
        trial.status_has(&[STILL_RECEIVES, why]);

        trial.expect(trial.roll_back().await, Outcome::Compensated);
        trial.status_lacks(STILL_RECEIVES);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_its_test_without_a_drain_still_receives_traffic() {
    let playbook =
        "playbook \"Test\"\nstage s { each node in workers { read command \"true\"\ntry node } }\n";
    let trial = Trial::of(playbook, &shape(2, &[WEB]), &[], add_all).await;
    trial.world(|world| network_causes::drop_packets(world, "w1"));
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&[STILL_RECEIVES]);
}

#[tokio::test(start_paused = true)]
async fn the_last_ingress_node_is_not_rebooted_after_the_other_one_was_excluded() {
    let trial = Trial::prepared(&shape(3, &[]), &[], |world| add_ingress(world, &["w1", "w2"])).await;
    let trial = trial.with_faults("F71@w1").await;
    trial.expect(trial.begin().await, Outcome::Paused);

    trial.record(Event::NodeExcluded { node: "w1".into(), by: "ann".into(), why: String::new() });
    trial.expect(trial.resume().await, Outcome::Paused);
    trial.status_has(&["only w2 can serve the LoadBalancer Service shop/ingress"]);
    trial.status_lacks("--accept node-test");
    trial.expect(trial.accept("not-recovered@shop/Service/ingress").await, Outcome::Done);
    trial.status_has(&[&format!("labeled or annotated by this run: w1 has {NO_TRAFFIC}")]);
    trial.status_lacks("labeled or annotated by this run: w2");
}

#[tokio::test(start_paused = true)]
async fn a_batch_does_not_reboot_all_ingress_nodes_together() {
    for ingress in [vec!["w1", "w2"], vec!["w1", "w2", "w3"], vec!["w2"]] {
        let trial =
            Trial::prepared(&shape(3, &[]), &[("batch", "3")], |world| add_ingress(world, &ingress)).await;
        let is_single = ingress.len() == 1;
        let outages = trial.follow(move |world| ingress.iter().all(|node| is_cordoned(world, node)));
        trial.expect(trial.begin().await, Outcome::Done);
        assert_eq!(lock(&outages).contains(&true), is_single);
        assert_eq!(trial.journal().contains("a reboot takes it down"), is_single);
    }
}

/// Plans a reboot of only w3, which has no pods to evict. A second attempt therefore finds it drained.
async fn reboot_of_empty_node(ingress: &[&str]) -> Trial {
    let playbook = REBOOT.replace("in workers", "in workers where name == \"w3\"");
    Trial::of(&playbook, &shape(3, &[]), &[], |world| add_ingress(world, ingress)).await
}

/// Counts the seconds in which w3 is out of the load balancers before its reboot.
fn seconds_before_reboot(trial: &Trial) -> impl Fn() -> usize + use<> {
    let mut has_stayed_up = true;
    let seen = trial.follow(move |world| {
        has_stayed_up &= world.nodes["w3"].up;
        (has_stayed_up && excluded(world) == ["w3"]).then(|| world.clock.now().as_secs())
    });
    move || lock(&seen).iter().flatten().count()
}

#[tokio::test(start_paused = true)]
async fn a_retried_drain_still_decides_about_the_load_balancers() {
    for (before, after) in [("w2", "w2"), ("w3", "w2"), ("w3", "w3")] {
        let mut trial = reboot_of_empty_node(&[before]).await;
        let world = trial.run.cluster.world.clone();
        let journal = trial.store.root().join("runs").join(trial.run.run).join("journal.jsonl");
        trial.run.ports = failing_reads(&trial.run.ports, move |request| {
            request.contains("nodeName")
                && is_cordoned(&lock(&world), "w3")
                && !std::fs::read_to_string(&journal).unwrap().contains("attempt_failed")
        });
        trial.at_cordon("w3", move |world| set_endpoints(world, &[after]));
        let seconds = seconds_before_reboot(&trial);
        trial.expect(trial.begin().await, Outcome::Done);

        let journal = trial.journal();
        assert!(journal.contains("attempt_failed"), "{journal}");
        assert_eq!(seconds() >= 15, after == "w2", "{journal}");
        assert_eq!(journal.contains("a reboot takes it down"), after == "w3", "{journal}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_leaves_the_load_balancers_after_a_kill_at_its_cordon() {
    for changes in 1.. {
        let trial = reboot_of_empty_node(&["w2"]).await;
        assert!(trial.is_killed_after(changes).await);
        if !trial.world(|world| is_cordoned(world, "w3")) {
            continue;
        }

        let seconds = seconds_before_reboot(&trial);
        trial.expect(trial.resume().await, Outcome::Done);
        assert!(seconds() >= 15, "{}", trial.journal());
        return;
    }
}
