//! Clusters that other tools have set up: "Kubernetes the hard way", whose control plane hosts are not nodes, and Kubespray,
//! whose kubeadm and kubelet are files.

use engine::event::Outcome;
use engine::scheduler::Input;
use operations::plan::planning::{PlanRequest, plan};
use runtime::journal::RunStore;
use sim::world::lock;
use stdlib::hosts::{self, HostEntry};

use crate::cli::{actions_on, changes, nodes_of, position};
use crate::support::simulation::{Job, Point, SimulatedRun, ann, shipped};
use crate::support::{Kup, service_hosts, tier};

const HARD_WAY: &str = "version = \"v1.33.4\"\ncontrol_plane = 3\ncomponents = \"hard-way\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// On RHEL, sudo does not find kubeadm.
const KUBESPRAY: &str = "version = \"v1.33.4\"\ncontrol_plane = 2\ncomponents = \"kubespray\"\netcd = \"service\"\n\
    packages = \"dnf\"\n[[pool]]\nname = \"w\"\ncount = 2\n";

const BINARIES: Job = Job { playbook: "binaries", given: &[("target", "v1.34.2")], shape: HARD_WAY };

const MINOR: Job = Job {
    playbook: "kubeadm-minor",
    given: &[("target", "v1.34.2"), ("mirror", "/srv/k8s")],
    shape: KUBESPRAY,
};

fn kup(shape: &str) -> Kup {
    Kup::new().with("s.toml", shape)
}

fn file(run: &SimulatedRun, node: &str, path: &str) -> String {
    lock(&run.cluster.world).nodes[node].files.text(path).unwrap_or_default()
}

/// Returns the commands that have changed a host.
fn commands(run: &SimulatedRun, node: &str) -> Vec<String> {
    lock(&run.cluster.world).nodes[node].transcript.iter().map(|command| command.line.clone()).collect()
}

/// Returns an object of `kube-system` as JSON.
fn object(run: &SimulatedRun, kind: &str, name: &str) -> String {
    lock(&run.cluster.world).store.get(kind, "kube-system", name).unwrap().to_string()
}

async fn roll_back(run: &SimulatedRun, store: &RunStore) -> Outcome {
    run.resume(store, &ann(), Input::Rollback { by: "ann".into(), why: String::new() }).await
}

#[test]
fn control_plane_hosts_that_are_not_nodes_are_upgraded_first_and_never_drained() {
    let ran = kup(HARD_WAY).run("run std/binaries --sim s.toml --yes --json --set target=v1.34.2").exits(0);
    let all = changes(&ran);
    assert_eq!(nodes_of(&all, "drain"), ["w1", "w2"]);
    let servers_then_controllers = ["cp1", "cp2", "cp3", "cp1", "cp1", "cp2", "cp2", "cp3", "cp3"];
    assert_eq!(nodes_of(&all, "restart component"), [&servers_then_controllers[..], &["w1", "w2"]].concat());
    assert!(position(&all, "etcd snapshot on cp1") < position(&all, "install binaries on cp1"));
    assert!(!actions_on(&all, "cp1").contains(&"restart kubelet"));
}

#[test]
fn a_rollback_restores_the_hard_way_and_no_server_restarts_with_an_open_port() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(&BINARIES, &shipped("binaries", "")).await;
        let observer = sim::LawObserver::start(&run.cluster);
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(file(&run, "cp3", "/usr/local/bin/kubectl"), "kubectl v1.34.2\n");
        assert_eq!(roll_back(&run, &store).await, Outcome::Compensated);
        for (node, name) in [("cp1", "kube-apiserver"), ("cp3", "kube-scheduler"), ("w2", "kubelet")] {
            assert_eq!(file(&run, node, &format!("/usr/local/bin/{name}")), format!("{name} v1.33.4\n"));
        }
        assert_eq!(observer.broken(), [""; 0]);
        let kind = |line: &String| match line.as_str() {
            line if line.contains("kup-open-port") => Some("open"),
            line if line.contains("--dport 6443 -j REJECT") => Some("close"),
            line => (line.starts_with("systemctl restart") && line.ends_with("kube-apiserver"))
                .then_some("restart"),
        };
        let order: Vec<&str> = commands(&run, "cp2").iter().filter_map(kind).collect();
        assert_eq!(order, ["close", "restart", "open", "close", "restart", "open"]);
    });
}

