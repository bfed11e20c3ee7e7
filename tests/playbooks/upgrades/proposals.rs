//! The upgrade commands that a plan proposes keep the user's settings, and lead to a plan that can run.

use crate::support::Kup;

const SETTINGS: &str = "--window 'Sat 22:00-02:00 UTC' --set failures=2";

const MIXED: &str = r#"
version = "v1.35.2"
control_plane = 1
pool = [{ name = "o", count = 1, version = "v1.33.2" }, { name = "n", count = 1, version = "v1.35.12" }]
workload = []
"#;

/// Plans the first `next:` command of a plan, and returns its arguments.
#[track_caller]
fn follow(kup: &Kup, line: &str, exit: i32) -> String {
    let said = kup.enter(&format!("plan {line} {SETTINGS}")).exits(exit).stderr;
    let next = said.lines().find_map(|line| line.strip_prefix("next: kup ")).expect(&said);
    assert!(next.contains("Sat 22:00-02:00 UTC") && next.contains("failures=2"), "{next}");

    let (_, arguments) = next.split_once(' ').unwrap();
    kup.enter(&format!("plan {arguments}")).exits(0);
    arguments.to_string()
}

#[test]
fn the_furthest_upgrade_for_an_add_on_comes_first() {
    let shape = "version = 'v1.31.14'\ncontrol_plane = 1\n\
                 workload = [{ name = 'calico', kind = 'DaemonSet', image = 'calico/node:v3.29.1' }]";
    assert!(follow(&Kup::new().with("c.toml", shape), "v1.33 --sim c.toml", 0).starts_with("v1.32."));
}

#[test]
fn mixed_versions_have_a_way_forward() {
    let kup = Kup::new().with("c.toml", MIXED);
    for job in ["v1.35.6", "std/workers-only"] {
        assert!(follow(&kup, &format!("{job} --sim c.toml"), 4).contains("--without n1"));
    }
    assert!(!follow(&kup, "v1.37.4 --sim c.toml --only cp1", 4).contains("--only"));
    assert!(follow(&kup, "v1.37.4 --sim c.toml --without o1", 4).starts_with("v1.36."));
}

#[test]
fn a_setting_that_cannot_apply_is_refused() {
    let kup = Kup::new();
    assert!(
        follow(&kup, "v1.36.8 --sim 1+0@v1.36.2 --set rollback_window=2d", 4).contains("rollback_window=0s")
    );
    assert!(follow(&kup, "v1.37.4 --sim 1+0@v1.36.2 --set in_place=true", 4).contains("in_place=false"));
}

#[test]
fn another_playbook_gets_the_same_settings() {
    Kup::new()
        .run("plan std/kubeadm-patch --set target=v1.37.4 --set failures=2 --sim 1+0@v1.36.2")
        .exits(4)
        .says("`kup run std/kubeadm-minor --set failures=2 --set target=v1.37.4 --sim 1+0@v1.36.2`");
}

#[test]
fn a_part_of_the_control_plane_gets_a_warning_only_for_v1_31() {
    let plan = |line: &str| Kup::new().run(&format!("plan {line}")).exits(0);
    plan("v1.31.14 --sim 2+0@v1.30.2 --only cp1").prints("`kup upgrade v1.31.14 --only cp1,cp2 --sim");
    for line in ["v1.31.14 --sim 2+0@v1.30.2 --only cp1,cp2", "v1.32.13 --sim 2+0@v1.31.2 --only cp1"] {
        assert!(!plan(line).stdout.contains("pods will not start"), "{line}");
    }
}
