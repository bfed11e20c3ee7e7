//! kubeadm v1.34 moves the socket of a node's container runtime. Both ways back to v1.33 must restore it.

use engine::event::Outcome;
use engine::scheduler::Input;
use runtime::journal::RunStore;
use serde_json::json;
use sim::world::lock;
use sim::{Cluster, Shape};

use crate::support::simulation::{Job, SimulatedRun, ann, shipped};

const SOCKET: &str = "unix:///run/own/containerd.sock";
const ANNOTATION: &str = "kubeadm.alpha.kubernetes.io/cri-socket";
const FLAGS: &str = "/var/lib/kubelet/kubeadm-flags.env";
const INSTANCE: &str = "/var/lib/kubelet/instance-config.yaml";

/// Returns the flags, the new file and the annotation of the worker.
fn state(cluster: &Cluster) -> (String, Option<String>, Option<String>) {
    let world = lock(&cluster.world);
    let files = &world.nodes["w1"].files;
    let node = world.store.get("nodes", "", "w1").unwrap();
    let socket = node["metadata"]["annotations"][ANNOTATION].as_str().map(String::from);
    (files.text(FLAGS).unwrap(), files.text(INSTANCE), socket)
}

/// Upgrades a worker whose runtime has an unusual socket. Returns the run, and the state before it.
async fn upgraded(store: &RunStore) -> (SimulatedRun, (String, Option<String>, Option<String>)) {
    let shape = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";
    let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, Vec::new());
    {
        let mut world = lock(&cluster.world);
        let flags = format!("KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint={SOCKET} --v=2\"\n");
        world.nodes["w1"].files.write(FLAGS, flags, 0o644);
        world
            .store
            .update("nodes", "", "w1", |node| node["metadata"]["annotations"][ANNOTATION] = json!(SOCKET));
    }
    let before = state(&cluster);
    let job = Job { playbook: "workers-only", given: &[], shape: "" };
    let run = SimulatedRun::on(cluster, &job, &shipped(job.playbook, "")).await;
    assert_eq!(run.begin(store, None).await, Some(Outcome::Done));
    let (flags, instance, annotation) = state(&run.cluster);
    assert!(!flags.contains(SOCKET) && instance.is_some() && annotation.is_none());
    (run, before)
}

#[test]
fn a_rollback_restores_all_that_kubeadm_has_changed() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let (run, before) = upgraded(&store).await;
        let back = Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), back).await, Outcome::Compensated);
        assert_eq!(state(&run.cluster), before);
    });
}

#[test]
fn a_later_downgrade_gives_the_kubelet_its_socket_back() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let (run, _) = upgraded(&store).await;
        let job = Job { playbook: "rollback-worker", given: &[("to", "v1.33.4")], shape: "" };
        let run = run.again(&job, &shipped(job.playbook, "")).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        let (flags, _, annotation) = state(&run.cluster);
        assert!(flags.contains(&format!("--container-runtime-endpoint={SOCKET} ")), "{flags}");
        assert_eq!(annotation.as_deref(), Some(SOCKET));
    });
}

#[test]
fn kubeadm_runs_once_on_a_worker_whose_packages_were_upgraded_by_hand() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let cluster = Cluster::start(Shape::parse("1+2@v1.34.2").unwrap(), 7, Vec::new());
        let flags = format!("KUBELET_KUBEADM_ARGS=\"--container-runtime-endpoint={SOCKET} --v=2\"\n");
        lock(&cluster.world).nodes["w1"].files.write(FLAGS, flags, 0o644);
        lock(&cluster.world).nodes["w1"].files.remove(INSTANCE);

        let job = Job { playbook: "workers-only", given: &[], shape: "" };
        let changes = |run: &SimulatedRun| {
            let steps = run
                .stored
                .plan
                .steps
                .iter()
                .filter(|step| step.changes() && step.action == "kubeadm upgrade node");
            Vec::from_iter(steps.filter_map(|step| step.node.clone()))
        };
        let run = SimulatedRun::on(cluster, &job, &shipped(job.playbook, "")).await;
        assert_eq!(changes(&run), ["w1"]);
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert!(state(&run.cluster).1.is_some_and(|instance| instance.contains(SOCKET)));

        assert!(changes(&run.again(&job, &shipped(job.playbook, "")).await).is_empty());
    });
}
