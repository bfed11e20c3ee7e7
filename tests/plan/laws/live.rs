//! Clusters that change after the plan was made: a node fails, or another tool changes a version. The run must pause before
//! it breaks a law, and continue when the cluster is repaired.

use std::time::Duration;

use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use sim::node::{power_off, reboot};
use sim::world::{SharedWorld, lock};

use super::{broken_laws, program};
use crate::support::simulation::{Job, Point, SimulatedRun, ann};

/// A playbook with a change of its cluster.
struct Case {
    stage: &'static str,
    shape: &'static str,
    changes: fn(&SharedWorld),
    repairs: fn(&SharedWorld),
    /// Why the run pauses.
    reason: &'static str,
}

/// The time until the API shows a change of a node.
const SEEN: Duration = Duration::from_secs(120);

/// A cluster whose workers have an older version.
const OLD_WORKERS: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";

const UPGRADE: &str = "stage workers { each node in workers { upgrade worker to=v1.34.2 } }";

fn live(stage: &str) -> Program {
    program(&format!("use std/kubeadm\n\nplaybook \"Live\"\n\n{stage}\n"))
}

/// Returns why a run has paused, each time.
fn pauses(world: &SimulatedRun, store: &RunStore) -> Vec<String> {
    let reasons = world.events(store).into_iter().filter_map(|event| match event {
        Event::RunPaused { reason } => Some(reason),
        _ => None,
    });
    reasons.collect()
}

/// Continues a run.
fn again() -> Input {
    Input::StartRun { by: "ann".into(), why: String::new() }
}

/// Replaces the API server of a node.
fn replace_server(world: &SharedWorld, node: &str, version: &str) {
    let mut world = lock(world);
    let key = (node.to_string(), "kube-apiserver".to_string());
    let pod = world.static_pods.get_mut(&key).expect("the node has an API server");
    pod.image = format!("registry.k8s.io/kube-apiserver:{version}");
    pod.hash = format!("hash-of-{version}");
    world.nodes_changed();
}

impl Case {
    /// Checks that the run pauses, and that it continues after the repair. Returns the steps that had changed something
    /// when it paused.
    async fn test(&self) -> Vec<String> {
        let program = live(self.stage);
        let job = Job { playbook: "live", given: &[], shape: self.shape };
        let world = SimulatedRun::new(&job, &program).await;
        let broken = broken_laws(&world.stored.plan, &world.stored.inventory);
        assert!(broken.is_empty(), "the plan itself is safe: {broken:?}");
        (self.changes)(&world.cluster.world);
        world.ports.clock.sleep(SEEN).await;
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Paused), "{}", self.reason);
        let changed = world.changed(&store);
        let reasons = pauses(&world, &store);
        assert!(reasons.len() == 1 && reasons[0].contains(self.reason), "{reasons:?}, not {}", self.reason);
        (self.repairs)(&world.cluster.world);
        world.ports.clock.sleep(SEEN).await;
        assert_eq!(world.resume(&store, &ann(), again()).await, Outcome::Done, "{}", self.reason);
        changed
    }
}

