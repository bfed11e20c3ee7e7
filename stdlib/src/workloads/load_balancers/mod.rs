//! Excludes a drained node from the load balancers of Services, whenever other nodes can serve each of them. kup applies this rule
//! before the cordon, before each pass of evictions, when the node is empty, and every few seconds until the uncordon.

mod services;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use engine::claim::ClaimName;
use engine::plan::{Step, StepId};
use engine::problem::{Failure, RootCause};
use engine::workloads::{NewWorkloadNotes, TrafficState, returned_node};
use runtime::action::Context;
use runtime::step_warnings::warn_in_step;
use serde_json::Value as Json;

use self::services::{
    BackendNodes, LoadBalancerServices, OtherBackends, group_that_needs, is_leaving, read_balancers,
    serving_groups,
};
use super::wait::obstacle::WaitObstacle;
use super::watch::{WorkloadWatch, lock};
use crate::api::{self, LiveNode, NO_TRAFFIC};
use crate::finding::NOT_RECOVERED;
use crate::scheduling::{balancers, node_marks};
use crate::verb::Result;

/// How often kup checks which nodes serve.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Takes drained nodes out of the load balancers of Services.
pub(crate) struct LoadBalancers {
    watch: Arc<WorkloadWatch>,
    services: OnceLock<LoadBalancerServices>,
    /// The wall time at which a node left the load balancers late, until its drain has seen this.
    excluded_at: Mutex<HashMap<String, Duration>>,
}

impl LoadBalancers {
    pub(crate) fn new(watch: Arc<WorkloadWatch>) -> LoadBalancers {
        LoadBalancers { watch, services: OnceLock::new(), excluded_at: Mutex::default() }
    }

    /// Returns the Services, which kup reads only once. The caller holds the lock for reads.
    pub(crate) async fn services(&self) -> Result<&LoadBalancerServices> {
        if let Some(known) = self.services.get() {
            return Ok(known);
        }
        let read = read_balancers(&self.watch).await?;
        Ok(self.services.get_or_init(|| read))
    }

    /// Returns the Services that get traffic from a load balancer.
    pub(crate) async fn with_address(&self) -> Result<Vec<Json>> {
        let _lock = self.watch.reads.lock().await;
        let all = self.services().await?.services.iter();
        Ok(all.filter(|service| balancers::has_address(service)).cloned().collect())
    }

    /// Decides about a node before its cordon. Returns `None` if it is in no load balancer that kup knows of.
    pub(crate) async fn before_cordon(
        &self,
        node: &LiveNode,
        all: &LoadBalancerServices,
        may_exclude: bool,
    ) -> Result<Option<TrafficState>> {
        if may_exclude && all.is_forbidden {
            let text = "kup is not allowed to list Services, so it does not remove nodes from load balancers";
            self.watch.state().warn(text.to_string());
        }
        // kubeadm labels control plane nodes permanently.
        if node.has_marks.contains(&NO_TRAFFIC) {
            return Ok(node_marks::own(node).any(|key| key == NO_TRAFFIC).then_some(TrafficState::Excluded));
        }
        if all.services.is_empty() {
            return Ok(None);
        }
        if !may_exclude {
            return Ok(Some(TrafficState::Unmanaged));
        }

        let Some(groups) = serving_groups(&self.watch, all).await? else {
            return Ok(Some(TrafficState::Unmanaged));
        };
        let service =
            group_that_needs(&self.watch, &node.name, &groups, &mut OtherBackends::staying()).await?;
        Ok(Some(service.map_or(TrafficState::Excluded, TrafficState::NeededBy)))
    }

    /// Decides again about a node that a Service has needed. Returns when it left the load balancers, if that was since the last call.
    pub(crate) async fn exclude_during_drain(&self, node: &str) -> Result<Option<Duration>> {
        if self.needed_by(node).is_some() {
            let _lock = self.watch.decisions.lock().await;
            if let Some(groups) = self.current_groups().await? {
                self.exclude_if_spare(node, &groups).await?;
            }
        }
        Ok(lock(&self.excluded_at).remove(node))
    }

    /// Delays the drain of a Service's last serving node before a reboot, until the other drained nodes are back. Only a node whose
    /// drain has not begun waits, so no two nodes wait for each other. The caller holds the lock for decisions.
    pub(crate) async fn obstacle_to_reboot(
        &self,
        cx: &Context,
        node: &str,
        drain: StepId,
    ) -> Result<Option<WaitObstacle>> {
        let Some(other) = self.node_to_await(node) else { return Ok(None) };
        if cx.repairs_node
            || self.watch.settings.only_warns_at(node)
            || !self.reboots_and_returns(node, drain)
        {
            return Ok(None);
        }
        let Some(service) = self.served_only_by(node).await? else { return Ok(None) };

        let place = service.replace('/', "/Service/");
        if cx.accepted.contains(&NOT_RECOVERED.at(&place, "").name()) {
            return Ok(None);
        }
        let reason =
            format!("the LoadBalancer Service {service} needs {node} while {other} is out of service");
        Ok(Some(WaitObstacle::other(&place, reason)))
    }

    /// Returns a drained node that will return to the load balancers, unless the drain of `node` has begun.
    fn node_to_await(&self, node: &str) -> Option<String> {
        let state = self.watch.state();
        if state.notes.goes_back || state.notes.nodes.contains_key(node) {
            return None;
        }
        for (other, note) in &state.notes.nodes {
            let returns =
                state.notes.traffic.get(other).is_some_and(|traffic| *traffic != TrafficState::Unmanaged);
            if returns && (!note.is_back || state.waits.contains_key(other)) {
                return Some(other.clone());
            }
        }
        None
    }

