//! Tests each row of the table with a cluster that it concerns, and with a harmless twin.

use dsl::value::Value;

use super::*;
use crate::components::settings::tests::{SHOW, unit};
use crate::preflight::check_flags;
use crate::testing::fixture::Fixture;

const MANIFEST: &str = "/etc/kubernetes/manifests/vip.yaml";
const CONFIG: &str = "/var/lib/kubelet/config.yaml";

fn step(fixture: &Fixture, from: &str, to: &str, control_plane: bool) -> Context {
    let mut cx = fixture.step(&[("to", Value::Minor(to.parse().unwrap()))]);
    let mut inventory = (*cx.inventory).clone();
    inventory.version = format!("{from}.1").parse().ok();
    inventory.nodes[0].kubelet = inventory.version.clone();
    inventory.nodes[0].apiserver = inventory.version.clone().filter(|_| control_plane);
    inventory.nodes[0].control_plane = control_plane;
    cx.inventory = inventory.into();
    cx
}

/// Returns the summary of `check flags` with its warnings and notes, or its failure.
async fn check(fixture: &Fixture, from: &str, to: &str) -> Result<String, String> {
    let result = check_flags::check(&step(fixture, from, to, true)).await;
    result.map(|note| note.to_string()).map_err(|failure| failure.message)
}

async fn is_silent(fixture: &Fixture, from: &str, to: &str) -> bool {
    check(fixture, from, to).await.is_ok_and(|summary| summary.ends_with("found on 1 node"))
}

fn pod(spec: &str) -> String {
    format!("apiVersion: v1\nkind: Pod\nspec: {{ {spec} }}\n")
}

fn with_map(name: &str, key: &str, text: &str) -> Fixture {
    let fixture = Fixture::default();
    let map = json!({ "metadata": { "name": name }, "data": { key: text } });
    fixture.cluster.put(&format!("/api/v1/namespaces/kube-system/configmaps/{name}"), map);
    fixture
}

#[tokio::test]
async fn a_static_pod_that_refers_to_an_api_object_blocks_the_upgrade_of_a_worker() {
    for (spec, field) in [
        ("serviceAccountName: vip", "spec.serviceAccountName"),
        ("serviceAccount: vip", "spec.serviceAccount"),
        ("imagePullSecrets: [{ name: a }]", "spec.imagePullSecrets"),
        (
            "initContainers: [{ envFrom: [{ secretRef: { name: a } }] }]",
            "spec.initContainers[0].envFrom[0].secretRef",
        ),
        ("volumes: [{ hostPath: {} }, { configMap: { name: a } }]", "spec.volumes[1].configMap"),
        ("volumes: [{ rbd: { secretRef: { name: a } } }]", "spec.volumes[0].rbd.secretRef"),
    ] {
        let fixture = Fixture::default().file(MANIFEST, &pod(spec));
        let failure = check_flags::check(&step(&fixture, "v1.33", "v1.34", false)).await.unwrap_err();
        assert!(
            failure.message.starts_with(&format!("n1: {MANIFEST} sets {field}; from v1.34 on,")),
            "{failure:?}"
        );
        assert_eq!(failure.findings[0].name(), "changed-behavior@n1");
    }
}

#[tokio::test]
async fn other_static_pods_and_files_pass() {
    let refused = pod("serviceAccountName: vip");
    let local = "volumes: [{ hostPath: { path: /a } }, { projected: { sources: [{ downwardAPI: {} }] } }], \
        containers: [{ env: [{ name: secretRef, valueFrom: { fieldRef: {} } }] }]";
    for (path, text) in [
        (MANIFEST, pod(local)),
        (MANIFEST, pod("serviceAccountName: '', imagePullSecrets: [], serviceAccount: null")),
        (MANIFEST, refused.replace("Pod", "Other")),
        ("/etc/kubernetes/manifests/README", "see: the: wiki\n".to_string()),
        ("/etc/kubernetes/manifests/.vip.yaml", refused.clone()),
        ("/etc/kubernetes/manifests/old/vip.yaml", refused.clone()),
    ] {
        assert!(is_silent(&Fixture::default().file(path, &text), "v1.33", "v1.34").await, "{path}: {text}");
    }

    let broken = Fixture::default().file(MANIFEST, "kind: Pod\nspec: {\n");
    assert!(check(&broken, "v1.33", "v1.34").await.unwrap().contains("vip.yaml, so it is not checked"));
}

#[tokio::test]
async fn static_pods_are_read_where_the_kubelet_reads_them() {
    let refused = pod("serviceAccountName: vip");
    let moved = || Fixture::default().file(CONFIG, "staticPodPath: /pods/\n");
    assert!(check(&moved().file("/pods/a", &refused), "v1.33", "v1.34").await.is_err());
    assert!(is_silent(&moved().file(MANIFEST, &refused), "v1.33", "v1.34").await);

    let single = moved().says(SHOW, &unit("--pod-manifest-path=/a.yaml")).says("grep -Ra  /a.yaml", &refused);
    assert!(check(&single, "v1.33", "v1.34").await.unwrap_err().starts_with("n1: /a.yaml sets"));
}

#[tokio::test]
async fn a_static_pod_blocks_only_the_upgrade_that_would_stop_it() {
    const OFF: &str = "featureGates: { PreventStaticPodAPIReferences: false }\n";
    for (config, from, to, blocks) in [
        ("", "v1.32", "v1.33", false),
        ("", "v1.32", "v1.35", true),
        ("", "v1.34", "v1.35", false),
        (OFF, "v1.34", "v1.36", false),
        (OFF, "v1.36", "v1.37", true),
    ] {
        let fixture = Fixture::default().file(CONFIG, config).file(MANIFEST, &pod("serviceAccountName: vip"));
        let said = check(&fixture, from, to).await.err().unwrap_or_default();
        assert_eq!(said.contains(MANIFEST), blocks, "{from} to {to}: {said}");
    }
}

