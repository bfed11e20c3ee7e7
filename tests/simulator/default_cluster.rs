//! `--sim` without a shape: the version of the cluster follows the target.

use std::process::Command;

use operations::options::sim::{EXAMPLE_TARGET, EXAMPLE_VERSION};

use crate::support::{Kup, binary};

const BOOK: &str = "playbook \"Look\"\n\nparam target: version = first(control_plane).apiserver  # such as v1.34.2\n\n\
                    stage look { check version skew to=target }\n\n\
                    test \"it ends\" {\n  on sim(1+1@v1.33.4)\n  expect done\n}\n";

#[track_caller]
fn simulates(kup: &Kup, line: &str, version: &str) {
    let plan = kup.run(&format!("{line} --json")).exits(0).json();
    assert_eq!(plan[0]["cluster"]["name"], format!("3+5@{version}"), "{line}");
}

#[test]
fn without_a_target_the_cluster_has_the_version_of_the_examples() {
    let kup = Kup::new().with("a.kup", BOOK);
    for line in ["plan a.kup --sim", "plan --sim a.kup", "plan std/etcd-backup --sim"] {
        simulates(&kup, line, EXAMPLE_VERSION);
    }
}

#[test]
fn the_cluster_is_one_minor_version_before_the_target() {
    let kup = Kup::new().with("a.kup", BOOK);
    simulates(&kup, &format!("upgrade --dry-run --sim {EXAMPLE_TARGET}"), EXAMPLE_VERSION);
    kup.run("plan a.kup --sim --set target=v1.36.8").exits(0).prints("3+5@v1.35.");
    // Without a kubeconfig, a rehearsal takes the same cluster.
    kup.run("rehearse a.kup --set target=v1.36.8 --seeds 1 --faults none").exits(0).prints("3+5@v1.35.");
}

#[test]
fn the_playbook_for_patches_gets_the_minor_version_of_its_target() {
    simulates(&Kup::new(), "plan std/kubeadm-patch --set target=v1.36.8 --sim", "v1.36.0");
}

#[test]
fn the_cluster_follows_the_target_wherever_it_is_written() {
    let kup = Kup::new()
        .with("a.kup", BOOK)
        .with("fixed.kup", "playbook \"Look\"\n\nstage look { check version skew to=v1.34.2 }\n")
        .with("extension.kup", "set target=v1.34.2\n")
        .with("values.toml", "target = \"v1.34.2\"\n")
        .with("target.txt", "v1.34.2\n");
    for line in [
        "upgrade v1.34 --dry-run",
        "plan a.kup --set target=1.34.2-1.1",
        "plan a.kup --values values.toml",
        "plan a.kup --set-file target=target.txt",
        "plan a.kup --with extension.kup",
        "plan fixed.kup",
    ] {
        simulates(&kup, &format!("{line} --sim"), "v1.33.13");
    }
    let piped = format!("'{}' plan a.kup --sim --values <(cat values.toml)", binary());
    kup.output(Command::new("bash").args(["-c", &piped])).prints(EXAMPLE_VERSION).prints("v1.34.2");
    simulates(&kup.env("KUP_PARAM_target", "v1.34.2"), "plan a.kup --sim", "v1.33.13");
}

#[test]
fn a_run_with_a_key_keeps_the_default_cluster_of_its_start() {
    let kup = Kup::new().with("a.kup", BOOK);
    kup.run("run a.kup --yes --key old --sim 3+5@v1.33.4").exits(0);
    kup.run("run a.kup --yes --key old --sim").exits(0).says("has already finished");
    kup.run("run a.kup --yes --key small --sim 1+1@v1.33.4").exits(0);
    kup.run("run a.kup --yes --key small --sim").exits(2).says("`--sim` has changed from `1+1@v1.33.4`");
}
