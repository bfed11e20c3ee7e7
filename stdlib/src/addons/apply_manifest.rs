//! `apply manifest`: applies a file with server-side apply, and uses its dry run as the check. To undo the step,
//! kup only stores which objects did not exist, and for each other object the merge patch that restores it.
//!
//! ```text
//! check  each object: get, apply with dryRun -> missing | same | differs
//! start  definitions -> wait until established -> all the rest; each: take over what kubectl wrote from a file, then apply
//! undo   send the stored merge patches, then delete the created objects, the last one first
//! ```
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, Remedy};
use kube::api::{Api, DeleteParams, DynamicObject, Patch, PatchParams, Preconditions};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::preview::Preview;
use serde_json::{Map, Value as Json, json};

use crate::addons::field_diff::{changes, listing};
use crate::addons::manifest::{ApiLookup, DEFINITION, ManifestObject, ObjectName, of_file, unknown};
use crate::addons::ownership::{self, FieldTakeover, MANAGER, UNDO};
use crate::addons::wait_rollout;
use crate::api::{self, LAST_APPLIED};
use crate::args;
use crate::verb::{
    HealthProblem, Result, done, first_of, needs_with, pending, read_text, read_texts, record,
};

/// How often kup checks whether definitions are established.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often kup tries to take over the fields of an object that keeps changing.
const TRIES: u32 = 5;

/// The kinds that `undo` never deletes, because that would also delete what others have stored in them since.
const KEPT_KINDS: [&str; 4] = [DEFINITION, "Namespace", "PersistentVolumeClaim", "PersistentVolume"];

pub(crate) struct ApplyManifest;

/// How an object in the cluster compares with the file.
enum ObjectComparison {
    Missing,
    Same,
    /// The object differs. Contains a summary of the changes, and the merge patch that restores the object.
    Differs {
        changes: String,
        patch: Json,
    },
}

