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
fn a_rollback_window_drops_no_policy_of_the_loop() {
    let plan = format!("plan my.kup {MINOR} --set rollback_window=1h --steps --json");
    let each = "each node in control_plane {";
    for (from, to, shown) in [
        ("else { drain }", "else { drain { timeout 2h } }", "\"timeout_ms\":7200000"),
        (each, "each node in control_plane { window \"Sun 01:00-05:00 UTC\"", "Sun 01:00-05:00 UTC"),
        (each, "each node in control_plane { approve \"Go on?\"", "Go on?"),
    ] {
        copy(from, to).run(&plan).exits(0).prints(shown);
    }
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
