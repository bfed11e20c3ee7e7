//! The last wait of an upgrade judges all workloads by the same rules as the waits after the drains.

use serde_json::json;

use super::*;

/// The pods of `web` break in the middle, without a drain.
const CHANGE: &str = r#"
use std/validate, std/etcd
playbook "Change the workers"
stage note { record workloads into=snapshots }
stage workers {
  each node in workers {
    cordon
    run command "sleep 5"
    uncordon
  }
}
stage validate { wait workloads recorded=snapshots }
"#;

/// Only a playbook with a drain has the settings for workloads.
const UNUSED_DRAIN: &str = "stage other { each node in workers where gpu > 0 { drain\nuncordon } }\n";

const FINDING: &str = "not-recovered@shop/Deployment/web";

fn delete_a_pod(world: &mut World, app: &str) {
    let is_ready = |pod: &Arc<Value>| pod["status"]["containerStatuses"][0]["ready"] == true;
    let pod = pods(world, app).into_iter().find(is_ready).unwrap();
    world.store.remove("pods", "shop", pod["metadata"]["name"].as_str().unwrap());
}

/// Returns a run in which each of these workloads loses a pod, whose replacement finds no node.
async fn losing(playbook: &str, given: Given, apps: &'static [&'static str]) -> Trial {
    let workloads: Vec<String> = apps.iter().map(|app| format!("name = \"{app}\", replicas = 4")).collect();
    let workloads: Vec<&str> = workloads.iter().map(String::as_str).collect();
    let trial = Trial::of(playbook, &shape(2, &workloads), given, |_| ()).await;
    trial.at_cordon("w1", move |world| {
        let taint = json!({ "spec": { "taints": [{ "key": "full", "effect": "NoSchedule" }] } });
        for node in ["w1", "w2"] {
            patch(world, "nodes", node, taint.clone());
        }
        for app in apps {
            delete_a_pod(world, app);
        }
    });
    trial
}

#[tokio::test(start_paused = true)]
async fn it_names_each_workload_and_ends_when_a_user_has_accepted_them() {
    let trial = losing(CHANGE, &[], &["api", "web"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&[
        "no progress for 30m",
        ": 3 of 4 pods are ready (was 4)",
        FINDING,
        "not-recovered@shop/Deployment/api",
    ]);

    assert_eq!(trial.accept(FINDING).await, Outcome::Paused);
    assert_eq!(trial.accept("not-recovered@shop/Deployment/api").await, Outcome::Done);
    assert!(trial.journal().contains("shop/web: 3 of 4 pods are ready (was 4); this was accepted"));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_workload_must_not_lose_further_pods() {
    let trial = losing(CHANGE, &[], &["api", "web"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.accept(FINDING).await, Outcome::Paused);

    trial.world(|world| delete_a_pod(world, "web"));
    assert_eq!(trial.accept("not-recovered@shop/Deployment/api").await, Outcome::Paused);
    trial.status_has(&["Deployment shop/web: 2 of 4 pods are ready"]);
}

#[tokio::test(start_paused = true)]
async fn it_follows_the_settings_and_the_annotation() {
    let playbook = format!("{CHANGE}{UNUSED_DRAIN}");
    let warned = losing(&playbook, &[("health", "warn")], &["web"]).await;
    assert_eq!(warned.begin().await, Outcome::Done);
    assert!(warned.journal().contains("3 of 4 pods are ready (was 4); `health` is `warn`"));

    let trial = losing(&playbook, &[("recovery_timeout", "3m")], &["web"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["no progress for 3m"]);
    let exempt = json!({ "metadata": { "annotations": { "kup.dev/health": "ignore" } } });
    trial.world(|world| patch(world, "deployments", "shop/web", exempt));
    assert_eq!(trial.resume().await, Outcome::Done);

    let patient =
        losing(&playbook.replace("recorded=snapshots", "recorded=snapshots { timeout 1h }"), &[], &["web"])
            .await;
    assert_eq!(patient.begin().await, Outcome::Paused);
    patient.status_has(&["no progress for 1h"]);
}

#[tokio::test(start_paused = true)]
async fn it_needs_no_file_of_the_machine_that_began_the_run() {
    let trial = losing(CHANGE, &[], &["web"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    let file =
        format!("/job/snapshots/{}-{}-workloads.json", trial.run.stored.inventory.cluster, trial.run.run);
    let here = trial.run.ports.shells.here();
    here.write(&file, b"damaged", 0o600).await.unwrap();

    assert_eq!(trial.accept(FINDING).await, Outcome::Done);
    assert!(!trial.journal().contains("is not on this machine"));
}

#[test]
fn it_does_not_wait_for_the_pods_of_a_node_that_is_excluded() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+3@v1.36.8 --fault F29@w2 --yes").exits(3);
    let resumed = kup.run("resume --without w2 --yes --json").exits(0);
    assert!(resumed.stdout.contains("; the run excludes w2"), "{}", resumed.stdout);
}

#[test]
fn the_wait_after_a_drain_does_not_wait_for_them_either_but_the_last_pod_stays() {
    let database = "name = \"db\", kind = \"StatefulSet\", replicas = 2, startup = \"90s\"";
    let paused = |workers: usize| {
        let kup = Kup::new().with("shape.toml", shape(workers, &[database]).replace("v1.33.4", "v1.36.8"));
        let ran = kup.run("upgrade v1.37.3 --sim shape.toml --fault F68@w1 --yes").exits(3);
        ran.says("w2 wait applications failed").says(" --without w1");
        kup
    };

    let resumed = paused(2).run("resume --without w1 --yes").exits(0);
    resumed.prints("kup does not wait for the pods of StatefulSet shop/db");

    let kup = paused(3);
    let resumed = kup.run("resume --without w1 --yes").exits(3);
    resumed.says("w3 drain failed").says("to accept not-recovered@shop/StatefulSet/db");

    // A run that leaves out the dead node from its start blames it too, and not the one that waits.
    let runs = kup.run("runs --json").json();
    let run = runs[0]["run"].as_str().unwrap();
    let again = kup.run(&format!("upgrade v1.37.3 --without w1 --sim run:{run} --yes")).exits(3);
    again.says("w3 drain failed").says("needs repair: node w1 (unreachable)");
}
