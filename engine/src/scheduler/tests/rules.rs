//! One test for each rule of the scheduler.

use dsl::program::{Effect, OnFailure, Retry};
use dsl::value::Value;

use super::*;
use crate::event::Outcome;
use crate::scheduler::{AttemptPhase, RunMode, StepState};

fn pausing() -> OnFailure {
    OnFailure::Pause("look at it".into())
}

fn lanes(names: &[&str], elements: &[Element]) -> Vec<(String, Vec<Element>)> {
    names.iter().map(|n| (n.to_string(), elements.to_vec())).collect()
}

fn finished(outcome: Outcome) -> Event {
    Event::RunFinished { outcome }
}

#[test]
fn steps_run_in_the_order_of_the_text_and_the_run_is_done() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    assert_eq!(driver.asked(), ["probe a 1"]);
    driver.ok("a");
    assert_eq!(driver.asked(), ["probe b 1"]);
    driver.ok("b");
    assert_eq!(driver.last(), &finished(Outcome::Done));
    assert_eq!(driver.scheduler.poll_timeout(), None);
}

#[test]
fn a_step_whose_work_is_done_already_changes_nothing() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.answer("a", |s, a| Input::Probed(s, a, Check::Done("kubelet is v1.34.2".into())));
    let done = Event::StepDone {
        warnings: Vec::new(),
        step: StepId(0),
        attempt: 1,
        changed: false,
        value: Value::Text("kubelet is v1.34.2".into()),
    };
    assert!(driver.journal.iter().any(|(_, e)| *e == done));
}

#[test]
fn a_step_without_work_is_skipped_with_its_reason() {
    let plan = plan(
        pausing(),
        &[Element::Step("a", |s| s.work = ExpectedWork::NotNeeded("nothing to prepare".into())), step("b")],
    );
    let driver = TestDriver::started(&plan);
    assert!(
        driver
            .journal
            .iter()
            .any(|(_, e)| *e == Event::StepSkipped { step: StepId(0), reason: "nothing to prepare".into() })
    );
    assert_eq!(driver.asked(), ["probe b 1"]);
}

#[test]
fn work_that_goes_on_by_itself_is_followed_and_its_reasons_are_told_when_they_change() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(42)));
    assert_eq!(driver.asked(), ["follow a 1"]);
    for reason in ["pod db", "pod db", "pod web"] {
        driver.put(Input::Waiting(StepId(0), 1, reason.into()));
    }
    let told = driver.journal.iter().filter(|(_, e)| matches!(e, Event::StepWaiting { .. })).count();
    assert_eq!(told, 2);
    driver.answer("a", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn a_transient_failure_is_tried_again_after_its_delay_and_probes_first() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry = Retry { times: 2, min: 100, max: 1_000 })]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::transient("no route"));
    assert!(matches!(driver.last(), Event::AttemptFailed { attempt: 1, until: 1..=100, .. }));
    assert_eq!(driver.asked(), [""; 0]);
    driver.tick();
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.fail("a", Failure::transient("no route"));
    driver.tick();
    driver.fail("a", Failure::transient("no route"));
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.paused(), "`a` failed: no route; look at it");
}

#[test]
fn a_final_failure_is_never_tried_again() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 9)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("bare pod"));
    assert_eq!(driver.asked(), ["undo a 1"]);
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
}

#[test]
fn an_unknown_failure_is_probed_at_once_and_a_second_one_in_a_row_is_final() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 9)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::unknown("lost cp1"));
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.fail("a", Failure::unknown("lost cp1"));
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
}

#[test]
fn a_step_that_only_reads_may_be_lost_as_often_as_it_may_be_tried() {
    let plan = plan(
        pausing(),
        &[Element::Step("a", |s| {
            s.retry.times = 3;
            s.effect = Effect::Reads;
        })],
    );
    let mut driver = TestDriver::started(&plan);
    for _ in 0..3 {
        driver.answer("a", |s, a| Input::Failed(s, a, Failure::unknown("lost cp1")));
    }
    assert_eq!(driver.asked(), ["probe a 4"]);
}

