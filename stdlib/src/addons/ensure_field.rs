//! `ensure label`, `ensure annotation` and `ensure field`: one value in an object of the cluster.

use kube::api::{Api, DynamicObject, Patch, PatchParams};

use super::manifest::{ApiLookup, ObjectName};
use crate::verb::*;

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

/// Implements the three verbs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ensure {
    Label,
    Annotation,
    Field,
}

#[async_trait]
impl Action for Ensure {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let path = self.path(cx)?;
        let target = Target::of(cx, *self).await?;
        let object = target.read().await?.ok_or_else(|| target.missing())?;

        let now = at(&object, &path);
        let wanted = self.wanted(cx, &target, now);
        if *now == wanted {
            return Ok(done(format!("{} has {}", target.name.title(), shown(now))));
        }
        Ok(needs_with(shown(now), shown(&wanted), Value::Text(now.to_string())))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let path = self.path(cx)?;
        let target = Target::of(cx, *self).await?;
        let object = target.read().await?.ok_or_else(|| target.missing())?;
        let wanted = self.wanted(cx, &target, at(&object, &path));

        // The API drops a field that it does not know, and a webhook can change a value.
        let stored = target.write(&object, &path, wanted.clone()).await?;
        if *at(&stored, &path) != wanted {
            let text = format!("{} has {} after the change", target.name.title(), shown(at(&stored, &path)));
            return Err(Failure::last(text)
                .with_hint("check the name of the field, and write the value as the API does"));
        }
        Ok(Progress::Done(Value::None))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let old: Json = serde_json::from_str(read_text(Some(before)))
            .map_err(|error| Failure::last(format!("the journal has no old value: {error}")))?;
        let path = self.path(cx)?;
        let target = Target::of(cx, *self).await?;
        match target.read().await? {
            Some(object) if *at(&object, &path) != old => target.write(&object, &path, old).await.map(drop),
            Some(_) | None => Ok(()),
        }
    }
}

impl Ensure {
    /// Returns the keys from the object down to the value.
    fn path(self, cx: &Context) -> Result<Vec<String>> {
        let key = args::text(cx, "key")?;
        let path: Vec<String> = match self {
            Ensure::Label => vec!["metadata".into(), "labels".into(), key.into()],
            Ensure::Annotation => vec!["metadata".into(), "annotations".into(), key.into()],
            Ensure::Field => {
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
        Ok(path)
    }

    /// Returns the value of the step. In a field, `3` and `true` are no texts, unless the field has a text now.
    fn wanted(self, cx: &Context, target: &Target, now: &Json) -> Json {
        let Some(text) = args::optional_text(cx, "value") else { return Json::Null };
        let is_text = self != Ensure::Field || now.is_string() || target.name.kind == "ConfigMap";
        serde_json::from_str(text).ok().filter(|_| !is_text).unwrap_or_else(|| json!(text))
    }
}

/// The object of a step.
struct Target {
    name: ObjectName,
    api: Api<DynamicObject>,
}

impl Target {
    async fn of(cx: &Context, verb: Ensure) -> Result<Target> {
        let written = args::optional_text(cx, "of");
        let (kind, name) = match (written, args::node(cx, "node")) {
            (None, Some(node)) => ("Node", node),
            _ => written.and_then(|text| text.split_once('/')).filter(|(_, name)| is_name(name)).ok_or_else(|| {
                let hint = "write for example `of=\"Deployment/web\" namespace=\"shop\"`; in an `each`, the default is its node";
                Failure::last("the step names no object").with_hint(hint).for_certain()
            })?,
        };
        if verb == Ensure::Field && kind.eq_ignore_ascii_case("Secret") {
            let text = "the plan and the journal would show the value of a Secret";
            return Err(Failure::last(text).with_hint("use `apply manifest` for it").for_certain());
        }

        let mut lookup = ApiLookup::new(api::client(&cx.ports)?);
        let namespace = args::text(cx, "namespace")?;
        for version in args::optional_text(cx, "api").map_or(USUAL_APIS.to_vec(), |version| vec![version]) {
            let Some(kind) = lookup.kind_in(version, kind).await? else { continue };
            let mut name =
                ObjectName { version: version.into(), kind, namespace: namespace.into(), name: name.into() };
            if let Some(api) = lookup.api_of(&mut name).await? {
                return Ok(Target { name, api });
            }
        }
        let hint =
            "name its API, for example `api=\"cilium.io/v2\"`; `kubectl api-resources` lists all kinds";
        Err(Failure::last(format!("kup has found no kind {kind}")).with_hint(hint))
    }

    async fn read(&self) -> Result<Option<Json>> {
        let what = format!("read {}", self.name.title());
        Ok(api::find(&what, self.api.get(&self.name.name)).await?.map(|object| json!(object)))
    }

    fn missing(&self) -> Failure {
        Failure::last(format!("the cluster has no {}", self.name.title()))
            .with_hint("check `of` and `namespace`")
    }

    /// Sets a value, or removes it if it is null. Returns the object as the API has stored it.
    async fn write(&self, object: &Json, path: &[String], value: Json) -> Result<Json> {
        let mut patch = patch(object, path, value).ok_or_else(|| {
            let text = format!("{} has no place for `{}`", self.name.title(), path.join("."));
            Failure::last(text).with_hint("an index such as `[0]` must name an existing entry of a list")
        })?;
        // The patch replaces a list as a whole, so it must fail if the object has changed.
        if (1..path.len()).any(|end| at(object, &path[..end]).is_array()) {
            patch["metadata"]["resourceVersion"] = object["metadata"]["resourceVersion"].clone();
        }

        let what = format!("change {}", self.name.title());
        let params = PatchParams { field_manager: Some("kup".to_string()), ..PatchParams::default() };
        Ok(json!(api::call(&what, self.api.patch(&self.name.name, &params, &Patch::Merge(&patch))).await?))
    }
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
        value => value.to_string().chars().take(120).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
