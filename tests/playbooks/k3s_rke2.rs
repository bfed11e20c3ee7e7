//! The playbooks for k3s and RKE2, on several shapes of clusters and with faults: their changes, that a
//! second run changes nothing, and the rollback of the agents.

use crate::cli::{changes, nodes_of, undone};
use crate::support::{Kup, snapshot};

/// Returns a shape whose agents can have another version than the servers.
fn shape(version: &str, agents: &str, servers: u32, manager: &str) -> String {
    format!(
        "version = \"{version}\"\ncontrol_plane = {servers}\npackages = \"{manager}\"\n\
         [[pool]]\nname = \"w\"\ncount = 3\npackages = \"{manager}\"\nversion = \"{agents}\"\n"
    )
}

#[test]
fn servers_are_upgraded_one_at_a_time_before_the_agents() {
    for (name, vendor) in [("k3s", "+k3s1"), ("rke2", "+rke2r1")] {
        for (servers, manager) in [(1, "apt"), (3, "dnf"), (5, "dnf")] {
            let shape = shape(&format!("v1.33.13{vendor}"), &format!("v1.32.4{vendor}"), servers, manager);
            let kup = Kup::new().with("shape.toml", &shape);
            let line = format!("run std/{name} --sim shape.toml --yes --json --set target=v1.34.2{vendor}");
            let ran = kup.run(&line).exits(0);
            let wanted: Vec<String> =
                (1..=servers).map(|i| format!("cp{i}")).chain((1..=3).map(|i| format!("w{i}"))).collect();
            assert_eq!(
                nodes_of(&changes(&ran), &format!("{name} restart")),
                wanted,
                "{name}, {servers} servers"
            );
        }
    }
}

#[test]
fn servers_with_an_embedded_etcd_are_rebooted_one_after_another() {
    let line = "run std/node-reboot --set always=true --sim 3+1@v1.33.4+k3s1 --yes --json";
    let ran = Kup::new().run(line).exits(0);
    assert!(ran.stdout.contains("etcd on cp1, cp2, cp3"), "{}", ran.stdout);
    assert_eq!(nodes_of(&changes(&ran), "reboot"), ["cp1", "cp2", "cp3", "w1"]);
}

#[test]
fn playbooks_for_etcd_refuse_an_embedded_etcd_before_any_change() {
    for (name, vendor) in [("k3s", "+k3s1"), ("rke2", "+rke2r1")] {
        let kup = Kup::new().with("s.db", snapshot());
        for playbook in
            ["etcd-backup", "etcd-defrag", "etcd-move-leader --set off=cp1", "etcd-restore --set from=s.db"]
        {
            let ran = kup.run(&format!("run std/{playbook} --sim 3+1@v1.33.4{vendor} --yes")).exits(4);
            let reason = format!("cp1 runs {name}, whose embedded etcd kup can only back up");
            ran.says(&reason).says(&format!("back it up with `{name} snapshot`")).says("nothing was changed");
        }
        let kup = kup.with("wait.kup", "playbook \"Wait\"\nstage s { wait healthy etcd }\n");
        kup.run(&format!("run wait.kup --sim 3+1@v1.33.4{vendor} --yes")).exits(0);
    }
}

#[test]
fn a_rollback_restores_the_previous_binary_of_agents() {
    let shape = shape("v1.34.2+k3s1", "v1.33.4+k3s1", 1, "dnf");
    // `kup doc std/k3s` would print the module with this name, so the playbook is read from its file.
    let text = std::fs::read_to_string(crate::support::repository().join("playbooks/k3s.kup")).unwrap();
    let text = text.replace("{ continue ", "{ rollback } # ");
    let kup = Kup::new().with("shape.toml", &shape).with("back.kup", text);
    let line = "run back.kup --sim shape.toml --fault F23@w2 --yes --json --set target=v1.34.2+k3s1";
    let ran = kup.run(line).exits(5);
    assert_eq!(undone(&ran, "k3s install"), 2, "the failed agent and the canary before it");
}

#[test]
fn f23_the_hint_names_the_configuration_file_of_the_distribution() {
    for (name, vendor) in [("k3s", "+k3s1"), ("rke2", "+rke2r1")] {
        let version = format!("v1.33.13{vendor}");
        let kup = Kup::new().with("shape.toml", shape(&version, &version, 1, "apt"));
        let line = format!("run std/{name} --sim shape.toml --yes --json --set target=v1.34.2{vendor}");
        let events = kup.run(&format!("{line} --fault F23@w1")).exits(3).json();
        let failed = events.iter().find(|e| e["type"] == "step_failed").expect("a step fails");
        let hint = failed["failure"]["hint"].as_str().unwrap();
        let file = format!("`kubelet-arg` in /etc/rancher/{name}/config.yaml");
        assert!(hint.contains(&file), "{hint}");
    }
}

#[test]
fn a_datastore_that_kup_cannot_save_must_be_allowed() {
    let shape = format!(
        "{}\n",
        shape("v1.33.4+k3s1", "v1.33.4+k3s1", 3, "apt").replacen(
            "packages",
            "etcd = { hosts = 3 }\npackages",
            1
        )
    );
    let kup = Kup::new().with("shape.toml", &shape);
    let line = "run std/k3s --sim shape.toml --yes --set target=v1.34.2+k3s1";
    kup.run(line).exits(4).says("kup cannot back up the datastore").says("unsaved=allow");
    kup.run(&format!("{line} --set unsaved=allow")).exits(0);
}

#[test]
fn an_upgrade_from_a_patch_that_can_restore_removed_etcd_members_must_be_accepted() {
    let line = "run std/rke2 --sim 3+0@v1.33.4+rke2r1 --yes --set target=v1.34.2+rke2r1";
    Kup::new()
        .run(line)
        .exits(4)
        .says("[etcd-release]")
        .says("next: kup run std/rke2 --set target=v1.33.7+rke2r3");
    let accepted =
        [&line.split(' ').collect::<Vec<_>>()[..], &["--accept", "etcd-release", "--why", "never replaced"]];
    Kup::new().run_args(&accepted.concat()).exits(0);
}
