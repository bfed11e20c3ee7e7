//! Writes the manifests that run a fleet on a management cluster: a Job for each wave, with a pod for each cluster.
//! `shared.yaml` and `job.yaml` are templates for `format!`, so they write a brace of YAML twice.

use std::path::Path;

use serde_json::json;

use super::cluster_command::ATTRIBUTES;
use super::file::{Fleet, FleetCluster, Jobs, Wave};
use super::jobs;
use crate::environment::ApiNeed;
use crate::options::{RunOptions, shown_setting, split_setting, variable as variable_of};
use crate::plan::request::RunRequest;
use crate::{Context, Error, Notice, Result, library, shell_word};

/// The folder of a pod with the command and the credentials of its cluster. `job.yaml` mounts it.
const CLUSTER_DIR: &str = "/cluster";

/// The files in the Secret of a cluster.
const FILES: [&str; 5] = ["kubeconfig", "ssh_config", "id", "known_hosts", "hosts.toml"];

/// How often the pod of a cluster is replaced. Evicted pods count too, and a pod can wait for days. A `podFailurePolicy` could
/// ignore them, but then no pod would replace one on a lost node.
const RETRIES: i32 = 20;

/// Returns the manifests. Jobs that exist stay as they are, so a wave that is open is also open in the manifests.
pub fn manifests(cx: &Context, fleet: &Fleet) -> Result<String> {
    let Some(jobs) = &fleet.jobs else {
        let message = format!("`{}` has no `jobs`, so the fleet runs on this machine", fleet.file.display());
        return Err(Error::usage(message)
            .hint("add a kup image, for example `jobs.image = \"registry.example/kup:0.11.0\"`"));
    };
    let found = jobs::list(cx, fleet, jobs, ApiNeed::IfConfigured)?;
    if found.is_none() {
        cx.report(Notice::JobsUnknown);
    }
    let found = found.unwrap_or_default();
    report_missing(cx, fleet, jobs)?;
    for pair in fleet.shared_args(&fleet.folder).set.iter().filter(|pair| shown_setting(pair) != **pair) {
        let (name, _) = split_setting(pair).unwrap_or_default();
        cx.report(Notice::CredentialInManifests { name, variable: &variable_of(name) });
    }
    let mut text = shared(fleet, jobs);
    for (i, wave) in fleet.waves.iter().enumerate() {
        let existing = found.get(i).and_then(Option::as_ref).and_then(|job| job.spec.as_ref());
        let is_closed = existing
            .map_or(i > 0 || (wave.gate && !wave.is_opened_by_file()), |spec| spec.suspend == Some(true));
        // Kubernetes refuses to change this limit, and an older kup has used another one.
        let retries = existing.and_then(|spec| spec.backoff_limit_per_index).unwrap_or(RETRIES);
        text.push_str(&format!("---\n{}", job(fleet, jobs, wave, is_closed, retries)));
    }
    Ok(text.trim_end().to_string())
}

/// Reports what the pods of real clusters would lack.
fn report_missing(cx: &Context, fleet: &Fleet, jobs: &Jobs) -> Result<()> {
    let real = fleet.clusters().filter(|cluster| cluster.access.sim.is_none());
    let real: Vec<&str> = real.map(|cluster| cluster.name.as_str()).collect();
    if real.is_empty() {
        return Ok(());
    }
    let RunRequest { sources, program, .. } = RunRequest::read(cx, &fleet.shared_args(&fleet.folder))?;
    let mut own = sources.files().filter(|file| library::module(sources.path(*file)).is_none());
    let has_snapshots = program.params.iter().any(|param| param.name == "snapshots")
        || own.any(|file| sources.text(file).contains("\"./snapshots\""));
    if has_snapshots && jobs.snapshots.is_none() && !fleet.request().contains("snapshots=") {
        cx.report(Notice::NoVolumeForSnapshots);
    }
    let Some(secrets) = jobs::secrets(cx, jobs) else { return Ok(()) };
    let missing: Vec<&str> = real.into_iter().filter(|name| !secrets.contains(*name)).collect();
    if !missing.is_empty() {
        cx.report(Notice::NoCredentials { namespace: &jobs.namespace, clusters: &missing });
    }
    Ok(())
}

/// Quotes a name, because YAML reads names such as `no` and `27` as other values. A text in JSON is also one in YAML.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

