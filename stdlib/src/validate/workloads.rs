//! `record workloads`, `save workloads`, `wait workloads` and `check workloads`: save how many pods of each Deployment,
//! DaemonSet and StatefulSet are ready, and later compare the current numbers with them. This shows which workloads the
//! upgrade broke, and which ones were already broken before.
//!
//! ```text
//! note, save:  list the workloads -> the journal, and CLUSTER-RUN-workloads.json for other runs
//! wait:        list them again    -> the watch of the workloads judges them
//! check:       list them again    -> the same judge compares them with the file, once
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use dsl::wording::and_more;
use engine::inventory::Inventory;
use engine::plan;
use engine::problem::{Failure, FailureClass, Reason};
use engine::workloads::{ReplicaCount, WorkloadBaseline};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::step_warnings::warn_in_step;
use serde::{Deserialize, Serialize};

use crate::api::{self, ResourceKind};
use crate::args;
use crate::checks::{Findings, MOST_NAMED};
use crate::components::installers::is_kubeadm;
use crate::etcd::destination::make_directory_for;
use crate::health::heartbeat::stale_pod;
use crate::health::pod::not_ready_anywhere;
use crate::health::unready_pod::find_unready;
use crate::host::Host;
use crate::host::pod_volume::must_outlive_pod;
use crate::node_test::cluster::workloads_before;
use crate::validate::check_events;
use crate::verb::{
    Result, count, done, ending_with, is_last_check, needs, next_poll, number, pending, record, steady,
    timestamp,
};
use crate::workloads::health::controller_status::{self, ControllerStatuses};
use crate::workloads::health::{self, WorkloadHealth, crashes};
use crate::workloads::recovery::all_workloads::judge_all;
use crate::workloads::wait::WaitOutcome;
use crate::workloads::{WorkloadWatch, title};

/// Implements `record workloads`, which a later step of the run needs. Without a folder, it writes only to the journal.
pub(crate) struct RecordWorkloads;

/// Implements `save workloads`, which runs in any case.
pub(crate) struct SaveWorkloads;

/// Implements `wait workloads`, which uses the baseline of the same run.
pub(crate) struct WaitWorkloads;

/// How often the workloads are polled. Each time, all of them are listed.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The time between a good check and the one that confirms it.
const CONFIRMATION: Duration = Duration::from_secs(2);

/// The state that `wait workloads` waits for.
const AS_BEFORE: &str = "workloads back at their baseline";

const NO_BASELINE: &str =
    "the baseline from `record workloads` is not on this machine, so kup expects all pods to be ready";

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    cluster: String,
    run: String,
    at: String,
    workloads: Vec<Workload>,
}

/// A workload in the file.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Workload {
    kind: String,
    name: String,
    wanted: i32,
    ready: i32,
}

impl Workload {
    fn new(key: &str, count: ReplicaCount) -> Workload {
        let (namespace, rest) = key.split_once('/').unwrap_or_default();
        let (kind, name) = rest.split_once('/').unwrap_or_default();
        Workload {
            kind: kind.to_string(),
            name: format!("{namespace}/{name}"),
            wanted: count.wanted as i32,
            ready: count.ready as i32,
        }
    }

    /// Returns its name in the notes of a run.
    fn key(&self) -> String {
        self.name.replacen('/', &format!("/{}/", self.kind), 1)
    }

    fn count(&self) -> ReplicaCount {
        ReplicaCount { ready: self.ready.unsigned_abs(), wanted: self.wanted.unsigned_abs(), may_stop: false }
    }
}

fn describe(name: &str, count: ReplicaCount) -> String {
    format!("{}: {} of {} pods are ready", title(name), count.ready, count.wanted)
}

impl Saved {
    /// Returns the result of the step that has saved it.
    fn result(&self, path: String) -> Value {
        let unready = self.workloads.iter().filter(|row| row.ready < row.wanted).count();
        record([
            ("path", Value::Text(path)),
            ("workloads", number(self.workloads.len())),
            ("unready", number(unready)),
        ])
    }

    fn baseline(&self, folder: String) -> WorkloadBaseline {
        let workloads = self.workloads.iter().map(|row| (row.key(), row.count())).collect();
        WorkloadBaseline { folder, at: self.at.clone(), workloads }
    }
}

