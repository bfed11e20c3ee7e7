//! A later check, a backup or another machine does not hide the run that a user means.

use std::net::TcpListener;

use super::cluster_name::real_cluster;
use crate::simulator::drill::id;
use crate::support::Kup;

const TOUCH: &str = r#"playbook "Touch"
param asks: bool = false
stage one { each node in workers batch=1 {
  run command "touch /a" { undo { run command "rm /a" } }
  if asks { read command "test -e /a" { approve "well?" } }
} }
"#;

const FAILING_CHECK: &str =
    "use std/preflight\nplaybook \"Look\"\nstage one { check versions are=v1.99.0 { retry 0 } }\n";

/// Runs a playbook on the cluster of an earlier run, and returns the new ID.
fn after(kup: &Kup, run: &str, playbook: &str, exit: i32) -> String {
    kup.run(&format!("run {playbook} --yes --sim run:{run}")).exits(exit);
    latest(kup)
}

fn latest(kup: &Kup) -> String {
    kup.run("runs --json").json().last().unwrap()["run"].as_str().unwrap().to_string()
}

fn touched(options: &str, exit: i32) -> (Kup, String) {
    let kup = Kup::new().with("touch.kup", TOUCH).with("look.kup", FAILING_CHECK);
    kup.run(&format!("run touch.kup --yes --sim 1+2@v1.33.4 {options}")).exits(exit);
    let run = latest(&kup);
    (kup, run)
}

#[test]
fn a_rollback_after_a_check_or_a_backup_names_the_change() {
    let (kup, change) = touched("", 0);
    let mut last = change.clone();
    for playbook in ["std/validate", "std/etcd-backup"] {
        last = after(&kup, &last, playbook, 0);
        for (options, exit) in [("", 2), (" --node w2", 4), (" --step x", 2)] {
            let ran = kup.run(&format!("rollback --yes{options}")).exits(exit);
            let ran = ran.says(&format!("(Touch), pass its ID: `kup rollback {change}{options}`"));
            assert!(!ran.stderr.contains(&format!("kup rollback {last}")), "{}", ran.stderr);
        }
        kup.run("rollback w2").exits(2).says(&format!("`kup rollback {change} --node w2`"));
    }

    // A script that runs a check still gets the result of that check.
    for command in ["status --json", "report", "why --json"] {
        kup.run(command).exits(0).prints(&last).says(&format!("changes the cluster is {change} (Touch)"));
    }
    assert_eq!(kup.run(&format!("status {last}")).exits(0).stderr, "");
    let refused = kup.run(&format!("rollback {last} --node w2 --yes")).exits(4);
    assert!(!refused.stderr.contains("kup rollback"), "{}", refused.stderr);
    kup.run(&format!("rollback {change} --node w2 --yes")).exits(0);
}

#[test]
fn a_node_leads_to_the_run_that_has_steps_on_it() {
    let (kup, paused) = touched("--set asks=true", 3);
    let backup = after(&kup, &paused, "std/etcd-backup", 0);

    // The paused run has not reached w2 yet.
    for command in ["why w1", "why w2", "logs w1"] {
        kup.run(command).exits(0).says(&format!("is {paused} (Touch"));
    }
    kup.run("logs w1").prints("touch /a");
    kup.run("logs cp1").exits(0).says(&format!("run {backup},"));
    kup.run(&format!("why {backup} w1")).exits(2).says("has no steps on node `w1`");
}

#[test]
fn a_failed_check_does_not_hide_a_paused_run() {
    let (kup, paused) = touched("--set asks=true", 3);
    let check = after(&kup, &paused, "look.kup", 3);
    kup.run("approve").exits(2).says(&paused);
    kup.run("rollback --yes").exits(2).says(&format!("`kup rollback {paused}`"));

    after(&kup, &check, "std/etcd-backup", 0);
    kup.run("resume --yes").exits(2).says(&format!("`kup resume {paused}`"));
    kup.run(&format!("rollback {check} --yes")).exits(0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_machine_without_runs_names_the_open_run_of_the_cluster() {
    let playbook = "playbook \"Cordon\"\nstage s { each node in workers batch=1 { cordon\n uncordon { approve \"well?\" } } }\n";
    let kup = real_cluster().await.0.with("app.kup", playbook);
    let run = id(&kup.run("run app.kup --yes").exits(3));
    kup.run("status --state-dir elsewhere").exits(0).prints(&format!("run {run} by tester"));
    for (command, exit) in [("why", 2), ("runs", 0), ("runs --json", 0)] {
        let ran = kup.run(&format!("{command} --state-dir elsewhere")).exits(exit);
        let ran = ran.says(&format!("run {run} (Cordon) by tester"));
        assert!(ran.stdout.is_empty() && !ran.stderr.contains("kup upgrade"), "{}", ran.stderr);
    }

    kup.run("run app.kup --yes --state-dir demo --sim 1+1@v1.33.4").exits(3);
    kup.run("status --state-dir demo --context blue").exits(0).prints(&run);
    kup.run("runs --state-dir demo --context blue").exits(0).says(&run);
    for (command, exit) in [("status", 0), ("runs", 0), ("rollback", 2)] {
        let plain = kup.run(&format!("{command} --state-dir demo"));
        let named = kup.run(&format!("{command} --state-dir demo --kubeconfig kc")).exits(exit).says(&run);
        assert!(!plain.stderr.contains(&run) && plain.code == named.code, "{}", plain.stderr);
    }

    kup.run("abort --why enough --yes").exits(0);
    kup.run("status --state-dir elsewhere").exits(2).says("no runs yet");
}

#[test]
fn a_silent_cluster_does_not_count_as_one_without_open_runs() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!(
        "current-context: a\nclusters: [{{name: a, cluster: {{server: 'http://{}'}}}}]\n\
         contexts: [{{name: a, context: {{cluster: a}}}}]\n",
        silent.local_addr().unwrap()
    );
    let kup = Kup::new().with("kc", config).env("KUBECONFIG", "kc");
    let ran = kup.run("status").exits(2).says("cannot check the cluster for open runs");
    assert!(!ran.stderr.contains("kup upgrade"), "{}", ran.stderr);

    let kup = kup.with("touch.kup", TOUCH);
    kup.run("run touch.kup --yes --sim 1+1@v1.33.4").exits(0);
    assert_eq!(kup.run("runs").exits(0).stderr, "");
}
