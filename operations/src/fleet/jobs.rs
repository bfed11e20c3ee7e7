//! The Jobs of a fleet on a management cluster, one for each wave: reads how far they are, and opens the next one.

use std::collections::{HashMap, HashSet};

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, Resource};
use runtime::api_time;
use runtime::yaml::{self, YamlDialect};
use serde_json::json;

use super::file::{Fleet, FleetCluster, Jobs, Wave};
use super::progress::{ClusterLine, ClusterProgress, WaveFacts, command};
use super::side_by_side;
use crate::environment::{ApiNeed, Environment};
use crate::identity::whoami;
use crate::options::GlobalOptions;
use crate::record::key;
use crate::{Context, Error, Exit, Result};

/// The label of the Jobs, with the name of their fleet. `job.yaml` writes it, and the next two annotations.
const FLEET: &str = "kup.dev/fleet";
/// The annotation with the playbook and its parameters.
const REQUEST: &str = "kup.dev/request";
/// The annotation with the clusters, in the order of the pods.
const CLUSTERS: &str = "kup.dev/clusters";
/// The annotation with the person who has opened the wave.
const OPENED: &str = "kup.dev/opened";

/// The label and the annotation of a pod with the number of its cluster.
const NUMBER: &str = "batch.kubernetes.io/job-completion-index";

/// The name by which the management cluster knows who has changed a Job.
const MANAGER: &str = "kup";

/// Returns the name of the Job of a wave.
pub(super) fn name(fleet: &Fleet, wave: &Wave) -> String {
    format!("{}-{}", fleet.name, wave.name)
}

/// Returns the namespace with the journals. It is another one than that of the credentials, because the pods can read all
/// Secrets in it.
pub(super) fn journals(jobs: &Jobs) -> String {
    format!("{}-journal", jobs.namespace)
}

/// Returns the names of the clusters of a wave, in the order of its pods.
pub(super) fn clusters(wave: &Wave) -> String {
    wave.clusters.iter().map(|cluster| cluster.name.as_str()).collect::<Vec<_>>().join(",")
}

/// Sends a request to the management cluster. Returns `None` if there is no kubeconfig and none is required.
fn ask<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>, T>(
    cx: &Context,
    jobs: &Jobs,
    api: ApiNeed,
    request: impl AsyncFnOnce(kube::Api<K>) -> Result<T, kube::Error>,
) -> Result<Option<T>> {
    let environment = Environment::Real { hosts: None, api, passwords: Vec::new() };
    environment.block_on(async {
        let Some(kube) = environment.connect(cx).await?.kube else { return Ok(None) };
        let answer = request(kube::Api::namespaced(kube, &jobs.namespace)).await;
        answer.map(Some).map_err(|error| {
            let why = match error {
                kube::Error::Api(status) => status.message.clone(),
                error => error.to_string(),
            };
            Error::environment(format!("cannot use the Jobs in namespace `{}`: {why}", jobs.namespace))
        })
    })
}

/// Returns the names of the Secrets with the credentials, if the user can list them.
pub(super) fn secrets(cx: &Context, jobs: &Jobs) -> Option<HashSet<String>> {
    let all = async |all: kube::Api<Secret>| all.list_metadata(&ListParams::default()).await;
    let found = ask(cx, jobs, ApiNeed::IfConfigured, all).ok()??;
    Some(found.into_iter().filter_map(|secret| secret.metadata.name).collect())
}

/// The Job of each wave, or `None` if it does not exist.
type WaveJobs = Vec<Option<Job>>;

/// Reads the Jobs of all waves. Without a kubeconfig, returns `None`, unless the API is required.
pub(super) fn list(cx: &Context, fleet: &Fleet, jobs: &Jobs, api: ApiNeed) -> Result<Option<WaveJobs>> {
    let params = ListParams::default().labels(&format!("{FLEET}={}", fleet.name));
    let all = async |all: kube::Api<Job>| all.list(&params).await;
    let Some(found) = ask(cx, jobs, api, all)? else { return Ok(None) };
    let of_wave = |wave: &Wave| {
        let name = Some(name(fleet, wave));
        let job = found.items.iter().find(|job| job.metadata.name == name).cloned();
        job.map(|job| check(fleet, jobs, wave, job)).transpose()
    };
    fleet.waves.iter().map(of_wave).collect::<Result<Vec<_>, _>>().map(Some)
}

