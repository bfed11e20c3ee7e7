//! Handles the verbs on objects: get, list, create, patch, replace and delete.

use std::sync::Arc;
use std::time::Duration;

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::admission::{self, PodCreator};
use super::error::ApiError;
use super::field_rules::FIELDS;
use super::params::QueryParams;
use super::selector::Selector;
use super::target::{self, RequestTarget};
use super::{ApiAnswer, ApiServer, body, evict, patch, respond, server_side_apply, watch};
use crate::node::power;
use crate::node::symptoms::stale_reports;
use crate::object::{self, pod};
use crate::random::Random;
use crate::store::kind::KINDS;
use crate::store::{ObjectKind, ObjectVersion, StoredObject};
use crate::world::deletion::{mark_deleted, remove_if_free};
use crate::world::{SharedWorld, World, lock};

/// How long an apiserver takes until it serves the kind of a new CustomResourceDefinition.
const ESTABLISH_TIME: Duration = Duration::from_secs(2);

/// Answers a request for objects.
pub(super) fn answer(server: &ApiServer, request: &Parts, body: &[u8]) -> ApiAnswer {
    let path = request.uri.path();
    if request.method == Method::POST && path == "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews" {
        return review_access(&parse::<Value>(body)?);
    }
    let impersonated = request.headers.get("impersonate-user").and_then(|user| user.to_str().ok());
    if request.method == Method::POST && path == "/apis/authentication.k8s.io/v1/selfsubjectreviews" {
        return review_user(impersonated.unwrap_or("kubernetes-admin"));
    }

    let minor = server.minor();
    let world = &mut *lock(&server.world);
    // The CustomResourceDefinitions are read only if the path names no built-in kind.
    let target =
        RequestTarget::parse(path, &KINDS).or_else(|| RequestTarget::parse(path, &target::custom(world)));
    let target = target.filter(|t| t.kind.since <= minor).ok_or_else(|| target::not_served(path, minor))?;
    let params =
        QueryParams { creator: PodCreator::of(impersonated), ..QueryParams::parse(&request.uri, minor)? };
    if request.method == Method::GET {
        return match (target.name.is_empty(), target.sub.as_str()) {
            (true, "") if params.watch => watch::watch(server, world, target, &params),
            (true, "") => list(world, &target, &params),
            (false, "" | "status" | "scale") => get(world, &target),
            (false, "proxy") if target.kind.resource == "pods" => proxy(world, &target, path),
            (false, "log") if target.kind.resource == "pods" => log(world, &target),
            _ => Err(ApiError::no_such_method()),
        };
    }
    if world.etcd.is_full() {
        return Err(ApiError::new(500, "", "etcdserver: mvcc: database space exceeded"));
    }
    let answer = write(world, &target, &params, request, body)?;
    if target.kind.resource == "customresourcedefinitions" && !params.is_dry {
        tokio::spawn(establish(server.world.clone()));
    }
    Ok(answer)
}

/// Answers that the user has a permission. The simulated API has no RBAC.
fn review_access(review: &Value) -> ApiAnswer {
    let answer = json!({
        "kind": "SelfSubjectAccessReview", "apiVersion": "authorization.k8s.io/v1", "metadata": {},
        "spec": review["spec"], "status": {"allowed": true},
    });
    respond(StatusCode::CREATED, answer.to_string())
}

fn review_user(name: &str) -> ApiAnswer {
    let answer = json!({
        "kind": "SelfSubjectReview", "apiVersion": "authentication.k8s.io/v1", "metadata": {},
        "status": {"userInfo": {"username": name}},
    });
    respond(StatusCode::CREATED, answer.to_string())
}

