//! Gives one diagnosis for a node that an expired kubelet certificate keeps NotReady. Only checks with root access can see that
//! cause, so the others would guess.

use engine::inventory::Inventory;
use engine::plan::StepId;
use engine::problem::{Advice, Failure, Finding};
use stdlib::finding::{KUBELET_CERTIFICATE, NODE_NOT_READY};
use stdlib::health::lost_node::kubelet_first;

/// Moves the cause to the top, and lets its symptoms refer to it.
pub(crate) fn refer_to_cause(blockers: &mut [(StepId, Failure)], inventory: &Inventory) {
    for node in inventory.nodes.values().filter(|node| !node.ready) {
        let is_here = |finding: &Finding| finding.places.contains(&node.name);
        let is_cause = |finding: &Finding| KUBELET_CERTIFICATE.is(finding) && is_here(finding);
        let Some(cause) = blockers.iter().position(|(_, failure)| failure.findings.iter().any(is_cause))
        else {
            continue;
        };
        blockers[..=cause].rotate_right(1);

        for (_, failure) in blockers.iter_mut() {
            let symptom =
                failure.findings.iter_mut().find(|finding| NODE_NOT_READY.is(finding) && is_here(finding));
            let Some(symptom) = symptom else { continue };
            symptom.hint = kubelet_first(&node.name).into();
            failure.hint = Advice::join(failure.findings.iter().map(|finding| &finding.hint));
        }
    }
}
