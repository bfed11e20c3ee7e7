//! Finds nodes that the API shows as Ready although their kubelet has stopped. The control plane marks such a node only after
//! 50 seconds. <https://kubernetes.io/docs/reference/node/node-status/#heartbeats>

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use engine::inventory::Inventory;
use engine::problem::{Failure, Reason, RootCause};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use runtime::api_time;
use runtime::port::Ports;
use serde::Deserialize;

use super::node::LEASES;
use crate::api::{self, ListSource};
use crate::host::{Host, rancher, systemd};
use crate::verb::{HealthProblem, Result};

/// kup asks so many nodes directly. Of more nodes, it reads the leases.
pub(crate) const FEW_NODES: usize = 32;

/// How long a node may take to show its kubelet. After that, its lease decides.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The seconds before each further read of the leases. A kubelet renews its lease every 10 seconds. The first read comes soon,
/// because a kubelet that is only late renews at once.
const READ_PAUSES: [u64; 4] = [1, 3, 4, 4];

/// The default of `nodeLeaseDurationSeconds`. A kubelet renews its lease after a quarter of this time.
const LEASE_SECONDS: i32 = 40;

/// Describes the missing permission if kup may not read the leases.
pub(crate) const MISSING_RIGHT: &str = "permission to list leases in kube-node-lease (see `kup rbac`); \
    without it, kup may miss a node that failed in the last minute";

/// The nodes whose kubelet has stopped.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SilentNodes {
    pub(crate) names: BTreeSet<String>,
    /// Whether there can be more, because kup may not read the leases.
    pub(crate) lacks_right: bool,
}

/// Returns the problem of a silent node.
pub(crate) fn problem(name: &str) -> Reason {
    let text = format!("node {name} still shows Ready, but its kubelet has stopped sending heartbeats");
    Reason::from(text).blaming(RootCause::node(name).down())
}

/// Finds the silent ones among some Ready nodes. A node is suspect if it does not show a running kubelet, or if its state is unknown
/// and its lease is overdue. It is silent if its lease then stays the same, because ssh can fail and clocks can be wrong.
pub(crate) async fn silent_nodes(
    ports: &Ports,
    inventory: &Inventory,
    names: &[&str],
) -> Result<SilentNodes> {
    let mut asks = Vec::new();
    let mut unknown = Vec::new();
    for name in names.iter().copied() {
        let known = inventory.nodes.get(name).filter(|_| names.len() <= FEW_NODES);
        match known.map(|node| Host::on(ports, node)).filter(Host::has_systemd) {
            Some(host) => asks.push(async move { (name, ask_for_kubelet(&host).await) }),
            None => unknown.push(name),
        }
    }
    let mut suspects = Vec::new();
    for (name, kubelet) in futures::future::join_all(asks).await {
        match kubelet {
            KubeletReport::Running => {}
            KubeletReport::Absent => suspects.push(name),
            KubeletReport::Unknown => unknown.push(name),
        }
    }
    if suspects.is_empty() && unknown.is_empty() {
        return Ok(SilentNodes::default());
    }
    let kube = api::client(ports)?;
    let ((_, now), first) = futures::try_join!(super::ready(ports, &kube), leases(&kube))?;
    let Some(first) = first else {
        let names = suspects.into_iter().map(String::from).collect();
        return Ok(SilentNodes { names, lacks_right: !unknown.is_empty() });
    };
    suspects.extend(
        unknown.into_iter().filter(|name| first.get(*name).is_some_and(|lease| is_overdue(lease, now))),
    );
    for pause in READ_PAUSES {
        if suspects.is_empty() {
            break;
        }
        ports.clock.sleep(Duration::from_secs(pause)).await;
        let later = leases(&kube).await?.unwrap_or_default();
        suspects.retain(|name| later.get(*name).is_none_or(|lease| first.get(*name) == Some(lease)));
    }
    Ok(SilentNodes { names: suspects.into_iter().map(String::from).collect(), lacks_right: false })
}

