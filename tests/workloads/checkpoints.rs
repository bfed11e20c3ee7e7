//! A function that the whole cluster loses with its first new API server pauses the run before the next node.

use serde_json::json;

use super::*;
use crate::recovery::leftovers::commands::same_cluster;
use crate::support::tier;

const UPGRADE: &str = include_str!("../../playbooks/kubeadm-minor.kup");
const TARGET: Given = &[("target", "v1.34.2")];
const WEB: &str = r#"name = "web", replicas = 2"#;
const API: &str = "v1beta1.custom.metrics.k8s.io";

/// Each fault, with the cause that its pause must give.
const REGRESSIONS: [(&str, &str); 5] = [
    ("F77@w1", "v1beta1.custom.metrics.k8s.io is unavailable (FailedDiscoveryCheck)"),
    ("F78@w1", "Deployment default/operator-w1"),
    ("F79@w1", "pods cannot reach the `kubernetes` Service"),
    ("F80@w1", "scheduler"),
    ("F81@w1", "violates PodSecurity"),
];

/// A user's playbook, which knows nothing of checkpoints.
const CUSTOM: &str = r#"
use std/kubeadm, std/etcd
playbook "Upgrade our servers"
param target: version
stage backup { etcd snapshot into=snapshots }
stage servers {
  each node in control_plane {
    package repository minor=target
    install kubeadm version=target
    if node == first(control_plane) {
      kubeadm upgrade apply to=target
    } else {
      kubeadm upgrade node
    }
    wait healthy control_plane
  }
}
"#;

fn with_servers(servers: usize) -> String {
    shape(2, &[WEB]).replace("control_plane = 1", &format!("control_plane = {servers}"))
}

async fn upgrade(servers: usize, faults: &str) -> Trial {
    Trial::of(UPGRADE, &with_servers(servers), TARGET, |_| ()).await.with_faults(faults).await
}

fn new_servers(world: &World) -> usize {
    world.static_pods.values().filter(|pod| pod.image.ends_with("kube-apiserver:v1.34.2")).count()
}

/// Changes the cluster once, as soon as it has a new API server.
fn at_new_server(trial: &Trial, change: impl FnOnce(&mut World) + Send + 'static) {
    trial.when(|world| new_servers(world) > 0, change);
}

#[track_caller]
fn stopped_at_first_server(trial: &Trial, outcome: Outcome, cause: &str) {
    trial.expect(outcome, Outcome::Paused);
    assert_eq!(trial.world(|world| new_servers(world)), 1, "{cause}");
    assert!(trial.drained().iter().all(|node| node == "cp1"), "{cause}: {:?}", trial.drained());
    trial.status_has(&[cause]);
}

