//! Forecasts the drains of a provider. For each node of a group, it starts a new node, evicts all pods of the old one at once, and
//! deletes it. Only disruption budgets slow it down. kup can only wait between two groups.

use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::plan::{Plan, Step};

use super::cluster::ForecastCluster;
use super::timeline::{PauseCause, TimelineEffects};
use super::{AvailabilityChange, DrainStep, Pace, successor_of};
use crate::args::{EksNodeGroupArgs, Force, VerbArgs};

const MINUTE: u64 = 60_000;

/// How long a provider needs for a node whose pods leave at once. This is an assumption: a machine must boot, and another one stop.
const TIME_PER_NODE: u64 = 4 * MINUTE;

/// Stands for the timeout of a drain that never fails.
const NEVER: u64 = 30 * 24 * 60 * MINUTE;

/// What a provider does by default if a disruption budget blocks a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProviderDefaults {
    /// Its name.
    pub name: &'static str,
    /// How long it waits, in milliseconds.
    pub patience: u64,
    /// Whether it then deletes the pods. Otherwise the upgrade of the group fails.
    pub deletes_pods: bool,
}

/// The providers, each after the label of its node groups.
const PROVIDERS: [(&str, ProviderDefaults); 3] = [
    // <https://docs.aws.amazon.com/eks/latest/userguide/managed-node-update-behavior.html>
    (
        "eks.amazonaws.com/nodegroup",
        ProviderDefaults { name: "EKS", patience: 15 * MINUTE, deletes_pods: false },
    ),
    // <https://cloud.google.com/kubernetes-engine/docs/concepts/node-pool-upgrade-strategies>
    (
        "cloud.google.com/gke-nodepool",
        ProviderDefaults { name: "GKE", patience: 60 * MINUTE, deletes_pods: true },
    ),
    // <https://learn.microsoft.com/en-us/azure/aks/upgrade-aks-cluster>
    (
        "kubernetes.azure.com/agentpool",
        ProviderDefaults { name: "AKS", patience: 30 * MINUTE, deletes_pods: false },
    ),
];

/// The nodes that a provider replaces in a run.
#[derive(Clone, Debug, Default)]
pub struct ReplacedNodes {
    /// The provider, if kup knows it.
    pub provider: Option<ProviderDefaults>,
    /// Whether the run waits for the workloads after each group.
    pub waits_between_groups: bool,
    /// The groups in the order of the plan, each with its step and its nodes.
    pub(super) groups: Vec<(Step, Vec<String>)>,
}

impl ReplacedNodes {
    /// Returns what a plan lets a provider replace. A plan with its own drains gets the forecast of those instead.
    pub fn of(plan: &Plan, inventory: &Inventory) -> Option<ReplacedNodes> {
        if plan.steps.iter().any(|step| step.changes() && step.drains()) {
            return None;
        }

        let mut all = ReplacedNodes::default();
        for step in plan.steps.iter().filter(|step| step.changes()) {
            let Some(group) = step.upgraded_group() else { continue };
            if inventory.nodes.contains_key(group) {
                continue;
            }
            let nodes: Vec<&Node> = inventory.nodes.values().filter(|node| node.group() == group).collect();
            let Some(first) = nodes.first() else { continue };

            let known = PROVIDERS.iter().find(|(label, _)| first.labels.contains_key(*label));
            let is_forced = EksNodeGroupArgs::of_step(step).is_some_and(|eks| eks.force == Force::Allow);
            all.provider = known.map(|(_, known)| ProviderDefaults {
                deletes_pods: known.deletes_pods || is_forced,
                ..*known
            });
            all.groups.push((step.clone(), nodes.iter().map(|node| node.name.clone()).collect()));
        }

        let only_warns = plan.workloads.only_warns;
        let is_wait = |step: &Step| step.work.is_wanted() && ClaimName::Workloads.is_in(&step.needs);
        all.waits_between_groups = !only_warns && plan.steps.iter().any(is_wait);
        if all.groups.is_empty() { None } else { Some(all) }
    }

    /// Returns the names of the old nodes.
    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|(_, nodes)| nodes).map(String::as_str)
    }

    /// Prepares a cluster that has a successor for each old node.
    pub(super) fn prepare(&self, cluster: &mut ForecastCluster) {
        for name in self.nodes() {
            if let Some(old) = cluster.placement.nodes.get_mut(name) {
                old.leaves = true;
            }
            if let Some(new) = cluster.placement.nodes.get_mut(&successor_of(name)) {
                new.is_out = true;
                new.is_absent = true;
            }
        }
    }

    /// Plays all groups through at a pace.
    pub(super) fn play(&self, cluster: &ForecastCluster, pace: Pace) -> TimelineEffects {
        let mut seen = cluster.play_at(&self.availability_changes(cluster, pace), pace);

        // The wait after its group does not end if a workload finds no node.
        for (index, workload) in cluster.all_workloads() {
            let own = &seen.workloads[index];
            let is_awaited = self.waits_between_groups
                && workload.moves
                && !workload.is_ignored
                && !workload.controller.is_ignored;
            if is_awaited
                && own.stays_short
                && let Some((_, node)) = own.first
            {
                seen.pauses.entry((index, PauseCause::NoNode)).or_default().push(node);
            }
        }
        seen
    }

    fn availability_changes(&self, cluster: &ForecastCluster, pace: Pace) -> Vec<AvailabilityChange> {
        let mut between_groups = 0;
        if self.waits_between_groups {
            let starts = cluster.workloads.values().map(|workload| pace.of_start(workload.start_ms()));
            between_groups = starts.max().unwrap_or(0);
        }
        let timeout = self.provider.filter(|known| !known.deletes_pods).map_or(NEVER, |known| known.patience);

        let mut availability_changes = Vec::new();
        let mut at = 0;
        for (step, nodes) in &self.groups {
            let drain = DrainStep { timeout, leaves: true, ..DrainStep::of(step) };
            for node in nodes {
                availability_changes.push(AvailabilityChange {
                    at,
                    node: successor_of(node),
                    drain: None,
                    is_new: true,
                });
                availability_changes.push(AvailabilityChange {
                    at,
                    node: node.clone(),
                    drain: Some(drain.clone()),
                    is_new: false,
                });
                at += pace.of_step(TIME_PER_NODE);
            }
            at += between_groups;
        }
        availability_changes
    }
}
