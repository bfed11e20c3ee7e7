//! After the canary, the next node begins while stateless pods of the previous one start, unless the user has set `batch`.

use serde_json::json;

use super::*;

const WORKERS: [&str; 5] = ["w1", "w2", "w3", "w4", "w5"];

/// The first pod of such a workload is Ready, and no later one will be.
const NEVER: &str = "720h";

/// What the plan says if workers can overlap.
const NOTICE: &str = "`turn_off=overlap`";

/// Returns [`REBOOT`] with kup's default batch.
fn playbook() -> String {
    format!("use std/schedule\n{}", REBOOT.replace("param batch: batch = 1\n", ""))
}

async fn plan(shape: &str) -> Trial {
    Trial::of(&playbook(), shape, &[], |_| ()).await
}

/// Returns a cluster in which a quick and a slow Deployment are pinned to each worker. `changed` has other times for some of them.
fn cluster(changed: &[(&str, &str)], more: &[&str]) -> String {
    let mut workloads: Vec<String> = more.iter().map(|keys| keys.to_string()).collect();
    for node in WORKERS {
        for (kind, usual) in [("quick", "3s"), ("slow", "8m")] {
            let name = format!("{kind}-{node}");
            let startup = changed.iter().find(|(other, _)| *other == name).map_or(usual, |(_, time)| time);
            workloads.push(format!(r#"name = "{name}", pools = ["{node}"], startup = "{startup}""#));
        }
    }

    let pools = WORKERS.map(|node| format!(r#"{{ name = "{node}", count = 1, nodes = ["{node}"] }}"#));
    shape(0, &workloads.iter().map(String::as_str).collect::<Vec<_>>())
        .replace(r#"{ name = "w", count = 0 }"#, &pools.join(", "))
}

/// Runs a trial to its end. Returns each node that was cordoned while the slow pod of another one was missing, with this other one.
async fn overlaps(trial: &Trial) -> Vec<(&'static str, &'static str)> {
    let seen = trial.follow(|world| {
        let cordoned: Vec<&str> = WORKERS.into_iter().filter(|node| is_cordoned(world, node)).collect();
        assert!(cordoned.len() <= 1, "{cordoned:?} are out of service");
        let missing = WORKERS.into_iter().filter(|node| ready(world, &format!("slow-{node}")) == 0);
        let pairs = missing.filter_map(|other| Some((*cordoned.first()?, other)));
        pairs.filter(|(node, other)| node != other).collect::<Vec<_>>()
    });
    assert_eq!(trial.begin().await, Outcome::Done);

    let mut pairs = lock(&seen).concat();
    pairs.dedup();
    pairs
}

#[tokio::test(start_paused = true)]
async fn after_the_canary_one_node_begins_while_the_previous_one_recovers() {
    let trial = plan(&cluster(&[], &[])).await;
    assert_eq!(overlaps(&trial).await, [("w3", "w2"), ("w4", "w3"), ("w5", "w4")]);
    assert_eq!(trial.world(|world| ready(world, "slow-w5")), 1, "the run waits for the last pod");
}

#[tokio::test(start_paused = true)]
async fn a_missing_pod_that_can_have_state_keeps_the_next_node_waiting() {
    let shape = cluster(&[], &[])
        .replace(r#""slow-w2","#, r#""slow-w2", kind = "StatefulSet","#)
        .replace(r#""slow-w3","#, r#""slow-w3", local_volumes = ["w3"],"#);
    let add_operator = |world: &mut World| {
        let owner = json!({ "apiVersion": "db.example/v1", "kind": "Database", "name": "db", "uid": "db", "controller": true });
        patch(world, "deployments", "shop/slow-w4", json!({ "metadata": { "ownerReferences": [owner] } }));
    };
    let trial = Trial::of(&playbook(), &shape, &[], add_operator).await;
    assert_eq!(overlaps(&trial).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_batch_from_the_user_is_strict() {
    let trial = Trial::of(&playbook(), &cluster(&[], &[]), &[("batch", "1")], |_| ()).await;
    assert_eq!(overlaps(&trial).await, []);
}

#[test]
fn the_plan_announces_and_forecasts_the_overlap_only_with_the_default_batch() {
    let default = playbook();
    let with_task = default.replace("stage workers {", "task roll (; batch: batch = batch) {");
    for (playbook, options, overlaps) in [
        (default.clone(), "", true),
        (default.clone(), "--set batch=10%", false),
        (default.clone(), "--values v.toml", false),
        (default.clone(), "--set turn_off=overlap", false),
        (format!("{default}set batch=1\n"), "", false),
        (format!("{default}at outage where name == \"w3\" {{ set batch=1 }}\n"), "", false),
        (default.replace("batch=batch", "batch=1"), "", false),
        (default.replace(" batch=batch", ""), "", false),
        (REBOOT.to_string(), "", false),
        (format!("{with_task}stage workers {{ roll }}\n"), "", true),
        (format!("{with_task}stage workers {{ roll batch=10% }}\n"), "", false),
    ] {
        let kup = Kup::new()
            .with("p.kup", &playbook)
            .with("c.toml", cluster(&[], &[]))
            .with("v.toml", "batch = 1\n");
        let line = format!("plan p.kup --sim c.toml {options}");
        assert_eq!(kup.run(&line).exits(0).stdout.contains(NOTICE), overlaps, "{options}\n{playbook}");
        assert_eq!(forecasts_overlap(&kup, &line), overlaps, "{options}\n{playbook}");
    }
}

/// Returns whether a plan is shorter than five slow starts in a row.
fn forecasts_overlap(kup: &Kup, line: &str) -> bool {
    let plan = kup.run(&format!("{line} --json")).exits(0).json().remove(0);
    plan["estimate"]["ms"].as_u64().unwrap() < 5 * 8 * 60_000
}

#[test]
fn the_forecast_waits_for_stateful_pods() {
    let shape = cluster(&[], &[]).replace("pools =", r#"kind = "StatefulSet", pools ="#);
    let kup = Kup::new().with("p.kup", playbook()).with("c.toml", shape);
    assert!(!forecasts_overlap(&kup, "plan p.kup --sim c.toml"));
}

#[test]
fn a_resume_can_end_the_overlap() {
    let accept = "--accept not-recovered@shop/Deployment/slow-w1 --why test";
    for (setting, overlaps) in [
        ("recovery_timeout=20m", true),
        ("turn_off=overlap", false),
        ("batch=1", false),
        ("batch=10%", false),
    ] {
        let kup = Kup::new().with("p.kup", playbook()).with("c.toml", cluster(&[("slow-w1", NEVER)], &[]));
        kup.run("run p.kup --sim c.toml --yes").exits(3);
        let events = kup.run(&format!("resume --yes --json {accept} --set {setting}")).exits(0).json();
        assert_eq!(events.iter().any(|event| event["lets_next_begin"] == true), overlaps, "{setting}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_after_the_wait_keeps_the_next_node_waiting() {
    let playbook =
        playbook().replace("    uncordon\n", "    uncordon\n    wait applications\n    wait healthy\n");
    let trial = Trial::of(&playbook, &cluster(&[], &[]), &[], |_| ()).await;
    assert_eq!(overlaps(&trial).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_the_applications_that_it_holds() {
    // Its budget would let two pods be missing.
    let database =
        r#"name = "db", replicas = 3, one_per_node = true, pools = ["w2", "w3", "w5"], startup = "8m""#;
    let budget = r#"budget = [{ namespace = "shop", name = "db", min_available = 1 }]"#;
    let trial = plan(&format!("{}{budget}\n", cluster(&[], &[database]))).await;
    let lowest = trial.lowest("db");
    assert_eq!(overlaps(&trial).await, [("w4", "w3"), ("w5", "w4")]);
    assert_eq!(lowest(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_on_which_no_pod_starts_is_the_last_one_that_changes() {
    let trial = plan(&cluster(&[("quick-w2", NEVER), ("slow-w2", NEVER)], &[])).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);
}

#[tokio::test(start_paused = true)]
async fn one_pod_that_never_starts_stops_the_run_before_a_second_batch() {
    // w3 is finished long before kup gives up on w2.
    let trial = plan(&cluster(&[("slow-w2", NEVER), ("slow-w3", "3s")], &[])).await;
    for outcome in [trial.begin().await, trial.resume().await] {
        assert_eq!(
            (outcome, trial.drained()),
            (Outcome::Paused, ["w1", "w2", "w3"].map(String::from).to_vec())
        );
    }
    trial.status_has(&["--accept not-recovered@shop/Deployment/slow-w2"]);
    assert_eq!(trial.accept("not-recovered@shop/Deployment/slow-w2").await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_killed_while_two_nodes_are_open_continues() {
    for changes in 1.. {
        let trial = plan(&cluster(&[("slow-w1", "3s")], &[]).replace("8m", "90s")).await;
        let most = trial.follow(|world| WORKERS.into_iter().filter(|node| is_cordoned(world, node)).count());
        if !trial.is_killed_after(3 * changes).await {
            return;
        }
        assert_eq!(trial.resume().await, Outcome::Done, "after {changes}");
        assert_eq!(lock(&most).iter().max(), Some(&1), "after {changes}");
    }
}
