//! The EndpointSlice of a Service with a simulated backend, and the availability of its aggregated APIs.

use serde_json::{Value, json};

use crate::node::symptoms::new_apiserver;
use crate::object::{self, pod};
use crate::store::ObjectKey;
use crate::world::{FaultKind, World, backend};

/// Updates both from the pods of the Service.
pub(crate) fn reconcile(world: &mut World, (namespace, name): &ObjectKey) {
    let Some(service) = world.store.get("services", namespace, name).cloned() else {
        world.store.remove("endpointslices", namespace, name);
        return;
    };
    let pods = backend::pods(world, &service);
    let endpoints: Value = pods.iter().enumerate().map(|(index, one)| endpoint(index, one)).collect();

    if !world.store.has("endpointslices", namespace, name) {
        world.store.create(json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "namespace": namespace, "labels": {"kubernetes.io/service-name": name}},
        }));
    }
    world.store.update("endpointslices", namespace, name, |slice| slice["endpoints"] = endpoints);
    update_apis(world, &service, pods.iter().any(|one| backend::is_ready(one)));
}

fn endpoint(index: usize, one: &Value) -> Value {
    json!({
        "addresses": [format!("10.127.0.{}", index + 1)],
        "conditions": {"ready": backend::is_ready(one), "serving": pod::ready(one), "terminating": object::terminating(one)},
        "nodeName": pod::node(one),
        "targetRef": {"kind": "Pod", "namespace": object::namespace(one), "name": object::name(one), "uid": object::uid(one)},
    })
}

/// Source: kubernetes/kube-aggregator, pkg/controllers/status/remote/remote_available_controller.go
fn update_apis(world: &mut World, service: &Value, has_endpoints: bool) {
    let (namespace, name) = object::key(service);
    let (status, reason, message) = if !has_endpoints {
        (
            "False",
            "MissingEndpoints",
            format!("endpoints for service/{name} in \"{namespace}\" have no addresses"),
        )
    } else if new_apiserver::has(world, FaultKind::LostApi) {
        let address = object::text(&service["spec"], "clusterIP");
        ("False", "FailedDiscoveryCheck", format!("failing or missing response from https://{address}:443"))
    } else {
        ("True", "Passed", "all checks passed".to_string())
    };

    let now = world.clock.stamp();
    let apis: Vec<_> = world.store.list("apiservices").cloned().collect();
    for api in apis {
        let target = &api["spec"]["service"];
        if target["namespace"] == namespace && target["name"] == name {
            world.store.update_status("apiservices", &api, |state| {
                object::set_condition_in(state, ("Available", status, reason, &message), &now);
            });
        }
    }
}
