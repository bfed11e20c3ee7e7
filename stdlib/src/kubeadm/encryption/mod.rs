//! Rotates the keys that encrypt objects in etcd (`encryption.kup`).

use std::collections::BTreeSet;

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress, Verb, verb};
use runtime::port::Command;
use serde_json::Value as Json;

use self::configuration::{EncryptionConfiguration, inconsistency};
use crate::checks::check;
use crate::host::{Host, failure};
use crate::verb::{Result, needs};
use crate::{api, args, scripts};

mod configuration;

const HINT: &str = "`kup doc maintain` explains the three files, under \"Rotate the encryption key\"";

/// Returns the actions of the native verbs.
pub(super) fn verbs() -> Vec<Verb> {
    vec![
        check("check encryption keys", |cx| Box::pin(check_keys(cx))),
        verb("rewrite encrypted objects", RewriteObjects),
    ]
}

fn refusal(text: String) -> Failure {
    Failure::last(text).with_hint(HINT).for_certain()
}

fn parse(name: &str, text: &str) -> Result<EncryptionConfiguration> {
    EncryptionConfiguration::parse(text)
        .ok_or_else(|| refusal(format!("{name} is not a valid EncryptionConfiguration")))
}

/// Reads the file in the argument `path` on a node.
async fn installed(cx: &Context, host: &Host) -> Result<Option<EncryptionConfiguration>> {
    let path = args::text(cx, "path")?;
    host.read(path).await?.map(|text| parse(&format!("{path} on {}", host.name), &text)).transpose()
}

async fn check_keys(cx: &Context) -> Result<String> {
    let read = async |name: &str| -> Result<Option<EncryptionConfiguration>> {
        let text = match cx.args.get(name) {
            Some(Value::Secret(secret)) if cx.is_plan() => cx.secrets.remembered(secret),
            _ => args::secret(cx, name).await?,
        };
        text.map(|text| parse(&format!("`{name}`"), &text)).transpose()
    };
    let (Some(added), Some(first), Some(only)) =
        (read("added").await?, read("first").await?, read("only").await?)
    else {
        return Ok("the run compares the keys before its first change".to_string());
    };

    let host = Host::of(cx)?;
    let (name, current) = (format!("the file on {}", host.name), installed(cx, &host).await?);
    let rounds = [("`added`", &added), ("`first`", &first), ("`only`", &only)];
    match inconsistency(current.as_ref().map(|current| (name.as_str(), current)), rounds) {
        None => Ok("all objects stay readable in each round".to_string()),
        Some(_) if current.as_ref() == Some(&only) => {
            Err(refusal(format!("{name} already has the keys of `only`")))
        }
        Some(text) => Err(refusal(text)),
    }
}

/// Implements `rewrite encrypted objects`. It keeps no progress: after a crash, it rewrites everything again.
struct RewriteObjects;

#[async_trait]
impl Action for RewriteObjects {
    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let path = args::text(cx, "path")?;
        let own = installed(cx, &host).await?;
        let own = own.ok_or_else(|| Failure::last(format!("{path} does not exist on {}", host.name)))?;
        for node in cx.inventory.nodes.values().filter(|node| node.control_plane && node.name != host.name) {
            if installed(cx, &Host::named(cx, node)).await?.as_ref() != Some(&own) {
                let text = format!("{path} has different keys on {} and {}", host.name, node.name);
                return Err(
                    Failure::last(text).with_hint("a key rotation must include every control plane node")
                );
            }
        }

        let resources = covered(&api::client(&cx.ports)?, &own).await?;
        for resource in &resources {
            let output = host.run(Command::change(scripts::REWRITE.argv(&[resource.as_str()]))).await?;
            failure::expect_work(&format!("rewriting {resource}"), &output)?;
        }
        Ok(Progress::Noted(
            format!("rewrote {}", crate::verb::first_of(&Vec::from_iter(resources), 5)).into(),
        ))
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        self.start(cx, before).await.map(drop)
    }
}

/// Returns the stored resources that a configuration covers. It reads only their groups, so that an unrelated API may be down.
async fn covered(kube: &kube::Client, configuration: &EncryptionConfiguration) -> Result<BTreeSet<String>> {
    let get =
        async |path: &str| api::call(&format!("list the resources of {path}"), api::get(kube, path)).await;
    let text = |value: &Json| value.as_str().unwrap_or_default().to_string();

    let mut paths = vec![(String::new(), "/api/v1".to_string())];
    for group in get("/apis").await?["groups"].as_array().into_iter().flatten() {
        for version in group["versions"].as_array().into_iter().flatten() {
            paths.push((text(&group["name"]), format!("/apis/{}", text(&version["groupVersion"]))));
        }
    }
    // `events.k8s.io` is only another view of the core events.
    paths.retain(|(group, _)| group != "events.k8s.io" && configuration.covers_group(group));

    let mut all = BTreeSet::new();
    for (group, path) in paths {
        for resource in get(&path).await?["resources"].as_array().into_iter().flatten() {
            let name = format!("{}.{group}", text(&resource["name"])).trim_end_matches('.').to_string();
            let has = |verb: &str| resource["verbs"].as_array().into_iter().flatten().any(|one| one == verb);
            if has("list") && has("patch") && configuration.covers(&name) {
                all.insert(name);
            }
        }
    }
    Ok(all)
}
