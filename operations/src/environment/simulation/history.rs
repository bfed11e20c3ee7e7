//! The runs on one simulated cluster. kup does not save the cluster: it creates it again, and repeats the journals of
//! these runs in the order in which they worked. This order is stored with the first run.

use std::fs::{File, TryLockError};
use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use engine::event::Event;
use engine::plan::StepId;
use engine::problem::Failure;
use engine::scheduler::{RunMode, Scheduler};
use runtime::driver;
use runtime::journal::{RunDir, lock_alone};
use runtime::lock::Lock;
use runtime::port::Ports;
use runtime::readonly::read_only;
use runtime::session::Session;
use sim::{Cluster, world};
use stdlib::inventory;

use super::{Simulation, other_run};
use crate::environment::secrets;
use crate::identity::lock_owner;
use crate::options::sim::SIMULATION_FILE;
use crate::record::run_record::RunRecord;
use crate::record::simulation_turns::{self, SimulationTurn, name};
use crate::{Context, Error, Exit, Notice, Result, library};

/// The simulated time in which a person types the command for another run. The cluster notices a lost node in this time.
const BETWEEN_RUNS: Duration = Duration::from_secs(300);

/// How often kup repeats the turns with other random times. If a run has won a close race, about half of them win it too.
const VARIANTS: u64 = 12;

/// The runs on a cluster.
#[derive(Debug)]
pub(super) struct SimulationHistory {
    /// The run that created the cluster.
    pub(super) first: RunDir,
    /// The file of the first run, while this process has locked it.
    locked: Mutex<Option<File>>,
}

impl SimulationHistory {
    pub(super) fn new(first: RunDir) -> Arc<SimulationHistory> {
        Arc::new(SimulationHistory { first, locked: Mutex::default() })
    }

    /// Locks the cluster, unless this process has the lock. Fails if another process has it.
    pub(super) fn lock(&self) -> Result<()> {
        let mut locked = self.locked.lock().unwrap_or_else(PoisonError::into_inner);
        if locked.is_some() {
            return Ok(());
        }
        let file = File::open(self.first.path().join(SIMULATION_FILE)).map_err(|e| self.error("read", &e))?;
        lock_alone(&file).map_err(|error| match error {
            TryLockError::WouldBlock => self.busy(),
            TryLockError::Error(e) => self.error("lock", &e),
        })?;
        *locked = Some(file);
        Ok(())
    }

