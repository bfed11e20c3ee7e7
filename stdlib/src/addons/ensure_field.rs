//! `ensure label`, `ensure annotation` and `ensure field`: one value in an object of the cluster.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, FailureClass, Remedy};
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::credentials::{self, MASK, OLD_CREDENTIAL};
use runtime::failed_read::if_available;
use runtime::preview::Preview;
use serde_json::{Value as Json, json};

use super::field_diff::listing;
use super::manifest::{ApiLookup, ObjectName};
use crate::verb::{Result, done, needs_with, read_text};
use crate::{api, args, document};

/// The APIs in which kup looks for a kind, unless the step names one.
const USUAL_APIS: [&str; 8] = [
    "v1",
    "apps/v1",
    "batch/v1",
    "policy/v1",
    "autoscaling/v2",
    "networking.k8s.io/v1",
    "storage.k8s.io/v1",
    "admissionregistration.k8s.io/v1",
];

/// The maximum number of keys in a field path.
const MAX_DEPTH: usize = 100;

/// The field with the previous value, if the undo state also names it as a credential.
const OLD_VALUE: &str = "value";

/// Implements the three verbs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnsureField {
    Label,
    Annotation,
    Field,
}

#[async_trait]
impl Action for EnsureField {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let (path, target) = (self.path(cx)?, TargetObject::of(cx, *self).await?);
        let object = target.read().await?.ok_or_else(|| target.missing())?;

        let now = at(&object, &path);
        let wanted = self.wanted(cx, &target, now);
        let [old, new] = [now, &wanted].map(|value| credential(&object, &path, value));
        let current = if old.is_some() { MASK.to_string() } else { shown(now) };
        if target.has(&object, &path, &wanted).await? {
            return Ok(done(format!("{} has {current}", target.name.title())));
        }

        let desired = if new.is_some() { MASK.to_string() } else { shown(&wanted) };
        let mut state = Value::Text(now.to_string());
        if let Some(old) = old {
            state = Value::Record([(OLD_VALUE.to_string(), state), (OLD_CREDENTIAL.to_string(), old)].into());
        }
        Ok(needs_with(current, desired, state))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let (path, target) = (self.path(cx)?, TargetObject::of(cx, *self).await?);
        let object = target.read().await?.ok_or_else(|| target.missing())?;
        let mut wanted = self.wanted(cx, &target, at(&object, &path));
        if !target.stores_verbatim {
            wanted = target.accepted_form(&object, &path, wanted).await?;
        }

        let stored = target.write(&object, &path, wanted.clone(), PatchParams::default()).await?;
        target.expect_stored(at(&stored, &path), &wanted)?;
        Ok(Progress::Done(Value::None))
    }

    async fn preview(&self, cx: &Context) -> Result<Vec<Preview>> {
        let (path, target) = (self.path(cx)?, TargetObject::of(cx, *self).await?);
        let object = target.read().await?.ok_or_else(|| target.missing())?;
        let now = at(&object, &path);
        let wanted = self.wanted(cx, &target, now);
        if target.has(&object, &path, &wanted).await? {
            return Ok(Vec::new());
        }

        // Without the name of the step's own node, equal nodes share one diff.
        let title = if args::optional_text(cx, "of").is_some() { target.name.title() } else { "Node".into() };
        let subject = self.subject(cx, &title)?;
        Ok(vec![Preview { subject, old: listing(now), new: listing(&wanted), ..Preview::default() }])
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let old: Json =
            serde_json::from_str(read_text(before.get(OLD_VALUE).or(Some(before)))).map_err(|error| {
                Failure::last(format!("cannot read the previous value from the journal: {error}"))
            })?;
        let (path, target) = (self.path(cx)?, TargetObject::of(cx, *self).await?);
        let Some(object) = target.read().await? else { return Ok(()) };
        let now = at(&object, &path);
        credential(&object, &path, now);
        if *now == old {
            return Ok(());
        }

        // The type of the value depends on the old one, unless the API has demanded another.
        let written = self.wanted(cx, &target, now);
        if !cx.again
            && *now != self.wanted(cx, &target, &old)
            && !target.has(&object, &path, &written).await?
        {
            let subject = self.subject(cx, &target.name.title())?;
            let text = format!("{subject} was edited after this step: {}", edit(&written, now));
            // The rollback of one node accepts no decision about an undo.
            if cx.repairs_node {
                let hint = format!("restore {} with `kubectl edit`, and roll back again", shown(&old));
                return Err(Failure::last(text).with_hint(hint));
            }
            let hint = format!("skip this undo to keep the edit, or retry it to restore {}", shown(&old));
            return Err(Failure::last(text)
                .with_hint(Advice::with_remedies(&hint, vec![Remedy::SKIP, Remedy::RETRY])));
        }
        target.write(&object, &path, old, PatchParams::default()).await.map(drop)
    }
}

