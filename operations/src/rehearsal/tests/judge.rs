//! Judges a rehearsal. It must break no law, and must not get stuck. If it stops before its end, its reason must name the node
//! of a fault, or what the fault has broken.

use sim::Fault;
use sim::faults::FaultKind;

use crate::rehearsal::{Rehearsal, RehearsalEnd};

/// The faults after which pods may fit on no node.
const NO_ROOM: &[FaultKind] = &[
    FaultKind::FullCluster,
    FaultKind::LostHost,
    FaultKind::SilentNode,
    FaultKind::RemovedNode,
    FaultKind::Cordoned,
];

/// The faults after which some pods of a workload may never be ready again.
const FEWER_PODS: &[FaultKind] = &[
    FaultKind::FullCluster,
    FaultKind::RemovedNode,
    FaultKind::Cordoned,
    FaultKind::PodImage,
    FaultKind::LostPlugin,
];

/// Texts that a correct reason can contain instead of the node of the fault.
const SIGNS: [(&[FaultKind], &str); 14] = [
    (&[FaultKind::Corefile], "the CoreDNS configuration"),
    (&[FaultKind::FullEtcd], "NOSPACE"),
    (&[FaultKind::FullEtcd], "database space exceeded"),
    (&[FaultKind::OldNode], "skips v1."),
    // This names a worker, whose kubelet is newer than the old API server.
    (&[FaultKind::OldNode], "newer than the API server (v1."),
    (&[FaultKind::OldAddon], "cert-manager"),
    (&[FaultKind::ApiService], "v1beta1.metrics.k8s.io"),
    (&[FaultKind::LostApi], "v1beta1.custom.metrics.k8s.io"),
    (&[FaultKind::LostServices], "the `kubernetes` Service"),
    (&[FaultKind::IdleScheduler], "scheduler"),
    (&[FaultKind::RemovedApi], "Deprecated API usage"),
    // A client does not know which API server has answered.
    (&[FaultKind::ShortCertificates], "certificate expired"),
    (NO_ROOM, "it is unschedulable"),
    // `wait workloads` compares the numbers of ready pods. It names one pod, which can be on another node.
    (FEWER_PODS, "pods are ready (was "),
];

/// Returns whether the reason for a stop names a fault.
fn is_named(fault: &Fault, reason: &str) -> bool {
    let mut words = reason.split(|c: char| !c.is_ascii_alphanumeric());
    // An old worker has no effect on other nodes.
    let is_old_worker = fault.kind == FaultKind::OldNode && !fault.node.starts_with("cp");
    let mut signs = SIGNS.iter().filter(|(kinds, _)| kinds.contains(&fault.kind) && !is_old_worker);
    words.any(|word| word == fault.node) || signs.any(|(_, sign)| reason.contains(sign))
}

/// Returns what is wrong with a rehearsal.
pub(super) fn mistakes(one: &Rehearsal) -> Vec<String> {
    let mut found = one.broken.clone();
    let mut reason = one.reason.text.clone();
    if !one.reason.node.is_empty() {
        reason.push_str(&format!(" on {}", one.reason.node));
    }
    match one.end {
        RehearsalEnd::Finished => {}
        RehearsalEnd::Stuck => found.push(format!("stuck: {reason}")),
        RehearsalEnd::Blocked | RehearsalEnd::Paused | RehearsalEnd::RolledBack | RehearsalEnd::Failed => {
            if !one.faults.iter().any(|fault| is_named(fault, &reason)) {
                found.push(format!("{:?}, and the reason names no fault: {reason}", one.end));
            }
        }
    }
    found
}

#[test]
fn a_reason_names_a_node_or_what_is_broken() {
    let is_named = |fault: &str, reason: &str| is_named(&Fault::parse(fault).unwrap(), reason);
    assert!(is_named("F32@w1", "webhook policy-w1.shop.io has no ready endpoint"));
    assert!(!is_named("F32@w1", "cannot reach w10"));
    assert!(is_named("F09@w1", "kubeadm cannot migrate the CoreDNS configuration on cp1"));
    assert!(!is_named("F09@w1", "CoreDNS: 1 of 2 pods are available"));
    let expired = "cannot list the nodes: invalid peer certificate: certificate expired";
    assert!(is_named("F38@cp1", expired) && !is_named("F53@cp1", expired));
}

#[test]
fn a_reason_can_be_what_a_fault_does_to_other_nodes() {
    let is_named = |fault: &str, reason: &str| is_named(&Fault::parse(fault).unwrap(), reason);
    let kubelet = "kubelet on w1 is v1.32.4, newer than the API server (v1.31.14)";
    assert!(is_named("F07@cp3", kubelet));
    assert!(!is_named("F07@w2", kubelet), "it has no API server");
    assert!(!is_named("F18@w2", kubelet));
    let skipped = "v1.32.13 to v1.34.2 skips v1.33";
    assert!(is_named("F07@cp1", skipped) && !is_named("F07@w1", skipped));
    let pods = "Deployment shop/web: 0 of 4 pods are ready (was 4 of 4)";
    assert!(is_named("F57@w1", pods) && is_named("F52@w1", pods));
    assert!(!is_named("F41@w1", pods), "it is only a reboot");
    let pending = "pod shop/web-1 is not Ready <- it is unschedulable: 0/4 nodes are available";
    assert!(is_named("F63@w2", pending) && !is_named("F52@w2", pending));
}
