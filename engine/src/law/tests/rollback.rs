//! The steps of `undo` blocks obey the laws, in the order of a rollback.

use super::*;

const NONE: [&str; 0] = [];

/// An own undo replaces the drain that kup would add.
const WITHOUT_DRAIN: &str = "uncordon { undo { read command \"tell\" } }";

/// Writes a command with an `undo` block.
fn command(undo: &[&str]) -> String {
    format!("run command \"do\" {{ undo {{ {} }} }}", undo.join("\n"))
}

fn on_workers(steps: &[&str]) -> Vec<String> {
    broken(&cluster(OLD, OLD), &each("workers", steps))
}

fn on_servers(steps: &[&str]) -> Vec<String> {
    broken(&cluster(OLD, OLD), &each("control_plane", steps))
}

#[test]
fn an_undo_block_finds_its_node_uncordoned() {
    let reboots = command(&["reboot always=true"]);
    assert_eq!(on_workers(&["drain", &reboots, "uncordon"]), NONE, "kup drains the node again");

    let stages = each("workers", &["drain", &reboots, WITHOUT_DRAIN]);
    let cluster = cluster(OLD, OLD);
    let found = violations(&planned(&cluster, &stages, &[]), &cluster).remove(0);
    assert_eq!(found.text, "during a rollback, `reboot` can run on w1 after the node is uncordoned");
    assert_eq!(found.schedule, ["w1: run command do", "w1: uncordon", "w1: reboot always=true (undo)"]);
    assert!(found.fix.contains("`uncordon { undo { drain } }`"), "{}", found.fix);
    assert_eq!(on_workers(&["drain", &reboots, "uncordon { undo { drain } }"]), NONE);
    assert_eq!(on_workers(&["drain", &reboots, "uncordon { undo { cordon } }"]), ["drain-first 4"]);
    assert_eq!(on_workers(&["drain", "reboot", "uncordon { undo { reboot } }"]), ["drain-first 5"]);
}

#[test]
fn a_repeated_reboot_gets_its_drain_after_the_undo_of_a_later_one() {
    let steps = ["drain", "write file \"/etc/a\" text=\"new\"", "reboot always=true", "drain", "uncordon"];
    assert_eq!(on_workers(&steps), NONE);
}

#[test]
fn an_undo_block_can_drain_its_node_itself() {
    assert_eq!(on_workers(&[&command(&["reboot"])]), ["drain-first 3"]);
    assert_eq!(on_workers(&[&command(&["reboot drained"])]), NONE);
    assert_eq!(on_workers(&[&command(&["drain", "uncordon", "reboot"])]), ["drain-first 3"]);
    assert_eq!(on_workers(&[&command(&["reboot { allow drain-first \"empty\" }"])]), NONE);
}

#[test]
fn a_rollback_drains_again_for_a_task_that_needs_it() {
    let task = |undo: &str| {
        let step = command(&[undo]).replace("\"do\"", "\"do\" on=node");
        format!("\ntask change (node: node = here)\n  needs drained(node)\n{{ {step} }}")
    };
    let stages = each("workers", &["drain", "change", "uncordon"]) + &task("reboot node");
    assert_eq!(broken(&cluster(OLD, OLD), &stages), NONE);
    // The claims of a task also count in an `undo` block.
    let stages = each("workers", &[&command(&["change"])]) + &task("run command \"back\" on=node");
    assert_eq!(broken(&cluster(OLD, OLD), &stages), ["drain-first 3"]);
}

#[test]
fn no_rollback_passes_a_change_without_an_undo() {
    let reboots = command(&["reboot"]);
    assert_eq!(on_workers(&["drain", &reboots, "run command \"once\"", WITHOUT_DRAIN]), NONE);
    assert_eq!(on_workers(&["drain", &reboots, WITHOUT_DRAIN, "run command \"once\""]), ["drain-first 4"]);
}

#[test]
fn a_rollback_must_return_each_node_before_the_next_one() {
    let stop = "stop static pods kube-apiserver";
    assert_eq!(on_servers(&[&command(&[stop])]), ["one-control-plane-at-a-time 3"]);
    assert_eq!(on_servers(&[&command(&[stop, "start static pods kube-apiserver"])]), NONE);
    // The undo of the first step starts the pods again.
    assert_eq!(on_servers(&[stop, &command(&[stop]), "start static pods kube-apiserver"]), NONE);
    assert_eq!(on_workers(&[&command(&["drain", "reboot"])]), ["budget 3"]);
    let stays = ["drain { undo { wait healthy } }", "reboot", "uncordon { undo { drain } }"];
    assert_eq!(on_workers(&stays), ["budget 5"]);
    let all = "stage s { run command \"do\" on=local { undo { each node in control_plane { drain } } } }";
    assert_eq!(broken(&cluster(OLD, OLD), all), ["one-control-plane-at-a-time 1"]);
}

#[test]
fn an_undo_block_keeps_the_versions_together() {
    let install = |version: &str| {
        let steps = ["drain", &format!("install kubelet version={version} down=allow"), "uncordon"];
        on_workers(&[&command(&steps)])
    };
    assert_eq!(install("v1.32.1"), NONE);
    assert_eq!(install(NEW), ["no-skew 3"]);
    assert_eq!(install("v1.29.1"), ["no-skew 3"]);
    let back = |version: &str| {
        let undo = format!("restore static pods to={version}");
        let upgrade = format!("kubeadm upgrade apply to={NEW} {{ undo {{ {undo} }} }}");
        let stages =
            format!("stage backup {{ etcd snapshot into=\"./s\" }}\n{}", each("control_plane", &[&upgrade]));
        broken(&cluster(OLD, OLD), &stages)
    };
    assert_eq!(back(OLD), NONE);
    assert_eq!(back("v1.32.1"), ["one-minor-at-a-time 4"]);
}

#[test]
fn an_undo_block_needs_a_snapshot_like_a_step() {
    let restores = command(&["restore static pods to=v1.33.1"]);
    assert_eq!(on_servers(&[&restores]), ["snapshot-first 3"]);
}

#[test]
fn an_undo_block_leaves_enough_nodes() {
    assert_eq!(on_servers(&[&command(&["etcd remove member"])]), ["one-control-plane-at-a-time 3"]);
    let replace = ["drain", "etcd remove member", "reset node", "delete node", "join node"];
    assert_eq!(on_servers(&[&command(&replace)]), NONE);
    let mut cluster = cluster(OLD, OLD);
    cluster.nodes.retain(|_, node| !node.control_plane);
    let deletes = command(&["drain", "delete node"]);
    assert_eq!(broken(&cluster, &each("workers", &[&deletes])), ["budget 3"]);
    assert_eq!(broken(&cluster, &each("rest(workers)", &[&deletes])), NONE);
}

#[test]
fn an_undo_block_restores_etcd_only_with_all_members_stopped() {
    let steps = [
        "stop static pods etcd, kube-apiserver",
        "etcd restore from=\"./s\"",
        "start static pods etcd, kube-apiserver",
    ];
    assert_eq!(on_servers(&[&command(&steps)]), ["needs-first 3"]);
    let loops = steps.map(|step| format!("each node in control_plane {{ {step} }}")).join("\n");
    let all = format!("stage s {{ run command \"do\" on=local {{ undo {{ {loops} }} }} }}");
    assert_eq!(broken(&cluster(OLD, OLD), &all), NONE);
}
