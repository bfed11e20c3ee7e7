//! Tests of drains that wait for each other, and of the claims of users about drains.

use super::*;

/// Returns a run in which w1, w2 and w3 are drained at the same time.
fn draining() -> TestDriver {
    let lane = |node: &str| (node.to_string(), vec![step("drain"), step("work")]);
    let lanes = Element::Each(["w1", "w2", "w3"].map(lane).into(), vec![3], 0, 0);
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Continue(1), &[lanes]));
    for step in plan.steps.iter_mut().filter(|step| step.key.ends_with("drain")) {
        step.ensures = vec![format!("drained({})", &step.key[..2]).into()];
        step.timeout = 900_000;
    }
    let mut driver = TestDriver::started(&Arc::new(plan));
    for key in ["w1/drain", "w2/drain", "w3/drain"] {
        driver.start(key);
        driver.answer(key, |step, attempt| Input::WorkStarted(step, attempt, Value::None));
    }
    driver
}

/// Reports for a minute which node each drain waits for. Returns the drains that have given way.
fn block(driver: &mut TestDriver, waits: &[(&str, &str)]) -> Vec<String> {
    for _ in 0..12 {
        for (node, by) in waits {
            driver.put(Input::DrainBlocked { node: node.to_string(), by: vec![by.to_string()] });
        }
        driver.now += 5_000;
    }
    let key = |id: &StepId| &driver.scheduler.plan().step(*id).key;
    let gave_way = |(_, event): &(u64, Event)| match event {
        Event::DrainGaveWay { step, to, .. } => Some(format!("{} to {}", key(step), key(to))),
        _ => None,
    };
    driver.journal.iter().filter_map(gave_way).collect()
}

fn starts_again(driver: &TestDriver) -> bool {
    driver.asked().contains(&"probe w2/drain 2".to_string())
}

#[test]
fn only_drains_that_wait_for_each_other_give_way() {
    assert_eq!(block(&mut draining(), &[("w1", "w2"), ("w2", "w3")]), [""; 0]);
    assert_eq!(block(&mut draining(), &[("w1", "w2"), ("w2", "w3"), ("w3", "w2")]), ["w3/drain to w2/drain"]);
    let circle = block(&mut draining(), &[("w3", "w1"), ("w2", "w3"), ("w1", "w2")]);
    assert_eq!(circle, ["w2/drain to w1/drain", "w3/drain to w1/drain"]);
}

#[test]
fn a_drain_that_gave_way_starts_again_after_the_other_lane_also_after_a_crash() {
    for crashes in [false, true] {
        let mut driver = draining();
        block(&mut driver, &[("w1", "w2"), ("w2", "w1")]);
        if crashes {
            driver = driver.restarted();
            driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
        }
        let w2 = driver.id("w2/drain");
        driver.operations.retain(|asked| asked.step() != Some(w2) || matches!(asked, Operation::Undo { .. }));
        driver.back("w2/drain");
        driver.answer("w1/drain", |step, attempt| Input::Done(step, attempt, Value::None.into()));
        if crashes {
            driver = driver.restarted();
            driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
        }
        assert!(!starts_again(&driver), "{:?}", driver.asked());
        driver.ok("w1/work");
        assert!(starts_again(&driver), "{:?}", driver.asked());
    }
}

#[test]
fn a_drain_that_gave_way_does_not_wait_for_a_failed_lane() {
    let mut driver = draining();
    block(&mut driver, &[("w1", "w2"), ("w2", "w1")]);
    driver.put(Input::Undone(driver.id("w2/drain"), 1, Ok(())));
    assert!(!starts_again(&driver));
    driver.answer("w1/drain", |step, attempt| Input::Failed(step, attempt, Failure::last("broken")));
    assert!(starts_again(&driver), "{:?}", driver.asked());
}

#[test]
fn the_pods_are_counted_only_after_a_claim_of_the_user() {
    let reboot = Element::Step("reboot", |step| step.needs = vec!["drained(w1)".into()]);
    let claim = Element::Step("claim", |step| step.ensures = vec!["drained(w1)".into()]);
    for (effect, counted) in [(Effect::ChangesNode, Some("w1")), (Effect::DisruptsNode, None)] {
        let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Abort, &[claim.clone(), reboot.clone()]));
        plan.steps[0].effect = effect;
        let mut driver = TestDriver::started(&Arc::new(plan));
        driver.ok("claim");
        let calls = driver.scheduler.calls(driver.operations.back().unwrap(), &|_, _| false).unwrap();
        assert_eq!(calls[0].claimed_drained.as_deref(), counted);
    }
}
