//! Prints the manifests that run a fleet on a management cluster: a Job for each wave, with a pod for each cluster.

use std::collections::HashSet;
use std::path::Path;

use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use serde_json::json;

use super::file::{Cluster, Fleet, Jobs, Wave};
use super::jobs::{self, CLUSTERS, FLEET, REQUEST};
use crate::cli::args::RunArgs;
use crate::cli::config::Cli;
use crate::cli::console::{RESET, YELLOW};
use crate::cli::environment::{Api, Environment};
use crate::cli::error::Error;
use crate::cli::escape::shell_word;
use crate::run::request::RunRequest;

/// The folder of a pod with the command and the credentials of its cluster.
const HERE: &str = "/cluster";

/// The files in the Secret of a cluster.
const FILES: [&str; 5] = ["kubeconfig", "ssh_config", "id", "known_hosts", "hosts.toml"];

/// How often the pod of a cluster is replaced. Evicted pods count too, and a pod can wait for days. A `podFailurePolicy` could
/// ignore them, but then no pod would replace one on a lost node.
const RETRIES: i32 = 20;

/// Returns the manifests. Jobs that exist stay as they are, so a wave that is open is also open in the manifests.
pub(crate) fn manifests(cli: &Cli, fleet: &Fleet) -> Result<String, Error> {
    let Some(jobs) = &fleet.jobs else {
        return Err(Error::usage(format!(
            "`{}` has no `jobs`, so the fleet runs on this machine",
            fleet.file.display()
        ))
        .hint("add the image of kup, for example `jobs.image = \"registry.example/kup:0.2.0\"`"));
    };
    let found = jobs::list(cli, fleet, jobs, Api::IfConfigured)?;
    if found.is_none() {
        cli.console.say(&format!(
            "{YELLOW}note{RESET}: there is no kubeconfig, so use these manifests only for new Jobs: applied again, they \
             would close open waves"
        ));
    }
    let found = found.unwrap_or_default();
    print_notes(cli, fleet, jobs)?;
    let mut text = shared(fleet, jobs);
    for (i, wave) in fleet.waves.iter().enumerate() {
        let existing = found.get(i).and_then(Option::as_ref).and_then(|job| job.spec.as_ref());
        let is_closed = existing.map_or(i > 0 || wave.gate, |spec| spec.suspend == Some(true));
        // Kubernetes refuses to change this limit, and an older kup has used another one.
        let retries = existing.and_then(|spec| spec.backoff_limit_per_index).unwrap_or(RETRIES);
        text.push_str(&format!("---\n{}", job(fleet, jobs, wave, is_closed, retries)));
    }
    Ok(text.trim_end().to_string())
}

/// Prints what the pods of real clusters would lack.
fn print_notes(cli: &Cli, fleet: &Fleet, jobs: &Jobs) -> Result<(), Error> {
    let note = |text: &str| cli.console.say(&format!("{YELLOW}note{RESET}: {text}"));
    let real = fleet.clusters().filter(|(_, cluster)| cluster.access.sim.is_none());
    let real: Vec<&str> = real.map(|(_, cluster)| cluster.name.as_str()).collect();
    if real.is_empty() {
        return Ok(());
    }
    let sources = RunRequest::read(cli, &fleet.shared_args(&fleet.folder))?.sources;
    let has_snapshots = sources.files().any(|file| sources.text(file).contains("\"./snapshots\""));
    if has_snapshots && jobs.snapshots.is_none() && !fleet.request().contains("snapshots=") {
        note(
            "the playbook makes snapshots, and `jobs.snapshots` names no volume for them, so a check will block each \
             cluster; see `kup doc fleets`",
        );
    }
    let Some(secrets) = secrets(cli, jobs) else { return Ok(()) };
    let missing: Vec<&str> = real.into_iter().filter(|name| !secrets.contains(*name)).collect();
    if !missing.is_empty() {
        note(&format!("namespace `{}` has no Secret for {}", jobs.namespace, missing.join(", ")));
    }
    Ok(())
}

/// Returns the names of the Secrets with the credentials, if the user can list them.
fn secrets(cli: &Cli, jobs: &Jobs) -> Option<HashSet<String>> {
    let environment = Environment::Real { hosts: None, api: Api::IfConfigured, passwords: Vec::new() };
    let names = environment.block_on(async {
        let Some(kube) = environment.connect(cli).await?.kube else { return Ok(None) };
        let all = kube::Api::<Secret>::namespaced(kube, &jobs.namespace);
        let Ok(found) = all.list_metadata(&ListParams::default()).await else { return Ok(None) };
        let names: HashSet<String> =
            found.items.into_iter().filter_map(|secret| secret.metadata.name).collect();
        Ok(Some(names))
    });
    names.ok().flatten()
}

/// Quotes a name, because YAML reads names such as `no` and `27` as other values. A text in JSON is also one in YAML.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

