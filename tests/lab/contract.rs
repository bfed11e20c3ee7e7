//! Runs the contract on a real cluster with one control plane and one worker.

use crate::questions;
use crate::questions::hop::{FULL, Hop, NEWEST, REPLACEMENTS};
use crate::support::Lab;

#[test]
fn the_simulator_answers_like_the_real_cluster() {
    ask(&FULL);
}

#[test]
fn the_simulator_answers_like_the_newest_real_cluster() {
    ask(&NEWEST);
}

#[test]
fn the_simulator_answers_dry_runs_like_the_real_cluster() {
    ask(&REPLACEMENTS);
}

fn ask(hop: &Hop) {
    let lab = Lab::with_versions("cp1", "w1", &[("FROM", hop.from), ("TO", hop.to)]);
    lab.kubectl(&["delete", "deployment", "web"]);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime");
    let real = runtime.block_on(async { questions::answers(&lab.ports().await, hop).await });
    if std::env::var_os("KUP_RECORD").is_some() {
        std::fs::write(hop.file, serde_json::to_string_pretty(&real).expect("JSON") + "\n")
            .expect("the answers are written");
    }
    questions::compare(hop, &real);
}
