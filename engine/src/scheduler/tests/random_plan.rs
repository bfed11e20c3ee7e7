//! Random plans for the tests with random runs.

use std::collections::HashMap;

use super::*;
use dsl::program::{HookEvent, HookSubject, VerbKind};

use crate::plan::tests::dice::Dice;
use crate::plan::{Gate, PlanHook};

/// The names of the maintenance windows of a random plan.
pub(super) const WINDOWS: [&str; 2] = ["by day", "at night"];

fn random_elements(dice: &mut Dice, depth: usize) -> Vec<Element> {
    let number = 1 + dice.roll(3) as usize;
    (0..number)
        .map(|_| match dice.roll(if depth > 2 { 4 } else { 10 }) {
            0..4 => Element::Step("s", |_| {}),
            4 => Element::Parallel(random_elements(dice, depth + 1)),
            5 | 6 => Element::When(dice.chance(50), random_elements(dice, depth + 1)),
            _ => {
                let lanes =
                    (0..dice.roll(6)).map(|i| (format!("n{i}"), random_elements(dice, depth + 1))).collect();
                let windows = (0..1 + dice.roll(2)).map(|_| 1 + dice.roll(3) as usize).collect();
                Element::Each(lanes, windows, dice.roll(3) as usize, dice.roll(2) * 5_000)
            }
        })
        .collect()
}

/// Returns a random plan, with hooks, approvals and maintenance windows.
pub(super) fn random_plan(dice: &mut Dice) -> Arc<Plan> {
    let on_failure = match dice.roll(4) {
        0 => OnFailure::Pause("look".into()),
        1 => OnFailure::Rollback,
        2 => OnFailure::Abort,
        _ => OnFailure::Continue(dice.roll(3) as u32),
    };
    let mut plan = Arc::unwrap_or_clone(plan(on_failure, &random_elements(dice, 0)));
    let mut names: HashMap<String, u32> = HashMap::new();
    for step in &mut plan.steps {
        *names.entry(step.key.clone()).or_default() += 1;
        step.key = format!("{}#{}", step.key, names[&step.key]);
        step.retry = Retry { times: dice.roll(3) as u32, min: 50, max: 2_000 };
        step.timeout = 1_000 + dice.roll(5_000);
        step.long = dice.chance(30);
        match dice.roll(12) {
            // A `when` cannot use the result of a check that was skipped.
            0 if step.gives.is_none() => {
                step.effect = Effect::Reads;
                step.preflight = dice.chance(50);
            }
            1 => step.undo = Undo::Nothing,
            2 if dice.chance(30) => step.undo = Undo::OneWay("no way".into()),
            3 => step.work = ExpectedWork::NotNeeded("nothing to follow".into()),
            4 => (step.effect, step.node) = (Effect::DisruptsNode, Some("cp1".into())),
            5 => (step.effect, step.node) = (Effect::DisruptsNode, Some(format!("n{}", dice.roll(3)))),
            6 => step.ensures = vec!["drained(w1)".into()],
            7 | 8 => step.needs = vec!["drained(w1)".into()],
            // The work is lost after the plan was made.
            9 => step.work = ExpectedWork::Done("there".into()),
            _ => {}
        }
    }
    for _ in 0..if dice.chance(40) { 1 + dice.roll(4) } else { 0 } {
        let (_, on) = HookSubject::ALL[dice.roll(5) as usize];
        let (_, when) = HookEvent::ALL[dice.roll(4) as usize];
        plan.hooks.push(PlanHook {
            on,
            when,
            scope: None,
            text: "something".into(),
            steps: vec![undo_step()],
        });
    }
    for id in plan.ids().filter(|_| dice.chance(4)) {
        plan.approvals.insert(Gate::Step(id), format!("step {}?", id.0));
    }
    for id in (0..plan.scopes.len() as u32).filter(|_| dice.chance(6)) {
        plan.approvals.insert(Gate::Scope(ScopeId(id)), format!("scope {id}?"));
    }
    // The checks find the canaries by their place in the plan.
    ask_about_lanes(&mut plan, |lanes| lanes.canary == 0 && dice.chance(20));
    for id in (0..plan.scopes.len() as u32).filter(|_| dice.chance(6)) {
        // An `each` has no window, but its lanes can have one.
        if !matches!(plan.scope(ScopeId(id)).kind, ScopeKind::Each(_)) {
            plan.windows.insert(Gate::Scope(ScopeId(id)), WINDOWS[id as usize % 2].to_string());
        }
    }
    for id in plan.ids().filter(|_| dice.chance(3)) {
        plan.windows.insert(Gate::Step(id), WINDOWS[id.0 as usize % 2].to_string());
    }
    if dice.chance(50) {
        add_recoveries(&mut plan);
    }
    Arc::new(plan)
}

/// Turns the last step of some lanes into a wait for workloads.
fn add_recoveries(plan: &mut Plan) {
    for (lane, steps) in plan.scope_ids().zip(plan.step_ranges()).collect::<Vec<_>>() {
        let (Some(node), Some(last)) = (plan.node_of(lane).map(str::to_string), steps.last()) else {
            continue;
        };
        let step = &mut plan.steps[last as usize];
        if step.scope == lane && step.gives.is_none() && step.work == ExpectedWork::Runs && !step.preflight {
            (step.kind, step.effect, step.node) = (VerbKind::Recovery, Effect::Reads, Some(node));
        }
    }
}
