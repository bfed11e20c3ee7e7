//! Upgrades to a release candidate, and upgrades of workers over several minor versions.

use engine::event::Outcome;
use engine::scheduler::Input;
use runtime::journal::RunStore;
use sim::world::lock;
use sim::{Cluster, Shape};

use crate::support::Kup;
use crate::support::simulation::{Job, SimulatedRun, ann, shipped};

const CANDIDATES: &str = "https://pkgs.k8s.io/core:/prerelease:";

/// Returns the shape of a cluster with two workers. The second one has dnf.
fn shape(control_plane: &str, workers: &str) -> String {
    let pool = |name| format!("[[pool]]\nname = \"{name}\"\ncount = 1\nversion = \"{workers}\"\n");
    format!(
        "version = \"{control_plane}\"\ncontrol_plane = 1\n{}{}packages = \"dnf\"\n",
        pool("w"),
        pool("d")
    )
}

fn start(control_plane: &str, workers: &str) -> Cluster {
    Cluster::start(Shape::from_toml(&shape(control_plane, workers)).unwrap(), 7, Vec::new())
}

#[test]
fn a_cluster_goes_to_a_candidate_only_on_request() {
    let kup = Kup::new().with("shape.toml", shape("v1.37.3", "v1.37.3"));
    let upgrade = "upgrade v1.38.0-rc.0 --sim shape.toml --yes";
    kup.run(upgrade).exits(4).says("candidates=allow").says(CANDIDATES);
    kup.run(&format!("{upgrade} --set candidates=allow --set mirror={CANDIDATES}")).exits(0);
}

#[test]
fn workers_come_back_from_a_candidate() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let job = Job {
            playbook: "workers-only",
            given: &[("candidates", "allow"), ("mirror", CANDIDATES)],
            shape: "",
        };
        let run = SimulatedRun::on(start("v1.38.0-rc.0", "v1.37.3"), &job, &shipped(job.playbook, "")).await;
        let kubelets =
            || ["w1", "d1"].map(|name| lock(&run.cluster.world).nodes[name].kubelet_running.clone());
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(kubelets(), ["v1.38.0-rc.0"; 2]);
        let back = Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), back).await, Outcome::Compensated);
        assert_eq!(kubelets(), ["v1.37.3"; 2]);
    });
}

#[test]
fn a_worker_that_would_keep_the_flag_of_the_pause_image_is_not_drained() {
    for (playbook, control_plane, outcome) in [
        ("kubeadm-hops", "v1.34.4", Outcome::Done),
        ("kubeadm-minor", "v1.35.12", Outcome::Paused),
        ("workers-only", "v1.36.8", Outcome::Paused),
    ] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let cluster = start(control_plane, "v1.34.4");
            let flags = "KUBELET_KUBEADM_ARGS=\"--pod-infra-container-image=registry.k8s.io/pause:3.10.1\"\n";
            lock(&cluster.world).nodes["w1"].files.write("/var/lib/kubelet/kubeadm-flags.env", flags, 0o644);
            let job = Job { playbook, given: &[("target", "v1.36.8")], shape: "" };
            let run = SimulatedRun::on(cluster, &job, &shipped(playbook, "")).await;
            assert_eq!(run.begin(&store, None).await, Some(outcome), "{playbook}");
            let is_drained =
                run.changed(&store).iter().any(|step| step.contains("w1") && step.contains("drain"));
            assert_eq!(is_drained, outcome == Outcome::Done, "{playbook}");
            let has_cause = format!("{:?}", run.events(&store)).contains("only kubeadm v1.35 removes it");
            assert_eq!(has_cause, outcome == Outcome::Paused, "{playbook}");
        });
    }
}
