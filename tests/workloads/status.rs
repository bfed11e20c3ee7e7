//! `kup status` says how old its data about workloads is.

use super::*;
use crate::support::terminal::Terminal;

#[test]
fn the_status_of_a_paused_run_dates_its_outage() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+1@v1.36.8 --fault F23@w1 --yes").exits(3).says("still down: ");
    kup.run("status").prints("last measured when the run stopped");

    let until =
        || serde_json::from_str::<Value>(&kup.run("status --json").stdout).unwrap()["harm"]["until"].clone();
    let pause = until();
    assert!(pause.is_string());
    kup.run("abort --why later --yes").exits(0);
    assert_eq!(until(), pause);

    let Some(terminal) = Terminal::open(&kup, (120, 40), "kup status") else { return };
    let screen = terminal.shows("exit 0");
    assert!(screen.contains("down when the run stopped: "), "{screen}");
}

#[tokio::test(start_paused = true)]
async fn the_status_says_that_it_could_not_ask_the_cluster() {
    // The command takes this run for a real one, and has no kubeconfig for its cluster.
    let trial = Trial::new(&shape(1, &[])).await;
    assert_eq!(trial.begin().await, Outcome::Done);
    trial.status_has(&["could not query the cluster"]);
}
