//! `std/kubeadm-config`: changes the configuration without an upgrade, on several shapes and with faults.

use crate::cli::{changes, nodes_of, position, undone};
use crate::plan::change_request::last_run;
use crate::support::Kup;

const BOTH: &str = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\napiServer:\n  extraArgs:\n  - name: audit-log-maxage\n    value: \"30\"\n\
    ---\napiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nmaxPods: 150\n";

const RUN: &str = "run std/kubeadm-config --yes --json --set from=c.yaml";

fn kup() -> Kup {
    let dnf = "version = \"v1.33.4\"\ncontrol_plane = 3\npackages = \"dnf\"\n[[pool]]\nname = \"w\"\ncount = 2\npackages = \"dnf\"\n";
    let external =
        "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 1\n";
    Kup::new().with("c.yaml", BOTH).with("dnf.toml", dnf).with("external.toml", external)
}

#[test]
fn the_control_plane_is_changed_node_by_node_and_then_the_kubelets() {
    for (shape, planes, workers) in
        [("1+2@v1.33.4", 1, 2), ("dnf.toml", 3, 2), ("5+1@v1.34.2", 5, 1), ("external.toml", 3, 1)]
    {
        let ran = kup().run(&format!("{RUN} --sim {shape}")).exits(0);
        let all = changes(&ran);
        let pods = nodes_of(&all, "write static pods");
        assert_eq!(pods, ["cp1", "cp2", "cp3", "cp4", "cp5"][..planes], "{shape}");
        let kubelets = nodes_of(&all, "write kubelet configuration");
        assert_eq!(kubelets.len(), planes + workers, "{shape}");
        assert_eq!(nodes_of(&all, "uncordon").len(), planes + workers, "{shape}");
        let at = |wanted: &str| position(&all, wanted);
        assert!(at("upload cluster configuration") < at("write static pods on cp1"), "{shape}");
        assert!(at("upload kubelet configuration") < at("write kubelet configuration on cp1"), "{shape}");
        assert!(at("drain on w1") < at("write kubelet configuration on w1"), "{shape}");
    }
}

#[test]
fn only_changed_settings_lead_to_changes() {
    let same = "kind: ClusterConfiguration\nimageRepository: registry.k8s.io\n---\nkind: KubeletConfiguration\ncgroupDriver: systemd\n";
    let ran = Kup::new().with("c.yaml", same).run(&format!("{RUN} --sim 3+1@v1.33.4")).exits(0);
    assert_eq!(changes(&ran), [""; 0]);
    let half = BOTH.split("---\n").nth(1).unwrap();
    let ran = Kup::new().with("c.yaml", half).run(&format!("{RUN} --sim 3+1@v1.33.4")).exits(0);
    let all = changes(&ran);
    assert!(nodes_of(&all, "write static pods").is_empty(), "{all:?}");
    assert_eq!(nodes_of(&all, "write kubelet configuration").len(), 4);
    let plan = Kup::new().with("c.yaml", "kind: ClusterConfiguration\nkubernetesVersion: v1.34.2\n");
    plan.run("plan std/kubeadm-config --sim 1+1@v1.33.4 --set from=c.yaml").says("std/kubeadm-minor");
}

#[test]
fn a_file_without_a_kind_cannot_be_accepted() {
    let kup = Kup::new().with("c.yaml", "apiServer: {}\n");
    let ran = kup.run("plan std/kubeadm-config --sim 1+1@v1.33.4 --set from=c.yaml").exits(4);
    let ran = ran
        .says("[check-manifests, which cannot be accepted: a later step would fail]")
        .says("[check-kubelet-configuration, which cannot be accepted: a later step would fail]");
    assert!(!ran.stderr.contains("--accept"), "{}", ran.stderr);
}

