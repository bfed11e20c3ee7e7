//! Records what happens in each drain of a timeline, and describes it as a [`DrainForecast`].

use std::collections::{BTreeMap, BTreeSet};

use dsl::value::duration;
use engine::problem::{Advice, Reason};
use indexmap::IndexMap;

use super::Timeline;
use crate::drain_forecast::cluster::ForecastCluster;
use crate::drain_forecast::ids::{BudgetId, DrainId, NodeId, PodId, WorkloadIndex};
use crate::drain_forecast::{DelayCause, DrainForecast, DrainStep, DrainVerdict, ForecastShortage};
use crate::node::drain::filters::{allow_emptydir, allow_unmanaged};

/// From how many seconds on a grace period is worth a warning. Most pods end long before theirs.
const LONG_GRACE: u64 = 600;

/// From how many milliseconds on a wait for workloads is worth a line in the plan.
const LONG_WAIT: u64 = 60_000;

/// What has happened in a drain so far.
#[derive(Default)]
pub(super) struct DrainRecord {
    /// Its `ms` has only the waits for budgets until the timeline ends.
    pub(super) forecast: DrainForecast,
    pub(super) node: NodeId,
    /// Whether the node takes pods again after this drain.
    pub(super) comes_back: bool,
    pub(super) timeout: u64,
    pub(super) times_out: bool,
    /// The longest grace period of the evicted pods, in seconds.
    pub(super) grace: u64,
    /// The longest start of a pod that has started before the old one was evicted.
    pub(super) surge_ms: u64,
    /// How long it has waited for Jobs.
    pub(super) jobs_ms: u64,
    /// The budgets that have kept pods on the node.
    pub(super) kept_by: BTreeSet<BudgetId>,
    /// The last workload for which kup has waited.
    pub(super) awaited: Option<WorkloadIndex>,
    /// The workload at which the run pauses, because its pods find no node.
    pub(super) paused_by: Option<WorkloadIndex>,
    /// The shortages by workload.
    pub(super) short: IndexMap<WorkloadIndex, ForecastShortage>,
}

impl DrainRecord {
    /// Records that a pod blocks the drain, and that no change of a budget helps.
    pub(super) fn block(&mut self, pod: &str, text: &str, fix: Advice) {
        let DrainForecast { verdict, causes, .. } = &mut self.forecast;
        *verdict = DrainVerdict::Blocked;

        let pod = pod.to_string();
        match causes.iter_mut().find(|cause| cause.text == text) {
            Some(cause) => cause.pods.push(pod),
            None => {
                causes.push(DelayCause { text: text.into(), pods: vec![pod], fix, ..DelayCause::default() })
            }
        }
    }

    /// Records the pods that the drain refuses before its first eviction.
    pub(super) fn note_refusals(&mut self, cluster: &ForecastCluster, pods: &[PodId], options: &DrainStep) {
        let rules = [(options.emptydir, allow_emptydir()), (options.unmanaged, allow_unmanaged())];
        for pod in pods.iter().map(|pod| &cluster.pods[*pod]) {
            for ((is_allowed, fix), why) in rules.iter().zip(&pod.refusals) {
                if !is_allowed && let Some(why) = why {
                    self.block(&pod.name, why, fix.clone());
                }
            }
        }
        self.forecast.causes.sort_by(|one, other| one.text.cmp(&other.text));
    }

    /// Returns what slows the drain down.
    fn delays(&self, cluster: &ForecastCluster) -> Vec<String> {
        let mut texts: Vec<String> =
            self.kept_by.iter().map(|budget| cluster.budgets[*budget].delay()).collect();
        if let Some(workload) = self.paused_by {
            texts.push(format!(
                "the run pauses because pods of {} stay Pending",
                cluster.workloads[workload].name
            ));
        } else if self.forecast.waits_ms >= LONG_WAIT
            && let Some(workload) = self.awaited
        {
            texts.push(format!("it waits for new pods of {}", cluster.workloads[workload].name));
        }

        // Name each different reason for which new pods cannot start.
        let waiting = if self.comes_back {
            "some pods stay Pending until the node is back"
        } else {
            "some pods cannot be rescheduled"
        };
        let whys: BTreeSet<&str> = self.short.values().map(|shortage| shortage.why.as_str()).collect();
        for why in whys.into_iter().filter(|why| !why.is_empty()) {
            texts.push(Reason::from(waiting).because(why).to_string());
        }

        if self.grace >= LONG_GRACE {
            texts.push(format!("pods may take {} to terminate", duration(self.grace * 1000)));
        }
        if self.times_out || self.grace * 1000 > self.timeout {
            texts.push(format!("it may exceed its {}m timeout", self.timeout / 60_000));
        }
        texts
    }

    fn conclude(mut self, cluster: &ForecastCluster) -> DrainForecast {
        self.forecast.waits_ms += self.surge_ms;
        if self.forecast.verdict == DrainVerdict::Blocked {
            self.forecast.ms = 0;
        } else {
            self.forecast.ms += self.grace * 1000;
            for text in self.delays(cluster) {
                self.forecast.verdict = DrainVerdict::Slow;
                self.forecast.causes.push(DelayCause { text, ..DelayCause::default() });
            }
        }

        self.forecast.waits_ms += self.jobs_ms;
        DrainForecast { short: self.short.into_values().collect(), ..self.forecast }
    }
}

impl Timeline {
    /// Records that a workload is short of pods during a drain, and returns this shortage.
    pub(super) fn note_shortage(
        &mut self,
        record: DrainId,
        workload: WorkloadIndex,
    ) -> &mut ForecastShortage {
        let counts = &self.cluster.workloads[workload];
        let shortage = self.records[record].short.entry(workload).or_insert_with(|| ForecastShortage {
            workload: counts.name.clone(),
            ready: counts.ready,
            wanted: counts.size(),
            why: String::new(),
            ms: counts.start_ms(),
            lasts_ms: 0,
            cordoned: String::new(),
        });
        shortage.ready = shortage.ready.min(counts.ready);
        shortage
    }

    /// Returns the forecast of each drain, after the run has ended.
    pub(super) fn conclude_drains(&mut self) -> Vec<DrainForecast> {
        self.note_cordoned();
        std::mem::take(&mut self.records).into_iter().map(|record| record.conclude(&self.cluster)).collect()
    }

    /// Finds the workloads that are still short of pods after the run, because a drained node stays cordoned.
    fn note_cordoned(&mut self) {
        let mut cordoned: BTreeMap<NodeId, String> = BTreeMap::new();
        for record in &self.records {
            if !self.cluster.placement.nodes[record.node].comes_back {
                cordoned.insert(record.node, record.forecast.node.clone());
            }
        }

        for (node, name) in cordoned {
            // Only the pods count that could start if a person uncordoned the node.
            self.cluster.placement.nodes[node].is_out = false;
            for pod in self.unschedulable.iter().map(|pod| &self.cluster.pods[*pod]) {
                let mut shortages =
                    self.records.iter_mut().rev().filter_map(|record| record.short.get_mut(&pod.workload));
                if self.cluster.placement.fits(&pod.demand, node)
                    && let Some(last) = shortages.find(|shortage| !shortage.why.is_empty())
                {
                    last.cordoned.clone_from(&name);
                }
            }
        }
    }
}
