//! `helm` on the computer that runs kup, as far as kup uses it: releases with their history. Each chart has
//! one DaemonSet and one operator, as a CNI does. The simulator has no list of charts. It accepts every name
//! and version.

use std::time::Duration;

use runtime::port::Output;
use runtime::yaml::{self, YamlDialect};
use serde_json::{Value, json};

use crate::api::server_side_apply;
use crate::cli::{ToolArgs, ToolResult, error, json_line, lines, success, unsupported};
use crate::controllers::workload::template_hash;
use crate::object;
use crate::shape::HelmRelease;
use crate::world::helm::{HelmRevision, ReleaseKey};
use crate::world::{SharedWorld, World, lock};

const UNREACHABLE: &str = "Kubernetes cluster unreachable: Get \"https://api.sim:6443/version\": dial tcp \
    10.77.0.10:6443: connect: connection refused";

const NOT_FOUND: &str = "release: not found";

/// How long helm takes to render a chart and to send the objects.
const RENDER_TIME: Duration = Duration::from_secs(2);

/// Installs a release that the shape defines.
pub(crate) fn install(world: &mut World, release: &HelmRelease) {
    let (chart, version) = release.chart.rsplit_once('-').unwrap_or((&release.chart, "0.0.0"));
    let revision = HelmRevision {
        status: "deployed",
        updated: world.clock.stamp(),
        chart: chart.to_string(),
        version: version.to_string(),
        values: Value::Null,
        description: "Install complete".to_string(),
    };
    let key = (release.namespace.clone(), release.name.clone());
    // If the namespace exists, it stays as it is.
    world.store.create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": key.0}}));
    send(world, &key, &revision);
    world.releases.insert(key, vec![revision]);
}

/// Runs `helm`. The operation continues even if the caller stops waiting. `read` returns the content of a
/// values file.
pub(super) async fn helm(
    world: SharedWorld,
    argv: Vec<String>,
    read: impl Fn(&str) -> Option<String>,
) -> ToolResult {
    let all: Vec<&str> = argv.iter().map(String::as_str).collect();
    let args = ToolArgs::parse(&all, &["--namespace", "--version", "--values", "--max", "--output"]);
    if !lock(&world).api_up() {
        return Err(error(UNREACHABLE));
    }
    let key = |name: &str| (args.value(&["--namespace"]).unwrap_or("default").to_string(), name.to_string());
    let history = |name: &str| lock(&world).releases.get(&key(name)).cloned().ok_or_else(|| error(NOT_FOUND));
    let deployed =
        |name| history(name)?.into_iter().rfind(|r| r.status == "deployed").ok_or_else(|| error(NOT_FOUND));
    match args.words.as_slice() {
        ["history", name] => Ok(json_line(history(name)?.iter().zip(1..).map(|(r, n)| r.show(n)).collect())),
        ["get", "values", name] => Ok(json_line(deployed(name)?.values)),
        ["get", "manifest", name] => Ok(success(lines(
            render(&key(name), &deployed(name)?).map(|(_, object)| format!("---\n{object}")),
        ))),
        ["upgrade", name, chart] => {
            if !args.has(&["--install"]) && history(name).is_err() {
                return Err(error(format!("UPGRADE FAILED: \"{name}\" has no deployed releases")));
            }
            let values = read_values(&args, &read)?;
            let chart = chart.rsplit('/').next().unwrap_or(chart);
            let version = args.value(&["--version"]);
            upgrade(&world, &key(name), chart, version.unwrap_or_default(), values).await
        }
        ["rollback", name, to] => roll_back(&world, &key(name), history(name)?, to).await,
        ["uninstall", name] => uninstall(&world, &key(name)).await,
        _ => Err(unsupported("helm", &all)),
    }
}

/// Reads and merges the files of `--values`.
fn read_values(args: &ToolArgs<'_>, read: impl Fn(&str) -> Option<String>) -> Result<Value, Output> {
    let mut values = Value::Null;
    for file in args.values(&["--values"]) {
        let text = read(file).ok_or_else(|| error(format!("open {file}: no such file or directory")))?;
        let invalid = |_| error(format!("failed to parse {file}: error converting YAML to JSON"));
        let documents = yaml::documents(&text, YamlDialect::Manifest).map_err(invalid)?;
        documents.into_iter().for_each(|more| merge(&mut values, more));
    }
    Ok(values)
}

/// Deploys a copy of the revision with the number `to`.
async fn roll_back(
    world: &SharedWorld,
    key: &ReleaseKey,
    history: Vec<HelmRevision>,
    to: &str,
) -> ToolResult {
    let old = history.into_iter().zip(1..).find(|(_, number)| to.parse() == Ok(*number));
    let (old, _): (_, usize) = old.ok_or_else(|| error(format!("release has no {to} version")))?;
    let revision = HelmRevision { status: "pending-rollback", updated: lock(world).clock.stamp(), ..old };
    deploy(world, key, revision, &format!("Rollback to {to}")).await;
    Ok(success("Rollback was a success! Happy Helming!\n"))
}

