//! An eviction needs a place for its pod, whatever another administrator has done since the plan.

use engine::workloads::PlannedRoom;
use serde_json::json;

use super::permissions::refuse;
use super::*;

const REBOOT_W1: &str = r#"
playbook "Reboot w1"
stage work { each node in nodes("w1") {
  drain
  reboot always=true
  wait healthy
  uncordon
} }
"#;

const DATABASE: &str = r#"name = "db", kind = "StatefulSet", replicas = 1, cpu = "1500m""#;

/// Plans the reboot of w1, which has all pods of a workload. They fit on w2.
async fn planned(workload: &str) -> Trial {
    let mut trial = Trial::of(REBOOT_W1, &crowded(workload), &[], |_| ()).await;
    trial.run.stored.plan.room = Some(PlannedRoom::default());
    trial
}

fn set_spec(world: &mut World, node: &str, spec: Value) {
    patch(world, "nodes", node, json!({ "spec": spec }));
}

fn cordon_w2(world: &mut World) {
    set_spec(world, "w2", json!({ "unschedulable": true }));
}

fn taint_w2(world: &mut World) {
    set_spec(world, "w2", json!({ "taints": [{ "key": "repair", "effect": "NoSchedule" }] }));
}

fn fill_w2(world: &mut World) {
    let container =
        json!({ "name": "main", "image": "batch:1", "resources": { "requests": { "cpu": "3" } } });
    world.store.create(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "name": "import", "namespace": "shop" },
        "spec": { "nodeName": "w2", "containers": [container] },
    }));
}

fn open_w2(world: &mut World) {
    set_spec(world, "w2", json!({ "unschedulable": null, "taints": null }));
}

#[tokio::test(start_paused = true)]
async fn a_drain_names_what_has_taken_the_room_and_pauses() {
    for (change, cause) in [
        (cordon_w2 as fn(&mut World), "w2 was cordoned, not by this run"),
        (taint_w2, "w2 has the new taint repair:NoSchedule"),
        (fill_w2, "shop/import has taken room on w2 since the plan"),
    ] {
        let trial = planned(DATABASE).await;
        trial.world(change);
        let lowest = trial.lowest("db");

        trial.expect(trial.begin().await, Outcome::Paused);

        trial.status_has(&["waiting for room for the pods of StatefulSet shop/db", cause]);
        assert_eq!((lowest(), trial.world(|world| is_cordoned(world, "w1"))), (1, false), "{cause}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_goes_on_by_itself_when_there_is_room_again() {
    for refused in [&[][..], &["watch=true"]] {
        let mut trial = planned(DATABASE).await;
        refuse(&mut trial, refused);
        trial.world(cordon_w2);
        let reopens = tokio::time::Instant::now() + Duration::from_secs(180);
        trial.when(move |_| tokio::time::Instant::now() >= reopens, open_w2);
        let is_stranded = trial.follow(|world| ready(world, "db") == 0 && is_cordoned(world, "w2"));

        trial.expect(trial.begin().await, Outcome::Done);

        assert_eq!(*lock(&is_stranded), [false]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_cordon_in_the_middle_of_a_drain_stops_its_evictions() {
    let trial = planned(r#"name = "web", replicas = 4, startup = "20s""#).await;
    trial.when(|world| ready(world, "web") < 4, cordon_w2);
    let lowest = trial.lowest("web");

    trial.expect(trial.begin().await, Outcome::Paused);

    trial.status_has(&["w2 was cordoned, not by this run"]);
    assert_eq!(lowest(), 3);

    trial.world(open_w2);
    trial.expect(trial.resume().await, Outcome::Done);
    assert_eq!(lowest(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_accepted_workload_is_evicted_without_a_place() {
    let trial = planned(DATABASE).await;
    trial.world(cordon_w2);
    trial.expect(trial.begin().await, Outcome::Paused);

    trial.expect(trial.accept("not-recovered@shop/StatefulSet/db").await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn an_announced_outage_and_an_autoscaler_hold_no_drain() {
    let mut trial = planned(DATABASE).await;
    trial.run.stored.plan.room.as_mut().unwrap().lowest.insert("shop/StatefulSet/db".into(), 0);
    trial.world(cordon_w2);
    trial.expect(trial.begin().await, Outcome::Done);

    let trial = planned(DATABASE).await;
    trial.world(|world| {
        cordon_w2(world);
        patch(
            world,
            "nodes",
            "w2",
            json!({ "metadata": { "labels": { "karpenter.sh/nodepool": "default" } } }),
        );
    });
    trial.expect(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn the_only_worker_is_drained_unless_its_pods_could_never_return() {
    let single = async || Trial::of(REBOOT_W1, &shape(1, &[DATABASE]), &[], |_| ()).await;
    let trial = single().await;
    trial.expect(trial.begin().await, Outcome::Done);

    let trial = single().await;
    trial.world(|world| set_spec(world, "w1", json!({ "unschedulable": true })));
    let lowest = trial.lowest("db");
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["w1 was cordoned, not by this run, so they could not return to it either"]);
    assert_eq!(lowest(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_cordon_of_a_node_that_the_pod_does_not_need_holds_no_drain() {
    let trial =
        Trial::of(REBOOT_W1, &shape(3, &[r#"name = "web", replicas = 3"#, DATABASE]), &[], |_| ()).await;
    trial.world(cordon_w2);
    trial.expect(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn no_further_pod_leaves_once_the_drain_cannot_finish() {
    let trial = planned(r#"name = "web", replicas = 8"#).await;
    let on_w2 =
        |world: &World| pods(world, "web").iter().filter(|pod| pod["spec"]["nodeName"] == "w2").count();
    trial.when(move |world| on_w2(world) == 2, cordon_w2);

    trial.expect(trial.begin().await, Outcome::Paused);

    assert_eq!(trial.world(|world| ready(world, "web")), 8);
}

#[tokio::test(start_paused = true)]
async fn a_workload_that_the_plan_has_not_seen_keeps_its_only_node() {
    let shape = r#"
        version = "v1.33.4"
        control_plane = 1
        pool = [{ name = "w", count = 1 }, { name = "x", count = 1 }]
        workload = [{ name = "queue", replicas = 1, pools = ["w"] }]
    "#;
    let mut trial = Trial::of(REBOOT_W1, shape, &[], |_| ()).await;
    trial.run.stored.plan.room = Some(PlannedRoom::default());

    trial.expect(trial.begin().await, Outcome::Paused);

    trial.status_has(&["it was created after the plan, and can only run on w1"]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_also_waits_for_room_and_names_the_repair() {
    let playbook = r#"
        playbook "Change w1"
        stage work { each node in nodes("w1") {
          drain
          run command "touch /etc/new" { undo { run command "rm /etc/new" } }
          uncordon
        } }
        stage verify { run command "false" on=local { undo { run command "true" on=local } } }
    "#;
    let trial = Trial::of(playbook, &crowded(DATABASE), &[], |_| ()).await;
    trial.expect(trial.begin().await, Outcome::Paused);

    // Another administrator drains w2, so the database returns to w1.
    trial.world(cordon_w2);
    let pods = kube::Api::<k8s_openapi::api::core::v1::Pod>::namespaced(trial.run.cluster.client(), "shop");
    pods.evict("db-0", &Default::default()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(120)).await;
    let lowest = trial.lowest("db");

    assert_ne!(trial.roll_back().await, Outcome::Compensated);
    trial.status_has(&["w2 was cordoned, not by this run", "kubectl uncordon w2"]);
    assert_eq!(lowest(), 1);

    trial.world(open_w2);
    trial.expect(trial.roll_back().await, Outcome::Compensated);
}