/// Fails if a Job does something else than the file says now. Most of a Job cannot change after its creation.
fn check(fleet: &Fleet, jobs: &Jobs, wave: &Wave, job: Job) -> Result<Job> {
    let annotations = job.metadata.annotations.as_ref();
    let has = |name: &str, value: &str| annotations.and_then(|all| all.get(name)).is_some_and(|v| v == value);
    let different = if !has(REQUEST, &fleet.request()) {
        "a different playbook or different parameters"
    } else if !has(CLUSTERS, &clusters(wave)) {
        "different clusters"
    } else {
        return Ok(job);
    };
    let name = name(fleet, wave);
    let file = fleet.file.display();
    Err(Error::usage(format!("the Job `{name}` has {different} than `{file}`"))
        .hint(fleet.other_upgrade())
        .hint(format!("to change this one, first delete the Job: {}", delete(fleet, jobs, wave))))
}

fn delete(fleet: &Fleet, jobs: &Jobs, wave: &Wave) -> String {
    format!("kubectl delete job {} --namespace {}", name(fleet, wave), jobs.namespace)
}

/// Returns the command that creates the Jobs. It does not change those that exist.
pub fn apply_command(cx: &Context, fleet: &Fleet) -> String {
    format!("{} | kubectl apply --server-side -f -", command(cx, fleet, "manifests"))
}

/// Returns the commands that create a failed Job again. Its clusters then continue their runs.
pub(super) fn again(cx: &Context, fleet: &Fleet, jobs: &Jobs, wave: &Wave) -> Vec<String> {
    vec![delete(fleet, jobs, wave), apply_command(cx, fleet)]
}

/// Reads how far the waves are.
pub(super) fn read(cx: &Context, fleet: &Fleet, jobs: &Jobs) -> Result<Vec<WaveFacts>> {
    let found = list(cx, fleet, jobs, ApiNeed::Required)?.unwrap_or_default();
    // The journals are in the management cluster too.
    let global = GlobalOptions { journal: Some(journals(jobs)), ..cx.global.clone() };
    let of_runs = cx.with_options(global);
    let of_wave = |(wave, job): (&Wave, Option<Job>)| {
        let missing = format!("Job `{}` not found in namespace `{}`", name(fleet, wave), jobs.namespace);
        let job = job
            .ok_or_else(|| Error::usage(missing).hint(format!("create it: {}", apply_command(cx, fleet))))?;
        of_job(&of_runs, fleet, jobs, wave, &job)
    };
    fleet.waves.iter().zip(found).map(of_wave).collect()
}

/// Returns the first message of the last failed pod of each cluster, by the number of the cluster.
fn failed_pods(cx: &Context, fleet: &Fleet, jobs: &Jobs, wave: &Wave) -> Result<HashMap<String, String>> {
    let of_wave = format!("job-name={}", name(fleet, wave));
    let params = ListParams::default().labels(&of_wave).fields("status.phase=Failed");
    let failed = async |all: kube::Api<Pod>| all.list(&params).await;
    let mut pods = ask(cx, jobs, ApiNeed::Required, failed)?.map(|found| found.items).unwrap_or_default();
    pods.sort_by_key(|pod| pod.metadata.creation_timestamp.as_ref().map(|time| time.0));
    let message = |pod: Pod| {
        let number = pod.metadata.annotations?.remove(NUMBER)?;
        let container = pod.status?.container_statuses?.into_iter().next()?;
        let message = container.state?.terminated?.message?;
        Some((number, message.lines().next()?.to_string()))
    };
    Ok(pods.into_iter().filter_map(message).collect())
}

