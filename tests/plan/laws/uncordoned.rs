//! Nodes that another person or tool uncordons between the drain and a step that needs it. The run must drain them again.

use std::time::Duration;

use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use runtime::journal::RunStore;
use serde_json::json;
use sim::LawObserver;

use super::program;
use crate::support::simulation::{Job, SimulatedRun, ann};

/// A cluster with old workers, in which the command `ready` succeeds after an hour.
const SHAPE: &str = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n\
    updates = []\n[[answer]]\nline = \"ready\"\ncode = 1\n[[answer]]\nline = \"ready\"\nafter = \"1h\"\n";

const JOB: Job = Job { playbook: "upgrade", given: &[], shape: SHAPE };

/// Pauses the run until the command `ready` succeeds.
const PAUSE: &str = "read command \"ready\" on=local { retry 0 }";

/// Returns a playbook that upgrades the kubelets of the workers, with one more step after the drain.
fn upgrade(after_drain: &str) -> Program {
    let steps = [
        "package repository minor=v1.34",
        "drain",
        after_drain,
        "install kubelet, kubectl version=v1.34.2",
        "restart kubelet",
        "uncordon",
    ];
    let lane = steps.join("\n    ");
    program(&format!(
        "playbook \"Upgrade\"\n\nstage workers {{\n  each node in workers {{\n    {lane}\n  }}\n}}\n"
    ))
}

/// Uncordons a node, as `kubectl uncordon` does.
pub(crate) async fn uncordon(world: &SimulatedRun, node: &str) {
    let nodes: Api<Node> = Api::all(world.ports.kube.clone().unwrap());
    let patch = Patch::Merge(json!({ "spec": { "unschedulable": null } }));
    nodes.patch(node, &PatchParams::default(), &patch).await.unwrap();
}

/// Continues the run after an hour.
async fn resume(world: &SimulatedRun, store: &RunStore) -> Outcome {
    world.ports.clock.sleep(Duration::from_secs(3600)).await;
    world.resume(store, &ann(), Input::StartRun { by: "ann".into(), why: String::new() }).await
}

/// Returns the steps that have drained their node again.
fn drained_again(world: &SimulatedRun, store: &RunStore) -> Vec<String> {
    let steps = world.events(store).into_iter().filter_map(|event| match event {
        Event::StepWaiting { step, reason, .. } if reason.starts_with("another drain") => Some(step),
        _ => None,
    });
    let mut steps: Vec<String> = steps.map(|step| world.stored.plan.step(step).key.clone()).collect();
    steps.dedup();
    steps
}

/// Returns the nodes that got a new kubelet and were not drained.
fn undrained(observer: &LawObserver) -> Vec<String> {
    observer.broken().into_iter().filter(|law| law.starts_with("drain-first")).collect()
}

#[test]
fn a_node_that_a_person_has_uncordoned_during_a_pause_is_drained_again() {
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&JOB, &upgrade(PAUSE)).await;
        let observer = LawObserver::start(&world.cluster);
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Paused));
        uncordon(&world, "w1").await;
        assert_eq!(resume(&world, &store).await, Outcome::Done);
        assert_eq!(undrained(&observer), Vec::<String>::new());
        assert_eq!(drained_again(&world, &store), ["workers/w1/install"]);
        let (state, _) = world.state().await;
        assert!(!state.iter().any(|line| line.contains("unschedulable true")), "{state:#?}");
    });
}

#[test]
fn a_node_that_another_tool_has_uncordoned_during_the_run_is_drained_again() {
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&JOB, &upgrade("soak 5m")).await;
        let observer = LawObserver::start(&world.cluster);
        let tool = async {
            world.ports.clock.sleep(Duration::from_secs(120)).await;
            uncordon(&world, "w1").await;
        };
        let (outcome, ()) = tokio::join!(world.begin(&store, None), tool);
        assert_eq!(outcome, Some(Outcome::Done));
        assert_eq!(undrained(&observer), Vec::<String>::new());
        assert_eq!(drained_again(&world, &store), ["workers/w1/install"]);
    });
}

#[test]
fn a_pod_that_cannot_be_evicted_keeps_the_kubelet_old() {
    sim::runtime().block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let world = SimulatedRun::new(&JOB, &upgrade(PAUSE)).await;
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Paused));
        // The node stays cordoned, but a person starts a pod there.
        let pods: Api<Pod> = Api::namespaced(world.ports.kube.clone().unwrap(), "default");
        let pod = json!({
            "metadata": { "name": "debug" },
            "spec": { "nodeName": "w1", "containers": [{ "name": "debug", "image": "busybox:1" }] },
            "status": { "phase": "Running" },
        });
        pods.create(&PostParams::default(), &serde_json::from_value(pod).unwrap()).await.unwrap();
        assert_eq!(resume(&world, &store).await, Outcome::Paused);
        let paused = world.events(&store).into_iter().rev().find_map(|event| match event {
            Event::RunPaused { reason } => Some(reason),
            _ => None,
        });
        let reason = "`workers/w1/install` failed: w1 must be drained first: a drain would delete pods without a \
            controller: default/debug";
        assert_eq!(paused.as_deref(), Some(reason));
        assert!(!world.changed(&store).contains(&"workers/w1/install".to_string()));
        pods.delete("debug", &DeleteParams::default()).await.unwrap();
        assert_eq!(resume(&world, &store).await, Outcome::Done);
    });
}
