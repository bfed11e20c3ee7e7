//! Runs random playbooks on clusters that change between the plan and the run, and kills kup at a random record. Then it
//! reads the journal: each step has run, or has a reason from this run.
//!
//! `KUP_SEEDS` sets the number of runs, `KUP_FIRST_SEED` the first one, and `KUP_SEED` selects a single one and prints its events.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::plan::{Plan, ScopeId, StepId};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use sim::LawObserver;
use sim::random::Random;

use super::generator::{self, CLOSED, MARKS, SOAK};
use crate::plan::laws::{broken_laws, program, uncordon};
use crate::support::simulation::{Job, Point, SimulatedRun, ann};
use crate::support::{side_by_side, tier};

/// The number of runs in the full check.
const SEEDS: u64 = 120;

const JOB: Job = Job { playbook: "random", given: &[], shape: "1+3@v1.33.4" };
const WORKERS: [&str; 3] = ["w1", "w2", "w3"];
const MINUTE: u64 = 60_000;

/// What has happened in a run.
struct Story {
    plan: Plan,
    /// The events, with the time of the cluster in milliseconds.
    events: Vec<(u64, Event)>,
    /// The laws that the simulator has seen broken.
    broken: Vec<String>,
}

/// Creates or removes the marks of the workers. `chance` is that of a mark, in quarters.
fn set_marks(run: &SimulatedRun, random: &mut Random, chance: u64) {
    let mut world = sim::world::lock(&run.cluster.world);
    for (node, mark) in WORKERS.into_iter().flat_map(|node| MARKS.map(|mark| (node, mark))) {
        let files = &mut world.nodes.get_mut(node).unwrap().files;
        match random.below(4) < chance {
            true => files.write(mark, "", 0o644),
            false => drop(files.remove(mark)),
        }
    }
}

/// Plans and runs a playbook. Returns `None` if the laws refuse it.
async fn run(text: &str, random: &mut Random) -> Option<Story> {
    let program = program(text);
    let run = SimulatedRun::new(&JOB, &program).await;
    set_marks(&run, random, 3);
    let run = run.again(&JOB, &program).await;
    if !broken_laws(&run.stored.plan, &run.stored.inventory).is_empty() {
        return None;
    }
    if random.below(2) == 0 {
        set_marks(&run, random, 2);
    }
    let observer = LawObserver::start(&run.cluster);
    let folder = tempfile::tempdir().unwrap();
    let store = RunStore::new(folder.path());
    let recorded = || store.open(Some(run.run)).unwrap().read(&run.stored).unwrap().events;
    let driven_since = || run.driven_since().as_millis() as u64;

    let point =
        Point::Record { written: 2 + random.below(150) as usize, before_the_effects: random.below(2) == 0 };
    run.begin(&store, Some(point)).await;
    let start = driven_since();
    let mut events: Vec<(u64, Event)> =
        recorded().into_iter().map(|(at, event)| (start + at, event)).collect();
    if outcome_of(&events).is_none() {
        // A reboot that kup has started is over before a person uncordons the nodes.
        run.ports.clock.sleep(Duration::from_secs(180)).await;
        for node in WORKERS.into_iter().filter(|_| random.below(2) == 0) {
            uncordon(&run, node).await;
        }
        run.resume(&store, &ann(), Input::StartRun { by: "ann".into(), why: String::new() }).await;
        // The time of a journal continues where it has stopped.
        let offset = driven_since() - events.last().map_or(0, |(at, _)| at - start);
        let new = recorded().split_off(events.len());
        events.extend(new.into_iter().map(|(at, event)| (offset + at, event)));
    }
    Some(Story { plan: run.stored.plan.clone(), events, broken: observer.broken() })
}

fn outcome_of(events: &[(u64, Event)]) -> Option<Outcome> {
    match events.last() {
        Some((_, Event::RunFinished { outcome })) => Some(*outcome),
        _ => None,
    }
}

impl Story {
    fn action(&self, id: StepId) -> &str {
        &self.plan.step(id).action
    }

    /// Returns the changes that the run has started: their places in the journal, their times and their steps.
    fn changes(&self) -> impl Iterator<Item = (usize, u64, StepId)> {
        self.events.iter().enumerate().filter_map(|(place, (at, event))| match event {
            Event::WorkFound { step, .. } if self.plan.step(*step).can_change() => Some((place, *at, *step)),
            _ => None,
        })
    }

