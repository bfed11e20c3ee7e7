//! Recognizes a finding that two sources report. A playbook's `check webhooks`, for example, finds what each drain is checked for
//! anyway. So no source needs to know which others a plan has.

use std::collections::BTreeSet;

use engine::plan::Plan;
use engine::problem::Finding;
use stdlib::finding::{ALL_MACHINES, NO_OTHER_NODE, UNJUDGED_STEPS};

/// The findings that a plan already reports.
#[derive(Default)]
pub(crate) struct ReportedFindings {
    known: BTreeSet<FindingKey>,
    /// The names of the accepted findings that a check has reported.
    accepted: BTreeSet<String>,
}

/// A finding at one of its places.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FindingKey {
    kind: String,
    place: String,
    /// One name can stand for two problems: `swap@w1` is active swap, and also a line in /etc/fstab. Neither may hide the other.
    problem: String,
}

impl ReportedFindings {
    pub(crate) fn new(plan: &Plan) -> ReportedFindings {
        let accepted = plan.accepted.iter().filter(|accepted| accepted.found);
        ReportedFindings {
            accepted: accepted.map(|accepted| accepted.finding.clone()).collect(),
            known: BTreeSet::new(),
        }
    }

    pub(crate) fn add<'f>(&mut self, findings: impl IntoIterator<Item = &'f Finding>) {
        for finding in findings {
            self.known.extend(places(finding).map(|place| key(finding, place)));
        }
    }

    /// Returns whether there are findings, and none of them is new.
    pub(crate) fn has_all(&self, findings: &[Finding]) -> bool {
        !findings.is_empty() && findings.iter().all(|finding| self.has(finding))
    }

    fn has(&self, finding: &Finding) -> bool {
        let is_known = |place: &str| {
            let name = Finding { places: vec![place.to_string()], ..finding.clone() }.name();
            self.known.contains(&key(finding, place))
                || (finding.never.is_empty() && self.accepted.contains(&name))
        };
        // Each unverified step counts, although they have one name.
        !UNJUDGED_STEPS.is(finding) && (is_known(ALL_MACHINES) || places(finding).all(is_known))
    }
}

/// Returns the places of a finding. One without any is about the whole cluster.
fn places(finding: &Finding) -> impl Iterator<Item = &str> {
    finding.places.iter().map(String::as_str).chain(finding.places.is_empty().then_some(""))
}

fn key(finding: &Finding, place: &str) -> FindingKey {
    // This text names a node, which depends on the order of the drains.
    let problem = if NO_OTHER_NODE.is(finding) { String::new() } else { finding.text.clone() };
    FindingKey { kind: finding.kind.clone(), place: place.to_string(), problem }
}

#[cfg(test)]
mod tests {
    use stdlib::finding::SWAP;

    use super::*;

    fn swap(places: &[&str], text: &str) -> Finding {
        Finding { places: places.iter().map(ToString::to_string).collect(), leads: true, ..SWAP.here(text) }
    }

    #[test]
    fn another_text_or_another_place_is_no_repeat() {
        let mut reported = ReportedFindings::default();
        reported.add(&[swap(&["w1", "w2"], "swap is on")]);

        assert!(reported.has_all(&[swap(&["w2"], "swap is on")]));
        assert!(!reported.has_all(&[swap(&["w2", "w3"], "swap is on")]));
        assert!(!reported.has_all(&[swap(&["w1"], "swap is on"), swap(&["w1"], "fstab has swap")]));
        assert!(!reported.has_all(&[swap(&["w1"], "swap")]));
        assert!(!reported.has_all(&[]));
    }

    #[test]
    fn an_accepted_finding_and_one_for_all_machines_count_as_reported() {
        let mut reported = ReportedFindings::default();
        reported.accepted.insert("swap@w1".to_string());
        reported.add(&[swap(&[ALL_MACHINES], "fstab has swap")]);

        assert!(reported.has_all(&[swap(&["w1"], "swap is on"), swap(&["w7"], "fstab has swap")]));
    }
}
