//! One table of situations, for each of the five places that judge a workload.

use serde_json::json;
use sim::world::PullFailure;

use super::crashes::{crash_loop, set_running};
use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Judge {
    WaitApplications,
    WaitPods,
    WaitWorkloads,
    CheckWorkloads,
    Checkpoint,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Situation {
    Healthy,
    LostPod,
    CrashLoop,
    DeadNode,
    ExcludedNode,
    Accepted,
    Exempt,
    ScaledDown,
    BrokenRollout,
    AlreadyFlapping,
}

use Situation::*;

fn passes(situation: Situation, judge: Judge) -> bool {
    match situation {
        Healthy | ExcludedNode | Accepted | Exempt | ScaledDown | BrokenRollout | AlreadyFlapping => true,
        LostPod | CrashLoop => false,
        DeadNode => judge == Judge::Checkpoint,
    }
}

/// Reboots w1. Only one judge looks at the workload after the situation has arisen.
fn playbook(judge: Judge) -> String {
    let (in_lane, at_end) = match judge {
        Judge::WaitApplications | Judge::Checkpoint => ("", ""),
        Judge::WaitPods => {
            ("read command \"sleep 180\" { timeout 5m }\n wait pods moved.owners { timeout 2m }", "")
        }
        Judge::WaitWorkloads => ("", "wait workloads"),
        Judge::CheckWorkloads => ("", "check workloads before=saved.path"),
    };
    format!(
        "use std/validate, std/etcd\nplaybook \"Reboot w1\"\nparam which: nodes = workers\n\
         stage all {{\n let saved = save workloads into=snapshots\n record workloads\n\
         each node in which {{\n let moved = record pods\n drain\n reboot always=true\n run command \"sleep 120\"\n\
         wait healthy\n uncordon\n {in_lane}\n }}\n\
         each node in workers where name == \"w3\" {{ run command \"sleep 180\" }}\n {at_end}\n}}\n"
    )
}

fn arise(world: &mut World, situation: Situation, victim: &Value) {
    match situation {
        Healthy => {}
        LostPod | Accepted | Exempt | AlreadyFlapping => set_running(world, victim, false),
        // Its replacement starts on the empty w1.
        CrashLoop => drop(world.store.remove("pods", "shop", victim["metadata"]["name"].as_str().unwrap())),
        DeadNode | ExcludedNode => sim::node::power_off(world, "w2"),
        ScaledDown => patch(world, "deployments", "shop/web", json!({ "spec": { "replicas": 2 } })),
        BrokenRollout => {
            world.withheld_images.insert("registry.example/web:broken".into(), PullFailure::Deleted);
            let pod = json!({ "containers": [{ "name": "web", "image": "registry.example/web:broken" }] });
            patch(world, "deployments", "shop/web", json!({ "spec": { "template": { "spec": pod } } }));
        }
    }
}

async fn try_situation(situation: Situation, judge: Judge) -> (Trial, Outcome) {
    // A StatefulSet does not replace the pods of a dead node.
    let kind = if matches!(situation, DeadNode | ExcludedNode) { "StatefulSet" } else { "Deployment" };
    let web = format!("name = \"web\", kind = \"{kind}\", replicas = 4, startup = \"2s\"");
    const GIVEN: Given = &[("which", "w1"), ("recovery_timeout", "2m"), ("turn_off", "checkpoints")];
    let given = if judge == Judge::Checkpoint { &GIVEN[..2] } else { GIVEN };
    let trial = Trial::of(&playbook(judge), &shape(3, &[&web]), given, |_| ()).await;

    let victim = trial
        .world(|world| pods(world, "web"))
        .into_iter()
        .find(|pod| pod["spec"]["nodeName"] == "w2")
        .unwrap();
    if situation == Exempt {
        let exempt = json!({ "metadata": { "annotations": { "kup.dev/health": "ignore" } } });
        trial.world(|world| patch(world, "deployments", "shop/web", exempt));
    }
    if situation == AlreadyFlapping {
        for is_running in [false, true, false, true] {
            trial.world(|world| set_running(world, &victim, is_running));
            tokio::time::sleep(Duration::from_secs(10)).await;
        }
    }

    // `wait applications` follows the uncordon at once, and the other judges three minutes later.
    let mut due = None;
    let mut was_cordoned = false;
    let has_arisen = trial.follow(move |world| {
        let is_out = is_cordoned(world, "w1");
        was_cordoned |= is_out;
        if was_cordoned && is_out == (judge == Judge::WaitApplications) {
            due.get_or_insert(world.now() + Duration::from_secs(if is_out { 90 } else { 40 }));
        }
        if due.is_some_and(|due| world.now() >= due) {
            due = Some(Duration::MAX);
            arise(world, situation, &victim);
        }
        due == Some(Duration::MAX)
    });
    if situation == CrashLoop {
        let has_arisen = has_arisen.clone();
        crash_loop(&trial, "web", move |_, pod| {
            lock(&has_arisen).contains(&true) && pod["spec"]["nodeName"] == "w1"
        });
    }

    let mut outcome = trial.begin().await;
    assert!(lock(&has_arisen).contains(&true), "{situation:?}: {}", trial.kup.run("status").stdout);
    if outcome == Outcome::Paused && situation == Accepted {
        outcome = trial.accept("not-recovered@shop/Deployment/web").await;
    }
    if outcome == Outcome::Paused && situation == ExcludedNode {
        trial.record(Event::NodeExcluded { node: "w2".into(), by: "ann".into(), why: String::new() });
        outcome = trial.resume().await;
    }
    (trial, outcome)
}

#[test]
fn all_five_judges_agree() {
    let judges = [
        Judge::WaitApplications,
        Judge::WaitPods,
        Judge::WaitWorkloads,
        Judge::CheckWorkloads,
        Judge::Checkpoint,
    ];
    let situations = [
        Healthy,
        LostPod,
        CrashLoop,
        DeadNode,
        ExcludedNode,
        Accepted,
        Exempt,
        ScaledDown,
        BrokenRollout,
        AlreadyFlapping,
    ];

    let mut wrong = Vec::new();
    for (situation, judge) in situations.into_iter().flat_map(|one| judges.map(|judge| (one, judge))) {
        // No pod runs on w1 before this wait. `crashes` tests it with a second node.
        if (situation, judge) == (CrashLoop, Judge::WaitApplications) {
            continue;
        }
        sim::runtime().block_on(async {
            let (trial, outcome) = try_situation(situation, judge).await;
            if (outcome == Outcome::Done) != passes(situation, judge) {
                wrong.push(format!("{situation:?}, {judge:?}: {}", trial.kup.run("status").stdout));
            }
        });
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn a_broken_rollout_does_not_block_the_drains_unless_the_run_may_have_started_it() {
    let own =
        REBOOT.replace("stage workers", "stage deploy { run command \"true\" on=local }\nstage workers");
    for (playbook, expected) in [(REBOOT, Outcome::Done), (own.as_str(), Outcome::Paused)] {
        let trial = Trial::of(playbook, &shape(3, &[r#"name = "web", replicas = 4"#]), &[], |_| ()).await;
        trial.at_cordon("w1", |world| arise(world, BrokenRollout, &Value::Null));
        trial.expect(trial.begin().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_the_kubelet_evicts_from_an_untouched_node_is_no_regression() {
    let playbook = REBOOT.replace("in workers", "in workers where name == \"w1\"");
    for (is_evicted, expected) in [(true, Outcome::Done), (false, Outcome::Paused)] {
        let pin = json!({ "spec": { "template": { "spec": { "nodeSelector": { "kubernetes.io/hostname": "w2" } } } } });
        let cluster = shape(2, &[r#"name = "web", replicas = 2"#]);
        let trial =
            Trial::of(&playbook, &cluster, &[], |world| patch(world, "deployments", "shop/web", pin)).await;
        trial.at_cordon("w1", move |world| {
            patch(
                world,
                "nodes",
                "w2",
                json!({ "spec": { "taints": [{ "key": "full", "effect": "NoSchedule" }] } }),
            );
            let name = pods(world, "web")[0]["metadata"]["name"].as_str().unwrap().to_string();
            if is_evicted {
                let target =
                    json!({ "type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet" });
                patch(
                    world,
                    "pods",
                    &format!("shop/{name}"),
                    json!({ "status": { "phase": "Failed", "conditions": [target] } }),
                );
            }
            world.store.remove("pods", "shop", &name);
        });
        trial.expect(trial.begin().await, expected);
    }
}