#[tokio::test(start_paused = true)]
async fn a_regression_stops_the_run_before_the_first_worker_until_its_repair() {
    for (fault, cause) in tier::sample(REGRESSIONS, 3) {
        let trial = upgrade(1, fault).await;
        stopped_at_first_server(&trial, trial.begin().await, cause);
        // The downgrade needs a scheduler.
        if fault != "F80@w1" {
            trial.status_has(&["to downgrade: kup run std/rollback-control-plane"]);
        }
        trial.status_lacks("--node cp1");

        trial.run.cluster.repair("w1");
        trial.expect(trial.resume().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_regression_stops_the_run_before_the_second_server() {
    for (fault, cause) in tier::sample(&REGRESSIONS[..4], 2) {
        let trial = upgrade(3, fault).await;
        stopped_at_first_server(&trial, trial.begin().await, cause);
    }
}

/// Until the last server is new, the load balancer can send the dry run to an old one.
#[tokio::test(start_paused = true)]
async fn a_refusal_that_only_new_servers_give_stops_the_run_before_the_first_worker() {
    let trial = upgrade(3, "F81@w1").await;
    trial.expect(trial.begin().await, Outcome::Paused);
    assert!(trial.drained().iter().all(|node| node.starts_with("cp")));
    trial.status_has(&["violates PodSecurity"]);
}

#[tokio::test(start_paused = true)]
async fn the_pause_names_the_step_and_lasts_until_a_user_accepts_it() {
    for (fault, finding) in [
        ("F77@w1", "cluster-regression@v1beta1.custom.metrics.k8s.io"),
        ("F78@w1", "not-recovered@default/Deployment/operator-w1"),
    ] {
        let trial = upgrade(1, fault).await;
        stopped_at_first_server(&trial, trial.begin().await, "the cluster regressed during this run, after");
        stopped_at_first_server(&trial, trial.resume().await, finding);
        trial.status_has(&["`kubeadm upgrade apply", "on cp1"]);
        trial.expect(trial.accept(finding).await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_custom_playbook_has_checkpoints() {
    let trial = Trial::of(CUSTOM, &with_servers(3), TARGET, |_| ()).await.with_faults("F78@w1").await;
    stopped_at_first_server(&trial, trial.begin().await, "default/operator-w1");
}

#[tokio::test(start_paused = true)]
async fn turn_off_disables_them() {
    let given = &[("target", "v1.34.2"), ("turn_off", "checkpoints")];
    let trial = Trial::of(CUSTOM, &with_servers(3), given, |_| ()).await.with_faults("F78@w1").await;
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(!trial.journal().contains("cluster_checked"));
}

#[tokio::test(start_paused = true)]
async fn a_killed_run_keeps_its_baseline() {
    for changes in tier::sample((1..100).step_by(7), 3) {
        let trial = upgrade(1, "F77@w1").await;
        if trial.is_killed_after(changes).await {
            stopped_at_first_server(&trial, trial.resume().await, API);
        } else {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_single_node_finds_a_regression_after_its_pods_have_returned() {
    let untaint = |world: &mut World| patch(world, "nodes", "cp1", json!({ "spec": { "taints": null } }));
    let trial = Trial::of(UPGRADE, &shape(0, &[WEB]), TARGET, untaint).await.with_faults("F77@cp1").await;
    stopped_at_first_server(&trial, trial.begin().await, "FailedDiscoveryCheck");
    assert_eq!(trial.world(|world| ready(world, "web")), 2);

    trial.run.cluster.repair("cp1");
    trial.expect(trial.resume().await, Outcome::Done);
}

#[test]
fn the_proposed_downgrade_ends_the_regression() {
    for fault in tier::sample(["F77@w1", "F78@w1", "F81@w1"], 1) {
        follow_downgrade("1+2", fault);
    }
}

#[test]
fn a_node_test_does_not_block_the_downgrade_that_repairs_services() {
    for nodes in tier::sample(["1+2", "1+0", "3+2"], 2) {
        follow_downgrade(nodes, "F79@cp1");
    }
}

fn follow_downgrade(nodes: &str, fault: &str) {
    let kup = Kup::new();
    let paused = kup.run(&format!("upgrade v1.34.2 --sim {nodes}@v1.33.4 --fault {fault} --yes")).exits(3);
    assert!(!paused.stderr.contains("--node cp1"), "{}", paused.stderr);
    let downgrade =
        paused.stderr.lines().find_map(|line| line.strip_prefix("to downgrade: kup ")).expect(&paused.stderr);
    let asked = kup.enter(&format!("{downgrade} --yes")).exits(3);
    let approve = asked.stderr.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
    kup.run(approve).exits(0);
    kup.run(&format!("run std/validate {} --yes", same_cluster(&kup))).exits(0);
}

#[test]
fn a_new_run_after_an_abort_drains_no_worker_either() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 1+2@v1.33.4 --fault F77@w1 --yes").exits(3);
    kup.run("abort --why later --yes").exits(0);
    let again = kup.run(&format!("upgrade v1.34.2 {} --yes", same_cluster(&kup))).exits(3);
    assert!(!again.stdout.contains("changes drain"), "{}", again.stdout);
    again.says("regressed during an earlier run").says(API);
}

#[test]
fn with_a_rollback_window_the_run_pauses_before_the_soak_and_can_roll_back() {
    // The emulating server still admits the pod of F81.
    for (fault, cause) in tier::sample(&REGRESSIONS[..4], 1) {
        let kup = Kup::new();
        let paused =
            kup.run(&format!("upgrade v1.34.2 --sim 1+2@v1.33.4 --rollback-window 7d --fault {fault} --yes"));
        let paused = paused.exits(3).says("the cluster regressed").says(cause).says("kup rollback");
        assert!(!paused.stderr.contains("Paused after 7d"), "{}", paused.stderr);
        kup.run("rollback --yes").exits(0).says("rolled back");
    }
}

#[tokio::test(start_paused = true)]
async fn a_regression_during_the_soak_keeps_the_rollback_window_open() {
    let trial =
        Trial::of(UPGRADE, &with_servers(1), &[("target", "v1.34.2"), ("rollback_window", "1h")], |_| ())
            .await;
    let cluster = trial.run.cluster.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(1800)).await;
        cluster.add(&[Fault::parse("F79@w1").unwrap()], &[]);
    });
    stopped_at_first_server(&trial, trial.begin().await, "regressed during the soak");
    trial.expect(trial.roll_back().await, Outcome::Compensated);
    assert_eq!(trial.world(|world| new_servers(world)), 0);
}

#[tokio::test(start_paused = true)]
async fn a_team_may_roll_out_scale_and_delete_its_workloads() {
    let workloads = ["rolled", "grown", "shrunk", "stopped", "deleted"]
        .map(|name| format!("name = \"{name}\", replicas = 4, startup = \"90s\""));
    let trial =
        Trial::of(UPGRADE, &shape(2, &workloads.each_ref().map(String::as_str)), TARGET, |_| ()).await;
    at_new_server(&trial, |world| {
        let template = json!({ "metadata": { "annotations": { "restartedAt": "now" } } });
        patch(world, "deployments", "shop/rolled", json!({ "spec": { "template": template } }));
        for (name, replicas) in [("shop/grown", 8), ("shop/shrunk", 2), ("shop/stopped", 0)] {
            patch(world, "deployments", name, json!({ "spec": { "replicas": replicas } }));
        }
        world.store.remove("deployments", "shop", "deleted");
    });
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(!trial.journal().contains("waiting for the cluster to recover"));
}

#[tokio::test(start_paused = true)]
async fn an_operator_may_restart_after_the_only_api_server_was_down() {
    let trial = upgrade(1, "F78@w1").await;
    let cluster = trial.run.cluster.clone();
    at_new_server(&trial, move |_| {
        tokio::spawn(async move {
            // The longest delay of a kubelet.
            tokio::time::sleep(Duration::from_secs(300)).await;
            cluster.repair("w1");
        });
    });
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("waiting for the cluster to recover"));
}

#[tokio::test(start_paused = true)]
async fn what_was_broken_before_the_run_is_no_regression() {
    let too_large = r#"name = "large", cpu = "64""#;
    let trial =
        Trial::of(UPGRADE, &shape(2, &[WEB, too_large]), TARGET, |_| ()).await.with_faults("F47@w1").await;
    trial.expect(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_playbook_without_a_wait_ends_with_a_checkpoint() {
    let playbook = CUSTOM.replace("    wait healthy control_plane\n", "");
    let trial = Trial::of(&playbook, &with_servers(1), TARGET, |_| ()).await.with_faults("F77@w1").await;
    stopped_at_first_server(&trial, trial.begin().await, API);
    stopped_at_first_server(&trial, trial.resume().await, API);
    trial.expect(trial.accept(&format!("cluster-regression@{API}")).await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_that_was_broken_before_still_blocks_each_drain() {
    let trial = Trial::new(&shape(2, &[WEB])).await;
    // The fault takes the running API server for a new one.
    trial.world(|world| world.shape.version = "v1.33.3".into());
    let trial = trial.with_faults("F80@w1").await;
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.world(|world| ready(world, "web")), 2);
    trial.status_has(&["the scheduler is not scheduling pods"]);

    trial.run.cluster.repair("w1");
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn the_first_new_server_keeps_a_pod_that_only_it_would_refuse() {
    let trial = upgrade(3, "F81@cp1").await;
    stopped_at_first_server(&trial, trial.begin().await, "violates PodSecurity");
    assert_eq!(trial.world(|world| ready(world, "probed-cp1")), 1);
    trial.status_lacks("to downgrade:");
}

#[tokio::test(start_paused = true)]
async fn a_custom_playbook_needs_no_wait_after_its_last_change() {
    let playbook = CUSTOM.replace("    wait healthy control_plane\n", "");
    let trial = Trial::of(&playbook, &with_servers(1), TARGET, |_| ()).await.with_faults("F77@w1").await;
    stopped_at_first_server(&trial, trial.begin().await, API);
}

#[tokio::test(start_paused = true)]
async fn a_regression_during_the_canary_soak_stops_the_next_worker() {
    let trial = Trial::of(UPGRADE, &with_servers(1), &[("target", "v1.34.2"), ("soak", "1h")], |_| ()).await;
    let cluster = trial.run.cluster.clone();
    tokio::spawn(async move {
        tokio::time::sleep(Duration::from_secs(1800)).await;
        cluster.add(&[Fault::parse("F80@w1").unwrap()], &[]);
    });
    trial.expect(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained().iter().filter(|node| node.starts_with('w')).count(), 1);
    trial.status_has(&["since its last checkpoint", "the scheduler is not scheduling pods"]);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_follows_the_approval_that_closes_the_rollback_window() {
    let trial =
        Trial::of(UPGRADE, &with_servers(1), &[("target", "v1.34.2"), ("rollback_window", "1m")], |_| ())
            .await;
    trial.expect(trial.begin().await, Outcome::Done);

    let journal = trial.journal();
    let (_, approved) = journal.split_once("approval_given").unwrap();
    let (before_apply, _) = approved.split_once("kube-apiserver emulating v1.33").unwrap();
    assert!(before_apply.contains("cluster_checked"), "{before_apply}");
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_last_checkpoint_pauses_the_run() {
    let playbook = CUSTOM.replace("    wait healthy control_plane\n", "");
    let mut trial = Trial::of(&playbook, &with_servers(1), TARGET, |_| ()).await;
    let working = trial.run.ports.kube.clone();
    let world = trial.run.cluster.world.clone();
    permissions::refuse_if(&mut trial, http::StatusCode::SERVICE_UNAVAILABLE, move |address| {
        address.contains("/apis/apps/v1/statefulsets") && new_servers(&lock(&world)) > 0
    });
    stopped_at_first_server(&trial, trial.begin().await, "cannot compare the cluster with its baseline");

    trial.run.ports.kube = working;
    trial.expect(trial.resume().await, Outcome::Done);
}

/// A user can abort the run during the grace time.
#[tokio::test(start_paused = true)]
async fn a_regression_is_recorded_while_the_checkpoint_still_waits() {
    let trial = upgrade(1, "F77@w1").await;
    let is_recorded = |world: &World| {
        let lease = world.store.get("leases", "kube-system", "kup-unfinished");
        lease.is_some_and(|lease| lease["metadata"]["annotations"]["kup.dev/regressions"].is_string())
    };
    let cluster = trial.run.cluster.clone();
    trial.when(is_recorded, move |_| {
        tokio::spawn(async move {
            cluster.repair("w1");
        });
    });
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("waiting for the cluster to recover"));
}

fn add_unparsable_records(world: &mut World, keys: &[&str]) {
    let mut lease = json!({ "metadata": { "name": "kup-unfinished", "namespace": "kube-system" } });
    for key in keys {
        lease["metadata"]["annotations"][*key] = json!("{");
    }
    world.store.insert("leases", lease);
}

#[tokio::test(start_paused = true)]
async fn an_unparsable_regression_record_pauses_an_upgrade_until_it_is_removed() {
    let trial = Trial::of(UPGRADE, &with_servers(1), TARGET, |_| ()).await;
    trial.world(|world| add_unparsable_records(world, &["kup.dev/regressions"]));
    trial.expect(trial.begin().await, Outcome::Paused);
    assert!(trial.drained().is_empty());
    trial.status_has(&["annotate lease kup-unfinished kup.dev/regressions-"]);

    trial.world(|world| world.store.remove("leases", "kube-system", "kup-unfinished"));
    trial.expect(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn unparsable_records_only_warn_in_a_possible_repair() {
    let reboot = include_str!("../../playbooks/node-reboot.kup");
    let prepare =
        |world: &mut World| add_unparsable_records(world, &["kup.dev/regressions", "kup.dev/after-1"]);
    let trial = Trial::of(reboot, &with_servers(1), &[("always", "true")], prepare).await;
    assert!(trial.run.stored.to_json().unwrap().contains("cannot parse the annotation `kup.dev/after-1`"));

    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("cannot parse the annotation `kup.dev/regressions`"));
}
