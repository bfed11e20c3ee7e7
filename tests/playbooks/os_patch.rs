//! `std/os-patch` on several shapes of clusters: which nodes are patched and in which order, the effect of
//! faults, and that a second run changes nothing.

use crate::cli::{actions_on, changes, nodes_of, run_id};
use crate::support::{Kup, Ran};

/// Workers with apt and with dnf: with a kernel update, without one, and without any updates. One pool has GPUs.
const MIXED: &str = r#"version = "v1.33.4"
control_plane = 3
[[pool]]
name = "apt"
count = 2
updates = ["openssl", "linux-image-6.1.0-40-amd64"]
[[pool]]
name = "dnf"
count = 1
packages = "dnf"
updates = ["openssl-libs"]
[[pool]]
name = "new"
count = 2
updates = []
[[pool]]
name = "gpu"
count = 2
gpu = 8
updates = ["kernel-core"]
packages = "dnf"
"#;

/// All operating system packages are up to date. One worker was patched but not rebooted.
const PATCHED: &str = r#"version = "v1.33.4"
control_plane = 5
[[pool]]
name = "w"
count = 3
updates = []
[[pool]]
name = "waits"
count = 1
updates = []
reboot_wanted = true
[[pool]]
name = "gpu"
count = 1
gpu = 8
updates = []
"#;

const PATCH: &str = "#!/bin/sh\napt-get upgrade -y --with-new-pkgs\ndnf -y upgrade\nexit 0\n";

fn kup() -> Kup {
    Kup::new().with("mixed.toml", MIXED).with("patched.toml", PATCHED).with("patch.sh", PATCH)
}

#[test]
fn workers_are_patched_and_rebooted_if_necessary_and_gpus_come_after_an_approval() {
    for script in ["", "--set script=patch.sh"] {
        let kup = kup();
        let line = format!("std/os-patch --sim mixed.toml {script}");
        kup.run(&format!("plan --steps {line}"))
            .exits(0)
            .prints("needs approval before the first change: The other workers are patched")
            .prints("the run may ask once")
            .prints("\n0 to ");
        let first = kup.run(&format!("run {line} --yes --json")).exits(3);
        let first =
            first.says("the playbook may ask once during the run, and `--yes` does not cover approvals");
        let changed = changes(&first);
        for node in ["apt1", "apt2"] {
            assert_eq!(actions_on(&changed, node), ["drain", "os upgrade", "reboot", "uncordon"], "{node}");
        }
        assert_eq!(
            actions_on(&changed, "dnf1"),
            ["drain", "os upgrade", "uncordon"],
            "there is no new kernel"
        );
        for node in ["new1", "new2", "cp1", "gpu1", "gpu2"] {
            assert_eq!(actions_on(&changed, node), Vec::<&str>::new(), "{node}");
        }
        let todo = first.json().into_iter().find(|e| e["type"] == "step_done" && e["action"] == "os updates");
        assert_eq!(
            todo.unwrap()["value"],
            serde_json::json!({"packages": 2, "kernel": true, "reboot": false, "wanted": true})
        );
        let rest = kup.run(&format!("approve {} --json", run_id(&kup))).exits(0);
        let changed = changes(&rest);
        for node in ["gpu1", "gpu2"] {
            assert_eq!(actions_on(&changed, node), ["drain", "os upgrade", "reboot", "uncordon"], "{node}");
        }
        let asked = |ran: &Ran| ran.json().iter().filter(|e| e["type"] == "approval_asked").count();
        assert_eq!((asked(&first), asked(&rest)), (1, 0), "one approval for the whole pool");
    }
}

#[test]
fn a_missing_script_is_refused_before_the_first_drain() {
    for verb in ["plan", "run --yes"] {
        let ran = Kup::new().run(&format!("{verb} std/os-patch --sim 1+2@v1.33.4 --set script=./missing.sh"));
        ran.exits(4).says("does not exist").says("[check-os-script, which cannot be accepted: ");
    }
}

