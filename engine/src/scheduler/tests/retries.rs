use super::*;

use crate::event::Outcome;
use crate::scheduler::{RunMode, StepState};

fn slow(driver: &mut TestDriver) {
    driver.now = driver.scheduler.poll_timeout().expect("a deadline");
    driver.put(Input::Tick);
}

#[test]
fn an_attempt_that_has_used_half_of_its_time_says_so_once_and_one_that_ended_never() {
    let plan = plan(OnFailure::Rollback, &[step("a"), step("b"), Element::Step("c", |s| s.retry.times = 1)]);
    let mut driver = TestDriver::started(&plan);
    driver.ok("a");
    driver.now = 1_000;
    driver.start("b");
    driver.answer("b", |s, a| Input::WorkStarted(s, a, Value::Number(1)));
    slow(&mut driver);
    assert_eq!(driver.last(), &Event::StepSlow { step: driver.id("b"), attempt: 1, until: 60_000 });
    assert_eq!((driver.now, driver.scheduler.poll_timeout()), (30_000, Some(60_000)));
    driver.now = 40_000;
    driver.answer("b", |s, a| Input::Done(s, a, Value::None.into()));
    // The next attempt has a new timeout.
    slow(&mut driver);
    assert_eq!(driver.last(), &Event::StepSlow { step: driver.id("c"), attempt: 1, until: 100_000 });
    driver.fail("c", Failure::transient("busy"));
    slow(&mut driver);
    slow(&mut driver);
    assert!(
        matches!(driver.last(), Event::StepSlow { attempt: 2, until, .. } if *until == driver.now + 30_000)
    );
    // Undo attempts have a timeout, too.
    driver.fail("c", Failure::last("no"));
    slow(&mut driver);
    let until = driver.now + 30_000;
    assert_eq!(driver.last(), &Event::StepSlow { step: driver.id("c"), attempt: 1, until });
    for step in ["c", "b", "a"] {
        driver.back(step);
    }
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Compensated));
    assert_eq!(driver.scheduler.poll_timeout(), None);
}

/// Returns a plan with fifteen parallel steps. Each of them has ten attempts.
fn many() -> Arc<Plan> {
    const NAMES: [&str; 15] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o"];
    let elements = NAMES.map(|name| Element::Step(name, |step| step.retry.times = 9)).into();
    plan(OnFailure::Pause(String::new()), &[Element::Parallel(elements)])
}

/// Answers all operations until there are none left.
fn answer_all(driver: &mut TestDriver, answer: impl Fn(StepId, u32) -> Input) {
    while let Some(operation) = driver.operations.pop_front() {
        match operation {
            Operation::Probe(step, attempt) => driver.put(answer(step, attempt)),
            Operation::Start { step, attempt, .. } => {
                driver.put(Input::Done(step, attempt, Value::None.into()))
            }
            other => panic!("{other:?} was not expected"),
        }
    }
}

