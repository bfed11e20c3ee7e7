//! Views and proposals follow the root cause of a failure, and not the lane that waited.

use serde_json::{Value, json};

use crate::cli::watch::live_page;
use crate::support::Kup;

fn status(kup: &Kup) -> Value {
    kup.run("status --json").exits(0).json().remove(0)
}

/// Returns the nodes that the next commands leave out.
fn proposed_without(status: &Value) -> Vec<&str> {
    let commands = status["next"].as_array().unwrap().iter().filter_map(Value::as_str);
    commands.flat_map(|command| command.split(" --without ").skip(1)).collect()
}

#[test]
fn the_node_that_breaks_pods_is_blamed_and_not_the_one_that_waits_for_them() {
    let kup = Kup::new();
    let repair = "needs repair: node w2; waiting will not help";
    kup.run("upgrade v1.37.3 --sim 1+3@v1.36.8 --fault F25@w2 --set turn_off=node_test --yes")
        .exits(3)
        .says(repair);

    let status = status(&kup);
    assert_eq!(status["culprits"], json!([{ "kind": "node", "name": "w2", "waiting_helps": false }]));
    assert_eq!(proposed_without(&status), ["w2"]);
    let failed = status["nodes"].as_array().unwrap().iter().filter(|node| node["state"] == "failed");
    assert_eq!(Vec::from_iter(failed.map(|node| &node["node"])), ["w2"]);

    kup.run("why w2").prints("failed to find plugin");
    kup.run("report").prints(repair);
    assert!(live_page(&kup).contains(repair));
}

#[test]
fn a_broken_node_that_is_excluded_gets_no_more_pods() {
    for fault in ["F25", "F52"] {
        let kup = Kup::new();
        kup.run(&format!(
            "upgrade v1.37.3 --sim 1+3@v1.36.8 --fault {fault}@w2 --set turn_off=node_test --yes"
        ))
        .exits(3);
        let ran = kup.run("resume --without w2 --yes").exits(0);
        ran.prints("cordoned w2 to keep new pods off it").says("kubectl uncordon w2");
        assert_eq!(status(&kup)["cordoned"], json!(["w2"]), "{fault}");
    }
}

#[test]
fn a_node_that_runs_its_pods_stays_in_service_when_it_is_excluded() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+2@v1.36.8 --fault F51@w1 --yes").exits(3);
    assert_eq!(proposed_without(&status(&kup)), ["w1"]);

    kup.run("resume --without w1 --yes").exits(0);
    assert_eq!(status(&kup)["cordoned"], Value::Null);
}

#[test]
fn a_lost_control_plane_node_always_gets_its_warning_and_its_way_out() {
    for (more, lost) in [
        ("F68@cp2", "cp2"),
        ("F56@cp2", "cp2"),
        ("F57@cp2", "cp2"),
        ("F16@cp2", "cp3"),
        ("F16@cp2 --set graceful_shutdown=true", "cp3"),
    ] {
        let kup = Kup::new();
        let warning = format!("warning: {lost} is unreachable, so do not restart another control plane node");
        let command = format!("next: kup run std/node-replace --set old={lost} --set gone=true --sim run:");
        kup.run(&format!("upgrade v1.37.3 --sim 3+1@v1.36.8 --yes --fault {more}"))
            .exits(3)
            .says(&warning)
            .says(&command);

        let shown = kup.run("status").prints(&warning).prints(&command).stdout;
        assert!(!shown.contains("--accept"), "{shown}");
        kup.run("report").prints(&warning);
        assert_eq!(status(&kup)["culprits"][0]["name"], lost, "{more}");
    }
}

#[test]
fn the_warning_of_an_aborted_run_asks_for_a_new_run() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 3+1@v1.36.8 --yes --fault F16@cp2").exits(3);
    kup.run("abort --why lost --yes")
        .says("cp3 was unreachable")
        .says("Bring cp3 back up and start a new run");
}

#[test]
fn the_only_control_plane_node_cannot_be_replaced() {
    let kup = Kup::new();
    let ran = kup.run("upgrade v1.37.3 --sim 1+1@v1.36.8 --fault F56@cp1 --yes").exits(3);
    assert!(!ran.says("cp1 is unreachable").says("restore etcd").stderr.contains("node-replace"));
}

#[test]
fn the_only_control_plane_node_is_blamed_if_its_etcd_does_not_start_after_a_reboot() {
    let kup = Kup::new();
    let reboot = "run std/node-reboot --set always=true --sim 1+1@v1.36.8 --fault F19@cp1 --yes";
    for command in [reboot, "resume --yes"] {
        kup.run(command).exits(3).says("on cp1 is not ready");
        assert_eq!(status(&kup)["culprits"][0]["name"], "cp1", "{command}");
    }

    kup.run("runs repair cp1").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn a_pod_that_was_stuck_before_the_run_is_still_the_cause_of_a_rollout_that_it_holds_up() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+2@v1.36.8 --fault F52@w2 --yes").exits(3);
    let run = status(&kup)["run"].as_str().unwrap().to_string();

    kup.run(&format!("run std/rollback-worker --set to=v1.36.8 --sim run:{run} --yes")).exits(3);

    assert_eq!(status(&kup)["culprits"][0]["name"], "w2");
}

#[test]
fn a_drain_that_a_law_holds_is_explained_and_does_not_hold_up_a_rollback() {
    let shape = "version = 'v1.37.3'\nupgraded_from = 'v1.36.8'\ncontrol_plane = 1\npool = [{ name = 'w', count = 3 }]\n";
    let run = "run std/rollback-worker --set to=v1.36.8 --sim shape.toml --seed 5 --fault F68@w1 --yes";
    for rollback in ["rollback --yes", "rollback --node w1 --yes"] {
        let kup = Kup::new().with("shape.toml", shape);
        kup.run(run).exits(3).says("reason: `workers/w3/drain` cannot start: w1 is NotReady");

        let ran = kup.run(rollback).prints("w1 undo uncordon");
        assert!(!ran.stdout.contains("while w3 is out of service"), "{}", ran.stdout);
    }
}

#[test]
fn an_old_failure_does_not_hide_the_node_for_which_a_law_holds_the_resumed_run() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 3+2@v1.36.8 --fault F23@cp1 --fault F67@cp3 --yes").exits(3);
    kup.run("runs repair cp1").exits(0);
    kup.run("rollback --node cp1 --yes").exits(0);

    kup.run("resume --yes").exits(3).says("needs repair: node cp3");

    kup.run("runs repair cp3").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn each_screen_of_a_simulated_drill_names_a_command_that_works_there() {
    let kup = Kup::new();
    let upgrade = "upgrade v1.34.2 --sim 1+2@v1.33.4";
    let blocked = kup.run(&format!("{upgrade} --fault F26@w2 --yes")).exits(4);
    blocked.says(&format!("as if you had fixed it:\n  kup {upgrade} --yes\n"));

    kup.run(&format!("{upgrade} --fault F71@w2 --yes"))
        .exits(3)
        .says("to simulate the repair, run `kup runs repair w2`");
    kup.run("runs repair w2").exits(0).says("next: kup resume ");
    kup.run("resume --yes").exits(0);
}