    /// Returns false for a playbook that drains all nodes before it returns one.
    fn reboots_and_returns(&self, node: &str, drain: StepId) -> bool {
        let plan = &self.watch.plan;
        let mut lane =
            plan.ids().skip(drain.0 as usize).take_while(|id| plan.nodes_of(*id).any(|own| own == node));
        lane.any(|id| plan.step(id).changes() && ClaimName::Kernel.is_in(&plan.step(id).ensures))
            && lane.any(|id| returned_node(plan, id) == Some(node))
    }

    /// Returns a Service that only some nodes can serve, if this node is the last of them.
    async fn served_only_by(&self, node: &str) -> Result<Option<String>> {
        let mut groups = self.current_groups().await?.unwrap_or_default();
        groups.retain(BackendNodes::is_limited);
        group_that_needs(&self.watch, node, &groups, &mut OtherBackends::staying()).await
    }

    /// Warns if the reboot of an empty node will take a Service down, as with the last pod of an ingress DaemonSet. Fails if the run
    /// has excluded nodes, which the user may have counted on.
    pub(crate) async fn check_last_serving_node(&self, cx: &Context, node: &str) -> Result<()> {
        let reboots =
            |step: &Step| step.changes() && ClaimName::Kernel.subject_in(&step.ensures) == Some(node);
        if self.needed_by(node).is_none() || !self.watch.plan.steps.iter().any(reboots) {
            return Ok(());
        }
        let Some(service) = self.served_only_by(node).await? else { return Ok(()) };

        let text =
            format!("only {node} can serve the LoadBalancer Service {service}, so a reboot takes it down");
        let place = service.replace('/', "/Service/");
        let finding =
            NOT_RECOVERED.at(&place, &text).with_hint("fix the excluded nodes, then run std/release");
        let goes_back = self.watch.state().notes.goes_back || cx.repairs_node;
        let may_continue =
            goes_back || self.watch.settings.only_warns_at(node) || cx.accepted.contains(&finding.name());
        if may_continue || cx.inventory.excluded.is_empty() {
            warn_in_step(text);
            return Ok(());
        }
        let failure = Failure { findings: vec![finding.clone()], pauses: true, ..Failure::last(text) };
        Err(failure.with_hint(finding.hint).blaming(RootCause::workload(place).lasting().blocking(node)))
    }

    /// Keeps applying the rule to all drained nodes.
    pub(crate) async fn guard_traffic(&self) {
        if self.watch.drains.is_empty() {
            return;
        }
        loop {
            self.watch.await_work().await;
            self.watch.sleep(POLL_INTERVAL).await;
            if let Err(failure) = self.update_exclusions().await {
                tracing::debug!(failure.message, "kup does not know whether the load balancers need a node");
            }
        }
    }

    async fn update_exclusions(&self) -> Result<()> {
        let mut nodes: Vec<String> = self.watch.state().notes.nodes.keys().cloned().collect();
        nodes.retain(|node| is_leaving(&self.watch, node) || self.needed_by(node).is_some());
        if nodes.is_empty() {
            return Ok(());
        }

        let _lock = self.watch.decisions.lock().await;
        let Some(groups) = self.current_groups().await? else { return Ok(()) };
        let mut others = OtherBackends::serving();
        for node in &nodes {
            if let Some(service) = self.needed_by(node) {
                // A DaemonSet pod is down while its node reboots, and must receive traffic as soon as it is back.
                if !groups.iter().any(|group| group.is_outage_of(&service)) {
                    self.exclude_if_spare(node, &groups).await?;
                }
            } else if let Some(service) = group_that_needs(&self.watch, node, &groups, &mut others).await?
                && node_marks::return_to_balancers(&self.watch.kube, node).await?
            {
                // One node may be enough, so the others wait for the next pass.
                self.record_traffic(node, TrafficState::NeededBy(service));
                break;
            }
        }
        Ok(())
    }

    /// Labels a node unless a Service needs it. The caller holds the lock for decisions.
    async fn exclude_if_spare(&self, node: &str, groups: &[BackendNodes]) -> Result<()> {
        if is_leaving(&self.watch, node) {
            return Ok(());
        }
        if let Some(service) =
            group_that_needs(&self.watch, node, groups, &mut OtherBackends::staying()).await?
        {
            self.record_traffic(node, TrafficState::NeededBy(service));
            return Ok(());
        }

        // The label can exist already, after a crash or a lost response.
        let Some(live) = api::find_live_node(&self.watch.kube, node).await? else { return Ok(()) };
        let label = BTreeSet::from([NO_TRAFFIC.to_string()]);
        if live.has_marks.contains(&NO_TRAFFIC) || node_marks::add(&self.watch.kube, node, &label).await? {
            lock(&self.excluded_at).insert(node.to_string(), self.watch.wall());
            self.record_traffic(node, TrafficState::Excluded);
        }
        Ok(())
    }

    async fn current_groups(&self) -> Result<Option<Vec<BackendNodes>>> {
        let _lock = self.watch.reads.lock().await;
        serving_groups(&self.watch, self.services().await?).await
    }

    /// Returns the Service for which a drained node is still in the load balancers.
    fn needed_by(&self, node: &str) -> Option<String> {
        let state = self.watch.state();
        let TrafficState::NeededBy(service) = state.notes.traffic.get(node)? else { return None };
        if state.notes.nodes.get(node)?.is_back { None } else { Some(service.clone()) }
    }

    fn record_traffic(&self, node: &str, traffic: TrafficState) {
        let mut state = self.watch.state();
        if state.notes.traffic.get(node) != Some(&traffic) {
            let noted = NewWorkloadNotes {
                node: node.to_string(),
                traffic: Some(traffic),
                ..NewWorkloadNotes::default()
            };
            self.watch.record(&mut state, noted);
        }
    }
}
