//! A drain keeps its cordon and waits for work that does not come back: Jobs, and pods without a controller.

use serde_json::json;
use tokio::time::Instant;

use super::*;

const WEB: &str = r#"name = "web", replicas = 2, one_per_node = true"#;
const MINUTE: Duration = Duration::from_secs(60);

/// Starts the pod `shop/build` on w2. It runs until a test ends it.
fn start_build(world: &mut World, has_job: bool) {
    let job = json!({ "apiVersion": "batch/v1", "kind": "Job", "name": "build", "uid": "job-1", "controller": true });
    let owners = if has_job { json!([job]) } else { json!([]) };
    world.store.create(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "namespace": "shop", "name": "build", "labels": { "app": "build" }, "ownerReferences": owners },
        "spec": { "nodeName": "w2", "restartPolicy": "Never", "containers": [{ "name": "build", "image": "build:1" }] },
        "status": { "phase": "Running" },
    }));
}

impl Trial {
    /// Lets the build finish when w2 has been cordoned for some time. Returns a function for its fate.
    fn finish_build_after(&self, time: Duration) -> impl Fn() -> &'static str + use<> {
        let mut cordoned_at = None;
        let mut fate = "runs";
        let seen = self.follow(move |world| {
            if fate == "runs" && is_cordoned(world, "w2") {
                let waited = cordoned_at.get_or_insert_with(Instant::now).elapsed();
                if pods(world, "build").is_empty() {
                    fate = if waited < MINUTE { "evicted at once" } else { "evicted later" };
                } else if ready(world, "web") < 2 {
                    fate = "other pods have left before it";
                } else if waited >= time {
                    world.store.remove("pods", "shop", "build");
                    fate = "finished";
                }
            }
            fate
        });
        move || *lock(&seen).last().unwrap()
    }
}

/// Returns the fate of a Job that needs 40 minutes more, which is longer than the timeout of a drain.
async fn fate_of_job(given: Given) -> &'static str {
    let trial = Trial::prepared(&shape(2, &[WEB]), given, |world| start_build(world, true)).await;
    let fate = trial.finish_build_after(40 * MINUTE);
    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(trial.journal().contains("evicted without waiting for a replacement"), fate() != "finished");
    fate()
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_pod_of_another_owner_only_if_a_selector_chooses_it() {
    const CHOSEN: Given = &[("job_wait", "1h"), ("job_selector", "app=build")];
    for (kind, given, expected) in [
        ("InstanceManager", &CHOSEN[..1], "evicted at once"),
        ("InstanceManager", CHOSEN, "finished"),
        ("TaskRun", &CHOSEN[..1], "finished"),
        ("TaskRun", &[], "evicted later"),
        ("EphemeralRunner", &[], "evicted at once"),
        ("EphemeralRunner", &CHOSEN[..1], "finished"),
    ] {
        let trial = Trial::prepared(&shape(2, &[WEB]), given, |world| {
            start_build(world, true);
            world.store.update("pods", "shop", "build", |pod| {
                pod["metadata"]["ownerReferences"][0]["kind"] = json!(kind)
            });
        })
        .await;
        let fate = trial.finish_build_after(40 * MINUTE);
        assert_eq!((trial.begin().await, fate()), (Outcome::Done, expected), "{kind} {given:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_the_jobs_of_a_selector_up_to_a_limit() {
    assert_eq!(fate_of_job(&[]).await, "evicted later");
    assert_eq!(fate_of_job(&[("job_wait", "0s")]).await, "evicted at once");
    assert_eq!(fate_of_job(&[("job_wait", "1h")]).await, "finished");
    assert_eq!(fate_of_job(&[("job_wait", "5m")]).await, "evicted later");
    assert_eq!(fate_of_job(&[("job_wait", "1h"), ("job_selector", "app in (build,test)")]).await, "finished");
    assert_eq!(fate_of_job(&[("job_wait", "1h"), ("job_selector", "app=backup")]).await, "evicted later");
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_a_bare_pod_that_arrives_during_the_run() {
    let trial = Trial::new(&shape(2, &[WEB])).await;
    trial.at_cordon("w1", |world| start_build(world, false));
    let fate = trial.finish_build_after(5 * MINUTE);

    assert_eq!(trial.begin().await, Outcome::Done);
    assert_eq!(fate(), "finished");
    assert!(trial.journal().contains("pod shop/build must finish first"));
}

#[tokio::test(start_paused = true)]
async fn a_bare_pod_that_outlasts_the_timeout_pauses_the_run_and_keeps_running() {
    let trial = Trial::new(&shape(2, &[WEB])).await;
    trial.at_cordon("w1", |world| start_build(world, false));
    let fate = trial.finish_build_after(20 * MINUTE);

    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(fate(), "runs");
    trial.status_has(&["pods without a controller: shop/build"]);

    assert_eq!(trial.resume().await, Outcome::Done);
    assert_eq!(fate(), "finished");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_job_continues_after_a_kill_at_any_change() {
    for changes in 1.. {
        let trial =
            Trial::prepared(&shape(2, &[WEB]), &[("job_wait", "1h")], |world| start_build(world, true)).await;
        let fate = trial.finish_build_after(2 * MINUTE);
        if !trial.is_killed_after(changes).await {
            break;
        }
        assert_eq!((trial.resume().await, fate()), (Outcome::Done, "finished"), "change {changes}");
    }
}

/// Creates the Job `shop/train`, with a pod on each of these nodes.
fn start_training(world: &mut World, backoff_limit: u32, nodes: &[&str]) {
    world.store.create(json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": { "namespace": "shop", "name": "train" },
        "spec": { "backoffLimit": backoff_limit },
    }));
    let uid = world.store.get("jobs", "shop", "train").unwrap()["metadata"]["uid"].clone();
    let owner =
        json!({ "apiVersion": "batch/v1", "kind": "Job", "name": "train", "uid": uid, "controller": true });
    for node in nodes {
        let name = format!("train-{node}");
        world.store.create(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "namespace": "shop", "name": name, "labels": { "app": "train" }, "ownerReferences": [owner] },
            "spec": { "nodeName": node, "restartPolicy": "Never", "containers": [{ "name": "train", "image": "train:1" }] },
            "status": { "phase": "Running" },
        }));
    }
}

