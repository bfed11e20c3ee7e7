//! Starts new runs, continues saved ones, and executes both. Signals, other kup commands and answers on the
//! terminal are inputs of the run.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine::event::{Event, Outcome};
use engine::inventory::Inventory;
use engine::scheduler::{Input, Scheduler};
use runtime::driver::{self, Run, RunError};
use runtime::journal::{Header, Journal, RunDir, StoredPlan, run_id};
use runtime::lock::{Lock, OnConflict};
use runtime::secret::Secrets;
use runtime::session::Session;
use tokio::sync::mpsc;

use crate::cli::args::{Global, RunArgs};
use crate::cli::compile::own_digest;
use crate::cli::config::{Cli, lock_owner, who, whoami};
use crate::cli::console::{RED, RESET};
use crate::cli::environment::{Environment, secrets};
use crate::cli::error::Error;
use crate::cli::escape::{one_line, printable};
use crate::cli::exit::Exit;
use crate::cli::next_command;
use crate::plan::planning::Planned;
use crate::record::key::RunKey;
use crate::record::saved_run::{Place, SavedRun};
use crate::rehearsal::Witness;
use crate::run::approval::{Asker, Codes};
use crate::run::control_socket;
use crate::run::followers::{FollowedRun, Followers};
use crate::run::notify::Notify;
use crate::run::output::RunOutput;
use crate::run::request::RunRequest;
use crate::run::signal::Interrupts;
use crate::run::simulation::Simulation;

/// Takes the lock, stores the plan and executes it. This must be called inside the runtime of the environment.
pub(crate) async fn start(
    cli: &Cli,
    request: &RunRequest,
    args: &RunArgs,
    planned: Planned,
    key: Option<&RunKey>,
) -> Result<Exit, Error> {
    let environment = &request.environment;
    let hash = planned.hash().to_string();
    let Planned { plan, session, .. } = planned;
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
    let (id, who, store) = (run_id(now, random(now)), who(), cli.store()?);
    // A killed process of the same key may still have the lock, although its run has not begun.
    let on_conflict = if key.is_some() { OnConflict::Wait } else { OnConflict::Fail };
    let lock = async |dir: &Path| {
        let mut tell = |why: &str| cli.console.say(&one_line(why));
        let (ports, cluster) = (&session.ports, &session.inventory.cluster);
        Lock::acquire_with(ports, dir, cluster, &id, &lock_owner(), on_conflict, &mut tell).await
    };
    let (folder, lock) = match environment.is_real() {
        true => {
            let lock = lock(store.root()).await?;
            (store.create(&id)?, lock)
        }
        false => {
            let folder = store.create(&id)?;
            let lock = lock(folder.path()).await?;
            (folder, lock)
        }
    };
    let header = Header {
        run: id.clone(),
        cluster: session.inventory.cluster.clone(),
        host: environment.name(&who.host),
        user: who.user,
        started: jiff::Timestamp::now().round(jiff::Unit::Second).unwrap_or_default().to_string(),
        plan: hash.clone(),
        seed: environment.seed().unwrap_or_else(|| random(now)),
    };
    let (playbook_dir, inventory) = (session.playbook_dir.clone(), Inventory::clone(&session.inventory));
    let stored = StoredPlan {
        digest: hash,
        playbook_digest: own_digest(&request.sources),
        playbook_dir,
        plan: Arc::unwrap_or_clone(plan),
        inventory,
    };
    let begin = || {
        folder.save(&stored)?;
        environment.save(cli, &folder)?;
        next_command::save(&folder, args);
        if args.approval_codes {
            Codes::create(cli.console, &folder, &stored.plan)?;
        }
        if let Some(key) = key {
            key.assign(&folder)?;
        }
        let mut journal = folder.begin(&header, &stored.plan, environment.is_real())?;
        let place = key.map_or(Ok(Place::Here), |key| key.publish(&folder, &mut journal))?;
        Ok::<_, Error>((journal, place))
    };
    let (journal, place) = match begin() {
        Ok(begun) => begun,
        Err(error) => {
            // The run has not started, so the same command must be able to take the lock again.
            lock.release().await;
            drop(store.remove(&folder));
            return Err(error);
        }
    };
    let execution = Execution {
        environment,
        folder: &folder,
        place,
        stays: key.is_some_and(RunKey::stays),
        journal,
        lock,
        scheduler: Scheduler::new(Arc::new(stored.plan), header.seed),
        session: Session { run_id: environment.name(&id), ..session },
        inputs: vec![Input::StartRun { by: whoami(), why: String::new() }],
        is_rollback: false,
        earlier: Vec::new(),
        notify,
    };
    let ended = execution.run(cli).await;
    environment.print_missed_faults(cli);
    ended
}

