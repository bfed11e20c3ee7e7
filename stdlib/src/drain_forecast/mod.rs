//! Forecasts the drains of a plan. The forecast only reads the cluster once. It then evicts the pods in a model, with the rules of
//! the API server, of the scheduler and of a run:
//!
//! ```text
//!   timeline/    What happens when, and can each drain finish?      -> durations, DrainForecast, Impact, Danger
//!   relax_pdb.rs Which change lets a blocked drain finish?          -> Delay
//!   by_provider.rs   The same for nodes that a provider replaces.
//! ```

mod batches;
mod by_provider;
mod bypass;
mod cluster;
mod data_loss;
mod duration_range;
mod earlier_steps;
mod ids;
mod impact;
mod later_pods;
mod order;
mod owners;
mod pdb;
mod pdb_node_down;
mod pdb_outlook;
mod planned_room;
mod predicted_stops;
mod preemption;
mod relax_pdb;
mod stop_certainty;
#[cfg(test)]
mod tests;
mod timeline;
mod unchecked;
mod warnings;
mod workload;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use dsl::program::VerbKind;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::plan::{Plan, Step, StepId};
use engine::problem::{Advice, Failure, Finding};
use engine::workloads::PlannedRoom;
use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use runtime::failed_read::{if_available, retried};
use runtime::port::Ports;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use self::cluster::ForecastObjects;
use self::data_loss::PlannedLosses;
use self::ids::{DrainId, WorkloadIndex, index};
use self::pdb::BudgetState;
use self::workload::ForecastWorkload;
use crate::api;
use crate::args::{DrainArgs, EvictionPermission};
use crate::node::drain::pods::{DrainedPod, WholePod};
use crate::node::drain::{self, job_failure, kubevirt};
use crate::scheduling::webhooks::{self, Webhook};
use crate::scheduling::{balancers, pdb_operators};
use crate::verb::{Result, count};
use crate::workloads::Controller;
use crate::workloads::gates::GateMatches;
use crate::workloads::pre_cordon::node_labels::has_autoscaler_status;

pub(crate) use self::batches::stopped_by_batches;
pub use self::by_provider::{ProviderDefaults, ReplacedNodes};
pub use self::bypass::BypassedPdb;
pub use self::cluster::ForecastCluster;
pub use self::duration_range::Pace;
pub use self::earlier_steps::StopObstacle;
pub use self::impact::WorkloadImpact;
pub use self::order::{BetterOrder, Disruption};
pub use self::owners::{MovedNamespace, OWNERS, drain_time, drained_node, moved_namespaces};
pub(crate) use self::pdb_outlook::{BudgetOutlook, read_budgets};
pub use self::predicted_stops::{DangerKind, PredictedDanger};
pub(crate) use self::preemption::foresee as foresee_preemptions;
pub use self::stop_certainty::is_repair;
pub use self::timeline::{Timeline, TimelineEffects};
pub use crate::node::drain::emptydir_and_jobs::{
    DrainLosses, LossDecision, LossKind, WorkloadLoss, is_refusal,
};
pub use crate::node::drain::filters::allow_emptydir;
pub use crate::scheduling::pdb_index::BudgetIndex;
pub use crate::scheduling::pdbs::for_the_run;
pub use crate::scheduling::volumes::Volumes;

/// A change of a node's availability: it is drained, or it returns to service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AvailabilityChange {
    /// The time since the start of the run, in milliseconds. A drain begins later if the nodes that return before it need longer.
    pub at: u64,
    /// The name of the node.
    pub node: String,
    /// The drain, or `None` if the node returns.
    pub drain: Option<DrainStep>,
    /// Whether a new node with the same name returns. It is not cordoned.
    pub is_new: bool,
}

/// The step that drains a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DrainStep {
    /// The key of the step.
    pub step: String,
    /// Whether it evicts pods with an emptyDir.
    pub emptydir: bool,
    /// Whether it evicts pods without a controller.
    pub unmanaged: bool,
    /// Whether kup evicts the pods in rounds. A command of the user evicts all at once.
    pub has_rounds: bool,
    /// Whether it orders its evictions around the webhooks that new pods need.
    pub orders_injectors: bool,
    /// The setting `surge`.
    pub surge: bool,
    /// See [`DrainArgs::bypass_pdbs`].
    pub bypass_pdbs: Option<Vec<String>>,
    /// The grace period in seconds, if the playbook overrides those of the pods.
    pub grace: Option<u64>,
    /// How long the drain may take, in milliseconds.
    pub timeout: u64,
    /// Whether the plan deletes the node, and no node with its name joins.
    pub leaves: bool,
}

