//! Decides when a node may be drained, when each pod may be evicted, and when the workloads have recovered. The verb `drain` in
//! `node/drain/` only carries out these decisions. Each part imports only from those above it:
//!
//! ```text
//! rules.rs              the decisions as pure functions, shared with the forecast
//! urgency.rs            which nodes should start early, also shared
//! watch/                the pod cache, the model of the nodes' room, each node's state before its drain, and the run's outages
//! admission/            dry runs of replacement pods
//! wait/                 the loop that waits, explains and gives up
//! health/               whether a workload has regressed, and whether the run is at fault
//! measured_downtime.rs  measures the API, URLs and ready pods, and enforces `max_downtime`
//! informer.rs           lists and watches the pods and the nodes
//! gates/                the custom resources of operators
//! load_balancers/       takes a node out of the load balancers of Services
//! placement.rs          finds the pods that no other node can take
//! lost_room.rs          what has taken the room that the plan had for a pod
//! room.rs               holds an eviction whose pod would find no node
//! pre_cordon/           the checks before a cordon
//! eviction/             which pod may leave now
//! recovery/             the wait after the uncordon
//! canary.rs             the pods that a soak moves back
//! snapshot.rs           compares all workloads with a baseline, for a fleet
//! ```
//!
//! - Workloads are compared with their state before the drain. Requiring every pod to be Ready would let one broken pod block
//!   every run.
//! - A preemption bypasses the eviction API. If a pod that outranks another workload finds no free room, a run therefore repeats
//!   the forecast for that node, on the watch's model.
//! - A single replica with a PVC leaves after the node's replicated workloads, whose new pods may need it to start.
//!
//! Known limits: these waits make a run slower than plain evictions. After an API server upgrade, an outage outside the cluster
//! looks like a regression. The forecast has its own copy of the eviction order for sidecar injectors.

pub(crate) mod admission;
pub mod annotations;
pub(crate) mod canary;
pub(crate) mod controller;
pub(crate) mod eviction;
pub mod gates;
pub(crate) mod health;
mod informer;
mod load_balancers;
mod lost_room;
mod may_surge;
mod measured_downtime;
pub(crate) mod placement;
pub(crate) mod pre_cordon;
pub(crate) mod recovery;
mod room;
pub(crate) mod rules;
pub mod snapshot;
pub(crate) mod urgency;
pub(crate) mod wait;
mod watch;

use std::any::Any;
use std::sync::Arc;

use async_trait::async_trait;
use engine::event::Event;
use engine::plan::StepId;
use runtime::action::Context;
use runtime::workloads::{OnWait, WatchedRun, WorkloadWatcher};

use self::eviction::EvictionControl;
use self::gates::OperatorGates;
use self::health::history::HistoryRecorder;
use self::informer::Informer;
use self::load_balancers::LoadBalancers;
use self::measured_downtime::DowntimeMeter;
use self::pre_cordon::PreCordon;
use self::pre_cordon::preemption::PreemptionForecast;
use self::pre_cordon::reservation::least_blocked;
use self::recovery::check_recovery;
use self::wait::wait_until_ready;
use crate::scheduling::attachments::VolumeAttachments;
use crate::verb::Result;

pub(crate) use self::controller::{Controller, lacks_surge, title};
pub(crate) use self::watch::pod_cache::SETTLE;
pub(crate) use self::watch::{PodState, WorkloadWatch};

/// What the drains and waits of one process share.
pub(crate) struct SharedDrainState {
    pub(crate) watch: Arc<WorkloadWatch>,
    informer: Informer,
    pub(crate) gates: Arc<OperatorGates>,
    pub(crate) balancers: Arc<LoadBalancers>,
    pub(crate) pre_cordon: PreCordon,
    pub(crate) evictions: EvictionControl,
    /// The attached volumes.
    pub(crate) attachments: tokio::sync::Mutex<VolumeAttachments>,
}

/// Creates the parts for a run, unless it has nothing to watch.
pub(crate) fn new(run: WatchedRun, foresee: PreemptionForecast) -> Option<Arc<dyn WorkloadWatcher>> {
    let is_resumed = run.notes.changes.has_begun;
    let watch = Arc::new(WorkloadWatch::new(run)?);
    if watch.drains.is_empty() && !watch.measures && !watch.awaits_workloads() {
        return None;
    }

    let history = Arc::new(HistoryRecorder::new(watch.clone()));
    let downtime = DowntimeMeter::new(watch.clone(), history.clone());
    let gates = Arc::new(OperatorGates::new(watch.clone()));
    let balancers = Arc::new(LoadBalancers::new(watch.clone()));
    Some(Arc::new(SharedDrainState {
        informer: Informer { watch: watch.clone(), history, downtime, is_resumed },
        pre_cordon: PreCordon::new(watch.clone(), gates.clone(), balancers.clone(), foresee),
        evictions: EvictionControl::new(watch.clone()),
        attachments: tokio::sync::Mutex::default(),
        watch,
        gates,
        balancers,
    }))
}

