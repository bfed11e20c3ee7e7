//! Upgrades of a control plane that its clients do not notice: `leave service`, the setting `graceful_shutdown`, and the list of etcd
//! members that the API servers get.

mod etcd_patch;
mod member_list;
mod takeover;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::event::Outcome;
use runtime::journal::RunStore;
use serde_json::json;
use sim::world::{World, lock};
use sim::{Cluster, LawObserver, Shape};

use crate::support::simulation::{Given, JOIN, Job, LEAVE, SimulatedRun, planned, shipped};

const TARGET: (&str, &str) = ("target", "v1.34.2");
const GRACEFUL_SHUTDOWN: (&str, &str) = ("graceful_shutdown", "true");
const MINOR: &str = "kubeadm-minor";
const NODES: [&str; 3] = ["cp1", "cp2", "cp3"];
const OWN_MEMBER: &str = "https://127.0.0.1:2379";
const MANIFEST: &str = "/etc/kubernetes/manifests/kube-apiserver.yaml";

/// Starts three control plane nodes and a worker. `more` are further lines of the shape.
fn cluster(more: &str) -> Cluster {
    let text =
        format!("version = \"v1.33.4\"\ncontrol_plane = 3\n{more}\n[[pool]]\nname = \"w\"\ncount = 1\n");
    Cluster::start(Shape::from_toml(&text).unwrap(), 7, Vec::new())
}

/// Runs a playbook to its end under the eyes of the observer. Returns the keys of the steps that changed something.
async fn run(cluster: &Cluster, playbook: &'static str, given: Given) -> Vec<String> {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let observer = LawObserver::start(cluster);
    let job = Job { playbook, given, shape: "" };
    let run = SimulatedRun::on(cluster.clone(), &job, &shipped(playbook, "")).await;
    let outcome = run.begin(&store, None).await;
    let events = run.events(&store);
    assert_eq!(outcome, Some(Outcome::Done), "{:#?}", &events[events.len().saturating_sub(12)..]);
    assert_eq!(observer.broken(), [""; 0]);
    run.changed(&store)
}

/// Returns what prevents a run, each with its hint.
async fn blockers(cluster: &Cluster, playbook: &str, given: Given) -> String {
    let plan =
        planned(cluster, &cluster.ports(), &shipped(playbook, ""), given, &[], Path::new("/job")).await;
    plan.failed
        .blockers
        .iter()
        .map(|(_, failure)| format!("{}; {}\n", failure.message, failure.hint))
        .collect()
}

/// Returns the plan of a playbook as JSON, with the notes and warnings of its checks.
async fn said(cluster: &Cluster, playbook: &str, given: Given) -> String {
    let plan =
        planned(cluster, &cluster.ports(), &shipped(playbook, ""), given, &[], Path::new("/job")).await;
    json!(*plan.plan).to_string()
}

