//! A simulated cluster that stays: `--sim run:ID` lets several runs work on it, as in a fire drill.

use std::fs::{self, File};

use super::simulation::killed_after;
use crate::support::{Kup, Ran};

const MARK: &str = "playbook \"Mark\"\nstage one {\n  \
    run command \"touch /tmp/mark\" on=first(workers) unless=\"test -e /tmp/mark\" { allow undo-or-say-so \"a mark\" }\n}\n";
const ASK: &str = "playbook \"Ask\"\nstage one {\n  approve \"well?\"\n  cordon first(workers)\n  \
    read command \"test -e /tmp/mark\" on=first(workers) { retry 0 }\n  uncordon first(workers)\n}\n";
const READ: &str =
    "playbook \"Read\"\nstage one { read command \"app --version\" on=first(workers) { retry 0 } }\n";

/// Returns the ID of the run that a command has worked on. Fails if kup could not rebuild the cluster.
#[track_caller]
pub(crate) fn id(ran: &Ran) -> String {
    assert!(!ran.stderr.contains("failed on replay"), "{}", ran.stderr);
    let path = ran.stderr.lines().find_map(|line| line.strip_prefix("journal: ")).expect(&ran.stderr);
    path.rsplit('/').next().unwrap().to_string()
}

/// Returns the first command in backticks that runs a playbook, without `kup`.
#[track_caller]
fn proposed(text: &str, playbook: &str) -> String {
    let start = text.find(&format!("`kup run {playbook} ")).expect(text);
    text[start + "`kup ".len()..].split('`').next().unwrap().to_string()
}

/// Starts a run with a playbook that waits for an approval.
fn started() -> (Kup, String) {
    let kup = Kup::new().with("ask.kup", ASK).with("mark.kup", MARK).with("read.kup", READ);
    let first = id(&kup.run("run ask.kup --sim 1+1@v1.33.4 --yes").exits(3));
    (kup, first)
}

#[test]
fn a_broken_upgrade_finishes_after_a_backup_a_replacement_and_a_restore() {
    let kup = Kup::new();
    let upgrade = "run std/kubeadm-minor --set target=v1.34.2 --yes";
    let broken = kup.run(&format!("{upgrade} --sim 3+2@v1.33.4 --fault F16@cp2")).exits(3);
    let first = id(&broken);
    let replace = proposed(&broken.stdout, "std/node-replace");
    assert_eq!(replace, format!("run std/node-replace --set old=cp3 --set gone=true --sim run:{first}"));

    let backup = kup.run(&format!("run std/etcd-backup --sim run:{first} --yes")).exits(0);
    let restore = proposed(&backup.stderr, "std/etcd-restore");

    let replacement = id(&kup.run(&format!("{replace} --yes")).exits(3));
    id(&kup.run(&format!("approve {replacement}")).exits(0).prints("cp3 done join node"));

    let restoration = id(&kup.run(&format!("{restore} --yes")).exits(3));
    id(&kup.run(&format!("approve {restoration}")).exits(0));

    let resumed = kup.run(&format!("resume {first} --yes")).exits(0);
    id(&resumed.says("on real machines, kup would stop here: cp3 has been replaced by a different machine"));
    let copy = kup.run(&format!("capture --sim run:{first}")).exits(0);
    assert!(
        copy.stdout.contains("version = \"v1.34.2\"") && !copy.stdout.contains("v1.33"),
        "{}",
        copy.stdout
    );
    assert_eq!(copy.stderr, "");
}

#[test]
fn each_run_sees_the_changes_of_the_others() {
    let (kup, first) = started();
    let second =
        id(&kup.run(&format!("run mark.kup --sim run:{first} --yes")).exits(0).says("done: 1 change"));
    // Each of its runs names the cluster.
    kup.run(&format!("run mark.kup --sim run:{second} --yes")).exits(0).says("done: 0 changes");
    id(&kup.run(&format!("approve {first}")).exits(0));
    kup.run(&format!("rehearse mark.kup --sim run:{first} --seeds 0"))
        .exits(0)
        .prints(&format!("cluster: a copy of the simulated cluster run:{first}, 2 nodes"));
    // Another cluster does not have the file.
    let other = id(&kup.run("run ask.kup --sim 1+1@v1.33.4 --yes").exits(3));
    kup.run(&format!("approve {other}")).exits(3);
}

