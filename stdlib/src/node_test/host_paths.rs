//! The directories of nodes that workloads and volumes use. They decide which mounts matter. Each workload counts, because its
//! pods can move to any node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use kube::api::ListParams;
use runtime::port::Command;
use serde_json::Value as Json;

use crate::host::Host;
use crate::verb::Result;
use crate::{api, scripts};

/// A cluster can have more local volumes than fit into one command line.
const PATHS_PER_COMMAND: usize = 500;

/// Each kind with its list, and the place of its pod spec. A CronJob, or a workload with no replicas, can have no pod now.
const KINDS: [(&str, &str, &str); 5] = [
    ("Deployment", "/apis/apps/v1/deployments", "/spec/template/spec"),
    ("StatefulSet", "/apis/apps/v1/statefulsets", "/spec/template/spec"),
    ("DaemonSet", "/apis/apps/v1/daemonsets", "/spec/template/spec"),
    ("CronJob", "/apis/batch/v1/cronjobs", "/spec/jobTemplate/spec/template/spec"),
    ("Pod", "/api/v1/pods", "/spec"),
];

/// The directories in use.
#[derive(Clone, Default)]
pub(super) struct HostPaths {
    /// The first user of each, such as `Deployment shop/media`.
    users: BTreeMap<String, String>,
    /// The directories in which an evicted pod has mounted something itself.
    filled_by_pods: BTreeSet<String>,
    /// The kinds that kup may not list.
    pub(super) forbidden: Vec<&'static str>,
}

impl HostPaths {
    /// Reads them from all workloads and PersistentVolumes.
    pub(super) async fn read(kube: &kube::Client) -> Result<HostPaths> {
        let mut paths = HostPaths::default();
        let volumes = ("PersistentVolume", "/api/v1/persistentvolumes", "/spec");
        for (kind, list, spec) in [volumes].into_iter().chain(KINDS) {
            let what = format!("list the {kind}s");
            match api::objects_where(&what, kube, list, ListParams::default(), mentions_host_path).await? {
                Some(objects) => {
                    for object in &objects {
                        paths.add(kind, object, object.pointer(spec).unwrap_or(&Json::Null));
                    }
                }
                None => paths.forbidden.push(kind),
            }
        }
        Ok(paths)
    }

    /// Adds the directories in the spec of a pod or of a PersistentVolume.
    pub(super) fn add(&mut self, kind: &str, object: &Json, spec: &Json) {
        let name = ["namespace", "name"].iter().filter_map(|field| object["metadata"][field].as_str());
        let user = format!("{kind} {}", Vec::from_iter(name).join("/"));
        let containers = spec["containers"].as_array().into_iter().flatten();
        let mounts: Vec<&Json> =
            containers.filter_map(|container| container["volumeMounts"].as_array()).flatten().collect();

        for volume in spec["volumes"].as_array().into_iter().flatten().chain([spec]) {
            let Some(path) = volume["hostPath"]["path"].as_str().or(volume["local"]["path"].as_str()) else {
                continue;
            };
            // A monitoring agent sees the whole host, and needs none of its mounts.
            if Path::new(path).parent().is_none() {
                continue;
            }

            self.users.entry(path.to_string()).or_insert_with(|| user.clone());
            let is_shared = |mount: &&Json| {
                mount["name"] == volume["name"] && mount["mountPropagation"] == "Bidirectional"
            };
            if matches!(kind, "Deployment" | "StatefulSet") && mounts.iter().any(is_shared) {
                self.filled_by_pods.insert(path.to_string());
            }
        }
    }

    /// Adds the directories that these paths lead to on one host, because the kubelet follows symlinks.
    pub(super) async fn resolved_on(&self, host: &Host) -> Result<HostPaths> {
        let mut resolved = self.clone();
        // The script answers with one line for each path.
        let paths: Vec<&str> =
            self.users.keys().map(String::as_str).filter(|path| !path.contains('\n')).collect();
        for paths in paths.chunks(PATHS_PER_COMMAND) {
            let targets = host.ask(Command::read(scripts::TEST_LINKS.argv(paths)).as_root()).await?;
            for (path, target) in paths.iter().zip(targets.lines()) {
                if Path::new(target).parent().is_none() {
                    continue;
                }
                resolved.users.entry(target.to_string()).or_insert_with(|| self.users[*path].clone());
                if self.filled_by_pods.contains(*path) {
                    resolved.filled_by_pods.insert(target.to_string());
                }
            }
        }
        Ok(resolved)
    }

    /// Returns a user whose directory is on a mount.
    pub(super) fn stored_on(&self, mount: &str) -> Option<&str> {
        self.users.iter().find(|(path, _)| is_within(path, mount)).map(|(_, user)| user.as_str())
    }

    /// Returns a user whose directory is on a mount, or contains it.
    pub(super) fn user_of(&self, mount: &str) -> Option<&str> {
        let around = self.users.iter().find(|(path, _)| is_within(mount, path));
        self.stored_on(mount).or(around.map(|(_, user)| user.as_str()))
    }

    /// Returns whether a pod that a drain evicts can have made a mount.
    pub(super) fn may_be_of_pod(&self, mount: &str) -> bool {
        self.filled_by_pods.iter().any(|path| is_within(mount, path))
    }
}

/// Returns whether a path is a directory, or below it.
pub(super) fn is_within(path: &str, directory: &str) -> bool {
    Path::new(path).starts_with(directory)
}

/// Returns whether the JSON of an object is worth parsing. There can be 150,000 pods.
fn mentions_host_path(object: &str) -> bool {
    object.contains("\"hostPath\"") || object.contains("\"local\"")
}
