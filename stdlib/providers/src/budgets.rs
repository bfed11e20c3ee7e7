//! Finds the disruption budget that has stopped the drain of a provider. The provider does not name it.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use runtime::action::Context;
use stdlib::api;
use stdlib::preflight::selects;
use stdlib::verb::Result;

/// Names a pod on some nodes whose budget allows no eviction, and a pod of this budget that is not ready. The text continues a
/// message. It is empty if there is no such budget.
pub(crate) async fn protected_pod(cx: &Context, nodes: &[&str]) -> String {
    match find(cx, nodes).await {
        Ok(text) => text,
        Err(failure) => {
            format!("; cannot tell whether a PDB is the cause: {}", failure.message)
        }
    }
}

async fn find(cx: &Context, nodes: &[&str]) -> Result<String> {
    let Ok(kube) = api::client(&cx.ports) else { return Ok(String::new()) };
    let budgets: Vec<PodDisruptionBudget> = api::all("list PDBs", &kube).await?;
    let node_of = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default();

    for budget in &budgets {
        let is_spent =
            budget.status.as_ref().is_some_and(|status| status.disruptions_allowed.unwrap_or(0) == 0);
        let Some(selector) = api::budget_selector(budget).filter(|_| is_spent) else { continue };
        let api =
            Api::<Pod>::namespaced(kube.clone(), budget.metadata.namespace.as_deref().unwrap_or_default());
        let mut pods = api::list("list the pods of a PDB", &api, ListParams::default()).await?;
        pods.retain(|pod| selects(selector, pod.metadata.labels.as_ref()));

        // A ready pod is the one that the budget holds.
        pods.sort_by_key(|pod| !api::is_ready(pod));
        let Some(held) = pods.iter().find(|pod| nodes.contains(&node_of(pod).as_str())) else { continue };
        let mut text = format!(
            ": PDB {} blocks the eviction of pod {}",
            api::full_name(&budget.metadata),
            api::full_name(&held.metadata)
        );
        if let Some(pod) =
            pods.iter().find(|pod| !api::is_ready(pod) && pod.metadata.name != held.metadata.name)
        {
            let node = Some(node_of(pod)).filter(|node| !node.is_empty());
            let place = node.map_or("without a node".to_string(), |node| format!("on {node}"));
            text += &format!(", because {} {place} is not Ready", api::full_name(&pod.metadata));
        }
        return Ok(text);
    }
    Ok(String::new())
}