impl EnsureField {
    /// Returns the name of the value in messages, such as `Node w1 label zone`.
    fn subject(self, cx: &Context, object: &str) -> Result<String> {
        let key = args::text(cx, "key")?;
        Ok(match self {
            EnsureField::Label => format!("{object} label {key}"),
            EnsureField::Annotation => format!("{object} annotation {key}"),
            EnsureField::Field => format!("{object} {key}"),
        })
    }

    /// Returns the keys from the object down to the value.
    fn path(self, cx: &Context) -> Result<Vec<String>> {
        let key = args::text(cx, "key")?;
        let path: Vec<String> = match self {
            EnsureField::Label => vec!["metadata".into(), "labels".into(), key.into()],
            EnsureField::Annotation => vec!["metadata".into(), "annotations".into(), key.into()],
            EnsureField::Field => {
                // Each second part is in brackets, and can contain dots.
                let mut path = Vec::new();
                for (index, part) in key.split(['[', ']']).enumerate() {
                    let keys = if index % 2 == 1 { vec![part] } else { part.split('.').collect() };
                    path.extend(keys.into_iter().filter(|key| !key.is_empty()).map(str::to_string));
                }
                path
            }
        };
        if path.last().is_none_or(String::is_empty) {
            return Err(Failure::last("the key is empty").for_certain());
        }
        if path.len() > MAX_DEPTH {
            let text = format!("the field path has {} parts, but the limit is {MAX_DEPTH}", path.len());
            return Err(Failure::last(text)
                .with_hint("put a key with dots in brackets: `data[app.conf]`")
                .for_certain());
        }
        Ok(path)
    }

    /// Returns the value of the step. In a field, `3` and `true` are no texts, unless the field has a text now.
    fn wanted(self, cx: &Context, target: &TargetObject, now: &Json) -> Json {
        let Some(text) = args::optional_text(cx, "value") else { return Json::Null };
        match serde_json::from_str::<Json>(text) {
            _ if target.stores_verbatim => json!(text),
            // A field such as `maxSurge` takes a percentage or a number.
            Ok(value) if !now.is_string() || (is_percentage(now) && value.is_u64()) => value,
            Ok(_) | Err(_) => json!(text),
        }
    }
}

/// The object of a step.
struct TargetObject {
    name: ObjectName,
    api: Api<DynamicObject>,
    /// Whether the value is a string that the API never converts.
    stores_verbatim: bool,
}

impl TargetObject {
    async fn of(cx: &Context, verb: EnsureField) -> Result<TargetObject> {
        let written = args::optional_text(cx, "of");
        let (kind, name) = match (written, args::node(cx, "node")) {
            (None, Some(node)) => ("Node", node),
            _ => written.and_then(|text| text.split_once('/')).filter(|(_, name)| is_name(name)).ok_or_else(|| {
                let hint = "specify one, such as `of=\"Deployment/web\" namespace=\"shop\"`; in an `each`, the default is its node";
                Failure::last("the step does not specify an object").with_hint(hint).for_certain()
            })?,
        };
        if verb == EnsureField::Field && kind.eq_ignore_ascii_case("Secret") {
            let text = "the plan and the journal would expose the Secret's value";
            return Err(Failure::last(text).with_hint("use `apply manifest` for Secrets").for_certain());
        }

        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let namespace = args::text(cx, "namespace")?;
        for version in args::optional_text(cx, "api").map_or(USUAL_APIS.to_vec(), |version| vec![version]) {
            let Some(kind) = lookup.kind_in(version, kind).await? else { continue };
            let mut name =
                ObjectName { version: version.into(), kind, namespace: namespace.into(), name: name.into() };
            if let Some(api) = lookup.api_of(&mut name).await? {
                let stores_verbatim = verb != EnsureField::Field || name.kind == "ConfigMap";
                return Ok(TargetObject { name, api, stores_verbatim });
            }
        }
        let hint = "specify its API version, such as `api=\"cilium.io/v2\"`; `kubectl api-resources` lists all kinds";
        Err(Failure::last(format!("unknown kind {kind}")).with_hint(hint))
    }

    async fn read(&self) -> Result<Option<Json>> {
        let what = format!("read {}", self.name.title());
        Ok(api::find(&what, self.api.get(&self.name.name)).await?.map(|object| json!(object)))
    }

