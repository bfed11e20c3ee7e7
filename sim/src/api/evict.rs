//! Evictions, with the rules and messages of the real server (`pkg/registry/core/pod/storage/eviction.go`, 1.33).

use std::sync::Arc;

use axum::http::StatusCode;
use k8s_openapi::api::policy::v1::Eviction;
use serde_json::{Value, json};

use super::error::ApiError;
use super::target::RequestTarget;
use super::verbs::{asks_for_dry_run, find, preconditions};
use super::{ApiAnswer, respond};
use crate::node::symptoms::operator_budget;
use crate::object::label_selector::selects;
use crate::object::{self, pod};
use crate::store::ObjectKind;
use crate::store::kind::KINDS;
use crate::world::deletion::mark_deleted;
use crate::world::{FaultKind, World};

/// The maximum number of disrupted pods that a budget records.
const MAX_DISRUPTED: usize = 2000;

/// The answer if a pod is evicted.
const SUCCESS: &str = r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Success","code":201}"#;

const OTHER_NAME: &str =
    "name in URL does not match name in Eviction object: metadata.name should match the name of the pod";

const DENIED_BY_WEBHOOK: &str = "admission webhook \"strimzi-drain-cleaner.strimzi.io\" denied the \
    request: The pod will be rolled by the Strimzi Cluster Operator";

const SEVERAL_BUDGETS: &str =
    "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";

/// Evicts a pod, or returns the reason for the refusal.
pub(super) fn evict(world: &mut World, target: &RequestTarget, eviction: Eviction, dry: bool) -> ApiAnswer {
    let object = find(world, target)?;
    let named = eviction.metadata.name.unwrap_or_default();
    if !named.is_empty() && named != target.name {
        return Err(ApiError::bad_request(OTHER_NAME));
    }
    let options = eviction.delete_options.unwrap_or_default();
    let dry = dry || asks_for_dry_run(&options);
    preconditions(&target.kind, &object, &options)?;
    check_admission(world, &object)?;
    operator_budget::lift(world, &object);
    let free = pod::finished(&object) || pod::phase(&object) == "Pending" || object::terminating(&object);
    if !free
        && let Some(budget) = budget_of(world, &object)?
        && needs_permission(&budget, &object)
    {
        check_allowed(&budget)?;
        if !dry {
            record_disruption(world, &budget, &target.name);
        }
    }
    if !dry {
        if !free && !world.store.has_many_pods() && is_last_ready(world, &object) {
            world.last_pods.push(format!("{}/{}", object::namespace(&object), target.name));
        }
        let clock = world.clock;
        // Nothing reads this condition, so a large cluster saves the time for it.
        let shows_reason = !free && !world.store.has_many_pods();
        // The real server writes the condition first, but no request can see a pod that has only the condition.
        mark_deleted(world, "pods", object, options.grace_period_seconds, |p| {
            if shows_reason {
                let message = "Eviction API: evicting";
                object::set_condition(
                    p,
                    ("DisruptionTarget", "True", "EvictionByEvictionAPI", message),
                    &clock.stamp(),
                );
            }
        });
    }
    respond(StatusCode::CREATED, SUCCESS)
}

/// Evicts a pod for a client outside of the simulation, such as a provider. Returns whether the server has allowed it.
pub(crate) fn evict_pod(world: &mut World, namespace: &str, name: &str) -> bool {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction");
    let Some(target) = RequestTarget::parse(&path, &KINDS) else { return false };

    // The list has only the evictions of kup.
    let last_pods = world.last_pods.len();
    let is_evicted = evict(world, &target, Eviction::default(), false).is_ok();
    world.last_pods.truncate(last_pods);
    is_evicted
}

/// Returns whether a pod is the only ready one of several. If another one finds no node, no order of evictions could help.
fn is_last_ready(world: &World, object: &Value) -> bool {
    let Some(owner) = object::controller(object).filter(|_| pod::ready(object)) else { return false };
    let resource = format!("{}s", object::text(owner, "kind").to_lowercase());
    let Some(workload) = world.store.get(&resource, object::namespace(object), object::text(owner, "name"))
    else {
        return false;
    };
    // The status can be late by the pods of one round, and looking at all pods takes much longer.
    let ready = workload["status"]["readyReplicas"].as_u64().unwrap_or(0) as usize;
    if workload["spec"]["replicas"].as_u64() < Some(2) || ready > world.store.count_on(pod::node(object)) {
        return false;
    }

    let workload = workload_of(world, object);
    let pods = world.store.list_in("pods", object::namespace(object));
    let mut others = pods.filter(|other| {
        workload_of(world, other) == workload
            && object::name(other) != object::name(object)
            && !object::terminating(other)
    });
    !others.any(|other| pod::ready(other) || pod::node(other).is_empty())
}

