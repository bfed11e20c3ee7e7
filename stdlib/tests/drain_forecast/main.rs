//! Compares the forecast of drains with real drains on random simulated clusters. `KUP_SEEDS` is the number of clusters, and
//! `KUP_SEED` tests only one of them. `tests/testbed` does the same with a real API server.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

extern crate kup_stdlib as stdlib;

mod comparison;
mod random_cluster;

use std::time::Duration;

use serde_json::json;
use sim::world::lock;
use sim::{Cluster, Shape};
use stdlib::drain_forecast::DrainVerdict;

use crate::comparison::{Case, Comparison, seeds};
use crate::random_cluster::{POOL, RandomCluster};

/// The number of clusters without `KUP_SEEDS`.
const FEW: u64 = 30;

/// How long the controllers need after a change.
const SETTLE: Duration = Duration::from_secs(60);

/// In the simulation, each round of a drain takes less than 20 seconds.
const PATIENCE: Duration = Duration::from_secs(400);

/// Simulates a random cluster until all its pods have a node.
async fn simulated(seed: u64, random: RandomCluster) -> (Cluster, Case) {
    let RandomCluster { workers, objects, room, options, batches } = random;
    let count = |pool: char| workers.iter().filter(|worker| worker.starts_with(pool)).count();
    let shape = format!(
        "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = {}\n\
         [[pool]]\nname = \"g\"\ncount = {}\ngpu = 2\ntaints = [\"gpu=true:NoSchedule\"]\n",
        count('w'),
        count('g')
    );
    let cluster = Cluster::start(Shape::from_toml(&shape).unwrap(), seed, Vec::new());
    let ports = cluster.ports();
    for object in objects {
        lock(&cluster.world).store.create(object);
    }
    ports.clock.sleep(SETTLE).await;
    for (worker, more) in room {
        let mut world = lock(&cluster.world);
        let pods = world.store.count_on(&worker) as u64 + more;
        world.store.update("nodes", "", &worker, |node| {
            node["status"]["allocatable"]["pods"] = json!(pods.to_string());
        });
    }
    (cluster, Case { seed, ports, options, batches, settle: SETTLE, patience: PATIENCE })
}

#[test]
fn no_drain_is_blocked_that_is_forecast_to_be_ok() {
    let seeds = seeds(if testing::tier::is_quick() { FEW / 5 } else { FEW });
    let mut all = Comparison::default();
    for seed in seeds.clone() {
        all.add(sim::runtime().block_on(async {
            let (_cluster, case) = simulated(seed, RandomCluster::new(seed)).await;
            case.compare().await
        }));
    }
    println!("{}\n{}", all.table(), all.wrong.join("\n"));
    all.check();
    let blocked: usize = all.of(DrainVerdict::Blocked).iter().sum();
    // Also counts drains that were forecast to be slow but did not finish, and fixes that did not help.
    assert!(
        all.wrong.len() * 20 <= blocked.max(20),
        "{} are wrong:\n{}",
        all.wrong.len(),
        all.wrong.join("\n")
    );
    assert!(seeds.end - seeds.start < FEW || blocked > 0, "no cluster had a blocked drain");
}

#[test]
fn simulated_workers_have_the_label_of_their_pool() {
    sim::runtime().block_on(async {
        let (cluster, _) = simulated(1, RandomCluster::new(1)).await;
        let world = lock(&cluster.world);
        assert_eq!(world.store.get("nodes", "", "g1").unwrap()["metadata"]["labels"][POOL], "g");
    });
}
