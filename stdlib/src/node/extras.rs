//! The steps of a plan that the upgrade in the Kubernetes documentation does not have. Each has an argument that turns it off, and
//! `docs/how-it-works.md` lists them.

use dsl::program::ArgumentRole;
use dsl::value::Value;
use engine::checkpoint_schedule::CheckpointSchedule;
use engine::claim::ClaimName;
use engine::inventory::Inventory;
use engine::plan::{Plan, Step};
use runtime::session::Session;

use super::service::closed_port::ClosedPort;
use super::service::{self, old_server};
use crate::args::{
    DrainArgs, InstallRuntimeArgs, KubeadmApplyArgs, KubeadmUpgradeArgs, KubeletRestartArgs,
    LeaveServiceArgs, RestartComponentArgs, VerbArgs,
};
use crate::host::Host;

pub use crate::node_test::of_plan::node_ports;

/// The facts about a cluster on which such steps depend, and that its inventory does not have.
#[derive(Clone, Debug, Default)]
pub struct ExtraStepFacts {
    /// See [`address_holder`].
    pub address_holder: Option<String>,
    /// See [`node_ports`].
    pub node_ports: Option<String>,
    /// See [`shortcuts`].
    pub shortcuts: ShortenedKubeadmWaits,
    /// Whether a Service has the type LoadBalancer.
    pub has_balancers: bool,
    /// Whether Cluster Autoscaler or Karpenter runs.
    pub has_autoscaler: bool,
}

/// The idle waits that kup cuts short while kubeadm runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShortenedKubeadmWaits {
    ends_old_server: bool,
    closes_port: bool,
}

/// Returns the steps with work whose arguments turn something on.
fn steps_with<A: VerbArgs>(plan: &Plan, is_on: fn(A) -> bool) -> impl Iterator<Item = &Step> {
    plan.steps.iter().filter(move |step| step.work.is_wanted() && A::of_step(step).is_some_and(is_on))
}

fn has<A: VerbArgs>(plan: &Plan, is_on: fn(A) -> bool) -> bool {
    steps_with(plan, is_on).next().is_some()
}

fn has_on_server<A: VerbArgs>(plan: &Plan, inventory: &Inventory, is_on: fn(A) -> bool) -> bool {
    let mut nodes = steps_with(plan, is_on).filter_map(|step| inventory.nodes.get(step.node.as_deref()?));
    nodes.any(|node| node.control_plane)
}

/// Returns the program that a run of the plan stops to move a virtual address: `keepalived` or `kube-vip`.
pub async fn address_holder(plan: &Plan, session: &Session) -> Option<String> {
    steps_with(plan, |leave: LeaveServiceArgs| leave.hands_over).next()?;
    let ports = session.for_probes().ports;
    let servers = session.inventory.nodes.values().filter(|node| node.control_plane);
    service::shared_holder(&Vec::from_iter(servers.map(|node| Host::on(&ports, node)))).await
}

/// Asks the control plane nodes which shortcuts apply, as the run will.
pub async fn shortcuts(plan: &Plan, session: &Session) -> ShortenedKubeadmWaits {
    let session = session.for_probes();
    let mut found = ShortenedKubeadmWaits::default();
    for step in &plan.steps {
        let Some(upgrade) = KubeadmUpgradeArgs::of_step(step).filter(|_| step.work.is_wanted()) else {
            continue;
        };
        let node = step.node.as_deref().and_then(|name| session.inventory.nodes.get(name));
        let Some(node) = node.filter(|node| node.control_plane) else { continue };
        let host = Host::on(&session.ports, node);

        if upgrade.ends_old_server && !found.ends_old_server {
            found.ends_old_server = old_server::lingering_flags(&host).await.is_some();
        }
        if let Some(apply) = KubeadmApplyArgs::of_step(step) {
            found.closes_port |= ClosedPort::find(&session, &host, &apply).await.is_some();
        }
    }
    found
}

/// Describes the steps, each as words that follow "kup". The one that can do most harm comes first.
pub fn describe(plan: &Plan, inventory: &Inventory, around: &ExtraStepFacts) -> Vec<String> {
    let servers = inventory.nodes.values().filter(|node| node.control_plane);
    let members = servers.clone().filter(|node| node.etcd).count();
    let has_other_server = servers.count() > 1;
    let is_minor_upgrade = plan.steps.iter().any(|step| {
        let is_other_minor = |value: &Value| match (value, &inventory.version) {
            (Value::Version(to), Some(now)) => to.minor() != now.minor(),
            _ => false,
        };
        step.changes()
            && (ClaimName::ApiServer.is_in(&step.ensures) || ClaimName::KubeletInstalled.is_in(&step.ensures))
            && step.args.values().any(is_other_minor)
    });
    let has_checkpoints = plan.has_work() && CheckpointSchedule::of(plan, inventory).is_some();

    let moves_leader = has(plan, |leave: LeaveServiceArgs| leave.moves_leader);
    let lists_members = has_on_server(plan, inventory, |upgrade: KubeadmUpgradeArgs| upgrade.lists_members);
    let stops_gracefully =
        has_on_server(plan, inventory, |restart: KubeletRestartArgs| restart.stops_gracefully);
    let closes_port = has_on_server(plan, inventory, |restart: RestartComponentArgs| restart.closes_port);
    let marks_for_balancers = has(plan, |drain: DrainArgs| drain.marks_for_balancers);
    let marks_for_autoscalers = has(plan, |drain: DrainArgs| drain.marks_for_autoscalers);
    let keeps_limits =
        steps_with(plan, |install: InstallRuntimeArgs| install.keeps_limits).any(Step::changes);
    let tests = plan
        .steps
        .iter()
        .any(|step| step.work.is_wanted() && step.arg(ArgumentRole::Tests) == Some(&Value::Bool(true)));

    let steps = [
        (moves_leader && members > 1, "moves the etcd leader"),
        (lists_members && moves_leader && members > 2 && is_minor_upgrade, "patches `--etcd-servers`"),
        (
            stops_gracefully && has_other_server && is_minor_upgrade,
            "stops static pods before kubelet upgrades",
        ),
        (around.shortcuts.closes_port, "blocks local API connections while etcd restarts"),
        (around.shortcuts.ends_old_server, "stops old API servers"),
        (closes_port && has_other_server, "closes the API server port"),
        (marks_for_balancers && around.has_balancers, "removes nodes from load balancers"),
        (marks_for_autoscalers && around.has_autoscaler, "protects nodes from scale-down"),
        (keeps_limits, "keeps the old runtime's ulimits"),
        (tests || (has_checkpoints && !plan.turns_off("node_test")), "starts test pods"),
    ];
    let mut all = Vec::from_iter(around.address_holder.iter().map(|holder| format!("stops {holder}")));
    all.extend(steps.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_string()));
    all.extend(around.node_ports.iter().map(|ports| format!("connects to {ports}")));
    all
}