impl DrainStep {
    /// Reads the options of a step that drains a node which comes back.
    fn of(step: &Step) -> DrainStep {
        let drain = DrainArgs::of_planned(step);
        DrainStep {
            step: step.key.clone(),
            emptydir: drain.emptydir == EvictionPermission::Delete,
            unmanaged: drain.unmanaged == EvictionPermission::Delete,
            has_rounds: step.kind == VerbKind::Drain,
            orders_injectors: drain.orders_injectors,
            surge: drain.surge,
            grace: drain.grace_seconds(),
            bypass_pdbs: drain.bypass_pdbs,
            timeout: step.timeout,
            leaves: false,
        }
    }
}

/// The forecast for all drains of a plan.
#[derive(Clone, Default)]
pub struct PlanForecast {
    /// The cluster before the run. `None` if the plan drains no node, or if kup cannot read the pods.
    pub cluster: Option<Arc<ForecastCluster>>,
    /// The nodes that a provider drains and replaces, if kup drains none itself.
    pub replacement: Option<ReplacedNodes>,
    /// The workloads that lose pods: those behind a load balancer first, and then the worst one.
    pub workloads: Vec<WorkloadImpact>,
    /// The Deployments with one replica that get a second pod for a moment, instead of an outage.
    pub surged: Vec<String>,
    /// The PDBs in `bypass_pdbs`, with the cost.
    pub bypassed: Vec<BypassedPdb>,
    /// The workloads with a pod that is still starting. The forecast assumes that it becomes Ready.
    pub starting: Vec<String>,
    /// The pauses and the losses of data, the worst one first.
    pub dangers: Vec<PredictedDanger>,
    /// The emptyDirs, the Jobs and the pods without a controller on the drained nodes.
    pub losses: DrainLosses,
    /// The drains in the order of the run.
    pub drains: Vec<DrainForecast>,
    /// An order that disrupts less, if the playbook lets the user choose it.
    pub order: Option<BetterOrder>,
    /// The workloads that stop only because of the size of a batch, each with the key of a drain.
    pub stopped: Vec<(String, Finding)>,
    /// The accepted findings with which a drain evicts the last ready pod of a workload.
    pub given_up: Vec<String>,
    /// Why the forecast does not consider some objects, or why there is none.
    pub unknown: Vec<String>,
    /// Why there is no forecast, unless kup only lacks a permission.
    pub failure: Option<String>,
    /// What each gate finds, such as `RabbitMQ: 1 object, on w1, w2`.
    pub gates: Vec<String>,
    /// What a run needs to tell an announced outage from another one.
    pub room: Option<PlannedRoom>,
    /// Whether a Service has the type LoadBalancer.
    pub has_balancers: bool,
    /// Whether Cluster Autoscaler or Karpenter runs.
    pub has_autoscaler: bool,
    /// What else can disturb the drains.
    pub warnings: Vec<Finding>,
}

impl PlanForecast {
    /// Begins a timeline of the run. The drains of a provider are no steps, so they need none.
    pub fn timeline(&self, pace: Pace) -> Option<Timeline> {
        if self.replacement.is_some() {
            return None;
        }
        Some(Timeline::new(ForecastCluster::clone(self.cluster.as_ref()?), pace))
    }

    /// Returns the PDBs whose pods alone need at least half of a time to move, and a timeline in which they are relaxed.
    pub fn with_relaxed_budgets(&self, time: u64) -> Option<(Vec<String>, Timeline)> {
        let cluster = self.cluster.as_ref().filter(|_| self.replacement.is_none())?;
        let is_slow = |budget: &BudgetState| {
            let workloads = budget.workloads.iter().map(|workload| &cluster.workloads[*workload]);
            let moves: u64 = workloads
                .filter(|workload| workload.moves)
                .map(|workload| workload.pods as u64 * Pace::Usual.of_start(workload.start_ms()))
                .sum();
            budget.spare() > 0 && !budget.is_listed() && 2 * moves / u64::from(budget.spare()) >= time
        };
        let names =
            Vec::from_iter(cluster.budgets.iter().filter(|budget| is_slow(budget)).map(ToString::to_string));
        if names.is_empty() {
            return None;
        }

        let mut relaxed = ForecastCluster::clone(cluster);
        relaxed.budgets.iter_mut().filter(|budget| is_slow(budget)).for_each(BudgetState::relax);
        Some((names, Timeline::new(relaxed, Pace::Usual)))
    }