#[test]
fn a_hosts_file_that_lacks_a_server_or_has_a_foreign_one_is_refused() {
    sim::runtime().block_on(async {
        let cluster = sim::Cluster::start(sim::Shape::from_toml(HARD_WAY).unwrap(), 1, Vec::new());
        let ports = cluster.ports();
        let program = shipped("binaries", "");
        let given =
            [("target".to_string(), engine::params::GivenValue::set("v1.34.2"))].into_iter().collect();
        let blockers = async |hosts: Option<&[HostEntry]>| {
            let program = &program;
            let playbook_dir = "/job".into();
            let given = &given;
            let without = &[][..];
            let only = &[][..];
            let accepted = &[][..];
            let request = PlanRequest {
                program,
                playbook_dir,
                given,
                hosts,
                without,
                only,
                accepted,
                needs_sudo: false,
            };
            format!("{:?}", plan(&ports, request).await.unwrap().failed.blockers)
        };
        let all = service_hosts(&cluster).unwrap();
        assert_eq!(blockers(Some(&all)).await, "[]");
        assert!(blockers(None).await.contains("no known host runs an API server"));
        assert!(
            blockers(Some(&all[..2])).await.contains("the API server at 10.77.0.13 matches no known host")
        );
        lock(&cluster.world).nodes["cp1"].address = "10.1.1.1".into();
        assert!(
            blockers(Some(&all))
                .await
                .contains("kube-apiserver on cp1 is not running, or belongs to another cluster")
        );
    });
}

#[test]
fn the_laws_and_the_judge_know_control_plane_hosts_that_are_not_nodes() {
    let book = |steps: &str| format!("use std/binaries\nplaybook \"p\"\nstage s {{\n  {steps}\n}}\n");
    let kup =
        kup(HARD_WAY).with("kubelets.kup", book("each node in workers { upgrade kubelet to=v1.34.2 }")).with(
            "stop.kup",
            book("each node in control_plane { run command \"systemctl stop kube-apiserver\" }"),
        );
    kup.run("plan kubelets.kup --sim s.toml").exits(4).says("while the API server on cp1 is on v1.33");
    kup.run("plan stop.kup --sim s.toml").says("`s/cp2/run-command` cannot start: kube-apiserver on cp1");
    kup.run("plan std/kubeadm-minor --sim s.toml --set target=v1.34.2")
        .exits(4)
        .says("upgrade it with std/binaries");
}

#[test]
fn control_plane_hosts_that_are_not_nodes_reboot_one_at_a_time() {
    let book = "playbook \"p\"\nstage s {\n  each node in control_plane { reboot drained always=true }\n}\n";
    let ran = kup(HARD_WAY).with("p.kup", book).run("run p.kup --sim s.toml --yes --json").exits(0);
    assert_eq!(nodes_of(&changes(&ran), "reboot"), ["cp1", "cp2", "cp3"]);
}

#[test]
fn a_copy_of_each_kind_has_its_layout_and_can_be_rehearsed() {
    for (shape, layout, playbook) in
        [(HARD_WAY, "hard-way", "binaries"), (KUBESPRAY, "kubespray", "kubeadm-minor")]
    {
        let kup = kup(shape);
        let copy =
            kup.run("capture --sim s.toml").exits(0).prints(&format!("components = \"{layout}\"")).stdout;
        let line = format!("rehearse std/{playbook} --sim copy.toml --set target=v1.34.2 --seeds 2");
        kup.with("copy.toml", copy).run(&line).exits(0);
    }
}

#[test]
fn kubespray_goes_up_and_back_and_keeps_what_its_next_run_needs() {
    const RECORD: &str = "/etc/kubernetes/kubeadm-config.yaml";
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(&MINOR, &shipped("kubeadm-minor", "")).await;
        let observer = sim::LawObserver::start(&run.cluster);
        let dns = object(&run, "deployments", "coredns");
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(file(&run, "w2", "/usr/local/bin/kubelet"), "kubelet v1.34.2\n");
        assert_eq!(file(&run, "w2", "/usr/local/bin/kubectl"), "", "a worker had none");
        assert!(file(&run, "cp2", RECORD).contains("kubernetesVersion: v1.34.2"));
        assert!(object(&run, "daemonsets", "kube-proxy").contains("kube-proxy:v1.34.2"));
        assert!(object(&run, "configmaps", "kube-proxy").contains("server: https://127.0.0.1:6443"));
        assert!(
            dns.contains("coredns:v1.12.0")
                && object(&run, "deployments", "coredns").contains("coredns:v1.12.0")
        );
        let back = Job { playbook: "rollback-control-plane", given: &[("to", "v1.33.4")], ..MINOR };
        let run = run.again(&back, &shipped(back.playbook, "")).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(file(&run, "cp1", "/usr/local/bin/kubeadm"), "kubeadm v1.33.4\n");
        assert!(file(&run, "cp2", RECORD).contains("kubernetesVersion: v1.33.4"));
        assert_eq!(observer.broken(), [""; 0]);
        let downloads: Vec<String> =
            commands(&run, "w1").into_iter().filter(|line| line.starts_with("curl")).collect();
        assert_eq!(
            downloads.len(),
            1,
            "one download before the upgrade, and none for the way back: {downloads:?}"
        );
        assert!(downloads[0].contains("file:///srv/k8s/v1.34.2/bin/linux/amd64/kubelet"), "{downloads:?}");
    });
}