#[async_trait]
impl Action for ApplyManifest {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let mut objects = of_file(cx).await?;
        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let all = objects.clone();
        let mut made = Vec::new();
        let mut changed = Vec::new();
        let mut secrets = Vec::new();
        let mut titles = Vec::new();
        for object in &mut objects {
            let seen = compare(cx, &mut lookup, object, &all).await?;
            let key = Value::Text(object.name.key());
            let change = match seen {
                ObjectComparison::Same => continue,
                ObjectComparison::Missing => {
                    made.push(key);
                    "new".to_string()
                }
                // The content of a Secret must not be written to the journal.
                ObjectComparison::Differs { changes, .. } if object.name.kind == "Secret" => {
                    secrets.push(key);
                    changes
                }
                ObjectComparison::Differs { changes, patch } => {
                    changed.push(record([("object", key), ("patch", Value::Text(patch.to_string()))]));
                    changes
                }
            };
            titles.push(format!("{} ({change})", object.name.title()));
        }
        if titles.is_empty() {
            return Ok(done(match all.len() {
                1 => format!("{} matches the manifest", all[0].name.title()),
                many => format!("{many} objects match the manifest"),
            }));
        }
        let [made, changed, secrets] = [made, changed, secrets].map(Value::List);
        let before = record([("made", made), ("changed", changed), ("secrets", secrets)]);
        Ok(needs_with("", first_of(&titles, 3), before))
    }

    async fn preview(&self, cx: &Context) -> Result<Vec<Preview>> {
        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let mut previews = Vec::new();
        for mut object in of_file(cx).await? {
            let client = lookup.api_of(&mut object.name).await?;
            let mut preview = Preview { subject: object.name.title(), ..Preview::default() };
            if let Some(client) = client
                && let Some(live) = read(&client, &object.name).await?
            {
                let would = ObjectApplier::new(cx, client, &object).preview(&live).await?;
                let live = plain(&live);
                if object.name.kind == "Secret" {
                    preview.note = Some(changes(&live, &would)).filter(|fields| !fields.is_empty());
                } else {
                    preview.old = listing(&live);
                    preview.new = listing(&would);
                }
            } else {
                preview.note = Some("new".to_string());
            }
            previews.push(preview);
        }
        Ok(previews)
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let (definitions, rest) = definitions_and_rest(cx).await?;
        send(cx, &mut lookup, &definitions, &definitions).await?;
        if definitions.is_empty() {
            return send(cx, &mut lookup, &rest, &definitions).await.map(|()| Progress::Done(Value::None));
        }
        Ok(pending(&Value::None, "checking the CRDs", Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let (definitions, rest) = definitions_and_rest(cx).await?;
        for definition in &definitions {
            if let Some(reason) = unestablished(&mut lookup, definition).await? {
                return Ok(pending(handle, reason, POLL_INTERVAL));
            }
        }
        send(cx, &mut lookup, &rest, &definitions).await.map(|()| Progress::Done(Value::None))
    }

    async fn poll_undo(&self, cx: &Context, before: &Value) -> Result<HealthProblem> {
        let restored = Vec::from_iter(objects_to_restore(before).into_iter().map(|(name, _)| name));
        wait_rollout::unfinished(cx, &restored).await
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let names = |field| {
            read_texts(before.get(field)).iter().filter_map(|key| ObjectName::read(key)).collect::<Vec<_>>()
        };
        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        for (mut name, one) in objects_to_restore(before) {
            let Ok(patch) = serde_json::from_str::<Json>(read_text(one.get("patch"))) else { continue };
            let Some(client) = lookup.api_of(&mut name).await? else { continue };
            let what = format!("restore {}", name.title());
            api::find(&what, client.patch(&name.name, &PatchParams::apply(UNDO), &Patch::Merge(&patch)))
                .await?;
        }
        for mut name in names("made").into_iter().rev() {
            if !KEPT_KINDS.contains(&name.kind.as_str())
                && let Some(client) = lookup.api_of(&mut name).await?
            {
                remove(&client, &name).await?;
            }
        }
        let kept: Vec<String> = names("secrets").iter().map(ObjectName::title).collect();
        if kept.is_empty() {
            return Ok(());
        }
        Err(Failure::last(format!("cannot restore {}", kept.join(", ")))
            .with_hint("the journal does not store the previous contents of Secrets; restore them manually"))
    }
}

/// Returns the changed objects with their records, in reverse order. ConfigMaps come first, because restarted pods read them.
fn objects_to_restore(before: &Value) -> Vec<(ObjectName, &Value)> {
    let Some(Value::List(changed)) = before.get("changed") else { return Vec::new() };
    let mut objects = Vec::new();
    for one in changed.iter().rev() {
        objects.extend(ObjectName::read(read_text(one.get("object"))).map(|name| (name, one)));
    }
    objects.sort_by_key(|(name, _)| name.kind != "ConfigMap");
    objects
}

/// Reads the objects of the file, the CRDs separately.
async fn definitions_and_rest(cx: &Context) -> Result<(Vec<ManifestObject>, Vec<ManifestObject>)> {
    Ok(of_file(cx).await?.into_iter().partition(ManifestObject::is_definition))
}

/// Compares one object with the cluster. `all` are the objects of the file.
async fn compare(
    cx: &Context,
    lookup: &mut ApiLookup,
    object: &mut ManifestObject,
    all: &[ManifestObject],
) -> Result<ObjectComparison> {
    let Some(client) = lookup.api_of(&mut object.name).await? else {
        // The same file may contain the definition of this kind.
        let defined = all.iter().any(|other| other.defines(&object.name));
        return if defined { Ok(ObjectComparison::Missing) } else { Err(unknown(&object.name)) };
    };
    let applier = ObjectApplier::new(cx, client, object);
    let Some(live) = read(&applier.client, &object.name).await? else {
        let is_namespace = |other: &ManifestObject| {
            other.name.kind == "Namespace" && other.name.name == object.name.namespace
        };
        if !all.iter().any(is_namespace) {
            applier.apply(&object.json, applier.params().dry_run()).await?;
        }
        return Ok(ObjectComparison::Missing);
    };
    let would = applier.preview(&live).await?;
    let live = plain(&live);
    let changes = changes(&live, &would);
    Ok(match merge_patch(&would, &live) {
        // Without changes, only the annotation of `kubectl apply` differs.
        Some(patch) if !changes.is_empty() => ObjectComparison::Differs { changes, patch },
        _ => ObjectComparison::Same,
    })
}

/// Applies the objects one after another.
async fn send(
    cx: &Context,
    lookup: &mut ApiLookup,
    objects: &[ManifestObject],
    definitions: &[ManifestObject],
) -> Result<()> {
    for mut object in objects.iter().cloned() {
        let Some(client) = lookup.api_of(&mut object.name).await? else {
            let name = &object.name;
            return Err(match definitions.iter().any(|definition| definition.defines(name)) {
                // After a definition is established, it takes a moment until every apiserver serves it.
                true => Failure::transient(format!("the API does not serve {} yet", name.kind)),
                false => unknown(name),
            });
        };
        let applier = ObjectApplier::new(cx, client, &object);
        let live = applier.take_over().await?;
        applier.apply(&ownership::annotated(&object, live.as_ref()), applier.params()).await?;
    }
    Ok(())
}

/// Sends one object of the file to its API.
struct ObjectApplier<'o> {
    client: Api<DynamicObject>,
    object: &'o ManifestObject,
    /// Whether the step may overwrite fields that other managers own.
    is_forced: bool,
}

