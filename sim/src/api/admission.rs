//! The admission of a new pod, in the order of the real server: mutating webhooks, validation, Pod Security, validating
//! webhooks and quotas. A dry run passes all of them too.
//! Source: kubernetes, pkg/kubeapiserver/options/plugins.go

use serde_json::{Value, json};

use super::error::ApiError;
use crate::node::symptoms::new_apiserver;
use crate::object::label_selector::selects;
use crate::object::{self, pod};
use crate::store::ObjectKind;
use crate::world::{ServiceBackend, World, backend, emulation};

const EXPIRED: &str = "tls: failed to verify certificate: x509: certificate has expired or is not yet valid";

/// The creator of a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum PodCreator {
    Controller,
    #[default]
    User,
    UserAsController,
}

impl PodCreator {
    /// Returns the creator of a request, from the user that it impersonates.
    pub(super) fn of(impersonated: Option<&str>) -> PodCreator {
        if impersonated.is_some_and(|user| user.starts_with("system:serviceaccount:kube-system:")) {
            PodCreator::UserAsController
        } else {
            PodCreator::User
        }
    }
}

/// Answers a dry run that `kubectl` sends to the apiserver of its node. The error is in the words of `kubectl`.
pub(crate) fn dry_run_on(
    world: &World,
    node: &str,
    new: &mut Value,
    impersonated: Option<&str>,
) -> Result<(), String> {
    let minor = world.static_pod(node, "kube-apiserver").and_then(emulation::behaves_like).unwrap_or(0);
    admit(world, new, PodCreator::of(impersonated), minor).map_err(|error| error.for_kubectl())?;
    if world.store.has("pods", object::namespace(new), object::name(new)) {
        return Err(ApiError::already_exists(ObjectKind::built_in("pods"), object::name(new)).for_kubectl());
    }
    Ok(())
}

/// Admits a pod of the controller manager, which uses the apiserver of its own node. Returns the message of a refusal.
pub(crate) fn admit_from_controller(world: &World, new: &mut Value) -> Result<(), String> {
    let minor = || {
        let node = world.first_up("kube-controller-manager")?;
        emulation::behaves_like(world.static_pod(node, "kube-apiserver")?)
    };
    // Only a fault needs the version, and a large cluster creates many pods.
    let minor = if world.faults.is_empty() { None } else { minor() };
    admit(world, new, PodCreator::Controller, minor.unwrap_or(0)).map_err(|error| error.message)
}

/// Changes or refuses a new pod. `minor` is the version that the apiserver behaves like.
pub(super) fn admit(world: &World, new: &mut Value, creator: PodCreator, minor: u16) -> Result<(), ApiError> {
    let class = object::field_in(new, "spec", "priorityClassName").as_str();
    if let Some(class) = class.and_then(|name| world.store.get("priorityclasses", "", name)) {
        new["spec"]["priority"] = class["value"].clone();
    }
    call_webhooks(world, "mutatingwebhookconfigurations", new, creator)?;
    if creator != PodCreator::Controller {
        validate(new)?;
    }
    if let Some(why) = new_apiserver::pod_security_violation(world, new, minor) {
        return Err(forbidden(new, &why));
    }
    call_webhooks(world, "validatingwebhookconfigurations", new, creator)?;
    check_quotas(world, new)
}

fn forbidden(new: &Value, why: &str) -> ApiError {
    ApiError::forbidden(ObjectKind::built_in("pods"), object::name(new), why)
}

/// Refuses a mount without a volume. The template of a StatefulSet has such mounts for its claims.
fn validate(new: &Value) -> Result<(), ApiError> {
    let spec = &new["spec"];
    for (index, container) in object::items(&spec["containers"]).enumerate() {
        for (number, mount) in object::items(&container["volumeMounts"]).enumerate() {
            let name = &mount["name"];
            if !object::items(&spec["volumes"]).any(|volume| volume["name"] == *name) {
                let why = format!("spec.containers[{index}].volumeMounts[{number}].name: Not found: {name}");
                return Err(ApiError::unprocessable(format!(
                    "Pod \"{}\" is invalid: {why}",
                    object::name(new)
                )));
            }
        }
    }
    Ok(())
}

fn call_webhooks(
    world: &World,
    resource: &str,
    new: &mut Value,
    creator: PodCreator,
) -> Result<(), ApiError> {
    for configuration in world.store.list(resource) {
        for webhook in object::items(&configuration["webhooks"]) {
            if covers(world, webhook, new) {
                call(world, webhook, new, creator)?;
            }
        }
    }
    Ok(())
}

