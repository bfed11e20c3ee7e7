//! Starts new runs and continues saved ones: connects, takes the lock, opens the journal, and executes the run.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use engine::inventory::Inventory;
use engine::plan::Plan;
use engine::scheduler::Input;
use runtime::driver::millis;
use runtime::failed_read::OrLog;
use runtime::journal::{Journal, JournalHeader, RunDir, StoredPlan, run_id};
use runtime::lock::{Lock, OnConflict};
use runtime::port::Ports;
use runtime::secret::Secrets;
use runtime::session::Session;
use runtime::{driver, logs, real};

use crate::environment::reachability::RequiredNodes;
use crate::environment::{Environment, secrets};
use crate::identity::{lock_owner, timestamp, who, whoami};
use crate::options::stored::save_run_options;
use crate::options::{GlobalOptions, RunOptions};
use crate::package::tables;
use crate::plan::request::RunRequest;
use crate::plan::review::PlanReview;
use crate::playbook::compile::own_digest;
use crate::record::cluster_name::ClusterName;
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::record::stored_playbook;
use crate::record::superseded::{LaterRuns, RunDirection};
use crate::run::access::RunAccess;
use crate::run::approval::ApprovalCodes;
use crate::run::caller::RunCaller;
use crate::run::execution::Execution;
use crate::run::key::RunKey;
use crate::run::notify::NotifyConfig;
use crate::run::{checkout, cluster_notes, downgrades, lost_snapshot, owner, rollback_goal};
use crate::{Context, Error, Exit, Notice, Result, library};

/// Takes the lock, stores the plan and executes it. This must be called inside the runtime of the environment.
#[runtime::boxed(?Send)]
pub async fn start(
    cx: &Context,
    operator: &dyn RunCaller,
    request: &RunRequest,
    review: PlanReview,
    key: Option<&RunKey>,
) -> Result<Exit> {
    let environment = &request.environment;
    let digest = review.hash().to_string();
    let PlanReview { plan, session, cluster: name, mut forecast, .. } = review;
    must_have_secrets(&session.secrets, &plan, environment).await?;
    let notify = read_notify(&cx.global, environment, &session.secrets).await?;

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let store = cx.store()?;
    // A fleet starts many runs within one second.
    let mut seed = random(now);
    while store.get(&run_id(now, seed)).is_some() {
        seed = seed.wrapping_add(1);
    }
    let id = run_id(now, seed);

    // A killed process of the same key may still have the lock, although its run has not begun.
    let on_conflict = if key.is_some() { OnConflict::Wait } else { OnConflict::Fail };
    let cluster = &session.inventory.cluster;
    let lock = async |dir: &Path| take_lock(cx, &session.ports, &plan, dir, cluster, &id, on_conflict).await;

    // All runs on a real cluster share a lock in the store. A simulated run has its own, in its folder.
    let (lock, folder) = if environment.is_real() {
        (lock(store.root()).await?, store.create(&id)?)
    } else {
        let folder = store.create(&id)?;
        // A folder without a plan would look like a damaged run.
        (lock(folder.path()).await.inspect_err(|_| drop(store.remove(&folder)))?, folder)
    };

    if environment.is_real() {
        logs::debug::open(folder.path());
    }

    // Store all that a later process needs to continue the run.
    forecast.durations.save(&folder);
    let stored = StoredPlan {
        digest,
        playbook_digest: own_digest(&request.sources),
        playbook: stored_playbook::to_store(&request.sources, &request.args),
        playbook_dir: session.playbook_dir.clone(),
        plan: Plan { room: forecast.drains.room.take(), ..Arc::unwrap_or_clone(plan) },
        inventory: Inventory::clone(&session.inventory),
    };
    let header = header(cx, environment, &session, &id, &stored, name, now);

    let begun = async {
        let (saved, journal) = begin(cx, environment, &request.args, &folder, &header, stored, key)?;
        owner::fence(&saved, &lock, &session.ports).await?;
        Ok((saved, journal))
    };
    let (saved, journal) = match begun.await {
        Ok(begun) => begun,
        Err(error) => {
            // The run has not started, so the same command must be able to take the lock again.
            lock.release().await;
            drop(store.remove(&folder));
            return Err(error);
        }
    };

    let session = with_named_requests(Session { run_id: environment.enter(&saved)?, ..session }, &saved);
    let inputs = vec![Input::StartRun { by: whoami(), why: String::new() }];
    let claim = key.map_or(LockClaim::Own, RunKey::claim);
    let ended = Execution { cx, operator, environment, saved, session, journal, claim }
        .run(lock, inputs, notify)
        .await;
    if let Some(simulation) = environment.simulation() {
        simulation.warn_of_missed_faults(cx);
    }
    ended
}

