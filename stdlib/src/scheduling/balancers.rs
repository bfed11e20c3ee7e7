//! The Services of the type LoadBalancer, and the nodes that can get their traffic.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kube::api::ListParams;
use serde_json::Value as Json;

use crate::api;
use crate::verb::Result;

/// The label of an EndpointSlice that has the name of its Service.
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// How many names one selector has at most. Proxies limit the length of an address.
const NAMES_AT_ONCE: usize = 50;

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

/// Returns whether a load balancer has given a Service an address. Without one, no traffic arrives through it.
pub(crate) fn has_address(service: &Json) -> bool {
    !service["status"]["loadBalancer"]["ingress"][0].is_null()
}

/// Returns whether a Service may send traffic to a pod. Without a selector, someone else chooses its pods.
pub(crate) fn may_reach(service: &Json, namespace: &str, labels: &BTreeMap<String, String>) -> bool {
    let Some(selector) = service["spec"]["selector"].as_object().filter(|selector| !selector.is_empty())
    else {
        return true;
    };
    let has_label = |(key, value): (&String, &Json)| labels.get(key).is_some_and(|own| value == own);
    field(service, "namespace") == namespace && selector.iter().all(has_label)
}

/// Returns the nodes with a ready endpoint, by the [`name`] of each Service. Returns `None` if kup lacks the right.
pub(crate) async fn endpoint_nodes(
    kube: &kube::Client,
    services: &[&Json],
) -> Result<Option<HashMap<String, BTreeSet<String>>>> {
    const PATH: &str = "/apis/discovery.k8s.io/v1/endpointslices";
    let names: BTreeSet<&str> = services.iter().map(|service| field(service, "name")).collect();

    let mut found: HashMap<String, BTreeSet<String>> = HashMap::new();
    for names in Vec::from_iter(names).chunks(NAMES_AT_ONCE) {
        let selector = match names {
            [name] => format!("{SERVICE_NAME}={name}"),
            names => format!("{SERVICE_NAME} in ({})", names.join(",")),
        };
        let params = ListParams::default().labels(&selector);
        let Some(slices) = api::objects("list the endpoints", kube, PATH, params).await? else {
            return Ok(None);
        };

        for slice in &slices {
            let service = slice["metadata"]["labels"][SERVICE_NAME].as_str().unwrap_or_default();
            let nodes = found.entry(format!("{}/{service}", field(slice, "namespace"))).or_default();
            for endpoint in slice["endpoints"].as_array().into_iter().flatten() {
                if endpoint["conditions"]["ready"] != false {
                    nodes.extend(endpoint["nodeName"].as_str().map(str::to_string));
                }
            }
        }
    }
    Ok(Some(found))
}
