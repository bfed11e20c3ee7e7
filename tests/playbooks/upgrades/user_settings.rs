//! An upgrade keeps what a user has changed or removed, or says before that it would be lost.

use std::path::Path;

use engine::event::{Event, Outcome};
use runtime::journal::RunStore;
use serde_json::json;
use sim::world::{SystemdService, lock};
use sim::{Cluster, Shape};

use crate::support::Kup;
use crate::support::simulation::{Given, Job, SimulatedRun, planned, shipped};

const MINOR: &str = "kubeadm-minor";
const TARGET: Given = &[("target", "v1.34.2")];
const KUBELET: &str = "/var/lib/kubelet/config.yaml";

fn cluster(shape: &str) -> Cluster {
    Cluster::start(Shape::parse(shape).unwrap(), 7, Vec::new())
}

/// Runs a playbook to its end, and returns the warnings of its steps.
async fn run(cluster: &Cluster, playbook: &'static str, given: Given) -> String {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let job = Job { playbook, given, shape: "" };
    let run = SimulatedRun::on(cluster.clone(), &job, &shipped(playbook, "")).await;
    let outcome = run.begin(&store, None).await;
    let events = run.events(&store);
    assert_eq!(outcome, Some(Outcome::Done), "{:#?}", &events[events.len().saturating_sub(8)..]);

    let mut all = Vec::new();
    for event in events {
        if let Event::StepDone { warnings, .. } = event {
            all.extend(warnings);
        }
    }
    all.join("\n")
}

/// Returns what prevents an upgrade.
async fn blockers(cluster: &Cluster, given: Given) -> String {
    let plan = planned(cluster, &cluster.ports(), &shipped(MINOR, ""), given, &[], Path::new("/job")).await;
    plan.failed
        .blockers
        .iter()
        .map(|(_, failure)| format!("{}; {}\n", failure.message, failure.hint))
        .collect()
}

fn add_map(cluster: &Cluster, server: &str) {
    let metadata = json!({ "name": "kube-proxy", "namespace": "kube-system" });
    let data = json!({ "kubeconfig.conf": format!("server: {server}\n") });
    lock(&cluster.world)
        .store
        .create(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data }));
}

