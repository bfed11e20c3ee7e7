//! `kup resume --set`: a paused run takes new values of its settings, unless they need another plan.

use std::fs;

use crate::cli::{changes, nodes_of, run_dir, run_id};
use crate::support::Kup;

/// Drains the workers. The command could remove a pod, so the plan does not refuse a later drain. w3 keeps its emptyDirs in any case.
pub(crate) const DRAINS: &str = r#"playbook "Drains"
param word: string = "hello"
stage workers {
  each node in workers batch=1 {
    if node.name == "w3" { drain emptydir=refuse } else { drain }
    run command "greet ${word}" { allow undo-or-say-so "it changes nothing" }
    uncordon
  }
}
"#;

const SLOW_DATABASE: &str = r#"version = "v1.36.8"
control_plane = 1
pool = [{ name = "w", count = 3 }]
workload = [{ name = "db", namespace = "shop", kind = "StatefulSet", replicas = 2, one_per_node = true, startup = "3h" }]
"#;

const UPGRADE: &str = "upgrade v1.37.3 --yes";

/// Returns a run whose drain of w2 has found a pod without a controller, and with an emptyDir.
fn paused_at_a_pod() -> Kup {
    let kup = Kup::new().with("drains.kup", DRAINS);
    kup.run("run drains.kup --sim 1+3@v1.36.8 --fault F28@w2 --yes").exits(3);
    kup
}

/// Returns the proposed command with `--set`, without `kup`.
fn proposed(kup: &Kup) -> String {
    let status = kup.run("status").exits(0).stdout;
    let mut commands = status.lines().filter_map(|line| line.strip_prefix("next: kup "));
    commands.find(|command| command.contains("--set")).expect(&status).to_string()
}

#[test]
fn the_proposed_setting_continues_the_same_run_and_the_journal_says_who_changed_it() {
    let kup = paused_at_a_pod();
    let command = proposed(&kup);
    assert!(command.starts_with(&format!("resume {} --set ", run_id(&kup))), "{command}");

    let resumed = kup.enter(&format!("{command} --why 'only a cache' --yes --json")).exits(0);
    assert_eq!(nodes_of(&changes(&resumed), "drain"), ["w2", "w3"], "w1 is not drained again");

    let events = kup.run("show --json").json();
    let event = events.iter().find(|event| event["type"] == "settings_changed").unwrap();
    assert_eq!(event["settings"]["unmanaged"], "delete");
    assert_eq!(event["was"]["unmanaged"], "refuse");
    assert_eq!(event["why"], "only a cache");
    assert!(event["by"].as_str().unwrap().starts_with("tester@"));
    kup.run("status").prints("unmanaged=delete (was refuse) by tester@");
}

#[test]
fn an_argument_in_the_playbook_stays_stronger_than_the_setting() {
    let kup = Kup::new().with("drains.kup", DRAINS);
    kup.run("run drains.kup --sim 1+3@v1.36.8 --fault F28@w3 --set unmanaged=delete --yes").exits(3);
    kup.run("resume --set emptydir=delete --yes").exits(4).says("no remaining step uses it");
}

#[test]
fn a_longer_limit_ends_the_pause_for_a_slow_workload() {
    let kup = Kup::new().with("shape.toml", SLOW_DATABASE);
    kup.run(&format!("{UPGRADE} --sim shape.toml")).exits(3);
    kup.run("resume --set recovery_timeout=4h --yes").exits(0);

    // A later run finds the cluster that these settings have made.
    let later = kup.run(&format!("run std/validate --sim run:{} --yes", run_id(&kup))).exits(0);
    assert!(!later.stderr.contains("failed on replay"), "{}", later.stderr);
}

