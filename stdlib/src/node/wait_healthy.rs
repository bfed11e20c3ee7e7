//! `wait healthy`: waits until several checks in a row show that a node, the control plane, etcd or
//! the cluster is healthy. If the API does not answer, the step continues to wait and does not fail.
//!
//! kup does not know what a command, a script or a file of the user does. After one on a control plane node or an etcd host,
//! the checks are stricter and last longer.

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node};
use engine::problem::{Failure, Note, Reason, RootCause};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use serde::{Deserialize, Serialize};

use crate::api::{self, ListSource};
use crate::args::{self, HealthScope, VerbArgs, WaitHealthyArgs};
use crate::handle;
use crate::health::cluster::SystemRollouts;
use crate::health::kubelet_service::{KubeletService, crash};
use crate::health::{self, PodStarts, etcd, heartbeat, manifests, servers};
use crate::host::{Host, rancher};
use crate::verb::{HealthProblem, Result, duration_value, needs, next_poll, pending};
use crate::workloads::WorkloadWatch;
use crate::workloads::recovery::node::problem_of_node;

/// How long the rollouts of a cluster may make no progress before the step fails. There is no limit
/// for their total duration, because it depends on the number of nodes.
const STANDSTILL: Duration = Duration::from_secs(15 * 60);

/// The time between two checks after a change by the user.
const AFTER_CHANGE: Duration = Duration::from_secs(3);

pub(crate) struct WaitHealthy;

/// The part that must be healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CheckedScope {
    Node,
    /// A host without a cluster.
    Host,
    ControlPlane,
    Etcd,
    Cluster,
}

impl CheckedScope {
    fn of(cx: &Context) -> Result<CheckedScope> {
        Ok(match WaitHealthyArgs::of(cx)?.scope {
            HealthScope::Node => match &cx.node {
                Some(node) if node.outside_cluster && node.control_plane => CheckedScope::ControlPlane,
                Some(node) if node.outside_cluster => CheckedScope::Etcd,
                Some(_) if cx.ports.kube.is_none() => CheckedScope::Host,
                _ => CheckedScope::Node,
            },
            HealthScope::ControlPlane => CheckedScope::ControlPlane,
            HealthScope::Etcd => CheckedScope::Etcd,
            HealthScope::Cluster => CheckedScope::Cluster,
        })
    }

    /// Returns how many checks in a row must succeed, and the time between their starts.
    fn window(self, cx: &Context) -> (i64, Duration) {
        match self {
            _ if self.changed(cx).next().is_some() => {
                let again = next_poll(cx, AFTER_CHANGE);
                (manifests::SETTLE.div_duration_f32(again).ceil() as i64 + 1, again)
            }
            CheckedScope::Node | CheckedScope::Host => (2, Duration::from_secs(1)),
            CheckedScope::ControlPlane => (3, Duration::from_secs(1)),
            CheckedScope::Etcd => (2, Duration::from_secs(2)),
            CheckedScope::Cluster => (3, Duration::from_secs(2)),
        }
    }

    /// Returns the control plane nodes and etcd hosts in the scope, if a step of the user may have changed one of them.
    fn changed(self, cx: &Context) -> impl Iterator<Item = &Node> {
        let nodes = cx.has_new_settings.then(|| cx.inventory.nodes.values()).into_iter().flatten();
        nodes.filter(|node| node.control_plane || node.etcd).filter(move |node| match self {
            CheckedScope::Node | CheckedScope::Host => args::node_of(cx) == Ok(node.name.as_str()),
            CheckedScope::ControlPlane | CheckedScope::Etcd | CheckedScope::Cluster => true,
        })
    }

    fn name(self, cx: &Context) -> Result<String> {
        Ok(match self {
            CheckedScope::Node => format!("node {}", args::node_of(cx)?),
            CheckedScope::Host => format!("host {}", args::node_of(cx)?),
            CheckedScope::ControlPlane => "control plane".to_string(),
            CheckedScope::Etcd => "etcd".to_string(),
            CheckedScope::Cluster => "cluster".to_string(),
        })
    }
}

