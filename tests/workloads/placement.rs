//! The forecast, the run and the simulator's scheduler agree on where a pod fits.

use serde_json::json;

use super::*;

const REBOOT_PLAYBOOK: &str = include_str!("../../playbooks/node-reboot.kup");
const JOB: &str = "std/node-reboot --set always=true --sim c.toml";

/// Four pods that must be spread over two workers, and of which one may be down.
fn spread(over: &str) -> String {
    let web = format!(r#"name = "web", replicas = 4, pools = ["w"], spread = "{over}""#);
    shape(2, &[&web]) + "budget = [{ name = \"web\", namespace = \"shop\", max_unavailable = 1 }]\n"
}

/// Returns whether the forecast says that a drain cannot finish, and whether the run finishes.
fn outcome(shape: &str, settings: &str) -> (bool, bool) {
    let kup = Kup::new().with("c.toml", shape);
    let plan = kup.run(&format!("plan {JOB} {settings}"));
    let accept = if plan.code == 0 { "" } else { "--accept disruption-budget@shop/web --why test" };
    let text = plan.stdout + &plan.stderr;

    let run = kup.run(&format!("run {JOB} {settings} {accept} --yes"));
    assert!(matches!(run.code, 0 | 3), "{}{}", run.stdout, run.stderr);
    (text.contains("cannot finish"), run.code == 0)
}

#[test]
fn a_spread_over_hosts_with_a_pdb_stops_a_drain_unless_it_honors_taints() {
    assert_eq!(outcome(&spread("hosts"), ""), (true, false));
    assert_eq!(outcome(&spread("hosts"), "--set bypass_pdbs=shop/web"), (false, true));
    assert_eq!(outcome(&spread("schedulable-hosts"), ""), (false, true));
}

#[test]
fn a_capture_keeps_a_spread_and_the_nodes_that_it_counts() {
    for over in ["hosts", "schedulable-hosts"] {
        let copy = Kup::new().with("c.toml", spread(over)).run("capture --sim c.toml").exits(0);
        let copy = copy.prints(&format!("pools = [\"w\"]\nspread = \"{over}\"\n"));
        assert!(!(copy.stdout + &copy.stderr).contains("does not spread"));
    }
}

#[tokio::test(start_paused = true)]
async fn the_simulated_scheduler_obeys_each_field_of_a_spread() {
    let workers = json!({ "node.kubernetes.io/pool": "w" });
    // The tainted control plane node is an empty domain unless the rule or the selector excludes it.
    for (fields, selector, expected) in [
        (json!({}), json!({}), 2),
        (json!({ "maxSkew": 2 }), json!({}), 4),
        (json!({ "whenUnsatisfiable": "ScheduleAnyway" }), json!({}), 6),
        (json!({ "labelSelector": { "matchLabels": { "app": "other" } } }), json!({}), 6),
        (json!({ "topologyKey": "missing" }), json!({}), 0),
        (json!({ "nodeTaintsPolicy": "Honor" }), json!({}), 6),
        (json!({ "nodeTaintsPolicy": "Honor", "minDomains": 3 }), json!({}), 2),
        (json!({}), workers.clone(), 6),
        (json!({ "nodeAffinityPolicy": "Ignore" }), workers, 2),
    ] {
        let labels = json!({ "app": "web" });
        let mut rule = json!({
            "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
            "labelSelector": { "matchLabels": labels },
        });
        rule.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let create = |world: &mut World| {
            for number in 0..6 {
                world.store.create(json!({
                    "apiVersion": "v1", "kind": "Pod",
                    "metadata": { "name": format!("web-{number}"), "namespace": "default", "labels": labels },
                    "spec": {
                        "nodeSelector": selector, "topologySpreadConstraints": [rule],
                        "containers": [{ "name": "main", "image": "web:1" }],
                    },
                }));
            }
        };
        let trial = Trial::of(REBOOT_PLAYBOOK, &shape(2, &[]), &[], |_: &mut World| ()).await;
        trial.world(create);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let scheduled = trial.world(|world| {
            world.store.list_in("pods", "default").filter(|pod| pod["spec"]["nodeName"].is_string()).count()
        });
        assert_eq!(scheduled, expected, "{fields} {selector}");
    }
}

#[test]
fn a_run_does_not_wait_for_a_second_pod_that_its_volume_keeps_pending() {
    for pinned in [r#"local_volumes = ["w1"]"#, r#"kind = "StatefulSet", local_volumes = ["w1", "w1"]"#] {
        let wiki = format!(r#"name = "wiki", replicas = 2, one_per_node = true, {pinned}"#);
        assert_eq!(outcome(&shape(2, &[&wiki]), ""), (false, true), "{pinned}");
    }
}

#[test]
fn a_last_pod_stays_if_the_volume_of_the_pending_one_is_on_another_node() {
    let shape = r#"
        version = "v1.33.4"
        control_plane = 1
        pool = [{ name = "w", count = 2 }, { name = "x", count = 1, cordoned = true }]
        workload = [{ name = "db", kind = "StatefulSet", replicas = 2, local_volumes = ["w1", "x1"] }]
    "#;
    let kup = Kup::new().with("c.toml", shape);
    let run = kup.run(&format!("run {JOB} --set which=w1 --yes"));
    let text = run.stdout + &run.stderr;
    assert!(run.code != 0 && text.contains("default/db") && !text.contains("dropped to 0"), "{text}");
}
