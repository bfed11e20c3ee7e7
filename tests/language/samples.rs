//! Playbooks in `tests/runbooks/samples`, written as a user would write them with only the reference. Those for plain
//! hosts run over real ssh without a cluster, the others on simulated clusters.

use std::fs;

use crate::cli::{changes, run_id};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran, repository, snapshot};

const HOSTS: &str = include_str!("../runbooks/samples/hosts.kup");
const BINARIES: &str = include_str!("../runbooks/samples/binaries.kup");
const HOPS: &str = include_str!("../runbooks/samples/hops.kup");
const RESTORE: &str = include_str!("../runbooks/samples/restore.kup");

/// Runs a playbook. `dir` is the directory of the test, which all hosts share with kup.
fn run_sample(kup: &Kup, line: &str) -> Ran {
    let dir = kup.path("").display().to_string();
    kup.run(&format!("run {line} --yes {OPTIONS} --set dir={}", dir.trim_end_matches('/')))
}

fn text(kup: &Kup, path: &str) -> String {
    fs::read_to_string(kup.path(path)).unwrap()
}

#[test]
fn the_samples_have_no_warnings_and_are_formatted() {
    let folder = repository().join("tests/runbooks/samples");
    for file in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path().display().to_string()) {
        if file.ends_with(".kup") {
            Kup::new().run_args(&["check", &file, "--deny", "warnings"]).exits(0);
            Kup::new().run_args(&["fmt", "--check", &file]).exits(0);
        }
    }
}

#[test]
fn a_cluster_is_upgraded_by_three_minor_versions() {
    let kup = Kup::new().with("hops.kup", HOPS);
    let line = "run hops.kup --yes --json --set target=v1.34.2 --sim";
    let ran = kup.run(&format!("{line} 3+4@v1.31.4 --fault F40@cp2 --fault F41@w3")).exits(0);
    let all = changes(&ran);
    let count = |what: &str| all.iter().filter(|one| *one == what).count();
    assert_eq!(
        (count("etcd snapshot on cp1"), count("restart kubelet on cp3")),
        (3, 3),
        "for each minor version"
    );
    for worker in ["w1", "w2", "w3", "w4"] {
        assert_eq!(count(&format!("restart kubelet on {worker}")), 1, "{worker} must be upgraded once");
    }
    let last = all.iter().rposition(|one| one == "kubeadm upgrade node on cp3");
    assert!(last < all.iter().position(|one| one.ends_with(" on w1")), "{all:?}");
    assert_eq!(changes(&kup.run(&format!("{line} 3+4@v1.34.2")).exits(0)), [""; 0]);
}

#[test]
fn etcd_is_restored_after_two_approvals() {
    let kup = Kup::new().with("restore.kup", RESTORE).with("before.db", snapshot());
    let first = kup.run("run restore.kup --yes --json --sim 3+2@v1.33.4 --set snapshot=before.db").exits(3);
    assert_eq!(changes(&first), [""; 0], "nothing changes before the first approval");
    let approve = |code| changes(&kup.run(&format!("approve {} --json", run_id(&kup))).exits(code));
    let on = |verb: &str| ["cp1", "cp2", "cp3"].map(|node| format!("{verb} on {node}"));
    assert_eq!(approve(3), on("stop static pods"));
    assert_eq!(approve(3), on("etcd restore"));
    assert_eq!(approve(0), [on("start static pods"), on("start static pods")].concat());
}

#[test]
fn only_hosts_with_another_setting_are_changed_and_a_failure_is_rolled_back() {
    let kup = Kup::new()
        .with("hosts.kup", HOSTS)
        .with("a/threads", "4\n")
        .with("b/threads", "8\n")
        .with("c/threads", "2\n");
    let Some(_hosts) = Hosts::start(&kup, &["a", "b", "c"]) else { return };
    let ran = run_sample(&kup, "hosts.kup --set threads=8").exits(0);
    ran.prints("a done ‹now› -> 8 threads")
        .prints("b when `now != \"${threads}\"` is false")
        .prints("c done ‹now› -> 8 threads")
        .says("done: 4 changes");
    assert_eq!((text(&kup, "a/threads"), text(&kup, "c/log")), ("8\n".into(), "restarted with 8\n".into()));
    run_sample(&kup, "hosts.kup --set threads=8").exits(0).says("already up to date");
    assert!(!kup.path("b/log").exists());
    // No host is well with so many, so the first one that is tried has its own number again.
    run_sample(&kup, "hosts.kup --set threads=200").exits(5).says("failed, and rolled back");
    assert_eq!((text(&kup, "a/threads"), text(&kup, "b/threads")), ("8\n".into(), "8\n".into()));
    assert_eq!(text(&kup, "a/log"), "restarted with 8\nrestarted with 200\nrestarted with 8\n");
}

#[test]
fn a_binary_that_does_not_start_is_replaced_by_the_previous_one_on_every_host() {
    let one = "#!/bin/sh\necho 1\n";
    let two = "#!/bin/sh\n# 2\ncase $0 in */b/*) exit 1;; esac\n";
    let three = "#!/bin/sh\necho 3\n";
    let kup = Kup::new().with("binaries.kup", BINARIES).with("builds/2", two).with("builds/3", three);
    let kup = ["a", "b"].iter().fold(kup, |kup, host| kup.with(&format!("{host}/app"), one));
    let Some(_hosts) = Hosts::start(&kup, &["a", "b"]) else { return };
    let rollout = |build: &str, content: &str| {
        let hash = engine::hash::of(content);
        let source = kup.path("builds").join(build).display().to_string();
        run_sample(&kup, &format!("binaries.kup --set source={source} --set sha256={hash}"))
    };
    let apps = || (text(&kup, "a/app"), text(&kup, "b/app"));
    rollout("2", two).exits(5).prints("b failed").says("failed, and rolled back");
    assert_eq!(apps(), (one.into(), one.into()));
    rollout("3", two).exits(5).prints("app.new: FAILED");
    assert_eq!(apps(), (one.into(), one.into()), "a binary with a wrong hash must not be used");
    rollout("3", three).exits(0).says("done: 4 changes");
    assert_eq!(apps(), (three.into(), three.into()));
    assert_eq!(text(&kup, "a/app.prev"), one);
    rollout("3", three).exits(0).says("already up to date");
}
