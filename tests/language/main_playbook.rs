//! Copies and extensions of std/kubeadm-minor.

use std::process::Command;

use crate::support::{Kup, binary, tool};

const MINOR: &str = "--sim 1+1@v1.36.8 --set target=v1.37.4";

fn copy(from: &str, to: &str) -> Kup {
    let text = include_str!("../../playbooks/kubeadm-minor.kup");
    assert!(text.contains(from));
    Kup::new().with("my.kup", text.replace(from, to))
}

#[test]
fn a_step_that_is_added_to_the_loop_runs_or_the_plan_is_refused() {
    let variants = [
        format!("{MINOR} --set rollback_window=1h"),
        "--sim 1+1@v1.36.4 --set target=v1.36.8 --set in_place=true".to_string(),
        "--sim 3+1@v1.30.14 --set target=v1.31.14".to_string(),
    ];
    let edited = copy("      restart kubelet\n", "      restart kubelet\n      read command \"hostname\"\n");
    // A step outside the loop runs in every variant.
    let twin =
        copy("stage control_plane {\n", "stage control_plane {\n  read command \"hostname\" on=local\n");

    edited.run(&format!("plan my.kup {MINOR} --verbose")).exits(0).prints("hostname");
    for variant in variants {
        let plan = format!("plan my.kup {variant} --verbose");
        edited.run(&plan).exits(2).says("your edit at `read command \"hostname\"` would have no effect");
        twin.run(&plan).exits(0).prints("hostname");
    }
}

#[test]
fn a_variant_drops_no_policy_of_the_loop() {
    let plan = format!("plan my.kup {MINOR} --set rollback_window=1h");
    let each = "each node in control_plane {";
    for (from, to, place) in [
        ("      drain\n", "      drain { timeout 2h }\n", "drain"),
        (each, "each node in control_plane { window \"Sun 01:00-05:00 UTC\"", "each node"),
        (each, "each node in control_plane { approve \"Go on?\"", "each node"),
        (each, "each node in control_plane canary=1 soak=2h {", "each node"),
        (each, "each node in control_plane where name != \"cp2\" {", "each node"),
    ] {
        copy(from, to).run(&plan).exits(2).says(&format!("your edit at `{place}`"));
    }
    copy("      drain\n", "\n      drain   # slow on Mondays\n").run(&plan).exits(0);
}

#[test]
fn an_extending_playbook_replaces_the_failure_handler() {
    let text = r#"playbook std/kubeadm-minor

at stage backup { after { read command "false" on=first(control_plane) { retry 0 } } }

on failure { rollback }

test "a failure before kubeadm rolls the run back" {
  on sim(1+1@v1.36.8)
  set target=v1.37.4

  expect undone
}
"#;
    let kup = Kup::new().with("my.kup", text).with("base.kup", text.replace("on failure { rollback }", ""));
    let checked = kup.run("check my.kup").exits(0);
    assert!(!checked.stderr.contains("K0808"), "{}", checked.stderr);
    kup.run("test my.kup").exits(0);
    kup.run("test base.kup").exits(2).prints("paused");
}

#[test]
fn only_a_step_that_could_have_an_undo_is_reported_for_lacking_one() {
    let handler = "on failure { continue failures=failures }";
    let plan = format!("plan my.kup {MINOR}");
    let ran = copy(handler, "on failure { rollback }").run(&plan).exits(0);
    assert!(!format!("{}{}", ran.stdout, ran.stderr).contains("K0808"), "{ran:?}");

    let command = "stage last { run command \"app-limit 200\" on=local }\non failure { rollback }";
    copy(handler, command).run("check my.kup").says("K0808");
}

#[test]
fn an_unedited_copy_is_accepted_also_with_other_spacing() {
    let shipped = include_str!("../../playbooks/kubeadm-minor.kup");
    let respaced = format!("# Our copy.\n{}", shipped.replace("kubelet, kubectl", "kubelet,kubectl"));
    for text in [shipped, &respaced] {
        Kup::new().with("my.kup", text).run(&format!("plan my.kup {MINOR} --rollback-window 1h")).exits(0);
    }
}

#[test]
fn a_copy_says_where_its_snapshot_is() {
    let kup = Kup::new().with("books/my.kup", include_str!("../../playbooks/kubeadm-minor.kup"));
    kup.run(&format!("plan books/my.kup {MINOR}")).exits(0).prints("snapshot into ./books/snapshots");
    kup.run(&format!("plan books/my.kup {MINOR} --set snapshots=/srv/a")).exits(0).prints("into /srv/a");
    kup.run(&format!("plan std/kubeadm-minor {MINOR}")).exits(0).prints("snapshot into ./snapshots");
}

#[test]
fn the_last_screen_says_where_the_snapshot_is() {
    if !tool::has(&["script"]) {
        return;
    }
    let kup = Kup::new().with("books/my.kup", include_str!("../../playbooks/kubeadm-minor.kup"));
    let line =
        format!("{} run books/my.kup --set target=v1.37.4 --sim 1+0@v1.36.8 --yes --color never", binary());
    let screen = kup.output(Command::new("script").args(["-qefc", &line, "/dev/null"])).exits(0).stdout;
    let screen = Vec::from_iter(screen.split_whitespace()).join(" ");
    assert!(screen.contains("The etcd snapshot would be in ./books/snapshots."), "{screen}");
}
