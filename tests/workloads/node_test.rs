//! A node shows that it works before it gets pods again, also in a playbook that does not ask for this.

use serde_json::json;
use sim::world::{ActiveFault, FaultKind};

use super::permissions::refuse;
use super::*;
use crate::recovery::leftovers::commands::same_cluster;

pub(super) const WEB: &str = r#"name = "web", replicas = 3"#;
const UPGRADE: &str = "upgrade v1.34.2 --sim 1+3@v1.33.4";

/// Plans [`REBOOT`] for three workers. Some of them get a fault, which begins with their reboot.
pub(super) async fn with_fault(kind: FaultKind, nodes: &[&str]) -> Trial {
    let trial = Trial::new(&shape(3, &[WEB])).await;
    trial.world(|world| {
        for node in nodes {
            world.nodes[*node].faults.push(ActiveFault { kind, occurrences: 0, since: None });
            world.faults.push(sim::world::Fault { kind, node: node.to_string() });
        }
    });
    trial
}

fn test_pods(world: &World) -> usize {
    world.store.list("pods").filter(|pod| pod["metadata"]["labels"]["kup.dev/node-test"].is_string()).count()
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_something_stays_cordoned() {
    let losses = [
        (FaultKind::Firewall, "DNS lookups from pods fail", "node-test@w1:api,w1:dns,w1:from-other-node"),
        (FaultKind::BrokenRuntime, "pods fail to start", "--without w1"),
        (
            FaultKind::OpenFiles,
            "the open-files limit in pods changed from 1048576 to 1024",
            "node-test@open-files",
        ),
        (FaultKind::LostMount, "/var/lib/containerd is not mounted", "node-test@/var/lib/containerd"),
        (FaultKind::FailedService, "service iscsid has failed", "node-test@iscsid.service"),
    ];
    for (kind, text, finding) in losses {
        let trial = with_fault(kind, &["w1", "w2", "w3"]).await;
        assert_eq!(trial.begin().await, Outcome::Paused, "{kind:?}");

        assert_eq!(trial.drained(), ["w1"]);
        trial.world(|world| assert!(is_cordoned(world, "w1") && test_pods(world) == 0));
        trial.status_has(&["w1 failed its node test", text, finding]);
    }
}

#[test]
fn a_node_that_starts_no_pod_gets_no_proposal_to_accept_and_is_blamed_after_one() {
    let kup = Kup::new();
    let paused = kup.run(&format!("{UPGRADE} --fault F70@w1 --yes")).exits(3);
    let shown = paused.stdout + &paused.stderr + &kup.run("status").stdout + &kup.run("why w1").stdout;
    assert!(shown.contains("--without w1") && !shown.contains("--accept"), "{shown}");

    kup.run("resume --accept node-test@w1:pod --why unsure --yes").exits(3);
    kup.run("status").prints("needs repair: node w1").prints("--without w1");
    kup.run("resume --without w1 --why broken --yes").exits(0);
}

#[tokio::test(start_paused = true)]
async fn one_accept_counts_for_all_nodes_and_only_for_this_loss() {
    let trial = with_fault(FaultKind::OpenFiles, &["w1", "w2", "w3"]).await;
    let kind = FaultKind::LostMount;
    trial.world(|world| world.nodes["w3"].faults.push(ActiveFault { kind, occurrences: 0, since: None }));
    assert_eq!(trial.begin().await, Outcome::Paused);

    assert_eq!(trial.accept("node-test@open-files").await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2", "w3"]);
    trial.status_has(&["w3 failed its node test: /var/lib/containerd is not mounted"]);

    assert_eq!(trial.accept("node-test@/var/lib/containerd").await, Outcome::Done);
    assert_eq!(trial.journal().matches("accepted: the open-files limit in pods").count(), 1);
    trial.world(|world| assert!(node(world, "w1")["metadata"]["annotations"]["kup.dev/lost"].is_null()));
}

#[tokio::test(start_paused = true)]
async fn a_resumed_run_compares_with_the_same_facts() {
    let trial = with_fault(FaultKind::OpenFiles, &["w1"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.resume().await, Outcome::Paused);

    trial.world(|world| world.nodes["w1"].faults.clear());
    assert_eq!(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_does_not_return_a_node_that_has_failed_its_test() {
    let trial = with_fault(FaultKind::Firewall, &["w1"]).await;
    assert_eq!(trial.begin().await, Outcome::Paused);

    assert_ne!(trial.roll_back().await, Outcome::Compensated);
    assert!(trial.world(|world| is_cordoned(world, "w1")));
}

#[tokio::test(start_paused = true)]
async fn a_test_that_failed_before_the_change_is_only_named() {
    // The drain of another worker would move CoreDNS to w2, which is a real regression.
    let playbook = REBOOT.replace("in workers", "in workers where name == \"w2\"");
    let fault = ActiveFault { kind: FaultKind::Firewall, occurrences: 0, since: Some(Duration::ZERO) };
    let trial =
        Trial::of(&playbook, &shape(3, &[WEB]), &[], |world| world.nodes["w2"].faults.push(fault)).await;

    assert_eq!(trial.begin().await, Outcome::Done);
    trial.status_has(&[
        "On w2, kup did not test cluster DNS, because it was already failing before the change",
    ]);
}

#[tokio::test(start_paused = true)]
async fn kup_is_killed_at_any_change_and_no_test_pod_stays() {
    let mut kills_with_a_pod = 0;
    for changes in 1..16 {
        let trial = with_fault(FaultKind::OpenFiles, &["w1"]).await;
        if trial.is_killed_after(changes).await {
            kills_with_a_pod += trial.world(|world| test_pods(world));
            assert_eq!(trial.resume().await, Outcome::Paused, "{changes}");
        }
        assert_eq!(trial.world(|world| (test_pods(world), is_cordoned(world, "w1"))), (0, true), "{changes}");
    }
    assert!(kills_with_a_pod > 0, "{kills_with_a_pod}");
}

#[tokio::test(start_paused = true)]
async fn without_a_pod_the_run_says_so_and_still_compares_the_host() {
    let mut trial = with_fault(FaultKind::LostMount, &["w3"]).await;
    refuse(&mut trial, &["/kube-system/pods?&fieldManager", "/csinodes", "/resourceslices"]);
    assert_eq!(trial.begin().await, Outcome::Paused);

    trial.status_has(&[
        "On w1, w2, kup did not test pod startup and networking, because the API server rejects the test pod",
        "kup is not allowed to read CSINodes",
        "/var/lib/containerd is not mounted",
    ]);
}

#[tokio::test(start_paused = true)]
async fn a_node_stays_cordoned_while_its_devices_of_dra_are_missing() {
    let slice = || {
        let spec = json!({"nodeName": "w1", "driver": "net.example.com", "pool": {"name": "w1"}, "devices": [{"name": "a"}]});
        json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "w1"}, "spec": spec})
    };
    let shape = shape(2, &[WEB]).replace("v1.33.4", "v1.34.2");
    let trial = Trial::prepared(&shape, &[], |world| drop(world.store.create(slice()))).await;
    trial.at_cordon("w1", |world| drop(world.store.remove("resourceslices", "", "w1")));
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["the device count of net.example.com changed from 1 to 0"]);

    trial.world(|world| world.store.create(slice()));
    assert_eq!(trial.resume().await, Outcome::Done);
}

#[test]
fn a_new_run_does_not_take_the_broken_state_for_the_usual_one() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F71@w1 --yes")).exits(3);
    kup.run("abort --why later --yes").exits(0);

    let again = format!("upgrade v1.34.2 {} --yes", same_cluster(&kup));
    kup.run(&again).exits(3).says("the open-files limit in pods changed from 1048576 to 1024");
}

