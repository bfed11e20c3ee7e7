//! A disruption budget during the forecast: whether it releases a pod now, and the command that changes it.

use std::collections::{BTreeMap, BTreeSet};

use engine::problem::{Advice, Reason, Remedy};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::json;

use super::ids::{BudgetId, PodId, WorkloadIndex};
use super::pdb_node_down::StrandedPods;
use crate::scheduling::pdb_operators::{self, PdbOperator};
use crate::scheduling::pdbs::{self, expected, never, sync_failure, uncounted};
use crate::scheduling::selects;
use crate::verb::count;
use crate::workloads::rules::{Pdb, PdbVerdict};
use crate::{api, health};

/// The annotation of a budget with the number of times that its pods had to be counted again.
const COUNTED: &str = "kup.dev/counted";

/// The change of a budget that a person must make, so that it blocks no drain of the plan.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct BudgetChange {
    /// Whether the budget is deleted.
    pub(super) is_deleted: bool,
    /// Whether other budgets of its pods are deleted. After a change of a pod, the disruption controller updates only one of the
    /// pod's budgets, so the status of this one can be old: `getPdbForPod` in `pkg/controller/disruption/disruption.go`.
    pub(super) is_kept: bool,
    /// How many pods must stay healthy instead.
    needed: Option<i32>,
    /// Whether pods that are not Ready can always be evicted.
    frees_unready: bool,
}

/// The change with which a budget releases the pods of one drain.
#[derive(Clone, Copy, Debug)]
pub(super) struct BudgetLoosening {
    pub(super) budget: BudgetId,
    /// How many pods must stay healthy instead.
    pub(super) needed: Option<i32>,
    /// Whether pods that are not Ready can always be evicted.
    pub(super) frees_unready: bool,
}

/// A disruption budget and the number of its pods.
#[derive(Clone, Default)]
pub(super) struct BudgetState {
    namespace: String,
    name: String,
    spec: PodDisruptionBudgetSpec,
    /// The error of the disruption controller if it cannot count the pods.
    failure: Option<String>,
    /// Why it can never be met.
    pub(super) never: Option<String>,
    /// Whether the disruption controller cannot count its pods. It then releases none.
    pub(super) is_uncounted: bool,
    /// The operator that manages it.
    manager: Option<&'static PdbOperator>,
    /// The name of this operator, or of another one that owns it.
    owner: Option<String>,
    /// The operator that manages it, if it lifts the budget during a drain.
    pub(super) operator: Option<&'static PdbOperator>,
    pub(super) workloads: BTreeSet<WorkloadIndex>,
    pods: i32,
    /// Whether one of its pods has a controller.
    has_controller: bool,
    /// How many pods exist when none is missing.
    pub(super) expected: i32,
    /// How many pods must stay healthy.
    needed: i32,
    pub(super) healthy: i32,
    /// Why the first pod that is not Ready is not.
    sick: Option<Reason>,
    pub(super) stranded: StrandedPods,
    /// The pods that have been failing for a long time before the run.
    pub(super) failing: Vec<PodId>,
    /// The pods that have no node before the run.
    pub(super) unscheduled: Vec<PodId>,
    /// How often its pods had to be counted again.
    counted: u32,
    pub(super) change: BudgetChange,
}

impl BudgetState {
    pub(super) fn new(budget: PodDisruptionBudget) -> BudgetState {
        let counted = api::annotation(&budget.metadata, COUNTED).and_then(|count| count.parse().ok());
        BudgetState {
            failure: sync_failure(&budget).map(str::to_string),
            manager: pdb_operators::of(&budget),
            owner: pdb_operators::owner_of(&budget),
            expected: expected(&budget),
            counted: counted.unwrap_or_default(),
            namespace: budget.metadata.namespace.unwrap_or_default(),
            name: budget.metadata.name.unwrap_or_default(),
            spec: budget.spec.unwrap_or_default(),
            ..BudgetState::default()
        }
    }

