//! The pauses and the losses of data that the timelines of a run predict, each with what prevents it.

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::{Value, duration};
use engine::inventory::Inventory;
use engine::plan::{self, Plan, StepId};
use engine::problem::{Advice, Remedy};
use serde::{Deserialize, Serialize};

use super::cluster::ForecastCluster;
use super::ids::{NodeId, WorkloadIndex};
use super::stop_certainty::StopCertainty;
use super::timeline::{DrainTimeout, PauseCause, TimelineEffects};
use super::workload::ForecastWorkload;
use super::{DrainForecast, DrainVerdict, Pace, StopObstacle};
use crate::finding::DATA_LOSS;
use crate::node::drain::emptydir_and_jobs::{DrainLosses, LossDecision, LossKind, WorkloadLoss};
use crate::workloads::pre_cordon::preemption;

/// The step in which a longer timeout is proposed, in milliseconds.
const TEN_MINUTES: u64 = 600_000;

/// Something that happens in a run without faults, and that a person must know before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PredictedDanger {
    /// The kind.
    pub kind: DangerKind,
    /// The namespace and the name of the workload.
    #[serde(rename = "application")]
    pub workload: String,
    /// Whether it happens at each pace, and nothing in the plan or the cluster may prevent it.
    pub certain: bool,
    /// The drain that leads to a certain pause.
    #[serde(skip)]
    pub stops: Option<StepId>,
    /// The description.
    pub text: String,
    /// The change that prevents it.
    #[serde(flatten, with = "engine::problem::as_fix")]
    pub fix: Advice,
    /// Whether a person has accepted it.
    pub accepted: bool,
}

impl PredictedDanger {
    /// Returns the loss of data that a drain causes, if it does.
    fn of_loss(loss: &WorkloadLoss, plan: &Plan) -> Option<PredictedDanger> {
        let accepted = match loss.decision {
            LossDecision::Allowed => loss.is_chosen_in(plan),
            LossDecision::Accepted => true,
            LossDecision::Refused | LossDecision::Awaited => return None,
        };
        let (what, fix) = match loss.kind {
            LossKind::EmptyDirs => {
                ("its emptyDir data", "check that the data is disposable, or back it up first")
            }
            LossKind::BarePod => {
                ("this pod, and no controller will recreate it", "recreate it after the run")
            }
            LossKind::Job | LossKind::Machine if loss.final_cause.is_empty() => return None,
            LossKind::Job | LossKind::Machine => {
                ("this pod, and it will not restart", "recreate it after the run")
            }
        };

        let finding = DATA_LOSS.at(&loss.workload, "").name();
        Some(PredictedDanger {
            kind: DangerKind::DataLoss,
            workload: loss.workload.clone(),
            certain: true,
            stops: None,
            text: format!("the drain of {} deletes {what}", loss.nodes()),
            fix: format!("{fix}; then confirm with `--accept {finding} --why \"...\"`").into(),
            accepted,
        })
    }
}

/// The kind of a danger, the worse one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DangerKind {
    /// A drain deletes data that do not come back.
    DataLoss,
    /// The run pauses, and needs a person.
    Pause,
}

/// A run, as it was played through at each pace.
pub(super) struct PlayedRun<'p> {
    pub(super) plan: &'p Plan,
    pub(super) inventory: &'p Inventory,
    pub(super) cluster: &'p ForecastCluster,
    pub(super) drains: &'p [DrainForecast],
    pub(super) all: &'p [&'p TimelineEffects],
    pub(super) doubts: StopCertainty<'p>,
    /// Whether a provider drains the nodes, so that the playbook cannot give a drain more time.
    pub(super) is_by_provider: bool,
}