impl<'o> ObjectApplier<'o> {
    fn new(cx: &Context, client: Api<DynamicObject>, object: &'o ManifestObject) -> ObjectApplier<'o> {
        ObjectApplier { client, object, is_forced: args::is(cx, "conflicts", "take") }
    }

    /// Returns the parameters with which the step applies objects.
    fn params(&self) -> PatchParams {
        PatchParams { force: self.is_forced, ..PatchParams::apply(MANAGER) }
    }

    /// Returns the object as it will be after the apply. A dry run cannot take over fields first. kup
    /// therefore removes the fields that the file has dropped itself, and lets the API add the defaults.
    async fn preview(&self, live: &DynamicObject) -> Result<Json> {
        let name = &self.object.name;
        let body = ownership::annotated(self.object, Some(live));
        let dry_run = self.params().dry_run();
        let Some(takeover) = self.plan_takeover(live).await? else {
            return Ok(plain(&self.apply(&body, dry_run).await?));
        };
        let forced = self.apply(&body, dry_run.clone().force()).await?;
        let after = ownership::managers(&forced);
        // A dry run without `force` fails, and its error names the fields in conflict.
        if !self.is_forced
            && takeover.takes_from_others(after)
            && let Some(Err(error)) =
                api::raw(self.client.patch(&name.name, &dry_run, &Patch::Apply(&body))).await
            && let Some(failure) = conflict(name, &error, Some(&takeover))
        {
            return Err(failure);
        }
        let mut would = plain(&forced);
        takeover.drop_fields(&mut would, after);
        let Some(patch) = merge_patch(&plain(live), &would) else { return Ok(would) };
        let what = format!("preview the changes of {}", name.title());
        let params = PatchParams::apply(MANAGER).dry_run();
        Ok(plain(&api::call(&what, self.client.patch(&name.name, &params, &Patch::Merge(&patch))).await?))
    }

    /// Returns which fields kup takes over before it applies a file.
    async fn plan_takeover(&self, live: &DynamicObject) -> Result<Option<FieldTakeover>> {
        let mut managers = ownership::managers(live).to_vec();
        if managers.is_empty() && api::annotation(&live.metadata, LAST_APPLIED).is_some() {
            // The object has no field managers. At the next apply, the API creates one that owns every field.
            let shown = self.apply(&self.object.json, self.params().dry_run().force()).await?;
            managers = ownership::managers(&shown).to_vec();
            managers.retain(|one| !ownership::is_own(one));
        }
        Ok(ownership::takeover(&managers, self.is_forced))
    }

    /// Takes over the fields that `kubectl` wrote from a file, and returns the object.
    async fn take_over(&self) -> Result<Option<DynamicObject>> {
        let name = &self.object.name;
        let what = format!("take over the fields of {}", name.title());
        let params = PatchParams::apply(MANAGER);
        for _ in 0..TRIES {
            let Some(live) = read(&self.client, name).await? else { return Ok(None) };
            let Some(takeover) = self.plan_takeover(&live).await? else { return Ok(Some(live)) };
            let patch = Patch::Merge(json!({ "metadata": {
                "resourceVersion": live.metadata.resource_version, "managedFields": takeover.managers } }));
            // 409: the object has changed since kup read it, and may have other managers now.
            if let Some(live) =
                api::unless(&[409], &what, self.client.patch(&name.name, &params, &patch)).await?
            {
                return Ok(Some(live));
            }
        }
        Err(Failure::transient(format!("cannot {what}: another client keeps changing it")))
    }

    async fn apply(&self, body: &Json, params: PatchParams) -> Result<DynamicObject> {
        let name = &self.object.name;
        let what = format!("apply {}", name.title());
        let answer = api::raw(self.client.patch(&name.name, &params, &Patch::Apply(body))).await;
        let failure = |error| conflict(name, &error, None).unwrap_or_else(|| api::failure(&what, &error));
        answer.ok_or_else(|| api::silent(&what))?.map_err(failure)
    }
}

async fn read(client: &Api<DynamicObject>, name: &ObjectName) -> Result<Option<DynamicObject>> {
    api::find(&format!("read {}", name.title()), client.get(&name.name)).await
}

/// Returns a failure that lists the fields in conflict and their managers. It leaves out the managers whose fields kup takes over.
fn conflict(name: &ObjectName, error: &kube::Error, takeover: Option<&FieldTakeover>) -> Option<Failure> {
    let kube::Error::Api(status) = error else { return None };
    let causes = &status.details.as_ref()?.causes;
    let ends = |message: &str| {
        let manager = message.split('"').nth(1).unwrap_or_default();
        takeover.is_some_and(|takeover| takeover.resolves(manager))
    };
    let fields: Vec<String> = causes
        .iter()
        .filter(|cause| cause.reason == "FieldManagerConflict" && !ends(&cause.message))
        .map(|cause| format!("{} ({})", cause.field, cause.message.trim_start_matches("conflict with ")))
        .collect();
    if fields.is_empty() {
        return None;
    }
    let title = name.title();
    let fields = fields.join(", ");
    let message = format!("fields of {title} conflict with other field managers: {fields}");
    let hint = "remove these fields from the manifest, or set `conflicts=take` on the step to overwrite them";
    Some(
        Failure::last(message).with_hint(Advice::with_remedies(hint, vec![Remedy::set("conflicts", "take")])),
    )
}

/// Returns why a definition is not established yet. If another definition already has its names, this is a failure.
async fn unestablished(lookup: &mut ApiLookup, definition: &ManifestObject) -> Result<Option<String>> {
    let mut name = definition.name.clone();
    let Some(client) = lookup.api_of(&mut name).await? else { return Err(unknown(&name)) };
    let title = name.title();
    let live = match read(&client, &name).await {
        Ok(live) => live.ok_or_else(|| Failure::transient(format!("{title} no longer exists")))?,
        // The API may be unavailable for a moment, so this is not a failure.
        Err(failure) => return Ok(Some(failure.message)),
    };
    let conditions = live.data["status"]["conditions"].as_array().cloned().unwrap_or_default();
    let is =
        |kind: &str, status: &str| conditions.iter().find(|c| c["type"] == kind && c["status"] == status);
    if let Some(refused) = is("NamesAccepted", "False") {
        let why = refused["message"].as_str().unwrap_or_default();
        return Err(Failure::last(format!("the names of {title} were not accepted: {why}")));
    }
    Ok(is("Established", "True").is_none().then(|| format!("{title} is not established yet")))
}

/// Deletes an object that kup created.
async fn remove(client: &Api<DynamicObject>, name: &ObjectName) -> Result<()> {
    let title = name.title();
    let Some(live) = read(client, name).await? else { return Ok(()) };
    if !ownership::managers(&live).iter().any(|m| m.manager.as_deref() == Some(MANAGER)) {
        return Err(Failure::last(format!(
            "{title} was created by another client, so kup did not delete it"
        )));
    }
    let preconditions = Preconditions { uid: live.metadata.uid.clone(), resource_version: None };
    let params = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::background() };
    api::find(&format!("delete {title}"), client.delete(&name.name, &params)).await.map(drop)
}

