//! `kup capture`: copies of simulated clusters, which `--sim` accepts again.

use crate::support::Kup;

#[test]
fn a_copy_can_be_simulated_and_copied_again() {
    let kup = Kup::new();
    let first = kup.run("capture --sim 3+2@v1.33.4").exits(0);
    assert_eq!(first.stderr, "");
    let kup = kup.with("cluster.toml", &first.stdout);
    let second = kup.run("capture --sim cluster.toml").exits(0);
    assert_eq!(second.stdout, first.stdout);
    let plan = |shape: &str| {
        let plan = kup.run(&format!("plan std/kubeadm-minor --set target=v1.34.2 --sim {shape}")).exits(0);
        plan.stdout.replace(&format!("\n{shape} "), "")
    };
    assert_eq!(plan("cluster.toml"), plan("3+2@v1.33.4"));
}

#[test]
fn a_copy_has_the_images_that_the_nodes_have_downloaded() {
    let shape = |downloaded: &str| {
        let rest = "control_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n";
        format!("version = \"v1.33.4\"\n{downloaded}{rest}")
    };
    let pulls_images = |shape: &str| {
        let kup = Kup::new().with("cluster.toml", shape);
        let copy = kup.run("capture --sim cluster.toml").exits(0).stdout;
        let plan = "plan std/kubeadm-minor --set target=v1.34.2 --sim copy.toml --json";
        let plan = kup.with("copy.toml", copy).run(plan).exits(0).json().remove(0);
        let mut steps = plan["steps"].as_array().unwrap().iter();
        steps.any(|step| step["action"] == "download images" && step["work"] == "change")
    };
    assert!(pulls_images(&shape("")));
    assert!(!pulls_images(&shape("downloaded = \"v1.34.2\"\n")));
}

#[test]
fn an_anonymous_copy_can_be_simulated() {
    let kup = Kup::new();
    let copy = kup.run("capture --anonymous --sim 1+2@v1.33.4").exits(0).stdout;
    assert!(!copy.contains("shop"), "{copy}");
    kup.with("cluster.toml", copy).run("capture --sim cluster.toml").exits(0);
}

#[test]
fn hosts_without_a_cluster_cannot_be_copied() {
    Kup::new().run("capture --sim hosts:db1").exits(2).says("not part of a cluster");
}

#[test]
fn without_a_kubeconfig_only_options_of_capture_are_proposed() {
    let ran = Kup::new().run("capture").exits(8).says("no kubeconfig").says("`--kubeconfig FILE`");
    assert!(!ran.stderr.contains("--hosts") && !ran.stderr.contains("playbook"), "{}", ran.stderr);
}
