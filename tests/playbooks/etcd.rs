//! Clusters with etcd on separate hosts, where nodes use apt or dnf. Tests the main playbook, and a custom
//! playbook that upgrades etcd first, as a user would write it with the reference and `kup doc`.

use age::secrecy::ExposeSecret;
use age::x25519::Identity;

use crate::cli::{changes, nodes_of, position, run_id};
use crate::support::{Kup, Ran, snapshot};

/// Returns a shape whose etcd hosts use dnf and whose control planes use apt. The workers use both.
fn shape(planes: u32, hosts: u32) -> String {
    format!(
        "version = \"v1.33.4\"\ncontrol_plane = {planes}\netcd = {{ hosts = {hosts}, packages = \"dnf\" }}\n\
         [[pool]]\nname = \"a\"\ncount = 2\n[[pool]]\nname = \"d\"\ncount = 2\npackages = \"dnf\"\n"
    )
}

#[test]
fn an_upgrade_saves_an_external_etcd_but_does_not_change_it() {
    for (planes, hosts) in [(1, 1), (3, 3), (5, 5)] {
        let kup = Kup::new().with("s.toml", shape(planes, hosts));
        let run = "run std/kubeadm-minor --sim s.toml --yes --json --set target=v1.34.2";
        let ran = kup.run(run).exits(0);
        let all = changes(&ran);
        let save = position(&all, "etcd snapshot on e1");
        assert!(save < position(&all, "kubeadm upgrade apply on cp1"), "{all:?}");
        let elsewhere = |one: &&String| one.contains(" on e") && *one != "etcd snapshot on e1";
        assert_eq!(all.iter().filter(elsewhere).collect::<Vec<_>>(), Vec::<&String>::new());
        assert!(position(&all, "restart kubelet on d2") > position(&all, "restart kubelet on cp1"));
        assert!(ran.stdout.contains(" healthy (") && ran.stdout.contains(", external)"), "{}", ran.stdout);
        assert!(!ran.stdout.contains("etcd is upgraded from"), "kubeadm does not upgrade an external etcd");
    }
    let shape = shape(3, 3).replace("v1.33.4", "v1.34.2");
    let kup = Kup::new().with("s.toml", shape);
    let ran = kup.run("run std/kubeadm-minor --sim s.toml --yes --json --set target=v1.34.2").exits(0);
    assert_eq!(changes(&ran), Vec::<String>::new(), "a second run changes nothing");
}

#[test]
fn the_end_of_a_rollback_window_begins_with_a_new_snapshot() {
    let kup = Kup::new();
    let run =
        "run std/kubeadm-minor --sim 1+1@v1.33.4 --yes --json --set target=v1.34.2 --set rollback_window=1h";
    assert!(changes(&kup.run(run).exits(3)).contains(&"etcd snapshot on cp1".to_string()));
    let after = changes(&kup.run(&format!("approve {} --json", run_id(&kup))).exits(0));
    assert_eq!(after[0], "etcd snapshot on cp1", "{after:?}");
}

#[test]
fn an_unhealthy_etcd_member_pauses_the_upgrade_of_the_control_plane() {
    let wait = "    wait healthy control_plane { timeout 10m }  # the previous";
    let stop = "    if node == first(control_plane) { run command \"systemctl stop etcd\" on=first(etcd) }\n";
    let kup = Kup::new().with("s.toml", shape(3, 3));
    let book = kup.run("doc std/kubeadm-minor").stdout.replacen(wait, &format!("{stop}{wait}"), 1);
    let kup = kup.with("up.kup", book);
    let ran = kup.run("run up.kup --sim s.toml --json --yes --set target=v1.34.2").exits(3);
    assert!(ran.stdout.contains("etcd on e1 is not ready <- etcd is not running on e1"), "{}", ran.stdout);
    assert!(!changes(&ran).iter().any(|one| one.starts_with("kubeadm upgrade")), "no apiserver must change");
}

/// A playbook as a user would write it. It upgrades the etcd members first, one at a time, each with its own
/// package manager.
const OURS: &str = r#"use std/preflight, std/etcd, std/kubeadm, std/validate

playbook "Our cluster with its etcd beside it"

param target: version
param etcd_version: string = "3.5.24"

stage preflight {
  check upgrade to=target
}

stage save { etcd snapshot into="./snapshots" }

stage members {
  each node in etcd {
    wait healthy etcd
    if node.package_manager == "dnf" {
      run command "dnf -y upgrade etcd-${etcd_version}" unless="rpm -q etcd-${etcd_version}" {
        undo { run command "dnf -y downgrade etcd" }
      }
    } else {
      run command "apt-get -y install etcd-server=${etcd_version}-1" unless="dpkg -s etcd-server" {
        undo { run command "apt-get -y install --allow-downgrades etcd-server" }
      }
    }
    run command "systemctl restart etcd" { allow undo-or-say-so "a member is started again" }
    wait healthy etcd
  }
}

stage control_plane { upgrade control planes to=target }

stage workers { upgrade workers to=target batch=[1, 50%] }

stage validate { validate cluster to=target }

on failure { pause "look at the failed step, then: kup resume" }
"#;

