//! Starts new runs, continues saved ones, and executes both. Signals, other kup commands and answers on the
//! terminal are inputs of the run.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::scheduler::Input;
use engine::stop::StopCause;
use runtime::driver::{self, Run, RunError};
use runtime::journal::{Header, Journal, RunDir, StoredPlan, run_id};
use runtime::lock::{Lock, OnConflict};
use runtime::port::Ports;
use runtime::secret::Secrets;
use runtime::session::Session;
use tokio::sync::mpsc;

use crate::cli::compile::own_digest;
use crate::cli::config::{lock_owner, timestamp, who, whoami};
use crate::cli::console::{RED, RESET};
use crate::cli::environment::{Environment, secrets};
use crate::cli::{Cli, Console, Error, Exit, Global, Result, RunArgs, next_command, one_line, printable};
use crate::plan::planning::Planned;
use crate::record::key::RunKey;
use crate::record::place::Place;
use crate::record::run_record::{RunRecord, millis, system_time};
use crate::rehearsal::Witness;
use crate::run::access::RunAccess;
use crate::run::approval::{Asker, Codes, Terminal};
use crate::run::control_socket::{self, Control};
use crate::run::followers::Followers;
use crate::run::notify::Notify;
use crate::run::output::RunOutput;
use crate::run::reachability::Required;
use crate::run::request::RunRequest;
use crate::run::signal::Interrupts;
use crate::run::simulation::{Simulation, explain_backups};

/// Takes the lock, stores the plan and executes it. This must be called inside the runtime of the environment.
pub(crate) async fn start(
    cli: &Cli,
    request: &RunRequest,
    args: &RunArgs,
    planned: Planned,
    key: Option<&RunKey>,
) -> Result<Exit> {
    let environment = &request.environment;
    let digest = planned.hash().to_string();
    let Planned { plan, session, cluster: name, .. } = planned;
    // Report missing secrets before anything is started.
    if let Err(failure) = session.secrets.reveal_all(&plan).await {
        return Err(Error::environment(failure.message).hint("nothing was changed"));
    }
    // A simulated run does not need the real secrets.
    if let Some(why) = session.secrets.too_short().filter(|_| environment.is_real()) {
        return Err(Error::environment(why).hint("use a longer secret; nothing was changed"));
    }
    let notify = read_notify(&cli.global, environment, &session.secrets).await?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let id = run_id(now, random(now));
    let store = cli.store()?;
    // A killed process of the same key may still have the lock, although its run has not begun.
    let on_conflict = if key.is_some() { OnConflict::Wait } else { OnConflict::Fail };
    let cluster = &session.inventory.cluster;
    let lock = async |dir: &Path| take_lock(cli, &session.ports, dir, cluster, &id, on_conflict).await;
    let (lock, folder) = if environment.is_real() {
        (lock(store.root()).await?, store.create(&id)?)
    } else {
        let folder = store.create(&id)?;
        (lock(folder.path()).await?, folder)
    };
    let stored = StoredPlan {
        digest,
        playbook_digest: own_digest(&request.sources),
        playbook_dir: session.playbook_dir.clone(),
        plan: Arc::unwrap_or_clone(plan),
        inventory: Inventory::clone(&session.inventory),
    };
    let who = who();
    let options = cli.global.access_options().into_iter().filter(|_| environment.is_real());
    let header = Header {
        run: id.clone(),
        cluster: cluster.clone(),
        host: environment.name(&who.host),
        user: who.user,
        started: timestamp(),
        plan: stored.digest.clone(),
        seed: environment.simulation().map_or_else(|| random(now), |simulation| simulation.seed),
        cluster_name: name.name,
        server: name.server,
        clock: Some(millis(session.ports.clock.wall())),
        options: options.map(|(name, _)| name.to_string()).collect(),
    };
    let (saved, journal) = match begin(cli, environment, args, &folder, &header, stored, key) {
        Ok(begun) => begun,
        Err(error) => {
            // The run has not started, so the same command must be able to take the lock again.
            lock.release().await;
            drop(store.remove(&folder));
            return Err(error);
        }
    };
    let session = Session { run_id: environment.enter(&saved)?, ..session };
    let inputs = vec![Input::StartRun { by: whoami(), why: String::new() }];
    let claim = key.map_or(Claim::Own, RunKey::claim);
    let ended =
        Execution { cli, environment, saved, session, journal, claim }.run(lock, inputs, notify).await;
    environment.simulation().inspect(|simulation| simulation.warn_of_missed_faults(cli.console));
    ended
}