async fn remove_proxy(cluster: &Cluster) {
    let sets = kube::Api::<k8s_openapi::api::apps::v1::DaemonSet>::namespaced(
        cluster.ports().kube.unwrap(),
        "kube-system",
    );
    sets.delete("kube-proxy", &Default::default()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
}

fn set_dns_image(cluster: &Cluster, image: &str) {
    lock(&cluster.world).store.update("deployments", "kube-system", "coredns", |dns| {
        dns["spec"]["template"]["spec"]["containers"][0]["image"] = json!(image);
    });
}

#[tokio::test(start_paused = true)]
async fn a_removed_kube_proxy_does_not_return() {
    // The last control plane node writes the add-ons, with `upgrade apply` or with `upgrade node`.
    for shape in ["1+2@v1.33.4", "3+2@v1.33.4"] {
        let cluster = cluster(shape);
        remove_proxy(&cluster).await;
        let warnings = run(&cluster, MINOR, TARGET).await;
        assert!(warnings.contains("skips the addon/kube-proxy phase"), "{warnings}");
        assert!(lock(&cluster.world).store.get("daemonsets", "kube-system", "kube-proxy").is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_kubeadm_that_would_install_kube_proxy_again_is_refused() {
    const OLD: Given = &[("target", "v1.31.4")];
    let cluster = cluster("1+2@v1.30.4");
    remove_proxy(&cluster).await;
    assert_eq!(blockers(&cluster, OLD).await, "");
    add_map(&cluster, "https://api.sim:6443");
    let said = blockers(&cluster, OLD).await;
    assert!(said.contains("`kubectl -n kube-system delete configmap kube-proxy`"), "{said}");
}

#[tokio::test(start_paused = true)]
async fn no_hint_deletes_a_config_map_that_a_pod_needs() {
    let map = json!({ "name": "kube-proxy" });
    for (volume, env) in [
        (json!({ "name": "a", "configMap": map }), json!([])),
        (json!({ "name": "a", "projected": { "sources": [{ "configMap": map }] } }), json!([])),
        (json!({ "name": "a", "emptyDir": {} }), json!([{ "configMapRef": map }])),
    ] {
        let cluster = cluster("1+2@v1.30.4");
        remove_proxy(&cluster).await;
        add_map(&cluster, "https://api.sim:6443");
        let metadata = json!({ "name": "kube-router-a", "namespace": "kube-system" });
        let containers = json!([{ "name": "a", "image": "kube-router", "envFrom": env }]);
        let spec = json!({ "nodeName": "cp1", "containers": containers, "volumes": [volume] });
        lock(&cluster.world)
            .store
            .create(json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec }));

        let said = blockers(&cluster, &[("target", "v1.31.4")]).await;
        assert!(
            said.contains("pod kube-router-a needs this ConfigMap") && !said.contains("delete configmap"),
            "{said}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn no_hint_deletes_the_corefile_of_a_chart() {
    let cluster = cluster("1+2@v1.30.4");
    let metadata = json!({ "name": "coredns", "namespace": "kube-system" });
    lock(&cluster.world)
        .store
        .create(json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata }));
    lock(&cluster.world).store.update("deployments", "kube-system", "coredns", |dns| {
        dns["spec"]["selector"]["matchLabels"]["app.kubernetes.io/name"] = json!("coredns");
        dns["spec"]["template"]["metadata"]["labels"]["app.kubernetes.io/name"] = json!("coredns");
        dns["spec"]["template"]["spec"]["volumes"] =
            json!([{ "name": "a", "configMap": { "name": "coredns" } }]);
    });

    let said = blockers(&cluster, &[("target", "v1.31.4")]).await;
    assert!(
        said.contains("Deployment coredns needs this ConfigMap") && !said.contains("delete configmap"),
        "{said}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_cluster_without_coredns_passes_the_checks_of_kubeadm() {
    let cluster = cluster("1+2@v1.33.4");
    let deployments = kube::Api::<k8s_openapi::api::apps::v1::Deployment>::namespaced(
        cluster.ports().kube.unwrap(),
        "kube-system",
    );
    deployments.delete("coredns", &Default::default()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;

    run(&cluster, MINOR, TARGET).await;
    assert!(lock(&cluster.world).store.get("deployments", "kube-system", "coredns").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_newer_coredns_stays() {
    const NEWER: &str = "registry.k8s.io/coredns/coredns:v1.13.1";
    let cluster = cluster("1+2@v1.33.4");
    set_dns_image(&cluster, NEWER);
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    let warnings = run(&cluster, MINOR, TARGET).await;
    assert!(
        warnings.contains("coredns runs image v1.13.1, but kubeadm v1.34.2 ships the older v1.12.1"),
        "{warnings}"
    );
    let world = lock(&cluster.world);
    let dns = world.store.get("deployments", "kube-system", "coredns").unwrap();
    assert_eq!(dns["spec"]["template"]["spec"]["containers"][0]["image"], NEWER);
}

#[tokio::test(start_paused = true)]
async fn another_image_of_an_addon_blocks_and_another_server_stays() {
    let cluster = cluster("1+2@v1.33.4");
    set_dns_image(&cluster, "own.example/coredns:v1.12.0");
    add_map(&cluster, "https://[::1]:6443");
    tokio::time::sleep(std::time::Duration::from_secs(120)).await;
    let said = blockers(&cluster, TARGET).await;
    assert!(said.contains("would replace the image own.example/coredns:v1.12.0"), "{said}");

    let warnings = run(&cluster, MINOR, &[("target", "v1.34.2"), ("overwrite_edits", "allow")]).await;
    assert!(warnings.contains("ConfigMap kube-proxy (server https://[::1]:6443)"), "{warnings}");
    let world = lock(&cluster.world);
    let map = world.store.get("configmaps", "kube-system", "kube-proxy").unwrap();
    assert_eq!(map["data"]["kubeconfig.conf"], "server: https://[::1]:6443\n");
}

#[tokio::test(start_paused = true)]
async fn the_resolv_conf_of_a_node_is_a_loss_unless_kubeadm_writes_it_again() {
    for (file, is_lost) in
        [("/run/systemd/resolve/resolv.conf", false), ("/etc/kubernetes/resolv.conf", true)]
    {
        let cluster = cluster("1+2@v1.33.4");
        {
            let mut world = lock(&cluster.world);
            let node = world.nodes.get_mut("w1").unwrap();
            node.services.insert("systemd-resolved".into(), SystemdService { active: true, enabled: true });
            let text = format!("{}resolvConf: {file}\n", node.files.text(KUBELET).unwrap());
            node.files.write(KUBELET, text, 0o644);
        }
        let said = blockers(&cluster, TARGET).await;
        assert_eq!(said.contains("has resolvConf"), is_lost, "{said}");
    }
}

#[test]
fn the_warnings_of_kubeadm_are_on_the_screen() {
    let line = "run std/kubeadm-minor --sim 1+1@v1.33.4 --fault F09@cp1 --yes --set target=v1.34.2 \
                --set ignore_preflight_errors=CoreDNSUnsupportedPlugins";
    let ran = Kup::new().run(line).exits(0);
    let screen = format!("{}{}", ran.stdout, ran.stderr);
    assert!(
        screen.contains("kubeadm: CoreDNSUnsupportedPlugins") && screen.contains("kubernetai"),
        "{screen}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_new_control_plane_node_gets_the_port_of_the_others() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\nipv6 = true\napi_port = 8443\n[[pool]]\nname = \"w\"\ncount = 2\n";
    let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
    run(&cluster, "node-replace", &[("old", "cp2")]).await;
    let manifest =
        lock(&cluster.world).nodes["cp2"].files.text("/etc/kubernetes/manifests/kube-apiserver.yaml");
    assert!(manifest.unwrap().contains("--secure-port=8443"));
}
