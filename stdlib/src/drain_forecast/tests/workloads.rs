//! Which pods are one workload, and the waits of a run for them.

use super::*;

#[test]
fn a_cluster_without_pods_has_a_forecast() {
    let table = Table { pods: Vec::new(), ..Table::new() };
    assert_eq!(verdicts(&table.drains(&[&["w1"], &["w2"]])), [(DrainVerdict::Ok, 1); 2]);
}

#[test]
fn a_deployment_in_a_rollout_is_one_workload() {
    let mut table = Table::new();
    table.budgets.clear();
    let new = &mut table.pods[2]["metadata"];
    new["labels"]["pod-template-hash"] = json!("77c9");
    new["ownerReferences"][0]["name"] = json!("web-77c9");
    new["ownerReferences"][0]["uid"] = json!("new");

    assert_eq!(table.cluster().workloads.len(), 1);
    assert!(table.drains(&[&["w1"]])[0].short.is_empty());
}

#[test]
fn a_round_waits_for_min_ready_seconds() {
    let waits = |seconds: u64| {
        let mut table = Table::new();
        table.budgets.clear();
        let mut cluster = table.cluster();
        let controller = Controller::new(&json!({ "spec": { "replicas": 3, "minReadySeconds": seconds } }));
        cluster.expect_waits(true, HashMap::from([("shop/Deployment/web".to_string(), controller)]));

        let drain = DrainStep { has_rounds: true, timeout: u64::MAX, ..DrainStep::default() };
        let forecast = cluster.forecast(&turns_of(&[&["w1"]], &drain)).remove(0);
        (forecast.rounds, forecast.waits_ms)
    };

    assert_eq!(waits(0), (2, 8_000));
    assert_eq!(waits(120), (2, 123_000));
}