    /// Does the same for the workloads without a PDB of which kup evicts one pod at a time.
    pub fn with_added_budgets(&self, time: u64) -> Option<(Vec<String>, Timeline)> {
        let cluster = self.cluster.as_ref().filter(|_| self.replacement.is_none())?;
        let is_slow = |workload: &ForecastWorkload| {
            let one_move = Pace::Usual.of_start(workload.start_ms()) + workload.settle();
            let is_serial = workload.is_stateful && workload.is_awaited && !workload.has_budget;
            workload.moves && is_serial && 2 * workload.pods as u64 * one_move >= time
        };
        let slow = Vec::from_iter(cluster.all_workloads().filter(|(_, workload)| is_slow(workload)));
        if slow.is_empty() {
            return None;
        }

        // A Deployment loses a quarter of its pods at a time, like a workload with such a PDB.
        let mut relaxed = ForecastCluster::clone(cluster);
        for (index, _) in &slow {
            relaxed.workloads[*index].is_stateful = false;
        }
        let names = slow.iter().map(|(_, workload)| workload.name.clone()).collect();
        Some((names, Timeline::new(relaxed, Pace::Usual)))
    }

    /// Adds the drains, the workloads and the dangers. `all` has a timeline for each pace, the usual one first.
    pub fn conclude(
        &mut self,
        plan: &Plan,
        inventory: &Inventory,
        playbook_dir: &Path,
        all: &[&TimelineEffects],
    ) {
        let Some(cluster) = &self.cluster else { return };
        let mut of_provider = Vec::new();
        if let Some(replacement) = &self.replacement {
            of_provider
                .extend([Pace::Usual, Pace::Fast, Pace::Slow].map(|pace| replacement.play(cluster, pace)));
        }
        let all: &[&TimelineEffects] =
            &all.iter().copied().chain(&of_provider).collect::<Vec<&TimelineEffects>>();
        let Some(usual) = all.first() else { return };

        self.drains = relax_pdb::propose(cluster, usual);
        self.stopped = stopped_by_batches(cluster, &usual.availability_changes, &self.drains);
        let is_by_provider = self.replacement.is_some();
        let doubts = stop_certainty::StopCertainty::new(
            plan,
            inventory,
            playbook_dir,
            is_by_provider || self.has_autoscaler,
        );
        // No PDB stops a provider that deletes the pods.
        if self.replacement.as_ref().is_none_or(|own| own.provider.is_some_and(|known| !known.deletes_pods)) {
            for DrainForecast { step, causes, .. } in &mut self.drains {
                for cause in causes {
                    let obstacle = relax_pdb::at_every_pace(cluster, cause, all);
                    cause.stops = obstacle.and_then(|obstacle| doubts.certain_at(step, obstacle));
                }
            }
        }
        // The proposal assumes the order of `upgrade workers`.
        if let Some(first) = plan.first_workers().filter(|_| !plan.implies_first_workers)
            && self.drains.len() <= order::MOST_DRAINS
        {
            self.order = order::better(cluster, inventory, &first, &usual.availability_changes, &self.drains);
        }

        self.workloads = impact::of_all(cluster, all);
        self.room = Some(cluster.planned_room(all));
        self.bypassed = cluster.bypass_costs(&usual.availability_changes, &self.workloads);
        let surged: BTreeSet<&WorkloadIndex> = all.iter().flat_map(|seen| &seen.surged).collect();
        self.surged = surged.into_iter().map(|workload| cluster.workloads[*workload].name.clone()).collect();
        let drains = &self.drains;
        let played =
            predicted_stops::PlayedRun { plan, inventory, cluster, drains, all, doubts, is_by_provider };
        self.dangers = played.dangers(&self.losses);
    }
}

impl ForecastCluster {
    /// Forecasts some drains. After a blocked drain, the forecast continues as if a person had moved the blocked pods to a node
    /// that is not drained.
    pub fn forecast(&self, availability_changes: &[AvailabilityChange]) -> Vec<DrainForecast> {
        relax_pdb::propose(self, &self.play(availability_changes))
    }
}

