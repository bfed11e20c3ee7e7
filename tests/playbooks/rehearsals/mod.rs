//! Runs every shipped playbook on three shapes of clusters and with faults. Each must succeed and make the
//! expected number of changes, and a second run must change nothing. A rollback must restore what the header
//! of the playbook promises, and drain each node before it gets its old kubelet back. With a fault, the run
//! must succeed or pause with a clear reason. The quick tier tries one shape and one fault for each playbook.

mod move_once;
mod playbooks;
mod suggested_commands;

use std::sync::atomic::{AtomicUsize, Ordering};

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::driver::RunError;
use runtime::journal::RunStore;
use sim::{Fault, LawObserver};

use self::playbooks::{FaultResult, REHEARSALS, Rehearsal, Rollback};
use crate::support::playbooks::{job, jobs};
use crate::support::simulation::{Given, Job, SimulatedRun, ann, shipped};
use crate::support::{Kup, side_by_side, tier};

/// Runs a test for all playbooks and reports all errors together.
#[track_caller]
fn for_all_playbooks(go: impl Fn(&Rehearsal) -> Vec<String> + Sync) {
    let wrong = side_by_side(&REHEARSALS, go);
    assert!(wrong.is_empty(), "{wrong:#?}");
}

impl Rehearsal {
    fn given(&self) -> Given {
        self.own_given.unwrap_or_else(|| job(self.playbook).given)
    }

    fn job(&self, shape: usize) -> Job {
        Job { playbook: self.playbook, given: self.given(), shape: self.shapes[shape].0 }
    }
}

#[test]
fn every_playbook_succeeds_and_a_second_run_has_nothing_to_do() {
    for_all_playbooks(|rehearsal| {
        let program = shipped(rehearsal.playbook, "");
        let go = |shape: usize| {
            let job = rehearsal.job(shape);
            let came = sim::runtime().block_on(async {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let world = SimulatedRun::new(&job, &program).await;
                let first = (world.begin(&store, None).await.unwrap(), world.changed(&store).len());
                let world = world.again(&job, &program).await;
                let second = (world.begin(&store, None).await.unwrap(), world.changed(&store).len());
                let failed = world.events(&store).into_iter().find_map(|event| match event {
                    Event::StepFailed { failure, .. } => Some(failure.message),
                    _ => None,
                });
                ((first, second), failed)
            });
            let (came, failed) = came;
            // A second rotation with the same files would bring the old key back.
            let second = if rehearsal.playbook == "encryption-key" { Outcome::Paused } else { Outcome::Done };
            let wanted = ((Outcome::Done, rehearsal.shapes[shape].1), (second, rehearsal.again[shape]));
            (came != wanted).then(|| {
                format!("{} on {:?}: {came:?}, not {wanted:?}: {failed:?}", rehearsal.playbook, job.shape)
            })
        };
        tier::sample(0..3, 1).into_iter().filter_map(go).collect()
    });
}

/// An additional last stage that fails. All steps before it are done.
const FAILS: &str = "\nstage fails { read command \"false\" on=local { retry 0 } }\n";

#[test]
fn every_rollback_restores_what_the_playbook_promises() {
    let undone = AtomicUsize::new(0);
    for_all_playbooks(|rehearsal| {
        let program = shipped(rehearsal.playbook, FAILS);
        let mut wrong = Vec::new();
        for (shape, back) in tier::sample(rehearsal.rollback.into_iter().enumerate(), 1) {
            let job = rehearsal.job(shape);
            let name = format!("{} on {:?}", rehearsal.playbook, job.shape);
            let (mut before, mut held, mut after, outcome) = sim::runtime().block_on(async {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let world = SimulatedRun::new(&job, &program).await;
                let (before, _) = world.state().await;
                assert_eq!(world.begin(&store, None).await.unwrap(), Outcome::Paused, "{name}");
                assert_eq!(
                    world.changed(&store).len(),
                    rehearsal.shapes[shape].1,
                    "{name}: all changes must be done"
                );
                let held = world.end(&store).await.state;
                if let Rollback::Refused(step) = back {
                    wrong.extend(refusal(&world, &store, step).await.map(|what| format!("{name}: {what}")));
                    return (before, held, world.end(&store).await.state, None);
                }
                let observer = LawObserver::start(&world.cluster);
                let wanted = Input::Rollback { by: "ann".into(), why: String::new() };
                let outcome = world.try_to_resume(&store, &ann(), wanted).await;
                let after = world.end(&store).await.state;
                let undrained = observer.broken().into_iter().filter(|law| law.starts_with("drain-first"));
                wrong.extend(undrained.map(|law| format!("{name}: {law}")));
                (before, held, after, Some(outcome))
            });
            if outcome.is_some_and(|outcome| !matches!(outcome, Ok(Outcome::Compensated))) {
                wrong.push(format!("{name}: it is not rolled back"));
                continue;
            }
            // The replaced files are kept next to the new ones.
            for state in [&mut before, &mut held, &mut after] {
                state.retain(|line| !line.contains(".previous"));
            }
            let is_back = |line: &&String| match back {
                Rollback::Nodes(name) => line.starts_with(name),
                Rollback::Nothing | Rollback::Refused(_) => false,
            };
            let (back, stays): (Vec<&String>, Vec<&String>) = after.iter().partition(is_back);
            let was: Vec<&String> = before.iter().filter(is_back).collect();
            let stayed: Vec<&String> = held.iter().filter(|line| !is_back(line)).collect();
            if (back.len(), stays.len()) != (was.len(), stayed.len()) {
                wrong.push(format!("{name}: another number of nodes, files or pods"));
            }
            undone.fetch_add(usize::from(!back.is_empty() && held != after), Ordering::Relaxed);
            let pairs = back.into_iter().zip(was).chain(stays.into_iter().zip(stayed));
            wrong.extend(
                pairs.filter(|(is, was)| is != was).map(|(is, was)| format!("{name}: {is}, not {was}")),
            );
        }
        wrong
    });
    let promised = REHEARSALS
        .iter()
        .flat_map(|rehearsal| tier::sample(rehearsal.rollback, 1))
        .filter(|back| matches!(back, Rollback::Nodes(_)));
    assert_eq!(undone.into_inner(), promised.count(), "playbooks whose rollback restores the nodes");
}

