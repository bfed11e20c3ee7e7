//! Runs thousands of random plans in a simulated world. In this world steps fail, answers are lost or late,
//! and kup is killed during the run. After each event, the test checks everything that must hold in all runs.

mod promises;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use super::random_plan::{WINDOWS, random_plan};
use super::*;
use crate::event::{HookEnd, Outcome};
use crate::law::{LiveCluster, LiveServer, ServerProblem, ServerSeverity};
use crate::plan::Gate;
use crate::plan::tests::dice::Dice;
use crate::scheduler::{RunMode, StepState};

/// Returns the answer to a request for approval.
fn approval(gate: Gate, yes: bool) -> Input {
    Input::Approval { gate, yes, by: "bea".into(), when: "noon".into(), why: String::new() }
}

/// The simulated world, and the knowledge of a reader of the journal. Both are independent of the scheduler.
struct World {
    seed: u64,
    plan: Arc<Plan>,
    dice: Dice,
    now: u64,
    scheduler: Scheduler,
    journal: Vec<(u64, Event)>,
    /// For each step, whether its work is really done.
    done: Vec<bool>,
    /// The answers that have not arrived yet.
    answers: BTreeMap<(u64, u64), Input>,
    sent: u64,
    calm: bool,
    /// The undone steps, each with the lane that went back alone.
    undone: Vec<(StepId, Option<ScopeId>)>,
    /// Whether kup was killed, interrupted or asked to roll back since its last start.
    disturbed: bool,
    /// Whether an operator can answer, since the last start of kup.
    attended: bool,
    questions: BTreeMap<Gate, String>,
    held: BTreeMap<Gate, String>,
    /// Whether each window is open.
    open: [bool; 2],
}

/// Prints the journal if a check has failed.
impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for (at, event) in &self.journal {
                eprintln!("{at:>7} {event:?}");
            }
            eprintln!("seed {}: KUP_SEED={} tries it alone", self.seed, self.seed);
        }
    }
}

impl World {
    fn new(seed: u64) -> World {
        let mut dice = Dice(seed);
        let plan = random_plan(&mut dice);
        World {
            seed,
            questions: plan.needed_approvals(),
            held: plan.needed_windows(),
            open: [true, false],
            attended: false,
            scheduler: Scheduler::new(plan.clone(), seed),
            now: 0,
            journal: vec![],
            done: vec![false; plan.steps.len()],
            answers: BTreeMap::new(),
            sent: 0,
            calm: false,
            undone: vec![],
            disturbed: false,
            plan,
            dice,
        }
    }

    fn send(&mut self, input: Input) {
        let delay = match self.dice.roll(20) {
            _ if self.calm => 1,
            0 => 20_000,
            _ => 1 + self.dice.roll(800),
        };
        self.sent += 1;
        self.answers.insert((self.now + delay, self.sent), input);
    }