/// Returns as soon as the cluster is in a state.
async fn until(cluster: &Cluster, holds: fn(&World) -> bool) {
    while !holds(&lock(&cluster.world)) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the values of a flag of an API server.
fn flag(cluster: &Cluster, node: &str, name: &str) -> Vec<String> {
    let manifest = lock(&cluster.world).nodes[node].files.text(MANIFEST).unwrap();
    let values = manifest.lines().filter_map(|line| line.split_once(&format!("--{name}=")));
    values.map(|(_, value)| value.trim_matches(['"', '\'']).to_string()).collect()
}

fn configuration(cluster: &Cluster) -> String {
    let world = lock(&cluster.world);
    let map = world.store.get("configmaps", "kube-system", "kubeadm-config").unwrap();
    map["data"]["ClusterConfiguration"].as_str().unwrap().to_string()
}

fn edit_configuration(cluster: &Cluster, old: &str, new: &str) {
    let text = configuration(cluster);
    assert!(text.contains(old), "{text}");
    lock(&cluster.world).store.update("configmaps", "kube-system", "kubeadm-config", |map| {
        map["data"]["ClusterConfiguration"] = json!(text.replace(old, new));
    });
}

/// Returns the commands that have changed a node, one in each line.
fn commands(cluster: &Cluster, node: &str) -> String {
    lock(&cluster.world).nodes[node].transcript.iter().map(|command| format!("{}\n", command.line)).collect()
}

/// Collects what a function finds after each change of a node or of a static pod.
fn watch(cluster: &Cluster, look: fn(&World) -> Vec<String>) -> Arc<Mutex<BTreeSet<String>>> {
    let found = Arc::new(Mutex::new(BTreeSet::new()));
    let shared = cluster.world.clone();
    let own = found.clone();
    let mut changes = lock(&cluster.world).watch_nodes();
    tokio::spawn(async move {
        while changes.changed().await.is_ok() {
            own.lock().unwrap().extend(look(&lock(&shared)));
        }
    });
    found
}

/// Describes each API server that is down while clients can still come to it.
fn disturbed_clients(world: &World) -> Vec<String> {
    let is_down = |node: &&str| !world.component_up(node, "kube-apiserver") || !world.etcd.is_up(node);
    let mut found = Vec::new();
    for node in NODES.into_iter().filter(is_down) {
        found.extend((!world.local_files.exists(node)).then(|| format!("{node} is in the load balancer")));
        found.extend((world.address_holder() == Some(node)).then(|| format!("{node} has the address")));
    }
    found
}

#[test]
fn no_server_stops_while_it_has_clients() {
    let jobs: [(&str, Given); 5] = [
        (MINOR, &[TARGET, LEAVE, JOIN]),
        (MINOR, &[TARGET, GRACEFUL_SHUTDOWN, ("rollback_window", "1m"), LEAVE, JOIN]),
        ("kubeadm-patch", &[("target", "v1.33.5"), GRACEFUL_SHUTDOWN, LEAVE, JOIN]),
        ("node-reboot", &[("always", "true"), LEAVE, JOIN]),
        ("certs-renew", &[("left", "320d"), LEAVE, JOIN]),
    ];
    for (playbook, given) in jobs {
        for program in ["keepalived", "kube-vip"] {
            sim::runtime().block_on(async {
                let cluster = cluster(&format!("virtual_address = \"{program}\""));
                let disturbed = watch(&cluster, disturbed_clients);
                run(&cluster, playbook, given).await;
                let mut disturbed = disturbed.lock().unwrap().clone();
                // The service starts with its node. The simulated one does not check the API server.
                if (playbook, program) == ("node-reboot", "keepalived") {
                    disturbed.remove("cp1 has the address");
                }
                assert_eq!(disturbed, BTreeSet::new(), "{playbook} with {program}");
                let world = lock(&cluster.world);
                assert_eq!(world.address_holder(), Some("cp1"));
                assert!(NODES.iter().all(|node| !world.local_files.exists(node)));
            });
        }
    }
}

#[test]
fn a_run_without_work_takes_no_node_out_of_service() {
    sim::runtime().block_on(async {
        let cluster = cluster("virtual_address = \"keepalived\"");
        assert_eq!(run(&cluster, "node-reboot", &[LEAVE, JOIN]).await, [""; 0]);
        assert_eq!(run(&cluster, "certs-renew", &[LEAVE, JOIN]).await, [""; 0]);
        assert_eq!(run(&cluster, "etcd-servers", &[]).await, [""; 0]);
    });
}

#[test]
fn the_leader_of_etcd_moves_before_its_member_stops_and_only_twice() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let leaders = watch(&cluster, |world| Vec::from_iter(world.etcd.leader().map(String::from)));
        run(&cluster, MINOR, &[TARGET]).await;
        let moves = NODES.map(|node| commands(&cluster, node).matches("move-leader").count());
        assert_eq!(moves, [1, 0, 1]);
        assert_eq!(lock(&cluster.world).etcd.leader(), Some("cp2"));
        assert!(leaders.lock().unwrap().contains("cp3"));
    });
}

#[test]
fn the_static_pods_stop_gracefully_only_before_a_kubelet_of_another_minor_version() {
    for (shape, stop) in [("", "crictl stop -t"), ("crictl = false", "tail '--pid=")] {
        sim::runtime().block_on(async {
            let cluster = cluster(shape);
            run(&cluster, "kubeadm-patch", &[("target", "v1.33.5")]).await;
            assert!(!commands(&cluster, "cp2").contains("systemctl stop kubelet"));
            run(&cluster, MINOR, &[TARGET]).await;
            let all = commands(&cluster, "cp2");
            let line = all.lines().rfind(|line| line.contains("systemctl stop kubelet")).unwrap();
            assert_eq!(line.matches(stop).count(), 4, "{line}");
            assert!(line.contains("; systemctl start kubelet"), "{line}");
        });
    }
}

