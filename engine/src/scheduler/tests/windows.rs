//! Tests of maintenance windows.

use super::*;
use crate::event::Outcome;
use crate::plan::Gate;
use crate::scheduler::RunMode;

const NIGHT: &str = "daily 00:00-06:00 UTC";

fn says(open: bool, until: &str) -> Input {
    Input::Window { window: NIGHT.into(), open, until: until.into() }
}

fn pausing() -> OnFailure {
    OnFailure::Pause(String::new())
}

fn at_night(plan: &Arc<Plan>, gates: impl IntoIterator<Item = Gate>) -> Arc<Plan> {
    let mut plan = Arc::unwrap_or_clone(plan.clone());
    plan.windows = gates.into_iter().map(|gate| (gate, NIGHT.to_string())).collect();
    Arc::new(plan)
}

/// Returns a plan with one step, followed by two lanes with two steps each. The lanes run one at a time, and
/// start only at night.
fn lanes() -> Arc<Plan> {
    let lanes = ["w1", "w2"].map(|n| (n.to_string(), vec![step("s"), step("t")])).to_vec();
    let plan = plan(pausing(), &[step("a"), Element::Each(lanes, vec![1], 0, 0)]);
    let is_lane = |id: &ScopeId| matches!(plan.scope(*id).kind, ScopeKind::Lane { .. });
    let lanes = (0..plan.scopes.len() as u32).map(ScopeId).filter(is_lane);
    at_night(&plan, lanes.map(Gate::Scope))
}

fn waited(driver: &TestDriver) -> usize {
    driver.journal.iter().filter(|(_, e)| matches!(e, Event::WindowAwaited { .. })).count()
}

