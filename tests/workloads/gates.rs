//! A run waits for the objects of operators. The tests beside the table judge each of its rows.

use serde_json::json;

use super::*;

const CRD: &str = "clusters.postgresql.cnpg.io";
pub(super) const HEALTHY: &str = "Cluster in healthy state";

pub(super) fn add_crd(world: &mut World, name: &str, kind: &str, version: &str) {
    let (plural, group) = name.split_once('.').unwrap();
    let names = json!({ "kind": kind, "plural": plural });
    let spec = json!({ "group": group, "names": names, "scope": "Namespaced", "versions": [{ "name": version, "served": true }] });
    let status = json!({ "conditions": [{ "type": "Established", "status": "True" }] });
    world.store.insert(
        "customresourcedefinitions",
        json!({ "metadata": { "name": name }, "spec": spec, "status": status }),
    );
}

/// Adds a cluster of CloudNativePG, whose pods are those of the workload `db`.
pub(super) fn add_database(world: &mut World, phase: &str) {
    add_crd(world, CRD, "Cluster", "v1");
    let mut object =
        json!({ "apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "spec": { "instances": 3 } });
    object["metadata"] = json!({ "namespace": "shop", "name": "pg" });
    object["status"] = json!({ "phase": phase, "readyInstances": 3 });
    world.store.insert(CRD, object);
    let labels = json!({ "spec": { "template": { "metadata": { "labels": { "cnpg.io/cluster": "pg" } } } } });
    patch(world, "statefulsets", "shop/db", labels);
}

pub(super) fn set_phase(world: &mut World, phase: &str) {
    patch(world, CRD, "shop/pg", json!({ "status": { "phase": phase } }));
}

async fn trial(phase: &str, given: Given) -> Trial {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 3, one_per_node = true"#;
    Trial::prepared(&shape(3, &[database]), given, |world| add_database(world, phase)).await
}

#[tokio::test(start_paused = true)]
async fn ready_pods_are_not_enough_while_the_operator_reports_a_problem() {
    let trial = trial(HEALTHY, &[("batch", "3")]).await;
    let mut has_failed = false;
    trial.follow(move |world| {
        if !has_failed && ["w1", "w2", "w3"].iter().any(|node| is_cordoned(world, node)) {
            has_failed = true;
            set_phase(world, "Failing over");
        }
    });
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!((trial.drained().len(), trial.world(|world| ready(world, "db"))), (1, 3));
    trial.status_has(&[
        "Cluster shop/pg has not recovered",
        "status.phase is `Failing over`",
        "no progress for 30m",
    ]);
    trial.world(|world| set_phase(world, HEALTHY));
    assert_eq!(trial.resume().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_gate_reads_a_crd_that_lacks_the_preferred_version_of_its_group() {
    const POOLS: &str = "diskpools.openebs.io";
    let trial = Trial::prepared(&shape(2, &[]), &[], |world| {
        add_crd(world, "jivavolumes.openebs.io", "JivaVolume", "v1");
        add_crd(world, POOLS, "DiskPool", "v1beta3");
        let mut pool =
            json!({ "apiVersion": "openebs.io/v1beta3", "kind": "DiskPool", "spec": { "node": "w1" } });
        pool["metadata"] = json!({ "namespace": "default", "name": "a" });
        pool["status"] = json!({ "pool_status": "Online" });
        world.store.insert(POOLS, pool);
    })
    .await;
    trial.at_cordon("w1", |world| {
        patch(world, POOLS, "default/a", json!({ "status": { "pool_status": "Degraded" } }))
    });
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["status.pool_status is `Degraded`"]);
}

#[tokio::test(start_paused = true)]
async fn the_pooler_of_a_database_is_not_one_of_its_instances() {
    const DATABASES: &str = "postgresqls.acid.zalan.do";
    let workloads =
        [r#"name = "db", kind = "StatefulSet", replicas = 2"#, r#"name = "pooler", replicas = 3"#];
    let trial = Trial::prepared(&shape(3, &workloads), &[], |world| {
        add_crd(world, DATABASES, "postgresql", "v1");
        let metadata = json!({ "namespace": "shop", "name": "pg" });
        world.store.insert(DATABASES, json!({ "apiVersion": "acid.zalan.do/v1", "kind": "postgresql", "metadata": metadata }));
        let status = json!({ "state": "running", "role": "replica", "replication_state": "streaming" });
        for (kind, name, workload, annotations) in [
            ("statefulsets", "shop/db", "spilo", json!({ "status": status.to_string() })),
            ("deployments", "shop/pooler", "db-connection-pooler", json!({})),
        ] {
            let metadata = json!({ "labels": { "cluster-name": "pg", "application": workload }, "annotations": annotations });
            patch(world, kind, name, json!({ "spec": { "template": { "metadata": metadata } } }));
        }
    })
    .await;
    assert_eq!(trial.begin().await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_user_can_accept_an_object_as_it_is() {
    let trial = trial(HEALTHY, &[]).await;
    trial.at_cordon("w1", |world| set_phase(world, "Failing over"));
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert_eq!(trial.accept("not-recovered@shop/Cluster/pg").await, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn an_object_that_was_unhealthy_before_must_not_get_worse() {
    assert_eq!(trial("Waiting for user action", &[]).await.begin().await, Outcome::Done);
    let trial = trial("Waiting for user action", &[]).await;
    trial.at_cordon("w1", |world| patch(world, CRD, "shop/pg", json!({ "status": { "readyInstances": 2 } })));
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["status.readyInstances differs from spec.instances"]);
}

#[tokio::test(start_paused = true)]
async fn the_gates_of_a_user_are_in_the_plan() {
    let mut trial = trial(HEALTHY, &[]).await;
    let own = format!(
        "[[gate]]\nname = \"lag\"\ncrd = \"{CRD}\"\nhealthy = [{{ field = \"status.lag\", is_not = [\"high\"] }}]\n"
    );
    trial.run.stored.plan.workloads.gates = own;
    trial.at_cordon("w1", |world| patch(world, CRD, "shop/pg", json!({ "status": { "lag": "high" } })));
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["status.lag is `high`"]);
}

#[tokio::test(start_paused = true)]
async fn a_gate_in_the_spelling_of_kubectl_holds_a_run() {
    let mut trial = trial(HEALTHY, &[]).await;
    let own = "[[gate]]\nname = \"lag\"\ncrd = \"Cluster.v1.postgresql.cnpg.io\"\npods = \"cnpg.io/cluster = {{ name }}\"\n\
               healthy = [{ field = \"{.status.lag}\", is_not = \"High\" }]\n";
    trial.run.stored.plan.workloads.gates = own.to_string();
    trial.at_cordon("w1", |world| patch(world, CRD, "shop/pg", json!({ "status": { "lag": "high" } })));
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.status_has(&["status.lag is `high`"]);
}

#[test]
fn the_hash_of_a_plan_covers_the_file_and_a_mistake_in_it_has_its_place() {
    let kup = Kup::new();
    let plan = |gates: &str| {
        std::fs::write(kup.path("g.toml"), gates).unwrap();
        kup.run("plan std/node-reboot --sim 1+1@v1.33.4 --set gates=./g.toml --json")
    };
    let hash = |gates: &str| plan(gates).exits(0).json()[0]["hash"].clone();
    let off = |name: &str| format!("[[gate]]\nname = \"{name}\"\noff = true\n");
    assert_eq!(hash(&off("Rook")), hash(&off("Rook")));
    assert_ne!(hash(&off("Rook")), hash(&off("ECK")));
    assert_eq!(hash(&off("rook")), hash(&off("rook").replace('\n', "\r\n")));
    for (keys, mistake) in [
        ("healthy = [{ condition = \"Ready\", is = [\"Ready\"] }]", "`True`, `False` or `Unknown`"),
        ("healthy = [{ field = \"status.conditions[0].status\", is = true }]", "write `condition = "),
        ("pods = \"app={Name}\"\nhealthy = [{ field = \"a\", is = 1 }]", "may contain `{name}`"),
    ] {
        plan(&format!("[[gate]]\nname = \"a\"\ncrd = \"a.b\"\n{keys}\n")).exits(2).says(mistake);
    }
    plan(&off("Rock")).exits(2).says("gate `Rock` is `off`, but kup has no gate with this name");
    plan("[[gate]]\nname = \"a\"\nhelthy = []\n").exits(2).says("line 3").says("helthy");
}

#[test]
fn kup_never_advises_a_change_to_the_budget_of_an_operator() {
    for operator in [
        "cnpg.io",
        "rook.io",
        "strimzi.io",
        "longhorn.io",
        "acid.zalan.do",
        "k8s.enterprisedb.io",
        "libopenstorage.org",
    ] {
        let budget = format!(
            "budget = [{{ namespace = \"shop\", name = \"db\", max_unavailable = 0, operator = \"{operator}\" }}]\n"
        );
        let kup = Kup::new().with("c.toml", shape(3, &[r#"name = "db", replicas = 3"#]) + &budget);
        let plan = kup.run("plan std/node-reboot --set always=true --sim c.toml");
        let shown = plan.stdout + &plan.stderr;
        assert!(shown.contains("shop/db") && !shown.contains("patch pdb"), "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_plan_says_what_each_gate_finds() {
    let gate = |name: &str, crd: &str, label: &str, field: &str| {
        format!(
            "[[gate]]\nname = \"{name}\"\ncrd = \"{crd}\"\npods = \"{label}={{name}}\"\n\
             healthy = [{{ field = \"{field}\", is_not = [\"bad\"] }}]\n"
        )
    };
    let mut trial = trial(HEALTHY, &[]).await;
    trial.run.stored.plan.workloads.gates = [
        gate("right", CRD, "cnpg.io/cluster", "status.phase"),
        gate("group", "clusters.cnpg.example", "cnpg.io/cluster", "status.phase"),
        gate("kind", "clustres.postgresql.cnpg.io", "cnpg.io/cluster", "status.phase"),
        gate("label", CRD, "cluster", "status.phase"),
        gate("field", CRD, "cnpg.io/cluster", "status.fase"),
    ]
    .concat();

    let forecast = trial.forecast().await;
    assert!(forecast.gates.contains(&"right: 1 object, on w1, w2, w3".to_string()), "{:?}", forecast.gates);
    let expected = [
        "`group` is inactive",
        "`kind` matches no object",
        "`label` matches no pod with the label `cluster=pg`",
        "`field` reads status.fase, which no object has",
    ];
    assert_eq!(forecast.warnings.len(), expected.len(), "{:?}", forecast.warnings);
    for (warning, expected) in forecast.warnings.iter().zip(expected) {
        assert!(warning.text.contains(expected), "{warning:?}");
    }
}

#[test]
fn portworx_and_edb_lift_their_own_budgets() {
    for (operator, is_lifted) in [
        ("core.libopenstorage.org", true),
        ("postgresql.k8s.enterprisedb.io", true),
        ("storage.example", false),
    ] {
        let budget = format!(
            "budget = [{{ namespace = \"shop\", name = \"db\", max_unavailable = 0, operator = \"{operator}\" }}]\n"
        );
        let kup = Kup::new().with("c.toml", shape(3, &[r#"name = "db", replicas = 3"#]) + &budget);
        let plan = kup.run("plan std/node-reboot --set always=true --sim c.toml").exits(if is_lifted {
            0
        } else {
            4
        });
        assert_eq!(
            format!("{}{}", plan.stdout, plan.stderr).contains("bypass_pdbs=shop/db"),
            !is_lifted,
            "{operator}"
        );
    }
}

#[test]
fn only_a_single_postgres_instance_gets_the_hint_to_bypass_its_budget() {
    for (group, is_postgres) in [
        ("postgresql.cnpg.io", true),
        ("postgresql.k8s.enterprisedb.io", true),
        ("core.libopenstorage.org", false),
    ] {
        let metadata = format!(
            "metadata: {{name: db, namespace: shop, labels: {{app: db}}, \
             ownerReferences: [{{apiVersion: {group}/v1, kind: Cluster, name: db, uid: abc, controller: true}}]}}"
        );
        let objects = format!(
            "objects = '''\napiVersion: policy/v1\nkind: PodDisruptionBudget\n{metadata}\n\
             spec: {{minAvailable: 1, selector: {{matchLabels: {{app: db}}}}}}\n---\napiVersion: v1\nkind: Pod\n{metadata}\n\
             spec: {{nodeName: w1, containers: [{{name: db, image: db}}]}}\n\
             status: {{phase: Running, conditions: [{{type: Ready, status: 'True'}}]}}\n'''\n"
        );
        let kup = Kup::new().with("c.toml", shape(2, &[]) + &objects);
        let plan = kup.run("plan std/node-reboot --set always=true --sim c.toml");
        let said = format!("{}{}", plan.stdout, plan.stderr);
        assert!(said.contains("shop/db"), "{said}");
        assert_eq!(said.contains("bypass_pdbs="), is_postgres, "{said}");
        assert_eq!(said.contains("set `enablePDB: false`"), is_postgres, "{said}");
    }
}
