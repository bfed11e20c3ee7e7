//! The files in /var/log/pods. Only the containers that a fault has ended have a log.

use runtime::port::Output;

use crate::cli::success;
use crate::node::static_pods::added_flag;
use crate::world::manifests::manifest_path;
use crate::world::{FaultKind, Node};

const PROXY_ERROR: &str = "E0101 00:00:00.000000       1 run.go:72] \"command failed\" err=\"failed complete: \
    unrecognized feature gate: KubeProxyDrainingTerminatingNodes\"";

/// Returns the end of the logs of `NAMESPACE_POD`. A container that ends at once has just done so again.
pub(super) fn tail(node: &mut Node, pod: &str, now: &str) -> Output {
    let line = last_error(node, pod).map(|line| format!("{now} stderr F {line}\n"));
    success(line.unwrap_or_default())
}

fn last_error(node: &mut Node, pod: &str) -> Option<String> {
    let mut has_occurred = |kind| node.fault(kind).is_some_and(|fault| fault.occurrences > 0);
    if pod.starts_with("kube-system_kube-apiserver-") && has_occurred(FaultKind::ComponentFlag) {
        let manifest = node.files.text(&manifest_path("kube-apiserver"))?;
        return Some(format!("Error: unknown flag: --{}", added_flag(&manifest)?.split('=').next()?));
    }
    (pod.starts_with("kube-system_kube-proxy-") && has_occurred(FaultKind::ProxyGate))
        .then(|| PROXY_ERROR.to_string())
}