/// Lets the requests of a real run name it.
fn with_named_requests(mut session: Session, saved: &RunRecord) -> Session {
    if !saved.is_simulated() {
        session.ports.kube = session.ports.kube.map(|client| real::for_run(client, &session.run_id));
    }
    session
}

/// Returns the first line of the journal of a run that starts `now`.
fn header(
    cx: &Context,
    environment: &Environment,
    session: &Session,
    id: &str,
    stored: &StoredPlan,
    name: ClusterName,
    now: Duration,
) -> JournalHeader {
    let who = who();
    // Only the names of the options for the access to the cluster are recorded, not their values.
    let options = if environment.is_real() {
        cx.global.access_options().into_iter().map(|(name, _)| name.to_string()).collect()
    } else {
        Vec::new()
    };

    JournalHeader {
        run: id.to_string(),
        cluster: session.inventory.cluster.clone(),
        host: environment.name(&who.host),
        user: who.user,
        started: timestamp(),
        plan: stored.digest.clone(),
        seed: environment.simulation().map_or_else(|| random(now), |simulation| simulation.seed),
        cluster_name: name.name,
        server: name.server,
        clock: Some(millis(session.ports.clock.wall())),
        options,
    }
}

/// Fails before anything is started if a secret of the plan is missing or too short.
async fn must_have_secrets(secrets: &Secrets, plan: &Plan, environment: &Environment) -> Result<()> {
    if let Err(failure) = secrets.reveal_all(plan).await {
        return Err(Error::environment(failure.message).hint("nothing was changed"));
    }
    // A simulated run does not need the real secrets.
    if environment.is_real()
        && let Some(why) = secrets.too_short()
    {
        return Err(Error::environment(why).hint("use a longer secret; nothing was changed"));
    }
    Ok(())
}

/// Writes the files of a new run, and starts its journal.
fn begin(
    cx: &Context,
    environment: &Environment,
    args: &RunOptions,
    folder: &RunDir,
    header: &JournalHeader,
    stored: StoredPlan,
    key: Option<&RunKey>,
) -> Result<(RunRecord, Journal)> {
    folder.save(&stored)?;
    environment.save(cx, folder)?;
    save_run_options(folder, args);
    if args.approval_codes {
        ApprovalCodes::create(cx, folder, &stored.plan)?;
    }
    if let Some(key) = key {
        key.assign(folder)?;
    }

    let mut journal = folder.begin(header, &stored.plan, environment.is_real())?;

    // Read the new run back. With a key, this process then publishes it, and owns it.
    let recorded = folder.read(&stored)?;
    let saved = RunRecord::new(cx, folder.clone(), stored, recorded);
    let Some(key) = key else { return Ok((saved, journal)) };
    key.publish(folder, &mut journal)?;
    Ok((key.owned(saved), journal))
}

