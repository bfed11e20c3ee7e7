//! Findings of checks: the main playbook runs all existing checks, a refusal names each finding, and the user
//! can accept a single finding for one run.

use crate::support::{Kup, Ran};

/// Faults that prevent an upgrade, with the name of their finding.
const FINDINGS: [(&str, &str); 7] = [
    ("F12@cp2", "stray-manifest@cp2"),
    ("F14@w3", "disk-space@w3"),
    ("F33@cp2", "removed-api@"),
    ("F39@w1", "clock@w1"),
    ("F43@w1", "certificate-request@csr-w1"),
    ("F53@w1", "swap@w1"),
    ("F54@cp1", "removed-flag@cp1"),
];

/// Returns the last command that the refusal suggests. It accepts all findings.
fn offered(ran: &Ran) -> Vec<String> {
    let line = ran.stderr.lines().rfind(|line| line.starts_with("to accept ")).expect("a command");
    let command = line.split_once(": kup ").expect("a command").1;
    let (command, why) = command.split_once(" --why ").expect("a reason");
    assert_eq!(why, "\"...\"");
    let words = command.split(' ').map(|word| word.trim_matches('\'').to_string());
    words.chain(["--why".to_string(), "a test".to_string()]).collect()
}

fn again(kup: &Kup, words: &[String]) -> Ran {
    kup.run_args(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn an_upgrade_is_refused_with_a_command_that_accepts_the_findings() {
    let kup = Kup::new();
    for (fault, name) in FINDINGS {
        let line = format!("plan std/kubeadm-minor --sim 3+3@v1.33.4 --set target=v1.34.2 --fault {fault}");
        let refused = kup.run(&line).exits(4).says(name);
        let accepted = again(&kup, &offered(&refused)).exits(0);
        assert!(accepted.stdout.contains("accepted: "), "{fault}: {}", accepted.stdout);
        // Accepting a finding that does not exist does not remove the refusal.
        let other = format!("{line} --fault F26@w2 --accept node-not-ready@w1 --why a");
        kup.run(&other).exits(4).prints("`node-not-ready@w1` is accepted, but no check reports it now");
    }
}

#[test]
fn kup_does_not_propose_to_accept_a_webhook_that_refuses_all_new_pods() {
    let line = "plan std/kubeadm-minor --sim 3+3@v1.33.4 --set target=v1.34.2 --fault F32@w1";
    let refused = Kup::new().run(line).exits(4).says("[webhook@policy-w1.shop.io]");
    assert!(!refused.stderr.contains("to accept"), "{}", refused.stderr);
}

#[test]
fn an_accepted_finding_is_in_the_plan_the_run_the_status_and_the_report() {
    let kup = Kup::new();
    let accept = ["--accept", "disk-space@w2", "--why", "cleaned tonight"];
    let target = ["std/workers-only", "--sim", "shape.toml", "--fault", "F14@w2"];
    let kup = kup.with(
        "shape.toml",
        "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.32.4\"\n",
    );
    let args = |verb: &'static str, more: &[&'static str]| [&[verb][..], &target, more, &accept].concat();
    let plan = kup.run_args(&args("plan", &["--json"])).exits(0).json();
    assert_eq!(plan[0]["accepted"][0]["finding"], "disk-space@w2");
    assert_eq!(plan[0]["accepted"][0]["found"], true);
    let ran = kup.run_args(&args("run", &["--yes"])).exits(0);
    assert!(ran.stdout.contains("warning check machines"), "{}", ran.stdout);
    kup.run("status").exits(0).prints("accepted: disk-space@w2 by ").prints(": cleaned tonight");
    kup.run("report").exits(0).prints("disk-space@w2 by ");
}

#[test]
fn a_resumed_simulation_accepts_the_same_findings() {
    let kup = Kup::new();
    let run = "run std/kubeadm-minor --set target=v1.34.2 --sim 1+3@v1.33.4 --fault F14@w2 --fault F23@w1 --yes \
               --accept disk-space@w2 --why later";
    kup.run(run).exits(3);
    let resumed = kup.run("resume --yes --without w1").exits(0);
    assert!(!resumed.stderr.contains("failed on replay"), "{}", resumed.stderr);
}

/// The add-on contains a budget that can never be met. The check after it must find this budget.
const BEHIND: &str = r#"use std/addon, std/preflight
playbook "A check after a change"
stage add { upgrade addon "./budget.yaml" }
stage look { check disruption budgets }
"#;

const BUDGET: &str = "apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: one, namespace: default }\nspec:\n  replicas: 1\n  \
    selector: { matchLabels: { app: one } }\n  template: { metadata: { labels: { app: one } }, spec: { containers: [ { name: one, image: \
    registry.example/one:1 } ] } }\n---\napiVersion: policy/v1\nkind: PodDisruptionBudget\nmetadata: { name: one, namespace: default }\n\
    spec: { minAvailable: 1, selector: { matchLabels: { app: one } } }\n";

#[test]
fn resume_can_accept_a_finding_of_a_check_in_the_middle_of_a_run() {
    let kup = Kup::new().with("check.kup", BEHIND).with("budget.yaml", BUDGET);
    let paused = kup.run("run check.kup --sim 1+2@v1.33.4 --yes").exits(3);
    assert!(paused.stdout.contains("failed check disruption budgets: PDB default/one"), "{}", paused.stdout);
    kup.run("status").exits(0).prints("--accept disruption-budget@default/one --why");
    let mut words = offered(&paused);
    words.push("--yes".to_string());
    let resumed = again(&kup, &words).exits(0);
    assert!(resumed.stdout.contains("accepted disruption-budget@default/one by "), "{}", resumed.stdout);
    // The first process has changed something.
    assert!(!resumed.stderr.contains("already up to date"), "{}", resumed.stderr);
    kup.run("status").exits(0).prints("accepted: disruption-budget@default/one by ");
}

#[test]
fn an_old_control_plane_can_be_upgraded_or_its_workers_go_back() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n\
                 [[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.34.2\"\n";
    let kup = Kup::new().with("shape.toml", shape);
    let refused = kup.run("run std/kubeadm-minor --set target=v1.34.2 --sim shape.toml --yes").exits(4);
    again(&kup, &offered(&refused)).exits(0);
    let back = "run std/rollback-worker --set to=v1.33.4 --sim shape.toml";
    refused.says("the control plane is older than all workers").says(&format!("`kup {back}`"));
    kup.run(&format!("{back} --yes")).exits(0);
}

#[test]
fn an_aborted_run_does_not_propose_to_accept_its_findings() {
    let kup = Kup::new().with("check.kup", BEHIND).with("budget.yaml", BUDGET);
    kup.run("run check.kup --sim 1+2@v1.33.4 --yes").exits(3);
    kup.run("abort --yes --why enough").exits(0);
    let status = kup.run("status").exits(0).prints("state: failed");
    // `kup resume` refuses this run, with and without `--accept`.
    assert!(!status.stdout.contains("\nto accept "), "{}", status.stdout);
}

#[test]
fn an_unknown_finding_cannot_be_accepted() {
    let kup = Kup::new();
    let plan = "plan std/kubeadm-minor --sim 1+2@v1.33.4 --set target=v1.34.2";
    let accept = |finding: &str| kup.run(&format!("{plan} --accept {finding} --why a"));
    accept("disk-spce@w1").exits(2).says("did you mean `disk-space`?");
    accept("disk-space@w7").exits(2).says("the cluster has no node `w7`").says("`disk-space@w");
    // Many clusters can share a command, and not all of them have the node.
    accept("disk-space@w7?").exits(0);
    accept("version-skew").exits(2).says("`version-skew` cannot be accepted: ");
    kup.run(&format!("{plan} --accept disk-space@w1")).exits(2).says("--why");
    kup.run("plan std/kubeadm-minor --sim 1+2@v1.32.4 --set target=v1.34.2")
        .exits(4)
        .says("[version-skew, which cannot be accepted: ");
}

#[test]
fn doc_explains_a_name_that_is_both_a_playbook_and_a_module() {
    let kup = Kup::new();
    kup.run("doc std/preflight")
        .exits(0)
        .prints("`std/preflight` is both a playbook and a module")
        .prints("kup run std/preflight")
        .prints("check disruption budgets");
    kup.run("doc std/preflight.kup")
        .exits(0)
        .prints("playbook \"Check whether the cluster can be upgraded\"");
}
