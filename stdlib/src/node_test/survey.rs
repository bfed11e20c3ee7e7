//! Tests all nodes, to find the cause of a failure on a node that nobody has changed. One broken node with a CoreDNS pod makes
//! tests fail on all others.

use std::cmp::Reverse;

use futures::StreamExt;
use indexmap::IndexMap;
use runtime::action::Context;
use runtime::failed_read::OrLog;

use super::facts::{self, API, FLAKY, FROM_OTHER_NODE, OK, POD, SECOND_ADDRESS, TEST};
use super::observation::{self, NodeObservation};

const AT_ONCE: usize = 20;

/// The tests that need no pod on another node.
const OWN_TESTS: [&str; 4] = [POD, API, FROM_OTHER_NODE, SECOND_ADDRESS];

/// How badly each node fails these tests. A node that passes them has 0.
pub(super) struct FailureSurvey(IndexMap<String, usize>);

/// Tests each node that can run a test pod.
pub(super) async fn of_all_nodes(cx: &Context) -> FailureSurvey {
    let mut looks = Vec::new();
    for node in
        cx.inventory.nodes.values().filter(|node| node.ready && !node.windows && !node.outside_cluster)
    {
        looks.push(async move { (node, observation::once(cx, node).await) });
    }

    let mut scores = IndexMap::new();
    let mut looks = futures::stream::iter(looks).buffered(AT_ONCE);
    while let Some((node, observation)) = looks.next().await {
        // The step fails anyway, and this only helps to find the cause.
        if let Some(observation) = observation.or_log() {
            scores.insert(node.name.clone(), score(&observation));
        }
    }
    FailureSurvey(scores)
}

fn score(observation: &NodeObservation) -> usize {
    let of_test = |test: &&str| match facts::get(&observation.facts, TEST, test) {
        None | Some(OK) => 0,
        Some(FLAKY) => 1,
        Some(_) => 2,
    };
    OWN_TESTS.iter().map(of_test).sum()
}

impl FailureSurvey {
    /// Returns the nodes that do worse than the best one, the worst first.
    pub(super) fn broken(&self) -> Vec<String> {
        let best = self.0.values().min();
        let mut broken: Vec<_> = self.0.iter().filter(|(_, score)| Some(*score) > best).collect();
        broken.sort_by_key(|(_, score)| Reverse(**score));
        broken.into_iter().map(|(name, _)| name.clone()).collect()
    }
}