#[async_trait]
impl Action for RecordWorkloads {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if has_folder(cx, "into") {
            return SaveWorkloads.check(cx).await;
        }
        if WorkloadWatch::of(cx).is_some_and(|watch| watch.baseline(&folder_as_written(cx, "into")).is_some())
        {
            return Ok(done("the baseline is in the journal"));
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        if has_folder(cx, "into") {
            return SaveWorkloads.start(cx, before).await;
        }
        Ok(Progress::Done(note(cx).await?.result(String::new())))
    }
}

#[async_trait]
impl Action for SaveWorkloads {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if !has_folder(cx, "into") {
            return Ok(done("no directory is set"));
        }
        let into = file_of_run(cx, "into")?;
        let path = into.display().to_string();
        if Host::here(cx).read(&path).await?.is_some() {
            return Ok(done(format!("{path} already exists")));
        }
        must_outlive_pod(cx, &into).await?;
        Ok(needs("", path))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let path = file_of_run(cx, "into")?;
        let here = Host::here(cx);
        make_directory_for(&here, &path).await?;

        let saved = note(cx).await?;
        let text = serde_json::to_string_pretty(&saved);
        let text = text.map_err(|error| Failure::last(format!("cannot write the baseline: {error}")))?;
        here.write(&path.display().to_string(), &format!("{text}\n"), 0o600).await?;
        Ok(Progress::Done(saved.result(path.display().to_string())))
    }
}

/// Counts the pods of all workloads, and writes the numbers to the journal. Only the journal moves with a run to another machine.
async fn note(cx: &Context) -> Result<Saved> {
    let optional = if has_folder(cx, "into") { Vec::new() } else { optional_kinds(cx, &BTreeMap::new()) };
    let all = list(&api::client(&cx.ports)?, &optional).await?;
    let workloads = all.iter().map(|(name, row)| Workload::new(name, row.count)).collect();
    let at = timestamp(cx.ports.clock.wall()).to_string();
    let saved = Saved { cluster: cx.inventory.cluster.clone(), run: cx.run_id.to_string(), at, workloads };
    if let Some(watch) = WorkloadWatch::of(cx) {
        watch.note_baseline(saved.baseline(folder_as_written(cx, "into")));
    }
    Ok(saved)
}

fn has_folder(cx: &Context, name: &str) -> bool {
    !matches!(cx.args.get(name), None | Some(Value::None))
}

#[async_trait]
impl Action for WaitWorkloads {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", AS_BEFORE))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        if let Some(watch) = WorkloadWatch::of(cx) {
            watch.forget_wait(cx);
        }
        Ok(pending(&Value::Number(0), "checking the workloads", Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, passes: &Value) -> Result<Progress> {
        let noted = baseline_of_run(cx).await?;
        let kube = api::client(&cx.ports)?;
        let optional = noted.as_ref().map_or_else(Vec::new, |noted| optional_kinds(cx, &noted.workloads));
        let now = match list(&kube, &optional).await {
            Ok(now) => now,
            // If the API does not answer for a moment, this is not a failure.
            Err(failure) if failure.class == FailureClass::Transient => {
                return Ok(pending(&Value::Number(0), failure.message, POLL_INTERVAL));
            }
            Err(failure) => return Err(failure),
        };

        // The run has one "before". A note only adds the workloads that are newer, or replaces it if checkpoints are off.
        let of_run = workloads_before(cx);
        let is_known = noted.is_some() || !of_run.is_empty();
        let mut before = noted.unwrap_or_else(|| complete(cx, &now));
        before.workloads.extend(of_run);
        let (worse, warnings) = match judge(cx, &before, &now).await? {
            WaitOutcome::Waits(reason) => (Some(reason), Vec::new()),
            WaitOutcome::Passes(warnings) if is_last_check(passes) => {
                (stale_pod(cx, |pod| api::controller(&pod.metadata).is_some()).await, warnings)
            }
            WaitOutcome::Passes(warnings) => (None, warnings),
        };

        // A pod that was just evicted is still counted for a moment, so one check is not enough.
        let summary = summary(&before, compare(cx, &before, &now).0.notes);
        let again = if worse.is_some() { POLL_INTERVAL } else { next_poll(cx, CONFIRMATION) };
        match steady(passes, worse, AS_BEFORE, &summary, again) {
            Progress::Done(_) => {
                let summary =
                    if warnings.is_empty() { summary } else { "some workloads are degraded".to_string() };
                let note = check_events::since(cx, time(&before.at)?).await.conclude(summary, "")?;
                let unknown = (!is_known).then(|| NO_BASELINE.to_string());
                Ok(Progress::Noted(note.with_warnings(unknown.into_iter().chain(warnings))))
            }
            waiting @ (Progress::Pending { .. } | Progress::Noted(_)) => Ok(waiting),
        }
    }
}

