//! One node goes back: because a user asks for it, or because its servers do not start.

use dsl::program::VerbKind;

use super::*;
use crate::event::Outcome;
use crate::inventory::{Inventory, Node};
use crate::law::{LiveCluster, LiveServer, ServerProblem, ServerSeverity};
use crate::scheduler::{HealthCheck, RunMode, StepState};

/// Returns the lane of the node whose rollback is in progress at the end of a journal.
fn lane_in_rollback(journal: &[(u64, Event)]) -> Option<ScopeId> {
    for (_, event) in journal.iter().rev() {
        match event {
            Event::NodeRollbackStarted { scope, .. } => return Some(*scope),
            Event::NodeRollbackEnded { .. } | Event::RollbackStarted { .. } => return None,
            _ => {}
        }
    }
    None
}

/// Returns the lane of a step if its node has gone back alone. Its undos then come before those of later steps elsewhere.
pub(super) fn lane_that_goes_alone(plan: &Plan, journal: &[(u64, Event)], step: StepId) -> Option<ScopeId> {
    let lane = plan.lane_or_stage(step);
    let went_back = |(_, event): &(u64, Event)| matches!(event, Event::NodeRollbackStarted { scope, .. } if *scope == lane);
    let is_whole = |(_, event): &(u64, Event)| matches!(event, Event::RollbackStarted { .. });
    (journal.iter().any(went_back) && !journal.iter().any(is_whole)).then_some(lane)
}

/// Returns whether a step has an undo in the journal, and has not succeeded or been skipped since.
fn is_missing(journal: &[(u64, Event)], id: StepId) -> bool {
    for (_, event) in journal.iter().rev() {
        match event {
            Event::UndoStarted { step, .. } if *step == id => return true,
            Event::StepDone { step, .. } | Event::StepSkipped { step, .. } if *step == id => return false,
            _ => {}
        }
    }
    false
}

/// Checks an event of a random run. `done` says for each step whether its work is in place.
pub(super) fn check(plan: &Plan, journal: &[(u64, Event)], done: &[bool], event: &Event) {
    let lane = lane_in_rollback(journal);
    match event {
        Event::WorkFound { step, .. } => {
            assert_eq!(lane, None, "{event:?} while a node goes back");
            let Some(lane) = plan.outer_lane(plan.step(*step).scope) else { return };
            for earlier in plan.ids().filter(|id| plan.is_in(plan.step(*id).scope, lane)) {
                let comes_first = plan.is_before(earlier, *step) && plan.step(*step).can_change();
                assert!(
                    !comes_first || !is_missing(journal, earlier),
                    "{event:?} builds on the undone {earlier:?}"
                );
            }
        }
        Event::NodeRollbackEnded { complete: true, .. } => {
            let lane = lane.expect("the rollback has started");
            let steps = plan.ids().filter(|id| plan.is_in(plan.step(*id).scope, lane));
            let steps: Vec<StepId> = steps.filter(|id| plan.step(*id).can_change()).collect();
            for id in steps.iter().rev().take_while(|id| !matches!(plan.step(**id).undo, Undo::OneWay(_))) {
                assert!(
                    plan.step(*id).undo == Undo::Nothing || !done[id.0 as usize],
                    "{id:?} is still there"
                );
            }
        }
        _ => {}
    }
}

/// Returns the lanes of two nodes, which are upgraded like those of a control plane.
fn upgrade(on_failure: OnFailure) -> Arc<Plan> {
    let lane = ["leave", "kubeadm", "drain", "install", "restart", "wait", "uncordon", "return"].map(step);
    let lanes = ["n1", "n2"].map(|node| (node.to_string(), lane.to_vec())).to_vec();
    let mut plan =
        Arc::unwrap_or_clone(plan(on_failure, &[Element::Each(lanes, vec![1], 0, 0), step("last")]));

    for step in &mut plan.steps {
        let key = step.key.clone();
        let Some((node, name)) = key.split_once('/') else { continue };
        let claim = |name: &str| vec![format!("{name}({node})").as_str().into()];
        step.node = Some(node.to_string());
        step.retry.times = 1;
        match name {
            "leave" => step.ensures = claim("out_of_rotation"),
            "kubeadm" => step.undo = Undo::OneWay("no downgrade".into()),
            "drain" => step.ensures = claim("drained"),
            "install" => step.ensures = claim("binaries"),
            "restart" => {
                (step.kind, step.undo, step.follows) = (VerbKind::Restart, Undo::Nothing, claim("binaries"))
            }
            "wait" => {
                (step.kind, step.effect) = (VerbKind::Wait, Effect::Reads);
                (step.undo, step.follows) = (Undo::Nothing, claim("changed"));
            }
            "uncordon" => (step.undo, step.ends) = (Undo::Nothing, claim("drained")),
            _ => (step.undo, step.ends) = (Undo::Nothing, claim("out_of_rotation")),
        }
    }
    Arc::new(plan)
}

