//! After the canary, the next node begins while the pods of the previous one only need time.

use super::*;

const WORKERS: [&str; 5] = ["w1", "w2", "w3", "w4", "w5"];

/// The first pod of such a workload is Ready, and no later one will be.
const NEVER: &str = "720h";

/// Returns a cluster in which each worker has a quick and a slow pod on local volumes. `changed` has other times for some of them.
fn cluster(changed: &[(&str, &str)], more: &[&str]) -> String {
    let mut workloads: Vec<String> = more.iter().map(|keys| keys.to_string()).collect();
    for node in WORKERS {
        for (kind, usual) in [("quick", "3s"), ("slow", "8m")] {
            let name = format!("{kind}-{node}");
            let startup = changed.iter().find(|(other, _)| *other == name).map_or(usual, |(_, time)| time);
            workloads.push(format!(
                r#"name = "{name}", kind = "StatefulSet", replicas = 1, local_volumes = ["{node}"], startup = "{startup}""#
            ));
        }
    }
    shape(WORKERS.len(), &workloads.iter().map(String::as_str).collect::<Vec<_>>())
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
async fn after_the_canary_one_node_begins_while_the_previous_one_recovers() {
    let trial = Trial::new(&cluster(&[], &[])).await;
    assert_eq!(overlaps(&trial).await, [("w3", "w2"), ("w4", "w3"), ("w5", "w4")]);
    assert_eq!(trial.world(|world| ready(world, "slow-w5")), 1, "the run waits for the last pod");
}

#[tokio::test(start_paused = true)]
async fn a_step_after_the_wait_keeps_the_next_node_waiting() {
    let playbook =
        REBOOT.replace("    uncordon\n", "    uncordon\n    wait applications\n    wait healthy\n");
    let trial = Trial::of(&playbook, &cluster(&[], &[]), &[], |_| ()).await;
    assert_eq!(overlaps(&trial).await, []);
}

#[tokio::test(start_paused = true)]
async fn a_node_waits_for_the_applications_that_it_holds() {
    // Its budget would let two pods be missing.
    let database = r#"name = "db", kind = "StatefulSet", replicas = 3, local_volumes = ["w2", "w3", "w5"], startup = "8m""#;
    let budget = r#"budget = [{ namespace = "shop", name = "db", min_available = 1 }]"#;
    let trial = Trial::new(&format!("{}{budget}\n", cluster(&[], &[database]))).await;
    let lowest = trial.lowest("db");
    assert_eq!(overlaps(&trial).await, [("w4", "w3"), ("w5", "w4")]);
    assert_eq!(lowest(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_on_which_no_pod_starts_is_the_last_one_that_changes() {
    let trial = Trial::new(&cluster(&[("quick-w2", NEVER), ("slow-w2", NEVER)], &[])).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.drained(), ["w1", "w2"]);
}

#[tokio::test(start_paused = true)]
async fn one_pod_that_never_starts_stops_the_run_before_a_second_batch() {
    // w3 is finished long before kup gives up on w2.
    let trial = Trial::new(&cluster(&[("slow-w2", NEVER), ("slow-w3", "3s")], &[])).await;
    for outcome in [trial.begin().await, trial.resume().await] {
        assert_eq!(
            (outcome, trial.drained()),
            (Outcome::Paused, ["w1", "w2", "w3"].map(String::from).to_vec())
        );
    }
    trial.status_has(&["--accept not-recovered@shop/StatefulSet/slow-w2"]);
    assert_eq!(trial.accept("not-recovered@shop/StatefulSet/slow-w2").await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_killed_while_two_nodes_are_open_continues() {
    for changes in 1.. {
        let trial = Trial::new(&cluster(&[("slow-w1", "3s")], &[])).await;
        let most = trial.follow(|world| WORKERS.into_iter().filter(|node| is_cordoned(world, node)).count());
        if !trial.is_killed_after(3 * changes).await {
            return;
        }
        assert_eq!(trial.resume().await, Outcome::Done, "after {changes}");
        assert_eq!(lock(&most).iter().max(), Some(&1), "after {changes}");
    }
}
