//! `--downloads` lists the packages, files and images of a plan.

use serde_json::{Value, json};

use crate::support::Kup;

fn list(kup: &Kup, line: &str) -> Value {
    kup.run(&format!("{line} --downloads --json")).exits(0).json().remove(0)
}

/// Returns one field of each item.
fn column<'l>(items: &'l Value, field: &str) -> Vec<&'l str> {
    items.as_array().unwrap().iter().map(|item| item[field].as_str().unwrap()).collect()
}

#[test]
fn the_list_has_each_minor_version_and_the_patches_of_etcd() {
    let kup = Kup::new();
    let list = list(&kup, "upgrade v1.37.3 --set etcd_patch=3.5.32,3.6.11 --sim 3+1@v1.33.4");
    assert_eq!(list["type"], "downloads");
    assert_eq!(list["unknown"], json!([]));

    let mut etcd = column(&list["images"], "name");
    etcd.retain(|image| image.contains("/etcd:"));
    let tags = ["3.5.32", "3.6.11", "3.6.5", "3.6.6", "3.6.8", "3.7.0"];
    assert_eq!(etcd, tags.map(|tag| format!("registry.k8s.io/etcd:{tag}-0")));

    assert_eq!(column(&list["packages"], "name").len(), 12);
    let source = "https://pkgs.k8s.io/core:/stable:/v1.37/deb/";
    let kubelet = json!({ "name": "kubelet", "version": "1.37.3", "manager": "apt", "arch": "amd64", "source": source });
    assert!(list["packages"].as_array().unwrap().contains(&kubelet), "{list}");
    assert!(!kup.state().join("runs").exists(), "the list must not start a run");
}

#[test]
fn the_setting_for_the_runtime_adds_its_packages() {
    let line = "upgrade v1.37.3 --set container_runtime=2.3.9 --downloads --sim 1+1@v1.36.8";
    Kup::new().run(line).exits(0).prints("#   containerd.io 2.3.9 (apt, amd64)").prints("#   cri-tools 1.37");
}

#[test]
fn plain_files_are_listed_with_their_hashes_and_their_mirror() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\ncomponents = \"systemd\"\n";
    let kup = Kup::new().with("built.toml", shape);
    let list =
        list(&kup, "plan std/binaries --set target=v1.34.2 --set from=https://m.example/k --sim built.toml");

    for file in ["kubelet", "kubelet.sha256", "kube-apiserver"] {
        let path = format!("v1.34.2/bin/linux/amd64/{file}");
        let wanted = json!({ "address": format!("https://m.example/k/{path}"), "source": format!("https://dl.k8s.io/release/{path}") });
        assert!(list["files"].as_array().unwrap().contains(&wanted), "{list}");
    }
}

#[test]
fn the_list_of_a_blocked_plan_says_which_images_it_does_not_know() {
    let line = "plan std/kubeadm-minor --set target=v1.34.99 --sim 1+1@v1.33.4";
    Kup::new().run(line).exits(4);

    let ran = Kup::new().run(&format!("{line} --downloads")).exits(0);
    let ran = ran.prints("kube-apiserver: [\"v1.34.99\"]").prints("#   kubeadm 1.34.99 (apt, amd64)");
    ran.says("the list is incomplete").says("kubeadm config images list --kubernetes-version v1.34.99");
}