/// Locks out the other lanes while a step decides whether the cluster can spare something, and records this. Otherwise two
/// lanes could each count on the node of the other.
pub(crate) async fn decide_alone(cx: &Context) -> Option<tokio::sync::MutexGuard<'_, ()>> {
    Some(WorkloadWatch::of(cx)?.decisions.lock().await)
}

impl SharedDrainState {
    /// Returns those of a step's run.
    pub(crate) fn of(cx: &Context) -> Option<&SharedDrainState> {
        let workloads: &dyn Any = cx.workloads.as_deref()?;
        workloads.downcast_ref()
    }
}

impl WorkloadWatch {
    /// Returns the watch of a step's run.
    pub(crate) fn of(cx: &Context) -> Option<&WorkloadWatch> {
        Some(&SharedDrainState::of(cx)?.watch)
    }
}

#[async_trait]
impl WorkloadWatcher for SharedDrainState {
    async fn watch(&self) {
        let downtime = &self.informer.downtime;
        let traffic = self.balancers.guard_traffic();
        futures::join!(self.informer.run(), downtime.measure(), downtime.record_lasting_shortages(), traffic);
    }

    fn note(&self, event: &Event) {
        let (plan, history) = (&self.watch.plan, &self.informer.history);
        let mut state = self.watch.state();
        let had_begun = state.notes.changes.has_begun;
        let changing = state.notes.changes.changing.clone();
        self.watch.apply(&mut state, event);
        for node in changing
            .into_iter()
            .filter(|node| !state.notes.changes.changing.contains(node))
            .collect::<Vec<_>>()
        {
            history.note_return(&mut state, node);
        }

        // The run may have waited days for its window.
        if !had_begun && state.notes.changes.has_begun && state.has_listed {
            history.note_flapping(&mut state, &Default::default());
        }
        match event {
            Event::WorkFound { step, .. } => history.note_step(plan.step(*step), true),
            Event::StepDone { step, .. } => {
                history.note_step(plan.step(*step), false);
                self.pre_cordon.admission.note_step(plan.step(*step));
            }
            Event::StepFailed { step, .. } => {
                history.note_step(plan.step(*step), false);
                state.expected.remove(plan.lane_node(plan.step(*step).scope).unwrap_or_default());
            }
            Event::ScopeOpened { scope } => state.expected.extend(plan.node_of(*scope).map(str::to_string)),
            Event::ScopeClosed { scope } => {
                _ = state.expected.remove(plan.node_of(*scope).unwrap_or_default())
            }
            _ => {}
        }
    }

    fn set_at_work(&self, is_at_work: bool) {
        self.watch.is_at_work.send_if_modified(|known| std::mem::replace(known, is_at_work) != is_at_work);
    }

    async fn choose(&self, nodes: &[&str]) -> usize {
        if nodes.iter().all(|node| self.watch.settings.only_warns_at(node)) {
            return 0;
        }
        self.watch.await_first_list().await;
        least_blocked(&self.watch.state(), nodes, self.watch.now())
    }

    fn drained_by(&self, step: StepId) -> Option<&str> {
        self.watch.drains.get(&step).map(String::as_str)
    }

    async fn await_turn(&self, cx: &Context, node: &str, step: StepId, waiting: OnWait<'_>) -> Result<()> {
        wait_until_ready(&self.watch, node, waiting, || self.pre_cordon.check(cx, node, step, waiting)).await
    }

    async fn await_stability(&self, node: &str, disrupts: bool, waiting: OnWait<'_>) -> Result<()> {
        // A node that is half changed is better back in service.
        if !disrupts && self.watch.state().notes.changes.changing.contains(node) {
            return Ok(());
        }
        health::crashes::protect_good_pods(&self.watch, node, waiting).await
    }

    async fn await_recovery(&self, node: &str, waiting: OnWait<'_>) -> Result<()> {
        {
            let mut state = self.watch.state();
            let Some(note) = state.notes.nodes.get_mut(node) else { return Ok(()) };
            note.is_back = true;
            state.note_changed(node, self.watch.now());
        }
        wait_until_ready(&self.watch, node, waiting, || check_recovery(&self.watch, &self.gates, node)).await
    }
}
