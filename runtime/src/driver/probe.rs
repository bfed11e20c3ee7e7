//! Probes the steps of a plan before the run. Every step that would change something, and every preflight
//! check, reports whether it has work.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use dsl::program::Effect;
use engine::plan::{self, Plan, ProbeResult, Step, StepId};
use engine::problem::Failure;
use engine::scheduler::{Input, Scheduler};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{Semaphore, mpsc};

use super::executor::{Executor, no_answer};
use super::{script_action, within};
use crate::action::{Actions, Check};
use crate::local_files;
use crate::session::Session;
use crate::waits::NamedWait;

/// The maximum number of concurrent probes.
const MAX_PROBES: usize = 64;
/// The maximum number of concurrent probes per node, because the node has other work to do.
const MAX_PROBES_PER_NODE: usize = 8;
/// The maximum number of probes that run or wait for their turn. Each needs memory, and a large plan has many more steps.
const MAX_PENDING: usize = 10_000;

/// How long a probe is repeated while the API, a mirror or a package lock is not available. Without its answer, the
/// plan would drain a node that may need no upgrade.
const RETRY_TIME: Duration = Duration::from_secs(30);
/// How long a resume waits for the probe of a finished step, in milliseconds. A dead node must not delay the way out.
const RESUME_LIMIT: u64 = 20_000;

/// The time between two such attempts.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Probes all steps of a plan that can be probed before the run. This cannot change anything. A probe without
/// an answer within the step's timeout counts as failed.
pub async fn probe(plan: &Arc<Plan>, actions: &Actions, session: &Session) -> HashMap<StepId, ProbeResult> {
    let asked = plan.ids().filter(|id| can_be_asked(plan.step(*id))).collect();
    probe_steps(plan, asked, u64::MAX, actions, session).await
}

/// Probes some steps of a run that is about to continue.
pub async fn probe_again(
    plan: &Arc<Plan>,
    steps: Vec<StepId>,
    actions: &Actions,
    session: &Session,
) -> HashMap<StepId, ProbeResult> {
    if steps.is_empty() {
        return HashMap::new();
    }
    probe_steps(plan, steps, RESUME_LIMIT, actions, session).await
}

/// Looks for nodes that people have upgraded during a pause, and returns the inputs that tell the run. A node that does not
/// answer counts as unchanged: if the run needs this node, its next step fails.
pub async fn done_by_hand(scheduler: &Scheduler, actions: &Actions, session: &Session) -> Vec<Input> {
    let mut lanes = scheduler.lanes_to_upgrade();
    let ask = |steps: Vec<StepId>| probe_again(scheduler.plan(), steps, actions, session);

    // One step shows that a lane still has work, and most lanes do.
    let answers = ask(lanes.iter().map(|(_, steps)| steps[0]).collect()).await;
    lanes.retain(|(_, steps)| matches!(answers.get(&steps[0]), Some(Ok(Check::Done(_)))));
    let answers = ask(lanes.iter().flat_map(|(_, steps)| steps).copied().collect()).await;

    let mut inputs = Vec::new();
    for (lane, steps) in lanes {
        if steps.iter().all(|step| matches!(answers.get(step), Some(Ok(Check::Done(_))))) {
            inputs.push(Input::DoneByHand(lane));
        }
    }
    inputs
}

/// Probes some steps, each for at most `limit` milliseconds.
async fn probe_steps(
    plan: &Arc<Plan>,
    asked: Vec<StepId>,
    limit: u64,
    actions: &Actions,
    session: &Session,
) -> HashMap<StepId, ProbeResult> {
    session.secrets.reveal_for_plan(plan).await;

    // The probes return their answers directly, so nothing receives from this channel.
    let results = mpsc::unbounded_channel().0;
    let executor = Executor::new(plan.clone(), actions.clone(), session.for_probes(), results);
    let permits = ProbePermits::new(plan, &asked);
    let ask = async |id: StepId| (id, probe_step(&executor, session, &permits, plan, id, limit).await);

    // Keep a limited number of probes pending, and start another one for each answer.
    let mut answers = HashMap::with_capacity(asked.len());
    let mut asked = asked.into_iter();
    let mut pending = FuturesUnordered::new();
    loop {
        while pending.len() < MAX_PENDING
            && let Some(id) = asked.next()
        {
            // A probe that is ready at once needs no place among the others. Without `unconstrained`, tokio would delay it to let
            // other tasks run, but there are none.
            let mut asking = Box::pin(tokio::task::unconstrained(ask(id)));
            match asking.as_mut().now_or_never() {
                Some((id, answer)) => drop(answers.insert(id, answer)),
                None => pending.push(asking),
            }
        }

        let Some((id, answer)) = pending.next().await else { return answers };
        answers.insert(id, answer);
    }
}

