//! The steps of a plan that the upgrade in the Kubernetes documentation does not have. Each has an argument that turns it off, and
//! `docs/control-plane-steps.md` lists them.

use engine::checkpoint_schedule::Schedule;
use engine::claim::Name;
use engine::plan::{Plan, Step};
use runtime::session::Session;

use super::service;
pub use crate::node_test::of_plan::node_ports;
use crate::verb::*;

/// The facts about a cluster on which such steps depend, and that its inventory does not have.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// See [`address_holder`].
    pub address_holder: Option<String>,
    /// See [`node_ports`].
    pub node_ports: Option<String>,
    /// Whether a Service has the type LoadBalancer.
    pub has_balancers: bool,
    /// Whether Cluster Autoscaler or Karpenter runs.
    pub has_autoscaler: bool,
}

fn steps_with<'p>(plan: &'p Plan, argument: &'p str) -> impl Iterator<Item = &'p Step> {
    let is_on = move |step: &&Step| step.args.get(argument) == Some(&Value::Bool(true));
    plan.steps.iter().filter(|step| step.work.is_wanted()).filter(is_on)
}

/// Returns the program that a run of the plan stops to move a virtual address: `keepalived` or `kube-vip`.
pub async fn address_holder(plan: &Plan, session: &Session) -> Option<String> {
    steps_with(plan, "hands_over").next()?;
    let ports = session.for_probes().ports;
    let servers = session.inventory.nodes.values().filter(|node| node.control_plane);
    service::shared_holder(&Vec::from_iter(servers.map(|node| Host::on(&ports, node)))).await
}

/// Describes the steps, each as words that follow "kup". The one that can do most harm comes first.
pub fn describe(plan: &Plan, inventory: &Inventory, around: &Surroundings) -> Vec<String> {
    let has = |argument: &str| steps_with(plan, argument).next().is_some();
    let node_of = |step: &Step| inventory.nodes.get(step.node.as_deref()?);
    let on_server = |argument: &str| {
        steps_with(plan, argument).any(|step| node_of(step).is_some_and(|node| node.control_plane))
    };
    let servers = inventory.nodes.values().filter(|node| node.control_plane);
    let members = servers.clone().filter(|node| node.etcd).count();
    let has_other_server = servers.count() > 1;
    let is_minor_upgrade = plan.steps.iter().any(|step| {
        let is_other_minor = |value: &Value| match (value, &inventory.version) {
            (Value::Version(to), Some(now)) => to.minor() != now.minor(),
            _ => false,
        };
        step.changes()
            && (Name::ApiServer.is_in(&step.ensures) || Name::KubeletInstalled.is_in(&step.ensures))
            && step.args.values().any(is_other_minor)
    });
    let has_checkpoints = plan.has_work() && Schedule::of(plan, inventory).is_some();

    let steps = [
        (has("moves_leader") && members > 1, "moves etcd's leader"),
        (
            on_server("lists_members") && has("moves_leader") && members > 2 && is_minor_upgrade,
            "patches `--etcd-servers`",
        ),
        (
            on_server("stops_gracefully") && has_other_server && is_minor_upgrade,
            "stops static pods before a new kubelet",
        ),
        (on_server("ends_old_server"), "ends old API servers"),
        (on_server("closes_port") && has_other_server, "closes the port of an API server"),
        (has("marks_for_balancers") && around.has_balancers, "takes nodes out of load balancers"),
        (has("marks_for_autoscalers") && around.has_autoscaler, "marks nodes for the autoscaler"),
        (steps_with(plan, "keeps_limits").any(Step::changes), "keeps the limits of the old runtime"),
        (has("tests") || (has_checkpoints && !plan.turns_off("node_test")), "starts test pods"),
    ];
    let mut all = Vec::from_iter(around.address_holder.iter().map(|holder| format!("stops {holder}")));
    all.extend(steps.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_string()));
    all.extend(around.node_ports.iter().map(|ports| format!("connects to {ports}")));
    all
}