/// Answers a request that creates, changes or deletes an object.
fn write(
    world: &mut World,
    target: &RequestTarget,
    params: &QueryParams,
    request: &Parts,
    body: &[u8],
) -> ApiAnswer {
    let content_type = request.headers.get(header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
    match (request.method.clone(), target.name.is_empty(), target.sub.as_str()) {
        (Method::POST, true, "") => {
            let mut object: Value = parse(body)?;
            if object["metadata"].is_object() {
                server_side_apply::set_manager(&mut object, params.manager(), &world.clock.stamp());
            }
            create(world, target, params, object)
        }
        (Method::POST, false, "eviction") if target.kind.resource == "pods" => {
            evict::evict(world, target, parse(body)?, params.is_dry)
        }
        (Method::PATCH, false, "") if content_type.starts_with("application/apply-patch") => {
            apply(world, target, params, parse(body)?)
        }
        (Method::PATCH, false, "" | "status") => {
            let mut object = Arc::unwrap_or_clone(find(world, target)?);
            patch::apply(&mut object, content_type, body)?;
            replace(world, target, params, object)
        }
        (Method::PUT, false, "" | "status") => replace(world, target, params, parse(body)?),
        (Method::DELETE, false, "") => {
            let options = if body.is_empty() { DeleteOptions::default() } else { parse(body)? };
            delete(world, target, &options, params.is_dry)
        }
        _ => Err(ApiError::no_such_method()),
    }
}

/// Marks new CustomResourceDefinitions as established after a delay.
async fn establish(world: SharedWorld) {
    tokio::time::sleep(ESTABLISH_TIME).await;
    let mut world = lock(&world);
    let now = world.clock.stamp();
    for crd in world.store.list("customresourcedefinitions").cloned().collect::<Vec<_>>() {
        world.store.update("customresourcedefinitions", "", object::name(&crd), |crd| {
            object::set_condition(crd, ("NamesAccepted", "True", "NoConflicts", "no conflicts found"), &now);
            let message = "the initial names have been accepted";
            object::set_condition(crd, ("Established", "True", "InitialNamesAccepted", message), &now);
            crd["status"]["acceptedNames"] = crd["spec"]["names"].clone();
        });
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|e| ApiError::bad_request(format!("the object provided is unrecognized: {e}")))
}

/// Proxies a request to a pod, addressed as `https:NAME:PORT`. Only apiserver pods answer.
fn proxy(world: &World, target: &RequestTarget, path: &str) -> ApiAnswer {
    let name = match target.name.split(':').collect::<Vec<_>>()[..] {
        [name] | [name, _] | [_, name, _] => name,
        _ => "",
    };
    let pod = world.store.get("pods", &target.namespace, name);
    let pod = pod.ok_or_else(|| ApiError::not_found(&target.kind, name))?;
    let node = pod::node(pod);
    if object::labels(pod)["component"] != "kube-apiserver" || !world.component_up(node, "kube-apiserver") {
        let dial = "error trying to reach service: dial tcp: connect: connection refused";
        return Err(ApiError::new(503, "ServiceUnavailable", dial));
    }
    match path.split_once("/proxy/").map_or("", |(_, path)| path) {
        // An apiserver checks the etcd member on its own node.
        "readyz" if world.etcd.answers(node) => respond(StatusCode::OK, "ok"),
        "readyz" => Err(ApiError::new(500, "InternalError", "[-]etcd failed: reason withheld")),
        _ => Err(ApiError::no_such_path()),
    }
}

/// Answers with the log of a pod, which is empty. The apiserver gets it from the kubelet.
fn log(world: &World, target: &RequestTarget) -> ApiAnswer {
    let pod = find(world, target)?;
    match world.nodes.get(pod::node(&pod)) {
        Some(node) if node.up && node.kubelet_active => respond(StatusCode::OK, ""),
        _ => Err(ApiError::new(500, "", "dial tcp: connect: connection refused")),
    }
}

/// Returns the object that a request names.
pub(super) fn find(world: &World, target: &RequestTarget) -> Result<Arc<Value>, ApiError> {
    let object = world.store.get(&target.kind.resource, &target.namespace, &target.name);
    object.cloned().ok_or_else(|| ApiError::not_found(&target.kind, &target.name))
}

/// Answers with the object that a request names.
fn get(world: &World, target: &RequestTarget) -> ApiAnswer {
    let version = world.store.version(&target.kind.resource, &target.namespace, &target.name);
    let version = version.ok_or_else(|| ApiError::not_found(&target.kind, &target.name))?;
    respond(StatusCode::OK, body::object(world, &target.kind, version))
}

/// Answers with one page of the objects that the selectors match.
fn list(world: &World, target: &RequestTarget, params: &QueryParams) -> ApiAnswer {
    let kind = &target.kind;
    let mut select = Selector::parse(&params.label_selector, &params.field_selector)?;
    let has_selector = select != Selector::default();
    // The store finds the pods of a node or with a label. Mostly no other selector is left, and then no pod is parsed.
    let is_pod = kind.resource == "pods";
    let node = if is_pod { select.take_node() } else { None };
    let label = if is_pod && node.is_none() { select.take_label() } else { None };
    let selects_all = select == Selector::default();
    // The token has the number of objects after the previous page, and the last key of this page. Objects created or deleted
    // between two pages may be missed.
    let (left, after) = params.token.split_once('/').unzip();
    let after = after.and_then(|after| after.split_once('/'));
    let is_there =
        |(namespace, ..): &StoredObject| target.namespace.is_empty() || *namespace == target.namespace;
    let is_next = |(namespace, name, _): &StoredObject| after.is_none_or(|after| (*namespace, *name) > after);
    let objects: Box<dyn Iterator<Item = StoredObject> + '_> = match (&node, &label) {
        (Some(node), _) => Box::new(world.store.versions_on(node).filter(is_there).filter(is_next)),
        (None, Some(label)) => Box::new(world.store.versions_with(label).filter(is_there).filter(is_next)),
        // A large cluster has hundreds of pages, so each of them starts at its position.
        (None, None) => {
            let (namespace, name) = after.unwrap_or((target.namespace.as_str(), ""));
            Box::new(world.store.versions_after(&kind.resource, namespace, name).take_while(is_there))
        }
    };
    let mut objects = objects.filter(|(.., version)| selects_all || select.wants_stored(version));
    let limit = if params.limit == 0 { usize::MAX } else { params.limit };
    let page: Vec<StoredObject> = objects.by_ref().take(limit).collect();
    let mut metadata = json!({"resourceVersion": world.store.revision().to_string()});
    if let Some(last) = page.last()
        && objects.next().is_some()
    {
        let left = match left.and_then(|left| left.parse::<usize>().ok()) {
            // The real server counts the remaining objects only without selectors.
            _ if has_selector => 0,
            Some(left) => left.saturating_sub(page.len()),
            None => 1 + objects.count(),
        };
        announce_next_page(&mut metadata, last, left);
    }
    respond(StatusCode::OK, body::list(world, kind, &metadata, &page))
}

