//! `std/node-replace`: removes a node and joins a new one with the same name. Tests workers and control
//! planes, also if the old host no longer exists.

use crate::cli::{changes, run_id};
use crate::support::{Kup, Ran};

const POOL: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n[[pool]]\nname = \"gpu\"\ncount = 2\ngpu = 4\npackages = \"dnf\"\n\
    labels = { team = \"ml\" }\ntaints = [\"nvidia.com/gpu=present:NoSchedule\"]\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// Replaces a node and approves that the new host is ready. Returns the changes before the approval, and the
/// run after it.
#[track_caller]
fn replaced(shape: &str, more: &str) -> (Vec<String>, Ran) {
    let kup = Kup::new().with("pool.toml", POOL);
    let first = kup.run(&format!("run std/node-replace --sim {shape} --yes --json {more}")).exits(3);
    let ran = kup.run(&format!("approve {} --json", run_id(&kup)));
    (changes(&first), ran)
}

#[test]
fn a_worker_is_drained_reset_deleted_and_joined_again() {
    for shape in ["1+2@v1.33.4", "3+2@v1.34.2", "pool.toml"] {
        let (before, ran) = replaced(shape, "--set old=w2 --set emptydir=delete");
        assert_eq!(before, ["drain on w2", "reset node on w2", "delete node on w2"], "{shape}");
        let ran = ran.exits(0);
        assert_eq!(changes(&ran), ["join node on w2"], "{shape}");
        assert!(ran.stdout.contains("cluster healthy"), "{shape}");
        assert!(!ran.stdout.contains("--token"), "{shape}: the token must not be printed");
    }
}

#[test]
fn a_control_plane_node_is_removed_from_etcd_before_it_is_reset() {
    for (shape, old) in [("3+1@v1.33.4", "cp2"), ("5+1@v1.34.2", "cp1"), ("pool.toml", "cp3")] {
        let (before, ran) = replaced(shape, &format!("--set old={old}"));
        let wanted =
            ["etcd remove member", "reset node", "delete node"].map(|verb| format!("{verb} on {old}"));
        let tail = &before[before.len() - 3..];
        assert_eq!(tail, wanted, "{shape}: {before:?}");
        assert_eq!(before.iter().any(|one| one.starts_with("etcd move leader")), old == "cp1", "{shape}");
        assert_eq!(changes(&ran.exits(0)), [format!("join node on {old}")], "{shape}");
    }
}

#[test]
fn a_new_node_gets_the_labels_taints_and_gpus_of_the_old_one() {
    let (_, ran) = replaced("pool.toml", "--set old=gpu1");
    let ran = ran.exits(0);
    assert!(ran.stdout.contains("4 GPUs"), "{}", ran.stdout);
}

#[test]
fn a_lost_machine_is_not_contacted() {
    let (before, ran) = replaced("3+1@v1.33.4", "--set old=cp2 --set gone=true --fault F40@cp2");
    assert_eq!(before, ["etcd remove member on cp2", "delete node on cp2"]);
    // In this simulation the host still exists, with all files of kubeadm.
    let said = format!("{}{}", ran.stdout, ran.stderr);
    assert!(ran.code == 3 && said.contains("has kubeadm state from an earlier join"), "{said}");
    let (before, ran) = replaced("3+2@v1.33.4", "--set old=w1 --fault F40@w1");
    assert_eq!(before.len(), 3, "{before:?}");
    ran.exits(0);
}

#[test]
fn a_ready_node_that_is_called_gone_gets_a_warning() {
    let kup = Kup::new();
    for (old, what) in [("cp2", "it and its etcd member"), ("w1", "it")] {
        let plan = format!("plan std/node-replace --sim 3+2@v1.33.4 --set old={old}");
        let warned = kup.run(&format!("{plan} --set gone=true")).exits(0);
        let warned =
            warned.prints(&format!("{old} is Ready, but `gone=true` removes {what} without a drain"));
        warned.prints("run the same command without `--set gone=true`");

        let drained = kup.run(&plan).exits(0);
        assert!(!drained.all().contains("is Ready, but"), "{}", drained.stderr);
    }

    kup.run("run std/node-replace --sim 3+2@v1.33.4 --set old=w1 --fault F56@w1 --yes").exits(3);
    let lost = format!("plan std/node-replace --set old=w1 --set gone=true --sim run:{}", run_id(&kup));
    let lost = kup.run(&lost).exits(0);
    assert!(!lost.all().contains("is Ready, but"), "{}", lost.stderr);
}