#[test]
fn only_the_setting_changes_flags() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let before = configuration(&cluster);
        run(&cluster, MINOR, &[TARGET]).await;
        assert_eq!(configuration(&cluster), before.replace("v1.33.4", "v1.34.2"));

        // The cluster has the version already, and still gets the flags.
        run(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN]).await;
        for node in NODES {
            assert_eq!(flag(&cluster, node, "etcd-servers"), [OWN_MEMBER]);
            assert_eq!(flag(&cluster, node, "shutdown-delay-duration"), ["7s"]);
            assert_eq!(flag(&cluster, node, "shutdown-watch-termination-grace-period"), ["2s"]);
        }
        assert_eq!(run(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN]).await, [""; 0]);
    });
}

fn is_etcd_last(line: &str) -> bool {
    line.starts_with("systemd-run") && line.contains("kubeadm upgrade node phase control-plane")
}

const PATCHES: (&str, &str) = ("patches", "/etc/kubernetes/patches");

fn write_patch(cluster: &Cluster, patch: &str) {
    for node in NODES {
        let path = "/etc/kubernetes/patches/kube-apiserver+json.yaml";
        lock(&cluster.world).nodes[node].files.write(path, patch, 0o600);
    }
}

#[test]
fn the_values_of_the_user_win() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        let own = "apiServer:\n  extraArgs:\n  - name: shutdown-delay-duration\n    value: 20s";
        edit_configuration(&cluster, "apiServer: {}", own);
        let watches = "shutdown-watch-termination-grace-period";
        write_patch(
            &cluster,
            &format!("- {{ op: add, path: /spec/containers/0/command/-, value: --{watches}=9s }}\n"),
        );
        run(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN, PATCHES]).await;
        assert_eq!(flag(&cluster, "cp3", "shutdown-delay-duration"), ["20s"]);
        assert_eq!(flag(&cluster, "cp3", watches), ["9s"]);
        assert_eq!(flag(&cluster, "cp3", "etcd-servers"), [OWN_MEMBER]);
        assert!(commands(&cluster, "cp3").lines().any(is_etcd_last));
    });
}

#[test]
fn a_patch_that_counts_the_flags_refuses_the_setting() {
    sim::runtime().block_on(async {
        let cluster = cluster("");
        write_patch(
            &cluster,
            "- { op: replace, path: /spec/containers/0/command/3, value: --secure-port=6443 }\n",
        );
        let said = blockers(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN, PATCHES]).await;
        assert!(said.contains("kube-apiserver+json.yaml on cp1 patches a flag by index"), "{said}");
    });
}

#[test]
fn other_clusters_get_only_the_flags_that_help_them() {
    for shape in ["etcd = { hosts = 3 }", "components = \"kubespray\"\netcd = \"service\""] {
        sim::runtime().block_on(async {
            let cluster = cluster(shape);
            run(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN]).await;
            assert_eq!(flag(&cluster, "cp2", "shutdown-delay-duration"), ["7s"], "{shape}");
            assert!(!configuration(&cluster).contains("etcd-servers"), "{shape}");
        });
    }
    sim::runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse("1+1@v1.33.4").unwrap(), 7, Vec::new());
        let changed = run(&cluster, MINOR, &[TARGET, GRACEFUL_SHUTDOWN, LEAVE, JOIN]).await;
        assert!(!changed.iter().any(|key| key.contains("service")), "{changed:?}");
        assert!(!configuration(&cluster).contains("extraArgs"));
    });
}

#[test]
fn a_later_run_brings_back_a_node_that_an_earlier_one_has_excluded_of_service() {
    sim::runtime().block_on(async {
        let cluster = cluster("virtual_address = \"keepalived\"");
        {
            let mut world = lock(&cluster.world);
            let mark = r#"{"balancer":true,"holders":["unit"],"addresses":[]}"#;
            world.nodes["cp1"].files.write("/var/lib/kup/out-of-service", mark, 0o600);
            world.nodes["cp1"].services.get_mut("keepalived").unwrap().active = false;
            world.local_files.write("cp1", "", 0o600);
        }
        run(&cluster, "certs-renew", &[LEAVE, JOIN]).await;
        let world = lock(&cluster.world);
        assert_eq!((world.address_holder(), world.local_files.exists("cp1")), (Some("cp1"), false));
    });
}

#[test]
fn one_command_for_the_load_balancer_is_refused() {
    sim::runtime().block_on(async {
        let said = blockers(&cluster(""), MINOR, &[TARGET, LEAVE]).await;
        assert!(said.contains("set both `api_leave` and `api_join`"), "{said}");
    });
}