    fn perform(&mut self, operation: Operation) {
        // The driver has a timeout for these operations, so they always have an answer.
        let always_answers = operation.step().is_none();
        let lost = !self.calm && self.dice.chance(4) && !always_answers;
        let failure = if self.calm || !self.dice.chance(15) {
            None
        } else {
            Some(match self.dice.roll(5) {
                0 => Failure::last("broken"),
                1 => Failure::unknown("lost"),
                _ => Failure::transient("busy"),
            })
        };
        let answer = match operation {
            Operation::Cancel(..) => return,
            Operation::Clean { step, attempt, undo } => return self.check_clean(step, attempt, undo),
            Operation::ReadCluster | Operation::AskServers => Input::ClusterRead(self.cluster()),
            Operation::CompareCluster(_) => Input::ClusterCompared(None),
            Operation::Soak(_) => unreachable!("these runs have no checkpoints"),
            Operation::ChooseLane(lanes) => {
                Input::LaneChosen(lanes[self.dice.roll(lanes.len() as _) as usize])
            }
            Operation::AskAboutLane(lane) => {
                Input::LaneAnswered(lane, failure.map_or(Ok(self.dice.chance(40)), Err))
            }
            Operation::Hook { fired, .. } => match self.dice.roll(12) {
                0 if !self.calm => Input::HookEnded(fired, HookEnd::Stopped("no".into())),
                1 => Input::HookEnded(fired, HookEnd::Failed("odd".into())),
                _ => Input::HookEnded(fired, HookEnd::Passed(String::new())),
            },
            Operation::Probe(s, a) => match failure {
                Some(failure) => Input::Failed(s, a, failure),
                None if self.done[s.0 as usize] || self.plan.step(s).preflight => {
                    self.done[s.0 as usize] = true;
                    Input::Probed(s, a, Check::Done("there".into()))
                }
                None => Input::Probed(s, a, needs()),
            },
            Operation::DrainAgain { step, attempt, .. } => match failure {
                Some(failure) => Input::Failed(step, attempt, failure),
                None => Input::DrainedAgain(step, attempt),
            },
            Operation::Start { step, attempt, .. } | Operation::Follow { step, attempt, .. } => {
                let is_start = matches!(operation, Operation::Start { .. });
                if self.plan.step(step).kind == dsl::program::VerbKind::Recovery {
                    self.send(Input::Waiting(step, attempt, "a pod is starting".into()));
                }
                // The failure may have happened before or after the change was made.
                if failure.is_none() || self.dice.chance(50) {
                    self.done[step.0 as usize] = true;
                }
                match failure {
                    Some(failure) => Input::Failed(step, attempt, failure),
                    None if is_start && self.dice.chance(40) => {
                        Input::WorkStarted(step, attempt, Value::Number(1))
                    }
                    // The result is always the same, however many times the step runs.
                    None => match self.plan.step(step).gives {
                        Some(_) => Input::Done(step, attempt, Value::Bool(step.0.is_multiple_of(2)).into()),
                        None => Input::Done(step, attempt, Value::None.into()),
                    },
                }
            }
            Operation::Undo { step, attempt, ref before, .. } => {
                assert_eq!(*before, Value::Text("was".into()), "what the first probe found");
                self.undone
                    .push((step, node_rollback::lane_that_goes_alone(&self.plan, &self.journal, step)));
                let leaves = failure.is_some() && self.dice.chance(10);
                if failure.is_none() || leaves {
                    self.done[step.0 as usize] = false;
                }
                match leaves {
                    true => Input::UndoNodeGone(step, attempt),
                    false => Input::Undone(step, attempt, failure.map_or(Ok(()), Err)),
                }
            }
        };
        if !lost {
            self.send(answer);
        }
    }

    /// Returns a cluster in which the second control plane node or a worker sometimes fails, and another worker is sometimes
    /// uncordoned. Sometimes the API does not answer.
    fn cluster(&mut self) -> Option<LiveCluster> {
        let problem = (!self.calm && self.dice.chance(25))
            .then(|| ServerProblem::new(ServerSeverity::Node, "cp2 is not ready"));
        let server = |node: &str, problem| LiveServer { node: node.to_string(), version: None, problem };
        let control_plane = vec![server("cp1", None), server("cp2", problem)];
        let schedulable =
            (!self.calm && self.dice.chance(25)).then(|| "w1".to_string()).into_iter().collect();
        let failed = (!self.calm && self.dice.chance(25)).then(|| format!("n{}", self.dice.roll(3)));
        let workers = ["n0", "n1", "n2", "w1"].map(String::from).into();
        let failed_workers = failed.into_iter().collect();
        let answers = self.calm || !self.dice.chance(10);
        answers.then_some(LiveCluster {
            control_plane,
            workers,
            failed_workers,
            schedulable,
            ..LiveCluster::default()
        })
    }

    /// Handles an input: first its events, then its operations. Returns false if kup is killed in between.
    fn put(&mut self, input: Input, kill: bool) -> bool {
        self.scheduler.handle(self.now, input);
        while let Some(event) = self.scheduler.poll_event() {
            self.check(&event);
            if let Event::AttemptStarted { step: id, .. } | Event::StepSkipped { step: id, .. } = &event {
                // A step that runs again may be undone again. A step that was skipped after its undo no
                // longer matters for the order.
                self.undone.retain(|(undone, _)| undone != id);
            }
            if let Event::ApprovalAsked { gate, .. } = &event
                && self.attended
            {
                let yes = self.calm || !self.dice.chance(10);
                self.send(approval(*gate, yes));
            }
            self.journal.push((self.now, event));
            if kill && self.dice.chance(20) {
                return false;
            }
        }
        while let Some(operation) = self.scheduler.poll_operation() {
            self.perform(operation);
            if kill && self.dice.chance(20) {
                return false;
            }
        }
        self.check_holds();
        true
    }