#[test]
fn a_backup_does_not_need_the_other_members() {
    let kup = Kup::new();
    let job = "run std/etcd-backup --sim 3+0@v1.33.4 --yes --fault";
    kup.run(&format!("{job} F18@cp2")).exits(0);
    // A learner can be behind the others.
    kup.run(&format!("{job} F18@cp1"))
        .exits(0)
        .prints("the snapshot is from cp2: etcd member cp1 is still a learner");
}

#[test]
fn a_custom_playbook_can_upgrade_etcd_members_before_the_control_plane() {
    let kup = Kup::new().with("ours.kup", OURS).with("s.toml", shape(3, 3));
    kup.run("check ours.kup").exits(0);
    let ran = kup.run("run ours.kup --sim s.toml --yes --json --set target=v1.34.2").exits(0);
    let all = changes(&ran);
    assert_eq!(nodes_of(&all, "run command"), ["e1", "e1", "e2", "e2", "e3", "e3"]);
    assert!(position(&all, "etcd snapshot on e1") < position(&all, "run command on e1"));
    assert!(position(&all, "run command on e3") < position(&all, "kubeadm upgrade apply on cp1"));
    let mut repositories = nodes_of(&all, "package repository");
    repositories.retain(|node| !node.starts_with("cp"));
    repositories.sort_unstable();
    assert_eq!(repositories, ["a1", "a2", "d1", "d2"], "with apt and with dnf");
    // The plan shows the host on which the snapshot is saved, and no Kubernetes steps for it.
    let plan = kup.run("plan --steps ours.kup --sim s.toml --set target=v1.34.2").exits(0);
    plan.prints("e1            etcd").prints("+ run command \"dnf -y upgrade etcd-3.5.24\"");
}

#[test]
fn node_sets_distinguish_etcd_hosts_from_nodes() {
    let book = r#"playbook "Sets"
stage s {
  run command "echo nodes ${count(nodes)} workers ${count(workers)} etcd ${count(etcd)} ${first(etcd)}" on=local
  each node in etcd { run command "echo ${node.role} ${node.package_manager} ${node.stacked} ${node.worker}" }
}
"#;
    let kup = Kup::new().with("sets.kup", book).with("s.toml", shape(3, 1));
    let plan = kup.run("plan sets.kup --sim s.toml").exits(0);
    plan.prints("echo nodes 7 workers 4 etcd 1 e1").prints("echo etcd dnf false false");
    kup.run("plan sets.kup --sim s.toml --fault F41@e2").exits(2).says("`e1`");
}

#[test]
fn etcd_is_saved_before_commands_of_the_user_although_no_step_needs_a_snapshot() {
    let book = "use std/etcd\nplaybook \"Move the data of etcd\"\n\
                stage backup { etcd snapshot into=\"./snapshots\" }\n\
                stage data {\n  stop static pods etcd node=first(control_plane)\n  \
                run command \"move-etcd-data\" on=first(control_plane)\n  \
                start static pods etcd node=first(control_plane)\n}\n";
    let kup = Kup::new().with("data.kup", book);
    kup.run("plan --steps data.kup --sim 3+1@v1.33.4").exits(0).prints("+ etcd snapshot into=./snapshots");
    let all = changes(&kup.run("run data.kup --sim 3+1@v1.33.4 --yes --json").exits(0));
    assert_eq!(all[0], "etcd snapshot on cp1", "{all:?}");
}

const RESTORE: &str = "run std/etcd-restore --json --yes --set from=s.db";

/// Approves a run repeatedly until it no longer waits for an approval.
fn approved(kup: &Kup, first: Ran) -> Vec<Ran> {
    let mut all = vec![first];
    while all.last().is_some_and(|ran| ran.code == 3) && all.len() < 8 {
        all.push(kup.run(&format!("approve {} --json", run_id(kup))));
    }
    all
}

#[test]
fn a_stacked_etcd_is_restored_on_every_member_after_one_approval() {
    for shape in ["1+1@v1.33.4", "3+2@v1.33.4", "5+1@v1.34.2"] {
        let kup = Kup::new().with("s.db", snapshot());
        let first = kup.run(&format!("{RESTORE} --sim {shape}")).exits(3);
        assert_eq!(
            changes(&first),
            Vec::<String>::new(),
            "{shape}: nothing changes before the first approval"
        );
        let rans = approved(&kup, first);
        assert_eq!(rans.len(), 2, "{shape}: one approval");
        let last = rans.last().unwrap();
        assert_eq!(last.code, 0, "{shape}: {}{}", last.stdout, last.stderr);
        let all: Vec<String> = rans.iter().flat_map(changes).collect();
        let planes = shape[..1].parse::<usize>().unwrap();
        let of = |verb: &str| all.iter().filter(|one| one.starts_with(verb)).count();
        assert_eq!(
            (of("stop static pods"), of("etcd restore"), of("start static pods")),
            (planes, planes, 3 * planes)
        );
        let last_stop = all.iter().rposition(|one| one.starts_with("stop static pods")).unwrap();
        assert!(last_stop < position(&all, "etcd restore on cp1"), "{all:?}");
        assert!(last.stdout.contains("cluster healthy"), "{}", last.stdout);
    }
}

