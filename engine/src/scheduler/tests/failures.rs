//! Tests of the nodes around a failed one, and of pools.

use super::*;
use crate::event::Outcome;
use crate::plan::{LanePool, PoolLimits};

/// Returns a plan that drains and uncordons four workers, two at a time.
fn workers(on_failure: OnFailure) -> Plan {
    let lane = |node: &str| (node.to_string(), vec![step("drain"), step("uncordon")]);
    let lanes = Element::Each(["w1", "w2", "w3", "w4"].map(lane).into(), vec![2], 0, 0);
    let mut plan = Arc::unwrap_or_clone(plan(on_failure, &[lanes]));
    for step in plan.steps.iter_mut().filter(|step| step.key.ends_with("drain")) {
        step.ensures = vec![format!("drained({})", &step.key[..2]).into()];
    }
    plan
}

/// Returns a run in which w1 has failed while w2 is drained.
fn after_a_failure(plan: Plan) -> TestDriver {
    let mut driver = TestDriver::started(&Arc::new(plan));
    driver.fail("w1/drain", Failure::last("broken"));
    driver.back("w1/drain");
    driver
}

#[test]
fn an_open_lane_is_finished_before_the_pause_and_no_other_one_starts() {
    let mut driver = after_a_failure(workers(OnFailure::Pause(String::new())));
    driver.ok("w2/drain");
    driver.ok("w2/uncordon");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Paused });
    assert_eq!((driver.paused(), driver.asked().len()), ("`w1/drain` failed: broken", 0));
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe w1/drain 2", "probe w3/drain 1"]);
}

#[test]
fn an_interrupt_ends_the_work_on_the_other_nodes_and_the_failure_stays_the_reason() {
    let mut driver = after_a_failure(workers(OnFailure::Pause(String::new())));
    driver.put(Input::Interrupt { by: "ana".into(), why: String::new() });
    driver.start("w2/drain");
    assert_eq!((driver.paused(), driver.asked().len()), ("`w1/drain` failed: broken", 0));
}

#[test]
fn an_abort_finishes_no_other_node() {
    let mut driver = after_a_failure(workers(OnFailure::Abort));
    driver.start("w2/drain");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Failed });
}

#[test]
fn a_failed_node_keeps_its_place_in_its_pool_and_other_pools_continue() {
    let mut plan = workers(OnFailure::Continue(1));
    let ScopeKind::Each(each) = &mut plan.scopes[1].kind else { unreachable!() };
    let pool = |lanes: &[ScopeId]| LanePool { name: String::new(), lanes: lanes.to_vec(), batches: vec![1] };
    each.pools = PoolLimits { all: each.lanes.chunks(2).map(pool).collect(), ..PoolLimits::default() };
    let mut driver = after_a_failure(plan);
    for key in ["w3/drain", "w3/uncordon", "w4/drain", "w4/uncordon"] {
        driver.ok(key);
    }
    assert_eq!(driver.paused(), "`w1` failed, and no other step can start");
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    assert_eq!(driver.asked(), ["probe w1/drain 2"]);
}

#[test]
fn a_worker_that_does_not_answer_during_its_download_comes_last_also_after_a_crash() {
    let each = |element: Element| {
        Element::Each(
            ["w1", "w2"].map(|node| (node.to_string(), vec![element.clone()])).into(),
            vec![1],
            0,
            0,
        )
    };
    let download = Element::Step("download", |s| {
        s.prepares = true;
        s.undo = Undo::Nothing;
        s.node = Some(s.key[..2].to_string());
    });
    let mut driver = TestDriver::new(&plan(OnFailure::Continue(1), &[each(download), each(step("work"))]));
    driver.scheduler.enforce_laws(&Default::default());
    driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
    driver.fail("w1/download", Failure::transient("cannot reach w1"));
    let mut driver = driver.restarted();
    driver.put(Input::StartRun { by: "ben".into(), why: String::new() });
    driver.ok("w2/download");
    assert_eq!(driver.asked(), ["probe w2/work 1"]);
    driver.ok("w2/work");
    driver.ok("w1/work");
    assert_eq!(driver.last(), &Event::RunFinished { outcome: Outcome::Done });
}