#[test]
fn a_list_that_excludes_entries_needs_a_decision() {
    let one =
        "kind: ClusterConfiguration\napiServer: { extraArgs: [{ name: profiling, value: \"false\" }] }\n";
    let kup = kup().with("one.yaml", one);
    kup.run(&format!("{RUN} --sim 1+1@v1.33.4")).exits(0);

    let second = format!("std/kubeadm-config --set from=one.yaml --sim run:{}", last_run(&kup));
    kup.run(&format!("plan {second}"))
        .exits(4)
        .says("omits entries of the current ClusterConfiguration: apiServer.extraArgs[audit-log-maxage]")
        .says("next: kup plan std/kubeadm-config --set from=one.yaml --set omitted=keep");
    kup.run(&format!("plan {second} --set omitted=remove"))
        .exits(0)
        .prints("remove apiServer.extraArgs[audit-log-maxage]=\"30\"")
        .prints("add apiServer.extraArgs[profiling]=\"false\"");
    kup.run(&format!("run {second} --set omitted=keep --yes")).exits(0);

    // The cluster now has both flags.
    let third = format!("plan std/kubeadm-config --set from=c.yaml --sim run:{}", last_run(&kup));
    kup.run(&third).exits(4).says("ClusterConfiguration: apiServer.extraArgs[profiling]");
    kup.run(&format!("{third} --set omitted=keep")).exits(0).prints("\n0 changes, ");
}

#[test]
fn a_mistake_in_the_file_stops_the_plan() {
    for (kind, rest, why) in [
        ("Cluster", "apiServer: { extraArgs: { v: x } }", "must be a list of names and values"),
        ("Cluster", "apiServer: { extraArgs: [--v=2] }", "must be a list of names and values"),
        (
            "Cluster",
            "scheduler: { extraArgs: [{ name: --v, value: x }] }",
            "`--v`, which is not a valid flag name",
        ),
        ("Cluster", "scheduler: { extraArgs: [{ name: v, value: “2” }] }", "curly quotes"),
        ("Cluster", "apiServer: { extraargs: [] }", "unknown field \"apiServer.extraargs\""),
        ("Kubelet", "maxpods: 200", "unknown field \"maxpods\""),
        ("Kubelet", "---\nkind: ClusterConfig", "contains an unsupported document: ClusterConfig"),
        ("Kubelet", "---\nkind: KubeletConfiguration", "more than one KubeletConfiguration"),
    ] {
        let kup = Kup::new().with("c.yaml", format!("kind: {kind}Configuration\n{rest}\n"));
        kup.run("plan std/kubeadm-config --sim 1+1@v1.33.4 --set from=c.yaml").exits(4).says(why);
    }
}

#[test]
fn settings_from_a_folder_of_patches_are_not_lost() {
    let kup = kup();
    let run = format!("{RUN} --sim 1+1@v1.33.4 --fault F62@cp1");
    kup.run(&run).exits(4).says("has --encryption-provider-config").says("dangerous-loss@cp1");
    let ran = kup.run(&format!("{run} --set patches=/etc/kubernetes/patches")).exits(0);
    assert_eq!(nodes_of(&changes(&ran), "write static pods"), ["cp1"]);
}

/// Makes the same change three times, the last time after an upgrade.
const AGAIN: &str = r#"use std/etcd, std/kubeadm, std/reconfigure
playbook "Again"
stage a {
  etcd snapshot into="./s"
  upload cluster configuration from="c.yaml"
  each node in control_plane { write static pods }
  wait healthy control_plane
}
stage b { each node in control_plane { write static pods } }
stage c { upgrade control planes to=v1.34.2 }
stage d {
  upload cluster configuration from="c.yaml"
  each node in control_plane { write static pods }
}
"#;

#[test]
fn a_changed_node_is_not_changed_again_even_after_an_upgrade() {
    let kup = kup().with("t.kup", AGAIN);
    let ran = kup.run("run t.kup --sim 3+1@v1.33.4 --yes --json").exits(0);
    let all = changes(&ran);
    assert_eq!(nodes_of(&all, "write static pods"), ["cp1", "cp2", "cp3"], "each once");
    assert_eq!(all.iter().filter(|one| *one == "upload cluster configuration").count(), 1);
    assert_eq!(nodes_of(&all, "kubeadm upgrade node"), ["cp2", "cp3"]);
}

