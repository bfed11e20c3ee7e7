//! Follows the nodes that the steps of a run take out of service.

use std::collections::BTreeMap;

use dsl::value::Value;

use super::*;
use crate::event::Event;
use crate::problem::{Awaited, Failure, Reason};

/// Drains, reboots and uncordons each worker.
fn reboots() -> Plan {
    planned(&cluster(OLD, OLD), &each("workers", &["drain", "reboot", "uncordon"]), &[])
}

fn find(plan: &Plan, verb: &str, node: &str) -> StepId {
    let is_it = |id: &StepId| {
        let step = plan.step(*id);
        step.action == verb && step.node.as_deref() == Some(node)
    };
    plan.ids().find(is_it).unwrap()
}

/// Adds an event, and returns the nodes that are out of service, each with the time at which this began.
fn add(out: &mut OutOfService, plan: &Plan, at: u64, event: &Event) -> String {
    out.add(plan, at, event);
    let times: BTreeMap<&str, u64> = out.times(100).collect();
    out.nodes().map(|node| format!("{node} {}", 100 - times[node])).collect::<Vec<_>>().join(", ")
}

#[test]
fn a_node_is_out_of_service_from_its_drain_until_its_uncordon() {
    let plan = reboots();
    let step = |verb: &str, node: &str| find(&plan, verb, node);
    let found = |step| {
        let now = String::new();
        let then = String::new();
        Event::WorkFound { step, attempt: 1, now, then, before: Value::None }
    };
    let done =
        |step| Event::StepDone { step, attempt: 1, changed: true, value: Value::None, warnings: Vec::new() };
    let failed = |step| Event::StepFailed { step, attempt: 1, failure: Failure::last("no") };
    let mut out = OutOfService::default();
    let mut after = |at, event: Event| add(&mut out, &plan, at, &event);
    assert_eq!(after(1, found(step("drain", "w1"))), "w1 1");
    assert_eq!(after(2, failed(step("drain", "w1"))), "w1 1", "it is still cordoned");
    assert_eq!(after(3, done(step("drain", "w2"))), "w1 1, w2 3", "it was drained before the run");
    assert_eq!(after(4, found(step("reboot", "w1"))), "w1 1, w2 3");
    assert_eq!(after(5, done(step("reboot", "w1"))), "w1 1, w2 3");
    assert_eq!(after(6, done(step("uncordon", "w1"))), "w2 3");
    assert_eq!(after(7, Event::UndoDone { step: step("drain", "w2") }), "");
    assert_eq!(after(8, found(step("reboot", "w2"))), "w2 8", "a reboot without a drain");
    assert_eq!(after(9, done(step("reboot", "w2"))), "");
    after(10, found(step("drain", "w1")));
    let node = "w1".to_string();
    let by = String::new();
    let why = String::new();
    assert_eq!(after(11, Event::NodeExcluded { node, by, why }), "");
}

#[test]
fn a_node_is_out_of_service_from_a_repeated_drain_until_its_uncordon() {
    let plan = reboots();
    let [drain, reboot, uncordon] = ["drain", "reboot", "uncordon"].map(|verb| find(&plan, verb, "w1"));
    let undo = |step| Event::UndoStarted { step, attempt: 1 };
    let waits = |reason: Reason| Event::StepWaiting { step: reboot, attempt: 1, reason };
    let drains = || waits(Reason::from("another drain").awaiting(Awaited::AnotherDrain));
    let mut out = OutOfService::default();
    let mut after = |at, event: Event| add(&mut out, &plan, at, &event);
    // The undo of the `uncordon` contains the drain.
    assert_eq!(after(1, undo(uncordon)), "w1 1");
    assert_eq!(after(2, Event::UndoFailed { step: uncordon, failure: Failure::last("no") }), "w1 1");
    assert_eq!(after(3, Event::UndoDone { step: uncordon }), "w1 1");
    assert_eq!(after(4, Event::UndoDone { step: drain }), "");
    // kup drains the node before it starts or undoes a step.
    assert_eq!(after(5, waits("w2 is not ready".into())), "");
    assert_eq!(after(6, drains()), "w1 6");
    assert_eq!(after(7, undo(reboot)), "w1 6");
    assert_eq!(after(8, Event::UndoDone { step: reboot }), "w1 6", "only the disruption has ended");
    assert_eq!(after(9, Event::UndoDone { step: drain }), "");
    after(10, undo(reboot));
    after(11, drains());
    assert_eq!(after(12, Event::UndoDone { step: reboot }), "w1 10", "the drain began during the undo");
    assert_eq!(after(13, Event::UndoDone { step: drain }), "");
}