#[test]
fn a_new_timeout_holds_for_each_later_process() {
    let kup = Kup::new().with("drains.kup", DRAINS);
    kup.run("run drains.kup --sim 1+3@v1.36.8 --fault F26@w2 --accept disruption-budget@default/stubborn-w2 --why test --yes").exits(3).says("timed out after 15m");
    kup.run("resume --set drain_timeout=2m --yes").exits(3).says("timed out after 2m");
    kup.run("resume --yes").exits(3).says("timed out after 2m");
    // The same command works twice, and the second one records nothing.
    kup.run("resume --set drain_timeout=2m --yes").exits(3);
    assert_eq!(kup.run("show --json").stdout.matches("settings_changed").count(), 1);

    kup.run("abort --why enough --yes").says("run drains.kup --set drain_timeout=2m");
}

#[test]
fn a_run_takes_settings_on_a_machine_without_its_playbook() {
    let kup = paused_at_a_pod();
    kup.run(&format!("runs pack {} run.kuprun", run_id(&kup))).exits(0);
    let other = Kup::new().with("run.kuprun", fs::read(kup.path("run.kuprun")).unwrap());
    other.run("runs unpack run.kuprun").exits(0);
    other.run("resume --set emptydir=delete --set unmanaged=delete --yes").exits(0);
}

#[test]
fn values_that_need_another_plan_are_refused_with_the_reason() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --sim 1+3@v1.36.8 --set canary_question=Well?")).exits(3);
    let journal = || fs::read(run_dir(&kup).join("journal.jsonl")).unwrap();
    let before = journal();

    for (pair, reason) in [
        ("target=v1.37.2", "it changes the version of `"),
        ("batch=2", "it changes the batches, the canaries or the soak of `workers/"),
        ("failures=2", "it changes how many nodes may fail"),
        ("window=Sat 02:00-05:00 UTC", "it changes the maintenance window"),
        ("move_once=true", "it adds the step `workers/"),
        ("graceful_shutdown=true", "it changes flags that the first control plane node sets"),
        ("snapshots=./other", "it changes a file of `backup/"),
    ] {
        let refused = kup.run_args(&["resume", "--set", pair, "--yes"]).exits(4).says(reason);
        refused
            .says("`kup abort ")
            .says("start a new run for the remaining work: `kup upgrade v1.37.")
            .says(pair);
    }
    kup.run("resume --set candidates=allow --yes").exits(4).says("no remaining step uses it");
    kup.run("resume --set emtydir=delete --yes").exits(2).says("did you mean `emptydir`?");
    kup.run("resume --set drain_timeout=soon --yes").exits(2).says("`drain_timeout`");
    kup.run("resume --set max_downtime=30s --yes").exits(2).says("`url` is empty");
    kup.run("resume --set mirror=https://ann:secret@mirror.example --yes")
        .exits(4)
        .says("contains credentials");
    assert!(journal() == before, "a refused setting leaves no trace");
}

#[test]
fn a_command_that_the_rehearsal_has_judged_keeps_its_text() {
    let kup = paused_at_a_pod();
    kup.run("resume --set word=other --yes")
        .exits(4)
        .says("it changes the effect of `workers/w1/run-command`");
}

#[test]
fn each_setting_that_a_message_or_a_guide_offers_for_a_pause_is_taken() {
    let kup = Kup::new();
    kup.run(&format!("{UPGRADE} --sim 3+3@v1.36.8 --fault F23@cp2")).exits(3);
    let offered = [
        "max_api_downtime=5m",
        "balancer_wait=1m",
        "drain_timeout=1h",
        "emptydir=delete",
        "grace=10s",
        "health=warn",
        "ignore_preflight_errors=SystemVerification",
        "job_selector=team",
        "job_wait=2h",
        "key=fetch",
        "mirror=https://mirror.example/core:/stable:",
        "patches=/etc/kubernetes/patches",
        "recovery_timeout=30m",
        "skip_phases=addon/kube-proxy",
        "surge=true",
        "unmanaged=delete",
    ];
    let options: String = offered.iter().map(|pair| format!(" --set {pair}")).collect();
    kup.run(&format!("resume{options} --yes")).exits(3);

    let status = kup.run("status").stdout;
    let missing: Vec<&&str> = offered.iter().filter(|pair| !status.contains(**pair)).collect();
    assert!(missing.is_empty(), "{missing:?} in {status}");
}