fn pausing() -> Arc<Plan> {
    upgrade(OnFailure::Pause(String::new()))
}

fn resume() -> Input {
    Input::StartRun { by: "ana".into(), why: String::new() }
}

fn roll_back(node: &str) -> Input {
    Input::RollbackNode { node: node.into(), by: "ana".into(), why: String::new() }
}

impl TestDriver {
    /// Lets the steps succeed until one is next, or the run has stopped. Returns their keys.
    fn work_until(&mut self, end: &str) -> String {
        let mut keys = Vec::new();
        while let Some(Operation::Probe(id, _)) = self.operations.front() {
            assert_eq!(self.operations.len(), 1, "{:?}", self.asked());
            let key = self.scheduler.plan().step(*id).key.clone();
            if key == end {
                break;
            }
            self.ok(&key);
            keys.push(key);
        }
        keys.join(" ")
    }

    /// Lets all undos succeed. Returns their keys.
    fn undo_all(&mut self) -> String {
        let mut keys = Vec::new();
        while let Some(Operation::Undo { step, .. }) = self.operations.front() {
            let key = self.scheduler.plan().step(*step).key.clone();
            self.back(&key);
            keys.push(key);
        }
        keys.join(" ")
    }
}

/// Returns a run in which the restart on the second node has failed.
fn failed_on_n2() -> TestDriver {
    let mut driver = TestDriver::started(&pausing());
    driver.work_until("n2/restart");
    driver.fail("n2/restart", Failure::last("it does not start"));
    driver.restarted()
}

#[test]
fn a_node_goes_back_to_its_last_step_without_an_undo_and_returns_to_service() {
    let mut driver = failed_on_n2();
    assert_eq!(driver.scheduler.failed_nodes_that_can_go_back(), ["n2"]);
    driver.put(roll_back("n2"));
    assert_eq!(driver.undo_all(), "n2/install n2/drain n2/leave");
    assert_eq!(driver.paused(), "n2 was rolled back, except for `work`");
    assert_eq!(driver.scheduler.rolled_back_nodes(), ["n2"]);
    assert!(!driver.scheduler.can_roll_back_node("n2"));

    let mut driver = driver.restarted();
    driver.put(resume());
    let again = "n2/leave n2/drain n2/install n2/restart n2/wait n2/uncordon n2/return last";
    assert_eq!(driver.work_until(""), again);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    assert_eq!(driver.scheduler.rolled_back_nodes(), [""; 0]);
}

#[test]
fn a_lane_that_had_ended_runs_again_after_the_open_ones_and_before_the_rest() {
    let mut driver = failed_on_n2();
    driver.put(roll_back("n1"));
    assert_eq!(driver.undo_all(), "n1/install n1/drain n1/leave");

    driver.put(resume());
    assert_eq!(driver.work_until("n1/leave"), "n2/restart n2/wait n2/uncordon n2/return");
    let again = "n1/leave n1/drain n1/install n1/restart n1/wait n1/uncordon n1/return last";
    assert_eq!(driver.work_until(""), again);
}

#[test]
fn a_rollback_of_the_run_keeps_its_order_after_a_lane_has_run_again() {
    let lanes = vec![("n1".to_string(), vec![step("a")])];
    let elements = [Element::Each(lanes, vec![1], 0, 0), step("last")];
    let mut driver = TestDriver::started(&plan(OnFailure::Pause(String::new()), &elements));
    driver.work_until("");
    driver.put(roll_back("n1"));
    driver.undo_all();
    driver.put(resume());
    assert_eq!(driver.work_until(""), "n1/a");

    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(driver.undo_all(), "last n1/a");
}

#[test]
fn a_run_that_was_done_continues_without_a_node_that_went_back() {
    let mut driver = TestDriver::started(&pausing());
    driver.work_until("");
    driver.put(roll_back("n1"));
    driver.undo_all();
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));

    driver.put(Input::ExcludeNode { node: "n1".into(), by: "ana".into(), why: String::new() });
    driver.put(resume());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    assert_eq!(driver.asked(), [""; 0]);
}

