//! With a batch of one, the next worker gets its new kubeadm while the workloads of the previous one recover.

use serde_json::Value;

use crate::support::Kup;

const UP: &str = "run std/kubeadm-minor --set target=v1.37.3 --set batch=1 --sim c.toml --yes --json";

fn cluster(startup: &str) -> Kup {
    // The pods have local volumes, so no lane lends its place.
    let pods = r#"kind = "StatefulSet", replicas = 4, local_volumes = ["w1", "w2", "w3", "w4"]"#;
    let web = format!("{{ name = \"web\", {pods}, startup = \"{startup}\" }}");
    let shape = format!(
        "version = \"v1.36.8\"\ncontrol_plane = 1\npool = [{{ name = \"w\", count = 4 }}]\nworkload = [{web}]\n"
    );
    Kup::new().with("c.toml", shape)
}

/// Returns the place of the first event of a type for a step of the workers.
#[track_caller]
fn place(events: &[Value], kind: &str, step: &str) -> usize {
    let key = format!("workers/{step}");
    events.iter().position(|event| event["type"] == kind && event["step"] == key).expect(step)
}

fn is_prepared_ahead(events: &[Value], previous: &str, next: &str) -> bool {
    let recovered = place(events, "step_done", &format!("{previous}/wait-applications"));
    assert!(recovered < place(events, "attempt_started", &format!("{next}/kubeadm-upgrade-node")));
    place(events, "step_done", &format!("{next}/install")) < recovered
}

#[test]
fn only_harmless_steps_begin_before_the_workloads_have_recovered() {
    let events = cluster("40s").run(UP).exits(0).json();
    assert!(!is_prepared_ahead(&events, "w1", "w2"), "w1 is the canary");
    assert!(is_prepared_ahead(&events, "w2", "w3"));
    assert!(is_prepared_ahead(&events, "w3", "w4"));
}

#[test]
fn kup_why_names_the_hold_of_a_prepared_node() {
    let kup = cluster("40s");
    kup.run(UP).exits(0);
    let journal = crate::cli::run_dir(&kup).join("journal.jsonl");
    let text = std::fs::read_to_string(&journal).unwrap();
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let is_prepared = |line: &&str| line.contains("\"step_done\"") && line.contains("\"workers/w3/install\"");
    std::fs::write(&journal, lines[..=lines.iter().position(is_prepared).unwrap()].concat()).unwrap();

    // A running kup holds a lock on the journal.
    let file = std::fs::File::open(&journal).unwrap();
    file.lock().unwrap();
    kup.run("why w3").exits(0).prints("its node is prepared, but the previous node has not finished");
}

#[test]
fn no_node_begins_early_in_a_window() {
    let events = cluster("40s").enter(&format!("{UP} --set 'window=Thu 00:00-12:00 UTC'")).exits(0).json();
    assert!(!is_prepared_ahead(&events, "w2", "w3"));
}

#[test]
fn a_prepared_node_is_not_drained_until_the_previous_one_has_recovered() {
    let kup = cluster("3h");
    let touches_w3 = |events: &[Value], action: &str| {
        events.iter().any(|event| {
            event["node"] == "w3" && event["action"] == action && event["type"] == "attempt_started"
        })
    };

    let events = kup.run(&format!("{UP} --set canary=0")).exits(3).json();
    assert!(!touches_w3(&events, "package repository"));
    let started =
        |step: &str| events.iter().any(|event| event["step"] == step && event["type"] == "attempt_started");
    assert!(started("workers/w2/install") && !started("workers/w2/kubeadm-upgrade-node"));

    let events = kup.run("resume --set health=warn --yes --json").exits(0).json();
    assert!(
        place(&events, "step_done", "w1/wait-applications")
            < place(&events, "attempt_started", "w2/kubeadm-upgrade-node")
    );
}
