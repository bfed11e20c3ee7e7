//! What a pod loses in an eviction: the data in its emptyDirs, and its work if it runs to an end.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Volume, VolumeMount};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::pod_owner::{PodIdentity, Workload, is_known_to_end};

/// The words in the paths of files that a pod usually creates again at its start. They only sort the list for a person.
const TEMPORARY: &str = "bin cache caches cert certs conf config credentials etc home keys lock log logs pid plugins run scratch \
    secrets shm sock socket sockets ssl temp tls tmp token tokens";

/// What a pod loses in an eviction.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PodContents {
    /// The name of its workload in a plan.
    pub(crate) workload: String,
    /// When it was created, since the Unix epoch.
    pub(super) created: Option<Duration>,
    /// Whether it runs to an end, as the pod of a Job does.
    pub(crate) ends_by_itself: bool,
    /// Whether a CronJob has started it.
    pub(crate) is_periodic: bool,
    /// Its labels, if a drain can wait for it.
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) emptydirs: Vec<EmptyDir>,
}

/// A place at which a pod uses an emptyDir.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct EmptyDir {
    /// The path in a container, or the name of a volume that no container mounts.
    pub(super) path: String,
    pub(super) seems_temporary: bool,
}

impl PodContents {
    /// Reads the parts of a pod. `mounts` are those of its containers. Those of init containers only prepare files for them.
    pub(super) fn new<'p>(
        pod: PodIdentity<'_>,
        created: Option<&Time>,
        restart_policy: Option<&str>,
        volumes: &[Volume],
        mounts: impl Iterator<Item = &'p VolumeMount> + Clone,
    ) -> PodContents {
        let mut emptydirs = Vec::new();
        for volume in volumes {
            let Some(source) = &volume.empty_dir else { continue };
            let is_in_memory = source.medium.as_deref().is_some_and(|medium| !medium.is_empty());

            let own = mounts.clone().filter(|mount| mount.name == volume.name);
            let mut paths: Vec<String> = own.map(|mount| mount.mount_path.clone()).collect();
            if paths.is_empty() {
                paths.push(format!("volume {}", volume.name));
            }
            for path in paths {
                emptydirs.push(EmptyDir { seems_temporary: is_in_memory || seems_temporary(&path), path });
            }
        }

        let workload = Workload::new(pod);
        let runs_once = matches!(restart_policy, Some("Never" | "OnFailure"));
        let ends_by_itself = runs_once && is_known_to_end(workload.kind);
        let can_be_awaited = runs_once || pod.controller.is_none();
        PodContents {
            workload: workload.name_in_plan(),
            created: created.and_then(|time| u64::try_from(time.0.as_second()).ok()).map(Duration::from_secs),
            ends_by_itself,
            is_periodic: workload.kind == "Job" && workload.stable_name != workload.name,
            labels: if can_be_awaited { Some(pod.labels.cloned().unwrap_or_default()) } else { None },
            emptydirs,
        }
    }
}

fn seems_temporary(path: &str) -> bool {
    let mut words = path.split(|c: char| !c.is_ascii_alphanumeric());
    let is_data = path.ends_with("/data") && !path.starts_with("/tmp/");
    !is_data && words.any(|word| TEMPORARY.split(' ').any(|known| known == word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_shows_whether_an_emptydir_may_hold_data() {
        for path in
            ["/tmp", "/dev/shm", "/var/run/secrets/istio", "/opt/bitnami/postgresql/conf", "/app/.cache"]
        {
            assert!(seems_temporary(path), "{path}");
        }
        for path in [
            "/prometheus",
            "/var/lib/grafana",
            "/var/loki",
            "/data",
            "/home/app/data",
            "/runner",
            "volume data",
        ] {
            assert!(!seems_temporary(path), "{path}");
        }
    }
}
