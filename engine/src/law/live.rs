//! The laws during a run. Nodes fail and other tools change versions after a plan was judged. So a step that takes a
//! node out of service, changes a version or needs a drained node is compared with the cluster just before it starts its
//! work. So is an `undo` block. In a rollback, the undo of a step needs a drained node if the step or its `undo` block does.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use dsl::program;
use dsl::value::Version;
use dsl::wording::and_more;

use super::Law;
use super::etcd_quorum::{
    self, ServerProblem, ServerSeverity, commanded, etcd_quorum_conflict, interrupted_by_undo, taken_away,
};
use super::versions::{own_version, server_version};
use crate::claim::ClaimName;
use crate::inventory::{Inventory, Node};
use crate::plan::service::{deleted, kept_out, rejoined, started, stopped, taken_out, upgraded_server};
use crate::plan::{ExpectedWork, Plan, ScopeKind, Step, StepId, Undo};
use crate::problem::{Reason, RootCause};
use crate::version_skew::{ComponentKind, components};

/// The state of the cluster at one moment of a run, as far as the laws need it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveCluster {
    /// The control plane nodes. Empty if a provider manages the control plane.
    pub control_plane: Vec<LiveServer>,
    /// The other members of etcd: those on workers, on separate hosts, and on hosts that kup does not know.
    pub etcd: Vec<LiveServer>,
    /// The servers that the run has stopped on purpose. The laws have judged these outages in the plan.
    pub stopped: BTreeSet<String>,
    /// Whether the API did not answer. Then only the problems of the servers are known.
    pub is_api_silent: bool,
    /// Whether the cluster is so small that each worker can have a new state before it goes out of service.
    pub is_small: bool,
    /// The access that kup lacks to notice a worker that has just failed.
    pub missing_access: Option<String>,
    /// The workers. Those that have left the cluster are not among them.
    pub workers: BTreeSet<String>,
    /// The workers that are not ready, although they were ready when the plan was made.
    pub failed_workers: BTreeSet<String>,
    /// The ready worker with the newest kubelet, and the minor version of this kubelet.
    pub newest_kubelet: Option<(String, u32)>,
    /// The nodes that are not cordoned.
    pub schedulable: BTreeSet<String>,
    /// The nodes that can take the pods of a drained worker, including nodes that have joined during the run.
    pub room: BTreeSet<String>,
}

/// The state of a control plane node, or of a host with a member of etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveServer {
    /// The name of the node.
    pub node: String,
    /// The version of its API server, if it is known.
    pub version: Option<Version>,
    /// Why the node is out of service. `None` if it is in service.
    pub problem: Option<ServerProblem>,
}

/// The facts about the nodes of a run that the laws have before they look at the cluster.
#[derive(Clone, Debug)]
pub(crate) struct LawGuard {
    plan: Arc<Plan>,
    /// The control plane nodes, and the hosts with a member of etcd.
    servers: HashSet<String>,
    /// The workers that the plan deletes.
    leaving: HashSet<String>,
    /// The steps that stop or start static pods, in order.
    stops_and_starts: Vec<StepId>,
    /// Whether the plan restores etcd.
    restores: bool,
}

impl LawGuard {
    pub(crate) fn new(plan: &Arc<Plan>, inventory: &Inventory) -> LawGuard {
        let servers = inventory.nodes.values().filter(|node| etcd_quorum::is_server(node));
        let wanted = || plan.steps.iter().filter(|step| step.work.is_wanted());
        let is_worker = |name: &&str| inventory.nodes.get(*name).is_some_and(|node| !node.control_plane);
        let mut leaving: HashSet<String> =
            wanted().filter_map(deleted).filter(is_worker).map(String::from).collect();
        // The replacement of a single worker is like its reboot.
        if leaving.len() == 1 && wanted().filter_map(rejoined).any(|node| leaving.contains(node)) {
            leaving.clear();
        }
        let stops_or_starts = |id: &StepId| stopped(plan.step(*id)).or(started(plan.step(*id))).is_some();
        LawGuard {
            plan: plan.clone(),
            servers: servers.map(|node| node.name.clone()).collect(),
            leaving,
            stops_and_starts: plan.ids().filter(stops_or_starts).collect(),
            restores: plan.steps.iter().any(|step| step.kind == program::VerbKind::Restore),
        }
    }

