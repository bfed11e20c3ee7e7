//! Paces the dry runs. They share the webhooks with real pods, which are rejected if a slow webhook's queue outlasts its timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use runtime::port::Clock;

use super::dry_run_error::AdmissionResult;
use super::replacement::SamplePod;
use crate::workloads::controller::parts;

/// The most dry runs at the same time.
const AT_ONCE: usize = 4;

/// After an answer that takes this long, all further dry runs are sent alone.
const SLOW: Duration = Duration::from_millis(500);

/// The time that one series may spend on slow answers. A webhook that hangs costs its whole timeout for each workload.
const BUDGET: Duration = Duration::from_secs(60);

/// The results of a series of dry runs.
#[derive(Default)]
pub(in crate::workloads) struct DryRunSeries {
    /// A workload that creates no more pods has no result.
    pub(in crate::workloads) results: BTreeMap<String, AdmissionResult>,
    /// How many workloads at the end of the list were not tested for lack of time.
    pub(in crate::workloads) postponed: usize,
}

/// Tests one workload first, and more at once only while the answers are fast.
pub(super) async fn run<'s, F>(
    clock: &dyn Clock,
    samples: &'s [SamplePod],
    test: impl Fn(&'s SamplePod) -> F,
) -> DryRunSeries
where
    F: Future<Output = Option<AdmissionResult>>,
{
    let mut results = BTreeMap::new();
    let mut slow_time = Duration::ZERO;
    let mut last: &[SamplePod] = &[];
    let mut rest = samples;
    while !rest.is_empty() && slow_time < BUDGET {
        let size = if slow_time.is_zero() { next_size(last, rest) } else { 1 };
        (last, rest) = rest.split_at(size);

        let began = clock.now();
        let mut tests = Vec::new();
        for sample in last {
            tests.push(test(sample));
        }
        let answers = join_all(tests).await;
        let took = clock.now().saturating_sub(began);
        if size > 1 && took >= SLOW {
            // A webhook keeps working on requests that have timed out.
            clock.sleep(took).await;
        }

        for (sample, mut answer) in last.iter().zip(answers) {
            // A failure counts only if it repeats alone.
            if matches!(answer, Some(AdmissionResult::Refused(_) | AdmissionResult::Unknown(_))) {
                answer = test(sample).await;
            }
            if let Some(result) = answer {
                results.insert(sample.workload.clone(), result);
            }
        }
        if took >= SLOW {
            slow_time += clock.now().saturating_sub(began);
        }
    }
    DryRunSeries { results, postponed: rest.len() }
}

/// Returns how many dry runs follow the `last` ones. Webhooks select namespaces, so each namespace starts with one.
fn next_size(last: &[SamplePod], rest: &[SamplePod]) -> usize {
    let Some(tested) = last.first() else { return 1 };
    let namespace = parts(&tested.workload).0;
    let next = rest.iter().take(AT_ONCE.min(last.len() + 1));
    next.take_while(|sample| parts(&sample.workload).0 == namespace).count().max(1)
}
