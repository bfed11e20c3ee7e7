//! A node that loses power for a short time does not pause a run, whichever step is at work.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::program::Program;
use engine::event::{Event, Outcome};
use runtime::journal::RunStore;
use sim::node::{power_off, reboot};
use sim::world::lock;

use crate::support::simulation::{Job, SimulatedRun, shipped};
use crate::support::{side_by_side, tier};

const UPGRADE: Job = Job { playbook: "kubeadm-minor", given: &[("target", "v1.34.2")], shape: "3+2@v1.33.4" };

/// Returns the times at which the steps of a node and of the whole cluster start, in a run without faults.
async fn starts(program: &Program, node: &str) -> BTreeSet<u64> {
    let folder = tempfile::tempdir().unwrap();
    let store = RunStore::new(folder.path());
    let world = SimulatedRun::new(&UPGRADE, program).await;
    assert_eq!(world.begin(&store, None).await, Some(Outcome::Done));

    let mut times = BTreeSet::new();
    for (at, event) in store.open(Some(world.run)).unwrap().read(&world.stored).unwrap().events {
        let Event::AttemptStarted { step, .. } = event else { continue };
        let step = world.stored.plan.step(step);
        // A member that is already away must stop the run in its checks.
        if step.action == "check etcd" {
            times.clear();
        } else if step.node.as_deref().is_none_or(|own| own == node) {
            times.insert(at);
        }
    }
    times
}

/// Switches a node off for a while during a run. Returns why the run has paused, if it has.
async fn pause(program: &Program, node: &str, at: u64, absence: Duration) -> Option<String> {
    let folder = tempfile::tempdir().unwrap();
    let store = RunStore::new(folder.path());
    let world = SimulatedRun::new(&UPGRADE, program).await;

    let outage = async {
        world.ports.clock.sleep(Duration::from_millis(at)).await;
        power_off(&mut lock(&world.cluster.world), node);
        world.ports.clock.sleep(absence).await;
        reboot(&world.cluster.world, node);
    };
    tokio::join!(world.begin(&store, None), outage);

    world.events(&store).into_iter().find_map(|event| match event {
        Event::RunPaused { reason } => Some(format!("{node} is off at {at} ms for {absence:?}: {reason}")),
        _ => None,
    })
}

#[test]
fn a_node_that_is_away_for_some_minutes_does_not_pause_the_run() {
    let program = shipped(UPGRADE.playbook, "");
    let mut outages = Vec::new();
    for node in ["cp2", "w1"] {
        for (index, at) in sim::runtime().block_on(starts(&program, node)).into_iter().enumerate() {
            outages.push((node, at, Duration::from_secs(if index % 2 == 0 { 60 } else { 200 })));
        }
    }

    assert!(outages.len() > 20, "{outages:?}");
    let outages = tier::sweep(outages, 4);

    let paused = side_by_side(&outages, |(node, at, absence)| {
        Vec::from_iter(sim::runtime().block_on(pause(&program, node, *at, *absence)))
    });
    assert!(paused.is_empty(), "{}", paused.join("\n"));
}
