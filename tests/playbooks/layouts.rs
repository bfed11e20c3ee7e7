//! Clusters with an unusual layout: control planes without their label, workers with that label, etcd as a
//! service on the control planes, nodes without crictl, and cloned hosts.

use crate::cli::{changes, nodes_of, position, run_id};
use crate::support::{Kup, snapshot};

const RUN: &str = "run std/kubeadm-minor --sim s.toml --yes --json --set target=v1.34.2";

fn kup(shape: &str) -> Kup {
    Kup::new().with("s.toml", format!("version = \"v1.33.4\"\n{shape}"))
}

#[test]
fn control_plane_nodes_without_their_label_are_recognized() {
    let workers = "[[pool]]\nname = \"app\"\ncount = 2\n";
    for unlabelled in ["\"cp2\", \"cp3\"", "\"cp1\", \"cp2\", \"cp3\""] {
        let kup = kup(&format!("control_plane = 3\nunlabelled = [{unlabelled}]\n{workers}"));
        let all = changes(&kup.run(RUN).exits(0));
        let at = |what: &str| position(&all, what);
        assert!(at("kubeadm upgrade apply on cp1") < at("kubeadm upgrade node on cp2"));
        assert!(at("restart kubelet on cp3") < at("drain on app1"));
    }
}

#[test]
fn a_worker_with_the_label_of_a_control_plane_is_reported_with_a_command() {
    let labels = "labels = { \"node-role.kubernetes.io/control-plane\" = \"\" }";
    let kup = kup(&format!("control_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n{labels}\n"));
    let plan = kup.run("plan std/kubeadm-minor --sim s.toml --set target=v1.34.2");
    assert_ne!(plan.code, 0);
    plan.says(
        "node w1 has the label node-role.kubernetes.io/control-plane, but no API server was found on it",
    )
    .says("`kubectl label node w1 node-role.kubernetes.io/control-plane-`");
}

#[test]
fn cloned_hosts_with_the_same_machine_id_are_upgraded() {
    let kup = kup("control_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\ncloned = true\n");
    let all = changes(&kup.run(RUN).exits(0));
    assert!(all.iter().any(|one| one == "restart kubelet on w2"), "{all:?}");
}

/// The layout that Kubespray creates.
const SERVICE: &str = "control_plane = 3\netcd = \"service\"\n[[pool]]\nname = \"w\"\ncount = 1\n";

#[test]
fn an_etcd_service_on_the_control_plane_nodes_is_saved_but_not_changed() {
    let kup = kup(SERVICE);
    let ran = kup.run(RUN).exits(0);
    assert!(changes(&ran).iter().any(|one| one == "etcd snapshot on cp1"), "{:?}", changes(&ran));
    assert!(!ran.stdout.contains("etcd is upgraded from"), "kubeadm does not upgrade it");
    for book in ["etcd-backup", "etcd-defrag", "certs-renew"] {
        kup.run(&format!("run std/{book} --sim s.toml --yes")).exits(0);
    }
}

#[test]
fn an_etcd_service_is_found_on_control_plane_nodes_with_names_of_their_own() {
    let kup = kup(&format!("control_plane_nodes = [\"a\", \"b\", \"c\"]\n{SERVICE}"));
    let all = changes(&kup.run(RUN).exits(0));
    assert!(all.iter().any(|one| one == "etcd snapshot on a"), "{all:?}");
}

#[test]
fn an_etcd_service_on_the_control_plane_nodes_can_be_restored() {
    let kup = kup(SERVICE).with("s.db", snapshot());
    kup.run("run std/etcd-restore --sim s.toml --json --yes --set from=s.db").exits(3);
    let last = kup.run(&format!("approve {} --json", run_id(&kup)));
    let all = changes(&last);
    assert_eq!(last.code, 0, "{}{}", last.stdout, last.stderr);
    assert_eq!(nodes_of(&all, "etcd restore"), ["cp1", "cp2", "cp3"]);
    assert!(last.stdout.contains("cluster healthy"), "{}", last.stdout);
}

#[test]
fn a_node_with_an_etcd_service_is_not_replaced() {
    let kup = kup(SERVICE);
    for gone in ["false", "true"] {
        let line = format!("run std/node-replace --sim s.toml --yes --set old=cp2 --set gone={gone}");
        let ran = kup.run(&line).exits(4).says("cp2 runs an etcd member that kubeadm did not set up");
        ran.says("replace the node with the tool that installed etcd").says("nothing was changed");
    }
    kup.run("plan std/node-replace --sim s.toml --set old=w1").exits(0);
}

#[test]
fn nodes_without_crictl_can_be_upgraded() {
    let kup = kup("control_plane = 1\ncrictl = false\n[[pool]]\nname = \"w\"\ncount = 1\n");
    kup.run(RUN).exits(0);
    kup.run("run std/certs-renew --sim s.toml --yes --set left=400d").exits(0);
}

#[test]
fn certificates_are_renewed_with_kubeadm_v1_28_which_has_no_json_output() {
    let kup = Kup::new();
    kup.run("run std/certs-renew --sim 1+0@v1.28.4 --yes --set left=400d").exits(0);
    let plan = kup.run("run std/preflight --sim 1+1@v1.28.4 --yes --set target=v1.29.3").exits(0);
    plan.prints("certificate");
}

#[test]
fn a_cluster_with_ipv6_another_port_and_another_folder_of_certificates_is_upgraded() {
    let layout =
        "ipv6 = true\nvirtual_address = \"keepalived\"\napi_port = 8443\ncertificates_dir = \"/srv/pki\"";
    let kup = kup(&format!("control_plane = 3\n{layout}\n[[pool]]\nname = \"w\"\ncount = 2\n"));
    let all = changes(&kup.run(RUN).exits(0));
    assert!(all.iter().any(|one| one == "etcd snapshot on cp1"), "{all:?}");
    for book in ["etcd-defrag", "validate"] {
        kup.run(&format!("run std/{book} --sim s.toml --yes")).exits(0);
    }
}

#[test]
fn a_container_named_etcd_in_another_pod_is_not_the_member() {
    let other = "name = \"etcd\"\nnamespace = \"kube-system\"\nkind = \"DaemonSet\"\n";
    let kup = kup(&format!("control_plane = 1\n[[workload]]\n{other}"));
    kup.run("run std/etcd-backup --sim s.toml --yes").exits(0);
}
