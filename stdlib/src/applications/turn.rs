//! The turn of a node. Before its cordon, it waits until each of its workloads lacks nothing, or can spare its pods as well. Then
//! kup reserves all these pods at once, so two drains never wait for each other because of this rule.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::applications::{Count, NodeNote, Noted, Traffic};
use engine::plan::{self, StepId};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use runtime::applications::OnWait;
use rustc_hash::FxHashMap;

use super::controller::{parts, title};
use super::gates::Operators;
use super::images::Layout;
use super::pods::{Role, WorkloadId};
use super::rules::{Counts, OwnPods};
use super::waiting::{Look, Obstacle, Subject};
use super::workloads::Moment;
use super::{State, Watch, marks};
use crate::scheduling::budget_index::BudgetIndex;
use crate::scheduling::budgets::spare;
use crate::scheduling::{budget_operators, selects};
use crate::verb::*;

/// How long kup uses its list of the disruption budgets.
const BUDGETS_AGE: Duration = Duration::from_secs(5 * 60);

/// What kup reads once for all lanes.
#[derive(Default)]
pub(super) struct Shared {
    /// When kup last listed the disruption budgets.
    budgets_at: Option<Duration>,
    pub(super) operators: Operators,
    pub(super) marks: marks::Cluster,
    pub(super) layout: Option<Arc<Layout>>,
}

impl State {
    /// Returns whether a workload can spare its pods on a node. `soon` are its pods on other nodes that are about to be reserved.
    fn can_spare(&self, index: WorkloadId, node: &str, own: OwnPods, soon: u32, counts: Counts) -> bool {
        // A node that begins early must not harm an application more than it would after the wait.
        let workload = &self.pods.workloads[index];
        if workload.left_recovering > 0 && counts.steady < counts.need && !self.lending.contains_key(node) {
            return false;
        }

        let gone = workload.taken.get(node).map_or(0, |taken| taken.saturating_sub(own.ready));
        let own_reserved = if self.pods.is_reserved(node) { own.ready } else { 0 };
        let reserved = soon + workload.reserved.saturating_sub(own_reserved);
        let is_recovering = || workload.taken.keys().any(|other| other != node && self.is_active(other));

        counts.can_spare(OwnPods { gone, ..own }, reserved, is_recovering)
    }

    /// Returns whether the applications of a noted node can still recover without another step of the run.
    fn is_active(&self, node: &str) -> bool {
        self.notes.nodes.get(node).is_some_and(|note| note.is_back && self.waits.contains_key(node))
    }

    /// Returns the first workload that cannot spare the pods of a node.
    fn obstacle_to_turn(&mut self, node: &str, now: Duration) -> Option<Obstacle> {
        let (index, _) = self
            .workloads_on(node, now)
            .find(|(index, own)| !self.can_spare(*index, node, *own, 0, self.counts(*index, now)))?;

        let obstacle = self.shortage(index, now);
        let others = self.pods.workloads[index]
            .taken
            .keys()
            .filter(|other| *other != node && self.pods.is_reserved(other));
        let others: Vec<&str> = others.map(String::as_str).collect();
        if others.is_empty() {
            return Some(obstacle);
        }

        let reason = format!(
            "{} cannot lose more replicas while {} is out of service",
            title(&obstacle.place),
            plan::names(&others)
        );
        Some(Obstacle { reason: reason.into(), ..obstacle })
    }

    /// Returns the place of the first node for which the fewest workloads would have to wait.
    pub(super) fn least_blocked(&self, nodes: &[&str], now: Duration) -> usize {
        // The ready pods that each workload has on the nodes whose drain begins soon.
        let mut soon = vec![0; self.pods.workloads.len()];
        for node in &self.expected {
            for pod in self.pods.present_on(node) {
                soon[pod.workload.place()] += u32::from(pod.ready_since.is_some());
            }
        }

        // Many nodes have the same workloads, so each is counted only once.
        let mut counted: FxHashMap<WorkloadId, Counts> = FxHashMap::default();
        let mut best = (usize::MAX, 0);
        for (place, node) in nodes.iter().enumerate() {
            let mut blocking = 0;
            for (index, own) in self.workloads_on(node, now) {
                let counts = *counted.entry(index).or_insert_with(|| self.counts(index, now));
                if !self.can_spare(index, node, own, soon[index.place()], counts) {
                    blocking += 1;
                }
                // A node with as many obstacles as the best one cannot win.
                if blocking == best.0 {
                    break;
                }
            }

            best = best.min((blocking, place));
            if best.0 == 0 {
                break;
            }
        }
        best.1
    }