#[test]
fn the_node_to_replace_cannot_be_excluded() {
    for (old, shape, fault) in
        [("w2", "1+3@v1.33.4", "F56"), ("w2", "1+3@v1.33.4", "F29"), ("cp2", "3+1@v1.33.4", "F56")]
    {
        let kup = Kup::new();
        let line = format!("run std/node-replace --set old={old} --sim {shape} --fault {fault}@{old} --yes");
        let ran = kup.run(&line).exits(3).prints("start a new run with --set gone=true");
        let ran = ran.says(&format!("next: kup resume {}\n", run_id(&kup)));
        assert!(!ran.stderr.contains("--without"), "{fault}@{old}: {}", ran.stderr);
        let refused = kup.run(&format!("resume --yes --without {old}")).exits(2);
        refused.says(&format!("`{old}` cannot be excluded"));
    }
}

#[test]
fn a_control_plane_node_that_the_cluster_needs_is_not_even_drained() {
    let external =
        "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 1\n";
    let kup = Kup::new().with("external.toml", external);
    for (shape, why) in [
        ("1+1@v1.33.4", "the last member cannot be removed"),
        ("2+1@v1.33.4", "etcd has 2 members, but two must remain after cp1 is removed"),
        ("external.toml", "cp1 is the only control plane"),
    ] {
        for gone in ["false", "true"] {
            let line = format!("run std/node-replace --sim {shape} --yes --set old=cp1 --set gone={gone}");
            kup.run(&line).exits(4).says(why).says("nothing was changed");
        }
    }
}

const LEDGER: &str = r#"version = "v1.33.4"
control_plane = 1
pool = [{ name = "w", count = 3 }]
workload = [{ name = "ledger", namespace = "shop", kind = "StatefulSet", replicas = 1, local_volumes = ["w2"] }]
"#;
const VOLUME: &str = "data-loss@shop/local-ledger-0";

#[test]
fn a_local_volume_blocks_the_replacement_until_its_loss_is_accepted() {
    let replace = |more: &str| {
        Kup::new()
            .with("c.toml", LEDGER)
            .run(&format!("run std/node-replace --sim c.toml --yes --json {more}"))
    };
    let resets =
        |more: &str| changes(&replace(more).exits(3)).iter().any(|one| one.starts_with("reset node"));

    replace("--set old=w2").exits(4).says(VOLUME).says("pod ledger-0");
    replace("--set old=w2 --set emptydir=delete --accept data-loss --why caches").exits(4).says(VOLUME);
    assert!(resets(&format!("--set old=w2 --accept {VOLUME} --why restored")));
    assert!(resets("--set old=w1"));
    assert_eq!(changes(&replace("--set old=w2 --set gone=true").exits(3)), ["delete node on w2"]);
}

#[test]
fn any_plan_that_removes_a_node_names_its_local_volume() {
    for step in [
        "reset node",
        "delete node",
        "run command \"sudo kubeadm reset -f\"",
        "run command \"kubectl delete node ${node}\" on=local",
    ] {
        for (node, is_lost) in [("w1", false), ("w2", true)] {
            let lane = format!("each node in workers where name == \"{node}\" {{\ndrain\n{step}\n}}");
            let playbook = format!("use std/replace\nplaybook \"p\"\nstage s {{\n{lane}\n}}\n");
            let plan =
                Kup::new().with("c.toml", LEDGER).with("p.kup", &playbook).run("plan p.kup --sim c.toml");
            assert_eq!((plan.stdout + &plan.stderr).contains(VOLUME), is_lost, "{step} on {node}");
        }
    }
}

#[test]
fn a_provider_that_replaces_nodes_loses_their_local_volumes() {
    let shape = LEDGER.replace("control_plane = 1", "control_plane = 0\nmanaged = \"eks\"");
    let kup = Kup::new().with("c.toml", &shape);
    kup.run("plan std/eks --set cluster=sim --set target=v1.34 --sim c.toml").exits(4).says(VOLUME);
}