    fn is_open(&self, window: &str) -> bool {
        WINDOWS.iter().zip(self.open).any(|(name, open)| *name == window && open)
    }

    /// Returns the input that reports whether a window is open. With `turn`, the window opens or closes first.
    fn clock(&mut self, window: usize, turn: bool) -> Input {
        self.open[window] ^= turn;
        let until = format!("at {}", self.now + 1);
        Input::Window { window: WINDOWS[window].to_string(), open: self.open[window], until }
    }

    /// Returns the approvals that a scope needs before it opens. The approval of an `each` comes after its canaries.
    fn gates_of(&self, scope: ScopeId) -> Vec<Gate> {
        if let ScopeKind::Each(_) = self.plan.scope(scope).kind {
            return vec![];
        }
        let mut gates = vec![Gate::Scope(scope)];
        if let Some(each) = self.plan.scope(scope).parent
            && let ScopeKind::Each(lanes) = &self.plan.scope(each).kind
            && self.counted_lanes(each).len() >= lanes.canary
        {
            gates.push(Gate::Scope(each));
        }
        gates
    }

    /// Returns the approvals that are needed before a step that changes something.
    fn asked_about(&self, step: StepId) -> Vec<Gate> {
        let is_canary = |id: &ScopeId| {
            self.plan.lanes(*id).is_some_and(|lanes| self.counted_lanes(*id).len() < lanes.canary)
                || canaries::runs_again(&self.plan, &self.journal, *id, step)
        };
        self.plan.around(self.plan.step(step).scope).filter(|id| !is_canary(id)).map(Gate::Scope).collect()
    }

    /// Returns whether the run has changed the node of a step, or something else in its lane.
    fn has_begun(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let lanes = || plan.around(plan.step(id).scope).filter(|scope| plan.node_of(*scope).is_some());
        self.journal.iter().any(|(_, event)| match event {
            Event::WorkFound { step, .. } if plan.step(*step).effect != Effect::Reads => {
                lanes().any(|lane| plan.is_in(plan.step(*step).scope, lane))
            }
            _ => false,
        })
    }

    fn counted_lanes(&self, each: ScopeId) -> Vec<u64> {
        canaries::counted_lanes(&self.plan, &self.journal, each)
    }

    /// Returns whether all changes after a gate depend on results.
    fn is_late(&self, gate: Gate) -> bool {
        let is_after = |id: StepId| {
            let scope = self.plan.step(id).scope;
            let is_first_lane =
                |each| self.plan.scope(each).kind.canaries().iter().any(|lane| self.plan.is_in(scope, *lane));
            self.plan.around(scope).any(|around| Gate::Scope(around) == gate && !is_first_lane(around))
        };
        let about: Vec<StepId> =
            self.plan.ids().filter(|id| self.plan.step(*id).changes() && is_after(*id)).collect();
        let depends = |id: &StepId| {
            let around =
                std::iter::successors(Some(self.plan.step(*id).scope), |id| self.plan.scope(*id).parent);
            around.take_while(|id| Gate::Scope(*id) != gate).any(|id| match &self.plan.scope(id).kind {
                ScopeKind::When(when) => when.known().is_none(),
                _ => false,
            })
        };
        !about.is_empty() && about.iter().all(depends)
    }

    /// Returns a random decision of a user about a step, whether or not it makes sense.
    fn random_decision(&mut self) -> Input {
        let by = "ana".to_string();
        let why = "because".to_string();
        if self.plan.steps.is_empty() {
            return Input::LockTaken { by, from: "cy".into(), why };
        }
        let step = StepId(self.dice.roll(self.plan.steps.len() as u64) as u32);
        match self.dice.roll(12) {
            8.. => Input::RollbackNode { node: format!("n{}", self.dice.roll(3)), by, why },
            0..3 => Input::Skip { step, by, why },
            3..6 => Input::Retry { step, by, why },
            6 => Input::LockTaken { by, from: "cy".into(), why },
            _ if self.dice.chance(20) => Input::Abort { by, why },
            _ => approval(Gate::Step(step), true),
        }
    }

