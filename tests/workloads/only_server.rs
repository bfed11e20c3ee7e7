//! The upgrade of the only control plane node: a short API outage, and no drain while a new static pod crashes.

use serde_json::json;

use super::*;

const UPGRADE: &str = include_str!("../../playbooks/kubeadm-minor.kup");
const TARGET: (&str, &str) = ("target", "v1.34.2");

async fn downtime(given: Given) -> Duration {
    let trial = Trial::of(UPGRADE, &shape(1, &[]), given, |_| ()).await;
    let mut down = Duration::ZERO;
    let totals = trial.follow(move |world| {
        down += MOMENT * u32::from(!world.api_up());
        down
    });
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.world(|world| world.nodes["cp1"].units.is_empty()));
    *lock(&totals).last().unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_extras_halve_the_api_downtime() {
    let with = downtime(&[TARGET]).await;
    let without = downtime(&[TARGET, ("turn_off", "closed_port,old_server")]).await;
    assert!(with * 2 < without, "{with:?} and {without:?}");
}

#[test]
fn the_plan_lists_only_the_extras_that_apply() {
    let kup = Kup::new().with("external.toml", format!("{}etcd = {{ hosts = 3 }}\n", shape(1, &[])));
    for (options, wanted) in [
        ("v1.34.2 --sim 1+1@v1.33.4", [true, true]),
        ("v1.34.2 --sim 1+1@v1.33.4 --set turn_off=closed_port,old_server", [false, false]),
        ("v1.33.5 --sim 1+1@v1.33.4", [false, true]),
        ("v1.34.2 --sim external.toml", [false, true]),
    ] {
        let plan = kup.run(&format!("plan {options}")).stdout;
        let plan = Vec::from_iter(plan.split_whitespace()).join(" ");
        let listed =
            ["blocks local API connections", "stops old API servers"].map(|extra| plan.contains(extra));
        assert_eq!(listed, wanted, "{plan}");
    }
}

/// Reports the new scheduler in CrashLoopBackOff for some time, and then as restarted and Ready.
async fn with_crashing_scheduler(seconds: u64, reason: &'static str) -> Trial {
    let trial = Trial::of(UPGRADE, &shape(1, &[]), &[TARGET], |_| ()).await;
    let mut first = None;
    trial.follow(move |world| {
        let now = world.now().as_secs();
        world.store.update("pods", "kube-system", "kube-scheduler-cp1", |pod| {
            let is_new = pod["spec"]["containers"][0]["image"].as_str().unwrap().ends_with(TARGET.1);
            if !is_new || now > *first.get_or_insert(now) + seconds {
                return;
            }

            let is_back = first.unwrap() + seconds == now;
            let container = &mut pod["status"]["containerStatuses"][0];
            container["restartCount"] = json!(2);
            container["lastState"] = json!({ "terminated": { "exitCode": 1, "reason": reason } });
            container["state"] = if is_back {
                json!({ "running": {} })
            } else {
                json!({ "waiting": { "reason": "CrashLoopBackOff" } })
            };
            pod["status"]["conditions"] =
                json!([{ "type": "Ready", "status": if is_back { "True" } else { "False" } }]);
        });
    });
    trial
}

#[tokio::test(start_paused = true)]
async fn a_crashing_scheduler_pauses_the_run_before_the_drain() {
    for (reason, patience) in [("OOMKilled", "1m15s"), ("Error", "6m")] {
        let trial = with_crashing_scheduler(500, reason).await;
        trial.expect(trial.begin().await, Outcome::Paused);
        trial.status_has(&["the new kube-scheduler", "kube-scheduler-cp1", "CrashLoopBackOff", patience]);
        assert!(!trial.world(|world| is_cordoned(world, "cp1")));

        tokio::time::sleep(Duration::from_secs(500)).await;
        trial.expect(trial.resume().await, Outcome::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_that_recovers_only_delays_the_drain() {
    let trial = with_crashing_scheduler(120, "Error").await;
    trial.expect(trial.begin().await, Outcome::Done);
    assert!(trial.journal().contains("CrashLoopBackOff"));
}
