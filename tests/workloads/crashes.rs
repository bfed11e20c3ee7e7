//! A run stops for the crashes that it causes, and for no others.

use std::collections::{HashMap, HashSet};

use serde_json::json;

use super::*;

const UPGRADE: &str = include_str!("../../playbooks/kubeadm-minor.kup");
const TARGET: Given = &[("target", "v1.34.2")];
const JAVA: &str = r#"name = "java", replicas = 4"#;
const FINDING: &str = "not-recovered@shop/Deployment/java";

/// How many seconds a container runs until it crashes.
const UPTIME: u64 = 25;

fn stamp(world: &World, ago: u64) -> String {
    jiff::Timestamp::from_second((world.clock.wall().as_secs() - ago) as i64).unwrap().to_string()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_string()
}

/// Reports what a kubelet does when a container crashes, or runs again.
pub(super) fn set_running(world: &mut World, pod: &Value, is_running: bool) {
    let now = stamp(world, 0);
    let end = json!({ "exitCode": 137, "reason": "OOMKilled", "startedAt": stamp(world, UPTIME), "finishedAt": now });
    world.store.update("pods", "shop", &text(&pod["metadata"]["name"]), |pod| {
        let container = &mut pod["status"]["containerStatuses"][0];
        container["ready"] = json!(is_running);
        if is_running {
            container["state"] = json!({ "running": { "startedAt": now } });
            container["restartCount"] = json!(container["restartCount"].as_u64().unwrap() + 1);
        } else {
            container["state"] = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
            container["lastState"] = json!({ "terminated": end });
        }
        for condition in pod["status"]["conditions"].as_array_mut().unwrap() {
            if condition["type"] == "Ready" {
                condition["status"] = json!(if is_running { "True" } else { "False" });
                condition["lastTransitionTime"] = json!(now);
            }
        }
    });
}

/// Crashes the chosen pods of a workload after each start, and restarts them with the kubelet's backoff.
pub(super) fn crash_loop(
    trial: &Trial,
    app: &'static str,
    mut is_chosen: impl FnMut(&World, &Value) -> bool + Send + 'static,
) {
    let mut due: HashMap<String, u64> = HashMap::new();
    trial.follow(move |world| {
        let now = world.now().as_secs();
        for pod in pods(world, app) {
            let container = &pod["status"]["containerStatuses"][0];
            let is_down = container["state"]["waiting"]["reason"] == "CrashLoopBackOff";
            if !is_down && (container["ready"] != true || !is_chosen(world, &pod)) {
                continue;
            }

            let due = due.entry(text(&pod["metadata"]["uid"])).or_insert(now + UPTIME);
            if now >= *due {
                let backoff = [1, 10, 20, 40, 80, 160, 300][restarts(&pod).min(6)];
                *due = now + if is_down { UPTIME } else { backoff };
                set_running(world, &pod, is_down);
            }
        }
    });
}

fn restarts(pod: &Value) -> usize {
    pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap_or(0) as usize
}

