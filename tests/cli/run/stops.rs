//! The next process of a run honours a pause, a rollback and an abort.

use std::fs;
use std::process::Child;

use runtime::journal::RunSecrets;

use super::run_key::{management_cluster, terminate, wait_for};
use crate::cli::access::kubeconfig::{NOWHERE, api};
use crate::cli::{run_dir, run_id, with_playbook};
use crate::simulator::simulation::journal;
use crate::support::Kup;
use crate::support::web::Web;

/// The second step runs until the file `go` exists.
const BUSY: &str = r#"playbook "Three changes"
stage all {
  run command "touch HERE/first" on=local { undo { run command "rm HERE/first" on=local } }
  run command "touch HERE/busy; until test -f HERE/go || ! test -d HERE/; do sleep 0.1; done" on=local unless="test -f HERE/go" {
    undo { run command "true" on=local }
  }
  run command "touch HERE/last" on=local { undo { run command "true" on=local } }
}
"#;

const WAITS: &str = r#"playbook "Wait, then change"
stage watch { wait until "touch HERE/busy; test -f HERE/go" on=local every=1s }
stage change { run command "touch HERE/last" on=local }
"#;

const FLEET: &str = "playbook = \"app.kup\"\n[[wave]]\nname = \"all\"\nclusters = [\"lab\"]\n";

const RUN: &str = "run app.kup --yes --key dev-1";
const WITHOUT_KEY: &str = "run app.kup --yes";

fn cluster(playbook: &str) -> (Kup, Web) {
    let api = api("one");
    let kup = with_playbook(Kup::new(), "app.kup", playbook);
    let kup = kup.with("config", NOWHERE.replace("127.0.0.1:1", &api.host()));
    (kup.env("KUBECONFIG", "config"), api)
}

fn begin(kup: &Kup, line: &str) -> Child {
    let child = kup.begin(line);
    wait_for(|| kup.path("busy").exists());
    child
}

fn wait_for_event(kup: &Kup, text: &str) {
    wait_for(|| journal(&run_dir(kup)).contains(text));
}

fn go(kup: &Kup) {
    fs::write(kup.path("go"), "").unwrap();
}

fn kill(kup: &Kup, mut child: Child) {
    child.kill().unwrap();
    child.wait().unwrap();
    go(kup);
}

#[test]
fn a_rollback_survives_a_kill() {
    for (next, code) in [(RUN, 5), ("resume --yes", 0)] {
        let (kup, _api) = cluster(BUSY);
        let child = begin(&kup, RUN);
        kup.run("rollback --yes --why errors").exits(0);
        kill(&kup, child);
        let status =
            kup.run("status").exits(0).prints("the run has a pending rollback, requested by tester@");
        assert!(!status.prints("next: kup rollback ").stdout.contains("next: kup resume"));
        kup.run("retry run-command#2").exits(2).says(" has a pending rollback, requested by tester@");
        kup.run(next).exits(code).says(" rolled back in ");
        assert!(!kup.path("first").exists() && !kup.path("last").exists());
    }
}