/// Adds the token for the page after an object, and the number of objects that are left.
fn announce_next_page(metadata: &mut Value, (namespace, name, _): &StoredObject, left: usize) {
    metadata["continue"] = json!(format!("{left}/{namespace}/{name}"));
    if left > 0 {
        metadata["remainingItemCount"] = json!(left);
    }
}

fn create(world: &mut World, target: &RequestTarget, params: &QueryParams, mut object: Value) -> ApiAnswer {
    let kind = &target.kind;
    if !object["metadata"].is_object() {
        object["metadata"] = json!({});
    }
    if object["metadata"]["name"].is_null() {
        let Some(prefix) = object["metadata"]["generateName"].as_str() else {
            let why = "metadata.name: Required value: name or generateName is required";
            return Err(invalid(&kind.name, "", why));
        };
        // A dry run must not change the random numbers of the run.
        let suffix =
            if params.is_dry { Random::new(world.store.revision()).suffix() } else { world.random.suffix() };
        object["metadata"]["name"] = json!(format!("{prefix}{suffix}"));
    }
    if kind.namespaced {
        if !world.store.has("namespaces", "", &target.namespace) {
            return Err(ApiError::not_found(ObjectKind::built_in("namespaces"), &target.namespace));
        }
        object["metadata"]["namespace"] = json!(target.namespace);
    }
    object["kind"] = json!(kind.name);
    object["apiVersion"] = json!(kind.api_version());
    if kind.resource == "pods" {
        admission::admit(world, &mut object, params.creator, params.minor)?;
        if object["status"].is_null() {
            object["status"] = json!({"phase": "Pending"});
        }
    }
    let exists = ApiError::already_exists(kind, object::name(&object));
    if world.store.has(&kind.resource, &target.namespace, object::name(&object)) {
        return Err(exists);
    }
    kind.drop_new_field(params.minor, &Value::Null, &mut object);
    if params.is_dry {
        return respond(StatusCode::CREATED, object.to_string());
    }
    respond(StatusCode::CREATED, world.store.insert(&kind.resource, object).ok_or(exists)?.to_string())
}

/// Returns the error for an object with a wrong field.
fn invalid(kind: &str, name: &str, why: &str) -> ApiError {
    ApiError::unprocessable(format!("{kind} \"{name}\" is invalid: {why}"))
}

/// Replaces an object and applies the rules that all updates share.
fn replace(world: &mut World, target: &RequestTarget, params: &QueryParams, mut object: Value) -> ApiAnswer {
    let kind = &target.kind;
    let before = find(world, target)?;
    check_update(target, &before, &mut object)?;
    if target.sub.is_empty() && !params.applies {
        server_side_apply::updated(kind, &before, &mut object, params.manager(), &world.clock.stamp());
    }
    kind.drop_new_field(params.minor, &before, &mut object);
    if params.is_dry {
        return answer_object(world, kind, Arc::new(object));
    }
    let is_cordoned = |node: &Value| node["spec"]["unschedulable"] == true;
    let is_returned = kind.resource == "nodes" && is_cordoned(&before) && !is_cordoned(&object);
    let stored = world.store.put(&kind.resource, object).unwrap_or(before);
    if is_returned {
        stale_reports::occur(world, &target.name);
    }
    let answer = get(world, target);
    remove_if_free(world, &kind.resource, &stored);
    answer
}

