//! Cluster checkpoints. kup reads the cluster's facts before the run's first change, and compares with them whenever
//! [`engine::checkpoint_schedule::CheckpointSchedule`] says so.
//!
//! ```text
//! round        one comparison: `workloads`, `api_services`, `test_pod` and admission
//! all_nodes    the test pod on every node, around a manifest or chart
//! grace        repeats it while a regression may still heal
//! pause        the failure, with the steps that came before it
//! unresolved   the record of regressions for the run after an abort
//! ```
//!
//! Checkpoints do not replace two older checks. `check webhooks` covers roles that cannot create pods,
//! playbooks without a drain, and requests other than pod creation. `record workloads` covers older journals,
//! `turn_off=checkpoints`, and workloads that are newer than the baseline.

mod all_nodes;
mod api_services;
mod grace_period;
mod pause;
mod round;
mod test_pod;
mod unresolved;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use dsl::value::Value;
use engine::checkpoint::{CheckpointRecord, WORKLOAD};
use engine::checkpoint_schedule::{CheckpointSchedule, can_compare};
use engine::event::Event;
use engine::inventory::Inventory;
use engine::node_test::NodeTestFacts;
use engine::plan::{Step, StepId, service};
use engine::problem::{Failure, Finding, Reason};
use engine::workloads::ReplicaCount;
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::node_tests::CheckpointMoment;
use runtime::session::Session;
use runtime::workloads::OnWait;

use self::round::ComparisonRound;
use super::facts::{self, FAILED, OK, SCHEDULER, TEST};
use super::{NodeTester, network_policy, outcome};
use crate::verb::Result;
use crate::workloads::health::controller_status::{RecordedWorkload, without_template};

// The groups of facts besides `TEST` and `WORKLOAD`. They are in journals, so they never change.
const API_SERVICE: &str = "api-service";
const ADMISSION: &str = "admission";
/// The tests that have passed on each node. Only a run with add-ons has this group.
const WITNESS: &str = "witness";

/// The checkpoints of one process of a run.
pub(super) struct Checkpoints {
    schedule: CheckpointSchedule,
    /// Steps that run at the same time wait for the same checkpoint.
    turn: tokio::sync::Mutex<()>,
    /// The warnings that the journal already has.
    warned: Mutex<BTreeSet<String>>,
    /// Whether a scheduler that failed in the baseline has since passed its test, or a user has accepted it.
    trusts_scheduler: AtomicBool,
}

/// A fact of the baseline that no longer holds.
#[derive(Clone)]
struct Regression {
    /// The group and the name of the fact.
    fact: (&'static str, String),
    finding: Finding,
}

impl Checkpoints {
    pub(super) fn new(schedule: CheckpointSchedule) -> Checkpoints {
        Checkpoints {
            schedule,
            turn: tokio::sync::Mutex::default(),
            warned: Mutex::default(),
            trusts_scheduler: AtomicBool::new(false),
        }
    }
}

impl NodeTester {
    pub(super) fn needs_baseline(&self, step: StepId) -> bool {
        let Some(checkpoints) = &self.checkpoints else { return false };
        checkpoints.schedule.needs_baseline(&self.plan, &self.notes().cluster, step)
    }

    /// Returns whether a step would evict pods although the scheduler did not work before the run. None of them would come back.
    pub(super) fn lacks_scheduler(&self, step: StepId) -> bool {
        let Some(checkpoints) = &self.checkpoints else { return false };
        let step = self.plan.step(step);
        if !step.drains() || !step.changes() || checkpoints.trusts_scheduler.load(Ordering::Relaxed) {
            return false;
        }
        let notes = self.notes();
        notes
            .cluster
            .baseline
            .as_ref()
            .is_some_and(|baseline| facts::get(baseline, TEST, SCHEDULER) == Some(FAILED))
    }

    fn follows_addon(&self) -> bool {
        !self.notes().cluster.addons.is_empty()
    }

    pub(super) fn is_checkpoint_due(&self, step: StepId, moment: CheckpointMoment) -> bool {
        let Some(checkpoints) = &self.checkpoints else { return false };
        let notes = self.notes();
        match moment {
            CheckpointMoment::Before => checkpoints.schedule.is_due_before(&self.plan, &notes.cluster, step),
            CheckpointMoment::Undone | CheckpointMoment::Soak => can_compare(&notes.cluster),
            CheckpointMoment::End => checkpoints.schedule.is_due_at_end(&notes.cluster),
            CheckpointMoment::After => checkpoints.schedule.is_due_after(&self.plan, &notes.cluster, step),
        }
    }

