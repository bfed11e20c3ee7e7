//! How a step changes the service of a node, according to its claims: which node it takes out of service, returns
//! or deletes. The plan, the laws and the scheduler all ask here.

use dsl::program::Effect;

use super::Step;
use crate::claim::{Claim, ClaimName};

/// Returns the node that a step takes out of service.
pub fn taken_out(step: &Step) -> Option<&str> {
    kept_out(step).or_else(|| step.node.as_deref().filter(|_| step.effect == Effect::DisruptsNode))
}

/// Returns the node that a step cordons or drains, so that it stays out of service after the step.
pub fn kept_out(step: &Step) -> Option<&str> {
    cordoned(&step.ensures)
}

/// Returns the node that a step returns to service, or deletes.
pub fn returned(step: &Step) -> Option<&str> {
    cordoned(&step.ends)
}

/// Returns the node whose static pods a step stops.
pub fn stopped(step: &Step) -> Option<&str> {
    ClaimName::Stopped.subject_in(&step.ensures)
}

/// Returns the node whose static pods a step starts, or that it deletes.
pub fn started(step: &Step) -> Option<&str> {
    ClaimName::Stopped.subject_in(&step.ends)
}

/// Returns the node whose clients a step sends to the other API servers.
pub fn rotated_out(step: &Step) -> Option<&str> {
    ClaimName::OutOfRotation.subject_in(&step.ensures)
}

/// Returns the node that gets its clients back from a step.
pub fn rotated_in(step: &Step) -> Option<&str> {
    ClaimName::OutOfRotation.subject_in(&step.ends)
}

/// Returns the node whose API server gets another version from a step.
pub fn upgraded_server(step: &Step) -> Option<&str> {
    ClaimName::ApiServer.subject_in(&step.ensures)
}

/// Returns the node that is cordoned or drained according to some claims.
pub(crate) fn cordoned(claims: &[Claim]) -> Option<&str> {
    claims.iter().find(|claim| claim.name.is_cordoned()).map(Claim::subject)
}

/// Returns the node that a step deletes.
pub(crate) fn deleted(step: &Step) -> Option<&str> {
    ClaimName::Deleted.subject_in(&step.ensures)
}

/// Returns the deleted node that a step brings back into the cluster.
pub(crate) fn rejoined(step: &Step) -> Option<&str> {
    ClaimName::Deleted.subject_in(&step.follows).filter(|_| step.effect == Effect::DisruptsNode)
}
