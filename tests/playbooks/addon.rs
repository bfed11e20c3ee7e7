//! Add-ons on simulated clusters: manifests and charts between the control plane and the workers. Tests their
//! changes, that a second run changes nothing, the rollback, and the errors.

use crate::cli::{changes, undone};
use crate::support::{Kup, Ran};

const CNI: &str = include_str!("../runbooks/samples/cni.kup");
const FLANNEL: &str = include_str!("../runbooks/samples/kube-flannel.yaml");

fn kup() -> Kup {
    Kup::new().with("cni.kup", CNI).with("kube-flannel.yaml", FLANNEL)
}

/// Returns a playbook with one stage.
fn playbook(stage: &str) -> String {
    format!("use std/addon\nplaybook \"p\"\nstage s {{ {stage} }}\non failure {{ rollback }}\n")
}

fn order(ran: &Ran, actions: &[&str]) -> Vec<String> {
    ran.json()
        .iter()
        .filter(|e| e["type"] == "step_done" && actions.iter().any(|a| e["action"] == *a))
        .map(|e| {
            let action = e["action"].as_str().unwrap_or_default();
            e["node"].as_str().map_or(action.to_string(), |node| format!("{action} {node}"))
        })
        .collect()
}

#[test]
fn a_custom_playbook_can_upgrade_the_cni_between_control_plane_and_workers() {
    let code = CNI.lines().filter(|line| !line.starts_with('#') && !line.is_empty()).count();
    assert!(code < 20, "{code} lines");
    let kup = kup();
    let ran = kup.run("run cni.kup --sim 3+2@v1.33.4 --yes --json --set target=v1.34.2").exits(0);
    assert_eq!(
        order(&ran, &["restart kubelet", "apply manifest", "wait manifest"]),
        [
            "restart kubelet cp1",
            "restart kubelet cp2",
            "restart kubelet cp3",
            "apply manifest",
            "wait manifest",
            "restart kubelet w1",
            "restart kubelet w2"
        ]
    );
}

#[test]
fn an_upgrade_applies_manifests_and_helm_charts_before_the_workers() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[release]]\nname = \"cilium\"\nnamespace = \"kube-system\"\nchart = \"cilium-1.17.4\"\n";
    let given = "addons = [\"./kube-flannel.yaml\"]\ntarget = \"v1.34.2\"\n\
        [[charts]]\nrelease = \"cilium\"\nchart = \"cilium/cilium\"\nversion = \"1.18.2\"\nnamespace = \"kube-system\"\n";
    let kup = kup().with("shape.toml", shape).with("given.toml", given);
    let ran = kup.run("run std/kubeadm-minor --sim shape.toml --yes --json --values given.toml").exits(0);
    let wanted = [
        "restart kubelet cp1",
        "apply manifest",
        "helm upgrade",
        "wait release",
        "restart kubelet w1",
        "restart kubelet w2",
    ];
    assert_eq!(order(&ran, &["restart kubelet", "apply manifest", "helm upgrade", "wait release"]), wanted);
}

#[test]
fn a_chart_of_a_release_that_does_not_exist_blocks_the_plan() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[release]]\nname = \"cilium\"\nnamespace = \"kube-system\"\nchart = \"cilium-1.17.4\"\n";
    for (release, namespace) in [("cni", "kube-system"), ("cilium", "default")] {
        let given = format!(
            "target = \"v1.34.2\"\n[[charts]]\nrelease = \"{release}\"\nchart = \"cilium/cilium\"\n\
             version = \"1.18.2\"\nnamespace = \"{namespace}\"\n"
        );
        let kup = kup().with("shape.toml", shape).with("given.toml", &given);
        let ran = kup.run("plan std/kubeadm-minor --sim shape.toml --values given.toml").exits(4);
        ran.says(&format!("namespace {namespace} has no Helm release named {release}"));
    }
}

#[test]
fn a_manifest_is_applied_once_and_custom_resource_definitions_come_first() {
    let net = "apiVersion: example.com/v1\nkind: Net\nmetadata: { name: blue, namespace: nets }\nspec: { mtu: 1400 }\n---\n\
        apiVersion: v1\nkind: Namespace\nmetadata: { name: nets }\n---\n\
        apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: { name: nets.example.com }\nspec:\n  group: example.com\n  \
        scope: Namespaced\n  names: { kind: Net, plural: nets, singular: net, listKind: NetList }\n  versions:\n  - { name: v1, served: true, storage: true }\n";
    let twice = "apply manifest \"net.yaml\"\n apply manifest \"net.yaml\"";
    let kup = Kup::new().with("net.yaml", net).with("p.kup", playbook(twice));
    let ran = kup.run("run p.kup --sim 1+1@v1.33.4 --yes --json").exits(0);
    let changed: Vec<bool> = ran
        .json()
        .iter()
        .filter(|e| e["type"] == "step_done" && e["action"] == "apply manifest")
        .map(|e| e["changed"] == true)
        .collect();
    assert_eq!(changed, [true, false]);
}

#[test]
fn fields_of_another_manager_are_reported_before_any_change() {
    let dns = "apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: coredns, namespace: kube-system }\nspec:\n  template:\n    \
        spec: { containers: [{ name: coredns, image: \"mine/coredns:1\" }] }\n";
    kup()
        .with("dns.yaml", dns)
        .with("given.toml", "addons = [\"./dns.yaml\"]\ntarget = \"v1.34.2\"\n")
        .run("run std/kubeadm-minor --sim 1+1@v1.33.4 --yes --values given.toml")
        .exits(4)
        .says(".spec.template.spec.containers[name=\"coredns\"].image (\"kubeadm\" using apps/v1)")
        .says("conflicts=take");
}

