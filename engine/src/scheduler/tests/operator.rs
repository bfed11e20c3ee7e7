//! Tests of user decisions that change the plan of a run.

use super::*;
use crate::event::Outcome;
use crate::scheduler::{RunMode, StepState};

fn pausing() -> OnFailure {
    OnFailure::Pause(String::new())
}

fn waive(step: u32) -> Input {
    Input::Skip { step: StepId(step), by: "ana".into(), why: "by hand".into() }
}

fn retry(step: u32) -> Input {
    Input::Retry { step: StepId(step), by: "ana".into(), why: String::new() }
}

fn abort() -> Input {
    Input::Abort { by: "ana".into(), why: "another way".into() }
}

fn begin() -> Input {
    Input::StartRun { by: "ana".into(), why: String::new() }
}

#[test]
fn a_failed_step_that_is_waived_is_skipped_with_who_and_why_and_the_rest_goes_on() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.back("a");
    let mut driver = driver.restarted();
    driver.put(waive(0));
    assert!(driver.asked().is_empty(), "a decision alone begins nothing");
    let mut driver = driver.restarted();
    driver.put(begin());
    assert!(
        driver
            .journal
            .iter()
            .any(|(_, e)| *e
                == Event::StepSkipped { step: StepId(0), reason: "skipped by ana: by hand".into() })
    );
    driver.ok("b");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn what_stands_behind_a_waived_step_still_waits_for_what_stands_before_it() {
    let plan = plan(pausing(), &[step("a"), step("b"), step("c")]);
    let mut driver = TestDriver::started(&plan);
    driver.put(waive(1));
    assert_eq!(driver.asked(), ["probe a 1"]);
    driver.ok("a");
    assert_eq!(driver.asked(), ["probe c 1"]);
}

#[test]
fn what_runs_or_is_done_cannot_be_waived() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.put(waive(0));
    driver.ok("a");
    driver.put(waive(0));
    assert!(!driver.journal.iter().any(|(_, e)| matches!(e, Event::StepWaived { .. })));
}

