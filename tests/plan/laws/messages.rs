//! Tests of what the laws refuse and accept, and of the changes that their messages propose.

use dsl::explanation::explanations;

use crate::support::{Kup, side_by_side};

const CLUSTER: &str = "--sim 3+3@v1.33.4";

const EXTERNAL_ETCD: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// Returns an environment with the playbook `my.kup`.
fn playbook(uses: &str, stages: &str) -> Kup {
    let uses = if uses.is_empty() { String::new() } else { format!("use {uses}\n") };
    Kup::new().with("my.kup", format!("{uses}playbook \"p\"\n{stages}\n"))
}

fn each(set: &str, steps: &[&str]) -> String {
    format!("stage s {{\n  each node in {set} {{\n    {}\n  }}\n}}", steps.join("\n    "))
}

/// Returns the number of errors that `kup check` prints.
fn errors(kup: &Kup) -> usize {
    kup.run("check my.kup").stderr.matches("error[").count()
}

#[test]
fn each_right_example_of_kup_explain_passes_kup_check() {
    let wrong = side_by_side(explanations(), |page| {
        let blocks = page.text.split("```kup right").skip(1).filter_map(|rest| rest.split("```").next());
        let files = blocks.filter_map(|block| block.split_once('\n'));
        let files: Vec<(&str, &str)> = files
            .map(|(name, text)| (if name.is_empty() { "example.kup" } else { name.trim() }, text))
            .collect();
        let Some((first, _)) = files.first() else { return Vec::new() };
        let kup = files.iter().fold(Kup::new(), |kup, (name, text)| kup.with(name, text));
        let ran = kup.run(&format!("check {first} --deny warnings"));
        (ran.code != 0).then(|| format!("{}: {}", page.code, ran.stderr)).into_iter().collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn check_and_plan_refuse_an_undo_that_reboots_a_full_node_and_the_proposed_change_works() {
    let change = "run command \"tune\" { undo { reboot always=true } }";
    playbook("", &each("workers", &["drain", change, "uncordon"])).run("check my.kup").exits(0);

    // An undo of the user replaces the drain that kup would add.
    let own = "uncordon { undo { read command \"true\" } }";
    let kup = playbook("", &each("workers", &["drain", change, own]));
    kup.run("check my.kup")
        .exits(2)
        .says("error[K0806]: during a rollback")
        .says("`uncordon { undo { drain } }`");
    kup.run(&format!("plan my.kup {CLUSTER}")).exits(4).says("error[K0806]: during a rollback");
    let kup = playbook("", &each("workers", &["drain", change, "uncordon { undo { drain } }"]));
    kup.run(&format!("run my.kup {CLUSTER} --yes")).exits(0);
    kup.run("rollback --yes").says("rolled back");
}

#[test]
fn the_run_waits_before_it_drains_the_last_worker() {
    let leave = each("workers", &["drain", "delete node"]);
    let kup = playbook("std/replace", &leave);
    let ran = kup.run("check my.kup").exits(2).says("deletes all 2 schedulable workers");
    assert!(!ran.stderr.contains("K1022"), "{}", ran.stderr);
    let kup = playbook("std/replace", &format!("stage grow {{ run command \"true\" on=local }}\n{leave}"));
    kup.run(&format!("plan my.kup {CLUSTER}"))
        .exits(0)
        .prints("kup waits for a new worker before deleting the last one");
    let ran = kup.run(&format!("run my.kup {CLUSTER} --yes")).exits(3);
    ran.prints("w3 waits drain: waiting for room").prints("w1 was deleted");

    // The rule also holds if no pod needs room.
    let empty =
        "version = \"v1.33.4\"\ncontrol_plane = 3\nworkload = []\n[[pool]]\nname = \"w\"\ncount = 3\n";
    let ran = kup.with("empty.toml", empty).run("run my.kup --sim empty.toml --yes").exits(3);
    ran.prints("w3 is the last schedulable worker");
}

#[test]
fn the_hints_for_a_missing_drain_lead_to_a_safe_playbook() {
    let kup = playbook("", &each("workers", &["reboot"]));
    kup.run("check my.kup")
        .exits(2)
        .says("add `drain` before this step, and `uncordon` after the node's last step");
    let kup = playbook("", &each("workers", &["run command \"kubectl drain ${node}\" on=local", "reboot"]));
    kup.run("check my.kup").exits(2).says("`ensures drained(node)`");
    let ran = playbook("", &each("workers", &["drain", "reboot"])).run("check my.kup").exits(2);
    assert!(!ran.stderr.contains("100%"), "{}", ran.stderr);
    ran.says("add `uncordon` after each worker's last step").says("`delete node`");
}

#[test]
fn the_hints_for_a_missing_snapshot_name_the_module_the_claim_and_the_condition() {
    let upgrade = "stage servers { upgrade control planes to=v1.34.2 }";
    let check = |uses: &str, backup: &str| {
        playbook(uses, &format!("stage backup {{ {backup} }}\n{upgrade}")).run("check my.kup").exits(2)
    };
    check("std/kubeadm", "run command \"backup\" on=local")
        .says("from `std/etcd`")
        .says("`ensures snapshot(cluster)`");
    check("std/kubeadm, std/etcd", "if count(workers) > 9 { etcd snapshot into=\"./s\" }")
        .says("a snapshot in an `if`");
}

#[test]
fn an_upgrade_by_an_own_script_needs_a_claim() {
    let servers = each("control_plane", &["run script \"./up.sh\" args=\"1.34.2\""]);
    let kup = playbook("std/kubeadm", &format!("{servers}\nstage workers {{ upgrade workers to=v1.34.2 }}"));
    let kup = kup.with("up.sh", "#!/bin/sh\n");
    kup.run("check my.kup").exits(2).says("K0801").says("`ensures apiserver(node)`");
    kup.run(&format!("plan my.kup {CLUSTER}")).exits(4).says("`ensures apiserver(node)`");
}

#[test]
fn a_kubelet_from_the_same_repository_is_a_patch_release() {
    let steps = ["package repository minor=v1.33", "install kubelet version=v1.33.7", "restart kubelet"];
    playbook("", &each("workers", &steps[1..])).run("check my.kup").exits(0);
    playbook("", &each("workers", &steps)).run("check my.kup").exits(2).says("K0806");
}

#[test]
fn two_loops_over_the_same_nodes_are_one_error() {
    let stage = |name: &str, set: &str| {
        format!("stage {name} after start {{ each node in {set} {{ reboot drained }} }}\n")
    };
    let zones = stage("a", "workers where zone == \"a\"") + &stage("b", "workers where zone == \"b\"");
    assert_eq!(errors(&playbook("", &zones)), 0);
    assert_eq!(errors(&playbook("", &(zones + &stage("c", "workers")))), 1);
}

#[test]
fn steps_in_a_parallel_block_disturb_each_other() {
    let check = |steps: &[&str]| playbook("", &each("workers", steps)).run("check my.kup");
    let install = "run command \"apt-get install -y linux\"";
    let all = ["parallel {", "drain", install, "reboot", "}", "uncordon"];
    check(&all).exits(2).says("so that `reboot` runs after `drain`");
    let two = ["drain", "parallel {", install, "reboot", "}", "uncordon"];
    check(&two).exits(2).says("`reboot` can run on w1 during `run command");
    check(&["drain", "parallel {", "read command \"date\"", install, "}", "reboot", "uncordon"]).exits(0);
}

#[test]
fn hosts_outside_of_kubernetes_need_no_drain() {
    let kup = playbook("", &each("etcd", &["reboot always=true"])).with("etcd.toml", EXTERNAL_ETCD);
    kup.run("check my.kup").exits(0).says("warning[K0806]");
    kup.run("plan my.kup --sim ./etcd.toml").exits(0);
    kup.run(&format!("plan my.kup {CLUSTER}")).exits(4).says("error[K0806]");
    let kup = playbook("", &each("etcd", &["drain", "run command \"true\"", "uncordon"]));
    kup.with("etcd.toml", EXTERNAL_ETCD).run("run my.kup --sim ./etcd.toml --yes").exits(0);
    let kup =
        playbook("", &each("nodes", &["reboot always=true"])).with("hosts.toml", "hosts = [\"a\", \"b\"]\n");
    kup.run("check my.kup").exits(0).says("warning[K0806]");
    kup.run("plan my.kup --sim ./hosts.toml").exits(0);
    playbook("", &each("nodes", &["reboot always=true", "wait healthy"])).run("check my.kup").exits(2);
}

#[test]
fn a_plan_names_the_outage_of_two_etcd_members() {
    let kup = playbook("", &each("control_plane", &["reboot drained always=true"]));
    kup.run("plan my.kup --sim 2+2@v1.33.4").exits(0).prints("a two-member etcd cluster loses quorum");
    assert!(!kup.run(&format!("plan my.kup {CLUSTER}")).stdout.contains("will be down"));
}

#[test]
fn a_restore_needs_all_members_stopped() {
    let check = |set: &str, pods: &str| {
        let stop = each(set, &[&format!("stop static pods {pods}")]);
        let restore = format!("stage restore {{ each node in {set} {{ etcd restore from=\"./s.db\" }} }}");
        playbook("std/etcd", &format!("{stop}\n{restore}")).run("check my.kup")
    };
    check("control_plane where name == \"cp2\"", "etcd, kube-apiserver")
        .exits(2)
        .says("etcd is still running on cp1");
    check("control_plane", "etcd").exits(2).says("kube-apiserver is still running on cp1");
    check("control_plane", "etcd, kube-apiserver").exits(0);
}
