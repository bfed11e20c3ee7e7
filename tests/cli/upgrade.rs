//! The main playbook on a simulated cluster. The order of the steps is checked with the events.

use serde_json::Value;

use super::changes;
use crate::support::{Kup, Ran};

const MAIN: &str = "run up.kup --yes --json --set target=v1.34.2";

/// Returns the index of the first event of this type for an action on a node.
#[track_caller]
fn at(events: &[Value], kind: &str, action: &str, node: &str) -> usize {
    let is = |e: &Value| e["type"] == kind && e["action"] == action && (node.is_empty() || e["node"] == node);
    events.iter().position(is).unwrap_or_else(|| panic!("no {kind} of `{action}` on `{node}`"))
}

fn outcome(ran: &Ran) -> String {
    ran.json().last().unwrap()["outcome"].as_str().unwrap().to_string()
}

#[test]
fn an_upgrade_has_the_official_order() {
    let kup = Kup::new().with_main_job();
    let ran = kup.run(&format!("{MAIN} --sim")).exits(0);
    let events = ran.json();
    assert_eq!(outcome(&ran), "done");

    // The snapshot is saved before the first change to a control plane.
    let snapshot = at(&events, "step_done", "etcd snapshot", "");
    assert!(snapshot < at(&events, "attempt_started", "kubeadm upgrade apply", "cp1"));

    // Control planes are upgraded one at a time, so their lanes do not overlap.
    let mut last = snapshot;
    for node in ["cp1", "cp2", "cp3"] {
        let first = at(&events, "attempt_started", "package repository", node);
        assert!(last < first, "{node} starts before the previous node is ready");
        last = at(&events, "step_done", "uncordon", node);
    }

    // Workers are upgraded after all control planes.
    for node in ["w1", "w2", "w3", "w4", "w5"] {
        assert!(
            last < at(&events, "attempt_started", "install", node),
            "{node} starts before the control plane is upgraded"
        );
    }

    // On every node, the order is: kubeadm, drain, kubelet, uncordon.
    for node in ["cp1", "cp2", "cp3", "w1", "w2", "w3", "w4", "w5"] {
        let upgrade = if node == "cp1" { "kubeadm upgrade apply" } else { "kubeadm upgrade node" };
        let order = [
            at(&events, "step_done", upgrade, node),
            at(&events, "step_done", "drain", node),
            at(&events, "step_done", "restart kubelet", node),
            at(&events, "step_done", "uncordon", node),
        ];
        assert!(order.is_sorted(), "{node}: {order:?}");
    }
}

#[test]
fn two_equal_runs_write_the_same_journal() {
    // Both runs use the same directory, because the journal contains the paths of the playbook.
    let kup = Kup::new().with_main_job();
    let chains: Vec<String> = ["one", "two"]
        .iter()
        .map(|state| {
            kup.run(&format!("{MAIN} --sim --seed 7 --state-dir {state}")).exits(0);
            let run = std::fs::read_dir(kup.path(state).join("runs")).unwrap().next().unwrap().unwrap();
            let journal = std::fs::read_to_string(run.path().join("journal.jsonl")).unwrap();
            // The header contains the name of the run. The last checksum covers all records after the header.
            journal.lines().last().unwrap().to_string()
        })
        .collect();
    assert_eq!(chains[0], chains[1]);
}

#[test]
fn an_upgraded_cluster_is_not_changed() {
    let kup = Kup::new().with_main_job();
    let ran = kup.run(&format!("{MAIN} --sim 3+5@v1.34.2")).exits(0);
    assert_eq!(changes(&ran), [""; 0]);
    assert!(!kup.path("snapshots").exists(), "there must be no snapshot without a change");
    let ran = ran.says("nothing to change");
    assert_eq!(outcome(&ran), "done");
}

#[test]
fn a_run_without_a_terminal_needs_the_option_yes() {
    let kup = Kup::new().with_main_job();
    kup.run("run up.kup --sim --set target=v1.34.2").exits(2).says("--yes");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn a_run_is_refused_if_its_plan_has_changed() {
    let kup = Kup::new().with_main_job();
    let plan = &kup.run("plan up.kup --sim --set target=v1.34.2 --json").exits(0).json()[0];
    let hash = plan["hash"].as_str().unwrap();
    kup.run(&format!("{MAIN} --sim --plan {hash}")).exits(0);
    let kup = Kup::new().with_main_job();
    kup.run(&format!("{MAIN} --sim 3+4@v1.33.4 --plan {hash}")).exits(4).says("the plan has changed");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn show_prints_the_same_output_as_the_run() {
    let kup = Kup::new().with_main_job();
    let live = kup.run(&format!("{MAIN} --sim")).exits(0).stdout;
    let run = kup.run("runs").exits(0).prints("done").stdout;
    let run = run.split_whitespace().next().unwrap();
    assert_eq!(kup.run(&format!("show {run} --json")).exits(0).stdout, live);
    assert_eq!(kup.run("show --json").exits(0).stdout, live);
    kup.run("status").exits(0).prints("state: done");
}

#[test]
fn forty_workers_are_upgraded() {
    let kup = Kup::new().with_main_job();
    let ran = kup.run(&format!("{MAIN} --sim 3+40@v1.33.4 --quiet")).exits(0);
    assert_eq!(outcome(&ran), "done");
}

/// Checks how the time of a simulated run grows with the number of nodes. 500 nodes should take less than 10
/// s on the computer of `benches/README.md`. Because computers differ, the test compares 500 workers with 100
/// workers; quadratic growth would take 25 times as long.
#[test]
#[ignore = "measures time, so tests/scripts/long.sh runs it"]
fn five_hundred_workers_take_less_than_fifteen_times_as_long_as_a_hundred() {
    let took = |workers: u32| {
        let kup = Kup::new().with_main_job();
        let begun = std::time::Instant::now();
        kup.run(&format!("{MAIN} --sim 3+{workers}@v1.33.4")).exits(0);
        begun.elapsed()
    };
    // Alternates between both sizes and uses the best of three measurements, to exclude the load of other programs.
    let both = (0..3).map(|_| (took(100), took(500))).collect::<Vec<_>>();
    let few = both.iter().map(|(few, _)| *few).min().unwrap_or_default();
    let many = both.iter().map(|(_, many)| *many).min().unwrap_or_default();
    eprintln!("a hundred workers in {few:?}, five hundred in {many:?}");
    assert!(many < few * 15, "{many:?} instead of {few:?}");
}

#[test]
fn a_long_command_keeps_its_variables() {
    let text = r#"playbook "p"
stage s {
  each node in workers {
    run command """echo '${dir}/* $x $$ 100%'""" {
      long
      allow undo-or-say-so "it only prints"
    }
  }
}
"#;
    let ran = Kup::new().with("long.kup", text).run("run long.kup --sim 1+1@v1.33.4 --yes --json").exits(0);
    let done = ran.json().into_iter().find(|e| e["type"] == "step_done").unwrap();
    assert_eq!(done["value"], "${dir}/* $x $$ 100%");
}