#[async_trait]
impl Action for WaitHealthy {
    /// The API shows the health of a worker. API servers and etcd members are asked on their hosts.
    fn needs_ssh(&self, args: &Arguments, inventory: &Inventory) -> bool {
        let Ok(WaitHealthyArgs { scope: HealthScope::Node, node: Some(node) }) = WaitHealthyArgs::read(args)
        else {
            return true;
        };
        !inventory.nodes.get(&node).is_some_and(Node::is_worker)
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let scope = CheckedScope::of(cx)?;
        if !matches!(scope, CheckedScope::Etcd | CheckedScope::Host) {
            api::client(&cx.ports)?;
        }
        Ok(needs("", format!("{} healthy", scope.name(cx)?)))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let reason = format!("checking the {}", CheckedScope::of(cx)?.name(cx)?);
        Ok(pending(&handle::write(&CheckHistory::default()), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let scope = CheckedScope::of(cx)?;
        let name = scope.name(cx)?;
        let mut history: CheckHistory = handle::read(handle)?;
        let (wanted, again) = scope.window(cx);
        let is_last = history.passes + 1 >= wanted;
        let began = cx.ports.clock.now();
        let (passes, reason) = match check_once(cx, scope, is_last, &mut history).await {
            Ok(None) if is_last => return conclude(cx, scope, format!("{name} healthy")).await,
            Ok(None) => {
                (history.passes + 1, format!("{name} looks healthy; checking that it is stable").into())
            }
            Ok(Some(problem)) => (0, problem),
            // Right after its start, an apiserver may reject requests that it accepts a second later.
            Err(failure) => (0, servers::explain_outage(cx, failure.reason(), &mut history.outage).await),
        };
        if scope == CheckedScope::Cluster && history.rollouts.idle >= STANDSTILL {
            let text = format!("no progress for {}", duration_value(STANDSTILL));
            return Err(Failure::last(text).waiting_for(&reason));
        }

        let interval = next_poll(cx, again);
        let pause = if passes == 0 {
            interval.max(history.rollouts.pause())
        } else {
            // A check that runs etcdctl can take the whole interval.
            interval.saturating_sub(cx.ports.clock.now().saturating_sub(began))
        };
        Ok(pending(&handle::write(&CheckHistory { passes, ..history }), reason, pause))
    }
}

/// Checks a scope once. `is_last` says whether the step ends if this check finds no problem.
async fn check_once(
    cx: &Context,
    scope: CheckedScope,
    is_last: bool,
    history: &mut CheckHistory,
) -> Result<HealthProblem> {
    if let Some(problem) = check_changed(cx, scope, &mut history.starts).await? {
        return Ok(Some(problem));
    }
    match scope {
        CheckedScope::Host => check_host(cx).await,
        CheckedScope::Node => check_node(cx, is_last, history).await,
        CheckedScope::ControlPlane => match health::control_plane::check(cx, &mut history.starts).await? {
            // In the lane of a node, the upgrade is not complete, and the node may be drained.
            None if cx.node.is_none() => health::addons::check(cx).await,
            found => Ok(found),
        },
        CheckedScope::Etcd => etcd::check(cx).await,
        CheckedScope::Cluster => check_cluster(cx, is_last, history).await,
    }
}

/// Checks the cluster. The last check also asks the servers and the nodes themselves, and so does each check after they have
/// had a problem.
async fn check_cluster(cx: &Context, is_last: bool, history: &mut CheckHistory) -> Result<HealthProblem> {
    let found = health::cluster::check(cx, &mut history.starts, &mut history.rollouts).await?;
    if found.is_some() || !(is_last || history.is_down) {
        return Ok(found);
    }
    let found = health::cluster::confirm(cx).await?;
    history.is_down = found.is_some();
    Ok(found)
}

/// Returns the result of the step. For the cluster, it warns about the rollouts that left-out nodes hold up.
async fn conclude(cx: &Context, scope: CheckedScope, text: String) -> Result<Progress> {
    let held_up =
        if scope == CheckedScope::Cluster { health::cluster::held_up(cx).await? } else { Vec::new() };
    if held_up.is_empty() {
        return Ok(Progress::Done(Value::Text(text)));
    }
    Ok(Progress::Noted(Note::from(text).with_warnings(held_up)))
}

/// Checks the control plane nodes that a step of the user may have changed. etcd is asked without the API.
async fn check_changed(cx: &Context, scope: CheckedScope, starts: &mut PodStarts) -> Result<HealthProblem> {
    if cx.ports.kube.is_none() || scope == CheckedScope::Etcd {
        return Ok(None);
    }
    let mut found = Ok(None);
    // An error of the API on one node must not hide its cause on another one.
    for node in scope.changed(cx).filter(|node| node.control_plane && !node.outside_cluster) {
        match manifests::check(cx, node, starts).await {
            Ok(None) => {}
            Ok(Some(problem)) => return Ok(Some(problem.blaming(RootCause::node(&node.name)))),
            failed => found = failed,
        }
    }
    found
}

/// Checks that a host without a cluster answers, and that its kubelet runs if it has one.
async fn check_host(cx: &Context) -> Result<HealthProblem> {
    let host = Host::of(cx)?;
    Ok(KubeletService::of(&host, rancher::kubelet_unit(&host)).await?.problem)
}

/// Checks a node, and asks its API server and its member of etcd. If kup logs in to it, the last check also reads the service of its kubelet, because the API can show the
/// state of a process that has ended. If the service has a problem, `is_down` becomes true, and the next check begins with the
/// service, because the API shows the problem only after 40 seconds, and without its cause.
async fn check_node(cx: &Context, is_last: bool, history: &mut CheckHistory) -> Result<HealthProblem> {
    let name = args::node_of(cx)?;
    let host = Host::of_any(cx)?;
    let unit = rancher::kubelet_unit(&host);
    if history.is_down
        && let Some(problem) = KubeletService::of(&host, unit).await?.problem
    {
        return Ok(Some(problem));
    }
    history.is_down = false;
    let pods = if is_last { ListSource::Etcd } else { ListSource::Cache };
    let (found, node) = health::node::check(cx, name, pods, &mut history.starts).await?;
    if let Some(problem) = found {
        let cause = if node.is_ready() { Reason::default() } else { crash(&host).await };
        return Ok(Some(problem.because(cause)));
    }
    if let Some(watch) = WorkloadWatch::of(cx)
        && let Some(problem) = problem_of_node(watch, &node).await?
    {
        return Ok(Some(problem));
    }
    if let Some(known) = cx.inventory.nodes.get(name)
        && let Some(problem) = servers::check_one(cx, known).await
    {
        return Ok(Some(problem));
    }
    if !is_last {
        return Ok(None);
    }
    if !host.has_systemd() {
        let is_silent = heartbeat::is_silent(&cx.ports, name).await?;
        return Ok(is_silent.then(|| heartbeat::problem(name)));
    }
    let service = KubeletService::of(&host, unit).await?;
    history.is_down = service.problem.is_some();
    let outdated =
        || format!("the kubelet on {} has started, but has not posted its status yet", host.name).into();
    let outdated = service.is_newer_than(&node).then(outdated);
    Ok(service.problem.or(outdated))
}

/// The results of the earlier checks of a step. They are its handle.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct CheckHistory {
    /// The number of successful checks in a row.
    passes: i64,
    starts: PodStarts,
    #[serde(skip_serializing_if = "SystemRollouts::is_unknown")]
    rollouts: SystemRollouts,
    /// Whether the last check has found a problem that the API does not show.
    #[serde(rename = "down", skip_serializing_if = "std::ops::Not::not")]
    is_down: bool,
    /// The second in which the API has first failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    outage: Option<u64>,
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::problem::FailureClass;
    use serde_json::{Value as Json, json};

    use super::*;
    use crate::testing::fixture::Fixture;
    use crate::testing::servers::ServerState;
    use crate::testing::{self, Cluster, context, named};

    const POD: &str = "/api/v1/namespaces/kube-system/pods";

    fn cluster() -> Cluster {
        let cluster = Cluster::new();
        for (name, control_plane) in [("cp1", true), ("cp2", true), ("w1", false)] {
            cluster.node(name, "v1.34.4", control_plane);
            if control_plane {
                cluster.control_plane(name, "v1.34.4");
            }
            cluster.pod("kube-system", &format!("kube-proxy-{name}"), name, |pod| {
                pod["metadata"]["ownerReferences"][0]["kind"] = json!("DaemonSet");
            });
        }
        daemon_set(&cluster, 3, 3);
        cluster
    }

    fn daemon_set(cluster: &Cluster, updated: i32, available: i32) {
        rollout(cluster, 3, updated, available);
    }

    fn rollout(cluster: &Cluster, wanted: i32, updated: i32, available: i32) {
        let status = json!({ "currentNumberScheduled": wanted, "desiredNumberScheduled": wanted, "numberMisscheduled": 0,
            "numberReady": available, "updatedNumberScheduled": updated, "numberAvailable": available });
        let object = json!({ "metadata": named("kube-system", "kube-proxy"),
            "spec": { "selector": {}, "template": {} }, "status": status });
        cluster.put("/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy", object);
    }

    fn change(cluster: &Cluster, path: &str, change: impl FnOnce(&mut Json)) {
        let mut object = cluster.get(path);
        assert!(!object.is_null(), "{path}");
        change(&mut object);
        cluster.put(path, object);
    }

    fn healthy_servers() -> Fixture {
        testing::servers::healthy(&["cp1", "cp2"])
    }

    async fn waiting(cluster: &Cluster, scope: &str) -> (Context, Value) {
        let mut cx = context(cluster, "cp1", &[("scope", Value::Word(scope.into()))]).await;
        cx.ports = healthy_servers().ports(Some(cluster));
        let Ok(Progress::Pending { handle, .. }) = WaitHealthy.start(&cx, &Value::None).await else {
            panic!("a wait begins")
        };
        (cx, handle)
    }

    async fn poll(cx: &Context, handle: &mut Value) -> String {
        match WaitHealthy.poll(cx, handle).await.unwrap() {
            Progress::Noted(note) => panic!("{note}"),
            Progress::Pending { handle: next, reason, .. } => {
                *handle = next;
                reason.to_string()
            }
            Progress::Done(value) => format!("done: {value}"),
        }
    }

    /// Changes a healthy cluster, and returns why it is not healthy.
    async fn finding(scope: &str, change: impl FnOnce(&Cluster)) -> String {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, scope).await;
        change(&cluster);
        poll(&cx, &mut handle).await
    }

