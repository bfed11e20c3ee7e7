//! Executes a run that has its lock and its journal, until it pauses or ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::claim::ClaimName;
use engine::event::{Event, Outcome};
use engine::scheduler::{Input, Scheduler};
use engine::stop::StopCause;
use runtime::driver::millis;
use runtime::driver::{self, Run, RunError};
use runtime::failed_read::OrLog;
use runtime::journal::Journal;
use runtime::lock::Lock;
use runtime::logs::{self, LogFile};
use runtime::port::Ports;
use runtime::session::Session;
use stdlib::leftovers;
use tokio::sync::mpsc;

use crate::advice::release;
use crate::environment::Environment;
use crate::environment::simulation::Simulation;
use crate::record::control_socket::{self, ControlSocket};
use crate::record::listing::RunListing;
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::record::superseded::{ChangingRun, LaterRuns};
use crate::rehearsal::RunObservers;
use crate::run::caller::{RunAttendance, RunCaller};
use crate::run::event_subscribers::EventSubscribers;
use crate::run::launch::LockClaim;
use crate::run::notify::NotifyConfig;
use crate::run::{cluster_notes, owner, rollback_goal};
use crate::{Context, Error, Exit, Notice, Result};

/// A new or a saved run that is ready to be executed.
pub(super) struct Execution<'a> {
    pub(super) cx: &'a Context,
    pub(super) operator: &'a dyn RunCaller,
    pub(super) environment: &'a Environment,
    /// The record of the run, which gets each new event.
    pub(super) saved: RunRecord,
    pub(super) session: Session,
    /// The journal, open at its end.
    pub(super) journal: Journal,
    pub(super) claim: LockClaim,
}

/// Everything that reads the events of a run.
struct EventReaders {
    attendance: Box<dyn RunAttendance>,
    followers: EventSubscribers,
    witness: Option<RunObservers>,
    command_log: Arc<LogFile>,
    /// Whether the run has paused or ended.
    has_stopped: Arc<AtomicBool>,
    /// Whether the run has started to make changes.
    has_begun: bool,
}