/// Answers with an object that is not stored.
fn answer_object(world: &World, kind: &ObjectKind, object: Arc<Value>) -> ApiAnswer {
    respond(StatusCode::OK, body::object(world, kind, &ObjectVersion::new(object)))
}

/// Restores a field that a request cannot change.
fn restore(object: &mut Value, before: &Value, field: &str) {
    match before.get(field) {
        Some(value) => object[field] = value.clone(),
        None => drop(object.as_object_mut().map(|fields| fields.shift_remove(field))),
    }
}

/// Checks the new state of an object, and restores the parts that this request cannot change.
fn check_update(target: &RequestTarget, before: &Value, object: &mut Value) -> Result<(), ApiError> {
    let kind = &target.kind;
    let name = &target.name;
    if !object["metadata"].is_object() {
        return Err(invalid(&kind.name, name, "metadata: Required value"));
    }
    let version = &object["metadata"]["resourceVersion"];
    if !version.is_null() && *version != before["metadata"]["resourceVersion"] {
        return Err(ApiError::modified(kind, name));
    }
    let stored = object::uid(before);
    if let Some(uid) = object["metadata"]["uid"].as_str().filter(|uid| *uid != stored) {
        let why = format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {stored}");
        return Err(ApiError::conflict(kind, name, &why));
    }
    for field in &FIELDS.fixed_metadata {
        restore(&mut object["metadata"], &before["metadata"], field);
    }
    restore(object, before, "kind");
    restore(object, before, "apiVersion");
    // The object and its status are separate endpoints. Neither changes the part of the other.
    if kind.has_status {
        restore(object, before, if target.sub == "status" { "spec" } else { "status" });
    }
    let selector = &object["spec"]["selector"];
    if kind.has_fixed_selector && *selector != before["spec"]["selector"] {
        let why = format!("spec.selector: Invalid value: {selector}: field is immutable");
        return Err(invalid(&format!("{}.{}", kind.name, kind.group), name, &why));
    }
    Ok(())
}

/// Applies a manager's configuration with server-side apply, and creates the object if it does not exist.
fn apply(world: &mut World, target: &RequestTarget, params: &QueryParams, mut wanted: Value) -> ApiAnswer {
    if params.field_manager.is_empty() {
        let why = "fieldManager: Required value: is required for apply patch";
        return Err(invalid("PatchOptions.meta.k8s.io", "", why));
    }
    if !wanted["metadata"]["managedFields"].is_null() {
        return Err(ApiError::bad_request("metadata.managedFields must be nil"));
    }
    wanted["metadata"]["name"] = json!(target.name);
    let live = find(world, target).ok();
    let now = world.clock.stamp();
    let object = server_side_apply::apply(&target.kind, live.as_deref(), &wanted, params, &now)?;
    match live {
        Some(_) => replace(world, target, &QueryParams { applies: true, ..params.clone() }, object),
        None => create(world, target, params, object),
    }
}

fn delete(world: &mut World, target: &RequestTarget, options: &DeleteOptions, dry: bool) -> ApiAnswer {
    let kind = &target.kind;
    let object = find(world, target)?;
    preconditions(kind, &object, options)?;
    if dry || asks_for_dry_run(options) {
        return answer_object(world, kind, object);
    }
    let last = mark_deleted(world, &kind.resource, object, options.grace_period_seconds, |_| ());
    if kind.resource == "pods" {
        return answer_object(world, kind, last);
    }
    if kind.resource == "nodes" {
        power::replace_lost_host(world, &target.name);
    }
    let details =
        json!({"name": target.name, "group": kind.group, "kind": kind.resource, "uid": object::uid(&last)});
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details});
    respond(StatusCode::OK, status.to_string())
}

/// Returns whether the delete options ask the server to delete nothing.
pub(super) fn asks_for_dry_run(options: &DeleteOptions) -> bool {
    options.dry_run.iter().flatten().any(|what| what == "All")
}

/// Checks an object against the preconditions of the delete options.
pub(super) fn preconditions(
    kind: &ObjectKind,
    object: &Value,
    options: &DeleteOptions,
) -> Result<(), ApiError> {
    let Some(wanted) = &options.preconditions else { return Ok(()) };
    let name = object::name(object);
    if let Some(uid) = wanted.uid.as_deref().filter(|uid| *uid != object::uid(object)) {
        return Err(ApiError::other_uid(kind, name, uid, object::uid(object)));
    }
    let version = object::field_in(object, "metadata", "resourceVersion");
    if wanted.resource_version.as_ref().is_some_and(|wanted| version != wanted) {
        return Err(ApiError::modified(kind, name));
    }
    Ok(())
}