/// The forecast for one drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainForecast {
    /// The key of the step.
    pub step: String,
    /// The name of the node.
    pub node: String,
    /// When the drain starts, in milliseconds since the start of the run.
    #[serde(default)]
    pub at: u64,
    /// Whether the drain finishes.
    pub verdict: DrainVerdict,
    /// The number of pods that leave the node.
    pub pods: usize,
    /// The number of rounds in which the budgets release the pods.
    pub rounds: usize,
    /// The duration in milliseconds if each pod needs its whole grace period; 0 if the drain is blocked.
    pub ms: u64,
    /// How long it also waits for workloads, before its cordon and between its rounds, in milliseconds.
    #[serde(default)]
    pub waits_ms: u64,
    /// How long the workloads need after the node is back, in milliseconds.
    #[serde(default)]
    pub recovery_ms: u64,
    /// The causes that slow the drain down or block it.
    pub causes: Vec<DelayCause>,
    /// The workloads that are short of pods.
    pub short: Vec<ForecastShortage>,
    /// The pods that are deleted and do not come back, because they have no controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<String>,
    /// Whether the node does not come back, because the plan deletes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves: bool,
}

index!(Vec<DrainForecast>, DrainId => DrainForecast);

/// Whether a drain finishes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainVerdict {
    /// It finishes.
    #[default]
    Ok,
    /// It finishes, but some pods must wait for others, or for the return of a node.
    Slow,
    /// It does not finish before someone changes something.
    Blocked,
}

/// A cause that slows a drain down or blocks it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayCause {
    /// The description. It contains no pods, so that it is the same for all nodes with this cause.
    pub text: String,
    /// The pods that it blocks.
    pub pods: Vec<String>,
    /// The smallest change that unblocks them; empty if they are not blocked. A budget has the same change for all drains.
    #[serde(flatten, with = "engine::problem::as_fix")]
    pub fix: Advice,
    /// The disruption budgets that keep the pods, each as `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<String>,
    /// The workloads of its budgets that are short of pods during the drain after all proposed changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub then: Vec<ForecastShortage>,
    /// The step at which it is certain to stop the run.
    #[serde(skip)]
    pub stops: Option<StepId>,
}

/// A workload that has too few pods during a drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForecastShortage {
    /// The namespace and the name of the workload.
    #[serde(rename = "application")]
    pub workload: String,
    /// How many of its pods are Ready.
    pub ready: usize,
    /// How many pods it should have.
    pub wanted: usize,
    /// Why new pods cannot start before the node is back; empty if they start at once.
    pub why: String,
    /// How long a new pod needs until it is Ready, in milliseconds; 0 if this is unknown.
    #[serde(default)]
    pub ms: u64,
    /// How long the pods are missing, in milliseconds; 0 if this is unknown.
    #[serde(default)]
    pub lasts_ms: u64,
    /// The node that must be uncordoned before all pods can start again. A person had cordoned it before the run, so it stays
    /// cordoned. Empty if the pods start again during the run.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cordoned: String,
}