/// Writes the files of a new run, and starts its journal.
fn begin(
    cli: &Cli,
    environment: &Environment,
    args: &RunArgs,
    folder: &RunDir,
    header: &Header,
    stored: StoredPlan,
    key: Option<&RunKey>,
) -> Result<(RunRecord, Journal)> {
    folder.save(&stored)?;
    environment.save(cli, folder)?;
    next_command::save(folder, args);
    if args.approval_codes {
        Codes::create(cli.console, folder, &stored.plan)?;
    }
    key.map_or(Ok(()), |key| key.assign(folder))?;
    let mut journal = folder.begin(header, &stored.plan, environment.is_real())?;
    if environment.is_real() {
        journal.set_time_source(|_| system_time());
    }
    let recorded = folder.read(&stored)?;
    let saved = RunRecord::new(cli, folder.clone(), stored, recorded);
    let Some(key) = key else { return Ok((saved, journal)) };
    key.publish(folder, &mut journal)?;
    Ok((key.owned(saved), journal))
}

/// Takes the lock of a cluster for a run. `dir` is the store for real machines. A simulated cluster has its own
/// lock, so this one is in the folder of the run.
async fn take_lock(
    cli: &Cli,
    ports: &Ports,
    dir: &Path,
    cluster: &str,
    run: &str,
    on_conflict: OnConflict,
) -> Result<Lock> {
    let mut report = |why: &str| cli.console.say(&one_line(why));
    Ok(Lock::acquire_with(ports, dir, cluster, run, &lock_owner(), on_conflict, &mut report).await?)
}

/// Reads the file of `--notify`, if there is one.
async fn read_notify(global: &Global, environment: &Environment, secrets: &Secrets) -> Result<Notify> {
    let Some(path) = global.notify_file() else { return Ok(Notify::default()) };
    Notify::read(&path, environment.is_real().then_some(secrets)).await
}

/// Returns an unpredictable number. It is only used for run IDs and for jitter.
fn random(now: Duration) -> u64 {
    let mix = now.as_nanos() as u64 ^ (u64::from(std::process::id()) << 32);
    mix.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31)
}

/// How a saved run gets the lock of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    /// The lock is free, or this run already holds it on this machine.
    Own,
    /// The key of the run belongs to this process, so the run has no other one.
    Key {
        /// Whether this process stays while the run is paused.
        stays: bool,
    },
    /// The lock is held by another process. It can be taken over when its lease has expired, or earlier with
    /// a reason.
    TakeOver {
        /// The reason for taking the lock before the lease has expired.
        force: Option<String>,
    },
}

/// Continues a saved run with these inputs for its scheduler.
pub(crate) fn resume(cli: &Cli, saved: RunRecord, inputs: Vec<Input>, claim: Claim) -> Result<Exit> {
    resume_if_reachable(cli, saved, inputs, claim, &Required::AnyNode)
}

