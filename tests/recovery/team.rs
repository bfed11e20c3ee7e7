//! A second administrator, with another state directory, sees a run, and finishes or closes it.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::cli::access::cluster_name::real_cluster;
use crate::simulator::drill::id;
use crate::support::{Kup, tool};

/// Cordons the workers, and waits for the file `go` in between.
const PLAYBOOK: &str = r#"playbook "Cordon"
stage work {
  each node in workers batch=1 {
    cordon
    wait until "touch waiting; test -e go" on=local every=1s { timeout 8s }
    run command "echo ${node} >> changed" on=local { undo { run command "true" on=local } }
    uncordon
  }
}
"#;

const DESK: &str = "--state-dir desk";

async fn cluster() -> Kup {
    real_cluster().await.0.with("app.kup", PLAYBOOK)
}

fn signal(child: &Child, name: &str) {
    assert!(tool::kill().args([name, &child.id().to_string()]).status().unwrap().success());
}

/// Starts a run, and suspends it in its first wait. Returns its process and its ID.
fn suspended(kup: &Kup) -> (Child, String) {
    let laptop = kup.begin("run app.kup --yes");
    let began = Instant::now();
    while !kup.path("waiting").exists() {
        assert!(began.elapsed() < Duration::from_secs(60), "the run does not start");
        std::thread::sleep(Duration::from_millis(50));
    }
    signal(&laptop, "-STOP");
    std::fs::write(kup.path("go"), "").unwrap();
    (laptop, kup.run("runs --json").json()[0]["run"].as_str().unwrap().to_string())
}

fn copy_to_desk(kup: &Kup) {
    std::fs::create_dir_all(kup.path("desk")).unwrap();
    assert!(
        Command::new("cp")
            .arg("-a")
            .arg(kup.state().join("runs"))
            .arg(kup.path("desk"))
            .status()
            .unwrap()
            .success()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_woken_process_changes_nothing_after_a_takeover() {
    let kup = cluster().await;
    let (laptop, run) = suspended(&kup);
    kup.run(&format!("plan app.kup {DESK}")).says("holds the cluster lock");
    kup.run(&format!("status {DESK}")).exits(0).prints("state: running").prints("cordoned by this run: ");
    kup.run(&format!("abort {run} --why gone --yes {DESK}")).exits(7);

    copy_to_desk(&kup);
    kup.run(&format!("takeover {run} --force asleep --yes {DESK}")).exits(0);
    signal(&laptop, "-CONT");
    kup.ended(laptop).exits(3).says("is outdated: tester@").says(": done");
    assert_eq!(std::fs::read_to_string(kup.path("changed")).unwrap().lines().count(), 2);

    for command in ["resume --yes", "rollback --yes", "takeover --force mine --yes", "abort --why old --yes"]
    {
        kup.run(&format!("{command} {run}")).exits(4).says("is outdated");
    }
    assert_eq!(kup.run("runs --json").json()[0]["state"], "closed");
    assert_eq!(kup.run("status --json").json()[0]["next"], serde_json::json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_suspension_alone_is_no_timeout() {
    let kup = cluster().await;
    let (laptop, _) = suspended(&kup);
    std::thread::sleep(Duration::from_secs(10));
    signal(&laptop, "-CONT");
    kup.ended(laptop).exits(0);
    kup.run("report").prints("while kup was not running");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_colleague_closes_a_run_without_a_copy() {
    let kup = cluster().await;
    let run = id(&kup.run("run app.kup --yes").exits(3));
    let remote = kup.run(&format!("status --json {DESK}")).exits(0).json().remove(0);
    assert_eq!((remote["type"].as_str(), remote["state"].as_str()), (Some("remote_run"), Some("paused")));
    assert!(remote["progress"].as_str().unwrap().starts_with("1 of 6 changes made"), "{remote}");
    kup.run(&format!("takeover {run} --yes {DESK}"))
        .exits(2)
        .says("without a copy of the run, use `kup abort");

    kup.enter(&format!("{} --yes", remote["next"][0].as_str().unwrap().trim_start_matches("kup "))).exits(0);
    kup.run(&format!("status {DESK}")).exits(2);
    kup.run("resume --yes").exits(4).says(": aborted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_colleague_sees_a_run_that_pauses_before_its_first_change() {
    let asks = "playbook \"Ask\"\nstage work { each node in workers batch=1 {\n  approve \"Now?\"\n  cordon\n  uncordon\n} }\n";
    let kup = cluster().await.with("asks.kup", asks).with("go", "");
    let run = id(&kup.run("run asks.kup --yes").exits(3));
    kup.run(&format!("status {DESK}")).exits(0).prints(&run).prints("state: paused");

    // kup learns this cluster's time in whole seconds.
    std::thread::sleep(Duration::from_secs(1));
    kup.run("run app.kup --yes --state-dir other").exits(0);
    kup.run(&format!("status {DESK}")).exits(2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_copy_with_all_changes_continues() {
    let kup = cluster().await;
    let run = id(&kup.run("run app.kup --yes").exits(3));
    copy_to_desk(&kup);
    kup.run("resume --yes").exits(3);
    kup.run(&format!("rollback {run} --yes {DESK}")).exits(4).says("is outdated");

    std::fs::remove_dir_all(kup.path("desk")).unwrap();
    copy_to_desk(&kup);
    kup.run(&format!("rollback {run} --yes {DESK}")).exits(0);
    kup.run("resume --yes").exits(4).says(": rolled back");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_values_file_shares_the_journal_of_a_run_with_a_key() {
    let kup = cluster().await.with("v.toml", "journal = \"kube-system\"");
    kup.run("run app.kup --yes --values v.toml --key one").exits(3);
    kup.run(&format!("status --values v.toml {DESK}")).exits(0).prints("--key one --journal kube-system");

    let kup = kup.with("go", "");
    kup.run(&format!("resume one --yes --values v.toml {DESK}")).exits(0);
    kup.run(&format!("run app.kup --yes --values v.toml --key one {DESK}")).exits(0);
    kup.run("run app.kup --yes --values v.toml").exits(0).says("`journal` applies only with `--key`");
}