/// Returns the baseline of `record workloads`, from the journal or else from its file.
async fn baseline_of_run(cx: &Context) -> Result<Option<WorkloadBaseline>> {
    let folder = folder_as_written(cx, "recorded");
    if let Some(baseline) = WorkloadWatch::of(cx).and_then(|watch| watch.baseline(&folder)) {
        return Ok(Some(baseline));
    }
    if !has_folder(cx, "recorded") {
        return Ok(None);
    }
    let saved = find(cx, &file_of_run(cx, "recorded")?).await?;
    Ok(saved.map(|saved| saved.baseline(folder)))
}

/// Returns a baseline in which each workload has all its pods.
fn complete(cx: &Context, now: &ControllerStatuses) -> WorkloadBaseline {
    let mut workloads = BTreeMap::new();
    for (name, row) in now {
        workloads.insert(name.clone(), ReplicaCount { ready: row.count.wanted, ..row.count });
    }
    WorkloadBaseline { folder: String::new(), at: timestamp(cx.ports.clock.wall()).to_string(), workloads }
}

/// Decides whether the step waits. A plan has no watch, and only compares the numbers.
async fn judge(cx: &Context, before: &WorkloadBaseline, now: &ControllerStatuses) -> Result<WaitOutcome> {
    let remark = cordoned(&cx.inventory);
    if let Some(watch) = WorkloadWatch::of(cx) {
        return judge_all(watch, cx, before, now, &remark).await;
    }

    let (found, first) = compare(cx, before, now);
    let Some(first) = first else { return Ok(WaitOutcome::Passes(Vec::new())) };
    let (namespace, _) = first.split_once('/').unwrap_or_default();
    let pod = find_unready(cx, namespace, &now[first].selector, not_ready_anywhere).await.unwrap_or_default();
    let reason = Reason::from(join_first(&found.against)).because(pod);
    Ok(WaitOutcome::Waits(ending_with(&reason, &remark)))
}

/// Implements `check workloads`.
pub(crate) async fn check(cx: &Context) -> Result<String> {
    let before = match cx.args.get("before") {
        None | Some(Value::None) => None,
        Some(_) => Some(read(cx, &args::path(cx, "before")?).await?.baseline(String::new())),
    };
    let now = list(&api::client(&cx.ports)?, &[]).await?;
    let Some(before) = before else {
        let unready = now.iter().filter(|(_, row)| row.count.ready < row.count.wanted);
        let unready = Vec::from_iter(unready.map(|(name, row)| describe(name, row.count)));
        return Ok(match unready.as_slice() {
            [] => format!("all pods of {} are ready", count(now.len(), "workload")),
            some => format!("{}; there is no baseline to compare with", join_first(some)),
        });
    };
    if let Some(watch) = WorkloadWatch::of(cx) {
        crashes::refuse_crashes(watch).await?;
    }
    let (Findings { against, notes, .. }, _) = compare(cx, &before, &now);
    if against.is_empty() {
        return Ok(summary(&before, notes));
    }
    // The pods may just be starting.
    let failure = Failure::transient(join_first(&against)).with_output(against.join("\n"));
    Err(failure.with_hint("check their pods with `kubectl describe`"))
}

/// Joins the first texts, and adds how many more there are.
fn join_first(all: &[String]) -> String {
    let first = all.iter().take(MOST_NAMED).cloned();
    Vec::from_iter(first.chain(and_more(all.len(), MOST_NAMED))).join("; ")
}

/// Names the nodes that were cordoned before the run. If kup leaves them cordoned, pods may find no node.
fn cordoned(inventory: &Inventory) -> String {
    let nodes = inventory.nodes.values().filter(|node| node.unschedulable);
    let nodes: Vec<&str> = nodes.map(|node| node.name.as_str()).collect();
    if nodes.is_empty() {
        return String::new();
    }
    format!("; cordoned before the run: {}", plan::names(&nodes))
}

fn summary(before: &WorkloadBaseline, notes: Vec<String>) -> String {
    let text = format!("{} as healthy as before", count(before.workloads.len(), "workload"));
    if notes.is_empty() { text } else { format!("{text}; note: {}", join_first(&notes)) }
}

