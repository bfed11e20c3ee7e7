//! The journal contains only the source of a secret. So a new process repeats the steps that have read one, before any command
//! can print it unmasked.

use dsl::value::Value;
use engine::scheduler::{Operation, Scheduler};
use futures::future::join_all;

use super::executor::{ActionJob, Executor};
use super::within;
use crate::failed_read::{OrLog, retried};

/// The maximum number of concurrent reads.
const MAX_READS: usize = 64;

/// The timeout of one read in milliseconds. A dead node must not block a rollback.
const TIMEOUT: u64 = 20_000;

impl Executor {
    /// Reads the secrets that earlier processes have read. A step that needs an unreadable one reports the failure.
    pub(super) async fn reread_secrets(&self, scheduler: &Scheduler) {
        let mut jobs = Vec::new();
        for id in self.plan.ids() {
            if scheduler.has_secret_result(id) {
                let calls = self.calls(scheduler, &Operation::Probe(id, 1));
                jobs.extend(calls.and_then(|calls| self.step(id, 1, calls)).or_log());
            }
        }

        for batch in jobs.chunks(MAX_READS) {
            let reads: Vec<_> = batch.iter().map(|job| self.reread(job)).collect();
            join_all(reads).await;
        }
    }

    async fn reread(&self, job: &ActionJob) {
        let ports = &self.session.ports;
        let read = || async move { job.start(&Value::None).await };
        if let Some(result) = within(&*ports.clock, TIMEOUT, retried(ports, read)).await {
            result.or_log();
        }
    }
}
