//! F53: swap, with which a kubelet does not start unless it is allowed.

use serde_json::Value;

use crate::world::Node;
use crate::world::node::{KUBELET_CONFIG, SWAPS};

/// The file in which the kernel lists the active swap. A reboot does not turn it off.
const ACTIVE: &str = "/proc/swaps";

/// The error of the kubelet, as its journal shows it (kubernetes:pkg/kubelet/cm/container_manager_linux.go).
const ERROR: &str = "\"command failed\" err=\"failed to run Kubelet: running with swap on is not supported, please \
                     disable swap or set --fail-swap-on flag to false\"";

/// The files with the flags of a kubelet.
const FLAGS: [&str; 3] =
    ["/var/lib/kubelet/kubeadm-flags.env", "/etc/default/kubelet", "/etc/sysconfig/kubelet"];

/// Turns swap on.
pub(crate) fn turn_on(node: &mut Node) {
    let partition = "/dev/sda2                               partition\t4194300\t\t0\t\t-2\n";
    node.files.write(ACTIVE, format!("{SWAPS}{partition}"), 0o444);
}

/// Turns on the swap of /etc/fstab, as a boot does.
pub(crate) fn boot(node: &mut Node) {
    let is_swap = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        matches!(fields[..], [source, _, "swap", ..] if !source.starts_with('#')) && !line.contains("noauto")
    };
    if node.files.text("/etc/fstab").is_some_and(|text| text.lines().any(is_swap)) {
        turn_on(node);
    }
}

/// Returns whether swap is on.
pub(crate) fn is_on(node: &Node) -> bool {
    node.files.text(ACTIVE).is_some_and(|text| text.trim_end().lines().count() > 1)
}

/// Turns swap off.
pub(crate) fn turn_off(node: &mut Node) {
    node.files.write(ACTIVE, SWAPS, 0o444);
}

/// Returns the error of a kubelet that does not start because swap is on.
pub(crate) fn error(node: &Node) -> Option<&'static str> {
    (is_on(node) && !is_allowed(node)).then_some(ERROR)
}

fn is_allowed(node: &Node) -> bool {
    // k3s and RKE2 set failSwapOn to false (k3s:pkg/daemons/agent/agent.go). The kubelet of Windows ignores it.
    if node.windows || node.distribution().is_rancher() {
        return true;
    }
    let text = |path: &str| node.files.text(path).unwrap_or_default();
    let configuration: Value = serde_saphyr::from_str(&text(KUBELET_CONFIG)).unwrap_or_default();
    configuration["failSwapOn"] == false
        || FLAGS.iter().any(|path| text(path).contains("--fail-swap-on=false"))
}
