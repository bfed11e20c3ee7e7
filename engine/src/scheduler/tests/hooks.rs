use std::collections::BTreeSet;

use dsl::program::{HookEvent, HookSubject};

use super::*;
use crate::event::{FiredHook, HookEnd, Outcome};
use crate::plan::PlanHook;
use crate::scheduler::RunMode;

pub(super) fn with(hooks: &[(HookSubject, HookEvent)], elements: &[Element]) -> Arc<Plan> {
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), elements));
    for (on, when) in hooks {
        let text = format!("{on:?} {when:?}").to_lowercase();
        plan.hooks.push(PlanHook { on: *on, when: *when, scope: None, text, steps: vec![undo_step()] });
    }
    Arc::new(plan)
}

/// Returns a plan with the steps `a` and `b`, and a hook for failed steps.
fn with_failure_hook(on_failure: OnFailure) -> Plan {
    let plan = with(&[(HookSubject::Step, HookEvent::Failed)], &[step("a"), step("b")]);
    Plan { on_failure, ..Arc::unwrap_or_clone(plan) }
}

/// Runs the plan until `b` has failed and is undone.
fn fail_b(plan: Plan) -> TestDriver {
    fail_b_with(TestDriver::started(&Arc::new(plan)))
}

fn fail_b_with(mut driver: TestDriver) -> TestDriver {
    driver.ok("a");
    driver.fail("b", Failure::last("broken"));
    driver.back("b");
    driver
}

/// Checks that kup rolls back after a failure only if all hooks of the failure have ended, and no hook has said stop.
pub(super) fn check_rollback(plan: &Plan, journal: &[(u64, Event)], by: &str) {
    let mut open = BTreeSet::new();
    let mut has_stopped = false;
    for (_, event) in journal {
        match event {
            Event::HookStarted { fired, .. } if plan.hooks[fired.hook as usize].when == HookEvent::Failed => {
                open.insert(fired.number);
            }
            Event::HookEnded { fired, end } => {
                open.remove(&fired.number);
                has_stopped |= matches!(end, HookEnd::Stopped(_));
            }
            Event::RunResumed { .. } => has_stopped = false,
            _ => {}
        }
    }
    let is_automatic = by.starts_with("the failure of ");
    assert!(!is_automatic || (open.is_empty() && !has_stopped), "the rollback ignores a hook: {open:?}");
}

fn lanes() -> Vec<Element> {
    let lane = |name: &str| (name.to_string(), vec![step("s")]);
    vec![Element::Each(vec![lane("n1"), lane("n2")], vec![2], 0, 0)]
}

impl TestDriver {
    /// Answers a hook by its number.
    pub(super) fn hook(&mut self, number: u32, end: HookEnd) {
        let is_it = |operation: &Operation| matches!(operation, Operation::Hook { fired, .. } if fired.number == number);
        let at =
            self.operations.iter().position(is_it).unwrap_or_else(|| panic!("asked: {:?}", self.asked()));
        let Some(Operation::Hook { fired, .. }) = self.operations.remove(at) else {
            unreachable!("it was found")
        };
        self.put(Input::HookEnded(fired, end));
    }

    fn goes(&mut self, number: u32) {
        self.hook(number, HookEnd::Passed(String::new()));
    }
}

#[test]
fn a_run_begins_nothing_before_the_hook_of_its_start_says_go_on() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Started)], &[step("a")]));
    assert_eq!(driver.asked(), ["hook 1 run started"]);
    driver.goes(1);
    assert_eq!(driver.asked(), ["probe a 1"]);
    driver.ok("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_node_is_held_and_the_others_are_not() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Node, HookEvent::Started)], &lanes()));
    assert_eq!(driver.asked(), ["hook 1 node started", "hook 2 node started"]);
    driver.goes(2);
    assert_eq!(driver.asked(), ["hook 1 node started", "probe n2/s 1"]);
    driver.ok("n2/s");
    assert_eq!(driver.asked(), ["hook 1 node started"]);
    driver.hook(1, HookEnd::Failed("odd".into()));
    driver.ok("n1/s");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_hook_that_says_stop_holds_the_run_and_is_asked_again_by_a_resumed_one() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Node, HookEvent::Started)], &lanes()));
    driver.goes(2);
    driver.start("n2/s");
    driver.hook(1, HookEnd::Stopped("not now".into()));
    assert_eq!(driver.asked(), ["start n2/s 1"]);
    driver.answer("n2/s", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.paused(), "`on node started` stopped the run: not now");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["hook 1 node started"]);
    driver.goes(1);
    driver.ok("n1/s");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_hook_that_was_under_way_when_kup_died_is_performed_again() {
    let mut driver =
        TestDriver::started(&with(&[(HookSubject::Step, HookEvent::Done)], &[step("a"), step("b")]));
    driver.scheduler.set_reporting_hooks([0].into());
    driver.ok("a");
    assert_eq!(driver.asked(), ["hook 1 step done", "probe b 1"]);
    let mut driver = driver.restarted();
    driver.scheduler.set_reporting_hooks([0].into());
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["hook 1 step done", "probe b 1"]);
    driver.goes(1);
    driver.ok("b");
    driver.goes(2);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn the_end_of_a_run_waits_for_what_is_told_of_it() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Done)], &[step("a")]));
    driver.ok("a");
    assert_eq!(driver.asked(), ["hook 1 run done"]);
    assert_eq!(driver.scheduler.state().mode, RunMode::Going);
    driver.goes(1);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_run_that_is_done_is_held_by_a_stop_at_its_end() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Done)], &[step("a")]));
    driver.ok("a");
    driver.hook(1, HookEnd::Stopped("look first".into()));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    driver.goes(2);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn who_interrupts_waits_for_no_hook() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Started)], &[step("a")]));
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Done)], &[step("a")]));
    driver.scheduler.set_reporting_hooks([0].into());
    driver.ok("a");
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_run_is_not_done_if_its_last_gate_is_interrupted() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Done)], &[step("a")]));
    driver.ok("a");
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
    let mut driver = resumed(&driver);
    assert_eq!(driver.asked(), ["hook 2 run done"]);
    driver.goes(2);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

