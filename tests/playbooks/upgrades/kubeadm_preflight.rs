//! The new kubeadm runs its preflight on every node before the first change.

use engine::event::{Event, Outcome};
use engine::problem::{Failure, Remedy};
use runtime::journal::RunStore;
use serde_json::json;
use sim::world::lock;
use sim::{Cluster, Shape};

use crate::support::simulation::{Job, SimulatedRun, shipped};

const ANNOTATION: &str = "kubeadm.alpha.kubernetes.io/cri-socket";
const UPGRADE: Job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: "" };

fn cluster() -> Cluster {
    Cluster::start(Shape::parse("3+2@v1.33.4").unwrap(), 7, Vec::new())
}

/// Runs an upgrade. Returns its failure, which must come before any change.
async fn upgrade(cluster: &Cluster, job: &Job) -> Option<Failure> {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let run = SimulatedRun::on(cluster.clone(), job, &shipped(job.playbook, "")).await;
    if run.begin(&store, None).await == Some(Outcome::Done) {
        return None;
    }

    let changed = run.changed(&store);
    assert!(changed.iter().all(|key| key.starts_with("downloads/")), "{changed:?}");
    let failure = run.events(&store).into_iter().find_map(|event| match event {
        Event::StepFailed { failure, .. } => Some(failure),
        _ => None,
    });
    Some(failure.expect("a failed step"))
}

#[test]
fn a_failed_check_stops_the_run_before_any_change_unless_it_is_ignored() {
    const IGNORING: Job = Job {
        given: &[("target", "v1.34.2"), ("ignore_preflight_errors", "Swap,SystemVerification")],
        ..UPGRADE
    };
    let broken = |name: &str| {
        let cluster = cluster();
        lock(&cluster.world).nodes[name].files.write(
            "/sys/fs/cgroup/cgroup.controllers",
            "cpu memory\n",
            0o444,
        );
        cluster
    };
    sim::runtime().block_on(async {
        for name in ["cp3", "w2"] {
            let failure = upgrade(&broken(name), &UPGRADE).await.unwrap();
            let cause = "[ERROR SystemVerification]: missing required cgroups: cpuset";
            assert_eq!(failure.message, format!("{name}: the preflight of kubeadm v1.34.2 failed: {cause}"));
            assert_eq!(
                failure.hint.remedies(),
                [Remedy::set("ignore_preflight_errors", "SystemVerification")]
            );
        }
        assert_eq!(upgrade(&broken("w2"), &IGNORING).await, None);
    });
}

#[test]
fn a_node_without_a_socket_stops_the_run_with_the_command_that_repairs_it() {
    sim::runtime().block_on(async {
        let cluster = cluster();
        lock(&cluster.world).store.update("nodes", "", "w1", |node| {
            node["metadata"]["annotations"] = json!({});
        });
        let failure = upgrade(&cluster, &UPGRADE).await.unwrap();
        let command =
            format!("kubectl annotate node w1 {ANNOTATION}=unix:///var/run/containerd/containerd.sock");
        assert_eq!(Vec::from_iter(failure.hint.commands()), [command]);
    });
}