/// Returns the objects that all waves share: the namespaces, the rights of the pods, and their commands.
fn shared(fleet: &Fleet, jobs: &Jobs) -> String {
    let name = quoted(&fleet.name);
    let namespace = quoted(&jobs.namespace);
    let journals = jobs::journals(jobs);
    let mut text =
        format!(include_str!("shared.yaml"), fleet = name, namespace = namespace, journals = journals);
    for cluster in fleet.clusters() {
        text += &format!("  {}: |\n", quoted(&cluster.name));
        text.extend(script(fleet, jobs, cluster).iter().map(|line| format!("    {line}\n")));
    }
    text
}

/// Returns the shell script that runs kup for a cluster.
fn script(fleet: &Fleet, jobs: &Jobs, cluster: &FleetCluster) -> Vec<String> {
    let hosts = cluster.access.hosts.as_ref().map(|_| Path::new(CLUSTER_DIR).join("hosts.toml"));
    let args = RunOptions { hosts, ..fleet.args_of(cluster, Path::new("")) };
    // The pod can start long after these manifests were made, so it checks the date.
    let accepted = cluster.accepted.iter().map(|one| {
        let accept = format!(
            "set -- \"$@\" --accept {} --why {}",
            shell_word(&one.option()),
            shell_word(&one.reason())
        );
        match one.until {
            Some(until) => format!("[ \"$(date +%Y%m%d)\" -gt {} ] || {accept}", until.strftime("%Y%m%d")),
            None => accept,
        }
    });
    let access = match &cluster.access.sim {
        Some(_) => String::new(),
        None => format!(" --kubeconfig {CLUSTER_DIR}/kubeconfig --ssh-config {CLUSTER_DIR}/ssh_config"),
    };
    let words = args.unmasked_words("run");
    let key = fleet.key(cluster);
    let journals = jobs::journals(jobs);
    let run = format!("exec {words} --key {key} --yes --stay --journal {journals}{access} \"$@\"");
    let attributes = format!("export {ATTRIBUTES}=\"k8s.cluster.name={},${ATTRIBUTES}\"", cluster.name);
    [attributes].into_iter().chain(accepted).chain([run]).collect()
}

/// Returns a line for a variable of the pods.
fn variable((name, value): (&String, &toml::Value)) -> String {
    let value = match value {
        toml::Value::Table(source) => format!("valueFrom: {}", json!(source)),
        toml::Value::String(text) => format!("value: {}", quoted(text)),
        other => format!("value: {}", quoted(&other.to_string())),
    };
    format!("        - {{ name: {}, {value} }}\n", quoted(name))
}

/// Returns the lines of the volume for snapshots.
fn snapshots_volume(volume: &toml::Table) -> String {
    let fields: String =
        volume.iter().map(|(name, value)| format!("        {name}: {}\n", json!(value))).collect();
    format!("      - name: snapshots\n{fields}")
}

/// Returns the Job of a wave. Most of its fields cannot change, so a new text must not be applied to the Jobs of an older kup.
fn job(fleet: &Fleet, jobs: &Jobs, wave: &Wave, is_closed: bool, retries: i32) -> String {
    let Wave { clusters, at_once, may_fail, .. } = wave;
    // Playbooks call it `./snapshots`.
    let mount =
        jobs.snapshots.as_ref().map(|_| "        - { name: snapshots, mountPath: /fleet/snapshots }\n");
    let mut text = format!(
        include_str!("job.yaml"),
        name = jobs::name(fleet, wave),
        namespace = quoted(&jobs.namespace),
        fleet = quoted(&fleet.name),
        request = quoted(&fleet.request()),
        names = quoted(&jobs::clusters(wave)),
        is_closed = is_closed,
        count = clusters.len(),
        at_once = at_once,
        // Kubernetes refuses more failures than there are clusters.
        may_fail = may_fail.min(&clusters.len()),
        retries = retries,
        image = quoted(&jobs.image),
        env = jobs.env.iter().map(variable).collect::<String>(),
        snapshots_mount = mount.unwrap_or_default(),
        snapshots_volume = jobs.snapshots.as_ref().map(snapshots_volume).unwrap_or_default(),
    );
    for (i, cluster) in clusters.iter().enumerate() {
        text.push_str(&format!("              - {{ key: {}, path: {i}/run }}\n", quoted(&cluster.name)));
    }
    for (i, cluster) in clusters.iter().enumerate().filter(|(_, cluster)| cluster.access.sim.is_none()) {
        let files = FILES.map(|file| format!("{{ key: {file}, path: {i}/{file} }}")).join(", ");
        // A missing Secret must not stop the pods of the other clusters.
        let name = quoted(&cluster.name);
        text += &format!("          - secret: {{ name: {name}, optional: true, items: [{files}] }}\n");
    }
    text
}
