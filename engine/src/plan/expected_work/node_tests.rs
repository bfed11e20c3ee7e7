//! Decides whether a node that this run does not change needs its test.

use std::collections::HashSet;

use crate::plan::{ExpectedWork, Plan, service};

/// Lets a test run if its node returns to service, although this run does not change it. An earlier run has changed it then.
pub(super) fn expect_before_returns(plan: &mut Plan) {
    let mut returned: HashSet<String> = HashSet::new();
    for step in plan.steps.iter_mut().rev() {
        if let Some(node) = service::returned(step) {
            if step.work.is_wanted() {
                returned.insert(node.to_string());
            } else {
                returned.remove(node);
            }
        }

        let precedes_return = step.tested_node().is_some_and(|node| returned.remove(node));
        if precedes_return && matches!(step.work, ExpectedWork::Unused(_)) {
            step.work = ExpectedWork::Runs;
            step.follows.clear();
        }
    }
}
