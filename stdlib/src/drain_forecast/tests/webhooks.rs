//! Webhooks that do not answer, so that no new pod can replace an evicted one.

use super::*;

const NO_ANSWER: &str = "webhook policy.shop.io is down, and pods cannot be created without it";

const REPAIR: &str =
    "fix webhook policy.shop.io, or let it fail open during the upgrade (failurePolicy: Ignore)";

/// Forecasts the drain of `w1` with a required webhook, which these pods answer.
fn forecast(table: &Table, servers: &[&str]) -> DrainForecast {
    let webhook = Webhook {
        name: "policy.shop.io".to_string(),
        service: None,
        must_answer: true,
        is_mutating: false,
        is_for_pods: true,
        rules: Vec::new(),
        timeout: 10,
        namespaces: None,
        objects: None,
    };
    let webhooks = vec![(webhook, servers.iter().map(|server| server.to_string()).collect())];
    let nodes = read(&table.nodes);
    let budgets = read(&table.budgets);
    let cluster = table.with_pods(ForecastObjects { nodes, budgets, webhooks, ..ForecastObjects::default() });
    let drain = DrainStep { timeout: u64::MAX, ..DrainStep::default() };
    cluster.forecast(&turns_of(&[&["w1"]], &drain)).remove(0)
}

#[test]
fn a_webhook_on_the_drained_node_can_block_its_own_pods() {
    let forecast = |kind: &str| {
        let mut table = Table::new();
        table.pods.extend([pod("policy-1", "w1"), pod("web-4", "w1")]);
        table.pods[3]["metadata"]["ownerReferences"][0]["kind"] = json!(kind);
        table.budgets = vec![budget("web", json!({ "maxUnavailable": 1 }), 4)];
        forecast(&table, &["shop/policy-1"])
    };
    assert_eq!(
        forecast("ReplicaSet").verdict,
        DrainVerdict::Slow,
        "the new pod is created before the old one ends"
    );
    let blocked = forecast("StatefulSet");
    assert_eq!(blocked.verdict, DrainVerdict::Blocked);
    assert_eq!(blocked.causes[0].text, format!("PDB shop/web needs 3 pods <- {NO_ANSWER}"));
    assert_eq!(blocked.causes[0].fix, REPAIR);
}

#[test]
fn a_budget_is_not_lowered_because_of_a_webhook() {
    let cause = |table: &Table| {
        let mut forecast = forecast(table, &[]);
        assert_eq!((forecast.verdict, forecast.causes.len()), (DrainVerdict::Blocked, 1), "{forecast:?}");
        let DelayCause { text, fix, .. } = forecast.causes.remove(0);
        (text, fix.to_string())
    };
    let mut table = Table::new();
    let expected = (format!("PDB shop/web needs 2 pods <- {NO_ANSWER}"), REPAIR.to_string());
    assert_eq!(cause(&table), expected);
    // The webhook has already refused two of the three pods.
    table.pods.truncate(1);
    assert_eq!(cause(&table), expected);
    // These budgets also block the drain if the webhook answers.
    let mut table = Table::new();
    table.budgets = vec![budget("web", json!({ "maxUnavailable": 0 }), 3)];
    let change = patch("web", r#"{"spec":{"maxUnavailable":1}}"#);
    let why = "PDB shop/web allows 0 pods to be unavailable".to_string();
    assert_eq!(cause(&table), (why, format!("{REPAIR}; {change}")));
    let mut table = Table::new();
    table.budgets.push(other_budget("all", "", json!({ "maxUnavailable": 0 })));
    let changes = format!("{}; {}", delete("all"), count_again("web", 1));
    assert_eq!(cause(&table).1, format!("{REPAIR}; {changes}"));
}

#[test]
fn an_injector_leaves_in_a_round_after_its_clients() {
    let rounds = |orders_injectors: bool| {
        let mut table = Table::new();
        table.pods.push(pod("mesh-1", "w1"));
        let webhook = Webhook { is_mutating: true, is_for_pods: true, ..Webhook::default() };
        assert_eq!(webhook.or_fail_open("repair it"), "repair it");
        for client in &mut table.pods[..3] {
            client["metadata"]["ownerReferences"][0]["kind"] = json!("StatefulSet");
        }

        let webhooks = vec![(webhook, vec!["shop/mesh-1".to_string()])];
        let mut cluster = table.with_pods(ForecastObjects {
            nodes: read(&table.nodes),
            webhooks,
            ..ForecastObjects::default()
        });
        cluster.waits = true;
        let drain = DrainStep { orders_injectors, timeout: u64::MAX, ..DrainStep::default() };
        cluster.forecast(&turns_of(&[&["w1"]], &drain)).remove(0).rounds
    };
    assert_eq!((rounds(false), rounds(true)), (1, 2));
}