/// Returns an object without the fields that the API changes by itself.
fn plain(object: &DynamicObject) -> Json {
    let mut json = json!(object);
    if let Some(metadata) = json["metadata"].as_object_mut() {
        for field in ["managedFields", "resourceVersion", "generation", "creationTimestamp", "uid"] {
            metadata.remove(field);
        }
    }
    // The API counts the changes of the pod template in this annotation.
    if let Some(Json::Object(annotations)) = json.pointer_mut("/metadata/annotations") {
        annotations.remove("deprecated.daemonset.template.generation");
    }
    if let Some(object) = json.as_object_mut() {
        object.remove("status");
    }
    json
}

/// Returns the merge patch (RFC 7386) that changes one document into another, or `None` if they are equal.
fn merge_patch(from: &Json, to: &Json) -> Option<Json> {
    let (Json::Object(one), Json::Object(other)) = (from, to) else {
        return (from != to).then(|| to.clone());
    };
    let mut patch = Map::new();
    for (key, value) in other {
        let change = one.get(key).map_or_else(|| Some(value.clone()), |old| merge_patch(old, value));
        patch.extend(change.map(|change| (key.clone(), change)));
    }
    for key in one.keys().filter(|key| !other.contains_key(*key)) {
        patch.insert(key.clone(), Json::Null);
    }
    (!patch.is_empty()).then_some(Json::Object(patch))
}

