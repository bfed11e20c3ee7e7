//! A workload in the forecast: the pods of one controller, or of the controllers that follow each other under one name.

use std::sync::Arc;

use super::cluster::Labels;
use super::ids::BudgetId;
use crate::finding::NOT_RECOVERED;
use crate::scheduling::placement::requests::PodRequests;
use crate::workloads::rules::WorkloadCounts;
use crate::workloads::{Controller, SETTLE};

/// The pods that have the same stable name.
#[derive(Clone, Default)]
pub(super) struct ForecastWorkload {
    /// The namespace and the stable name.
    pub(super) name: String,
    /// The name that a run has for the workload of its first pod: `NAMESPACE/KIND/NAME`.
    pub(super) full_name: String,
    /// Its Deployment or StatefulSet, as far as kup could read it.
    pub(super) controller: Controller,
    /// Whether a person has accepted that a drain evicts its last ready pod.
    pub(super) may_stop: bool,
    /// Whether a person has accepted that it loses pods.
    pub(super) may_be_preempted: bool,
    /// Whether its pods end by themselves.
    pub(super) is_job: bool,
    pub(super) is_daemon_set: bool,
    /// Whether its pods have an identity: they belong to a StatefulSet or to an operator.
    pub(super) is_stateful: bool,
    pub(super) pods: usize,
    pub(super) ready: usize,
    /// How many of its pods have a node, and never become Ready.
    pub(super) broken: usize,
    /// Whether one of its pods was still starting when the cluster was read.
    pub(super) has_young_pod: bool,
    /// How many ready pods it must have again after a drain.
    pub(super) need: usize,
    /// Whether its controller starts its pods again on other nodes.
    pub(super) moves: bool,
    /// Whether its pods have the annotation with which a run does not wait for them.
    pub(super) is_ignored: bool,
    /// Whether a run waits for its pods.
    pub(super) is_awaited: bool,
    pub(super) has_budget: bool,
    /// Whether a drain bypasses this PDB.
    pub(super) is_bypassed: bool,
    /// Whether a Service of the type LoadBalancer selects its pods.
    pub(super) has_balancer: bool,
    /// How many seconds a pod needs until it is Ready, as measured with the fastest one.
    pub(super) start: Option<u64>,
    /// How long its startup probes let a pod start, in milliseconds.
    pub(super) start_allowed: u64,
    /// The longest grace period of its pods, in seconds.
    pub(super) grace: u64,
    /// Whether a rule, a volume or their size keeps its pods from meeting on a node.
    pub(super) is_apart: bool,
    /// The labels of its last pod, and the budgets that select them. Most pods of a controller have the same labels.
    pub(super) selected: Option<(Labels, Vec<BudgetId>)>,
    /// The requests of its last pod, which most of its pods share too.
    pub(super) requests: Arc<PodRequests>,
}

impl ForecastWorkload {
    /// Returns how many pods it should have.
    pub(super) fn size(&self) -> usize {
        self.controller.wanted.map_or(self.pods, |wanted| wanted as usize)
    }

    /// Returns its numbers for the rules, as if all its ready pods had been Ready for long enough.
    pub(super) fn counts(&self) -> WorkloadCounts {
        WorkloadCounts {
            size: self.size() as u32,
            need: if self.is_awaited { self.need as u32 } else { 0 },
            available: self.ready as u32,
            steady: self.ready as u32,
            has_budget: self.has_budget && !self.is_bypassed,
            spare: None,
            has_equal_pods: !self.is_stateful && !self.is_bypassed,
            is_protected: self.is_awaited,
            may_stop: self.may_stop,
        }
    }

    /// Returns whether it wants several pods and has only one that is Ready, which a run does not evict.
    pub(super) fn has_last_pod(&self) -> bool {
        self.need == 1 && self.ready == 1 && self.counts().keeps_last_pod()
    }

    /// Follows a new ready pod. A run also protects the pods that a workload has got since its start.
    pub(super) fn note_healing(&mut self) {
        self.need = self.need.max(self.ready.min(self.size()));
        self.may_stop &= self.need < 2;
    }

    /// Returns the name with which a person accepts it as it is.
    pub(super) fn finding(&self) -> String {
        NOT_RECOVERED.at(&self.full_name, "").name()
    }

    /// Returns how long a pod needs until it is Ready, in milliseconds.
    pub(super) fn start_ms(&self) -> u64 {
        self.start.unwrap_or_default() * 1000
    }

    /// Returns how long a new pod must be Ready before it counts, in milliseconds.
    pub(super) fn settle(&self) -> u64 {
        self.controller.min_ready.max(SETTLE).as_millis() as u64
    }
}