#[test]
fn a_failed_worker_counts_against_the_batch() {
    let case = Case {
        stage: "stage workers { each node in workers { reboot drained always=true } }",
        shape: "3+4@v1.33.4",
        changes: |world| power_off(&mut lock(world), "w4"),
        repairs: |world| reboot(world, "w4"),
        reason: "w4 is NotReady, and `batch` allows only 1 out of service (safety rule budget); repair w4 and run `kup resume`",
    };
    let changed = sim::runtime().block_on(case.test());
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn a_worker_that_fails_before_its_own_turn_is_not_drained() {
    let case = Case {
        stage: "stage workers { each node in workers { reboot drained always=true } }",
        shape: "3+4@v1.33.4",
        changes: |world| power_off(&mut lock(world), "w1"),
        repairs: |world| reboot(world, "w1"),
        reason: "so its pods cannot terminate <- cannot reach w1: ssh: connect to host w1 port 22: Connection timed out",
    };
    let changed = sim::runtime().block_on(case.test());
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn a_failed_control_plane_node_keeps_the_others_in_service() {
    let case = Case {
        stage: "stage servers {\n  each node in control_plane {\n    reboot drained always=true\n    \
            wait healthy control_plane\n  }\n}",
        shape: "3+2@v1.33.4",
        changes: |world| power_off(&mut lock(world), "cp3"),
        repairs: |world| reboot(world, "cp3"),
        reason: "cp3 is not ready (safety rule one-control-plane-at-a-time); repair cp3, then run `kup resume`",
    };
    let changed = sim::runtime().block_on(case.test());
    assert!(changed.is_empty(), "{changed:?}");
}

#[test]
fn an_api_server_that_another_tool_takes_back_keeps_the_kubelets_old() {
    let case = Case {
        stage: UPGRADE,
        shape: OLD_WORKERS,
        changes: |world| replace_server(world, "cp2", "v1.33.4"),
        repairs: |world| replace_server(world, "cp2", "v1.34.2"),
        reason: "but the API server on cp2 runs v1.33 (safety rule control-plane-first)",
    };
    // The first `install` is that of kubeadm, and the second one that of the kubelet.
    let changed = sim::runtime().block_on(case.test());
    let has = |step: &str| changed.iter().any(|key| key.ends_with(step));
    assert!(has("/install") && !has("/install#2"), "{changed:?}");
}

#[test]
fn another_kup_drains_no_worker_while_the_one_of_the_lost_kup_is_down() {
    let program = live(UPGRADE);
    // With two workers, the drain would already wait for room.
    let shape = OLD_WORKERS.replace("count = 2", "count = 3").leak();
    let job = Job { playbook: "live", given: &[], shape };
    sim::runtime().block_on(async {
        let (first, second) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = RunStore::new(first.path());
        let whole = SimulatedRun::new(&job, &program).await;
        assert_eq!(whole.begin(&store, None).await, Some(Outcome::Done));
        let is_drain = |event: &Event| match event {
            Event::AttemptStarted { step, .. } => whole.stored.plan.step(*step).key == "workers/w1/drain",
            _ => false,
        };
        let written = whole.events(&store).iter().position(is_drain).expect("w1 is drained");

        // kup runs on w2. `kubeadm upgrade node` is done on w1, which is still in service.
        let store = RunStore::new(second.path());
        let world = SimulatedRun::new(&job, &program).await;
        let point = Point::Record { written, before_the_effects: true };
        assert_eq!(world.begin(&store, Some(point)).await, None);
        let before = world.changed(&store);
        assert_eq!(before.last().map(String::as_str), Some("workers/w1/kubeadm-upgrade-node"));
        power_off(&mut lock(&world.cluster.world), "w2");
        world.ports.clock.sleep(SEEN).await;
        assert_eq!(world.resume(&store, &ann(), again()).await, Outcome::Paused);
        assert_eq!(world.changed(&store), before);
        let reason = "`workers/w1/drain` cannot start: w2 is NotReady, and `batch` allows only 1 out of service (safety rule budget); \
            repair w2 and run `kup resume`, or exclude it with `kup resume --without w2`";
        assert_eq!(pauses(&world, &store), [reason]);
        reboot(&world.cluster.world, "w2");
        world.ports.clock.sleep(SEEN).await;
        assert_eq!(world.resume(&store, &ann(), again()).await, Outcome::Done);
    });
}

#[test]
fn an_own_command_on_a_server_waits_for_the_other_ones() {
    const EXTERNAL: &str =
        "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 1\n";
    let cases = [
        Case {
            stage: "stage s { each node in control_plane { run command \"true\" } }",
            shape: "3+1@v1.33.4",
            changes: |world| power_off(&mut lock(world), "cp3"),
            repairs: |world| reboot(world, "cp3"),
            reason: "cp3 is not ready (safety rule one-control-plane-at-a-time); repair cp3, then run `kup resume`",
        },
        Case {
            stage: "stage s { each node in etcd { run command \"true\" } }",
            shape: EXTERNAL,
            changes: |world| power_off(&mut lock(world), "e3"),
            repairs: |world| reboot(world, "e3"),
            reason: "etcd on e3 is not ready (safety rule one-control-plane-at-a-time)",
        },
    ];
    for case in cases {
        let changed = sim::runtime().block_on(case.test());
        assert!(changed.is_empty(), "{changed:?}");
    }
}

#[test]
fn a_command_on_a_healthy_server_can_be_part_of_a_repair() {
    let case = Case {
        stage: "stage s {\n  run command \"true\" on=first(control_plane)\n  \
                run command \"true\" on=first(rest(control_plane))\n}",
        shape: "3+1@v1.33.4",
        changes: |world| power_off(&mut lock(world), "cp2"),
        repairs: |world| reboot(world, "cp2"),
        reason: "cannot reach cp2",
    };
    let changed = sim::runtime().block_on(case.test());
    assert_eq!(changed.first().map(String::as_str), Some("s/run-command"));
}

#[test]
fn an_undo_block_waits_for_the_other_control_plane_nodes() {
    let program = live(
        "stage s {\n  run command \"true\" on=first(control_plane) { undo { reboot drained first(control_plane) always=true } }\n}",
    );
    let job = Job { playbook: "live", given: &[], shape: "3+1@v1.33.4" };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&job, &program).await;
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Done));
        power_off(&mut lock(&world.cluster.world), "cp3");
        world.ports.clock.sleep(SEEN).await;
        let back = || Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(world.resume(&store, &ann(), back()).await, Outcome::Failed);
        let failure = world.events(&store).into_iter().find_map(|event| match event {
            Event::UndoFailed { failure, .. } => Some(failure.message),
            _ => None,
        });
        let reason = "the undo cannot start: cp3 is not ready (safety rule one-control-plane-at-a-time)";
        assert_eq!(failure.as_deref(), Some(reason));
        reboot(&world.cluster.world, "cp3");
        world.ports.clock.sleep(SEEN).await;
        assert_eq!(world.resume(&store, &ann(), back()).await, Outcome::Compensated);
    });
}
