//! A new process knows why the run stops, and finishes the stop first.

use dsl::program::{HookEvent, HookSubject};

use super::*;
use crate::event::{HookEnd, Outcome};
use crate::scheduler::RunMode;
use crate::stop::{StopAction, StopCause};

/// Checks that no work starts after a person has asked for a rollback, unless the run has refused it.
pub(super) fn check_direction(journal: &[(u64, Event)], event: &Event) {
    if !matches!(event, Event::WorkFound { .. }) {
        return;
    }
    let last = journal.iter().rev().find_map(|(_, earlier)| match earlier {
        Event::Stopping { then: Some(StopAction::Rollback), cause: Some(StopCause::Person), .. } => {
            Some(true)
        }
        Event::RunPaused { reason } if reason.starts_with("cannot roll back past") => Some(false),
        _ => None,
    });
    assert_ne!(last, Some(true), "{event:?} after a request to roll back");
}

fn rollback() -> Input {
    Input::Rollback { by: "ana".into(), why: "errors".into() }
}

fn pause(cause: StopCause) -> Input {
    Input::Pause { cause, by: "ana".into(), why: "errors".into() }
}

fn sigterm() -> Input {
    Input::Interrupt { by: "SIGTERM".into(), why: String::new() }
}

fn next_pod() -> Input {
    Input::Continue { by: "kup".into() }
}

fn resume() -> Input {
    Input::StartRun { by: "ben".into(), why: String::new() }
}

/// Returns a run in which `a` is done, `b` and `c` work in the background, and `d` comes last.
fn busy(on_failure: OnFailure) -> TestDriver {
    let elements = [step("a"), Element::Parallel(vec![step("b"), step("c")]), step("d")];
    with_work(&plan(on_failure, &elements))
}

fn with_work(plan: &Arc<Plan>) -> TestDriver {
    let mut driver = TestDriver::started(plan);
    driver.ok("a");
    for key in ["b", "c"] {
        driver.start(key);
        driver.answer(key, |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    }
    driver
}

fn pausing() -> TestDriver {
    busy(OnFailure::Pause(String::new()))
}

impl TestDriver {
    /// Lets the work of a step end in the background.
    fn work_ends(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Done(s, a, Value::None.into()));
    }

    fn work_fails(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Failed(s, a, Failure::last("broken")));
    }

    /// Kills the process, and starts another one.
    fn taken_over(&self, input: Input) -> TestDriver {
        let mut driver = self.restarted();
        driver.put(input);
        driver
    }

    fn cause_of_pause(&self) -> Option<StopCause> {
        self.scheduler.state().stops.pause.as_ref().map(|pause| pause.cause)
    }
}

#[test]
fn a_rollback_survives_each_crash_before_it_starts() {
    for input in [next_pod(), resume()] {
        let mut driver = pausing();
        driver.put(rollback());
        let mut driver = driver.taken_over(input.clone()).taken_over(input);
        assert_eq!(driver.asked(), ["follow b 1", "follow c 1"]);
        driver.work_ends("b");
        driver.work_ends("c");
        let started = Event::RollbackStarted { by: "ana".into(), why: "errors".into() };
        assert!(driver.journal.iter().any(|(_, event)| *event == started));
        ["c", "b", "a"].into_iter().for_each(|key| driver.back(key));
        assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Compensated });
    }
}

#[test]
fn a_signal_only_delays_a_rollback() {
    let mut driver = pausing();
    driver.put(rollback());
    driver.put(sigterm());
    driver.work_ends("b");
    driver.work_ends("c");
    assert_eq!(driver.paused(), "interrupted by SIGTERM");
    assert_eq!(driver.cause_of_pause(), Some(StopCause::Signal));
    assert_eq!(driver.taken_over(next_pod()).asked(), ["undo c 1"]);
}

#[test]
fn a_rollback_that_was_only_recorded_starts_in_the_next_process() {
    let driver = pausing().taken_over(Input::RollbackLater { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), [""; 0]);
    let mut driver = driver.taken_over(next_pod());
    driver.work_ends("b");
    driver.work_ends("c");
    assert_eq!(driver.asked(), ["undo c 1"]);
}

#[test]
fn an_aborted_run_keeps_its_rollback_after_a_crash() {
    let mut driver = pausing();
    driver.put(Input::Abort { by: "ana".into(), why: "enough".into() });
    driver.put(rollback());
    let mut driver = driver.taken_over(next_pod());
    driver.work_ends("b");
    driver.work_ends("c");
    assert_eq!(driver.asked(), ["undo c 1"]);
}

