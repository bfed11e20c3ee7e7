//! Warns if a plan restarts the only API server of a cluster that uses Cilium's L2 announcements. An agent answers ARP requests
//! for a Service only while it can renew a Lease, so the Service can become unreachable although all its pods run.
//! <https://github.com/cilium/cilium/issues/40735>

use dsl::program::Effect;
use engine::inventory::Node;
use engine::law::kept_out;
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{Plan, Step};
use engine::problem::Finding;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::ListParams;
use runtime::action::Context;
use runtime::failed_read::{if_available, retried};
use runtime::local_files;
use serde_json::Value as Json;

use super::StepFinding;
use crate::api;
use crate::checks::{MOST_NAMED, nameless};
use crate::finding::SINGLE_POINT;
use crate::verb::{Result, first_of};

/// Cilium ignores Services with another `loadBalancerClass`. <https://docs.cilium.io/en/stable/network/l2-announcements/>
const CLASS: &str = "io.cilium/l2-announcer";

/// Returns the warning, with the first step that can restart the only API server.
pub(super) async fn warning(cx: &Context, plan: &Plan) -> Option<StepFinding> {
    let kube = cx.ports.kube.as_ref()?;
    let servers: Vec<&Node> = cx.inventory.nodes.values().filter(|node| node.control_plane).collect();
    let [server] = servers.as_slice() else { return None };
    let mut steps = plan.ids().zip(&plan.steps);
    let (step, _) = steps.find(|(_, step)| restarts(cx, step, &server.name))?;

    let finding = match retried(&cx.ports, || announced_services(kube)).await {
        Ok(services) => outage(&services?),
        Err(failure) => nameless(format!("kup cannot check for Cilium's L2 announcements: {failure}")),
    };
    Some(StepFinding { step, refuses: false, finding })
}

/// Returns whether a step can restart the API server of a node. A drain leaves it running.
fn restarts(cx: &Context, step: &Step, node: &str) -> bool {
    let disrupts = step.effect == Effect::DisruptsNode && kept_out(step).is_none();
    let reboots = || local_files::effects(step, &cx.playbook_dir).does(HostChange::Reboot) == Certainty::Yes;
    step.node.as_deref() == Some(node) && step.work.is_wanted() && (disrupts || reboots())
}

fn outage(services: &str) -> Finding {
    let text = format!(
        "Cilium's L2 announcements stop while the only API server is down, so the external IPs of {services} can \
         become unreachable"
    );
    let hint = "plan for this downtime, or raise the Helm values `l2announcements.leaseDuration` and \
                `l2announcements.leaseRenewDeadline` to several minutes, which also delays failovers";
    SINGLE_POINT.at("l2-announcements", text).with_hint(hint)
}

/// Lists the Services that Cilium can announce, for a message. Returns `None` if there are none.
async fn announced_services(kube: &kube::Client) -> Result<Option<String>> {
    let read = api::find_in::<ConfigMap>("read ConfigMap cilium-config", kube, api::SYSTEM, "cilium-config");
    let settings = if_available(read.await)?.flatten().and_then(|map| map.data).unwrap_or_default();
    if settings.get("enable-l2-announcements").is_none_or(|value| value != "true") {
        return Ok(None);
    }

    let services = api::objects("list the Services", kube, "/api/v1/services", ListParams::default()).await?;
    let Some(services) = services else { return Ok(Some("all Services".to_string())) };
    let mut names = Vec::new();
    for service in services.iter().filter(|service| is_announced(&service["spec"])) {
        let namespace = service["metadata"]["namespace"].as_str().unwrap_or_default();
        let name = service["metadata"]["name"].as_str().unwrap_or_default();
        names.push(format!("{namespace}/{name}"));
    }
    Ok(if names.is_empty() { None } else { Some(first_of(&names, MOST_NAMED)) })
}

fn is_announced(spec: &Json) -> bool {
    let is_external = spec["type"] == "LoadBalancer" || spec["externalIPs"][0].is_string();
    is_external && spec["loadBalancerClass"].as_str().is_none_or(|class| class == CLASS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{Cluster, context, named};

    async fn announced(enabled: Option<&str>, spec: Json) -> Option<String> {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.33.4", true);
        let service = json!({ "metadata": named("shop", "web"), "spec": spec });
        cluster.put("/api/v1/namespaces/shop/services/web", service);
        if let Some(enabled) = enabled {
            let data = json!({ "enable-l2-announcements": enabled });
            let map = json!({ "metadata": named("kube-system", "cilium-config"), "data": data });
            cluster.put("/api/v1/namespaces/kube-system/configmaps/cilium-config", map);
        }

        let cx = context(&cluster, "", &[]).await;
        announced_services(&api::client(&cx.ports).unwrap()).await.unwrap()
    }

    #[tokio::test]
    async fn lists_services_with_an_external_ip() {
        for spec in [
            json!({ "type": "LoadBalancer" }),
            json!({ "type": "LoadBalancer", "loadBalancerClass": CLASS }),
            json!({ "type": "ClusterIP", "externalIPs": ["192.0.2.1"] }),
        ] {
            assert_eq!(announced(Some("true"), spec).await.as_deref(), Some("shop/web"));
        }
    }

    #[tokio::test]
    async fn ignores_services_that_cilium_does_not_announce() {
        for (enabled, spec) in [
            (None, json!({ "type": "LoadBalancer" })),
            (Some("false"), json!({ "type": "LoadBalancer" })),
            (Some("true"), json!({ "type": "NodePort" })),
            (Some("true"), json!({ "type": "LoadBalancer", "loadBalancerClass": "metallb.io/metallb" })),
        ] {
            assert_eq!(announced(enabled, spec).await, None);
        }
    }
}
