//! Tells a run which outages its plan has announced, and how full the cluster was.

use engine::workloads::PlannedRoom;

use super::cluster::ForecastCluster;
use super::impact;
use super::timeline::TimelineEffects;

impl ForecastCluster {
    /// `all` has a timeline for each pace, the usual one first.
    pub(super) fn planned_room(&self, all: &[&TimelineEffects]) -> PlannedRoom {
        let mut room = PlannedRoom::default();
        for pod in &self.pods {
            room.usage
                .entry(self.workloads[pod.workload].full_name.clone())
                .or_default()
                .add(pod.requests.usage());
        }

        for (index, impact) in impact::by_workload(self, all) {
            // A restart on another node is a much shorter outage than a wait for room. The plan shows the usual pace.
            let has_place = !all[0].workloads[index].lacks_room;
            room.lowest.insert(
                self.workloads[index].full_name.clone(),
                impact.at_worst.max(has_place.into()) as u32,
            );
        }
        room
    }
}
