//! One drain never takes the last pod of a workload, and ends only if its node is still cordoned and empty.

use serde_json::json;

use super::*;

#[tokio::test(start_paused = true)]
async fn the_pods_of_one_workload_leave_a_node_in_rounds() {
    for (workload, fewest) in [
        (r#"name = "web", replicas = 2, startup = "20s""#, 1),
        (r#"name = "web", replicas = 8, startup = "20s""#, 6),
        (r#"name = "web", replicas = 3, startup = "20s", kind = "StatefulSet""#, 2),
    ] {
        let trial = Trial::prepared(&crowded(workload), &[("batch", "1")], |_| ()).await;
        assert!(trial.world(|world| pods(world, "web").iter().all(|pod| pod["spec"]["nodeName"] == "w1")));
        let lowest = trial.lowest("web");
        assert_eq!(trial.begin().await, Outcome::Done);
        assert_eq!(lowest(), fewest, "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_pod_stays_if_its_replacement_never_works() {
    let trial = Trial::new(&crowded(r#"name = "web", replicas = 2, startup = "720h""#)).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.world(|world| ready(world, "web")), 1);
    trial.status_has(&["Deployment shop/web has 1 ready pod (was 2)"]);
}

#[tokio::test(start_paused = true)]
async fn pods_that_can_run_nowhere_else_do_not_block_a_drain() {
    let trial = Trial::new(&shape(1, &[r#"name = "web", replicas = 2"#])).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.world(|world| ready(world, "web")), 2);
}

#[tokio::test(start_paused = true)]
async fn a_drain_begins_again_if_a_pod_has_come_while_someone_had_uncordoned_the_node() {
    let playbook = "playbook \"Drain\"\nstage s { each node in workers where name == \"w1\" { drain\nread command \"false\" on=local { retry 0 }\nuncordon } }\n";
    let workloads = [r#"name = "web", replicas = 2"#, r#"name = "late", replicas = 0"#];
    let trial = Trial::of(playbook, &shape(2, &workloads), &[], |_| ()).await;
    // kup never sees the node without its cordon.
    trial.at_cordon("w1", |world| {
        let on_node = json!({ "spec": { "nodeName": "w1", "containers": [{ "name": "late", "image": "late:1" }] } });
        let owner = json!({ "apiVersion": "example.com/v1", "kind": "Late", "name": "late", "uid": "u", "controller": true });
        let mut pod = json!({ "apiVersion": "v1", "kind": "Pod", "status": { "phase": "Pending" } });
        pod["metadata"] = json!({ "namespace": "shop", "name": "late-1", "labels": { "app": "late" }, "ownerReferences": [owner] });
        json_patch::merge(&mut pod, &on_node);
        world.store.create(pod);
    });
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert!(trial.journal().contains("w1 has a new pod, so the drain starts over"));
    assert!(trial.world(|world| pods(world, "late").is_empty()));
}

#[tokio::test(start_paused = true)]
async fn pods_that_no_other_node_may_run_leave_together() {
    let trial = Trial::new(&shape(1, &[r#"name = "web", replicas = 4"#])).await;
    let with_pods = trial.follow(|world| {
        (is_cordoned(world, "w1") && ready(world, "web") > 0).then(|| world.clock.now().as_secs())
    });
    assert_eq!(trial.begin().await, Outcome::Done);
    assert!(lock(&with_pods).iter().flatten().count() <= 2, "{with_pods:?}");
}

/// Returns a run on a cluster in which the pod template of `zigbee` names w1, and a function for the number of its evictions.
async fn with_node_name() -> (Trial, impl Fn() -> usize) {
    let trial = Trial::prepared(&shape(2, &[r#"name = "zigbee", replicas = 1"#]), &[], |world| {
        let template = json!({ "spec": { "template": { "spec": { "nodeName": "w1" } } } });
        patch(world, "deployments", "shop/zigbee", template);
    })
    .await;
    let uids = trial.follow(|world| Some(pods(world, "zigbee").first()?["metadata"]["uid"].clone()));
    (trial, move || lock(&uids).iter().flatten().count() - 1)
}

#[tokio::test(start_paused = true)]
async fn a_pod_with_a_node_name_is_evicted_once_and_the_plan_says_that_it_returns() {
    let (trial, evictions) = with_node_name().await;
    let ports = trial.run.cluster.ports();
    let plan = &trial.run.stored.plan;
    let started = Vec::from_iter(plan.ids().map(|id| (0, id)));
    let forecast = stdlib::drain_forecast::of_plan(&ports, plan, &started, None).await;
    assert!(forecast.warnings.iter().any(|warning| warning.message().contains("reboots: shop/zigbee on w1")));

    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!(evictions(), 1);
    assert!(trial.journal().contains("started on w1 despite the cordon"));
}

#[tokio::test(start_paused = true)]
async fn a_pod_with_a_node_name_is_not_evicted_again_after_a_kill() {
    for changes in 1.. {
        let (trial, evictions) = with_node_name().await;
        if !trial.is_killed_after(changes).await {
            break;
        }
        trial.expect(trial.resume().await, Outcome::Done);
        assert!(evictions() <= 1, "change {changes}");
    }
}

#[tokio::test(start_paused = true)]
async fn evictions_stop_while_another_client_has_uncordoned_the_node() {
    let trial = Trial::new(&crowded(r#"name = "web", replicas = 8, startup = "2s""#)).await;
    let uids =
        |world: &World| Vec::from_iter(pods(world, "web").iter().map(|pod| pod["metadata"]["uid"].clone()));
    let uncordon =
        |world: &mut World| patch(world, "nodes", "w1", json!({ "spec": { "unschedulable": null } }));
    trial.when(|world| is_cordoned(world, "w1") && ready(world, "web") < 8, uncordon);
    let seen = trial.follow(move |world| (is_cordoned(world, "w1") || is_cordoned(world, "w2"), uids(world)));

    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("w1 was uncordoned by another client"));
    for pair in lock(&seen).windows(2).filter(|pair| !pair[0].0 && !pair[1].0) {
        assert!(pair[0].1.iter().all(|uid| pair[1].1.contains(uid)), "{pair:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_run_pauses_if_another_client_keeps_uncordoning_the_node() {
    let trial = Trial::new(&crowded(r#"name = "web", replicas = 8"#)).await;
    trial.follow(|world| {
        if is_cordoned(world, "w1") {
            patch(world, "nodes", "w1", json!({ "spec": { "unschedulable": null } }));
        }
    });
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["w1 was uncordoned by another client"]);
}
