//! `try writes`: creates, reads and deletes a ConfigMap. A read alone may come from a cache, but a write goes through
//! admission and etcd. The name of the ConfigMap contains the run, so that kup can find and delete it after a crash.

use std::collections::BTreeMap;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::problem::Failure;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, PostParams};
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::host::background;
use crate::verb::{Result, needs};
use crate::{api, args};

pub(crate) struct TryWrites;

/// The annotation with the ID of the run.
const RUN: &str = "kup.dev/run";

#[async_trait]
impl Action for TryWrites {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        let then = format!("a ConfigMap in {} can be written", args::text(cx, "namespace")?);
        Ok(needs("", then))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let (maps, name) = config_map(cx)?;
        let written = write(&maps, &name, &cx.run_id).await;
        // Always delete the ConfigMap. If both operations fail, the error of the write is more important.
        let removed = remove(&maps, &name).await;
        written?;
        removed?;
        let namespace = args::text(cx, "namespace")?;
        Ok(Progress::Done(Value::Text(format!("a ConfigMap in {namespace} was written, read and deleted"))))
    }

    async fn undo(&self, cx: &Context, _: &Value) -> Result<()> {
        let (maps, name) = config_map(cx)?;
        remove(&maps, &name).await
    }
}

fn config_map(cx: &Context) -> Result<(Api<ConfigMap>, String)> {
    let kube = api::client(&cx.ports)?;
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let run: String = cx.run_id.chars().map(plain).collect();
    let name = format!("kup-{run}-{}", background::step_hash(cx));
    Ok((Api::namespaced(kube, args::text(cx, "namespace")?), name))
}

async fn write(maps: &Api<ConfigMap>, name: &str, run: &str) -> Result<()> {
    let data = BTreeMap::from([("run".to_string(), run.to_string())]);
    let metadata = ObjectMeta {
        name: Some(name.to_string()),
        labels: Some(BTreeMap::from([("app.kubernetes.io/managed-by".to_string(), "kup".to_string())])),
        annotations: Some(BTreeMap::from([(RUN.to_string(), run.to_string())])),
        ..ObjectMeta::default()
    };
    let map = ConfigMap { metadata, data: Some(data.clone()), ..ConfigMap::default() };
    let params = PostParams { field_manager: Some("kup".to_string()), ..PostParams::default() };
    // 409: an earlier attempt created it, but did not receive the response.
    api::unless(&[409], &format!("create the ConfigMap {name}"), maps.create(&params, &map)).await?;
    let read = api::call(&format!("read the ConfigMap {name}"), maps.get(name)).await?;
    if read.data == Some(data) {
        return Ok(());
    }
    Err(Failure::last(format!("the ConfigMap {name} does not contain the data that kup wrote"))
        .with_hint("check for an admission webhook that mutates ConfigMaps"))
}

/// Deletes the ConfigMap, if it exists.
async fn remove(maps: &Api<ConfigMap>, name: &str) -> Result<()> {
    let what = format!("delete the ConfigMap {name}");
    api::find(&what, maps.delete(name, &DeleteParams::default())).await?;
    match api::find(&what, maps.get(name)).await? {
        None => Ok(()),
        Some(_) => Err(Failure::transient(format!("the ConfigMap {name} still exists after its deletion"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::fixture::{Fixture, perform};
    use engine::problem::FailureClass;
    use serde_json::json;

    const MAPS: &str = "/api/v1/namespaces/default/configmaps";

    fn step(fixture: &Fixture) -> (Context, String) {
        let cx = fixture.step(&[("namespace", Value::Text("default".into()))]);
        let path = format!("{MAPS}/{}", config_map(&cx).unwrap().1);
        (cx, path)
    }

    #[tokio::test]
    async fn writes_reads_and_deletes_a_config_map() {
        let fixture = Fixture::default();
        let (cx, path) = step(&fixture);
        let said = perform(&TryWrites, &cx).await.unwrap();
        assert_eq!(said.as_text(), Some("a ConfigMap in default was written, read and deleted"));
        assert_eq!(fixture.cluster.sent(&format!("POST {MAPS}")).len(), 1);
        assert!(fixture.cluster.get(&path).is_null());
    }

    #[tokio::test]
    async fn removes_the_config_map_of_an_interrupted_attempt() {
        let fixture = Fixture::default();
        let (cx, path) = step(&fixture);
        let left = json!({ "metadata": { "name": path.rsplit('/').next(), "namespace": "default" }, "data": { "run": "r1" } });
        fixture.cluster.put(&path, left.clone());
        perform(&TryWrites, &cx).await.unwrap();
        assert!(fixture.cluster.get(&path).is_null());
        fixture.cluster.put(&path, left);
        TryWrites.undo(&cx, &Value::None).await.unwrap();
        assert!(fixture.cluster.get(&path).is_null());
    }

    #[tokio::test]
    async fn reports_a_refusal_and_leaves_nothing() {
        let fixture = Fixture::default();
        let (cx, path) = step(&fixture);
        let denied = json!({ "kind": "Status", "code": 403, "message": "admission webhook \"policy.shop.io\" denied the request: no owner" });
        fixture.cluster.answer(&format!("POST {MAPS}"), 403, denied);
        let failure = perform(&TryWrites, &cx).await.unwrap_err();
        assert!(
            failure.message.contains("policy.shop.io") && failure.class == FailureClass::Final,
            "{failure:?}"
        );
        // The stored data differs from the written data, for example because of a webhook.
        fixture.cluster.put(&path, json!({ "metadata": { "name": path.rsplit('/').next(), "namespace": "default" }, "data": { "run": "other" } }));
        let failure = perform(&TryWrites, &cx).await.unwrap_err();
        assert!(failure.message.ends_with("does not contain the data that kup wrote"), "{failure:?}");
        assert!(fixture.cluster.get(&path).is_null());
    }
}