#[test]
fn f13_the_old_manifest_of_a_static_pod_that_does_not_start_is_restored() {
    let kup = kup();
    let ran = kup.run(&format!("{RUN} --sim 3+1@v1.33.4 --fault F13@cp2")).exits(3);
    let events = ran.json();
    let failed = events.iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    assert_eq!(
        (failed["action"].as_str(), failed["node"].as_str()),
        (Some("write static pods"), Some("cp2"))
    );
    assert!(failed["failure"]["message"].to_string().contains("kube-apiserver on cp2 does not start"));
    assert_eq!(undone(&ran, "write static pods"), 1, "the old manifest is restored");
    assert!(!events.iter().any(|e| e["node"] == "cp3" && e["type"] == "attempt_started"));
    kup.run("rollback --yes").exits(0);
    kup.run("status").exits(0).prints("state: rolled back");
}

#[test]
fn f21_a_kubelet_without_a_connection_is_not_a_mistake_in_the_configuration() {
    let ran = kup().run(&format!("{RUN} --sim 3+3@v1.33.4 --fault F21@cp2")).exits(3);
    let events = ran.json();
    let failed = events.iter().find(|e| e["type"] == "step_failed").expect("a step fails");
    let message = failed["failure"]["message"].as_str().unwrap();
    assert!(message.contains("kube-apiserver on cp2 is not Ready <- node cp2 is NotReady"), "{message}");
    assert!(message.ends_with("its kubelet service is active"), "{message}");
    let hint = failed["failure"]["hint"].as_str().unwrap();
    assert!(hint.contains("`systemctl restart kubelet` often fixes it"), "{hint}");
}

#[test]
fn the_change_survives_a_lost_connection_a_late_right_and_a_reboot() {
    for fault in ["F40@cp2", "F40@w1", "F37@w1", "F41@w1"] {
        let ran = kup().run(&format!("{RUN} --sim 3+2@v1.33.4 --fault {fault}"));
        assert_eq!(ran.code, 0, "{fault}: {}{}", ran.stdout, ran.stderr);
        assert_eq!(nodes_of(&changes(&ran), "write kubelet configuration").len(), 5, "{fault}");
    }
}

#[test]
fn all_changes_can_be_rolled_back() {
    let kup = kup();
    // Only the last step fails, so all steps before it are done.
    let text = kup.run("doc std/kubeadm-config").stdout;
    let text = text.replace(
        "stage validate { wait healthy cluster }",
        "stage validate { read command \"false\" on=local { retry 0 } }",
    );
    let kup = kup.with("mine.kup", text);
    let ran = kup.run("run mine.kup --yes --json --set from=c.yaml --sim 3+1@v1.33.4").exits(3);
    assert_eq!(nodes_of(&changes(&ran), "write kubelet configuration").len(), 4);
    let ran = kup.run("rollback --yes --json").exits(0);
    let actions = ["write static pods", "write kubelet configuration", "upload cluster configuration"];
    assert_eq!(actions.map(|action| undone(&ran, action)), [3, 4, 1]);
}

#[test]
fn a_worker_that_was_excluded_does_not_stop_the_rollback_of_the_control_plane() {
    let kup = kup();
    kup.run(&format!("{RUN} --sim 3+3@v1.33.4 --fault F56@w2")).exits(3);
    kup.run("resume --yes --without w2").exits(0);
    let ran = kup.run("rollback --yes --json").exits(6);
    let actions = ["write static pods", "write kubelet configuration", "upload cluster configuration"];
    assert_eq!(actions.map(|action| undone(&ran, action)), [3, 5, 1]);
    let status = kup.run("status").exits(0).prints("\nunreachable, so not rolled back: w2\n");
    assert!(!status.stdout.contains("not rolled back yet"), "{}", status.stdout);
}

#[test]
fn only_a_rollback_proposes_to_continue_without_a_deleted_control_plane_node() {
    let kup = kup();
    kup.run(&format!("{RUN} --sim 3+1@v1.33.4 --fault F57@cp2")).exits(3);
    let status = kup.run("status").exits(0).prints("\nnext: kup resume ");
    assert!(!status.stdout.contains("next: kup skip"), "{}", status.stdout);
    kup.run("rollback --yes").exits(6).says("\nnext: kup skip control_plane/cp2/leave-service ");
}
