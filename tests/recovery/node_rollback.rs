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
        .says("`kubeadm upgrade node` will not be undone: it has no undo")
        .says("`install kubeadm version=v1.37.3` will not be undone: it goes with `kubeadm upgrade node`");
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

const PREPARE: &str = "package repository minor=v1.34\ninstall kubeadm version=v1.34.2";
const CONFIGURE: &str = "kubeadm upgrade node";
const KUBELET: &str = "replace kubelet to=v1.34.2";
const OWN: &str = r#"write file "/etc/a" text="a""#;

/// Passes if w1 has its old packages, repository and kubelet configuration.
const LOOK: &str = r#"playbook "Look"
stage look {
  read command "kubeadm version -o short | grep v1.33.4" on=first(workers) { retry 0 }
  read command "kubelet --version | grep v1.33.4" on=first(workers) { retry 0 }
  read command "cat /var/lib/kubelet/config.yaml | grep v1.33" on=first(workers) { retry 0 }
  read command "cat /etc/apt/sources.list.d/kubernetes.list | grep v1.33" on=first(workers) { retry 0 }
}
"#;

/// Returns a runbook that upgrades the control plane, and then has a stage on the workers for each text.
fn in_stages(stages: &[&str], rest: &str) -> Kup {
    let mut text = "playbook \"Upgrade\"\nstage backup { etcd snapshot into=\"./snapshots\" }\n\
                    stage control_plane { upgrade control planes to=v1.34.2 }\n"
        .to_string();
    for (index, steps) in stages.iter().enumerate() {
        text += &format!("stage s{index} {{ each node in workers {{\n{steps}\n}} }}\n");
    }
    Kup::new().with("p.kup", text + rest).with("look.kup", LOOK)
}

const STAGES: &str = "run p.kup --yes --sim 1+2@v1.33.4";

#[test]
fn a_worker_goes_back_in_all_stages() {
    let kup = in_stages(&[PREPARE, CONFIGURE, KUBELET, OWN], "");
    kup.run(STAGES).exits(0);
    let run = run_id(&kup);
    let back = kup.run("rollback --node w1 --yes").exits(0).prints("w1 undone write file");
    assert!(!back.stderr.contains("not be undone") && !back.stdout.contains("w2 undo"), "{}", back.stderr);
    assert!(!back.stderr.contains("cordoned by this run"), "{}", back.stderr);
    kup.run("rollback --node w1 --yes").exits(0).says("w1 is already rolled back");
    kup.run(&format!("run look.kup --yes --sim run:{run}")).exits(0);

    kup.run(&format!("resume {run} --yes"))
        .exits(0)
        .prints("w1 done install kubeadm")
        .prints("w1 done write file");
}

#[test]
fn a_resume_repeats_the_earlier_stages_of_a_failed_worker_first() {
    let kup = in_stages(&[PREPARE, &format!("{CONFIGURE}\n{KUBELET}")], "on failure { rollback }\n");
    kup.run(&format!("{STAGES} --fault F23@w1")).exits(3).prints("w1 undone package repository");
    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes").exits(0);
    assert_eq!(node(&kup, "w1"), json!(["done", "v1.34.2", null]));
}

#[test]
fn a_run_continues_without_a_worker_that_went_back_in_all_stages() {
    let kup = in_stages(&[PREPARE, CONFIGURE, KUBELET], "");
    kup.run(&format!("{STAGES} --fault F23@w1")).exits(3);
    kup.run("rollback --node w1 --yes").exits(0).prints("w1 undone package repository");
    kup.run("resume --without w1 --yes").exits(0);
    assert_eq!(node(&kup, "w1"), json!(["left_out", "v1.33.4", null]));
}

#[test]
fn the_rollback_of_a_node_names_each_change_that_stays() {
    let kup = in_stages(&[PREPARE, OWN, CONFIGURE, KUBELET], "");
    kup.run(STAGES).exits(0);
    let back = kup
        .run("rollback --node w1 --yes")
        .exits(0)
        .prints("w1 undone kubeadm upgrade node")
        .says("will not be undone: it is outside of the node's last stage, and other nodes may depend on it")
        .says("`install kubeadm version=v1.34.2` will not be undone: it goes with `write file");
    assert!(!back.stdout.contains("undo write file"), "{}", back.stdout);
    kup.run("status").prints("not rolled back: `package repository minor=v1.34` on w1, `install kubeadm");
}

#[test]
fn an_earlier_hop_of_a_worker_stays() {
    let hop = "stage next { etcd snapshot into=\"./snapshots\"\nupgrade control planes to=v1.35.2 }\n\
               stage last { upgrade workers to=v1.35.2 }\n";
    let kup = in_stages(&["upgrade worker to=v1.34.2"], hop);
    kup.run(STAGES).exits(0);
    kup.run("rollback --node w1 --yes").exits(0).says("a later control plane upgrade depends on it");
    assert_eq!(node(&kup, "w1"), json!(["rolled_back", "v1.34.2", null]));
}
