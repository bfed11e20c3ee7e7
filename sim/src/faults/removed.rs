//! F33 and F54: an API or a feature gate that a later minor version removes or locks. They are read from the dated
//! tables of the standard library.

use std::sync::LazyLock;

use serde_json::Value;

use super::FaultKind;
use super::setups::add_flag;
use crate::node::Node;

static APIS: LazyLock<Value> = LazyLock::new(|| read(include_str!("removed_apis.toml")));
static FLAGS: LazyLock<Value> = LazyLock::new(|| read(include_str!("removed_flags.toml")));

fn read(table: &str) -> Value {
    // The files are compiled in, and tests of stdlib parse them.
    toml::from_str(table).expect("the table is well formed")
}

/// Returns the first row that a minor version after this one removes or locks.
fn next_removed(rows: &Value, minor: u32) -> Option<&Value> {
    let removed = |row: &Value| {
        row.get("removed").or(row.get("since"))?.as_str()?.strip_prefix("v1.")?.parse::<u32>().ok()
    };
    rows.as_array()?.iter().find(|row| removed(row).is_some_and(|removed| removed > minor))
}

/// Returns the group, version, resource and removal release of the API that a client uses, as the metric of
/// the apiserver reports them.
pub(crate) fn used_api(node: &mut Node, minor: u32) -> Option<[&'static str; 4]> {
    if !node.fault_occurs(FaultKind::RemovedApi) {
        return None;
    }
    let row = next_removed(&APIS["api"], minor)?;
    let version = row["version"].as_str()?;
    let (group, version) = version.split_once('/').unwrap_or(("", version));
    let resource = row["kinds"][0]["resource"].as_str()?;
    Some([group, version, resource, row["removed"].as_str()?.trim_start_matches('v')])
}

/// Adds a removed feature gate to the manifest of the apiserver. The kubelet of a worker gets the other value of a locked one.
pub(super) fn add_gate(node: &mut Node) {
    let minor = node.kubelet_minor().map_or(0, u32::from);
    if !node.control_plane {
        if let Some(row) = next_removed(&FLAGS["locked"], minor) {
            let gate = row["names"][0].as_str().unwrap_or_default();
            let value = row["value"] == false;
            let flags = format!("KUBELET_EXTRA_ARGS=--feature-gates={gate}={value}\n");
            node.files.write("/etc/default/kubelet", flags, 0o644);
        }
    } else if let Some(gate) = next_removed(&FLAGS["gates"], minor).and_then(|row| row["names"][0].as_str()) {
        add_flag(node, &format!("--feature-gates={gate}=true"));
    }
}
