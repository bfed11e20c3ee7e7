//! Which blocked drains are certain.

use std::time::Duration;

use super::*;

/// Returns what blocks the drain of `w1` for good, one hour after the Unix epoch.
#[track_caller]
fn obstacle(table: &Table) -> Option<StopObstacle> {
    let (nodes, budgets) = (read(&table.nodes), read(&table.budgets));
    let read_at = Duration::from_secs(3600);
    let cluster = table.with_pods(ForecastObjects { nodes, budgets, read_at, ..ForecastObjects::default() });

    let seen = cluster.play(&turns_of(&[&["w1"]], &DrainStep { timeout: u64::MAX, ..DrainStep::default() }));
    assert!(!seen.blocked.is_empty());
    seen.blocked[0].obstacle
}

#[test]
fn a_crashing_pod_counts_only_if_it_is_never_ready() {
    for (since, expected) in
        [("1970-01-01T00:10:00Z", Some(StopObstacle::Health)), ("1970-01-01T00:57:00Z", None)]
    {
        let mut table = Table::new();
        table.pods[2]["status"] = json!({
            "phase": "Running",
            "conditions": [{ "type": "Ready", "status": "False", "lastTransitionTime": since }],
            "containerStatuses": [{ "name": "main", "image": "web", "imageID": "", "ready": false, "restartCount": 9 }],
        });
        assert_eq!(obstacle(&table), expected, "{since}");
    }
}

#[test]
fn a_cordon_and_full_nodes_are_a_lack_of_room() {
    let mut cordoned = Table::new();
    cordoned.nodes[1]["spec"]["unschedulable"] = json!(true);
    assert_eq!(obstacle(&cordoned), Some(StopObstacle::Room));

    let mut full = Table::new();
    full.nodes[1]["status"]["allocatable"]["pods"] = json!("1");
    assert_eq!(obstacle(&full), Some(StopObstacle::Room));
}