/// Returns the reference to the Deployment of a pod, or else to its controller. In a rollout, a Deployment has two ReplicaSets.
fn workload_of<'w>(world: &'w World, pod: &'w Value) -> Option<&'w Value> {
    let owner = object::controller(pod)?;
    if object::text(owner, "kind") == "ReplicaSet"
        && let Some(set) = world.store.get("replicasets", object::namespace(pod), object::text(owner, "name"))
        && let Some(deployment) = object::controller(set)
    {
        return Some(deployment);
    }
    Some(owner)
}

/// Returns the error of the webhook that denies the eviction of a pod if fault F51 is set.
fn check_admission(world: &mut World, object: &Value) -> Result<(), ApiError> {
    let node = pod::node(object);
    let is_kafka =
        object::name(object).strip_prefix("kafka-").and_then(|rest| rest.strip_suffix("-0")) == Some(node);
    let denies = is_kafka && world.fault_occurs(node, FaultKind::DeniedEviction);
    if denies { Err(ApiError::new(500, "", DENIED_BY_WEBHOOK)) } else { Ok(()) }
}

/// Returns the PodDisruptionBudget of a pod. More than one is an error.
fn budget_of(world: &World, object: &Value) -> Result<Option<Arc<Value>>, ApiError> {
    let labels = object::labels(object);
    let budgets = world.store.list_in("poddisruptionbudgets", object::namespace(object));
    let mut budgets = budgets.filter(|budget| selects(object::field_in(budget, "spec", "selector"), labels));
    let first = budgets.next().cloned();
    if budgets.next().is_some() {
        // The real server sends neither a reason nor details here.
        return Err(ApiError::new(500, "", SEVERAL_BUDGETS));
    }
    Ok(first)
}

/// Returns whether the budget must allow the eviction. An unready pod can be evicted without it if enough
/// pods are healthy.
fn needs_permission(budget: &Value, object: &Value) -> bool {
    let enough =
        (1..=object::count(budget, "currentHealthy")).contains(&object::count(budget, "desiredHealthy"));
    pod::ready(object) || !(enough || budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow")
}

/// Returns the error of the real server if a budget does not allow an eviction now.
fn check_allowed(budget: &Value) -> Result<(), ApiError> {
    let name = object::name(budget);
    let count = |field: &str| object::count(budget, field);
    let forbidden =
        |why: &str| Err(ApiError::forbidden(ObjectKind::built_in("poddisruptionbudgets"), name, why));
    if count("observedGeneration") < budget["metadata"]["generation"].as_i64().unwrap_or(0) {
        let mut refusal = too_many(name, "is still being processed by the server.");
        refusal.details["retryAfterSeconds"] = json!(10);
        return Err(refusal);
    }
    if count("disruptionsAllowed") < 0 {
        return forbidden("pdb disruptions allowed is negative");
    }
    if budget["status"]["disruptedPods"].as_object().is_some_and(|pods| pods.len() > MAX_DISRUPTED) {
        return forbidden("DisruptedPods map too big - too many evictions not confirmed by PDB controller");
    }
    if count("disruptionsAllowed") == 0 {
        let desired = count("desiredHealthy");
        let healthy = count("currentHealthy");
        return Err(too_many(name, &format!("needs {desired} healthy pods and has {healthy} currently")));
    }
    Ok(())
}

fn too_many(budget: &str, why: &str) -> ApiError {
    let cause =
        json!({"reason": "DisruptionBudget", "message": format!("The disruption budget {budget} {why}")});
    let message = "Cannot evict pod as it would violate the pod's disruption budget.";
    ApiError::new(429, "TooManyRequests", message).with(json!({"causes": [cause]}))
}

fn record_disruption(world: &mut World, budget: &Value, name: &str) {
    let now = world.clock.stamp();
    world.store.update_status("poddisruptionbudgets", budget, |status| {
        let allowed = status["disruptionsAllowed"].as_i64().unwrap_or(0);
        status["disruptionsAllowed"] = json!(allowed - 1);
        status["disruptedPods"][name] = json!(now);
        if allowed == 1 {
            object::set_condition_in(status, ("DisruptionAllowed", "False", "InsufficientPods", ""), &now);
        }
    });
}
