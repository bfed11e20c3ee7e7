//! A rollback goes through each node as its run did: with the drain, the restarts and the health waits.

use crate::support::Kup;

pub(super) const FILE: &str = r#"write file "/etc/a" text="new""#;
const MANIFEST: &str = r#"run command "sed -i '/^    - kube-apiserver$/a\\    - --audit-log-path=-' /etc/kubernetes/manifests/kube-apiserver.yaml" keeps="/etc/kubernetes/manifests/kube-apiserver.yaml""#;

pub(super) fn each(set: &str, steps: &[&str]) -> String {
    format!("each node in {set} {{\n{}\n}}", steps.join("\n"))
}

/// Runs a playbook with these stages.
pub(super) fn run(sim: &str, stages: &[&str], exit: i32) -> Kup {
    let mut text = "playbook \"P\"\n".to_string();
    for (index, stage) in stages.iter().enumerate() {
        text.push_str(&format!("stage s{index} {{\n{stage}\n}}\n"));
    }
    let kup = Kup::new().with("p.kup", text);
    kup.run(&format!("run p.kup --sim {sim} --yes")).exits(exit);
    kup
}

/// Rolls back, and returns the keys of the undone steps.
pub(super) fn roll_back(kup: &Kup, exit: i32) -> String {
    let events = kup.run("rollback --yes --json").exits(exit).json();
    let undone = events.iter().filter(|event| event["type"] == "undo_done");
    undone.map(|event| event["step"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_api_server_is_healthy_before_the_next_one_restarts() {
    let kup = run("3+1@v1.36.8", &[&each("control_plane", &[MANIFEST, "wait healthy"])], 0);
    let lanes = ["cp3", "cp2", "cp1"].map(|node| format!("s0/{node}/run-command s0/{node}/wait-healthy"));
    assert_eq!(roll_back(&kup, 0), lanes.join(" "));

    let without_wait = run("3+1@v1.36.8", &[&each("control_plane", &[MANIFEST, "soak 3m"])], 0);
    roll_back(&without_wait, 0);
}

#[test]
fn a_local_command_is_undone_on_a_drained_node() {
    let local = r#"run command "echo new" on=local { undo { run command "echo old" on=local } }"#;
    let kup = run("1+2@v1.36.8", &[&each("workers", &["drain", local, "uncordon"])], 0);
    assert!(roll_back(&kup, 0).ends_with("s0/w1/uncordon s0/w1/run-command s0/w1/drain"));
}

#[test]
fn a_restart_without_an_undo_follows_the_files_and_objects_of_earlier_stages() {
    let label = r#"ensure label "a" "b" of="Namespace/default""#;
    let restart = r#"run command "systemctl restart app" { allow no-undo "it only restarts" }"#;
    let other = r#"run command "touch /etc/once" { allow no-undo "it does no harm" }"#;
    let kup = run("1+1@v1.36.8", &[label, &each("workers", &[FILE]), &each("workers", &[restart, other])], 0);
    assert_eq!(roll_back(&kup, 0), "s1/w1/write-file s0/ensure-label s2/w1/run-command");
}

#[test]
fn a_stopped_service_starts_with_its_restored_file() {
    let steps = [r#"ensure packages "agent""#, FILE, r#"ensure service "agent" running=false"#];
    let kup = run("1+1@v1.36.8", &[&each("workers", &steps)], 0);
    assert_eq!(roll_back(&kup, 0), "s0/w1/write-file s0/w1/ensure-service s0/w1/ensure-packages");
}

#[test]
fn the_node_test_of_a_rollback_has_the_baseline_of_the_run() {
    let kup = run("1+2@v1.36.8", &[&each("workers", &["drain", FILE, "uncordon"])], 0);
    let events = kup.run("rollback --yes --json").exits(0).json();
    let tests: Vec<_> = events.iter().filter(|event| event["type"] == "node_tested").collect();
    assert_eq!(tests.len(), 2);
    assert!(tests.iter().all(|test| !test.to_string().contains("no baseline")), "{tests:?}");
}

#[test]
fn a_failed_wait_protects_the_next_node_until_a_user_skips_it() {
    let kup =
        run("1+2@v1.36.8", &[&each("workers", &[FILE, r#"wait until "cat /etc/a" { timeout 1m }"#])], 0);
    assert_eq!(roll_back(&kup, 6), "s0/w2/write-file");

    kup.run("status").prints("kup skip s0/w2/wait-until");
    kup.run("skip s0/w2/wait-until --why checked").exits(0);
    assert_eq!(roll_back(&kup, 0), "s0/w1/write-file");
}

#[test]
fn a_wait_for_a_new_value_or_service_is_not_repeated() {
    let sim = "1+1@v1.36.8 --answer ask...=ok";
    let kup = run(sim, &[&each("workers", &[FILE, r#"wait until "ask | grep -q new""#])], 0);
    assert_eq!(roll_back(&kup, 0), "s0/w1/write-file");

    let kup = run(sim, &[&each("workers", &[r#"ensure packages "agent""#, r#"wait until "ask agent""#])], 0);
    assert_eq!(roll_back(&kup, 0), "s0/w1/ensure-packages");
}

#[test]
fn a_run_pauses_before_the_undo_of_a_refused_local_command() {
    let refused = r#"run command "false" on=local { undo { run command "echo revert" on=local } }"#;
    let kup = run("1+1@v1.36.8", &[&each("workers", &[refused])], 3);
    assert_eq!(roll_back(&kup, 0), "s0/w1/run-command");
}

#[test]
fn a_restart_stays_between_the_commands_that_surrounded_it() {
    let mute = r#"run command "echo mute" { undo { run command "echo unmute" } }"#;
    let unmute = r#"run command "echo unmute" { undo { run command "echo mute" } }"#;
    let restart = r#"run command "systemctl restart app" { allow no-undo "it only restarts" }"#;
    let kup = run("1+1@v1.36.8", &[&each("workers", &[mute, FILE, restart, unmute])], 0);
    assert_eq!(
        roll_back(&kup, 0),
        "s0/w1/run-command#3 s0/w1/write-file s0/w1/run-command#2 s0/w1/run-command"
    );
}

#[test]
fn a_failed_wait_is_postponed_until_its_cause_in_an_earlier_stage_is_undone() {
    let cause = each("workers", &[r#"ensure service "kubelet" running=false"#, "soak 2m"]);
    let sim = "1+1@v1.36.8 --accept rehearsal-failure@wait-healthy --why test";
    let kup = run(sim, &[&cause, &each("workers", &[FILE, "wait healthy { timeout 1m }"])], 3);
    assert_eq!(roll_back(&kup, 0), "s1/w1/write-file s0/w1/ensure-service s1/w1/wait-healthy");
}

#[test]
fn health_waits_are_postponed_until_both_broken_etcd_members_are_restored() {
    let keep = r#"run command "touch /etc/a" keeps="/etc/kubernetes/manifests/etcd.yaml""#;
    let remove = r#"run command "rm /etc/kubernetes/manifests/etcd.yaml" {
        allow no-undo "the first stage keeps it"
        allow one-control-plane-at-a-time "a test"
    }"#;
    let two = "rest(control_plane)";
    let kup = run("3+1@v1.36.8", &[&each(two, &[keep, "wait healthy"]), &each(two, &[remove]), "soak 3m"], 3);
    assert_eq!(
        roll_back(&kup, 0),
        "s0/cp3/run-command s0/cp2/run-command s0/cp2/wait-healthy s0/cp3/wait-healthy"
    );
}

#[test]
fn a_broken_api_server_is_rolled_back_first() {
    let manifest = "/etc/kubernetes/manifests/kube-apiserver.yaml";
    let later = r#"run command "touch /etc/a" keeps="/etc/a" on=first(rest(control_plane))"#;
    for (command, order) in [("rm", "s0/run-command s1/run-command"), ("ls", "s1/run-command s0/run-command")]
    {
        let first =
            format!(r#"run command "{command} {manifest}" keeps="{manifest}" on=first(control_plane)"#);
        let kup = run("3+1@v1.36.8", &[&first, later, "soak 3m"], 0);
        assert_eq!(roll_back(&kup, 0), order);
    }
}

#[test]
fn after_a_batch_a_bad_undo_reaches_only_one_node() {
    let workers = each("workers batch=3", &[FILE, r#"wait until "cat /etc/a" { timeout 1m }"#]);
    let kup = run("1+3@v1.36.8", &[&workers], 0);
    assert_eq!(roll_back(&kup, 6).matches("write-file").count(), 1);
}

#[test]
fn a_rollback_waits_for_the_kubelet_after_it_restores_a_directory_with_manifests() {
    for (kept, waits) in [("manifests", true), ("*/*.yaml", true), ("audit.yaml", false)] {
        let change = format!(r#"run command "true" keeps="/etc/kubernetes/{kept}""#);
        let kup = run("3+1@v1.36.8", &[&each("control_plane", &[&change])], 0);
        let ran = kup.run("rollback --yes").exits(0);
        assert_eq!(ran.stdout.contains("a possible static pod restart"), waits, "{kept}");
    }
}