#[test]
fn patched_workers_are_not_changed_and_need_no_approval() {
    let kup = kup();
    let ran = kup.run("run std/os-patch --sim patched.toml --yes --json").exits(0);
    assert_eq!(changes(&ran), ["drain on waits1", "reboot on waits1", "uncordon on waits1"]);
    assert!(!ran.json().iter().any(|e| e["type"] == "approval_asked"));
    let idle = PATCHED.replace("reboot_wanted = true\n", "");
    let kup = kup.with("s.toml", idle);
    let ran = kup.run("run std/os-patch --sim s.toml --yes --json").exits(0);
    assert_eq!(changes(&ran), [""; 0]);
    ran.says("already up to date");
}

#[test]
fn patching_survives_a_locked_package_manager_a_lost_connection_and_a_reboot() {
    for (fault, shape, node) in
        [("F02@w1", "3+3@v1.33.4", "w1"), ("F40@w2", "1+3@v1.33.4", "w2"), ("F41@w2", "5+3@v1.33.4", "w2")]
    {
        let kup = Kup::new();
        let ran = kup.run(&format!("run std/os-patch --sim {shape} --fault {fault} --yes --json")).exits(0);
        let changed = changes(&ran);
        assert_eq!(nodes_of(&changed, "os upgrade").len(), 3, "{fault}: {changed:?}");
        let of_node = actions_on(&changed, node);
        assert_eq!((of_node.first(), of_node.last()), (Some(&"drain"), Some(&"uncordon")), "{fault}");
    }
}

#[test]
fn the_plan_shows_a_stage_without_nodes_in_its_place() {
    let plan = Kup::new().run("plan --steps std/os-patch --sim 1+1@v1.33.4").exits(0);
    plan.prints("\ngpu\n  nothing selected\n\nvalidate\n");
}

#[test]
fn a_disruption_budget_that_blocks_every_drain_is_refused() {
    let kup = Kup::new();
    let ran = kup.run("plan std/os-patch --sim 3+3@v1.33.4 --fault F26@w1").exits(4);
    ran.says("default/stubborn-w1");
}

#[test]
fn an_update_that_would_also_upgrade_the_kubelet_is_refused() {
    let text = r#"use std/os
playbook "p"
stage s {
  each node in workers {
    run command "apt-mark unhold kubelet" { allow undo-or-say-so "a test" }
    os upgrade
  }
}
"#;
    let ran = Kup::new().with("os.kup", text).run("run os.kup --sim 1+1@v1.33.4 --yes").exits(3);
    ran.prints("the OS update would also change the version of kubelet").prints("apt-mark hold kubelet");
}

#[test]
fn kubernetes_packages_are_not_updated() {
    let text = r#"use std/os
playbook "p"
stage s {
  each node in workers {
    let before = read command "kubelet --version"
    os upgrade
    let after = read command "kubelet --version"
    let left = os updates
    when before != after or left.packages > 0 { run command "exit 3" }
  }
}
"#;
    let kup = Kup::new().with("os.kup", text).with("mixed.toml", MIXED);
    let ran = kup.run("run os.kup --sim mixed.toml --yes --json").exits(0);
    assert_eq!(changes(&ran).len(), 5, "one for each worker with updates");
}

#[test]
fn a_pod_that_a_drain_refuses_blocks_the_plan() {
    let plan = |options: &str| Kup::new().run(&format!("plan std/os-patch --sim 1+2@v1.33.4 {options}"));
    plan("--fault F28@w1").exits(4).prints("blocked by check evictions").says("--set emptydir=delete");
    plan("--fault F28@w1 --set emptydir=delete --set unmanaged=delete").exits(0);
    // The playbook drains no control plane node.
    plan("--fault F28@cp1").exits(0);
}

/// A worker for each package manager. Their updates include containerd 2.
fn with_new_runtime() -> String {
    let mut shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n".to_string();
    for manager in ["apt", "dnf", "zypper"] {
        shape += &format!(
            "[[pool]]\nname = \"{manager}\"\ncount = 1\npackages = \"{manager}\"\nupdates = [\"openssl\", \"containerd.io\"]\n"
        );
    }
    shape
}