    /// Returns whether an APIService was available before the run, if the baseline knows this.
    pub(super) fn had_api_service(&self, name: &str) -> Option<bool> {
        let notes = self.notes();
        let services = notes.cluster.baseline.as_ref()?.get(API_SERVICE)?;
        Some(services.get(name)? == OK)
    }

    /// Does what is still due after the checkpoints of other steps.
    pub(super) async fn pass_checkpoint(
        &self,
        cx: &Context,
        step: StepId,
        moment: CheckpointMoment,
        waiting: OnWait<'_>,
    ) -> Result<()> {
        let Some(checkpoints) = &self.checkpoints else { return Ok(()) };
        let _only_one = checkpoints.turn.lock().await;
        if self.needs_baseline(step) {
            self.take_baseline(cx).await?;
        }
        if moment == CheckpointMoment::Before && self.lacks_scheduler(step) {
            self.await_scheduler(cx, waiting).await?;
            checkpoints.trusts_scheduler.store(true, Ordering::Relaxed);
        }
        if !self.is_checkpoint_due(step, moment) {
            return Ok(());
        }

        let notes = self.notes().cluster.clone();
        let mut expected = notes.baseline.clone().unwrap_or_default();
        // Admission costs requests for each workload, and each drain tests it for its own pods.
        let follows_nodes = moment == CheckpointMoment::Soak || !notes.unchecked.is_empty();
        if follows_nodes && checkpoints.schedule.last_cluster_wide(&notes).is_none() {
            expected.remove(ADMISSION);
        }
        for name in notes.regressed.iter().flat_map(|finding| &finding.places) {
            if let Some(fact) = expected.get_mut(WORKLOAD).and_then(|all| all.get_mut(name)) {
                *fact = without_template(fact);
            }
        }

        let round = grace_period::compare(cx, self, &expected, waiting).await?;
        if !round.regressions.is_empty() {
            let failure = pause::failure(cx, &self.plan, &notes, Some(step), round.regressions);
            return Err(if moment == CheckpointMoment::Undone {
                pause::despite_undo(&failure)
            } else {
                failure
            });
        }
        unresolved::clear(cx, &expected).await.or_log();
        self.warn(cx, round.warnings);
        self.record(CheckpointRecord { updated: round.updated, ..CheckpointRecord::default() });
        Ok(())
    }

    async fn await_scheduler(&self, cx: &Context, waiting: OnWait<'_>) -> Result<()> {
        let mut expected = NodeTestFacts::new();
        facts::set(&mut expected, TEST, SCHEDULER, OK);
        let reason = Reason::from(pause::NO_RETURN).because(facts::failure_of(SCHEDULER));
        waiting(reason);

        let mut round = grace_period::compare(cx, self, &expected, &|_| ()).await?;
        self.warn(cx, round.warnings);
        match round.regressions.pop() {
            Some(regression) => Err(pause::without_scheduler(regression.finding)),
            None => Ok(()),
        }
    }

    async fn take_baseline(&self, cx: &Context) -> Result<()> {
        let read = async {
            let (mut baseline, mut warnings) = retried(&cx.ports, || round::baseline(cx, self)).await?;
            all_nodes::add_to_baseline(cx, self, &mut baseline).await?;
            network_policy::warn_if_blocked(cx, self, &baseline).await;
            let inherited = unresolved::inherit(cx, &self.plan, &mut baseline, &mut warnings).await?;
            self.warn(cx, warnings);
            self.record(CheckpointRecord {
                baseline: Some(baseline),
                inherited,
                ..CheckpointRecord::default()
            });
            Ok(())
        };
        read.await.map_err(pause::without_baseline)
    }

    /// Records regressions for the run after an abort.
    pub(super) async fn save_regressions(&self, session: &Session, findings: &[Finding]) -> Result<()> {
        let baseline = self.notes().cluster.baseline.clone().unwrap_or_default();
        let record = unresolved::record_of(&self.plan, &baseline, findings);
        retried(&session.ports, || unresolved::write(session, record.as_ref())).await
    }

