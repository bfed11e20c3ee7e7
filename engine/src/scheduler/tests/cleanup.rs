//! Tests of clean-ups. The files of a step are removed from its node when the end of the step is on disk. A
//! resumed run repeats this.

use super::*;
use crate::scheduler::CLEANUP_TIMEOUT;

fn long(step: &mut Step) {
    step.long = true;
    step.retry = Retry { times: 1, min: 1, max: 1 };
}

/// Starts a run with a detached step, and another step after it.
fn started() -> TestDriver {
    let plan = plan(OnFailure::Pause("look".into()), &[Element::Step("a", long), step("b")]);
    TestDriver::started(&plan)
}

#[test]
fn a_detached_step_is_cleaned_up_behind_its_end_and_others_never_are() {
    let mut driver = started();
    driver.start("a");
    driver.answer("a", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    assert_eq!(driver.asked(), ["follow a 1"]);
    driver.answer("a", |s, a| Input::Done(s, a, Value::None.into()));
    assert_eq!(driver.asked(), ["clean a 1 0", "probe b 1"]);
    driver.operations.clear();
    driver.put(Input::Probed(driver.id("b"), 1, Check::Done("there".into())));
    assert_eq!(driver.asked(), [""; 0]);
}

#[test]
fn what_failed_is_cleaned_up_only_once_no_attempt_follows() {
    let mut driver = started();
    driver.fail("a", Failure::unknown("lost"));
    assert_eq!(driver.asked(), ["probe a 2"]);
    driver.fail("a", Failure::last("broken"));
    assert_eq!(driver.asked(), ["clean a 2 0", "undo a 1"]);
    driver.back("a");
    assert_eq!(driver.asked()[1..], ["clean a 2 0"]);
}

#[test]
fn a_resumed_run_repeats_the_clean_ups_that_may_have_been_lost() {
    let mut driver = started();
    driver.ok("a");
    // kup is killed before it has performed any of the operations.
    let mut again = driver.restarted();
    again.now += CLEANUP_TIMEOUT;
    again.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(again.asked(), ["clean a 1 0", "probe b 1"]);
    // A later resume does not repeat the clean-up, because its time is over.
    let mut again = driver.restarted();
    again.now += CLEANUP_TIMEOUT + 1;
    again.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(again.asked(), ["probe b 1"]);
}

#[test]
fn what_is_tried_anew_is_not_cleaned_up_under_its_own_feet() {
    let mut driver = started();
    driver.start("a");
    let mut again = driver.restarted();
    again.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(again.asked(), ["probe a 1"]);
}
