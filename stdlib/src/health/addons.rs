//! Checks CoreDNS and kube-proxy after an upgrade of the control plane, which replaces them too. If the new ones do not work, no
//! worker must be drained.

use engine::problem::{Reason, RootCause};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Context;

use super::pod::not_ready_anywhere;
use super::unready_pod::{self, find_unready};
use super::{cluster, is_excluded, rollout};
use crate::api;
use crate::verb::{HealthProblem, Result};

/// The names of the Deployment of CoreDNS: in kubeadm and k3s, and in RKE2.
const DNS: [&str; 2] = ["coredns", "rke2-coredns-rke2-coredns"];

/// How many pods of kube-proxy must be new. The controller replaces the second one only after the first one has become available.
/// The whole rollout can take hours, so it continues while the workers are upgraded.
const NEW_PROXIES: i32 = 2;

/// Checks the add-ons, if the run has changed the version of a control plane node.
pub(crate) async fn check(cx: &Context) -> Result<HealthProblem> {
    let kube = &api::client(&cx.ports)?;
    if !is_upgraded(cx, kube).await? {
        return Ok(None);
    }
    match dns(cx, kube).await? {
        None => proxy(cx, kube).await,
        found => Ok(found),
    }
}

async fn is_upgraded(cx: &Context, kube: &kube::Client) -> Result<bool> {
    let pods = api::static_pods(kube).await?;
    for node in cx.inventory.nodes.values().filter(|node| node.control_plane) {
        let is_new = match &node.apiserver {
            Some(old) => pods.iter().any(|pod| {
                api::node_name(pod) == Some(&node.name)
                    && api::image_version(pod, "kube-apiserver").is_some_and(|now| now != *old)
            }),
            None => api::find_live_node(kube, &node.name)
                .await?
                .is_some_and(|now| now.kubelet_version.parse().ok() != node.kubelet),
        };
        if is_new {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn dns(cx: &Context, kube: &kube::Client) -> Result<HealthProblem> {
    for name in DNS {
        let what = format!("read the Deployment {name}");
        let Some(dns) = api::find_in::<Deployment>(&what, kube, api::SYSTEM, name).await? else { continue };
        let Some(found) = rollout::deployment(&dns).unwrap_or_else(|failure| Some(failure.message)) else {
            return Ok(None);
        };
        let cause = find_unready(cx, api::SYSTEM, &dns.spec.selector, not_ready_anywhere).await;
        let root_cause = RootCause::workload(format!("{}/Deployment/{name}", api::SYSTEM));
        return Ok(Some(Reason::from(found).because(cause.unwrap_or_default()).blaming(root_cause)));
    }
    Ok(None)
}

async fn proxy(cx: &Context, kube: &kube::Client) -> Result<HealthProblem> {
    let sets = api::daemon_sets(kube).await?;
    let Some(set) = sets.iter().find(|set| api::full_name(&set.metadata) == "kube-system/kube-proxy") else {
        return Ok(None);
    };
    let pods = api::other_system_pods(kube).await?;
    let is_own = |pod: &Pod| api::controller(&pod.metadata).is_some_and(|owner| owner.name == "kube-proxy");
    let mut included = pods.iter().filter(|pod| is_own(pod) && !is_excluded(cx, pod));
    if let Some((found, pod)) = included.find_map(|pod| Some((cluster::stuck(cx, pod)?, pod))) {
        return Ok(Some(found.because(unready_pod::judge(cx, pod).await)));
    }
    let status = set.status.as_ref().filter(|status| status.observed_generation >= set.metadata.generation);
    if status.is_some_and(|status| status.updated_number_scheduled.unwrap_or_default() >= NEW_PROXIES) {
        return Ok(None);
    }
    let Some(found) = rollout::daemon_set(set, 0) else { return Ok(None) };
    // The pod of a node that is down or left out can hold up the rollout. That says nothing about the new version.
    let are_ready = api::live_nodes(kube).await?.iter().all(|node| node.is_ready());
    Ok((are_ready && cx.inventory.excluded.is_empty())
        .then(|| Reason::from(found).blaming(cluster::of_daemon_set(set))))
}
