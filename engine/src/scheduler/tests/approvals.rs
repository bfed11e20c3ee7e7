//! Tests of approvals.

use super::*;
use crate::event::Outcome;
use crate::plan::Gate;
use crate::scheduler::RunMode;

fn pausing() -> OnFailure {
    OnFailure::Pause(String::new())
}

/// Returns a plan with the step `a`, followed by lanes over w1, w2 and w3. There is one canary, and an
/// approval before the other lanes.
fn after_a_canary() -> Arc<Plan> {
    let lanes = ["w1", "w2", "w3"].map(|n| (n.to_string(), vec![step("s")])).to_vec();
    let each = Element::Each(lanes, vec![2], 1, 5_000);
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[step("a"), each]));
    plan.approvals = [(Gate::Scope(ScopeId(1)), "did w1 do well?".to_string())].into();
    Arc::new(plan)
}

fn yes(gate: Gate) -> Input {
    Input::Approval {
        gate,
        yes: true,
        by: "bea".into(),
        when: "2026-11-21T12:03:05Z".into(),
        why: String::new(),
    }
}

fn no(gate: Gate) -> Input {
    Input::Approval {
        gate,
        yes: false,
        by: "bea".into(),
        when: "2026-11-21T12:03:05Z".into(),
        why: String::new(),
    }
}

fn asked(driver: &TestDriver) -> usize {
    driver.journal.iter().filter(|(_, e)| matches!(e, Event::ApprovalAsked { .. })).count()
}

/// Returns a plan with an approval before the step `b`.
fn before_a_step() -> (Arc<Plan>, Gate) {
    let gate = Gate::Step(StepId(1));
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[step("a"), step("b"), step("c")]));
    plan.approvals = [(gate, "go on with b?".to_string())].into();
    (Arc::new(plan), gate)
}

#[test]
fn where_nobody_is_the_run_holds_at_the_question_and_goes_on_behind_the_answer() {
    let (plan, gate) = before_a_step();
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert_eq!(driver.paused(), "needs approval: go on with b?");
    // Another kup process continues, maybe on another day. The answer is recorded first, and then the run is resumed.
    let mut driver = driver.restarted();
    driver.put(yes(gate));
    assert!(matches!(driver.last(), Event::ApprovalGiven { by, .. } if by == "bea"));
    assert!(driver.asked().is_empty(), "an answer alone begins nothing");
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("b");
    driver.ok("c");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    assert_eq!(asked(&driver), 1);
}

#[test]
fn who_goes_on_without_an_answer_is_asked_again() {
    let (plan, _) = before_a_step();
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert_eq!(asked(&driver), 2);
}

#[test]
fn where_somebody_is_the_rest_of_the_run_goes_on_meanwhile() {
    let gate = Gate::Step(StepId(0));
    let mut plan =
        Arc::unwrap_or_clone(plan(pausing(), &[Element::Parallel(vec![step("a"), step("b")]), step("c")]));
    plan.approvals = [(gate, "a too?".to_string())].into();
    let mut driver = TestDriver::new(&Arc::new(plan));
    driver.scheduler.set_attended();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("b");
    assert_eq!(driver.scheduler.state().mode, RunMode::Going);
    assert_eq!(driver.scheduler.poll_timeout(), None, "nothing but the answer is waited for");
    driver.put(yes(gate));
    driver.ok("a");
    driver.ok("c");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_no_holds_the_run_and_begins_nothing() {
    let (plan, gate) = before_a_step();
    let mut driver = TestDriver::new(&plan);
    driver.scheduler.set_attended();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("a");
    driver.put(no(gate));
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert_eq!(driver.paused(), "bea declined: go on with b?");
    assert!(driver.asked().is_empty());
    assert!(driver.scheduler.state().open_approvals.is_empty());
}

#[test]
fn an_aborted_run_asks_nothing() {
    let (plan, gate) = before_a_step();
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    assert_eq!(driver.scheduler.state().open_approvals, [gate]);
    driver.put(Input::Abort { by: "ana".into(), why: "another way".into() });
    assert!(driver.scheduler.state().open_approvals.is_empty());
    driver.put(yes(gate));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn a_run_that_was_rolled_back_asks_nothing() {
    let gate = Gate::Step(StepId(0));
    let both = Element::Parallel(vec![step("a"), step("b")]);
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Rollback, &[both]));
    plan.approvals = [(gate, "a too?".to_string())].into();
    let mut driver = TestDriver::started(&Arc::new(plan));
    assert_eq!(driver.scheduler.state().open_approvals, [gate]);
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
    assert!(driver.scheduler.state().open_approvals.is_empty());
}

#[test]
fn the_canaries_go_first_and_are_watched_before_anybody_is_asked() {
    let plan = after_a_canary();
    let gate = Gate::Scope(ScopeId(1));
    let mut driver = TestDriver::new(&plan);
    driver.scheduler.set_attended();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("a");
    driver.ok("w1/s");
    assert_eq!(asked(&driver), 0, "the soak comes first");
    driver.tick();
    assert_eq!(asked(&driver), 1);
    assert!(driver.asked().is_empty());
    driver.put(yes(gate));
    assert_eq!(driver.asked(), ["probe w2/s 1", "probe w3/s 1"]);
}

