//! Stores the `objects` of a shape. Their namespaces and CRDs are implied, so that a test lists only what it is about.

use runtime::merge_patch;
use serde_json::{Value, json};

use super::fixed_objects;
use crate::object;
use crate::shape::objects;
use crate::store::kind::KINDS;
use crate::world::{ServiceBackend, World};

const CRDS: &str = "customresourcedefinitions";

/// Creates each object, or merges it into the one that exists.
pub(super) fn add(world: &mut World) {
    let mut given = objects::parse(&world.shape).expect("a shape is validated before its start");
    given.sort_by_key(|one| one["kind"] != "CustomResourceDefinition");
    let slices = given.iter().filter(|one| one["kind"] == "EndpointSlice");
    let served: Vec<Value> =
        slices.map(|one| object::labels(one)["kubernetes.io/service-name"].clone()).collect();
    for mut one in given {
        // A Service gets the endpoints of its selector, unless the shape lists them.
        let has_selector =
            one["kind"] == "Service" && object::fields(&one["spec"]["selector"]).next().is_some();
        if has_selector && ServiceBackend::of(&one).is_none() && !served.contains(&one["metadata"]["name"]) {
            one["metadata"]["annotations"][ServiceBackend::ANNOTATION] = json!(ServiceBackend::Accepts);
        }
        store(world, one);
    }
}

fn store(world: &mut World, mut given: Value) {
    let (resource, is_namespaced) = resource_of(world, &given);
    if is_namespaced {
        if object::namespace(&given).is_empty() {
            given["metadata"]["namespace"] = json!("default");
        }
        world.store.create(fixed_objects::namespace(object::namespace(&given)));
    } else if let Some(metadata) = given["metadata"].as_object_mut() {
        metadata.shift_remove("namespace");
    }
    if resource == CRDS {
        given["status"] = json!({ "conditions": [{ "type": "Established", "status": "True" }] });
    }

    let (namespace, name) = object::key(&given);
    if world.store.has(&resource, &namespace, &name) {
        world.store.update(&resource, &namespace, &name, |stored| merge_patch::strategic(stored, &given));
        return;
    }
    drop_nulls(&mut given);
    if resource == "pods" && given["status"].is_null() {
        given["status"] = json!({ "phase": "Pending" });
    }
    world.store.insert(&resource, given);
}

/// An API server stores no field whose value is null, and charts write many.
fn drop_nulls(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(drop_nulls);
    }
    value.as_array_mut().into_iter().flatten().for_each(drop_nulls);
}

/// Returns the resource of an object, and whether it is namespaced. An unknown kind gets a CRD.
fn resource_of(world: &mut World, given: &Value) -> (String, bool) {
    let kind = object::text(given, "kind");
    let api_version = object::text(given, "apiVersion");
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if let Some(built_in) = KINDS.iter().find(|known| known.name == kind && known.group == group) {
        return (built_in.resource.clone(), built_in.namespaced);
    }
    for crd in world.store.list(CRDS) {
        if crd["spec"]["group"] == group && crd["spec"]["names"]["kind"] == kind {
            return (object::name(crd).to_string(), crd["spec"]["scope"] == "Namespaced");
        }
    }

    let plural =
        kube::core::ApiResource::from_gvk(&kube::core::GroupVersionKind::gvk(group, version, kind)).plural;
    let resource = format!("{plural}.{group}");
    let is_namespaced = !object::namespace(given).is_empty();
    let crd = json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": resource },
        "spec": {
            "group": group,
            "names": { "kind": kind, "plural": plural },
            "scope": if is_namespaced { "Namespaced" } else { "Cluster" },
            "versions": [{ "name": version, "served": true, "storage": true }],
        },
    });
    store(world, crd);
    (resource, is_namespaced)
}