    fn missing(&self) -> Failure {
        Failure::last(format!("{} not found", self.name.title())).with_hint("check `of` and `namespace`")
    }

    /// Returns whether the object has this value, possibly in the API's own form.
    async fn has(&self, object: &Json, path: &[String], value: &Json) -> Result<bool> {
        let now = at(object, path);
        if now == value {
            return Ok(true);
        }
        if self.stores_verbatim || !may_be_stored_as(value, now) {
            return Ok(false);
        }
        // A dry run needs the permission to patch, which a plan may lack. `start` reports an invalid value.
        Ok(if_available(self.dry_run(object, path, value).await)?.as_ref() == Some(now))
    }

    /// Returns the value as a string or as JSON, whichever the API accepts. Fails if the API would store something else.
    async fn accepted_form(&self, object: &Json, path: &[String], mut value: Json) -> Result<Json> {
        let mut answer = self.dry_run(object, path, &value).await;
        if answer.as_ref().is_err_and(|failure| failure.class == FailureClass::Final)
            && let Some(other) = other_type(&value)
            && let Some(stored) = if_available(self.dry_run(object, path, &other).await)?
        {
            value = other;
            answer = Ok(stored);
        }
        self.expect_stored(&answer?, &value)?;
        Ok(value)
    }

    /// Fails if a default or a webhook has replaced the value.
    fn expect_stored(&self, stored: &Json, sent: &Json) -> Result<()> {
        if may_be_stored_as(sent, stored) {
            return Ok(());
        }
        let text = format!(
            "the API server stored {} instead of {} in {}",
            shown(stored),
            shown(sent),
            self.name.title()
        );
        Err(Failure::last(text).with_hint("check the field name, and use the value's canonical form"))
    }

    /// Returns what the API would store. Without strict validation, a mistyped field would look like an omitted `false`.
    async fn dry_run(&self, object: &Json, path: &[String], value: &Json) -> Result<Json> {
        let params = PatchParams::default().dry_run().validation_strict();
        Ok(at(&self.write(object, path, value.clone(), params).await?, path).clone())
    }

    /// Sets a value, or removes it if it is null. Returns the object as the API has stored it.
    async fn write(&self, object: &Json, path: &[String], value: Json, params: PatchParams) -> Result<Json> {
        let mut patch = patch(object, path, value).ok_or_else(|| {
            let text = format!("{} has no path `{}`", self.name.title(), path.join("."));
            Failure::last(text).with_hint("an index such as `[0]` must refer to an existing list item")
        })?;
        // The patch replaces a list as a whole, so it must fail if the object has changed.
        if (1..path.len()).any(|end| at(object, &path[..end]).is_array()) {
            patch["metadata"]["resourceVersion"] = object["metadata"]["resourceVersion"].clone();
        }

        let what = format!("change {}", self.name.title());
        let params = PatchParams { field_manager: Some("kup".to_string()), ..params };
        Ok(json!(api::call(&what, self.api.patch(&self.name.name, &params, &Patch::Merge(&patch))).await?))
    }
}

/// If a field's value is a credential by its name, masks it from now on, and returns it as a record with that name.
fn credential(object: &Json, path: &[String], value: &Json) -> Option<Value> {
    let (key, parent) = path.split_last()?;
    // A container's variable has its name next to its value.
    let name = at(object, parent)["name"].as_str().filter(|_| key == "value").unwrap_or(key);
    let named = Value::Record([(name.to_string(), Value::Text(value.as_str()?.to_string()))].into());
    let is_credential =
        credentials::is_credential_name(name) && !credentials::in_value("", &named).is_empty();
    is_credential.then_some(named).inspect(|named| credentials::learn("", named))
}

fn is_percentage(value: &Json) -> bool {
    value.as_str().and_then(|text| text.strip_suffix('%')).is_some_and(|number| number.parse::<u32>().is_ok())
}

/// Returns `1` for `"1"`, and a string for a number or a boolean.
fn other_type(value: &Json) -> Option<Json> {
    match value {
        Json::String(text) => text.parse::<i64>().ok().map(Json::from),
        Json::Number(_) | Json::Bool(_) => Some(Json::String(value.to_string())),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    }
}