fn resumed(driver: &TestDriver) -> TestDriver {
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    driver
}

fn serial_lanes() -> Vec<Element> {
    let lane = |name: &str| (name.to_string(), vec![step("s")]);
    vec![Element::Each(vec![lane("n1"), lane("n2")], vec![1], 0, 0)]
}

#[test]
fn the_next_node_waits_for_the_gate_of_the_previous_one_also_after_a_resume() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Node, HookEvent::Done)], &serial_lanes()));
    driver.ok("n1/s");
    assert_eq!(driver.asked(), ["hook 1 node done"]);
    driver.hook(1, HookEnd::Stopped("smoke".into()));
    assert_eq!(driver.paused(), "`on node done` stopped the run: smoke");

    let mut driver = resumed(&driver);
    assert_eq!(driver.asked(), ["hook 1 node done"]);
    driver.goes(1);
    driver.ok("n2/s");
    driver.goes(2);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_hook_that_only_reports_holds_nothing() {
    for when in [HookEvent::Started, HookEvent::Done] {
        let plan = with(&[(HookSubject::Node, when)], &serial_lanes());
        let mut driver = TestDriver::new(&plan);
        driver.scheduler.set_reporting_hooks([0].into());
        driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
        driver.ok("n1/s");
        driver.ok("n2/s");
        driver.hook(1, HookEnd::Failed("status 503".into()));
        driver.goes(2);
        assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
    }
}

#[test]
fn a_step_waits_for_the_gate_of_its_start_and_for_that_of_the_step_before_it() {
    let hooks = [(HookSubject::Step, HookEvent::Started), (HookSubject::Step, HookEvent::Done)];
    let mut driver = TestDriver::started(&with(&hooks, &[step("a"), step("b")]));
    assert_eq!(driver.asked(), ["hook 1 step started"]);
    driver.hook(1, HookEnd::Stopped("not now".into()));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });

    let mut driver = resumed(&driver);
    assert_eq!(driver.asked(), ["hook 1 step started"]);
    driver.goes(1);
    driver.ok("a");
    assert_eq!(driver.asked(), ["hook 2 step done"]);
    driver.goes(2);
    assert_eq!(driver.asked(), ["hook 3 step started"]);
}

#[test]
fn no_gate_is_lost_wherever_the_journal_ends() {
    let subjects = [HookSubject::Run, HookSubject::Node, HookSubject::Step];
    let hooks = [HookEvent::Started, HookEvent::Done].map(|when| subjects.map(|on| (on, when))).concat();
    let plan = with(&hooks, &serial_lanes());
    let finish = |mut driver: TestDriver| {
        while driver.scheduler.is_active() {
            match driver.operations.front() {
                Some(Operation::Hook { fired, .. }) => driver.goes(fired.number),
                Some(&(Operation::Probe(id, _) | Operation::Follow { step: id, .. })) => {
                    driver.operations.retain(|operation| matches!(operation, Operation::Hook { .. }));
                    let attempt = driver.scheduler.state().step(id).attempt;
                    driver.put(Input::Probed(id, attempt, Check::Done("there".into())));
                }
                other => panic!("{other:?}"),
            }
        }
        driver
    };
    let passed = |driver: &TestDriver| -> BTreeSet<_> {
        let ends = driver.journal.iter().filter_map(|(_, event)| match event {
            Event::HookEnded { fired, .. } => Some((fired.hook, fired.scope)),
            _ => None,
        });
        ends.collect()
    };

    let mut whole = finish(TestDriver::started(&plan));
    let all = passed(&whole);
    assert_eq!(all.len(), 10);
    while whole.journal.pop().is_some() {
        whole.scheduler = Scheduler::replay(plan.clone(), 7, whole.journal.iter().cloned());
        assert_eq!(passed(&finish(resumed(&whole))), all, "after {:?}", whole.journal.last());
    }
}