/// Returns the objects that all waves share: the namespaces, the rights of the pods, and their commands.
fn shared(fleet: &Fleet, jobs: &Jobs) -> String {
    let (name, namespace) = (quoted(&fleet.name), quoted(&jobs.namespace));
    let journals = jobs::journals(jobs);
    let mut text = format!(
        "apiVersion: v1
kind: Namespace
metadata:
  name: {namespace}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {journals}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kup
  namespace: {namespace}
---
# The pods keep the journals of their runs in Secrets. They cannot read the Secrets with the credentials.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kup
  namespace: {journals}
rules:
- apiGroups: [\"\"]
  resources: [secrets]
  verbs: [get, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kup
  namespace: {journals}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kup
subjects:
- kind: ServiceAccount
  name: kup
  namespace: {namespace}
---
# The command for each cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {name}
  namespace: {namespace}
  labels:
    {FLEET}: {name}
data:
"
    );
    for cluster in fleet.waves.iter().flat_map(|wave| &wave.clusters) {
        text.push_str(&format!("  {}: |\n", quoted(&cluster.name)));
        script(fleet, jobs, cluster).iter().for_each(|line| text.push_str(&format!("    {line}\n")));
    }
    text
}

/// Returns the shell script that runs kup for a cluster.
fn script(fleet: &Fleet, jobs: &Jobs, cluster: &Cluster) -> Vec<String> {
    let here = Path::new("");
    let hosts = cluster.access.hosts.as_ref().map(|_| Path::new(HERE).join("hosts.toml"));
    let args = RunArgs { hosts, sim: cluster.access.sim(here), ..fleet.shared_args(here) };
    // The pod can start long after these manifests were made, so it checks the date.
    let accepted = cluster.accepted.iter().map(|one| {
        let until = one.until.strftime("%Y%m%d");
        let (finding, why) = (shell_word(&one.finding()), shell_word(&one.reason()));
        format!("[ \"$(date +%Y%m%d)\" -gt {until} ] || set -- \"$@\" --accept {finding} --why {why}")
    });
    let access = match &cluster.access.sim {
        Some(_) => String::new(),
        None => format!(" --kubeconfig {HERE}/kubeconfig --ssh-config {HERE}/ssh_config"),
    };
    let (words, key, journals) = (args.words("run"), fleet.key(cluster), jobs::journals(jobs));
    let run = format!("exec {words} --key {key} --yes --stay --journal {journals}{access} \"$@\"");
    let attributes = format!(
        "export OTEL_RESOURCE_ATTRIBUTES=\"k8s.cluster.name={},$OTEL_RESOURCE_ATTRIBUTES\"",
        cluster.name
    );
    [attributes].into_iter().chain(accepted).chain([run]).collect()
}

/// Returns a line for a variable of the pods.
fn variable((name, value): (&String, &toml::Value)) -> String {
    let value = match value {
        toml::Value::Table(place) => format!("valueFrom: {}", json!(place)),
        toml::Value::String(text) => format!("value: {}", quoted(text)),
        other => format!("value: {}", quoted(&other.to_string())),
    };
    format!("        - {{ name: {}, {value} }}\n", quoted(name))
}

/// Returns the Job of a wave. Most of its fields cannot change, so a new text must not be applied to the Jobs of an older kup.
fn job(fleet: &Fleet, jobs: &Jobs, wave: &Wave, is_closed: bool, retries: i32) -> String {
    let Wave { clusters, at_once, may_fail, .. } = wave;
    let (count, name) = (clusters.len(), jobs::name(fleet, wave));
    // Kubernetes refuses more failures than there are clusters.
    let may_fail = may_fail.min(&count);
    let (image, namespace) = (quoted(&jobs.image), quoted(&jobs.namespace));
    let (request, names) = (quoted(&fleet.request()), quoted(&jobs::clusters(wave)));
    let (fleet, env) = (quoted(&fleet.name), jobs.env.iter().map(variable).collect::<String>());
    let mut text = format!(
        "apiVersion: batch/v1
kind: Job
metadata:
  name: {name}
  namespace: {namespace}
  labels:
    {FLEET}: {fleet}
  annotations:
    {REQUEST}: {request}
    {CLUSTERS}: {names}
spec:
  suspend: {is_closed}
  completionMode: Indexed
  completions: {count}
  parallelism: {at_once}
  maxFailedIndexes: {may_fail}
  backoffLimitPerIndex: {retries}
  template:
    spec:
      serviceAccountName: kup
      restartPolicy: Never
      # If the node of a pod is lost, another one continues after half a minute, and not after five.
      tolerations:
      - {{ key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }}
      - {{ key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30 }}
      containers:
      - name: kup
        image: {image}
        imagePullPolicy: IfNotPresent
        workingDir: /fleet
        command: [sh, {HERE}/run]
        terminationMessagePolicy: FallbackToLogsOnError
        env:
        - {{ name: KUP_STATE_DIR, value: /state }}
        - {{ name: USER, value: kup }}
        - name: KUP_POD_UID
          valueFrom: {{ fieldRef: {{ fieldPath: metadata.uid }} }}
{env}        volumeMounts:
        - {{ name: state, mountPath: /state }}
        - {{ name: clusters, mountPath: {HERE}, subPathExpr: $(JOB_COMPLETION_INDEX), readOnly: true }}
"
    );
    if jobs.snapshots.is_some() {
        // Playbooks call it `./snapshots`.
        text.push_str("        - { name: snapshots, mountPath: /fleet/snapshots }\n");
    }
    text.push_str("      volumes:\n      - { name: state, emptyDir: {} }\n");
    if let Some(volume) = &jobs.snapshots {
        text.push_str("      - name: snapshots\n");
        volume.iter().for_each(|(kind, is)| text.push_str(&format!("        {kind}: {}\n", json!(is))));
    }
    text.push_str(&format!(
        "      # Each pod sees only the folder with its number.
      - name: clusters
        projected:
          defaultMode: 0400
          sources:
          - configMap:
              name: {fleet}
              items:
"
    ));
    for (i, cluster) in clusters.iter().enumerate() {
        text.push_str(&format!("              - {{ key: {}, path: {i}/run }}\n", quoted(&cluster.name)));
    }
    for (i, cluster) in clusters.iter().enumerate().filter(|(_, cluster)| cluster.access.sim.is_none()) {
        let files = FILES.map(|file| format!("{{ key: {file}, path: {i}/{file} }}")).join(", ");
        // A missing Secret must not stop the pods of the other clusters.
        text.push_str(&format!(
            "          - secret: {{ name: {}, optional: true, items: [{files}] }}\n",
            quoted(&cluster.name)
        ));
    }
    text
}
