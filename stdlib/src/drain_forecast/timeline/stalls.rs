//! Finds a way on for a timeline in which all steps wait, and nothing will happen. The run would pause there, and the timeline
//! continues as if a person had removed the cause.

use std::collections::{BTreeMap, BTreeSet};

use super::pods::no_answer;
use super::{Drain, PauseCause, Timeline};
use crate::drain_forecast::cluster::{ForecastCluster, existing};
use crate::drain_forecast::ids::{BudgetId, DrainId, NodeId, PodId, WorkloadIndex};
use crate::drain_forecast::pdb::BudgetLoosening;
use crate::drain_forecast::{DrainVerdict, StopObstacle};

/// The fix for a virtual machine that has no node to migrate to.
pub(in crate::drain_forecast) const NO_TARGET: &str =
    "add a node that can run it, or stop it before the drain";

/// Pods that the same budgets keep on a node for ever.
#[derive(Clone, Debug)]
pub(in crate::drain_forecast) struct BlockedPods {
    /// The drain that they block.
    pub(in crate::drain_forecast) drain: DrainId,
    pub(in crate::drain_forecast) budgets: Vec<BudgetId>,
    /// Why the budgets do not release them.
    pub(in crate::drain_forecast) text: String,
    /// The webhook without which no new pod can replace them.
    pub(in crate::drain_forecast) webhook: Option<String>,
    /// Whether the budgets wait for pods that find no node.
    pub(in crate::drain_forecast) lacks_room: bool,
    /// The obstacle to their eviction. `None` if it may clear by itself.
    pub(in crate::drain_forecast) obstacle: Option<StopObstacle>,
    /// Whether the setting `surge` would start their new pods first.
    pub(in crate::drain_forecast) could_surge: bool,
    /// The smallest change that releases them, if they have only one budget.
    pub(in crate::drain_forecast) loosening: Option<BudgetLoosening>,
    /// The names of the pods.
    pub(in crate::drain_forecast) pods: Vec<String>,
}

impl Timeline {
    /// Helps a run in which all steps wait. Drains first give way to each other, as they do in a run.
    pub fn unblock(&mut self) {
        for pod in self.take_unschedulable() {
            self.place(pod);
        }
        if self.next_change().is_some() || self.give_way() {
            return;
        }

        // Nothing helps, so a real run would pause. Note why, and continue as if a person had removed the obstacle.
        let Some(node) = self.stalled_node() else { return };
        let Some(mut task) = self.tasks.remove(&node) else { return };
        match (&mut task.drain, task.awaited) {
            // No node returns for the injector, and a run does not wait in this case.
            (Some(drain), _) if self.only_awaits_injector(drain) => drain.options.orders_injectors = false,
            // The drain cannot evict its remaining pods.
            (Some(drain), _) if drain.is_cordoned => self.remove_kept_pods(node, drain),
            // It has given way to another drain, and now starts again.
            (Some(drain), _) if drain.follows.is_some() => drain.follows = None,
            // It cannot begin, because it would take the last ready pod of a workload.
            (Some(_), Some(workload)) if self.cluster.workloads[workload].has_last_pod() => {
                self.cluster.workloads[workload].may_stop = true;
                self.note_pause(workload, PauseCause::LastPod, node);
            }
            // It cannot begin, because a workload lacks pods.
            (Some(drain), awaited) => {
                self.cordon(node, drain);
                if let Some(workload) = awaited {
                    self.records[drain.record].paused_by = Some(workload);
                    self.note_pause(workload, PauseCause::NoNode, node);
                }
            }
            // A workload does not recover. Accept it as it is: a pause for its last pod would only repeat this one.
            (None, Some(workload)) => {
                self.cluster.workloads[workload].need = self.counts(workload).steady as usize;
                self.cluster.workloads[workload].may_stop = true;
                let state = &self.cluster.placement.nodes[node];
                let if_out = if state.comes_back && !state.leaves {
                    PauseCause::EarlyWait
                } else {
                    PauseCause::NoNode
                };
                self.note_pause(workload, if state.is_out { if_out } else { PauseCause::Displaced }, node);
            }
            (None, None) => {}
        }
        self.tasks.insert(node, task);
        self.due.insert(node);
    }

    pub(super) fn note_pause(&mut self, workload: WorkloadIndex, cause: PauseCause, node: NodeId) {
        self.seen.pauses.entry((workload, cause)).or_default().push(node);
    }

    /// Returns the node whose step most probably keeps the others waiting.
    fn stalled_node(&self) -> Option<NodeId> {
        let pods = &self.cluster.pods;
        let without_room: BTreeSet<&[BudgetId]> =
            self.unschedulable.iter().map(|pod| pods[*pod].budgets.as_slice()).collect();

        let mut ranked = Vec::new();
        for (node, task) in &self.tasks {
            let rank = match &task.drain {
                Some(drain) if self.only_awaits_injector(drain) => 2,
                // A drain that only lacks room may continue when another node is back.
                Some(drain) if drain.is_cordoned => {
                    let stuck = self.stuck_pods(drain);
                    u8::from(stuck.iter().all(|pod| without_room.contains(pods[*pod].budgets.as_slice())))
                }
                Some(_) | None if task.awaited.is_some() => 2,
                Some(_) | None => 3,
            };
            ranked.push((rank, task.place(), *node));
        }
        ranked.into_iter().min().map(|(_, _, node)| node)
    }