/// Returns whether the rules and the selectors of a webhook match a pod.
fn covers(world: &World, webhook: &Value, new: &Value) -> bool {
    let matches = |selector: &Value, of: &Value| selector.is_null() || selects(selector, object::labels(of));
    let namespace = world.store.get("namespaces", "", object::namespace(new));
    let mut resources = object::items(&webhook["rules"]).flat_map(|rule| object::items(&rule["resources"]));
    resources.any(|resource| resource == "pods")
        && matches(&webhook["objectSelector"], new)
        && namespace.is_some_and(|namespace| matches(&webhook["namespaceSelector"], namespace))
}

fn call(world: &World, webhook: &Value, new: &mut Value, creator: PodCreator) -> Result<(), ApiError> {
    let wanted = &webhook["clientConfig"]["service"];
    let name = object::text(wanted, "name");
    let Some(service) = world.store.get("services", object::text(wanted, "namespace"), name) else {
        // Controllers ignore such a webhook, so that a run that has accepted F32 still finishes.
        if creator != PodCreator::Controller && wanted.is_object() && !has_ready_endpoint(world, wanted) {
            return failed_call(webhook, &format!("no endpoints available for service \"{name}\""));
        }
        return Ok(());
    };
    let Some(behaviour) = ServiceBackend::of(service) else { return Ok(()) };
    // The first pods of a cluster are older than its webhooks.
    let is_first = creator == PodCreator::Controller && world.now().is_zero();
    if !is_first && !backend::pods(world, service).iter().any(|one| backend::is_ready(one)) {
        let address = object::text(&service["spec"], "clusterIP");
        return failed_call(webhook, &format!("dial tcp {address}:443: connect: connection refused"));
    }

    match behaviour {
        ServiceBackend::Expired => failed_call(webhook, EXPIRED),
        ServiceBackend::Injects => {
            add_sidecar(new);
            Ok(())
        }
        ServiceBackend::OnlyControllers if creator == PodCreator::User => {
            let why = "denied the request: only controllers may create pods";
            Err(ApiError::new(400, "", format!("admission webhook {} {why}", webhook["name"])))
        }
        ServiceBackend::OnlyAdministrators if creator != PodCreator::User => {
            let why = "denied the request: the label `team` is required";
            Err(ApiError::new(400, "", format!("admission webhook {} {why}", webhook["name"])))
        }
        ServiceBackend::OnlyControllers | ServiceBackend::OnlyAdministrators | ServiceBackend::Accepts => {
            Ok(())
        }
    }
}

fn has_ready_endpoint(world: &World, service: &Value) -> bool {
    let slices = world.store.list_in("endpointslices", object::text(service, "namespace"));
    let own = slices.filter(|slice| object::labels(slice)["kubernetes.io/service-name"] == service["name"]);
    own.flat_map(|slice| object::items(&slice["endpoints"]))
        .any(|endpoint| endpoint["conditions"]["ready"] != false)
}

/// Applies the failure policy of a webhook that does not answer.
fn failed_call(webhook: &Value, cause: &str) -> Result<(), ApiError> {
    if webhook["failurePolicy"] == "Ignore" {
        return Ok(());
    }
    let service = &webhook["clientConfig"]["service"];
    let url = format!(
        "https://{}.{}.svc:443/?timeout=10s",
        object::text(service, "name"),
        object::text(service, "namespace")
    );
    let why = format!(
        "failed calling webhook {}: failed to call webhook: Post \"{url}\": {cause}",
        webhook["name"]
    );
    let error = ApiError::new(500, "InternalError", format!("Internal error occurred: {why}"));
    Err(error.with(json!({"causes": [{"message": why}]})))
}

fn add_sidecar(new: &mut Value) {
    if let Some(containers) = new["spec"]["containers"].as_array_mut()
        && containers.iter().all(|container| container["name"] != "sidecar")
    {
        containers.push(json!({"name": "sidecar", "image": "sidecar:1"}));
    }
}

/// Applies the quotas for the number of pods. A terminating pod still counts.
fn check_quotas(world: &World, new: &Value) -> Result<(), ApiError> {
    let namespace = object::namespace(new);
    for quota in world.store.list_in("resourcequotas", namespace) {
        let Ok(limit) = object::text(&quota["spec"]["hard"], "pods").parse::<usize>() else { continue };
        let used = world.store.read_in("pods", namespace).filter(|one| !pod::finished(one)).count();
        if used >= limit {
            let name = object::name(quota);
            let why = format!(
                "exceeded quota: {name}, requested: pods=1, used: pods={used}, limited: pods={limit}"
            );
            return Err(forbidden(new, &why));
        }
    }
    Ok(())
}