/// Reads the file of `--notify`, if there is one.
async fn read_notify(
    global: &Global,
    environment: &Environment,
    secrets: &Secrets,
) -> Result<Option<Notify>, Error> {
    match global.notify_file() {
        Some(path) => Notify::read(&path, environment.is_real().then_some(secrets)).await.map(Some),
        None => Ok(None),
    }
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
pub(crate) fn resume(
    cli: &Cli,
    mut saved: SavedRun,
    mut inputs: Vec<Input>,
    claim: Claim,
) -> Result<Exit, Error> {
    let environment = Environment::of(&saved)?;
    environment.block_on(async {
        let secrets = secrets(&saved.stored.playbook_dir);
        let notify = read_notify(&cli.global.of_run(&saved.folder), &environment, &secrets).await?;
        let ports = environment.reconnect(cli, &saved, &inputs).await?;
        let (store, run, who) = (cli.store()?, saved.folder.run(), lock_owner());
        let (dir, cluster) = (environment.lock_dir(&store, &saved.folder), &saved.stored.inventory.cluster);
        let mut tell = |why: &str| cli.console.say(&one_line(why));
        let on_conflict = match &claim {
            Claim::Own => OnConflict::Fail,
            // Its earlier processes can no longer write the journal, so they cannot start anything new.
            Claim::Key { .. } if matches!(saved.place, Place::Owned(_)) => OnConflict::TakeOwn,
            Claim::Key { .. } | Claim::TakeOver { force: None } => OnConflict::Wait,
            Claim::TakeOver { force: Some(_) } => OnConflict::TakeOver,
        };
        let lock = Lock::acquire_with(&ports, dir, cluster, run, &who, on_conflict, &mut tell).await?;
        if let Some(from) = lock.taken_from() {
            let why = match &claim {
                Claim::TakeOver { force: Some(why) } => why.clone(),
                Claim::Own | Claim::Key { .. } | Claim::TakeOver { force: None } => {
                    "its lease had expired".to_string()
                }
            };
            inputs.insert(0, Input::LockTaken { by: whoami(), from: from.to_string(), why });
        }
        // Read the journal again, because now no other process can write to it.
        let (journal, recorded) = saved.open_journal()?;
        saved.recorded = recorded;
        if environment.is_real() {
            cli.global.of_run(&saved.folder).save(&saved.folder);
        }
        let scheduler = saved.scheduler();
        // The exit code of a run with a key says whether its playbook has done its work.
        let continues_rollback = scheduler.state().rollback_started
            && !matches!(claim, Claim::Key { .. })
            && !saved.summary().has_failed();
        let is_rollback =
            continues_rollback || inputs.iter().any(|input| matches!(input, Input::Rollback { .. }));
        let SavedRun { folder, stored, recorded, place, .. } = saved;
        // Errors are ignored here, because steps that need a missing secret report it. All readable secrets
        // must be known, so that they can be hidden in the output of other steps.
        let _ = secrets.reveal_all(&stored.plan).await;
        let session = Session {
            run_id: environment.name(folder.run()),
            playbook_dir: stored.playbook_dir,
            ports,
            inventory: Arc::new(stored.inventory),
            secrets,
        };
        let (environment, folder, earlier) = (&environment, &folder, recorded.events);
        let stays = claim == Claim::Key { stays: true };
        Execution {
            environment,
            folder,
            place,
            stays,
            session,
            scheduler,
            journal,
            lock,
            inputs,
            is_rollback,
            earlier,
            notify,
        }
        .run(cli)
        .await
    })
}

/// A new or a saved run that is ready to be executed.
struct Execution<'a> {
    environment: &'a Environment,
    folder: &'a RunDir,
    place: Place,
    /// Whether the process stays while the run only waits.
    stays: bool,
    session: Session,
    /// The scheduler, either new or restored from the journal.
    scheduler: Scheduler,
    /// The journal, open at its end.
    journal: Journal,
    /// The lock of the cluster, which this process holds.
    lock: Lock,
    /// The first inputs: start or roll back the run, and the answers that are already known.
    inputs: Vec<Input>,
    /// Whether a person has asked for the rollback that this process performs.
    is_rollback: bool,
    /// The events before this process.
    earlier: Vec<(u64, Event)>,
    /// The silences and messages that the user has set up.
    notify: Option<Notify>,
}