    /// Returns whether a node is a control plane node, or has a member of etcd.
    pub(crate) fn is_server(&self, node: &str) -> bool {
        self.servers.contains(node)
    }

    /// Returns the control plane node or the host of etcd that a step can interrupt.
    pub(crate) fn server<'s>(&self, step: &'s Step) -> Option<&'s str> {
        taken_away(step).or_else(|| commanded(step)).filter(|node| self.is_server(node))
    }

    /// Returns whether kup must ask the other servers before a step starts its work.
    pub(crate) fn asks_servers(&self, step: &Step) -> bool {
        self.servers.len() > 1 && self.server(step).is_some()
    }

    /// Returns whether kup must ask the other servers before it undoes a step.
    pub(crate) fn asks_servers_for_undo(&self, step: &Step) -> bool {
        let is_own = interrupted_by_undo(step).is_some_and(|node| self.is_server(node));
        (self.servers.len() > 1 && is_own) || step.undo_block().iter().any(|undo| self.asks_servers(undo))
    }

    /// Returns the servers that the run has stopped on purpose. A restore of etcd is the repair of all servers that it stops, so
    /// they count from the start.
    pub(crate) fn stopped_servers(&self, is_done: &dyn Fn(StepId) -> bool) -> BTreeSet<String> {
        let mut nodes = BTreeSet::new();
        for id in self.stops_and_starts.iter().copied().filter(|id| self.restores || is_done(*id)) {
            let step = self.plan.step(id);
            nodes.extend(stopped(step).map(String::from));
            if let Some(node) = started(step).filter(|_| !self.restores) {
                nodes.remove(node);
            }
        }
        nodes
    }

    /// Returns the worker that a step drains or deletes, if the plan also lets workers leave.
    fn emptied<'s>(&self, step: &'s Step) -> Option<&'s str> {
        let counts = !self.leaving.is_empty() && !step.allows(Law::Budget);
        counts.then(|| kept_out(step).or_else(|| deleted(step))).flatten()
    }

    /// Returns whether a step must be compared with the cluster before it starts its work.
    pub(crate) fn watches(&self, step: &Step) -> bool {
        depends_on_cluster(step) || self.server(step).is_some() || self.emptied(step).is_some()
    }

    /// Returns the conflict of a command of the user with another server that is out of service.
    pub(crate) fn command(&self, id: StepId, step: &Step, cluster: &LiveCluster) -> Option<LawConflict> {
        let plan = &self.plan;
        let node = commanded(step).filter(|node| self.is_server(node))?;
        // A repair often needs a command on a healthy node first. A loop over both nodes is not such a repair.
        let is_repaired = |broken: &str| {
            let is_lane = |lane| matches!(&plan.scope(lane).kind, ScopeKind::Lane { of, .. } if of == broken);
            let mut loops = plan.around(step.scope).filter_map(|scope| plan.lanes(scope));
            let in_loop = loops.any(|each| each.lanes.iter().copied().any(is_lane));
            let changes_it =
                |later: StepId| plan.step(later).changes() && plan.subject(later) == Some(broken);
            !in_loop && plan.ids().skip(id.0 as usize).any(changes_it)
        };
        let mut conflict = etcd_quorum_conflict(step, node, cluster, &is_repaired)?;
        conflict.fix.push_str(
            "; if the command is part of the repair, add `allow one-control-plane-at-a-time \"reason\"` to it and start a new run",
        );
        Some(conflict)
    }

    /// Returns the conflict of a step that would leave no node for the pods. `is_out` returns whether the run has taken a node
    /// out of service. An old state of the cluster can still show workers that have left.
    pub(crate) fn last_worker(
        &self,
        step: &Step,
        cluster: &LiveCluster,
        is_new: bool,
        is_out: &dyn Fn(&str) -> bool,
    ) -> Option<LawConflict> {
        let node = self.emptied(step).filter(|node| cluster.room.contains(*node))?;
        let stays =
            |other: &String| other != node && !is_out(other) && (is_new || !self.leaving.contains(other));
        if cluster.room.iter().any(stays) {
            return None;
        }
        let fix = "add a worker, then run `kup resume`; if the pods can stay Pending, add `allow budget \"reason\"` and start a new run";
        let reason = format!("{node} is the last schedulable worker, and no replacement is Ready");
        Some(LawConflict::new(Law::Budget, reason, fix.to_string()))
    }
}

