//! Before a step takes a control plane node or a member of etcd away, the run asks the others.

use dsl::program::VerbKind;

use super::*;
use crate::inventory::{Inventory, Node};
use crate::law::{LiveCluster, LiveServer, ServerProblem, ServerSeverity};

const SERVERS: [&str; 3] = ["cp1", "cp2", "cp3"];

/// Starts a run on a cluster with three control plane nodes.
fn started(elements: &[Element]) -> TestDriver {
    let node = |name: &str| Node { name: name.into(), control_plane: true, etcd: true, ..Node::default() };
    let nodes = SERVERS.map(|name| (name.to_string(), node(name))).into();
    let mut driver = TestDriver::new(&plan(OnFailure::Pause(String::new()), elements));
    driver.scheduler.enforce_laws(&Inventory { nodes, ..Inventory::default() });
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver
}

fn disrupts(step: &mut Step, node: &str) {
    step.effect = Effect::DisruptsNode;
    step.node = Some(node.to_string());
}

fn reboot() -> Element {
    Element::Step("work", |step| disrupts(step, "cp1"))
}

fn command() -> Element {
    Element::Step("work", |step| (step.kind, step.node) = (VerbKind::Command, Some("cp1".to_string())))
}

fn stop_cp2() -> Element {
    Element::Step("stop", |step| {
        disrupts(step, "cp2");
        step.ensures = vec!["stopped(cp2)".into()];
    })
}

/// Returns a cluster in which some servers have problems.
fn with(problems: &[(&str, ServerSeverity)]) -> LiveCluster {
    let server = |node: &str| {
        let severity = problems.iter().find(|(name, _)| *name == node).map(|(_, severity)| *severity);
        let problem = severity.map(|severity| ServerProblem::new(severity, format!("{node} is broken")));
        LiveServer { node: node.to_string(), version: None, problem }
    };
    let workers = ["w1", "w2"].map(String::from).into();
    LiveCluster { control_plane: SERVERS.map(server).into(), workers, ..LiveCluster::default() }
}

/// Answers the only operation, which must be the expected one.
fn answer(driver: &mut TestDriver, expected: &str, cluster: Option<LiveCluster>) {
    assert_eq!(driver.asked(), [expected]);
    driver.operations.clear();
    driver.put(Input::ClusterRead(cluster));
}

/// Returns whether the first step of a run starts in a cluster.
fn starts(elements: &[Element], cluster: Option<LiveCluster>) -> bool {
    let mut driver = started(elements);
    driver.start("work");
    answer(&mut driver, "ask servers", cluster);
    driver.asked() == ["start work 1"]
}

fn finish(driver: &mut TestDriver, key: &str) {
    driver.answer(key, |step, attempt| Input::Done(step, attempt, Value::None.into()));
}

#[test]
fn no_answer_means_no() {
    for element in [reboot, command] {
        assert!(starts(&[element()], Some(with(&[]))));
        assert!(!starts(&[element()], None));
        assert!(!starts(&[element()], Some(with(&[("cp3", ServerSeverity::Unknown)]))));
        assert!(!starts(&[element()], Some(with(&SERVERS.map(|node| (node, ServerSeverity::Unknown))))));
    }
}

#[test]
fn the_servers_decide_while_the_api_does_not_answer() {
    let silent = |problems| Some(LiveCluster { is_api_silent: true, ..with(problems) });
    assert!(starts(&[reboot()], silent(&[])));
    let mut driver = started(&[reboot()]);
    driver.start("work");
    answer(&mut driver, "ask servers", silent(&[("cp3", ServerSeverity::Member)]));
    driver.tick();
    answer(&mut driver, "ask servers", silent(&[]));
    assert_eq!(driver.asked(), ["probe work 1"]);
}