/// Returns the problem of an awaited pod that only looks Ready, because its node is silent. kup asks only the nodes with an
/// overdue lease, so a wait on a healthy cluster needs no login.
pub(crate) async fn stale_pod(cx: &Context, is_awaited: impl Fn(&Pod) -> bool) -> HealthProblem {
    let search = async {
        let kube = api::client(&cx.ports)?;
        let ((_, now), leases) = futures::try_join!(super::ready(&cx.ports, &kube), leases(&kube))?;
        let mut suspects = BTreeMap::new();
        let overdue = leases.iter().flatten().filter(|(_, lease)| is_overdue(lease, now));
        for (node, _) in overdue.filter(|(node, _)| !cx.inventory.excluded.contains(node)) {
            let pods = api::pods_of(&kube, node, ListSource::Cache).await?;
            let pod = pods.iter().find(|pod| api::is_ready(pod) && is_awaited(pod));
            suspects.extend(pod.map(|pod| (node.as_str(), pod.name_any())));
        }
        let names: Vec<&str> = suspects.keys().copied().collect();
        let silent = silent_nodes(&cx.ports, &cx.inventory, &names).await?;
        let describe = |node: &String| {
            Reason::from(format!("pod {} has a stale Ready status", suspects[node.as_str()]))
                .because(problem(node))
        };
        Ok::<_, Failure>(silent.names.first().map(describe))
    };
    // If the API does not answer for a moment, the step waits.
    search.await.unwrap_or_else(|failure| Some(failure.reason()))
}

/// Returns whether a node to which kup does not log in is silent. This reads only its own lease.
pub(crate) async fn is_silent(ports: &Ports, name: &str) -> Result<bool> {
    let kube = api::client(ports)?;
    let what = format!("read the lease of {name}");
    let read = async || {
        Ok::<_, Failure>(
            api::find_in::<Lease>(&what, &kube, LEASES, name).await?.and_then(|lease| lease.spec),
        )
    };
    let ((_, now), first) = futures::try_join!(super::ready(ports, &kube), read())?;
    if !first.as_ref().is_some_and(|lease| is_overdue(lease, now)) {
        return Ok(false);
    }
    for pause in READ_PAUSES {
        ports.clock.sleep(Duration::from_secs(pause)).await;
        if read().await? != first {
            return Ok(false);
        }
    }
    Ok(true)
}

/// What a host says about its kubelet.
enum KubeletReport {
    Running,
    /// The kubelet has stopped, or the host does not answer.
    Absent,
    /// systemctl succeeds but shows no state, as it does in a chroot. The lease decides, as for a node without a login.
    Unknown,
}

/// Asks systemd for the state of the kubelet. This needs no root.
async fn ask_for_kubelet(host: &Host) -> KubeletReport {
    let unit = host.unit(rancher::kubelet_unit(host));
    let show = host.run(systemd::show(unit, "LoadState,ActiveState"));
    let Ok(Ok(shown)) = tokio::time::timeout(TIMEOUT, show).await else { return KubeletReport::Absent };
    // If the kubelet has a unit that kup does not know, a running host is all that kup can see.
    if systemd::property(&shown.stdout, "LoadState") == "not-found" {
        return KubeletReport::Running;
    }
    match systemd::property(&shown.stdout, "ActiveState") {
        "active" => KubeletReport::Running,
        "" if shown.ok() => KubeletReport::Unknown,
        _ => KubeletReport::Absent,
    }
}

/// The parts of a lease that kup reads.
#[derive(Clone, Deserialize)]
struct NamedLease {
    metadata: Name,
    #[serde(default)]
    spec: LeaseSpec,
}

#[derive(Clone, Deserialize)]
struct Name {
    name: String,
}

/// Returns the leases by the name of their node, or `None` if kup may not read them.
async fn leases(kube: &kube::Client) -> Result<Option<HashMap<String, LeaseSpec>>> {
    let api = Api::<Lease>::namespaced(kube.clone(), LEASES);
    let mut leases = HashMap::new();
    let keep = |lease: NamedLease| drop(leases.insert(lease.metadata.name, lease.spec));
    let is_allowed =
        api::pages_unless(&[403], "list the nodes' leases", &api, ListParams::default(), keep).await?;
    Ok(is_allowed.then_some(leases))
}

