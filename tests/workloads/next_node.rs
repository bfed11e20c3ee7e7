//! The next node begins only when the workloads of the previous one have recovered.

use super::*;

const WORKERS: [&str; 5] = ["w1", "w2", "w3", "w4", "w5"];

/// The first pod of such a workload is Ready, and no later one will be.
const NEVER: &str = "720h";

/// Returns [`REBOOT`] with kup's default batch.
fn playbook() -> String {
    format!("use std/schedule\n{}", REBOOT.replace("param batch: batch = 1\n", ""))
}

async fn plan(shape: &str) -> Trial {
    Trial::of(&playbook(), shape, &[], |_| ()).await
}

/// Returns a cluster in which a quick and a slow Deployment are pinned to each worker. `changed` has other times for some of them.
fn cluster(changed: &[(&str, &str)], more: &[&str]) -> String {
    let mut workloads: Vec<String> = more.iter().map(|keys| keys.to_string()).collect();
    for node in WORKERS {
        for (kind, usual) in [("quick", "3s"), ("slow", "8m")] {
            let name = format!("{kind}-{node}");
            let startup = changed.iter().find(|(other, _)| *other == name).map_or(usual, |(_, time)| time);
            workloads.push(format!(r#"name = "{name}", pools = ["{node}"], startup = "{startup}""#));
        }
    }

    let pools = WORKERS.map(|node| format!(r#"{{ name = "{node}", count = 1, nodes = ["{node}"] }}"#));
    shape(0, &workloads.iter().map(String::as_str).collect::<Vec<_>>())
        .replace(r#"{ name = "w", count = 0 }"#, &pools.join(", "))
}

/// Runs a trial to its end. Returns each node that was cordoned while the slow pod of another one was missing, with this other one.
async fn overlaps(trial: &Trial) -> Vec<(&'static str, &'static str)> {
    let seen = trial.follow(|world| {
        let cordoned: Vec<&str> = WORKERS.into_iter().filter(|node| is_cordoned(world, node)).collect();
        assert!(cordoned.len() <= 1, "{cordoned:?} are out of service");
        let missing = WORKERS.into_iter().filter(|node| ready(world, &format!("slow-{node}")) == 0);
        let pairs = missing.filter_map(|other| Some((*cordoned.first()?, other)));
        pairs.filter(|(node, other)| node != other).collect::<Vec<_>>()
    });
    assert_eq!(trial.begin().await, Outcome::Done);

    let mut pairs = lock(&seen).concat();
    pairs.dedup();
    pairs
}

#[tokio::test(start_paused = true)]
async fn the_next_node_waits_for_the_pods_of_the_previous_one() {
    assert_eq!(overlaps(&plan(&cluster(&[], &[])).await).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_the_workloads_that_it_holds() {
    // Its budget would let two pods be missing.
    let database =
        r#"name = "db", replicas = 3, one_per_node = true, pools = ["w2", "w3", "w5"], startup = "8m""#;
    let budget = r#"budget = [{ namespace = "shop", name = "db", min_available = 1 }]"#;
    let trial = plan(&format!("{}{budget}\n", cluster(&[], &[database]))).await;
    let lowest = trial.lowest("db");
    assert_eq!(overlaps(&trial).await, []);
    assert_eq!(lowest(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_on_which_no_pod_starts_is_the_last_one_that_changes() {
    let trial = plan(&cluster(&[("quick-w2", NEVER), ("slow-w2", NEVER)], &[])).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);
}

#[tokio::test(start_paused = true)]
async fn one_pod_that_never_starts_stops_the_run() {
    let trial = plan(&cluster(&[("slow-w2", NEVER), ("slow-w3", "3s")], &[])).await;
    for outcome in [trial.begin().await, trial.resume().await] {
        assert_eq!((outcome, trial.drained()), (Outcome::Paused, ["w1", "w2"].map(String::from).to_vec()));
    }
    trial.status_has(&["--accept not-recovered@shop/Deployment/slow-w2"]);
    assert_eq!(trial.accept("not-recovered@shop/Deployment/slow-w2").await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_killed_still_takes_one_node_at_a_time() {
    for changes in 1.. {
        let trial = plan(&cluster(&[("slow-w1", "3s")], &[]).replace("8m", "90s")).await;
        let most = trial.follow(|world| WORKERS.into_iter().filter(|node| is_cordoned(world, node)).count());
        if !trial.is_killed_after(3 * changes).await {
            return;
        }
        assert_eq!(trial.resume().await, Outcome::Done, "after {changes}");
        assert_eq!(lock(&most).iter().max(), Some(&1), "after {changes}");
    }
}
