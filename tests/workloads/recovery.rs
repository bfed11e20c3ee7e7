//! After a drain, the run waits until all that worked before works again.

use serde_json::json;

use super::*;

const SLOW: &str = r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#;

/// Its first pods are Ready, and no later one will be.
const DOOMED: &str = r#"name = "web", replicas = 4, startup = "720h""#;

#[tokio::test(start_paused = true)]
async fn a_slow_database_without_a_budget_keeps_a_pod() {
    for given in [&[("batch", "1")], &[("batch", "2")]] {
        let trial = Trial::prepared(&shape(4, &[SLOW]), given, |_| ()).await;
        let lowest = trial.lowest("db");
        assert_eq!(trial.begin().await, Outcome::Done);
        assert_eq!((lowest(), trial.world(|world| ready(world, "db"))), (1, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn with_health_warn_the_run_does_not_wait_and_says_so() {
    let trial = Trial::prepared(&shape(4, &[DOOMED]), &[("health", "warn")], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.availability.stopped(), ["shop/web"]);
    assert!(trial.journal().contains("kup does not wait for the pods of Deployment shop/web"));
}

#[tokio::test(start_paused = true)]
async fn a_workload_that_does_not_recover_pauses_the_run_whatever_its_handler_says() {
    let playbook = format!("{REBOOT}on failure {{ continue failures=4 }}\n");
    let trial = Trial::of(&playbook, &shape(4, &[DOOMED]), &[("batch", "1")], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!((trial.drained(), trial.world(|world| ready(world, "web"))), (vec!["w1".to_string()], 3));
    trial.status_has(&[
        "Deployment shop/web has 3 ready pods (was 4)",
        "pod shop/web-",
        "--accept not-recovered@shop/Deployment/web",
    ]);
    // A resumed run compares with the same number.
    assert_eq!(trial.resume().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
}

#[tokio::test(start_paused = true)]
async fn accepting_a_workload_excuses_only_the_pods_that_it_lacks_now() {
    let trial = Trial::prepared(&shape(4, &[DOOMED]), &[("batch", "1")], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.accept("not-recovered@shop/Deployment/web").await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);
    trial.status_has(&["Deployment shop/web has 2 ready pods (was 3)"]);
}

#[tokio::test(start_paused = true)]
async fn an_annotation_exempts_a_workload() {
    let trial = Trial::new(&shape(4, &[DOOMED])).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    let exempt = json!({ "metadata": { "annotations": { "kup.dev/health": "ignore" } } });
    trial.world(|world| patch(world, "deployments", "shop/web", exempt));
    assert_eq!(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn what_was_broken_before_stops_nothing() {
    // Two of the five pods find no node.
    let crowded = r#"name = "web", replicas = 5, one_per_node = true"#;
    let never = r#"name = "old", replicas = 0, startup = "720h""#;
    let scale =
        |world: &mut World| patch(world, "deployments", "shop/old", json!({ "spec": { "replicas": 3 } }));
    let trial = Trial::prepared(&shape(3, &[crowded, never]), &[], scale).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.world(|world| (ready(world, "web"), ready(world, "old"))), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn a_scale_down_or_a_deletion_ends_the_wait() {
    let scale: fn(&mut World) =
        |world| patch(world, "deployments", "shop/web", json!({ "spec": { "replicas": 0 } }));
    let delete: fn(&mut World) = |world| drop(world.store.remove("deployments", "shop", "web"));
    for change in [scale, delete] {
        let trial = Trial::new(&shape(4, &[DOOMED])).await;
        trial.at_cordon("w1", change);
        assert_eq!(trial.begin().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn the_pods_of_any_controller_must_come_back() {
    let pod = |node: &str| {
        let owner = json!({ "apiVersion": "core.strimzi.io/v1", "kind": "StrimziPodSet", "name": "kafka", "uid": "u", "controller": true });
        let metadata = json!({ "namespace": "shop", "name": format!("kafka-{node}"), "labels": { "app": "kafka" }, "ownerReferences": [owner] });
        let spec = json!({ "nodeSelector": { "kubernetes.io/hostname": node }, "containers": [{ "name": "kafka", "image": "kafka:1" }] });
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": { "phase": "Pending" } })
    };
    let create =
        |world: &mut World| ["w1", "w2"].into_iter().for_each(|node| drop(world.store.create(pod(node))));
    let trial = Trial::prepared(&shape(2, &[r#"name = "other""#]), &[], create).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
    trial.status_has(&[
        "StrimziPodSet shop/kafka has 1 ready pod (was 2)",
        "its controller has not created a new pod",
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_new_bad_condition_or_taint_is_not_healthy() {
    let taint: fn(&mut Value) = |node| {
        let taint = json!({ "key": "example.com/no-storage", "effect": "NoSchedule" });
        node["spec"]["taints"] =
            node["spec"]["taints"].as_array().into_iter().flatten().cloned().chain([taint]).collect();
    };
    let condition: fn(&mut Value) = |node| {
        node["status"]["conditions"]
            .as_array_mut()
            .unwrap()
            .push(json!({ "type": "KernelDeadlock", "status": "True" }));
    };
    for (downtime, text) in [
        (taint, "a new taint: example.com/no-storage:NoSchedule"),
        (condition, "a new condition: KernelDeadlock"),
    ] {
        let cluster = shape(2, &[r#"name = "web", replicas = 2"#]);
        let trial = Trial::new(&cluster).await;
        trial.at_cordon("w1", move |world| drop(world.store.update("nodes", "", "w1", downtime)));
        assert_eq!(trial.begin().await, Outcome::Paused);
        assert!(trial.world(|world| is_cordoned(world, "w1") && !is_cordoned(world, "w2")));
        trial.status_has(&[text]);

        let trial =
            Trial::prepared(&cluster, &[], |world| drop(world.store.update("nodes", "", "w1", downtime)))
                .await;
        assert_eq!(trial.begin().await, Outcome::Done, "the node had {text} before");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_stays_on_the_node_must_work_again() {
    let agent = r#"name = "storage", kind = "DaemonSet", startup = "720h""#;
    let trial = Trial::new(&shape(2, &[agent])).await;
    trial.at_cordon("w1", |world| {
        let own = pods(world, "storage").into_iter().find(|pod| pod["spec"]["nodeName"] == "w1").unwrap();
        world.store.remove("pods", "shop", own["metadata"]["name"].as_str().unwrap());
    });
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
    trial.status_has(&["DaemonSet shop/storage was healthy on w1 before the drain"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_also_waits_for_each_workload() {
    let playbook = r#"
playbook "Change the workers"
stage workers {
  each node in workers {
    drain
    run command "touch /run/changed" { undo { reboot always=true } }
    uncordon { undo { drain } }
  }
}
stage stop { read command "false" on=local { retry 0 } }
"#;
    let trial = Trial::of(playbook, &shape(3, &[SLOW]), &[], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    let lowest = trial.lowest("db");
    let cordoned = trial.follow(|world| is_cordoned(world, "w1"));
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    assert_eq!((lowest(), lock(&cordoned).contains(&true)), (1, true));
}

#[tokio::test(start_paused = true)]
async fn a_resumed_run_keeps_the_promise_after_a_kill_at_any_change() {
    for changes in 1.. {
        let trial = Trial::prepared(&shape(2, &[SLOW]), &[("batch", "2")], |_| ()).await;
        if !trial.is_killed_after(changes).await {
            return assert!(changes > 6);
        }
        assert_eq!(trial.resume().await, Outcome::Done, "after {changes} changes");
        assert_eq!(trial.availability.stopped(), [""; 0], "after {changes} changes");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_whose_workloads_do_not_overlap_go_on_in_parallel() {
    let pools = "version = \"v1.33.4\"\ncontrol_plane = 1\npool = [{ name = \"w\", count = 4 }]\nworkload = [\
        { name = \"a\", kind = \"StatefulSet\", replicas = 0, startup = \"90s\", one_per_node = true }, \
        { name = \"b\", kind = \"StatefulSet\", replicas = 0, startup = \"90s\", one_per_node = true }]\n";
    let pin = |world: &mut World| {
        for (name, nodes) in [("default/a", ["w1", "w2"]), ("default/b", ["w3", "w4"])] {
            let terms = json!([{ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": nodes }] }]);
            let affinity = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": terms } } });
            patch(
                world,
                "statefulsets",
                name,
                json!({ "spec": { "replicas": 2, "template": { "spec": { "affinity": affinity } } } }),
            );
        }
    };
    let trial = Trial::prepared(pools, &[("batch", "2")], pin).await;
    tokio::time::sleep(Duration::from_secs(120)).await;
    let cordoned = trial.follow(|world| {
        Vec::from_iter(["w1", "w2", "w3", "w4"].into_iter().filter(|node| is_cordoned(world, node)))
    });
    assert_eq!(trial.begin().await, Outcome::Done);
    let pairs: Vec<Vec<&str>> = lock(&cordoned).iter().filter(|nodes| nodes.len() > 1).cloned().collect();
    assert_eq!(pairs, [["w1", "w3"], ["w2", "w4"]]);
}

#[test]
fn a_pod_that_needs_its_long_startup_probe_also_gets_the_time_to_count() {
    // kup looks every few seconds, and one of its looks must fall into the 5 seconds after the pod has become Ready.
    for seconds in (120..136).step_by(3) {
        let workload = format!("name = \"search\", kind = \"StatefulSet\", startup = \"{seconds}s\"");
        let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", shape(2, &[&workload]));
        kup.run("run p.kup --sim c.toml --set recovery_timeout=20s --yes").exits(0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_a_budget_blocks_blames_the_workload() {
    let budget = r#"budget = [{ namespace = "shop", name = "web", max_unavailable = 0 }]"#;
    let trial = Trial::new(&(shape(2, &[r#"name = "web", replicas = 2"#]) + budget)).await;
    assert_eq!(trial.begin().await, Outcome::Paused);

    let status = trial.kup.run("status --json").json().remove(0);
    let cause = &status["culprits"][0];
    assert_eq!((&cause["name"], &cause["blocks"]), (&json!("shop/Deployment/web"), &json!("w1")));
}

#[test]
fn a_wait_for_pods_that_cannot_start_blames_their_node_within_two_minutes() {
    let kup = Kup::new().with("p.kup", REBOOT).with("c.toml", shape(2, &[SLOW]));
    let events = kup.run("run p.kup --sim c.toml --fault F52@w2 --yes --json").exits(3).json();

    let failed = events.iter().find(|event| event["type"] == "step_failed").unwrap();
    let began = events.iter().find(|event| event["step"] == failed["step"]).unwrap();
    assert_eq!(failed["failure"]["culprit"], json!({ "kind": "node", "name": "w2", "waiting_helps": false }));
    assert!(failed["at"].as_u64().unwrap() - began["at"].as_u64().unwrap() <= 120_000, "{failed}");
}

#[tokio::test(start_paused = true)]
async fn wait_pods_has_the_same_judge_and_also_waits_with_health_warn() {
    let playbook = REBOOT
        .replace("    drain\n", "    let was = record pods\n    drain\n")
        .replace("    uncordon\n", "    uncordon\n    wait pods was.owners { timeout 5m }\n");
    let trial = Trial::of(&playbook, &shape(4, &[DOOMED]), &[("health", "warn")], |_| ()).await;
    assert_eq!((trial.begin().await, trial.drained()), (Outcome::Paused, vec!["w1".to_string()]));
    trial.status_has(&["wait pods", "Deployment shop/web has 3 ready pods (was 4)"]);

    let exempt = json!({ "metadata": { "annotations": { "kup.dev/health": "ignore" } } });
    trial.world(|world| patch(world, "deployments", "shop/web", exempt));
    assert_eq!(trial.resume().await, Outcome::Done);
}