/// Returns whether a kubelet has missed a renewal: the last one is older than one and a half intervals.
fn is_overdue(lease: &LeaseSpec, now: Timestamp) -> bool {
    let interval =
        SignedDuration::from_secs(lease.lease_duration_seconds.unwrap_or(LEASE_SECONDS).into()) / 4;
    lease
        .renew_time
        .as_ref()
        .is_some_and(|renewed| now.duration_since(api_time::convert(renewed.0)) > interval + interval / 2)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::Cluster;
    use crate::testing::fixture::Fixture;

    const SHOW: &str = "systemctl show kubelet -p LoadState,ActiveState";
    const LIST: &str = "GET /apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

    /// Returns the silent ones of two workers. `cgroup` is empty if kup does not log in to them.
    async fn silent(cluster: &Cluster, fixture: &Fixture, cgroup: &str) -> (Vec<String>, bool) {
        let mut inventory = crate::inventory::cluster(&cluster.client()).await.unwrap();
        inventory.nodes.values_mut().for_each(|node| node.cgroup = cgroup.to_string());
        let found = silent_nodes(&fixture.ports(Some(cluster)), &inventory, &["w1", "w2"]).await.unwrap();
        (found.names.into_iter().collect(), found.lacks_right)
    }

    fn cluster() -> Cluster {
        let cluster = Cluster::new();
        cluster.node("w1", "v1.33.4", false);
        cluster.node("w2", "v1.33.4", false);
        cluster
    }

    fn only_w1() -> Fixture {
        Fixture::default().on("w1").says(SHOW, "LoadState=loaded\nActiveState=active\n")
    }

    #[tokio::test]
    async fn a_node_that_has_just_stopped_is_silent_although_its_lease_is_new() {
        assert_eq!(silent(&cluster(), &only_w1(), "v2").await, (vec!["w2".to_string()], false));
        let stopped = only_w1().on("w2").says(SHOW, "LoadState=loaded\nActiveState=inactive\n");
        assert_eq!(silent(&cluster(), &stopped, "v2").await.0, ["w2"]);
    }

    #[tokio::test]
    async fn if_systemctl_shows_no_state_the_lease_decides() {
        let cluster = cluster();
        let nodes = only_w1().on("w2").says(SHOW, "");
        assert_eq!(silent(&cluster, &nodes, "v2").await, (Vec::new(), false));
        cluster.lease(LEASES, "w2", "2026-11-21T11:59:40.000000Z");
        assert_eq!(silent(&cluster, &nodes, "v2").await.0, ["w2"]);
    }

    #[tokio::test]
    async fn a_node_that_renews_its_lease_is_not_silent() {
        // ssh fails, or the clock of the node is five minutes slow.
        for (cgroup, renewed) in [("v2", "2026-11-21T11:59:52.000000Z"), ("", "2026-11-21T11:55:00.000000Z")]
        {
            let cluster = cluster();
            let before = json!({ "metadata": { "name": "w2" }, "spec": { "renewTime": renewed } });
            cluster.answer(LIST, 200, json!({ "metadata": {}, "items": [before] }));
            assert_eq!(silent(&cluster, &only_w1(), cgroup).await, (Vec::new(), false));
        }
    }

    #[tokio::test]
    async fn without_a_login_an_overdue_lease_shows_a_silent_node() {
        let cluster = cluster();
        cluster.lease(LEASES, "w2", "2026-11-21T11:59:40.000000Z");
        assert_eq!(silent(&cluster, &Fixture::unreachable(), "").await, (vec!["w2".to_string()], false));
    }

    #[tokio::test]
    async fn a_missing_right_is_reported_if_kup_cannot_ask_the_nodes() {
        let cluster = cluster();
        let forbid =
            || cluster.answer(LIST, 403, json!({ "kind": "Status", "code": 403, "message": "forbidden" }));
        forbid();
        assert_eq!(silent(&cluster, &Fixture::unreachable(), "").await, (Vec::new(), true));
        forbid();
        assert_eq!(silent(&cluster, &only_w1(), "v2").await, (vec!["w2".to_string()], false));
    }
}
