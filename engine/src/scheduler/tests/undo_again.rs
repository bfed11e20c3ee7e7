//! Tests of steps that are undone more than once, and of user decisions about a failed undo.

use super::*;
use crate::event::Outcome;
use crate::scheduler::{ActionCall, StepState};

/// Returns a plan with one step. Another step undoes it.
fn undone_by_a_step() -> Arc<Plan> {
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[step("a")]));
    plan.steps[0].undo = Undo::Steps(vec![undo_step()]);
    Arc::new(plan)
}

fn begin() -> Input {
    Input::StartRun { by: "ana".into(), why: String::new() }
}

fn rollback() -> Input {
    Input::Rollback { by: "ana".into(), why: String::new() }
}

fn retry() -> Input {
    Input::Retry { step: StepId(0), by: "ana".into(), why: String::new() }
}

/// Returns the call of the last operation.
fn call(driver: &TestDriver) -> ActionCall {
    let operation = driver.operations.back().expect("an operation");
    driver.scheduler.calls(operation, &|_, _| false).unwrap().remove(0)
}

fn fail_undo(driver: &mut TestDriver) {
    driver.answer("a", |s, a| Input::Undone(s, a, Err(Failure::last("stuck"))));
}

#[test]
fn files_of_an_earlier_undo_do_not_count_after_new_work() {
    let mut driver = TestDriver::started(&undone_by_a_step());
    assert_eq!(call(&driver).key, "a");
    driver.fail("a", Failure::last("broken"));
    assert_eq!(call(&driver).key, "a/undo/1");
    driver.back("a");
    driver.put(begin());
    assert_eq!(call(&driver).key, "a/again/1", "the first attempt was undone");
    driver.ok("a");
    driver.put(rollback());
    assert_eq!(call(&driver).key, "a/undo/1/again/1");
}

#[test]
fn a_second_undo_after_a_failed_one_starts_from_the_beginning_only_after_new_work() {
    let mut driver = TestDriver::started(&undone_by_a_step());
    driver.fail("a", Failure::last("broken"));
    fail_undo(&mut driver);
    driver.put(begin());
    assert_eq!(call(&driver).key, "a", "the step was not undone, so its files still count");
    driver.fail("a", Failure::last("broken"));
    assert_eq!(call(&driver).key, "a/undo/1/again/1");
    fail_undo(&mut driver);
    driver.put(rollback());
    assert_eq!(call(&driver).key, "a/undo/1/again/1", "no new work, so the undo continues");
    driver.back("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn a_retry_starts_unclear_work_again_only_once() {
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[step("a")]));
    plan.steps[0].undo = Undo::Nothing;
    plan.steps[0].retry.times = 9;
    let mut driver = TestDriver::started(&Arc::new(plan));
    for _ in 0..2 {
        driver.fail("a", Failure::unknown("lost"));
    }
    driver.put(begin());
    assert!(!call(&driver).again, "`kup resume` decides nothing about the step");
    driver.fail("a", Failure::last("unclear"));
    driver.put(retry());
    assert!(call(&driver).again);
    driver.start("a");
    assert!(call(&driver).again);
    // kup is killed, and the work may have started.
    let mut driver = driver.restarted();
    driver.put(begin());
    assert!(!call(&driver).again);
    driver.fail("a", Failure::last("unclear"));
    driver.put(retry());
    driver.start("a");
    driver.answer("a", |s, a| Input::Failed(s, a, Failure::unknown("lost")));
    assert_eq!(driver.asked().last().unwrap(), "probe a 6");
    assert!(!call(&driver).again, "the next attempt follows without a decision");
}

#[test]
fn a_user_retries_or_skips_a_failed_undo() {
    let mut driver = TestDriver::started(&undone_by_a_step());
    driver.fail("a", Failure::last("broken"));
    fail_undo(&mut driver);
    driver.put(rollback());
    fail_undo(&mut driver);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    let mut driver = driver.restarted();
    driver.put(retry());
    assert_eq!(driver.asked(), ["undo a 3"]);
    assert!(call(&driver).again);
    fail_undo(&mut driver);
    let mut driver = driver.restarted();
    driver.put(Input::Skip { step: StepId(0), by: "ana".into(), why: "by hand".into() });
    assert_eq!(driver.scheduler.state().step(StepId(0)).state, StepState::Undone);
    driver.put(rollback());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}