/// Returns whether the API may store one value as the other: it omits empty values, adds defaults and rewrites quantities.
fn may_be_stored_as(sent: &Json, stored: &Json) -> bool {
    match (sent, stored) {
        _ if sent == stored => true,
        (Json::Object(fields), Json::Object(_) | Json::Null) => {
            fields.iter().all(|(key, value)| may_be_stored_as(value, &stored[key]))
        }
        (Json::Array(sent), Json::Array(stored)) => {
            sent.len() == stored.len()
                && sent.iter().zip(stored).all(|(one, other)| may_be_stored_as(one, other))
        }
        (_, Json::Null) => [json!(false), json!(0), json!(""), json!([])].contains(sent),
        (_, Json::String(_)) => quantity(sent).is_some() && quantity(sent) == quantity(stored),
        _ => false,
    }
}

/// Reads a quantity such as `0.5`, `500m` or `1Gi`.
fn quantity(value: &Json) -> Option<i64> {
    document::thousandths(value.to_string().trim_matches('"'))
}

/// Describes a later edit. Of a long value, it shows the first line that differs.
fn edit(written: &Json, now: &Json) -> String {
    if let (Some(written), Some(now)) = (listing(written), listing(now))
        && written.lines().count() > 1
    {
        let same = written.lines().zip(now.lines()).take_while(|(one, other)| one == other).count();
        let [written, now] = [written, now].map(|text| shown(&json!(text.lines().nth(same))));
        return format!("line {} has {now} instead of {written}", same + 1);
    }
    format!("it has {} instead of {}", shown(now), shown(written))
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || ".-:_".contains(c))
}

/// Returns the value at a path, or null.
fn at<'j>(mut json: &'j Json, path: &[String]) -> &'j Json {
    for key in path {
        json = match (json, key.parse::<usize>()) {
            (Json::Array(_), Ok(index)) => &json[index],
            _ => &json[key],
        };
    }
    json
}

/// Returns a merge patch after which the path has exactly this value.
fn patch(old: &Json, path: &[String], value: Json) -> Option<Json> {
    let mut new = old.clone();
    put(&mut new, path, value)?;
    Some(difference(old, &new))
}

fn put(json: &mut Json, path: &[String], value: Json) -> Option<()> {
    let Some((key, rest)) = path.split_first() else {
        *json = value;
        return Some(());
    };
    match json {
        Json::Array(list) => put(list.get_mut(key.parse::<usize>().ok()?)?, rest, value),
        Json::Object(map) if rest.is_empty() && value.is_null() => {
            map.shift_remove(key);
            Some(())
        }
        Json::Object(_) | Json::Null => put(&mut json[key], rest, value),
        _ => None,
    }
}

fn difference(old: &Json, new: &Json) -> Json {
    let (Json::Object(old), Json::Object(new)) = (old, new) else { return new.clone() };
    let mut patch = json!({});
    for key in old.keys().filter(|key| !new.contains_key(*key)) {
        patch[key] = Json::Null;
    }
    for (key, value) in new.iter().filter(|(key, value)| old.get(*key) != Some(*value)) {
        patch[key] = difference(old.get(key).unwrap_or(&Json::Null), value);
    }
    patch
}

fn shown(value: &Json) -> String {
    match value {
        Json::Null => "no value".to_string(),
        // A config file can contain a password. `--diff` shows its lines, and masks them.
        Json::String(text) if text.lines().count() > 1 => {
            format!("a string of {} lines", text.lines().count())
        }
        value => credentials::mask(&value.to_string()).chars().take(120).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_file_is_not_printed() {
        assert_eq!(shown(&json!("a=1\npassword=x\n")), "a string of 2 lines");
        assert_eq!(shown(&json!("ipvs")), "\"ipvs\"");
    }

    #[test]
    fn a_patch_has_only_what_changes() {
        let old = json!({"spec": {"replicas": 2, "selector": {"a": "1", "b": "2"}, "ports": [{"port": 1}, {"port": 2}]}});
        let of =
            |path: &str, value| patch(&old, &path.split('.').map(String::from).collect::<Vec<_>>(), value);

        assert_eq!(of("spec.replicas", json!(3)), Some(json!({"spec": {"replicas": 3}})));
        assert_eq!(of("spec.replicas", Json::Null), Some(json!({"spec": {"replicas": null}})));
        assert_eq!(of("spec.new.key", json!("x")), Some(json!({"spec": {"new": {"key": "x"}}})));
        assert_eq!(of("spec.selector", json!({"a": "1"})), Some(json!({"spec": {"selector": {"b": null}}})));
        assert_eq!(
            of("spec.ports.1.port", json!(3)),
            Some(json!({"spec": {"ports": [{"port": 1}, {"port": 3}]}}))
        );
        assert_eq!(of("spec.ports.2.port", json!(3)), None);
        assert_eq!(of("spec.replicas.more", json!(3)), None);
    }
}
