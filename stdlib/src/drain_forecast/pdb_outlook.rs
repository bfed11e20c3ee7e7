//! What the model says about each disruption budget before any drain. `check disruption budgets` has no plan to play through, and
//! may only read budgets, pods and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use engine::inventory::Inventory;
use engine::problem::Advice;
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use runtime::port::Ports;
use serde_json::value::RawValue;

use super::cluster::{ForecastCluster, ForecastObjects, PodState};
use super::ids::{BudgetId, NodeId};
use crate::api::{self, PodObject};
use crate::node::drain::pods::WholePod;
use crate::verb::{Result, count};
use crate::workloads::rules::PdbVerdict;

/// How many namespaces are read at the same time.
const AT_ONCE: usize = 4;

/// A budget with pods that a drain can evict.
pub(crate) struct BudgetOutlook<'b> {
    pub(crate) budget: &'b PodDisruptionBudget,
    /// Why it can never be met.
    pub(crate) never: Option<String>,
    /// Whether the disruption controller can count its pods.
    pub(crate) is_counted: bool,
    /// Whether its operator lifts it during a drain.
    pub(crate) is_lifted: bool,
    /// How many pods it has when none is missing.
    pub(crate) expected: i32,
    /// Whether it only selects Deployments with one pod.
    pub(crate) has_single_pods: bool,
    /// The nodes from which a drain can evict its pods.
    pub(crate) nodes: BTreeSet<String>,
    /// Why a drain cannot end, if the budget needs pods that fit on no other node.
    pub(crate) stuck: Option<String>,
    /// The advice that replaces any change to it, if a lost node has used it up.
    pub(crate) stranded: Option<Advice>,
    /// The pods that it shares with later budgets, each with the names of all of them.
    pub(crate) shared: Vec<String>,
}

/// Reads the pods of some budgets. Returns the outlook of each budget with a pod on a node that `is_drained`.
pub(crate) async fn read_budgets<'b>(
    ports: &Ports,
    inventory: &Inventory,
    budgets: &'b [PodDisruptionBudget],
    is_drained: impl Fn(&str) -> bool,
) -> Result<Vec<BudgetOutlook<'b>>> {
    let kube = api::client(ports)?;
    let nodes = api::nodes(&kube).await?.to_vec();
    let objects = ForecastObjects {
        nodes,
        budgets: budgets.to_vec(),
        read_at: ports.clock.wall(),
        ..ForecastObjects::default()
    };
    let cluster = Mutex::new(ForecastCluster::new(objects));

    let namespaces: BTreeSet<&str> = budgets.iter().map(|budget| api::namespace(&budget.metadata)).collect();
    let reads: Vec<_> = namespaces.into_iter().map(|name| add_namespace(&kube, name, &cluster)).collect();
    futures::stream::iter(reads).buffered(AT_ONCE).try_collect::<()>().await?;
    let mut cluster = cluster.into_inner().unwrap_or_else(PoisonError::into_inner);
    cluster.connect();
    cluster.note_logins(inventory);

    let mut evicted: BTreeMap<BudgetId, Vec<&PodState>> = BTreeMap::new();
    for pod in cluster.pods.iter().filter(|pod| !pod.stays) {
        if pod.node.is_none_or(|node| is_drained(cluster.placement.name(node))) {
            for budget in &pod.budgets {
                evicted.entry(*budget).or_default().push(pod);
            }
        }
    }
    Ok(evicted.into_iter().map(|(id, pods)| cluster.outlook(id, budgets, &pods)).collect())
}

async fn add_namespace(kube: &kube::Client, namespace: &str, cluster: &Mutex<ForecastCluster>) -> Result<()> {
    let what = format!("list the pods of {namespace}");
    let mut added = Ok(());
    let add = |text: Box<RawValue>| {
        if added.is_ok() {
            added = cluster.lock().unwrap_or_else(PoisonError::into_inner).add_if_selected(text.get());
        }
    };
    api::pages(&what, &Api::<Pod>::namespaced(kube.clone(), namespace), ListParams::default(), add).await?;
    added.map_err(|error| api::unreadable(&what, error))
}

impl ForecastCluster {
    /// Adds a pod, unless it cannot matter to a PDB. It is slow to parse all fields, and most pods have no PDB.
    fn add_if_selected(&mut self, text: &str) -> serde_json::Result<()> {
        let PodObject { metadata, .. } = serde_json::from_str(text)?;
        let owner = metadata.owner_references.iter().flatten().find(|owner| api::is_controller(owner));
        let matters = match owner.map(|owner| owner.kind.as_str()) {
            // Without the list of DaemonSets, the model would take their pods for orphans.
            Some("DaemonSet") => false,
            // Other controllers can label their pods differently, as for the primary of a database.
            Some("ReplicaSet") => !self.selecting(&metadata.namespace, &metadata.labels.parse()?).is_empty(),
            _ => true,
        };
        if matters {
            let WholePod(pod, drained) = serde_json::from_str(text)?;
            self.add(&pod, &drained);
        }
        Ok(())
    }

    /// Returns the outlook of a budget. `pods` are those of its pods that a drain can evict.
    fn outlook<'b>(
        &self,
        id: BudgetId,
        budgets: &'b [PodDisruptionBudget],
        pods: &[&PodState],
    ) -> BudgetOutlook<'b> {
        let state = &self.budgets[id];
        let mut shared = Vec::new();
        for pod in pods.iter().filter(|pod| pod.budgets.len() > 1 && pod.budgets[0] == id) {
            let names: Vec<&str> =
                pod.budgets.iter().map(|other| api::name(&budgets[other.0].metadata)).collect();
            shared.push(format!("pod {} ({})", pod.name, names.join(", ")));
        }

        let mut workloads = state.workloads.iter().map(|workload| &self.workloads[*workload]);
        let nodes = pods.iter().filter_map(|pod| pod.node);
        BudgetOutlook {
            budget: &budgets[id.0],
            never: state.never.clone(),
            is_counted: !state.is_uncounted,
            is_lifted: state.operator.is_some(),
            expected: state.expected,
            has_single_pods: workloads
                .all(|workload| workload.pods == 1 && workload.full_name.contains("/Deployment/")),
            nodes: nodes.map(|node| self.placement.name(node).to_string()).collect(),
            stuck: self.stuck(id, pods),
            stranded: state.stranded.advice(),
            shared,
        }
    }

    /// Describes a drain that cannot end: no other node can run some pods, and their budget does not spare so many.
    fn stuck(&self, id: BudgetId, pods: &[&PodState]) -> Option<String> {
        let mut unschedulable: BTreeMap<&str, i32> = BTreeMap::new();
        for pod in pods {
            let Some(here) = pod.node else { continue };
            let mut others = (0..self.placement.nodes.len()).map(NodeId).filter(|node| *node != here);
            let is_open = |node: NodeId| !api::is_cordoned(&self.placement.nodes[node].object);
            if !others.any(|node| is_open(node) && self.placement.may_use(&pod.demand, node)) {
                *unschedulable.entry(self.placement.name(here)).or_default() += 1;
            }
        }

        let budget = &self.budgets[id];
        let (all, needed) = budget.size();
        let is_stuck = |pods: i32| budget.verdict(all - pods) != PdbVerdict::Eventually;
        let (node, unschedulable) = unschedulable.into_iter().find(|(_, pods)| is_stuck(*pods))?;
        let unschedulable = count(unschedulable, "pod");
        Some(format!(
            "the drain of {node} cannot finish: no other node can run {unschedulable} of PDB {budget}, which needs {needed} of {all} healthy"
        ))
    }
}
