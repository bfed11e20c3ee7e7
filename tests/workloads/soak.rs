//! The soak after a canary tests real pods, and ends at the first regression.

use engine::soak::SoakPhase;
use serde_json::json;
use sim::world::{ActiveFault, FaultKind};

use super::crashes::crashes_on;
use super::*;
use crate::support::tier;

/// A user's playbook, which does not mention `canary_pods`.
const SOAK: &str = r#"
playbook "Reboot the workers"

param canaries: number = 1
param time: duration = 20m
param question: string?

stage workers {
  each node in workers canary=canaries soak=time {
    approve question
    reboot drained always=true
  }
}
"#;

const MOVES: Given = &[("canary_pods", "true")];
const WEB: &str = r#"name = "web", replicas = 2"#;
const CLI: &str = "std/node-reboot --sim c.toml --set which=w1,w2 --set always=true";

async fn soak(given: Given) -> Trial {
    Trial::of(SOAK, &shape(2, &[WEB]), given, |_| ()).await
}

fn tainted(world: &World) -> usize {
    world
        .store
        .list("nodes")
        .filter(|node| node["spec"]["taints"].to_string().contains("kup.dev/old"))
        .count()
}

/// Returns the messages of all reports with a phase.
fn said(trial: &Trial, phase: SoakPhase) -> String {
    let reports = trial.run.events(&trial.store).into_iter().filter_map(|event| match event {
        Event::CanarySoak(report) if report.phase == phase => Some(report.message),
        _ => None,
    });
    Vec::from_iter(reports).join("\n")
}

#[track_caller]
fn has_said(trial: &Trial, phase: SoakPhase, text: &str) {
    let all = said(trial, phase);
    assert!(all.contains(text), "{all}\n{}", said(trial, SoakPhase::Moving));
}

/// Returns a function for the number of pods that `web` has got before w2 was cordoned.
fn new_pods(trial: &Trial) -> impl Fn() -> usize + use<> {
    let mut uids = std::collections::HashSet::new();
    let mut is_over = false;
    let seen = trial.follow(move |world| {
        is_over |= is_cordoned(world, "w2");
        uids.extend(
            pods(world, "web").iter().filter(|_| !is_over).map(|pod| pod["metadata"]["uid"].to_string()),
        );
        uids.len()
    });
    move || lock(&seen).last().unwrap() - 2
}

