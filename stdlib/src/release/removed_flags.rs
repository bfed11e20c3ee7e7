//! The table of the flags, feature gates and plugins that releases have removed, and which of them a component still has.

use dsl::value::Minor;
use indexmap::IndexMap;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::dated_table::{DatedTable, table};
use crate::host::flags::{self, Flags};
use crate::release::TableDates;

pub(crate) const GATES: &str = "feature-gates";

#[derive(Deserialize)]
pub(crate) struct RemovedFlagTable {
    #[serde(flatten)]
    pub(crate) dated: TableDates,
    flag: Vec<Flag>,
    gates: Vec<RemovedSettings>,
    locked: Vec<Locked>,
    plugin: Vec<RemovedSettings>,
    pub(crate) version: Vec<RemovedSettings>,
    pub(crate) scheduler_plugin: Vec<RemovedSettings>,
    pub(crate) kms_v1: KmsV1,
}

/// Feature gates that only take one value.
#[derive(Deserialize)]
struct Locked {
    since: Minor,
    value: bool,
    names: Vec<String>,
}

/// Since when the first version of KMS needs a feature gate.
#[derive(Deserialize)]
pub(crate) struct KmsV1 {
    pub(crate) since: Minor,
    pub(crate) gate: String,
}

#[derive(Deserialize)]
struct Flag {
    component: String,
    names: Vec<String>,
    removed: Minor,
    #[serde(default)]
    kubeadm_takes_out: bool,
}

/// Feature gates, plugins, or versions of a configuration.
#[derive(Deserialize)]
pub(crate) struct RemovedSettings {
    /// `kubeadm` for its own feature gates. The components of Kubernetes share all others.
    component: Option<String>,
    names: Vec<String>,
    removed: Minor,
}

pub(crate) static TABLE: DatedTable<RemovedFlagTable> = table!("removed_flags.toml" in "../preflight");

/// Returns the feature gates of a configuration, with their values.
pub(crate) fn gates_in(configuration: &Json) -> impl Iterator<Item = (&str, bool)> {
    let gates = configuration["featureGates"].as_object().into_iter().flatten();
    gates.map(|(name, value)| (name.as_str(), *value != false))
}

/// Returns the feature gates of kubeadm itself that a release has removed. Each makes the ClusterConfiguration invalid.
pub(crate) fn of_kubeadm(cluster: &Json, to: Minor) -> Vec<String> {
    let rows = TABLE.gates.iter().filter(|row| row.component.as_deref() == Some("kubeadm"));
    let used: Vec<&str> = gates_in(cluster).map(|(name, _)| name).collect();
    gone(rows, &used, "the ClusterConfiguration sets the kubeadm feature gate", to)
}

/// Returns the flags, feature gates and admission plugins of a component that the target does not accept. `kubeadms` means
/// that kubeadm wrote the flags. kubeadm then drops some of them by itself during the upgrade.
pub fn of_component(component: &str, flags: &Flags, kubeadms: bool, to: Minor) -> Vec<String> {
    let mut found = of_flags(component, flags, kubeadms, to);
    // etcd has feature gates that are independent of Kubernetes.
    let gates: IndexMap<&str, bool> = flags::switches(flags, GATES).filter(|_| component != "etcd").collect();
    found.extend(gates.into_iter().filter_map(|(name, value)| gate(component, name, value, to)));
    let lists = ["enable-admission-plugins", "disable-admission-plugins"].map(|name| flags.get(name));
    let plugins: Vec<&str> = lists.into_iter().flatten().flat_map(|list| flags::listed(list)).collect();
    found.extend(gone(&TABLE.plugin, &plugins, &format!("{component} uses the admission plugin"), to));
    found
}

/// Returns the minor releases whose kubeadm takes a flag away from the kubelet. Later ones do not do this.
pub(crate) fn kubelet_stops() -> Vec<Minor> {
    taken_from_kubelet().map(|flag| flag.removed).collect()
}

/// Returns the minor release whose kubeadm takes this flag away from the kubelet.
pub(crate) fn taken_out_by(name: &str) -> Option<Minor> {
    taken_from_kubelet().find(|flag| flag.names.iter().any(|known| known == name)).map(|flag| flag.removed)
}

fn taken_from_kubelet() -> impl Iterator<Item = &'static Flag> {
    TABLE.flag.iter().filter(|flag| flag.component == "kubelet" && flag.kubeadm_takes_out)
}

/// Returns a sentence for each flag of a component that the target has removed.
pub(crate) fn of_flags(component: &str, flags: &Flags, kubeadms: bool, to: Minor) -> Vec<String> {
    let mut found = Vec::new();
    let known = TABLE.flag.iter().filter(|flag| flag.component == component && flag.removed <= to);
    for flag in known.filter(|flag| !(kubeadms && flag.kubeadm_takes_out)) {
        for name in flag.names.iter().filter(|name| flags.contains_key(*name)) {
            found.push(format!("{component} uses --{name}, which was removed in {}", flag.removed));
        }
    }
    found
}

/// Returns a sentence that begins with `start` for each of the used names that the target has removed.
pub(crate) fn gone<'t>(
    rows: impl IntoIterator<Item = &'t RemovedSettings>,
    used: &[&str],
    start: &str,
    to: Minor,
) -> Vec<String> {
    let rows = rows.into_iter().filter(|row| row.removed <= to);
    let names = rows.flat_map(|row| row.names.iter().map(move |name| (name, row)));
    let names = names.filter(|(name, _)| used.contains(&name.as_str()));
    names.map(|(name, row)| format!("{start} {name}, which was removed in {}", row.removed)).collect()
}

/// Returns a sentence if the target has removed a feature gate, or has locked it to the other value.
pub(crate) fn gate(who: &str, name: &str, value: bool, to: Minor) -> Option<String> {
    let has = |names: &[String]| names.iter().any(|known| known == name);
    let mut shared = TABLE.gates.iter().filter(|gates| gates.component.is_none());
    if let Some(gone) = shared.find(|gates| gates.removed <= to && has(&gates.names)) {
        return Some(format!("{who} sets the feature gate {name}, which was removed in {}", gone.removed));
    }
    let is_broken = |lock: &&Locked| lock.since <= to && lock.value != value && has(&lock.names);
    let Locked { since, value: only, .. } = TABLE.locked.iter().find(is_broken)?;
    Some(format!("{who} sets the feature gate {name}={value}, which is locked to {only} since {since}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_is_unique_and_has_a_source() {
        let table: toml::Table = include_str!("../preflight/removed_flags.toml").parse().unwrap();
        for list in ["flag", "plugin", "version", "scheduler_plugin"] {
            let rows = table[list].as_array().unwrap();
            assert!(rows.iter().all(|row| !row["source"].as_str().unwrap().is_empty()), "{list}");
        }
        let mut names: Vec<&String> = TABLE.gates.iter().flat_map(|gates| &gates.names).collect();
        let all = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