#[test]
fn a_run_that_is_aborted_during_the_hooks_of_its_pause_is_not_paused() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Waiting)], &[step("a")]));
    driver.fail("a", Failure::last("broken"));
    driver.back("a");
    assert_eq!(driver.asked(), ["hook 1 run waiting"]);
    driver.put(Input::Abort { by: "ana".into(), why: "another way".into() });
    driver.goes(1);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn a_failure_is_told_of_its_attempt_its_step_its_node_and_the_run() {
    let failed =
        [HookSubject::Attempt, HookSubject::Step, HookSubject::Node].map(|on| (on, HookEvent::Failed));
    let hooks = [failed.as_slice(), &[(HookSubject::Run, HookEvent::Waiting)]].concat();
    let mut driver = TestDriver::started(&with(&hooks, &lanes()));
    driver.start("n2/s");
    driver.fail("n1/s", Failure::last("no"));
    let told: Vec<String> = driver.asked().into_iter().filter(|asked| asked.starts_with("hook")).collect();
    assert_eq!(told, ["hook 1 attempt failed", "hook 2 step failed", "hook 3 node failed"]);
    (1..=3).for_each(|n| driver.goes(n));
    driver.answer("n2/s", |s, a| Input::Done(s, a, Value::None.into()));
    driver.back("n1/s");
    let Some(Operation::Hook { reason, .. }) = driver.operations.front() else {
        panic!("{:?}", driver.asked())
    };
    assert_eq!(reason, "`n1/s` failed: no");
    driver.goes(4);
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
}

#[test]
fn a_stop_after_a_failure_pauses_the_run_instead_of_a_rollback_or_an_abort() {
    for on_failure in [OnFailure::Rollback, OnFailure::Abort] {
        let mut driver = fail_b(with_failure_hook(on_failure));
        assert_eq!(driver.asked(), ["hook 1 step failed"]);
        driver.hook(1, HookEnd::Stopped("look first".into()));
        assert_eq!(driver.paused(), "`on step failed` stopped the run: look first");
        assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
        assert_eq!(driver.asked(), [""; 0]);
    }
}

#[test]
fn a_rollback_after_a_failure_waits_for_a_hook_only_if_it_can_stop_the_run() {
    let mut driver = fail_b(with_failure_hook(OnFailure::Rollback));
    assert_eq!(driver.asked(), ["hook 1 step failed"]);
    driver.goes(1);
    assert_eq!(driver.asked(), ["undo a 1"]);
    let mut driver = TestDriver::started(&Arc::new(with_failure_hook(OnFailure::Rollback)));
    driver.scheduler.set_reporting_hooks([0].into());
    assert_eq!(fail_b_with(driver).asked(), ["hook 1 step failed", "undo a 1"]);
}

#[test]
fn a_rollback_that_a_user_wants_does_not_depend_on_hooks() {
    let mut driver = fail_b(with_failure_hook(OnFailure::Rollback));
    driver.put(Input::Rollback { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["hook 1 step failed", "undo a 1"]);
    driver.hook(1, HookEnd::Stopped("look first".into()));
    driver.back("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
}

#[test]
fn a_hook_of_a_failure_is_called_again_after_a_crash_and_can_still_pause_the_run() {
    let mut driver = fail_b(with_failure_hook(OnFailure::Rollback)).restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(
        driver.asked(),
        ["hook 1 step failed"],
        "the rollback waits for the hook, and `b` is not retried"
    );
    driver.hook(1, HookEnd::Stopped("look first".into()));
    assert_eq!(driver.paused(), "`on step failed` stopped the run: look first");
}

#[test]
fn an_answer_of_a_hook_that_has_ended_is_dropped() {
    let mut driver = TestDriver::started(&with(&[(HookSubject::Run, HookEvent::Started)], &[step("a")]));
    driver.goes(1);
    let before = driver.journal.len();
    let fired = FiredHook { number: 1, hook: 0, scope: ScopeId(0), step: None, attempt: 0 };
    driver.put(Input::HookEnded(fired, HookEnd::Stopped("late".into())));
    driver.put(Input::HookWaiting(fired, "late".into()));
    assert_eq!(driver.journal.len(), before);
}