/// Takes the lock of a cluster for a run. `dir` is the store for real machines. A simulated cluster has its own
/// lock, so this one is in the folder of the run.
async fn take_lock(
    cx: &Context,
    ports: &Ports,
    plan: &Plan,
    dir: &Path,
    cluster: &str,
    run: &str,
    on_conflict: OnConflict,
) -> Result<Lock> {
    // Another run can hold the lock for days, while it waits for its window.
    if plan.only_saves_snapshots() {
        return Ok(Lock::default());
    }
    let mut report = |why: &str| cx.report(Notice::WaitsForLock { why });
    Ok(Lock::acquire_with(ports, dir, cluster, run, &lock_owner(), on_conflict, &mut report).await?)
}

/// Reads the file of `--notify`, if there is one.
async fn read_notify(
    global: &GlobalOptions,
    environment: &Environment,
    secrets: &Secrets,
) -> Result<NotifyConfig> {
    let Some(path) = global.notify_file() else { return Ok(NotifyConfig::default()) };
    NotifyConfig::read(&path, environment.is_real().then_some(secrets)).await
}

/// Returns an unpredictable number. It is only used for run IDs and for jitter.
fn random(now: Duration) -> u64 {
    let mix = now.as_nanos() as u64 ^ (u64::from(std::process::id()) << 32);
    mix.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(31)
}

/// How a saved run gets the lock of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockClaim {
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

impl LockClaim {
    /// Returns what a run in this place does if another process has the lock.
    fn on_conflict(&self, place: &RunLocation) -> OnConflict {
        match self {
            LockClaim::Own => OnConflict::Fail,
            // Its earlier processes can no longer write the journal, so they cannot start anything new.
            LockClaim::Key { .. } if matches!(place, RunLocation::Owned(_)) => OnConflict::TakeOwn,
            LockClaim::Key { .. } | LockClaim::TakeOver { force: None } => OnConflict::Wait,
            LockClaim::TakeOver { force: Some(_) } => OnConflict::TakeOver,
        }
    }

    /// Returns the reason that the journal gives for a lock that was taken from another process.
    fn reason_for_takeover(&self) -> &str {
        match self {
            LockClaim::TakeOver { force: Some(why) } => why,
            LockClaim::Own | LockClaim::Key { .. } | LockClaim::TakeOver { force: None } => {
                "its lease had expired"
            }
        }
    }
}

/// Continues a saved run with these inputs for its scheduler.
pub fn resume(
    cx: &Context,
    operator: &dyn RunCaller,
    saved: RunRecord,
    inputs: Vec<Input>,
    claim: LockClaim,
) -> Result<Exit> {
    resume_if_reachable(cx, operator, saved, inputs, claim, &RequiredNodes::AnyNode)
}

