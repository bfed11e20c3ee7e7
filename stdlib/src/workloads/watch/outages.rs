//! Follows the outages that the run itself causes: from the eviction of a workload's pods until they are Ready again. kup cannot
//! know which pods need a database, so any pod that exits meanwhile may only be waiting for it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::pod_cache::{PodCache, WorkloadId};

/// The bounds of the time after an outage in which its clients still fail. A service between them and the database can be in
/// the kubelet's restart backoff, which grows with the outage.
const SHORTEST_ECHO: Duration = Duration::from_secs(45);
const LONGEST_ECHO: Duration = Duration::from_secs(5 * 60);

#[derive(Clone, Copy)]
struct WorkloadOutage {
    began: Duration,
    ended: Option<Duration>,
}

/// The latest outage of each workload.
#[derive(Default)]
pub(crate) struct WorkloadOutages(BTreeMap<WorkloadId, WorkloadOutage>);

impl WorkloadOutages {
    /// Notes whether a workload is down. An outage begins only if the run has taken its pods, so that a workload which crashes
    /// after its move excuses no other one.
    pub(crate) fn note(&mut self, index: WorkloadId, is_down: bool, is_taken: bool, now: Duration) {
        match self.0.get_mut(&index) {
            Some(WorkloadOutage { ended: ended @ None, .. }) => *ended = (!is_down).then_some(now),
            _ if is_down && is_taken => _ = self.0.insert(index, WorkloadOutage { began: now, ended: None }),
            _ => {}
        }
    }

    /// Returns the other workloads whose outage can make the pods of one exit now.
    pub(crate) fn around(&self, own: WorkloadId, now: Duration) -> impl Iterator<Item = WorkloadId> {
        let is_felt = move |WorkloadOutage { began, ended }: WorkloadOutage| {
            ended.is_none_or(|end| now < end + (end - began).clamp(SHORTEST_ECHO, LONGEST_ECHO))
        };
        self.0
            .iter()
            .filter(move |(index, outage)| **index != own && is_felt(**outage))
            .map(|(index, _)| *index)
    }

    /// Returns when the last outage of another workload has ended.
    pub(crate) fn last_end(&self, own: WorkloadId) -> Option<Duration> {
        self.0.iter().filter(|(index, _)| **index != own).filter_map(|(_, outage)| outage.ended).max()
    }

    /// Returns whether a workload that has left a node is down, and finds no other one.
    pub(crate) fn need_node(&self, pods: &PodCache, node: &str) -> bool {
        let down = self.0.iter().filter(|(_, outage)| outage.ended.is_none());
        down.map(|(index, _)| &pods.workloads[*index])
            .any(|one| one.unschedulable > 0 && one.taken.contains_key(node))
    }
}
