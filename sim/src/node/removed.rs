//! The flags of the kubelet and the feature gates of kubeadm that a release has removed. They are read from the dated table of
//! the standard library. `tests/tools/recorded.rs` compares the result with the real programs.

use std::sync::LazyLock;

use serde::Deserialize;

use super::Release;

#[derive(Deserialize)]
struct Table {
    flag: Vec<Row>,
    gates: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    #[serde(default)]
    component: String,
    names: Vec<String>,
    removed: String,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    toml::from_str(include_str!("removed_flags.toml")).expect("removed_flags.toml is well formed")
});

fn is_removed(rows: &[Row], component: &str, name: &str, release: Release) -> bool {
    let row =
        rows.iter().find(|row| row.component == component && row.names.iter().any(|known| known == name));
    let minor = row.and_then(|row| row.removed.strip_prefix("v1.")?.parse::<u16>().ok());
    minor.is_some_and(|minor| minor <= release.minor)
}

/// Returns the first flag among some words that the kubelet of a release does not know.
pub(super) fn kubelet_flag<'w>(words: impl Iterator<Item = &'w str>, release: Release) -> Option<&'w str> {
    let mut names = words.filter_map(|word| word.strip_prefix("--")?.split('=').next());
    names.find(|name| is_removed(&TABLE.flag, "kubelet", name, release))
}

/// Returns whether the kubeadm of a release has lost a feature gate.
pub(super) fn is_kubeadm_gate(name: &str, release: Release) -> bool {
    is_removed(&TABLE.gates, "kubeadm", name, release)
}