impl LiveCluster {
    /// Returns the control plane nodes, and the other members of etcd.
    pub(super) fn servers(&self) -> impl Iterator<Item = &LiveServer> {
        self.control_plane.iter().chain(&self.etcd)
    }

    /// Returns why a control plane node or a host of etcd is out of service.
    pub fn problem_of(&self, node: &str) -> Option<&ServerProblem> {
        self.servers().find(|server| server.node == node)?.problem.as_ref()
    }

    /// Returns whether a control plane node or a host of etcd is certainly out of service.
    pub(crate) fn is_broken(&self, node: &str) -> bool {
        self.problem_of(node).is_some_and(|problem| problem.severity != ServerSeverity::Unknown)
    }

    /// Forgets the failed workers that a plan never takes out of service. In a large cluster, some always fail.
    pub(crate) fn forget_others(&mut self, plan: &Plan) {
        if !self.failed_workers.is_empty() {
            let wanted = plan.steps.iter().filter(|step| step.work.is_wanted());
            let own: HashSet<&str> = wanted.filter_map(taken_out).collect();
            self.failed_workers.retain(|worker| own.contains(worker.as_str()));
        }
    }
}

/// The workers that count when a step takes another one out of service.
pub(crate) struct WorkerPlaces<'a> {
    /// How many may be out of service in the `each` of the step. `None` if it is in no `each`.
    pub(crate) batch: Option<usize>,
    /// How many of them the run has taken out of service, including the one of the step.
    pub(crate) taken: usize,
    /// The other workers of the run that have failed.
    pub(crate) failed: Vec<&'a str>,
}

/// The reason why a step must not start its work now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LawConflict {
    pub(crate) law: Law,
    /// The problem, with the name of the node and the law, and its causes.
    pub(crate) reason: Reason,
    /// The suggestion for the user.
    pub(crate) fix: String,
    /// The node whose API server has another version than planned, if this is the problem.
    pub(crate) server: Option<String>,
}

impl LawConflict {
    pub(super) fn new(law: Law, reason: impl Into<Reason>, fix: String) -> LawConflict {
        let with_law = |index, part: &str| match index {
            0 => format!("{part} (safety rule {})", law.name()),
            _ => part.to_string(),
        };
        LawConflict { law, reason: reason.into().map(with_law), fix, server: None }
    }
}

/// Returns the steps that claim to drain each node, in order. These include the tasks of the user.
pub(crate) fn drains(plan: &Plan) -> HashMap<String, Vec<StepId>> {
    let mut drains: HashMap<String, Vec<StepId>> = HashMap::new();
    for id in plan.ids() {
        for node in ClaimName::Drained.subjects_in(&plan.step(id).ensures) {
            drains.entry(node.to_string()).or_default().push(id);
        }
    }
    drains
}

/// Returns whether kup can repeat a drain. If a command of the user drains the node, the user decides how to undo this.
pub(crate) fn is_repeatable(drain: &Step) -> bool {
    drain.undo == Undo::Itself
}

/// Returns the node that must be drained before a step, and before its undo.
pub fn needs_drained(step: &Step) -> Option<&str> {
    let node = ClaimName::Drained.subject_in(&step.needs);
    node.filter(|_| !step.allows(Law::DrainFirst) && !keeps_kubelet_minor(step))
}

/// Returns the node that must be drained before the undo of a step, unless its `undo` block drains it.
pub(crate) fn undo_needs_drained(step: &Step) -> Option<&str> {
    needs_drained(step).or_else(|| {
        let is_lifted = step.lifted_laws().any(|(law, _)| law == Law::DrainFirst.name());
        let before_drain = step.undo_claims().take_while(|claims| !ClaimName::Drained.is_in(&claims.ensures));
        before_drain.filter(|_| !is_lifted).find_map(|claims| ClaimName::Drained.subject_in(&claims.needs))
    })
}

/// Returns whether a step only installs another patch release of a kubelet, which needs no drain.
fn keeps_kubelet_minor(step: &Step) -> bool {
    let ExpectedWork::Change { current, desired } = &step.work else { return false };
    ClaimName::KubeletInstalled.is_in(&step.ensures)
        && minor(current).is_some_and(|current| Some(current) == minor(desired))
}

/// Returns the minor version in the text of a state, if this text is a version.
pub(crate) fn minor(version: &str) -> Option<u32> {
    version.parse::<Version>().ok().map(|version| version.minor)
}

