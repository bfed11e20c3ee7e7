//! The workloads of F74 to F78 and F81. Each is a Deployment `default/APP-NODE` whose only pod runs on this node.

use serde_json::{Value, json};

use crate::api::admission;
use crate::controllers::endpoints;
use crate::controllers::workload::{replica_set_of, template_hash};
use crate::node::symptoms::new_apiserver::OPERATOR;
use crate::object::{self, pod};
use crate::world::{PullFailure, ServiceBackend, World};

/// F74: a required webhook for the pods of one workload.
pub(super) fn add_expired_webhook(world: &mut World, node: &str) {
    let client = deploy(world, node, "login", &json!({}));
    let server = deploy(world, node, "certs", &json!({}));
    expose(world, &server, ServiceBackend::Expired);
    world.store.create(webhook("ValidatingWebhookConfiguration", "Fail", &server, &client));
}

/// Repairs F74.
pub(super) fn renew_certificate(world: &mut World, node: &str) {
    world.store.update("services", "default", &format!("certs-{node}"), |service| {
        service["metadata"]["annotations"][ServiceBackend::ANNOTATION] = json!(ServiceBackend::Accepts);
    });
}

/// Returns the image of F75.
pub(super) fn deleted_image(node: &str) -> String {
    format!("registry.shop.io/legacy-{node}:1")
}

/// F75: an image of which only this node has a copy.
pub(super) fn add_deleted_image(world: &mut World, node: &str) {
    let image = deleted_image(node);
    deploy(world, node, "legacy", &json!({"image": image}));
    world.nodes[node].images.insert(image.clone());
    world.withheld_images.insert(image, PullFailure::Deleted);
}

/// F76: an injector that starts more slowly than its client.
pub(super) fn add_injector(world: &mut World, node: &str) {
    let server = deploy(world, node, "injector", &json!({"startupProbe": {"initialDelaySeconds": 20}}));
    expose(world, &server, ServiceBackend::Injects);
    world.store.create(webhook("MutatingWebhookConfiguration", "Ignore", &server, &format!("meshed-{node}")));
    deploy(world, node, "meshed", &json!({}));
}

/// F77: an aggregated API that works so far.
pub(super) fn add_aggregated_api(world: &mut World, node: &str) {
    let server = deploy(world, node, "adapter", &json!({}));
    world.store.create(json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1beta1.custom.metrics.k8s.io"},
        "spec": {
            "group": "custom.metrics.k8s.io",
            "version": "v1beta1",
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
            "service": {"name": server, "namespace": "default", "port": 443},
        },
        "status": {},
    }));
    expose(world, &server, ServiceBackend::Accepts);
}

/// F78: an operator that works so far.
pub(super) fn add_operator(world: &mut World, node: &str) {
    deploy(world, node, OPERATOR, &json!({}));
}

/// F81: a workload whose probe has a `host`.
pub(super) fn add_probe_with_host(world: &mut World, node: &str) {
    deploy(
        world,
        node,
        "probed",
        &json!({"livenessProbe": {"httpGet": {"host": "localhost", "port": 8080}}}),
    );
}

/// Creates a Deployment with its ReplicaSet and its Ready pod, and returns its name. `settings` are fields of the container.
fn deploy(world: &mut World, node: &str, app: &str, settings: &Value) -> String {
    let name = format!("{app}-{node}");
    let mut container = json!({"name": app, "image": format!("{app}:1")});
    json_patch::merge(&mut container, settings);
    let labels = json!({"app": name});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    let status = json!({"observedGeneration": 1, "replicas": 1, "readyReplicas": 1, "availableReplicas": 1});

    let mut deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "default", "labels": labels},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template},
        "status": status,
    });
    deployment["status"]["updatedReplicas"] = json!(1);
    let Some(deployment) = world.store.create(deployment) else { return name };

    let mut set = replica_set_of(&deployment, &template_hash(&template), 1);
    set["status"] = status;
    let Some(set) = world.store.create(set) else { return name };

    let mut first =
        pod::from_template(&set, &set["spec"]["template"], &format!("{}-first", object::name(&set)));
    // The pod gets its sidecar, but is older than any refusal.
    drop(admission::admit_from_controller(world, &mut first));
    first["spec"]["nodeName"] = json!(node);
    pod::set_ready(&mut first, &world.clock.stamp(), 0);
    world.store.insert("pods", first);
    name
}

/// Creates the Service of a Deployment, with its endpoints.
fn expose(world: &mut World, name: &str, backend: ServiceBackend) {
    let address = format!("10.96.94.{}", world.store.list("services").count());
    world.store.create(json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "namespace": "default", "annotations": {(ServiceBackend::ANNOTATION): backend}},
        "spec": {"type": "ClusterIP", "clusterIP": address, "selector": {"app": name}, "ports": [{"port": 443}]},
    }));
    endpoints::reconcile(world, &("default".to_string(), name.to_string()));
}

/// Returns the configuration of a webhook for the pods of one client.
fn webhook(kind: &str, failure_policy: &str, server: &str, client: &str) -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": kind,
        "metadata": {"name": server},
        "webhooks": [{
            "name": format!("{server}.shop.io"),
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": failure_policy,
            "clientConfig": {"service": {"namespace": "default", "name": server}},
            "namespaceSelector": {},
            "objectSelector": {"matchLabels": {"app": client}},
            "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
        }],
    })
}