    /// Returns the pods of a drain, without those that only wait for others to go first, or for an injector.
    fn stuck_pods(&self, drain: &Drain) -> Vec<PodId> {
        let first = self.first_to_go(drain);
        let kept: Vec<PodId> = drain.pods.iter().copied().filter(|pod| !self.yields(*pod, &first)).collect();
        kept.iter().copied().filter(|pod| self.injector_hold(*pod, drain, &kept).is_none()).collect()
    }

    fn only_awaits_injector(&self, drain: &Drain) -> bool {
        drain.is_cordoned
            && drain.options.orders_injectors
            && !drain.pods.is_empty()
            && self.stuck_pods(drain).is_empty()
    }

    /// Records why a drain keeps its pods, and moves them to a node that no drain reaches.
    fn remove_kept_pods(&mut self, node: NodeId, drain: &mut Drain) {
        let stuck = self.stuck_pods(drain);

        // A pod is stuck because of its budgets, as a virtual machine without a target, or because new pods find no node.
        let mut by_budgets: BTreeMap<Vec<BudgetId>, Vec<PodId>> = BTreeMap::new();
        let mut pauses = BTreeSet::new();
        for id in &stuck {
            let pod = &self.cluster.pods[*id];
            if !self.is_released(*id) && self.cluster.bypassed_budget(*id, &drain.options).is_none() {
                by_budgets.entry(pod.budgets.clone()).or_default().push(*id);
                pauses.insert((pod.workload, PauseCause::Blocked));
            } else if pod.migration.is_some() {
                let why = self.cluster.placement.why_none(&pod.demand);
                let text = format!(
                    "virtual machine {} cannot migrate: {why}",
                    self.cluster.workloads[pod.workload].name
                );
                self.records[drain.record].block(&pod.name, &text, NO_TARGET.into());
            } else {
                self.records[drain.record].paused_by = Some(pod.workload);
                pauses.insert((pod.workload, PauseCause::NoNode));
            }
        }

        for (workload, cause) in pauses {
            self.note_pause(workload, cause, node);
        }
        for (budgets, pods) in by_budgets {
            let blocked = self.blocked_pods(drain, budgets, &pods);
            self.seen.blocked.push(blocked);
            self.records[drain.record].forecast.verdict = DrainVerdict::Blocked;
        }

        // Continue as if a person had moved the pods.
        drain.pods.retain(|pod| !stuck.contains(pod));
        drain.timed_since = None;
        for pod in stuck {
            let workload = self.cluster.pods[pod].workload;
            self.workloads[workload].held_on.remove(&node);
            self.release(pod);
            self.cluster.move_away(pod);
            self.workload_changed(workload);
        }
    }

    /// Describes the pods that some budgets keep on the node of a drain.
    fn blocked_pods(&mut self, drain: &Drain, budgets: Vec<BudgetId>, pods: &[PodId]) -> BlockedPods {
        // A looser budget helps only if it is the only one of these pods.
        let loosening = match existing(&self.cluster.budgets, &budgets)[..] {
            [budget] => Some(self.loosening(budget, drain, pods)),
            _ => None,
        };

        // Find out why the budgets lack pods: a new one finds no node, or a webhook refuses it.
        let cluster = &self.cluster;
        let is_own = |pod: &&PodId| cluster.pods[**pod].budgets.iter().any(|budget| budgets.contains(budget));
        let unschedulable = self.unschedulable.iter().find(is_own);
        let refused = self.refused.iter().find(is_own);
        // A webhook that did not answer before the run refuses all new pods, and has perhaps refused some already.
        let answered = cluster.answered();
        let webhook = refused
            .and_then(|pod| cluster.silent_webhook(*pod, &cluster.answering()))
            .or_else(|| pods.iter().find_map(|pod| cluster.silent_webhook(*pod, &answered)));

        let text = if let [budget] = budgets[..] {
            let budget = &cluster.budgets[budget];
            let why = match unschedulable.or(refused) {
                Some(pod) => Some(self.why_waiting(*pod)),
                None if budget.lacks_pods() => webhook.map(no_answer),
                None => None,
            };
            budget.block(why)
        } else {
            let names: Vec<String> =
                budgets.iter().map(|budget| cluster.budgets[*budget].to_string()).collect();
            format!("more than one PDB selects them: {}", names.join(", "))
        };

        // `surge` can help if the pods would use it, and the drain does not have it yet.
        let could_surge =
            |pod: &PodId| cluster.surges(*pod, true) && !cluster.surges(*pod, drain.options.surge);
        BlockedPods {
            drain: drain.record,
            text,
            webhook: webhook.map(str::to_string),
            lacks_room: budgets.len() == 1 && unschedulable.is_some(),
            obstacle: self.obstacle(&budgets, pods),
            could_surge: drain.options.has_rounds && pods.iter().all(could_surge),
            loosening,
            pods: pods.iter().map(|pod| cluster.pods[*pod].name.clone()).collect(),
            budgets,
        }
    }