    /// Returns whether a step was done, or has found its work done, before a place in the journal.
    fn has_run(&self, id: StepId, place: usize) -> bool {
        let mut is_probing = false;
        self.events[..place].iter().any(|(_, event)| match event {
            Event::StepDone { step, .. } => *step == id,
            Event::StepSkipped { step, .. } => *step == id && is_probing,
            Event::AttemptStarted { step, .. } => {
                is_probing |= *step == id;
                false
            }
            _ => false,
        })
    }

    /// Returns whether a change lies in the scope of a drain or a snapshot.
    fn prepares(&self, preparation: StepId, change: StepId) -> bool {
        let is_change = change > preparation && !matches!(self.action(change), "etcd snapshot" | "uncordon");
        let mut between = (preparation.0..change.0).map(StepId);
        is_change && (self.action(preparation) != "drain" || between.all(|id| self.action(id) != "uncordon"))
    }

    /// Returns why a step that did not run should have run.
    fn missed(&self, id: StepId) -> Option<String> {
        let decided_against = |scope: ScopeId| {
            let mut events = self.events.iter();
            events.any(|(_, event)| matches!(event, Event::WhenDecided { scope: of, done: false, .. } if *of == scope))
        };
        if self.plan.around(self.plan.step(id).scope).any(decided_against) {
            return None;
        }
        let is_skip =
            |(_, event): &(u64, Event)| matches!(event, Event::StepSkipped { step, .. } if *step == id);
        let skipped_at = self.events.iter().rposition(is_skip);
        let has_run = self.has_run(id, self.events.len());
        match self.action(id) {
            "drain" | "etcd snapshot" => {
                let is_late = |(place, _, change): &(usize, u64, StepId)| {
                    self.prepares(id, *change) && !self.has_run(id, *place)
                };
                let (.., change) = self.changes().find(is_late)?;
                Some(format!("did not run before `{}`", self.plan.step(change).key))
            }
            "soak" if !has_run => {
                // Other lanes of the same batch have no order with this one.
                let each = |id: StepId| {
                    self.plan.lane_of(self.plan.step(id).scope).and_then(|l| self.plan.each_of(l))
                };
                let is_earlier = |change: StepId| {
                    change < id
                        && (each(change) != each(id) || self.plan.subject(change) == self.plan.subject(id))
                };
                let is_of_cluster = |change: StepId| {
                    self.plan.step(change).touches_cluster() && self.action(change) != "uncordon"
                };
                let (.., change) = self.changes().find(|(place, _, change)| {
                    Some(*place) < skipped_at && is_earlier(*change) && is_of_cluster(*change)
                })?;
                Some(format!("was skipped after `{}`", self.plan.step(change).key))
            }
            "restart kubelet" if self.changes().all(|(.., change)| change != id) => {
                let node = self.plan.subject(id);
                let is_own = |change: StepId| {
                    self.plan.subject(change) == node && self.plan.step(change).touches_cluster()
                };
                // A drain can run after its turn.
                let is_earlier = |place: usize| skipped_at.is_none_or(|skipped| place < skipped);
                let mut earlier =
                    self.changes().filter(|(place, _, change)| *change < id && is_earlier(*place));
                let (.., change) = earlier.find(|(.., change)| is_own(*change))?;
                let has_ended = skipped_at.is_some() || has_run;
                has_ended.then(|| format!("did not restart after `{}`", self.plan.step(change).key))
            }
            "try node" if !has_run => {
                let lane = |step: StepId| self.plan.lane_of(self.plan.step(step).scope);
                let is_own = |change: StepId| {
                    let step = self.plan.step(change);
                    change < id && lane(change) == lane(id) && step.changed_node().is_some() && !step.prepares
                };
                // After a test, only a new change needs another one.
                let is_tested = |change: StepId| {
                    let mut between = self.plan.ids().filter(|other| change < *other && *other < id);
                    between.any(|other| self.action(other) == "try node" && lane(other) == lane(id))
                };
                let (.., change) =
                    self.changes().find(|(.., change)| is_own(*change) && !is_tested(*change))?;
                skipped_at.map(|_| format!("was skipped after `{}`", self.plan.step(change).key))
            }
            "wait applications" if !has_run => {
                let is_own_drain = |change: StepId| {
                    let is_near = self.plan.lane_of(self.plan.step(change).scope)
                        == self.plan.lane_of(self.plan.step(id).scope);
                    self.action(change) == "drain" && is_near
                };
                let (.., drain) = self.changes().find(|(.., change)| is_own_drain(*change))?;
                skipped_at.map(|_| format!("was skipped after `{}`", self.plan.step(drain).key))
            }
            _ if has_run => None,
            _ => skipped_at.map(|_| "was skipped without a probe".to_string()),
        }
    }

