//! The cluster summary on each screen.

use super::run_id;
use crate::support::Kup;

const MIXED: &str = "control plane v1.37.4, 2 workers v1.36.8";

fn half_upgraded() -> Kup {
    let pool = "pool = [{ name = \"w\", count = 2, version = \"v1.36.8\" }]";
    Kup::new().with("mixed.toml", format!("version = \"v1.37.4\"\ncontrol_plane = 1\n{pool}\n"))
}

#[test]
fn old_workers_appear_before_a_run() {
    let kup = half_upgraded();
    kup.run("upgrade --sim mixed.toml").exits(0).prints(MIXED).prints("catch up");
    kup.run("plan v1.37.4 --sim mixed.toml --markdown").exits(0).prints(MIXED).prints("v1.36.8 to v1.37.4");
    kup.run("plan v1.37.4 --sim mixed.toml --without w2").prints("1 worker v1.36.8, 1 excluded worker");
}

#[test]
fn a_fleet_shows_old_workers_and_has_one_patch() {
    let fleet = |target: &str| {
        let clusters = "[[wave]]\nname = \"all\"\nclusters = [\"a\"]\n[cluster.a]\nsim = \"mixed.toml\"\n";
        half_upgraded().with(
            "fleet.toml",
            format!("name = \"f\"\nplaybook = \"std/kubeadm-minor\"\n{target}\n{clusters}"),
        )
    };
    for command in ["fleet plan", "fleet status"] {
        fleet("target = \"1.37\"").run(command).exits(0).prints(MIXED);
    }
    fleet("set = { target = \"1.37\" }").run("fleet plan").exits(4).says("to the top of the fleet file");
}

#[test]
fn the_status_of_a_partial_upgrade_leads_to_the_other_nodes() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.4 --sim 1+2@v1.36.8 --only cp1 --yes").exits(0).says(MIXED);
    let first = run_id(&kup);
    kup.run("report").exits(0).prints(MIXED);
    kup.run("why").exits(0).says(MIXED);
    kup.run(&format!("rehearse v1.37.4 --seeds 0 --sim run:{first}")).exits(0).prints(MIXED);

    let status = kup.run("status").prints(MIXED).prints("next: kup upgrade v1.37.4 ").stdout;
    let next = status.lines().find_map(|line| line.strip_prefix("next: kup ")).unwrap();
    kup.enter(&format!("{next} --yes")).exits(0).says("control plane v1.37.4, 2 workers v1.37.4");
    for run in [first.as_str(), ""] {
        assert!(!kup.enter(&format!("status {run}")).exits(0).stdout.contains("kup upgrade"));
    }
}

#[test]
fn the_status_of_another_playbook_names_old_workers() {
    let kup = half_upgraded();
    kup.run("run std/etcd-backup --sim mixed.toml --yes").exits(0);
    kup.run("status").prints(MIXED).prints("w1, w2; to catch up, run `kup upgrade v1.37.4 --sim run:");
}

#[test]
fn the_summary_follows_a_rollback_window_and_its_rollback() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.4 --sim 3+1@v1.36.8 --rollback-window 10m --yes").exits(3);
    kup.run("status").prints("control plane v1.37.4 (emulating v1.36, kubelet v1.36.8), 1 worker v1.36.8");

    kup.run("rollback --yes");
    kup.run("status").prints("after this run: control plane v1.36.8, 1 worker v1.36.8");
}

#[test]
fn the_summary_fits_each_layout() {
    for (words, summary) in [
        ("v1.37.4 --sim 1+0@v1.36.8", "single node v1.37.4"),
        (
            "v1.37.4 --sim 3+0@v1.36.8 --only cp1",
            "1 control plane node v1.37.4, 2 control plane nodes v1.36.8",
        ),
        ("v1.37.4 --sim 1+1@v1.35.4", "control plane v1.37.4, 1 worker v1.37.4"),
        ("v1.34.2 --sim 1+1@v1.33.7+k3s1", "control plane v1.34.2+k3s1, 1 worker v1.34.2+k3s1"),
    ] {
        Kup::new().run(&format!("upgrade {words} --yes")).says(&format!(": {summary}\n"));
    }
}
