//! Which blocked drains are certain.

use super::*;

/// Returns whether the blocked drain of `w1` is certain, one hour after the Unix epoch.
#[track_caller]
fn is_certain(table: &Table) -> bool {
    let (nodes, budgets) = (read(&table.nodes), read(&table.budgets));
    let read_at = Duration::from_secs(3600);
    let cluster = table.with_pods(Objects { nodes, budgets, read_at, ..Objects::default() });

    let seen = cluster.play(&turns_of(&[&["w1"]], &DrainStep { timeout: u64::MAX, ..DrainStep::default() }));
    assert!(!seen.blocked.is_empty());
    !changes::blocking_budgets(&cluster, &[&seen]).is_empty()
}

#[test]
fn a_crashing_pod_counts_only_if_it_is_never_ready() {
    for (since, expected) in [("1970-01-01T00:10:00Z", true), ("1970-01-01T00:57:00Z", false)] {
        let mut table = Table::new();
        table.pods[2]["status"] = json!({
            "phase": "Running",
            "conditions": [{ "type": "Ready", "status": "False", "lastTransitionTime": since }],
            "containerStatuses": [{ "name": "main", "image": "web", "imageID": "", "ready": false, "restartCount": 9 }],
        });
        assert_eq!(is_certain(&table), expected, "{since}");
    }
}

#[test]
fn a_cordon_counts_but_a_lack_of_capacity_does_not() {
    let mut cordoned = Table::new();
    cordoned.nodes[1]["spec"]["unschedulable"] = json!(true);
    assert!(is_certain(&cordoned));

    let mut full = Table::new();
    full.nodes[1]["status"]["allocatable"]["pods"] = json!("1");
    assert!(!is_certain(&full));
}