    pub(super) fn unlock(&self) {
        self.locked.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    fn busy(&self) -> Error {
        let message =
            format!("the simulated cluster from run {} is in use by another kup process", self.first.run());
        Error::new(Exit::Locked, message).hint("try again when it finishes; list runs with `kup runs`")
    }

    fn error(&self, verb: &str, error: &io::Error) -> Error {
        Error::of_file(Exit::Environment, verb, &self.first.path().join(SIMULATION_FILE), error)
    }

    fn turns(&self) -> Result<Vec<SimulationTurn>> {
        simulation_turns::read(&self.first).map_err(|e| self.error("read", &e))
    }

    /// Notes that a run works on the cluster from now on. Returns its name on the nodes. The cluster must be locked.
    pub(super) fn enter(&self, saved: &RunRecord) -> Result<String> {
        let turns = self.turns()?;
        if turns.last().is_none_or(|last| last.run != saved.id()) {
            self.add_turn(saved, None)?;
        }
        Ok(name(&turns, saved.id()))
    }

    /// Notes that a person repairs a node now. The last run keeps the cluster, because it may be interrupted.
    pub(super) fn repair(&self, cx: &Context, node: &str) -> Result<()> {
        self.lock()?;
        let last = self.turns()?.pop().map_or_else(|| self.first.run().to_string(), |turn| turn.run);
        let saved = RunRecord::load(cx, other_run(&self.first, &last)?)?;
        self.add_turn(&saved, Some(node.to_string()))
    }

    fn add_turn(&self, saved: &RunRecord, repair: Option<String>) -> Result<()> {
        let turn = SimulationTurn { run: saved.id().to_string(), from: saved.recorded.events.len(), repair };
        let file = File::options().append(true).open(self.first.path().join(SIMULATION_FILE));
        file.and_then(|mut file| file.write_all(format!("{}\n", serde_json::json!(turn)).as_bytes()))
            .map_err(|e| self.error("write", &e))
    }

    /// Locks the cluster, creates it, and repeats all turns. `next` has the options of the run that follows, and `own` is its
    /// record if it has started before.
    pub(super) async fn rebuild(
        &self,
        cx: &Context,
        next: &Simulation,
        own: Option<&RunRecord>,
    ) -> Result<Cluster> {
        self.lock()?;
        // Another process can have continued the run while this one waited for the lock.
        if let Some(own) = own
            && own.folder.read(&own.stored)?.events.len() != own.recorded.events.len()
        {
            return Err(self.busy());
        }
        let turns = self.turns()?;
        let mut variant = 0;
        let cluster = loop {
            if let Some(cluster) = self.repeat(cx, &turns, own, variant).await? {
                break cluster;
            }
            variant += 1;
        };

        let is_own = |turn: &SimulationTurn| own.is_some_and(|own| own.id() == turn.run);
        if !turns.last().is_some_and(is_own) {
            change_run(&cluster, (!turns.iter().any(is_own)).then_some(next)).await;
        }
        Ok(cluster)
    }

    /// Creates the cluster, and repeats the turns. Returns `None` if it contradicts a journal, and the next variant may not.
    ///
    /// A repetition does not have the random times of its run. So a race can end the other way: a new pod is Ready before a drain
    /// instead of after it, and its rollout has stopped an old one. No wait can undo that.
    async fn repeat(
        &self,
        cx: &Context,
        turns: &[SimulationTurn],
        own: Option<&RunRecord>,
        variant: u64,
    ) -> Result<Option<Cluster>> {
        let cluster = Simulation::load(&self.first)?.start();
        if variant > 0 {
            cluster.vary(variant);
        }

        let mut is_last = variant == VARIANTS;
        let is_own = |turn: &SimulationTurn| own.is_some_and(|own| own.id() == turn.run);
        for (index, turn) in turns.iter().enumerate() {
            let saved = match own.filter(|_| is_own(turn)) {
                Some(own) => own,
                None => &RunRecord::load(cx, other_run(&self.first, &turn.run)?)?,
            };
            if index + 1 == turns.len() && !is_own(turn) {
                must_be_stopped(saved)?;
            }
            let simulation = Simulation::load(&saved.folder)?;
            if let Some(node) = &turn.repair {
                cluster.repair(node);
                tokio::time::sleep(BETWEEN_RUNS).await;
            } else if index > 0 {
                change_run(&cluster, (turn.from == 0).then_some(&simulation)).await;
            }
            let until = turns[index + 1..].iter().find(|later| later.run == turn.run).map(|later| later.from);
            let run_id = name(turns, &turn.run);
            let ports = simulation.ports(&cluster);
            let failed =
                TurnReplay { saved, simulation, ports, run_id, from: turn.from, until }.run().await?;

            let Some((id, failure)) = failed.first() else { continue };
            let step = saved.stored.plan.step(*id);
            // Drains and waits notice a race. Other changes fail for a reason that stays, such as a missing file.
            let has_drain =
                step.drains() || step.undo.steps().iter().any(|undo| undo.drained_node().is_some());
            if !is_last && (has_drain || !step.can_change()) {
                return Ok(None);
            }
            is_last = true;
            cx.report(Notice::RebuildFailed {
                step: &step.key,
                why: &failure.message,
                others: failed.len() - 1,
            });
        }
        world::lock(&cluster.world).pod_lag = Duration::ZERO;
        Ok(Some(cluster))
    }
}

/// Returns the IDs of all runs on the simulated cluster of a run. Returns none for a real run, or if kup cannot read them.
pub(crate) fn runs_on_cluster(folder: &RunDir) -> Vec<String> {
    let turns = Simulation::load(folder).ok().and_then(|simulation| simulation.history.get()?.turns().ok());
    turns.into_iter().flatten().map(|turn| turn.run).collect()
}

impl Simulation {
    /// Returns the name that the next new run has on the nodes, and in the names of its files.
    pub(crate) fn name_of_next_run(&self) -> String {
        name(&self.history.get().and_then(|history| history.turns().ok()).unwrap_or_default(), "")
    }
}

/// Fails if a run was interrupted. Its steps may still be running, and only this run can follow them.
fn must_be_stopped(saved: &RunRecord) -> Result<()> {
    if saved.is_stopped() {
        return Ok(());
    }
    let run = saved.id();
    let message = format!("run {run} was interrupted and still holds the lock on this simulated cluster");
    Err(Error::new(Exit::Locked, message)
        .hint(format!("continue it with `kup resume {run}`, or abort it with `kup abort {run} --why TEXT`")))
}

/// Lets the time between two runs pass. A new run adds its faults and answers.
async fn change_run(cluster: &Cluster, new: Option<&Simulation>) {
    tokio::time::sleep(BETWEEN_RUNS).await;
    if let Some(new) = new {
        cluster.add(&new.faults, &new.shape.answers);
    }
}

/// The repetition of a turn.
struct TurnReplay<'r> {
    saved: &'r RunRecord,
    simulation: Simulation,
    ports: Ports,
    run_id: String,
    /// The index of the first event.
    from: usize,
    /// The index of the first event of the run's next turn.
    until: Option<usize>,
}

