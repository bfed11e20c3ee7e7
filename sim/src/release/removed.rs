//! The APIs, flags and feature gates that releases remove or lock. They are read from the dated tables of the standard
//! library. `tests/tools/recorded.rs` compares the result with the real programs.

use std::sync::LazyLock;

use serde::Deserialize;

use super::Release;

#[derive(Deserialize)]
struct RemovedFlagTable {
    flag: Vec<RemovedFlagRow>,
    gates: Vec<RemovedFlagRow>,
    locked: Vec<LockedGates>,
}

/// Feature gates that accept only one value from a minor version on.
#[derive(Deserialize)]
struct LockedGates {
    names: Vec<String>,
    since: String,
    value: bool,
}

#[derive(Deserialize)]
struct ApiTable {
    api: Vec<ApiRow>,
}

#[derive(Deserialize)]
struct ApiRow {
    version: String,
    kinds: Vec<ApiKind>,
    removed: String,
}

#[derive(Deserialize)]
struct ApiKind {
    resource: String,
}

/// An API that a release removes, as the metric of the apiserver reports it.
pub(crate) struct RemovedApi {
    pub(crate) group: &'static str,
    pub(crate) version: &'static str,
    pub(crate) resource: &'static str,
    /// The first minor version without it, such as `1.32`.
    pub(crate) removed: &'static str,
}

#[derive(Deserialize)]
struct RemovedFlagRow {
    #[serde(default)]
    component: String,
    names: Vec<String>,
    removed: String,
}

static TABLE: LazyLock<RemovedFlagTable> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    toml::from_str(include_str!("removed_flags.toml")).expect("removed_flags.toml is well formed")
});

static APIS: LazyLock<ApiTable> = LazyLock::new(|| {
    // The file is compiled in, and a test parses it.
    toml::from_str(include_str!("removed_apis.toml")).expect("removed_apis.toml is well formed")
});

/// Returns the number in a minor version such as `v1.34`.
fn number(minor: &str) -> Option<u32> {
    minor.strip_prefix("v1.")?.parse().ok()
}

fn is_removed(rows: &[RemovedFlagRow], component: &str, name: &str, release: Release) -> bool {
    let row =
        rows.iter().find(|row| row.component == component && row.names.iter().any(|known| known == name));
    row.and_then(|row| number(&row.removed)).is_some_and(|minor| minor <= u32::from(release.minor))
}

/// Returns the first flag among some words that the kubelet of a release does not know.
pub(crate) fn kubelet_flag<'w>(words: impl Iterator<Item = &'w str>, release: Release) -> Option<&'w str> {
    let mut names = words.filter_map(|word| word.strip_prefix("--")?.split('=').next());
    names.find(|name| is_removed(&TABLE.flag, "kubelet", name, release))
}

/// Returns whether the kubeadm of a release has lost a feature gate.
pub(crate) fn is_kubeadm_gate(name: &str, release: Release) -> bool {
    is_removed(&TABLE.gates, "kubeadm", name, release)
}

/// Returns the first API that a later minor version removes.
pub(crate) fn next_api(minor: u32) -> Option<RemovedApi> {
    let row = APIS.api.iter().find(|row| number(&row.removed) > Some(minor))?;
    let (group, version) = row.version.split_once('/').unwrap_or(("", &row.version));
    let resource = &row.kinds.first()?.resource;
    Some(RemovedApi { group, version, resource, removed: row.removed.trim_start_matches('v') })
}

/// Returns the first feature gate that a later minor version removes.
pub(crate) fn next_gate(minor: u32) -> Option<&'static str> {
    let row = TABLE.gates.iter().find(|row| number(&row.removed) > Some(minor))?;
    row.names.first().map(String::as_str)
}

/// Returns the first feature gate that a later minor version locks, and the value that it then has.
pub(crate) fn next_locked_gate(minor: u32) -> Option<(&'static str, bool)> {
    let row = TABLE.locked.iter().find(|row| number(&row.since) > Some(minor))?;
    Some((row.names.first()?.as_str(), row.value))
}