    /// Adds the pods of a node to its note. Returns the sizes of the workloads whose note is missing or outdated.
    fn note_pods(&self, node: &str, note: &mut NodeNote, now: Duration) -> BTreeMap<String, Count> {
        let mut counts = BTreeMap::new();
        for (index, own) in self.workloads_on(node, now) {
            let name = self.pods.name(index);
            let workload = &self.pods.workloads[index];
            let count = self.count(index);
            if self.notes.counts.get(name) != Some(&count) {
                counts.insert(name.to_string(), count);
            }

            // A repeated drain keeps the numbers of its first attempt.
            if note.takes.contains_key(name) {
                continue;
            }

            // Note how many pods the workload lacks for other reasons than drains.
            let reserved = if self.pods.is_reserved(node) { own.ready } else { 0 };
            let present_or_drained = workload.available() + self.taken_by_others(index, node, reserved);
            // A pod that is starting counts as taken, so that kup waits for the one that replaces it.
            let starting = u32::from(own.ready == 0 && !workload.budgets.is_empty());
            let lacked = self.need(index).saturating_sub(present_or_drained + starting);
            if lacked > 0 {
                note.lacked.insert(name.to_string(), lacked);
            }
            note.takes.insert(name.to_string(), own.ready);
        }

        // Note the pods that do not move: those that stay on the node, and those that end.
        for pod in self.pods.on(node) {
            let name = self.pods.name(pod.workload);
            let workload = &self.pods.workloads[pod.workload];
            match workload.role {
                Role::Stays if pod.ready_since.is_some() && workload.is_awaited() => {
                    note.stay.insert(name.to_string());
                }
                Role::Ends => {
                    note.ends.insert(name.to_string());
                }
                Role::Stays | Role::Moves => {}
            }
        }
        counts
    }
}

impl Watch {
    /// Notes a node and reserves its pods, if its applications can spare them now. `step` drains it.
    pub(super) async fn take_turn(
        &self,
        cx: &Context,
        node: &str,
        step: StepId,
        waiting: OnWait<'_>,
    ) -> Result<Look> {
        if let Some(look) = self.look_without_pods(node) {
            return Ok(look);
        }

        self.refuse_crashes_beside(node).await?;
        self.note_bypassed(&DrainArgs::of_planned(self.plan.step(step)));

        // A first check needs no lock, so a node that must wait does not hold up other lanes.
        let workloads: Vec<WorkloadId> =
            self.state().workloads_on(node, self.now()).map(|(index, _)| index).collect();
        self.read_budgets().await?;
        self.read_controllers(&workloads, Moment::Look).await?;
        if let Some(obstacle) = self.obstacle_of_workloads(&mut self.state(), node) {
            return Ok(Look::Blocked(obstacle));
        }
        if let Some(obstacle) = Box::pin(self.obstacle_to_return(cx, node, step, waiting)).await? {
            return Ok(Look::Blocked(obstacle));
        }

        let Some(live) = api::find_live_node(&self.kube, node).await? else { return Ok(Look::Ready) };
        let _lock = self.decisions.lock().await;
        let marks::Marks { keys, traffic } = self.marks_for(&live, step).await?;
        if matches!(traffic, Some(Traffic::NeededBy(_)))
            && let Some(obstacle) = Box::pin(self.obstacle_to_reboot(cx, node, step)).await?
        {
            return Ok(Look::Blocked(obstacle));
        }
        let objects = self.objects_of(node).await?;

        // Other lanes may have reserved pods in the meantime.
        let mut state = self.state();
        if !self.settings.only_warns_at(node)
            && let Some(obstacle) = state.obstacle_of_objects(node, &objects, self.now())
        {
            return Ok(Look::Blocked(obstacle));
        }
        if let Some(obstacle) = self.obstacle_of_workloads(&mut state, node) {
            return Ok(Look::Blocked(obstacle));
        }

        // A drain that is repeated adds to its earlier note.
        let known = state.notes.nodes.get(node).cloned();
        let mut note = known.clone().unwrap_or_else(|| NodeNote {
            conditions: live.problems.iter().cloned().collect(),
            taints: live.taints.iter().map(|taint| taint.key.clone()).collect(),
            ..NodeNote::default()
        });
        note.is_back = false;
        note.marks.remove(api::NO_TRAFFIC);
        note.marks.extend(keys);
        note.objects.extend(objects.iter().map(|object| object.name.clone()));

        // Write to the journal only if something is new.
        let counts = state.note_pods(node, &mut note, self.now());
        let objects = state.objects_to_note(&objects);
        let has_new_traffic = traffic.is_some() && traffic.as_ref() != state.notes.traffic.get(node);
        if known.as_ref() != Some(&note) || has_new_traffic || !counts.is_empty() || !objects.is_empty() {
            self.record(
                &mut state,
                Noted {
                    node: node.to_string(),
                    before: Some(note),
                    counts,
                    objects,
                    traffic,
                    ..Noted::default()
                },
            );
        }
        state.waits.remove(node);
        Ok(Look::Ready)
    }