/// Reads the cluster for the timelines of a plan. `started` has the steps that change something, in the order in which they start.
#[runtime::boxed]
pub async fn of_plan(
    ports: &Ports,
    plan: &Plan,
    started: &[(u64, StepId)],
    replacement: Option<ReplacedNodes>,
) -> PlanForecast {
    let availability_changes = availability_changes(plan, started);
    let mut replaced = replaced(plan, started, &availability_changes);
    replaced.extend(replacement.iter().flat_map(ReplacedNodes::nodes));
    let read = || async {
        let mut losses = PlannedLosses::new(plan, replacement.as_ref(), ports.clock.wall());
        let (cluster, unknown) = read_with_new_nodes(ports, &replaced, &mut losses).await?;
        Ok((cluster, unknown, losses))
    };
    let (mut cluster, mut unknown, losses) = match retried(ports, read).await {
        Ok(read) => read,
        Err(Failure { message, .. }) => {
            let failure = (ports.kube.is_some() && !message.contains("forbidden")).then(|| message.clone());
            return PlanForecast { unknown: vec![message], failure, ..PlanForecast::default() };
        }
    };

    // Some nodes do not return from their drain.
    if let Some(replacement) = &replacement {
        replacement.prepare(&mut cluster);
    } else if !replaced.is_empty() {
        let nodes = count(replaced.len(), "node");
        unknown.push(format!(
            "the plan deletes {nodes}; kup assumes that your commands add as many identical nodes"
        ));
    }
    for availability_change in availability_changes
        .iter()
        .filter(|availability_change| availability_change.drain.as_ref().is_some_and(|drain| drain.leaves))
    {
        if let Some(node) = cluster.placement.nodes.get_mut(&availability_change.node) {
            node.leaves = true;
        }
    }

    // Tell the cluster for which workloads and at which nodes the run waits.
    let Some(kube) = &ports.kube else { return PlanForecast::default() };
    let waits_at = |node: &str| !plan.workloads.only_warns_at(node);
    let controllers = or_unknown(retried(ports, || controllers(kube)).await, &mut unknown);
    let mut of_controllers = warnings::of_annotations(&controllers);
    let idle = retried(ports, || {
        later_pods::of_emptydirs(kube, plan, &cluster, &availability_changes, &controllers)
    })
    .await;
    of_controllers.extend(or_unknown(idle, &mut unknown));
    cluster.expect_waits(
        availability_changes.iter().any(|availability_change| waits_at(&availability_change.node)),
        controllers,
    );
    cluster.expect_waits_only(waits_at);
    cluster.expect_bypass(&availability_changes);
    of_controllers.extend(or_unknown(
        retried(ports, || later_pods::of_autoscalers(kube, &cluster, &availability_changes)).await,
        &mut unknown,
    ));
    let given_up = cluster.give_up_last_pods(plan);

    let mut drained = replaced;
    drained.extend(
        availability_changes
            .iter()
            .filter(|availability_change| availability_change.drain.is_some())
            .map(|availability_change| availability_change.node.as_str()),
    );
    let drivers = or_unknown(retried(ports, || unchecked::tight_drivers(kube, &cluster)).await, &mut unknown);
    unknown.extend(cluster.unchecked_room(&drained, &drivers));

    // Without the right to read them, a run marks no node either.
    let services =
        or_unknown(retried(ports, || balancers::all(kube)).await, &mut unknown).unwrap_or_default();
    cluster.note_balancers(&services);
    let has_autoscaler = cluster.shows_autoscaler()
        || or_unknown(retried(ports, || has_autoscaler_status(kube)).await, &mut unknown);

    // Only kup's own drains ask the gates.
    let gates =
        if replacement.is_some() { GateMatches::default() } else { warnings::of_gates(kube, plan).await };
    let warnings = [
        warnings::all(kube, &cluster, &availability_changes, &mut unknown).await,
        gates.warnings,
        of_controllers,
    ]
    .concat();
    let starting = cluster.workloads.values().filter(|workload| workload.moves && workload.has_young_pod);
    let starting = starting.map(|workload| workload.name.clone()).collect();

    let cluster = Some(Arc::new(cluster));
    PlanForecast {
        cluster,
        replacement,
        losses: losses.losses,
        starting,
        given_up,
        unknown,
        gates: gates.lines,
        has_balancers: !services.is_empty(),
        has_autoscaler,
        warnings,
        ..PlanForecast::default()
    }
}

/// Returns a part of the cluster that the forecast can do without. A failure goes to `unknown`, which the plan shows.
fn or_unknown<T: Default>(read: Result<T>, unknown: &mut Vec<String>) -> T {
    if let Err(failure) = &read
        && !unknown.contains(&failure.message)
    {
        unknown.push(failure.message.clone());
    }
    read.unwrap_or_default()
}

/// Lets the forecast of a cluster follow the setting `health`, and what its controllers want.
pub(crate) async fn expect_waits(
    kube: &kube::Client,
    cluster: &mut ForecastCluster,
    waits: bool,
) -> Result<()> {
    cluster.expect_waits(waits, controllers(kube).await?);
    Ok(())
}

/// Reads the Deployments and StatefulSets, by `NAMESPACE/KIND/NAME`.
async fn controllers(kube: &kube::Client) -> Result<HashMap<String, Controller>> {
    let mut controllers = HashMap::new();
    let mut add = |kind: &str, object: Json| {
        let [namespace, name] =
            ["namespace", "name"].map(|field| object["metadata"][field].as_str().unwrap_or_default());
        controllers.insert(format!("{namespace}/{kind}/{name}"), Controller::new(&object));
    };

    // If kup may not read them, a run does not see their annotations either, and says so.
    let deployments = Api::<Deployment>::all(kube.clone());
    let add_deployment = |object: Json| add("Deployment", object);
    if_available(
        api::pages("list the Deployments", &deployments, ListParams::default(), add_deployment).await,
    )?;
    let sets = Api::<StatefulSet>::all(kube.clone());
    let add_set = |object: Json| add("StatefulSet", object);
    if_available(api::pages("list the StatefulSets", &sets, ListParams::default(), add_set).await)?;

    Ok(controllers)
}

