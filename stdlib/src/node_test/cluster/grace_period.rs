//! Repeats a comparison while its regressions may still heal. Operators restart when the only API server is down, for example.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::node_test::NodeTestFacts;
use engine::problem::root_cause::LastingProblem;
use engine::problem::{Failure, Reason};
use runtime::action::Context;
use runtime::workloads::OnWait;

use super::round::ComparisonRound;
use super::{ADMISSION, Regression, WORKLOAD, pause};
use crate::node_test::facts::TEST;
use crate::node_test::{NodeTester, outcome};
use crate::verb::{Result, next_poll, rest_in_parens};
use crate::workloads::WorkloadWatch;
use crate::workloads::health::crashes;

/// How long anything but a workload may be broken or unknown.
const GRACE: Duration = Duration::from_secs(3 * 60);

/// The same for a workload, if the playbook has no `recovery_timeout`. The kubelet delays a restart by up to five minutes.
const WORKLOAD_GRACE: Duration = Duration::from_secs(10 * 60);

/// After this time, kup adds no further workloads to its suspects: in a large cluster, some pod is always restarting.
const LASTING: Duration = Duration::from_secs(30);

/// How many rounds in a row a fact must hold after it has failed.
const CLEAN_ROUNDS: u32 = 3;

const SHORTEST_PAUSE: Duration = Duration::from_secs(2);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The regressions that have not healed for good, each with its number of clean rounds.
#[derive(Default)]
struct Suspects(BTreeMap<(&'static str, String), u32>);

impl Suspects {
    fn note(&mut self, regressions: &[Regression]) {
        for clean_rounds in self.0.values_mut() {
            *clean_rounds += 1;
        }
        self.0.extend(regressions.iter().map(|regression| (regression.fact.clone(), 0)));
        self.0.retain(|_, clean_rounds| *clean_rounds < CLEAN_ROUNDS);
    }

    fn has_group(&self, wanted: &str) -> bool {
        self.0.keys().any(|(group, _)| *group == wanted)
    }

    /// Removes the facts that hold and are costly to test again.
    fn narrow(&self, expected: &mut NodeTestFacts) {
        if !self.has_group(TEST) {
            expected.remove(TEST);
        }
        if let Some(workloads) = expected.get_mut(ADMISSION) {
            workloads.retain(|name, _| self.0.contains_key(&(ADMISSION, name.clone())));
        }
    }
}

/// The time since kup could last read the facts.
struct ReadOutage {
    last_answer: Duration,
    lasting: LastingProblem,
}

impl ReadOutage {
    fn since(last_answer: Duration) -> Self {
        Self { last_answer, lasting: LastingProblem::default() }
    }

    /// Records a failed read, and returns the reason to wait. Fails if waiting no longer helps.
    fn note(&mut self, failure: Failure, now: Duration) -> Result<Reason> {
        if self.lasting.note(&failure.reason(), now).is_err() || now >= self.last_answer + GRACE {
            return Err(pause::without_answer(failure));
        }
        Ok(Reason::from("kup cannot compare the cluster with its baseline").because(failure.reason()))
    }
}

/// The timer of the grace period. It restarts with each pod that returns.
struct GraceTimer {
    started: Duration,
    fewest_missing: u32,
}

impl GraceTimer {
    fn note(&mut self, missing_pods: u32, now: Duration) {
        if missing_pods < self.fewest_missing {
            *self = Self { started: now, fewest_missing: missing_pods };
        }
    }
}

/// Returns the last round, which has regressions if they have outlasted their grace time. Fails if the facts stay unknown.
pub(super) async fn compare(
    cx: &Context,
    tester: &NodeTester,
    baseline: &NodeTestFacts,
    waiting: OnWait<'_>,
) -> Result<ComparisonRound> {
    let clock = &cx.ports.clock;
    let began = clock.now();
    let mut expected = baseline.clone();
    let mut suspects = Suspects::default();
    let mut warnings = Vec::new();
    let mut timer = GraceTimer { started: began, fewest_missing: u32::MAX };
    let mut outage = ReadOutage::since(began);
    let mut saved = 0;

    loop {
        if let Some(watch) = WorkloadWatch::of(cx) {
            crashes::refuse_crashes(watch).await?;
        }
        let round = ComparisonRound::of(cx, tester, &expected).await;
        let now = clock.now();
        let waited = now.saturating_sub(began);
        let usual_pause = next_poll(cx, (waited / 5).clamp(SHORTEST_PAUSE, LONGEST_PAUSE));

        let mut round = match round {
            Ok(round) => round,
            Err(failure) => {
                waiting(outage.note(failure, now)?);
                clock.sleep(usual_pause).await;
                continue;
            }
        };
        outage = ReadOutage::since(now);
        warnings.append(&mut round.warnings);

        if waited >= LASTING && !suspects.0.is_empty() {
            round
                .regressions
                .retain(|found| found.fact.0 != WORKLOAD || suspects.0.contains_key(&found.fact));
        }
        suspects.note(&round.regressions);

        if suspects.0.is_empty() {
            // The operator of a CNI restarts its DaemonSet only after its own rollout.
            if !tester.follows_addon() {
                round.rolling_daemon_sets.clear();
            }
            let rolling = round.rolling_daemon_sets.iter().find(|(_, is_automatic)| **is_automatic);
            if waited < GRACE
                && let Some((name, _)) = rolling
            {
                waiting(Reason::from(format!("{name} is still rolling out")));
                expected.extend(baseline.get(TEST).map(|tests| (TEST.to_string(), tests.clone())));
                clock.sleep(usual_pause).await;
                continue;
            }

            let untested = round.rolling_daemon_sets.iter();
            warnings.extend(untested.map(|(name, is_automatic)| not_fully_tested(name, *is_automatic)));
            if let Some(watch) = WorkloadWatch::of(cx) {
                crashes::await_stability(watch, cx, waiting).await?;
            }
            return Ok(ComparisonRound { warnings, ..round });
        }

        suspects.narrow(&mut expected);
        let Some(first) = round.regressions.first() else {
            clock.sleep(next_poll(cx, SHORTEST_PAUSE)).await;
            continue;
        };

        timer.note(round.missing_pods, now);
        let is_over = now >= timer.started + grace_time(tester, &suspects, round.missing_pods);
        // A user can abort the run while it waits.
        if is_over || round.regressions.len() > saved {
            tester.remember(cx, &round.regressions).await;
            saved = round.regressions.len();
        }
        if is_over {
            return Ok(round);
        }

        let cause = format!("{}{}", first.finding.text, rest_in_parens(round.regressions.len()));
        waiting(Reason::from("waiting for the cluster to recover").because(outcome::shown(cx, &cause)));
        clock.sleep(usual_pause).await;
    }
}

/// Returns the warning for a DaemonSet that still has old pods.
fn not_fully_tested(name: &str, is_automatic: bool) -> String {
    let why = if is_automatic { "it was still rolling out" } else { "its update strategy is OnDelete" };
    format!("{name} was not fully tested because {why}; run std/validate when all its pods are updated")
}

/// While a workload restarts, the API or the webhook that it serves gets the same time.
fn grace_time(tester: &NodeTester, suspects: &Suspects, missing_pods: u32) -> Duration {
    let of_workloads = match tester.plan.workloads.recovery_timeout {
        0 => WORKLOAD_GRACE,
        timeout => Duration::from_millis(timeout),
    };
    // No workload recovers while an add-on keeps the network down, or if it wants no pods.
    let is_outage = (suspects.has_group(TEST) || missing_pods == 0) && tester.follows_addon();
    if suspects.has_group(WORKLOAD) && !is_outage { of_workloads } else { GRACE.min(of_workloads) }
}
