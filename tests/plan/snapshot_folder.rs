//! kup warns of snapshots in a Git work tree, which the next CI job cleans.

use crate::support::Kup;
use crate::support::sshd::{Hosts, OPTIONS};

const WARNING: &str = "is in a Git work tree";

#[test]
fn a_plan_warns_only_of_a_folder_in_a_work_tree() {
    let kup = Kup::new().env("CI", "true").with("ops/.git/HEAD", "").with("safe/old.db", "");
    std::os::unix::fs::symlink(kup.path("safe"), kup.path("ops/link")).unwrap();
    let Some(_hosts) = Hosts::start(&kup, &["e1"]) else { return };
    for (folder, warns) in [("ops/a/b", true), ("ops/../b", false), ("ops/link/b", false)] {
        let ran =
            kup.run(&format!("plan std/etcd-backup {OPTIONS} --set from=e1 --set into={folder}")).exits(0);
        assert_eq!(ran.all().contains(WARNING), warns, "{folder}: {}", ran.stderr);
    }
}

#[test]
fn a_simulated_run_writes_no_file_and_gets_no_warning() {
    let kup = Kup::new().env("CI", "true").with(".git/HEAD", "");
    let ran = kup.run("run std/etcd-backup --sim 1+1@v1.33.4 --yes").exits(0);
    assert!(!ran.all().contains(WARNING), "{}", ran.stderr);
    assert!(!kup.path("snapshots").exists());
}

#[test]
fn the_job_of_a_fleet_warns_before_its_first_upgrade() {
    let fleet = "target = \"v1.34.13\"\n[[wave]]\nname = \"a\"\nclusters = [\"p\"]\n[cluster]\np.sim = \"1+1@v1.34.13\"\n";
    let kup = Kup::new().env("CI", "true").with(".git/HEAD", "").with("fleet.toml", fleet);
    kup.run("fleet apply").exits(0).says(WARNING);
    let outside = tempfile::tempdir().unwrap();
    let ran = kup.env("KUP_PARAM_snapshots", outside.path()).run("fleet apply").exits(0);
    assert!(!ran.all().contains(WARNING), "{}", ran.stderr);
}
