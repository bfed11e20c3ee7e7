//! The run finds out which lane comes last, and asks again before each lane.

use super::*;
use crate::event::Outcome;

/// Starts a run that updates three databases, one after the other.
fn started() -> TestDriver {
    let lane = |name: &str| (name.to_string(), vec![step("update")]);
    let lanes = Element::Each(["db1", "db2", "db3"].map(lane).into(), vec![1], 0, 0);
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[lanes]));
    ask_about_lanes(&mut plan, |_| true);
    TestDriver::started(&Arc::new(plan))
}

/// Answers the only question, which must be about this lane.
fn answer(driver: &mut TestDriver, name: &str, answer: Result<bool, Failure>) {
    assert_eq!(driver.asked(), [format!("ask {name}")]);
    let Some(Operation::AskAboutLane(lane)) = driver.operations.pop_front() else { unreachable!() };
    driver.put(Input::LaneAnswered(lane, answer));
}

#[test]
fn the_node_that_leads_comes_last_even_if_it_is_another_one_by_then() {
    let mut driver = started();
    answer(&mut driver, "db1", Ok(true));
    answer(&mut driver, "db2", Ok(false));
    driver.ok("db2/update");
    answer(&mut driver, "db1", Ok(false));
    driver.ok("db1/update");
    // The last lane needs no question.
    assert_eq!(driver.asked(), ["probe db3/update 1"]);
    driver.ok("db3/update");
    assert_eq!(*driver.last(), Event::RunFinished { outcome: Outcome::Done });
}

#[test]
fn if_all_come_last_they_keep_their_order() {
    let mut driver = started();
    for name in ["db1", "db2", "db3"] {
        answer(&mut driver, name, Ok(true));
    }
    assert_eq!(driver.asked(), ["probe db1/update 1"]);
}

/// Answers the question about this lane with no. Other questions can be open.
fn says_no(driver: &mut TestDriver, name: &str) {
    let at = driver.asked().iter().position(|asked| *asked == format!("ask {name}")).expect("a question");
    let Some(Operation::AskAboutLane(lane)) = driver.operations.remove(at) else { unreachable!() };
    driver.put(Input::LaneAnswered(lane, Ok(false)));
}

#[test]
fn an_answer_is_too_old_if_its_lane_could_not_open() {
    let lanes = |names: &[&str], batches: &[usize]| {
        let lanes = names.iter().map(|name| (name.to_string(), vec![step("update")])).collect();
        Element::Each(lanes, batches.to_vec(), 0, 0)
    };
    let loops = vec![lanes(&["a1", "a2", "a3", "a4", "a5", "a6"], &[3, 1]), lanes(&["b1", "b2"], &[1])];
    let mut plan = Arc::unwrap_or_clone(plan(OnFailure::Pause(String::new()), &[Element::Parallel(loops)]));
    ask_about_lanes(&mut plan, |_| true);
    let mut driver = TestDriver::started(&Arc::new(plan));
    for name in ["a1", "a2", "a3"] {
        says_no(&mut driver, name);
    }
    driver.ok("a1/update");
    says_no(&mut driver, "a4");
    driver.ok("a2/update");
    // After three lanes, the batch size is 1. So the fifth lane waits for the fourth one.
    driver.ok("a3/update");
    says_no(&mut driver, "a5");
    driver.ok("a4/update");
    assert!(driver.asked().contains(&"ask a5".to_string()), "{:?}", driver.asked());
}

#[test]
fn without_an_answer_the_run_pauses_and_asks_again_later() {
    let mut driver = started();
    answer(&mut driver, "db1", Ok(true));
    answer(&mut driver, "db2", Err(Failure::last("exit code 7").with_output("no route")));
    let reason = "cannot determine the order, because `leads` for `db2` failed: exit code 7: no route";
    let pauses = |event: &Event| matches!(event, Event::RunPaused { reason: found } if found == reason);
    assert!(driver.journal.iter().any(|(_, event)| pauses(event)), "{:?}", driver.journal);
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    assert_eq!(driver.asked(), ["ask db1"]);
}
