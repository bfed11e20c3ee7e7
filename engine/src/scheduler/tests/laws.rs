//! Steps wait, or the run pauses, if they would break a law in the current cluster.

use super::*;
use crate::event::Outcome;
use crate::law::{LiveCluster, LiveServer, ServerProblem, ServerSeverity};
use crate::problem::{Awaited, Reason};

/// Starts a run that enforces the laws.
fn started(elements: &[Element]) -> TestDriver {
    let mut driver = TestDriver::new(&plan(OnFailure::Pause(String::new()), elements));
    start(&mut driver);
    driver
}

fn start(driver: &mut TestDriver) {
    driver.scheduler.enforce_laws(&Default::default());
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
}

/// Lets a step take a node out of service.
fn takes_out(step: &mut Step, node: &str) {
    step.effect = Effect::DisruptsNode;
    step.node = Some(node.to_string());
}

fn drain_cp1() -> Element {
    Element::Step("drain", |step| takes_out(step, "cp1"))
}

fn drain_w1() -> Element {
    Element::Step("drain worker", |step| takes_out(step, "w1"))
}

fn drain_w4() -> Element {
    Element::Step("drain w4", |step| takes_out(step, "w4"))
}

/// Returns a cluster with three control plane nodes, in which these nodes are out of service.
fn without(nodes: &[&str]) -> Option<LiveCluster> {
    let server = |node: &str| LiveServer {
        node: node.to_string(),
        version: None,
        problem: nodes
            .contains(&node)
            .then(|| ServerProblem::new(ServerSeverity::Node, format!("{node} is not ready"))),
    };
    let workers = nodes.iter().filter(|node| node.starts_with('w'));
    Some(LiveCluster {
        control_plane: ["cp1", "cp2", "cp3"].map(server).into(),
        workers: ["w1", "w2", "w3", "w4"].map(String::from).into(),
        failed_workers: workers.map(|node| node.to_string()).collect(),
        ..LiveCluster::default()
    })
}

/// Returns a healthy cluster in which only these nodes are not cordoned.
fn schedulable(nodes: &[&str]) -> Option<LiveCluster> {
    let schedulable = nodes.iter().map(|node| node.to_string()).collect();
    Some(LiveCluster { schedulable, ..without(&[])? })
}

/// Answers the request for the state of the cluster.
fn answer(driver: &mut TestDriver, cluster: Option<LiveCluster>) {
    let at = driver.operations.iter().position(|operation| *operation == Operation::ReadCluster);
    driver.operations.remove(at.unwrap_or_else(|| panic!("asked: {:?}", driver.asked())));
    driver.put(Input::ClusterRead(cluster));
}

#[test]
fn a_control_plane_node_waits_until_the_other_one_is_back() {
    let mut driver = started(&[drain_cp1()]);
    driver.start("drain");
    assert_eq!(driver.asked(), ["read cluster"]);
    answer(&mut driver, without(&["cp2"]));
    let reason = "cp2 is not ready (safety rule one-control-plane-at-a-time)";
    assert!(matches!(driver.last(), Event::StepWaiting { reason: found, .. } if **found == *reason));
    assert!(driver.asked().is_empty());
    driver.tick();
    assert_eq!((driver.now, driver.asked()), (15_000, vec!["read cluster".to_string()]));
    answer(&mut driver, without(&[]));
    assert_eq!(driver.asked(), ["probe drain 1"], "the node may have changed in the meantime");
    driver.start("drain");
    assert_eq!(driver.asked(), ["start drain 1"]);
    assert_eq!(driver.scheduler.state().step(StepId(0)).reason, "");
}