async fn uninstall(world: &SharedWorld, key: &ReleaseKey) -> ToolResult {
    tokio::time::sleep(RENDER_TIME).await;
    let mut world = lock(world);
    let revisions = world.releases.remove(key).ok_or_else(|| error(NOT_FOUND))?;
    for (resource, object) in revisions.last().into_iter().flat_map(|last| render(key, last)) {
        world.store.remove(resource, &key.0, object::name(&object));
    }
    Ok(success(format!("release \"{}\" uninstalled\n", key.1)))
}

async fn upgrade(
    world: &SharedWorld,
    key: &ReleaseKey,
    chart: &str,
    version: &str,
    values: Value,
) -> ToolResult {
    if lock(world).store.get("namespaces", "", &key.0).is_none() {
        return Err(error(format!(
            "INSTALLATION FAILED: create: failed to create: namespaces \"{namespace}\" not found",
            namespace = key.0
        )));
    }
    let last = lock(world).releases.get(key).and_then(|all| all.last().cloned());
    if last.as_ref().is_some_and(|last| last.status.starts_with("pending-")) {
        return Err(error("UPGRADE FAILED: another operation (install/upgrade/rollback) is in progress"));
    }
    let (status, before, after) = match last {
        None => ("pending-install", "Initial install underway", "Install complete"),
        Some(_) => ("pending-upgrade", "Preparing upgrade", "Upgrade complete"),
    };
    let message = match last {
        None => "does not exist. Installing it now.",
        Some(_) => "has been upgraded. Happy Helming!",
    };
    // `--version 1.19.1` also finds v1.19.1 if the versions of the chart start with a `v`.
    let has_v = last.as_ref().is_some_and(|last| last.version.starts_with('v'));
    let version = format!("{}{version}", if has_v && !version.starts_with('v') { "v" } else { "" });
    // Without new values, helm keeps those of the last revision.
    let values = last.filter(|_| values.is_null()).map_or(values, |last| last.values);
    let revision = HelmRevision {
        status,
        updated: lock(world).clock.stamp(),
        chart: chart.to_string(),
        version,
        values,
        description: before.to_string(),
    };
    deploy(world, key, revision, after).await;
    Ok(success(format!("Release \"{}\" {message}\n", key.1)))
}

/// Adds a pending revision, creates its objects after a while, and marks it as deployed.
async fn deploy(world: &SharedWorld, key: &ReleaseKey, revision: HelmRevision, description: &str) {
    let index = lock(world).releases.get(key).map_or(0, Vec::len);
    lock(world).releases.entry(key.clone()).or_default().push(revision);
    tokio::time::sleep(RENDER_TIME).await;
    let mut world = lock(world);
    let Some([older @ .., last]) = world.releases.get_mut(key).and_then(|all| all.get_mut(..=index)) else {
        return;
    };
    older.iter_mut().filter(|old| old.status == "deployed").for_each(|old| old.status = "superseded");
    last.status = "deployed";
    last.description = description.to_string();
    let revision = last.clone();
    send(&mut world, key, &revision);
}

/// Renders a revision, and creates or updates its objects in the cluster.
fn send(world: &mut World, key: &ReleaseKey, revision: &HelmRevision) {
    let now = world.clock.stamp();
    for (resource, mut object) in render(key, revision) {
        server_side_apply::set_manager(&mut object, "helm", &now);
        let there = world.store.update(resource, &key.0, object::name(&object), |old| {
            old["spec"] = object["spec"].clone();
            old["metadata"]["managedFields"] = object["metadata"]["managedFields"].clone();
        });
        if there.is_none() {
            world.store.insert(resource, object);
        }
    }
}

/// Returns the rendered objects of a revision, with their resources.
fn render((namespace, release): &ReleaseKey, revision: &HelmRevision) -> [(&'static str, Value); 2] {
    let HelmRevision { chart, version, values, .. } = revision;
    let image = format!("charts/{chart}:v{}", version.trim_start_matches('v'));
    let workload = |kind: &str, name: &str| {
        let labels = json!({"app.kubernetes.io/instance": release, "app.kubernetes.io/name": name});
        json!({
            "apiVersion": "apps/v1",
            "kind": kind,
            "metadata": {"name": name, "namespace": namespace, "labels": labels},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {
                    "metadata": {
                        "labels": labels,
                        "annotations": {"checksum/config": template_hash(values)},
                    },
                    "spec": {
                        "containers": [{"name": name, "image": image}],
                        "tolerations": [{"operator": "Exists"}],
                    },
                },
            },
            "status": {},
        })
    };
    let mut operator = workload("Deployment", &format!("{release}-operator"));
    operator["spec"]["replicas"] = json!(1);
    [("daemonsets", workload("DaemonSet", release)), ("deployments", operator)]
}

impl HelmRevision {
    fn show(&self, number: usize) -> Value {
        let HelmRevision { updated, status, chart, version, description, .. } = self;
        let chart = format!("{chart}-{version}");
        json!({
            "revision": number,
            "updated": updated,
            "status": status,
            "chart": chart,
            "app_version": version,
            "description": description,
        })
    }
}

/// Merges values as helm does: merges maps by key, and replaces everything else.
fn merge(into: &mut Value, more: Value) {
    match (into, more) {
        (Value::Object(into), Value::Object(more)) => {
            for (key, value) in more {
                merge(into.entry(key).or_insert(Value::Null), value);
            }
        }
        (into, more) => *into = more,
    }
}