#[test]
fn work_found_done_after_it_was_begun_counts_as_a_change() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::unknown("lost cp1"));
    driver.answer("a", |s, a| Input::Probed(s, a, Check::Done("is cordoned".into())));
    assert!(driver.scheduler.state().step(StepId(0)).changed);
    assert_eq!(driver.scheduler.state().step(StepId(0)).undo_state, Some(Value::Text("was".into())));
}

#[test]
fn an_attempt_without_an_end_is_cancelled_and_its_late_answer_is_dropped() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1)]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.operations.clear();
    driver.tick();
    assert_eq!(driver.now, 60_000);
    assert_eq!(driver.asked(), ["cancel a 1"]);
    driver.operations.clear();
    driver.put(Input::Done(StepId(0), 1, Value::None.into()));
    assert!(
        matches!(driver.last(), Event::AttemptFailed { failure, .. } if failure.message == "timed out after 1m")
    );
    driver.tick();
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.put(Input::Done(StepId(0), 1, Value::None.into()));
    driver.put(Input::Failed(StepId(0), 1, Failure::last("late")));
    let record = driver.scheduler.state().step(StepId(0));
    assert!(matches!(record.state, StepState::Running { .. }) && record.attempt == 2);
}

#[test]
fn work_that_was_followed_to_its_deadline_is_not_begun_once_more() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 2)]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    driver.put(Input::Waiting(StepId(0), 1, "pod db".into()));
    driver.operations.clear();
    driver.tick();
    assert_eq!(driver.asked(), ["cancel a 1", "undo a 1"]);
    driver.operations.pop_front();
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.paused(), "`a` failed: timed out after 1m, waiting for pod db; look at it");
}

#[test]
fn what_still_runs_detached_is_not_taken_back_beside_itself() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.long = true)]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    driver.operations.clear();
    driver.tick();
    assert_eq!(driver.asked(), ["cancel a 1", "clean a 1 0"]);
    assert_eq!(driver.last(), &finished(Outcome::Paused));
}

#[test]
fn only_a_change_that_can_be_taken_back_is_taken_back_when_its_step_fails() {
    let one_way = Element::Step("a", |s| s.undo = Undo::OneWay("no way down".into()));
    let harmless = Element::Step("a", |s| s.undo = Undo::Nothing);
    let reads = Element::Step("a", |s| s.effect = Effect::Reads);
    for element in [one_way, harmless, reads] {
        let mut driver = TestDriver::started(&plan(pausing(), &[element]));
        driver.fail("a", Failure::last("broken"));
        assert_eq!(driver.last(), &finished(Outcome::Paused));
        assert_eq!(driver.scheduler.state().step(StepId(0)).state, StepState::Failed);
    }
}

#[test]
fn a_failed_step_is_taken_back_before_the_pause_and_tried_anew_by_a_resume() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.answer("a", |s, a| Input::Undone(s, a, Err(Failure::transient("no route"))));
    driver.tick();
    assert_eq!(driver.asked(), ["undo a 2"]);
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    let record = driver.scheduler.state().step(StepId(0));
    assert_eq!((record.state, record.failed), (StepState::Undone, true));
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.answer("a", |s, a| Input::Probed(s, a, Check::Done("there".into())));
    assert!(!driver.scheduler.state().step(StepId(0)).changed, "nothing of the first attempt is left");
    driver.ok("b");
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn a_failed_step_that_cannot_be_taken_back_is_told_and_tried_anew_by_a_resume() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.answer("a", |s, a| Input::Undone(s, a, Err(Failure::last("no way"))));
    assert_eq!(driver.paused(), "`a` failed: broken; look at it; `a` could not be undone: no way");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    driver.ok("a");
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn an_undo_that_reaches_its_timeout_names_what_it_waited_for() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.put(Input::Waiting(StepId(0), 1, "waiting for pod db".into()));
    driver.tick();
    let failures =
        "`a` failed: broken; look at it; `a` could not be undone: timed out after 1m, waiting for pod db";
    assert_eq!(driver.paused(), failures);
}

