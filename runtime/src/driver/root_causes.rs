//! Handles root causes in the driver: it keeps pods away from broken nodes that are excluded, and looks for
//! lost control plane nodes when a run stops.

use engine::event::Event;
use engine::law::{ServerSeverity, is_server};
use engine::scheduler::Scheduler;

use super::executor::{Executor, no_answer};
use super::within;
use crate::action::StateSources;
use crate::failed_read::retried;

/// How long kup tries to cordon a node that is left out, in milliseconds.
const CORDON_TIMEOUT: u64 = 60_000;

impl Executor {
    /// Cordons the nodes that the run leaves out, if they cannot run pods. Otherwise each drain would send them more.
    pub(super) async fn cordon_broken_nodes(&self, scheduler: &Scheduler) -> Vec<Event> {
        let mut events = Vec::new();
        if !scheduler.has_drains() || !scheduler.state().can_go_forward() {
            return events;
        }

        for node in &self.session.inventory.excluded {
            let was_in_run = scheduler.state().excluded_nodes.contains(node);
            events.extend(self.cordon_if_broken(node, was_in_run, scheduler).await);
        }
        events
    }

    /// Does the same for one node. If this fails, the run continues with a warning. It pauses when pods get stuck there, and names the node.
    pub(super) async fn cordon_if_broken(
        &self,
        node: &str,
        was_in_run: bool,
        scheduler: &Scheduler,
    ) -> Option<Event> {
        let has_failed_test = scheduler.state().node_tests.to_cordon.contains(node);
        let quarantine = self.actions.quarantine.as_ref()?;
        let cordon = retried(&self.session.ports, || {
            quarantine.cordon_if_broken(&self.session, node, was_in_run, has_failed_test)
        });
        let answer = within(&*self.session.ports.clock, CORDON_TIMEOUT, cordon).await;
        match answer.unwrap_or_else(|| Err(no_answer(CORDON_TIMEOUT))) {
            Ok(cordoned) => cordoned.map(|why| Event::NodeCordoned {
                node: node.to_string(),
                why: self.session.secrets.mask(why),
            }),
            Err(failure) => {
                let text = format!("this excluded node may still receive pods: {}", failure.message);
                Some(Event::Warned { node: Some(node.to_string()), text: self.session.secrets.mask(text) })
            }
        }
    }

    /// Returns the control plane nodes and the hosts of etcd that do not answer. Any failure can hide such a node.
    pub(super) async fn lost_servers(&self) -> Vec<String> {
        let nodes = &self.session.inventory.nodes;
        if !nodes.values().any(is_server) {
            return Vec::new();
        }
        let Some(cluster) = self.live_cluster(StateSources::Servers).await else { return Vec::new() };

        let mut lost = Vec::new();
        for server in cluster.control_plane.iter().chain(&cluster.etcd) {
            let Some(problem) = &server.problem else { continue };
            let is_down = problem.reason.cause.as_ref().is_some_and(|cause| cause.is_down);
            // ssh alone can fail too, so the API must agree, if it answers and knows the host.
            let is_unknown_to_api =
                cluster.is_api_silent || nodes.get(&server.node).is_some_and(|node| node.outside_cluster);
            if is_down && (problem.severity != ServerSeverity::Unknown || is_unknown_to_api) {
                lost.push(server.node.clone());
            }
        }
        lost
    }
}