/// Returns whether a step must be compared with the cluster before it starts its work.
pub(super) fn depends_on_cluster(step: &Step) -> bool {
    taken_out(step).is_some() || components(&step.ensures).next().is_some() || needs_drained(step).is_some()
}

/// Returns the conflict of a step with the servers of the cluster. `found` are the states before and after the step, as its
/// check has found them.
pub(crate) fn conflict(step: &Step, found: (&str, &str), cluster: &LiveCluster) -> Option<LawConflict> {
    let outage = taken_away(step).and_then(|node| etcd_quorum_conflict(step, node, cluster, &|_| false));
    outage.or_else(|| forward_skew(step, found, cluster)).or_else(|| {
        let from = minor(found.0)?;
        let to = minor(found.1).filter(|to| *to < from)?;
        newer_kubelet(step, to, cluster)
    })
}

/// Returns the minor version that a verb restores when it undoes its own step, if it is another one. `before` is the minor version
/// that the step has found.
pub(crate) fn restored_minor(step: &Step, before: Option<u32>) -> Option<u32> {
    let has_version = step.undo == Undo::Itself && components(&step.ensures).next().is_some();
    before.filter(|before| has_version && Some(*before) != own_version(step))
}

/// Returns the conflict of a verb that undoes its own step with the cluster. `before` is the minor version that the step has found.
pub(crate) fn own_undo_conflict(
    step: &Step,
    before: Option<u32>,
    cluster: &LiveCluster,
) -> Option<LawConflict> {
    let outage =
        interrupted_by_undo(step).and_then(|node| etcd_quorum_conflict(step, node, cluster, &|_| false));
    outage.or_else(|| {
        let to = restored_minor(step, before)?;
        skew(step, own_version(step), to, cluster).or_else(|| newer_kubelet(step, to, cluster))
    })
}

/// Returns the conflict of a step in an `undo` block with the cluster.
pub(crate) fn undo_block_conflict(step: &Step, cluster: &LiveCluster) -> Option<LawConflict> {
    conflict(step, ("", ""), cluster).or_else(|| newer_kubelet(step, own_version(step)?, cluster))
}

/// Returns the conflict of a step or an undo that takes an API server back to a version that is older than the kubelet of a worker.
fn newer_kubelet(step: &Step, to: u32, cluster: &LiveCluster) -> Option<LawConflict> {
    let server = ClaimName::ApiServer.subject_in(&step.ensures).filter(|_| !step.allows(Law::NoSkew))?;
    let (worker, kubelet) = cluster.newest_kubelet.as_ref().filter(|(_, kubelet)| *kubelet > to)?;
    let reason = format!(
        "{} would move to v1.{to}, but the kubelet on {worker} runs v1.{kubelet}",
        ComponentKind::ApiServer.describe(server)
    );
    let fix = format!("downgrade {worker} to v1.{to} with std/rollback-worker, then run `kup resume`");
    Some(LawConflict::new(Law::NoSkew, reason, fix))
}

/// Returns whether the kubelet of a worker must still go back, because a plan gives the API servers an older version.
/// `has_ended` returns whether a step is done or had no work.
pub fn must_go_back(plan: &Plan, worker: &Node, has_ended: &dyn Fn(StepId) -> bool) -> bool {
    let Some(kubelet) = &worker.kubelet else { return false };
    let lowers_server = |step: &Step| {
        let is_older = own_version(step).is_some_and(|to| to < kubelet.minor);
        is_older && step.changes() && ClaimName::ApiServer.is_in(&step.ensures) && !step.allows(Law::NoSkew)
    };
    let is_open = |id: StepId| {
        let step = plan.step(id);
        let is_own = step.ensures.iter().any(|claim| claim.is(ClaimName::Kubelet, &worker.name));
        is_own && step.changes() && !has_ended(id)
    };
    plan.steps.iter().any(lowers_server) && plan.ids().any(is_open)
}

/// Returns the conflict of a step with the versions of the API servers. Its check has found the states before and after it.
fn forward_skew(step: &Step, (current, desired): (&str, &str), cluster: &LiveCluster) -> Option<LawConflict> {
    skew(step, minor(current), minor(desired).or_else(|| own_version(step))?, cluster)
}

