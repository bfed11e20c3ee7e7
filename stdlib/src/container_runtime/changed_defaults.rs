//! Warns of the new defaults of a runtime that kup cannot keep, and names the workloads that they affect.

use std::collections::BTreeSet;

use engine::inventory::Node;
use engine::problem::Finding;
use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};
use runtime::action::Context;
use serde_json::Value as Json;

use super::installed::InstalledProgram;
use crate::api;
use crate::checks::Findings;
use crate::finding::RUNTIME;
use crate::host::facts::{self, HostFacts};
use crate::host::runtimes::{CONTAINERD, Runtime};
use crate::pod_owner::Workload;
use crate::release::is_older;
use crate::verb::{Result, first_of};

const REGISTRIES: &str = "/etc/containers/registries.conf";
const MORE_REGISTRIES: &str = "/etc/containers/registries.conf.d";

/// A default that a release changes.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum ChangedDefault {
    /// CRI-O 1.34 refuses an image without a registry, unless it has one of these aliases. <https://github.com/cri-o/cri-o/pull/9401>
    ShortNames { aliases: BTreeSet<String> },
    /// containerd 2.0 blocks io_uring in its default seccomp profile. <https://github.com/containerd/containerd/pull/9320>
    IoUring,
}

impl ChangedDefault {
    /// Returns the default that changes on a node with its step.
    pub(super) async fn of(
        cx: &Context,
        node: &Node,
        runtime: &Runtime,
        installed: &InstalledProgram,
    ) -> Result<Option<ChangedDefault>> {
        let passes =
            |release: &str| is_older(&installed.release, release) && !is_older(&installed.goal.0, release);
        if runtime.name == CONTAINERD {
            return Ok(if passes("2.0") { Some(ChangedDefault::IoUring) } else { None });
        }
        if !passes("1.34") {
            return Ok(None);
        }

        let queries = vec![
            facts::file(REGISTRIES),
            facts::folder(MORE_REGISTRIES),
            facts::folder(&runtime.configuration),
        ];
        let facts = HostFacts::read(cx, node, queries).await?;
        let mut files = vec![facts.of(REGISTRIES).to_string()];
        for folder in [MORE_REGISTRIES, &runtime.configuration] {
            files.extend(
                facts
                    .files_in(folder)
                    .into_iter()
                    .filter(|(path, _)| path.ends_with(".conf"))
                    .map(|(_, text)| text),
            );
        }
        Ok(short_names(&files))
    }

    /// Returns whether the new default affects a pod.
    fn affects(&self, spec: &PodSpec) -> bool {
        let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        match self {
            ChangedDefault::ShortNames { aliases } => containers.any(|container| {
                let image = container.image.as_deref().unwrap_or_default();
                let has_registry = image
                    .split_once('/')
                    .is_some_and(|(host, _)| host.contains(['.', ':']) || host == "localhost");
                !has_registry && !aliases.contains(api::without_tag(image))
            }),
            ChangedDefault::IoUring => {
                let of_pod =
                    spec.security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref());
                containers.any(|Container { security_context, .. }| {
                    let own = security_context.as_ref().and_then(|context| context.seccomp_profile.as_ref());
                    own.or(of_pod).is_some_and(|profile| profile.type_ == "RuntimeDefault")
                })
            }
        }
    }

    fn warning(&self, workloads: &str) -> Finding {
        match self {
            ChangedDefault::ShortNames { .. } => RUNTIME
                .at("short-names", format!("CRI-O 1.34 does not pull images by short name, which these workloads use: {workloads}"))
                .with_hint("use fully qualified image names, or set `short_name_mode = \"disabled\"` in [crio.image]"),
            ChangedDefault::IoUring => RUNTIME
                .at("io-uring", format!("containerd 2 blocks io_uring in the RuntimeDefault seccomp profile, which these workloads use: {workloads}"))
                .with_hint("few workloads need io_uring; give those a custom seccomp profile"),
        }
    }
}

/// Reads the files of CRI-O and of its registries. The last file with a setting counts. A short name is only refused if it can stand for
/// several registries (containers-registries.conf(5)).
fn short_names(files: &[String]) -> Option<ChangedDefault> {
    let mut registries = 0;
    let mut is_enforced = true;
    let mut aliases = BTreeSet::new();
    for text in files {
        let file: Json = toml::from_str(text).unwrap_or_default();
        registries = file["unqualified-search-registries"].as_array().map_or(registries, Vec::len);
        is_enforced =
            file["crio"]["image"]["short_name_mode"].as_str().map_or(is_enforced, |mode| mode != "disabled");
        aliases.extend(file["aliases"].as_object().into_iter().flatten().map(|(name, _)| name.clone()));
    }
    if registries > 1 && is_enforced { Some(ChangedDefault::ShortNames { aliases }) } else { None }
}

/// Adds a warning for each of these defaults that affects a workload. Any pod can move to an upgraded node.
pub(super) async fn warn(cx: &Context, defaults: &[ChangedDefault], findings: &mut Findings) {
    if defaults.is_empty() {
        return;
    }

    let mut affected = vec![BTreeSet::new(); defaults.len()];
    let add = |pod: Pod| {
        // The parts of Kubernetes itself do not need io_uring.
        let is_system = api::namespace(&pod.metadata) == api::SYSTEM;
        for (default, workloads) in defaults.iter().zip(&mut affected) {
            let is_spared = is_system && *default == ChangedDefault::IoUring;
            if !is_spared && pod.spec.as_ref().is_some_and(|spec| default.affects(spec)) {
                workloads.insert(Workload::of(&pod.metadata).name_in_plan());
            }
        }
    };
    if let Err(failure) = async { api::each("list the pods", &api::client(&cx.ports)?, add).await }.await {
        findings.note(format!(
            "cannot check which workloads the runtime's new defaults affect: {}",
            failure.message
        ));
        return;
    }

    for (default, workloads) in defaults.iter().zip(affected) {
        if !workloads.is_empty() {
            findings.warn(default.warning(&first_of(&Vec::from_iter(workloads), 10)));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(spec: Json) -> PodSpec {
        serde_json::from_str(&spec.to_string()).unwrap()
    }

    #[test]
    fn a_short_name_is_refused_only_if_it_is_ambiguous() {
        let two = "unqualified-search-registries = ['docker.io', 'quay.io']\n[aliases]\nbusybox = 'docker.io/library/busybox'";
        let with = |more: &str| short_names(&[two.to_string(), more.to_string()]);
        let affects = |image: &str| {
            with("").unwrap().affects(&pod(json!({ "containers": [{ "name": "a", "image": image }] })))
        };

        assert!(affects("grafana/grafana:12.1.0") && affects("nginx"));
        assert!(
            !affects("docker.io/grafana/grafana") && !affects("localhost/web:1") && !affects("busybox:1.37")
        );
        assert!(with("unqualified-search-registries = ['docker.io']").is_none());
        assert!(with("[crio.image]\nshort_name_mode = 'disabled'").is_none());
    }

    #[test]
    fn the_profile_of_a_container_wins() {
        let profile = |name: &str| json!({ "seccompProfile": { "type": name } });
        let affects = |container: Json| {
            let spec = json!({ "securityContext": profile("RuntimeDefault"), "containers": [{ "name": "a", "securityContext": container }] });
            ChangedDefault::IoUring.affects(&pod(spec))
        };
        assert!(affects(json!({})) && !affects(profile("Unconfined")));
    }
}
