//! Each row of the table, with objects as its operator writes them.

use serde_json::{Value as Json, json};

use super::table::GateEvidence;
use super::*;

/// Returns the problems that a row finds. The node came back at noon.
fn problems_with(name: &str, object: &Json, pods: &[Json], taints: &[String]) -> Vec<String> {
    let gate = rows("").unwrap().into_iter().find(|gate| gate.name == name).expect(name);
    let returned = "2026-12-27T12:00:00Z".parse().ok();
    gate.problems(GateEvidence { object, pods, taints, returned }).into_keys().collect()
}

fn condition(kind: &str, status: &str) -> Json {
    json!({ "conditions": [{ "type": "Progressing", "status": "True" }, { "type": kind, "status": status }] })
}

#[test]
fn each_row_finds_the_problems_of_its_operator() {
    let postgres = |phase: &str, ready: u32| json!({ "phase": phase, "readyInstances": ready });
    let ceph = |health: &str, details: Json, at: &str| json!({ "ceph": { "health": health, "details": details, "lastChecked": format!("2026-12-27T{at}:00Z") } });
    let cases: [(&str, Json, &[&str]); 20] = [
        ("CloudNativePG", postgres("Cluster in healthy state", 3), &[]),
        (
            "CloudNativePG",
            postgres("Switchover in progress", 3),
            &["status.phase is `Switchover in progress`"],
        ),
        (
            "CloudNativePG",
            postgres("Cluster in healthy state", 2),
            &["status.readyInstances differs from spec.instances"],
        ),
        ("Strimzi", condition("Ready", "True"), &[]),
        ("Strimzi", condition("NotReady", "True"), &["the condition Ready is missing"]),
        ("Rook", ceph("HEALTH_OK", Json::Null, "12:01"), &[]),
        (
            "Rook",
            ceph("HEALTH_OK", Json::Null, "11:59"),
            &["status.ceph.lastChecked is older than the return of the node"],
        ),
        (
            "Rook",
            ceph("HEALTH_WARN", json!({ "PG_DEGRADED": {} }), "12:01"),
            &["status.ceph.details has PG_DEGRADED"],
        ),
        ("Rook", ceph("HEALTH_ERR", Json::Null, "12:01"), &["status.ceph.health is `HEALTH_ERR`"]),
        ("Longhorn", json!({ "robustness": "healthy" }), &[]),
        ("Longhorn", json!({ "robustness": "unknown" }), &[]),
        ("Longhorn", json!({ "robustness": "degraded" }), &["status.robustness is `degraded`"]),
        ("ECK", json!({ "health": "green", "phase": "Ready", "observedGeneration": 2 }), &[]),
        (
            "ECK",
            json!({ "health": "green", "phase": "Ready", "observedGeneration": 1 }),
            &["its operator has not seen its last change"],
        ),
        ("ECK", json!({ "health": "yellow", "phase": "Ready" }), &["status.health is `yellow`"]),
        ("OpenEBS Mayastor", json!({ "pool_status": "Online" }), &[]),
        ("OpenEBS Mayastor", json!({ "pool_status": "Unknown" }), &["status.pool_status is `Unknown`"]),
        ("OpenEBS Mayastor", Json::Null, &["status.pool_status is missing"]),
        ("Calico", condition("Degraded", "False"), &[]),
        ("Calico", condition("Degraded", "True"), &["the condition Degraded is `True`"]),
    ];
    for (name, status, expected) in cases {
        let object = json!({ "metadata": { "generation": 2 }, "spec": { "instances": 3 }, "status": status });
        assert_eq!(problems_with(name, &object, &[], &[]), expected, "{name}: {status}");
    }
}

#[test]
fn each_replica_of_patroni_must_stream() {
    let pod = |name: &str, role: &str, replication: Option<&str>| {
        let status = json!({ "state": "running", "role": role, "replication_state": replication });
        json!({ "metadata": { "name": name, "annotations": { "status": status.to_string() } } })
    };
    let pods = [
        pod("pg-0", "primary", None),
        pod("pg-1", "replica", Some("streaming")),
        pod("pg-2", "replica", None),
    ];
    let found = problems_with("Zalando's Postgres operator", &json!({}), &pods, &[]);
    assert_eq!(found, ["replication_state is missing in pod pg-2"]);
}

#[test]
fn a_pod_of_a_deployment_keeps_its_problem_when_it_moves() {
    let found = |name: &str| {
        let metadata =
            json!({ "name": name, "generateName": "pg-7d-", "ownerReferences": [{ "kind": "ReplicaSet" }] });
        problems_with("Zalando's Postgres operator", &json!({}), &[json!({ "metadata": metadata })], &[])
    };
    assert_eq!(found("pg-7d-a").len(), 2);
    assert_eq!(found("pg-7d-a"), found("pg-7d-b"));
}

#[test]
fn the_agent_of_cilium_must_have_removed_its_taint() {
    let found = |taint: &str| problems_with("Cilium", &json!({}), &[], &[taint.to_string()]).len();
    assert_eq!((found("node.cilium.io/agent-not-ready"), found("other")), (1, 0));
}

#[test]
fn the_rows_of_a_user_add_replace_and_remove() {
    let row = |name: &str| {
        format!(
            "[[gate]]\nname = \"{name}\"\ncrd = \"a.b\"\nhealthy = [{{ condition = \"Ready\", is = [\"True\"] }}]\n"
        )
    };
    let all = rows(&format!("{}{}[[gate]]\nname = \"Rook\"\noff = true\n", row("ECK"), row("own"))).unwrap();
    let crds = |name: &str| {
        Vec::from_iter(all.iter().filter(|gate| gate.name == name).map(|gate| gate.crd.as_str()))
    };
    assert_eq!(
        [crds("ECK"), crds("own"), crds("Rook"), crds("Strimzi")],
        [vec!["a.b"], vec!["a.b"], vec![], vec!["kafkas.kafka.strimzi.io"]]
    );
}

#[test]
fn a_row_that_could_never_find_a_problem_is_refused() {
    for (keys, mistake) in [
        ("crd = \"a.b\"", "needs a rule in `healthy`"),
        ("healthy = [{ field = \"a\", is = [\"b\"] }]", "needs a `crd`"),
        ("crd = \"a.b\"\nhealthy = [{ field = \"a\" }]", "has a rule without"),
        (
            "crd = \"a.b\"\npods = \"app\"\nhealthy = [{ field = \"a\", is = [\"b\"] }]",
            "needs key=value labels in `pods`",
        ),
    ] {
        let error = rows(&format!("[[gate]]\nname = \"own\"\n{keys}\n")).unwrap_err();
        assert!(error.contains(mistake), "{error}");
    }
}
