//! A backup needs only one healthy member, its files stay out of Git, and a restore knows what it restores.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use age::x25519::Identity;
use engine::hash::Sha256;
use serde_json::{Value, json};

use crate::cli::{changes, run_id};
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, binary, snapshot};

const OTHER_UID: &str = "731c9a12-0000-4000-8000-000000000001";
const RESTORE: &str = "std/etcd-restore --sim 3+1@v1.33.4 --set from=s.db";

/// The answers of a healthy member. `$0.db` is its database.
const ETCDCTL: &str = r#"#!/bin/sh
for last; do :; done
case "$*" in
*"snapshot save"*) cp "$0.db" "$last";;
*"snapshot status"*) echo '{"revision":9,"totalKey":3,"totalSize":4096}';;
*"member list"*) echo '{"members":[{"ID":1,"name":"e1","clientURLs":["http://localhost:2379"]}]}';;
*"endpoint status"*) echo '[{"Endpoint":"x","Status":{"header":{"member_id":1,"revision":9},"version":"3.6.5"}}]';;
*"endpoint health"*) echo '[{"endpoint":"http://localhost:2379","health":true}]';;
*version) echo 'etcdctl version: 3.6.5';;
*) echo '{}';;
esac
"#;

/// Starts the etcd host e1. The hosts file also has e0 and w1, which refuse SSH.
fn etcd_host() -> Option<(Kup, Hosts)> {
    let kup = Kup::new()
        .with("bin/etcdctl", ETCDCTL)
        .with("bin/etcdutl", ETCDCTL)
        .with("bin/etcdctl.db", snapshot())
        .with("bin/systemctl", format!("#!/bin/sh\necho MainPID={}\n", std::process::id()));
    let login =
        format!("#!/bin/sh\nPATH={}:$PATH exec sh -c \"$SSH_ORIGINAL_COMMAND\"\n", kup.path("bin").display());
    let kup = kup.with("bin/login", login);
    for name in ["etcdctl", "etcdutl", "systemctl", "login"] {
        fs::set_permissions(kup.path("bin").join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    let hosts = Hosts::start_with(&kup, &["e1"], kup.path("bin/login").to_str())?;
    let config = fs::read_to_string(kup.path("ssh/config")).unwrap();
    let kup = kup
        .with("ssh/config", config + "Host e0 w1\n HostName 127.0.0.1\n Port 1\n")
        .with("e1.toml", "host = [{ name = 'e1', roles = ['etcd'] }]")
        .with(
            "hosts.toml",
            "host = [{ name = 'e0', roles = ['etcd'] }, { name = 'e1', roles = ['etcd'] }, { name = 'w1' }]",
        );
    Some((kup, hosts))
}

fn files(kup: &Kup, ending: &str) -> Vec<String> {
    let names = fs::read_dir(kup.path("snapshots"))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let mut found: Vec<String> = names.filter(|name| name.ends_with(ending)).collect();
    found.sort();
    found
}

#[test]
fn a_backup_needs_one_member_and_no_lock() {
    let Some((kup, _hosts)) = etcd_host() else { return };
    let line = format!("{} run std/etcd-backup {OPTIONS} --yes", binary());
    let change =
        "playbook \"Change\"\nstage s { run command \"true\" on=first(etcd) { allow no-undo \"a test\" } }\n";
    let kup = kup.with("change.kup", change).with("backup.sh", line);
    let holder = "playbook \"Hold the lock\"\nstage s {\n  run command \"sh backup.sh\" on=local { allow no-undo \"a test\" }\n}\n";
    let kup = kup.with("hold.kup", holder);

    kup.run("run hold.kup --hosts e1.toml --ssh-config ssh/config --yes").exits(0);
    assert_eq!(files(&kup, ".db").len(), 1);

    let line =
        format!("{} run change.kup --hosts e1.toml --ssh-config ssh/config --yes; [ $? = 7 ]", binary());
    kup.with("backup.sh", line).run("run hold.kup --hosts e1.toml --ssh-config ssh/config --yes").exits(0);
}

#[test]
fn git_ignores_what_kup_saves_and_nothing_else() {
    let Some((kup, _hosts)) = etcd_host() else { return };
    let kup = kup.with("repo/own/.gitignore", "*.log").with("repo/own/notes.db", "");
    let git =
        |args: &[&str]| Command::new("git").args(args).current_dir(kup.path("repo")).output().unwrap().stdout;
    git(&["init"]);
    for into in ["repo/snapshots", "repo/own", "repo/own"] {
        kup.run(&format!("run std/etcd-backup {OPTIONS} --yes --state-dir repo/state --set into={into}"))
            .exits(0);
    }

    assert_eq!(
        String::from_utf8(git(&["add", "-An"])).unwrap(),
        "add 'own/.gitignore'\nadd 'own/notes.db'\n"
    );
    assert_eq!(fs::read_to_string(kup.path("repo/own/.gitignore")).unwrap().lines().count(), 2);
}

#[test]
fn keep_deletes_only_old_backups_of_the_same_cluster() {
    Kup::new().run("run std/etcd-backup --sim --yes --set keep=0").exits(4).says("would delete every backup");

    let Some((kup, _hosts)) = etcd_host() else { return };
    let backup = format!("run std/etcd-backup {OPTIONS} --yes");
    for _ in 0..5 {
        kup.run(&backup).exits(0);
    }
    let origins = files(&kup, ".json");
    assert_eq!(origins.len(), 5, "by default, nothing is deleted");
    let edit = |name: &str, field: &str, value: Value| {
        let path = kup.path("snapshots").join(name);
        let mut origin: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        origin[field] = value;
        fs::write(path, origin.to_string()).unwrap();
    };
    edit(&origins[0], "members", json!({ "e1": "staging-e1" }));
    edit(&origins[1], "is_backup", json!(false));
    edit(&origins[2], "taken", json!("2999-01-01T00:00:00Z"));

    for ending in ["", ".json", ".sha256"] {
        let original = origins[3].replace(".json", ending);
        fs::copy(kup.path("snapshots").join(original), kup.path(&format!("snapshots/mine.db{ending}")))
            .unwrap();
    }

    kup.run(&format!("{backup} --set keep=2")).exits(0);
    let left = files(&kup, ".json");
    assert_eq!((left.len(), files(&kup, ".db").len(), files(&kup, ".sha256").len()), (5, 5, 5), "{left:?}");
    assert!(origins[..3].iter().all(|name| left.contains(name)), "{left:?}");
}

#[test]
fn a_resume_takes_a_missing_snapshot_again() {
    let Some((kup, _hosts)) = etcd_host() else { return };
    let book = r#"use std/etcd
playbook "Change"
stage backup { etcd snapshot into=snapshots }
stage change {
  allow no-undo "a test"
  run command "true" on=first(etcd)
  run command "echo second" on=first(etcd) { approve "Now?" }
}
"#;
    let kup = kup.with("p.kup", book);
    for is_deleted in [false, true] {
        let paused = kup.run("run p.kup --hosts e1.toml --ssh-config ssh/config --yes").exits(3);
        let next = paused.stderr.lines().find_map(|line| line.strip_prefix("next: kup approve")).unwrap();
        if is_deleted {
            fs::remove_dir_all(kup.path("snapshots")).unwrap();
        }
        let ran = kup.run(&format!("approve{next} --json")).exits(0);
        assert_eq!(changes(&ran)[0] == "etcd snapshot on e1", is_deleted, "{:?}", changes(&ran));
        assert_eq!(files(&kup, ".db").len(), 1);
    }
}

#[test]
fn one_setting_encrypts_the_snapshot_of_every_playbook() {
    #[expect(deprecated, reason = "users have X25519 keys")]
    let key = Identity::generate().to_public();
    let own = "use std/etcd\nplaybook \"Own\"\nstage backup { etcd backup into=\"./saved\" }\n";
    let kup = Kup::new().with("v.toml", format!("encrypt_to = [\"{key}\"]")).with("own.kup", own);
    for playbook in ["std/etcd-backup", "own.kup", "std/kubeadm-minor --set target=v1.34.2"] {
        let ran = kup.run(&format!("run {playbook} --sim 1+1@v1.33.4 --values v.toml --yes --json")).exits(0);
        let events = ran.json();
        let saved = events.iter().find(|event| event["value"]["sha256"].is_string()).unwrap();
        assert!(saved["value"]["path"].as_str().unwrap().ends_with(".db.age"), "{playbook}: {saved}");
    }
    kup.run("plan std/node-reboot --sim --values v.toml").exits(0);
}

#[test]
fn a_restore_refuses_the_snapshot_of_another_cluster() {
    let origin = json!({ "cluster": OTHER_UID, "context": "staging", "taken": "2025-01-05T02:15:00Z", "kubernetes": "v1.33.1" });
    let kup = Kup::new().with("s.db", snapshot()).with("s.db.json", origin.to_string());
    let refused = kup.run(&format!("run {RESTORE} --yes")).exits(4).says("nothing was changed");
    refused.says("from another cluster: staging, taken 2025-01-05 02:15 UTC").says("Kubernetes v1.33.1");

    let accepted = format!("run {RESTORE} --yes --accept foreign-snapshot --why rebuilt");
    kup.run(&accepted).exits(3).prints("staging, taken 2025-01-05");
    kup.run(&format!("approve {}", run_id(&kup))).exits(0);
}

#[test]
fn a_snapshot_without_a_record_is_judged_by_its_data() {
    let kup = Kup::new().with("s.db", snapshot());
    kup.run(&format!("plan {RESTORE}")).exits(0).prints("cannot tell which cluster");

    let mut data = format!("/registry/namespaces/kube-system\x10k8s {OTHER_UID}").into_bytes();
    data.resize(4096, 0);
    data.extend(Sha256::digest(&data));
    let kup = kup.with("s.db", &data);
    kup.run(&format!("plan {RESTORE}")).exits(4).says("from another cluster");

    // An encrypted one shows its cluster only to the run, before the approval.
    #[expect(deprecated, reason = "users have X25519 keys")]
    let key = Identity::generate();
    let kup = kup.with("s.db", age::encrypt(&key.to_public(), &data).unwrap());
    let kup = kup.with("key.txt", age::secrecy::ExposeSecret::expose_secret(&key.to_string()));
    let ran = kup.run(&format!("run {RESTORE} --yes --set key=file(key.txt)")).exits(3);
    ran.prints("from another cluster").says("paused after 0 changes");
}

#[test]
fn a_restore_over_ssh_needs_every_member() {
    let origin = json!({ "members": { "cp1": "cp1", "cp2": "cp2", "cp3": "cp3" } });
    let kup = Kup::new().with("s.db", snapshot()).with("s.db.json", origin.to_string());
    kup.run(&format!("run {RESTORE} --yes --no-cluster --ssh cp1"))
        .exits(4)
        .says("the restore omits cp2, cp3");

    kup.run(&format!("run {RESTORE} --yes --no-cluster --ssh cp1,cp2,cp3")).exits(3);
    let ran = kup.run(&format!("approve {} --json", run_id(&kup))).exits(0);
    assert!(changes(&ran).contains(&"etcd restore on cp3".to_string()), "{:?}", changes(&ran));
    assert_eq!(kup.run("logs").stdout.matches("del /registry/leases/kube-system/kup").count(), 1);
}
