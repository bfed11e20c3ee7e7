//! A step that is certain to fail blocks the plan, and a similar state that works does not.

use crate::support::{Kup, by_hand};

const NO_WORKLOADS: &str = "workload = []";
const ONE_WORKER: &str = "{ name = 'w', count = 1 }";

fn cluster(version: &str, pools: &str, rest: &str) -> Kup {
    Kup::new().with("c.toml", format!("version = '{version}'\ncontrol_plane = 1\npool = [{pools}]\n{rest}"))
}

/// Enters commands on a node of a new cluster, and returns the value of `--sim` for the result.
fn after(kup: &Kup, node: &str, lines: &[String]) -> String {
    assert!(by_hand::enter(kup, "c.toml", node, lines));
    let run = std::fs::read_dir(kup.state().join("runs")).unwrap().next().unwrap().unwrap();
    format!("run:{}", run.file_name().display())
}

#[test]
fn an_excluded_kubelet_blocks_the_hop_that_kubeadm_would_refuse() {
    let kup = cluster("v1.35.6", "{ name = 'w', count = 1, version = 'v1.33.4' }", NO_WORKLOADS);
    let alive = kup.run("plan v1.37.3 --sim c.toml --without w1").exits(4);
    let alive = alive.says("kubelet v1.33.4 on w1 is too old for v1.37.3").says("upgrade only to v1.36.");
    assert!(!alive.stderr.contains("delete node"), "{}", alive.stderr);
    kup.run("plan v1.36.8 --sim c.toml --without w1").exits(0);

    let dead = after(&kup, "w1", &["poweroff".to_string()]);
    kup.run(&format!("plan v1.37.3 --sim {dead} --without w1")).exits(4).says("`kubectl delete node w1`");
}

#[test]
fn certificates_block_only_if_they_expire_before_the_upgrade_renews_them() {
    // Before v1.30, kubeadm prints only a table.
    for (from, to) in [("v1.36.8", "v1.37.3"), ("v1.29.4", "v1.29.14")] {
        let kup = cluster(from, ONE_WORKER, NO_WORKLOADS);
        let now = format!("plan {to} --sim c.toml --fault F38@cp1");
        kup.run(&now).exits(0).prints("the certificate admin.conf expires in");

        let later = format!("{now} --window 'Sat 22:00-02:00 UTC'");
        kup.enter(&later)
            .exits(4)
            .says("before the upgrade reaches this node")
            .says("`kup run std/certs-renew --sim c.toml`");
        kup.enter(&format!("{later} --accept certificate-expiry@cp1 --why cron")).exits(0);
    }
}

#[test]
fn a_kubeadm_that_is_ahead_follows_each_hop() {
    for (node, to) in [("cp1", "v1.37.3"), ("w1", "v1.36.8")] {
        let kup = cluster("v1.35.6", ONE_WORKER, NO_WORKLOADS);
        let ahead = after(&kup, node, &by_hand::install("v1.37.3", &["kubeadm"]));
        kup.run(&format!("upgrade {to} --sim {ahead} --yes")).exits(0);
    }
}

#[test]
fn a_rollback_restores_a_kubeadm_that_was_ahead() {
    let kup = cluster("v1.36.8", "{ name = 'w', count = 1, version = 'v1.35.6' }", NO_WORKLOADS);
    let ahead = after(&kup, "w1", &by_hand::install("v1.37.3", &["kubeadm"]));
    kup.run(&format!("run std/workers-only --sim {ahead} --yes --fault F23@w1")).exits(3);

    assert!(kup.run("rollback --yes").stderr.contains("rolled back"));
    kup.run(&format!("plan std/workers-only --sim {ahead} --steps")).exits(0).prints("v1.37.3 -> v1.36.8");
}

#[test]
fn another_package_that_is_ahead_blocks_the_plan() {
    let kup = cluster("v1.35.6", ONE_WORKER, NO_WORKLOADS);
    let ahead = after(&kup, "cp1", &by_hand::install("v1.37.3", &["kubeadm", "kubectl"]));
    for to in ["v1.36.8", "v1.37.3"] {
        kup.run(&format!("plan {to} --sim {ahead}")).exits(4).says("cp1 has packages (kubectl) newer than");
    }
}

#[test]
fn no_hop_is_older_than_a_running_patch() {
    let pools =
        "{ name = 'old', count = 1, version = 'v1.34.2' }, { name = 'new', count = 1, version = 'v1.35.12' }";
    cluster("v1.35.6", pools, NO_WORKLOADS).run("upgrade v1.36.8 --sim c.toml --yes").exits(0);
}

#[test]
fn a_cordon_blocks_the_plan_only_if_a_pdb_needs_the_node() {
    for (workers, replicas) in [(1, "replicas = 2"), (2, "replicas = 3, one_per_node = true")] {
        let with = |workers: usize| {
            let pools = format!(
                "{{ name = 'w', count = {workers} }}, {{ name = 'left', count = 1, cordoned = true }}"
            );
            let web = format!(
                "workload = [{{ name = 'web', {replicas} }}]\nbudget = [{{ name = 'web', max_unavailable = 1 }}]"
            );
            cluster("v1.36.8", &pools, &web)
        };
        let job = "std/node-reboot --set always=true --set drain_timeout=2m --sim c.toml";
        with(workers + 1).run(&format!("plan {job}")).exits(0);

        let kup = with(workers);
        kup.run(&format!("plan {job}")).exits(4).says("cannot finish").says("`kubectl uncordon left1`");
        kup.run(&format!("run {job} --accept disruption-budget@default/web --why test --yes")).exits(3);
    }
}