/// Returns the nodes that leave after a command of the user. Such a command usually adds the nodes that replace them.
fn replaced<'t>(
    plan: &Plan,
    started: &[(u64, StepId)],
    availability_changes: &'t [AvailabilityChange],
) -> HashSet<&'t str> {
    let is_command = |step: &Step| step.kind == VerbKind::Command;
    let first = started.iter().position(|(_, id)| is_command(plan.step(*id))).unwrap_or(started.len());
    let later: HashSet<&str> =
        started.iter().skip(first + 1).map(|(_, id)| plan.step(*id).key.as_str()).collect();
    let is_replaced = |drain: &DrainStep| drain.leaves && later.contains(drain.step.as_str());
    let drains = availability_changes
        .iter()
        .filter(|availability_change| availability_change.drain.as_ref().is_some_and(is_replaced));
    drains.map(|availability_change| availability_change.node.as_str()).collect()
}

/// Returns the domain of the operator that manages a budget, for example `longhorn.io`.
pub fn budget_operator(budget: &PodDisruptionBudget) -> Option<&'static str> {
    pdb_operators::of(budget)?.domains.first().map(String::as_str)
}

/// Reads a cluster. Also returns the errors of optional objects, which the forecast does not consider then.
#[runtime::boxed]
pub async fn read(ports: &Ports) -> Result<(ForecastCluster, Vec<String>)> {
    read_with_new_nodes(ports, &HashSet::new(), &mut PlannedLosses::default()).await
}

/// Reads a cluster, and adds an empty node for each of those that are replaced.
/// Also returns a sentence for each part that kup could not read. `losses` gets the data that the drains delete.
async fn read_with_new_nodes(
    ports: &Ports,
    replaced: &HashSet<&str>,
    losses: &mut PlannedLosses,
) -> Result<(ForecastCluster, Vec<String>)> {
    let kube = api::client(ports)?;
    let (mut nodes, budgets, daemon_sets) = futures::try_join!(
        nodes(&kube),
        api::all::<PodDisruptionBudget>("list PDBs", &kube),
        drain::pods::daemon_sets(&kube),
    )?;

    let old = nodes.iter().filter(|node| replaced.contains(api::name(&node.metadata)));
    let new: Vec<Node> = old.map(successor).collect();
    nodes.extend(new);

    // The forecast can do without the volumes and the webhooks.
    let mut unread = Vec::new();
    let volumes = or_unknown(retried(ports, || Volumes::read(&kube)).await, &mut unread);
    let all = retried(ports, || webhooks::all(&kube)).await;
    let webhook_names = all.as_ref().ok().map(|all| all.iter().map(|webhook| webhook.name.clone()).collect());
    let webhooks = async { required_webhooks(&kube, all?).await }.await;
    let webhooks = or_unknown(webhooks, &mut unread);

    let read_at = ports.clock.wall();
    losses.daemon_sets.clone_from(&daemon_sets);
    let mut cluster = ForecastCluster::new(ForecastObjects {
        nodes,
        budgets,
        daemon_sets,
        volumes,
        webhooks,
        webhook_names,
        read_at,
    });

    unread.extend(add_pods(&kube, &mut cluster, losses).await?);
    cluster.awaited_pods = Arc::new(std::mem::take(&mut losses.awaited));
    cluster.connect();
    Ok((cluster, unread))
}