#[test]
fn an_abort_replaces_a_rollback_that_has_not_started() {
    let mut driver = pausing();
    driver.put(rollback());
    driver.put(Input::Abort { by: "ana".into(), why: "enough".into() });
    assert_eq!(driver.taken_over(next_pod()).last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn the_next_process_does_what_on_failure_says_and_does_not_retry_the_step() {
    for (on_failure, mode) in [
        (OnFailure::Pause(String::new()), RunMode::Finished(Outcome::Paused)),
        (OnFailure::Abort, RunMode::Finished(Outcome::Failed)),
        (OnFailure::Rollback, RunMode::RollingBack),
    ] {
        let mut driver = busy(on_failure);
        driver.work_fails("b");
        driver.back("b");
        driver.put(sigterm());
        let mut driver = driver.taken_over(next_pod());
        assert_eq!(driver.asked(), ["follow c 1"]);
        driver.work_ends("c");
        assert_eq!(driver.scheduler.state().mode, mode);
    }
}

#[test]
fn the_next_process_finishes_the_undo_of_a_failed_step_before_it_pauses() {
    let mut driver = pausing();
    driver.work_ends("c");
    driver.work_fails("b");
    let mut driver = driver.taken_over(next_pod());
    assert_eq!(driver.asked(), ["undo b 2"]);
    driver.back("b");
    assert_eq!(driver.paused(), "interrupted by the failure of `b`");
}

#[test]
fn a_failure_holds_if_kup_is_killed_before_the_run_starts_to_stop() {
    for on_failure in [OnFailure::Pause(String::new()), OnFailure::Continue(1)] {
        let mut driver = busy(on_failure);
        driver.work_fails("b");
        let failed = driver.journal.iter().position(|(_, event)| matches!(event, Event::StepFailed { .. }));
        let journal = driver.journal[..=failed.unwrap()].to_vec();
        driver.scheduler = Scheduler::replay(driver.scheduler.plan().clone(), 7, journal.clone());
        driver.journal = journal;
        assert_eq!(driver.taken_over(next_pod()).asked(), ["follow c 1"]);
    }
}

#[test]
fn the_first_signal_after_a_pause_cancels_no_step() {
    let mut driver = pausing();
    driver.put(pause(StopCause::Person));
    driver.put(sigterm());
    assert_eq!(driver.scheduler.state().mode, RunMode::Stopping);
    driver.put(sigterm());
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
}

#[test]
fn a_hook_that_has_prevented_a_rollback_also_prevents_it_after_a_crash() {
    let elements = [step("a"), Element::Parallel(vec![step("b"), step("c")])];
    let mut plan = Arc::unwrap_or_clone(hooks::with(&[(HookSubject::Step, HookEvent::Failed)], &elements));
    plan.on_failure = OnFailure::Rollback;
    let mut driver = with_work(&Arc::new(plan));
    driver.work_fails("b");
    driver.back("b");
    driver.hook(1, HookEnd::Stopped("look first".into()));
    let mut driver = driver.taken_over(next_pod());
    driver.work_ends("c");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
}

#[test]
fn a_rollback_that_meets_a_step_without_an_undo_becomes_a_pause() {
    let one_way = Element::Step("a", |step| step.undo = Undo::OneWay("it is final".into()));
    let mut driver = TestDriver::started(&plan(OnFailure::Rollback, &[one_way, step("b")]));
    driver.start("a");
    driver.answer("a", |s, a| Input::Failed(s, a, Failure::last("broken")));
    assert!(driver.paused().starts_with("cannot roll back past `a`"));
    assert_eq!(driver.cause_of_pause(), Some(StopCause::Failure));
    assert_eq!(driver.taken_over(resume()).asked(), ["probe a 2"]);
}

#[test]
fn only_a_person_ends_the_pause_of_a_person() {
    // A signal after a pause cancels other steps.
    let long = |name| Element::Step(name, |step| step.long = true);
    let elements = [step("a"), Element::Parallel(vec![long("b"), long("c")]), step("d")];
    for inputs in [[pause(StopCause::Person), sigterm()], [sigterm(), pause(StopCause::Person)]] {
        let mut driver = with_work(&plan(OnFailure::Abort, &elements));
        inputs.into_iter().for_each(|input| driver.put(input));
        let mut driver = driver.taken_over(next_pod());
        driver.work_ends("b");
        driver.work_ends("c");
        assert_eq!(driver.paused(), "interrupted by ana: errors");
        assert_eq!(driver.taken_over(next_pod()).journal, driver.journal);
        assert!(driver.taken_over(resume()).asked().contains(&"probe d 1".to_string()));
    }
}

#[test]
fn the_next_process_continues_after_a_signal_or_a_window_unless_a_person_pauses_the_run() {
    for input in [sigterm(), pause(StopCause::Window)] {
        let mut driver = pausing();
        driver.put(input);
        driver.work_ends("b");
        driver.work_ends("c");
        assert_eq!(driver.taken_over(next_pod()).asked(), ["probe d 1"]);
        let held = driver.taken_over(pause(StopCause::Person));
        assert_eq!(held.last(), &Event::RunFinished { outcome: Outcome::Paused });
        assert_eq!(held.taken_over(next_pod()).asked(), [""; 0]);
    }
}

#[test]
fn a_journal_of_an_older_version_continues_forward() {
    let mut driver = pausing();
    let stopping = Event::Stopping { by: "ana".into(), why: String::new(), then: None, cause: None };
    driver.scheduler.apply(0, &stopping);
    driver.journal.push((0, stopping));
    let mut driver = driver.taken_over(next_pod());
    driver.work_ends("b");
    driver.work_ends("c");
    assert_eq!(driver.asked(), ["probe d 1"]);
}

#[test]
fn the_first_signal_ends_a_wait_on_a_node_but_no_change() {
    let wait = Element::Step("b", |step| {
        step.effect = Effect::Reads;
        step.node = Some("w1".into());
    });
    let elements = [step("a"), Element::Parallel(vec![wait, step("c")]), step("d")];
    let mut driver = with_work(&plan(OnFailure::Pause(String::new()), &elements));
    let earlier = driver.asked().len();

    driver.put(sigterm());
    assert_eq!(driver.asked()[earlier..], ["cancel b 1"]);
    driver.work_ends("c");
    assert_eq!(driver.paused(), "interrupted by SIGTERM");
}
