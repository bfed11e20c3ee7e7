//! Asks all members of etcd and all API servers whether they work now. Their mirror pods cannot show this: a kubelet reports
//! through the API server of its node, which needs the member of that node. If either fails, the pods stay Ready.

use std::cmp::Reverse;
use std::time::Duration;

use engine::inventory::{Inventory, Node};
use engine::law::{ServerProblem, ServerSeverity, is_server, takes_server_away};
use engine::plan::Plan;
use engine::problem::root_cause::RootCauseKind;
use engine::problem::{Failure, Reason, RootCause};
use futures::future::join_all;
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::port::Ports;

use super::probe::{self, Symptom};
use crate::api;
use crate::components::component::SERVER;
use crate::components::etcd::cluster::EtcdClient;
use crate::host::{Host, failure, rancher};
use crate::verb::{HealthProblem, Result, first_of};

/// The timeout for the members on hosts that kup does not know.
const TIMEOUT: Duration = Duration::from_secs(8);

/// For how many seconds the API may fail because its only server starts.
const START_SECONDS: u64 = 60;

/// The problems by the name of the node. A member on a host that kup does not know has its own name.
pub(crate) type ServerProblems = IndexMap<String, ServerProblem>;

/// What the API shows. It decides between the possible meanings of a missing answer.
pub(crate) struct ApiView<'a> {
    /// Whether the API has just answered.
    pub(crate) answers: bool,
    /// Returns whether the API shows that a node is not ready, or has left the cluster.
    pub(crate) is_down: &'a (dyn Fn(&Node) -> bool + Sync),
}

/// Returns whether kup can ask the member of a node with etcdctl. k3s and RKE2 install none. Their API server uses only the
/// member of its own node, so its answer includes this member.
fn has_etcdctl(node: &Node) -> bool {
    node.etcd && rancher::distribution(node).is_none()
}

/// Returns whether kup knows where the API server of a node listens. If the API shows the static pod of one API server, the
/// others are static pods too, even if they are missing.
fn has_known_server(node: &Node, inventory: &Inventory) -> bool {
    let has_static_pods = || inventory.nodes.values().any(|other| other.apiserver.is_some());
    node.control_plane
        && (node.programs.contains_key(SERVER) || rancher::distribution(node).is_some() || has_static_pods())
}

/// Asks some servers, and then the members of etcd that are on none of them. Each server gets its worst problem.
pub(crate) async fn ask(
    ports: &Ports,
    inventory: &Inventory,
    nodes: &[&Node],
    api: &ApiView<'_>,
) -> ServerProblems {
    let answers = ServerAnswers::of(ports, inventory, nodes).await;
    let mut problems = answers.problems(api);
    for (name, problem) in answers.other_members().await {
        add(&mut problems, &name, problem);
    }
    problems
}

/// Returns the worst problem of the servers of the cluster. A node that has left the cluster does not count.
pub(crate) async fn check_all(cx: &Context) -> Result<HealthProblem> {
    let kube = api::client(&cx.ports)?;
    let view = ApiView { answers: false, is_down: &|_| false };
    let mut nodes: Vec<&Node> = cx.inventory.nodes.values().filter(|node| is_server(node)).collect();
    let mut problems = ask(&cx.ports, &cx.inventory, &nodes, &view).await;
    let mut gone = Vec::new();
    for node in nodes.iter().filter(|node| !node.outside_cluster && problems.contains_key(&node.name)) {
        if matches!(api::find_live_node(&kube, &node.name).await, Ok(None)) {
            gone.push(&node.name);
        }
    }
    // etcd can still count the member of such a node.
    if !gone.is_empty() {
        nodes.retain(|node| !gone.contains(&&node.name));
        problems = ask(&cx.ports, &cx.inventory, &nodes, &view).await;
    }
    Ok(worst(problems))
}

/// Returns the problem of the member and the API server on one node, if it has them.
pub(crate) async fn check_one(cx: &Context, node: &Node) -> HealthProblem {
    let view = ApiView { answers: false, is_down: &|_| false };
    worst(ServerAnswers::of(&cx.ports, &cx.inventory, &[node]).await.problems(&view))
}

/// Returns the reason of a wait whose request has failed. If the API fails for long and the cluster has only one server, this
/// asks that server for the cause. One of several servers can fail because of the others. `since` keeps the second of the first
/// error.
pub(crate) async fn explain_outage(cx: &Context, reason: Reason, since: &mut Option<u64>) -> Reason {
    let is_of_api = reason.cause.as_ref().is_some_and(|cause| cause.kind == RootCauseKind::Cluster);
    let nodes: Vec<&Node> = cx.inventory.nodes.values().filter(|node| is_server(node)).collect();
    let now = cx.ports.clock.wall().as_secs();
    // An expired certificate or a missing right is the cause itself.
    if !is_of_api
        || reason.is_lasting()
        || nodes.len() != 1
        || now < *since.get_or_insert(now) + START_SECONDS
    {
        return reason;
    }

    let view = ApiView { answers: false, is_down: &|_| false };
    let mut problems = ServerAnswers::of(&cx.ports, &cx.inventory, &nodes).await.problems(&view);
    problems.retain(|_, problem| problem.severity != ServerSeverity::Unknown);
    reason.because(worst(problems).unwrap_or_default())
}

