//! The point of no return is still ahead after a kubeadm step that has provably changed nothing.

use std::fs;

use crate::cli::{run_dir, run_id};
use crate::simulator::simulation::killed_after;
use crate::support::{Kup, Ran};

const AHEAD: &str = "before the point of no return: `kubeadm upgrade apply` failed without changing anything";

/// Passes if a node has the old packages, and shows the mark of an unfinished upgrade.
const LOOK: &str = r#"playbook "Look"
stage look {
  each node in control_plane {
    read command "kubeadm version -o short | grep v1.33.4" { retry 0 }
    read command "cat /etc/apt/sources.list.d/kubernetes.list | grep v1.33" { retry 0 }
    read command "test -e /var/lib/kup/etcd-is-last && echo marked || echo clean" { retry 0 }
  }
}
"#;

/// Runs an upgrade without kup's checks, so that kubeadm itself meets a fault.
fn upgrade(options: &str, handler: &str) -> (Kup, Ran) {
    let text = format!(
        r#"playbook "Upgrade"
        stage backup {{ etcd snapshot into="./snapshots" }}
        stage control_plane {{
          each node in control_plane {{
            package repository minor=v1.34
            install kubeadm version=v1.34.2
            leave service
            if node == first(control_plane) {{
              kubeadm upgrade apply to=v1.34.2 {{ retry 0 }}
            }} else {{
              kubeadm upgrade node
            }}
            replace kubelet to=v1.34.2
            return to service {{ undo {{ leave service }} }}
          }}
        }}
        on failure {{ {handler} }}"#
    );
    let kup = Kup::new().with("p.kup", text).with("look.kup", LOOK);
    let ran = kup.run(&format!("run p.kup --yes --sim {options}"));
    (kup, ran)
}

const PAUSE: &str = "pause \"look\"";

#[test]
fn the_handler_rolls_back_if_kubeadm_never_started() {
    let kup = Kup::new().with("p.kup", "playbook std/kubeadm-minor\non failure { rollback }\n");
    let run = "run p.kup --sim 3+1@v1.33.4 --set target=v1.34.2 --fault F06@cp1 --yes";
    kup.run(&format!("{run} --accept kubeadm-path@cp1 --why test")).exits(5).says(AHEAD);
    assert!(!kup.run("status").stdout.contains("change unfinished"));
}

#[test]
fn a_failed_kubeadm_preflight_is_rolled_back() {
    // With three servers, kup marks the node before it starts kubeadm.
    for options in ["1+0@v1.33.4 --fault F09@cp1", "3+1@v1.33.4 --fault F09@cp1"] {
        let (kup, ran) = upgrade(options, PAUSE);
        ran.exits(3).says(AHEAD).says("next: kup rollback");
        kup.run("resume --yes").exits(3).says(AHEAD);
        kup.run("status").prints(AHEAD);
        kup.run("rollback --yes").exits(0);
        let look =
            kup.run(&format!("run look.kup --yes --sim run:{}", run_id(&kup))).exits(0).prints(": clean");
        assert!(!look.stdout.contains(": marked"), "{}", look.stdout);
    }
}

#[test]
fn a_later_attempt_passes_the_point_of_no_return() {
    let (kup, ran) = upgrade("1+1@v1.33.4 --fault F08@cp1 --fault F11@cp1", PAUSE);
    ran.exits(3).says(AHEAD);
    let resumed = kup.run("resume --yes").exits(3);
    assert!(!resumed.stderr.contains(AHEAD), "{}", resumed.stderr);
    kup.run("rollback --yes").exits(4).says("has no undo");
}

#[test]
fn a_skipped_kubeadm_may_have_run_manually() {
    let (kup, ran) = upgrade("1+0@v1.33.4 --fault F09@cp1", PAUSE);
    ran.exits(3).says(AHEAD);
    kup.run("skip control_plane/cp1/kubeadm-upgrade-apply --why manually").exits(0);
    kup.run("resume --yes").exits(3);
    kup.run("rollback --yes").exits(4).says("has no undo");
}

#[test]
fn a_replaced_etcd_blocks_the_rollback_although_kubeadm_has_restored_it() {
    let (kup, ran) = upgrade("3+0@v1.33.4 --fault F19@cp1", "rollback");
    ran.exits(3).prints("cannot roll back past");
    kup.run("logs cp1").prints("Etcd was rolled back and is now available");
    kup.run("rollback --yes").exits(4).says("has no undo");
}

#[test]
fn an_attempt_with_an_unknown_outcome_blocks_the_rollback() {
    let (kup, ran) = upgrade("1+1@v1.33.4 --fault F09@cp1", PAUSE);
    ran.exits(3).says(AHEAD);

    // kup is killed while it starts kubeadm. The next start fails in the preflight.
    let journal = fs::read_to_string(run_dir(&kup).join("journal.jsonl")).unwrap();
    let records = Vec::from_iter(journal.lines());
    killed_after(&run_dir(&kup), records.iter().rposition(|line| line.contains("work_found")).unwrap());
    kup.run("rollback --yes").exits(4).says("has no undo");
    kup.run("resume --yes").exits(3);
    kup.run("rollback --yes").exits(4).says("has no undo");
}

#[test]
fn a_later_control_plane_node_goes_back_completely_if_its_kubeadm_never_started() {
    let (kup, ran) = upgrade("3+0@v1.33.4 --fault F06@cp2", PAUSE);
    assert!(!ran.exits(3).stderr.contains("before the point of no return"));
    kup.run("rollback --yes").exits(4).says("cp1/kubeadm-upgrade-apply` has no undo");
    kup.run("rollback --node cp2 --yes").exits(0).prints("cp2 undone install kubeadm");
}
