//! The shipped playbooks except the main one, each on several shapes of clusters: their changes, that a
//! second run changes nothing, and the rollback.

use std::path::Path;

use crate::cli::{actions_on, changes, nodes_of, undone};
use crate::support::{Kup, Ran};

/// Returns three shapes: one control plane with apt, three with dnf, and five with apt. All have workers with
/// an older version.
fn shapes(version: &str, workers: &str) -> [(&'static str, String); 3] {
    let shape = |planes: u32, manager: &str, count: u32| {
        format!(
            "version = \"{version}\"\ncontrol_plane = {planes}\npackages = \"{manager}\"\n\
             [[pool]]\nname = \"w\"\ncount = {count}\npackages = \"{manager}\"\nversion = \"{workers}\"\n"
        )
    };
    [("1+2.toml", shape(1, "apt", 2)), ("3+3.toml", shape(3, "dnf", 3)), ("5+2.toml", shape(5, "apt", 2))]
}

fn with(shapes: &[(&'static str, String)]) -> Kup {
    shapes.iter().fold(Kup::new(), |kup, (name, text)| kup.with(name, text))
}

#[test]
fn a_shipped_playbook_has_a_name_and_uses_the_current_directory() {
    let kup = Kup::new();
    kup.run("check std/kubeadm-minor").exits(0).prints("std/kubeadm-minor: ok");
    kup.run("plan std/kubeadm-minor --sim --set target=v1.34.2").exits(0).says("kup run std/kubeadm-minor");
    let ran = kup.run("run std/kubeadm-minor --sim 1+1@v1.33.4 --yes --json --set target=v1.34.2").exits(0);
    let snapshot =
        ran.json().into_iter().find(|e| e["type"] == "step_done" && e["action"] == "etcd snapshot");
    let path = snapshot.unwrap()["value"]["path"].as_str().unwrap_or_default().to_string();
    assert!(
        Path::new(&path).starts_with(kup.path("snapshots").canonicalize().unwrap_or(kup.path("snapshots"))),
        "{path}"
    );
    kup.run("plan std/kubeadm-minr --sim").exits(2).says("did you mean `std/kubeadm-minor`?");
    kup.run("plan std/moon --sim")
        .exits(2)
        .says("unknown built-in playbook `std/moon`")
        .says("`kup doc playbooks`");
}

#[test]
fn doc_lists_the_playbooks_and_prints_one_as_a_template() {
    let kup = Kup::new();
    kup.run("doc playbooks").exits(0).prints("std/workers-only").prints("Upgrades outdated workers");
    let text = kup.run("doc std/workers-only").exits(0).stdout;
    let kup = kup.with("mine.kup", text);
    kup.run("check mine.kup").exits(0);
    kup.run("doc std/workers-olny").exits(2).says("did you mean `std/workers-only`?");
}

/// A custom playbook with different batches, a command before and after each worker, and no canary.
const MINE: &str = r#"use std/preflight, std/etcd, std/kubeadm, std/validate
playbook "Our upgrade"
param target: version
stage preflight { check upgrade to=target }
stage backup { etcd snapshot into="./snapshots" }
stage control_plane { upgrade control planes to=target }
stage workers {
  each node in workers order by gpu last batch=[1, 2] {
    run command "silence-alerts ${node}" on=local
    upgrade worker to=target
    run command "resume-batch-jobs"
  }
}
stage validate { validate cluster to=target }
on failure { rollback }
"#;

#[test]
fn a_custom_upgrade_playbook_is_short() {
    assert!(MINE.lines().count() < 20);
    let kup = Kup::new().with("mine.kup", MINE);
    let ran = kup.run("run mine.kup --sim 3+3@v1.33.4 --yes --json --set target=v1.34.2").exits(0);
    let all = changes(&ran);
    assert_eq!(actions_on(&all, "w1").last(), Some(&"run command"), "the command after the worker");
    let here = all.iter().filter(|one| *one == "run command").count();
    assert_eq!(here, 3, "the command before each worker runs on this machine");
    assert_eq!(nodes_of(&all, "restart kubelet").iter().filter(|node| **node == "w1").count(), 1);
    assert_eq!(nodes_of(&all, "kubeadm upgrade node").len(), 5);
}

#[test]
fn workers_only_upgrades_old_workers_and_can_be_rolled_back() {
    let shapes = shapes("v1.34.2", "v1.33.4");
    let kup = with(&shapes);
    for (shape, _) in &shapes {
        let ran = kup.run(&format!("run std/workers-only --sim {shape} --yes --json")).exits(0);
        let all = changes(&ran);
        assert!(all.iter().all(|one| one.contains(" on w") || one == "record workloads"), "{shape}: {all:?}");
        let workers = if *shape == "3+3.toml" { 3 } else { 2 };
        assert_eq!(nodes_of(&all, "restart kubelet").len(), workers, "{shape}");
    }
    let ran = kup.run("run std/workers-only --sim 3+2@v1.34.2 --yes --json").exits(0);
    assert_eq!(changes(&ran), [""; 0]);
    ran.says("nothing to change");
    // If the playbook says `rollback`, a failed worker is rolled back.
    let text = kup.run("doc std/workers-only").stdout.replace("{ continue ", "{ rollback } # ");
    let kup = kup.with("back.kup", text);
    let ran = kup.run("run back.kup --sim 1+2.toml --fault F23@w2 --yes --json").exits(5);
    assert_eq!(undone(&ran, "install"), 4, "kubeadm and the kubelet, on both workers");
}

#[test]
fn a_worker_that_is_excluded_is_reported_and_not_contacted() {
    let kup = Kup::new();
    let job = "std/kubeadm-minor --sim 1+3@v1.33.4 --set target=v1.34.2";
    let plan = kup.run(&format!("plan {job} --without w2 --json")).exits(0).json();
    assert_eq!(plan[0]["left_out"], serde_json::json!(["w2"]));
    let plan = kup.run(&format!("plan {job} --without w2,w3 --json")).exits(0).json();
    assert_eq!(plan[0]["left_out"], serde_json::json!(["w2", "w3"]));
    let ran = kup.run(&format!("run {job} --without w2 --yes --json")).exits(0);
    let events = ran.json();
    assert!(events.iter().all(|e| e["node"] != "w2") && events.iter().any(|e| e["node"] == "w3"));
    assert!(ran.stdout.contains("3 nodes and the control plane run v1.34.2; excluded: w2"), "{}", ran.stdout);
    kup.run("status").exits(0).prints("state: done").prints("\nexcluded: w2; once repaired, ");
    kup.run(&format!("plan {job} --without cp1"))
        .exits(8)
        .says("cannot be excluded")
        .says("`--without` only applies to workers");
}

#[test]
fn preflight_changes_nothing_and_refuses_an_impossible_upgrade() {
    for shape in ["1+2@v1.33.4", "3+3@v1.33.4", "5+2@v1.33.4"] {
        let kup = Kup::new();
        let ran =
            kup.run(&format!("run std/preflight --sim {shape} --yes --json --set target=v1.34.2")).exits(0);
        assert_eq!(changes(&ran), [""; 0]);
        kup.run(&format!("plan std/preflight --sim {shape} --set target=v1.35.0"))
            .exits(4)
            .says("skips v1.34");
    }
}

const SELF_BUILT: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\ncomponents = \"systemd\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

#[test]
fn playbooks_for_kubeadm_refuse_other_clusters() {
    for shape in ["3+2@v1.33.7+k3s3", "built.toml"] {
        let kup = Kup::new().with("built.toml", SELF_BUILT);
        for playbook in
            ["workers-only", "node-replace --set old=w1", "node-replace --set old=w1 --set gone=true"]
        {
            let ran = kup.run(&format!("run std/{playbook} --sim {shape} --yes")).exits(4);
            ran.says("ConfigMap kube-system/kubeadm-config not found").says("nothing was changed");
        }
        let ran = kup.run(&format!("run std/certs-renew --sim {shape} --yes")).exits(4);
        ran.says("kubeadm did not set up this cluster").says("nothing was changed");
    }
}

#[test]
fn containerd_must_come_from_a_package_on_every_node_before_the_first_drain() {
    let kup = Kup::new().with("built.toml", SELF_BUILT);
    for (shape, reason) in [
        ("3+2@v1.33.7+k3s3", "cp1 runs k3s, which bundles its own containerd"),
        ("1+2@v1.33.7+rke2r3", "cp1 runs rke2, which bundles its own containerd"),
        (
            "built.toml",
            "the package containerd.io or containerd is not installed on cp1, cp2, cp3 and 2 more",
        ),
        ("1+1@v1.33.4 --set package=containerd", "the package containerd is not installed on cp1, w1"),
    ] {
        let ran = kup.run(&format!("run std/containerd --set release=2.1.4 --sim {shape} --yes")).exits(4);
        ran.says(reason).says("nothing was changed");
    }
}

#[test]
fn validate_checks_that_the_cluster_is_healthy_and_has_one_version() {
    for shape in ["1+2@v1.33.4", "3+3@v1.33.4", "5+2@v1.33.4", "3+2@v1.33.7+k3s3", "built.toml"] {
        let kup = Kup::new().with("built.toml", SELF_BUILT);
        let ran = kup.run(&format!("run std/validate --sim {shape} --yes --json")).exits(0);
        assert_eq!(changes(&ran), ["try writes"]);
        let other = format!("run std/validate --sim {shape} --yes --set target=v1.34.2");
        kup.run(&other).exits(3).prints("not at v1.34.2");
    }
}

#[test]
fn kubeadm_patch_upgrades_to_a_newer_patch_and_refuses_another_minor_version() {
    for (shape, nodes) in [("1+2@v1.33.4", 3), ("3+3@v1.33.4", 6), ("5+2@v1.33.4", 7)] {
        let kup = Kup::new();
        let ran = kup
            .run(&format!("run std/kubeadm-patch --sim {shape} --yes --json --set target=v1.33.5"))
            .exits(0);
        let all = changes(&ran);
        assert_eq!(nodes_of(&all, "restart kubelet").len(), nodes, "{shape}");
        assert_eq!(nodes_of(&all, "package repository"), [""; 0], "{shape}: the minor version stays");
        let minor = format!("plan std/kubeadm-patch --sim {shape} --set target=v1.34.2");
        kup.run(&minor).exits(4).says("v1.34.2 is not a patch release of v1.33");
    }
    let kup = Kup::new();
    let ran = kup.run("run std/kubeadm-patch --sim 3+2@v1.33.5 --yes --json --set target=v1.33.5").exits(0);
    assert_eq!(changes(&ran), [""; 0]);
}

#[test]
fn etcd_backup_saves_a_snapshot() {
    let kup = Kup::new();
    for shape in ["1+2@v1.33.4", "3+3@v1.34.2", "5+2@v1.33.4"] {
        let ran =
            kup.run(&format!("run std/etcd-backup --sim {shape} --yes --json --set into=there")).exits(0);
        assert_eq!(changes(&ran).len(), 1, "{shape}");
        let done = ran.json().into_iter().find(|e| e["type"] == "step_done").unwrap();
        let path = done["value"]["path"].as_str().unwrap_or_default().to_string();
        assert!(path.contains("/there/") && done["value"]["sha256"].as_str().is_some(), "{done}");
    }
    let ran = kup.run("run std/etcd-backup --sim 3+1@v1.33.4 --yes --json --set from=cp3").exits(0);
    assert!(ran.stdout.contains("-cp3-backup-etcd-backup.db"));
}

#[test]
fn a_lost_worker_stops_only_playbooks_that_need_it() {
    let kup = Kup::new();
    let ran = kup.run("run std/etcd-backup --sim --fault F66@w3 --yes").exits(0);
    ran.says("warning: old-w3: unreachable, but the plan does not need this node: ");
    for playbook in ["node-reboot", "validate"] {
        let line = format!("run std/{playbook} --sim --fault F66@w3 --yes");
        kup.run(&line).exits(8).says("cannot reach old-w3: ");
    }
}

#[test]
fn etcd_backup_does_not_start_with_an_invalid_public_key() {
    let kup = Kup::new();
    let ran = kup.run("run std/etcd-backup --sim --yes --set into=there --set encrypt_to=[age1...]").exits(4);
    ran.says("blocked: cp1 etcd backup")
        .says("`age1...` is not an age public key")
        .says("nothing was changed");
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn node_reboot_reboots_only_nodes_that_need_it_unless_always_is_set() {
    for (shape, nodes) in [("1+2@v1.33.4", 3), ("3+3@v1.33.4", 6), ("5+2@v1.33.4", 7)] {
        let kup = Kup::new();
        let ran =
            kup.run(&format!("run std/node-reboot --sim {shape} --yes --json --set always=true")).exits(0);
        let all = changes(&ran);
        let reboots = nodes_of(&all, "reboot");
        assert_eq!(reboots.len(), nodes, "{shape}");
        assert!(reboots.is_sorted_by_key(|node| node.starts_with('w')), "{shape}: {reboots:?}");
        let ran = kup.run(&format!("run std/node-reboot --sim {shape} --yes --json")).exits(0);
        assert_eq!(changes(&ran), [""; 0], "{shape}: no node needs a reboot");
    }
    for manager in ["apt", "dnf"] {
        let shape = format!(
            "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"old\"\ncount = 2\n\
             packages = \"{manager}\"\nreboot_wanted = true\n[[pool]]\nname = \"new\"\ncount = 2\npackages = \"{manager}\"\n"
        );
        let kup = Kup::new().with("s.toml", shape);
        let ran = kup.run("run std/node-reboot --sim s.toml --yes --json").exits(0);
        let all = changes(&ran);
        assert!(all.iter().all(|one| one.contains(" on old")), "{manager}: {all:?}");
        assert_eq!(nodes_of(&all, "reboot"), ["old1", "old2"], "{manager}");
    }
}

#[test]
fn a_disruption_budget_blocks_no_run_that_drains_nothing() {
    let kup = Kup::new();
    for playbook in ["node-reboot", "workers-only"] {
        let line = format!("std/{playbook} --sim 1+2@v1.33.4 --fault F26@w1");
        kup.run(&format!("plan --steps {line}")).exits(0).prints("no node is drained");
        kup.run(&format!("run {line} --yes")).exits(0);
    }
    let line = "plan std/node-reboot --set always=true --sim 1+2@v1.33.4 --fault F26@w1";
    kup.run(line).exits(4).says("stubborn-w1");
}

#[test]
fn certs_renew_renews_only_certificates_that_expire_soon() {
    for (shape, planes) in [("1+2@v1.33.4", 1), ("3+3@v1.34.2", 3), ("5+2@v1.33.4", 5)] {
        let kup = Kup::new();
        let ran =
            kup.run(&format!("run std/certs-renew --sim {shape} --yes --json --set left=320d")).exits(0);
        let mut renewed = changes(&ran);
        renewed.retain(|change| change.starts_with("certs renew"));
        assert_eq!(renewed.len(), planes, "{shape}: {renewed:?}");
        assert!(
            ran.stdout.contains("apiserver is restarting")
                && ran.stdout.contains("next expiry: admin.conf expires in 364 days")
        );
        // The initial certificates of the cluster are valid for 300 days.
        let ran = kup.run(&format!("run std/certs-renew --sim {shape} --yes --json")).exits(0);
        assert_eq!(changes(&ran), [""; 0], "{shape}");
    }
}

/// Returns the upgraded parts in order, as `version: control plane` or `version: workers`, without
/// repetitions.
fn way(ran: &Ran) -> Vec<String> {
    let mut way: Vec<String> = Vec::new();
    for event in ran.json() {
        let action = event["action"].as_str();
        let step = event["step"].as_str().unwrap_or_default();
        if event["type"] == "step_done" && event["changed"] == true && action == Some("restart kubelet") {
            // The workers reach the target in their own stage.
            let hop = if step.starts_with("workers/") {
                "target"
            } else {
                step.split('/').nth(1).unwrap_or_default()
            };
            let kind = if event["node"].as_str().is_some_and(|n| n.starts_with("cp")) {
                "control plane"
            } else {
                "workers"
            };
            let line = format!("{hop}: {kind}");
            if way.last() != Some(&line) {
                way.push(line);
            }
        }
    }
    way
}

#[test]
fn kubeadm_hops_upgrades_the_control_plane_through_every_minor_version() {
    let kup = Kup::new();
    let plan = kup.run("plan --steps std/kubeadm-hops --sim 3+3@v1.31.4 --set target=v1.34.2").exits(0);
    let plan =
        plan.prints("v1.31.4 -> v1.32.13").prints("v1.32.13 -> v1.33.13").prints("v1.33.13 -> v1.34.2");
    let json =
        kup.run("plan --json std/kubeadm-hops --sim 3+3@v1.31.4 --set target=v1.34.2").json().remove(0);
    assert!(
        json["warnings"].as_array().unwrap().iter().all(|warning| warning["topic"] != "other"),
        "{}",
        plan.stdout
    );
    // The checks between the upgrades expect versions that the cluster does not have yet.
    assert!(!plan.all().contains("currently fails"), "{}", plan.stderr);
    let three = "run std/kubeadm-hops --sim 3+3@v1.31.4 --yes --json --set target=v1.34.2";
    let ran = kup.run(three).exits(0);
    assert_eq!(
        way(&ran),
        ["v1.32.13: control plane", "v1.33.13: control plane", "v1.34.2: control plane", "target: workers"]
    );
    assert_eq!(nodes_of(&changes(&ran), "etcd snapshot").len(), 3, "one for each minor version");
    let two = "run std/kubeadm-hops --sim 3+3@v1.32.4 --yes --json --set target=v1.34.2";
    let ran = kup.run(two).exits(0);
    assert_eq!(way(&ran), ["v1.33.13: control plane", "v1.34.2: control plane", "target: workers"]);
}

#[test]
fn kubeadm_hops_upgrades_the_workers_when_the_version_skew_policy_requires_it() {
    let kup = Kup::new();
    let ran = kup.run("run std/kubeadm-hops --sim 1+2@v1.31.4 --yes --json --set target=v1.35.1").exits(0);
    assert_eq!(
        way(&ran),
        [
            "v1.32.13: control plane",
            "v1.33.13: control plane",
            "v1.34.13: control plane",
            "v1.34.13: workers",
            "v1.35.1: control plane",
            "target: workers"
        ]
    );
    let ran = kup.run("run std/kubeadm-hops --sim 1+1@v1.28.9 --yes --json --set target=v1.32.4").exits(0);
    assert_eq!(
        way(&ran),
        [
            "v1.29.14: control plane",
            "v1.30.14: control plane",
            "v1.31.14: control plane",
            "v1.31.14: workers",
            "v1.32.4: control plane",
            "target: workers"
        ]
    );
    // A node that is left out keeps its version, and the version skew policy takes it into account.
    kup.run("run std/kubeadm-hops --sim 1+2@v1.31.4 --yes --without w2 --set target=v1.35.1")
        .exits(4)
        .says("kubelet v1.31.4 on w2 is too old for v1.35.1");
    let ran = kup.run("run std/kubeadm-hops --sim 1+2@v1.34.2 --yes --json --set target=v1.34.2").exits(0);
    assert_eq!(changes(&ran), [""; 0], "a second run has nothing to do");
    kup.run("plan std/kubeadm-hops --sim 1+2@v1.34.2 --set target=v1.33.4").exits(4).says("is a downgrade");
    kup.run("plan std/kubeadm-hops --sim 1+2@v1.36.1 --set target=v1.40.0")
        .exits(4)
        .says("kup knows no v1.39 release");
}

#[test]
fn a_control_plane_node_that_an_upgrade_has_excluded_is_upgraded_first() {
    let kup = Kup::new();
    let cluster = "--sim 3+3@v1.33.4 --fault F07@cp2";
    kup.run(&format!("plan std/kubeadm-minor {cluster} --set target=v1.34.2"))
        .exits(4)
        .says("v1.32.13 to v1.34.2 skips v1.33 on cp2")
        .says("finish the upgrade of cp2 to v1.33 first, then continue");
    let ran = kup.run(&format!("run std/kubeadm-minor {cluster} --yes --json --set target=v1.33.4")).exits(0);
    assert_eq!(nodes_of(&changes(&ran), "restart kubelet"), ["cp2"]);
    let ran = kup.run(&format!("run std/kubeadm-hops {cluster} --yes --json --set target=v1.34.2")).exits(0);
    assert_eq!(way(&ran), ["v1.33.13: control plane", "v1.34.2: control plane", "target: workers"]);
}

const POOLS: &str = r#"playbook "Pools"
stage pools {
  each pool in pools(workers) {
    each node in pool.nodes batch=2 { run command "echo ${pool.name}" }
  }
}
"#;

#[test]
fn pools_are_processed_one_after_another() {
    let pool = |name: &str, count: u32| {
        format!("[[pool]]\nname = \"{name}\"\ncount = {count}\nlabels = {{ pool = \"{name}\" }}\n")
    };
    let shape = format!("version = \"v1.33.4\"\ncontrol_plane = 1\n{}{}", pool("gpu", 1), pool("web", 2));
    let kup = Kup::new().with("pools.kup", POOLS).with("shape.toml", shape);
    kup.run("plan --steps pools.kup --sim shape.toml")
        .exits(0)
        .prints("2 lanes, one at a time")
        .prints("run command \"echo gpu\"");
    let ran = kup.run("run pools.kup --sim shape.toml --yes --json").exits(0);
    let keys: Vec<String> = ran
        .json()
        .iter()
        .filter(|e| e["type"] == "step_done")
        .map(|e| e["step"].as_str().unwrap_or_default().to_string())
        .collect();
    assert!(keys[0].starts_with("pools/gpu/gpu1/"), "{keys:?}");
    assert_eq!(keys.len(), 3);
}
