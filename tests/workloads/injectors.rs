//! No pod is created while the run has stopped the webhook that injects its sidecar.

use serde_json::json;

use super::*;

/// Follows the clients of all injectors. Returns a function for whether one has ever lacked its sidecar.
fn watch_sidecars(trial: &Trial) -> impl Fn() -> bool + use<> {
    let seen = trial.follow(|world| {
        world.store.list_in("pods", "default").any(|pod| {
            let containers = &pod["spec"]["containers"];
            containers[0]["name"] == "meshed" && containers[1].is_null()
        })
    });
    move || lock(&seen).contains(&true)
}

async fn meshed(workers: usize, given: Given) -> Trial {
    Trial::prepared(&shape(workers, &[]), given, |_| ()).await.with_faults("F76@w1").await
}

#[tokio::test(start_paused = true)]
async fn each_new_pod_gets_its_sidecar() {
    let cases: [(usize, Given); 3] = [(2, &[]), (2, &[("batch", "2")]), (4, &[("batch", "2")])];
    for (workers, given) in cases {
        let trial = meshed(workers, given).await;
        trial.world(|world| {
            patch(world, "deployments", "default/meshed-w1", json!({ "spec": { "replicas": 4 } }))
        });
        tokio::time::sleep(Duration::from_secs(60)).await;

        let has_lost_one = watch_sidecars(&trial);
        trial.expect(trial.begin().await, Outcome::Done);
        assert!(!has_lost_one(), "{workers} workers, {given:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_order_a_pod_loses_its_sidecar() {
    let trial = meshed(2, &[("turn_off", "injector_order")]).await;
    let has_lost_one = watch_sidecars(&trial);
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(has_lost_one());
}

#[tokio::test(start_paused = true)]
async fn a_single_node_does_not_deadlock() {
    let playbook = REBOOT.replace("in workers", "in nodes");
    let untaint = |world: &mut World| patch(world, "nodes", "cp1", json!({ "spec": { "taints": null } }));
    let trial = Trial::of(&playbook, &shape(0, &[]), &[], untaint).await.with_faults("F75@cp1 F76@cp1").await;
    let has_lost_one = watch_sidecars(&trial);
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(!has_lost_one());
}

#[tokio::test(start_paused = true)]
async fn an_injector_that_was_down_before_holds_no_drain() {
    let trial = meshed(2, &[]).await;
    trial.world(|world| {
        patch(world, "deployments", "default/injector-w1", json!({ "spec": { "replicas": 0 } }))
    });
    tokio::time::sleep(Duration::from_secs(60)).await;
    trial.expect(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn no_sidecar_is_lost_after_a_kill_in_the_first_drain() {
    for (changes, rolls_back) in (5..=12).flat_map(|changes| [(changes, false), (changes, true)]) {
        let trial = meshed(2, &[]).await;
        let has_lost_one = watch_sidecars(&trial);
        assert!(trial.is_killed_after(changes).await);
        if rolls_back {
            trial.expect(trial.roll_back().await, Outcome::Compensated);
        } else {
            trial.expect(trial.resume().await, Outcome::Done);
        }
        assert!(!has_lost_one(), "after {changes} changes, rolls back: {rolls_back}");
    }
}