impl PlayedRun<'_> {
    /// Returns the dangers, the worst one first.
    pub(super) fn dangers(&self, losses: &DrainLosses) -> Vec<PredictedDanger> {
        let mut found: Vec<PredictedDanger> =
            losses.all().filter_map(|loss| PredictedDanger::of_loss(loss, self.plan)).collect();
        found.extend(self.pauses());
        found.extend(
            self.cluster.all_workloads().filter_map(|(index, workload)| self.slow_start(index, workload)),
        );
        found.sort_by_key(|danger| (danger.kind, !danger.certain));
        found
    }

    /// Returns a danger for each workload and cause at which the run pauses at some pace, or can pause with bad luck.
    fn pauses(&self) -> Vec<PredictedDanger> {
        let mut nodes: BTreeMap<(WorkloadIndex, PauseCause), BTreeSet<NodeId>> = BTreeMap::new();
        for (key, at) in self.all.iter().flat_map(|seen| &seen.pauses) {
            nodes.entry(*key).or_default().extend(at);
        }

        // The forecast of a blocked drain has the exact change that helps.
        let is_explained = self.drains.iter().any(|drain| drain.verdict == DrainVerdict::Blocked);
        let blocked: Vec<WorkloadIndex> = nodes
            .keys()
            .filter(|(_, cause)| *cause == PauseCause::Blocked)
            .map(|(workload, _)| *workload)
            .collect();
        nodes.retain(|(workload, cause), _| match cause {
            PauseCause::Blocked => !is_explained,
            // A longer timeout would not help.
            PauseCause::Budget => !blocked.contains(workload),
            PauseCause::SlowStop | PauseCause::Preempted | PauseCause::LastPod => true,
            PauseCause::NoNode | PauseCause::Displaced | PauseCause::EarlyWait => true,
        });

        let mut dangers = Vec::new();
        for ((workload, cause), nodes) in nodes {
            dangers.extend(self.pause((workload, cause), &nodes));
        }
        dangers
    }

    /// Describes one pause, with its fix.
    /// Returns `None` if no drain has a timeout for the workload.
    fn pause(
        &self,
        (index, cause): (WorkloadIndex, PauseCause),
        nodes: &BTreeSet<NodeId>,
    ) -> Option<PredictedDanger> {
        let workload = &self.cluster.workloads[index];
        let timeout = self.timeout(index)?;
        let limit = duration(timeout.ms);
        let obstacle = match cause {
            // No pod stays Pending before a preemption, so an autoscaler adds no node.
            PauseCause::Budget | PauseCause::SlowStop | PauseCause::Preempted => StopObstacle::Spec,
            PauseCause::NoNode | PauseCause::Displaced | PauseCause::EarlyWait | PauseCause::Blocked => {
                StopObstacle::Room
            }
            PauseCause::LastPod => StopObstacle::Health,
        };
        let is_at_each_pace = self.all.iter().all(|seen| seen.pauses.contains_key(&(index, cause)));
        // A step between the drain and the wait may make room.
        let may_pass = cause == PauseCause::EarlyWait && !self.doubts.left.contains(&obstacle);
        let is_certain = is_at_each_pace && cause != PauseCause::Displaced && !may_pass;
        let usual = self.all.first()?.pauses.get(&(index, cause)).filter(|_| is_certain);
        let stops = usual.and_then(|nodes| self.certain_at(*nodes.first()?, obstacle));

        let (why, fix) = match cause {
            PauseCause::Budget => {
                let start = duration(workload.start_ms());
                let why = format!(
                    "its PDB blocks the drain until new pods are Ready. Each takes {start} to start, and the drain times out after {limit}"
                );
                (why, self.longer_drain(timeout, slowest_move(workload)))
            }
            PauseCause::SlowStop => {
                let grace = duration(workload.grace * 1000);
                let why =
                    format!("its pods may take {grace} to terminate, and the drain times out after {limit}");
                (why, self.longer_drain(timeout, timeout.ms + workload.grace * 1000))
            }
            PauseCause::NoNode | PauseCause::Displaced => {
                let mut shortages = self.drains.iter().flat_map(|drain| &drain.short);
                let fix = match shortages
                    .find(|short| short.workload == workload.name && !short.cordoned.is_empty())
                {
                    Some(short) => {
                        Advice::new("", Remedy::shell(&["kubectl", "uncordon", &short.cordoned]), "")
                    }
                    None => "add or uncordon a node that can run them".into(),
                };
                ("its new pods would stay Pending".to_string(), fix)
            }
            PauseCause::EarlyWait => (
                "the playbook waits for its pods before the uncordon, and no other node can run them".into(),
                "move the wait after `uncordon`".into(),
            ),
            PauseCause::Preempted => {
                let by = self.all.iter().find_map(|seen| seen.preemptions.get(&index))?;
                (preemption::why(&self.cluster.workloads[*by].name), preemption::fix(&workload.full_name))
            }
            PauseCause::Blocked => (
                "its PDB blocks the eviction of its pods".to_string(),
                "add a node that can run them, or use a smaller `batch`".into(),
            ),
            PauseCause::LastPod => (
                "only one of its pods is Ready, and kup will not evict it until another one is".to_string(),
                format!(
                    "fix the workload, or accept its downtime with `--accept {} --why \"...\"`",
                    workload.finding()
                )
                .into(),
            ),
        };

        let at = if stops.is_some() { format!(" at {}", self.names(nodes)) } else { String::new() };
        Some(pause(workload, stops, &format!("{at}, because {why}"), fix))
    }

    /// Returns the pause for a workload whose pods need longer to start than kup waits.
    fn slow_start(&self, index: WorkloadIndex, workload: &ForecastWorkload) -> Option<PredictedDanger> {
        if !workload.is_awaited {
            return None;
        }

        let timeout = self.timeout(index)?;
        let limit = self.plan.workloads.recovery_timeout_at(self.cluster.placement.name(timeout.node));
        let slowest = Pace::Slow.of_start(workload.start_ms());
        // Kubernetes restarts a pod that needs longer than its startup probe allows, and kup waits that long.
        if slowest <= limit || workload.start_ms() <= workload.start_allowed || self.has_gpus(timeout.node) {
            return None;
        }

        let why = format!(
            ", because a new pod takes {} to start, and kup waits only {}",
            duration(workload.start_ms()),
            duration(limit)
        );
        let fix = Advice::new(
            "add ",
            Remedy::set("recovery_timeout", duration(slowest.next_multiple_of(TEN_MINUTES))),
            "",
        );
        let (_, first) = self.all.first()?.workloads[index].first.unwrap_or((0, timeout.node));
        let stops = self.certain_at(first, StopObstacle::Spec);
        Some(pause(workload, stops.filter(|_| Pace::Fast.of_start(workload.start_ms()) > limit), &why, fix))
    }

    /// Returns the first drain of a node if it is certain to meet an obstacle. kup only assumes a provider's timeouts.
    fn certain_at(&self, node: NodeId, obstacle: StopObstacle) -> Option<StepId> {
        let drain = self.drains.iter().find(|drain| drain.node == self.cluster.placement.name(node))?;
        // A later command may replace a deleted node before the run waits for its pods.
        let may_pass = self.is_by_provider || (drain.leaves && !self.doubts.left.contains(&obstacle));
        self.doubts.certain_at(&drain.step, obstacle).filter(|_| !may_pass)
    }

    fn timeout(&self, workload: WorkloadIndex) -> Option<DrainTimeout> {
        self.all.iter().filter_map(|seen| seen.workloads[workload].timeout).min()
    }

    /// Says how to give a drain more time.
    fn longer_drain(&self, timeout: DrainTimeout, needed: u64) -> Advice {
        if self.is_by_provider {
            return "allow more disruptions in its PDB, or make its pods stop and start faster".into();
        }

        let time = duration(needed.max(2 * timeout.ms).next_multiple_of(TEN_MINUTES));
        let is_used = |name: &&str| self.plan.params.get(*name) == Some(&Value::Duration(timeout.ms));
        let for_gpus = self.has_gpus(timeout.node).then_some("gpu_drain_timeout");
        match for_gpus.into_iter().chain(["drain_timeout"]).find(is_used) {
            Some(setting) => Advice::new("add ", Remedy::set(setting, time), ""),
            None => format!("set `timeout {time}` on the drain in the playbook").into(),
        }
    }

    fn has_gpus(&self, node: NodeId) -> bool {
        self.inventory.nodes.get(self.cluster.placement.name(node)).is_some_and(|node| node.gpu > 0)
    }

    fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        plan::names(&nodes.iter().map(|node| self.cluster.placement.name(*node)).collect::<Vec<&str>>())
    }
}

/// Returns the longest time from the eviction of a pod until its successor counts.
fn slowest_move(workload: &ForecastWorkload) -> u64 {
    workload.grace * 1000 + Pace::Slow.of_start(workload.start_ms()) + workload.settle()
}

fn pause(workload: &ForecastWorkload, stops: Option<StepId>, rest: &str, fix: Advice) -> PredictedDanger {
    let certain = stops.is_some();
    let text = format!("the run {} pause{rest}", if certain { "will" } else { "may" });
    PredictedDanger {
        kind: DangerKind::Pause,
        workload: workload.name.clone(),
        certain,
        stops,
        text,
        fix,
        accepted: false,
    }
}
