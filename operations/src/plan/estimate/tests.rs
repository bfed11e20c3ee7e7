//! Tests of the estimate. Other tests also use `planned`.

use dsl::value::Value;
use engine::event::Event;
use engine::inventory::Node;
use engine::params;
use engine::scheduler::Input;
use indexmap::IndexMap;

use engine::plan;

use super::*;
use crate::playbook::compile;

const MINUTE: u64 = 60_000;

/// Plans a playbook for a control plane node and some workers. Each `run command` takes a minute.
pub(crate) fn planned(text: &str, workers: usize) -> (Arc<Plan>, Inventory, StepDurations) {
    let program = compile::check(Path::new("p.kup"), text, &[]).program.unwrap();
    let node = |name: String, control_plane: bool| {
        (name.clone(), Node { ssh: name.clone(), name, control_plane, ready: true, ..Node::default() })
    };
    let workers = (1..=workers).map(|i| node(format!("w{i}"), false));
    let nodes = std::iter::once(node("cp1".to_string(), true)).chain(workers).collect();
    let inventory = Inventory { nodes, ..Inventory::default() };
    let values = params::resolve(&program, &IndexMap::new(), &inventory).unwrap();
    let mut plan = plan::build(&program, &inventory, &values).unwrap();
    plan::expect_work(&mut plan, &HashMap::new());
    let commands = plan.steps.iter().filter(|step| step.action == "run command");
    let measured = commands.map(|step| (kind(&inventory, step), (1, MINUTE))).collect();
    let durations = StepDurations { measured, ..StepDurations::default() };
    (Arc::new(plan), inventory, durations)
}

fn estimate(text: &str, workers: usize, time_of_day: Option<Duration>) -> Estimate {
    let (plan, inventory, durations) = planned(text, workers);
    durations.estimate(&plan, &inventory, None, Pace::Usual, time_of_day).unwrap()
}

#[test]
fn lanes_take_as_long_as_their_batches_their_canary_and_its_soak_time() {
    let text = "playbook \"p\"\nstage s { each node in workers batch=2 canary=1 soak=5m { run command \"work\" } }\n";
    let estimate = estimate(text, 5, None);
    assert_eq!(estimate.end, (1 + 5 + 2) * MINUTE);
    assert_eq!(estimate.left(3 * MINUTE), Some(5 * MINUTE));
    assert_eq!(estimate.no_return, Some(0), "a command without an undo");
}

#[test]
fn an_estimate_copies_only_a_plan_with_hooks() {
    let text = "playbook \"p\"\nstage s { run command \"work\" on=local }\n";
    let (plan, ..) = planned(text, 0);
    assert!(Arc::ptr_eq(new_run(&plan).plan(), &plan));
    let hook = "on run done { tell text=\"x\" }\ntask tell (text: string) script \"\"\"say(text)\"\"\"\n";
    let (plan, ..) = planned(&format!("{text}{hook}"), 0);
    assert_eq!((new_run(&plan).plan().hooks.len(), plan.hooks.len()), (0, 1));
}

#[test]
fn approvals_do_not_stop_an_estimate_and_a_when_counts_as_work() {
    let text = r#"playbook "p"
stage ask {
  approve "well?"
  each node in workers { run command "work" }
}
stage look {
  each node in workers {
    let now = read command "date"
    when now == "today" { run command "work" }
  }
}
"#;
    let estimate = estimate(text, 1, None);
    assert_eq!(estimate.end, 2 * MINUTE);
    assert_eq!(estimate.unknown.len(), 1, "nothing is known about `date`");
    assert_eq!(estimate.left(0), None, "one of three steps is unknown");
}

#[test]
fn a_node_that_does_not_fit_into_the_window_waits_for_the_next_one() {
    let text = r#"playbook "p" { window "daily 02:00-02:02 UTC" }
stage s { each node in workers { run command "work" } }
"#;
    assert_eq!(estimate(text, 3, None).end, 3 * MINUTE);
    // The Unix epoch is a midnight.
    let days = estimate(text, 3, Some(Duration::ZERO)).end;
    let expected = (24 + 2) * 60 * MINUTE + MINUTE;
    assert!((expected..expected + 1000).contains(&days), "{days}");
}

#[test]
fn a_running_step_counts_with_the_rest_of_its_time() {
    let text = "playbook \"p\"\nstage s { each node in workers { run command \"work\" } }\n";
    let (plan, inventory, durations) = planned(text, 2);
    let mut running = Scheduler::new(plan.clone(), 0);
    running.handle(0, Input::StartRun { by: String::new(), why: String::new() });
    let events: Vec<(u64, Event)> = std::iter::from_fn(|| running.poll_event()).map(|e| (0, e)).collect();
    let summary = RunSummary::of(&plan, &events);
    let scheduler = Scheduler::replay(plan, 0, events);
    let estimator = Estimator {
        scheduler,
        summary: &summary,
        inventory: &inventory,
        durations: &durations,
        now: MINUTE / 4,
        pace: Pace::Usual,
        timeline: None,
    };
    assert_eq!(estimator.estimate(None).unwrap().end, 2 * MINUTE);
}

#[test]
fn steps_are_as_long_as_those_of_other_nodes_with_the_same_role() {
    let text = "playbook \"p\"\nstage s { each node in nodes { drain\n uncordon } }\n";
    let (plan, inventory, _) = planned(text, 2);
    let of = |node: &str| plan.steps.iter().find(|step| step.node.as_deref() == Some(node)).unwrap();
    let mut durations = StepDurations::default();
    assert_eq!(durations.of(&plan, &inventory, of("w1"), false), Some(23_000), "as in the header");
    let step = plan.ids().find(|id| plan.step(*id) == of("w1")).unwrap();
    let events = [
        (0, Event::AttemptStarted { step, attempt: 1 }),
        (
            MINUTE,
            Event::StepDone { step, attempt: 1, changed: true, value: Value::None, warnings: Vec::new() },
        ),
    ];
    durations.measure(&plan, &inventory, &RunSummary::of(&plan, &events));
    let known = ["w1", "w2", "cp1"].map(|node| durations.of(&plan, &inventory, of(node), false));
    assert_eq!(known, [Some(MINUTE), Some(MINUTE), Some(7_000)]);
}

#[test]
fn an_estimate_has_no_seconds() {
    let times = [59_000, 61_000, 59 * MINUTE, 181 * MINUTE, 10_086 * MINUTE].map(about);
    assert_eq!(times, ["less than 1m", "about 2m", "about 59m", "about 3h05m", "about 7d01h"]);
}