/// Adds all pods to a cluster. Returns why it does not know their virtual machines, if so.
async fn add_pods(
    kube: &kube::Client,
    cluster: &mut ForecastCluster,
    losses: &mut PlannedLosses,
) -> Result<Option<String>> {
    // The pods of virtual machines and Jobs need another request, so they are added later. `losses.add` is false for a pod that ends before
    // the evictions.
    let mut deferred: (Vec<Pod>, Vec<DrainedPod>) = Default::default();
    let add = |WholePod(pod, mut drained): WholePod| {
        if kubevirt::machine_of(&drained).is_some() || losses.needs_job(&drained) {
            deferred.0.push(pod);
            deferred.1.push(drained);
        } else if losses.add(&pod, &mut drained) {
            cluster.add(&pod, &drained);
        }
    };
    api::pages("list the pods", &Api::<Pod>::all(kube.clone()), ListParams::default(), add).await?;

    let (pods, mut drained) = deferred;
    let is_allowed = kubevirt::describe(kube, &mut drained).await?;
    job_failure::describe(kube, &mut drained, None).await?;
    for (pod, drained) in pods.iter().zip(&mut drained) {
        if losses.add(pod, drained) {
            cluster.add(pod, drained);
        }
    }

    let right = kubevirt::RIGHT;
    if is_allowed {
        return Ok(None);
    }
    Ok(Some(format!(
        "kup is missing the permission `{right}`, so it assumes that no virtual machine migrates"
    )))
}

/// Returns the name of the node that replaces an old one.
fn successor_of(old: &str) -> String {
    format!("the successor of {old}")
}

/// Returns a new node like this one.
fn successor(old: &Node) -> Node {
    let mut new = old.clone();
    let name = successor_of(api::name(&old.metadata));
    new.metadata.labels.get_or_insert_default().insert("kubernetes.io/hostname".to_string(), name.clone());
    new.metadata.name = Some(name);
    new.spec.get_or_insert_default().unschedulable = None;
    new
}

/// Lists the nodes without their longest parts, because the forecast keeps them.
async fn nodes(kube: &kube::Client) -> Result<Vec<Node>> {
    let mut nodes = Vec::new();
    api::each("list the nodes", kube, |mut node: Node| {
        api::trim_node(&mut node);
        nodes.push(node);
    })
    .await?;
    Ok(nodes)
}

/// Returns the webhooks that must admit or mutate new pods, each with the pods that answer.
async fn required_webhooks(kube: &kube::Client, all: Vec<Webhook>) -> Result<Vec<(Webhook, Vec<String>)>> {
    let mut required = Vec::new();
    for webhook in all {
        if !webhook.is_injector() {
            continue;
        }
        let Some(service) = &webhook.service else { continue };

        let endpoints = webhooks::ready_endpoints(kube, service).await?;
        let pods = endpoints.iter().filter_map(|endpoint| endpoint.target_ref.as_ref());
        let names =
            pods.filter_map(|pod| Some(format!("{}/{}", pod.namespace.as_ref()?, pod.name.as_ref()?)));
        let names: Vec<String> = names.collect();
        // Endpoints without pods are outside of the cluster, so no drain stops them.
        if endpoints.is_empty() || !names.is_empty() {
            required.push((webhook, names));
        }
    }
    Ok(required)
}

/// Returns what a plan does with its nodes.
fn availability_changes(plan: &Plan, started: &[(u64, StepId)]) -> Vec<AvailabilityChange> {
    let steps = || started.iter().map(|(_, id)| plan.step(*id));
    let joined: HashSet<&str> =
        steps().filter_map(|step| ClaimName::Deleted.subject_in(&step.follows)).collect();
    let deleted = steps().filter_map(|step| ClaimName::Deleted.subject_in(&step.ensures));
    let leaving: HashSet<&str> = deleted.filter(|node| !joined.contains(node)).collect();

    let mut availability_changes = Vec::new();
    for (at, id) in started {
        let step = plan.step(*id);
        if let Some(node) = ClaimName::Drained.subject_in(&step.ensures) {
            let drain = DrainStep { leaves: leaving.contains(node), ..DrainStep::of(step) };
            availability_changes.push(AvailabilityChange {
                at: *at,
                node: node.to_string(),
                drain: Some(drain),
                is_new: false,
            });
        } else if let Some((node, is_new)) = returned_node(step) {
            availability_changes.push(AvailabilityChange {
                at: *at,
                node: node.to_string(),
                drain: None,
                is_new,
            });
        }
    }
    availability_changes
}

/// Returns the node that a step returns to service, and whether it is a new one. A deleted node returns when its host joins again.
fn returned_node(step: &Step) -> Option<(&str, bool)> {
    if !ClaimName::Deleted.is_in(&step.ensures)
        && let Some(node) = ClaimName::Drained.subject_in(&step.ends)
    {
        return Some((node, false));
    }
    Some((ClaimName::Deleted.subject_in(&step.follows)?, true))
}