#[test]
fn after_a_crash_a_failed_step_is_taken_back_to_the_end_and_then_tried_anew() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    assert_eq!(driver.asked(), ["undo a 1"]);
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 2"]);
    driver.back("a");
    driver.ok("a");
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn an_interrupt_waits_for_a_change_to_be_taken_back_but_for_no_second_attempt() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.answer("a", |s, a| Input::Undone(s, a, Err(Failure::transient("no route"))));
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    let mut driver = driver.restarted();
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 2"]);
}

#[test]
fn a_pause_lets_running_steps_end_and_begins_nothing_new() {
    let plan = plan(pausing(), &[Element::Parallel(vec![step("a"), step("b")]), step("c")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("b");
    driver.fail("a", Failure::last("broken"));
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.back("a");
    driver.answer("b", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.scheduler.state().step(driver.id("c")).state, StepState::Waiting);
}

#[test]
fn a_resumed_run_tries_failed_steps_again_with_a_new_allowance_and_new_numbers() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::transient("no route"));
    driver.tick();
    driver.fail("a", Failure::transient("no route"));
    driver.back("a");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe a 3"]);
    driver.fail("a", Failure::transient("no route"));
    driver.tick();
    driver.ok("a");
    driver.ok("b");
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn after_a_crash_begun_work_is_followed_and_anything_else_is_probed_again() {
    let plan = plan(pausing(), &[Element::Parallel(vec![step("a"), step("b"), step("c")])]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    driver.start("b");
    let mut driver = driver.restarted();
    driver.now = 500_000;
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["follow a 1", "probe b 1", "probe c 1"]);
    assert_eq!(driver.scheduler.poll_timeout(), Some(530_000), "half of their minute");
    driver.answer("b", |s, a| Input::Probed(s, a, Check::Done("there".into())));
    assert!(driver.scheduler.state().step(driver.id("b")).changed, "it had started: it is our change");
}

#[test]
fn the_window_is_never_exceeded_and_slides() {
    let lanes = lanes(&["w1", "w2", "w3", "w4"], &[step("x")]);
    let plan = plan(pausing(), &[Element::Each(lanes, vec![2], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    assert_eq!(driver.asked(), ["probe w1/x 1", "probe w2/x 1"]);
    driver.ok("w2/x");
    assert_eq!(driver.asked(), ["probe w1/x 1", "probe w3/x 1"]);
}

#[test]
fn a_ramp_widens_after_each_window_that_ended_well() {
    let lanes = lanes(&["w1", "w2", "w3", "w4", "w5", "w6"], &[step("x")]);
    let plan = plan(pausing(), &[Element::Each(lanes, vec![1, 3], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    assert_eq!(driver.asked(), ["probe w1/x 1"]);
    driver.ok("w1/x");
    assert_eq!(driver.asked(), ["probe w2/x 1", "probe w3/x 1", "probe w4/x 1"]);
}

#[test]
fn canaries_go_first_and_are_watched_before_the_rest() {
    let lanes = lanes(&["w1", "w2", "w3", "w4"], &[step("x")]);
    let plan = plan(pausing(), &[Element::Each(lanes, vec![3], 1, 600_000)]);
    let mut driver = TestDriver::started(&plan);
    assert_eq!(driver.asked(), ["probe w1/x 1"]);
    driver.now = 1_000;
    driver.ok("w1/x");
    assert_eq!(driver.asked(), [""; 0]);
    driver.tick();
    assert_eq!(driver.now, 601_000);
    assert_eq!(driver.asked(), ["probe w2/x 1", "probe w3/x 1", "probe w4/x 1"]);
}

#[test]
fn lanes_go_on_within_the_failure_budget_and_a_failed_one_keeps_its_place() {
    let lanes = lanes(&["w1", "w2", "w3"], &[step("x"), step("y")]);
    let plan = plan(OnFailure::Continue(1), &[Element::Each(lanes, vec![2], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("w1/x", Failure::last("broken"));
    assert_eq!(driver.asked(), ["probe w2/x 1", "undo w1/x 1"]);
    driver.ok("w2/x");
    driver.ok("w2/y");
    assert_eq!(driver.asked(), ["undo w1/x 1", "probe w3/x 1"]);
    driver.ok("w3/x");
    driver.ok("w3/y");
    assert_eq!(driver.asked(), ["undo w1/x 1"]);
    driver.back("w1/x");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.paused(), "`w1` failed, and no other step can start");
}

#[test]
fn a_pause_names_the_batch_only_if_a_larger_one_would_let_other_lanes_start() {
    let full = |who: &str, size: usize| {
        let help = "fix the cause and run `kup resume`, or use a larger `batch` for workers in a new run";
        format!("{who} against the batch size of {size}, so no other node can start; {help}")
    };
    let paused = |elements: &[Element], failed: &[&str]| {
        let mut driver = TestDriver::started(&plan(OnFailure::Continue(3), elements));
        for key in failed {
            driver.fail(key, Failure::last("broken"));
            driver.back(key);
        }
        assert_eq!(driver.last(), &finished(Outcome::Paused));
        driver.paused().to_string()
    };
    let each =
        |batch, canary| Element::Each(lanes(&["w1", "w2", "w3"], &[step("x")]), vec![batch], canary, 0);
    assert_eq!(paused(&[each(1, 0)], &["w1/x"]), full("`w1` failed and still counts", 1));
    let two = full("`w1` and 1 more failed and still count", 2);
    assert_eq!(paused(&[each(2, 0)], &["w1/x", "w2/x"]), two);
    // The lane of a zone keeps its place because of its node.
    let nodes = Element::Each(lanes(&["w1"], &[step("x")]), vec![1], 0, 0);
    let zones = Element::Each(lanes(&["a", "b"], &[nodes]), vec![1], 0, 0);
    assert_eq!(paused(&[zones], &["a/w1/x"]), full("`a` failed and still counts", 1));
    // The other lanes wait for the canary, whatever the size of the batch is.
    assert_eq!(paused(&[each(1, 1)], &["w1/x"]), "`w1` failed, and no other step can start");
    // No other lane is left.
    let all = ["w1/x", "w2/x", "w3/x"];
    assert_eq!(paused(&[each(3, 0)], &all), "`w1` and 2 more failed, and no other step can start");
}

#[test]
fn a_failure_above_the_budget_pauses() {
    let lanes = lanes(&["w1", "w2", "w3"], &[step("x")]);
    let plan = plan(OnFailure::Continue(1), &[Element::Each(lanes, vec![3], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("w1/x", Failure::last("broken"));
    driver.fail("w2/x", Failure::last("broken"));
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.start("w3/x");
    driver.back("w1/x");
    driver.back("w2/x");
    assert_eq!(driver.paused(), "`w2/x` failed: broken; 2 failed so far, and the playbook allows 1");
}

#[test]
fn an_abort_takes_back_the_failed_step_and_nothing_else() {
    let plan = plan(OnFailure::Abort, &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    assert_eq!(driver.asked(), [""; 0]);
    assert_eq!(driver.last(), &finished(Outcome::Failed));
    assert_eq!(driver.scheduler.state().step(StepId(0)).state, StepState::Done);
}

#[test]
fn a_rollback_takes_back_the_failed_step_and_then_the_rest_in_reverse_order_node_by_node() {
    let lanes = lanes(&["w1", "w2"], &[step("x"), step("y")]);
    let plan = plan(OnFailure::Rollback, &[step("a"), Element::Each(lanes, vec![2], 0, 0), step("z")]);
    let mut driver = TestDriver::started(&plan);
    for key in ["a", "w1/x", "w2/x", "w1/y", "w2/y"] {
        driver.ok(key);
    }
    driver.fail("z", Failure::last("broken"));
    let mut order = Vec::new();
    while let Some(next) = driver.asked().first().cloned() {
        let key = next.split(' ').nth(1).expect("a key").to_string();
        driver.answer(&key, |s, a| Input::Undone(s, a, Ok(())));
        order.push(key);
    }
    assert_eq!(order, ["z", "w2/y", "w2/x", "w1/y", "w1/x", "a"]);
    assert_eq!(driver.last(), &finished(Outcome::Compensated));
}

#[test]
fn a_step_that_failed_before_it_found_work_is_not_taken_back() {
    let plan = plan(OnFailure::Rollback, &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.answer("b", |s, a| Input::Failed(s, a, Failure::last("no such package")));
    assert_eq!(driver.asked(), ["undo a 1"]);
}

#[test]
fn past_a_one_way_step_a_rollback_pauses_instead() {
    let plan = plan(
        OnFailure::Rollback,
        &[Element::Step("a", |s| s.undo = Undo::OneWay("no way down".into())), step("b")],
    );
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.paused(), "cannot roll back past `a`: no way down");
}

#[test]
fn an_undo_is_tried_again_and_its_failure_spares_other_lanes() {
    let steps = [Element::Step("x", |s| s.retry.times = 1), step("y")];
    let plan = plan(
        OnFailure::Rollback,
        &[step("a"), Element::Each(lanes(&["w1", "w2"], &steps), vec![2], 0, 0), step("z")],
    );
    let mut driver = TestDriver::started(&plan);
    for key in ["a", "w1/x", "w2/x", "w1/y", "w2/y"] {
        driver.ok(key);
    }
    driver.answer("z", |s, a| Input::Failed(s, a, Failure::last("broken")));
    driver.answer("w2/y", |s, a| Input::Undone(s, a, Err(Failure::last("cannot"))));
    driver.answer("w1/y", |s, a| Input::Undone(s, a, Ok(())));
    driver.answer("w1/x", |s, a| Input::Undone(s, a, Err(Failure::transient("no route"))));
    driver.tick();
    driver.answer("w1/x", |s, a| Input::Undone(s, a, Ok(())));
    assert_eq!(driver.last(), &finished(Outcome::Failed));
    assert_eq!(
        driver.scheduler.state().step(driver.id("a")).state,
        StepState::Done,
        "w2 still stands upon it"
    );
}

#[test]
fn a_rollback_survives_a_crash() {
    let plan = plan(OnFailure::Rollback, &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 2"], "`b` is not taken back twice");
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Compensated));
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.last(), &finished(Outcome::Compensated));
}

#[test]
fn a_paused_run_can_be_rolled_back() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    let mut driver = driver.restarted();
    driver.put(Input::Rollback { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 1"], "`b` is not taken back twice");
    driver.back("a");
    assert_eq!(driver.last(), &finished(Outcome::Compensated));
}

#[test]
fn a_rollback_after_a_crash_sees_begun_work_to_its_end_first() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    let mut driver = driver.restarted();
    driver.put(Input::Rollback { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["follow a 1"]);
    driver.answer("a", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.asked(), ["undo a 1"]);
}

#[test]
fn the_first_interrupt_lets_running_steps_end() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.answer("a", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.paused(), "interrupted by ana");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
}

#[test]
fn work_found_after_an_interrupt_is_not_begun() {
    let plan = plan(pausing(), &[step("a")]);
    let mut driver = TestDriver::started(&plan);
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    driver.start("a");
    assert_eq!(driver.asked(), [""; 0]);
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe a 1"]);
}

#[test]
fn the_second_interrupt_cancels_what_is_not_long_and_the_third_leaves() {
    let plan = plan(pausing(), &[Element::Parallel(vec![step("a"), Element::Step("b", |s| s.long = true)])]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.start("b");
    driver.operations.clear();
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["cancel a 1"]);
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.scheduler.poll_timeout(), None);
    let record = driver.scheduler.state().step(driver.id("b"));
    assert_eq!((record.state, record.attempt), (StepState::Running { phase: AttemptPhase::Starting }, 1));
}

#[test]
fn a_delay_that_is_waited_for_does_not_hold_up_an_interrupt() {
    let plan = plan(pausing(), &[Element::Step("a", |s| s.retry.times = 1)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::transient("no route"));
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.tick();
    assert_eq!(driver.asked(), ["probe a 2"]);
}

#[test]
fn an_each_over_nothing_is_passed() {
    let plan = plan(pausing(), &[Element::Each(vec![], vec![1], 1, 0)]);
    assert_eq!(TestDriver::started(&plan).last(), &finished(Outcome::Done));
}

#[test]
fn a_when_is_decided_by_the_result_and_its_steps_are_done_or_skipped() {
    let sides = [
        step("look"),
        Element::When(true, vec![step("a")]),
        Element::When(false, vec![step("b")]),
        step("c"),
    ];
    let plan = plan(pausing(), &sides);
    for (found, done, skipped, why) in
        [(true, "when/a", "when/b", "r is true"), (false, "when/b", "when/a", "r is false")]
    {
        let mut driver = TestDriver::started(&plan);
        driver.give("look", Value::Bool(found));
        assert_eq!(driver.asked(), [format!("probe {done} 1")]);
        driver.ok(done);
        driver.ok("c");
        let out = Event::StepSkipped { step: driver.id(skipped), reason: why.into() };
        assert!(driver.journal.iter().any(|(_, e)| *e == out), "{:?}", driver.journal);
        assert_eq!(driver.last(), &finished(Outcome::Done));
    }
}

#[test]
fn a_decision_is_on_disk_before_its_side_begins_and_a_resumed_run_keeps_it() {
    let plan = plan(pausing(), &[step("look"), Element::When(true, vec![step("a"), step("b")])]);
    let mut driver = TestDriver::started(&plan);
    driver.give("look", Value::Bool(true));
    let at =
        |driver: &TestDriver, wanted: fn(&Event) -> bool| driver.journal.iter().position(|(_, e)| wanted(e));
    let decided = at(&driver, |e| matches!(e, Event::WhenDecided { done: true, .. })).expect("it is decided");
    let opened =
        at(&driver, |e| matches!(e, Event::ScopeOpened { scope: ScopeId(1) })).expect("it is opened");
    assert!(decided < opened);
    // kup is killed between the decision and the start of the branch, and then in the middle of the branch.
    for cut in [decided + 1, opened + 1, driver.journal.len()] {
        let mut cut = TestDriver { journal: driver.journal[..cut].to_vec(), ..TestDriver::new(&plan) };
        cut =
            TestDriver { scheduler: Scheduler::replay(plan.clone(), 7, cut.journal.iter().cloned()), ..cut };
        cut.put(Input::StartRun { by: "ben".into(), why: String::new() });
        assert_eq!(cut.asked(), ["probe when/a 1"]);
        let decisions = cut.journal.iter().filter(|(_, e)| matches!(e, Event::WhenDecided { .. })).count();
        assert_eq!(decisions, 1);
    }
}

#[test]
fn lanes_of_a_side_that_is_excluded_wait_for_nobody() {
    let inner = Element::Each(lanes(&["w1", "w2", "w3"], &[step("a")]), vec![1], 1, 3_600_000);
    let plan = plan(pausing(), &[step("look"), Element::When(true, vec![inner])]);
    let mut driver = TestDriver::started(&plan);
    driver.give("look", Value::Bool(false));
    assert_eq!(driver.last(), &finished(Outcome::Done));
    assert_eq!(driver.now, 0, "no soak for lanes in which nothing was done");
}

#[test]
fn a_step_whose_work_was_done_already_gives_nothing_back() {
    let plan = plan(pausing(), &[step("look"), Element::When(true, vec![step("a")])]);
    let mut driver = TestDriver::started(&plan);
    driver.answer("look", |s, a| Input::Probed(s, a, Check::Done("it is there".into())));
    assert!(driver.journal.iter().any(|(_, e)| matches!(e, Event::WhenDecided { done: false, .. })));
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn arguments_are_filled_in_with_what_earlier_steps_gave_back() {
    let mut made = Arc::unwrap_or_clone(plan(OnFailure::Rollback, &[step("look"), step("a"), step("b")]));
    made.steps[0].gives = Some(Type::Text);
    let kind = ExprKind::Result(0, "old".into());
    let later = Expr { kind, ty: Type::Text, span: made.steps[0].span };
    made.steps[1].args = Arc::new([("line".to_string(), Value::None)].into());
    made.steps[1].later = [("line".to_string(), later.clone())].into();
    let undo = crate::plan::UndoStep {
        action: "work".into(),
        text: "back".into(),
        args: Arc::new([("line".to_string(), Value::None), ("n".to_string(), Value::Number(1))].into()),
        later: [("line".to_string(), later)].into(),
        ..undo_step()
    };
    made.steps[1].undo = Undo::Steps(vec![undo]);
    let mut driver = TestDriver::started(&Arc::new(made));
    let line = |driver: &TestDriver| {
        let operation = driver.operations.back().expect("something is asked for");
        driver.scheduler.calls(operation, &|_, name| name == "line").expect("it is known")[0]
            .args
            .get("line")
            .cloned()
    };
    driver.give("look", Value::Text("v1".into()));
    assert_eq!(line(&driver), Some(Value::Text("v1".into())));
    // A resumed run reads the result from the journal.
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(line(&driver), Some(Value::Text("v1".into())));
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    assert_eq!(driver.asked(), ["undo a 1"]);
    assert_eq!(line(&driver), Some(Value::Text("v1".into())));
}

#[test]
fn a_when_that_cannot_be_decided_holds_the_run() {
    let mut made =
        Arc::unwrap_or_clone(plan(pausing(), &[step("look"), Element::When(true, vec![step("a")])]));
    made.steps[0].gives = None;
    let mut driver = TestDriver::started(&Arc::new(made));
    driver.ok("look");
    assert!(driver.paused().starts_with("cannot evaluate `when r`"), "{}", driver.paused());
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.last(), &finished(Outcome::Paused));
}

#[test]
fn while_only_a_long_wait_is_left_the_run_pauses_and_a_resumed_run_continues_it() {
    let soak = Element::Step("soak", |s| s.effect = Effect::Reads);
    let plan = plan(pausing(), &[Element::Parallel(vec![soak, step("a")]), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("soak");
    driver.answer("soak", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    driver.put(Input::Waiting(StepId(0), 1, "the end of the soak".into()));
    driver.answer("soak", Input::WaitsLong);
    assert_eq!(driver.asked(), ["probe a 1", "cancel soak 1"]);
    driver.ok("a");
    assert_eq!(driver.last(), &finished(Outcome::Paused));
    assert_eq!(driver.paused(), "work: waiting for the end of the soak");
    let mut staying = driver.restarted();
    staying.scheduler.set_staying();
    staying.put(Input::StartRun { by: "ben".into(), why: String::new() });
    staying.answer("soak", Input::WaitsLong);
    assert!(staying.asked().is_empty() && staying.scheduler.is_active(), "it continues to wait");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["follow soak 1"]);
    driver.answer("soak", |s, a| Input::Done(s, a, Value::None.into()));
    driver.ok("b");
    assert_eq!(driver.last(), &finished(Outcome::Done));
}

#[test]
fn a_rollback_does_not_wait_for_a_step_that_only_waits() {
    let soak = Element::Step("soak", |s| s.effect = Effect::Reads);
    let plan = plan(pausing(), &[step("a"), soak]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.start("soak");
    driver.answer("soak", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    for mut driver in [driver.restarted(), driver] {
        driver.operations.clear();
        driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
        assert_eq!(driver.asked(), ["cancel soak 1", "undo a 1"]);
        driver.back("a");
        assert_eq!(driver.last(), &finished(Outcome::Compensated));
    }
}