#[test]
fn an_answer_to_what_was_not_asked_is_none() {
    let (plan, gate) = before_a_step();
    let mut driver = TestDriver::started(&plan);
    driver.put(yes(gate));
    assert!(!driver.scheduler.state().approved.contains(&gate));
    driver.ok("a");
    driver.put(yes(gate));
    driver.put(yes(gate));
    let given = driver.journal.iter().filter(|(_, e)| matches!(e, Event::ApprovalGiven { .. })).count();
    assert_eq!(given, 1);
}

#[test]
fn nobody_is_asked_about_work_that_is_done() {
    let (plan, gate) = before_a_step();
    let mut plan = Arc::unwrap_or_clone(plan);
    plan.steps[1].work = ExpectedWork::Done("it is there".into());
    plan.approvals.insert(Gate::Scope(ScopeId(0)), "begin?".into());
    assert_eq!(plan.needed_approvals().keys().collect::<Vec<_>>(), [&Gate::Scope(ScopeId(0))]);
    for step in &mut plan.steps {
        step.work = ExpectedWork::NotNeeded("nothing to do".into());
    }
    assert!(plan.needed_approvals().is_empty());
    let _ = gate;
    let driver = TestDriver::started(&Arc::new(plan));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn an_approval_holds_for_the_next_attempt_too() {
    let (plan, gate) = before_a_step();
    let mut driver = TestDriver::new(&plan);
    driver.scheduler.set_attended();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("a");
    driver.put(yes(gate));
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("b");
    driver.ok("c");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    assert_eq!(asked(&driver), 1);
}

/// Returns a plan with three lanes, two at a time. Each lane has a check, and a step that runs only if the
/// check finds work.
fn work_that_only_results_show() -> (Arc<Plan>, Gate) {
    let lanes = ["w1", "w2", "w3"];
    let lanes = lanes.map(|n| (n.to_string(), vec![step("look"), Element::When(true, vec![step("a")])]));
    let mut plan = Arc::unwrap_or_clone(plan(pausing(), &[Element::Each(lanes.to_vec(), vec![2], 0, 0)]));
    for look in plan.steps.iter_mut().filter(|step| step.key.ends_with("look")) {
        look.effect = dsl::program::Effect::Reads;
    }
    let gate = Gate::Scope(ScopeId(1));
    plan.approvals = [(gate, "now these?".to_string())].into();
    (Arc::new(plan), gate)
}

#[test]
fn where_only_a_result_shows_whether_there_is_work_nobody_is_asked_before_it() {
    let (plan, gate) = work_that_only_results_show();
    let mut driver = TestDriver::new(&plan);
    driver.scheduler.set_attended();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe w1/look 1", "probe w2/look 1"]);
    driver.give("w1/look", Value::Bool(false));
    assert_eq!(asked(&driver), 0);
    driver.give("w2/look", Value::Bool(true));
    driver.give("w3/look", Value::Bool(true));
    assert_eq!(asked(&driver), 1, "once for all that wait");
    driver.put(yes(gate));
    assert_eq!(driver.asked(), ["probe w2/when/a 1", "probe w3/when/a 1"]);
    driver.ok("w2/when/a");
    driver.ok("w3/when/a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn where_results_show_no_work_nobody_is_asked_at_all() {
    let (plan, _) = work_that_only_results_show();
    let mut driver = TestDriver::started(&plan);
    for look in ["w1/look", "w2/look", "w3/look"] {
        driver.give(look, Value::Bool(false));
    }
    assert_eq!(asked(&driver), 0);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_run_that_held_at_such_a_question_goes_on_behind_it() {
    let (plan, gate) = work_that_only_results_show();
    let mut driver = TestDriver::started(&plan);
    driver.give("w1/look", Value::Bool(true));
    driver.give("w2/look", Value::Bool(true));
    assert_eq!(driver.paused(), "needs approval: now these?");
    let mut driver = driver.restarted();
    driver.put(yes(gate));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.ok("w1/when/a");
    driver.ok("w2/when/a");
    driver.give("w3/look", Value::Bool(true));
    driver.ok("w3/when/a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    assert_eq!(asked(&driver), 1);
}

#[test]
fn work_that_is_sure_is_asked_about_where_its_scope_begins() {
    let (plan, _) = work_that_only_results_show();
    let mut plan = Arc::unwrap_or_clone(plan);
    plan.steps[0].effect = dsl::program::Effect::ChangesNode;
    let driver = TestDriver::started(&Arc::new(plan));
    assert!(driver.asked().is_empty());
    assert_eq!(asked(&driver), 1);
}

#[test]
fn a_plan_says_how_often_it_asks_and_how_often_it_may() {
    let (plan, gate) = work_that_only_results_show();
    assert_eq!(plan.approval_count().as_deref(), Some("may ask once"));
    let mut plan = Arc::unwrap_or_clone(plan);
    plan.approvals.insert(Gate::Step(StepId(0)), "look?".into());
    assert_eq!(plan.approval_count().as_deref(), Some("asks once, maybe once more"));
    plan.approvals.remove(&gate);
    assert_eq!(plan.approval_count().as_deref(), Some("asks once"));
    plan.approvals.clear();
    assert_eq!(plan.approval_count(), None);
}