#[tokio::test(start_paused = true)]
async fn a_crash_on_the_canary_ends_the_soak_before_the_last_good_pod_moves() {
    let mount = |world: &mut World| {
        let volumes = json!([{ "name": "run", "hostPath": { "path": "/run" } }]);
        patch(
            world,
            "deployments",
            "shop/web",
            json!({ "spec": { "template": { "spec": { "volumes": volumes } } } }),
        );
    };
    let trial = Trial::of(SOAK, &shape(2, &[WEB]), MOVES, mount).await;
    crashes_on(&trial, "web", &["w1"]);
    let lowest = trial.lowest("web");
    let began = tokio::time::Instant::now();

    trial.expect(trial.begin().await, Outcome::Paused);
    assert!(began.elapsed() < Duration::from_secs(600));
    trial.status_has(&["failed during the soak", "--accept not-recovered@shop/Deployment/web"]);

    trial.expect(trial.resume().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
    assert_eq!((lowest(), trial.world(|world| tainted(world))), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn only_the_setting_evicts_an_extra_pod() {
    for (given, pods, text) in
        [(MOVES, 2, "shop/web; soaking for 20m"), (&[][..], 1, "w1 runs only DaemonSet")]
    {
        let trial = soak(given).await;
        let new_pods = new_pods(&trial);
        trial.expect(trial.begin().await, Outcome::Done);
        assert_eq!((new_pods(), trial.world(|world| tainted(world))), (pods, 0));
        has_said(&trial, SoakPhase::Started, text);
        has_said(&trial, SoakPhase::Passed, "w1 passed the node test again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_without_a_soak_does_nothing_after_its_canary() {
    let trial = soak(&[("time", "0s")]).await;
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(!trial.journal().contains("canary_soak"));
}

#[tokio::test(start_paused = true)]
async fn pods_move_once_for_all_canaries_and_before_the_question() {
    let given = &[("canary_pods", "true"), ("canaries", "2"), ("time", "0s"), ("question", "Healthy?")];
    let trial = Trial::of(SOAK, &shape(3, &[WEB]), given, |_| ()).await;
    trial.expect(trial.begin().await, Outcome::Done);
    assert_eq!(said(&trial, SoakPhase::Moving).lines().count(), 1);
    has_said(&trial, SoakPhase::Started, "w1, w2 run pods of");
    assert!(trial.journal().rfind("canary_soak") < trial.journal().find("approval_asked"));
}

#[tokio::test(start_paused = true)]
async fn stateful_and_single_pods_stay() {
    let db = r#"name = "db", kind = "StatefulSet", replicas = 2"#;
    let trial =
        Trial::of(SOAK, &shape(2, &[WEB, db, r#"name = "files", replicas = 2"#]), MOVES, |_| ()).await;
    trial.when(
        |world| world.nodes["w1"].boots > 1,
        |world| {
            patch(world, "deployments", "shop/web", json!({ "spec": { "replicas": 1 } }));
            let spec = json!({ "volumes": [{ "name": "data", "nfs": { "server": "nas", "path": "/" } }], "nodeSelector": { "kubernetes.io/hostname": "w2" } });
            patch(world, "deployments", "shop/files", json!({ "spec": { "template": { "spec": spec } } }));
        },
    );
    trial.begin().await;
    has_said(&trial, SoakPhase::Moving, "not moved (not a Deployment): StatefulSet shop/db");
    has_said(&trial, SoakPhase::Moving, "not moved (single replica): Deployment shop/web");
    has_said(&trial, SoakPhase::Moving, "not moved (persistent storage): Deployment shop/files");
}

#[tokio::test(start_paused = true)]
async fn a_pdb_keeps_its_pod_and_the_soak_goes_on() {
    let cluster =
        shape(2, &[WEB]) + "budget = [{ namespace = \"shop\", name = \"web\", max_unavailable = 1 }]\n";
    let trial = Trial::of(SOAK, &cluster, MOVES, |_| ()).await;
    let allow = |pods: u32| {
        move |world: &mut World| {
            patch(world, "poddisruptionbudgets", "shop/web", json!({ "spec": { "maxUnavailable": pods } }))
        }
    };
    trial.when(|world| world.nodes["w1"].boots > 1, allow(0));
    trial.when(|world| world.now().as_secs() > 900, allow(1));
    let new_pods = new_pods(&trial);

    trial.expect(trial.begin().await, Outcome::Done);
    has_said(&trial, SoakPhase::Started, "not moved (PDB shop/web");
    assert_eq!(new_pods(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_lands_elsewhere_is_reported_and_not_evicted_again() {
    let trial = soak(MOVES).await;
    let taint = |taints: Value| {
        move |world: &mut World| patch(world, "nodes", "w1", json!({ "spec": { "taints": taints } }))
    };
    trial.when(|world| tainted(world) > 0, taint(json!([{ "key": "full", "effect": "NoSchedule" }])));
    trial.when(|world| world.now().as_secs() > 900, taint(Value::Null));
    let new_pods = new_pods(&trial);

    trial.expect(trial.begin().await, Outcome::Done);
    has_said(&trial, SoakPhase::Started, "scheduled on w2 instead");
    assert_eq!(new_pods(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_moved_pod_that_never_starts_ends_the_soak_even_without_checkpoints() {
    let trial = soak(&[("canary_pods", "true"), ("time", "5h"), ("turn_off", "checkpoints")]).await;
    trial.when(|world| tainted(world) > 0, |world| break_w1(world, FaultKind::BrokenRuntime));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert!(trial.world(|world| world.now().as_secs() < 3600));
    assert_eq!(trial.drained(), ["w1"]);
    trial.status_has(&["--accept not-recovered@"]);
}

fn break_w1(world: &mut World, kind: FaultKind) {
    let since = Some(world.now());
    world.nodes["w1"].faults.push(ActiveFault { kind, occurrences: 1, since });
    world.faults.push(sim::world::Fault { kind, node: "w1".to_string() });
}

/// Returns a run whose canary has failed the node test at the end of its soak.
async fn failed_last_test() -> Trial {
    let trial = Trial::of(SOAK, &shape(3, &[WEB]), &[], |_| ()).await;
    trial.when(|world| world.now().as_secs() > 900, |world| break_w1(world, FaultKind::OpenFiles));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1"]);
    trial
}

#[tokio::test(start_paused = true)]
async fn the_node_test_is_repeated_with_its_baseline() {
    let trial = failed_last_test().await;
    trial.expect(trial.resume().await, Outcome::Paused);
    trial.status_has(&["w1 failed its node test", "--accept node-test@open-files"]);
    trial.expect(trial.accept("node-test@open-files").await, Outcome::Done);
    trial.status_lacks("failed during the soak");
}

#[tokio::test(start_paused = true)]
async fn the_next_node_replaces_an_excluded_canary() {
    let trial = failed_last_test().await;
    trial.record(Event::NodeExcluded { node: "w1".into(), by: "ann".into(), why: String::new() });
    trial.expect(trial.resume().await, Outcome::Done);
    has_said(&trial, SoakPhase::Passed, "w2 passed the node test again");
}

/// Kills kup a number of half seconds after its first taint.
async fn kill_while_moving(trial: &Trial, delay: u32) {
    let killer = async {
        while trial.world(|world| tainted(world)) == 0 {
            tokio::time::sleep(MOMENT).await;
        }
        tokio::time::sleep(2 * MOMENT * delay).await;
    };
    tokio::select! {
        outcome = trial.begin() => panic!("{outcome:?}"),
        () = killer => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_killed_run_evicts_each_pod_once_and_leaves_no_taint() {
    for delay in 0..6 {
        let trial = soak(&[("canary_pods", "true"), ("time", "1m")]).await;
        let new_pods = new_pods(&trial);
        kill_while_moving(&trial, delay).await;
        trial.expect(trial.resume().await, Outcome::Done);
        assert_eq!((new_pods(), trial.world(|world| tainted(world))), (2, 0), "{delay}");
        has_said(&trial, SoakPhase::Started, "moved to w1");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rollback_removes_the_taints_and_an_abort_names_them() {
    for delay in tier::sample([0, 2], 1) {
        let trial = soak(MOVES).await;
        kill_while_moving(&trial, delay).await;
        trial.kup.run("abort --why later --yes").exits(0).says("kup.dev/old").says("std/release");
        trial.expect(trial.roll_back().await, Outcome::Compensated);
        assert_eq!(trial.world(|world| tainted(world)), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn the_taints_of_move_once_outlast_the_move() {
    let upgrade = include_str!("../../playbooks/kubeadm-minor.kup");
    let given = &[("target", "v1.34.2"), ("move_once", "true"), ("canary_pods", "true"), ("soak", "1m")];
    let trial = Trial::of(upgrade, &shape(3, &[r#"name = "web", replicas = 3"#]), given, |_| ()).await;
    let seen = trial.follow(|world| (is_cordoned(world, "w2"), tainted(world)));
    trial.expect(trial.begin().await, Outcome::Done);
    has_said(&trial, SoakPhase::Started, "moved to w1");
    assert!(lock(&seen).contains(&(true, 1)));
}

#[test]
fn the_plan_offers_the_setting_and_the_log_says_what_runs_on_the_canary() {
    let kup = Kup::new().with("c.toml", shape(2, &[WEB]));
    assert!(!kup.run(&format!("plan {CLI}")).exits(0).stdout.contains("nearly empty"));
    kup.run(&format!("plan {CLI} --set soak=3m"))
        .exits(0)
        .prints("nearly empty")
        .prints("--set canary_pods=true");
    kup.run(&format!("run {CLI} --set soak=3m --set canary_pods=true --yes"))
        .exits(0)
        .prints("soak moved to w1: ")
        .prints("w1 runs pods of");
}

#[test]
fn the_setting_can_be_added_at_the_canary_question() {
    let kup = Kup::new().with("c.toml", shape(2, &[WEB])).with("p.kup", SOAK);
    kup.run("run p.kup --sim c.toml --set time=0s --set question=Healthy? --yes")
        .exits(3)
        .prints("w1 runs only");
    kup.run("resume --set canary_pods=true --yes").exits(3).prints("moved to w1: ");
}