/// Returns the warnings of a plan that takes a server away, about the components that kup cannot ask before.
pub fn unasked(plan: &Plan, inventory: &Inventory) -> Vec<String> {
    let warnings = blind_spots(inventory);
    if warnings.is_empty() || !takes_server_away(plan, inventory) { Vec::new() } else { warnings }
}

fn blind_spots(inventory: &Inventory) -> Vec<String> {
    let names = |has: &dyn Fn(&Node) -> bool| -> Vec<String> {
        inventory.nodes.values().filter(|node| has(node)).map(|node| node.name.clone()).collect()
    };
    let members = names(&|node| node.etcd);
    if inventory.cluster.is_empty() {
        let text = "without a kubeconfig, kup does not check etcd health before it changes an etcd host; \
                    add `wait healthy etcd` before each such step";
        return Vec::from_iter((members.len() > 1).then(|| text.to_string()));
    }
    let mut warnings = Vec::new();
    let servers = names(&|node| node.control_plane);
    // A single server of k3s has SQLite by default.
    let has_sqlite = servers.len() == 1 && rancher::distribution(&inventory.nodes[&servers[0]]).is_some();
    if members.is_empty() && !servers.is_empty() && !has_sqlite {
        warnings.push(
            "no etcd hosts are known, so kup cannot check etcd health before it takes a control plane \
             node out of service; list them with the role `etcd` in a hosts file (`--hosts FILE`)"
                .to_string(),
        );
    }
    let closed_members = names(&|node| node.etcd && !has_etcdctl(node) && !node.control_plane);
    if !closed_members.is_empty() {
        let nodes = first_of(&closed_members, 5);
        warnings.push(format!(
            "kup cannot check etcd on {nodes}, because there is neither etcdctl nor an API server; it only checks the kubelet"
        ));
    }
    let closed_servers = names(&|node| node.control_plane && !has_known_server(node, inventory));
    if !closed_servers.is_empty() && servers.len() > 1 {
        let nodes = first_of(&closed_servers, 5);
        warnings.push(format!(
            "kup cannot check the API server on {nodes}, because it is neither a static pod nor a known \
             systemd unit; set `units` in a hosts file"
        ));
    }
    warnings
}

