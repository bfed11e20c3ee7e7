//! The plan and the rehearsal know what a run does for workloads.

use super::*;
use crate::support::tier;

const JOB: &str = "std/node-reboot --set always=true --sim c.toml";

fn with(workers: usize, workloads: &[&str]) -> Kup {
    Kup::new().with("c.toml", shape(workers, workloads))
}

#[test]
fn a_plan_lists_each_workload_that_will_be_down_and_for_how_long() {
    let kup = with(2, &[r#"name = "wiki", startup = "5m""#, r#"name = "db", replicas = 2, startup = "90s""#]);
    let plan = kup.run(&format!("plan {JOB}")).exits(0).stdout;
    let down: Vec<&str> = plan.lines().filter(|line| line.contains(": down")).collect();
    assert!(matches!(down[..], [line] if line.contains("shop/wiki ") && line.contains(" about ")), "{plan}");
    let plan = kup
        .run(&format!("plan {JOB} --set surge=true"))
        .exits(0)
        .prints("a second pod runs briefly in shop/wiki\n");
    assert!(!plan.stdout.contains(": down"), "{}", plan.stdout);
}

#[test]
fn a_plan_warns_first_if_the_promise_cannot_be_kept_and_the_rehearsal_agrees() {
    let kup = with(1, &[r#"name = "web", replicas = 2"#]);
    kup.run(&format!("plan {JOB}")).exits(0).prints("lose their last ready pod: shop/web");
    kup.run(&format!("run {JOB} --yes")).exits(0).says("dropped to 0 of 2 ready");
    kup.run(&format!("rehearse {JOB}")).prints("shop/web lost its last ready pod");
}

#[test]
fn the_forecast_includes_the_waits() {
    let waits = |startup: &str| {
        let kup = with(
            3,
            &[&format!("name = \"db\", kind = \"StatefulSet\", replicas = 3, startup = \"{startup}\"")],
        );
        let plan = kup.run(&format!("plan {JOB} --json")).exits(0).json().remove(0);
        let times = plan["drains"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|drain| [&drain["waits_ms"], &drain["recovery_ms"]]);
        times.filter_map(Value::as_u64).sum::<u64>() / 60_000
    };
    assert!(waits("1s") <= 1);
    // A node can wait for its turn during the recovery of the previous one.
    assert!((20..=55).contains(&waits("10m")), "{}", waits("10m"));
}

#[test]
fn the_drains_have_the_times_of_their_plan() {
    // `ms` counts the whole grace period of 30 seconds, and the estimate 5 of them.
    const UNUSED_GRACE: u64 = 25_000;
    let kup = with(5, &[r#"name = "db", kind = "StatefulSet", replicas = 8, startup = "5m""#]);
    let plan = kup.run(&format!("plan {JOB} --set batch=2 --json")).exits(0).json().remove(0);
    let end = plan["estimate"]["ms"].as_u64().unwrap();

    for drain in plan["drains"].as_array().unwrap().iter().filter(|drain| drain["node"] != "cp1") {
        let times = ["at", "waits_ms", "ms", "recovery_ms"].map(|field| drain[field].as_u64().unwrap());
        assert!(times.iter().sum::<u64>() - UNUSED_GRACE <= end, "the plan ends after {end} ms: {drain}");
        assert!(drain["recovery_ms"].as_u64() > Some(60_000), "{drain}");
    }
}

#[test]
fn a_pod_with_a_local_volume_is_down_until_its_node_is_back() {
    let kup = with(3, &[r#"name = "db", kind = "StatefulSet", local_volumes = ["w2"]"#, r#"name = "wiki""#]);
    let plan = kup.run(&format!("plan {JOB} --json")).exits(0).json().remove(0);
    let db =
        plan["applications"].as_array().unwrap().iter().find(|app| app["application"] == "shop/db").unwrap();
    assert_eq!((&db["node"], &db["lowest"], &db["until_back"]), (&"w2".into(), &0.into(), &true.into()));

    let copy = kup.run("capture --sim c.toml").exits(0).prints("local_volumes = [\"w2\"]\n").stdout;
    let kup = Kup::new().with("c.toml", copy);
    let plan = kup.run(&format!("plan {JOB}")).exits(0).stdout;
    let pinned: Vec<&str> = plan.lines().filter(|line| line.contains("until its node is back")).collect();
    assert!(matches!(pinned[..], [line] if line.contains("shop/db ")), "{plan}");
    kup.run(&format!("run {JOB} --yes")).exits(0).says("caused by draining w2");
}

#[test]
fn no_workload_loses_its_last_pod_in_a_default_upgrade() {
    let workloads = [
        r#"name = "db", kind = "StatefulSet", replicas = 2, startup = "90s""#,
        r#"name = "web", replicas = 3, startup = "20s""#,
    ];
    let job = "rehearse std/kubeadm-minor --set target=v1.34.2 --sim c.toml --json";
    // With seed 19, the worker that holds all pods loses its power. No upgrade can prevent that.
    let seeds = if tier::is_quick() { 1 } else { 18 };
    for workers in [2, 5] {
        for faults in ["one", "two"] {
            let rehearsal =
                with(workers, &workloads).run(&format!("{job} --seeds {seeds} --faults {faults}"));
            assert_eq!(rehearsal.exits(0).json().pop().unwrap()["lost_last_pod"], Value::Null);
        }
    }
}