/// Tries to roll back a run in which this step cannot be undone. Returns an error if this is not refused correctly.
async fn refusal(world: &SimulatedRun, store: &RunStore, step: &str) -> Option<String> {
    let journal = || std::fs::read(store.root().join("runs").join(world.run).join("journal.jsonl")).unwrap();
    let before = journal();
    let wanted = Input::Rollback { by: "ann".into(), why: String::new() };
    let answer = world.try_to_resume(store, &ann(), wanted).await;
    if !matches!(answer, Err(RunError::Idle)) {
        return Some(format!("a rollback is not refused: {answer:?}"));
    }
    let root = store.root().display().to_string();
    let ran = Kup::new().run_args(&["rollback", world.run, "--yes", "--state-dir", &root]);
    if ran.code != 4 || !ran.stderr.contains(&format!("`{step}` has no undo")) {
        return Some(format!("`kup rollback` ends with {}: {}", ran.code, ran.stderr));
    }
    (journal() != before).then(|| "the refused rollback is in the journal".to_string())
}

#[test]
fn every_playbook_survives_a_fault_or_pauses_with_the_reason() {
    for_all_playbooks(|rehearsal| {
        let program = shipped(rehearsal.playbook, "");
        let go = |job: &Job, fault: Option<Fault>, has_all_nodes: bool| {
            sim::runtime().block_on(async {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let world = SimulatedRun::with(fault.into_iter().collect(), job, &program).await;
                let outcome = world.begin(&store, None).await.unwrap();
                // If the run pauses, a node may be down, so the state cannot be read.
                let state = match outcome {
                    Outcome::Done if has_all_nodes => world.end(&store).await.state,
                    _ => Vec::new(),
                };
                let nodes = &sim::world::lock(&world.cluster.world).nodes;
                let struck = nodes.values().flat_map(|node| &node.faults).any(|fault| fault.occurrences > 0);
                (outcome, struck, world.events(&store), state)
            })
        };
        let met = |(fault, shape, met): &(&str, usize, FaultResult)| {
            let job = rehearsal.job(*shape);
            let (outcome, struck, events, state) =
                go(&job, Some(Fault::parse(fault).unwrap()), !matches!(met, FaultResult::Avoids));
            // A run pauses without a failed step if a step would break a law.
            let is_end = |event: &Event| matches!(event, Event::StepFailed { .. } | Event::RunPaused { .. });
            let failed = events.iter().position(is_end);
            let is_well = match met {
                // The fault must have occurred, or the test would prove nothing.
                FaultResult::Succeeds => {
                    outcome == Outcome::Done && struck && state == go(&job, None, true).3
                }
                FaultResult::Avoids => outcome == Outcome::Done && struck,
                FaultResult::Pauses(words) => {
                    let says = |event: &Event| match event {
                        Event::StepFailed { failure, .. } => failure.message.contains(words),
                        Event::RunPaused { reason } => reason.contains(words),
                        _ => false,
                    };
                    let begins = |event: &Event| matches!(event, Event::WorkFound { .. });
                    let behind = &events[failed.unwrap_or_default()..];
                    outcome == Outcome::Paused && behind.iter().any(says) && !behind.iter().any(begins)
                }
            };
            let name = format!("{} with {fault} on {:?}", rehearsal.playbook, job.shape);
            (!is_well)
                .then(|| format!("{name}: {outcome:?}, struck: {struck}, {:?}", failed.map(|at| &events[at])))
        };
        tier::sample(rehearsal.faults, 1).into_iter().filter_map(met).collect()
    });
}

#[test]
fn every_shipped_playbook_is_tested_with_faults() {
    // std/release has work only after another run, so its faults are in `tests/recovery/leftovers`.
    for Job { playbook: name, .. } in jobs().into_iter().filter(|job| job.playbook != "release") {
        let faults = REHEARSALS
            .iter()
            .filter(|rehearsal| rehearsal.playbook == name)
            .flat_map(|rehearsal| rehearsal.faults)
            .count();
        assert!(faults >= 2, "{name} is tested with only {faults} faults");
    }
}