#[test]
fn a_later_run_adds_faults_and_answers_that_stay() {
    let (kup, first) = started();
    let read = "run read.kup --yes";
    let sim = format!("--sim run:{first}");
    let missing = kup.run(&format!("{read} {sim}")).exits(3);
    missing.prints("set its output with --answer 'app --version=TEXT'");
    let args =
        ["run", "read.kup", "--yes", "--sim", &format!("run:{first}"), "--answer", "app --version=2.3"];
    kup.run_args(&args).exits(0);
    kup.run(&format!("{read} {sim} --fault F41@w1")).exits(0).says("fault F41@w1 did not occur");
    let lost = kup.run(&format!("run mark.kup --yes {sim} --fault F56@w1")).exits(3);
    assert!(!lost.stderr.contains("did not occur"), "{}", lost.stderr);
    let replace = kup.run(&format!("run std/node-replace --set old=w1 --set gone=true --yes {sim}")).exits(3);
    kup.run(&format!("approve {}", id(&replace))).exits(0).prints("w1 done join node");
    kup.run(&format!("{read} {sim}")).exits(0);
}

#[test]
fn only_one_kup_works_on_a_cluster() {
    let (kup, first) = started();
    let mark = format!("run mark.kup --sim run:{first} --yes");
    let file = File::open(kup.state().join("runs").join(&first).join("simulation.jsonl")).unwrap();
    file.lock().unwrap();
    for line in [&mark, &format!("approve {first}")] {
        kup.run(line).exits(7).says(&format!("the simulated cluster from run {first} is in use"));
    }
    drop(file);
    let all: Vec<_> = (0..3).map(|_| kup.begin(&mark)).collect();
    let all: Vec<Ran> = all.into_iter().map(|child| kup.ended(child)).collect();
    assert!(all.iter().all(|ran| matches!(ran.code, 0 | 7)), "{all:#?}");
    assert_eq!(all.iter().filter(|ran| ran.stderr.contains("done: 1 change")).count(), 1, "{all:#?}");
    id(&kup.run(&format!("approve {first}")).exits(0));
}

#[test]
fn an_interrupted_run_keeps_the_cluster_until_it_is_resumed() {
    let (kup, first) = started();
    let second = id(&kup.run(&format!("run mark.kup --sim run:{first} --yes")).exits(0));
    killed_after(&kup.state().join("runs").join(&second), 3);
    kup.run(&format!("approve {first}")).exits(7).says(&format!("continue it with `kup resume {second}`"));
    kup.run(&format!("resume {second} --yes")).exits(0);
    id(&kup.run(&format!("approve {first}")).exits(0));
}

#[test]
fn the_runs_of_a_cluster_are_only_removed_together() {
    let (kup, first) = started();
    let second = id(&kup.run(&format!("run mark.kup --sim run:{first} --yes")).exits(0));
    kup.run("runs prune --keep 0").exits(0).says("0 runs removed");
    let folder = kup.state().join("runs").join(&second);
    let moved = kup.path("moved");
    fs::rename(&folder, &moved).unwrap();
    kup.run(&format!("approve {first}")).exits(8).says(&format!("depends on run {second}, which is missing"));
    fs::rename(&moved, &folder).unwrap();
    kup.run(&format!("approve {first}")).exits(0);
    kup.run("runs prune --keep 0").exits(0).says("2 runs removed");
}

#[test]
fn a_wrong_cluster_is_refused() {
    let (kup, first) = started();
    kup.run("plan mark.kup --sim run:").exits(2).says("is missing a run ID");
    kup.run("plan mark.kup --sim run:1999").exits(2).says("1999");
    kup.run(&format!("plan mark.kup --sim {first}")).exits(2).says("use `--sim run:ID`");
    kup.run(&format!("plan mark.kup --sim run:{first} --seed 3")).exits(2).says("uses seed 0");
    kup.run(&format!("plan mark.kup --sim run:{first} --fault F56@w9")).exits(2).says("has no node `w9`");
}