/// Returns the conflict with an API server that has another version than planned, if a step changes the minor version of its
/// components `from` one `to` another.
fn skew(step: &Step, from: Option<u32>, to: u32, cluster: &LiveCluster) -> Option<LawConflict> {
    for (kind, of) in components(&step.ensures) {
        let is_server = cluster.control_plane.iter().any(|server| server.node == of);
        // A server of k3s or RKE2 gets its kubelet and its API server at the same time.
        let is_combined = step.ensures.iter().any(|claim| claim.is(ClaimName::ApiServer, of));

        for server in &cluster.control_plane {
            let Some(version) = server.version.as_ref().map(|version| version.minor) else { continue };
            let is_own = server.node == of;
            // On a control plane node, a kubelet uses the API server of that node.
            if kind == ComponentKind::Kubelet && is_server && (!is_own || is_combined) {
                continue;
            }

            let law = match kind {
                ComponentKind::ApiServer if is_own => Law::OneMinorAtATime,
                ComponentKind::Kubelet if to > version && !is_server => Law::ControlPlaneFirst,
                ComponentKind::ApiServer
                | ComponentKind::Controllers
                | ComponentKind::Kubelet
                | ComponentKind::KubeProxy => Law::NoSkew,
            };
            // A step may reduce a skew that exists before it.
            let accepted = from.map_or(0, |from| kind.skew(from, version));
            if kind.skew(to, version) > accepted && !step.allows(law) {
                return Some(skew_conflict(law, &kind.describe(of), to, server, version));
            }
        }
    }
    None
}

/// Describes the conflict of a component that would get the minor version `to` with a server that runs `version`.
fn skew_conflict(law: Law, component: &str, to: u32, server: &LiveServer, version: u32) -> LawConflict {
    let node = &server.node;
    // Without a connection to its kubelet, the API can show an old version.
    let problem =
        server.problem.as_ref().map_or(String::new(), |problem| format!(", and {}", problem.reason));
    let reason =
        format!("{component} would move to v1.{to}, but the API server on {node} runs v1.{version}{problem}");
    let reason = Reason::from(reason).blaming(RootCause::node(node));
    let fix = format!("find out what changed {node} and fix it, then run `kup resume`");
    LawConflict { server: Some(node.clone()), ..LawConflict::new(law, reason, fix) }
}

/// Returns the later steps that cannot start if a step is skipped, because an API server then keeps its version.
pub fn held_without(plan: &Plan, inventory: &Inventory, skipped: StepId) -> Vec<StepId> {
    let Some(upgraded) = upgraded_server(plan.step(skipped)) else { return Vec::new() };
    let servers = inventory.nodes.values().filter(|node| node.control_plane);
    let control_plane = servers.map(|node| LiveServer {
        node: node.name.clone(),
        version: server_version(node, inventory).filter(|_| node.name == upgraded).cloned(),
        problem: None,
    });
    let cluster = LiveCluster { control_plane: control_plane.collect(), ..LiveCluster::default() };
    let is_held = |id: &StepId| {
        let step = plan.step(*id);
        let found = match &step.work {
            ExpectedWork::Change { current, desired } => (current.as_str(), desired.as_str()),
            ExpectedWork::Runs => ("", ""),
            ExpectedWork::Done(_) | ExpectedWork::Unused(_) | ExpectedWork::NotNeeded(_) => return false,
        };
        *id > skipped && forward_skew(step, found, &cluster).is_some()
    };
    plan.ids().filter(is_held).collect()
}

/// Returns the conflict with workers that have failed and use places of the batch. Without an `each`, there is one place.
pub(crate) fn full_batch(step: &Step, places: &WorkerPlaces<'_>) -> Option<LawConflict> {
    const LAW: Law = Law::Budget;
    let WorkerPlaces { batch, taken, failed } = places;
    if step.allows(LAW) || taken + failed.len() <= batch.unwrap_or(1) {
        return None;
    }
    let first = failed.first()?;
    let who = match and_more(failed.len(), 1) {
        None => format!("{first} is NotReady"),
        Some(more) => format!("{first} {more} are NotReady"),
    };
    let limit = match batch {
        Some(all) => format!("`batch` allows only {all} out of service"),
        None => "without an `each`, only one worker may be out of service".to_string(),
    };
    let reason = Reason::from(format!("{who}, and {limit}")).blaming(RootCause::node(*first));
    let fix =
        format!("repair {first} and run `kup resume`, or exclude it with `kup resume --without {first}`");
    Some(LawConflict::new(LAW, reason, fix))
}
