//! A plan says which drains cannot finish and what helps, and such a drain stops no other workload.

use serde_json::json;
use stdlib::drain_forecast::{self, AvailabilityChange, DrainForecast, DrainStep, DrainVerdict};

use super::*;

const JOB: &str = "std/node-reboot --set always=true --sim c.toml";

/// Adds a budget to a shape.
fn with_budget(shape: String, budget: &str) -> String {
    format!("{shape}budget = [{{ namespace = \"shop\", {budget} }}]\n")
}

/// Forecasts the drain of `w1` in the cluster of a trial.
async fn forecast(trial: &Trial) -> DrainForecast {
    let (cluster, _) = drain_forecast::read(&trial.run.cluster.ports()).await.unwrap();
    let drain = Some(DrainStep { has_rounds: true, timeout: 900_000, ..DrainStep::default() });
    cluster.forecast(&[AvailabilityChange { at: 0, node: "w1".into(), drain, is_new: false }]).remove(0)
}

#[test]
fn surge_comes_before_a_weaker_budget_and_one_command_has_all_settings() {
    let workloads = [r#"name = "activator""#, r#"name = "cache", replicas = 2, emptydir = true"#];
    let kup = Kup::new()
        .with("c.toml", with_budget(shape(3, &workloads), r#"name = "activator", min_available = "80%""#));

    let plan = kup.run(&format!("plan {JOB}")).exits(4).says("`--set surge=true` starts a surge pod first");
    assert!(!plan.stderr.contains("minAvailable"), "{}", plan.stderr);
    let line = printed_command(&plan.stderr).unwrap();
    let next = line.strip_prefix("plan ").unwrap();
    assert!(next.contains("surge=true") && next.contains("--accept data-loss@shop/cache"), "{next}");

    let plan = kup.run(&format!("plan {next}")).exits(0);
    assert!(!plan.stdout.contains("will pause"), "{}", plan.stdout);
    kup.run(&format!("run {next} --yes")).exits(0);
}

#[test]
fn surge_is_not_proposed_if_the_second_pod_has_no_node() {
    let pinned = shape(1, &[r#"name = "activator""#]);
    let kup = Kup::new().with("c.toml", with_budget(pinned, r#"name = "activator", min_available = "80%""#));

    let plan = kup.run(&format!("plan {JOB}")).exits(4).says(r#"{"minAvailable":0}"#);
    assert!(!format!("{}{}", plan.stdout, plan.stderr).contains("starts a surge pod"), "{}", plan.stdout);
}

#[test]
fn one_command_changes_all_budgets() {
    let budgets = "budget = [{ namespace = \"shop\", name = \"a\", max_unavailable = 0 }, \
        { namespace = \"shop\", name = \"b\", min_available = 2 }]\n";
    let shape = shape(3, &[r#"name = "a", replicas = 2"#, r#"name = "b", replicas = 2"#]) + budgets;

    let plan = Kup::new().with("c.toml", shape).run(&format!("plan {JOB}")).exits(4);
    plan.says(r#"{"maxUnavailable":1}}' && kubectl patch pdb b -n shop --type=merge -p '{"spec":{"minAvailable":1}}'"#);
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_cannot_finish_leaves_the_other_pods_alone() {
    let movable = r#"name = "web", replicas = 2"#;
    let pinned = r#"name = "web", kind = "StatefulSet", replicas = 2, local_volumes = ["w1", "w1"]"#;
    let other = r#"name = "wiki", local_volumes = ["w1"]"#;

    for (workers, web, limit) in [
        (1, movable, "min_available = 1"),
        (2, pinned, "min_available = 1"),
        (2, movable, "max_unavailable = 0"),
    ] {
        let trial =
            Trial::new(&with_budget(shape(workers, &[web, other]), &format!("name = \"web\", {limit}")))
                .await;
        let wiki = trial.lowest("wiki");
        assert_eq!((trial.begin().await, wiki()), (Outcome::Paused, 1), "{workers} workers, {web}, {limit}");
        trial.status_has(&["PDB shop/web"]);

        trial.world(|world| world.store.remove("poddisruptionbudgets", "shop", "web"));
        assert_eq!(trial.resume().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_resumed_drain_that_cannot_finish_leaves_the_other_pods_alone() {
    let workloads = [r#"name = "web", replicas = 2, startup = "60s""#, r#"name = "wiki""#];
    let trial = Trial::new(&with_budget(shape(1, &workloads), r#"name = "web", min_available = 1"#)).await;
    let wiki = trial.lowest("wiki");
    assert_eq!(trial.begin().await, Outcome::Paused);

    // The evicted pod is now starting on the same node.
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!((trial.resume().await, wiki()), (Outcome::Paused, 1));
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_starting_blocks_no_drain_but_one_that_crashes_does() {
    let database = r#"name = "db", kind = "StatefulSet", replicas = 3, one_per_node = true, startup = "10m""#;
    let trial = Trial::new(&with_budget(shape(3, &[database]), r#"name = "db", max_unavailable = 1"#)).await;
    trial.world(|world| world.store.remove("pods", "shop", "db-2"));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(trial.world(|world| ready(world, "db")), 2);
    assert_ne!(forecast(&trial).await.verdict, DrainVerdict::Blocked);

    trial.world(|world| {
        world.store.update("pods", "shop", "db-2", |pod| {
            let container =
                json!({ "name": "db", "image": "db:1", "imageID": "", "ready": false, "restartCount": 2 });
            pod["status"]["containerStatuses"] = json!([container]);
        });
    });
    assert_eq!(forecast(&trial).await.verdict, DrainVerdict::Blocked);
}

/// Returns a trial with a virtual machine on `w1`, whose pod has an emptyDir.
async fn with_machine(workers: usize, strategy: &str, can_migrate: &str) -> Trial {
    const MACHINES: &str = "virtualmachineinstances.kubevirt.io";
    let workloads =
        [r#"name = "launcher", kind = "Pod", emptydir = true"#, r#"name = "wiki", local_volumes = ["w1"]"#];

    Trial::prepared(&shape(workers, &workloads), &[], |world| {
        gates::add_crd(world, MACHINES, "VirtualMachineInstance", "v1");
        let condition = json!({ "type": "LiveMigratable", "status": can_migrate, "reason": "DisksNotLiveMigratable" });
        let machine = json!({
            "apiVersion": "kubevirt.io/v1", "kind": "VirtualMachineInstance", "metadata": { "namespace": "shop", "name": "ledger" },
            "spec": { "evictionStrategy": strategy }, "status": { "conditions": [condition] },
        });
        world.store.insert(MACHINES, machine);

        let owner = json!({
            "apiVersion": "kubevirt.io/v1", "kind": "VirtualMachineInstance", "name": "ledger", "uid": "vm", "controller": true,
        });
        world.store.update("pods", "shop", "launcher", |pod| {
            pod["metadata"]["ownerReferences"] = json!([owner]);
            pod["spec"]["nodeName"] = json!("w1");
            pod["spec"]["restartPolicy"] = json!("Never");
        });
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn only_a_machine_that_migrates_needs_no_setting() {
    let trial = with_machine(2, "LiveMigrate", "True").await;
    let drain = forecast(&trial).await;
    assert_ne!(drain.verdict, DrainVerdict::Blocked, "{drain:?}");
    assert!(drain.short.iter().all(|short| short.workload != "shop/ledger"), "{drain:?}");
    assert_eq!(trial.begin().await, Outcome::Done);

    let drain = forecast(&with_machine(2, "LiveMigrateIfPossible", "False").await).await;
    assert!(drain.causes[0].fix.contains("emptydir=delete"), "{drain:?}");
}

#[tokio::test(start_paused = true)]
async fn the_plan_names_a_machine_that_is_shut_down() {
    for (strategy, is_shut_down) in [("None", true), ("LiveMigrate", false)] {
        let forecast = with_machine(2, strategy, "True").await.forecast().await;
        let mut machines =
            forecast.losses.all().filter(|loss| loss.kind == drain_forecast::LossKind::Machine);
        assert_eq!(machines.any(|loss| loss.workload == "shop/ledger"), is_shut_down, "{strategy}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_nothing_restarts_is_shut_down_only_if_this_is_accepted() {
    for has_owner in [false, true] {
        let trial = with_machine(2, "LiveMigrate", "True").await;
        trial.world(|world| {
            let owner = json!({ "apiVersion": "kubevirt.io/v1", "kind": "VirtualMachine", "name": "ledger", "uid": "u" });
            let owners = if has_owner { json!([owner]) } else { json!([]) };
            let machine = json!({ "metadata": { "ownerReferences": owners }, "spec": { "evictionStrategy": "None" } });
            patch(world, "virtualmachineinstances.kubevirt.io", "shop/ledger", machine);
            patch(world, "pods", "shop/launcher", json!({ "spec": { "volumes": null } }));
        });

        trial.expect(trial.begin().await, if has_owner { Outcome::Done } else { Outcome::Paused });
        if !has_owner {
            trial.status_has(&["no VirtualMachine restarts it"]);
            trial.expect(trial.accept("data-loss@shop/ledger").await, Outcome::Done);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_cannot_migrate_blocks_its_drain_before_the_first_eviction() {
    let why = "virtual machine shop/ledger cannot migrate (DisksNotLiveMigratable)";
    let trial = with_machine(2, "LiveMigrate", "False").await;
    let drain = forecast(&trial).await;
    assert!(drain.verdict == DrainVerdict::Blocked && drain.causes[0].text.starts_with(why), "{drain:?}");

    let wiki = trial.lowest("wiki");
    assert_eq!((trial.begin().await, wiki()), (Outcome::Paused, 1));
    assert!(!trial.world(|world| is_cordoned(world, "w1")));
    trial.status_has(&[why]);

    let drain = forecast(&with_machine(1, "LiveMigrate", "True").await).await;
    assert!(drain.causes[0].text.contains("cannot migrate: no other node"), "{drain:?}");
}
