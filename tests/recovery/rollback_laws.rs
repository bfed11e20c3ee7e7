//! Rollbacks: a node must be drained before it gets its old kubelet back, also if the playbook says nothing about this.

use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, Patch, PatchParams};
use runtime::journal::RunStore;
use serde_json::json;
use sim::LawObserver;
use sim::world::lock;

use crate::plan::laws::program;
use crate::plan::laws::uncordon;
use crate::support::simulation::{Job, Point, SimulatedRun, ann, shipped};

/// Workers that are older than their control plane.
const OLD_WORKERS: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\n\
    version = \"v1.33.4\"\nupdates = []\n";

/// Two old workers, and a database on the last one.
const DATABASE: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n\
    [[pool]]\nname = \"a\"\ncount = 1\nversion = \"v1.33.4\"\nupdates = []\n\
    [[pool]]\nname = \"b\"\ncount = 1\nversion = \"v1.33.4\"\nupdates = []\n\
    [[workload]]\nname = \"db\"\npools = [\"b\"]\n[[budget]]\nname = \"db\"\nmax_unavailable = 1\n";

/// A last stage that fails.
const FAILS: &str = "\nstage fails { read command \"false\" on=local { retry 0 } }\n";

/// The time until a cluster is stable.
const SETTLED: Duration = Duration::from_secs(300);

/// Returns the versions of the running kubelets.
fn kubelets(world: &SimulatedRun) -> Vec<String> {
    lock(&world.cluster.world).nodes.values().map(|node| node.kubelet_running.clone()).collect()
}

/// Changes how many pods of the database may be unavailable.
async fn set_budget(world: &SimulatedRun, pods: u32) {
    let budgets: Api<PodDisruptionBudget> = Api::namespaced(world.ports.kube.clone().unwrap(), "default");
    let patch = Patch::Merge(json!({ "spec": { "maxUnavailable": pods } }));
    budgets.patch("db", &PatchParams::default(), &patch).await.unwrap();
    world.ports.clock.sleep(SETTLED).await;
}

/// Runs a playbook until it fails, and rolls it back. In between, another person can change the cluster. Checks that new
/// kubelets were running, and that each node was drained before it got the old one back.
async fn roll_back(world: &SimulatedRun, store: &RunStore, person: impl AsyncFnOnce(&SimulatedRun)) {
    let before = kubelets(world);
    assert_eq!(world.begin(store, None).await, Some(Outcome::Paused));
    person(world).await;
    world.ports.clock.sleep(SETTLED).await;
    assert_ne!(kubelets(world), before);
    let observer = LawObserver::start(&world.cluster);
    let wanted = Input::Rollback { by: "ann".into(), why: String::new() };
    assert_eq!(world.resume(store, &ann(), wanted).await, Outcome::Compensated);
    world.ports.clock.sleep(SETTLED).await;
    assert_eq!(kubelets(world), before);
    let undrained: Vec<String> =
        observer.broken().into_iter().filter(|law| law.starts_with("drain-first")).collect();
    assert!(undrained.is_empty(), "{undrained:?}");
    let (state, _) = world.state().await;
    assert!(!state.iter().any(|line| line.contains("unschedulable true")), "{state:#?}");
}

/// Returns a playbook that upgrades the kubelets of the workers, with two more steps at the end of each lane.
fn upgrade(last: [&str; 2]) -> String {
    let steps = [
        "package repository minor=v1.34",
        "drain",
        "install kubelet, kubectl version=v1.34.2",
        "restart kubelet",
        last[0],
        last[1],
    ];
    format!(
        "playbook \"Upgrade\"\n\nstage workers {{\n  each node in workers {{\n    {}\n  }}\n}}\n",
        steps.join("\n    ")
    )
}

#[test]
fn a_plain_uncordon_needs_no_undo() {
    let program = program(&(upgrade(["wait healthy", "uncordon"]) + FAILS));
    let job = Job { playbook: "upgrade", given: &[], shape: OLD_WORKERS };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let world = SimulatedRun::new(&job, &program).await;
        roll_back(&world, &RunStore::new(folder.path()), async |_| {}).await;
    });
}