    /// Gives the approvals that a paused run needs, as another kup process would.
    fn approve(&mut self) {
        for gate in self.scheduler.state().open_approvals.clone() {
            assert!(self.put(approval(gate, true), false));
        }
    }

    /// Returns whether a scope is skipped according to the journal.
    fn is_excluded(&self, scope: ScopeId) -> bool {
        let out = |id: ScopeId| {
            let decided =
                |e: &Event| matches!(e, Event::WhenDecided { scope, done: false, .. } if *scope == id);
            self.journal.iter().any(|(_, e)| decided(e))
        };
        self.plan.whens(scope).any(|(id, _)| out(id))
    }

    fn check_window(&self, lane: ScopeId) {
        let Some(each) = self.plan.scope(lane).parent else { return };
        if self.is_excluded(each) {
            return;
        }
        let ScopeKind::Each(lanes) = &self.plan.scope(each).kind else { return };
        let count = |wanted: &dyn Fn(&Event) -> bool| self.journal.iter().filter(|(_, e)| wanted(e)).count();
        let opened = count(&|e| matches!(e, Event::ScopeOpened { scope: id } if lanes.lanes.contains(id)));
        let closed = count(&|e| matches!(e, Event::ScopeClosed { scope: id } if lanes.lanes.contains(id)));
        assert!(!lanes.questions.is_empty() || lanes.lanes[opened] == lane, "lanes open in order");
        let counted = self.counted_lanes(each);
        let mut left = counted.len();
        let mut window = 0;
        while window + 1 < lanes.batches.len() && left >= lanes.batches[window] {
            left -= lanes.batches[window];
            window += 1;
        }
        assert!(opened - closed < lanes.batches[window], "the window is exceeded");
        if opened >= lanes.canary && lanes.canary > 0 {
            assert!(closed >= lanes.canary, "canaries first");
        }
        match lanes.canary.checked_sub(1).map(|last| counted.get(last)) {
            Some(Some(ripe)) => assert!(self.now >= ripe + lanes.soak, "the soak is kept"),
            Some(None) => {
                assert!(opened - closed + counted.len() < lanes.canary, "only the missing canaries")
            }
            None => {}
        }
    }

    /// Continues until the run has ended in some way.
    fn run(&mut self, first: Input, trouble: bool) {
        self.scheduler.enforce_laws(&Default::default());
        let mut kills = if trouble { self.dice.roll(3) } else { 0 };
        // A retry of one step leaves other failed steps as they are. After an abort, incomplete changes
        // remain if a step before them has no undo.
        let aborted = self.scheduler.state().aborted;
        self.disturbed = aborted || matches!(first, Input::Retry { .. } | Input::RollbackNode { .. });
        for window in 0..WINDOWS.len() {
            let told = self.clock(window, false);
            assert!(self.put(told, false));
        }
        let mut input = first;
        for turn in 0.. {
            assert!(turn < 20_000, "no end: {:?}", self.scheduler.state().mode);
            let kill = kills > 0 && self.dice.chance(10);
            let ticks = matches!(input, Input::Tick);
            let told = self.journal.len();
            let goes_on = self.put(input.clone(), kill);
            // A soak time may end in a lane that has failed in the meantime. Then there is no event, but the
            // timer must be gone.
            let ends = || self.scheduler.poll_timeout().is_none_or(|at| at > self.now);
            assert!(!ticks || self.journal.len() > told || ends(), "a deadline that nothing follows");
            if !goes_on {
                kills -= 1;
                self.disturbed = true;
                self.restart();
                // A Job does not continue a run that a person has paused.
                input = match self.seed.is_multiple_of(2) || self.scheduler.state().mode == RunMode::Paused {
                    true => Input::StartRun { by: "ben".into(), why: String::new() },
                    false => Input::Continue { by: "a Job".into() },
                };
                continue;
            }
            if let RunMode::Finished(_) = self.scheduler.state().mode {
                assert_eq!(self.scheduler.poll_timeout(), None, "no deadline after the end");
                return;
            }
            if trouble && self.dice.chance(1) {
                self.disturbed = true;
                let by = "ana".to_string();
                let why = String::new();
                input = match self.dice.chance(50) {
                    true => Input::Interrupt { by, why },
                    false => Input::Rollback { by, why },
                };
                continue;
            }
            if trouble && self.dice.chance(2) {
                self.disturbed = true;
                input = self.random_decision();
                continue;
            }
            let idle = self.answers.is_empty() && self.scheduler.poll_timeout().is_none();
            if self.scheduler.awaits_a_window() && (idle || self.dice.chance(10)) {
                // If nothing else can happen, the time advances.
                self.now += if idle { 1_000 } else { 0 };
                let window = self.dice.roll(2) as usize;
                input = self.clock(window, true);
                continue;
            }
            let answer = self.answers.first_key_value().map(|((at, _), _)| *at);
            let deadline = self.scheduler.poll_timeout();
            input = match (answer, deadline) {
                (None, None) => panic!(
                    "nothing to wait for: {:?}: {:?}",
                    self.scheduler.state().mode,
                    self.journal.iter().rev().take(8).collect::<Vec<_>>()
                ),
                (Some(at), deadline) if deadline.is_none_or(|d| at <= d) => {
                    self.now = self.now.max(at);
                    self.answers.pop_first().expect("it is there").1
                }
                (_, deadline) => {
                    self.now = self.now.max(deadline.expect("there is one"));
                    Input::Tick
                }
            };
        }
    }

