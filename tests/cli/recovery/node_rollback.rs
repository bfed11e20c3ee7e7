//! `kup rollback --node`: the commands that lead to it and follow it, and what `kup status` says about the node.

use serde_json::{Value, json};

use crate::cli::run_id;
use crate::support::{Kup, Ran};

const UPGRADE: &str = "upgrade v1.37.3 --yes --sim";

/// Returns the state of a node in the status, with the kubelet that runs and the one that is only installed.
fn node(kup: &Kup, name: &str) -> Value {
    let status = kup.run("status --json").exits(0).json().remove(0);
    let node = status["nodes"].as_array().unwrap().iter().find(|node| node["node"] == name).unwrap();
    json!([node["state"], node["version"], node["installed"]])
}

/// Enters the proposed command that ends with some words.
#[track_caller]
fn follow(kup: &Kup, ran: &Ran, end: &str) -> Ran {
    let mut proposed = ran.stderr.lines().filter_map(|line| line.strip_prefix("next: kup "));
    let command = proposed.find(|command| command.ends_with(end));
    kup.enter(&format!("{} --yes", command.unwrap_or_else(|| panic!("no `{end}` in {}", ran.stderr))))
}

#[test]
fn a_worker_goes_back_alone_and_the_run_continues_without_it() {
    let kup = Kup::new();
    let paused = kup.run(&format!("{UPGRADE} 1+3@v1.36.8 --fault F23@w2")).exits(3);
    let back = follow(&kup, &paused, "--node w2").exits(0).says("rolled back, will be redone: w2");
    assert!(!back.stderr.contains("cordoned by this run"), "{}", back.stderr);
    kup.run("status")
        .prints("w2 restart kubelet failed before the rollback: ")
        .prints("rolled back, will be redone: w2");
    assert_eq!(node(&kup, "w1"), json!(["done", "v1.37.3", null]));
    assert_eq!(node(&kup, "w2"), json!(["rolled_back", "v1.36.8", null]));
    kup.run("rollback --node w2 --yes").exits(0).says("w2 is already rolled back");

    follow(&kup, &back, "--without w2").exits(0).says("done, except w2");
    assert_eq!(node(&kup, "w2"), json!(["left_out", "v1.36.8", null]));
}

#[test]
fn a_worker_of_a_finished_run_goes_back_and_is_upgraded_again() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} 1+2@v1.36.8")).exits(0);
    let back = kup.run("rollback --node w1 --yes").exits(0);
    assert_eq!(node(&kup, "w1"), json!(["rolled_back", "v1.36.8", null]));

    follow(&kup, &back, &format!("resume {}", run_id(&kup))).exits(0).prints("w1 done restart kubelet");
    assert_eq!(node(&kup, "w1"), json!(["done", "v1.37.3", null]));
}

#[test]
fn a_control_plane_node_goes_back_after_an_abort() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} 3+1@v1.36.8 --fault F23@cp2"))
        .exits(3)
        .prints("so the control plane components on cp2 are running");
    assert_eq!(node(&kup, "cp2"), json!(["failed", "v1.36.8", null]));

    let aborted = kup.run("abort --why enough --yes").exits(0).says("taken out of service by this run: cp2");
    let back = follow(&kup, &aborted, "--node cp2")
        .exits(0)
        .says("`kubeadm upgrade node` and earlier changes will not be undone");
    assert!(!back.stderr.contains("by this run"), "{}", back.stderr);
    kup.run("resume --yes").exits(2).says("aborted");
}

#[test]
fn a_refused_rollback_has_commands_that_work() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} 1+3@v1.36.8 --fault F23@w2")).exits(3);
    kup.run("rollback --node w9 --yes").exits(2).says("the run has no node `w9`");
    kup.run("rollback --node w3 --yes").exits(4).says("has no changes to undo");

    let refused = kup.run("rollback --yes").exits(4);
    let command = refused.stderr.split('`').find(|part| part.starts_with("kup rollback")).unwrap();
    assert!(command.ends_with("--node w2"), "{command}");
    kup.enter(&format!("{} --yes", &command["kup ".len()..])).exits(0);
}

#[test]
fn a_rollback_sends_no_pods_to_a_node_whose_network_is_broken() {
    let shape = "version = \"v1.37.3\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.36.8\"\n";
    let kup = Kup::new().with("c.toml", shape);
    kup.run("run std/workers-only --sim c.toml --fault F25@w2 --set turn_off=node_test --yes").exits(3);
    kup.run("rollback --yes")
        .exits(6)
        .says("w2 could not run pods, so it stays cordoned")
        .says("cordoned by this run: w2");

    kup.run("runs repair w2").exits(0);
    kup.run("rollback --yes").exits(0);
}

#[test]
fn a_kubelet_that_does_not_start_costs_two_members_of_etcd_no_request() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} 2+1@v1.36.8 --fault F23@cp1")).exits(3);
    let failed = || kup.run("status --json").json()[0]["harm"]["addresses"][0]["failed"].as_u64().unwrap();
    let before = failed();
    kup.run("resume --yes").exits(3);
    assert_eq!(failed(), before);
}

#[test]
fn the_last_screen_says_that_kup_has_restored_a_control_plane_node() {
    let restored =
        "restored: kup undid `install kubelet, kubectl` on cp2, so its control plane is running again";
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 3+1@v1.36.8 --fault F23@cp2 --yes").exits(3).says(restored);
    kup.run("status").prints(restored);
}