#[test]
fn only_a_server_with_the_worst_problem_can_be_repaired() {
    for (own, other, expected) in [
        (ServerSeverity::Member, ServerSeverity::Member, true),
        (ServerSeverity::Member, ServerSeverity::Unknown, true),
        (ServerSeverity::ApiServer, ServerSeverity::ApiServer, true),
        (ServerSeverity::ApiServer, ServerSeverity::Node, true),
        // Its own member still counts for the quorum.
        (ServerSeverity::Node, ServerSeverity::Member, false),
        (ServerSeverity::ApiServer, ServerSeverity::Member, false),
        (ServerSeverity::ApiServer, ServerSeverity::Unknown, false),
        (ServerSeverity::Etcd, ServerSeverity::Member, false),
        (ServerSeverity::Etcd, ServerSeverity::Etcd, false),
    ] {
        let cluster = with(&[("cp1", own), ("cp3", other)]);
        assert_eq!(starts(&[reboot()], Some(cluster)), expected, "{own:?} and {other:?}");
    }
    let alarm = with(&SERVERS.map(|node| (node, ServerSeverity::Etcd)));
    assert!(starts(&[command()], Some(alarm)), "a command can repair etcd as a whole");
}

#[test]
fn the_removal_of_a_member_waits_for_the_others() {
    let remove = || Element::Step("work", |step| step.ensures = vec!["left(cp1)".into()]);
    assert!(!starts(&[remove()], Some(with(&[("cp3", ServerSeverity::Member)]))));
    assert!(starts(&[remove()], Some(with(&[("cp1", ServerSeverity::Member)]))));
}

#[test]
fn a_server_that_the_plan_stops_counts_until_the_run_has_stopped_it() {
    let broken = || Some(with(&[("cp2", ServerSeverity::Member)]));
    assert!(!starts(&[reboot(), stop_cp2()], broken()));
    let restore = Element::Step("restore", |step| step.kind = VerbKind::Restore);
    assert!(starts(&[reboot(), stop_cp2(), restore], broken()), "the restore repairs it");
    let mut driver = started(&[stop_cp2(), reboot()]);
    driver.start("stop");
    answer(&mut driver, "ask servers", Some(with(&[])));
    finish(&mut driver, "stop");
    driver.now = 1000;
    driver.start("work");
    answer(&mut driver, "ask servers", broken());
    assert_eq!(driver.asked(), ["start work 1"]);
}

#[test]
fn a_state_for_a_worker_is_not_enough_for_a_server() {
    let drain = Element::Step("drain", |step| disrupts(step, "w1"));
    let mut driver = started(&[Element::Parallel(vec![drain, reboot()])]);
    driver.start("drain");
    driver.start("work");
    answer(&mut driver, "read cluster", Some(with(&[])));
    assert_eq!(driver.asked(), ["start drain 1", "ask servers"]);
}

#[test]
fn a_verb_that_undoes_its_step_waits_for_the_others() {
    let mut driver = started(&[reboot()]);
    driver.start("work");
    answer(&mut driver, "ask servers", Some(with(&[])));
    finish(&mut driver, "work");
    driver.now = 1000;
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    answer(&mut driver, "ask servers", Some(with(&[("cp3", ServerSeverity::Member)])));
    driver.tick();
    answer(&mut driver, "ask servers", Some(with(&[])));
    assert_eq!(driver.asked(), ["undo work 1"]);
}

#[test]
fn in_a_small_cluster_each_worker_has_a_new_state() {
    let first = Element::Step("first", |step| disrupts(step, "w1"));
    let second = Element::Step("second", |step| disrupts(step, "w2"));
    let mut driver = started(&[first, second]);
    driver.start("first");
    answer(&mut driver, "read cluster", Some(LiveCluster { is_small: true, ..with(&[]) }));
    finish(&mut driver, "first");
    driver.now = 1000;
    driver.start("second");
    assert_eq!(driver.asked(), ["read cluster"]);
}

#[test]
fn a_worker_step_reports_the_access_that_kup_lacks() {
    let mut driver = started(&[Element::Step("drain", |step| disrupts(step, "w1"))]);
    driver.start("drain");
    let missing_access = Some("a right".to_string());
    answer(&mut driver, "read cluster", Some(LiveCluster { missing_access, ..with(&[]) }));
    let reports = |event: &Event| matches!(event, Event::StepWaiting { reason, .. } if *reason == "a right");
    assert!(driver.journal.iter().any(|(_, event)| reports(event)));
    assert_eq!(driver.asked(), ["start drain 1"]);
}