/// Limits the probes that run at the same time, in total and on each node.
struct ProbePermits<'p> {
    overall: Semaphore,
    by_node: HashMap<&'p str, Semaphore>,
}

impl<'p> ProbePermits<'p> {
    fn new(plan: &'p Plan, steps: &[StepId]) -> Self {
        let mut by_node = HashMap::new();
        for node in steps.iter().filter_map(|id| plan.step(*id).node.as_deref()) {
            by_node.entry(node).or_insert_with(|| Semaphore::new(MAX_PROBES_PER_NODE));
        }
        Self { overall: Semaphore::new(MAX_PROBES), by_node }
    }
}

/// Probes one step as soon as it has its permits, and masks the secrets in the answer.
async fn probe_step(
    executor: &Executor,
    session: &Session,
    permits: &ProbePermits<'_>,
    plan: &Plan,
    id: StepId,
    limit: u64,
) -> ProbeResult {
    let step = plan.step(id);
    // Acquire the permit of the node first. Otherwise, probes that wait for a busy node would block the
    // probes of other nodes. The semaphores are never closed, so `acquire` always succeeds.
    let _node_permit = match step.node.as_deref().and_then(|name| permits.by_node.get(name)) {
        Some(of_node) => of_node.acquire().await.ok(),
        None => None,
    };
    let _overall_permit = permits.overall.acquire().await.ok();

    let _wait = NamedWait::begin(|| format!("`{}`", step.action));
    let clock = &*session.ports.clock;
    let answer = within(clock, step.timeout.min(limit), probe_with_retries(executor, id)).await;
    answer
        .unwrap_or_else(|| Err(no_answer(step.timeout)))
        .map(|check| session.secrets.mask_check(check))
        .map_err(|failure| session.secrets.mask_failure(failure))
}

/// Probes a step, and repeats this for a short time while a shared resource is not available.
async fn probe_with_retries(executor: &Executor, id: StepId) -> Result<Check, Failure> {
    let clock = &executor.session.ports.clock;
    let start = clock.now();
    loop {
        match executor.probe(id).await {
            Err(failure) if failure.is_busy() && clock.now() < start + RETRY_TIME => {
                clock.sleep(RETRY_INTERVAL).await
            }
            answer => return answer,
        }
    }
}

/// Probes all steps that can be probed, and records in the plan whether each step has work, and which local files it reads.
/// The results leave out checks that come after a change, because these checks run again during the run. The exceptions
/// are in [`Plan::fails_now`].
pub async fn expect_work(
    mut plan: Plan,
    actions: &Actions,
    session: &Session,
) -> (Plan, HashMap<StepId, ProbeResult>) {
    plan.files.hashes = local_files::hashes(&plan, actions, &session.playbook_dir);
    script_action::mark_gates(&mut plan);

    let asked = Arc::new(plan);
    let mut probes = probe(&asked, actions, session).await;
    let mut plan = Arc::unwrap_or_clone(asked);
    if !plan.accepted.is_empty() {
        accept(&mut plan, &mut probes);
    }

    for check in plan::expect_work(&mut plan, &probes) {
        probes.remove(&check);
    }
    (plan, probes)
}

/// Lets a check pass if a person has accepted all its findings, and records which of the accepted findings
/// were found.
fn accept(plan: &mut Plan, probes: &mut HashMap<StepId, ProbeResult>) {
    let mut found = HashSet::new();
    for answer in probes.values_mut() {
        let Err(failure) = answer else { continue };
        let judged = failure.clone().without(|finding| {
            let accepted = plan.acceptance(finding)?;
            found.insert(accepted.finding.clone());
            Some(accepted)
        });
        *answer = judged.map(Check::Done);
    }
    for accepted in &mut plan.accepted {
        accepted.found = found.contains(&accepted.finding);
    }
}

/// Returns whether a step can be probed before the run. A step that only reads must be declared as
/// `preflight` for this. A step that depends on earlier results cannot be probed yet.
fn can_be_asked(step: &Step) -> bool {
    match step.effect {
        _ if !step.later.is_empty() => false,
        Effect::Reads => step.preflight,
        Effect::ChangesNode | Effect::DisruptsNode | Effect::ChangesCluster | Effect::ChangesHere => true,
        Effect::Decides => false,
    }
}
