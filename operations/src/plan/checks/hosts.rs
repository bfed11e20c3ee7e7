//! Warns of hosts that kup cannot reach, or does not know.

use crate::plan::planning::Planned;
use crate::plan::reasons::{Reason, Topic};

/// Returns the nodes that do not answer, although the plan can run without them.
pub(super) fn unreachable(planned: &Planned) -> Vec<Reason> {
    let mut all = Vec::new();
    for lost in &planned.lost {
        let text = format!("unreachable, but the plan does not need this node: {}", lost.reason);
        all.push(Reason::new(Topic::Other, &lost.node, text));
    }
    all
}

pub(super) fn hosts_file(planned: &Planned) -> Vec<Reason> {
    let warnings = planned.session.inventory.warnings.iter();
    warnings.map(|text| Reason::new(Topic::Other, "hosts file", text)).collect()
}

/// Returns the servers whose health kup cannot check before it takes another one out of service.
pub(super) fn unasked_servers(planned: &Planned) -> Vec<Reason> {
    let warnings = stdlib::unasked_servers(&planned.plan, &planned.session.inventory);
    warnings.into_iter().map(|text| Reason::new(Topic::Other, "control plane", text)).collect()
}