#[test]
fn the_plan_shows_what_a_new_manifest_changes_and_removes() {
    let flannel = FLANNEL.replace("- name: kube-flannel-ds", "- name: flanneld");
    kup()
        .with("kube-flannel.yaml", flannel)
        .with("p.kup", playbook("apply manifest \"kube-flannel.yaml\""))
        .run("plan --steps p.kup --sim 1+1@v1.33.4")
        .exits(0)
        .prints(
            "DaemonSet kube-flannel/kube-flannel-ds (removes metadata.labels, containers[kube-flannel-ds], ",
        )
        .prints("; adds containers[flanneld])");
}

#[test]
fn an_applied_manifest_is_undone_if_a_later_step_fails() {
    // The step after the manifest fails, so the manifest is rolled back.
    let stage = "upgrade addon \"kube-flannel.yaml\" conflicts=take\n read command \"false\" on=local";
    let kup = kup().with("p.kup", playbook(stage));
    let ran = kup.run("run p.kup --sim 1+2@v1.33.4 --yes --json").exits(5);
    assert_eq!(undone(&ran, "apply manifest"), 1);
}

#[test]
fn a_helm_release_is_rolled_back_to_its_previous_revision() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[release]]\nname = \"net\"\nnamespace = \"nets\"\nchart = \"net-1.0.0\"\n";
    let stage = "upgrade release \"net\" \"./net\" version=\"1.1.0\" namespace=\"nets\" values=[\"v.yaml\"]\n \
        read command \"false\" on=local";
    let kup =
        Kup::new().with("shape.toml", shape).with("v.yaml", "mtu: 1400\n").with("p.kup", playbook(stage));
    let ran = kup.run("run p.kup --sim shape.toml --yes --json").exits(5);
    assert_eq!(undone(&ran, "helm upgrade"), 1);
    let kup = kup.with(
        "once.kup",
        playbook(
            "helm upgrade \"net\" \"./net\" version=\"1.1.0\" namespace=\"nets\"\n \
        helm upgrade \"net\" \"./net\" version=\"1.1.0\" namespace=\"nets\"",
        ),
    );
    let ran = kup.run("run once.kup --sim shape.toml --yes --json").exits(0);
    assert_eq!(changes(&ran).len(), 1);
}

#[test]
fn a_failed_rollback_names_the_steps_without_a_node_that_are_left() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
        [[release]]\nname = \"net\"\nnamespace = \"nets\"\nchart = \"net-1.0.0\"\n\
        [[answer]]\nline = \"remove-app\"\nnode = \"w1\"\ncode = 9\n";
    let local = |name: &str| {
        format!("run command \"{name}\" on=local {{ undo {{ run command \"back\" on=local }} }}\n")
    };
    for (others, left) in [
        (String::new(), "helm upgrade net ./net"),
        (["a1", "a2"].map(local).concat(), "helm upgrade net ./net, run command a1, run command a2"),
        (
            ["a1", "a2", "a3", "a4"].map(local).concat(),
            "helm upgrade net ./net, run command a1, run command a2 and 2 more",
        ),
    ] {
        let stage = format!(
            "helm upgrade \"net\" \"./net\" version=\"1.1.0\" namespace=\"nets\"\n{others}\
             each node in workers {{\n \
             run command \"install-app\" {{ undo {{ run command \"remove-app\" }} }}\n}}"
        );
        let kup = Kup::new().with("shape.toml", shape).with("p.kup", playbook(&stage));
        kup.run("run p.kup --sim shape.toml --yes").exits(0);
        let lines = format!("\npartly undone: w1\nnot rolled back yet: {left}\n");
        kup.run("rollback --yes").exits(6).says(&lines);
        kup.run("status").exits(0).prints(&lines);
    }
}

#[test]
fn an_image_that_cannot_be_pulled_is_reported_with_its_workload() {
    let stage = "upgrade addon \"kube-flannel.yaml\" conflicts=take { timeout 5m }";
    let kup = kup().with("p.kup", playbook(stage));
    kup.run("run p.kup --sim 1+2@v1.33.4 --fault F52@w1 --yes --json")
        .exits(5)
        .prints("DaemonSet kube-flannel/kube-flannel-ds: ")
        .prints("image ghcr.io/flannel-io/flannel:v0.27.4 cannot be pulled");
}

#[test]
fn a_deployment_without_progress_fails_with_the_reason() {
    let web = "apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: web, namespace: shop }\nspec:\n  progressDeadlineSeconds: 60\n  template:\n    \
        spec: { containers: [{ name: web, image: \"shop/web:2\" }] }\n";
    let stage =
        "apply manifest \"web.yaml\" conflicts=take\n wait rollout deployment \"web\" namespace=\"shop\"";
    let kup = Kup::new().with("web.yaml", web).with("p.kup", playbook(stage));
    kup.run("run p.kup --sim 1+1@v1.33.4 --fault F52@w1 --yes --json")
        .exits(5)
        .prints("made no progress for 60s (ProgressDeadlineExceeded)")
        .prints("image shop/web:2 cannot be pulled");
}