#[test]
fn a_rollback_survives_the_eviction_of_its_pod() {
    let (kup, _api) = cluster(BUSY);
    let job = format!("{RUN} --stay");
    let child = begin(&kup, &job);
    kup.run("rollback --yes").exits(0);
    terminate(&child);
    wait_for_event(&kup, r#""by":"SIGTERM","then":"pause","cause":"signal""#);
    go(&kup);
    kup.ended(child).exits(3);
    kup.run(&job).exits(5);
    assert!(!kup.path("first").exists() && !kup.path("last").exists());
}

#[test]
fn a_pause_survives_a_kill() {
    let (kup, _api) = cluster(BUSY);
    let child = begin(&kup, RUN);
    kup.run("pause --why errors").exits(0);
    kill(&kup, child);
    kup.run(RUN).exits(3).prints(": errors");
    kup.run(RUN).exits(3).says(" is paused: interrupted by tester@").says("next: kup resume ");
    assert!(!kup.path("last").exists());
    kup.run("resume --yes").exits(0);
    assert!(kup.path("last").exists());
}

#[test]
fn a_repeated_command_without_a_key_does_not_end_the_pause_of_a_person() {
    let (kup, _api) = cluster(BUSY);
    let child = begin(&kup, WITHOUT_KEY);
    kup.run("pause --why incident").exits(0);
    go(&kup);
    kup.ended(child).exits(3);

    kup.run(WITHOUT_KEY).exits(3).says(" is paused: ").says("incident").says("next: kup resume ");
    let kup = with_playbook(kup, "app.kup", &format!("# Reviewed.\n{BUSY}"));
    kup.run(WITHOUT_KEY).exits(4).says("its pause");
    assert!(!kup.path("last").exists());

    kup.run("resume --yes").exits(0);
    assert!(kup.path("last").exists());
}

#[test]
fn a_repeated_command_without_a_key_starts_over_after_a_signal() {
    let (kup, _api) = cluster(WAITS);
    let child = begin(&kup, WITHOUT_KEY);
    wait_for_event(&kup, "work_began");
    terminate(&child);
    kup.ended(child).exits(3);
    go(&kup);

    kup.run(WITHOUT_KEY).exits(0).says("this command does not continue it");
}

#[test]
fn a_process_that_stays_ends_after_a_signal_although_a_person_has_paused_its_run() {
    let (kup, _api) = cluster(BUSY);
    let child = begin(&kup, &format!("{RUN} --stay"));
    terminate(&child);
    wait_for_event(&kup, r#""cause":"signal""#);
    kup.run("pause").exits(0);
    go(&kup);
    kup.ended(child).exits(3);
    kup.run(RUN).exits(3);
    assert!(!kup.path("last").exists());
}

#[test]
fn a_person_can_pause_a_run_with_a_key_between_two_processes() {
    let (kup, _api) = cluster(WAITS);
    let child = begin(&kup, RUN);
    wait_for_event(&kup, "work_began");
    terminate(&child);
    kup.ended(child).exits(3);
    go(&kup);
    kup.run("pause --why errors").exits(0).says("until you resume it");
    kup.run("pause").exits(2).says("there is nothing to pause");
    kup.run(RUN).exits(3).says(": errors");
    assert!(!kup.path("last").exists());
    kup.run("resume --yes").exits(0);
}

#[test]
fn a_fleet_does_not_continue_a_run_that_a_person_has_paused_during_a_wait() {
    let (kup, _api) = cluster(WAITS);
    let kup = kup.with("fleet.toml", FLEET);
    let child = begin(&kup, "fleet apply");
    wait_for_event(&kup, "work_began");
    kup.run("pause --why errors").exits(0);
    kup.ended(child).exits(3);
    go(&kup);
    kup.run("fleet apply").exits(3);
    kup.run("fleet status").prints(&format!("kup resume {}", run_id(&kup)));
    assert!(!kup.path("last").exists());
    kup.run("resume --yes").exits(0);
    assert!(kup.path("last").exists());
}

#[test]
fn a_fleet_records_that_a_closed_window_has_paused_a_run() {
    let day = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(72);
    let window = format!("window \"{} 02:00-05:00 UTC\"", day.strftime("%a"));
    let change = "run command \"touch HERE/last\" on=local";
    let (kup, _api) = cluster(&format!("playbook \"Later\"\nstage change {{\n  {window}\n  {change}\n}}\n"));
    let kup = kup.with("fleet.toml", FLEET);
    kup.run("fleet apply");
    kup.run("status").exits(0).prints("paused: interrupted by the closed window");
    assert!(journal(&run_dir(&kup)).contains(r#""then":"pause","cause":"window""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_decision_that_arrives_between_two_pods_comes_before_their_steps() {
    let pause = r#"[{"do":"pause","by":"ann"}]"#;
    let rollback = r#"[{"do":"rollback","by":"ann","why":""}]"#;
    for (answer, code) in [(pause, 3), (rollback, 5)] {
        let (management, config) = management_cluster().await;
        let (kup, _api) = cluster(BUSY);
        let kup = kup.with("management", config).env("KUP_JOURNAL_KUBECONFIG", "management");
        let job = format!("{RUN} --journal default");
        kill(&kup, begin(&kup, &job));
        RunSecrets::new(management.client(), "default", "dev-1").leave_answer(answer).await.unwrap();
        for _ in 0..2 {
            kup.run(&job).exits(code);
        }
        assert!(!kup.path("last").exists());
    }
}