/// Reads how far a wave is. The Job knows which clusters have ended, and the journals know the others.
fn of_job(cx: &Context, fleet: &Fleet, jobs: &Jobs, wave: &Wave, job: &Job) -> Result<WaveFacts> {
    let status = job.status.clone().unwrap_or_default();
    let is_open = job.spec.as_ref().is_some_and(|spec| spec.suspend != Some(true));
    let conditions = status.conditions.iter().flatten();
    let ended =
        conditions.filter(|one| one.status == "True" && ["Complete", "Failed"].contains(&one.type_.as_str()));
    let done =
        ended.filter_map(|one| one.last_transition_time.as_ref()).map(|time| api_time::convert(time.0)).max();
    let has_failures = is_open && status.failed.unwrap_or_default() > 0;
    let failed_pods = if has_failures { failed_pods(cx, fleet, jobs, wave)? } else { HashMap::new() };
    let of_cluster = |i: usize, cluster: &FleetCluster| {
        let line = ClusterLine::new(cluster, ClusterProgress::Waiting);
        if contains(status.completed_indexes.as_deref(), i) {
            // The Job does not know the exceptions. The run may have been deleted since.
            return Ok(match key::open(cx, &fleet.key(cluster)) {
                Ok(Some(run)) if run.is_done_with_exceptions() => line.with_run(cx, &run),
                Ok(_) | Err(_) => ClusterLine { state: ClusterProgress::Done, ..line },
            });
        }
        let has_failed = contains(status.failed_indexes.as_deref(), i);
        if !is_open && !has_failed {
            return Ok(line);
        }
        let selector = format!("job-name={},{NUMBER}={i}", name(fleet, wave));
        let logs = vec![format!("kubectl logs --namespace {} --selector {selector}", jobs.namespace)];
        let line = match (key::open(cx, &fleet.key(cluster))?, failed_pods.get(&i.to_string())) {
            (Some(run), _) => line.with_run(cx, &run),
            // The run could not begin, for example because a check blocks it. The Job tries it again for some time.
            (None, Some(why)) => line.stopped(ClusterProgress::Paused, why, logs.clone()),
            (None, None) => line,
        };
        if !has_failed {
            return Ok(line);
        }
        let next = if line.next.is_empty() { logs } else { line.next };
        Ok(ClusterLine { state: ClusterProgress::Failed, next, ..line })
    };
    let mut clusters = side_by_side(&wave.clusters, of_cluster).into_iter().collect::<Result<Vec<_>>>()?;
    for (line, cluster) in clusters.iter_mut().zip(&wave.clusters).filter(|(line, _)| line.needs_new_run) {
        // Without its Secrets, the next pod begins another run.
        let key = fleet.key(cluster);
        let journals = journals(jobs);
        let command = format!("kubectl delete secret --namespace {journals} --selector kup.dev/key={key}");
        line.next.insert(0, command);
    }
    Ok(WaveFacts { is_open, done, clusters })
}

/// Returns whether a list of numbers contains one: `0-2,5`.
fn contains(indexes: Option<&str>, wanted: usize) -> bool {
    let parts = indexes.unwrap_or_default().split(',');
    parts.map(|part| part.split_once('-').unwrap_or((part, part))).any(|(first, last)| {
        let (first, last) = (first.parse::<usize>(), last.parse::<usize>());
        first.is_ok_and(|first| first <= wanted) && last.is_ok_and(|last| wanted <= last)
    })
}

/// Applies the manifests of a fleet. It leaves out the Jobs that exist, so that it cannot close one.
pub fn create(cx: &Context, fleet: &Fleet, jobs: &Jobs) -> Result<()> {
    let existing = list(cx, fleet, jobs, ApiNeed::Required)?.unwrap_or_default();
    let exists = |name: &str| existing.iter().flatten().any(|job| job.metadata.name.as_deref() == Some(name));
    let objects = yaml::documents(&super::manifests(cx, fleet)?, YamlDialect::Manifest);
    let objects = objects.map_err(|_| Error::new(Exit::Bug, "the fleet's manifests are invalid"))?;
    let create = async |all: kube::Api<Job>| {
        let client = all.into_client();
        let params = PatchParams::apply(MANAGER).force();
        for object in &objects {
            let text = |path: &str| object.pointer(path).and_then(|value| value.as_str()).unwrap_or_default();
            let (group, version) = text("/apiVersion").split_once('/').unwrap_or(("", "v1"));
            let kind = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, text("/kind")));
            let api: kube::Api<DynamicObject> = match text("/metadata/namespace") {
                "" => kube::Api::all_with(client.clone(), &kind),
                namespace => kube::Api::namespaced_with(client.clone(), namespace, &kind),
            };
            if kind.kind != "Job" || !exists(text("/metadata/name")) {
                api.patch(text("/metadata/name"), &params, &Patch::Apply(object)).await?;
            }
        }
        Ok(())
    };
    ask(cx, jobs, ApiNeed::Required, create).map(drop)
}

/// Opens the Job of a wave.
pub(super) fn open(cx: &Context, fleet: &Fleet, jobs: &Jobs, wave: &Wave) -> Result<()> {
    let name = name(fleet, wave);
    let opened = format!("{} by {}", jiff::Timestamp::now(), whoami());
    let patch = json!({"metadata": {"annotations": {OPENED: opened}}, "spec": {"suspend": false}});
    let params = PatchParams { field_manager: Some(MANAGER.to_string()), ..PatchParams::default() };
    let open = async |all: kube::Api<Job>| all.patch(&name, &params, &Patch::Merge(&patch)).await;
    ask(cx, jobs, ApiNeed::Required, open).map(drop)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_list_of_numbers_has_single_ones_and_ranges() {
        let contained = |indexes| (0..12).filter(|i| contains(indexes, *i)).collect::<Vec<usize>>();
        assert_eq!(contained(Some("0-2,5,9-10")), [0, 1, 2, 5, 9, 10]);
        assert!(contained(Some("")).is_empty() && contained(None).is_empty());
    }
}
