//! `journalctl`, for the kubelet and for units that have failed.

use indoc::formatdoc;
use runtime::port::Output;

use super::containerd;
use super::systemctl::{kubelet_unit, name};
use crate::cli::{lines, option, success};
use crate::world::Node;

/// Runs `journalctl -u UNIT -n COUNT --no-pager -o cat`.
pub(super) fn journalctl(node: &Node, args: &[&str]) -> Output {
    let count: usize = option(args, "-n").and_then(|n| n.parse().ok()).unwrap_or(10);
    let unit = name(option(args, "-u").unwrap_or_default());
    if let Some(failure) = node.runtime_failure.as_ref().filter(|_| unit == "containerd") {
        return success(containerd::journal(failure));
    }
    let journal = match (node.unit_failures.get(unit), &node.kubelet_failure) {
        (Some(failure), _) => return success(failed_unit_journal(unit, failure)),
        _ if unit != kubelet_unit(node) => return success("-- No entries --\n"),
        (None, Some(failure)) => failed_kubelet_journal(failure),
        (None, None) => kubelet_journal(&node.kubelet_running),
    };
    success(lines(journal.lines().skip(journal.lines().count().saturating_sub(count))))
}

fn failed_unit_journal(unit: &str, failure: &str) -> String {
    formatdoc! {"
        Error: {failure}
        {unit}.service: Main process exited, code=exited, status=1/FAILURE
    "}
}

fn failed_kubelet_journal(failure: &str) -> String {
    formatdoc! {"
        E0101 00:00:00.000000    4711 run.go:72] {failure}
        kubelet.service: Main process exited, code=exited, status=1/FAILURE
        kubelet.service: Failed with result 'exit-code'.
        kubelet.service: Scheduled restart job, restart counter is at 1.
    "}
}

fn kubelet_journal(version: &str) -> String {
    formatdoc! {r#"
        Started kubelet.service - kubelet: The Kubernetes Node Agent.
        I0101 00:00:00.000000    4711 server.go:530] "Kubelet version" kubeletVersion="{version}"
    "#}
}