/// The answers of some servers.
struct ServerAnswers<'n> {
    members: Vec<(&'n Node, Result<EtcdClient, Symptom>)>,
    api_servers: Vec<(&'n Node, Result<(), Symptom>)>,
}

impl<'n> ServerAnswers<'n> {
    async fn of(ports: &Ports, inventory: &Inventory, nodes: &[&'n Node]) -> ServerAnswers<'n> {
        let mut members = Vec::new();
        let mut api_servers = Vec::new();
        for node in nodes.iter().copied() {
            if has_etcdctl(node) {
                members.push(async move { (node, probe::member(Host::on(ports, node)).await) });
            }
            if has_known_server(node, inventory) {
                api_servers
                    .push(async move { (node, probe::api_server(&Host::on(ports, node), node).await) });
            }
        }
        let (members, api_servers) = futures::join!(join_all(members), join_all(api_servers));
        ServerAnswers { members, api_servers }
    }

    /// Returns the worst problem of each server. Answers that contradict other evidence prove nothing: kup may use the wrong
    /// address or certificate. They must not look like a broken server, which a step may take away to repair it.
    fn problems(&self, api: &ApiView<'_>) -> ServerProblems {
        let symptoms = || self.members.iter().filter_map(|(_, answer)| answer.as_ref().err());
        let has_healthy_member = symptoms().count() < self.members.len();
        let has_quorum = has_healthy_member || self.api_servers.iter().any(|(_, answer)| answer.is_ok());
        let lost = symptoms().filter(|symptom| matches!(symptom, Symptom::Silent(_) | Symptom::Failing(_)));
        let doubts_members = has_quorum && 2 * lost.count() >= self.members.len();
        let is_silent = |answer: &Result<(), Symptom>| matches!(answer, Err(Symptom::Silent(_)));
        let doubts_servers = api.answers && self.api_servers.iter().all(|(_, answer)| is_silent(answer));
        let mut problems = ServerProblems::new();
        for (node, answer) in &self.members {
            let Err(symptom) = answer else { continue };
            let severity = match symptom {
                Symptom::Silent(_) | Symptom::Failing(_) if doubts_members => ServerSeverity::Unknown,
                Symptom::Silent(_) => ServerSeverity::Member,
                Symptom::Failing(_) if has_healthy_member => ServerSeverity::Member,
                Symptom::Failing(_) | Symptom::Alarm(_) => ServerSeverity::Etcd,
                Symptom::Unreachable(_) | Symptom::Unknown(_) => ServerSeverity::Unknown,
            };
            add(&mut problems, &node.name, describe(node, "etcd", symptom, severity, api));
        }
        for (node, answer) in &self.api_servers {
            let Err(symptom) = answer else { continue };
            let severity = match symptom {
                Symptom::Silent(_) if doubts_servers => ServerSeverity::Unknown,
                Symptom::Silent(_) | Symptom::Failing(_) | Symptom::Alarm(_) => ServerSeverity::ApiServer,
                Symptom::Unreachable(_) | Symptom::Unknown(_) => ServerSeverity::Unknown,
            };
            add(&mut problems, &node.name, describe(node, SERVER, symptom, severity, api));
        }
        problems
    }

    /// Returns the problems of the members that etcd has on other hosts. They count for the quorum too.
    async fn other_members(&self) -> Vec<(String, ServerProblem)> {
        let Some(etcd) = self.members.iter().find_map(|(_, answer)| answer.as_ref().ok()) else {
            return Vec::new();
        };
        let late = || Failure::transient(format!("{} did not respond in time", etcd.host.name));
        let asked = tokio::time::timeout(TIMEOUT, self.unhealthy_others(etcd)).await;
        match asked.unwrap_or_else(|_| Err(late())) {
            Ok(names) => {
                let problem = |name: String| {
                    let reason = format!("etcd member {name} is not ready");
                    (name, ServerProblem::new(ServerSeverity::Member, reason))
                };
                names.into_iter().map(problem).collect()
            }
            Err(failure) => {
                let reason = Reason::from("kup cannot list the etcd members").because(failure.reason());
                vec![("etcd".to_string(), ServerProblem::new(ServerSeverity::Unknown, reason))]
            }
        }
    }

    /// Returns the names of the unhealthy members, if the answers of the known hosts do not explain all of them.
    async fn unhealthy_others(&self, etcd: &EtcdClient) -> Result<Vec<String>> {
        let members = etcd.members().await?;
        if members.len() <= self.members.len() {
            return Ok(Vec::new());
        }
        let healthy = etcd.healthy_endpoints().await?;
        let mut unhealthy = Vec::new();
        for member in members.iter().filter(|member| !member.urls.iter().any(|url| healthy.contains(url))) {
            // A member that was added and never started has no name.
            let name = if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
            unhealthy.push(failure::printable(&name));
        }
        // The name of a member need not be that of its host, so the numbers decide.
        let known = self.members.iter().filter(|(_, answer)| answer.is_err()).count();
        if unhealthy.len() <= known {
            return Ok(Vec::new());
        }
        unhealthy
            .retain(|name| self.members.iter().all(|(node, answer)| node.name != *name || answer.is_ok()));
        Ok(unhealthy)
    }
}

/// Returns the problem of a component. A host is only lost if the API agrees, because ssh alone can fail too.
fn describe(
    node: &Node,
    component: &str,
    symptom: &Symptom,
    severity: ServerSeverity,
    api: &ApiView<'_>,
) -> ServerProblem {
    let name = &node.name;
    // A host that refuses the login has answered.
    let is_down = matches!(symptom, Symptom::Unreachable(cause) if cause.cause.as_ref().is_none_or(|known| known.is_down));
    let root_cause = RootCause { is_down, ..RootCause::node(name) };

    let (text, cause) = match symptom {
        Symptom::Unreachable(_) if (api.is_down)(node) => {
            let severity = if node.etcd { ServerSeverity::Member } else { ServerSeverity::ApiServer };
            return ServerProblem::new(
                severity,
                Reason::from(format!("{name} is not ready")).blaming(root_cause),
            );
        }
        Symptom::Unknown(cause) => (format!("kup cannot check {component} on {name}"), cause),
        Symptom::Silent(cause)
        | Symptom::Failing(cause)
        | Symptom::Alarm(cause)
        | Symptom::Unreachable(cause) => (format!("{component} on {name} is not ready"), cause),
    };
    ServerProblem::new(severity, Reason::from(text).because(cause.clone()).blaming(root_cause))
}

/// Adds a problem of a server, unless it has one that is as bad.
fn add(problems: &mut ServerProblems, name: &str, problem: ServerProblem) {
    if problems.get(name).is_none_or(|known| known.severity < problem.severity) {
        problems.insert(name.to_string(), problem);
    }
}

/// Returns the first one of the worst problems.
fn worst(problems: ServerProblems) -> HealthProblem {
    let worst = problems.into_values().min_by_key(|problem| Reverse(problem.severity));
    worst.map(|problem| problem.reason)
}

#[cfg(test)]
mod tests;