/// Does the same as [`resume`], if the required nodes answer.
pub fn resume_if_reachable(
    cx: &Context,
    operator: &dyn RunCaller,
    mut saved: RunRecord,
    mut inputs: Vec<Input>,
    claim: LockClaim,
    required: &RequiredNodes,
) -> Result<Exit> {
    tables::use_those_of_run(cx, &saved.stored);
    // Later runs on this machine can forbid that this one continues, or goes back.
    let later_runs = LaterRuns::of(cx, &saved);
    later_runs.must_allow(direction(&later_runs, &inputs))?;
    checkout::must_have_files(&mut saved, &inputs)?;

    let environment = Environment::of(&saved)?;
    cx.report(Notice::Reconnecting { cluster: &saved.cluster().with_size(&saved.stored.inventory) });
    let access = RunAccess::of(cx, &saved);
    saved.options = access.options.clone();

    environment.block_on(async {
        let secrets = secrets(&saved.stored.playbook_dir);
        let notify = read_notify(&saved.options, &environment, &secrets).await?;
        let ports = environment.reconnect(&access.cx, &mut saved, &inputs, required).await;
        let ports = ports.map_err(|error| access.explain(error))?;

        let goes_forward = match direction(&LaterRuns::of(cx, &saved), &inputs) {
            RunDirection::Back(None) => {
                rollback_goal::must_fit_versions(cx, &ports, &saved).await.map(|()| false)?
            }
            RunDirection::Back(Some(_)) => false,
            RunDirection::Forward(_) => true,
        };

        // An outdated copy must not take the lock from the current one.
        if environment.is_real() {
            let refreshed = cluster_notes::refresh(cx, &mut saved, &ports).await;
            refreshed.or_log();
            LaterRuns::of(cx, &saved).must_be_current()?;
        }

        // Take the lock. Only then is it certain whether another run has superseded this one.
        let on_conflict = claim.on_conflict(&saved.place);
        let store = cx.store()?;
        let inventory = Arc::new(saved.stored.inventory.clone());
        let dir = if environment.is_real() { store.root() } else { saved.folder.path() };
        let lock =
            take_lock(cx, &ports, saved.plan(), dir, &inventory.cluster, saved.id(), on_conflict).await;
        let lock = lock.map_err(|error| access.explain(error))?;
        let fenced = async {
            must_not_be_superseded(cx, &mut saved, &ports, &lock, &inputs).await?;
            owner::fence(&saved, &lock, &ports).await
        };
        if let Err(error) = fenced.await {
            lock.release().await;
            return Err(error);
        }

        // A takeover of the lock is the first thing that the journal gets.
        if let Some(from) = lock.taken_from() {
            let why = claim.reason_for_takeover().to_string();
            inputs.insert(0, Input::LockTaken { by: whoami(), from: from.to_string(), why });
        }
        let journal = saved.open_journal()?;
        if environment.is_real() {
            logs::debug::open(saved.folder.path());
            access.to_store.save(&saved.folder);
        }

        // Errors are ignored here, because steps that need a missing secret report it. All readable secrets
        // must be known, so that they can be hidden in the output of other steps.
        let _ = secrets.reveal_all(saved.plan()).await;
        let run_id = environment.enter(&saved)?;
        let playbook_dir = saved.stored.playbook_dir.clone();
        let session =
            with_named_requests(Session { run_id, playbook_dir, ports, inventory, secrets }, &saved);

        // A person may have changed the nodes during the pause.
        if goes_forward {
            let mut found = downgrades::inputs(&saved, &session).await;
            found.extend(lost_snapshot::input(cx, &saved, &session).await);
            found.extend(driver::done_by_hand(saved.scheduler(), &library::actions(), &session).await);
            let after_takeover = usize::from(lock.taken_from().is_some());
            inputs.splice(after_takeover..after_takeover, found);
        }
        let environment = &environment;
        Execution { cx, operator, environment, saved, session, journal, claim }
            .run(lock, inputs, notify)
            .await
    })
}

/// Fails if a later run has superseded this one, and reports the other later runs. With the lock, no further run can change the
/// cluster.
async fn must_not_be_superseded(
    cx: &Context,
    saved: &mut RunRecord,
    ports: &Ports,
    lock: &Lock,
    inputs: &[Input],
) -> Result<()> {
    // Without the lease, kup has reported already that the API does not answer.
    if !saved.is_simulated()
        && lock.fencing() > 0
        && let Err(why) = cluster_notes::refresh(cx, saved, ports).await
    {
        cx.report(Notice::LaterRunsUnknown { why: &why });
    }

    let later = LaterRuns::of(cx, saved);
    later.must_allow(direction(&later, inputs))?;
    for run in later.all.iter() {
        cx.report(Notice::LaterRun { text: &run.text() });
    }

    Ok(())
}

/// Returns the direction in which some inputs move a run.
fn direction<'i>(later: &LaterRuns<'i>, inputs: &'i [Input]) -> RunDirection<'i> {
    for input in inputs {
        match input {
            Input::Rollback { .. } => return RunDirection::Back(None),
            Input::RollbackNode { node, .. } => return RunDirection::Back(Some(node)),
            _ => {}
        }
    }
    later.own_direction()
}
