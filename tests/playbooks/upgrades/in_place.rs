//! The setting `in_place` installs a kubeadm patch without a drain.

use crate::support::Kup;

/// A cluster whose PDB blocks every drain of its database.
const STRICT: &str = r#"
version = "v1.36.8"
control_plane = 1
pool = [{ name = "w", count = 2, version = "v1.36.2" }]
workload = [{ name = "db", namespace = "shop", kind = "StatefulSet", replicas = 1 }]
budget = [{ name = "db", namespace = "shop", min_available = 1 }]
"#;

#[test]
fn a_patch_and_its_rollback_evict_nothing() {
    let kup = Kup::new().with("c.toml", STRICT);
    let usual = kup.run("plan v1.36.8 --sim c.toml").exits(4);
    assert!(!usual.stdout.contains("without a drain"));

    let line = "v1.36.8 --sim c.toml --set in_place=true";
    kup.run(&format!("plan {line}")).exits(0).prints("2 nodes will be upgraded without a drain");
    let events = kup.run(&format!("upgrade {line} --yes --json")).exits(0).json();
    for (action, times) in [("drain", 0), ("restart kubelet", 2), ("try node", 2), ("wait pods", 2)] {
        let done = events.iter().filter(|event| event["type"] == "step_done" && event["action"] == action);
        assert_eq!(done.filter(|event| event["node"] != "cp1").count(), times, "{action}");
    }

    let back = kup.run("rollback --yes");
    assert!(format!("{}{}", back.stdout, back.stderr).contains("finished rolled back"), "{}", back.stderr);
}

#[test]
fn the_minor_playbook_patches_a_single_node_in_place() {
    let line =
        "run std/kubeadm-minor --set target=v1.36.8 --set in_place=true --sim 1+0@v1.36.2 --yes --json";
    let events = Kup::new().run(line).exits(0).json();
    assert!(events.iter().all(|event| event["action"] != "drain"));
}

#[test]
fn a_runtime_that_is_up_to_date_needs_no_drain() {
    let kup = Kup::new().with("c.toml", format!("containerd = '2.3.4'{STRICT}"));
    let line = "upgrade v1.36.8 --sim c.toml --set in_place=true --set container_runtime=auto --yes";
    let ran = kup.run(line).exits(0);
    assert!(!format!("{}{}", ran.stdout, ran.stderr).contains("done restart runtime"));
}

#[test]
fn a_minor_upgrade_and_a_runtime_change_are_refused() {
    let kup = Kup::new().with("old.toml", STRICT.replace("v1.36.2", "v1.35.12"));
    let kup = kup.with("runtime.toml", "version = 'v1.36.2'\ncontrol_plane = 1\ncontainerd = '1.7.27'");
    for line in [
        "v1.37.4 --sim 1+0@v1.36.2",
        "v1.37.4 --sim 1+0@v1.35.12",
        "v1.36.8 --sim old.toml",
        "v1.36.8 --sim runtime.toml --set container_runtime=auto",
    ] {
        let ran = kup.run(&format!("upgrade {line} --set in_place=true --yes")).exits(4);
        ran.says("`in_place` allows only a patch upgrade").says("--set in_place=false");
    }
}