#[test]
fn what_fails_everywhere_and_ends_well_nowhere_is_not_tried_again_for_each_node() {
    let mut driver = TestDriver::started(&many());
    while driver.scheduler.state().mode == RunMode::Going {
        answer_all(&mut driver, |step, attempt| Input::Failed(step, attempt, Failure::transient("no route")));
        if driver.scheduler.state().mode == RunMode::Going {
            driver.tick();
        }
    }
    assert_eq!(driver.scheduler.state().mode, RunMode::Finished(Outcome::Paused));
    let attempts = driver.journal.iter().filter(|(_, e)| matches!(e, Event::AttemptStarted { .. })).count();
    // There were at most two attempts per step, plus those that were already running, although ten per step
    // were allowed.
    assert!((31..=48).contains(&attempts), "{attempts}");
    let why = driver.paused();
    assert!(why.contains("no route; not retried, because other steps failed 31 times in a row"), "{why}");
    // The budget starts again after a resume, because the user has looked at the problem.
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    while driver.scheduler.state().mode == RunMode::Going {
        answer_all(&mut driver, |step, attempt| Input::Probed(step, attempt, needs()));
        if driver.scheduler.state().mode == RunMode::Going {
            driver.tick();
        }
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn a_short_trouble_that_every_node_meets_is_survived() {
    let mut driver = TestDriver::started(&many());
    let settled = |driver: &TestDriver| {
        driver
            .scheduler
            .plan()
            .ids()
            .all(|id| matches!(driver.scheduler.state().step(id).state, StepState::Done))
    };
    while !settled(&driver) {
        answer_all(&mut driver, |step, attempt| match attempt {
            1 | 2 => Input::Failed(step, attempt, Failure::transient("no route")),
            _ => Input::Probed(step, attempt, needs()),
        });
        if !settled(&driver) {
            driver.tick();
        }
    }
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn one_step_alone_is_tried_as_often_as_its_policy_says() {
    let plan = plan(OnFailure::Pause(String::new()), &[Element::Step("a", |step| step.retry.times = 300)]);
    let mut driver = TestDriver::started(&plan);
    for _ in 0..300 {
        answer_all(&mut driver, |step, attempt| Input::Failed(step, attempt, Failure::transient("busy")));
        driver.tick();
    }
    answer_all(&mut driver, |step, attempt| Input::Probed(step, attempt, needs()));
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}

const TWICE: Retry = Retry { times: 2, min: 10_000, max: 20_000 };

#[test]
fn an_outage_is_waited_out_as_long_as_the_timeout_allows_and_costs_no_attempts() {
    // The timeout of an attempt is one minute.
    let plan = plan(OnFailure::Pause(String::new()), &[Element::Step("a", |s| s.retry = TWICE)]);
    let mut driver = TestDriver::started(&plan);
    let lock = || Failure::busy("apt holds the lock");
    let mut failures = 0;
    while driver.now < 50_000 {
        driver.fail("a", lock());
        assert!(matches!(driver.last(), Event::AttemptFailed { .. }), "{:?}", driver.last());
        assert_eq!(driver.scheduler.state().step(driver.id("a")).reason, "apt holds the lock");
        driver.tick();
        failures += 1;
    }
    assert!(failures > 3, "{failures}");
    // The step still has both of its normal retries.
    for _ in 0..2 {
        driver.fail("a", Failure::transient("no route"));
        driver.tick();
    }
    driver.fail("a", Failure::transient("no route"));
    driver.back("a");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
}

#[test]
fn an_outage_that_outlasts_the_timeout_fails_the_step_and_retry_0_waits_for_none() {
    for (step, expected) in [
        (Element::Step("a", |s| s.retry = TWICE), 60_000..80_000),
        (Element::Step("a", |s| s.retry.times = 0), 0..1),
    ] {
        let mut driver = TestDriver::started(&plan(OnFailure::Pause(String::new()), &[step]));
        while !matches!(driver.last(), Event::StepFailed { .. } | Event::UndoStarted { .. }) {
            driver.fail("a", Failure::busy("the mirror answers 503"));
            if matches!(driver.last(), Event::AttemptFailed { .. }) {
                driver.tick();
            }
        }
        assert!(expected.contains(&driver.now), "{}", driver.now);
    }
}

#[test]
fn an_undo_that_waits_until_its_timeout_is_repeated_only_by_a_retry_of_the_playbook() {
    let default = Element::Step("a", |s| s.retry = TWICE);
    let own = Element::Step("a", |s| (s.retry, s.own_retry) = (TWICE, true));
    // Without a reason, the undo did not wait: perhaps a connection hung.
    for (element, reason, attempts) in [(&default, "pod db", 1), (&own, "pod db", 3), (&default, "", 3)] {
        let plan = plan(OnFailure::Pause(String::new()), std::slice::from_ref(element));
        let mut driver = TestDriver::started(&plan);
        driver.fail("a", Failure::last("broken"));
        for attempt in 1..=attempts {
            assert!(matches!(driver.last(), Event::UndoStarted { .. }), "{:?}", driver.last());
            driver.put(Input::Waiting(StepId(0), attempt, reason.into()));
            driver.tick();
            if attempt < attempts {
                driver.tick();
            }
        }
        assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
        assert_eq!(driver.now / 60_000, u64::from(attempts));
    }
}