    #[tokio::test]
    async fn several_healthy_checks_in_a_row_are_needed() {
        for (scope, looks, name) in
            [("node", 2, "node cp1"), ("control_plane", 3, "control plane"), ("cluster", 3, "cluster")]
        {
            let cluster = cluster();
            let (cx, mut handle) = waiting(&cluster, scope).await;
            for _ in 1..looks {
                assert_eq!(
                    poll(&cx, &mut handle).await,
                    format!("{name} looks healthy; checking that it is stable")
                );
            }
            assert_eq!(poll(&cx, &mut handle).await, format!("done: {name} healthy"));
        }
    }

    #[tokio::test]
    async fn reads_the_leases_only_if_the_pods_are_healthy() {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, "control_plane").await;
        let mut reads_leases = async || {
            cluster.read();
            poll(&cx, &mut handle).await;
            cluster.read().iter().any(|path| path.contains("/leases/"))
        };
        assert!(reads_leases().await);
        change(&cluster, &format!("{POD}/etcd-cp1"), |pod| {
            pod["status"]["conditions"][0]["status"] = json!("False");
        });
        assert!(!reads_leases().await);
    }

    #[tokio::test]
    async fn the_last_check_of_a_node_reads_its_pods_from_etcd() {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, "node").await;
        for is_cached in [true, false] {
            cluster.read();
            poll(&cx, &mut handle).await;
            let mut lists = cluster.read();
            lists.retain(|uri| uri.starts_with("/api/v1/pods?"));
            let is_expected = |uri: &String| uri.contains("resourceVersion=0") == is_cached;
            assert!(!lists.is_empty() && lists.iter().all(is_expected), "{lists:?}");
        }
    }

    #[tokio::test]
    async fn the_kubelet_must_run_although_the_api_shows_a_ready_node() {
        let properties =
            "LoadState,ActiveState,SubState,NRestarts,ExecMainStatus,ActiveEnterTimestampMonotonic";
        let look = crate::host::systemd::show_with_times("kubelet", properties).argv.join(" ");
        let cluster = cluster();
        let (mut cx, mut handle) = waiting(&cluster, "node").await;
        testing::fixture::node(&mut cx).cgroup = "v2".to_string();
        // The process has started an hour before the last report of the node.
        let ports = |state: &str| {
            let said = format!(
                "1795262400\n5000.00 9000.00\nNRestarts=0\nExecMainStatus=1\nLoadState=loaded\n{state}\n\
                 ActiveEnterTimestampMonotonic=1000000000\n"
            );
            healthy_servers().on("cp1").says(&look, &said).ports(Some(&cluster))
        };
        let ready = |status: &'static str| {
            change(&cluster, "/api/v1/nodes/cp1", |node| {
                node["status"]["conditions"][1]["status"] = json!(status);
            });
        };
        cx.ports = ports("ActiveState=activating\nSubState=auto-restart");
        let stable = "node cp1 looks healthy; checking that it is stable";
        assert_eq!(poll(&cx, &mut handle).await, stable);
        let loops = "kubelet on cp1 is crash-looping: auto-restart, last exit code 1";
        for status in ["True", "True", "Unknown"] {
            ready(status);
            assert_eq!(poll(&cx, &mut handle).await, loops, "{status}");
        }
        cx.ports = ports("ActiveState=active\nSubState=running");
        assert_eq!(poll(&cx, &mut handle).await, "node cp1 is NotReady");
        ready("True");
        assert_eq!(poll(&cx, &mut handle).await, stable);
        assert_eq!(poll(&cx, &mut handle).await, "done: node cp1 healthy");
    }

    #[tokio::test]
    async fn a_restarted_static_pod_resets_the_count() {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, "control_plane").await;
        poll(&cx, &mut handle).await;
        poll(&cx, &mut handle).await;
        change(&cluster, &format!("{POD}/etcd-cp2"), |pod| {
            pod["status"]["containerStatuses"][0]["restartCount"] = json!(1);
        });
        assert_eq!(poll(&cx, &mut handle).await, "etcd-cp2 has just restarted");
        for _ in 0..2 {
            assert!(poll(&cx, &mut handle).await.contains("looks healthy"));
        }
        assert_eq!(poll(&cx, &mut handle).await, "done: control plane healthy");
    }

    #[tokio::test]
    async fn waits_while_the_api_does_not_answer() {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, "node").await;
        poll(&cx, &mut handle).await;
        cluster.down(true);
        let reason = poll(&cx, &mut handle).await;
        assert!(reason.contains("the API server is unreachable"), "{reason}");
        cluster.down(false);
        poll(&cx, &mut handle).await;
        assert_eq!(poll(&cx, &mut handle).await, "done: node cp1 healthy");
    }

    #[tokio::test]
    async fn reports_the_failed_check_of_the_api() {
        let text = finding("node", |c| c.answer("GET /readyz", 500, json!("x"))).await;
        assert_eq!(text, "the API server is not ready: HTTP 500");
    }

    #[tokio::test]
    async fn checks_the_pods_of_a_node_and_not_only_ready() {
        let text =
            finding("node", |c| c.lease("kube-node-lease", "cp1", "2026-11-21T11:59:00.000000Z")).await;
        assert_eq!(text, "the kubelet on cp1 has not sent a heartbeat for 40s");
        let unready = |pod: &mut Json| pod["status"]["conditions"][0]["status"] = json!("False");
        let text = finding("node", |c| change(c, &format!("{POD}/kube-proxy-cp1"), unready)).await;
        assert_eq!(text, "kube-proxy-cp1 is not Ready");
        let text = finding("node", |c| change(c, &format!("{POD}/etcd-cp1"), unready)).await;
        assert_eq!(text, "etcd-cp1 is not Ready");
        let text = finding("node", |c| c.remove(&format!("{POD}/kube-scheduler-cp1"))).await;
        assert_eq!(text, "kube-scheduler-cp1 is missing");
        // The pods of other nodes do not matter.
        let text = finding("node", |c| change(c, &format!("{POD}/etcd-cp2"), unready)).await;
        assert_eq!(text, "node cp1 looks healthy; checking that it is stable");
    }

    #[tokio::test]
    async fn standby_components_may_have_just_started_but_not_etcd() {
        let starting = |pod: &mut Json| {
            pod["status"]["conditions"][0]["status"] = json!("False");
            pod["status"]["containerStatuses"][0]["started"] = json!(false);
            pod["status"]["containerStatuses"][0]["state"] =
                json!({ "running": { "startedAt": "2026-11-21T12:00:00Z" } });
        };
        let of = |pod: &str| {
            let path = format!("{POD}/{pod}");
            move |c: &Cluster| change(c, &path, starting)
        };
        let well = "control plane looks healthy; checking that it is stable";
        assert_eq!(finding("control_plane", of("kube-scheduler-cp1")).await, well);
        assert_eq!(finding("control_plane", of("kube-controller-manager-cp2")).await, well);
        for component in ["etcd", "kube-apiserver"] {
            let cluster = cluster();
            let (mut cx, mut handle) = waiting(&cluster, "control_plane").await;
            of(&format!("{component}-cp1"))(&cluster);
            cx.ports = failing(component, "cp1").ports(Some(&cluster));
            let text = poll(&cx, &mut handle).await;
            assert!(text.starts_with(&format!("{component} on cp1 is not ready <- ")), "{text}");
        }
        for scope in ["node", "cluster"] {
            let text = finding(scope, of("kube-scheduler-cp1")).await;
            assert_eq!(text, "kube-scheduler-cp1 is not Ready", "{scope}");
        }
    }

    /// Returns servers of which one component runs and fails.
    fn failing(component: &str, node: &str) -> Fixture {
        let state =
            if component == "etcd" { ServerState::FailingMember } else { ServerState::FailingApiServer };
        testing::servers::with(
            &["cp1", "cp2"].map(|name| (name, if name == node { state } else { ServerState::Healthy })),
        )
    }

    #[tokio::test]
    async fn asks_etcd_and_the_apiserver_before_their_kubelet_reports_them() {
        let well = "control plane looks healthy; checking that it is stable";
        let look = async |pod: &str, state: Json, fixture: Fixture| {
            let cluster = cluster();
            let (mut cx, mut handle) = waiting(&cluster, "control_plane").await;
            change(&cluster, &format!("{POD}/{pod}"), |pod| {
                pod["status"]["conditions"][0]["status"] = json!("False");
                pod["status"]["containerStatuses"][0]["state"] = state;
            });
            cx.ports = fixture.ports(Some(&cluster));
            poll(&cx, &mut handle).await
        };
        let running = || json!({ "running": { "startedAt": "2026-11-21T12:00:00Z" } });
        assert_eq!(look("kube-apiserver-cp1", running(), healthy_servers()).await, well);
        assert_eq!(look("etcd-cp1", running(), healthy_servers()).await, well);
        let lost = "etcd on cp1 is not ready <- cannot reach cp1: connection refused";
        assert_eq!(look("etcd-cp1", running(), Fixture::unreachable()).await, lost);
        // kup does not ask a component if its kubelet reports that the container has ended.
        let ended = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        let finding = look("kube-apiserver-cp1", ended, healthy_servers()).await;
        assert_eq!(finding, "kube-apiserver-cp1 is not Ready (CrashLoopBackOff)");
    }

    #[tokio::test]
    async fn a_ready_pod_does_not_prove_that_its_component_works() {
        let etcd = "etcd on cp1 is not ready <- context deadline exceeded";
        let server = "kube-apiserver on cp1 is not ready <- https://127.0.0.1:6443/readyz returned HTTP 500";
        for scope in ["node", "control_plane", "cluster"] {
            for (component, reason) in [("etcd", etcd), ("kube-apiserver", server)] {
                let cluster = cluster();
                let (mut cx, mut handle) = waiting(&cluster, scope).await;
                cx.ports = failing(component, "cp1").ports(Some(&cluster));
                poll(&cx, &mut handle).await;
                poll(&cx, &mut handle).await;
                for _ in 0..2 {
                    assert_eq!(poll(&cx, &mut handle).await, reason, "{scope}");
                }
            }
        }
    }

    #[tokio::test]
    async fn a_node_that_has_missed_a_heartbeat_is_not_healthy() {
        for (scope, node) in [("node", "cp1"), ("cluster", "w1")] {
            let cluster = cluster();
            let (cx, mut handle) = waiting(&cluster, scope).await;
            cluster.lease("kube-node-lease", node, "2026-11-21T11:59:40.000000Z");
            let mut text = poll(&cx, &mut handle).await;
            while text.contains("looks healthy") {
                text = poll(&cx, &mut handle).await;
            }
            assert_eq!(
                text,
                format!("node {node} still shows Ready, but its kubelet has stopped sending heartbeats")
            );
        }
    }

    #[tokio::test]
    async fn leaders_must_renew_their_leases() {
        let late = "2026-11-21T11:59:30.000000Z";
        for scope in ["control_plane", "cluster"] {
            let text = finding(scope, |c| c.lease("kube-system", "kube-scheduler", late)).await;
            assert_eq!(text, "no kube-scheduler has renewed the leader lease for 15s");
        }
    }

    #[tokio::test]
    async fn a_component_without_leader_election_needs_no_lease() {
        let late = "2026-11-21T11:59:30.000000Z";
        let well = "control plane looks healthy; checking that it is stable";
        let flag = |flag: &'static str| {
            move |c: &Cluster| {
                c.lease("kube-system", "kube-scheduler", late);
                for node in ["cp1", "cp2"] {
                    change(c, &format!("{POD}/kube-scheduler-{node}"), |pod| {
                        pod["spec"]["containers"][0]["command"] = json!(["kube-scheduler", flag]);
                    });
                }
            }
        };
        assert_eq!(finding("control_plane", flag("--leader-elect=false")).await, well);
        let text = finding("control_plane", flag("--leader-elect=true")).await;
        assert_eq!(text, "no kube-scheduler has renewed the leader lease for 15s");
        let path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-scheduler";
        let slow = |seconds: i32| {
            move |c: &Cluster| {
                c.lease("kube-system", "kube-scheduler", late);
                change(c, path, |lease| lease["spec"]["leaseDurationSeconds"] = json!(seconds));
            }
        };
        assert_eq!(finding("control_plane", slow(60)).await, well);
        let text = finding("control_plane", slow(20)).await;
        assert_eq!(text, "no kube-scheduler has renewed the leader lease for 20s");
        // There is a configuration file, and the lease has never existed.
        let by_file = flag("--config=/etc/kubernetes/scheduler.yaml");
        let never = |c: &Cluster| {
            by_file(c);
            c.remove(path);
        };
        assert_eq!(finding("control_plane", never).await, well);
    }

    #[tokio::test]
    async fn checks_the_system_components_of_the_cluster() {
        let text = finding("cluster", |c| daemon_set(c, 2, 3)).await;
        assert_eq!(text, "DaemonSet kube-system/kube-proxy: 2 of 3 pods are updated");
        let text = finding("cluster", |c| daemon_set(c, 3, 2)).await;
        assert_eq!(text, "DaemonSet kube-system/kube-proxy: 2 of 3 pods are available");
        let dns = json!({ "metadata": named("kube-system", "coredns"), "spec": { "replicas": 2, "selector": {}, "template": {} },
            "status": { "updatedReplicas": 2, "availableReplicas": 1 } });
        let path = "/apis/apps/v1/namespaces/kube-system/deployments/coredns";
        assert_eq!(finding("cluster", |c| c.put(path, dns)).await, "CoreDNS: 1 of 2 pods are available");
        let condition = json!({ "type": "Available", "status": "False", "reason": "MissingEndpoints" });
        let service = json!({ "metadata": { "name": "v1beta1.metrics.k8s.io" }, "status": { "conditions": [condition] } });
        let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1beta1.metrics.k8s.io";
        let text = finding("cluster", |c| c.put(path, service)).await;
        assert_eq!(text, "APIService v1beta1.metrics.k8s.io is unavailable (MissingEndpoints)");
        let text =
            finding("cluster", |c| c.lease("kube-node-lease", "w1", "2026-11-21T11:00:00.000000Z")).await;
        assert_eq!(text, "the kubelet on w1 has not sent a heartbeat for 40s");
    }

    #[tokio::test]
    async fn ignores_pods_that_were_stuck_before_the_run() {
        let crash = |cluster: &Cluster, name: &str, restarts: i32| {
            cluster.pod("kube-system", name, "w1", |pod| {
                pod["status"]["containerStatuses"] = json!([{ "name": "main", "restartCount": restarts, "ready": false,
                    "image": "", "imageID": "", "state": { "waiting": { "reason": "CrashLoopBackOff" } } }]);
            });
        };
        // The total number of restarts does not matter.
        for restarts in [4, 40] {
            let text = finding("cluster", |c| crash(c, "metrics-1", restarts)).await;
            assert_eq!(text, "metrics-1 on w1 is in CrashLoopBackOff");
        }
        let cluster = cluster();
        crash(&cluster, "metrics-1", 4);
        let (mut cx, mut handle) = waiting(&cluster, "cluster").await;
        let sick = health::cluster::stuck_pods(&cluster.client()).await.unwrap();
        assert_eq!(sick, ["ReplicaSet web"]);
        cx.inventory = Arc::new(engine::inventory::Inventory { unhealthy: sick, ..(*cx.inventory).clone() });
        // A drain has replaced the pod.
        cluster.remove(&format!("{POD}/metrics-1"));
        crash(&cluster, "metrics-2", 1);
        assert_eq!(poll(&cx, &mut handle).await, "cluster looks healthy; checking that it is stable");
    }

    /// Returns a cluster whose leases are valid for a day, and a step that waits for it.
    async fn long_wait() -> (Cluster, Context, Value) {
        let cluster = cluster();
        for (namespace, name) in [
            ("kube-system", "kube-controller-manager"),
            ("kube-system", "kube-scheduler"),
            ("kube-node-lease", "cp1"),
            ("kube-node-lease", "cp2"),
            ("kube-node-lease", "w1"),
        ] {
            cluster.lease(namespace, name, "2026-11-22T12:00:00.000000Z");
        }
        let (cx, handle) = waiting(&cluster, "cluster").await;
        (cluster, cx, handle)
    }

    #[tokio::test]
    async fn lists_nodes_only_if_a_rollout_makes_no_progress() {
        let (cluster, cx, mut handle) = long_wait().await;
        cluster.lease("kube-node-lease", "w1", "2026-11-21T11:00:00.000000Z");
        for updated in [1, 2] {
            daemon_set(&cluster, updated, 3);
            for _ in 0..10 {
                let rollout = format!("DaemonSet kube-system/kube-proxy: {updated} of 3 pods are updated");
                assert_eq!(poll(&cx, &mut handle).await, rollout);
                cx.ports.clock.sleep(Duration::from_secs(3)).await;
            }
        }
        for _ in 0..3 {
            let why = "the kubelet on w1 has not sent a heartbeat for 40s";
            assert_eq!(poll(&cx, &mut handle).await, why);
            cx.ports.clock.sleep(Duration::from_secs(3)).await;
        }
    }

    #[tokio::test]
    async fn a_rollout_with_hundreds_of_old_pods_is_checked_less_often() {
        let (cluster, cx, handle) = long_wait().await;
        for (updated, seconds) in [(0, 30), (2499, 30), (2500, 2), (2999, 2), (3000, 2)] {
            rollout(&cluster, 3000, updated, 3000);
            let Ok(Progress::Pending { again, .. }) = WaitHealthy.poll(&cx, &handle).await else { panic!() };
            assert_eq!(again, Duration::from_secs(seconds), "{updated}");
        }
    }

    #[tokio::test]
    async fn names_the_pod_that_holds_up_a_rollout() {
        let (cluster, cx, mut handle) = long_wait().await;
        daemon_set(&cluster, 2, 3);
        change(&cluster, &format!("{POD}/kube-proxy-w1"), |pod| {
            pod["status"]["conditions"][0]["status"] = json!("False");
        });
        for _ in 0..15 {
            poll(&cx, &mut handle).await;
            cx.ports.clock.sleep(Duration::from_secs(3)).await;
        }
        let text = poll(&cx, &mut handle).await;
        let cause = "kube-proxy: 2 of 3 pods are updated <- pod kube-system/kube-proxy-w1 on w1 is not Ready";
        assert!(text.contains(cause), "{text}");
    }

    #[tokio::test]
    async fn waits_as_long_as_a_rollout_makes_progress() {
        let (cluster, cx, mut handle) = long_wait().await;
        for updated in [1, 2] {
            daemon_set(&cluster, updated, 3);
            for _ in 0..15 {
                poll(&cx, &mut handle).await;
                cx.ports.clock.sleep(Duration::from_secs(60)).await;
            }
        }
        let failure = WaitHealthy.poll(&cx, &handle).await.unwrap_err();
        let text =
            "no progress for 15m, waiting for DaemonSet kube-system/kube-proxy: 2 of 3 pods are updated";
        assert_eq!((failure.class, failure.message.as_str()), (FailureClass::Final, text));
    }

    #[tokio::test]
    async fn a_cluster_check_sends_no_request_per_node() {
        let cluster = cluster();
        let (cx, mut handle) = waiting(&cluster, "cluster").await;
        for i in 0..40 {
            cluster.node(&format!("x{i}"), "v1.34.4", false);
        }
        let before = cluster.count();
        poll(&cx, &mut handle).await;
        // A page has two objects in this test, and each kind is listed once.
        let pages = 43_usize.div_ceil(2) * 2 + 11_usize.div_ceil(2) + 1;
        assert!(cluster.count() - before <= pages + 6, "{} requests", cluster.count() - before);
    }
}