#[test]
fn a_control_plane_node_goes_out_of_service_only_after_a_new_look() {
    let mut driver =
        started(&[drain_cp1(), Element::Step("reboot", |step| takes_out(step, "cp2")), drain_w1()]);
    driver.start("drain");
    answer(&mut driver, without(&[]));
    driver.now = 15_000;
    driver.answer("drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.start("reboot");
    assert_eq!(driver.asked(), ["read cluster"], "cp1 may not be back yet");
    answer(&mut driver, without(&[]));
    driver.now = 20_000;
    driver.answer("reboot", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.start("drain worker");
    assert_eq!(driver.asked(), ["start drain worker 1"], "workers share a state");
}

#[test]
fn a_run_that_can_only_wait_pauses_and_a_resumed_run_looks_again() {
    let mut driver = started(&[drain_cp1()]);
    driver.start("drain");
    while driver.scheduler.is_active() {
        answer(&mut driver, without(&["cp2"]));
        if driver.scheduler.is_active() {
            driver.tick();
        }
    }
    assert_eq!(driver.now, 5 * 60 * 1000);
    assert_eq!(
        driver.paused(),
        "`drain` cannot start: cp2 is not ready (safety rule one-control-plane-at-a-time); repair cp2, then run `kup resume`"
    );
    let mut driver = driver.restarted();
    start(&mut driver);
    driver.start("drain");
    answer(&mut driver, without(&[]));
    assert_eq!(driver.asked(), ["start drain 1"]);
}

#[test]
fn a_run_does_not_pause_while_it_retries_another_step() {
    let retried = Element::Step("a", |step| step.retry = Retry { times: 1, min: 600_000, max: 600_000 });
    let mut driver = started(&[Element::Parallel(vec![drain_cp1(), retried])]);
    driver.start("drain");
    driver.fail("a", Failure::transient("no route"));
    while driver.now < 600_000 {
        answer(&mut driver, without(&["cp2"]));
        assert!(driver.scheduler.is_active(), "after {} ms", driver.now);
        driver.tick();
    }
    driver.ok("a");
    answer(&mut driver, without(&["cp2"]));
    assert!(driver.paused().starts_with("`drain` cannot start: cp2 is not ready"), "{}", driver.paused());
}

#[test]
fn an_api_that_does_not_answer_stops_no_step_but_ends_no_conflict_either() {
    let mut driver = started(&[drain_cp1()]);
    driver.start("drain");
    answer(&mut driver, None);
    assert_eq!(driver.asked(), ["start drain 1"]);
    let mut driver = started(&[drain_cp1()]);
    driver.start("drain");
    answer(&mut driver, without(&["cp2"]));
    driver.tick();
    answer(&mut driver, None);
    assert!(driver.asked().is_empty());
}

#[test]
fn an_interrupted_run_does_not_wait_for_a_held_step() {
    let mut driver = started(&[drain_cp1()]);
    driver.start("drain");
    answer(&mut driver, without(&["cp2"]));
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.paused(), "interrupted by ana");
}

#[test]
fn a_step_that_a_law_holds_can_be_skipped() {
    let skip = || Input::Skip { step: StepId(0), by: "ana".into(), why: "cp2 is broken".into() };
    let held = || {
        let mut driver = started(&[drain_cp1(), step("next")]);
        driver.start("drain");
        answer(&mut driver, without(&["cp2"]));
        driver
    };
    let mut driver = held();
    driver.put(skip());
    driver.ok("next");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    // The same in a run that has paused.
    let mut driver = held();
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    let mut driver = driver.restarted();
    driver.put(skip());
    start(&mut driver);
    driver.ok("next");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_kubelet_that_waits_for_its_api_server_names_the_skipped_upgrade() {
    let upgrade = Element::Step("upgrade", |step| {
        step.action = "kubeadm upgrade node".to_string();
        step.ensures = vec!["apiserver(cp1)".into()];
    });
    let install = Element::Step("install", |step| step.ensures = vec!["kubelet_installed(cp1)".into()]);
    let old = || {
        let mut cluster = without(&[]).unwrap();
        cluster.control_plane[0].version = "v1.33.4".parse().ok();
        Some(cluster)
    };
    for (is_skipped, fix) in [
        (true, "`upgrade` was skipped: perform `kubeadm upgrade node` on cp1 manually"),
        (false, "find out what changed cp1 and fix it"),
    ] {
        let mut driver = started(&[upgrade.clone(), install.clone()]);
        driver.start("upgrade");
        if is_skipped {
            driver.put(Input::Skip { step: StepId(0), by: "ana".into(), why: "by hand".into() });
        } else {
            answer(&mut driver, old());
            driver.answer("upgrade", |step, attempt| Input::Done(step, attempt, Value::None.into()));
            driver.now = 30_000;
        }
        driver.start("install");
        while driver.scheduler.is_active() {
            answer(&mut driver, old());
            if driver.scheduler.is_active() {
                driver.tick();
            }
        }
        let reason = "the kubelet on cp1 would move to v1.34, but the API server on cp1 runs v1.33 (safety rule no-skew)";
        assert_eq!(
            driver.paused(),
            format!("`install` cannot start: {reason}; {fix}, then run `kup resume`")
        );
    }
}

#[test]
fn failed_workers_use_places_of_the_batch() {
    let lane = |name: &str, takes: fn(&mut Step)| (name.to_string(), vec![Element::Step("drain", takes)]);
    let lanes = vec![
        lane("w1", |step| takes_out(step, "w1")),
        lane("w2", |step| takes_out(step, "w2")),
        lane("w3", |step| takes_out(step, "w3")),
        lane("w4", |step| takes_out(step, "w4")),
    ];
    let mut driver = started(&[Element::Each(lanes, vec![2], 0, 0)]);
    driver.start("w1/drain");
    driver.start("w2/drain");
    answer(&mut driver, without(&["w4"]));
    assert_eq!(driver.asked(), ["start w1/drain 1"], "two workers are out of service: w1 and w4");
    // The first worker is back. The third lane opens, and its worker waits for the second one.
    driver.answer("w1/drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.tick();
    answer(&mut driver, without(&["w4"]));
    assert_eq!(driver.asked(), ["probe w3/drain 1", "probe w2/drain 1"]);
    driver.start("w2/drain");
    driver.start("w3/drain");
    assert!(driver.asked().iter().all(|asked| asked != "start w3/drain 1"));
    // A node that has failed can be drained.
    driver.answer("w2/drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.start("w4/drain");
    assert!(driver.asked().contains(&"start w4/drain 1".to_string()), "{:?}", driver.asked());
}

#[test]
fn a_lane_needs_a_place_each_time_it_takes_its_worker_out_of_service() {
    let lane = |name: &str, takes: fn(&mut Step)| {
        (name.to_string(), vec![Element::Step("upgrade", takes), Element::Step("drain", takes)])
    };
    let lanes = vec![
        lane("w1", |step| takes_out(step, "w1")),
        lane("w2", |step| takes_out(step, "w2")),
        lane("w3", |step| takes_out(step, "w3")),
    ];
    let mut driver = started(&[Element::Each(lanes, vec![2], 0, 0)]);
    driver.start("w1/upgrade");
    driver.start("w2/upgrade");
    answer(&mut driver, without(&[]));
    driver.answer("w1/upgrade", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.answer("w2/upgrade", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    // w3 fails with the kup on it. Another process continues the run, and both other workers are in service.
    let mut driver = driver.restarted();
    start(&mut driver);
    driver.start("w1/drain");
    driver.start("w2/drain");
    answer(&mut driver, without(&["w3"]));
    assert_eq!(driver.asked(), ["start w1/drain 1"]);
}

#[test]
fn a_failed_worker_counts_if_it_is_in_the_run() {
    let others = vec![("w2".to_string(), vec![Element::Step("drain", |step| takes_out(step, "w2"))])];
    let alone = Element::Step("reboot", |step| takes_out(step, "w2"));
    let upgraded_before = || {
        Element::Step("reboot w4", |step| {
            takes_out(step, "w4");
            step.work = ExpectedWork::Done("it runs the new version".into());
        })
    };
    for (next, key, limit) in [
        (Element::Each(others, vec![1], 0, 0), "w2/drain", "`batch` allows only 1 out of service"),
        (alone, "reboot", "without an `each`, only one worker may be out of service"),
    ] {
        let mut driver = started(&[upgraded_before(), drain_w1(), next]);
        driver.confirm("reboot w4");
        driver.start("drain worker");
        answer(&mut driver, without(&["w4"]));
        assert_eq!(driver.asked(), ["start drain worker 1"], "the run has no work on w4");
        driver.answer("drain worker", |step, attempt| Input::Done(step, attempt, Value::None.into()));
        driver.now = 30_000;
        driver.start(key);
        answer(&mut driver, without(&["w1", "w4"]));
        let reason = format!("w1 is NotReady, and {limit} (safety rule budget)");
        assert!(matches!(driver.last(), Event::StepWaiting { reason: found, .. } if **found == *reason));
    }
}

#[test]
fn a_worker_that_has_left_the_cluster_uses_no_place() {
    let [drain, install, _] = upgrade_w1();
    let lanes = vec![
        ("w1".to_string(), vec![drain, install]),
        ("w2".to_string(), vec![Element::Step("drain", |step| takes_out(step, "w2"))]),
    ];
    let mut driver = started(&[Element::Each(lanes, vec![2], 0, 0), drain_w4()]);
    driver.start("w1/drain");
    answer(&mut driver, without(&[]));
    driver.answer("w1/drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.answer("w1/install", |step, attempt| Input::NodeGone(step, attempt, Failure::last("no route")));
    driver.now = 30_000;
    driver.start("w2/drain");
    let mut cluster = without(&["w4"]).unwrap();
    cluster.workers.remove("w1");
    answer(&mut driver, Some(cluster));
    assert_eq!(driver.asked(), ["start w2/drain 1"]);
}

#[test]
fn an_each_within_the_lane_of_a_worker_has_no_places() {
    let restart = vec![Element::Step("restart", |step| takes_out(step, "w1"))];
    let parts = Element::Each(vec![("a".to_string(), restart)], vec![1], 0, 0);
    let lanes = vec![("w1".to_string(), vec![parts])];
    let mut driver = started(&[Element::Each(lanes, vec![2], 0, 0), drain_w4()]);
    driver.start("w1/a/restart");
    answer(&mut driver, without(&["w4"]));
    assert_eq!(driver.asked(), ["start w1/a/restart 1"]);
}

/// Returns the steps `drain`, `install` and `uncordon` of a worker.
fn upgrade_w1() -> [Element; 3] {
    let drain = Element::Step("drain", |step| {
        takes_out(step, "w1");
        step.ensures = vec!["drained(w1)".into()];
        step.args = Arc::new([("grace".to_string(), Value::Number(1))].into());
    });
    let install = Element::Step("install", |step| {
        step.node = Some("w1".to_string());
        step.needs = vec!["drained(w1)".into()];
    });
    let uncordon = Element::Step("uncordon", |step| {
        step.undo = Undo::Nothing;
        step.ends = vec!["drained(w1)".into()];
    });
    [drain, install, uncordon]
}

#[test]
fn a_node_that_another_tool_has_uncordoned_is_drained_again() {
    let [drain, install, uncordon] = upgrade_w1();
    let restart = Element::Step("restart", |step| step.needs = vec!["drained(w1)".into()]);
    let mut driver = started(&[drain, install, restart, uncordon]);
    driver.start("drain");
    answer(&mut driver, schedulable(&["w1"]));
    driver.now = 10_000;
    driver.answer("drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.start("install");
    assert_eq!(driver.asked(), ["start install 1"], "the state of the cluster is older than the drain");
    driver.now = 60_000;
    driver.answer("install", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.start("restart");
    answer(&mut driver, schedulable(&["w1"]));
    assert_eq!(driver.asked(), ["drain again for restart 1"]);
    let calls = driver.scheduler.calls(&driver.operations[0], &|_, _| false).unwrap();
    assert_eq!(calls[0].args.keys().collect::<Vec<_>>(), ["grace"]);
    driver.now = 70_000;
    driver.answer("restart", Input::DrainedAgain);
    driver.start("restart");
    assert_eq!(driver.asked(), ["start restart 1"]);
    driver.answer("restart", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.ok("uncordon");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_small_cluster_notices_an_uncordon_just_before_a_restart() {
    let small = |nodes| Some(LiveCluster { is_small: true, ..schedulable(nodes)? });
    let [drain, install, uncordon] = upgrade_w1();
    let mut driver = started(&[drain, install, uncordon]);
    driver.start("drain");
    answer(&mut driver, small(&["w1"]));
    driver.now = 1_000;
    driver.answer("drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));

    driver.now = 2_000;
    driver.start("install");
    answer(&mut driver, small(&["w1"]));
    assert_eq!(driver.asked(), ["drain again for install 1"]);
}

#[test]
fn a_resumed_run_starts_no_step_on_a_node_that_it_cannot_drain_again() {
    let [drain, _, uncordon] = upgrade_w1();
    let install = Element::Step("install", |step| {
        step.needs = vec!["drained(w1)".into()];
        step.timeout = 1_000;
        step.retry.times = 3;
    });
    let mut driver = started(&[drain, install, uncordon]);
    driver.start("drain");
    answer(&mut driver, schedulable(&[]));
    driver.answer("drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    let mut driver = driver.restarted();
    start(&mut driver);
    driver.start("install");
    answer(&mut driver, schedulable(&[]));
    assert_eq!(driver.asked(), ["drain again for install 1"], "a cordoned node can have pods");
    driver.put(Input::Waiting(StepId(1), 1, "pod a".into()));
    driver.tick();
    assert_eq!(driver.now, 60_000, "the drain has its own timeout");
    assert_eq!(driver.paused(), "`install` failed: timed out after 1m, waiting for pod a");
    assert_eq!(driver.asked()[1..], ["cancel install 1"], "there is nothing to undo");
    let mut driver = driver.restarted();
    start(&mut driver);
    driver.start("install");
    answer(&mut driver, None);
    assert_eq!(driver.asked(), ["start install 2"], "the step may repair the API");
}

#[test]
fn the_second_interrupt_ends_a_repeated_drain() {
    let [drain, _, uncordon] = upgrade_w1();
    let install = Element::Step("install", |step| {
        step.needs = vec!["drained(w1)".into()];
        step.long = true;
    });
    let mut driver = started(&[drain, install, uncordon]);
    driver.start("drain");
    answer(&mut driver, schedulable(&["w1"]));
    driver.answer("drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.now = 60_000;
    driver.start("install");
    answer(&mut driver, schedulable(&["w1"]));
    let interrupt = || Input::Interrupt { by: "ana".into(), why: String::new() };
    driver.put(interrupt());
    assert!(driver.scheduler.is_active(), "the first one waits for the drain");
    driver.put(interrupt());
    assert_eq!(driver.paused(), "interrupted by ana");
    assert_eq!(driver.asked(), ["drain again for install 1", "cancel install 1"]);
}

#[test]
fn a_node_that_is_in_service_again_needs_a_place_again() {
    let lane = |name: &str, steps: Vec<Element>| (name.to_string(), steps);
    let w2 = Element::Step("drain", |step| takes_out(step, "w2"));
    let lanes = vec![lane("w1", upgrade_w1().into()), lane("w2", vec![w2])];
    let mut driver = started(&[Element::Each(lanes, vec![1], 0, 0)]);
    driver.start("w1/drain");
    answer(&mut driver, without(&[]));
    driver.answer("w1/drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
    driver.now = 60_000;
    driver.start("w1/install");
    // w2 has failed, and a person has uncordoned w1 because of this.
    let cluster = LiveCluster { schedulable: ["w1".to_string()].into(), ..without(&["w2"]).unwrap() };
    answer(&mut driver, Some(cluster));
    let reason = "w2 is NotReady, and `batch` allows only 1 out of service (safety rule budget)";
    assert!(matches!(driver.last(), Event::StepWaiting { reason: found, .. } if **found == *reason));
    driver.tick();
    answer(&mut driver, without(&["w2"]));
    assert_eq!(driver.asked(), ["probe w1/install 1"], "w1 is still drained");
}

#[test]
fn a_drain_that_was_excluded_is_repeated_only_if_the_node_was_drained_before_the_run() {
    let [_, install, uncordon] = upgrade_w1();
    let drain = Element::Step("drain", |step| {
        step.ensures = vec!["drained(w1)".into()];
        step.work = ExpectedWork::NotNeeded("no later step needs drained(w1)".to_string());
    });
    let mut driver = started(&[drain, install, uncordon]);
    driver.start("install");
    answer(&mut driver, schedulable(&["w1"]));
    assert_eq!(driver.asked(), ["drain again for install 1"]);
    driver.answer("install", Input::DrainedAgain);
    driver.start("install");
    assert_eq!(driver.asked(), ["start install 1"], "no time passes if the node is empty");

    let mut driver = started(&upgrade_w1());
    driver.start("drain");
    answer(&mut driver, schedulable(&["w1"]));
    driver.answer("drain", |step, attempt| Input::Failed(step, attempt, Failure::last("no")));
    driver.back("drain");
    driver.put(Input::Skip { step: StepId(0), by: "ana".into(), why: "it has no pods".into() });
    let mut driver = driver.restarted();
    start(&mut driver);
    driver.start("install");
    answer(&mut driver, schedulable(&["w1"]));
    assert_eq!(driver.asked(), ["start install 1"], "a person has decided this");
    driver.answer("install", |step, attempt| Input::Failed(step, attempt, Failure::last("no")));
    let undo = driver.operations.back();
    assert!(matches!(undo, Some(Operation::Undo { step: StepId(1), drain: None, .. })), "{undo:?}");
}

#[test]
fn a_node_that_was_drained_before_the_run_and_again_in_it_is_uncordoned() {
    let [_, install, _] = upgrade_w1();
    let drain = Element::Step("drain", |step| {
        step.ensures = vec!["drained(w1)".into()];
        step.work = ExpectedWork::NotNeeded("no later step needs drained(w1)".to_string());
    });
    let uncordon = Element::Step("uncordon", |step| {
        step.ends = vec!["drained(w1)".into()];
        step.work = ExpectedWork::Done("cordoned by another client".into());
    });
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[drain, install, uncordon]));
    plan.holds = vec!["drained(w1)".into()];
    let mut driver = TestDriver::new(&Arc::new(plan));
    start(&mut driver);
    driver.start("install");
    answer(&mut driver, schedulable(&["w1"]));
    driver.answer("install", Input::DrainedAgain);
    driver.ok("install");
    driver.start("uncordon");
    assert!(matches!(driver.journal[driver.journal.len() - 2].1, Event::UnplannedWork { .. }));
    driver.ok("uncordon");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_node_that_cannot_be_drained_again_stays_as_it_is_until_the_next_rollback() {
    let lanes = vec![("w2".to_string(), vec![step("restart")]), ("w1".to_string(), upgrade_w1().into())];
    let elements = [step("first"), Element::Each(lanes, vec![1], 0, 0)];
    let mut driver = TestDriver::started(&plan(OnFailure::Pause(String::new()), &elements));
    for key in ["first", "w2/restart", "w1/drain", "w1/install", "w1/uncordon"] {
        driver.ok(key);
    }
    let roll_back = || Input::Rollback { by: "ana".into(), why: String::new() };
    driver.put(roll_back());
    assert!(matches!(driver.operations[0], Operation::Undo { drain: Some(StepId(2)), .. }));
    let blocked = Failure::last("w1 must be drained first: pod a");
    driver.answer("w1/install", |step, attempt| Input::Undone(step, attempt, Err(blocked)));
    assert_eq!(driver.asked(), ["undo w2/restart 1"], "the other node continues");
    driver.back("w2/restart");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    let left: Vec<u32> = (0..5).filter(|id| driver.scheduler.can_undo(StepId(*id))).collect();
    assert_eq!(left, [0, 2, 3], "the failed undo keeps what its step was built on");

    let mut driver = driver.restarted();
    driver.put(roll_back());
    for key in ["w1/install", "w1/drain", "first"] {
        driver.back(key);
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

/// Returns a plan that upgrades workers in batches, after a step for all of them.
fn upgrade_workers(workers: &[&str], batch: usize) -> Arc<Plan> {
    let steps = ["drain", "install", "uncordon", "label"].map(step);
    let lanes = workers.iter().map(|node| (node.to_string(), steps.to_vec())).collect();
    let elements = [step("first"), Element::Each(lanes, vec![batch], 0, 0)];
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &elements));
    for step in &mut plan.steps {
        let Some((node, name)) = step.key.split_once('/') else { continue };
        let claims = vec![format!("drained({node})").into()];
        step.node = Some(node.to_string());
        match name {
            "drain" => step.ensures = claims,
            "install" => step.needs = claims,
            "uncordon" => (step.undo, step.ends) = (Undo::Nothing, claims),
            _ => {}
        }
    }
    Arc::new(plan)
}

/// Lets all undos succeed, and returns their steps in order.
fn undo_all(driver: &mut TestDriver) -> Vec<String> {
    let mut order = Vec::new();
    while let Some(next) = driver.asked().first().cloned() {
        let key = next.split(' ').nth(1).expect("a key").to_string();
        driver.back(&key);
        order.push(key);
    }
    order
}

#[test]
fn after_a_blocked_drain_a_rollback_drains_no_other_node() {
    let mut driver = TestDriver::started(&upgrade_workers(&["w1", "w2", "w3"], 1));
    driver.ok("first");
    for node in ["w1", "w2", "w3"] {
        for name in ["drain", "install", "uncordon", "label"] {
            driver.ok(&format!("{node}/{name}"));
        }
    }
    let roll_back = || Input::Rollback { by: "ana".into(), why: String::new() };
    driver.put(roll_back());
    driver.back("w3/label");
    // The second rollback starts with the same node, and ends in the same way.
    for _ in 0..2 {
        let blocked = Failure::last("w3 must be drained first: pod a");
        driver.answer("w3/install", |step, attempt| Input::Undone(step, attempt, Err(blocked)));
        assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
        let has_started = |id: &StepId| driver.scheduler.state().step(*id).undo_attempt > 0;
        let started: Vec<StepId> = driver.scheduler.plan().ids().filter(has_started).collect();
        assert_eq!(started, [driver.id("w3/install"), driver.id("w3/label")]);
        driver = driver.restarted();
        driver.put(roll_back());
    }
    let order = [
        "w3/install",
        "w3/drain",
        "w2/label",
        "w2/install",
        "w2/drain",
        "w1/label",
        "w1/install",
        "w1/drain",
        "first",
    ];
    assert_eq!(undo_all(&mut driver), order);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn after_a_failed_undo_the_nodes_that_are_out_of_service_are_still_returned() {
    let mut driver = TestDriver::started(&upgrade_workers(&["w1", "w2", "w3"], 3));
    for key in ["first", "w1/drain", "w1/install", "w1/uncordon", "w1/label"] {
        driver.ok(key);
    }
    for key in ["w2/drain", "w3/drain", "w2/install", "w3/install"] {
        driver.ok(key);
    }
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.start("w2/uncordon");
    driver.start("w3/uncordon");
    let failure = Failure::last("no package");
    driver.answer("w3/install", |step, attempt| Input::Undone(step, attempt, Err(failure)));
    assert_eq!(undo_all(&mut driver), ["w2/install", "w2/drain"], "w1 is in service");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn a_node_that_a_user_has_excluded_does_not_stop_the_rollback_of_the_others() {
    let mut driver = TestDriver::started(&upgrade_workers(&["w1", "w2"], 1));
    for key in ["first", "w1/drain", "w1/install", "w1/uncordon", "w1/label", "w2/drain"] {
        driver.ok(key);
    }
    let lost = || Failure::last("no route to w2");
    driver.fail("w2/install", lost());
    driver.answer("w2/install", |step, attempt| Input::Undone(step, attempt, Err(lost())));
    driver.put(Input::ExcludeNode { node: "w2".into(), by: "ana".into(), why: String::new() });
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.answer("w2/install", |step, attempt| Input::Undone(step, attempt, Err(lost())));
    assert_eq!(undo_all(&mut driver), ["w1/label", "w1/install", "w1/drain", "first"]);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    let mut driver = driver.restarted();
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(undo_all(&mut driver), ["w2/install", "w2/drain"], "only this node is left");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn after_a_failed_undo_on_an_excluded_node_the_other_steps_of_its_lane_stay_done() {
    // For example, a load balancer must not send requests to a lost node again.
    let install = Element::Step("install", |step| step.node = Some("w1".to_string()));
    let lanes = vec![("w1".to_string(), vec![step("balancer"), install])];
    let elements = [step("first"), Element::Each(lanes, vec![1], 0, 0)];
    let mut driver = TestDriver::started(&plan(OnFailure::Pause(String::new()), &elements));
    driver.ok("first");
    driver.ok("w1/balancer");
    let lost = || Failure::last("no route to w1");
    driver.fail("w1/install", lost());
    driver.answer("w1/install", |step, attempt| Input::Undone(step, attempt, Err(lost())));
    driver.put(Input::ExcludeNode { node: "w1".into(), by: "ana".into(), why: String::new() });
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.answer("w1/install", |step, attempt| Input::Undone(step, attempt, Err(lost())));
    assert_eq!(undo_all(&mut driver), ["first"]);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn a_resumed_rollback_continues_with_the_node_that_it_has_drained() {
    let mut driver = TestDriver::started(&upgrade_workers(&["w1", "w2"], 2));
    driver.ok("first");
    for name in ["drain", "install", "uncordon", "label"] {
        for node in ["w1", "w2"] {
            driver.ok(&format!("{node}/{name}"));
        }
    }
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.back("w2/label");
    driver.back("w2/install");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    let order = ["w2/drain", "w1/label", "w1/install", "w1/drain", "first"];
    assert_eq!(undo_all(&mut driver), order);
}

#[test]
fn a_node_that_a_rollback_drains_again_is_out_of_service_until_it_is_uncordoned() {
    let out = |driver: &TestDriver| -> Vec<String> {
        driver.scheduler.state().out_of_service.nodes().map(str::to_string).collect()
    };
    let roll_back = || Input::Rollback { by: "ana".into(), why: String::new() };
    let mut driver = TestDriver::started(&upgrade_workers(&["w1", "w2"], 1));
    driver.ok("first");
    for node in ["w1", "w2"] {
        for name in ["drain", "install", "uncordon", "label"] {
            driver.ok(&format!("{node}/{name}"));
        }
    }
    driver.put(roll_back());
    driver.back("w2/label");
    assert_eq!(out(&driver), [""; 0]);
    let reason = Reason::from("another drain").awaiting(Awaited::AnotherDrain);
    driver.put(Input::Waiting(driver.id("w2/install"), 1, reason));
    assert_eq!(out(&driver), ["w2"]);

    // kup is killed during the drain.
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(out(&driver), ["w2"]);
    let undo = &driver.operations[0];
    assert!(matches!(undo, Operation::Undo { is_drained: false, .. }), "the drain is incomplete: {undo:?}");
    let blocked = Failure::last("w2 must be drained first: pod a");
    driver.answer("w2/install", |step, attempt| Input::Undone(step, attempt, Err(blocked)));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });

    let mut driver = driver.restarted();
    driver.put(roll_back());
    driver.back("w2/install");
    assert_eq!(out(&driver), ["w2"]);
    driver.back("w2/drain");
    assert_eq!(out(&driver), [""; 0]);
}

#[test]
fn an_undo_gets_the_drain_that_its_step_needed() {
    let plan = plan(OnFailure::Rollback, &upgrade_w1());
    for is_drained in [true, false] {
        let mut driver = TestDriver::started(&plan);
        driver.ok("drain");
        driver.ok("install");
        if is_drained {
            driver.fail("uncordon", Failure::last("no"));
        } else {
            driver.start("uncordon");
            driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
            driver.answer("uncordon", |step, attempt| Input::Done(step, attempt, Value::None.into()));
        }
        let operation = driver.operations.back().unwrap();
        let Operation::Undo { step: StepId(1), is_drained: known, .. } = operation else {
            panic!("asked: {:?}", driver.asked());
        };
        assert_eq!(*known, is_drained);
        let calls = driver.scheduler.calls(operation, &|_, _| false).unwrap();
        assert_eq!(
            calls.iter().map(|call| call.args.len()).collect::<Vec<_>>(),
            [1, 0],
            "the drain comes first"
        );
        driver.tick();
        assert_eq!(driver.now, 120_000, "both steps have their time");
    }
}