#[test]
fn a_new_minor_version_of_the_runtime_is_named_and_excluded() {
    let text = "use std/os\nplaybook \"p\"\nstage s {\n  each node in workers {\n    patch os\n    \
                if node.package_manager == \"apt\" { read command \"dpkg-query -W containerd.io\" } \
                else { read command \"rpm -q containerd.io\" }\n  }\n}\n";
    let kup = kup().with("s.toml", with_new_runtime()).with("p.kup", text);
    let plan = kup.run("plan std/os-patch --sim s.toml").exits(0);
    let said = plan.stdout + &plan.stderr;
    assert!(said.contains("kup skips the update of containerd.io from 1.7.27 to 2."), "{said}");

    let ran = kup.run("run p.kup --sim s.toml --yes --json").exits(0);
    assert_eq!(nodes_of(&changes(&ran), "os upgrade").len(), 3);
    let mut events = ran.json();
    events.retain(|event| event["type"] == "step_done" && event["value"].to_string().contains("1.7.27"));
    assert_eq!(events.len(), 3, "each worker keeps its containerd: {events:?}");
}

#[test]
fn a_script_that_could_change_the_minor_version_of_the_runtime_needs_a_hold() {
    let kup = kup().with("s.toml", with_new_runtime());
    kup.run("plan std/os-patch --sim s.toml --set script=patch.sh")
        .exits(4)
        .says("the script could upgrade containerd.io from 1.7.27 to 2.")
        .says("apt-mark hold containerd.io")
        .says("zypper addlock containerd.io");

    let accept = ["apt1", "dnf1", "zypper1"].map(|node| format!("--accept unheld-packages@{node}")).join(" ");
    let line =
        format!("run std/os-patch --sim s.toml --set script=patch.sh {accept} --why tested --yes --json");
    // The new package also lowers a limit, which the test of the node finds.
    kup.run(&line).exits(3).says("the open-files limit in pods changed from 1048576 to 1024");
    let resumed = kup.run("resume --accept node-test@open-files --why tested --yes --json").exits(0);
    assert_eq!(nodes_of(&changes(&resumed), "os upgrade").len(), 2);
}

#[test]
fn a_skipped_control_plane_is_reported_with_the_command_that_patches_it() {
    let kup = Kup::new();
    let plan = "plan std/os-patch --sim 1+2@v1.36.8 --set first_workers=w2";
    let note = "this plan skips the control plane (cp1)";
    kup.run(plan).exits(0).prints("verdict: ready\n").prints(note);
    kup.run(&format!("{plan} --markdown")).prints(note);
    for option in ["--only workers", "--set patch_control_plane=true"] {
        assert!(!kup.run(&format!("{plan} {option}")).exits(0).all().contains(note));
    }

    for option in ["--yes", "--yes --set patch_control_plane=false"] {
        let screen = kup.run(&format!("run std/os-patch --sim 1+0@v1.36.8 {option}")).exits(0).stderr;
        assert!(!screen.contains("up to date") && !screen.contains("were needed"), "{screen}");
        kup.run("status").prints("this run skipped the control plane (cp1)");

        let command = screen.split_once("to patch it, run `kup ").unwrap().1.split('`').next().unwrap();
        let patched = kup.enter(&format!("{command} --yes")).exits(0).prints("os upgrade");
        assert!(!patched.all().contains("skipped the control plane"), "{}", patched.stderr);
    }
}

/// Returns a cluster with one worker for each list of updates: a1, b1 and so on.
fn workers_with(updates: &[&[&str]]) -> Kup {
    let mut text = "version = \"v1.33.4\"\ncontrol_plane = 1\n".to_string();
    for (name, updates) in ('a'..).zip(updates) {
        text += &format!("[[pool]]\nname = \"{name}\"\ncount = 1\nupdates = {updates:?}\n");
    }
    Kup::new().with("c.toml", text)
}

const KERNEL: &[&str] = &["containerd.io", "linux-image-6.1.0-40-amd64"];

/// Returns the nodes in the order in which a run patches them.
fn patched(kup: &Kup, options: &str) -> String {
    let ran = kup.run(&format!("run std/os-patch --sim c.toml --yes --json {options}")).exits(0);
    nodes_of(&changes(&ran), "os upgrade").join(" ")
}

