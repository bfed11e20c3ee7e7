//! The phases, components and certificates of kubeadm, from `facts.toml`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;

pub(super) static FACTS: LazyLock<KubeadmFacts> = LazyLock::new(|| {
    // The file is compiled in, and each test of kubeadm parses it.
    toml::from_str(include_str!("facts.toml")).expect("facts.toml is well formed")
});

#[derive(Deserialize)]
pub(super) struct KubeadmFacts {
    pub(super) patch_targets: Vec<String>,
    pub(super) created_paths: Vec<String>,
    pub(super) certificates: Vec<Certificate>,
    /// The first minor version of each phase, by command.
    pub(super) phases: BTreeMap<String, BTreeMap<String, u16>>,
    pub(super) components: BTreeMap<String, Component>,
}

#[derive(Deserialize)]
pub(super) struct Certificate {
    pub(super) name: String,
    pub(super) authority: String,
    pub(super) description: String,
}

#[derive(Deserialize)]
pub(super) struct Component {
    /// The phase of `kubeadm init` that writes its manifest.
    pub(super) phase: String,
    /// The JSON pointer to its settings in the ClusterConfiguration.
    pub(super) section: String,
    /// The certificates that an upgrade renews.
    pub(super) certificates: Vec<String>,
    pub(super) seconds: RestartTiming,
}

/// How long a component takes after its manifest has changed: until its process exits, until it serves again, and until the
/// kubelet has reported the change. The last time is long, because the kubelet's own apiserver does not respond for a while.
#[derive(Clone, Copy, Deserialize)]
pub(super) struct RestartTiming {
    pub(super) exited: u64,
    pub(super) serving: u64,
    pub(super) reported: u64,
}