impl Execution<'_> {
    /// Executes the run until it ends, and returns the exit code. The `first` inputs start or roll back the run, and have
    /// the answers that are already known.
    pub(super) async fn run(mut self, lock: Lock, first: Vec<Input>, notify: NotifyConfig) -> Result<Exit> {
        let is_rollback = self.is_rollback(&first);
        let node_in_rollback = self.node_in_rollback(&first);
        let (inputs, receiver) = mpsc::channel(first.len() + 64);
        // This cannot fail, because the new channel has enough capacity.
        first.into_iter().for_each(|input| drop(inputs.try_send(input)));

        let ungated = self.session.ports.clone();
        self.session.ports = lock.gated(ungated.clone());
        if self.environment.is_real() {
            let clock = ungated.clock.clone();
            self.journal.set_time_source(move |_| millis(clock.wall()));
        }

        // Start all that sends inputs to the run, or reads its events.
        let attendance = self.operator.attend(&self.saved, &self.session.inventory, inputs.clone());
        let has_stopped = Arc::new(AtomicBool::new(false));
        let control = self.listen(&inputs, &has_stopped);
        let followers = EventSubscribers::start(self.cx, &self.saved, notify, &self.session.ports);
        let witness = self.witness();
        let command_log = Arc::new(LogFile::new(self.saved.folder.path(), logs::COMMANDS));
        let mut readers =
            EventReaders { attendance, followers, witness, command_log, has_stopped, has_begun: false };

        // The note on the cluster first has the planned changes, and then the real ones.
        let now = millis(ungated.clock.wall());
        self.leave_note(&ungated, &lock, |saved| ChangingRun::as_planned(saved, now)).await;
        let outcome = match lock.guard(self.drive(receiver, &mut readers, &lock)).await {
            Ok(outcome) => outcome,
            Err(later) => {
                readers.attendance.stopped(Exit::Paused);
                if let Some(control) = control {
                    control.close().await;
                }
                return Err(self.give_up(later, &ungated).await);
            }
        };
        self.session.ports = ungated;
        let exit = outcome.as_ref().map_or(Exit::Paused, |outcome| Exit::of(*outcome, is_rollback));
        readers.attendance.stopped(exit);
        self.leave_note(&self.session.ports, &lock, ChangingRun::so_far).await;
        lock.release().await;
        if outcome.is_ok() {
            RunListing::save(&self.saved);
        }
        if let Some(why) = readers.command_log.problem().or_else(logs::debug::problem) {
            self.cx.report(Notice::LogsIncomplete { why: &why });
        }

        // Only a simulated run has a witness that judges the laws.
        let broken = match readers.witness {
            Some(witness) => witness.verdict(exit != Exit::Paused).await,
            None => Vec::new(),
        };
        broken.iter().for_each(|sentence| self.cx.report(Notice::BrokenLaw { sentence }));
        let ended = match outcome {
            Ok(Outcome::Done | Outcome::Compensated) if !broken.is_empty() => {
                let error = Error::new(Exit::Failed, "the simulated run violated a safety rule")
                    .in_run(&self.saved.folder);
                Err(error.hint("fix the playbook before you run it on a real cluster"))
            }
            Ok(outcome) => {
                // A run that is over reports what it has left behind, and a rollback also the nodes that are still broken.
                let mut leftovers = match outcome {
                    Outcome::Done | Outcome::Compensated => {
                        leftovers::remaining(self.saved.plan(), &self.session).await
                    }
                    Outcome::Paused | Outcome::Failed => Vec::new(),
                };
                if outcome == Outcome::Compensated && leftovers.is_empty() {
                    leftovers = leftovers::earlier_cordons(&self.saved.stored.inventory, &self.session).await;
                }
                let mut broken_nodes = Vec::new();
                if outcome == Outcome::Compensated {
                    broken_nodes = leftovers::broken_nodes(&self.saved.stored.inventory, &self.session).await;
                }

                let goal = self.judge_rollback(outcome, node_in_rollback.as_deref()).await;
                readers.attendance.ended(&self.saved, outcome, is_rollback);
                if !broken_nodes.is_empty() {
                    self.cx.report(Notice::Leftovers { lines: &broken_nodes, command: None, is_over: true });
                }
                self.report_leftovers(&leftovers, true);

                // The journal does not know what an earlier run has taken. A dead host must not delay the last screen.
                let has_stopped_early = matches!(outcome, Outcome::Paused | Outcome::Failed);
                if has_stopped_early && leftovers::were_found(self.saved.plan()) {
                    let leftovers = leftovers::remaining(self.saved.plan(), &self.session).await;
                    self.report_leftovers(&leftovers, false);
                }
                // An automatic rollback keeps its exit code, which already says that the run has failed.
                match goal {
                    Err(error) if exit == Exit::Compensated => Err(Error { exit, ..error }),
                    goal => goal.map(|()| exit),
                }
            }
            Err(error) => Err(self.error(error, readers.has_begun)),
        };

        readers.followers.finish().await;
        if let Some(control) = control {
            control.close().await;
        }
        ended
    }

    /// Ends a process that has lost the lock. To its journal, this is like a kill, so that a resume checks its open steps.
    async fn give_up(self, later: String, ports: &Ports) -> Error {
        let Execution { cx, mut saved, journal, .. } = self;
        drop(journal);
        cx.report(Notice::LockLost { to: &later });
        // The Secrets of the run belong to the later owner.
        if matches!(saved.place, RunLocation::Owned(_)) {
            return Error::new(Exit::Locked, "another process has taken over the run").in_run(&saved.folder);
        }

        saved.append_if_new(Input::Pause { cause: StopCause::Lock, by: later, why: String::new() }).ok();
        cluster_notes::refresh(cx, &mut saved, ports).await.or_log();
        let later_runs = LaterRuns::of(cx, &saved);
        let error = later_runs.must_allow(later_runs.own_direction()).err().unwrap_or_else(|| {
            Error::usage(format!("run {} has stopped, because it has lost the lock", saved.id()))
                .hint(format!("when the other run has finished, see `{}`", saved.command("status")))
        });
        let hints = error.hints.into_iter().filter(|hint| hint != "nothing was changed").collect();
        Error { exit: Exit::Paused, hints, ..error }
    }

    /// Returns the node whose rollback this process starts or continues.
    fn node_in_rollback(&self, inputs: &[Input]) -> Option<String> {
        for input in inputs {
            if let Input::RollbackNode { node, .. } = input {
                return Some(node.clone());
            }
        }
        self.saved.scheduler().node_in_rollback().map(str::to_string)
    }

    /// Fails if a rollback has ended, and has not reached its goal.
    async fn judge_rollback(&self, outcome: Outcome, node: Option<&str>) -> Result<()> {
        let node = node.filter(|node| self.saved.scheduler().rolled_back_nodes().contains(node));
        if outcome != Outcome::Compensated && node.is_none() {
            return Ok(());
        }
        rollback_goal::must_be_reached(&self.session.ports, &self.saved, node).await
    }

    /// Tells the scheduler how old the snapshots of earlier processes are.
    fn note_pauses(&self, scheduler: &mut Scheduler) {
        let recorded = &self.saved.recorded;
        let now = millis(self.session.ports.clock.wall());
        for (index, (at, event)) in recorded.events.iter().enumerate() {
            if let Event::StepDone { step, .. } = event
                && ClaimName::Snapshot.is_in(&self.saved.plan().step(*step).ensures)
            {
                // The journals of old versions have no clock times.
                let age = now.saturating_sub(recorded.time(index).unwrap_or_default());
                scheduler
                    .set_paused_since(*step, age.saturating_sub(self.journal.last_at().saturating_sub(*at)));
            }
        }
    }

    fn report_leftovers(&self, lines: &[String], is_over: bool) {
        if lines.is_empty() {
            return;
        }
        let command = release::command(&self.saved, lines).map(|command| command.line(&self.saved));
        self.cx.report(Notice::Leftovers { lines, command: command.as_deref(), is_over });
    }

    /// Notes on a real cluster what the run changes there.
    async fn leave_note(
        &self,
        ports: &Ports,
        lock: &Lock,
        note: impl FnOnce(&RunRecord) -> Option<ChangingRun>,
    ) {
        if self.environment.is_real() && lock.fencing() > 0 {
            cluster_notes::write(ports, self.saved.id(), note(&self.saved)).await;
        }
    }

    /// Starts the observers, if the cluster is simulated.
    fn witness(&self) -> Option<RunObservers> {
        let cluster = self.environment.simulation().and_then(Simulation::started)?;
        Some(RunObservers::start(cluster, self.saved.scheduler().plan(), &self.saved.recorded.events))
    }

    /// Drives the run until it stops, and passes each event to the record and the readers.
    async fn drive(
        &mut self,
        inputs: mpsc::Receiver<Input>,
        readers: &mut EventReaders,
        lock: &Lock,
    ) -> Result<Outcome, RunError> {
        // The scheduler can wait instead of pausing if this process stays, or if a person is there to approve.
        let mut scheduler = self.saved.scheduler().clone();
        self.note_pauses(&mut scheduler);
        if self.claim == (LockClaim::Key { stays: true }) {
            scheduler.set_staying();
        }
        if readers.attendance.gives_approvals() {
            scheduler.set_attended();
        }

        let plan = scheduler.plan().clone();
        let actions =
            readers.followers.actions().measuring_downtime().logging_commands(readers.command_log.clone());
        let time_of = self.journal.times();
        let mut owner = self.environment.is_real().then(|| owner::of(&self.saved));
        let mut sink = |at: u64, event: &Event| {
            // The last hooks and clean-ups can still take some time. Answers for a paused run are for the process that
            // continues it.
            if matches!(event, Event::RunPaused { .. } | Event::RunFinished { .. }) {
                readers.has_stopped.store(true, Ordering::Relaxed);
            }
            readers.has_begun |= matches!(event, Event::WorkFound { .. } | Event::UndoStarted { .. });

            let time = time_of(at);
            readers.attendance.event(&plan, at, time, self.saved.add(at, time, event.clone()));
            if let Some(owner) = &mut owner
                && owner::update(owner, &self.saved)
            {
                lock.describe(owner);
            }
            if let Some(witness) = &mut readers.witness {
                witness.event(event);
            }
            readers.followers.event(&plan, at, event);
        };

        let session = self.session.clone();
        let run = Run { scheduler: &mut scheduler, journal: &mut self.journal, actions, session };
        driver::drive(run, inputs, &mut sink).await
    }

    /// Returns whether a person has asked for the rollback that this process performs.
    fn is_rollback(&self, inputs: &[Input]) -> bool {
        // The exit code of a run with a key says whether its playbook has done its work.
        let continues_rollback = self.saved.state().goes_back()
            && !matches!(self.claim, LockClaim::Key { .. })
            && !self.saved.summary().has_failed();
        continues_rollback || inputs.iter().any(|input| matches!(input, Input::Rollback { .. }))
    }

    /// Passes the decisions of other kup commands to the run.
    fn listen(&self, inputs: &mpsc::Sender<Input>, has_stopped: &Arc<AtomicBool>) -> Option<ControlSocket> {
        let control = control_socket::listen(&self.saved, inputs.clone(), false)
            .inspect_err(|why| self.cx.report(Notice::NoSocketForRun { why }));
        if let RunLocation::Owned(owner) = &self.saved.place {
            owner.listen(self.saved.scheduler().plan().clone(), inputs.clone(), false, has_stopped.clone());
            // Plain hosts have no lock to fence, but an earlier process of the same run may still work on them.
            if !owner::is_on_cluster(&self.saved) {
                let file = format!("/run/kup/.{}", self.saved.id());
                self.session.ports.shells.refuse_earlier(&file, &owner.number().to_string());
            }
        }
        control.ok()
    }

    /// Converts an error of the driver. `has_begun` is true if the run has started to make changes.
    fn error(&self, error: RunError, has_begun: bool) -> Error {
        let error = match error {
            RunError::Journal(error) => Error::of_journal(error, &self.saved.folder),
            RunError::Idle => return Error::of(Exit::Usage, driver::idle()).in_run(&self.saved.folder),
            RunError::Stuck => return Error::new(Exit::Bug, error.to_string()).in_run(&self.saved.folder),
        };
        let exit = match self.saved.place {
            // Another process has taken over the run.
            RunLocation::Owned(_) if error.exit == Exit::Locked => Exit::Locked,
            // The next process continues the run.
            RunLocation::Owned(_) => Exit::Paused,
            // The run may have made changes before the disk failed, so exit code 8 would be wrong.
            RunLocation::Here | RunLocation::Copy { .. } | RunLocation::Elsewhere(_) if has_begun => {
                Exit::Failed
            }
            RunLocation::Here | RunLocation::Copy { .. } | RunLocation::Elsewhere(_) => Exit::Environment,
        };
        Error { exit, ..error }
    }
}