#[test]
fn a_restore_survives_a_lost_connection_and_can_be_rolled_back() {
    let kup = Kup::new().with("s.db", snapshot());
    let first = kup.run(&format!("{RESTORE} --sim 3+1@v1.33.4 --fault F40@cp2")).exits(3);
    let rans = approved(&kup, first);
    assert_eq!(rans.last().unwrap().code, 0, "{rans:?}");
    kup.run("rollback --yes").exits(0).says(" rolled back in ");

    // A restore can also be rolled back while etcd is stopped.
    let kup = Kup::new()
        .with("s.db", snapshot())
        .with("restore.kup", include_str!("../runbooks/samples/restore.kup"));
    kup.run("run restore.kup --json --yes --set snapshot=s.db --sim 3+1@v1.33.4").exits(3);
    let approve = format!("approve {} --json", run_id(&kup));
    kup.run(&approve).exits(3);
    let all = "etcd, kube-apiserver, kube-controller-manager, kube-scheduler on cp1, cp2, cp3";
    kup.run("status").exits(0).prints(&format!("\nstopped by this run: {all}\n"));
    let second = kup.run(&approve).exits(3);
    assert!(changes(&second).iter().any(|one| one == "etcd restore on cp3"), "{:?}", changes(&second));
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
    kup.run("status").exits(0).prints("state: rolled back");
}

#[test]
fn a_paused_run_names_the_static_pods_that_it_has_stopped() {
    let book = "use std/etcd\nplaybook \"Stop and start\"\nstage one {\n  \
                stop static pods etcd, kube-scheduler node=first(control_plane)\n  \
                read command \"false\" on=local { retry 0 }\n  \
                start static pods etcd node=first(control_plane)\n  \
                read command \"false\" on=local { retry 0 }\n  \
                start static pods kube-scheduler node=first(control_plane)\n  \
                read command \"false\" on=local { retry 0 }\n}\n";
    let kup = Kup::new().with("stop.kup", book);
    let both = "\nstopped by this run: etcd, kube-scheduler on cp1\n";
    kup.run("run stop.kup --yes --sim 3+1@v1.33.4").exits(3).says(both);
    kup.run("status").exits(0).prints(both);
    kup.run_args(&["skip", "one/read-command", "--why", "by hand"]).exits(0);
    kup.run("resume --yes").exits(3);
    kup.run("status").exits(0).prints("\nstopped by this run: kube-scheduler on cp1\n");
    kup.run_args(&["skip", "one/read-command#2", "--why", "by hand"]).exits(0);
    kup.run("resume --yes").exits(3);
    let names_none = || !kup.run("status").exits(0).stdout.contains("stopped by this run");
    assert!(names_none(), "all static pods run again");
    kup.run("rollback --yes").exits(0);
    assert!(names_none(), "the undo of the first step has started them");
}

#[test]
fn a_file_that_cannot_be_restored_blocks_the_run() {
    let kup = Kup::new()
        .with("changed.db", snapshot())
        .with("changed.db.sha256", format!("{}  changed.db\n", "0".repeat(64)))
        .with("empty.db", "")
        .with("truncated.db", &snapshot()[..2048])
        .with("restore.kup", include_str!("../runbooks/samples/restore.kup"));
    for (file, cause) in [
        ("changed.db", "changed.db on this machine has changed since it was saved"),
        ("missing.db", "missing.db does not exist on this machine"),
        ("empty.db", "it is empty"),
        ("truncated.db", "it is truncated, corrupt or not a snapshot"),
    ] {
        for playbook in ["std/etcd-restore --set from", "restore.kup --set snapshot"] {
            let ran = kup.run(&format!("run {playbook}={file} --sim --yes")).exits(4);
            ran.says("blocked: cp1 etcd restore")
                .says(cause)
                .says("hint: `kup runs`")
                .says("nothing was changed");
        }
    }
    assert!(!kup.state().join("runs").exists());
}

#[test]
fn the_key_of_a_snapshot_is_tried_before_anything_stops() {
    #[expect(deprecated, reason = "users have X25519 keys")]
    let [own, other] = [Identity::generate(), Identity::generate()];
    let text = |key: &Identity| key.to_string().expose_secret().to_string();
    let kup = Kup::new()
        .with("s.db.age", age::encrypt(&own.to_public(), &snapshot()).unwrap())
        .with("own.txt", text(&own))
        .with("other.txt", text(&other));
    let run = "run std/etcd-restore --sim 1+1@v1.33.4 --yes --set from=s.db.age";
    kup.run(run).exits(4).says("s.db.age on this machine is encrypted").says("'key=file(key.txt)'");
    let ran = kup.run(&format!("{run} --set key=file(other.txt)")).exits(3);
    let ran = ran.prints("`key` cannot decrypt").says("paused after 0 changes");
    assert!(!ran.stdout.contains("All writes since"), "{}", ran.stdout);
    kup.run(&format!("{run} --set key=file(own.txt)")).exits(3).prints("All writes since");
}