#[test]
fn the_canary_gets_the_new_kernel_unless_the_user_chooses_another() {
    let kup = workers_with(&[&[], &["runc"], KERNEL, &["openssl"], KERNEL]);
    kup.run("plan std/os-patch --sim c.toml").exits(0).prints("c1 first").prints("riskiest OS update");
    assert_eq!(patched(&kup, ""), "c1 b1 d1 e1");
    assert_eq!(patched(&kup, "--without c1"), "e1 b1 d1");
    assert_eq!(patched(&kup, "--set first_workers=d1"), "d1 b1 c1 e1");
    assert_eq!(patched(&kup, "--set canary=0"), "b1 c1 d1 e1");
}

#[test]
fn a_resume_with_new_settings_keeps_the_chosen_canary() {
    let kup = workers_with(&[&["openssl"], KERNEL, &["openssl"]]);
    let line = "run std/os-patch --sim c.toml --set canary_question=Well? --yes --json";
    assert_eq!(nodes_of(&changes(&kup.run(line).exits(3)), "os upgrade"), ["b1"]);
    kup.run("resume --set drain_timeout=20m --yes").exits(3);
    let rest = kup.run(&format!("approve {} --yes --json", run_id(&kup))).exits(0);
    assert_eq!(nodes_of(&changes(&rest), "os upgrade"), ["a1", "c1"]);
}

#[test]
fn the_container_runtime_is_the_next_riskiest_update() {
    let kup = workers_with(&[&["openssl"], &["openssl", "runc"], &["openssl"]]);
    assert_eq!(patched(&kup, ""), "b1 a1 c1");
}

#[test]
fn a_worker_without_updates_is_not_the_canary() {
    let kup = workers_with(&[&[], KERNEL, KERNEL, KERNEL]);
    let plan = kup.run("plan std/os-patch --sim c.toml").exits(0);
    assert!(!plan.stdout.contains("first_workers"), "{}", plan.stdout);
    assert_eq!(patched(&kup, ""), "b1 c1 d1");
}

#[test]
fn amazon_linux_needs_a_release() {
    let pool = "name = 'w', count = 2, packages = 'dnf', os_name = 'Amazon Linux 2023.8.20250915'";
    let shape = format!(
        "version = 'v1.33.4'\ncontrol_plane = 1\npool = [{{ {pool} }}, {{ name = 'x', count = 1 }}]\n"
    );
    let kup = Kup::new().with("c.toml", shape);
    let refused = kup.run("run std/os-patch --sim c.toml --yes").exits(4);
    refused.says("[os-release@").says("--set release=latest");
    for options in ["--set release=latest", "--only x"] {
        kup.run(&format!("plan std/os-patch --sim c.toml {options}")).exits(0);
    }
}

#[test]
fn first_workers_chooses_the_canary_of_any_playbook() {
    let book = |set: &str, more: &str| {
        format!(
            "playbook \"Own\"\n{more}\nstage s {{ each node in {set} canary=1 {{ run command \"date\" {{ allow no-undo \"it prints\" }} }} }}\n"
        )
    };
    let kup = Kup::new()
        .with("own.kup", book("workers", ""))
        .with("set.kup", book("workers", "set first_workers=[\"w3\"]"))
        .with("all.kup", book("nodes", ""));
    for (job, action, order) in [
        ("own.kup", "run command", "w1 w2 w3"),
        ("own.kup --set first_workers=w3,w2", "run command", "w3 w2 w1"),
        ("set.kup", "run command", "w3 w1 w2"),
        ("all.kup --set first_workers=w3", "run command", "cp1 w3 w1 w2"),
        ("std/node-reboot --set always=true --set first_workers=w2", "reboot", "cp1 w2 w1 w3"),
    ] {
        let ran = kup.run(&format!("run {job} --sim 1+3@v1.36.8 --yes --json")).exits(0);
        assert_eq!(nodes_of(&changes(&ran), action).join(" "), order, "{job}");
    }
}