#[tokio::test]
async fn warns_of_ipvs_in_every_upgrade_since_its_deprecation() {
    let ipvs = with_map("kube-proxy", "config.conf", "mode: ipvs\n");
    for (from, to) in [("v1.34", "v1.35"), ("v1.36", "v1.37")] {
        let summary = check(&ipvs, from, to).await.unwrap();
        assert!(summary.contains("warning: kube-proxy sets mode=ipvs"), "{summary}");
    }
    assert!(is_silent(&ipvs, "v1.33", "v1.34").await);
    assert!(
        is_silent(&with_map("kube-proxy", "config.conf", "mode: ''\nipvs: {}\n"), "v1.34", "v1.35").await
    );
}

#[tokio::test]
async fn v1beta3_blocks_unless_an_earlier_hop_converts_it() {
    let with = |version: &str| {
        let text = format!("apiVersion: kubeadm.k8s.io/{version}\nkind: ClusterConfiguration\n");
        with_map("kubeadm-config", "ClusterConfiguration", &text)
    };
    assert!(check(&with("v1beta3"), "v1.36", "v1.37").await.unwrap_err().contains("v1beta3; from v1.37 on"));
    assert!(is_silent(&with("v1beta3"), "v1.35", "v1.37").await);
    assert!(is_silent(&with("v1beta4"), "v1.36", "v1.37").await);
}

#[tokio::test]
async fn flags_whose_meaning_changes_are_named() {
    for (component, flags, text) in [
        ("kube-apiserver", "--audit-log-path=/a, --audit-log-maxage=30", "rotated audit logs are deleted"),
        ("kube-apiserver", "--audit-log-path=/a, --audit-log-maxage=30, --audit-log-maxbackup=0", ""),
        ("kube-apiserver", "--audit-log-path=-", ""),
        ("kube-apiserver", "--audit-log-maxsize=0", "turns off the rotation"),
        ("kube-apiserver", "--audit-log-maxsize=100", ""),
        ("kube-controller-manager", "--flex-volume-plugin-dir=/a", "no longer mounts"),
    ] {
        let manifest = pod(&format!("containers: [{{ args: [{flags}] }}]"));
        let fixture =
            Fixture::default().file(&format!("/etc/kubernetes/manifests/{component}.yaml"), &manifest);
        assert!(check(&fixture, "v1.35", "v1.36").await.unwrap().contains(text), "{flags}");
        assert_eq!(is_silent(&fixture, "v1.35", "v1.36").await, text.is_empty(), "{flags}");
        assert!(is_silent(&fixture, "v1.36", "v1.37").await, "{flags}");
    }
}

#[tokio::test]
async fn warns_of_a_kubelet_that_loses_its_rate_limit() {
    let with = |rate: u32| Fixture::default().file(CONFIG, &format!("eventRecordQPS: {rate}\n"));
    assert!(
        check(&with(0), "v1.36", "v1.37").await.unwrap().contains("warning: n1: the kubelet configuration")
    );
    assert!(is_silent(&with(50), "v1.36", "v1.37").await);
}

async fn roles(fixture: &Fixture, from: &str, to: &str) -> Result<Findings> {
    let mut findings = Findings::default();
    of_roles(&step(fixture, from, to, true), to.parse().unwrap(), &mut findings).await.map(|()| findings)
}

#[tokio::test]
async fn warns_of_a_role_that_loses_exec() {
    let rule =
        |resource: &str, verb: &str| json!({ "apiGroups": [""], "resources": [resource], "verbs": [verb] });
    for (rules, warns) in [
        (json!([rule("pods/exec", "get")]), true),
        (json!([rule("pods/exec", "get"), rule("pods", "create")]), true),
        (json!([rule("pods/exec", "get"), rule("pods/exec", "create")]), false),
        (json!([rule("pods/exec", "get"), rule("*", "create")]), false),
        (json!([rule("pods/exec", "*")]), false),
        (json!([rule("*", "get")]), false),
        (json!(null), false),
    ] {
        let fixture = Fixture::default();
        let role = json!({ "metadata": { "name": "cron" }, "rules": rules });
        fixture.cluster.put("/apis/rbac.authorization.k8s.io/v1/clusterroles/cron", role);

        let names = Vec::from_iter(
            roles(&fixture, "v1.34", "v1.35").await.unwrap().warnings.iter().map(Finding::name),
        );
        assert_eq!(names, Vec::from_iter(warns.then_some("changed-behavior@ClusterRole/cron")), "{rules}");
        assert!(roles(&fixture, "v1.35", "v1.36").await.unwrap().warnings.is_empty());
    }
}

#[tokio::test]
async fn roles_that_kup_cannot_list_are_not_a_pass() {
    let answering = |code: u16| {
        let fixture = Fixture::default();
        let status = json!({ "kind": "Status", "code": code });
        fixture.cluster.answer("GET /apis/rbac.authorization.k8s.io/v1/roles", code, status);
        fixture
    };
    assert!(roles(&answering(403), "v1.34", "v1.35").await.unwrap().notes[0].contains("are not checked"));
    assert!(roles(&answering(500), "v1.34", "v1.35").await.is_err());
}