impl TurnReplay<'_> {
    /// Returns the steps that succeeded in the turn, but fail now.
    async fn run(self) -> Result<Vec<(StepId, Failure)>> {
        let RunRecord { folder, stored, recorded, .. } = self.saved;
        let (earlier, events) = self.events()?;
        let plan = Arc::new(stored.plan.clone());
        let session = Session {
            run_id: self.run_id.clone(),
            playbook_dir: stored.playbook_dir.clone(),
            ports: self.ports.clone(),
            inventory: Arc::new(stored.inventory.clone()),
            secrets: secrets(&stored.playbook_dir),
        };
        if earlier.is_empty() {
            // Repeat the planning too, because it took simulated time. The plan has already accepted the lost nodes.
            let looking = read_only(self.ports.clone());
            let mut hosts = self.simulation.hosts();
            if self.simulation.no_cluster {
                hosts.retain(|host| {
                    stored.inventory.nodes.contains_key(&host.name)
                        || stored.inventory.excluded.contains(&host.name)
                });
            }
            let had_logins = stored.inventory.nodes.values().any(|node| !node.cgroup.is_empty());
            let needs_login = |_: &_| had_logins;
            let read = inventory::read_for(&looking, Some(&hosts), &stored.inventory.excluded, &needs_login);
            let (inventory, _) = read.await.map_err(|e| Error::environment(e.to_string()).in_run(folder))?;
            let session = Session { inventory: Arc::new(inventory), ..session.clone() };
            driver::probe(&plan, &library::actions(), &session).await;
        }
        let cluster = &stored.inventory.cluster;
        let lock = Lock::acquire(&self.ports, folder.path(), cluster, folder.run(), &lock_owner()).await?;
        let scheduler = Scheduler::replay(plan, recorded.header.seed, earlier.iter().cloned());
        let failed = driver::rebuild(session, library::actions(), scheduler, &events).await;
        // A killed kup has not released its lock.
        if self.until.is_some() || matches!(self.saved.state().mode, RunMode::Finished(_)) {
            lock.release().await;
        }
        Ok(failed)
    }

    /// Returns the events before the turn, and those to repeat, with their times since the start of the turn.
    fn events(&self) -> Result<(&[TimedEvent], Vec<TimedEvent>)> {
        let all = &self.saved.recorded.events;
        let Some(own) = all.get(self.from..self.until.unwrap_or(all.len())) else {
            let error = Error::environment("its journal is too short to rebuild the simulated cluster");
            return Err(error.hint("start over on a new simulated cluster").in_run(&self.saved.folder));
        };
        let earlier = &all[..self.from];
        let start = earlier.last().map_or(0, |(at, _)| *at);
        // Checks must still ignore the nodes that an earlier turn has left out.
        let excluded = earlier.iter().filter(|(_, event)| matches!(event, Event::NodeExcluded { .. }));
        let events = excluded.chain(own).map(|(at, event)| (at.saturating_sub(start), event.clone()));
        Ok((earlier, events.collect()))
    }
}

/// An event with its time in milliseconds.
type TimedEvent = (u64, Event);