/// Starts the run by day.
fn by_day(plan: &Arc<Plan>) -> TestDriver {
    let mut driver = TestDriver::new(plan);
    driver.put(says(false, "tonight"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver
}

#[test]
fn a_node_begins_when_its_window_opens_and_is_brought_to_its_end() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    assert!(driver.asked().is_empty());
    assert!(matches!(driver.last(), Event::WindowAwaited { opens, .. } if opens == "tonight"));
    assert!(driver.scheduler.awaits_a_window() && driver.scheduler.poll_timeout().is_none());
    driver.put(says(true, "in the morning"));
    assert!(!driver.scheduler.awaits_a_window());
    driver.ok("w1/s");
    // The window closes while the steps of the node are running.
    driver.put(says(false, "tomorrow night"));
    driver.ok("w1/t");
    assert_eq!(waited(&driver), 2);
    assert!(driver.asked().is_empty());
    driver.put(says(true, "in the morning"));
    driver.ok("w2/s");
    driver.ok("w2/t");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn what_waits_is_told_once_and_again_when_the_time_is_another() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    driver.put(says(false, "tonight"));
    driver.put(Input::Tick);
    assert_eq!(waited(&driver), 1);
    driver.put(says(false, "tomorrow night"));
    assert_eq!(waited(&driver), 2);
}

#[test]
fn a_run_that_waits_for_its_window_can_be_held_and_waits_again_when_it_is_resumed() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert!(!driver.scheduler.awaits_a_window());
    let mut driver = driver.restarted();
    driver.put(says(false, "tonight"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(waited(&driver), 2);
    assert_eq!(driver.scheduler.state().awaited_windows.len(), 1);
    driver.put(says(true, "in the morning"));
    assert_eq!(driver.asked(), ["probe w1/s 1"]);
}

#[test]
fn a_node_that_was_under_way_when_kup_died_is_brought_to_its_end_by_day() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    driver.put(says(true, "in the morning"));
    driver.ok("w1/s");
    let mut driver = driver.restarted();
    driver.put(says(false, "tonight"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("w1/t");
    assert!(driver.asked().is_empty());
    assert_eq!(driver.scheduler.state().awaited_windows.len(), 1, "the next one waits");
}

#[test]
fn what_is_taken_back_waits_for_no_window() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 1"]);
}

#[test]
fn an_aborted_run_waits_for_no_window() {
    let mut driver = by_day(&lanes());
    driver.ok("a");
    assert_eq!(driver.scheduler.state().awaited_windows.len(), 1);
    driver.put(Input::Abort { by: "ana".into(), why: "another way".into() });
    assert!(driver.scheduler.state().awaited_windows.is_empty());
}

#[test]
fn nobody_waits_for_the_window_of_a_node_whose_place_a_failed_one_has() {
    let names = ["w1", "w2", "w3", "w4", "w5"];
    let lanes = names.map(|n| (n.to_string(), vec![step("s")])).to_vec();
    let plan = plan(OnFailure::Continue(2), &[Element::Each(lanes, vec![3, 1], 0, 0)]);
    let is_lane = |id: &ScopeId| matches!(plan.scope(*id).kind, ScopeKind::Lane { .. });
    let lanes = (0..plan.scopes.len() as u32).map(ScopeId).filter(is_lane);
    let mut driver = TestDriver::new(&at_night(&plan, lanes.map(Gate::Scope)));
    driver.put(says(true, "in the morning"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("w1/s");
    for key in ["w2/s", "w3/s", "w4/s"] {
        driver.start(key);
    }
    let done = |step, attempt| Input::Done(step, attempt, Value::None.into());
    driver.put(says(false, "tonight"));
    driver.answer("w2/s", done);
    assert!(driver.scheduler.awaits_a_window(), "there is a place for w5");
    driver.answer("w3/s", |step, attempt| Input::Failed(step, attempt, Failure::last("broken")));
    driver.back("w3/s");
    assert!(driver.scheduler.awaits_a_window());
    // With three nodes done, only one node at a time may be out of service, and this is w3.
    driver.answer("w4/s", done);
    assert!(!driver.scheduler.awaits_a_window());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
}

#[test]
fn who_is_asked_may_answer_by_day_what_begins_at_night() {
    let gate = Gate::Step(StepId(1));
    let plan = at_night(&plan(pausing(), &[step("a"), step("b")]), [gate]);
    let mut plan = Arc::unwrap_or_clone(plan);
    plan.approvals = [(gate, "go on with b?".to_string())].into();
    let mut driver = TestDriver::new(&Arc::new(plan));
    driver.scheduler.set_attended();
    driver.put(says(false, "tonight"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("a");
    assert_eq!((driver.scheduler.state().open_approvals.len(), waited(&driver)), (1, 0));
    driver.put(Input::Approval {
        gate,
        yes: true,
        by: "bea".into(),
        when: "noon".into(),
        why: String::new(),
    });
    assert_eq!(waited(&driver), 1);
    driver.put(says(true, "in the morning"));
    // A second attempt does not wait for the window again.
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    let mut driver = driver.restarted();
    driver.put(says(false, "tonight"));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("b");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn nothing_waits_for_a_window_that_has_no_work_behind_it() {
    let mut plan = Arc::unwrap_or_clone(lanes());
    for step in &mut plan.steps {
        step.work = ExpectedWork::Done("it is there".into());
    }
    assert!(plan.needed_windows().is_empty());
    let mut driver = by_day(&Arc::new(plan));
    for key in ["a", "w1/s", "w1/t", "w2/s", "w2/t"] {
        driver.confirm(key);
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_step_that_is_skipped_by_somebody_waits_no_longer() {
    let gate = Gate::Step(StepId(0));
    let mut driver = by_day(&at_night(&plan(pausing(), &[step("a"), step("b")]), [gate]));
    assert!(driver.scheduler.awaits_a_window());
    driver.put(Input::Skip { step: StepId(0), by: "ana".into(), why: "not this time".into() });
    assert!(!driver.scheduler.awaits_a_window());
    assert_eq!(driver.asked(), ["probe b 1"]);
}