#[test]
fn what_was_waived_between_two_attempts_is_taken_back_after_what_was_built_upon_it() {
    let plan = plan(OnFailure::Rollback, &[Element::Step("a", |s| s.retry.times = 1), step("b"), step("c")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::transient("busy"));
    driver.put(waive(0));
    driver.ok("b");
    driver.fail("c", Failure::last("broken"));
    for step in ["c", "b", "a"] {
        driver.back(step);
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn a_change_that_was_left_half_made_and_waived_is_taken_back_by_a_rollback() {
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[step("a"), step("b")]));
    plan.steps[0].retry.times = 0;
    let mut driver = TestDriver::started(&Arc::new(plan));
    driver.fail("a", Failure::last("broken"));
    driver.answer("a", |s, a| Input::Undone(s, a, Err(Failure::last("stuck"))));
    driver.put(waive(0));
    driver.put(begin());
    assert_eq!(driver.scheduler.state().step(StepId(0)).state, StepState::Skipped);
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["undo a 2"]);
    driver.back("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn the_next_attempt_can_be_made_at_once() {
    let plan =
        plan(pausing(), &[Element::Step("a", |s| s.retry = Retry { times: 2, min: 60_000, max: 60_000 })]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::transient("busy"));
    assert!(driver.asked().is_empty());
    driver.put(retry(0));
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.ok("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_retry_cancels_a_skip_that_was_not_carried_out() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.back("a");
    driver.put(waive(0));
    driver.put(waive(1));
    let mut driver = driver.restarted();
    assert!(driver.scheduler.is_to_be_skipped(StepId(1)));
    driver.put(retry(0));
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.put(retry(1));
    assert!(!driver.restarted().scheduler.is_to_be_skipped(StepId(1)));
    driver.ok("a");
    driver.ok("b");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_retry_does_not_bring_back_a_node_that_was_excluded() {
    let on_w1 = Element::Step("a", |step| step.node = Some("w1".into()));
    let mut driver = TestDriver::started(&plan(pausing(), &[on_w1, step("b")]));
    driver.fail("a", Failure::last("broken"));
    driver.back("a");
    driver.put(Input::ExcludeNode { node: "w1".into(), by: "ana".into(), why: String::new() });
    driver.put(retry(0));
    assert_eq!(driver.asked(), ["probe b 1"]);
}

#[test]
fn one_failed_lane_is_tried_again_and_the_others_stay_as_they_are() {
    let lanes = ["w1", "w2"].map(|n| (n.to_string(), vec![step("s"), step("t")])).to_vec();
    let plan = plan(OnFailure::Continue(5), &[Element::Each(lanes, vec![2], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    for lane in ["w1/s", "w2/s"] {
        driver.fail(lane, Failure::last("broken"));
        driver.back(lane);
    }
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    let mut driver = driver.restarted();
    let second = driver.id("w2/s");
    driver.put(Input::Retry { step: second, by: "ana".into(), why: "mended".into() });
    assert_eq!(driver.asked(), ["probe w2/s 2"]);
    driver.ok("w2/s");
    driver.ok("w2/t");
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    driver.put(begin());
    assert_eq!(driver.asked(), ["probe w1/s 2"]);
}

#[test]
fn a_lane_that_failed_comes_back_into_service_while_the_others_go_on() {
    let lanes = ["w1", "w2"].map(|n| (n.to_string(), vec![step("s"), step("t")])).to_vec();
    let plan = plan(OnFailure::Continue(5), &[Element::Each(lanes, vec![2], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("w1/s", Failure::last("broken"));
    driver.back("w1/s");
    driver.put(waive(0));
    assert!(driver.asked().contains(&"probe w1/t 1".to_string()), "{:?}", driver.asked());
    assert_eq!(driver.scheduler.state().failures(&plan), 0);
}

#[test]
fn an_aborted_run_lets_what_runs_end_and_never_goes_forward_again() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.start("a");
    driver.put(abort());
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.answer("a", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    let mut driver = driver.restarted();
    let told = driver.journal.len();
    driver.put(begin());
    driver.put(waive(1));
    driver.put(retry(1));
    assert_eq!(driver.journal.len(), told);
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    driver.back("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn a_run_that_holds_is_aborted_without_beginning_anything() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    driver.back("a");
    let mut driver = driver.restarted();
    driver.put(abort());
    assert!(driver.asked().is_empty());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    assert!(driver.scheduler.state().aborted);
}

#[test]
fn an_aborted_run_that_is_interrupted_does_not_pause() {
    let plan = plan(pausing(), &[step("a"), step("b")]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("a", Failure::last("broken"));
    assert_eq!(driver.asked(), ["undo a 1"]);
    driver.put(abort());
    for _ in 0..3 {
        driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
    assert!(!driver.journal.iter().any(|(_, e)| matches!(e, Event::RunPaused { .. })));
}

#[test]
fn what_became_free_while_its_lane_was_out_of_service_is_not_forgotten() {
    let both = Element::Parallel(vec![step("p"), step("q")]);
    let lanes = vec![("w1".to_string(), vec![both, step("t")]), ("w2".to_string(), vec![step("u")])];
    let plan = plan(OnFailure::Continue(5), &[Element::Each(lanes, vec![2], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("w1/p", Failure::last("broken"));
    driver.back("w1/p");
    driver.ok("w1/q");
    driver.put(waive(0));
    assert!(driver.asked().contains(&"probe w1/t 1".to_string()), "{:?}", driver.asked());
}

#[test]
fn what_waits_for_its_next_attempt_in_a_failed_lane_and_is_waived_comes_to_its_end() {
    let slow = Element::Step("q", |s| s.retry = Retry { times: 2, min: 60_000, max: 60_000 });
    let both = Element::Parallel(vec![step("p"), slow]);
    let lanes = vec![("w1".to_string(), vec![both])];
    let plan = plan(OnFailure::Continue(5), &[Element::Each(lanes, vec![1], 0, 0)]);
    let mut driver = TestDriver::started(&plan);
    driver.fail("w1/q", Failure::transient("busy"));
    driver.fail("w1/p", Failure::last("broken"));
    driver.back("w1/p");
    driver.put(waive(1));
    driver.tick();
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert_eq!(driver.scheduler.state().step(StepId(1)).state, StepState::Skipped);
}

#[test]
fn what_was_to_be_done_on_a_node_that_is_gone_is_excluded_and_the_rest_goes_on() {
    let lanes = ["w1", "w2"].map(|n| (n.to_string(), vec![step("s"), step("t")])).to_vec();
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[Element::Each(lanes, vec![1], 0, 0), step("end")]));
    for step in &mut plan.steps {
        step.node = step.key.split_once('/').map(|(node, _)| node.to_string());
    }
    let mut driver = TestDriver::started(&Arc::new(plan));
    driver.start("w1/s");
    driver.answer("w1/s", |s, a| Input::NodeGone(s, a, Failure::unknown("the connection broke")));
    // kup is killed at this point.
    let mut driver = driver.restarted();
    driver.put(begin());
    assert_eq!(driver.asked(), ["probe w2/s 1"], "its place is free, and nothing is asked of it any more");
    for step in ["w2/s", "w2/t", "end"] {
        driver.ok(step);
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    let skipped = |e: &Event| matches!(e, Event::StepSkipped { reason: why, .. } if why == "skipped by kup: w1 is no longer in the cluster");
    assert_eq!(driver.journal.iter().filter(|(_, e)| skipped(e)).count(), 2);
}

#[test]
fn what_was_done_on_a_node_that_is_gone_has_gone_with_it_when_the_run_is_rolled_back() {
    let lanes = ["w1", "w2"].map(|n| (n.to_string(), vec![step("s")])).to_vec();
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[Element::Each(lanes, vec![1], 0, 0), step("end")]));
    for step in &mut plan.steps {
        step.node = step.key.split_once('/').map(|(node, _)| node.to_string());
    }
    let mut driver = TestDriver::started(&Arc::new(plan));
    driver.ok("w1/s");
    driver.ok("w2/s");
    driver.fail("end", Failure::last("broken"));
    driver.back("end");
    driver.put(Input::Rollback { by: "ben".into(), why: String::new() });
    driver.answer("w2/s", Input::UndoNodeGone);
    driver.back("w1/s");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
    let told = |e: &Event| matches!(e, Event::StepWaived { by, why, .. } if by == "kup" && why.starts_with("w2 has left the cluster"));
    assert_eq!(driver.journal.iter().filter(|(_, e)| told(e)).count(), 1);
}

#[test]
fn a_run_has_nothing_to_do_without_the_only_nodes_that_it_changes() {
    let on_w1 = || Element::Step("a", |step| step.node = Some("w1".into()));
    let on_w2 = || Element::Step("b", |step| step.node = Some("w2".into()));
    let check = || Element::Step("check", |step| step.effect = Effect::Reads);
    let without_w1 = |elements: &[Element]| {
        let scheduler = Scheduler::new(plan(pausing(), elements), 7);
        scheduler.changes_only(&["w1"])
    };
    assert!(without_w1(&[check(), on_w1()]));
    assert!(!without_w1(&[on_w1(), on_w2()]));
    assert!(!without_w1(&[on_w1(), step("cluster")]), "the run also changes the cluster");
    assert!(!without_w1(&[check()]), "the run only checks the cluster");
    let mut driver = TestDriver::started(&plan(pausing(), &[on_w1(), on_w2()])).restarted();
    driver.put(Input::ExcludeNode { node: "w2".into(), by: "ana".into(), why: String::new() });
    assert!(driver.scheduler.changes_only(&["w1"]), "w2 was left out before");
}