    /// The same, with a warning if this fails.
    async fn remember(&self, cx: &Context, regressions: &[Regression]) {
        let findings = Vec::from_iter(regressions.iter().map(|regression| regression.finding.clone()));
        if let Err(failure) = self.save_regressions(cx, &findings).await {
            self.warn(
                cx,
                vec![format!("could not record this regression for later runs: {}", failure.message)],
            );
        }
    }

    fn record(&self, checked: CheckpointRecord) {
        let event = Event::ClusterChecked(Box::new(checked));
        // Other steps must know it before the journal does.
        self.notes().add(&self.plan, &event);
        (self.send)(event);
    }

    fn warn(&self, cx: &Context, warnings: Vec<String>) {
        let Some(checkpoints) = &self.checkpoints else { return };
        let mut warned = checkpoints.warned.lock().unwrap_or_else(PoisonError::into_inner);
        for warning in warnings {
            let text = outcome::shown(cx, &warning);
            if warned.insert(text.clone()) {
                (self.send)(Event::Warned { node: None, text });
            }
        }
    }
}

/// Returns the size of each workload before the run. It is empty if the run has no baseline.
pub(crate) fn workloads_before(cx: &Context) -> BTreeMap<String, ReplicaCount> {
    let Some(tester) = NodeTester::of(cx) else { return BTreeMap::new() };
    let notes = tester.notes();
    let all = notes.cluster.baseline.as_ref().and_then(|baseline| baseline.get(WORKLOAD));
    all.into_iter().flatten().map(|(name, fact)| (name.clone(), RecordedWorkload::read(fact).count)).collect()
}

/// Fails if an unchanged node fails a test because the whole cluster has regressed since the last checkpoint. Otherwise the run's
/// own damage would become the baseline of each further node.
pub(super) async fn refuse_regression(cx: &Context, of_node: &NodeTestFacts) -> Result<()> {
    let Some(tester) = NodeTester::of(cx).filter(|tester| tester.checkpoints.is_some()) else {
        return Ok(());
    };
    let mut expected = NodeTestFacts::new();
    for test in test_pod::TESTS.into_iter().filter(|test| facts::get(of_node, TEST, test) == Some(FAILED)) {
        let notes = tester.notes();
        let before = notes.cluster.baseline.as_ref().and_then(|baseline| facts::get(baseline, TEST, test));
        if notes.cluster.has_begun && before == Some(OK) {
            facts::set(&mut expected, TEST, test, OK);
        }
    }
    if expected.is_empty() {
        return Ok(());
    }

    let round = ComparisonRound::of(cx, tester, &expected).await?;
    if round.regressions.is_empty() {
        return Ok(());
    }
    tester.remember(cx, &round.regressions).await;
    let notes = tester.notes().cluster.clone();
    Err(pause::failure(cx, &tester.plan, &notes, None, round.regressions))
}

/// Returns the failure of the cluster, if a node fails its test after an API server upgrade and other nodes fail it too.
#[runtime::boxed]
pub(super) async fn regression_by_upgrade(cx: &Context, of_node: &NodeTestFacts) -> Option<Failure> {
    let tester = NodeTester::of(cx)?;
    let changes = tester.notes().cluster.unchecked.clone();
    if !changes.iter().any(|id| service::upgraded_server(tester.plan.step(*id)).is_some()) {
        return None;
    }
    // Without an answer, the node keeps the blame.
    refuse_regression(cx, of_node).await.err().filter(|failure| failure.is_regression)
}

/// Returns whether the run downgrades an API server, and a test did not pass before the run. Kubelets are downgraded first, so
/// their node tests come before the repair.
pub(super) fn awaits_downgrade(cx: &Context, test: &str) -> bool {
    let Some(tester) = NodeTester::of(cx) else { return false };
    let notes = tester.notes();
    let Some(baseline) = &notes.cluster.baseline else { return false };
    facts::get(baseline, TEST, test) != Some(OK)
        && tester.plan.steps.iter().any(|step| downgrades_server(&cx.inventory, step))
}

fn downgrades_server(inventory: &Inventory, step: &Step) -> bool {
    let server = service::upgraded_server(step).and_then(|name| inventory.nodes.get(name));
    let Some(running) = server.and_then(|node| node.apiserver.as_ref()) else { return false };
    step.changes() && step.args.values().any(|value| matches!(value, Value::Version(to) if to < running))
}

/// Says what the checkpoints cannot test. `gap` includes the reason.
fn untested(gap: &str) -> String {
    format!("cluster checkpoints did not test {gap}")
}