impl Trial {
    fn training_pods(&self) -> usize {
        self.world(|world| pods(world, "train").len())
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_finishes_by_default_even_on_the_only_worker_or_if_it_starts_after_the_plan() {
    for workers in [1, 2] {
        let trial = Trial::new(&shape(workers, &[])).await;
        trial.world(|world| start_training(world, 0, &["w1"]));
        let began = Instant::now();
        let finish = |world: &mut World| drop(world.store.remove("pods", "shop", "train-w1"));
        trial.when(move |_| began.elapsed() > 3 * MINUTE, finish);

        trial.expect(trial.begin().await, Outcome::Done);
        assert!(began.elapsed() > 3 * MINUTE && began.elapsed() < 10 * MINUTE);
        assert!(!trial.journal().contains("lost_jobs"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_outlasted_its_wait_holds_no_second_node_even_after_a_kill() {
    for changes in 1.. {
        let trial =
            Trial::prepared(&shape(2, &[]), &[], |world| start_training(world, 6, &["w1", "w2"])).await;
        let began = Instant::now();
        let is_killed = trial.is_killed_after(changes).await;
        if is_killed {
            trial.expect(trial.resume().await, Outcome::Done);
        }

        assert!(began.elapsed() > 12 * MINUTE && began.elapsed() < 22 * MINUTE, "change {changes}");
        assert_eq!(trial.training_pods(), 0);
        if !is_killed {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_would_fail_pauses_the_run_until_this_is_accepted() {
    const SETTINGS: [Given; 3] = [&[], &[("job_wait", "1m")], &[("emptydir", "refuse")]];
    for given in SETTINGS {
        let trial =
            Trial::prepared(&shape(2, &[WEB]), given, |world| start_training(world, 0, &["w2"])).await;
        trial.expect(trial.begin().await, Outcome::Paused);
        trial.status_has(&["backoffLimit of 0", "--accept data-loss@shop/train"]);
        assert!(!trial.world(|world| is_cordoned(world, "w2")));

        trial.expect(trial.resume().await, Outcome::Paused);
        assert_eq!(trial.training_pods(), 1);

        let accepted_at = Instant::now();
        trial.expect(trial.accept("data-loss@shop/train").await, Outcome::Done);
        assert_eq!(trial.training_pods(), 0);
        assert!(accepted_at.elapsed() < 10 * MINUTE);
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_continues_after_the_job_that_paused_it_has_finished() {
    let trial = Trial::prepared(&shape(2, &[WEB]), &[], |world| start_training(world, 0, &["w2"])).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.world(|world| patch(world, "pods", "shop/train-w2", json!({ "status": { "phase": "Succeeded" } })));
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn parallel_drains_do_not_use_up_a_backoff_limit_together() {
    let prepare = |world: &mut World| start_training(world, 1, &["w1", "w2", "w3"]);
    let trial = Trial::prepared(&shape(3, &[]), &[("batch", "2")], prepare).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    assert!(trial.training_pods() > 0);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_does_not_fail_a_job_unless_this_is_accepted() {
    let playbook = r#"playbook "Change"
stage s { each node in workers where name == "w1" {
  drain
  run command "touch /etc/a" { undo { run command "rm /etc/a" } }
  uncordon
} }
stage check { read command "false" on=local { retry 0 } }
"#;
    let trial = Trial::of(playbook, &shape(2, &[WEB]), &[], |_| ()).await;
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.world(|world| start_training(world, 0, &["w1"]));

    assert_ne!(trial.roll_back().await, Outcome::Compensated);
    assert_eq!(trial.training_pods(), 1);
    trial.status_has(&["--accept data-loss@shop/train"]);
    trial.expect(trial.accept("data-loss@shop/train").await, Outcome::Compensated);
}