    /// Returns the changes that began something while the window was closed.
    fn outside_the_window(&self) -> Vec<String> {
        let mut begun = BTreeSet::new();
        let mut wrong = Vec::new();
        for (_, at, id) in self.changes().filter(|_| !self.plan.windows.is_empty()) {
            let step = self.plan.step(id);
            let lane = self.plan.lane_of(step.scope);
            let is_first = begun.insert(lane.ok_or(id));
            if is_first && CLOSED.contains(&(at / MINUTE)) {
                wrong.push(format!("`{}` began in minute {}", step.key, at / MINUTE));
            }
        }
        wrong
    }

    /// Returns the lanes that changed before the soak of the first lane that changed was over.
    fn before_the_soak(&self) -> Vec<String> {
        let mut canaries: BTreeMap<ScopeId, (ScopeId, u64)> = BTreeMap::new();
        let mut wrong = Vec::new();
        for (_, at, id) in self.changes() {
            let Some(lane) = self.plan.lane_of(self.plan.step(id).scope) else { continue };
            let each = self.plan.each_of(lane).unwrap();
            let (canary, changed) = *canaries.entry(each).or_insert((lane, at));
            if self.plan.lanes(each).unwrap().canary > 0 && lane != canary && at < changed + SOAK * MINUTE {
                wrong.push(format!("`{}` did not wait for the canary", self.plan.step(id).key));
            }
        }
        wrong
    }

    fn print(&self) {
        self.plan
            .ids()
            .for_each(|id| println!("{id:?} {} {:?}", self.plan.step(id).key, self.plan.step(id).work));
        self.events.iter().for_each(|(at, event)| println!("{at} {event:?}"));
    }

    fn mistakes(&self) -> Vec<String> {
        let missed = |id| Some(format!("`{}` {}", self.plan.step(id).key, self.missed(id)?));
        let mut mistakes: Vec<String> = self.plan.ids().filter_map(missed).collect();
        mistakes.extend(self.outside_the_window());
        mistakes.extend(self.before_the_soak());
        mistakes.extend(self.broken.iter().cloned());
        mistakes.extend(self.events.iter().filter_map(|(_, event)| match event {
            // After a kill during a reboot, nobody knows whether its command has succeeded.
            Event::RunPaused { reason } if reason.contains("its outcome is unknown") => None,
            Event::RunPaused { reason } => Some(format!("the run paused: {reason}")),
            _ => None,
        }));
        mistakes
    }
}

#[test]
fn each_step_runs_or_has_a_reason_from_this_run() {
    let seeds = tier::seeds(SEEDS);
    let seen = Mutex::new(BTreeMap::<&str, usize>::new());
    let wrong = side_by_side(&seeds, |seed| {
        let mut random = Random::new(*seed);
        let text = generator::playbook(&mut random);
        let story = match catch_unwind(AssertUnwindSafe(|| sim::runtime().block_on(run(&text, &mut random))))
        {
            Ok(Some(story)) => story,
            Ok(None) => return Vec::new(),
            Err(_) => return vec![format!("KUP_SEED={seed}: a panic\n{text}")],
        };
        if seeds.len() == 1 {
            story.print();
        }
        let has = |is: fn(&Event) -> bool| story.events.iter().any(|(_, event)| is(event));
        for (kind, is_seen) in [
            ("done", outcome_of(&story.events) == Some(Outcome::Done)),
            ("resumed", has(|event| matches!(event, Event::RunResumed { .. }))),
            ("window", has(|event| matches!(event, Event::WindowAwaited { .. }))),
            (
                "late preparation",
                has(|event| matches!(event, Event::UnplannedWork { first, .. } if !first.is_empty())),
            ),
        ] {
            *seen.lock().unwrap().entry(kind).or_default() += usize::from(is_seen);
        }
        let mistakes = story.mistakes();
        if mistakes.is_empty() { Vec::new() } else { vec![format!("KUP_SEED={seed}: {mistakes:#?}\n{text}")] }
    });
    assert!(
        wrong.is_empty(),
        "{} of {} seeds:\n{}",
        wrong.len(),
        seeds.len(),
        wrong[..wrong.len().min(20)].join("\n")
    );
    let seen = seen.into_inner().unwrap();
    println!("{} seeds: {seen:?}", seeds.len());
    if seeds.len() as u64 >= SEEDS {
        assert!(seen["done"] > seeds.len() / 2 && seen.values().all(|count| *count > 0), "{seen:?}");
    }
}
