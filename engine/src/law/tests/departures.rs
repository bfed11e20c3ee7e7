//! Nodes that leave the cluster still count.

use super::*;
use crate::law::{LawGuard, LiveCluster};

const NONE: [&str; 0] = [];

const LEAVE: [&str; 4] = ["drain", "etcd remove member", "reset node", "delete node"];

/// Returns a cluster with this number of control plane nodes, which take no pods.
fn with_servers(count: usize) -> Inventory {
    let mut cluster = cluster(OLD, OLD);
    let taints = vec!["node-role.kubernetes.io/control-plane=:NoSchedule".to_string()];
    let like = Node { taints, ..cluster.nodes[0].clone() };
    cluster.nodes.retain(|_, node| !node.control_plane);
    for i in 0..count {
        let name = format!("cp{}", i + 1);
        cluster.nodes.shift_insert(i, name.clone(), Node { name, ..like.clone() });
    }
    cluster
}

#[test]
fn a_worker_must_stay_for_the_pods() {
    let mut cluster = with_servers(3);
    let all = each("workers", &["drain", "delete node"]);
    assert_eq!(broken(&cluster, &all), ["budget 3"]);
    let pool = each("workers where pool == \"a\"", &["drain", "delete node"]);
    assert_eq!(broken(&cluster, &pool), NONE);
    let grow = "stage grow { run command \"terraform apply\" on=local }";
    assert_eq!(broken(&cluster, &format!("{grow}\n{all}")), NONE);
    assert_eq!(broken(&cluster, &format!("{all}\n{grow}")), ["budget 3"], "the new workers come too late");
    assert_eq!(
        broken(&cluster, &each("workers", &["drain", "reset node", "delete node", "join node"])),
        NONE
    );
    for name in ["w3", "w4"] {
        cluster.nodes[name].taints.push("nvidia.com/gpu=present:NoSchedule".to_string());
    }
    assert_eq!(broken(&cluster, &pool), ["budget 3"], "the other workers are reserved");
    cluster.nodes["cp1"].taints.clear();
    assert_eq!(broken(&cluster, &all), NONE, "a control plane node takes the pods");
}

#[test]
fn a_cordoned_worker_keeps_its_pods_but_takes_no_new_ones() {
    let cluster = with_servers(3);
    let after_cordon = |set: &str, steps: &[&str]| {
        let cordon = format!("stage close {{ each node in {set} {{ cordon }} }}");
        broken(&cluster, &format!("{cordon}\n{}", each(set, steps)))
    };
    let pool = "workers where pool == \"a\"";
    assert_eq!(after_cordon(pool, &["drain", "delete node"]), NONE);
    assert_eq!(after_cordon(pool, &["drain", "reboot always=true", "uncordon"]), NONE);
    assert_eq!(after_cordon(pool, &["drain"]), ["budget 4"], "drained workers still count");
    assert_eq!(after_cordon("workers", &["drain", "reboot always=true", "uncordon"]), ["budget 4"]);
    let in_batches = each("workers batch=2", &["cordon", "drain", "reboot always=true", "uncordon"]);
    assert_eq!(broken(&cluster, &in_batches), NONE);
}

#[test]
fn the_last_worker_waits_for_a_new_one() {
    let cluster = with_servers(3);
    let waits = |steps: &[&str], set: &str, room: &[&str], is_new: bool| {
        let plan = planned(&cluster, &each(set, steps), &[]);
        let live = LiveCluster {
            room: room.iter().map(|name| name.to_string()).collect(),
            ..LiveCluster::default()
        };
        LawGuard::new(&plan.clone().into(), &cluster)
            .last_worker(&plan.steps[0], &live, is_new, &|node| node == "w4")
            .is_some()
    };
    let leave = ["drain", "delete node"];
    assert!(waits(&leave, "workers", &["w1"], true));
    assert!(!waits(&leave, "workers", &["w1", "new"], false));
    assert!(!waits(&leave, "workers", &["w1", "w2"], true));
    assert!(waits(&leave, "workers", &["w1", "w2"], false), "w2 may have left since");
    assert!(waits(&leave, "workers", &["w1", "w4"], true), "the run drains w4");
    assert!(!waits(&["reboot drained"], "workers", &["w1"], true), "the only worker of a cluster can reboot");
    let replace = ["drain", "reset node", "delete node", "join node"];
    assert!(!waits(&replace, "workers where name == \"w1\"", &["w1"], true), "and it can be replaced");
}

#[test]
fn a_majority_of_the_control_plane_must_stay() {
    let two = each("control_plane where name in [\"cp2\", \"cp3\"]", &LEAVE);
    let laws = |servers: usize, stages: &str| -> Vec<String> {
        broken(&with_servers(servers), stages)
            .iter()
            .map(|found| found.split(' ').next().unwrap().to_string())
            .collect()
    };
    assert_eq!(laws(3, &two), ["one-control-plane-at-a-time"]);
    assert_eq!(laws(4, &two), ["one-control-plane-at-a-time"]);
    assert_eq!(laws(5, &two), NONE);
    assert_eq!(laws(5, &each("rest(rest(control_plane))", &LEAVE)), ["one-control-plane-at-a-time"]);
    let replace = [LEAVE.as_slice(), &["join node"]].concat();
    for servers in [2, 3] {
        assert_eq!(laws(servers, &each("control_plane", &replace)), NONE);
    }
    // Two members of etcd need each other, and three do not.
    let reboot = "\nstage reboot { reboot drained first(control_plane) }";
    let one = each("control_plane where name == \"cp2\"", &LEAVE);
    assert_eq!(laws(3, &one), NONE);
    assert_eq!(laws(3, &(one + reboot)), ["one-control-plane-at-a-time"]);
    assert_eq!(laws(5, &(two + reboot)), NONE);
}
