//! Tests of the search for the settings of components, and a unit of the kubelet that other tests use too.

use super::*;
use crate::testing::fixture::Fixture;

/// The command that shows the unit of the kubelet.
pub(crate) const SHOW: &str =
    "systemctl show kubelet -p ExecStart,Environment,EnvironmentFiles,DropInPaths,MainPID,NeedDaemonReload";

/// Returns the unit of kubeadm's packages, with another value of `KUBELET_EXTRA_ARGS` from a drop-in.
pub(crate) fn unit(extra: &str) -> String {
    format!(
        "MainPID=7\nExecStart={{ path=/usr/bin/kubelet ; argv[]=/usr/bin/kubelet $KUBELET_CONFIG_ARGS $KUBELET_KUBEADM_ARGS \
         $KUBELET_EXTRA_ARGS ; ignore_errors=no ; pid=7 }}\n\
         Environment=KUBELET_CONFIG_ARGS=--config=/var/lib/kubelet/config.yaml UNUSED=--v=9 \"KUBELET_EXTRA_ARGS={extra}\"\n\
         EnvironmentFiles=/var/lib/kubelet/kubeadm-flags.env (ignore_errors=yes)\n\
         EnvironmentFiles=/etc/default/kubelet (ignore_errors=yes)\nDropInPaths=/etc/20-own.conf\n"
    )
}

async fn read(fixture: &Fixture) -> KubeletSettings {
    let cx = fixture.step(&[]);
    KubeletSettings::read(&cx, &cx.inventory.nodes[0], Vec::new()).await.unwrap()
}

#[tokio::test]
async fn an_environment_file_replaces_a_variable_of_the_unit() {
    let fixture = Fixture::default().says(SHOW, &unit("--root-dir /data/kubelet/ --max-pods=9"));
    let kubelet = read(&fixture).await;
    assert_eq!(
        (kubelet.path(PathContent::Data).as_str(), kubelet.flag("max-pods")),
        ("/data/kubelet", Some("9"))
    );
    assert_eq!(kubelet.flag("v"), None, "the command does not use this variable");
    assert_eq!(fixture.sent().lines().count(), 1);
    // The file has no line break at its end.
    let kubelet = read(&fixture.file("/etc/default/kubelet", "KUBELET_EXTRA_ARGS=--max-pods=5")).await;
    assert_eq!(
        (kubelet.path(PathContent::Data).as_str(), kubelet.flag("max-pods")),
        ("/var/lib/kubelet", Some("5"))
    );
}

#[tokio::test]
async fn follows_the_unit_to_other_files_and_drop_ins() {
    let unit = "ExecStart={ path=/opt/kubelet ; argv[]=/opt/kubelet --config-dir=${BASE}/d $ARGS ; pid=0 }\n\
                Environment=BASE=/k\nEnvironmentFiles=/k/my env (ignore_errors=no)\n";
    let fixture = Fixture::default()
        .says(SHOW, unit)
        .file("/k/my env", "# ARGS=--v=1\nARGS=\"--config=/k/c.yaml \\\n  --fail-swap-on=false\"\n")
        .file("/etc/default/kubelet", "ARGS=--v=2\n")
        .file("/k/c.yaml", "maxPods: 1\nfailSwapOn: true\nfeatureGates: { A: true }\n")
        .file("/k/d/20.conf", "maxPods: 3\n")
        .file("/k/d/10.conf", "maxPods: 2\nfeatureGates:\n  B: false\n")
        .file("/k/d/30.conf.bak", "maxPods: 4\n");
    let kubelet = read(&fixture).await;
    let merged =
        serde_json::json!({ "maxPods": 3, "failSwapOn": true, "featureGates": { "A": true, "B": false } });
    assert_eq!(kubelet.configuration, merged);
    assert!(kubelet.is_off("fail-swap-on", "failSwapOn") && kubelet.flag("v").is_none());
}

#[tokio::test]
async fn asks_the_process_if_a_script_starts_the_kubelet() {
    let fixture = Fixture::default()
        .says(SHOW, "MainPID=42\nExecStart={ path=/opt/start.sh ; argv[]=/opt/start.sh ; pid=42 }\n")
        .file("/var/lib/kubelet/kubeadm-flags.env", "KUBELET_KUBEADM_ARGS=\"--node-ip=10.0.0.1\"\n")
        .file("/proc/42/cmdline", "kubelet\0--node-ip=10.0.0.1\0--root-dir\0/data\0");
    let kubelet = read(&fixture).await;
    assert_eq!(kubelet.path(PathContent::Data), "/data");
    let with_ip = kubelet.sources.iter().filter(|source| source.flags.contains_key("node-ip"));
    assert_eq!(with_ip.map(|source| source.is_kubeadms).collect::<Vec<_>>(), [true]);
}

#[test]
fn a_path_leads_through_the_deepest_mount() {
    let pod = |flag: &str| {
        format!(
            "spec:\n  containers:\n  - name: etcd\n    command: [etcd, {flag}]\n    volumeMounts:\n    \
             - {{ name: a, mountPath: /var }}\n    - {{ name: b, mountPath: /var/lib/etcd/ }}\n  volumes:\n  \
             - {{ name: a, hostPath: {{ path: /a }} }}\n  - {{ name: b, hostPath: {{ path: /b }} }}\n"
        )
    };
    for (flag, on_node) in [
        ("--v=2", "/b"),
        ("--data-dir=/var/lib/etcd/new", "/b/new"),
        ("--data-dir=/var/lib/etcd2", "/a/lib/etcd2"),
        ("--data-dir=/data", "/data"),
    ] {
        assert_eq!(etcd_data(&pod(flag)).on_node, on_node, "{flag}");
    }
}

#[test]
fn finds_values_in_single_lines() {
    let lines = "# kms: no\n  - kms:\n  - {\"kms\": {\"apiVersion\": \"v2\"}, my-kms: x}\n name: kms\napiVersion: a/v1\n";
    assert_eq!(values(lines, "kms").count(), 2);
    assert_eq!(values(lines, "apiVersion").collect::<Vec<_>>(), ["v2", "a/v1"]);
}