#[test]
fn release_returns_a_node_only_after_its_repair() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F71@w1 --yes")).exits(3);
    kup.run("abort --why later --yes").exits(0);

    let release = format!("run std/release {} --yes", same_cluster(&kup));
    kup.run(&release).exits(3).says("the open-files limit in pods changed from 1048576 to 1024");
    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn the_baseline_survives_an_abort_before_the_test() {
    let stops = REBOOT.replace("wait healthy", "wait healthy\n    read command \"false\"");
    for next in ["run std/release", "run std/node-reboot --set always=true --set which=w1"] {
        let kup = Kup::new().with("p.kup", &stops);
        kup.run("run p.kup --sim 1+3@v1.33.4 --fault F72@w1 --yes --accept unjudged-steps --why test")
            .exits(3);
        kup.run("abort --why later --yes").exits(0);

        kup.run(&format!("{next} {} --yes", same_cluster(&kup)))
            .exits(3)
            .says("/var/lib/containerd is not mounted");
    }
}

#[test]
fn validate_blames_the_broken_nodes_and_no_healthy_one() {
    for (broken, text) in [("w1", "w1 failed its node test"), ("w1 w2 w3", "the test also fails on w2, w3")] {
        let kup = Kup::new();
        let faults = Vec::from_iter(broken.split(' ').map(|node| format!("--fault F69@{node}"))).join(" ");
        kup.run(&format!("{UPGRADE} {faults} --set turn_off=node_test --yes")).exits(0);

        let ran = kup.run(&format!("run std/validate {} --yes", same_cluster(&kup))).says(text);
        assert!(!ran.stderr.contains("cp1 failed"), "{}", ran.stderr);
    }
}

#[test]
fn a_difference_is_shown_once() {
    let kup = Kup::new();
    let ran = kup.run("run std/containerd --set release=2.1.4 --sim 1+3@v1.33.4 --yes").exits(0);
    let difference = "the container runtime changed from containerd://1.7.27 to containerd://2.1.4";
    assert_eq!(ran.stdout.matches(difference).count(), 1, "{}", ran.stdout);

    kup.run("report").exits(0).prints(difference);
}

#[test]
fn validate_compares_a_node_with_the_others() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --fault F69@w2 --set turn_off=node_test --yes")).exits(0);

    let ran = kup.run(&format!("run std/validate {} --yes", same_cluster(&kup)));
    ran.says("w2 failed its node test").says("DNS lookups from pods fail");
}
