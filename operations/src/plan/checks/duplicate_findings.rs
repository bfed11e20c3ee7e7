//! Recognizes a finding that two sources report. A playbook's `check webhooks`, for example, finds what each drain is checked for
//! anyway. So no source needs to know which others a plan has.

use std::collections::BTreeSet;

use engine::problem::Finding;
use stdlib::finding::{ALL_MACHINES, NO_OTHER_NODE, UNJUDGED_STEPS};

/// The findings that a plan already reports, with one key for each place.
#[derive(Default)]
pub(crate) struct Reported(BTreeSet<String>);

impl Reported {
    pub(crate) fn add<'f>(&mut self, findings: impl IntoIterator<Item = &'f Finding>) {
        self.0.extend(findings.into_iter().flat_map(keys));
    }

    /// Returns whether there are findings, and none of them is new.
    pub(crate) fn has_all(&self, findings: &[Finding]) -> bool {
        !findings.is_empty() && findings.iter().all(|finding| self.has(finding))
    }

    fn has(&self, finding: &Finding) -> bool {
        let is_everywhere = finding.leads && self.has_key(&format!("{ALL_MACHINES}: {}", finding.text));
        // Each unverified step counts, although many have the same text.
        is_everywhere || (!UNJUDGED_STEPS.is(finding) && keys(finding).iter().all(|key| self.has_key(key)))
    }

    fn has_key(&self, key: &str) -> bool {
        // An accepted finding continues with the user and the reason, in parentheses.
        let accepted = format!("{key} (");
        let next = self.0.range(accepted.clone()..).next();
        self.0.contains(key) || next.is_some_and(|known| known.starts_with(&accepted))
    }
}

/// A name is not enough for a key: `swap@w1` stands for active swap, and also for a line in /etc/fstab.
fn keys(finding: &Finding) -> Vec<String> {
    if NO_OTHER_NODE.is(finding) {
        // Its text names a node, which depends on the order of the drains.
        vec![finding.name()]
    } else if finding.leads {
        finding.places.iter().map(|place| format!("{place}: {}", finding.text)).collect()
    } else {
        vec![finding.text.clone()]
    }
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
        let mut reported = Reported::default();
        reported.add(&[swap(&["w1", "w2"], "swap is on")]);

        assert!(reported.has_all(&[swap(&["w2"], "swap is on")]));
        assert!(!reported.has_all(&[swap(&["w2", "w3"], "swap is on")]));
        assert!(!reported.has_all(&[swap(&["w1"], "swap is on"), swap(&["w1"], "fstab has swap")]));
        assert!(!reported.has_all(&[swap(&["w1"], "swap")]));
        assert!(!reported.has_all(&[]));
    }

    #[test]
    fn an_accepted_finding_and_one_for_all_machines_count_as_reported() {
        let mut reported = Reported::default();
        reported.add(&[Finding::plain("w1: swap is on (swap@w1 accepted by ana: a test)")]);
        reported.add(&[swap(&[ALL_MACHINES], "fstab has swap")]);

        assert!(reported.has_all(&[swap(&["w1"], "swap is on"), swap(&["w7"], "fstab has swap")]));
    }
}