    /// Returns the smallest change with which a budget releases some pods of a drain.
    fn loosening(&mut self, budget: BudgetId, drain: &Drain, pods: &[PodId]) -> BudgetLoosening {
        let has_unready = pods.iter().any(|pod| !self.cluster.pods[*pod].is_ready);
        if !pods.iter().any(|pod| self.cluster.pods[*pod].is_ready) {
            return BudgetLoosening { budget, needed: None, frees_unready: true };
        }

        let (healthy, can_move) = self.worst_case(budget, drain);
        BudgetLoosening {
            budget,
            // The pods that find a node move one after another, so one of them is always missing.
            needed: Some(healthy - i32::from(can_move)),
            // If no pod is healthy, the API evicts the others only with this policy.
            frees_unready: has_unready && healthy == 0,
        }
    }

    /// Returns how many pods of a budget are healthy after the current drains, before a node is back, and whether one of the
    /// drained pods finds another node. If there is too little room, other pods get it.
    fn worst_case(&mut self, budget: BudgetId, drain: &Drain) -> (i32, bool) {
        let all = &self.cluster.pods;
        let record = &self.records[drain.record];

        // Collect the pods of the budget that this drain and the other current ones must still evict.
        let others = self.tasks.values().filter_map(|task| task.drain.as_ref());
        let kept = drain.pods.iter().chain(others.flat_map(|other| &other.pods));
        let mut own: Vec<PodId> = kept.copied().filter(|pod| all[*pod].counts_for(budget)).collect();
        // Pods that never share a node can leave one after the other: the next drain waits until this node is back.
        if record.comes_back && own.iter().all(|pod| self.cluster.workloads[all[*pod].workload].is_apart) {
            own.retain(|pod| drain.pods.contains(pod));
        }

        // Add the pods that have moved since this drain began, because they could have found no room.
        let since = self.evictions.partition_point(|(at, _)| *at < record.forecast.at);
        let mut moved = BTreeSet::new();
        for (_, pod) in &self.evictions[since..] {
            let is_on_open_node =
                all[*pod].node.is_some_and(|node| !self.cluster.placement.nodes[node].is_out);
            if is_on_open_node && all[*pod].counts_for(budget) {
                moved.insert(*pod);
            }
        }

        // A waiting pod could have got the node of a moved one, so it goes first. A pod that a webhook refuses gets no node.
        let mut order: Vec<PodId> = Vec::new();
        if !moved.is_empty() {
            order.extend(self.unschedulable.iter().copied().filter(|pod| !all[*pod].counts_for(budget)));
        }
        own.extend(moved);
        order.extend(&own);
        let answering = self.cluster.answering();
        order.retain(|pod| self.cluster.silent_webhook(*pod, &answering).is_none());

        // Place them all again. The budget loses those of its pods that find no node.
        let ForecastCluster { placement, pods: all, budgets, .. } = &mut self.cluster;
        let order: Vec<_> = order.into_iter().map(|pod| (pod, &all[pod].demand, all[pod].node)).collect();
        let found = placement.movable(&order).into_iter().filter(|pod| all[*pod].counts_for(budget)).count();
        (budgets[budget].healthy - own.len() as i32 + found as i32, found > 0)
    }

    /// Uncordons the nodes whose drain keeps the first waiting drain from its end. Returns whether there were any.
    fn give_way(&mut self) -> bool {
        // Find the drains that keep a pod because a new pod of its workload finds no node.
        let mut kept = Vec::new();
        for (node, task) in &self.tasks {
            if let Some(drain) = &task.drain
                && drain.options.has_rounds
                && let Some(pod) = drain
                    .pods
                    .iter()
                    .find(|pod| self.workloads[self.cluster.pods[**pod].workload].unschedulable > 0)
            {
                kept.push((*node, *pod));
            }
        }

        // The first one continues. The others give way if their node can run its pod.
        let Some(((first, pod), others)) = kept.split_first() else { return false };
        let others = others.iter().map(|(node, _)| *node).filter(|node| self.could_take(*node, *pod));
        let others: Vec<NodeId> = others.collect();

        // Undo their cordons. They start again when the first node is back.
        for node in &others {
            let Some(task) = self.tasks.get_mut(node) else { continue };
            let Some(drain) = &mut task.drain else { continue };
            task.awaited = None;
            drain.is_cordoned = false;
            drain.follows = Some(*first);
            self.records[drain.record].forecast.pods -= drain.pods.len();

            for pod in std::mem::take(&mut drain.pods) {
                let workload = self.cluster.pods[pod].workload;
                self.release(pod);
                self.workloads[workload].held_on.remove(node);
                self.workloads[workload].taken.remove(node);
            }
            self.reopen(*node);
            self.due.insert(*first);
        }
        !others.is_empty()
    }
}