    /// Simulates that kup was killed. Its pending answers are lost, and only its journal remains.
    fn restart(&mut self) {
        self.answers.clear();
        let journal = self.journal.iter().cloned();
        self.scheduler = Scheduler::replay(self.plan.clone(), self.dice.0, journal);
        self.scheduler.enforce_laws(&Default::default());
        self.attended = self.dice.chance(50);
        if self.attended {
            self.scheduler.set_attended();
        }
    }

    /// Lets a user make a decision about the paused run. Returns the input that continues the run.
    fn between(&mut self) -> Input {
        let decided = self.random_decision();
        if let Input::Retry { .. } | Input::RollbackNode { .. } = decided {
            // These resume the run themselves, if they are possible.
            return decided;
        }
        assert!(self.put(decided, false));
        match self.scheduler.state().aborted {
            true => Input::Rollback { by: "ben".into(), why: String::new() },
            false => Input::StartRun { by: "ben".into(), why: String::new() },
        }
    }

    fn check_end(&self) {
        let replayed = Scheduler::replay(self.plan.clone(), 0, self.journal.iter().cloned());
        assert_eq!(replayed.state(), self.scheduler.state(), "state is the fold of its events");
        let RunMode::Finished(outcome) = self.scheduler.state().mode else { panic!("it is over") };
        for id in self.plan.ids() {
            let step = self.plan.step(id);
            let record = self.scheduler.state().step(id);
            let is_left = self.done[id.0 as usize] && !self.is_undone_by_user(id);
            if record.state == StepState::Undone {
                assert!(!is_left, "`{}` counts as undone, but its change remains", step.key);
            }
            match outcome {
                Outcome::Done => {
                    assert!(matches!(record.state, StepState::Done | StepState::Skipped));
                    let wanted = step.work.is_wanted() || step.was_done() || step.effect == Effect::Reads;
                    let wanted = wanted && !self.is_excluded(step.scope);
                    assert!(record.skipped_by.is_some() || self.done[id.0 as usize] == wanted);
                }
                Outcome::Compensated if step.undo == Undo::Itself && step.effect != Effect::Reads => {
                    assert!(!is_left, "`{}` is still there", step.key);
                }
                Outcome::Paused | Outcome::Failed if !self.disturbed => {
                    let can_go_back = step.undo == Undo::Itself && step.effect != Effect::Reads;
                    let is_half_made =
                        record.state == StepState::Failed && record.undo_state.is_some() && can_go_back;
                    assert!(!is_half_made || self.still_runs(id), "`{}` was left half made", step.key);
                }
                Outcome::Compensated | Outcome::Paused | Outcome::Failed => {}
            }
        }
        self.check_undo_order();
    }

