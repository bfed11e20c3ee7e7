//! A crash is evidence only if the run has not taken away what the pod may need.

use serde_json::json;

use super::crashes::{crash_loop, crashes_on};
use super::*;

const DB: &str = r#"name = "db", kind = "StatefulSet", startup = "3m""#;
const LOCAL_DB: &str = r#"name = "db", kind = "StatefulSet", startup = "3m", local_volumes = ["w2"]"#;
const WIKI: &str = r#"name = "wiki", replicas = 2, needs = "db""#;
const AGENT: &str = r#"name = "agent", kind = "DaemonSet""#;

fn has_rebooted(trial: &Trial, node: &str) -> bool {
    trial.run.changed(&trial.store).iter().any(|key| key.ends_with(&format!("{node}/reboot")))
}

fn restarts(world: &World, app: &str) -> u64 {
    pods(world, app)
        .iter()
        .filter_map(|pod| pod["status"]["containerStatuses"][0]["restartCount"].as_u64())
        .sum()
}

#[tokio::test(start_paused = true)]
async fn clients_may_exit_while_their_database_moves() {
    let agent = format!(r#"{AGENT}, needs = "db""#);
    let front = r#"name = "front", needs = "wiki""#;
    for workloads in [[DB, WIKI, front], [LOCAL_DB, WIKI, front], [LOCAL_DB, WIKI, &agent]] {
        let mut trial = Trial::new(&shape(2, &workloads)).await;
        trial.run.measures = true;
        trial.expect(trial.begin().await, Outcome::Done);
        assert!(trial.world(|world| restarts(world, "wiki")) > 4);
        trial.status_has(&["restarted while kup was moving another workload"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_report_has_the_restart_count_of_the_kubelet() {
    let mut trial = Trial::new(&shape(1, &[DB, r#"name = "wiki", needs = "db""#])).await;
    trial.run.measures = true;
    trial.expect(trial.begin().await, Outcome::Done);
    let restarts = trial.world(|world| restarts(world, "wiki"));
    trial.status_has(&[&format!("crashed during the run: {restarts} restarts")]);
}

#[tokio::test(start_paused = true)]
async fn no_kill_turns_an_outage_into_a_regression() {
    for changes in (1..).step_by(4) {
        let trial = Trial::new(&shape(2, &[LOCAL_DB, WIKI])).await;
        if !trial.is_killed_after(changes).await {
            return assert!(changes > 8);
        }
        tokio::time::sleep(Duration::from_secs(50)).await;
        trial.expect(trial.resume().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_real_crash_loop_still_pauses_beside_a_database_that_moves() {
    let trial = Trial::new(&shape(3, &[DB, WIKI, r#"name = "java", replicas = 4"#])).await;
    crashes_on(&trial, "java", &["w1"]);
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["shop/java"]);
}

#[tokio::test(start_paused = true)]
async fn two_broken_workloads_do_not_excuse_each_other_or_blame_a_node() {
    let trial = Trial::new(&shape(1, &[DB, r#"name = "one""#, r#"name = "two""#])).await;
    for app in ["one", "two"] {
        crashes_on(&trial, app, &["w1"]);
    }
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["needs repair: shop/Deployment/"]);
    trial.status_lacks("needs repair: node");
}

#[tokio::test(start_paused = true)]
async fn a_crashing_daemon_set_holds_the_next_reboot() {
    // The slow pods keep the second drain busy until the agent has crashed.
    let slow = r#"name = "slow", replicas = 4, startup = "40s""#;
    let trial = Trial::new(&shape(2, &[AGENT, slow])).await;
    let mut has_returned = false;
    crash_loop(&trial, "agent", move |world, pod| {
        has_returned |= is_cordoned(world, "w2");
        has_returned && pod["spec"]["nodeName"] == "w1"
    });

    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["DaemonSet shop/agent keeps crashing", "node w1"]);
    trial.expect(trial.resume().await, Outcome::Paused);
    assert!(has_rebooted(&trial, "w1") && !has_rebooted(&trial, "w2"));
}

/// Lets the containers of `runner` exit, as their kubelet would report it.
fn exit(world: &mut World, code: u32) {
    let stamp =
        |ago| jiff::Timestamp::from_second((world.clock.wall().as_secs() - ago) as i64).unwrap().to_string();
    let (start, now) = (stamp(10), stamp(0));
    for pod in pods(world, "runner").iter().filter(|pod| pod["status"]["phase"] == "Running") {
        let mut status = pod["status"]["containerStatuses"][0].clone();
        status["restartCount"] = json!(status["restartCount"].as_u64().unwrap() + 1);
        status["lastState"] =
            json!({ "terminated": { "exitCode": code, "startedAt": start, "finishedAt": now } });
        let name = format!("shop/{}", pod["metadata"]["name"].as_str().unwrap());
        patch(world, "pods", &name, json!({ "status": { "containerStatuses": [status] } }));
    }
}

#[tokio::test(start_paused = true)]
async fn exits_by_design_and_resizes_are_no_crashes() {
    for (jobs, is_resized, code, outcome) in [
        (5, false, 0, Outcome::Done),
        (5, false, 1, Outcome::Paused),
        (1, false, 0, Outcome::Paused),
        (0, false, 0, Outcome::Paused),
        (0, true, 143, Outcome::Done),
    ] {
        let workloads =
            [r#"name = "runner", replicas = 3"#, r#"name = "slow", replicas = 6, startup = "1m""#];
        let trial = Trial::new(&shape(3, &workloads)).await;
        for _ in 0..jobs {
            trial.world(|world| exit(world, 0));
            tokio::time::sleep(Duration::from_secs(60)).await;
        }

        let (mut due, mut left) = (Duration::ZERO, 6);
        trial.follow(move |world| {
            if !is_cordoned(world, "w3") || world.now() < due || left == 0 {
                return;
            }
            (due, left) = (world.now() + Duration::from_secs(15), left - 1);
            for pod in pods(world, "runner").iter().filter(|_| is_resized) {
                let mut container = pod["spec"]["containers"][0].clone();
                container["resizePolicy"] =
                    json!([{ "resourceName": "memory", "restartPolicy": "RestartContainer" }]);
                container["resources"] = json!({ "limits": { "memory": format!("{}Gi", left + 1) } });
                let name = format!("shop/{}", pod["metadata"]["name"].as_str().unwrap());
                patch(world, "pods", &name, json!({ "spec": { "containers": [container] } }));
            }
            exit(world, code);
        });
        trial.expect(trial.begin().await, outcome);
    }
}
