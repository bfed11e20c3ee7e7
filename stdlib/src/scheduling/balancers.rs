//! The Services of the type LoadBalancer, and the nodes that can get their traffic.

use std::collections::BTreeSet;

use kube::api::ListParams;

use crate::verb::*;

/// Lists these Services. Returns `None` if kup lacks the right.
pub(crate) async fn all(kube: &kube::Client) -> Result<Option<Vec<Json>>> {
    let mut services =
        api::objects("list the Services", kube, "/api/v1/services", ListParams::default()).await?;
    if let Some(services) = &mut services {
        services.retain(|service| service["spec"]["type"] == "LoadBalancer");
    }
    Ok(services)
}

/// Returns the namespace and the name of a Service.
pub(crate) fn name(service: &Json) -> String {
    format!("{}/{}", field(service, "namespace"), field(service, "name"))
}

fn field<'s>(service: &'s Json, name: &str) -> &'s str {
    service["metadata"][name].as_str().unwrap_or_default()
}

/// Returns whether only the nodes with a pod of a Service can get its traffic.
pub(crate) fn is_local(service: &Json) -> bool {
    service["spec"]["externalTrafficPolicy"] == "Local"
}

/// Returns the nodes with a ready endpoint of a Service, or `None` if kup lacks the right.
pub(crate) async fn endpoint_nodes(kube: &kube::Client, service: &Json) -> Result<Option<BTreeSet<String>>> {
    let path = format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices", field(service, "namespace"));
    let params =
        ListParams::default().labels(&format!("kubernetes.io/service-name={}", field(service, "name")));
    let Some(slices) = api::objects("list the endpoints", kube, &path, params).await? else {
        return Ok(None);
    };

    let mut nodes = BTreeSet::new();
    for slice in &slices {
        for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
            if endpoint["conditions"]["ready"] != false {
                nodes.extend(endpoint["nodeName"].as_str().map(str::to_string));
            }
        }
    }
    Ok(Some(nodes))
}