/// Crashes each pod that starts on one of these nodes from now on.
pub(super) fn crashes_on(trial: &Trial, app: &'static str, nodes: &'static [&'static str]) {
    crashes_at_most(trial, app, nodes, usize::MAX);
}

fn crashes_at_most(trial: &Trial, app: &'static str, nodes: &'static [&'static str], times: usize) {
    let old: HashSet<String> =
        trial.world(|world| pods(world, app)).iter().map(|pod| text(&pod["metadata"]["uid"])).collect();
    crash_loop(trial, app, move |_, pod| {
        let is_there = nodes.iter().any(|node| pod["spec"]["nodeName"] == *node);
        is_there && restarts(pod) < times && !old.contains(&text(&pod["metadata"]["uid"]))
    });
}

async fn paused_at_crashes() -> Trial {
    let mut trial = Trial::new(&shape(3, &[JAVA])).await;
    trial.run.measures = true;
    crashes_on(&trial, "java", &["w1"]);
    trial.expect(trial.begin().await, Outcome::Paused);
    trial
}

#[tokio::test(start_paused = true)]
async fn repeated_crashes_on_a_changed_node_pause_the_run_until_a_user_accepts_them() {
    let trial = paused_at_crashes().await;
    trial.status_has(&[
        "Deployment shop/java keeps crashing",
        "restarts on changed nodes (w1",
        "0 restarts on unchanged nodes",
        "exited with code 137 (OOMKilled) after 25s",
        FINDING,
    ]);
    trial.expect(trial.resume().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);

    trial.expect(trial.accept(FINDING).await, Outcome::Done);
    trial.status_has(&["rashed during the run"]);
}

#[tokio::test(start_paused = true)]
async fn a_resume_continues_once_the_crashes_have_stopped() {
    let trial = Trial::new(&shape(3, &[JAVA])).await;
    crashes_at_most(&trial, "java", &["w1"], 2);
    trial.expect(trial.begin().await, Outcome::Paused);
    tokio::time::sleep(Duration::from_secs(UPTIME)).await;
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn one_crash_holds_the_run_only_for_a_while() {
    let trial = Trial::new(&shape(3, &[JAVA])).await;
    crashes_at_most(&trial, "java", &["w1"], 1);
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("crashed on w1, and must stay up for 1m"));
}

#[tokio::test(start_paused = true)]
async fn no_kill_turns_the_crashes_into_old_trouble() {
    for changes in (1..).step_by(5) {
        let trial = Trial::new(&shape(3, &[JAVA])).await;
        crashes_on(&trial, "java", &["w1"]);
        if !trial.is_killed_after(changes).await {
            return assert!(changes > 10);
        }
        tokio::time::sleep(Duration::from_secs(110)).await;
        trial.expect(trial.resume().await, Outcome::Paused);
        assert!(!trial.drained().contains(&"w3".to_string()), "killed after {changes} changes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_run_does_not_excuse_them_either() {
    let first = paused_at_crashes().await;
    let checked = dsl::check(first.kup.path("p.kup").to_str().unwrap(), &Repository(""), stdlib::PRELUDE);
    let job = Job { playbook: "node-reboot", given: &[], shape: "" };
    let run = first.run.only(&["w3"], &job, &checked.program.unwrap()).await;

    let second = Trial { run, ..first };
    second.expect(second.begin().await, Outcome::Paused);
    assert_eq!(second.drained(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_does_not_wait_for_a_pod_that_was_already_crashing() {
    for workers in [0, 2] {
        let untaint = |world: &mut World| patch(world, "nodes", "cp1", json!({ "spec": { "taints": null } }));
        let mut trial =
            Trial::of(UPGRADE, &shape(workers, &[r#"name = "leaky", replicas = 1"#]), TARGET, untaint).await;
        trial.run.measures = true;
        crash_loop(&trial, "leaky", |_, _| true);
        tokio::time::sleep(Duration::from_secs(63)).await;

        trial.expect(trial.begin().await, Outcome::Done);
        let journal = trial.journal();
        assert_eq!(
            journal
                .lines()
                .find(|line| line.contains("step_waiting") && line.contains("Deployment shop/leaky")),
            None
        );
        trial.status_has(&["already crashing before the run"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_crash_loop_causes_warnings_only_for_its_other_events() {
    let trial = Trial::of(UPGRADE, &shape(1, &[r#"name = "leaky", replicas = 1"#]), TARGET, |_| ()).await;
    crash_loop(&trial, "leaky", |_, _| true);
    tokio::time::sleep(Duration::from_secs(63)).await;
    let first = trial.world(|world| pods(world, "leaky"))[0]["metadata"]["name"].clone();
    trial.follow(move |world| {
        for pod in pods(world, "leaky") {
            let name = &pod["metadata"]["name"];
            if *name == first || pod["status"]["containerStatuses"][0]["ready"] != true {
                continue;
            }

            set_running(world, &pod, false);
            for reason in ["BackOff", "FailedMount"] {
                let event = json!({
                    "apiVersion": "v1", "kind": "Event", "type": "Warning", "reason": reason, "firstTimestamp": stamp(world, 0),
                    "metadata": { "namespace": "shop", "name": reason },
                    "involvedObject": { "kind": "Pod", "namespace": "shop", "name": name },
                });
                world.store.create(event);
            }
        }
    });

    trial.expect(trial.begin().await, Outcome::Done);
    let journal = trial.journal();
    assert_eq!(
        ["new BackOff event", "new FailedMount event"].map(|text| journal.contains(text)),
        [false, true]
    );
}

#[tokio::test(start_paused = true)]
async fn an_operator_may_restart_in_the_api_outage_but_not_keep_crashing_after_it() {
    for is_broken in [false, true] {
        let mut trial =
            Trial::of(UPGRADE, &shape(2, &[r#"name = "operator", replicas = 1"#]), TARGET, |_| ()).await;
        trial.run.measures = true;
        let first = trial.world(|world| pods(world, "operator"))[0]["metadata"]["uid"].clone();
        let mut was_down = false;
        crash_loop(&trial, "operator", move |world, pod| {
            was_down |= !world.api_up();
            was_down && (is_broken || (pod["metadata"]["uid"] == first && restarts(pod) == 0))
        });

        trial.expect(trial.begin().await, if is_broken { Outcome::Paused } else { Outcome::Done });
        trial.status_has(&[if is_broken {
            "shop/operator keeps crashing"
        } else {
            "restarted while the API was down"
        }]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_right_after_the_start_holds_the_last_good_pod() {
    let trial = Trial::new(&shape(2, &[r#"name = "java", replicas = 2"#])).await;
    crashes_on(&trial, "java", &["w1"]);
    let moved = |world: &World| {
        let is_ready_on_w1 = |pod: &Arc<Value>| {
            pod["spec"]["nodeName"] == "w1" && pod["status"]["containerStatuses"][0]["ready"] == true
        };
        pods(world, "java").into_iter().find(is_ready_on_w1)
    };
    trial.when(
        move |world| is_cordoned(world, "w2") && moved(world).is_some(),
        move |world| {
            let pod = moved(world).unwrap();
            set_running(world, &pod, false);
        },
    );
    let lowest = trial.lowest("java");

    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!((trial.drained(), lowest()), (vec!["w1".to_string()], 1));
}

#[tokio::test(start_paused = true)]
async fn a_rollout_that_works_on_unchanged_nodes_does_not_excuse_crashes() {
    let trial = Trial::new(&shape(3, &[JAVA])).await;
    crashes_on(&trial, "java", &["w1"]);
    trial.at_cordon("w1", |world| {
        let template = json!({ "metadata": { "annotations": { "restartedAt": "now" } } });
        patch(world, "deployments", "shop/java", json!({ "spec": { "template": template } }));
    });
    trial.expect(trial.begin().await, Outcome::Paused);
    trial.status_has(&["shop/java keeps crashing"]);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_has_never_worked_holds_nothing_after_its_move() {
    let workloads =
        [r#"name = "abandoned", replicas = 3"#, r#"name = "db", kind = "StatefulSet", startup = "1m""#];
    let trial = Trial::new(&shape(2, &workloads)).await;
    let mut broken = trial.world(|world| pods(world, "abandoned"))[0]["metadata"]["uid"].clone();
    let (mut known, mut due) = (HashSet::new(), Duration::ZERO);
    // One pod and its successors are Ready for a moment at their first start, and then never again.
    trial.follow(move |world| {
        let all = pods(world, "abandoned");
        if all.iter().all(|pod| pod["metadata"]["uid"] != broken) {
            let Some(new) = all.iter().find(|pod| !known.contains(&text(&pod["metadata"]["uid"]))) else {
                return;
            };
            broken = new["metadata"]["uid"].clone();
        }
        known.extend(all.iter().map(|pod| text(&pod["metadata"]["uid"])));
        let pod = all.iter().find(|pod| pod["metadata"]["uid"] == broken).unwrap();
        if pod["status"]["phase"] == "Running" && world.now() >= due {
            due = world.now() + Duration::from_secs(2);
            set_running(world, pod, true);
            set_running(world, pod, false);
        }
    });
    tokio::time::sleep(Duration::from_secs(30)).await;

    trial.expect(trial.begin().await, Outcome::Done);
    assert!(!trial.journal().contains("abandoned crashed on"));
}