#[test]
fn a_node_that_was_excluded_stays_out_after_it_went_back() {
    let mut driver = failed_on_n2();
    driver.put(Input::ExcludeNode { node: "n2".into(), by: "ana".into(), why: String::new() });
    driver.put(resume());
    driver.work_until("");
    driver.put(roll_back("n2"));
    assert_eq!(driver.undo_all(), "n2/install n2/drain n2/leave");

    driver.put(resume());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn an_aborted_run_lets_a_node_go_back_and_stays_aborted() {
    let mut driver = failed_on_n2();
    driver.put(Input::Abort { by: "ana".into(), why: "enough".into() });
    driver.put(roll_back("n2"));
    assert_eq!(driver.undo_all(), "n2/install n2/drain n2/leave");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    assert!(!driver.scheduler.state().can_go_forward());
}

#[test]
fn a_node_that_is_not_healthy_stays_cordoned() {
    let mut driver = failed_on_n2();
    driver.put(roll_back("n2"));
    driver.back("n2/install");
    let wait = driver.id("n2/wait");
    assert!(
        matches!(driver.operations[0], Operation::Undo { ref health, .. } if *health == [HealthCheck::Wait(wait)])
    );

    driver.answer("n2/drain", |s, a| Input::StaysCordoned(s, a, Failure::last("n2 is sick")));
    assert_eq!(
        driver.paused(),
        "the rollback of n2 is incomplete; `n2/drain` could not be undone: n2 is sick"
    );
    driver.put(roll_back("n2"));
    assert_eq!(driver.undo_all(), "n2/drain n2/leave");
}

#[test]
fn the_changes_before_a_drain_are_undone_before_a_node_counts_as_broken() {
    let mut plan = Arc::unwrap_or_clone(pausing());
    plan.steps
        .iter_mut()
        .filter(|step| step.key.ends_with("kubeadm"))
        .for_each(|step| step.undo = Undo::Itself);
    let mut driver = TestDriver::started(&Arc::new(plan));
    driver.work_until("n1/restart");
    driver.fail("n1/restart", Failure::last("it does not start"));

    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.back("n1/install");
    driver.answer("n1/drain", |s, a| Input::StaysCordoned(s, a, Failure::last("n1 is sick")));
    assert_eq!(driver.undo_all(), "n1/kubeadm n1/drain n1/leave");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

/// Starts a run in which both nodes are servers, and lets it reach a step. It asks the servers only for a restore.
fn on_servers(on_failure: OnFailure, next: &str) -> TestDriver {
    let mut driver = TestDriver::started(&upgrade(on_failure));
    driver.work_until(next);

    let node = |name: &str| Node { name: name.into(), control_plane: true, ..Node::default() };
    let nodes = ["n1", "n2"].map(|name| (name.to_string(), node(name))).into();
    driver.scheduler.set_inventory(&Arc::new(Inventory { nodes, ..Inventory::default() }));
    driver
}

/// Answers the question whether the first server works.
fn answer_with(driver: &mut TestDriver, severity: ServerSeverity) {
    assert_eq!(driver.asked(), ["ask servers"]);
    driver.operations.clear();
    let problem = Some(ServerProblem::new(severity, "n1 is broken"));
    let control_plane = vec![LiveServer { node: "n1".into(), version: None, problem }];
    driver.put(Input::ClusterRead(Some(LiveCluster { control_plane, ..LiveCluster::default() })));
}

#[test]
fn a_server_gets_its_old_program_before_the_run_stops() {
    let ends = [
        (OnFailure::Pause(String::new()), Outcome::Paused),
        (OnFailure::Continue(5), Outcome::Paused),
        (OnFailure::Rollback, Outcome::Paused),
        (OnFailure::Abort, Outcome::Failed),
    ];
    for (on_failure, outcome) in ends {
        let mut driver = on_servers(on_failure, "n1/restart");
        driver.fail("n1/restart", Failure::last("it does not start"));
        assert!(matches!(driver.operations[0], Operation::Undo { awaits_server: true, .. }));
        assert_eq!(driver.undo_all(), "n1/install");
        assert_eq!(driver.last(), &Event::RunFinished { outcome });

        driver.put(resume());
        assert_eq!(driver.work_until("n1/wait"), "n1/install n1/restart");
    }
}

#[test]
fn a_failed_wait_restores_a_server_only_if_it_is_down() {
    for (severity, undone) in [(ServerSeverity::Member, "n1/install"), (ServerSeverity::Node, "")] {
        let mut driver = on_servers(OnFailure::Pause(String::new()), "n1/wait");
        driver.scheduler.enforce_laws(&Inventory::default());
        driver.fail("n1/wait", Failure::last("not healthy"));
        answer_with(&mut driver, severity);
        assert_eq!(driver.undo_all(), undone);

        let restart = driver.scheduler.state().step(driver.id("n1/restart")).state;
        assert_eq!(restart, if undone.is_empty() { StepState::Done } else { StepState::Waiting });
    }
}

#[test]
fn two_signals_during_a_restart_leave_no_server_stopped() {
    let mut driver = on_servers(OnFailure::Pause(String::new()), "n1/restart");
    driver.start("n1/restart");
    driver.scheduler.enforce_laws(&Inventory::default());
    for _ in 0..2 {
        driver.put(Input::Interrupt { by: "Ctrl-C".into(), why: String::new() });
    }
    assert_eq!(driver.asked(), ["start n1/restart 1"]);

    driver.answer("n1/restart", |s, a| Input::Failed(s, a, Failure::unknown("the connection is lost")));
    answer_with(&mut driver, ServerSeverity::Member);
    assert_eq!(driver.undo_all(), "n1/install");
    assert!(
        driver.paused().ends_with("so the control plane components on n1 are running"),
        "{}",
        driver.paused()
    );
}
