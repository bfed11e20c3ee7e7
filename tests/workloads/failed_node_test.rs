//! After a failed node test, the node returns to service if workloads are down and pods work there. Otherwise it is cordoned.

use serde_json::json;
use sim::world::{ActiveFault, FaultKind};

use super::*;
use crate::recovery::leftovers::commands::same_cluster;
use crate::support::terminal::Terminal;

const ONLY_WORKER: &str = "upgrade v1.37.3 --sim 1+1@v1.36.8 --yes";

/// Plans a playbook for some workers. The fault of w1 begins with its reboot.
async fn with_fault(playbook: &str, workers: usize, kind: FaultKind) -> Trial {
    let mut trial =
        Trial::of(playbook, &shape(workers, &[r#"name = "web", replicas = 3"#]), &[], |_| ()).await;
    trial.run.measures = true;
    trial.world(|world| {
        world.nodes["w1"].faults.push(ActiveFault { kind, occurrences: 0, since: None });
        world.faults.push(sim::world::Fault { kind, node: "w1".into() });
    });
    trial
}

/// Returns [`REBOOT`] with a command before the reboot, and with an `on failure`.
fn with_command(policy: &str, on_failure: &str) -> String {
    let steps = format!("    run command \"touch /etc/new\" {{ {policy} }}\n    reboot");
    format!("{}on failure {{ {on_failure} }}\n", REBOOT.replace("    reboot", &steps))
}

const UNDO: &str = r#"undo { run command "rm /etc/new" }"#;

/// Returns the annotations that node tests have left on w1.
fn test_annotations(trial: &Trial) -> Vec<&'static str> {
    let node = trial.world(|world| node(world, "w1"));
    let all = ["kup.dev/baseline", "kup.dev/broken", "kup.dev/lost"];
    all.into_iter().filter(|name| node["metadata"]["annotations"][*name].is_string()).collect()
}

fn status(kup: &Kup) -> Value {
    serde_json::from_str(&kup.run("status --json").stdout).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_needed_node_returns_only_if_pods_work_there() {
    for (kind, returns, hint) in [
        (FaultKind::FailedService, true, "`systemctl status iscsid`"),
        (FaultKind::OpenFiles, true, "`systemctl show containerd -p LimitNOFILE`"),
        (FaultKind::Firewall, false, "the CNI pod"),
        (FaultKind::BrokenRuntime, false, "`journalctl -u containerd"),
    ] {
        let trial = with_fault(REBOOT, 1, kind).await;
        assert_eq!(trial.begin().await, Outcome::Paused, "{kind:?}");

        assert_eq!(trial.world(|world| !is_cordoned(world, "w1")), returns, "{kind:?}");
        trial.status_has(&[
            hint,
            if returns { "back in service: w1, despite" } else { "cordoned by this run: w1" },
        ]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_returned_node_must_still_pass_its_test() {
    let trial = with_fault(REBOOT, 1, FaultKind::OpenFiles).await;
    assert_eq!([trial.begin().await, trial.resume().await], [Outcome::Paused; 2]);
    assert!(!trial.world(|world| is_cordoned(world, "w1")));
    assert_eq!(test_annotations(&trial), ["kup.dev/baseline", "kup.dev/lost"]);

    trial.world(|world| world.nodes["w1"].faults.clear());
    assert_eq!(trial.resume().await, Outcome::Done);
    assert!(!trial.kup.run("status").stdout.contains("back in service"));
    assert_eq!(test_annotations(&trial), [""; 0]);
}

#[test]
fn the_regression_of_a_returned_node_is_no_baseline_for_a_new_run() {
    let kup = Kup::new();
    kup.run(&format!("{ONLY_WORKER} --fault F71@w1")).exits(3).says("back in service: w1");
    kup.run("abort --why later --yes").exits(0);

    let plan = kup.run(&format!("plan std/kubeadm-minor --set target=v1.37.3 {} --json", same_cluster(&kup)));
    plan.prints("w1 is in service although it failed its last node test");

    let reboot = format!("run std/node-reboot --set always=true --set which=w1 {} --yes", same_cluster(&kup));
    kup.run(&reboot).exits(3).says("the open-files limit in pods changed from 1048576 to 1024");
    kup.run("resume --accept node-test@open-files --why known --yes").exits(0);
    kup.run(&reboot).exits(0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_passes_in_a_rollback_keeps_no_regression() {
    let trial = with_fault(&with_command(UNDO, "pause"), 2, FaultKind::OpenFiles).await;
    assert_eq!(trial.begin().await, Outcome::Paused);

    trial.world(|world| world.nodes["w1"].faults.clear());
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    assert_eq!(test_annotations(&trial), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_needed_node_returns_after_a_kill_at_any_change() {
    for changes in 1.. {
        let trial = with_fault(REBOOT, 1, FaultKind::OpenFiles).await;
        if !trial.is_killed_after(changes).await {
            return assert!(changes > 5, "{changes}");
        }
        assert_eq!(trial.resume().await, Outcome::Paused, "{changes}");
        assert!(!trial.world(|world| is_cordoned(world, "w1")), "{changes}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_automatic_rollback_returns_a_needed_node() {
    let trial = with_fault(&with_command(UNDO, "rollback"), 1, FaultKind::FailedService).await;
    assert_eq!(trial.begin().await, Outcome::Compensated);

    assert!(!trial.world(|world| is_cordoned(world, "w1")));
    trial.status_has(&["back in service: w1, despite the failed node test"]);
}

#[tokio::test(start_paused = true)]
async fn a_needed_node_returns_if_the_automatic_rollback_is_impossible() {
    let playbook = with_command("retry 0", "rollback");
    let trial = with_fault(&playbook, 1, FaultKind::FailedService).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    assert!(!trial.world(|world| is_cordoned(world, "w1")));
}

#[tokio::test(start_paused = true)]
async fn a_rollback_drains_a_returned_node_and_returns_it_again() {
    let trial = with_fault(&with_command(UNDO, "pause"), 1, FaultKind::FailedService).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    tokio::time::sleep(Duration::from_secs(120)).await;

    let cordons = trial.follow(|world| is_cordoned(world, "w1"));
    tokio::time::sleep(MOMENT).await;
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    tokio::time::sleep(MOMENT * 2).await;
    assert_eq!(*lock(&cordons), [false, true, false]);
}

#[test]
fn a_returned_node_can_be_rolled_back_alone() {
    let kup = Kup::new();
    kup.run(&format!("{ONLY_WORKER} --fault F73@w1")).exits(3).says("back in service: w1");
    kup.run("rollback --node w1 --yes").exits(0).says("back in service: w1");
    assert!(status(&kup)["cordoned"].is_null());

    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes").exits(0);
}

#[test]
fn a_rollback_waits_for_the_only_api_server_before_its_node_test() {
    let kup = Kup::new();
    kup.run("upgrade v1.37.3 --sim 1+0@v1.36.8 --fault F69@cp1 --yes").exits(3);
    kup.run("runs repair cp1").exits(0);

    kup.run("rollback --node cp1 --yes").exits(0);
    assert!(status(&kup)["cordoned"].is_null());
}

#[test]
fn a_rollback_that_has_failed_the_test_is_not_the_first_proposal() {
    let kup = Kup::new();
    let is_first = || status(&kup)["next"][0].as_str().unwrap().ends_with("--node w1");
    kup.run(&format!("{ONLY_WORKER} --fault F69@w1")).exits(3);
    assert!(is_first());

    kup.run("rollback --node w1 --yes").says("cordoned by this run: w1");
    assert!(!is_first());
}

#[test]
fn a_returned_node_is_back_in_its_load_balancer() {
    let kup = Kup::new();
    let balancer = "--with std/load-balancer --set lb_leave=true --set lb_join=echo";
    let paused = kup.run(&format!("{ONLY_WORKER} --fault F73@w1 {balancer} --json")).exits(3);
    assert!(paused.stdout.contains("echo w1") && status(&kup)["unfinished"].is_null(), "{}", paused.stderr);

    kup.run("runs repair w1").exits(0);
    kup.run("resume --yes --json").exits(0).prints("true w1").prints("echo w1");
}

#[tokio::test(start_paused = true)]
async fn a_failed_node_that_a_person_has_uncordoned_is_cordoned_again() {
    for is_excluded in [false, true] {
        let trial = with_fault(REBOOT, 3, FaultKind::Firewall).await;
        assert_eq!(trial.begin().await, Outcome::Paused);
        trial.world(|world| patch(world, "nodes", "w1", json!({"spec": {"unschedulable": null}})));

        if is_excluded {
            trial.record(Event::NodeExcluded { node: "w1".into(), by: "ann".into(), why: String::new() });
        }
        assert_eq!(trial.resume().await, if is_excluded { Outcome::Done } else { Outcome::Paused });
        trial.world(|world| {
            assert!(is_cordoned(world, "w1"), "{is_excluded}");
            assert!(node(world, "w1")["metadata"]["annotations"]["kup.dev/lost"].is_string());
        });
    }
}

#[tokio::test(start_paused = true)]
async fn an_excluded_node_that_kup_cannot_cordon_gets_a_warning() {
    let mut trial = with_fault(REBOOT, 2, FaultKind::OpenFiles).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    trial.world(|world| patch(world, "nodes", "w1", json!({"spec": {"unschedulable": null}})));
    trial.record(Event::NodeExcluded { node: "w1".into(), by: "ann".into(), why: String::new() });
    permissions::refuse(&mut trial, &["/nodes/w1?&fieldManager"]);

    trial.resume().await;
    trial.status_has(&["Warning for w1: this excluded node may still receive pods"]);
}

#[test]
fn validate_cordons_no_node() {
    let kup = Kup::new();
    kup.run("upgrade v1.34.2 --sim 1+3@v1.33.4 --fault F69@w2 --set turn_off=node_test --yes").exits(0);

    let ran = kup.run(&format!("run std/validate {} --yes --json", same_cluster(&kup)));
    assert!(
        ran.stdout.contains("w2 failed its node test") && !ran.stdout.contains("/nodes/w2"),
        "{}",
        ran.stdout
    );
}

#[test]
fn a_dead_network_is_accepted_for_one_node_unless_the_user_asks_for_all() {
    let kup = Kup::new();
    let paused = kup.run("upgrade v1.37.3 --sim 1+3@v1.36.8 --fault F69@w1 --fault F69@w2 --yes").exits(3);
    let proposed =
        |said: &str| said.rsplit("--accept ").next().unwrap().split(' ').next().unwrap().to_string();

    let again = kup.run(&format!("resume --accept {} --why known --yes", proposed(&paused.stderr))).exits(3);
    let again = again.says("w2 failed its node test").says("accepted on w1: ");
    assert!(!again.stderr.contains("no failed check has reported"), "{}", again.stderr);

    let for_all = proposed(&again.stderr).replace("w2:", "");
    let done = kup.run(&format!("resume --accept {for_all} --why known --yes")).exits(0);
    done.says("accepted on w1, w2: ").says(" accepted regressions.").says("Check your workloads: ");
    for command in ["status", "report"] {
        kup.run(command).prints("accepted on w1, w2: ");
    }

    let Some(terminal) = Terminal::open(&kup, (400, 60), "kup status") else { return };
    let screen = terminal.shows("exit 0");
    assert!(!screen.contains("No workload went down"), "{screen}");
}

#[test]
fn a_rollback_returns_a_node_whose_regression_is_accepted() {
    let kup = Kup::new().with("p.kup", with_command(UNDO, "rollback"));
    let failed = kup.run("run p.kup --sim 1+3@v1.36.8 --fault F73@w1 --yes").exits(6);
    failed.says("cordoned by this run: w1").says("--accept node-test@iscsid.service");

    let resumed = kup.run("resume --accept node-test@iscsid.service --why known --yes");
    resumed.says("Rolled back").says("accepted on w1: ");
    assert!(status(&kup)["cordoned"].is_null());
}
