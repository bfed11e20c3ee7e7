//! Waits around an undo: until a node is healthy before its uncordon, and until a server works again after its restore.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use engine::law::{ServerSeverity, kept_out};
use engine::plan::StepId;
use engine::problem::{Failure, FailureClass, Reason, RootCause};
use engine::scheduler::{ActionCall, HEALTH_TIMEOUT, HealthCheck, Input};

use super::{ActionJob, Executor, OnWait, OperationCalls};
use crate::action::StateSources;
use crate::driver::within;
use crate::failed_read::OrLog;

/// How often a wait reports its reason, in milliseconds. A healthy node needs less time, so it has no report.
const REPORT_INTERVAL: u64 = 10_000;

/// How often kup asks a server that is starting.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A kubelet reads its manifests at least every 20 seconds (`fileCheckFrequency`), and then stops the old pod.
const MANIFEST_DELAY: Duration = Duration::from_secs(30);

impl Executor {
    /// Repeats a wait of the run. The scheduler limits its time, and retries it.
    pub(super) async fn repeat_wait(
        &self,
        wait: StepId,
        attempt: u32,
        calls: Vec<ActionCall>,
    ) -> Result<(), Failure> {
        let job = self.step(wait, attempt, calls)?;
        let waiting = |reason: Reason, _: Duration| self.send(Input::Waiting(wait, attempt, reason));
        self.run_to_end(&job, &waiting).await.map(drop)
    }

    /// Gives a kubelet the time to notice a restored manifest.
    pub(super) async fn await_kubelet(&self, step: StepId, attempt: u32) {
        self.send(Input::Waiting(step, attempt, "a possible static pod restart".into()));
        self.session.ports.clock.sleep(MANIFEST_DELAY).await;
    }

    /// Judges a node before the undo of its drain. Fails if it must stay cordoned.
    pub(in crate::driver) async fn await_health(
        &self,
        drain: StepId,
        attempt: u32,
        health: Vec<HealthCheck>,
        calls: &OperationCalls,
    ) -> Result<(), Failure> {
        for check in health {
            self.pass_health_check(drain, attempt, check, calls).await?;
        }
        Ok(())
    }

    async fn pass_health_check(
        &self,
        drain: StepId,
        attempt: u32,
        check: HealthCheck,
        calls: &OperationCalls,
    ) -> Result<(), Failure> {
        let node = kept_out(self.plan.step(drain)).unwrap_or_default();
        let has_failed_before = matches!(check, HealthCheck::FailedCheck(..));
        let (wait, args) = match check {
            HealthCheck::Wait(wait) => (wait, self.plan.step(wait).args.clone()),
            // Only a user may repeat a command that can change the node.
            HealthCheck::FailedCheck(check, _) if self.plan.step(check).can_change() => {
                let step = self.plan.step(check).short_text();
                let text = format!(
                    "{node} keeps a change without an undo, and has failed `{step}`, so it stays cordoned"
                );
                let hint = format!("repair {node}, skip that step, and then retry the rollback");
                return Err(Failure::last(text).with_hint(hint).blaming(RootCause::node(node).lasting()));
            }
            HealthCheck::FailedCheck(check, args) => (check, args),
            HealthCheck::Unknown(cause) => {
                // No wait can show this problem, so note it on the node for other runs. If the API does not answer, the failure
                // below still keeps the cordon.
                if let Some(quarantine) = &self.actions.quarantine {
                    quarantine.note_broken(&self.session, node, "pods did not run there").await.or_log();
                }
                let failure = Failure::last(format!("{node} could not run pods, so it stays cordoned"));
                let hint = format!(
                    "kup cannot verify that the undo fixed this; check {node}, then retry the rollback to uncordon it"
                );
                return Err(failure.because(cause).with_hint(hint).blaming(RootCause::node(node).lasting()));
            }
        };

        let step = self.plan.step(wait);
        let accepted = calls.iter().flatten().next().map(|call| call.accepted.clone()).unwrap_or_default();
        let call = ActionCall { key: step.key.clone(), args, accepted, ..ActionCall::default() };
        let job = self.step(wait, attempt, vec![call])?;

        // Run the wait of the playbook for a limited time, and report its last reason at intervals.
        let shared_reason = Mutex::new(Reason::default());
        let last_reason = || shared_reason.lock().unwrap_or_else(PoisonError::into_inner);
        let on_wait = |reason, _| *last_reason() = reason;
        let mut work = pin!(async {
            if has_failed_before {
                return self.run_to_end(&job, &on_wait).await.map(drop);
            }
            self.run_with_retries(&job, &on_wait).await
        });
        let mut result = None;
        for _ in 0..HEALTH_TIMEOUT / REPORT_INTERVAL {
            result = within(&*self.session.ports.clock, REPORT_INTERVAL, &mut work).await;
            if result.is_some() {
                break;
            }
            self.send(Input::Waiting(drain, attempt, last_reason().clone()));
        }

        let cause = match result {
            Some(Ok(())) => {
                // An empty reason means that the wait is over.
                self.send(Input::Waiting(drain, attempt, Reason::default()));
                return Ok(());
            }
            // A node test has its own hint, and findings that a user can accept.
            Some(Err(failure)) if step.tested_node().is_some() && !failure.findings.is_empty() => {
                return Err(Failure { cause: Some(Box::new(RootCause::node(node).lasting())), ..failure });
            }
            Some(Err(failure)) => failure.reason(),
            // The time is up.
            None => last_reason().clone(),
        };
        let failure = Failure::last(if has_failed_before {
            format!(
                "{node} keeps a change without an undo, and fails `{}`, so it stays cordoned",
                step.short_text()
            )
        } else {
            format!("{node} is not healthy, so it stays cordoned")
        });
        let failure = failure.because(cause).with_hint(format!("repair {node}, then retry the rollback"));
        // The root cause shows later screens that the node still has its cordon, also if the API is away.
        let of_a_node = failure.cause.clone().filter(|root_cause| root_cause.as_node().is_some());
        Err(Failure { cause: of_a_node.or_else(|| Some(Box::new(RootCause::node(node)))), ..failure })
    }

    /// Repeats a wait until it has a result. The previous undo may have restarted the only API server, and a failed read says
    /// nothing about the node. The caller limits the time.
    async fn run_with_retries(&self, job: &ActionJob, waiting: OnWait<'_>) -> Result<(), Failure> {
        loop {
            match self.run_to_end(job, waiting).await {
                Err(failure) if failure.class != FailureClass::Final => {
                    waiting(failure.reason(), POLL_INTERVAL)
                }
                result => return result.map(drop),
            }
            self.session.ports.clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the API server and the member of etcd on the node of a step work.
    pub(super) async fn await_server(&self, step: StepId, attempt: u32) -> Result<(), Failure> {
        let node = self.plan.step(step).node.as_deref().unwrap_or_default();
        let clock = &self.session.ports.clock;
        let end = clock.now() + Duration::from_millis(HEALTH_TIMEOUT);

        // Without a cluster, kup cannot ask the servers.
        while let Some(cluster) = self.live_cluster(StateSources::Servers).await
            && let Some(problem) = cluster.problem_of(node)
            && problem.severity != ServerSeverity::Node
        {
            if clock.now() >= end {
                let text = format!(
                    "{node} is back on its old version, but its control plane components are unhealthy"
                );
                return Err(Failure::last(text).because(problem.reason.clone()));
            }
            self.send(Input::Waiting(step, attempt, problem.reason.clone()));
            clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
