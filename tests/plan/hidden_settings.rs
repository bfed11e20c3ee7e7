//! The plans of the included playbooks find settings that are not in the files that kubeadm writes.

use std::path::Path;

use runtime::port::Command;
use sim::{Cluster, Shape};

use crate::support::Kup;
use crate::support::simulation::{planned, shipped};

/// Writes files to the only control plane node of a simulated cluster, and returns what blocks the plan of an upgrade.
fn blockers(from: &str, to: &str, files: &[(&str, &str)]) -> String {
    sim::runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse(&format!("1+2@{from}")).unwrap(), 7, Vec::new());
        let ports = cluster.ports();
        for (path, text) in files {
            let (folder, _) = path.rsplit_once('/').unwrap();
            ports.shells.on("cp1").run(&Command::change(["mkdir", "-p", folder])).await.unwrap();
            ports.shells.on("cp1").write(path, text.as_bytes(), 0o600).await.unwrap();
        }
        let program = shipped("kubeadm-minor", "");
        let given = [("target", to), ("overwrite_edits", "allow")];
        let plan = planned(&cluster, &ports, &program, &given, &[], Path::new("/job")).await;
        plan.failed
            .blockers
            .iter()
            .map(|(_, failure)| failure.message.as_str())
            .collect::<Vec<_>>()
            .join("\n")
    })
}

/// Returns a manifest whose container has one flag and one mount.
fn manifest(name: &str, flag: &str, inside: &str, on_node: &str) -> String {
    format!(
        "kind: Pod\nmetadata: {{ name: {name}, namespace: kube-system }}\nspec:\n  containers:\n  - name: {name}\n    \
         command: [{name}, {flag}]\n    volumeMounts: [{{ name: etcd-data, mountPath: {inside} }}]\n  \
         volumes: [{{ name: etcd-data, hostPath: {{ path: {on_node} }} }}]\n"
    )
}

#[test]
fn a_restored_etcd_blocks_the_plan_even_if_losses_are_allowed() {
    let etcd = manifest("etcd", "--data-dir=/var/lib/etcd", "/var/lib/etcd", "/var/lib/etcd-restored");
    let text = blockers("v1.33.4", "v1.34.2", &[("/etc/kubernetes/manifests/etcd.yaml", &etcd)]);
    assert!(text.contains("/var/lib/etcd-restored: kubeadm would change it to /var/lib/etcd"), "{text}");
}

#[test]
fn another_static_pod_does_not_block_the_plan() {
    let kms = manifest("kms-plugin", "--v=2", "/run/kms", "/run/kms");
    assert_eq!(blockers("v1.33.4", "v1.34.2", &[("/etc/kubernetes/manifests/kms-plugin.yaml", &kms)]), "");
}

#[test]
fn the_certificate_of_another_node_blocks_the_plan() {
    let pem = include_str!("../../stdlib/src/kubeadm/tests/n1-until-2060.pem");
    let files = [("/etc/kubernetes/kubelet.conf", "client-certificate: /etc/n1.pem\n"), ("/etc/n1.pem", pem)];
    let text = blockers("v1.33.4", "v1.34.2", &files);
    assert!(
        text.starts_with("cp1: /etc/kubernetes/kubelet.conf contains a certificate for `system:node:n1`"),
        "{text}"
    );
}

#[test]
fn the_plan_follows_flags_to_their_files() {
    let scheduler = manifest("kube-scheduler", "--config=/in/c.yaml", "/in", "/out");
    let files = [
        ("/etc/kubernetes/manifests/kube-scheduler.yaml", scheduler.as_str()),
        ("/out/c.yaml", "apiVersion: kubescheduler.config.k8s.io/v1beta3\n"),
        ("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--config-dir=/etc/kubelet.d"),
        ("/etc/kubelet.d/10-gates.conf", "featureGates:\n  SeccompDefault: true\n"),
    ];
    let text = blockers("v1.28.15", "v1.29.14", &files);
    assert!(text.contains("v1beta3, which was removed in v1.29: /out/c.yaml"), "{text}");
    assert!(
        text.contains("SeccompDefault, which was removed in v1.29: /etc/kubelet.d/10-gates.conf"),
        "{text}"
    );
}

#[test]
fn the_release_that_resets_kubelets_is_refused() {
    Kup::new()
        .run("plan std/kubeadm-minor --set target=v1.30.0 --sim 1+2@v1.29.4")
        .exits(4)
        .says("fixed in v1.30.1");
}
