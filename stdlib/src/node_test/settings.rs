//! Reads the settings of a node's kubelet and of its containerd, the folders with their data, and its clock.

use std::collections::BTreeMap;

use engine::inventory::Node;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::credentials;

use super::facts::{self, CLOCK, KUBELET, OWN, OWN_KUBELET, RUNTIME};
use super::observation::NodeObservation;
use super::on_host::HostTools;
use crate::components::containerd::ContainerdSettings;
use crate::components::settings::{KubeletSettings, etcd_data};
use crate::document::leaves;
use crate::host::facts::{FactQuery, TIME};
use crate::host::flags::MANIFESTS;
use crate::host::runtimes::{CONTAINERD, Runtime};
use crate::host::{facts as queries, hash, rancher};
use crate::verb::Result;

/// The seconds by which a clock may differ. More than this breaks new certificates and tokens.
const CLOCK_LIMIT: f64 = 30.0;

const IN_USE: &str = "containerd config dump";
const DEFAULTS: &str = "containerd config default";

/// The longest value that the journal gets. It has a hash of the others.
const LONGEST_VALUE: usize = 60;

/// Reads the settings of a node.
pub(super) async fn read(cx: &Context, node: &Node, tools: &HostTools) -> Result<NodeObservation> {
    let mut observation = NodeObservation::default();
    if !tools.reads_host() {
        return Ok(observation);
    }
    let runtime = Runtime::of(node);
    let containerd =
        runtime.filter(|runtime| runtime.name == CONTAINERD && rancher::distribution(node).is_none());

    let (etcd, _) = MANIFESTS[0];
    let mut all: Vec<FactQuery> = queries::queries(&[TIME, MANIFESTS[0]]);
    all.extend(runtime.and_then(Runtime::images_query));
    if let Some(containerd) = containerd {
        all.push(queries::file(&containerd.configuration));
        all.extend(queries::queries(&[(IN_USE, IN_USE), (DEFAULTS, DEFAULTS)]));
    }
    // Without the name of the node, the views can name all nodes with this problem together.
    let read = KubeletSettings::read(cx, node, all).await.map_err(|failure| {
        let message = failure.message.trim_start_matches(&format!("{}: ", node.name)).to_string();
        Failure { message, ..failure }
    });
    let Some(kubelet) = observation.unless_unknown(KUBELET, read)? else {
        return Ok(observation);
    };
    let said = &kubelet.facts;

    if let Some((ahead, uncertainty)) = said.ahead {
        let is_right = ahead.abs() - uncertainty < CLOCK_LIMIT;
        observation.tested(CLOCK, if is_right { Ok(()) } else { Err(format!("by {:.0}s", ahead.abs())) });
    }
    add_kubelet(&kubelet, &mut observation);
    if let Some(used) =
        containerd.and_then(|c| used_settings(said.of(&c.configuration), said.of(DEFAULTS), said.of(IN_USE)))
    {
        observation.facts.insert(RUNTIME.to_string(), used);
    }

    observation.folders.push(kubelet.flag("root-dir").unwrap_or("/var/lib/kubelet").to_string());
    observation.folders.extend(runtime.map(|runtime| runtime.images(said)));
    observation.container_folders = observation.folders.clone();
    observation.folders.extend(rancher::distribution(node).map(|_| "/var/lib/rancher".to_string()));
    if node.etcd {
        observation.folders.push(etcd_data(said.of(etcd)).on_node);
    }
    Ok(observation)
}

/// Adds the settings of a kubelet. The user's own ones are in files that kubeadm does not write.
fn add_kubelet(kubelet: &KubeletSettings, observation: &mut NodeObservation) {
    observation.facts.entry(OWN_KUBELET.to_string()).or_default();
    for (name, value) in leaves(&kubelet.configuration) {
        facts::set(&mut observation.facts, KUBELET, &name, storable(&name, &value));
    }
    for (path, drop_in) in kubelet.files.iter().skip(1) {
        for name in leaves(drop_in).into_keys() {
            facts::set(&mut observation.facts, OWN_KUBELET, &name, path);
        }
    }

    for source in &kubelet.sources {
        for (flag, value) in &source.flags {
            let name = format!("--{flag}");
            facts::set(&mut observation.facts, KUBELET, &name, storable(&name, value));
            if !source.is_kubeadms && source.place.starts_with('/') {
                facts::set(&mut observation.facts, OWN_KUBELET, &name, &source.place);
            }
        }
    }
}

/// Returns a value for the journal. A long one, or one that can be a secret, becomes its hash.
fn storable(name: &str, value: &str) -> String {
    // These names must not change, because kup compares the values with the baselines of older versions.
    let name = name.to_lowercase();
    let is_secret = ["header", "password", "secret", "token"].iter().any(|word| name.contains(word));
    if is_secret || credentials::contains_credential(value) || value.len() > LONGEST_VALUE {
        format!("#{}", &hash::of(value)[..8])
    } else {
        value.to_string()
    }
}

/// Returns the names of the user's settings that containerd uses. It has no values, because they can be passwords. Returns `None`
/// if containerd does not show its settings.
fn used_settings(file: &str, defaults: &str, in_use: &str) -> Option<BTreeMap<String, String>> {
    let (defaults, in_use) = (ContainerdSettings::parse(defaults), ContainerdSettings::parse(in_use));
    if defaults.is_empty() || in_use.is_empty() {
        return None;
    }

    let mut used = BTreeMap::new();
    for (path, value) in ContainerdSettings::parse(file).active() {
        if in_use.has(path, value) {
            // Many files begin as a copy of the defaults.
            let origin: &mut String = used.entry(ContainerdSettings::name(path).to_string()).or_default();
            if !defaults.has(path, value) {
                *origin = OWN.to_string();
            }
        }
    }
    Some(used)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_setting_of_containerd_counts_under_its_new_name() {
        let file = "version = 2\n[plugins.cri]\nsandbox_image = 'hub.example/pause:3.9'\nmax_line = 99\nsnapshotter = 'overlayfs'";
        let defaults = "version = 3\n[plugins.images]\nsnapshotter = 'overlayfs'";
        let in_use =
            "[plugins.images]\nsnapshotter = 'overlayfs'\npinned = { sandbox = 'hub.example/pause:3.9' }";
        let used = used_settings(file, defaults, in_use).unwrap();
        assert_eq!(json!(used), json!({"sandbox_image": "own", "snapshotter": ""}));
        assert_eq!(used_settings(file, defaults, ""), None);
    }

    #[test]
    fn the_journal_gets_no_secret_of_the_kubelet() {
        assert_eq!(storable("maxPods", "110"), "110");
        assert!(!storable("staticPodURLHeader.Authorization", "Bearer abc").contains("abc"));
    }
}
