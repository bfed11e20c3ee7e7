//! Reads all facts of the cluster once: for the baseline, or for a comparison with it.

use std::collections::{BTreeMap, BTreeSet};

use engine::node_test::NodeTestFacts;
use engine::problem::Failure;
use runtime::action::Context;

use super::{
    ADMISSION, API_SERVICE, Regression, WORKLOAD, all_nodes, api_services, test_pod, untested, workloads,
};
use crate::api;
use crate::node_test::NodeTester;
use crate::node_test::facts::{self, OK};
use crate::verb::Result;
use crate::workloads::SharedDrainState;
use crate::workloads::admission::{self, AdmissionResult};

const NO_WORKLOADS: &str =
    "workloads, because kup is not allowed to list Deployments, StatefulSets and DaemonSets";
const NO_API_SERVICES: &str = "aggregated APIs, because kup is not allowed to list APIServices";

/// The result of one comparison.
#[derive(Default)]
pub(super) struct ComparisonRound {
    pub(super) regressions: Vec<Regression>,
    pub(super) warnings: Vec<String>,
    /// The workloads that have completed a rollout.
    pub(super) updated: NodeTestFacts,
    /// The workloads whose pod template has changed.
    pub(super) rolled_out: BTreeSet<String>,
    /// The DaemonSets among them that are not complete, each with whether it replaces its pods by itself.
    pub(super) rolling_daemon_sets: BTreeMap<String, bool>,
    /// The namespaces with a workload that is down for a known, harmless reason.
    pub(super) excused_namespaces: BTreeSet<String>,
    /// The number of pods that the regressed workloads lack.
    pub(super) missing_pods: u32,
}

/// Returns the facts before the first change, and warnings about the permanent gaps in them.
#[runtime::boxed]
pub(super) async fn baseline(cx: &Context, tester: &NodeTester) -> Result<(NodeTestFacts, Vec<String>)> {
    let kube = api::client(&cx.ports)?;
    // A failed read must not cancel the pod test, which deletes its pod at its end.
    let (tests, workloads, services, admitted) = futures::join!(
        test_pod::baseline(cx, tester),
        workloads::list(&kube),
        api_services::list(&kube),
        test_admission(cx, None),
    );
    let (mut baseline, mut warnings) = tests?;

    match workloads? {
        Some(all) => baseline.extend([(WORKLOAD.to_string(), workloads::facts_of(&all))]),
        None => warnings.push(untested(NO_WORKLOADS)),
    }
    match services? {
        Some(all) => baseline.extend([(API_SERVICE.to_string(), api_services::facts_of(&all))]),
        None => warnings.push(untested(NO_API_SERVICES)),
    }
    // The drain of any other workload reports its result.
    for (workload, result) in admitted? {
        if matches!(result, AdmissionResult::Admitted) {
            facts::set(&mut baseline, ADMISSION, &workload, OK);
        }
    }
    Ok((baseline, warnings))
}

/// Tests the admission of all workloads that the run evicts, or `only` of those in some facts.
async fn test_admission(
    cx: &Context,
    only: Option<&NodeTestFacts>,
) -> Result<BTreeMap<String, AdmissionResult>> {
    let Some(drains) = SharedDrainState::of(cx) else { return Ok(BTreeMap::new()) };
    let tests = &drains.pre_cordon.admission;
    let Some(expected) = only else { return tests.test_admission_of(|_: &str| true).await };
    let Some(names) = expected.get(ADMISSION) else { return Ok(BTreeMap::new()) };
    tests.test_admission_of(|name: &str| names.contains_key(name)).await
}

impl ComparisonRound {
    /// Compares the cluster with some facts. It reads only the groups that these have.
    pub(super) async fn of(
        cx: &Context,
        tester: &NodeTester,
        expected: &NodeTestFacts,
    ) -> Result<ComparisonRound> {
        let (of_pod, round) = futures::join!(
            test_pod::compare(cx, tester, expected),
            Box::pin(ComparisonRound::of_objects(cx, expected))
        );
        let (mut of_pod, mut round) = (of_pod?, round?);
        if of_pod.regressions.is_empty() {
            of_pod.regressions = all_nodes::compare(cx, tester, expected).await?;
        }

        // A broken network or scheduler explains the rest, so it comes first.
        let all = [of_pod.regressions, std::mem::take(&mut round.regressions)].concat();
        round.warnings.extend(of_pod.warnings);

        let only_warns = tester.plan.workloads.only_warns;
        for regression in all {
            let finding = &regression.finding;
            if cx.accepted.contains(&finding.name()) {
                round.warnings.push(format!("accepted regression: {}", finding.text));
            } else if only_warns && regression.fact.0 != facts::TEST {
                round.warnings.push(format!("{}; `health` is `warn`", finding.text));
            } else {
                round.regressions.push(regression);
            }
        }
        Ok(round)
    }

    async fn of_objects(cx: &Context, expected: &NodeTestFacts) -> Result<ComparisonRound> {
        let kube = api::client(&cx.ports)?;
        let mut round = ComparisonRound::default();
        if let Some(before) = expected.get(WORKLOAD) {
            match workloads::list(&kube).await? {
                Some(now) => workloads::compare(cx, before, &now, &mut round).await?,
                None => round.warnings.push(untested(NO_WORKLOADS)),
            }
        }
        if let Some(before) = expected.get(API_SERVICE).filter(|before| !before.is_empty()) {
            match api_services::list(&kube).await? {
                Some(now) => api_services::compare(before, &now, &mut round),
                None => round.warnings.push(untested(NO_API_SERVICES)),
            }
        }

        for (workload, result) in test_admission(cx, Some(expected)).await? {
            match result {
                AdmissionResult::Refused(words) if !round.rolled_out.contains(&workload) => {
                    let finding = admission::finding(&workload, &words);
                    round.regressions.push(Regression { fact: (ADMISSION, workload), finding });
                }
                AdmissionResult::Unknown(why) => return Err(Failure::transient(why)),
                AdmissionResult::Admitted | AdmissionResult::Refused(_) | AdmissionResult::Untested(_) => {}
            }
        }
        Ok(round)
    }
}
