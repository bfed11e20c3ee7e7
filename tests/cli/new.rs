//! `kup new`: the created playbook works without changes.

use std::fs;

use crate::support::Kup;

#[test]
fn a_new_playbook_can_be_checked_planned_and_run_without_changes() {
    let kup = Kup::new();
    kup.run("new").exits(0).prints("playbook.kup: written").says("next: kup plan playbook.kup --sim");
    let ran = kup.run("check playbook.kup --deny warnings").exits(0);
    assert_eq!(ran.stderr, "");
    kup.run("fmt --check playbook.kup").exits(0);
    kup.run("plan playbook.kup --sim").exits(0).prints("systemctl restart containerd");
    kup.run("run playbook.kup --sim --yes").exits(0);
    let text = fs::read_to_string(kup.path("playbook.kup")).unwrap();
    assert!(text.contains("kup plan playbook.kup --sim") && !text.contains("FILE"), "{text}");
}

#[test]
fn an_existing_file_is_not_overwritten() {
    let kup = Kup::new().with("my.kup", "# mine\n");
    kup.run("new my.kup").exits(2).says("`my.kup` already exists").says("choose another name");
    assert_eq!(fs::read_to_string(kup.path("my.kup")).unwrap(), "# mine\n");
    kup.run("new nowhere/my.kup").exits(2).says("cannot write `nowhere/my.kup`");
    let ran = kup.run_args(&["new", "a b.kup"]).exits(0);
    assert!(ran.stderr.contains("kup plan 'a b.kup' --sim"), "{}", ran.stderr);
    kup.run_args(&["check", "a b.kup"]).exits(0);
}