/// Does the same as [`resume`], if the required nodes answer.
pub(crate) fn resume_if_reachable(
    cli: &Cli,
    mut saved: RunRecord,
    mut inputs: Vec<Input>,
    claim: Claim,
    required: &Required,
) -> Result<Exit> {
    crate::package::tables::use_those_of_run(cli.console, &saved.stored);
    let environment = Environment::of(&saved)?;
    cli.console.say(&saved.cluster_line());
    let access = RunAccess::of(cli, &saved);
    saved.options = access.options.clone();
    environment.block_on(async {
        let secrets = secrets(&saved.stored.playbook_dir);
        let notify = read_notify(&saved.options, &environment, &secrets).await?;
        let ports = environment.reconnect(&access.cli, &saved, &inputs, required).await;
        let ports = ports.map_err(|error| access.explain(error))?;
        let on_conflict = match &claim {
            Claim::Own => OnConflict::Fail,
            // Its earlier processes can no longer write the journal, so they cannot start anything new.
            Claim::Key { .. } if matches!(saved.place, Place::Owned(_)) => OnConflict::TakeOwn,
            Claim::Key { .. } | Claim::TakeOver { force: None } => OnConflict::Wait,
            Claim::TakeOver { force: Some(_) } => OnConflict::TakeOver,
        };
        let store = cli.store()?;
        let inventory = Arc::new(saved.stored.inventory.clone());
        let dir = if environment.is_real() { store.root() } else { saved.folder.path() };
        let lock = take_lock(cli, &ports, dir, &inventory.cluster, saved.id(), on_conflict).await;
        let lock = lock.map_err(|error| access.explain(error))?;
        if let Some(from) = lock.taken_from() {
            let why = match &claim {
                Claim::TakeOver { force: Some(why) } => why,
                Claim::Own | Claim::Key { .. } | Claim::TakeOver { force: None } => "its lease had expired",
            };
            inputs.insert(0, Input::LockTaken { by: whoami(), from: from.to_string(), why: why.to_string() });
        }
        let journal = saved.open_journal()?;
        if environment.is_real() {
            access.to_store.save(&saved.folder);
        }
        // Errors are ignored here, because steps that need a missing secret report it. All readable secrets
        // must be known, so that they can be hidden in the output of other steps.
        let _ = secrets.reveal_all(saved.plan()).await;
        let run_id = environment.enter(&saved)?;
        let playbook_dir = saved.stored.playbook_dir.clone();
        let session = Session { run_id, playbook_dir, ports, inventory, secrets };
        let environment = &environment;
        Execution { cli, environment, saved, session, journal, claim }.run(lock, inputs, notify).await
    })
}

/// A new or a saved run that is ready to be executed.
struct Execution<'a> {
    cli: &'a Cli,
    environment: &'a Environment,
    /// The record of the run, which gets each new event.
    saved: RunRecord,
    session: Session,
    /// The journal, open at its end.
    journal: Journal,
    claim: Claim,
}