#[cfg(test)]
mod tests {
    use engine::problem::FailureClass;

    use super::*;
    use crate::document::merge;
    use crate::testing::fixture::{Fixture, perform};

    const MAP: &str = "/api/v1/namespaces/net/configmaps/cni";
    const FILE: &str =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: { name: cni, namespace: net }\ndata: { mtu: \"1400\" }\n";

    fn fixture(file: &str) -> Fixture {
        let fixture = Fixture::default().file("/playbooks/cni.yaml", file);
        let kind = |name: &str, kind: &str, namespaced: bool| json!({ "name": name, "singularName": "", "namespaced": namespaced, "kind": kind, "verbs": ["get"] });
        let list = |version: &str, kinds: Json| json!({ "groupVersion": version, "resources": kinds });
        fixture.cluster.put(
            "/api/v1",
            list("v1", json!([kind("configmaps", "ConfigMap", true), kind("secrets", "Secret", true)])),
        );
        fixture
    }

    fn step(fixture: &Fixture) -> Context {
        fixture.step(&[
            ("file", Value::Path("cni.yaml".into())),
            ("namespace", Value::Text("default".into())),
            ("conflicts", Value::Word("refuse".into())),
        ])
    }

    fn map(mtu: &str) -> Json {
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "cni", "namespace": "net", "uid": "u" },
            "data": { "mtu": mtu, "other": "x" } })
    }

    #[tokio::test]
    async fn applies_changes_once_and_undo_restores_them() {
        let fixture = fixture(FILE);
        fixture.cluster.put(MAP, map("1500"));
        fixture.cluster.answer(&format!("PATCH {MAP}"), 200, map("1400")); // the dry run
        let Ok(Check::Needs { desired: then, undo_state: before, .. }) =
            ApplyManifest.check(&step(&fixture)).await
        else {
            panic!()
        };
        assert_eq!(then, "ConfigMap net/cni (changes data.mtu)");
        let Some(Value::List(changed)) = before.get("changed") else { panic!("{before}") };
        let patch = changed[0].get("patch").and_then(Value::as_text);
        assert_eq!(patch, Some("{\"data\":{\"mtu\":\"1500\"}}"));
        fixture.cluster.put(MAP, map("1400"));
        ApplyManifest.undo(&step(&fixture), &before).await.unwrap();
        assert_eq!(fixture.cluster.get(MAP)["data"]["mtu"], "1500");
        fixture.cluster.put(MAP, map("1400"));
        fixture.cluster.answer(&format!("PATCH {MAP}"), 200, map("1400"));
        let done = ApplyManifest.check(&step(&fixture)).await.unwrap();
        assert_eq!(done, Check::Done("ConfigMap net/cni matches the manifest".into()));
    }

    #[tokio::test]
    async fn reports_the_field_and_the_manager_of_a_conflict() {
        let fixture = fixture(FILE);
        fixture.cluster.put(MAP, map("1500"));
        let status = json!({ "kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict",
            "message": "Apply failed with 1 conflict: conflict with \"helm\" using v1: .data.mtu",
            "details": { "causes": [{ "reason": "FieldManagerConflict", "message": "conflict with \"helm\" using v1", "field": ".data.mtu" }] } });
        fixture.cluster.answer(&format!("PATCH {MAP}"), 409, status);
        let failure = ApplyManifest.check(&step(&fixture)).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert_eq!(
            failure.message,
            "fields of ConfigMap net/cni conflict with other field managers: .data.mtu (\"helm\" using v1)"
        );
        assert!(failure.hint.contains("conflicts=take"));
    }

    #[tokio::test]
    async fn does_not_store_the_content_of_a_secret() {
        let path = "/api/v1/namespaces/default/secrets/key";
        let secret = |data: &str| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "key", "namespace": "default" }, "data": { "a": data } });
        let fixture = fixture("apiVersion: v1\nkind: Secret\nmetadata: { name: key }\ndata: { a: bmV3 }\n");
        fixture.cluster.put(path, secret("b2xk"));
        fixture.cluster.answer(&format!("PATCH {path}"), 200, secret("bmV3"));
        let Ok(Check::Needs { undo_state: before, .. }) = ApplyManifest.check(&step(&fixture)).await else {
            panic!()
        };
        assert!(!before.to_string().contains("b2xk"), "{before}");
        let failure = ApplyManifest.undo(&step(&fixture), &before).await.unwrap_err();
        assert_eq!(failure.message, "cannot restore Secret default/key");
    }

    #[tokio::test]
    async fn reports_an_unknown_kind_and_a_missing_file() {
        let kind = fixture("apiVersion: example.com/v1\nkind: Net\nmetadata: { name: a }\n");
        let failure = ApplyManifest.check(&step(&kind)).await.unwrap_err();
        assert_eq!(failure.message, "the API server does not serve kind Net in example.com/v1");
        let failure = perform(&ApplyManifest, &step(&Fixture::default())).await.unwrap_err();
        assert_eq!(failure.message, "/playbooks/cni.yaml does not exist");
    }

    #[test]
    fn the_stored_patch_restores_the_object() {
        let from = json!({ "a": { "b": 1, "c": [1] }, "d": 1, "e": { "f": 1 } });
        let to = json!({ "a": { "b": 2, "c": [1] }, "e": { "f": 1 }, "g": { "h": 1 } });
        let patch = merge_patch(&from, &to).unwrap();
        assert_eq!(patch, json!({ "a": { "b": 2 }, "d": null, "g": { "h": 1 } }));
        let mut there = from;
        merge(&mut there, &patch);
        assert_eq!(there, to);
        assert_eq!(merge_patch(&to, &to), None);
    }
}
