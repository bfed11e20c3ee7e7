//! The versions of single components: those that run, and those that are installed.

use dsl::value::{Value, Version};

use crate::api;
use crate::packages::kubernetes;
use crate::verb::Result;

/// The static pods whose image tag is the version of Kubernetes.
const SERVERS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// A component that runs.
#[derive(Debug)]
pub struct RunningComponent {
    /// Its name, such as `kube-scheduler`.
    pub name: &'static str,
    /// Its node. The DaemonSet kube-proxy has none.
    pub node: Option<String>,
    /// Its version.
    pub version: Version,
}

/// Returns the static pods of the control plane, and kube-proxy.
pub async fn of_pods(kube: &kube::Client) -> Result<Vec<RunningComponent>> {
    let mut found = Vec::new();
    for pod in api::static_pods(kube).await?.iter() {
        if let Some(name) = SERVERS.into_iter().find(|name| api::component(pod) == Some(*name))
            && let Some(version) = api::image_version(pod, name)
        {
            found.push(RunningComponent { name, node: api::node_name(pod).map(str::to_string), version });
        }
    }

    if let Some(image) = api::proxy_image(kube).await?
        && let Some(Ok(version)) = api::tag(&image).map(str::parse::<Version>)
    {
        found.push(RunningComponent { name: "kube-proxy", node: None, version });
    }
    Ok(found)
}

/// Returns the programs that the probe of an installation has found, from its undo state. An installation of a single program
/// does not name it, so it gets the name `single`.
pub fn installed(undo_state: &Value, single: &str) -> Vec<(String, Version)> {
    let version = |value: &Value| match value {
        Value::Version(version) => Some(version.clone()),
        package => kubernetes(package.as_text()?),
    };
    match undo_state.get("packages").or(undo_state.get("version")).unwrap_or(undo_state) {
        Value::Version(version) => vec![(single.to_string(), version.clone())],
        Value::Record(programs) => {
            programs.iter().filter_map(|(name, value)| Some((name.clone(), version(value)?))).collect()
        }
        _ => Vec::new(),
    }
}