    pub(super) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        self.spec.selector.as_ref().is_some_and(|selector| selects(selector, Some(labels)))
    }

    /// Adds a pod that the budget selects.
    pub(super) fn add(&mut self, workload: WorkloadIndex, pod: &Pod, is_ready: bool) {
        self.workloads.insert(workload);
        self.pods += 1;
        self.has_controller |= api::controller(&pod.metadata).is_some();
        if self.sick.is_none() && !is_ready {
            self.sick = health::pod::not_ready_anywhere(pod);
        }
    }

    /// Calculates its numbers as the disruption controller does, after all pods have been added. `is_alone` means that none
    /// of its workloads has pods on two nodes. `webhooks` are the names of all webhooks, if kup may read them.
    pub(super) fn conclude(&mut self, is_alone: bool, webhooks: Option<&[String]>) {
        let has_webhook = |operator: &PdbOperator| {
            operator.webhook.is_empty()
                || webhooks.is_none_or(|all| all.iter().any(|name| name.contains(&operator.webhook)))
        };
        self.operator = self.manager.filter(|operator| operator.lifts(is_alone) && has_webhook(operator));

        if self.expected == 0 {
            self.expected = self.pods;
        }
        let uncounted = uncounted(&self.spec, self.has_controller, self.failure.as_deref());
        self.is_uncounted = uncounted.is_some();
        self.never = uncounted.or_else(|| never(&self.spec, self.expected));

        let count = |value| api::pod_count(value, self.expected).unwrap_or_default();
        self.needed = match (&self.spec.max_unavailable, &self.spec.min_available) {
            _ if self.is_uncounted => i32::MAX,
            (Some(most), _) => (self.expected - count(most)).max(0),
            (None, Some(least)) => count(least),
            (None, None) => 0,
        };
    }

    /// Returns why it could never be met with another number of pods.
    pub(super) fn never_with(&self, pods: i32) -> Option<String> {
        never(&self.spec, pods)
    }

    /// Continues as if it let a quarter of its pods be missing.
    pub(super) fn relax(&mut self) {
        self.change.needed = Some(self.needed.min(self.expected * 3 / 4));
    }

    /// Returns whether some of its pods do not exist.
    pub(super) fn lacks_pods(&self) -> bool {
        self.pods < self.expected
    }

    /// Continues as if its missing pods were created, and Ready.
    pub(super) fn add_missing(&mut self) {
        let missing = (self.expected - self.pods).max(0);
        self.pods += missing;
        self.healthy += missing;
    }

    /// Returns whether the API evicts one of its pods now, as in `pkg/registry/core/pod/storage/eviction.go`.
    pub(super) fn allows(&self, is_ready: bool) -> bool {
        let needed = self.change.needed.unwrap_or(self.needed);
        let is_met = needed > 0 && self.healthy >= needed;
        let policy = self.spec.unhealthy_pod_eviction_policy.as_deref();
        let always = self.change.frees_unready || policy == Some("AlwaysAllow");
        self.healthy > needed || (!is_ready && (is_met || always))
    }

    /// Returns whether the API evicts a ready pod after one more pod has become Ready.
    pub(super) fn allows_with_second_pod(&self) -> bool {
        self.healthy >= self.change.needed.unwrap_or(self.needed)
    }

    /// Returns how many of its pods may be missing.
    pub(super) fn spare(&self) -> u32 {
        u32::try_from(self.expected.saturating_sub(self.change.needed.unwrap_or(self.needed))).unwrap_or(0)
    }

    /// Returns whether an operator manages it.
    pub(super) fn is_managed(&self) -> bool {
        self.owner.is_some()
    }

    /// Returns whether the operator table has its operator.
    pub(super) fn is_listed(&self) -> bool {
        self.manager.is_some()
    }

    /// Returns whether kup may propose to delete its pods. An operator that could move them should do so.
    pub(super) fn may_be_bypassed(&self) -> bool {
        self.operator.is_none() && self.manager.is_none_or(|manager| !manager.alone.is_empty())
    }

    /// Proposes to bypass some PDBs, if this one has an owner.
    pub(super) fn bypass_advice(&self, names: &[String]) -> Option<Advice> {
        let other = self.manager.map_or("", |manager| &manager.alone);
        Some(pdbs::only_bypass(names, self.owner.as_ref()?, other))
    }

    /// Returns how many pods it selects, and how many of them must stay healthy.
    pub(super) fn size(&self) -> (i32, i32) {
        (self.pods, self.needed)
    }

    /// Decides whether it ever allows an eviction after which at best `remaining` pods are Ready.
    pub(super) fn verdict(&self, remaining: i32) -> PdbVerdict {
        Pdb { remaining, required: self.needed, is_lifted: self.operator.is_some() }.verdict()
    }

    /// Returns how many of its pods can be Ready at the same time.
    pub(super) fn most_ready(&self) -> i32 {
        // With an absolute `minAvailable`, the disruption controller expects every selected pod, even a terminating one.
        let is_absolute = matches!(self.spec.min_available, Some(IntOrString::Int(_)));
        let surplus = if is_absolute { self.stranded.terminating } else { 0 };
        self.pods.max(self.expected - surplus)
    }

    /// Returns why it keeps pods on their node for some time.
    pub(super) fn delay(&self) -> String {
        match self.operator {
            Some(operator) => format!("PDB {self}: {} {}", operator.name, operator.does),
            None => format!("PDB {self} needs {} of its {} pods", self.needed, self.expected),
        }
    }

    /// Returns why it never releases its pods. `waiting` is why a new pod cannot start.
    pub(super) fn block(&self, waiting: Option<String>) -> String {
        let needed = self.needed;
        let healthy = self.healthy;
        if let Some((node, _)) = self.stranded.node() {
            return format!("PDB {self} is used up by a pod on {node}, which is NotReady");
        }

        let (has, why) = match (&self.never, waiting, &self.sick) {
            (Some(why), ..) => {
                let lacks = self.manager.map(|manager| match manager.webhook.as_str() {
                    "" => format!(", and {} has no instance on another node", manager.name),
                    webhook => format!(", and the webhook `{webhook}` of {} is not installed", manager.name),
                });
                return format!("PDB {self} {why}{}", lacks.unwrap_or_default());
            }
            (None, Some(why), _) => (count(needed, "pod"), Reason::from(why)),
            (None, None, Some(why)) if healthy == needed => {
                (format!("all its {needed} healthy pods"), why.clone())
            }
            (None, None, Some(why)) => {
                (format!("{} and has {healthy}", count(needed, "healthy pod")), why.clone())
            }
            (None, None, None) => return self.delay(),
        };

        Reason::from(format!("PDB {self} needs {has}")).because(why).to_string()
    }

    /// Adds the change that one drain needs to those of the others.
    pub(super) fn loosen(&mut self, BudgetLoosening { needed, frees_unready, .. }: BudgetLoosening) {
        if self.is_managed() {
            // Only its operator can free the pods, and the forecast continues as if it had.
            self.change.is_deleted = true;
            return;
        }
        self.change.needed = needed.into_iter().chain(self.change.needed).min();
        self.change.frees_unready |= frees_unready;
    }

    /// Returns why it cannot be changed as necessary.
    pub(super) fn obstacle(&self) -> Option<String> {
        let has_setting = self.manager.is_some_and(|manager| !manager.alone.is_empty());
        if !self.change.is_deleted || has_setting {
            return None;
        }

        let owner = self.owner.as_ref()?;
        Some(match self.manager.filter(|manager| self.operator.is_none() && !manager.webhook.is_empty()) {
            Some(manager) => {
                format!("install `{}`; do not edit PDB {self}, because {owner} recreates it", manager.webhook)
            }
            None => format!("no known fix, because {owner} recreates PDB {self}"),
        })
    }

    /// Returns the command with which a person makes the proposed change of the budget, or `None` if it stays as it is.
    pub(super) fn fix(&self) -> Option<Advice> {
        let BudgetState { namespace, name, change, .. } = self;
        if change.is_deleted {
            // Another fix can contain the same command.
            let delete =
                Remedy::shell(&["kubectl", "delete", "pdb", name, "-n", namespace, "--ignore-not-found"]);
            return Some(
                self.manager.map_or_else(|| pdbs::commands(vec![delete]), |manager| (&manager.alone).into()),
            );
        }

        let lowered = |needed| pdbs::lowered(&self.spec, needed, self.expected, !self.is_uncounted);
        let mut spec = change.needed.map(lowered).unwrap_or_default();
        if change.frees_unready {
            spec.insert("unhealthyPodEvictionPolicy".to_string(), json!("AlwaysAllow"));
        }

        let patch = if !spec.is_empty() {
            json!({ "spec": spec })
        } else if change.is_kept && !self.is_managed() {
            // The disruption controller counts the pods of a budget again after each change of the budget.
            json!({ "metadata": { "annotations": { COUNTED: (self.counted + 1).to_string() } } })
        } else {
            return None;
        };
        Some(pdbs::commands(vec![pdbs::patch(namespace, name, &patch)]))
    }
}

impl std::fmt::Display for BudgetState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}
