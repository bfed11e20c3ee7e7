//! Reads the logs of pods from the files on their node. This also works while the API does not answer.
//! <https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node>

use crate::basics::*;
use crate::host::{Host, cause};

/// Prints the end of each log of a pod, the newest last. The kubelet restarts a container at least every five minutes, so an
/// older log belongs to another problem.
const SCRIPT: &str =
    "find /var/log/pods -path \"*/$1_*.log\" -mmin -10 -exec ls -tr {} + | xargs -r tail -q -n 100";

/// Returns the end of the logs of a pod. The log only explains a problem, so errors are ignored.
pub(crate) async fn read(host: &Host, namespace: &str, pod: &str) -> String {
    if !host.has_systemd() {
        return String::new();
    }
    let command = Command::read(["sh", "-c", SCRIPT, "sh", &format!("{namespace}_{pod}")]);
    host.run(command.as_root()).await.map(|output| output.stdout).unwrap_or_default()
}

/// Returns the error with which a component of the control plane has ended; empty if its log has none.
pub(crate) async fn of_component(host: &Host, component: &str) -> Reason {
    let log = read(host, "kube-system", &format!("{component}-{}", host.name)).await;
    cause::quoted(cause::fatal_line(&log))
}
