//! Upgrades of clusters that are several minor versions behind.

use serde_json::Value;

use crate::support::Kup;

fn plan(kup: &Kup, line: &str) -> Value {
    kup.run(&format!("plan {line} --json")).exits(0).json().remove(0)
}

/// Returns those of a plan's changes whose verb contains one of the words, each as this word.
fn changes<'w>(plan: &Value, words: &[&'w str]) -> Vec<&'w str> {
    let mut found = Vec::new();
    for step in plan["steps"].as_array().unwrap().iter().filter(|step| step["work"] == "change") {
        found.extend(words.iter().copied().find(|word| step["action"].as_str().unwrap().contains(word)));
    }
    found
}

#[test]
fn only_the_hop_to_v1_31_upgrades_all_api_servers_first() {
    let [server, kubelet] = ["kubeadm upgrade", "restart kubelet"];
    let usual = vec![server, kubelet, server, kubelet];
    let split = vec![server, server, kubelet, kubelet];
    for (line, from, order) in [
        ("upgrade v1.32.13", "v1.29.14", [&usual[..], &split[..], &usual[..]].concat()),
        ("run std/kubeadm-and-os --set target=v1.31.14", "v1.30.4", split),
        ("upgrade v1.31.14", "v1.31.4", usual),
    ] {
        let events = Kup::new().run(&format!("{line} --sim 2+0@{from} --yes --json")).exits(0).json();
        let changes = events.iter().filter(|event| event["type"] == "step_done" && event["changed"] == true);
        let actions = changes.map(|event| event["action"].as_str().unwrap());
        let found =
            actions.filter_map(|action| [server, kubelet].into_iter().find(|word| action.contains(word)));
        assert_eq!(Vec::from_iter(found), order, "{line}");
    }

    Kup::new().run("upgrade v1.32.13 --sim 3+0@v1.30.4 --fault F22@cp1 --fault F22@cp2 --yes").exits(0);
}

#[test]
fn listed_add_ons_are_applied_once_at_the_target_version() {
    let manifest = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: cni, namespace: kube-system}\n";
    let kup = Kup::new().with("cni.yaml", manifest);
    let line = "v1.37.4 --sim 1+1@v1.35.12 --set addons=cni.yaml";

    let [server, addon, worker] = ["upgrade apply", "apply manifest", "upgrade node"];
    assert_eq!(changes(&plan(&kup, line), &[server, addon, worker]), [server, server, addon, worker]);
    kup.run(&format!("upgrade {line} --yes")).exits(0);
}

#[test]
fn the_plan_prints_the_furthest_upgrade_that_all_add_ons_support() {
    let warnings = |from: &str, to: &str| {
        let shape = format!(
            r#"version = "{from}"
control_plane = 1
workload = [
  {{ name = "calico", namespace = "cni", kind = "DaemonSet", image = "calico/node:v3.29.1" }},
  {{ name = "certs", namespace = "certs", image = "cert-manager-controller:v1.17.1" }},
]
"#
        );
        Kup::new().with("c.toml", shape).run(&format!("plan {to} --sim c.toml")).exits(0)
    };

    warnings("v1.31.14", "v1.34")
        .prints("with `kup upgrade v1.32.13 --sim c.toml`, then upgrade Calico to 3.31,");
    assert!(!warnings("v1.31.14", "v1.32").stdout.contains("Calico"));
    warnings("v1.32.13", "v1.34").prints("upgrade Calico to 3.31 first");
}

#[test]
fn etcd_gets_one_recommendation_and_nodes_leave_service_only_for_a_change() {
    let line = "v1.37.4 --sim 3+0@v1.33.4";
    let text = Kup::new().run(&format!("plan {line}")).exits(0).stdout;
    assert_eq!(text.matches("--set etcd_patch=").count(), 1, "{text}");
    assert_eq!(text.matches("should be at 3.5.32").count(), 1, "{text}");

    // Each of the three nodes has two patches and four upgrades.
    let plan = plan(&Kup::new(), &format!("{line} --set etcd_patch=3.5.32,3.6.11"));
    assert_eq!(changes(&plan, &["patch etcd member"]).len(), 3 * 2);
    assert_eq!(changes(&plan, &["leave service"]).len(), 3 * (2 + 4));
}

#[test]
fn a_check_that_the_first_hop_repeats_blocks_once() {
    let said = Kup::new().run("plan v1.36.8 --sim 1+0@v1.34.2 --fault F17@cp1").exits(4).stderr;
    assert_eq!(said.matches("blocked: check etcd").count(), 1, "{said}");
}

#[test]
fn a_cluster_below_the_oldest_supported_version_gets_one_sentence() {
    for command in ["upgrade", "plan v1.27", "plan v1.37.4"] {
        let ran = Kup::new().run(&format!("{command} --sim 1+0@v1.26.4")).exits(4);
        assert_eq!(ran.says("kup supports v1.27 and later").stderr.lines().count(), 1);
    }
    let ran = Kup::new().run("plan std/kubeadm-hops --set target=v1.30.14 --sim 1+0@v1.26.4").exits(4);
    assert_eq!(ran.stderr.matches("error[").count(), 1, "{}", ran.stderr);

    Kup::new().run("plan v1.28 --sim 1+0@v1.27.4").exits(0);
}
