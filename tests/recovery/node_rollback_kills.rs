//! One node goes back in a simulated cluster: the servers of a control plane node run at the pause, and kup can be killed at any
//! point of the way back.

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use sim::Fault;
use sim::world::lock;

use crate::support::simulation::{JOIN, Job, LEAVE, Point, SimulatedRun, ann, shipped};
use crate::support::{side_by_side, tier};

const KEEPALIVED: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"keepalived\"\nworkload = []\n";

/// Plans an upgrade in which the new kubelet of a node does not start.
async fn upgrade(shape: &'static str, node: &str) -> SimulatedRun {
    let job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2"), LEAVE, JOIN], shape };
    let fault = Fault::parse(&format!("F23@{node}")).unwrap();
    SimulatedRun::with(vec![fault], &job, &shipped(job.playbook, "")).await
}

fn resume() -> Input {
    Input::StartRun { by: "ann".into(), why: String::new() }
}

fn roll_back(node: &str) -> Input {
    Input::RollbackNode { node: node.into(), by: "ann".into(), why: String::new() }
}

/// Returns the kubelet that runs on a node, and whether its API server and its member of etcd are up.
fn servers(run: &SimulatedRun, node: &str) -> (String, bool) {
    let world = lock(&run.cluster.world);
    let host = &world.nodes[node];
    let are_up = host.kubelet_active && world.component_up(node, "kube-apiserver") && world.etcd.is_up(node);
    (host.kubelet_running.to_string(), are_up)
}

/// Returns the points after a number of records and changes, or a sample of them.
fn points(records: std::ops::Range<usize>, changes: std::ops::Range<usize>) -> Vec<Point> {
    let mut points = Vec::new();
    for written in records {
        points.extend([true, false].map(|before_the_effects| Point::Record { written, before_the_effects }));
    }
    points.extend(changes.map(|change| Point::Change(change + 1)));
    tier::sweep(points, 8)
}

#[test]
fn the_servers_of_a_node_run_at_the_pause_although_its_new_kubelet_does_not_start() {
    for (shape, node) in [("3+1@v1.33.4", "cp2"), ("2+1@v1.33.4", "cp1"), ("1+1@v1.33.4", "cp1")] {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = upgrade(shape, node).await;
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused), "{shape}");
            assert_eq!(servers(&run, node), ("v1.33.4".to_string(), true), "{shape}");

            assert_eq!(run.resume(&store, &ann(), resume()).await, Outcome::Paused, "{shape}");
            assert_eq!(servers(&run, node), ("v1.33.4".to_string(), true), "{shape}");

            run.cluster.repair(node);
            assert_eq!(run.resume(&store, &ann(), resume()).await, Outcome::Done, "{shape}");
            assert_eq!(servers(&run, node), ("v1.34.2".to_string(), true), "{shape}");
        });
    }
}

#[test]
fn the_restore_of_a_control_plane_node_survives_a_kill() {
    let (first, whole) = sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = upgrade(KEEPALIVED, "cp1").await;
        run.begin(&store, None).await;
        let is_restart = |event: &Event| match event {
            Event::WorkFound { step, .. } => run.stored.plan.step(*step).action == "restart kubelet",
            _ => false,
        };
        (run.events(&store).iter().position(is_restart).unwrap(), run.end(&store).await)
    });

    let all = points(first..whole.records, whole.changes - 8..whole.changes);
    let wrong = side_by_side(&all, |point| {
        sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = upgrade(KEEPALIVED, "cp1").await;
            assert_eq!(run.begin(&store, Some(*point)).await, None, "{point:?}");
            assert_eq!(run.resume(&store, &ann(), resume()).await, Outcome::Paused, "{point:?}");
            let found = servers(&run, "cp1");
            Vec::from_iter((found != ("v1.33.4".to_string(), true)).then(|| format!("{point:?}: {found:?}")))
        })
    });
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn the_rollback_of_a_node_survives_a_kill() {
    for (shape, node) in [(KEEPALIVED, "cp1"), ("1+2@v1.33.4", "w2")] {
        let (before, paused, whole) = sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = upgrade(shape, node).await;
            let (before, _) = run.state().await;
            run.begin(&store, None).await;
            let paused = run.end(&store).await;
            assert_eq!(run.resume(&store, &ann(), roll_back(node)).await, Outcome::Paused);
            (before, paused, run.end(&store).await)
        });

        // A worker is as it was. A control plane node keeps what kubeadm has changed.
        let is_restored = |line: &&String| {
            let is_about_service =
                ["unschedulable", "keepalived", "out-of-service"].iter().any(|word| line.contains(word));
            line.starts_with(node) && (node == "w2" || is_about_service)
        };
        let restored =
            |state: &[String]| -> Vec<String> { state.iter().filter(is_restored).cloned().collect() };
        assert_ne!(restored(&paused.state), restored(&before));
        assert_eq!(restored(&whole.state), restored(&before));

        let all = points(1..whole.records - paused.records - 3, paused.changes..whole.changes);
        let wrong = side_by_side(&all, |point| {
            sim::runtime().block_on(async {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let run = upgrade(shape, node).await;
                // The first run has read its state too. Other timing would lead to another number of evictions.
                run.state().await;
                run.begin(&store, None).await;
                run.end(&store).await;
                assert_eq!(
                    run.continue_until(&store, roll_back(node), Some(*point)).await,
                    None,
                    "{point:?}"
                );

                // Either command finishes the rollback.
                let (Point::Record { written: n, .. } | Point::Change(n)) = *point;
                let input = if n.is_multiple_of(2) { resume() } else { roll_back(node) };
                assert_eq!(run.resume(&store, &ann(), input).await, Outcome::Paused, "{point:?}");
                let end = run.end(&store).await;
                let differs = whole.state.iter().zip(&end.state).find(|(a, b)| a != b);
                Vec::from_iter(differs.map(|differs| format!("{point:?}: {differs:?}")))
            })
        });
        assert!(wrong.is_empty(), "{node}: {wrong:#?}");
    }
}
