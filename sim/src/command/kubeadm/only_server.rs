//! The idle waits that prolong the API outage with one control plane node, and the unit with which kup avoids one of them.

use std::time::Duration;

use crate::cli::{ToolResult, success};
use crate::node::process::Process;
use crate::node::static_pods;
use crate::world::UnitState;
use crate::world::manifests::manifest_path;

/// For how many seconds the kubelet's request for etcd's mirror pod hangs, unless it is rejected.
const HANGING_REQUEST: u64 = 34;

/// How many seconds a rejected kubelet needs to reconnect and report the new etcd.
pub(super) const RECONNECT: u64 = 18;

/// When the new API server serves, if the old one waits for its watches until the kubelet kills it.
const AFTER_GRACE_PERIOD: u64 = 40;

/// Restarts a static pod whose manifest kubeadm has replaced. `exited` and `serving` are the usual seconds.
pub(super) fn restart(
    process: &Process,
    component: &'static str,
    old_manifest: &str,
    exited: u64,
    serving: u64,
) {
    if component == "kube-apiserver" && !old_manifest.contains("--shutdown-watch-termination-grace-period") {
        process.on(|n| n.has_old_server = true);
        process.later(exited, move |w, name| static_pods::stop_static_pod(w, name, component));
        process.later(AFTER_GRACE_PERIOD, move |w, name| {
            if w.nodes[name].has_old_server {
                static_pods::run_static_pod(w, name, component);
            }
        });
        return;
    }

    let delay = if component == "etcd" && !closes_port(process) { HANGING_REQUEST } else { 0 };
    static_pods::restart_static_pod(process, component, exited, serving + delay);
}

/// Returns whether the kubelet's requests are rejected while etcd is down.
pub(super) fn closes_port(process: &Process) -> bool {
    is_running(process, "kup-closed-port")
}

/// Runs the script `kup-closed-port`, until kubeadm has ended or has moved on to the API server.
pub(in crate::command) async fn closed_port(process: &Process, kubeadm_unit: &str) -> ToolResult {
    let manifest = || process.on(|n| n.files.text(&manifest_path("kube-apiserver")));
    let old = manifest();
    while is_running(process, kubeadm_unit) && manifest() == old {
        process.sleep(Duration::from_secs(1)).await?;
    }
    Ok(success(""))
}

fn is_running(process: &Process, unit: &str) -> bool {
    process.on(|n| n.units.get(unit).is_some_and(|unit| unit.state == UnitState::Running))
}