#[test]
fn a_mirror_with_a_login_is_refused_because_the_nodes_would_keep_it() {
    let plan = "plan std/kubeadm-minor --sim s.toml --set target=v1.34.2 --set mirror=https://ann:pw@m.example/release";
    let ran = kup(KUBESPRAY).run(plan).exits(4);
    assert!(ran.stderr.contains("a URL in `mirror` contains credentials"), "{}", ran.stderr);
}

#[test]
fn a_download_with_a_wrong_hash_replaces_nothing() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let run = SimulatedRun::new(&MINOR, &shipped("kubeadm-minor", "")).await;
        let path = "/srv/k8s/v1.34.2/bin/linux/amd64/kubelet";
        lock(&run.cluster.world).nodes["w2"].files.write(path, "kubelet v1.34.2\nmore", 0o644);
        assert_eq!(run.begin(&RunStore::new(root.path()), None).await, Some(Outcome::Paused));
        assert_eq!(file(&run, "w2", "/usr/local/bin/kubelet.next"), "");
        assert_eq!(file(&run, "cp1", "/usr/local/bin/kubeadm"), "kubeadm v1.33.4\n");
    });
}

#[test]
fn an_interrupted_installation_of_files_continues_or_is_undone() {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\ncomponents = \"kubespray\"\n\
                 [[pool]]\nname = \"w\"\ncount = 1\nversion = \"v1.33.4\"\n";
    let job = Job { playbook: "workers-only", given: &[("mirror", "https://mirror.example/release")], shape };
    let program = shipped(job.playbook, "");
    for change in tier::sample((1..40).step_by(3), 4) {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = SimulatedRun::new(&job, &program).await;
            let is_killed = run.begin(&store, Some(Point::Change(change))).await.is_none();
            let version = if is_killed && change % 2 == 0 {
                let on = Input::StartRun { by: "ann".into(), why: String::new() };
                assert_eq!(run.resume(&store, &ann(), on).await, Outcome::Done, "{change}");
                "v1.34.2"
            } else {
                assert_eq!(roll_back(&run, &store).await, Outcome::Compensated, "{change}");
                assert_eq!(file(&run, "w1", "/var/lib/kup/releases"), "", "{change}");
                "v1.33.4"
            };
            assert_eq!(
                file(&run, "w1", "/usr/local/bin/kubeadm"),
                format!("kubeadm {version}\n"),
                "{change}"
            );
            assert_eq!(lock(&run.cluster.world).nodes["w1"].kubelet_running, version, "{change}");
        });
    }
}

#[test]
fn kup_names_the_variable_of_kubespray_in_the_plan_and_at_the_end() {
    let kup = kup(KUBESPRAY);
    let line = "std/kubeadm-patch --sim s.toml --set target=v1.33.5";
    kup.run(&format!("plan {line}")).exits(0).prints("set `kube_version: 1.33.5`");
    let ran = kup.run(&format!("run {line} --yes --json")).exits(0);
    let is_last_check =
        |event: &serde_json::Value| event["type"] == "step_done" && event["action"] == "check versions";
    assert!(ran.json().into_iter().find(is_last_check).unwrap().to_string().contains("kube_version: 1.33.5"));
    kup.run(&format!("plan {line} --set mirror=https://m/core:/stable:"))
        .exits(4)
        .says("was not installed from packages");
    kup.run("plan std/kubeadm-minor --sim s.toml --set target=v1.34.2 --fault F03@w2")
        .exits(4)
        .says("--set mirror=");
}

#[test]
fn kubespray_keeps_a_rollback_window_open() {
    let kup = kup(KUBESPRAY);
    kup.run("run std/kubeadm-minor --sim s.toml --yes --set target=v1.34.2 --set rollback_window=5m")
        .exits(3);
    kup.run("rollback --yes").exits(0).says(" rolled back in ");
}

#[test]
fn a_label_of_the_hosts_file_that_contradicts_the_node_is_a_warning() {
    sim::runtime().block_on(async {
        let cluster = sim::Cluster::start(sim::Shape::parse("1+1@v1.33.4").unwrap(), 1, Vec::new());
        let labels = "{ \"kubernetes.io/os\" = \"linux\", \"kubernetes.io/arch\" = \"arm64\", new = \"1\" }";
        let hosts = hosts::parse(&format!("[[host]]\nname = \"w1\"\nlabels = {labels}")).unwrap();
        let warnings = stdlib::inventory::read(&cluster.ports(), Some(&hosts), &[]).await.unwrap().warnings;
        let start = "w1 has the label `kubernetes.io/arch=amd64` in the cluster, and `kubernetes.io/arch=arm64` in the hosts";
        assert!(warnings.len() == 1 && warnings[0].starts_with(start), "{warnings:?}");
    });
}