#[test]
fn a_node_that_a_person_has_uncordoned_is_drained_again() {
    let program = program(&upgrade(["read command \"false\" on=local { retry 0 }", "uncordon"]));
    let job = Job { playbook: "upgrade", given: &[], shape: OLD_WORKERS };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let world = SimulatedRun::new(&job, &program).await;
        roll_back(&world, &RunStore::new(folder.path()), async |world| uncordon(world, "w1").await).await;
    });
}

#[test]
fn a_node_that_cannot_be_drained_keeps_its_kubelet_until_the_next_rollback() {
    let program = program(&(upgrade(["wait healthy", "uncordon"]) + FAILS));
    let job = Job { playbook: "upgrade", given: &[], shape: DATABASE };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&job, &program).await;
        roll_back(&world, &store, async |world| {
            set_budget(world, 0).await;
            let wanted = Input::Rollback { by: "ann".into(), why: String::new() };
            assert_eq!(world.resume(&store, &ann(), wanted).await, Outcome::Failed);
            let kubelet = |node: &str| lock(&world.cluster.world).nodes[node].kubelet_running.clone();
            assert_eq!([kubelet("b1"), kubelet("a1")], ["v1.34.2", "v1.34.2"], "no other node is drained");
            let (state, _) = world.state().await;
            let cordoned: Vec<_> = state.iter().filter(|line| line.contains("unschedulable true")).collect();
            assert!(cordoned.len() == 1 && cordoned[0].starts_with("b1 "), "{cordoned:?}");
            set_budget(world, 1).await;
        })
        .await;
    });
}

#[test]
fn the_workers_of_kubeadm_and_os_are_drained() {
    let program = shipped("kubeadm-and-os", FAILS);
    let job = Job { playbook: "kubeadm-and-os", given: &[("target", "v1.34.2")], shape: OLD_WORKERS };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        // The control plane has updates of its operating system, which have no undo.
        let world = SimulatedRun::new(&job, &program).await.only(&["w1", "w2", "w3"], &job, &program).await;
        roll_back(&world, &RunStore::new(folder.path()), async |_| {}).await;
    });
}

#[test]
fn a_control_plane_node_is_drained_if_an_earlier_run_has_upgraded_its_static_pods() {
    let program = shipped("kubeadm-minor", FAILS);
    let job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: "1+3@v1.33.4" };
    sim::runtime().block_on(async {
        let whole = tempfile::tempdir().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let whole = RunStore::new(whole.path());
        let store = RunStore::new(folder.path());
        let same = SimulatedRun::new(&job, &program).await;
        assert_eq!(same.begin(&whole, None).await, Some(Outcome::Paused));
        let is_drain = |event: &Event| match event {
            Event::AttemptStarted { step, .. } => {
                same.stored.plan.step(*step).key == "control_plane/cp1/drain"
            }
            _ => false,
        };
        let written = same.events(&whole).iter().position(is_drain).expect("cp1 is drained");

        // kup is killed before it upgrades the first kubelet. Another run does the rest, and can be rolled back.
        let world = SimulatedRun::new(&job, &program).await;
        let point = Point::Record { written, before_the_effects: true };
        assert_eq!(world.begin(&store, Some(point)).await, None);
        world.ports.clock.sleep(Duration::from_secs(3600)).await;
        let world = world.again(&job, &program).await;
        roll_back(&world, &store, async |_| {}).await;
        assert!(world.changed(&store).iter().any(|key| key == "control_plane/cp1/uncordon"));
    });
}

#[test]
fn a_node_is_drained_again_for_an_undo_block_that_needs_it() {
    let program = program(
        "playbook \"p\"\nstage s {\n  each node in workers {\n    drain\n    \
         run command \"true\" { undo { reboot always=true } }\n    read command \"false\" on=local { retry 0 }\n    \
         uncordon { undo { drain } }\n  }\n}\n",
    );
    let job = Job { playbook: "p", given: &[], shape: OLD_WORKERS };
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&job, &program).await;
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Paused));
        uncordon(&world, "w1").await;
        let wanted = Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(world.resume(&store, &ann(), wanted).await, Outcome::Compensated);
        let drains = |event: &Event| {
            matches!(event, Event::StepWaiting { reason, .. } if reason.awaited == Some(engine::problem::Awaited::AnotherDrain))
        };
        assert!(world.events(&store).iter().any(drains));
    });
}