    /// Returns whether a user said that they have undone the step by hand.
    fn is_undone_by_user(&self, id: StepId) -> bool {
        let mut last = self.journal.iter().rev().map(|(_, e)| e).filter(|e| match e {
            Event::UndoDone { step } | Event::UndoStarted { step, .. } => *step == id,
            Event::StepWaived { step, by, .. } => *step == id && by != "kup",
            _ => false,
        });
        matches!((last.next(), last.next()), (Some(Event::UndoDone { .. }), Some(Event::StepWaived { .. })))
    }

    /// Returns whether a step reached its timeout while its detached command continues.
    fn still_runs(&self, id: StepId) -> bool {
        let failure = self.journal.iter().rev().find_map(|(_, e)| match e {
            Event::StepFailed { step, failure, .. } if *step == id => Some(failure),
            _ => None,
        });
        self.plan.step(id).long && failure.is_some_and(|f| f.message.starts_with("timed out after"))
    }

    /// Checks that a step is undone only after the steps that depend on it.
    fn check_undo_order(&self) {
        for (place, (id, _)) in self.undone.iter().enumerate() {
            let vertex = self.plan.step(*id).vertex;
            for (earlier, lane) in &self.undone[..place] {
                if lane.is_some_and(|lane| !self.plan.is_in(self.plan.step(*id).scope, lane)) {
                    continue;
                }
                let upon = petgraph::algo::has_path_connecting(
                    &self.plan.graph,
                    self.plan.step(*earlier).vertex,
                    vertex,
                    None,
                );
                assert!(!upon || earlier == id, "{earlier:?} was taken back before {id:?}");
            }
        }
    }
}

#[test]
fn random_runs_keep_every_promise() {
    let mut ends: HashMap<String, usize> = HashMap::new();
    // tests/scripts/long.sh tries more seeds.
    let number = |name: &str| std::env::var(name).ok().map(|n| n.parse::<u64>().expect("a number"));
    let usual = if testing::tier::is_quick() { 400 } else { 2_000 };
    let seeds = match number("KUP_SEED") {
        Some(one) => one..one + 1,
        None => 0..number("KUP_SEEDS").unwrap_or(usual),
    };
    let mut digest = DefaultHasher::new();
    for seed in seeds {
        let mut world = World::new(seed);
        let mut input = Input::StartRun { by: "ana".into(), why: String::new() };
        for life in 0..6 {
            world.calm = life == 5;
            if world.calm {
                world.attended = true;
                world.scheduler.set_attended();
            }
            world.run(input, life < 3);
            world.check_end();
            let mode = world.scheduler.state().mode;
            *ends.entry(format!("{mode:?}")).or_default() += 1;
            if mode == RunMode::Finished(Outcome::Done)
                && life < 2
                && world.scheduler.can_roll_back_node("n0")
            {
                input = Input::RollbackNode { node: "n0".into(), by: "ana".into(), why: String::new() };
                continue;
            }
            if let RunMode::Finished(Outcome::Done | Outcome::Compensated) = mode {
                break;
            }
            world.restart();
            if world.scheduler.state().aborted {
                input = Input::Rollback { by: "ben".into(), why: String::new() };
                continue;
            }
            input = Input::StartRun { by: "ben".into(), why: String::new() };
            if life < 3 && world.dice.chance(30) {
                input = world.between();
            } else if world.dice.chance(80) || life == 4 {
                world.approve();
            }
        }
        let last = world.scheduler.state().mode;
        assert!(
            matches!(last, RunMode::Finished(Outcome::Done | Outcome::Compensated))
                || !world.calm
                || world.scheduler.state().aborted,
            "seed {seed}: once the world is calm, a resumed run ends well, not {last:?}: {:?}",
            world.journal.iter().rev().take(4).collect::<Vec<_>>()
        );
        format!("{:?}", world.journal).hash(&mut digest);
    }
    // A change that must not alter the behaviour keeps this number. `--nocapture` shows it.
    println!("digest of all events: {:x}", digest.finish());
    if number("KUP_SEED").is_some() {
        return;
    }
    for end in ["Done", "Paused", "Compensated", "Failed"] {
        assert!(ends.get(&format!("Finished({end})")).is_some_and(|n| *n as u64 > usual / 40), "{ends:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..50 {
        let journal = || {
            let mut world = World::new(seed);
            world.run(Input::StartRun { by: "ana".into(), why: String::new() }, true);
            std::mem::take(&mut world.journal)
        };
        assert_eq!(journal(), journal());
    }
}