/// Returns the path of this run's file.
fn file_of_run(cx: &Context, folder: &str) -> Result<PathBuf> {
    let file = format!("{}-{}-workloads.json", cx.inventory.cluster, cx.run_id);
    Ok(args::path(cx, folder)?.join(file))
}

/// Returns the folder of this file as the playbook names it, which is the same on each machine.
fn folder_as_written(cx: &Context, folder: &str) -> String {
    cx.args.get(folder).map(Value::to_string).unwrap_or_default()
}

/// Returns when a file was saved.
pub(super) async fn saved_at(cx: &Context, path: &Path) -> Result<Timestamp> {
    time(&read(cx, path).await?.at)
}

fn time(at: &str) -> Result<Timestamp> {
    at.parse().map_err(|_| Failure::last("`at` in the baseline file is not a timestamp"))
}

async fn read(cx: &Context, path: &Path) -> Result<Saved> {
    find(cx, path).await?.ok_or_else(|| {
        Failure::last(format!("{} does not exist", path.display())).with_hint(
            "it is written by `record workloads` in this run, or by `save workloads` in another one",
        )
    })
}

async fn find(cx: &Context, path: &Path) -> Result<Option<Saved>> {
    let shown = path.display().to_string();
    let Some(text) = Host::here(cx).read(&shown).await? else { return Ok(None) };
    let saved: Saved = serde_json::from_str(&text).map_err(|error| {
        Failure::last(format!("{shown} is not a baseline file from `save workloads`: {error}"))
    })?;
    if saved.cluster != cx.inventory.cluster {
        return Err(Failure::last(format!("{shown} belongs to a different cluster"))
            .with_hint("use this cluster's file, or a different kubeconfig"));
    }
    Ok(Some(saved))
}

/// Returns the kinds that a run can do without: the roles of managed clusters and k3s may not list them. A kind that is
/// in the baseline is never optional.
fn optional_kinds(cx: &Context, noted: &BTreeMap<String, ReplicaCount>) -> Vec<&'static str> {
    if is_kubeadm(&cx.inventory) {
        return Vec::new();
    }
    let mut kinds = vec!["Deployment", "StatefulSet"];
    kinds.retain(|kind| !noted.keys().any(|name| name.split('/').nth(1) == Some(*kind)));
    kinds
}

async fn list_kind<K: ResourceKind>(
    kube: &kube::Client,
    kind: &str,
    optional: &[&str],
) -> Result<ControllerStatuses> {
    let all = controller_status::list_kind::<K>(kube, kind, optional.contains(&kind)).await?;
    if all.is_none() {
        warn_in_step(format!(
            "kup is not allowed to list the {kind}s, so it does not wait for them; reapply the output of `kup rbac`"
        ));
    }
    Ok(all.unwrap_or_default())
}

async fn list(kube: &kube::Client, optional: &[&str]) -> Result<ControllerStatuses> {
    let (deployments, daemons, sets) = futures::try_join!(
        list_kind::<Deployment>(kube, "Deployment", optional),
        list_kind::<DaemonSet>(kube, "DaemonSet", optional),
        list_kind::<StatefulSet>(kube, "StatefulSet", optional),
    )?;
    Ok(deployments.into_iter().chain(daemons).chain(sets).collect())
}

