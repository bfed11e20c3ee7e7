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
    assert_eq!(fate_of_job(&[]).await, "evicted at once");
    assert_eq!(fate_of_job(&[("job_wait", "1h")]).await, "finished");
    assert_eq!(fate_of_job(&[("job_wait", "5m")]).await, "evicted later");
    assert_eq!(fate_of_job(&[("job_wait", "1h"), ("job_selector", "app in (build,test)")]).await, "finished");
    assert_eq!(fate_of_job(&[("job_wait", "1h"), ("job_selector", "app=backup")]).await, "evicted at once");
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