    /// Returns the first workload for which the drain of a node must wait, and notes its size.
    fn obstacle_of_workloads(&self, state: &mut State, node: &str) -> Option<Obstacle> {
        self.count_accepted(state, node);
        let obstacle =
            state.obstacle_to_turn(node, self.now()).or_else(|| state.held_on(node, None, self.now()))?;
        if self.settings.only_warns_at(node) {
            return None;
        }

        if let Subject::Workload(index) = obstacle.subject {
            let count = state.count(index);
            self.count_once(state, node, &obstacle.place, count);
        }
        Some(obstacle)
    }

    /// Finds the workloads that have a disruption budget, unless kup has just done so.
    pub(super) async fn read_budgets(&self) -> Result<()> {
        let mut shared = self.shared.lock().await;
        if shared.budgets_at.is_some_and(|at| self.now() < at + BUDGETS_AGE) {
            return Ok(());
        }

        let budgets = match api::all::<PodDisruptionBudget>("list PDBs", &self.kube).await {
            // Without the right, all workloads get the stricter rule.
            Err(failure) if failure.class == Class::Final => Vec::new(),
            budgets => budgets?,
        };

        // Give each workload the number of pods that its strictest budget can spare.
        let index = BudgetIndex::new(&budgets);
        for (name, workload) in &mut self.state().pods.workloads {
            let labels = Some(&workload.labels);
            let is_own = |budget: &usize| {
                api::budget_selector(&budgets[*budget]).is_some_and(|own| selects(own, labels))
            };
            let own = index.candidates(parts(name).0, labels).into_iter().filter(is_own);
            let own: Vec<&PodDisruptionBudget> = own.map(|budget| &budgets[budget]).collect();
            workload.budgets = own.iter().map(|budget| api::full_name(&budget.metadata)).collect();

            // An operator such as Longhorn lifts its budget only after the other pods have left.
            let is_managed = own.iter().any(|budget| budget_operators::owner_of(budget).is_some());
            workload.spare = if is_managed { None } else { own.into_iter().map(spare).min() };
        }

        self.state().has_budgets = true;
        shared.budgets_at = Some(self.now());
        Ok(())
    }

    /// Returns the labels and annotations that a drain of a node adds.
    pub(crate) fn marks_of(&self, node: &str) -> BTreeSet<String> {
        self.state().notes.nodes.get(node).map(|note| note.marks.clone()).unwrap_or_default()
    }
}