/// Returns findings for the workloads that are worse than before, and the name of the first one.
fn compare<'w>(
    cx: &Context,
    before: &WorkloadBaseline,
    now: &'w ControllerStatuses,
) -> (Findings, Option<&'w str>) {
    let mut findings = Findings::default();
    let mut first = None;
    let mut gone = before.workloads.clone();
    for (name, row) in now {
        let text = describe(name, row.count);
        let is_complete = row.count.ready >= row.count.wanted;
        let Some(was) = gone.remove(name) else {
            if !is_complete {
                findings.note(format!("{text} (new workload)"));
            }
            continue;
        };

        let evidence = row.evidence(cx, WorkloadWatch::of(cx), name, was);
        if evidence.is_degraded() {
            findings.refuse_text(format!("{text} (was {} of {})", was.ready, was.wanted));
            first = first.or(Some(name.as_str()));
            continue;
        }
        match health::judge(&evidence) {
            WorkloadHealth::Healthy if is_complete => {}
            WorkloadHealth::Healthy | WorkloadHealth::Degraded => findings.note(text),
            WorkloadHealth::Excused(excuse) => findings.note(format!("{text} ({excuse})")),
            WorkloadHealth::Suspect | WorkloadHealth::Crashing => {
                findings.note(format!("{text} (crashed recently)"))
            }
        }
    }
    gone.keys().for_each(|name| findings.note(format!("{} was deleted", title(name))));
    (findings, first)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::testing::fixture::{Fixture, perform};
    use crate::testing::named;

    const FILE: &str = "/playbooks/c0ffee-r1-workloads.json";

    /// Adds the Deployment `web` with this number of pods.
    fn web(fixture: &Fixture, wanted: i32, ready: i32) {
        let web = json!({ "metadata": named("shop", "web"), "spec": { "replicas": wanted, "selector": {}, "template": {} },
            "status": { "readyReplicas": ready } });
        fixture.cluster.put("/apis/apps/v1/namespaces/shop/deployments/web", web);
    }

    fn daemon(fixture: &Fixture, wanted: i32, ready: i32) {
        let status = json!({ "currentNumberScheduled": wanted, "desiredNumberScheduled": wanted, "numberMisscheduled": 0, "numberReady": ready });
        let set = json!({ "metadata": named("kube-system", "cni"), "spec": { "selector": {}, "template": {} }, "status": status });
        fixture.cluster.put("/apis/apps/v1/namespaces/kube-system/daemonsets/cni", set);
    }

    fn step(fixture: &Fixture, arg: &str) -> Context {
        fixture.step(&[(arg, Value::Path(if arg == "before" { FILE } else { "." }.into()))])
    }

    async fn saved() -> Fixture {
        let fixture = Fixture::default();
        web(&fixture, 3, 2);
        daemon(&fixture, 5, 5);
        let gave = perform(&SaveWorkloads, &step(&fixture, "into")).await.unwrap();
        assert_eq!(gave.get("workloads"), Some(&Value::Number(2)));
        assert_eq!(gave.get("unready"), Some(&Value::Number(1)));
        fixture
    }

    async fn check(fixture: &Fixture) -> String {
        let cx = step(fixture, "before");
        super::check(&cx).await.unwrap_or_else(|failure| format!("no: {}", failure.message))
    }

    #[tokio::test]
    async fn reports_only_workloads_that_are_worse_than_before() {
        let fixture = saved().await;
        let note = "2 workloads as healthy as before; note: Deployment shop/web: 2 of 3 pods are ready";
        assert_eq!(check(&fixture).await, note);
        web(&fixture, 3, 1);
        assert_eq!(check(&fixture).await, "no: Deployment shop/web: 1 of 3 pods are ready (was 2 of 3)");
        // It now wants fewer pods, or has more.
        web(&fixture, 1, 1);
        assert_eq!(check(&fixture).await, "2 workloads as healthy as before");
        daemon(&fixture, 5, 4);
        assert_eq!(
            check(&fixture).await,
            "no: DaemonSet kube-system/cni: 4 of 5 pods are ready (was 5 of 5)"
        );
        fixture.cluster.remove("/apis/apps/v1/namespaces/kube-system/daemonsets/cni");
        assert!(check(&fixture).await.ends_with("note: DaemonSet kube-system/cni was deleted"));
    }

    #[tokio::test]
    async fn reports_without_a_file_and_rejects_a_wrong_one() {
        let fixture = Fixture::default();
        web(&fixture, 3, 2);
        let said = super::check(&fixture.step(&[("before", Value::None)])).await.unwrap();
        assert_eq!(said, "Deployment shop/web: 2 of 3 pods are ready; there is no baseline to compare with");
        assert_eq!(check(&fixture).await, format!("no: {FILE} does not exist"));
        let other = Fixture::default().file(FILE, r#"{"cluster":"other","run":"r1","at":"","workloads":[]}"#);
        assert_eq!(check(&other).await, format!("no: {FILE} belongs to a different cluster"));
    }

    #[tokio::test]
    async fn reports_new_events_after_the_wait() {
        let fixture = saved().await;
        let cx = step(&fixture, "recorded");
        let event = json!({ "metadata": named("shop", "e"), "type": "Warning", "reason": "BackOff", "message": "it fails",
            "firstTimestamp": timestamp(cx.ports.clock.wall()).to_string(), "involvedObject": { "kind": "Pod", "name": "web-1" } });
        fixture.cluster.answer("GET /api/v1/events", 200, json!({ "metadata": {}, "items": [event] }));
        let text = perform(&WaitWorkloads, &cx).await.unwrap().to_string();
        assert!(text.contains("; warning: new BackOff event for Pod web-1: it fails"), "{text}");
    }

    #[tokio::test]
    async fn waits_until_as_many_pods_are_ready_again() {
        let fixture = saved().await;
        let cx = step(&fixture, "recorded");
        daemon(&fixture, 5, 3);
        let Progress::Pending { handle, reason, .. } =
            WaitWorkloads.poll(&cx, &Value::Number(1)).await.unwrap()
        else {
            panic!("it does not wait")
        };
        assert_eq!(reason, "DaemonSet kube-system/cni: 3 of 5 pods are ready (was 5 of 5)");
        assert_eq!(handle, Value::Number(0));
        let mut with_cordon = step(&fixture, "recorded");
        let mut inventory = Inventory::clone(&cx.inventory);
        inventory.nodes["n1"].unschedulable = true;
        with_cordon.inventory = Arc::new(inventory);
        let Ok(Progress::Pending { reason, .. }) = WaitWorkloads.poll(&with_cordon, &Value::Number(1)).await
        else {
            panic!("it does not wait")
        };
        assert!(reason.ends_with(" (was 5 of 5); cordoned before the run: n1"), "{reason}");
        daemon(&fixture, 5, 5);
        assert!(
            perform(&WaitWorkloads, &cx)
                .await
                .unwrap()
                .to_string()
                .starts_with("2 workloads as healthy as before")
        );
    }

    #[tokio::test]
    async fn without_its_file_an_old_run_waits_for_all_pods() {
        let fixture = Fixture::default();
        let cx = step(&fixture, "recorded");
        web(&fixture, 3, 2);
        let progress = WaitWorkloads.poll(&cx, &Value::Number(1)).await;
        assert!(matches!(progress, Ok(Progress::Pending { .. })), "{progress:?}");

        web(&fixture, 3, 3);
        let text = perform(&WaitWorkloads, &cx).await.unwrap().to_string();
        assert!(text.contains(NO_BASELINE), "{text}");
    }

    #[tokio::test]
    async fn names_a_pod_that_is_not_ready() {
        let fixture = saved().await;
        let cx = step(&fixture, "recorded");
        daemon(&fixture, 5, 4);
        fixture.cluster.pod("kube-system", "cni-1", "w1", |_| {});
        fixture.cluster.pod("kube-system", "cni-2", "w2", |pod| {
            pod["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
            pod["status"]["containerStatuses"] = json!([{ "name": "main", "image": "cni:2", "imageID": "", "ready": false,
                "restartCount": 0, "state": { "waiting": { "reason": "ContainerCreating" } } }]);
        });
        let reason = async || match WaitWorkloads.poll(&cx, &Value::Number(0)).await.unwrap() {
            Progress::Noted(note) => panic!("{note}"),
            Progress::Pending { reason, .. } => reason,
            Progress::Done(value) => panic!("it does not wait: {value}"),
        };
        let text = "DaemonSet kube-system/cni: 4 of 5 pods are ready (was 5 of 5)";
        let pod = "pod kube-system/cni-2 on w2 is not Ready (ContainerCreating)";
        assert_eq!(*reason().await, format!("{text} <- {pod}"));
        // Without the right to list pods, the reason is shorter.
        let status = json!({ "kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": "pods is forbidden" });
        fixture.cluster.answer("GET /api/v1/namespaces/kube-system/pods", 403, status);
        assert_eq!(reason().await, text);
    }

    #[tokio::test]
    async fn fails_without_the_right_to_list_workloads() {
        let fixture = saved().await;
        let status = json!({ "kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": "daemonsets.apps is forbidden" });
        fixture.cluster.answer("GET /apis/apps/v1/daemonsets", 403, status);
        let failure = WaitWorkloads.poll(&step(&fixture, "recorded"), &Value::Number(0)).await.unwrap_err();
        assert_eq!(failure.class, FailureClass::Final);
        assert!(failure.message.contains("is forbidden"), "{}", failure.message);
    }

    #[tokio::test]
    async fn writes_the_file_of_a_run_only_once() {
        let fixture = saved().await;
        let cx = step(&fixture, "into");
        web(&fixture, 3, 0);
        assert!(matches!(SaveWorkloads.check(&cx).await, Ok(Check::Done(_))));
        assert!(fixture.content(FILE).unwrap().contains("\"ready\": 2"));
    }
}