impl Execution<'_> {
    /// Executes the run until it ends, and returns the exit code. The `first` inputs start or roll back the run, and have
    /// the answers that are already known.
    async fn run(mut self, lock: Lock, first: Vec<Input>, notify: Notify) -> Result<Exit> {
        let console = self.cli.console;
        let is_rollback = self.is_rollback(&first);
        let (inputs, receiver) = mpsc::channel(first.len() + 64);
        // This cannot fail, because the new channel has enough capacity.
        first.into_iter().for_each(|input| drop(inputs.try_send(input)));
        let interrupts = Interrupts::new(console, inputs.clone());
        interrupts.listen();
        let mut scheduler = self.saved.scheduler().clone();
        let has_stopped = Arc::new(AtomicBool::new(false));
        let control = self.listen(&inputs, &has_stopped);
        if self.claim == (Claim::Key { stays: true }) {
            scheduler.set_staying();
        }
        let terminal = Terminal { console, inputs: inputs.clone(), interrupts: interrupts.clone() };
        let asker = Asker::new(terminal, self.environment);
        if asker.is_some() {
            scheduler.set_attended();
        }
        let mut output = RunOutput::new(self.cli, &self.saved, &self.session.inventory);
        let mut followers = Followers::start(console, &self.saved, notify, &self.session.ports);
        let plan = scheduler.plan().clone();
        let cluster = self.environment.simulation().and_then(Simulation::started);
        let mut witness = cluster.map(|cluster| Witness::start(cluster, &plan, &self.saved.recorded.events));
        let actions = followers.actions().measuring_harm();
        let session = self.session.clone();
        let time_of = self.journal.times();
        let name = self.saved.cluster();
        let mut sink = |at: u64, event: &Event| {
            // The last hooks and clean-ups can still take some time. Answers for a paused run are for the process that
            // continues it.
            if matches!(event, Event::RunPaused { .. } | Event::RunFinished { .. }) {
                has_stopped.store(true, Ordering::Relaxed);
            }
            let time = time_of(at);
            output.event(&plan, at, time, self.saved.add(at, time, event.clone()));
            asker.iter().for_each(|asker| asker.hear(event, &name));
            witness.iter_mut().for_each(|witness| witness.event(event));
            followers.event(&plan, at, event);
        };
        let run = Run { scheduler: &mut scheduler, journal: &mut self.journal, actions, session };
        let outcome = tokio::select! {
            outcome = driver::drive(run, receiver, &mut sink) => outcome,
            never = guard_lock(console, &lock, &inputs) => match never {},
        };
        console.view.close();
        let exit = outcome.as_ref().map_or(Exit::Paused, |outcome| Exit::of(*outcome, is_rollback));
        interrupts.ended(exit);
        lock.release().await;
        let broken = match witness {
            Some(witness) => witness.verdict(exit != Exit::Paused).await,
            None => Vec::new(),
        };
        broken.iter().for_each(|law| console.alarm(&format!("{RED}broken law{RESET}: {}", one_line(law))));
        let ended = match outcome {
            Ok(Outcome::Done | Outcome::Compensated) if !broken.is_empty() => {
                let error =
                    Error::new(Exit::Failed, "the simulated run broke a law").in_run(&self.saved.folder);
                Err(error.hint("correct the playbook before you run it on a real cluster"))
            }
            Ok(outcome) => {
                output.summary(self.cli, &self.saved, outcome, is_rollback);
                explain_backups(console, &self.saved);
                Ok(exit)
            }
            Err(error) => Err(self.error(error, output.has_begun)),
        };
        followers.finish().await;
        if let Some(control) = control {
            control.close().await;
        }
        ended
    }

    /// Returns whether a person has asked for the rollback that this process performs.
    fn is_rollback(&self, inputs: &[Input]) -> bool {
        // The exit code of a run with a key says whether its playbook has done its work.
        let continues_rollback = self.saved.state().goes_back()
            && !matches!(self.claim, Claim::Key { .. })
            && !self.saved.summary().has_failed();
        continues_rollback || inputs.iter().any(|input| matches!(input, Input::Rollback { .. }))
    }

    /// Passes the decisions of other kup commands to the run.
    fn listen(&self, inputs: &mpsc::Sender<Input>, has_stopped: &Arc<AtomicBool>) -> Option<Control> {
        let control = control_socket::listen(&self.saved, inputs.clone(), false).inspect_err(|why| {
            self.cli.console.say(&format!("other kup commands cannot control this run: {why}"))
        });
        if let Place::Owned(owner) = &self.saved.place {
            owner.listen(self.saved.scheduler().plan().clone(), inputs.clone(), false, has_stopped.clone());
            // An earlier process of the run may still work, and not know that this one has taken over.
            self.session.ports.shells.refuse_earlier(self.saved.id(), owner.number());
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
            Place::Owned(_) if error.exit == Exit::Locked => Exit::Locked,
            // The next process continues the run.
            Place::Owned(_) => Exit::Paused,
            // The run may have made changes before the disk failed, so exit code 8 would be wrong.
            Place::Here | Place::Copy { .. } | Place::Elsewhere(_) if has_begun => Exit::Failed,
            Place::Here | Place::Copy { .. } | Place::Elsewhere(_) => Exit::Environment,
        };
        Error { exit, ..error }
    }
}

/// Starts no new steps after another process has taken the lock, because two runs must not change the same cluster.
async fn guard_lock(console: Console, lock: &Lock, inputs: &mpsc::Sender<Input>) -> Infallible {
    let by = lock.taken().await;
    console.alarm(&format!("the lock of this cluster was taken by {}", printable(&by)));
    let _ = inputs.send(Input::Pause { cause: StopCause::Lock, by, why: String::new() }).await;
    std::future::pending().await
}
