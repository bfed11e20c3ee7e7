//! Tests of checks whose result is too old when the next change starts.

use super::*;
use crate::event::Outcome;
use crate::plan::Gate;
use crate::scheduler::RunMode;

const NIGHT: &str = "daily 00:00-06:00 UTC";
const HOUR: u64 = 3_600_000;

fn check(name: &'static str) -> Element {
    Element::Step(name, |step| {
        step.effect = Effect::Reads;
        step.preflight = true;
        step.work = ExpectedWork::Done("all well".into());
    })
}

/// Returns a plan with a check, then a change with a maintenance window, and then another change.
fn upgrade() -> Arc<Plan> {
    let plan = plan(OnFailure::Pause(String::new()), &[check("look"), step("change"), step("more")]);
    let mut plan = Arc::unwrap_or_clone(plan);
    plan.windows = [(Gate::Step(StepId(1)), NIGHT.to_string())].into();
    Arc::new(plan)
}

fn window(open: bool) -> Input {
    Input::Window { window: NIGHT.into(), open, until: "later".into() }
}

impl TestDriver {
    fn passes(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Probed(s, a, Check::Done("all well".into())));
    }
}

/// Starts the run by day. The check has passed, and the change waits.
fn by_day() -> TestDriver {
    let mut driver = TestDriver::new(&upgrade());
    driver.put(window(false));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.passes("look");
    assert!(driver.asked().is_empty());
    driver
}

#[test]
fn a_check_is_made_in_its_turn_whatever_the_plan_has_seen() {
    let look = |effect| {
        let plan = plan(OnFailure::Pause(String::new()), &[step("change"), check("look")]);
        let mut plan = Arc::unwrap_or_clone(plan);
        // Plans of older runs look like this.
        plan.steps[1].preflight = false;
        plan.steps[1].effect = effect;
        let mut driver = TestDriver::started(&Arc::new(plan));
        driver.ok("change");
        driver.asked()
    };
    assert_eq!(look(Effect::Reads), ["probe look 1"]);
    assert_eq!(look(Effect::ChangesNode), ["probe look 1"], "work that was done may be lost");
}

#[test]
fn checks_are_made_again_when_the_window_opens_hours_later() {
    let mut driver = by_day();
    driver.now += 69 * HOUR;
    driver.put(window(true));
    assert_eq!(driver.asked(), ["probe look 2"]);
    driver.passes("look");
    driver.ok("change");
    driver.now += 69 * HOUR;
    driver.ok("more");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_verdict_of_a_few_minutes_ago_is_good_enough() {
    let mut driver = by_day();
    driver.now += HOUR / 12;
    driver.put(window(true));
    assert_eq!(driver.asked(), ["probe change 1"]);
}

#[test]
fn a_check_that_fails_the_second_time_holds_the_run_before_its_first_change() {
    let mut driver = by_day();
    driver.now += 69 * HOUR;
    driver.put(window(true));
    driver.answer("look", |s, a| Input::Failed(s, a, Failure::last("the disk is full")));
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    assert_eq!(driver.paused(), "`look` failed: the disk is full");
    let mut driver = driver.restarted();
    driver.put(window(true));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe look 3"], "the change waits for it");
    driver.passes("look");
    driver.ok("change");
    driver.ok("more");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_repeated_check_in_a_lane_holds_the_run_also_if_failures_are_allowed() {
    let looks = Element::Each([("a".to_string(), vec![check("look")])].into(), vec![1], 0, 0);
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Continue(1), &[looks, step("change")]));
    plan.windows = [(Gate::Step(StepId(1)), NIGHT.to_string())].into();
    let mut driver = TestDriver::new(&Arc::new(plan));
    driver.put(window(false));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.passes("a/look");
    driver.now += 69 * HOUR;
    driver.put(window(true));
    driver.answer("a/look", |s, a| Input::Failed(s, a, Failure::last("the disk is full")));
    assert_eq!(driver.paused(), "`a/look` failed: the disk is full");
    let mut driver = driver.restarted();
    driver.put(window(true));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe a/look 3"], "the change waits for it");
    driver.passes("a/look");
    driver.ok("change");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_resumed_run_makes_its_checks_again_unless_something_has_changed_since() {
    let mut driver = by_day();
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    // The clock of the run stops while the run is paused.
    let mut driver = driver.restarted();
    driver.put(window(true));
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe look 2"]);
    driver.passes("look");
    driver.ok("change");
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    driver.operations.clear();
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe more 1"]);
}