impl Execution<'_> {
    /// Executes the run until it ends, and returns the exit code.
    async fn run(self, cli: &Cli) -> Result<Exit, Error> {
        let Execution { environment, folder, session, mut scheduler, mut journal, lock, .. } = self;
        let (first, earlier, notify, console) = (self.inputs, self.earlier, self.notify, cli.console);
        let (inputs, receiver) = mpsc::channel(first.len() + 64);
        for input in first {
            // This cannot fail, because the new channel has enough capacity.
            let _ = inputs.try_send(input);
        }
        let interrupts = Interrupts::new(console, inputs.clone());
        interrupts.listen();
        let control = control_socket::listen(folder, scheduler.plan(), inputs.clone(), false)
            .inspect_err(|why| console.say(&format!("other kup commands cannot control this run: {why}")))
            .ok();
        let has_stopped = Arc::new(AtomicBool::new(false));
        if let Place::Owned(owner) = &self.place {
            owner.listen(scheduler.plan().clone(), inputs.clone(), false, has_stopped.clone());
            // An earlier process of the run may still work, and not know that this one has taken over.
            session.ports.shells.refuse_earlier(folder.run(), owner.number());
        }
        if self.stays {
            scheduler.set_staying();
        }
        let asker = Asker::new(console, environment, inputs.clone(), interrupts.clone());
        if asker.can_ask() {
            scheduler.set_attended();
        }
        let (plan, start) = (scheduler.plan().clone(), journal.last_at());
        let mut output = RunOutput::new(cli, environment, folder, &session.inventory, &scheduler, start);
        let context = cli.global.of_run(folder).context.unwrap_or_default();
        let followed = FollowedRun {
            folder,
            cluster: &session.inventory.cluster,
            context: &context,
            is_simulated: !environment.is_real(),
            plan: &plan,
            earlier: &earlier,
            start,
        };
        let mut followers = Followers::start(console, &followed, notify, &session.ports);
        let cluster = environment.simulation().and_then(Simulation::started);
        let mut witness = cluster.map(|cluster| Witness::start(cluster, &plan, &earlier));
        drop(earlier);
        let actions = followers.actions();
        let mut sink = |at: u64, event: &Event| {
            // The last hooks and clean-ups can still take some time. Answers for a paused run are for the process that
            // continues it.
            if matches!(event, Event::RunPaused { .. } | Event::RunFinished { .. }) {
                has_stopped.store(true, Ordering::Relaxed);
            }
            output.event(&plan, at, event);
            asker.hear(event);
            witness.iter_mut().for_each(|witness| witness.event(event));
            followers.event(&plan, at, event);
        };
        let run = Run { scheduler: &mut scheduler, journal: &mut journal, actions, session: session.clone() };
        let guard = async {
            let by = lock.taken().await;
            console.alarm(&format!("the lock of this cluster was taken by {}", printable(&by)));
            // Start no new steps, because two runs must not change the same cluster.
            let _ = inputs.send(Input::Interrupt { by, why: String::new() }).await;
            std::future::pending::<()>().await;
        };
        let outcome = tokio::select! {
            outcome = driver::drive(run, receiver, &mut sink) => outcome,
            // This branch is never reached, because `guard` never ends. It only runs concurrently.
            () = guard => Err(RunError::Stuck),
        };
        output.close();
        let exit = match outcome {
            Ok(outcome) => Exit::of(outcome, self.is_rollback),
            Err(_) => Exit::Paused,
        };
        interrupts.ended(exit);
        lock.release().await;
        let broken = match witness {
            Some(witness) => witness.verdict(exit != Exit::Paused).await,
            None => Vec::new(),
        };
        for law in &broken {
            console.alarm(&format!("{RED}broken law{RESET}: {}", one_line(law)));
        }
        let ended = match outcome {
            Ok(Outcome::Done | Outcome::Compensated) if !broken.is_empty() => {
                let error = Error::new(Exit::Failed, "the simulated run broke a law");
                Err(error.hint("correct the playbook before you run it on a real cluster").in_run(folder))
            }
            Ok(outcome) => {
                output.summary(cli, folder, outcome, self.is_rollback);
                Ok(exit)
            }
            Err(RunError::Journal(e)) => {
                let error = Error::from(e);
                let exit = match self.place {
                    // Another process has taken over the run.
                    Place::Owned(_) if error.exit == Exit::Locked => Exit::Locked,
                    // The next process continues the run.
                    Place::Owned(_) => Exit::Paused,
                    // The run may have made changes before the disk failed, so exit code 8 would be wrong.
                    Place::Here | Place::Elsewhere(_) if output.has_begun => Exit::Failed,
                    Place::Here | Place::Elsewhere(_) => Exit::Environment,
                };
                Err(Error { exit, ..error }.in_run(folder))
            }
            Err(e @ RunError::Idle) => Err(Error::from_text(Exit::Usage, &e.to_string()).in_run(folder)),
            Err(e @ RunError::Stuck) => Err(Error::new(Exit::Bug, e.to_string()).in_run(folder)),
        };
        followers.finish().await;
        if let Some(control) = control {
            control.close().await;
        }
        ended
    }
}
